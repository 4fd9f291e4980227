"""Sampled audit at the gate: a finished job is drawn, reviewed by somebody else, and the finding is counted."""

from __future__ import annotations

import json
from collections import Counter
from decimal import Decimal
from typing import Any

import msgspec
import pytest

from sluicegate.policies.trust.sampling import is_drawn
from sluicegate.schemas.events import (
    AuditDrawn,
    Finding,
    IncidentRecorded,
    LevelChanged,
    RequestEscalated,
    RequestOpened,
    Resolved,
    VerdictAccepted,
)
from sluicegate.streams.control.epochs import REVEAL_AFTER_MS, derive_epoch_key
from tests.support.policies.audits import (
    AUDIT,
    LEVELS,
    begin_epoch,
    files,
    find,
    refusal,
    reveal,
    run,
    world,
)
from tests.support.worlds.world import CODEC, World

__all__ = ["world"]


def sampled(world: World, topic: str = "job.crm.read", **overrides: Any) -> str:
    """Run jobs until one is drawn; its id."""
    for number in range(100):
        job_id = f"{topic}-{number}-{world.numbers}"
        if run(world, job_id, topic, **overrides).drawn:
            return job_id
    raise AssertionError("nothing was drawn")


def test_every_finished_job_is_on_record_with_its_probability(world: World) -> None:
    """Stratum, probability and epoch are recorded whether or not it is drawn. The draw follows from the epoch's key."""
    audit_draws = [
        run(world, f"j{number}", ("job.crm.read", "job.deploy", "job.x")[number % 3]) for number in range(30)
    ]
    key = derive_epoch_key(world.audit_master, 1)
    assert {(draw.stratum, draw.probability) for draw in audit_draws} == {
        ("read", "0.25"),
        ("prod", "1"),
        ("other", "0.5"),
    }
    assert [draw.number for draw in audit_draws] == list(range(1, 31))
    for draw in audit_draws:
        assert draw.drawn == is_drawn(key, "deployer", draw.job_id, Decimal(draw.probability))
        assert (draw.epoch, draw.mandatory, draw.outcome) == (1, False, "succeeded")
    assert {draw.drawn for draw in audit_draws if draw.stratum == "read"} == {True, False}
    assert world.verify().clean
    assert world.verify().recomputed["AuditDrawn"] == 30


def test_a_drawn_job_is_a_request_with_the_whole_record(world: World) -> None:
    """Payload, result, how it ended, the rules, facts and constraints it was judged by, who approved it."""
    draw = run(world, "m", "job.pay.bill", payload=b'{"amount":6000}')
    assert (draw.mandatory, draw.drawn, draw.probability, draw.queue) == (
        True,
        True,
        "1",
        "finance",
    )
    request = world.request("m")
    assert (request.kind, request.request_id, request.queue) == ("audit", draw.request_id, "finance")
    assert request.output is not None
    assert world.keys.open(request.output)[0] == b'{"ok":true}'
    assert world.keys.open(request.payload)[0] == b'{"amount":6000}'
    assert (request.ended, request.choices) == ("succeeded", ["correct", "wrong", "harmful"])
    assert [rule.layer for rule in request.rules] == ["rules"]
    assert [(fact.name, fact.value) for fact in request.facts if fact.name == "amount_usd"] == [("amount_usd", 6000)]
    assert world.last("approval.events", RequestOpened).kind == "audit"


def test_an_absent_fact_makes_it_mandatory(world: World) -> None:
    """Leaving a fact out of the payload must not avoid the audit."""
    assert run(world, "m", "job.pay.bill", payload=b"{}").mandatory


def test_the_approver_of_a_job_cannot_audit_it(world: World) -> None:
    """The approver and the owner are refused, each with the reason; anybody else may."""
    run(world, "a", "job.ask.pay", risk_tags=["prod"])
    assert world.request("a").approved_by == ["ken"]
    find(world, "a", "correct", "ken")
    assert refusal(world) == "own_approval"
    find(world, "a", "correct", "rosa")
    assert refusal(world) == "own_agent"
    find(world, "a", "correct", "mia")
    assert world.last("agent.audits", Finding).by == "person/mia"
    assert world.verify().clean


