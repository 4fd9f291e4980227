"""Writes and reads the ClickHouse tables, with clickhouse-connect.

``chdb:///path`` opens ClickHouse embedded in this process (one process for each path, one path for each process); any
other DSN is a server. Reading uses its own read-only connections, so that no query can change the state of the writer.
"""

from __future__ import annotations

import contextlib
import json
import queue
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from itertools import compress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import clickhouse_connect
import msgspec
from clickhouse_connect.datatypes.base import ClickHouseType
from clickhouse_connect.driver.client import Client
from clickhouse_connect.driver.exceptions import ClickHouseError

from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.schemas.urls import mask_passwords, mask_url
from sluicegate.streams.contract.native_paths import is_plain_path, make_plain_path
from sluicegate.streams.contract.topics import DEFAULT_TENANT
from sluicegate.streams.log.tables import EVENTS, LOG_ENDS, PERMANENT_TOPICS, get_tables, quote_string, render_column

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

EMBEDDED: Final = "chdb://"
QUERY_SEC_MAX: Final = 10
QUERY_ROWS_MAX: Final = 10_000
RESULT_BYTES_MAX: Final = 64 * 1024 * 1024
READER_MEMORY_BYTES_MAX: Final = 1024 * 1024 * 1024
READERS: Final = 3
"""Number of queries that can run at the same time, so that a long one does not block the others."""

EMBEDDED_OPTIONS: Final = {
    "background_processing_pool_task_sleep_seconds_when_no_work_multiplier": 4,
    "background_streaming_processing_pool_task_sleep_seconds_when_no_work_multiplier": 4,
}
"""Each table looks for background work, and waits longer each time it finds none; an insert wakes it. With the default
factor of 1.1 our tables take 2 % of a core for minutes."""
WRITE_SETTINGS: Final = {"max_threads": 1, "max_insert_threads": 1, "async_insert": 0}
"""One insert makes one part, in order, and is complete when it returns. Resuming after a crash depends on that."""
REPLICA_SEC_MAX: Final = 60
SERVER_SETTINGS: Final = {
    "insert_quorum": "auto",  # most replicas have a row before the projector continues
    "insert_quorum_timeout": REPLICA_SEC_MAX * 1000,
    "receive_timeout": REPLICA_SEC_MAX,
    "distributed_ddl_task_timeout": REPLICA_SEC_MAX,
    "distributed_ddl_output_mode": "none_only_active",  # a replica that is down does not hold up a start
}
"""For the writer on a server; they matter only for replicated tables."""
GRACE_DAYS: Final = 2
"""Rows are deleted at midnight, one to two days after the retention, so a retained job start still has its grant."""
READ_SETTINGS: Final = {
    "max_threads": 1,
    "max_block_size": 4_096,  # ClickHouse checks the time limit only between blocks
    "function_range_max_elements_in_block": 1_000_000,
    "max_execution_time": QUERY_SEC_MAX,
    "timeout_overflow_mode": "throw",
    "max_result_rows": QUERY_ROWS_MAX + 1,
    "max_result_bytes": RESULT_BYTES_MAX,
    "result_overflow_mode": "throw",
    "max_memory_usage": READER_MEMORY_BYTES_MAX,
    "max_ast_depth": 200,
    "max_ast_elements": 5_000,
    "date_time_output_format": "iso",
    "output_format_json_quote_64bit_integers": 0,
    "allow_introspection_functions": 0,
    "readonly": 1,  # must be last, because after it no setting can be changed
}
PartitionId = tuple[str, int]
"""A logical topic and a partition."""


class QueryFailed(SluicegateError):
    """ClickHouse refused or stopped a query. The message is that of ClickHouse, shortened."""


class QueryResult(msgspec.Struct, frozen=True):
    """The rows of a query. ``truncated`` says that there were more than `QUERY_ROWS_MAX`.

    ``projected_to`` and ``behind`` say how recent they are, if a projector runs in the same process.
    """

    columns: list[str]
    types: list[str]
    rows: list[list[Any]]
    truncated: bool = False
    projected_to: str | None = None
    behind: int | None = None


