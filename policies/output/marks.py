r"""Notice when an agent writes a redaction mark back to the place of the secret that the mark replaced. Pure.

Suppose that an agent reads `.env` and receives `DB_PASSWORD=[REDACTED]`. If the agent adds a line and saves the whole
file, it overwrites the real password with the text `[REDACTED]`. The gate must recognise that write, but it must not
stop an agent that merely mentions `[REDACTED]` in a document or a test.

    >>> contexts = list_contexts("DB_PASSWORD=hunter2", "DB_PASSWORD=[REDACTED]")
    >>> has_mark({"content": "DEBUG=1\nDB_PASSWORD=[REDACTED]"}, lambda: contexts)
    True
    >>> has_mark({"content": "The log shows [REDACTED] instead."}, lambda: contexts)
    False

Output review calls `list_contexts`, and the gate remembers the result for the agent. A *context* is a short hash of
text near a mark: the mark's own line, a word beside the mark, or a line above or below it. When the agent edits the
file, some contexts change but others stay the same, so `has_mark` can still recognise the mark.

A mark that the tool's own output already contained replaced no secret. The hash of its line is stored as a negative
number, which tells `has_mark` that this line is harmless even if it is close to a real redaction.
"""

from __future__ import annotations

import base64
import re
import zlib
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from sluicegate.policies.output.decodings import TERMINAL_STYLE
from sluicegate.policies.output.naming import NAME_FIELDS, VALUE_FIELDS, mentions_secret
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.policies.parsing.json_paths import JsonPath, iter_strings

CONTEXTS_MAX: Final = 1_024
"""The maximum number of contexts reported for one output, and of marks examined in one document."""
HASH_BITS: Final = 24
NEAR_CHARS: Final = 400
"""How many characters before and after a mark are searched for its contexts."""
NAME_CHARS_MAX: Final = 80
"""How many characters beside a mark are searched for an assignment or a comparison."""
NEAR_WORDS: Final = 3
NEAR_LINES: Final = 3
"""How many lines above a mark, and how many below it, become contexts. Lines without words are skipped."""
_STANDALONE_CONTEXT: Final = "mark alone"
"""The context of a mark that has no name, for example because it replaced the whole content of a key file.

The agent may copy such a mark to any setting, so this context matches a mark under any secret's name.
"""
_GENERAL_WORDS: Final = frozenset(
    "redacted content data output result stdout text value the and for with was are this that from".split()
)
"""Words that are too common to identify a place."""
_BELOW_COMMENTS: Final = re.compile(rf"(?:#[^\n]*\n)+{re.escape(REDACTED)}\s*")
r"""Matches a text that has only comment lines and then a mark: `# deploy key\n[REDACTED]`."""
_ASSIGNMENT: Final = re.compile(r"""([\w.-]+)["'\]]{0,2}(?:: ?\w+)?\s*(?::=|=>|[=:])\s*(?:["'`]|Bearer |Basic )*\Z""")
"""Matches an assignment up to the start of its value: `API_KEY=`, `"token": "`. Group 1 is the name."""
_COMPARISON_BEFORE: Final = re.compile(
    r"""(?:(?:[=!]=|<>|\b(?:is|is not|eq|ne)|\[ "\$[\w{}]+" =) ?|"""
    r"""(?i:\b(?:assert\w*!?|to(?:be|equal|strictequal|contain)|\w*equals?|eq|contains|includes))"""
    r"""\((?:(?>[^()\n]|\([^()\n]*\))*, )?)["'`][^"'`\n]*\Z"""
)
"""Matches a comparison up to a position inside its string operand: `== "`, `assertEqual(token, "`."""
_COMPARISON_AFTER: Final = re.compile(r"""["'`] ?(?:[=!]=|\.equals\(|(?:not )?in [\w.]+(?:[(\[:,\n]|\Z))""")
"""Matches the end of a string that is the left operand of a comparison: `" ==`, `" not in output`."""
_TERMINAL_STYLE: Final = re.compile(TERMINAL_STYLE)
_IN_BASE64: Final = tuple(base64.b64encode(REDACTED[start:].encode()[:6]).decode() for start in range(3))
"""Three fragments of the mark in base64.

Base64 encodes three bytes at a time, so the encoded mark depends on its offset. There is one fragment for each of the
three alignments.
"""
_ESCAPED_MARK: Final = re.compile(r"%5[Bb]REDACTED%5[Dd]|\\+\[REDACTED\\*\]")
r"""Matches a mark that is escaped for a URL or a shell: `%5BREDACTED%5D`, `\[REDACTED\]`."""
_WORD: Final = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|[^\W\d_]+")
"""Matches one word of an identifier or a sentence, such as `API`, `Key` or `name`."""


