"""Remember identical calls, so that reviewers see duplicates and a reviewer's denial stands. Pure.

Two jobs are *identical calls* if their readings have the same `call_hash`, which the gate computes from the topic, the
arguments and the folder. For example, a reviewer denies a payment in the conversation `chat-1`:

    the same payment in chat-1    is denied at once, and nobody is asked
    the same payment in chat-2    is judged as usual; if it goes to a reviewer, the request names the denial

There are two cases in which the gate cannot simply deny: one of the two calls names no conversation, or the agent asks
for a person explicitly. The call then goes to a reviewer, who sees the denial, even if the rules allow it. Neither a
permit, emergency access nor the user's confirmation can replace that reviewer, whose approval lifts the denial. The
queues that were asked about the denied call are asked again, so that a clerk cannot overrule the treasury.

A denial stands for every end user of its conversation, unless both users are authenticated and differ. Otherwise an
agent could escape a denial by claiming another user.

A job that was handed on inherits the denials of its ancestors. A workflow's job also hands its own denial back to the
agent that started the run. A job never does that for a parent, because anybody can name one.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate
from typing import Final

import msgspec

from sluicegate.policies.people.thresholds import list_named_groups
from sluicegate.processors.base.chains import get_starter, relay_denial
from sluicegate.processors.gate.state import GateContext, JobEntry, load_job
from sluicegate.schemas.end_users import get_user
from sluicegate.schemas.events import Ancestor, DenialChange, IdenticalCall, InheritedDenial, Intent, RuleRef
from sluicegate.schemas.ids import is_in_conversation

DENIED_BEFORE: Final = RuleRef(
    layer="gate",
    id="denied-before",
    content_hash="",
    decision="DENY",
    reason="a reviewer has denied an identical call in this conversation",
)
"""The rule that a decision names if an earlier denial stands."""
ASK_AFTER_DENIAL: Final = RuleRef(
    layer="gate",
    id="ask-after-denial",
    content_hash="",
    decision="REQUIRE_APPROVAL",
    reason="A reviewer has denied an identical call",
)
"""The rule that holds an otherwise allowed job, if the job or the denial belongs to no conversation."""
CALLS_MAX: Final = 5
"""How many waiting calls, and how many denied ones, a request names."""
REASON_CHARS_MAX: Final = 500
_QUEUE: Final = "calls"
_ANYWHERE: Final = " any"
"""Each denial is also stored under this name, which no conversation can have, for the calls without a conversation."""
_FOR_ALL: Final = "all"
_FOR_CLAIMED: Final = "claimed"
"""A denial is stored once for each group of users for whom it stands: all, the claimed ones, or `user:ID`."""


class CallHistory(msgspec.Struct):
    """The latest requests about one call, in all conversations, oldest first."""

    calls: list[IdenticalCall]
    forget_at_ms: int


class StandingDenial(msgspec.Struct):
    """A reviewer's denial of one call in one conversation. Other conversations cannot push it out of the state."""

    call: IdenticalCall
    forget_at_ms: int


def get_conversation(intent: Intent) -> str | None:
    """Return the conversation of a job, or None if its agent names none. A subagent shares that of its parent."""
    is_subagent = is_in_conversation(intent.correlation_id, intent.conversation_id)
    return intent.conversation_id if is_subagent else intent.correlation_id


def _history_name(call_hash: str) -> str:
    return f"call/{call_hash}"


def _denial_name(call_hash: str, conversation: str, users: str) -> str:
    return f"denial/{call_hash}/{conversation} {users}"


