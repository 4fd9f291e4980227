"""A cell: Linux namespaces in which a worker's attempts run, one after another.

    zygote ── keeper ── init (process 1 of the namespaces) ── handler ── its children

To make namespaces and three processes costs more than a short handler. So a cell whose attempt ended by itself takes
the next one, and only the handler is forked anew. It finds nothing of the last one: no process is left (the kernel
tells process 1 of each child), and memory, open files, IPC objects, hidden paths and rights are its own. If something
is left, or somebody had to kill, the whole cell ends: the kernel kills everything in it with process 1.

The keeper reads no input from a handler, only from the worker and from process 1, so a handler cannot keep it from
killing in time. Each process dies with its parent, and the zygote ends with the worker.
"""

from __future__ import annotations

import os
import select
import signal
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from sluicegate.clients.handler import sandbox
from sluicegate.clients.handler.call import Handler
from sluicegate.clients.handler.keeper import (
    DESCRIPTORS,
    PROXIES,
    REPORT_BYTES_MAX,
    REQUEST_BYTES_MAX,
    UNSAID,
    WAIT_SEC_MAX,
    Ended,
    Listening,
    Request,
    Why,
    die_with_keeper,
    ended_by,
    run_handler,
    run_in_fork,
    threads,
)

LOOK_SEC: Final = 0.1
"""How often process 1 counts the processes of a running attempt."""


def keep_cell(request: Request, handlers: Sequence[Handler], status: socket.socket, pipes: list[int]) -> Ended:
    """Run attempts in this forked process until one has to be killed; returns how that one ended.

    ``status`` is the connection to the worker. It gets a report after each attempt, and gives the next one.
    """
    sandbox.die_with_parent()
    sandbox.let_be_inspected(True)  # otherwise it cannot write files in /proc/self, such as uid_map
    sandbox.enter(network=request.network)
    if request.network:
        sandbox.raise_loopback()
    sandbox.let_be_inspected(False)
    orders, taken = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    first = os.fork()
    if first == 0:
        for descriptor in (orders.detach(), status.detach(), *pipes):
            os.close(descriptor)
        run_in_fork(lambda: _init(handlers, taken, network=request.network), taken.fileno())
    taken.close()
    while True:
        deadline = None if request.kill_after_sec is None else time.monotonic() + request.kill_after_sec
        if request.network:
            proxy = f"http://127.0.0.1:{_listen(status)}"
            request = msgspec.structs.replace(request, environment=request.environment | dict.fromkeys(PROXIES, proxy))
        with suppress(BrokenPipeError, ConnectionResetError):  # process 1 has ended, and its report says why
            socket.send_fds(orders, [msgspec.json.encode(request)], pipes)
        for descriptor in pipes:
            os.close(descriptor)
        ended = _watch(first, orders, status, deadline)
        if not ended.again:
            return ended
        status.send(msgspec.json.encode(ended))
        words, pipes, _, _ = socket.recv_fds(status, REQUEST_BYTES_MAX, DESCRIPTORS)
        if not words:  # the worker needs the cell no more
            os._exit(0)
        request = msgspec.json.decode(words, type=Request)


