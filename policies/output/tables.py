"""Tables in texts (CSV, tabs, bars): a cell is read with the name of its column, as a value with its key.

So `078051121` below `ssn` is found, in every row. Only columns whose names suggest sensitive data are read.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import re2

from sluicegate.policies.output.decodings import ENTRY_SEPARATOR, KEY_SEPARATOR, Layer
from sluicegate.policies.output.secret_validators import Span

HEADER_BYTES_MAX: Final = 2000
"""A longer line is not treated as a header."""

NAME_BYTES_MAX: Final = 24
"""Of a longer name only the end is read with each cell, so that the cells stay within the limits of a scan."""
CELL_BYTES_MIN: Final = 5

_SENSITIVE_SUFFIX: Final = (
    r"(?:ssn|social[ _]?security|tax[ _]?id|phone|mobile?|telefon|tel|fax|passw(?:or)?d|pwd|secret|token|api[ _]?key)"
    r"(?:[ _]?(?:number|no|nr))?"
)
"""The ending of a column name that suggests sensitive cells. `token_count` does not match."""
_HEADER: Final = re2.compile(rf"(?i){_SENSITIVE_SUFFIX}[\"']?[ ]?[,;\t|\r\n]".encode())
"""Finds candidates for header lines, which are then checked in full."""
_SENSITIVE_NAME: Final = re.compile(rb"(?:.*[^A-Za-z])?" + _SENSITIVE_SUFFIX.encode(), re.IGNORECASE)
_NAME: Final = re.compile(rb"[A-Za-z_\x80-\xff][\w.\x80-\xff-]{0,40}(?: [\w.\x80-\xff-]{1,20}){0,2}")
"""Up to three words."""
_PADDING: Final = b" \r\"'"
_LINE_END: Final = re.compile(rb"[\n\x00\x01]")
_QUOTED: Final = rb'(?:\A|%s)("(?:[^"]|"")*"|[^%s]*)'
_CELLS: Final = {
    delimiter: re.compile(_QUOTED % (re.escape(delimiter), re.escape(delimiter)))
    for delimiter in (b",", b";", b"\t", b"|")
}
"""The pattern for the cells of a line, by delimiter."""


def extract_table_layer(layer: Layer) -> Iterator[Layer]:
    """Yield a layer of the cells in sensitive columns, if there are any."""
    data, child = layer.data, Layer(b"", layer, "cells")
    for name, cell in _find_sensitive_cells(data):
        if cell[1] - cell[0] < CELL_BYTES_MIN:
            continue
        for (start, end), separator in (
            ((max(name[0], name[1] - NAME_BYTES_MAX), name[1]), KEY_SEPARATOR),
            (cell, ENTRY_SEPARATOR),
        ):
            child.add(data[start:end], start, end, exact=True)
            child.add(separator, end - 1, end, exact=False)
    return child.finish()


def _find_sensitive_cells(data: bytes) -> Iterator[tuple[Span, Span]]:
    """Yield the spans (column name, cell) for each cell in a sensitive column."""
    position = 0
    while (match := _HEADER.search(data, position)) is not None:
        start, position = _find_line(data, match.start())
        if position - start > HEADER_BYTES_MAX:
            continue
        delimiter = max(_CELLS, key=data[start:position].count)
        names = _split_cells(data, start, position, delimiter)
        if len(names) < 2 or not all(_NAME.fullmatch(data, *name) for name in names):
            continue
        sensitive_columns = [column for column, name in enumerate(names) if _SENSITIVE_NAME.fullmatch(data, *name)]
        while data[position : position + 1] == b"\n":
            start, end = position + 1, _find_line_end(data, position + 1)
            row = _split_cells(data, start, end, delimiter)
            if len(row) == len(names):
                yield from ((names[column], row[column]) for column in sensitive_columns)
            elif data[start:end].strip(b" -+=:|\r"):
                break  # the table ends; a rule under the header has only punctuation
            position = end


def _find_line(data: bytes, position: int) -> Span:
    """Return the span of the line at a position, within its entry; of a line too long for a header, only a part."""
    first = max(0, position - HEADER_BYTES_MAX - 1)
    return max(
        first, *(data.rfind(separator, first, position) + 1 for separator in (b"\n", ENTRY_SEPARATOR, KEY_SEPARATOR))
    ), _find_line_end(data, position)


def _find_line_end(data: bytes, position: int) -> int:
    end = _LINE_END.search(data, position)
    return len(data) if end is None else end.start()


def _split_cells(data: bytes, start: int, end: int, delimiter: bytes) -> list[Span]:
    """Return the spans of a line's cells, without the spaces and quotes around them."""
    cells = []
    for match in _CELLS[delimiter].finditer(data[start:end]):
        left = len(match[1]) - len(match[1].lstrip(_PADDING))
        cells.append(
            (start + match.start(1) + left, start + match.start(1) + max(left, len(match[1].rstrip(_PADDING))))
        )
    if delimiter == b"|" and data[start:end].strip()[:1] == b"|":
        return cells[1:-1]  # bars also stand before and after the cells
    return cells
