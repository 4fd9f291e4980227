"""Polling for a condition, without busy-waiting."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, TypeVar

T = TypeVar("T")
POLL_INTERVAL_SEC: Final = 0.05
WAIT_SEC: Final = 60.0


def until(found: Callable[[], T], reply: Callable[[], object] = str, wait_sec: float = WAIT_SEC) -> T:
    """Return the first truthy result of ``found``. After ``wait_sec``, fail with the message from ``reply``."""
    deadline = time.monotonic() + wait_sec
    while not (answer := found()):
        assert time.monotonic() < deadline, reply()
        threading.Event().wait(POLL_INTERVAL_SEC)
    return answer
