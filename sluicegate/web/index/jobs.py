"""Fill the index's tables of jobs, approval requests and verdicts.

Each submission of a job has one row in `jobs`. For a job that a reviewer approves, the events have these effects:

    Decision (gate)         adds the job, and a row in `judgements`
    PrivateFacts (gate)     adds the looked-up facts to that row, and a looked-up amount to the job
    RequestOpened (desk)    adds a row in `requests`
    VerdictAccepted (desk)  adds a row in `verdicts`, and the person to the job's `reviewers`
    Resolved (desk)         stores the request's outcome
    Granted (gate)          sets the job's `basis`, which says why it may run: here `person`
    Closed (gate)           stores how the job ended

The journals of the gate and the desk are read independently, so their events can arrive in either order. After an event
from either journal, `_JOIN` therefore computes the columns that depend on both. `PrivateFacts` has a Kafka topic of its
own. If it arrives before its decision, it waits in `early_facts`.

`requests` has only people's real work. A probe gets no row, and a request that a model has first waits in
`model_requests` until it is passed on.

A job's state is computed by `streams/views/jobs.py`, without `job.results`, which the web UI may not read. Requests and
verdicts are only copied from their events. Whether a request is open, claimed or escalated is computed in
`streams/views/requests.py`.
"""

from __future__ import annotations

import sys
from sqlite3 import Connection
from typing import Final

import msgspec

from sluicegate.policies.rules.intents import NAME_CHARS_MAX
from sluicegate.schemas.codec import get_decoder
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.events import (
    LOOKUP_SOURCES,
    AttemptLost,
    Closed,
    Compared,
    ConfirmationRecorded,
    CorrectionAccepted,
    Decision,
    Fact,
    Granted,
    Held,
    LookupAwaited,
    PrivateFacts,
    Refused,
    Reopened,
    RequestOpened,
    RequestPassedOn,
    Resolved,
    SubmissionEvent,
    VerdictAccepted,
)
from sluicegate.streams.views.jobs import JobView, apply, get_outcome
from sluicegate.web.index.store import Projection

