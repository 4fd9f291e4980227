"""Schema ids are part of every record in the log: from release 0.3.0 on, ids and shapes stay what they are."""

from __future__ import annotations

import json
from pathlib import Path

from project_sources import pyproject

from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.schemas.export import export
from sluicegate.streams.contract.log_format import RELEASED_FORMAT
from sluicegate.streams.contract.registry import compute_schema_id

RELEASED = Path(__file__).parents[2] / "schemas" / "released"


def changed_events(released: Path) -> list[str]:
    """The events of all releases in a folder that are gone or have another shape now."""
    return [
        file.stem
        for file in sorted(released.glob("*/*.avsc"))
        if file.stem not in EVENT_TYPES or schema_json(file.stem) != json.loads(file.read_text("utf-8"))
    ]


def test_released_schemas_stay_as_they_were() -> None:
    """A record names its schema by a hash, so even a field with a default would make old records unreadable."""
    is_free = pyproject()["project"]["version"].startswith("0.3.0.dev")
    assert is_free or (RELEASED / "0.3.0" / "Decision.avsc").exists(), "run `make released-schemas`"
    assert is_free or RELEASED_FORMAT == "0.3", "set it in streams/contract/log_format.py"
    assert changed_events(RELEASED) == [], "add an event instead"


def test_a_change_since_a_release_is_noticed(tmp_path: Path) -> None:
    """A new field and a removed event are changes. So is a description: a registry server gives it a new id."""
    release = tmp_path / "0.3.0"
    export(release)
    intent = schema_json("Intent")
    (release / "Intent.avsc").write_text(json.dumps(intent | {"fields": intent["fields"][:-1]}))
    (release / "Removed.avsc").write_text(json.dumps(intent))
    (release / "Grant.avsc").write_text(json.dumps(schema_json("Grant") | {"doc": "other words"}))
    assert changed_events(tmp_path) == ["Grant", "Intent", "Removed"]


def test_the_id_of_a_schema_stays() -> None:
    """Ids are in every record, so the way to compute them is part of the format."""
    assert compute_schema_id({"type": "record", "name": "A", "fields": []}) == 277615924
