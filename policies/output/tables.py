r"""Read each cell of a table in plain text together with the name of its column.

In a CSV export, `078051121` is only a number, and the header that calls it `ssn` may be thousands of lines away. This
module rewrites such cells as keys and values, so the detectors that need a key find them in every row.

    >>> [cells] = extract_table_layer(Layer(b"name,ssn\nAnn,078051121\nBob,219099998"))
    >>> cells.data
    b'ssn\x01078051121\x00ssn\x01219099998\x00'

Cells may be separated by commas, semicolons, tabs or bars, also those of Unicode's box drawings. The names come from a
header line, or from the SQL statement above the rows: `SELECT`, `COPY` or `INSERT`. Only columns whose names suggest
sensitive data are read. In tables that are aligned with spaces or written in HTML, only generated passwords are read.
Each kind of table takes one pass over the text and one over the text without its `margins`, so the work is linear.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import re2

from sluicegate.policies.output.boundaries import find_line_end
from sluicegate.policies.output.decodings import ENTRY_SEPARATOR, KEY_SEPARATOR, Layer
from sluicegate.policies.output.drawings import simplify_drawings
from sluicegate.policies.output.label_table import load_label_table
from sluicegate.policies.output.secret_validators import GENERATED_CHARS_MAX, Span, is_generated, is_random

HEADER_BYTES_MAX: Final = 2000
"""A longer line is not treated as a header."""

NAME_BYTES_MAX: Final = 32
"""How much of the end of a column's name is repeated for each cell. The limit keeps large tables scannable."""
CELL_BYTES_MIN: Final = 5
ODD_ROWS_MAX: Final = 2
"""A table continues after this many consecutive rows with too many cells, because a cell may contain the delimiter."""

