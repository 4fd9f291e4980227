"""Find the secrets that a text names or marks: in settings, records, printed tables and command lines. Pure.

YAML, JSON, HCL, TOML, XML and `.env` are read by their lines and indents, so that a fragment is read like a whole file,
also behind line numbers, grep's file names and the signs of a diff. Only lines near a telling word are read.
All texts are the bytes of a `Layer`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain, islice
from typing import Final, NamedTuple

import re2

from sluicegate.policies.output import naming
from sluicegate.policies.output.literals import is_literal, is_program
from sluicegate.policies.output.naming import Test, is_secret, proof_below, proof_for
from sluicegate.policies.output.secrecy import Span, is_random, marked, password

NEAR_BYTES: Final = 512
"""How far a name may be from the start of its line, and from its value within a line."""
RECORD_MARKS_MAX: Final = 4
"""A record ends after so many more lines with a mark or a secret's name, so that no line is read over and over."""

_HINT: Final = naming.HINT.encode()
_NAMING: Final = "|".join(naming.NAME_FIELDS).encode()
_MARKS: Final = "|".join(naming.MARK_FIELDS).encode()
_IS: Final = rb"[\"']?[ \t]*(?:=>|[:=>])[ \t]*"
_SETTING: Final = re2.compile(
    rb"(?im)(?:^|[\x00\x01])[^\n\x00\x01(=]*?(?:%b)s?(?:[_ -]?(?:value|text|plain|string))?[\"']?[ \t]*[:=]" % _HINT
)
_RECORD: Final = re2.compile(
    rb"(?i)\b(?:(?:(?:%b)%b[\"']?|variable \")(?P<name>[\w./:-]*(?:%b)[\w.-]*)|(?:is_?)?(?:%b)%b[\"']?(?:true|yes)\b|"
    rb"type%b[\"']?(?:%b)\b|(?P<kind>kind)%b[\"']?Secret\b)"
    % (_NAMING, _IS, _HINT, _MARKS, _IS, _IS, "|".join(naming.SECRET_TYPES).encode(), _IS)
)
_MARGIN: Final = re.compile(
    # the JSON before a text's first line; grep's file and line, or a line number; a diff's sign; indent; a list's dash
    rb"(?:[\[{](?:[\[{, ]*\"[\w./-]+\": ?(?:\"[\w./-]*\"|[0-9]+)?){1,8}+\")?"
    rb"(?:[\w./@-]{1,200}?[:-][0-9]{1,7}[:-]|[\w/@-]{0,200}\.[\w./-]{1,80}:(?=\w+=|  )|"
    rb" {0,8}[0-9]{1,7}(?:\t|\xe2\x86\x92|[:|-]))?(?P<indent>(?:\+|-(?! [^ ]|--))?[ \t]*(?P<dash>- +)?)"
)
_FIELD: Final = re.compile(
    rb"(?:export +|set +|\$env:|ENV +)?(?P<quote>[\"']?)(?P<name>[\w.\x80-\xff][\w .\x80-\xff-]{0,60}?)(?P=quote)"
    rb"[ \t]{0,80}(?::{1,3}=|=>|=(?!=)|:(?!:))[ \t]*|<(?P<tag>\w{1,60})>"
)
_VALUE_FIELD: Final = re.compile(rb"(?i)(?<![\w/])(?:%b)%b" % ("|".join(naming.VALUE_FIELDS).encode(), _IS))
_OTHER_RECORD: Final = re.compile(rb"(?i)[{}]|\\n|/>|[\"']>\s*<(?!value)|</\w+>\s*</|\),")
_ELEMENT_TEXT: Final = re.compile(rb"(?:[\"'][^<>\x00]{0,80}|</key>[^<\x00]*<string)>([^<\n\x00]+)</")
_QUOTED: Final = re.compile(
    rb"""[bur@]?(?:"{3}([^"\x00]+)"{3}|"((?:[^"\\\n\x00]|\\[^\x00])*+)"|'((?:[^'\n\x00]|'')*+)'|`([^`\n\x00]*)`)"""
)
_BARE_IN_LINE: Final = re.compile(rb"[^\s,}<\x00]*")
_AFTER_VALUE: Final = re.compile(rb" #|</|\"(?:[}\]]|, ?\")")
_CONTAINER: Final = re.compile(rb"[\[{](?:\"(?:[^\"\\\n\x00]|\\.)*+\"|[^\]}\"\n\x00])*+[\]}]")
_STRING: Final = re.compile(rb"\"((?:[^\"\\]|\\.)*+)\"(\s*:)?")
_BLOCK: Final = re.compile(rb"[|>][+-]?[0-9]?|<<-?[A-Z]+")
_INLINE_DATA: Final = re.compile(rb"\b(?:data|stringData)\"?: ?\{([^{}]*)")
_INLINE_VALUE: Final = re.compile(rb": ?(?:\"((?:[^\"\\]|\\.)*+)|([^\s,]+))")
_LINE: Final = re.compile(rb"[^\n\x00\x01]*")
_COLUMN: Final = re2.compile(rb"(?im)(?:%b)s?[ \t]*\|(?:[^|]|$)|\|[\w .-]*(?:%b)s?[ \t\r]*$" % (_HINT, _HINT))
_PROSE: Final = re.compile(rb"(?:option|flag|argument|parameter|switch)\b|[a-z]+ (?:from|to|the|is|a) ")
"""What follows an option that is spoken of, and not used."""
_ARGUMENT: Final = rb"([^\s\x00\"'`-][^\s\x00\"'`]*|\"[^\"\n\x00]+\"|'[^'\n\x00]+')"
_COMMANDS: Final = tuple(
    re2.compile(b"(?i)" + pattern)  # in linear time, because agents choose the text
    for pattern in (
        rb"\bcurl\b[^\n\x00]*?\s(?:-u|--user|--proxy-user)[ =]?[\"']?[^\s\x00:\"']+:([^\s\x00\"']+)",
        rb"\b(?:mysql|mysqldump|mysqladmin|mariadb)\b[^\n\x00]*?\s(?-i:-p)" + _ARGUMENT,
        rb"\bsshpass\b[^\n\x00]*?\s-p ?" + _ARGUMENT,
        rb"\b(?:docker|podman|helm registry|az|oc) login\b[^\n\x00]*?\s-p " + _ARGUMENT,
        rb"\bredis-cli\b[^\n\x00]*?\s-a ?" + _ARGUMENT,
        rb"\s--?(?:password|passwd|passphrase)[ =]" + _ARGUMENT,
        rb"\bidentified (?:with \w+ )?(?:by|as) (\"[^\"\n\x00]+\"|'[^'\n\x00]+')",
        rb"; ?(?:pwd|password) ?= ?\{([^}\n\x00]+)\}",
    )
)
_ANY_COMMAND: Final = re2.compile(b"|".join(pattern.pattern for pattern in _COMMANDS))


