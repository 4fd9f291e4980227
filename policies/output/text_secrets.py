"""Find secrets in plain text by their names or flags: in settings, records, printed tables and command lines. Pure.

YAML, JSON, HCL, TOML, XML and `.env` are read by their lines and indents, so that a fragment is read like a whole file,
also behind line numbers, grep's file names and diff markers. Only lines near a secret-related word are read.
All texts are the bytes of a `Layer`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain, islice, tee
from typing import Final, NamedTuple

import re2

from sluicegate.policies.output import naming
from sluicegate.policies.output.generated import find_generated, read_generated
from sluicegate.policies.output.key_tails import KEY_END, find_key_lines
from sluicegate.policies.output.literals import is_literal, is_source_code
from sluicegate.policies.output.naming import SecretValidator, choose_child_validator, choose_validator, is_secret
from sluicegate.policies.output.secret_validators import (
    Span,
    is_random,
    marked_secret,
    password,
    password_not_words,
    random_key,
    random_text,
)

NEAR_BYTES: Final = 512
"""How far a name may be from the start of its line, and from its value within a line."""
RECORD_MARKS_MAX: Final = 4
"""A record ends after this many more lines with a flag or a secret's name, so that no line is read over and over."""

_HINT: Final = naming.HINT.encode()
_NAME_FIELDS: Final = "|".join(naming.NAME_FIELDS).encode()
_MARKS: Final = "|".join(naming.MARK_FIELDS).encode()
_ASSIGN: Final = rb"[\"']?[ \t]*(?:=>|[:=>])[ \t]*"
_SETTING: Final = re2.compile(
    rb"(?im)(?:^|[\x00\x01])[^\n\x00\x01(=]*?(?:%b)s?(?:[_ -]?(?:value|text|plain|string))?[\"']?[ \t]*[:=]" % _HINT
)
_RECORD: Final = re2.compile(
    rb"(?i)\b(?:(?:(?:%b)%b[\"']?|variable \")(?P<name>[\w./:-]*(?:%b)[\w.-]*)|(?:is_?)?(?:%b)%b[\"']?(?:true|yes)\b|"
    rb"type%b[\"']?(?:%b)\b|(?P<kind>kind)%b[\"']?Secret\b)"
    % (_NAME_FIELDS, _ASSIGN, _HINT, _MARKS, _ASSIGN, _ASSIGN, "|".join(naming.SECRET_TYPES).encode(), _ASSIGN)
)
_MARGIN: Final = re.compile(
    # the JSON before a text's first line; grep's file and line, or a line number; a diff marker; indent; a list's dash
    # An atomic group, not `{1,8}+`: Python 3.11.2 (Debian 12) does not go back after a repetition that fails halfway.
    rb"(?:[\[{](?>(?:[\[{, ]*\"[\w./-]+\": ?(?:\"[\w./-]*\"|[0-9]+)?){1,8})\")?"
    rb"(?:[\w./@-]{1,200}?[:-][0-9]{1,7}[:-]|[\w/@-]{0,200}\.[\w./-]{1,80}:(?=\w+=|  )|"
    rb" {0,8}[0-9]{1,7}(?:\t|\xe2\x86\x92|[:|-]))?(?P<indent>(?:\+|-(?! [^ ]|--))?[ \t]*(?P<dash>- +)?)"
)
_FIELD: Final = re.compile(
    rb"(?:export +|set +|\$env:|ENV +)?(?P<quote>[\"']?)(?P<name>[\w.\x80-\xff][\w .\x80-\xff-]{0,60}?)(?P=quote)"
    rb"[ \t]{0,80}(?::{1,3}=|=>|=(?!=)|:(?!:))[ \t]*|<(?P<tag>\w{1,60})>"
)
_VALUE_FIELD: Final = re.compile(rb"(?i)(?<![\w/])(?:%b)%b" % ("|".join(naming.VALUE_FIELDS).encode(), _ASSIGN))
_OTHER_RECORD: Final = re.compile(rb"(?i)[{}]|\\n|/>|[\"']>\s*<(?!value)|</\w+>\s*</|\),")
_ELEMENT_TEXT: Final = re.compile(rb"(?:[\"'][^<>\x00]{0,80}|</key>[^<\x00]*<string)>([^<\n\x00]+)</")
_QUOTED: Final = re.compile(
    rb"""[bur@]?(?:"{3}([^"\x00]+)"{3}|"((?>[^"\\\n\x00]|\\[^\x00])*+)"|'((?>[^'\n\x00]|'')*+)'|`([^`\n\x00]*)`)"""
)
_BARE_IN_LINE: Final = re.compile(rb"[^\s,}<\x00]*")
_AFTER_VALUE: Final = re.compile(rb" #|</|\"(?:[}\]]|, ?\")")
_CONTAINER: Final = re.compile(rb"[\[{](?>\"(?>[^\"\\\n\x00]|\\.)*+\"|[^\]}\"\n\x00])*+[\]}]")
_STRING: Final = re.compile(rb"\"((?>[^\"\\]|\\.)*+)\"(\s*:)?")
_BLOCK: Final = re.compile(rb"[|>][+-]?[0-9]?|<<-?[A-Z]+")
_INLINE_DATA: Final = re.compile(rb"\b(?:data|stringData)\"?: ?\{([^{}]*)")
_INLINE_VALUE: Final = re.compile(rb": ?(?:\"((?>[^\"\\]|\\.)*+)|([^\s,]+))")
_LINE: Final = re.compile(rb"[^\n\x00\x01]*")
_COLUMN: Final = re2.compile(rb"(?im)(?:%b)s?[ \t]*\|(?:[^|]|$)|\|[\w .-]*(?:%b)s?[ \t\r]*$" % (_HINT, _HINT))
_CODE_WITH_BARS: Final = re2.compile(
    rb"^[\w ]+ = |'\w[^\s'|]*\|[^\s']*\|[^\s']*'|\"\w[^\s\"|]*\|[^\s\"]*\|[^\s\"]*\"[^}]"
)
"""A union of types, or the alternatives of a regular expression. Its bars separate no cells."""
_PROSE: Final = re.compile(
    rb"(?i:option|flag|argument|parameter|switch)(?:e?s)?\b|[a-z]+ (?:from|to|the|is|a) |"
    rb"(?:and|also|can|cannot|does|may|must|should|was|will|when|instead|requires|takes|documentation)[ .,]"
)
"""What follows an option that is mentioned in prose rather than used."""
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
_KEY_NAME: Final = rb"(?:\w[\w.:-]{0,60})?(?:%b)[\w.-]{0,40}" % _HINT
_CONVERSIONS: Final = rb"\[\]byte|bytes|String::from|new String|Buffer\.from|(?:pydantic\.)?Field"
"""Calls whose first argument is the value itself. In other calls it is more often a label or a key to look up."""
_KEYED_ASSIGNMENT: Final = re2.compile(
    # A name without quotes in brackets is a variable, but in a shell, which has no space before `=`.
    rb"(?i)(?:(?:\[ ?[\"':]|\{[\"']?)(%b)[\"']? ?[\]}]\]? *(?:(?:\|\||\?\?)?=|<-) *|\[(%b)\]=|"
    rb"\b(?:set|put)\w{0,24}\((?:[\w.]{1,40}, )?[\"':](%b)[\"']?,"
    rb"(?:\r?\n(?:[\w./ :-]{0,200}[0-9](?:[\t:]|\x{2192})|\+)?)?[ \t]{0,40}|"
    rb"\b(%b)(?:: ?[\w.\[\]| ]{1,40}?)? ?:?= ?(?:(?:%b)\(|[\w.]{1,40}\(default=)|"
    rb"\([\"'](?:--)?(%b)[\"'],[^()\n\x00]{0,80}?default ?= ?)[bur@]?[\"']"
    % (*[_KEY_NAME] * 4, _CONVERSIONS, _KEY_NAME)
)
"""A subscript, setter, conversion or default, up to the quote of its value: `environ["NAME"] = "`, `name = bytes("`."""
_MESSAGES: Final = re.compile(rb"(?i)(?:err|error|message|msg|label|hint|title|placeholder)s?\W{1,5}\Z")
_SETTINGS: Final = re.compile(rb"(?i)env|conf|setting|propert")
_TOKEN: Final = re.compile(rb"[\w+/.~-]+")
RECEIVER_BYTES: Final = 24
"""How much text before a subscript or setter is read for the name of what it changes."""


