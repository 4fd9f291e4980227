"""What the door says about a job, what can go wrong, and what the model may read about either."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

from sluicegate.adapters.values import to_text
from sluicegate.schemas.errors import BadInput, BadPayload, SluicegateError, Unavailable

NO_ANSWER: Final = "The approval service does not answer, so this call has no result. Do not repeat it. Tell the user."
NOT_ACCEPTED: Final = "This call was not accepted by the approval service. Do not try another way. Tell the user."
UNREPORTED: Final = "This call has run, but its output could not be reviewed. Do not run it again. Tell the user."
_UNFIT: Final = ("unfit_payload", "not_json", "too_large", "payload_bytes_max", "intent_bytes_max")


@dataclass(frozen=True)
class Status:
    """Where a job stands: `JobStatus` of the door's OpenAPI document. ``job_id`` is its handle in any process.

    ``output`` has the function's own objects wherever review has changed nothing. ``reason`` and ``error`` (what the
    function raised in this process) are for your logs, never for the model. ``permitted_here`` says that this call of
    the client took the permission, and ``submission`` is what this process submitted.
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
        """Whether review has let its output out, as it is or redacted."""
        return self.review not in (None, "withheld")

    @property
    def pending(self) -> bool:
        """Whether it waits for a person, an operator or a worker. A run that can be parked should be."""
        ours = self.state in ("ready", "permitted") or (self.state == "running" and self.run_by == "agent")
        return not self.done and not ours

    @property
    def text(self) -> str:
        """For the model: the reviewed output, or else the message with the reviewed error."""
        output = to_text(self.output)
        if self.output is None:
            return self.message
        return output if self.ok else f"{self.message}\n{output}"


class Refused(BadInput):
    """The door does not accept a request. ``code`` says why in one word; ``status`` is the HTTP status."""

    def __init__(self, detail: str, code: str = "", status: int = 0) -> None:
        super().__init__(detail)
        self.code, self.status = code, status


class Unreported(Unavailable):
    """A job has run, but the door has not confirmed its output. It may end as `unknown`. Do not run it again."""


class Failed(Exception):
    """Raise it in a gated function to report a failure with your own ``output``.

    An ``interrupted`` call was cancelled, deferred or paused. It counts neither for nor against the agent.
    """

    def __init__(self, output: Any, *, interrupted: bool = False) -> None:
        super().__init__(output)
        self.output, self.interrupted = output, interrupted


def message_of(error: SluicegateError) -> str:
    """What the model reads instead of an error of the client, whose text may name hosts and limits.

    Only a fault of the arguments is quoted, so that the model can correct it.
    """
    if isinstance(error, BadPayload) or (isinstance(error, Refused) and error.code in _UNFIT):
        return f"This call has not run, because of its arguments: {error}"
    if isinstance(error, Unreported):
        return UNREPORTED
    return NO_ANSWER if isinstance(error, Unavailable) else NOT_ACCEPTED
