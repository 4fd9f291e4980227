"""Open the SQLite file of the key store, and make sure that an erased key leaves no trace in it.

An ordinary `DELETE` leaves the old bytes on disk, where somebody could recover an erased key. Three measures prevent
that:

- Each seed has one place in the file, which an erasure overwrites (`slots.py`). A store that 0.3.0 may still use has
  only ``secure_delete``. That file is searched after each erasure, and rebuilt if the erased bytes are still there.
- The rollback journal contains old pages, so SQLite must not simply delete it (``journal_mode=PERSIST``). After each
  transaction, this module fills the journal with zeros and then deletes it. A write-ahead log is not used, because it
  would keep every old page.
- If a process is killed before it has wiped the journal, the next process that opens the file or notices a change wipes
  the journal.

None of this reaches copies: backups, snapshots, and old blocks that a file system or a drive keeps.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from sluicegate.schemas.errors import BadInput, InvariantBroken, Unavailable
from sluicegate.streams.keys.database import COLUMNS, INDEXES
from sluicegate.streams.keys.slots import CONVERSION, has_slots

BUSY_SEC_MAX: Final = 10
SEARCHED_SEEDS_MAX: Final = 200
"""Maximum number of erased seeds to search for in the file."""
VERSION: Final = 1
WRAPPED_VERSION: Final = 2
"""The format of a store whose seeds are encrypted. Versions that cannot decrypt them refuse to open it."""
_PRAGMAS: Final = ("secure_delete = ON", "journal_mode = PERSIST", "synchronous = EXTRA", "temp_store = MEMORY")
_SCHEMA: Final = (
    """CREATE TABLE units(id INTEGER PRIMARY KEY, tenant TEXT NOT NULL, agent TEXT NOT NULL, month TEXT NOT NULL,
    created_at_ms INTEGER NOT NULL, UNIQUE(tenant, agent, month))""",
    """CREATE TABLE seeds(unit INTEGER NOT NULL, class TEXT NOT NULL, prefix TEXT NOT NULL, seed BLOB NOT NULL,
    PRIMARY KEY(unit, class, prefix)) WITHOUT ROWID""",
    # `class` NULL means both classes, `job` NULL the whole unit.
    """CREATE TABLE erased(unit INTEGER NOT NULL, class TEXT, job TEXT, reason TEXT NOT NULL, by_whom TEXT NOT NULL,
    at_ms INTEGER NOT NULL)""",
    "CREATE INDEX erased_of ON erased(unit, job)",
    f"PRAGMA user_version = {VERSION}",
)
_ADDITIONS: Final = (
    "ALTER TABLE units ADD COLUMN state TEXT NOT NULL DEFAULT 'new'",
    "ALTER TABLE erased ADD COLUMN is_logged INTEGER NOT NULL DEFAULT 0",
    "CREATE TABLE IF NOT EXISTS data_key(id INTEGER PRIMARY KEY, kms TEXT, encrypted BLOB)",
    """CREATE TABLE log_position(tenant TEXT PRIMARY KEY, next_offset INTEGER NOT NULL, proof TEXT NOT NULL,
    erased_offset INTEGER NOT NULL)""",
    *INDEXES,
)
"""What version 0.4.0 adds. A key service of 0.3.0 can still use the file: the defaults mark its rows as not logged."""
_TABLES: Final = "SELECT type, name FROM sqlite_master WHERE type IN ('table', 'view') AND name NOT LIKE 'sqlite%'"


class FileConnection(sqlite3.Connection):
    """A `Connection` to SQLite."""

    def query(self, sql: str, *parameters: Any) -> list[Any]:
        """As `Connection.query`."""
        return self.execute(sql, parameters).fetchall()

    def insert(self, table: str, rows: Iterable[Sequence[Any]]) -> None:
        """As `Connection.insert`."""
        columns = COLUMNS[table]
        sql = f"INSERT INTO {table}({', '.join(columns)}) VALUES({','.join('?' * len(columns))})"  # constants
        self.executemany(sql, rows)


class KeyFile:
    """The `Database` in a file. It is opened at the first use, and again in a forked process.

    For one thread at a time. Raises BadInput if it is missing (unless ``make``) or if other users can read it.
    """

    def __init__(self, path: Path, *, make: bool) -> None:
        self.path, self._may_create = path, make
        self._journal = path.with_name(f"{path.name}-journal")
        self._pid_and_connection: tuple[int, FileConnection] | None = None
        self._inherited: list[sqlite3.Connection] = []
        self._data_version = 0

    @property
    def name(self) -> str:
        """As `Database.name`."""
        return str(self.path)

    def close(self) -> None:
        """Close the file; the next use opens it again."""
        if self._pid_and_connection is not None and self._pid_and_connection[0] == os.getpid():
            self._pid_and_connection[1].close()
        self._pid_and_connection = None

    def get_connection(self) -> FileConnection:
        """Return this process's connection."""
        if self._pid_and_connection is not None and self._pid_and_connection[0] != os.getpid():
            # Keep the inherited connection open, because SQLite does not allow closing it after a fork.
            self._inherited.append(self._pid_and_connection[1])
            self._pid_and_connection = None
        if self._pid_and_connection is None:
            self._pid_and_connection = os.getpid(), self._connect()
            self._may_create = False  # a store that disappears later must not be replaced by an empty one
        connection = self._pid_and_connection[1]
        data_version = connection.execute("PRAGMA data_version").fetchone()[0]
        if data_version != self._data_version:
            self.wipe_journal(connection)  # another process has written, and may have been killed before doing this
            self._data_version = data_version
        return connection

    @contextlib.contextmanager
    def transaction(self, connection: sqlite3.Connection, *, encrypts: bool = False) -> Iterator[None]:
        """Run one write transaction. At its end everything is on disk and the journal is wiped."""
        connection.execute("BEGIN IMMEDIATE")
        try:
            yield
            connection.execute("COMMIT")
        except BaseException:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            raise
        finally:
            self.wipe_journal(connection)

    def purge(self, connection: FileConnection, erased_seeds: Sequence[bytes]) -> None:
        """As `Database.purge`. Raises InvariantBroken if a search of the file still finds erased bytes."""
        if has_slots(connection):
            # A rollback does not restore free pages, so they could keep seeds from a transaction that was interrupted.
            if connection.query("PRAGMA freelist_count") != [(0,)]:
                self._vacuum(connection, "PRAGMA incremental_vacuum")
        elif erased_seeds and _contains_any(connection, erased_seeds):
            self._vacuum(connection, "VACUUM")
            if _contains_any(connection, erased_seeds):
                raise InvariantBroken(f"`{self.path}` still contains bytes of an erased key; keep the file private")

    def convert_to_slots(self, connection: FileConnection) -> None:
        """Give each seed a fixed place, unless that is done. Version 0.3.0 cannot use the store afterwards."""
        if has_slots(connection):
            return
        self._vacuum(connection, "PRAGMA auto_vacuum = INCREMENTAL; VACUUM")  # this lets `purge` drop free pages
        with self.transaction(connection):
            if not has_slots(connection):  # else another process was faster
                for statement in CONVERSION:
                    connection.execute(statement)

    def _vacuum(self, connection: FileConnection, script: str) -> None:
        try:
            connection.executescript(script)
        finally:
            self.wipe_journal(connection)

    def mark_encrypted(self, connection: sqlite3.Connection) -> None:
        """As `Database.mark_encrypted`."""
        connection.execute(f"PRAGMA user_version = {WRAPPED_VERSION}")

    def copy(self) -> bytes:
        """As `Database.copy`."""
        with contextlib.closing(KeyFile(self.path, make=self._may_create)) as other, other.translate_errors():
            return other.get_connection().serialize()

    @contextlib.contextmanager
    def hand_over(self) -> Iterator[FileConnection]:
        """Yield the connection while nobody else can write. If the block succeeds, wipe the store and delete its file.

        The tables are dropped first, so that a process that still has the file open issues no more keys from it.
        """
        with self.translate_errors():
            connection = self.get_connection()
            with self.transaction(connection):
                yield connection
                for kind, name in connection.query(_TABLES):
                    connection.execute(f"DROP {kind} {name}")
                connection.execute("PRAGMA user_version = 0")
            self.close()
            self.path.unlink(missing_ok=True)

    @contextlib.contextmanager
    def translate_errors(self) -> Iterator[None]:
        """Turn errors of SQLite and of the file into Unavailable, so that a step does not blame its input."""
        try:
            yield
        except (sqlite3.OperationalError, OSError) as error:
            self.close()  # the file may have been replaced by a backup that still needs `_ADDITIONS`
            raise Unavailable(f"key store `{self.path}` is not available ({error}); try again") from None
        except sqlite3.DatabaseError as error:
            raise Unavailable(f"key store `{self.path}` is damaged ({error}); restore it from a backup") from None

    def _connect(self) -> FileConnection:
        _check_file(self.path, self._may_create)
        connection = _open(f"{self.path.absolute().as_uri()}?mode=rw")
        try:
            for pragma in _PRAGMAS:
                connection.execute(f"PRAGMA {pragma}").fetchall()
            if read_format(connection) != 0:
                self._check_version(connection)
            if not _is_complete(connection):
                if not os.access(self.path, os.W_OK):  # an auditor's read-only copy of an older store
                    with contextlib.closing(connection):
                        return _complete_in_memory(connection)
                with self.transaction(connection):
                    _complete_schema(connection)
            self._data_version = connection.execute("PRAGMA data_version").fetchone()[0]
            self.wipe_journal(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def _check_version(self, connection: sqlite3.Connection) -> None:
        version = read_format(connection)
        if version not in (VERSION, WRAPPED_VERSION):
            raise Unavailable(
                f"`{self.path}` has format {version}, but this version reads {WRAPPED_VERSION}; use the version "
                "that wrote it"
            )

    def wipe_journal(self, connection: sqlite3.Connection) -> None:
        """Fill the journal with zeros and delete it. This holds the write lock, so nobody else writes."""
        if not self._journal.exists():
            return
        connection.execute("BEGIN IMMEDIATE")  # this also rolls back what a killed process left
        try:
            with contextlib.suppress(FileNotFoundError), self._journal.open("r+b") as file:
                file.write(bytes(os.fstat(file.fileno()).st_size))
                file.flush()
                os.fsync(file.fileno())
                self._journal.unlink()  # otherwise SQLite would check it on every read
        finally:
            connection.execute("ROLLBACK")


def read_format(connection: sqlite3.Connection) -> int:
    """The format of a store; 0 for an empty file."""
    return int(connection.execute("PRAGMA user_version").fetchone()[0])


def build_file(pages: Iterable[tuple[str, list[Any]]]) -> bytes:
    """Return the content of a store's file. Each page is the name of a table and some of its rows."""
    with contextlib.closing(_open(":memory:")) as connection:
        connection.execute("BEGIN")
        _complete_schema(connection)
        for table, rows in pages:
            connection.insert(table, rows)
        if connection.query("SELECT 1 FROM data_key"):
            connection.execute(f"PRAGMA user_version = {WRAPPED_VERSION}")
        connection.execute("COMMIT")
        return connection.serialize()


def _open(uri: str) -> FileConnection:
    return sqlite3.connect(
        uri, uri=True, timeout=BUSY_SEC_MAX, isolation_level=None, check_same_thread=False, factory=FileConnection
    )


def _is_complete(connection: FileConnection) -> bool:
    return bool(connection.query("SELECT 1 FROM sqlite_master WHERE name = 'log_position'"))


def _complete_schema(connection: FileConnection) -> None:
    """Create whatever the store lacks. Another process may have done that just before the caller's transaction."""
    if read_format(connection) == 0:
        for statement in _SCHEMA:
            connection.execute(statement)
    if not _is_complete(connection):
        for statement in _ADDITIONS:
            connection.execute(statement)


def _complete_in_memory(file: FileConnection) -> FileConnection:
    connection = _open(":memory:")
    file.backup(connection)
    _complete_schema(connection)
    connection.execute("PRAGMA query_only = ON")  # an erasure must fail, because it would not reach the file
    return connection


def _contains_any(connection: sqlite3.Connection, erased_seeds: Sequence[bytes]) -> bool:
    """Search the database's bytes for erased seeds. Of a long list, only an evenly spaced sample is searched for."""
    # Read through SQLite, because opening and closing the file here would drop the locks of this process.
    pages = connection.serialize()
    step = max(1, len(erased_seeds) // SEARCHED_SEEDS_MAX)
    return any(seed in pages for seed in erased_seeds[::step])


def _check_file(path: Path, make: bool) -> None:
    if make:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with contextlib.suppress(FileExistsError):
            os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    try:
        mode = path.stat().st_mode
    except OSError as error:
        raise BadInput(
            f"there is no key store `{path}` ({error.strerror}); restore it with `sluicegate restore`"
        ) from None
    if mode & 0o077:
        raise BadInput(
            f"key store `{path}` can be read by other users; "
            f"run `chmod 600 {shlex.quote(str(path))}` and find out who has read it"
        )