class _Line(NamedTuple):
    """A parsed line. ``name`` is its field name, or empty; ``content`` and ``value`` are start offsets."""

    start: int
    end: int
    indent: int
    starts_item: bool
    content: int
    name: str
    value: int


def find_in_text(data: bytes) -> Iterator[Span]:
    """Yield the spans of the secrets. They may overlap."""
    return chain(
        _find_in_settings(data),
        _find_in_keyed_assignments(data),
        _find_in_records(data),
        _find_in_tables(data),
        _find_in_commands(data),
        _find_in_key_tails(data),
        find_generated(data),
    )


def _find_line_end(data: bytes, position: int) -> int:
    return match.end() if (match := _LINE.match(data, position)) else position


def _find_line_start(data: bytes, position: int, reach: int = NEAR_BYTES) -> int | None:
    """Return where the line starts; None if that is more than ``reach`` bytes away."""
    start = first = max(0, position - reach)
    for separator in b"\n\x00\x01":
        start = max(start, data.rfind(separator, start, position) + 1)
    return None if 0 < first == start else start


def _read_line(data: bytes, start: int) -> _Line:
    end = _find_line_end(data, start)
    margin = _MARGIN.match(data, start, end)
    indent, dash, content = (len(margin["indent"]), bool(margin["dash"]), margin.end()) if margin else (0, False, start)
    field = _FIELD.match(data, content, end)
    name = (field["name"] or field["tag"]).decode("utf-8", "replace") if field else ""
    return _Line(start, end, indent, dash, content, name, field.end() if field else content)


