"""Check whether people are within their working hours, and describe parts of a week. Pure.

The staffing report divides a week into half hours, numbered from Monday 00:00 UTC:

    >>> format_spans([18, 19, 20, 48])
    ['mon 09:00 to mon 10:30', 'tue 00:00 to tue 00:30']
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from sluicegate.policies.parsing.hours import DAYS, Hours

HALF_HOUR_MS: Final = 30 * 60 * 1000
HALF_HOURS_PER_WEEK: Final = 7 * 48
THURSDAY: Final = 3
"""The weekday of 1 January 1970."""


def is_working(hours: Hours | None, at_ms: int) -> bool:
    """Check whether somebody with these hours works at a time.

    A person without hours always counts as working. So does a person with an unknown time zone, so that a typing error
    does not remove a reviewer. `sluicegate reviewers list --check` reports such an error.
    """
    return hours is None or hours.contains(at_ms) is not False


def list_week_slots(now_ms: int) -> range:
    """Return the start of each half hour in the week of a time, from Monday 00:00 UTC, in ms since 1970."""
    number = now_ms // HALF_HOUR_MS
    monday = number - (number + THURSDAY * 48) % HALF_HOURS_PER_WEEK
    return range(monday * HALF_HOUR_MS, (monday + HALF_HOURS_PER_WEEK) * HALF_HOUR_MS, HALF_HOUR_MS)


def format_spans(half_hours: Iterable[int]) -> list[str]:
    """Format half hours of a week as joined spans: `mon 17:00 to tue 08:00`. Sunday joins with Monday."""
    slots = sorted(half_hours)
    if len(slots) == HALF_HOURS_PER_WEEK:
        return ["always"]
    ranges: list[list[int]] = []
    for slot in slots:
        if ranges and ranges[-1][1] == slot:
            ranges[-1][1] = slot + 1
        else:
            ranges.append([slot, slot + 1])
    if len(ranges) > 1 and ranges[0][0] == 0 and ranges[-1][1] == HALF_HOURS_PER_WEEK:
        ranges[-1][1] = ranges.pop(0)[1]
    return [f"{_format_slot(begin)} to {_format_slot(end)}" for begin, end in ranges]


def _format_slot(half_hour: int) -> str:
    day, rest = divmod(half_hour % HALF_HOURS_PER_WEEK, 48)
    return f"{DAYS[day]} {rest // 2:02}:{rest % 2 * 30:02}"
