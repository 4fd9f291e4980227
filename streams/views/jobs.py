"""Compute the state of a job from the events about it. Pure.

Clients, the agent API, the web UI and metrics all use this module, so they always agree. For example, a job that needs
approval passes through these states:

    Decision (REQUIRE_APPROVAL)    waiting
    Granted                        queued
    AttemptStarted                 running
    Result (released)              succeeded

Events may be duplicated and may arrive in any order. A reader of fewer topics gets a state that is correct but coarser:
without `job.results` and the grants, `queued` also stands for `ready`, `running` and `output_held`.

A job id can be used again after the idempotency window. Each use is a *submission*, identified by `submission_seq`.
"""

from __future__ import annotations

from typing import Final, Literal, get_args

import msgspec
from msgspec.structs import replace

from sluicegate.schemas.events import (
    Asked,
    AttemptEnded,
    AttemptLost,
    AttemptRenewed,
    AttemptReopened,
    AttemptStarted,
    Closed,
    Compared,
    Decision,
    Event,
    Grant,
    Granted,
    Held,
    JobOutcome,
    JobState,
    LookupAwaited,
    Quarantined,
    Reopened,
    Repeated,
    Result,
    SubmissionEvent,
)
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW_POOL
from sluicegate.schemas.job_events import REPORTED_OUTCOMES, ReportedOutcome

__all__ = ["OUTCOMES", "JobState", "JobView", "apply", "get_outcome", "get_runner_at_grant"]

OUTCOMES: Final[frozenset[str]] = frozenset(get_args(get_args(JobOutcome)[0]))
"""The states of a job that has ended."""
CLAIM_MS_MAX: Final = 5_000
"""How long after an intent its `runner_id` counts. The caller that sent the intent waits longer than this."""
_AttemptState = Literal["queued", "running", "output_held", "succeeded", "failed", "interrupted"]


class JobView(msgspec.Struct, frozen=True, array_like=True):
    """What is known of one submission. The gate and output review each have a journal, so each has its own fields.

    Attributes:
        submission_seq: The `seq` of the submission's first event in the gate's journal.
        gate_seq: The `seq` of the gate's last event that was applied.
        gate_state: The state after that event.
        attempt: The attempt that the gate has granted; 0 before that, and while the job waits again.
        ready_attempt: The last attempt whose grant the agent can take, to run the job itself.
        review_seq: The `seq` of the last event of output review that was applied.
        review_attempt: The attempt that this event is about.
        review_state: The state of that attempt; `queued` if it has ended without an output.
        started_by: The worker that started that attempt, if one did.
        is_reported_late: Whether output review has accepted a report after its deadline.
        result_outcome: The outcome according to the result, even if its output was not released.
        asks: Who was asked by the last decision that asked anybody. A job can have several decisions.
        asked_seq: The `seq` of the event that says so.
        basis: The kinds of basis of all the job's grants, sorted.
    """

    submission_seq: int = 0
    gate_seq: int = 0
    gate_state: JobState | None = None
    attempt: int = 0
    ready_attempt: int = 0
    review_seq: int = 0
    review_attempt: int = 0
    review_state: _AttemptState | None = None
    started_by: str | None = None
    is_reported_late: bool = False
    result_outcome: ReportedOutcome | None = None
    asks: Asked = "nobody"
    asked_seq: int = 0
    basis: tuple[str, ...] = ()

    @property
    def state(self) -> JobState | None:
        """The state of the job; None until an event of the gate was applied."""
        if self.gate_state is None or self.gate_state in REPORTED_OUTCOMES:
            return self.gate_state
        if self.is_reported_late and self.result_outcome is not None:
            return self.result_outcome  # the gate may have forgotten the job, and would then not close it again
        if self.review_state in ("output_held", *REPORTED_OUTCOMES):
            return self.review_state  # no attempt follows an output, and a late one corrects `unknown`
        if self.gate_state != "queued" or not self.attempt or self.review_attempt > self.attempt:
            return self.gate_state
        if self.review_attempt == self.attempt:
            return self.review_state
        return "ready" if self.ready_attempt == self.attempt else "queued"

    @property
    def has_ended(self) -> bool:
        """Whether the state is an outcome. Only `unknown` can still change, by a late report."""
        return self.state in OUTCOMES

    @property
    def worker_id(self) -> str | None:
        """Who has started the granted attempt; None if nobody has."""
        return self.started_by if self.review_attempt == self.attempt else None


