r"""Make untrusted text safe to show, so that no character in it can hide, reorder or colour what a person reads. Pure.

An agent could use terminal escapes or invisible characters to show a reviewer something other than what will run. Such
characters are either made visible or removed:

    >>> text = "rm -rf /\x1b[2K\rls"  # a terminal would show only `ls`
    >>> print(escape_line(text))
    rm -rf /\x1b[2K\rls
    >>> strip_to_line(text, 80)
    'rm -rf / ls'
"""

from __future__ import annotations

import json
import re
import unicodedata
from typing import Final

ELLIPSIS: Final = "…"
LINE_CHARS_MAX: Final = 300
"""How many characters of a text a terminal line shows; `--json` has all of it."""
BLANK: Final = re.compile(
    "[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]"
)
"""Characters that look empty although Unicode counts them as letters or marks."""
_TERMINAL_ESCAPE: Final = re.compile(r"(?:\x1b\[|\x9b)[0-?]*[ -/]*[@-~]|\x1b[@-Z\\-_]")
_HIDDEN_CATEGORIES: Final = frozenset(("Cc", "Cf", "Cs", "Co", "Cn", "Zl", "Zp"))
"""Unicode categories of control, format and unassigned characters."""
_ASTRAL: Final = re.compile("[\U00010000-\U0010ffff]")
_LINE_END: Final = re.compile("\r\n|[\r\x0b\x0c\x85\u2028\u2029]")
_KEPT_FOR_EDITING: Final = frozenset("\n\t\u200c\u200d\ufe0f")


def _is_hidden(character: str) -> bool:
    return unicodedata.category(character) in _HIDDEN_CATEGORIES or BLANK.match(character) is not None


def escape_line(text: str, chars_max: int = LINE_CHARS_MAX) -> str:
    """Return one line for a terminal: hidden characters and line ends as Python escapes, cut after ``chars_max``."""
    line = text[:chars_max]
    if not (line.isascii() and line.isprintable()):
        line = "".join([char.encode("unicode_escape").decode() if _is_hidden(char) else char for char in line])
    return line if len(text) <= chars_max else f"{line}..."


def escape_text(text: str) -> str:
    """Return the whole text with its line ends, and every other hidden character as a Unicode escape.

    Invisible letters could otherwise carry instructions for a model past the person who reads them.
    """
    if text.isascii() and text.replace("\n", "").isprintable():
        return text
    return "".join([f"\\u{ord(char):04x}" if char != "\n" and _is_hidden(char) else char for char in text])


def escape_json(text: str) -> str:
    r"""As `escape_text`, for JSON. The result is JSON with the same value, because each escape has four digits.

    >>> print(escape_json('"\U000e0041"'))
    "\udb40\udc41"
    """
    with_pairs = _ASTRAL.sub(lambda match: json.dumps(match[0])[1:-1] if _is_hidden(match[0]) else match[0], text)
    return escape_text(with_pairs)


def strip_to_editable(text: str) -> str:
    r"""Return a text for a person to edit, with `\n` for each line end and without hidden characters.

    An escape would become a part of the edited text. Tabs, and the joiners that emoji and Persian need, are kept.

    >>> strip_to_editable("Dear\u202e Ann,\r\n\tthanks")
    'Dear Ann,\n\tthanks'
    """
    return "".join([char for char in _LINE_END.sub("\n", text) if char in _KEPT_FOR_EDITING or not _is_hidden(char)])


def strip_to_line(text: str, chars_max: int) -> str:
    """Return one line of at most ``chars_max`` for a chat message or mail, with hidden characters removed.

    People read such messages in a hurry, so escapes would only be in the way. The web UI shows the exact text.
    """
    spaced = _TERMINAL_ESCAPE.sub("", text).translate({ord("\n"): " ", ord("\r"): " ", ord("\t"): " "})
    line = " ".join("".join([char for char in spaced if not _is_hidden(char)]).split())
    return line if len(line) <= chars_max else line[: chars_max - len(ELLIPSIS)].rstrip() + ELLIPSIS
