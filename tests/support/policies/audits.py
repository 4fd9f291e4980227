"""A policy with sampled audit, and helpers that run a job and report a finding about it."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.schemas.events import (
    AuditDrawn,
    Correction,
    Decision,
    Finding,
    Refused,
)
from sluicegate.streams.control.epochs import compute_commitment, derive_epoch_key
from sluicegate.testing.tenant import person_key
from tests.support.worlds.world import PEOPLE, World, policy_files

AUDIT = """
audit:
  sampling: { rate: 0.5, strategy: stratified, weights: { risk_tags: { prod: 3.0, read: 0.5 } } }
  mandatory: [ { match: { amount_usd_above: 5000 } } ]
  routing: { money: finance, default: ops }
"""
RULES = """
rules:
  - { match: { topics: ["job.ask.*"] }, decision: require_approval }
  - { match: { topics: ["*"] }, decision: allow }
"""
ACTIONS = """
actions:
  - { topics: ["job.pay.*"], category: money, facts: { amount_usd: amount } }
  - { topics: ["job.*.read"], risk_tags: [read] }
  - { topics: ["job.deploy"], risk_tags: [prod] }
"""
LEVELS = """
autonomy_levels:
  level_0: { name: all, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
  level_1: { name: more, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria:
  min_successful_actions: 30
  max_error_rate: 0.2
  review_period_days: 1
  requires_human_sign_off: true
demotion_triggers: [safety_incident]
"""
WRONG = {"choice": "wrong", "error_class": "wrong-customer", "severity": "high"}


def files(**extra: str) -> dict[str, str]:
    mine = {"audit-policy.yaml": AUDIT, "rules.yaml": RULES, "actions.yaml": ACTIONS, **extra}
    found = policy_files(**mine)
    del found["safety-policy.yaml"]
    return {name: text for name, text in found.items() if text}


def begin_epoch(world: World, number: int = 1, scale: str = "1", master: bytes | None = None, **changed: Any) -> None:
    key = derive_epoch_key(world.audit_master if master is None else master, number)
    fields = {"epoch": number, "commitment": compute_commitment(key), "scale": scale, **changed}
    world.command("epoch", **fields)


def reveal(world: World, number: int, **changed: Any) -> None:
    fields = {"epoch": number, "revealed": derive_epoch_key(world.audit_master, number).hex(), **changed}
    world.command("reveal", **fields)


@pytest.fixture
def world() -> World:
    world = World(files())
    begin_epoch(world)
    return world


def run(
    world: World, job_id: str, topic: str = "job.crm.read", content: bytes = b'{"ok":true}', **overrides: Any
) -> AuditDrawn:
    """Submit a job, approve it if required, finish it, and return its draw."""
    succeeded = overrides.pop("succeeded", True)
    world.submit(job_id, topic, **overrides)
    if world.last("job.decisions", Decision).decision == "REQUIRE_APPROVAL":
        world.decide(job_id, "approve")
    (grant,) = world.grants(job_id)
    world.start(grant)
    world.finish(grant, content, succeeded=succeeded)
    draw = world.last("agent.audits", AuditDrawn)
    assert draw.job_id == job_id
    return draw


def find(world: World, job_id: str, choice: str, person: str = "ken", **overrides: Any) -> None:
    fields = {**WRONG, "choice": choice} if choice != "correct" else {"choice": choice}
    world.decide(job_id, "approve" if choice == "correct" else "deny", person, **{**fields, **overrides})


def correct(world: World, job_id: str, finding: Any, person: str = "ken", **overrides: Any) -> None:
    """Send a correction of the finding about a job."""
    request_id = world.request(job_id).request_id
    revision = sum(event.request_id == request_id for event in world.events("agent.audits", Finding))
    fields: dict[str, Any] = {"revision_number": revision, "reason": "a slip"}
    if finding != "correct":
        fields |= {"error_class": "wrong-customer", "severity": "high"}
    event = Correction(
        correction_id=world.new_id("fix"), request_id=request_id, desk="desk", finding=finding, **fields | overrides
    )
    world.signed(PEOPLE.get(person) or person_key(person), "approval.verdicts", "desk", event)
    world.run()


def build_corrected_world() -> World:
    """Return a world in which Ken has found the job `j1` harmful, and he and Mia have corrected that."""
    world = World(files(**{"levels.yaml": LEVELS}))
    run(world, "j1")
    find(world, "j1", "harmful")
    for person in ("ken", "mia"):
        correct(world, "j1", "correct", person)
    return world


def refusal(world: World) -> str:
    return world.last("approval.events", Refused).code


ALL = AUDIT.replace("rate: 0.5", "rate: 1.0").replace("read: 0.5", "read: 1.0")
