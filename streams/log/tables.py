"""The columns of the ClickHouse tables: `events`, and one table for each event class, made from the Avro schemas.

Topic, partition and offset identify each row. Encrypted content is never stored here: only its algorithm, key id and
size, both in the columns and in the JSON body.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from operator import itemgetter
from typing import Any, Final, get_args

import msgspec

from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.events import EVENT_TYPES, Event
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS

EVENTS: Final = "events"
LOG_ENDS: Final = "log_ends"
LOG_IDENTITY: Final = "log_identity"
UNDECODABLE: Final = "undecodable"
"""The type of a record that is not an event; its place, key and hash are stored, too."""
MISPLACED: Final = "misplaced"
"""The same for an event that does not belong on its topic, such as a verdict that an agent sent as an intent."""
KEPT_TOPICS: Final = (COMMANDS, SNAPSHOTS)
"""Their rows outlive the retention: a policy or a command of years ago can decide today."""

SEALED: Final = "Sealed"
_SCALARS: Final = frozenset({str, int, float, bool, type(None)})
_PRIMITIVES: Final = {
    "string": "String",
    "bytes": "String",
    "long": "Int64",
    "int": "Int64",
    "double": "Float64",
    "float": "Float64",
    "boolean": "Bool",
}


@dataclass(frozen=True, slots=True)
class Column:
    """One column: name, ClickHouse type, description, and how to read its value from an event."""

    name: str
    type: str
    doc: str
    read: Callable[[dict[str, Any]], Any]


@dataclass(frozen=True, slots=True)
class Table:
    """The table of one event class."""

    name: str
    event: str
    columns: tuple[Column, ...]


def quoted(text: str) -> str:
    """A text as ClickHouse reads it in a statement."""
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"


def column_sql(name: str, kind: str, doc: str) -> str:
    """One column in a statement that makes it."""
    return f"`{name}` {kind} COMMENT {quoted(doc)}"


EVENT_COLUMNS: Final[tuple[tuple[str, str, str], ...]] = (
    ("topic", "LowCardinality(String)", "logical name of the topic"),
    ("partition", "Int32", "partition of the topic"),
    ("offset", "Int64", "offset in the partition"),
    ("timestamp", "DateTime64(3, 'UTC')", "append time, by Kafka's clock"),
    ("key", "String", "the record's key as text"),
    ("type", "LowCardinality(String)", "event class, `undecodable` or `misplaced`"),
    ("job_id", "String", "the job concerned, empty if none"),
    ("agent_id", "String", "the agent concerned, empty if none"),
    ("request_id", "String", "the approval request concerned, empty if none"),
    ("body", "String", "the event as JSON; encrypted content is reduced to algorithm, key id and size"),
    ("hash", "String", "SHA-256 in hex over the record's exact value bytes"),
    ("size_bytes", "Int64", "length of the value, in bytes"),
)
"""The columns of `events`: name, type, meaning."""

PLACE_COLUMNS: Final[tuple[tuple[str, str, str], ...]] = (
    ("log_topic", "LowCardinality(String)", "logical name of the record's topic"),
    ("log_partition", "Int32", "its partition"),
    ("log_offset", "Int64", "its offset"),
    ("log_timestamp", "DateTime64(3, 'UTC')", "its append time, by Kafka's clock"),
)
"""The first columns of every table of an event class."""


def table_name(event: str) -> str:
    """The name of the table of an event class: `approval_requests` for `ApprovalRequest`, `granted` for `Granted`."""
    snake = re.sub(r"(?<!^)(?=[A-Z])", "_", event).lower()
    if re.search(r"(ed|eld|wn)$", snake):
        return snake
    return f"{snake[:-1]}ies" if snake.endswith("y") else f"{snake}s"


def text_of(value: bytes) -> str:
    """Bytes as text. Invalid UTF-8 becomes escapes, so that two different keys never look the same."""
    return value.decode("utf-8", "backslashreplace")


def body_of(event: Event) -> dict[str, Any]:
    """The fields of an event for storage; see `unsealed_body`."""
    body: dict[str, Any] = unsealed_body(msgspec.to_builtins(event, builtin_types=(bytes,)))
    return body


def unsealed_body(value: Any) -> Any:
    """An event for storage: envelopes reduced to algorithm, key id and size, other bytes as text."""
    if isinstance(value, dict):
        # The headers in a dead letter can have the same names, but their values are all bytes.
        if "nonce" in value and "bytes" in value and "key_id" in value and isinstance(value.get("algorithm"), str):
            return {"algorithm": value["algorithm"], "key_id": value["key_id"], "size_bytes": len(value["bytes"])}
        return {key: inner if type(inner) in _SCALARS else unsealed_body(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [unsealed_body(inner) for inner in value]
    return text_of(value) if isinstance(value, bytes) else value


def event_of(name: str, body: str) -> Event:
    """The event that was stored as this JSON, with empty bytes in its envelopes. Raises msgspec.ValidationError."""
    cls = EVENT_TYPES[name]
    plain = {field.encode_name for field in msgspec.structs.fields(cls) if get_args(field.type)[:1] == (bytes,)}
    fields = {key: value.encode() if key in plain else _sealed(value) for key, value in json.loads(body).items()}
    return msgspec.convert(fields, cls, builtin_types=(bytes,))


def _sealed(value: Any) -> Any:
    """An envelope with nothing in it, if the value is what `unsealed_body` made of one."""
    if isinstance(value, dict) and value.keys() == {"algorithm", "key_id", "size_bytes"}:
        return {"algorithm": value["algorithm"], "key_id": value["key_id"], "nonce": b"", "bytes": b""}
    return value


@cache
def tables() -> dict[str, Table]:
    """All tables of event classes."""
    return {event: _table(event) for event in EVENT_TYPES}


def _table(event: str) -> Table:
    named: dict[str, Any] = {}
    schema = schema_json(event)
    columns: list[Column] = []
    for field in schema["fields"]:
        columns.extend(_columns(field["name"], field["type"], field.get("doc", ""), itemgetter(field["name"]), named))
    return Table(table_name(event), event, tuple(columns))


Read = Callable[[dict[str, Any]], Any]


def _inner(outer: Read, name: str) -> Read:
    def read(body: dict[str, Any]) -> Any:
        holder = outer(body)
        return None if holder is None else holder[name]

    return read


def _each(outer: Read, name: str) -> Read:
    return lambda body: [item[name] for item in outer(body) or ()]  # None for a nullable record without a value


def _resolved(kind: Any, named: dict[str, Any]) -> tuple[Any, bool]:
    """The type of a field, with names replaced by their definition, and whether it may be null."""
    nullable = False
    if isinstance(kind, list):
        nullable = "null" in kind
        (kind,) = [branch for branch in kind if branch != "null"]
    if isinstance(kind, dict) and "name" in kind:
        named[kind["name"]] = kind
    if isinstance(kind, str) and kind not in _PRIMITIVES:
        kind = named[kind.rsplit(".", 1)[-1]]
    return kind, nullable


def _columns(name: str, kind: Any, doc: str, read: Read, named: dict[str, Any], optional: bool = False) -> list[Column]:
    """The columns of one field: records are spread as ``name_field``, arrays of records as Nested ``name.field``."""
    kind, nullable = _resolved(kind, named)
    nullable = nullable or optional
    if isinstance(kind, dict) and kind["type"] == "record":
        if kind["name"] == SEALED:
            return _sealed_columns(name, read, nullable)
        return [
            column
            for field in kind["fields"]
            for column in _columns(
                f"{name}_{field['name']}", field["type"], field["doc"], _inner(read, field["name"]), named, nullable
            )
        ]
    if isinstance(kind, dict) and kind["type"] == "array":
        return _array_columns(name, kind["items"], doc, read, named)
    if isinstance(kind, dict) and kind["type"] == "map":
        return [Column(name, "Map(String, String)", doc, read)]
    plain = "String" if isinstance(kind, dict) else _PRIMITIVES[kind]
    if isinstance(kind, dict):
        return [Column(name, f"LowCardinality({'Nullable(String)' if nullable else 'String'})", doc, read)]
    return [Column(name, f"Nullable({plain})" if nullable else plain, doc, read)]


def _array_columns(name: str, items: Any, doc: str, read: Read, named: dict[str, Any]) -> list[Column]:
    items, _ = _resolved(items, named)
    if not isinstance(items, dict) or items["type"] != "record":
        plain = "String" if isinstance(items, dict) else _PRIMITIVES[items]
        return [Column(name, f"Array({plain})", doc, lambda body: read(body) or [])]  # as in `_each`
    found: list[Column] = []
    for field in items["fields"]:
        kind, nullable = _resolved(field["type"], named)
        if isinstance(kind, dict) and kind["type"] != "enum":
            raise TypeError(
                f"field `{name}.{field['name']}` has more levels than a table can show; flatten the event class"
            )
        plain = "String" if isinstance(kind, dict) else _PRIMITIVES[kind]
        inner = f"Array(Nullable({plain}))" if nullable else f"Array({plain})"
        found.append(Column(f"{name}.{field['name']}", inner, field["doc"], _each(read, field["name"])))
    return found


def _sealed_columns(name: str, read: Read, nullable: bool) -> list[Column]:
    text, size = ("Nullable(String)", "Nullable(Int64)") if nullable else ("String", "Int64")
    return [
        Column(f"{name}_algorithm", text, "encryption algorithm", _inner(read, "algorithm")),
        Column(f"{name}_key_id", text, "id of its key", _inner(read, "key_id")),
        Column(f"{name}_sealed_bytes", size, "length of the encrypted content, in bytes", _inner(read, "size_bytes")),
    ]
