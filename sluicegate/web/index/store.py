"""The index's SQLite file, and the way in which events become rows.

A *projection* is a set of tables with one function, a *fold*, for each class of event that changes them:

    Projection("CREATE TABLE denials(agent TEXT)", {Decision: store_if_denied})

`Index.apply` calls the folds and stores the Kafka offsets in the same transaction, so each event counts exactly once.
One thread writes the file, and any thread can read it. The file needs no backup, because it can be rebuilt from the
log.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Event
from sluicegate.streams.kafka.client import Offsets
from sluicegate.streams.views.store import SqliteStore

HOUR_MS: Final = 3_600_000
SILENT_MS_MAX: Final = 15_000
"""After this long without an answer from Kafka, pages say that it is down."""
BEHIND_MS_MAX: Final = 30_000
"""If the index is further behind the log than this, pages say that it is catching up."""


class Projection(NamedTuple):
    """The SQL that creates some tables, and for each class of events the function that fills them.

    A fold gets each event once. Events are in order only within one Kafka topic and key. Increase ``version`` when a
    fold changes, so that existing indexes are rebuilt.
    """

    tables: str
    folds: Mapping[type[Event], Callable[[sqlite3.Connection, Any], object]]
    version: int = 1


class Progress(msgspec.Struct, frozen=True):
    """The index has every event up to ``as_of_ms``; that is 0 until it has reached the end of the log once.

    It is ``failing`` while it cannot read or store events. With ``gaps``, Kafka had deleted some before they were read.
    Without ``has_jobs``, the setting `web_indexes_jobs` is off, so the index has requests, but no jobs.
    """

    as_of_ms: int
    catching_up: bool
    failing: bool
    gaps: bool = False
    has_jobs: bool = True


class Index(SqliteStore):
    """The index of these projections, stored in ``folder``. Raises the same errors as `SqliteStore`.

    ``has_jobs`` says whether the index is fed the events of jobs. If not, its empty tables must not pass for an answer.
    """

    def __init__(
        self, folder: Path, projections: Sequence[Projection], clock: Callable[[], int], *, has_jobs: bool = True
    ) -> None:
        super().__init__(
            folder,
            ";".join(projection.tables for projection in projections),
            [projection.version for projection in projections],
        )
        self._clock, self.has_jobs = clock, has_jobs
        self._folds: dict[type[Event], list[Callable[[sqlite3.Connection, Any], object]]] = {}
        for projection in projections:
            for event_type, fold in projection.folds.items():
                self._folds.setdefault(event_type, []).append(fold)
        self._as_of_ms, self._last_alive_ms = 0, clock()

    def clear(self, source: str) -> None:
        """Start again with an empty file, which has not caught up with the log."""
        self._as_of_ms = 0
        super().clear(source)

    def apply(self, events: Iterable[Event], offsets: Offsets | None = None) -> None:
        """Fold events and store the offsets after them, in one transaction. Raises Unavailable."""
        with self.transaction(offsets or {}) as db:
            for event in events:
                for fold in self._folds.get(type(event), ()):
                    fold(db, event)

    def require_jobs(self) -> None:
        """Raise Unavailable unless the index has the jobs."""
        if not self.has_jobs:
            raise Unavailable(
                "this web UI does not index jobs, because `web_indexes_jobs` is off; "
                "open a job at `/jobs/ID`, or search with `sluicegate audit query`"
            )

    def mark_alive(self, complete_to_ms: int = 0) -> None:
        """Record that the log is being read and, if known, up to which time all of it is folded."""
        self._last_alive_ms = self._clock()
        self._as_of_ms = complete_to_ms or self._as_of_ms

    @property
    def progress(self) -> Progress:
        """How far the index has caught up with the log."""
        now_ms = self._clock()
        behind = now_ms - self._as_of_ms > BEHIND_MS_MAX
        silent = now_ms - self._last_alive_ms > SILENT_MS_MAX
        return Progress(self._as_of_ms, catching_up=behind, failing=silent, gaps=self.has_gaps, has_jobs=self.has_jobs)
