r"""Find secrets in plain text by their names or flags: in settings, records, printed tables and command lines. Pure.

When an agent prints a configuration file, the file arrives as a single string. A password in it may look like any
other word, and its name may be on another line:

    >>> manifest = b"env:\n  - name: DB_PASS\n    value: sunshine\n  - name: TZ\n    value: Asia"
    >>> [manifest[start:end] for start, end in find_in_text(Layer(manifest))]
    [b'sunshine']

YAML, JSON, HCL, TOML, XML and `.env` files are not parsed. They are read by their lines and indentation, so a
fragment works as well as a whole file, even behind line numbers, grep's file names or diff markers. Only the lines
near a word that suggests a secret are read. The argument ``data`` is always the scan text of a `Layer`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain, islice, tee
from typing import Final, NamedTuple

import re2

from sluicegate.policies.output import naming
from sluicegate.policies.output.boundaries import find_line_end
from sluicegate.policies.output.decodings import Layer
from sluicegate.policies.output.drawings import simplify_drawings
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
"""Matches what stands between a name and its value: ` = `, `": `, ` => `."""
_SETTING: Final = re2.compile(
    rb"(?im)(?:^|[\x00\x01])[^\n\x00\x01(=]*?(?:%b)s?(?:[_ -]?(?:value|text|plain|string))?[\"']?[ \t]*[:=]" % _HINT
)
"""Matches a line up to the operator after a name that suggests a secret: `  db_password:`, `export API_KEY=`."""
_RECORD: Final = re2.compile(
    rb"(?i)\b(?:(?:(?:%b)%b[\"']?|variable \")(?P<name>[\w./:-]*(?:%b)[\w.-]*)|(?:is_?)?(?:%b)%b[\"']?(?:true|yes)\b|"
    rb"type%b[\"']?(?:%b)\b|(?P<kind>kind)%b[\"']?Secret\b)"
    % (_NAME_FIELDS, _ASSIGN, _HINT, _MARKS, _ASSIGN, _ASSIGN, "|".join(naming.SECRET_TYPES).encode(), _ASSIGN)
)
"""Matches a field that declares another field secret: `name: DB_PASSWORD`, `sensitive = true`, `kind: Secret`.

