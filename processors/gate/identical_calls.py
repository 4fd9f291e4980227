"""Remember identical calls, so that reviewers see duplicates and a reviewer's denial stands. Pure.

Two jobs are *identical calls* if their intents have the same `call_hash`, which the agent API computes from the topic,
the arguments and the folders. For example, a reviewer denies a payment in the conversation `chat-1`:

    the same payment in chat-1    is denied at once, and nobody is asked
    the same payment in chat-2    is judged as usual; if it goes to a reviewer, the request names the denial

There are two cases in which the gate cannot simply deny: the agent names no conversation, or it asks for a person
explicitly. The call then goes to a reviewer, who sees the denial. Neither a permit, emergency access nor the user's
confirmation can replace that reviewer, and the reviewer's approval lifts the denial.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.processors.gate.state import GateContext, JobEntry, load_job
from sluicegate.schemas.events import IdenticalCall, Intent, RuleRef

DENIED_BEFORE: Final = RuleRef(
    layer="gate",
    id="denied-before",
    content_hash="",
    decision="DENY",
    reason="a reviewer has denied an identical call in this conversation",
)
"""The rule that a decision names if an earlier denial stands."""
CALLS_MAX: Final = 5
"""How many waiting calls, and how many denied ones, a request names."""
REASON_CHARS_MAX: Final = 500
_QUEUE: Final = "calls"


class CallHistory(msgspec.Struct):
    """The latest requests about one call, in all conversations, oldest first."""

    calls: list[IdenticalCall]
    forget_at_ms: int


class StandingDenial(msgspec.Struct):
    """A reviewer's denial of one call in one conversation. Other conversations cannot push it out of the state."""

    call: IdenticalCall
    forget_at_ms: int


def get_conversation_id(intent: Intent) -> str:
    """Return the conversation of a job; empty if its agent names none."""
    return intent.conversation_id or intent.correlation_id or ""


def _history_name(intent: Intent) -> str:
    return f"call/{intent.call_hash}"


def _denial_name(intent: Intent) -> str:
    return f"denial/{intent.call_hash}/{get_conversation_id(intent)}"


def find_denial(ctx: GateContext, intent: Intent, job: JobEntry) -> IdenticalCall | None:
    """Return the denial that stands against a job, or None. None stands against a job that a person has approved."""
    denial = (
        ctx.get(_denial_name(intent), StandingDenial)
        if intent.call_hash is not None and not job.approval.is_by_person
        else None
    )
    return None if denial is None or denial.forget_at_ms <= ctx.at_ms else denial.call


def is_denied_at_once(ctx: GateContext, intent: Intent, job: JobEntry) -> bool:
    """Return whether an earlier denial ends a job without a new question to a reviewer."""
    return bool(get_conversation_id(intent)) and intent.ask is None and find_denial(ctx, intent, job) is not None


def list_for_reviewer(ctx: GateContext, intent: Intent, job: JobEntry) -> list[IdenticalCall]:
    """Return the identical calls that the reviewer of a job should know of."""
    if intent.call_hash is None:
        return []
    others, denial = _list_calls(ctx, intent), find_denial(ctx, intent, job)
    return others if denial is None or denial in others else [denial, *others]


def list_denials(calls: Iterable[IdenticalCall]) -> list[str]:
    """Return the ids of the denied requests among these. A timeout never approves a request that names one."""
    return [call.request_id for call in calls if call.outcome == "denied"]


def add_request(ctx: GateContext, intent: Intent, request_id: str) -> None:
    """Remember a new request."""
    if intent.call_hash is not None:
        own = IdenticalCall(request_id=request_id, job_id=intent.job_id, at_ms=ctx.at_ms)
        _save_calls(ctx, intent, [*_list_calls(ctx, intent), own])


def record_denial(ctx: GateContext, intent: Intent, request_id: str, by: str, reason: str | None) -> None:
    """Remember that a person has denied a request."""
    if intent.call_hash is None:
        return
    denied = IdenticalCall(
        request_id=request_id,
        job_id=intent.job_id,
        at_ms=ctx.at_ms,
        outcome="denied",
        by=by,
        reason=reason and reason[:REASON_CHARS_MAX],
    )
    _save_calls(ctx, intent, [*(call for call in _list_calls(ctx, intent) if call.request_id != request_id), denied])
    _put(ctx, _denial_name(intent), StandingDenial(denied, _compute_expiry(ctx)))


def lift_denial(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """End the denial that stands against a job, if the reviewers who have just approved the job were shown it."""
    denial = find_denial(ctx, intent, job)
    if denial is not None and denial.request_id in job.approval.shown_denials:
        # It expires now instead of being deleted, because `_put` queues only a new entry for deletion.
        ctx.put(_denial_name(intent), StandingDenial(denial, ctx.at_ms))


def _list_calls(ctx: GateContext, intent: Intent) -> list[IdenticalCall]:
    """Return the identical calls that still wait, or were denied within the idempotency window."""
    history = ctx.get(_history_name(intent), CallHistory)
    window_ms = _compute_expiry(ctx) - ctx.at_ms

    def is_current(call: IdenticalCall) -> bool:
        if call.outcome is not None:
            return call.at_ms + window_ms > ctx.at_ms
        job = load_job(ctx, call.job_id)
        return job is not None and job.phase == "asked" and job.approval.request_id == call.request_id

    return [] if history is None else [call for call in history.calls if is_current(call)]


def _save_calls(ctx: GateContext, intent: Intent, calls: list[IdenticalCall]) -> None:
    waiting = [call for call in calls if call.outcome is None][-CALLS_MAX:]
    denied = [call for call in calls if call.outcome is not None][-CALLS_MAX:]
    _put(ctx, _history_name(intent), CallHistory([*denied, *waiting], _compute_expiry(ctx)))


def _put(ctx: GateContext, name: str, entry: CallHistory | StandingDenial) -> None:
    ctx.put_expiring(name, entry, queue=_QUEUE, new=ctx.get(name, type(entry)) is None)


def _compute_expiry(ctx: GateContext) -> int:
    expiry_ms: int = ctx.at_ms + ctx.control.settings.idempotency_window_sec * 1000
    return expiry_ms
