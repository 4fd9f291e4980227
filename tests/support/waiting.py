"""Waiting for something to become true, without taking the processor from whoever makes it true."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, TypeVar

T = TypeVar("T")
LOOK_SEC: Final = 0.05
WAIT_SEC: Final = 60.0


def until(found: Callable[[], T], reply: Callable[[], object] = str, wait_sec: float = WAIT_SEC) -> T:
    """The first true answer of ``found``; fails after ``wait_sec`` with what ``reply`` says then."""
    deadline = time.monotonic() + wait_sec
    while not (answer := found()):
        assert time.monotonic() < deadline, reply()
        threading.Event().wait(LOOK_SEC)
    return answer