MESSAGE_CHARS_MAX: Final = 500
UNREADABLE: Final = sys.float_info.max
"""The `amount_rank` of a job whose amount is unreadable, and so may be of any size.

A job without an amount has the rank `-UNREADABLE`.
"""
_TABLES: Final = f"""
CREATE TABLE jobs(
    id INTEGER PRIMARY KEY, agent TEXT, job_id TEXT, submission_seq INTEGER, view BLOB,
    at_ms INTEGER, outcome TEXT, topic TEXT DEFAULT '',
    decision TEXT DEFAULT '', reason TEXT DEFAULT '', pool TEXT DEFAULT '', run_id TEXT, conversation TEXT,
    on_behalf_of TEXT, user_source TEXT DEFAULT 'agent',
    was_asked INTEGER DEFAULT 0, is_confirmed INTEGER DEFAULT 0,
    basis TEXT DEFAULT '', basis_ms INTEGER, request_id TEXT,  -- from the first grant that may have run
    amount_usd REAL, amount_rank REAL DEFAULT {-UNREADABLE}, affected_users REAL,
    quarantined INTEGER DEFAULT 0, reviewers TEXT, attempts INTEGER DEFAULT 0, held_ms INTEGER, held_by TEXT,
    decided_ms INTEGER, granted_ms INTEGER, ended_ms INTEGER, ended_by TEXT, ended_reason TEXT
);
CREATE UNIQUE INDEX jobs_by_id ON jobs(job_id, agent, submission_seq);
CREATE INDEX jobs_by_agent ON jobs(agent, at_ms);
CREATE INDEX jobs_by_conversation ON jobs(conversation, at_ms) WHERE conversation IS NOT NULL;
-- It has every column that a search asks for, so no search reads the table.
CREATE INDEX jobs_by_time ON jobs(
    at_ms, id, outcome, basis, amount_rank, quarantined, granted_ms, ended_ms, decision, topic, agent, job_id,
    reviewers, was_asked
);
CREATE TABLE job_rules(rule TEXT, job INTEGER, PRIMARY KEY (rule, job)) WITHOUT ROWID;
CREATE TABLE requests(
    request_id TEXT PRIMARY KEY, kind TEXT, agent TEXT, job_id TEXT, queue TEXT, opened_ms INTEGER,
    outcome TEXT DEFAULT '', ended_ms INTEGER, ended_by TEXT, choice TEXT, submission_seq INTEGER, waited_ms INTEGER
);
CREATE INDEX requests_by_job ON requests(job_id, agent);
CREATE TABLE model_requests(request_id TEXT PRIMARY KEY, kind, agent, job_id, submission_seq, queue, opened_ms);
CREATE TABLE verdicts(request_id TEXT, person TEXT, at_ms INTEGER, verdict TEXT, reason TEXT, choice TEXT, edited TEXT);
CREATE INDEX verdicts_by_request ON verdicts(request_id);
CREATE TABLE judgements(
    job INTEGER, at_ms INTEGER, decision TEXT, reason TEXT, rules TEXT, snapshot TEXT, would TEXT,
    seq INTEGER, amount_rank REAL, follows_grant INTEGER, looked_up BLOB
);
CREATE TABLE early_facts(agent TEXT, seq INTEGER, at_ms INTEGER, event BLOB, PRIMARY KEY (agent, seq)) WITHOUT ROWID;
CREATE INDEX judgements_by_job ON judgements(job);
"""
REQUEST_OF_JOB_SQL: Final = "r.job_id = jobs.job_id AND r.agent = jobs.agent AND r.submission_seq = jobs.submission_seq"
"""The SQL condition that the request `r` belongs to the current row of `jobs`."""
_JOIN: Final = f"""
UPDATE jobs SET
    quarantined = EXISTS (SELECT 1 FROM requests r WHERE {REQUEST_OF_JOB_SQL} AND +r.kind = 'output'),
    reviewers = (
        SELECT ' ' || group_concat(person, ' ') || ' ' FROM requests r JOIN verdicts USING (request_id)
        WHERE {REQUEST_OF_JOB_SQL})
WHERE agent = ? AND job_id = ?"""
_DECIDED: Final = """
UPDATE jobs SET
    decided_ms = coalesce(decided_ms, :at_ms), topic = :topic, decision = :decision, reason = :reason, pool = :pool,
    run_id = :run_id, conversation = :conversation, affected_users = :affected_users,
    on_behalf_of = :on_behalf_of, user_source = :user_source,
    was_asked = was_asked OR :asks != 'nobody',
    request_id = iif(attempts, request_id, coalesce(:request_id, request_id)),
    -- What was permitted once may have run, so after a grant the amount only rises.
    amount_usd = iif(attempts AND amount_rank > :amount_rank, amount_usd, :amount_usd),
    amount_rank = iif(attempts, max(amount_rank, :amount_rank), :amount_rank)
WHERE id = :job"""
_JUDGED: Final = "INSERT INTO judgements SELECT id, ?, ?, ?, ?, ?, ?, ?, ?, attempts > 0, NULL FROM jobs WHERE id = ?"
# This has the same result as `_DECIDED` would have had with the looked-up amounts of all decisions so far.
_HIGHEST_RANK: Final = """SELECT max(amount_rank) FROM judgements WHERE job = :job
    AND seq >= (SELECT coalesce(max(seq), 0) FROM judgements WHERE job = :job AND NOT follows_grant)"""
