"""A SQLite cache of the tree's hashes and of the index, so that building a proof does not read the whole log.

A proof needs three lookups for each record. For example:

    store.find_first("job/refund-17", 10)     the positions of up to ten records about a job
    store.find_leaf(("job.decisions", 0, 8))  the number of the leaf for one of those positions
    store.get_node(3, 1)                      the hash over leaves 8 to 15, for an audit path

The log has everything that is in this file, so a lost or damaged file is rebuilt. Hashes are stored with a checksum.
Otherwise a damaged file would produce proofs that look forged.

The tables are:

- ``state``: one row with the `TreeState`.
- ``tiles``: the leaf hashes, 256 per row.
- ``nodes``: the hashes of complete subtrees with 256 or more leaves.
- ``ranges``: for each range of a batch, its first offset, its first leaf, and the distance of each offset from the
  first.
- ``names``: the index of `index.py`. The column ``at`` is the record's offset.
"""

from __future__ import annotations

import hashlib
import sqlite3
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from sluicegate.processors.tree.index import IndexEntry
from sluicegate.processors.tree.state import TreeState, iter_leaves, iter_ranges
from sluicegate.schemas.events import TreeExtended
from sluicegate.streams.contract.engine import Position
from sluicegate.streams.log.merkle import HASH_BYTES, hash_children
from sluicegate.streams.views.store import SqliteStore, add_checksum, encode_row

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


def _hash_name(name: str) -> bytes:
    return hashlib.sha256(name.encode("utf-8", "surrogatepass")).digest()[:_NAME_BYTES]


class TreeStore(SqliteStore):
    """The cache of one tenant's tree in ``folder``. Its methods raise the same errors as those of `SqliteStore`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, _TABLES_SQL, TreeState.__struct_fields__)

    def load_state(self) -> TreeState:
        """Return the stored tree; an empty one in a new file."""
        rows = self.rows("SELECT content FROM state")
        return self.decode(rows[0][0], TreeState) if rows else TreeState()

    @staticmethod
    def save_state(db: sqlite3.Connection, state: TreeState) -> None:
        """Store the tree, in the transaction of ``db``."""
        db.execute("REPLACE INTO state(rowid, content) VALUES (1, ?)", (encode_row(state),))

    def extend(self, db: sqlite3.Connection, state: TreeState, batch: TreeExtended) -> None:
        """Append a batch to ``state`` and store its hashes. The caller must have checked `TreeState.can_extend`."""
        first_leaf = state.size
        for partition, offsets in iter_ranges(batch):
            distances = encode_row([offset - offsets[0] for offset in offsets])
            db.execute("INSERT INTO ranges VALUES (?, ?, ?, ?, ?)", (*partition, offsets[0], first_leaf, distances))
            first_leaf += len(offsets)
        self._append_to_tiles(db, state.size, batch.hashes)
        for leaf in iter_leaves(batch):
            completed_nodes = state.append(leaf)  # The first one has height 1.
            stored_nodes = completed_nodes[TILE_HEIGHT - 1 :]
            for height, node in enumerate(stored_nodes, TILE_HEIGHT):
                # A node covers 2**height leaves, and the one that was just completed is the last at its height.
                number = (state.size >> height) - 1
                db.execute("INSERT INTO nodes VALUES (?, ?, ?)", (height, number, add_checksum(node)))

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

    @staticmethod
    def add_names(db: sqlite3.Connection, entries: Iterable[tuple[IndexEntry, Position]]) -> None:
        """Store the names of records, in the transaction of ``db``."""
        rows = (
            (_hash_name(entry.name), entry.is_minor, offset, topic, partition)
            for entry, (topic, partition, offset) in entries
        )
        db.executemany("INSERT OR IGNORE INTO names VALUES (?, ?, ?, ?, ?)", rows)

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

    def find_first(self, name: str, count: int, *, minor: bool = False, since: int = 0) -> list[Position]:
        """Return the positions of the first ``count`` records with this name, from the offset ``since`` on.

        ``minor`` selects the minor records instead of the others; see `IndexEntry`.
        """
        sql = "SELECT topic, part, at FROM names WHERE name = ? AND is_minor = ? AND at >= ? ORDER BY at LIMIT ?"
        return [(row[0], row[1], row[2]) for row in self.rows(sql, (_hash_name(name), minor, since, count))]

    def find_last(self, name: str, count: int, until: int = OFFSET_MAX) -> list[Position]:
        """Return the positions of the last ``count`` records with this name, up to and including the offset ``until``.

        The newest record comes first. Minor records are left out.
        """
        sql = "SELECT topic, part, at FROM names WHERE name = ? AND is_minor = 0 AND at <= ? ORDER BY at DESC LIMIT ?"
        return [(row[0], row[1], row[2]) for row in self.rows(sql, (_hash_name(name), until, count))]
