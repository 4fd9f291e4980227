"""Write the Avro schemas to files.

To export them for a schema registry or for clients in other languages:

    python -m sluicegate.schemas.export DIR

To record the new schemas of a release in `schemas/released`:

    python -m sluicegate.schemas.export --release
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.catalogue import list_all_versions, list_versions
from sluicegate.schemas.events import EVENT_TYPES


def export(folder: Path) -> None:
    """Write one `<Event>.avsc` for each event class into a folder, which is made if it does not exist.

    The earlier schemas of a class that has grown go into `earlier/<Event>.<id>.avsc`. A reader needs them, too, because
    each event is written with the oldest schema that holds it.
    """
    for name in EVENT_TYPES:
        _write_schema(folder / f"{name}.avsc", name)
        for version in list_versions(name)[:-1]:
            (folder / "earlier").mkdir(exist_ok=True)
            (folder / "earlier" / version.path.name).write_bytes(version.path.read_bytes())


def record_release() -> None:
    """Add the schemas that no release has had to `schemas/released`."""
    for version in list_all_versions():
        if not version.path.exists():
            _write_schema(version.path, version.name)


def _write_schema(path: Path, name: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"{json.dumps(schema_json(name), indent=2, ensure_ascii=False)}\n", "utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m sluicegate.schemas.export DIR | --release")
    if sys.argv[1] == "--release":
        record_release()
    else:
        export(Path(sys.argv[1]))