def _iter_lines_after(data: bytes, line: _Line) -> Iterator[_Line]:
    while data[line.end : line.end + 1] == b"\n":
        line = _read_line(data, line.end + 1)
        yield line


def _iter_lines_before(data: bytes, line: _Line) -> Iterator[_Line]:
    while data[line.start - 1 : line.start] == b"\n":
        line = _read_line(data, _find_line_start(data, line.start - 1, len(data)) or 0)
        yield line


def _iter_nested_lines(data: bytes, above: _Line) -> Iterator[_Line]:
    """Yield the following lines that have a deeper indent, without the empty ones."""
    for line in _iter_lines_after(data, above):
        if data[line.content : line.end].strip():
            if line.indent <= above.indent:
                return
            yield line


def _check_value(data: bytes, start: int, end: int, validator: SecretValidator) -> Iterator[Span]:
    """Yield the span of the value that starts here, up to its closing quote or else ``end``, if it is a secret."""
    if validator is marked_secret and (container := _CONTAINER.match(data, start, end)):
        strings = (match for match in _STRING.finditer(data, *container.span()) if not match[2])
        yield from filter(None, (marked_secret(data, *match.span(1)) for match in strings))
        return
    if validator not in (random_key, random_text) and (span := read_generated(data, start)) and span[1] <= end:
        yield span
        return
    if quoted := _QUOTED.match(data, start):
        start, end = quoted.span(quoted.lastindex or 0)
    else:
        value = _AFTER_VALUE.split(data[start:end], 1)[0]
        end = start + len(value.rstrip(b" \t\r,\\"))
        start += value[:1] in (b'"', b"'")
    if is_secret(data[start:end].decode("utf-8", "replace"), validator) and is_literal(data, start, end):
        yield start, end


def _check_field(data: bytes, line: _Line, validator: SecretValidator) -> tuple[list[Span], int]:
    """Return the secrets in a field's value, which may span several lines, and the offset read so far."""
    value = data[line.value : line.end].strip()
    value = b"" if value.startswith(b"# ") else value
    if _BLOCK.fullmatch(value):
        block = [(below.content, below.end) for below in _iter_nested_lines(data, line)]
        has_secret = any(is_secret(data[start:end].decode("utf-8", "replace"), validator) for start, end in block)
        return block if has_secret else [], block[-1][1] if block else line.end
    if value and not (validator is marked_secret and value in (b"{", b"[")):
        spans = list(_check_value(data, line.value, line.end, validator))
        for following in _iter_lines_after(data, line) if spans else ():
            rest = data[following.content : following.end].rstrip(b" \r\\\"'")
            is_continued = value.endswith(b"\\") and not value.endswith(b" \\")
            if not rest or not (is_continued or (b"=" not in rest.rstrip(b"=") and is_random(rest))):
                break
            spans.append((following.content, following.content + len(rest)))
            line, value = following, data[following.content : following.end].strip()
        return spans, line.end
    spans, end = [], line.end
    if validator is not marked_secret and is_source_code(data, line.value):
        return spans, end  # `if not api_key:`
    for below in _iter_nested_lines(data, line):
        is_plain_value = not below.name and not below.starts_item
        child_validator = validator if is_plain_value else choose_child_validator(line.name, validator, below.name)
        if data[below.content : below.content + 1] != b"#" and child_validator is not None:
            spans += _check_value(data, below.value, below.end, child_validator)
        end = below.end
    return spans, end


