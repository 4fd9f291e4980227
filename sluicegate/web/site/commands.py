"""The control commands that took effect, with who gave them and why. The control state keeps only their effect."""

from __future__ import annotations

import threading
from collections import deque
from typing import Final

import msgspec

from sluicegate.schemas.events import Command

KINDS: Final = frozenset({"pause", "resume", "stop", "revoke", "set_level", "break_glass"})
KEPT_MAX: Final = 5_000
REASON_CHARS_MAX: Final = 1_000


class Given(msgspec.Struct, frozen=True):
    """One accepted command, with its place and append time in the log. ``by`` is a verified key id."""

    offset: int
    at_ms: int
    kind: str
    scope: str
    by: str
    reason: str
    level: int | None
    domain: str | None


class Commands:
    """The last `KEPT_MAX` commands that concern agents. Safe to share between threads."""

    def __init__(self) -> None:
        self._kept: deque[Given] = deque(maxlen=KEPT_MAX)
        self._lock = threading.Lock()

    def accept(self, command: Command, offset: int, at_ms: int) -> None:
        """Keep a command that the control fold has accepted. Nothing is checked here."""
        if command.kind in KINDS:
            reason = (command.reason or "")[:REASON_CHARS_MAX]
            given = Given(offset, at_ms, command.kind, command.scope, command.by, reason, command.level, command.domain)
            with self._lock:
                self._kept.appendleft(given)

    def dump(self) -> bytes:
        """All of them, for the checkpoint of the control state."""
        return msgspec.msgpack.encode(self.latest())

    def restore(self, content: bytes) -> None:
        """Go on from a `dump`. Raises msgspec.DecodeError."""
        commands = msgspec.msgpack.decode(content, type=list[Given])
        with self._lock:
            self._kept = deque(commands, maxlen=KEPT_MAX)

    def latest(self) -> list[Given]:
        """All of them, the newest first."""
        with self._lock:
            return list(self._kept)
