"""Repeat background work in a thread that must survive every error."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable

from sluicegate.schemas.errors import SluicegateError


def repeat(
    work: Callable[[], None], every_sec: float, stop: threading.Event, log: logging.Logger, failure: str
) -> None:
    """Call ``work`` now and every ``every_sec``, until ``stop`` is set.

    An error is logged after the words ``failure``. An error that repeats is logged only once.
    """
    last_error = ""
    while not stop.is_set():
        began = time.monotonic()
        try:
            work()
            last_error = ""
        except Exception as error:  # the thread must go on, whatever the reason
            if str(error) != last_error:
                log.error("%s: %s", failure, error, exc_info=not isinstance(error, SluicegateError))  # noqa: TRY400
            last_error = str(error)
        stop.wait(max(0.0, began + every_sec - time.monotonic()))
