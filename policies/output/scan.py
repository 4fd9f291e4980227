"""Find secrets and personal data in every key, string and number of a parsed JSON document.

A sensitive value can be anywhere in an output, and it may be encoded. This module runs all the searches of the
package and reports where each finding is, so that `review` can redact it.

    >>> result = scan({"notes": ["Write to ann%40shop.test"]}, Detectors.build())
    >>> [(finding.path, finding.klass, finding.start, finding.end) for finding in result.findings]
    [(('notes', 0), 'email', 9, 24)]

An *entry* is one value together with its key. All entries are joined into one byte string, the scan text, so that the
patterns run once per document and not once per value. Each decoding (see `decodings`) gives another such text, and so
do the cells of tables inside strings (see `tables`) and the messages of a log (see `log_messages`). A finding in base64
or hex covers the whole encoded run. A value that is split over several entries is not found.

A hostile output must not be able to stall the scan, so `ScanLimits` bounds the work. At the first limit the scan
stops and reports that limit, and the caller must not release the document. The scan uses no clock: the same document,
detectors and limits always give the same result.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import accumulate, chain
from typing import Any, Final, TypeGuard

import msgspec

from sluicegate.policies.output.binary_patches import mask_binary_patches
from sluicegate.policies.output.call_tokens import mask_names, mask_names_in_strings
from sluicegate.policies.output.decodings import (
    ENTRY_SEPARATOR,
    KEY_SEPARATOR,
    NEAR_BYTES,
    REARRANGING_KINDS,
    Layer,
    decode_layer,
)
from sluicegate.policies.output.detectors import Detectors, Hit
from sluicegate.policies.output.labels import SCANNED_NUMBER_MIN, compile_labels
from sluicegate.policies.output.log_messages import extract_message_layers
from sluicegate.policies.output.prose import extract_prose_layer
from sluicegate.policies.output.structured_secrets import find_named_secrets
from sluicegate.policies.output.tables import extract_table_layer
from sluicegate.policies.output.text_secrets import find_in_text
from sluicegate.policies.output.unnamed_passwords import WordCache, build_word_cache, find_unnamed_passwords
from sluicegate.policies.output.wrapped import find_wrapped
from sluicegate.policies.parsing.work import spend

Path = tuple[str | int, ...]


class ScanLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Limits on the work of a scan. They count work and not time, so that `verify` gets the same result.

    - ``depth_max``, ``entries_max`` and ``bytes_max`` limit the document's nesting, its entries and its scan text.
    - ``decodings_max`` limits how deeply encodings may be nested, as with base64 inside base64.
    -
      ``decoded_times_max`` limits the size of all decoded text to this multiple of the document's size. A small
      document may always decode ``decoded_bytes_floor``
      bytes.
    -
      ``candidates_max`` and ``findings_max`` limit the pattern matches and the findings. They apply to each
      `BUDGET_BYTES`
      of text, so size alone never stops a scan.
    - ``candidate_times_max`` limits the total length of the matches that validators reject, also in proportion to the
      document's size.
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
NAMED_SECRET: Final = "named_secret"
"""The detector id for secrets that are found by their key names; see `structured_secrets`."""
_BY_NAME: Final = frozenset(
    {NAMED_SECRET, "assigned_secret", "token_by_key", "random_by_key", "token_by_word", "uuid_token_by_word"}
)
"""The detectors that may take a call token for a secret. What any other detector finds is always reported."""
ONE_TIME_CODE: Final = "one_time_code_by_word"
"""The row of `labels.yaml` whose values count as call tokens."""
CREDENTIAL: Final = "credential"
NUMBER_BITS_MAX: Final = 4096
FLOAT_EXACT_MAX: Final = 2.0**63
_NAME_KEYS: Final = ("name", "key", "Name", "Key", "field", "header", "label")
_GENERIC_VALUE_KEYS: Final = ("value", "Value", "number", "raw")
LABEL_CHARS_MAX: Final = 100
"""The longest text that is read as the name of the value beside it."""


class Finding(msgspec.Struct, frozen=True, order=True):
    """A sensitive value at a path of the document.

    ``in_key`` is true if the finding is in the last key of the path and not in its value. ``start`` and ``end`` count
    characters of the original string. They are None if the finding covers a whole key or a whole value.
    """

    path: Path
    in_key: bool
    detector: str
    klass: str
    start: int | None
    end: int | None


class ScanResult(msgspec.Struct, frozen=True):
    """The findings in document order, and the limit that stopped the scan, or None."""

    findings: tuple[Finding, ...]
    exceeded: str | None = None


class _LimitExceeded(Exception):
    """A limit was reached. The text is the reason."""


def scan(
    document: Any,
    detectors: Detectors,
    limits: ScanLimits = SCAN_LIMITS,
    *,
    tenant: str | None = None,
    allowed: frozenset[str] = frozenset(),
    keeps_call_tokens: bool = False,
    words: WordCache | None = None,
) -> ScanResult:
    """Return all findings in a document as `json.loads` returns it.

    ``tenant`` is the tenant of the job; its identifiers are not foreign. Of the classes in ``allowed`` the caller
    needs to know only whether they occur and in which keys, so not all their values are reported. With
    ``keeps_call_tokens``, a token that a tool issues for its next call is not a finding; see `call_tokens`. Pass the
    same ``words`` to several scans of one document, so that each word is examined only once.
    """
    entries = _Entries(limits, words or build_word_cache())
    findings: dict[Finding, int] = {}  # each finding with the index of its entry, for sorting
    try:
        entries.read(document)
        if detectors.detects_by_name:  # only those searches take random text for a secret
            entries.data = mask_binary_patches(entries.data)
        _search(entries, detectors, limits, tenant, allowed, findings)
        if detectors.detects_by_name:
            _add_named_values(document, entries, allowed, findings)
        has_findings_by_name = any(finding.detector in _BY_NAME for finding in findings)
        if keeps_call_tokens and has_findings_by_name and (masked := mask_names(entries.data)) != entries.data:
            # Search again without the names of call tokens. All offsets stay valid, because no length changes.
            entries.data = masked
            remaining = {finding: index for finding, index in findings.items() if finding.detector not in _BY_NAME}
            _search(entries, detectors, limits, tenant, allowed, remaining)
            _add_named_values(mask_names_in_strings(document), entries, allowed, remaining)
            findings = remaining
        if keeps_call_tokens:
            findings = {finding: index for finding, index in findings.items() if finding.detector != ONE_TIME_CODE}
    except _LimitExceeded as exceeded:
        return ScanResult(_sort_findings(findings), str(exceeded))
    return ScanResult(_sort_findings(findings))


def _add_named_values(document: Any, entries: _Entries, allowed: frozenset[str], findings: dict[Finding, int]) -> None:
    """Add the secrets and the personal data that are found by their key names. Raises `_LimitExceeded`."""
    entry_indices: dict[Path, int] = {}
    allowed_found: set[str] = set()
    secrets = (
        Finding(path, False, NAMED_SECRET, CREDENTIAL, start, end) for path, start, end in find_named_secrets(document)
    )
    fields = compile_labels().find_fields(document)
    for finding in chain(secrets, (Finding(path, False, kind, klass, None, None) for path, kind, klass in fields)):
        if finding.klass in allowed_found:
            continue
        allowed_found |= allowed & {finding.klass}
        if not entry_indices:  # built on first use, because most documents have no such secret
            for index, (container_path, step, _, _) in enumerate(entries.origins):
                if step is not None:
                    entry_indices[(*container_path, step)] = index
        findings.setdefault(finding, entry_indices.get(finding.path, 0))
        entries.check_findings(len(findings))


def _sort_findings(findings: dict[Finding, int]) -> tuple[Finding, ...]:
    """Sort findings in document order, dropping those that another finding of the same class covers."""

    def document_order(finding: Finding) -> tuple[int, int, float, str]:
        # Of two findings with the same start the longer comes first, so that it covers the shorter.
        return findings[finding], finding.start or 0, -(finding.end or math.inf), finding.detector

    ordered: list[Finding] = []
    covered_to: dict[tuple[int, bool, str], float] = {}
    for finding in sorted(findings, key=document_order):
        group = (findings[finding], finding.in_key, finding.klass)
        end = math.inf if finding.end is None else finding.end
        if end > covered_to.get(group, -1):
            covered_to[group] = end
            ordered.append(finding)
    return tuple(ordered)


class _Entries:
    """The keys and values of a document joined into one text, with a mapping from each entry back to its path."""

    def __init__(self, limits: ScanLimits, words: WordCache) -> None:
        self.limits, self.words = limits, words
        self.texts: list[str] = []
        self.origins: list[tuple[Path, str | int | None, bool, bool]] = []
        """For each entry: the path of its container, its key or index in that container, whether the entry's key is
        its own (and not borrowed from a parent, a column or a label), and whether the value is a string.
        """
        self.keyed_count = 0
        self.replaces_separators = False
        self.starts: list[int] = []
        self.data = b""
        self._block_characters: list[int] = []

    def check_findings(self, count: int) -> None:
        """Raise `_LimitExceeded` if these are too many findings for a document of this size."""
        limit = self.limits.findings_max * (1 + len(self.data) // BUDGET_BYTES)
        if count > limit:
            raise _LimitExceeded(f"more than {limit} findings")

    def _count_characters_before(self, position: int) -> int:
        """Convert a byte offset in the scan text to a character offset."""
        if not self._block_characters:
            blocks = (self.data[start : start + BLOCK_BYTES] for start in range(0, len(self.data), BLOCK_BYTES))
            self._block_characters = list(accumulate(map(_count_characters, blocks), initial=0))
        block = position // BLOCK_BYTES
        return self._block_characters[block] + _count_characters(self.data[block * BLOCK_BYTES : position])

    def read(self, document: Any) -> None:
        """Read the document. Raises `_LimitExceeded`."""
        self._read_value(document, (), None, None, 0)
        if len(self.texts) > self.limits.entries_max:
            raise _LimitExceeded(f"more than {self.limits.entries_max} keys and values")
        joined = "\0".join(self.texts)
        if joined.count("\0") != len(self.texts) - 1 or joined.count("\1") != self.keyed_count:
            # The document contains our separators. Read it again with another control character in their place.
            self.texts, self.origins, self.keyed_count, self.replaces_separators = [], [], 0, True
            self._read_value(document, (), None, None, 0)
            joined = "\0".join(self.texts)
        self.data = joined.encode("utf-8", "surrogatepass")
        if len(self.data) > self.limits.bytes_max:
            raise _LimitExceeded(f"more than {self.limits.bytes_max} bytes of text")

    def _read_value(self, value: Any, path: Path, step: str | int | None, key: str | None, depth: int) -> None:
        """Read one value at ``step`` in ``path``; ``key`` is the nearest key above it."""
        has_own_key = step is not None and step is key
        if not isinstance(value, dict | list):
            is_text = isinstance(value, str)
            text = value if is_text else _format_number(value)
            if text or has_own_key:
                self._add(text, path, step, key, has_own_key, is_text)
            return
        if depth >= self.limits.depth_max:
            raise _LimitExceeded(f"more than {self.limits.depth_max} levels")
        if len(self.texts) > self.limits.entries_max:
            raise _LimitExceeded(f"more than {self.limits.entries_max} keys and values")
        if has_own_key:
            self._add("", path, step, key, has_own_key, False)
        value_path = path if step is None else (*path, step)
        if isinstance(value, list):
            names = _find_header(value[:1], value)
            if names is not None:
                self._read_rows(value, names, value_path, key, depth)
                return
            for index, item in enumerate(value):
                self._read_value(item, value_path, index, key, depth + 1)
        else:
            labelled_key, label = _find_value_label(value, key) or (None, None)
            for name, item in value.items():
                if label is not None and name == labelled_key:
                    self._read_value(item, value_path, name, label, depth + 1)
                elif isinstance(item, str) and not self.replaces_separators:
                    # Inlined for speed, because most of a document is text.
                    self.keyed_count += 1
                    self.texts.append(f"{name}\1{item}")
                    self.origins.append((value_path, name, True, True))
                elif isinstance(item, list) and (names := _find_header(value.values(), item)) is not None:
                    self._add("", value_path, name, name, True, False)
                    self._read_rows(item, names, (*value_path, name), name, depth + 1)
                else:
                    self._read_value(item, value_path, name, name, depth + 1)

    def _read_rows(self, rows: list[Any], names: list[Any], path: Path, key: str | None, depth: int) -> None:
        """Read the cells of a table's rows, each with the name of its column as its key."""
        for index, row in enumerate(rows):
            if row is names or not _is_row(row, names) or depth + 1 >= self.limits.depth_max:
                self._read_value(row, path, index, key, depth + 1)
                continue
            for column, cell in enumerate(row):
                self._read_value(cell, (*path, index), column, names[column], depth + 2)

    def _add(
        self, text: str, path: Path, step: str | int | None, key: str | None, has_own_key: bool, is_text: bool
    ) -> None:
        """Append one entry to the scan text, and record where it came from."""
        if self.replaces_separators:
            text = text.replace("\0", "\2").replace("\1", "\2")
            key = key.replace("\0", "\2").replace("\1", "\2") if key is not None else None
        if key is None:
            self.texts.append(text)
        else:
            self.keyed_count += 1
            if not has_own_key:
                key = key[-LABEL_CHARS_MAX:]  # a borrowed key is repeated for every list item, so keep it short
            self.texts.append(f"{key}\1{text}")
        self.origins.append((path, step, has_own_key, is_text))

    def locate_hit(self, hit: Hit, start: int, end: int) -> Iterator[tuple[int, Finding]]:
        """Yield (entry index, finding) for each key and value that a hit at this span of the scan text touches."""
        if not self.starts:
            entry_sizes = (len(entry) + 1 for entry in self.data.split(ENTRY_SEPARATOR)[:-1])
            self.starts = [0, *accumulate(entry_sizes)]
        first_entry = bisect_right(self.starts, start) - 1
        last_entry = bisect_right(self.starts, end - 1) - 1
        for index in range(first_entry, last_entry + 1):
            entry_start = self.starts[index]
            entry_end = self.starts[index + 1] - 1 if index + 1 < len(self.starts) else len(self.data)
            path, step, has_own_key, is_text = self.origins[index]
            full_path = path if step is None else (*path, step)
            search_end = entry_end
            if not has_own_key:
                # A borrowed key has at most `LABEL_CHARS_MAX` characters of up to four bytes each.
                search_end = min(entry_end, entry_start + 4 * LABEL_CHARS_MAX + 1)
            key_end = self.data.find(KEY_SEPARATOR, entry_start, search_end)
            if has_own_key and start < key_end:
                yield index, Finding(full_path, True, hit.detector, hit.klass, None, None)
            value_start = key_end + 1 if key_end >= 0 else entry_start
            overlap_start, overlap_end = max(start, value_start), min(end, entry_end)
            if overlap_start >= overlap_end:
                continue
            if is_text:
                chars_before_value = self._count_characters_before(value_start)
                start_char = self._count_characters_before(overlap_start) - chars_before_value
                end_char = self._count_characters_before(overlap_end) - chars_before_value
                end_char = max(end_char, start_char + 1)
                yield index, Finding(full_path, False, hit.detector, hit.klass, start_char, end_char)
            else:
                yield index, Finding(full_path, False, hit.detector, hit.klass, None, None)


