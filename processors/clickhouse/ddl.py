"""Build the SQL statements that create a tenant's ClickHouse tables and views.

A tenant has two databases. For the default tenant, they are:

    sluicegate        the views for auditors, such as `jobs` and `verdicts`
    sluicegate_raw    the table `events`, one table for each event class, `job_states`, and the views for details

The tables of events use the plain MergeTree engine or its replicated form. The projector never writes a record twice,
so ClickHouse does not have to remove duplicates and queries do not need FINAL.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from sluicegate.processors.clickhouse.job_table import JOB_COLUMNS, JOB_KEY, PACKED_FIELDS
from sluicegate.processors.clickhouse.store import CREATE_VIEW, RAW_SUFFIX
from sluicegate.processors.clickhouse.tables import (
    EVENT_COLUMNS,
    EVENTS,
    JOB_STATES,
    JOB_STATES_ENDS,
    LOG_ENDS,
    LOG_IDENTITY,
    LOG_WRITERS,
    PARTITION_TOTALS,
    PARTITION_TOTALS_SQL,
    POSITION_COLUMNS,
    Table,
    get_tables,
    list_indices,
    quote_string,
    render_column,
)
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS, DETAIL_VIEWS
from sluicegate.streams.contract.topics import TOPICS, is_copy
from sluicegate.text.spreadsheets import build_escape_sql

_ABSENCE_VIEWS: Final = {
    "executions_without_grant": "log_timestamp",
    "approved_never_run": "approved_at",
    "denied_never_run": "denied_at",
    "reconciliation": "day",
}
"""The views that look for missing rows, each with its time column.

These views end at the retention. Otherwise, a job whose grant has been deleted would seem to have run without one.
"""
FREE_TEXTS: Final = tuple(
    """job_id agent_id run_id request_id grant_id command_id worker_id on_behalf_of topic job_topic job_hash kind scope
    outcome reason note why body choice error_class ticket ticket_system by person approver_id acting_for activated_by
    publisher git_commit policy_snapshot previous source domain stratum reviewer_id""".split()
)
FREE_TEXT_LISTS: Final = ("references", "risk_tags", "edited", "difference")
"""`FREE_TEXTS` and these lists are the columns of auditors' views whose text an agent, handler or person can choose.