_GRANTED: Final = """
UPDATE jobs SET attempts = :attempt, granted_ms = coalesce(granted_ms, :at_ms),
    request_id = iif(:is_repeat, request_id, :request_id), basis_ms = iif(:is_repeat, basis_ms, :at_ms),
    basis = CASE WHEN :is_repeat THEN basis WHEN :basis = 'reviewers' THEN 'person'
        WHEN :basis = 'user' THEN iif(is_confirmed, 'confirmed', 'prompted') ELSE :basis END
WHERE id = :job"""
CONFIRMED: Final = "confirm"
"""In the table `verdicts`, a developer's yes to their own agent's job. It never counts as `approve`."""
_OPENED_COLUMNS: Final = "request_id, kind, agent, job_id, submission_seq, queue, opened_ms"
_ENDED: Final = "UPDATE jobs SET ended_ms = ?, ended_by = ?, ended_reason = ? WHERE id = ?"


def _apply(db: Connection, event: SubmissionEvent) -> int:
    """Store the view and the state of a submission after an event. Returns the id of its row."""
    key = (event.job_id, event.agent_id, event.submission_seq)
    row = db.execute("SELECT id, view FROM jobs WHERE (job_id, agent, submission_seq) = (?, ?, ?)", key).fetchone()
    view = apply(JobView() if row is None else get_decoder(JobView).decode(row[1]), event)
    stored = (msgspec.msgpack.encode(view), "paused" if view.state == "checking" else view.state)  # both are "On hold"
    if row is not None:
        db.execute("UPDATE jobs SET view = ?, outcome = ? WHERE id = ?", (*stored, row[0]))
        return int(row[0])
    insert = "INSERT INTO jobs(job_id, agent, submission_seq, view, outcome, at_ms) VALUES (?, ?, ?, ?, ?, ?)"
    return db.execute(insert, (*key, *stored, event.at_ms)).lastrowid or 0


def _join(db: Connection, agent: str, job_id: str) -> None:
    """Update the columns of a job that depend on its requests, if it has any."""
    if db.execute("SELECT 1 FROM requests WHERE agent = ? AND job_id = ?", (agent, job_id)).fetchone():
        db.execute(_JOIN, (agent, job_id))


def _rank_amount(facts: list[Fact]) -> float:
    amount = next((fact.value for fact in facts if fact.name == "amount_usd"), -UNREADABLE)
    return UNREADABLE if amount is None else amount


def _on_private_facts(db: Connection, event: PrivateFacts) -> None:
    """Add the looked-up facts to their decision, and compute the job's amount again."""
    if not (looked_up := [fact for fact in event.facts if fact.source in LOOKUP_SOURCES]):
        return
    row = db.execute(
        "SELECT id, max(seq) FROM jobs JOIN judgements ON job = id WHERE (job_id, agent, submission_seq) = (?, ?, ?)",
        (event.job_id, event.agent_id, event.submission_seq),
    ).fetchone()
    job, last_seq = row
    if last_seq is None or last_seq < event.event_seq:
        early = (event.agent_id, event.event_seq, event.at_ms, msgspec.msgpack.encode(event))
        db.execute("INSERT OR REPLACE INTO early_facts VALUES (?, ?, ?, ?)", early)
        return
    db.execute(
        "UPDATE judgements SET amount_rank = ?, looked_up = ? WHERE job = ? AND seq = ?",
        (_rank_amount(event.facts), msgspec.msgpack.encode(looked_up), job, event.event_seq),
    )
    (rank,) = db.execute(_HIGHEST_RANK, {"job": job}).fetchone()
    amount = None if abs(rank) == UNREADABLE else rank
    db.execute("UPDATE jobs SET amount_usd = ?, amount_rank = ? WHERE id = ?", (amount, rank, job))
    if last_seq == event.event_seq:
        people = next((fact.value for fact in event.facts if fact.name == "affected_users"), None)
        db.execute("UPDATE jobs SET affected_users = ? WHERE id = ?", (people, job))


