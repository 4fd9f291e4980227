"""The difference between two texts, by lines, in bounded time. Pure."""

from __future__ import annotations

from collections import Counter
from difflib import Match, SequenceMatcher
from itertools import accumulate
from typing import Final, Literal

import msgspec

STEPS_MAX: Final = 200_000
"""Comparing can take cubic time. After so many steps, the rest counts as changed."""
AROUND: Final = 2
Mark = Literal["same", "new", "gone"]


class Line(msgspec.Struct, frozen=True, gc=False):
    """One line: in both texts, only in the new one, or only in the old one. ``number`` counts in its own text."""

    mark: Mark
    text: str
    number: int
    changed: tuple[int, int] | None = None
    """From where to where it differs from the line that it replaces."""


class Comparer(SequenceMatcher[str]):
    """Compares the texts of one payload; they share `STEPS_MAX`."""

    def __init__(self) -> None:
        super().__init__(autojunk=False)
        self._steps_left = STEPS_MAX
        self._steps_until: list[int] = []

    def find_longest_match(self, alo: int = 0, ahi: int | None = None, blo: int = 0, bhi: int | None = None) -> Match:
        """As in difflib, but no match if the search costs more steps than are left."""
        steps = self._steps_until[-1 if ahi is None else ahi] - self._steps_until[alo]
        if steps > self._steps_left:
            return Match(alo, blo, 0)
        self._steps_left -= steps
        return super().find_longest_match(alo, ahi, blo, bhi)

    def lines(self, now: list[str], before: list[str] | None) -> list[Line]:
        """Every new line, with removed ones in between; without ``before`` all are the same."""
        if before is None or before == now:
            return [Line("same", text, at) for at, text in enumerate(now, 1)]
        # In a long text difflib starts no match at a line that makes up more than 1 % of it, such as an empty one.
        self.autojunk = len(now) >= 1_000
        counts = {text: n for text, n in Counter(now).items() if not self.autojunk or n <= len(now) // 100 + 1}
        self._steps_until = [0, *accumulate(1 + counts.get(text, 0) for text in before)]
        self.set_seqs(before, now)
        found: list[Line] = []
        for word, i1, i2, j1, j2 in self.get_opcodes():
            if word == "equal":
                found += [Line("same", now[at], at + 1) for at in range(j1, j2)]
            else:
                found += _replaced("gone", before[i1:i2], now[j1:j2], i1)
                found += _replaced("new", now[j1:j2], before[i1:i2], j1)
        return found


def _replaced(mark: Mark, texts: list[str], others: list[str], start: int) -> list[Line]:
    paired = len(texts) == len(others)
    return [
        Line(mark, text, start + at + 1, _span(text, others[at]) if paired else None) for at, text in enumerate(texts)
    ]


def _shared(text: str, other: str) -> int:
    most = min(len(text), len(other))
    return next((at for at in range(most) if text[at] != other[at]), most)


def _span(text: str, other: str) -> tuple[int, int] | None:
    start = _shared(text, other)
    end = len(text) - _shared(text[start:][::-1], other[start:][::-1])
    return (start, end) if 0 < end - start < len(text) / 2 else None


def excerpts(lines: list[Line]) -> list[list[Line]]:
    """The changes, each with the lines around it; none if that is not much shorter than all lines."""
    near = {at + step for at, line in enumerate(lines) if line.mark != "same" for step in range(-AROUND, AROUND + 1)}
    found: list[list[Line]] = []
    for at, line in enumerate(lines if len(near) * 3 < len(lines) else ()):
        if at in near:
            if not found or at - 1 not in near:
                found.append([])
            found[-1].append(line)
    return found
