"""The ClickHouse tables and views, made from the topic table and the Avro schemas.

The tables are MergeTree, replicated or not: the projector never writes a record twice, so queries do not need FINAL.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.clickhouse.views import VIEWS
from sluicegate.streams.contract.topics import COPY_TOPICS, TOPICS
from sluicegate.streams.log.tables import (
    EVENT_COLUMNS,
    EVENTS,
    LOG_ENDS,
    LOG_IDENTITY,
    POSITION_COLUMNS,
    Table,
    get_tables,
    quote_string,
    render_column,
)

_BLOOM: Final = "TYPE bloom_filter(0.001) GRANULARITY 1"
_INDEXED_COLUMNS: Final = ("job_id", "request_id")
"""Ids that people search for; these columns get a skip index."""
_ABSENCE_VIEWS: Final = {
    "executions_without_grant": "log_timestamp",
    "approved_never_run": "approved_at",
    "denied_never_run": "denied_at",
}
"""Views that look for missing rows, with their time column. Beyond the retention, a missing row means nothing."""


def build_ddl(database: str, *, replicated: bool = False, retention_days: int = 0) -> tuple[str, ...]:
    """Return the statements that prepare the database, in order; each is idempotent.

    A ``replicated`` database must exist, and passes them on to all its servers. ``retention_days`` only shapes views.
    """
    engine_prefix = "Replicated" if replicated else ""
    return (
        _build_replication_check(database) if replicated else f"CREATE DATABASE IF NOT EXISTS `{database}`",
        _build_events_table(database, engine_prefix),
        *_build_log_tables(database, engine_prefix),
        *[_build_typed_table(database, table, engine_prefix) for table in get_tables().values()],
        *_build_views(database, retention_days),
    )


def _build_replication_check(database: str) -> str:
    """Return a statement that fails if tables from before `clickhouse_cluster` was set are still on one server."""
    return (
        "SELECT throwIf(count() = 0, '`clickhouse_cluster` is set, but the database is missing or not replicated') "
        f"FROM system.databases WHERE name = {quote_string(database)} AND engine = 'Replicated' "
        "AND name NOT IN (SELECT database FROM system.tables WHERE engine = 'MergeTree')"
    )


def _build_indices(names: list[str]) -> list[str]:
    return [f"    INDEX `{name}_skip` `{name}` {_BLOOM}" for name in _INDEXED_COLUMNS if name in names]


def _build_events_table(database: str, engine_prefix: str) -> str:
    lines = [f"    {render_column(*column)}" for column in EVENT_COLUMNS]
    lines += _build_indices([name for name, _, _ in EVENT_COLUMNS])
    body = ",\n".join(lines)
    return (
        f"CREATE TABLE IF NOT EXISTS `{database}`.`{EVENTS}` (\n{body}\n) ENGINE = {engine_prefix}MergeTree\n"
        f"ORDER BY (topic, partition, offset)\nCOMMENT 'every record of the log'"
    )


def _build_typed_table(database: str, table: Table, engine_prefix: str) -> str:
    lines = [f"    {render_column(*column)}" for column in POSITION_COLUMNS]
    lines.extend(f"    {render_column(column.name, column.type, column.doc)}" for column in table.columns)
    lines.extend(_build_indices([column.name for column in table.columns]))
    topic_names = ", ".join(spec.name for spec in TOPICS if table.event in spec.types and spec.name not in COPY_TOPICS)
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
    ]


def _build_views(database: str, retention_days: int) -> list[str]:
    views = dict(VIEWS)
    for name, time_column in _ABSENCE_VIEWS.items() if retention_days else ():
        doc, query = views[name]
        views[name] = (
            doc,
            (
                f"SELECT * FROM ({query}) WHERE {time_column} >= now() - INTERVAL {retention_days} DAY ORDER BY "
                f"{time_column}"
            ),
        )
    return [
        f"CREATE OR REPLACE VIEW `{database}`.`{name}` AS {query.replace('{db}', f'`{database}`')}\n"
        f"COMMENT {quote_string(doc)}"
        for name, (doc, query) in views.items()
    ]
