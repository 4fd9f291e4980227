"""Write and read a tenant's ClickHouse tables over HTTP, on a server or in the embedded ClickHouse.

    store = AuditStore(dsn, "sluicegate")
    store.prepare(build_ddl("sluicegate"))            # create the tables and views
    store.insert_missing(table, names, columns)       # the projector writes a batch
    store.read("SELECT count() FROM jobs").rows       # an auditor reads, after `query.py` has checked the SQL

A tenant has two databases: one with the views for auditors, and one with the tables of events. Writing uses the driver
clickhouse-connect. Reading sends each query as a separate read-only request with fixed limits, so that no query can
change the settings of another.
"""

from __future__ import annotations

import contextlib
import json
import logging
import re
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from http import HTTPStatus
from itertools import compress
from typing import Any, Final, Self, cast
from urllib.parse import urlencode

import msgspec
import urllib3
from clickhouse_connect.datatypes.base import ClickHouseType
from clickhouse_connect.driver.binding import bind_query
from clickhouse_connect.driver.exceptions import ClickHouseError
from clickhouse_connect.driver.httpclient import HttpClient

from sluicegate.outbound.clickhouse import connect_clickhouse
from sluicegate.processors.clickhouse.job_updates import JobUpdater
from sluicegate.processors.clickhouse.tables import (
    EVENTS,
    JOB_STATES,
    LOG_ENDS,
    LOG_WRITERS,
    PARTITION_TOTALS,
    PARTITION_TOTALS_SQL,
    PERMANENT_TOPICS,
    get_tables,
    list_indices,
    quote_string,
    render_column,
)
from sluicegate.schemas.errors import BadInput, DamagedState, SluicegateError, Unavailable
from sluicegate.streams.contract.topics import DEFAULT_TENANT
from sluicegate.text.urls import mask_passwords, mask_url

log = logging.getLogger(__name__)

RAW_SUFFIX: Final = "_raw"
"""The database of events has the name of the database of views, plus this suffix."""
CREATE_VIEW: Final = "CREATE OR REPLACE VIEW"
QUERY_SEC_MAX: Final = 10
QUERY_ROWS_MAX: Final = 10_000
EXPORT_ROWS_MAX: Final = 1_000_000
"""The most rows in a result for ClickHouse's own clients."""
RESULT_BYTES_MAX: Final = 64 * 1024 * 1024
RESPONSE_BYTES_MAX: Final = 4 * RESULT_BYTES_MAX
"""Larger than `RESULT_BYTES_MAX`, because a format such as JSON needs more bytes than the result has in ClickHouse."""
RESPONSE_SEC_MAX: Final = 30.0
READER_MEMORY_BYTES_MAX: Final = 1024 * 1024 * 1024
READERS: Final = 3
"""Number of queries that can run at the same time, so that a long one does not block the others."""

