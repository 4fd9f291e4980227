"""Define the columns of the ClickHouse tables: `events`, and one table for each event class.

The table of an event class is derived from its Avro schema, so a new field becomes a column automatically:

    >>> get_table_name("ApprovalRequest")
    'approval_requests'

Topic, partition and offset identify each row. Encrypted content is never stored in ClickHouse. The columns and the JSON
body keep only its algorithm, key id and size:

    >>> strip_ciphertext({"payload": {"algorithm": "aes", "key_id": "k1", "nonce": b"...", "content": b"secret"}})
    {'payload': {'algorithm': 'aes', 'key_id': 'k1', 'size_bytes': 6}}
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import cache
from operator import itemgetter
from typing import Any, Final, get_args

import msgspec

from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.events import EVENT_TYPES, Event, TreeExtended
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.text.spreadsheets import build_escape_sql

EVENTS: Final = "events"
LOG_ENDS: Final = "log_ends"
LOG_IDENTITY: Final = "log_identity"
LOG_WRITERS: Final = "log_writers"
JOB_STATES: Final = "job_states"
JOB_STATES_ENDS: Final = "job_states_ends"
PARTITION_TOTALS: Final = "partition_totals"
PARTITION_TOTALS_SQL: Final = "(SELECT topic, partition, count(), max(offset) GROUP BY topic, partition)"
"""A ClickHouse projection of `events`. With it, `coverage` and a starting projector need not read every row."""
UNDECODABLE: Final = "undecodable"
"""The type of a record that is not an event; its position, key and hash are stored, too."""
MISPLACED: Final = "misplaced"
"""The type of an event that does not belong on its topic, such as a verdict that an agent sent as an intent."""
PERMANENT_TOPICS: Final = (COMMANDS, SNAPSHOTS)
"""The retention does not delete rows of these topics, because a policy or command from years ago may still apply."""

_BLOOM: Final = "TYPE bloom_filter(0.001) GRANULARITY 1"
_INDEXED_COLUMNS: Final = ("job_id", "request_id")
"""Ids that people search for; these columns get a skip index."""
_SEARCHED_BY_CAUSE: Final = ("held", "compared", "lookup_awaited")
"""For each batch of intents, `job_updates.py` looks in these tables for the events that the intents caused."""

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


def quote_string(text: str) -> str:
    """Quote a text as a ClickHouse string literal."""
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"


def render_column(name: str, kind: str, doc: str) -> str:
    """Render a column definition for CREATE or ALTER TABLE."""
    return f"`{name}` {kind} COMMENT {quote_string(doc)}"


def list_indices(table: str, column_names: Collection[str]) -> dict[str, str]:
    """Return the skip indices for a table with these columns, as a mapping from name to SQL definition.

    Each id is indexed twice. A filter on an auditor's view compares the id with spreadsheet formulas escaped, and
    ClickHouse can only use an index on that same expression. If that expression changes, the index needs a new name.
    """
    columns = [name for name in _INDEXED_COLUMNS if name in column_names]
    exact = {f"{name}_skip": f"`{name}` {_BLOOM}" for name in columns}
    escaped = {f"{name}_shown_skip": f"{build_escape_sql(f'`{name}`')} {_BLOOM}" for name in columns}
    by_cause = {"cause_offset_skip": "`cause_offset` TYPE minmax GRANULARITY 1"} if table in _SEARCHED_BY_CAUSE else {}
    return exact | escaped | by_cause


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

POSITION_COLUMNS: Final[tuple[tuple[str, str, str], ...]] = (
    ("log_topic", "LowCardinality(String)", "logical name of the record's topic"),
    ("log_partition", "Int32", "its partition"),
    ("log_offset", "Int64", "its offset"),
    ("log_timestamp", "DateTime64(3, 'UTC')", "its append time, by Kafka's clock"),
)
"""The first columns of every table of an event class."""


def get_table_name(event: str) -> str:
    """The name of the table of an event class: `approval_requests` for `ApprovalRequest`, `granted` for `Granted`."""
    snake = re.sub(r"(?<!^)(?=[A-Z])", "_", event).lower()
    if re.search(r"(ed|eld|wn|facts)$", snake):
        return snake
    return f"{snake[:-1]}ies" if re.search("[^aeou]y$", snake) else f"{snake}s"


def to_text(value: bytes) -> str:
    """Bytes as text. Invalid UTF-8 becomes escapes, so that two different keys never look the same."""
    return value.decode("utf-8", "backslashreplace")


def to_stored_body(event: Event) -> dict[str, Any]:
    """The fields of an event for storage; see `strip_ciphertext`."""
    if isinstance(event, TreeExtended):
        # No query can use the leaves' gaps and hashes, and as text they would take up a fifth of the database.
        event = msgspec.structs.replace(event, gaps=[], hashes=b"")
    body: dict[str, Any] = strip_ciphertext(msgspec.to_builtins(event, builtin_types=(bytes,)))
    return body


def strip_ciphertext(value: Any) -> Any:
    """Prepare an event for storage: reduce envelopes to algorithm, key id and size, and turn other bytes into text."""
    if isinstance(value, dict):
        # The headers in a dead letter can have the same names, but their values are all bytes.
        if "nonce" in value and "content" in value and "key_id" in value and isinstance(value.get("algorithm"), str):
            return {"algorithm": value["algorithm"], "key_id": value["key_id"], "size_bytes": len(value["content"])}
        return {key: inner if type(inner) in _SCALARS else strip_ciphertext(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [strip_ciphertext(inner) for inner in value]
    return to_text(value) if isinstance(value, bytes) else value


def from_stored_body(name: str, body: str) -> Event:
    """The event that was stored as this JSON, with empty bytes in its envelopes. Raises msgspec.ValidationError."""
    cls = EVENT_TYPES[name]
    bytes_fields = {field.name for field in msgspec.structs.fields(cls) if get_args(field.type)[:1] == (bytes,)}
    fields = {
        key: value.encode() if key in bytes_fields else _restore_envelope(value)
        for key, value in json.loads(body).items()
    }
    return msgspec.convert(fields, cls, builtin_types=(bytes,))


def _restore_envelope(value: Any) -> Any:
    """Return an empty envelope in place of one that `strip_ciphertext` has reduced. Other values stay unchanged."""
    if isinstance(value, list):
        return [_restore_envelope(item) for item in value]
    if isinstance(value, dict) and value.keys() == {"algorithm", "key_id", "size_bytes"}:
        return {"algorithm": value["algorithm"], "key_id": value["key_id"], "nonce": b"", "content": b""}
    if isinstance(value, dict):
        return {key: _restore_envelope(inner) for key, inner in value.items()}
    return value


@cache
def get_tables() -> dict[str, Table]:
    """All tables of event classes."""
    return {event: _build_table(event) for event in EVENT_TYPES}


def _build_table(event: str) -> Table:
    named_types: dict[str, Any] = {}
    schema = schema_json(event)
    columns: list[Column] = []
    for field in schema["fields"]:
        columns.extend(
            _build_columns(field["name"], field["type"], field.get("doc", ""), itemgetter(field["name"]), named_types)
        )
    return Table(get_table_name(event), event, tuple(columns))


ColumnReader = Callable[[dict[str, Any]], Any]


def _make_field_reader(outer: ColumnReader, name: str) -> ColumnReader:
    def read(body: dict[str, Any]) -> Any:
        holder = outer(body)
        return None if holder is None else holder[name]

    return read


def _make_array_reader(outer: ColumnReader, name: str) -> ColumnReader:
    return lambda body: [item[name] for item in outer(body) or ()]  # None for a nullable record without a value


def _make_json_reader(read_items: ColumnReader) -> ColumnReader:
    return lambda body: [json.dumps(item, sort_keys=True) for item in read_items(body)]


def _resolve_type(kind: Any, named_types: dict[str, Any]) -> tuple[Any, bool]:
    """The type of a field, with names replaced by their definition, and whether it may be null."""
    nullable = False
    if isinstance(kind, list):
        nullable = "null" in kind
        (kind,) = [branch for branch in kind if branch != "null"]
    if isinstance(kind, dict) and "name" in kind:
        named_types[kind["name"]] = kind
    if isinstance(kind, str) and kind not in _PRIMITIVES:
        kind = named_types[kind.rsplit(".", 1)[-1]]
    return kind, nullable


def _build_columns(
    name: str, kind: Any, doc: str, read: ColumnReader, named_types: dict[str, Any], optional: bool = False
) -> list[Column]:
    """Return the columns of one field of an Avro schema.

    A record becomes one column ``name_field`` for each of its fields. An array of records becomes one array column
    ``name.field`` for each field, in which any deeper records are JSON.
    ``optional`` says that an enclosing record may be null.
    """
    kind, nullable = _resolve_type(kind, named_types)
    nullable = nullable or optional
    if isinstance(kind, dict) and kind["type"] == "record":
        if kind["name"] == SEALED:
            return _build_sealed_columns(name, read, nullable)
        return [
            column
            for field in kind["fields"]
            for column in _build_columns(
                f"{name}_{field['name']}",
                field["type"],
                field["doc"],
                _make_field_reader(read, field["name"]),
                named_types,
                nullable,
            )
        ]
    if isinstance(kind, dict) and kind["type"] == "array":
        return _build_array_columns(name, kind["items"], doc, read, named_types)
    if isinstance(kind, dict) and kind["type"] == "map":
        return [Column(name, "Map(String, String)", doc, read)]
    if isinstance(kind, dict):  # an enum
        return [Column(name, f"LowCardinality({'Nullable(String)' if nullable else 'String'})", doc, read)]
    scalar_type = _PRIMITIVES[kind]
    return [Column(name, f"Nullable({scalar_type})" if nullable else scalar_type, doc, read)]


def _build_array_columns(
    name: str, items: Any, doc: str, read: ColumnReader, named_types: dict[str, Any]
) -> list[Column]:
    items, _ = _resolve_type(items, named_types)
    if not isinstance(items, dict) or items["type"] != "record":
        scalar_type = "String" if isinstance(items, dict) else _PRIMITIVES[items]
        return [Column(name, f"Array({scalar_type})", doc, lambda body: read(body) or [])]  # as in `_make_array_reader`
    if items["name"] == SEALED:
        key_ids = _make_array_reader(read, "key_id")
        return [Column(f"{name}_key_ids", "Array(String)", "ids of the envelopes' keys", key_ids)]
    columns: list[Column] = []
    for field in items["fields"]:
        kind, nullable = _resolve_type(field["type"], named_types)
        if isinstance(kind, dict) and kind.get("name") == SEALED:
            continue  # it has the key of its job, and nothing else of an envelope is stored
        is_list = isinstance(kind, dict) and kind["type"] == "array" and not nullable
        if is_list:
            kind, nullable = _resolve_type(kind["items"], named_types)
        if isinstance(kind, dict) and kind["type"] != "enum":
            read_json = _make_json_reader(_make_array_reader(read, field["name"]))
            columns.append(Column(f"{name}.{field['name']}", "Array(String)", f"{field['doc']}; as JSON", read_json))
            continue
        scalar_type = "String" if isinstance(kind, dict) else _PRIMITIVES[kind]
        array_type = f"Array(Nullable({scalar_type}))" if nullable else f"Array({scalar_type})"
        if is_list:
            array_type = f"Array({array_type})"
        columns.append(
            Column(f"{name}.{field['name']}", array_type, field["doc"], _make_array_reader(read, field["name"]))
        )
    return columns


def _build_sealed_columns(name: str, read: ColumnReader, nullable: bool) -> list[Column]:
    text, size = ("Nullable(String)", "Nullable(Int64)") if nullable else ("String", "Int64")
    return [
        Column(f"{name}_algorithm", text, "encryption algorithm", _make_field_reader(read, "algorithm")),
        Column(f"{name}_key_id", text, "id of its key", _make_field_reader(read, "key_id")),
        Column(
            f"{name}_sealed_bytes",
            size,
            "length of the encrypted content, in bytes",
            _make_field_reader(read, "size_bytes"),
        ),
    ]
