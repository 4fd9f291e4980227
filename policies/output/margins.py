r"""Hide what programs print before each line of a text, so that the readers of tables and lists need not know it. Pure.

    >>> blank_margins(b"u.csv:1:id,password\nu.csv:2:7,tiger")
    b'        id,password\n        7,tiger'

The margins of a few tools are known by their form. Every logger has another one, so a margin is also inferred: it is
what a line with the word "password" shares with the start of the next line, apart from numbers, ids and levels.

    >>> blank_margins(b"seed[9]: id,password\nseed[12]: 7,tiger")
    b'         id,password\n          7,tiger'

A margin is replaced by as many spaces as it has bytes, so a span in the result is also a span in the original text.
What looks like a margin may be content, such as a number in a table's first column. A reader that must not miss
anything therefore reads both texts.
"""

from __future__ import annotations

import re
from itertools import takewhile
from typing import Final

import re2

from sluicegate.policies.output.boundaries import find_line_end

MARGIN_BYTES_MAX: Final = 200
LINE_BYTES_MAX: Final = 2000
"""No margin is inferred from a line that has more bytes before the word "password"."""

_KNOWN_MARGINS: Final = {
    "grep -Hn, and its lines of context": rb"[\w./@-]{0,200}[./][\w-]{1,40}(?::[0-9]{1,7}:|-[0-9]{1,7}-)",
    "grep -H": rb"[\w./@-]{1,200}\.[a-z]{2,4}:",
    "grep -n, cat -n, and Claude Code's Read": rb" {0,8}[0-9]{1,7}(?:[:\t]|%b)" % "→".encode(),
    "docker compose": rb"[a-z][\w.-]{0,60}[-_][0-9]{1,3} {2,40}\| ",
    "an added line of a diff": rb"\+(?![-+=])",
}
"""The keys only document the patterns."""
_LINE_START: Final = rb"(?:\A|(?<=[\n\x00\x01])|(?<=\": \"))"
"""If the text is a decoded string of JSON, a key precedes its first line."""
_KNOWN_MARGIN: Final = re.compile(rb"%b(?:%b)" % (_LINE_START, b"|".join(_KNOWN_MARGINS.values())))
_BEFORE_LINE: Final = re.compile(rb"(?s).*(?:[\n\x00\x01]|\": \")")
_PASSWORD: Final = re2.compile(rb"(?i)passw(?:or)?d")
_PIECE: Final = re.compile(rb"([0-9a-f]{8,40}\b|[0-9]+|DEBUG|INFO|WARN(?:ING)?|ERROR)|( +)|[A-Za-z]+|[^\n\x00]")
"""Matches a number, an id or a log's level (group 1), a gap (group 2), a word or one other byte."""
_LIKE_A_MARGIN: Final = re.compile(rb"(?=.*[0-9:]).*(?:[0-9Z:)\]>]| -)[ \t]")
"""Matches the part of a shared start that ends as margins do. What follows it, such as a bar, belongs to a table."""


def blank_margins(data: bytes) -> bytes:
    """Return the text with spaces in place of line numbers, file names and the prefixes of logs."""
    data = _KNOWN_MARGIN.sub(lambda margin: b" " * len(margin[0]), data)
    blanked, position = bytearray(data), 0
    while word := _PASSWORD.search(data, position):
        window_start = max(position, word.start() - LINE_BYTES_MAX)
        before_line = _BEFORE_LINE.match(data, window_start, word.start())
        start = before_line.end() if before_line else window_start
        position = find_line_end(data, word.end())
        shape = _infer_margin(data, start, word.start(), position + 1)
        while shape and (margin_end := _match_shape(data, start, shape)):
            blanked[start:margin_end] = b" " * (margin_end - start)
            position = find_line_end(data, margin_end)
            start = position + 1
    return bytes(blanked)


def _infer_margin(data: bytes, start: int, word_start: int, next_start: int) -> list[bytes]:
    """Return the shape of the margin that the line at ``start`` shares with the next line. It is empty without one."""
    pieces = _PIECE.finditer(data, start, min(word_start, start + MARGIN_BYTES_MAX))
    pairs = zip(pieces, _PIECE.finditer(data, next_start, next_start + MARGIN_BYTES_MAX), strict=False)
    shared = [own for own, _ in takewhile(lambda pair: _to_shape(pair[0]) == _to_shape(pair[1]), pairs)]
    margin = _LIKE_A_MARGIN.match(data, start, shared[-1].end()) if shared else None
    return [_to_shape(piece) for piece in shared if margin and piece.start() < margin.end()]


def _match_shape(data: bytes, start: int, shape: list[bytes]) -> int | None:
    """Return where the margin of this shape ends, or None if the line at ``start`` does not have it."""
    for expected in shape:
        piece = _PIECE.match(data, start)
        if piece is None or _to_shape(piece) != expected:
            return None
        start = piece.end()
    return start


def _to_shape(piece: re.Match[bytes]) -> bytes:
    """Return a piece in a form in which all numbers, ids and levels are equal, and so are all gaps."""
    if piece[1]:
        return b"0"
    return b" " if piece[2] else piece[0]
