"""Convert events to bytes and back, in the Confluent wire format: a zero byte, a four-byte schema id, and Avro.

    >>> read_schema_id(bytes([0, 0, 0, 0, 42]) + b"the Avro body")
    42

An event is written with the oldest schema that can hold it. Suppose that a release adds the field `ticket` to an event.
As long as `ticket` has its default value, the event is still written with the old schema. Older processes can therefore
keep reading what newer processes write, and a replay produces the same bytes.
"""

from __future__ import annotations

import io
import struct
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from threading import Lock
from typing import Any, Final, NamedTuple, Protocol, TypeVar

import fastavro
import msgspec

from sluicegate.schemas.catalogue import SchemaVersion, list_versions, parse_schema
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import EVENT_TYPES, Event
from sluicegate.schemas.versions import LOGIC_VERSION

MAGIC: Final = 0
_PREFIX: Final = struct.Struct(">bI")
_DECODER_LOCK: Final = Lock()
S = TypeVar("S", bound=msgspec.Struct)


class Registry(Protocol):
    """Gives each schema its id, and each id its schema."""

    def get_id(self, version: SchemaVersion) -> int:
        """Return the id under which events of this schema are written."""
        ...

    def get_version(self, schema_id: int) -> SchemaVersion:
        """Return our schema with this id. Raises Undecodable for any other id.

        Foreign schemas are never used: under one of them, a few bytes can expand to billions of values.
        """
        ...


def read_schema_id(value: bytes) -> int:
    """Return the schema id of wire bytes. Raises Undecodable if they have none."""
    if len(value) < _PREFIX.size or value[0] != MAGIC:
        raise Undecodable("not in the Confluent wire format: write a zero byte, a schema id, then Avro")
    return int(_PREFIX.unpack_from(value)[1])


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


class _Tail(NamedTuple):
    """The schema of the fields that were appended to an older schema, and the bytes of their default values."""

    schema: dict[str, Any]
    defaults: bytes


def _find_tail(older: dict[str, Any], newest: dict[str, Any]) -> _Tail | None:
    """Return the fields that the newest schema appends; None if it has also changed the type of an earlier field."""
    count = len(older["fields"])
    if [field["type"] for field in older["fields"]] != [field["type"] for field in newest["fields"][:count]]:
        return None
    schema = newest | {"fields": newest["fields"][count:]}
    return _Tail(schema, _write(b"", schema, {}))


