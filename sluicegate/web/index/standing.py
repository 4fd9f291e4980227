"""An agent's levels, its score as the gate counts it, and its error rate as the audit report estimates it.

Every function raises Unavailable if the index cannot be read. `tests/web/test_web_standing.py` holds the figures
against the real gate and the real report.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence
from decimal import Decimal
from fractions import Fraction
from functools import lru_cache
from itertools import groupby
from typing import Any, Final

import msgspec

from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.trust.autonomy import AutonomyTerms, Score
from sluicegate.policies.trust.statistics import Estimate, Sampled, estimate
from sluicegate.web.index.store import HOUR_MS, Index

CONFIDENCE: Final = Fraction(95, 100)
TOPICS_MAX: Final = 2_000
DRIFT_JOBS_MAX: Final = 5_000
"""How many of the last successes and errors the test for drift is repeated on."""
SAMPLES_MAX: Final = 500
"""How many random samples an estimate takes: the time for exact bounds grows with the square of their number."""

_MOVES: Final = """SELECT *, max(number) FROM agent_levels
WHERE agent IN (SELECT value FROM json_each(?)) AND change != 'requested' GROUP BY agent, domain"""
_SCORED: Final = """WITH ended AS (SELECT *, outcome = 'succeeded' AS succeeded,
    outcome = 'failed' AND (wrong_seq IS NULL OR ended_seq < wrong_seq) AS failed
    FROM agent_scores WHERE agent = :agent AND topic IN (SELECT value FROM json_each(:topics))
    AND (ended_ms >= :read_from_ms OR wrong_ms >= :read_from_ms) AND (by_audit AND ended_seq <= :anew) IS NOT TRUE),
scored AS NOT MATERIALIZED (SELECT *, iif(failed, ended_seq, wrong_seq) AS erred_seq,
    iif(failed, ended_ms, wrong_ms) AS erred_ms FROM ended)"""
"""`outcome` is how the gate counted the job (`Closed.counts_as`). An audit of an earlier version is nothing."""
_COUNTS: Final = f"""{_SCORED} SELECT
count(*) FILTER (WHERE ended_seq > :begun AND ended_ms >= :from_ms AND wrong_seq IS NULL AND succeeded),
count(*) FILTER (WHERE erred_seq > :begun AND erred_ms >= :from_ms),
count(*) FILTER (WHERE :evidence AND erred_seq IS NULL AND (correct AND ended_seq >= :sampled OR succeeded
    AND ended_seq > :moved AND (SELECT basis FROM jobs WHERE id = job) = 'person')),
count(*) FILTER (WHERE :evidence AND erred_seq > :moved) FROM scored"""
_LAST: Final = f"""{_SCORED} SELECT ended_seq AS seq, 0 FROM scored
WHERE ended_seq > :begun AND succeeded AND (wrong_seq IS NULL OR wrong_seq > ended_seq)
UNION ALL SELECT erred_seq, 1 FROM scored WHERE erred_seq > :begun
ORDER BY seq DESC LIMIT {DRIFT_JOBS_MAX}"""


class Level(msgspec.Struct, frozen=True):
    """A level, and how far the gate had read the control commands when it last said so."""

    level: int
    control_offset: int = -1
    version: str | None = None
    """The agent's version at the last change; None if there was none."""


class Standing(msgspec.Struct, frozen=True):
    """The score in one domain. Labels are only counted if the policy asks for evidence."""

    score: Score
    request_id: str | None
    """The open request for a promotion."""


def topics_of(index: Index, agent_id: str) -> list[sqlite3.Row]:
    """The latest topics of an agent, each with the tags of its last job."""
    return index.rows("SELECT * FROM agent_topics WHERE agent = ? ORDER BY seq DESC LIMIT ?", (agent_id, TOPICS_MAX))


