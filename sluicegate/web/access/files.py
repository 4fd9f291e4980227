"""Writes the small files that the web UI keeps in its run folder."""

from __future__ import annotations

from pathlib import Path

import msgspec

from sluicegate.files.atomic import write_atomically


def save_json(path: Path, value: msgspec.Struct) -> None:
    """Replace a file atomically. Supports one writer at a time. Raises OSError."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomically(path, msgspec.json.encode(value))
