"""Polls a dependency of the process in the background, so that a readiness check never has to wait."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import Final

from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.process.threads import start_thread

log = logging.getLogger(__name__)

PROBE_SEC: Final = 4.0
PROBE_RETRY_SEC: Final = 0.2


class Probe:
    """Calls ``check`` in a thread until `close`. `is_healthy` is false until a call succeeds, and while calls raise."""

    def __init__(self, check: Callable[[], object] | None) -> None:
        """``check`` is None for a process without a dependency."""
        self.is_healthy, self._stop = check is None, threading.Event()
        if check is not None:
            start_thread("probe", self._run, check)

    def _run(self, check: Callable[[], object]) -> None:
        last_error = ""
        while not self._stop.is_set():
            try:
                check()
                self.is_healthy, last_error = True, ""
            except SluicegateError as error:
                if str(error) != last_error:
                    log.warning("not ready: %s", error)
                self.is_healthy, last_error = False, str(error)
            self._stop.wait(PROBE_SEC if self.is_healthy else PROBE_RETRY_SEC)

    def close(self) -> None:
        """Stop probing."""
        self._stop.set()
