from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import textwrap
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Command, Ended, Event, GrantRefused, Output, Progressed, Started
from sluicegate.schemas.payload import unwrap_unencrypted
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.client import Publisher, build_signed_headers
from sluicegate.streams.kafka.transact import NothingWritten, ProducerFenced, Transactor
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.losses.copies import find_copies
from sluicegate.streams.settings import Settings
from sluicegate.worker import consumer, large_grants
from sluicegate.worker.runtime import Worker
from tests.support.engines.engine_processes import END_TXN, Proxy
from tests.support.engines.offsets import delete_group, set_offsets
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until
from tests.support.worlds.clients_events import grant, intent
from tests.support.worlds.clients_world import (
    WAIT_SEC,
    Control,
    RawClient,
    RecordingHandler,
    list_grant_event_names,
    now_ms,
)

pytestmark = pytest.mark.kafka

STARTS = ("job.starts",)
BOTH = ("job.starts", "job.outputs")


@pytest.fixture
def settings(tenant: TenantFactory) -> Settings:
    return tenant(agents=("a", "b"), services=("gate", "outputs", "operator"))


@pytest.fixture
def gate(settings: Settings) -> RawClient:
    return RawClient(settings, "gate")


@pytest.fixture
def outputs(settings: Settings) -> RawClient:
    return RawClient(settings, "outputs")


@pytest.fixture
def control() -> Control:
    return Control()


@pytest.fixture
def calls(tmp_path: Path) -> Iterator[RecordingHandler]:
    recording_handler = RecordingHandler(tmp_path)
    yield recording_handler
    recording_handler.release.set()


def worker_of(settings: Settings, calls: RecordingHandler, control: Control, **overrides: Any) -> Worker:
    return Worker(settings, "default", {"job.*": calls}, control=control, **overrides)


@pytest.fixture
def worker(settings: Settings, calls: RecordingHandler, control: Control) -> Iterator[Worker]:
    worker = worker_of(settings, calls, control, jobs_max=2)
    worker.start()
    yield worker
    calls.release.set()
    worker.stop()


def has(grant_id: str, *names: str) -> Any:
    return lambda events: set(names) <= set(list_grant_event_names(events, grant_id))


def test_granted_job_runs_and_its_output_is_in_the_log(worker: Worker, gate: RawClient, outputs: RawClient) -> None:
    """A grant becomes a start, and an output sealed and hashed, which ends the attempt."""
    gate.grant("g1")
    events = outputs.read_until(BOTH, has("g1", "Started", "Output"))
    output = next(event for event in events if isinstance(event, Output))
    assert json.loads(unwrap_unencrypted(output.output)[0]) == {"got": {"n": 1}}
    assert output.succeeded
    assert Counter(list_grant_event_names(events, "g1")) == {"Started": 1, "Output": 1}


