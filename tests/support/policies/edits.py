"""A policy under which a reviewer may edit a payload before approving it."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml

from sluicegate.schemas.payload import wrap_unencrypted
from tests.support.worlds.world import World, policy_files

RULES = {
    "rules": [
        {
            "id": "too-much",
            "match": {"topics": ["job.pay.*"], "amount_usd_above": 900},
            "decision": "deny",
            "reason": "too much for anybody",
        },
        {
            "id": "large",
            "match": {"topics": ["job.pay.*"], "amount_usd_above": 500},
            "decision": "require_approval",
            "reason": "a lead decides",
            "approvals": 1,
        },
        {
            "id": "any",
            "match": {"topics": ["job.pay.*"]},
            "decision": "require_approval",
            "reason": "a person decides",
            "editable": ["amount", "lines[0].note"],
        },
    ]
}
ACTIONS = {"actions": [{"topics": ["job.pay.*"], "risk_tags": ["money"], "facts": {"amount_usd": "amount"}}]}
PAYLOAD = {"amount": 100, "lines": [{"note": "urgent"}], "to": "c-1"}


@pytest.fixture
def world() -> World:
    world = World(policy_files(**{"pay.yaml": yaml.safe_dump(RULES), "actions.yaml": yaml.safe_dump(ACTIONS)}))
    world.submit("j1", "job.pay.out", json.dumps(PAYLOAD).encode())
    return world


def approve(world: World, values: dict[str, Any], **changes: Any) -> None:
    sealed = wrap_unencrypted(json.dumps(values).encode(), bytes(16))
    world.decide("j1", "approve", **{"edits": sealed, "edited": sorted(values), **changes})
