"""Find the end of a line, and check whether a matched number is only a part of something longer.

Without the latter, review would damage harmless output, for example by redacting the decimal places of
`3.4111111111111111` as a card number.

    >>> is_continuation(b"3.")
    True
    >>> is_number_end(b"555-0123-77", 8), is_number_end(b"555-0123,77", 8)
    (False, True)
"""

from __future__ import annotations

import re
from typing import Final

DIGITS: Final = frozenset(b"0123456789")
WORD: Final = frozenset(b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_")
_LINE_END: Final = re.compile(rb"[\n\x00\x01]")


def find_line_end(data: bytes, position: int) -> int:
    """Return where the line at a position of the scan text ends. It also ends with its key or its entry."""
    end = _LINE_END.search(data, position)
    return len(data) if end is None else end.start()


def is_continuation(preceding: bytes) -> bool:
    """Check whether the two bytes before a match are a digit and a dot, dash or slash: `3.4111...`, `12/536...`."""
    return len(preceding) == 2 and preceding[1] in b".-/" and preceding[0] in DIGITS


def is_number_end(text: bytes, end: int) -> bool:
    """Check that no word and no further group of digits is joined to the number that ends at ``end``.

    A comma does not join groups, because it separates the columns of a CSV file.
    """
    if end >= len(text):
        return True
    if text[end] in WORD:
        return False
    has_another_group = text[end] in b"-/." and text[end + 1 : end + 2].isdigit()
    return not has_another_group
