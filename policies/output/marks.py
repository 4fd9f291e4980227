"""Distinguish a redaction mark inserted by review from the same text written by someone else. Pure.

A mark is known by its *contexts*: short hashes of its own line, of the words beside it and of the lines around it. An
edit changes some of them and leaves others. For a mark already in the raw output, its line's hash is stored negated.
"""

from __future__ import annotations

import base64
import re
import zlib
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from sluicegate.policies.output.decodings import TERMINAL_STYLE
from sluicegate.policies.output.naming import NAME_FIELDS, VALUE_FIELDS, mentions_secret
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.policies.parsing.json_paths import iter_strings

CONTEXTS_MAX: Final = 1_024
HASH_BITS: Final = 24
NEAR_CHARS: Final = 400
NAME_CHARS_MAX: Final = 80
NEAR_WORDS: Final = 3
NEAR_LINES: Final = 3
_STANDALONE_CONTEXT: Final = "mark alone"
"""The context of a mark with nothing but comments before it, as in a key file. It fits under any secret's name."""
_GENERAL_WORDS: Final = frozenset(
    "redacted content data output result stdout text value the and for with was are this that from".split()
)
_BELOW_COMMENTS: Final = re.compile(rf"(?:#[^\n]*\n)+{re.escape(REDACTED)}\s*")
_ASSIGNMENT: Final = re.compile(r"""([\w.-]+)["'\]]{0,2}(?:: ?\w+)?\s*(?::=|=>|[=:])\s*(?:["'`]|Bearer |Basic )*\Z""")
_COMPARISON_BEFORE: Final = re.compile(
    r"""(?:(?:[=!]=|<>|\b(?:is|is not|eq|ne)|\[ "\$[\w{}]+" =) ?|"""
    r"""(?i:\b(?:assert\w*!?|to(?:be|equal|strictequal|contain)|\w*equals?|eq|contains|includes))"""
    r"""\((?:(?>[^()\n]|\([^()\n]*\))*, )?)["'`][^"'`\n]*\Z"""
)
_COMPARISON_AFTER: Final = re.compile(r"""["'`] ?(?:[=!]=|\.equals\(|(?:not )?in [\w.]+(?:[(\[:,\n]|\Z))""")
_TERMINAL_STYLE: Final = re.compile(TERMINAL_STYLE)
_IN_BASE64: Final = tuple(base64.b64encode(REDACTED[start:].encode()[:6]).decode() for start in range(3))
"""Base64 takes three bytes at a time, so one of these is in it wherever the mark begins."""
_ESCAPED: Final = re.compile(r"%5[Bb]REDACTED%5[Dd]|\\+\[REDACTED\\*\]")
_WORD: Final = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|[^\W\d_]+")


class _Mark(NamedTuple):
    """A mark by the hashes of its line, of the words beside it and of the lines around it.

    ``assigned_to`` is the name whose value it is, as in `NAME=` or `"name":`; empty if there is none. ``as_operand``
    is empty unless the mark is compared with something; then it has other hashes of the same words and lines.
    """

    line: int
    words: list[int]
    lines: list[int]
    assigned_to: str
    as_operand: list[int]


def list_contexts(original: Any, redacted: Any) -> tuple[int, ...]:
    """Return the contexts of the marks in an output and its redacted form, for the gate; at most `CONTEXTS_MAX`."""
    original_lines = [mark.line for mark in _find_marks(original)]
    added = [] if redacted is original else list(_find_marks(redacted))
    for line in set(original_lines):  # a line with the same words as a redacted line counts as redacted
        if original_lines.count(line) >= sum(mark.line == line for mark in added):
            added = [mark for mark in added if mark.line != line]
    contexts = [context for mark in added for context in (mark.line, *mark.words, *mark.lines, *mark.as_operand)]
    return tuple(dict.fromkeys([*contexts, *(-line for line in original_lines)]))[:CONTEXTS_MAX]


