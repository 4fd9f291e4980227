"""An old copy of the key store is noticed, and no step decides anything because of it."""

from __future__ import annotations

import zipfile
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.cli.main import run
from sluicegate.cli.operate.keys import restore
from sluicegate.processors.gate.read import apply_edits
from sluicegate.processors.keys.ledger import KeyManager
from sluicegate.schemas.errors import BadInput, KeyErased, KeysUnavailable, NoSuchKey, SealingError, Unavailable
from sluicegate.schemas.events import KeysErased, KeysMade, Refused
from sluicegate.schemas.key_ids import KeyId, job_key, quarantine_key, to_month
from sluicegate.schemas.sealing import AES_256_GCM, seal_with
from sluicegate.streams.contract.log_format import FORMAT_FILE, get_format_stamp
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.file import FileConnection
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.request import Erasure, Seed, derive_key
from sluicegate.streams.keys.seeds import SeedKeyring
from sluicegate.streams.keys.store import KeyEvent, KeyStore
from tests.support.waiting import until
from tests.support.worlds.key_log import MemoryKeyLog, make_key_manager
from tests.support.worlds.world import World, agent_key, policy_files

NOW_MS = now_ms()
MONTH = to_month(NOW_MS)


class Service:
    """A log, and a ledger that can start again with any copy of the store."""

    def __init__(self, folder: Path) -> None:
        self.path, self.now_ms, self.questions = folder / "keystore.db", NOW_MS, 0
        self.events: list[KeyEvent] = []
        self.start(b"")

    def start(self, copy: bytes) -> None:
        write_private(self.path, copy)
        self.store = KeyStore(self.path)
        self.ledger: KeyManager = make_key_manager(self.store, self.events, lambda: self.now_ms)

    def key(self, job: str = "j", agent: str = "deployer", at_ms: int = 0) -> bytes:
        key_id = job_key("default", agent, at_ms or self.now_ms, job)
        return derive_key(key_id, self.ledger.get_seed, create=True)

    def erase(self, job: str = "") -> None:
        self.ledger.erase(Erasure("deployer", job, [], "asked to"), "operator/omar")

    def seed(self, key_id: KeyId, create: bool) -> Seed:
        self.questions += 1
        return self.ledger.get_seed(key_id, create)


@pytest.fixture
def service(tmp_path: Path) -> Service:
    return Service(tmp_path)


@pytest.mark.parametrize("while_running", [False, True])
def test_an_old_store_makes_no_second_key(service: Service, while_running: bool) -> None:
    """The store serves the keys that it has. Keys that only the log knows are missing until the newer store is back."""
    other, old = service.key(agent="ops"), service.store.copy()
    key, new = service.key(), service.store.copy()
    (service.path.write_bytes if while_running else service.start)(old)
    with pytest.raises(Unavailable, match="lacks the keys of agent `deployer`"):
        service.key()
    assert service.key(agent="ops") == other
    assert service.ledger.status().missing == [("deployer", MONTH)]
    with pytest.raises(Unavailable, match="no backup was made"):
        service.ledger.backup()
    service.start(new)
    assert service.key() == key


def test_other_keys_for_the_same_month_are_never_given_out(service: Service) -> None:
    """An older version, or a second service, made them without asking the log."""
    service.key()
    made_ms = now_ms()
    service.start(b"")
    until(lambda: now_ms() > made_ms)
    service.store.leaf(job_key("default", "deployer", NOW_MS, "j").text, create=True)
    with pytest.raises(Unavailable, match="lacks the keys"):
        service.key()


