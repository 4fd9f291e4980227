"""What the index keeps about agents: levels, how their jobs count, samples, and what got in their way.

The gate journals changes of level, but not the score between them. So these tables keep, for each job, when it ended
and when it became an error, by the `seq` of the gate's journal. `standing.py` adds them up.
"""

from __future__ import annotations

import sqlite3
from decimal import Decimal
from typing import Final

from sluicegate.schemas.events import AuditDrawn, Cause, Closed, Decision, Finding, Held, LevelChanged, Noted, Refused
from sluicegate.web.index.store import HOUR_MS, Area

TEXT_CHARS_MAX: Final = 500
_TABLES: Final = """
CREATE TABLE agent_topics (agent, topic, tags, level, seq, control_offset, PRIMARY KEY (agent, topic)) WITHOUT ROWID;
CREATE TABLE agent_levels (agent, domain, number, at_ms, cause, control_offset, change, level, level_before, version,
    reason, job_id, request_id, person, PRIMARY KEY (agent, domain, number)) WITHOUT ROWID;
CREATE TABLE agent_turns (agent, at_ms, seq, cause, control_offset, not_signed_off,
    PRIMARY KEY (agent, at_ms, seq)) WITHOUT ROWID;
CREATE TABLE agent_scores (agent, job INTEGER, topic, ended_seq, ended_ms, outcome, wrong_seq, wrong_ms, by_audit,
    correct, PRIMARY KEY (agent, job)) WITHOUT ROWID;
CREATE TABLE agent_troubles (agent, kind, hour, code, at_ms, text, job_id, n,
    PRIMARY KEY (agent, kind, hour, code)) WITHOUT ROWID;
CREATE TABLE audit_hours (agent, hour, probability, jobs, drawn, judged, wrong,
    PRIMARY KEY (agent, hour, probability)) WITHOUT ROWID;
CREATE TABLE audit_samples (request_id PRIMARY KEY, agent, hour, probability) WITHOUT ROWID;
"""
_JOB: Final = "FROM jobs WHERE id = (SELECT max(id) FROM jobs WHERE agent = :agent AND job_id = :job_id) ON CONFLICT DO"
_ENDED: Final = f"""INSERT INTO agent_scores (agent, job, topic, ended_seq, ended_ms, outcome)
SELECT agent, id, topic, :seq, :at_ms, :said {_JOB} UPDATE SET ended_seq = :seq, ended_ms = :at_ms,
outcome = :said"""
_WRONG: Final = f"""INSERT INTO agent_scores (agent, job, topic, wrong_seq, wrong_ms, by_audit)
SELECT agent, id, topic, :seq, :at_ms, :said {_JOB} UPDATE SET wrong_seq = :seq, wrong_ms = :at_ms, by_audit = :said
WHERE wrong_seq IS NULL"""
_CORRECT: Final = f"""INSERT INTO agent_scores (agent, job, topic, correct)
SELECT agent, id, topic, 1 {_JOB} UPDATE SET correct = 1"""

# The gate's notes. Their words cannot change unnoticed: `verify` compares them byte for byte.
_WEIGHED: Final = frozenset(
    {"level", "incident", "breach", "unreported", "finding", "second_review", "break_glass_review"}
)
_NOT_SIGNED_OFF: Final = (("level", "refused"), ("level", "nobody signed it off in time"))
_FOUND_WRONG: Final = (
    ("second_review", "a second reviewer disagrees"),
    ("break_glass_review", "it was wrong to run this"),
)


def _place(cause: Cause) -> str:
    return f"{cause.topic}/{cause.partition}/{cause.offset}"


def _turn(db: sqlite3.Connection, event: Decision | Closed | Noted, not_signed_off: bool = False) -> None:
    """Keep an input that may have changed a level: the change itself, in another topic, has no `seq`."""
    row = (event.agent_id, event.at_ms, event.seq, _place(event.cause), event.control_offset, not_signed_off)
    db.execute("INSERT OR IGNORE INTO agent_turns VALUES (?,?,?,?,?,?)", row)


def _score(db: sqlite3.Connection, sql: str, event: Closed | Noted, said: object = None) -> None:
    job = {"agent": event.agent_id, "job_id": event.job_id}
    db.execute(sql, {**job, "seq": event.seq, "at_ms": event.at_ms, "said": said})


