"""The code that runs inside a handler's process: the `Call` that the handler receives, and the pipes to the worker.

`serve_call` is the main function of that process. It exchanges messages like these with the worker:

    worker to handler    CallMessage(job_id=..., payload=...)
    handler to worker    Note("starting")                   from `call.progress("starting")`
    handler to worker    Spend("max_amount_usd", "40")      from `call.budget("max_amount_usd").spend(40)`
    worker to handler    SpendResponse(remaining="60")
    handler to worker    Returned(...) or Raised(...)

A `Call` also works in processes that the handler forks. They share a lock for sending notes and spending, and each of
them can check the pipe that signals a stop request.
"""

from __future__ import annotations

import fcntl
import inspect
import json
import math
import os
import re
import select
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from decimal import Decimal
from typing import Any, Final, Literal, Protocol

import msgspec

from sluicegate.grants.outcomes import LARGE_OUTPUT_BYTES_MAX, OUTPUT_BYTES_MAX, shorten_error
from sluicegate.schemas.errors import BadInput, BadPayload, SluicegateError
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.worker.handler.frames import (
    AMOUNT_CHARS_MAX,
    ERROR_KIND_PATTERN,
    LENGTH_BYTES,
    NAME_CHARS_MAX,
    BadFrame,
    HandlerMessage,
    Note,
    Raised,
    Returned,
    Spend,
    SpendResponse,
    decode_spend_response,
    encode_frame,
    get_frame_bytes_max,
)
from sluicegate.worker.handler.stopping import Stopped, Stopping

READ_BYTES: Final = 65_536
REASON_BYTES_MAX: Final = 2_000
WARM_UP_CALLS: Final = 20
"""How many calls `warm_up` runs. The interpreter specializes a function's bytecode during its first calls."""


class BudgetExceeded(SluicegateError):
    """The grant's limit does not allow this much more. Nothing was deducted: do not go on with the action.

    Example:
        ```python
        try:
            call.budget("max_amount_usd").spend(40)
        except BudgetExceeded:
            refunded_usd = 0
        ```
    """


class Spender(Protocol):
    """Deducts amounts from the budgets of an attempt. An amount is a decimal number in a string."""

    def spend(self, budget: str, amount: str) -> SpendResponse: ...


class Budget:
    """The budget of one constraint, as `Call.budget` returns it. The worker keeps it, so forked processes share it.

    Example:
        ```python
        budget = call.budget("max_amount_usd")
        budget.spend(min(call.payload["amount"], budget.left))
        ```
    """

    def __init__(self, name: str, spender: Spender | None) -> None:
        self.name, self._spender = name, spender

    def _request_spend(self, amount: str) -> str | None:
        response = SpendResponse() if self._spender is None else self._spender.spend(self.name, amount)
        if response.refused is not None:
            if response.exceeded:
                raise BudgetExceeded(response.refused)
            raise BadInput(response.refused)
        return response.remaining

    @property
    def left(self) -> float:
        """What is left, in the constraint's unit; infinity if the grant has no such limit."""
        remaining = self._request_spend("0")
        if remaining is None:
            return math.inf
        return int(remaining) if remaining.isdigit() else float(remaining)

    def spend(self, amount: float | Decimal) -> None:
        """Deduct an amount. Call this before the action that costs it.

        Args:
            amount: How much, in the constraint's unit.

        Raises:
            BudgetExceeded: Too little is left. Nothing was deducted.
            BadInput: The amount is invalid, or the handler was not registered with this constraint in `spends` or
                `limits`.
        """
        if isinstance(amount, bool) or not isinstance(amount, int | float | Decimal):
            raise BadInput(f"an amount must be a number, not `{type(amount).__name__}`")
        is_huge_integer = isinstance(amount, int) and amount.bit_length() > AMOUNT_CHARS_MAX
        digits = "" if is_huge_integer else str(amount)
        if not 0 < len(digits) <= AMOUNT_CHARS_MAX:
            raise BadInput(f"an amount can have at most {AMOUNT_CHARS_MAX} digits")
        self._request_spend(digits)  # `str` gives a float's shortest form, so 0.1 arrives as exactly one tenth


