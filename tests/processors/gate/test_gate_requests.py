"""Approval requests carry their settings from the policy. An approval by timeout is not a person's approval."""

from __future__ import annotations

import json

import pytest

from sluicegate.policies.people.requests import DEFAULT_QUEUE
from sluicegate.processors.reports.audit import build_audit_report
from sluicegate.schemas.events import (
    Ask,
    AuditDrawn,
    Granted,
    LevelChanged,
    Permit,
    Refused,
    Resolution,
    Threshold,
    TimeoutAction,
)
from tests.support.worlds.gate_world import resolve
from tests.support.worlds.world import CODEC, OPERATORS, TENANT, World, policy_files

RULES = """
rules:
  - id: pay
    match: { topics: ["job.pay.*"] }
    decision: require_approval
    route: finance
    timeout_sec: 120
    extend_sec: 60
    thresholds: [ { approve: 2, from: [finance] } ]
    permit: { uses_max: 3, lasts_sec: 600, budget_usd: 100 }
    editable: [amount]
  - { id: asked, match: { topics: ["job.*"], risk_tags: [ask] }, decision: require_approval }
  - { id: rest, match: { topics: ["*"] }, decision: allow }
"""
ACTIONS = """
actions:
  - { topics: ["job.pay.*"], category: money, facts: { amount_usd: amount } }
  - { topics: ["job.look"], risk_tags: [read], reversible: true, retry: ask }
  - { topics: ["job.delete"], risk_tags: [delete], category: storage }
"""
CONTRACT = """
approval_queue_policy: {}
routes: [ { match: { topics: ["agent.autonomy"] }, queue: leads } ]
routing: { storage: ops }
"""
LEVELS = """
autonomy_levels:
  level_0: { name: all, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
  level_1: { name: more, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria:
  min_successful_actions: 1
  max_error_rate: 0.2
  review_period_days: 1
  requires_human_sign_off: true
"""
AUDIT = "audit: { sampling: { rate: 1.0, strategy: uniform } }\n"


def files(**extra: str) -> dict[str, str]:
    reviewers = policy_files()["reviewers.yaml"]
    queues = "queues: { default: {}, ops: {}, leads: {}, finance: { members: [ken, mia] } }\n"
    queues = queues.replace("{}", "{ members: [ken, mia, rosa] }")
    files = policy_files(**{"rules.yaml": RULES, "contract.yaml": CONTRACT, "actions.yaml": ACTIONS, **extra})
    files["reviewers.yaml"] = reviewers + queues
    del files["safety-policy.yaml"]
    return files


@pytest.fixture
def world() -> World:
    return World(files())


LOW = {"rules.yaml": RULES.replace("risk_tags: [ask]", "risk_tags: [read]")}


def test_a_request_carries_what_its_rules_say(world: World) -> None:
    """It has the queue, tier, `on_timeout`, thresholds, deadline, extension, permit and editable paths."""
    world.submit("j1", "job.pay.out", b'{"amount":1500}')
    request = world.request("j1")
    assert (request.queue, request.category, request.tier, request.on_timeout) == ("finance", "money", "high", "deny")
    assert (request.expires_at_ms - request.created_at_ms, request.extension_sec) == (120_000, 60)
    assert request.thresholds == [Threshold(layer="rules", rule="pay", approve=2, deny=1, groups=["finance"])]
    assert (request.permit, request.editable) == (
        Permit(uses_max=3, lasts_sec=600, budget_usd=100.0, scopes=[1]),
        ["amount"],
    )
    assert world.verify().clean


def test_where_no_rule_says_a_deadline_the_setting_holds() -> None:
    """An agent can only shorten the deadline, whether it comes from a rule or from the setting."""
    world = World(files(), request_timeout_sec=500)
    asks = [("job.delete", ["ask"], 900, 500), ("job.pay.x", [], 900, 120), ("job.pay.x", [], 7, 7)]
    for number, (topic, tags, wanted, given) in enumerate(asks):
        world.submit(f"j{number}", topic, risk_tags=tags, ask=Ask(reason="unsure", timeout_sec=wanted))
        request = world.request(f"j{number}")
        assert request.expires_at_ms - request.created_at_ms == given * 1000


def test_an_agent_cannot_force_an_approval_by_timeout() -> None:
    """An agent chooses the deadline with its `ask`, so a timeout then neither approves nor brings in other people."""
    world = World(files(**LOW))
    world.submit("j1", "job.look")
    world.submit("j2", "job.look", ask=Ask(reason="quick", timeout_sec=1))
    assert [world.request(job).on_timeout for job in ("j1", "j2")] == ["approve", "deny"]


def test_an_agent_cannot_change_on_timeout(world: World) -> None:
    """A workflow may choose to escalate its request. An agent always gets what follows from the action."""
    words: tuple[TimeoutAction, ...] = ("escalate", "approve", "deny")
    for word in words:
        world.submit(word, "job.delete", ask=Ask(reason="unsure", on_timeout=word))
        assert (world.request(word).tier, world.request(word).on_timeout) == ("high", "deny")


def test_an_agent_sets_no_constraints(world: World) -> None:
    """A true constraint selects credentials at the worker, so only a published workflow may set constraints."""
    world.submit("j1", "job.look", constraints='{"full_access":true}')
    refused = world.last("job.decisions", Refused)
    assert (refused.code, refused.message) == (
        "malformed",
        "only workflow steps may set constraints; leave them out",
    )


