"""Job lists, filtered by what the user may see. Every page that lists jobs gets them here."""

from __future__ import annotations

from sluicegate.web.index.search import JobQuery, SearchResult, search_jobs
from sluicegate.web.site.request_context import RequestContext


def find_hidden_jobs(ctx: RequestContext) -> set[tuple[str, str]]:
    """Return the (agent, job id) pairs to hide, because this user could still give them a second review.

    They are left out and not masked, because filters, order and an edited amount would reveal the first verdict.
    Auditors decide nothing, so nothing is hidden from them. This reads the desk, because the index may lag.
    """
    if not ctx.me.may("decide"):
        return set()
    me = ctx.me.id
    return {
        (request.agent_id, request.job_id)
        for request in ctx.app_state.desk.second_reviews(me)
        if request.blind or (request.kind == "second_review" and me not in request.excluded)
    }


def list_jobs(
    ctx: RequestContext, query: JobQuery, count: int = 10, hidden: set[tuple[str, str]] | None = None
) -> SearchResult:
    """Return the first matching jobs, without the ``hidden`` ones (default: `find_hidden_jobs`). Raises Unavailable."""
    hidden = find_hidden_jobs(ctx) if hidden is None else hidden
    titles = ctx.app_state.titles
    result = search_jobs(
        ctx.app_state.index, query, count, now_ms=ctx.now_ms, hidden=hidden, match_titles=titles.match_term
    )
    titles.attach_titles(result.jobs)
    return result
