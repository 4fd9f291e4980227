"""Check the log against its Merkle tree, and the tree against its signed checkpoints.

The replay finds events that do not follow from their inputs. It cannot find a history that was rewritten consistently,
for example by removing a job together with all its events. The tree (RFC 6962, section 2.1) does. This module builds it
again from `log.tree`, hashes each record, and reports these kinds of fault:

    altered      a record does not have the hash of its leaf
    removed      a leaf has no record, and Kafka cannot have deleted it by age
    inserted     a record lies before the last leaf of its partition, but has no leaf
    rewritten    the tree had another root hash according to a checkpoint that somebody kept
    shortened    the tree has fewer leaves than such a checkpoint

Only the last two can expose somebody who has the log's key, and they need checkpoints from `verify --against`. This
module is pure.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from sluicegate.processors.tree.state import Leaf, Partition, TreeState, is_signed_by, iter_leaves, iter_ranges
from sluicegate.processors.verify.report import TreeReport, VerifyReport
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import CheckpointSigned, KeysListed, TreeExtended
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import OUTPUTS, TREE, get_topic_spec
from sluicegate.streams.keys.identity import get_signed_ms
from sluicegate.streams.log.merkle import hash_record
from sluicegate.streams.log.notes import NoteKey, TreeHead, open_checkpoint
from sluicegate.streams.log.scratch import StoredRecords

ROOTS_MAX: Final = 1_000
"""How many batches may come between a tree and its checkpoint. With one projector it is none."""
UNSIGNED_MS_MAX: Final = 60_000
"""In a copy from somebody else, the records that no checkpoint covers may span at most this time."""
OUTPUTS_MS_MIN: Final = 86_400_000
"""`content_retention_days` can be as short as this."""
_WHOLE_TREE: Final = (TREE, 0, -1)
"""The position at which a fault is reported if it concerns no single record."""


class TreeProgress(msgspec.Struct):
    """How far the tree was checked. ``unsigned`` are the leaf hashes of records that it did not cover yet."""

    state: TreeState = msgspec.field(default_factory=TreeState)
    unsigned: dict[Position, bytes] = {}


def find_listed_keys(
    codec: Codec, records: Iterable[Record], trusted: Sequence[NoteKey]
) -> tuple[NoteKey, KeysListed] | None:
    """Return the last list of keys in these records of `log.tree` that a trusted key has signed, and that key."""
    found = None
    for record in records:
        event = codec.decode_or_none(record.value)
        if not isinstance(event, KeysListed):
            continue
        signing_key = next((key for key in trusted if is_signed_by(record, key)), None)
        if signing_key is not None:
            found = (signing_key, event)
    return found


def compare_unsigned(
    before: TreeProgress, records: StoredRecords, starts: Mapping[Partition, int], report: VerifyReport
) -> None:
    """Check that the records which an earlier run saw, and which no checkpoint covered then, are still unchanged.

    ``records`` must be the whole log.
    """
    for position, leaf_hash in before.unsigned.items():
        record = records.get_record(position)
        is_expired = record is None and _is_before_start(position, starts)
        if not is_expired and (record is None or hash_record(record) != leaf_hash):
            report.add_fault("altered", position, "this record was changed or removed since the last run")


def _is_before_start(position: Position, starts: Mapping[Partition, int]) -> bool:
    """Return whether a position lies before the first record that its partition still has."""
    topic, partition, offset = position
    return offset < starts.get((topic, partition), 0)


def check_received_copy(report: VerifyReport) -> None:
    """Add a fault if the tree in a copy from somebody else leaves more than a minute of records unsigned.

    Anybody can cut off the end of `log.tree` in a copy without a key, and could then change the uncovered records.
    """
    tree = report.tree or TreeReport()
    if tree.unsigned_until_ms - tree.unsigned_since_ms > UNSIGNED_MS_MAX:
        causes = "the tree was cut off, or the projector was down; ask for a new copy"
        report.add_fault(
            "unsigned",
            _WHOLE_TREE,
            f"no checkpoint covers {tree.unsigned} records that span more than a minute: {causes}",
        )


def check_expiry(report: VerifyReport, now_ms: int) -> None:
    """Add a fault if records are missing at the beginning of a partition before their time.

    ``now_ms`` is the reader's own time, in milliseconds since the epoch.
    """
    if report.tree is not None and report.tree.may_expire_at_ms > now_ms:
        message = "records are missing as if Kafka had deleted them by age, but they are too young"
        report.add_fault("removed", _WHOLE_TREE, f"{message}; check the topics' retention, and `archive_dir`")


class TreeChecker:
    """Checks one log once. Faults go into ``report``.

    Args:
        codec: Decodes the records.
        keys: Every key that the log has had, today's last.
        records: The log. Its topic `log.tree` must have been read first, so that no leaf is ahead of the records.
        starts: Where the partitions begin, if not at 0.
        report: Gets faults and counts.
        before: Where an earlier run ended, if only later records are given.
    """

    def __init__(
        self,
        codec: Codec,
        keys: Sequence[NoteKey],
        records: StoredRecords,
        starts: Mapping[Partition, int],
        report: VerifyReport,
        before: TreeProgress | None = None,
    ) -> None:
        self._codec = codec
        self._keys = keys
        self._records = records
        self._starts = starts
        self._report = report
        self.progress = before or TreeProgress()
        self._state = self.progress.state
        self._counts = TreeReport()
        self._roots = OrderedDict({self._state.size: self._state.root})
        """The root hash after each of the latest batches, by the size of the tree."""
        self._earlier: dict[int, set[bytes]] = {}
        """The root hashes in checkpoints from elsewhere, by size. An entry is removed when the tree reaches it."""

    def run(self, earlier: Iterable[str] = (), *, keep_unsigned: bool = False) -> None:
        """Check the log. ``earlier`` are signed checkpoints from elsewhere, which the tree must continue.

        With ``keep_unsigned``, the hashes of records that have no leaf yet are saved in ``progress`` for the next run.
        """
        for note in earlier:
            head = open_checkpoint(note, self._keys)
            if head is None:
                message = f"an earlier checkpoint, of `{note.split()[0][:200]}`, is not signed by any key of this log"
                causes = (
                    "it is another log's, it was changed, or this log has replaced it, ends before a renewal, "
                    "or has overruled its key"
                )
                self._report.add_fault("other_log", _WHOLE_TREE, f"{message}: {causes}")
            elif head.size:
                self._earlier.setdefault(head.size, set()).add(head.root)
        for record in self._records.iter_records(TREE):
            self._apply(record)
        if self._earlier:
            message = (
                f"an earlier checkpoint has {max(self._earlier)} records, and the tree now has only "
                f"{self._state.size}; if this is a copy that was made before that checkpoint, ask for a new one"
            )
            self._report.add_fault("shortened", _WHOLE_TREE, message)
        self._count_unsigned(keep_unsigned)
        self._counts.size, self._counts.checkpoint = self._state.signed_size, self._state.checkpoint
        self._report.tree = self._counts

    def _apply(self, record: Record) -> None:
        state = self._state
        event = state.open_record(record, self._codec, self._keys)
        if event is None:
            self._report.add_fault("foreign", record, "this record is not signed with the log's key of that time")
        elif isinstance(event, TreeExtended) and state.can_extend(event):
            self._extend(event, get_signed_ms(record.headers))
        elif isinstance(event, TreeExtended) and event.first_leaf >= state.size:
            # A batch that begins before the end is harmless: its projector only lost the race against another one.
            self._report.add_fault("tree", record, f"this batch does not continue the tree of {state.size} records")
        elif isinstance(event, CheckpointSigned):
            self._check_checkpoint(record, event.note, open_checkpoint(event.note, self._keys))

    def _check_checkpoint(self, record: Record, note: str, head: TreeHead | None) -> None:
        if head is None or self._roots.get(head.size) != head.root:
            self._report.add_fault("tree", record, "this checkpoint is not that of the records before it")
        elif head.size >= self._state.signed_size:
            self._state.checkpoint, self._state.signed_size = note, head.size
            self._counts.signed_at_ms = get_signed_ms(record.headers)

    def _extend(self, batch: TreeExtended, signed_ms: int) -> None:
        """Append a batch that was signed at ``signed_ms`` to the tree, and compare each of its leaves with the log."""
        state = self._state
        leaves = iter_leaves(batch)
        for (topic, partition), offsets in iter_ranges(batch):
            # Reading from the partition's previous leaf on also finds records that the batch has skipped.
            start, end = state.ends.get((topic, partition), 0), offsets[-1] + 1
            hashes: dict[int, bytes] = {}
            for record in self._records.iter_range(topic, partition, start, end):
                hashes[record.offset] = _hash_stored_record(record)
                if record.original_sha256:  # its leaf covers its append time, and may have been signed much later
                    self._note_expiry(OUTPUTS, min(record.timestamp_ms, signed_ms))
            expired_before = self._counts.expired
            for offset in offsets:
                leaf = next(leaves)
                self._compare(leaf, self.progress.unsigned.pop(leaf.position, None), hashes.pop(offset, None))
                state.append(leaf)
                if state.size in self._earlier:
                    self._compare_with_earlier(self._earlier.pop(state.size))
            if self._counts.expired > expired_before:
                self._note_expiry(topic, signed_ms)
            for offset in hashes:  # The records that are left have no leaf.
                position = (topic, partition, offset)
                self._report.add_fault("inserted", position, "the tree skips this record")
        self._roots[state.size] = state.root
        if len(self._roots) > ROOTS_MAX:
            self._roots.popitem(last=False)

    def _note_expiry(self, topic: str, written_by_ms: int) -> None:
        """Remember from when on a record that existed at this time can have been deleted by age; see `check_expiry`."""
        retention_ms = OUTPUTS_MS_MIN if topic == OUTPUTS else get_topic_spec(topic).retention_ms
        self._counts.may_expire_at_ms = max(self._counts.may_expire_at_ms, written_by_ms + retention_ms)

    def _compare(self, leaf: Leaf, earlier_hash: bytes | None, current_hash: bytes | None) -> None:
        """Compare a leaf with its record's hash in an earlier run and in this run. A hash is None if not seen."""
        seen_hashes = {earlier_hash, current_hash} - {None}
        if seen_hashes:
            if seen_hashes != {leaf.hash}:
                self._report.add_fault("altered", leaf.position, "this record is not the one that the tree has")
        elif _is_before_start(leaf.position, self._starts):
            self._counts.expired += 1
        else:
            self._report.add_fault("removed", leaf.position, "the tree has this record, and the log does not")

    def _compare_with_earlier(self, roots: set[bytes]) -> None:
        if roots == {self._state.root}:
            self._counts.earlier_count += 1
            self._counts.earlier_size = self._state.size
        else:
            message = (
                f"the first {self._state.size} records differ from an earlier checkpoint: the log was rewritten, or "
                "forked"
            )
            self._report.add_fault("rewritten", _WHOLE_TREE, message)

    def _count_unsigned(self, keep: bool) -> None:
        """Count the records that no checkpoint covers. With ``keep``, save the hashes of those without a leaf."""
        unsigned = self.progress.unsigned
        for position in [position for position in unsigned if self._state.is_covered(position)]:
            self._report.add_fault("removed", position, "an earlier run saw this record, and the tree has passed it")
        for (topic, partition), end in self._records.list_ends().items():
            if topic == TREE:  # The tree's own records never become leaves.
                continue
            start = self._state.ends.get((topic, partition), 0)
            for record in self._records.iter_range(topic, partition, start, end):
                self._counts.unsigned += 1
                self._counts.unsigned_since_ms = min(
                    self._counts.unsigned_since_ms or record.timestamp_ms, record.timestamp_ms
                )
                self._counts.unsigned_until_ms = max(self._counts.unsigned_until_ms, record.timestamp_ms)
                if keep:
                    unsigned[get_position(record)] = hash_record(record)
        # Leaves that were added after the last checkpoint are not signed either.
        self._counts.unsigned += self._state.size - self._state.signed_size


def _hash_stored_record(record: Record) -> bytes:
    """Return a record's leaf hash, or bytes that match no leaf if the record's value was replaced without reason.

    The archive replaces the value of an expired output with its hash. On any other topic that is not allowed, because
    a forger could keep the original hash and put any value beside it.
    """
    if record.original_sha256 and record.topic != OUTPUTS:
        return b""
    return hash_record(record)
