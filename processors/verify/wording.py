"""Compare two events although their sentences are worded differently. Pure.

Only fields that the schemas mark with `WORDING` may differ, and only where both have a sentence: a single word is a
code. A sentence that the step has quoted, from its input or from the policy, is not our wording and must be the same.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from functools import cache, lru_cache
from typing import Annotated, Any, Final, get_args, get_origin

import msgspec

from sluicegate.schemas.records import WORDING

_SENTENCE: Final = " "
"""Stands for any sentence."""


def _is_marked(kind: Any) -> bool:
    parts = get_args(kind)
    return WORDING in parts[1:] if get_origin(kind) is Annotated else any(map(_is_marked, parts))


@cache
def list_wording_fields(cls: type[msgspec.Struct]) -> frozenset[str]:
    """Return the names of a class's own fields that are marked with `WORDING`."""
    return frozenset(field.name for field in msgspec.structs.fields(cls) if _is_marked(field.type))


def _split(value: Any, sentences: list[str]) -> Any:
    """Return a value as plain data without its sentences, which go into ``sentences``."""
    if isinstance(value, list):
        return [_split(item, sentences) for item in value]
    if not isinstance(value, msgspec.Struct):
        return value
    marked = list_wording_fields(type(value))
    fields: list[Any] = [type(value).__name__]
    for name in value.__struct_fields__:
        inner = getattr(value, name)
        if name in marked and inner is not None and _SENTENCE in inner:
            sentences.append(inner)
            fields.append(_SENTENCE)
        else:
            fields.append(_split(inner, sentences))
    return fields


def encode_without_wording(event: msgspec.Struct) -> bytes:
    """Return bytes that two events share exactly if they differ at most in their sentences."""
    return msgspec.msgpack.encode(_split(event, []))


def is_reworded(expected: msgspec.Struct, recorded: msgspec.Struct, is_quoted: Callable[[str], bool]) -> bool:
    """Check whether two events differ at most in sentences, none of which ``is_quoted`` in the expected one."""
    ours: list[str] = []
    theirs: list[str] = []
    if msgspec.msgpack.encode(_split(expected, ours)) != msgspec.msgpack.encode(_split(recorded, theirs)):
        return False
    return not any(one != other and is_quoted(one) for one, other in zip(ours, theirs, strict=True))


def iter_texts(value: Any) -> Iterator[str]:
    """Yield every text in an event or a JSON value."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, msgspec.Struct):
        yield from iter_texts(msgspec.structs.astuple(value))
    elif isinstance(value, (list, tuple, dict)):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from iter_texts(inner)


@lru_cache(maxsize=16)
def collect_policy_texts(documents: str) -> frozenset[str]:
    """Return every text in the documents of a policy snapshot."""
    return frozenset(iter_texts(json.loads(documents)))
