"""Follow `control.commands`, so that the timers of paused jobs fire when a command may have ended the pause.

For example, the gate holds a job when it has read the commands up to offset 7, and sets a timer with
`after_control_offset=7`. A `resume` command at offset 9 raises `CommandsSink.wake_offset` to 9, and the timer fires.

Signatures are not checked here. A forged command only wakes the gate, which verifies commands itself.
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
"""How many of the latest commands are read at the start."""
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
        """Return the offset at which reading starts: `LOOK_BACK` records before the end."""
        first, end = source.spans[_PARTITION]
        self._next_offset = max(first, end - LOOK_BACK)
        self.wake_offset = max(self.wake_offset, self._next_offset - 1)  # a skipped record may have ended a pause
        return {_PARTITION: self._next_offset}

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        """Advance `wake_offset`. An offset without an event has an unreadable record, which may end a pause too."""
        by_offset = {record.offset: event for event, record in events}
        for offset in range(self._next_offset, offsets[_PARTITION]):
            if may_end_pause(by_offset.get(offset)):
                self.wake_offset = max(self.wake_offset, offset)
        self._next_offset = offsets[_PARTITION]

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        """Do nothing, because nothing here expires."""

    def close(self) -> None:
        """Do nothing, because this sink holds no resources."""
