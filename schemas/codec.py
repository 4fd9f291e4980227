"""Events to bytes and back, in the Confluent wire format: a zero byte, the schema id, then Avro."""

from __future__ import annotations

import io
import struct
from functools import cache
from threading import Lock
from typing import Any, Final, Protocol, TypeVar

import fastavro
import msgspec

from sluicegate.schemas.avro import parsed_schema, schema_json
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import EVENT_TYPES, Event

MAGIC: Final = 0
_PREFIX: Final = struct.Struct(">bI")
_ONE_AT_A_TIME: Final = Lock()
S = TypeVar("S", bound=msgspec.Struct)


class Registry(Protocol):
    """Gives each schema its id, and each id its schema."""

    def id_of(self, name: str) -> int:
        """The schema id to write events of this name with."""
        ...

    def schema_of(self, schema_id: int) -> dict[str, Any]:
        """The schema with this id. Raises Undecodable for an unknown id."""
        ...


@cache
def decoder_of(cls: type[S]) -> msgspec.msgpack.Decoder[S]:
    """The msgpack decoder of a class. After this call any thread may use the class.

    msgspec collects a class's fields at its first use, and two first uses at the same time crash the process. Where
    several threads may be first, use `from_json` and `converted`.
    """
    with _ONE_AT_A_TIME:
        return msgspec.msgpack.Decoder(cls)


def from_json(content: bytes | str, cls: type[S]) -> S:
    """Decode JSON to an object of a class, in any thread. Raises msgspec.DecodeError."""
    decoder_of(cls)
    return msgspec.json.decode(content, type=cls)


def converted(value: Any, cls: type[S], *, strict: bool = True) -> S:
    """Convert plain values to an object of a class, in any thread; ``strict`` as in msgspec. Raises ValidationError."""
    decoder_of(cls)
    return msgspec.convert(value, cls, strict=strict)


class Codec:
    """Encodes and decodes events with the schemas of one registry. Threads may share it for decoding."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._writers: dict[type[Event], tuple[bytes, dict[str, Any]]] = {}
        self._readers: dict[int, tuple[type[Event], dict[str, Any]]] = {}

    def encode(self, event: Event) -> bytes:
        """The wire bytes of an event. Raises ValueError when a field does not fit its schema."""
        cls = type(event)
        known = self._writers.get(cls)
        if known is None:
            name = cls.__name__
            known = (_PREFIX.pack(MAGIC, self._registry.id_of(name)), parsed_schema(name))
            self._writers[cls] = known
        prefix, schema = known
        out = io.BytesIO()
        out.write(prefix)
        fastavro.schemaless_writer(out, schema, msgspec.to_builtins(event, builtin_types=(bytes,)))
        return out.getvalue()

    def decode(self, value: bytes) -> Event:
        """The event in wire bytes. Raises Undecodable, saying why, for anything else."""
        if len(value) < _PREFIX.size or value[0] != MAGIC:
            raise Undecodable("not in the Confluent wire format: write a zero byte, a schema id, then Avro")
        schema_id = _PREFIX.unpack_from(value)[1]
        known = self._readers.get(schema_id)
        if known is None:
            known = self._reader(schema_id)
        cls, schema = known
        source = io.BytesIO(value)
        source.seek(_PREFIX.size)
        try:
            body = fastavro.schemaless_reader(source, schema, None)
            event = msgspec.convert(body, cls)
        except Exception as error:  # noqa: BLE001  # fastavro raises many kinds of errors for invalid bytes; all mean the same here
            raise Undecodable(
                f"the body does not fit schema `{cls.__name__}` ({type(error).__name__}: {error})"
            ) from None
        if source.tell() != len(value):
            raise Undecodable(f"`{len(value) - source.tell()}` bytes follow after `{cls.__name__}`")
        return event

    def decode_or_none(self, value: bytes) -> Event | None:
        """As `decode`, but None for bytes that are not an event."""
        try:
            return self.decode(value)
        except Undecodable:
            return None

    def _reader(self, schema_id: int) -> tuple[type[Event], dict[str, Any]]:
        # Only our own schemas are read with. Under another, a few bytes can stand for billions of values.
        schema = self._registry.schema_of(schema_id)
        name = next((name for name in EVENT_TYPES if schema == schema_json(name)), None)
        if name is None:
            raise Undecodable(f"schema id `{schema_id}` is not an event of this version of Sluicegate")
        decoder_of(EVENT_TYPES[name])  # prepares the class, because `decode` converts to it in any thread
        self._readers[schema_id] = (EVENT_TYPES[name], parsed_schema(name))
        return self._readers[schema_id]
