"""Check whether a result that review has changed still fits its tool's `outputSchema`. Pure.

An MCP client discards a result that violates the schema. We assume that the server's own result was valid, and check
only what review has changed. That needs no JSON Schema validator, which an install without extras lacks.

    >>> shape = hash_shape({"contact": "ann@example.com"})
    >>> reviewed = {"contact": "[REDACTED]"}
    >>> fits_after_review(reviewed, shape, {"properties": {"contact": {"type": "string"}}})
    True
    >>> fits_after_review(reviewed, shape, {"properties": {"contact": {"type": "string", "format": "email"}}})
    False
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from sluicegate.adapters.mcp.messages import Message, get_object, hash_json

_TEXT_CONSTRAINTS: Final = frozenset({"$ref", "const", "enum", "format", "maxLength", "minLength", "pattern"})
"""Keywords that a text with a redaction mark may break. `$ref` may lead to any of the others."""


def hash_shape(document: Any) -> str:
    """Hash a document without its texts. The hash changes if review removes a field or replaces a number."""

    def blank_texts(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: blank_texts(child) for key, child in value.items()}
        if isinstance(value, list):
            return [blank_texts(child) for child in value]
        return "" if isinstance(value, str) else value

    return hash_json(blank_texts(document))


def fits_after_review(reviewed: Any, original_shape: str | None, schema: Message) -> bool:
    """Whether review has changed only texts that ``schema`` does not limit. ``original_shape`` is from `hash_shape`."""
    constrained = set(_find_constrained_names(schema, ""))
    return hash_shape(reviewed) == original_shape and constrained.isdisjoint(_find_marked_names(reviewed, ""))


def _find_constrained_names(schema: Any, name: str) -> Iterator[str]:
    """Yield the properties, at any depth, whose text is constrained. Equal names in two objects are not told apart."""
    if isinstance(schema, list):
        for alternative in schema:
            yield from _find_constrained_names(alternative, name)
    elif isinstance(schema, dict):
        if not _TEXT_CONSTRAINTS.isdisjoint(schema):
            yield name
        for property_name, child in get_object(schema, "properties").items():
            yield from _find_constrained_names(child, property_name)
        for keyword in schema.keys() - {"properties"}:
            yield from _find_constrained_names(schema[keyword], name)


def _find_marked_names(value: Any, name: str) -> Iterator[str]:
    """Yield the properties, at any depth, whose text has a redaction mark."""
    if isinstance(value, dict):
        for property_name, child in value.items():
            yield from _find_marked_names(child, property_name)
    elif isinstance(value, list):
        for child in value:
            yield from _find_marked_names(child, name)
    elif isinstance(value, str) and "[REDACTED]" in value:
        yield name
