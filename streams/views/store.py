"""A SQLite file with state and the offsets it was read to. It holds nothing that the log does not hold."""

from __future__ import annotations

import logging
import os
import sqlite3
import threading
import time
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import IO, Any, Final

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.files.locks import try_lock
from sluicegate.streams.kafka.client import Offsets

log = logging.getLogger(__name__)
QUERY_SEC_MAX: Final = 2.0
FILES_MAX: Final = 16
"""How many processes may share a folder. Each has a file of its own."""
FREE_BYTES_MIN: Final = 64 * 1024 * 1024
"""A store leaves this much disk space free: on a full disk the web UI accepts no decision, not even a denial."""
_OWN_TABLES_SQL: Final = """
CREATE TABLE offsets(topic TEXT, part INTEGER, next INTEGER, PRIMARY KEY (topic, part)) WITHOUT ROWID;
CREATE TABLE source(name TEXT, gaps INTEGER);
"""


class SqliteStore:
    """A store in a folder. One thread writes it, any thread reads it.

    A file that is damaged or has another layout is replaced by an empty one.

    Args:
        folder: Made if it is missing.
        tables: SQL that creates the tables of the state.
        layout: Anything whose `repr` changes when stored rows get another meaning.

    Raises:
        Unavailable: `FILES_MAX` others are open there, or the file cannot be made.
        OSError: The folder cannot be written.
    """

    def __init__(self, folder: Path, tables: str, layout: object) -> None:
        self._tables = tables
        self._layout = zlib.crc32(repr([_OWN_TABLES_SQL, tables, layout]).encode()) >> 1
        self._lock_file, self.path = _lock_free_file(folder)
        self._writing, self._replacing = threading.RLock(), threading.Lock()
        self._reader = threading.local()
        self.has_gaps = False
        """Whether Kafka had deleted records before they were read."""
        self.damaged = False
        """Whether SQLite has found the file broken. `resume` replaces it."""
        self.generation = 0
        """Incremented when the file is replaced, which invalidates all row ids."""
        try:
            self._db = sqlite3.connect(self.path, check_same_thread=False)
            if not self._has_current_layout():
                self._replace()
        except sqlite3.Error as error:
            self._lock_file.close()
            raise self._failed(error) from error

    def _has_current_layout(self) -> bool:
        try:
            self._tune()
            return bool(self._db.execute("PRAGMA user_version").fetchone()[0] == self._layout)
        except sqlite3.DatabaseError:
            return False

    def close(self) -> None:
        """Release the file, so that the next process can use it."""
        with self._writing:
            self._db.close()
            self._lock_file.close()

    def _tune(self) -> None:
        # A power cut may lose the last transactions, but it loses their offsets too, so they are read again.
        self._db.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA cache_size = -16000")

    def _replace(self) -> None:
        with self._replacing:
            self.generation += 1
            self._db.close()
            for suffix in ("", "-wal", "-shm"):
                Path(f"{self.path}{suffix}").unlink(missing_ok=True)
            self._db = sqlite3.connect(self.path, check_same_thread=False)
            self._tune()
            self._db.executescript(
                f"BEGIN; {_OWN_TABLES_SQL} {self._tables}; PRAGMA user_version = {self._layout}; COMMIT"
            )
            self.damaged = False

    def _failed(self, error: sqlite3.Error) -> Unavailable:
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        if code == sqlite3.SQLITE_INTERRUPT:
            return Unavailable("the search took too long; choose an agent or a shorter time")
        if code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB) or not self.path.exists():
            self.damaged = True
            return Unavailable("the local copy of the log is damaged and is being made again; try again in a moment")
        return Unavailable(f"the local copy of the log cannot be used ({error}); check the disk of its run folder")

    # --- writing

    def resume(self, source: str, spans: Mapping[tuple[str, int], tuple[int, int]]) -> Offsets:
        """Return where to resume reading the log named ``source``, whose partitions have these first offsets and ends.

        The store starts again if it is damaged, was made from another log, or is ahead of this one. Raises Unavailable.
        """
        with self._writing:
            try:
                known = {} if self.damaged else {(row[0], row[1]): row[2] for row in self.rows("SELECT * FROM offsets")}
                name, gaps = next(iter(self.rows("SELECT * FROM source") if known else ()), (source, False))
                ahead = any(at > spans.get(topic_partition, (0, 0))[1] for topic_partition, at in known.items())
                if self.damaged or name != source or ahead:
                    log.warning("`%s` is damaged or does not fit the log; making it again", self.path)
                    self.clear(source)
                    known, gaps = {}, False
                gaps = bool(gaps) or any(
                    first > known.get(topic_partition, 0) for topic_partition, (first, _) in spans.items()
                )
                self._set_source(source, has_gaps=gaps)
            except sqlite3.Error as error:
                raise self._failed(error) from error
        return {
            topic_partition: max(first, known.get(topic_partition, 0)) for topic_partition, (first, _) in spans.items()
        }

    def clear(self, source: str) -> None:
        """Replace the file by an empty one for the log named ``source``. Raises Unavailable."""
        with self.connection():
            self.damaged = True  # until it is replaced, also if the disk is full now
            self._replace()
            self._set_source(source, has_gaps=False)

    def _set_source(self, name: str, *, has_gaps: bool) -> None:
        self.has_gaps = has_gaps
        with self._db:
            self._db.execute("REPLACE INTO source(rowid, name, gaps) VALUES (1, ?, ?)", (name, has_gaps))

    @contextmanager
    def connection(self) -> Iterator[sqlite3.Connection]:
        """The writer's connection, for one thread at a time. Errors of SQLite in the block become Unavailable."""
        try:
            with self._writing:
                yield self._db
        except sqlite3.Error as error:
            raise self._failed(error) from error

    @contextmanager
    def transaction(self, offsets: Offsets) -> Iterator[sqlite3.Connection]:
        """Store what the block writes and the offsets after it: all of it, or nothing. Raises Unavailable."""
        with self.connection() as db, db:
            if not self._has_disk_space():
                raise Unavailable(f"the disk of `{self.path}` is almost full; free some space, or make it larger")
            yield db
            db.executemany(
                "REPLACE INTO offsets VALUES (?, ?, ?)",
                [(*topic_partition, offset) for topic_partition, offset in offsets.items()],
            )

    def _has_disk_space(self) -> bool:
        disk = os.fstatvfs(self._lock_file.fileno())
        if disk.f_bavail * disk.f_frsize >= FREE_BYTES_MIN:
            return True
        # Expired rows leave room inside the file, which never shrinks.
        [(unused,)] = self._db.execute("SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size")
        return bool(unused >= FREE_BYTES_MIN // 16)

    # --- reading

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


def _lock_free_file(folder: Path) -> tuple[IO[bytes], Path]:
    """The first file that no other process uses, and its lock. The lock ends with the process."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for number in range(FILES_MAX):
        held = (folder / f"{number}.lock").open("wb")
        if try_lock(held):
            return held, folder.resolve() / f"{number}.sqlite"
        held.close()
    raise Unavailable(f"{FILES_MAX} processes use `{folder}` already; stop one, or use another run folder")
