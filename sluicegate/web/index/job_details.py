"""Load what the index knows about one job, for the job's page: its decisions, approval requests and verdicts."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.schemas.codec import get_decoder
from sluicegate.schemas.events import Fact
from sluicegate.web.index.jobs import REQUEST_OF_JOB_SQL
from sluicegate.web.index.search import JobRow, load_jobs
from sluicegate.web.index.store import Index

SAME_ID_JOBS_MAX: Final = 50
ROWS_MAX: Final = 500
Rows = list[dict[str, Any]]


class JobDetails(msgspec.Struct):
    """A job with its rows of the tables `judgements`, `requests` and `verdicts`, oldest first.

    An agent can use a job id again. ``earlier_ms`` is when its previous job with this id ended, and ``later_ms`` is
    when its next one was submitted. Each is None if there is no such job.
    """

    job: JobRow
    judgements: Rows
    requests: Rows
    verdicts: Rows
    earlier_ms: int | None
    later_ms: int | None
    looked_up: list[Fact] = []
    """The looked-up facts of its last decision."""


def find_jobs_by_id(index: Index, job_id: str, agent: str = "", at_ms: str = "") -> list[JobRow]:
    """Return the latest jobs with an id; only those of an agent or of a time, if given. Raises Unavailable."""
    rows = index.rows(
        f"""SELECT id FROM jobs WHERE job_id = ? AND ? IN ('', agent) AND ? IN ('', CAST(at_ms AS TEXT))
        ORDER BY at_ms DESC, id DESC LIMIT {SAME_ID_JOBS_MAX}""",
        (job_id, agent, at_ms),
    )
    return load_jobs(index, [row["id"] for row in rows])


def load_job_details(index: Index, job: JobRow) -> JobDetails:
    """Load a job's details, with at most `ROWS_MAX` rows of each table. Raises Unavailable."""

    def fetch_rows(sql: str) -> Rows:
        return [dict(row) for row in index.rows(f"{sql} LIMIT {ROWS_MAX}", (job.id,))]

    requests_sql = f"FROM jobs CROSS JOIN requests r ON jobs.id = ? AND {REQUEST_OF_JOB_SQL}"
    [neighbours] = fetch_rows(
        """SELECT max(iif(o.id < j.id, o.ended_ms, NULL)) AS earlier_ms,
            min(iif(o.id > j.id, o.at_ms, NULL)) AS later_ms
        FROM jobs j JOIN jobs o USING (job_id, agent) WHERE j.id = ? AND 'refused' NOT IN (j.outcome, o.outcome)"""
    )
    judgements = fetch_rows("SELECT at_ms, decision, reason, rules, snapshot, would FROM judgements WHERE job = ?")
    last = index.rows("SELECT looked_up FROM judgements WHERE job = ? ORDER BY seq DESC LIMIT 1", (job.id,))
    with index.decoding():
        looked_up = [fact for (packed,) in last if packed for fact in get_decoder(list[Fact]).decode(packed)]
    return JobDetails(
        job,
        [{**judgement, "rules": judgement["rules"].splitlines()} for judgement in judgements],
        fetch_rows(f"SELECT r.* {requests_sql} ORDER BY opened_ms"),
        fetch_rows(f"SELECT v.* {requests_sql} CROSS JOIN verdicts v ON v.request_id = r.request_id ORDER BY v.at_ms"),
        **neighbours,
        looked_up=looked_up,
    )
