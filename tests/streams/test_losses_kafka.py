"""Each kind of copy reveals lost records by itself, and a copied log is refused. `test_old_snapshot.py` uses `up`."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import msgspec
import pytest
from quixstreams.state.rocksdb import RocksDBStorePartition

from sluicegate.admin.verify_log import compare_with_copies
from sluicegate.api.jobs.index import JobIndex
from sluicegate.api.jobs.job import Entry
from sluicegate.clients.operator import Operator, read_control_state
from sluicegate.grants.control import start_control_reader
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.embedded import run_embedded
from sluicegate.processors.clickhouse.process import check_server
from sluicegate.processors.clickhouse.store import AuditStore, get_database_name
from sluicegate.processors.clickhouse.tables import LOG_ENDS
from sluicegate.processors.gate.state import JobEntry
from sluicegate.processors.lost_jobs import write_job_lists
from sluicegate.processors.tree.process import TreeService
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.errors import BadInput, StaleControl, Unavailable
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.topics import COMMANDS, DECISIONS, OUTPUTS, SNAPSHOTS, STARTS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.scopes import format_job_scope
from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.engines.quix import _QuixStore
from sluicegate.streams.engines.standby import drop_outdated_state
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.log.archiving import archive_log
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.log.segments import SegmentArchive
from sluicegate.streams.losses import check
from sluicegate.streams.losses.evidence import get_evidence_folder
from sluicegate.streams.losses.offset_file import OffsetFile
from sluicegate.streams.losses.step_states import STEPS, find_step_states, open_partitions
from sluicegate.streams.settings import Settings
from sluicegate.streams.views.store import SqliteStore
from tests.support.fixtures.clickhouse import CODEC, project, record, sample
from tests.support.fixtures.kafka import TenantFactory, delete_records
from tests.support.waiting import until

pytestmark = pytest.mark.kafka

WORKER = "worker.default"
FAR = 1_000
LOST_GRANT = record(DECISIONS, 0, sample("Granted", agent_id="bot", job_id="pay"))
"""A job that its agent runs at once has no `Started`."""


@pytest.fixture(scope="module")
def shared(module_tenant: TenantFactory) -> Settings:
    return module_tenant(services=("gate", "projector", "oversight", "operator", "auditor"))


@pytest.fixture
def settings(shared: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    """A new run folder. It has new keys, so the commands of earlier tests do not count."""
    monkeypatch.setattr(check, "CONFIRM_SEC", 0.0)
    own = shared.model_copy(
        update={"run_dir": tmp_path, "logins_file": shared.logins_path, "bootstrap": shared.servers}
    )
    keys.create_operator_key(own, "operator")
    keys.create_oversight_key(own)
    resume(own)
    return own


def resume(settings: Settings) -> None:
    with Operator(settings) as operator:
        operator.command("resume", "everything", None)


def start(settings: Settings, login: str, instance: str = "0") -> bool:
    """Check as a starting process does. Return False instead of waiting for an operator."""
    stop = threading.Event()
    stop.set()
    states = find_step_states(settings, login, instance) if login in STEPS else []
    list_jobs = partial(write_job_lists, settings, login, instance) if login in ("gate", "projector") else None
    return check.check_before_start(settings, login, instance, stop, states, list_jobs)


def write_starts(settings: Settings, end: int = FAR, instance: str = "0") -> None:
    OffsetFile(settings.run_dir / "state" / WORKER / instance, settings.tenant).update({(STARTS, 0): end})


def write_tree(settings: Settings) -> None:
    with closing(SqliteStore(settings.run_dir / "state" / "tree" / settings.tenant, "SELECT 1", 1)) as store:
        store.resume(f"cluster sluicegate/{settings.tenant}/key", {})
        with store.transaction({(STARTS, 0): FAR}):
            pass


def read_with_other_command(settings: Settings) -> tuple[ControlState, dict[str, Record]]:
    """Return the control state, as if another command had been at the last offset before the log grew again."""
    folding = CheckpointedFold(settings, WORKER, CODEC)
    folding.read_current()
    state, last = folding.load()
    return state, last | {COMMANDS: msgspec.structs.replace(last[COMMANDS], value=b"lost")}


def write_checkpoint(settings: Settings) -> None:
    CheckpointedFold(settings, WORKER, CODEC).save(*read_with_other_command(settings))


@pytest.mark.parametrize(
    ("write", "login"), [(write_starts, WORKER), (write_tree, "projector"), (write_checkpoint, WORKER)]
)
def test_a_later_copy_pauses_the_tenant_once(settings: Settings, write: Callable[[Settings], None], login: str) -> None:
    """`verify` sees the loss too. The copy is kept, and does not pause the tenant again after the resume."""
    write(settings)
    report = VerifyReport()
    compare_with_copies(settings, report)
    assert [fault.kind for fault in report.faults] == ["shortened"]
    assert start(settings, login)
    assert read_control_state(settings).pauses == ("everything",)
    assert any(path.is_file() for path in settings.run_dir.glob("lost-records/**/*"))
    resume(settings)
    assert start(settings, login)
    assert read_control_state(settings).pauses == ()


def test_the_gates_state_reveals_the_loss_and_the_jobs_that_may_have_run(settings: Settings) -> None:
    """A job that was denied has not run, so it is not listed."""
    folder = settings.run_dir / "state" / "gate" / "0" / f"{settings.tenant}.gate" / "default" / "0"
    folder.mkdir(parents=True)
    with closing(RocksDBStorePartition(str(folder))) as files:
        with files.begin() as transaction:
            for outcome in ("succeeded", "denied"):
                entry = JobEntry(phase="closed", job_hash="h", outcome=outcome, forget_at_ms=now_ms())
                _QuixStore(transaction, b"bot").set(f"job/pay-{outcome}", msgspec.msgpack.encode(entry))
        files.write_changelog_offset(FAR)
    assert start(settings, "gate")
    loss = read_control_state(settings).loss
    assert loss is not None
    assert not folder.exists()
    listed = (get_evidence_folder(settings, loss) / "jobs.0.txt").read_text()
    assert listed == "bot/pay-succeeded (last known state: succeeded)\n"
    loss = read_control_state(settings).loss
    assert loss is not None
    assert [loss.lists(f"job:bot/pay-{outcome}", now_ms()) for outcome in ("succeeded", "denied")] == [True, False]


def test_a_damaged_partition_does_not_hide_the_jobs_of_another(settings: Settings) -> None:
    """Each partition has a readable job and then a damaged one, so their order does not matter."""
    for number in "01":
        folder = settings.run_dir / "state" / "gate" / "0" / f"{settings.tenant}.gate" / "default" / number
        folder.mkdir(parents=True)
        with closing(RocksDBStorePartition(str(folder))) as files:
            with files.begin() as transaction:
                store = _QuixStore(transaction, b"bot")
                store.set(f"job/a{number}", msgspec.msgpack.encode(JobEntry(phase="granted", job_hash="h")))
                store.set("job/zz", b"damaged")
            files.write_changelog_offset(FAR)
    assert start(settings, "gate")
    loss = read_control_state(settings).loss
    assert loss is not None
    listed = (get_evidence_folder(settings, loss) / "jobs.0.txt").read_text()
    assert [word for word in ("bot/a0", "bot/a1", "damaged") if word not in listed] == []


def test_reading_an_old_state_does_not_make_it_look_recent(tmp_path: Path) -> None:
    """It must still be dropped, because it could bring deleted entries back."""
    folder = tmp_path / "0"
    with closing(RocksDBStorePartition(str(folder))) as files:
        files.write_changelog_offset(1)
    for file in folder.iterdir():
        os.utime(file, (0, 0))
    assert [number for number, _ in open_partitions(tmp_path)] == [0]
    drop_outdated_state(tmp_path)
    assert not folder.exists()


def test_a_clickhouse_server_with_lost_rows_is_left_alone(settings: Settings, audit_store: AuditStore) -> None:
    """It pauses the tenant once, and gets no rows of the new history."""
    check_server(settings, audit_store)
    project(audit_store, [LOST_GRANT])
    names = ["topic", "partition", "projected_to", "log_end", "measured_at"]
    audit_store.insert(LOG_ENDS, names, [[STARTS], [0], [FAR], [FAR], [now_ms()]])
    for pauses in (("everything",), ()):
        with pytest.raises(Unavailable, match="keep them as evidence"):
            check_server(settings, audit_store)
        assert read_control_state(settings).pauses == pauses
        resume(settings)
    assert_grant_is_listed(settings)


def assert_grant_is_listed(settings: Settings) -> None:
    (listed,) = settings.run_dir.glob("lost-records/*/jobs.*.txt")
    assert listed.read_text() == "bot/pay (last known state: granted, and perhaps started)\n"
    loss = read_control_state(settings).loss
    assert loss is not None
    assert loss.lists("job:bot/pay", now_ms())


def test_the_archive_lists_the_jobs_that_were_granted(settings: Settings) -> None:
    """The gate knows nothing of them if its state was restored together with Kafka."""
    SegmentArchive(settings.archive_path).add((DECISIONS, 0), 0, FAR, [LOST_GRANT])
    assert start(settings, "projector")
    assert_grant_is_listed(settings)
    assert start(settings, "timers"), "a service without copies must not need the control state"


def test_the_agent_apis_index_lists_the_jobs_that_were_granted(settings: Settings) -> None:
    """It can be the only copy that was not restored."""
    with closing(JobIndex(settings.run_dir / "state" / "api" / "0" / f"{settings.tenant}.0.sqlite", CODEC)) as index:
        index.resume(f"cluster {settings.tenant} ", {})
        index.add([("bot", "pay", Entry(LOST_GRANT, CODEC.decode(LOST_GRANT.value)))], {(DECISIONS, 0): FAR}, 0)
    assert start(settings, "gate")
    assert_grant_is_listed(settings)


def test_the_embedded_clickhouse_lists_the_jobs_that_were_granted(settings: Settings) -> None:
    """Its folder is kept as evidence, and is read there."""
    folder, database = settings.run_dir / "clickhouse", get_database_name(settings.tenant)
    with run_embedded(folder, database) as dsn, closing(AuditStore(dsn, database)) as store:
        store.prepare(build_ddl(database))
        project(store, [LOST_GRANT])
    OffsetFile(folder, settings.tenant).update({(DECISIONS, 0): FAR})
    assert start(settings, "projector")
    assert_grant_is_listed(settings)


def test_a_second_restore_keeps_the_jobs_of_the_first(settings: Settings) -> None:
    """The second restore has removed their report from the log."""
    earlier = settings.run_dir / "lost-records" / "20270101T000000Z"
    write_starts(settings)
    assert start(settings, WORKER)
    earlier.mkdir()
    (earlier / "jobs.0.txt").write_text("workflow/refund/run/pay/1 (last known state: succeeded)\n")
    assert start(settings, "gate")
    loss = read_control_state(settings).loss
    assert loss is not None
    assert loss.lists(format_job_scope("workflow/refund", "run/pay/1"), now_ms())


def test_a_larger_checkpoint_from_elsewhere_pauses_the_tenant(settings: Settings) -> None:
    """A witness can know of a loss although every disk of the tenant was restored."""
    keys.create_log_key(settings)
    with closing(TreeService(settings, lambda *_: [])) as tree:
        for size, pauses in ((1, ()), (FAR, ("everything",))):
            tree.pause_if_smaller(size, "the witness knows more")
            assert read_control_state(settings).pauses == pauses


def test_a_host_that_cannot_pause_waits_for_the_report(settings: Settings) -> None:
    """A host that starts after the resume gives up its copy as well, even if the log is long enough again."""
    (settings.run_dir / "keys" / "oversight.oversight.key").unlink()
    write_starts(settings)
    write_starts(settings, 0, "late")
    assert not start(settings, WORKER)
    with Operator(settings) as operator:
        operator.command("records_lost", "everything", None)
    resume(settings)
    assert start(settings, WORKER)
    assert start(settings, WORKER, "late")
    assert list(settings.run_dir.glob("state/*/*")) == []


def test_the_archive_keeps_expired_records_and_gives_up_lost_ones(settings: Settings) -> None:
    """Retention alone is no loss. After a loss, archiving continues with the records that Kafka has."""
    place = (OUTPUTS, 0)
    with closing(Publisher(settings, WORKER)) as publisher:
        publisher.publish_all([OutputRecord(OUTPUTS, b"bot", b"output", ())] * 3, partition=0)
    records = read_log(settings, only=[OUTPUTS]).records
    delete_records(settings, OUTPUTS, 2)
    SegmentArchive(settings.archive_path).add(place, 0, 1, records[:1])
    assert start(settings, "projector")
    assert read_control_state(settings).loss is None
    SegmentArchive(settings.archive_path).add(place, 1, FAR, records[1:])
    assert start(settings, "projector")
    assert read_control_state(settings).pauses == ("everything",)
    assert len(list(settings.run_dir.glob("lost-records/*/archive/job.outputs/0/*.gz"))) == 1
    archive_log(settings, SegmentArchive(settings.archive_path), only_expiring=True)
    assert list(SegmentArchive(settings.archive_path).records(place, 0, FAR)) == records


def test_a_reader_ends_if_its_last_command_was_replaced(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    """A worker that has outlived a restore would otherwise skip the pause at that offset."""
    remembered = read_with_other_command(settings)
    monkeypatch.setattr(CheckpointedFold, "load", lambda _: remembered)
    reader = start_control_reader(settings, WORKER, "0", CODEC)
    try:
        with pytest.raises(StaleControl, match="has lost records"):
            until(lambda: reader.latest.offset > FAR, wait_sec=15)
    finally:
        reader.stop()


def test_a_log_that_was_copied_to_other_topics_is_refused(settings: Settings, tenant: TenantFactory) -> None:
    """No local state is needed to notice the copy."""
    with Operator(settings) as operator:
        operator.publish_snapshot(Snapshot("v1:0", "0", "{}", 0), None, git_dirty=False, state=ControlState())
    assert start(settings, "gate")
    (first,) = read_log(settings, only=[SNAPSHOTS]).records
    mirror = tenant(services=("operator",)).model_copy(update={"bootstrap": settings.servers})
    with closing(Publisher(mirror, "operator")) as publisher:
        publisher.publish(SNAPSHOTS, first.key, first.value, first.headers)
    with pytest.raises(BadInput, match="renumbered, so it cannot be resumed"):
        start(mirror, WORKER)
