"""Approval requests: the fields that are the same in every step, and their withdrawal. Pure."""

from __future__ import annotations

from typing import Any

from sluicegate.processors.turn.turn import DEFAULT_DESK, Card, Turn
from sluicegate.schemas.events import ApprovalRequest, RequestWithdrawn
from sluicegate.schemas.ids import AGENT_POOL, RUN_BY_AGENT, derived_id


def request_by(turn: Turn[Card], timeout_sec: int, **fields: Any) -> ApprovalRequest:
    """A request of this processor for the desk, answered under this turn's key. ``fields`` are all others."""
    policy = turn.control.policy
    if policy.action(fields["topic"]).pool == AGENT_POOL:
        fields["facts"] = [*fields.get("facts", ()), RUN_BY_AGENT]
    return ApprovalRequest(
        origin=turn.processor.name,
        reply_key=turn.key,
        tenant=turn.control.tenant,
        desk=DEFAULT_DESK,
        category=policy.action(fields["topic"]).category,
        agent_owner=turn.control.owner(fields["agent_id"]),
        policy_snapshot=policy.snapshot_name,
        policy_digest=policy.snapshot_digest,
        created_at_ms=turn.at_ms,
        expires_at_ms=turn.at_ms + timeout_sec * 1000,
        **fields,
    )


def send_request(turn: Turn[Card], request: ApprovalRequest) -> None:
    """Send a request to the desk."""
    turn.send("approval.requests", DEFAULT_DESK, request, request.request_id)


def withdraw(turn: Turn[Card], request_id: str, reason: str | None) -> None:
    """Tell the desk that a request no longer needs a decision."""
    event = RequestWithdrawn(request_id=request_id, desk=DEFAULT_DESK, origin=turn.processor.name, reason=reason)
    turn.send("approval.requests", DEFAULT_DESK, event, derived_id("withdrawal", request_id))