def _find_denials(
    ctx: GateContext, caller: Intent | Ancestor, call_hash: str, *, only_own: bool = False
) -> dict[str, IdenticalCall]:
    """Return the denials that stand against a job, by the names of their entries.

    A job of `chat-1/helper` can use the permits of `chat-1`, so the denials of `chat-1` stand against it too. Unless
    ``only_own`` is set, a missing conversation of the job or of a denial can be any conversation.
    """
    # Few calls have a history, so most jobs need only this one lookup.
    if not call_hash or ctx.get(_history_name(call_hash), CallHistory) is None:
        return {}
    user = get_user(caller)
    groups = _FOR_ALL, f"user:{user.id}" if user.is_authenticated else _FOR_CLAIMED
    conversations = [*accumulate(caller.correlation_id.split("/"), "{}/{}".format)] if caller.correlation_id else []
    if not only_own:
        conversations += [""] if caller.correlation_id else ["", _ANYWHERE]
    names = (_denial_name(call_hash, conversation, users) for conversation in conversations for users in groups)
    entries = {name: ctx.get(name, StandingDenial) for name in names}
    return {name: entry.call for name, entry in entries.items() if entry and entry.forget_at_ms > ctx.at_ms}


def list_inherited(ctx: GateContext, call_hash: str, ancestors: Iterable[Ancestor]) -> list[InheritedDenial]:
    """Return the denials of a call that stand for those of these ancestors that are the current agent."""
    return [
        InheritedDenial(
            # The reviewer's words may be about another user, and naming a parent must not reveal them.
            call=call if ancestor.is_verified else msgspec.structs.replace(call, reason=None),
            has_conversation=bool(_find_denials(ctx, ancestor, call_hash, only_own=True)),
        )
        for ancestor in ancestors
        if ancestor.agent_id == ctx.key
        for call in [*_find_denials(ctx, ancestor, call_hash).values()][:1]
    ]


def find_denial(ctx: GateContext, intent: Intent, job: JobEntry) -> IdenticalCall | None:
    """Return a denial that stands against a job, or None. None stands against a job that a person has approved."""
    return next(iter(_list_standing(ctx, intent, job)), None)


def _list_standing(ctx: GateContext, intent: Intent, job: JobEntry) -> list[IdenticalCall]:
    if job.approval.overrules_denials:
        return []
    return [*_find_denials(ctx, intent, job.call_hash).values(), *(denial.call for denial in job.chain.denials)]


def is_denied_at_once(ctx: GateContext, intent: Intent, job: JobEntry) -> bool:
    """Return whether an earlier denial ends a job without a new question to a reviewer."""
    if intent.ask is not None or job.approval.overrules_denials:
        return False
    is_inherited = any(denial.has_conversation for denial in job.chain.denials)
    return is_inherited or bool(_find_denials(ctx, intent, job.call_hash, only_own=True))


def list_for_reviewer(ctx: GateContext, intent: Intent, job: JobEntry) -> list[IdenticalCall]:
    """Return the identical calls that the reviewer of a job should know of. Only a standing denial has queues."""
    if not job.call_hash:
        return []
    # If the job is judged again, its own last request has just ended.
    calls = (call for call in _list_calls(ctx, job.call_hash) if call.outcome or call.job_id != intent.job_id)
    by_id = {call.request_id: msgspec.structs.replace(call, queues=[]) for call in calls}
    if standing := _list_standing(ctx, intent, job):
        denial = msgspec.structs.replace(standing[0], queues=list_denying_queues(standing))
        by_id = by_id if denial.request_id in by_id else {denial.request_id: denial, **by_id}
        by_id[denial.request_id] = denial
    return [*by_id.values()]


def list_denying_queues(calls: Iterable[IdenticalCall]) -> list[str]:
    """Return the queues whose people must approve a job to overrule the denials among these calls."""
    return sorted({queue for call in calls for queue in call.queues})


def list_denials(calls: Iterable[IdenticalCall]) -> list[str]:
    """Return the ids of the denied requests among these. A timeout never approves a request that names one."""
    return [call.request_id for call in calls if call.outcome == "denied"]


def add_request(ctx: GateContext, intent: Intent, job: JobEntry, request_id: str) -> None:
    """Remember a new request."""
    if job.call_hash:
        own = IdenticalCall(request_id=request_id, job_id=intent.job_id, at_ms=ctx.at_ms)
        _save_calls(ctx, job.call_hash, [*_list_calls(ctx, job.call_hash), own])


