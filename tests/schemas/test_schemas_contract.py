"""The Avro schemas that are made from the event classes: complete, described, and consistent with each other."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Annotated, Any, Literal, get_args, get_origin

import pytest

from sluicegate.schemas import records
from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.streams.contract.topics import TOPICS

UNITS = ("us", "ms", "sec", "min", "bytes", "usd", "count", "percent")
NAMES = sorted(EVENT_TYPES)


def named_parts(schema: Any) -> list[dict[str, Any]]:
    """Every record and enumeration in a schema, itself first."""
    found: list[dict[str, Any]] = []
    if isinstance(schema, list):
        for part in schema:
            found += named_parts(part)
    elif isinstance(schema, dict):
        if schema["type"] in ("record", "enum"):
            found.append(schema)
        for inner in (
            schema.get("items"),
            schema.get("values"),
            *(field["type"] for field in schema.get("fields", ())),
        ):
            found += named_parts(inner)
    return found


def test_the_command_writes_every_schema(tmp_path: Path) -> None:
    """One file for each event, in a form that other languages read; its id is the one on the wire."""
    subprocess.run([sys.executable, "-m", "sluicegate.schemas.export", tmp_path / "avro"], check=True)
    written = {path.stem: json.loads(path.read_text("utf-8")) for path in (tmp_path / "avro").glob("*.avsc")}
    assert written == {name: schema_json(name) for name in EVENT_TYPES}


@pytest.mark.parametrize("name", NAMES)
def test_a_field_has_the_same_name_in_code_and_in_the_log(name: str) -> None:
    """Somebody who reads a field in ClickHouse or in a proof can search the code for it."""
    assert EVENT_TYPES[name].__struct_encode_fields__ == EVENT_TYPES[name].__struct_fields__


def test_no_two_enums_have_the_same_values() -> None:
    """The values are how a schema finds the name of an enum."""
    words = [kind for kind in vars(records).values() if get_origin(kind) is Annotated]
    enums = [get_args(kind)[0] for kind in words if get_origin(get_args(kind)[0]) is Literal]
    assert len(enums) > 10
    assert len(set(enums)) == len(enums)


@pytest.mark.parametrize("name", NAMES)
def test_every_part_of_a_schema_says_what_it_means(name: str) -> None:
    """A `doc` on every record, enumeration and field."""
    for part in named_parts(schema_json(name)):
        assert part.get("doc", "").strip(), part["name"]
        for field in part.get("fields", ()):
            assert field.get("doc", "").strip(), f"{part['name']}.{field['name']}"


@pytest.mark.parametrize("name", NAMES)
def test_a_nullable_field_comes_with_null_as_its_default(name: str) -> None:
    """So that a writer may leave it out and a later schema may add one."""
    for part in named_parts(schema_json(name)):
        for field in part.get("fields", ()):
            if isinstance(field["type"], list):
                assert field["type"][0] == "null"
                assert field["default"] is None, f"{part['name']}.{field['name']}"


@pytest.mark.parametrize("name", NAMES)
def test_units_stand_last_in_names(name: str) -> None:
    """`start_by_ms`, never `ms_start_by`. Every time or size has a unit."""
    for part in named_parts(schema_json(name)):
        for field in part.get("fields", ()):
            words = field["name"].split("_")
            assert not set(words[:-1]) & set(UNITS), f"{part['name']}.{field['name']}"
            measured = re.search(r"since the epoch|in seconds|milliseconds|in bytes", field["doc"])
            if measured:
                assert words[-1] in UNITS, f"{part['name']}.{field['name']}: {field['doc']}"


def test_a_nested_record_is_the_same_wherever_it_stands() -> None:
    """`Sealed` has the same shape and descriptions in an intent as in a dead letter."""
    seen: dict[str, str] = {}
    for name in NAMES:
        for part in named_parts(schema_json(name)):
            text = json.dumps(part, sort_keys=True)
            if part["type"] == "enum" or not any("." in str(field["type"]) for field in part["fields"]):
                assert seen.setdefault(part["name"], text) == text, f"{part['name']} in {name}"


def test_the_topic_table_names_events_that_exist_and_all_of_them() -> None:
    """An event that stands on no topic, or a topic with an unknown event, is a mistake in one of the two."""
    assert {kind for topic in TOPICS for kind in topic.types} == set(EVENT_TYPES)
