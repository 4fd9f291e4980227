"""Hash and index the records of some partitions: the part of the tree's work that each projector does for its share.

The appender says where the tree ends in each partition, and gets the hashes of the records after that:

    hasher.hash({("job.decisions", 2): 40}, {("job.decisions", 2): 45}, count_max=20_000)

Hashes follow from the log alone. So any projector can hash any partition, and a new owner needs nothing from the former
one. The same pass adds the records to the index for proofs.

The index of a partition is complete from offset 0 up to a stored offset. A new owner first has to read the partition
from its beginning (`index_to`), and until then `find` refuses to answer. So a proof is never silently incomplete.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Generator, Iterator, Mapping
from typing import Final, Protocol

import msgspec

from sluicegate.processors.tree.index import INDEXED_TOPICS, IndexEntry, Indexer
from sluicegate.processors.tree.state import Leaf, Offsets, Partition, build_batch
from sluicegate.processors.tree.store import Lookup, TreeStore
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Event, TreeExtended
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.log.merkle import hash_record

INDEX_RECORDS_MAX: Final = 20_000
"""How many records are indexed in one transaction. `Hasher.hash` also closes a gap in the index of up to this size."""
FIND_SEC_MAX: Final = 5.0
"""How long a lookup waits for an index that is behind."""


class LogAccess(Protocol):
    """The log of one tenant, as the tree needs it. Every method may raise Unavailable."""

    def identify(self) -> str:
        """Return an id that is unique to this log, so that a cache of another log is not used by mistake."""
        ...

    def fetch_ends(self) -> dict[Partition, int]:
        """Return, for every partition, the offset before which every record is either committed or aborted."""
        ...

    def read(self, starts: Offsets, ends: Offsets) -> Iterator[Record]:
        """Yield the committed records from ``starts`` up to ``ends`` that still exist, each partition in order.

        Several threads may call this method at once.
        """
        ...

    def get_records(self, positions: Collection[Position]) -> dict[Position, Record]:
        """Return the records at these positions. A record that no longer exists is left out."""
        ...

    def write(self, event: Event, signer: Ed25519Signer) -> Record:
        """Sign an event and append it to `log.tree`. The record may still arrive after an error was raised."""
        ...


class Hashed(msgspec.Struct, frozen=True):
    """The leaves of some records, and the offsets after them. The appender sets the batch's ``first_leaf``."""

    batch: TreeExtended
    reached: dict[Partition, int]


def select_indexed(offsets: Offsets) -> dict[Partition, int]:
    """Return the offsets of those partitions whose records can have names."""
    return {partition: offset for partition, offset in offsets.items() if partition[0] in INDEXED_TOPICS}


class Hasher:
    """Hashes and indexes records. It keeps all its state in ``store``, so any number of threads may use it."""

    def __init__(self, access: LogAccess, store: TreeStore, indexer: Indexer) -> None:
        self._access, self._store, self._indexer = access, store, indexer

    def hash(self, starts: Offsets, ends: Offsets, count_max: int) -> Generator[Hashed]:
        """Yield the leaves from ``starts`` up to ``ends``, at most ``count_max`` at a time. Raises Unavailable."""
        index_starts = self._choose_index_starts(starts)
        read_starts = {partition: min(start, index_starts.get(partition, start)) for partition, start in starts.items()}
        leaves: list[Leaf] = []
        entries: list[tuple[IndexEntry, Position]] = []
        reached = dict(read_starts)

        def finish() -> Hashed:
            self._store.add_names(entries, index_starts, reached)
            hashed_to = {partition: max(start, reached[partition]) for partition, start in starts.items()}
            return Hashed(build_batch(0, leaves), hashed_to)

        for record in self._access.read(read_starts, ends):
            position, partition = get_position(record), (record.topic, record.partition)
            if record.offset >= index_starts.get(partition, math.inf):
                entries += [(entry, position) for entry in self._indexer.list_entries(record)]
            if record.offset >= starts[partition]:
                leaves.append(Leaf(position, hash_record(record)))
            reached[partition] = record.offset + 1
            if len(leaves) == count_max:
                yield finish()
                index_starts = {partition: max(start, reached[partition]) for partition, start in index_starts.items()}
                leaves, entries = [], []
        # A partition can end with transaction markers or aborted records, so its end may lie beyond the last record.
        reached = {partition: ends[partition] for partition in starts}
        yield finish()

    def _choose_index_starts(self, starts: Offsets) -> dict[Partition, int]:
        """Return where the index ends in each partition in which it is close enough to ``starts`` to be continued."""
        indexed = self._store.read_offsets()
        chosen: dict[Partition, int] = {}
        gaps = 0
        for partition, start in select_indexed(starts).items():
            gap = max(start - indexed.get(partition, 0), 0)
            if gaps + gap <= INDEX_RECORDS_MAX:
                gaps += gap
                chosen[partition] = indexed.get(partition, 0)
        return chosen

    def find_unindexed(self, ends: Offsets) -> dict[Partition, int]:
        """Return where the index ends in each partition in which it ends before ``ends``."""
        indexed = self._store.read_offsets()
        starts = {partition: indexed.get(partition, 0) for partition in select_indexed(ends)}
        return {partition: start for partition, start in starts.items() if start < ends[partition]}

    def index_to(self, ends: Offsets, deadline: float = math.inf) -> None:
        """Extend the index up to ``ends``, or until ``deadline`` in `time.monotonic` seconds. Raises Unavailable."""
        starts = self.find_unindexed(ends)
        if not starts:
            return
        entries: list[tuple[IndexEntry, Position]] = []
        reached = dict(starts)
        for count, record in enumerate(self._access.read(starts, ends), 1):
            entries += [(entry, get_position(record)) for entry in self._indexer.list_entries(record)]
            reached[record.topic, record.partition] = record.offset + 1
            is_late = time.monotonic() > deadline
            if is_late or count % INDEX_RECORDS_MAX == 0:
                self._store.add_names(entries, starts, reached)
                starts, entries = dict(reached), []
            if is_late:
                return
        self._store.add_names(entries, starts, ends)

    def find(self, lookup: Lookup, ends: Mapping[Partition, int]) -> list[Position]:
        """Look up a name in the partitions of ``ends``. Raises Unavailable unless the index reaches these offsets."""
        self.index_to(ends, time.monotonic() + FIND_SEC_MAX)
        with self._store.connection():  # nobody may delete a part of the index between the check and the lookup
            if starts := self.find_unindexed(ends):
                missing = sum(ends[partition] - start for partition, start in starts.items())
                raise Unavailable(
                    f"a projector has taken over partitions and is still indexing them, with {missing} offsets to go; "
                    "try again later"
                )
            return self._store.find(lookup, {number for _, number in ends})
