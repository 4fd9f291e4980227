"""Safe folder paths for native libraries that parse a path as a URL or template, or that require UTF-8."""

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


def is_plain_path(path: Path) -> bool:
    """Check that a path, also with symlinks resolved, has no characters that are special to any library."""
    return _PLAIN.fullmatch(f"{path.absolute()}{path.resolve()}") is not None


def make_plain_path(folder: Path) -> Path:
    """Return the folder if `is_plain_path`.

    Otherwise create it and return an alias in `/proc`, valid in this process.
    """
    return folder if is_plain_path(folder) else _open_alias(folder.resolve())


@cache
def _open_alias(folder: Path) -> Path:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if Path("/proc/self/fd").is_dir():  # leaves nothing behind if the process is killed
        return Path(f"/proc/self/fd/{os.open(folder, os.O_RDONLY | os.O_DIRECTORY)}")
    link = Path(tempfile.mkdtemp(prefix="sluicegate-", dir="/tmp"), "folder")
    link.symlink_to(folder)
    atexit.register(shutil.rmtree, link.parent, ignore_errors=True)
    return link
