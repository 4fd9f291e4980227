"""The list of jobs as a CSV file. `/jobs.csv` takes the same filters as `/jobs`.

A file leaves the web UI for good, so it has no titles, which an erasure could not reach there. It is complete or it is
refused, because nothing in a spreadsheet would show that rows are missing.
"""

from __future__ import annotations

import csv
import io
from collections.abc import Callable, Mapping
from operator import attrgetter
from typing import Any, Final

from msgspec.structs import replace
from starlette.responses import Response

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.text.safe_text import escape_text
from sluicegate.text.spreadsheets import escape_formulas
from sluicegate.web.index.search import COUNTED_MAX, JobQuery, JobRow
from sluicegate.web.jobs.list_page import read_params
from sluicegate.web.jobs.query import parse_query
from sluicegate.web.site.jobs import find_hidden_jobs, list_jobs
from sluicegate.web.site.language import _, format_number
from sluicegate.web.site.rendering import format_iso_time
from sluicegate.web.site.request_context import RequestContext

EXPORTED_MAX: Final = 10_000
_COLUMNS: Final[Mapping[str, Callable[[JobRow], Any]]] = {
    "submitted_at": lambda job: format_iso_time(job.at_ms),
    **{name: attrgetter(name) for name in ("agent", "job_id", "topic", "decision", "reason", "outcome", "basis")},
    "approved_by": lambda job: " ".join(job.approved_by),
    "amount_usd": lambda job: "unreadable" if job.amount_unreadable else job.amount_usd,
    **{name: attrgetter(name) for name in ("quarantined", "conversation", "run_id", "on_behalf_of")},
    "user_source": lambda job: job.on_behalf_of and job.user_source,
    "ended_at": lambda job: job.ended_ms and format_iso_time(job.ended_ms),
    **{name: attrgetter(name) for name in ("ended_by", "ended_reason")},
}


def _collect_jobs(ctx: RequestContext, query: JobQuery) -> list[JobRow]:
    """Return all jobs that match. Raises BadInput if there are more than `EXPORTED_MAX`."""
    hidden = find_hidden_jobs(ctx)
    jobs: list[JobRow] = []
    while True:
        page = list_jobs(ctx, query, COUNTED_MAX, hidden, with_titles=False)
        if len(jobs) + page.count > EXPORTED_MAX:
            most = format_number(EXPORTED_MAX)
            raise BadInput(_("more than {most} jobs match; choose a day or an agent, and export again", most=most))
        jobs += page.jobs
        if page.after is None:
            break
        query = replace(query, after=page.after)
    # Check this again, because a first verdict may have arrived meanwhile.
    hidden = find_hidden_jobs(ctx)
    return [job for job in jobs if (job.agent, job.job_id) not in hidden]


def _format_cell(value: Any) -> Any:
    return escape_formulas(escape_text(value)) if isinstance(value, str) else value


def export_jobs(ctx: RequestContext) -> Response:
    """Return the jobs that match the query string as CSV. Raises BadInput, or Unavailable if jobs could be missing."""
    query = replace(parse_query(read_params(ctx)), after=None)
    progress, titles = ctx.app_state.index.progress, ctx.app_state.titles
    if progress.catching_up or progress.failing:
        raise Unavailable(_("the list is behind the log, so an export would be incomplete; try again later"))
    if query.words and (titles.keys_unavailable or not titles.complete):
        raise Unavailable(_("not every title can be searched, so an export would be incomplete; use other filters"))
    table = io.StringIO()
    writer = csv.writer(table)
    writer.writerow(_COLUMNS)
    writer.writerows([_format_cell(read(job)) for read in _COLUMNS.values()] for job in _collect_jobs(ctx, query))
    # Without a byte order mark, Excel does not read the file as UTF-8.
    content = table.getvalue().encode("utf-8-sig")
    return Response(content, media_type="text/csv", headers={"content-disposition": 'attachment; filename="jobs.csv"'})
