r"""Hide what programs print before each line of a text, so that the readers of tables and lists need not know it. Pure.

    >>> blank_margins(b"u.csv:1:id,password\nu.csv:2:7,tiger")
    b'        id,password\n        7,tiger'

A margin is replaced by as many spaces as it has bytes, so a span in the result is also a span in the original text.
What looks like a margin may be content, such as a number in a table's first column. A reader that must not miss
anything therefore reads both texts.
"""

from __future__ import annotations

import re
from typing import Final

_MARGINS: Final = {
    "grep -Hn, and its lines of context": rb"[\w./@-]{0,200}[./][\w-]{1,40}(?::[0-9]{1,7}:|-[0-9]{1,7}-)",
    "grep -H": rb"[\w./@-]{1,200}\.[a-z]{2,4}:",
    "the time in a log": rb"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:.]{8,18}Z ",
    "grep -n, cat -n, and Claude Code's Read": rb" {0,8}[0-9]{1,7}(?:[:\t]|%b)" % "→".encode(),
    "docker compose": rb"[a-z][\w.-]{0,60}[-_][0-9]{1,3} {2,40}\| ",
    "an added line of a diff": rb"\+(?![-+=])",
}
"""The keys only document the patterns."""
_MARGIN: Final = re.compile(rb"(?:\A|(?<=[\n\x00\x01])|(?<=\": \"))(?:%b)" % b"|".join(_MARGINS.values()))
"""Matches a margin at the start of a line. If the text is a decoded string of JSON, a key precedes its first line."""


def blank_margins(data: bytes) -> bytes:
    """Return the text with spaces in place of line numbers, file names and similar prefixes."""
    return _MARGIN.sub(lambda margin: b" " * len(margin[0]), data)