A type counts too, as in `"Type": "SecureString"`.
"""
_MARGIN: Final = re.compile(
    # the JSON before a text's first line; grep's file and line, or a line number; a diff marker; indent; a list's dash
    # An atomic group, not `{1,8}+`: Python 3.11.2 (Debian 12) does not go back after a repetition that fails halfway.
    rb"(?:[\[{](?>(?:[\[{, ]*\"[\w./-]+\": ?(?:\"[\w./-]*\"|[0-9]+)?){1,8})\")?"
    rb"(?:[\w./@-]{1,200}?[:-][0-9]{1,7}[:-]|[\w/@-]{0,200}\.[\w./-]{1,80}:(?=\w+=|  )|"
    rb" {0,8}[0-9]{1,7}(?:\t|\xe2\x86\x92|[:|-]))?(?P<indent>(?:\+|-(?! [^ ]|--))?[ \t]*(?P<dash>- +)?)"
)
"""Matches everything before the content of a line: `app.yaml:12:  - `, `+    `."""
_FIELD: Final = re.compile(
    rb"(?:export +|set +|\$env:|ENV +)?(?P<quote>[\"']?)(?P<name>[\w.\x80-\xff][\w .\x80-\xff-]{0,60}?)(?P=quote)"
    rb"[ \t]{0,80}(?::{1,3}=|=>|=(?!=)|:(?!:))[ \t]*|<(?P<tag>\w{1,60})>"
)
"""Matches a field's name and operator, or an opening tag: `export DB_PASS=`, `"password": `, `<password>`."""
_VALUE_FIELD: Final = re.compile(rb"(?i)(?<![\w/])(?:%b)%b" % ("|".join(naming.VALUE_FIELDS).encode(), _ASSIGN))
"""Matches the start of the field that holds a record's value: `value: `, `default = `."""
_OTHER_RECORD: Final = re.compile(rb"(?i)[{}]|\\n|/>|[\"']>\s*<(?!value)|</\w+>\s*</|\),")
"""Matches a boundary between two records in one line: `}`, `/>`, `),`."""
_ELEMENT_TEXT: Final = re.compile(rb"(?:[\"'][^<>\x00]{0,80}|</key>[^<\x00]*<string)>([^<\n\x00]+)</")
"""Matches from the end of a name in XML to the end of the element's text (group 1): `">hunter2</`."""
_QUOTED: Final = re.compile(
    rb"""[bur@]?(?:"{3}([^"\x00]+)"{3}|"((?>[^"\\\n\x00]|\\[^\x00])*+)"|'((?>[^'\n\x00]|'')*+)'|`([^`\n\x00]*)`)"""
)
"""Matches a string in quotes: `"hunter2"`, `b'hunter2'`. The one group that matches holds the content."""
_BARE_IN_LINE: Final = re.compile(rb"[^\s,}<\x00]*")
"""Matches an unquoted value among other fields in a line: `hunter2`."""
_AFTER_VALUE: Final = re.compile(rb" #|</|\"(?:[}\]]|, ?\")")
"""Matches what ends an unquoted value: a comment (` #`), a closing tag (`</`) or the end of a JSON string (`"}`)."""
_CONTAINER: Final = re.compile(rb"[\[{](?>\"(?>[^\"\\\n\x00]|\\.)*+\"|[^\]}\"\n\x00])*+[\]}]")
"""Matches a list or an object within one line, up to the first closing bracket: `["a", "b"]`."""
_STRING: Final = re.compile(rb"\"((?>[^\"\\]|\\.)*+)\"(\s*:)?")
"""Matches a JSON string: `"text"`. Group 2 is set if the string is a key: `"name":`."""
_BLOCK: Final = re.compile(rb"[|>][+-]?[0-9]?|<<-?[A-Z]+")
"""Matches the start of a YAML block or a here-document, whose value is in the next lines: `|-`, `<<EOT`."""
_INLINE_DATA: Final = re.compile(rb"\b(?:data|stringData)\"?: ?\{([^{}]*)")
"""Matches the data of a Kubernetes Secret in one line: `data: {pw: aHVudGVyMg==`."""
_INLINE_VALUE: Final = re.compile(rb": ?(?:\"((?>[^\"\\]|\\.)*+)|([^\s,]+))")
"""Matches one value in that data, in quotes (group 1) or without (group 2): `: aHVudGVyMg==`."""
_COLUMN: Final = re2.compile(rb"(?im)(?:%b)s?[ \t]*\|(?:[^|]|$)|\|[\w .-]*(?:%b)s?[ \t\r]*$" % (_HINT, _HINT))
"""Matches a cell of a printed table that suggests a secret: `password | `, `| api_key`."""
_CODE_WITH_BARS: Final = re2.compile(
    rb"^[\w ]+ = |'\w[^\s'|]*\|[^\s']*\|[^\s']*'|\"\w[^\s\"|]*\|[^\s\"]*\|[^\s\"]*\"[^}]"
)
"""Matches code whose bars do not separate cells, such as a union type or a pattern: `Auth = `, `'key|token|pw'`."""
_PROSE: Final = re.compile(
    rb"(?i:option|flag|argument|parameter|switch)(?:e?s)?\b|[a-z]+ (?:from|to|the|is|a) |"
    rb"(?:and|also|can|cannot|does|may|must|should|was|will|when|instead|requires|takes|documentation)[ .,]"
)
"""Matches the words after an option that a manual mentions and does not use: `option`, `reads from `."""
_ARGUMENT: Final = rb"([^\s\x00\"'`-][^\s\x00\"'`]*|\"[^\"\n\x00]+\"|'[^'\n\x00]+')"
"""Matches the argument of an option, with or without quotes: `hunter2`, `'two words'`."""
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
"""Patterns for commands that take a password, which is group 1: `curl -u ann:hunter2`, `mysql -phunter2`."""
_ANY_COMMAND: Final = re2.compile(b"|".join(pattern.pattern for pattern in _COMMANDS))
_KEY_NAME: Final = rb"(?:\w[\w.:-]{0,60})?(?:%b)[\w.-]{0,40}" % _HINT
"""Matches a whole name that contains a word for a secret: `spring.db.password`."""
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
"""Matches a subscript, setter, conversion or default up to the opening quote of its value.

Examples are `environ["DB_PASS"] = "`, `setProperty("db.password", "` and `api_key = bytes("`. Each form has its own
group for the name.
"""
_MESSAGES: Final = re.compile(rb"(?i)(?:err|error|message|msg|label|hint|title|placeholder)s?\W{1,5}\Z")
"""Matches the name of a collection of messages, whose values are not secrets: `errors["`."""
_SETTINGS: Final = re.compile(rb"(?i)env|conf|setting|propert")
"""Matches a part of the name of a collection of settings: `environ`, `config`."""
_TOKEN: Final = re.compile(rb"[\w+/.~-]+")
RECEIVER_BYTES: Final = 24
"""How much text before a subscript or setter is read for the name of what it changes."""


