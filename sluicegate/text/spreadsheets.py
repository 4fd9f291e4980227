"""Keep text from becoming a formula when an export is opened in a spreadsheet. Pure.

A spreadsheet evaluates a cell that starts with `=`, `+`, `-` or `@`, even if the CSV file has it in quotes. An
apostrophe before that character makes the cell plain text (OWASP, "CSV Injection"). A spreadsheet may also split a text
at another separator than the file uses, as Excel does at `;` in much of Europe, so the parts of a text are escaped too.
Escaping twice gives the same text as escaping once.

    >>> print(escape_formulas("=1+1"), escape_formulas("total;=1+1"), escape_formulas("-5"))
    '=1+1 total;'=1+1 -5
"""

from __future__ import annotations

import re
from typing import Final

_NEGATIVE_NUMBER: Final = r"-(?:[0-9]+(?:\.[0-9]+)?(?:e[-+]?[0-9]+)?|inf|nan)"
_HARMLESS: Final = f"(?:{_NEGATIVE_NUMBER}|-)"
"""Matches cells that start with `-` but need no escape: a negative number, or our tables' dash for a missing value."""
_CELL_START: Final = r'^[ "]*|[;\t\r\n]"*'
_SIGN: Final = "[=+@-]"
_FORMULA: Final = re.compile(
    # After a comma, a negative number is an element of an array: `[1,-2]`.
    rf'^(?=[\t\r])|(?:{_CELL_START})(?={_SIGN})|,(?!{_NEGATIVE_NUMBER}[,\])}}])"*(?={_SIGN})'
)
"""Matches the text up to each place where an apostrophe must be inserted."""
_IS_HARMLESS: Final = re.compile(_HARMLESS).fullmatch
_MAY_HAVE_FORMULA: Final = re.compile(rf'(?:^|[,;\t\r\n])(?:[ "]*+{_SIGN}|"[\t\r])').search
_CSV_TEXT: Final = re.compile(r'"([^"]*+(?>""[^"]*+)*+)"')
_TSV_CELL: Final = re.compile(r"[^\t\r\n]+")


def escape_formulas(text: str) -> str:
    """Return the text of one cell with an apostrophe before each formula. A negative number stays as it is."""
    return text if _IS_HARMLESS(text) else _FORMULA.sub(r"\g<0>'", text)


def escape_formulas_in_table(content: bytes, *, is_csv: bool) -> bytes:
    """Apply `escape_formulas` to each cell of tab-separated lines, or of CSV in which every text is in quotes."""
    table = content.decode("latin-1")  # every byte is a character, so invalid UTF-8 is passed on unchanged
    if not _MAY_HAVE_FORMULA(table):
        return content
    if is_csv:
        return _CSV_TEXT.sub(lambda cell: f'"{escape_formulas(cell[1])}"', table).encode("latin-1")
    return _TSV_CELL.sub(lambda cell: escape_formulas(cell[0]), table).encode("latin-1")


def build_escape_sql(column: str) -> str:
    """Return a ClickHouse expression that does what `escape_formulas` does, except after a comma.

    The expression must keep JSON valid, and RE2 cannot look ahead to tell a number in an array from a formula.
    """
    harmless, formula = (each.replace("\\", "\\\\") for each in (f"^{_HARMLESS}$", f"({_CELL_START})({_SIGN})"))
    escaped = rf"replaceRegexpAll({column}, '{formula}', '\\1''\\2')"
    # Almost no text has a formula, and testing for one is faster than replacing nothing.
    is_safe = rf"NOT match({column}, '{formula}|^[\\t\\r]') OR match({column}, '{harmless}')"
    return rf"if({is_safe}, {column}, replaceRegexpOne({escaped}, '^[\\t\\r]', '''\\0'))"
