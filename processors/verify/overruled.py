"""Control as a thief's processes saw it, from their renewal of the keys until the owner overruled it. Pure.

What they decided is a fault. But it is in the state of the steps, so it must be replayed as they did it. Otherwise
every later event of the same agents would differ, too.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress

from sluicegate.processors.base.control import Control
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import KeysRenewed
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.keys.identity import Ed25519Verifier, parse_public_key
from sluicegate.streams.keys.renewals import build_former_id, list_keys_ever


class OverruledControl(Control):
    """A control of that time. It has only the master keys from before the thief's renewal."""


class _UnknownKey(Ed25519Verifier):
    """Stands for a key of the thief that the log does not have, and accepts every signature."""

    def verify(self, message: bytes, signature: bytes) -> bool:
        return True


def build_overruled_keys(
    operators: Mapping[str, Ed25519Verifier], own_renewals: int, renewals: Iterable[KeysRenewed]
) -> dict[str, Ed25519Verifier]:
    """Return the keys for commands that a thief trusted, who made ``renewals`` after this many of the owner's."""
    key_sets = list_keys_ever(operators)[: own_renewals + 1]
    unknown: dict[str, Ed25519Verifier] = {key_id: _UnknownKey(key.public) for key_id, key in key_sets[-1].items()}
    for renewal in renewals:
        if renewal.number == len(key_sets):
            with suppress(BadInput):  # no process has followed such a renewal
                key_sets.append(unknown | {ROOT_OPERATOR: parse_public_key(renewal.operator_key)})
    *former, present = key_sets
    return present | {
        build_former_id(key_id, number): key for number, keys in enumerate(former, 1) for key_id, key in keys.items()
    }
