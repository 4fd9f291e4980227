"""Derive the Avro schema of an event from its Python class.

    >>> schema_json("CheckpointSigned")["fields"][0]
    {'name': 'size', 'type': 'long', 'doc': 'number of leaves'}

That field is declared as `size: Annotated[int, "number of leaves"]`. The text in `Annotated` and the first line of a
class's docstring become part of the published schema, so they are not merely comments.
"""

from __future__ import annotations

import types
from functools import cache
from typing import Annotated, Any, Final, Literal, Union, cast, get_args, get_origin

import msgspec

from sluicegate.schemas import records
from sluicegate.schemas.events import EVENT_TYPES

NAMESPACE: Final = "sluicegate"
_PRIMITIVES: Final = {str: "string", int: "long", float: "double", bool: "boolean", bytes: "bytes"}
_ENUMS: Final = {
    get_args(kind)[0]: (name, get_args(kind)[1])
    for name, kind in vars(records).items()
    if get_origin(kind) is Annotated and get_origin(get_args(kind)[0]) is Literal
}
"""The name and description of each enum in `records.py`, by its `Literal` type. Avro needs a name for an enum."""


@cache
def schema_json(name: str) -> dict[str, Any]:
    """Return the Avro schema of an event class as JSON. Raises KeyError for an unknown name."""
    return cast(dict[str, Any], _to_avro_type(EVENT_TYPES[name], set()))


def _to_avro_type(kind: Any, seen: set[str]) -> Any:
    """Convert a Python type to Avro. A record or enum is defined once per schema; later uses only name it."""
    if kind in _PRIMITIVES:
        return _PRIMITIVES[kind]
    origin, parts = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return _to_avro_type(parts[0], seen)
    if origin in (Union, types.UnionType):
        return ["null", *(_to_avro_type(part, seen) for part in parts if part is not types.NoneType)]
    if origin is list:
        return {"type": "array", "items": _to_avro_type(parts[0], seen)}
    if origin is dict:
        return {"type": "map", "values": _to_avro_type(parts[1], seen)}
    if origin is Literal:
        name, doc = _ENUMS[kind]
    else:
        name, doc = kind.__name__, _get_doc(kind)
    if name in seen:
        return f"{NAMESPACE}.{name}"
    seen.add(name)
    named = {"name": name, "namespace": NAMESPACE, "doc": doc}
    if origin is Literal:
        return {"type": "enum", **named, "symbols": list(parts)}
    return {
        "type": "record",
        **named,
        "fields": [_to_avro_field(field, seen) for field in msgspec.structs.fields(kind)],
    }


def _to_avro_field(field: msgspec.structs.FieldInfo, seen: set[str]) -> dict[str, Any]:
    avro_field = {"name": field.name, "type": _to_avro_type(field.type, seen), "doc": _get_doc(field.type)}
    if field.default_factory is not msgspec.NODEFAULT:
        return avro_field | {"default": field.default_factory()}
    return avro_field if field.required else avro_field | {"default": field.default}


def _get_doc(kind: Any) -> str:
    """Return a type's description: the last text of an `Annotated`, or the first line of a class's docstring."""
    origin, parts = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return str(parts[-1])
    if origin in (Union, types.UnionType):
        return _get_doc(parts[0])
    return (getattr(kind, "__doc__", None) or "").partition("\n")[0]
