"""Check whether a matched number is only a part of something longer.

Without these checks, review would damage harmless output, for example by redacting the decimal places of
`3.4111111111111111` as a card number.

    >>> is_continuation(b"3.")
    True
    >>> is_number_end(b"555-0123-77", 8), is_number_end(b"555-0123,77", 8)
    (False, True)
"""

from __future__ import annotations

from typing import Final

DIGITS: Final = frozenset(b"0123456789")
WORD: Final = frozenset(b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_")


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
