"""Look up the parents that a trigger names, before its run begins. Pure.

The run keeps the ancestors that are found, so they bind all its jobs and requests, however long the run takes.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.processors.base.chains import Chain, Inquiry, send_relay
from sluicegate.processors.workflows.state import RunContext
from sluicegate.schemas.events import ChainQuestion, Relay, Trigger

PENDING_ENTRY: Final = "trigger"
PARENTS_TIMER: Final = "parents"


class PendingTrigger(msgspec.Struct):
    """A valid trigger that waits for the gate's answers about its parents."""

    trigger: Trigger
    chain: Chain
    inquiry: Inquiry


def ask_about_parents(ctx: RunContext, pending: PendingTrigger, parents_by_agent: dict[str, list[str]]) -> None:
    """Send one round of questions, and let the trigger wait for the answers."""
    ctx.note("trigger", "its parents are being looked up")
    pending.inquiry.seq, pending.inquiry.awaited = ctx.state.seq, [*parents_by_agent]
    for agent_id, parents in parents_by_agent.items():
        question = ChainQuestion(seq=ctx.state.seq, reply_to=ctx.processor.name, reply_key=ctx.key, parents=parents)
        starter = pending.trigger.agent_id
        send_relay(ctx, Relay(job_id="", agent_id=starter, origin="gate", to_key=agent_id, question=question))
    ctx.put(PENDING_ENTRY, pending)
    ctx.set_timer(PARENTS_TIMER, ctx.at_ms + ctx.control.settings.request_timeout_sec * 1000)
