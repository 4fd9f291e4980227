"""Write a file atomically: a reader sees the old or the new content, even after a crash.

The content goes to a temporary file in the same folder. That file gets the real name only once it is on disk.
"""

from __future__ import annotations

import os
import secrets
from pathlib import Path


def write_atomically(path: Path, content: bytes, *, mode: int | None = 0o600, replace: bool = True) -> bool:
    """Write a file in a folder that exists.

    Args:
        path: The file to write.
        content: The whole content of the file.
        mode: The file's permissions. With None, the umask decides, as for any new file.
        replace: False to leave an existing file unchanged.

    Returns:
        Whether the file was written.

    Raises:
        OSError: The file cannot be written.
    """
    draft = path.with_name(f".{path.name}.{os.getpid()}.{secrets.token_hex(4)}")
    descriptor = os.open(draft, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o666 if mode is None else 0o600)
    try:
        with os.fdopen(descriptor, "wb") as file:
            if mode is not None:
                os.fchmod(descriptor, mode)
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        if replace:
            draft.replace(path)
            return True
        try:
            os.link(draft, path)  # fails if the file exists, so two processes cannot both make it
        except FileExistsError:
            return False
        return True
    finally:
        draft.unlink(missing_ok=True)
