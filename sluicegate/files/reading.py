"""Read the YAML and JSON files that people write, and refuse text that two parsers could understand differently.

A policy must mean the same to the gate as to the person or tool that reviewed it. For example, `NO` is a country to
YAML 1.2, but false to YAML 1.1:

    >>> print(read_source("shop.yaml", "country: NO").faults[0])
    shop.yaml:1:10: error: `NO` means false to some YAML readers and text to others; write `false`, or `"NO"` ...
    >>> read_source("shop.yaml", 'country: "NO"').root.to_plain()
    {'country': 'NO'}

Only the subset on which YAML 1.1, YAML 1.2 and JSON agree is accepted. The following are refused:

- tags, merge keys and duplicate keys;
- aliases that refer to themselves or add too many values;
- `no` for false, and `010` or `1:30` for numbers;
- numbers that JSON cannot hold.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import yaml

from sluicegate.files.source import (
    ALIAS_NODES_MAX,
    DEPTH_MAX,
    DOCUMENT_CHARS_MAX,
    Node,
    Source,
    TreeBuilder,
    check_value,
)

# `y` and `n` are booleans only in the YAML 1.1 specification; real parsers read them as text.
_AMBIGUOUS_BOOLEANS: Final = frozenset({"yes", "no", "on", "off"})
_NUMBER: Final = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+([eE][-+][0-9]+)?)?")
_LIKE_A_NUMBER: Final = re.compile(
    r"[-+]?(0b[01_]+|0o?[0-7_]+|0x[0-9a-fA-F_]+|[0-9][0-9_]*(\.[0-9_]*)?([eE][-+]?[0-9]+)?"
    r"|\.[0-9_]+([eE][-+]?[0-9]+)?|[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9_]*)?)"
)
_NOT_FINITE: Final = re.compile(r"[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)")
_LINE_BREAK: Final = re.compile(r"\r\n|[\r\n\x85\u2028\u2029]")
"""Matches everything that YAML treats as the end of a line. Line numbers in faults count these breaks."""
_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}([Tt \t].*)?")
_JSON_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.)*"|[{}\[\],:]|[^\s{}\[\],:"]+', re.DOTALL)
_ROOT_MESSAGES: Final = {
    "map": ("the document must be a mapping", "begin with `key: value`"),
    "list": ("the document must be a list", "write `- ` before each entry, or use `[` and `]`"),
}
_NULLS: Final = frozenset({"", "~", "null", "Null", "NULL"})
_BOOLEANS: Final = {"true": True, "True": True, "TRUE": True, "false": False, "False": False, "FALSE": False}

_LOADER: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
DIGITS_MAX: Final = 40
"""Longer whole numbers are out of range anyway, and int() refuses those with thousands of digits."""


def decode_utf8(source: Source, content: bytes) -> str | None:
    """Return the text of a file. If the content is not UTF-8, record a fault in ``source`` and return None."""
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError as problem:
        line, column = _get_end_position(content[: problem.start].decode("utf-8-sig"))
        source.add_fault_at(line, column, "", "the file is not valid UTF-8 here", "save it as UTF-8")
        return None


def read_source(
    file: str, text: str | bytes, root_kind: str = "map", *, secret: bool = False, may_be_empty: bool = False
) -> Source:
    """Read a file's text as YAML, or as JSON where the name ends in `.json`. Never raises for bad text.

    ``root_kind`` is what the whole file must be: `map` or `list`. ``secret`` keeps its values out of all messages.
    """
    source = Source(file, secret=secret)
    text_read = decode_utf8(source, text) if isinstance(text, bytes) else text
    if text_read is not None:
        _read(source, text_read, _read_json if file.endswith(".json") else _read_yaml, root_kind)
    if source.root is None and not source.faults and not may_be_empty:
        source.add_fault_at(1, 1, "", "the document is empty", "add content or remove the file")
    return source


def read_lines(file: str, text: str) -> Iterator[Source]:
    """Read JSON Lines: one source for each line that is not blank. Never raises for bad text."""
    for line_offset, line in enumerate(text.split("\n")):
        if line.strip():
            source = Source(file, line_offset)
            _read(source, line, _read_json, "map")
            yield source


def _read(source: Source, text: str, reader: Callable[[Source, str], Node | None], root_kind: str) -> None:
    if len(text) > DOCUMENT_CHARS_MAX:
        source.add_fault_at(1, 1, "", f"the file has more than {DOCUMENT_CHARS_MAX} characters", "shorten or split it")
        return
    try:
        text.encode()
    except UnicodeEncodeError as problem:
        line, column = _get_end_position(text[: problem.start])
        source.add_fault_at(line, column, "", "the text is not valid Unicode here", "save the file as UTF-8")
        return
    root = reader(source, text)
    if root is not None and root.kind != root_kind:
        source.add_fault_at(root.line, root.column, root.text, *_ROOT_MESSAGES[root_kind])
        root = None
    source.root = root


def get_line_excerpt(text: str, line: int) -> str:
    """Return the text of a line, stripped and shortened."""
    lines = _LINE_BREAK.split(text)
    return lines[line - 1].strip()[:80] if 0 < line <= len(lines) else ""


class _YamlReader:
    """One pass over the events of a YAML text, without recursion, so deep nesting cannot exhaust the stack."""

    def __init__(self, source: Source) -> None:
        self.source = source
        self.builder = TreeBuilder(source)
        # An anchor maps to None while its list or mapping is still open, so an alias inside it is refused.
        self.anchors: dict[str, Node | None] = {}
        self.open_anchors: list[str | None] = []
        self.alias_nodes = 0
        self.documents = 0

    def feed(self, event: Any) -> bool:
        """Process one event. Return False when reading must stop."""
        line, column = event.start_mark.line + 1, event.start_mark.column + 1
        if isinstance(event, yaml.DocumentStartEvent):
            self.documents += 1
            if self.documents > 1:
                self.source.add_fault_at(
                    line, column, "---", "the file has a second document", "move it to another file"
                )
                return False
        elif isinstance(event, yaml.AliasEvent):
            return self._feed_alias(event, line, column)
        elif isinstance(event, yaml.ScalarEvent):
            scalar = _parse_yaml_scalar(self.source, event, line, column)
            if event.anchor:
                self.anchors[event.anchor] = scalar
            self.builder.add(scalar)
        elif isinstance(event, yaml.CollectionStartEvent):
            _refuse_tag(self.source, event, line, column)
            self.builder.start("map" if isinstance(event, yaml.MappingStartEvent) else "list", line, column)
            self.open_anchors.append(event.anchor)
            if event.anchor:
                self.anchors[event.anchor] = None
        elif isinstance(event, yaml.CollectionEndEvent):
            node = self.builder.end()
            anchor = self.open_anchors.pop()
            if anchor:
                self.anchors[anchor] = node
        return not self.builder.is_full

    def _feed_alias(self, event: Any, line: int, column: int) -> bool:
        node = self.anchors.get(event.anchor)
        self.alias_nodes += node.size if node is not None else 0
        if node is not None and self.alias_nodes <= ALIAS_NODES_MAX:
            self.builder.add(node)
            return not self.builder.is_full
        message = f"the alias `*{event.anchor}` refers to itself or to nothing"
        if node is not None:
            message = f"aliases add more than {ALIAS_NODES_MAX} values"
        self.source.add_fault_at(line, column, f"*{event.anchor}", message, "write the value here")
        return False


def _read_yaml(source: Source, text: str) -> Node | None:
    reader = _YamlReader(source)
    bom_index = text.find("\ufeff", 1)
    if bom_index > 0:
        line, column = _get_end_position(text[:bom_index])
        message = "there is an invisible byte-order mark (U+FEFF) here"
        source.add_fault_at(line, column, get_line_excerpt(text, line), message, "remove it")
        return None
    try:
        for event in yaml.parse(text, Loader=_LOADER):
            if not reader.feed(event):
                return None
    except yaml.MarkedYAMLError as problem:
        mark = problem.problem_mark or problem.context_mark
        line, column = (mark.line + 1, mark.column + 1) if mark else (1, 1)
        reason = problem.problem or problem.context or "cannot be read"
        source.add_fault_at(line, column, get_line_excerpt(text, line), f"invalid YAML: {reason}", "correct it here")
        return None
    except yaml.YAMLError as problem:
        # The position is a byte offset, but columns count characters.
        before = text.encode()[: getattr(problem, "position", 0) or 0].decode(errors="ignore")
        line, column = _get_end_position(before)
        reason = getattr(problem, "reason", "") or "cannot be read"
        source.add_fault_at(line, column, get_line_excerpt(text, line), f"invalid YAML: {reason}", "correct it here")
        return None
    return reader.builder.root


def _get_end_position(before: str) -> tuple[int, int]:
    """Return the 1-based line and column just after a text, using YAML's line breaks."""
    lines = _LINE_BREAK.split(before)
    return len(lines), len(lines[-1]) + 1


