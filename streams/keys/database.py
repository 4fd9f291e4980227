"""What the key store needs from a database, so that one implementation runs on SQLite and on PostgreSQL.

`store.py` writes SQL that both understand, with `?` for parameters. `file.py` provides SQLite, and `postgres.py`
provides PostgreSQL. Both have the tables in `COLUMNS`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final, Protocol

from sluicegate.schemas.errors import Unavailable

COLUMNS: Final = {
    "units": ("id", "tenant", "agent", "month", "created_at_ms", "state"),
    "seeds": ("unit", "class", "prefix", "seed"),
    "erased": ("unit", "class", "job", "reason", "by_whom", "at_ms", "is_logged"),
    "data_key": ("id", "kms", "encrypted"),
    "log_position": ("tenant", "next_offset", "proof", "erased_offset"),
}
"""The tables of a key store, and their columns."""
INDEXES: Final = (
    "CREATE INDEX units_by_state ON units(tenant, state, month)",
    "CREATE INDEX erased_unlogged ON erased(is_logged) WHERE is_logged = 0",
)
"""With these, the key service finds what is not in the log yet without reading the whole store."""


class BeingEncrypted(Unavailable):
    """Another process is encrypting the whole store. Until it has finished, the store can be read but not written."""


class Connection(Protocol):
    """An open connection. Outside a transaction, each statement sees everything that was committed before it."""

    def query(self, sql: str, *parameters: Any) -> list[Any]:
        """Run one statement, and return its rows."""
        ...

    def insert(self, table: str, rows: Iterable[Sequence[Any]]) -> None:
        """Add rows that have a value for each of the table's `COLUMNS`."""
        ...


class Database(Protocol):
    """The database of one key store. For one thread at a time, except `copy`."""

    @property
    def name(self) -> str:
        """Where the store is, for messages. It contains no password."""
        ...

    def get_connection(self) -> Any:
        """Return the `Connection`. It is a new object after the database was lost and reached again."""
        ...

    def transaction(self, connection: Any, *, encrypts: bool = False) -> AbstractContextManager[None]:
        """Run one write transaction. Only one runs at a time, across all processes.

        A transaction that ``encrypts`` the whole store takes long. Others may raise BeingEncrypted instead of waiting.
        """
        ...

    def translate_errors(self) -> AbstractContextManager[None]:
        """Turn the database's errors into Unavailable, so that a step does not blame its input."""
        ...

    def purge(self, connection: Any) -> None:
        """Remove what remains of deleted seeds from the disk, as far as the database allows."""
        ...

    def copy(self) -> bytes:
        """Return the whole store as an SQLite file, as it is between two transactions."""
        ...

    def close(self) -> None:
        """Close the connection; the next use opens a new one."""
        ...
