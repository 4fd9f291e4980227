"""The web UI's JSON API below `/api`, and its OpenAPI document.

A program sends a person's personal token, and has the same rights as that person has on the pages:

    curl -H "Authorization: Bearer $TOKEN" "$WEB_URL/api/requests"

A browser sends its session cookie instead, together with the session's token in `X-Form-Token`. A decision that is made
through this API goes to the desk at once, without the undo delay.

The OpenAPI document is built from `API_ROUTES`. It includes the docstrings of the request and response types, so
changing one of those docstrings changes the document. The API for agents is a different one: `sluicegate.api`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from http import HTTPStatus
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.admin.permits import PermitStatus
from sluicegate.clients.desk.request import Request, VerdictAnswer, get_shown_job_id
from sluicegate.clients.desk.scores import PersonScore, Scoreboard
from sluicegate.policies.authoring.explain import Explanation
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.schemas.codec import from_builtins
from sluicegate.streams.keys.traces import Trace
from sluicegate.streams.views.reviewers import ReviewerRecord
from sluicegate.web.jobs import job_page, list_page
from sluicegate.web.pages import control_pages, people_pages, permit_pages
from sluicegate.web.pages.metrics import QueueLoad, ReviewerLoad, WaitMetric
from sluicegate.web.pages.people_pages import DutyChange
from sluicegate.web.policy.playground import explain_trial
from sluicegate.web.review import batch, queue_page, request_page
from sluicegate.web.review.actions import ACTIONS, ReasonBody, perform_action
from sluicegate.web.site.app_state import CommandResult, ControlStatus
from sluicegate.web.site.request_context import HttpError, RequestContext, Route

PREFIX: Final = "/api"


class CurrentUser(msgspec.Struct):
    """Who is logged in, and their rights. ``probes`` has their results; it is null unless they get probes."""

    id: str
    name: str
    rights: list[str]
    queues: list[str]
    record: ReviewerRecord
    probes: PersonScore | None


class RequestDetails(msgspec.Struct):
    """One request in full. ``hidden`` says why it cannot be approved here; empty if it can."""

    request: Request
    hidden: str
    similar: list[Request]


class Board(msgspec.Struct):
    """The figures of the board."""

    waiting: int
    waits: list[WaitMetric]
    queues: list[QueueLoad]
    people: list[ReviewerLoad]
    second_reviews: int
    disagreements: int
    scores: Scoreboard


class PlaygroundBody(msgspec.Struct, forbid_unknown_fields=True):
    """An intent to test, in YAML or JSON; optionally with another rules document and facts."""

    intent: str
    rules: str = ""
    facts: str = ""


def _get_me(ctx: RequestContext) -> Response:
    me, record = ctx.me, ctx.app_state.desk.record(ctx.me.id)
    return ctx.json(CurrentUser(me.id, me.name, sorted(me.rights), list(me.queues), record, ctx.find_own_score()))


def _hide_job_id(ctx: RequestContext, request: Request) -> Request:
    """Leave out the job id as the pages do. Whatever form an agent's ids have, a search could tell a probe's apart."""
    return msgspec.structs.replace(request, job_id=get_shown_job_id(request)) if ctx.me.may("decide") else request


def _list_requests(ctx: RequestContext) -> Response:
    return ctx.json([_hide_job_id(ctx, request) for request in queue_page.find_matching_requests(ctx)])


def _get_request(ctx: RequestContext) -> Response:
    request = request_page.get_request(ctx, ctx.path_param("request_id"))
    request_page.record_look(ctx, request, whole=request.whole)
    hidden_reason = request_page.explain_hidden(request)
    similar = request_page.find_similar_requests(ctx, request).similar
    return ctx.json(RequestDetails(_hide_job_id(ctx, request), hidden_reason, similar))


def _get_trace(ctx: RequestContext) -> Response:
    request = request_page.get_request(ctx, ctx.path_param("request_id"))
    if request.is_withheld or request_page.get_user_keys(ctx) is None:
        raise HttpError(HTTPStatus.FORBIDDEN, request_page.explain_hidden(request))
    return ctx.json(ctx.app_state.reviewer_for(ctx.me.id).trace(request.request_id, before=ctx.query_param("before")))


def _make_action_handler(action_name: str) -> Callable[[RequestContext], Response]:
    def handle(ctx: RequestContext) -> Response:
        _, desk_answer = perform_action(ctx, action_name, ctx.parse_json(ACTIONS[action_name].body_type))
        status_codes = {"accepted": HTTPStatus.OK, "refused": HTTPStatus.CONFLICT, "unanswered": HTTPStatus.ACCEPTED}
        return ctx.json(desk_answer, status_codes[desk_answer.status])

    return handle


def _decide_batch(ctx: RequestContext) -> Response:
    return ctx.json(batch.decide_batch(ctx, ctx.parse_json(batch.BatchBody)))


def _change_duty(ctx: RequestContext) -> Response:
    answer = people_pages.change_duty(ctx, ctx.path_param("word"), ctx.parse_json(DutyChange))
    return ctx.json(answer, HTTPStatus.CONFLICT if answer.status == "refused" else HTTPStatus.OK)


def _get_board(ctx: RequestContext) -> Response:
    return ctx.json(from_builtins(people_pages.collect_board_metrics(ctx), Board))


def _get_timeline(ctx: RequestContext) -> Response:
    return ctx.json(job_page.fetch_events(ctx, ctx.path_param("job_id")))


def _explain(ctx: RequestContext) -> Response:
    trial = ctx.parse_json(PlaygroundBody)
    try:
        explanation, _ = explain_trial(ctx.policy.bundle, trial.rules, trial.intent, trial.facts)
    except PolicyFaults as error:
        raise HttpError(HTTPStatus.UNPROCESSABLE_ENTITY, str(error)) from None
    return ctx.json(explanation)


def _get_openapi(ctx: RequestContext) -> Response:
    return ctx.json(build_openapi())


def _make_route(
    method: Any, path: str, handler: Callable[[RequestContext], Response], summary: str, **options: Any
) -> Route:
    return Route(method=method, path=PREFIX + path, handler=handler, description=summary, **options)


API_ROUTES: Final = (
    _make_route(
        "GET", "/openapi.json", _get_openapi, "This document", required_right=None, response_type=dict[str, Any]
    ),
    _make_route("GET", "/me", _get_me, "Who you are, and your rights", response_type=CurrentUser),
    _make_route(
        "GET",
        "/requests",
        _list_requests,
        "The open requests; `queue`, `kind` and `words` filter",
        response_type=list[Request],
    ),
    _make_route("GET", "/requests/{request_id}", _get_request, "One request in full", response_type=RequestDetails),
    _make_route(
        "GET",
        "/requests/{request_id}/trace",
        _get_trace,
        "The calls that led to a request; `before` takes the field `older` of an earlier answer",
        response_type=Trace,
    ),
    *[
        _make_route(
            "POST",
            f"/requests/{{request_id}}/{action_name}",
            _make_action_handler(action_name),
            action.description,
            required_right="decide",
            request_type=action.body_type,
            response_type=VerdictAnswer,
        )
        for action_name, action in ACTIONS.items()
    ],
    _make_route(
        "POST",
        "/several",
        _decide_batch,
        "One answer to several requests; each is checked separately",
        required_right="decide",
        request_type=batch.BatchBody,
        response_type=list[VerdictAnswer],
    ),
    _make_route(
        "POST",
        "/duty/{word}",
        _change_duty,
        "`rest`, `back`, `delegate` or `undelegate`",
        required_right="decide",
        request_type=DutyChange,
        response_type=VerdictAnswer,
    ),
    _make_route(
        "GET", "/board", _get_board, "Waiting times, queues and people", required_right="oversee", response_type=Board
    ),
    _make_route(
        "GET",
        "/permits",
        permit_pages.list_permits_json,
        "Permits, and offers of them",
        response_type=list[PermitStatus],
    ),
    _make_route(
        "POST",
        "/permits/{permit_id}/revoke",
        permit_pages.revoke_permit_json,
        "End a permit",
        required_right="decide",
        request_type=ReasonBody,
        response_type=VerdictAnswer,
    ),
    _make_route(
        "GET",
        "/jobs",
        list_page.list_jobs_json,
        "Jobs, with the filters of the page `/jobs`",
        response_type=list_page.JobList,
    ),
    _make_route(
        "GET",
        "/jobs/{job_id:path}/timeline",
        _get_timeline,
        "Every event about a job",
        response_type=list[dict[str, Any]],
    ),
    _make_route(
        "POST",
        "/explain",
        _explain,
        "What would be decided, and why",
        request_type=PlaygroundBody,
        response_type=Explanation,
    ),
    _make_route(
        "GET",
        "/control",
        control_pages.get_state_json,
        "What is paused",
        required_right="operate",
        response_type=ControlStatus,
    ),
    _make_route(
        "POST",
        "/control",
        control_pages.send_command_json,
        "Pause, resume, stop or revoke a scope",
        required_right="operate",
        request_type=control_pages.CommandBody,
        response_type=CommandResult,
    ),
)


@cache
def build_openapi() -> dict[str, Any]:
    """Build the OpenAPI document from the routes above."""
    body_types = [
        body_type
        for route in API_ROUTES
        for body_type in (route.request_type, route.response_type)
        if body_type is not None
    ]
    schemas, components = msgspec.json.schema_components(body_types, ref_template="#/components/schemas/{name}")
    schemas_by_type = dict(zip(map(repr, body_types), schemas, strict=True))
    paths: dict[str, dict[str, Any]] = {}
    for route in API_ROUTES:
        path = re.sub(r":\w+\}", "}", route.path)
        paths.setdefault(path, {})[route.method.lower()] = _build_operation(route, schemas_by_type)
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


def _build_operation(route: Route, schemas_by_type: dict[str, Any]) -> dict[str, Any]:
    operation: dict[str, Any] = {
        "summary": route.description,
        "parameters": [
            {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
            for name in re.findall(r"\{(\w+)", route.path)
        ],
        "responses": {
            "200": {
                "description": "done",
                "content": {"application/json": {"schema": schemas_by_type[repr(route.response_type)]}},
            },
            "default": {"description": "`error` says what went wrong and what to do"},
        },
        "x-right": route.required_right or "anybody",
    }
    if route.request_type is not None:
        operation["requestBody"] = {
            "content": {"application/json": {"schema": schemas_by_type[repr(route.request_type)]}}
        }
    if route.required_right is None:
        operation["security"] = []
    return operation