_COLUMN_LABELS: Final = [
    re.escape(label.strip("*")).replace(r"\ ", "[ _]?")
    for kind in load_label_table().kinds
    if kind.in_columns
    for label in kind.list_labels()
]
_SENSITIVE_SUFFIX: Final = rf"(?:{'|'.join(_COLUMN_LABELS)}|secret|token|api[ _]?key)(?:[ _]?(?:number|no|nr))?"
"""Matches the end of a column name that suggests sensitive cells: `ssn`, `phone_number`, `api key`."""
_SENSITIVE_WORD: Final = re2.compile(rf"(?i){_SENSITIVE_SUFFIX}".encode())
_HEADER: Final = re2.compile(rf"(?i){_SENSITIVE_SUFFIX}[\"']?(?: ?[,;\t]| *[|\r\n])".encode())
"""Finds a possible header line, which is then checked in full, by a name and its delimiter: `phone,`.

Database clients pad a name to the width of its column, so any number of spaces may precede a bar.
"""
_SENSITIVE_NAME: Final = re2.compile(rf"(?:.*[^A-Za-z])?(?i:{_SENSITIVE_SUFFIX})|.*[a-z]Passw(?i:(?:or)?d)".encode())
"""Matches the name of a sensitive column: `customer_phone`, `UserPassword`, but not `token_count` or `hotel`."""
_NAME: Final = re.compile(rb"[A-Za-z_\x80-\xff][\w.\x80-\xff-]{0,40}(?: [\w.\x80-\xff-]{1,20}){0,2}|\(index\)")
"""Matches a column name of up to three words, such as `Date of birth`, or the first one of Node's `console.table`."""
_BEFORE_OUTPUT: Final = re.compile(rb"\$ |@@ ")
_VALUE_WITH_DIGIT: Final = re.compile(rb"(?=[^0-9]*+[0-9])[^/.]++")
"""Matches a value that is no word, path or file name: `Summer2024`."""
_JSON_KEY: Final = re.compile(rb'.*": ?"')
"""Matches a line up to the start of its last JSON string after a key: `{"content": "`."""
_REST_OF_RECORD: Final = re.compile(rb'", ?"[\w@.-]+": ?["0-9\[{tfn]')
"""Matches the end of a JSON string and the next key: `","stream":"`."""
_PADDING: Final = b" \r\"'"
_CELL_TEMPLATE: Final = rb'(?:\A|%s)("(?:[^"]|"")*"(?=[ \r]*(?:%s|\Z))|[^%s]*)'
"""A pattern for one cell, with or without quotes, after the delimiter that replaces `%s`."""
_CELLS: Final = {
    delimiter: re.compile(_CELL_TEMPLATE % ((re.escape(delimiter),) * 3)) for delimiter in (b",", b";", b"\t", b"|")
}
"""The pattern for the cells of a line, by delimiter."""
_SELECT: Final = re2.compile(rb"(?i)\bselect (?:distinct )?([\w .,\"`]+?) from ")
"""Matches a query for plain columns, whose names are group 1: `select id, password from `."""
_SQL_CLIENT: Final = re.compile(rb"sqlite|psql|mysql")
_COPY: Final = re2.compile(rb"\bCOPY [\w.\"]+ \(([\w ,\"]+)\) FROM (?i:stdin)")
"""Matches the statement above the rows in the output of pg_dump: `COPY users (id, password) FROM stdin`."""
_INSERT: Final = re2.compile(
    rb"(?i)\b(?:into|insert)\s+(?:[\w.]|[\"`\[][\w .-]{1,64}[\"`\]])+\s*\(([\w\s,\"`\[\]]+)\)\s*"
    rb"(?:overriding \w+ value\s+)?values"
)
"""Matches an INSERT up to its first row: `INTO users (id, password) VALUES`. SQL Server leaves out `INTO`."""
_SQL_NAME: Final = re.compile(rb"\b(\w++)[\s\"`\]]*+(?:,|\Z)")
"""Matches the last word (group 1) of an item in a list of columns, which is the name in `u.password,` or `a AS b`."""
_ROW_START: Final = re.compile(rb"[^()';\x00]{0,200}\(")
"""Matches the text up to the next row of an INSERT, which may include a line number: `, (`."""
_SQL_TOKENS: Final = (
    re.compile(rb"'(?>[^'\x00]|'')*+'(?=\s*[,):|\]]|\s+(?i:as)\s)|[()\[\],'\x00]"),
    re.compile(rb"'(?>[^'\\\x00]|''|\\[^\x00])*+'(?=\s*[,):|\]]|\s+(?i:as)\s)|[()\[\],'\x00]"),
)
"""Patterns for a string or a delimiter in a row: for standard SQL, and for MySQL, which has backslash escapes."""
_PLAIN_STRING: Final = re.compile(rb"[^'(]*+'(.*)'", re.DOTALL)
"""Matches a value that is a string, with its content as group 1: `N'tiger'`, `'tiger'::text`."""
_CONVERTED_STRING: Final = re.compile(rb"(?i)\s*(?:cast|crypt|md5|sha[12]?|password)\(N?'((?>[^']|'')*+)'")
"""Matches a value that the database converts or hashes, with the clear text as group 1: `crypt('tiger', salt)`."""
_NOT_DATA: Final = re.compile(rb"[a-z_]+|\" ?[+.&].*[+.&] ?\"")
"""Matches a string that programs and their tests insert in place of a value: `hashed_password`, `" + digest + "`."""
_ALIGNED_NAME: Final = re2.compile(rb"(?im)(?:^|[\x00\x01\"]|  )(passw(?:or)?d)(?:  | ?\r?$)")
"""Finds the name of a password's column (group 1) in a header that is aligned with spaces: `  PASSWORD  `."""
_GAP: Final = re.compile(rb"  +")
_WORD: Final = re.compile(rb"\S+")
_HTML_NAME: Final = re2.compile(rb"(?i)>\s*passw(?:or)?d\s*</th>")
_HTML_TAG: Final = re.compile(rb"(?i)<(tr|th|td|/table)\b[^<>]*>(?:\s*<(?:code|b|p)>)?\s*([^<\s\x00]*)|\x00")
"""Matches a tag of a table (group 1) with the first word of its text (group 2), or the end of the entry."""

_RULE: Final = re.compile(rb"\n[ |+:]*-{3}[ |+:-]*\r?\n")
"""Matches the line of dashes under a header, with the line breaks around it."""

