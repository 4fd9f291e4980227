"""Find personal data and secrets by the label before them, in a field's name or in a text. Pure.

A date is harmless, unless it is called a date of birth. `policies/detectors/labels.yaml` lists such labels in many
languages, with the shapes of their values. To recognise another label, add it to that table.

    >>> list(compile_labels().find_hits(b"My date of birth is 3 May 1980, thanks."))
    [('birth_date_by_word', 'birth_date', 20, 30)]
    >>> list(compile_labels().find_fields({"homeAddress": {"zip": 10108, "country": "US"}}))
    [(('homeAddress', 'zip'), 'address_by_word', 'address')]

One automaton finds all labels. From each label the search moves forward word by word, and tries the shapes at each
word. It reads at most `WINDOW_BYTES` and takes at most `STEPS_MAX` steps, so the work is linear in the text.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Iterator
from functools import cache, lru_cache
from typing import Any, Final

import ahocorasick_rs

from sluicegate.policies.output.decodings import ENTRY_SEPARATOR, KEY_SEPARATOR
from sluicegate.policies.output.label_table import Kind, Shape, load_label_table, split_lists
from sluicegate.policies.output.naming import normalize_field_name
from sluicegate.policies.output.secret_validators import Span
from sluicegate.policies.output.validators import VALIDATORS
from sluicegate.policies.parsing.work import spend, uncounted

WINDOW_BYTES: Final = 400
"""How much text after a label is read."""
BEFORE_BYTES: Final = 32
"""How much text before a label is read for the word that precedes it."""
STEPS_MAX: Final = 16
"""How many words, including links, may stand between a label and its value."""
NAME_CHARS_MAX: Final = 64
"""Only this much of the end of a field's name is searched for a label."""
SCANNED_NUMBER_MIN: Final = 1_000_000
"""Smaller numbers are not in the scan text, so `find_fields` checks them."""

Path = tuple[str | int, ...]

_UNSPACED: Final = "\u0e00-\u0e7f\u2e80-\ud7af"
"""Thai, Chinese, Japanese and Korean, where no space marks the end of a word."""
_LETTER: Final = r"(?:[^\W\d_]|[\u0900-\u0963])"
"""Matches a letter. Python does not count the vowel signs of Devanagari as letters."""
_SPACED_LETTER: Final = rf"(?:[^\W\d_{_UNSPACED}]|[\u0900-\u0963])"
_NUMBER_END: Final = r"(?![0-9A-Za-z_%]|[-/.,][0-9])"
_INSIDE_WORD: Final = re.compile(rf"(?<={_SPACED_LETTER})(?!(?<=[a-z])[A-Z]|(?<=[A-Z])[A-Z][a-z]){_SPACED_LETTER}")
"""Matches between two letters of one word. In `homeAddress` and `IPAddress`, a new word starts at the last capital."""
_WORD_REVERSED: Final = re.compile(rf"([ _-]?)((?:[a-z0-9]+[A-Z]?|{_LETTER}+)?)")
"""Matches the separator (group 1) and the word (group 2) before a label, in the reversed text."""
_ENDING: Final = re.compile(rf"(?:(?![A-Z][a-z]){_SPACED_LETTER}){{0,6}}")
"""Matches the grammatical ending of a label with a `*`."""
_PUNCTUATION: Final = re.compile(
    r"""(?:</?[A-Za-z][^<>]{0,120}>|\\[nrt]|[0-9]{1,2}(?=["']?[:=\x01])|"""
    r"""\((?![0-9]{1,5}\))|/(?=[A-Za-z]{2,12}\b)|[^\w(/+&$%!;{}\u0900-\u0963]|_)*"""
)
"""Matches what separates words: HTML tags, the number in `Key 1:`, and signs that start no value and end no statement.

A bracket around an area code belongs to the value.
"""
_BREAK: Final = re.compile(r"[\n?]|\\n|\.\s")
_STATEMENT: Final = re.compile(r"[:=\x01\uff1a]")
_WORD: Final = re.compile(rf"[{_UNSPACED}]|{_LETTER}(?:[^\W_{_UNSPACED}]|[\u0900-\u0963'\u2019])*")
_DIGIT: Final = re.compile(r"[0-9]")
_DIGIT_IN_ENTRY: Final = re.compile(rb"[^0-9\x00]*+[0-9]")
_REST_OF_VALUE: Final = re.compile(rb"[\w+/.~=-]*")
_REST_OF_KEY: Final = re.compile(rb"[^\x00\x01]{0,%d}+\x01" % WINDOW_BYTES)
_REST_OF_NAME: Final = re.compile(r"(?i)s?[ _-]?(?:number|no|nr|[0-9])?")


