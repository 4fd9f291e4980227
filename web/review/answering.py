"""The forms of a request: do what the button says, then show the outcome on the next page."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from starlette.responses import Response

from sluicegate.clients.desk.request import Request, VerdictAnswer
from sluicegate.schemas.errors import BadInput
from sluicegate.web.access.limits import PREFIX
from sluicegate.web.review import request_page
from sluicegate.web.review.actions import ACTIONS, ANSWER_SEC_MAX, EDIT, act, said_in_form
from sluicegate.web.site import words
from sluicegate.web.site.visits import Notice, Refusal, Visit


def answer(visit: Visit) -> Response:
    """Do what a button says. A form with an error comes back as it was typed, with the error."""
    word = visit.place("word")
    if word not in ACTIONS:
        raise Refusal(HTTPStatus.NOT_FOUND, f"unknown action `{word}`")
    request = request_page.found(visit, visit.place("request_id"))
    try:
        request, said = act(visit, word, said_in_form(visit, request, word))
    except BadInput as error:
        notice = Notice(words.sentence(str(error)), "bad")
        return request_page.page(visit, request, status=HTTPStatus.BAD_REQUEST, notice=notice, given=_given(visit))
    return _said(visit, word, request, said)


def _said(visit: Visit, word: str, request: Request, said: VerdictAnswer) -> Response:
    action, here = ACTIONS[word], f"/requests/{request.request_id}"
    if said.status == "unanswered":
        text = "Sluicegate has not answered yet. Your decision is saved and will be processed."
        return visit.go(here, Notice(text, "bad"))
    if said.status == "refused":
        return visit.go(here, Notice(refused(visit, said), "bad"))
    if not action.ends:
        return visit.go(here, Notice(f"{action.done}."))
    what = f"{action.done}: {request.agent_id}, {request.topic}."
    if said.still_needed:
        return visit.go("/", Notice(f"{what} One more approval is needed."))
    return visit.go("/", Notice(what))


def refused(visit: Visit, said: VerdictAnswer) -> str:
    """Why an answer did not count, and who was first."""
    if said.winner:
        first = visit.policy.name_of(said.winner.removeprefix("person/"))
        took_sec = (visit.now_ms - (said.winner_at_ms or visit.now_ms)) / 1000
        return f"{first} decided first, {words.lasting(took_sec)} ago. Your answer did not count."
    return words.sentence(said.message)


def _given(visit: Visit) -> dict[str, Any]:
    """The values of a form, for the page that shows it again."""
    form = visit.form
    plain: dict[str, Any] = {
        name: values[-1] for name, values in form.items() if not name.startswith((PREFIX, EDIT)) and name != "token"
    }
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
    if shown_ms.isdigit():
        request_page.look(visit, visit.place("request_id"), int(shown_ms))
    return Response(status_code=HTTPStatus.NO_CONTENT)
