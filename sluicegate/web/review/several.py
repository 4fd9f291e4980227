"""Several requests answered at once: each gets its own verdict, and the desk checks each."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final, Literal

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import Request, VerdictAnswer
from sluicegate.clients.reviewer import BATCH_MAX
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput
from sluicegate.web.review import queue_page, request_page, sending
from sluicegate.web.review.actions import ANSWER_SEC_MAX
from sluicegate.web.review.limits import limits_of
from sluicegate.web.review.payloads import laid_out
from sluicegate.web.site import words
from sluicegate.web.site.language import _
from sluicegate.web.site.visits import Notice, Visit

SHOWN_MAX: Final = 20
"""How many requests one page shows in full."""


class Several(msgspec.Struct, forbid_unknown_fields=True):
    """One answer to several requests. To approve, they must be of one kind and none may be high-risk."""

    word: Literal["approve", "deny"]
    ids: list[str]
    reason: str


class Seen(msgspec.Struct):
    """Which requests a page showed in full, to whom and when. The form carries it, signed."""

    person: str
    ids: list[str]
    at_ms: int


def _checked(visit: Visit, said: Several) -> list[Request]:
    if not 0 < len(said.ids) <= BATCH_MAX:
        raise BadInput(_("select 1 to {most} requests", most=BATCH_MAX))
    if not said.reason.strip():
        raise BadInput(_("enter a reason; it is recorded with each request"))
    found = [request_page.found(visit, each) for each in said.ids]
    if said.word == "approve" and any(map(request_page.hidden, found)):
        raise BadInput(
            _("you cannot see one of these requests in full, so it cannot be approved; deselect it or deny it")
        )
    return found


def decide(visit: Visit, said: Several) -> list[VerdictAnswer]:
    """Answer them all at once. Raises BadInput, before anything is sent, if they cannot be answered together."""
    hand = visit.world.hand(visit.me.id)
    _checked(visit, said)
    many = hand.approve_many if said.word == "approve" else hand.deny_many
    return many(said.ids, said.reason, ANSWER_SEC_MAX)


def show(visit: Visit) -> Response:
    """The requests named by `id`, or those that are `like` one, each in full."""
    names = visit.request.query_params.getlist("id")
    if visit.asked("like"):
        first, queue = request_page.found(visit, visit.asked("like")), queue_page.undecided(visit)
        names = [each.request_id for each in (first, *queue.mine, *queue.open) if request_page.alike(first, each)]
    last = next((each for each in visit.world.outbox.all(visit.me.id) if list(each.request_ids) == names), None)
    return _page(visit, names, last.given.get("reason", "") if last else "")


def _page(visit: Visit, names: list[str], reason: str, fault: str = "") -> Response:
    names = list(dict.fromkeys(names))
    shown: list[Request] = []
    room = request_page.TEXT_CHARS_MAX
    for name in names[:SHOWN_MAX]:
        request = request_page.found(visit, name)
        room -= 0 if request_page.hidden(request) else request_page.length(request)
        if room < 0:
            break
        shown.append(request)
    whole = [each.request_id for each in shown if each.outcome is None and not request_page.hidden(each)]
    before = _seen(visit)
    for request in shown:
        request_page.record_look(
            visit, request, whole=not request_page.hidden(request), once=request.request_id in before.ids
        )
    return visit.page(
        "several.html",
        status=HTTPStatus.BAD_REQUEST if fault else HTTPStatus.OK,
        notice=Notice(fault, "bad") if fault else visit.notice,
        items=list(map(queue_page.proposals(visit).item, shown)),
        left_out=len(names) - len(shown),
        ticked=set(visit.form.get("id", ())) & set(before.ids),
        seen=visit.world.sessions.sealed("seen", msgspec.json.encode(Seen(visit.me.id, whole, before.at_ms))),
        reason=reason,
        room=_room(visit),
        why_hidden=request_page.hidden,
        limits_of=lambda request: limits_of(request.constraints, visit.policy.compiled.constraint_types)[0],
        laid_out=laid_out,
        kept=queue_page.filters(visit),
    )


def _seen(visit: Visit) -> Seen:
    content = visit.world.sessions.opened("seen", visit.field("seen"))
    found = None if content is None else from_json(content, Seen)
    return found if found is not None and found.person == visit.me.id else Seen(visit.me.id, [], visit.now_ms)


def _room(visit: Visit) -> int | None:
    """How many approvals are left before the desk gives them a break; None if there is no such limit."""
    record, most = visit.world.desk.record(visit.me.id), visit.policy.desk.rests_after_approvals
    if record.rests_until_ms:
        return 0
    return None if most is None else max(1, most - record.approvals_in_a_row)


def answer(visit: Visit) -> Response:
    """The forms below the queue and below several requests. After an error they are shown with what was typed."""
    names, reason, seen = list(dict.fromkeys(visit.form.get("id", []))), visit.field("reason"), _seen(visit)
    word = visit.field("word")
    if word not in ("approve", "deny"):
        if reason or not 0 < len(names) <= BATCH_MAX:
            return _page(visit, names, reason)
        return visit.go(words.address(names))
    try:
        _hold(visit, Several("approve" if word == "approve" else "deny", names, reason), seen)
    except BadInput as error:
        return _page(visit, [*seen.ids, *names], reason, words.sentence(str(error)))
    if seen.ids:  # they shared one screen, so they share its time
        request_page.look(visit, seen.ids, max(0, visit.now_ms - seen.at_ms) // len(seen.ids))
    return visit.go(f"/{queue_page.filters(visit)}")


def _hold(visit: Visit, said: Several, seen: Seen) -> None:
    found, hand, room = _checked(visit, said), visit.world.hand(visit.me.id), _room(visit)
    if said.word == "approve":
        if not set(said.ids) <= set(seen.ids):
            raise BadInput(_("read each request below, and tick it, before you approve it"))
        if not all(request_page.alike(found[0], each) for each in found):
            raise BadInput(_("to be approved together, requests need the same topic and rules, and no high risk"))
        if room is not None and len(found) > room:
            raise BadInput(_("approvals left before your break: {count}; select no more than that", count=room))

    def send() -> list[VerdictAnswer]:
        if said.word == "deny":
            return hand.deny_many(said.ids, said.reason, ANSWER_SEC_MAX)
        return hand.approve_many(said.ids, said.reason, ANSWER_SEC_MAX, summary_only=False)

    sending.hold(visit, found, said.word, {"reason": said.reason}, send)