_Cells = Iterator[tuple[Span, Span]]
"""For each cell, the span of its column's name and its own span."""


def extract_table_layer(layer: Layer) -> Iterator[Layer]:
    """Yield a layer with one entry for each cell in a sensitive column, if there are any."""
    data, child = layer.data, Layer(b"", layer, "cells")
    if not _SENSITIVE_WORD.search(data):  # One search rules out every table for most texts.
        return child.finish()
    cells = list(_find_cells(data, had_margins=False))
    if layer.without_margins != data:
        cells += _find_cells(layer.without_margins, had_margins=True)
    for (name_start, name_end), (cell_start, cell_end) in dict.fromkeys(cells):
        if cell_end - cell_start < CELL_BYTES_MIN:
            continue
        key_start = max(name_start, name_end - NAME_BYTES_MAX)
        child.add(data[key_start:name_end], key_start, name_end, exact=True)
        child.add(KEY_SEPARATOR, name_end - 1, name_end, exact=False)
        child.add(data[cell_start:cell_end], cell_start, cell_end, exact=True)
        child.add(ENTRY_SEPARATOR, cell_end - 1, cell_end, exact=False)
    return child.finish()


def _find_cells(data: bytes, *, had_margins: bool) -> _Cells:
    yield from _find_below_headers(data, had_margins=had_margins)
    yield from _find_below_statements(data)
    yield from _find_in_inserts(data)
    yield from _find_in_aligned_tables(data)
    yield from _find_in_html(data)


def _find_below_headers(text: bytes, *, had_margins: bool) -> _Cells:
    """Find the sensitive cells of tables whose first line has the names of the columns."""
    data, position = simplify_drawings(text), 0
    while (match := _HEADER.search(data, position)) is not None:
        start, position = _find_line(data, match.start())
        if position - start > HEADER_BYTES_MAX:
            continue
        start = _skip_json_key(data, start, match.start())
        delimiter = max(_CELLS, key=data[start:position].count)  # the most frequent delimiter in the header
        if had_margins and b", " in data[start:position]:
            continue  # Behind line numbers this is far more often source code than CSV.
        has_border = delimiter == b"|" and data[start:position].lstrip().startswith(b"|")
        names = _split_cells(data, start, position, delimiter, has_border=has_border)
        if delimiter == b"|" and _is_row_of_keys_and_values(data, start, position, names):
            continue
        if not all(_NAME.fullmatch(data, *name) for name in names):
            continue
        # A single word is surely a header if it has the rule and the padding that a database client gives it.
        if len(names) >= 2 or (data[start : start + 1] in b" |" and _RULE.match(data, position)):
            cells, position = _read_rows(data, position, names, delimiter, has_border=has_border)
            yield from cells
        elif names and _begins_output(data, start):
            cells, position = _read_rows(data, position, names, delimiter, has_border=False)
            # Otherwise this is a list of files or fields, of which the first is called "password".
            if 2 * sum(bool(_VALUE_WITH_DIGIT.fullmatch(data, *cell)) for _, cell in cells) > len(cells):
                yield from cells


def _begins_output(data: bytes, start: int) -> bool:
    """Check whether a line is the first of a text, or follows a command, an empty line or the head of a diff."""
    if data[start - 1 : start] != b"\n":
        return True
    line_above = data[_find_line(data, start - 1)[0] : start].strip()
    return not line_above or _BEFORE_OUTPUT.search(line_above) is not None


def _is_row_of_keys_and_values(data: bytes, start: int, end: int, cells: list[Span]) -> bool:
    """Check whether a line such as `password | None` continues a table, so that it names a row and not a column."""
    if 0 not in _find_sensitive_columns(data, cells):
        return False
    lines_above = data[max(0, start - 2 * HEADER_BYTES_MAX) : start].split(b"\n")[-3:-1]
    if lines_above and _RULE.fullmatch(b"\n%b\n" % lines_above[-1]):
        del lines_above[-1]
    above = lines_above[-1] if lines_above else b""
    # A command such as `$ cat users.txt | head` has a bar too, but it does not begin with a key.
    has_key = _NAME.fullmatch(above.strip(b" |").partition(b"|")[0].strip()) is not None
    return has_key and above.count(b"|") == data.count(b"|", start, end) > 0


