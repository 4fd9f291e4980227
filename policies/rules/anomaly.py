"""Compute the anomaly score, which says how unusual a job is for its agent, from 0 to 1.

After 400 refunds of 20 USD, another such refund is normal, but a refund of 90,000 USD is not:

    >>> def refund(amount_usd):
    ...     return Observation(at_ms=0, recent_count=1, amount_usd=amount_usd, payload_bytes=100, shape=0)
    >>> sketch = Sketch()
    >>> for _ in range(400):
    ...     sketch.add_event(compute_bins(sketch, refund(20)))
    >>> compute_anomaly_score(sketch, None, compute_bins(sketch, refund(20))).value
    0.0
    >>> compute_anomaly_score(sketch, None, compute_bins(sketch, refund(90_000))).value > 0.8
    True

The score is computed in four steps:

1. `features` puts each feature of the job, such as its amount, into one of a few *bins*. For each agent and topic, a
   *sketch* of fixed size counts the bins of past jobs.
2. The job's *strangeness* is the sum over its features of -log2(share of the bin), in units of 1/16 bit.
3. The sketch also counts how strange each past job was when it arrived. The share of jobs that were at least as strange
   is a conformal p-value (Vovk, Gammerman and Shafer, *Algorithmic Learning in a Random World*, 2005).
4. The score is min(1, -log10(p) / 3), so 0.8 means that about 4 of 1,000 normal jobs are as strange.

Bins and counts use only integer arithmetic, and the score is rounded to four decimals, so every machine computes the
same score.
"""

from __future__ import annotations

import base64
import binascii
import math
import struct
from array import array
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from sluicegate.policies.rules.features import (
    ABSENT_BIN,
    BIN_COUNTS,
    FEATURES,
    INVALID_BIN,
    TARGET_BITS,
    Bins,
    Observation,
    assign_bins,
)

BURN_IN_EVENTS: Final = 32
"""A sketch with fewer events finds everything strange, so the strangeness of those events is not counted."""
COLD_START_EVENTS: Final = 300
"""How many events a sketch needs before it gives a score: with fewer than 251, no score could be above 0.8."""

ScoreSource = Literal["own", "pooled", "cold_start"]

FORMAT_VERSION: Final = 1
"""The version of the binary format and of the bins. Sketches of different versions cannot be mixed."""

_EVENT_WEIGHT: Final = 16
"""What one event adds to a count. It is more than 1, so that old events decay gradually when counts are halved."""
_FEATURE_EVENTS_MAX: Final = 2_000
"""How many events the feature counts hold before they are halved."""
_SCORE_EVENTS_MAX: Final = 2_000
"""How many events the strangeness counts hold before they are halved. Half is still enough for a p-value of 0.1 %."""
_PRIOR: Final = 2
"""The initial count of every bin (additive smoothing).

It is only an eighth of an event, so that a bin without events stands out from a rare bin.
"""

_INDEX_BITS: Final = TARGET_BITS // 2
_BITMAP_BITS: Final = 1 << _INDEX_BITS
_BITMAP_BYTES: Final = _BITMAP_BITS // 8
_CURRENT_BITS_MAX: Final = 192
"""How many bits may be set in the current bitmap of known targets before it replaces the previous bitmap.

The two bitmaps are Bloom filters. With this limit, at most about 7 of 100 new targets are mistaken for known targets.
"""

