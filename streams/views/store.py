"""Store a view of the log in SQLite, together with the offsets up to which the log was read.

Rows and offsets are written in one transaction, so after a crash no event is missed or applied twice:

    offsets = store.resume(source.name, source.spans)    # where to continue reading
    with store.transaction(offsets_after_batch) as db:
        db.execute("REPLACE INTO requests VALUES (?, ?)", (request_id, encode_row(state)))

A store holds nothing that the log does not hold. If its file is damaged, outdated or from another log, the store starts
again with an empty file.
"""

from __future__ import annotations

import logging
import os
import sqlite3
import threading
import time
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, Final, TypeVar, cast

import msgspec

from sluicegate.files.locks import try_lock
from sluicegate.schemas.codec import get_decoder
from sluicegate.schemas.errors import DamagedState, Unavailable, Undecodable
from sluicegate.streams.kafka.client import Offsets
from sluicegate.streams.process.derived_state import set_aside

T = TypeVar("T")

log = logging.getLogger(__name__)
USED_BYTES_SQL: Final = (
    "SELECT (page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size"
)
"""The size of a store's data. Its file can be larger, because a file never shrinks."""
QUERY_SEC_MAX: Final = 2.0
FILES_MAX: Final = 16
"""How many processes may share a folder. Each has a file of its own."""
FREE_BYTES_MIN: Final = 64 * 1024 * 1024
"""A store leaves this much disk space free: on a full disk the web UI accepts no decision, not even a denial."""
_OWN_TABLES_SQL: Final = """
CREATE TABLE offsets(topic TEXT, part INTEGER, next INTEGER, PRIMARY KEY (topic, part)) WITHOUT ROWID;
CREATE TABLE source(name TEXT, gaps INTEGER);
"""
CHECKSUM_BYTES: Final = 4
_DAMAGE_TEXTS: Final = ("no such table", "no such index", "Could not decode to UTF-8", "malformed JSON")
"""Errors without a code of their own. The first two come from a file that was emptied while it was in use."""
_REBUILDING: Final = "the local copy of the log is damaged and is being rebuilt; try again in a moment"


def add_checksum(content: bytes) -> bytes:
    """Return a blob for `SqliteStore.check`. SQLite has no checksums, so it does not notice a changed byte."""
    return zlib.crc32(content).to_bytes(CHECKSUM_BYTES) + content


def encode_row(value: object) -> bytes:
    """Return a blob for `SqliteStore.decode`."""
    return add_checksum(msgspec.msgpack.encode(value))


def _is_damage(error: sqlite3.Error) -> bool:
    """Return whether an error means that the file is broken, unlike a full disk, a lock or denied access."""
    code = getattr(error, "sqlite_errorcode", 0)
    return (
        code & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
        or code == sqlite3.SQLITE_IOERR_SHORT_READ
        or str(error).startswith((*_DAMAGE_TEXTS, "unsupported file format"))
    )


