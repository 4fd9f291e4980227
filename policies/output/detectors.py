"""Detectors for outputs: one automaton for all keywords, and one RE2 pattern for each detector.

A detector with keywords runs only where one of them occurs, in any case. A detector without keywords always runs, so
its pattern must fail quickly. The first group of the pattern is the finding, or the whole match without a group; then
the validator decides. Patterns search a whole document at once and need no anchors.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from importlib import resources
from typing import Any, Final, Literal

import ahocorasick_rs
import msgspec
import re2

from sluicegate.policies.output.decodings import AFTER_KEY, ENTRY, entry_around, odd_characters
from sluicegate.policies.output.secrecy import Span
from sluicegate.policies.output.validators import VALIDATORS, Validator
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.files.reading import read_source

STRETCH_BYTES: Final = 512
"""How many bytes of a document the pattern of an own detector searches at a time."""
READ_ON_BYTES_MAX: Final = 2048
"""How many bytes a pattern may read after its finding."""
TOGETHER_BYTES_MAX: Final = 4096
"""In longer entries each detector searches alone: RE2 is slow for many patterns in a text that is made to be hard."""
AROUND_KEYWORD_BYTES: Final = 512
"""In a long entry, a built-in pattern searches only the lines so near to its keywords."""
MANY_LINES: Final = frozenset({"private_key"})
"""The built-in detectors whose values reach further."""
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
    """A detector's match in bytes."""

    detector: str
    klass: str
    start: int
    end: int


class _Compiled:
    __slots__ = ("excluded", "foreign", "group", "id", "klass", "pattern", "source", "validator")

    def __init__(self, spec: DetectorSpec, foreign: bool = False) -> None:
        self.id = spec.id
        self.klass = spec.klass
        self.source = spec.pattern
        self.pattern: Any = _compiled(spec.pattern)
        self.group = 1 if self.pattern.groups else 0
        self.validator: Validator | None = VALIDATORS[spec.validator] if spec.validator else None
        self.excluded = _folded(spec.exclude_group_equal) if spec.exclude_group_equal is not None else None
        self.foreign = foreign

    def accepted(self, data: bytes, span: Span, tenant: bytes | None) -> Span | None:
        """The span of the finding; None when the match is not a finding."""
        text = data[span[0] : span[1]]
        if not text or (self.excluded is not None and text.lower() == self.excluded):
            return None
        if self.foreign and tenant is not None and text.lower() == tenant:
            return None
        return span if self.validator is None else self.validator(data, *span)


