"""Read an agent's settings that are JSON with comments. Pure.

>>> parse_settings('{"url": "https://a.example" /* mine */}')
{'url': 'https://a.example'}
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

_STRING: Final = r'("(?:[^"\\]|\\.)*")'
_STRING_OR_COMMENT: Final = re.compile(_STRING + r"|//[^\n]*|/\*.*?\*/", re.DOTALL)
_STRING_OR_TRAILING_COMMA: Final = re.compile(_STRING + r"|,(?=\s*[}\]])")


def blank_comments(text: str) -> str:
    """Replace each comment with spaces, so that everything else keeps its position."""
    return _STRING_OR_COMMENT.sub(lambda found: found[1] or re.sub(r"[^\n]", " ", found[0]), text)


def parse_settings(text: str, *, allows_trailing_commas: bool = False) -> dict[str, Any]:
    """Return the object in a text. An empty text has no settings. Raises ValueError."""
    plain = blank_comments(text).strip() or "{}"
    if allows_trailing_commas:
        plain = _STRING_OR_TRAILING_COMMA.sub(r"\1", plain)
    if not isinstance(settings := json.loads(plain), dict):
        raise ValueError("it is not an object")  # noqa: TRY004  # `FileEdit` asks for this class
    return settings
