"""Supply the facts of `between` conditions when a step is run again, allowing for different time zone data.

Whether a time is within certain local hours depends on the gate's time zone data, which is not in the log. This machine
may have other data, or none. So if the recorded value differs from ours, it is accepted as an assumption, but only if a
country's change of its clocks could explain the difference.

For example, take a condition for the hours from 09:00 to 17:00 in Berlin. If our data says that a job was judged at
08:30, a recorded "within" is accepted, because other data could make that 09:30. At 03:00 it is a mismatch: nobody must
get away with judging a job at night as if it were noon. This module is pure.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Sequence
from itertools import islice, product
from typing import Final

from sluicegate.policies.parsing.hours import Hours, find_time_zone
from sluicegate.schemas.events import Decision, Journal

GUESSES_MAX: Final = 256
"""The most combinations of values that are tried for a step that has not recorded its facts."""
CLOCK_CHANGE_MAX: Final = datetime.timedelta(hours=2)
"""By how much two versions of the time zone data may differ: a new standard time, plus summer time."""
_OFFSETS: Final = tuple(datetime.timedelta(minutes=minutes) for minutes in range(-12 * 60, 14 * 60 + 1, 15))
"""Every offset from UTC that a country uses."""
Values = dict[str, bool | None]
"""Facts of `between` by name. None means that the time zone is unknown."""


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
        local_value = hours.contains(at_ms)
        if hours.zone == "UTC":  # UTC is the same on every machine.
            return local_value
        facts = (fact for event in self._events if isinstance(event, Decision) for fact in event.facts)
        fact = next((fact for fact in facts if fact.name == name), None)
        if fact is not None:
            gate_value = fact.typed_value
        else:
            self._unrecorded.setdefault(hours.zone, {})[name] = hours, at_ms
            gate_value = self.guess.get(name, local_value)
        if gate_value is local_value:
            return local_value
        if gate_value is None:  # The gate may not have known the zone at all.
            self.differs = True
            return None
        zones = _list_possible_zones(hours.zone, at_ms)
        if any(hours.contains_in(zone, at_ms) is gate_value for zone in zones):
            self.differs = True
            return bool(gate_value)
        # No time zone data explains the gate's value. With ours, the replay reports the mismatch.
        return local_value

    def list_guesses(self) -> Iterator[Values]:
        """Yield the values that other time zone data could have given the facts that no event has.

        The gate writes no decision when it holds or refuses a job whose agent has too many open requests.
        """
        if not self._unrecorded:
            return
        values_by_zone = [_list_possible_values(facts) for facts in self._unrecorded.values()]
        for choice in islice(product(*values_by_zone), GUESSES_MAX):
            yield {name: value for values in choice for name, value in values.items()}


def _list_possible_zones(name: str, at_ms: int) -> list[datetime.timezone]:
    """Return the offsets that other data can give a zone at this time; all offsets if this machine lacks the zone."""
    zone = find_time_zone(name)
    local_offset = None
    if zone is not None:
        local_offset = datetime.datetime.fromtimestamp(at_ms / 1000, zone).utcoffset()
    if local_offset is None:
        return [datetime.timezone(offset) for offset in _OFFSETS]
    return [datetime.timezone(offset) for offset in _OFFSETS if abs(offset - local_offset) <= CLOCK_CHANGE_MAX]


def _list_possible_values(facts: dict[str, tuple[Hours, int]]) -> list[Values]:
    """Return each combination of values that the facts of one zone can have, including that the zone is unknown."""
    first_hours, step_ms = next(iter(facts.values()))
    zones = _list_possible_zones(first_hours.zone, step_ms)
    combinations = {tuple(hours.contains_in(zone, at_ms) for hours, at_ms in facts.values()) for zone in zones}
    with_known_zone: list[Values] = [dict(zip(facts, values, strict=True)) for values in sorted(combinations)]
    with_unknown_zone: Values = dict.fromkeys(facts)
    return [*with_known_zone, with_unknown_zone]
