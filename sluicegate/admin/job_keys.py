"""Find the keys that a job id or a run id has used, so that `erase --job` deletes exactly these.

A key belongs to an agent and a month, and an id tells neither. Several agents may use the same id, and one agent may
use it again months later. An agent's answer or cancellation is encrypted with the key of the month in which it is sent.

Every key of a job is first used by a record that its agent has written to `job.intents`, or for a run to
`workflow.triggers`. All later records use the same keys. So the search reads these two topics, and not the gate's
decisions, which would leave out an intent that was refused or that no gate has read yet.

A missed record would be a leak, so each offset of these topics is searched in one of three places:

    ClickHouse     the offsets that it says it has, through its index of job ids
    Kafka          all other offsets, which normally are only the last few
    the archive    those of the other offsets that Kafka has deleted
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from sluicegate.clients.auditor import Auditor
from sluicegate.files.names import AGENT
from sluicegate.processors.clickhouse.tables import to_stored_body
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SealingError, SluicegateError, Unavailable
from sluicegate.schemas.key_ids import job_digits, parse_key_id
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import DAY_MS, INTENTS, TRIGGERS
from sluicegate.streams.log.reading import PartitionId, fetch_offset_ranges, list_log_topics, read_with_archive

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

SHORT_LOG_RECORDS_MAX: Final = 50_000
"""Up to this many records, reading Kafka is faster than starting the embedded ClickHouse."""
FIRST_OFFSETS: Final = 10_000
"""ClickHouse's first row of a partition is looked for among these offsets first, which needs no scan."""
PROGRESS_EVERY: Final = 500_000
"""A long search reports its progress after each so many records."""
_ID_FIELDS: Final = {INTENTS: "job_id", TRIGGERS: "run_id"}
Ranges = dict[PartitionId, range]


@dataclass
class JobKeys:
    """What the log has under an id.

    Attributes:
        units: The agent and month of each key that the id has used.
        unerasable: The agents that have sent content under this id without encryption, or with another job's key.
        is_complete: False if some records are in neither Kafka, ClickHouse nor the archive, and were not searched.
        shared_units: Those of ``units`` that the caller may not expect to erase. In a search for a run, a job has
            the same id there, and so the same key. In a search for a job, a run has.
    """

    units: set[tuple[str, str]] = field(default_factory=set)
    unerasable: set[str] = field(default_factory=set)
    is_complete: bool = True
    shared_units: set[tuple[str, str]] = field(default_factory=set)

    def add(self, tenant: str, job_id: str, body: Mapping[str, Any]) -> None:
        """Add the envelopes of an event with this id. ``body`` is the event as ClickHouse stores it."""
        for envelope in [value for value in body.values() if isinstance(value, dict) and "key_id" in value]:
            try:
                key_id = None if envelope["algorithm"] == NONE else parse_key_id(envelope["key_id"])
            except SealingError:
                key_id = None
            is_own = key_id is not None and (key_id.tenant, key_id.job) == (tenant, job_digits(job_id))
            if key_id is not None and is_own and re.fullmatch(AGENT, key_id.agent_id):
                self.units.add((key_id.agent_id, key_id.month))
            else:  # if that key were erased, an agent could have any job erased by naming its key
                self.unerasable.add(body.get("agent_id", ""))


def find_job_keys(settings: Settings, job_id: str, *, is_run: bool, tell: Callable[[str], None]) -> JobKeys:
    """Search the whole log for an id.

    Args:
        settings: Where Kafka, the audit service and the archive are.
        job_id: The id of a job or a run.
        is_run: Whether only runs are meant. Otherwise both jobs and runs are found.
        tell: Receives a line for the operator, if the search takes long.

    Raises:
        SluicegateError: Kafka cannot be read.
    """
    counts = list_log_topics(settings)
    partitions = [(topic, number) for topic in _ID_FIELDS for number in range(counts[topic])]
    starts, ends = fetch_offset_ranges(settings, partitions)
    jobs, runs, is_complete = JobKeys(), JobKeys(), True

    def add(body: Mapping[str, Any]) -> None:
        (jobs if _ID_FIELDS[INTENTS] in body else runs).add(settings.tenant, job_id, body)

    searched: Ranges = {}
    if sum(ends.values()) > SHORT_LOG_RECORDS_MAX or any(starts.values()):
        try:
            bodies, searched = _search_clickhouse(settings, job_id, partitions)
        except SluicegateError as error:
            tell(f"note: reading the log from Kafka, which takes longer, because {error}")
        else:
            for body in bodies:
                add(body)
    unsearched = list_unsearched(searched, ends)
    total, done = sum(len(offsets) for ranges in unsearched for offsets in ranges.values()), 0
    codec, id_bytes = Codec(get_registry(settings.registry_url)), _encode(job_id)
    for ranges in unsearched:
        since = {partition: offsets.start for partition, offsets in ranges.items()}
        until = {partition: offsets.stop for partition, offsets in ranges.items()}
        kafka_starts = {partition: starts[partition] for partition in ranges}
        first_offsets, records = read_with_archive(settings, since, kafka_starts, until)
        is_complete &= all(first_offsets[partition] <= since[partition] for partition in ranges)
        for record in records:
            done += 1
            if done % PROGRESS_EVERY == 0:
                tell(f"searched {done:,} of about {total:,} records")
            # Avro stores a text as its bytes, so nearly all records are ruled out without decoding them.
            event = codec.decode_known_fields(record.value, record.headers) if id_bytes in record.value else None
            if event is not None and getattr(event, _ID_FIELDS[record.topic], None) == job_id:
                add(to_stored_body(event))
    if is_run:
        return JobKeys(runs.units, runs.unerasable, is_complete, shared_units=runs.units & jobs.units)
    return JobKeys(jobs.units | runs.units, jobs.unerasable | runs.unerasable, is_complete, shared_units=runs.units)


