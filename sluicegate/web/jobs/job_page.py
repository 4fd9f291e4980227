"""One job: its story, what else its agent did then, and its evidence.

The page comes from the index at once. ClickHouse may be slow or away, so it is asked only with `events=yes`, which the
script does afterwards, for evidence, and for a job that the index does not know.
"""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.auditor import checked_events
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import AGENT_POOL, NOT_ENFORCED
from sluicegate.web.index.case import Case, case_of, uses_of
from sluicegate.web.index.search import Job, Wanted
from sluicegate.web.jobs.evidence import Records, evidence_of, records_of
from sluicegate.web.jobs.story import story
from sluicegate.web.site.jobs import hidden_jobs, listed
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.visits import Refusal, Visit

NEIGHBOURS: Final = 3
"""How many of the agent's jobs are shown before this one, and after it."""
BLIND: Final = N_("This job waits for a second review. Until then, only its reviewers and auditors see its story.")


def timeline(visit: Visit, job_id: str) -> list[dict[str, Any]]:
    """Every event about jobs with this id, oldest first; only the intents for who may give a second review."""
    rows = checked_events(visit.world.auditor.timeline(job_id))
    blind = any(each == job_id for _agent, each in hidden_jobs(visit))
    return [row for row in rows if not blind or row["type"] == "Intent"]


def show(visit: Visit) -> Response:
    """The job's page, or with `as=json` or `as=print` its evidence. If several agents used the id, their jobs."""
    job_id, agent = visit.asked("job") or visit.place("job_id"), visit.asked("agent")
    form, index = visit.asked("as"), visit.world.index
    if not job_id:
        return visit.go("/jobs")
    if form not in ("", "json", "print"):
        raise BadInput(_("`{text}` is unknown; use one of these: {known}", text=form, known="json, print"))
    uses = uses_of(index, job_id, agent, visit.asked("at"))
    visit.world.titles.name(uses)
    case = case_of(index, uses[0]) if len({job.agent for job in uses}) == 1 else None
    records = None
    if not uses or (case and (form or visit.asked("events"))):
        records = records_of(visit, job_id, case.job.agent if case else agent, case)
    hidden = hidden_jobs(visit)  # after all is read: a first verdict may have come meanwhile
    blind = any(each == job_id and agent in ("", whose) for whose, each in hidden)
    uses = [job for job in uses if (job.agent, job.job_id) not in hidden]
    if case and not blind:
        return _evidence(visit, case, records) if form and records else _known(visit, case, records, uses[1:], hidden)
    if form and blind:
        raise Refusal(HTTPStatus.FORBIDDEN, _(BLIND))
    if form:
        raise Refusal(HTTPStatus.NOT_FOUND, _("this address names no single job; open the job from the list"))
    records = None if blind else records
    pools = [each.get("pool") for each in records.bodies("Decision")] if records else []
    return visit.page(
        "job_unknown.html",
        job_id=job_id,
        uses=uses,
        blind=_(BLIND) if blind else "",
        records=records,
        warning=_(NOT_ENFORCED) if AGENT_POOL in pools else "",
        progress=index.progress,
    )


def _told(visit: Visit, case: Case, records: Records | None) -> dict[str, Any]:
    steps = [  # the desk's view forgets old requests, and a link would lead nowhere
        step if visit.world.desk.find(step.request_id or "") else msgspec.structs.replace(step, request_id=None)
        for step in story(case, records or Records(), visit.policy.name_of)
    ]
    return {
        "job": case.job,
        "case": case,
        "records": records,
        "steps": steps,
        "warning": _(NOT_ENFORCED) if case.job.pool == AGENT_POOL else "",
        "progress": visit.world.index.progress,
    }


def _known(
    visit: Visit, case: Case, records: Records | None, earlier: list[Job], hidden: set[tuple[str, str]]
) -> Response:
    job = case.job
    before, after = (
        listed(visit, Wanted(agent=job.agent, sort=sort, after=(0, job.at_ms, job.id, 0)), NEIGHBOURS, hidden).jobs
        for sort in ("newest", "oldest")
    )
    return visit.page("job.html", **_told(visit, case, records), before=before[::-1], after=after, earlier=earlier)


def _evidence(visit: Visit, case: Case, records: Records) -> Response:
    evidence = evidence_of(visit, case, records)
    if visit.asked("as") == "print":
        return visit.page("job_evidence.html", **_told(visit, case, records), evidence=evidence)
    name = re.sub(r"[^A-Za-z0-9-]", "_", f"{case.job.agent}-{case.job.job_id}")[:120]
    headers = {"content-disposition": f'attachment; filename="evidence-{name}.json"'}
    return Response(msgspec.json.format(msgspec.json.encode(evidence)), media_type="application/json", headers=headers)
