"""Check whether each queue has enough reviewers for the policy's target waiting times.

This is the report of `sluicegate reviewers list --check`. Suppose that a queue gets 40 requests per hour, and that a
decision takes four minutes. That is 160 minutes of work per hour, so with two reviewers the queue grows without end,
and with three the waits can still be long. The Erlang C formula in `policies/people/staffing.py` gives the waiting
times.

This module collects the inputs of that formula for each queue: how many people are at work, how much of their time
other queues take, how many requests arrive, and how long a decision takes. The last two numbers are *given* by the user
or *measured* by `workload.py`. If neither is the case, the time for a decision is *assumed*.
"""

from __future__ import annotations

from collections.abc import Mapping
from statistics import median_low
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from sluicegate.policies.parsing.hours import find_time_zone
from sluicegate.policies.people.requests import DEFAULT_QUEUE
from sluicegate.policies.people.staffing import (
    MEDIAN,
    NO_LOAD,
    P95,
    QueueLoad,
    WaitTargets,
    compute_sec_per_decision,
    compute_wait_quantile,
    find_max_handling_sec,
    find_max_per_hour,
    find_min_reviewers,
)
from sluicegate.policies.people.staffing import (
    meets_targets as holds,
)
from sluicegate.processors.oversight.working_hours import (
    HALF_HOURS_PER_WEEK,
    THURSDAY,
    format_spans,
    is_working,
    list_week_slots,
)

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.processors.reports.workload import QueueFlow, Workload

ASSUMED_SEC: Final = 240.0
"""How long a decision takes if that is neither measured nor given."""
Source = Literal["given", "measured", "assumed"]


class Assumptions(msgspec.Struct, frozen=True):
    """Numbers that the user gives in place of measured ones.

    ``per_hour`` is the rate of requests for every queue, except the queues that get only escalations. ``routed`` names
    the queues that get requests directly, even if other queues also escalate to them.
    """

    per_hour: float | None = None
    handling_sec: float | None = None
    routed: frozenset[str] = frozenset()


_JSON_NAMES: Final = {
    "claim_limit": "held_max",
    "feasible_claim_limit": "held_that_holds",
    "unserved_arrivals": "came_unserved",
    "is_unserved_too_often": "empty_too_often",
    "lacks_escalation": "no_way_up",
    "meets_targets": "holds",
}
"""The keys that `reviewers list --check --json` has always had, and that scripts may read."""


class ClaimLimitCheck(msgspec.Struct, frozen=True, rename=_JSON_NAMES):
    """Whether a reviewer who claims the most requests allowed can decide them all within the 95th percentile target."""

    claim_limit: int
    within_sec: float
    sec_each: float
    handling_sec: float
    handling_from: Source
    meets_targets: bool
    feasible_claim_limit: int


class QueueStaff(msgspec.Struct, frozen=True, kw_only=True, rename=_JSON_NAMES):
    """The result for one queue. None means unknown: without a rate of requests, no waiting time can be computed."""

    queue: str
    members: int
    at_work: int
    """The median number of members at work, over the hours in which at least one member works."""
    busy_elsewhere: float
    """The share of their time that other queues need."""
    per_hour: float | None
    per_hour_from: Source | None
    handling_sec: float
    handling_from: Source
    median_wait_sec: float | None
    p95_wait_sec: float | None
    meets_targets: bool | None
    people_needed: int | None
    handling_sec_max: float | None
    per_hour_max: float
    unserved_hours: float
    """Hours per week without a reviewer at work."""
    unserved: list[str]
    unserved_arrivals: int
    """Requests that arrived in the hours without a reviewer."""
    is_unserved_too_often: bool
    """Whether so many requests arrived in those hours that no number of people can meet the 95th percentile target."""
    lacks_escalation: bool
    """Whether the policy's queue escalates to no other queue, and is not itself a queue that others escalate to."""


