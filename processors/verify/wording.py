"""Compare two events while ignoring how Sluicegate's own sentences are worded.

A new release may improve a message, and logs from older releases must still verify. For example, a recorded reason
"nobody answered in time" matches a recomputed reason "no reviewer answered in time".

The tolerance is narrow, so that it cannot hide a forgery:

- Only fields that the schemas mark with `WORDING` may differ.
- Both events must have a sentence in that field. A single word, such as `expired`, is a code and must be the same.
- A sentence that the step has quoted from its input or from the policy, such as a reviewer's reason, must be the same.

This module is pure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache, lru_cache
from typing import Annotated, Any, Final, get_args, get_origin

import msgspec

from sluicegate.policies.snapshot.load import read_published
from sluicegate.schemas.records import WORDING
from sluicegate.schemas.snapshot_parts import Parts

_PLACEHOLDER: Final = " "
"""The placeholder for a removed sentence. It contains a space, so no single word can be mistaken for it."""


def _is_marked(annotation: Any) -> bool:
    """Return whether a type annotation has the `WORDING` mark, also inside a union such as ``X | None``."""
    arguments = get_args(annotation)
    if get_origin(annotation) is Annotated:
        _, *metadata = arguments
        return WORDING in metadata
    return any(_is_marked(argument) for argument in arguments)


@cache
def list_wording_fields(cls: type[msgspec.Struct]) -> frozenset[str]:
    """Return the names of a class's own fields that are marked with `WORDING`."""
    return frozenset(field.name for field in msgspec.structs.fields(cls) if _is_marked(field.type))


def _extract_sentences(value: Any, sentences: list[str]) -> Any:
    """Return a value as plain data with a placeholder for each sentence, and append the sentences to ``sentences``."""
    if isinstance(value, list):
        return [_extract_sentences(item, sentences) for item in value]
    if not isinstance(value, msgspec.Struct):
        return value
    marked = list_wording_fields(type(value))
    fields: list[Any] = [type(value).__name__]
    for name in value.__struct_fields__:
        inner = getattr(value, name)
        is_sentence = name in marked and inner is not None and " " in inner
        if is_sentence:
            sentences.append(inner)
            fields.append(_PLACEHOLDER)
        else:
            fields.append(_extract_sentences(inner, sentences))
    return fields


def encode_without_wording(event: msgspec.Struct) -> bytes:
    """Return bytes that are equal for two events if and only if the events differ at most in their sentences."""
    return msgspec.msgpack.encode(_extract_sentences(event, []))


def is_reworded(expected: msgspec.Struct, recorded: msgspec.Struct, is_quoted: Callable[[str], bool]) -> bool:
    """Return whether two events differ at most in their wording.

    ``is_quoted`` says whether a sentence of the expected event is a quotation, which must not differ.
    """
    expected_sentences: list[str] = []
    recorded_sentences: list[str] = []
    expected_rest = msgspec.msgpack.encode(_extract_sentences(expected, expected_sentences))
    recorded_rest = msgspec.msgpack.encode(_extract_sentences(recorded, recorded_sentences))
    if expected_rest != recorded_rest:
        return False
    for expected_sentence, recorded_sentence in zip(expected_sentences, recorded_sentences, strict=True):
        if expected_sentence != recorded_sentence and is_quoted(expected_sentence):
            return False
    return True


def iter_texts(value: Any) -> Iterator[str]:
    """Yield every text in an event or a JSON value."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, msgspec.Struct):
        yield from iter_texts(msgspec.structs.astuple(value))
    elif isinstance(value, dict):
        for inner in value.values():
            yield from iter_texts(inner)
    elif isinstance(value, (list, tuple)):
        for inner in value:
            yield from iter_texts(inner)


@lru_cache(maxsize=16)
def collect_policy_texts(documents: str, parts: Parts = ()) -> frozenset[str]:
    """Return every text in the documents of a policy snapshot."""
    return frozenset(iter_texts(read_published(documents, parts)))