class _Line(NamedTuple):
    """A line. ``name`` is that of its field, or empty; ``content`` and ``value`` are where these start."""

    start: int
    end: int
    indent: int
    starts_item: bool
    content: int
    name: str
    value: int


def find_in_text(data: bytes) -> Iterator[Span]:
    """The spans of the secrets. They may overlap."""
    return chain(_find_in_settings(data), _find_in_records(data), _find_in_tables(data), _find_in_commands(data))


def _line_end(data: bytes, at: int) -> int:
    return match.end() if (match := _LINE.match(data, at)) else at


def _line_start(data: bytes, at: int, reach: int = NEAR_BYTES) -> int | None:
    """None if it is more than ``reach`` bytes away."""
    start = first = max(0, at - reach)
    for separator in b"\n\x00\x01":
        start = max(start, data.rfind(separator, start, at) + 1)
    return None if 0 < first == start else start


def _read_line(data: bytes, start: int) -> _Line:
    end = _line_end(data, start)
    margin = _MARGIN.match(data, start, end)
    indent, dash, content = (len(margin["indent"]), bool(margin["dash"]), margin.end()) if margin else (0, False, start)
    field = _FIELD.match(data, content, end)
    name = (field["name"] or field["tag"]).decode("utf-8", "replace") if field else ""
    return _Line(start, end, indent, dash, content, name, field.end() if field else content)


def _lines_after(data: bytes, line: _Line) -> Iterator[_Line]:
    while data[line.end : line.end + 1] == b"\n":
        line = _read_line(data, line.end + 1)
        yield line


def _lines_before(data: bytes, line: _Line) -> Iterator[_Line]:
    while data[line.start - 1 : line.start] == b"\n":
        line = _read_line(data, _line_start(data, line.start - 1, len(data)) or 0)
        yield line


def _lines_below(data: bytes, above: _Line) -> Iterator[_Line]:
    """The lines with a deeper indent that follow, without the empty ones."""
    for line in _lines_after(data, above):
        if data[line.content : line.end].strip():
            if line.indent <= above.indent:
                return
            yield line


