"""A process of its own that runs the counting step on Quix, for tests that kill, stop or starve it.

It says when it is ready, and what ended it.
"""

from __future__ import annotations

import logging
import sys
import threading
from multiprocessing.connection import Connection

from sluicegate.streams.engines.quix import EngineConfig, QuixEngine
from tests.support.engines.engine_worlds import NoControl, counting_step

READY = "ready"
_POLL_INTERVAL_SEC = 0.02


def main(config: EngineConfig, connection: Connection) -> None:
    """Runs until a signal (exit code 0) or an error (1)."""
    logging.basicConfig(level=logging.WARNING)
    engine = QuixEngine(config, counting_step, NoControl())
    looking = threading.Event()

    def look() -> None:
        while not looking.wait(_POLL_INTERVAL_SEC):
            if engine.status.ready:
                connection.send(READY)
                return

    threading.Thread(target=look, daemon=True).start()
    try:
        engine.run()
    except Exception as exc:  # noqa: BLE001  # reported to the parent
        connection.send(f"{type(exc).__name__}: {exc}")
        sys.exit(1)
