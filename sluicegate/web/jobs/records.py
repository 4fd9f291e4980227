"""Fetch a job's records from ClickHouse, and its proof, through the audit service.

The audit service returns the records of all jobs with one id. Two agents may both have used `refund-1`, or one agent
may have used it twice, so `_filter_to_job` keeps only the records of the job that the page shows.

If ClickHouse is unavailable, the records are marked `unavailable` and the page is shown without them.
"""

from __future__ import annotations

import datetime
import json
import logging
import threading
from typing import Any, Final

import msgspec

from sluicegate.clients.auditor import blank_misplaced_events
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.job_details import JobDetails, Rows
from sluicegate.web.site.language import _
from sluicegate.web.site.request_context import RequestContext

log = logging.getLogger(__name__)
_QUERY_SLOTS: Final = threading.Semaphore(8)
"""Limits concurrent queries, so that a hanging ClickHouse cannot use up the threads that also handle verdicts."""


class AuditRecords(msgspec.Struct):
    """Rows of the view `job_timeline`, with `at_ms` and a parsed `body`. ClickHouse has no payloads or outputs."""

    rows: Rows = []
    as_of_ms: int = 0
    truncated: bool = False
    unavailable: bool = False

    def get_bodies(self, event_type: str) -> Rows:
        """Return the bodies of the events of one type."""
        return [row["body"] for row in self.rows if row["type"] == event_type]


def _parse_time_ms(timestamp: str | None) -> int:
    return round(datetime.datetime.fromisoformat(timestamp).timestamp() * 1000) if timestamp else 0


def fetch_audit_records(ctx: RequestContext, job_id: str, agent: str, details: JobDetails | None) -> AuditRecords:
    """Fetch the records of an agent's job; without ``agent``, those of all jobs with this id."""
    if not _QUERY_SLOTS.acquire(blocking=False):
        return AuditRecords(unavailable=True)
    try:
        table = ctx.app_state.auditor.timeline(job_id)
    except (BadInput, Unavailable) as error:
        log.warning("cannot read the records of a job: %s", error)
        return AuditRecords(unavailable=True)
    finally:
        _QUERY_SLOTS.release()
    rows = [
        {**row, "at_ms": _parse_time_ms(row["timestamp"]), "body": json.loads(row["body"] or "{}")}
        for row in withhold_measurements(ctx, blank_misplaced_events(table))
    ]
    return AuditRecords(
        _filter_to_job(rows, agent, details) if agent else rows, _parse_time_ms(table.projected_to), table.truncated
    )


def withhold_measurements(ctx: RequestContext, rows: Rows) -> Rows:
    """Remove a model's answers, probes and the signs of a flag from a timeline, unless this user may see them."""
    if ctx.me.may("decide"):
        rows = [row for row in rows if row["type"] not in ("ModelVerdict", "ModelAnswered")]
    if ctx.sees_all_results:
        return rows
    openings = (row for row in rows if row["type"] == "RequestOpened")
    probe_ids = {row["request_id"] for row in openings if json.loads(row["body"] or "{}").get("is_probe")}
    if probe_ids and not any(row["type"] == "Decision" for row in rows):
        return []  # the id was invented, so even a refusal without a request id is about the probe
    # After a flagged person's approval, a second review is drawn with the probability 1.
    withheld = ("Probe", "SecondReviewDrawn") if ctx.policy.desk.probes.rate else ("Probe",)
    kept = (row for row in rows if row["request_id"] not in probe_ids and not row["type"].startswith(withheld))
    return [_remove_flag(row) for row in kept]


def _remove_flag(row: dict[str, Any]) -> dict[str, Any]:
    if "is_unreliable" not in (row["body"] or ""):
        return row
    body = {name: value for name, value in json.loads(row["body"]).items() if name != "is_unreliable"}
    return {**row, "body": msgspec.json.encode(body).decode()}


def _filter_to_job(rows: Rows, agent: str, details: JobDetails | None) -> Rows:
    """Drop the rows of other jobs with the same id.

    Some records, such as verdicts, do not name their submission. Such a record is assigned through the event that it
    caused, its grant or its request. A record without any of these links is a note or a refusal, and belongs to the
    submission that was the latest at its time.
    """
    from_ms = details.job.at_ms if details and details.earlier_ms else 0
    to_ms = details.later_ms if details and details.later_ms else float("inf")
    is_own: dict[object, bool] = {}
    for row in rows:
        body = row["body"]
        if "submission_seq" in body:
            wanted_seq = details.job.submission_seq if details else None
            matches = row["agent_id"] == agent and wanted_seq in (None, body["submission_seq"])
            cause = body.get("cause", {})
            links = (*_get_link_keys(row), (cause.get("topic"), cause.get("partition"), cause.get("offset")))
            is_own |= {link: matches or is_own.get(link, False) for link in links}

    def belongs_to_job(row: dict[str, Any]) -> bool:
        known = (is_own[link] for link in _get_link_keys(row) if link in is_own)
        return next(known, row["agent_id"] == agent and from_ms <= row["at_ms"] < to_ms)

    return [row for row in rows if belongs_to_job(row)]


def _get_link_keys(row: dict[str, Any]) -> list[object]:
    """Return the position of a record, and the ids of its grant and its request."""
    ids = (row["body"].get("grant_id"), row["request_id"])
    return [(row["topic"], row["partition"], row["offset"]), *filter(None, ids)]


def fetch_proof(ctx: RequestContext, job_id: str, agent: str) -> bytes:
    """Fetch the file that `sluicegate audit job --proof` writes. Raises as `Auditor.proof`."""
    if not _QUERY_SLOTS.acquire(blocking=False):
        raise Unavailable(_("the audit service is busy; try again in a moment"))
    try:
        return ctx.app_state.auditor.proof(job_id, agent)
    finally:
        _QUERY_SLOTS.release()
