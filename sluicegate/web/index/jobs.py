"""Jobs, their approval requests and their verdicts, as tables of the index.

An agent may use a job id again two days after the job has ended. That is a new row; only one row of an id is open.
The journals of gate and desk are read side by side, so each side brings the row up to date with the other (`_JOIN`).
"""

from __future__ import annotations

import sys
from sqlite3 import Connection
from typing import Final

from sluicegate.policies.rules.intents import CHARS_MAX
from sluicegate.schemas.events import (
    Closed,
    Compared,
    Decision,
    Granted,
    Held,
    Refused,
    RequestOpened,
    Resolved,
    VerdictAccepted,
)
from sluicegate.web.index.store import HOUR_MS, Area

MESSAGE_CHARS_MAX: Final = 500
UNREADABLE: Final = sys.float_info.max
"""The `amount_rank` of a job that should have an amount but has none: it may be any. Other jobs have its negative."""
_TABLES: Final = f"""
CREATE TABLE jobs(
    id INTEGER PRIMARY KEY, agent TEXT, job_id TEXT, at_ms INTEGER, outcome TEXT, topic TEXT DEFAULT '',
    decision TEXT DEFAULT '', reason TEXT DEFAULT '', pool TEXT DEFAULT '', run_id TEXT,
    way TEXT DEFAULT '',  -- what would let it run, by the latest decision
    basis TEXT DEFAULT '', request_id TEXT,  -- what let it run, at its first grant
    amount_usd REAL, amount_rank REAL DEFAULT {-UNREADABLE}, affected_users REAL,
    quarantined INTEGER DEFAULT 0, reviewers TEXT, attempts INTEGER DEFAULT 0, held_ms INTEGER, held_by TEXT,
    decided_ms INTEGER, granted_ms INTEGER, ended_ms INTEGER, ended_by TEXT, ended_reason TEXT
);
CREATE UNIQUE INDEX jobs_open ON jobs(agent, job_id) WHERE ended_ms IS NULL;
CREATE INDEX jobs_by_id ON jobs(job_id, agent);
CREATE INDEX jobs_by_agent ON jobs(agent, at_ms);
-- It has every column that a search asks for, so no search reads the table.
CREATE INDEX jobs_by_time ON jobs(
    at_ms, id, outcome, basis, amount_rank, quarantined, granted_ms, ended_ms, decision, topic, agent, job_id, reviewers
);
CREATE TABLE job_rules(rule TEXT, job INTEGER, PRIMARY KEY (rule, job)) WITHOUT ROWID;
CREATE TABLE requests(
    request_id TEXT PRIMARY KEY, kind TEXT, agent TEXT, job_id TEXT, queue TEXT, opened_ms INTEGER,
    outcome TEXT DEFAULT '', ended_ms INTEGER, ended_by TEXT, choice TEXT
);
CREATE INDEX requests_by_job ON requests(job_id, agent);
CREATE TABLE verdicts(request_id TEXT, person TEXT, at_ms INTEGER, verdict TEXT, reason TEXT, choice TEXT, edited TEXT);
CREATE INDEX verdicts_by_request ON verdicts(request_id);
CREATE TABLE judgements(job INTEGER, at_ms INTEGER, decision TEXT, reason TEXT, rules TEXT, snapshot TEXT, would TEXT);
CREATE INDEX judgements_by_job ON judgements(job);
"""
MARGIN_MS: Final = 23 * HOUR_MS
"""What happens this long before or after a job is about that job, and not about another use of its id."""
ITS_REQUEST: Final = f"""
    r.job_id = jobs.job_id AND r.agent = jobs.agent AND jobs.outcome != 'refused'
    AND r.opened_ms BETWEEN jobs.at_ms - {MARGIN_MS} AND coalesce(jobs.ended_ms, r.opened_ms) + {MARGIN_MS}"""