class _Mark(NamedTuple):
    """The contexts of one redaction mark."""

    line: int
    """The hash of the mark's own line."""
    words: list[int]
    """The hashes of the words beside the mark."""
    lines: list[int]
    """The hashes of the lines above and below the mark."""
    assigned_to: str
    """The words of the name that the mark is assigned to, such as `api key` for `API_KEY=`. Empty without a name."""
    as_operand: list[int]
    """Separate hashes of the same words and lines if the mark is compared with something. Otherwise empty."""


def list_contexts(original: Any, redacted: Any) -> tuple[int, ...]:
    """Return the contexts that the gate should remember for an output, at most `CONTEXTS_MAX`.

    ``original`` and ``redacted`` are the parsed output before and after review. The contexts of the marks that review
    inserted come first, followed by the negated line hashes of the marks that the original already had.
    """
    original_counts = Counter(mark.line for mark in _find_marks(original))
    contexts: list[int] = []
    if redacted is not original:
        marks = list(_find_marks(redacted))
        redacted_counts = Counter(mark.line for mark in marks)
        for mark in marks:
            # Lines with the same words have the same hash. If review added one such line, all of them count as added.
            if redacted_counts[mark.line] > original_counts[mark.line]:
                contexts += [mark.line, *mark.words, *mark.lines, *mark.as_operand]
    contexts += [-line for line in original_counts]
    distinct_contexts = tuple(dict.fromkeys(contexts))
    return distinct_contexts[:CONTEXTS_MAX]


def has_mark(payload: Any, known_contexts: Callable[[], Collection[int]]) -> bool:
    """Check whether a parsed payload contains a mark that output review inserted earlier.

    ``known_contexts`` returns the remembered results of `list_contexts`. It is called only if the payload contains a
    mark, so most intents do not pay for loading the contexts.
    """
    marks = list(_find_marks(payload))
    if not marks:
        return False
    contexts = set(known_contexts())
    return any(_is_known_mark(mark, contexts) for mark in marks)


def _is_known_mark(mark: _Mark, contexts: set[int]) -> bool:
    """Check whether a mark in a payload stands where review has redacted something."""
    # A comparison such as `if token == "[REDACTED]"` stores nothing. It overwrites a secret only if the secret was
    # itself the operand of a comparison.
    if mark.as_operand and contexts.isdisjoint(mark.as_operand):
        return False
    if mark.line in contexts:
        return True
    if -mark.line in contexts:
        return False  # the line had this mark before review
    if mentions_secret(mark.assigned_to):
        evidence = [*mark.words, *mark.lines, _hash(_STANDALONE_CONTEXT)]
    elif mark.assigned_to:
        # The mark has a harmless name of its own, so a common line nearby, such as `import os`, proves nothing.
        evidence = mark.words
    else:
        evidence = [*mark.words, *mark.lines]
    return not contexts.isdisjoint(evidence)


def _hash(text: str) -> int:
    """Return a short hash. It is never 0, so that its negation is always a different number."""
    return zlib.crc32(text.encode()) % 2**HASH_BITS + 1


def _extract_words(text: str) -> list[str]:
    """Return the distinctive words, without numbers and punctuation, so line numbers and quotes do not matter."""
    return [word for word in map(str.lower, _WORD.findall(text)) if len(word) > 1 and word not in _GENERAL_WORDS]


