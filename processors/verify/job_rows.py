"""Verify the table `job_states`, from which the view `jobs` is read.

`rows.py` shows that the tables of events match the log. This module merges each job's events from those tables again,
and compares the result with the stored row. For example, somebody could insert a partial row that adds an approver to
a job. No event explains that approver, so the job is reported as `row_altered`.

The projector keeps writing meanwhile. The stored rows are therefore read first, and the events afterwards. If all of a
job's events had been copied before the comparison began, then the stored row must have exactly those events. Other
jobs are left to the next run. Rows are read in pages and kept in temporary files, so memory does not grow with history.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

import msgspec

from sluicegate.processors.clickhouse.job_table import JOB_COLUMNS, JOB_KEY, SOURCES, build_source_rows
from sluicegate.processors.clickhouse.tables import JOB_STATES
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.rows import PartitionOffsets
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import Position
from sluicegate.streams.contract.topics import DECISIONS
from sluicegate.streams.log.scratch import DiskLists
from sluicegate.text.spreadsheets import build_escape_sql

PAGE_ROWS: Final = 5_000
PAGE_OFFSETS: Final = 10_000
"""An offset has at most one row, and the audit service returns at most this many rows."""
Query = Callable[[str], list[list[Any]]]
"""Runs SQL in the database of events. Raises BadInput if the result is too large."""
_JobName = tuple[str, str]
"""A job id as the views show it, and the agent."""
_COLUMNS: Final = {column.name: column for column in JOB_COLUMNS}


class _JobRow(msgspec.Struct, array_like=True):
    """A stored row, or what one event adds to a row. Only an event has a position. ``values`` has no empty ones."""

    submission_seq: int
    appended_ms: int
    values: dict[str, Any]
    position: Position | None = None
    is_first: bool = False
    """Whether the event begins the submission."""


def verify_job_table(query: Query, covered: PartitionOffsets, kept_from_ms: int, report: VerifyReport) -> None:
    """Add a fault to ``report`` for each row of `job_states` that is wrong, missing or made up.

    ``covered`` says how far each partition was projected before this call. Jobs that began before ``kept_from_ms`` are
    not compared, because the retention may have deleted some of their events.
    """
    rows: DiskLists[_JobName, _JobRow] = DiskLists(_JobName, _JobRow)
    for name, row in _read_stored(query):
        rows.append(name, row)
    for source in SOURCES:
        for name, row in _read_events(query, source):
            rows.append(name, row)
    for name in rows:
        job_rows = list(rows.iter_values(name))
        positions = [row.position for row in job_rows if row.position is not None]
        if all(offset < covered.get((topic, partition), 0) for topic, partition, offset in positions):
            _compare_submissions(name, job_rows, kept_from_ms, report)


def _compare_submissions(name: _JobName, rows: list[_JobRow], kept_from_ms: int, report: VerifyReport) -> None:
    """Compare all rows that have one job id and one agent."""
    stored = {row.submission_seq: row for row in rows if row.position is None}
    events: dict[int, list[_JobRow]] = {}
    for event in rows:
        if event.position is not None:
            events.setdefault(event.submission_seq, []).append(event)
    expected = {submission: _merge(row.values for row in own) for submission, own in events.items()}
    resolutions = [values for submission, values in expected.items() if submission < 0]
    for submission, values in expected.items():
        requests = set(values.get("request_ids", ()))
        approvers = [each.get("approved_by") for each in resolutions if requests.intersection(each["request_ids"])]
        expected[submission] = _merge([values, *[{"approved_by": people} for people in approvers if people]])
    job = f"job `{name[0]}` of `{name[1]}`"
    for submission in sorted(stored.keys() | events.keys()):
        row, own = stored.get(submission), events.get(submission, [])
        if kept_from_ms and _may_have_expired(row, own, kept_from_ms):
            continue
        position = (own[0].position if own else None) or (DECISIONS, 0, 0)
        if row is None:
            report.add_fault("row_missing", position, f"`{JOB_STATES}` has no row for {job}")
        elif not own:
            report.add_fault("row_foreign", position, f"`{JOB_STATES}` has a row for {job} that no event explains")
        elif (actual := _merge([row.values])) != (wanted := expected[submission]):
            columns = [f"`{column}`" for column in ("job_id", *_COLUMNS) if actual.get(column) != wanted.get(column)]
            message = f"the row of {job} in `{JOB_STATES}` differs from its events in {', '.join(columns)}"
            report.add_fault("row_altered", position, message)


def _may_have_expired(stored: _JobRow | None, events: list[_JobRow], kept_from_ms: int) -> bool:
    """Check whether the retention explains a difference. If there are events, only they count; they were verified."""
    if events:
        has_beginning = any(event.is_first or event.submission_seq < 0 for event in events)
        return not has_beginning or min(event.appended_ms for event in events) < kept_from_ms
    assert stored is not None
    shown_times: list[int] = [value for column, value in stored.values.items() if column.endswith("_ms")]
    return max([stored.appended_ms, *shown_times]) < kept_from_ms


def _merge(parts: Iterable[dict[str, Any]]) -> dict[str, Any]:
    """Merge values as ClickHouse does. Arrays are sorted, so that they can be compared."""
    merged: dict[str, Any] = {}
    for values in parts:
        for name, value in values.items():
            if isinstance(value, list):
                merged[name] = sorted({*merged.get(name, ()), *value})
            elif name in _COLUMNS and _COLUMNS[name].function == "min":
                merged[name] = min(merged.get(name, value), value)
            else:
                merged[name] = max(merged.get(name, value), value)
    return merged


def _name_values(names: Iterable[str], values: Iterable[Any]) -> dict[str, Any]:
    named = zip(names, values, strict=True)
    return {name: value for name, value in named if value is not False and value not in (None, "", [])}


def _read_stored(query: Query) -> Iterator[tuple[_JobName, _JobRow]]:
    """Read the merged rows in the order of the table's key."""
    # The key is passed back in hex, because a made-up row can have bytes that JSON would change.
    select = (
        "SELECT hex(escaped_job_id), hex(agent_id), escaped_job_id, agent_id, submission_seq, "
        f"toUnixTimestamp64Milli(log_timestamp), job_id, {', '.join(_COLUMNS)} FROM {JOB_STATES} FINAL"
    )
    where, size = "", PAGE_ROWS

    def build_sql(count: int) -> str:
        return f"{select} {where} ORDER BY {JOB_KEY} LIMIT {count}"

    while True:
        rows, size = _query_page(query, build_sql, size)
        for _, _, job_id, agent_id, submission, appended_ms, *values in rows:
            yield (job_id, agent_id), _JobRow(submission, appended_ms, _name_values(("job_id", *_COLUMNS), values))
        if len(rows) < size:
            return
        job_hex, agent_hex, _, _, submission = rows[-1][:5]
        last_key = f"(unhex('{job_hex}'), unhex('{agent_hex}'), {submission})"
        where = f"WHERE escaped_job_id >= unhex('{job_hex}') AND ({JOB_KEY}) > {last_key}"


