r"""Read each cell of a table in plain text together with the name of its column.

In a CSV export, `078051121` is only a number, and the header that calls it `ssn` may be thousands of lines away. This
module rewrites such cells as keys and values, so the detectors that need a key find them in every row.

    >>> [cells] = extract_table_layer(Layer(b"name,ssn\nAnn,078051121\nBob,219099998"))
    >>> cells.data
    b'ssn\x01078051121\x00ssn\x01219099998\x00'

Cells may be separated by commas, semicolons, tabs or bars. Only columns whose names suggest sensitive data are read.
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
"""How much of the end of a column's name is repeated for each cell. The limit keeps large tables scannable."""
CELL_BYTES_MIN: Final = 5

_SENSITIVE_SUFFIX: Final = (
    r"(?:ssn|social[ _]?security|tax[ _]?id|phone|mobile?|telefon|tel|fax|passw(?:or)?d|pwd|secret|token|api[ _]?key)"
    r"(?:[ _]?(?:number|no|nr))?"
)
"""Matches the end of a column name that suggests sensitive cells: `ssn`, `phone_number`, `api key`."""
_HEADER: Final = re2.compile(rf"(?i){_SENSITIVE_SUFFIX}[\"']?[ ]?[,;\t|\r\n]".encode())
"""Finds a possible header line, which is then checked in full, by a name and its delimiter: `phone,`."""
_SENSITIVE_NAME: Final = re.compile(rb"(?:.*[^A-Za-z])?" + _SENSITIVE_SUFFIX.encode(), re.IGNORECASE)
"""Matches the whole name of a sensitive column, such as `customer_phone`, but not `token_count` or `hotel`."""
_NAME: Final = re.compile(rb"[A-Za-z_\x80-\xff][\w.\x80-\xff-]{0,40}(?: [\w.\x80-\xff-]{1,20}){0,2}")
"""Matches a column name of up to three words: `Date of birth`."""
_PADDING: Final = b" \r\"'"
_LINE_END: Final = re.compile(rb"[\n\x00\x01]")
_CELL_TEMPLATE: Final = rb'(?:\A|%s)("(?:[^"]|"")*"|[^%s]*)'
"""A pattern for one cell, with or without quotes, after the delimiter that replaces `%s`."""
_CELLS: Final = {
    delimiter: re.compile(_CELL_TEMPLATE % (re.escape(delimiter), re.escape(delimiter)))
    for delimiter in (b",", b";", b"\t", b"|")
}
"""The pattern for the cells of a line, by delimiter."""


def extract_table_layer(layer: Layer) -> Iterator[Layer]:
    """Yield a layer with one entry for each cell in a sensitive column, if there are any."""
    data, child = layer.data, Layer(b"", layer, "cells")
    for (name_start, name_end), (cell_start, cell_end) in _find_sensitive_cells(data):
        if cell_end - cell_start < CELL_BYTES_MIN:
            continue
        key_start = max(name_start, name_end - NAME_BYTES_MAX)
        child.add(data[key_start:name_end], key_start, name_end, exact=True)
        child.add(KEY_SEPARATOR, name_end - 1, name_end, exact=False)
        child.add(data[cell_start:cell_end], cell_start, cell_end, exact=True)
        child.add(ENTRY_SEPARATOR, cell_end - 1, cell_end, exact=False)
    return child.finish()


def _find_sensitive_cells(data: bytes) -> Iterator[tuple[Span, Span]]:
    """Yield the spans (column name, cell) for each cell in a sensitive column."""
    position = 0
    while (match := _HEADER.search(data, position)) is not None:
        start, position = _find_line(data, match.start())
        if position - start > HEADER_BYTES_MAX:
            continue
        delimiter = max(_CELLS, key=data[start:position].count)  # the most frequent delimiter in the header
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
    """Return the span of the line at a position, within its entry.

    The search for the start of the line stops as soon as the line is known to be too long for a header.
    """
    start = max(0, position - HEADER_BYTES_MAX - 1)
    for separator in (b"\n", ENTRY_SEPARATOR, KEY_SEPARATOR):
        start = max(start, data.rfind(separator, start, position) + 1)
    return start, _find_line_end(data, position)


def _find_line_end(data: bytes, position: int) -> int:
    end = _LINE_END.search(data, position)
    return len(data) if end is None else end.start()


def _split_cells(data: bytes, start: int, end: int, delimiter: bytes) -> list[Span]:
    """Return the spans of a line's cells, without the spaces and quotes around them."""
    cells = []
    for match in _CELLS[delimiter].finditer(data[start:end]):
        cell = match[1]
        leading_padding = len(cell) - len(cell.lstrip(_PADDING))
        content_start = start + match.start(1) + leading_padding
        cells.append((content_start, content_start + len(cell.strip(_PADDING))))
    if delimiter == b"|" and data[start:end].strip()[:1] == b"|":
        return cells[1:-1]  # bars also stand before and after the cells
    return cells
