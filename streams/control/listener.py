"""Notify a process of each command that the control fold accepts.

A process must not act on the records of `control.commands` directly, because the topic also holds forged, duplicate and
refused commands.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control.members import Fold
from sluicegate.streams.control.state import ControlState

Listener = Callable[[Command, int, int], None]
"""Gets a command, its offset, and its append time in ms since the epoch."""


class CommandHistory(Protocol):
    """Keeps accepted commands. It is part of the checkpoint, because a restart does not read earlier commands."""

    def accept(self, command: Command, offset: int, at_ms: int) -> None:
        """Record an accepted command. The arguments are those of a `Listener`."""

    def dump(self) -> bytes:
        """Serialise the history."""

    def restore(self, content: bytes) -> None:
        """Restore the history from a `dump`. Raises msgspec.DecodeError, and changes nothing, if it cannot be read."""


def with_listener(fold: Fold, codec: Codec, listener: Listener) -> Fold:
    """Wrap a fold so that it also calls the listener for each accepted command."""

    def fold_and_notify(state: ControlState, record: Record) -> ControlState:
        state = fold(state, record)
        if record.topic == COMMANDS and state.last_result is not None and state.last_result.accepted:
            event = codec.decode(record.value)
            if isinstance(event, Command):
                listener(event, record.offset, record.timestamp_ms)
        return state

    return fold_and_notify
