"""A world whose outputs are reviewed, and outputs that review redacts or holds."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from sluicegate.schemas.events import (
    Grant,
    Viewed,
)
from tests.support.worlds.world import PEOPLE, World, policy_files

SSN = "536-90-4399"
LEAKED = {"note": "use ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8", "ok": True, "ssn": SSN}


def actions(**overrides: Any) -> str:
    return yaml.safe_dump({"actions": [{"topics": ["job.crm.*"], "risk_tags": ["read"], **overrides}]})


@pytest.fixture
def world() -> World:
    world = World(policy_files(**{"actions.yaml": actions()}))
    world.submit("j1", "job.crm.list")
    world.start(grant_of(world))
    return world


def grant_of(world: World) -> Grant:
    return world.grants("j1")[-1]


def view(world: World, person: str = "ken", **changes: Any) -> None:
    request = world.request("j1")
    viewed = Viewed(view_id=world.new_id("view"), request_id=request.request_id, desk="desk", approver_id=person)
    for name, value in changes.items():
        setattr(viewed, name, value)
    world.signed(PEOPLE[person], "approval.verdicts", "desk", viewed)
    world.run()
