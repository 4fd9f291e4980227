"""The keeper of one attempt: it starts the handler's process, supervises it, and kills everything at the end.

    zygote ── keeper ── handler ── its children

This is the way without namespaces; `cell` is the one with them, and uses the same handler's process. The keeper adopts
orphans and kills all its descendants. It reads no input from the handler, only from the worker, so a handler cannot
keep it from killing in time. Each process dies with its parent, and the zygote ends with the worker.

Only Linux lets a process adopt orphans. Elsewhere the keeper finds them by the handler's session, so it misses an
orphan that has begun a session of its own.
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

from sluicegate.clients.handler import sandbox
from sluicegate.clients.handler.call import Handler, serve_call
from sluicegate.schemas.errors import SluicegateError

COUNTING_SEC: Final = 0.5
"""How often a keeper counts its descendants. Slower, because it must read all processes of the machine."""
REPORT_BYTES_MAX: Final = 4_096
KILLING_SEC_MAX: Final = 5.0
WAIT_SEC_MAX: Final = 3_600.0
"""The longest single wait; `poll` fails with more than 24 days."""
PROXIES: Final = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy")
DESCRIPTORS_MAX: Final = 1 << 20
UNSAID: Final = 70
"""The exit code of a process that could not report its error."""
DESCRIPTORS: Final = 5
"""The most descriptors with a request: up, down, bell, log, and first the status for the zygote."""
REQUEST_BYTES_MAX: Final = 200_000

Why = Literal["itself", "asked", "deadline", "processes", "sandbox"]


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """The worker's request to the zygote: start one attempt."""

    handler: int
    namespaces: bool
    network: bool
    """Whether the process gets its own network, with the worker's proxy as the only way out."""
    hidden: tuple[sandbox.Place, ...] = ()
    environment: dict[str, str] = {}
    """Variables besides those that the zygote was started with."""
    processes_max: int
    kill_after_sec: float | None = None


class Listening(msgspec.Struct, frozen=True, tag="listening"):
    """The loopback inside is up; the message carries the listening socket."""

    port: int


class Ended(msgspec.Struct, frozen=True, tag="ended", kw_only=True):
    """All processes of the attempt have ended, the handler's own with this ``code`` or ``signal``.

    ``again``: its cell is clean and waits for another attempt.
    """

    why: Why = "itself"
    code: int | None = None
    signal: int | None = None
    detail: str = ""
    again: bool = False


Report = Listening | Ended
report_of: Final = msgspec.json.Decoder(Report).decode


def ended_by(status: int, why: Why = "itself") -> Ended:
    """How a process ended, by its wait status."""
    code = os.waitstatus_to_exitcode(status)
    return Ended(why=why, code=code) if code >= 0 else Ended(why=why, signal=-code)


def keep_process(request: Request, handlers: Sequence[Handler], status: socket.socket, pipes: list[int]) -> Ended:
    """Run one attempt in this forked process; returns how it ended. ``status`` is the connection to the worker."""
    if sandbox.ON_LINUX:
        sandbox.adopt_orphans()
    sandbox.let_be_inspected(False)
    told, telling = os.pipe()
    alive, living = os.pipe()
    deadline = None if request.kill_after_sec is None else time.monotonic() + request.kill_after_sec
    pid = os.fork()
    if pid == 0:
        os.close(living)
        run_in_fork(lambda: _handle(request, handlers[request.handler], alive, pipes), telling)
    for descriptor in (*pipes, telling, alive):
        os.close(descriptor)
    try:
        why, code = _watch(request, pid, status, deadline)
    finally:  # on any error, nothing of the handler may run on
        _kill_descendants(pid)
    os.set_blocking(told, False)
    with suppress(BlockingIOError):
        if words := os.read(told, REPORT_BYTES_MAX):
            inner = msgspec.json.decode(words, type=Ended)
            return inner if why == "itself" else msgspec.structs.replace(inner, why=why)
    return ended_by(code, why)


