"""The Merkle tree of RFC 6962 (Certificate Transparency), section 2.1, with SHA-256. Pure.

Go's `golang.org/x/mod/sumdb/tlog` checks the same hashes and proofs; see `examples/go/checkproof`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import Final

from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract.engine import Record

HASH_BYTES: Final = 32
NodeSource = Callable[[int, int], bytes]
"""Gives the hash of a complete subtree by its height and its index among those of that height. Leaves have height 0."""


def hash_record(record: Record) -> bytes:
    """Return the leaf hash of a record. It covers the value by its hash, so an output can expire and its leaf stay."""
    headers = join_framed(*[part for name, value in record.headers for part in (name.encode(), value)])
    numbers = (b"%d" % record.partition, b"%d" % record.offset, b"%d" % record.timestamp_ms)
    leaf = join_framed(b"sluicegate.leaf.v1", record.topic.encode(), *numbers, record.key, record.hash_value(), headers)
    return hashlib.sha256(b"\0" + leaf).digest()


def hash_children(left: bytes, right: bytes) -> bytes:
    """Return the hash of an inner node."""
    return hashlib.sha256(b"\1" + left + right).digest()


def append_leaf(subtrees: list[bytes], size: int, leaf: bytes) -> list[bytes]:
    """Add a leaf to a tree of ``size`` leaves, given as its complete ``subtrees``, largest first; they are changed.

    Returns the nodes that the leaf completes, by height from 1.
    """
    completed = []
    while size & 1:
        leaf, size = hash_children(subtrees.pop(), leaf), size >> 1
        completed.append(leaf)
    subtrees.append(leaf)
    return completed


def compute_root(subtrees: Sequence[bytes]) -> bytes:
    """Return the root hash of a tree from its complete subtrees, largest first."""
    if not subtrees:
        return hashlib.sha256().digest()
    return subtrees[0] if len(subtrees) == 1 else hash_children(subtrees[0], compute_root(subtrees[1:]))


def _split(start: int, end: int) -> int:
    """Return where the right child of these leaves begins: after the largest power of two below their number."""
    return start + (1 << ((end - start - 1).bit_length() - 1))


def hash_range(get_node: NodeSource, start: int, end: int) -> bytes:
    """Return the hash of the node over the leaves from ``start`` to before ``end``."""
    count = end - start
    if not count & (count - 1):
        return get_node(count.bit_length() - 1, start // count)
    middle = _split(start, end)
    return hash_children(hash_range(get_node, start, middle), hash_range(get_node, middle, end))


def _list_siblings(leaf: int, size: int) -> list[tuple[int, int]]:
    """Return the ranges of leaves beside the way from a leaf up to the root."""
    siblings, start, end = [], 0, size
    while end - start > 1:
        middle = _split(start, end)
        siblings.append((middle, end) if leaf < middle else (start, middle))
        start, end = (start, middle) if leaf < middle else (middle, end)
    return siblings[::-1]


def prove_inclusion(get_node: NodeSource, leaf: int, size: int) -> list[bytes]:
    """Return the audit path of the leaf with this index in the tree of the first ``size`` leaves."""
    return [hash_range(get_node, *sibling) for sibling in _list_siblings(leaf, size)]


def check_inclusion(leaf_hash: bytes, leaf: int, path: Sequence[bytes], size: int, root: bytes) -> bool:
    """Check that an audit path leads from a leaf to the root of a tree of ``size`` leaves."""
    siblings = _list_siblings(leaf, size)
    if not 0 <= leaf < size or [len(node) for node in path] != [HASH_BYTES] * len(siblings):
        return False
    for (start, _), node in zip(siblings, path, strict=True):
        leaf_hash = hash_children(leaf_hash, node) if start > leaf else hash_children(node, leaf_hash)
    return leaf_hash == root


def prove_consistency(get_node: NodeSource, old_size: int, size: int) -> list[bytes]:
    """Return the proof that the tree of ``size`` leaves begins with that of ``old_size``, which is not larger."""
    proof, start, end = [], 0, size
    while 0 < old_size < end:
        middle = _split(start, end)
        proof.append(hash_range(get_node, *((middle, end) if old_size <= middle else (start, middle))))
        start, end = (start, middle) if old_size <= middle else (middle, end)
    return [*([hash_range(get_node, start, end)] if start else []), *proof[::-1]]