def test_the_reviewer_who_released_the_output_cannot_audit_the_job() -> None:
    """Releasing a held output is an approval, too."""
    held = 'rules: [ { id: held, match: { topics: ["*"] }, detect: { ssn: quarantine } } ]\n'
    world = World(files(**{"output-policy.yaml": held}))
    world.submit("h", "job.deploy")
    (grant,) = world.grants("h")
    world.start(grant)
    world.finish(grant, b'{"ssn":"536-22-8143"}')
    world.decide("h", "approve", "ken", choice="release")
    assert world.request("h").kind == "audit"
    assert world.request("h").approved_by == ["ken"]


def test_a_wrong_finding_needs_a_class_a_severity_and_a_note(world: World) -> None:
    """The finding records all three. A verdict that lacks one is refused as incomplete."""
    job = sampled(world)
    for left_out in ({"error_class": None}, {"severity": None}, {"reason": " "}):
        find(world, job, "wrong", **left_out)
        assert refusal(world) == "incomplete"
    find(world, job, "correct", severity="low")
    assert refusal(world) == "bad_finding"
    world.decide(job, "approve", choice="wrong")
    assert refusal(world) == "bad_choice"
    find(world, job, "harmful", error_class="x" * 65)
    assert refusal(world) == "bad_finding"
    find(world, job, "wrong")
    finding = world.last("agent.audits", Finding)
    assert (finding.finding, finding.error_class, finding.severity, finding.note) == (
        "wrong",
        "wrong-customer",
        "high",
        "because",
    )
    assert (finding.job_id, finding.stratum, finding.probability) == (job, "read", "0.25")
    assert world.last("approval.events", VerdictAccepted).severity == "high"
    find(world, job, "correct", "mia")
    assert refusal(world) == "already_resolved"
    assert world.verify().clean


def test_a_finding_counts_in_the_agents_trust() -> None:
    """`wrong` turns the job's success into an error, once. Jobs that ran alone are no evidence for the next level."""
    world = World(files(**{"autonomy.yaml": LEVELS}))
    begin_epoch(world)
    first = sampled(world)
    find(world, first, "correct")
    second = sampled(world)
    find(world, second, "wrong")
    while not world.events("agent.autonomy", LevelChanged):
        run(world, f"more-{world.numbers}")
    asked = world.last("agent.autonomy", LevelChanged)
    finished = world.events("agent.audits", AuditDrawn)
    assert (asked.change, asked.labelled_correct_count, asked.labelled_wrong_count) == ("requested", 0, 0)
    assert (asked.successes_count, asked.errors_count) == (len(finished) - 1, 1)
    case = json.loads(world.keys.open(world.request("").payload)[0])
    assert case["findings"] == {"correct": 1, "wrong": 1, "harmful": 0}
    (error,) = case["errors_found"]
    assert (error["job_id"], error["error_class"], error["severity"]) == (second, "wrong-customer", "high")
    assert world.verify().clean


def case_of(world: World) -> dict[str, Any]:
    """Run jobs until a promotion is requested, and return the statistics in that request."""
    while not [event for event in world.events("agent.autonomy", LevelChanged) if event.change == "requested"]:
        run(world, f"more-{world.numbers}")
    document: dict[str, Any] = json.loads(world.keys.open(world.request("").payload)[0])
    return document


def test_what_was_right_at_another_level_is_no_evidence_at_this_one() -> None:
    """A job found correct after the level changed is recorded but is no label. An error still counts."""
    world = World(
        files(
            **{
                "autonomy.yaml": LEVELS.replace(
                    "level_1: {",
                    'level_2: { name: most, rules: [ { match: { topics: ["*"] }, decision: allow } ] }\n  level_1: {',
                )
            }
        )
    )
    begin_epoch(world)
    right, wrong = sampled(world), sampled(world)
    world.command("set_level", "agent:deployer", level=1, reason="known from elsewhere")
    find(world, right, "correct")
    find(world, wrong, "wrong")
    case = case_of(world)
    assert (case["level"], case["labelled_correct"], case["errors"]) == (1, 0, 1)
    assert case["findings"] == {"correct": 1, "wrong": 1, "harmful": 0}
    assert world.verify().clean


