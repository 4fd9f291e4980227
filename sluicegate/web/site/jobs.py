"""List jobs without revealing a first verdict to a second reviewer, or a probe to anybody who decides.

Suppose that Mei approves a job, and the job is sampled for a second review. Another reviewer must decide it
independently, but could learn Mei's verdict from a list of jobs or a chart. So the job is hidden from everybody who
could still give that review.

A probe has no job, so a reviewer could recognise it by looking for that job. While probes are on, the jobs of real open
requests are therefore hidden too.

Every page that shows jobs must use `list_jobs`, or leave out the result of `find_hidden_jobs` itself. It
gets their titles from `attach_readable_titles`, because a title quotes the payload.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from sluicegate.web.index.search import (
    JobQuery,
    JobRow,
    SearchResult,
    find_reviewed_rows,
    list_job_requests,
    search_jobs,
)
from sluicegate.web.site.app_state import AppState
from sluicegate.web.site.request_context import RequestContext


def find_hidden_jobs(ctx: RequestContext) -> set[tuple[str, str]]:
    """Return all (agent, job id) pairs to hide from this user."""
    return find_blind_jobs(ctx) | find_possible_probes(ctx)


def find_possible_probes(ctx: RequestContext) -> set[tuple[str, str]]:
    """Return the (agent, job id) pairs of which this user must not learn whether the job exists."""
    return ctx.app_state.desk.possible_probes(ctx.me.id) if ctx.is_probed else set()


def find_blind_jobs(ctx: RequestContext) -> set[tuple[str, str]]:
    """Return the (agent, job id) pairs to hide, because this user could still give them a second review.

    They are left out and not masked, because filters, order and an edited amount would reveal the first verdict.
    Auditors decide nothing, so nothing is hidden from them. This reads the desk, because the index may lag.
    """
    me = ctx.me.id
    return {
        (request.agent_id, request.job_id)
        for request in (ctx.app_state.desk.second_reviews(me) if ctx.me.may("decide") else ())
        if request.blind or (request.kind == "second_review" and me not in request.excluded)
    }


def list_jobs(
    ctx: RequestContext,
    query: JobQuery,
    count: int = 10,
    hidden: set[tuple[str, str]] | None = None,
    *,
    with_titles: bool = True,
) -> SearchResult:
    """Return the first matching jobs, without the ``hidden`` ones (default: `find_hidden_jobs`). Raises Unavailable."""
    hidden = find_hidden_jobs(ctx) if hidden is None else hidden
    if query.conversation and ctx.is_probed:  # a probe's page links to this list, where it takes its source's place
        sources = map(ctx.app_state.desk.find, ctx.app_state.desk.probe_sources().values())
        hidden = hidden | {(source.agent_id, source.job_id) for source in sources if source is not None}
    state, me = ctx.app_state, ctx.me.id
    searched_rows = None
    if query.words and not state.build_access(me).reads_all:  # a match would reveal a word of a hidden title
        searched_rows = find_reviewed_rows(state.index, me, state.desk.select_readable(me))
    match_titles = partial(state.titles.match_term, rows=searched_rows)
    result = search_jobs(state.index, query, count, now_ms=ctx.now_ms, hidden=hidden, match_titles=match_titles)
    if with_titles:
        attach_readable_titles(state, me, result.jobs)
    return result


def attach_readable_titles(state: AppState, person: str, jobs: Sequence[JobRow]) -> None:
    """Set the title of each job about which there is a request that this person may read. Raises Unavailable."""
    if jobs and not state.build_access(person).reads_all:
        requests = list_job_requests(state.index, jobs, person)
        readable_ids = state.desk.select_readable(
            person, [name for _, name, has_decided in requests if not has_decided]
        )
        rows = {row for row, name, has_decided in requests if has_decided or name in readable_ids}
        jobs = [job for job in jobs if job.id in rows]
    state.titles.attach_titles(jobs)