class _Line(NamedTuple):
    """A parsed line. All positions are offsets in the scan text."""

    start: int
    end: int
    indent: int
    """The width of the indentation, including a diff marker and the dash of a list item."""
    starts_item: bool
    """Whether the line starts an item of a YAML list."""
    content_start: int
    """Where the content starts, after any line number and the indentation."""
    name: str
    """The name of the line's field, or an empty string if the line is not a field."""
    value_start: int
    """Where the field's value starts. It equals ``content_start`` if the line is not a field."""


def find_in_text(layer: Layer) -> Iterator[Span]:
    """Yield the spans of the secrets. They may overlap."""
    data = layer.data
    return chain(
        _find_in_settings(data),
        _find_in_keyed_assignments(data),
        _find_in_records(data),
        _find_in_tables(layer),
        _find_in_commands(data),
        _find_in_key_tails(data),
        find_generated(data),
    )


def _find_line_start(data: bytes, position: int, reach: int = NEAR_BYTES) -> int | None:
    """Return where the line starts; None if that is more than ``reach`` bytes away."""
    start = search_start = max(0, position - reach)
    for separator in b"\n\x00\x01":
        start = max(start, data.rfind(separator, start, position) + 1)
    if start == search_start and search_start > 0:
        return None  # the search reached neither a separator nor the start of the text
    return start


def _read_line(data: bytes, start: int) -> _Line:
    """Parse the line that starts at this offset."""
    end = find_line_end(data, start)
    indent, starts_item, content_start = 0, False, start
    if margin := _MARGIN.match(data, start, end):
        indent, starts_item, content_start = len(margin["indent"]), bool(margin["dash"]), margin.end()
    name, value_start = "", content_start
    if field := _FIELD.match(data, content_start, end):
        name = (field["name"] or field["tag"]).decode("utf-8", "replace")
        value_start = field.end()
    return _Line(start, end, indent, starts_item, content_start, name, value_start)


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
        if data[line.content_start : line.end].strip():
            if line.indent <= above.indent:
                return
            yield line


