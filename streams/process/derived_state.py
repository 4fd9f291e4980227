"""Set a damaged index, view or state store aside, so that it can be rebuilt from the log.

*Derived state* is anything that can be computed again from the log. Each storage engine recognises its own damage:
SQLite in `views/store.py`, RocksDB in `engines/state_files.py`, and ClickHouse in `processors/clickhouse`. It then
raises `DamagedState` instead of answering, and `set_aside` renames the store, for example from `0.sqlite` to
`0.sqlite.damaged`.

A full disk never counts as damage. The key store cannot be rebuilt, so it must never be passed to this module.

A copy that was set aside holds content only as the log does: encrypted, and without keys. So `erase` makes the content
of the copy unreadable, too.
"""

from __future__ import annotations

import logging
import os
import shutil
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

log = logging.getLogger(__name__)

SUFFIX: Final = ".damaged"
KEPT_SEC_MAX: Final = 7 * 86_400
"""How long a copy is kept for somebody who wants to find out what damaged it."""
_COPY_PATTERNS: Final = (f"clickhouse{SUFFIX}", f"index/*{SUFFIX}", f"state/**/*{SUFFIX}")
"""Matches copies only where derived state is kept. Somebody may have renamed a key store to `.damaged` by hand."""


def set_aside(path: Path, reason: object, companions: Iterable[Path] = ()) -> None:
    """Move a damaged file or folder to `<name>.damaged`, where it replaces any earlier copy.

    Args:
        path: The store, which must be closed. It may be missing.
        reason: What showed the damage, for the log.
        companions: Files that belong to the store and must not outlive it. They are deleted.

    Raises:
        OSError: The store cannot be moved.
    """
    copy = path.with_name(path.name + SUFFIX)
    log.warning("`%s` is damaged (%s); it is set aside as `%s` and rebuilt", path, reason, copy.name)
    _delete(copy)
    with suppress(FileNotFoundError):
        path.rename(copy)  # one step, so that a crash cannot leave half a store that looks complete
        os.utime(copy)
    for companion in companions:
        companion.unlink(missing_ok=True)


def delete_old_copies(run_dir: Path, age_sec_min: float = KEPT_SEC_MAX) -> None:
    """Delete what was set aside in a run folder at least ``age_sec_min`` ago. Errors are ignored."""
    for pattern in _COPY_PATTERNS:
        with suppress(OSError):  # another process is changing the folder; the next call deletes the rest
            for copy in list(run_dir.glob(pattern)):
                if copy.exists() and time.time() - copy.stat().st_mtime >= age_sec_min:
                    _delete(copy)


def _delete(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path, ignore_errors=True)
    else:
        path.unlink(missing_ok=True)
