"""Recover the original bytes from the output of `xxd`, `hexdump` and `od`. Pure.

An agent that cannot read a key with `cat` might try `xxd` next. No detector matches the dump, but a model can decode
it. The scan therefore decodes each dump and searches the result. If it finds a secret, the whole dump is redacted.

    >>> list(find_hex_dumps(b"00000000: 7061 7373 776f 7264 3d68 756e 7465 7232  password=hunter2"))
    [(0, 67, b'password=hunter2')]
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import re2

_MARGIN: Final = rb"(?: *[0-9]+\t|[^\s\x00\x01]+[:-])?"
r"""Matches what another tool may print before a line: a line number (`  12\t`) or a file name (`dump.txt:`)."""
_OFFSET: Final = rb"[0-9a-f]{6,8}(?:: |  ?)"
"""Matches the offset at the start of a line: `00000010: `."""
_CELLS: Final = rb"(?:[0-9a-f]{4}(?: [0-9a-f]{4}){0,15}(?: [0-9a-f]{2})?|[0-9a-f]{2}(?:  ?[0-9a-f]{2}){0,31})"
"""Matches the cells of one line, with two bytes or one byte in each cell: `7061 7373`, `70 61 73`."""
_FIRST_CELLS: Final = rb"(?:[0-9a-f]{4}(?: [0-9a-f]{4}){7}|[0-9a-f]{2}(?:  ?[0-9a-f]{2}){15})"
"""Matches the cells of a full line of 16 bytes. A dump must start with such a line."""
_REST: Final = rb"[^\n\x00]*"
_DUMP: Final = re2.compile(
    rb"(?i)\b%b%b%b(?:\n(?:\*\r?\n)?%b%b[0-9a-f]{2}%b)*|(?: [0-9a-f]{2}){16}(?:\r?\n(?:\*\r?\n)?(?: [0-9a-f]{2})+)+"
    % (_OFFSET, _FIRST_CELLS, _REST, _MARGIN, _OFFSET, _REST)
)
"""Matches a whole dump: lines that have an offset, cells and optionally a column of characters, or the lines of
`od -An -tx1`, which have only cells.

A line with only an asterisk stands for repeated lines.
"""
_PLAIN_DUMP: Final = re2.compile(rb"\b(?:[0-9a-f]{60}\r?\n)+(?:[0-9a-f]{2})+\b")
"""Matches the output of `xxd -p`: lines of 60 hex digits, and a last line that may be shorter."""
_LINE: Final = re.compile(rb"(?i)(?:%b(?P<offset>%b)| )(?P<cells>%b)(?![0-9a-f])" % (_MARGIN, _OFFSET, _CELLS))
"""Matches the offset and the cells of one line of such a dump: `00000010: 7061 7373`."""
_CHARACTER: Final = rb"(?:   [ -~]|  \\[0abfnrtv]| [0-3][0-7]{2})"
r"""Matches a cell of four columns with a character, an escape or an octal number: `   p`, `  \n`, ` 303`."""
_CHARACTER_DUMP: Final = re2.compile(
    rb"(?:\b[0-9a-f]{7})?%b{16}(?:\r?\n(?:\*\r?\n)?(?:%b[0-9a-f]{7})?%b+)+" % (_CHARACTER, _MARGIN, _CHARACTER)
)
"""Matches the output of `od -c`, `od -b` and `hexdump -c`."""
_CHARACTER_LINE: Final = re.compile(rb"(?:%b[0-9a-f]{7})?(%b+)" % (_MARGIN, _CHARACTER))
"""Matches one line of such a dump: `0000020   p   a   s   s`. Group 1 has the cells."""
_ESCAPED_BYTES: Final = dict(zip(b"0abfnrtv", b"\0\a\b\f\n\r\t\v", strict=True))
_WORD_DUMP: Final = re2.compile(
    rb"\b[0-7]{7}(?:(?: [01][0-7]{5}){8}|(?: [0-9a-f]{8}){4})(?:\r?\n(?:\*\r?\n)?[0-7]{7}(?: [0-9a-f]{6,8})+)+"
)
"""Matches the output of `od` without options, and of `od -tx4`."""
_WORD: Final = re.compile(rb" (?:([0-9a-f]{8})|([01][0-7]{5}))\b")
"""Matches a cell of four bytes in hex (` 73736170`, group 1) or of two bytes in octal (` 060560`, group 2)."""
_ARRAY: Final = re2.compile(
    rb"(?:unsigned char \w+\[\] = \{\r?\n  0x[0-9a-f]{2}|0x[2-7][0-9a-f](?:, 0x[2-7][0-9a-f]){5})"
    rb"(?:,(?: |\r?\n  )0x[0-9a-f]{2}){10,}"
)
"""Matches the C array that `xxd -i` prints.

Programs contain many similar tables, so an array without its declaration counts only if its first bytes are text.
"""
_ARRAY_CELL: Final = re.compile(rb"\b0x([0-9a-f]{2})\b")
"""Matches one byte of that array: `0x70`."""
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
        decoded = bytes(_decode_character(cells[offset : offset + 4]) for offset in range(0, len(cells), 4))
        yield (*match.span(), decoded)
    for match in _WORD_DUMP.finditer(data):
        yield (*match.span(), b"".join(map(_decode_word, _WORD.finditer(match[0]))))
    for match in _ARRAY.finditer(data):
        yield (*match.span(), bytes.fromhex(b"".join(_ARRAY_CELL.findall(match[0])).decode()))


def _decode_character(cell: bytes) -> int:
    """Return the byte in a cell of `od -c`. The padding tells a character from an escape and an octal number."""
    if cell.startswith(b"   "):
        return cell[3]
    if cell.startswith(b"  "):
        return _ESCAPED_BYTES[cell[3]]
    return int(cell, 8)


def _decode_word(word: re.Match[bytes]) -> bytes:
    """Return the bytes in a cell that `_WORD` matched. `od` prints them as a little-endian number."""
    hex_digits, octal_digits = word.groups()
    if hex_digits:
        return bytes.fromhex(hex_digits.decode())[::-1]
    return int(octal_digits, 8).to_bytes(2, "little")


def _decode_line(line: re.Match[bytes]) -> bytes:
    """Return the bytes in a line that `_LINE` matched."""
    offset, text = line["offset"], line["cells"]
    is_xxd = offset is not None and b":" in offset  # only `xxd` prints a colon after the offset
    if is_xxd:
        # Two spaces start the column of characters, whose first characters may look like another cell.
        text = text.partition(b"  ")[0]
    cells = [bytes.fromhex(cell) for cell in text.decode().split()]
    if is_xxd or offset is None:
        return b"".join(cells)
    # `od -x` and `hexdump` without options print little-endian words.
    return b"".join(cell[::-1] for cell in cells)
