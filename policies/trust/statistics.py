"""Compute exact confidence bounds for error rates from small counts. Pure.

Audits usually find zero, one or two errors, and a normal approximation is useless for such counts. For example, it
would conclude from 59 jobs without an error that the error rate is 0. The exact bound at 95 % confidence is about 5 %:

    >>> compute_upper_bound(errors=0, count=59, confidence=Fraction(95, 100))
    Decimal('0.049508')

Only integers, fractions and decimals are used, so every machine gives the same digits. The methods are:

- `compute_interval` and its two bounds: binomial, by bisection on the tail (Clopper and Pearson, The use of confidence
  or fiducial limits, 1934).
- `bound_wrong_jobs`: hypergeometric. Given their number, the drawn jobs of one probability are a simple random sample.
  The bounds invert both tails (Wright, Exact confidence bounds when sampling from small finite universes, 1991).
- `estimate_error_rate`: the bounds of k strata are added, each with a confidence of 1 - (1 - c) / k (Bonferroni).
- `correct_for_misses`: both kinds of bounds, and Chernoff's bound (1952) on how many errors auditors would notice.
- `Cusum`: a cumulative sum of log-likelihood ratios, which detects drift (Page, Continuous inspection schemes, 1954).
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Sequence
from decimal import Context, Decimal
from fractions import Fraction
from typing import Final

import msgspec

DIGITS: Final = 6
"""The decimal places of a bound. Lower bounds are rounded down, upper bounds up."""
_UNIT: Final = 10**DIGITS
_EXACT: Final = Context(prec=60)
MICRONATS_PER_NAT: Final = 1_000_000
"""CUSUMs count in millionths of a nat."""


def compute_upper_bound(errors: int, count: int, confidence: Fraction) -> Decimal:
    """Return the upper bound of the error rate, rounded up: one-sided, exact. It is 1 without any actions.

    Raises ValueError when there are more errors than actions.
    """
    _check_counts(errors, count)
    if errors == count:
        return Decimal(1)
    alpha = _to_decimal(1 - confidence)
    return _bisect_min_rate(lambda rate: _binomial_cdf(errors, count, rate) <= alpha)


def compute_lower_bound(errors: int, count: int, confidence: Fraction) -> Decimal:
    """Return the lower bound of the error rate, rounded down: one-sided, exact."""
    _check_counts(errors, count)
    if errors == 0:
        return Decimal(0)
    return 1 - compute_upper_bound(count - errors, count, confidence)


def compute_interval(errors: int, count: int, confidence: Fraction) -> tuple[Decimal, Decimal]:
    """Return the exact two-sided confidence interval of an error rate, with half of alpha in each tail."""
    one_sided = 1 - (1 - confidence) / 2
    return compute_lower_bound(errors, count, one_sided), compute_upper_bound(errors, count, one_sided)


def _check_counts(errors: int, count: int) -> None:
    if not 0 <= errors <= count:
        raise ValueError(f"{errors} errors of {count} actions")


def _to_decimal(number: Fraction) -> Decimal:
    return _EXACT.divide(Decimal(number.numerator), Decimal(number.denominator))


def _bisect_min_rate(predicate: Callable[[Decimal], bool]) -> Decimal:
    """Return the smallest rate with `DIGITS` decimal places for which ``predicate`` is true.

    The predicate must be true for all higher rates too, and for the rate 1.
    """
    low, high = 0, _UNIT
    while low < high:
        middle = (low + high) // 2
        if predicate(Decimal(middle).scaleb(-DIGITS)):
            high = middle
        else:
            low = middle + 1
    return Decimal(low).scaleb(-DIGITS)


def _binomial_cdf(errors: int, count: int, rate: Decimal) -> Decimal:
    """Return the chance of at most this many errors in independent actions with this rate."""
    if rate == 0:
        return Decimal(1)
    if rate == 1:
        return Decimal(int(errors >= count))
    odds = _EXACT.divide(rate, 1 - rate)
    term = total = _EXACT.power(1 - rate, count)
    for number in range(1, errors + 1):
        term = _EXACT.divide(_EXACT.multiply(_EXACT.multiply(term, odds), count - number + 1), Decimal(number))
        total = _EXACT.add(total, term)
    return total


class StratumCounts(msgspec.Struct, frozen=True):
    """Jobs with the same probability: all, those reviewed, those found wrong, and those waiting for a review."""

    population: int
    judged: int
    wrong: int
    waiting: int = 0
    """Drawn but not reviewed yet, so they may be right or wrong."""


def bound_wrong_jobs(sampled: StratumCounts, confidence: Fraction) -> tuple[int, int]:
    """Return exact two-sided bounds, at this confidence, on the number of wrong jobs in the population.

    Jobs without a review count as right for the lower bound and as wrong for the upper bound. Raises ValueError for
    impossible counts.
    """
    size = sampled.judged + sampled.waiting
    if not 0 <= sampled.wrong <= sampled.judged or size > sampled.population:
        raise ValueError(f"{sampled.wrong} wrong of {sampled.judged} judged of {sampled.population}")
    alpha = (1 - confidence) / 2
    low = _find_min_marked(sampled.population, size, sampled.wrong, alpha)
    right = sampled.judged - sampled.wrong
    return low, sampled.population - _find_min_marked(sampled.population, size, right, alpha)


def _find_min_marked(population: int, size: int, observed: int, alpha: Fraction) -> int:
    """Return the fewest marked jobs for which P(the sample has at least ``observed`` of them) exceeds ``alpha``."""
    low, high = observed, population - (size - observed)
    while low < high:
        middle = (low + high) // 2
        if _is_tail_above(population, size, middle, observed, alpha):
            high = middle
        else:
            low = middle + 1
    return low


def _is_tail_above(population: int, size: int, marked: int, observed: int, alpha: Fraction) -> bool:
    """Return whether a sample has at least ``observed`` of the ``marked`` jobs with a chance above ``alpha``."""
    first = max(0, size - (population - marked))
    sample_count = math.comb(population, size)
    below = 0
    if observed > first:
        term = math.comb(marked, first) * math.comb(population - marked, size - first)
        for number in range(first, observed):
            below += term
            if (sample_count - below) * alpha.denominator <= sample_count * alpha.numerator:
                return False
            term = term * (marked - number) * (size - number)
            term //= (number + 1) * (population - marked - size + number + 1)
    return True


class Estimate(msgspec.Struct, frozen=True):
    """A Horvitz-Thompson estimate of an error rate, with exact bounds."""

    population: int
    judged: int
    wrong: int
    waiting: int
    rate: Decimal | None
    """None when nothing was reviewed."""
    low: Decimal
    high: Decimal


def estimate_error_rate(strata: Sequence[tuple[Decimal, StratumCounts]], confidence: Fraction) -> Estimate:
    """Estimate the error rate of all jobs in these strata. Each stratum comes with its sampling probability p.

    Each wrong job stands for 1/p jobs (Horvitz and Thompson, A generalization of sampling without replacement from a
    finite universe, 1952). Jobs that still wait for their review do not change the rate, but they widen the bounds. A
    stratum whose drawn jobs are all still waiting is left out of the rate.
    """
    population = sum(stratum.population for _, stratum in strata)
    judged = sum(stratum.judged for _, stratum in strata)
    low = high = 0
    estimated_wrong, covered_population = Fraction(0), 0
    for probability, stratum in strata:
        stratum_confidence = 1 - (1 - confidence) / len(strata)
        min_wrong, max_wrong = bound_wrong_jobs(stratum, stratum_confidence)
        low, high = low + min_wrong, high + max_wrong
        if stratum.judged or not stratum.waiting:
            covered_population += stratum.population
        if stratum.judged:
            response_rate = Fraction(stratum.judged, stratum.judged + stratum.waiting)
            estimated_wrong += Fraction(stratum.wrong) / (Fraction(probability) * response_rate)
    rate = None if not judged else _round(min(Fraction(1), estimated_wrong / covered_population))
    return Estimate(
        population=population,
        judged=judged,
        wrong=sum(stratum.wrong for _, stratum in strata),
        waiting=sum(stratum.waiting for _, stratum in strata),
        rate=rate,
        low=_round(Fraction(low, population)) if population else Decimal(0),
        high=_round(Fraction(high, population)) if population else Decimal(1),
    )


def correct_for_misses(
    strata: Sequence[tuple[Decimal, StratumCounts]], caught: int, probes: int, confidence: Fraction
) -> Estimate:
    """Estimate the error rate if auditors notice a wrong job only as often as they have caught probes.

    >>> sample = StratumCounts(population=10_000, judged=1_000, wrong=20)
    >>> correct_for_misses([(Decimal("0.1"), sample)], caught=50, probes=100, confidence=Fraction(95, 100)).rate
    Decimal('0.040000')

    Three things are random: which wrong jobs an auditor would notice, which jobs were sampled, and which probes were
    caught. Each gets a third of the permitted risk. The bounds assume that auditors notice each wrong job and each
    probe independently and with the same probability, and that they call no correct job wrong.

    If no probe was caught, the rate is None and the upper bound is 1. Raises ValueError for impossible counts.
    """
    risk = (1 - confidence) / 3
    catch_low, catch_high = compute_interval(caught, probes, 1 - risk)
    found = estimate_error_rate(strata, confidence)
    if not found.population:
        return found
    bounds = [bound_wrong_jobs(stratum, 1 - risk / len(strata)) for _, stratum in strata]
    noticed_min, noticed_max = sum(low for low, _ in bounds), sum(high for _, high in bounds)

    def is_enough(wrong: int) -> bool:
        return not _is_too_few(wrong - noticed_min, wrong, 1 - Fraction(catch_high), risk / 2)

    def is_too_many(wrong: int) -> bool:
        return _is_too_few(noticed_max, wrong, Fraction(catch_low), risk / 2)

    wrong_min = bisect_left(range(found.population), True, lo=noticed_min, key=is_enough)
    wrong_max = bisect_left(range(found.population + 1), True, lo=noticed_max, key=is_too_many) - 1
    rate = None
    if found.rate is not None and caught:
        rate = _round(min(Fraction(1), Fraction(found.rate) * probes / caught))
    low = Decimal(wrong_min * _UNIT // found.population).scaleb(-DIGITS)
    high = Decimal(math.ceil(Fraction(wrong_max * _UNIT, found.population))).scaleb(-DIGITS)
    return msgspec.structs.replace(found, rate=rate, low=low, high=high)


def _is_too_few(hits: int, count: int, rate: Fraction, alpha: Fraction) -> bool:
    """Return whether Chernoff's bound on the chance of at most this many hits is at most ``alpha``.

    The exact tail would need one term for each hit, and there can be millions. ``rate`` must be below 1.
    """
    if hits >= count * rate:
        return False
    log_chance = Decimal(0)
    for observed, expected in ((hits, count * rate), (count - hits, count * (1 - rate))):
        if observed:
            log_chance = _EXACT.fma(observed, _EXACT.ln(_to_decimal(expected / observed)), log_chance)
    return log_chance <= _EXACT.ln(_to_decimal(alpha))


def _round(number: Fraction) -> Decimal:
    return Decimal(round(number * _UNIT)).scaleb(-DIGITS)


def count_actions_to_detect(error_rate: Fraction, probability: Fraction, confidence: Fraction) -> int | None:
    """Return how many actions it takes to sample at least one error at this confidence; None for never."""
    hit_probability = error_rate * probability
    if hit_probability <= 0:
        return None
    if hit_probability >= 1:
        return 1
    action_count = _EXACT.divide(_EXACT.ln(_to_decimal(1 - confidence)), _EXACT.ln(_to_decimal(1 - hit_probability)))
    return int(action_count.to_integral_value("ROUND_CEILING"))


class Cusum:
    """A sequential test for drift from the usual error rate to a feared one."""

    def __init__(self, usual: Fraction, feared: Fraction, threshold: Fraction) -> None:
        """Set up the test. ``threshold`` is in nats: 4 gives a false alarm per ~2,300 good actions at 1 % vs 5 %."""
        self.error_increment = _to_micronats(feared / usual)
        self.success_increment = _to_micronats((1 - feared) / (1 - usual))
        self.threshold = round(threshold * MICRONATS_PER_NAT)

    def advance(self, value: int, *, wrong: bool) -> int:
        """Return the sum after one more action, in millionths of a nat; never below 0."""
        return max(0, value + (self.error_increment if wrong else self.success_increment))


def _to_micronats(ratio: Fraction) -> int:
    return int((_EXACT.ln(_to_decimal(ratio)) * MICRONATS_PER_NAT).to_integral_value())
