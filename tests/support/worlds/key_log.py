"""The topic `key.events` in memory."""

from __future__ import annotations

from collections.abc import Callable

from sluicegate.processors.keys.ledger import KeyEvent, KeyManager
from sluicegate.schemas.events import KeyIssued
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.store import KeyStore


class MemoryKeyLog:
    """One reader of a list that others may share."""

    def __init__(self, events: list[KeyEvent]) -> None:
        self._events, self._next = events, 0
        self.issued: list[KeyIssued] = []

    def read(self) -> list[tuple[int, KeyEvent]]:
        found, self._next = self._events[self._next :], len(self._events)
        return [(0, event) for event in found]

    def write(self, event: KeyEvent | KeyIssued) -> None:
        if isinstance(event, KeyIssued):
            self.issued.append(event)
        else:
            self._events.append(event)


def make_key_manager(store: KeyStore, events: list[KeyEvent], clock: Callable[[], int] = now_ms) -> KeyManager:
    """Return the `KeyManager` of a key service that starts with this store and this log."""
    return KeyManager(store, MemoryKeyLog(events), "default", b"m" * 32, clock)
