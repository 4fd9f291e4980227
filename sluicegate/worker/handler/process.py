"""The worker's side of one handler's process: send the call, answer its messages, and wait until it has exited.

    process = HandlerProcess(zygote, handler_index, call_message, limits)
    process.start()               # asks the zygote or an idle sandbox to fork
    exit_info = process.wait()    # meanwhile handles notes, spending and printed text

`wait` returns only when every process of the attempt has exited, so nothing still runs once the log says that the
attempt has ended. The run time is enforced twice. This module asks the handler to stop at its `max_runtime_sec`. The
monitor process, which the handler cannot influence, kills it `KILL_AFTER_SEC` later.

The exception is a call with `keeps_process` (`worker/kept_processes.py`). Its process *rests* once it has answered, and
`continue_with` gives it another call. Each call has its own run time, so this module does the killing too.
"""

from __future__ import annotations

import os
import queue
import select
import selectors
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from typing import Final

import msgspec

from sluicegate.grants.decision import RUNTIME, EnforcedLimits
from sluicegate.grants.outcomes import Breach
from sluicegate.schemas.errors import BadInput
from sluicegate.worker.handler.budget import Ledger
from sluicegate.worker.handler.call import REASON_BYTES_MAX, BudgetExceeded, CallMessage
from sluicegate.worker.handler.capabilities import NETWORK
from sluicegate.worker.handler.frames import (
    CALL_BYTES_MAX,
    BadFrame,
    FrameSplitter,
    Note,
    Raised,
    Returned,
    Spend,
    SpendResponse,
    decode_message,
    encode_frame,
    get_frame_bytes_max,
)
from sluicegate.worker.handler.messages import receive_message
from sluicegate.worker.handler.monitor_process import (
    PROXY_VARIABLES,
    REPORT_BYTES_MAX,
    WAIT_SEC_MAX,
    AttemptRequest,
    Ended,
    Listening,
    decode_report,
)
from sluicegate.worker.handler.sandbox import HiddenPath
from sluicegate.worker.handler.zygote_process import Zygote
from sluicegate.worker.proxy.proxy import ForwardProxy

KILL_AFTER_SEC: Final = 2.0
"""How long a handler has to end after its `max_runtime_sec` before it is killed."""
EXIT_TIMEOUT_SEC: Final = 0.2
"""How long a handler's process has to end after its result before it is killed."""
PROCESSES_MAX: Final = 512
"""The most processes and threads of one attempt."""
CHUNK_BYTES: Final = 65_536
DRAIN_BYTES_MAX: Final = 1 << 21
"""How much is read after the process has ended: more than a pipe can hold."""


class ExitInfo(msgspec.Struct, frozen=True, kw_only=True):
    """How a handler's process ended. ``frame_error`` describes an invalid message."""

    result: Returned | Raised | None
    ended: Ended
    overran: bool
    frame_error: str | None = None


def spend_from(ledger: Ledger, budget: str, amount: str) -> SpendResponse:
    """Deduct an amount (a decimal string) from a budget; return the response. An amount of 0 only reads it."""
    try:
        value = Decimal(amount)
        remaining = ledger.spend(budget, value) if value else ledger.get_remaining(budget)
    except BudgetExceeded as error:
        return SpendResponse(refused=str(error), exceeded=True)
    except (BadInput, InvalidOperation) as error:
        return SpendResponse(refused=str(error))
    return SpendResponse(remaining=None if remaining is None else f"{remaining:f}")


