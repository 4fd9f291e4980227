"""Read an agent's autonomy levels, its score and its estimated error rate from the index.

The agent's page must show the same numbers as the gate and the audit report. So the score is the one that the gate
wrote to the log, and the error rate is computed with the report's own function. `tests/web/test_web_agent_scores.py`
compares the numbers with the real gate and the real report.

`agents.py` fills the tables. Every function raises Unavailable if the index cannot be read.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence
from decimal import Decimal
from fractions import Fraction
from functools import lru_cache
from itertools import groupby
from typing import Final

import msgspec

from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.trust.autonomy import AutonomyTerms, Slice, TrustScore
from sluicegate.policies.trust.statistics import Estimate, StratumCounts, estimate_error_rate
from sluicegate.web.index.store import HOUR_MS, Index

CONFIDENCE: Final = Fraction(95, 100)
TOPICS_MAX: Final = 2_000
SAMPLES_MAX: Final = 500
"""The most random samples in one estimate. The time to compute exact bounds grows with the square of their number."""

_LATEST_LEVEL_CHANGES_SQL: Final = """SELECT *, max(number) FROM agent_levels
WHERE agent IN (SELECT value FROM json_each(?)) AND change != 'requested' GROUP BY agent, domain"""


class Level(msgspec.Struct, frozen=True):
    """An autonomy level, and the gate's control offset when it last recorded that level."""

    level: int
    control_offset: int = -1
    version: str | None = None
    """The agent's version at the last change; None if there was none."""


class AgentScore(msgspec.Struct, frozen=True):
    """The score in one domain."""

    score: TrustScore
    request_id: str | None
    """The open request for a promotion."""


def list_latest_topics(index: Index, agent_id: str) -> list[sqlite3.Row]:
    """The latest topics of an agent, each with the tags of its last job."""
    return index.rows("SELECT * FROM agent_topics WHERE agent = ? ORDER BY seq DESC LIMIT ?", (agent_id, TOPICS_MAX))


def load_levels(index: Index, policy: CompiledPolicy, agent_ids: Sequence[str]) -> dict[str, dict[str, Level]]:
    """Return the autonomy levels of these agents, by agent and domain.

    The level comes from the last recorded change. Without a change it is the level in the agent's last decision, and
    without a decision it is the initial level from `agents.yaml`.
    """
    domains = () if policy.autonomy is None else policy.autonomy.domains
    levels = {
        agent_id: {domain: Level(policy.get_initial_level(agent_id, domain) or 0) for domain in domains}
        for agent_id in agent_ids
    }
    listed = json.dumps(agent_ids if domains else [])
    sql = """SELECT t.* FROM json_each(?) CROSS JOIN agent_topics AS t ON agent = value AND topic IN (SELECT topic
    FROM agent_topics WHERE agent = value AND level IS NOT NULL ORDER BY seq DESC LIMIT ?) ORDER BY seq"""
    for row in index.rows(sql, (listed, TOPICS_MAX // max(1, len(agent_ids)))):
        levels[row["agent"]][policy.get_domain(row["topic"])] = Level(row["level"], row["control_offset"])
    for row in index.rows(_LATEST_LEVEL_CHANGES_SQL, (listed,)):
        if row["domain"] in domains:
            offset = max(row["control_offset"], levels[row["agent"]][row["domain"]].control_offset)
            levels[row["agent"]][row["domain"]] = Level(row["level"], offset, row["version"])
    return levels


def load_agent_score(
    index: Index, terms: AutonomyTerms, agent_id: str, domain: str, level: int, now_ms: int
) -> AgentScore:
    """Load the score that the gate would use for the agent's next job."""
    # One query, so that sums and slices are consistent.
    sql = """SELECT *, (SELECT json_group_array(
    json_array(start_us, successes, errors, freed_successes, freed_errors, objections)) FROM agent_slices
    WHERE agent = :agent AND domain = :domain) AS slices FROM agent_scores WHERE agent = :agent AND domain = :domain"""
    rows = index.rows(sql, {"agent": agent_id, "domain": domain})
    if not rows:
        return AgentScore(TrustScore(level), None)
    row = rows[0]
    slices = sorted(Slice(*counts) for counts in json.loads(row["slices"]))
    score = TrustScore(
        level=level,
        requested_level=row["level_asked_for"],
        slices=slices,
        successes=row["successes"],
        errors=row["errors"],
        freed_successes=sum(part.freed_successes for part in slices),
        freed_errors=sum(part.freed_errors for part in slices),
        objections=sum(part.objections for part in slices),
        labelled_correct=row["labelled_correct"],
        level_errors=row["level_errors"],
        drift=row["drift"],
    )
    # Drop the results that are older than the review period. The gate drops them only at the agent's next input.
    terms.forget(score, now_ms * 1_000, terms.slice_micros)
    return AgentScore(score, row["request_id"])


def estimate_agent_error_rate(index: Index, agent_id: str, from_ms: int) -> tuple[Estimate | None, int]:
    """Return the estimated error rate of an agent's recent jobs, and the time in ms from which jobs were counted.

    Counting starts with the full hour that contains ``from_ms``. It starts later if there would be more than
    `SAMPLES_MAX` random samples. The estimate is None if the agent's last hour alone has more.
    """
    first_hour = from_ms // HOUR_MS
    samples = 0
    strata: dict[Decimal, StratumCounts] = {}  # by the probability with which a job was sampled
    sql = "SELECT * FROM audit_hours WHERE agent = ? AND hour >= ? ORDER BY hour DESC"
    for hour, grouped in groupby(index.rows(sql, (agent_id, first_hour)), key=lambda row: row["hour"]):
        rows = list(grouped)
        samples += sum(row["drawn"] for row in rows if row["probability"] != "1")
        if samples > SAMPLES_MAX:
            estimate = _estimate(*sorted(strata.items())) if strata else None
            return estimate, (hour + 1) * HOUR_MS
        for _, _, probability, jobs, drawn, judged, wrong in rows:
            old = strata.get(Decimal(probability), StratumCounts(0, 0, 0))
            strata[Decimal(probability)] = StratumCounts(
                old.population + jobs, old.judged + judged, old.wrong + wrong, old.waiting + drawn - judged
            )
    return _estimate(*sorted(strata.items())), first_hour * HOUR_MS


@lru_cache(maxsize=256)
def _estimate(*strata: tuple[Decimal, StratumCounts]) -> Estimate:
    return estimate_error_rate(strata, CONFIDENCE)
