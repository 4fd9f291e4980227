"""Detect that the disk of the run folder is full, so that a failure can be explained and retried when there is room."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from typing import Final

FULL_BYTES: Final = 2**20
"""With less free space than this, the disk counts as full."""
ROOM_BYTES: Final = 16 * 2**20
"""How much space must be free before services that a full disk stopped are restarted. Recovery writes new files."""
_BYTES_PER_FILE: Final = 16_384
"""A disk without free inodes is full, too. So each file that can still be created counts as this much space."""


def measure_free_bytes(folder: Path) -> int:
    """Return how much this process can still write in a folder, which need not exist yet."""
    for path in (folder, *folder.absolute().parents):
        try:
            disk = os.statvfs(path)
        except OSError:
            continue
        if not disk.f_blocks:  # some network file systems report no sizes
            break
        blocks = disk.f_bfree if os.geteuid() == 0 else disk.f_bavail
        free_bytes = blocks * disk.f_frsize
        return min(free_bytes, disk.f_favail * _BYTES_PER_FILE) if disk.f_files else free_bytes
    return ROOM_BYTES


def is_disk_full(folder: Path) -> bool:
    """Whether less than `FULL_BYTES` can be written in a folder."""
    return measure_free_bytes(folder) < FULL_BYTES


def is_out_of_space(error: BaseException) -> bool:
    """Whether an error says that a disk or a quota is full."""
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)


def describe_full_disk(run_dir: Path) -> str:
    """Say that the disk is full, and what to do."""
    return f"the disk of `{run_dir}` is full; free at least {ROOM_BYTES >> 20} MB, but delete nothing in that folder"
