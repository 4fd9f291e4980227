"""Find the part of a word that a password generator most probably wrote, and say how strong the evidence is. Pure.

A generated password can contain quotes and brackets, so punctuation does not show where it starts and ends. Redacting
too little would leak a part of the password, and redacting too much would destroy the code around it.

    >>> word = b"login('q7#<Vb$x(2;k');"
    >>> part = find_random_part(word)
    >>> word[part.start : part.end]
    b'q7#<Vb$x(2;k'

In source code and prose, `t` is often followed by `h` and almost never by `#`. A generator has no such preferences.
`pair_costs` says how unusual each pair of characters is in ordinary text: a cost of 10 bits means that one time
in 2 ** 10 the first character is followed by the second. `tests/bench/pair_costs.py` writes that table.

The evidence for a value is its cost as ordinary text minus its cost as the output of a generator. An identifier has
negative evidence. A generated password has about 3 bits for each character. All numbers are exact in floating point,
so every machine gets the same result.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from itertools import accumulate, pairwise
from typing import Final, NamedTuple

from sluicegate.policies.output.pair_costs import PAIR_COSTS
from sluicegate.policies.output.secret_validators import CONSONANT_CLUSTER, GENERATED_CHARS_MIN, Span

ANY_CHARACTER_BITS: Final = 6.0
"""A generator chooses each character among about 2 ** 6."""
SMALL_LETTERS_BITS: Final = 5.5
"""The same for a generator that uses no capitals, as Django's does."""
PRONOUNCEABLE_BITS: Final = 4.0
"""The same for a generator that writes vowels and consonants in turn, as `pwgen` does."""
KEEP_BITS: Final = 6
"""The *surplus* of a pair is its cost minus this number.

Text at the edge of a value is cut off if its total surplus is negative.
"""
UNCLEAR_CUT_BITS: Final = 10.0
"""The price for cutting a word at a separator that may as well be a part of the password."""
CERTAIN_CUT_BITS: Final = -20.0
"""The reward for cutting off a tag or a name, which may look random itself: `NEO4J_AUTH=`."""
ORDINARY_SURPLUS_BITS: Final = 10
"""A word is not examined further if its pairs with a positive surplus have no more than this together."""
WORD_PAIR_BITS_MAX: Final = 4.5
"""Letters whose pairs cost no more than this on average are probably a real word."""
WORD_LETTER_BITS: Final = 2.0
"""Each letter of a real word is this much cheaper than its pair says, because whole words recur."""

_PAIR_COSTS: Final = {
    (ord(first), ord(second)): int(cost, 16)
    for first, row in PAIR_COSTS.items()
    for second, cost in zip(PAIR_COSTS, row, strict=True)
}
_POSITIVE_SURPLUS: Final = {pair: max(0, cost - KEEP_BITS) for pair, cost in _PAIR_COSTS.items()}
_CLEAR_START: Final = re.compile(
    rb"\A-[pP]|(?:\A|[(\[{=:,])[bru@]?\\?[\"'`]|(?:[a-z]{3}|[A-Z]{3})(?:=|:-?|>)(?!\\?[\"'])"
)
"""Matches what clearly precedes a value: a short option (`-p`), an opening quote (`('`) or a name (`pass=`)."""
_CERTAIN_START: Final = re.compile(rb"\A\W?[A-Z][A-Z0-9_]{3,}[A-Z](?:=|:-?)|(?:\A\W?|:)(?:[a-z_]{3,}:)+|\A<?[a-z]{2,}>")
"""Matches a name or tag that is certainly not part of the value: `NEO4J_AUTH=`, `admin:`, `<secret>`."""
_UNCLEAR_START: Final = re.compile(rb"[=:,;>(|%{]|[\"'`]|(?<![\w/.+-])[a-z][a-z0-9]+/")
"""Matches a separator that may precede a value or be a part of it: `=`, `(`, `scott/`."""
_CLEAR_END: Final = re.compile(rb"\\?[\"'`](?=[,;:)\]}\"]*\Z|\)\.|[,;])|</[A-Za-z]|[,;.]\Z|[;&][A-Za-z_]{3,}=")
"""Matches what clearly follows a value: a closing quote (`');`), a closing tag (`</p`) or a parameter (`;Port=`)."""
_UNCLEAR_END: Final = re.compile(rb"[,;)}|@&\"'`\\]")
"""Matches a separator that may follow a value or be a part of it: `,`, `)`, `@`."""
_CLOSED_STRING: Final = re.compile(rb"[\"'`][,;:)\]}]*(?:\"[,\]}]+)?\Z")
"""Matches the end of a string, which may itself be at the end of a JSON string: `');`, `')"}`."""
_LETTERS: Final = re.compile(rb"[A-Za-z][a-z]{3,}")
"""Matches letters that may be a real word: `Horse`."""
_WITHOUT_CAPITALS: Final = re.compile(rb"[a-z0-9!@#$%^&*()_=+-]+")
"""Matches a value in the alphabet of Django's generator: `k3(x!9_q`."""
_CHARACTER_KINDS: Final = tuple(map(re.compile, (rb"[a-z]", rb"[A-Z]", rb"[0-9]", rb"[\W_]")))


