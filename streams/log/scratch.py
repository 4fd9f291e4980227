"""Collections that live in temporary SQLite files, for work on a log that does not fit into memory.

`DiskDict` is a dictionary, `DiskLists` keeps a list for each key, and `StoredRecords` holds records by position. A
value that you read is a copy, so to change a value you must store it again.

The files are in the folder that `TMPDIR` names, and only this user can read them. Every call raises ScratchFailed if a
file cannot be written or read.
"""

from __future__ import annotations

import os
import shutil
import sqlite3
import tempfile
import weakref
from collections.abc import Iterable, Iterator, MutableMapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final, Generic, TypeVar

import msgspec

from sluicegate.files.locks import try_lock
from sluicegate.schemas.codec import get_decoder
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.engine import Position, Record

K = TypeVar("K")
V = TypeVar("V")
_pack: Final = msgspec.msgpack.Encoder().encode
_FOLDER_PREFIX: Final = "sluicegate-scratch-"
_LOCKED_MARK: Final = ".locked"
"""This file is created once its folder is locked. A folder without it is just being made."""


class ScratchFailed(Unavailable):
    """A temporary file cannot be written or read. This says nothing about the log."""


def _make_error(error: Exception) -> ScratchFailed:
    return ScratchFailed(f"a temporary file cannot be used ({error}); set `TMPDIR` to a folder with enough free space")


class TempFolder:
    """A temporary folder. It is removed with this object, or when the process that made it ends.

    A process that is killed cannot remove its folder, which may be as large as the log. So each folder is locked while
    it is in use, and creating a new one removes this user's folders that nobody has locked.
    """

    def __init__(self) -> None:
        try:
            _remove_abandoned()
            self.path = Path(tempfile.mkdtemp(prefix=_FOLDER_PREFIX))
            lock = os.open(self.path, os.O_RDONLY)
            weakref.finalize(self, _remove, self.path, lock, os.getpid())
        except OSError as error:
            raise _make_error(error) from None
        with suppress(OSError):  # some file systems have no locks, and the folder is then never taken for abandoned
            if try_lock(lock):
                (self.path / _LOCKED_MARK).touch()


def _remove(path: Path, lock: int, owner: int) -> None:
    if os.getpid() == owner:
        shutil.rmtree(path, ignore_errors=True)
        os.close(lock)


def _remove_abandoned() -> None:
    for path in Path(tempfile.gettempdir()).glob(f"{_FOLDER_PREFIX}*"):
        with suppress(OSError), ExitStack() as stack:  # the folder is another user's, or has just gone
            folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            stack.callback(os.close, folder)
            if os.fstat(folder).st_uid == os.getuid() and (path / _LOCKED_MARK).exists() and try_lock(folder):
                shutil.rmtree(path)


class _Database:
    """An SQLite database that is opened at its first use. It keeps 2 MB in memory.

    Without a path it belongs to one process. With a path, others may read it after `close`. Close it before a fork.
    """

    _connection: sqlite3.Connection | None = None

    def __init__(self, schema: str, path: Path | None = None) -> None:
        self._schema = schema
        self._path = path

    def _open(self) -> sqlite3.Connection:
        self._connection = sqlite3.connect(self._path or "", isolation_level=None, check_same_thread=False)
        # Nothing here has to survive a crash.
        self._connection.executescript(f"PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; BEGIN; {self._schema}")
        return self._connection

    def _fetch_one(self, sql: str, *values: Any) -> Any:
        """Run a statement; returns its first row, or None."""
        try:
            return (self._connection or self._open()).execute(sql, values).fetchone()
        except sqlite3.Error as error:
            raise _make_error(error) from None

    def _iter_rows(self, sql: str, *values: Any) -> Iterator[Any]:
        try:
            yield from iter((self._connection or self._open()).execute(sql, values).fetchone, None)
        except sqlite3.Error as error:
            raise _make_error(error) from None

    def _write(self, sql: str, rows: Iterable[Sequence[Any]]) -> None:
        try:
            (self._connection or self._open()).executemany(sql, rows)
        except sqlite3.Error as error:
            raise _make_error(error) from None

    def close(self) -> None:
        """Write everything to the file and close it. The next call opens it again."""
        if self._connection is not None:
            self._fetch_one("COMMIT")
            self._connection.close()
            self._connection = None

    def __del__(self) -> None:
        if self._connection is not None:
            self._connection.close()


class DiskDict(_Database, MutableMapping[K, V]):
    """A dictionary for one process, in the order of insertion. ``keys`` and ``values`` are types that msgspec knows."""

    def __init__(self, keys: Any, values: Any) -> None:
        super().__init__("CREATE TABLE entries(key BLOB UNIQUE, value BLOB)")
        self._key, self._value = get_decoder(keys).decode, get_decoder(values).decode

    def get(self, key: K, default: Any = None) -> Any:
        if self._connection is None:
            return default
        row = self._fetch_one("SELECT value FROM entries WHERE key = ?", _pack(key))
        return default if row is None else self._value(row[0])

    def __contains__(self, key: Any) -> bool:
        return self.get(key, self) is not self

    def __getitem__(self, key: K) -> V:
        value: V = self.get(key, self)
        if value is self:
            raise KeyError(key)
        return value

    def __setitem__(self, key: K, value: V) -> None:
        sql = "INSERT INTO entries VALUES(?, ?) ON CONFLICT(key) DO UPDATE SET value = excluded.value"
        self._fetch_one(sql, _pack(key), _pack(value))

    def __delitem__(self, key: K) -> None:
        """Remove a key, if it is there."""
        self._fetch_one("DELETE FROM entries WHERE key = ?", _pack(key))

    def __iter__(self) -> Iterator[K]:
        if self._connection is not None:
            yield from (self._key(key) for (key,) in self._iter_rows("SELECT key FROM entries ORDER BY rowid"))

    def __len__(self) -> int:
        return int(self._fetch_one("SELECT count(*) FROM entries")[0])


