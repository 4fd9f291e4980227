"""The list of jobs, as a page and as JSON."""

from __future__ import annotations

from typing import Final
from urllib.parse import urlencode

import msgspec
from starlette.responses import Response

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.search import COUNTED_MAX, Job, Wanted
from sluicegate.web.index.store import Progress
from sluicegate.web.jobs import job_page
from sluicegate.web.jobs.query import CHOICES, place_text, wanted_of
from sluicegate.web.site.jobs import hidden_jobs, listed
from sluicegate.web.site.language import N_
from sluicegate.web.site.visits import Visit

SHOWN_MAX: Final = 50
VIEWS: Final = {
    N_("All jobs"): {},
    N_("Waits for a person"): {"outcome": "waiting"},
    N_("Denied"): {"outcome": "denied"},
    N_("Failed"): {"outcome": "failed"},
    N_("Payments that nobody approved"): {"approved": "nobody", "amount_above": "0"},
}


class JobList(msgspec.Struct):
    """One page of jobs. Ask again with ``after`` for the next one; it is null on the last.

    ``hidden`` jobs are in no list while you could give them a second review. Without ``all_titles_searched``, `words`
    may have missed some.
    """

    jobs: list[Job]
    after: str | None
    progress: Progress
    hidden: int
    all_titles_searched: bool


def _asked(visit: Visit) -> dict[str, str]:
    return {name: text for name in visit.request.query_params if (text := visit.asked(name))}


def as_json(visit: Visit) -> Response:
    """The jobs that the query string asks for."""
    progress, complete, hidden = visit.world.index.progress, visit.world.titles.complete, hidden_jobs(visit)
    found = listed(visit, wanted_of(_asked(visit)), SHOWN_MAX, hidden)
    return visit.json(JobList(found.jobs, place_text(found.after), progress, len(hidden), complete))


def show(visit: Visit) -> Response:
    """The latest jobs, or those that the filters ask for. After an error the filters stay as they were typed."""
    if visit.asked("job"):
        return job_page.show(visit)
    asked, progress, hidden = _asked(visit), visit.world.index.progress, hidden_jobs(visit)
    wanted, found, fault, status = Wanted(), None, "", 200
    try:
        wanted = wanted_of(asked)
        found = listed(visit, wanted, SHOWN_MAX, hidden)
    except (BadInput, Unavailable) as error:
        fault, status = str(error), 400 if isinstance(error, BadInput) else 503

    def changed(**changes: str | None) -> str:
        return "/jobs?" + urlencode({name: text for name, text in {**asked, "after": "", **changes}.items() if text})

    return visit.page(
        "jobs.html",
        status=status,
        asked=asked,
        wanted=wanted,
        found=found,
        after=found and place_text(found.after),
        fault=fault,
        changed=changed,
        choices=CHOICES,
        views=VIEWS,
        counted_max=COUNTED_MAX,
        hidden=len(hidden),
        progress=progress,
        titles=visit.world.titles,
    )
