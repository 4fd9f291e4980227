"""The steps of one gated call: submit the job, wait, run the tool, report its output, and wait for the review.

`Client` and `AsyncClient` share these steps, so a *lifecycle* is a generator that does no I/O. It yields what must be
done next. The client does that, and sends the result into the generator or throws the error into it. A call that waits
for a person goes like this:

    the lifecycle yields              the client sends back
    POST /v1/jobs                     Status(state="waiting")
    POST /v1/jobs/ID/start            Status(state="permitted")
    that Status, meaning "run now"    what the tool returned
    POST /v1/jobs/ID/output           Status(state="succeeded", output=...)

If the gate needs facts from the application, the lifecycle yields a `LookupCall`, and posts what the client sends back.

A call that has no id of its own first asks the agent API which job it is. The rules for retries and cancellations are
there too, in `api/calls/lifecycle.py`.

A status in the state `permitted` is called the *permission* here. Once a caller has it, the job must be reported
whatever happens, even after a cancellation, because a missing report counts against the agent.
"""

from __future__ import annotations

import dataclasses
import json
import logging
import threading
import time
from collections.abc import Callable, Collection, Generator, Mapping
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from sluicegate.adapters.conversations import add_conversation, get_conversation_id, select_start_session
from sluicegate.adapters.lookups import LookupCall
from sluicegate.adapters.status import Failed, Refused, Status, Unreported
from sluicegate.adapters.values import OPAQUE, decode, encode_arguments, restore, to_json
from sluicegate.schemas.constraints import find_unenforced
from sluicegate.schemas.errors import BadPayload, SluicegateError

CALLS_PATH: Final = "/v1/calls"
CALL_TERMS: Final[tuple[str, ...]] = (
    "on_behalf_of",
    "parents",
    "risk_tags",
    "confidence",
    "question",
    "user_can_confirm",
    "tool_definition",
)
"""The fields of a submission that must be equal for identical calls to join."""
POLL_SEC_MAX: Final = 50.0
CHECK_SEC_MAX: Final = 660.0
"""How long a call waits while its job is `checking`. A policy can give a lookup or a scanner up to 600 s."""
ERROR_CHARS_MAX: Final = 1_000
TYPES_CHARS_MAX: Final = 60_000
RELAYED_TRACEPARENT: Final = ContextVar("traceparent", default="")
"""The trace context of the caller in another process on whose behalf this task runs."""
LOGGER: Final = logging.getLogger("sluicegate.adapters")


class JobRequest(NamedTuple):
    """A request about a job. ``retry_factor`` multiplies the client's time for retries."""

    method: str
    path: str
    params: dict[str, Any]
    retry_factor: float = 1


Lifecycle = Generator[JobRequest | Status | LookupCall, Any, Status]
"""A generator that yields a request to send, a permission to run the tool or a lookup, and returns the last status."""


def build_job_request(job_id: str, method: str, suffix: str = "", retry_factor: float = 1, **params: Any) -> JobRequest:
    """Build a request about a job that exists."""
    segment = quote(job_id, safe="")
    if segment in (".", ".."):  # httpx2 would resolve these as in a file path, and so call another route
        segment = segment.replace(".", "%2E")
    return JobRequest(method, f"/v1/jobs/{segment}{suffix}", params, retry_factor)


class _OpenCalls:
    """Keeps Python objects of this process's unfinished calls, by job id. Beyond ``count_max`` the oldest are dropped.

    If a job's objects are missing, the job continues with the JSON in the log, as it would in another process.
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
    """A tool's output: its original value, the request that reports it as JSON, and what it raised."""

    value: Any
    report: JobRequest
    error: Exception | None
    is_lost: bool = False
    """Whether the value could not be described, so that the report has only a note."""


_WAITING_CALLS: Final = _OpenCalls(1_000)
"""The submissions of jobs that have not run yet, so that a resumed call gets the caller's original arguments."""
_HELD_OUTPUTS: Final = _OpenCalls(32)
"""The outputs whose review has not finished, so that a resumed call gets the tool's original objects."""


def _format_output_note(fault: str) -> str:
    return f"This call has run, but its output {fault}."


def _build_error_output(kind: str, message: str) -> dict[str, Any]:
    return {"error": {"type": kind, "message": message}}


