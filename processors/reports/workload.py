"""Measure the reviewers' work from the log: requests per queue, time per decision, and which rules hold jobs.

The time for a decision is how long the reviewer had the request open in the web UI. If that is unknown, the time counts
from the reviewer's claim or from their previous verdict, whichever is later. For example:

    10:00    a reviewer claims the requests A and B
    10:03    verdict on A: took 3 minutes
    10:05    verdict on B: took 2 minutes, not 5

Probes do not count, and a request that a model has first counts only when it reaches people.
`staffing.py` uses these measurements.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.policies.people.terms import REST_GAP_MS
from sluicegate.processors.oversight.service_levels import HOUR_MS, is_decided_by_person
from sluicegate.processors.reports.impact import ShareRating, compute_share, rate_share
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import (
    Decision,
    Handled,
    ProbeRevealed,
    RequestOpened,
    RequestPassedOn,
    Resolved,
    VerdictAccepted,
)
from sluicegate.schemas.ids import BY_MODEL
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DECISIONS
from sluicegate.streams.views.requests import to_person_id

REQUIRED_TOPICS: Final = (DECISIONS, APPROVAL_EVENTS)
"""The topics whose records `measure_workload` needs."""
DECIDED_MIN: Final = 5
"""The fewest measured decisions for a mean."""
ALWAYS_MIN: Final = 20
"""After this many approvals without a denial, a rule counts as always approved."""


class QueueFlow(msgspec.Struct, frozen=True):
    """The requests for one queue. ``hours`` does not count hours without requests."""

    requests: int
    hours: int
    decisions: int = 0
    handling_sec: float | None = None
    arrivals: tuple[int, ...] = msgspec.field(default=(), name="came")
    """When the requests arrived, in half hours since 1970."""

    @property
    def per_hour(self) -> float:
        """Requests per hour, in hours with requests."""
        return self.requests / self.hours if self.hours else 0.0


class RuleStats(msgspec.Struct, frozen=True):
    """How many jobs one rule held, and how people decided."""

    rule: str
    held: int
    share: float
    place: ShareRating
    decided: int
    approved: int
    always_approved: bool


class Workload(msgspec.Struct, frozen=True):
    """The work in a period. ``handling_sec`` is the mean over all queues; None with too few decisions."""

    jobs: int
    held: int
    held_share: float
    held_rating: ShareRating = msgspec.field(name="held_place")
    handling_sec: float | None
    queues: dict[str, QueueFlow]
    rules: list[RuleStats]


def measure_workload(records: Iterable[Record], codec: Codec, since_ms: int) -> Workload:
    """Measure the reviewers' work since a time."""
    desk, gate = _DeskStats(), _GateStats()
    for record in records:
        event = codec.decode_or_none(record.value)
        at_ms = getattr(event, "at_ms", 0)
        if at_ms < since_ms:
            continue
        if isinstance(event, Decision):
            gate.add(event)
        elif event is not None:
            desk.add(event)
    held, jobs = len(gate.held), len(gate.jobs)
    share = compute_share(held, jobs)
    return Workload(
        jobs=jobs,
        held=held,
        held_share=share,
        held_rating=rate_share(share),
        handling_sec=_mean([sec for durations in desk.collect_durations().values() for sec in durations]),
        queues=desk.compute_flows(),
        rules=_compute_rule_stats(gate, desk),
    )


class _GateStats:
    """Which jobs were held, by which rules. A job that was judged again counts once."""

    def __init__(self) -> None:
        self.jobs: set[tuple[str, str]] = set()
        self.held: dict[tuple[str, str], tuple[str, ...]] = {}
        self.requests: dict[str, tuple[str, ...]] = {}

    def add(self, event: Decision) -> None:
        job = (event.agent_id, event.job_id)
        rules = tuple(sorted({f"{rule.layer}/{rule.id}" for rule in event.rules}))
        if event.decision == "REQUIRE_APPROVAL":
            if job not in self.jobs:
                self.held[job] = rules
            if event.request_id is not None:
                self.requests[event.request_id] = rules
        self.jobs.add(job)


