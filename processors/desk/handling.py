"""What people do with a request besides deciding it: claim, release, hand over, snooze, extend, escalate, ask. Pure.

Pages and oversight search for work and propose an action. The desk only checks whether it is allowed, one action after
the other: if two people claim a request at once, the second is told who was first.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgspec

from sluicegate.processors.desk.resolve import escalate, refuse, signed
from sluicegate.processors.desk.rights import Fault, place_of, room_fault, somebody_may
from sluicegate.processors.desk.state import (
    LEASE_MS,
    DeskTurn,
    Open,
    depends_much,
    duty_of,
    entry_name,
    entry_of,
    let_go,
    request_of,
    save_duty,
    timer_name,
)
from sluicegate.processors.desk.verdicts import places
from sluicegate.schemas.events import ApprovalRequest, Handled, Handling, HandlingWord, Question
from sluicegate.schemas.ids import derived_id

NOTE_CHARS_MAX: Final = 4_000
QUESTIONS_MAX: Final = 10
"""How many questions people may ask the agent about one request."""


class Done(msgspec.Struct, frozen=True):
    """The action was done. ``until_ms`` is the new end of a claim, snooze or deadline."""

    until_ms: int | None = None


class Doing(msgspec.Struct, frozen=True):
    """One action on an open request: who does what."""

    turn: DeskTurn
    event: Handling
    entry: Open
    request: ApprovalRequest
    who: str
    """The person's id, or the name of the program."""
    key_id: str


def on_handling(turn: DeskTurn, event: Handling) -> None:
    """Carry out an action on a request, or refuse it with the reason."""
    entry = entry_of(turn, event.request_id)
    kind = _SAID_BY.get(event.word, "person")
    wrong = f"`{event.word}` must be signed by {_NAMES[kind]}"
    principal, code, message = signed(turn, event.desk, kind, wrong, "a request")
    if code is not None or principal is None:
        key_id = None if principal is None else principal.key_id
        authenticated = principal is not None
        refuse(turn, event.word, event.handling_id, code or "", message, entry, key_id, authenticated=authenticated)
        return
    found = _do(turn, event, entry, principal.id, principal.key_id)
    if isinstance(found, tuple):
        refuse(turn, event.word, event.handling_id, *found, entry, principal.key_id)
        return
    turn.journal(
        Handled,
        request_id=event.request_id,
        job_id=entry.job_id if entry else "",
        handling_id=event.handling_id,
        word=event.word,
        by=principal.key_id,
        to=event.to,
        note=event.note,
        until_ms=found.until_ms,
        shown_ms=event.shown_ms,
        whole=event.whole,
        queue=entry.queue if entry else "",
    )


def _do(turn: DeskTurn, event: Handling, entry: Open | None, who: str, key_id: str) -> Done | Fault:
    if len(event.note or "") > NOTE_CHARS_MAX:
        return "too_long", f"a note has at most {NOTE_CHARS_MAX} characters"
    if event.word == "look":
        if event.whole and entry is not None and entry.outcome is None and who not in entry.shown_to:
            entry.shown_to = [*entry.shown_to, who]
            turn.put(entry_name(event.request_id), entry)
        return Done()  # a request can still be read when it has ended, and when the desk has forgotten it
    if entry is None:
        return "unknown_request", f"there is no request `{event.request_id}`; list the open requests"
    if entry.outcome is not None:
        return "already_resolved", f"already {entry.outcome} by `{entry.by or 'the deadline'}`"
    request = request_of(turn, entry)
    if turn.record.timestamp_ms >= entry.expires_at_ms:
        return "expired", "the deadline has passed; look at the outcome in a moment"
    return _WORDS[event.word](Doing(turn, event, entry, request, who, key_id))


def _save(doing: Doing) -> None:
    doing.turn.put(entry_name(doing.request.request_id), doing.entry)


def _allowed(doing: Doing) -> Fault | None:
    """Why a person may not act on this request, or None."""
    turn, who = doing.turn, doing.who
    place = place_of(turn, doing.entry, doing.request, who, duty_of(turn, who))
    return place if isinstance(place, tuple) else None


def _take(doing: Doing, person: str) -> Done | Fault:
    """Let a person hold the request for a while."""
    turn, entry, request = doing.turn, doing.entry, doing.request
    duty = duty_of(turn, person)
    place = place_of(turn, entry, request, person, duty)
    if isinstance(place, tuple):
        return place
    fault = room_fault(turn, request.request_id, entry, person, duty, places(turn, entry, request))
    if fault is not None:
        return fault
    until_ms = turn.at_ms + LEASE_MS
    entry.claims = {**entry.held_by(turn.at_ms), person: until_ms}
    duty.claims = {**duty.claims, request.request_id: until_ms}
    save_duty(turn, person, duty)
    _save(doing)
    return Done(until_ms)


def _release(doing: Doing) -> Done | Fault:
    holder = doing.event.to or doing.who
    if holder != doing.who and not doing.turn.control.desk.is_lead(doing.who):
        return "not_yours", f"`{holder}` holds this request; only they or a lead can release it"
    if holder not in doing.entry.held_by(doing.turn.at_ms):
        return "not_held", f"`{holder}` does not hold this request"
    let_go(doing.turn, doing.request.request_id, doing.entry, holder)
    _save(doing)
    return Done()


