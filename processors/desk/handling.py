"""Handle what people do with a request besides deciding it, such as claiming, snoozing or escalating it. Pure.

A *claim* is a reviewer's temporary lock on a request, so that two people do not work on it unknowingly. The desk does
not assign work. Reviewers and oversight propose an action, and the desk checks the actions one at a time. If Ana and
Ben claim at the same moment a request that needs one approval:

    Ana's claim arrives first   Handled(action="claim")
    Ben's claim arrives next    Refused(code="claimed"), with a message that names Ana

`_ACTION_HANDLERS`, at the end of this file, lists the actions that need an open request. Only oversight may `move` a
request, and only a monitor may `recommend`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgspec

from sluicegate.processors.desk.eligibility import Fault, check_capacity, has_eligible_reviewer, resolve_voter
from sluicegate.processors.desk.resolve import escalate, refuse, verify_signer
from sluicegate.processors.desk.staffing import is_blocked_by_claim
from sluicegate.processors.desk.state import (
    LEASE_MS,
    DeskContext,
    RequestEntry,
    decode_request,
    entry_name,
    is_high_risk,
    load_duty,
    load_entry,
    release_claim,
    save_duty,
    timer_name,
)
from sluicegate.processors.desk.verdicts import count_claim_slots
from sluicegate.schemas.events import ApprovalRequest, Handled, Handling, HandlingAction, Question
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import RESOLUTIONS

NOTE_CHARS_MAX: Final = 4_000
QUESTIONS_MAX: Final = 10
"""How many questions people may ask the agent about one request."""


class ActionResult(msgspec.Struct, frozen=True):
    """The result of a successful action. ``until_ms`` is the new end of a claim, snooze or deadline."""

    until_ms: int | None = None


class RequestAction(msgspec.Struct, frozen=True):
    """One action on an open request: who does what."""

    ctx: DeskContext
    event: Handling
    entry: RequestEntry
    request: ApprovalRequest
    actor: str
    """The person's id, or the name of the program."""
    key_id: str


def on_handling(ctx: DeskContext, event: Handling) -> None:
    """Carry out an action on a request, or refuse it with the reason."""
    entry = load_entry(ctx, event.request_id)
    kind = _SIGNER_KINDS.get(event.action, "person")
    wrong_signer_message = f"`{event.action}` must be signed by {_SIGNER_DESCRIPTIONS[kind]}"
    principal, code, message = verify_signer(ctx, event, event.desk, kind, wrong_signer_message, "a request")
    if code is not None or principal is None:
        key_id = None if principal is None else principal.key_id
        authenticated = principal is not None
        refuse(ctx, event.action, event.handling_id, code or "", message, entry, key_id, authenticated=authenticated)
        return
    result = _run_action(ctx, event, entry, principal.id, principal.key_id)
    if isinstance(result, tuple):
        refuse(ctx, event.action, event.handling_id, *result, entry, principal.key_id)
        return
    ctx.journal(
        Handled,
        request_id=event.request_id,
        job_id=entry.job_id if entry else "",
        handling_id=event.handling_id,
        action=event.action,
        by=principal.key_id,
        to=event.to,
        note=event.note,
        until_ms=result.until_ms,
        shown_ms=event.shown_ms,
        whole=event.whole,
        queue=entry.queue if entry else "",
    )


def _run_action(
    ctx: DeskContext, event: Handling, entry: RequestEntry | None, actor: str, key_id: str
) -> ActionResult | Fault:
    """Do the checks that all actions share, and then call the action's own handler."""
    if len(event.note or "") > NOTE_CHARS_MAX:
        return "too_long", f"a note has at most {NOTE_CHARS_MAX} characters"
    if event.action == "look":
        if event.whole and entry is not None and entry.outcome is None and actor not in entry.shown_to:
            entry.shown_to = [*entry.shown_to, actor]
            ctx.put(entry_name(event.request_id), entry)
        return ActionResult()  # a request can still be read when it has ended, and when its entry was deleted
    if entry is None:
        return "unknown_request", f"there is no request `{event.request_id}`; list the open requests"
    if entry.outcome is not None:
        return "already_resolved", entry.describe_end()
    request = decode_request(ctx, entry)
    if ctx.record.timestamp_ms >= entry.expires_at_ms:
        return "expired", "the deadline has passed; look at the outcome in a moment"
    return _ACTION_HANDLERS[event.action](RequestAction(ctx, event, entry, request, actor, key_id))