def list_unsearched(searched: Ranges, ends: Mapping[PartitionId, int]) -> list[Ranges]:
    """Return the offsets before and after the searched ones, as up to two groups with one range for each partition.

    >>> list_unsearched({("t", 0): range(5, 90)}, {("t", 0): 100, ("t", 1): 7})
    [{('t', 0): range(0, 5)}, {('t', 0): range(90, 100), ('t', 1): range(0, 7)}]
    """
    before: Ranges = {}
    after: Ranges = {}
    for partition, end in ends.items():
        covered = searched.get(partition) or range(0)
        if older := range(min(covered.start, end)):
            before[partition] = older
        if newer := range(covered.stop, end):
            after[partition] = newer
    return [ranges for ranges in (before, after) if ranges]


def _search_clickhouse(
    settings: Settings, job_id: str, partitions: Sequence[PartitionId]
) -> tuple[list[dict[str, Any]], Ranges]:
    """Return the events with this id, and the offsets that ClickHouse had during the whole search."""
    auditor = Auditor(settings)

    def query(sql: str) -> list[list[Any]]:
        table = auditor.query(sql, raw=True)
        if table.truncated:
            raise Unavailable("ClickHouse has more records with this id than one query returns")
        return table.rows

    def query_offsets(offset: str, source: str) -> dict[PartitionId, int]:
        rows = query(f"SELECT topic, partition, {offset} FROM {source} GROUP BY topic, partition")  # noqa: S608  # constants
        return {(topic, int(number)): int(value) for topic, number, value in rows}

    topics = sorted({topic for topic, _ in partitions})
    in_topics = f"topic IN ({', '.join(map(repr, topics))})"
    # The ends are read before the search and the starts after it, because rows are added and deleted meanwhile.
    ends = query_offsets("max(projected_to)", f"log_ends WHERE {in_topics}")
    bodies = [json.loads(body) for sql in _build_searches(job_id) for (body,) in query(sql)]
    starts = query_offsets("min(offset)", f"events WHERE {in_topics} AND offset < {FIRST_OFFSETS}")
    if any(end > FIRST_OFFSETS and partition not in starts for partition, end in ends.items()):
        starts = query_offsets("min(offset)", f"events WHERE {in_topics}")
    if settings.clickhouse_retention_days:  # ClickHouse deletes expired rows in no particular order
        kept_since_ms = wall_clock.now_ms() - settings.clickhouse_retention_days * DAY_MS
        kept_starts = fetch_offset_ranges(settings, partitions, since_ms=kept_since_ms)[0]
        starts = {partition: max(start, kept_starts[partition]) for partition, start in starts.items()}
    return bodies, {partition: range(start, ends.get(partition, 0)) for partition, start in starts.items()}


def _build_searches(job_id: str) -> Iterator[str]:
    """Yield the queries for the events with an id. The id is written in hex, so it cannot change the query."""
    literal = f"unhex('{_encode(job_id).hex()}')"
    select = "SELECT DISTINCT body FROM events WHERE topic ="
    yield f"{select} '{INTENTS}' AND job_id = {literal}"
    for table in ("triggers", "run_commands"):
        positions = f"SELECT log_partition, log_offset FROM {table} WHERE run_id = {literal}"  # noqa: S608  # see above
        yield f"{select} '{TRIGGERS}' AND (partition, offset) IN ({positions})"


def _encode(job_id: str) -> bytes:
    return job_id.encode("utf-8", "surrogatepass")
