"""Background threads, which have a name for stack dumps, and never keep a process from exiting.

A thread that belongs to a block is told to stop when that block ends:

    >>> stop = threading.Event()
    >>> thread = start_thread("example", stop.wait, 60)
    >>> with stop_on_exit(thread, stop, timeout_sec=30):
    ...     thread.is_alive()
    True
    >>> thread.is_alive()
    False
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import ParamSpec

P = ParamSpec("P")


def start_thread(name: str, work: Callable[P, object], *args: P.args, **kwargs: P.kwargs) -> threading.Thread:
    """Call ``work`` with these arguments in a new daemon thread, and return that thread."""
    thread = threading.Thread(target=work, args=args, kwargs=kwargs, name=name, daemon=True)
    thread.start()
    return thread


@contextmanager
def stop_on_exit(thread: threading.Thread, stop: threading.Event, timeout_sec: float) -> Iterator[None]:
    """After the block, set ``stop``, and wait at most ``timeout_sec`` seconds for the thread to end."""
    try:
        yield
    finally:
        stop.set()
        thread.join(timeout_sec)
