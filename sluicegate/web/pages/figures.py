"""The figures on the board and on a person's own page, from the journal of the desk. Pure."""

from __future__ import annotations

import statistics
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from fractions import Fraction
from typing import Final

import msgspec

from sluicegate.clients.desk.request import Request
from sluicegate.policies.trust.statistics import upper_bound
from sluicegate.streams.views.reviewers import ReviewerRecord
from sluicegate.web.site.language import N_
from sluicegate.web.site.people import ActivePolicy

MEASURED_MAX: Final = 50
MEASURED_MS: Final = 3_600_000
"""Waits are measured over the last hour, or the last fifty if that is more, as oversight does."""
CONFIDENCE: Final = Fraction(95, 100)


class Wait(msgspec.Struct, frozen=True):
    """A measured wait and its target; each None if there is none."""

    name: str
    seconds: float | None
    target_sec: float | None

    @property
    def missed(self) -> bool:
        """Whether requests wait longer than the target."""
        return self.seconds is not None and self.target_sec is not None and self.seconds > self.target_sec


class Load(msgspec.Struct, frozen=True, kw_only=True):
    """One person's share of the work."""

    person: str
    name: str
    holds: int
    record: ReviewerRecord
    wrong_at_most: float | None
    """With 95 % confidence, a second person would deny at most this share of their approvals."""


class QueueLoad(msgspec.Struct, frozen=True, kw_only=True):
    """One queue now. ``oldest_sec`` is None if it is empty."""

    queue: str
    waiting: int
    held: int
    oldest_sec: float | None
    people: int


def waits(closed: Sequence[Request], policy: ActivePolicy, now_ms: int) -> list[Wait]:
    """How long people let requests wait. ``closed`` are ended requests, latest first."""
    decided = [request for request in closed if request.outcome in ("approved", "denied") and request.ended_at_ms]
    recent = [request for request in decided if now_ms - (request.ended_at_ms or 0) < MEASURED_MS]
    measured = recent if len(recent) > MEASURED_MAX else decided[:MEASURED_MAX]
    median, slowest = median_and_p95(((each.ended_at_ms or 0) - each.created_at_ms) / 1000 for each in measured)
    terms = policy.desk
    return [
        Wait(N_("Median time to decide"), median, _sec(terms.target_median_wait_ms)),
        Wait(N_("95 % decided within"), slowest, _sec(terms.target_p95_wait_ms)),
    ]


def median_and_p95(values: Iterable[float]) -> tuple[float | None, float | None]:
    """The median, and the value that 95 % do not exceed; None without values."""
    ordered = sorted(values)
    return (statistics.median_low(ordered), ordered[-(-len(ordered) * 95 // 100) - 1]) if ordered else (None, None)


def _sec(ms: int | None) -> float | None:
    return None if ms is None else ms / 1000


def loads(records: Iterable[ReviewerRecord], requests: Iterable[Request], policy: ActivePolicy) -> list[Load]:
    """Everybody who decides, most claims first."""
    holds = Counter(claim.person for request in requests for claim in request.claims)
    known = {record.person: record for record in records}
    found = [
        load_of(known.get(person) or ReviewerRecord(person=person), name, holds[person])
        for person, name in policy.names.items()
    ]
    return sorted(found, key=lambda load: (-load.holds, -load.record.decisions, load.name))


def load_of(record: ReviewerRecord, name: str, holds: int) -> Load:
    """One person's figures."""
    count = record.second_reviews
    bound = float(upper_bound(record.disagreements, count, CONFIDENCE)) if count else None
    return Load(person=record.person, name=name, holds=holds, record=record, wrong_at_most=bound)


def queue_loads(requests: Sequence[Request], policy: ActivePolicy, now_ms: int) -> list[QueueLoad]:
    """Every queue that is configured or has requests, fullest first."""
    queues: defaultdict[str, list[Request]] = defaultdict(list, {name: [] for name in policy.desk.queues})
    for request in requests:
        queues[request.queue].append(request)
    found = []
    for name, inside in queues.items():
        oldest = min((request.created_at_ms for request in inside), default=None)
        found.append(
            QueueLoad(
                queue=name,
                waiting=len(inside),
                held=sum(bool(request.claims) for request in inside),
                oldest_sec=None if oldest is None else (now_ms - oldest) / 1000,
                people=len(policy.desk.members(name)),
            )
        )
    return sorted(found, key=lambda load: (-load.waiting, load.queue))
