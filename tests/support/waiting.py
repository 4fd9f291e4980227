"""Polling for a condition, without busy-waiting."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, TypeVar

T = TypeVar("T")
POLL_INTERVAL_SEC: Final = 0.05
POLL_INTERVAL_SEC_MAX: Final = 2.0
WAIT_SEC: Final = 60.0


def until(condition: Callable[[], T], describe_failure: Callable[[], object] = str, wait_sec: float = WAIT_SEC) -> T:
    """Return the first truthy result of ``condition``. After ``wait_sec``, fail with ``describe_failure()``."""
    started = time.monotonic()
    while not (answer := condition()):
        waited_sec = time.monotonic() - started
        assert waited_sec < wait_sec, describe_failure()
        # Many conditions are queries or commands. At a fixed interval, a wait of one minute took 40 s of CPU time.
        threading.Event().wait(min(max(POLL_INTERVAL_SEC, waited_sec / 10), POLL_INTERVAL_SEC_MAX))
    return answer
