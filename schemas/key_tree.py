"""A tree of keys in which one seed gives a key for every job, but the key of a single job can still be erased. Pure.

The key store does not have to keep a key for each job. It keeps *nodes*, a mapping from a prefix of 0 to 10 hex digits
to a seed of 32 bytes, and at first only the root. A node's seed gives the seeds of its 16 children, and the leaf at ten
digits is a job's key. To erase a key, `puncture` replaces the seed above that leaf with the seeds of the siblings along
the path, 15 for each level. They still give every other key, but not this one:

    >>> nodes = {ROOT: bytes(SEED_BYTES)}
    >>> other_key = leaf(nodes, "0123456780")
    >>> remaining = puncture(nodes, "0123456789").added_nodes
    >>> len(remaining), leaf(remaining, "0123456789"), leaf(remaining, "0123456780") == other_key
    (150, None, True)

No stored prefix is the beginning of another. The key store creates and keeps the seeds.

The tree is the pseudorandom function of Goldreich, Goldwasser and Micali (How to construct random functions, 1986).
Puncturing follows Green and Miers (Forward secure asynchronous messaging from puncturable encryption, 2015).
"""

from __future__ import annotations

import hmac
from collections.abc import Mapping
from typing import Final

import msgspec

from sluicegate.schemas.errors import SealingError

SEED_BYTES: Final = 32
LEVELS: Final = 10
"""Ten digits are 40 bits. Among a million jobs, two share a key with probability 0.4; both are then erased together."""
DIGITS: Final = "0123456789abcdef"
SEEDS_PER_PUNCTURE_MAX: Final = LEVELS * (len(DIGITS) - 1)
ROOT: Final = ""
_STEPS: Final = {digit: b"sluicegate.tree.v1" + bytes([number]) for number, digit in enumerate(DIGITS)}


class Puncture(msgspec.Struct, frozen=True):
    """How erasing one key changes the nodes: which one to delete and which ones to add."""

    deleted_prefix: str
    added_nodes: dict[str, bytes]


def prefixes(digits: str) -> tuple[str, ...]:
    """Return all nodes on the path to a leaf, from the root; at most one of them has a seed. Raises SealingError."""
    if len(digits) != LEVELS or not all(digit in _STEPS for digit in digits):
        raise SealingError(f"`{digits[:40]}` is not a position in the key tree; give {LEVELS} lower-case hex digits")
    return tuple([digits[:level] for level in range(LEVELS + 1)])


def leaf(nodes: Mapping[str, bytes], digits: str) -> bytes | None:
    """Return the key (32 bytes) at a leaf; None if it was erased. ``nodes`` needs only the entries of `prefixes`."""
    for prefix in prefixes(digits):
        seed = nodes.get(prefix)
        if seed is not None:
            for digit in digits[len(prefix) :]:
                seed = hmac.digest(seed, _STEPS[digit], "sha256")
            return seed
    return None


def puncture(nodes: Mapping[str, bytes], digits: str) -> Puncture | None:
    """Return how to erase one leaf; None if it is already erased. ``nodes`` as for `leaf`."""
    for prefix in prefixes(digits):
        seed = nodes.get(prefix)
        if seed is not None:
            siblings: dict[str, bytes] = {}
            for level in range(len(prefix), LEVELS):
                children = {digit: hmac.digest(seed, step, "sha256") for digit, step in _STEPS.items()}
                seed = children.pop(digits[level])
                siblings.update({digits[:level] + digit: child for digit, child in children.items()})
            return Puncture(prefix, siblings)
    return None
