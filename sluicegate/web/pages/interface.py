"""The JSON API, with the same rights as the pages, and its OpenAPI document, made from the table of routes.

Send `Authorization: Bearer TOKEN` with your login token. The page's own script sends its session cookie and form token.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from http import HTTPStatus
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import Request, VerdictAnswer
from sluicegate.policies.authoring.explain import Explanation
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.schemas.codec import converted
from sluicegate.streams.views.reviewers import ReviewerRecord
from sluicegate.web.jobs import job_page, list_page
from sluicegate.web.pages import control_pages, people_pages
from sluicegate.web.pages.figures import Load, QueueLoad, Wait
from sluicegate.web.pages.people_pages import DutyChange
from sluicegate.web.policy.playground import tried
from sluicegate.web.review import queue_page, request_page, several
from sluicegate.web.review.actions import ACTIONS, act
from sluicegate.web.site.visits import Refusal, Visit, Way
from sluicegate.web.site.world import Obeyed, Switched

PREFIX: Final = "/api"


class Me(msgspec.Struct):
    """Who is logged in, and their rights."""

    id: str
    name: str
    rights: list[str]
    queues: list[str]
    record: ReviewerRecord


class Shown(msgspec.Struct):
    """One request in full. ``hidden`` says why it cannot be approved here; empty if it can."""

    request: Request
    hidden: str
    similar: list[Request]


class Board(msgspec.Struct):
    """The figures of the board."""

    waiting: int
    waits: list[Wait]
    queues: list[QueueLoad]
    people: list[Load]
    second_reviews: int
    disagreements: int


class Trial(msgspec.Struct, forbid_unknown_fields=True):
    """An intent to test, in YAML or JSON; optionally with another rules document and facts."""

    intent: str
    rules: str = ""
    facts: str = ""


def _me(visit: Visit) -> Response:
    me = visit.me
    return visit.json(Me(me.id, me.name, sorted(me.rights), list(me.queues), visit.world.desk.record(me.id)))


def _requests(visit: Visit) -> Response:
    return visit.json(queue_page.fitting(visit))


def _request(visit: Visit) -> Response:
    found = request_page.found(visit, visit.place("request_id"))
    request_page.record_look(visit, found, whole=found.whole)
    return visit.json(Shown(found, request_page.hidden(found), request_page.past(visit, found).similar))


def _act(word: str) -> Callable[[Visit], Response]:
    def answer(visit: Visit) -> Response:
        _, said = act(visit, word, visit.taken(ACTIONS[word].takes))
        status = {"accepted": HTTPStatus.OK, "refused": HTTPStatus.CONFLICT, "unanswered": HTTPStatus.ACCEPTED}
        return visit.json(said, status[said.status])

    return answer


def _several(visit: Visit) -> Response:
    return visit.json(several.decide(visit, visit.taken(several.Several)))


def _duty(visit: Visit) -> Response:
    said = people_pages.change_duty(visit, visit.place("word"), visit.taken(DutyChange))
    return visit.json(said, HTTPStatus.CONFLICT if said.status == "refused" else HTTPStatus.OK)


def _board(visit: Visit) -> Response:
    return visit.json(converted(people_pages.measured(visit), Board))


def _timeline(visit: Visit) -> Response:
    return visit.json(job_page.timeline(visit, visit.place("job_id")))


def _explain(visit: Visit) -> Response:
    trial = visit.taken(Trial)
    try:
        said, _ = tried(visit.policy.bundle, trial.rules, trial.intent, trial.facts)
    except PolicyFaults as error:
        raise Refusal(HTTPStatus.UNPROCESSABLE_ENTITY, str(error)) from None
    return visit.json(said)


def _document(visit: Visit) -> Response:
    return visit.json(openapi())


def _way(method: Any, path: str, answer: Callable[[Visit], Response], about: str, **more: Any) -> Way:
    return Way(method=method, path=PREFIX + path, answer=answer, about=about, **more)


INTERFACE: Final = (
    _way("GET", "/openapi.json", _document, "This document", right=None, gives=dict[str, Any]),
    _way("GET", "/me", _me, "Who you are, and your rights", gives=Me),
    _way("GET", "/requests", _requests, "The open requests; `queue`, `kind` and `words` filter", gives=list[Request]),
    _way("GET", "/requests/{request_id}", _request, "One request in full", gives=Shown),
    *[
        _way(
            "POST",
            f"/requests/{{request_id}}/{word}",
            _act(word),
            action.about,
            right="decide",
            takes=action.takes,
            gives=VerdictAnswer,
        )
        for word, action in ACTIONS.items()
    ],
    _way(
        "POST",
        "/several",
        _several,
        "One answer to several requests; each is checked separately",
        right="decide",
        takes=several.Several,
        gives=list[VerdictAnswer],
    ),
    _way(
        "POST",
        "/duty/{word}",
        _duty,
        "`rest`, `back`, `delegate` or `undelegate`",
        right="decide",
        takes=DutyChange,
        gives=VerdictAnswer,
    ),
    _way("GET", "/board", _board, "Waiting times, queues and people", right="oversee", gives=Board),
    _way("GET", "/jobs", list_page.as_json, "Jobs, with the filters of the page `/jobs`", gives=list_page.JobList),
    _way("GET", "/jobs/{job_id:path}/timeline", _timeline, "Every event about a job", gives=list[dict[str, Any]]),
    _way("POST", "/explain", _explain, "What would be decided, and why", takes=Trial, gives=Explanation),
    _way("GET", "/control", control_pages.state, "What is paused", right="operate", gives=Switched),
    _way(
        "POST",
        "/control",
        control_pages.commanded,
        "Pause, resume, stop or revoke a scope",
        right="operate",
        takes=control_pages.Switching,
        gives=Obeyed,
    ),
)


@cache
def openapi() -> dict[str, Any]:
    """The OpenAPI document of the table above."""
    kinds = [kind for way in INTERFACE for kind in (way.takes, way.gives) if kind is not None]
    schemas, components = msgspec.json.schema_components(kinds, ref_template="#/components/schemas/{name}")
    of_kind = dict(zip(map(repr, kinds), schemas, strict=True))
    paths: dict[str, dict[str, Any]] = {}
    for way in INTERFACE:
        path = re.sub(r":\w+\}", "}", way.path)
        paths.setdefault(path, {})[way.method.lower()] = _operation(way, of_kind)
    return {
        "openapi": "3.1.0",
        "info": {"title": "Sluicegate API for reviewers", "version": "1"},
        "paths": paths,
        "components": {
            "schemas": components,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
        "security": [{"token": []}],
    }


def _operation(way: Way, of_kind: dict[str, Any]) -> dict[str, Any]:
    found: dict[str, Any] = {
        "summary": way.about,
        "parameters": [
            {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
            for name in re.findall(r"\{(\w+)", way.path)
        ],
        "responses": {
            "200": {"description": "done", "content": {"application/json": {"schema": of_kind[repr(way.gives)]}}},
            "default": {"description": "`error` says what went wrong and what to do"},
        },
        "x-right": way.right or "anybody",
    }
    if way.takes is not None:
        found["requestBody"] = {"content": {"application/json": {"schema": of_kind[repr(way.takes)]}}}
    if way.right is None:
        found["security"] = []
    return found
