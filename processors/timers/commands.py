"""Follows `control.commands` for the timers of paused jobs, which wait for a command and not for a time.

No signature is checked: a forged command only wakes the gate, which verifies it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sluicegate.processors.timers.schedule import may_end_pause
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.kafka.client import Offsets
from sluicegate.streams.views.follower import Source

LOOK_BACK: Final = 100
"""How many records of the past are read at the start."""
_PARTITION: Final = (COMMANDS, 0)


class CommandsSink:
    """The `Sink` that tracks the last command that may end a pause."""

    topics: Final = (COMMANDS,)
    key: Final = None

    def __init__(self) -> None:
        self.wake_offset = -1
        """The offset of that command."""
        self._next_offset = 0

    def resume(self, source: Source) -> Offsets:
        """As `Sink.resume`."""
        first, end = source.spans[_PARTITION]
        self._next_offset = max(first, end - LOOK_BACK)
        self.wake_offset = max(self.wake_offset, self._next_offset - 1)  # a skipped record may have ended a pause
        return {_PARTITION: self._next_offset}

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        """As `Sink.apply`. An offset without an event has a record that this version cannot read."""
        by_offset = {record.offset: event for event, record in events}
        for offset in range(self._next_offset, offsets[_PARTITION]):
            if may_end_pause(by_offset.get(offset)):
                self.wake_offset = max(self.wake_offset, offset)
        self._next_offset = offsets[_PARTITION]

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        """As `Sink.maintain`; nothing expires."""

    def close(self) -> None:
        """As `Sink.close`; it holds nothing."""