def _skip_json_key(data: bytes, start: int, name_start: int) -> int:
    """Return where a header begins in its line. If the table is a decoded string of JSON, a key precedes the header."""
    key = _JSON_KEY.match(data, start, name_start)
    return key.end() if key else start


def _find_below_statements(data: bytes) -> _Cells:
    """Find the sensitive cells in the rows that follow a SELECT or a COPY, which have no header line."""
    for statement, delimiter in ((_SELECT, b"|"), (_COPY, b"\t")):
        position = 0
        while (match := statement.search(data, position)) is not None:
            start, position = _find_line(data, match.end())
            names = _read_sql_names(data, *match.span(1))
            # Any line could be a row with one cell, so the statement must have been given to a client.
            may_have_rows = len(names) > 1 or _SQL_CLIENT.search(data, start, match.start())
            if may_have_rows and _find_sensitive_columns(data, names):
                cells, position = _read_rows(data, position, names, delimiter, has_border=False)
                yield from cells


def _read_sql_names(data: bytes, start: int, end: int) -> list[Span]:
    """Return the spans of the names in a statement's list of columns, or none if the list is too long."""
    if end - start > HEADER_BYTES_MAX:
        return []
    return [name.span(1) for name in _SQL_NAME.finditer(data, start, end)]


def _find_sensitive_columns(data: bytes, names: list[Span]) -> list[int]:
    return [column for column, name in enumerate(names) if _SENSITIVE_NAME.fullmatch(data, *name)]


def _read_rows(
    data: bytes, position: int, names: list[Span], delimiter: bytes, *, has_border: bool
) -> tuple[list[tuple[Span, Span]], int]:
    """Return the sensitive cells in the lines after this position, and the end of the table's last row."""
    columns = _find_sensitive_columns(data, names)
    cells: list[tuple[Span, Span]] = []
    end, odd_rows = position, 0
    while data[end : end + 1] == b"\n" and odd_rows <= ODD_ROWS_MAX:
        start, end = end + 1, find_line_end(data, end + 1)
        if not data[start:end].strip(b" -+=:|\r") and (len(names) > 1 or start < end):
            continue  # A rule under the header has only punctuation.
        if _REST_OF_RECORD.match(data, start, end):
            break  # The table was inside a string of JSON, which has ended. `log_messages` finds its other rows.
        row = _split_cells(data, start, end, delimiter, has_border=has_border)
        if len(row) > len(names):
            row = _join_split_password(data, row, columns, len(row) - len(names))
        if len(names) == 1 and (start == end or b" " in data[start:end].strip(b" |\t\r")):
            break  # Only an empty line or other text shows where a table with one column ends.
        if len(row) == len(names):
            cells += ((names[column], row[column]) for column in columns)
            position, odd_rows = end, 0
        elif len(row) < len(names) or (not cells and delimiter in b",;"):
            break  # The line is other text.
        elif _HEADER.search(data, start, end + 1) and all(_NAME.fullmatch(data, *cell) for cell in row):
            break  # The line is the header of the next table.
        else:
            odd_rows += 1
    return cells, position


def _join_split_password(data: bytes, row: list[Span], columns: list[int], surplus: int) -> list[Span]:
    """Join the parts of a generated password that contains the delimiter. Return the row as it is if it has none."""
    for column in columns:
        start, end = row[column][0], row[column + surplus][1]
        if end - start > 2 * GENERATED_CHARS_MAX:
            continue
        value = data[start:end].rstrip()
        if is_generated(value, is_expected=True):
            return [*row[:column], (start, start + len(value)), *row[column + surplus + 1 :]]
    return row


