"""The forms of a request: do what the button says, then show the outcome on the next page."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from starlette.responses import Response

from sluicegate.clients.desk.request import Request
from sluicegate.schemas.errors import BadInput
from sluicegate.web.review import request_page, sending
from sluicegate.web.review.actions import ACTIONS, ANSWER_SEC_MAX, EDIT, act, check, said_in_form
from sluicegate.web.review.limits import PREFIX
from sluicegate.web.review.queue_page import filters
from sluicegate.web.site import words
from sluicegate.web.site.language import _
from sluicegate.web.site.visits import Notice, Refusal, Visit


def answer(visit: Visit) -> Response:
    """Do what a button says. A form with an error comes back as it was typed, with the error."""
    word = visit.place("word")
    if word not in ACTIONS:
        raise Refusal(HTTPStatus.NOT_FOUND, _("unknown action `{word}`", word=word))
    request = request_page.found(visit, visit.place("request_id"))
    try:
        said = said_in_form(visit, request, word)
        if word in words.DECISIONS:
            return _decide(visit, request, word, said)
        answered = act(visit, word, said)[1]
    except BadInput as error:
        return _again(visit, request, words.sentence(str(error)))
    if visit.is_part:  # the script renews a claim
        return Response(status_code=HTTPStatus.NO_CONTENT)
    if answered.status == "refused":
        return _again(visit, request, words.refusal(answered, ""))
    notice = Notice(f"{_(ACTIONS[word].done)}.")
    if answered.status == "unanswered":
        notice = Notice(_("Sluicegate has not answered yet. What you sent is saved and will be processed."), "bad")
    return visit.go(f"/requests/{request.request_id}{filters(visit)}", notice)


def _again(visit: Visit, request: Request, why: str) -> Response:
    given = {**_given(visit), "word": visit.place("word")}
    return request_page.page(visit, request, status=HTTPStatus.BAD_REQUEST, notice=Notice(why, "bad"), given=given)


def _decide(visit: Visit, request: Request, word: str, said: Any) -> Response:
    action, me = ACTIONS[word], visit.me.id
    check(visit, request, word, said)
    if action.approves and visit.world.desk.record(me).rests_until_ms and not request.held_by(me):
        return _again(visit, request, _(words.RESTING))
    hand = visit.world.hand(me)
    outgoing = sending.hold(visit, [request], word, _given(visit), lambda: [action.do(hand, request, said)])
    if outgoing.state == "refused":
        return visit.go(f"/requests/{request.request_id}{filters(visit)}")
    # The ten seconds are no reading time. The script reports that time itself, and leaves this field out.
    opened_ms = visit.field("opened_ms")
    if outgoing.state == "waiting" and request_page.NUMBER.fullmatch(opened_ms):
        request_page.look(visit, [request.request_id], max(0, visit.now_ms - int(opened_ms)))
    return visit.go(f"/{filters(visit)}")


def _given(visit: Visit) -> dict[str, Any]:
    """The values of a form, for the page that shows it again."""
    form = visit.form
    plain = {name: form[name][-1] for name in request_page.FIELDS if name in form}
    limits: dict[str, Any] = {name: [] for name in form.get("listed", ())}
    for name, values in form.items():
        if name.startswith(PREFIX) and values[-1]:
            key = name.removeprefix(PREFIX)
            limits[key] = values if key in limits else values[-1]
    edits = {
        name.removeprefix(EDIT): values[-1] for name, values in form.items() if name.startswith(EDIT) and values[-1]
    }
    return {**plain, "limits": limits, "edits": edits}


def viewed(visit: Visit) -> Response:
    """Show a held output unmasked, once the desk has recorded that."""
    request = request_page.found(visit, visit.place("request_id"))
    raw = visit.world.hand(visit.me.id).view(request.request_id, ANSWER_SEC_MAX)
    return request_page.page(visit, request, raw=raw)


def looked(visit: Visit) -> Response:
    """Record how long a request was on the screen, as the page's script says."""
    shown_ms = visit.field("shown_ms")
    if request_page.NUMBER.fullmatch(shown_ms):
        request_page.look(visit, [visit.place("request_id")], int(shown_ms))
    return Response(status_code=HTTPStatus.NO_CONTENT)
