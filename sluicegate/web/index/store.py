"""The index's file. One thread writes it, any thread reads it. It holds nothing that the log does not hold."""

from __future__ import annotations

import fcntl
import logging
import os
import sqlite3
import threading
import time
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

import msgspec

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Event

log = logging.getLogger(__name__)
HOUR_MS: Final = 3_600_000
QUERY_SEC_MAX: Final = 2.0
FILES_MAX: Final = 16
"""How many pages may share a run folder. Each has a file of its own."""
FREE_BYTES_MIN: Final = 64 * 1024 * 1024
"""The index leaves so much of its disk free: on a full one the page takes no decision, not even a denial."""
SILENT_MS_MAX: Final = 15_000
"""After so long without an answer of Kafka, pages say that it is away."""
BEHIND_MS_MAX: Final = 30_000
Offsets = Mapping[tuple[str, int], int]
"""The next offset to read, by topic and partition."""
_OWN: Final = """
CREATE TABLE offsets(topic TEXT, part INTEGER, next INTEGER, PRIMARY KEY (topic, part)) WITHOUT ROWID;
CREATE TABLE source(name TEXT, gaps INTEGER);
"""


class Area(NamedTuple):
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


class Index:
    """The index in a folder. A file that is damaged or has other tables is replaced by an empty one.

    Raises Unavailable if `FILES_MAX` others are open there.
    """

    def __init__(self, folder: Path, areas: Sequence[Area], clock: Callable[[], int]) -> None:
        self._areas, self._clock = areas, clock
        self._folds: dict[type[Event], list[Callable[[sqlite3.Connection, Any], object]]] = {}
        for area in areas:
            for kind, fold in area.folds.items():
                self._folds.setdefault(kind, []).append(fold)
        self._layout = zlib.crc32(repr([_OWN, *[(area.tables, area.version) for area in areas]]).encode()) >> 1
        self._held, self.path = _free_file(folder)
        self._writing, self._replacing = threading.RLock(), threading.Lock()
        self._reader = threading.local()
        self._as_of_ms, self._heard_ms, self._gaps = 0, clock(), False
        self.damaged = False
        """Whether SQLite has found the file broken. `resume` replaces it."""
        self.generation = 0
        """Grows when the file is replaced; ids of rows mean other things then."""
        self._db = sqlite3.connect(self.path, check_same_thread=False)
        try:
            fits = self._db.execute("PRAGMA user_version").fetchone()[0] == self._layout
            self._tune()
        except sqlite3.DatabaseError:
            fits = False
        if not fits:
            self._replace()

    def close(self) -> None:
        """Give the file up, so that the next page goes on with it."""
        with self._writing:
            self._db.close()
            self._held.close()

    def _tune(self) -> None:
        # A power cut may lose the last transactions, but their offsets with them.
        self._db.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA cache_size = -16000")

    def _replace(self) -> None:
        with self._replacing:
            self.generation += 1
            self._as_of_ms = 0
            self._db.close()
            for ending in ("", "-wal", "-shm"):
                Path(f"{self.path}{ending}").unlink(missing_ok=True)
            self._db = sqlite3.connect(self.path, check_same_thread=False)
            self._tune()
            tables = ";".join(area.tables for area in self._areas)
            self._db.executescript(f"BEGIN; {_OWN} {tables}; PRAGMA user_version = {self._layout}; COMMIT")
            self.damaged = False

    def _failed(self, error: sqlite3.Error) -> Unavailable:
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        if code == sqlite3.SQLITE_INTERRUPT:
            return Unavailable("the search took too long; choose an agent or a shorter time")
        if code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB) or not self.path.exists():
            self.damaged = True
            return Unavailable("the page's index is damaged and is being made again; try again in a moment")
        return Unavailable(f"the page's index cannot be used ({error}); check the disk of its run folder")

    # --- writing

    def resume(self, source: str, spans: Mapping[tuple[str, int], tuple[int, int]]) -> Offsets:
        """Where to go on reading the log named ``source``, whose partitions have these first offsets and ends.

        The index starts again if it is damaged, was made from another log, or is ahead of this one. Raises Unavailable.
        """
        with self._writing:
            try:
                known = {} if self.damaged else {(row[0], row[1]): row[2] for row in self.rows("SELECT * FROM offsets")}
                name, gaps = next(iter(self.rows("SELECT * FROM source") if known else ()), (source, False))
                ahead = any(at > spans.get(place, (0, 0))[1] for place, at in known.items())
                if self.damaged or name != source or ahead:
                    log.warning("`%s` is damaged or does not fit the log; making it again", self.path)
                    self.damaged = True  # until it is replaced, also if the disk is full now
                    self._replace()
                    known, gaps = {}, False
                self._gaps = bool(gaps) or any(first > known.get(place, 0) for place, (first, _) in spans.items())
                with self._db:
                    self._db.execute("REPLACE INTO source(rowid, name, gaps) VALUES (1, ?, ?)", (source, self._gaps))
            except sqlite3.Error as error:
                raise self._failed(error) from error
        return {place: max(first, known.get(place, 0)) for place, (first, _) in spans.items()}

    def see(self, events: Iterable[Event], offsets: Offsets | None = None) -> None:
        """Fold events and store the offsets after them: all of it, or nothing. Raises Unavailable."""
        disk = os.fstatvfs(self._held.fileno())
        if disk.f_bavail * disk.f_frsize < FREE_BYTES_MIN:
            raise Unavailable(f"the disk of `{self.path}` is almost full; free some space, or make it larger")
        try:
            with self._writing, self._db as db:
                for event in events:
                    for fold in self._folds.get(type(event), ()):
                        fold(db, event)
                reached = [(*place, at) for place, at in (offsets or {}).items()]
                db.executemany("REPLACE INTO offsets VALUES (?, ?, ?)", reached)
        except sqlite3.Error as error:
            raise self._failed(error) from error

    def alive(self, complete_to_ms: int = 0) -> None:
        """Say that the log is being read, and if known, up to which time all of it is folded."""
        self._heard_ms, self._as_of_ms = self._clock(), complete_to_ms or self._as_of_ms

    # --- reading

    @property
    def progress(self) -> Progress:
        """How far the index is."""
        now_ms = self._clock()
        behind, silent = now_ms - self._as_of_ms > BEHIND_MS_MAX, now_ms - self._heard_ms > SILENT_MS_MAX
        return Progress(self._as_of_ms, catching_up=behind, failing=silent, gaps=self._gaps)

    def rows(self, sql: str, values: Sequence[Any] | Mapping[str, Any] = ()) -> list[sqlite3.Row]:
        """The result of a query. Raises Unavailable after `QUERY_SEC_MAX`, or if the file cannot be read."""
        until = time.monotonic() + QUERY_SEC_MAX
        with self.reading() as db:
            db.set_progress_handler(lambda: time.monotonic() > until, 500_000)
            return db.execute(sql, values).fetchall()

    @contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """All queries of this thread in the block share a connection, which is faster. Raises as `rows`."""
        try:
            with ExitStack() as stack:
                if not hasattr(self._reader, "db"):
                    with self._replacing:  # no connection is kept: none outlives its file, and no reader waits
                        db = sqlite3.connect(f"{self.path.as_uri()}?mode=ro", QUERY_SEC_MAX, uri=True)
                    db.row_factory = sqlite3.Row
                    self._reader.db = stack.enter_context(closing(db))
                    stack.callback(delattr, self._reader, "db")
                yield self._reader.db
        except sqlite3.Error as error:
            raise self._failed(error) from error


def _free_file(folder: Path) -> tuple[IO[bytes], Path]:
    """The first file that no other page uses, and its lock. The lock ends with the process."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for number in range(FILES_MAX):
        held = (folder / f"{number}.lock").open("wb")
        try:
            fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            held.close()
        else:
            return held, folder.resolve() / f"{number}.sqlite"
    raise Unavailable(f"{FILES_MAX} pages use `{folder}` already; stop one, or use another run folder")
