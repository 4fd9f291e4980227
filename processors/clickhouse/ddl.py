"""The ClickHouse tables and views, made from the topic table and the Avro schemas.

The tables are MergeTree, replicated or not: the projector never writes a record twice, so queries do not need FINAL.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.clickhouse.views import VIEWS
from sluicegate.streams.contract.topics import COPIES, TOPICS
from sluicegate.streams.log.tables import (
    EVENT_COLUMNS,
    EVENTS,
    LOG_ENDS,
    LOG_IDENTITY,
    PLACE_COLUMNS,
    Table,
    column_sql,
    quoted,
    tables,
)

_BLOOM: Final = "TYPE bloom_filter(0.001) GRANULARITY 1"
_SKIPPED: Final = ("job_id", "request_id")
"""Ids that people search for; these columns get a skip index."""
_ABSENCES: Final = {
    "executions_without_grant": "log_timestamp",
    "approved_never_run": "approved_at",
    "denied_never_run": "denied_at",
}
"""Views that conclude from a missing row, and their time. Beyond the retention, a missing row means nothing."""


def ddl(database: str, *, replicated: bool = False, retention_days: int = 0) -> tuple[str, ...]:
    """The statements that prepare the database, in order; each can be repeated at any time.

    A ``replicated`` database must exist, and passes them on to all its servers. ``retention_days`` only shapes views.
    """
    kind = "Replicated" if replicated else ""
    return (
        _must_be_replicated(database) if replicated else f"CREATE DATABASE IF NOT EXISTS `{database}`",
        _events(database, kind),
        *_log_tables(database, kind),
        *[_typed(database, table, kind) for table in tables().values()],
        *_views(database, retention_days),
    )


def _must_be_replicated(database: str) -> str:
    """Without this, tables from before `clickhouse_cluster` was set would stay on one server, in silence."""
    return (
        "SELECT throwIf(count() = 0, '`clickhouse_cluster` is set, but the database is missing or not replicated') "
        f"FROM system.databases WHERE name = {quoted(database)} AND engine = 'Replicated' "
        "AND name NOT IN (SELECT database FROM system.tables WHERE engine = 'MergeTree')"
    )


def _indices(names: list[str]) -> list[str]:
    return [f"    INDEX `{name}_skip` `{name}` {_BLOOM}" for name in _SKIPPED if name in names]


def _events(database: str, kind: str) -> str:
    lines = [f"    {column_sql(*column)}" for column in EVENT_COLUMNS]
    lines += _indices([name for name, _, _ in EVENT_COLUMNS])
    body = ",\n".join(lines)
    return (
        f"CREATE TABLE IF NOT EXISTS `{database}`.`{EVENTS}` (\n{body}\n) ENGINE = {kind}MergeTree\n"
        f"ORDER BY (topic, partition, offset)\nCOMMENT 'every record of the log'"
    )


def _typed(database: str, table: Table, kind: str) -> str:
    lines = [f"    {column_sql(*column)}" for column in PLACE_COLUMNS]
    lines.extend(f"    {column_sql(column.name, column.type, column.doc)}" for column in table.columns)
    lines.extend(_indices([column.name for column in table.columns]))
    on = ", ".join(spec.name for spec in TOPICS if table.event in spec.types and spec.name not in COPIES)
    body = ",\n".join(lines)
    return (
        f"CREATE TABLE IF NOT EXISTS `{database}`.`{table.name}` (\n{body}\n) ENGINE = {kind}MergeTree\n"
        f"ORDER BY (log_topic, log_partition, log_offset)\nCOMMENT {quoted(f'{table.event} events of {on}')}"
    )


def _log_tables(database: str, kind: str) -> list[str]:
    return [
        f"""CREATE TABLE IF NOT EXISTS `{database}`.`{LOG_ENDS}` (
    `topic` LowCardinality(String) COMMENT 'logical name of the topic',
    `partition` Int32 COMMENT 'partition of the topic',
    `projected_to` Int64 COMMENT 'every record below this offset is in events',
    `log_end` Int64 COMMENT 'the offset the next record will get',
    `measured_at` DateTime64(3, 'UTC') COMMENT 'when the projector asked the broker'
) ENGINE = {kind}ReplacingMergeTree(measured_at) ORDER BY (topic, partition)
COMMENT 'how far the log and the projection reach; read it through the view coverage'""",
        f"""CREATE TABLE IF NOT EXISTS `{database}`.`{LOG_IDENTITY}` (
    `cluster_id` String COMMENT 'id of the Kafka cluster whose log this is',
    `tenant` String COMMENT 'the tenant',
    `recorded_at` DateTime64(3, 'UTC') COMMENT 'when it was first seen'
) ENGINE = {kind}MergeTree ORDER BY recorded_at
COMMENT 'the one log that is projected into this database'""",
    ]


def _views(database: str, retention_days: int) -> list[str]:
    views = dict(VIEWS)
    for name, at in _ABSENCES.items() if retention_days else ():
        doc, query = views[name]
        views[name] = doc, f"SELECT * FROM ({query}) WHERE {at} >= now() - INTERVAL {retention_days} DAY ORDER BY {at}"
    return [
        f"CREATE OR REPLACE VIEW `{database}`.`{name}` AS {query.replace('{db}', f'`{database}`')}\n"
        f"COMMENT {quoted(doc)}"
        for name, (doc, query) in views.items()
    ]
