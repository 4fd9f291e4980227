"""Find keys, cards and accounts that a terminal, a mail program or a formatter has wrapped into several lines. Pure.

Lines are joined only where the start of such a value is followed by a line break. Only the parts of the value are
covered, so the lines stay as they are.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from typing import Any, Final

import re2

from sluicegate.policies.output.detectors import Detectors, Hit, load_builtin_specs
from sluicegate.policies.output.secret_validators import Span, is_wordy

LINES_MAX: Final = 64
FIRST_LINES_MAX: Final = 6
"""A value must be recognisable within this many lines."""

_BREAK: Final = rb"(?:[\\=]|[\"'] ?[+\\]?| )?\r?\n(?: *[0-9]+\t)?[ \t>]*(?:\+ ?)?[\"']?"
_PART: Final = re.compile(rb"[\w.-]+")
_NEXT_PART: Final = re.compile(_BREAK + rb"([\w.-]++)(?![:(/]|=[^=\s]| =)")
_NUMBER: Final = re2.compile(
    rb"(?:(?:[A-Za-z:] |\x01)([3-6][0-9]{3}(?:(?:[ -][0-9]{4}){0,2}-?|[0-9]{1,11}))|\b([A-Z]{2}[0-9]{2}[ A-Z0-9]*))"
    rb" ?\r?\n[ \t>]*([A-Z0-9]+(?:[ -][0-9A-Z]+){0,7})\b"
)


@cache
def _compile_detectors() -> tuple[Detectors, Any]:
    """Return the detectors for values with a fixed format, and a pattern for a key prefix before a line break."""
    specs = [spec for spec in load_builtin_specs() if spec.confidence == "high" and spec.klass == "credential"]
    specs = [
        spec for spec in specs if not (spec.validator or "").startswith(("literal", "no_placeholder", "basic", "has_"))
    ]
    keywords = sorted({word.encode() for spec in specs for word in spec.keywords if _PART.fullmatch(word.encode())})
    alternation = b"|".join(map(re.escape, keywords))
    broken = [
        re.escape(word[:position]) + rb"\r?\n" + re.escape(word[position:])
        for word in keywords
        for position in range(1, len(word))
    ]
    numbers = [spec for spec in load_builtin_specs() if spec.klass in ("card", "iban")]
    pattern = rb"(?i)\b(?:(?:%b)[\w.-]*%b[\w.-]|%b)" % (alternation, _BREAK, b"|".join(broken))
    return Detectors(specs + numbers), re2.compile(pattern)


def find_wrapped(data: bytes) -> Iterator[Hit]:
    """Yield a hit for each line's part of a wrapped value."""
    if b"\n" not in data:
        return
    position = 0
    while (match := _compile_detectors()[1].search(data, position)) is not None:
        parts = [(_PART.match(data, match.start()) or match).span()]
        hits: list[Hit] = []
        complete = bool(_match_joined(data, parts, b""))
        while len(parts) < (LINES_MAX if complete else FIRST_LINES_MAX):
            following = _NEXT_PART.match(data, parts[-1][1])
            if following is None:
                break
            # After two full lines of a key, a lone token on the next line is the rest of it.
            full = len(parts) > 2 and len({end - start for start, end in parts[-2:]}) == 1
            is_alone = data[following.end() : following.end() + 1] != b" "
            if complete and not (full and is_alone) and not _is_key_continuation(following[1]):
                break
            parts.append(following.span(1))
            hits = _match_joined(data, parts, b"") or hits
            complete = complete or bool(hits)
        if not is_wordy(b"".join(data[hit.start : hit.end] for hit in hits)):
            yield from hits
        position = hits[-1].end if hits else parts[0][1]
    for match in _NUMBER.finditer(data):
        parts = [max(match.span(1), match.span(2)), match.span(3)]
        yield from _match_joined(data, parts, b" ") or _match_joined(data, parts, b"")


def _is_key_continuation(part: bytes) -> bool:
    """Check whether a line's start continues a key that could have ended before: not a word, date or separator."""
    is_word = part.isalpha() and (part.islower() or part.isupper() or part.istitle())
    return not (is_word or is_wordy(part) or not part.strip(b"0123456789.-T"))


def _match_joined(data: bytes, parts: list[Span], separator: bytes) -> list[Hit]:
    """Join the parts, and return a hit for each that belongs to a value beginning at the first."""
    joined = separator.join(data[start:end] for start, end in parts)
    for hit in _compile_detectors()[0].find_hits(joined, None):
        if isinstance(hit, Hit) and hit.start == 0:
            hits, bytes_left = [], hit.end
            for start, end in parts:
                if bytes_left > 0:
                    hits.append(Hit(hit.detector, hit.klass, start, min(end, start + bytes_left)))
                bytes_left -= end - start + len(separator)
            return hits
    return []