def get_database_name(tenant: str) -> str:
    """The name of the database of a tenant. Raises BadInput for a tenant that cannot be in a name."""
    if not tenant.replace("-", "").replace("_", "").isalnum() or not tenant.isascii():
        raise BadInput(f"tenant `{tenant}` cannot be the name of a database; use letters, digits, `-` and `_`")
    return "sluicegate" if tenant == DEFAULT_TENANT else f"sluicegate_{tenant}"


def get_store_dsn(settings: Settings) -> str:
    """The server from the settings, or the embedded ClickHouse in the run folder."""
    return settings.clickhouse_dsn or f"{EMBEDDED}{(settings.run_dir / 'clickhouse').resolve()}"


def _shorten_error(error: Exception) -> str:
    """The message of ClickHouse in one short line."""
    text = " ".join(str(error).split())
    text = text.split(" (version ")[0].removeprefix("HTTPDriver for ")
    start = text.find("DB::Exception: ")
    while start >= 0:
        text = text[start + len("DB::Exception: ") :]
        start = text.find("DB::Exception: ")
    return text[:500]


_NONEMPTY_TABLES: Final = "SELECT name FROM system.tables WHERE database = {database:String} AND total_rows > 0"
_COLUMNS: Final = "SELECT table, groupArray(name) FROM system.columns WHERE database = {database:String} GROUP BY table"
_ENGINES: Final = "SELECT name, engine_full FROM system.tables WHERE database = {database:String}"
_STORE_ID: Final = f"SELECT uuid FROM system.tables WHERE database = {{database:String}} AND name = '{EVENTS}'"


