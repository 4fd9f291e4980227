"""Find the last lines of a private key whose BEGIN line is missing. Pure.

The detector for private keys looks for the BEGIN line. An agent that runs `tail server.key`, or reads the file from
an offset, would get the rest of the key without that line. This module works upwards from the END line instead.

    >>> find_key_lines([b"Qw==", b"  q1Zr7LmVx9TbK2wYh5NcR8dFj3GsP6uAe4XoB0iM", b"$ tail server.key"])
    [(0, 4), (2, 42)]
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

import re2

from sluicegate.policies.output.secret_validators import Span, is_random

KEY_END: Final = re2.compile(rb"---- ?END [A-Z0-9 ]{0,30}PRIVATE KEY")
"""Matches the last line of a private key: `-----END RSA PRIVATE KEY-----`."""
FULL_LINE_CHARS_MIN: Final = 40
SHORT_LINES_MAX: Final = 2
"""How many short lines may end a key: its last line and, in PGP, the checksum after that line."""

_LINE_REVERSED: Final = re.compile(rb"(?:[\s+,\\]*+[\"'])?(?:n\\+(?:r\\+)?)?\s*+([A-Za-z0-9+/=]++)")
r"""Matches the base64 at the end of a reversed line, also if the line is a string in a program.

The line is read backwards so that anything, such as a line number, may precede the base64. For the line
`12: "Qw==\n" +`, group 1 is `==wQ`.
"""


def find_key_lines(lines_above: Iterable[bytes]) -> list[Span]:
    """Return the span of the key material within each line of a key.

    ``lines_above`` are the lines above an END line, the nearest first. The result has the same order, and stops at the
    first line that is not part of the key. It is empty if none of the lines looks random.
    """
    spans: list[Span] = []
    has_random_line = False
    for line in lines_above:
        match = _LINE_REVERSED.match(line[::-1])
        if match is None or b"PRIVATE KEY" in line:
            break
        # The offsets of the match count from the end of the line.
        start, end = len(line) - match.end(1), len(line) - match.start(1)
        is_random_line = is_random(line[start:end])
        is_full_line = end - start >= FULL_LINE_CHARS_MIN
        may_be_short = not has_random_line and len(spans) < SHORT_LINES_MAX
        if not (is_random_line or is_full_line or may_be_short):
            break
        has_random_line = has_random_line or is_random_line
        spans.append((start, end))
    return spans if has_random_line else []
