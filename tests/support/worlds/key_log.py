"""The topic `key.events` in memory."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from sluicegate.processors.keys.ledger import AccessEvent, KeyManager, LogEntry
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.store import KeyEvent, KeyStore


class MemoryKeyLog:
    """One reader of a list that others may share."""

    def __init__(self, events: list[KeyEvent]) -> None:
        self._events = events
        self.issued: list[AccessEvent] = []
        self.records_read = 0

    def read(self, start: int) -> Iterator[list[LogEntry]]:
        if entries := [LogEntry(offset, 0, event) for offset, event in enumerate(self._events[start:], start)]:
            self.records_read += len(entries)
            yield entries

    def write(self, *events: KeyEvent | AccessEvent) -> None:
        for event in events:
            if isinstance(event, AccessEvent):
                self.issued.append(event)
            else:
                self._events.append(event)


def make_key_manager(store: KeyStore, events: list[KeyEvent], clock: Callable[[], int] = now_ms) -> KeyManager:
    """Return the `KeyManager` of a key service that starts with this store and this log."""
    return KeyManager(store, MemoryKeyLog(events), "default", b"m" * 32, clock)
