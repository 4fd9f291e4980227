"""A policy with autonomy levels, and helpers that make an agent earn or lose a level."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from sluicegate.schemas.events import (
    ApprovalRequest,
    Decision,
    Incident,
    LevelChanged,
)
from tests.support.worlds.world import OPERATOR, World, policy_files

LEAK = b'{"ssn":"536-22-8143"}'
AUTONOMY = """
autonomy_levels:
  level_0: { name: watched, rules: [ { match: { topics: ["*"] }, decision: require_approval } ] }
  level_1:
    name: reader
    rules:
      - { match: { topics: ["job.*.read"] }, decision: allow }
      - { match: { topics: ["*"] }, decision: require_approval }
  level_2: { name: free, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria:
  min_successful_actions: 3
  max_error_rate: 0.25
  review_period_days: 1
  requires_human_sign_off: true
demotion_triggers: [policy_violation, safety_incident, { error_rate_above: 0.3 }]
"""
FORBIDDEN = """
rules:
  - { match: { topics: ["job.forbidden"] }, decision: deny, reason: never }
  - { match: { topics: ["*"] }, decision: allow }
"""
OUTPUTS = 'rules: [ { id: held, match: { topics: ["*"] }, detect: { ssn: quarantine } } ]\n'


def files(**extra: str) -> dict[str, str]:
    mine = {"levels.yaml": AUTONOMY, "forbidden.yaml": FORBIDDEN, "output-policy.yaml": OUTPUTS, **extra}
    files = policy_files(**mine)
    del files["safety-policy.yaml"]
    actions = yaml.safe_load(files["actions.yaml"])
    actions["actions"].append({"topics": ["job.crm.read"], "failures_count": True})  # the job that fails here
    files["actions.yaml"] = yaml.safe_dump(actions)
    return files


@pytest.fixture
def world() -> World:
    return World(files())


def changes(world: World) -> list[tuple[str, int, int]]:
    return [(event.change, event.level_before, event.level) for event in world.events("agent.autonomy", LevelChanged)]


def level_request(world: World) -> ApprovalRequest:
    return world.request("")  # a level request has no job id


def sign_off(world: World, word: Any, person: str = "ken") -> None:
    world.decide("", word, person)  # a level request has no job id


def run(world: World, job_id: str, topic: str = "job.crm.read", content: bytes = b"{}", **changed: Any) -> None:
    """Submit a job, approve it where it must be, and finish it."""
    world.submit(job_id, topic)
    if world.last("job.decisions", Decision).decision == "REQUIRE_APPROVAL":
        world.decide(job_id, "approve")
    (grant,) = world.grants(job_id)
    world.start(grant)
    world.finish(grant, content, **changed)


def earn_level(world: World, level: int = 1) -> None:
    for number in range(level):
        for item in range(3):
            run(world, f"climb-{number}-{item}")
        sign_off(world, "approve")


def report_incident(world: World, incident_id: str = "i1") -> None:
    event = Incident(incident_id=incident_id, agent_id="deployer", kind="safety", note="it called a customer names")
    world.signed(OPERATOR, "agent.incidents", "deployer", event)
    world.run()


def set_level(world: World, level: int, **fields: Any) -> None:
    world.command("set_level", "agent:deployer", level=level, reason="known from elsewhere", **fields)


def decided(world: World) -> tuple[str, int | None]:
    decision = world.last("job.decisions", Decision)
    return decision.decision, decision.level
