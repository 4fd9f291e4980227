"""Give native libraries a folder path that they cannot misread.

Some libraries parse a path as a URL or a template, or require UTF-8. A run folder such as `/home/ann/50% off#2` is
therefore passed to them under an alias, such as `/proc/self/fd/7`.
"""

from __future__ import annotations

import atexit
import os
import re
import shutil
import tempfile
from functools import cache
from pathlib import Path
from typing import Final

from sluicegate.files.atomic import make_folder

_PLAIN: Final = re.compile(r"[A-Za-z0-9_./-]+")


def is_plain_path(path: Path) -> bool:
    """Check that a path, also with symlinks resolved, has no characters that are special to any library."""
    return _PLAIN.fullmatch(f"{path.absolute()}{path.resolve()}") is not None


def make_plain_path(folder: Path) -> Path:
    """Return a path to the folder that has no special characters.

    If the folder's own path is not plain, create the folder and return an alias that is valid while this process runs.
    The alias is in `/proc`, or a symbolic link in `/tmp` on a system without `/proc`.
    """
    return folder if is_plain_path(folder) else _open_alias(folder.resolve())


@cache
def _open_alias(folder: Path) -> Path:
    make_folder(folder)
    if Path("/proc/self/fd").is_dir():  # leaves nothing behind if the process is killed
        return Path(f"/proc/self/fd/{os.open(folder, os.O_RDONLY | os.O_DIRECTORY)}")
    link = Path(tempfile.mkdtemp(prefix="sluicegate-", dir="/tmp"), "folder")
    link.symlink_to(folder)
    atexit.register(shutil.rmtree, link.parent, ignore_errors=True)
    return link
