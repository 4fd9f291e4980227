"""Store the events of permits in the index, and count how many calls needed a person each day.

A *permit* is a remembered approval: later calls of the same kind no longer wait for a reviewer. The permits page reads
the table `permit_events`. The board reads `question_days`, to show week by week whether permits and policy changes have
reduced the share of calls that asked a person.
"""

from __future__ import annotations

from sqlite3 import Connection
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.schemas.codec import get_decoder
from sluicegate.schemas.events import (
    Decision,
    Event,
    PermitEnded,
    PermitEvent,
    PermitGiven,
    PermitOffered,
    PermitUsed,
    Resolved,
)
from sluicegate.schemas.ids import BY_MODEL
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.web.index.store import Index, Projection

_CLASSES: Final[dict[str, type[PermitEvent]]] = {
    kind.__name__: kind for kind in (PermitOffered, PermitGiven, PermitUsed, PermitEnded)
}
_TABLES: Final = """
CREATE TABLE permit_events(permit_id TEXT, type TEXT, at_ms INTEGER, body BLOB);
CREATE INDEX permit_events_by_id ON permit_events(permit_id, type);
CREATE INDEX permit_events_by_time ON permit_events(type, at_ms);
-- It never expires: a few rows a day.
CREATE TABLE question_days(day INTEGER, what TEXT, snapshot TEXT, count INTEGER, PRIMARY KEY (day, what, snapshot));
"""
_COUNT: Final = "INSERT INTO question_days VALUES (?, ?, ?, 1) ON CONFLICT DO UPDATE SET count = count + 1"
_UNCOUNT: Final = "INSERT INTO question_days VALUES (?, ?, ?, -1) ON CONFLICT DO UPDATE SET count = count - 1"
_JUDGED_COUNT: Final = """SELECT count(*) FROM judgements
WHERE job = (SELECT id FROM jobs WHERE (job_id, agent, submission_seq) = (?, ?, ?))"""
_MONDAY: Final = 4
"""The first Monday, in days since the epoch."""


class QuestionWeek(NamedTuple):
    """The counts of one week in UTC, which begins on Monday at ``from_ms``.

    ``counts`` counts calls by their first decision: sent to a `reviewer`, left to the `user`, covered by a `permit`, or
    `other`. It also counts the permits that were `given` by reviewers, that users have `confirmed`, and that `ended`.
    ``snapshots`` names the policies that judged their first call in this week.
    """

    from_ms: int
    counts: dict[str, int]
    snapshots: list[str]

    @property
    def calls(self) -> int:
        """How many calls were judged."""
        return sum(self.counts.get(what, 0) for what in ("reviewer", "user", "permit", "other"))

    @property
    def asked_share(self) -> float:
        """The share of the calls that waited for a reviewer or for their user."""
        return (self.counts.get("reviewer", 0) + self.counts.get("user", 0)) / max(1, self.calls)


def _on_permit_event(db: Connection, event: PermitEvent) -> None:
    row = (event.permit_id, type(event).__name__, event.at_ms, msgspec.msgpack.encode(event))
    db.execute("INSERT INTO permit_events VALUES (?, ?, ?, ?)", row)
    if isinstance(event, PermitGiven):
        db.execute(_COUNT, (event.at_ms // DAY_MS, "confirmed" if event.is_from_user else "given", ""))
    elif isinstance(event, PermitEnded):
        db.execute(_COUNT, (event.at_ms // DAY_MS, "ended", ""))


def _on_decision(db: Connection, event: Decision) -> None:
    """Count a call by its first decision. Later decisions about the same job are ignored."""
    key = (event.job_id, event.agent_id, event.submission_seq)
    if event.seq == event.submission_seq or db.execute(_JUDGED_COUNT, key).fetchone()[0] == 1:
        if event.asks in ("reviewers", "model"):
            what = "reviewer"
        elif event.asks == "user":
            what = "user"
        elif event.permit_ids:
            what = "permit"
        else:
            what = "other"
        db.execute(_COUNT, (event.at_ms // DAY_MS, what, event.policy_snapshot))


def _on_resolved(db: Connection, event: Resolved) -> None:
    """Correct the count of a call that no reviewer got, because a model approved it or left it to the user."""
    if (event.by or "").startswith(BY_MODEL):
        day = (event.at_ms - event.waited_ms) // DAY_MS
        db.execute(_UNCOUNT, (day, "reviewer", ""))
        db.execute(_COUNT, (day, "other" if event.outcome == "approved" else "user", ""))


def load_permit_events(index: Index, since_ms: int, permit_id: str = "") -> list[Event]:
    """Return the events that offered, gave or ended a permit since ``since_ms``, and the last use of each such permit.

    With ``permit_id``, return all events of that permit instead.
    """
    sql = """WITH changes AS (SELECT rowid AS id, * FROM permit_events
        WHERE type IN ('PermitOffered', 'PermitGiven', 'PermitEnded') AND at_ms >= :since)
    SELECT type, body FROM permit_events WHERE rowid IN (SELECT id FROM changes UNION ALL SELECT (
        SELECT max(rowid) FROM permit_events WHERE permit_id = changes.permit_id AND type = 'PermitUsed') FROM changes)
    ORDER BY rowid"""
    if permit_id:
        sql = "SELECT type, body FROM permit_events WHERE permit_id = :id ORDER BY rowid"
    rows = index.rows(sql, {"since": since_ms, "id": permit_id})
    with index.decoding():
        return [get_decoder(_CLASSES[name]).decode(body) for name, body in rows]


def list_question_weeks(index: Index, now_ms: int, count: int) -> list[QuestionWeek]:
    """Return the last ``count`` weeks, the latest first. Weeks in which nothing happened are left out."""
    first_day = ((now_ms // DAY_MS - _MONDAY) // 7 - count + 1) * 7 + _MONDAY
    weeks: dict[int, QuestionWeek] = {}

    def get_week(day: int) -> QuestionWeek:
        monday = day - (day - _MONDAY) % 7
        return weeks.setdefault(monday, QuestionWeek(monday * DAY_MS, {}, []))

    for day, what, total in index.rows("SELECT day, what, count FROM question_days WHERE day >= ?", (first_day,)):
        get_week(day).counts[what] = get_week(day).counts.get(what, 0) + total
    firsts = """SELECT snapshot, min(day) AS first FROM question_days WHERE snapshot != '' GROUP BY snapshot
    HAVING first >= ? ORDER BY min(rowid)"""
    for snapshot, day in index.rows(firsts, (first_day,)):
        get_week(day).snapshots.append(snapshot)
    return [weeks[monday] for monday in sorted(weeks, reverse=True)]


_FOLDS: Final[dict[type[Event], Any]] = {
    **dict.fromkeys(_CLASSES.values(), _on_permit_event),
    Decision: _on_decision,
    Resolved: _on_resolved,
}
PROJECTION: Final = Projection(_TABLES, _FOLDS, version=2)