def _check_value(data: bytes, start: int, end: int, validator: SecretValidator) -> Iterator[Span]:
    """Yield the span of the value that starts here, up to its closing quote or else ``end``, if it is a secret."""
    if validator is marked_secret and (container := _CONTAINER.match(data, start, end)):
        for string in _STRING.finditer(data, *container.span()):
            is_key = bool(string[2])
            if not is_key and (span := marked_secret(data, *string.span(1))):
                yield span
        return
    if validator not in (random_key, random_text):
        # A generated password may contain quotes, at which the code below would cut it.
        generated = read_generated(data, start)
        if generated is not None and generated[1] <= end:
            yield generated
            return
    if quoted := _QUOTED.match(data, start):
        start, end = quoted.span(quoted.lastindex or 0)
    else:
        value = _AFTER_VALUE.split(data[start:end], 1)[0]
        end = start + len(value.rstrip(b" \t\r,\\"))
        if value.startswith((b'"', b"'")):
            start += 1  # a quote that is never closed
    if is_secret(data[start:end].decode("utf-8", "replace"), validator) and is_literal(data, start, end):
        yield start, end


def _check_field(data: bytes, line: _Line, validator: SecretValidator) -> tuple[list[Span], int]:
    """Return the secrets in a field's value, which may span several lines, and the offset read so far."""
    value = data[line.value_start : line.end].strip()
    if _BLOCK.fullmatch(value):
        return _check_block(data, line, validator)
    is_comment = value.startswith(b"# ")
    opens_marked_container = validator is marked_secret and value in (b"{", b"[")
    if not value or is_comment or opens_marked_container:
        return _check_nested_lines(data, line, validator)
    return _check_inline_value(data, line, validator)


def _check_block(data: bytes, line: _Line, validator: SecretValidator) -> tuple[list[Span], int]:
    """Check the YAML block or here-document below a line. If any of its lines is a secret, all of them are."""
    block = [(below.content_start, below.end) for below in _iter_nested_lines(data, line)]
    if not block:
        return [], line.end
    _, block_end = block[-1]
    if any(is_secret(data[start:end].decode("utf-8", "replace"), validator) for start, end in block):
        return block, block_end
    return [], block_end


def _check_inline_value(data: bytes, line: _Line, validator: SecretValidator) -> tuple[list[Span], int]:
    """Check a value that starts on the line of its name. A secret may continue on the following lines."""
    spans = list(_check_value(data, line.value_start, line.end, validator))
    if not spans:
        return spans, line.end
    previous_text, read_to = data[line.value_start : line.end].strip(), line.end
    for following in _iter_lines_after(data, line):
        text = data[following.content_start : following.end]
        rest = text.rstrip(b" \r\\\"'")
        if not rest:
            break
        # A backslash after a space continues a command with its next argument, and not the value.
        is_continued = previous_text.endswith(b"\\") and not previous_text.endswith(b" \\")
        is_next_setting = b"=" in rest.rstrip(b"=")
        if not is_continued and (is_next_setting or not is_random(rest)):
            break
        spans.append((following.content_start, following.content_start + len(rest)))
        previous_text, read_to = text.strip(), following.end
    return spans, read_to


def _check_nested_lines(data: bytes, line: _Line, validator: SecretValidator) -> tuple[list[Span], int]:
    """Check the indented lines below a name that has no value on its own line, such as `passwords:`."""
    if validator is not marked_secret and is_source_code(data, line.value_start):
        return [], line.end  # `if not api_key:`
    spans: list[Span] = []
    read_to = line.end
    for below in _iter_nested_lines(data, line):
        is_plain_value = not below.name and not below.starts_item
        child_validator = validator if is_plain_value else choose_child_validator(line.name, validator, below.name)
        is_comment = data.startswith(b"#", below.content_start)
        if child_validator is not None and not is_comment:
            spans += _check_value(data, below.value_start, below.end, child_validator)
        read_to = below.end
    return spans, read_to


