"""What happened in a generated tenant, as its agents, workers and people know it.

The generator writes this from its own plan, and never from Sluicegate's events. A wrong answer of a command or query
therefore differs from it. It is an SQLite file, so that a year of jobs needs no memory and a check can use SQL.
"""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Any, Final, NamedTuple

FILE: Final = "known.db"
_TABLES: Final = """
CREATE TABLE IF NOT EXISTS jobs(
    job_id TEXT PRIMARY KEY, agent_id, topic, scene, at_ms, decision, outcome, has_run, allowed_by, reviewer,
    amount_usd, output_review, request_id, finding, is_erased);
CREATE TABLE IF NOT EXISTS others(kind, at_ms, subject, detail);
"""


class Job(NamedTuple):
    """One job. ``reviewer`` decided on the job or on its held output, and ``finding`` is the answer to its audit."""

    job_id: str
    agent_id: str
    topic: str
    scene: str
    at_ms: int
    decision: str
    outcome: str
    has_run: bool
    allowed_by: str
    reviewer: str
    amount_usd: int | None
    output_review: str
    request_id: str | None = None
    finding: str | None = None
    is_erased: bool = False


class Known:
    """The table `jobs` has one `Job` per row. The table `others` has workflow runs, commands, incidents and so on."""

    def __init__(self, folder: Path) -> None:
        self._db = sqlite3.connect(folder / FILE)
        self._db.executescript(_TABLES)

    def add_job(self, job: Job) -> None:
        """Record a job when it is submitted."""
        self._db.execute(f"INSERT INTO jobs VALUES({', '.join('?' * len(job))})", job)

    def update_job(self, job_id: str, column: str, value: Any) -> None:
        """Record something that is known only later."""
        self._db.execute(f"UPDATE jobs SET {column} = ? WHERE job_id = ?", (value, job_id))

    def add(self, kind: str, at_ms: int, subject: str = "", detail: str = "") -> None:
        """Record something that is not a job."""
        self._db.execute("INSERT INTO others VALUES(?, ?, ?, ?)", (kind, at_ms, subject, detail))

    def close(self) -> None:
        """Save and close the file."""
        self._db.commit()
        self._db.close()

    def rows(self, sql: str, *values: Any) -> list[list[Any]]:
        """Return the rows of a query."""
        return [list(row) for row in self._db.execute(sql, values)]

    def count(self, where: str = "1", *values: Any) -> int:
        """Count the jobs that meet an SQL condition."""
        return int(self.rows(f"SELECT count(*) FROM jobs WHERE {where}", *values)[0][0])

    def job(self, job_id: str) -> Job:
        """Return the job with this id."""
        return Job(*self.rows("SELECT * FROM jobs WHERE job_id = ?", job_id)[0])

    def find_job(self, scene: str, *, newest: bool = False) -> Job:
        """Return the oldest or the newest job of a scene that is not erased."""
        sql = f"SELECT * FROM jobs WHERE scene = ? AND NOT is_erased ORDER BY rowid {'DESC' if newest else ''} LIMIT 1"
        return Job(*self.rows(sql, scene)[0])

    def list_others(self, kind: str, since_ms: int = 0) -> list[tuple[str, str]]:
        """Return subject and detail of everything of a kind, oldest first."""
        sql = "SELECT subject, detail FROM others WHERE kind = ? AND at_ms >= ? ORDER BY rowid"
        return [(subject, detail) for subject, detail in self.rows(sql, kind, since_ms)]