WRITE_SETTINGS: Final = {"max_threads": 1, "max_insert_threads": 1, "async_insert": 0}
"""One insert makes one part, in order, and is complete when it returns. Resuming after a crash depends on that."""
REPLICA_SEC_MAX: Final = 60
SERVER_SETTINGS: Final = {
    "insert_quorum": "auto",  # most replicas have a row before the projector continues
    "insert_quorum_timeout": REPLICA_SEC_MAX * 1000,
    "receive_timeout": REPLICA_SEC_MAX,
    "distributed_ddl_task_timeout": REPLICA_SEC_MAX,
    "distributed_ddl_output_mode": "none_only_active",  # a replica that is down does not hold up a start
    # A statement names each of its partitions, so the default limits of the parser end at about 200 partitions.
    "max_query_size": 16 * 1024 * 1024,
    "max_ast_elements": 2_000_000,
    "max_expanded_ast_elements": 8_000_000,
}
"""For the writer. The first ones matter only for replicated tables."""
GRACE_DAYS: Final = 2
"""Rows are deleted at midnight, one to two days after the retention ends.

This margin ensures that a job's start within the retention still has the row of its grant.
"""
READ_SETTINGS: Final = {
    "max_threads": 1,
    "max_block_size": 4_096,  # ClickHouse checks the time limit only between blocks
    "function_range_max_elements_in_block": 1_000_000,
    "max_execution_time": QUERY_SEC_MAX,
    "timeout_overflow_mode": "throw",
    "max_result_rows": EXPORT_ROWS_MAX,
    "max_result_bytes": RESULT_BYTES_MAX,
    "result_overflow_mode": "throw",
    "max_memory_usage": READER_MEMORY_BYTES_MAX,
    "max_ast_depth": 200,
    "max_ast_elements": 5_000,
    "allow_introspection_functions": 0,
    "wait_end_of_query": 1,  # so that a query that fails gives an error, and never a part of its result
    "readonly": 1,
}
SPILL_BYTES: Final = READER_MEMORY_BYTES_MAX // 4
SPILL_SETTINGS: Final = {
    "max_bytes_before_external_group_by": SPILL_BYTES,
    "max_bytes_before_external_sort": SPILL_BYTES,
    "max_bytes_before_external_join": SPILL_BYTES,
    "max_temporary_data_on_disk_size_for_query": 2 * READER_MEMORY_BYTES_MAX,
}
"""With these settings, a query over a long history continues in temporary files instead of running out of memory."""
_TUNING_SETTINGS: Final = {
    **SPILL_SETTINGS,
    "enable_join_runtime_filters_index_analysis": 1,  # `job_timeline` then finds a job's verdicts through an index
}
"""Further settings for readers. Older servers lack some of them, and get only those that they know."""
_JSON_SETTINGS: Final = {
    "default_format": "JSONCompact",
    "date_time_output_format": "iso",
    "output_format_json_quote_64bit_integers": 0,
    "http_write_exception_in_output_format": 0,
}
ERROR_HEADER: Final = "X-ClickHouse-Exception-Code"
_LOGIN_ERRORS: Final = ("194", "516")
_READ_ERRORS: Final = frozenset(
    map(str, (27, 32, 33, 39, 40, 49, 74, 89, 107, 117, 128, 131, 226, 228, 246, 271, 432, 1001))
)
"""The error codes that a damaged file can cause. A query can cause some of them too, so they only trigger a check."""
_SESSION_NOT_FOUND: Final = "372"
_SESSION_IS_LOCKED: Final = "373"
SESSION_IDLE_SEC_MAX: Final = 3_600
"""ClickHouse closes a session that is unused for this long. By default it allows no more."""
RESUME_OFFSETS: Final = 10_000
"""How many offsets before a partition's recorded progress the search for its last row begins."""
_CONDITIONS_MAX: Final = 500
"""How many partitions one query names. ClickHouse limits the size of a query."""
PartitionId = tuple[str, int]
"""A logical topic and a partition."""


class QueryFailed(SluicegateError):
    """ClickHouse refused or stopped a query. The message is that of ClickHouse, shortened."""


class Fenced(SluicegateError):
    """ClickHouse refused an insert, because this store's session was closed. See `fence.py`."""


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


class HttpAnswer(msgspec.Struct, frozen=True):
    """A response of ClickHouse as it came, also if it is compressed or an error."""

    status: int
    headers: Mapping[str, str]
    content: bytes


class _RetryUnlessTimedOut(urllib3.Retry):
    """Sends a query again if the server has closed an idle connection, but not one that may still be running."""

    def increment(self, *args: Any, **kwargs: Any) -> Self:
        if isinstance(error := kwargs.get("error"), urllib3.exceptions.ReadTimeoutError):
            raise error
        return super().increment(*args, **kwargs)


def _shorten_error(error: Exception | str) -> str:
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
_DEFINITIONS: Final = "SELECT name, create_table_query FROM system.tables WHERE database = {database:String}"
_ENGINES: Final = "SELECT name, engine_full FROM system.tables WHERE database = {database:String}"


