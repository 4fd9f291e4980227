"""The log as the tree reads and writes it: in Kafka, or in a copy."""

from __future__ import annotations

import uuid
from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING, Final

from confluent_kafka import OFFSET_END

from sluicegate.processors.tree.state import Partition
from sluicegate.processors.tree.writer import TREE_PARTITION, Offsets
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.schemas.events import Event
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import TREE, to_kafka_name
from sluicegate.streams.kafka.client import Publisher, Tail, build_signed_headers
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.log.reading import fetch_topics, read_from
from sluicegate.streams.log.scratch import StoredRecords
from sluicegate.streams.log.segments import SegmentArchive

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

USER: Final = "projector"
GAP_MAX: Final = 2_000
"""Up to this many offsets between two wanted records are read, too: that is quicker than a new connection."""


class KafkaAccess:
    """The `LogAccess` of a projector. What Kafka has deleted comes from the archive.

    It reads only when asked, so a quiet log costs Kafka two small requests for each `fetch_ends`.
    """

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self._settings, self._codec = settings, codec
        self._metadata = Tail(settings, USER, (), start={})
        self._publisher: Publisher | None = None
        self._is_first_read = True

    def identify(self) -> str:
        """As `LogAccess.identify`."""
        return self._metadata.cluster_id(TREE)

    def fetch_ends(self) -> dict[Partition, int]:
        """As `LogAccess.fetch_ends`."""
        self._metadata.poll(0)
        topics = fetch_topics(self._metadata.consumer, self._settings.tenant, USER)
        partitions = [(topic, partition) for topic, count in topics.items() for partition in range(count)]
        ends = self._metadata.offsets_at(partitions, OFFSET_END)  # Kafka takes this time to mean the end
        if TREE_PARTITION not in ends or len(ends) < len(partitions):
            raise Unavailable(
                f"Kafka does not say where each partition ends; if `{TREE}` is missing, run `sluicegate init`"
            )
        return ends

    def read(self, starts: Offsets, ends: Offsets) -> Iterator[Record]:
        """As `LogAccess.read`."""
        starts = dict(starts)
        if self._is_first_read and TREE_PARTITION not in starts:  # later reads are never that far behind
            archive, self._is_first_read = SegmentArchive(self._settings.archive_path), False
            for partition in [at for at, start in starts.items() if start < archive.get_end_offset(at)]:
                first = max(starts[partition], self._metadata.fetch_offset_range(*partition)[0])
                yield from archive.records(partition, starts[partition], first)
                starts[partition] = first
        yield from read_from(self._settings, starts, ends, user=USER)

    def get_records(self, positions: Collection[Position]) -> dict[Position, Record]:
        """As `LogAccess.get_records`."""
        wanted, waiting, found = set(positions), sorted(positions), dict[Position, Record]()
        while waiting:
            starts: dict[Partition, int] = {}
            ends: dict[Partition, int] = {}
            for topic, partition, offset in waiting:
                if offset <= ends.get((topic, partition), offset) + GAP_MAX:
                    starts.setdefault((topic, partition), offset)
                    ends[topic, partition] = offset + 1
            records = read_from(self._settings, starts, ends, user=USER)
            found |= {get_position(record): record for record in records if get_position(record) in wanted}
            waiting = [position for position in waiting if position[2] >= ends[position[:2]]]
        if missing := wanted - found.keys():
            archive = SegmentArchive(self._settings.archive_path)
            archived = (
                one for topic, partition, at in missing for one in archive.records((topic, partition), at, at + 1)
            )
            found |= {get_position(record): record for record in archived}
        return found

    def write(self, event: Event, signer: Ed25519Signer) -> Record:
        """As `LogAccess.write`."""
        self._publisher = self._publisher or Publisher(self._settings, USER)
        tenant, value = self._settings.tenant, self._codec.encode(event)
        topic, key, record_id = to_kafka_name(tenant, TREE), tenant.encode(), f"tree-{uuid.uuid4().hex}"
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
