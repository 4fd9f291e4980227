"""Record what the agent API must remember about a conversation beyond one process. Pure.

The gate decides nothing by two of these events. It only checks their sender and copies them into its journal, which
every instance of the agent API reads:

    Delivery       the result of a call has reached its caller, or has failed to
    UserRequest    what the user has written in a conversation so far

The third, `ConversationEnded`, ends the permits that were given for the rest of that conversation.
"""

from __future__ import annotations

from typing import Final

from sluicegate.policies.rules.intents import NAME_CHARS_MAX
from sluicegate.processors.gate.limits import check_envelope, refuse_if_bad_sender
from sluicegate.processors.gate.permit_store import end_with_conversation
from sluicegate.processors.gate.state import GateContext, load_job
from sluicegate.schemas.events import ConversationEnded, Delivery, DeliveryRecorded, UserRequest, UserRequestRecorded

REQUEST_BYTES_MAX: Final = 20_000
"""The largest envelope of a user's request. The agent API keeps the last 16 kB of the text."""


def on_delivery(ctx: GateContext, event: Delivery) -> None:
    """Record whether a job's result has reached its caller."""
    if refuse_if_bad_sender(ctx, event.job_id, event.agent_id, "delivery"):
        return
    job = load_job(ctx, event.job_id)
    if job is None:
        ctx.note("delivery", "no such job", event.job_id[:NAME_CHARS_MAX], event.agent_id)
        return
    ctx.journal(
        DeliveryRecorded,
        job_id=event.job_id,
        agent_id=event.agent_id,
        submission_seq=job.submission_seq,
        is_delivered=event.is_delivered,
    )


def on_user_request(ctx: GateContext, event: UserRequest) -> None:
    """Record the user's request, which stays encrypted."""
    job_id = event.job_id[:NAME_CHARS_MAX]
    if refuse_if_bad_sender(ctx, job_id, event.agent_id, "request"):
        return
    fault = check_envelope(event.request, event.agent_id, job_id, ctx.control)
    if fault is None and len(event.request.content) > REQUEST_BYTES_MAX:
        fault = "malformed", f"the user's request has more than {REQUEST_BYTES_MAX} bytes; send only its end"
    if fault is not None:
        ctx.refuse(
            job_id=job_id,
            agent_id=event.agent_id,
            subject="request",
            code=fault[0],
            message=fault[1],
            authenticated=True,
            principal=f"agent/{event.agent_id}",
        )
        return
    ctx.journal(UserRequestRecorded, job_id=job_id, agent_id=event.agent_id, request=event.request)


def on_conversation_ended(ctx: GateContext, event: ConversationEnded) -> None:
    """End the permits that cover the rest of a conversation, so that a later one with the same id starts afresh."""
    if not refuse_if_bad_sender(ctx, "", event.agent_id, "conversation"):
        ctx.note("conversation", f"{event.conversation[:NAME_CHARS_MAX]} has ended", None, event.agent_id)
        end_with_conversation(ctx, event)
