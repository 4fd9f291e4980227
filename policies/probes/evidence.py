"""The sequential tests that flag a person, trust a model, and take that trust away. Pure.

All of them add up log-likelihood ratios, so they may be checked after every probe. For example, six misses in a row
flag a person whose minimum is 80 %:

    >>> test = build_flag_test(0.8)
    >>> 5 * test.error_increment < test.threshold <= 6 * test.error_increment
    True

A CUSUM never falls below 0, so a good history does not hide a reviewer who tires. With the threshold ln(n), its false
alarms are on average at least n probes apart (Lorden, Procedures for reacting to a change in distribution, 1971).

The sum that trusts a model has no such floor. A model that is exactly at its minimum therefore ever reaches ln(20) with
a probability of at most 1 in 20 (Ville, Étude critique de la notion de collectif, 1939).
"""

from __future__ import annotations

import math
from collections.abc import Collection
from decimal import Decimal
from fractions import Fraction
from functools import lru_cache
from typing import Final

from sluicegate.policies.trust.statistics import Cusum, compute_upper_bound

RESULTS_MAX: Final = 200
"""How many of the latest results a reported rate covers. The sequential tests are not limited to them."""
_LN_1000: Final = Fraction("6.907755")
_LN_20: Final = Fraction("2.995733")
_CARELESS_ODDS: Final = Fraction(28, 3)
"""How many times higher the odds of a miss are for a careless person. It turns a catch rate of 80 % into 30 %."""
_GOOD_SHARE: Final = Fraction(1, 5)
"""The share of its allowed misses that a good model makes. It turns a catch rate of 95 % into 99 %."""
_VARIED_SHARE: Final = Fraction(1, 5)
"""The share of the required evidence that must remain without a model's best kind of probe."""


def _to_miss_rate(catch_rate: float) -> Fraction:
    return 1 - Fraction(repr(catch_rate))


def _multiply_odds(rate: Fraction, factor: Fraction) -> Fraction:
    return rate * factor / (1 - rate + rate * factor)


@lru_cache(maxsize=64)
def build_flag_test(catch_rate_min: float) -> Cusum:
    """Return the test that shows a person to be below this catch rate."""
    allowed = _to_miss_rate(catch_rate_min)
    return Cusum(allowed, _multiply_odds(allowed, _CARELESS_ODDS), _LN_1000)


@lru_cache(maxsize=64)
def build_trust_test(catch_rate_min: float) -> Cusum:
    """Return the increments and the threshold that show a model to be above this rate. Do not use its `advance`."""
    allowed = _to_miss_rate(catch_rate_min)
    return Cusum(allowed, allowed * _GOOD_SHARE, _LN_20)


def count_varied_needed(catch_rate_min: float, sums_by_kind: Collection[int]) -> int:
    """Return how many more catches a model needs outside the kind of probe that has the highest sum in the trust test.

    >>> count_varied_needed(0.95, [10**9])
    15
    """
    test = build_trust_test(catch_rate_min)
    without_best = sum(sums_by_kind) - max(sums_by_kind, default=0)
    return max(0, math.ceil((test.threshold * _VARIED_SHARE - without_best) / test.success_increment))


@lru_cache(maxsize=64)
def build_distrust_test(catch_rate_min: float) -> Cusum:
    """Return the test that shows a trusted model to be no longer good. It also ends one that is just at its minimum."""
    allowed = _to_miss_rate(catch_rate_min)
    return Cusum(allowed * _GOOD_SHARE, _multiply_odds(allowed, Fraction(7, 3)), _LN_1000)


@lru_cache(maxsize=1_024)
def bound_miss_rate(caught: int, probes: int) -> Decimal:
    """Return the exact one-sided 95 % upper bound on the share of probes that a reviewer misses; 1 without probes."""
    return compute_upper_bound(probes - caught, probes, Fraction(95, 100))
