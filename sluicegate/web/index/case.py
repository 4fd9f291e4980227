"""All that the index holds about one job."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.web.index.jobs import ITS_REQUEST
from sluicegate.web.index.search import Job, jobs_of
from sluicegate.web.index.store import Index

USES_MAX: Final = 50
ROWS_MAX: Final = 500
Rows = list[dict[str, Any]]


class Case(msgspec.Struct):
    """A job with its rows of the tables `judgements`, `requests` and `verdicts`, oldest first.

    The agent's last job with the same id ended at ``earlier_ms``, and its next one came at ``later_ms``.
    """

    job: Job
    judgements: Rows
    requests: Rows
    verdicts: Rows
    earlier_ms: int | None
    later_ms: int | None


def uses_of(index: Index, job_id: str, agent: str = "", at_ms: str = "") -> list[Job]:
    """The latest jobs with an id; only those of an agent or of a time, if given. Raises Unavailable."""
    rows = index.rows(
        f"""SELECT id FROM jobs WHERE job_id = ? AND ? IN ('', agent) AND ? IN ('', CAST(at_ms AS TEXT))
        ORDER BY at_ms DESC, id DESC LIMIT {USES_MAX}""",
        (job_id, agent, at_ms),
    )
    return jobs_of(index, [row["id"] for row in rows])


def case_of(index: Index, job: Job) -> Case:
    """The case of a job, with at most `ROWS_MAX` rows of each table. Raises Unavailable."""

    def rows(sql: str) -> Rows:
        return [dict(row) for row in index.rows(f"{sql} LIMIT {ROWS_MAX}", (job.id,))]

    requests = f"FROM jobs CROSS JOIN requests r ON jobs.id = ? AND {ITS_REQUEST}"
    [others] = rows(
        """SELECT max(iif(o.id < j.id, o.ended_ms, NULL)) AS earlier_ms,
            min(iif(o.id > j.id, o.at_ms, NULL)) AS later_ms
        FROM jobs j JOIN jobs o USING (job_id, agent) WHERE j.id = ? AND 'refused' NOT IN (j.outcome, o.outcome)"""
    )
    judgements = rows("SELECT at_ms, decision, reason, rules, snapshot, would FROM judgements WHERE job = ?")
    return Case(
        job,
        [{**each, "rules": each["rules"].splitlines()} for each in judgements],
        rows(f"SELECT r.* {requests} ORDER BY opened_ms"),
        rows(f"SELECT v.* {requests} CROSS JOIN verdicts v ON v.request_id = r.request_id ORDER BY v.at_ms"),
        **others,
    )
