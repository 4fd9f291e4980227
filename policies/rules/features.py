"""Extract the features of an intent for the anomaly score, and put each feature into a bin of a histogram.

For example, the feature `shape` describes the keys and types of a payload, but not its values:

    >>> hash_shape({"order": "o-1", "amount": 20}) == hash_shape({"order": "o-2", "amount": 35})
    True

Every feature comes from what the gate measures itself (time, size, recent count) or from a payload path that
`actions.yaml` declares. No feature comes from what an agent reports about itself.

Numbers get two bins per power of two. The bin is chosen from the number's exponent and leading bit, so it does not
depend on the logarithm of the machine's C library.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec

FEATURES: Final = ("rate", "hour", "amount", "affected_users", "payload_size", "shape", "new_target")
"""The names of the features, in the order in which `Bins` lists them."""

Bins = tuple[int, ...]
"""One bin per feature, followed by the target's truncated hash, for the filter of known targets (0 without one)."""

ABSENT_BIN: Final = 0
INVALID_BIN: Final = 1
"""The bin of a number that is negative or NaN."""
_RATE_BINS: Final = 26
_HOUR_BINS: Final = 24
_AMOUNT_BINS: Final = 52
_USERS_BINS: Final = 42
_SIZE_BINS: Final = 36
SHAPE_BINS: Final = 32
_TARGET_BINS: Final = 3
BIN_COUNTS: Final = (_RATE_BINS, _HOUR_BINS, _AMOUNT_BINS, _USERS_BINS, _SIZE_BINS, SHAPE_BINS, _TARGET_BINS)
_SEEN: Final = 1
_NEW: Final = 2

_HOUR_MS: Final = 3_600_000
_AMOUNT_LOW: Final = -2
"""Amounts below 2**-2 share one bin."""
_USERS_LOW: Final = 0
_SIZE_LOW: Final = 5

TARGET_BITS: Final = 20
"""How many bits of a target's hash are kept: two 10-bit indexes into a sketch's Bloom filter of known targets."""

_SHAPE_DEPTH_MAX: Final = 6
_SHAPE_NODES_MAX: Final = 128
_SHAPE_KEY_CHARS_MAX: Final = 64
_TARGET_CHARS_MAX: Final = 4_096


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """The raw values from which the features are computed.

    ``recent_count`` counts the agent's intents in the last 10 minutes, including this intent. ``amount_usd`` and
    ``affected_users`` are declared facts, and None if the payload lacks them. ``shape`` is the result of `hash_shape`.
    ``target`` is the result of `hash_target`, and None if the action names no target.
    """

    at_ms: int
    recent_count: int
    amount_usd: float | None = None
    affected_users: float | None = None
    payload_bytes: int
    shape: int
    target: int | None = None


def hash_shape(payload: Any) -> int:
    """Return a 32-bit hash of the keys and types in a payload, without its values.

    The first entries of a list count, its length does not. Content deeper than 6 levels or after 128 nodes is ignored.
    Someone who can choose keys freely can find some that give a known hash, so the shape only shows changes and
    protects against nothing by itself.
    """
    parts: list[str] = []
    _append_shape(payload, _SHAPE_DEPTH_MAX, parts)
    return int.from_bytes(hashlib.blake2b("\x1f".join(parts).encode("utf-8", "replace"), digest_size=4).digest())


def _append_shape(value: Any, depth: int, parts: list[str]) -> None:
    if len(parts) >= _SHAPE_NODES_MAX:
        return
    if isinstance(value, Mapping):
        parts.append("{")
        if depth:
            for key in sorted(map(str, value)):
                if len(parts) >= _SHAPE_NODES_MAX:
                    break
                parts.append(key[:_SHAPE_KEY_CHARS_MAX])
                _append_shape(value.get(key), depth - 1, parts)
        parts.append("}")
    elif isinstance(value, list | tuple):
        parts.append("[")
        if depth and value:
            _append_shape(value[0], depth - 1, parts)
            parts.extend(sorted({_get_type_code(entry) for entry in value[1:8]} - {_get_type_code(value[0])}))
        parts.append("]")
    else:
        parts.append(_get_type_code(value))


def _get_type_code(value: Any) -> str:
    if isinstance(value, bool):
        return "b"
    if isinstance(value, int | float):
        return "n"
    if isinstance(value, str):
        return "s"
    return "0" if value is None else type(value).__name__


def hash_target(value: Any) -> int | None:
    """Return a 64-bit hash of a target, or None for None. 1 and 1.0 are the same target; 1 and "1" are not."""
    if value is None:
        return None
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if isinstance(value, str):
        text = "s" + value[:_TARGET_CHARS_MAX]
    else:
        text = "j" + json.dumps(value, sort_keys=True, separators=(",", ":"), default=str)[:_TARGET_CHARS_MAX]
    return int.from_bytes(hashlib.blake2b(text.encode("utf-8", "replace"), digest_size=8).digest())


def assign_bins(has_seen_target: Callable[[int], bool], observation: Observation) -> Bins:
    """Return the bins of an observation; ``has_seen_target`` tells whether the agent has used a target before."""
    target = observation.target
    if target is None:
        target_hash, target_bin = 0, ABSENT_BIN
    else:
        target_hash = target & ((1 << TARGET_BITS) - 1)
        target_bin = _SEEN if has_seen_target(target_hash) else _NEW
    return (
        _to_log_bin(observation.recent_count, 0, _RATE_BINS),
        (observation.at_ms // _HOUR_MS) % 24,
        _to_log_bin(observation.amount_usd, _AMOUNT_LOW, _AMOUNT_BINS),
        _to_log_bin(observation.affected_users, _USERS_LOW, _USERS_BINS),
        _to_log_bin(observation.payload_bytes, _SIZE_LOW, _SIZE_BINS),
        observation.shape % SHAPE_BINS,
        target_bin,
        target_hash,
    )


def _to_log_bin(value: float | None, low: int, width: int) -> int:
    """Return a number's bin: missing, invalid, below 2**low, then two per power of two, and an overflow bin."""
    if value is None:
        return ABSENT_BIN
    if not value >= 0:
        return INVALID_BIN
    try:
        mantissa, exponent = math.frexp(value)
    except OverflowError:
        return width - 1
    if mantissa > 1:
        return width - 1
    if exponent <= low or mantissa == 0:
        return 2
    return min(3 + 2 * (exponent - 1 - low) + (mantissa >= 0.75), width - 1)