def test_an_output_is_written_while_kafka_begins_no_transaction(
    worker: Worker, gate: RawClient, outputs: RawClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a broker has died, that can last longer than a lease. The job would count as lost, and might run again."""
    transact = Transactor.transact

    def refuse(*_: Any) -> None:
        raise NothingWritten("the coordinator still ends the last transaction")

    def transact_once(*given: Any) -> None:
        transact(*given)
        monkeypatch.setattr(Transactor, "transact", refuse)

    monkeypatch.setattr(Transactor, "transact", transact_once)
    gate.grant("g1")
    outputs.read_until(BOTH, has("g1", "Started", "Output"))


def test_a_second_start_waits_until_the_worker_is_ready(worker: Worker, settings: Settings) -> None:
    """Earlier readiness does not count: the second start fails with an error. The third start clears that failure."""
    worker.stop()
    folder = keys.get_keys_dir(settings)
    hidden = folder.rename(folder.with_name("hidden"))
    try:
        with pytest.raises(BadInput):
            worker.start()
    finally:
        hidden.rename(folder)
    worker.start()
    assert worker.failure is None


def test_handler_that_raises_gives_a_failed_output(worker: Worker, gate: RawClient, outputs: RawClient) -> None:
    """What a handler raises is the job's failure, with its kind and message; the worker goes on."""
    made = intent({"n": 1}, topic="job.fail")
    gate.grant("g1", topic="job.fail", payload=made.payload, job_hash=made.job_hash)
    events = outputs.read_until(BOTH, has("g1", "Output", "Ended"))
    output = next(event for event in events if isinstance(event, Output))
    assert not output.succeeded
    assert json.loads(unwrap_unencrypted(output.output)[0]) == {
        "error": {"type": "ValueError", "message": "no such table"}
    }


def test_oversize_output_is_a_failure_before_it_is_produced(
    worker: Worker, gate: RawClient, outputs: RawClient
) -> None:
    """An output that fits no record fails the job with both sizes, and the worker goes on."""
    made = intent({"n": 1}, topic="job.large")
    gate.grant("g1", topic="job.large", payload=made.payload, job_hash=made.job_hash)
    events = outputs.read_until(BOTH, has("g1", "Output", "Ended"))
    output = next(event for event in events if isinstance(event, Output))
    assert json.loads(unwrap_unencrypted(output.output)[0])["error"]["type"] == "OutputTooLarge"


def test_grant_read_too_late_lapses(
    worker: Worker, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """A grant that is read after its start-by time commits `Lapsed`, and nothing runs."""
    gate.grant("g1", start_by_ms=now_ms() - 1)
    events = outputs.read_until(STARTS, has("g1", "Lapsed"))
    assert list_grant_event_names(events, "g1") == ["Lapsed"]
    assert calls.jobs == []


def test_slow_clock_starts_nothing_late(
    settings: Settings, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """The broker's append time decides: a start that was appended too late ends as lapsed, and nothing runs."""
    slow = worker_of(settings, calls, Control(), clock_ms=lambda: now_ms() - 60_000)
    slow.start()
    gate.grant("g1", start_by_ms=now_ms() - 1_000)
    events = outputs.read_until(STARTS, has("g1", "Started", "Ended"))
    slow.stop()
    ended = next(event for event in events if isinstance(event, Ended))
    assert ended.outcome == "lapsed"
    assert calls.jobs == []


def test_altered_grant_is_refused_by_the_worker(
    worker: Worker, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """A grant whose payload is not the one that was judged runs nothing, and the log says who refused it."""
    gate.grant("g1", payload=intent({"n": 2}).payload)
    events = outputs.read_until(STARTS, has("g1", "GrantRefused"))
    refused = next(event for event in events if isinstance(event, GrantRefused))
    assert (refused.code, refused.worker_id, calls.jobs) == ("grant_altered", "default.1", [])


@pytest.mark.smoke
def test_grant_written_twice_starts_once(worker: Worker, gate: RawClient, outputs: RawClient) -> None:
    """The same grant in the log twice gives one start and one refusal."""
    gate.grant("g1")
    gate.grant("g1")
    events = outputs.read_until(STARTS, has("g1", "Started", "GrantRefused"))
    assert Counter(list_grant_event_names(events, "g1"))["Started"] == 1


def test_long_job_blocks_no_other(worker: Worker, gate: RawClient, outputs: RawClient, calls: RecordingHandler) -> None:
    """While one job runs for long, the next ones start, end and are reported."""
    made = intent({"n": 1}, topic="job.long")
    gate.grant("long", topic="job.long", payload=made.payload, job_hash=made.job_hash)
    outputs.read_until(STARTS, has("long", "Started"))
    for number in range(5):
        gate.grant(f"g{number}")
    events = outputs.read_until(BOTH, lambda events: all(has(f"g{number}", "Output")(events) for number in range(5)))
    assert "Output" not in list_grant_event_names(events, "long")
    calls.release.set()
    outputs.read_until(BOTH, has("long", "Output"))


def test_no_more_jobs_run_at_once_than_allowed(
    worker: Worker, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """A full worker takes no grant: it stays for later."""
    made = intent({"n": 1}, topic="job.long")
    for number in range(3):
        gate.grant(f"g{number}", topic="job.long", payload=made.payload, job_hash=made.job_hash)
    outputs.read_until(STARTS, lambda events: sum(isinstance(event, Started) for event in events) == 2)
    assert len(calls.jobs) <= 2  # a handler begins after its start was stored
    calls.release.set()
    outputs.read_until(BOTH, lambda events: sum(isinstance(event, Output) for event in events) == 3)
    assert len(calls.jobs) == 3


def test_paused_agent_waits_and_holds_up_nobody(
    worker: Worker, gate: RawClient, outputs: RawClient, control: Control, settings: Settings, calls: RecordingHandler
) -> None:
    """A grant of a paused agent is not taken, those behind it are; after a restart and a resume it runs once."""
    control.pause("agent:b")
    other = intent_of("b")
    gate.grant("paused", agent_id="b", payload=other.payload, job_hash=other.job_hash)
    gate.grant("behind")
    events = outputs.read_until(BOTH, has("behind", "Output"))
    assert list_grant_event_names(events, "paused") == []
    worker.stop()
    second = worker_of(settings, calls, Control())
    second.start()
    events = outputs.read_until(BOTH, has("paused", "Output"))
    second.stop()
    assert Counter(list_grant_event_names(events, "behind"))["Started"] == 1
    assert Counter(list_grant_event_names(events, "paused"))["Started"] == 1


@pytest.mark.parametrize("damage", [pytest.param("deleted", marks=pytest.mark.smoke), "latest"])
def test_a_pool_continues_where_it_was_whatever_its_groups_offsets_say(
    settings: Settings,
    gate: RawClient,
    outputs: RawClient,
    calls: RecordingHandler,
    damage: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Another worker says nothing more about a grant that was taken, and it runs each grant that was not."""
    monkeypatch.setattr(consumer, "choose_session_timeout_ms", lambda _: 3_000)
    other = intent_of("b")
    gate.grant("waiting", agent_id="b", payload=other.payload, job_hash=other.job_hash)
    gate.grant("taken")
    first = worker_of(settings, calls, Control("agent:b"))
    first.start()
    outputs.read_until(BOTH, has("taken", "Output"))
    first.stop()
    gate.grant("unread")
    admin, group = build_kafka_config(settings, "admin"), to_kafka_name(settings.tenant, "worker.default")
    delete_group(admin, group)
    if damage == "latest":
        set_offsets(admin, group, to_kafka_name(settings.tenant, "job.grants.default"), "latest")
    second = worker_of(settings, calls, Control(), instance="new-host")
    second.start()
    events = outputs.read_until(STARTS, lambda read: has("unread", "Started")(read) and has("waiting", "Started")(read))
    second.stop()
    assert (list_grant_event_names(events, "taken"), len(calls.jobs)) == (["Started"], 3)


def test_a_worker_remembers_its_pools_position(
    settings: Settings, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """If Kafka loses both the position and the consumer offset, this copy is ahead, and so pauses the tenant."""
    gate.grant("taken")
    worker = worker_of(settings, calls, Control())
    worker.start()
    outputs.read_until(BOTH, has("taken", "Output"))
    worker.stop()
    topics = {topic for copy in find_copies(settings, "worker.default") for topic, _ in copy.ends}
    assert to_kafka_name(settings.tenant, "job.taken.default") in topics


def test_the_older_of_two_idle_workers_with_one_name_ends(settings: Settings, calls: RecordingHandler) -> None:
    """Each used to take its displacement for an outage, and to displace the other again."""
    older, newer = (worker_of(settings, calls, Control()) for _ in range(2))
    older.start()
    newer.start()
    try:
        until(lambda: older.failure)
    finally:
        newer.stop()
        with pytest.raises(ProducerFenced, match="different `instance`"):
            older.stop()


@pytest.mark.parametrize(("count", "padding"), [(1_000, 0), (20, 5_000)], ids=["many", "large"])
def test_an_agent_does_not_wait_behind_anothers_backlog(
    settings: Settings,
    gate: RawClient,
    outputs: RawClient,
    calls: RecordingHandler,
    count: int,
    padding: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """All grants are in one partition. The backlog keeps its order, also if its payloads do not fit into memory."""
    monkeypatch.setattr(large_grants, "AGENT_BYTES_MAX", 20_000)
    made, other = intent({"n": "x" * padding}), intent_of("b")
    with ThreadPoolExecutor(1 if padding else 16) as threads:
        fields: Any = {"payload": made.payload, "job_hash": made.job_hash}
        list(threads.map(lambda number: gate.grant(f"g{number}", **fields), range(count)))
    gate.grant("quiet", agent_id="b", payload=other.payload, job_hash=other.job_hash)
    worker = worker_of(settings, calls, Control(), jobs_max=1)
    worker.start()
    until(lambda: len(calls.jobs) >= 12)
    worker.stop()
    events = outputs.read_until(STARTS, lambda read: sum(isinstance(one, Started) for one in read) == len(calls.jobs))
    started = [event.grant_id for event in events if isinstance(event, Started)]
    assert "quiet" in started
    assert not padding or [name for name in started if name != "quiet"] == [f"g{at}" for at in range(len(started) - 1)]


def intent_of(agent_id: str) -> Any:
    """A valid intent of another agent, for its payload and hash."""
    from sluicegate.clients.jobs.intents import build_intent
    from sluicegate.streams.keys.identity import HmacKey

    signer = HmacKey(f"agent/{agent_id}", b"k" * 32)
    return build_intent(signer, "default", agent_id, "1", "job.read", {"n": 1}, payload_bytes_max=10_000, job_id="j1")


def test_running_job_sends_heartbeats(
    settings: Settings, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """A running attempt sends a heartbeat within each third of its lease."""
    control = Control()
    control.state = control.state.__class__(settings=Settings(attempt_lease_sec=3).step_settings())
    worker = worker_of(settings, calls, control)
    worker.start()
    made = intent({"n": 1}, topic="job.long")
    gate.grant("g1", topic="job.long", payload=made.payload, job_hash=made.job_hash)
    outputs.read_until(STARTS, lambda events: sum(isinstance(event, Progressed) for event in events) >= 2)
    calls.release.set()
    worker.stop()


def test_topic_without_a_handler_is_refused(
    settings: Settings, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """A grant that no handler takes is refused in the log instead of being left to lapse."""
    worker = Worker(settings, "default", {"job.deploy.*": calls}, control=Control())
    worker.start()
    gate.grant("g1")
    events = outputs.read_until(STARTS, has("g1", "GrantRefused"))
    worker.stop()
    assert next(event.code for event in events if isinstance(event, GrantRefused)) == "no_handler"


def test_worker_that_nobody_could_pause_does_not_start(tmp_path: Path, calls: RecordingHandler) -> None:
    """Without a trusted operator a worker would ignore every pause: it refuses to run."""
    settings = Settings(run_dir=tmp_path / "run", sealing="none")
    keys.create_service_key(settings, "gate")
    with pytest.raises(BadInput, match="lists no operator"):
        Worker(settings, "default", {"job.*": calls}).run()


def test_worker_that_trusts_no_gate_does_not_start(tmp_path: Path, calls: RecordingHandler) -> None:
    """Without a gate's key it could verify no grant, so it fails at startup instead of refusing them all."""
    with pytest.raises(BadInput, match="lists no gate"):
        Worker(Settings(run_dir=tmp_path / "run", sealing="none"), "default", {"job.*": calls}).run()


@pytest.mark.smoke
def test_a_grant_without_the_gates_signature_runs_nothing(
    settings: Settings, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """Write access to the topic is not enough. A grant must be signed with a gate's key."""
    worker = Worker(settings, "default", {"job.*": calls}, control=Control())
    worker.start()
    gate.write("job.grants.default", "j-forged", grant(grant_id="forged", job_id="j-forged", tenant=settings.tenant))
    events = outputs.read_until(STARTS, has("forged", "GrantRefused"))
    assert [event.code for event in events if isinstance(event, GrantRefused)] == ["grant_unsigned"]
    worker.stop()
    assert calls.jobs == []


def command(settings: Settings, kind: Any, scope: str) -> None:
    """An operator's signed command, as the command line writes it."""
    event = Command(command_id=f"{kind} {scope}", kind=kind, scope=scope, by="operator/o")
    key, value = scope.encode(), Codec(get_registry("")).encode(event)
    topic = to_kafka_name(settings.tenant, "control.commands")
    headers = build_signed_headers(keys.load_operator_signer(settings, "o"), topic, event, "c", now_ms(), key, value)
    Publisher(settings, "operator").publish("control.commands", key, value, headers)


@pytest.mark.smoke
def test_worker_obeys_the_operators_pause(
    settings: Settings, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """A worker reads the commands itself: what is paused does not start, and starts once it is resumed."""
    keys.create_operator_key(settings, "o")
    command(settings, "pause", "topic:job.read*")
    worker = Worker(settings, "default", {"job.*": calls})
    worker.start()
    gate.grant("paused")
    made = intent({"n": 1}, topic="job.other")
    gate.grant("other", topic="job.other", payload=made.payload, job_hash=made.job_hash)
    events = outputs.read_until(BOTH, has("other", "Output"))
    assert list_grant_event_names(events, "paused") == []
    command(settings, "resume", "topic:job.read*")
    outputs.read_until(BOTH, has("paused", "Output"))
    worker.stop()


def test_worker_outlives_a_commit_without_an_answer(
    settings: Settings, gate: RawClient, outputs: RawClient, calls: RecordingHandler
) -> None:
    """The worker reconnects. Running jobs continue, and nothing starts twice."""
    proxy = Proxy(settings.servers)
    worker = worker_of(settings.model_copy(update={"bootstrap": proxy.address}), calls, Control())
    worker.start()
    made = intent({"n": 1}, topic="job.long")
    gate.grant("long", topic="job.long", payload=made.payload, job_hash=made.job_hash)
    outputs.read_until(STARTS, has("long", "Started"))
    proxy.hold_next(END_TXN)
    gate.grant("cut off")
    assert proxy.holding.wait(WAIT_SEC)
    gate.grant("after")
    events = outputs.read_until(BOTH, has("after", "Output"))
    proxy.release()
    calls.release.set()
    events = outputs.read_until(BOTH, has("long", "Output"))
    worker.stop()
    proxy.close()
    assert max(Counter(event.grant_id for event in events if isinstance(event, Started)).values()) == 1


def test_a_worker_whose_loop_stood_still_joins_again_and_keeps_its_jobs(
    settings: Settings, gate: RawClient, outputs: RawClient, calls: RecordingHandler, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kafka has taken its partitions away meanwhile. It takes new grants without waiting for its running job."""
    monkeypatch.setattr(consumer, "choose_session_timeout_ms", lambda _: 3_000)
    monkeypatch.setattr(consumer, "POLL_INTERVAL_MS_MAX", 3_000)
    control, frozen, made = Control(), threading.Lock(), intent({"n": 1}, topic="job.long")

    def read_unless_frozen() -> Any:
        with frozen:
            return control.state

    monkeypatch.setattr(control, "current", read_unless_frozen)
    worker = worker_of(settings, calls, control)
    worker.start()
    gate.grant("long", topic="job.long", payload=made.payload, job_hash=made.job_hash)
    until(lambda: calls.jobs)
    with frozen:
        monkeypatch.setattr(consumer, "POLL_INTERVAL_MS_MAX", 60_000)
        delete_group(build_kafka_config(settings, "admin"), to_kafka_name(settings.tenant, "worker.default"))
    gate.grant("after")
    outputs.read_until(BOTH, has("after", "Output"))
    calls.release.set()
    events = outputs.read_until(BOTH, has("long", "Output"))
    worker.stop()
    assert all(event.succeeded for event in events if isinstance(event, Output))
    assert len(calls.jobs) == 2


KILLED = textwrap.dedent(
    """
    import os, sys
    from pathlib import Path
    from tests.support.worlds.clients_world import Control
    from sluicegate.worker.runtime import Worker
    from sluicegate.streams.settings import Settings

    _, run_dir, tenant, bootstrap, ran = sys.argv

    def handler(call):
        handle = os.open(ran, os.O_CREAT | os.O_APPEND | os.O_WRONLY)
        os.write(handle, f"{call.payload['n']}\\n".encode())
        return {}

    settings = Settings(run_dir=Path(run_dir), tenant=tenant, bootstrap=bootstrap, sealing="none")
    Worker(settings, "default", {"job.*": handler}, control=Control(), jobs_max=4).run()
    """
)


@pytest.mark.smoke
def test_killed_worker_never_starts_a_job_twice(
    settings: Settings, gate: RawClient, outputs: RawClient, tmp_path: Path
) -> None:
    """`kill -9` three times, each after progress, one static id: each grant starts once, no handler runs twice."""
    path, count = tmp_path / "ran", 200
    path.touch()
    for number in range(count):
        made = intent({"n": number}, job_id=f"j{number}")
        gate.grant(f"g{number}", job_id=f"j{number}", payload=made.payload, job_hash=made.job_hash)
    given = [str(settings.run_dir), settings.tenant, settings.servers, str(path)]
    started = 0

    def progressed(events: list[Event]) -> bool:
        return sum(isinstance(event, Started) for event in events) >= min(started + 8, count)

    for kill in (True, True, True, False):
        worker = subprocess.Popen([sys.executable, "-c", KILLED, *given])
        try:
            goal = progressed if kill else (lambda events: sum(isinstance(e, Started) for e in events) >= count)
            events = outputs.read_until(STARTS, goal)
            started = sum(isinstance(event, Started) for event in events)
            assert started < count or not kill, "the worker was killed after all was done"
        finally:
            os.kill(worker.pid, signal.SIGKILL if kill else signal.SIGTERM)
            worker.wait(WAIT_SEC)
    starts = Counter(event.grant_id for event in events if isinstance(event, Started))
    assert starts == {f"g{number}": 1 for number in range(count)}
    assert max(Counter(path.read_text().split()).values()) == 1
