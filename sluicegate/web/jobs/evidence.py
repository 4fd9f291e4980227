"""The records of a job from ClickHouse, and the evidence that the page can give with them.

The page may not read intents and verdicts in Kafka, where their signatures are. `audit job --evidence` does.
"""

from __future__ import annotations

import datetime
import json
import logging
import shlex
import threading
from typing import Any, Final, Literal

import msgspec

from sluicegate.clients.auditor import checked_events
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.case import Case, Rows
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.visits import Visit

log = logging.getLogger(__name__)
_ASKING: Final = threading.Semaphore(8)
"""A ClickHouse that hangs must not take the threads with which people decide."""
Comparison = Literal["same", "different", "not_compared"]
COMPARED: Final[dict[Comparison, str]] = {
    "same": N_("The page's index and ClickHouse, two copies of the log, agree on decisions, verdicts and outcome."),
    "different": N_("The page's index and ClickHouse differ. One may be behind; if it stays so, verify the log."),
    "not_compared": N_("ClickHouse did not answer. The records are missing, and nothing was compared."),
}
NOT_CHECKED: Final = N_("No signature was checked and no decision was recomputed. These commands do that:")


class Records(msgspec.Struct):
    """Rows of the view `job_timeline`, with `at_ms` and a parsed `body`. ClickHouse has no payloads or outputs."""

    rows: Rows = []
    as_of_ms: int = 0
    truncated: bool = False
    away: bool = False

    def bodies(self, kind: str) -> Rows:
        """The events of one class."""
        return [row["body"] for row in self.rows if row["type"] == kind]


def _ms(moment: str | None) -> int:
    return round(datetime.datetime.fromisoformat(moment).timestamp() * 1000) if moment else 0


def records_of(visit: Visit, job_id: str, agent: str, case: Case | None) -> Records:
    """The records about an agent's job; without ``agent`` about all jobs with this id."""
    if not _ASKING.acquire(blocking=False):
        return Records(away=True)
    try:
        table = visit.world.auditor.timeline(job_id)
    except (BadInput, Unavailable) as error:
        log.warning("cannot read the records of a job: %s", error)
        return Records(away=True)
    finally:
        _ASKING.release()
    rows = [
        {**row, "at_ms": _ms(row["timestamp"]), "body": json.loads(row["body"] or "{}")}
        for row in checked_events(table)
    ]
    return Records(_own(rows, agent, case) if agent else rows, _ms(table.projected_to), table.truncated)


def _own(rows: Rows, agent: str, case: Case | None) -> Rows:
    """Without other jobs of the same id.

    A record that names no submission goes with the event that it caused, its grant or its request. What is left is a
    note or a refusal, and belongs to the submission that was the latest at its time.
    """
    begin = case.job.at_ms if case and case.earlier_ms else 0
    end = case.later_ms if case and case.later_ms else float("inf")
    is_own: dict[object, bool] = {}
    for row in rows:
        body = row["body"]
        if "submission_seq" in body:
            wanted_seq = case.job.submission_seq if case else None
            matches = row["agent_id"] == agent and wanted_seq in (None, body["submission_seq"])
            cause = body.get("cause", {})
            links = (*_links(row), (cause.get("topic"), cause.get("partition"), cause.get("offset")))
            is_own |= {link: matches or is_own.get(link, False) for link in links}

    def fits(row: dict[str, Any]) -> bool:
        known = (is_own[link] for link in _links(row) if link in is_own)
        return next(known, row["agent_id"] == agent and begin <= row["at_ms"] < end)

    return [row for row in rows if fits(row)]


def _links(row: dict[str, Any]) -> list[object]:
    """The place of a record, and the ids of its grant and its request."""
    ids = (row["body"].get("grant_id"), row["request_id"])
    return [(row["topic"], row["partition"], row["offset"]), *filter(None, ids)]


def compared(case: Case, records: Records) -> Comparison:
    """Whether ClickHouse has the same decisions, verdicts and outcome as the index."""
    if records.away:
        return "not_compared"

    def values(rows: Rows, *names: str) -> list[str]:
        return sorted(repr([row.get(name) for name in names]) for row in rows)

    job, decisions, said = case.job, records.bodies("Decision"), ("at_ms", "request_id", "verdict", "reason")
    if job.outcome == "refused":
        return "same" if any(each.get("code") == job.ended_by for each in records.bodies("Refused")) else "different"
    ends = ["denied" for each in decisions if each.get("decision") == "DENY"]
    ends += [each.get("outcome", "") for each in records.bodies("Closed")]
    same = (
        values(case.judgements, "at_ms", "decision") == values(decisions, "at_ms", "decision")
        and values(case.verdicts, *said, "person") == values(records.bodies("VerdictAccepted"), *said, "approver_id")
        and ends[-1:] == ([job.outcome] if job.ended_ms else [])
    )
    return "same" if same else "different"


def evidence_of(visit: Visit, case: Case, records: Records) -> dict[str, Any]:
    """The document to download. It says what was checked and what was not."""
    comparison, job = compared(case, records), case.job
    collect = ["sluicegate", "audit", "job", "--evidence", "evidence", f"--agent={job.agent}", "--", job.job_id]
    return {
        "format": "sluicegate.page-evidence.v1",
        "tenant": visit.world.tenant,
        "made_at_ms": visit.now_ms,
        "made_for": visit.me.id,
        "comparison": comparison,
        "checked": _(COMPARED[comparison]),
        "not_checked": _(NOT_CHECKED),
        "commands": [shlex.join(collect), "sluicegate verify"],
        "index": visit.world.index.progress,
        "job": job,
        "decisions": case.judgements,
        "requests": case.requests,
        "verdicts": case.verdicts,
        "records": records,
    }
