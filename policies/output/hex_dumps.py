"""Read the bytes back from what `xxd`, `hexdump` and `od` print. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import re2

_MARGIN: Final = rb"(?: *[0-9]+\t|[^\s\x00\x01]+[:-])?"
"""A line number, or a file name as `grep` prints it."""
_OFFSET: Final = rb"[0-9a-f]{6,8}(?:: |  ?)"
_CELLS: Final = rb"(?:[0-9a-f]{4}(?: [0-9a-f]{4}){0,15}(?: [0-9a-f]{2})?|[0-9a-f]{2}(?:  ?[0-9a-f]{2}){0,31})"
_FIRST_CELLS: Final = rb"(?:[0-9a-f]{4}(?: [0-9a-f]{4}){7}|[0-9a-f]{2}(?:  ?[0-9a-f]{2}){15})"
_REST: Final = rb"[^\n\x00]*"
_DUMP: Final = re2.compile(
    rb"(?i)\b%b%b%b(?:\n(?:\*\r?\n)?%b%b[0-9a-f]{2}%b)*|(?: [0-9a-f]{2}){16}(?:\r?\n(?:\*\r?\n)?(?: [0-9a-f]{2})+)+"
    % (_OFFSET, _FIRST_CELLS, _REST, _MARGIN, _OFFSET, _REST)
)
"""Lines with an offset, cells and perhaps a column of characters; or the lines of `od -An -tx1`."""
_PLAIN_DUMP: Final = re2.compile(rb"\b(?:[0-9a-f]{60}\r?\n)+(?:[0-9a-f]{2})+\b")
"""The output of `xxd -p`."""
_LINE: Final = re.compile(rb"(?i)(?:%b(?P<offset>%b)| )(?P<cells>%b)(?![0-9a-f])" % (_MARGIN, _OFFSET, _CELLS))
LINE_BYTES_MAX: Final = 400


def find_hex_dumps(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the start, the end and the bytes of each dump."""
    for match in _DUMP.finditer(data):
        lines = (_LINE.match(line, 0, LINE_BYTES_MAX) for line in match[0].split(b"\n"))
        yield (*match.span(), b"".join(map(_decode_line, filter(None, lines))))
    for match in _PLAIN_DUMP.finditer(data):
        yield (*match.span(), bytes.fromhex(match[0].decode()))


def _decode_line(line: re.Match[bytes]) -> bytes:
    cells = [bytes.fromhex(cell) for cell in line["cells"].decode().split()]
    # Without options `hexdump` prints little-endian words, as `od -x` does. Only `xxd` has a colon after the offset.
    is_in_order = b":" in (line["offset"] or b":")
    return b"".join(cell if is_in_order else cell[::-1] for cell in cells)
