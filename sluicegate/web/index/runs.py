"""Fill and read the index's tables of workflow runs.

    RunStarted                 adds a row in `runs`
    StepChanged, RunChanged    add a row in `run_events`, for the latest run with that id
    RunEnded                   stores how that run ended

A run's input and output are not stored. An id can be used again, so a run is found by its id and a time.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from sqlite3 import Connection, Row
from typing import Final

import msgspec

from sluicegate.schemas.codec import from_builtins
from sluicegate.schemas.events import RunChanged, RunEnded, RunStarted, StepChanged
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.web.index.jobs import MESSAGE_CHARS_MAX
from sluicegate.web.index.search import JobRow, load_jobs
from sluicegate.web.index.store import Index, Projection

EVENTS_MAX: Final = 2_000
"""How many events of one run are read. The oldest are left out."""
END_OF_TIME_MS: Final = 10**15
_TABLES: Final = """
CREATE TABLE runs(
    id INTEGER PRIMARY KEY, run_id TEXT, at_ms INTEGER, workflow TEXT, agent TEXT, calling_job_id TEXT, snapshot TEXT,
    steps TEXT, state TEXT DEFAULT 'running', ended_ms INTEGER, reason TEXT DEFAULT ''
);
CREATE INDEX runs_by_id ON runs(run_id, at_ms);
CREATE INDEX runs_by_end ON runs(ended_ms);
CREATE TABLE run_events(
    run INTEGER, at_ms INTEGER, step TEXT, change TEXT, attempt INTEGER, reason TEXT, branch TEXT, by TEXT
);
CREATE INDEX run_events_by_run ON run_events(run);
"""
_LATEST: Final = "(SELECT max(id) FROM runs WHERE run_id = ?)"
_ADD_EVENT: Final = f"INSERT INTO run_events SELECT id, ?, ?, ?, ?, ?, ?, ? FROM runs WHERE id = {_LATEST}"
_SET_STATE: Final = f"UPDATE runs SET state = ?, ended_ms = ?, reason = ? WHERE id = {_LATEST}"
_OF_RUN: Final = "job_id IN (SELECT value FROM json_each(:ids)) AND agent GLOB :agents"
_JOBS_SQL: Final = f"SELECT id FROM jobs WHERE {_OF_RUN} AND +at_ms >= :from AND +at_ms < :to ORDER BY id"
_REQUESTS_SQL: Final = f"SELECT * FROM requests WHERE {_OF_RUN} AND +opened_ms >= :from AND +opened_ms < :to"


class RunEvent(msgspec.Struct, frozen=True):
    """A change of a step, or of the whole run if ``step`` is empty. ``by`` is the key id behind a command."""

    at_ms: int
    step: str
    change: str
    attempt: int
    reason: str
    branch: str
    by: str


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """One run. ``state`` is `running`, `paused` or its outcome. ``next_ms`` is when its id was used again."""

    run_id: str
    at_ms: int
    workflow: str
    agent: str
    calling_job_id: str | None
    snapshot: str
    steps: list[str]
    state: str
    ended_ms: int | None
    reason: str
    next_ms: int | None
    events: list[RunEvent]
    is_cut: bool
    """Whether it has more than `EVENTS_MAX` events."""


def _shorten(reason: str | None) -> str:
    return (reason or "")[:MESSAGE_CHARS_MAX]


def _on_started(db: Connection, event: RunStarted) -> None:
    origin = (event.workflow, event.agent_id, event.calling_job_id, event.policy_snapshot)
    db.execute(
        "INSERT INTO runs(run_id, at_ms, workflow, agent, calling_job_id, snapshot, steps) VALUES (?,?,?,?,?,?,?)",
        (event.run_id, event.at_ms, *origin, json.dumps(event.steps)),
    )


def _on_step_changed(db: Connection, event: StepChanged) -> None:
    change = (event.step, event.change, event.attempt, _shorten(event.reason), event.branch or "")
    db.execute(_ADD_EVENT, (event.at_ms, *change, "", event.run_id))


def _on_command(db: Connection, event: RunChanged) -> None:
    db.execute(_ADD_EVENT, (event.at_ms, "", event.action, 0, _shorten(event.reason), "", event.by, event.run_id))
    if event.action != "cancel":  # a cancelled run gets its state from `RunEnded`
        db.execute(_SET_STATE, ("paused" if event.action == "pause" else "running", None, "", event.run_id))


def _on_ended(db: Connection, event: RunEnded) -> None:
    db.execute(_SET_STATE, (event.outcome, event.at_ms, _shorten(event.reason), event.run_id))


def load_run(index: Index, run_id: str, at_ms: int) -> Run | None:
    """Return the last run with this id that had begun at a time, or else the first one. Raises Unavailable."""
    rows = index.rows("SELECT * FROM runs WHERE run_id = ? AND at_ms <= ? ORDER BY id DESC LIMIT 1", (run_id, at_ms))
    rows = rows or index.rows("SELECT * FROM runs WHERE run_id = ? ORDER BY id LIMIT 1", (run_id,))
    if not rows:
        return None
    run = dict(rows[0])
    (next_ms,) = index.rows("SELECT min(at_ms) FROM runs WHERE run_id = ? AND id > ?", (run_id, run["id"]))[0]
    newest = index.rows(
        "SELECT * FROM run_events WHERE run = ? ORDER BY rowid DESC LIMIT ?", (run["id"], EVENTS_MAX + 1)
    )
    events = [dict(event) for event in reversed(newest[:EVENTS_MAX])]
    with index.decoding():
        run.update(steps=msgspec.json.decode(run["steps"]), events=events, is_cut=len(newest) > EVENTS_MAX)
        return from_builtins({**run, "next_ms": next_ms}, Run)


def load_jobs_and_requests(index: Index, run: Run, job_ids: Iterable[str]) -> tuple[list[JobRow], list[Row]]:
    """Return a run's jobs and its rows of `requests` that have these job ids, oldest first. Raises Unavailable."""
    ids, to_ms = json.dumps([*job_ids]), run.next_ms or END_OF_TIME_MS
    params = {"ids": ids, "agents": f"{WORKFLOW}*", "from": run.at_ms, "to": to_ms}
    jobs = load_jobs(index, [row["id"] for row in index.rows(_JOBS_SQL, params)])
    return jobs, index.rows(f"{_REQUESTS_SQL} ORDER BY opened_ms", params)


PROJECTION: Final = Projection(
    _TABLES, {RunStarted: _on_started, StepChanged: _on_step_changed, RunChanged: _on_command, RunEnded: _on_ended}
)
