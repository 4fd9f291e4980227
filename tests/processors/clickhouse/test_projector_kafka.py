from __future__ import annotations

import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import pytest
from confluent_kafka import Producer

from sluicegate.clients.auditor import Auditor
from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.log.archiving import archive_log
from sluicegate.streams.log.segments import SegmentArchive
from sluicegate.streams.settings import Settings
from tests.support.fixtures.clickhouse import CODEC, rows, sample
from tests.support.fixtures.kafka import TenantFactory, delete_records
from tests.support.project_sources import ROOT
from tests.support.servers.projector_input import DRAIN_SEC, Writer
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system]

TOPICS_AND_TABLES: Final = {"job.intents": "intents", "job.starts": "started", "job.results": "results"}
PROCESS: Final = ROOT / "tests/support/crashes/projector_process.py"


@contextmanager
def running(settings: Settings, audit_store: AuditStore, archive: Path | None = None) -> Iterator[Projector]:
    """A projector at work under the login `projector`, in a thread."""
    projector = Projector(
        build_kafka_config(settings, "projector"), settings.tenant, audit_store, CODEC, archive=archive
    )
    stop = threading.Event()
    thread = threading.Thread(target=projector.run, args=(stop,), daemon=True)
    thread.start()
    try:
        yield projector
    finally:
        stop.set()
        thread.join(DRAIN_SEC)


def test_the_store_holds_what_is_committed_and_nothing_else(tenant: TenantFactory, audit_store: AuditStore) -> None:
    """Committed records of every topic are projected, junk too; aborted ones never; coverage reaches the log's end."""
    settings = tenant(partitions=3)
    writer = Writer(settings)
    with running(settings, audit_store) as projector:
        for commit in (True, False, True):
            writer.transaction(
                lambda one: writer.write("job.intents", CODEC.encode(sample("Intent")), one), commit=commit
            )
        for partition in range(3):
            writer.write("job.decisions", CODEC.encode(sample("Decision")), partition=partition)
        writer.write("job.grants.default", CODEC.encode(sample("Grant")))
        writer.write("dead.letters", b"junk")
        writer.flush()
        assert projector.drain(DRAIN_SEC)
        actual = rows(audit_store, "SELECT topic, type, count() FROM events GROUP BY topic, type ORDER BY topic")
        assert actual == [
            ["dead.letters", "undecodable", 1],
            ["job.decisions", "Decision", 3],
            ["job.grants.default", "Grant", 1],
            ["job.intents", "Intent", 2],
        ]
        covered = rows(
            audit_store, "SELECT sum(behind), countIf(topic = 'job.decisions'), sum(log_end > 0) FROM coverage"
        )
        assert covered == [[0, 3, 6]]
        status = projector.status()
        assert (status.ready, status.events, status.undecodable, status.behind) == (True, 7, 1, 0)


def now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds")


def test_an_answer_says_how_fresh_it_is(tenant: TenantFactory, audit_store: AuditStore) -> None:
    """It gives the time up to which the log is projected, and the lag. Records of an open transaction count as lag."""
    settings = tenant()
    writer = Writer(settings)
    with running(settings, audit_store) as projector:
        audit = AuditQueries(audit_store, projector)
        began = now()
        assert projector.drain(DRAIN_SEC)
        query_result = audit.query("SELECT 1")
        assert (query_result.behind, str(query_result.projected_to) >= began[:23]) == (0, True)

        def held_back(producer: Producer) -> None:
            writer.write("job.intents", CODEC.encode(sample("Intent")), producer)
            producer.flush(30)
            written = now()
            assert not projector.drain(3)
            query_result = audit.query("SELECT 1")
            assert (query_result.behind, str(query_result.projected_to) <= written[:23] + "Z") == (1, True)

        writer.transaction(held_back, commit=True)
        ended = now()
        assert projector.drain(DRAIN_SEC)
        query_result = audit.get_timeline("j")
        assert (query_result.behind, str(query_result.projected_to) >= ended[:23]) == (0, True)


def test_a_new_projector_goes_on_where_events_end(tenant: TenantFactory, audit_store: AuditStore) -> None:
    """No offsets are kept in Kafka: the next projector reads on from what ClickHouse holds, each record once."""
    settings = tenant()
    writer = Writer(settings)
    for _ in range(2):
        writer.write("job.intents", CODEC.encode(sample("Intent")))
        writer.flush()
        with running(settings, audit_store) as projector:
            assert projector.drain(DRAIN_SEC)
            assert projector.status().events == 1
    assert rows(audit_store, "SELECT groupArray(offset) FROM events") == [[[0, 1]]]
    assert rows(audit_store, "SELECT count() FROM intents") == [[2]]


