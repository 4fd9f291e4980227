"""The data for the template macro `chart`: lines over minutes, hours or days in the user's time zone. Pure.

A point with data links to the jobs or requests that it counts:

    >>> day = TimeBucket(0, 86_400_000, "Thu, 1 Jan", "1 Jan")
    >>> chart = Chart("Jobs", "", [day], [Line("Denied", [3], "/jobs?decision=DENY")])
    >>> [cells for _bucket, cells in chart.rows()]
    [[(3, '3', '/jobs?decision=DENY&from=0&to=86400000')]]
"""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from babel.dates import format_date

from sluicegate.web.site.language import _, format_number, get_locale
from sluicegate.web.site.ui_text import format_duration

LINES_MAX: Final = 5
"""Each line has its own shape and dashes; more could not be told apart."""


class TimeBucket(NamedTuple):
    """A minute, an hour or a day; ``to_ms`` is exclusive. ``tick`` is its short label on the axis."""

    from_ms: int
    to_ms: int
    name: str
    tick: str


class Line(NamedTuple):
    """One value per time bucket, or None. A point links to ``href`` with `from` and `to` added to its query."""

    name: str
    values: Sequence[float | None]
    href: str
    tone: str = "accent"
    target: float | None = None


class Chart(NamedTuple):
    """A chart with at most `LINES_MAX` lines. Its values are durations if ``seconds`` is true, and otherwise counts."""

    name: str
    description: str
    buckets: Sequence[TimeBucket]
    lines: Sequence[Line]
    seconds: bool = False

    @property
    def is_empty(self) -> bool:
        """Whether no point has any data."""
        return not any(self._has_link(value) for line in self.lines for value in line.values)

    def rows(self) -> Iterator[tuple[TimeBucket, list[tuple[float | None, str, str]]]]:
        """Yield each time bucket with the value, text and link of each line."""
        for index, bucket in enumerate(self.buckets):
            yield bucket, [self._build_cell(line, line.values[index], bucket) for line in self.lines]

    def _has_link(self, value: float | None) -> bool:
        return value is not None and (self.seconds or value > 0)

    def _build_cell(self, line: Line, value: float | None, bucket: TimeBucket) -> tuple[float | None, str, str]:
        if value is None or not self._has_link(value):
            return value, "\N{EN DASH}" if value is None else "0", ""
        if self.seconds:
            text = format_duration(value)
        elif value < 1_000:
            text = str(value)
        else:
            text = format_number(value)
        if line.target is not None and value > line.target:
            text = _("{time}, too slow", time=text)
        return value, text, f"{line.href}&from={bucket.from_ms}&to={bucket.to_ms}"


def build_minute_buckets(now_ms: int, count: int) -> list[TimeBucket]:
    """Return the last ``count`` minutes, ending with the current one."""
    zone, minute_start = get_locale().zone, now_ms // 60_000 * 60
    edges = [datetime.datetime.fromtimestamp(minute_start + 60 * minute, zone) for minute in range(1 - count, 2)]
    return [
        TimeBucket(_to_ms(begin), _to_ms(end), f"{_format_day(begin)}, {begin:%H:%M}", f"{begin:%H:%M}")
        for begin, end in pairwise(edges)
    ]


def build_hour_buckets(now_ms: int, count: int) -> list[TimeBucket]:
    """Return the last ``count`` hours, ending with the current one."""
    zone = get_locale().zone
    hour_start = datetime.datetime.fromtimestamp(now_ms // 1000, zone).replace(minute=0, second=0).timestamp()
    edges = [datetime.datetime.fromtimestamp(hour_start + 3600 * hour, zone) for hour in range(1 - count, 2)]
    return [
        TimeBucket(
            _to_ms(begin), _to_ms(end), f"{_format_day(begin)}, {begin:%H:%M}\N{EN DASH}{end:%H:%M}", f"{begin:%H:%M}"
        )
        for begin, end in pairwise(edges)
    ]


def build_day_buckets(now_ms: int, count: int) -> list[TimeBucket]:
    """Return the last ``count`` days, ending with today. When clocks change, a day has 23 or 25 hours."""
    today = datetime.datetime.fromtimestamp(now_ms // 1000, get_locale().zone).replace(hour=0, minute=0, second=0)
    edges = [today + datetime.timedelta(days=day) for day in range(1 - count, 2)]
    return [
        TimeBucket(_to_ms(begin), _to_ms(end), _format_day(begin, "EEE, "), _format_day(begin))
        for begin, end in pairwise(edges)
    ]


def _to_ms(moment: datetime.datetime) -> int:
    return int(moment.timestamp()) * 1000


def _format_day(moment: datetime.datetime, prefix: str = "") -> str:
    return format_date(moment, prefix + _("d MMM"), locale=get_locale().language)
