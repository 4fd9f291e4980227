"""Released schemas stay as they are, and each later one can read their records and be read with them."""

from __future__ import annotations

import io
import json
from collections.abc import Iterator
from itertools import zip_longest
from typing import Any

import fastavro
import pytest

from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.catalogue import compute_schema_id, list_released, list_versions, load_schema
from sluicegate.schemas.versions import DETECTOR_VERSION, LOGIC_VERSION
from tests.support.releases.released_logs import RELEASED_LOGS, compute_detectors_digest, read_log


def iter_breaks(old: Any, new: Any, path: str) -> Iterator[str]:
    """Yield what differs between two Avro types, except what is new at the end of an event or of an enum.

    A new field must have an empty default, as its column has in older rows of ClickHouse. Records inside an event never
    change: older agents read an event up to its last field that they know.
    """
    kinds = [one.get("type") if isinstance(one, dict) else None for one in (old, new)]
    if isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        yield from (text for pair in zip(old, new, strict=True) for text in iter_breaks(*pair, path))
    elif kinds == ["record", "record"] and old["name"] == new["name"]:
        for field, kept in zip_longest(list[Any](old["fields"]), list[Any](new["fields"]), fillvalue=dict[str, Any]()):
            name = f"{path}.{(field or kept)['name']}"
            if not field:
                yield from [name] if "." in path or kept.get("default", "none") else []
            elif (field["name"], field.get("default")) != (kept.get("name"), kept.get("default")):
                yield name
            else:
                yield from iter_breaks(field["type"], kept["type"], name)
    elif kinds == ["enum", "enum"]:
        yield from [path] if new["symbols"][: len(old["symbols"])] != old["symbols"] else []
    elif kinds in (["array", "array"], ["map", "map"]):
        inner = "items" if "items" in old else "values"
        yield from iter_breaks(old[inner], new[inner], path)
    elif old != new:
        yield path


def test_todays_schemas_only_add_to_the_released_ones() -> None:
    """A released file never changes, and a new schema needs a new `LOGIC_VERSION`."""
    released = list_released()
    assert len({(version.name, version.id) for version in released}) == len(released)
    for version in released:
        assert compute_schema_id(load_schema(version)) == version.id, version.path
        assert list(iter_breaks(load_schema(version), schema_json(version.name), version.name)) == []
        assert list_versions(version.name)[-1] in released or released[-1].logic_version < LOGIC_VERSION


@pytest.mark.parametrize(
    ("change", "breaks"),
    [
        (lambda fields: [*fields, {"name": "more", "type": "long", "default": 0}], []),
        (lambda fields: [*fields, {"name": "more", "type": "long"}], ["Intent.more"]),
        (lambda fields: [*fields, {"name": "more", "type": "long", "default": 1}], ["Intent.more"]),
        (lambda fields: [fields[1], fields[0], *fields[2:]], ["Intent.job_id", "Intent.agent_id"]),
        (lambda fields: [fields[0] | {"type": "bytes"}, *fields[1:]], ["Intent.job_id"]),
        (lambda fields: [fields[0] | {"default": "j1"}, *fields[1:]], ["Intent.job_id"]),
    ],
)
def test_a_breaking_change_is_noticed(change: Any, breaks: list[str]) -> None:
    """Only a field with an empty default may be added."""
    intent = schema_json("Intent")
    assert list(iter_breaks(intent, intent | {"fields": change(intent["fields"])}, "Intent")) == breaks


def test_released_records_are_read_in_both_directions() -> None:
    """By Avro's own rules, as a consumer in another language would: old records with today's schema, and back."""
    samples = {
        codec.get_version(record.value): record.value
        for _, _, codec, records in map(read_log, RELEASED_LOGS.rglob("*.jsonl.gz"))
        for record in records
        if codec.decode_or_none(record.value) is not None
    }
    assert {version.name for version in samples} == {version.name for version in list_released()}
    for version, value in samples.items():
        old, new, written = load_schema(version), schema_json(version.name), io.BytesIO()
        fastavro.schemaless_writer(written, new, fastavro.schemaless_reader(io.BytesIO(value[5:]), old, new))
        read_back = fastavro.schemaless_reader(io.BytesIO(written.getvalue()), new, old)
        assert read_back == fastavro.schemaless_reader(io.BytesIO(value[5:]), old, None)


def test_changed_detectors_have_a_new_version() -> None:
    """Otherwise `verify` would call the findings of the last release false."""
    for path in RELEASED_LOGS.glob("*/detectors.json"):
        version, digest = json.loads(path.read_text())
        assert version < DETECTOR_VERSION or digest == compute_detectors_digest(), "raise DETECTOR_VERSION"


def test_the_id_of_a_schema_stays() -> None:
    """Ids are in every record, so the way to compute them is part of the format."""
    assert compute_schema_id({"type": "record", "name": "A", "fields": []}) == 277615924
