"""A SQLite cache of the tree's hashes and of the index, so that building a proof does not read the whole log.

A proof needs three lookups for each record. For example:

    store.find(Lookup("job/refund-17", 10), {0, 2})    the positions of up to ten records about a job
    store.find_leaf(("job.decisions", 0, 8))           the number of the leaf for one of those positions
    store.get_node(3, 1)                               the hash over leaves 8 to 15, for an audit path

With `standby_state`, every projector stores all of this. Otherwise each one stores the index of the partitions that it
owns, and only the appender stores the hashes.

The log has everything that is in this file, so a lost or damaged file is rebuilt. Hashes are stored with a checksum.
Otherwise a damaged file would produce proofs that look forged.

The tables are:

- ``state``: row 1 has the `TreeState` of the stored hashes. Row 2 may have a newer `Head`, without its hashes.
- ``tiles``: the leaf hashes, 256 per row.
- ``nodes``: the hashes of complete subtrees with 256 or more leaves.
- ``ranges``: for each range of a batch, its first offset, its first leaf, and the distance of each offset from the
  first.
- ``names``: the index of `index.py`. The column ``at`` is the record's offset.
- ``offsets``: for `log.tree`, how far the hashes are stored; for any other partition, how far it is indexed.
"""

from __future__ import annotations

import hashlib
import sqlite3
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Final

import msgspec

from sluicegate.processors.tree.index import IndexEntry
from sluicegate.processors.tree.state import Head, Offsets, Partition, TreeState, iter_ranges
from sluicegate.schemas.events import TreeExtended
from sluicegate.streams.contract.engine import Position
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.log.merkle import HASH_BYTES, hash_children
from sluicegate.streams.views.store import USED_BYTES_SQL, SqliteStore, add_checksum, encode_row

TILE_HEIGHT: Final = 8
"""A tile is one row with the 256 leaves of a subtree of this height. Lower nodes are computed when they are needed."""
_TILE_LEAVES: Final = 1 << TILE_HEIGHT
_TABLES_SQL: Final = """
CREATE TABLE state(content BLOB);
CREATE TABLE tiles(number INTEGER PRIMARY KEY, hashes BLOB);
CREATE TABLE nodes(height INTEGER, number INTEGER, hash BLOB, PRIMARY KEY (height, number)) WITHOUT ROWID;
CREATE TABLE ranges(topic TEXT, part INTEGER, first INTEGER, leaf INTEGER, offsets BLOB);
CREATE UNIQUE INDEX range_starts ON ranges(topic, part, first);
CREATE TABLE names(
    name BLOB, is_minor INTEGER, at INTEGER, topic TEXT, part INTEGER, PRIMARY KEY (name, is_minor, at, topic, part)
) WITHOUT ROWID
"""
_NAME_BYTES: Final = 16
OFFSET_MAX: Final = 2**63 - 1
TREE_PARTITION: Final = (TREE, 0)
_FORGET_ROWS: Final = 20_000
"""How many rows of the index one step of `TreeStore.forget_names` looks at."""


class Lookup(msgspec.Struct, frozen=True):
    """Asks for the first ``count`` records with a name, or with ``is_last`` for the last ones, newest first.

    ``is_minor`` selects the minor records instead of the others; see `IndexEntry`. Only offsets up to and including
    ``until`` count.
    """

    name: str
    count: int
    is_minor: bool = False
    is_last: bool = False
    until: int = OFFSET_MAX

    def merge(self, results: Iterable[Iterable[Position]]) -> list[Position]:
        """Combine the results for different partitions into the result for all of them."""
        ordered = sorted(chain(*results), key=lambda position: (position[2], position), reverse=self.is_last)
        return ordered[: self.count]


def _hash_name(name: str) -> bytes:
    return hashlib.sha256(name.encode("utf-8", "surrogatepass")).digest()[:_NAME_BYTES]


