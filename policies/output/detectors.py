"""Find values with a known format, such as API keys, card numbers and email addresses.

A *detector* consists of an RE2 pattern, optional keywords and an optional validator. The built-in detectors are in
`policies/detectors/`, and an output policy can add its own to keep other data from leaking:

    >>> badge = DetectorSpec(id="badge", klass="staff", pattern="badge ([0-9]{6})", keywords=("badge",))
    >>> list(Detectors([badge]).find_hits(b"Ann has badge 204817.", tenant=None))
    [Hit(detector='badge', klass='staff', start=14, end=20)]

The hit is the first group of the pattern, or the whole match if the pattern has no group. A validator may then reject
or shorten the hit. Patterns search the scan text of a whole document (see `scan`) and need no anchors.

Running every pattern on every entry would be slow. One Aho-Corasick automaton therefore finds all keywords, ignoring
case, and a detector runs only on the entries that contain one of its keywords. A detector without keywords always
runs, so its pattern must fail quickly. RE2 searches in linear time, so a hostile output cannot make it backtrack.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from importlib import resources
from typing import Any, Final, Literal

import ahocorasick_rs
import msgspec
import re2

from sluicegate.files.reading import read_source
from sluicegate.policies.documents.output import PHRASE_CLASSES, PHRASE_PREFIX
from sluicegate.policies.output.decodings import (
    ENTRY_SEPARATOR,
    KEY_SEPARATOR,
    compile_lookalike_pattern,
    find_entry_span,
)
from sluicegate.policies.output.labels import compile_labels
from sluicegate.policies.output.secret_validators import Span
from sluicegate.policies.output.validators import VALIDATORS, Validator
from sluicegate.policies.parsing.work import spend
from sluicegate.schemas.errors import BadInput

CHUNK_BYTES: Final = 512
"""How many bytes of a document the pattern of a custom detector searches at a time."""
READ_AHEAD_BYTES_MAX: Final = 2048
"""How many bytes a pattern may read after its finding."""
SET_SEARCH_BYTES_MAX: Final = 4096
"""In longer entries each detector searches alone: RE2 is slow for many patterns in adversarial text."""
AROUND_KEYWORD_BYTES: Final = 512
"""In a long entry, a built-in pattern searches only the lines this close to its keywords."""
MULTILINE_DETECTORS: Final = frozenset({"private_key", "sluicegate_key_store"})
"""The built-in detectors whose values can extend beyond that distance."""
PATTERN_CHARS_MAX: Final = 1000
PROGRAM_SIZE_MAX: Final = 5000
"""The largest compiled pattern, in RE2 instructions."""
EXTRA_DETECTORS_MAX: Final = 200

FILES: Final = ("credentials.yaml", "personal.yaml", "phrases.yaml")

Confidence = Literal["low", "medium", "high"]


class DetectorSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename={"klass": "class"}):
    """A detector as written in YAML; ``klass`` is the key `class`.

    ``keywords``: the pattern can match only near one of these; without keywords it always runs.
    ``exclude_group_equal``: a match whose group has this text, in any case, is not a finding.
    """

    id: str
    klass: str
    pattern: str
    keywords: tuple[str, ...] = ()
    validator: str | None = None
    confidence: Confidence = "medium"
    exclude_group_equal: str | None = None


class Hit(msgspec.Struct, frozen=True):
    """A detector's match, with byte offsets."""

    detector: str
    klass: str
    start: int
    end: int


class _CompiledDetector:
    __slots__ = ("excluded_value", "group", "id", "is_tenant_pattern", "klass", "pattern", "source", "validator")

    def __init__(self, spec: DetectorSpec, is_tenant_pattern: bool = False) -> None:
        self.id = spec.id
        self.klass = spec.klass
        self.source = spec.pattern
        self.pattern: Any = _compile_pattern(spec.pattern)
        self.group = 1 if self.pattern.groups else 0
        self.validator: Validator | None = VALIDATORS[spec.validator] if spec.validator else None
        self.excluded_value: bytes | None = None
        if spec.exclude_group_equal is not None:
            self.excluded_value = _to_lower_bytes(spec.exclude_group_equal)
        self.is_tenant_pattern = is_tenant_pattern

    def validate(self, data: bytes, span: Span, tenant: bytes | None) -> Span | None:
        """Return the span of the finding; None when the match is not a finding."""
        text = data[span[0] : span[1]]
        if not text or (self.excluded_value is not None and text.lower() == self.excluded_value):
            return None
        if self.is_tenant_pattern and tenant is not None and text.lower() == tenant:
            return None
        return span if self.validator is None else self.validator(data, *span)