class Call(msgspec.Struct, frozen=True, kw_only=True):
    """The job that a handler runs, or that a lookup or a scanner is asked about.

    Attributes:
        job_id: The job's id; use it as the idempotency key in other systems.
        topic: The kind of action, such as `job.deploy.web`.
        payload: The JSON that the agent submitted, perhaps edited by a reviewer.
        constraints: The limits of the grant, by name.
        attempt: Which start of the job this is, from 1; 0 for a lookup or a scanner.
        agent_id: The agent that asked for it.
        on_behalf_of: The user for whom the agent acts.
        user_source: Who has named that user: the `agent` itself, a `token` or a `front_end`.
        tool_hash: The hash of the MCP tool's definition that the policy has recorded, if any.
        keeps_process: Whether the conversation's next job will run in this process too; see `Worker.handles`.
        has_lost_state: Whether the conversation's earlier jobs ran in a kept process that has ended since.
        output_bytes_max: How much JSON the worker can take from the handler. A constraint may allow less.
        progress: Call it with a note at any time, to show people how far the job is.
        stopping: Whether the handler should stop. A handler that runs long should check it regularly.
        credentials: The credentials that the worker chose for the grant's constraints.
        facts: The looked-up facts on which the job was granted, by name. A fact is None if its lookup has failed.
        texts: For a scanner: the texts to scan, by their path.
        earlier_jobs: For a scanner: the latest jobs of the same conversation, oldest first. Each is a dictionary with
            `job_id`, `topic`, `amount_usd` and `state`, which is `granted` or an outcome such as `succeeded`.
        spender: Keeps the budgets; use `budget`.

    Example:
        ```python
        @worker.handles("job.deploy.*")
        def deploy(call: Call):
            call.progress("starting")
            return {"deployed": call.payload["version"]}
        ```
    """

    job_id: str
    topic: str
    payload: Any
    constraints: dict[str, Any]
    attempt: int
    agent_id: str
    on_behalf_of: str | None = None
    user_source: Literal["agent", "token", "front_end"] = "agent"
    tool_hash: str | None = None
    keeps_process: bool = False
    has_lost_state: bool = False
    output_bytes_max: int = OUTPUT_BYTES_MAX
    progress: Callable[[str], None]
    stopping: Stopping = msgspec.field(default_factory=Stopping)
    credentials: dict[str, str] = {}
    facts: dict[str, Any] = {}
    texts: dict[str, str] = {}
    earlier_jobs: list[dict[str, Any]] = []
    spender: Spender | None = None

    @property
    def is_user_authenticated(self) -> bool:
        """Whether `on_behalf_of` can be trusted. If not, the agent has only claimed that user."""
        return self.user_source != "agent"

    def budget(self, name: str) -> Budget:
        """The budget of a constraint.

        Args:
            name: The constraint, such as `max_amount_usd`.

        Returns:
            The budget; it has no limit if the grant has no such constraint.
        """
        return Budget(name, self.spender)


Handler = Callable[[Call], Any]
"""A function, sync or async, that returns JSON. An exception makes the job fail."""