def record_denial(
    ctx: GateContext, intent: Intent, job: JobEntry, request_id: str, by: str, reason: str | None
) -> None:
    """Remember that a person has denied a request."""
    if not job.call_hash:
        return
    terms = job.judged.terms
    asked = () if terms is None else (terms.queue, *list_named_groups(terms.thresholds))
    denied = IdenticalCall(
        request_id=request_id,
        job_id=intent.job_id,
        at_ms=ctx.at_ms,
        outcome="denied",
        by=by,
        reason=reason and reason[:REASON_CHARS_MAX],
        queues=sorted({*asked, *job.approval.denying_queues}),
    )
    _store_denial(ctx, intent, get_conversation(intent) or "", job.call_hash, denied)
    _tell_starter(ctx, intent, job, denied, [])


def _store_denial(
    ctx: GateContext, caller: Intent | Ancestor, conversation: str, call_hash: str, denied: IdenticalCall
) -> None:
    others = (call for call in _list_calls(ctx, call_hash) if call.request_id != denied.request_id)
    _save_calls(ctx, call_hash, [*others, denied])
    user = get_user(caller)
    for users in (f"user:{user.id}", _FOR_CLAIMED) if user.is_authenticated else (_FOR_ALL,):
        for name in (conversation, _ANYWHERE) if conversation else ("",):
            _put(ctx, _denial_name(call_hash, name, users), StandingDenial(denied, _compute_expiry(ctx)))


def lift_denial(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """End the denial that stands against a job, if the reviewers who have just approved the job were shown it."""
    if job.approval.shown_denials and not job.approval.overrules_denials:
        _end_denials(ctx, intent, job.call_hash, job.approval.shown_denials)
        _tell_starter(ctx, intent, job, None, job.approval.shown_denials)


def _tell_starter(
    ctx: GateContext, intent: Intent, job: JobEntry, denied: IdenticalCall | None, lifted: list[str]
) -> None:
    if (starter := get_starter(intent)) is not None:
        change = DenialChange(starter=starter, call_hash=job.call_hash, denied=denied, lifted=lifted)
        relay_denial(ctx, ctx.key, intent.job_id, intent.ancestors, change)


def apply_change(ctx: GateContext, change: DenialChange) -> None:
    """Let what people have decided about a workflow's job count for the current agent, which has started the run."""
    if change.denied is not None and change.call_hash:  # a denied step's later payloads may be unknown
        _store_denial(ctx, change.starter, change.starter.correlation_id or "", change.call_hash, change.denied)
    _end_denials(ctx, change.starter, change.call_hash, change.lifted)


def _end_denials(ctx: GateContext, caller: Intent | Ancestor, call_hash: str, request_ids: list[str]) -> None:
    for name, denial in _find_denials(ctx, caller, call_hash).items():
        if denial.request_id in request_ids:
            # It expires now instead of being deleted, because `_put` queues only a new entry for deletion.
            ctx.put(name, StandingDenial(denial, ctx.at_ms))


def _list_calls(ctx: GateContext, call_hash: str) -> list[IdenticalCall]:
    """Return the identical calls that still wait, or were denied within the idempotency window."""
    history = ctx.get(_history_name(call_hash), CallHistory)
    window_ms = _compute_expiry(ctx) - ctx.at_ms

    def is_current(call: IdenticalCall) -> bool:
        if call.outcome is not None:
            return call.at_ms + window_ms > ctx.at_ms
        other = load_job(ctx, call.job_id)
        return other is not None and other.phase == "asked" and other.approval.request_id == call.request_id

    return [] if history is None else [call for call in history.calls if is_current(call)]


def _save_calls(ctx: GateContext, call_hash: str, calls: list[IdenticalCall]) -> None:
    waiting = [call for call in calls if call.outcome is None][-CALLS_MAX:]
    denied = [call for call in calls if call.outcome is not None][-CALLS_MAX:]
    _put(ctx, _history_name(call_hash), CallHistory([*denied, *waiting], _compute_expiry(ctx)))


def _put(ctx: GateContext, name: str, entry: CallHistory | StandingDenial) -> None:
    ctx.put_expiring(name, entry, queue=_QUEUE, new=ctx.get(name, type(entry)) is None)


def _compute_expiry(ctx: GateContext) -> int:
    expiry_ms: int = ctx.at_ms + ctx.control.settings.idempotency_window_sec * 1000
    return expiry_ms
