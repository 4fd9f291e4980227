"""Writes the small files that the web UI keeps in its run folder."""

from __future__ import annotations

from pathlib import Path

import msgspec

from sluicegate.files.atomic import make_folder, write_atomically


def save_json(path: Path, value: msgspec.Struct) -> None:
    """Replace a file atomically. Supports one writer at a time. Raises OSError."""
    make_folder(path.parent)
    write_atomically(path, msgspec.json.encode(value))