def _check_value(data: bytes, start: int, end: int, test: Test) -> Iterator[Span]:
    """The value that starts here, to its closing quote or else to ``end``, if it is a secret."""
    if test is marked and (container := _CONTAINER.match(data, start, end)):
        strings = (match for match in _STRING.finditer(data, *container.span()) if not match[2])
        yield from filter(None, (marked(data, *match.span(1)) for match in strings))
        return
    if quoted := _QUOTED.match(data, start):
        start, end = quoted.span(quoted.lastindex or 0)
    else:
        value = _AFTER_VALUE.split(data[start:end], 1)[0]
        end = start + len(value.rstrip(b" \t\r,\\"))
        start += value[:1] in (b'"', b"'")
    if is_secret(data[start:end].decode("utf-8", "replace"), test) and is_literal(data, start, end):
        yield start, end


def _check_field(data: bytes, line: _Line, test: Test) -> tuple[list[Span], int]:
    """The secrets in a field's value, which may go on in the next lines, and how far the text is done with."""
    value = data[line.value : line.end].strip()
    value = b"" if value.startswith(b"# ") else value
    if _BLOCK.fullmatch(value):
        block = [(below.content, below.end) for below in _lines_below(data, line)]
        secret = any(is_secret(data[start:end].decode("utf-8", "replace"), test) for start, end in block)
        return block if secret else [], block[-1][1] if block else line.end
    if value and not (test is marked and value in (b"{", b"[")):
        spans = list(_check_value(data, line.value, line.end, test))
        for following in _lines_after(data, line) if spans else ():
            rest = data[following.content : following.end].rstrip(b" \r\\\"'")
            glued = value.endswith(b"\\") and not value.endswith(b" \\")
            if not rest or not (glued or (b"=" not in rest.rstrip(b"=") and is_random(rest))):
                break
            spans.append((following.content, following.content + len(rest)))
            line, value = following, data[following.content : following.end].strip()
        return spans, line.end
    spans, end = [], line.end
    if test is not marked and is_program(data, line.value):
        return spans, end  # `if not api_key:`
    for below in _lines_below(data, line):
        direct = not below.name and not below.starts_item
        own = test if direct else proof_below(line.name, test, below.name)
        if data[below.content : below.content + 1] != b"#" and own is not None:
            spans += _check_value(data, below.value, below.end, own)
        end = below.end
    return spans, end


def _find_in_settings(data: bytes) -> Iterator[Span]:
    """Lines `name = value` and `name: value`, and the deeper lines below a name without a value."""
    at = done = 0
    while (match := _SETTING.search(data, at)) is not None:
        start, at = _line_start(data, match.end()), _line_end(data, match.end())
        if start is None or (test := proof_for((line := _read_line(data, start)).name)) is None:
            continue
        # A block is read once, however many names in it open another.
        if start >= done or data[line.value : line.end].strip():
            spans, end = _check_field(data, line, test)
            done = max(done, end)
            at = end if data[line.value : line.end].strip() else at
            yield from spans


def _find_in_records(data: bytes) -> Iterator[Span]:
    """The value of a record that has a secret's name in another field, or a mark such as `sensitive: true`."""
    read_to, last_line = 0, -1
    for match in _RECORD.finditer(data):
        name, kind = match.groups()
        test = naming.proof_of_record(name.decode("utf-8", "replace")) if name else marked
        if test is None:
            continue
        start, end = match.span()
        if kind and start >= read_to:
            first, read_to = _line_start(data, start, len(data)) or 0, _line_end(data, end)
            yield from _find_in_inline_data(data, first, read_to)
        elif not kind and (value := _value_in_line(data, start, end)) is not None:
            yield from _check_value(data, *value, test)
            continue
        line_start = _line_start(data, start)
        if line_start is None or line_start == last_line:
            continue
        last_line = line_start
        for field in _other_fields(data, _read_line(data, line_start)):
            if kind and field.name in naming.SECRET_DATA:
                yield from _find_in_inline_data(data, field.start, field.end)
                yield from _check_field(data, field, test)[0]
            elif not kind and naming.plain(field.name) in naming.VALUE_FIELDS:
                yield from _check_field(data, field, test)[0]
                break


def _find_in_inline_data(data: bytes, start: int, end: int) -> Iterator[Span]:
    """The values in `"data": {...}` of a Kubernetes Secret in one line, as in kubectl's annotation."""
    for mapping in _INLINE_DATA.finditer(data, start, end):
        for value in _INLINE_VALUE.finditer(data, *mapping.span(1)):
            if span := marked(data, *value.span(value.lastindex or 0)):
                yield span


