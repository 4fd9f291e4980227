"""Build approval requests, send them to the desk, and withdraw them. Pure.

The gate, outputs and workflows all ask people this way. The desk answers each request with one `Resolution`, which is
addressed to the processor and the key that asked.
"""

from __future__ import annotations

from typing import Any, Final

from sluicegate.processors.base.chains import NO_CHAIN, Chain, find_barred_people
from sluicegate.processors.base.context import DEFAULT_DESK, ProcessorState, StepContext
from sluicegate.schemas.events import ApprovalRequest, RequestWithdrawn
from sluicegate.schemas.ids import AGENT_POOL, RUN_BY_AGENT, WORKFLOW, derive_id
from sluicegate.streams.contract.topics import REQUESTS

CONFIRMABLE_KINDS: Final = ("intent", "output")
"""What a developer can confirm. The other kinds of request judge finished work, which needs an independent person."""


def build_request(
    ctx: StepContext[ProcessorState], timeout_sec: int, chain: Chain = NO_CHAIN, **fields: Any
) -> ApprovalRequest:
    """Build an approval request whose resolution returns to the current key. ``fields`` are its remaining fields."""
    policy = ctx.control.policy
    if is_run_by_agent := policy.get_action(fields["topic"]).pool == AGENT_POOL:
        fields["facts"] = [*fields.get("facts", ()), RUN_BY_AGENT]
    barred, user = find_barred_people(policy, chain.ancestors), fields.get("on_behalf_of")
    is_certain = {**barred}
    if user:
        is_certain[user] = barred.get(user) or fields.get("user_source", "agent") != "agent"
    owner, developer = ctx.control.get_agent_owner(fields["agent_id"]), ctx.control.settings.developer
    may_confirm = is_run_by_agent and developer in (owner, *is_certain) and _is_confirmable(fields)
    return ApprovalRequest(
        origin=ctx.processor.name,
        reply_key=ctx.key,
        tenant=ctx.control.tenant,
        desk=DEFAULT_DESK,
        category=policy.get_action(fields["topic"]).category,
        agent_owner=owner,
        confirmer=developer if developer and may_confirm else None,
        policy_snapshot=policy.snapshot_name,
        policy_digest=policy.snapshot_digest,
        created_at_ms=ctx.at_ms,
        expires_at_ms=ctx.at_ms + timeout_sec * 1000,
        earlier_agents=chain.list_agents(fields["agent_id"]),
        excluded=sorted(barred.keys() - {user}),
        claimed_people=sorted(person for person in is_certain if not is_certain[person]),
        **fields,
    )


def _is_confirmable(fields: dict[str, Any]) -> bool:
    """Return whether one person's confirmation can decide a request. That of a workflow could unlock a worker's job."""
    thresholds = fields.get("thresholds", ())
    single = {(one.layer, one.rule) for one in thresholds if one.approve == 1}
    asks_one_person = all((one.layer, one.rule) in single for one in thresholds)
    return fields["kind"] in CONFIRMABLE_KINDS and asks_one_person and not fields["agent_id"].startswith(WORKFLOW)


def send_request(ctx: StepContext[ProcessorState], request: ApprovalRequest) -> None:
    """Send a request to the desk."""
    ctx.send(REQUESTS, DEFAULT_DESK, request, request.request_id)


def withdraw_request(ctx: StepContext[ProcessorState], request_id: str, reason: str | None) -> None:
    """Tell the desk that a request no longer needs a decision."""
    event = RequestWithdrawn(request_id=request_id, desk=DEFAULT_DESK, origin=ctx.processor.name, reason=reason)
    ctx.send(REQUESTS, DEFAULT_DESK, event, derive_id("withdrawal", request_id))
