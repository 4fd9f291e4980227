"""A copy of the log in one file of JSON lines, for auditors and independent checkers.

The first line is ``{"tenant", "partitions", "starts"}``. Each other line is one record with ``topic`` (logical name),
``partition``, ``offset``, ``timestamp_ms``, and ``key``, ``value`` and header values in base64. A record whose
output the archive has removed also has ``original_sha256``, in hex.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import Record


def _b64(value: bytes) -> str:
    return base64.b64encode(value).decode()


def write_copy(
    path: Path, tenant: str, partitions: int, start_offsets: Mapping[tuple[str, int], int], records: Iterable[Record]
) -> int:
    """Write a copy and return how many records it holds."""
    count = 0
    with path.open("w", encoding="utf-8") as file:
        starts_by_name = {f"{topic}/{partition}": start for (topic, partition), start in start_offsets.items()}
        file.write(json.dumps({"tenant": tenant, "partitions": partitions, "starts": starts_by_name}) + "\n")
        for record in records:
            file.write(to_json_line(record))
            count += 1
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
    head = next(_read_json_lines(path), None)
    if not isinstance(head, dict) or not {"tenant", "partitions", "starts"} <= head.keys():
        raise BadInput(f"`{path}` is not a copy of a log; make one with `sluicegate verify --copy FILE`")
    start_offsets = {}
    for name, start in head["starts"].items():
        start_offsets[parse_partition_name(name)] = int(start)
    return str(head["tenant"]), int(head["partitions"]), start_offsets


def parse_partition_name(name: str) -> tuple[str, int]:
    """Parse ``topic/partition``."""
    topic, _, partition = name.rpartition("/")
    return topic, int(partition)


def read_records(path: Path) -> Iterator[Record]:
    """The records of a copy. Raises BadInput with the line number for an invalid line."""
    lines = _read_json_lines(path)
    next(lines, None)
    for number, line in enumerate(lines, 2):
        try:
            yield parse_record(line)
        except (KeyError, TypeError, ValueError) as error:
            raise BadInput(f"line {number} of `{path}` is not a record ({error}); make the copy again") from None


def _read_json_lines(path: Path) -> Iterator[Any]:
    try:
        with path.open(encoding="utf-8") as file:
            for number, line in enumerate(file, 1):
                try:
                    yield json.loads(line)
                except ValueError:
                    raise BadInput(f"line {number} of `{path}` is not JSON; make the copy again") from None
    except OSError as error:
        raise BadInput(
            f"`{path}` cannot be read ({error.strerror}); give a file made by `sluicegate verify --copy`"
        ) from None
