"""Delete old jobs, requests, workflow runs and audit counts, so that the index does not fill the disk.

With `web_retention_days` at 90, a job is deleted 90 days after it ended. A job or request that is still open is never
deleted. The daily sums of rules and the history of autonomy levels are kept as well.
"""

from __future__ import annotations

import json
from typing import Final

from sluicegate.policies.documents.desk import PERMIT_SEC_MAX
from sluicegate.web.index.store import HOUR_MS, Index

BATCH: Final = 5_000
"""How many jobs, and how many requests, one transaction deletes."""
# The last row stays, because SQLite would give its id to the next job.
_OLD_JOBS: Final = """SELECT id FROM jobs j
WHERE at_ms < :before AND ended_ms < :before AND id < (SELECT max(id) FROM jobs) AND NOT EXISTS (
    SELECT 1 FROM requests r WHERE r.job_id = j.job_id AND r.agent = j.agent AND r.opened_ms < :before
    AND coalesce(r.ended_ms, :before) >= :before)
LIMIT :count"""
_OLD_REQUESTS: Final = """SELECT request_id FROM requests r
WHERE opened_ms < :before AND ended_ms < :before AND NOT EXISTS (
    SELECT 1 FROM jobs j WHERE j.job_id = r.job_id AND j.agent = r.agent AND j.at_ms < :before)
LIMIT :count"""
_OLD_PERMIT_EVENTS: Final = """DELETE FROM permit_events
WHERE type IN ('PermitOffered', 'PermitGiven', 'PermitUsed', 'PermitEnded') AND at_ms < ?"""
_IDS: Final = "(SELECT value FROM json_each(?))"
_LAST_USE: Final = "NOT EXISTS (SELECT 1 FROM jobs j WHERE j.job_id = old.job_id AND j.agent = old.agent)"
"""The SQL condition that the agent has no other job with the same id left in the index."""


def delete_expired(index: Index, before_ms: int) -> bool:
    """Delete a batch of the jobs and requests that ended before a time; a job and its requests go together.

    It also works on a disk that is too full for new events.

    Returns:
        Whether there may be more to delete.

    Raises:
        Unavailable: The index cannot be written.
    """
    limits = {"before": before_ms, "count": BATCH}
    with index.connection() as db, db:
        jobs = [row[0] for row in db.execute(_OLD_JOBS, limits)]
        if jobs:
            ids = (json.dumps(jobs),)
            names = db.execute(f"SELECT agent, job_id FROM jobs WHERE id IN {_IDS}", ids).fetchall()
            for table, column in (("job_rules", "job"), ("judgements", "job"), ("titles", "job"), ("jobs", "id")):
                db.execute(f"DELETE FROM {table} WHERE {column} IN {_IDS}", ids)
            for table in ("rule_jobs", "rule_answers"):
                db.executemany(f"DELETE FROM {table} AS old WHERE agent = ? AND job_id = ? AND {_LAST_USE}", names)
        requests = db.execute(_OLD_REQUESTS, limits).fetchall()
        for table in ("verdicts", "requests"):
            db.executemany(f"DELETE FROM {table} WHERE request_id = ?", requests)
        runs = db.execute("SELECT id FROM runs WHERE ended_ms < :before LIMIT :count", limits).fetchall()
        for table, column in (("run_events", "run"), ("runs", "id")):
            db.executemany(f"DELETE FROM {table} WHERE {column} = ?", runs)
        for table in ("agent_troubles", "audit_hours", "audit_samples"):
            db.execute(f"DELETE FROM {table} WHERE hour < ?", (before_ms // HOUR_MS,))
        db.execute("DELETE FROM early_facts WHERE at_ms < ?", (before_ms,))  # Kafka has deleted their decisions
        db.execute(_OLD_PERMIT_EVENTS, (before_ms - PERMIT_SEC_MAX * 1000,))
    return BATCH in (len(jobs), len(requests), len(runs))
