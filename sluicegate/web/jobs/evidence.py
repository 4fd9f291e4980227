"""The records of a job from ClickHouse, and the evidence that the web UI can give with them.

The web UI may not read intents and verdicts in Kafka, where their signatures are. `audit job --evidence` does.
"""

from __future__ import annotations

import datetime
import json
import logging
import shlex
import threading
from typing import Any, Final, Literal

import msgspec

from sluicegate.clients.auditor import blank_misplaced_events
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.job_details import JobDetails, Rows
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.request_context import RequestContext

log = logging.getLogger(__name__)
_QUERY_SLOTS: Final = threading.Semaphore(8)
"""A ClickHouse that hangs must not use up the threads that handle verdicts."""
Comparison = Literal["same", "different", "not_compared"]
COMPARISON_TEXTS: Final[dict[Comparison, str]] = {
    "same": N_("The web UI's index and ClickHouse, two copies of the log, agree on decisions, verdicts and outcome."),
    "different": N_("The web UI's index and ClickHouse differ. One may be behind; if it stays so, verify the log."),
    "not_compared": N_("ClickHouse did not answer. The records are missing, and nothing was compared."),
}
NOT_CHECKED: Final = N_("No signature was checked and no decision was recomputed. These commands do that:")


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
        for row in blank_misplaced_events(table)
    ]
    return AuditRecords(
        _filter_to_job(rows, agent, details) if agent else rows, _parse_time_ms(table.projected_to), table.truncated
    )


def _filter_to_job(rows: Rows, agent: str, details: JobDetails | None) -> Rows:
    """Drop the rows of other jobs with the same id. Verdicts name no agent, so they follow their request.

    A record that names no submission goes with the event that it caused, its grant or its request. What is left is a
    note or a refusal, and belongs to the submission that was the latest at its time.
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


def compare_with_index(details: JobDetails, records: AuditRecords) -> Comparison:
    """Check whether ClickHouse has the same decisions, verdicts and outcome as the index."""
    if records.unavailable:
        return "not_compared"

    def extract(rows: Rows, *names: str) -> list[str]:
        return sorted(repr([row.get(name) for name in names]) for row in rows)

    job, decisions, verdict_columns = (
        details.job,
        records.get_bodies("Decision"),
        ("at_ms", "request_id", "verdict", "reason"),
    )
    if job.outcome == "refused":
        return (
            "same" if any(event.get("code") == job.ended_by for event in records.get_bodies("Refused")) else "different"
        )
    outcomes = ["denied" for event in decisions if event.get("decision") == "DENY"]
    outcomes += [event.get("outcome", "") for event in records.get_bodies("Closed")]
    is_same = (
        extract(details.judgements, "at_ms", "decision") == extract(decisions, "at_ms", "decision")
        and extract(details.verdicts, *verdict_columns, "person")
        == extract(records.get_bodies("VerdictAccepted"), *verdict_columns, "approver_id")
        and outcomes[-1:] == ([job.outcome] if job.ended_ms else [])
    )
    return "same" if is_same else "different"


def build_evidence(ctx: RequestContext, details: JobDetails, records: AuditRecords) -> dict[str, Any]:
    """Build the evidence document. It says what was checked and what was not."""
    comparison, job = compare_with_index(details, records), details.job
    audit_command = ["sluicegate", "audit", "job", "--evidence", "evidence", f"--agent={job.agent}", "--", job.job_id]
    return {
        "format": "sluicegate.page-evidence.v1",
        "tenant": ctx.app_state.tenant,
        "made_at_ms": ctx.now_ms,
        "made_for": ctx.me.id,
        "comparison": comparison,
        "checked": _(COMPARISON_TEXTS[comparison]),
        "not_checked": _(NOT_CHECKED),
        "commands": [shlex.join(audit_command), "sluicegate verify"],
        "index": ctx.app_state.index.progress,
        "job": job,
        "decisions": details.judgements,
        "requests": details.requests,
        "verdicts": details.verdicts,
        "records": records,
    }