class PipeStopping(Stopping):
    """A `Stopping` that watches a pipe. It is set in every process of the handler once the worker writes or exits."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor

    def is_set(self) -> bool:
        return self.wait(0.0)

    def wait(self, timeout_sec: float | None = None) -> bool:
        if super().is_set():
            return True
        poller = select.poll()
        poller.register(self._descriptor, select.POLLIN)
        if not poller.poll(None if timeout_sec is None else max(timeout_sec, 0.0) * 1_000):
            return False
        reason = ""
        with suppress(OSError):  # another process of this handler may have read the reason already
            reason = os.read(self._descriptor, REASON_BYTES_MAX).decode(errors="replace")
        self.ask(reason or "asked to stop")
        return True


def _open_anonymous_file() -> int:
    if hasattr(os, "memfd_create"):  # unlike a temporary file, this needs no writable folder
        return os.memfd_create("lock")
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


class Channel:
    """A handler's two pipes: one carries messages to the worker, the other brings the call and the responses."""

    def __init__(self, to_worker_fd: int, from_worker_fd: int) -> None:
        self._write_fd, self._read_fd = to_worker_fd, from_worker_fd
        self._thread_lock = threading.Lock()
        self._lock_fd = _open_anonymous_file()

    def close(self) -> None:
        """Close the lock file; the pipes stay open."""
        os.close(self._lock_fd)

    def reset_after_fork(self) -> None:
        """Replace the thread lock. Call this in each process that the handler forks."""
        self._thread_lock = threading.Lock()  # a thread of the parent process may hold the old one

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Hold a lock across threads and forked processes. The kernel releases it if its holder dies."""
        with self._thread_lock:
            fcntl.lockf(self._lock_fd, fcntl.LOCK_EX)
            try:
                yield
            finally:
                fcntl.lockf(self._lock_fd, fcntl.LOCK_UN)

    def _write(self, frame: bytes) -> None:
        view = memoryview(frame)
        while view:
            view = view[os.write(self._write_fd, view) :]

    def receive(self) -> bytes:
        """Read the next frame from the worker. Raises BadFrame if the worker has ended."""
        # Read exactly one frame: any more would be lost for the other processes of the handler.
        return self._read_exactly(int.from_bytes(self._read_exactly(LENGTH_BYTES), "big"))

    def _read_exactly(self, size: int) -> bytes:
        data = bytearray()
        while len(data) < size:
            chunk = os.read(self._read_fd, min(size - len(data), READ_BYTES))
            if not chunk:
                raise BadFrame("the worker has ended")
            data += chunk
        return bytes(data)

    def send(self, message: HandlerMessage) -> None:
        """Send a message to the worker. Raises BrokenPipeError if it has ended."""
        # `run_call` has checked the size of an output.
        is_output = isinstance(message, Returned)
        frame = encode_frame(message, get_frame_bytes_max(LARGE_OUTPUT_BYTES_MAX if is_output else OUTPUT_BYTES_MAX))
        with self._locked():
            self._write(frame)

    def spend(self, budget: str, amount: str) -> SpendResponse:
        """Ask the worker to deduct from a budget."""
        frame = encode_frame(Spend(budget[:NAME_CHARS_MAX], amount))
        with self._locked():
            self._write(frame)
            return decode_spend_response(self.receive())


class ErrorOutput(msgspec.Struct, frozen=True):
    """A handler returns this if its job has failed, and ``value`` is the JSON that says how."""

    value: Any


def _to_raised(error: BaseException) -> Raised:
    name = type(error).__name__[:NAME_CHARS_MAX]
    kind = name if re.fullmatch(ERROR_KIND_PATTERN, name) else "Exception"
    try:
        message = str(error)
    except Exception:  # noqa: BLE001  # the `__str__` of the handler's exception may itself raise
        message = ""
    return Raised(kind, shorten_error(message), isinstance(error, Stopped))


def run_call(handler: Handler, call: Call, run_coroutine: Callable[[Any], Any] | None = None) -> HandlerMessage:
    """Run a handler and return the message for the worker: `Returned` or `Raised`, whatever the handler does.

    An async handler runs in an event loop of its own, or else by ``run_coroutine``.
    """
    try:
        value = handler(call)
        if inspect.iscoroutine(value):
            import asyncio  # lazy, as imports slow each fork; the zygote preloads it for async handlers

            value = (run_coroutine or asyncio.run)(value)
    except BaseException as error:  # noqa: BLE001  # SystemExit is a failure, too
        return _to_raised(error)
    has_failed = isinstance(value, ErrorOutput)
    try:
        content = to_json_bytes(value.value if has_failed else value)
    except BadPayload as error:
        return Raised("BadOutput", shorten_error(f"the handler returned {error}"), stopped=False)
    if len(content) > (bytes_max := call.output_bytes_max):
        message = f"the handler returned {len(content)} bytes, more than {bytes_max}; store it and return a link"
        return Raised("OutputTooLarge", message, stopped=False)
    return Returned(msgspec.Raw(content), has_failed)


class CallMessage(msgspec.Struct, frozen=True, kw_only=True):
    """A call as it is sent over the pipe."""

    job_id: str
    topic: str
    payload: Any
    constraints: dict[str, Any]
    attempt: int
    agent_id: str
    on_behalf_of: str | None
    credentials: dict[str, str]
    user_source: Literal["agent", "token", "front_end"] = "agent"
    tool_hash: str | None = None
    keeps_process: bool = False
    has_lost_state: bool = False
    output_bytes_max: int = OUTPUT_BYTES_MAX
    facts: dict[str, Any] = {}
    texts: dict[str, str] = {}
    earlier_jobs: list[dict[str, Any]] = []


def serve_call(handler: Handler, to_worker_fd: int, from_worker_fd: int, stop_fd: int) -> None:
    """The main function of a handler's process: read the call, run the handler, send the result."""
    channel = Channel(to_worker_fd, from_worker_fd)
    os.register_at_fork(after_in_child=channel.reset_after_fork)
    _serve(handler, channel, stop_fd)


def warm_up() -> None:
    """Run calls of a no-op handler, so that processes forked later start faster."""
    for _ in range(WARM_UP_CALLS):
        up_read, to_worker_fd = os.pipe()
        from_worker_fd, down_write = os.pipe()
        stop_fd, stop_write = os.pipe()
        message = CallMessage(
            job_id="", topic="", payload={}, constraints={}, attempt=1, agent_id="", on_behalf_of=None, credentials={}
        )
        os.write(down_write, encode_frame(message))
        with closing(Channel(to_worker_fd, from_worker_fd)) as channel:
            _serve(lambda _: {}, channel, stop_fd)
        for descriptor in (up_read, to_worker_fd, from_worker_fd, down_write, stop_fd, stop_write):
            os.close(descriptor)


def _serve(handler: Handler, channel: Channel, stop_fd: int) -> None:
    stopping = PipeStopping(stop_fd)
    call = _receive_call(channel, stopping)
    if not call.keeps_process:
        channel.send(run_call(handler, call))
        return
    import asyncio  # as in `run_call`

    runner = asyncio.Runner()  # one event loop for all calls, so that the handler's connections stay usable
    while True:  # until the worker kills this process
        channel.send(run_call(handler, call, runner.run))
        call = _receive_call(channel, stopping)


def _receive_call(channel: Channel, stopping: Stopping) -> Call:
    # Use the same JSON parser as the worker, so that the handler sees the same numbers as the worker.
    message = msgspec.convert(json.loads(channel.receive()), CallMessage)
    return Call(
        **{name: getattr(message, name) for name in message.__struct_fields__},
        progress=lambda note: channel.send(Note(shorten_error(str(note)))),
        stopping=stopping,
        spender=channel,
    )
