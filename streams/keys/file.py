"""Open the SQLite file of the key store, and make sure that an erased key leaves no trace in it.

An ordinary `DELETE` leaves the old bytes on disk, where somebody could recover an erased key. Three measures prevent
that:

- Each seed has one place in the file, which an erasure overwrites (`slots.py`).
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

from sluicegate.files.atomic import delete_file, make_folder, sync_descriptor, sync_path
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract.log_format import build_format_error
from sluicegate.streams.keys.database import COLUMNS, INDEXES
from sluicegate.streams.keys.slots import SEED_TABLES

BUSY_SEC_MAX: Final = 10
VERSION: Final = 3
_PRAGMAS: Final = (
    "secure_delete = ON",
    "journal_mode = PERSIST",
    "synchronous = EXTRA",
    "fullfsync = ON",
    "temp_store = MEMORY",
)
_AUTO_VACUUM: Final = "PRAGMA auto_vacuum = INCREMENTAL"
"""Lets `purge` drop free pages. It takes effect only before the first transaction of a file."""
_SCHEMA: Final = (
    """CREATE TABLE units(id INTEGER PRIMARY KEY, tenant TEXT NOT NULL, agent TEXT NOT NULL, month TEXT NOT NULL,
    created_at_ms INTEGER NOT NULL, state TEXT NOT NULL, UNIQUE(tenant, agent, month))""",
    *SEED_TABLES,
    # `class` NULL means both classes, `job` NULL the whole unit.
    """CREATE TABLE erased(unit INTEGER NOT NULL, class TEXT, job TEXT, reason TEXT NOT NULL, by_whom TEXT NOT NULL,
    at_ms INTEGER NOT NULL, is_logged INTEGER NOT NULL)""",
    "CREATE INDEX erased_of ON erased(unit, job)",
    "CREATE TABLE data_key(id INTEGER PRIMARY KEY, kms TEXT, encrypted BLOB)",
    """CREATE TABLE log_position(tenant TEXT PRIMARY KEY, next_offset INTEGER NOT NULL, proof TEXT NOT NULL,
    erased_offset INTEGER NOT NULL)""",
    *INDEXES,
    f"PRAGMA user_version = {VERSION}",
)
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

    def purge(self, connection: FileConnection) -> None:
        """As `Database.purge`."""
        # A rollback does not restore free pages, so they could keep seeds from a transaction that was interrupted.
        if connection.query("PRAGMA freelist_count") != [(0,)]:
            try:
                connection.executescript("PRAGMA incremental_vacuum")
            finally:
                self.wipe_journal(connection)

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
            delete_file(self.path, missing_ok=True)

    @contextlib.contextmanager
    def translate_errors(self) -> Iterator[None]:
        """Turn errors of SQLite and of the file into Unavailable, so that a step does not blame its input."""
        try:
            yield
        except (sqlite3.OperationalError, OSError) as error:
            self.close()  # the file may have been replaced by a backup
            raise Unavailable(f"key store `{self.path}` is not available ({error}); try again") from None
        except sqlite3.DatabaseError as error:
            raise Unavailable(f"key store `{self.path}` is damaged ({error}); restore it from a backup") from None

    def _connect(self) -> FileConnection:
        _check_file(self.path, self._may_create)
        connection = _open(f"{self.path.absolute().as_uri()}?mode=rw")
        try:
            for pragma in _PRAGMAS:
                connection.execute(f"PRAGMA {pragma}").fetchall()
            if read_format(connection) == 0:
                connection.execute(_AUTO_VACUUM)
                with self.transaction(connection):
                    _create_tables(connection)
            self._check_version(connection)
            self._data_version = connection.execute("PRAGMA data_version").fetchone()[0]
            self.wipe_journal(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def _check_version(self, connection: sqlite3.Connection) -> None:
        version = read_format(connection)
        if version < VERSION:
            raise build_format_error(f"the key store `{self.path}`")
        if version > VERSION:
            raise Unavailable(
                f"`{self.path}` has format {version}, but this version reads {VERSION}; use the version that wrote it"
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
                sync_descriptor(file.fileno())
                self._journal.unlink()  # otherwise SQLite would check it on every read
        finally:
            connection.execute("ROLLBACK")


def read_format(connection: sqlite3.Connection) -> int:
    """The format of a store; 0 for an empty file."""
    return int(connection.execute("PRAGMA user_version").fetchone()[0])


def build_file(pages: Iterable[tuple[str, list[Any]]]) -> bytes:
    """Return the content of a store's file. Each page is the name of a table and some of its rows."""
    with contextlib.closing(_open(":memory:")) as connection:
        connection.execute(_AUTO_VACUUM)
        connection.execute("BEGIN")
        _create_tables(connection)
        for table, rows in pages:
            connection.insert(table, rows)
        connection.execute("COMMIT")
        return connection.serialize()


def _open(uri: str) -> FileConnection:
    return sqlite3.connect(
        uri, uri=True, timeout=BUSY_SEC_MAX, isolation_level=None, check_same_thread=False, factory=FileConnection
    )


def _create_tables(connection: FileConnection) -> None:
    """Create the tables, unless another process has done that just before the caller's transaction."""
    if read_format(connection) == 0:
        for statement in _SCHEMA:
            connection.execute(statement)


def _check_file(path: Path, make: bool) -> None:
    if make:
        make_folder(path.parent)
        with contextlib.suppress(FileExistsError):
            os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
            sync_path(path.parent)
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
