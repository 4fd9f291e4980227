"""Build the `JobStatus` that the agent API returns, including the message that the model reads. Pure.

The message says what happened and what the model should do next:

    >>> MESSAGES["denied"]
    'This call was denied and has not run. Do not try it again, or in another way. Tell the user.'

A call that has ended without a usable output gets one of four kinds of message. Each says whether a retry is safe:

    refused            it has not run, so a retry cannot run it twice
    failed             it has run and may have had some effect
    output withheld    it has run, so it must not be repeated
    unknown            it may have run, so it must not be repeated

The message never quotes the policy. A rule's reason often names a limit, and a model that knew the limit could stay
just below it. The reason is in a separate field, for the agent's logs. Only a rule's `message` is meant for the model.
"""

from __future__ import annotations

import json
from typing import Any, Final, Literal

from sluicegate.api.jobs.job import TrackedJob
from sluicegate.api.models import JobStatus, State
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.grants.decision import Start
from sluicegate.grants.outcomes import NOT_RUN
from sluicegate.policies.output.loggable import has_summary
from sluicegate.policies.snapshot.compile import ACTIONS_LAYER, REDACTION_MARK
from sluicegate.processors.gate.identical_calls import DENIED_BEFORE

_LATER_HINT: Final = "Do other work, or tell the user, and check again later."
MESSAGES: Final[dict[State, str]] = {
    "checking": f"This call is being checked and has not run yet. {_LATER_HINT} Do not try another way.",
    "waiting": f"This call waits for a person's approval. {_LATER_HINT} Do not try another way.",
    "paused": f"This call is on hold. {_LATER_HINT} Do not try another way.",
    "queued": f"This call is allowed and has no result yet. {_LATER_HINT}",
    "ready": "This call is allowed and has not started yet.",
    "permitted": "This call is allowed.",
    "running": f"This call has started and has no result yet. Do not start it a second time. {_LATER_HINT}",
    "output_held": f"This call has run. A person must look at its output first. Do not run it again. {_LATER_HINT}",
    "succeeded": "This call has run.",
    "failed": "This call has run and failed. It may have had some effect, so check before you try again.",
    "denied": "This call was denied and has not run. Do not try it again, or in another way. Tell the user.",
    "expired": "Nobody decided about this call in time, so it has not run. It is safe to try again; ask the user.",
    "withdrawn": "This call was withdrawn and has not run. It is safe to try again, but ask the user first.",
    "lapsed": "This call was allowed, but nothing was there to run it. It has not run, so it is safe to try again.",
    "unknown": "This call started, and nobody knows whether it took effect. Do not repeat it. Ask the user to check.",
}
WITHHELD: Final = (
    "This call has run, but its output is withheld. Do not run it again, and do not try to get the output another way. "
    "Tell the user."
)
REFUSED: Final = "This call was refused and has not run. A retry is safe, but helps only if you change the call."
DENIED_AGAIN: Final = (
    "This call has not run, because a reviewer has denied the same call in this conversation. Do not try it again, or "
    "in another way. Tell the user."
)
RUN_DENIED: Final = "This call has not completed, because a step of its workflow was denied."
LOST: Final = (
    "This call started, but was cut off, so it may have taken effect. A person decides whether it runs again. Do not "
    f"repeat it. {_LATER_HINT}"
)
SCANNING: Final = f"This call has run, and its output is being checked. Do not run it again. {_LATER_HINT}"
REPEATED: Final = "An earlier attempt of this call was cut off, and may have taken effect too. Tell the user."
EDITED: Final = "A reviewer changed the arguments of this call"
JOINED: Final = (
    "An identical call was made just before, so the tool was not run again. This is the outcome of that call."
)
CANCELLED: Final = "Cancelled"
"""The type of the error by which a caller reports that it has stopped a running tool."""
_NOT_RUN_ERRORS: Final = (NOT_RUN, "ConstraintUnenforceable", "BadPayload", "NoFunction", "ToolChanged")
NO_ANSWER: Final = "NoAnswer"
"""The type of the error if an MCP server has ended during a call."""
_UNKNOWN_ERRORS: Final = (CANCELLED, NO_ANSWER)
EDITS_CHARS_MAX: Final = 2_000
INCOMPLETE: Final = (
    "This call has run, but a picture, a file or a long text of its output is no longer available. Its type and size "
    "stand in its place. Make the call again only if that does no harm."
)
NOT_KEPT: Final = "This call has run, and its output has passed review. Only the caller that reported it has a copy."
REDACTED: Final = " Sensitive parts of its output were removed."
MARK_WRITTEN: Final = (
    "This call has not run: its arguments contain [REDACTED], which stands for a value that was hidden from you. "
    "Writing it would destroy that value. Change only the parts that you need, for example with a tool that replaces a "
    "piece of text, and leave out the lines with [REDACTED]. If such a value must change, ask the user."
)
QUOTED_CHARS_MAX: Final = 500
_REVIEWS: Final[dict[str, Literal["passed", "redacted", "withheld"]]] = {
    "ALLOW": "passed",
    "REDACT": "redacted",
    "QUARANTINE": "withheld",
}


