"""Ways to damage a file in place, as a failing disk or a careless tool does."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

PAGE_BYTES: Final = 4_096
Damage = Callable[[Path], None]


def garbage(path: Path) -> None:
    """Overwrite all behind the first page, or the second half of a smaller file."""
    size = path.stat().st_size
    start = PAGE_BYTES if size > PAGE_BYTES else size // 2
    with path.open("r+b") as file:
        file.seek(start)
        file.write(b"\xaa" * (size - start))


def truncated(path: Path) -> None:
    os.truncate(path, path.stat().st_size // 2)


def emptied(path: Path) -> None:
    os.truncate(path, 0)


def deleted(path: Path) -> None:
    path.unlink()


FILE_DAMAGES: Final = (garbage, truncated, emptied, deleted)
each_damage = pytest.mark.parametrize("damage", FILE_DAMAGES)


def run_sql(path: Path, sql: str = "") -> None:
    """Change a SQLite file, and move all of its journal into it, so that damage to the file hits its rows."""
    with closing(sqlite3.connect(path)) as db:
        db.executescript(f"{sql}; PRAGMA wal_checkpoint(TRUNCATE)")


def damage_sqlite(path: Path, damage: Damage | str) -> None:
    """Damage a SQLite file with a function, or its rows with a statement."""
    run_sql(path, damage if isinstance(damage, str) else "")
    if not isinstance(damage, str):
        damage(path)
