"""Compute the current waiting times, and the load of reviewers and queues, from the desk's requests. Pure.

The board and a reviewer's own page show these metrics. Waiting times are given as a median and a 95th percentile:

    >>> compute_median_and_p95([12, 30, 45, 600])
    (30, 600)
"""

from __future__ import annotations

import statistics
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from fractions import Fraction
from typing import Final

import msgspec

from sluicegate.clients.desk.request import Request
from sluicegate.policies.trust.statistics import compute_upper_bound
from sluicegate.processors.oversight.service_levels import BLOCKING_KINDS
from sluicegate.streams.views.reviewers import ReviewerRecord
from sluicegate.web.site.language import N_
from sluicegate.web.site.permissions import ActivePolicy

SAMPLE_SIZE: Final = 50
SAMPLE_WINDOW_MS: Final = 3_600_000
"""Waits are measured over the last hour, or the last fifty requests if that is more, as oversight does."""
CONFIDENCE: Final = Fraction(95, 100)


class WaitMetric(msgspec.Struct, frozen=True):
    """A measured wait and its target; each None if there is none."""

    name: str
    seconds: float | None
    target_sec: float | None

    @property
    def missed(self) -> bool:
        """Whether requests wait longer than the target."""
        return self.seconds is not None and self.target_sec is not None and self.seconds > self.target_sec


class ReviewerLoad(msgspec.Struct, frozen=True, kw_only=True):
    """One person's share of the work."""

    person: str
    name: str
    claim_count: int
    record: ReviewerRecord
    wrong_at_most: float | None
    """With 95 % confidence, a second person would deny at most this share of their approvals."""


class QueueLoad(msgspec.Struct, frozen=True, kw_only=True):
    """One queue now. ``oldest_sec`` is None if it is empty."""

    queue: str
    waiting: int
    held: int
    oldest_sec: float | None
    late: int
    """How many requests keep a job waiting for longer than the target for the 95th percentile."""
    people: int


def measure_waits(closed: Sequence[Request], policy: ActivePolicy, now_ms: int) -> list[WaitMetric]:
    """Measure the median and 95th percentile time to decide. ``closed`` are ended requests, latest first."""
    decided = [request for request in closed if request.outcome in ("approved", "denied") and request.ended_at_ms]
    recent = [request for request in decided if now_ms - (request.ended_at_ms or 0) < SAMPLE_WINDOW_MS]
    sample = recent if len(recent) > SAMPLE_SIZE else decided[:SAMPLE_SIZE]
    median, p95 = compute_median_and_p95(
        ((request.ended_at_ms or 0) - request.created_at_ms) / 1000 for request in sample
    )
    terms = policy.desk
    return [
        WaitMetric(N_("Median time to decide"), median, _to_seconds(terms.target_median_wait_ms)),
        WaitMetric(N_("95 % decided within"), p95, _to_seconds(terms.target_p95_wait_ms)),
    ]


def compute_median_and_p95(values: Iterable[float]) -> tuple[float | None, float | None]:
    """Return the median and the 95th percentile; both None without values."""
    ordered = sorted(values)
    if not ordered:
        return None, None
    p95_rank = -(-len(ordered) * 95 // 100)  # rounded up
    return statistics.median_low(ordered), ordered[p95_rank - 1]


def _to_seconds(ms: int | None) -> float | None:
    return None if ms is None else ms / 1000


def compute_loads(
    records: Iterable[ReviewerRecord], requests: Iterable[Request], policy: ActivePolicy
) -> list[ReviewerLoad]:
    """Return the load of everybody who can decide, most claims first."""
    claim_counts = Counter(claim.person for request in requests for claim in request.claims)
    records_by_person = {record.person: record for record in records}
    reviewer_loads = [
        compute_load(records_by_person.get(person) or ReviewerRecord(person=person), name, claim_counts[person])
        for person, name in policy.names.items()
    ]
    return sorted(reviewer_loads, key=lambda load: (-load.claim_count, -load.record.decisions, load.name))


def compute_load(record: ReviewerRecord, name: str, claim_count: int) -> ReviewerLoad:
    """Compute one person's load."""
    count = record.second_reviews
    bound = float(compute_upper_bound(record.disagreements, count, CONFIDENCE)) if count else None
    return ReviewerLoad(person=record.person, name=name, claim_count=claim_count, record=record, wrong_at_most=bound)


def compute_queue_loads(requests: Sequence[Request], policy: ActivePolicy, now_ms: int) -> list[QueueLoad]:
    """Return the load of every queue that is configured or has requests, fullest first."""
    queues: defaultdict[str, list[Request]] = defaultdict(list, {name: [] for name in policy.desk.queues})
    for request in requests:
        queues[request.queue].append(request)
    target_ms = policy.desk.target_p95_wait_ms
    late_before_ms = 0 if target_ms is None else now_ms - target_ms
    result = []
    for name, queued in queues.items():
        oldest_ms = min((request.created_at_ms for request in queued), default=None)
        result.append(
            QueueLoad(
                queue=name,
                waiting=len(queued),
                held=sum(bool(request.claims) for request in queued),
                oldest_sec=None if oldest_ms is None else (now_ms - oldest_ms) / 1000,
                late=sum(one.kind in BLOCKING_KINDS and one.created_at_ms < late_before_ms for one in queued),
                people=len(policy.desk.list_members(name)),
            )
        )
    return sorted(result, key=lambda load: (-load.waiting, load.queue))