class WaitBudget:
    """How many seconds a call may wait from now on. It waits ``wait_sec``, but at least ``work_sec`` for a worker."""

    def __init__(self, wait_sec: float, work_sec: float) -> None:
        self._started, self._wait_sec, self._work_sec = time.monotonic(), wait_sec, work_sec
        self._checking_since: float | None = None

    def should_ask_again(self, status: Status) -> bool:
        """Return whether to go on waiting. A check needs no person, so a call waits for it even without time left.

        The agent API holds each request about such a job for a while, even if its `wait_sec` is 0.
        """
        if status.state != "checking":
            self._checking_since = None
            return self.compute_wait_sec(status) > 0
        self._started = time.monotonic()  # the time for a person or a worker begins when the check has ended
        self._checking_since = self._checking_since or self._started
        return time.monotonic() < self._checking_since + CHECK_SEC_MAX

    def compute_wait_sec(self, status: Status | None = None) -> float:
        """Return the `wait_sec` of the next request; 0 if there is nothing to wait for, or no time left."""
        limit_sec = self._wait_sec
        if status is not None:
            if status.done or status.state == "permitted" or status.user_question:
                return 0
            if status.state == "queued" or (status.state == "running" and status.run_by == "worker"):
                limit_sec = max(limit_sec, self._work_sec)
        return max(0, min(POLL_SEC_MAX, self._started + limit_sec - time.monotonic()))


def poll_pending(job_id: str, budget: WaitBudget, can_answer: Callable[[str], bool]) -> Lifecycle:
    """Wait while a job is ``pending``. If ``can_answer`` accepts its topic, answer its lookups meanwhile.

    An approved job may have to wait again if its facts have become worse, and the run should then stay parked.
    """
    status: Status = yield build_job_request(job_id, "GET", wait_sec=0)
    while status.pending or (status.lookup is not None and can_answer(status.lookup["topic"])):
        if not budget.should_ask_again(status):
            break
        yield from _answer_lookup(status, select_start_session({}))
        status = yield build_job_request(job_id, "GET", wait_sec=budget.compute_wait_sec(status))
    return status


def _answer_lookup(status: Status, session: Mapping[str, Any]) -> Generator[JobRequest | LookupCall, Any, None]:
    """If a job needs facts, let the client look them up, and send them or the error to the agent API."""
    if (lookup := status.lookup) is None:
        return
    names = "topic", "payload", "on_behalf_of", "is_user_authenticated", "timeout_sec"
    request = partial(build_job_request, status.job_id, "POST", "/facts", lookup_id=lookup["lookup_id"])
    if signed_request := session.get("signed_request"):
        request = partial(request, session={"signed_request": signed_request})
    try:
        facts = yield LookupCall(status.job_id, **{name: lookup[name] for name in names})
    except Exception as error:  # noqa: BLE001  # only the reviewer reads it, because it may quote a customer's record
        LOGGER.warning("job `%s`: its lookup has failed: %s", status.job_id, type(error).__name__)
        yield request(error=f"{type(error).__name__}: {error}"[:ERROR_CHARS_MAX])
        return
    try:
        yield request(facts=facts)
    except Refused as refused:
        if refused.status not in (400, 413):
            raise
        yield request(error=f"the agent API cannot read the facts: {refused}")


@dataclasses.dataclass
class CallLookup:
    """Stands for a job id that the agent API chooses, as `POST /v1/calls` describes.

    The agent API's answer is stored in ``job_id`` and ``exists`` before the tool runs.
    """

    prefix: str
    call_id: str | None = None
    job_id: str = ""
    exists: bool = False


def find_and_obtain_permission(
    lookup: CallLookup, claim: str, submission: dict[str, Any], budget: WaitBudget
) -> Lifecycle:
    """Ask the agent API for the job of a call, and go on as `obtain_permission` does."""
    stated = add_conversation(submission)
    session = stated.get("session") or {}
    params: dict[str, Any] = {
        **{name: stated[name] for name in CALL_TERMS if name in stated},
        "topic": submission["topic"],
        "payload": encode_arguments(submission["payload"])[0],
        "correlation_id": get_conversation_id(submission),
        "session": {name: value for name, value in session.items() if name != "request"},
        "call_id": lookup.call_id,
        "prefix": lookup.prefix,
    }
    if user := submission.get("background", {}).get("user"):
        params["background"] = {"user": user}

    def find_and_obtain() -> Lifecycle:
        found = yield JobRequest("POST", CALLS_PATH, params)
        lookup.job_id, lookup.exists = found["job_id"], found["exists"]
        named = submission | {"correlation_id": found["correlation_id"]}
        return (yield from obtain_permission(lookup.job_id, claim, named, budget))

    try:
        return (yield from find_and_obtain())
    except Refused as error:
        if error.code != "id_reused":
            raise
    return (yield from find_and_obtain())  # the caller of the job that was found has cancelled it just now