class AuditStore:
    """The tables of one tenant. One thread may write; any thread may read, `READERS` at a time."""

    def __init__(self, dsn: str, database: str) -> None:
        """Connect to ClickHouse; ``database`` need not exist yet. Raises Unavailable."""
        self.dsn = dsn
        self.database = database
        if dsn.startswith(EMBEDDED):
            Path(dsn.removeprefix(EMBEDDED)).mkdir(mode=0o700, parents=True, exist_ok=True)
            # The driver inserts through temporary files, whose names ClickHouse reads as patterns.
            tempfile.tempdir = str(make_plain_path(Path(tempfile.gettempdir())))
        self._writer = self._connect({} if dsn.startswith(EMBEDDED) else SERVER_SETTINGS)
        self._retention_days = 0
        self._types: dict[tuple[str, ...], Sequence[ClickHouseType]] = {}
        """Column types by table and column names. Asking for them takes a fifth of the time of a small insert."""
        self._is_prepared = False
        self._readers: queue.LifoQueue[Client] = queue.LifoQueue()
        """Free connections for reading; each takes one query at a time."""

    def _connect(self, settings: Mapping[str, Any], database: str | None = None) -> Client:
        options: dict[str, Any] = {"dsn": self.dsn}
        if self.dsn.startswith(EMBEDDED):
            options["chdb_options"] = EMBEDDED_OPTIONS
            if (folder := Path(self.dsn.removeprefix(EMBEDDED))).is_absolute() and not is_plain_path(folder):
                # `file:` keeps the driver from resolving the name again.
                options |= {"dsn": None, "interface": "chdb", "path": f"file:{make_plain_path(folder)}"}
        try:
            return clickhouse_connect.get_client(database=database, settings=dict(settings), **options)
        except Exception as error:  # noqa: BLE001  # the driver raises many kinds of errors; all mean the same here
            cause = mask_passwords(_shorten_error(error), self.dsn)
            raise Unavailable(
                f"ClickHouse does not open at `{mask_url(self.dsn)}` ({cause}); "
                "only one process can open the embedded ClickHouse; a server must be running"
            ) from None

    def prepare(self, ddl: Sequence[str]) -> None:
        """Create database, tables and views with the given statements; idempotent. Raises Unavailable."""
        try:
            self._add_columns()
            for statement in ddl:
                self._writer.command(statement)
        except ClickHouseError as error:
            raise Unavailable(
                f"ClickHouse does not make the tables of `{self.database}` ({_shorten_error(error)}); "
                "on a server, its administrator first runs what `sluicegate clickhouse plan` prints"
            ) from None
        if not self._is_prepared:
            for _ in range(READERS):
                self._readers.put(self._connect(READ_SETTINGS, self.database))
            self._is_prepared = True

    def _add_columns(self) -> None:
        """Give tables of an earlier version the columns of new fields."""
        rows = self._writer.query(_COLUMNS, parameters={"database": self.database}).result_rows
        columns_by_table = {str(table): set(names) for table, names in rows}
        for table in get_tables().values():
            existing = columns_by_table.get(table.name)
            missing = [column for column in table.columns if existing is not None and column.name not in existing]
            if missing:
                added = ", ".join(
                    [f"ADD COLUMN {render_column(column.name, column.type, column.doc)}" for column in missing]
                )
                self._writer.command(f"ALTER TABLE `{self.database}`.`{table.name}` {added}")

    def set_retention(self, days: int) -> None:
        """Let ClickHouse delete rows that are older than ``days``; 0 keeps all. Only what differs is changed."""
        self._retention_days = days
        engines = self._read_engines()
        for table, prefix in {
            EVENTS: "",
            **{typed_table.name: "log_" for typed_table in get_tables().values()},
        }.items():
            ttl_prefix = f"TTL toStartOfDay({prefix}timestamp) + toIntervalDay"
            ttl = f"{ttl_prefix}({days + GRACE_DAYS})"
            alter = f"ALTER TABLE `{self.database}`.`{table}`"
            if days and ttl not in engines[table]:
                self._writer.command(f"{alter} MODIFY {ttl} WHERE {prefix}topic NOT IN {PERMANENT_TOPICS}")
            elif not days and ttl_prefix in engines[table]:
                self._writer.command(f"{alter} REMOVE TTL")

    def _read_engines(self) -> dict[str, str]:
        result = self._writer.query(_ENGINES, parameters={"database": self.database})
        return {str(table): str(engine) for table, engine in result.result_rows}

    def _sync_replica(self) -> None:
        """Wait until this replica has all rows of the others; otherwise the projector would write them again."""
        try:
            for table, engine in self._read_engines().items():
                if engine.startswith("Replicated"):
                    self._writer.command(f"SYSTEM SYNC REPLICA `{self.database}`.`{table}` LIGHTWEIGHT")
        except ClickHouseError as error:
            raise Unavailable(
                f"ClickHouse cannot tell that it has all rows ({_shorten_error(error)}); "
                "look at `system.replicas`, or name another replica in `clickhouse_dsn`"
            ) from None

    def _read_end_offsets(self, table: str, end: str) -> dict[PartitionId, int]:
        sql = f"SELECT topic, partition, max({end}) FROM `{self.database}`.`{table}` GROUP BY topic, partition"
        return {
            (str(topic), int(partition)): int(offset)
            for topic, partition, offset in self._writer.query(sql).result_rows
        }

    def insert(self, table: str, names: Sequence[str], columns: Sequence[Sequence[Any]]) -> None:
        """Write rows, column by column, as one part.

        After an error the outcome is unknown: call `find_resume_point` first.
        """
        key = (table, *names)
        context = self._writer.create_insert_context(
            table, names, self.database, self._types.get(key), column_oriented=True, settings=WRITE_SETTINGS
        )
        self._types[key] = context.column_types
        data = list(columns)
        self._writer.insert(data=data, context=context)
        data.clear()  # the context refers to itself, so it would keep the rows until a full garbage collection

    def insert_missing(self, table: str, names: Sequence[str], columns: Sequence[Sequence[Any]]) -> None:
        """As `insert`, without the rows that the table has. The first columns are topic, partition and offset."""
        offsets: dict[PartitionId, list[int]] = {}
        positions = list(zip(*columns[:3], strict=True))
        for topic, partition, offset in positions:
            offsets.setdefault((topic, partition), []).append(offset)
        ranges = " OR ".join(
            f"({names[0]} = {quote_string(topic)} AND {names[1]} = {partition} "
            f"AND {names[2]} BETWEEN {min(at)} AND {max(at)})"
            for (topic, partition), at in offsets.items()
        )
        answer = self._writer.query(f"SELECT {', '.join(names[:3])} FROM `{self.database}`.`{table}` WHERE {ranges}")
        stored = {tuple(row) for row in answer.result_rows}
        if stored:
            missing = [position not in stored for position in positions]
            columns = [list(compress(column, missing)) for column in columns]
        if columns[0]:
            self.insert(table, names, columns)

    def list_nonempty_tables(self) -> set[str]:
        """The names of the tables that have rows."""
        result = self._writer.query(_NONEMPTY_TABLES, parameters={"database": self.database})
        return {str(name) for (name,) in result.result_rows}

    def find_resume_point(self) -> dict[PartitionId, int]:
        """The next offset of each partition, by `events`. A crash can leave later rows in the typed tables.

        Raises Unavailable on a replica that cannot catch up with the others.
        """
        self._sync_replica()
        next_offsets = self._read_end_offsets(EVENTS, "offset + 1")
        if self._retention_days:  # a quiet partition may have no row left
            next_offsets = self._read_end_offsets(LOG_ENDS, "projected_to") | next_offsets
        return next_offsets

    def store_id(self) -> str:
        """Distinguishes this database from those of other servers; it is the same on all its replicas."""
        return str(self._writer.query(_STORE_ID, parameters={"database": self.database}).result_rows[0][0])

    def read_identity(self) -> list[tuple[str, str]]:
        """The (cluster id, tenant) pairs of the log in this database; one, or none yet."""
        rows = self._writer.query(f"SELECT DISTINCT cluster_id, tenant FROM `{self.database}`.log_identity").result_rows
        return [(str(cluster), str(tenant)) for cluster, tenant in rows]

    def query_system(self, sql: str) -> Sequence[Sequence[Any]]:
        """Run one of our own queries about ClickHouse itself, and return its rows."""
        with self._borrow_reader() as client:
            return client.query(sql).result_rows

    def explain_ast(self, sql: str) -> list[str]:
        """The syntax tree of a SELECT, one node a line. Raises QueryFailed for a syntax error."""
        with self._borrow_reader() as client:
            return [str(row[0]) for row in client.query(f"EXPLAIN AST {sql}").result_rows]

    def read(self, sql: str, parameters: Mapping[str, Any] | None = None) -> QueryResult:
        """Run a SELECT on a read-only connection, at most `QUERY_SEC_MAX` seconds and `QUERY_ROWS_MAX` rows.

        ``sql`` must have been checked. Raises QueryFailed.
        """
        with self._borrow_reader() as client:
            result = json.loads(client.raw_query(sql, parameters=dict(parameters or {}), fmt="JSONCompact"))
        rows = result["data"]
        names, types = [column["name"] for column in result["meta"]], [column["type"] for column in result["meta"]]
        return QueryResult(names, types, rows[:QUERY_ROWS_MAX], len(rows) > QUERY_ROWS_MAX)

    def read_as(self, format_name: str, sql: str, parameters: Mapping[str, Any] | None = None) -> bytes:
        """Like `read`, in a ClickHouse format. The caller limits the rows. Raises QueryFailed; no partial results."""
        with self._borrow_reader() as client:
            return client.raw_query(sql, parameters=dict(parameters or {}), fmt=format_name)

    @contextlib.contextmanager
    def _borrow_reader(self) -> Iterator[Client]:
        """A connection for one query. Raises Unavailable if all are busy for too long.

        After an error it is replaced, because an embedded connection can mix the failed result into the next one.
        """
        if not self._is_prepared:
            raise Unavailable("ClickHouse has no tables yet; wait for the projector to start")
        try:
            client = self._readers.get(timeout=QUERY_SEC_MAX)
        except queue.Empty:
            raise Unavailable(f"{READERS} long queries are already running; try again later") from None
        try:
            yield client
        except (ClickHouseError, ValueError) as error:
            client.close()
            client = self._connect(READ_SETTINGS, self.database)
            is_clickhouse_error = isinstance(error, ClickHouseError)
            message = (
                _shorten_error(error) if is_clickhouse_error else "ClickHouse stopped the query; ask for less data"
            )
            raise QueryFailed(message) from None
        finally:
            self._readers.put(client)

    def close(self) -> None:
        """Close all connections. Another process can then open the embedded ClickHouse."""
        if self._is_prepared:
            self._is_prepared = False
            for _ in range(READERS):
                self._readers.get().close()
        self._writer.close()