def _decode_marks(text: str) -> str:
    """Return the text with its marks in plain form, if base64, escapes or colour codes hide them."""
    if any(fragment in text for fragment in _IN_BASE64):
        encoded = text.rpartition(";base64,")[2]  # the content of a data URL, or else the whole text
        with suppress(ValueError):
            return base64.b64decode(encoded).decode()
    if "REDACTED" not in text:
        return text
    without_colours = _TERMINAL_STYLE.sub("", text)
    return _ESCAPED_MARK.sub(REDACTED, without_colours)


def _is_operand(text: str, start: int, end: int) -> bool:
    """Check whether the mark at this span is in a string that an operator or an assertion compares."""
    before = _COMPARISON_BEFORE.search(text[max(0, start - NAME_CHARS_MAX) : start])
    return bool(before or _COMPARISON_AFTER.match(text, end, end + NAME_CHARS_MAX))


def _find_marks(document: Any) -> Iterator[_Mark]:
    """Yield the first `CONTEXTS_MAX` redaction marks of a document."""
    strings = [(path, _decode_marks(text)) for path, text in iter_strings(document)]
    if not any(REDACTED in text for _, text in strings):  # as in nearly every payload that the gate judges
        return
    # In a record such as {"name": "API_TOKEN", "value": "[REDACTED]"}, another field holds the name of the value.
    labels_by_record = {}
    for path, text in strings:
        if path and str(path[-1]).lower() in NAME_FIELDS:
            labels_by_record[tuple(path[:-1])] = text
    count = 0
    for path, text in strings:
        for match in re.finditer(re.escape(REDACTED), text):
            label = labels_by_record.get(tuple(path[:-1]), "")
            yield _describe_mark(text, match.start(), match.end(), _find_nearest_key(path), label)
            count += 1
            if count == CONTEXTS_MAX:
                return


def _find_nearest_key(path: JsonPath) -> str:
    """Return the last key of a path, skipping list indices. Return an empty string if the path has no key."""
    for step in reversed(path):
        if isinstance(step, str):
            return step
    return ""


def _describe_mark(text: str, start: int, end: int, key: str, label: str) -> _Mark:
    """Compute the contexts of the mark at ``text[start:end]``.

    ``key`` is the JSON key above the text. ``label`` is the content of a field such as `name` in the same record.
    """
    text_before = text[max(0, start - NEAR_CHARS) : start]
    text_after = text[end : end + NEAR_CHARS]
    # From here on, each line is a list of its words.
    *lines_above, words_before = map(_extract_words, text_before.split("\n"))
    words_after, *lines_below = map(_extract_words, text_after.split("\n"))
    lines_above = [line for line in lines_above if line][-NEAR_LINES:]
    lines_below = [line for line in lines_below if line][:NEAR_LINES]

    if words_before:
        leading_words = words_before
    elif lines_above:
        leading_words = lines_above[-1]
    else:
        leading_words = _extract_words(key)

    label_words = []
    if "value" in key.lower() or key.lower() in VALUE_FIELDS:
        label_words = _extract_words(label[:NEAR_CHARS])

    assigned_words = []
    assignment = _ASSIGNMENT.search(text[max(0, start - NAME_CHARS_MAX) : start])
    if assignment:
        assigned_words = _extract_words(assignment[1])
    elif text == REDACTED:  # the mark is the whole value of its key
        assigned_words = _extract_words(key)

    name_words = assigned_words or leading_words
    word_contexts = [*name_words[-NEAR_WORDS:], *label_words[-NEAR_WORDS:]]
    follows_only_comments = len(text) < NEAR_CHARS and _BELOW_COMMENTS.fullmatch(text) is not None
    if not leading_words or follows_only_comments:
        word_contexts.append(_STANDALONE_CONTEXT)
    word_contexts += words_after[:1]
    line_contexts = ["line " + " ".join(line) for line in (*lines_above, *lines_below)]

    operand_contexts = []
    if _is_operand(text, start, end):
        operand_contexts = [f"compared {context}" for context in (*word_contexts, *line_contexts)]

    return _Mark(
        line=_hash(" ".join([*leading_words, REDACTED, *words_after])),
        words=[_hash(context) for context in word_contexts],
        lines=[_hash(context) for context in line_contexts],
        assigned_to=" ".join([*assigned_words, *label_words]),
        as_operand=[_hash(context) for context in operand_contexts],
    )
