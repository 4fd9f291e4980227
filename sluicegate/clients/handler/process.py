"""One attempt's process, as the worker sees it: its messages, its spending, its run time and its end.

`wait` returns only when every process of the attempt has ended, so nothing runs on after the log says that it ended.
The run time is enforced twice: here, the handler is asked to stop at its `max_runtime_sec`; the keeper, which the
handler cannot influence, kills it ``KILL_AFTER_SEC`` later.
"""

from __future__ import annotations

import os
import queue
import selectors
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from typing import Final

import msgspec

from sluicegate.clients.handler.budget import Ledger
from sluicegate.clients.handler.call import REASON_BYTES_MAX, BudgetExceeded, Given
from sluicegate.clients.handler.capabilities import NETWORK, RUNTIME
from sluicegate.clients.handler.frames import (
    CALL_BYTES_MAX,
    BadFrame,
    Frames,
    Note,
    Raised,
    Returned,
    Spend,
    Spent,
    frame_of,
    said,
)
from sluicegate.clients.handler.judging import Terms
from sluicegate.clients.handler.keeper import (
    PROXIES,
    REPORT_BYTES_MAX,
    WAIT_SEC_MAX,
    Ended,
    Listening,
    Request,
    report_of,
)
from sluicegate.clients.handler.messages import receive_message
from sluicegate.clients.handler.sandbox import Place
from sluicegate.clients.handler.zygote_process import Zygote
from sluicegate.clients.proxy.proxy import ForwardProxy
from sluicegate.schemas.errors import BadInput

KILL_AFTER_SEC: Final = 2.0
"""How long a handler has to end after its `max_runtime_sec` before it is killed."""
LEAVING_SEC_MAX: Final = 0.2
"""How long a handler's process has to end after its result before it is killed."""
PROCESSES_MAX: Final = 512
"""The most processes and threads of one attempt."""
CHUNK_BYTES: Final = 65_536
REST_BYTES_MAX: Final = 1 << 21
"""How much is read after the process has ended: more than a pipe can hold."""


class Breach(msgspec.Struct, frozen=True):
    """A constraint that the handler violated, or tried to (``prevented``)."""

    constraint: str
    detail: str
    prevented: bool


class Ending(msgspec.Struct, frozen=True, kw_only=True):
    """How a handler's process ended. ``broken`` describes an invalid message."""

    said: Returned | Raised | None
    ended: Ended
    overran: bool
    broken: str | None = None


def spend_from(ledger: Ledger, budget: str, amount: str) -> Spent:
    """Take an amount, in decimal digits, from a budget; the answer to the handler. An amount of 0 asks what is left."""
    try:
        wanted = Decimal(amount)
        left = ledger.spend(budget, wanted) if wanted else ledger.left(budget)
    except BudgetExceeded as error:
        return Spent(refused=str(error), exceeded=True)
    except (BadInput, InvalidOperation) as error:
        return Spent(refused=str(error))
    return Spent(left=None if left is None else f"{left:f}")


