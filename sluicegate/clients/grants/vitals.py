"""A worker as a process: what it answers to probes, and what SIGTERM does."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Final

from sluicegate.streams.control.reader import ControlReader

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

SILENT_SEC_MAX: Final = 5.0
"""A worker whose loop stands still for this long, or that has no news from Kafka, is not ready."""
HUNG_SEC: Final = 300.0
"""A worker whose loop stands still for this long is not live. Every wait for Kafka is much shorter."""


class Vitals:
    """The signs of life of a worker's loop. ``stopping`` is what tells the worker to stop."""

    def __init__(self, settings: Settings, worker_id: str, jobs_max: int, stopping: threading.Event) -> None:
        self._settings, self._worker_id, self._jobs_max, self._stopping = settings, worker_id, jobs_max, stopping
        self.turned()

    def turned(self, control: object = None, running: int = 0, *, assigned: bool = False) -> None:
        """Note a turn of the loop with ``running`` jobs; without arguments, that the worker connects."""
        silent = isinstance(control, ControlReader) and control.age_ms > SILENT_SEC_MAX * 1000
        self._turned_at, self._connected, self._running = time.monotonic(), assigned and not silent, running

    @contextmanager
    def as_process(self) -> Iterator[None]:
        """In the main thread: stop at SIGTERM, unless the program handles it, and serve `metrics_port` if it is set.

        Raises Unavailable if that port is taken.
        """
        with ExitStack() as stack:
            if threading.current_thread() is threading.main_thread():
                if signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
                    signal.signal(signal.SIGTERM, lambda *_: self._stopping.set())
                    stack.callback(signal.signal, signal.SIGTERM, signal.SIG_DFL)
                if self._settings.metrics_port:
                    self._serve(stack)
            yield

    def _serve(self, stack: ExitStack) -> None:
        from sluicegate.streams.process.health import Health, HealthServer

        def health() -> Health:
            still_sec = time.monotonic() - self._turned_at
            ready = self._connected and still_sec <= SILENT_SEC_MAX and not self._stopping.is_set()
            return Health(ready, {"running_jobs": self._running, "jobs_max": self._jobs_max}, still_sec <= HUNG_SEC)

        labels = {"application": "worker", "instance": self._worker_id, "tenant": self._settings.tenant}
        stack.enter_context(HealthServer(health, labels, self._settings.metrics_port, self._settings.metrics_host))
