"""Convert log records to ClickHouse rows. Pure, so tests and offline commands need neither Kafka nor ClickHouse.

Every record gets a row in `events`, even if it is not a valid event. A valid event also gets a *typed* row in the table
of its class:

    a Decision on job.decisions     `events` with type "Decision", and `decisions`
    a Verdict on job.intents        only `events`, with type "misplaced"
    bytes that are not an event     only `events`, with type "undecodable"

Most events on the topics in `COPY_TOPICS` repeat events of other topics, so they get no second typed row.
"""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

import msgspec

from sluicegate.processors.clickhouse.tables import (
    EVENT_COLUMNS,
    EVENTS,
    MISPLACED,
    POSITION_COLUMNS,
    UNDECODABLE,
    Table,
    get_tables,
    to_stored_body,
    to_text,
)
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COPY_TOPICS, is_allowed_on_topic, is_copy

ROW_BYTES_OVERHEAD: Final = 500
"""Bytes added to the size of each record's value when a batch is measured."""
EVENT_COLUMN_NAMES: Final = tuple(name for name, _, _ in EVENT_COLUMNS)
_JSON: Final = msgspec.json.Encoder()


class RecordRows(msgspec.Struct, frozen=True):
    """The rows for one record: one in `events`, and one in its class's table, unless it has none or is a copy."""

    event: tuple[Any, ...]
    table: Table | None = None
    typed: tuple[Any, ...] = ()


def to_rows(record: Record, codec: Codec) -> RecordRows:
    """Convert one record to rows. Bad content never raises: an undecodable record gets a row, too."""
    try:
        event = codec.decode(record.value)
    except Undecodable as error:
        return RecordRows(_build_event_row(record, UNDECODABLE, {"undecodable": str(error)}))
    name = type(event).__name__
    if not is_allowed_on_topic(name, record.topic):
        return RecordRows(_build_event_row(record, MISPLACED, {MISPLACED: name}))
    body = to_stored_body(event)
    # The JSON body leaves out fields that are newer than the record's schema, so every version stores the same row.
    field_count = codec.count_fields(record.value)
    written_fields = body if field_count == len(body) else dict(islice(body.items(), field_count))
    row = _build_event_row(record, name, written_fields)
    if is_copy(name, record.topic):
        return RecordRows(row)
    table = get_tables()[name]
    position = (record.topic, record.partition, record.offset, record.timestamp_ms)
    return RecordRows(row, table, (*position, *[column.read(body) for column in table.columns]))


def _build_event_row(record: Record, kind: str, body: dict[str, Any]) -> tuple[Any, ...]:
    return (
        record.topic,
        record.partition,
        record.offset,
        record.timestamp_ms,
        to_text(record.key),
        kind,
        body.get("job_id") or "",
        body.get("agent_id") or "",
        body.get("request_id") or "",
        _JSON.encode(body).decode(),
        record.hash_value().hex(),
        len(record.value),
    )


class Batch:
    """Rows waiting to be written together: the typed ones by table, and those of `events`, which go last."""

    def __init__(self) -> None:
        self.events: list[tuple[Any, ...]] = []
        self.typed: dict[str, tuple[Table, list[tuple[Any, ...]]]] = {}
        self.size_bytes = 0
        self.undecodable = 0

    def add(self, record: Record, codec: Codec) -> None:
        """Add one record."""
        rows = to_rows(record, codec)
        self.events.append(rows.event)
        self.size_bytes += len(record.value) + ROW_BYTES_OVERHEAD
        if rows.table is None:
            self.undecodable += record.topic not in COPY_TOPICS
            return
        self.typed.setdefault(rows.table.name, (rows.table, []))[1].append(rows.typed)

    def build_inserts(self) -> list[tuple[str, list[str], list[tuple[Any, ...]]]]:
        """Return (table, column names, columns) in the order of writing: `events` comes last, if it has rows."""
        inserts: list[tuple[str, list[str], list[tuple[Any, ...]]]] = []
        for name, (table, rows) in sorted(self.typed.items()):
            names = [column for column, _, _ in POSITION_COLUMNS] + [column.name for column in table.columns]
            inserts.append((name, names, list(zip(*rows, strict=True))))
        if self.events:
            inserts.append((EVENTS, list(EVENT_COLUMN_NAMES), list(zip(*self.events, strict=True))))
        return inserts
