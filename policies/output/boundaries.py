"""Check whether a number continues before or after a match, so that the match is only part of something longer."""

from __future__ import annotations

from typing import Final

DIGITS: Final = frozenset(b"0123456789")
WORD: Final = frozenset(b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_")


def is_continuation(preceding: bytes) -> bool:
    """Check whether the two bytes before a match are a digit and a dot, dash or slash: `3.4111...`, `12/536...`."""
    return len(preceding) == 2 and preceding[1] in b".-/" and preceding[0] in DIGITS


def is_number_end(text: bytes, end: int) -> bool:
    """Whether no word and no other group is joined to the end of a number. After a comma there is another column."""
    return end >= len(text) or not (text[end] in WORD or (text[end] in b"-/." and text[end + 1 : end + 2].isdigit()))
