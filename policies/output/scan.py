"""Scan a parsed JSON document in one pass: every key, text and number, in plain and decoded form.

All entries are joined into one text of bytes, so that the patterns run once per document and not once per value. Each
decoding is another such text (see `decodings`), and so are the cells of tables in texts (see `tables`). The work is
limited: entries, depth, layers of decoding, decoded bytes, candidates and findings. At the first limit the scan stops
and reports it, and the caller must not release the document.

A value that is split over several entries is not found. A finding in base64 or hex covers the whole encoded run. There
is no clock: the same document, detectors and limits give the same result.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import accumulate, chain
from typing import Any, Final, TypeGuard

import msgspec

from sluicegate.policies.output.decodings import AFTER_KEY, ENTRY, NEAR_BYTES, Layer, layers_of
from sluicegate.policies.output.detectors import Detectors, Hit
from sluicegate.policies.output.lines import find_in_text
from sluicegate.policies.output.named import named_secrets
from sluicegate.policies.output.tables import tables_of
from sluicegate.policies.output.wrapped import find_wrapped

Path = tuple[str | int, ...]


class ScanLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Limits of a scan.

    ``decoded_times_max`` is a multiple of the document's size, which counts as at least ``decoded_bytes_floor``.
    ``candidate_times_max`` limits in the same way the bytes of all candidates that validators reject. ``decodings_max``
    is how deeply decodings may be nested, ``depth_max`` how deeply the document may be. ``candidates_max`` and
    ``findings_max`` hold for every `BUDGET_BYTES` of text, so that size alone never stops a scan.
    """

    depth_max: int = 64
    entries_max: int = 4_000_000
    bytes_max: int = 64 * 1024 * 1024
    decodings_max: int = 4
    decoded_times_max: int = 16
    decoded_bytes_floor: int = 32 * 1024
    candidates_max: int = 20_000
    candidate_times_max: int = 64
    findings_max: int = 5_000


SCAN_LIMITS: Final = ScanLimits()
BUDGET_BYTES: Final = 64 * 1024
BLOCK_BYTES: Final = 1024
"""Characters are counted once for each block, and not from the start of a text for each finding."""
NAMED: Final = "named_secret"
"""The detector of secrets that the structure names; see `named`."""
CREDENTIAL: Final = "credential"
NUMBER_MIN: Final = 1_000_000
"""Numbers closer to zero are too short for any class."""
NUMBER_BITS_MAX: Final = 4096
FLOAT_EXACT_MAX: Final = 2.0**63
_NAMING: Final = ("name", "key", "Name", "Key", "field", "header", "label")
_SAYING_NOTHING: Final = ("value", "Value", "number", "raw")
SAID_CHARS_MAX: Final = 100
"""The longest text that is read as the name of the value beside it."""


class Finding(msgspec.Struct, frozen=True, order=True):
    """A finding at a path of the document. ``in_key``: in the last key of the path, not in its value.

    ``start`` and ``end`` count characters of the original text; None means the whole value (a key or a number).
    """

    path: Path
    in_key: bool
    detector: str
    klass: str
    start: int | None
    end: int | None


class Scan(msgspec.Struct, frozen=True):
    """The findings in document order, and the limit that stopped the scan, or None."""

    findings: tuple[Finding, ...]
    exceeded: str | None = None


class _Exceeded(Exception):
    """A limit was reached. The text is the reason."""


def scan(
    document: Any,
    detectors: Detectors,
    limits: ScanLimits = SCAN_LIMITS,
    *,
    tenant: str | None = None,
    allowed: frozenset[str] = frozenset(),
) -> Scan:
    """All findings in a document as `json.loads` returns it.

    ``tenant`` is the tenant of the job; its identifiers are not foreign. Of the classes in ``allowed`` the caller
    needs to know only whether they occur and in which keys, so not all their values are reported.
    """
    entries = _Entries(limits)
    found: dict[Finding, int] = {}
    try:
        entries.read(document)
        _search(entries, detectors, limits, tenant, allowed, found)
        if detectors.by_name:
            _named(document, entries, found)
    except _Exceeded as reached:
        return Scan(_in_order(found), str(reached))
    return Scan(_in_order(found))


