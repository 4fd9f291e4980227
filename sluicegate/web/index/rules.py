"""What each rule has decided, by day in UTC, and what people then said about those jobs."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Collection, Iterable
from typing import Final

import msgspec

from sluicegate.schemas.events import Decision, Finding, Resolved
from sluicegate.web.index.store import HOUR_MS, Area, Index

DAY_MS: Final = 24 * HOUR_MS
DAYS: Final = 30
# A person's answer and its decision are in different topics, so either can come first: the second one counts it.
# `request_id` is empty for a job that was allowed, and for the finding of its audit.
_TABLES: Final = """
CREATE TABLE rule_days(rule TEXT, day INTEGER, held INTEGER, allowed INTEGER, denied INTEGER, observed INTEGER,
  judged INTEGER, agreed INTEGER, last_ms INTEGER, PRIMARY KEY (rule, day)) WITHOUT ROWID;
CREATE TABLE rule_jobs(agent TEXT, job_id TEXT, request_id TEXT, rule TEXT, day INTEGER,
  PRIMARY KEY (agent, job_id, request_id, rule)) WITHOUT ROWID;
CREATE TABLE rule_answers(agent TEXT, job_id TEXT, request_id TEXT, agreed INTEGER,
  PRIMARY KEY (agent, job_id, request_id)) WITHOUT ROWID;
CREATE TRIGGER rule_job_came AFTER INSERT ON rule_jobs BEGIN
  UPDATE rule_days SET judged = judged + 1, agreed = rule_days.agreed + a.agreed FROM rule_answers a
  WHERE a.agent = new.agent AND a.job_id = new.job_id AND a.request_id = new.request_id
    AND rule = new.rule AND day = new.day;
END;
CREATE TRIGGER rule_answer_came AFTER INSERT ON rule_answers BEGIN
  UPDATE rule_days SET judged = judged + 1, agreed = agreed + new.agreed FROM rule_jobs j
  WHERE j.agent = new.agent AND j.job_id = new.job_id AND j.request_id = new.request_id
    AND rule_days.rule = j.rule AND rule_days.day = j.day;
END;
"""
_COUNT: Final = """INSERT INTO rule_days VALUES (?, ?, ?, ?, ?, ?, 0, 0, ?) ON CONFLICT DO UPDATE SET
  held = held + excluded.held, allowed = allowed + excluded.allowed, denied = denied + excluded.denied,
  observed = observed + excluded.observed, last_ms = max(last_ms, excluded.last_ms)"""
_ANSWER: Final = "INSERT OR IGNORE INTO rule_answers VALUES (?, ?, ?, ?)"
_LAST: Final = """SELECT value, (SELECT last_ms FROM rule_days WHERE rule = value ORDER BY day DESC LIMIT 1)
  FROM json_each(?)"""
# One statement, so that a hidden answer cannot arrive between the sum and its correction.
_SUMS: Final = """SELECT rule, sum(held), sum(allowed), sum(denied), sum(observed), sum(judged), sum(agreed) FROM (
  SELECT rule, held, allowed, denied, observed, judged, agreed FROM rule_days
    WHERE rule IN (SELECT value FROM json_each(?)) AND day >= ?
  UNION ALL SELECT rule, 0, 0, 0, 0, -1, -agreed FROM json_each(?)
    CROSS JOIN rule_answers a ON a.agent = json_extract(value, '$[0]') AND a.job_id = json_extract(value, '$[1]')
    CROSS JOIN rule_jobs USING (agent, job_id, request_id) WHERE day >= ?
) GROUP BY rule"""


class Use(msgspec.Struct, frozen=True):
    """A rule's decisions. People ``judged`` some of their jobs, and ``agreed``: approved one, or found it correct."""

    held: int = 0
    allowed: int = 0
    denied: int = 0
    observed: int = 0
    judged: int = 0
    agreed: int = 0


def first_ms(now_ms: int) -> int:
    """When the last `DAYS` days in UTC began; today is one of them."""
    return (now_ms // DAY_MS - DAYS + 1) * DAY_MS


def last_fired(index: Index, rules: Iterable[str]) -> dict[str, int]:
    """When each rule (`LAYER/ID`) last decided, in milliseconds; 0 for never. Raises Unavailable."""
    return {rule: at_ms or 0 for rule, at_ms in index.rows(_LAST, (json.dumps(list(rules)),))}


def uses(index: Index, rules: Collection[str], now_ms: int, hidden: Iterable[tuple[str, str]]) -> dict[str, Use]:
    """What each rule did since `first_ms`, without the answers on ``hidden`` (agent, job id). Raises Unavailable."""
    day = first_ms(now_ms) // DAY_MS
    rows = index.rows(_SUMS, (json.dumps(list(rules)), day, json.dumps(list(hidden)), day))
    found = {rule: Use(*counts) for rule, *counts in rows}
    return {rule: found.get(rule, Use()) for rule in rules}


def _decided(db: sqlite3.Connection, event: Decision) -> None:
    held, denied = event.request_id is not None, event.decision == "DENY"
    if event.again_after and not (held or denied):
        return  # a new policy only confirms an approval
    day, acting = event.at_ms // DAY_MS, {f"{rule.layer}/{rule.id}" for rule in event.rules}
    for name in acting:
        db.execute(_COUNT, (name, day, held, not (held or denied), denied, 0, event.at_ms))
        if not denied:
            job = (event.agent_id, event.job_id, event.request_id or "")
            db.execute("INSERT OR IGNORE INTO rule_jobs VALUES (?, ?, ?, ?, ?)", (*job, name, day))
    if event.observed is not None:
        for name in {f"{rule.layer}/{rule.id}" for rule in event.observed.rules} - acting:
            db.execute(_COUNT, (name, day, 0, 0, 0, 1, event.at_ms))


def _resolved(db: sqlite3.Connection, event: Resolved) -> None:
    if event.outcome in ("approved", "denied") and not (event.by or "").startswith("policy:"):
        db.execute(_ANSWER, (event.agent_id, event.job_id, event.request_id, event.outcome == "approved"))


def _found(db: sqlite3.Connection, event: Finding) -> None:
    db.execute(_ANSWER, (event.agent_id, event.job_id, "", event.finding == "correct"))


AREA: Final = Area(tables=_TABLES, folds={Decision: _decided, Resolved: _resolved, Finding: _found}, version=1)
