"""Compute and check the hashes of the log's Merkle tree. Pure.

The root hash depends on every record, so a signed root hash exposes any later change. An *audit path* proves that one
record is in the tree without showing the others. In a tree with three leaves, the path of `b` is `a` and `c`:

    >>> a, b, c = (hashlib.sha256(text).digest() for text in (b"a", b"b", b"c"))
    >>> root = hash_children(hash_children(a, b), c)
    >>> check_inclusion(b, 1, [a, c], 3, root), check_inclusion(b, 0, [a, c], 3, root)
    (True, False)

The tree is that of RFC 6962 (Certificate Transparency), section 2.1, with SHA-256. Go's `golang.org/x/mod/sumdb/tlog`
checks the same hashes and proofs; see `examples/go/checkproof`.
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
    """Return the leaf hash of a record.

    The leaf covers the hash of the value, not the value itself. So it can still be checked after an output has expired.
    """
    headers = join_framed(*[part for name, value in record.headers for part in (name.encode(), value)])
    numbers = (b"%d" % record.partition, b"%d" % record.offset, b"%d" % record.timestamp_ms)
    leaf = join_framed(b"sluicegate.leaf.v1", record.topic.encode(), *numbers, record.key, record.hash_value(), headers)
    return hashlib.sha256(b"\0" + leaf).digest()


def hash_children(left: bytes, right: bytes) -> bytes:
    """Return the hash of an inner node."""
    return hashlib.sha256(b"\1" + left + right).digest()


def append_leaf(subtrees: list[bytes], size: int, leaf: bytes) -> list[bytes]:
    """Add a leaf to a tree of ``size`` leaves, and return the inner nodes that the leaf completes, lowest first.

    ``subtrees`` has the hashes of the tree's complete subtrees, largest first. The list is updated in place.
    """
    completed = []
    # The tree has one complete subtree for each 1 bit of its size. Adding a leaf merges them like a binary carry.
    while size & 1:
        leaf, size = hash_children(subtrees.pop(), leaf), size >> 1
        completed.append(leaf)
    subtrees.append(leaf)
    return completed


def append_leaves(subtrees: list[bytes], size: int, leaves: Sequence[bytes]) -> list[list[bytes]]:
    """As `append_leaf` for many leaves, but faster. Return the completed nodes by height, from height 1 upwards.

    The first node at height ``h`` is number ``size >> h`` among those of its height.
    """
    completed: list[list[bytes]] = []
    unpaired: list[bytes] = []
    nodes = list(leaves)
    while nodes:
        if size & 1:  # the tree has a subtree of this height, which is the left sibling of the first new node
            nodes.insert(0, subtrees.pop())
        if len(nodes) & 1:
            unpaired.append(nodes.pop())
        nodes, size = list(map(hash_children, nodes[::2], nodes[1::2])), size >> 1
        completed.append(list(nodes))  # the next round changes `nodes`
    subtrees.extend(reversed(unpaired))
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
    if not count & (count - 1):  # a power of two, so these leaves are a complete subtree
        return get_node(count.bit_length() - 1, start // count)
    middle = _split(start, end)
    return hash_children(hash_range(get_node, start, middle), hash_range(get_node, middle, end))


def _list_siblings(leaf: int, size: int) -> list[tuple[int, int]]:
    """Return the leaf range of each sibling on the path from a leaf to the root, lowest first."""
    siblings, start, end = [], 0, size
    while end - start > 1:
        middle = _split(start, end)
        if leaf < middle:
            siblings.append((middle, end))
            end = middle
        else:
            siblings.append((start, middle))
            start = middle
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
    """Return the proof that the tree of ``size`` leaves extends the tree of its first ``old_size`` leaves."""
    proof, start, end = [], 0, size
    while 0 < old_size < end:
        middle = _split(start, end)
        if old_size <= middle:
            proof.append(hash_range(get_node, middle, end))
            end = middle
        else:
            proof.append(hash_range(get_node, start, middle))
            start = middle
    # If the remaining subtree starts at 0, it is the whole old tree, whose root the verifier already has.
    if start:
        proof.append(hash_range(get_node, start, end))
    return proof[::-1]
