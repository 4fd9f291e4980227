"""Read untrusted content in child processes, so that it can neither delay nor crash a process that agents share.

    readers = Readers()
    future = readers.submit("coder", task)    # `task` is a picklable function without arguments
    future.result().value

Agents take turns, and each uses at most one reader at a time. A reader starts when it is needed, and exits when it has
been idle for `IDLE_SEC`. This module is also the reader's program (`main`).

`concurrent.futures.ProcessPoolExecutor` does not fit: when one of its processes dies, the tasks of all agents fail.
"""

from __future__ import annotations

import logging
import os
import pickle
import resource
import selectors
import signal
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Final, Generic, NamedTuple, TypeVar

from sluicegate.schemas.errors import SluicegateError, Unread
from sluicegate.streams.process.threads import start_thread

log = logging.getLogger(__name__)
T = TypeVar("T")

READERS_MAX: Final = 2
IDLE_SEC: Final = 300.0
"""Starting a reader takes longer than most readings, so it is kept for this long."""
CPU_SEC_MAX: Final = 300.0
WAIT_SEC_MAX: Final = 3_600
"""Ends a reader that is blocked. Only the seconds in which this process runs are counted."""
TRIES_MAX: Final = 3
"""A reader may be killed for reasons that have nothing to do with its task."""
MEMORY_BYTES_MAX: Final = 4 * 2**30


class Answer(NamedTuple, Generic[T]):
    """The result of a task or the error that it ended with, and the CPU time that it took."""

    outcome: T | SluicegateError
    cpu_sec: float = 0.0

    @property
    def value(self) -> T:
        """The result. Raises the task's own SluicegateError, or Unread for any other failure."""
        if isinstance(self.outcome, SluicegateError):
            raise self.outcome
        return self.outcome


_Request = tuple[Callable[[], Any], "Future[Answer[Any]]"]


class Readers:
    """A pool of reader processes. It is thread-safe. The caller limits how many tasks an agent may have waiting."""

    def __init__(self, memory_bytes_max: int = MEMORY_BYTES_MAX) -> None:
        self._memory_bytes_max = memory_bytes_max
        self._changed = threading.Condition()
        self._requests: dict[str, deque[_Request]] = {}
        self._turns: deque[str] = deque()
        """The agents that have a task waiting and none running, in the order of their turns."""
        self._reader_count = 0
        self._is_closed = False

    def submit(self, agent_id: str, task: Callable[[], T]) -> Future[Answer[T]]:
        """Queue a task behind the agent's earlier ones. Cancelling the future drops a task that has not started."""
        future: Future[Answer[T]] = Future()
        with self._changed:
            if agent_id not in self._requests:
                self._turns.append(agent_id)
            self._requests.setdefault(agent_id, deque()).append((task, future))
            if self._reader_count < min(READERS_MAX, len(self._requests)):
                self._reader_count += 1
                start_thread("reader", self._serve)
            self._changed.notify()
        return future

    def close(self) -> None:
        """Let each reader exit as soon as no task is left for it."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()

    def _serve(self) -> None:
        reader = _Reader(self._memory_bytes_max)
        while self._serve_next(reader):
            pass
        reader.end()

    def _serve_next(self, reader: _Reader) -> bool:
        """Run the task whose turn it is. Return False if none has come."""
        with self._changed:
            self._changed.wait_for(lambda: self._turns or self._is_closed, IDLE_SEC)
            if not self._turns:
                self._reader_count -= 1
                return False
            agent_id = self._turns.popleft()
            task, future = self._requests[agent_id].popleft()
        answer = reader.run(task) if future.set_running_or_notify_cancel() else None
        with self._changed:
            if self._requests[agent_id]:
                self._turns.append(agent_id)
            else:
                del self._requests[agent_id]
        if answer is not None:
            future.set_result(answer)
        return True


class _Reader:
    """One child process, which is started again after it has died."""

    def __init__(self, memory_bytes_max: int) -> None:
        self._memory_bytes_max = memory_bytes_max
        self._process: subprocess.Popen[bytes] | None = None

    def run(self, task: Callable[[], T]) -> Answer[T]:
        for _ in range(TRIES_MAX):
            try:
                return self._exchange(task)
            except Exception as error:  # noqa: BLE001  # whatever has failed, the caller must get an answer
                exit_code = self.end()
                log.warning("a reader process has failed with %s and exit code %s", type(error).__name__, exit_code)
                if exit_code == -signal.SIGPROF or isinstance(error, TimeoutError):
                    return Answer(Unread("reading the content took too long"), CPU_SEC_MAX)
        return Answer(Unread("the process that reads the content has crashed"))

    def _exchange(self, task: Callable[[], T]) -> Answer[T]:
        if self._process is None:
            # -P keeps the working folder off the import path, because an agent may be able to write there.
            command = [sys.executable, "-P", "-m", __name__, str(self._memory_bytes_max)]
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0)
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin is not None
        assert stdout is not None
        pickle.dump((task, CPU_SEC_MAX), stdin)
        stdin.flush()
        with selectors.DefaultSelector() as selector:
            selector.register(stdout, selectors.EVENT_READ)
            if not any(selector.select(1.0) for _ in range(WAIT_SEC_MAX)):
                raise TimeoutError
        return Answer(*pickle.load(stdout))  # noqa: S301  # the child is our own code, and runs with our rights

    def end(self) -> int | None:
        """End the process, and return its exit code; None if there was no process."""
        process, self._process = self._process, None
        if process is None:
            return None
        with suppress(OSError), process:
            process.kill()
        return process.returncode


def _exit_with_parent(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(1.0)
    os._exit(1)


def _answer_next() -> None:
    task, cpu_sec_max = pickle.load(sys.stdin.buffer)  # noqa: S301  # only our parent can write here
    began = time.process_time()
    signal.setitimer(signal.ITIMER_PROF, cpu_sec_max)  # the kernel ends this process, even inside a parser's C code
    try:
        outcome = task()
    except SluicegateError as error:
        outcome = error
    except Exception as error:  # noqa: BLE001  # its message may quote the content
        outcome = Unread(f"reading the content failed with {type(error).__name__}")
    pickle.dump((outcome, time.process_time() - began), sys.stdout.buffer)
    sys.stdout.buffer.flush()


def main() -> None:
    """Answer the tasks on standard input until it ends. The only argument is the memory limit in bytes."""
    start_thread("end-with-parent", _exit_with_parent, os.getppid())
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a core dump would keep content that must be erasable
    with suppress(ValueError, OSError):  # macOS refuses this limit, and so does a system that has set a lower one
        resource.setrlimit(resource.RLIMIT_DATA, (int(sys.argv[1]), int(sys.argv[1])))
    with suppress(EOFError, BrokenPipeError):
        while True:
            _answer_next()


if __name__ == "__main__":
    main()