def _save(action: RequestAction) -> None:
    action.ctx.put(entry_name(action.request.request_id), action.entry)


def _check_eligibility(action: RequestAction) -> Fault | None:
    """Return why the person may not act on this request, or None."""
    ctx, actor = action.ctx, action.actor
    voter = resolve_voter(ctx, action.entry, action.request, actor, load_duty(ctx, actor))
    return voter if isinstance(voter, tuple) else None


def _claim(action: RequestAction, person: str) -> ActionResult | Fault:
    """Claim the request for a person, for the length of a lease."""
    ctx, entry, request = action.ctx, action.entry, action.request
    duty = load_duty(ctx, person)
    voter = resolve_voter(ctx, entry, request, person, duty)
    if isinstance(voter, tuple):
        return voter
    fault = check_capacity(ctx, request.request_id, entry, person, duty, count_claim_slots(ctx, entry, request))
    if fault is not None:
        return fault
    until_ms = ctx.at_ms + LEASE_MS
    entry.claims = {**entry.get_holders(ctx.at_ms), person: until_ms}
    duty.claims = {**duty.claims, request.request_id: until_ms}
    save_duty(ctx, person, duty)
    _save(action)
    return ActionResult(until_ms)


def _release(action: RequestAction) -> ActionResult | Fault:
    """End a claim. A lead may also end another person's claim."""
    holder = action.event.to or action.actor
    if holder != action.actor and not action.ctx.control.desk.is_lead(action.actor):
        return "not_yours", f"`{holder}` holds this request; only they or a lead can release it"
    if holder not in action.entry.get_holders(action.ctx.at_ms):
        return "not_held", f"`{holder}` does not hold this request"
    release_claim(action.ctx, action.request.request_id, action.entry, holder)
    _save(action)
    return ActionResult()


def _hand_over(action: RequestAction) -> ActionResult | Fault:
    """Hand a request over to a person who may decide it and has capacity."""
    ctx, entry, to = action.ctx, action.entry, action.event.to
    claims = entry.get_holders(ctx.at_ms)
    if to is None or to == action.actor:
        return "no_person", "name the person to hand it over to"
    if action.actor not in claims and not ctx.control.desk.is_lead(action.actor):
        return "not_held", "you do not hold this request; claim it first, or ask a lead to hand it over"
    previous_holder = action.actor if action.actor in claims else next(iter(claims), None)
    if previous_holder is not None:
        release_claim(ctx, action.request.request_id, entry, previous_holder)
    result = _claim(action, to)
    if isinstance(result, tuple):
        if previous_holder is not None:  # undo: the person who held it holds it again
            entry.claims = claims
            duty = load_duty(ctx, previous_holder)
            duty.claims = {**duty.claims, action.request.request_id: claims[previous_holder]}
            save_duty(ctx, previous_holder, duty)
        return result[0], f"`{to}`: {result[1]}"
    return result


def _snooze(action: RequestAction) -> ActionResult | Fault:
    """Release the person's claim. The desk only journals the end of the snooze, and does not store it."""
    until_ms = action.event.until_ms or 0
    if not action.ctx.at_ms < until_ms < action.entry.expires_at_ms:
        return "bad_until", "set a time between now and the deadline"
    fault = _check_eligibility(action)
    if fault is None:
        release_claim(action.ctx, action.request.request_id, action.entry, action.actor)
        _save(action)
    return fault or ActionResult(until_ms)


def _extend(action: RequestAction) -> ActionResult | Fault:
    """Postpone the deadline, as far as the request allows."""
    ctx, entry = action.ctx, action.entry
    until_ms = action.event.until_ms or 0
    fault = _check_eligibility(action)
    if fault is not None:
        return fault
    if not entry.expires_at_ms < until_ms <= entry.latest_ms:
        left_sec = max(0, entry.latest_ms - entry.expires_at_ms) // 1000
        return "beyond_extension", f"the deadline can be extended by at most {left_sec} s more"
    entry.expires_at_ms = until_ms
    _save(action)
    ctx.set_timer(timer_name(action.request.request_id), entry.timer_at_ms)
    return ActionResult(until_ms)