class Codec:
    """Encodes and decodes events with the schemas of one registry. Threads may share it for decoding."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._writers: dict[type[Event], list[tuple[bytes, dict[str, Any], _Tail | None]]] = {}
        self._readers: dict[int, tuple[type[Event], dict[str, Any], SchemaVersion]] = {}
        self._job_id_schemas: dict[bytes, dict[str, Any]] = {}

    def encode(self, event: Event) -> bytes:
        """Return the wire bytes of an event. Raises ValueError when a field does not fit its schema."""
        cls = type(event)
        writers = self._writers.get(cls)
        if writers is None:
            versions = list_versions(cls.__name__)
            schemas = [parse_schema(version) for version in versions]
            writers = self._writers[cls] = [
                (_PREFIX.pack(MAGIC, self._registry.get_id(version)), schema, _find_tail(schema, schemas[-1]))
                for version, schema in zip(versions, schemas, strict=True)
            ]
        fields = msgspec.to_builtins(event, builtin_types=(bytes,))
        newest_prefix, newest_schema, _ = writers[-1]
        newest = _write(newest_prefix, newest_schema, fields)
        for prefix, schema, tail in writers[:-1]:
            # Avro writes one field after another, so the usual case needs no round trip.
            if tail is not None:
                if _write(b"", tail.schema, fields) == tail.defaults:
                    return prefix + newest[_PREFIX.size :].removesuffix(tail.defaults)
                continue
            with suppress(ValueError):  # the event has an enum value that this older schema lacks
                older = _write(prefix, schema, fields)
                # The older schema is good enough if a round trip through it loses nothing.
                round_trip = msgspec.to_builtins(self.decode(older), builtin_types=(bytes,))
                if _write(newest_prefix, newest_schema, round_trip) == newest:
                    return older
        return newest

    def encode_like(self, original: bytes, event: Event) -> bytes:
        """As `encode`, with the schema and id of ``original``, an event of the same class."""
        schema = self._get_reader(original)[1]
        return _write(original[: _PREFIX.size], schema, msgspec.to_builtins(event, builtin_types=(bytes,)))

    def get_version(self, value: bytes) -> SchemaVersion:
        """Return the schema of wire bytes. Raises Undecodable if it is none of ours."""
        return self._get_reader(value)[2]

    def count_fields(self, value: bytes) -> int:
        """Return how many fields the schema of wire bytes has. Raises Undecodable if the schema is not one of ours.

        Later schemas only append fields, so these are the first fields of the event's class.
        """
        return len(self._get_reader(value)[1]["fields"])

    def decode(self, value: bytes, logic_version: int = LOGIC_VERSION) -> Event:
        """Return the event in wire bytes. Fields that its schema lacks get their defaults.

        Raises Undecodable if the bytes are not an event, or if their schema is newer than ``logic_version``. An older
        build could not read such a record, and all builds must give the same answer.
        """
        cls, schema, version = self._get_reader(value)
        if version.logic_version > logic_version:
            raise Undecodable(f"this `{version.name}` has fields that count only after `sluicegate control upgrade`")
        event, end = _read(cls, schema, value)
        if end != len(value):
            raise Undecodable(f"`{len(value) - end}` bytes follow after `{cls.__name__}`")
        return event

    def decode_or_none(self, value: bytes, logic_version: int = LOGIC_VERSION) -> Event | None:
        """As `decode`, but None for bytes that are not an event."""
        try:
            return self.decode(value, logic_version)
        except Undecodable:
            return None

    def decode_known_fields(self, value: bytes, headers: Iterable[tuple[str, bytes]]) -> Event | None:
        """Like `decode_or_none`, but also read an event of a later version, without the fields that this build lacks.

        This works because later versions only append fields, and the header `ce_type` names the event's class. Use it
        only for events that steps have written, and never to decide whether something is allowed.
        """
        with suppress(Undecodable):
            return self.decode(value)
        event_type = dict(headers).get("ce_type", b"").decode(errors="replace")
        name = event_type.removeprefix("sluicegate.").removesuffix(".v1")
        if name in EVENT_TYPES:
            get_decoder(EVENT_TYPES[name])
            with suppress(Undecodable):
                return _read(EVENT_TYPES[name], parse_schema(list_versions(name)[-1]), value)[0]
        return None

    def peek_job_id(self, value: bytes) -> str | None:
        """Return the `job_id` in wire bytes, if the event has one. Raises Undecodable.

        This is faster than `decode`, because it neither reads the later fields nor checks any value.
        """
        prefix = value[: _PREFIX.size]
        if prefix not in self._job_id_schemas:
            schema = self._get_reader(value)[1]
            names = [field["name"] for field in schema["fields"]]
            count = names.index("job_id") + 1 if "job_id" in names else 0
            self._job_id_schemas[prefix] = schema | {"fields": schema["fields"][:count]}
        try:
            fields: Any = fastavro.schemaless_reader(
                io.BytesIO(value[_PREFIX.size :]), self._job_id_schemas[prefix], None
            )
        except Exception as error:  # noqa: BLE001  # as in `_read`
            raise Undecodable(f"the body does not fit its schema ({type(error).__name__}: {error})") from None
        job_id: str | None = fields.get("job_id")
        return job_id

    def _get_reader(self, value: bytes) -> tuple[type[Event], dict[str, Any], SchemaVersion]:
        schema_id = read_schema_id(value)
        reader = self._readers.get(schema_id)
        if reader is None:
            version = self._registry.get_version(schema_id)
            get_decoder(EVENT_TYPES[version.name])  # prepares the class, because `decode` converts to it in any thread
            reader = self._readers[schema_id] = (EVENT_TYPES[version.name], parse_schema(version), version)
        return reader


def _read(cls: type[Event], schema: dict[str, Any], value: bytes) -> tuple[Event, int]:
    """Return the event at the beginning of wire bytes, and where it ends. Raises Undecodable."""
    source = io.BytesIO(value)
    source.seek(_PREFIX.size)
    try:
        return msgspec.convert(fastavro.schemaless_reader(source, schema, None), cls), source.tell()
    except Exception as error:  # noqa: BLE001  # fastavro raises many kinds of errors for invalid bytes; all mean the same here
        raise Undecodable(f"the body does not fit schema `{cls.__name__}` ({type(error).__name__}: {error})") from None


def _write(prefix: bytes, schema: dict[str, Any], fields: Any) -> bytes:
    out = io.BytesIO()
    out.write(prefix)
    fastavro.schemaless_writer(out, schema, fields)
    return out.getvalue()