class AuditStore:
    """The tables of one tenant. One thread may write; any thread may read, `READERS` at a time."""

    def __init__(self, dsn: str, database: str, on_overrun: Callable[[], object] = lambda: None) -> None:
        """Connect to ClickHouse; ``database`` need not exist yet. Raises Unavailable.

        ``on_overrun`` is called if a query has no answer after `RESPONSE_SEC_MAX`, long after ClickHouse should have
        stopped it. Such a query may run until ClickHouse is restarted.
        """
        self.dsn, self._on_overrun = dsn, on_overrun
        self.database, self.raw_database = database, database + RAW_SUFFIX
        try:
            client = connect_clickhouse(dsn, settings=dict(SERVER_SETTINGS), autogenerate_session_id=False)
        except Exception as error:  # noqa: BLE001  # the driver raises many kinds of errors; all mean the same here
            raise self._build_outage_error(error) from None
        self._writer = cast(HttpClient, client)
        self._tuning = {name: value for name, value in _TUNING_SETTINGS.items() if name in client.server_settings}
        self._jobs = JobUpdater(self._writer, self.raw_database, WRITE_SETTINGS)
        self._retention_days = 0
        self._session: dict[str, str | int] = {}
        self._types: dict[tuple[str, ...], Sequence[ClickHouseType]] = {}
        """Column types by table and column names. Asking for them takes a fifth of the time of a small insert."""
        self._readers = threading.Semaphore(READERS)
        self.find_damage: Callable[[], str] = str
        """Checks the files after an error, and describes the damage. The default, for a server, finds nothing."""
        self._damage = ""

    def check_files(self) -> None:
        """Call `find_damage`, unless damage is known already. Raises DamagedState."""
        self._damage = self._damage or self.find_damage()
        self.raise_if_damaged()

    @property
    def is_damaged(self) -> bool:
        """Whether any thread has found damage."""
        return bool(self._damage)

    def raise_if_damaged(self) -> None:
        """Raise DamagedState if any thread has found damage."""
        if self._damage:
            raise DamagedState(f"ClickHouse is being rebuilt from the log, because {self._damage}; try again later")

    def list_data_tables(self) -> list[str]:
        """The tables with rows of their own, as they are written in SQL."""
        sql = "SELECT database, name FROM system.tables WHERE engine LIKE '%MergeTree'"
        return [f"`{database}`.`{name}`" for database, name in self._writer.query(sql).result_rows]

    def has_broken_parts(self, table: str) -> bool:
        """Read all of a table, and compare it with its checksums. It needs the right `CHECK`."""
        try:
            return not self._writer.command(f"CHECK TABLE {table} SETTINGS check_query_single_value_result = 1")
        except ClickHouseError as error:
            if (code := re.search(r"Code: (\d+)", str(error))) and code[1] in _READ_ERRORS:
                return True
            raise

    def _build_outage_error(self, cause: Exception | str) -> Unavailable:
        address = self.dsn.partition("?proxy_path=")[0]  # the path of the embedded ClickHouse is a secret
        advice = "check that it runs, and `clickhouse_dsn`"
        return Unavailable(f"ClickHouse does not answer at `{mask_url(address)}` ({self._mask_error(cause)}); {advice}")

    def _mask_error(self, cause: Exception | str) -> str:
        return re.sub(r"(url: |https?://[^/\s]+)/\S*", r"\1", mask_passwords(_shorten_error(cause), self.dsn))

    @contextlib.contextmanager
    def explain_failures(self) -> Iterator[None]:
        """Turn the errors of the driver into Unavailable."""
        try:
            yield
        except ClickHouseError as error:
            self.check_files()
            raise self._build_outage_error(error) from None

    def check_rights(self) -> None:
        """Raise BadInput if the user may read the whole server. Auditors' queries run as this user."""
        if self._writer.command("CHECK GRANT SELECT ON *.*"):
            raise BadInput(
                "the user in `clickhouse_dsn` may read every database, and auditors' queries would too; "
                "name a user for this tenant alone, and make it with `sluicegate clickhouse plan`"
            )

    def prepare(self, ddl: Sequence[str]) -> None:
        """Create database, tables and views with the given statements; idempotent. Raises Unavailable.

        In the database of an earlier version, this first fills `job_states`, which takes long if there are many jobs.
        """
        views = [statement for statement in ddl if statement.startswith(CREATE_VIEW)]
        try:
            self._add_columns()
            for statement in ddl:
                if statement not in views:
                    self._writer.command(statement)
            # Until the table is complete, auditors keep the earlier version's views, which do not read it.
            if views and self._jobs.find_gaps():
                self._sync_replica()
                self._jobs.catch_up()
            for statement in views:
                self._writer.command(statement)
        except ClickHouseError as error:
            self.check_files()
            raise Unavailable(
                f"ClickHouse does not make the tables of `{self.database}` ({_shorten_error(error)}); "
                "on a server, its administrator first runs what `sluicegate clickhouse plan` prints"
            ) from None
        try:
            self._add_indices()
        except ClickHouseError as error:
            self.check_files()
            log.warning(
                "searches by id are slow, because ClickHouse does not add an index (%s); on a server, have its "
                "administrator run what `sluicegate clickhouse plan` prints, and restart the projector",
                self._mask_error(error),
            )

    def _add_indices(self) -> None:
        """Give tables of an earlier version the new indices. ClickHouse indexes their old rows in the background."""
        parameters = {"database": self.raw_database}
        definitions = {row[0]: row[1] for row in self._writer.query(_DEFINITIONS, parameters=parameters).result_rows}
        own_tables = {EVENTS, *(table.name for table in get_tables().values())}
        for table, columns in self._writer.query(_COLUMNS, parameters=parameters).result_rows:
            alter = f"ALTER TABLE `{self.raw_database}`.`{table}`"
            for name, definition in list_indices(table, columns if table in own_tables else ()).items():
                if f"INDEX {name} " not in definitions[table]:
                    # Two statements, for replicated databases. After a crash between them, merges index the rows.
                    self._writer.command(f"{alter} ADD INDEX IF NOT EXISTS `{name}` {definition}")
                    self._writer.command(f"{alter} MATERIALIZE INDEX `{name}`")
            if table == EVENTS and f"PROJECTION {PARTITION_TOTALS}" not in definitions[table]:
                self._writer.command(f"{alter} ADD PROJECTION IF NOT EXISTS {PARTITION_TOTALS} {PARTITION_TOTALS_SQL}")
                self._writer.command(f"{alter} MATERIALIZE PROJECTION {PARTITION_TOTALS}")

    def _add_columns(self) -> None:
        """Give tables of an earlier version the columns of new fields."""
        rows = self._writer.query(_COLUMNS, parameters={"database": self.raw_database}).result_rows
        columns_by_table = {str(table): set(names) for table, names in rows}
        for table in get_tables().values():
            existing = columns_by_table.get(table.name)
            missing = [column for column in table.columns if existing is not None and column.name not in existing]
            if missing:
                added = ", ".join(
                    [f"ADD COLUMN {render_column(column.name, column.type, column.doc)}" for column in missing]
                )
                self._writer.command(f"ALTER TABLE `{self.raw_database}`.`{table.name}` {added}")

    def set_retention(self, days: int) -> None:
        """Let ClickHouse delete rows that are older than ``days``; 0 keeps all. Only what differs is changed."""
        self._retention_days = days
        engines = self._read_engines()
        column_prefixes = {EVENTS: "", **{typed_table.name: "log_" for typed_table in get_tables().values()}}
        for table, prefix in (*column_prefixes.items(), (JOB_STATES, "log_")):
            ttl_prefix = f"TTL toStartOfDay({prefix}timestamp) + toIntervalDay"
            ttl = f"{ttl_prefix}({days + GRACE_DAYS})"
            alter = f"ALTER TABLE `{self.raw_database}`.`{table}`"
            if days and ttl not in engines[table]:
                exception = "" if table == JOB_STATES else f" WHERE {prefix}topic NOT IN {PERMANENT_TOPICS}"
                self._writer.command(f"{alter} MODIFY {ttl}{exception}")
            elif not days and ttl_prefix in engines[table]:
                self._writer.command(f"{alter} REMOVE TTL")

    def _read_engines(self) -> dict[str, str]:
        result = self._writer.query(_ENGINES, parameters={"database": self.raw_database})
        return {str(table): str(engine) for table, engine in result.result_rows}

    def _sync_replica(self) -> None:
        """Wait until this replica has all rows of the others; otherwise the projector would write them again."""
        try:
            for table, engine in self._read_engines().items():
                if engine.startswith("Replicated"):
                    self._writer.command(f"SYSTEM SYNC REPLICA `{self.raw_database}`.`{table}` LIGHTWEIGHT")
        except ClickHouseError as error:
            raise Unavailable(
                f"ClickHouse cannot tell that it has all rows ({self._mask_error(error)}); "
                "look at `system.replicas`, or name another replica in `clickhouse_dsn`"
            ) from None

    def _read_end_offsets(self, table: str, end: str, where: str = "1") -> dict[PartitionId, int]:
        source = f"`{self.raw_database}`.`{table}`"
        sql = f"SELECT topic, partition, {end} FROM {source} WHERE {where} GROUP BY topic, partition"
        return {
            (str(topic), int(partition)): int(offset)
            for topic, partition, offset in self._writer.query(sql).result_rows
        }

    def insert(self, table: str, names: Sequence[str], columns: Sequence[Sequence[Any]]) -> None:
        """Write rows, column by column, as one part.

        After an error the outcome is unknown: call `find_resume_point` first. Raises Fenced if the store has a session,
        and that was closed.
        """
        key = (table, *names)
        settings = WRITE_SETTINGS | self._session
        data = list(columns)
        try:
            context = self._writer.create_insert_context(
                table, names, self.raw_database, self._types.get(key), column_oriented=True, settings=settings
            )
            self._types[key] = context.column_types
            self._writer.insert(data=data, context=context)
        except ClickHouseError as error:
            if (code := re.search(r"Code: (\d+)", str(error))) and code[1] in (_SESSION_NOT_FOUND, _SESSION_IS_LOCKED):
                raise Fenced("ClickHouse has closed the session of this projector") from None
            raise
        data.clear()  # the context refers to itself, so it would keep the rows until a full garbage collection

    def insert_missing(self, table: str, names: Sequence[str], columns: Sequence[Sequence[Any]]) -> None:
        """Like `insert`, but skip the rows that the table already has.

        The first three columns must be the topic, the partition and the offset, which identify a row. Before
        rows go into `events`, their records are added to `job_states`, so the other tables must have them by then.
        """
        if table == EVENTS:
            self._jobs.add_batch(names, columns)
        offsets: dict[PartitionId, list[int]] = {}
        positions = list(zip(*columns[:3], strict=True))
        for topic, partition, offset in positions:
            offsets.setdefault((topic, partition), []).append(offset)
        ranges = " OR ".join(
            f"({names[0]} = {quote_string(topic)} AND {names[1]} = {partition} "
            f"AND {names[2]} BETWEEN {min(at)} AND {max(at)})"
            for (topic, partition), at in offsets.items()
        )
        answer = self._writer.query(
            f"SELECT {', '.join(names[:3])} FROM `{self.raw_database}`.`{table}` WHERE {ranges}"
        )
        stored = {tuple(row) for row in answer.result_rows}
        if stored:
            missing = [position not in stored for position in positions]
            columns = [list(compress(column, missing)) for column in columns]
        if columns[0]:
            self.insert(table, names, columns)

    def list_nonempty_tables(self) -> set[str]:
        """The names of the tables that have rows."""
        result = self._writer.query(_NONEMPTY_TABLES, parameters={"database": self.raw_database})
        return {str(name) for (name,) in result.result_rows}

    def find_resume_point(self, partitions: Collection[PartitionId] | None = None) -> dict[PartitionId, int]:
        """Return the next offset to read for each partition, according to `events`. One without rows may be missing.

        With ``partitions``, only their newest rows are read, so the time does not grow with the table. After a crash,
        the typed tables may have later rows. Raises Unavailable on a replica that cannot catch up with the others.
        """
        self._sync_replica()
        self._jobs.catch_up()  # a projector of an earlier version may have written since `prepare`
        progress = self.read_progress()
        if partitions is None:
            next_offsets = self._read_end_offsets(EVENTS, "max(offset) + 1")
        else:
            next_offsets = self._find_last_rows({at: progress.get(at, 0) - RESUME_OFFSETS for at in partitions})
            next_offsets |= self._find_last_rows({at: 0 for at in partitions if at not in next_offsets})
        if self._retention_days:  # the retention may have deleted all rows of a quiet partition
            next_offsets = progress | next_offsets
        return next_offsets

    def _find_last_rows(self, since: Mapping[PartitionId, int]) -> dict[PartitionId, int]:
        """Return the offset after the last row of each partition that has a row at or after its offset in ``since``."""
        conditions = [
            f"(topic = {quote_string(topic)} AND partition = {partition} AND offset >= {offset})"
            for (topic, partition), offset in since.items()
        ]
        next_offsets: dict[PartitionId, int] = {}
        for first in range(0, len(conditions), _CONDITIONS_MAX):
            where = " OR ".join(conditions[first : first + _CONDITIONS_MAX])
            next_offsets |= self._read_end_offsets(EVENTS, "max(offset) + 1", where)
        return next_offsets

    def read_progress(self) -> dict[PartitionId, int]:
        """Return how far each partition is copied, as its owner last recorded it."""
        return self._read_end_offsets(LOG_ENDS, "max(projected_to)")

    def read_last_measured_ms(self) -> int:
        """Return the latest time at which any projector recorded its progress, in ms since the epoch; 0 if none did."""
        sql = f"SELECT toUnixTimestamp64Milli(max(measured_at)) FROM `{self.raw_database}`.`{LOG_ENDS}`"
        return int(self._writer.query(sql).result_rows[0][0])

    def list_granted_after(self, partition: int, after_ms: int) -> list[tuple[str, str]]:
        """Return the agent and the id of each job whose grant was appended to a partition after this time."""
        sql = (
            f"SELECT DISTINCT agent_id, job_id FROM `{self.raw_database}`.granted "
            f"WHERE log_partition = {partition:d} AND toUnixTimestamp64Milli(log_timestamp) > {after_ms:d}"
        )
        return [(agent_id, job_id) for agent_id, job_id in self._writer.query(sql).result_rows]

    def open_session(self, session: str) -> None:
        """Open an HTTP session with a new id. From now on, an insert succeeds only while that session exists."""
        options: dict[str, str | int] = {"session_id": session, "session_timeout": SESSION_IDLE_SEC_MAX}
        self._writer.command("SELECT 1", settings=options)
        self._session = options | {"session_check": 1}

    def list_sessions(self, numbers: Collection[int]) -> list[str]:
        """Return the sessions that may still write any of these partition numbers."""
        self._sync_replica()
        sql = (
            f"SELECT session FROM `{self.raw_database}`.`{LOG_WRITERS}` GROUP BY session "
            f"HAVING max(hasAny(numbers, {sorted(numbers)})) AND NOT max(is_closed)"
        )
        return [str(session) for (session,) in self._writer.query(sql).result_rows]

    def close_session(self, session: str) -> bool:
        """Ask ClickHouse to close a session, and return whether it was gone already. Raises Unavailable.

        ClickHouse does not close a session in which a request is running, so call this until it returns True.
        """
        answer = self.send("SELECT 1", {"session_id": session, "session_check": 1, "close_session": 1})
        code = answer.headers.get(ERROR_HEADER)
        if code not in (None, _SESSION_NOT_FOUND, _SESSION_IS_LOCKED):
            raise self._build_outage_error(answer.content.decode(errors="replace"))
        return code == _SESSION_NOT_FOUND

    def read_identity(self) -> list[tuple[str, str]]:
        """The (cluster id, tenant) pairs of the log in this database; one, or none yet."""
        rows = self._writer.query(
            f"SELECT DISTINCT cluster_id, tenant FROM `{self.raw_database}`.log_identity"
        ).result_rows
        return [(str(cluster), str(tenant)) for cluster, tenant in rows]

    def explain_ast(self, sql: str, options: Mapping[str, str]) -> list[str]:
        """Return the syntax tree of a SELECT, with one node per line. Raises QueryFailed for a syntax error.

        ``options`` hold the query's parameters, as in ClickHouse's URLs. ClickHouse parses a final FORMAT clause as
        part of the SELECT.
        """
        return [str(row[0]) for row in self._fetch_json(f"EXPLAIN AST {sql}", options)["data"]]

    def read(self, sql: str, parameters: Mapping[str, Any] | None = None, *, raw: bool = False) -> QueryResult:
        """Run a SELECT, for at most `QUERY_SEC_MAX` seconds and `QUERY_ROWS_MAX` rows.

        ``sql`` must have been checked. With ``raw``, plain names mean the tables of events. Raises QueryFailed.
        """
        options = {"database": self.raw_database if raw else self.database, "limit": QUERY_ROWS_MAX + 1}
        bound_parameters = bind_query(sql, dict(parameters))[1] if parameters else {}
        result = self._fetch_json(sql, options | bound_parameters)
        rows = result["data"]
        names = [column["name"] for column in result["meta"]]
        types = [column["type"] for column in result["meta"]]
        return QueryResult(names, types, rows[:QUERY_ROWS_MAX], len(rows) > QUERY_ROWS_MAX)

    def _fetch_json(self, sql: str, options: Mapping[str, Any]) -> Any:
        answer = self.send(sql, {**options, **_JSON_SETTINGS})
        if answer.status != HTTPStatus.OK:
            raise QueryFailed(_shorten_error(answer.content.decode(errors="replace")))
        if answer.headers.get("X-ClickHouse-Format") != _JSON_SETTINGS["default_format"]:
            raise QueryFailed("it cannot name this FORMAT here; remove it")
        return json.loads(answer.content)

    def send(self, sql: str, options: Mapping[str, Any], headers: Mapping[str, str] | None = None) -> HttpAnswer:
        """Send a query with `READ_SETTINGS`, and return ClickHouse's response. All arguments must have been checked.

        ``options`` are the parameters of its URL. Raises Unavailable if ClickHouse is down or busy, and QueryFailed if
        the response is too large or too late.
        """
        if not self._readers.acquire(timeout=QUERY_SEC_MAX):
            raise Unavailable(f"{READERS} long queries are already running; try again later")
        writer = self._writer
        try:
            with writer.http.request(
                "POST",
                f"{writer.url}/?{urlencode({**self._tuning, **READ_SETTINGS, **options})}",
                body=sql.encode(),
                headers={**writer.headers, "Accept-Encoding": "identity", **(headers or {})},
                timeout=RESPONSE_SEC_MAX,
                retries=_RetryUnlessTimedOut(1, allowed_methods=None),
                preload_content=False,
            ) as response:
                content = response.read(RESPONSE_BYTES_MAX + 1, decode_content=False)
        except urllib3.exceptions.ReadTimeoutError:
            self._on_overrun()
            raise QueryFailed(f"it did not end within {RESPONSE_SEC_MAX:g} s; ask for less data") from None
        except urllib3.exceptions.HTTPError as error:
            raise self._build_outage_error(error) from None
        finally:
            self._readers.release()
        code = response.headers.get(ERROR_HEADER)
        if code in _LOGIN_ERRORS or (code is None and response.status != HTTPStatus.OK):
            raise self._build_outage_error(f"status {response.status}, error {code}")
        if code in _READ_ERRORS:
            self.check_files()
        if len(content) > RESPONSE_BYTES_MAX:
            raise QueryFailed(f"the answer has more than {RESPONSE_BYTES_MAX} bytes; ask for less data")
        return HttpAnswer(response.status, response.headers, content)

    def close(self) -> None:
        """Close the connections."""
        self._writer.close()