def _hand_over(doing: Doing) -> Done | Fault:
    """Hand a request over to a person who may decide it and has capacity."""
    turn, entry, to = doing.turn, doing.entry, doing.event.to
    held = entry.held_by(turn.at_ms)
    if to is None or to == doing.who:
        return "no_person", "name the person to hand it over to"
    if doing.who not in held and not turn.control.desk.is_lead(doing.who):
        return "not_held", "you do not hold this request; claim it first, or ask a lead to hand it over"
    before = doing.who if doing.who in held else next(iter(held), None)
    if before is not None:
        let_go(turn, doing.request.request_id, entry, before)
    found = _take(doing, to)
    if isinstance(found, tuple):
        if before is not None:  # undo: the person who held it holds it again
            entry.claims = held
            duty = duty_of(turn, before)
            duty.claims = {**duty.claims, doing.request.request_id: held[before]}
            save_duty(turn, before, duty)
        return found[0], f"`{to}`: {found[1]}"
    return found


def _snooze(doing: Doing) -> Done | Fault:
    until_ms = doing.event.until_ms or 0
    if not doing.turn.at_ms < until_ms < doing.entry.expires_at_ms:
        return "bad_until", "set a time between now and the deadline"
    fault = _allowed(doing)
    if fault is None:
        let_go(doing.turn, doing.request.request_id, doing.entry, doing.who)
        _save(doing)
    return fault or Done(until_ms)


def _extend(doing: Doing) -> Done | Fault:
    turn, entry, until_ms = doing.turn, doing.entry, doing.event.until_ms or 0
    fault = _allowed(doing)
    if fault is not None:
        return fault
    if not entry.expires_at_ms < until_ms <= entry.latest_ms:
        left_sec = max(0, entry.latest_ms - entry.expires_at_ms) // 1000
        return "beyond_extension", f"the deadline can be extended by at most {left_sec} s more"
    entry.expires_at_ms = until_ms
    _save(doing)
    turn.arm(timer_name(doing.request.request_id), entry.wakes_at_ms)
    return Done(until_ms)


def _escalate(doing: Doing) -> Done | Fault:
    turn, entry, request = doing.turn, doing.entry, doing.request
    fault = _allowed(doing)
    queue = request.escalates_to or turn.control.desk.above(entry.queue)
    if fault is not None:
        return fault
    if queue is None or queue == entry.queue:
        return "top_of_ladder", f"there is no queue above `{entry.queue}`; hand it over to a person"
    let_go(turn, request.request_id, entry, doing.who)
    escalate(turn, request, entry, queue, doing.key_id, doing.event.note)
    return Done()


def _ask(doing: Doing) -> Done | Fault:
    """Ask the agent a question, through the gate. The deadline stays."""
    turn, event, request = doing.turn, doing.event, doing.request
    fault = _allowed(doing)
    if fault is not None:
        return fault
    if request.origin != "gate" or request.kind not in ("intent", "lost_attempt"):
        return "nobody_to_ask", "no agent can answer questions about this request"
    if not (event.note or "").strip():
        return "no_question", "the question is empty; write one"
    if doing.entry.questions >= QUESTIONS_MAX:
        return "too_many_questions", f"{QUESTIONS_MAX} questions were asked already; decide with what you know"
    doing.entry.questions += 1
    _save(doing)
    question_id = derived_id("question", request.request_id, doing.entry.questions)
    question = Question(
        question_id=question_id,
        request_id=request.request_id,
        origin=request.origin,
        job_id=request.job_id,
        agent_id=request.agent_id,
        text=event.note or "",
    )
    turn.send("approval.resolutions", request.reply_key, question, question_id)
    return Done()


def _move(doing: Doing) -> Done | Fault:
    """Move a request to another queue, if nobody holds it and somebody there may decide it."""
    turn, entry, queue = doing.turn, doing.entry, doing.event.to
    terms = turn.control.desk
    if not terms.auto_rebalance:
        return "not_balanced", "`reviewers.yaml` does not allow moving requests between queues"
    if queue is None or queue not in terms.queues or queue == entry.queue:
        return "unknown_queue", f"`{queue or ''}` is not another queue in reviewers.yaml"
    if depends_much(doing.request):
        return "tier_high", "high-risk requests stay in their queue"
    if entry.held_by(turn.at_ms) or entry.second_look:
        return "claimed", "somebody has claimed it"
    moved = msgspec.structs.replace(entry, queues=[*[each for each in entry.queues if each != queue], queue])
    served = any(terms.serves(person.id, queue, entry.queues[0]) for person in terms.people)
    if not served or not somebody_may(turn, moved, doing.request):
        return "nobody_may_take", f"nobody in queue `{queue}` may decide it"
    entry.queues = moved.queues
    _save(doing)
    return Done()


def _recommend(doing: Doing) -> Done | Fault:
    return Done() if (doing.event.note or "").strip() else ("no_note", "write what you recommend and why")


_WORDS: Final[dict[HandlingWord, Callable[[Doing], Done | Fault]]] = {
    "claim": lambda doing: _take(doing, doing.who),
    "release": _release,
    "hand_over": _hand_over,
    "snooze": _snooze,
    "extend": _extend,
    "escalate": _escalate,
    "ask": _ask,
    "move": _move,
    "recommend": _recommend,
}
_SAID_BY: Final[dict[HandlingWord, Any]] = {"move": "oversight", "recommend": "monitor"}
_NAMES: Final = {"person": "an enrolled person", "oversight": "oversight", "monitor": "a monitor"}
