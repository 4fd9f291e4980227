"""The tree's hashes and the index of proofs, in a SQLite file. It is a cache: the log has all of it."""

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
"""Leaves are stored 256 to a row. The nodes between them and that height are computed when a proof needs them."""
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
    """The store in a folder. Raises as `SqliteStore`."""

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
        """Add a batch that ``state`` can take to it, and store its hashes."""
        first_leaf = state.size
        for partition, offsets in iter_ranges(batch):
            distances = encode_row([offset - offsets[0] for offset in offsets])
            db.execute("INSERT INTO ranges VALUES (?, ?, ?, ?, ?)", (*partition, offsets[0], first_leaf, distances))
            first_leaf += len(offsets)
        first_tile, tile_bytes = state.size // _TILE_LEAVES, _TILE_LEAVES * HASH_BYTES
        begun = db.execute("SELECT hashes FROM tiles WHERE number = ?", (first_tile,)).fetchone()
        hashes = (self.check(begun and begun[0]) if state.size % _TILE_LEAVES else b"") + batch.hashes
        tiles = (add_checksum(hashes[at : at + tile_bytes]) for at in range(0, len(hashes), tile_bytes))
        db.executemany("REPLACE INTO tiles VALUES (?, ?)", enumerate(tiles, first_tile))
        for leaf in iter_leaves(batch):
            for height, node in enumerate(state.append(leaf)[TILE_HEIGHT - 1 :], TILE_HEIGHT):
                row = (height, (state.size >> height) - 1, add_checksum(node))
                db.execute("INSERT INTO nodes VALUES (?, ?, ?)", row)

    @staticmethod
    def add_names(db: sqlite3.Connection, entries: Iterable[tuple[IndexEntry, Position]]) -> None:
        """Store the names of records, in the transaction of ``db``."""
        rows = ((_hash_name(name), is_minor, at, topic, part) for (name, is_minor), (topic, part, at) in entries)
        db.executemany("INSERT OR IGNORE INTO names VALUES (?, ?, ?, ?, ?)", rows)

    def get_node(self, height: int, number: int) -> bytes:
        """Return the hash of a complete subtree; a `NodeSource`."""
        if height >= TILE_HEIGHT:
            return self._read_hashes("SELECT hash FROM nodes WHERE height = ? AND number = ?", height, number)
        tile, first = divmod(number << height, _TILE_LEAVES)
        content = self._read_hashes("SELECT hashes FROM tiles WHERE number = ?", tile)
        nodes: Sequence[bytes] = [
            content[at * HASH_BYTES : (at + 1) * HASH_BYTES] for at in range(first, first + (1 << height))
        ]
        while len(nodes) > 1:
            nodes = list(map(hash_children, nodes[::2], nodes[1::2]))
        return nodes[0]

    def _read_hashes(self, sql: str, *values: int) -> bytes:
        rows = self.rows(sql, values)
        with self.decoding():
            return self.check(rows[0][0])

    def find_leaf(self, position: Position) -> int | None:
        """Return the index of a record's leaf; None if it has none."""
        sql = "SELECT first, leaf, offsets FROM ranges WHERE topic = ? AND part = ? AND first <= ? ORDER BY first DESC"
        for first, leaf, packed in self.rows(f"{sql} LIMIT 1", position):
            distances = self.decode(packed, list[int])
            at = bisect_left(distances, position[2] - first)
            if distances[at : at + 1] == [position[2] - first]:
                return int(leaf + at)
        return None

    def find_first(self, name: str, count: int, *, minor: bool = False, since: int = 0) -> list[Position]:
        """Return up to ``count`` records with a name, those with the lowest offsets from ``since`` on."""
        sql = "SELECT topic, part, at FROM names WHERE name = ? AND is_minor = ? AND at >= ? ORDER BY at LIMIT ?"
        return [(row[0], row[1], row[2]) for row in self.rows(sql, (_hash_name(name), minor, since, count))]

    def find_last(self, name: str, count: int, until: int = OFFSET_MAX) -> list[Position]:
        """Return up to ``count`` records with a name, those with the highest offsets up to ``until``; no minor ones."""
        sql = "SELECT topic, part, at FROM names WHERE name = ? AND is_minor = 0 AND at <= ? ORDER BY at DESC LIMIT ?"
        return [(row[0], row[1], row[2]) for row in self.rows(sql, (_hash_name(name), until, count))]