class HandlerProcess:
    """A handler in its own process. Call `start` once, then `wait` in a thread; the rest is thread-safe.

    ``hidden`` are paths it must not see, ``note`` gets its progress notes, ``log`` what it prints.
    """

    def __init__(
        self,
        zygote: Zygote,
        handler: int,
        given: Given,
        terms: Terms,
        *,
        hidden: Sequence[Place] = (),
        note: Callable[[str], None] = lambda _: None,
        log: Callable[[bytes], None] | None = None,
        processes_max: int = PROCESSES_MAX,
    ) -> None:
        self._zygote, self._handler, self._given, self._terms = zygote, handler, given, terms
        self._hidden, self._note, self._log = hidden, note, log
        self._processes_max = processes_max
        self.breaches: queue.SimpleQueue[Breach] = queue.SimpleQueue()
        self._ledger = Ledger(terms.budget)
        self._told: set[str] = set()
        self._lock = threading.Lock()
        self._proxy: ForwardProxy | None = None
        self._frames = Frames()
        self._outgoing = bytearray()
        self._said: Returned | Raised | None = None
        self._broken: str | None = None
        self._overran = self._killing = False
        self._asked: str | None = None
        self._leave_by: float | None = None
        self._bell: int | None = None
        self._printed: int | None = None
        self._status: socket.socket | None = None

    def start(self) -> None:
        """Fork the process. Raises Unavailable or BadInput if it cannot start."""
        isolation = self._zygote.ready().isolation
        environment: dict[str, str] = {}
        self._outgoing += frame_of(self._given, CALL_BYTES_MAX)  # first, so that an error leaves nothing open
        self._outgoing_max = len(self._outgoing) + CHUNK_BYTES
        if self._terms.network is not None:
            self._proxy = ForwardProxy(self._terms.network, self._refused)
            if not isolation.namespaces:
                self._proxy.start()
                environment |= dict.fromkeys(PROXIES, str(self._proxy.url))
        runtime = self._terms.runtime_sec_max
        request = Request(
            handler=self._handler,
            namespaces=isolation.namespaces,
            network=self._terms.network is not None,
            hidden=tuple(self._hidden),
            environment=environment,
            processes_max=self._processes_max,
            kill_after_sec=None if runtime is None else runtime + KILL_AFTER_SEC,
        )
        self._open(request)

    def _open(self, request: Request) -> None:
        self._up, up = os.pipe()
        down, self._down = os.pipe()
        bell, ringing = os.pipe()
        if self._log is None:
            printed = os.open(os.devnull, os.O_WRONLY)
        else:
            self._printed, printed = os.pipe()
        with self._lock:
            self._bell = ringing
        theirs = [up, down, bell, printed]
        self.started_at = time.monotonic()
        try:
            status = self._zygote.fork(request, theirs)
        except BaseException:
            self._close()
            raise
        finally:
            for descriptor in theirs:
                os.close(descriptor)
        for ours_to_use in (self._up, self._down, self._printed):
            if ours_to_use is not None:
                os.set_blocking(ours_to_use, False)
        with self._lock:
            self._status = status
            self._pass_on()

    def ask(self, reason: str) -> None:
        """Ask the handler to stop, also if it has not started yet. Only the first reason is kept."""
        with self._lock:
            self._asked = self._asked or reason
            self._pass_on()

    def kill(self) -> None:
        """Kill all its processes now, or as soon as it has started."""
        with self._lock:
            self._killing = True
            self._pass_on()

    def _pass_on(self) -> None:
        if self._bell is not None and self._asked is not None:
            with suppress(OSError):
                os.write(self._bell, self._asked.encode(errors="replace")[:REASON_BYTES_MAX])
            os.close(self._bell)  # every process of the handler notices that it is closed
            self._bell = None
        if self._status is not None and self._killing:
            with suppress(OSError):
                self._status.send(b"kill")

    def _refused(self, detail: str) -> None:
        self.breaches.put(Breach(NETWORK, detail, prevented=True))

    def wait(self) -> Ending:
        """Serve the process until it has ended. On any error it is killed, and everything is closed."""
        try:
            return self._serve()
        except BaseException:
            self.kill()
            self._close()
            raise

    def _serve(self) -> Ending:
        ended: Ended | None = None
        runtime = self._terms.runtime_sec_max
        deadline = None if runtime is None else self.started_at + runtime
        status = self._status
        assert status is not None
        with selectors.DefaultSelector() as looking:
            looking.register(status, selectors.EVENT_READ)
            looking.register(self._up, selectors.EVENT_READ)
            if self._printed is not None:
                looking.register(self._printed, selectors.EVENT_READ)
            while ended is None:
                self._send(looking)
                until = min((at for at in (deadline, self._leave_by) if at is not None), default=float("inf"))
                ready = {key.fd for key, _ in looking.select(min(max(until - time.monotonic(), 0), WAIT_SEC_MAX))}
                if self._leave_by is not None and time.monotonic() >= self._leave_by:
                    self._leave_by = None
                    self.kill()
                if deadline is not None and time.monotonic() >= deadline:
                    deadline = None
                    self._overrun(runtime)
                if self._up in ready and not self._hear():
                    looking.unregister(self._up)
                if self._printed in ready and not self._copy():
                    looking.unregister(self._printed)
                if status.fileno() in ready:
                    ended = self._report(status)
        # Read what is left, but not for ever: another process may still hold the pipes.
        self._rest(self._hear)
        if self._printed is not None:
            self._rest(self._copy)
        self._close(again=ended.again)
        # The keeper started its clock later, so what it killed for its run time has overrun here, too.
        overran = self._overran or ended.why == "deadline"
        return Ending(said=self._said, ended=ended, overran=overran, broken=self._broken)

    def _rest(self, take: Callable[[], bool]) -> None:
        for _ in range(REST_BYTES_MAX // CHUNK_BYTES):
            if not take():
                return

    def _overrun(self, runtime: float | None) -> None:
        if self._said is None:
            self._overran = True
            self.ask(f"`{RUNTIME}` of {runtime:g} s is over")

    def _report(self, status: socket.socket) -> Ended | None:
        """The keeper's report; None if the process still runs."""
        try:
            try:
                words, descriptors = receive_message(status, REPORT_BYTES_MAX, 1)
            except ConnectionResetError:  # it ended before it read our last message; its report still comes
                words, descriptors = receive_message(status, REPORT_BYTES_MAX, 1)
            report = (
                report_of(words) if words else Ended(why="sandbox", detail="the process that supervises it was killed")
            )
        except (OSError, msgspec.MsgspecError) as error:
            return Ended(why="sandbox", detail=f"the process that supervises it sent an invalid message: {error}")
        if not isinstance(report, Listening):
            return report
        listener = socket.socket(fileno=descriptors[0])
        if self._proxy is None:
            listener.close()
        else:
            self._proxy.start(listener)
        return None

    def _hear(self) -> bool:
        """Read messages of the process; returns False if there are none at the moment, or none any more."""
        try:
            data = os.read(self._up, CHUNK_BYTES)
        except BlockingIOError:
            return False
        if not data or self._broken is not None:
            return False
        try:
            for frame in self._frames.take(data):
                self._take(frame)
        except BadFrame as error:
            self._broken = str(error)
            self.kill()
        return True

    def _take(self, frame: bytes) -> None:
        if self._said is not None:  # only the first result counts; the rest is being killed
            return
        word = said(frame)
        if isinstance(word, Note):
            self._note(word.text)
        elif isinstance(word, Spend):
            self._outgoing += frame_of(self._spend(word))
            if len(self._outgoing) > self._outgoing_max:
                raise BadFrame("it sends requests but does not read the answers")
        else:
            self._said = word
            self._leave_by = time.monotonic() + LEAVING_SEC_MAX

    def _spend(self, asked: Spend) -> Spent:
        answer = spend_from(self._ledger, asked.budget, asked.amount)
        if answer.exceeded and asked.budget not in self._told:
            self._told.add(asked.budget)
            self.breaches.put(Breach(asked.budget, str(answer.refused), prevented=True))
        return answer

    def _send(self, looking: selectors.BaseSelector) -> None:
        try:
            while self._outgoing:
                del self._outgoing[: os.write(self._down, self._outgoing[:CHUNK_BYTES])]
        except BlockingIOError:
            if self._down not in looking.get_map():
                looking.register(self._down, selectors.EVENT_WRITE)
            return
        except BrokenPipeError:  # it has ended, or does not read any more
            self._outgoing.clear()
        if self._down in looking.get_map():
            looking.unregister(self._down)

    def _copy(self) -> bool:
        assert self._printed is not None
        assert self._log is not None
        try:
            data = os.read(self._printed, CHUNK_BYTES)
        except BlockingIOError:
            return False
        if data:
            with suppress(OSError):  # a full disk must not block the handler
                self._log(data)
        return bool(data)

    def _close(self, *, again: bool = False) -> None:
        with self._lock:
            if again and self._status is not None and not self._killing:
                self._zygote.take_back(self._status, network=self._terms.network is not None)
                self._status = None
            proxy, self._proxy = self._proxy, None
            for descriptor in (self._up, self._down, self._bell, self._printed):
                if descriptor is not None:
                    os.close(descriptor)
            if self._status is not None:
                self._status.close()
            self._bell = self._status = None
        if proxy is not None:
            proxy.stop()
