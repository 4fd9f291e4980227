"""Convert Python values to JSON for rules, reviewers and output review, and convert the JSON back.

The gate sees only JSON, but a gated tool should work as it does without the gate. So the JSON is only a description.
`restore` gives back the original objects wherever no reviewer has edited the JSON and review has not changed it:

    >>> arguments = {"day": date(2026, 1, 31), "amount": Decimal("19.90")}
    >>> sent, types = encode_arguments(arguments)
    >>> sent
    {'day': '2026-01-31', 'amount': 19.9}
    >>> restore(sent | {"amount": 10}, sent, arguments, is_output=False)  # a reviewer has lowered the amount
    {'day': datetime.date(2026, 1, 31), 'amount': Decimal('10')}

Another process that resumes the job does not have the original objects. It rebuilds them from the types:

    >>> decode(sent, types) == arguments
    True

NaN and lone surrogates stay as they are, because the agent API accepts them.
"""

from __future__ import annotations

import base64
import dataclasses
import io
import json
import re
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, ItemsView, Iterator, KeysView, Mapping, Sequence, ValuesView
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import reduce
from pathlib import Path, PurePath
from types import ModuleType, SimpleNamespace
from typing import Any, Final, cast
from uuid import UUID
from zoneinfo import ZoneInfo

from sluicegate.adapters.tables import describe_table, get_printed_form, is_table
from sluicegate.schemas.errors import BadPayload

DEPTH_MAX: Final = 60
"""The agent API's nesting limit, minus the levels that the request itself adds."""
OBJECT_DEPTH_MAX: Final = 4
INT_BITS_MAX: Final = 2_000
OPAQUE: Final = {"type": "opaque"}
"""Stands in for the types of a value that cannot be rebuilt from its JSON."""
_BINARY: Final = "data:application/octet-stream;base64,"
_HAS_FAITHFUL_TEXT: Final = ("fractions", "ipaddress", "pydantic", "pydantic_core", "zoneinfo")
"""The packages whose objects are described by their text."""


@dataclasses.dataclass(frozen=True)
class Described:
    """An output with a custom description for review.

    The caller gets ``value``, or ``rebuild(changed)`` if review has changed ``description``.
    """

    value: Any
    description: Any
    rebuild: Callable[[Any], Any] = lambda changed: changed


def _bytes_to_text(content: bytes | bytearray | memoryview) -> str:
    """Return bytes that are text as text, so that they are reviewed as such; others as a base64 data URL."""
    try:
        text = bytes(content).decode()
    except UnicodeDecodeError:
        text = _BINARY
    # Text that itself starts with the prefix is encoded too, or `_text_to_bytes` would decode it.
    if text.startswith(_BINARY) or "\0" in text:
        return _BINARY + base64.b64encode(content).decode()
    return text


def _text_to_bytes(text: str) -> bytes:
    content = text.removeprefix(_BINARY)
    is_base64 = text.startswith(_BINARY) and not content.startswith("[")  # "[" starts a redaction marker
    return base64.b64decode(content) if is_base64 else content.encode()


_SCALARS: Final[dict[str, tuple[type, Callable[[Any], Any], Callable[[Any], Any]]]] = {
    "datetime": (datetime, datetime.isoformat, datetime.fromisoformat),  # before `date`, of which it is a subclass
    "date": (date, date.isoformat, date.fromisoformat),
    "time": (time, time.isoformat, time.fromisoformat),
    "timedelta": (timedelta, timedelta.total_seconds, lambda seconds: timedelta(seconds=seconds)),
    "UUID": (UUID, str, UUID),
    "Path": (PurePath, str, Path),
    "complex": (complex, str, complex),
    "bytes": (bytes, _bytes_to_text, _text_to_bytes),
    "bytearray": (bytearray, _bytes_to_text, lambda text: bytearray(_text_to_bytes(text))),
    "memoryview": (memoryview, _bytes_to_text, lambda text: memoryview(_text_to_bytes(text))),
}
"""For the name of each scalar type: its class, the conversion to JSON, and the conversion back."""
_SIMPLE: Final = (str, int, float, Decimal, *(kind for kind, _, _ in _SCALARS.values()))
_SUPPORTED_TYPES: Final = (*_SIMPLE, Enum, Mapping, list, tuple, set, frozenset, deque, range, Iterator, AsyncIterator)
_COLLECTIONS: Final[dict[str, Any]] = {kind.__name__: kind for kind in (list, tuple, set, frozenset, deque)}


