"""Rules at their exact bounds. Each test here kills a mutant in which a comparison was flipped."""

from __future__ import annotations

import msgspec
import pytest

from sluicegate.policies.rules.intents import NAME_CHARS_MAX, TAG_CHARS_MAX, TAGS_MAX
from sluicegate.processors.base.context import KEY_BYTES_MAX
from sluicegate.processors.gate.limits import INTENT_OVERHEAD_BYTES_MAX
from sluicegate.schemas.events import (
    Ask,
    AttemptEnded,
    Closed,
    DeadLetter,
    Decision,
    Grant,
    Incident,
    Noted,
    NotWithdrawn,
    Progressed,
    Refused,
    Repeated,
    Resolution,
    Result,
    TimerFired,
    TimerRequest,
    Withdrawal,
)
from sluicegate.schemas.payload import SALT_BYTES, wrap_unencrypted
from tests.support.worlds.world import CODEC, OPERATOR, World, agent_key, ids, policy_files

FREEZE = """
rules:
  - id: never-deploy
    match: { topics: ["job.deploy.*"] }
    decision: deny
    reason: "frozen"
"""


@pytest.fixture
def world() -> World:
    return World()


def gate_refusals(world: World) -> list[str]:
    return [event.code for event in world.events("job.decisions", Refused)]


def started(world: World, job_id: str = "j1", topic: str = "job.crm.list") -> Grant:
    world.submit(job_id, topic)
    grant = world.grants(job_id)[-1]
    world.start(grant)
    return grant


# --- the gate


@pytest.mark.parametrize(
    ("confidence", "code"),
    [(0.0, None), (1.0, None), (-0.001, "malformed"), (1.001, "malformed"), (float("nan"), "malformed")],
)
def test_confidence_is_from_0_to_1(world: World, confidence: float, code: str | None) -> None:
    """Both bounds are included."""
    world.submit("j1", "job.crm.read", confidence=confidence)
    assert gate_refusals(world) == ([] if code is None else [code])


@pytest.mark.parametrize(
    ("job_id", "topic", "tags", "code"),
    [
        ("j" * NAME_CHARS_MAX, "job.crm.read", [], None),
        ("j" * (NAME_CHARS_MAX + 1), "job.crm.read", [], "malformed"),
        ("", "job.crm.read", [], "malformed"),
        ("j1", "t" * NAME_CHARS_MAX, [], None),
        ("j1", "t" * (NAME_CHARS_MAX + 1), [], "malformed"),
        ("j1", "", [], "malformed"),
        ("j1", "job.crm.read", ["t" * TAG_CHARS_MAX], None),
        ("j1", "job.crm.read", [f"t{number}" for number in range(TAGS_MAX)], None),
    ],
)
def test_names_have_bounds(world: World, job_id: str, topic: str, tags: list[str], code: str | None) -> None:
    """The largest that is allowed is judged, one more is refused."""
    world.submit(job_id, topic, risk_tags=tags)
    assert gate_refusals(world) == ([] if code is None else [code])


@pytest.mark.parametrize(("more", "codes"), [(0, []), (1, ["payload_bytes_max"])])
def test_the_payload_limit_is_exact(more: int, codes: list[str]) -> None:
    """The limit counts the envelope's bytes, salt and all."""
    world = World(None, payload_bytes_max=100)
    world.submit("j1", "job.crm.read", b'"' + b"x" * (100 - 16 - 2 + more) + b'"')
    assert gate_refusals(world) == codes


@pytest.mark.parametrize(("more", "codes"), [(0, []), (1, ["intent_bytes_max"])])
def test_the_limit_of_the_whole_intent_is_exact(more: int, codes: list[str]) -> None:
    """Context and names have a fixed allowance on top of the payload limit."""
    world = World(None, payload_bytes_max=100)
    bare = world.intent("j1", "job.crm.read")
    wide, capacity = INTENT_OVERHEAD_BYTES_MAX // 2, 100 + INTENT_OVERHEAD_BYTES_MAX + more
    besides = (
        len(CODEC.encode(msgspec.structs.replace(bare, context=wrap_unencrypted(bytes(wide), bytes(SALT_BYTES)))))
        - wide
    )
    intent = msgspec.structs.replace(bare, context=wrap_unencrypted(bytes(capacity - besides), bytes(SALT_BYTES)))
    assert len(CODEC.encode(intent)) == 100 + INTENT_OVERHEAD_BYTES_MAX + more
    world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
    world.run()
    assert gate_refusals(world) == codes


