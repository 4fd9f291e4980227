"""Writes the small files that the page keeps in its run folder."""

from __future__ import annotations

import os
from pathlib import Path

import msgspec


def save_json(path: Path, value: msgspec.Struct) -> None:
    """Replace a file, so that a crash leaves the old or the new one. For one writer at a time. Raises OSError."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    draft = path.with_suffix(".new")
    try:
        with draft.open("wb") as file:
            file.write(msgspec.json.encode(value))
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)