def _refuse_tag(source: Source, event: Any, line: int, column: int) -> None:
    # "!" alone is the non-specific tag that a quoted scalar has by itself in some writers.
    if event.tag is not None and event.tag != "!":
        tag = event.tag.replace("tag:yaml.org,2002:", "!!")
        source.add_fault_at(line, column, tag, f"the tag `{tag}` is not allowed", "remove it, and put text in quotes")


def _parse_yaml_scalar(source: Source, event: Any, line: int, column: int) -> Node:
    """Convert a YAML scalar to a node, and record a fault if parsers would disagree about its type."""
    _refuse_tag(source, event, line, column)
    text: str = event.value
    node = Node("scalar", text, line, column, text)
    if not event.implicit[0]:
        check_value(source, node)
        return node
    if text == "<<":
        source.add_fault_at(line, column, text, "merge keys (`<<`) are not allowed", "copy the keys here")
    elif text.lower() in _AMBIGUOUS_BOOLEANS:
        intended = "true" if text.lower() in {"yes", "on"} else "false"
        message = f"`{text}` means {intended} to some YAML readers and text to others"
        source.add_fault_at(line, column, text, message, f'write `{intended}`, or `"{text}"` for the text')
    elif text in _BOOLEANS:
        node.value = _BOOLEANS[text]
    elif text in _NULLS:
        node.value = None
    elif _NUMBER.fullmatch(text):
        node.value = _parse_number(text)
        check_value(source, node)
    elif _LIKE_A_NUMBER.fullmatch(text) or _NOT_FINITE.fullmatch(text):
        message = f"{source.quote(text)} is a number to some YAML readers and text to others"
        source.add_fault_at(line, column, text, message, "write plain decimal digits, or put it in quotes")
    elif _DATE.fullmatch(text) or text == "=":
        message = f"{source.quote(text)} is text to some YAML readers and not to others"
        source.add_fault_at(line, column, text, message, "put it in quotes")
    return node


