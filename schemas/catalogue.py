"""List every schema that this build can read: those of all releases, and those of the current event classes.

The log keeps records that earlier releases wrote, so their schemas must stay available. Each released schema is a file
that never changes, in the folder of the first logic version that had it:

    released/1/Intent.1059827283.avsc    logic version 1, class `Intent`, schema id 1059827283

The path has everything that is needed to list a schema, so the file is read only when the schema is used.
"""

from __future__ import annotations

import hashlib
import json
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

import fastavro.schema

from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.schemas.versions import LOGIC_VERSION

RELEASED_FOLDER: Final = Path(__file__).parent / "released"


class SchemaVersion(NamedTuple):
    """One schema of an event class. ``logic_version`` is the first version whose steps read and write it."""

    name: str
    id: int
    logic_version: int

    @property
    def path(self) -> Path:
        """Its file, which exists once it is released."""
        return RELEASED_FOLDER / str(self.logic_version) / f"{self.name}.{self.id}.avsc"


def compute_schema_id(schema: dict[str, Any]) -> int:
    """Return 31 bits of the SHA-256 of a schema's parsing canonical form (Avro specification)."""
    canonical = fastavro.schema.to_parsing_canonical_form(schema)
    return int.from_bytes(hashlib.sha256(canonical.encode()).digest()[:4], "big") >> 1


@cache
def list_released() -> tuple[SchemaVersion, ...]:
    """Return the schemas of all releases, oldest first."""
    parts = ((*path.stem.split("."), path.parent.name) for path in RELEASED_FOLDER.glob("*/*.avsc"))
    versions = (SchemaVersion(name, int(number), int(folder)) for name, number, folder in parts)
    return tuple(sorted(versions, key=lambda version: (version.logic_version, version.name)))


@cache
def list_versions(name: str) -> tuple[SchemaVersion, ...]:
    """Return the schemas of an event class, oldest first; the last is today's. Raises KeyError for an unknown name."""
    released = tuple(version for version in list_released() if version.name == name)
    current = SchemaVersion(name, compute_schema_id(schema_json(name)), LOGIC_VERSION)
    return released if released and released[-1].id == current.id else (*released, current)


def list_all_versions() -> list[SchemaVersion]:
    """Return the schemas of all event classes."""
    return [version for name in EVENT_TYPES for version in list_versions(name)]


@cache
def load_schema(version: SchemaVersion) -> dict[str, Any]:
    """Return a schema as JSON.

    A released schema comes from its file, with the descriptions that it had then. A schema registry would give a new id
    to the same schema with different descriptions.
    """
    if version not in list_released():
        return schema_json(version.name)
    return cast(dict[str, Any], json.loads(version.path.read_bytes()))


@cache
def parse_schema(version: SchemaVersion) -> dict[str, Any]:
    """Return `load_schema`, parsed by fastavro."""
    return cast(dict[str, Any], fastavro.parse_schema(load_schema(version)))