def _find_in_settings(data: bytes) -> Iterator[Span]:
    """Find secrets in lines `name = value` and `name: value`, and in lines nested under a name without a value."""
    position = read_to = 0
    while (match := _SETTING.search(data, position)) is not None:
        start, position = _find_line_start(data, match.end()), _find_line_end(data, match.end())
        if start is None or (validator := choose_validator((line := _read_line(data, start)).name)) is None:
            continue
        # A block is read once, however many names in it open another.
        if start >= read_to or data[line.value : line.end].strip():
            spans, end = _check_field(data, line, validator)
            read_to = max(read_to, end)
            position = end if data[line.value : line.end].strip() else position
            yield from spans


def _find_in_keyed_assignments(data: bytes) -> Iterator[Span]:
    """Find a quoted secret that is stored under its name by a subscript, a setter, a conversion or a default."""
    for match in _KEYED_ASSIGNMENT.finditer(data):
        name_start, name_end = max(match.span(group) for group in range(1, _KEYED_ASSIGNMENT.groups + 1))
        name = data[name_start:name_end].decode("utf-8", "replace")
        validator = naming.choose_record_validator(name)
        first = max(0, match.start() - RECEIVER_BYTES)
        value = _QUOTED.match(data, match.end() - 1, match.end() + NEAR_BYTES)
        if validator is None or value is None or _MESSAGES.search(data, first, name_start):
            continue
        # Programs also store harmless cookies, and texts under names such as `AuthorizationFilter`.
        is_doubtful = validator is password_not_words or choose_validator(name) is None
        if is_doubtful and not any(map(is_random, _TOKEN.findall(value[0]))):
            continue
        # Outside of settings, several words are more often a message than a passphrase.
        if b" " not in value[0] or _SETTINGS.search(data, first, name_start):
            yield from _check_value(data, *value.span(), validator)


def _find_in_key_tails(data: bytes) -> Iterator[Span]:
    """Find the lines of a private key above its END line."""
    at = 0
    while (match := KEY_END.search(data, at)) is not None:
        start, at = _find_line_start(data, match.start()), _find_line_end(data, match.end())
        if start is not None:
            lines, copies = tee(_iter_lines_before(data, _read_line(data, start)))
            spans = find_key_lines(data[line.content : line.end] for line in copies)
            for (first, last), line in zip(spans, lines, strict=False):
                yield line.content + first, line.content + last


def _find_in_records(data: bytes) -> Iterator[Span]:
    """Find the value of a record that has a secret's name in another field, or a flag like `sensitive: true`."""
    read_to, last_line = 0, -1
    for match in _RECORD.finditer(data):
        name, kind = match.groups()
        validator = naming.choose_record_validator(name.decode("utf-8", "replace")) if name else marked_secret
        if validator is None:
            continue
        start, end = match.span()
        if kind and start >= read_to:
            first, read_to = _find_line_start(data, start, len(data)) or 0, _find_line_end(data, end)
            yield from _find_in_inline_data(data, first, read_to)
        elif not kind and (value := _find_value_in_line(data, start, end)) is not None:
            yield from _check_value(data, *value, validator)
            continue
        line_start = _find_line_start(data, start)
        if line_start is None or line_start == last_line:
            continue
        last_line = line_start
        for field in _iter_sibling_fields(data, _read_line(data, line_start)):
            if kind and field.name in naming.SECRET_DATA:
                yield from _find_in_inline_data(data, field.start, field.end)
                yield from _check_field(data, field, validator)[0]
            elif not kind and naming.normalize_field_name(field.name) in naming.VALUE_FIELDS:
                yield from _check_field(data, field, validator)[0]
                break


