"""Read a path that a user has given in a setting or an option.

To the file system, `s3://bucket/log` is a folder named `s3:`, and `~/log` is in a folder named `~`. Nobody means that.
"""

from __future__ import annotations

import os
import re
from typing import Final

_URL: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:/")
"""One slash is enough, because `Path` has already dropped the second."""


def to_local_path(path: str | os.PathLike[str]) -> str:
    """Return a path with the home folder in place of `~`. Raises ValueError for a URL."""
    if _URL.match(os.fspath(path)):
        raise ValueError("a URL is not supported here; give a path on this machine, such as that of a mounted volume")
    return os.path.expanduser(path)  # noqa: PTH111  # `Path.expanduser` raises for a name such as `~draft`