def obtain_permission(
    job_id: str,
    claim: str,
    submission: dict[str, Any] | None,
    budget: WaitBudget,
    topic: str | None = None,
    session: Mapping[str, str | None] | None = None,
) -> Lifecycle:
    """Submit or resume a job, and wait until it is permitted, has ended, asks the user, or the time is over.

    Without a ``submission`` the job must exist, and the agent API checks that it has ``topic`` and the folders of
    ``session``, if these are given. If the wait is cancelled, the agent API is told. Raises BadPayload.
    """
    status: Status
    local_submission = submission or _WAITING_CALLS.pop(job_id)
    payload, types = encode_arguments(local_submission["payload"]) if local_submission else (None, None)
    # The log may hold only the hash of a large argument, so each request has the payload.
    start_params: dict[str, Any] = {"claim": claim}
    if local_submission:
        start_params["payload"] = payload
    if topic is not None:
        start_params["topic"] = topic
    start_session = select_start_session(submission or {"session": session})
    resume_params = start_params | ({"session": start_session} if start_session else {})
    try:
        if submission is None:
            status = yield build_job_request(
                job_id, "POST", "/start", wait_sec=budget.compute_wait_sec(), **resume_params
            )
        else:
            body = submission | start_params | {"job_id": job_id, "wait_sec": budget.compute_wait_sec()}
            if types is not None:
                body["payload_types"] = types if len(json.dumps(types)) <= TYPES_CHARS_MAX else OPAQUE
            status = yield JobRequest("POST", "/v1/jobs", body)
        while budget.should_ask_again(status):
            yield from _answer_lookup(status, start_session)
            wait_sec = budget.compute_wait_sec(status)
            status = yield build_job_request(status.job_id, "POST", "/start", wait_sec=wait_sec, **resume_params)
    except (Exception, GeneratorExit):
        raise
    except BaseException:  # cancelled, or Ctrl-C
        with suppress(SluicegateError):
            yield _build_cancellation(job_id, claim, has_started=False)
        raise
    _WAITING_CALLS.pop(status.job_id)
    if local_submission and not status.done:
        _WAITING_CALLS.put(status.job_id, local_submission)
    return dataclasses.replace(status, submission=local_submission)


def run_lifecycle(permitting: Lifecycle, claim: str, budget: WaitBudget, enforces: Collection[str]) -> Lifecycle:
    """Run the lifecycle ``permitting``. If that permits the job, run the tool, report it, and wait for the review.

    If this process has run the job earlier and its output was held, only the wait for the review is left.
    """
    status = yield from permitting
    is_permitted, joined_notice = status.state == "permitted", status.notice
    output: _Output | None = _HELD_OUTPUTS.pop(status.job_id)
    if is_permitted:
        _WAITING_CALLS.pop(status.job_id)
        output = yield from _run(status, enforces)
    if output is None:
        return status
    try:
        status = yield from _report_and_wait(status, output, budget)
    except (Exception, GeneratorExit):
        raise
    except BaseException:  # cancelled, or Ctrl-C; an identical call gets the result
        _HELD_OUTPUTS.put(status.job_id, output)
        with suppress(SluicegateError):
            yield _build_cancellation(status.job_id, claim, has_started=True)
        raise
    if not status.done:
        _HELD_OUTPUTS.put(status.job_id, output)
    if output.is_lost and status.ok:  # the job succeeded, but callers must not mistake our note for its output
        status = dataclasses.replace(status, review="withheld", message=str(status.output), output=None)
    # An object that was kept from an earlier call may have changed since, so it is converted again.
    sent = output.report.params["output"] if is_permitted else to_json(output.value)
    value = restore(status.output, sent, output.value, is_output=True)
    notice = status.notice if is_permitted else joined_notice or status.notice
    return dataclasses.replace(status, output=value, notice=notice, error=output.error, permitted_here=is_permitted)


