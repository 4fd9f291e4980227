"""Estimate how many reviewers a queue needs to meet its targets for waiting time. Pure.

Sixty requests per hour of two minutes each keep two people busy all the time. More people are needed if 95 % of the
requests must be taken within two minutes:

    >>> work = QueueLoad(per_hour=60, handling_sec=120)
    >>> work.load
    2.0
    >>> find_min_reviewers(work, WaitTargets(p95_sec=120))
    4

The model is Erlang C: requests arrive independently, decisions take varying times, and whoever is free takes the oldest
request (A. K. Erlang, Solution of some problems in the theory of probabilities of significance in automatic telephone
exchanges, 1917). Real waiting times are longer if people get tired or hold requests without deciding.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

import msgspec

HOUR_SEC: Final = 3_600
PEOPLE_MAX: Final = 100_000
"""The largest number of people that is tried; above it there is no result."""
MEDIAN: Final = 0.5
P95: Final = 0.95
_BISECTION_STEPS: Final = 60
"""How many times an interval is halved to find a limit: more than the digits of a float."""


class WaitTargets(msgspec.Struct, frozen=True):
    """The longest waiting times in seconds; None where there is no target."""

    median_sec: float | None = None
    p95_sec: float | None = None

    @property
    def quantiles(self) -> tuple[tuple[float, float], ...]:
        """Each target as (share of requests, longest time)."""
        both = ((MEDIAN, self.median_sec), (P95, self.p95_sec))
        return tuple((share, sec) for share, sec in both if sec is not None)


class QueueLoad(msgspec.Struct, frozen=True):
    """The work in a queue: requests per hour, and seconds per decision."""

    per_hour: float
    handling_sec: float

    @property
    def load(self) -> float:
        """The offered load in erlangs: how many reviewers are busy on average."""
        return self.per_hour * self.handling_sec / HOUR_SEC

    def combine(self, other: QueueLoad) -> QueueLoad:
        """Return the combined workload of this one and another that the same people handle."""
        per_hour = self.per_hour + other.per_hour
        return QueueLoad(per_hour, (self.load + other.load) * HOUR_SEC / per_hour) if per_hour else self


NO_LOAD: Final = QueueLoad(0, 0)
"""No work."""


def compute_wait_probability(people: int, load: float) -> float:
    """Return the probability that a request has to wait (Erlang C); 1 if people cannot keep up."""
    if load <= 0:
        return 0.0
    if people <= load:
        return 1.0
    return _erlang_c(people, load, _erlang_b(people, load))


def _erlang_b(people: int, load: float) -> float:
    """Return the blocking probability (Erlang B), computed by its recurrence."""
    probability = 1.0
    for number in range(1, people + 1):
        probability = load * probability / (number + load * probability)
    return probability


def _erlang_c(people: int, load: float, blocked: float) -> float:
    return people * blocked / (people - load * (1 - blocked))


def compute_late_share(people: int, work: QueueLoad, limit_sec: float) -> float:
    """Return the share of requests that wait longer than ``limit_sec``."""
    return _compute_late_share(people, work, limit_sec, compute_wait_probability(people, work.load))


def _compute_late_share(people: int, work: QueueLoad, limit_sec: float, wait_probability: float) -> float:
    if people <= work.load:
        return float(work.load > 0)
    if not wait_probability:
        return 0.0
    # With a single negative exponent, a very small probability becomes 0 instead of raising an error.
    return wait_probability * math.exp(-(people - work.load) * limit_sec / work.handling_sec)


def compute_wait_quantile(people: int, work: QueueLoad, share: float) -> float | None:
    """Return the waiting time in seconds at a quantile such as 0.95; None if people cannot keep up."""
    if work.load <= 0:
        return 0.0
    if people <= work.load:
        return None
    wait_probability = compute_wait_probability(people, work.load)
    if wait_probability <= 1 - share:
        return 0.0
    return work.handling_sec / (people - work.load) * math.log(wait_probability / (1 - share))


def meets_targets(people: int, work: QueueLoad, targets: WaitTargets) -> bool:
    """Return whether this many people meet the targets."""
    return _meets_targets(people, work, targets, compute_wait_probability(people, work.load))


def _meets_targets(people: int, work: QueueLoad, targets: WaitTargets, wait_probability: float) -> bool:
    # Without targets people must still keep up, or the queue grows forever.
    keeps_up = work.load <= 0 or people > work.load
    # The tolerance allows for rounding errors when a queue is exactly at its target.
    return keeps_up and all(
        _compute_late_share(people, work, sec, wait_probability) <= 1 - share + 1e-9 for share, sec in targets.quantiles
    )


def find_min_reviewers(work: QueueLoad, targets: WaitTargets) -> int | None:
    """Return the smallest number of people that meets the targets; None if `PEOPLE_MAX` are too few."""
    load, blocked = work.load, 1.0
    if load <= 0:
        return 0
    for people in range(1, PEOPLE_MAX + 1):
        blocked = load * blocked / (people + load * blocked)
        if people > load and _meets_targets(people, work, targets, _erlang_c(people, load, blocked)):
            return people
    return None


def find_max_per_hour(people: int, handling_sec: float, targets: WaitTargets, others: QueueLoad = NO_LOAD) -> float:
    """Return the most requests per hour at which these people meet the targets, on top of other work."""
    limit = people * HOUR_SEC / handling_sec
    return _bisect_max(
        limit, lambda per_hour: meets_targets(people, QueueLoad(per_hour, handling_sec).combine(others), targets)
    )


def find_max_handling_sec(people: int, per_hour: float, targets: WaitTargets, others: QueueLoad = NO_LOAD) -> float:
    """Return the longest time per decision at which these people meet the targets, on top of other work."""
    limit = people * HOUR_SEC / per_hour
    return _bisect_max(
        limit, lambda handling_sec: meets_targets(people, QueueLoad(per_hour, handling_sec).combine(others), targets)
    )


def _bisect_max(limit: float, fits: Callable[[float], bool]) -> float:
    """Return the largest number below the limit that fits, if all smaller ones do; 0 when none fits."""
    low, high = 0.0, limit
    for _ in range(_BISECTION_STEPS):
        middle = (low + high) / 2
        if fits(middle):
            low = middle
        else:
            high = middle
    return low


def compute_sec_per_decision(held: int, within_sec: float) -> float:
    """Return the seconds per decision for a person who must finish ``held`` requests in ``within_sec``."""
    return within_sec / held
