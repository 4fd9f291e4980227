"""Exact confidence bounds: known values, and coverage checked by enumerating every case."""

from __future__ import annotations

import math
from decimal import Decimal
from fractions import Fraction

import pytest

from sluicegate.policies.trust.statistics import (
    MICRONATS_PER_NAT,
    Cusum,
    StratumCounts,
    bound_wrong_jobs,
    compute_interval,
    compute_lower_bound,
    compute_upper_bound,
    count_actions_to_detect,
    estimate_error_rate,
)

SURE = Fraction(95, 100)


@pytest.mark.parametrize(("count", "errors", "bound"), [(50, 0, "0.0582"), (50, 1, "0.0914"), (149, 0, "0.0199")])
def test_one_sided_bounds_are_those_of_the_tables(count: int, errors: int, bound: str) -> None:
    """Clopper and Pearson's bounds, to the digits that are published."""
    assert abs(compute_upper_bound(errors, count, SURE) - Decimal(bound)) < Decimal("0.00006")


@pytest.mark.parametrize(("errors", "wanted"), [(0, 149), (1, 236), (2, 313)])
def test_as_many_actions_as_it_takes_for_two_percent(errors: int, wanted: int) -> None:
    """The smallest number of actions for which the 95 % upper bound is at most 2 %."""
    assert compute_upper_bound(errors, wanted, SURE) <= Decimal("0.02") < compute_upper_bound(errors, wanted - 1, SURE)


def test_bounds_at_the_ends() -> None:
    """With no errors the lower bound is 0, with only errors the upper bound is 1, and without data both hold."""
    assert compute_interval(0, 10, SURE)[0] == 0
    assert compute_interval(10, 10, SURE)[1] == 1
    assert compute_interval(0, 0, SURE) == (Decimal(0), Decimal(1))
    assert compute_lower_bound(10, 10, SURE) == 1 - compute_upper_bound(0, 10, SURE)
    with pytest.raises(ValueError, match="3 errors of 2"):
        compute_upper_bound(3, 2, SURE)


def _chance(population: int, size: int, marked: int, found: int) -> Fraction:
    return Fraction(
        math.comb(marked, found) * math.comb(population - marked, size - found), math.comb(population, size)
    )


@pytest.mark.parametrize("population", [1, 2, 7, 16, 24])
def test_the_bounds_of_a_sample_cover_every_truth(population: int) -> None:
    """Whatever the sample's size and however many are wrong, the interval holds the truth in 95 % of the samples."""
    for size in range(population + 1):
        bounds = [bound_wrong_jobs(StratumCounts(population, size, found), SURE) for found in range(size + 1)]
        for marked in range(population + 1):
            seen = range(max(0, size - population + marked), min(size, marked) + 1)
            covered = [found for found in seen if bounds[found][0] <= marked <= bounds[found][1]]
            assert sum((_chance(population, size, marked, found) for found in covered), Fraction(0)) >= SURE


def test_a_full_sample_gives_exact_bounds() -> None:
    """An empty sample gives the widest bounds. A job that is not judged yet may be right or wrong."""
    assert bound_wrong_jobs(StratumCounts(50, 50, 3), SURE) == (3, 3)
    assert bound_wrong_jobs(StratumCounts(50, 0, 0), SURE) == (0, 50)
    assert bound_wrong_jobs(StratumCounts(50, 45, 3, waiting=5), SURE) == (3, 8)
    with pytest.raises(ValueError, match="4 wrong of 3"):
        bound_wrong_jobs(StratumCounts(50, 3, 4), SURE)


def test_strata_are_combined_by_their_probabilities() -> None:
    """Each wrong job stands for 1/p jobs. The bounds of the strata add up, each at its share of the risk."""
    sets = [(Decimal("0.5"), StratumCounts(100, 50, 5)), (Decimal(1), StratumCounts(10, 10, 2))]
    estimate = estimate_error_rate(sets, SURE)
    assert estimate.rate == Decimal("0.109091")  # (5 / 0.5 + 2) / 110
    low, high = bound_wrong_jobs(StratumCounts(100, 50, 5), Fraction(975, 1000))
    assert (estimate.low, estimate.high) == (
        Decimal(round((low + 2) * 10**6 / 110)).scaleb(-6),
        Decimal(round((high + 2) * 10**6 / 110)).scaleb(-6),
    )
    assert estimate_error_rate([(Decimal("0.1"), StratumCounts(9, 0, 0))], SURE).rate is None


def test_unjudged_samples_do_not_count_as_correct() -> None:
    """A stratum whose samples are all unjudged is left out of the rate. A stratum without samples is included."""
    judged = (Decimal("0.5"), StratumCounts(100, 50, 5))
    assert estimate_error_rate([judged, (Decimal("0.1"), StratumCounts(900, 0, 0, waiting=90))], SURE).rate == Decimal(
        "0.1"
    )
    assert estimate_error_rate([judged, (Decimal("0.001"), StratumCounts(900, 0, 0))], SURE).rate == Decimal("0.01")
    half = estimate_error_rate([(Decimal("0.5"), StratumCounts(100, 25, 5, waiting=25))], SURE)
    assert half.rate == Decimal("0.2")


@pytest.mark.parametrize(
    ("defect", "probability", "wanted"),
    [("0.01", "0.1", 2_995), ("0.1", "0.1", 299), ("1", "1", 1), ("0", "0.5", None)],
)
def test_how_long_a_defect_stays_unseen(defect: str, probability: str, wanted: int | None) -> None:
    """The number of actions until a defective job is drawn with 95 % probability."""
    assert count_actions_to_detect(Fraction(defect), Fraction(probability), SURE) == wanted


def test_drift_is_a_sum_that_never_falls_below_zero() -> None:
    """For 1 % against 5 %, an error adds ln 5 and a correct action adds ln(0.95/0.99)."""
    drift = Cusum(Fraction(1, 100), Fraction(5, 100), Fraction(4))
    assert drift.threshold == 4 * MICRONATS_PER_NAT
    assert drift.advance(0, wrong=True) == 1_609_438
    assert drift.advance(0, wrong=False) == 0
    assert drift.advance(1_609_438, wrong=False) == 1_609_438 - 41_243
