"""Fill the tables of the index from which the pages about agents are built.

    agent_topics     the agent's last decision for each topic, with its tags and autonomy level
    agent_levels     each change of an autonomy level, and each request for one
    agent_scores     the current score in each domain
    agent_slices     the successes and errors of that score, by slice of time
    agent_troubles   incidents, breaches, refusals and holds, counted by hour
    audit_hours      how many jobs finished, were sampled, were judged and were wrong, by hour
    audit_samples    the sampled jobs and the hour in which their findings count

`agent_scores.py`, `pages/agent_pages.py` and `pages/agent_history.py` read these tables.
"""

from __future__ import annotations

import sqlite3
from decimal import Decimal
from typing import Final

from sluicegate.schemas.events import (
    AuditDrawn,
    BreachRecorded,
    Closed,
    Decision,
    Finding,
    Held,
    IncidentRecorded,
    LevelChanged,
    Refused,
    ScoreChanged,
)
from sluicegate.web.index.store import HOUR_MS, Projection

TEXT_CHARS_MAX: Final = 500
_TABLES: Final = """
CREATE TABLE agent_topics (agent, topic, tags, level, seq, control_offset, PRIMARY KEY (agent, topic)) WITHOUT ROWID;
CREATE TABLE agent_levels (agent, domain, number, at_ms, control_offset, change, level, level_before, version,
    reason, job_id, request_id, person, PRIMARY KEY (agent, domain, number)) WITHOUT ROWID;
CREATE TABLE agent_scores (agent, domain, successes, errors, labelled_correct, level_errors, drift, level_asked_for,
    request_id, PRIMARY KEY (agent, domain)) WITHOUT ROWID;
CREATE TABLE agent_slices (agent, domain, start_us, successes, errors, freed_successes, freed_errors, objections,
    PRIMARY KEY (agent, domain, start_us)) WITHOUT ROWID;
CREATE TABLE agent_troubles (agent, kind, hour, code, at_ms, text, job_id, n,
    PRIMARY KEY (agent, kind, hour, code)) WITHOUT ROWID;
CREATE TABLE audit_hours (agent, hour, probability, jobs, drawn, judged, wrong,
    PRIMARY KEY (agent, hour, probability)) WITHOUT ROWID;
CREATE TABLE audit_samples (request_id PRIMARY KEY, agent, hour, probability) WITHOUT ROWID;
"""
_Recorded = IncidentRecorded | BreachRecorded


def _store_score(db: sqlite3.Connection, event: Closed | ScoreChanged) -> None:
    if (score := event.score) is None:
        return
    key = (event.agent_id, score.domain)
    counts = (score.successes, score.errors, score.labelled_correct, score.level_errors, score.drift)
    sign_off = (score.level_asked_for, score.request_id)
    db.execute("REPLACE INTO agent_scores VALUES (?,?,?,?,?,?,?,?,?)", (*key, *counts, *sign_off))
    for part in score.changed_slices:
        row_key = (*key, part.start_us)
        in_slice = (part.successes, part.errors, part.freed_successes, part.freed_errors, part.objections)
        if any(in_slice):
            db.execute("REPLACE INTO agent_slices VALUES (?,?,?,?,?,?,?,?)", (*row_key, *in_slice))
        else:
            db.execute("DELETE FROM agent_slices WHERE (agent, domain, start_us) = (?,?,?)", row_key)


def _count_problem(
    db: sqlite3.Connection, event: _Recorded | Refused | Held, kind: str, code: str, text: str = ""
) -> None:
    """Store the first event of a kind and code in each hour, and count the others."""
    agent, code, text, job_id = ((value or "")[:TEXT_CHARS_MAX] for value in (event.agent_id, code, text, event.job_id))
    db.execute(
        "INSERT INTO agent_troubles VALUES (?,?,?,?,?,?,?,1) ON CONFLICT DO UPDATE SET n = n + 1",
        (agent, kind, event.at_ms // HOUR_MS, code, event.at_ms, text, job_id if isinstance(event, _Recorded) else ""),
    )


def _on_decision(db: sqlite3.Connection, event: Decision) -> None:
    row = (event.agent_id, event.topic, " ".join(event.risk_tags), event.level, event.seq, event.control_offset)
    db.execute("REPLACE INTO agent_topics VALUES (?,?,?,?,?,?)", row)


def _on_incident_or_breach(db: sqlite3.Connection, event: _Recorded) -> None:
    kind = "breach" if isinstance(event, BreachRecorded) else "incident"
    # The code is the event's own number, so that each incident gets a row instead of being counted with others.
    _count_problem(db, event, kind, str(event.seq), event.detail)


def _on_refused(db: sqlite3.Connection, event: Refused) -> None:
    if event.subject != "intent":
        return
    if event.authenticated:
        _count_problem(db, event, "limit" if event.code.endswith("_max") else "refused", event.code, event.message)
    else:  # anybody may have written it, so none of its text is stored
        _count_problem(db, event, "unverified", event.code)


def _on_held(db: sqlite3.Connection, event: Held) -> None:
    _count_problem(db, event, "held", event.scope)


def _on_level_changed(db: sqlite3.Connection, event: LevelChanged) -> None:
    position = (event.agent_id, event.domain or "", event.number, event.at_ms, event.control_offset)
    change = (event.change, event.level, event.level_before, event.agent_version, event.reason[:TEXT_CHARS_MAX])
    db.execute(
        "REPLACE INTO agent_levels VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?)",
        (*position, *change, event.job_id or "", event.request_id, event.by or ""),
    )


def _on_audit_drawn(db: sqlite3.Connection, event: AuditDrawn) -> None:
    probability = Decimal(event.probability if event.epoch else 1)  # without an epoch, every job is sampled
    key = (event.agent_id, event.at_ms // HOUR_MS, str(probability.normalize()))
    db.execute(
        "INSERT INTO audit_hours VALUES (?,?,?,1,?,0,0) "
        "ON CONFLICT DO UPDATE SET jobs = jobs + 1, drawn = drawn + excluded.drawn",
        (*key, event.drawn),
    )
    if event.request_id:
        db.execute("REPLACE INTO audit_samples VALUES (?,?,?,?)", (event.request_id, *key))


def _on_finding(db: sqlite3.Connection, event: Finding) -> None:
    is_wrong, was_wrong = event.finding != "correct", event.replaces not in (None, "correct")
    db.execute(
        "UPDATE audit_hours SET judged = judged + ?, wrong = wrong + ? WHERE (agent, hour, probability) = "
        "(SELECT agent, hour, probability FROM audit_samples WHERE request_id = ?)",
        (event.replaces is None, is_wrong - was_wrong, event.request_id),
    )


PROJECTION: Final = Projection(
    tables=_TABLES,
    folds={
        Decision: _on_decision,
        Closed: _store_score,
        ScoreChanged: _store_score,
        IncidentRecorded: _on_incident_or_breach,
        BreachRecorded: _on_incident_or_breach,
        Refused: _on_refused,
        Held: _on_held,
        LevelChanged: _on_level_changed,
        AuditDrawn: _on_audit_drawn,
        Finding: _on_finding,
    },
    version=3,
)