def _value_in_line(data: bytes, start: int, end: int) -> Span | None:
    """The value in the same line and the same braces or element as the field at this span."""
    if element := _ELEMENT_TEXT.match(data, end, end + NEAR_BYTES):
        return element.span(1)
    first = _line_start(data, start)
    last = end + _line_end(data[end : end + NEAR_BYTES], 0)
    earlier = list(_VALUE_FIELD.finditer(data, start - NEAR_BYTES if first is None else first, start))
    for field in filter(None, (_VALUE_FIELD.search(data, end, last), *earlier[-1:])):
        reach = field.end() + 16 * NEAR_BYTES
        forms = (form.match(data, field.end(), reach) for form in (_QUOTED, _CONTAINER, _BARE_IN_LINE))
        value = next(filter(None, forms))
        stop = max(value.end(), data.find(b"</", field.end(), last)) if field[0].endswith(b">") else value.end()
        if field.start() < start and (start < stop or (value.re is _BARE_IN_LINE and value[0][:1] == b'"')):
            continue  # the field is a part of this value
        if not _OTHER_RECORD.search(data, *((end, field.end()) if field.start() >= end else (stop, start))):
            return field.end(), stop
    return None


def _other_fields(data: bytes, own: _Line) -> Iterator[_Line]:
    """The other fields of the record that a line is a field of: those after it, then those before it."""
    if not own.name:
        # The line opens the record: an element with more attributes, or a block of HCL.
        yield from islice(_lines_below(data, own), 5)
        return
    for forwards in (True,) if own.starts_item else (True, False):
        marks = 0
        for line in (_lines_after if forwards else _lines_before)(data, own):
            if (marks := marks + bool(_RECORD.search(data, line.start, line.end))) > RECORD_MARKS_MAX:
                break
            content = data[line.content : line.content + 1].strip()
            if line.indent > own.indent or content == b"#" or (not content and (own.indent or own.name == "kind")):
                continue
            if line.indent == own.indent > 0 and content in b"}]":
                continue
            if content == b"<" and not line.name and not forwards and data[line.end - 1] != ord(">"):
                yield _read_line(data, data.find(b" ", line.content, line.end) + 1 or line.start)  # `<add value="..."`
            if line.indent < own.indent or line.name in ("", own.name) or (forwards and line.starts_item):
                break
            yield line
            if line.starts_item:
                break


def _find_in_tables(data: bytes) -> Iterator[Span]:
    """A printed table: the column under a secret's name, and the cell beside one."""
    at = 0
    while (match := _COLUMN.search(data, at)) is not None:
        start, at = _line_start(data, match.start()), _line_end(data, match.end() - 1) + 1
        if start is None:
            continue
        first = _read_line(data, start)
        bars = data.count(b"|", first.start, first.end)
        above = next(_lines_before(data, first), None)
        is_header = above is None or not (b"|" in data[above.start : above.end] or _is_rule_below_names(data, above))
        columns: dict[int, Test] = {}
        for line in chain([first], _lines_after(data, first)):
            row = data[line.start : line.end]
            if not row.strip(b" \t\r-+=:|"):
                continue
            if row.count(b"|") != bars or row.rstrip().endswith((b";", b"{", b",")):
                break
            at, cells = line.end, row.decode("utf-8", "surrogateescape").split("|")
            names = {column: test for column, cell in enumerate(cells) if (test := _proof_for_cell(cell))}
            if line is first and is_header:
                columns = names
                continue
            offset = line.start
            for column, cell in enumerate(row.split(b"|")):
                if test := names.get(column - 1) or columns.get(column):
                    yield from _check_value(data, offset + len(cell) - len(cell.lstrip()), offset + len(cell), test)
                offset += len(cell) + 1


def _is_rule_below_names(data: bytes, line: _Line) -> bool:
    above = next(_lines_before(data, line), None)
    return b"--" in data[line.start : line.end] and above is not None and b"|" in data[above.start : above.end]


def _proof_for_cell(cell: str) -> Test | None:
    return proof_for(cell) if len(cell.split()) <= 3 and ":" not in cell and "=" not in cell else None


def _find_in_commands(data: bytes) -> Iterator[Span]:
    patterns = _COMMANDS if _ANY_COMMAND.search(data) else ()
    for match in chain.from_iterable(pattern.finditer(data) for pattern in patterns):
        start, end = match.span(1)
        if data[start] in b"\"'":
            start, end = start + 1, end - 1
        elif data[start - 1] == ord(" ") and _PROSE.match(data, start):
            continue
        if is_secret(data[start:end].decode("utf-8", "replace"), password):
            yield start, end
