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
_DECODER_LOCK: Final = Lock()
S = TypeVar("S", bound=msgspec.Struct)


class Registry(Protocol):
    """Gives each schema its id, and each id its schema."""

    def get_id(self, name: str) -> int:
        """Return the schema id to write events of this name with."""
        ...

    def get_schema(self, schema_id: int) -> dict[str, Any]:
        """Return the schema with this id. Raises Undecodable for an unknown id."""
        ...


@cache
def get_decoder(cls: type[S]) -> msgspec.msgpack.Decoder[S]:
    """Return the msgpack decoder of a class. After this call any thread may use the class.

    msgspec collects a class's fields at its first use, and two first uses at the same time crash the process. Where
    several threads may be first, use `from_json` and `from_builtins`.
    """
    with _DECODER_LOCK:
        return msgspec.msgpack.Decoder(cls)


def from_json(content: bytes | str, cls: type[S]) -> S:
    """Decode JSON to an object of a class, in any thread. Raises msgspec.DecodeError."""
    get_decoder(cls)
    return msgspec.json.decode(content, type=cls)


def from_builtins(value: Any, cls: type[S], *, strict: bool = True) -> S:
    """Convert plain values to an object of a class, in any thread; ``strict`` as in msgspec. Raises ValidationError."""
    get_decoder(cls)
    return msgspec.convert(value, cls, strict=strict)


class Codec:
    """Encodes and decodes events with the schemas of one registry. Threads may share it for decoding."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._writers: dict[type[Event], tuple[bytes, dict[str, Any]]] = {}
        self._readers: dict[int, tuple[type[Event], dict[str, Any]]] = {}

    def encode(self, event: Event) -> bytes:
        """Return the wire bytes of an event. Raises ValueError when a field does not fit its schema."""
        cls = type(event)
        writer = self._writers.get(cls)
        if writer is None:
            name = cls.__name__
            writer = (_PREFIX.pack(MAGIC, self._registry.get_id(name)), parsed_schema(name))
            self._writers[cls] = writer
        prefix, schema = writer
        out = io.BytesIO()
        out.write(prefix)
        fastavro.schemaless_writer(out, schema, msgspec.to_builtins(event, builtin_types=(bytes,)))
        return out.getvalue()

    def encode_like(self, original: bytes, event: Event) -> bytes:
        """As `encode`, with the schema id of ``original``: an event of the same class, perhaps by another registry."""
        return original[: _PREFIX.size] + self.encode(event)[_PREFIX.size :]

    def decode(self, value: bytes) -> Event:
        """Return the event in wire bytes. Raises Undecodable, saying why, for anything else."""
        if len(value) < _PREFIX.size or value[0] != MAGIC:
            raise Undecodable("not in the Confluent wire format: write a zero byte, a schema id, then Avro")
        schema_id = _PREFIX.unpack_from(value)[1]
        reader = self._readers.get(schema_id)
        if reader is None:
            reader = self._load_reader(schema_id)
        cls, schema = reader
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

    def _load_reader(self, schema_id: int) -> tuple[type[Event], dict[str, Any]]:
        # Decode only with our own schemas: under a foreign one, a few bytes can expand to billions of values.
        schema = self._registry.get_schema(schema_id)
        name = next((name for name in EVENT_TYPES if schema == schema_json(name)), None)
        if name is None:
            raise Undecodable(f"schema id `{schema_id}` is not an event of this version of Sluicegate")
        get_decoder(EVENT_TYPES[name])  # prepares the class, because `decode` converts to it in any thread
        self._readers[schema_id] = (EVENT_TYPES[name], parsed_schema(name))
        return self._readers[schema_id]
