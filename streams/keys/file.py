"""Open the SQLite file of the key store, and make sure that an erased key leaves no trace in it.

An ordinary `DELETE` leaves the old bytes on disk, where somebody could recover an erased key. Three measures prevent
that:

- ``secure_delete`` overwrites deleted data with zeros. After an erasure, the file is also searched for the erased
  bytes, and rebuilt if they are still there.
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
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from sluicegate.schemas.errors import BadInput, InvariantBroken, Unavailable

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


class KeyFile:
    """The database. It is opened at the first use, and again in a forked process.

    For one thread at a time. Raises BadInput if it is missing (unless ``make``) or if other users can read it.
    """

    def __init__(self, path: Path, *, make: bool) -> None:
        self.path, self._may_create = path, make
        self._journal = path.with_name(f"{path.name}-journal")
        self._pid_and_connection: tuple[int, sqlite3.Connection] | None = None
        self._inherited: list[sqlite3.Connection] = []

    def close(self) -> None:
        """Close the file; the next use opens it again."""
        if self._pid_and_connection is not None and self._pid_and_connection[0] == os.getpid():
            self._pid_and_connection[1].close()
        self._pid_and_connection = None

    def get_connection(self) -> sqlite3.Connection:
        """Return this process's connection. If it is a new object, the caller must drop everything it has cached."""
        if self._pid_and_connection is not None and self._pid_and_connection[0] != os.getpid():
            # Keep the inherited connection open, because SQLite does not allow closing it after a fork.
            self._inherited.append(self._pid_and_connection[1])
            self._pid_and_connection = None
        if self._pid_and_connection is None:
            self._pid_and_connection = os.getpid(), self._connect()
        return self._pid_and_connection[1]

    @contextlib.contextmanager
    def transaction(self, connection: sqlite3.Connection) -> Iterator[None]:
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

    def purge(self, connection: sqlite3.Connection, erased_seeds: Sequence[bytes]) -> None:
        """Search the file for erased bytes, and rebuild it if they are found. Raises InvariantBroken if they remain."""
        if not _contains_any(connection, erased_seeds):
            return
        try:
            connection.execute("VACUUM")
        finally:
            self.wipe_journal(connection)
        if _contains_any(connection, erased_seeds):
            raise InvariantBroken(f"`{self.path}` still contains bytes of an erased key; keep the file private")

    @contextlib.contextmanager
    def translate_errors(self) -> Iterator[None]:
        """Turn errors of SQLite and of the file into Unavailable, so that a step does not blame its input."""
        try:
            yield
        except (sqlite3.OperationalError, OSError) as error:
            raise Unavailable(f"key store `{self.path}` is not available ({error}); try again") from None
        except sqlite3.DatabaseError as error:
            raise Unavailable(f"key store `{self.path}` is damaged ({error}); restore it from a backup") from None

    def _connect(self) -> sqlite3.Connection:
        _check_file(self.path, self._may_create)
        uri = f"{self.path.absolute().as_uri()}?mode=rw"
        connection = sqlite3.connect(uri, uri=True, timeout=BUSY_SEC_MAX, isolation_level=None, check_same_thread=False)
        try:
            for pragma in _PRAGMAS:
                connection.execute(f"PRAGMA {pragma}").fetchall()
            if read_format(connection) == 0:
                with self.transaction(connection):
                    if read_format(connection) == 0:  # no other process was faster
                        for statement in _SCHEMA:
                            connection.execute(statement)
            self._check_version(connection)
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