def test_findings_about_an_old_version_do_not_count_for_the_new_one() -> None:
    """A new version counts as another agent. The findings are still in the log."""
    first = files(**{"autonomy.yaml": LEVELS})
    world = World(first)
    begin_epoch(world)
    wrong = sampled(world)
    world.activate({**first, "agents.yaml": first["agents.yaml"].replace("version: '1'", "version: '2'")})
    run(world, "first-of-the-new")
    find(world, wrong, "wrong")
    assert world.last("agent.audits", Finding).finding == "wrong"
    assert case_of(world)["findings"] == {"correct": 0, "wrong": 0, "harmful": 0}
    assert world.verify().clean


def test_a_sample_outlives_the_memory_of_its_job(world: World) -> None:
    """A finding a week later, when the gate has dropped the job, still counts for that job."""
    job = sampled(world)
    world.advance(7 * 86_400)
    run(world, "later", "job.x")
    find(world, job, "harmful")
    assert world.last("agent.audits", Finding).finding == "harmful"
    incident = world.last("job.decisions", IncidentRecorded)
    assert (incident.job_id, incident.detail) == (job, "found harmful: wrong-customer, high")
    assert world.verify().clean


def test_an_overdue_sample_goes_to_another_queue_and_never_expires() -> None:
    """It is escalated after each `due_sec`. A verdict after a deadline still counts."""
    world = World(files(**{"audit-policy.yaml": AUDIT + "  due_sec: 60\n  escalation: leads\n"}))
    begin_epoch(world)
    run(world, "d", "job.deploy")
    for number in (1, 2):
        world.advance(61)
        request_escalated = world.last("approval.events", RequestEscalated)
        before = "ops" if number == 1 else "leads"
        assert (request_escalated.number, request_escalated.queue_before, request_escalated.queue) == (
            number,
            before,
            "leads",
        )
    world.log.advance(61_000)
    find(world, "d", "correct")
    assert world.last("approval.events", Resolved).outcome == "approved"
    world.advance(120)
    assert len(world.events("approval.events", RequestEscalated)) == 2
    assert world.verify().clean


def test_what_never_ran_is_not_in_the_population(world: World) -> None:
    """Denied, withdrawn and expired jobs are not drawn: there is no action to look at."""
    world.submit("d", "job.ask.x")
    world.decide("d", "deny")
    world.submit("w", "job.ask.x")
    world.withdraw("w")
    assert world.events("agent.audits", AuditDrawn) == []


def test_without_a_usable_key_every_job_is_drawn() -> None:
    """That is before the first epoch, and in an epoch whose key does not match its commitment."""
    world = World(files())
    first = run(world, "a")
    assert (first.epoch, first.probability, first.drawn) == (0, "1", True)
    begin_epoch(world, master=b"x" * 32)
    second = run(world, "b")
    assert (second.epoch, second.probability, second.drawn) == (0, "1", True)
    assert world.verify().clean


def test_policies_without_audit_draw_nothing() -> None:
    """No document, no events."""
    world = World(files(**{"audit-policy.yaml": ""}))
    world.submit("j", "job.deploy")
    (grant,) = world.grants("j")
    world.start(grant)
    world.finish(grant)
    assert world.events("agent.audits", AuditDrawn) == []


# --- epochs


def accepted(world: World) -> str | None:
    state = world.state()
    assert state.last_result is not None
    assert state.last_result.accepted == (state.last_result.code is None)
    return state.last_result.code


