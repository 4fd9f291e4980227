"""Places in a document as text: `a.b[0].c`, or `$` for the whole document. Pure.

A key with characters other than letters, digits, `_` and `-` is written in brackets and quotes, like `a["b.c"]`, so
every place has its own text. `output-policy.yaml` uses the same form to name what is removed.
"""

from __future__ import annotations

import json
import re
import unicodedata
from collections.abc import Iterator, Sequence
from typing import Any, Final

ROOT: Final = "$"
PLACE_CHARS_MAX: Final = 400
"""The text of a place is cut here, because keys come from outputs and can be very long."""
STEPS_MAX: Final = 64
"""How many steps a place may have; outputs are not nested deeper."""

Place = tuple[str | int, ...]

_PLAIN: Final = re.compile(r"[\w-]+")
_STEP: Final = re.compile(
    r'(?:^|\.)(?P<key>[\w-]+)|\[(?P<index>0|[1-9][0-9]{0,8})\]|\[(?P<quoted>"(?:[^"\\]|\\.)*")\]', re.DOTALL
)


def strings_in(value: Any, place: Place = ()) -> Iterator[tuple[Place, str]]:
    """Each string of a parsed document with its place; keys are left out."""
    if isinstance(value, str):
        yield place, value
    elif isinstance(value, dict | list):
        for step, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from strings_in(part, (*place, step))


def place_text(place: Sequence[str | int]) -> str:
    """The text of a place, cut at the limit."""
    text = ""
    for step in place:
        if isinstance(step, int):
            text += f"[{step}]"
        elif len(step) <= PLACE_CHARS_MAX and _PLAIN.fullmatch(step):
            text += f".{step}" if text else step
        else:
            text += f"[{json.dumps(step[:PLACE_CHARS_MAX])}]"
        if len(text) > PLACE_CHARS_MAX:
            return text[:PLACE_CHARS_MAX] + "..."
    return text or ROOT


def place_steps(text: str) -> Place | None:
    """The steps of a place's text, with an optional `$.` before it; None for an invalid place or the whole document."""
    rest = text.removeprefix("$.") if text.startswith("$.") else text.removeprefix(ROOT)
    steps: list[str | int] = []
    at = 0
    while at < len(rest):
        found = None if rest.startswith(".") else _STEP.match(rest, at)
        if found is None:
            return None
        if found["index"] is not None:
            steps.append(int(found["index"]))
        elif found["quoted"] is not None:
            try:
                steps.append(str(json.loads(found["quoted"])))
            except ValueError:
                return None
        else:
            steps.append(found["key"])
        at = found.end()
    return tuple(steps) if 0 < len(steps) <= STEPS_MAX else None


def is_name(text: str) -> bool:
    """Whether a text is the name of a key at any depth, and not a place."""
    return _PLAIN.fullmatch(text) is not None


def plain_key(key: str) -> str:
    """A key without differences in spelling: `internal_notes`, `internalNotes` and `Internal-Notes` are equal."""
    if not key.isascii():
        normal = unicodedata.normalize("NFKC", key)
        key = "".join([sign for sign in normal if unicodedata.category(sign) != "Cf"]).casefold()
    return key.lower().replace("_", "").replace("-", "").replace(" ", "")