def test_a_new_minute_is_a_new_count() -> None:
    """The limit applies per clock minute, and the next minute starts at zero."""
    world = World(None, intents_per_min_max=2)
    for number in range(3):
        world.submit(f"a{number}", "job.crm.read")
    world.log.advance(60_000)
    for number in range(3):
        world.submit(f"b{number}", "job.crm.read")
    assert gate_refusals(world) == ["intents_per_min_max"] * 2


def test_finished_jobs_free_their_slots() -> None:
    """A result frees an in-flight slot and a resolution frees a request slot. Nothing is counted twice."""
    world = World(None, in_flight_max=1, open_requests_max=1)
    for number in range(3):
        grant = started(world, f"r{number}")
        world.finish(grant)
        world.submit(f"d{number}", "job.deploy.web")
        world.decide(f"d{number}", "deny")
    assert gate_refusals(world) == []
    world.submit("one", "job.crm.list")
    world.submit("two", "job.crm.list")
    assert gate_refusals(world) == ["in_flight_max"]


def test_a_held_job_waits_for_room_among_the_requests() -> None:
    """A resume opens no more requests than `open_requests_max`."""
    world = World(None, open_requests_max=1)
    world.command("pause", "agent:deployer")
    world.submit("d0", "job.deploy.web")
    world.submit("d1", "job.deploy.web")
    world.command("resume", "agent:deployer")
    world.advance(5)
    asked = [event.job_id for event in world.events("job.decisions", Decision)]
    assert asked == ["d0"]
    world.decide("d0", "deny")
    world.advance(60)
    assert [event.job_id for event in world.events("job.decisions", Decision)] == ["d0", "d1"]
    assert world.verify().clean


def test_a_duplicate_of_a_paused_job_is_answered_as_paused(world: World) -> None:
    """There is no decision yet that could be repeated."""
    world.command("pause", "everything")
    intent = world.submit("j1", "job.crm.read")
    world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
    world.run()
    assert [(event.state, event.decision) for event in world.events("job.decisions", Repeated)] == [("paused", None)]


def test_a_duplicate_of_a_job_paused_after_its_decision_gets_that_decision(world: World) -> None:
    """The job was paused after its approval, so its decision exists and is repeated."""
    intent = world.submit("j1", "job.deploy.web")
    world.command("pause", "everything")
    world.decide("j1", "approve")
    world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
    world.run()
    assert world.last("job.decisions", Repeated).decision == "REQUIRE_APPROVAL"


@pytest.mark.parametrize("when", ["unknown", "granted", "closed"])
def test_a_failed_withdrawal_is_answered(world: World, when: str) -> None:
    """The answer is `NotWithdrawn`, and nothing else changes."""
    if when != "unknown":
        grant = started(world)
        if when == "closed":
            world.finish(grant)
    world.withdraw("j1")
    assert len(world.events("job.decisions", NotWithdrawn)) == 1
    assert [event.outcome for event in world.events("job.decisions", Closed)] == (
        ["succeeded"] if when == "closed" else []
    )


def test_a_held_job_is_withdrawn_at_once(world: World) -> None:
    """The desk is not involved, and the job's timer has no effect."""
    world.command("pause", "everything")
    world.submit("j1", "job.crm.read")
    world.withdraw("j1")
    world.command("resume", "everything")
    world.advance(5)
    assert (world.last("job.decisions", Closed).outcome, world.grants("j1")) == ("withdrawn", [])


@pytest.mark.parametrize("changes", [{"request_id": "request-none"}, {"job_hash": "0" * 64}, {"job_id": "j2"}])
def test_only_the_open_requests_resolution_counts(world: World, changes: dict[str, str]) -> None:
    """A resolution of another request, of other content or of another job grants nothing."""
    world.submit("j1", "job.deploy.web")
    world.submit("j3", "job.deploy.web")
    world.decide("j3", "approve")
    true = world.last("approval.resolutions", Resolution)
    request = world.request("j1")
    named = {"request_id": request.request_id, "job_id": "j1", "job_hash": request.job_hash}
    world.write_unsigned("approval.resolutions", "deployer", msgspec.structs.replace(true, **{**named, **changes}))
    world.run()
    assert world.grants("j1") == []
    assert world.last("job.decisions", Noted).kind == "resolution"