def _find_value_label(value: dict[str, Any], key: str | None) -> tuple[str, str] | None:
    """Return a generic key of an object, such as `value`, and a more telling label to scan in its place.

    For `{"name": "DB_PASSWORD", "value": "x"}` the result is `("value", "DB_PASSWORD")`. An object without a name
    uses ``key``, the key above it: `{"number": "x"}` below `phone` gives `("number", "phone number")`. The result is
    None if the object has no generic key or no label.
    """
    label = key
    for name_key in _NAME_KEYS:
        if name_key in value and isinstance(value[name_key], str):
            label = value[name_key]
            break
    if label is None or not 0 < len(label) <= LABEL_CHARS_MAX:
        return None
    for value_key in _GENERIC_VALUE_KEYS:
        if value_key in value:
            if label is key:
                return value_key, f"{key} {value_key}"
            return value_key, label
    return None


def _find_header(candidates: Iterable[Any], rows: list[Any]) -> list[Any] | None:
    """Return the column names among the candidates; None when the list is not a table or has no header."""
    if not rows or not isinstance(rows[0], list):
        return None
    for names in candidates:
        if _is_row(names, rows[0]) and len(names) > 1 and all(map(_is_name, names)):
            return names
    return None


def _is_row(row: Any, other: list[Any]) -> TypeGuard[list[Any]]:
    return isinstance(row, list) and len(row) == len(other)


