"""The index's SQLite file. One thread writes it, any thread reads it. It can be rebuilt from the log."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.schemas.events import Event
from sluicegate.streams.kafka.client import Offsets
from sluicegate.streams.views.store import SqliteStore

HOUR_MS: Final = 3_600_000
SILENT_MS_MAX: Final = 15_000
"""After this long without an answer from Kafka, pages say that it is down."""
BEHIND_MS_MAX: Final = 30_000


class Projection(NamedTuple):
    """Tables, and for each class of events the function that fills them. Raise ``version`` when a fold changes.

    A fold gets each event once. Events are in order only within one topic and key.
    """

    tables: str
    folds: Mapping[type[Event], Callable[[sqlite3.Connection, Any], object]]
    version: int = 1


class Progress(msgspec.Struct, frozen=True):
    """The index has every event up to ``as_of_ms``; that is 0 until it has reached the end of the log once.

    It is ``failing`` while it cannot read or store events. With ``gaps``, Kafka had deleted some before they were read.
    """

    as_of_ms: int
    catching_up: bool
    failing: bool
    gaps: bool = False


class Index(SqliteStore):
    """The index in a folder. Raises as `SqliteStore`."""

    def __init__(self, folder: Path, projections: Sequence[Projection], clock: Callable[[], int]) -> None:
        super().__init__(
            folder,
            ";".join(projection.tables for projection in projections),
            [projection.version for projection in projections],
        )
        self._clock = clock
        self._folds: dict[type[Event], list[Callable[[sqlite3.Connection, Any], object]]] = {}
        for projection in projections:
            for event_type, fold in projection.folds.items():
                self._folds.setdefault(event_type, []).append(fold)
        self._as_of_ms, self._last_alive_ms = 0, clock()

    def clear(self, source: str) -> None:
        """As `SqliteStore.clear`."""
        self._as_of_ms = 0
        super().clear(source)

    def apply(self, events: Iterable[Event], offsets: Offsets | None = None) -> None:
        """Fold events and store the offsets after them, in one transaction. Raises Unavailable."""
        with self.transaction(offsets or {}) as db:
            for event in events:
                for fold in self._folds.get(type(event), ()):
                    fold(db, event)

    def mark_alive(self, complete_to_ms: int = 0) -> None:
        """Record that the log is being read and, if known, up to which time all of it is folded."""
        self._last_alive_ms, self._as_of_ms = self._clock(), complete_to_ms or self._as_of_ms

    @property
    def progress(self) -> Progress:
        """How far the index has caught up with the log."""
        now_ms = self._clock()
        behind, silent = now_ms - self._as_of_ms > BEHIND_MS_MAX, now_ms - self._last_alive_ms > SILENT_MS_MAX
        return Progress(self._as_of_ms, catching_up=behind, failing=silent, gaps=self.has_gaps)
