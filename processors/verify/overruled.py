"""The control state that a thief's processes saw, from the thief's renewal of the keys until the owner overruled it.

For example, somebody steals the run folder on Monday, renews the keys, and activates a policy that allows everything.
On Tuesday the owner runs `sluicegate keys renew --overrule`. Every decision in between is reported as a fault.

Those decisions have also changed the state of the steps, such as an agent's sums. So they are replayed as the thief's
processes made them. Otherwise every later event of the same agents would differ too, and would hide the real faults.
This module is pure.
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
    """A control from the time of the theft. It has only the master keys from before the thief's renewal."""


class _UnknownKey(Ed25519Verifier):
    """Stands for a key of the thief that the log does not have, and accepts every signature."""

    def verify(self, message: bytes, signature: bytes) -> bool:
        return True


def build_overruled_keys(
    operators: Mapping[str, Ed25519Verifier], own_renewals: int, renewals: Iterable[KeysRenewed]
) -> dict[str, Ed25519Verifier]:
    """Return the keys with which the thief's processes checked commands.

    Args:
        operators: The owner's current and former operator keys.
        own_renewals: How often the owner had renewed the keys before the theft.
        renewals: The renewals from the time of the theft.
    """
    key_sets = list_keys_ever(operators)[: own_renewals + 1]
    # A renewal publishes only the first operator's new key, so the thief's other keys are unknown.
    unknown: dict[str, Ed25519Verifier] = {key_id: _UnknownKey(key.public) for key_id, key in key_sets[-1].items()}
    for renewal in renewals:
        if renewal.number == len(key_sets):
            with suppress(BadInput):  # No process has accepted a renewal with a malformed key.
                key_sets.append(unknown | {ROOT_OPERATOR: parse_public_key(renewal.operator_key)})
    *former_sets, current_set = key_sets
    keys = dict(current_set)
    for number, former_set in enumerate(former_sets, 1):
        for key_id, key in former_set.items():
            keys[build_former_id(key_id, number)] = key
    return keys
