"""Run a worker's attempts one after another in a reusable sandbox of Linux namespaces.

    zygote ── monitor process ── init (process 1 of the namespaces) ── handler ── its children

The namespaces keep a handler away from the worker's keys, from other processes and, if the grant has a
`network_allowlist`, from the network. Creating the namespaces and three processes takes longer than a short handler
runs. So after an attempt has ended normally, its sandbox takes the next attempt, and only the handler is forked again.

The next handler sees nothing of the previous one. No process is left, which process 1 can tell because it inherits
every orphan. Memory, open files, IPC objects, hidden paths and rights are separate for each attempt. If a process is
left, or the attempt was killed, process 1 exits, and the kernel then kills everything in the sandbox.

The monitor process reads input only from the worker and from process 1, so a handler cannot delay its own kill. Each
process dies with its parent, and the zygote exits with the worker.

A handler's process never serves two jobs. That would be faster, but one job's payload and credentials would still be in
memory during the next job.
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

from sluicegate.worker.handler import sandbox
from sluicegate.worker.handler.call import Handler
from sluicegate.worker.handler.monitor_process import (
    EXIT_UNREPORTED,
    PROXY_VARIABLES,
    REPORT_BYTES_MAX,
    REQUEST_BYTES_MAX,
    REQUEST_FDS_MAX,
    WAIT_SEC_MAX,
    AttemptRequest,
    Ended,
    EndReason,
    Listening,
    count_threads,
    decode_wait_status,
    die_with_monitor,
    run_handler,
    run_in_fork,
)

COUNT_INTERVAL_SEC: Final = 0.1
"""How often process 1 counts the processes of a running attempt."""


def supervise_sandbox(
    request: AttemptRequest, handlers: Sequence[Handler], status: socket.socket, pipes: list[int]
) -> Ended:
    """Run as the monitor process: serve attempts until the sandbox cannot be reused, and return how the last ended.

    ``status`` is the connection to the worker. After each attempt the worker receives a report and may send the next
    request.
    """
    sandbox.die_with_parent()
    sandbox.set_dumpable(True)  # otherwise it cannot write files in /proc/self, such as uid_map
    sandbox.enter_namespaces(network=request.network)
    if request.network:
        sandbox.bring_up_loopback()
    sandbox.set_dumpable(False)
    init_socket, init_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    init_pid = os.fork()
    if init_pid == 0:
        for descriptor in (init_socket.detach(), status.detach(), *pipes):
            os.close(descriptor)
        run_in_fork(lambda: _run_init(handlers, init_end, network=request.network), init_end.fileno())
    init_end.close()
    while True:
        deadline = None if request.kill_after_sec is None else time.monotonic() + request.kill_after_sec
        if request.network:
            proxy = f"http://127.0.0.1:{_listen(status)}"
            request = msgspec.structs.replace(
                request, environment=request.environment | dict.fromkeys(PROXY_VARIABLES, proxy)
            )
        with suppress(BrokenPipeError, ConnectionResetError):  # process 1 has ended, and its report says why
            socket.send_fds(init_socket, [msgspec.json.encode(request)], pipes)
        for descriptor in pipes:
            os.close(descriptor)
        ended = _wait_or_kill(init_pid, init_socket, status, deadline)
        if not ended.is_reusable:
            return ended
        status.send(msgspec.json.encode(ended))
        data, pipes, _, _ = socket.recv_fds(status, REQUEST_BYTES_MAX, REQUEST_FDS_MAX)
        if not data:  # the worker no longer needs the sandbox
            os._exit(0)
        request = msgspec.json.decode(data, type=AttemptRequest)


def _listen(status: socket.socket) -> int:
    """Open the listening socket for the attempt's proxy, send it to the worker, and return its port.

    The socket stays in this network namespace, so the handler can connect to it although the worker serves it.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port: int = listener.getsockname()[1]
        socket.send_fds(status, [msgspec.json.encode(Listening(port))], [listener.fileno()])
    return port


def _wait_or_kill(init_pid: int, init_socket: socket.socket, status: socket.socket, deadline: float | None) -> Ended:
    """Wait until process 1 reports the end of the attempt, or kill the sandbox. Return how the attempt ended."""
    reason: EndReason = "itself"
    pid_fd = os.pidfd_open(init_pid)
    poller = select.poll()
    for watched_fd in (pid_fd, init_socket.fileno(), status.fileno()):
        poller.register(watched_fd, select.POLLIN)
    while True:
        timeout_sec = WAIT_SEC_MAX
        if deadline is not None:
            timeout_sec = min(max(deadline - time.monotonic(), 0) + 0.001, WAIT_SEC_MAX)
        ready = {descriptor for descriptor, _ in poller.poll(timeout_sec * 1_000)}
        if pid_fd in ready:  # process 1 has exited
            wait_status = os.waitpid(init_pid, 0)[1]
            data = _receive_report(init_socket)
            report = msgspec.json.decode(data, type=Ended) if data else decode_wait_status(wait_status)
            return msgspec.structs.replace(
                report, is_reusable=False, reason=report.reason if reason == "itself" else reason
            )
        if init_socket.fileno() in ready:
            # Only peek: if the sandbox is not reusable, the branch above reads the report once process 1 has exited.
            data = _receive_report(init_socket, socket.MSG_PEEK)
            if data and reason == "itself":
                report = msgspec.json.decode(data, type=Ended)
                if report.is_reusable:
                    os.close(pid_fd)
                    init_socket.recv(REPORT_BYTES_MAX)
                    return report
            poller.unregister(init_socket)  # process 1 is about to end, and everything with it
        elif status.fileno() in ready:  # the worker asks to kill it, or has ended
            poller.unregister(status)
            status.recv(REPORT_BYTES_MAX)
            reason = "asked" if reason == "itself" else reason
        elif deadline is not None and time.monotonic() >= deadline:
            reason = "deadline" if reason == "itself" else reason
            deadline = None
        else:
            continue
        if reason != "itself":
            with suppress(ProcessLookupError):
                os.kill(init_pid, signal.SIGKILL)


