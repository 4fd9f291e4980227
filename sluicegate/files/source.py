"""Hold a parsed file as a tree in which every value knows its line and column.

Code that checks a document works with plain values, and reports a problem by its path. The `Source` turns that path
into a position in the file:

    >>> from sluicegate.files.reading import read_source
    >>> source = read_source("agents.yaml", "agents: [helper, helper]")
    >>> source.add_fault(("agents", 1), "`helper` is listed twice", "remove one")
    >>> print(source.faults[0])
    agents.yaml:1:18: error: `helper` is listed twice; remove one
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Any, Final

from sluicegate.files.faults import Fault

DOCUMENT_CHARS_MAX: Final = 4_000_000
"""The maximum length of a document, in characters."""
DEPTH_MAX: Final = 32
"""How deeply lists and mappings may be nested."""
NODES_MAX: Final = 1_000_000
"""How many values and keys one document may hold."""
ALIAS_NODES_MAX: Final = 1_000
"""How many values the aliases of one document may add."""
INTEGER_MAX: Final = 2**53 - 1
"""The largest whole number that every JSON reader holds exactly."""

Json = None | bool | int | float | str | list["Json"] | dict[str, "Json"]
"""A parsed document as plain Python values, without positions."""


class Node:
    """One value of a document: ``value`` is a scalar, a list of nodes, or a list of (key node, value node)."""

    __slots__ = ("column", "kind", "line", "size", "text", "value")

    def __init__(self, kind: str, value: Any, line: int, column: int, text: str = "") -> None:
        self.kind = kind  # "scalar", "list" or "map"
        self.value = value
        self.line = line
        self.column = column
        self.text = text
        self.size = 1

    def to_plain(self) -> Json:
        """Return the value without positions."""
        if self.kind == "map":
            return {key.value: value.to_plain() for key, value in self.value}
        if self.kind == "list":
            return [item.to_plain() for item in self.value]
        return self.value  # type: ignore[no-any-return]

    def get_child(self, step: str | int) -> tuple[Node | None, Node] | None:
        """Return (key, value) for a key of a mapping, or (None, item) for a list index. Return None if it is absent."""
        if self.kind == "map":
            return next(((key, value) for key, value in self.value if key.value == step), None)
        if self.kind == "list" and isinstance(step, int) and 0 <= step < len(self.value):
            return None, self.value[step]
        return None


class Source:
    """One file: its tree, or None when the text cannot be read, and the faults found so far."""

    __slots__ = ("_misread", "faults", "file", "lines_above", "root", "secret", "written_in")

    def __init__(self, file: str, lines_above: int = 0, *, secret: bool = False) -> None:
        """``lines_above`` counts the file's lines before this text. ``secret`` keeps values out of messages."""
        self.file = file
        self.written_in = file
        """The file that faults name. It differs from ``file`` if this document is one section of a larger file."""
        self.secret = secret
        self.lines_above = lines_above
        self.root: Node | None = None
        self.faults: list[Fault] = []
        self._misread: set[tuple[int, int]] = set()

    def create_section(self, file: str) -> Source:
        """Return an empty document named ``file`` for some keys of this one. Its faults name this file."""
        section = Source(file, self.lines_above, secret=self.secret)
        section.written_in, section._misread, section.root = self.written_in, self._misread, Node("map", [], 1, 1)
        return section

    def add_fault(
        self,
        path: Sequence[str | int],
        message: str,
        fix: str,
        *,
        at_key: bool = False,
        severity: Any = "error",
        has_no_effect: bool = False,
    ) -> None:
        """Record a fault at ``path`` or its nearest existing parent; ``at_key`` points at the key, not the value."""
        node = self.root or Node("scalar", None, 0, 0)
        key: Node | None = None
        for step in path:
            child = node.get_child(step)
            if child is not None:
                key, node = child
        target = key if at_key and key is not None else node
        if (target.line, target.column) in self._misread:
            return  # this value could not be read, which is reported already
        text = target.text or (key.text if key is not None else "")
        line = target.line + self.lines_above
        self.faults.append(Fault(self.written_in, line, target.column, text, message, fix, severity, has_no_effect))

    def add_ineffective_key(self, path: Sequence[str | int], message: str, fix: str) -> None:
        """Record that the key at ``path`` has no effect: an error in `policy check`, and a warning elsewhere."""
        self.add_fault(path, message, fix, at_key=True, severity="warning", has_no_effect=True)

    @property
    def has_text(self) -> bool:
        """Whether the document was read from a file, and not from the log.

        Policies that an earlier version published to the log stay in use, so newer checks apply only to files.
        """
        return self.get_line(()) > 0

    def get_line(self, path: Sequence[str | int]) -> int:
        """Return the line, from 1, of ``path`` or of its nearest existing parent; 0 for a document from the log."""
        node = self.root or Node("scalar", None, 0, 0)
        for step in path:
            child = node.get_child(step)
            node = child[1] if child is not None else node
        return node.line

    def add_fault_at(self, line: int, column: int, text: str, message: str, fix: str) -> None:
        """Record that the text at this position cannot be read."""
        if line:
            self._misread.add((line, column))
        self.faults.append(Fault(self.written_in, line + self.lines_above, column, text, message, fix))

    def quote(self, value: str) -> str:
        """Quote a value for a message, or hide it if the source is secret."""
        return "this value" if self.secret else f"`{value[:80]}`"


