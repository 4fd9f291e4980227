"""Names of folders for libraries that cannot take every path: they parse it as a URL or a template, or need UTF-8."""

from __future__ import annotations

import atexit
import os
import re
import shutil
import tempfile
from functools import cache
from pathlib import Path
from typing import Final

_PLAIN: Final = re.compile(r"[A-Za-z0-9_./-]+")


def is_plain(path: Path) -> bool:
    """Whether a path, also with its links resolved, has only characters that mean nothing to any library."""
    return _PLAIN.fullmatch(f"{path.absolute()}{path.resolve()}") is not None


def make_plain(folder: Path) -> Path:
    """The folder itself if `is_plain`. Else it is created, and gets a plain second name that holds for this process."""
    return folder if is_plain(folder) else _open_alias(folder.resolve())


@cache
def _open_alias(folder: Path) -> Path:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if Path("/proc/self/fd").is_dir():  # leaves nothing behind if the process is killed
        return Path(f"/proc/self/fd/{os.open(folder, os.O_RDONLY | os.O_DIRECTORY)}")
    link = Path(tempfile.mkdtemp(prefix="sluicegate-", dir="/tmp"), "folder")
    link.symlink_to(folder)
    atexit.register(shutil.rmtree, link.parent, ignore_errors=True)
    return link