def _escalate(action: RequestAction) -> ActionResult | Fault:
    """Send the request to its escalation queue, and release the person's claim."""
    ctx, entry, request = action.ctx, action.entry, action.request
    fault = _check_eligibility(action)
    queue = request.escalates_to or ctx.control.desk.get_escalation_queue(entry.queue)
    if fault is not None:
        return fault
    if queue is None or queue == entry.queue:
        return "top_of_ladder", f"there is no queue above `{entry.queue}`; hand it over to a person"
    release_claim(ctx, request.request_id, entry, action.actor)
    escalate(ctx, request, entry, queue, action.key_id, action.event.note)
    return ActionResult()


def _ask(action: RequestAction) -> ActionResult | Fault:
    """Ask the agent a question, through the gate. The deadline stays."""
    ctx, event, request = action.ctx, action.event, action.request
    fault = _check_eligibility(action)
    if fault is not None:
        return fault
    if request.origin != "gate" or request.kind not in ("intent", "lost_attempt"):
        return "nobody_to_ask", "no agent can answer questions about this request"
    if not (event.note or "").strip():
        return "no_question", "the question is empty; write one"
    if action.entry.questions >= QUESTIONS_MAX:
        return "too_many_questions", f"{QUESTIONS_MAX} questions were asked already; decide with what you know"
    action.entry.questions += 1
    _save(action)
    question_id = derive_id("question", request.request_id, action.entry.questions)
    question = Question(
        question_id=question_id,
        request_id=request.request_id,
        origin=request.origin,
        job_id=request.job_id,
        agent_id=request.agent_id,
        text=event.note or "",
    )
    if action.entry.probe is None:
        ctx.send(RESOLUTIONS, request.reply_key, question, question_id)
    return ActionResult()


def _move(action: RequestAction) -> ActionResult | Fault:
    """Move a request to another queue, if nobody holds it and somebody there may decide it."""
    ctx, entry, queue = action.ctx, action.entry, action.event.to
    terms = ctx.control.desk
    if not terms.auto_rebalance:
        return "not_balanced", "`reviewers.yaml` does not allow moving requests between queues"
    if queue is None or queue not in terms.queues or queue == entry.queue:
        return "unknown_queue", f"`{queue or ''}` is not another queue in reviewers.yaml"
    if is_high_risk(action.request):
        # Otherwise an agent could flood a queue to choose who decides.
        return "tier_high", "high-risk requests stay in their queue"
    if is_blocked_by_claim(ctx, entry, action.request):
        return "nobody_may_take", "its agent has named its reviewer as a party, which must not bring in other people"
    if entry.get_holders(ctx.at_ms) or entry.in_second_review:
        return "claimed", "somebody has claimed it"
    earlier_queues = [name for name in entry.queues if name != queue]
    moved = msgspec.structs.replace(entry, queues=[*earlier_queues, queue])
    is_staffed = any(terms.can_serve(person.id, queue, entry.queues[0]) for person in terms.people)
    if not is_staffed or not has_eligible_reviewer(ctx, moved, action.request):
        return "nobody_may_take", f"nobody in queue `{queue}` may decide it"
    entry.queues = moved.queues
    _save(action)
    return ActionResult()


def _recommend(action: RequestAction) -> ActionResult | Fault:
    """Accept a monitor's recommendation. It is only journaled, and decides nothing."""
    return ActionResult() if (action.event.note or "").strip() else ("no_note", "write what you recommend and why")


_ACTION_HANDLERS: Final[dict[HandlingAction, Callable[[RequestAction], ActionResult | Fault]]] = {
    "claim": lambda action: _claim(action, action.actor),
    "release": _release,
    "hand_over": _hand_over,
    "snooze": _snooze,
    "extend": _extend,
    "escalate": _escalate,
    "ask": _ask,
    "move": _move,
    "recommend": _recommend,
}
_SIGNER_KINDS: Final[dict[HandlingAction, Any]] = {"move": "oversight", "recommend": "monitor"}
_SIGNER_DESCRIPTIONS: Final = {"person": "an enrolled person", "oversight": "oversight", "monitor": "a monitor"}
