"""Count what each rule has decided, by day in UTC, and how often people agreed. The policy page shows these numbers.

For example, a rule holds ten jobs. Reviewers approve seven and deny one, and two requests expire. The result is:

    RuleStats(held=10, judged=8, agreed=7)

For a job that a rule allowed, the person's answer is the finding of an audit.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Collection, Iterable
from typing import Final

import msgspec

from sluicegate.schemas.events import Decision, Finding, Resolved
from sluicegate.schemas.ids import NOT_A_PERSON
from sluicegate.web.index.store import HOUR_MS, Index, Projection

DAY_MS: Final = 24 * HOUR_MS
WINDOW_DAYS: Final = 30
# The gate's decision and a person's answer are in different Kafka topics, so either can arrive first. There is a
# trigger for each order, and the row that arrives second causes the count.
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
CREATE TRIGGER rule_answer_corrected AFTER UPDATE ON rule_answers BEGIN
  UPDATE rule_days SET agreed = agreed + new.agreed - old.agreed FROM rule_jobs j
  WHERE j.agent = new.agent AND j.job_id = new.job_id AND j.request_id = new.request_id
    AND rule_days.rule = j.rule AND rule_days.day = j.day;
END;
"""
_COUNT_SQL: Final = """INSERT INTO rule_days VALUES (?, ?, ?, ?, ?, ?, 0, 0, ?) ON CONFLICT DO UPDATE SET
  held = held + excluded.held, allowed = allowed + excluded.allowed, denied = denied + excluded.denied,
  observed = observed + excluded.observed, last_ms = max(last_ms, excluded.last_ms)"""
_ANSWER_SQL: Final = "INSERT OR IGNORE INTO rule_answers VALUES (?, ?, ?, ?)"
_CORRECTION_SQL: Final = (
    "INSERT INTO rule_answers VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET agreed = excluded.agreed"
)
_LAST_FIRED_SQL: Final = """SELECT value, (SELECT last_ms FROM rule_days WHERE rule = value ORDER BY day DESC LIMIT 1)
  FROM json_each(?)"""
# One statement, so that a hidden answer cannot arrive between the sum and its correction.
_SUMS_SQL: Final = """SELECT rule, sum(held), sum(allowed), sum(denied), sum(observed), sum(judged), sum(agreed) FROM (
  SELECT rule, held, allowed, denied, observed, judged, agreed FROM rule_days
    WHERE rule IN (SELECT value FROM json_each(?)) AND day >= ?
  UNION ALL SELECT rule, 0, 0, 0, 0, -1, -agreed FROM json_each(?)
    CROSS JOIN rule_answers a ON a.agent = json_extract(value, '$[0]') AND a.job_id = json_extract(value, '$[1]')
    CROSS JOIN rule_jobs USING (agent, job_id, request_id) WHERE day >= ?
  UNION ALL SELECT rule, -1, 0, 0, 0, 0, 0 FROM json_each(?)
    CROSS JOIN rule_jobs ON agent = json_extract(value, '$[0]') AND job_id = json_extract(value, '$[1]')
    WHERE request_id != '' AND day >= ?
) GROUP BY rule"""


class RuleStats(msgspec.Struct, frozen=True):
    """How many jobs a rule held, allowed, denied or only observed.

    ``judged`` counts the jobs about which a person gave an answer. ``agreed`` counts those that the person approved, or
    found correct in an audit.
    """

    held: int = 0
    allowed: int = 0
    denied: int = 0
    observed: int = 0
    judged: int = 0
    agreed: int = 0


def compute_window_start_ms(now_ms: int) -> int:
    """Return when the last `WINDOW_DAYS` days in UTC began; today is one of them."""
    return (now_ms // DAY_MS - WINDOW_DAYS + 1) * DAY_MS


def query_last_fired(index: Index, rules: Iterable[str]) -> dict[str, int]:
    """Return when each rule (`LAYER/ID`) last decided, in milliseconds; 0 for never. Raises Unavailable."""
    index.require_jobs()
    return {rule: at_ms or 0 for rule, at_ms in index.rows(_LAST_FIRED_SQL, (json.dumps(list(rules)),))}


def query_rule_stats(
    index: Index,
    rules: Collection[str],
    now_ms: int,
    hidden: Iterable[tuple[str, str]],
    possible_probes: Iterable[tuple[str, str]] = (),
) -> dict[str, RuleStats]:
    """Return the statistics of each rule for the last `WINDOW_DAYS` days. Raises Unavailable.

    People's answers about the ``hidden`` jobs, each (agent, job id), are not counted. The ``possible_probes`` do not
    count as held, because that number would show which of them are real.
    """
    index.require_jobs()
    day = compute_window_start_ms(now_ms) // DAY_MS
    names, unanswered, unheld = (json.dumps(list(group)) for group in (rules, hidden, possible_probes))
    rows = index.rows(_SUMS_SQL, (names, day, unanswered, day, unheld, day))
    stats = {rule: RuleStats(*counts) for rule, *counts in rows}
    return {rule: stats.get(rule, RuleStats()) for rule in rules}


def _on_decision(db: sqlite3.Connection, event: Decision) -> None:
    held = event.request_id is not None
    denied = event.decision == "DENY"
    allowed = not (held or denied)
    if event.again_after and allowed:
        return  # the job was judged again under a new policy, which only confirmed its approval
    day = event.at_ms // DAY_MS
    enforced_rules = {f"{rule.layer}/{rule.id}" for rule in event.rules}
    for name in enforced_rules:
        db.execute(_COUNT_SQL, (name, day, held, allowed, denied, 0, event.at_ms))
        if not denied:
            job = (event.agent_id, event.job_id, event.request_id or "")
            db.execute("INSERT OR IGNORE INTO rule_jobs VALUES (?, ?, ?, ?, ?)", (*job, name, day))
    if event.observed is not None:
        for name in {f"{rule.layer}/{rule.id}" for rule in event.observed.rules} - enforced_rules:
            db.execute(_COUNT_SQL, (name, day, 0, 0, 0, 1, event.at_ms))


def _on_resolved(db: sqlite3.Connection, event: Resolved) -> None:
    is_evidence = not event.is_unreliable and not (event.by or "").startswith(NOT_A_PERSON)
    if event.outcome in ("approved", "denied") and is_evidence:
        db.execute(_ANSWER_SQL, (event.agent_id, event.job_id, event.request_id, event.outcome == "approved"))


def _on_finding(db: sqlite3.Connection, event: Finding) -> None:
    sql = _CORRECTION_SQL if event.revision_number else _ANSWER_SQL
    db.execute(sql, (event.agent_id, event.job_id, "", event.finding == "correct"))


PROJECTION: Final = Projection(
    tables=_TABLES, folds={Decision: _on_decision, Resolved: _on_resolved, Finding: _on_finding}, version=3
)
