"""Remove parts of a JSON document without changing the rest. Pure; an `EditableDocument` is changed in place.

Redaction must not alter what it leaves behind. Writing the document with `json.dumps` would turn the price `10.00`
into `10.0`, and deleting a list entry would shift later entries, so that the next edit would hit the wrong entry.

    >>> editable = EditableDocument(b'{"price": 10.00, "notes": ["internal", "PIN 1234"]}')
    >>> editable.remove(("notes", 0))
    >>> editable.replace(("notes", 1), [(4, 8)])
    >>> editable.to_json()
    b'{"price":10.00,"notes":["PIN [REDACTED]"]}'

A removed list entry is set to None at first and dropped only by `to_json`, so all paths stay valid between edits.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from sluicegate.policies.parsing.json_paths import JsonPath
from sluicegate.schemas.errors import InvariantBroken

REDACTED: Final = "[REDACTED]"
REPLACED: Final = f"replaced with {REDACTED}"
REMOVED: Final = "field removed"
HELD: Final = "held"

Span = tuple[int, int]


class _VerbatimFloat(float):
    """A number that keeps its original text, so that `10.00` stays `10.00`."""

    __slots__ = ("text",)
    text: str


def _parse_float(text: str) -> _VerbatimFloat:
    number = _VerbatimFloat(text)
    number.text = text
    return number


_DECODER: Final = json.JSONDecoder(parse_float=_parse_float)
_encode_json: Final = json.JSONEncoder(ensure_ascii=False).encode


class EditableDocument:
    """A document from which parts are removed. ``content`` must have passed `parse_strict`."""

    def __init__(self, content: bytes) -> None:
        # The list gives the root a parent, so that the root can be replaced like any other value.
        self._root_holder: list[Any] = [_DECODER.decode(content.decode("utf-8"))]
        self._emptied: set[JsonPath] = set()

    @property
    def document(self) -> Any:
        """The current document. A removed list entry is still there, but empty."""
        return self._root_holder[0]

    def remove(self, path: JsonPath) -> None:
        """Remove a key with its value, or a list entry. Does nothing when it is already removed."""
        parent, step = self._find_parent(path)
        if isinstance(parent, dict):
            parent.pop(step, None)
        elif isinstance(parent, list) and isinstance(step, int) and step < len(parent):
            parent[step] = None
            if path:
                self._emptied.add(path)

    def replace(self, path: JsonPath, spans: Sequence[Span] | None) -> None:
        """Replace these characters with `[REDACTED]`, or the whole value when ``spans`` is None."""
        parent, step = self._find_parent(path)
        if not isinstance(parent, dict | list):
            return
        value = parent[step]
        if spans is not None and isinstance(value, str):
            parent[step] = redact_spans(value, spans)
        else:
            parent[step] = REDACTED

    def to_json(self) -> bytes:
        """Serialize the document as compact JSON, keeping its key order and the original text of its numbers."""
        parts: list[str] = []
        document = _drop_entries(self.document, _build_path_tree(self._emptied))
        _write(document, parts)
        return "".join(parts).encode("utf-8")

    def _find_parent(self, path: JsonPath) -> tuple[Any, Any]:
        """Return the container at a path (None if the entry does not exist), and the last key or index."""
        parent: Any = self._root_holder
        step: str | int = 0
        for following in path:
            parent = _get_child(parent, step)
            step = following
        if _get_child(parent, step, missing=_SENTINEL) is _SENTINEL:
            return None, step
        return parent, step


_SENTINEL: Final = object()


def _get_child(parent: Any, step: str | int, missing: Any = None) -> Any:
    if isinstance(parent, dict):
        return parent.get(step, missing)
    if isinstance(parent, list) and isinstance(step, int) and step < len(parent):
        return parent[step]
    return missing


def redact_spans(text: str, spans: Iterable[Span]) -> str:
    """Return the text with `[REDACTED]` for each span. Touching and overlapping spans are merged."""
    parts: list[str] = []
    position = 0
    for start, end in merge_spans(spans):
        parts += (text[position:start], REDACTED)
        position = end
    return "".join([*parts, text[position:]])


def merge_spans(spans: Iterable[Span]) -> list[Span]:
    """Return the spans in order, with touching and overlapping ones merged."""
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            previous_start, previous_end = merged[-1]
            merged[-1] = (previous_start, max(end, previous_end))
        else:
            merged.append((start, end))
    return merged


def _build_path_tree(paths: Iterable[JsonPath]) -> dict[Any, Any]:
    """Convert paths to nested mappings; entries to drop are marked with `_SENTINEL`."""
    tree: dict[Any, Any] = {}
    for path in paths:
        node = tree
        for step in path:
            node = node.setdefault(step, {})
        node[_SENTINEL] = None
    return tree


def _drop_entries(value: Any, dropped: Mapping[Any, Any]) -> Any:
    """Return the value without the list entries that ``dropped``, a result of `_build_path_tree`, marks."""
    if not dropped:
        return value
    if isinstance(value, list):
        dropped_indices = {step for step, rest in dropped.items() if rest and _SENTINEL in rest}
        return [
            _drop_entries(item, dropped.get(index, {}))
            for index, item in enumerate(value)
            if index not in dropped_indices
        ]
    if isinstance(value, dict):
        return {key: _drop_entries(item, dropped.get(key, {})) for key, item in value.items()}
    return value


def _write(value: Any, parts: list[str]) -> None:
    """Append the compact JSON of a value to ``parts``."""
    if isinstance(value, str):
        parts.append(_encode_json(value))
    elif isinstance(value, dict):
        for index, (key, item) in enumerate(value.items()):
            parts.append(("," if index else "{") + _encode_json(key) + ":")
            _write(item, parts)
        parts.append("}" if value else "{}")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            parts.append("," if index else "[")
            _write(item, parts)
        parts.append("]" if value else "[]")
    elif isinstance(value, _VerbatimFloat):
        parts.append(value.text)
    elif value is None or isinstance(value, bool | int):
        parts.append(_encode_json(value))
    else:
        raise InvariantBroken(
            f"a parsed document has a value of type `{type(value).__name__}`; run `sluicegate verify`"
        )
