"""The error rate that is corrected for what auditors miss."""

from __future__ import annotations

import random
from decimal import Decimal
from fractions import Fraction

import pytest

from sluicegate.policies.trust.statistics import StratumCounts, correct_for_misses

CONFIDENCE = Fraction(95, 100)


@pytest.mark.parametrize(
    ("jobs", "wrong", "share", "catch_rate", "probes"),
    [(1_000, 100, "0.1", 0.5, 30), (100, 3, "1", 0.3, 200), (1_000, 300, "1", 0.8, 8)],
    ids=["small sample", "few errors", "few probes"],
)
def test_bounds_cover_the_true_rate(jobs: int, wrong: int, share: str, catch_rate: float, probes: int) -> None:
    """The bounds hold whichever of the three sources of chance is the largest."""
    chance, covered = random.Random(1), 0
    for _ in range(60):
        sample = [job for job in range(jobs) if chance.random() < float(share)]
        found = sum(job < wrong and chance.random() < catch_rate for job in sample)
        caught = sum(chance.random() < catch_rate for _ in range(probes))
        strata = [(Decimal(share), StratumCounts(jobs, len(sample), found))]
        estimate = correct_for_misses(strata, caught, probes, CONFIDENCE)
        covered += estimate.low <= Decimal(wrong) / jobs <= estimate.high
    assert covered >= 57


def test_bounds_are_narrow_with_much_evidence() -> None:
    """If auditors find 2 % wrong and catch half of the probes, the rate is shown to be near 4 %."""
    estimate = correct_for_misses([(Decimal(1), StratumCounts(50_000, 50_000, 1_000))], 500, 1_000, CONFIDENCE)
    assert Decimal("0.033") < estimate.low < Decimal("0.04") < estimate.high < Decimal("0.048")
    assert estimate.rate == Decimal("0.04")


@pytest.mark.parametrize("probes", [0, 10])
def test_no_catch_gives_no_upper_bound(probes: int) -> None:
    """Auditors who have caught no probe may have missed everything."""
    estimate = correct_for_misses([(Decimal(1), StratumCounts(100, 100, 0))], 0, probes, CONFIDENCE)
    assert (estimate.rate, estimate.low, estimate.high) == (None, Decimal(0), Decimal(1))