class RandomPart(NamedTuple):
    """Where a value starts and ends in its word, and the evidence in bits that a generator wrote it."""

    start: int
    end: int
    evidence_bits: float


def find_random_part(word: bytes) -> RandomPart | None:
    """Return the most random part of a word of printable ASCII. Return None if the word is clearly ordinary.

    A part starts and ends at the edges of the word or at separators. The work is linear in the length of the word.
    """
    if sum(map(_POSITIVE_SURPLUS.__getitem__, pairwise(word))) <= ORDINARY_SURPLUS_BITS:
        return None
    span = _choose_span(word)
    if span is None:
        return None
    start, end = span
    return RandomPart(start, end, _compute_evidence_bits(word[start:end]))


def _choose_span(word: bytes) -> Span | None:
    """Return the span with the greatest gain, or None if no span is long enough for a password.

    The gain of a span is the surplus of its pairs minus the prices of its two cuts. It is the sum of a term that
    depends only on the start and a term that depends only on the end. One pass over the ends is therefore enough, if
    it remembers the best of the starts that lie far enough before the current end.
    """
    surpluses = (_PAIR_COSTS[pair] - KEEP_BITS for pair in pairwise(word))
    surplus_to = list(accumulate(surpluses, initial=0.0))  # up to and including the character at each index
    start_prices, end_prices = _list_starts(word), _list_ends(word)
    later_starts = sorted(start_prices, reverse=True)
    best_start, best_start_gain = None, -math.inf
    best_span, best_gain = None, -math.inf
    for end in sorted(end_prices):
        while later_starts and end - later_starts[-1] >= GENERATED_CHARS_MIN:
            start = later_starts.pop()
            start_gain = -surplus_to[start] - start_prices[start]
            if start_gain > best_start_gain:
                best_start, best_start_gain = start, start_gain
        gain = best_start_gain + surplus_to[end - 1] - end_prices[end]
        if best_start is not None and gain >= best_gain:
            best_span, best_gain = (best_start, end), gain
    return best_span


def _compute_evidence_bits(value: bytes) -> float:
    """Return the value's cost as ordinary text minus its cost for the simplest generator that can have written it."""
    pairs = list(pairwise(value))
    cost_as_text = _sum_costs(set(pairs))  # a repeated pair is free, because code repeats itself
    has_every_kind = all(kind.search(value) for kind in _CHARACTER_KINDS)
    if has_every_kind and not CONSONANT_CLUSTER.search(value):
        return cost_as_text - PRONOUNCEABLE_BITS * len(pairs)
    letters_in_words = sum(len(letters) for letters in _LETTERS.findall(value) if _is_real_word(letters))
    character_bits = SMALL_LETTERS_BITS if _WITHOUT_CAPITALS.fullmatch(value) else ANY_CHARACTER_BITS
    return cost_as_text - WORD_LETTER_BITS * letters_in_words - character_bits * len(pairs)


def _is_real_word(letters: bytes) -> bool:
    return _sum_costs(pairwise(letters)) <= WORD_PAIR_BITS_MAX * (len(letters) - 1)


def _sum_costs(pairs: Iterable[tuple[int, int]]) -> int:
    return sum(map(_PAIR_COSTS.__getitem__, pairs))


def _list_starts(word: bytes) -> dict[int, float]:
    """Return the price of each position at which a value may start. A quote is left to the text around the value."""
    prices = {separator.end(): UNCLEAR_CUT_BITS for separator in _UNCLEAR_START.finditer(word)}
    prices |= {separator.end(): 0 for separator in _CLEAR_START.finditer(word)}
    prices |= {name.end(): CERTAIN_CUT_BITS for name in _CERTAIN_START.finditer(word)}
    prices[0] = 0
    return {start: price for start, price in prices.items() if not word.startswith((b'"', b"'", b"`"), start)}


def _list_ends(word: bytes) -> dict[int, float]:
    """Return the price of each position at which a value may end. A quote is left to the text around the value."""
    prices = {separator.start(): UNCLEAR_CUT_BITS for separator in _UNCLEAR_END.finditer(word)}
    prices |= {separator.start(): 0 for separator in _CLEAR_END.finditer(word)}
    prices[len(word)] = 0
    closing_quote = _CLOSED_STRING.search(word)
    last_end = closing_quote.start() if closing_quote else len(word)
    return {end: price for end, price in prices.items() if GENERATED_CHARS_MIN <= end <= last_end}
