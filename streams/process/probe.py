"""Asks again and again whether something answers that a process needs, so that `ready` never has to wait."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import Final

from sluicegate.schemas.errors import SluicegateError

log = logging.getLogger(__name__)

PROBE_SEC: Final = 2.0
PROBE_AGAIN_SEC: Final = 0.2


class Probe:
    """Calls ``ask`` in a thread until `close`. ``answers`` is false until a call succeeds, and while calls raise."""

    def __init__(self, ask: Callable[[], object] | None) -> None:
        """None is for a process that needs nothing."""
        self.answers, self._stop = ask is None, threading.Event()
        if ask is not None:
            threading.Thread(target=self._run, args=(ask,), name="probe", daemon=True).start()

    def _run(self, ask: Callable[[], object]) -> None:
        said = ""
        while not self._stop.is_set():
            try:
                ask()
                self.answers, said = True, ""
            except SluicegateError as error:
                if str(error) != said:
                    log.warning("not ready: %s", error)
                self.answers, said = False, str(error)
            self._stop.wait(PROBE_SEC if self.answers else PROBE_AGAIN_SEC)

    def close(self) -> None:
        """Ask no more."""
        self._stop.set()
