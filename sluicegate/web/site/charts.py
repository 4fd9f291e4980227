"""What the part `chart` draws: lines over hours or days of the reader's zone, each point with a link. Pure."""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from babel.dates import format_date

from sluicegate.web.site.language import _, number, reader
from sluicegate.web.site.words import lasting

LINES_MAX: Final = 5
"""Each line has its own shape and dashes; more could not be told apart."""


class Span(NamedTuple):
    """An hour or a day, without its end. ``tick`` is its short name on the axis."""

    from_ms: int
    to_ms: int
    name: str
    tick: str


class Line(NamedTuple):
    """One value for each span, or None. A point leads to ``href`` with `from` and `to` added to its query."""

    name: str
    values: Sequence[float | None]
    href: str
    tone: str = "accent"
    target: float | None = None


class Chart(NamedTuple):
    """At most `LINES_MAX` lines of counts, or of durations in ``seconds``."""

    name: str
    about: str
    spans: Sequence[Span]
    lines: Sequence[Line]
    seconds: bool = False

    @property
    def is_empty(self) -> bool:
        """Whether no point has anything behind it."""
        return not any(self._leads_on(value) for line in self.lines for value in line.values)

    def rows(self) -> Iterator[tuple[Span, list[tuple[float | None, str, str]]]]:
        """Each span with value, text and link of each line."""
        for at, span in enumerate(self.spans):
            yield span, [self._cell(line, line.values[at], span) for line in self.lines]

    def _leads_on(self, value: float | None) -> bool:
        return value is not None and (self.seconds or value > 0)

    def _cell(self, line: Line, value: float | None, span: Span) -> tuple[float | None, str, str]:
        if value is None or not self._leads_on(value):
            return value, "\N{EN DASH}" if value is None else "0", ""
        text = lasting(value) if self.seconds else str(value) if value < 1_000 else number(value)
        if line.target is not None and value > line.target:
            text = _("{time}, too slow", time=text)
        return value, text, f"{line.href}&from={span.from_ms}&to={span.to_ms}"


def last_hours(now_ms: int, count: int) -> list[Span]:
    """The last hours, ending with the current one."""
    zone = reader().zone
    last = datetime.datetime.fromtimestamp(now_ms // 1000, zone).replace(minute=0, second=0).timestamp()
    edges = [datetime.datetime.fromtimestamp(last + 3600 * hour, zone) for hour in range(1 - count, 2)]
    return [
        Span(_ms(begin), _ms(end), f"{_day(begin)}, {begin:%H:%M}\N{EN DASH}{end:%H:%M}", f"{begin:%H:%M}")
        for begin, end in pairwise(edges)
    ]


def last_days(now_ms: int, count: int) -> list[Span]:
    """The last days, ending with today. Where clocks change, a day has 23 or 25 hours."""
    today = datetime.datetime.fromtimestamp(now_ms // 1000, reader().zone).replace(hour=0, minute=0, second=0)
    edges = [today + datetime.timedelta(days=day) for day in range(1 - count, 2)]
    return [Span(_ms(begin), _ms(end), _day(begin, "EEE, "), _day(begin)) for begin, end in pairwise(edges)]


def _ms(moment: datetime.datetime) -> int:
    return int(moment.timestamp()) * 1000


def _day(moment: datetime.datetime, before: str = "") -> str:
    return format_date(moment, before + _("d MMM"), locale=reader().language)