def run_in_fork(work: Callable[[], None], telling: int) -> NoReturn:
    """Do the work of a forked process, and always exit."""
    code = UNSAID
    try:
        work()
        code = 0
    except BaseException as error:  # noqa: BLE001  # the fork must not continue in the keeper's code
        report = Ended(why="sandbox", detail=f"{type(error).__name__}: {error}"[: REPORT_BYTES_MAX // 2])
        with suppress(OSError):
            os.write(telling, msgspec.json.encode(report))
    finally:
        os._exit(code)


def _watch(request: Request, pid: int, status: socket.socket, deadline: float | None) -> tuple[Why, int]:
    """Wait for the process to end, or kill it; returns why it ended, and its status."""
    why: Why = "itself"
    ending = _wake_on_child_exit()
    looking = select.poll()
    looking.register(ending, select.POLLIN)
    looking.register(status, select.POLLIN)
    counts = True
    reaped = os.waitpid(pid, os.WNOHANG)  # it may have ended before there was a signal handler
    while not reaped[0]:
        waits = [COUNTING_SEC if counts else WAIT_SEC_MAX]
        if deadline is not None:
            waits.append(max(deadline - time.monotonic(), 0) + 0.001)
        ready = {descriptor for descriptor, _ in looking.poll(min(waits) * 1_000)}
        if ending in ready:
            os.read(ending, REPORT_BYTES_MAX)
            if (reaped := os.waitpid(pid, os.WNOHANG))[0]:
                break
        if status.fileno() in ready:  # the worker asked for it, or has ended
            looking.unregister(status)
            status.recv(REPORT_BYTES_MAX)
            why = "asked" if why == "itself" else why
        elif deadline is not None and time.monotonic() >= deadline:
            why, deadline = "deadline" if why == "itself" else why, None
        elif counts and threads(_descendants(pid)) > request.processes_max:
            why, counts = "processes", False
        else:
            continue
        _kill([pid] if sandbox.ON_LINUX else _descendants(pid))  # elsewhere its children could not be found afterwards
    return why, reaped[1]


def _wake_on_child_exit() -> int:
    """A descriptor that becomes readable when a child of this process ends."""
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    signal.set_wakeup_fd(writable, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    return readable


def _descendants(handler_pid: int) -> list[int]:
    import psutil

    pids = {process.pid for process in psutil.Process().children(recursive=True)}
    if not sandbox.ON_LINUX:
        for pid in psutil.pids():
            with suppress(OSError, psutil.Error):  # it has ended
                if os.getsid(pid) == handler_pid and psutil.Process(pid).status() != psutil.STATUS_ZOMBIE:
                    pids.add(pid)
    return sorted(pids)


def _kill(pids: Sequence[int]) -> None:
    for word in (signal.SIGSTOP, signal.SIGKILL):  # stop them first, so that none can fork
        for pid in pids:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, word)


def _kill_descendants(handler_pid: int) -> None:
    """Kill and reap until there is no child left. On Linux, orphans become children of this process."""
    until = time.monotonic() + KILLING_SEC_MAX
    while time.monotonic() < until:
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        except ChildProcessError:
            if sandbox.ON_LINUX or not _descendants(handler_pid):
                return
        _kill(_descendants(handler_pid))
    raise SluicegateError(
        f"processes {_descendants(handler_pid)} of the handler still run {KILLING_SEC_MAX:g} s after they were killed"
    )


def die_with_keeper(alive: int) -> None:
    """Die with the parent process, also if it has ended already: then the other end of ``alive`` is closed."""
    sandbox.die_with_parent()
    looking = select.poll()
    looking.register(alive, 0)  # only whether it is closed
    if looking.poll(0):
        os._exit(1)


def threads(pids: Iterable[int]) -> int:
    """Count threads like processes, as the kernel's own limit does, which does not apply to root."""
    count = 0
    for pid in pids:
        with suppress(OSError):  # it has ended
            count += os.stat(f"/proc/{pid}/task").st_nlink - 2 if sandbox.ON_LINUX else _count_threads(pid)  # noqa: PTH116
    return count


def _count_threads(pid: int) -> int:
    import psutil

    try:
        return psutil.Process(pid).num_threads()
    except psutil.Error:
        return 1


def _handle(request: Request, handler: Handler, alive: int, pipes: list[int]) -> None:
    die_with_keeper(alive)
    if sandbox.ON_LINUX:
        sandbox.no_new_privileges()
        with suppress(OSError):  # not possible on an unknown machine
            sandbox.no_kernel_keys()
    run_handler(request, handler, pipes)


def run_handler(request: Request, handler: Handler, pipes: list[int]) -> NoReturn:
    """The handler's own process: drop everything it must not have, then call the handler."""
    up, down, bell, log = pipes
    os.setsid()  # keeps signals to the process group from the keeper and other attempts
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    for standard in (1, 2):
        os.dup2(log, standard)
    code = UNSAID
    try:
        _close_all_but(up, down, bell)
        os.environ.update(request.environment)
        sandbox.limit(request.processes_max if request.namespaces else None)
        sandbox.let_be_inspected(True)
        sandbox.go_first()
        serve_call(handler, up, down, bell)
        code = 0
    finally:
        os._exit(code)  # the pipe to the keeper is closed, so no error may reach code that writes to it


def _close_all_but(*kept: int) -> None:
    last = 2
    for descriptor in sorted(kept):
        os.closerange(last + 1, descriptor)
        last = descriptor
    if sandbox.ON_LINUX:  # a lowered limit does not close what was opened before
        os.closerange(last + 1, max(os.sysconf("SC_OPEN_MAX"), DESCRIPTORS_MAX))
    else:  # there a range takes one call for each number
        os.closerange(last + 1, max(map(int, os.listdir("/dev/fd"))) + 1)  # noqa: PTH208
