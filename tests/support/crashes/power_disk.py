"""A folder that can lose power: it then keeps only what its writers had synced.

A real file system would hide missing syncs, because one commit of its journal also stores other files. So
`record_syncs.c` records each sync instead, and `cut_power` builds the folder again from these records. The folder is in
`/dev/shm`, where no inode number is used twice.
"""

from __future__ import annotations

import os
import random
import shutil
import stat
import subprocess
import tempfile
from pathlib import Path
from typing import Literal

Survivors = Literal["synced", "names", "torn"]
"""What survives: only what was synced; also every name; or also a random part of what was appended to each file."""
Entry = tuple[int, int, str]
"""The inode, the mode and the name of something in a folder."""


class PowerDisk:
    """Watches the folder ``root`` in all processes that have ``environment``. The library is built in ``scratch``."""

    def __init__(self, scratch: Path) -> None:
        library = scratch / "record_syncs.so"
        source = Path(__file__).with_name("record_syncs.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-pthread", "-o", library, source], check=True)
        self._home = Path(tempfile.mkdtemp(prefix="sluicegate-power-", dir="/dev/shm"))
        self.root, self._synced = self._home / "disk", self._home / "synced"
        self.root.mkdir()
        self._synced.mkdir()
        self.environment = {"LD_PRELOAD": str(library), "POWER_ROOT": str(self.root), "POWER_SYNCED": str(self._synced)}

    def close(self) -> None:
        shutil.rmtree(self._home)

    def cut_power(self, survivors: Survivors, chance: random.Random) -> None:
        """Drop the writes that were not synced. All writers must be dead."""
        before, records = self.root.rename(self._home / "before"), self._synced.rename(self._home / "records")
        current = {path.lstat().st_ino: path for path in (before, *before.rglob("*"))}
        self._synced.mkdir()

        def restore(inode: int, mode: int, path: Path) -> None:
            record = records / str(inode)
            if stat.S_ISDIR(mode):
                path.mkdir(stat.S_IMODE(mode))
                entries = _read_entries(record) if survivors == "synced" else _list_entries(current[inode])
                for child_inode, child_mode, name in entries:
                    restore(child_inode, child_mode, path / name)
                listing = "".join(f"{number} {kind} {name}\n" for number, kind, name in _list_entries(path))
                (self._synced / str(path.stat().st_ino)).write_text(listing)
            elif stat.S_ISREG(mode):
                path.touch(stat.S_IMODE(mode))
                if record.exists():
                    _copy_sparse(record, path)
                if survivors == "torn":
                    _append_part(current[inode], path, chance)
                _copy_sparse(path, self._synced / str(path.stat().st_ino))
            elif stat.S_ISLNK(mode) and inode in current:
                path.symlink_to(current[inode].readlink())

        restore(before.stat().st_ino, before.stat().st_mode, self.root)
        shutil.rmtree(before)
        shutil.rmtree(records)


def _list_entries(folder: Path) -> list[Entry]:
    return [(path.lstat().st_ino, path.lstat().st_mode, path.name) for path in folder.iterdir()]


def _read_entries(record: Path) -> list[Entry]:
    lines = record.read_text().splitlines() if record.exists() else []
    return [(int(inode), int(mode), name) for inode, mode, name in (line.split(" ", 2) for line in lines)]


def _copy_sparse(source: Path, target: Path) -> None:
    status = source.stat()
    if status.st_blocks * 512 < status.st_size:
        subprocess.run(["cp", "--sparse=always", source, target], check=True)
    else:
        shutil.copyfile(source, target)


def _append_part(written: Path, synced: Path, chance: random.Random) -> None:
    size = synced.stat().st_size
    with written.open("rb") as source, synced.open("ab") as target:
        count = chance.randint(0, max(written.stat().st_size - size, 0))
        target.write(os.pread(source.fileno(), count, size).rstrip(b"\0"))
        target.truncate(size + count)
