"""Schema ids are part of every record in the log: today's ids and shapes stay what they are."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.streams.contract.registry import FileRegistry, file_id

PINNED = Path(__file__).parents[1] / "corpus" / "schema-ids.txt"
RELEASED = Path(__file__).parents[2] / "schemas" / "released"


def without_texts(schema: Any) -> Any:
    """A schema without its descriptions: names, order, types, defaults."""
    if isinstance(schema, list):
        return [without_texts(part) for part in schema]
    if isinstance(schema, dict):
        return {key: without_texts(value) for key, value in schema.items() if key != "doc"}
    return schema


def test_ids_and_shapes_are_pinned() -> None:
    """A changed line means that records of this event are no longer read as they were written: add events instead."""
    registry = FileRegistry()
    lines = []
    for name in sorted(EVENT_TYPES):
        shape = json.dumps(without_texts(schema_json(name)), sort_keys=True, separators=(",", ":"))
        lines.append(f"{name} {registry.id_of(name)} {hashlib.sha256(shape.encode()).hexdigest()}")
    assert lines == PINNED.read_text("utf-8").splitlines()


def test_released_schemas_stay_as_they_were() -> None:
    """A record names its schema by a hash, so even a field with a default would make old records unreadable."""
    files, registry = sorted(RELEASED.glob("*/*.avsc")), FileRegistry()
    assert RELEASED / "0.1.0" / "Decision.avsc" in files
    for file in files:
        released = json.loads(file.read_text("utf-8"))
        assert without_texts(schema_json(file.stem)) == without_texts(released), f"{file}: add an event instead"
        assert registry.id_of(file.stem) == file_id(released)
