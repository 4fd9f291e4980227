"""Check a parsed file against a pydantic model, and report each error with its position and a suggested fix.

Pydantic's own errors have no line numbers and use Python's terms. This module rewrites them for the author of the file:

    >>> from sluicegate.files.reading import read_source
    >>> class Limits(StrictModel):
    ...     retries: int
    >>> source = read_source("limits.yaml", 'retries: "3"')
    >>> validate_source(source, Limits) is None
    True
    >>> print(source.faults[0])
    limits.yaml:1:10: error: expected a whole number, found the text `3`; write a whole number, without quotes
"""

from __future__ import annotations

import re
import types
from collections.abc import Sequence
from typing import Any, Final, TypeVar, Union, get_args, get_origin

from pydantic import BaseModel, ConfigDict, ValidationError

from sluicegate.files.faults import suggest
from sluicegate.files.names import PATTERN_DESCRIPTIONS
from sluicegate.files.source import Source

M = TypeVar("M", bound=BaseModel)

_EXPECTED_TYPES: Final = {
    "string_type": "text",
    "bool_type": "`true` or `false`",
    "int_type": "a whole number",
    "float_type": "a number",
    "int_from_float": "a whole number",
    "list_type": "a list",
    "dict_type": "a mapping",
    "model_type": "a mapping",
    "model_attributes_type": "a mapping",
}
_UNQUOTED: Final = re.compile(r"(?i)true|false|null|-?[0-9]+(\.[0-9]+)?")
_RANGES: Final = {
    "greater_than_equal": ("ge", "at least"),
    "greater_than": ("gt", "above"),
    "less_than_equal": ("le", "at most"),
    "less_than": ("lt", "below"),
}
_SIZES: Final = {
    "string_too_short": ("is empty", "add text or remove the key"),
    "too_short": ("is empty", "add an entry or remove the key"),
    "string_too_long": ("has more than {max_length} characters", "shorten it"),
    "too_long": ("has more than {max_length} entries", "remove some"),
}


class StrictModel(BaseModel):
    """A model that forbids unknown keys and converts no values."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, protected_namespaces=())


class InvalidValue(ValueError):
    """Raised by a model's own validator, with a message and a suggested fix."""

    def __init__(self, message: str, fix: str) -> None:
        super().__init__(message)
        self.fix = fix


def validate_source(source: Source, model: type[M]) -> M | None:
    """Validate the source against a model. Return None if it has faults, which are recorded in ``source``."""
    return None if source.root is None else validate_part(source, model, (), source.root.to_plain())


def validate_part(source: Source, model: type[M], at: tuple[str | int, ...], value: Any) -> M | None:
    """Validate the value at a path against a model. Return None if it has faults, which are recorded in ``source``."""
    try:
        return model.model_validate(value)
    except ValidationError as problem:
        for error in problem.errors():
            location = tuple(error["loc"])
            message, fix = _explain_error(source, model, location, error)
            path = at + (location[:-1] if error["type"] == "missing" else location)
            at_key = error["type"] == "extra_forbidden" or location[-1:] == ("[key]",)
            source.add_fault(path, message, fix, at_key=at_key)
        return None


def _explain_error(source: Source, model: type[BaseModel], path: Sequence[str | int], error: Any) -> tuple[str, str]:
    """Return (message, fix) for one of pydantic's errors."""
    kind: str = error["type"]
    context = error.get("ctx", {})
    value = error.get("input")
    name = path[-1] if path else ""
    if kind == "extra_forbidden":
        return f"unknown key `{name}`", suggest(str(name), _get_fields_at(model, path[:-1]))
    if kind == "missing":
        return f"`{name}` is missing", f"add `{name}`"
    if kind == "literal_error":
        expected = context["expected"].replace(" or ", ", ").split(", ")
        # Pydantic prints the options as Python literals. In YAML, `'allow'` is written `allow`, and `True` is `true`.
        options = [text.strip("'") if text.startswith("'") else text.lower() for text in expected]
        if value is None or isinstance(value, dict | list):
            return f"expected one word, found {_describe_value(value)}", suggest("", options)
        return f"{source.quote(_describe_value(value))} is not a known value", suggest(_describe_value(value), options)
    if kind in _EXPECTED_TYPES:
        return _explain_wrong_type(source, kind, value)
    if kind in _RANGES:
        key, expected = _RANGES[kind]
        return f"{source.quote(str(value))} is out of range", f"write a number {expected} {context[key]:.15g}"
    if kind in _SIZES:
        message, fix = _SIZES[kind]
        return f"`{name}` {message.format(**context)}", fix
    if kind == "string_pattern_mismatch":
        allowed = PATTERN_DESCRIPTIONS.get(context["pattern"], f"text that matches `{context['pattern']}`")
        return f"{source.quote(str(value))} is not valid here", f"use {allowed}"
    cause = context.get("error")
    if isinstance(cause, InvalidValue):
        return str(cause), cause.fix
    return str(error["msg"]).removesuffix("."), "change this value"


def _explain_wrong_type(source: Source, kind: str, value: Any) -> tuple[str, str]:
    expected = _EXPECTED_TYPES[kind]
    fix = f"write {expected}"
    if kind == "string_type" and value is not None:
        fix += ", in quotes"
    elif kind == "list_type" and isinstance(value, str):
        fix = f'write `["{value}"]`' if not source.secret else fix
    elif isinstance(value, str) and _UNQUOTED.fullmatch(value):
        fix += ", without quotes"
    if value is None or isinstance(value, dict | list):
        return f"expected {expected}, found {_describe_value(value)}", fix
    if source.secret:
        return f"expected {expected}", fix
    label = "the text " if isinstance(value, str) else ""
    return f"expected {expected}, found {label}`{_describe_value(value)}`", fix


def _describe_value(value: Any) -> str:
    descriptions = {dict: "a mapping", list: "a list", type(None): "nothing"}
    return descriptions.get(type(value), str(value).lower() if isinstance(value, bool) else str(value)[:80])


def _get_fields_at(model: type[BaseModel], path: Sequence[str | int]) -> list[str]:
    """Return the keys that are allowed at ``path``."""
    current: Any = model
    for step in path:
        if isinstance(current, type) and issubclass(current, BaseModel):
            fields = {field.alias or name: field.annotation for name, field in current.model_fields.items()}
            current = _unwrap_annotation(fields.get(str(step)))
        else:
            arguments = get_args(current)
            current = _unwrap_annotation(arguments[-1]) if arguments else None
    if isinstance(current, type) and issubclass(current, BaseModel):
        return [field.alias or name for name, field in current.model_fields.items()]
    return []


def _unwrap_annotation(annotation: Any) -> Any:
    """Return the annotation without `Annotated` and without `None`."""
    while hasattr(annotation, "__metadata__"):
        annotation = annotation.__origin__
    if get_origin(annotation) in (Union, types.UnionType):
        members = [member for member in get_args(annotation) if member is not type(None)]
        return _unwrap_annotation(members[-1])
    return annotation
