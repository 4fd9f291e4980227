"""Topic patterns: `*` matches any number of characters, including dots; everything else matches itself.

Agents choose topic names, so matching uses one forward scan and no regular expressions: no name can make it slow.
"""

from __future__ import annotations

from typing import Final

PATTERN_CHARS_MAX: Final = 256
"""The longest pattern, in characters."""


class Glob:
    """One compiled pattern. Matches the whole text; case matters."""

    __slots__ = ("_first", "_last", "_middle", "_whole", "pattern")

    def __init__(self, pattern: str) -> None:
        """``pattern`` must be valid, see ``pattern_problem``."""
        parts = pattern.split("*")
        self.pattern = pattern
        self._whole = len(parts) == 1
        self._first = parts[0]
        self._last = parts[-1]
        self._middle = tuple(part for part in parts[1:-1] if part)

    def matches(self, text: str) -> bool:
        """Whether the pattern matches the whole text."""
        if self._whole:
            return text == self.pattern
        first, last = self._first, self._last
        if len(text) < len(first) + len(last) or not (text.startswith(first) and text.endswith(last)):
            return False
        at, end = len(first), len(text) - len(last)
        for part in self._middle:
            found = text.find(part, at, end)
            if found < 0:
                return False
            at = found + len(part)
        return True


def may_meet(one: str, other: str) -> bool:
    """Whether some topic may match both patterns.

    Of two patterns with `*` only the beginnings and the ends are compared, so the answer may be yes where it is no.
    """
    if "*" not in one:
        return Glob(other).matches(one)
    if "*" not in other:
        return Glob(one).matches(other)
    begins = sorted([one.partition("*")[0], other.partition("*")[0]], key=len)
    ends = sorted([one.rpartition("*")[2], other.rpartition("*")[2]], key=len)
    return begins[1].startswith(begins[0]) and ends[1].endswith(ends[0])


def pattern_problem(pattern: str) -> tuple[str, str] | None:
    """(message, fix) when ``pattern`` is not a valid topic pattern, else None."""
    if not pattern:
        return "an empty pattern matches nothing", 'write a topic, or `"*"` for all'
    if len(pattern) > PATTERN_CHARS_MAX:
        return f"the pattern is longer than {PATTERN_CHARS_MAX} characters", "shorten it"
    for letter in pattern:
        if letter in "?[]":
            return f"`{letter}` is not allowed in a pattern", "`*` is the only wildcard; list several patterns instead"
        if letter.isspace():
            return "a topic cannot have spaces", "remove the space"
    return None
