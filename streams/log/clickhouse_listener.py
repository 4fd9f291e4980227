"""ClickHouse with its own HTTP listener, as a script. It reads `config.xml` and keeps its data in the working folder.

It ends at SIGTERM, or when its standard input closes. It imports nothing of ours, to start fast.
"""

from __future__ import annotations

import os
import sys
import threading
from typing import Final

_LISTEN: Final = (
    "SYSTEM START LISTEN HTTP; "
    "SELECT sum(sleepEachRow(3)) FROM numbers(4000000000) SETTINGS max_block_size = 1"  # it listens while this runs
)


def _exit_with_parent() -> None:
    os.read(0, 1)
    os._exit(0)  # an insert is complete before it is answered, so there is nothing to save


def main() -> None:
    """Listen until stopped. If ClickHouse cannot start, it prints why."""
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    # Only this private function of chdb runs `clickhouse-local` itself; its sessions refuse to listen.
    from chdb import _chdb

    sys.exit(_chdb.query(_LISTEN, "TabSeparated", path=".").error_message() or 1)  # type: ignore[attr-defined]


if __name__ == "__main__":
    main()