def _named(document: Any, entries: _Entries, found: dict[Finding, int]) -> None:
    """Add the secrets that the structure names. Raises _Exceeded."""
    places: dict[Path, int] = {}
    for path, start, end in named_secrets(document):
        if not places:
            places = {(*above, step): at for at, (above, step, _, _) in enumerate(entries.owners) if step is not None}
        found.setdefault(Finding(path, False, NAMED, CREDENTIAL, start, end), places.get(path, 0))
        entries.check_findings(len(found))


def _in_order(found: dict[Finding, int]) -> tuple[Finding, ...]:
    """In document order, without findings that another finding of the same class covers."""
    kept: list[Finding] = []
    reached: dict[tuple[int, bool, str], float] = {}
    for each in sorted(found, key=lambda one: (found[one], one.start or 0, -(one.end or math.inf), one.detector)):
        at, end = (found[each], each.in_key, each.klass), math.inf if each.end is None else each.end
        if end > reached.get(at, -1):
            reached[at] = end
            kept.append(each)
    return tuple(kept)


class _Entries:
    """The keys and values of a document as one text, with the way back to each."""

    def __init__(self, limits: ScanLimits) -> None:
        self.limits = limits
        self.texts: list[str] = []
        self.owners: list[tuple[Path, str | int | None, bool, bool]] = []
        """For each entry: the path of its container, its last step, whether its key is its own, and whether it is text.
        """
        self.keyed = 0
        self.clean = False
        self.starts: list[int] = []
        self.data = b""
        self._block_characters: list[int] = []

    def check_findings(self, count: int) -> None:
        """Raises _Exceeded if these are too many for a document of this size."""
        if count > (most := self.limits.findings_max * (1 + len(self.data) // BUDGET_BYTES)):
            raise _Exceeded(f"more than {most} findings")

    def _characters_before(self, at: int) -> int:
        if not self._block_characters:
            blocks = (self.data[start : start + BLOCK_BYTES] for start in range(0, len(self.data), BLOCK_BYTES))
            self._block_characters = list(accumulate(map(_characters, blocks), initial=0))
        return self._block_characters[at // BLOCK_BYTES] + _characters(self.data[at - at % BLOCK_BYTES : at])

    def read(self, document: Any) -> None:
        """Read the document. Raises _Exceeded."""
        self._take(document, (), None, None, 0)
        if len(self.texts) > self.limits.entries_max:
            raise _Exceeded(f"more than {self.limits.entries_max} keys and values")
        joined = "\0".join(self.texts)
        if joined.count("\0") != len(self.texts) - 1 or joined.count("\1") != self.keyed:
            # The document contains our separators. Read it again with another control character in their place.
            self.texts, self.owners, self.keyed, self.clean = [], [], 0, True
            self._take(document, (), None, None, 0)
            joined = "\0".join(self.texts)
        self.data = joined.encode("utf-8", "surrogatepass")
        if len(self.data) > self.limits.bytes_max:
            raise _Exceeded(f"more than {self.limits.bytes_max} bytes of text")

    def _take(self, value: Any, path: Path, step: str | int | None, key: str | None, depth: int) -> None:
        """Read one value at ``step`` in ``path``; ``key`` is the nearest key above it."""
        own = step is not None and step is key
        if not isinstance(value, dict | list):
            is_text = isinstance(value, str)
            text = value if is_text else _number(value)
            if text or own:
                self._add(text, path, step, key, own, is_text)
            return
        if depth >= self.limits.depth_max:
            raise _Exceeded(f"more than {self.limits.depth_max} levels")
        if len(self.texts) > self.limits.entries_max:
            raise _Exceeded(f"more than {self.limits.entries_max} keys and values")
        if own:
            self._add("", path, step, key, own, False)
        inner = path if step is None else (*path, step)
        if isinstance(value, list):
            names = _header(value[:1], value)
            if names is not None:
                self._take_rows(value, names, inner, key, depth)
                return
            for place, each in enumerate(value):
                self._take(each, inner, place, key, depth + 1)
        else:
            pair = _read_with(value, key)
            for name, each in value.items():
                if pair is not None and name == pair[0]:
                    self._take(each, inner, name, pair[1], depth + 1)
                elif isinstance(each, str) and not self.clean:
                    # Without a call for each text, because most of a document is text.
                    self.keyed += 1
                    self.texts.append(f"{name}\1{each}")
                    self.owners.append((inner, name, True, True))
                elif isinstance(each, list) and (names := _header(value.values(), each)) is not None:
                    self._add("", inner, name, name, True, False)
                    self._take_rows(each, names, (*inner, name), name, depth + 1)
                else:
                    self._take(each, inner, name, name, depth + 1)

    def _take_rows(self, rows: list[Any], names: list[Any], path: Path, key: str | None, depth: int) -> None:
        """Read the cells of a table's rows, each with the name of its column as its key."""
        for place, row in enumerate(rows):
            if row is names or not _is_row(row, names) or depth + 1 >= self.limits.depth_max:
                self._take(row, path, place, key, depth + 1)
                continue
            for column, cell in enumerate(row):
                self._take(cell, (*path, place), column, names[column], depth + 2)

    def _add(self, text: str, path: Path, step: str | int | None, key: str | None, own: bool, is_text: bool) -> None:
        if self.clean:
            text = text.replace("\0", "\2").replace("\1", "\2")
            key = key.replace("\0", "\2").replace("\1", "\2") if key is not None else None
        if key is None:
            self.texts.append(text)
        else:
            self.keyed += 1
            self.texts.append(f"{key if own else key[-SAID_CHARS_MAX:]}\1{text}")
        self.owners.append((path, step, own, is_text))

    def findings(self, hit: Hit, start: int, end: int) -> Iterator[tuple[int, Finding]]:
        """The findings for a hit at this span of the document's text."""
        if not self.starts:
            self.starts = [0, *accumulate(len(entry) + 1 for entry in self.data.split(ENTRY)[:-1])]
        last = bisect_right(self.starts, end - 1) - 1
        for place in range(bisect_right(self.starts, start) - 1, last + 1):
            begin = self.starts[place]
            stop = self.starts[place + 1] - 1 if place + 1 < len(self.starts) else len(self.data)
            path, step, own, is_text = self.owners[place]
            full = path if step is None else (*path, step)
            key_end = self.data.find(AFTER_KEY, begin, stop if own else min(stop, begin + 4 * SAID_CHARS_MAX + 1))
            if own and start < key_end:
                yield place, Finding(full, True, hit.detector, hit.klass, None, None)
            value_start = key_end + 1 if key_end >= 0 else begin
            first, final = max(start, value_start), min(end, stop)
            if first >= final:
                continue
            if is_text:
                begins = self._characters_before(first) - self._characters_before(value_start)
                ends = self._characters_before(final) - self._characters_before(value_start)
                yield place, Finding(full, False, hit.detector, hit.klass, begins, max(ends, begins + 1))
            else:
                yield place, Finding(full, False, hit.detector, hit.klass, None, None)


def _read_with(value: dict[str, Any], key: str | None) -> tuple[str, str] | None:
    """The key that explains a value when its own key does not: `{"name": "DB_PASSWORD", "value": ...}`.

    `value` is read with the name beside it, `number` and similar keys with the key above.
    """
    said = key
    for naming in _NAMING:
        if naming in value and isinstance(value[naming], str):
            said = value[naming]
            break
    if said is None or not 0 < len(said) <= SAID_CHARS_MAX:
        return None
    for naming in _SAYING_NOTHING:
        if naming in value:
            return naming, said if said is not key else f"{key} {naming}"
    return None


def _header(candidates: Iterable[Any], rows: list[Any]) -> list[Any] | None:
    """The names of a table's columns among the candidates; None when the list is no table or has no names."""
    if not rows or not isinstance(rows[0], list):
        return None
    for names in candidates:
        if _is_row(names, rows[0]) and len(names) > 1 and all(map(_is_name, names)):
            return names
    return None


def _is_row(row: Any, other: list[Any]) -> TypeGuard[list[Any]]:
    return isinstance(row, list) and len(row) == len(other)


def _is_name(cell: Any) -> bool:
    return isinstance(cell, str) and 0 < len(cell) <= SAID_CHARS_MAX and not cell[0].isdigit()


def _number(value: Any) -> str:
    """The digits of a number that is long enough for a finding, else nothing. Raises _Exceeded for other types."""
    if value is None or value is True or value is False:
        return ""
    if isinstance(value, float):
        if not value.is_integer() or abs(value) >= FLOAT_EXACT_MAX:
            return ""
        value = int(value)
    if not isinstance(value, int):
        raise _Exceeded(f"a value of the kind {type(value).__name__}, which JSON does not have")
    if -NUMBER_MIN < value < NUMBER_MIN:
        return ""
    if value.bit_length() > NUMBER_BITS_MAX:
        raise _Exceeded(f"a number of more than {NUMBER_BITS_MAX} bits")
    return str(value)


_CONTINUATION: Final = bytes(range(0x80, 0xC0))


def _characters(data: bytes) -> int:
    """How many characters start in these UTF-8 bytes."""
    return len(data.translate(None, _CONTINUATION))


def _search(
    entries: _Entries,
    detectors: Detectors,
    limits: ScanLimits,
    tenant: str | None,
    allowed: frozenset[str],
    found: dict[Finding, int],
) -> None:
    """Scan the document's text and its decodings, breadth first. Raises _Exceeded."""
    left_bytes = max(limits.decoded_bytes_floor, limits.decoded_times_max * len(entries.data))
    left_candidates, left_refused = 0, limits.candidate_times_max * (limits.decoded_bytes_floor + 5 * len(entries.data))
    layers, seen = [Layer(entries.data)], {entries.data}
    for layer in layers:
        left_candidates += limits.candidates_max * (int(layer.parent is None) + len(layer.data) // BUDGET_BYTES)
        for hit in _hits_in(layer, detectors, tenant, allowed):
            left_candidates -= 1
            if isinstance(hit, int):
                left_refused -= hit
            if left_candidates < 0 or left_refused < 0:
                most = f"{limits.candidates_max} candidates in {BUDGET_BYTES} bytes"
                raise _Exceeded(f"more than {most}, or candidates that are too long")
            if isinstance(hit, int) or layer.unchanged(hit.start - NEAR_BYTES, hit.end + NEAR_BYTES):
                continue
            for place, finding in entries.findings(hit, *layer.origin(hit.start, hit.end)):
                found.setdefault(finding, place)
            entries.check_findings(len(found))
        for made in chain(layers_of(layer), tables_of(layer)):
            if made.data in seen or (made.steps > limits.decodings_max and made.kind in ("backslashes", "cells")):
                continue
            if made.depth > limits.decodings_max:
                raise _Exceeded(f"decodings more than {limits.decodings_max} deep")
            left_bytes -= len(made.data)
            if left_bytes < 0:
                raise _Exceeded(f"decodings of more than {limits.decoded_times_max} times the document")
            seen.add(made.data)
            layers.append(made)


def _hits_in(layer: Layer, detectors: Detectors, tenant: str | None, allowed: frozenset[str]) -> Iterator[Hit | int]:
    """As `Detectors.hits`, with what lines name and what is wrapped."""
    yield from detectors.hits(layer.data, tenant, allowed, decoded=layer.parent is not None)
    if detectors.by_name:
        yield from (Hit(NAMED, CREDENTIAL, start, end) for start, end in find_in_text(layer.data))
        yield from find_wrapped(layer.data)
