"""Build the `JobStatus` that the agent API returns, including the message that the model reads. Pure.

The message says what happened and what the model should do next:

    >>> MESSAGES["denied"]
    'This call was denied and has not run. Do not try another way. Tell the user.'

The message never quotes the policy. A rule's reason often names a limit, and a model that knew the limit could stay
just below it. The reason is in a separate field, for the agent's logs.
"""

from __future__ import annotations

from typing import Final, Literal

from sluicegate.api.jobs.job import TrackedJob
from sluicegate.api.models import JobStatus, State
from sluicegate.clients.jobs.loggable import has_summary
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.grants.decision import Start
from sluicegate.policies.snapshot.compile import ACTIONS_LAYER, REDACTION_MARK

_LATER_HINT: Final = "Do other work, or tell the user, and check again later."
MESSAGES: Final[dict[State, str]] = {
    "waiting": f"This call waits for a person's approval. {_LATER_HINT} Do not try another way.",
    "paused": f"This call is on hold. {_LATER_HINT} Do not try another way.",
    "queued": f"This call is allowed and has no result yet. {_LATER_HINT}",
    "ready": "This call is allowed and has not started yet.",
    "permitted": "This call is allowed.",
    "running": f"This call has started and has no result yet. Do not start it a second time. {_LATER_HINT}",
    "output_held": f"This call has run. A person must look at its output first. Do not run it again. {_LATER_HINT}",
    "succeeded": "This call has run.",
    "failed": "This call failed. If it had started, it may have had some effect: check before you try again.",
    "denied": "This call was denied and has not run. Do not try another way. Tell the user.",
    "expired": "Nobody decided about this call in time, so it has not run. Tell the user, who may want to ask again.",
    "withdrawn": "This call was withdrawn and has not run. Ask the user before you try again.",
    "lapsed": "This call was allowed, but nothing was there to run it. It has not run. Tell the user.",
    "unknown": "This call started, and nobody knows whether it took effect. Do not repeat it. Ask the user to check.",
}
WITHHELD: Final = "This call has run, but its output is withheld. Do not try to get it another way. Tell the user."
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
    state: State = job.state if permission is None else "permitted"
    status = JobStatus(job_id=job.job_id, state=state, done=outcome is not None, message=MESSAGES[state])
    if job.decision is not None:
        status.reason = job.decision.reason
        status.run_by = "agent" if job.by_agent else "worker"
    if permission is not None:
        status.payload, status.constraints = permission.payload, permission.constraints
    if job.fold.question is not None:
        status.reviewer_question = job.fold.question.text
    if outcome is not None:
        _add_outcome(status, outcome)
        if job.by_agent and not has_parts and has_summary(status.output):
            status.message = INCOMPLETE + (REDACTED if status.review == "redacted" else "")
            status.review = "incomplete"
        elif not has_parts and job.result is not None and job.result.is_released and job.result.output is None:
            status.review, status.message = "incomplete", NOT_KEPT
        status.interrupted = job.result is not None and job.result.interrupted
    if job.decision and (ACTIONS_LAYER, REDACTION_MARK) in [(rule.layer, rule.id) for rule in job.decision.rules]:
        status.message = MARK_WRITTEN
    return status


def _add_outcome(status: JobStatus, outcome: Outcome) -> None:
    status.output = outcome.value
    status.reason = outcome.reason
    status.review = _REVIEWS.get(outcome.review or "")
    if status.review is not None and outcome.value is None and outcome.reason:  # also if its key was erased
        status.review, status.message = "withheld", WITHHELD
    elif status.review == "redacted":
        status.message += REDACTED
    elif outcome.outcome == "denied" and outcome.reason and (outcome.by or "").startswith("person/"):
        status.message += f' The reviewer wrote: "{outcome.reason[:QUOTED_CHARS_MAX]}"'
