"""A tenant whose agents issue refunds: actions with facts, and helpers for the tests of the gate's facts."""

from __future__ import annotations

import json
from typing import Any

import yaml

from sluicegate.schemas.events import ApprovalRequest, Decision, Resolution, VerdictRef
from tests.support.worlds.world import World, policy_files

ACTIONS = {
    "actions": [
        {
            "topics": ["job.support.*refund*"],
            "facts": {"amount_usd": "order.total_usd", "affected_users": "recipients.#"},
            "retry_identity": ["order.id"],
            "target": "order.id",
        }
    ]
}
REFUNDS = """
rules:
  - { id: many, match: { topics: ["job.support.*"], count_1h_above: 50 }, decision: require_approval }
  - { id: split, match: { topics: ["job.support.*"], amount_usd_24h_above: 100 }, decision: require_approval }
  - { id: small, match: { topics: ["job.support.*"], amount_usd_below: 100 }, decision: allow }
"""
PASS = 'rules: [{ id: pass, match: { topics: ["*"] }, decision: allow }]\n'


def files(**extra: str) -> dict[str, str]:
    base = policy_files()
    del base["safety-policy.yaml"]
    return {**base, "actions.yaml": yaml.safe_dump(ACTIONS), **{f"{name}.yaml": text for name, text in extra.items()}}


def refund(world: World, job: str, amount: Any, topic: str = "job.support.refund", order: str = "") -> Decision:
    payload = {"order": {"id": order or job, "total_usd": amount}}
    world.submit(job, topic, json.dumps(payload).encode())
    return next(event for event in world.events("job.decisions", Decision)[::-1] if event.job_id == job)


def facts(decision: Decision) -> dict[str, float | None]:
    return {fact.name: fact.value for fact in decision.facts}


def done(world: World, job: str) -> None:
    (grant,) = world.grants(job)
    world.start(grant)
    world.finish(grant)


def resolve(world: World, request: ApprovalRequest, *by: str, **changes: Any) -> Resolution:
    """Write a resolution in place of the desk. The default reviewer is Ken."""
    word: Any = "deny" if changes.get("outcome") == "denied" else "approve"
    verdicts = [
        VerdictRef(
            verdict_id=world.new_id("verdict"),
            approver_id=item,
            verdict=word,
            decision_ts_ms=world.log.clock_ms,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            reason="because",
        )
        for item in by or ("ken",)
    ]
    fields: dict[str, Any] = {"outcome": "approved", "verdicts": verdicts, "constraints": request.constraints}
    resolution = Resolution(
        request_id=request.request_id,
        kind=request.kind,
        origin="gate",
        job_id=request.job_id,
        agent_id=request.agent_id,
        rules=request.rules,
        job_hash=request.job_hash,
        policy_snapshot=request.policy_snapshot,
        policy_digest=request.policy_digest,
        attempt=request.attempt,
        resolved_at_ms=world.log.clock_ms,
        desk_seq=1,
        **{**fields, **changes},
    )
    world.write_unsigned("approval.resolutions", request.reply_key, resolution)
    world.run()
    return resolution


def faults(world: World) -> list[str]:
    """Return the faults that `verify` finds, except those of resolutions that a test wrote in place of the desk."""
    return [str(fault) for fault in world.verify().faults if fault.topic != "approval.resolutions"]