class StaffReport(msgspec.Struct, frozen=True, kw_only=True, rename=_JSON_NAMES):
    """All queues of a policy. ``meets_targets``: every target can be met, as far as known."""

    meets_targets: bool
    people: int
    targets: WaitTargets
    limit: ClaimLimitCheck | None
    queues: list[QueueStaff]
    unknown_zones: dict[str, str]
    """The unknown time zones, by person."""
    hours_known: bool
    """Whether any working hours are given; without them everybody counts as always at work."""


def build_staff_report(terms: DeskTerms, assumptions: Assumptions, work: Workload | None, now_ms: int) -> StaffReport:
    """Build the report on a policy, with measured work if any. Working hours are those of the week of ``now_ms``."""
    targets = WaitTargets(_to_sec(terms.target_median_wait_ms), _to_sec(terms.target_p95_wait_ms))
    flows: Mapping[str, QueueFlow] = {} if work is None else work.queues
    overall = None if work is None else work.handling_sec
    people = list(terms.people)
    names = sorted({*terms.queues, *flows}) or ([DEFAULT_QUEUE] if people else [])
    if work is None and assumptions.per_hour is None:
        arrival_rates: dict[str, float | None] = dict.fromkeys(names)
    elif assumptions.per_hour is None:
        arrival_rates = {name: flows[name].per_hour if name in flows else 0.0 for name in names}
    else:
        arrival_rates = {
            name: assumptions.per_hour if name in assumptions.routed or not _is_escalation_target(terms, name) else 0.0
            for name in names
        }
    source: Source = "measured" if assumptions.per_hour is None else "given"
    loads = {
        name: _Load(arrival_rates[name], source, *_choose_handling_time(assumptions, overall, flows.get(name)))
        for name in names
    }
    week = _WeekSchedule(terms, loads, now_ms)
    queues = [_assess_queue(name, week, targets, terms, flows.get(name)) for name in names]
    limit = _check_claim_limit(terms, targets, *_choose_handling_time(assumptions, overall, None))
    is_limit_feasible = limit is None or limit.meets_targets
    has_failing_queue = any(queue.meets_targets is False or queue.is_unserved_too_often for queue in queues)
    return StaffReport(
        meets_targets=is_limit_feasible and not has_failing_queue,
        targets=targets,
        limit=limit,
        queues=queues,
        unknown_zones={
            person.id: person.hours.zone
            for person in people
            if person.hours is not None and find_time_zone(person.hours.zone) is None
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
    def work(self) -> QueueLoad:
        """The known work; none if it is unknown."""
        return QueueLoad(self.per_hour or 0, self.handling_sec)


def _choose_handling_time(
    assumptions: Assumptions, overall: float | None, flow: QueueFlow | None
) -> tuple[float, Source]:
    """Return how long a decision takes: given, measured in this queue or in all queues, or assumed."""
    if assumptions.handling_sec is not None:
        return assumptions.handling_sec, "given"
    measured = overall if flow is None or flow.handling_sec is None else flow.handling_sec
    return (ASSUMED_SEC, "assumed") if not measured else (measured, "measured")


class _WeekSchedule:
    """Who works when, in half hours of a week, and the work for each queue."""

    def __init__(self, terms: DeskTerms, loads: Mapping[str, _Load], now_ms: int) -> None:
        moments = list_week_slots(now_ms)
        at_work = {
            person.id: frozenset(number for number, at_ms in enumerate(moments) if is_working(person.hours, at_ms))
            for person in terms.people
        }
        self.loads = loads
        self.members = {queue: terms.list_members(queue) for queue in loads}
        self.counts = {
            queue: [sum(number in at_work[person] for person in members) for number in range(HALF_HOURS_PER_WEEK)]
            for queue, members in self.members.items()
        }
        """How many people of a queue work in each half hour."""
        self.people = {
            queue: median_low([count for count in counts if count] or [0]) for queue, counts in self.counts.items()
        }
        """How many people of a queue typically work at once. Half hours in which nobody works are left out."""

    def compute_shared_work(self, queue: str) -> QueueLoad:
        """Return the work that other queues need from the people of this one, spread evenly over their people."""
        total, members = NO_LOAD, self.members[queue]
        for other, load in self.loads.items():
            shared_people = len(set(members) & set(self.members[other]))
            if other != queue and shared_people and self.people[other]:
                part = self.people[queue] * shared_people / len(members) / self.people[other]
                total = total.combine(QueueLoad(load.work.per_hour * min(1, part), load.handling_sec))
        return total


def _assess_queue(
    name: str, week: _WeekSchedule, targets: WaitTargets, terms: DeskTerms, flow: QueueFlow | None
) -> QueueStaff:
    load = week.loads[name]
    people = week.people[name]
    shared_work = week.compute_shared_work(name)
    total_work = None
    meets_targets = None
    if load.per_hour is not None:
        total_work = load.work.combine(shared_work)
        meets_targets = load.per_hour == 0 or holds(people, total_work, targets)
    fails = meets_targets is False

    unserved = {number for number, count in enumerate(week.counts[name]) if not count}
    arrivals = () if flow is None else flow.arrivals
    # Arrivals count half hours since 1 January 1970, which was a Thursday. A day has 48 half hours.
    missed = sum((half_hour + THURSDAY * 48) % HALF_HOURS_PER_WEEK in unserved for half_hour in arrivals)

    handling_sec_max = None
    if fails and people and load.per_hour:
        handling_sec_max = int(find_max_handling_sec(people, load.per_hour, targets, shared_work))
    per_hour_max = 0.0
    if people:
        per_hour_max = int(find_max_per_hour(people, load.handling_sec, targets, shared_work) * 10) / 10
    lacks_escalation = (
        name in terms.queues and terms.get_escalation_queue(name) is None and not _is_escalation_target(terms, name)
    )
    return QueueStaff(
        queue=name,
        members=len(week.members[name]),
        at_work=people,
        busy_elsewhere=round(shared_work.load / people, 4) if people else 0.0,
        per_hour=None if load.per_hour is None else round(load.per_hour, 2),
        per_hour_from=None if load.per_hour is None else load.per_hour_from,
        handling_sec=load.handling_sec,
        handling_from=load.handling_from,
        median_wait_sec=None if total_work is None else _round_sec(compute_wait_quantile(people, total_work, MEDIAN)),
        p95_wait_sec=None if total_work is None else _round_sec(compute_wait_quantile(people, total_work, P95)),
        meets_targets=meets_targets,
        people_needed=find_min_reviewers(total_work, targets) if fails and total_work is not None else None,
        handling_sec_max=handling_sec_max,
        per_hour_max=per_hour_max,
        unserved_hours=len(unserved) / 2,
        unserved=format_spans(unserved),
        unserved_arrivals=missed,
        is_unserved_too_often=targets.p95_sec is not None and missed > (1 - P95) * len(arrivals),
        lacks_escalation=lacks_escalation,
    )


def _is_escalation_target(terms: DeskTerms, queue: str) -> bool:
    """Check whether other queues escalate to this one."""
    return any(terms.get_escalation_queue(other) == queue for other in terms.queues)


def _check_claim_limit(
    terms: DeskTerms, targets: WaitTargets, handling_sec: float, source: Source
) -> ClaimLimitCheck | None:
    """Check whether somebody with the maximum number of claims can decide them in time."""
    if terms.claims_max is None or targets.p95_sec is None:
        return None
    sec_per_claim = compute_sec_per_decision(terms.claims_max, targets.p95_sec)
    feasible_claims = int(targets.p95_sec // handling_sec)
    return ClaimLimitCheck(
        terms.claims_max,
        targets.p95_sec,
        sec_per_claim,
        handling_sec,
        source,
        handling_sec <= sec_per_claim,
        feasible_claims,
    )


def _to_sec(ms: int | None) -> float | None:
    return None if ms is None else ms / 1000


def _round_sec(sec: float | None) -> int | None:
    return None if sec is None else round(sec)