class HandlerProcess:
    """A handler in its own process. Call `start` once, then `wait` in a thread. The other methods are thread-safe.

    ``handler`` is the handler's index in the zygote, and ``hidden`` are the paths that it must not see. ``on_note``
    receives the handler's progress notes, and ``log`` receives what it prints.
    """

    def __init__(
        self,
        zygote: Zygote,
        handler: int,
        call_message: CallMessage,
        limits: EnforcedLimits,
        *,
        hidden: Sequence[HiddenPath] = (),
        on_note: Callable[[str], None] = lambda _: None,
        log: Callable[[bytes], None] | None = None,
        processes_max: int = PROCESSES_MAX,
    ) -> None:
        self._zygote, self._handler, self._call_message, self._limits = zygote, handler, call_message, limits
        self._hidden, self._on_note, self._log = hidden, on_note, log
        self._processes_max = processes_max
        self.breaches: queue.SimpleQueue[Breach] = queue.SimpleQueue()
        self._ledger = Ledger(limits.budget)
        self._reported_budgets: set[str] = set()
        self._lock = threading.Lock()
        self._proxy: ForwardProxy | None = None
        self._frames = FrameSplitter(get_frame_bytes_max(call_message.output_bytes_max))
        self._outgoing = bytearray()
        self._result: Returned | Raised | None = None
        self._frame_error: str | None = None
        self._overran = self._kill_requested = False
        self._stop_reason: str | None = None
        self._exit_deadline: float | None = None
        self._stop_fd: int | None = None
        self._log_fd: int | None = None
        self._status: socket.socket | None = None
        self.is_closed = False
        """Whether the process has ended, and its pipes are closed."""

    def start(self) -> None:
        """Fork the process. Raises Unavailable or BadInput if it cannot start."""
        isolation = self._zygote.wait_until_ready().isolation
        environment: dict[str, str] = {}
        # Encode the call first, so that an error leaves nothing open.
        self._outgoing += encode_frame(self._call_message, CALL_BYTES_MAX)
        self._outgoing_max = len(self._outgoing) + CHUNK_BYTES
        if self._limits.network is not None:
            self._proxy = ForwardProxy(self._limits.network, self._on_proxy_refusal)
            if not isolation.namespaces:
                self._proxy.start()
                environment |= dict.fromkeys(PROXY_VARIABLES, str(self._proxy.url))
        runtime = None if self._call_message.keeps_process else self._limits.runtime_sec_max
        request = AttemptRequest(
            handler=self._handler,
            namespaces=isolation.namespaces,
            network=self._limits.network is not None,
            hidden=tuple(self._hidden),
            environment=environment,
            processes_max=self._processes_max,
            kill_after_sec=None if runtime is None else runtime + KILL_AFTER_SEC,
        )
        self._spawn(request)

    def _spawn(self, request: AttemptRequest) -> None:
        self._read_fd, to_worker_fd = os.pipe()
        from_worker_fd, self._write_fd = os.pipe()
        stop_read, stop_write = os.pipe()
        if self._log is None:
            log_write = os.open(os.devnull, os.O_WRONLY)
        else:
            self._log_fd, log_write = os.pipe()
        with self._lock:
            self._stop_fd = stop_write
        child_fds = [to_worker_fd, from_worker_fd, stop_read, log_write]
        self.started_at = time.monotonic()
        try:
            status = self._zygote.fork(request, child_fds)
        except BaseException:
            self._close()
            raise
        finally:
            for descriptor in child_fds:
                os.close(descriptor)
        for worker_fd in (self._read_fd, self._write_fd, self._log_fd):
            if worker_fd is not None:
                os.set_blocking(worker_fd, False)
        with self._lock:
            self._status = status
            self._forward_stop_and_kill()

    @property
    def _is_kept(self) -> bool:
        return self._call_message.keeps_process and self._stop_reason is None and not self._kill_requested

    @property
    def is_resting(self) -> bool:
        """Whether the process has answered its last call, still runs, and can take another call."""
        if self._result is None or not self._is_kept or self._status is None:
            return False
        poller = select.poll()
        poller.register(self._status, select.POLLIN)
        return not poller.poll(0)  # the monitor process reports only the end

    def continue_with(self, call_message: CallMessage, limits: EnforcedLimits, on_note: Callable[[str], None]) -> None:
        """Give a resting process its next call. Then `wait` as after `start`."""
        self._outgoing += encode_frame(call_message, CALL_BYTES_MAX)
        self._outgoing_max = len(self._outgoing) + CHUNK_BYTES
        self._call_message, self._limits, self._on_note = call_message, limits, on_note
        self._ledger, self._reported_budgets, self._result = Ledger(limits.budget), set(), None
        self._frames.bytes_max = get_frame_bytes_max(call_message.output_bytes_max)
        self.started_at = time.monotonic()

    def end(self) -> None:
        """Kill a resting process, and wait until it has exited."""
        self.kill()
        self.wait()

    def request_stop(self, reason: str) -> None:
        """Ask the handler to stop, also if it has not started yet. Only the first reason is kept."""
        with self._lock:
            self._stop_reason = self._stop_reason or reason
            self._forward_stop_and_kill()

    def kill(self) -> None:
        """Kill all processes of the attempt now, or as soon as the handler has started."""
        with self._lock:
            self._kill_requested = True
            self._forward_stop_and_kill()

    def _forward_stop_and_kill(self) -> None:
        """Pass on a requested stop or kill, if the connection for it exists yet. The caller holds the lock."""
        if self._stop_fd is not None and self._stop_reason is not None:
            with suppress(OSError):
                os.write(self._stop_fd, self._stop_reason.encode(errors="replace")[:REASON_BYTES_MAX])
            os.close(self._stop_fd)  # every process of the handler notices that it is closed
            self._stop_fd = None
        if self._status is not None and self._kill_requested:
            with suppress(OSError):
                self._status.send(b"kill")

    def _on_proxy_refusal(self, detail: str) -> None:
        self.breaches.put(Breach(NETWORK, detail, prevented=True))

    def wait(self) -> ExitInfo:
        """Serve the process until it has ended or rests. On any error it is killed, and everything is closed."""
        try:
            return self._serve()
        except BaseException:
            self.kill()
            self._close()
            raise

    def _serve(self) -> ExitInfo:
        ended: Ended | None = None
        runtime = self._limits.runtime_sec_max
        deadline = None if runtime is None else self.started_at + runtime
        status = self._status
        assert status is not None
        with selectors.DefaultSelector() as selector:
            selector.register(status, selectors.EVENT_READ)
            selector.register(self._read_fd, selectors.EVENT_READ)
            if self._log_fd is not None:
                selector.register(self._log_fd, selectors.EVENT_READ)
            while ended is None:
                if self._result is not None and self._is_kept:
                    return ExitInfo(result=self._result, ended=Ended(reason="itself"), overran=False)
                self._flush_outgoing(selector)
                due_times = [due_at for due_at in (deadline, self._exit_deadline) if due_at is not None]
                wake_at = min(due_times, default=float("inf"))
                timeout_sec = min(max(wake_at - time.monotonic(), 0), WAIT_SEC_MAX)
                ready = {key.fd for key, _ in selector.select(timeout_sec)}
                if self._exit_deadline is not None and time.monotonic() >= self._exit_deadline:
                    self._exit_deadline = None
                    self.kill()
                if deadline is not None and time.monotonic() >= deadline:
                    deadline = None
                    self._on_deadline(runtime)
                if self._read_fd in ready and not self._read_messages():
                    selector.unregister(self._read_fd)
                if self._log_fd in ready and not self._copy_log():
                    selector.unregister(self._log_fd)
                if status.fileno() in ready:
                    ended = self._receive_report(status)
        # Read what is left, but not forever: another process may still hold the pipes.
        self._drain(self._read_messages)
        if self._log_fd is not None:
            self._drain(self._copy_log)
        self._close(reuse_sandbox=ended.is_reusable)
        # The monitor process started its clock later, so if it killed at its deadline, the limit was exceeded.
        overran = self._overran or ended.reason == "deadline"
        return ExitInfo(result=self._result, ended=ended, overran=overran, frame_error=self._frame_error)

    def _drain(self, read_chunk: Callable[[], bool]) -> None:
        for _ in range(DRAIN_BYTES_MAX // CHUNK_BYTES):
            if not read_chunk():
                return

    def _on_deadline(self, runtime: float | None) -> None:
        if self._result is None:
            self._overran = True
            self.request_stop(f"`{RUNTIME}` of {runtime:g} s is over")
            if self._call_message.keeps_process:
                self._exit_deadline = time.monotonic() + KILL_AFTER_SEC

    def _receive_report(self, status: socket.socket) -> Ended | None:
        """Receive a report from the monitor process. Return None if the handler still runs."""
        try:
            try:
                data, descriptors = receive_message(status, REPORT_BYTES_MAX, 1)
            except ConnectionResetError:  # the monitor exited without reading our last message; its report follows
                data, descriptors = receive_message(status, REPORT_BYTES_MAX, 1)
            if not data:
                return Ended(reason="sandbox", detail="the process that supervises it was killed")
            report: Listening | Ended = decode_report(data)
        except (OSError, msgspec.MsgspecError) as error:
            return Ended(reason="sandbox", detail=f"the process that supervises it sent an invalid message: {error}")
        if not isinstance(report, Listening):
            return report
        listener = socket.socket(fileno=descriptors[0])
        if self._proxy is None:
            listener.close()
        else:
            self._proxy.start(listener)
        return None

    def _read_messages(self) -> bool:
        """Read messages of the process; returns False if none is available or the pipe is closed."""
        try:
            data = os.read(self._read_fd, CHUNK_BYTES)
        except BlockingIOError:
            return False
        if not data or self._frame_error is not None:
            return False
        try:
            for frame in self._frames.feed(data):
                self._handle_frame(frame)
        except BadFrame as error:
            self._frame_error = str(error)
            self.kill()
        return True

    def _handle_frame(self, frame: bytes) -> None:
        if self._result is not None:  # only the first result counts; processes that still run are killed shortly
            return
        message = decode_message(frame)
        if isinstance(message, Note):
            self._on_note(message.text)
        elif isinstance(message, Spend):
            self._outgoing += encode_frame(self._spend(message))
            if len(self._outgoing) > self._outgoing_max:
                raise BadFrame("it sends requests but does not read the answers")
        else:
            self._result = message
            self._exit_deadline = None if self._is_kept else time.monotonic() + EXIT_TIMEOUT_SEC

    def _spend(self, request: Spend) -> SpendResponse:
        response = spend_from(self._ledger, request.budget, request.amount)
        if response.exceeded and request.budget not in self._reported_budgets:
            self._reported_budgets.add(request.budget)
            self.breaches.put(Breach(request.budget, str(response.refused), prevented=True))
        return response

    def _flush_outgoing(self, selector: selectors.BaseSelector) -> None:
        """Write queued bytes to the handler without blocking. If the pipe is full, let ``selector`` wait for room."""
        try:
            while self._outgoing:
                del self._outgoing[: os.write(self._write_fd, self._outgoing[:CHUNK_BYTES])]
        except BlockingIOError:
            if self._write_fd not in selector.get_map():
                selector.register(self._write_fd, selectors.EVENT_WRITE)
            return
        except BrokenPipeError:  # it has ended, or does not read any more
            self._outgoing.clear()
        if self._write_fd in selector.get_map():
            selector.unregister(self._write_fd)

    def _copy_log(self) -> bool:
        """Copy one chunk of what the handler has printed to the log. Return whether there was any."""
        assert self._log_fd is not None
        assert self._log is not None
        try:
            data = os.read(self._log_fd, CHUNK_BYTES)
        except BlockingIOError:
            return False
        if data:
            with suppress(OSError):  # a full disk must not block the handler
                self._log(data)
        return bool(data)

    def _close(self, *, reuse_sandbox: bool = False) -> None:
        with self._lock:
            if reuse_sandbox and self._status is not None and not self._kill_requested:
                self._zygote.release_sandbox(self._status, network=self._limits.network is not None)
                self._status = None
            proxy, self._proxy = self._proxy, None
            for descriptor in (self._read_fd, self._write_fd, self._stop_fd, self._log_fd):
                if descriptor is not None:
                    os.close(descriptor)
            if self._status is not None:
                self._status.close()
            self._stop_fd = self._status = None
            self.is_closed = True
        if proxy is not None:
            proxy.stop()