class _CompiledShape:
    def __init__(self, shape: Shape, month: str) -> None:
        source = shape.pattern.replace("{letter}", _LETTER).replace("{end}", _NUMBER_END).replace("{month}", month)
        self.pattern = re.compile(source, re.IGNORECASE | re.VERBOSE | re.DOTALL)
        self.unless = re.compile(shape.unless) if shape.unless else None
        self.validator = VALIDATORS[shape.validator] if shape.validator else None
        self.words, self.stated = shape.words, shape.stated

    def match(self, data: bytes, offset: int, window: str, position: int) -> Span | None:
        """Return the span in ``data`` of a value at a position of ``window``, which is the text from ``offset`` on."""
        match = self.pattern.match(window, position)
        if match is None or (self.unless is not None and self.unless.search(match[0])):
            return None
        start = offset + len(_encode(window[:position]))
        end = start + len(_encode(match[0]))
        if self.validator is None:
            return start, end
        spend(60 + end - start)
        span = self.validator(data, start, end)
        if span is not None and span[1] >= offset + WINDOW_BYTES - 1:  # a long token continues after the window
            return span[0], _skip(_REST_OF_VALUE, data, span[1])
        return span


class _CompiledKind:
    def __init__(self, kind: Kind, month: str) -> None:
        self.id, self.klass, self.ends_longer_name = kind.id, kind.klass, kind.ends_longer_name
        self.shapes = [_CompiledShape(shape, month) for shape in kind.shapes]
        self.words_max = max(shape.words for shape in kind.shapes)
        self.except_after = frozenset(split_lists([kind.except_after]))
        self.parts = frozenset(normalize_field_name(part.replace(" ", "")) for part in split_lists([kind.parts]))


