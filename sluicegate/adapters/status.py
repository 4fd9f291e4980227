"""A job's `Status` as the agent API reports it, the client's errors, and the texts that a model may read about them.

`Status.text` is what an adapter gives to the model. It never includes `reason` or `error`, which are for your logs:

    >>> Status("job-1", "succeeded", done=True, message="It has run.", output={"paid": 40}, review="passed").text
    '{"paid": 40}'
    >>> Status("job-2", "denied", done=True, message="This call was denied.", reason="above 500 USD").text
    'This call was denied.'
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

from sluicegate.adapters.values import to_text
from sluicegate.schemas.errors import BadInput, BadPayload, SluicegateError, Unavailable

NO_ANSWER: Final = "The approval service does not answer, so this call has no result. Do not repeat it. Tell the user."
NOT_ACCEPTED: Final = "This call was not accepted by the approval service. Do not try another way. Tell the user."
UNREPORTED: Final = "This call has run, but its output could not be reviewed. Do not run it again. Tell the user."
_BAD_ARGUMENT_CODES: Final = ("unfit_payload", "not_json", "too_large", "payload_bytes_max", "intent_bytes_max")


@dataclass(frozen=True)
class Status:
    """The status of a job: `JobStatus` of the agent API's OpenAPI document. ``job_id`` identifies it in any process.

    Attributes:
        job_id: The job's handle in any process.
        state: Such as `waiting`, `permitted`, `succeeded` or `denied`.
        done: Whether the job has ended.
        message: What the model may read about the state.
        notice: What the model must read besides the output, such as a reviewer's changes. `text` includes it.
        has_run: Once the job has ended: whether the tool was called. None means that it may have been.
        reason: Why the job is in this state; for your logs, never for the model.
        run_by: `agent` or `worker`.
        payload: With a permission: the arguments to run it with.
        constraints: With a permission: its limits, by name.
        as_parent: With a permission: how a call that is made within this job names it in `parents`.
        met_constraints: With a permission: the constraints that the gate has checked against the looked-up facts.
        facts: With a permission: the facts that the application has supplied; never for the model.
        lookup: The facts that the gate needs from the application now; see `Client.lookup`. Never for the model.
        output: The reviewed output. It has the function's own objects wherever review has changed nothing.
        review: What the review did with the output.
        reviewer_question: A question that waits for `Client.answer`.
        user_question: For the user, never for the model: a question that waits for `Client.confirm`.
        interrupted: Whether the run was cancelled, deferred or paused.
        payload_types: The Python types of the payload's values.
        error: What the function raised in this process; for your logs, never for the model.
        permitted_here: Whether this call of the client took the permission.
        submission: What this process submitted.

    Example:
        ```python
        status = pay("o-1", 900)
        print(status.output if status.ok else status.message)
        ```
    """

    job_id: str
    state: str
    done: bool
    message: str
    reason: str | None = field(default=None, repr=False)
    run_by: str | None = None
    payload: Any = field(default=None, repr=False)
    constraints: dict[str, Any] | None = field(default=None, repr=False)
    output: Any = None
    review: str | None = None
    reviewer_question: str | None = None
    user_question: str | None = field(default=None, repr=False, kw_only=True)
    as_parent: str | None = field(default=None, repr=False, kw_only=True)
    met_constraints: list[str] | None = field(default=None, repr=False, kw_only=True)
    facts: dict[str, Any] | None = field(default=None, repr=False, kw_only=True)
    lookup: dict[str, Any] | None = field(default=None, repr=False, kw_only=True)
    notice: str | None = field(default=None, kw_only=True)
    has_run: bool | None = field(default=None, kw_only=True)
    interrupted: bool = False
    payload_types: Any = field(default=None, repr=False)
    error: BaseException | None = field(default=None, repr=False, compare=False)
    permitted_here: bool = field(default=False, repr=False, compare=False)
    submission: dict[str, Any] | None = field(default=None, repr=False, compare=False)

    @property
    def ok(self) -> bool:
        """Whether it has succeeded and ``output`` is all of its reviewed output."""
        return self.state == "succeeded" and self.review not in ("withheld", "incomplete")

    @property
    def is_released(self) -> bool:
        """Whether review has released its output, unchanged or redacted."""
        return self.review not in (None, "withheld")

    @property
    def pending(self) -> bool:
        """Whether it waits for a person, an operator or a worker. If so, park the run where possible."""
        is_agents_turn = self.state in ("ready", "permitted") or (self.state == "running" and self.run_by == "agent")
        return not self.done and not is_agents_turn and self.lookup is None

    @property
    def text(self) -> str:
        """For the model: the reviewed output, or else the message with the reviewed error; and then the notice."""
        output = None if self.output is None else to_text(self.output)
        parts = (None if self.ok and output is not None else self.message, output, self.notice)
        return "\n".join(part for part in parts if part is not None)


class Refused(BadInput):
    """The agent API does not accept a request.

    Args:
        detail: The message.
        code: The error code; also an attribute.
        status: The HTTP status; also an attribute.

    Example:
        ```python
        try:
            client.withdraw(job_id)
        except Refused as error:
            has_started = error.code == "too_late"
        ```
    """

    def __init__(self, detail: str, code: str = "", status: int = 0) -> None:
        super().__init__(detail)
        self.code, self.status = code, status


class Unreported(Unavailable):
    """A job has run, but the agent API has not confirmed its output. It may end as `unknown`. Do not run it again.

    Example:
        ```python
        try:
            pay("o-1", 900)
        except Unreported:
            print("paid, but not recorded")
        ```
    """


class Failed(Exception):
    """Raise it in a gated function to report a failure with your own output.

    Args:
        output: What to report, as JSON.
        interrupted: Whether the call was cancelled, deferred or paused. It then counts neither for nor against the
            agent.

    Example:
        ```python
        raise Failed({"error": "the order does not exist"})
        ```
    """

    def __init__(self, output: Any, *, interrupted: bool = False) -> None:
        super().__init__(output)
        self.output, self.interrupted = output, interrupted


def message_of(error: SluicegateError) -> str:
    """Return the text that the model reads instead of a client error, which may name hosts and limits.

    Only an error in the arguments is quoted, so that the model can correct it.
    """
    if isinstance(error, BadPayload) or (isinstance(error, Refused) and error.code in _BAD_ARGUMENT_CODES):
        return f"This call has not run, because of its arguments: {error}"
    if isinstance(error, Unreported):
        return UNREPORTED
    return NO_ANSWER if isinstance(error, Unavailable) else NOT_ACCEPTED