A column counts even if such text can only reach it through a record that was refused.
"""


def build_ddl(database: str, *, replicated: bool = False, retention_days: int = 0) -> tuple[str, ...]:
    """Return the statements that prepare both databases, in order. Each statement is idempotent.

    With ``replicated``, the databases must exist already, and pass the statements on to all their servers.
    ``retention_days`` only limits the views; `AuditStore.set_retention` makes ClickHouse delete old rows.
    """
    engine_prefix = "Replicated" if replicated else ""
    raw = database + RAW_SUFFIX
    auditor_views = {name: (doc, _escape_free_texts(name, query)) for name, (doc, query) in AUDITOR_VIEWS.items()}
    return (
        *[
            _build_replication_check(name) if replicated else f"CREATE DATABASE IF NOT EXISTS `{name}`"
            for name in (database, raw)
        ],
        _build_events_table(raw, engine_prefix),
        *_build_log_tables(raw, engine_prefix),
        *[_build_typed_table(raw, table, engine_prefix) for table in get_tables().values()],
        *_build_job_tables(raw, engine_prefix),
        *_build_views(database, raw, auditor_views, retention_days),
        *_build_views(raw, raw, DETAIL_VIEWS, retention_days),
    )


def _build_replication_check(database: str) -> str:
    """Return a statement that fails unless the database exists and it and all its tables are replicated.

    This catches tables that were created on a single server before `clickhouse_cluster` was set.
    """
    return (
        "SELECT throwIf(count() = 0, '`clickhouse_cluster` is set, but the database is missing or not replicated') "
        f"FROM system.databases WHERE name = {quote_string(database)} AND engine = 'Replicated' "
        "AND name NOT IN (SELECT database FROM system.tables WHERE engine = 'MergeTree')"
    )


def _build_indices(table: str, names: list[str]) -> list[str]:
    return [f"    INDEX `{name}` {definition}" for name, definition in list_indices(table, names).items()]


def _build_events_table(database: str, engine_prefix: str) -> str:
    lines = [f"    {render_column(*column)}" for column in EVENT_COLUMNS]
    lines += _build_indices(EVENTS, [name for name, _, _ in EVENT_COLUMNS])
    lines.append(f"    PROJECTION {PARTITION_TOTALS} {PARTITION_TOTALS_SQL}")
    body = ",\n".join(lines)
    return (
        f"CREATE TABLE IF NOT EXISTS `{database}`.`{EVENTS}` (\n{body}\n) ENGINE = {engine_prefix}MergeTree\n"
        f"ORDER BY (topic, partition, offset)\nCOMMENT 'every record of the log'"
    )


def _build_typed_table(database: str, table: Table, engine_prefix: str) -> str:
    lines = [f"    {render_column(*column)}" for column in POSITION_COLUMNS]
    lines.extend(f"    {render_column(column.name, column.type, column.doc)}" for column in table.columns)
    lines.extend(_build_indices(table.name, [column.name for column in table.columns]))
    topic_names = ", ".join(
        spec.name for spec in TOPICS if table.event in spec.types and not is_copy(table.event, spec.name)
    )
    body = ",\n".join(lines)
    return (
        f"CREATE TABLE IF NOT EXISTS `{database}`.`{table.name}` (\n{body}\n) ENGINE = {engine_prefix}MergeTree\n"
        "ORDER BY (log_topic, log_partition, log_offset)\nCOMMENT "
        f"{quote_string(f'{table.event} events of {topic_names}')}"
    )


def _build_log_tables(database: str, engine_prefix: str) -> list[str]:
    return [
        f"""CREATE TABLE IF NOT EXISTS `{database}`.`{LOG_ENDS}` (
    `topic` LowCardinality(String) COMMENT 'logical name of the topic',
    `partition` Int32 COMMENT 'partition of the topic',
    `projected_to` Int64 COMMENT 'every record below this offset is in events',
    `log_end` Int64 COMMENT 'the offset the next record will get',
    `measured_at` DateTime64(3, 'UTC') COMMENT 'when the projector asked the broker'
) ENGINE = {engine_prefix}ReplacingMergeTree(measured_at) ORDER BY (topic, partition)
COMMENT 'how far the log and the projection reach; read it through the view coverage'""",
        f"""CREATE TABLE IF NOT EXISTS `{database}`.`{LOG_IDENTITY}` (
    `cluster_id` String COMMENT 'id of the Kafka cluster whose log this is',
    `tenant` String COMMENT 'the tenant',
    `recorded_at` DateTime64(3, 'UTC') COMMENT 'when it was first seen'
) ENGINE = {engine_prefix}MergeTree ORDER BY recorded_at
COMMENT 'the one log that is projected into this database'""",
        f"""CREATE TABLE IF NOT EXISTS `{database}`.`{LOG_WRITERS}` (
    `session` String COMMENT 'id of the HTTP session in which a projector inserts',
    `numbers` Array(Int32) COMMENT 'the partition numbers that it writes',
    `is_closed` Bool COMMENT 'whether this row says that the session was closed',
    `recorded_at` DateTime64(3, 'UTC') COMMENT 'when this row was written'
) ENGINE = {engine_prefix}MergeTree ORDER BY session
COMMENT 'which projector may write which partitions'""",
    ]


def _build_job_tables(database: str, engine_prefix: str) -> list[str]:
    lines = []
    for column in JOB_COLUMNS:
        fields = ", ".join(PACKED_FIELDS.get(column.name, ()))
        doc = f"{column.doc}, separated by tabs: rank, {fields}" if fields else column.doc
        kind = f"SimpleAggregateFunction({column.function}, {column.type})"
        lines.append(f"    {render_column(column.name, kind, doc)}")
    merged = ",\n".join(lines)
    return [
        # A lookup reads one granule of each part, so the granules are small.
        f"""CREATE TABLE IF NOT EXISTS `{database}`.`{JOB_STATES}` (
    `escaped_job_id` String COMMENT 'the job id as the views show it',
    `agent_id` String COMMENT 'the agent',
    `submission_seq` Int64 COMMENT 'tells apart jobs with the same id; negative in the row of a resolution',
    `job_id` SimpleAggregateFunction(max, String) COMMENT 'the exact job id',
    `log_timestamp` SimpleAggregateFunction(max, DateTime64(3, 'UTC')) COMMENT 'append time of the newest event',
{merged}
) ENGINE = {engine_prefix}AggregatingMergeTree ORDER BY ({JOB_KEY}) SETTINGS index_granularity = 1024
COMMENT 'partial rows of jobs, which ClickHouse merges; read it through the view jobs'""",
        f"""CREATE TABLE IF NOT EXISTS `{database}`.`{JOB_STATES_ENDS}` (
    `topic` LowCardinality(String) COMMENT 'logical name of the topic',
    `partition` Int32 COMMENT 'partition of the topic',
    `added_to` Int64 COMMENT 'every record below this offset is in {JOB_STATES}'
) ENGINE = {engine_prefix}ReplacingMergeTree(added_to) ORDER BY (topic, partition)
COMMENT 'how far {JOB_STATES} has been filled'""",
    ]


def _escape_free_texts(view: str, query: str) -> str:
    """Wrap a view's query so that no text in its result is a formula in a spreadsheet.

    The view does this because auditors also export from a ClickHouse server directly, and from DataFrames. The tables
    keep the exact text, so `verify` can compare them with the log. REPLACE ignores a column that the view lacks.
    """
    escaped = {name: build_escape_sql(f"`{name}`") for name in FREE_TEXTS}
    escaped |= {name: f"arrayMap(item -> {build_escape_sql('item')}, `{name}`)" for name in FREE_TEXT_LISTS}
    if view == "jobs":
        del escaped["job_id"]  # it is stored escaped; escaping it again would hide the table's key from a filter
    replacements = ", ".join(f"{sql} AS `{name}`" for name, sql in escaped.items() if name in query)
    return f"SELECT * REPLACE ({replacements}) FROM ({query})"


def _build_views(database: str, raw: str, views: Mapping[str, tuple[str, str]], retention_days: int) -> Iterator[str]:
    for name, (doc, template) in views.items():
        query = template.replace("{db}", f"`{raw}`")
        if retention_days and (column := _ABSENCE_VIEWS.get(name)):
            query = f"SELECT * FROM ({query}) WHERE {column} >= now() - INTERVAL {retention_days} DAY ORDER BY {column}"
        yield f"{CREATE_VIEW} `{database}`.`{name}` AS {query}\nCOMMENT {quote_string(doc)}"
