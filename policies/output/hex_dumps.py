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
_CHARACTER: Final = rb"(?:   [ -~]|  \\[0abfnrtv]| [0-3][0-7]{2})"
_CHARACTER_DUMP: Final = re2.compile(
    rb"(?:\b[0-9a-f]{7})?%b{16}(?:\r?\n(?:\*\r?\n)?(?:%b[0-9a-f]{7})?%b+)+" % (_CHARACTER, _MARGIN, _CHARACTER)
)
"""The output of `od -c`, `od -b` and `hexdump -c`."""
_CHARACTER_LINE: Final = re.compile(rb"(?:%b[0-9a-f]{7})?(%b+)" % (_MARGIN, _CHARACTER))
_ESCAPED_BYTES: Final = dict(zip(b"0abfnrtv", b"\0\a\b\f\n\r\t\v", strict=True))
_WORD_DUMP: Final = re2.compile(
    rb"\b[0-7]{7}(?:(?: [01][0-7]{5}){8}|(?: [0-9a-f]{8}){4})(?:\r?\n(?:\*\r?\n)?[0-7]{7}(?: [0-9a-f]{6,8})+)+"
)
"""The output of `od` without options, and of `od -tx4`."""
_WORD: Final = re.compile(rb" (?:([0-9a-f]{8})|([01][0-7]{5}))\b")
_ARRAY: Final = re2.compile(
    rb"(?:unsigned char \w+\[\] = \{\r?\n  0x[0-9a-f]{2}|0x[2-7][0-9a-f](?:, 0x[2-7][0-9a-f]){5})"
    rb"(?:,(?: |\r?\n  )0x[0-9a-f]{2}){10,}"
)
"""The output of `xxd -i`. Without its declaration it must start with text, because programs have many such tables."""
_ARRAY_CELL: Final = re.compile(rb"\b0x([0-9a-f]{2})\b")
LINE_BYTES_MAX: Final = 400


def find_hex_dumps(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the start, the end and the bytes of each dump."""
    for match in _DUMP.finditer(data):
        lines = (_LINE.match(line, 0, LINE_BYTES_MAX) for line in match[0].split(b"\n"))
        yield (*match.span(), b"".join(map(_decode_line, filter(None, lines))))
    for match in _PLAIN_DUMP.finditer(data):
        yield (*match.span(), bytes.fromhex(match[0].decode()))
    for match in _CHARACTER_DUMP.finditer(data):
        lines = (_CHARACTER_LINE.match(line, 0, LINE_BYTES_MAX) for line in match[0].split(b"\n"))
        cells = b"".join(line[1] for line in lines if line)
        yield (*match.span(), bytes(_decode_character(cells[at : at + 4]) for at in range(0, len(cells), 4)))
    for match in _WORD_DUMP.finditer(data):
        yield (*match.span(), b"".join(map(_decode_word, _WORD.finditer(match[0]))))
    for match in _ARRAY.finditer(data):
        yield (*match.span(), bytes.fromhex(b"".join(_ARRAY_CELL.findall(match[0])).decode()))


def _decode_character(cell: bytes) -> int:
    if cell.startswith(b"   "):
        return cell[3]
    return _ESCAPED_BYTES[cell[3]] if cell.startswith(b"  ") else int(cell, 8)


def _decode_word(word: re.Match[bytes]) -> bytes:
    return bytes.fromhex(word[1].decode())[::-1] if word[1] else int(word[2], 8).to_bytes(2, "little")


def _decode_line(line: re.Match[bytes]) -> bytes:
    # In `xxd`, two spaces start the column of characters, which may begin like another cell.
    text = line["cells"].partition(b"  ")[0] if b":" in (line["offset"] or b"") else line["cells"]
    cells = [bytes.fromhex(cell) for cell in text.decode().split()]
    # Without options `hexdump` prints little-endian words, as `od -x` does. Only `xxd` has a colon after the offset.
    is_in_order = b":" in (line["offset"] or b":")
    return b"".join(cell if is_in_order else cell[::-1] for cell in cells)
