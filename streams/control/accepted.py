"""Lets a process hear of each command that took effect. The topic also holds forged, copied and refused ones."""

from __future__ import annotations

from collections.abc import Callable

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.control.members import Fold
from sluicegate.streams.control.state import COMMANDS, ControlState

Listener = Callable[[Command, int, int], None]
"""Gets a command, its offset, and its append time in ms since the epoch."""


def telling(fold: Fold, codec: Codec, listener: Listener) -> Fold:
    """The same fold, which also tells the listener."""

    def folded(state: ControlState, record: Record) -> ControlState:
        state = fold(state, record)
        if record.topic == COMMANDS and state.last is not None and state.last.accepted:
            event = codec.decode(record.value)
            if isinstance(event, Command):
                listener(event, record.offset, record.timestamp_ms)
        return state

    return folded