def _find_in_inserts(data: bytes) -> _Cells:
    """Find the sensitive strings in the rows of each INSERT. The search for rows stops at the next INSERT."""
    statements = list(_INSERT.finditer(data))
    limits = [*(statement.start() for statement in statements[1:]), len(data)]
    for statement, limit in zip(statements, limits, strict=False):
        names = _read_sql_names(data, *statement.span(1))
        columns, position = _find_sensitive_columns(data, names), statement.end()
        while columns and (opening := _ROW_START.match(data, position, limit)):
            readings = (_read_sql_row(data, opening.end(), limit, tokens) for tokens in _SQL_TOKENS)
            row = next((row for row in readings if len(row) == len(names)), None)
            if row is None:
                break
            for column in columns:
                string = _CONVERTED_STRING.match(data, *row[column]) or _PLAIN_STRING.match(data, *row[column])
                if string and not _NOT_DATA.fullmatch(string[1]):
                    yield names[column], string.span(1)
            position = row[-1][1] + 1


def _read_sql_row(data: bytes, start: int, limit: int, tokens: re.Pattern[bytes]) -> list[Span]:
    """Return the spans of the values from here to the row's closing bracket, or none if the row is malformed."""
    values: list[Span] = []
    depth = 0
    for token in tokens.finditer(data, start, limit):
        if token[0] in (b"'", ENTRY_SEPARATOR):
            break
        if depth == 0 and token[0] in (b",", b")"):
            values.append((start, token.start()))
            start = token.end()
            if token[0] == b")":
                return values
        elif token[0] in (b"(", b"["):
            depth += 1
        elif token[0] in (b")", b"]"):
            depth -= 1
    return []


def _find_in_aligned_tables(data: bytes) -> _Cells:
    """Find the generated passwords that stand directly below the name of their column, up to the next empty line."""
    position = 0
    while (match := _ALIGNED_NAME.search(data, position)) is not None:
        start, position = _find_line(data, match.start(1))
        if position - start > HEADER_BYTES_MAX:
            continue
        start = _skip_json_key(data, start, match.start(1))
        names = _GAP.split(data[start:position].strip())
        if len(names) < 2 or not all(map(_NAME.fullmatch, names)):
            continue
        offset = match.end(1) - 1 - start  # This is the last letter, since characters of several bytes shift a row.
        while data[position : position + 1] == b"\n":
            start, position = position + 1, find_line_end(data, position + 1)
            if start == position:
                break
            word = next((word for word in _WORD.finditer(data, start, position) if word.end() > start + offset), None)
            if word and word.start() <= start + offset and _is_random_password(word[0]):
                yield match.span(1), word.span()


def _find_in_html(data: bytes) -> _Cells:
    """Find the generated passwords in the cells of an HTML table that are below a heading for passwords."""
    if not _HTML_NAME.search(data):
        return
    names: dict[int, Span] = {}
    column = 0
    for tag in _HTML_TAG.finditer(data):
        kind = (tag[1] or b"/table").lower()
        column = column + 1 if kind in (b"th", b"td") else 0
        if kind == b"/table":
            names = {}
        elif kind == b"th" and tag[2].lower() in (b"password", b"passwd"):
            names[column] = tag.span(2)
        elif kind == b"td" and column in names and _is_random_password(tag[2]):
            yield names[column], tag.span(2)


def _is_random_password(value: bytes) -> bool:
    return is_generated(value, is_expected=True) or is_random(value)


def _find_line(data: bytes, position: int) -> Span:
    """Return the span of the line at a position, within its entry.

    The search for the start of the line stops as soon as the line is known to be too long for a header.
    """
    start = max(0, position - HEADER_BYTES_MAX - 1)
    for separator in (b"\n", ENTRY_SEPARATOR, KEY_SEPARATOR):
        start = max(start, data.rfind(separator, start, position) + 1)
    return start, find_line_end(data, position)


def _split_cells(data: bytes, start: int, end: int, delimiter: bytes, *, has_border: bool) -> list[Span]:
    """Return the spans of a line's cells, without the spaces and quotes around them."""
    cells = []
    for match in _CELLS[delimiter].finditer(data[start:end]):
        cell = match[1]
        leading_padding = len(cell) - len(cell.lstrip(_PADDING))
        content_start = start + match.start(1) + leading_padding
        cells.append((content_start, content_start + len(cell.strip(_PADDING))))
    if has_border and data[start:end].lstrip().startswith(b"|"):
        return cells[1:-1]  # bars also stand before and after the cells
    return cells
