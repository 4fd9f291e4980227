"""The web UI's start page, with the queue of open requests, and `/next`, which opens the most urgent one.

The filters `queue`, `kind` and `words` are in the URL, as in `/?kind=output&words=refund`. Links and redirects pass
them on (`build_filter_query`), so a search stays active from one request to the next.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import urlencode

from starlette.responses import Response

from sluicegate.clients.desk.request import Request, get_shown_job_id
from sluicegate.schemas.errors import BadInput
from sluicegate.web.review.queue_view import QueueGroups, QueueView
from sluicegate.web.site.language import _
from sluicegate.web.site.reason_text import describe_reason
from sluicegate.web.site.request_context import Notice, RequestContext

PAGE_SIZE: Final = 25
"""How many requests of one group are on one page."""
WORDS_MAX: Final = 10
FILTERS: Final = ("queue", "kind", "words")


def find_matching_requests(ctx: RequestContext) -> list[Request]:
    """Return the open requests that match the filters in the URL. Raises BadInput for too many search terms."""
    queue = ctx.query_param("queue")
    kind = ctx.query_param("kind")
    terms = ctx.query_param("words").lower().split()
    requests = ctx.app_state.desk.requests(queue or None, reader=ctx.me.id)
    if kind:
        requests = [request for request in requests if request.kind == kind]
    if len(terms) > WORDS_MAX:
        raise BadInput(_("search for at most {most} words", most=WORDS_MAX))
    return [request for request in requests if _has_all_terms(request, terms)] if terms else requests


def _has_all_terms(request: Request, terms: list[str]) -> bool:
    job_id = get_shown_job_id(request)
    text = f"{request.agent_id} {request.topic} {describe_reason(request)} {job_id} {request.request_id}"
    title = "" if request.title is None else f"{request.title.text} {' '.join(request.title.stakes)}"
    searched_text = f"{text} {title} {' '.join(request.risk_tags)}".lower()
    return all(term in searched_text for term in terms)


def build_filter_query(ctx: RequestContext, **overrides: object) -> str:
    """Return the query string that preserves the queue's filters, with its `?`; empty without any."""
    params = {name: ctx.query_param(name) for name in FILTERS} | overrides
    return f"?{urlencode({name: value for name, value in params.items() if value})}".rstrip("?")


def build_queue_view(ctx: RequestContext) -> QueueView:
    """Build the user's current view of the queue."""
    acts_for, score = ctx.app_state.desk.record(ctx.me.id).acts_for, ctx.find_own_score()
    is_flagged, is_dev = score is not None and score.is_flagged, ctx.app_state.project_folder is not None
    return QueueView(ctx.me, ctx.policy, acts_for, ctx.now_ms, is_flagged=is_flagged, is_dev=is_dev)


def group_undecided(ctx: RequestContext) -> QueueGroups:
    """Group the user's queue, leaving out the requests whose decision by this user is still in the outbox."""
    requests = find_matching_requests(ctx)
    decided_ids = ctx.app_state.outbox.find_pending_request_ids(ctx.me.id)
    if decided_ids:
        requests = [request for request in requests if request.request_id not in decided_ids]
    return build_queue_view(ctx).group_requests(requests)


def show_queue(ctx: RequestContext) -> Response:
    """Show the queue."""
    if not re.fullmatch(r"([1-9][0-9]{0,5})?", ctx.query_param("page")):
        raise BadInput(_("`{text}` is not a page number; open the queue again", text=ctx.query_param("page")))
    queue = group_undecided(ctx)
    groups = {"mine": queue.mine, "open": queue.open, "others": queue.others}
    page_count = max(1, *(-(-len(requests) // PAGE_SIZE) for requests in groups.values()))
    page = min(int(ctx.query_param("page") or 1), page_count)
    return ctx.render(
        "queue.html",
        counts={name: len(requests) for name, requests in groups.items()},
        groups={name: requests[(page - 1) * PAGE_SIZE : page * PAGE_SIZE] for name, requests in groups.items()},
        page=page,
        pages=page_count,
        item=build_queue_view(ctx).build_item,
        several="yes" if ctx.me.may("decide") and ctx.query_param("several") == "yes" else "",
        queues=ctx.policy.desk.queues,
        chosen={name: ctx.query_param(name) for name in FILTERS},
        filters=lambda **overrides: build_filter_query(ctx, **overrides),
        record=ctx.app_state.desk.record(ctx.me.id),
    )


def open_next_request(ctx: RequestContext) -> Response:
    """Open the user's most urgent request, or the one following `after`. Skip what a colleague has just decided."""
    queue = group_undecided(ctx)
    after = ctx.query_param("after")
    decided_ids = ctx.app_state.outbox.find_pending_request_ids()
    request_ids = [request.request_id for request in (*queue.mine, *queue.open)]
    start = request_ids.index(after) + 1 if after in request_ids else 0
    for request_id in request_ids[start:] + request_ids[:start]:
        if request_id != after and request_id not in decided_ids:
            return ctx.redirect(f"/requests/{request_id}{build_filter_query(ctx)}")
    return ctx.redirect(f"/{build_filter_query(ctx)}", Notice(_("No other request is waiting for you.")))