def levels(index: Index, policy: CompiledPolicy, agent_ids: Sequence[str]) -> dict[str, dict[str, Level]]:
    """By agent and domain: the last change, else the level of the last decision, else that of `agents.yaml`."""
    domains = () if policy.autonomy is None else policy.autonomy.domains
    found = {each: {domain: Level(policy.level(each, domain) or 0) for domain in domains} for each in agent_ids}
    listed = json.dumps(agent_ids if domains else [])
    sql = """SELECT t.* FROM json_each(?) CROSS JOIN agent_topics AS t ON agent = value AND topic IN (SELECT topic
    FROM agent_topics WHERE agent = value AND level IS NOT NULL ORDER BY seq DESC LIMIT ?) ORDER BY seq"""
    for row in index.rows(sql, (listed, TOPICS_MAX // max(1, len(agent_ids)))):
        found[row["agent"]][policy.domain(row["topic"])] = Level(row["level"], row["control_offset"])
    for row in index.rows(_MOVES, (listed,)):
        if row["domain"] in domains:
            offset = max(row["control_offset"], found[row["agent"]][row["domain"]].control_offset)
            found[row["agent"]][row["domain"]] = Level(row["level"], offset, row["version"])
    return found


def standing(index: Index, terms: AutonomyTerms, agent_id: str, domain: str, level: int, now_ms: int) -> Standing:
    """The score that the gate would weigh the agent's next job with."""
    sql = """SELECT l.*, max(number), coalesce(r.outcome, '') AS outcome, r.ended_ms
    FROM agent_levels AS l LEFT JOIN requests AS r USING (request_id) WHERE l.agent = ? AND domain = ?
    GROUP BY change, r.outcome ORDER BY number DESC"""
    changes = index.rows(sql, (agent_id, domain))
    move = next((row for row in changes if row["change"] != "requested"), None)
    refusal = next((row for row in changes if row["outcome"] in ("denied", "expired")), None)
    asked = changes[0] if changes and changes[0] is not move and not changes[0]["outcome"] else None
    moved = begun = _seq(index, move)
    if refusal is not None and (move is None or refusal["number"] > move["number"]):
        sql = "SELECT seq FROM agent_turns WHERE agent = ? AND at_ms >= ? AND seq > ? AND not_signed_off"
        after = (agent_id, refusal["ended_ms"], _seq(index, refusal))
        begun = next((row[0] for row in index.rows(f"{sql} ORDER BY at_ms, seq LIMIT 1", after)), moved)
    topics = [row["topic"] for row in topics_of(index, agent_id)]
    from_ms = 0 if terms.period is None else (now_ms * 1_000 - terms.period) // terms.grain * terms.grain / 1_000
    values: dict[str, Any] = {
        "agent": agent_id,
        "topics": json.dumps([each for each in topics if terms.counts(each) and terms.domain(each) == domain]),
        "anew": _seq(index, next((row for row in changes if row["change"] == "anew"), None)),
        "moved": moved,
        # A job is sampled after the change that it has caused itself.
        "sampled": moved + (move is not None and move["change"] in ("set", "anew")),
        "begun": begun,
        "from_ms": from_ms,
        "read_from_ms": 0 if terms.evidence or terms.drift else from_ms,
        "evidence": terms.evidence is not None,
    }
    score = Score(level, None if asked is None else asked["level"])
    score.successes, score.errors, score.right, score.wrong = index.rows(_COUNTS, values)[0]
    if terms.drift is not None:
        for _, wrong in reversed(index.rows(_LAST, values)):
            score.drift = terms.drift[0].next(score.drift, wrong=wrong)
    return Standing(score, None if asked is None else asked["request_id"])


def _seq(index: Index, change: sqlite3.Row | None) -> int:
    """The last event of the gate's journal that counted before a change. Many may share its millisecond."""
    if change is None:
        return 0
    sql = """SELECT seq FROM agent_turns WHERE agent = :agent AND at_ms <= :at_ms
    AND (:change NOT IN ('set', 'anew') OR control_offset < :control_offset)
    ORDER BY at_ms DESC, cause = :cause DESC, seq DESC LIMIT 1"""
    return next((row[0] for row in index.rows(sql, dict(change))), 0)


def error_rate(index: Index, agent_id: str, from_ms: int) -> tuple[Estimate | None, int]:
    """The estimate for the jobs that ended since a full hour, and that hour in ms.

    It is the hour of ``from_ms``, or a later one if there are more than `SAMPLES_MAX`. The estimate is None if the
    agent's last hour alone has more.
    """
    first, samples = from_ms // HOUR_MS, 0
    sets: dict[Decimal, Sampled] = {}
    sql = "SELECT * FROM audit_hours WHERE agent = ? AND hour >= ? ORDER BY hour DESC"
    for hour, grouped in groupby(index.rows(sql, (agent_id, first)), key=lambda row: row["hour"]):
        rows = list(grouped)
        samples += sum(row["drawn"] for row in rows if row["probability"] != "1")
        if samples > SAMPLES_MAX:
            return _estimate(*sorted(sets.items())) if sets else None, (hour + 1) * HOUR_MS
        for _, _, probability, jobs, drawn, judged, wrong in rows:
            old = sets.get(Decimal(probability), Sampled(0, 0, 0))
            sets[Decimal(probability)] = Sampled(
                old.population + jobs, old.judged + judged, old.wrong + wrong, old.waiting + drawn - judged
            )
    return _estimate(*sorted(sets.items())), first * HOUR_MS


@lru_cache(maxsize=256)
def _estimate(*sets: tuple[Decimal, Sampled]) -> Estimate:
    return estimate(sets, CONFIDENCE)
