"""The life of one call: submit, wait, run, report, wait for the review. Written once for `Door` and `AsyncDoor`.

A life is a generator. It yields what must be done next, and is sent the result or thrown the error.
"""

from __future__ import annotations

import dataclasses
import json
import logging
import time
from collections.abc import Collection, Generator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from sluicegate.adapters.connection import encoded
from sluicegate.adapters.status import Failed, Refused, Status, Unreported
from sluicegate.schemas.errors import BadPayload, SluicegateError
from sluicegate.schemas.files.constraints import unkept

POLL_SEC_MAX: Final = 50.0
OUTPUT_BYTES_MAX: Final = 900_000
"""A record of the log holds no more."""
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


def _plain(value: Any) -> Any:
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json")
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    return str(value)


def reportable(output: Any) -> Any:
    """Any value as JSON that the door reads: models and data classes as objects, other things as their text."""
    try:
        try:
            output = json.loads(json.dumps(output, allow_nan=False, default=_plain))
            size = len(encoded(output))
        except (TypeError, ValueError, BadPayload):
            output = str(output).encode(errors="replace").decode()
            size = len(encoded(output))
    except Exception:  # noqa: BLE001  # the value's own methods ran; the job must be reported all the same
        return _instead("is not JSON")
    return output if size <= OUTPUT_BYTES_MAX else _instead(f"is too large to show ({size} bytes)")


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
    """The life of a job up to its permission. Without a ``submission`` the job must exist."""
    status: Status
    try:
        if submission is None:
            status = yield about(job_id, "POST", "/start", claim=claim, wait_sec=waits.left())
        else:
            given = submission | {"job_id": job_id, "claim": claim, "wait_sec": waits.left()}
            status = yield Request("POST", "/v1/jobs", given)
        while left := waits.left(status):
            status = yield about(status.job_id, "POST", "/start", claim=claim, wait_sec=left)
    except (Exception, GeneratorExit):
        raise
    except BaseException:  # cancelled, or Ctrl-C
        with suppress(SluicegateError):
            yield from _give_up(job_id, claim)
        raise
    return status


def live(permitting: Life, waits: Patience, enforces: Collection[str]) -> Life:
    """The whole life of a job, which begins with `permit`."""
    status = yield from permitting
    if status.state != "permitted":
        return status
    status = yield from _run(status, enforces)
    error = status.error
    with suppress(SluicegateError):  # the last status says that it has run, which an error would hide
        while left := waits.left(status):
            status = yield about(status.job_id, "GET", wait_sec=left)
    return dataclasses.replace(status, error=error)


def _give_up(job_id: str, claim: str) -> Generator[Request, Any, None]:
    try:
        yield about(job_id, "DELETE", patience=0)
    except Refused as error:
        # The permission may have been on its way. Without a report it would count against the agent.
        again = about(job_id, "POST", "/start", 0, claim=claim, wait_sec=0)
        if error.code == "too_late" and (yield again).state == "permitted":
            yield _report(job_id, _failure("Cancelled", "the call was cancelled and has not run"), False, 0)


def _report(job_id: str, output: Any, succeeded: bool, patience: float = 6) -> Request:
    """By default with patience for a door that restarts: an output that is given up is lost."""
    return about(job_id, "POST", "/output", patience, output=reportable(output), succeeded=succeeded, wait_sec=0)


def _run(permission: Status, enforces: Collection[str]) -> Life:
    job_id, error = permission.job_id, None
    status: Status
    if names := ", ".join(unkept(permission.constraints, enforces)):
        LOGGER.warning("job `%s` has not run; if its tool keeps %s, say so with `enforces`", job_id, names)
        why = f"the call has not run: the tool does not enforce {names}"
        status = yield _report(job_id, _failure("ConstraintUnenforceable", why), False)
        return status
    try:
        output = yield permission
    except Exception as raised:  # noqa: BLE001  # its text is reviewed like any output
        error = raised
        output = raised.output if isinstance(raised, Failed) else _failure(type(raised).__name__, str(raised))
    except GeneratorExit:
        raise
    except BaseException:
        with suppress(SluicegateError):
            yield _report(job_id, _failure("Cancelled", "the call was cancelled while it ran"), False, 0)
        raise
    report = _report(job_id, output, error is None)
    try:
        try:
            status = yield report
        except Refused as refused:
            if refused.status not in (400, 413):
                raise
            status = yield _report(job_id, _instead("is too large or not strict JSON"), error is None)
    except SluicegateError as failure:
        raise Unreported(f"job `{job_id}` has run, but its output is not reported: {failure}") from None
    except GeneratorExit:
        raise
    except BaseException:
        with suppress(SluicegateError):
            yield Request(report.method, report.path, report.given, patience=0)
        raise
    return dataclasses.replace(status, error=error)
