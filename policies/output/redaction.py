"""Remove parts of a parsed document and write it as JSON again. Pure; the document is changed in place.

Removed list entries are emptied first and dropped at the end, so that all paths stay valid across several passes.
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
        parent[step] = redact_spans(value, spans) if spans is not None and isinstance(value, str) else REDACTED

    def to_json(self) -> bytes:
        """Serialize the document as compact JSON, keeping its key order and the original text of its numbers."""
        parts: list[str] = []
        _write(_drop_entries(self._root_holder[0], _build_path_tree(self._emptied)), parts)
        return "".join(parts).encode("utf-8")

    def _find_parent(self, path: JsonPath) -> tuple[Any, Any]:
        """Return the container at a path (None if the entry does not exist), and the last key or index."""
        parent: Any = self._root_holder
        step: str | int = 0
        for following in path:
            parent = _get_child(parent, step)
            step = following
        return (parent, step) if _get_child(parent, step, _SENTINEL) is not _SENTINEL else (None, step)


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
            merged[-1] = (merged[-1][0], max(end, merged[-1][1]))
        else:
            merged.append((start, end))
    return merged


def _build_path_tree(places: Iterable[JsonPath]) -> dict[Any, Any]:
    """Convert paths to nested mappings; entries to drop are marked with `_SENTINEL`."""
    tree: dict[Any, Any] = {}
    for path in places:
        node = tree
        for step in path:
            node = node.setdefault(step, {})
        node[_SENTINEL] = None
    return tree


def _drop_entries(value: Any, dropped: Mapping[Any, Any]) -> Any:
    """Return the value without the entries in ``dropped``."""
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
