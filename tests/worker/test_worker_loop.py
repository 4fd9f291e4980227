"""A worker's loop without a broker: what it does while nothing can be taken, and once no command arrives."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from sluicegate.grants.decision import EnforcedLimits, Lapse, Refuse, Start, Wait
from sluicegate.grants.outcomes import Finished
from sluicegate.schemas.errors import LoginRefused
from sluicegate.schemas.events import Ended, Sealed, Started, StopAnswered
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.reader import ControlConfig, ControlReader
from sluicegate.streams.control.scopes import Revocation, Stop
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import build_signed_headers
from sluicegate.streams.kafka.transact import ProducerFenced
from sluicegate.streams.kafka.transact import WrittenRecord as Place
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier
from sluicegate.streams.settings import Settings
from sluicegate.worker.attempts import Attempt
from sluicegate.worker.partition_state import WaitingGrant
from sluicegate.worker.runtime import Worker
from tests.support.handlers.handler_world import HandlerWorld
from tests.support.handlers.worker_loop import CODEC, Grants, RecordingTransactor, run_iteration
from tests.support.worlds.clients_events import grant
from tests.support.worlds.clients_world import Control

GATE = Ed25519Signer("gate/g", b"g" * 32)
Running = Callable[[Worker], tuple[Attempt, threading.Event]]


class SlowTransactor(RecordingTransactor):
    """A fake transactor that calls ``meanwhile`` during a commit that takes grants."""

    def __init__(self, meanwhile: Callable[[], object]) -> None:
        super().__init__()
        self._meanwhile = meanwhile

    def commit(self, outs: list[OutputRecord], *taking: Any) -> list[Any]:
        self.events += [CODEC.decode(out.value) for out in outs]
        if taking:
            self._meanwhile()
        return [Place(out.topic, 0, 0, 1) for out in outs]


def worker(control: Any) -> Worker:
    return Worker(Settings(sealing="none"), "default", {"job.*": lambda _: {}}, control=control)


@pytest.fixture
def running(sandboxed: HandlerWorld) -> Iterator[Running]:
    """A function that starts an attempt whose handler ends on request. It returns the attempt and an "ended" event."""
    begun: list[tuple[Attempt, threading.Event]] = []

    def run(of: Worker) -> tuple[Attempt, threading.Event]:
        attempt, ended = Attempt(grant(), (), 1e12), threading.Event()

        def done(finished: Finished) -> None:
            of._finished.put(finished)
            ended.set()

        of._running[attempt.grant.grant_id] = attempt
        attempt.run(sandboxed.process("patient"), EnforcedLimits(), done)
        begun.append((attempt, ended))
        return attempt, ended

    yield run
    for attempt, ended in begun:
        attempt.stops.add_command(Stop("over", "everything", 5, 0, "test", None), 0.0)
        assert ended.wait(30)


def dead_reader() -> ControlReader[ControlState]:
    """A reader whose login was refused after it had begun."""
    config = ControlConfig(connection={}, user="g", instance="1")
    reader = ControlReader(config, ControlFold(CODEC, "default", {}), ControlState())
    reader._failure = LoginRefused("password changed")
    return reader


@pytest.mark.parametrize("busy", [False, True])
def test_a_worker_whose_reader_of_commands_has_died_ends(running: Running, busy: bool) -> None:
    """Also while all its slots are full or no grant waits: nobody could pause or stop it any more."""
    reader = dead_reader()
    of = worker(reader)
    if busy:
        running(of)
    with pytest.raises(LoginRefused, match="password changed"):
        run_iteration(of, Grants(), reader)


def signed(offset: int = 0, *, partition: int = 0, misplaced: bool = False) -> WaitingGrant:
    """A valid grant in a record that the test's gate has signed."""
    made, key = grant(), b"j1"
    value, topic = CODEC.encode(made), "job.grants.default"
    headers = build_signed_headers(GATE, to_kafka_name("default", topic), made, "r", 1, key, value)
    return WaitingGrant(Record(topic, partition, offset, key, value, headers, 1), made, misplaced)


def test_a_grant_in_the_wrong_partition_runs_nothing() -> None:
    """A signed grant that is copied to another partition would be read by another worker, which has not seen it."""
    of, control = worker(Control()), ControlState()
    of._gates = {GATE.key_id: Ed25519Verifier(GATE.public())}
    assert isinstance(of._judge(signed(), 0, set(), control), Start)
    actual = of._judge(signed(partition=1, misplaced=True), 0, set(), control)
    assert isinstance(actual, Refuse)
    assert actual.code == "grant_misrouted"


