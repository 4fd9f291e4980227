"""Tables in texts (CSV, tabs, bars): a cell is read with the name of its column, as a value with its key.

So `078051121` below `ssn` is found, in every row. Only columns are read whose names tell something.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import re2

from sluicegate.policies.output.decodings import AFTER_KEY, ENTRY, Layer
from sluicegate.policies.output.secrecy import Span

HEADER_BYTES_MAX: Final = 2000
"""A longer line has no names of columns."""

NAME_BYTES_MAX: Final = 24
"""Of a longer name only the end is read with each cell, so that the cells stay within the limits of a scan."""
CELL_BYTES_MIN: Final = 5

_TELLING: Final = (
    r"(?:ssn|social[ _]?security|tax[ _]?id|phone|mobile?|telefon|tel|fax|passw(?:or)?d|pwd|secret|token|api[ _]?key)"
    r"(?:[ _]?(?:number|no|nr))?"
)
"""How a name ends that tells what the cells are. A `token_count` does not."""
_HEADER: Final = re2.compile(rf"(?i){_TELLING}[\"']?[ ]?[,;\t|\r\n]".encode())
"""Where a line of names may be. The line itself decides."""
_TELLS: Final = re.compile(rb"(?:.*[^A-Za-z])?" + _TELLING.encode(), re.IGNORECASE)
_NAME: Final = re.compile(rb"[A-Za-z_\x80-\xff][\w.\x80-\xff-]{0,40}(?: [\w.\x80-\xff-]{1,20}){0,2}")
"""Up to three words."""
_AROUND: Final = b" \r\"'"
_LINE_END: Final = re.compile(rb"[\n\x00\x01]")
_QUOTED: Final = rb'(?:\A|%s)("(?:[^"]|"")*"|[^%s]*)'
_CELLS: Final = {each: re.compile(_QUOTED % (re.escape(each), re.escape(each))) for each in (b",", b";", b"\t", b"|")}
"""The cells of a line by the sign between them."""


def tables_of(layer: Layer) -> Iterator[Layer]:
    """A layer of the cells below telling names, if there are any."""
    data, made = layer.data, Layer(b"", layer, "cells")
    for name, cell in _named_cells(data):
        if cell[1] - cell[0] < CELL_BYTES_MIN:
            continue
        for (start, end), after in (((max(name[0], name[1] - NAME_BYTES_MAX), name[1]), AFTER_KEY), (cell, ENTRY)):
            made.add(data[start:end], start, end, exact=True)
            made.add(after, end - 1, end, exact=False)
    return made.finish()


def _named_cells(data: bytes) -> Iterator[tuple[Span, Span]]:
    """Each cell below a telling name, and the name."""
    at = 0
    while (found := _HEADER.search(data, at)) is not None:
        start, at = _line(data, found.start())
        if at - start > HEADER_BYTES_MAX:
            continue
        sign = max(_CELLS, key=data[start:at].count)
        names = _cells(data, start, at, sign)
        if len(names) < 2 or not all(_NAME.fullmatch(data, *name) for name in names):
            continue
        telling = [column for column, name in enumerate(names) if _TELLS.fullmatch(data, *name)]
        while data[at : at + 1] == b"\n":
            start, end = at + 1, _line_end(data, at + 1)
            row = _cells(data, start, end, sign)
            if len(row) == len(names):
                yield from ((names[column], row[column]) for column in telling)
            elif data[start:end].strip(b" -+=:|\r"):
                break  # the table ends; a line below the names has only signs
            at = end


def _line(data: bytes, at: int) -> Span:
    """The line at a position, within its entry. Of a long one only a part, which is no line of names."""
    first = max(0, at - HEADER_BYTES_MAX - 1)
    return max(first, *(data.rfind(each, first, at) + 1 for each in (b"\n", ENTRY, AFTER_KEY))), _line_end(data, at)


def _line_end(data: bytes, at: int) -> int:
    end = _LINE_END.search(data, at)
    return len(data) if end is None else end.start()


def _cells(data: bytes, start: int, end: int, sign: bytes) -> list[Span]:
    """The cells of a line, without the spaces and quotes around them."""
    cells = []
    for found in _CELLS[sign].finditer(data[start:end]):
        left = len(found[1]) - len(found[1].lstrip(_AROUND))
        cells.append((start + found.start(1) + left, start + found.start(1) + max(left, len(found[1].rstrip(_AROUND)))))
    if sign == b"|" and data[start:end].strip()[:1] == b"|":
        return cells[1:-1]  # bars also stand before and after the cells
    return cells
