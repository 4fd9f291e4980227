"""Let open requests follow a new policy, the beginning of somebody's leave, and a loss of records. Pure.

None of these is an input of the desk. So while requests are open, one timer waits for the next control command, and
another for the next leave. If something has changed, the desk goes through its open requests:

    the request's queue was renamed     it moves to the new queue
    its people are now away             it goes where a new request would go
    the log has lost records            it expires, because its job may have run

Each step takes one bucket of requests, and sets a timer for the next bucket, so that verdicts need not wait.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.policies.people.thresholds import list_named_groups
from sluicegate.processors.desk.resolve import escalate_until_staffed, journal_move, note, resolve
from sluicegate.processors.desk.state import OPEN_BUCKETS, DeskContext, RequestEntry, list_open_ids, load_request
from sluicegate.schemas.events import ApprovalRequest
from sluicegate.schemas.ids import BY_FAILSAFE, WORKFLOW
from sluicegate.schemas.queue_renames import (
    QueueLayout,
    chain_renames,
    find_successors,
    rename_groups,
    rename_queues,
)

TIMER_PREFIX: Final = "changes/"
_COMMAND_TIMER: Final = f"{TIMER_PREFIX}command"
_LEAVE_TIMER: Final = f"{TIMER_PREFIX}leave"
_BUCKET_TIMER: Final = f"{TIMER_PREFIX}bucket"
_QUEUES_ENTRY: Final = "queues"
WAKE_MS_MIN: Final = 1_000
RENAMES_MAX: Final = 1_000
"""How many former names of queues the desk remembers."""
REQUESTS_PER_STEP: Final = 20
"""A step takes further buckets until it has looked at this many requests."""


class _KnownQueues(msgspec.Struct):
    """The queues of the last policy that the desk has seen, and the successors of former queues."""

    layout: QueueLayout = QueueLayout()
    renamed: dict[str, str] = {}


def notice_changes(ctx: DeskContext) -> None:
    """Before a step: begin to go through the open requests if something has changed since the last step."""
    state, policy, loss = ctx.state, ctx.control.policy, ctx.control.state.loss
    seen = f"{policy.snapshot_digest} {loss and loss.offset}"
    if seen == state.changes_seen and not 0 < state.next_leave_ms <= ctx.at_ms:
        return
    known = ctx.get(_QUEUES_ENTRY, _KnownQueues) or _KnownQueues()
    if (layout := policy.queue_layout) != known.layout:
        renamed = chain_renames(known.renamed, find_successors(known.layout, layout))
        gone = [(old, new) for old, new in renamed.items() if old not in layout.members]
        ctx.put(_QUEUES_ENTRY, _KnownQueues(layout, dict(gone[-RENAMES_MAX:])))
    state.changes_seen, state.next_leave_ms = seen, policy.desk.find_next_absence_ms(ctx.at_ms)
    if state.next_leave_ms:
        ctx.set_timer(_LEAVE_TIMER, state.next_leave_ms)
    if state.open:
        state.buckets_left = OPEN_BUCKETS
        ctx.set_timer(_BUCKET_TIMER, ctx.at_ms)


def await_command(ctx: DeskContext) -> None:
    """After a step: make sure that the next control command wakes the desk if a request is open."""
    if ctx.state.open and not ctx.state.awaits_command:
        ctx.state.awaits_command = True
        ctx.set_timer(_COMMAND_TIMER, ctx.at_ms + WAKE_MS_MIN, after_command=True)


def on_timer(ctx: DeskContext, timer_id: str) -> None:
    """Bring the next open requests up to date."""
    state, count = ctx.state, 0
    note(ctx, "timer", timer_id)
    if timer_id == _COMMAND_TIMER:
        state.awaits_command = False
    while timer_id == _BUCKET_TIMER and state.buckets_left:
        if count >= REQUESTS_PER_STEP:
            ctx.set_timer(_BUCKET_TIMER, ctx.at_ms + 1)
            return
        # The buckets form a ring, so that frequent changes cannot keep the desk from reaching the last ones.
        state.buckets_left, state.bucket = state.buckets_left - 1, (state.bucket + 1) % OPEN_BUCKETS
        for request_id in list_open_ids(ctx, state.bucket):
            count += 1
            entry, request = load_request(ctx, request_id)
            if entry is not None and request is not None:
                update_request(ctx, entry, request)


def may_have_run(ctx: DeskContext, request: ApprovalRequest) -> bool:
    """Return whether a request holds a job that may have run in records which the log has lost."""
    loss = ctx.control.state.loss
    is_older = loss is not None and request.created_at_ms < loss.appended_at_ms
    return is_older and request.kind in ("intent", "lost_attempt")


def update_request(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Apply to an open request what has changed since it was sent, and pass it on if it lacks people."""
    if may_have_run(ctx, request):
        resolve(ctx, request, entry, "expired", BY_FAILSAFE, [], request.constraints)
        return
    follow_renames(ctx, entry, request)
    if not entry.model_until_ms and ctx.at_ms < entry.expires_at_ms:
        escalate_until_staffed(ctx, entry, request)


def follow_renames(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Give the queues of an open request their current names, in both of these objects and in the state."""
    named = {*entry.queues, *list_named_groups(request.thresholds), *filter(None, [request.escalates_to])}
    gone = sorted(named.difference(ctx.control.desk.queues))
    is_older = request.policy_digest != ctx.control.policy.snapshot_digest or request.kind == "lost_attempt"
    is_older |= request.agent_id.startswith(WORKFLOW)  # a run keeps the routes with which it has started
    known = ctx.get(_QUEUES_ENTRY, _KnownQueues) if gone and (is_older or entry.renamed) else None
    if known is None or not (renamed := {queue: known.renamed[queue] for queue in gone if queue in known.renamed}):
        return
    queue_before = entry.queue
    request.thresholds = rename_groups(request.thresholds, renamed)
    request.escalates_to = renamed.get(request.escalates_to or "", request.escalates_to)
    entry.has_known_queue |= entry.queues[0] in renamed
    entry.request, entry.queues = ctx.codec.encode(request), rename_queues(entry.queues, renamed)
    entry.renamed = chain_renames(entry.renamed, renamed)
    reason = "; ".join(f"queue `{old}` is now `{new}`" for old, new in renamed.items())
    journal_move(ctx, request, entry, queue_before, reason=reason, renamed=renamed, is_routine=True)