class Detectors:
    """A compiled set of detectors, made by ``build``. Threads may share it."""

    def __init__(self, specs: Sequence[DetectorSpec], tenant_patterns: Sequence[str] = ()) -> None:
        self.specs = tuple(specs)
        compile_lookalike_pattern()  # prepare what a scan needs before the first scan
        self._compiled_detectors = [_CompiledDetector(spec) for spec in specs]
        for number, pattern in enumerate(tenant_patterns, 1):
            tenant_spec = DetectorSpec(id=f"foreign_tenant_{number}", klass="foreign_tenant", pattern=pattern)
            self._compiled_detectors.append(_CompiledDetector(tenant_spec, is_tenant_pattern=True))
        self.classes = frozenset(detector.klass for detector in self._compiled_detectors)
        self.detects_by_name = any(spec.id == "password_by_key" for spec in specs)
        """Whether secrets and personal data are also detected by their labels and the names of their fields."""
        if self.detects_by_name:
            compile_labels()
        phrase_classes = {*PHRASE_CLASSES, *(spec.klass for spec in specs if spec.id.startswith(PHRASE_PREFIX))}
        phrase_specs = [spec for spec in specs if spec.klass in phrase_classes]
        has_only_phrases = len(phrase_specs) == len(self._compiled_detectors)
        self.phrases: Detectors = self if has_only_phrases else Detectors(phrase_specs)
        """The detectors of phrases alone, which also search the text without its markup; see `prose`."""
        builtin_ids = frozenset(spec.id for spec in load_builtin_specs())
        single_line_ids = builtin_ids - MULTILINE_DETECTORS
        self._near_keyword_only = frozenset(
            index for index, spec in enumerate(specs) if spec.id in single_line_ids and spec.keywords
        )
        # Of the detectors without keywords, the built-in ones share a prefilter, and each custom one gets its own.
        self._prefilters: list[_Prefilter] = []
        builtin_patterns: dict[int, str] = {}
        for index, detector in enumerate(self._compiled_detectors):
            if not detector.is_tenant_pattern and specs[index].keywords:
                continue
            if detector.id in builtin_ids:
                builtin_patterns[index] = detector.source
            else:
                self._prefilters.append(_Prefilter({index: detector.source}))
        if builtin_patterns:
            self._prefilters.append(_Prefilter(builtin_patterns))
        by_keyword: dict[bytes, list[int]] = {}
        for position, spec in enumerate(specs):
            for keyword in spec.keywords:
                by_keyword.setdefault(_to_lower_bytes(keyword), []).append(position)
        self._detectors_by_keyword = list(by_keyword.values())
        self._automaton = ahocorasick_rs.BytesAhoCorasick(list(by_keyword)) if by_keyword else None

    @classmethod
    def build(
        cls, builtin: bool = True, extra: Sequence[DetectorSpec] = (), tenant_patterns: Sequence[str] = ()
    ) -> Detectors:
        """Compile the built-in detectors (if ``builtin``), custom detectors, and patterns for tenant identifiers.

        The first group of each of ``tenant_patterns`` is the name of a tenant (`tenant[-_/:]([a-z0-9-]+)`). It is a
        finding when it is not the tenant given to the scan. Raises BadInput.
        """
        specs = [*(load_builtin_specs() if builtin else ()), *extra]
        ids: set[str] = set()
        if len(extra) > EXTRA_DETECTORS_MAX:
            raise BadInput(f"more than {EXTRA_DETECTORS_MAX} own detectors; merge some of them")
        for spec in specs:
            if spec.id in ids:
                raise BadInput(f"the id `{spec.id}` is taken; choose another")
            ids.add(spec.id)
        # A pattern needs a group if its text is compared with something: an excluded value or the job's tenant.
        patterns = [(spec.pattern, int(spec.exclude_group_equal is not None)) for spec in extra]
        patterns += [(pattern, 1) for pattern in tenant_patterns]
        for pattern, groups_min in patterns:
            if (problem := find_pattern_problem(pattern, groups_min)) is not None:
                raise BadInput(problem)
        return cls(specs, tenant_patterns)

    def find_hits(
        self, data: bytes, tenant: str | None, allowed: frozenset[str] = frozenset(), *, decoded: bool = False
    ) -> Iterator[Hit | int]:
        """Yield a `Hit` for each accepted match in the scan text, and the length in bytes of each rejected match.

        The caller counts the rejected bytes against its limits. For a class in
        ``allowed``, the caller needs to know only that the class occurs and which keys contain it. After the first
        hit of such a class, only keys are searched for it. In ``decoded``
        data the values are still searched, because they may have come from a key.
        """
        lower_tenant = _to_lower_bytes(tenant) if tenant is not None else None
        allowed_classes_found: set[str] = set()
        clean_keys: set[tuple[int, bytes]] = set()
        for (start, end), candidates in self._select_candidates(data).items():
            entry = data[start:end]
            for index in sorted(candidates):
                detector = self._compiled_detectors[index]
                text = entry
                if detector.klass in allowed_classes_found and not decoded:
                    text = entry[: entry.find(KEY_SEPARATOR) + 1]  # only the key
                    if (index, text) in clean_keys:
                        continue
                    if detector.pattern.search(text) is None:
                        clean_keys.add((index, text))
                if index in self._near_keyword_only and len(text) > SET_SEARCH_BYTES_MAX:
                    regions = _find_keyword_regions(text, start, candidates[index])
                else:
                    regions = [(0, len(text))]
                for hit in _run_detector(detector, text, start, lower_tenant, regions):
                    yield hit
                    if detector.klass in allowed and isinstance(hit, Hit):
                        allowed_classes_found.add(detector.klass)
                        break

    def _select_candidates(self, data: bytes) -> dict[Span, dict[int, list[int]]]:
        """Return, for each entry, the detectors that can match in it, with the positions of their keywords."""
        by_entry: dict[Span, dict[int, list[int]]] = {}
        start, end = 0, -1  # the span of the entry that the previous keyword was in
        candidates: dict[int, list[int]] = {}
        matches = self._automaton.find_matches_as_indexes(data.lower(), overlapping=True) if self._automaton else ()
        for keyword_index, position, _ in matches:
            if not start <= position < end:
                start, end = find_entry_span(data, position)
                candidates = by_entry.setdefault((start, end), {})
            for index in self._detectors_by_keyword[keyword_index]:
                candidates.setdefault(index, []).append(position)
        for prefilter in self._prefilters:
            for start, end in _find_matching_entries(prefilter.combined, data):
                candidates = by_entry.setdefault((start, end), {})
                for index in prefilter.select_detectors(data[start:end]):
                    candidates[index] = []
        return by_entry


