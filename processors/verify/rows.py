"""Verify ClickHouse: every record of the log has exactly one row, with the right content.

The rows are made again from the records, as the projector does it, and compared column by column. A hash alone is not
enough: somebody who changes a decision in ClickHouse can leave the hash as it is.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from sluicegate.processors.clickhouse.projection import EVENT_NAMES, rows_of
from sluicegate.processors.verify.report import Report
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.engine import Position, Record
from sluicegate.streams.contract.topics import COPIES, belongs
from sluicegate.streams.log.scratch import Lists, Table, stored
from sluicegate.streams.log.tables import EVENTS, KEPT_TOPICS, PLACE_COLUMNS, tables

Spans = Mapping[tuple[str, int], int]
"""An offset of each partition, by logical topic and partition."""


class RoomReport(msgspec.Struct):
    """What was compared. Faults are in the report of the whole log.

    ``unprojected`` records have no row yet. ``newer`` rows belong to records that came after the log was read, ``aged``
    rows to records that Kafka no longer has. ``expired`` records are older than the retention, and have no row.
    """

    rows: int = 0
    unprojected: int = 0
    newer: int = 0
    aged: int = 0
    expired: int = 0


def columns_of(table: str) -> list[str]:
    """The columns of a table that are compared; topic, partition and offset come first."""
    if table == EVENTS:
        return list(EVENT_NAMES)
    (found,) = [each for each in tables().values() if each.name == table]
    return [name for name, _, _ in PLACE_COLUMNS] + [column.name for column in found.columns]


class RoomVerifier:
    """Compares the rows in ClickHouse with the log. Faults go into ``report``.

    ``spans`` are the start and end offsets of the log that was read, ``covered`` says how far each partition was
    projected before the first row was read.
    """

    def __init__(
        self, codec: Codec, records: Iterable[Record], spans: tuple[Spans, Spans], covered: Spans, report: Report
    ) -> None:
        self._codec = codec
        self._starts, self._ends = spans
        self._covered = covered
        self._report = report
        self._records = stored(records)
        self._left: Table[tuple[str, Position], None] = Table(tuple[str, Position], None)
        self._beyond: Lists[str, Position] = Lists(str, Position)
        self.found = RoomReport()
        for record in self._records:
            place = (record.topic, record.partition, record.offset)
            self._left[EVENTS, place] = None
            event = codec.decode_or_none(record.value)
            if event is not None and record.topic not in COPIES and belongs(type(event).__name__, record.topic):
                self._left[tables()[type(event).__name__].name, place] = None

    @property
    def tables(self) -> list[str]:
        """The tables to compare: `events` and one for each event class."""
        return list(dict.fromkeys([EVENTS, *[table.name for table in tables().values()]]))

    def take(self, table: str, rows: Iterable[Sequence[Any]]) -> None:
        """Compare rows, each with the columns of `columns_of`, times in milliseconds. Pass each row once."""
        for row in rows:
            topic, partition, offset = place = (str(row[0]), int(row[1]), int(row[2]))
            record = self._records.at(place)
            if (table, place) in self._left and record is not None:
                del self._left[table, place]
                self.found.rows += 1
                self._compare(table, record, row)
            elif record is not None:
                self._report.fault(
                    "row_twice", place, f"`{table}` has a second row for this record, or one that does not belong there"
                )
            elif offset >= self._ends.get((topic, partition), 0):
                self._beyond.append(table, place)
            elif offset < self._starts.get((topic, partition), 0):
                self.found.aged += 1
            else:
                self._report.fault("row_foreign", place, f"`{table}` has a row for a record that is not in the log")

    def finish(self, ends: Spans, kept_from_ms: int = 0) -> RoomReport:
        """Report missing rows. ``ends`` are the log's end offsets after the last row was read.

        Records from before ``kept_from_ms`` need no row, except policies and commands.
        """
        for (topic, partition, offset), table in ((at, name) for name in self._beyond for at in self._beyond.of(name)):
            if offset < ends.get((topic, partition), 0):
                self.found.newer += 1
            else:
                message = f"`{table}` has a row for an offset after the end of the log"
                self._report.fault("row_foreign", (topic, partition, offset), message)
        for table, (topic, partition, offset) in self._left:
            record = self._records.at((topic, partition, offset)) if kept_from_ms else None
            if record is not None and record.timestamp_ms < kept_from_ms and topic not in KEPT_TOPICS:
                self.found.expired += table == EVENTS
            elif offset < self._covered.get((topic, partition), 0):
                message = f"`{table}` has no row for this record, though it was projected"
                self._report.fault("row_missing", (topic, partition, offset), message)
            elif table == EVENTS:
                self.found.unprojected += 1
        return self.found

    def _compare(self, table: str, record: Record, row: Sequence[Any]) -> None:
        made = rows_of(record, self._codec)
        wanted = made.event if table == EVENTS else made.typed
        if list(wanted) == list(row):
            return
        differing = [
            f"`{name}`"
            for name, expected, found in zip(columns_of(table), wanted, row, strict=True)
            if expected != found
        ]
        if differing:
            place = (record.topic, record.partition, record.offset)
            message = f"the row in `{table}` differs from its record in {', '.join(differing)}"
            self._report.fault("row_altered", place, message)
