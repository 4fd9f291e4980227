"""The rules by which the records of `log.tree` define the Merkle tree: which records are leaves, and in which order.

The rules prevent a fork, which is two different signed trees of the same size. The tree is the result of applying the
records of `log.tree` one by one, so Kafka's order decides what it contains, and no process does. A batch of leaves
counts only if it begins exactly where the tree ends. For example, two projectors both see a tree of 100 leaves:

    offset 7: TreeExtended(first_leaf=100, 3 leaves)    counts; the tree now has 103 leaves
    offset 8: TreeExtended(first_leaf=100, 5 leaves)    ignored, because the tree no longer ends at 100

A checkpoint is signed only for a tree that the topic already has. So neither a second projector nor the late write of a
killed projector can cause a fork. This module is pure.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Event, LeafRange, TreeExtended
from sluicegate.streams.contract.engine import Position, Record
from sluicegate.streams.contract.topics import TREE, is_allowed_on_topic, to_kafka_name
from sluicegate.streams.keys.identity import LOG_KEY_ID, Ed25519Verifier, check_signature
from sluicegate.streams.log.merkle import HASH_BYTES, append_leaf, append_leaves, compute_root
from sluicegate.streams.log.notes import NoteKey

Partition = tuple[str, int]
Offsets = Mapping[Partition, int]


class Leaf(NamedTuple):
    """A record's position and its leaf hash."""

    position: Position
    hash: bytes


class TreeState(msgspec.Struct):
    """The tree after some records of `log.tree` have been applied."""

    size: int = 0
    """The number of leaves."""
    subtrees: list[bytes] = []
    """The root hashes of the complete subtrees. They suffice to compute the root and to append a leaf."""
    ends: dict[Partition, int] = {}
    """For each partition, the offset after the last record that is a leaf."""
    key_number: int = 0
    """Which of the log's keys was used last, counted from 0. Signatures by earlier keys no longer count."""
    checkpoint: str = ""
    """The signed checkpoint with the most leaves."""
    signed_size: int = 0
    """The number of leaves in ``checkpoint``."""
    keys: dict[str, str] = {}
    """The public keys in the last `KeysListed` event, in base64, by key id."""
    last_record: bytes = b""
    """The hash of the last applied record of `log.tree`. The writer sets it; `verify` does not."""

    @property
    def root(self) -> bytes:
        """The root hash."""
        return compute_root(self.subtrees)

    def is_covered(self, position: Position) -> bool:
        """Return whether the tree has a leaf for this position, or for a later one in the same partition."""
        topic, partition, offset = position
        return offset < self.ends.get((topic, partition), 0)

    def open_record(self, record: Record, codec: Codec, keys: Sequence[NoteKey]) -> Event | None:
        """Return the event in a record of `log.tree`, or None if it is not a tree event with a valid signature.

        ``keys`` are all keys that the log has had, oldest first. Once a newer key has signed a record, the state
        rejects older keys, so a stolen key is useless after its renewal.
        """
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
        if batch.first_leaf != self.size:
            return False
        counts = [leaf_range.count for leaf_range in batch.ranges]
        if not counts or min(counts) <= 0:
            return False
        leaf_count = sum(counts)
        if len(batch.gaps) != leaf_count or len(batch.hashes) != leaf_count * HASH_BYTES:
            return False
        # Offsets must increase within each partition, so that no record can get a second leaf.
        ends = dict(self.ends)
        for partition, offsets in iter_ranges(batch):
            if offsets[0] < ends.get(partition, 0) or not all(map(operator.lt, offsets, offsets[1:])):
                return False
            ends[partition] = offsets[-1] + 1
        return True

    def extend(self, batch: TreeExtended) -> list[list[bytes]]:
        """Add a batch that `can_extend` has accepted, and return the completed nodes as `append_leaves` does."""
        hashes = batch.hashes
        leaves = [hashes[start : start + HASH_BYTES] for start in range(0, len(hashes), HASH_BYTES)]
        completed = append_leaves(self.subtrees, self.size, leaves)
        self.size += len(leaves)
        self.ends.update((partition, offsets[-1] + 1) for partition, offsets in iter_ranges(batch))
        return completed

    def append(self, leaf: Leaf) -> list[bytes]:
        """Add a leaf, and return the hashes of the inner nodes that it completes, from height 1 upwards."""
        completed = append_leaf(self.subtrees, self.size, leaf.hash)
        self.size += 1
        topic, partition, offset = leaf.position
        self.ends[topic, partition] = offset + 1
        return completed


class Head(msgspec.Struct):
    """The tree after the records of `log.tree` before ``next_offset``. It is all that is needed to append and sign."""

    next_offset: int
    state: TreeState


def is_signed_by(record: Record, key: NoteKey) -> bool:
    """Check whether a record of `log.tree` is signed with this key of the log."""
    kafka_topic = to_kafka_name(key.tenant, TREE)
    verifiers = {LOG_KEY_ID: Ed25519Verifier(key.public)}
    return check_signature(record.headers, kafka_topic, record.key, record.value, verifiers.get).code is None


def iter_ranges(batch: TreeExtended) -> Iterator[tuple[Partition, list[int]]]:
    """Yield the partition and the offsets of each range in a well-formed batch. `build_batch` shows the encoding."""
    start = 0
    for leaf_range in batch.ranges:
        end = start + leaf_range.count
        # The first leaf of a range is at `first_offset`, so its gap is not used.
        later_gaps = batch.gaps[start + 1 : end]
        offsets = list(accumulate(later_gaps, initial=leaf_range.first_offset))
        yield (leaf_range.topic, leaf_range.partition), offsets
        start = end


def iter_leaves(batch: TreeExtended) -> Iterator[Leaf]:
    """Yield the leaves of a well-formed batch, in order."""
    hash_start = 0
    for (topic, partition), offsets in iter_ranges(batch):
        for offset in offsets:
            hash_end = hash_start + HASH_BYTES
            yield Leaf((topic, partition, offset), batch.hashes[hash_start:hash_end])
            hash_start = hash_end


def build_batch(first_leaf: int, leaves: Sequence[Leaf]) -> TreeExtended:
    """Return the batch that adds these leaves, sorted by position, to a tree that has ``first_leaf`` leaves.

    A batch has one range per partition, and stores each offset as its distance from the previous one. For example, the
    offsets 40, 41 and 44 become ``first_offset=40``, ``count=3`` and the gaps ``[0, 1, 3]``.
    """
    ordered = sorted(leaves)
    offsets_by_partition: dict[Partition, list[int]] = {}
    for (topic, partition, offset), _ in ordered:
        offsets_by_partition.setdefault((topic, partition), []).append(offset)

    ranges: list[LeafRange] = []
    gaps: list[int] = []
    for (topic, partition), offsets in offsets_by_partition.items():
        ranges.append(LeafRange(topic=topic, partition=partition, first_offset=offsets[0], count=len(offsets)))
        gaps.append(0)
        gaps.extend(later - earlier for earlier, later in pairwise(offsets))
    hashes = b"".join(leaf.hash for leaf in ordered)
    return TreeExtended(first_leaf=first_leaf, ranges=ranges, gaps=gaps, hashes=hashes)