class _DeskStats:
    """The requests at the desk, and how long people took."""

    def __init__(self) -> None:
        self.arrivals: defaultdict[str, list[int]] = defaultdict(list)
        self.outcomes: dict[str, str] = {}
        """How people ended requests."""
        self._queues: dict[str, str] = {}
        self._claimed_at: dict[tuple[str, str], int] = {}
        self._last_verdict_at: dict[str, int] = {}
        self._elapsed_ms: dict[tuple[str, str], int | None] = {}
        self._shown_ms: Counter[tuple[str, str]] = Counter()

    def add(self, event: object) -> None:
        if isinstance(event, RequestOpened) and not event.is_probe:
            self._queues[event.request_id] = event.queue
            if event.model_until_ms is None:
                self.arrivals[event.queue].append(event.at_ms)
        elif isinstance(event, RequestPassedOn) and event.request_id in self._queues:
            self.arrivals[self._queues[event.request_id]].append(event.at_ms)
        elif isinstance(event, ProbeRevealed) and event.reviewer_id is not None:
            self._last_verdict_at[event.reviewer_id] = event.at_ms  # the next decision does not include this time
        elif isinstance(event, Handled):
            request_person = (event.request_id, to_person_id(event.by))
            if event.action == "claim":
                self._claimed_at.setdefault(request_person, event.at_ms)
            elif event.action == "look":
                self._shown_ms[request_person] += event.shown_ms or 0
            elif event.action in ("release", "snooze"):
                self._claimed_at.pop(request_person, None)
        elif isinstance(event, VerdictAccepted):
            request_person = (event.request_id, event.approver_id)
            began_ms = max(self._claimed_at.get(request_person, 0), self._last_verdict_at.get(event.approver_id, 0))
            took_ms = event.at_ms - began_ms
            # After a longer gap, the reviewer has rested in between, so the time for this decision is unknown.
            self._elapsed_ms[request_person] = took_ms if took_ms <= REST_GAP_MS else None
            self._last_verdict_at[event.approver_id] = event.at_ms
        elif isinstance(event, Resolved) and _is_evidence(event):
            self.outcomes[event.request_id] = event.outcome

    def collect_durations(self) -> dict[str, list[float]]:
        """Return how long each decision took, in seconds, by the request's first queue."""
        durations: defaultdict[str, list[float]] = defaultdict(list)
        for request_person, busy_ms in self._elapsed_ms.items():
            took_ms = self._shown_ms[request_person] or busy_ms
            if took_ms is not None:
                durations[self._queues.get(request_person[0], "")].append(took_ms / 1000)
        return durations

    def compute_flows(self) -> dict[str, QueueFlow]:
        durations = self.collect_durations()
        return {
            queue: QueueFlow(
                requests=len(arrivals),
                hours=len({at_ms // HOUR_MS for at_ms in arrivals}),
                decisions=len(durations.get(queue, ())),
                handling_sec=_mean(durations.get(queue, [])),
                arrivals=tuple(at_ms // (HOUR_MS // 2) for at_ms in arrivals),
            )
            for queue, arrivals in sorted(self.arrivals.items())
        }


def _is_evidence(event: Resolved) -> bool:
    return is_decided_by_person(event) and not event.is_unreliable and not (event.by or "").startswith(BY_MODEL)


def _compute_rule_stats(gate: _GateStats, desk: _DeskStats) -> list[RuleStats]:
    held = Counter(rule for rules in gate.held.values() for rule in rules)
    outcomes: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for request_id, outcome in desk.outcomes.items():
        for rule in gate.requests.get(request_id, ()):
            outcomes[rule][outcome] += 1
    stats = []
    for rule, count in sorted(held.items(), key=lambda item: (-item[1], item[0])):
        share = compute_share(count, len(gate.jobs))
        approved = outcomes[rule]["approved"]
        decided = outcomes[rule].total()
        always = decided >= ALWAYS_MIN and approved == decided
        stats.append(RuleStats(rule, count, share, rate_share(share), decided, approved, always))
    return stats


def _mean(durations: list[float]) -> float | None:
    return round(sum(durations) / len(durations), 1) if len(durations) >= DECIDED_MIN else None
