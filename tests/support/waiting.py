"""Polling for a condition, without busy-waiting."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, TypeVar

T = TypeVar("T")
POLL_INTERVAL_SEC: Final = 0.05
WAIT_SEC: Final = 60.0


def until(condition: Callable[[], T], describe_failure: Callable[[], object] = str, wait_sec: float = WAIT_SEC) -> T:
    """Return the first truthy result of ``condition``. After ``wait_sec``, fail with ``describe_failure()``."""
    deadline = time.monotonic() + wait_sec
    while not (answer := condition()):
        assert time.monotonic() < deadline, describe_failure()
        threading.Event().wait(POLL_INTERVAL_SEC)
    return answer
