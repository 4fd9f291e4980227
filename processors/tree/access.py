"""The two implementations of `LogAccess`, through which the tree's writer reads the log.

The projector uses `KafkaAccess`. It falls back to the archive for records that Kafka has deleted by age, so that an old
job still has a proof. `sluicegate audit job ID --proof FILE --log log.jsonl` uses `CopyAccess`. That class refuses to
write, because a checkpoint that exists only in a copy could differ from the real log's and look like a fork.
"""

from __future__ import annotations

import logging
import math
import time
import uuid
from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING, Final

from confluent_kafka import OFFSET_END

from sluicegate.processors.clickhouse.share import USER, get_meters
from sluicegate.processors.tree.state import Offsets, Partition
from sluicegate.processors.tree.store import TREE_PARTITION
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.schemas.events import Event
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import TREE, to_kafka_name
from sluicegate.streams.kafka.client import Publisher, Tail, build_signed_headers, fetch_records
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.log.reading import fetch_offset_ranges, fetch_topics, read_from
from sluicegate.streams.log.scratch import StoredRecords
from sluicegate.streams.log.segments import SegmentArchive

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger("sluicegate.tree")

PROGRESS_AFTER_SEC: Final = 2.0
PROGRESS_EVERY_SEC: Final = 10.0
"""A read that takes longer than `PROGRESS_AFTER_SEC` logs its progress, but all reads together at most this often."""


class KafkaAccess:
    """The `LogAccess` of a projector. What Kafka has deleted comes from the archive.

    It reads only when asked, so a quiet log costs Kafka two small requests for each `fetch_ends`.
    """

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self._settings, self._codec = settings, codec
        self._metadata = Tail(settings, USER, (), start={})
        self._publisher: Publisher | None = None
        self._in_kafka_from: dict[Partition, int] = {TREE_PARTITION: 0}
        """For each partition, an offset from which on a read needed nothing from the archive."""
        self._report_at = 0.0

    def identify(self) -> str:
        """As `LogAccess.identify`."""
        return self._metadata.cluster_id(TREE)

    def fetch_ends(self) -> dict[Partition, int]:
        """As `LogAccess.fetch_ends`."""
        self._metadata.poll(0)
        topics = fetch_topics(self._metadata.consumer, self._settings.tenant, USER)
        partitions = [(topic, partition) for topic, count in topics.items() for partition in range(count)]
        ends = self._metadata.offsets_at(partitions, OFFSET_END)  # As a timestamp, this asks for the end offset.
        if TREE_PARTITION not in ends or len(ends) < len(partitions):
            raise Unavailable(
                f"Kafka does not say where each partition ends; if `{TREE}` is missing, run `sluicegate init`"
            )
        return ends

    def read(self, starts: Offsets, ends: Offsets) -> Iterator[Record]:
        """As `LogAccess.read`."""
        starts = dict(starts)
        count, report_at = 0, max(self._report_at, time.monotonic() + PROGRESS_AFTER_SEC)
        try:
            yield from self._read_archived(starts, ends)
            for record in read_from(self._settings, starts, ends, user=USER):
                count += 1
                starts[record.topic, record.partition] = record.offset
                if time.monotonic() >= report_at:
                    report_at = self._report_at = time.monotonic() + PROGRESS_EVERY_SEC
                    subject = "the hashes of the tree" if record.topic == TREE else "the log for the tree"
                    log.info("reading %s: %d offsets to go", subject, sum(ends[at] - starts[at] for at in starts))
                yield record
        finally:
            get_meters().records_read.labels("appender" if TREE_PARTITION in starts else "tree").inc(count)

    def _read_archived(self, starts: dict[Partition, int], ends: Offsets) -> Iterator[Record]:
        """Yield the records that only the archive still has, and move ``starts`` past them."""
        # Only a first read can be so far behind that Kafka has deleted what it needs.
        unchecked = [at for at, start in starts.items() if start < self._in_kafka_from.get(at, math.inf)]
        if not unchecked:
            return
        archive = SegmentArchive(self._settings.archive_path)
        archived = [partition for partition in unchecked if starts[partition] < archive.get_end_offset(partition)]
        oldest_in_kafka = fetch_offset_ranges(self._settings, archived, USER)[0] if archived else {}
        for partition in unchecked:
            kafka_start = max(starts[partition], oldest_in_kafka.get(partition, 0))
            if starts[partition] < kafka_start:
                yield from archive.records(partition, starts[partition], min(kafka_start, ends[partition]))
            starts[partition] = self._in_kafka_from[partition] = kafka_start

    def get_records(self, positions: Collection[Position]) -> dict[Position, Record]:
        """As `LogAccess.get_records`."""
        found = fetch_records(self._settings, USER, positions)
        missing = set(positions) - found.keys()
        if missing:
            archive = SegmentArchive(self._settings.archive_path)
            for topic, partition, offset in missing:
                for record in archive.records((topic, partition), offset, offset + 1):
                    found[get_position(record)] = record
        return found

    def write(self, event: Event, signer: Ed25519Signer) -> Record:
        """As `LogAccess.write`."""
        self._publisher = self._publisher or Publisher(self._settings, USER)
        topic = to_kafka_name(self._settings.tenant, TREE)
        key = self._settings.tenant.encode()
        value = self._codec.encode(event)
        record_id = f"tree-{uuid.uuid4().hex}"
        headers = build_signed_headers(signer, topic, event, record_id, wall_clock.now_ms(), key, value)
        written = self._publisher.publish(TREE, key, value, headers)
        return Record(*TREE_PARTITION, written.offset, key, value, headers, written.timestamp_ms)

    def close(self) -> None:
        """Close the connections."""
        self._metadata.close()
        self._publisher = None


class CopyAccess:
    """The `LogAccess` of a copy of a log. It cannot be written: a checkpoint that the log lacks could be a fork."""

    def __init__(self, records: StoredRecords) -> None:
        self.records = records

    def identify(self) -> str:
        """As `LogAccess.identify`."""
        return "copy"

    def fetch_ends(self) -> dict[Partition, int]:
        """As `LogAccess.fetch_ends`."""
        return {TREE_PARTITION: 0} | self.records.list_ends()

    def read(self, starts: Offsets, ends: Offsets) -> Iterator[Record]:
        """As `LogAccess.read`."""
        for partition, start in starts.items():
            yield from self.records.iter_range(*partition, start, ends[partition])

    def get_records(self, positions: Collection[Position]) -> dict[Position, Record]:
        """As `LogAccess.get_records`."""
        return {get_position(record): record for record in filter(None, map(self.records.get_record, positions))}

    def write(self, event: Event, signer: Ed25519Signer) -> Record:
        """Raises InvariantBroken."""
        raise InvariantBroken("the tree of a copy must not grow")
