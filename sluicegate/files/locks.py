"""Lock a file or folder against other processes, with a limit on how long to wait for the lock."""

from __future__ import annotations

import fcntl
import time
from typing import IO, Final

POLL_SEC: Final = 0.05


def try_lock(file: int | IO[bytes], wait_sec: float = 0) -> bool:
    """Take the exclusive lock of an open file. It is released when the file is closed or the process exits.

    Args:
        file: The file, or its descriptor.
        wait_sec: How long to wait while somebody else has the lock.

    Returns:
        Whether the lock was taken.

    Raises:
        OSError: The file system has no locks.
    """
    deadline = time.monotonic() + wait_sec
    while True:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # a blocking call has no time limit
        except BlockingIOError:
            if time.monotonic() >= deadline:
                return False
            time.sleep(POLL_SEC)
        else:
            return True