def build_job_status(
    job: TrackedJob, outcome: Outcome | None, permission: Start | None = None, *, has_parts: bool = False
) -> JobStatus:
    """Build the status of a job. It has ended if there is an ``outcome``, and may run now with a ``permission``.

    ``has_parts`` says that the caller will put back the parts of the output that are not in the log.
    """
    # Clients know an interrupted job as `failed` with the field `interrupted`.
    state: State = "failed" if job.state == "interrupted" else job.state
    if permission is not None:
        state = "permitted"
    status = JobStatus(job_id=job.job_id, state=state, done=outcome is not None, message=MESSAGES[state])
    if job.decision is not None:
        status.reason = job.decision.reason
        status.run_by = "agent" if job.by_agent else "worker"
    if permission is not None:
        status.payload, status.constraints, status.facts = permission.payload, permission.constraints, permission.facts
        status.met_constraints = [] if job.grant is None else job.grant.met_constraints
    if job.fold.question is not None:
        status.reviewer_question = job.fold.question.text
    if job.has_lost_attempt and state in ("checking", "waiting", "paused"):
        status.message = LOST
    elif job.awaits_scanners:
        status.state, status.message, status.has_run = "checking", SCANNING, True
    elif state == "output_held":
        status.has_run = True
    if outcome is not None:
        status.has_run = has_run(job, outcome)
        _add_outcome(status, outcome)
        may_lack_parts = job.by_agent or (job.result is not None and bool(job.result.parts))
        if may_lack_parts and not has_parts and has_summary(status.output):
            status.message = INCOMPLETE + (REDACTED if status.review == "redacted" else "")
            status.review = "incomplete"
        elif not has_parts and job.result is not None and job.result.is_released and job.result.output is None:
            status.review, status.message = "incomplete", NOT_KEPT
        status.interrupted = job.result is not None and job.result.interrupted
    rules = [] if job.decision is None else [(rule.layer, rule.id) for rule in job.decision.rules]
    if (ACTIONS_LAYER, REDACTION_MARK) in rules:
        status.message = MARK_WRITTEN
    elif status.state == "denied" and (DENIED_BEFORE.layer, DENIED_BEFORE.id) in rules:
        status.message = DENIED_AGAIN
    if job.decision is not None and job.decision.message and status.state in ("waiting", "denied"):
        status.message += f' You may tell the user: "{job.decision.message}"'
    return status


def get_error_type(output: Any) -> Any:
    """Return the type in an output like `{"error": {"type": ...}}`, or None."""
    error = output.get("error") if isinstance(output, dict) else None
    return error.get("type") if isinstance(error, dict) else None


def has_run(job: TrackedJob, outcome: Outcome | None) -> bool | None:
    """Return whether the tool of a job that has ended was called. None means that it may have been."""
    if outcome is None or outcome.outcome == "unknown":
        return None
    if outcome.outcome not in ("failed", "interrupted"):
        return outcome.outcome == "succeeded"
    result, closed, error_type = job.result, job.fold.submission.closed, get_error_type(outcome.value)
    if result is None:
        return closed is None or not closed.is_refused
    if not job.by_agent:  # after a lost attempt, the last handler cannot speak for the job
        return None if error_type == NO_ANSWER else not (error_type == NOT_RUN and result.attempt == 1)
    if result.interrupted and error_type in _UNKNOWN_ERRORS:
        return None
    return not (result.interrupted and error_type in _NOT_RUN_ERRORS)


def describe_edits(edits: dict[str, Any]) -> str:
    """Tell the model what has run in place of its call. ``edits`` has the new values by path, if they are known."""
    values = json.dumps(edits, ensure_ascii=False)
    if not edits or len(values) > EDITS_CHARS_MAX:
        return f"{EDITED}. Do not assume that it did what you asked for. Tell the user."
    return f"{EDITED}. These values were used instead of yours: {values}. Tell the user."


def _add_outcome(status: JobStatus, outcome: Outcome) -> None:
    if status.state == "failed" and not status.has_run:
        status.message = MESSAGES["unknown"] if status.has_run is None else REFUSED
    elif status.state == "failed" and status.run_by == "worker" and get_error_type(outcome.value) == "RunDenied":
        status.message = RUN_DENIED
    status.output = outcome.value
    status.reason = outcome.reason
    status.review = _REVIEWS.get(outcome.review or "")
    if status.review is not None and outcome.value is None and outcome.reason:  # also if its key was erased
        status.review, status.message = "withheld", WITHHELD
    elif status.review == "redacted":
        status.message += REDACTED
    elif outcome.outcome == "denied" and outcome.reason and (outcome.by or "").startswith("person/"):
        status.message += f' The reviewer wrote: "{outcome.reason[:QUOTED_CHARS_MAX]}"'
