"""End this process when it hangs, so that its supervisor can restart it.

A call into librdkafka can wait forever, for example when the coordinator of a transaction is killed at the wrong
moment. Python runs signal handlers only between two instructions of the main thread, so such a process ignores SIGTERM,
too.

The watchdog therefore runs in its own thread. It receives the signals and passes them on to the main thread. It ends
the process if the process does not stop within `STOP_SEC_MAX` after a signal, or if a watched loop makes no progress
for `ITERATION_SEC_MAX`. Time in which the whole process is suspended does not count.

A supervisor then starts the process again under the same name. Kafka aborts the transaction that was open, so nothing
is lost or done twice.
"""

from __future__ import annotations

import _thread
import faulthandler
import logging
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from sluicegate.streams.process.threads import start_thread

log = logging.getLogger(__name__)

ITERATION_SEC_MAX: Final = 30.0
"""How long one iteration of a processor's loop may take: a wait for Kafka (25 s), or a transaction (27 s)."""
BLOCKED_CPU_SHARE: Final = 0.005
"""Work that uses less than this share of a core counts as blocked."""
STOP_SEC_MAX: Final = 8.0
"""How long a process may take to stop after SIGTERM. The supervisor kills it after 10 s."""
EXIT_HUNG: Final = 1
"""The exit code of a process that was ended: it should be started again."""
POLL_SEC: Final = 1.0
SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
WAKE_SIGNAL: Final = signal.SIGURG
"""Interrupts a blocking call of the main thread; it has no other effect."""


class WorkTimer:
    """Tells work that hangs from work on a slow machine. The working thread uses it as a context manager."""

    def __init__(self) -> None:
        self._clock: int | None = None
        self._began_cpu_sec: float | None = None
        self._progress = 0.0, 0.0
        """The CPU time and the wall time when the work was last seen to use the CPU."""

    def __enter__(self) -> None:
        if self._clock is None:
            find_clock = getattr(time, "pthread_getcpuclockid", None)  # macOS has no clock for another thread
            self._clock = find_clock(threading.get_ident()) if find_clock else time.CLOCK_PROCESS_CPUTIME_ID
        self._progress = time.clock_gettime(self._clock), time.monotonic()
        self._began_cpu_sec = self._progress[0]

    def __exit__(self, *_: object) -> None:
        self._began_cpu_sec = None

    def measure_sec(self, otherwise: float) -> float:
        """Return for how long the work has computed, or has been blocked; ``otherwise`` if there is no work now."""
        began = self._began_cpu_sec
        if began is None or self._clock is None:
            return otherwise
        with suppress(OSError):  # the thread has just ended
            cpu_sec = time.clock_gettime(self._clock)
            if cpu_sec - self._progress[0] >= ITERATION_SEC_MAX * BLOCKED_CPU_SHARE:
                self._progress = cpu_sec, time.monotonic()
            return max(cpu_sec - began, time.monotonic() - self._progress[1])
        return otherwise


class Watchdog:
    """Watches the process of the main thread, which must call `start` before it starts other threads."""

    def __init__(self) -> None:
        self._loops: list[Callable[[], float]] = []
        self.stopping = False
        """Whether this process was told to stop."""
        self._main = threading.main_thread().ident or 0
        self._signals: queue.SimpleQueue[signal.Signals] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="watchdog", daemon=True)

    def start(self) -> None:
        """Receive the signals of this process. In another thread than the main one this does nothing."""
        if threading.current_thread() is threading.main_thread():
            signal.signal(WAKE_SIGNAL, lambda *_: None)
            signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)  # threads that start later inherit this
            start_thread("signals", self._receive_signals)
            self._thread.start()

    def watch(self, iteration_sec: Callable[[], float]) -> None:
        """Watch a loop. ``iteration_sec`` says for how long its current iteration has lasted; 0 while there is none.

        It is called from the watchdog's thread.
        """
        self._loops.append(iteration_sec)

    def _receive_signals(self) -> None:
        while True:  # in a thread of its own, because macOS has no `sigtimedwait`
            self._signals.put(signal.Signals(signal.sigwait(SIGNALS)))

    def _run(self) -> None:
        stop_by: float | None = None
        stalled_sec = 0.0
        while True:
            with suppress(queue.Empty):
                received = self._signals.get(timeout=POLL_SEC)
                if signal.getsignal(received) is signal.SIG_DFL:
                    os._exit(128 + received)
                self.stopping = True
                _thread.interrupt_main(received)
                # A sleeping main thread runs the handler only when it wakes.
                signal.pthread_kill(self._main, WAKE_SIGNAL)
                stop_by = stop_by or time.monotonic() + STOP_SEC_MAX
            if stop_by is not None and time.monotonic() > stop_by:
                _exit_hung(f"this process did not stop within {STOP_SEC_MAX:g} s after a signal")
            if not self._loops:
                continue
            # A parser's C code can keep this thread from running. The kernel then ends the process with SIGPROF.
            signal.setitimer(signal.ITIMER_PROF, ITERATION_SEC_MAX + 1)
            stalled_sec = min(stalled_sec + POLL_SEC, max(iteration_sec() for iteration_sec in self._loops))
            if stalled_sec > ITERATION_SEC_MAX:
                _exit_hung(f"this process hangs: it has made no progress for {ITERATION_SEC_MAX:g} s")


def _exit_hung(reason: str) -> None:
    """Dump the stack of every thread and exit at once."""
    log.critical("%s; it exits now and must be restarted", reason)
    faulthandler.dump_traceback(sys.stderr)
    os._exit(EXIT_HUNG)