_FINE_RANGE: Final = (128, 640)
"""Strangeness between 8 and 40 bits is counted in quarters of a bit, because small p-values are decided there."""
_BIN_WIDTHS: Final = (16, 4, 32)
"""Bin widths below, in and above that range, in 1/16 bits."""
_FIRST_BINS: Final = (0, _FINE_RANGE[0] // _BIN_WIDTHS[0])
_FIRST_HIGH_BIN: Final = _FIRST_BINS[1] + (_FINE_RANGE[1] - _FINE_RANGE[0]) // _BIN_WIDTHS[1]
_STRANGENESS_BINS: Final = _FIRST_HIGH_BIN + 20


class AnomalyScore(NamedTuple):
    """``value`` is 0 to 1 with 4 decimals. ``source`` names the sketch that was used, and ``p`` is None without one."""

    value: float
    source: ScoreSource
    p: float | None


def _compute_offsets() -> tuple[int, ...]:
    return tuple(sum(BIN_COUNTS[:feature]) for feature in range(len(BIN_COUNTS)))


def _compute_neighbours() -> tuple[tuple[tuple[int, int, int], ...], ...]:
    """Return, for each feature and bin, the indexes of its left neighbour, itself and its right neighbour.

    Numbers and hours include their neighbours, so that a slow change does not look new. Bins at an end, absent values,
    shapes and targets have no neighbours.
    """
    by_feature = []
    for feature, (offset, width) in enumerate(zip(_compute_offsets(), BIN_COUNTS, strict=True)):
        by_bin = []
        for index in range(width):
            left = right = index
            if FEATURES[feature] == "hour":
                left, right = (index - 1) % width, (index + 1) % width
            elif FEATURES[feature] not in {"shape", "new_target"} and index > INVALID_BIN:
                left, right = max(index - 1, INVALID_BIN + 1), min(index + 1, width - 1)
            by_bin.append((offset + left, offset + index, offset + right))
        by_feature.append(tuple(by_bin))
    return tuple(by_feature)


_NEIGHBOURS: Final = _compute_neighbours()
_FEATURE_BINS: Final = sum(BIN_COUNTS)
_PRIOR_TOTALS: Final = tuple(4 * _PRIOR * width for width in BIN_COUNTS)
_LOG_BITS: Final = 11
_LOG_TABLE: Final = tuple(
    (((1 << (_LOG_BITS - 1)) + low) ** 32).bit_length() // 2 - 16 * _LOG_BITS for low in range(1 << (_LOG_BITS - 1))
)
"""16 * log2 of 11-bit numbers, rounded, minus 16 * 11; computed from the length of their 32nd power, so it is exact."""


def _log2(number: int) -> int:
    """Return log2 of a positive number in 1/16 bits, computed from its first 11 bits."""
    length = number.bit_length()
    shift = length - _LOG_BITS
    lead = number >> shift if shift >= 0 else number << -shift
    return _LOG_TABLE[lead - (1 << (_LOG_BITS - 1))] + 16 * length


def _to_strangeness_bin(strangeness: int) -> int:
    if strangeness < _FINE_RANGE[0]:
        return strangeness // _BIN_WIDTHS[0]
    if strangeness < _FINE_RANGE[1]:
        return _FIRST_BINS[1] + (strangeness - _FINE_RANGE[0]) // _BIN_WIDTHS[1]
    return min(_FIRST_HIGH_BIN + (strangeness - _FINE_RANGE[1]) // _BIN_WIDTHS[2], _STRANGENESS_BINS - 1)


_BIG_ENDIAN: Final = array("H", b"\x01\x00")[0] != 1
_HEADER: Final = struct.Struct("<HHQLL")
_BITMAPS_OFFSET: Final = _HEADER.size + 2 * (_FEATURE_BINS + _STRANGENESS_BINS)
SKETCH_BYTES: Final = _BITMAPS_OFFSET + 2 * _BITMAP_BYTES
"""The size of every sketch in bytes."""
_EMPTY: Final = _HEADER.pack(FORMAT_VERSION, 0, 0, 0, 0) + bytes(SKETCH_BYTES - _HEADER.size)


class Sketch:
    """A summary of one agent's past events on one topic, in a fixed number of bytes.

    ``n`` is the number of all events; older events decay in the counts. Raises ValueError for content in another
    format.
    """

    __slots__ = (
        "_counts",
        "_current_bitmap",
        "_current_bits",
        "_feature_units",
        "_previous_bitmap",
        "_strangeness_counts",
        "_strangeness_units",
        "n",
    )

    n: int
    _feature_units: int
    _strangeness_units: int
    _current_bits: int

    def __init__(self, content: bytes = _EMPTY) -> None:
        if len(content) != SKETCH_BYTES:
            raise ValueError(f"a sketch has {SKETCH_BYTES} bytes, this one `{len(content)}`")
        header = _HEADER.unpack_from(content)
        version, self._current_bits, self.n, self._feature_units, self._strangeness_units = header
        if version != FORMAT_VERSION:
            raise ValueError(f"the sketch is of format `{version}`, this version reads {FORMAT_VERSION}")
        counts = array("H")
        counts.frombytes(content[_HEADER.size : _BITMAPS_OFFSET])
        counts = _to_little_endian(counts)
        self._counts, self._strangeness_counts = counts[:_FEATURE_BINS], counts[_FEATURE_BINS:]
        self._current_bitmap = bytearray(content[_BITMAPS_OFFSET : _BITMAPS_OFFSET + _BITMAP_BYTES])
        self._previous_bitmap = bytearray(content[_BITMAPS_OFFSET + _BITMAP_BYTES :])

    def has_seen_target(self, target_hash: int) -> bool:
        """Return whether the target was seen in this generation of the bitmap or in the one before."""
        first, second = target_hash & (_BITMAP_BITS - 1), target_hash >> _INDEX_BITS & (_BITMAP_BITS - 1)
        return any(
            bits[first >> 3] >> (first & 7) & 1 and bits[second >> 3] >> (second & 7) & 1
            for bits in (self._current_bitmap, self._previous_bitmap)
        )

    def compute_strangeness(self, bins: Sequence[int]) -> int:
        """Return the strangeness in 1/16 bits. Raises ValueError for bins in another format."""
        counts = self._counts
        total = 4 * self._feature_units
        strangeness = 0
        try:
            for neighbours, index, prior in zip(_NEIGHBOURS, bins[:-1], _PRIOR_TOTALS, strict=True):
                left, middle, right = neighbours[index]
                # The bin and its neighbours have the weights 1, 2 and 1, so totals and priors are multiplied by 4.
                smoothed_count = counts[left] + 2 * counts[middle] + counts[right] + 4 * _PRIOR
                strangeness += _log2(total + prior) - _log2(smoothed_count)
        except (IndexError, ValueError):
            raise _make_bins_error(bins) from None
        if min(bins) < 0:
            raise _make_bins_error(bins)
        return max(strangeness, 0)

    def compute_p_value(self, bins: Sequence[int]) -> float:
        """Return the share of past events that were at least as strange, including this one: above 0, at most 1."""
        tail = sum(self._strangeness_counts[_to_strangeness_bin(self.compute_strangeness(bins)) :])
        return (_EVENT_WEIGHT + tail) / (_EVENT_WEIGHT + self._strangeness_units)

    def add_event(self, bins: Sequence[int]) -> None:
        """Count an event: its strangeness first, then its bins and target. Raises ValueError for invalid bins."""
        strangeness = self.compute_strangeness(bins)
        if self.n >= BURN_IN_EVENTS:
            self._strangeness_counts[_to_strangeness_bin(strangeness)] += _EVENT_WEIGHT
            self._strangeness_units += _EVENT_WEIGHT
        counts = self._counts
        for neighbours, index in zip(_NEIGHBOURS, bins, strict=False):
            counts[neighbours[index][1]] += _EVENT_WEIGHT
        self._feature_units += _EVENT_WEIGHT
        self.n += 1
        target_bin, target_hash = bins[-2:]
        if target_bin != ABSENT_BIN:
            self._add_target(target_hash)
        if self._feature_units >= _FEATURE_EVENTS_MAX * _EVENT_WEIGHT:
            self._counts = array("H", [count >> 1 for count in counts])
            self._feature_units >>= 1
        if self._strangeness_units >= _SCORE_EVENTS_MAX * _EVENT_WEIGHT:
            # Rounded up, so that decay never makes new events look stranger.
            self._strangeness_counts = array(
                "H", [(count + 1) >> 1 if count > 1 else 0 for count in self._strangeness_counts]
            )
            self._strangeness_units = sum(self._strangeness_counts)

    def _add_target(self, target_hash: int) -> None:
        for bit in (target_hash & (_BITMAP_BITS - 1), target_hash >> _INDEX_BITS & (_BITMAP_BITS - 1)):
            mask = 1 << (bit & 7)
            if not self._current_bitmap[bit >> 3] & mask:
                self._current_bitmap[bit >> 3] |= mask
                self._current_bits += 1
        if self._current_bits >= _CURRENT_BITS_MAX:
            self._previous_bitmap = self._current_bitmap
            self._current_bitmap = bytearray(_BITMAP_BYTES)
            self._current_bits = 0

    def to_bytes(self) -> bytes:
        """Return the whole state in SKETCH_BYTES bytes, little-endian."""
        header = _HEADER.pack(FORMAT_VERSION, self._current_bits, self.n, self._feature_units, self._strangeness_units)
        counts = _to_little_endian(self._counts + self._strangeness_counts).tobytes()
        return b"".join((header, counts, self._current_bitmap, self._previous_bitmap))

    def check(self) -> None:
        """Raise ValueError if the counts are inconsistent. Call this for a sketch that was read from a file."""
        if not (0 <= self._strangeness_units == sum(self._strangeness_counts) < _SCORE_EVENTS_MAX * _EVENT_WEIGHT):
            raise ValueError("the counts of past strangeness do not add up; compute the sketch again from the log")
        offset = 0
        for name, width in zip(FEATURES, BIN_COUNTS, strict=True):
            # Halving rounds each count down, so a sum may be too small by up to two units per bin.
            shortfall = self._feature_units - sum(self._counts[offset : offset + width])
            if not (0 <= shortfall <= 2 * width and self._feature_units < _FEATURE_EVENTS_MAX * _EVENT_WEIGHT):
                raise ValueError(f"the counts of `{name}` do not add up; compute the sketch again from the log")
            offset += width


def _to_little_endian(counts: array[int]) -> array[int]:
    if _BIG_ENDIAN:
        counts = counts[:]
        counts.byteswap()
    return counts


def _make_bins_error(bins: Sequence[int]) -> ValueError:
    return ValueError(
        f"`{list(bins)}` are not valid bins for the {len(FEATURES)} features; take them from `compute_bins`"
    )


def compute_bins(sketch: Sketch | None, observation: Observation) -> Bins:
    """Return the bins of an observation. The agent's own ``sketch`` tells whether its target is new."""
    return assign_bins((lambda _: False) if sketch is None else sketch.has_seen_target, observation)


def p_value_to_score(p: float) -> float:
    """Return min(1, -log10(p) / 3) with 4 decimals, for p above 0. A p-value of 0.1 % or less gives 1."""
    return min(1.0, round(-math.log10(p) / 3, 4) + 0.0)  # adding 0.0 turns -0.0 into 0.0


def compute_anomaly_score(agent_sketch: Sketch | None, pooled: Sketch | None, bins: Sequence[int]) -> AnomalyScore:
    """Score a job with its agent's sketch, or else with ``pooled``, the sketch of all agents on the topic.

    A sketch is used only if it has `COLD_START_EVENTS` events. Without such a sketch, the score is 0.

    ``bins`` come from `compute_bins` for ``agent_sketch``. The pooled sketch ignores the target, because every target
    is new to a new agent. Raises ValueError for bins in another format.
    """
    if agent_sketch is not None and agent_sketch.n >= COLD_START_EVENTS:
        p = agent_sketch.compute_p_value(bins)
        return AnomalyScore(p_value_to_score(p), "own", p)
    if pooled is not None and pooled.n >= COLD_START_EVENTS:
        p = pooled.compute_p_value(_drop_target(bins))
        return AnomalyScore(p_value_to_score(p), "pooled", p)
    return AnomalyScore(0.0, "cold_start", None)


def build_pooled_sketch(events: Iterable[Sequence[int]]) -> Sketch:
    """Build one sketch from many agents' events on a topic, ignoring targets. Raises ValueError for invalid bins.

    The events must be in time order, because older events decay.
    """
    sketch = Sketch()
    for bins in events:
        sketch.add_event(_drop_target(bins))
    return sketch


def _drop_target(bins: Sequence[int]) -> Bins:
    return (*bins[:-2], ABSENT_BIN, 0)


def build_baseline_document(sketches: Mapping[str, Sketch]) -> dict[str, Any]:
    """Return the pooled sketches by topic as JSON, for `read_baseline`."""
    topics = {
        topic: {"n": sketch.n, "sketch": base64.b64encode(sketch.to_bytes()).decode()}
        for topic, sketch in sorted(sketches.items())
    }
    return {"baseline_format": FORMAT_VERSION, "topics": topics}


def read_baseline(document: Any) -> dict[str, Sketch]:
    """Return the pooled sketches by topic. Raises ValueError, with the topic, for damaged documents."""
    if not isinstance(document, Mapping) or document.get("baseline_format") != FORMAT_VERSION:
        actual_format = document.get("baseline_format") if isinstance(document, Mapping) else document
        raise ValueError(
            f"`{str(actual_format)[:80]}` is not a baseline of format {FORMAT_VERSION}; compute the baseline "
            "again from the log"
        )
    topics = document.get("topics")
    if not isinstance(topics, Mapping) or document.keys() != {"baseline_format", "topics"}:
        raise ValueError("a baseline has `baseline_format` and `topics`; compute the baseline again from the log")
    return {topic: _read_sketch(topic, entry) for topic, entry in topics.items()}


def _read_sketch(topic: str, entry: Any) -> Sketch:
    if not isinstance(entry, Mapping) or entry.keys() != {"n", "sketch"} or not isinstance(entry["sketch"], str):
        raise ValueError(f"baseline of `{topic}`: an entry has `n` and `sketch`; compute the baseline again")
    try:
        sketch = Sketch(base64.b64decode(entry["sketch"], validate=True))
        sketch.check()
    except (binascii.Error, ValueError) as error:
        raise ValueError(f"baseline of `{topic}`: {error}") from None
    if sketch.n != entry["n"]:
        raise ValueError(
            f"baseline of `{topic}`: `n` is `{entry['n']}`, but the sketch has {sketch.n}; compute it again"
        )
    return sketch
