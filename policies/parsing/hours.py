"""Weekly hours in a time zone, which say when a reviewer works or when a rule applies. Pure.

A range may cross midnight. It then belongs to the day on which it begins:

    >>> night_shift = Hours.model_validate({"days": ["fri"], "from": "22:00", "until": "06:00"})
    >>> at_ms = 1_767_405_600_000
    >>> format_utc_time(at_ms)  # a Saturday
    '2026-01-03 02:00:00 UTC'
    >>> night_shift.contains(at_ms)
    True
"""

from __future__ import annotations

import datetime
import zoneinfo
from collections.abc import Iterator
from typing import Annotated, Final, Literal

from pydantic import Field

from sluicegate.files.models import StrictModel

CLOCK: Final = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"
ZONE: Final = r"^[A-Za-z][A-Za-z0-9_+-]*(?:/[A-Za-z0-9_+-]+){0,2}$"
DAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_ONE_DAY: Final = datetime.timedelta(days=1)
_REPEATS_AFTER_MS: Final = 8 * 86_400_000


class Hours(StrictModel):
    """A daily time range on some weekdays. If the end is not after the beginning, the range ends on the next day."""

    zone: Annotated[str, Field(pattern=ZONE)] = "UTC"
    """The time zone, such as `Europe/Berlin`."""
    days: Annotated[list[Literal["mon", "tue", "wed", "thu", "fri", "sat", "sun"]], Field(min_length=1)] = [
        "mon",
        "tue",
        "wed",
        "thu",
        "fri",
    ]
    """The days on which the range begins."""
    begin: Annotated[str, Field(alias="from", pattern=CLOCK)]
    """The time at which the range begins, in quotes, such as `"09:00"`."""
    end: Annotated[str, Field(alias="until", pattern=CLOCK)]
    """The time at which the range ends, in quotes, such as `"17:00"`."""

    def contains(self, at_ms: int) -> bool | None:
        """Return whether a time is within these hours; None if the time zone is unknown."""
        zone = find_time_zone(self.zone)
        return None if zone is None else self.contains_in(zone, at_ms)

    def contains_in(self, zone: datetime.tzinfo, at_ms: int) -> bool:
        """Return whether a time would be within these hours if they were in this time zone."""
        local_time = datetime.datetime.fromtimestamp(at_ms / 1000, zone)
        clock = f"{local_time:%H:%M}"
        today = DAYS[local_time.weekday()]
        if self.begin < self.end:
            return today in self.days and self.begin <= clock < self.end
        yesterday = DAYS[local_time.weekday() - 1]
        return (today in self.days and clock >= self.begin) or (yesterday in self.days and clock < self.end)

    def iter_spans(self, zone: datetime.tzinfo, from_ms: int, until_ms: int) -> Iterator[tuple[int, int]]:
        """Yield the beginning and the end of each range within a period, in ms since the epoch."""

        def to_ms(day: datetime.date, clock: str) -> int:
            return int(datetime.datetime.combine(day, datetime.time.fromisoformat(clock), zone).timestamp()) * 1000

        day = datetime.datetime.fromtimestamp(from_ms / 1000, zone).date() - _ONE_DAY
        while (begin_ms := to_ms(day, self.begin)) < until_ms:
            end_ms = to_ms(day if self.begin < self.end else day + _ONE_DAY, self.end)
            if DAYS[day.weekday()] in self.days and end_ms > max(begin_ms, from_ms):
                yield max(begin_ms, from_ms), min(end_ms, until_ms)
            day += _ONE_DAY

    def find_change_ms(self, zone: datetime.tzinfo, at_ms: int, until_ms: int) -> int | None:
        """Return when these hours next begin or end, if that is not after ``until_ms``."""
        is_within = self.contains_in(zone, at_ms)
        minutes = range((at_ms // 60_000 + 1) * 60_000, min(until_ms, at_ms + _REPEATS_AFTER_MS) + 1, 60_000)
        return next((time_ms for time_ms in minutes if self.contains_in(zone, time_ms) != is_within), None)


def format_utc_time(at_ms: int) -> str:
    """Format milliseconds since the epoch as a UTC time, to the second."""
    return f"{datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC):%Y-%m-%d %H:%M:%S} UTC"


def find_time_zone(name: str) -> datetime.tzinfo | None:
    """Return the time zone with this name; None if it is unknown."""
    if name == "UTC":  # works without time zone data
        return datetime.UTC
    try:
        return zoneinfo.ZoneInfo(name)
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):  # for example `Europe`, which is a folder
        return None