class Detectors:
    """A compiled set of detectors, made by ``build``. Threads may share it."""

    def __init__(self, specs: Sequence[DetectorSpec], foreign: Sequence[str] = ()) -> None:
        self.specs = tuple(specs)
        odd_characters()  # prepare what a scan needs before the first scan
        self._all = [_Compiled(spec) for spec in specs]
        self._all += [
            _Compiled(DetectorSpec(id=f"foreign_tenant_{place}", klass="foreign_tenant", pattern=pattern), foreign=True)
            for place, pattern in enumerate(foreign, 1)
        ]
        self.classes = frozenset(each.klass for each in self._all)
        self.by_name = any(spec.id == "password_by_key" for spec in specs)
        """Whether secrets are also found by the names around them."""
        always = [at for at, each in enumerate(self._all) if at >= len(specs) or not specs[at].keywords]
        ours = frozenset(spec.id for spec in builtin_specs())
        self._local = frozenset(at for at, spec in enumerate(specs) if spec.id in ours - MANY_LINES and spec.keywords)
        gated = [at for at in always if self._all[at].id in ours]
        self._gates = [_Gate({at: self._all[at].source}) for at in always if self._all[at].id not in ours]
        if gated:
            self._gates.append(_Gate({at: specs[at].pattern for at in gated}))
        by_keyword: dict[bytes, list[int]] = {}
        for place, spec in enumerate(specs):
            for word in spec.keywords:
                by_keyword.setdefault(_folded(word), []).append(place)
        self._asked_by = list(by_keyword.values())
        self._automaton = ahocorasick_rs.BytesAhoCorasick(list(by_keyword)) if by_keyword else None

    @classmethod
    def build(cls, builtin: bool = True, extra: Sequence[DetectorSpec] = (), foreign: Sequence[str] = ()) -> Detectors:
        """The built-in detectors if wanted, own detectors, and patterns for identifiers of tenants.

        The first group of a ``foreign`` pattern is the name of a tenant (`tenant[-_/:]([a-z0-9-]+)`). It is a finding
        when it is not the tenant given to the scan. Raises BadInput.
        """
        specs = [*(builtin_specs() if builtin else ()), *extra]
        ids: set[str] = set()
        if len(extra) > EXTRA_DETECTORS_MAX:
            raise BadInput(f"more than {EXTRA_DETECTORS_MAX} own detectors; merge some of them")
        for spec in specs:
            if spec.id in ids:
                raise BadInput(f"the id `{spec.id}` is taken; choose another")
            ids.add(spec.id)
        patterns = [(spec.pattern, int(spec.exclude_group_equal is not None)) for spec in extra]
        for pattern, groups_min in [*patterns, *((pattern, 1) for pattern in foreign)]:
            if (problem := pattern_problem(pattern, groups_min)) is not None:
                raise BadInput(problem)
        return cls(specs, foreign)

    def hits(
        self, data: bytes, tenant: str | None, allowed: frozenset[str] = frozenset(), *, decoded: bool = False
    ) -> Iterator[Hit | int]:
        """Each match in the data.

        For a candidate that was rejected, its length in bytes, so that the caller can count it. Of a class in
        ``allowed`` one hit in each entry is enough; after the first, only keys are searched, unless the data is
        ``decoded``.
        """
        folded = _folded(tenant) if tenant is not None else None
        met: set[str] = set()
        clean_keys: set[tuple[int, bytes]] = set()
        for (start, end), places in self._asked(data).items():
            entry = data[start:end]
            for place in sorted(places):
                detector = self._all[place]
                text = entry[: entry.find(AFTER_KEY) + 1] if detector.klass in met and not decoded else entry
                if detector.klass in met and not decoded:
                    if (place, text) in clean_keys:
                        continue
                    if detector.pattern.search(text) is None:
                        clean_keys.add((place, text))
                local = place in self._local and len(text) > TOGETHER_BYTES_MAX
                regions = _regions(text, start, places[place]) if local else [(0, len(text))]
                for hit in _hits(detector, text, start, folded, regions):
                    yield hit
                    if detector.klass in allowed and isinstance(hit, Hit):
                        met.add(detector.klass)
                        break

    def _asked(self, data: bytes) -> dict[Span, dict[int, list[int]]]:
        """For each entry, the detectors that can match in it, with the positions of their keywords."""
        asked: dict[Span, dict[int, list[int]]] = {}
        start, end, places = 0, -1, dict[int, list[int]]()
        found = self._automaton.find_matches_as_indexes(data.lower(), overlapping=True) if self._automaton else ()
        for word, at, _ in found:
            if not start <= at < end:
                start, end = entry_around(data, at)
                places = asked.setdefault((start, end), {})
            for place in self._asked_by[word]:
                places.setdefault(place, []).append(at)
        for gate in self._gates:
            for span in _entries_with(gate.any, data):
                asked.setdefault(span, {}).update({place: [] for place in gate.places_in(data[span[0] : span[1]])})
        return asked


class _Gate:
    """Detectors without keywords: one pattern for all of them finds the entries in which any of them matches."""

    def __init__(self, sources: Mapping[int, str]) -> None:
        """``sources`` are the patterns by the place of their detector."""
        self._places = [*sources]
        options = re2.Options()
        options.never_capture = True
        options.log_errors = False
        self.any = re2.compile("|".join([f"(?:{pattern})" for pattern in sources.values()]).encode(), options)
        self._each: Any = re2.Set.SearchSet() if len(sources) > 1 else None
        if self._each is not None:
            for pattern in sources.values():
                self._each.Add(pattern.encode())
            self._each.Compile()

    def places_in(self, entry: bytes) -> list[int]:
        """The detectors to run in an entry that has a match."""
        if self._each is None or len(entry) > TOGETHER_BYTES_MAX:
            return self._places
        found = self._each.Match(entry)
        # Without an answer the match goes on in the next entry, or RE2 has given up: then all of them run.
        return self._places if found is None else [self._places[at] for at in found]


