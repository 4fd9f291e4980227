"""Run the parts of a verification in forked processes, one for each core.

For example, on a machine with eight cores, a log of 3,000 records is verified in the calling process, and a log of
50,000 records in four processes. If a process is killed or hangs, the whole run ends with an error. Otherwise a part of
the log would go unchecked and the report would still look clean.
"""

from __future__ import annotations

import gc
import multiprocessing
import os
import signal
import threading
from collections.abc import Callable, Sequence
from concurrent.futures.process import BrokenProcessPool, ProcessPoolExecutor
from typing import Any, Final, TypeVar

from sluicegate.schemas.errors import Unavailable

T = TypeVar("T")
PROCESSES_MAX: Final = 4
"""Each process needs memory of its own."""
RECORDS_PER_PROCESS_MIN: Final = 5_000
"""For fewer records a process costs more than it saves."""
TASK_SEC_MIN: Final = 600
RECORDS_PER_SEC_MIN: Final = 10
"""A task may take `TASK_SEC_MIN`, plus the time for the whole log at this speed."""
_tasks: Final[list[Callable[[], Any]]] = []
"""In a forked process: all tasks. They are inherited, because keys and compiled policies cannot be sent."""


def choose_process_count(record_count: int) -> int:
    """Choose how many processes verify a log of ``record_count`` records."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else 1
    return max(1, min(cores, PROCESSES_MAX, record_count // RECORDS_PER_PROCESS_MIN))


def run_tasks(tasks: Sequence[Callable[[], T]], record_count: int) -> list[T]:
    """Run the tasks for a log of ``record_count`` records, and return their results in order.

    A task may run in another process, so the caller must not rely on anything that a task changes in memory. Raises
    what a task raises, and Unavailable if a process is killed or takes too long.
    """
    processes = choose_process_count(record_count)
    if processes == 1 or not tasks:
        return [task() for task in tasks]
    limits_sec = [TASK_SEC_MIN + record_count // RECORDS_PER_SEC_MIN] * len(tasks)
    try:
        with ProcessPoolExecutor(processes, multiprocessing.get_context("fork"), _init_process, (tasks,)) as pool:
            return list(pool.map(_run_task, range(len(tasks)), limits_sec))
    except BrokenProcessPool:
        raise Unavailable(
            "a process of `verify` was killed or took too long, so there is no result; try again"
        ) from None


def _init_process(tasks: Sequence[Callable[[], Any]]) -> None:
    gc.freeze()  # Otherwise the garbage collector would touch, and thereby copy, every inherited page of memory.
    _tasks[:] = tasks
    # The default action of these signals ends the process. `_run_task` relies on that for its time limit.
    for signal_number in (signal.SIGALRM, signal.SIGINT, signal.SIGTERM):
        signal.signal(signal_number, signal.SIG_DFL)
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    """Exit when the parent process exits, so that a killed `verify` leaves no processes behind."""
    parent = multiprocessing.parent_process()
    if parent is not None:
        parent.join()
        os._exit(1)


def _run_task(index: int, limit_sec: int) -> Any:
    signal.alarm(limit_sec)
    return _tasks[index]()
