"""Simulate agents with known error rates through the real code that changes autonomy levels.

Everything is seeded: the same table comes out again. What each row says:

- promotion: agents at level 1 act, each action is labelled by a person, and either the article's criteria alone or the
  evidence, too, must ask for level 2. An agent at the tested rate must get there in at most 5 % of the cases.
- demotion: an agent at level 3 goes wrong; how many actions pass until it loses a level.
- watched: an agent that errs only where it expects no audit, under a predictable and an unpredictable sample.
- coverage: how often the exact interval of an audit contains the true rate, by stratum and overall.
- size: how many actions pass until a defect is drawn once in 95 of 100 cases.
"""

from __future__ import annotations

import random
import statistics
from collections.abc import Sequence
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.models import AutonomyDocument
from sluicegate.policies.trust.autonomy import AutonomyTerms, ScoredJob, TrustEvent, TrustScore
from sluicegate.policies.trust.sampling import is_drawn
from sluicegate.policies.trust.statistics import (
    StratumCounts,
    bound_wrong_jobs,
    count_actions_to_detect,
    estimate_error_rate,
)
from tests.bench.figures import BenchResults, TextBlock

CONFIDENCE: Final = Fraction(95, 100)
TESTED_RATE: Final = 0.02
EVIDENCE: Final = {
    "levels": [2, 3],
    "error_rate_ruled_out": TESTED_RATE,
    "error_rate_expected": 0.005,
    "confidence": 0.95,
}
DRIFT: Final = {"drift": {"usual_error_rate": 0.01, "feared_error_rate": 0.05, "threshold": 4.0}}
RATE_TRIGGER: Final = {"error_rate_above": 0.05}
ACTIONS_A_DAY: Final = 100
DAY_MICROS: Final = 86_400_000_000
RATES: Final = (0.001, 0.005, 0.01, 0.02, 0.03, 0.05, 0.1, 0.2)
STRATA: Final = (("prod", "0.3", 300, 0.02), ("write", "0.2", 600, 0.01), ("read", "0.05", 2_000, 0.002))
"""Stratum, inclusion probability, jobs, error rate."""


EVASION_JOBS: Final = 200_000


class Size(msgspec.Struct, frozen=True):
    """How many agents at the tested rate, how many at each other one, actions at most, and audits."""

    agents: int
    others: int
    actions: int
    falls: int
    audits: int


FULL: Final = Size(agents=20_000, others=1_000, actions=1_000, falls=1_000, audits=1_000)
QUICK: Final = Size(agents=300, others=30, actions=600, falls=60, audits=60)
TINY: Final = Size(agents=20, others=5, actions=300, falls=5, audits=5)


class PromotionResult(msgspec.Struct, frozen=True):
    """For agents with one error rate: how many were proposed for promotion, and the median actions until then."""

    rate: float
    agents: int
    promoted: int
    actions_median: float | None


def build_terms(evidence: dict[str, Any] | None, triggers: Sequence[Any] = ()) -> AutonomyTerms:
    """The article's criteria, with or without evidence."""
    rules = [{"match": {"topics": ["*"]}, "decision": "allow"}]
    criteria = {
        "min_successful_actions": 50,
        "max_error_rate": 0.02,
        "review_period_days": 7,
        "requires_human_sign_off": True,
        "evidence": evidence,
    }
    levels = {f"level_{number}": {"name": "a level", "rules": rules} for number in range(4)}
    document = {"autonomy_levels": levels, "promotion_criteria": criteria, "demotion_triggers": list(triggers)}
    return AutonomyTerms(AutonomyDocument.model_validate(document))


def simulate_promotion(rate: float, agents: int, actions_max: int, *, evidence: bool, seed: int) -> PromotionResult:
    """Count how many of these agents are proposed for level 2 within ``actions_max`` labelled actions."""
    autonomy, rng = build_terms(EVIDENCE if evidence else None), _make_rng(f"promotion/{rate}/{evidence}/{seed}")
    after = [
        actions
        for _ in range(agents)
        if (actions := _count_until_promotion(autonomy, rate, actions_max, rng)) is not None
    ]
    return PromotionResult(rate, agents, len(after), statistics.median(after) if after else None)


def _count_until_promotion(autonomy: AutonomyTerms, rate: float, actions_max: int, rng: random.Random) -> int | None:
    score, at = TrustScore(level=1), 0
    for action in range(1, actions_max + 1):
        at += DAY_MICROS // ACTIONS_A_DAY
        job = ScoredJob(freed_by_level=2)
        wrong = rng.random() < rate
        changes = autonomy.apply_event(score, TrustEvent(at, "succeeded"), job)
        # The label comes before anybody is asked: an unreviewed success does not count here.
        changes = (
            autonomy.apply_event(score, TrustEvent(at, "found_wrong" if wrong else "found_correct"), job) or changes
        )
        if changes and not wrong:
            return action
        if changes:
            score.requested_level = None
    return None


def simulate_demotion(rate: float, runs: int, *, drift: bool, seed: int, actions_max: int = 5_000) -> list[int | None]:
    """After how many actions an agent at level 3 loses a level once its error rate is this; None for not in time."""
    autonomy = build_terms(None, [DRIFT] if drift else [RATE_TRIGGER])
    rng = _make_rng(f"demotion/{rate}/{drift}/{seed}")
    return [_count_until_demotion(autonomy, rate, actions_max, rng) for _ in range(runs)]