def _is_name(cell: Any) -> bool:
    return isinstance(cell, str) and 0 < len(cell) <= LABEL_CHARS_MAX and not cell[0].isdigit()


def _format_number(value: Any) -> str:
    """Return the digits of a number long enough for a finding, else "". Raises `_LimitExceeded` for other types."""
    if value is None or value is True or value is False:
        return ""
    if isinstance(value, float):
        if not value.is_integer() or abs(value) >= FLOAT_EXACT_MAX:
            return ""
        value = int(value)
    if not isinstance(value, int):
        raise _LimitExceeded(f"a value of the kind {type(value).__name__}, which JSON does not have")
    if -SCANNED_NUMBER_MIN < value < SCANNED_NUMBER_MIN:
        return ""
    if value.bit_length() > NUMBER_BITS_MAX:
        raise _LimitExceeded(f"a number of more than {NUMBER_BITS_MAX} bits")
    return str(value)


_CONTINUATION: Final = bytes(range(0x80, 0xC0))


def _count_characters(data: bytes) -> int:
    """Count the characters that start in these UTF-8 bytes."""
    return len(data.translate(None, _CONTINUATION))


def _search(
    entries: _Entries,
    detectors: Detectors,
    limits: ScanLimits,
    tenant: str | None,
    allowed: frozenset[str],
    findings: dict[Finding, int],
) -> None:
    """Scan the document's text and its decodings, breadth first. Raises `_LimitExceeded`."""
    bytes_left = max(limits.decoded_bytes_floor, limits.decoded_times_max * len(entries.data))
    rejected_bytes_left = limits.candidate_times_max * (limits.decoded_bytes_floor + 5 * len(entries.data))
    candidates_left = limits.candidates_max
    layers, seen = [Layer(entries.data)], {entries.data}
    for layer in layers:  # the list grows while the loop runs
        spend(300 + 2 * len(layer.data) + 10 * layer.data.count(b"\n"))
        candidates_left += limits.candidates_max * (len(layer.data) // BUDGET_BYTES)
        for source, hit in _find_all_hits(layer, detectors, tenant, allowed, entries.words):
            candidates_left -= 1
            spend(60)
            if isinstance(hit, int):  # the length of a match that a validator rejected
                rejected_bytes_left -= hit
            if candidates_left < 0 or rejected_bytes_left < 0:
                budget = f"{limits.candidates_max} candidates in {BUDGET_BYTES} bytes"
                raise _LimitExceeded(f"more than {budget}, or candidates that are too long")
            if isinstance(hit, int) or source.is_unchanged(hit.start - NEAR_BYTES, hit.end + NEAR_BYTES):
                continue
            for index, finding in entries.locate_hit(hit, *source.to_original_span(hit.start, hit.end)):
                findings.setdefault(finding, index)
            entries.check_findings(len(findings))
        for child in chain(decode_layer(layer), extract_table_layer(layer), extract_message_layers(layer)):
            if child.data in seen:
                continue
            if child.steps > limits.decodings_max and child.kind in REARRANGING_KINDS:
                continue  # these steps decode no encoding, so a long chain of them is no reason to fail the scan
            if child.depth > limits.decodings_max:
                raise _LimitExceeded(f"decodings more than {limits.decodings_max} deep")
            bytes_left -= len(child.data)
            if bytes_left < 0:
                raise _LimitExceeded(f"decodings of more than {limits.decoded_times_max} times the document")
            seen.add(child.data)
            layers.append(child)


def _find_all_hits(
    layer: Layer, detectors: Detectors, tenant: str | None, allowed: frozenset[str], words: WordCache
) -> Iterator[tuple[Layer, Hit | int]]:
    """Yield the hits in a layer and the phrases in its prose, each with the layer that its offsets refer to."""
    yield from ((layer, hit) for hit in _find_layer_hits(layer, detectors, tenant, allowed, words))
    for prose in extract_prose_layer(layer) if detectors.phrases.specs else ():
        hits = detectors.phrases.find_hits(prose.data, tenant, allowed, decoded=layer.parent is not None)
        yield from ((prose, hit) for hit in hits)


def _find_layer_hits(
    layer: Layer, detectors: Detectors, tenant: str | None, allowed: frozenset[str], words: WordCache
) -> Iterator[Hit | int]:
    """Yield the hits of the detectors, then values found by their label or name, then line-wrapped values."""
    yield from detectors.find_hits(layer.data, tenant, allowed, decoded=layer.parent is not None)
    if detectors.detects_by_name:
        may_be_from_key = layer.kind not in ("", "cells")  # then every hit counts, because keys are logged
        labelled = compile_labels().find_hits(layer.data, frozenset() if may_be_from_key else allowed)
        yield from (Hit(*hit) for hit in labelled)
        spans = chain(find_in_text(layer), find_unnamed_passwords(layer, words))
        yield from (Hit(NAMED_SECRET, CREDENTIAL, start, end) for start, end in spans)
        yield from find_wrapped(layer.data)
