"""Autonomy levels: earned by results, signed off by people, and lowered in the same transaction as the cause."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
import yaml

from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.processors.base.context import ProcessorStep
from sluicegate.processors.reports.impact import ImpactReport
from sluicegate.processors.reports.replay import REQUIRED_TOPICS, LevelOverride, compute_log_impact
from sluicegate.schemas.events import (
    Breached,
    Decision,
    Incident,
    LevelChanged,
    Noted,
    Quarantined,
    RequestWithdrawn,
)
from sluicegate.streams.contract.engine import OutputRecord
from tests.support.policies.autonomy import (
    AUTONOMY,
    LEAK,
    changes,
    decided,
    earn_level,
    files,
    level_request,
    report_incident,
    run,
    set_level,
    sign_off,
    world,
)
from tests.support.worlds.world import CODEC, OPERATOR, World, agent_key

__all__ = ["world"]


def test_an_agent_is_promoted_after_successes_and_a_sign_off(world: World) -> None:
    """Three successes request level 1, a person signs it off, and the next intent is judged at that level."""
    for number in range(3):
        run(world, f"j{number}")
    request = level_request(world)
    assert (request.agent_id, request.level, request.agent_owner) == ("deployer", 0, "rosa")
    case = yaml.safe_load(world.keys.open(request.payload)[0])
    assert (case["successes"], case["errors"], case["labelled_correct"]) == (3, 0, 3)
    assert case["error_rate_95_percent"] == "0 to 0.707599"
    assert changes(world) == [("requested", 0, 1)]
    sign_off(world, "approve")
    assert changes(world)[-1] == ("promoted", 0, 1)
    assert world.last("agent.autonomy", LevelChanged).by == "person/ken"
    world.submit("next", "job.crm.read")
    assert decided(world) == ("ALLOW", 1)
    world.submit("write", "job.crm.write")
    assert decided(world) == ("REQUIRE_APPROVAL", 1)
    assert world.verify().clean


def test_nobody_signs_off_their_own_agent(world: World) -> None:
    """The agent's owner is not asked about its level."""
    for number in range(3):
        run(world, f"j{number}")
    sign_off(world, "approve", "rosa")
    assert changes(world) == [("requested", 0, 1)]


def test_an_incident_applies_to_the_very_next_intent(world: World) -> None:
    """The job before the incident runs on. The job right after it is judged at the lower level."""
    earn_level(world, 2)
    intents = [world.intent(job, "job.crm.write") for job in ("before", "after")]
    incident = Incident(incident_id="i1", agent_id="deployer", kind="safety", note="wrong number")
    world.signed(agent_key("deployer"), "job.intents", "deployer", intents[0])
    world.run()
    world.signed(OPERATOR, "agent.incidents", "deployer", incident)
    world.run()
    world.signed(agent_key("deployer"), "job.intents", "deployer", intents[1])
    world.run()
    actual = [(event.job_id, event.decision, event.level) for event in world.events("job.decisions", Decision)[-2:]]
    assert actual == [("before", "ALLOW", 2), ("after", "REQUIRE_APPROVAL", 0)]
    assert changes(world)[-1] == ("demoted", 2, 0)
    assert world.last("agent.autonomy", LevelChanged).by == OPERATOR.key_id
    assert world.verify().clean


