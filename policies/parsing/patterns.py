"""Match topics against patterns, in which `*` stands for any number of characters, including dots.

    >>> Glob("job.*.refund").matches("job.support.eu.refund")
    True
    >>> can_overlap("job.support.*", "*.refund")
    True

There are no other wildcards. Agents choose the names of topics, so matching uses one forward scan instead of a regular
expression. No name can make it slow.
"""

from __future__ import annotations

import re
from typing import Final

PATTERN_CHARS_MAX: Final = 256
"""The longest pattern, in characters."""


class Glob:
    """One compiled pattern. Matches the whole text; case matters."""

    __slots__ = ("_first", "_last", "_middle", "_whole", "pattern")

    def __init__(self, pattern: str) -> None:
        """Compile a pattern, which must have passed ``find_pattern_problem``."""
        parts = pattern.split("*")
        self.pattern = pattern
        self._whole = len(parts) == 1
        self._first = parts[0]
        self._last = parts[-1]
        self._middle = tuple(part for part in parts[1:-1] if part)

    def matches(self, text: str) -> bool:
        """Return whether the pattern matches the whole text."""
        if self._whole:
            return text == self.pattern
        prefix, suffix = self._first, self._last
        if len(text) < len(prefix) + len(suffix) or not (text.startswith(prefix) and text.endswith(suffix)):
            return False
        position, end = len(prefix), len(text) - len(suffix)
        for part in self._middle:
            index = text.find(part, position, end)
            if index < 0:
                return False
            position = index + len(part)
        return True


def can_overlap(pattern: str, other: str) -> bool:
    """Return whether some topic may match both patterns.

    If both patterns contain `*`, only their beginnings and their ends are compared.
    """
    if "*" not in pattern:
        return Glob(other).matches(pattern)
    if "*" not in other:
        return Glob(pattern).matches(other)
    prefixes = sorted([pattern.partition("*")[0], other.partition("*")[0]], key=len)
    suffixes = sorted([pattern.rpartition("*")[2], other.rpartition("*")[2]], key=len)
    return prefixes[1].startswith(prefixes[0]) and suffixes[1].endswith(suffixes[0])


def find_pattern_problem(pattern: str) -> tuple[str, str] | None:
    """Return (message, fix) when ``pattern`` is not a valid topic pattern, else None."""
    if not pattern:
        return "an empty pattern matches nothing", 'write a topic, or `"*"` for all'
    if len(pattern) > PATTERN_CHARS_MAX:
        return f"the pattern is longer than {PATTERN_CHARS_MAX} characters", "shorten it"
    for char in pattern:
        if char in "?[]":
            return f"`{char}` is not allowed in a pattern", "`*` is the only wildcard; list several patterns instead"
        if char.isspace():
            return "a topic cannot have spaces", "remove the space"
    if (renamed := _rename_coding_topics(pattern)) != pattern:  # such a rule would silently stop matching
        return "the coding agents' topics are called `job.coding.*` since version 0.5.0", f"write `{renamed}`"
    return None


def _rename_coding_topics(pattern: str) -> str:
    """Return the new form of a pattern for the topics that were called `job.claude.*`. Others stay as they are."""
    return re.sub(r"^((?:job|\*)\.)claude(?=[.*])", r"\1coding", pattern)
