"""The life of one call: submit, wait, run, report, wait for the review. Written once for `Door` and `AsyncDoor`.

A life is a generator. It yields what must be done next, and is sent the result or thrown the error.
"""

from __future__ import annotations

import dataclasses
import json
import logging
import threading
import time
from collections.abc import Collection, Generator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from sluicegate.adapters.status import Failed, Refused, Status, Unreported
from sluicegate.adapters.values import OPAQUE, decode, encode_arguments, restore, to_json
from sluicegate.schemas.errors import BadPayload, SluicegateError
from sluicegate.schemas.files.constraints import unkept

POLL_SEC_MAX: Final = 50.0
TYPES_CHARS_MAX: Final = 60_000
RELAYED_TRACEPARENT: Final = ContextVar("traceparent", default="")
"""The span of a caller in another process, for whom this task works."""
LOGGER: Final = logging.getLogger("sluicegate.adapters")


class Request(NamedTuple):
    """A request about a job. ``patience`` multiplies the client's time for retries."""

    method: str
    path: str
    given: dict[str, Any]
    patience: float = 1


Life = Generator[Request | Status, Any, Status]
"""It yields a request to send, or a permission to run."""


def about(job_id: str, method: str, step: str = "", patience: float = 1, **given: Any) -> Request:
    """A request about a job that exists."""
    return Request(method, f"/v1/jobs/{quote(job_id, safe='')}{step}", given, patience)


class _OpenCalls:
    """The objects of this process's calls that have not ended, by job id. Beyond ``count_max`` the oldest are dropped.

    A job without them goes on with what the log has, as it does in another process.
    """

    def __init__(self, count_max: int) -> None:
        self._count_max, self._lock = count_max, threading.Lock()
        self._values: dict[str, Any] = {}

    def put(self, job_id: str, value: Any) -> None:
        with self._lock:
            self._values[job_id] = value
            if len(self._values) > self._count_max:
                del self._values[next(iter(self._values))]

    def pop(self, job_id: str) -> Any:
        with self._lock:
            return self._values.pop(job_id, None)


class _Output(NamedTuple):
    """What a tool gave: its own value, the request that reports it as JSON, and what it raised."""

    value: Any
    report: Request
    error: Exception | None
    is_lost: bool = False
    """Whether the value could not be described, so that the report has only a note."""


_WAITING_CALLS: Final = _OpenCalls(1_000)
_HELD_OUTPUTS: Final = _OpenCalls(32)


def _instead(fault: str) -> str:
    return f"This call has run, but its output {fault}."


def _failure(kind: str, message: str) -> dict[str, Any]:
    return {"error": {"type": kind, "message": message}}


class Patience:
    """How long a call waits from now on, in seconds: for anything, and for a worker."""

    def __init__(self, wait_sec: float, work_sec: float) -> None:
        self._began, self._wait_sec, self._work_sec = time.monotonic(), wait_sec, work_sec

    def left(self, status: Status | None = None) -> float:
        """The `wait_sec` of the next request; 0 if there is nothing to wait for, or no time."""
        most = self._wait_sec
        if status is not None:
            if status.done or status.state == "permitted":
                return 0
            if status.state == "queued" or (status.state == "running" and status.run_by == "worker"):
                most = max(most, self._work_sec)
        return max(0, min(POLL_SEC_MAX, self._began + most - time.monotonic()))


def watch(job_id: str, waits: Patience) -> Life:
    """Wait while a job is ``pending``."""
    status: Status = yield about(job_id, "GET", wait_sec=0)
    while status.pending and (left := waits.left(status)):
        status = yield about(job_id, "GET", wait_sec=left)
    return status


def permit(job_id: str, claim: str, submission: dict[str, Any] | None, waits: Patience) -> Life:
    """The life of a job up to its permission. Without a ``submission`` the job must exist. Raises BadPayload."""
    status: Status
    known = submission or _WAITING_CALLS.pop(job_id)
    payload, types = encode_arguments(known["payload"]) if known else (None, None)
    # The log may hold only the hash of a large argument, so each request has the payload.
    start: dict[str, Any] = {"claim": claim} | ({"payload": payload} if known else {})
    try:
        if submission is None:
            status = yield about(job_id, "POST", "/start", wait_sec=waits.left(), **start)
        else:
            given = submission | start | {"job_id": job_id, "wait_sec": waits.left()}
            if types is not None:
                given["payload_types"] = types if len(json.dumps(types)) <= TYPES_CHARS_MAX else OPAQUE
            status = yield Request("POST", "/v1/jobs", given)
        while left := waits.left(status):
            status = yield about(status.job_id, "POST", "/start", wait_sec=left, **start)
    except (Exception, GeneratorExit):
        raise
    except BaseException:  # cancelled, or Ctrl-C
        with suppress(SluicegateError):
            yield from _give_up(job_id, claim)
        raise
    _WAITING_CALLS.pop(status.job_id)
    if known and not status.done:
        _WAITING_CALLS.put(status.job_id, known)
    return dataclasses.replace(status, submission=known)


