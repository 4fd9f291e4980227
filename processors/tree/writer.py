"""Adds what is new in the log to the tree, and signs a checkpoint. See `state.py` for why it cannot fork."""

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
"""With their offsets, this many hashes fit into a record."""
WRITES_MAX: Final = 10
"""How often one batch is tried while other projectors come first."""
TREE_PARTITION: Final = (TREE, 0)
Offsets = Mapping[Partition, int]


class LogAccess(Protocol):
    """The log of one tenant, as the tree needs it. Every method may raise Unavailable."""

    def identify(self) -> str:
        """Return a name that no other log has."""
        ...

    def fetch_ends(self) -> dict[Partition, int]:
        """Return, for every partition, the offset before which all is committed or aborted."""
        ...

    def read(self, starts: Offsets, ends: Offsets) -> Iterator[Record]:
        """Yield the committed records of these partitions that are still kept, each partition in order."""
        ...

    def get_records(self, positions: Collection[Position]) -> dict[Position, Record]:
        """Return those of these records that are still kept."""
        ...

    def write(self, event: Event, signer: Ed25519Signer) -> Record:
        """Sign an event and append it to `log.tree`. After an error it may still arrive."""
        ...


class TreeWriter:
    """Keeps one tenant's tree current. For one thread at a time. After an error, make a new one.

    ``trusted`` are the public keys of operators, monitors, services and the log; ``signer`` has the log's newest key.
    Raises BadInput if it has not.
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
        source, spans = (
            f"{self.access.identify()} {self.keys[-1].name}",
            {at: (0, end) for at, end in self.access.fetch_ends().items()},
        )
        self._offsets = dict(self.store.resume(source, spans))
        try:
            self.state = self.store.load_state()
        except DamagedState:
            self._offsets, self.state = dict(self.store.resume(source, spans)), self.store.load_state()
        # Kafka may come from a backup and have grown again since. Then the stored tree is not that of the log.
        last = (*TREE_PARTITION, self._offsets[TREE_PARTITION] - 1)
        record = self.access.get_records([last]).get(last) if self.state.last_record else None
        if self.state.last_record != (b"" if record is None else hash_record(record)):
            log.error("the log is not the one whose tree was stored here; checkpoints from before may not verify")
        elif record is not None and not any(is_signed_by(record, key) for key in self.keys):
            log.warning("the stored tree may be that of an overruled key; it is made again from the log")
        else:
            return
        self.store.clear(source)
        self._offsets, self.state = dict.fromkeys(spans, 0), self.store.load_state()

    def update(self, *, read_only: bool = False) -> None:
        """Bring tree and index up to the log's present end, and sign it. If nothing is new, nothing is written.

        With ``read_only`` the tree is taken as the log has it.
        """
        ends = self.access.fetch_ends()
        self._read_tree(ends.pop(TREE_PARTITION))
        starts = {at: self._offsets.get(at, 0) for at, end in ends.items() if self._offsets.get(at, 0) < end}
        leaves: list[Leaf] = []
        names: list[tuple[IndexEntry, Position]] = []
        reached: dict[Partition, int] = {}
        for count, record in enumerate(self.access.read(starts, ends) if starts else (), 1):
            position = get_position(record)
            names += [(entry, position) for entry in self._indexer.list_entries(record)]
            if not read_only and not self.state.is_covered(position):
                leaves.append(Leaf(position, hash_record(record)))
            reached[position[:2]] = record.offset + 1
            if not count % BATCH_LEAVES_MAX:
                self._commit(leaves, names, reached)
                if leaves:  # a long backlog must not hold checkpoints back
                    self._sign()
                leaves, names = [], []
        if starts:
            self._commit(leaves, names, {at: ends[at] for at in starts})
        if not read_only:
            self._sign()

    def _commit(self, leaves: list[Leaf], names: Iterable[tuple[IndexEntry, Position]], offsets: Offsets) -> None:
        """Offsets are stored after their records are leaves, so a crash loses none."""
        for _ in range(WRITES_MAX):
            if not (leaves := [leaf for leaf in leaves if not self.state.is_covered(leaf.position)]):
                break
            self._write(build_batch(self.state.size, leaves))
        else:
            raise Unavailable(f"`{TREE}` takes no batch of this projector; enrol it again, or stop the other ones")
        with self.store.transaction(offsets) as db:
            self.store.add_names(db, names)
        self._offsets |= offsets

    def _sign(self) -> None:
        state = self.state
        if not state.size:
            return
        if not self._has_listed_keys and state.keys != self.public_keys:
            self._write(KeysListed(keys=self.public_keys))
        self._has_listed_keys = True  # two projectors with different lists must not take turns for ever
        if state.size > state.signed_size:
            text = str(TreeHead(self.keys[-1].name, state.size, state.root))
            self._write(CheckpointSigned(size=state.size, note=sign_note(text, self.keys[-1], self.signer)))

    def _write(self, event: Event) -> None:
        record = self.access.write(event, self.signer)
        self._read_tree(record.offset)  # what others wrote in between
        self._apply(record)

    def _read_tree(self, end: int) -> None:
        if self._offsets[TREE_PARTITION] < end:
            for record in self.access.read({TREE_PARTITION: self._offsets[TREE_PARTITION]}, {TREE_PARTITION: end}):
                self._apply(record)

    def _apply(self, record: Record) -> None:
        state, offsets = self.state, {TREE_PARTITION: record.offset + 1}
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