def test_other_kinds_of_request_are_routed_and_have_no_on_timeout() -> None:
    """Requests about a lost attempt, a held output, a level and a sample get a queue, a category and a tier."""
    held = 'rules: [ { id: held, match: { topics: ["job.delete"] }, detect: { ssn: quarantine } } ]\n'
    world = World(files(**{"output-policy.yaml": held, "autonomy.yaml": LEVELS, "audit-policy.yaml": AUDIT}))
    for job_id in ("lost", "held", "fine"):
        world.submit(job_id, "job.delete")
        world.start(world.grants(job_id)[0])
    world.advance(31)
    lost = world.request("lost")
    world.submit("h2", "job.delete")
    world.start(world.grants("h2")[0])
    world.finish(world.grants("h2")[0], b'{"ssn":"536-22-8143"}')
    output = world.request("h2")
    world.submit("f2", "job.delete")
    world.start(world.grants("f2")[0])
    world.finish(world.grants("f2")[0])
    sample, level = world.request("f2"), world.request("")
    assert [approval_request.kind for approval_request in (lost, output, sample, level)] == [
        "lost_attempt",
        "output",
        "audit",
        "level",
    ]
    assert [approval_request.queue for approval_request in (lost, output, sample, level)] == [
        "ops",
        "ops",
        DEFAULT_QUEUE,
        "leads",
    ]
    assert [approval_request.tier for approval_request in (lost, output, sample, level)] == [
        "high",
        "high",
        "high",
        "medium",
    ]
    assert [approval_request.category for approval_request in (lost, output, sample)] == ["storage"] * 3
    assert {approval_request.on_timeout for approval_request in (lost, output, sample, level)} == {None}
    assert world.last("agent.autonomy", LevelChanged).change == "requested"
    assert world.verify().clean


# --- approval by timeout


TIMEOUT_APPROVER = "policy:rules/asked"
"""The approver id that the desk writes when a rule approves by timeout."""


def finished(world: World, job_id: str) -> AuditDrawn:
    grant = world.grants(job_id)[-1]
    world.start(grant)
    world.finish(grant)
    return world.last("agent.audits", AuditDrawn)


def test_an_approval_by_timeout_grants_the_job_and_names_no_person() -> None:
    """The job has no approver, so anybody may audit it."""
    world = World(files(**LOW, **{"audit-policy.yaml": AUDIT}))
    world.submit("j1", "job.look")
    world.advance(3601)
    assert world.last("approval.resolutions", Resolution).verdicts[0].approver_id == "policy:rules/asked"
    assert world.last("job.decisions", Granted).request_id == world.request("j1").request_id
    assert finished(world, "j1").approved_by == []
    world.submit("j2", "job.look")
    world.decide("j2", "approve")
    assert finished(world, "j2").approved_by == ["ken"]
    assert world.verify().clean


def test_an_approval_by_timeout_is_never_a_label() -> None:
    """In the case for a promotion only what a person approved counts as labelled."""
    levels = """
autonomy_levels:
  level_0: { name: none, rules: [ { match: { topics: ["*"] }, decision: require_approval } ] }
  level_1: { name: all, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria:
  { min_successful_actions: 2, max_error_rate: 0, review_period_days: 1, requires_human_sign_off: true }
"""
    world = World(files(**LOW) | {"rules.yaml": levels})
    for job_id in ("j1", "j2"):
        world.submit(job_id, "job.look")
        resolve(world, world.request(job_id), TIMEOUT_APPROVER if job_id == "j1" else "ken")
        world.start(world.grants(job_id)[0])
        world.finish(world.grants(job_id)[0])
    case = json.loads(world.keys.open(world.request("").payload)[0])
    assert (case["successes"], case["labelled_correct"]) == (2, 1)


def test_a_timeout_promotes_no_agent() -> None:
    """A resolution without a person's verdict is not a sign-off, whatever its outcome."""
    world = World(files(**{"autonomy.yaml": LEVELS}))
    world.submit("j1", "job.x")
    world.start(world.grants("j1")[0])
    world.finish(world.grants("j1")[0])
    resolve(world, world.request(""), TIMEOUT_APPROVER)
    assert [event.change for event in world.events("agent.autonomy", LevelChanged)] == ["requested"]


def test_several_approvers_are_all_kept_from_the_audit() -> None:
    """Where a rule takes two people, neither looks at what came of it."""
    world = World(files(**{"audit-policy.yaml": AUDIT}))
    world.submit("j1", "job.pay.out", b'{"amount":1}')
    world.decide("j1", "approve", "ken")
    assert world.grants("j1") == []
    world.decide("j1", "approve", "mia")
    assert finished(world, "j1").approved_by == ["ken", "mia"]


def test_the_audit_report_tells_apart_what_nobody_approved() -> None:
    """The report lists an approval by timeout under `timed_out`, with its rule, but not a person's approval."""
    world = World(files(**LOW))
    for job_id in ("j1", "j2"):
        world.submit(job_id, "job.look")
        resolve(world, world.request(job_id), TIMEOUT_APPROVER if job_id == "j1" else "ken")
    report = build_audit_report(world.records(), CODEC, TENANT, OPERATORS, (0, 2**60))
    assert [
        (timeout_approval.job_id, timeout_approval.by, timeout_approval.topic) for timeout_approval in report.timed_out
    ] == [("j1", TIMEOUT_APPROVER, "job.look")]