def test_only_the_live_grants_end_counts(world: World) -> None:
    """A result or an end of another grant closes nothing."""
    grant = started(world)
    world.finish(grant)
    result = world.last("job.results", Result)
    other = started(world, "j2")
    false = msgspec.structs.replace(result, job_id="j2", grant_id="grant-none")
    world.write_unsigned("job.results", "deployer", false)
    fields = {name: getattr(false, name) for name in ("cause", "at_ms", "seq", "control_offset", "logic_version")}
    end = AttemptEnded(**fields, **{**ids(other), "grant_id": "grant-none"}, outcome="lost")
    world.write_unsigned("job.results", "deployer", end)
    world.run()
    assert [event.job_id for event in world.events("job.decisions", Closed)] == ["j1"]
    assert len(world.grants("j2")) == 1


@pytest.mark.parametrize(("asked", "sec"), [(None, 3600), (60, 60), (0, 1), (-5, 1), (7200, 3600)])
def test_a_submitter_may_only_shorten_the_wait(world: World, asked: int | None, sec: int) -> None:
    """`ask` cannot lengthen the timeout, and the minimum is one second."""
    world.submit("j1", "job.deploy.web", ask=Ask(reason="please", timeout_sec=asked))
    request = world.request("j1")
    assert request.expires_at_ms - request.created_at_ms == sec * 1000


def test_a_firing_of_another_time_or_too_early_judges_nothing(world: World) -> None:
    """Only the timer that the hold set ends it, and only at its due time."""
    world.command("pause", "everything")
    world.submit("j1", "job.crm.read")
    world.command("resume", "everything")
    timer = world.last("timer.requests", TimerRequest)
    for fire_at_ms in (timer.fire_at_ms, timer.fire_at_ms - 1, world.log.clock_ms):
        fired = TimerFired(owner="gate", key="deployer", timer_id="hold/j1", fire_at_ms=fire_at_ms)
        world.write_unsigned("timer.fired.gate", "deployer", fired)
    world.run()
    notes = [event.detail for event in world.events("job.decisions", Noted) if event.kind == "timer"]
    assert (notes, world.grants("j1")) == (["early", "not armed", "not armed"], [])
    world.advance(5)
    assert len(world.grants("j1")) == 1


def test_a_key_of_the_maximum_length_is_accepted(world: World) -> None:
    """A key of 1,024 bytes gets its own journal."""
    world.log.produce("job.intents", b"k" * KEY_BYTES_MAX, b"rubbish")
    world.run()
    assert world.log.records("job.decisions")[-1].key == b"k" * KEY_BYTES_MAX


# --- what does not belong


@pytest.mark.parametrize("topic", ["job.intents", "approval.resolutions", "agent.incidents", "timer.fired.gate"])
def test_the_gate_refuses_what_does_not_belong_on_a_topic(world: World, topic: str) -> None:
    """Class and topic must both fit: a start is no intent, resolution, incident or firing."""
    world.write_unsigned(topic, "deployer", _heartbeat(world))
    world.run()
    refused = world.last("job.decisions", Refused)
    assert (refused.code, refused.incident) == ("wrong_topic", True)
    assert {fault.kind for fault in world.verify().faults} <= {"foreign"}


@pytest.mark.parametrize("topic", ["job.starts", "job.outputs", "timer.fired.outputs"])
def test_outputs_refuses_what_does_not_belong_on_a_topic(world: World, topic: str) -> None:
    """An intent is nothing a worker sends, and a start is no output."""
    world.write_unsigned(topic, "deployer", world.intent("j1", "job.crm.read"))
    if topic == "job.outputs":
        world.write_unsigned(topic, "deployer", _heartbeat(world))
    world.run()
    assert {event.code for event in world.events("job.results", Refused)} == {"wrong_topic"}


@pytest.mark.parametrize("topic", ["approval.requests", "approval.verdicts", "timer.fired.desk"])
def test_the_desk_refuses_what_does_not_belong_on_a_topic(world: World, topic: str) -> None:
    """Nothing of an agent is a request, a verdict or a firing."""
    world.write_unsigned(topic, "desk", world.intent("j1", "job.crm.read"))
    world.run()
    assert world.last("approval.events", Refused).code == "wrong_topic"


def _heartbeat(_: World) -> Progressed:
    return Progressed(job_id="j1", agent_id="deployer", grant_id="g", attempt=1, worker_id="w1")


