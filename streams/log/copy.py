"""Write and read a copy of the log in one file of JSON lines, for auditors and independent checkers.

The first line describes the log, and each further line is one record:

    {"format": "0.5 0.5.0", "tenant": "acme", "partitions": 3, "starts": {"job.intents/0": 0, ...}, "schema_ids": {}}
    {"topic": "job.intents", "partition": 0, "offset": 0, "timestamp_ms": 1767225600000, "key": "aGVscGVy", ...}

``schema_ids`` maps the ids of a schema registry to the ids that `docs/reference/protocol.md` computes. ``topic`` is the
logical name. ``key``, ``value`` and the values of ``headers`` are in base64. If the archive has removed a record's
output, the record also has ``original_sha256``, in hex.
"""

from __future__ import annotations

import base64
import itertools
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any

import msgspec

from sluicegate.files.atomic import sync_descriptor, sync_path
from sluicegate.schemas.codec import Registry
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.log_format import (
    check_file_format,
    get_format_stamp,
)
from sluicegate.streams.contract.registry import FileRegistry, list_aliases
from sluicegate.streams.contract.topics import get_topic_spec
from sluicegate.streams.log.scratch import StoredRecords
from sluicegate.text.progress import Progress

_Number = Annotated[int, msgspec.Meta(ge=0, le=2**62)]
_Place = tuple[str, _Number, _Number, _Number]


def _b64(value: bytes) -> str:
    return base64.b64encode(value).decode()


def write_copy(
    path: Path,
    tenant: str,
    partitions: int,
    start_offsets: Mapping[tuple[str, int], int],
    records: Iterable[Record],
    registry: Registry | None = None,
) -> int:
    """Write a copy and return how many records it holds. ``registry`` gave the records their schema ids."""
    count = 0
    with path.open("w", encoding="utf-8") as file:
        starts_by_name = {f"{topic}/{partition}": start for (topic, partition), start in start_offsets.items()}
        head = {
            "format": get_format_stamp().decode(),
            "tenant": tenant,
            "partitions": partitions,
            "starts": starts_by_name,
        }
        file.write(json.dumps({**head, "schema_ids": {} if registry is None else list_aliases(registry)}) + "\n")
        for record in records:
            file.write(to_json_line(record))
            count += 1
        file.flush()
        sync_descriptor(file.fileno())
    sync_path(path.parent)
    return count


def to_json_line(record: Record) -> str:
    """The line of one record, with its line end."""
    line = {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "key": _b64(record.key),
        "value": _b64(record.value),
        "headers": [[name, _b64(value)] for name, value in record.headers],
    }
    if record.original_sha256:
        line["original_sha256"] = record.original_sha256.hex()
    return json.dumps(line) + "\n"


def parse_record(line: Any) -> Record:
    """The record of a parsed line. Raises KeyError, TypeError or ValueError if it is not one."""
    return Record(
        topic=line["topic"],
        partition=line["partition"],
        offset=line["offset"],
        key=base64.b64decode(line["key"]),
        value=base64.b64decode(line["value"]),
        headers=tuple((name, base64.b64decode(value)) for name, value in line["headers"]),
        timestamp_ms=line["timestamp_ms"],
        original_sha256=bytes.fromhex(line.get("original_sha256", "")),
    )


def read_header(path: Path) -> tuple[str, int, dict[tuple[str, int], int]]:
    """The (tenant, partitions, starts) of a copy. Raises BadInput for any other file."""
    head = _read_head(path)
    return head.tenant, head.partitions, {parse_partition_name(name): start for name, start in head.starts.items()}


def read_registry(path: Path) -> Registry:
    """The schemas of a copy, with no need for the server that gave them their ids. Raises as `read_header`."""
    return FileRegistry(_read_head(path).schema_ids)


class _Head(msgspec.Struct):
    tenant: str
    partitions: Annotated[int, msgspec.Meta(ge=1)]
    starts: dict[Annotated[str, msgspec.Meta(pattern=r"^.+/[0-9]{1,9}$")], int]
    schema_ids: dict[int, int] = {}
    format: str = ""


def _read_head(path: Path) -> _Head:
    try:
        _, first_line = next(_read_json_lines(path), ("", None))
        head = msgspec.convert(first_line, _Head, str_keys=True)
    except msgspec.ValidationError:
        raise BadInput(f"`{path}` is not a copy of a log; make one with `sluicegate verify --copy FILE`") from None
    check_file_format(head.format.encode(errors="replace"), f"the copy `{path}`")
    return head


def parse_partition_name(name: str) -> tuple[str, int]:
    """Parse ``topic/partition``."""
    topic, _, partition = name.rpartition("/")
    return topic, int(partition)


def read_records(path: Path) -> Iterator[Record]:
    """Yield the records of a copy.

    Raises BadInput, with the line number, for any line that `write_copy` would have written differently. Otherwise a
    forged line, such as one with a duplicate key, could mean one thing to us and another to a different JSON parser.
    """
    lines = _read_json_lines(path)
    next(lines, None)
    for number, (text, line) in enumerate(lines, 2):
        try:
            record = parse_record(line)
            msgspec.convert((record.topic, record.partition, record.offset, record.timestamp_ms), _Place)
        except (KeyError, TypeError, ValueError, msgspec.ValidationError) as error:
            raise BadInput(f"line {number} of `{path}` is not a record ({error}); make the copy again") from None
        try:
            get_topic_spec(record.topic)
        except KeyError:
            raise BadInput(
                f"line {number} of `{path}` has a topic that this version does not know; make the copy again, "
                "or install the newest version"
            ) from None
        if to_json_line(record).strip() != text.strip():
            raise BadInput(
                f"line {number} of `{path}` was changed: Sluicegate does not write records in this form; make the "
                "copy again"
            )
        yield record


def load_records(path: Path, progress: Progress | None = None) -> StoredRecords:
    """As `read_records`, in a temporary file. Also raises BadInput if two lines are about one position."""
    # `numbers` counts the lines. A record replaces an earlier one at its position, so duplicates leave fewer records.
    numbers = itertools.count()
    lines = (progress or Progress()).count(read_records(path))
    records = StoredRecords(record for record, _ in zip(lines, numbers, strict=False))
    line_count = next(numbers)
    stored_count = sum(records.count(*partition) for partition in records.list_ends())
    if line_count != stored_count:
        raise BadInput(f"`{path}` was changed: it has two records at one offset; make the copy again")
    return records


def _read_json_lines(path: Path) -> Iterator[tuple[str, Any]]:
    try:
        with path.open(encoding="utf-8", errors="replace") as file:
            for number, line in enumerate(file, 1):
                try:
                    yield line, json.loads(line)
                except (ValueError, RecursionError):
                    raise BadInput(f"line {number} of `{path}` is not JSON; make the copy again") from None
    except OSError as error:
        raise BadInput(
            f"`{path}` cannot be read ({error.strerror}); give a file made by `sluicegate verify --copy`"
        ) from None