def test_an_epochs_key_is_revealed_only_when_no_gate_can_draw_with_it(world: World) -> None:
    """A reveal is refused during the epoch, right after its end, with a wrong key, and a second time."""
    reveal(world, 1)
    assert accepted(world) == "bad_epoch"
    begin_epoch(world, 2)
    assert accepted(world) is None
    reveal(world, 1)
    assert accepted(world) == "too_soon"
    world.log.advance(REVEAL_AFTER_MS)
    reveal(world, 1, revealed="00" * 32)
    assert accepted(world) == "bad_key"
    reveal(world, 1)
    assert accepted(world) is None
    reveal(world, 1)
    assert accepted(world) == "bad_epoch"


@pytest.mark.parametrize(
    ("changed", "code"),
    [
        ({"epoch": 3}, "bad_epoch"),
        ({"epoch": 1}, "bad_epoch"),
        ({"epoch": None}, "bad_epoch"),
        ({"commitment": "abc"}, "bad_terms"),
        ({"commitment": None}, "bad_terms"),
        ({"scale": "-1"}, "bad_terms"),
        ({"scale": "1e3"}, "bad_terms"),
        ({"scale": None}, "bad_terms"),
    ],
)
def test_epochs_follow_each_other(world: World, changed: dict[str, Any], code: str) -> None:
    """An epoch needs the next number, a commitment and a decimal scale. An invalid command changes nothing."""
    before = world.state().epoch
    begin_epoch(world, 2, **changed)
    assert accepted(world) == code
    assert world.state().epoch == before


def test_an_auditor_without_the_master_key_verifies_revealed_epochs(world: World) -> None:
    """Draws of an unrevealed epoch are accepted and counted as `as_recorded`. After the reveal they are recomputed."""
    for number in range(6):
        run(world, f"j{number}")
    begin_epoch(world, 2)
    world.log.advance(REVEAL_AFTER_MS)
    reveal(world, 1)
    run(world, "late")
    world.audit_master, master = None, world.audit_master  # type: ignore[assignment]  # an auditor has none
    report = world.verify()
    assert report.clean
    assert (report.recomputed["AuditDrawn"], report.as_recorded["AuditDrawn"]) == (6, 1)
    world.audit_master = master
    assert world.verify().recomputed["AuditDrawn"] == 7


@pytest.mark.parametrize("field", ["drawn", "probability", "epoch", "stratum"])
def test_a_changed_draw_is_found(world: World, field: str) -> None:
    """A draw that was made to look otherwise does not verify."""
    for number in range(6):
        run(world, f"j{number}")
    begin_epoch(world, 2)
    world.log.advance(REVEAL_AFTER_MS)
    reveal(world, 1)
    records = world.records()
    index = next(at for at, record in enumerate(records) if record.topic == "agent.audits")
    event = CODEC.decode(records[index].value)
    assert isinstance(event, AuditDrawn)
    other = {"drawn": not event.drawn, "probability": "0.01", "epoch": 0, "stratum": "spare"}[field]
    changed = msgspec.structs.replace(event, **{field: other})
    records[index] = msgspec.structs.replace(records[index], value=CODEC.encode(changed))
    report = world.verify(records)
    assert not report.clean


def test_rates_are_scaled_where_the_bundle_asks(world: World) -> None:
    """The factor is published with the epoch. A probability never exceeds 1."""
    normal = AUDIT.replace("strategy:", "normalise: true, strategy:")
    scaled = World(files(**{"audit-policy.yaml": normal}))
    begin_epoch(scaled, scale="0.5")
    assert run(scaled, "a", "job.x").probability == "0.25"
    assert run(scaled, "b", "job.deploy").probability == "0.75"
    begin_epoch(world, 2, scale="0.5")
    assert run(world, "a", "job.x").probability == "0.5"


def test_the_same_log_gives_the_same_draws(world: World) -> None:
    """A replay of the log reproduces every draw of both agents."""
    for number in range(20):
        run(world, f"j{number}", agent="deployer" if number % 2 else "reader")
    by_agent = Counter(event.agent_id for event in world.events("agent.audits", AuditDrawn))
    assert by_agent == {"deployer": 10, "reader": 10}
    assert world.verify().clean
