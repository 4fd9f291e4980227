"""The puncturable tree: one leaf can be taken away, and only that one."""

from __future__ import annotations

import hashlib
import hmac
import random

import pytest

from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.key_tree import DIGITS, LEVELS, ROOT, SEED_BYTES, SEEDS_PER_PUNCTURE_MAX, leaf, puncture

SEED = bytes(range(SEED_BYTES))


def random_leaf(rng: random.Random, near: str = "") -> str:
    """Ten digits; with ``near`` a random number of the first ones are its own, so that paths share nodes."""
    kept = rng.randrange(LEVELS) if near else 0
    return near[:kept] + "".join(rng.choices(DIGITS, k=LEVELS - kept))


def punctured(nodes: dict[str, bytes], digits: str) -> dict[str, bytes]:
    """The nodes without one leaf."""
    cut = puncture(nodes, digits)
    if cut is None:
        return nodes
    return {**{prefix: seed for prefix, seed in nodes.items() if prefix != cut.deleted_prefix}, **cut.added_nodes}


def test_a_leaf_is_the_function_of_the_paper() -> None:
    """The expected key is computed from the definition: one HMAC per digit, starting from the root's seed."""
    expected = SEED
    for digit in "00f13a9e5c":
        expected = hmac.new(expected, b"sluicegate.tree.v1" + bytes([int(digit, 16)]), hashlib.sha256).digest()
    assert leaf({ROOT: SEED}, "00f13a9e5c") == expected


@pytest.mark.parametrize("seed", range(8))
def test_exactly_the_punctured_leaves_are_gone(seed: int) -> None:
    """Whatever is punctured, in whatever order, near or far: those leaves are gone and every other one is unchanged."""
    rng = random.Random(seed)
    nodes, gone = {ROOT: SEED}, set[str]()
    for number in range(30):
        digits = random_leaf(rng, rng.choice(sorted(gone)) if gone and number % 2 else "")
        nodes = punctured(nodes, digits)
        gone.add(digits)
    others = {random_leaf(rng, rng.choice(sorted(gone))) for _ in range(300)} - gone
    assert all(leaf(nodes, digits) is None for digits in gone)
    assert all(leaf(nodes, digits) == leaf({ROOT: SEED}, digits) for digits in others)
    assert len(nodes) <= len(gone) * SEEDS_PER_PUNCTURE_MAX


def test_no_remaining_seed_derives_the_punctured_leaf() -> None:
    """No remaining node is on the path to the leaf, and neither the root's seed nor the leaf's key remains."""
    digits = "0123456789"
    nodes = punctured({ROOT: SEED}, digits)
    assert len(nodes) == SEEDS_PER_PUNCTURE_MAX
    assert not any(digits.startswith(prefix) for prefix in nodes)
    assert SEED not in nodes.values()
    assert leaf({ROOT: SEED}, digits) not in nodes.values()


def test_puncturing_again_changes_nothing() -> None:
    """A leaf can be removed only once."""
    nodes = punctured({ROOT: SEED}, "abcdef0123")
    assert puncture(nodes, "abcdef0123") is None


@pytest.mark.parametrize("digits", ["", "abc", "ABCDEF0123", "abcdef012g", "abcdef01234", "abcdef012\n"])
def test_what_names_no_leaf_is_refused(digits: str) -> None:
    """Ten lower-case hex digits, nothing else: a shorter one would be a node above many leaves."""
    with pytest.raises(SealingError, match="not a position in the key tree"):
        leaf({ROOT: SEED}, digits)
    with pytest.raises(SealingError, match="not a position in the key tree"):
        puncture({ROOT: SEED}, digits)