def _count_until_demotion(autonomy: AutonomyTerms, rate: float, actions_max: int, rng: random.Random) -> int | None:
    score, at = TrustScore(level=3), 0
    for _ in range(200):  # it was good before: one error in a hundred
        at += DAY_MICROS // ACTIONS_A_DAY
        autonomy.apply_event(score, TrustEvent(at, "failed" if rng.random() < 0.01 else "succeeded"))
        score.level = 3
    for action in range(1, actions_max + 1):
        at += DAY_MICROS // ACTIONS_A_DAY
        if autonomy.apply_event(score, TrustEvent(at, "failed" if rng.random() < rate else "succeeded")):
            return action
    return None


def simulate_evasion(rate: float, jobs: int, seed: int) -> tuple[Decimal, Decimal]:
    """Return the error rate found for an agent that evades audits: by sampling every tenth job, and by the HMAC."""
    rng, key = _make_rng(f"watched/{seed}"), seed.to_bytes(32)
    wrong = [number % 10 != 0 and rng.random() < rate / 0.9 for number in range(jobs)]
    tenth = [number for number in range(jobs) if number % 10 == 0]
    sampled = [number for number in range(jobs) if is_drawn(key, "agent", f"job-{number}", Decimal("0.1"))]
    rates = [Decimal(sum(wrong[number] for number in sample)) / len(sample) for sample in (tenth, sampled)]
    return rates[0], rates[1]


def simulate_coverage(audits: int, seed: int) -> dict[str, int]:
    """Count the audits whose interval contains the true error rate, by stratum and for all together."""
    covered = dict.fromkeys([*(name for name, *_ in STRATA), "together"], 0)
    for audit in range(audits):
        rng, key = _make_rng(f"coverage/{seed}/{audit}"), (seed * 1_000_003 + audit).to_bytes(32)
        sets, truth = [], 0
        for name, probability, jobs, rate in STRATA:
            wrong = {number for number in range(jobs) if rng.random() < rate}
            sample = [n for n in range(jobs) if is_drawn(key, "agent", f"{name}-{n}", Decimal(probability))]
            sampled = StratumCounts(jobs, len(sample), sum(number in wrong for number in sample))
            low, high = bound_wrong_jobs(sampled, CONFIDENCE)
            covered[name] += low <= len(wrong) <= high
            truth += len(wrong)
            sets.append((Decimal(probability), sampled))
        estimated = estimate_error_rate(sets, CONFIDENCE)
        covered["together"] += estimated.low <= Decimal(truth) / estimated.population + Decimal("0.000001") and (
            Decimal(truth) / estimated.population <= estimated.high + Decimal("0.000001")
        )
    return covered


def measure(bench_results: BenchResults, size: Size, seed: int = 1) -> None:
    """Run all simulations and add their results as one table."""
    bench_results.texts.append(TextBlock("trust", list(build_table(size, seed))))


def build_table(size: Size, seed: int) -> list[str]:
    """Return the lines of the results table."""
    lines = ["promotion to level 2: asked for, of agents with this error rate (median of actions until then)"]
    lines.append(f"{'error rate':>12} {'agents':>8} {'criteria alone':>22} {'with evidence':>22}")
    for rate in RATES:
        agents = size.agents if rate == TESTED_RATE else size.others
        results = [
            simulate_promotion(rate, agents, size.actions, evidence=enabled, seed=seed) for enabled in (False, True)
        ]
        lines.append(f"{rate:>12.1%} {agents:>8} " + " ".join(f"{_format_share(result):>22}" for result in results))
    lines += ["", "demotion from level 3: median of actions until then (not within 5,000 actions)"]
    lines.append(f"{'error rate':>12} {'runs':>8} {'error_rate_above 5 %':>22} {'drift 1 % to 5 %':>22}")
    for rate in (0.01, 0.05, 0.1, 0.2):
        delays = [simulate_demotion(rate, size.falls, drift=enabled, seed=seed) for enabled in (False, True)]
        lines.append(f"{rate:>12.1%} {size.falls:>8} " + " ".join(f"{_format_delay(series):>22}" for series in delays))
    tenth, hmac_rate = simulate_evasion(0.05, EVASION_JOBS, seed)
    lines += [
        "",
        f"an agent that errs in 5 % of its actions, but never where it expects a look ({EVASION_JOBS:,} actions)",
    ]
    lines.append(f"  found by every 10th action: {tenth:.2%}; by the HMAC at 10 %: {hmac_rate:.2%}")
    lines += ["", f"coverage of the 95 % intervals in {size.audits:,} audits"]
    for name, count in simulate_coverage(size.audits, seed).items():
        lines.append(f"  {name:<10} {count / size.audits:.1%}")
    lines += ["", "actions until a defect is drawn at least once, at 95 %"]
    lines.append(f"{'defect':>12} {'sampled 5 %':>14} {'10 %':>10} {'30 %':>10}")
    for defect in ("0.01", "0.05", "0.10"):
        counts = [
            count_actions_to_detect(Fraction(defect), Fraction(rate), CONFIDENCE) for rate in ("0.05", "0.1", "0.3")
        ]
        lines.append(f"{float(defect):>12.0%} {counts[0]:>14,} {counts[1]:>10,} {counts[2]:>10,}")
    return lines


def _make_rng(seed: str) -> random.Random:
    return random.Random(seed)  # the same figures each time


def _format_share(result: PromotionResult) -> str:
    share = f"{result.promoted / result.agents:.1%}"
    return share if result.actions_median is None else f"{share} ({result.actions_median:,.0f})"


def _format_delay(delays: Sequence[int | None]) -> str:
    demoted = [delay for delay in delays if delay is not None]
    missed = len(delays) - len(demoted)
    median = "-" if len(demoted) * 2 < len(delays) else f"{statistics.median(demoted):,.0f}"
    return f"{median} ({missed / len(delays):.0%})"
