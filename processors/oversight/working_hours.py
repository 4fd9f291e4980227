"""When people work, in their own time zones. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from sluicegate.policies.parsing.hours import DAYS, Hours

HALF_HOUR_MS: Final = 30 * 60 * 1000
WEEK: Final = 7 * 48
"""Half hours of a week."""
THURSDAY: Final = 3
"""The weekday of 1 January 1970."""


def works(hours: Hours | None, at_ms: int) -> bool:
    """Whether somebody with these hours works at a time.

    People without hours, or with an unknown time zone, always do, so that a typing error does not remove a reviewer;
    `sluicegate reviewers list --check` reports it.
    """
    return hours is None or hours.hold(at_ms) is not False


def week_of(now_ms: int) -> range:
    """The start of each half hour in the week of a time, from Monday 00:00 UTC, in ms since 1970."""
    number = now_ms // HALF_HOUR_MS
    monday = number - (number + THURSDAY * 48) % WEEK
    return range(monday * HALF_HOUR_MS, (monday + WEEK) * HALF_HOUR_MS, HALF_HOUR_MS)


def spans(half_hours: Iterable[int]) -> list[str]:
    """Half hours of a week as text, joined where possible: `mon 17:00 to tue 08:00`. Sunday joins with Monday."""
    left = sorted(half_hours)
    if len(left) == WEEK:
        return ["always"]
    found: list[list[int]] = []
    for each in left:
        if found and found[-1][1] == each:
            found[-1][1] = each + 1
        else:
            found.append([each, each + 1])
    if len(found) > 1 and found[0][0] == 0 and found[-1][1] == WEEK:
        found[-1][1] = found.pop(0)[1]
    return [f"{_clock(begin)} to {_clock(end)}" for begin, end in found]


def _clock(half_hour: int) -> str:
    day, rest = divmod(half_hour % WEEK, 48)
    return f"{DAYS[day]} {rest // 2:02}:{rest % 2 * 30:02}"