def apply(view: JobView, event: Event) -> JobView:
    """Apply one event about the view's agent and job id.

    Args:
        view: What was known before; `JobView()` at first.
        event: An event of a later submission begins a new view. One of an earlier submission changes nothing.

    Returns:
        The view after the event.
    """
    if not isinstance(event, (SubmissionEvent, Grant)) or event.submission_seq < view.submission_seq:
        return view
    if event.submission_seq > view.submission_seq:
        view = JobView(event.submission_seq)
    if isinstance(event, Grant):
        return replace(view, ready_attempt=max(view.ready_attempt, event.attempt)) if event.pool == AGENT_POOL else view
    if isinstance(event, AttemptReopened):
        view = replace(view, is_reported_late=True)
    elif isinstance(event, Result):
        view = replace(view, result_outcome=event.outcome)
    if isinstance(event, (AttemptStarted, AttemptRenewed, AttemptReopened, AttemptEnded, Quarantined, Result)):
        return _apply_review(view, event) if event.seq > view.review_seq else view
    view, state = _apply_oversight(view, event), _get_gate_state(event)
    if state is None or event.seq <= view.gate_seq:
        return view
    return replace(view, gate_seq=event.seq, gate_state=state, attempt=getattr(event, "attempt", 0))


def _apply_oversight(view: JobView, event: SubmissionEvent) -> JobView:
    """Add who was asked, and why the job may run. The view `jobs` in ClickHouse has the same two values."""
    if isinstance(event, (Decision, Repeated)) and event.asks not in (None, "nobody") and event.seq > view.asked_seq:
        view = replace(view, asks=event.asks, asked_seq=event.seq)
    if isinstance(event, (Granted, Repeated)):
        kinds = event.basis if isinstance(event, Repeated) else [entry.kind for entry in event.basis]
        view = replace(view, basis=tuple(sorted({*view.basis, *kinds})))
    return view


def get_outcome(event: Event) -> JobOutcome | None:
    """The outcome with which the gate ends a job in this event; None for any other event."""
    if isinstance(event, Decision) and event.decision == "DENY" and not event.after_lost_attempt:
        return "denied"
    return event.outcome if isinstance(event, Closed) else None


def get_runner_at_grant(event: Event, appended_ms: int) -> str | None:
    """Return the id of the waiting call if this event both grants a job and counts as the start of its attempt.

    Return None for any other event, and for a grant whose attempt must be started with a separate `Started`.

    A step has no clock, so a gate that was down cannot know that the caller has given up. The append time of the gate's
    event shows whether the grant came too late. Output review and every agent API read that time from the same record,
    so they always agree.
    """
    return event.runner_id if isinstance(event, Granted) and appended_ms <= event.at_ms + CLAIM_MS_MAX else None


def _get_gate_state(event: SubmissionEvent) -> JobState | None:
    """The state after an event of the gate; None if the event does not change it."""
    match event:
        case Held():
            return "paused"
        case Compared() | LookupAwaited():
            return "checking"
        case Decision() if event.decision != "DENY":
            return "queued" if event.asks == "nobody" else "waiting"
        case AttemptLost():
            return "waiting"
        case Granted() if event.pool == WORKFLOW_POOL:  # nothing can keep the workflow engine from taking this grant
            return "running"
        case Granted() | Reopened():
            return "queued"
        case Repeated():
            return event.state
        case _:
            return get_outcome(event)


def _apply_review(
    view: JobView, event: AttemptStarted | AttemptRenewed | AttemptReopened | AttemptEnded | Quarantined | Result
) -> JobView:
    state: _AttemptState = "running"
    started_by = event.worker_id
    if isinstance(event, AttemptEnded):
        state = "queued"  # the gate says what follows
        started_by = started_by if event.has_started else None
    elif isinstance(event, Result) and event.is_released:
        state = event.outcome
    elif isinstance(event, (Quarantined, Result)):
        state = "output_held"  # a job whose output is never released ends with the gate's `Closed`
    return replace(view, review_seq=event.seq, review_attempt=event.attempt, review_state=state, started_by=started_by)