def test_an_incident_must_be_keyed_by_its_agent(world: World) -> None:
    """Under another key it is misrouted, even with an operator's signature."""
    incident = Incident(incident_id="i1", agent_id="deployer", kind="leak", note="seen")
    world.signed(OPERATOR, "agent.incidents", "other", incident)
    world.run()
    refused = world.last("job.decisions", Refused)
    assert (refused.code, refused.incident, refused.ref) == ("misrouted", True, "i1")


def test_a_result_closes_its_job_once(world: World) -> None:
    """The same result again finds the job closed."""
    world.finish(started(world))
    world.write_unsigned("job.results", "deployer", world.last("job.results", Result))
    world.run()
    assert len(world.events("job.decisions", Closed)) == 1
    assert world.last("job.decisions", Noted).kind == "result"


@pytest.mark.parametrize("reason", ["not needed", None])
def test_a_withdrawal_counts_whatever_its_agent_says(world: World, reason: str | None) -> None:
    """With a reason or without, the gate remembers the withdrawal, also when an approval comes in between."""
    world.submit("j1", "job.deploy.web")
    gate, outputs, desk, _ = world.engines
    event = Withdrawal(job_id="j1", agent_id="deployer", reason=reason)
    world.signed(agent_key("deployer"), "job.intents", "deployer", event)
    world.engines = [gate]
    verdict = world.verdict("j1", "approve")
    world.run()
    approved = Resolution(
        request_id=verdict.request_id,
        kind="intent",
        origin="gate",
        job_id="j1",
        agent_id="deployer",
        outcome="approved",
        job_hash=verdict.job_hash or "",
        policy_snapshot="",
        policy_digest="",
        attempt=0,
        resolved_at_ms=0,
        desk_seq=1,
    )
    world.write_unsigned("approval.resolutions", "deployer", approved)
    world.engines = [gate, outputs, desk]
    world.run()
    closed = world.last("job.decisions", Closed)
    assert (closed.outcome, closed.reason, world.grants("j1")) == ("withdrawn", None, [])


def test_an_end_of_an_attempt_that_is_over_changes_nothing(world: World) -> None:
    """The end of an attempt is only noted if its job is closed, waits for a reviewer, or does not exist."""
    grant = started(world, "j1", "job.crm.list")
    world.advance(31)
    lost = world.last("job.results", AttemptEnded)
    world.write_unsigned("job.results", "deployer", lost)
    world.write_unsigned("job.results", "deployer", msgspec.structs.replace(lost, job_id="none"))
    world.run()
    world.decide("j1", "deny")
    world.write_unsigned("job.results", "deployer", msgspec.structs.replace(lost, outcome="lapsed"))
    world.run()
    notes = [event.detail for event in world.events("job.decisions", Noted) if event.kind == "attempt"]
    assert notes == ["not the current attempt"] * 3
    assert len(world.grants("j1")) == grant.attempt == 1
    assert world.events("dead.letters", DeadLetter) == []


def test_a_withdrawal_through_the_desk_names_the_agent_and_not_its_words(world: World) -> None:
    """A reason is written by policy, people and workflows only."""
    world.submit("j1", "job.deploy.web")
    world.withdraw("j1")
    closed = world.last("job.decisions", Closed)
    assert (closed.outcome, closed.reason, closed.by) == ("withdrawn", None, "agent/deployer")


@pytest.mark.parametrize(("topic", "subject"), [("job.intents", "intent"), ("approval.resolutions", "input")])
def test_a_malformed_record_gets_the_subject_of_its_topic(world: World, topic: str, subject: str) -> None:
    """Only a record on `job.intents` is refused as an intent."""
    world.log.produce(topic, b"deployer", b"rubbish")
    world.run()
    assert world.last("job.decisions", Refused).subject == subject


def test_a_denial_by_policy_is_one_event(world: World) -> None:
    """A denial writes no `Closed` event. Nor does the new decision on a lost job whose retry was approved."""
    world.activate(policy_files(**{"freeze.yaml": FREEZE}))
    world.submit("j0", "job.deploy.web")
    started(world, "j1", "job.crm.list")
    world.advance(31)
    world.activate(policy_files())
    world.decide("j1", "approve")
    assert len(world.grants("j1")) == 2
    assert world.events("job.decisions", Closed) == []