class TreeStore(SqliteStore):
    """The cache of one tenant's tree in ``folder``. Its methods raise the same errors as those of `SqliteStore`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, _TABLES_SQL, (TreeState.__struct_fields__, Head.__struct_fields__))

    def load_state(self) -> TreeState:
        """Return the stored tree; an empty one in a new file."""
        rows = self.rows("SELECT content FROM state WHERE rowid = 1")
        return self.decode(rows[0][0], TreeState) if rows else TreeState()

    @staticmethod
    def save_state(db: sqlite3.Connection, state: TreeState) -> None:
        """Store the tree, in the transaction of ``db``."""
        db.execute("REPLACE INTO state(rowid, content) VALUES (1, ?)", (encode_row(state),))

    def load_head(self) -> Head:
        """Return the newest head that the store has: that of its hashes, or one that `save_head` has stored."""
        with self.connection():
            own = Head(self.read_offsets().get(TREE_PARTITION, 0), self.load_state())
            kept = [self.decode(row[0], Head) for row in self.rows("SELECT content FROM state WHERE rowid = 2")]
        return max([own, *kept], key=lambda head: head.next_offset)

    @staticmethod
    def save_head(db: sqlite3.Connection, head: Head) -> None:
        """Store a head whose hashes this store lacks, in the transaction of ``db``."""
        db.execute("REPLACE INTO state(rowid, content) VALUES (2, ?)", (encode_row(head),))

    def read_offsets(self) -> dict[Partition, int]:
        """Return the table ``offsets``."""
        with self.connection() as db, self.decoding():
            return {(topic, part): int(offset) for topic, part, offset in db.execute("SELECT * FROM offsets")}

    def measure_bytes(self) -> int:
        """Return the size of the store's data. A file can be larger, because it never shrinks."""
        return int(self.rows(USED_BYTES_SQL)[0][0])

    def extend(self, db: sqlite3.Connection, state: TreeState, batch: TreeExtended) -> None:
        """Append a batch to ``state`` and store its hashes. The caller must have checked `TreeState.can_extend`."""
        first_leaf = state.size
        for partition, offsets in iter_ranges(batch):
            distances = encode_row([offset - offsets[0] for offset in offsets])
            db.execute("INSERT INTO ranges VALUES (?, ?, ?, ?, ?)", (*partition, offsets[0], first_leaf, distances))
            first_leaf += len(offsets)
        self._append_to_tiles(db, state.size, batch.hashes)
        size_before = state.size
        completed = state.extend(batch)  # The first list has the nodes of height 1.
        for height, nodes in enumerate(completed[TILE_HEIGHT - 1 :], TILE_HEIGHT):
            rows = [(height, number, add_checksum(node)) for number, node in enumerate(nodes, size_before >> height)]
            db.executemany("INSERT INTO nodes VALUES (?, ?, ?)", rows)

    def _append_to_tiles(self, db: sqlite3.Connection, tree_size: int, hashes: bytes) -> None:
        """Store the concatenated ``hashes`` of new leaves after the ``tree_size`` leaves that are stored already."""
        first_tile, leaves_in_tile = divmod(tree_size, _TILE_LEAVES)
        row = db.execute("SELECT hashes FROM tiles WHERE number = ?", (first_tile,)).fetchone()
        if leaves_in_tile:
            # The last tile is only partly filled, so it is written again. A missing row fails the check as damage.
            hashes = self.check(row and row[0]) + hashes
        tile_bytes = _TILE_LEAVES * HASH_BYTES
        tiles = (add_checksum(hashes[start : start + tile_bytes]) for start in range(0, len(hashes), tile_bytes))
        db.executemany("REPLACE INTO tiles VALUES (?, ?)", enumerate(tiles, first_tile))

    def add_names(self, entries: Iterable[tuple[IndexEntry, Position]], starts: Offsets, ends: Offsets) -> None:
        """Store the names of all records from ``starts`` up to ``ends``, and how far the index is then complete."""
        rows = (
            (_hash_name(entry.name), entry.is_minor, offset, topic, partition)
            for entry, (topic, partition, offset) in entries
        )
        with self.connection():
            stored = self.read_offsets()
            # The index may have been deleted since the caller read where it ended. These names do not complete it then.
            advanced = {at: ends[at] for at, start in starts.items() if start <= stored.get(at, 0) < ends[at]}
            if advanced:
                with self.transaction(advanced) as db:
                    db.executemany("INSERT OR IGNORE INTO names VALUES (?, ?, ?, ?, ?)", rows)

    def forget_names(self, is_kept: Callable[[int], bool]) -> Iterator[None]:
        """Delete the index of each partition whose number is not kept. Each step of the iteration does a small part.

        A partition is first marked as not indexed, with the offset 0. Its names are deleted only while it has that
        mark, so the partition may be indexed again between two steps.
        """
        unwanted = [at for at in self.read_offsets() if at != TREE_PARTITION and not is_kept(at[1])]
        if not unwanted:
            return
        with self.transaction(dict.fromkeys(unwanted, 0)):
            pass
        last_sql = "SELECT max(name) FROM (SELECT name FROM names WHERE name > ? ORDER BY name LIMIT ?)"
        delete_sql = (
            "DELETE FROM names WHERE name > ? AND name <= ? "
            "AND (topic, part) IN (SELECT topic, part FROM offsets WHERE next = 0)"
        )
        after = b""
        while (last := self.rows(last_sql, (after, _FORGET_ROWS))[0][0]) is not None:
            with self.transaction({}) as db:
                db.execute(delete_sql, (after, last))
            after = last
            yield
        with self.transaction({}) as db:
            db.execute("DELETE FROM offsets WHERE next = 0")

    def get_node(self, height: int, number: int) -> bytes:
        """Return the hash of a complete subtree. This method is a `NodeSource`.

        Leaves have height 0, and ``number`` counts the subtrees of that height from the left, starting at 0.
        """
        if height >= TILE_HEIGHT:
            return self._read_hashes("SELECT hash FROM nodes WHERE height = ? AND number = ?", height, number)
        leaf_count = 1 << height
        tile_number, first_in_tile = divmod(number * leaf_count, _TILE_LEAVES)
        tile = self._read_hashes("SELECT hashes FROM tiles WHERE number = ?", tile_number)
        leaf_indexes = range(first_in_tile, first_in_tile + leaf_count)
        nodes: Sequence[bytes] = [tile[index * HASH_BYTES : (index + 1) * HASH_BYTES] for index in leaf_indexes]
        # Hash neighbours in pairs, level by level, until only the subtree's root is left (RFC 6962, section 2.1).
        while len(nodes) > 1:
            left_children, right_children = nodes[::2], nodes[1::2]
            nodes = list(map(hash_children, left_children, right_children))
        return nodes[0]

    def _read_hashes(self, sql: str, *values: int) -> bytes:
        rows = self.rows(sql, values)
        with self.decoding():
            return self.check(rows[0][0])

    def find_leaf(self, position: Position) -> int | None:
        """Return the index of a record's leaf; None if it has none."""
        sql = "SELECT first, leaf, offsets FROM ranges WHERE topic = ? AND part = ? AND first <= ? ORDER BY first DESC"
        # Only the last range that begins at or before the record can contain it.
        rows = self.rows(f"{sql} LIMIT 1", position)
        if not rows:
            return None
        first_offset, first_leaf, encoded_distances = rows[0]
        distances = self.decode(encoded_distances, list[int])
        _, _, offset = position
        distance = offset - first_offset
        index = bisect_left(distances, distance)
        if index == len(distances) or distances[index] != distance:
            return None
        return int(first_leaf + index)

    def find(self, lookup: Lookup, numbers: Collection[int]) -> list[Position]:
        """Return the positions that a lookup asks for, among the partitions with these numbers."""
        order = "at DESC, topic DESC, part DESC" if lookup.is_last else "at, topic, part"
        sql = (
            "SELECT topic, part, at FROM names WHERE name = ? AND is_minor = ? AND at <= ? "  # noqa: S608  # no input
            f"AND part IN ({', '.join('?' * len(numbers))}) ORDER BY {order} LIMIT ?"
        )
        values = (_hash_name(lookup.name), lookup.is_minor, lookup.until, *numbers, lookup.count)
        return [(row[0], row[1], row[2]) for row in self.rows(sql, values)]
