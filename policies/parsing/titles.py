"""Fill a title template with values from a payload, to give reviewers a readable name for a job. Pure.

    >>> template = TitleTemplate("Deploy {service} to {environment}")
    >>> template.render({"service": "shop", "environment": "staging"}).line
    'Deploy “shop” to “staging”'

An agent chooses the values, so they must not be able to mislead a reviewer. Each value is marked as a quotation and
limited in length, and its invisible characters and quotation marks are replaced.

`verify` renders each title again, so the same payload must always give the same title. The special characters are
therefore listed here. The categories of `unicodedata` would change with the version of Python.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any, Final

from sluicegate.schemas.paths import ALL_ENTRIES, MISSING, check_path, compile_path, read_path
from sluicegate.schemas.titles import Title, TitlePart

TEMPLATE_CHARS_MAX: Final = 200
VALUES_MAX: Final = 6
STAKES_MAX: Final = 3
VALUE_CHARS_MAX: Final = 60
END_CHARS: Final = 20
"""How many trailing characters a truncated value keeps. The end is the most telling part of an address or a path."""

_FIELD: Final = re.compile(r"\{([^{}]*)\}")
_SPACES: Final = re.compile("[ \t\r\n\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000]+")
_HIDDEN: Final = re.compile(
    "[\x00-\x1f\x7f-\x9f\xad\u034f\u0600-\u0605\u061c\u06dd\u070f\u0890\u0891\u08e2\u115f\u1160\u17b4\u17b5"
    "\u180b-\u180f\u200b-\u200f\u2028-\u202e\u2060-\u206f\u2800\u3164\ud800-\uf8ff\ufe00-\ufe0f\ufeff\uffa0"
    "\ufff0-\ufffc\ufffe\uffff\U000110bd\U000110cd\U00013430-\U0001343f\U0001bca0-\U0001bca3\U0001d173-\U0001d17a"
    "\U000e0000-\U0010ffff]+"
    "|[\u0300-\u036f\u0483-\u0489\u1ab0-\u1aff\u1dc0-\u1dff\u20d0-\u20ff\ufe20-\ufe2f]{3,}"  # stacked combining accents
)
_QUOTES: Final = re.compile(
    "[\"'`\xab\xb4\xbb\u02b9-\u02bf\u02c8\u02ca\u02cb\u02dd\u02ee\u02f5\u02f6\u030b\u030e\u030f\u0374\u0384\u05f3\u05f4"
    "\u1cd3\u1fbd\u1fbf\u1ffd\u1ffe\u2018-\u201f\u2032-\u2037\u2057\u275b-\u2760\u2e42\u3003\u301d-\u301f\ua78b\ua78c"
    "\uff02\uff07\U0001f676-\U0001f678]+"
)
"""Characters that could pass for a closing quotation mark, alone or doubled."""


def find_template_problem(template: str) -> tuple[str, str] | None:
    """Return (message, fix) when ``template`` is not a valid title, else None."""
    if len(template) > TEMPLATE_CHARS_MAX:
        return f"the title has more than {TEMPLATE_CHARS_MAX} characters", "shorten it"
    if _HIDDEN.search(template):
        return "the title has a line break or an invisible character", "write one line of plain text"
    parts = _FIELD.split(template)
    literal_text, paths = "".join(parts[::2]), parts[1::2]
    if "{" in literal_text or "}" in literal_text:
        return "the title has a brace that is not around a path", "write each value like `{order.id}`"
    if not literal_text.strip():
        return "the title has no words of its own", "say what the job does, like `Refund order {order.id}`"
    if len(paths) > VALUES_MAX:
        return f"the title has more than {VALUES_MAX} values", "keep those that tell jobs apart"
    return next(filter(None, map(_find_field_problem, paths)), None)


def _find_field_problem(path: str) -> tuple[str, str] | None:
    if ":" in path or "!" in path:
        return f"`{{{path}}}` has a format, and titles have none", "write only the path, like `{order.total}`"
    if ALL_ENTRIES in path:
        return f"`{path}` finds many values", "name one entry, like `{to[0]}`, or count them, like `{to.#}`"
    return check_path(path)


class TitleTemplate:
    """A compiled title template, with the payload paths of the values that reviewers see first (`stakes`)."""

    def __init__(self, template: str, stakes: Sequence[str] = ()) -> None:
        # Splitting gives literal text at the even indexes, and the paths between braces at the odd indexes.
        parts = enumerate(_FIELD.split(template))
        self._parts = [compile_path(part) if index % 2 else TitlePart(part) for index, part in parts if part]
        self._has_values = "{" in template
        self._stakes = [compile_path(path) for path in stakes]

    def render(self, payload: Any) -> Title | None:
        """Render the title for a payload.

        Return None if the payload has none of the values, because the job's topic then says more than the title.
        """
        pieces = [part if isinstance(part, TitlePart) else _to_piece(read_path(payload, part)) for part in self._parts]
        stake_pieces = (_to_piece(read_path(payload, steps)) for steps in self._stakes)
        stakes = [piece.text for piece in stake_pieces if piece.quoted]
        if self._has_values and not stakes and not any(piece.quoted for piece in pieces):
            return None
        return Title(tuple(pieces), tuple(stakes))


def _to_piece(value: Any) -> TitlePart:
    """Format a value of a payload. A missing value, a list and a mapping become placeholders that are not quoted."""
    if value is MISSING or value is None:
        return TitlePart("?")
    if isinstance(value, list | dict):
        return TitlePart("[…]")
    text = value if isinstance(value, str) else json.dumps(value)
    if len(text) > VALUE_CHARS_MAX:
        text = f"{text[: VALUE_CHARS_MAX - END_CHARS - 1]}…{text[-END_CHARS:]}"
    # Replace invisible characters rather than drop them, or a different value could read as `staging`.
    visible_text = _HIDDEN.sub("\ufffd", _SPACES.sub(" ", text))
    return TitlePart(_QUOTES.sub("'", visible_text), quoted=True)
