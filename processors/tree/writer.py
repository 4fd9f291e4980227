"""Add the log's new records to the Merkle tree, and sign a checkpoint over them.

Once a checkpoint covers a record, nobody can change or remove that record without changing the signed root hash. For
example, if the tree has 100 leaves and three new records arrive, `TreeWriter.update` writes two events to `log.tree`:

    TreeExtended(first_leaf=100, ...)    the positions and hashes of the three records
    CheckpointSigned(size=103, ...)      the signed size and root hash

The writer must never sign two different trees of the same size, because an auditor could not tell such a fork from a
forgery. It therefore changes its own state only by applying the records of `log.tree` in Kafka's order, including the
records that it wrote itself. If another projector extends the tree first, this writer's batch has no effect, and the
writer tries again with the leaves that are still missing. `state.py` has the rules.

Only the *appender* updates its writer. It gets the hashes from the `Owners` of the partitions, and reads no record but
those of `log.tree`. The others `follow` that topic, so that they can take over at once. A new projector, or one without
`standby_state`, may still lack years of hashes when it becomes the appender. It then continues from a `Head` that an
earlier appender has handed out, so that checkpoints go on at once, and `fill_store` loads the rest.

The tree is that of RFC 6962, section 2.1. Checkpoints have the format of c2sp.org/tlog-checkpoint.
"""

from __future__ import annotations

import base64
import logging
import math
import time
from collections.abc import Iterator, Mapping
from typing import Final, Protocol

import msgspec

from sluicegate.processors.tree.hasher import Hashed, Hasher, LogAccess
from sluicegate.processors.tree.index import Indexer
from sluicegate.processors.tree.state import (
    Head,
    Offsets,
    Partition,
    TreeState,
    build_batch,
    is_signed_by,
    iter_leaves,
    iter_ranges,
)
from sluicegate.processors.tree.store import TREE_PARTITION, Lookup, TreeStore
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, DamagedState, InvariantBroken, Unavailable
from sluicegate.schemas.events import CheckpointSigned, Event, KeysListed, TreeExtended
from sluicegate.streams.contract.engine import Position, Record
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier
from sluicegate.streams.log.merkle import hash_record
from sluicegate.streams.log.notes import TreeHead, list_log_keys, open_checkpoint, sign_note

log = logging.getLogger("sluicegate.tree")

BATCH_LEAVES_MAX: Final = 20_000
"""The most leaves in one batch. This many hashes, together with their offsets, fit into one Kafka record."""
WRITES_MAX: Final = 10
"""How often the writer tries to add a batch while other projectors keep extending the tree before it."""
ASK_FOR_HEAD_SEC: Final = 5.0
"""How often an appender that is still reading `log.tree` asks for a head again. Other projectors may be starting."""


class Owners(Protocol):
    """All projectors together, each working on its own partitions. Every method may raise Unavailable."""

    def hash(self, starts: Offsets, ends: Offsets, count_max: int) -> Iterator[Hashed]:
        """As `Hasher.hash`."""
        ...

    def find(self, lookup: Lookup, ends: Offsets) -> list[Position]:
        """As `Hasher.find`."""
        ...

    def fetch_heads(self) -> list[Head]:
        """Return the newest head of each other projector that answers."""
        ...


