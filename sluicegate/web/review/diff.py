"""Compare two texts line by line, so that a reviewer sees what has changed since the last approved payload. Pure.

    >>> lines = BoundedDiffer().diff_lines(["name: shop", "replicas: 30"], ["name: shop", "replicas: 3"])
    >>> [(line.status, line.text) for line in lines]
    [('same', 'name: shop'), ('gone', 'replicas: 3'), ('new', 'replicas: 30')]

Agents write these texts, and `difflib` can take cubic time, so the work is limited to `STEPS_MAX` steps.
"""

from __future__ import annotations

from collections import Counter
from difflib import Match, SequenceMatcher
from itertools import accumulate
from typing import Final, Literal

import msgspec

STEPS_MAX: Final = 200_000
"""The budget for comparing one payload. Lines that cannot be compared within it are shown as changed."""
CONTEXT_LINES: Final = 2
LineStatus = Literal["same", "new", "gone"]


class DiffLine(msgspec.Struct, frozen=True, gc=False):
    """One line: in both texts, only in the new one, or only in the old one. ``number`` counts in its own text."""

    status: LineStatus
    text: str
    number: int
    changed: tuple[int, int] | None = None
    """The range of characters in which it differs from the line that it replaces."""


class BoundedDiffer(SequenceMatcher[str]):
    """Compares the texts of one payload. All comparisons of one instance share the budget of `STEPS_MAX` steps."""

    def __init__(self) -> None:
        super().__init__(autojunk=False)
        self._steps_left = STEPS_MAX
        self._cumulative_steps: list[int] = []

    def find_longest_match(self, alo: int = 0, ahi: int | None = None, blo: int = 0, bhi: int | None = None) -> Match:
        """As in difflib, but no match if the search costs more steps than are left."""
        steps = self._cumulative_steps[-1 if ahi is None else ahi] - self._cumulative_steps[alo]
        if steps > self._steps_left:
            return Match(alo, blo, 0)
        self._steps_left -= steps
        return super().find_longest_match(alo, ahi, blo, bhi)

    def diff_lines(self, new: list[str], old: list[str] | None) -> list[DiffLine]:
        """Return every new line, with removed ones in between; if ``old`` is None, all count as unchanged."""
        if old is None or old == new:
            return [DiffLine("same", text, index) for index, text in enumerate(new, 1)]
        # In a long text difflib starts no match at a line that makes up more than 1 % of it, such as an empty one.
        self.autojunk = len(new) >= 1_000
        counts = {
            text: count for text, count in Counter(new).items() if not self.autojunk or count <= len(new) // 100 + 1
        }
        # difflib visits each old line, and each occurrence of that line in the new text.
        self._cumulative_steps = [0, *accumulate(1 + counts.get(text, 0) for text in old)]
        self.set_seqs(old, new)
        result: list[DiffLine] = []
        for opcode, i1, i2, j1, j2 in self.get_opcodes():
            if opcode == "equal":
                result += [DiffLine("same", new[index], index + 1) for index in range(j1, j2)]
            else:
                result += _build_changed_lines("gone", old[i1:i2], new[j1:j2], i1)
                result += _build_changed_lines("new", new[j1:j2], old[i1:i2], j1)
        return result


def _build_changed_lines(status: LineStatus, texts: list[str], others: list[str], start: int) -> list[DiffLine]:
    paired = len(texts) == len(others)
    return [
        DiffLine(status, text, start + index + 1, _find_changed_range(text, others[index]) if paired else None)
        for index, text in enumerate(texts)
    ]


def _count_common_prefix(text: str, other: str) -> int:
    limit = min(len(text), len(other))
    return next((index for index in range(limit) if text[index] != other[index]), limit)


def _find_changed_range(text: str, other: str) -> tuple[int, int] | None:
    """Return the range of ``text`` between the prefix and the suffix that it shares with ``other``.

    Return None if that range is empty, or is half of the text or more.
    """
    start = _count_common_prefix(text, other)
    end = len(text) - _count_common_prefix(text[start:][::-1], other[start:][::-1])
    return (start, end) if 0 < end - start < len(text) / 2 else None


def excerpts(lines: list[DiffLine]) -> list[list[DiffLine]]:
    """Return the changes as hunks with context lines; none if that is not much shorter than all lines."""
    near_changes = {
        index + distance
        for index, line in enumerate(lines)
        if line.status != "same"
        for distance in range(-CONTEXT_LINES, CONTEXT_LINES + 1)
    }
    if len(near_changes) * 3 >= len(lines):
        return []
    hunks: list[list[DiffLine]] = []
    for index, line in enumerate(lines):
        if index in near_changes:
            if not hunks or index - 1 not in near_changes:
                hunks.append([])
            hunks[-1].append(line)
    return hunks
