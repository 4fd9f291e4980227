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

GUESSES_MAX: Final = 400
"""The most combinations of time zones that are tried for a step that has not recorded its facts."""
CLOCK_CHANGE_MAX: Final = datetime.timedelta(hours=2)
"""By how much two versions of the time zone data may differ: a new standard time, plus summer time."""
_OFFSETS: Final = tuple(datetime.timedelta(minutes=minutes) for minutes in range(-12 * 60, 14 * 60 + 1, 15))
"""Every offset from UTC that a country uses."""
Zones = dict[str, datetime.tzinfo | None]
"""Time zones by name. None means that the zone is unknown."""


class RecordedHours:
    """Gives the facts of `between` for one input, as its journal events have them."""

    def __init__(self, events: Sequence[Journal]) -> None:
        self._events = events
        self._unrecorded: set[str] = set()
        """The zones that the step has used for something that no fact records, such as a deadline."""
        self.guess: Zones = {}
        """What those zones may have been, from `list_guesses`."""
        self.differs = False
        """Whether an answer was not the one that this machine's data gives."""

    def find_zone(self, name: str) -> datetime.tzinfo | None:
        """Return this machine's time zone of that name, or the current guess."""
        if name != "UTC":
            self._unrecorded.add(name)
        self.differs |= name in self.guess
        return self.guess.get(name, find_time_zone(name))

    def is_within(self, name: str, hours: Hours, at_ms: int) -> bool | None:
        """As `Hours.contains`, but with the recorded value of the fact ``name``, if time zone data can explain it."""
        local_value = hours.contains(at_ms)
        if hours.zone == "UTC":  # UTC is the same on every machine.
            return local_value
        facts = (fact for event in self._events if isinstance(event, Decision) for fact in event.facts)
        fact = next((fact for fact in facts if fact.name == name), None)
        if fact is None:
            guessed = self.find_zone(hours.zone)
            return None if guessed is None else hours.contains_in(guessed, at_ms)
        gate_value = fact.typed_value
        if gate_value is local_value:
            return local_value
        if gate_value is None:  # The gate may not have known the zone at all.
            self.differs = True
            return None
        zones = list_possible_zones(hours.zone, at_ms)
        if any(hours.contains_in(zone, at_ms) is gate_value for zone in zones):
            self.differs = True
            return bool(gate_value)
        # No time zone data explains the gate's value. With ours, the replay reports the mismatch.
        return local_value

    def list_guesses(self) -> Iterator[Zones]:
        """Yield what other time zone data could have made of the zones whose effect no fact records."""
        names = sorted(self._unrecorded)
        if names:
            choices = ([None, *list_possible_zones(name, self._events[0].at_ms)] for name in names)
            yield from (dict(zip(names, zones, strict=True)) for zones in islice(product(*choices), GUESSES_MAX))


def list_possible_zones(name: str, at_ms: int) -> list[datetime.tzinfo]:
    """Return the offsets that other data can give a zone at this time; all offsets if this machine lacks the zone."""
    if name == "UTC":
        return [datetime.UTC]
    zone = find_time_zone(name)
    local_offset = None
    if zone is not None:
        local_offset = datetime.datetime.fromtimestamp(at_ms / 1000, zone).utcoffset()
    if zone is None or local_offset is None:
        return [datetime.timezone(offset) for offset in _OFFSETS]
    return [zone, *(datetime.timezone(offset) for offset in _OFFSETS if abs(offset - local_offset) <= CLOCK_CHANGE_MAX)]