def _on_decision(db: Connection, event: Decision) -> None:
    facts = {fact.name: fact.value for fact in event.facts}
    rank = _rank_amount(event.facts)
    job = _apply(db, event)
    values = {
        **{name: getattr(event, name) for name in ("at_ms", "topic", "decision", "reason", "pool", "run_id")},
        **{name: facts.get(name) for name in ("amount_usd", "affected_users")},
        **copy_user(event),
        "job": job,
        "conversation": event.correlation_id,
        "asks": event.asks,
        "request_id": event.request_id,
        "amount_rank": rank,
    }
    db.execute(_DECIDED, values)
    observed_rules = event.observed.rules if event.observed else ()
    rules = dict.fromkeys(f"{rule.layer}/{rule.id}" for rule in (*event.rules, *observed_rules))
    db.executemany("INSERT OR IGNORE INTO job_rules VALUES (?, ?)", [(rule, job) for rule in rules])
    observed_decision = event.observed.decision if event.observed else None
    columns = (event.decision, event.reason, "\n".join(rules), event.policy_snapshot, observed_decision)
    db.execute(_JUDGED, (event.at_ms, *columns, event.seq, rank, job))
    early = "FROM early_facts WHERE agent = ? AND seq = ?"
    if row := db.execute(f"SELECT event {early}", (event.agent_id, event.seq)).fetchone():
        db.execute(f"DELETE {early}", (event.agent_id, event.seq))
        _on_private_facts(db, get_decoder(PrivateFacts).decode(row[0]))
    if get_outcome(event) is not None:
        db.execute(_ENDED, (event.at_ms, "policy", event.reason, job))
    if event.request_id or event.decision == "DENY":
        _join(db, event.agent_id, event.job_id)


def _on_held(db: Connection, event: Held) -> None:
    job = _apply(db, event)
    db.execute(
        "UPDATE jobs SET held_ms = coalesce(held_ms, ?), held_by = ? WHERE id = ?", (event.at_ms, event.scope, job)
    )


def _on_granted(db: Connection, event: Granted) -> None:
    basis = event.basis[0].kind if event.basis else ""
    terms = {"attempt": event.attempt, "at_ms": event.at_ms, "request_id": event.request_id, "basis": basis}
    db.execute(_GRANTED, {"job": _apply(db, event), "is_repeat": event.after_lost_attempt, **terms})
    _join(db, event.agent_id, event.job_id)


def _on_confirmation(db: Connection, event: ConfirmationRecorded) -> None:
    """Record that the user confirmed a job. If the agent's host asked the user, this event comes after the grant."""
    if event.answer == "confirmed":
        sql = "UPDATE jobs SET is_confirmed = 1, basis = iif(basis = 'prompted', 'confirmed', basis) WHERE id = ?"
        db.execute(sql, (_apply(db, event),))


def _on_closed(db: Connection, event: Closed) -> None:
    db.execute(_ENDED, (event.at_ms, event.by, event.reason, _apply(db, event)))
    _join(db, event.agent_id, event.job_id)


def _on_reopened(db: Connection, event: Reopened) -> None:
    db.execute(_ENDED, (None, None, None, _apply(db, event)))


def _on_refused(db: Connection, event: Refused) -> None:
    """List a refused intent as a job, unless the agent already has a job with this id.

    Anybody can cause a refusal under an agent's name, so only intents that the agent signed count.
    """
    if event.authenticated and event.subject == "intent" and 0 < len(event.job_id) <= NAME_CHARS_MAX:
        reason = event.message[:MESSAGE_CHARS_MAX]
        db.execute(
            """INSERT INTO jobs(agent, job_id, at_ms, ended_ms, outcome, ended_by, ended_reason)
            SELECT :agent, :job, :at, :at, 'refused', :code, :why
            WHERE NOT EXISTS (SELECT 1 FROM jobs WHERE agent = :agent AND job_id = :job)""",
            {"agent": event.agent_id, "job": event.job_id, "at": event.at_ms, "code": event.code, "why": reason},
        )


