"""Write what handlers print to a log file, and rotate the file so that a noisy handler cannot fill the disk."""

from __future__ import annotations

import errno
import os
import stat
import threading
from pathlib import Path
from typing import Final

LOG_BYTES_MAX: Final = 1_000_000
"""At this size the file is renamed to `NAME.1`, which replaces an older file of that name."""


class HandlerLog:
    """Appends what handlers print. Thread-safe. Only the owner can read the file, because it may contain secrets.

    Raises OSError if the file cannot be created.
    """

    def __init__(self, path: Path, bytes_max: int = LOG_BYTES_MAX) -> None:
        self._path, self._bytes_max = path, bytes_max
        self._lock = threading.Lock()
        self._file = self._open()

    def _open(self) -> int:
        """Open the file, and refuse anything but a regular file.

        A handler may have replaced the file with something else, such as a pipe, which would block the worker.
        """
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK
        descriptor = os.open(self._path, flags, 0o600)
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.close(descriptor)
            raise OSError(errno.EINVAL, "not a regular file")
        return descriptor

    def write(self, data: bytes) -> None:
        """Append; start a new file if this one is full."""
        with self._lock:
            if os.fstat(self._file).st_size + len(data) > self._bytes_max:
                self._path.replace(self._path.with_name(f"{self._path.name}.1"))
                old_descriptor, self._file = self._file, self._open()
                # Close it last. If `_open` failed, we would otherwise keep a descriptor that another file may reuse.
                os.close(old_descriptor)
            os.write(self._file, data[: self._bytes_max])
