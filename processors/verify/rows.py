"""Verify ClickHouse: every record of the log has exactly one row per table, with the right content.

People search and read reports in ClickHouse, not in Kafka, so changing a row would mislead them although the log is
intact. For example, somebody could change a decision from `ALLOW` to `DENY` in ClickHouse and leave the row's hash as
it is. Comparing hashes would miss that. So the rows are built again from the records, as the projector builds them, and
compared column by column. That change is then reported as `row_altered`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from sluicegate.processors.clickhouse.projection import EVENT_COLUMN_NAMES, to_rows
from sluicegate.processors.clickhouse.tables import EVENTS, PERMANENT_TOPICS, POSITION_COLUMNS, UNDECODABLE, get_tables
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.engine import Position, Record
from sluicegate.streams.contract.topics import is_allowed_on_topic, is_copy
from sluicegate.streams.log.scratch import DiskDict, DiskLists, store_records
from sluicegate.text.progress import Progress

PartitionOffsets = Mapping[tuple[str, int], int]
"""An offset of each partition, by logical topic and partition."""


class RowReport(msgspec.Struct):
    """How many rows were compared, and how many could not be. Faults are in the report of the whole log.

    Attributes:
        rows: Rows that were compared with their record.
        unprojected: Records that the projector has not copied yet.
        newer: Rows whose records were written after the log was read.
        aged: Rows whose records Kafka has deleted.
        expired: Records that have no row because they are older than the retention in ClickHouse.
    """

    rows: int = 0
    unprojected: int = 0
    newer: int = 0
    aged: int = 0
    expired: int = 0


def list_columns(table: str) -> list[str]:
    """Return the columns of a table that are compared; topic, partition and offset come first."""
    if table == EVENTS:
        return list(EVENT_COLUMN_NAMES)
    (definition,) = [candidate for candidate in get_tables().values() if candidate.name == table]
    return [name for name, _, _ in POSITION_COLUMNS] + [column.name for column in definition.columns]


class RowVerifier:
    """Compares the rows in ClickHouse with the log. Faults go into ``report``.

    ``spans`` are the start and end offsets of the log that was read, ``covered`` says how far each partition was
    projected before the first row was read.
    """

    def __init__(
        self,
        codec: Codec,
        records: Iterable[Record],
        spans: tuple[PartitionOffsets, PartitionOffsets],
        covered: PartitionOffsets,
        report: VerifyReport,
        progress: Progress | None = None,
    ) -> None:
        self._codec = codec
        self._starts, self._ends = spans
        self._covered = covered
        self._report = report
        self._records = store_records(records)
        self._unmatched: DiskDict[tuple[str, Position], None] = DiskDict(tuple[str, Position], None)
        """The table and position of each row that must exist and has not been seen yet."""
        self._past_end: DiskLists[str, Position] = DiskLists(str, Position)
        """By table, the positions of rows that lie beyond the part of the log that was read."""
        self.counts = RowReport()
        progress = progress or Progress()
        progress.begin("listing the rows that ClickHouse must have", self._records.count_all())
        for record in progress.count(self._records):
            position = (record.topic, record.partition, record.offset)
            self._unmatched[EVENTS, position] = None
            event = codec.decode_or_none(record.value)
            if (
                event is not None
                and not is_copy(type(event).__name__, record.topic)
                and is_allowed_on_topic(type(event).__name__, record.topic)
            ):
                self._unmatched[get_tables()[type(event).__name__].name, position] = None

    @property
    def tables(self) -> list[str]:
        """The tables to compare: `events` and one for each event class."""
        return list(dict.fromkeys([EVENTS, *[table.name for table in get_tables().values()]]))

    def compare_rows(self, table: str, rows: Iterable[Sequence[Any]]) -> None:
        """Compare rows, each with the columns of `list_columns`, times in milliseconds. Pass each row once."""
        for row in rows:
            topic, partition, offset = str(row[0]), int(row[1]), int(row[2])
            position = (topic, partition, offset)
            record = self._records.get_record(position)
            if (table, position) in self._unmatched and record is not None:
                del self._unmatched[table, position]
                self.counts.rows += 1
                self._compare(table, record, row)
            elif record is not None:
                self._report.add_fault(
                    "row_twice",
                    position,
                    f"`{table}` has a second row for this record, or one that does not belong there",
                )
            elif offset >= self._ends.get((topic, partition), 0):
                self._past_end.append(table, position)
            elif offset < self._starts.get((topic, partition), 0):
                self.counts.aged += 1
            else:
                self._report.add_fault(
                    "row_foreign", position, f"`{table}` has a row for a record that is not in the log"
                )

    def finish(self, end_offsets: PartitionOffsets, kept_from_ms: int = 0) -> RowReport:
        """Report missing rows. ``end_offsets`` are the log's end offsets after the last row was read.

        Records from before ``kept_from_ms`` need no row, except policies and commands.
        """
        for table in self._past_end:
            for topic, partition, offset in self._past_end.iter_values(table):
                if offset < end_offsets.get((topic, partition), 0):
                    self.counts.newer += 1
                else:
                    message = f"`{table}` has a row for an offset after the end of the log"
                    self._report.add_fault("row_foreign", (topic, partition, offset), message)
        for table, (topic, partition, offset) in self._unmatched:
            record = self._records.get_record((topic, partition, offset)) if kept_from_ms else None
            if record is not None and record.timestamp_ms < kept_from_ms and topic not in PERMANENT_TOPICS:
                if table == EVENTS:  # A record can have rows in two tables, and is counted once.
                    self.counts.expired += 1
            elif offset < self._covered.get((topic, partition), 0):
                message = f"`{table}` has no row for this record, though it was projected"
                self._report.add_fault("row_missing", (topic, partition, offset), message)
            elif table == EVENTS:
                self.counts.unprojected += 1
        return self.counts

    def _compare(self, table: str, record: Record, row: Sequence[Any]) -> None:
        rows = to_rows(record, self._codec)
        expected_row = rows.event if table == EVENTS else rows.typed
        if list(expected_row) == list(row):
            return
        names = list_columns(table)
        type_index = EVENT_COLUMN_NAMES.index("type")
        is_undecodable = table == EVENTS and row[type_index] == UNDECODABLE
        ignored = None
        if is_undecodable and expected_row[type_index] == UNDECODABLE:
            ignored = "body"  # It has only our message about the error, and another version may word that differently.
        differing = [
            f"`{name}`"
            for name, expected, actual in zip(names, expected_row, row, strict=True)
            if name != ignored and not _is_equal(expected, actual)
        ]
        if differing:
            position = (record.topic, record.partition, record.offset)
            message = f"the row in `{table}` differs from its record in {', '.join(differing)}"
            if is_undecodable and ignored is None:
                message += "; if an earlier version could not read the record, build ClickHouse again"
            self._report.add_fault("row_altered", position, message)


def _is_equal(expected: Any, actual: Any) -> bool:
    """Return whether a value that was read from ClickHouse as JSON is the expected one."""
    if isinstance(expected, float) and not math.isfinite(expected):
        return actual is None  # JSON has no NaN or infinity. Only a refused record can contain them.
    if isinstance(expected, list) and isinstance(actual, list):
        return len(expected) == len(actual) and all(map(_is_equal, expected, actual))
    if isinstance(expected, float) and isinstance(actual, int):
        # ClickHouse writes a large float as its shortest digits followed by zeros, which is a slightly different int.
        return expected == float(actual)
    return bool(expected == actual)