"""Whether the request `r` is about a row of `jobs`."""
_JOIN: Final = f"""
UPDATE jobs SET
    quarantined = EXISTS (SELECT 1 FROM requests r WHERE {ITS_REQUEST} AND +r.kind = 'output'),
    reviewers = (
        SELECT ' ' || group_concat(person, ' ') || ' ' FROM requests r JOIN verdicts USING (request_id)
        WHERE {ITS_REQUEST}),
    basis = coalesce((
        SELECT iif(r.ended_by GLOB 'policy:*', 'timeout', 'person') FROM requests r
        WHERE jobs.basis = 'request' AND r.request_id = jobs.request_id AND r.outcome = 'approved'), basis)
WHERE agent = ? AND job_id = ?"""
_DECIDED: Final = """
INSERT INTO jobs(
    agent, job_id, at_ms, decided_ms, outcome, topic, decision, reason, pool, run_id, way, request_id,
    amount_usd, amount_rank, affected_users)
VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
ON CONFLICT DO UPDATE SET
    decided_ms = coalesce(decided_ms, excluded.decided_ms), outcome = excluded.outcome, topic = excluded.topic,
    decision = excluded.decision, reason = excluded.reason, pool = excluded.pool,
    run_id = excluded.run_id, way = excluded.way, affected_users = excluded.affected_users,
    request_id = iif(attempts, request_id, coalesce(excluded.request_id, request_id)),
    -- What was permitted once may have run, so after a grant the amount only rises.
    amount_usd = iif(attempts AND amount_rank > excluded.amount_rank, amount_usd, excluded.amount_usd),
    amount_rank = iif(attempts, max(amount_rank, excluded.amount_rank), excluded.amount_rank)
RETURNING id"""
_GRANTED: Final = """
UPDATE jobs SET outcome = 'granted', attempts = :attempt, granted_ms = coalesce(granted_ms, :at_ms),
    request_id = iif(attempts, request_id, :request_id),
    basis = CASE WHEN attempts THEN basis WHEN :request_id IS NULL OR way IN ('permit', 'emergency') THEN way
        ELSE 'request' END
WHERE agent = :agent AND job_id = :job_id AND ended_ms IS NULL"""
# Not only an open row: a denial after a lost attempt is followed by the outcome `unknown`.
_ENDED: Final = """
UPDATE jobs SET outcome = ?, ended_ms = ?, ended_by = ?, ended_reason = ?
WHERE id = (SELECT max(id) FROM jobs WHERE agent = ? AND job_id = ? AND outcome != 'refused')"""


def _join(db: Connection, agent: str, job_id: str) -> None:
    if db.execute("SELECT 1 FROM requests WHERE agent = ? AND job_id = ?", (agent, job_id)).fetchone():
        db.execute(_JOIN, (agent, job_id))


def _way(event: Decision) -> str:
    if event.break_glass:
        return "emergency"
    if event.permit_id:
        return "permit"
    return "observe" if event.observed and event.observed.decision in ("REQUIRE_APPROVAL", "DENY") else "policy"


def _decided(db: Connection, event: Decision) -> None:
    facts = {fact.name: fact.value for fact in event.facts}
    rank = facts.get("amount_usd", -UNREADABLE)
    values = (
        *(event.agent_id, event.job_id, event.at_ms, event.at_ms, "waiting" if event.request_id else "granted"),
        *(event.topic, event.decision, event.reason, event.pool, event.run_id),
        *(_way(event), event.request_id),
        *(facts.get("amount_usd"), UNREADABLE if rank is None else rank, facts.get("affected_users")),
    )
    [(job,)] = db.execute(_DECIDED, values).fetchall()
    would = event.observed
    rules = dict.fromkeys(f"{rule.layer}/{rule.id}" for rule in (*event.rules, *(would.rules if would else ())))
    db.executemany("INSERT OR IGNORE INTO job_rules VALUES (?, ?)", [(rule, job) for rule in rules])
    said = (event.decision, event.reason, "\n".join(rules), event.policy_snapshot, would.decision if would else None)
    db.execute("INSERT INTO judgements VALUES (?, ?, ?, ?, ?, ?, ?)", (job, event.at_ms, *said))
    if event.decision == "DENY":  # no `Closed` follows
        db.execute(_ENDED, ("denied", event.at_ms, "policy", event.reason, event.agent_id, event.job_id))
    if event.request_id or event.decision == "DENY":
        _join(db, event.agent_id, event.job_id)


