"""The difference between a payload and the last approved one of its kind. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from difflib import SequenceMatcher
from typing import Final, Literal

import msgspec

LINES_COMPARED_MAX: Final = 1_500
"""Comparing takes quadratic time, so a longer payload is shown without a comparison."""


class Line(msgspec.Struct, frozen=True):
    """One line: in both payloads, only in the new one, or only in the approved one."""

    mark: Literal["same", "new", "gone"]
    text: str


def compared(now: str, before: str | None) -> list[Line]:
    """The lines of the new payload, with removed lines in between; without ``before`` all are the same."""
    lines = now.splitlines()
    earlier = None if before is None else before.splitlines()
    if earlier is None or max(len(lines), len(earlier)) > LINES_COMPARED_MAX:
        return [Line("same", line) for line in lines]
    return list(_compared(lines, earlier))


def _compared(now: list[str], before: list[str]) -> Iterator[Line]:
    # The last line of a list has no comma: that alone is no difference.
    old, new = ([line.rstrip(",") for line in lines] for lines in (before, now))
    for word, i1, i2, j1, j2 in SequenceMatcher(None, old, new, autojunk=False).get_opcodes():
        if word == "equal":
            yield from (Line("same", line) for line in now[j1:j2])
            continue
        yield from (Line("gone", line) for line in before[i1:i2])
        yield from (Line("new", line) for line in now[j1:j2])