def test_no_key_is_given_before_the_log_knows_of_it(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    """This also applies to a retry, when the key is already in the store."""

    def fail(*_: object) -> None:
        raise Unavailable("not written")

    with monkeypatch.context() as patched:
        patched.setattr(MemoryKeyLog, "write", fail)
        for _ in range(2):
            with pytest.raises(Unavailable, match="not written"):
                service.key()
    assert service.key()
    assert len(service.events) == 1


@pytest.mark.parametrize("job", ["j", ""])
def test_an_erasure_is_applied_again_to_a_restored_store(service: Service, job: str) -> None:
    """The seed leaves the file, and other keys stay."""
    whose = ("k", "deployer" if job else "ops")
    other, seed = service.key(*whose), service.seed(job_key("default", "deployer", NOW_MS, "j"), True).seed or b""
    old = service.store.copy()
    service.erase(job)
    service.start(old)
    with pytest.raises(KeyErased, match="by `operator/omar`: asked to"):
        service.key()
    assert seed in old
    assert seed not in service.path.read_bytes()
    assert service.key(*whose) == other


def test_a_stolen_kafka_password_erases_nothing(service: Service) -> None:
    """An event counts only with the proof of all its fields."""
    key = service.key("k")
    service.erase("j")
    service.events.append(msgspec.structs.replace(service.events[-1], job_digits=None))
    service.start(service.store.copy())
    assert service.key("k") == key


def test_a_missing_month_is_given_up_by_erasing_it(service: Service) -> None:
    """A single job of that month cannot be erased: the command would report an erasure that did not happen."""
    service.key()
    service.start(b"")
    with pytest.raises(BadInput, match="nothing was erased: the key store lacks"):
        service.erase("j")
    service.erase()
    assert service.ledger.status().missing == []
    with pytest.raises(KeyErased):
        service.key()


def test_a_backup_has_the_keys_of_the_next_month(service: Service) -> None:
    """They are not handed out before that month, and erasing the agent does not delete them."""
    service.now_ms = 1_790_000_000_000  # the 21st
    service.key()
    copy, later_ms = service.ledger.backup(), service.now_ms + 20 * DAY_MS
    with pytest.raises(NoSuchKey):
        service.key(at_ms=later_ms)
    service.erase()
    service.now_ms = later_ms
    key = service.key()
    service.start(copy)
    assert service.key() == key


def count_work(folder: Path, agents: int) -> tuple[int, int]:
    """Return SQLite's steps and the log's records for a start, a new month, an erasure and a probe, after a year."""
    store, events = KeyStore(folder / "keystore.db", make=True), list[KeyEvent]()
    months = [to_month(NOW_MS - days * DAY_MS) for days in range(31, 365, 31)]
    store.make_units("default", [(f"agent-{number}", month) for number in range(agents) for month in months])
    for number in range(0, agents, 10):
        store.erase_job_in("default", [(f"agent-{number}", months[-1])], "old", "asked to", "operator/omar")
    make_key_manager(store, events).sync_if_changed()
    steps: list[None] = []
    store._database.get_connection().set_progress_handler(lambda: steps.append(None), 10)
    manager = KeyManager(store, log := MemoryKeyLog(events), "default", b"m" * 32)
    manager.sync_if_changed()
    manager.get_seed(job_key("default", "agent-1", NOW_MS, "j"), create=True)
    manager.erase(Erasure("", "j", [], "asked to", [("agent-1", MONTH), ("nobody", MONTH)]), "operator/omar")
    manager.erase_expired(1_000)
    manager.generation()
    assert [(type(event), event.month) for event in events[-2:]] == [(KeysMade, MONTH), (KeysErased, MONTH)]
    return len(steps), log.records_read


def test_the_work_does_not_grow_with_agents_and_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each start read the whole log. Each erasure, and the first job of each agent's month, read the whole store."""
    monkeypatch.setattr(FileConnection, "serialize", lambda _: pytest.fail("this reads the whole file, in no steps"))
    (few_steps, few_records), (steps, records) = (count_work(tmp_path / str(agents), agents) for agents in (2, 200))
    assert (records, few_records) == (3, 3)
    assert steps < 1.1 * few_steps


def test_a_log_that_was_restored_to_an_earlier_time_gets_the_lost_events_again(service: Service) -> None:
    """Another event may have taken the offset at which the store had stopped."""
    service.key(agent="ops")
    service.key()
    service.erase("j")
    service.events[1:] = [service.events[0]] * 2
    service.start(service.store.copy())
    service.ledger.sync_if_changed()
    assert {(type(event), event.agent_id) for event in service.events[3:]} == {
        (KeysMade, "deployer"),
        (KeysErased, "deployer"),
    }


def submitted(service: Service) -> tuple[World, SeedKeyring]:
    """A gate that has not read job `j` yet, and remembers no key."""
    keyring = SeedKeyring(service.seed, "default")

    class Sealing(World):
        keys = keyring

    world = Sealing(policy_files(), sealing=AES_256_GCM)
    service.now_ms = world.log.clock_ms
    service.key()
    world.signed(agent_key("deployer"), "job.intents", "deployer", world.intent("j", "job.crm.list"))
    keyring.forget()
    return world, keyring


def test_a_gate_writes_nothing_for_a_missing_key(service: Service) -> None:
    """The gate judges once the key is back. Without the key, `verify` raises an error instead of reporting faults."""
    world, keyring = submitted(service)
    before, whole = world.records(), service.store.copy()
    service.start(b"")
    with pytest.raises(KeysUnavailable):
        world.run()
    assert world.records() == before
    service.start(whole)
    world.run()
    assert world.grants("j")
    assert world.verify().clean
    service.start(b"")
    keyring.forget()
    with pytest.raises(KeysUnavailable):
        world.verify()


@pytest.mark.parametrize("older_gate", [False, True])
def test_a_key_that_never_existed_is_refused(
    service: Service, older_gate: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The gate does not wait for it. `verify` agrees both before and after the key is created."""
    world, keyring = submitted(service)
    service.events.clear()
    service.start(b"")

    def as_before(_: object) -> None:
        raise SealingError(
            "the key store `/run/keystore.db` has no keys of agent `deployer` for 2026-11; they are made when the "
            "agent first submits a job in that month"
        )

    with monkeypatch.context() as patched:
        if older_gate:
            patched.setattr(keyring, "open", as_before)
        world.run()
    assert world.last("job.decisions", Refused).code == "malformed"
    assert world.verify().faults == []
    service.key()
    assert world.verify().faults == []


def test_a_step_asks_once_for_all_jobs_of_a_month(service: Service) -> None:
    """The step derives the same job keys from one seed that agents get from the service."""
    keyring = SeedKeyring(service.seed, "default")
    for job in map(str, range(20)):
        assert service.key(job) == keyring.leaf(job_key("default", "deployer", NOW_MS, job).text)
    assert service.questions == 1


@pytest.mark.parametrize(
    ("files", "expected"),
    [({"keys/../../x": ""}, "was not made by"), ({"tenant": "acme"}, "of tenant `acme`"), ({}, "already exists")],
)
def test_restore_harms_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, str], expected: str
) -> None:
    """It writes nothing outside the run folder, nothing of another tenant, and over no file."""
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path / "run"))
    write_private(tmp_path / "run" / "keystore.db", b"newer")
    with zipfile.ZipFile(tmp_path / "b.zip", "w") as archive:
        archive.writestr(f"keys/{FORMAT_FILE}", get_format_stamp())
        for name, content in {"keys/a": "", "tenant": "default", "keystore.db": "older", **files}.items():
            archive.writestr(name, content)
    (tmp_path / "b.zip").chmod(0o600)
    with pytest.raises(BadInput, match=expected):
        restore(tmp_path / "b.zip")
    assert [path.read_bytes() for path in (tmp_path / "run").iterdir()] == [b"newer"]


def test_edits_under_the_key_of_a_held_output_do_not_block_the_gate() -> None:
    """A gate never gets that key, so it does not ask: a reviewer could otherwise stop it."""
    key_id = quarantine_key(job_key("default", "deployer", NOW_MS, "j"), "r").text
    unused: Any = None
    assert "held output" in str(apply_edits(unused, unused, unused, seal_with(bytes(32), b"{}", bytes(16), key_id)))


def test_a_new_store_replaces_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`keys new-store` makes one that the key service accepts, once."""
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path))
    assert [run(["keys", "new-store"]) for _ in range(2)] == [0, 2]
    assert (tmp_path / "keystore.db").stat().st_size


def test_content_is_erased_when_its_whole_month_is_older_than_the_retention(service: Service) -> None:
    """Once, and the log says who did it and why. Newer content stays."""
    service.key("old")
    service.ledger.erase_expired(7)
    service.now_ms += 40 * DAY_MS
    new = service.key("new")
    service.ledger.erase_expired(45)
    service.key("old", at_ms=NOW_MS)
    for _ in range(2):
        service.ledger.erase_expired(7)
    with pytest.raises(KeyErased):
        service.key("old", at_ms=NOW_MS)
    assert service.key("new") == new
    erasures = [(event.month, event.by) for event in service.events if isinstance(event, KeysErased)]
    assert erasures == [(MONTH, "service/keys")]