class TreeWriter:
    """Keeps one tenant's tree up to date.

    Only one thread may use a writer at a time. After an error, create a new writer, because the state in memory may be
    ahead of the store.

    Args:
        access: Reads and writes the log.
        store: The local cache of the tree.
        codec: Decodes the records.
        tenant: The tenant's name.
        trusted: The public keys of operators, monitors, services and the log, by key id.
        signer: The log's newest private key.

    Raises:
        BadInput: ``signer`` does not match the log's newest public key in ``trusted``.
    """

    def __init__(
        self,
        access: LogAccess,
        store: TreeStore,
        codec: Codec,
        tenant: str,
        trusted: Mapping[str, Ed25519Verifier],
        signer: Ed25519Signer,
    ) -> None:
        self.access, self.store, self.codec, self.signer = access, store, codec, signer
        self.keys = list_log_keys(tenant, trusted)
        if self.keys[-1].public != signer.public():
            raise BadInput("the log's private key does not match its public key; restore both from a backup")
        self.public_keys = {key_id: base64.b64encode(key.public).decode() for key_id, key in trusted.items()}
        self.hasher = Hasher(access, store, Indexer(codec, tenant, trusted))
        self.appended = 0
        """How many leaves this writer has written to `log.tree`."""
        self._owners: Owners | Hasher = self.hasher
        self._ends: dict[Partition, int] = {}
        """Where the partitions ended when the last update began."""
        self._hashed_to: dict[Partition, int] = {}
        """Offsets before which every record is a leaf. Unlike `TreeState.ends`, they include transaction markers."""
        self._has_listed_keys = False
        self._resume()

    @property
    def state(self) -> TreeState:
        """The newest tree that this writer knows."""
        return self._head.state

    @property
    def has_all_hashes(self) -> bool:
        """Whether the store has the hashes of `state`, which audit paths need."""
        return self._stored is self._head

    def _resume(self) -> None:
        """Continue from the stored tree, or start with an empty one if the stored tree does not belong to this log."""
        source = f"{self.access.identify()} {self.keys[-1].name}"
        spans = {partition: (0, end) for partition, end in self.access.fetch_ends().items()}

        def load() -> tuple[Head, Head]:
            next_offset = self.store.resume(source, spans)[TREE_PARTITION]
            return Head(next_offset, self.store.load_state()), self.store.load_head()

        try:
            stored, newest = load()
        except DamagedState:
            # The store has now marked itself as damaged, so resuming again starts with an empty file.
            stored, newest = load()
        # A projector that has never appended has only a head to show which history its index belongs to.
        heads = [stored] if newest.next_offset == stored.next_offset else [stored, newest]
        if not all(self._is_in_log(head, spans[TREE_PARTITION][1]) for head in heads):
            self.store.clear(source)
            stored = Head(0, TreeState())
        self._stored = self._head = stored

    def _is_in_log(self, head: Head, tree_end: int) -> bool:
        """Return whether the last record that a head has applied is still in the log, with a valid signature.

        Offsets alone do not show this: Kafka may have been restored from a backup and have grown again since.
        """
        if not head.state.last_record:
            return True
        last_position = (*TREE_PARTITION, head.next_offset - 1)
        record = self.access.get_records([last_position]).get(last_position) if head.next_offset <= tree_end else None
        if record is None or hash_record(record) != head.state.last_record:
            log.error("the log is not the one whose tree was stored here; checkpoints from before may not verify")
            return False
        if not any(is_signed_by(record, key) for key in self.keys):
            log.warning("the stored tree may be that of an overruled key; it is made again from the log")
            return False
        return True

    def update(self, owners: Owners | None = None, *, read_only: bool = False) -> None:
        """Bring the tree up to the current end of the log, and sign a checkpoint.

        Without ``owners``, the writer is alone: it hashes every partition itself, and completes its index and its
        store. Nothing is written if the log has no new records. With ``read_only``, the writer only loads the tree that
        `log.tree` already has. Raises Unavailable if the log cannot be read or written.
        """
        self._owners = owners or self.hasher
        ends = self.access.fetch_ends()
        # The records of `log.tree` describe the tree. They are not leaves of it.
        tree_end = ends.pop(TREE_PARTITION)
        while owners is not None and self._head.next_offset < tree_end:
            self._skip_to_newest([self.store.load_head(), *owners.fetch_heads()], tree_end)
            self._read_tree(self._head, tree_end, time.monotonic() + ASK_FOR_HEAD_SEC)
        self._read_tree(self._head, tree_end)
        if not read_only:
            self._add_records(ends)
            self._sign()
        if owners is None:
            self.fill_store()
            self.hasher.index_to(ends)
        self._ends = ends

    def find(self, lookup: Lookup) -> list[Position]:
        """Look up a name among all records that the last update has covered. Raises Unavailable."""
        return self._owners.find(lookup, self._ends)

    def _skip_to_newest(self, heads: list[Head], tree_end: int) -> None:
        """Continue from the newest head that is ahead of this writer and belongs to this log, if there is one."""
        ahead = [head for head in heads if self._head.next_offset < head.next_offset <= tree_end]
        for head in sorted(ahead, key=lambda head: head.next_offset, reverse=True):
            if self._is_in_log(head, tree_end):
                self._head = head
                return

    def fill_store(self, deadline: float = math.inf) -> None:
        """Store the hashes that the writer has skipped, until ``deadline`` in `time.monotonic` seconds.

        Raises Unavailable.
        """
        if self.has_all_hashes:
            return
        self._read_tree(self._stored, self._head.next_offset, deadline)
        if self._stored.next_offset == self._head.next_offset:
            if self._stored.state.root != self.state.root:
                raise self.store.report_damage("its hashes do not lead to the root of the tree")
            self._head = self._stored

    def follow(self, tree_end: int, deadline: float) -> None:
        """Store what others have written to `log.tree` before the offset ``tree_end``. Otherwise as `fill_store`."""
        self.fill_store(deadline)
        if self.has_all_hashes:
            self._read_tree(self._head, tree_end, deadline)

    def _add_records(self, ends: Offsets) -> None:
        """Add the records before these offsets that are not leaves yet to the tree, in batches."""
        starts: dict[Partition, int] = {}
        for partition, end in ends.items():
            start = max(self.state.ends.get(partition, 0), self._hashed_to.get(partition, 0))
            if start < end:
                starts[partition] = start
        if not starts:
            return
        for hashed in self._owners.hash(starts, ends, BATCH_LEAVES_MAX):
            self._append(hashed.batch)
            self._hashed_to |= hashed.reached
            if len(hashed.batch.gaps) == BATCH_LEAVES_MAX:  # A long backlog must not delay all checkpoints.
                self._sign()

    def _append(self, batch: TreeExtended) -> None:
        """Make sure that the tree has the leaves of this batch, which continue its partitions without a gap."""
        last_positions = [(*partition, offsets[-1]) for partition, offsets in iter_ranges(batch)]
        for _ in range(WRITES_MAX):
            state = self.state
            if all(map(state.is_covered, last_positions)):
                return
            if any(state.is_covered((each.topic, each.partition, each.first_offset)) for each in batch.ranges):
                # Another projector has added some of the leaves.
                batch = build_batch(0, [leaf for leaf in iter_leaves(batch) if not state.is_covered(leaf.position)])
            batch = msgspec.structs.replace(batch, first_leaf=state.size)
            if not state.can_extend(batch):  # `verify` would report such a batch for ever
                raise InvariantBroken("a projector has sent a malformed batch of leaves")
            self._write(batch)
            self.appended += len(batch.gaps)
        raise Unavailable(f"`{TREE}` takes no batch of this projector; enrol it again, or stop the other ones")

    def _sign(self) -> None:
        """Publish the trusted public keys if they have changed, and a checkpoint if the tree has grown."""
        state = self.state
        if not state.size:
            return
        if not self._has_listed_keys and state.keys != self.public_keys:
            self._write(KeysListed(keys=self.public_keys))
        # A writer lists its keys at most once. Otherwise two projectors with different keys would take turns forever.
        self._has_listed_keys = True
        if state.size > state.signed_size:
            newest_key = self.keys[-1]
            head = TreeHead(newest_key.name, state.size, state.root)
            note = sign_note(str(head), newest_key, self.signer)
            self._write(CheckpointSigned(size=state.size, note=note))

    def _write(self, event: Event) -> None:
        """Append an event to `log.tree`, and apply it after whatever other projectors have written before it."""
        record = self.access.write(event, self.signer)
        self._read_tree(self._head, record.offset)
        self._apply(self._head, record)

    def _read_tree(self, head: Head, end: int, deadline: float = math.inf) -> None:
        """Apply the records of `log.tree` before the offset ``end`` to a head, or as many as ``deadline`` allows."""
        if head.next_offset >= end:
            return
        for record in self.access.read({TREE_PARTITION: head.next_offset}, {TREE_PARTITION: end}):
            self._apply(head, record)
            if time.monotonic() > deadline:
                return
        head.next_offset = end

    def _apply(self, head: Head, record: Record) -> None:
        """Apply one record of `log.tree` to a head and to the store. A record that does not count is skipped."""
        state, has_hashes = head.state, head is self._stored
        event = state.open_record(record, self.codec, self.keys)
        head.next_offset = record.offset + 1
        with self.store.transaction({TREE_PARTITION: head.next_offset} if has_hashes else {}) as db:
            if isinstance(event, TreeExtended) and state.can_extend(event):
                if has_hashes:
                    self.store.extend(db, state, event)
                else:
                    state.extend(event)
            elif isinstance(event, KeysListed):
                state.keys = event.keys
            elif isinstance(event, CheckpointSigned):
                signed = open_checkpoint(event.note, self.keys)
                if signed is not None and (signed.size, signed.root) == (state.size, state.root):
                    state.checkpoint, state.signed_size = event.note, signed.size
            state.last_record = hash_record(record)
            if has_hashes:
                self.store.save_state(db, state)
            else:
                self.store.save_head(db, head)