def _report_and_wait(status: Status, output: _Output, budget: WaitBudget) -> Lifecycle:
    """Report the output if the job has just run, and wait for its review."""
    report_status = None
    if status.state == "permitted":
        status = report_status = yield from _send_report(status.job_id, output.report)
    with suppress(SluicegateError):  # keep the last status: an error would hide that the job has run
        while budget.should_ask_again(status):
            status = yield build_job_request(status.job_id, "GET", wait_sec=budget.compute_wait_sec(status))
        if status is not report_status and status.is_released:
            status = yield output.report  # only the response to a report has the parts that are not in the log
    return status


def _build_cancellation(job_id: str, claim: str, *, has_started: bool) -> JobRequest:
    return build_job_request(job_id, "POST", "/cancel", retry_factor=0, claim=claim, has_started=has_started)


def _build_output(job_id: str, value: Any, error: Exception | None = None, *, interrupted: bool = False) -> _Output:
    try:
        document, is_lost = to_json(value), False
    except Exception as fault:  # noqa: BLE001  # the value's own methods may raise anything; report the job anyway
        problem = f"cannot be reviewed: {fault}" if isinstance(fault, BadPayload) else "is not JSON"
        value = document = _format_output_note(problem)
        is_lost = True
    outcome = {"succeeded": error is None and not interrupted, "interrupted": interrupted}
    # Retry for longer, in case the agent API restarts: an output that is not reported is lost.
    report = build_job_request(job_id, "POST", "/output", retry_factor=6, output=document, wait_sec=0, **outcome)
    return _Output(value, report, error, is_lost)


def _build_interruption(job_id: str, kind: str, message: str) -> _Output:
    return _build_output(job_id, _build_error_output(kind, message), interrupted=True)


def _restore_arguments(permission: Status) -> Any:
    """Return the arguments for the tool. Raises BadPayload."""
    if permission.submission is None:
        return decode(permission.payload, permission.payload_types)
    original = permission.submission["payload"]
    # Encode the original again. If an object was changed while the call waited, the tool must not receive that object.
    return restore(permission.payload, encode_arguments(original)[0], original, is_output=False)


def _run(permission: Status, enforces: Collection[str]) -> Generator[JobRequest | Status, Any, _Output]:
    """Let the client run the permitted tool, and return the output to report, also if the tool fails or cannot run."""
    job_id = permission.job_id
    names = ", ".join(find_unenforced(permission.constraints, [*enforces, *(permission.met_constraints or ())]))
    if names:
        LOGGER.warning("job `%s` has not run; if its tool keeps %s, say so with `enforces`", job_id, names)
        reason = f"the call has not run: the tool does not enforce {names}"
        return _build_interruption(job_id, "ConstraintUnenforceable", reason)
    try:
        permission = dataclasses.replace(permission, payload=_restore_arguments(permission))
    except BadPayload as fault:
        return _build_interruption(job_id, "BadPayload", f"the call has not run: {fault}")
    try:
        value = yield permission
    except Failed as failed:
        return _build_output(job_id, failed.output, failed, interrupted=failed.interrupted)
    except Exception as raised:  # noqa: BLE001  # its text is reviewed like any output
        return _build_output(job_id, _build_error_output(type(raised).__name__, str(raised)), raised)
    except GeneratorExit:
        raise
    except BaseException:  # cancelled, or Ctrl-C
        with suppress(SluicegateError):
            interruption = _build_interruption(job_id, "Cancelled", "the call was cancelled while it ran")
            yield interruption.report._replace(retry_factor=0)
        raise
    return _build_output(job_id, value)


def _send_report(job_id: str, report: JobRequest) -> Lifecycle:
    """Report an output, or a note in its place if the agent API rejects it as invalid or too large.

    Raises Unreported if the agent API does not confirm the report.
    """
    status: Status
    try:
        try:
            status = yield report
        except Refused as refused:
            if refused.status not in (400, 413):
                raise
            note = _format_output_note(f"cannot be reviewed: {refused}")
            status = yield report._replace(params=report.params | {"output": note})
    except SluicegateError as failure:
        raise Unreported(f"job `{job_id}` has run, but its output is not reported: {failure}") from None
    except GeneratorExit:
        raise
    except BaseException:
        with suppress(SluicegateError):
            yield report._replace(retry_factor=0)
        raise
    return status