def _find_in_inline_data(data: bytes, start: int, end: int) -> Iterator[Span]:
    """Find the values in `"data": {...}` of a one-line Kubernetes Secret, as in kubectl's annotation."""
    for mapping in _INLINE_DATA.finditer(data, start, end):
        for value in _INLINE_VALUE.finditer(data, *mapping.span(1)):
            if span := marked_secret(data, *value.span(value.lastindex or 0)):
                yield span


def _find_value_in_line(data: bytes, start: int, end: int) -> Span | None:
    """Return the span of the value in the same line and the same braces or element as the field at this span."""
    if element := _ELEMENT_TEXT.match(data, end, end + NEAR_BYTES):
        return element.span(1)
    first = _find_line_start(data, start)
    last = end + _find_line_end(data[end : end + NEAR_BYTES], 0)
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


def _iter_sibling_fields(data: bytes, origin: _Line) -> Iterator[_Line]:
    """Yield the other fields of the record that a line belongs to: those after it, then those before it."""
    if not origin.name:
        # The line opens the record: an element with more attributes, or a block of HCL.
        yield from islice(_iter_nested_lines(data, origin), 5)
        return
    for forwards in (True,) if origin.starts_item else (True, False):
        marks = 0
        for line in (_iter_lines_after if forwards else _iter_lines_before)(data, origin):
            if (marks := marks + bool(_RECORD.search(data, line.start, line.end))) > RECORD_MARKS_MAX:
                break
            content = data[line.content : line.content + 1].strip()
            if (
                line.indent > origin.indent
                or content == b"#"
                or (not content and (origin.indent or origin.name == "kind"))
            ):
                continue
            if line.indent == origin.indent > 0 and content in b"}]":
                continue
            if content == b"<" and not line.name and not forwards and data[line.end - 1] != ord(">"):
                yield _read_line(data, data.find(b" ", line.content, line.end) + 1 or line.start)  # `<add value="..."`
            if line.indent < origin.indent or line.name in ("", origin.name) or (forwards and line.starts_item):
                break
            yield line
            if line.starts_item:
                break


def _find_in_tables(data: bytes) -> Iterator[Span]:
    """Find secrets in a printed table: the column under a secret's name, and the cell beside one."""
    position = 0
    while (match := _COLUMN.search(data, position)) is not None:
        start, position = _find_line_start(data, match.start()), _find_line_end(data, match.end() - 1) + 1
        if start is None:
            continue
        first = _read_line(data, start)
        bars = data.count(b"|", first.start, first.end)
        above = next(_iter_lines_before(data, first), None)
        is_header = above is None or not (b"|" in data[above.start : above.end] or _is_header_rule(data, above))
        columns: dict[int, SecretValidator] = {}
        for line in chain([first], _iter_lines_after(data, first)):
            row = data[line.start : line.end]
            if not row.strip(b" \t\r-+=:|"):
                continue
            if row.count(b"|") != bars or row.rstrip().endswith((b";", b"{", b",")):
                break
            position, cells = line.end, row.decode("utf-8", "surrogateescape").split("|")
            names = {
                column: validator for column, cell in enumerate(cells) if (validator := _choose_cell_validator(cell))
            }
            if names and _CODE_WITH_BARS.search(data[line.content : line.end]):
                names = {}
            if line is first and is_header:
                columns = names
                continue
            offset = line.start
            for column, cell in enumerate(row.split(b"|")):
                if validator := names.get(column - 1) or columns.get(column):
                    yield from _check_value(
                        data, offset + len(cell) - len(cell.lstrip()), offset + len(cell), validator
                    )
                offset += len(cell) + 1


def _is_header_rule(data: bytes, line: _Line) -> bool:
    above = next(_iter_lines_before(data, line), None)
    return b"--" in data[line.start : line.end] and above is not None and b"|" in data[above.start : above.end]


def _choose_cell_validator(cell: str) -> SecretValidator | None:
    return choose_validator(cell) if len(cell.split()) <= 3 and ":" not in cell and "=" not in cell else None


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
