"""Decide whether a finding is only a value that the reader may see, such as their own address. Pure.

A letter may contain the company's contact details and the recipient's own name, address and date of birth. The letter
rarely spells them as the database does, so the comparison ignores formatting:

    >>> known = ["Ann Lee", "+44 7700 900123", "1980-05-03"]
    >>> is_known_value("phone", "07700 900123", known), is_known_value("birth_date", "May 3, 1980", known)
    (True, True)
    >>> is_known_value("name", "Bob Lee", known)
    False

Only the classes in `_COMPARISONS` can be known. A card, a bank account, an identity document or a credential is a
finding even in a letter to its owner.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Sequence
from functools import cache
from typing import Final

from sluicegate.policies.output.label_table import load_label_table
from sluicegate.policies.parsing.work import spend

VALUE_CHARS_MAX: Final = 320
"""A longer finding is never known, and a longer known value is ignored."""
PHONE_DIGITS_MIN: Final = 7
"""A shorter number must be equal to a known number, because it could be the end of many."""
CALLING_CODE_DIGITS_MAX: Final = 3

Words = tuple[str, ...]

_WORD: Final = re.compile(r"\d+|[\u2e80-\ud7af]|(?:[^\W\d_\u2e80-\ud7af]|[\u0900-\u0963])+")
"""Matches a number, a word, or one character of Chinese, Japanese or Korean, where spaces are optional."""
_PHONE: Final = re.compile(r"(?:tel:)?[\d\s()+./\u2010-\u2015-]+")
_TIME_OF_DAY: Final = re.compile(r"[T ]\d\d:\d\d[\d:.+Z -]*\Z")
_TITLES: Final = frozenset("mr mrs ms miss mx dr prof herr frau mme sr sra".split())
_POSSESSIVE: Final = re.compile(r"['\u2019]s\Z")
_ABBREVIATIONS: Final = dict(
    pair.split("=")
    for pair in "st=street rd=road ave=avenue dr=drive ln=lane blvd=boulevard ct=court pl=place sq=square ste=suite "
    "apt=apartment n=north e=east s=south w=west".split()
)


def is_known_value(class_name: str, found_text: str, known: Sequence[str]) -> bool:
    """Return whether a finding is one of the ``known`` values, or a part of one.

    ``class_name`` is the class of the finding. The result can be true only for `email`, `phone`, `birth_date`,
    `address`, `name` and `person`. ``found_text`` is the text that the finding covers. ``known`` has values of any
    class in any order; a name or an address may be split into several values. Raises OverBudget.
    """
    compare = _COMPARISONS.get(class_name)
    if compare is None or len(found_text) > VALUE_CHARS_MAX:
        return False
    values = [value.strip() for value in known if len(value) <= VALUE_CHARS_MAX]
    spend(20 + len(found_text) + sum(10 + len(value) for value in values))
    return compare(found_text.strip(), values)


def _split_words(text: str) -> Words:
    """Split a text into words and numbers, without case, punctuation and the accents of Latin letters."""
    letters = (char for char in unicodedata.normalize("NFKD", text.casefold()) if not "\u0300" <= char <= "\u036f")
    return tuple(_WORD.findall(unicodedata.normalize("NFC", "".join(letters))))


def _is_known_email(found: str, known: list[str]) -> bool:
    return "@" in found and any(found.casefold() == value.casefold().removeprefix("mailto:") for value in known)


def _is_known_phone(found: str, known: list[str]) -> bool:
    if not _PHONE.fullmatch(found):
        return False
    number = _parse_phone(found)
    for value in filter(_PHONE.fullmatch, known):
        (short, short_has_code), (long, _) = sorted([number, _parse_phone(value)], key=lambda pair: len(pair[0]))
        if short and short == long:
            return True
        may_lack_code = not short_has_code and len(short) >= PHONE_DIGITS_MIN
        if may_lack_code and long.endswith(short) and len(long) - len(short) <= CALLING_CODE_DIGITS_MAX:
            return True
    return False


def _parse_phone(text: str) -> tuple[str, bool]:
    """Return the digits without leading zeros, and whether they are known to start with a country's calling code."""
    digits = "".join(str(int(char)) for char in text.replace("(0)", "") if char.isdecimal())
    return digits.lstrip("0"), "+" in text or digits.startswith("00")