def _find_in_settings(data: bytes) -> Iterator[Span]:
    """Find secrets in lines `name = value` and `name: value`, and in lines nested under a name without a value."""
    position = read_to = 0
    while (match := _SETTING.search(data, position)) is not None:
        start, position = _find_line_start(data, match.end()), find_line_end(data, match.end())
        if start is None:
            continue
        line = _read_line(data, start)
        validator = choose_validator(line.name)
        if validator is None:
            continue
        has_inline_value = bool(data[line.value_start : line.end].strip())
        if start < read_to and not has_inline_value:
            continue  # this name opens a block inside a block that has already been read
        spans, end = _check_field(data, line, validator)
        read_to = max(read_to, end)
        if has_inline_value:
            position = end
        yield from spans


def _find_in_keyed_assignments(data: bytes) -> Iterator[Span]:
    """Find a quoted secret that is stored under its name by a subscript, a setter, a conversion or a default."""
    for match in _KEYED_ASSIGNMENT.finditer(data):
        # Only one group matches. The others have the span (-1, -1).
        name_start, name_end = max(match.span(group) for group in range(1, _KEYED_ASSIGNMENT.groups + 1))
        name = data[name_start:name_end].decode("utf-8", "replace")
        validator = naming.choose_record_validator(name)
        receiver_start = max(0, match.start() - RECEIVER_BYTES)
        value = _QUOTED.match(data, match.end() - 1, match.end() + NEAR_BYTES)
        if validator is None or value is None or _MESSAGES.search(data, receiver_start, name_start):
            continue
        # Programs also store harmless cookies, and texts under names such as `AuthorizationFilter`.
        is_doubtful = validator is password_not_words or choose_validator(name) is None
        if is_doubtful and not any(map(is_random, _TOKEN.findall(value[0]))):
            continue
        # Outside of settings, several words are more often a message than a passphrase.
        if b" " not in value[0] or _SETTINGS.search(data, receiver_start, name_start):
            yield from _check_value(data, *value.span(), validator)


def _find_in_key_tails(data: bytes) -> Iterator[Span]:
    """Find the lines of a private key above its END line."""
    position = 0
    while (match := KEY_END.search(data, position)) is not None:
        start, position = _find_line_start(data, match.start()), find_line_end(data, match.end())
        if start is None:
            continue
        # The lines are read lazily and needed twice: for their text, and to turn spans into offsets in the scan text.
        lines, same_lines = tee(_iter_lines_before(data, _read_line(data, start)))
        spans = find_key_lines(data[line.content_start : line.end] for line in same_lines)
        for (key_start, key_end), line in zip(spans, lines, strict=False):
            yield line.content_start + key_start, line.content_start + key_end


def _find_in_records(data: bytes) -> Iterator[Span]:
    """Find the value of a record that has a secret's name in another field, or a flag like `sensitive: true`."""
    read_to, previous_line_start = 0, -1
    for match in _RECORD.finditer(data):
        name, kind = match.groups()
        is_kubernetes_secret = bool(kind)
        validator = naming.choose_record_validator(name.decode("utf-8", "replace")) if name else marked_secret
        if validator is None:
            continue
        start, end = match.span()
        # First look for the value in the same line.
        if is_kubernetes_secret:
            if start >= read_to:
                whole_line_start = _find_line_start(data, start, reach=len(data)) or 0
                read_to = find_line_end(data, end)
                yield from _find_in_inline_data(data, whole_line_start, read_to)
        elif value := _find_value_in_line(data, start, end):
            yield from _check_value(data, *value, validator)
            continue
        # Then look in the other lines of the record, once for each line that has a match.
        line_start = _find_line_start(data, start)
        if line_start is None or line_start == previous_line_start:
            continue
        previous_line_start = line_start
        for field in _iter_sibling_fields(data, _read_line(data, line_start)):
            if is_kubernetes_secret and field.name in naming.SECRET_DATA:
                yield from _find_in_inline_data(data, field.start, field.end)
                spans, _ = _check_field(data, field, validator)
                yield from spans
            elif not is_kubernetes_secret and naming.normalize_field_name(field.name) in naming.VALUE_FIELDS:
                spans, _ = _check_field(data, field, validator)
                yield from spans
                break