def test_a_full_batch_is_written_at_once(
    tenant: TenantFactory, audit_store: AuditStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a backlog the projector does not wait between two writes."""
    for name, value in {"WRITE_EVERY_SEC": 3_600, "BATCH_ROWS_MAX": 1}.items():
        monkeypatch.setattr(f"sluicegate.processors.clickhouse.projector.{name}", value)
    settings = tenant()
    writer = Writer(settings)
    with running(settings, audit_store) as projector:
        writer.write("job.intents", b"first")
        writer.flush()
        until(lambda: projector.status().events == 1)
        writer.write("job.intents", b"second")
        writer.flush()
        until(lambda: projector.status().events == 2)


def test_a_backlog_is_written_in_one_batch_however_slow_the_projector_is(
    tenant: TenantFactory, audit_store: AuditStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each batch has a high fixed cost. Here a write is due after every poll, as on a busy machine."""
    for name, value in {"WRITE_EVERY_SEC": 0, "RECORDS_PER_POLL_MAX": 2}.items():
        monkeypatch.setattr(f"sluicegate.processors.clickhouse.projector.{name}", value)
    settings, batch_sizes = tenant(services=("projector",)), list[int]()
    monkeypatch.setattr(audit_store, "insert_missing", lambda _, __, columns: batch_sizes.append(len(columns[0])))
    writer = Writer(settings)
    for _ in range(10):
        writer.write("job.intents", b"old")
    writer.flush()
    with running(settings, audit_store):
        until(lambda: sum(batch_sizes) == 10)
    assert batch_sizes == [10]


def test_a_store_takes_one_log_only(tenant: TenantFactory, audit_store: AuditStore) -> None:
    """Another tenant's log is refused, and so is a log that ends before the last projected offset."""
    first, second = tenant(), tenant()
    with running(first, audit_store) as projector:
        assert projector.drain(DRAIN_SEC)
    with pytest.raises(InvariantBroken, match="belongs to cluster"):
        Projector(build_kafka_config(second, "projector"), second.tenant, audit_store, CODEC).run(threading.Event())
    audit_store.insert("events", ["topic", "partition", "offset"], [["job.intents"], [0], [7]])
    with pytest.raises(InvariantBroken, match=r"`job\.intents/0` up to offset 8, but Kafka ends at 0"):
        Projector(build_kafka_config(first, "projector"), first.tenant, audit_store, CODEC).run(threading.Event())


def test_waiting_for_an_ended_projector_is_an_error(tenant: TenantFactory, audit_store: AuditStore) -> None:
    """`drain` raises at once instead of waiting for its timeout."""
    settings = tenant()
    with running(settings, audit_store) as projector:
        assert projector.drain(DRAIN_SEC)
    assert not projector.status().ready
    writer = Writer(settings)
    writer.write("job.intents", b"later")
    writer.flush()
    with pytest.raises(Unavailable, match="has stopped"):
        projector.drain(DRAIN_SEC)


@contextmanager
def process(settings_file: Path, die_at_write: int) -> Iterator[subprocess.Popen[bytes]]:
    """Run the projector in a process that crashes at the given write. Kill it at the end if it still runs."""
    command = [sys.executable, str(PROCESS), str(settings_file), str(die_at_write)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == b"ready\n"
            yield process
        finally:
            process.kill()


@pytest.mark.campaign
@pytest.mark.parametrize("deaths", [(1, 2), (1, 2, 1, 2)], ids=len)
def test_counts_match_the_log_after_kills_between_typed_rows_and_events(
    tenant: TenantFactory, kafka_dir: Path, tmp_path: Path, deaths: tuple[int, ...]
) -> None:
    """Some processes get `kill -9` just before they write `events`. The next process makes every count match."""
    settings = tenant(partitions=3)
    given = {
        "tenant": settings.tenant,
        "bootstrap": settings.servers,
        "logins_file": str(kafka_dir / "logins.json"),
        "run_dir": str(tmp_path / "run"),
    }
    settings_file = tmp_path / "settings.json"
    settings_file.write_text(json.dumps(given))
    writer = Writer(settings)
    for die_at_write in deaths:
        for at in range(300):
            writer.write("job.intents", CODEC.encode(sample("Intent", job_id=f"j{at}")), partition=at % 3)
            writer.write("job.starts", CODEC.encode(sample("Started", job_id=f"j{at}")), partition=at % 3)
        writer.flush()
        with process(settings_file, die_at_write) as child:
            while child.poll() is None:  # the second write needs something new to be written
                writer.write("job.results", CODEC.encode(sample("Result")))
                writer.flush()
                with suppress(subprocess.TimeoutExpired):
                    child.wait(0.2)
            assert child.returncode == -9
    with process(settings_file, 0):
        auditor = Auditor(Settings(**given))
        ends = auditor.coverage(wait_sec=DRAIN_SEC).dicts()
        written = {topic: sum(row["log_end"] for row in ends if row["topic"] == topic) for topic in TOPICS_AND_TABLES}
        assert written["job.intents"] == written["job.starts"] == 300 * len(deaths)
        assert [row for row in ends if row["behind"]] == []
        for topic, table in TOPICS_AND_TABLES.items():
            sql = f"SELECT count(), uniqExact(partition, offset) FROM events WHERE topic = '{topic}'"
            assert auditor.query(sql, raw=True).rows == [[written[topic]] * 2]
            sql = f"SELECT count(), uniqExact(log_partition, log_offset) FROM {table}"
            assert auditor.query(sql, raw=True).rows == [[written[topic]] * 2]


def test_a_damaged_archive_keeps_no_new_record_out_and_its_loss_is_counted(
    tenant: TenantFactory, audit_store: AuditStore, tmp_path: Path
) -> None:
    """Three records in a segment each. Kafka has deleted two, and the second segment is damaged."""
    settings, folder = tenant(), tmp_path / "archive"
    writer = Writer(settings)
    for _ in range(3):
        writer.write("job.outputs", CODEC.encode(sample("Output")))
        writer.flush()
        archive_log(settings, SegmentArchive(folder))
    delete_records(settings, "job.outputs", 2)
    sorted(folder.glob("job.outputs/0/*.gz"))[1].write_bytes(b"damaged")
    with running(settings, audit_store, folder) as projector:
        assert projector.drain(DRAIN_SEC)
        assert projector.status().expired == 1
    assert rows(audit_store, "SELECT offset FROM events WHERE topic = 'job.outputs' ORDER BY offset") == [[0], [2]]
