"""The list of jobs, as the page `/jobs` and as JSON at `/api/jobs`. Both take the filters that `query.py` parses."""

from __future__ import annotations

from typing import Final
from urllib.parse import urlencode

import msgspec
from starlette.responses import Response

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.search import COUNTED_MAX, JobQuery, JobRow
from sluicegate.web.index.store import Progress
from sluicegate.web.jobs import job_page
from sluicegate.web.jobs.query import CHOICES, format_cursor, parse_query
from sluicegate.web.site.jobs import find_blind_jobs, find_hidden_jobs, list_jobs
from sluicegate.web.site.language import N_
from sluicegate.web.site.request_context import RequestContext

PAGE_SIZE: Final = 50
PRESET_FILTERS: Final = {
    N_("All jobs"): {},
    N_("Waiting for a person"): {"outcome": "waiting"},
    N_("Denied"): {"outcome": "denied"},
    N_("Failed"): {"outcome": "failed"},
    N_("Payments that nobody approved"): {"approved": "nobody", "amount_above": "0"},
}


class JobList(msgspec.Struct):
    """One page of jobs. Ask again with ``after`` for the next one; it is null on the last.

    ``hidden`` jobs are in no list while you could give them a second review. Without ``all_titles_searched``, `words`
    may have missed some. While probes are on, the jobs of open requests are left out too, and are not counted.
    Only the titles that you may read are shown and searched.
    """

    jobs: list[JobRow]
    after: str | None
    progress: Progress
    hidden: int
    all_titles_searched: bool


def read_params(ctx: RequestContext) -> dict[str, str]:
    """Return the parameters of the query string that are not empty."""
    return {name: text for name in ctx.request.query_params if (text := ctx.query_param(name))}


def list_jobs_json(ctx: RequestContext) -> Response:
    """Return the jobs that match the query string, as JSON."""
    progress = ctx.app_state.index.progress
    complete = ctx.app_state.titles.complete
    hidden = find_hidden_jobs(ctx)
    result = list_jobs(ctx, parse_query(read_params(ctx)), PAGE_SIZE, hidden)
    return ctx.json(JobList(result.jobs, format_cursor(result.after), progress, len(find_blind_jobs(ctx)), complete))


def show_jobs(ctx: RequestContext) -> Response:
    """Show the latest jobs, or those that match the filters. After an error the filters stay as typed."""
    if ctx.query_param("job"):
        return job_page.show_job(ctx)
    params = read_params(ctx)
    progress = ctx.app_state.index.progress
    if not progress.has_jobs:
        return ctx.render("jobs_by_id.html", progress=progress)
    hidden = find_hidden_jobs(ctx)
    query = JobQuery()
    result = None
    fault, status = "", 200
    try:
        query = parse_query(params)
        result = list_jobs(ctx, query, PAGE_SIZE, hidden)
    except (BadInput, Unavailable) as error:
        fault = str(error)
        status = 400 if isinstance(error, BadInput) else 503

    def build_url(**changes: str | None) -> str:
        """Return the URL of this search with some parameters changed. By default it leads to the first page."""
        return "/jobs?" + urlencode({name: text for name, text in {**params, "after": "", **changes}.items() if text})

    return ctx.render(
        "jobs.html",
        status=status,
        params=params,
        query=query,
        result=result,
        after=result and format_cursor(result.after),
        fault=fault,
        build_url=build_url,
        choices=CHOICES,
        views=PRESET_FILTERS,
        counted_max=COUNTED_MAX,
        hidden=len(find_blind_jobs(ctx)),
        progress=progress,
        titles=ctx.app_state.titles,
        reads_all=ctx.reads_all,
    )
