"""The page of one job, with its timeline, the agent's jobs before and after it, and the download of its proof.

    /jobs/j-17?agent=supporter               the page, from the index alone
    /jobs/j-17?agent=supporter&events=yes    the page with the job's records from ClickHouse
    /jobs/j-17?agent=supporter&as=json       the proof

ClickHouse may be slow or down, so the page first comes from the index, and its script then asks for `events=yes`.
ClickHouse is also queried for a job that the index does not know.

The history of a job is hidden from a user who could still give it a second review (`site/jobs.py`).
"""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.auditor import blank_misplaced_events
from sluicegate.schemas.errors import BadInput, NoSuchJob
from sluicegate.schemas.ids import AGENT_POOL, NOT_ENFORCED
from sluicegate.web.index.job_details import JobDetails, find_jobs_by_id, load_job_details
from sluicegate.web.index.search import JobQuery, JobRow
from sluicegate.web.jobs.records import AuditRecords, fetch_audit_records, fetch_proof, withhold_measurements
from sluicegate.web.jobs.timeline import build_timeline, explain_withheld_output
from sluicegate.web.review.payloads import split_into_records
from sluicegate.web.site.jobs import attach_readable_titles, find_hidden_jobs, find_possible_probes, list_jobs
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.request_context import HttpError, RequestContext
from sluicegate.web.site.traces import load_job_trace

NEIGHBOURS: Final = 3
"""How many of the agent's jobs are shown before this one, and after it."""
BLIND_REVIEW_NOTICE: Final = N_(
    "This job is waiting for a second review. Until then, only its reviewers and auditors can see its history."
)
PROBES_NOTICE: Final = N_("While probes are on, a job is hidden from reviewers until its open request is decided.")


def _may_be_probe(ctx: RequestContext, job_id: str, agent: str = "") -> bool:
    """Call this before any lookup, because a missing job would show in an error or in the response time."""
    return any(hidden_id == job_id and agent in ("", owner) for owner, hidden_id in find_possible_probes(ctx))


def fetch_events(ctx: RequestContext, job_id: str) -> list[dict[str, Any]]:
    """Return all events of jobs with this id, oldest first; only intents if the user may give a second review."""
    if _may_be_probe(ctx, job_id):
        raise HttpError(HTTPStatus.FORBIDDEN, _(PROBES_NOTICE))
    rows = withhold_measurements(ctx, blank_misplaced_events(ctx.app_state.auditor.timeline(job_id)))
    is_hidden = any(hidden_id == job_id for _agent, hidden_id in find_hidden_jobs(ctx))
    return [row for row in rows if not is_hidden or row["type"] == "Intent"]


def show_job(ctx: RequestContext) -> Response:
    """Show a job, or with `as=json` give its proof. If several agents used the id, list their jobs."""
    job_id = ctx.query_param("job") or ctx.path_param("job_id")
    agent = ctx.query_param("agent")
    export_format = ctx.query_param("as")
    index = ctx.app_state.index
    if not job_id:
        return ctx.redirect("/jobs")
    if export_format not in ("", "json", "print"):  # `print` was once a separate page, and now shows this one
        raise BadInput(_("`{text}` is unknown; use one of these: {known}", text=export_format, known="json"))
    if export_format == "json":
        return _download_proof(ctx, job_id, agent)
    if _may_be_probe(ctx, job_id, agent):
        return ctx.render(
            "job_unknown.html",
            job_id=job_id,
            jobs=[],
            hidden_notice=_(PROBES_NOTICE),
            records=None,
            topics_by_agent={},
            warning="",
            progress=index.progress,
        )
    jobs = find_jobs_by_id(index, job_id, agent, ctx.query_param("at"))
    attach_readable_titles(ctx.app_state, ctx.me.id, jobs)
    is_one_agent = len({job.agent for job in jobs}) == 1
    details = load_job_details(index, jobs[0]) if is_one_agent else None
    records = None
    if not jobs or (details and (export_format or ctx.query_param("events"))):
        records = fetch_audit_records(ctx, job_id, details.job.agent if details else agent, details)
    # Check this only after everything has been read, because a first verdict may have arrived meanwhile.
    hidden = find_hidden_jobs(ctx)
    is_hidden = any(hidden_id == job_id and agent in ("", hidden_agent) for hidden_agent, hidden_id in hidden)
    jobs = [job for job in jobs if (job.agent, job.job_id) not in hidden]
    if details and not is_hidden:
        return _render_job(ctx, details, records, jobs[1:], hidden)
    records = None if is_hidden else records
    decisions = records.get_bodies("Decision") if records else []
    topics_by_agent = {one["agent_id"]: one.get("topic", "") for one in decisions if "agent_id" in one}
    if len(topics_by_agent) > 1:  # the page lets the user choose an agent
        records, decisions = None, []
    return ctx.render(
        "job_unknown.html",
        job_id=job_id,
        jobs=jobs,
        hidden_notice=_(BLIND_REVIEW_NOTICE) if is_hidden else "",
        records=records,
        topics_by_agent=topics_by_agent,
        warning=_(NOT_ENFORCED) if any(decision.get("pool") == AGENT_POOL for decision in decisions) else "",
        progress=index.progress,
    )


