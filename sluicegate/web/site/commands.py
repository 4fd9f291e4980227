"""Remember recent control commands, so that an agent's page can say who paused the agent and why.

The control state keeps only the effect of a command, such as the fact that a scope is paused.
"""

from __future__ import annotations

import threading
from collections import deque
from typing import Final

import msgspec

from sluicegate.schemas.events import Command

KINDS: Final = frozenset({"pause", "resume", "stop", "revoke", "set_level", "break_glass"})
HISTORY_MAX: Final = 5_000
REASON_CHARS_MAX: Final = 1_000


class AcceptedCommand(msgspec.Struct, frozen=True):
    """One accepted command, with its offset and append time in the log. ``by`` is a verified key id."""

    offset: int
    at_ms: int
    kind: str
    scope: str
    by: str
    reason: str
    level: int | None
    domain: str | None


class CommandHistory:
    """The last `HISTORY_MAX` commands that concern agents. Safe to share between threads."""

    def __init__(self) -> None:
        self._commands: deque[AcceptedCommand] = deque(maxlen=HISTORY_MAX)
        self._lock = threading.Lock()

    def accept(self, command: Command, offset: int, at_ms: int) -> None:
        """Keep a command that the reader of `control.commands` has accepted. Nothing is checked here."""
        if command.kind in KINDS:
            reason = (command.reason or "")[:REASON_CHARS_MAX]
            accepted = AcceptedCommand(
                offset, at_ms, command.kind, command.scope, command.by, reason, command.level, command.domain
            )
            with self._lock:
                self._commands.appendleft(accepted)

    def dump(self) -> bytes:
        """Serialise all commands, for the checkpoint of the control state."""
        return msgspec.msgpack.encode(self.list_latest())

    def restore(self, content: bytes) -> None:
        """Restore the commands from a `dump`. Raises msgspec.DecodeError."""
        commands = msgspec.msgpack.decode(content, type=list[AcceptedCommand])
        with self._lock:
            self._commands = deque(commands, maxlen=HISTORY_MAX)

    def list_latest(self) -> list[AcceptedCommand]:
        """Return all commands, newest first."""
        with self._lock:
            return list(self._commands)