def _listen(status: socket.socket) -> int:
    """Listen on the loopback inside, and pass the socket to the worker; it stays in this network."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port: int = listener.getsockname()[1]
        socket.send_fds(status, [msgspec.json.encode(Listening(port))], [listener.fileno()])
    return port


def _watch(first: int, orders: socket.socket, status: socket.socket, deadline: float | None) -> Ended:
    """Wait until process 1 says that the attempt has ended, or kill the cell; returns how the attempt ended."""
    why: Why = "itself"
    ending = os.pidfd_open(first)
    looking = select.poll()
    for each in (ending, orders.fileno(), status.fileno()):
        looking.register(each, select.POLLIN)
    while True:
        left = WAIT_SEC_MAX if deadline is None else min(max(deadline - time.monotonic(), 0) + 0.001, WAIT_SEC_MAX)
        ready = {descriptor for descriptor, _ in looking.poll(left * 1_000)}
        if ending in ready:
            code = os.waitpid(first, 0)[1]
            words = _heard(orders)
            report = msgspec.json.decode(words, type=Ended) if words else ended_by(code)
            return msgspec.structs.replace(report, again=False, why=report.why if why == "itself" else why)
        if orders.fileno() in ready:
            words = _heard(orders, socket.MSG_PEEK)
            if words and why == "itself" and (report := msgspec.json.decode(words, type=Ended)).again:
                os.close(ending)
                orders.recv(REPORT_BYTES_MAX)
                return report
            looking.unregister(orders)  # process 1 is about to end, and everything with it
        elif status.fileno() in ready:  # the worker asks to kill it, or has ended
            looking.unregister(status)
            status.recv(REPORT_BYTES_MAX)
            why = "asked" if why == "itself" else why
        elif deadline is not None and time.monotonic() >= deadline:
            why, deadline = "deadline" if why == "itself" else why, None
        else:
            continue
        if why != "itself":
            with suppress(ProcessLookupError):
                os.kill(first, signal.SIGKILL)


def _heard(orders: socket.socket, flags: int = 0) -> bytes:
    """What process 1 has said; nothing if it has ended without a word."""
    with suppress(OSError):
        return orders.recv(REPORT_BYTES_MAX, flags | socket.MSG_DONTWAIT)
    return b""


def _init(handlers: Sequence[Handler], orders: socket.socket, *, network: bool) -> None:
    """Process 1 of the namespaces: nothing inside can signal or trace it, and everything ends with it."""
    die_with_keeper(orders.fileno())
    os.setsid()
    # A handler may signal this process and lower its limits. Neither may reach the next handler.
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    _restrict(network=network)
    limits = sandbox.limits()
    while True:
        words, pipes, _, _ = socket.recv_fds(orders, REQUEST_BYTES_MAX, DESCRIPTORS)
        if not words:
            return
        request = msgspec.json.decode(words, type=Request)
        pid = os.fork()
        if pid == 0:
            run_in_fork(partial(_handle, request, handlers[request.handler], pipes), orders.fileno())
        for descriptor in pipes:
            os.close(descriptor)
        ended = _wait(pid, request.processes_max)
        if sandbox.limits() != limits:
            ended = msgspec.structs.replace(ended, again=False)
        orders.send(msgspec.json.encode(ended))
        if not ended.again:
            return


def _restrict(*, network: bool) -> None:
    """What holds for process 1 and everything that it forks."""
    sandbox.cover()
    sandbox.keep_rights_back()
    sandbox.no_new_privileges()
    sandbox.no_kernel_keys()
    if network:
        sandbox.only_inner_sockets()


def _handle(request: Request, handler: Handler, pipes: list[int]) -> None:
    sandbox.enter_own()
    sandbox.hide(request.hidden)
    sandbox.give_up_rights()
    run_handler(request, handler, pipes)


def _wait(pid: int, processes_max: int) -> Ended:
    """Reap children until the handler's own process has ended, or there are too many."""
    while True:
        signal.sigtimedwait({signal.SIGCHLD}, LOOK_SEC)
        ended = None
        try:
            while (found := os.waitpid(-1, os.WNOHANG))[0]:
                ended = ended_by(found[1]) if found[0] == pid else ended
        except ChildProcessError:  # every process in here is a child or has one as its parent: none is left
            assert ended is not None
            return msgspec.structs.replace(ended, again=ended.code != UNSAID)
        if ended is not None:
            return ended
        if threads(int(name) for name in os.listdir("/proc") if name.isdigit()) > processes_max:  # noqa: PTH208
            return Ended(why="processes")


def probe(folder: Path) -> sandbox.Isolation:
    """Whether namespaces work on this machine, tried in a short-lived child process."""
    if not sandbox.ON_LINUX:
        return sandbox.Isolation(namespaces=False, why="this system is not Linux")
    told, telling = os.pipe()
    pid = os.fork()
    if pid == 0:
        run_in_fork(lambda: _try(str(folder), telling), telling)
    os.close(telling)
    os.waitpid(pid, 0)
    words = os.read(told, REPORT_BYTES_MAX)
    os.close(told)
    if not words:
        return sandbox.Isolation(namespaces=False, why="the test process ended without a report")
    ended = msgspec.json.decode(words, type=Ended)
    return sandbox.Isolation(namespaces=ended.why == "itself", why=None if ended.why == "itself" else ended.detail)


def _try(folder: str, telling: int) -> None:
    sandbox.enter(network=True)
    sandbox.raise_loopback()
    pid = os.fork()
    if pid == 0:
        run_in_fork(lambda: _try_inside(folder, telling), telling)
    os.waitpid(pid, 0)


def _try_inside(folder: str, telling: int) -> None:
    _restrict(network=True)
    sandbox.enter_own()
    sandbox.hide([sandbox.place(Path(folder))])
    sandbox.give_up_rights()
    os.write(telling, msgspec.json.encode(Ended()))