class _Prefilter:
    """Detectors without keywords: one pattern for all of them finds the entries in which any of them matches."""

    def __init__(self, sources: Mapping[int, str]) -> None:
        """``sources`` are the patterns by the index of their detector."""
        self._indices = [*sources]
        options = re2.Options()
        options.never_capture = True
        options.log_errors = False
        self.combined = re2.compile("|".join([f"(?:{pattern})" for pattern in sources.values()]).encode(), options)
        self._pattern_set: Any = re2.Set.SearchSet() if len(sources) > 1 else None
        if self._pattern_set is not None:
            for pattern in sources.values():
                self._pattern_set.Add(pattern.encode())
            self._pattern_set.Compile()

    def select_detectors(self, entry: bytes) -> list[int]:
        """Return the indices of the detectors to run on an entry that has a match."""
        if self._pattern_set is None or len(entry) > SET_SEARCH_BYTES_MAX:
            return self._indices
        matched = self._pattern_set.Match(entry)
        # No result means that the match continues in the next entry, or RE2 gave up: then all of them run.
        return self._indices if matched is None else [self._indices[at] for at in matched]


def _find_matching_entries(prefilter: Any, data: bytes) -> Iterator[Span]:
    """Yield the spans of the entries in which a pattern matches.

    Searches a few entries at a time. Otherwise a pattern that matches across entries would read the rest of the
    document once for each entry.
    """
    position = 0
    while position < len(data):
        stop = data.find(ENTRY_SEPARATOR, position + CHUNK_BYTES)
        stop = len(data) if stop < 0 else stop
        # With the separators on both sides, so that a pattern can ask for the start or the end of an entry.
        match = prefilter.search(data, max(0, position - 1), stop + 1)
        if match is None:
            position = stop + 1
            continue
        # A match across entries counts for the first one. The next entries are searched after it.
        match_start = match.start()
        if data.startswith(ENTRY_SEPARATOR, match_start):
            match_start += 1
        span = find_entry_span(data, match_start)
        yield span
        position = span[1] + 1


def _find_keyword_regions(entry: bytes, offset: int, keywords: list[int]) -> list[Span]:
    """Return the parts of an entry around keywords, last first. ``offset`` is the entry's position in the text."""
    regions: list[Span] = []
    end = -1
    for keyword in keywords:
        position = keyword - offset
        if position + AROUND_KEYWORD_BYTES <= end:
            continue  # the previous region already covers this keyword
        start = position - AROUND_KEYWORD_BYTES
        if regions and start <= end:
            start, _ = regions.pop()  # merge with the previous region
        line_break = entry.find(b"\n", position + 2 * AROUND_KEYWORD_BYTES)
        end = line_break + 1 if line_break >= 0 else len(entry)
        regions.append((start, end))
    return regions[::-1]