def _trouble(db: sqlite3.Connection, event: Noted | Refused | Held, kind: str, code: str, text: str = "") -> None:
    """Keep the first of a kind and code in each hour, and count the others."""
    agent, code, text, job_id = ((each or "")[:TEXT_CHARS_MAX] for each in (event.agent_id, code, text, event.job_id))
    db.execute(
        "INSERT INTO agent_troubles VALUES (?,?,?,?,?,?,?,1) ON CONFLICT DO UPDATE SET n = n + 1",
        (agent, kind, event.at_ms // HOUR_MS, code, event.at_ms, text, job_id if isinstance(event, Noted) else ""),
    )


def _decided(db: sqlite3.Connection, event: Decision) -> None:
    row = (event.agent_id, event.topic, " ".join(event.risk_tags), event.level, event.seq, event.control_offset)
    db.execute("REPLACE INTO agent_topics VALUES (?,?,?,?,?,?)", row)
    if event.decision == "DENY":
        _turn(db, event)


def _closed(db: sqlite3.Connection, event: Closed) -> None:
    _turn(db, event)
    _score(db, _ENDED, event, event.counts_as)


def _noted(db: sqlite3.Connection, event: Noted) -> None:
    if event.kind not in _WEIGHED or event.agent_id is None:
        return
    said = (event.kind, event.detail)
    _turn(db, event, said in _NOT_SIGNED_OFF)
    found = (event.detail or "").partition(" by ")[0] if event.kind == "finding" else ""
    if found == "correct":
        _score(db, _CORRECT, event)
    elif found in ("wrong", "harmful") or said in _FOUND_WRONG:
        _score(db, _WRONG, event, bool(found))
    elif event.kind == "incident":
        _trouble(db, event, "incident", str(event.seq), event.detail or "")
    elif event.kind == "breach" and event.detail != "not the current attempt":
        _trouble(db, event, "breach", str(event.seq), event.detail or "")


def _refused(db: sqlite3.Connection, event: Refused) -> None:
    if event.subject != "intent":
        return
    if event.authenticated:
        _trouble(db, event, "limit" if event.code.endswith("_max") else "refused", event.code, event.message)
    else:  # anybody may have written it, so none of its words are kept
        _trouble(db, event, "unverified", event.code)


def _held(db: sqlite3.Connection, event: Held) -> None:
    _trouble(db, event, "held", event.scope)


def _changed(db: sqlite3.Connection, event: LevelChanged) -> None:
    where = (event.agent_id, event.domain or "", event.number, event.at_ms, _place(event.cause), event.control_offset)
    what = (event.change, event.level, event.level_before, event.agent_version, event.reason[:TEXT_CHARS_MAX])
    db.execute(
        "REPLACE INTO agent_levels VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
        (*where, *what, event.job_id or "", event.request_id, event.by or ""),
    )


def _drawn(db: sqlite3.Connection, event: AuditDrawn) -> None:
    key = (event.agent_id, event.at_ms // HOUR_MS, str(Decimal(event.probability if event.epoch else 1).normalize()))
    db.execute(
        "INSERT INTO audit_hours VALUES (?,?,?,1,?,0,0) "
        "ON CONFLICT DO UPDATE SET jobs = jobs + 1, drawn = drawn + excluded.drawn",
        (*key, event.drawn),
    )
    if event.request_id:
        db.execute("REPLACE INTO audit_samples VALUES (?,?,?,?)", (event.request_id, *key))


def _found(db: sqlite3.Connection, event: Finding) -> None:
    db.execute(
        "UPDATE audit_hours SET judged = judged + 1, wrong = wrong + ? WHERE (agent, hour, probability) = "
        "(SELECT agent, hour, probability FROM audit_samples WHERE request_id = ?)",
        (event.finding != "correct", event.request_id),
    )
    db.execute("DELETE FROM audit_samples WHERE request_id = ?", (event.request_id,))


AREA: Final = Area(
    tables=_TABLES,
    folds={
        Decision: _decided,
        Closed: _closed,
        Noted: _noted,
        Refused: _refused,
        Held: _held,
        LevelChanged: _changed,
        AuditDrawn: _drawn,
        Finding: _found,
    },
    version=2,
)
