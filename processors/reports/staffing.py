"""Whether a policy has enough reviewers for its targets, for each queue, by the Erlang C formula."""

from __future__ import annotations

from collections.abc import Mapping
from statistics import median_low
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from sluicegate.policies.parsing.hours import zone_of
from sluicegate.policies.people.requests import DEFAULT_QUEUE
from sluicegate.policies.people.staffing import (
    MEDIAN,
    NOTHING,
    P95,
    Targets,
    Work,
    holds,
    least_people,
    most_handling_sec,
    most_per_hour,
    seconds_each,
    wait_sec,
)
from sluicegate.processors.oversight.working_hours import THURSDAY, WEEK, spans, week_of, works

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.processors.reports.workload import Flow, Workload

ASSUMED_SEC: Final = 240.0
"""How long a decision takes if that is neither measured nor given."""
Source = Literal["given", "measured", "assumed"]


class Given(msgspec.Struct, frozen=True):
    """Figures that replace measured ones.

    ``per_hour`` is the number of requests for each queue, except those that only get escalations; ``routed`` lists the
    queues that get both.
    """

    per_hour: float | None = None
    handling_sec: float | None = None
    routed: frozenset[str] = frozenset()


class Limit(msgspec.Struct, frozen=True):
    """How many requests one person may claim, compared with the target for the 95th percentile."""

    held_max: int
    within_sec: float
    sec_each: float
    handling_sec: float
    handling_from: Source
    holds: bool
    held_that_holds: int


class QueueStaff(msgspec.Struct, frozen=True, kw_only=True):
    """One queue. None means unknown: without requests per hour there are no waiting times."""

    queue: str
    members: int
    at_work: int
    """How many typically work at the same time, while anybody does."""
    busy_elsewhere: float
    """The share of their time that other queues need."""
    per_hour: float | None
    per_hour_from: Source | None
    handling_sec: float
    handling_from: Source
    median_wait_sec: float | None
    p95_wait_sec: float | None
    holds: bool | None
    people_needed: int | None
    handling_sec_max: float | None
    per_hour_max: float
    unserved_hours: float
    """Hours per week without a reviewer at work."""
    unserved: list[str]
    came_unserved: int
    """Requests that came in these hours."""
    empty_too_often: bool
    """Whether so many came in these hours that the 95th percentile target cannot be met with any number of people."""
    no_way_up: bool


class StaffReport(msgspec.Struct, frozen=True, kw_only=True):
    """All queues of a policy. ``holds``: every target can be met, as far as known."""

    holds: bool
    people: int
    targets: Targets
    limit: Limit | None
    queues: list[QueueStaff]
    unknown_zones: dict[str, str]
    """By person."""
    hours_known: bool
    """Whether any working hours are given; without them everybody counts as always at work."""


def staff_report(terms: DeskTerms, given: Given, work: Workload | None, now_ms: int) -> StaffReport:
    """The report on a policy, with measured work if there is any. Working hours are those of the week of ``now_ms``."""
    targets = Targets(_sec(terms.target_median_wait_ms), _sec(terms.target_p95_wait_ms))
    flows: Mapping[str, Flow] = {} if work is None else work.queues
    overall = None if work is None else work.handling_sec
    people = list(terms.people)
    names = sorted({*terms.queues, *flows}) or ([DEFAULT_QUEUE] if people else [])
    if work is None and given.per_hour is None:
        comes: dict[str, float | None] = dict.fromkeys(names)
    elif given.per_hour is None:
        comes = {name: flows[name].per_hour if name in flows else 0.0 for name in names}
    else:
        comes = {name: given.per_hour if name in given.routed or not _is_above(terms, name) else 0.0 for name in names}
    source: Source = "measured" if given.per_hour is None else "given"
    loads = {name: _Load(comes[name], source, *_handling(given, overall, flows.get(name))) for name in names}
    week = _Week(terms, loads, now_ms)
    queues = [_queue(name, week, targets, terms, flows.get(name)) for name in names]
    limit = _limit(terms, targets, *_handling(given, overall, None))
    return StaffReport(
        holds=(limit is None or limit.holds)
        and not any(each.holds is False or each.empty_too_often for each in queues),
        targets=targets,
        limit=limit,
        queues=queues,
        unknown_zones={
            person.id: person.hours.zone
            for person in people
            if person.hours is not None and zone_of(person.hours.zone) is None
        },
        hours_known=any(person.hours is not None for person in people),
        people=len(people),
    )


