"""Format and parse paths into a JSON document, such as `a.b[0].c`, or `$` for the whole document. Pure.

    >>> parse_json_path("order.lines[0].cost")
    ('order', 'lines', 0, 'cost')
    >>> format_json_path(["files", "report.pdf"])
    'files["report.pdf"]'

A key with characters other than letters, digits, `_` and `-` is written in brackets and quotes, so every path is
unambiguous. `output-policy.yaml` uses the same notation to name the fields that are removed from an output.
"""

from __future__ import annotations

import json
import re
import unicodedata
from collections.abc import Iterator, Sequence
from typing import Any, Final

ROOT: Final = "$"
PATH_CHARS_MAX: Final = 400
"""A formatted path is truncated to this length, because keys come from outputs and can be very long."""
STEPS_MAX: Final = 64
"""How many steps a path may have; outputs are not nested deeper."""

JsonPath = tuple[str | int, ...]

_PLAIN: Final = re.compile(r"[\w-]+")
_STEP: Final = re.compile(
    r'(?:^|\.)(?P<key>[\w-]+)|\[(?P<index>0|[1-9][0-9]{0,8})\]|\[(?P<quoted>"(?:[^"\\]|\\.)*")\]', re.DOTALL
)


def iter_strings(value: Any, path: JsonPath = ()) -> Iterator[tuple[JsonPath, str]]:
    """Yield each string value of a parsed document with its path. Keys are not included."""
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict | list):
        for step, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from iter_strings(part, (*path, step))


def format_json_path(path: Sequence[str | int]) -> str:
    """Format a path as text, truncated to `PATH_CHARS_MAX`."""
    text = ""
    for step in path:
        if isinstance(step, int):
            text += f"[{step}]"
        elif len(step) <= PATH_CHARS_MAX and _PLAIN.fullmatch(step):
            text += f".{step}" if text else step
        else:
            text += f"[{json.dumps(step[:PATH_CHARS_MAX])}]"
        if len(text) > PATH_CHARS_MAX:
            return text[:PATH_CHARS_MAX] + "..."
    return text or ROOT


def parse_json_path(text: str) -> JsonPath | None:
    """Parse a path, with an optional leading `$.`, into steps; None if it is invalid or means the whole document."""
    rest = text.removeprefix("$.") if text.startswith("$.") else text.removeprefix(ROOT)
    steps: list[str | int] = []
    position = 0
    while position < len(rest):
        match = None if rest.startswith(".") else _STEP.match(rest, position)
        if match is None:
            return None
        if match["index"] is not None:
            steps.append(int(match["index"]))
        elif match["quoted"] is not None:
            try:
                steps.append(str(json.loads(match["quoted"])))
            except ValueError:
                return None
        else:
            steps.append(match["key"])
        position = match.end()
    return tuple(steps) if 0 < len(steps) <= STEPS_MAX else None


def is_bare_key(text: str) -> bool:
    """Return whether a text is a bare key, which matches at any depth, rather than a path."""
    return _PLAIN.fullmatch(text) is not None


def normalize_key(key: str) -> str:
    """Normalize a key so that `internal_notes`, `internalNotes` and `Internal-Notes` are equal."""
    if not key.isascii():
        normal = unicodedata.normalize("NFKC", key)
        key = "".join([char for char in normal if unicodedata.category(char) != "Cf"]).casefold()
    return key.lower().replace("_", "").replace("-", "").replace(" ", "")