def encode_arguments(value: Any) -> tuple[Any, Any]:
    """Return the JSON of a call's arguments, and their types for `decode`; the types are None for plain JSON.

    Raises BadPayload, with the path, for an object that JSON cannot describe, a cycle or very deep nesting.
    """
    return _encode(value, "$", 0, is_output=False)


def to_json(output: Any) -> Any:
    """Convert an output to JSON. An object of an unknown class becomes its text and its public attributes.

    Raises BadPayload, with the path, for an iterator, a cycle or very deep nesting.
    """
    return _encode(output, "$", 0, is_output=True)[0]


def to_text(value: Any) -> str:
    """Return a string unchanged, and any other value as JSON text for a model. A table is only its printed form."""
    plain = _encode(value, "$", 0, is_output=True, on_table=str)[0]
    return plain if isinstance(plain, str) else json.dumps(plain, ensure_ascii=False)


def get_fields(value: Any) -> dict[str, Any] | None:
    """Return the fields of a model, a data class, a named tuple or the like; None for another value."""
    if isinstance(value, type):
        return None
    if hasattr(type(value), "model_fields"):
        return dict(value)
    if isinstance(value, SimpleNamespace):
        return vars(value)
    names = _get_field_names(type(value))
    return None if names is None else {name: getattr(value, name) for name in names}


def _get_field_names(kind: type) -> Any:
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    if hasattr(kind, "__attrs_attrs__"):
        return [field.name for field in kind.__attrs_attrs__]
    return getattr(kind, "_fields" if issubclass(kind, tuple) else "__struct_fields__", None)


def _encode(
    value: Any, path: str, depth: int, *, is_output: bool, on_table: Callable[[Any], Any] = describe_table
) -> tuple[Any, Any]:
    """Return a value's JSON and its types. ``path`` says where the value is, for error messages.

    The types mirror the value. Each has the key `type`, and a container has the types of its parts under `of`. They are
    None wherever the JSON says everything.
    """
    while isinstance(value, Described):
        value = value.description
    kind = type(value)
    if kind is int and value.bit_length() > INT_BITS_MAX:
        return hex(value), {"type": "int"}
    if value is None or kind in (str, int, float, bool):
        return value, None
    if depth >= DEPTH_MAX:
        raise BadPayload(f"`{path[:200]}` contains itself or is nested deeper than {DEPTH_MAX} levels; flatten it")

    def encode_part(part: Any, step: str) -> tuple[Any, Any]:
        return _encode(part, path + step, depth + 1, is_output=is_output, on_table=on_table)

    class_type = {"type": "class", "name": f"{kind.__module__}:{kind.__qualname__}"}
    if isinstance(value, Enum):
        plain, types = encode_part(value.value, "")
        return plain, class_type | {"of": types}
    if (fields := get_fields(value)) is not None:
        plain, types = _encode_mapping(fields, path, encode_part)
        return plain, class_type | {"of": types}
    if isinstance(value, Mapping):
        return _encode_mapping(value, path, encode_part)
    if is_table(value) and (is_output or kind.__module__ == "numpy"):
        plain = on_table(value) if is_output else encode_part(value.tolist(), "")[0]
        return plain, OPAQUE
    if is_output and (content := _extract_content(value)) is not None:
        return encode_part(content, "")[0], OPAQUE
    if isinstance(value, list | tuple | set | frozenset | deque | KeysView | ValuesView | ItemsView | range):
        parts = [encode_part(part, f"[{index}]") for index, part in enumerate(value)]
        if isinstance(value, set | frozenset):  # sorted, so every process gets the same order
            parts.sort(key=json.dumps)
        items = {str(index): types for index, (_, types) in enumerate(parts) if types}
        types = {"type": kind.__name__, "of": items} if items or kind is not list else None
        return [plain for plain, _ in parts], types
    return _encode_scalar(value, path, is_output=is_output)


