"""Erlang C: known values, a small simulation, and what follows from them for people, minutes and requests."""

from __future__ import annotations

import heapq
import random

import pytest

from sluicegate.policies.people.staffing import (
    P95,
    QueueLoad,
    WaitTargets,
    compute_late_share,
    compute_sec_per_decision,
    compute_wait_probability,
    compute_wait_quantile,
    find_max_handling_sec,
    find_max_per_hour,
    find_min_reviewers,
    meets_targets,
)

HALF_HOUR = WaitTargets(p95_sec=1_800)


@pytest.mark.parametrize(("per_hour", "people"), [(40, 4), (80, 6)])
def test_people_for_a_queue_of_four_minutes_each(per_hour: int, people: int) -> None:
    """At most 5 % wait over half an hour: 4 people for 40 an hour, 6 for 80; one fewer is too few."""
    work = QueueLoad(per_hour, 240)
    assert find_min_reviewers(work, HALF_HOUR) == people
    assert compute_late_share(people, work, 1_800) <= 0.05 < compute_late_share(people - 1, work, 1_800)


@pytest.mark.parametrize(
    ("people", "load", "expected"),
    [(1, 0.5, 0.5), (1, 0.9, 0.9), (2, 1.0, 1 / 3), (10, 8.0, 0.4092), (3, 3.0, 1.0), (3, 0.0, 0.0)],
)
def test_the_chance_to_find_nobody_free(people: int, load: float, expected: float) -> None:
    """For one reviewer it equals the load, and for an overloaded queue it is 1. The other values are from tables."""
    assert compute_wait_probability(people, load) == pytest.approx(expected, abs=1e-4)


def simulated(people: int, work: QueueLoad, requests: int) -> list[float]:
    """Simulate the queue and return each request's waiting time, in order of arrival."""
    rng = random.Random(7)
    free = [0.0] * people
    now, waits = 0.0, []
    for _ in range(requests):
        now += rng.expovariate(work.per_hour / 3_600)
        begins = max(now, heapq.heappop(free))
        waits.append(begins - now)
        heapq.heappush(free, begins + rng.expovariate(1 / work.handling_sec))
    return waits


@pytest.mark.parametrize(("people", "per_hour"), [(3, 40), (4, 40), (6, 80)])
def test_a_simulated_queue_waits_as_long_as_the_formula_says(people: int, per_hour: int) -> None:
    """In a FIFO simulation, the shares of late requests and the 95th percentile match the formula."""
    work = QueueLoad(per_hour, 240)
    waits = simulated(people, work, 100_000)
    for sec in (0, 120, 600):
        assert sum(wait > sec for wait in waits) / len(waits) == pytest.approx(
            compute_late_share(people, work, sec), abs=0.02
        )
    expected = compute_wait_quantile(people, work, P95)
    assert sorted(waits)[int(len(waits) * P95)] == pytest.approx(expected, rel=0.1)


def test_an_overloaded_queue_has_unbounded_waits() -> None:
    """No percentile is finite, and not even empty targets are met."""
    work = QueueLoad(60, 240)
    assert compute_wait_quantile(4, work, P95) is None
    assert compute_late_share(4, work, 1e9) == 1
    assert not meets_targets(4, work, WaitTargets())
    assert meets_targets(5, work, WaitTargets())


def test_without_requests_nobody_waits() -> None:
    """A queue to which nothing comes needs no people."""
    assert find_min_reviewers(QueueLoad(0, 240), HALF_HOUR) == 0
    assert (compute_wait_quantile(0, QueueLoad(0, 240), P95), compute_late_share(0, QueueLoad(0, 240), 1)) == (0, 0)
    assert meets_targets(0, QueueLoad(0, 240), HALF_HOUR)


def test_the_stricter_target_decides() -> None:
    """First a loose median with a tight 95th percentile, then the reverse."""
    work = QueueLoad(80, 240)
    assert find_min_reviewers(work, WaitTargets(900, 1)) == find_min_reviewers(work, WaitTargets(None, 1)) == 11
    assert find_min_reviewers(work, WaitTargets(1, 1_800)) == 7
    assert find_min_reviewers(QueueLoad(1e9, 3_600), HALF_HOUR) is None


def test_the_maximum_rate_and_handling_time_just_meet_the_targets() -> None:
    """A little more of either misses the targets."""
    targets = WaitTargets(900, 1_800)
    per_hour = find_max_per_hour(3, 240, targets)
    assert 30 < per_hour < 45
    assert meets_targets(3, QueueLoad(per_hour, 240), targets)
    assert not meets_targets(3, QueueLoad(per_hour * 1.001, 240), targets)
    handling_sec = find_max_handling_sec(3, 40, targets)
    assert 200 < handling_sec < 240
    assert meets_targets(3, QueueLoad(40, handling_sec), targets)
    assert not meets_targets(3, QueueLoad(40, handling_sec * 1.001), targets)


def test_forty_requests_in_half_an_hour_leave_45_seconds_each() -> None:
    """The arithmetic of the article's own contract."""
    assert compute_sec_per_decision(40, 1_800) == 45
