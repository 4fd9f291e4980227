"""Remember the last call that a conversation has made to an MCP server in a worker. Pure.

A server can keep state, such as an open page, in one worker's process. A worker that has restarted, or has taken over
the conversation from another worker, has no such state and cannot know that there was any. So each grant names the last
grant that has run for the same conversation and server. If the worker has not run that one, it tells the model that the
state is gone.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.processors.base.chains import qualify_name
from sluicegate.processors.base.context import StepContext
from sluicegate.schemas.events import Intent
from sluicegate.schemas.ids import AGENT_POOL

_QUEUE: Final = "calls"
"""The queue of deletions for the entries that are kept for the idempotency window after their last change."""


class LastGrant(msgspec.Struct, array_like=True):
    """The latest grant with a result, for one conversation and server."""

    grant_id: str
    granted_at_ms: int
    forget_at_ms: int


def _name_entry(ctx: StepContext[Any], intent: Intent) -> str | None:
    """Return the name of the entry for a job's conversation and server, or None if no worker's server runs the job."""
    if not intent.correlation_id:
        return None
    action, server = ctx.control.policy.get_action(intent.topic), intent.topic.rpartition(".")[0]
    is_workers_tool = action.tool_definition is not None and action.pool != AGENT_POOL
    return qualify_name(intent, f"last-grant/{server}/{intent.correlation_id}") if is_workers_tool else None


def find_earlier_grant(ctx: StepContext[Any], intent: Intent) -> str | None:
    """Return the id of the last grant that has run for a job's conversation and server, or None."""
    name = _name_entry(ctx, intent)
    last = None if name is None else ctx.get(name, LastGrant)
    return None if last is None or last.forget_at_ms <= ctx.at_ms else last.grant_id


def record_result(ctx: StepContext[Any], intent: Intent, grant_id: str, granted_at_ms: int) -> None:
    """Remember that a job's grant has run."""
    name = _name_entry(ctx, intent)
    if name is None:
        return
    last = ctx.get(name, LastGrant)
    if last is None or last.granted_at_ms <= granted_at_ms:  # a held output has its result after later jobs
        forget_at_ms = ctx.at_ms + ctx.control.settings.idempotency_window_sec * 1000
        ctx.put_expiring(name, LastGrant(grant_id, granted_at_ms, forget_at_ms), queue=_QUEUE, new=last is None)
