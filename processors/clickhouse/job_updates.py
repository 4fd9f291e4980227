"""Keep the table `job_states` up to date with the tables of events. `job_table.py` defines the table.

The projector writes a batch in this order:

    1. the tables of the event classes, such as `decisions`
    2. `job_states`, from the rows of step 1
    3. `job_states_ends`, which says how far each partition is in `job_states`
    4. `events`, which says where to continue after a crash

After a crash, the projector therefore repeats step 2, which is harmless. If a new version replaces the table,
`events` is ahead of `job_states_ends`, and `JobUpdater.catch_up` closes that gap piece by piece.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from sluicegate.processors.clickhouse.job_table import (
    FIRST_EVENTS,
    SOURCES,
    OffsetRanges,
    build_approvers_insert,
    build_events_insert,
    build_range_condition,
)
from sluicegate.processors.clickhouse.tables import EVENTS, JOB_STATES_ENDS, get_table_name, quote_string
from sluicegate.streams.contract.topics import DECISIONS, INTENTS

if TYPE_CHECKING:
    from clickhouse_connect.driver.httpclient import HttpClient

log = logging.getLogger(__name__)

CATCH_UP_RECORDS_MAX: Final = 50_000
"""How many records one statement of `catch_up` reads. This limits its memory, and what a restart repeats."""
PROGRESS_EVERY_SEC: Final = 10.0
_TOPICS: Final = tuple(sorted({INTENTS, *(source.topic for source in SOURCES.values())}))


class JobUpdater:
    """Writes `job_states` in the database of events. Every method passes on the errors of the driver."""

    def __init__(self, client: HttpClient, database: str, write_settings: Mapping[str, Any]) -> None:
        self._client, self._database, self._settings = client, database, dict(write_settings)

    def add_batch(self, names: Sequence[str], columns: Sequence[Sequence[Any]]) -> None:
        """Add the records that have these rows in `events`. The tables of their classes must have them already."""
        batch = dict(zip(names, columns, strict=True))
        ranges: dict[tuple[str, int], tuple[int, int]] = {}
        types: set[tuple[str, str]] = set()
        has_requests = False
        needed = (batch[name] for name in ("topic", "partition", "offset", "type", "request_id"))
        for topic, partition, offset, kind, request_id in zip(*needed, strict=True):
            if topic in _TOPICS:
                first, last = ranges.get((topic, partition), (offset, offset))
                ranges[topic, partition] = (min(first, offset), max(last, offset))
                types.add((topic, kind))
                has_requests = has_requests or (bool(request_id) and kind in ("Decision", "Resolution"))
        tables = {(topic, get_table_name(kind)) for topic, kind in types}
        sources = [name for name, each in SOURCES.items() if any((each.topic, t) in tables for t in each.tables)]
        if ranges:
            self._add(ranges, sources, has_requests=has_requests)

    def find_gaps(self) -> OffsetRanges:
        """Return the records that are in `events`, but not yet in `job_states`."""
        ends = self._client.query(
            f"SELECT topic, partition, max(added_to) FROM `{self._database}`.{JOB_STATES_ENDS} GROUP BY ALL"
        ).result_rows
        is_new = "".join(
            f" AND (topic != {quote_string(topic)} OR partition != {partition} OR offset >= {end})"
            for topic, partition, end in ends
        )
        gaps = self._client.query(
            f"SELECT topic, partition, min(offset), max(offset) FROM `{self._database}`.{EVENTS} "
            f"WHERE topic IN {_TOPICS}{is_new} GROUP BY ALL ORDER BY ALL"
        ).result_rows
        return {(topic, partition): (first, last) for topic, partition, first, last in gaps}

    def catch_up(self) -> None:
        """Add the records of `find_gaps`. If this is interrupted, the next call continues. Several may run at once."""
        gaps = self.find_gaps()
        total, done = sum(last - first + 1 for first, last in gaps.values()), 0
        report_at = time.monotonic()
        for (topic, partition), (first, last) in gaps.items():
            sources = [name for name, source in SOURCES.items() if source.topic == topic]
            has_requests = "decisions" in sources or "resolutions" in sources
            start = first
            while start <= last:
                if time.monotonic() >= report_at:
                    report_at = time.monotonic() + PROGRESS_EVERY_SEC
                    log.info("filling the table of jobs from earlier events: %d %% done", 100 * done // total)
                end = self._find_piece_end(topic, partition, start, last)
                self._add({(topic, partition): (start, end)}, sources, has_requests=has_requests)
                done += end - start + 1
                start = end + 1

    def _find_piece_end(self, topic: str, partition: int, start: int, last: int) -> int:
        """Return the offset up to which a partition has `CATCH_UP_RECORDS_MAX` records, but at most ``last``."""
        rest = build_range_condition({(topic, partition): (start, last)}, topic, "")
        rows = self._client.query(
            f"SELECT offset FROM `{self._database}`.{EVENTS} WHERE {rest} "
            f"ORDER BY topic, partition, offset LIMIT 1 OFFSET {CATCH_UP_RECORDS_MAX - 1}"
        ).result_rows
        return int(rows[0][0]) if rows else last

    def _add(self, ranges: OffsetRanges, sources: Collection[str], *, has_requests: bool) -> None:
        if sources:
            self._run(build_events_insert(self._database, sources, ranges))
        if has_requests:
            self._run(build_approvers_insert(self._database, ranges))
        if waiting := self._find_jobs_without_intent(ranges):
            self._run(build_events_insert(self._database, ["intents"], waiting))
        ends = ", ".join(
            f"({quote_string(topic)}, {partition}, {last + 1})" for (topic, partition), (_, last) in ranges.items()
        )
        self._run(f"INSERT INTO `{self._database}`.{JOB_STATES_ENDS} VALUES {ends}")

    def _find_jobs_without_intent(self, ranges: OffsetRanges) -> OffsetRanges:
        """Return where the gate began jobs for the intents in these ranges. It may have been copied before them."""
        if not any(topic == INTENTS for topic, _ in ranges):
            return {}
        events = FIRST_EVENTS.format(db=f"`{self._database}`", where=build_range_condition(ranges, INTENTS, "cause_"))
        sql = f"SELECT log_partition, min(log_offset), max(log_offset) FROM ({events}) GROUP BY log_partition"
        return {(DECISIONS, partition): (first, last) for partition, first, last in self._client.query(sql).result_rows}

    def _run(self, statement: str) -> None:
        self._client.command(statement, settings=self._settings)
