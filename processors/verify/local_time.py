"""Facts of `between` in a step that is run again. Pure.

Such a fact depends on the gate's time zone data, which is not in the log. This machine may have other data, or none. So
a value that this machine's data does not give is counted as assumed, if a change of a country's clocks can explain it.
A larger difference is a mismatch: nobody must get away with judging a job at night as if it were noon.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Sequence
from itertools import islice, product
from typing import Final

from sluicegate.policies.parsing.hours import Hours, find_time_zone
from sluicegate.schemas.events import Decision, Journal

GUESSES_MAX: Final = 256
"""How often a step without a decision is run again with other values. One zone gives at most a few."""
CLOCK_CHANGE_MAX: Final = datetime.timedelta(hours=2)
"""By how much two versions of the time zone data may differ: a new standard time, plus summer time."""
_OFFSETS: Final = tuple(datetime.timedelta(minutes=minutes) for minutes in range(-12 * 60, 14 * 60 + 1, 15))
"""Every offset from UTC that a country uses."""
Values = dict[str, bool | None]


class RecordedHours:
    """Gives the facts of `between` for one input, as its journal events have them."""

    def __init__(self, events: Sequence[Journal]) -> None:
        self._events = events
        self._unrecorded: dict[str, dict[str, tuple[Hours, int]]] = {}
        """By zone and name: the facts that the step has asked for and no event has, each with the step's time."""
        self.guess: Values = {}
        """Values for those facts, from `list_guesses`."""
        self.differs = False
        """Whether an answer was not the one that this machine's data gives."""

    def is_within(self, name: str, hours: Hours, at_ms: int) -> bool | None:
        """As `Hours.contains`, but with the recorded value of the fact ``name``, if time zone data can explain it."""
        own = hours.contains(at_ms)
        if hours.zone == "UTC":
            return own
        facts = (fact for event in self._events if isinstance(event, Decision) for fact in event.facts)
        fact = next((fact for fact in facts if fact.name == name), None)
        if fact is None:
            self._unrecorded.setdefault(hours.zone, {})[name] = hours, at_ms
        value = self.guess.get(name, own) if fact is None else fact.typed_value
        if value is own:
            return own
        zones = _list_possible_zones(hours.zone, at_ms)
        if value is not None and not any(hours.contains_in(zone, at_ms) is value for zone in zones):
            return own
        self.differs = True
        return None if value is None else bool(value)

    def list_guesses(self) -> Iterator[Values]:
        """Yield the values that other time zone data could have given the facts that no event has.

        The gate writes no decision when it holds a job whose agent has too many open requests.
        """
        by_zone = [_list_possible_values(facts) for facts in self._unrecorded.values()]
        for choice in islice(product(*by_zone), GUESSES_MAX if by_zone else 0):
            yield {name: value for values in choice for name, value in values.items()}


def _list_possible_zones(name: str, at_ms: int) -> list[datetime.timezone]:
    """Return the offsets that other data can give a zone at this time; all offsets if this machine lacks the zone."""
    zone = find_time_zone(name)
    own = None if zone is None else datetime.datetime.fromtimestamp(at_ms / 1000, zone).utcoffset()
    return [datetime.timezone(offset) for offset in _OFFSETS if own is None or abs(offset - own) <= CLOCK_CHANGE_MAX]


def _list_possible_values(facts: dict[str, tuple[Hours, int]]) -> list[Values]:
    """Return each combination of values that the facts of one zone can have, including that the zone is unknown."""
    first_hours, step_ms = next(iter(facts.values()))
    zones = _list_possible_zones(first_hours.zone, step_ms)
    rows = {tuple(hours.contains_in(zone, at_ms) for hours, at_ms in facts.values()) for zone in zones}
    known: list[Values] = [dict(zip(facts, row, strict=True)) for row in sorted(rows)]
    return [*known, dict.fromkeys(facts)]
