"""An audit report computed a second time, straight from the events: fractions, and every tail by brute force.

It shares no code with `policies.statistics` or `processors`: a result on which both agree is likely correct.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Sequence
from fractions import Fraction
from typing import Any

from sluicegate.schemas.events import AuditDrawn, Finding, RequestEscalated
from sluicegate.streams.contract.engine import Record
from tests.support.worlds.world import CODEC

Job = tuple[AuditDrawn, Finding | None]


def jobs_of(records: Sequence[Record], begins: int, ends: int) -> list[Job]:
    """Each draw of the period with its finding, whenever that came."""
    events = [CODEC.decode_or_none(record.value) for record in records]
    findings = {event.request_id: event for event in events if isinstance(event, Finding)}
    audit_draws = [event for event in events if isinstance(event, AuditDrawn) and begins <= event.at_ms < ends]
    return [(draw, findings.get(draw.request_id or "")) for draw in audit_draws]


def overdue_in(records: Sequence[Record]) -> Counter[str]:
    """How often each request was overdue."""
    events = [CODEC.decode_or_none(record.value) for record in records]
    return Counter(event.request_id for event in events if isinstance(event, RequestEscalated))


def chance_of(job: Job) -> Fraction:
    return Fraction(1) if job[0].epoch == 0 else Fraction(job[0].probability)


def is_wrong(job: Job) -> bool:
    return job[1] is not None and job[1].finding in ("wrong", "harmful")


def rates_by(jobs: Sequence[Job], name_of: Callable[[AuditDrawn], str]) -> dict[str, dict[str, Any]]:
    """The rate of each name."""
    names = sorted({name_of(job[0]) for job in jobs})
    return {name: rate_of([job for job in jobs if name_of(job[0]) == name]) for name in names}


def rate_of(jobs: Sequence[Job]) -> dict[str, Any]:
    """Counts, the Horvitz-Thompson estimate of the rate, and its exact 95 % bounds."""
    chances = sorted({chance_of(job) for job in jobs})
    reply, low, high, answered_for = Fraction(0), 0, 0, 0
    for chance in chances:
        group = [job for job in jobs if chance_of(job) == chance]
        judged = sum(item[1] is not None for item in group)
        wrong = sum(map(is_wrong, group))
        waiting = sum(item[0].drawn and item[1] is None for item in group)
        each_risk = Fraction(5, 100) / len(chances) / 2
        possible = range(len(group) + 1)
        size = judged + waiting
        # Waiting samples count as correct for the lower bound and as wrong for the upper bound.
        # A count is possible if its tail probability exceeds the risk.
        low += min(number for number in possible if tail_above(len(group), number, size, wrong) > each_risk)
        high += max(number for number in possible if tail_below(len(group), number, size, wrong + waiting) > each_risk)
        answered_for += len(group) if judged or not waiting else 0
        if judged:
            reply += wrong / chance * Fraction(size, judged)
    judged = sum(job[1] is not None for job in jobs)
    return {
        "jobs": len(jobs),
        "mandatory": sum(job[0].mandatory for job in jobs),
        "drawn": sum(job[0].drawn for job in jobs),
        "judged": judged,
        "waiting": sum(job[0].drawn and job[1] is None for job in jobs),
        "wrong": sum(map(is_wrong, jobs)),
        "harmful": sum(job[1] is not None and job[1].finding == "harmful" for job in jobs),
        "rate": rounded(min(Fraction(1), reply / answered_for)) if judged else None,
        "low": rounded(Fraction(low, len(jobs))),
        "high": rounded(Fraction(high, len(jobs))),
    }


def tail_above(population: int, marked: int, size: int, found: int) -> Fraction:
    """The chance that a sample of this size holds at least so many of the marked."""
    return sum((chance(population, marked, size, number) for number in range(found, size + 1)), Fraction(0))


def tail_below(population: int, marked: int, size: int, found: int) -> Fraction:
    """The chance that it holds at most so many."""
    return sum((chance(population, marked, size, number) for number in range(found + 1)), Fraction(0))


def chance(population: int, marked: int, size: int, found: int) -> Fraction:
    ways = math.comb(marked, found) * math.comb(population - marked, size - found) if size >= found else 0
    return Fraction(ways, math.comb(population, size))


def until_found(rate: float, chance_drawn: float, at: float = 0.95) -> int:
    """How many jobs pass until one that is wrong is drawn with this chance, counted one by one."""
    missed, count = 1.0, 0
    while 1 - missed < at - 1e-12:
        missed, count = missed * (1 - rate * chance_drawn), count + 1
    return count


def binomial_bounds(errors: int, count: int) -> tuple[float, float]:
    """Clopper and Pearson's 95 % bounds on a grid of millionths: the low one down, the high one up."""
    risk = Fraction(25, 1000)

    def at_most(wrong: int, rate: Fraction) -> Fraction:
        item = [math.comb(count, k) * rate**k * (1 - rate) ** (count - k) for k in range(wrong + 1)]
        return sum(item, Fraction(0))

    def least(holds: Callable[[Fraction], bool]) -> int:
        low, high = 0, 10**6
        while low < high:
            middle = (low + high) // 2
            low, high = (low, middle) if holds(Fraction(middle, 10**6)) else (middle + 1, high)
        return low

    above = 10**6 if errors == count else least(lambda rate: at_most(errors, rate) <= risk)
    below = 0 if errors == 0 else 10**6 - least(lambda rate: at_most(count - errors, rate) <= risk)
    return below / 10**6, above / 10**6


def rounded(number: Fraction) -> float:
    return round(number * 10**6) / 10**6
