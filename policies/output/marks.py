"""Tell a redaction mark that review has made from the same letters in somebody's own text. Pure.

A mark is known by its *context*: the word before it, such as `password` in `DB_PASSWORD=[REDACTED]`. A context is
stored as a hash that is too short to give the word away.
"""

from __future__ import annotations

import re
import zlib
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from typing import Any, Final

from sluicegate.policies.output.redaction import REDACTED
from sluicegate.policies.parsing.places import strings_in

CONTEXTS_MAX: Final = 256
HASH_BITS: Final = 20
NEAR_CHARS: Final = 100
UNNAMED: Final = -1
"""The context of a mark with no word before it, as in a file with only a key. It can be written back anywhere."""
_GENERAL_KEYS: Final = frozenset(("", "content", "data", "output", "result", "stdout", "text", "value"))
_WORD: Final = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|[^\W\d_]+")


def new_contexts(original: Any, redacted: Any) -> tuple[int, ...]:
    """The contexts of the marks that review has added to a parsed document; at most `CONTEXTS_MAX`."""
    return tuple(Counter(_contexts(redacted)) - Counter(_contexts(original)))[:CONTEXTS_MAX]


def has_mark(payload: Any, known_contexts: Callable[[], Collection[int]]) -> bool:
    """Whether a payload has a mark in a known context. They are asked for only if it has any mark."""
    contexts = set(_contexts(payload))
    return bool(contexts) and not contexts.union([UNNAMED]).isdisjoint(known_contexts())


def _contexts(document: Any) -> Iterator[int]:
    for place, text in strings_in(document):
        for mark in re.finditer(re.escape(REDACTED), text) if REDACTED in text else ():
            words = _WORD.findall(text[max(0, mark.start() - NEAR_CHARS) : mark.start()])
            key = next((step for step in reversed(place) if isinstance(step, str)), "")
            if not words and key not in _GENERAL_KEYS:
                words = _WORD.findall(key)
            yield zlib.crc32(words[-1].lower().encode()) % 2**HASH_BITS if words else UNNAMED
