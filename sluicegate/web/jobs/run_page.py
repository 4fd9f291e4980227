"""The page of one workflow run: its steps, each with its state, its jobs and its requests.

    /runs/refund-17                     the latest run with this id
    /runs/refund-17?at=1767225600000    the run that had this id at that time

The page has no content except the titles that `attach_readable_titles` allows. How far a run has come tells how its
requests were decided, so its steps are hidden from a user who could still give one of them a second review.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from functools import partial
from http import HTTPStatus
from sqlite3 import Row
from typing import Final, NamedTuple

from starlette.responses import Response

from sluicegate.processors.workflows.state import job_id, request_id
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.web.index.runs import END_OF_TIME_MS, Run, RunEvent, load_jobs_and_requests, load_run
from sluicegate.web.index.search import JobRow
from sluicegate.web.site import job_text
from sluicegate.web.site.jobs import attach_readable_titles, find_blind_jobs, find_possible_probes
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.request_context import HttpError, RequestContext

ATTEMPTS_MAX: Final = 20
"""For about how many of a step's latest attempts the jobs and requests are listed."""
RUN_STATES: Final = {
    "running": (N_("In progress"), "accent"),
    "paused": (N_("Paused"), "wait"),
    "completed": (N_("Completed"), "good"),
    "denied": (N_("Denied"), "bad"),
    "expired": (N_("Expired"), ""),
    "failed": (N_("Failed"), "bad"),
    "cancelled": (N_("Cancelled"), ""),
}
CHANGES: Final = {
    "started": (N_("In progress"), "accent"),
    "requested": (N_("Waiting for a person"), "wait"),
    "escalated": (N_("Escalated"), "wait"),
    "completed": (N_("Completed"), "good"),
    "approved": (N_("Approved"), "good"),
    "failed": (N_("Failed"), "bad"),
    "denied": (N_("Denied"), "bad"),
    "timed_out": (N_("Timed out"), "bad"),
    "withdrawn": (N_("Withdrawn"), ""),
    "pause": (N_("Paused"), "wait"),
    "resume": (N_("Resumed"), "good"),
    "retry": (N_("Retried"), "accent"),
    "cancel": (N_("Cancelled"), ""),
}
"""The label and the tone for each `RunEvent.change`."""
_OPEN_CHANGES: Final = ("started", "requested", "escalated")


class StepView(NamedTuple):
    """One step. ``began_ms`` is None if it has not begun, and ``ended_ms`` is None until it has ended."""

    name: str
    label: str
    tone: str
    began_ms: int | None
    ended_ms: int | None
    last: RunEvent | None
    jobs: list[JobRow]
    requests: list[Row]


def _map_ids_to_steps(run: Run) -> dict[str, str]:
    """Return the step of each id that the run's jobs and its own requests can have. The whole run is the step ``""``.

    The events do not have all ids: an action that carries an approval has no event until that approval is given.
    """
    highest = max((event.attempt for event in run.events), default=0)
    last_attempts = {event.step: event.attempt for event in run.events}
    steps_by_id = {}
    for step in ("", *run.steps):
        first = max(1, last_attempts.get(step, 0) - ATTEMPTS_MAX + 1)
        for attempt in {*range(first, min(first + ATTEMPTS_MAX, highest) + 1), highest, highest + 1}:
            steps_by_id[job_id(run.run_id, step, attempt)] = step
            steps_by_id[request_id(run.run_id, step, attempt)] = step
    return steps_by_id


def _build_step(run: Run, name: str, jobs: list[JobRow], requests: list[Row]) -> StepView:
    events = [event for event in run.events if event.step == name]
    last = events[-1] if events else None
    times = [*(event.at_ms for event in events), *(job.at_ms for job in jobs), *(row["opened_ms"] for row in requests)]
    is_open = last is None or last.change in _OPEN_CHANGES
    ended_ms = None if last is None or is_open else last.at_ms
    if is_open and any(not row["outcome"] and row["kind"] in ("intent", "output", "lost_attempt") for row in requests):
        label, tone = CHANGES["requested"]
    elif is_open and jobs and (last is None or run.ended_ms):
        label, tone = job_text.OUTCOMES[jobs[-1].outcome], job_text.TONES.get(jobs[-1].outcome, "")
    elif last is not None:
        label, tone = CHANGES[last.change]
    else:
        label, tone = N_("Did not run") if run.ended_ms else N_("Not started"), ""
    return StepView(name, _(label), tone, min(times, default=None), ended_ms, last, jobs, requests)


def _is_blind(run: Run, own_ids: Collection[str], blind: Collection[tuple[str, str]]) -> bool:
    is_own = (agent.startswith(WORKFLOW) and blind_id in own_ids for agent, blind_id in blind)
    return (run.agent, run.calling_job_id) in blind or any(is_own)


def _build_steps(
    run: Run, steps_by_id: dict[str, str], jobs: Sequence[JobRow], requests: Sequence[Row]
) -> list[StepView]:
    """Return the steps in the order in which they began."""
    steps = [
        _build_step(
            run,
            name,
            [job for job in jobs if steps_by_id[job.job_id] == name],
            [row for row in requests if steps_by_id[row["job_id"]] == name],
        )
        for name in run.steps
    ]
    first_events = {event.step: position for position, event in reversed(list(enumerate(run.events)))}
    return sorted(
        steps, key=lambda step: (step.began_ms is None, step.began_ms, first_events.get(step.name, len(run.events)))
    )


def show_run(ctx: RequestContext) -> Response:
    """Show one run. Raises HttpError if the index does not have it, and Unavailable if it has no jobs."""
    index, run_id, at = ctx.app_state.index, ctx.path_param("run_id"), ctx.query_param("at")
    if not index.has_jobs:
        raise Unavailable(_("this web UI does not index runs; use `sluicegate job status run:{id}`", id=run_id))
    run = load_run(index, run_id, int(at) if re.fullmatch(r"[0-9]{1,15}", at) else END_OF_TIME_MS)
    if run is None:
        message = _("there is no run `{id}`, or it is old; use `sluicegate job status run:{id}`", id=run_id)
        raise HttpError(HTTPStatus.NOT_FOUND, message)
    steps_by_id = _map_ids_to_steps(run)
    jobs, requests = load_jobs_and_requests(index, run, steps_by_id)
    # Check this only after everything has been read, because a first verdict may have arrived meanwhile.
    if _is_blind(run, steps_by_id, find_blind_jobs(ctx)):
        return ctx.render("run.html", run=run, steps=None)
    possible_probes = find_possible_probes(ctx)
    jobs = [job for job in jobs if (job.agent, job.job_id) not in possible_probes]
    attach_readable_titles(ctx.app_state, ctx.me.id, jobs)
    return ctx.render(
        "run.html",
        run=run,
        steps=_build_steps(run, steps_by_id, jobs, requests),
        own_requests=[row for row in requests if not steps_by_id[row["job_id"]]],
        find_request=partial(ctx.app_state.desk.find, reader=ctx.me.id),
        shows_calling_job=run.calling_job_id and (run.agent, run.calling_job_id) not in possible_probes,
        run_states=RUN_STATES,
        changes=CHANGES,
        progress=index.progress,
    )
