"""Supervise one attempt without namespaces: start the handler's process, watch it, and finally kill all that is left.

    zygote ── monitor process ── handler ── its children

The monitor process makes sure that nothing keeps running after the attempt has ended. It kills the handler when the
worker asks, when the deadline passes, or when there are too many processes. It reads input only from the worker, never
from the handler, so a handler cannot delay the kill. Each process dies with its parent, and the zygote exits with the
worker.

On Linux the monitor adopts orphans, so it can find and kill all descendants of the handler. Elsewhere it finds orphans
by the handler's session, and misses an orphan that has started a session of its own.

Where namespaces work, `namespace_sandbox.py` supervises instead. It shares this module's messages and `run_handler`.
"""

from __future__ import annotations

import os
import select
import signal
import socket
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final, Literal, NoReturn

import msgspec

from sluicegate.schemas.errors import SluicegateError
from sluicegate.worker.handler import sandbox
from sluicegate.worker.handler.call import Handler, serve_call

COUNT_INTERVAL_SEC: Final = 0.5
"""How often a monitor process counts its descendants. Rarely, because it must read all processes of the machine."""
REPORT_BYTES_MAX: Final = 4_096
KILL_TIMEOUT_SEC: Final = 5.0
WAIT_SEC_MAX: Final = 3_600.0
"""The longest single wait; `poll` fails with more than 24 days."""
PROXY_VARIABLES: Final = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy")
DESCRIPTORS_MAX: Final = 1 << 20
EXIT_UNREPORTED: Final = 70
"""The exit code of a process that could not report its error."""
REQUEST_FDS_MAX: Final = 5
"""The most file descriptors that are sent with a request.

A request to the zygote starts with the status socket. Every request then has the handler's four descriptors: to the
worker, from the worker, for a stop request, and for the log.
"""
REQUEST_BYTES_MAX: Final = 200_000

EndReason = Literal["itself", "asked", "deadline", "processes", "sandbox"]
"""Why an attempt ended.

It exited by itself, the worker asked to kill it, its deadline passed, it had too many processes, or its sandbox failed.
"""


class AttemptRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The worker's request to the zygote: start one attempt."""

    handler: int
    """The index of the handler in the list that the zygote has loaded."""
    namespaces: bool
    network: bool
    """Whether the process gets its own network, with the worker's proxy as the only way out."""
    hidden: tuple[sandbox.HiddenPath, ...] = ()
    environment: dict[str, str] = {}
    """Variables besides those that the zygote was started with."""
    processes_max: int
    kill_after_sec: float | None = None


class Listening(msgspec.Struct, frozen=True, tag="listening"):
    """The sandbox's loopback interface is up; the message carries the listening socket."""

    port: int


class Ended(msgspec.Struct, frozen=True, tag="ended", kw_only=True):
    """A report that all processes of the attempt have ended. ``code`` or ``signal`` says how the handler's own ended.

    ``is_reusable`` means that the attempt's sandbox is clean and waits for another attempt.
    """

    reason: EndReason = "itself"
    code: int | None = None
    signal: int | None = None
    detail: str = ""
    is_reusable: bool = False


Report = Listening | Ended
decode_report: Final = msgspec.json.Decoder(Report).decode


def decode_wait_status(status: int, reason: EndReason = "itself") -> Ended:
    """Convert a process's wait status to an `Ended` report."""
    code = os.waitstatus_to_exitcode(status)
    return Ended(reason=reason, code=code) if code >= 0 else Ended(reason=reason, signal=-code)