class _Load(msgspec.Struct, frozen=True):
    per_hour: float | None
    per_hour_from: Source
    handling_sec: float
    handling_from: Source

    @property
    def work(self) -> Work:
        """The known work; none if it is unknown."""
        return Work(self.per_hour or 0, self.handling_sec)


def _handling(given: Given, overall: float | None, flow: Flow | None) -> tuple[float, Source]:
    """How long a decision takes: given, measured in this queue or in all queues, or assumed."""
    if given.handling_sec is not None:
        return given.handling_sec, "given"
    measured = overall if flow is None or flow.handling_sec is None else flow.handling_sec
    return (ASSUMED_SEC, "assumed") if not measured else (measured, "measured")


class _Week:
    """Who works when, in half hours of a week, and the work for each queue."""

    def __init__(self, terms: DeskTerms, loads: Mapping[str, _Load], now_ms: int) -> None:
        moments = week_of(now_ms)
        at_work = {
            person.id: frozenset(number for number, at_ms in enumerate(moments) if works(person.hours, at_ms))
            for person in terms.people
        }
        self.loads = loads
        self.members = {queue: terms.members(queue) for queue in loads}
        self.counts = {
            queue: [sum(number in at_work[person] for person in members) for number in range(WEEK)]
            for queue, members in self.members.items()
        }
        """How many people of a queue work in each half hour."""
        self.people = {
            queue: median_low([count for count in counts if count] or [0]) for queue, counts in self.counts.items()
        }

    def others(self, queue: str) -> Work:
        """The work that other queues need from the people of this one, spread evenly over their people."""
        found, members = NOTHING, self.members[queue]
        for other, load in self.loads.items():
            both = len(set(members) & set(self.members[other]))
            if other != queue and both and self.people[other]:
                part = self.people[queue] * both / len(members) / self.people[other]
                found = found.beside(Work(load.work.per_hour * min(1, part), load.handling_sec))
        return found


def _queue(name: str, week: _Week, targets: Targets, terms: DeskTerms, flow: Flow | None) -> QueueStaff:
    load, people, others = week.loads[name], week.people[name], week.others(name)
    whole = None if load.per_hour is None else load.work.beside(others)
    keeps = None if whole is None else load.per_hour == 0 or holds(people, whole, targets)
    fails = keeps is False and whole is not None and load.per_hour is not None
    unserved = {number for number, count in enumerate(week.counts[name]) if not count}
    came = () if flow is None else flow.came
    missed = sum((half_hour + THURSDAY * 48) % WEEK in unserved for half_hour in came)
    return QueueStaff(
        queue=name,
        members=len(week.members[name]),
        at_work=people,
        busy_elsewhere=round(others.load / people, 4) if people else 0.0,
        per_hour=None if load.per_hour is None else round(load.per_hour, 2),
        per_hour_from=None if load.per_hour is None else load.per_hour_from,
        handling_sec=load.handling_sec,
        handling_from=load.handling_from,
        median_wait_sec=None if whole is None else _whole(wait_sec(people, whole, MEDIAN)),
        p95_wait_sec=None if whole is None else _whole(wait_sec(people, whole, P95)),
        holds=keeps,
        people_needed=least_people(whole, targets) if fails and whole is not None else None,
        handling_sec_max=int(most_handling_sec(people, load.per_hour, targets, others))
        if fails and people and load.per_hour
        else None,
        per_hour_max=int(most_per_hour(people, load.handling_sec, targets, others) * 10) / 10 if people else 0.0,
        unserved_hours=len(unserved) / 2,
        unserved=spans(unserved),
        came_unserved=missed,
        empty_too_often=targets.p95_sec is not None and missed > (1 - P95) * len(came),
        no_way_up=name in terms.queues and terms.above(name) is None and not _is_above(terms, name),
    )


def _is_above(terms: DeskTerms, queue: str) -> bool:
    """Whether other queues escalate to this one."""
    return any(terms.above(each) == queue for each in terms.queues)


def _limit(terms: DeskTerms, targets: Targets, handling_sec: float, source: Source) -> Limit | None:
    """Whether somebody with the maximum number of claims can decide them in time."""
    if terms.claims_max is None or targets.p95_sec is None:
        return None
    each = seconds_each(terms.claims_max, targets.p95_sec)
    most = int(targets.p95_sec // handling_sec)
    return Limit(terms.claims_max, targets.p95_sec, each, handling_sec, source, handling_sec <= each, most)


def _sec(ms: int | None) -> float | None:
    return None if ms is None else ms / 1000


def _whole(sec: float | None) -> int | None:
    return None if sec is None else round(sec)