def test_nothing_that_lowers_a_level_waits_for_a_later_commit(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a gate that is killed in between could judge the next intent first. Only good results wait."""
    deferred: dict[str, set[bool]] = {}
    call_step = ProcessorStep.__call__

    def record_outputs(step: ProcessorStep, *arguments: Any) -> list[OutputRecord]:
        outputs = call_step(step, *arguments)
        for output in outputs:
            deferred.setdefault(type(CODEC.decode(output.value)).__name__, set()).add(output.can_defer)
        return outputs

    monkeypatch.setattr(ProcessorStep, "__call__", record_outputs)
    earn_level(world, 2)
    assert deferred["Closed"] == {True}
    deferred.clear()
    world.submit("leak", "job.crm.read")
    (grant,) = world.grants("leak")
    world.start(grant)
    world.finish(grant, LEAK)
    incident = Incident(incident_id="i1", agent_id="deployer", kind="safety", note="wrong number")
    world.signed(OPERATOR, "agent.incidents", "deployer", incident)
    world.run()
    assert [deferred[name] for name in ("Quarantined", "IncidentRecorded", "LevelChanged")] == [{False}] * 3


def test_a_denial_by_a_rule_is_a_violation(world: World) -> None:
    """A denial by a rule demotes the agent. The default denial does not count as a rule."""
    earn_level(world)
    world.submit("bad", "job.forbidden")
    assert decided(world) == ("DENY", 1)
    assert changes(world)[-1] == ("demoted", 1, 0)
    assert world.last("agent.autonomy", LevelChanged).job_id == "bad"
    world.submit("next", "job.crm.read")
    assert decided(world) == ("REQUIRE_APPROVAL", 0)
    assert world.verify().clean


def test_a_breach_demotes_before_its_output_is_reviewed(world: World) -> None:
    """A handler that breaks a constraint demotes the agent at once, even if the job succeeds."""
    earn_level(world)
    world.submit("j", "job.crm.read")
    (grant,) = world.grants("j")
    world.start(grant)
    breached = Breached(
        job_id="j",
        agent_id="deployer",
        grant_id=grant.grant_id,
        attempt=1,
        worker_id="w1",
        constraint="network_allowlist",
        detail="example.org",
        prevented=True,
    )
    world.write_unsigned("job.starts", "deployer", breached)
    world.finish(grant)
    assert world.last("job.results", Quarantined).rule == "breach"
    assert changes(world)[-1] == ("demoted", 1, 0)
    world.decide("j", "approve", choice="release")
    assert len(changes(world)) == 3
    assert world.verify().clean


def test_a_destroyed_output_is_an_error_and_an_expired_one_is_not(world: World) -> None:
    """Two held outputs: one destroyed, one expired; only the first is counted."""
    for number, word in enumerate(("destroy", "")):
        run(world, f"h{number}", content=LEAK)
        if word:
            world.decide(f"h{number}", "deny", choice=word)
        else:
            world.advance(4_000)
    for number in range(3):
        run(world, f"j{number}")
    first = world.events("agent.autonomy", LevelChanged)[0]
    assert (first.change, first.successes_count, first.errors_count) == ("requested", 3, 1)
    assert world.verify().clean


def test_a_failed_job_is_an_error_and_a_denied_job_is_not(world: World) -> None:
    """A handler's failure counts. A withdrawn job does not, nor does a denied one that would still wait."""
    run(world, "f", succeeded=False)
    world.submit("d", "job.crm.write")
    world.decide("d", "deny")
    world.submit("w", "job.crm.read")
    world.withdraw("w")
    for number in range(3):
        run(world, f"j{number}")
    first = world.events("agent.autonomy", LevelChanged)[0]
    assert (first.successes_count, first.errors_count) == (3, 1)


def test_too_many_errors_cost_one_level(world: World) -> None:
    """After 20 finished jobs, an error rate above 30 % demotes from 2 to 1 and resets the counts."""
    set_level(world, 2)
    for number in range(20):
        run(world, f"j{number}", succeeded=number >= 7)
    assert changes(world) == [("set", 0, 2), ("demoted", 2, 1)]
    assert "7 errors of 20 finished" in world.last("agent.autonomy", LevelChanged).reason
    assert world.verify().clean


def test_a_level_set_by_an_operator_applies_to_the_next_intent(world: World) -> None:
    """The command takes effect at the agent's next input. It is not applied again after a demotion."""
    set_level(world, 2)
    world.submit("j", "job.crm.write")
    assert decided(world) == ("ALLOW", 2)
    level_changed = world.last("agent.autonomy", LevelChanged)
    assert (level_changed.change, level_changed.reason, level_changed.by) == (
        "set",
        "known from elsewhere",
        OPERATOR.key_id,
    )
    report_incident(world)
    world.submit("k", "job.crm.write")
    assert decided(world) == ("REQUIRE_APPROVAL", 0)
    assert world.verify().clean


@pytest.mark.parametrize(("scope", "level"), [("topic:job.*", 2), ("agent:deployer", -1), ("agent:deployer", None)])
def test_set_level_needs_one_agent_and_a_valid_level(world: World, scope: str, level: int | None) -> None:
    """Anything else is refused as `bad_level`."""
    world.command("set_level", scope, level=level)
    result = world.state().last_result
    assert result is not None
    assert result.code == "bad_level"
    assert world.state().levels == {}


@pytest.mark.parametrize("reason", [None, "", "  "])
def test_nobody_sets_a_level_without_a_reason(world: World, reason: str | None) -> None:
    """A missing or blank reason is refused as `no_reason`."""
    world.command("set_level", "agent:deployer", level=2, reason=reason)
    result = world.state().last_result
    assert result is not None
    assert (result.code, world.state().levels) == ("no_reason", {})


def test_a_new_version_of_an_agent_starts_anew(world: World) -> None:
    """A level earned by one version does not carry over to the next."""
    earn_level(world)
    agents = yaml.safe_load(files()["agents.yaml"])
    agents["agents"][0]["version"] = "2"
    world.activate(files(**{"agents.yaml": yaml.safe_dump(agents)}))
    world.submit("j", "job.crm.read")
    assert decided(world) == ("REQUIRE_APPROVAL", 0)
    assert changes(world)[-1] == ("version_reset", 1, 0)
    assert world.verify().clean


def test_an_agent_begins_at_the_level_that_its_document_gives(world: World) -> None:
    """The agent is enrolled with a level and a reason. No event is written until the level changes."""
    agents = yaml.safe_load(files()["agents.yaml"])
    agents["agents"][0]["initial_level"] = {"level": 1, "reason": "ran for a year elsewhere", "signer": "rosa"}
    world.activate(files(**{"agents.yaml": yaml.safe_dump(agents)}))
    world.submit("j", "job.crm.read")
    assert decided(world) == ("ALLOW", 1)
    assert changes(world) == []


def test_a_promotion_request_is_withdrawn_on_demotion(world: World) -> None:
    """A sign-off that comes afterwards changes nothing."""
    earn_level(world)
    for number in range(3):
        run(world, f"j{number}")
    assert changes(world)[-1] == ("requested", 1, 2)
    request = level_request(world)
    report_incident(world)
    assert world.last("approval.requests", RequestWithdrawn).request_id == request.request_id
    sign_off(world, "approve")
    assert changes(world)[-1] == ("demoted", 1, 0)
    assert world.verify().clean


@pytest.mark.parametrize("word", ["deny", "silence"])
def test_a_denied_or_expired_promotion_request_resets_the_counts(world: World, word: str) -> None:
    """The agent is not promoted. Three more successes make a new request."""
    for number in range(3):
        run(world, f"j{number}")
    if word == "deny":
        sign_off(world, "deny")
    else:
        world.advance(24 * 3600 + 60)
    assert world.last("job.decisions", Noted).kind == "level"
    for number in range(2):
        run(world, f"k{number}")
    assert changes(world) == [("requested", 0, 1)]
    run(world, "k2")
    assert changes(world) == [("requested", 0, 1), ("requested", 0, 1)]
    assert world.verify().clean


def test_verify_finds_an_altered_level(world: World) -> None:
    """`verify` recomputes every change of level."""
    earn_level(world)
    records = world.records()
    index = next(at for at, record in enumerate(records) if record.topic == "agent.autonomy")
    event = CODEC.decode(records[index].value)
    assert isinstance(event, LevelChanged)
    altered = CODEC.encode(msgspec.structs.replace(event, level=3))
    records[index] = msgspec.structs.replace(records[index], value=altered)
    report = world.verify(records)
    assert {fault.topic for fault in report.faults} == {"agent.autonomy"}


def test_without_an_autonomy_document_nothing_is_counted() -> None:
    """A bundle without levels writes no level events, and its decisions have no level."""
    world = World({name: text for name, text in files().items() if name != "levels.yaml"})
    run(world, "j")
    report_incident(world)
    assert world.events("agent.autonomy", LevelChanged) == []
    assert world.last("job.decisions", Decision).level is None


def ahead(world: World, level: int, agent: str = "deployer", since_ms: int = 0) -> ImpactReport:
    policy = compile_bundle(parse_bundle(files()))
    read = [record for record in world.records() if record.topic in REQUIRED_TOPICS]
    return compute_log_impact(read, CODEC, policy, since_ms, override=LevelOverride(agent, level))


def test_the_impact_report_shows_what_a_higher_level_would_have_allowed(world: World) -> None:
    """The agent's intents are judged again at that level. The report counts the approval requests saved, by outcome."""
    run(world, "read")
    world.submit("write", "job.crm.write")
    world.decide("write", "deny")
    world.submit("open", "job.crm.read")
    world.submit("other", "job.crm.read", agent="reader")
    first = ahead(world, 1)
    assert (first.intents, first.newly_spared) == (3, {"intents": 2, "approved": 1, "open": 1})
    assert [widened_decision.job_id for widened_decision in first.widened] == ["read", "open"]
    second = ahead(world, 2)
    assert second.newly_spared == {"intents": 3, "approved": 1, "denied": 1, "open": 1}
    assert ahead(world, 0).widened_count == 0
    assert ahead(world, 2, "nobody").intents == 0
    assert ahead(world, 2, since_ms=world.log.clock_ms + 1).intents == 0


def test_the_impact_report_compares_with_the_level_at_the_time(world: World) -> None:
    """A job that level 1 already allowed does not count as newly allowed by level 2."""
    earn_level(world, 1)
    world.submit("read", "job.crm.read")
    world.submit("write", "job.crm.write")
    impact_report = ahead(world, 2)
    assert [
        (widened_decision.job_id, widened_decision.before)
        for widened_decision in impact_report.widened
        if widened_decision.job_id == "write"
    ] == [("write", "REQUIRE_APPROVAL")]
    assert "read" not in [widened_decision.job_id for widened_decision in impact_report.widened]


def test_only_jobs_of_the_named_topics_count() -> None:
    """Jobs of other topics count neither as successes nor as errors. A violation on any topic demotes the agent."""
    levels = AUTONOMY.replace("promotion_criteria:", 'promotion_criteria:\n  topics: ["job.crm.*"]')
    world = World(files(**{"levels.yaml": levels}))
    for number in range(4):
        run(world, f"x{number}", "job.x.read", succeeded=number < 3)
    assert changes(world) == []
    earn_level(world)
    assert world.events("agent.autonomy", LevelChanged)[0].errors_count == 0
    world.submit("bad", "job.forbidden")
    assert changes(world)[-1] == ("demoted", 1, 0)
    assert world.verify().clean
