"""Add the log's new records to the Merkle tree, and sign a checkpoint over them.

Once a checkpoint covers a record, nobody can change or remove that record without changing the signed root hash. For
example, if the tree has 100 leaves and three new records arrive, `TreeWriter.update` writes two events to `log.tree`:

    TreeExtended(first_leaf=100, ...)    the positions and hashes of the three records
    CheckpointSigned(size=103, ...)      the signed size and root hash

The writer must never sign two different trees of the same size, because an auditor could not tell such a fork from a
forgery. It therefore changes its own state only by applying the records of `log.tree` in Kafka's order, including the
records that it wrote itself. If another projector extends the tree first, this writer's batch has no effect, and the
writer tries again with the leaves that are still missing. `state.py` has the rules.

The tree is that of RFC 6962, section 2.1. Checkpoints have the format of c2sp.org/tlog-checkpoint.
"""

from __future__ import annotations

import base64
import logging
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, Protocol

from sluicegate.processors.tree.index import IndexEntry, Indexer
from sluicegate.processors.tree.state import Leaf, Partition, build_batch, is_signed_by
from sluicegate.processors.tree.store import TreeStore
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, DamagedState, Unavailable
from sluicegate.schemas.events import CheckpointSigned, Event, KeysListed, TreeExtended
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier
from sluicegate.streams.log.merkle import hash_record
from sluicegate.streams.log.notes import TreeHead, list_log_keys, open_checkpoint, sign_note

log = logging.getLogger("sluicegate.tree")

BATCH_LEAVES_MAX: Final = 20_000
"""The most leaves in one batch. This many hashes, together with their offsets, fit into one Kafka record."""
WRITES_MAX: Final = 10
"""How often the writer tries to add a batch while other projectors keep extending the tree before it."""
TREE_PARTITION: Final = (TREE, 0)
Offsets = Mapping[Partition, int]