@pytest.mark.parametrize(
    "told",
    [
        ControlState(pauses=("agent:a",)),
        ControlState(revocations=(Revocation("c1", "job:a/j1", 5, 0, "operator/olga", None),)),
    ],
    ids=["paused", "revoked"],
)
def test_what_an_operator_stops_while_the_start_is_stored_does_not_run(told: ControlState) -> None:
    """The commit can be slow, so the worker checks the control state again after it."""
    control = Control()
    of = worker(control)
    of._gates = {GATE.key_id: Ed25519Verifier(GATE.public())}
    of._clock_ms = lambda: 1
    written = SlowTransactor(lambda: setattr(control, "state", told))
    run_iteration(of, Grants(signed()), control, written)
    assert [type(event) for event in written.events] == [Started, Ended]
    ended = written.events[-1]
    assert isinstance(ended, Ended)
    assert (ended.outcome, "just before it ran" in (ended.detail or "")) == ("lapsed", True)
    assert of._running == {}


class PayloadCounter(NoKeyring):
    """Counts how often a payload is decrypted."""

    count = 0

    def open(self, sealed: Sealed) -> tuple[bytes, bytes]:
        self.count += 1
        return super().open(sealed)


def test_a_full_worker_asks_for_no_key() -> None:
    """A grant is decrypted only once a slot is free. Each key costs a request, and many grants may wait."""
    of, control = worker(Control()), ControlState()
    of._gates, of._keys = {GATE.key_id: Ed25519Verifier(GATE.public())}, (keys := PayloadCounter())
    assert isinstance(of._judge(signed(), 0, (), control, has_slot=False), Wait)
    assert isinstance(of._judge(signed(), grant().start_by_ms, (), control, has_slot=False), Wait)
    assert keys.count == 0
    assert isinstance(of._judge(signed(), grant().start_by_ms + 1, (), control, has_slot=False), Lapse)
    control = ControlState(revocations=(Revocation("c1", "job:a/j1", 5, 0, "operator/olga", None),))
    assert isinstance(of._judge(signed(), 0, (), control, has_slot=False), Refuse)


def test_a_worker_fetches_the_keys_for_its_free_slots_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """It fetches no key in advance: a job that is erased while it waits for a slot must not start."""
    control, batches = Control(), list[int]()
    of = worker(control)
    of._clock_ms = lambda: 1
    of._gates, of.jobs_max = {GATE.key_id: Ed25519Verifier(GATE.public())}, 2
    monkeypatch.setattr("sluicegate.worker.runtime.prefetch_keys", lambda _, key_ids: batches.append(len(key_ids)))
    run_iteration(of, Grants(signed(0), signed(1), signed(2)), control)
    assert batches == [2 * 2]  # the key of each job, and that of its output


def test_stops_are_handled_and_answered_while_no_grant_can_be_taken(running: Running) -> None:
    """Every transaction that takes grants aborts, but stops and ends are still written."""
    control = Control()
    of = worker(control)
    waiting = Grants(WaitingGrant(Record("job.grants.default", 0, 0, b"j1", b"no grant", (), 0), None))
    _, ended = running(of)
    control.state = ControlState(stops=(Stop("c1", "everything", 5, 0, "operator/olga", None),))
    run_iteration(of, waiting, control)
    assert ended.wait(30)
    written = run_iteration(of, waiting, control)
    assert [event.answer for event in written.events if isinstance(event, StopAnswered)] == ["stopped"]
    assert of._aborted_since is not None


def test_a_shorter_lease_holds_at_once_without_a_waiting_grant(running: Running) -> None:
    """A heartbeat scheduled by the old lease would come after the new lease had expired."""
    control = Control()
    of = worker(control)
    attempt, _ = running(of)
    control.state = ControlState(shortest_lease_sec=1)
    run_iteration(of, Grants(), control)
    assert of._lease_sec == 1
    assert attempt._next_heartbeat_at < 1e12


@pytest.mark.parametrize("error", [ProducerFenced("a timeout"), LoginRefused("a timeout")], ids=["fenced", "login"])
def test_an_error_ends_a_worker_only_if_no_freeze_explains_it(error: Exception) -> None:
    """A real error is still there a minute after the freeze, and ends the worker then."""
    control, now_ms = Control(), 0
    of = Worker(Settings(sealing="none"), control=control, clock_ms=lambda: now_ms)
    run_iteration(of, Grants(), control)
    assert not of._can_reconnect(error)
    now_ms += 150_000
    assert of._can_reconnect(error)
    now_ms += 61_000
    assert not of._can_reconnect(error)