def _run_detector(
    detector: _CompiledDetector, entry: bytes, offset: int, tenant: bytes | None, regions: list[Span]
) -> Iterator[Hit | int]:
    """Yield the hits of one detector in one entry, and the length of each match that was rejected.

    ``offset`` is the entry's position in the scan text. ``regions`` is a stack of the parts of the entry to search.
    """
    position = 0
    while regions:
        spend(15)
        region_start, region_end = regions[-1]
        match = detector.pattern.search(entry, max(position, region_start), region_end)
        if match is None:
            regions.pop()
            continue
        match_start, match_end = match.span()
        spend((match_end - match_start) // 3)
        span = match.span(detector.group)
        if span[0] < 0:
            # The group did not take part in the match, so the whole match counts.
            span = (match_start, match_end)
        accepted = detector.validate(entry, span, tenant)
        if accepted is None:
            yield match_end - match_start
            # A validator may accept a value that starts inside the match that it rejected.
            position = match_start + 1
            if detector.validator is None:
                position = max(position, match_end)
            if detector.id == "email":
                # Every later start before the `@` would have the same domain.
                position = max(position, entry.find(b"@", match_start, match_end))
        else:
            hit_start, hit_end = accepted
            yield Hit(detector.id, detector.klass, offset + hit_start, offset + hit_end)
            position = max(match_start + 1, hit_end)
            if match_end - position > READ_AHEAD_BYTES_MAX:
                # The pattern read far beyond its hit, and would do so again for each later hit. Skip that text. The
                # scan after redaction finds whatever else is in it.
                yield match_end - position
                position = match_end


def _to_lower_bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogatepass").lower()


def _compile_pattern(pattern: str) -> Any:
    """Compile the pattern for UTF-8 bytes. Raises re2.error."""
    options = re2.Options()
    options.log_errors = False
    return re2.compile(pattern.encode(), options)


@cache
def load_builtin_specs() -> tuple[DetectorSpec, ...]:
    """Return the built-in detectors, read once from the package."""
    folder = resources.files("sluicegate.policies") / "detectors"
    specs: list[DetectorSpec] = []
    for name in FILES:
        root = read_source(name, (folder / name).read_bytes()).root
        content = root.to_plain() if root is not None else None
        specs += msgspec.convert(content, dict[str, list[DetectorSpec]])["detectors"]
    return tuple(specs)


def find_pattern_problem(pattern: str, groups_min: int = 0) -> str | None:
    """Return what is wrong with a custom detector's RE2 pattern, as "message; fix"; None if it is valid."""
    if not 0 < len(pattern) <= PATTERN_CHARS_MAX:
        return f"a pattern has 1 to {PATTERN_CHARS_MAX} characters; this one has {len(pattern)}"
    if (anchor := _find_anchor(pattern)) is not None:
        return f"the pattern `{pattern}` has the anchor `{anchor}`; patterns look anywhere, use `\\b` for a word's end"
    try:
        compiled = _compile_pattern(pattern)
    except re2.error as problem:
        detail = problem.args[0] if problem.args else "it cannot be read"
        detail = detail.decode("utf-8", "replace") if isinstance(detail, bytes) else str(detail)
        return f"the pattern `{pattern}` is not valid RE2: {detail}; see https://github.com/google/re2/wiki/Syntax"
    except UnicodeEncodeError:
        return "the pattern is not valid Unicode; save the file as UTF-8"
    if compiled.search(b"") is not None:
        return f"the pattern `{pattern}` matches empty text; make a part of it required"
    if compiled.programsize > PROGRAM_SIZE_MAX:
        return f"the pattern `{pattern}` is too large once compiled; use smaller repetitions"
    if compiled.groups > 1:
        return (
            f"the pattern `{pattern}` has {compiled.groups} groups, and only one is allowed; write `(?:` for the others"
        )
    if compiled.groups < groups_min:
        return f"the pattern `{pattern}` has no group; put the part to compare in `(` and `)`"
    return None


def _find_anchor(pattern: str) -> str | None:
    """Return the first start-of-text or end-of-text anchor outside character classes, or None."""
    in_class = escaped = False
    for index, char in enumerate(pattern):
        if escaped:
            escaped = False
            if char in "AzZ" and not in_class:
                return f"\\{char}"
        elif char == "\\":
            escaped = True
        elif in_class:
            in_class = char != "]" or pattern[index - 1] == "["  # a `]` directly after `[` does not close the class
        elif char == "[":
            in_class = True
        elif char in "^$":
            return char
    return None
