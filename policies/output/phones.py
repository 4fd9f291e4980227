"""Validators that tell telephone numbers from dates, identifiers and other groups of digits.

A telephone number is personal data, but a pattern for it also matches much that is harmless. Each validator receives
a match and returns the span to redact, or None. In the second example, no country has the calling code 099.

    >>> phone(b"call +43 664 1234567", 5, 20)
    (5, 20)
    >>> phone(b"diff +099 12345678", 5, 18) is None
    True
"""

from __future__ import annotations

import re
from itertools import pairwise
from typing import Final

from sluicegate.policies.output.boundaries import DIGITS, WORD, is_continuation, is_number_end
from sluicegate.policies.output.secret_validators import Span

_CALLING_CODES: Final = re.compile(
    r"1|7|2[07]|3[0-469]|4[013-9]|5[1-8]|6[0-6]|8[1246]|9[0-58]|2[1234569]\d|3[578]\d|42[013]|50\d|59\d|"
    r"6[789]\d|80[08]|85\d|87[08]|88[0268]|9[679]\d"
)
"""Matches a country calling code of ITU-T E.164, such as `1`, `43` or `353`."""
_DATE_LIKE: Final = re.compile(rb"(?:19|20)[0-9]{2}[-./ ]?(?:0[1-9]|1[0-2])[-./ ]?(?:0[1-9]|[12][0-9]|3[01])\b.*")
"""Matches digits that start with a date: `2024-03-15`, `20240315 1200`."""
_GROUP: Final = re.compile(rb"[0-9]+")
_OTHER_NUMBER: Final = re.compile(
    # A US social security number, a US employer's number, a US postcode with its addition, a date with something after.
    rb"[0-9]{3}([ -])[0-9]{2}\1[0-9]{4}|0[1-6]-[0-9]{7}|[0-9]{5}-[0-9]{4}|[0-9]{2}([ -/])[0-9]{2}\2(?:19|20)[0-9]{2}.*"
)
"""Matches other numbers with similar groups: `078-05-1120`, `02134-1234`, `01/02/2024 10`."""
_GROUP_BEFORE: Final = re.compile(rb"(?:[0-9]|\b[0-9][A-Fa-f]|[A-Z]{2}[0-9]{2}[ +][A-Z]{4})[ +:]\Z|\b[0-9A-Fa-f]{2}:\Z")
"""Matches a preceding group of a longer number, a hex dump or an IBAN: `12 `, `3f:`, `GB29 NWBK `."""
_GROUP_AFTER: Final = re.compile(rb"[ :](?:[0-9]|(?:[A-Fa-f][0-9]|ff|FF)\b)")
"""Matches a following group of a longer number or a hex dump: ` 7`, `:ff`."""
BEFORE_BYTES: Final = 12
"""How many bytes before a number are searched for a preceding group."""


def phone(text: bytes, start: int, end: int) -> Span | None:
    """Accept a recognisable telephone number: `+` with an ITU-T E.164 calling code, or North American grouping."""
    before = text[max(0, start - 2) : start]
    if before and (before[-1] in WORD or before[-1] in b"-.+" or is_continuation(before)):
        return None
    if text[start] != ord("+"):
        digits = _extract_digits(text[start:end])
        if len(digits) == 11:
            digits = digits.removeprefix("1")
        return (start, end) if _is_north_american(digits) and is_number_end(text, end) else None
    # The match may include the start of another number. A bracket this late opens the area code of that number.
    late_bracket = text.find(b"(", start + 6, end)
    if late_bracket >= 0:
        end = late_bracket
    # Another number may also follow after a space, so try each possible end and accept the longest valid number.
    for stop in range(end, start + 8, -1):
        if text[stop - 1] not in DIGITS or not is_number_end(text, stop):
            continue
        digits = _extract_digits(text[start:stop])
        if not _CALLING_CODES.match(digits) or not 9 <= len(digits) <= 15 or len(set(digits)) < 3:
            continue
        if not digits.startswith("1") or _is_north_american(digits[1:]):
            return start, stop
    return None


def _extract_digits(number: bytes) -> str:
    return bytes(byte for byte in number if byte in DIGITS).decode()


def _is_north_american(digits: str) -> bool:
    """Check that area code and exchange begin with 2 to 9, and that the area code is no service code (`x11`)."""
    return len(digits) == 10 and digits[0] > "1" and digits[3] > "1" and digits[1:3] != "11"


def phone_by_word(text: bytes, start: int, end: int) -> Span | None:
    """Accept the number right after a word such as `phone`: 7 to 15 digits, but not a date, time or amount.

    Small countries have numbers of five digits. They count where the number is the whole value of such a key.
    """
    number = text[start:end]
    digits = _extract_digits(number)
    is_whole_value = text[end : end + 1] in (b"", b"\x00") and text[start - 1 : start] == b"\x01"
    digits_min = 5 if is_whole_value else 7
    if not digits_min <= len(digits) <= 15 or len(set(digits)) < 3 or _DATE_LIKE.fullmatch(number):
        return None
    return (start, end) if is_number_end(text, end) else None


def phone_at_home(text: bytes, start: int, end: int) -> Span | None:
    """Accept a number in national format that has no word such as `phone` next to it.

    Only numbers with the 0 before the area code can be told from other numbers, and only in groups: `0664 123456`,
    `(02) 1234 5678`, `01 23 45 67 89`. With the 0 they have 9 to 11 digits (ITU-T E.123, national notation).
    """
    before = text[max(0, start - BEFORE_BYTES) : start]
    if before and (before[-1] in WORD or before[-1] in b"-.+/#"):
        return None
    if is_continuation(before[-2:]) or _GROUP_BEFORE.search(before):
        return None
    groups = _GROUP.findall(text, start, end)
    if not 9 <= sum(map(len, groups)) <= 11 or _OTHER_NUMBER.fullmatch(text, start, end):
        return None
    if _is_list(groups) or len(set(b"".join(groups))) < 3:
        return None
    if _GROUP_AFTER.match(text, end) or not is_number_end(text, end):
        return None
    return start, end


def _is_list(groups: list[bytes]) -> bool:
    """Check whether the groups are separate numbers: zero-padded (`012 014 017`) or consecutive (`08 09 10 11 12`)."""
    have_same_length = len(set(map(len, groups))) == 1
    if have_same_length and all(group.startswith(b"0") for group in groups):
        return True
    return all(int(following) - int(group) == 1 for group, following in pairwise(groups))
