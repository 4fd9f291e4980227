"""A reviewer's own page (`/me`), the forms for breaks and delegation, and the current metrics for the board."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.clients.desk.scores import build_scoreboard
from sluicegate.schemas.codec import from_builtins
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.views.reviewers import READING_FLOOR_MS
from sluicegate.web.pages.metrics import compute_load, compute_loads, compute_queue_loads, measure_waits
from sluicegate.web.review.actions import DESK_TIMEOUT_SEC
from sluicegate.web.review.queue_page import build_queue_view
from sluicegate.web.site import ui_text
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext

if TYPE_CHECKING:
    from sluicegate.clients.reviewer import Reviewer

RECENT_DECISIONS_MAX: Final = 25
CLOSED_REQUESTS_MAX: Final = 2_000


class DutyChange(msgspec.Struct, forbid_unknown_fields=True):
    """A break, or a delegation for one ``queue`` or for all. Only a lead can name another ``person``, for a break."""

    person: str | None = None
    to: str = ""
    queue: str = ""
    minutes: int = 0


_DUTY_ACTIONS: Final[dict[str, tuple[str, Callable[[Reviewer, DutyChange, int], VerdictAnswer]]]] = {
    "rest": (
        N_("The break has started"),
        lambda reviewer, body, until_ms: reviewer.start_break(until_ms, None, body.person, DESK_TIMEOUT_SEC),
    ),
    "back": (N_("The break has ended"), lambda reviewer, body, _: reviewer.end_break(body.person, DESK_TIMEOUT_SEC)),
    "delegate": (
        N_("Delegated"),
        lambda reviewer, body, until_ms: reviewer.delegate(
            body.to, until_ms, (body.queue,) if body.queue else (), DESK_TIMEOUT_SEC
        ),
    ),
    "undelegate": (N_("Delegation ended"), lambda reviewer, body, _: reviewer.undelegate(body.to, DESK_TIMEOUT_SEC)),
}
"""For each action: the message after it has succeeded, and the function that sends it to the desk."""


def change_duty(ctx: RequestContext, action_name: str, body: DutyChange) -> VerdictAnswer:
    """Send a break or delegation change to the desk. Raises HttpError for an unknown action."""
    if action_name not in _DUTY_ACTIONS:
        raise HttpError(HTTPStatus.NOT_FOUND, f"unknown action `{action_name}`; use one of {', '.join(_DUTY_ACTIONS)}")
    _success_text, send = _DUTY_ACTIONS[action_name]
    reviewer = ctx.app_state.reviewer_for(ctx.me.id)
    until_ms = ctx.now_ms + body.minutes * 60_000
    return send(reviewer, body, until_ms)


def handle_duty_form(ctx: RequestContext) -> Response:
    """Handle the forms for breaks and delegation."""
    action_name = ctx.path_param("word")
    fields = {name: ctx.form_field(name) for name in ("person", "to", "queue", "minutes") if ctx.form_field(name)}
    try:
        answer = change_duty(ctx, action_name, from_builtins(fields, DutyChange, strict=False))
    except msgspec.ValidationError as error:
        raise BadInput(f"a field is missing or invalid: {error}") from None
    back_url = "/board" if "person" in fields else "/me"
    if answer.status == "accepted":
        return ctx.redirect(back_url, Notice(_(_DUTY_ACTIONS[action_name][0]) + "."))
    return ctx.redirect(back_url, Notice(ui_text.to_sentence(answer.message), "bad"))


def show_my_work(ctx: RequestContext) -> Response:
    """Show the user's own claims, decisions and statistics."""
    me = ctx.me.id
    claimed = [request for request in ctx.app_state.desk.requests(reader=me) if request.held_by(me)]
    decided = ctx.app_state.desk.closed(voter=me, reader=me, count_max=RECENT_DECISIONS_MAX)
    return ctx.render(
        "me.html",
        held=claimed,
        item=build_queue_view(ctx).build_item,
        decided=decided,
        load=compute_load(ctx.app_state.desk.record(me), ctx.me.name, len(claimed)),
        colleagues={person: name for person, name in ctx.policy.names.items() if person != me},
        rests_after=ctx.policy.desk.rests_after_approvals,
        floor_sec=READING_FLOOR_MS // 1000,
    )


def collect_board_metrics(ctx: RequestContext) -> dict[str, Any]:
    """Collect the current metrics of the board."""
    # For a lead who decides, the open requests must match the queue, or the difference would give probes away.
    requests = ctx.app_state.desk.requests() if ctx.me.may("decide") else ctx.app_state.desk.real_requests()
    closed = ctx.app_state.desk.closed(count_max=CLOSED_REQUESTS_MAX)
    reviewer_loads = compute_loads(ctx.app_state.desk.records(), requests, ctx.policy)
    return {
        "waits": measure_waits(closed, ctx.policy, ctx.now_ms),
        "queues": compute_queue_loads(requests, ctx.policy, ctx.now_ms),
        "people": reviewer_loads,
        "waiting": len(requests),
        "second_reviews": sum(load.record.second_reviews for load in reviewer_loads),
        "disagreements": sum(load.record.disagreements for load in reviewer_loads),
        "timeout_approvals": sum((request.by or "").startswith("policy:") for request in closed),
        "scores": build_scoreboard(ctx.app_state.desk.scores(), ctx.policy.compiled, ctx.policy.desk, ctx.me.id),
        "alarms": list(reversed(ctx.app_state.desk.alarms()))[:20],
    }