def _build_context(ctx: RequestContext, details: JobDetails, records: AuditRecords | None) -> dict[str, Any]:
    steps = [  # the desk's view forgets old requests, and a link would lead nowhere
        step if ctx.app_state.desk.find(step.request_id or "") else msgspec.structs.replace(step, request_id=None)
        for step in build_timeline(details, records or AuditRecords(), ctx.policy.get_display_name)
    ]
    return {
        "job": details.job,
        "job_details": details,
        "records": records,
        "steps": steps,
        "withheld_notice": explain_withheld_output(details, records or AuditRecords()),
        "warning": _(NOT_ENFORCED) if details.job.pool == AGENT_POOL else "",
        "progress": ctx.app_state.index.progress,
    }


def _render_job(
    ctx: RequestContext,
    details: JobDetails,
    records: AuditRecords | None,
    earlier: list[JobRow],
    hidden: set[tuple[str, str]],
) -> Response:
    job = details.job
    before, after = (
        list_jobs(ctx, JobQuery(agent=job.agent, sort=sort, after=(0, job.at_ms, job.id, 0)), NEIGHBOURS, hidden).jobs
        for sort in ("newest", "oldest")
    )
    # The page's script asks for `events` again and again, and replaces only the timeline.
    trace = None if ctx.query_param("events") else load_job_trace(ctx, job)
    context = _build_context(ctx, details, records) | {"trace": trace, "split_into_records": split_into_records}
    return ctx.render("job.html", **context, before=before[::-1], after=after, earlier=earlier)


def _download_proof(ctx: RequestContext, job_id: str, agent: str) -> Response:
    if _may_be_probe(ctx, job_id, agent):
        raise HttpError(HTTPStatus.FORBIDDEN, _(PROBES_NOTICE))
    try:
        proof = fetch_proof(ctx, job_id, agent)
    except NoSuchJob:
        raise HttpError(
            HTTPStatus.NOT_FOUND, _("this address does not identify exactly one job; open the job from the list")
        ) from None
    # Check this only after the proof has been made, because a first verdict may have arrived meanwhile.
    if any(hidden_id == job_id and agent in ("", hidden_agent) for hidden_agent, hidden_id in find_hidden_jobs(ctx)):
        raise HttpError(HTTPStatus.FORBIDDEN, _(BLIND_REVIEW_NOTICE))
    waiting = ctx.app_state.desk.requests() if ctx.policy.desk.models and ctx.me.may("decide") else []
    if any(one.kind == "intent" and one.job_id == job_id and agent in ("", one.agent_id) for one in waiting):
        message = _("this proof could show a model's answer; download it after the request is decided")
        raise HttpError(HTTPStatus.FORBIDDEN, message)
    name = re.sub(r"[^A-Za-z0-9-]", "_", f"{agent}-{job_id}" if agent else job_id)[:120]
    return Response(
        proof,
        media_type="application/json",
        headers={"content-disposition": f'attachment; filename="proof-{name}.json"'},
    )