def _is_known_date(found: str, known: list[str]) -> bool:
    dates = _read_dates(found)
    return any(not dates.isdisjoint(_read_dates(value)) for value in known)


def _read_dates(text: str) -> set[tuple[int, int, int]]:
    """Return each (year, month, day) that a text can mean. `03/05/1980` has two meanings, and most texts have none."""
    words = _split_words(_TIME_OF_DAY.sub("", text))
    numbers = [word for word in words if word.isdecimal()]
    months = [month for word in words for month in _index_months().get(word, ())]
    if len(numbers) == 1 and len(numbers[0]) == 8:  # 19800503
        numbers = [numbers[0][:4], numbers[0][4:6], numbers[0][6:]]
    if len(numbers) != (2 if months else 3):
        return set()
    starts_with_year = len(numbers[0]) == 4
    year = numbers.pop(0 if starts_with_year else -1)
    years = [int(year)] if len(year) == 4 else [1900 + int(year), 2000 + int(year)]
    first, last = int(numbers[0]), int(numbers[-1])
    orders = [(month, last) for month in months] or [(first, last)]
    if not months and not starts_with_year:
        orders.append((last, first))
    return {(year, month, day) for year in years for month, day in orders if 1 <= month <= 12 and 1 <= day <= 31}


@cache
def _index_months() -> dict[str, list[int]]:
    """Return the numbers of the months that each name or abbreviation can mean."""
    months: dict[str, list[int]] = {}
    for name, number in load_label_table().list_months():
        months.setdefault("".join(_split_words(name)), []).append(number)
    return months


def _is_known_name(found: str, known: list[str]) -> bool:
    """Accept words of one known name, or whole known values such as a first name and a last name."""
    words = set(_split_words(_POSSESSIVE.sub("", found))) - _TITLES
    # An address or an e-mail address also has words that could be somebody's name.
    names = [set(_split_words(value)) for value in known if not re.search(r"[\d@]", value)]
    covered = set[str]().union(*(name for name in names if name <= words))
    return bool(words) and (words == covered or any(words <= name for name in names))


def _is_known_address(found: str, known: list[str]) -> bool:
    """Accept an address that consists only of known parts, such as a street, a city and a postcode.

    A part is a known value, or its text between commas. Only the first part may lack its beginning. Otherwise the
    number of the recipient's flat and the name of their street would together exempt a neighbour's house.
    """
    words = _split_address(found)
    values = [value for value in known if "@" not in value]
    parts = {_split_address(part) for value in values for part in re.split(r"[,\n]", value)}
    spend(len(words) * sum(map(len, parts)))
    reached = {0}  # the numbers of leading words that known parts cover
    for part in parts:
        for skipped in range(len(part)):
            # A number belongs to the words before it, as in `Suite 491`, so it cannot start another address.
            common = _count_common(words, part[skipped:])
            if not skipped or not part[skipped].isdecimal() or common == len(words):
                reached.add(common)
    for position in range(1, len(words)):
        if position in reached:
            reached.update(position + _count_common(words[position:], part) for part in parts)
    return bool(words) and len(words) in reached


def _split_address(text: str) -> Words:
    return tuple(_ABBREVIATIONS.get(word, word) for word in _split_words(text))


def _count_common(words: Words, part: Words) -> int:
    """Return the length of the shorter sequence if the longer one starts with it, and otherwise 0."""
    length = min(len(words), len(part))
    return length if words[:length] == part[:length] else 0


_COMPARISONS: Final[dict[str, Callable[[str, list[str]], bool]]] = {
    "email": _is_known_email,
    "phone": _is_known_phone,
    "birth_date": _is_known_date,
    "address": _is_known_address,
    "name": _is_known_name,
    "person": _is_known_name,
}