def supervise_process(
    request: AttemptRequest, handlers: Sequence[Handler], status: socket.socket, pipes: list[int]
) -> Ended:
    """Run one attempt in this forked process; returns how it ended. ``status`` is the connection to the worker."""
    if sandbox.ON_LINUX:
        sandbox.adopt_orphans()
    sandbox.set_dumpable(False)
    error_read, error_write = os.pipe()
    alive_read, alive_write = os.pipe()
    deadline = None if request.kill_after_sec is None else time.monotonic() + request.kill_after_sec
    pid = os.fork()
    if pid == 0:
        os.close(alive_write)
        run_in_fork(lambda: _restrict_and_run(request, handlers[request.handler], alive_read, pipes), error_write)
    for descriptor in (*pipes, error_write, alive_read):
        os.close(descriptor)
    try:
        reason, wait_status = _wait_or_kill(request, pid, status, deadline)
    finally:  # after any error, no process of the handler may survive
        _kill_descendants(pid)
    os.set_blocking(error_read, False)
    with suppress(BlockingIOError):
        data = os.read(error_read, REPORT_BYTES_MAX)
        if data:  # the child failed before it could run the handler
            child_report = msgspec.json.decode(data, type=Ended)
            return child_report if reason == "itself" else msgspec.structs.replace(child_report, reason=reason)
    return decode_wait_status(wait_status, reason)


