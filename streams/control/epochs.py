"""Keep track of the periods ("epochs") in which jobs are sampled for audits. Pure.

Each epoch has a secret key that decides which jobs are drawn. The key's hash, its *commitment*, is published when the
epoch begins, and the key itself after the epoch is over. So nobody can predict the draws, and everybody can check them
afterwards:

    epoch 7, commitment=SHA-256 of key 7    epoch 7 begins
    epoch 8, commitment=SHA-256 of key 8    epoch 7 ends
    reveal 7, revealed=key 7                accepted after `REVEAL_AFTER_MS`, if the hash matches

The gate and oversight derive all keys from one master key. One key reveals nothing about the others.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from typing import Final

import msgspec

from sluicegate.schemas.events import Command
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract.topics import DAY_MS

EPOCH_COMMANDS: Final = ("epoch", "reveal")
"""The commands that start an epoch and publish its key; oversight may give them, too."""
UNREVEALED_MAX: Final = 100
"""Maximum number of epochs with secret keys that one signer has begun; its next one is refused.

The limit is per signer. Otherwise a stolen key could keep its last epoch in force after its revocation.
"""
ABANDONED_AFTER_MS: Final = 30 * DAY_MS
"""At that limit, the signer's oldest epoch is dropped if it ended this long ago, because its key counts as lost."""
REVEAL_AFTER_MS: Final = 30_000
"""How long after its end the key of an epoch stays secret, because a slow gate may still use it."""
_COMMITMENT: Final = r"[0-9a-f]{64}"
_SCALE: Final = r"[0-9]{1,6}(\.[0-9]{1,6})?"


class Epoch(msgspec.Struct, frozen=True):
    """A period in which jobs are drawn with one key. ``commitment`` is its SHA-256, ``scale`` a decimal."""

    number: int
    commitment: str
    scale: str
    began_at_ms: int
    ended_at_ms: int = 0
    signer: str = ""


def derive_epoch_key(master: bytes, number: int) -> bytes:
    """The key of an epoch, derived from the tenant's master key of audits."""
    return hmac.digest(master, join_framed(b"sluicegate.epoch.v1", str(number).encode()), hashlib.sha256)


def compute_commitment(key: bytes) -> str:
    """Return the hash of a key, which is published when its epoch begins."""
    return hashlib.sha256(key).hexdigest()


def parse_revealed_key(event: Command) -> bytes | None:
    """Return the key that a command reveals; None if it is malformed."""
    revealed = event.revealed or ""
    return bytes.fromhex(revealed) if re.fullmatch(_COMMITMENT, revealed) else None


def apply_epoch_command(epochs: tuple[Epoch, ...], event: Command, signer: str, at_ms: int) -> tuple[Epoch, ...] | str:
    """Apply a command to the epochs whose keys are still secret. Returns the new epochs, or a refusal code."""
    return _begin_epoch(epochs, event, signer, at_ms) if event.kind == "epoch" else _reveal_epoch(epochs, event, at_ms)


def _begin_epoch(epochs: tuple[Epoch, ...], event: Command, signer: str, at_ms: int) -> tuple[Epoch, ...] | str:
    next_number = epochs[-1].number + 1 if epochs else 1
    if event.epoch != next_number:
        return "bad_epoch"
    commitment, scale = event.commitment or "", event.scale or ""
    if not re.fullmatch(_COMMITMENT, commitment) or not re.fullmatch(_SCALE, scale):
        return "bad_terms"
    own = [epoch for epoch in epochs if epoch.signer == signer]
    if len(own) >= UNREVEALED_MAX:
        if at_ms < own[0].ended_at_ms + ABANDONED_AFTER_MS:
            return "too_many_epochs"
        epochs = tuple(epoch for epoch in epochs if epoch is not own[0])
    ended = tuple(msgspec.structs.replace(epoch, ended_at_ms=at_ms) for epoch in epochs[-1:])
    return (*epochs[:-1], *ended, Epoch(event.epoch, commitment, scale, at_ms, signer=signer))


def _reveal_epoch(epochs: tuple[Epoch, ...], event: Command, at_ms: int) -> tuple[Epoch, ...] | str:
    ended = next((epoch for epoch in epochs[:-1] if epoch.number == event.epoch), None)
    if ended is None:
        return "bad_epoch"
    if at_ms < ended.ended_at_ms + REVEAL_AFTER_MS:
        return "too_soon"
    key = parse_revealed_key(event)
    if key is None or compute_commitment(key) != ended.commitment:
        return "bad_key"
    return tuple(epoch for epoch in epochs if epoch is not ended)