def _on_request_opened(db: Connection, event: RequestOpened) -> None:
    if event.is_probe:
        return
    # The desk may reuse an expired id for a new request. The earlier one still counts in the board's charts.
    earlier = "SELECT request_id || '@' || opened_ms FROM requests WHERE request_id = ? AND ended_ms IS NOT NULL"
    for (earlier_id,) in db.execute(earlier, (event.request_id,)).fetchall():
        db.execute("UPDATE requests SET request_id = ? WHERE request_id = ?", (earlier_id, event.request_id))
        db.execute("UPDATE verdicts SET request_id = ? WHERE request_id = ?", (earlier_id, event.request_id))
    table = "requests" if event.model_until_ms is None else "model_requests"
    db.execute(
        f"INSERT OR IGNORE INTO {table}({_OPENED_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?)",
        (event.request_id, event.kind, event.agent_id, event.job_id, event.submission_seq, event.queue, event.at_ms),
    )
    if event.kind == "output":
        db.execute(_JOIN, (event.agent_id, event.job_id))


def _take_from_model(db: Connection, event: RequestPassedOn | VerdictAccepted) -> None:
    """Count a request as people's work from now on, if only a model had it."""
    waiting = "FROM model_requests WHERE request_id = ?"
    if db.execute(
        f"INSERT OR IGNORE INTO requests({_OPENED_COLUMNS}) SELECT * {waiting}", (event.request_id,)
    ).rowcount:
        db.execute(f"DELETE {waiting}", (event.request_id,))


def _on_verdict_accepted(db: Connection, event: VerdictAccepted) -> None:
    _take_from_model(db, event)  # somebody who knows its id can decide a request before the model does
    columns = (CONFIRMED if event.is_own_work else event.verdict, event.reason, event.choice, ", ".join(event.edited))
    db.execute(
        "INSERT INTO verdicts VALUES (?,?,?,?,?,?,?)", (event.request_id, event.approver_id, event.at_ms, *columns)
    )
    for job in db.execute("SELECT agent, job_id FROM requests WHERE request_id = ?", (event.request_id,)).fetchall():
        db.execute(_JOIN, job)


def _on_correction(db: Connection, event: CorrectionAccepted) -> None:
    """Store a corrected finding as one more verdict, so that the job's page shows it after the mistaken one."""
    if event.needs_second_person:
        return
    columns = ("approve" if event.finding == "correct" else "deny", event.reason, event.finding, "")
    db.execute("INSERT INTO verdicts VALUES (?,?,?,?,?,?,?)", (event.request_id, event.by, event.at_ms, *columns))
    db.execute(_JOIN, (event.agent_id, event.job_id))


def _on_resolved(db: Connection, event: Resolved) -> None:
    db.execute("DELETE FROM model_requests WHERE request_id = ?", (event.request_id,))
    # A wait starts when the request is created. That is earlier than `opened_ms`, when the desk has read the request.
    db.execute(
        "UPDATE requests SET outcome = ?, ended_ms = ?, waited_ms = ?, ended_by = ?, choice = ? WHERE request_id = ?",
        (event.outcome, event.at_ms, event.waited_ms, event.by, event.choice, event.request_id),
    )
    db.execute(_JOIN, (event.agent_id, event.job_id))


PROJECTION: Final = Projection(
    _TABLES,
    {
        Decision: _on_decision,
        PrivateFacts: _on_private_facts,
        Held: _on_held,
        Compared: _apply,
        LookupAwaited: _apply,
        AttemptLost: _apply,
        Reopened: _on_reopened,
        Granted: _on_granted,
        ConfirmationRecorded: _on_confirmation,
        Closed: _on_closed,
        Refused: _on_refused,
        RequestOpened: _on_request_opened,
        RequestPassedOn: _take_from_model,
        VerdictAccepted: _on_verdict_accepted,
        CorrectionAccepted: _on_correction,
        Resolved: _on_resolved,
    },
    version=8,
)
