"""The reviewers' work, measured from the log: requests per queue, time per decision, and which rules hold jobs.

The time for a decision is how long the request was open on the page. If that is unknown, it counts from the claim or
from the person's previous decision, whichever is later, so that ten claims at once do not count as ten long decisions.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.policies.people.terms import REST_GAP_MS
from sluicegate.processors.oversight.service_levels import HOUR_MS, ended_by_person
from sluicegate.processors.reports.impact import Place, place_of, share_of
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Decision, Handled, RequestOpened, Resolved, VerdictAccepted
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DECISIONS
from sluicegate.streams.views.requests import person_of

NEEDED: Final = (DECISIONS, APPROVAL_EVENTS)
"""The topics that this needs."""
DECIDED_MIN: Final = 5
"""The fewest measured decisions for a mean."""
ALWAYS_MIN: Final = 20
"""After this many approvals without a denial, a rule counts as always approved."""


class Flow(msgspec.Struct, frozen=True):
    """The requests for one queue. ``hours`` does not count hours without requests."""

    requests: int
    hours: int
    decisions: int = 0
    handling_sec: float | None = None
    came: tuple[int, ...] = ()
    """When they came, in half hours since 1970."""

    @property
    def per_hour(self) -> float:
        """Requests per hour, in hours with requests."""
        return self.requests / self.hours if self.hours else 0.0


class RuleHeld(msgspec.Struct, frozen=True):
    """How many jobs one rule held, and how people decided."""

    rule: str
    held: int
    share: float
    place: Place
    decided: int
    approved: int
    always_approved: bool


class Workload(msgspec.Struct, frozen=True):
    """The work in a period. ``handling_sec`` is the mean over all queues; None with too few decisions."""

    jobs: int
    held: int
    held_share: float
    held_place: Place
    handling_sec: float | None
    queues: dict[str, Flow]
    rules: list[RuleHeld]


def workload_of(records: Iterable[Record], codec: Codec, since_ms: int) -> Workload:
    """The work since a time."""
    desk, gate = _Desk(), _Gate()
    for record in records:
        event = codec.decode_or_none(record.value)
        at_ms = getattr(event, "at_ms", 0)
        if at_ms < since_ms:
            continue
        if isinstance(event, Decision):
            gate.see(event)
        elif event is not None:
            desk.see(event)
    held, jobs = len(gate.held), len(gate.jobs)
    share = share_of(held, jobs)
    return Workload(
        jobs=jobs,
        held=held,
        held_share=share,
        held_place=place_of(share),
        handling_sec=_mean([sec for took in desk.took().values() for sec in took]),
        queues=desk.flows(),
        rules=_rules(gate, desk),
    )


class _Gate:
    """Which jobs were held, by which rules. A job that was judged again counts once."""

    def __init__(self) -> None:
        self.jobs: set[tuple[str, str]] = set()
        self.held: dict[tuple[str, str], tuple[str, ...]] = {}
        self.requests: dict[str, tuple[str, ...]] = {}

    def see(self, event: Decision) -> None:
        job = (event.agent_id, event.job_id)
        rules = tuple(sorted({f"{rule.layer}/{rule.id}" for rule in event.rules}))
        if event.decision == "REQUIRE_APPROVAL":
            if job not in self.jobs:
                self.held[job] = rules
            if event.request_id is not None:
                self.requests[event.request_id] = rules
        self.jobs.add(job)


class _Desk:
    """The requests at the desk, and how long people took."""

    def __init__(self) -> None:
        self.came: defaultdict[str, list[int]] = defaultdict(list)
        self.ended: dict[str, str] = {}
        """How people ended requests."""
        self._queues: dict[str, str] = {}
        self._claimed: dict[tuple[str, str], int] = {}
        self._decided: dict[str, int] = {}
        self._busy: dict[tuple[str, str], int | None] = {}
        self._shown: Counter[tuple[str, str]] = Counter()

    def see(self, event: object) -> None:
        if isinstance(event, RequestOpened):
            self.came[event.queue].append(event.at_ms)
            self._queues[event.request_id] = event.queue
        elif isinstance(event, Handled):
            look = (event.request_id, person_of(event.by))
            if event.word == "claim":
                self._claimed.setdefault(look, event.at_ms)
            elif event.word == "look":
                self._shown[look] += event.shown_ms or 0
            elif event.word in ("release", "snooze"):
                self._claimed.pop(look, None)
        elif isinstance(event, VerdictAccepted):
            look = (event.request_id, event.approver_id)
            began_ms = max(self._claimed.get(look, 0), self._decided.get(event.approver_id, 0))
            took_ms = event.at_ms - began_ms
            self._busy[look] = took_ms if took_ms <= REST_GAP_MS else None
            self._decided[event.approver_id] = event.at_ms
        elif isinstance(event, Resolved) and ended_by_person(event):
            self.ended[event.request_id] = event.outcome

    def took(self) -> dict[str, list[float]]:
        """How long each decision took, in seconds, by the request's first queue."""
        found: defaultdict[str, list[float]] = defaultdict(list)
        for look, busy_ms in self._busy.items():
            took_ms = self._shown[look] or busy_ms
            if took_ms is not None:
                found[self._queues.get(look[0], "")].append(took_ms / 1000)
        return found

    def flows(self) -> dict[str, Flow]:
        took = self.took()
        return {
            queue: Flow(
                requests=len(came),
                hours=len({at_ms // HOUR_MS for at_ms in came}),
                decisions=len(took.get(queue, ())),
                handling_sec=_mean(took.get(queue, [])),
                came=tuple(at_ms // (HOUR_MS // 2) for at_ms in came),
            )
            for queue, came in sorted(self.came.items())
        }


def _rules(gate: _Gate, desk: _Desk) -> list[RuleHeld]:
    held = Counter(rule for rules in gate.held.values() for rule in rules)
    said: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for request_id, outcome in desk.ended.items():
        for rule in gate.requests.get(request_id, ()):
            said[rule][outcome] += 1
    found = []
    for rule, count in sorted(held.items(), key=lambda item: (-item[1], item[0])):
        share, approved, decided = share_of(count, len(gate.jobs)), said[rule]["approved"], said[rule].total()
        always = decided >= ALWAYS_MIN and approved == decided
        found.append(RuleHeld(rule, count, share, place_of(share), decided, approved, always))
    return found


def _mean(took: list[float]) -> float | None:
    return round(sum(took) / len(took), 1) if len(took) >= DECIDED_MIN else None