def _read_events(query: Query, source: str) -> Iterator[tuple[_JobName, _JobRow]]:
    """Read what each event of a source adds to its job."""
    topic = SOURCES[source].topic
    sql_by_column = {"job_id": "job_id"} | {c.name: c.values[source] for c in JOB_COLUMNS if source in c.values}
    select = (
        f"SELECT {build_escape_sql('job_id')}, agent_id, submission_seq, seq, toUnixTimestamp64Milli(log_timestamp), "
        f"log_topic, log_partition, log_offset, {', '.join(sql_by_column.values())}"
    )
    positions = " UNION ALL ".join(
        f"SELECT log_partition, log_offset FROM {table} WHERE log_topic = '{topic}'" for table in SOURCES[source].tables
    )
    spans = query(f"SELECT log_partition, min(log_offset), max(log_offset) FROM ({positions}) GROUP BY log_partition")
    for partition, first, last in spans:
        for page in _read_span(query, select, source, partition, range(first, last + 1)):
            for job_id, agent_id, submission, seq, appended_ms, *rest in page:
                values = _name_values(sql_by_column, rest[3:])
                yield (job_id, agent_id), _JobRow(submission, appended_ms, values, tuple(rest[:3]), seq == submission)


def _read_span(query: Query, select: str, source: str, partition: int, offsets: range) -> Iterator[list[list[Any]]]:
    """Read a source's events at some offsets, fewer at a time if they are too large for one answer."""
    start, size = offsets.start, PAGE_OFFSETS

    def build_sql(count: int) -> str:
        ranges = {(SOURCES[source].topic, partition): (start, start + count - 1)}
        return f"{select} FROM {build_source_rows('', source, ranges)}"

    while start < offsets.stop:
        rows, size = _query_page(query, build_sql, size)
        yield rows
        start += size


def _query_page(query: Query, build_sql: Callable[[int], str], size: int) -> tuple[list[list[Any]], int]:
    """Return a page and the size that it was read with, which is smaller if a result of ``size`` was too large."""
    while True:
        try:
            return query(build_sql(size)), size
        except BadInput:
            if size == 1:
                raise
            size = max(1, size // 8)
