"""A policy whose rules ask what other agents have done."""

from __future__ import annotations

import json
from typing import Any

import yaml

from sluicegate.schemas.events import Decision
from tests.support.worlds.world import World, policy_files

TWICE = {"id": "twice", "match": {"topics": ["job.pay.*"], "done_before": True}, "decision": "require_approval"}
ACTIONS = [
    {
        "topics": ["job.pay.*"],
        "facts": {"amount_usd": "amount"},
        "retry_identity": ["order", "amount"],
    }
]


def files(*rules: dict[str, Any]) -> dict[str, str]:
    """Every payment is allowed unless one of these rules holds; each rule gives a reason."""
    allow = {"id": "pay", "match": {"topics": ["job.*"]}, "decision": "allow", "reason": "everyday"}
    made = [{"reason": rule["id"], **rule} for rule in (*rules, allow)]
    found = policy_files(
        **{"pay.yaml": yaml.safe_dump({"rules": made}), "actions.yaml": yaml.safe_dump({"actions": ACTIONS})}
    )
    agents = yaml.safe_load(found["agents.yaml"])
    agents["agents"][2]["owner"] = "ken"
    return {**found, "agents.yaml": yaml.safe_dump(agents)}


def pay(world: World, job_id: str, agent: str = "deployer", amount: Any = 45, order: str = "o-1") -> Decision:
    """What the gate decides about a payment."""
    world.submit(job_id, "job.pay.out", json.dumps({"amount": amount, "order": order}).encode(), agent=agent)
    return next(event for event in reversed(world.events("job.decisions", Decision)) if event.job_id == job_id)