def _find_in_inline_data(data: bytes, start: int, end: int) -> Iterator[Span]:
    """Find the values in `"data": {...}` of a one-line Kubernetes Secret, as in kubectl's annotation."""
    for mapping in _INLINE_DATA.finditer(data, start, end):
        for value in _INLINE_VALUE.finditer(data, *mapping.span(1)):
            if span := marked_secret(data, *value.span(value.lastindex or 0)):
                yield span


def _find_value_in_line(data: bytes, start: int, end: int) -> Span | None:
    """Return the span of the value that belongs to the name or flag at this span, if both are in one line.

    The value must be in the same braces or the same element, as in `{"name": "DB_PASS", "value": "hunter2"}`.
    """
    if element := _ELEMENT_TEXT.match(data, end, end + NEAR_BYTES):
        return element.span(1)
    search_start = _find_line_start(data, start)
    if search_start is None:
        search_start = start - NEAR_BYTES
    search_end = end + find_line_end(data[end : end + NEAR_BYTES], 0)

    field_after = _VALUE_FIELD.search(data, end, search_end)
    if field_after and not _OTHER_RECORD.search(data, end, field_after.end()):
        value_end, _ = _find_value_end(data, field_after, search_end)
        return field_after.end(), value_end

    fields_before = list(_VALUE_FIELD.finditer(data, search_start, start))
    if not fields_before:
        return None
    field_before = fields_before[-1]
    value_end, has_unclosed_quote = _find_value_end(data, field_before, search_end)
    if start < value_end or has_unclosed_quote:
        return None  # the name or flag is itself a part of this value
    if _OTHER_RECORD.search(data, value_end, start):
        return None
    return field_before.end(), value_end


def _find_value_end(data: bytes, field: re.Match[bytes], search_end: int) -> tuple[int, bool]:
    """Return where the value after a match of `_VALUE_FIELD` ends, and whether it opens a quote that is not closed."""
    start = field.end()
    limit = start + 16 * NEAR_BYTES
    delimited = _QUOTED.match(data, start, limit) or _CONTAINER.match(data, start, limit)
    value = delimited or _BARE_IN_LINE.match(data, start, limit)
    end = value.end() if value else start
    if field[0].endswith(b">"):  # the text of an element may contain spaces, and ends at the closing tag
        end = max(end, data.find(b"</", start, search_end))
    has_unclosed_quote = delimited is None and data.startswith(b'"', start)
    return end, has_unclosed_quote


def _iter_sibling_fields(data: bytes, origin: _Line) -> Iterator[_Line]:
    """Yield the other fields of the record that a line belongs to: those after it, then those before it."""
    if not origin.name:
        # The line opens the record: an element with more attributes, or a block of HCL.
        yield from islice(_iter_nested_lines(data, origin), 5)
        return
    yield from _iter_siblings_in_direction(data, origin, forwards=True)
    if not origin.starts_item:  # the lines above the start of a list item belong to another record
        yield from _iter_siblings_in_direction(data, origin, forwards=False)


def _iter_siblings_in_direction(data: bytes, origin: _Line, *, forwards: bool) -> Iterator[_Line]:
    """Yield the fields below or above a line that have the same indentation, until the record ends."""
    lines = _iter_lines_after(data, origin) if forwards else _iter_lines_before(data, origin)
    # A blank line ends an unindented record, except for a Kubernetes manifest.
    skips_blank_lines = origin.indent > 0 or origin.name == "kind"
    marks = 0
    for line in lines:
        if _RECORD.search(data, line.start, line.end):
            marks += 1
            if marks > RECORD_MARKS_MAX:
                return
        first_char = data[line.content_start : line.content_start + 1].strip()
        if line.indent > origin.indent or first_char == b"#" or (not first_char and skips_blank_lines):
            continue
        if origin.indent > 0 and line.indent == origin.indent and first_char in b"}]":
            continue  # the end of a sibling's nested value
        if not forwards and first_char == b"<" and not line.name and data[line.end - 1] != ord(">"):
            # The line opens the element and may have its first attribute: `<add value="..."`.
            space = data.find(b" ", line.content_start, line.end)
            yield _read_line(data, space + 1 if space >= 0 else line.start)
        # If the origin's name appears again, the next record has begun.
        if line.indent < origin.indent or line.name in ("", origin.name) or (forwards and line.starts_item):
            return
        yield line
        if line.starts_item:
            return


