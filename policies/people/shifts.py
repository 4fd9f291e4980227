"""Compute when people are at work. Pure, if the function that finds time zones is.

A *span* is a beginning and an end, in ms since the epoch. Overlapping spans count once:

>>> add_working_time([(0, 10), (5, 15), (100, 200)], 20)
105
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import tzinfo
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from sluicegate.policies.documents.desk import ReviewerEntry
    from sluicegate.policies.people.terms import DeskTerms

Span = tuple[int, int]
FindZone = Callable[[str], tzinfo | None]
WATCHED_MS_MIN: Final = 15 * 60_000
"""How long a person must have been on duty for their silence to count. A second before closing time is not enough."""


def list_shifts(person: ReviewerEntry, period: Span, find_zone: FindZone) -> list[Span]:
    """Return a person's working hours within a period: all of it if they have none, and nothing in an unknown zone."""
    if person.hours is None:
        return [period]
    zone = find_zone(person.hours.zone)
    return [] if zone is None else [*person.hours.iter_spans(zone, *period)]


def list_duty(terms: DeskTerms, person: ReviewerEntry, period: Span, find_zone: FindZone) -> list[Span]:
    """Return the parts of `list_shifts` during which the person is not away."""
    spans = list_shifts(person, period, find_zone)
    for absence in terms.list_absences(person.id):
        spans = subtract(spans, (absence.begin_ms, absence.end_ms))
    return spans


def subtract(spans: Iterable[Span], gap: Span) -> list[Span]:
    """Return the parts of these spans that lie outside a gap."""
    parts = (part for begin, end in spans for part in ((begin, min(end, gap[0])), (max(begin, *gap), end)))
    return [(begin, end) for begin, end in parts if begin < end]


def add_working_time(spans: Iterable[Span], duration_ms: int) -> int | None:
    """Return the time at which these spans have covered a duration; None if they are too short."""
    reached_ms = 0
    for begin_ms, end_ms in sorted(spans):
        new_ms = max(0, end_ms - max(begin_ms, reached_ms))
        if new_ms >= duration_ms:
            return end_ms - new_ms + duration_ms
        duration_ms, reached_ms = duration_ms - new_ms, max(reached_ms, end_ms)
    return None


def is_long_enough(duty: Iterable[Span], timeout_ms: int) -> bool:
    """Return whether a person with this time on duty has had a chance to object to a request."""
    return add_working_time(duty, max(1, min(WATCHED_MS_MIN, timeout_ms // 2))) is not None