class Labels:
    """The compiled table, made by `compile_labels`. Threads may share it."""

    def __init__(self) -> None:
        table = load_label_table()
        month = _join_longest_first(name for name, _ in table.list_months())
        links = _join_longest_first(split_lists(table.links.values()))
        self._link = re.compile(rf"(?i:{links})(?!{_INSIDE_WORD.pattern})")
        by_spelling: dict[bytes, dict[tuple[_CompiledKind, bool, bool], None]] = {}
        for kind in table.kinds:
            compiled = _CompiledKind(kind, month)
            for label in kind.list_labels():
                for spelling in _spell(label.strip("*")):
                    by_spelling.setdefault(spelling, {})[compiled, label[0] == "*", label[-1] == "*"] = None
        self._meanings = list(by_spelling.values())
        self._automaton = ahocorasick_rs.BytesAhoCorasick(list(by_spelling))
        self._find_name_kinds = lru_cache(maxsize=4096)(self._find_name_kinds_uncached)

    def find_hits(self, data: bytes, allowed: frozenset[str] = frozenset()) -> Iterator[tuple[str, str, int, int]]:
        """Yield the detector, the class and the span in bytes of each labelled value in a scan text.

        Of a class in ``allowed``, only the first value and those inside keys are reported. Raises OverBudget.
        """
        allowed_found: set[str] = set()
        found_to: dict[_CompiledKind, int] = {}
        for index, start, end in self._automaton.find_matches_as_indexes(data.lower(), overlapping=True):
            spend(3)
            if not _DIGIT_IN_ENTRY.match(data, end, end + WINDOW_BYTES):
                continue  # every shape has a digit
            for kind, label_end in self._confirm_label(data, index, start, end):
                if end <= found_to.get(kind, 0):
                    continue
                is_needless = kind.klass in allowed_found and not _REST_OF_KEY.match(data, end + 1)
                if not is_needless and (span := self._find_value(kind, data, label_end)) is not None:
                    found_to[kind] = span[1]
                    allowed_found |= allowed & {kind.klass}
                    yield kind.id, kind.klass, *span

    def _confirm_label(self, data: bytes, index: int, start: int, end: int) -> Iterator[tuple[_CompiledKind, int]]:
        """Yield each kind for which a match of the automaton is a label and not a part of a word, with its end."""
        spend(10)
        before = _decode(data[max(0, start - BEFORE_BYTES) : start])
        if before.endswith(("\\n", "\\t")):
            before = ""
        label = _decode(data[start:end])
        text = before + label + _decode(data[end : end + BEFORE_BYTES])
        label_end = len(before) + len(label)
        for kind, has_open_start, has_open_end in self._meanings[index]:
            if not has_open_start and _INSIDE_WORD.match(text, len(before)):
                continue
            stop = label_end
            if _INSIDE_WORD.match(text, stop) and not self._link.match(text, stop):
                stop = _skip(_ENDING, text, stop) if has_open_end else stop
                if _INSIDE_WORD.match(text, stop):
                    continue
            previous = _WORD_REVERSED.match(before[::-1])
            separator, word = previous.groups() if previous else ("", "")
            if word[::-1].lower() in kind.except_after or (kind.ends_longer_name and (separator == " " or not word)):
                continue
            yield kind, end + len(_encode(text[label_end:stop]))

    def _find_value(self, kind: _CompiledKind, data: bytes, offset: int) -> Span | None:
        """Return the span of the value that belongs to the label which ends at ``offset``."""
        window = _decode(data[offset : offset + WINDOW_BYTES].partition(ENTRY_SEPARATOR)[0])
        position = words = 0
        is_stated = has_colon = False
        for _ in range(STEPS_MAX):
            gap_start, position = position, _skip(_PUNCTUATION, window, position)
            gap = window[gap_start:position]
            spend(4 + 8 * len(kind.shapes) + len(gap) // 4)
            if _STATEMENT.search(gap):
                if has_colon and words:
                    return None  # this is the next label, as in "DOB: unknown, ordered: 2019-03-01"
                is_stated = has_colon = True
            # Directly after a label or a link, a full stop is that of an abbreviation: "Tel. no. 123".
            has_break = _BREAK.search(gap, 0 if words else 1) is not None or gap.startswith(("\n", "?"))
            words += has_break
            link = self._link.match(window, position)
            for shape in kind.shapes if link is None or link[0].isascii() else ():  # は is no part of an address
                is_in_reach = words <= shape.words and (is_stated or not shape.stated)
                if is_in_reach and (span := shape.match(data, offset, window, position)) is not None:
                    return span
            word = link or _WORD.match(window, position)
            words += link is None
            is_stated = is_stated or link is not None
            ends_sentence = has_break or (gap.startswith(".") and link is None)
            if word is None or words > kind.words_max or (ends_sentence and not has_colon):
                return None
            position = word.end()
        return None

    def find_fields(self, value: Any, path: Path = (), name: str = "") -> Iterator[tuple[Path, str, str]]:
        """Yield the path, the detector and the class of the labelled fields that the scan text does not show.

        These are small numbers, as in `"cvv": 737`, and the parts of an object, as in `"address": {"zip": ...}`.
        ``name`` is the nearest key above ``value``. The caller must have limited the document's depth.
        """
        if isinstance(value, dict):
            for kind in self._find_name_kinds(name[-NAME_CHARS_MAX:]):
                yield from (((*path, *steps), kind.id, kind.klass) for steps in _select_parts(kind, value))
        for step, item in value.items() if isinstance(value, dict) else enumerate(_as_list(value)):
            key = step if isinstance(step, str) else name
            if isinstance(item, dict | list):
                yield from self.find_fields(item, (*path, step), key)
            elif type(item) is int and 100 <= item < SCANNED_NUMBER_MIN:
                for kind in self._find_name_kinds(key[-NAME_CHARS_MAX:]):
                    entry = b"%b%b%d" % (_encode_name(key[-NAME_CHARS_MAX:]), KEY_SEPARATOR, item)
                    if self._find_value(kind, entry, entry.rindex(KEY_SEPARATOR)) is not None:
                        yield (*path, step), kind.id, kind.klass

    def _find_name_kinds_uncached(self, name: str) -> tuple[_CompiledKind, ...]:
        """Return the kinds whose label ends a field's name."""
        data = _encode_name(name)
        kinds: dict[_CompiledKind, None] = {}
        with uncounted():  # `verify` must count the same work, whatever the cache holds
            for index, start, end in self._automaton.find_matches_as_indexes(data.lower(), overlapping=True):
                if _REST_OF_NAME.fullmatch(_decode(data[end:])):
                    kinds |= dict.fromkeys(kind for kind, _ in self._confirm_label(data, index, start, end))
        return tuple(kinds)


@cache
def compile_labels() -> Labels:
    """Return the compiled table, which is built once per process."""
    return Labels()


def _select_parts(kind: _CompiledKind, fields: dict[str, Any]) -> list[Path]:
    """Return the paths of the fields that are parts of the value; none if they have no digit, as in a schema."""
    spend(2 * len(fields))
    parts: dict[Path, Any] = {}
    for name, value in fields.items():
        if normalize_field_name(name.replace(" ", "")) in kind.parts:
            parts[name,] = value
            parts |= {(name, index): line for index, line in enumerate(_as_list(value))}
    texts = {path: str(value) for path, value in parts.items() if type(value) in (str, int) and value != ""}
    return list(texts) if any(map(_DIGIT.search, texts.values())) else []


def _spell(label: str) -> list[bytes]:
    """Return the spellings of a label as `bytes.lower` leaves them, which changes only the letters of ASCII."""
    plain = "".join(char for char in unicodedata.normalize("NFD", label) if not "\u0300" <= char <= "\u036f")
    cases = {label, label.capitalize(), label.title(), label.upper(), unicodedata.normalize("NFC", plain)}
    cases.add(label.replace("i", "İ").upper())  # Turkish capitals
    return sorted(
        {case.replace(" ", separator).encode().lower() for case in cases for separator in (" ", "_", "-", "")}
    )


def _join_longest_first(words: Iterable[str]) -> str:
    return f"(?:{'|'.join(map(re.escape, sorted(set(words), key=lambda word: (-len(word), word))))})"


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []


def _skip(pattern: re.Pattern[Any], text: str | bytes, position: int) -> int:
    match = pattern.match(text, position)
    return match.end() if match else position


def _decode(data: bytes) -> str:
    """Decode a window of the scan text so that `_encode` restores it, even if it cuts a character."""
    return data.decode("utf-8", "surrogateescape")


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def _encode_name(name: str) -> bytes:
    return name.encode("utf-8", "surrogatepass")