def _find_in_tables(layer: Layer) -> Iterator[Span]:
    """Find secrets in a printed table: the column under a secret's name, and the cell beside one."""
    data, position = simplify_drawings(layer.data), 0
    if _COLUMN.search(data) and layer.without_margins != layer.data:
        data = simplify_drawings(layer.without_margins)
    while (match := _COLUMN.search(data, position)) is not None:
        start, position = _find_line_start(data, match.start()), find_line_end(data, match.end() - 1) + 1
        if start is None:
            continue
        first = _read_line(data, start)
        bars = data.count(b"|", first.start, first.end)
        above = next(_iter_lines_before(data, first), None)
        is_header = above is None or not (b"|" in data[above.start : above.end] or _is_header_rule(data, above))
        header_validators: dict[int, SecretValidator] = {}
        for line in chain([first], _iter_lines_after(data, first)):
            row = data[line.start : line.end]
            if not row.strip(b" \t\r-+=:|"):
                continue  # a horizontal rule or a blank line
            if row.count(b"|") != bars or row.rstrip().endswith((b";", b"{", b",")):
                break  # the table has ended, or the line is code
            position = line.end
            row_validators = _choose_cell_validators(data, line)
            if line is first and is_header:
                header_validators = row_validators
                continue
            cell_start = line.start
            for column, cell in enumerate(row.split(b"|")):
                cell_end = cell_start + len(cell)
                # The cell's name is either in the cell to its left or in the header.
                validator = row_validators.get(column - 1) or header_validators.get(column)
                if validator is not None:
                    value_start = cell_end - len(cell.lstrip())
                    yield from _check_value(data, value_start, cell_end, validator)
                cell_start = cell_end + 1


def _is_header_rule(data: bytes, line: _Line) -> bool:
    """Check whether a line is the horizontal rule between a table's header and its rows."""
    above = next(_iter_lines_before(data, line), None)
    return b"--" in data[line.start : line.end] and above is not None and b"|" in data[above.start : above.end]


def _choose_cell_validators(data: bytes, line: _Line) -> dict[int, SecretValidator]:
    """Return a validator for each cell of a row that holds the name of a secret, by the index of its column."""
    validators: dict[int, SecretValidator] = {}
    cells = data[line.start : line.end].decode("utf-8", "surrogateescape").split("|")
    for column, cell in enumerate(cells):
        may_be_name = len(cell.split()) <= 3 and ":" not in cell and "=" not in cell
        if may_be_name and (validator := choose_validator(cell)):
            validators[column] = validator
    if validators and _CODE_WITH_BARS.search(data[line.content_start : line.end]):
        return {}
    return validators


def _find_in_commands(data: bytes) -> Iterator[Span]:
    """Find passwords in the arguments of commands such as `curl` and `mysql`, in SQL and in connection strings."""
    if not _ANY_COMMAND.search(data):  # one search rules out all the patterns for most texts
        return
    for match in chain.from_iterable(pattern.finditer(data) for pattern in _COMMANDS):
        start, end = match.span(1)
        if data[start] in b"\"'":
            start, end = start + 1, end - 1
        elif data[start - 1] == ord(" ") and _PROSE.match(data, start):
            continue
        if is_secret(data[start:end].decode("utf-8", "replace"), password):
            yield start, end