def live(permitting: Life, waits: Patience, enforces: Collection[str]) -> Life:
    """The whole life of a job, which begins with `permit`."""
    status = yield from permitting
    is_permitted = status.state == "permitted"
    output: _Output | None = _HELD_OUTPUTS.pop(status.job_id)
    answer = None
    if is_permitted:
        _WAITING_CALLS.pop(status.job_id)
        output = yield from _run(status, enforces)
        status = answer = yield from _hand_in(status.job_id, output.report)
    if output is None:
        return status
    with suppress(SluicegateError):  # the last status says that it has run, which an error would hide
        while left := waits.left(status):
            status = yield about(status.job_id, "GET", wait_sec=left)
        if status is not answer and status.is_released:
            status = yield output.report  # only the answer to a report has the parts that are not in the log
    if not status.done:
        _HELD_OUTPUTS.put(status.job_id, output)
    if output.is_lost and status.ok:  # it has succeeded, but no program may take the note for its output
        status = dataclasses.replace(status, review="withheld", message=str(status.output), output=None)
    sent = output.report.given["output"] if is_permitted else to_json(output.value)  # it may have changed since
    value = restore(status.output, sent, output.value, is_output=True)
    return dataclasses.replace(status, output=value, error=output.error, permitted_here=is_permitted)


def _give_up(job_id: str, claim: str) -> Generator[Request, Any, None]:
    try:
        yield about(job_id, "DELETE", patience=0)
    except Refused as error:
        # The permission may have been on its way. Without a report it would count against the agent.
        again = about(job_id, "POST", "/start", 0, claim=claim, wait_sec=0)
        if error.code == "too_late" and (yield again).state == "permitted":
            yield _interruption(job_id, "Cancelled", "the call was cancelled and has not run").report._replace(
                patience=0
            )


def _output(job_id: str, value: Any, error: Exception | None = None, *, interrupted: bool = False) -> _Output:
    try:
        plain, is_lost = to_json(value), False
    except Exception as fault:  # noqa: BLE001  # the value's own methods ran; the job must be reported all the same
        value = plain = _instead(f"cannot be reviewed: {fault}" if isinstance(fault, BadPayload) else "is not JSON")
        is_lost = True
    outcome = {"succeeded": error is None and not interrupted, "interrupted": interrupted}
    # With patience for a door that restarts: an output that is given up is lost.
    return _Output(value, about(job_id, "POST", "/output", 6, output=plain, wait_sec=0, **outcome), error, is_lost)


def _interruption(job_id: str, kind: str, message: str) -> _Output:
    return _output(job_id, _failure(kind, message), interrupted=True)


def _arguments(permission: Status) -> Any:
    """What the tool gets. Raises BadPayload."""
    if permission.submission is None:
        return decode(permission.payload, permission.payload_types)
    own = permission.submission["payload"]
    # Described anew: an object that was changed while the call waited is not what was permitted.
    return restore(permission.payload, encode_arguments(own)[0], own, is_output=False)


def _run(permission: Status, enforces: Collection[str]) -> Generator[Request | Status, Any, _Output]:
    job_id = permission.job_id
    if names := ", ".join(unkept(permission.constraints, enforces)):
        LOGGER.warning("job `%s` has not run; if its tool keeps %s, say so with `enforces`", job_id, names)
        why = f"the call has not run: the tool does not enforce {names}"
        return _interruption(job_id, "ConstraintUnenforceable", why)
    try:
        permission = dataclasses.replace(permission, payload=_arguments(permission))
    except BadPayload as fault:
        return _interruption(job_id, "BadPayload", f"the call has not run: {fault}")
    try:
        value = yield permission
    except Failed as failed:
        return _output(job_id, failed.output, failed, interrupted=failed.interrupted)
    except Exception as raised:  # noqa: BLE001  # its text is reviewed like any output
        return _output(job_id, _failure(type(raised).__name__, str(raised)), raised)
    except GeneratorExit:
        raise
    except BaseException:
        with suppress(SluicegateError):
            yield _interruption(job_id, "Cancelled", "the call was cancelled while it ran").report._replace(patience=0)
        raise
    return _output(job_id, value)


def _hand_in(job_id: str, report: Request) -> Life:
    status: Status
    try:
        try:
            status = yield report
        except Refused as refused:
            if refused.status not in (400, 413):
                raise
            status = yield report._replace(given=report.given | {"output": _instead(f"cannot be reviewed: {refused}")})
    except SluicegateError as failure:
        raise Unreported(f"job `{job_id}` has run, but its output is not reported: {failure}") from None
    except GeneratorExit:
        raise
    except BaseException:
        with suppress(SluicegateError):
            yield report._replace(patience=0)
        raise
    return status