class SqliteStore:
    """A store in a folder. One thread writes it, any thread reads it.

    A file with another layout is replaced by an empty one. Whichever call finds damage raises DamagedState, and so does
    every later call, until `resume` or `clear` has set the file aside and begun a new one.

    Args:
        folder: Made if it is missing.
        tables: SQL that creates the tables of the state.
        layout: Anything whose `repr` changes when stored rows get another meaning.
        name: The name of the file, if no other process uses the folder. By default it takes the first free number.
        leaves_space: Whether it stops writing when less than `FREE_BYTES_MIN` of the disk is free.

    Raises:
        Unavailable: `FILES_MAX` others are open there, or the file cannot be made.
        OSError: The folder cannot be written.
    """

    def __init__(self, folder: Path, tables: str, layout: object, *, name: str = "", leaves_space: bool = True) -> None:
        self._tables, self._leaves_space = tables, leaves_space
        self._layout = zlib.crc32(repr([_OWN_TABLES_SQL, tables, layout, CHECKSUM_BYTES]).encode()) >> 1
        self._lock_file, self.path = _lock_free_file(folder, name)
        self._writing, self._replacing = threading.RLock(), threading.Lock()
        self._reader = threading.local()
        self._damage = ""
        self.has_gaps = False
        """Whether Kafka had deleted records before they were read."""
        self.generation = 0
        """Incremented when the file is replaced, which invalidates all row ids."""
        try:
            self._db = sqlite3.connect(self.path, check_same_thread=False)
            if not self._has_current_layout():
                self._replace()
        except (sqlite3.Error, OSError) as error:
            self._lock_file.close()
            raise self._unusable(error) from error

    def _has_current_layout(self) -> bool:
        try:
            self._tune()
            return bool(self._db.execute("PRAGMA user_version").fetchone()[0] == self._layout)
        except (sqlite3.Error, UnicodeDecodeError) as error:  # SQLite quotes a broken schema in its message
            if isinstance(error, sqlite3.Error) and not _is_damage(error):
                raise
            self.report_damage(error)
            return False

    def close(self) -> None:
        """Release the file, so that the next process can use it. A damaged file is set aside."""
        with self._writing:
            self._db.close()
            if self._damage and not self._lock_file.closed:
                with suppress(OSError):  # the next process finds the damage again
                    self._remove_file()
            self._lock_file.close()

    def _tune(self) -> None:
        # A power cut may lose the last transactions, but it loses their offsets too, so they are read again.
        self._db.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA cache_size = -16000; "
            "PRAGMA cell_size_check = ON"
        )

    def _remove_file(self) -> None:
        journals = [Path(f"{self.path}{suffix}") for suffix in ("-wal", "-shm")]
        if self._damage and self.path.exists():
            set_aside(self.path, self._damage, journals)
        for path in (self.path, *journals):
            path.unlink(missing_ok=True)

    def _replace(self) -> None:
        with self._replacing:
            self.generation += 1
            self._db.close()
            self._remove_file()
            self._damage = "it could not be rebuilt"  # until it is complete, for example on a full disk
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            try:
                self._db = sqlite3.connect(self.path, check_same_thread=False)
                self._tune()
                self._db.executescript(
                    f"BEGIN; {_OWN_TABLES_SQL} {self._tables}; PRAGMA user_version = {self._layout}; COMMIT"
                )
            except sqlite3.Error:
                self.path.unlink(missing_ok=True)  # it has no data, so there is nothing to set aside
                raise
            self._damage = ""

    # --- damage

    @property
    def damaged(self) -> bool:
        """Whether the file was found broken. `resume` replaces it."""
        return bool(self._damage)

    def report_damage(self, reason: object) -> DamagedState:
        """Record that the file is broken, and return the error to raise."""
        self._damage = self._damage or str(reason) or "unknown"
        return DamagedState(_REBUILDING)

    def raise_if_damaged(self) -> None:
        """Raise DamagedState if any thread has found the file broken."""
        if self._damage:
            raise DamagedState(_REBUILDING)

    @contextmanager
    def decoding(self) -> Iterator[None]:
        """Treat a row that the block cannot interpret, or does not find, as damage. Raises DamagedState."""
        try:
            yield
        except (msgspec.DecodeError, Undecodable, ValueError, TypeError, LookupError) as error:
            # Only the class: the message could quote the row.
            raise self.report_damage(f"a row cannot be read: {type(error).__name__}") from error

    def check(self, blob: object) -> bytes:
        """Return the content of a blob from `add_checksum`. Raises DamagedState if it has changed."""
        if not isinstance(blob, bytes) or add_checksum(content := blob[CHECKSUM_BYTES:]) != blob:
            raise self.report_damage("a row has a wrong checksum")
        return content

    def decode(self, blob: object, cls: type[T]) -> T:
        """Return the value in a blob from `encode_row`. Raises DamagedState."""
        with self.decoding():
            value: T = get_decoder(cast("Any", cls)).decode(self.check(blob))
            return value

    @contextmanager
    def _explaining_errors(self) -> Iterator[None]:
        """Turn an error of SQLite or of decoding a row into DamagedState or Unavailable."""
        generation = self.generation
        try:
            yield
        except (sqlite3.Error, UnicodeDecodeError, msgspec.DecodeError) as error:
            if getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_INTERRUPT:
                raise Unavailable("the search took too long; choose an agent or a shorter time") from error
            if generation != self.generation:  # the error is about the file that was replaced meanwhile
                raise DamagedState(_REBUILDING) from error
            if not isinstance(error, sqlite3.Error):
                raise self.report_damage(f"a row cannot be read: {type(error).__name__}") from error
            if _is_damage(error) or not self.path.exists():
                raise self.report_damage(str(error).partition(" with text")[0]) from error
            raise self._unusable(error) from error

    @staticmethod
    def _unusable(error: Exception) -> Unavailable:
        return Unavailable(f"the local copy of the log cannot be used ({error}); check the disk of its run folder")

    # --- writing

    def resume(self, source: str, spans: Mapping[tuple[str, int], tuple[int, int]]) -> Offsets:
        """Return where to resume reading the log named ``source``, whose partitions have these first offsets and ends.

        The store starts again if it is damaged, was made from another log, or is ahead of this one. Raises Unavailable.
        """
        with self._writing:
            known = self._read_offsets(source, spans)
            if known is None:
                self.clear(source)
                known = {}
            gaps = self.has_gaps or any(first > known.get(place, 0) for place, (first, _) in spans.items())
            self._set_source(source, has_gaps=gaps)
        return {place: max(first, known.get(place, 0)) for place, (first, _) in spans.items()}

    def _read_offsets(self, source: str, spans: Mapping[tuple[str, int], tuple[int, int]]) -> Offsets | None:
        """Return the stored offsets; None if the file is damaged, or does not fit the log."""
        try:
            known = {(row[0], row[1]): row[2] for row in self.rows("SELECT * FROM offsets")}
            source_rows = self.rows("SELECT * FROM source") if known else []
            name, gaps = next(iter(source_rows), (source, False))
            with self.decoding():
                is_ahead = any(not 0 <= at <= spans.get(place, (0, 0))[1] for place, at in known.items())
        except DamagedState:
            return None
        if name != source or is_ahead:
            log.warning("`%s` does not match the log; rebuilding it", self.path)
            return None
        self.has_gaps = bool(gaps)
        return known

    def clear(self, source: str) -> None:
        """Replace the file by an empty one for the log named ``source``. Raises Unavailable."""
        with self._writing:
            try:
                self._replace()
            except (sqlite3.Error, OSError) as error:
                raise self._unusable(error) from error
            self._set_source(source, has_gaps=False)

    @property
    def is_new(self) -> bool:
        """Whether no transaction has stored offsets yet. Raises Unavailable."""
        with self.connection() as db:
            return db.execute("SELECT 1 FROM offsets").fetchone() is None

    def _set_source(self, name: str, *, has_gaps: bool) -> None:
        self.has_gaps = has_gaps
        with self.connection() as db, db:
            db.execute("REPLACE INTO source(rowid, name, gaps) VALUES (1, ?, ?)", (name, has_gaps))

    @contextmanager
    def connection(self) -> Iterator[sqlite3.Connection]:
        """The writer's connection, for one thread at a time. Errors of SQLite in the block become Unavailable."""
        with self._writing, self._explaining_errors():
            self.raise_if_damaged()
            yield self._db

    @contextmanager
    def transaction(self, offsets: Offsets) -> Iterator[sqlite3.Connection]:
        """Store what the block writes and the offsets after it: all of it, or nothing. Raises Unavailable."""
        with self.connection() as db, db:
            if self._leaves_space and not self._has_disk_space():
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
        with self._explaining_errors(), ExitStack() as stack:
            if not hasattr(self._reader, "db"):
                with self._replacing:  # no connection is kept: none outlives its file, and no reader waits
                    self.raise_if_damaged()
                    db = sqlite3.connect(f"{self.path.as_uri()}?mode=ro", QUERY_SEC_MAX, uri=True)
                db.row_factory = sqlite3.Row
                self._reader.db = stack.enter_context(closing(db))
                stack.callback(delattr, self._reader, "db")
                db.execute("PRAGMA cell_size_check = ON")
            yield self._reader.db


def _lock_free_file(folder: Path, name: str) -> tuple[IO[bytes], Path]:
    """Lock the first database file that no other process uses, and return the open lock file and the database's path.

    The lock is released when the lock file is closed or the process exits.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for stem in [name] if name else map(str, range(FILES_MAX)):
        held = (folder / f"{stem}.lock").open("wb")
        if try_lock(held):
            return held, folder.resolve() / f"{stem}.sqlite"
        held.close()
    raise Unavailable(
        f"{1 if name else FILES_MAX} processes use `{folder}` already; stop one, or use another run folder"
    )
