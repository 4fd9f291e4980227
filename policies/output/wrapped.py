r"""Find keys, card numbers and IBANs that a terminal, a mail program or a formatter has wrapped across lines. Pure.

Neither half of a wrapped value matches a detector, so the value would be released although anyone can read it.

    >>> text = b"Card: 4111 1111\n1111 1111"
    >>> [(hit.klass, text[hit.start : hit.end]) for hit in find_wrapped(text)]
    [('card', b'4111 1111'), ('card', b'1111 1111')]

Lines are joined only where a line break follows the start of such a value. Each line gets its own hit, so redaction
keeps the line breaks.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from typing import Any, Final

import re2

from sluicegate.policies.output.detectors import Detectors, Hit, load_builtin_specs
from sluicegate.policies.output.secret_validators import Span, is_wordy
from sluicegate.policies.parsing.work import spend

LINES_MAX: Final = 64
"""The maximum number of lines that are joined into one value."""
FIRST_LINES_MAX: Final = 6
"""A value must be recognisable within this many lines."""

_BREAK: Final = rb"(?:[\\=]|[\"'] ?[+\\]?| )?\r?\n(?: *[0-9]+\t)?[ \t>]*(?:\+ ?)?[\"']?"
r"""Matches a line break with what wrapping adds around it: `=\n` and `\n> ` in mail, `" +\n  "` in a program."""
_PART: Final = re.compile(rb"[\w.-]+")
"""Matches the part of a key that is on one line: `sk-proj-4fT9`."""
_NEXT_PART: Final = re.compile(_BREAK + rb"([\w.-]++)(?![:(/]|=[^=\s]| =)")
"""Matches a line break and the next part (group 1), unless that part starts a setting, a call or a path."""
_NUMBER: Final = re2.compile(
    rb"(?:(?:[A-Za-z:] |\x01)([3-6][0-9]{3}(?:(?:[ -][0-9]{4}){0,2}-?|[0-9]{1,11}))|\b([A-Z]{2}[0-9]{2}[ A-Z0-9]*))"
    rb" ?\r?\n[ \t>]*([A-Z0-9]+(?:[ -][0-9A-Z]+){0,7})\b"
)
r"""Matches a card number or an IBAN in two lines: `Card: 4111 1111\n1111 1111`.

The first line is group 1 for a card and group 2 for an IBAN. The second line is group 3.
"""


@cache
def _compile_detectors() -> tuple[Detectors, Any]:
    """Return the detectors for values with a fixed format, and a pattern that finds the start of a wrapped key."""
    # Detectors with these validators accept free-form values, so they would take any next line for a part of the value.
    free_form_validators = ("literal", "no_placeholder", "basic", "has_")
    key_specs, number_specs = [], []
    for spec in load_builtin_specs():
        is_free_form = (spec.validator or "").startswith(free_form_validators)
        if spec.klass == "credential" and spec.confidence == "high" and not is_free_form:
            key_specs.append(spec)
        elif spec.klass in ("card", "iban"):
            number_specs.append(spec)
    keywords = {keyword.encode() for spec in key_specs for keyword in spec.keywords}
    prefixes = sorted(filter(_PART.fullmatch, keywords))
    # The line break may come after a prefix such as `ghp_`, or at any position inside the prefix.
    broken_prefixes = [
        re.escape(prefix[:position]) + rb"\r?\n" + re.escape(prefix[position:])
        for prefix in prefixes
        for position in range(1, len(prefix))
    ]
    any_prefix = b"|".join(map(re.escape, prefixes))
    pattern = rb"(?i)\b(?:(?:%b)[\w.-]*%b[\w.-]|%b)" % (any_prefix, _BREAK, b"|".join(broken_prefixes))
    return Detectors(key_specs + number_specs), re2.compile(pattern)


def has_fixed_format_value(data: bytes) -> bool:
    """Return whether a text has a key or a number that is recognised by its format alone."""
    return any(isinstance(hit, Hit) for hit in _compile_detectors()[0].find_hits(data, None))


def find_wrapped(data: bytes) -> Iterator[Hit]:
    """Yield a hit for each line's part of a wrapped value."""
    if b"\n" not in data:
        return
    _, wrapped_key_start = _compile_detectors()
    position = 0
    while (match := wrapped_key_start.search(data, position)) is not None:
        first_part = _PART.match(data, match.start()) or match
        hits = _read_wrapped_key(data, first_part.span())
        joined_key = b"".join(data[hit.start : hit.end] for hit in hits)
        if not is_wordy(joined_key):
            yield from hits
        position = hits[-1].end if hits else first_part.end()
    for match in _NUMBER.finditer(data):
        first_line = max(match.span(1), match.span(2))  # the group that did not match has the span (-1, -1)
        parts = [first_line, match.span(3)]
        # The line break either replaced a space between two groups of digits, or split a group.
        yield from _match_joined(data, parts, b" ") or _match_joined(data, parts, b"")


def _read_wrapped_key(data: bytes, first_part: Span) -> list[Hit]:
    """Join the following lines to the first part of a key, one at a time. Return the hits for the last key found."""
    parts = [first_part]
    hits: list[Hit] = []
    is_recognised = bool(_match_joined(data, parts, b""))
    while len(parts) < (LINES_MAX if is_recognised else FIRST_LINES_MAX):
        _, previous_end = parts[-1]
        following = _NEXT_PART.match(data, previous_end)
        if following is None:
            break
        # After two lines of equal length, a token that is alone on the next line is the rest of the key.
        follows_full_lines = len(parts) > 2 and len({end - start for start, end in parts[-2:]}) == 1
        is_alone = not data.startswith(b" ", following.end())
        if is_recognised and not (follows_full_lines and is_alone) and not _is_key_continuation(following[1]):
            break
        parts.append(following.span(1))
        if longer_hits := _match_joined(data, parts, b""):
            hits = longer_hits
            is_recognised = True
    return hits


def _is_key_continuation(part: bytes) -> bool:
    """Check whether a line's start continues a key that could have ended before: not a word, date or separator."""
    is_word = part.isalpha() and (part.islower() or part.isupper() or part.istitle())
    return not (is_word or is_wordy(part) or not part.strip(b"0123456789.-T"))


def _match_joined(data: bytes, parts: list[Span], separator: bytes) -> list[Hit]:
    """Join the parts and run the detectors. If a value starts at the first part, return a hit for each of its parts."""
    spend(50)
    joined = separator.join(data[start:end] for start, end in parts)
    detectors, _ = _compile_detectors()
    for hit in detectors.find_hits(joined, None):
        if isinstance(hit, Hit) and hit.start == 0:
            hits, bytes_left = [], hit.end
            for start, end in parts:
                if bytes_left > 0:
                    hits.append(Hit(hit.detector, hit.klass, start, min(end, start + bytes_left)))
                bytes_left -= end - start + len(separator)
            return hits
    return []