def _extract_content(value: Any, levels_left: int = OBJECT_DEPTH_MAX) -> Any:
    """Return what a caller can read of an object of an unknown class, if that is more than its text; else None."""
    if isinstance(value, io.BytesIO | io.StringIO):
        return value.getvalue()
    if isinstance(value, _SUPPORTED_TYPES) or get_fields(value) is not None:
        return None
    if isinstance(value, Sequence) and hasattr(value, "keys"):  # a row of a database
        return {str(key): part for key, part in zip(value.keys(), value, strict=True)}
    names = [*getattr(value, "__dict__", ()), *getattr(value, "__slots__", ())]
    parts = {name: getattr(value, name) for name in names if not name.startswith("_") and hasattr(value, name)}
    if "status_code" in parts and isinstance(body := getattr(value, "_content", None), bytes):
        parts["content"] = body  # an HTTP response's body; its `content` property could wait for the network
    if not parts or isinstance(value, type | ModuleType):
        return list(value) if isinstance(value, Sequence) else None
    # Objects can refer to each other in cycles, so only a few levels are followed.
    return {"text": str(value)} | {name: _truncate_depth(part, levels_left - 1) for name, part in parts.items()}


def _truncate_depth(value: Any, levels_left: int) -> Any:
    if isinstance(value, _SIMPLE) or value is None or is_table(value):
        return value
    if levels_left <= 0:
        return str(value)
    if isinstance(mapping := get_fields(value) or value, Mapping):
        return {str(key): _truncate_depth(part, levels_left - 1) for key, part in mapping.items()}
    if isinstance(value, list | tuple | set):
        return [_truncate_depth(part, levels_left - 1) for part in value]
    return _extract_content(value, levels_left) or str(value)


def _encode_mapping(
    mapping: Mapping[Any, Any], path: str, encode_part: Callable[[Any, str], tuple[Any, Any]]
) -> tuple[Any, Any]:
    """Encode a mapping. JSON keys are strings, so the types also record each original key of another type."""
    plain, items, keys = {}, {}, {}
    for key, part in mapping.items():
        plain_key, key_types = encode_part(key, "")
        name = plain_key if isinstance(plain_key, str) else json.dumps(plain_key)
        if key_types or not isinstance(plain_key, str):
            keys[name] = [plain_key, key_types]
        if name in plain:
            raise BadPayload(f"two keys of `{path[:200]}` are the same as text; use only strings as keys")
        plain[name], types = encode_part(part, f".{name[:40]}")
        if types:
            items[name] = types
    return plain, {"type": "dict", "of": items, "keys": keys} if items or keys else None


def _encode_scalar(value: Any, path: str, *, is_output: bool) -> tuple[Any, Any]:
    if isinstance(value, Decimal):
        # Rules compare only numbers, so a Decimal argument becomes a float if that loses nothing.
        is_exact = not is_output and value.is_finite() and Decimal(repr(float(value))) == value
        return float(value) if is_exact else str(value), {"type": "Decimal", "text": str(value)}
    for name, (kind, to_plain, _) in _SCALARS.items():
        if isinstance(value, kind):
            zone = value.tzinfo if isinstance(value, datetime) else None
            return to_plain(value), {"type": name} | ({"zone": zone.key} if isinstance(zone, ZoneInfo) else {})
    if isinstance(value, str | int | float):
        return json.loads(json.dumps(value)), OPAQUE
    if isinstance(value, re.Pattern):
        return _encode(value.pattern, path, 0, is_output=is_output)[0], OPAQUE  # `str` would cut off a long pattern
    is_described = is_output or type(value).__module__.partition(".")[0] in _HAS_FAITHFUL_TEXT
    if is_described and not isinstance(value, Iterator | AsyncIterator):
        return str(value), OPAQUE
    advice = "use JSON values, bytes, Decimal, dates, UUID, paths, data classes or models"
    raise BadPayload(f"`{path[:200]}` has the type `{type(value).__name__}`, which nobody can review; {advice}")