def _entries_with(gate: Any, data: bytes) -> Iterator[Span]:
    """The entries in which a pattern matches.

    Searches a few entries at a time. Otherwise a pattern that matches across entries would read the rest of the
    document once for each entry.
    """
    at = 0
    while at < len(data):
        stop = data.find(ENTRY, at + STRETCH_BYTES)
        stop = len(data) if stop < 0 else stop
        met = gate.search(data, at, stop)
        if met is None:
            at = stop + 1
            continue
        # A match across entries counts for the first one. The next entries are searched after it.
        span = entry_around(data, met.start())
        yield span
        at = span[1] + 1


def _regions(entry: bytes, offset: int, keywords: list[int]) -> list[Span]:
    """The parts of an entry around keywords, the last one first. ``offset`` is where the entry is in their text."""
    regions: list[Span] = []
    end = -1
    for keyword in keywords:
        at = keyword - offset
        if at + AROUND_KEYWORD_BYTES > end:
            start = regions.pop()[0] if regions and at - AROUND_KEYWORD_BYTES <= end else at - AROUND_KEYWORD_BYTES
            end = entry.find(b"\n", at + 2 * AROUND_KEYWORD_BYTES) + 1 or len(entry)
            regions.append((start, end))
    return regions[::-1]


def _hits(one: _Compiled, entry: bytes, offset: int, tenant: bytes | None, regions: list[Span]) -> Iterator[Hit | int]:
    at = 0
    while regions:
        first, last = regions[-1]
        match = one.pattern.search(entry, max(at, first), last)
        if match is None:
            regions.pop()
            continue
        whole, span = match.span(), match.span(one.group)
        if span[0] < 0:
            # The group did not take part in the match, so the whole match counts.
            span = whole
        accepted = one.accepted(entry, span, tenant)
        if accepted is None:
            yield whole[1] - whole[0]
            at = whole[0] + 1 if one.validator is not None else max(whole[1], whole[0] + 1)
            if one.id == "email":
                at = max(at, entry.find(b"@", *whole))  # every later start has the same domain
        else:
            yield Hit(one.id, one.klass, offset + accepted[0], offset + accepted[1])
            at = max(whole[0] + 1, accepted[1])
            if whole[1] - at > READ_ON_BYTES_MAX:
                # It read far after its finding, and would do so again. The scan after redaction finds whatever else is
                # here.
                yield whole[1] - at
                at = whole[1]


def _folded(text: str) -> bytes:
    return text.encode("utf-8", "surrogatepass").lower()


def _compiled(pattern: str) -> Any:
    """The pattern for UTF-8 bytes. Raises re2.error."""
    options = re2.Options()
    options.log_errors = False
    return re2.compile(pattern.encode(), options)


@cache
def builtin_specs() -> tuple[DetectorSpec, ...]:
    """The built-in detectors, read once from the package."""
    folder = resources.files("sluicegate.policies") / "detectors"
    found: list[DetectorSpec] = []
    for name in FILES:
        root = read_source(name, (folder / name).read_bytes()).root
        found += msgspec.convert(root.plain() if root is not None else None, dict[str, list[DetectorSpec]])["detectors"]
    return tuple(found)


def pattern_problem(pattern: str, groups_min: int = 0) -> str | None:
    """What is wrong with the RE2 pattern of an own detector, as "message; fix"; None when it is valid."""
    if not 0 < len(pattern) <= PATTERN_CHARS_MAX:
        return f"a pattern has 1 to {PATTERN_CHARS_MAX} characters; this one has {len(pattern)}"
    if (anchor := _anchor(pattern)) is not None:
        return f"the pattern `{pattern}` has the anchor `{anchor}`; patterns look anywhere, use `\\b` for a word's end"
    try:
        compiled = _compiled(pattern)
    except re2.error as problem:
        said = problem.args[0] if problem.args else "it cannot be read"
        said = said.decode("utf-8", "replace") if isinstance(said, bytes) else str(said)
        return f"the pattern `{pattern}` is not valid RE2: {said}; see https://github.com/google/re2/wiki/Syntax"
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


def _anchor(pattern: str) -> str | None:
    """The first anchor for the begin or end of a text, outside character classes."""
    in_class = escaped = False
    for place, letter in enumerate(pattern):
        if escaped:
            escaped = False
            if letter in "AzZ" and not in_class:
                return f"\\{letter}"
        elif letter == "\\":
            escaped = True
        elif in_class:
            in_class = letter != "]" or pattern[place - 1] == "["
        elif letter == "[":
            in_class = True
        elif letter in "^$":
            return letter
    return None