def _parse_number(text: str) -> int | float:
    if "." in text or "e" in text or "E" in text:
        return float(text)
    return int(text) if len(text) < DIGITS_MAX else math.inf


def _read_json(source: Source, text: str) -> Node | None:
    """Parse JSON in two passes: `json.loads` checks the syntax, and a pass over the tokens finds their positions."""
    if not text.strip():
        return None
    try:
        json.loads(text, parse_int=_parse_number, parse_constant=lambda _: None)
    except json.JSONDecodeError as problem:
        excerpt = get_line_excerpt(text, problem.lineno)
        message = f"invalid JSON: {problem.msg.lower()}"
        source.add_fault_at(problem.lineno, problem.colno, excerpt, message, "correct it here")
        return None
    except RecursionError:
        source.add_fault_at(1, 1, "", f"nested deeper than {DEPTH_MAX} levels", "make the document smaller")
        return None
    builder = TreeBuilder(source)
    for token, line, column in _tokenize_json(text):
        if token in "{[":
            builder.start("map" if token == "{" else "list", line, column)
        elif token in "}]":
            builder.end()
        elif token not in ",:":
            builder.add(_parse_json_scalar(source, token, line, column))
        if builder.is_full:
            return None
    return builder.root


def _tokenize_json(text: str) -> Iterator[tuple[str, int, int]]:
    """Yield the tokens of a text that is valid JSON, each with line and column."""
    line, line_start = 1, 0
    previous_start = 0
    for match in _JSON_TOKEN.finditer(text):
        breaks = text.count("\n", previous_start, match.start())
        if breaks:
            line += breaks
            line_start = text.rfind("\n", previous_start, match.start()) + 1
        previous_start = match.start()
        yield match.group(), line, match.start() - line_start + 1


def _parse_json_scalar(source: Source, token: str, line: int, column: int) -> Node:
    if token in {"NaN", "Infinity", "-Infinity"}:
        node = Node("scalar", math.nan, line, column, token)
    else:
        value = json.loads(token, parse_int=_parse_number)
        node = Node("scalar", value, line, column, value if isinstance(value, str) else token)
    check_value(source, node)
    return node
