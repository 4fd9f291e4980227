"""While encryption keys are temporarily unavailable, every process waits and nothing is decided."""

from __future__ import annotations

import contextlib
import sqlite3
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from sluicegate.grants.decision import Judgement, Lapse, Refuse, Wait, judge_grant
from sluicegate.grants.outcomes import Finished
from sluicegate.schemas.errors import KeyErased, SluicegateError, Unavailable
from sluicegate.schemas.events import Ended, Output, Progressed, Sealed
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.sealing import AES_256_GCM, LeafKeyring, NoKeyring
from sluicegate.streams.keys import file as key_file
from sluicegate.streams.keys.client import KeyClient, read_endpoint
from sluicegate.streams.keys.identity import HmacKey
from sluicegate.streams.keys.keyrings import ServiceKeyring, create_keyring
from sluicegate.streams.keys.request import KeyRefused
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from sluicegate.streams.settings import Settings
from sluicegate.worker.attempts import Attempt
from sluicegate.worker.runtime import Worker
from tests.support.handlers.worker_loop import Grants, RecordingTransactor, run_iteration
from tests.support.worlds.clients_events import grant
from tests.support.worlds.clients_world import Control
from tests.support.worlds.world import World, agent_key, policy_files

SIGNER = HmacKey("agent/a", b"k" * 32)
KEY_ID = job_key("default", "a", 1_000, "j1").text
SEALED = Sealed(algorithm=AES_256_GCM, key_id=KEY_ID, nonce=b"n" * 12, content=b"c" * 40)


class Keys(NoKeyring):
    """A keyring whose `seal` raises `reason` until that is set to None."""

    def __init__(self, reason: SluicegateError) -> None:
        self.reason: SluicegateError | None = reason

    def seal(self, content: bytes, salt: bytes, key_id: str, event_id: str = "") -> Sealed:
        if self.reason is not None:
            raise self.reason
        return super().seal(content, salt, key_id, event_id)


@contextlib.contextmanager
def locked(path: Path) -> Iterator[None]:
    """Hold a write lock on the key store from another connection."""
    other = sqlite3.connect(path, isolation_level=None)
    other.execute("BEGIN EXCLUSIVE")
    try:
        yield
    finally:
        other.execute("ROLLBACK")
        other.close()


def test_a_gate_that_cannot_read_the_store_decides_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The gate raises, and judges the same intent once the store is readable."""
    monkeypatch.setattr(key_file, "BUSY_SEC_MAX", 0)
    path = tmp_path / "keystore.db"

    class Sealing(World):
        keys = StoreKeyring(KeyStore(path, make=True), may_create=True)

    world = Sealing(policy_files(), sealing=AES_256_GCM)
    world.submit("j0", "job.crm.list")
    intent, before = world.intent("j1", "job.crm.list"), world.records()
    world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
    with locked(path), pytest.raises(Unavailable, match="try again"):
        world.run()
    assert len(world.records()) == len(before) + 1
    world.run()
    assert world.grants("j1")
    assert world.verify().clean


def judged(now_ms: int, seen: Any = (), revoked: str | None = None) -> Judgement:
    """A worker's judgement of an encrypted grant while no key service runs."""
    keys = create_keyring(Settings(run_dir=Path("nowhere")), SIGNER)
    found = grant(payload=SEALED)
    return judge_grant(found, now_ms, seen, None, tenant="default", pool="default", keys=keys, revoked=revoked)


def test_a_grant_whose_key_is_unavailable_waits_until_its_start_by_time() -> None:
    """The grant is never refused as unreadable. A revoked or duplicate grant is refused without the key."""
    start_by_ms = grant().start_by_ms
    actual = judged(start_by_ms)
    assert isinstance(actual, Wait)
    assert "key service does not run" in actual.why
    assert judged(start_by_ms + 1) == Lapse()
    assert judged(start_by_ms, revoked="olga revoked it") == Refuse("revoked", "olga revoked it")
    assert isinstance(judged(start_by_ms, seen={grant().grant_id}), Refuse)


def finish_job_without_keys(reason: SluicegateError) -> tuple[Worker, Keys, RecordingTransactor]:
    """Run one iteration of a worker whose job has finished while its keyring raises `reason`."""
    control, keys = Control(), Keys(reason)
    worker = Worker(Settings(sealing="none"), "default", {"job.*": lambda _: {}}, control=control)
    worker._events._keys = keys
    attempt = Attempt(grant(), (), 0.0, 0)
    worker._running[attempt.grant.grant_id] = attempt
    worker._finished.put(Finished(grant=attempt.grant, succeeded=True, content=b"{}"))
    return worker, keys, run_iteration(worker, Grants(), control)


REFUSED = KeyRefused("unknown_key", "the key service does not know this worker")


def test_a_worker_that_the_key_service_refuses_does_not_refuse_the_grant() -> None:
    """The grant waits: the service may not know a new pool yet."""

    class Refusing(LeafKeyring):
        def leaf(self, key_id: str) -> bytes:
            raise REFUSED

    actual = judge_grant(grant(payload=SEALED), 0, (), None, tenant="default", pool="default", keys=Refusing())
    assert isinstance(actual, Wait)


@pytest.mark.parametrize("reason", [Unavailable("no keys now"), REFUSED])
def test_an_output_waits_for_its_key(reason: SluicegateError) -> None:
    """The attempt keeps sending heartbeats, and its output is written once it can be encrypted."""
    worker, keys, written = finish_job_without_keys(reason)
    assert [type(event) for event in written.events] == [Progressed]
    keys.reason = None
    run_iteration(worker, Grants(), Control(), written)
    assert [type(event) for event in written.events[1:]] == [Output]
    assert not worker._running


def test_an_output_whose_key_was_erased_is_never_written() -> None:
    """Nobody could decrypt it, and it must not be written as plaintext. The log says why there is no output."""
    _, _, written = finish_job_without_keys(KeyErased("erased by olga"))
    assert [type(event) for event in written.events] == [Ended]
    assert "erased by olga" in (written.events[0].detail or "")  # type: ignore[attr-defined]


def test_an_agent_waits_for_a_key_service_that_comes_back(tmp_path: Path) -> None:
    """The agent retries for `retry_sec`. After that, the error says which service to start."""
    asked = threading.Event()

    def endpoint() -> str:
        if not asked.is_set():
            asked.set()
            return read_endpoint(tmp_path)
        raise KeyErased("a service that answers")

    with pytest.raises(KeyErased, match="that answers"):
        ServiceKeyring(KeyClient(endpoint, SIGNER, "default"), retry_sec=5).leaf(KEY_ID)
    with pytest.raises(Unavailable, match="start `sluicegate up`, or `sluicegate run keys`"):
        ServiceKeyring(KeyClient(lambda: read_endpoint(tmp_path), SIGNER, "default"), retry_sec=0.1).leaf(KEY_ID)


def test_an_unreachable_key_service_is_not_retried_for_every_key(tmp_path: Path) -> None:
    """After a failed request, the next requests fail at once without contacting the service."""
    asked: list[int] = []

    def endpoint() -> str:
        asked.append(1)
        return read_endpoint(tmp_path)

    keys = ServiceKeyring(KeyClient(endpoint, SIGNER, "default"))
    for _ in range(5):
        with pytest.raises(Unavailable, match="does not run here"):
            keys.leaf(KEY_ID)
    assert len(asked) == 1
