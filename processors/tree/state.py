"""What the topic `log.tree` says: which records are leaves, and in which order. Pure.

The tree is the fold of that topic, so Kafka's order decides and no process does. A batch counts only if it begins where
the tree ends, and a checkpoint is signed only for a tree that the topic already has. So two projectors, or one that is
killed and whose write arrives late, never sign two different trees.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import accumulate, groupby, pairwise
from typing import NamedTuple

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Event, LeafRange, TreeExtended
from sluicegate.streams.contract.engine import Position, Record
from sluicegate.streams.contract.topics import TREE, is_allowed_on_topic, to_kafka_name
from sluicegate.streams.keys.identity import LOG_KEY_ID, Ed25519Verifier, check_signature
from sluicegate.streams.log.merkle import HASH_BYTES, append_leaf, compute_root
from sluicegate.streams.log.notes import NoteKey

Partition = tuple[str, int]


class Leaf(NamedTuple):
    """A record's position and its leaf hash."""

    position: Position
    hash: bytes


class TreeState(msgspec.Struct):
    """The tree after some records of `log.tree`. ``ends`` has, by partition, the offset after its last leaf."""

    size: int = 0
    subtrees: list[bytes] = []
    ends: dict[Partition, int] = {}
    key_number: int = 0
    """Which of the log's keys was used last, from 0. An earlier one no longer counts."""
    checkpoint: str = ""
    """The largest signed checkpoint."""
    signed_size: int = 0
    keys: dict[str, str] = {}
    """Those of the last `KeysListed`."""
    last_record: bytes = b""
    """The hash of the last record of `log.tree`; only a projector keeps it."""

    @property
    def root(self) -> bytes:
        """The root hash."""
        return compute_root(self.subtrees)

    def is_covered(self, position: Position) -> bool:
        """Check whether the tree has passed a position."""
        return position[2] < self.ends.get(position[:2], 0)

    def open_record(self, record: Record, codec: Codec, keys: Sequence[NoteKey]) -> Event | None:
        """Return the event in a record of `log.tree`; None unless a key that counts has signed it."""
        event = codec.decode_or_none(record.value)
        if event is None or not is_allowed_on_topic(type(event).__name__, TREE):
            return None
        for number in range(self.key_number, len(keys)):
            if is_signed_by(record, keys[number]):
                self.key_number = number
                return event
        return None

    def can_extend(self, batch: TreeExtended) -> bool:
        """Check that a batch is well-formed, begins where the tree ends, and repeats no record."""
        counts = [entry.count for entry in batch.ranges]
        is_whole = (
            min(counts, default=0) > 0 and sum(counts) * HASH_BYTES == len(batch.hashes) == len(batch.gaps) * HASH_BYTES
        )
        if batch.first_leaf != self.size or not is_whole:
            return False
        ends = dict(self.ends)
        for (topic, partition, offset), _ in iter_leaves(batch):
            if offset < ends.get((topic, partition), 0):
                return False
            ends[topic, partition] = offset + 1
        return True

    def append(self, leaf: Leaf) -> list[bytes]:
        """Add a leaf. Returns the nodes that it completes, by height from 1."""
        completed = append_leaf(self.subtrees, self.size, leaf.hash)
        self.size += 1
        self.ends[leaf.position[:2]] = leaf.position[2] + 1
        return completed


def is_signed_by(record: Record, key: NoteKey) -> bool:
    """Check whether a record of `log.tree` is signed with this key of the log."""
    topic, keys = to_kafka_name(key.tenant, TREE), {LOG_KEY_ID: Ed25519Verifier(key.public)}
    return check_signature(record.headers, topic, record.key, record.value, keys.get).code is None


def iter_ranges(batch: TreeExtended) -> Iterator[tuple[Partition, list[int]]]:
    """Yield each range of a well-formed batch as its partition and its offsets."""
    bounds = pairwise(accumulate((entry.count for entry in batch.ranges), initial=0))
    for entry, (start, end) in zip(batch.ranges, bounds, strict=True):
        yield (entry.topic, entry.partition), list(accumulate(batch.gaps[start + 1 : end], initial=entry.first_offset))


def iter_leaves(batch: TreeExtended) -> Iterator[Leaf]:
    """Yield the leaves of a well-formed batch, in order."""
    positions = ((*partition, offset) for partition, offsets in iter_ranges(batch) for offset in offsets)
    for number, position in enumerate(positions):
        yield Leaf(position, batch.hashes[number * HASH_BYTES : (number + 1) * HASH_BYTES])


def build_batch(first_leaf: int, leaves: Sequence[Leaf]) -> TreeExtended:
    """Return the batch that adds these leaves, in the order of their positions."""
    ordered, ranges, gaps = sorted(leaves), [], list[int]()
    for (topic, partition), members in groupby(ordered, lambda leaf: leaf.position[:2]):
        offsets = [leaf.position[2] for leaf in members]
        ranges.append(LeafRange(topic=topic, partition=partition, first_offset=offsets[0], count=len(offsets)))
        gaps += [0, *(later - earlier for earlier, later in pairwise(offsets))]
    return TreeExtended(first_leaf=first_leaf, ranges=ranges, gaps=gaps, hashes=b"".join(leaf.hash for leaf in ordered))