def decode(plain: Any, types: Any) -> Any:
    """Rebuild a value from its JSON, which a person may have edited, and its types. Raises BadPayload."""
    try:
        return _decode(plain, types)
    except Exception:  # noqa: BLE001  # the classes' own code runs
        advice = "make the call again with its arguments"
        raise BadPayload(f"the arguments cannot be edited in this way, or made again from JSON; {advice}") from None


def _decode(plain: Any, types: Any) -> Any:
    if types is None:
        return plain
    name, inner = types["type"], types.get("of")
    if name == "dict":
        keys = {key: _decode(*described) for key, described in types["keys"].items()}
        return {keys.get(key, key): _decode(part, inner.get(key)) for key, part in plain.items()}
    if name in _COLLECTIONS:
        return _COLLECTIONS[name](_decode(part, inner.get(str(index))) for index, part in enumerate(plain))
    if name == "Decimal":
        number, as_sent = Decimal(str(plain)), Decimal(types["text"])
        return as_sent if number.is_finite() and number == as_sent else number  # 19.90 keeps its zero
    if name == "class":
        return _construct(types["name"], _decode(plain, inner))
    value = int(plain, 16) if name == "int" else _SCALARS[name][2](plain)
    return cast(datetime, value).astimezone(ZoneInfo(types["zone"])) if "zone" in types else value


def _construct(name: str, content: Any) -> Any:
    """Instantiate an enum, a model or a data class by its name.

    The name comes from the log and is not trusted. So no module is imported, and other kinds of classes are refused.
    """
    module, _, qualified = name.partition(":")
    kind: Any = reduce(getattr, qualified.split("."), sys.modules[module])
    if issubclass(kind, Enum):
        return kind(content)
    if hasattr(kind, "model_fields"):
        return kind.model_validate(content, by_name=True, by_alias=False)
    if kind is not SimpleNamespace and _get_field_names(kind) is None:
        raise TypeError(name)
    return kind(**content)


def restore(changed: Any, sent: Any, original: Any, *, is_output: bool) -> Any:
    """Return ``changed``, but with the objects of ``original`` wherever nothing was changed.

    ``sent`` is the JSON of ``original``, and ``changed`` is that JSON after a reviewer's edits or after output review.
    An edited argument is converted to the type that it had, and raises BadPayload if that is impossible. A changed part
    of an output keeps its class if that class can show exactly the reviewed fields, and is plain JSON otherwise.
    """
    if json.dumps(changed) == json.dumps(sent):
        return original.value if isinstance(original, Described) else original
    if isinstance(original, Described):
        if type(changed) is not type(sent):
            return changed
        return original.rebuild(restore(changed, sent, original.description, is_output=is_output))
    if is_output and is_table(original):
        return get_printed_form(changed)
    fields = get_fields(original) if is_output else None
    mapping = original if isinstance(original, Mapping) else fields
    if mapping is not None and isinstance(changed, dict):
        originals = dict(zip(sent, mapping.items(), strict=True))
        restored: dict[Any, Any] = {}
        for key, part in changed.items():
            if key in originals:
                original_key, original_part = originals[key]
                restored[original_key] = restore(part, sent[key], original_part, is_output=is_output)
            else:
                restored[key] = part
        return restored if fields is None else rebuild_object(type(original), restored, lambda rebuilt: rebuilt)
    if type(original) in (list, tuple) and isinstance(changed, list) and len(changed) == len(sent):
        parts = zip(changed, sent, original, strict=True)
        return type(original)(restore(*part, is_output=is_output) for part in parts)
    if is_output and not (isinstance(original, bytes) and isinstance(changed, str)):
        return changed
    return decode(changed, encode_arguments(original)[1])


def rebuild_object(kind: Any, fields: Any, describe: Callable[[Any], Any]) -> Any:
    """Rebuild a model or a data class from reviewed ``fields``, or return the fields if that fails.

    The new object must show exactly these fields. For example, a default must not bring back a field that review
    removed.
    """
    with suppress(Exception):  # the class's own code runs
        rebuilt = kind.model_validate(fields, by_name=True) if hasattr(kind, "model_validate") else kind(**fields)
        if to_json(describe(rebuilt)) == to_json(fields):
            return rebuilt
    return fields