class LogAccess(Protocol):
    """The log of one tenant, as the tree needs it. Every method may raise Unavailable."""

    def identify(self) -> str:
        """Return an id that is unique to this log, so that a cache of another log is not used by mistake."""
        ...

    def fetch_ends(self) -> dict[Partition, int]:
        """Return, for every partition, the offset before which every record is either committed or aborted."""
        ...

    def read(self, starts: Offsets, ends: Offsets) -> Iterator[Record]:
        """Yield the committed records from ``starts`` up to ``ends`` that still exist, each partition in order."""
        ...

    def get_records(self, positions: Collection[Position]) -> dict[Position, Record]:
        """Return the records at these positions. A record that no longer exists is left out."""
        ...

    def write(self, event: Event, signer: Ed25519Signer) -> Record:
        """Sign an event and append it to `log.tree`. The record may still arrive after an error was raised."""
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
        self._indexer = Indexer(codec, tenant, trusted)
        self._has_listed_keys = False
        self._resume()

    def _resume(self) -> None:
        """Continue from the stored tree, or start with an empty one if the stored tree does not belong to this log."""
        source = f"{self.access.identify()} {self.keys[-1].name}"
        spans = {partition: (0, end) for partition, end in self.access.fetch_ends().items()}
        self._offsets = dict(self.store.resume(source, spans))
        try:
            self.state = self.store.load_state()
        except DamagedState:
            # The store has now marked itself as damaged, so resuming again starts with an empty file.
            self._offsets = dict(self.store.resume(source, spans))
            self.state = self.store.load_state()
        if not self._is_stored_tree_usable():
            self.store.clear(source)
            self._offsets = dict.fromkeys(spans, 0)
            self.state = self.store.load_state()

    def _is_stored_tree_usable(self) -> bool:
        """Return whether the last record that the stored tree has applied is still in the log, with a valid signature.

        Offsets alone do not show this: Kafka may have been restored from a backup and have grown again since.
        """
        if not self.state.last_record:
            return True
        last_position = (*TREE_PARTITION, self._offsets[TREE_PARTITION] - 1)
        record = self.access.get_records([last_position]).get(last_position)
        if record is None or hash_record(record) != self.state.last_record:
            log.error("the log is not the one whose tree was stored here; checkpoints from before may not verify")
            return False
        if not any(is_signed_by(record, key) for key in self.keys):
            log.warning("the stored tree may be that of an overruled key; it is made again from the log")
            return False
        return True

    def update(self, *, read_only: bool = False) -> None:
        """Bring the tree and the index up to the current end of the log, and sign a checkpoint.

        Nothing is written if the log has no new records. With ``read_only``, the writer only loads the tree that
        `log.tree` already has and updates the index. Raises Unavailable if the log cannot be read or written.
        """
        ends = self.access.fetch_ends()
        # The records of `log.tree` describe the tree. They are not leaves of it.
        tree_end = ends.pop(TREE_PARTITION)
        self._read_tree(tree_end)

        starts: dict[Partition, int] = {}
        for partition, end in ends.items():
            next_offset = self._offsets.get(partition, 0)
            if next_offset < end:
                starts[partition] = next_offset
        if starts:
            self._add_records(starts, ends, read_only=read_only)
        if not read_only:
            self._sign()

    def _add_records(self, starts: Offsets, ends: Offsets, *, read_only: bool) -> None:
        """Index the records between these offsets, and add those that are not leaves yet to the tree in batches."""
        leaves: list[Leaf] = []
        index_entries: list[tuple[IndexEntry, Position]] = []
        next_offsets: dict[Partition, int] = {}
        for count, record in enumerate(self.access.read(starts, ends), 1):
            position = get_position(record)
            index_entries += [(entry, position) for entry in self._indexer.list_entries(record)]
            if not read_only and not self.state.is_covered(position):
                leaves.append(Leaf(position, hash_record(record)))
            next_offsets[record.topic, record.partition] = record.offset + 1
            if count % BATCH_LEAVES_MAX == 0:
                self._commit(leaves, index_entries, next_offsets)
                if leaves:  # Sign after each batch, so that a long backlog does not delay all checkpoints.
                    self._sign()
                leaves, index_entries = [], []
        # A partition can end with transaction markers or aborted records, so its end may lie beyond the last record.
        self._commit(leaves, index_entries, {partition: ends[partition] for partition in starts})

    def _commit(
        self, leaves: list[Leaf], index_entries: Iterable[tuple[IndexEntry, Position]], offsets: Offsets
    ) -> None:
        """Add leaves to the tree, and then store the index entries and how far the log was read.

        The offsets are stored last. After a crash in between, the records are read again, so none misses its leaf.
        """
        for _ in range(WRITES_MAX):
            # Our previous write, or another projector, may have added some or all of the leaves.
            leaves = [leaf for leaf in leaves if not self.state.is_covered(leaf.position)]
            if not leaves:
                break
            self._write(build_batch(self.state.size, leaves))
        else:
            raise Unavailable(f"`{TREE}` takes no batch of this projector; enrol it again, or stop the other ones")
        with self.store.transaction(offsets) as db:
            self.store.add_names(db, index_entries)
        self._offsets |= offsets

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
        self._read_tree(record.offset)
        self._apply(record)

    def _read_tree(self, end: int) -> None:
        """Apply the records of `log.tree` before the offset ``end`` that have not been applied yet."""
        start = self._offsets[TREE_PARTITION]
        if start < end:
            for record in self.access.read({TREE_PARTITION: start}, {TREE_PARTITION: end}):
                self._apply(record)

    def _apply(self, record: Record) -> None:
        """Apply one record of `log.tree` to the state and the store. A record that does not count is skipped."""
        state = self.state
        offsets = {TREE_PARTITION: record.offset + 1}
        event = state.open_record(record, self.codec, self.keys)
        with self.store.transaction(offsets) as db:
            if isinstance(event, TreeExtended) and state.can_extend(event):
                self.store.extend(db, state, event)
            elif isinstance(event, KeysListed):
                state.keys = event.keys
            elif isinstance(event, CheckpointSigned):
                head = open_checkpoint(event.note, self.keys)
                if head is not None and (head.size, head.root) == (state.size, state.root):
                    state.checkpoint, state.signed_size = event.note, head.size
            state.last_record = hash_record(record)
            self.store.save_state(db, state)
        self._offsets |= offsets
