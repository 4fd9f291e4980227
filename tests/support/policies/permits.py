"""A policy that asks about every payment, and helpers that create and use a permit."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml

from sluicegate.schemas.events import Decision, Permit
from tests.support.worlds.erasure_world import ACTIONS, FILES
from tests.support.worlds.world import World, policy_files

RULES = yaml.safe_load(FILES["pay.yaml"])["rules"]
PERMIT = Permit(uses_max=2, lasts_sec=3600, scopes=[1])


def files(rule: Any = None, **extra: str) -> dict[str, str]:
    """A policy in which every payment needs approval. ``rule`` overrides keys of that rule."""
    asks = {**RULES[-1], "permit": {"uses_max": 9, "lasts_sec": 86_400}, **(rule or {})}
    found = policy_files(**{"pay.yaml": yaml.safe_dump({"rules": [*RULES[3:-1], asks]}), **extra})
    return {**found, "actions.yaml": yaml.safe_dump({"actions": [{**ACTIONS["actions"][0], "payload_schema": None}]})}


@pytest.fixture
def world() -> World:
    return World(files())


def submit(world: World, job_id: str, amount: Any = 100, topic: str = "job.pay.out", **overrides: Any) -> Decision:
    """A payment, and what was decided of it."""
    fields = {name: overrides.pop(name) for name in ("agent", "ask", "risk_tags") if name in overrides}
    payload = {"amount": amount, "to": "landlord", "final": False, **overrides}
    world.submit(job_id, topic, json.dumps(payload).encode(), **fields)
    return next(event for event in world.events("job.decisions", Decision)[::-1] if event.job_id == job_id)


def permitted(world: World, job_id: str = "first", **changes: Any) -> str:
    """Submit a payment, approve it with a permit, and return the request's id."""
    submit(world, job_id)
    world.decide(job_id, "approve", **{"permit": PERMIT, **changes})
    return world.request(job_id).request_id