def run_in_fork(work: Callable[[], None], error_fd: int) -> NoReturn:
    """Call ``work`` in a forked process, and then exit. An error is reported as `Ended` on ``error_fd``."""
    code = EXIT_UNREPORTED
    try:
        work()
        code = 0
    except BaseException as error:  # noqa: BLE001  # the fork must not continue in the parent's code
        report = Ended(reason="sandbox", detail=f"{type(error).__name__}: {error}"[: REPORT_BYTES_MAX // 2])
        with suppress(OSError):
            os.write(error_fd, msgspec.json.encode(report))
    finally:
        os._exit(code)


def _wait_or_kill(
    request: AttemptRequest, pid: int, status: socket.socket, deadline: float | None
) -> tuple[EndReason, int]:
    """Wait for the process to end, or kill it; returns why it ended, and its status."""
    reason: EndReason = "itself"
    child_exit_fd = _wake_on_child_exit()
    poller = select.poll()
    poller.register(child_exit_fd, select.POLLIN)
    poller.register(status, select.POLLIN)
    is_counting = True
    reaped_pid, wait_status = os.waitpid(pid, os.WNOHANG)  # it may have exited before there was a signal handler
    while not reaped_pid:
        waits = [COUNT_INTERVAL_SEC if is_counting else WAIT_SEC_MAX]
        if deadline is not None:
            waits.append(max(deadline - time.monotonic(), 0) + 0.001)
        ready = {descriptor for descriptor, _ in poller.poll(min(waits) * 1_000)}
        if child_exit_fd in ready:
            os.read(child_exit_fd, REPORT_BYTES_MAX)
            reaped_pid, wait_status = os.waitpid(pid, os.WNOHANG)
            if reaped_pid:
                break
        if status.fileno() in ready:  # the worker asks to kill the handler, or has exited
            poller.unregister(status)
            status.recv(REPORT_BYTES_MAX)
            reason = "asked" if reason == "itself" else reason
        elif deadline is not None and time.monotonic() >= deadline:
            reason = "deadline" if reason == "itself" else reason
            deadline = None
        elif is_counting and count_threads(_list_descendants(pid)) > request.processes_max:
            reason, is_counting = "processes", False
        else:
            continue
        # Outside Linux, the handler's children cannot be found once it is dead, so they are killed with it.
        _kill([pid] if sandbox.ON_LINUX else _list_descendants(pid))
    return reason, wait_status


def _wake_on_child_exit() -> int:
    """A descriptor that becomes readable when a child of this process ends."""
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    signal.set_wakeup_fd(writable, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    return readable


def _list_descendants(handler_pid: int) -> list[int]:
    import psutil

    pids = {process.pid for process in psutil.Process().children(recursive=True)}
    if not sandbox.ON_LINUX:
        for pid in psutil.pids():
            with suppress(OSError, psutil.Error):  # it has ended
                if os.getsid(pid) == handler_pid and psutil.Process(pid).status() != psutil.STATUS_ZOMBIE:
                    pids.add(pid)
    return sorted(pids)


def _kill(pids: Sequence[int]) -> None:
    for signal_number in (signal.SIGSTOP, signal.SIGKILL):  # stop them first, so that none can fork
        for pid in pids:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal_number)


def _kill_descendants(handler_pid: int) -> None:
    """Kill and reap until there is no child left. On Linux, orphans become children of this process."""
    deadline = time.monotonic() + KILL_TIMEOUT_SEC
    while time.monotonic() < deadline:
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        except ChildProcessError:
            if sandbox.ON_LINUX or not _list_descendants(handler_pid):
                return
        _kill(_list_descendants(handler_pid))
    raise SluicegateError(
        f"processes {_list_descendants(handler_pid)} of the handler still run {KILL_TIMEOUT_SEC:g} s after they "
        "were killed"
    )


def die_with_monitor(alive_fd: int) -> None:
    """Arrange to die with the parent process, and exit at once if the parent has died already.

    The parent holds the other end of ``alive_fd``, so that end is closed if the parent has died.
    """
    sandbox.die_with_parent()
    poller = select.poll()
    poller.register(alive_fd, 0)  # with no events requested, `poll` still reports a closed pipe
    if poller.poll(0):
        os._exit(1)


def count_threads(pids: Iterable[int]) -> int:
    """Return the total number of threads in these processes.

    The kernel's limit on processes counts threads too, but it does not apply to root, so we count them ourselves.
    """
    count = 0
    for pid in pids:
        with suppress(OSError):  # the process has exited
            if sandbox.ON_LINUX:
                # This folder has one subfolder per thread. A folder's link count is 2 plus its subfolders.
                count += os.stat(f"/proc/{pid}/task").st_nlink - 2  # noqa: PTH116
            else:
                count += _count_threads(pid)
    return count


def _count_threads(pid: int) -> int:
    import psutil

    try:
        return psutil.Process(pid).num_threads()
    except psutil.Error:
        return 1


def _restrict_and_run(request: AttemptRequest, handler: Handler, alive_fd: int, pipes: list[int]) -> None:
    die_with_monitor(alive_fd)
    if sandbox.ON_LINUX:
        sandbox.forbid_new_privileges()
        with suppress(OSError):  # not possible on an unknown machine
            sandbox.forbid_kernel_keys()
    run_handler(request, handler, pipes)


def run_handler(request: AttemptRequest, handler: Handler, pipes: list[int]) -> NoReturn:
    """Run in the handler's own process: drop everything it must not have, then call the handler."""
    to_worker_fd, from_worker_fd, stop_fd, log = pipes
    os.setsid()  # signals to its process group must not reach the monitor process or other attempts
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    for standard_fd in (1, 2):
        os.dup2(log, standard_fd)
    code = EXIT_UNREPORTED
    try:
        _close_all_but(to_worker_fd, from_worker_fd, stop_fd)
        os.environ.update(request.environment)
        sandbox.set_rlimits(request.processes_max if request.namespaces else None)
        sandbox.set_dumpable(True)
        sandbox.raise_oom_score()
        serve_call(handler, to_worker_fd, from_worker_fd, stop_fd)
        code = 0
    finally:
        os._exit(code)  # the pipe to the monitor process is closed, so no error may reach code that writes to it


def _close_all_but(*keep_open: int) -> None:
    """Close every file descriptor except standard input, output and error, and these."""
    last = 2
    for descriptor in sorted(keep_open):
        os.closerange(last + 1, descriptor)
        last = descriptor
    if sandbox.ON_LINUX:  # a lowered limit does not close what was opened before
        os.closerange(last + 1, max(os.sysconf("SC_OPEN_MAX"), DESCRIPTORS_MAX))
    else:  # outside Linux, `closerange` makes one system call per descriptor
        os.closerange(last + 1, max(map(int, os.listdir("/dev/fd"))) + 1)  # noqa: PTH208