def to_source(file: str, document: Any) -> Source:
    """Return the tree of a document that is already parsed. It has no positions."""
    source = Source(file)
    if not isinstance(document, dict):
        source.add_fault_at(0, 0, "", "the document must be a mapping", "publish the parsed file")
        return source
    source.root = _to_node(source, document, 1)
    return source


def _to_node(source: Source, value: Any, depth: int) -> Node:
    if depth > DEPTH_MAX:
        source.add_fault_at(0, 0, "", f"nested deeper than {DEPTH_MAX} levels", "flatten it")
        return Node("scalar", None, 0, 0)
    if isinstance(value, dict):
        pairs = [
            (Node("scalar", key, 0, 0, str(key)), _to_node(source, item, depth + 1)) for key, item in value.items()
        ]
        return Node("map", pairs, 0, 0)
    if isinstance(value, list):
        return Node("list", [_to_node(source, item, depth + 1) for item in value], 0, 0)
    node = Node("scalar", value, 0, 0, "" if value is None else str(value))
    check_value(source, node)
    return node


def check_value(source: Source, node: Node) -> None:
    """Record a fault for a scalar that canonical JSON (RFC 8785) cannot hold, and set the node's value to None.

    Examples are huge or infinite numbers, and text that is not valid Unicode.
    """
    value, quoted = node.value, source.quote(node.text[:40])
    message, fix = "", "put it in quotes, or write a smaller number"
    if isinstance(value, bool) or value is None:
        return
    if isinstance(value, int) and abs(value) > INTEGER_MAX:
        message = f"{quoted} is outside the whole numbers that JSON can hold exactly (up to {INTEGER_MAX})"
    elif isinstance(value, float) and not math.isfinite(value):
        message, fix = f"{quoted} is not a finite number", "write plain decimal digits"
    elif isinstance(value, str) and any("\ud800" <= char <= "\udfff" for char in value):
        message, fix = "the text is not valid Unicode: it has half of a surrogate pair", "write whole characters"
    elif not isinstance(value, int | float | str):
        message, fix = f"{quoted} has a type that JSON does not have", "write text or a number"
    if message:
        node.value = None
        source.add_fault_at(node.line, node.column, node.text, message, fix)


class TreeBuilder:
    """Builds a tree from a flat series of scalars, starts and ends, without recursion.

    ``is_full`` becomes true when the document exceeds `DEPTH_MAX` or `NODES_MAX`. The caller must then stop reading.
    """

    def __init__(self, source: Source) -> None:
        self.source = source
        self.root: Node | None = None
        self.stack: list[tuple[Node, list[Node]]] = []
        self.nodes = 0
        self.is_full = False

    def start(self, kind: str, line: int, column: int) -> Node:
        node = Node(kind, [], line, column)
        if len(self.stack) >= DEPTH_MAX:
            self._stop(node, f"nested deeper than {DEPTH_MAX} levels")
        self.stack.append((node, []))
        return node

    def end(self) -> Node:
        node, items = self.stack.pop()
        node.size = 1 + sum(item.size for item in items)
        node.value = items if node.kind == "list" else self._pair_items(items)
        self.add(node)
        return node

    def add(self, node: Node) -> None:
        self.nodes += 1
        if self.nodes > NODES_MAX:
            self._stop(node, f"more than {NODES_MAX} values")
        if self.stack:
            self.stack[-1][1].append(node)
        else:
            self.root = node

    def _stop(self, node: Node, message: str) -> None:
        if not self.is_full:
            self.source.add_fault_at(node.line, node.column, node.text, message, "make the document smaller")
        self.is_full = True

    def _pair_items(self, items: list[Node]) -> list[tuple[Node, Node]]:
        """Pair the alternating keys and values of a mapping. A duplicate or non-text key is reported and left out."""
        pairs: list[tuple[Node, Node]] = []
        seen: dict[str, Node] = {}
        for key, value in zip(items[::2], items[1::2], strict=False):
            if key.kind != "scalar" or not isinstance(key.value, str):
                self.source.add_fault_at(
                    key.line, key.column, key.text, f"the key `{key.text}` is not text", "put it in quotes"
                )
            elif key.value in seen:
                first = seen[key.value]
                message = (
                    f"the key `{key.value}` is written twice, first in line {first.line + self.source.lines_above}"
                )
                self.source.add_fault_at(key.line, key.column, key.text, message, "remove one of them")
            else:
                seen[key.value] = key
                pairs.append((key, value))
        return pairs


def as_mapping(value: Any) -> dict[str, Any]:
    """Return the value if it is a mapping, else an empty one: the wrong type is reported elsewhere."""
    return value if isinstance(value, dict) else {}


def iter_mappings(value: Any) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the mappings of a list, each with its index."""
    for index, item in enumerate(value if isinstance(value, list) else ()):
        if isinstance(item, dict):
            yield index, item


def iter_strings(value: Any) -> Iterator[tuple[int, str]]:
    """Yield the strings of a list, each with its index."""
    for index, item in enumerate(value if isinstance(value, list) else ()):
        if isinstance(item, str):
            yield index, item
