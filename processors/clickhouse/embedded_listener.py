"""The script that `embedded.py` starts as a child process: ClickHouse with its own HTTP listener.

ClickHouse reads `config.xml` from the working folder, and keeps its data there. The process exits on SIGTERM, or when
its standard input closes. The script imports nothing from Sluicegate, so that it starts quickly.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys
import threading
from pathlib import Path
from typing import Final

_LISTEN: Final = (
    "SYSTEM START LISTEN HTTP; "
    "SELECT sum(sleepEachRow(3)) FROM numbers(4000000000) SETTINGS max_block_size = 1"  # it listens while this runs
)

_SYSTEM_PATHS: Final = ("/usr/lib", "/lib", "/lib64", "/proc", "/sys", "/dev/null", "/dev/urandom", "/etc/ld.so.cache")
"""What ClickHouse may read besides its own folder.

Terminals are left out, because reading one would never end. Time zone files are left out too: ClickHouse has built-in
time zones, and never frees one that it has loaded.
"""
# From linux/landlock.h and linux/prctl.h. The numbers of these system calls are the same on every architecture.
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446
_READ_FILE, _REFER, _PATH_BENEATH, _NO_NEW_PRIVILEGES = 1 << 2, 1 << 13, 1, 38


def _hide_other_files() -> None:
    """Give up the right to read any file except libraries and our own data. This needs Landlock in Linux 5.19 or later.

    `query.py` keeps auditors from calling the SQL function `file`. If that check ever fails, the keys are still out of
    reach. Landlock also stops a query that computes a time zone named `file:PATH`, which no check of the SQL can do.
    """
    if sys.platform != "linux":
        return
    libc = ctypes.CDLL(None, use_errno=True)
    # Without `_REFER`, no file could be moved to another folder.
    ruleset = libc.syscall(_CREATE_RULESET, struct.pack("=Q", _READ_FILE | _REFER), ctypes.c_size_t(8), 0)
    if ruleset < 0:
        return
    for path, rights in ((".", _READ_FILE | _REFER), *((path, _READ_FILE) for path in _SYSTEM_PATHS)):
        if Path(path).exists():
            descriptor = os.open(path, os.O_PATH)
            libc.syscall(_ADD_RULE, ruleset, _PATH_BENEATH, struct.pack("=Qi", rights, descriptor), 0)
            os.close(descriptor)
    if libc.prctl(_NO_NEW_PRIVILEGES, 1, 0, 0, 0) or libc.syscall(_RESTRICT_SELF, ruleset, 0):
        raise OSError(ctypes.get_errno(), "Landlock has refused our rules")
    os.close(ruleset)


def _exit_with_parent() -> None:
    os.read(0, 1)
    os._exit(0)  # an insert is complete before it is answered, so there is nothing to save


def main() -> None:
    """Listen until stopped. If ClickHouse cannot start, it prints why."""
    # Only this private function of chdb runs `clickhouse-local` itself; its sessions refuse to listen.
    from chdb import _chdb

    _hide_other_files()  # first, because Landlock applies only to this thread and to threads that start later
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    sys.exit(_chdb.query(_LISTEN, "TabSeparated", path=".").error_message() or 1)  # type: ignore[attr-defined]


if __name__ == "__main__":
    main()
