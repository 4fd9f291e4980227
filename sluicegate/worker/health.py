"""Serve a worker's health probes, and stop the worker gracefully on SIGTERM.

A worker is *ready* if Kafka has made an assignment for it, its loop and its control state are current, and it is not
stopping. It is *live* unless its loop has stalled for `LIVE_STALL_SEC_MAX`.
"""

from __future__ import annotations

import math
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Final

from sluicegate.streams.control.reader import ControlReader

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

READY_STALL_SEC_MAX: Final = 5.0
"""A worker is not ready if its loop stalls for longer than this, or if its control state is older."""
LIVE_STALL_SEC_MAX: Final = 300.0
"""A worker whose loop stalls for this long is not live. Every wait for Kafka is much shorter."""
FREEZE_SEC_MIN: Final = 10.0
"""A loop that stands still for this long has outlasted its transaction, and the timeouts of its connections."""
THAW_SEC: Final = 60.0
"""For how long after a freeze Kafka's errors are put down to that freeze."""


class FreezeDetector:
    """Notices that a worker's loop has stood still, as on a suspended laptop or in a paused container.

    It uses the wall clock, because the monotonic clock stops while a machine is suspended.
    """

    def __init__(self, clock_ms: Callable[[], int]) -> None:
        self._clock_ms = clock_ms
        self._ticked_at_ms, self._thawed_at_ms = math.inf, -math.inf

    def record_tick(self) -> None:
        """Record one iteration of the loop."""
        self._notice_freeze()
        self._ticked_at_ms = self._clock_ms()

    def was_just_frozen(self) -> bool:
        """Return whether a freeze has ended within the last `THAW_SEC`."""
        self._notice_freeze()
        return self._clock_ms() - self._thawed_at_ms < THAW_SEC * 1000

    def _notice_freeze(self) -> None:
        if self._clock_ms() - self._ticked_at_ms > FREEZE_SEC_MIN * 1000:
            self._ticked_at_ms, self._thawed_at_ms = math.inf, self._clock_ms()


class WorkerHealth:
    """Tracks the readiness and liveness of a worker's loop. Setting ``stopping`` tells the worker to stop."""

    def __init__(self, settings: Settings, worker_id: str, jobs_max: int, stopping: threading.Event) -> None:
        self._settings, self._worker_id, self._jobs_max, self._stopping = settings, worker_id, jobs_max, stopping
        self.record_tick()

    def record_tick(self, control: object = None, running: int = 0, *, assigned: bool = False) -> None:
        """Record one iteration of the loop with ``running`` jobs; call it without arguments while connecting."""
        is_stale = isinstance(control, ControlReader) and control.age_ms > READY_STALL_SEC_MAX * 1000
        self._last_tick_at = time.monotonic()
        self._connected = assigned and not is_stale
        self._running = running

    @contextmanager
    def as_process(self) -> Iterator[None]:
        """Within the block, stop on SIGTERM and serve the probes on `metrics_port`, if that is set.

        This does nothing outside the main thread, and it leaves the program's own SIGTERM handler in place. Raises
        Unavailable if the port is taken.
        """
        with ExitStack() as stack:
            if threading.current_thread() is threading.main_thread():
                if signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
                    signal.signal(signal.SIGTERM, lambda *_: self._stopping.set())
                    stack.callback(signal.signal, signal.SIGTERM, signal.SIG_DFL)
                if self._settings.metrics_port:
                    self._start_server(stack)
            yield

    def _start_server(self, stack: ExitStack) -> None:
        from sluicegate.streams.process.health import Health, HealthServer

        def health() -> Health:
            stalled_sec = time.monotonic() - self._last_tick_at
            ready = self._connected and stalled_sec <= READY_STALL_SEC_MAX and not self._stopping.is_set()
            live = stalled_sec <= LIVE_STALL_SEC_MAX
            return Health(ready, {"running_jobs": self._running, "jobs_max": self._jobs_max}, live)

        labels = {"application": "worker", "instance": self._worker_id, "tenant": self._settings.tenant}
        stack.enter_context(HealthServer(health, labels, self._settings.metrics_port, self._settings.metrics_host))
