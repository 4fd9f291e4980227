"""Rewrite the tables that programs draw for people, so that the readers of tables need to know only one form. Pure.

    >>> print(simplify_drawings("│ id │ password │".encode()).decode().strip())
    |  id  |  password  |

The plain form has bars between the cells, and dashes in its rules. Each replacement has as many bytes as what it
replaces, so a span in the result is also a span in the original text.
"""

from __future__ import annotations

import re
from typing import Final

_BAR: Final = re.compile("│|┃|║|┆|┊".encode())
_DRAWING_CHARACTER: Final = re.compile(rb"\xe2[\x94\x95][\x80-\xbf]")
"""Matches any character of Unicode's block "Box Drawing", such as `─` or `┼`. Each has three bytes in UTF-8."""
_BRANCH_OR_CHARACTER: Final = re.compile(
    rb"(%b(?=[ \w.]))|%b" % ("(?:├|└)(?>─)++(?>┬)?".encode(), _DRAWING_CHARACTER.pattern)
)
"""Matches a branch in the output of `tree` (group 1), such as `└──` before a name, or else one such character."""
_TOP_WITH_NAMES: Final = re.compile(r"┌(?>─)++\w(?>[\w.()]|─|┬){0,4000}+┐".encode())
"""Matches a top border that has the names of the columns in it, as ClickHouse draws it: `┌─id─┬─password─┐`."""
_CORNER: Final = re.compile("┌|┬|┐".encode())
_BOLD_NAME: Final = re.compile(rb"(?<=\| )\*\*([A-Za-z_ ]{1,40})\*\*(?= +\|)")
"""Matches a column's name (group 1) that is bold in Markdown: `| **Password** |`."""
_ROW_NUMBER: Final = re.compile(rb"(?m)^ *+[0-9]++\.(?= +\|)")
"""Matches the number that ClickHouse prints before a row: `3.`."""


def simplify_drawings(data: bytes) -> bytes:
    """Return a text in which tables have plain bars and dashes, no numbers of rows and no bold names."""
    if b"\xe2" in data:
        data = _TOP_WITH_NAMES.sub(_simplify_top, data)
        # A branch stays, because `│   └── token` would otherwise read as the header of a column of tokens.
        data = _BRANCH_OR_CHARACTER.sub(lambda found: found[1] or b"---", _BAR.sub(b" | ", data))
    if b"|" not in data:
        return data
    data = _BOLD_NAME.sub(rb"  \1  ", data)
    return _ROW_NUMBER.sub(lambda number: b" " * len(number[0]), data)


def _simplify_top(border: re.Match[bytes]) -> bytes:
    return _DRAWING_CHARACTER.sub(b"   ", _CORNER.sub(b" | ", border[0]))