class DiskLists(_Database, Generic[K, V]):
    """A list of values for each key.

    Types as in `DiskDict`. With ``path``, other processes may read it after `close`.
    """

    def __init__(self, keys: Any, values: Any, path: Path | None = None) -> None:
        schema = "CREATE TABLE IF NOT EXISTS items(key BLOB, value BLOB); CREATE INDEX IF NOT EXISTS keys ON items(key)"
        super().__init__(schema, path)
        self._key, self._value = get_decoder(keys).decode, get_decoder(values).decode

    def append(self, key: K, value: V) -> None:
        """Add a value to the end of a key's list."""
        self._fetch_one("INSERT INTO items VALUES(?, ?)", _pack(key), _pack(value))

    def iter_values(self, key: K) -> Iterator[V]:
        """The values of a key, in order."""
        for (value,) in self._iter_rows("SELECT value FROM items WHERE key = ? ORDER BY rowid", _pack(key)):
            yield self._value(value)

    def __iter__(self) -> Iterator[K]:
        """The keys, in the order of their first values."""
        for (key,) in self._iter_rows("SELECT key FROM items GROUP BY key ORDER BY min(rowid)"):
            yield self._key(key)


class StoredRecords(_Database):
    """Records, ordered by position. Processes that are forked after `close` may read them."""

    def __init__(self, records: Iterable[Record]) -> None:
        self._folder = TempFolder()
        schema = "CREATE TABLE IF NOT EXISTS records(topic, part, at, record BLOB, UNIQUE(topic, part, at))"
        super().__init__(schema, self._folder.path / "records")
        self._record = get_decoder(Record).decode
        self.partitions: dict[str, list[int]] = {}
        """The partitions with records of each topic, both in order."""
        self.add(records)

    def add(self, records: Iterable[Record]) -> None:
        """Store more records. Each replaces an earlier one at its position."""
        rows = ((record.topic, record.partition, record.offset, _pack(record)) for record in records)
        self._write("INSERT OR REPLACE INTO records VALUES(?, ?, ?, ?)", rows)
        self.partitions = {}
        for topic, partition in self._iter_rows("SELECT DISTINCT topic, part FROM records ORDER BY topic, part"):
            self.partitions.setdefault(topic, []).append(partition)

    def get_record(self, position: Position) -> Record | None:
        """The record at a position, or None."""
        row = self._fetch_one("SELECT record FROM records WHERE topic = ? AND part = ? AND at = ?", *position)
        return None if row is None else self._record(row[0])

    def iter_records(self, *topics: str, partition: int | None = None) -> Iterator[Record]:
        """The records of these topics: of one partition, or of all."""
        sql = "SELECT record FROM records WHERE topic = ? AND part = ? ORDER BY at"
        for topic in sorted(set(topics)):
            for stored_partition in self.partitions.get(topic, ()):
                if partition in (None, stored_partition):
                    for (record,) in self._iter_rows(sql, topic, stored_partition):
                        yield self._record(record)

    def iter_range(self, topic: str, partition: int, start: int, end: int) -> Iterator[Record]:
        """The records of a partition from offset ``start`` to before ``end``."""
        sql = "SELECT record FROM records WHERE topic = ? AND part = ? AND at >= ? AND at < ? ORDER BY at"
        return (self._record(record) for (record,) in self._iter_rows(sql, topic, partition, start, end))

    def list_ends(self) -> dict[tuple[str, int], int]:
        """The offset after the last record of each partition."""
        rows = self._iter_rows("SELECT topic, part, max(at) + 1 FROM records GROUP BY topic, part")
        return {(topic, partition): end for topic, partition, end in rows}

    def count(self, topic: str, partition: int, start: int = 0) -> int:
        """How many records a partition has from offset ``start`` on."""
        sql = "SELECT count(*) FROM records WHERE topic = ? AND part = ? AND at >= ?"
        return int(self._fetch_one(sql, topic, partition, start)[0])

    def count_topics(self, *topics: str) -> int:
        """How many records these topics have together."""
        return sum(self.count(topic, number) for topic in set(topics) for number in self.partitions.get(topic, ()))

    def count_all(self) -> int:
        """How many records there are."""
        return self.count_topics(*self.partitions)

    def __iter__(self) -> Iterator[Record]:
        return self.iter_records(*self.partitions)


def store_records(records: Iterable[Record]) -> StoredRecords:
    """These records in a temporary file, unless they are in one already."""
    return records if isinstance(records, StoredRecords) else StoredRecords(records)
