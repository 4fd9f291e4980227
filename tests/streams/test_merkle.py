"""The tree against the recursive definitions of RFC 6962, section 2.1, and signed notes against the example of C2SP."""

from __future__ import annotations

import base64
import hashlib
import quopri
from collections.abc import Sequence

import msgspec
import pytest

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.log import merkle
from sluicegate.streams.log.notes import (
    TreeHead,
    find_checkpoints,
    open_checkpoint,
    open_note,
    parse_keys,
    sign_note,
)
from tests.support.worlds.tree_world import KEY, LOG_KEY

LEAVES = [hashlib.sha256(b"%d" % number).digest() for number in range(40)]
HEAD = TreeHead(KEY.name, 7, LEAVES[0])
NOTE = sign_note(str(HEAD), KEY, LOG_KEY)


def split(leaves: Sequence[bytes]) -> int:
    return max(count for count in (1, 2, 4, 8, 16, 32) if count < len(leaves))


def hash_tree(leaves: Sequence[bytes]) -> bytes:
    """MTH of the RFC."""
    if len(leaves) == 1:
        return leaves[0]
    return hashlib.sha256(b"\1" + hash_tree(leaves[: split(leaves)]) + hash_tree(leaves[split(leaves) :])).digest()


def list_path(leaf: int, leaves: Sequence[bytes]) -> list[bytes]:
    """PATH of the RFC."""
    if len(leaves) == 1:
        return []
    left, right = leaves[: split(leaves)], leaves[split(leaves) :]
    if leaf < len(left):
        return [*list_path(leaf, left), hash_tree(right)]
    return [*list_path(leaf - len(left), right), hash_tree(left)]


def list_subproof(old: int, leaves: Sequence[bytes], *, is_known: bool) -> list[bytes]:
    """SUBPROOF of the RFC."""
    if old == len(leaves):
        return [] if is_known else [hash_tree(leaves)]
    left, right = leaves[: split(leaves)], leaves[split(leaves) :]
    if old <= len(left):
        return [*list_subproof(old, left, is_known=is_known), hash_tree(right)]
    return [*list_subproof(old - len(left), right, is_known=False), hash_tree(left)]


def get_node(height: int, index: int) -> bytes:
    return hash_tree(LEAVES[index << height : (index + 1) << height])


def test_roots_and_proofs_are_those_of_the_rfc() -> None:
    """For every size up to 40, every leaf and every earlier size."""
    subtrees: list[bytes] = []
    for size, leaf_hash in enumerate(LEAVES, 1):
        completed = merkle.append_leaf(subtrees, size - 1, leaf_hash)
        assert completed == [get_node(height, (size >> height) - 1) for height in range(1, len(completed) + 1)]
        assert merkle.compute_root(subtrees) == hash_tree(LEAVES[:size])
        for leaf in range(size):
            assert merkle.prove_inclusion(get_node, leaf, size) == list_path(leaf, LEAVES[:size])
            assert merkle.prove_consistency(get_node, leaf + 1, size) == list_subproof(
                leaf + 1, LEAVES[:size], is_known=True
            )


@pytest.mark.parametrize("size", [1, 2, 7, 8, 13])
def test_a_path_proves_one_leaf_at_one_index(size: int) -> None:
    """No other leaf, no other index, and no longer or shorter path."""
    root = hash_tree(LEAVES[:size])
    for leaf in range(size):
        path = list_path(leaf, LEAVES[:size])
        indexes = [at for at in range(-1, size + 2) if merkle.check_inclusion(LEAVES[leaf], at, path, size, root)]
        assert indexes == [leaf]
        assert not merkle.check_inclusion(LEAVES[-1], leaf, path, size, root)
        assert not merkle.check_inclusion(LEAVES[leaf], leaf, [*path, root], size, root)
        assert size == 1 or not merkle.check_inclusion(root, leaf, [], size, root)


def test_a_leaf_covers_every_part_of_a_record() -> None:
    """Also where a byte only moves from one part to the next."""
    record = Record("a", 1, 23, b"k", b"v", (("x", b"yz"), ("p", b"q")), 4)
    changes = [
        *({"topic": "b"}, {"partition": 12, "offset": 3}, {"offset": 2, "timestamp_ms": 34}, {"key": b""}),
        *({"value": b"w"}, {"headers": (("xy", b"z"), ("p", b"q"))}, {"headers": record.headers[::-1]}),
    ]
    hashes = {merkle.hash_record(msgspec.structs.replace(record, **change)) for change in ({}, *changes)}  # type: ignore[arg-type]
    assert len(hashes) == len(changes) + 1
    without_output = msgspec.structs.replace(record, value=b"", original_sha256=hashlib.sha256(b"v").digest())
    assert merkle.hash_record(without_output) == merkle.hash_record(record)


def test_the_example_of_the_specification_opens() -> None:
    """It is from c2sp.org/signed-note."""
    keys = parse_keys("example.com/foo+530d903a+AekyeRrm56hApGFkyQR4ZCbV54Id2LKaANYcrnKv3U2k", "example")
    signature = "Uw2QOkn8srV1yJGh2VYRlL1Tnagv1YEq6TfXppzi2ONncAlTgK7Ztg1ERYNZXsYjOBH3mFXmRKuwHjG1Yu72IneyaQM="
    note = f"This is an example message.\n\n— example.com/foo {signature}\n"
    assert open_note(note, keys) == ("This is an example message.\n", keys[0])


def test_every_changed_character_of_a_checkpoint_is_noticed() -> None:
    """The last letter of base64 has spare bits, too."""
    assert open_checkpoint(NOTE, [KEY]) == HEAD
    for at in range(len(NOTE)):
        assert open_checkpoint(f"{NOTE[:at]}{chr(ord(NOTE[at]) + 1)}{NOTE[at + 1 :]}", [KEY]) is None, at


def test_a_key_signs_only_for_its_own_log() -> None:
    """The first line of a checkpoint must be the key's name."""
    assert open_checkpoint(sign_note(str(HEAD._replace(origin="another")), KEY, LOG_KEY), [KEY]) is None


@pytest.mark.parametrize(
    "text",
    [
        "".join(f"> {line}\n" for line in NOTE.splitlines()),
        NOTE.replace("—", "-"),
        NOTE.replace("\n", " \n"),
        "Content-Transfer-Encoding: quoted-printable\n\n" + quopri.encodestring(NOTE.encode()).decode(),
        "Content-Transfer-Encoding: base64\n\n" + base64.encodebytes(NOTE.encode()).decode(),
    ],
)
def test_a_checkpoint_survives_mail_programs(text: str) -> None:
    """One that was skipped let a shortened log pass."""
    assert find_checkpoints(text) == [NOTE]


def test_a_damaged_checkpoint_is_not_skipped() -> None:
    """Also beside one that is whole."""
    with pytest.raises(BadInput, match="damaged"):
        find_checkpoints(NOTE + NOTE.partition("—")[0])


def test_keys_and_checkpoints_are_found_in_a_mail() -> None:
    """With other text around them, a witness's signature, and the line ends of Windows."""
    cosigned = f"{NOTE}— witness.example AAAA\n"
    mail = f"Dear auditor,\n{cosigned}\nthe key is {KEY}.\n".replace("\n", "\r\n")
    assert [open_checkpoint(note, parse_keys(mail, "mail")) for note in find_checkpoints(mail)] == [HEAD]
    with pytest.raises(BadInput, match="damaged"):
        parse_keys(str(KEY).replace("default", "other"), "mail")