def has_mark(payload: Any, known_contexts: Callable[[], Collection[int]]) -> bool:
    """Check whether a payload has a mark in a known context. ``known_contexts`` is called only if it has any mark."""
    marks = list(_find_marks(payload))
    contexts = set(known_contexts() if marks else ())

    def is_near_redaction(mark: _Mark) -> bool:
        if mentions_secret(mark.assigned_to):
            return not contexts.isdisjoint([*mark.words, *mark.lines, _hash(_STANDALONE_CONTEXT)])
        # Under a harmless name of its own, a common line such as `import os` above it proves nothing.
        return not contexts.isdisjoint(mark.words if mark.assigned_to else [*mark.words, *mark.lines])

    # A comparison stores nothing. It destroys a secret only if that was itself compared: `if token == "..."`.
    marks = [mark for mark in marks if not mark.as_operand or not contexts.isdisjoint(mark.as_operand)]
    return any(mark.line in contexts or (-mark.line not in contexts and is_near_redaction(mark)) for mark in marks)


def _hash(text: str) -> int:
    return zlib.crc32(text.encode()) % 2**HASH_BITS + 1


def _extract_words(text: str) -> list[str]:
    """Return the distinctive words, without numbers and punctuation, so line numbers and quotes do not matter."""
    return [word for word in map(str.lower, _WORD.findall(text)) if len(word) > 1 and word not in _GENERAL_WORDS]


def _decode_marks(text: str) -> str:
    """The text as it will be written, if it has a mark in base64, in a URL or with the escapes of a shell."""
    if any(part in text for part in _IN_BASE64):
        with suppress(ValueError):
            return base64.b64decode(text.rpartition(";base64,")[2]).decode()
    return _ESCAPED.sub(REDACTED, _TERMINAL_STYLE.sub("", text)) if "REDACTED" in text else text


def _is_operand(text: str, start: int, end: int) -> bool:
    """Check whether the mark at this span is in a string that an operator or an assertion compares."""
    before = _COMPARISON_BEFORE.search(text[max(0, start - NAME_CHARS_MAX) : start])
    return bool(before or _COMPARISON_AFTER.match(text, end, end + NAME_CHARS_MAX))


def _find_marks(document: Any) -> Iterator[_Mark]:
    """Yield the first `CONTEXTS_MAX` redaction marks of a document."""
    strings = [(path, _decode_marks(text)) for path, text in iter_strings(document)]
    if not any(REDACTED in text for _, text in strings):  # as in nearly every payload that the gate judges
        return
    labels = {tuple(path[:-1]): text for path, text in strings if path and str(path[-1]).lower() in NAME_FIELDS}
    matches = ((path, mark) for path, text in strings for mark in re.finditer(re.escape(REDACTED), text))
    for _, (path, mark) in zip(range(CONTEXTS_MAX), matches, strict=False):
        *above, before = map(_extract_words, mark.string[max(0, mark.start() - NEAR_CHARS) : mark.start()].split("\n"))
        after, *below = map(_extract_words, mark.string[mark.end() : mark.end() + NEAR_CHARS].split("\n"))
        above, below = [line for line in above if line][-NEAR_LINES:], [line for line in below if line][:NEAR_LINES]
        key = next((step for step in reversed(path) if isinstance(step, str)), "")
        name = before or (above[-1] if above else _extract_words(key))
        lines = ["line " + " ".join(line) for line in (*above, *below)]
        has_label = "value" in key.lower() or key.lower() in VALUE_FIELDS  # as in {"name": "API_TOKEN", "value": …}
        label = _extract_words(labels.get(tuple(path[:-1]), "")[:NEAR_CHARS]) if has_label else []
        assignment = _ASSIGNMENT.search(mark.string[max(0, mark.start() - NAME_CHARS_MAX) : mark.start()])
        assigned = (
            _extract_words(assignment[1]) if assignment else _extract_words(key) if mark.string == REDACTED else []
        )
        names = [*(assigned or name)[-NEAR_WORDS:], *label[-NEAR_WORDS:]]
        is_alone = not name or (len(mark.string) < NEAR_CHARS and bool(_BELOW_COMMENTS.fullmatch(mark.string)))
        words = [*names, *[_STANDALONE_CONTEXT] * is_alone, *after[:1]]
        mark_line = " ".join([*name, REDACTED, *after])
        compared = [*words, *lines] if _is_operand(mark.string, *mark.span()) else []
        yield _Mark(
            _hash(mark_line),
            [*map(_hash, words)],
            [*map(_hash, lines)],
            " ".join([*assigned, *label]),
            [_hash(f"compared {context}") for context in compared],
        )