def _held(db: Connection, event: Held | Compared) -> None:
    why = (event.at_ms, event.scope) if isinstance(event, Held) else (None, None)
    db.execute(
        """INSERT INTO jobs(agent, job_id, at_ms, outcome, held_ms, held_by) VALUES (?, ?, ?, 'held', ?, ?)
        ON CONFLICT DO UPDATE SET outcome = 'held',
            held_ms = coalesce(held_ms, excluded.held_ms), held_by = coalesce(excluded.held_by, held_by)""",
        (event.agent_id, event.job_id, event.at_ms, *why),
    )


def _granted(db: Connection, event: Granted) -> None:
    terms = {"attempt": event.attempt, "at_ms": event.at_ms, "request_id": event.request_id}
    db.execute(_GRANTED, {"agent": event.agent_id, "job_id": event.job_id, **terms})
    _join(db, event.agent_id, event.job_id)


def _closed(db: Connection, event: Closed) -> None:
    db.execute(_ENDED, (event.outcome, event.at_ms, event.by, event.reason, event.agent_id, event.job_id))
    _join(db, event.agent_id, event.job_id)


def _refused(db: Connection, event: Refused) -> None:
    """Anybody can cause a refusal under an agent's name, so only signed ones count. None changes a known job."""
    if event.authenticated and event.subject == "intent" and 0 < len(event.job_id) <= CHARS_MAX:
        why = event.message[:MESSAGE_CHARS_MAX]
        db.execute(
            """INSERT INTO jobs(agent, job_id, at_ms, ended_ms, outcome, ended_by, ended_reason)
            SELECT :agent, :job, :at, :at, 'refused', :code, :why
            WHERE NOT EXISTS (SELECT 1 FROM jobs WHERE agent = :agent AND job_id = :job)""",
            {"agent": event.agent_id, "job": event.job_id, "at": event.at_ms, "code": event.code, "why": why},
        )


def _opened(db: Connection, event: RequestOpened) -> None:
    db.execute(
        "INSERT OR IGNORE INTO requests(request_id, kind, agent, job_id, queue, opened_ms) VALUES (?, ?, ?, ?, ?, ?)",
        (event.request_id, event.kind, event.agent_id, event.job_id, event.queue, event.at_ms),
    )
    if event.kind == "output":
        db.execute(_JOIN, (event.agent_id, event.job_id))


def _said(db: Connection, event: VerdictAccepted) -> None:
    said = (event.verdict, event.reason, event.choice, ", ".join(event.edited))
    db.execute("INSERT INTO verdicts VALUES (?,?,?,?,?,?,?)", (event.request_id, event.approver_id, event.at_ms, *said))
    for job in db.execute("SELECT agent, job_id FROM requests WHERE request_id = ?", (event.request_id,)).fetchall():
        db.execute(_JOIN, job)


def _resolved(db: Connection, event: Resolved) -> None:
    db.execute(
        "UPDATE requests SET outcome = ?, ended_ms = ?, ended_by = ?, choice = ? WHERE request_id = ?",
        (event.outcome, event.at_ms, event.by, event.choice, event.request_id),
    )
    db.execute(_JOIN, (event.agent_id, event.job_id))


AREA: Final = Area(
    _TABLES,
    {
        Decision: _decided,
        Held: _held,
        Compared: _held,
        Granted: _granted,
        Closed: _closed,
        Refused: _refused,
        RequestOpened: _opened,
        VerdictAccepted: _said,
        Resolved: _resolved,
    },
)