def _receive_report(init_socket: socket.socket, flags: int = 0) -> bytes:
    """Receive a report from process 1 without blocking. Return no bytes if there is none."""
    with suppress(OSError):
        return init_socket.recv(REPORT_BYTES_MAX, flags | socket.MSG_DONTWAIT)
    return b""


def _run_init(handlers: Sequence[Handler], init_socket: socket.socket, *, network: bool) -> None:
    """Run as process 1 of the namespaces: nothing inside can signal or trace it, and everything ends with it."""
    die_with_monitor(init_socket.fileno())
    os.setsid()
    # A handler may signal this process and lower its limits. Neither may affect the next handler.
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    _restrict(network=network)
    limits = sandbox.get_rlimits()
    while True:
        data, pipes, _, _ = socket.recv_fds(init_socket, REQUEST_BYTES_MAX, REQUEST_FDS_MAX)
        if not data:
            return
        request = msgspec.json.decode(data, type=AttemptRequest)
        pid = os.fork()
        if pid == 0:
            run_in_fork(partial(_restrict_and_run, request, handlers[request.handler], pipes), init_socket.fileno())
        for descriptor in pipes:
            os.close(descriptor)
        ended = _reap_children(pid, request.processes_max)
        if sandbox.get_rlimits() != limits:
            ended = msgspec.structs.replace(ended, is_reusable=False)
        init_socket.send(msgspec.json.encode(ended))
        if not ended.is_reusable:
            return


def _restrict(*, network: bool) -> None:
    """Apply the restrictions that hold for process 1 and everything that it forks."""
    sandbox.mask_proc_and_sys()
    sandbox.drop_capabilities()
    sandbox.forbid_new_privileges()
    sandbox.forbid_kernel_keys()
    if network:
        sandbox.forbid_unconfined_sockets()


def _restrict_and_run(request: AttemptRequest, handler: Handler, pipes: list[int]) -> None:
    sandbox.enter_attempt_namespaces()
    sandbox.hide_paths(request.hidden)
    sandbox.clear_capabilities()
    run_handler(request, handler, pipes)


def _reap_children(pid: int, processes_max: int) -> Ended:
    """Reap children until the handler's own process has ended, or there are too many."""
    while True:
        signal.sigtimedwait({signal.SIGCHLD}, COUNT_INTERVAL_SEC)
        ended = None
        try:
            while True:
                reaped_pid, wait_status = os.waitpid(-1, os.WNOHANG)
                if not reaped_pid:
                    break
                if reaped_pid == pid:
                    ended = decode_wait_status(wait_status)
        except ChildProcessError:  # all other processes in the sandbox descend from this one, so none is left
            assert ended is not None
            return msgspec.structs.replace(ended, is_reusable=ended.code != EXIT_UNREPORTED)
        if ended is not None:
            return ended
        if count_threads(int(name) for name in os.listdir("/proc") if name.isdigit()) > processes_max:  # noqa: PTH208
            return Ended(reason="processes")


def probe_namespaces(folder: Path) -> sandbox.Isolation:
    """Test in a short-lived child process whether namespaces work on this machine."""
    if not sandbox.ON_LINUX:
        return sandbox.Isolation(namespaces=False, why="this system is not Linux")
    report_read, report_fd = os.pipe()
    pid = os.fork()
    if pid == 0:
        run_in_fork(lambda: _probe_outer(str(folder), report_fd), report_fd)
    os.close(report_fd)
    os.waitpid(pid, 0)
    data = os.read(report_read, REPORT_BYTES_MAX)
    os.close(report_read)
    if not data:
        return sandbox.Isolation(namespaces=False, why="the test process ended without a report")
    ended = msgspec.json.decode(data, type=Ended)
    if ended.reason == "itself":
        return sandbox.Isolation(namespaces=True)
    return sandbox.Isolation(namespaces=False, why=ended.detail)


def _probe_outer(folder: str, report_fd: int) -> None:
    """Take the steps of a monitor process, and fork for the remaining steps."""
    sandbox.enter_namespaces(network=True)
    sandbox.bring_up_loopback()
    pid = os.fork()
    if pid == 0:
        run_in_fork(lambda: _probe_inner(folder, report_fd), report_fd)
    os.waitpid(pid, 0)


def _probe_inner(folder: str, report_fd: int) -> None:
    """Take the steps of process 1 and of a handler's process, and report success."""
    _restrict(network=True)
    sandbox.enter_attempt_namespaces()
    sandbox.hide_paths([sandbox.record_hidden_path(Path(folder))])
    sandbox.clear_capabilities()
    os.write(report_fd, msgspec.json.encode(Ended()))
