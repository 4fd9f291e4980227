"""Compute the state of a job from its records in the log. Pure, so every API instance computes the same state.

For example, a job that needs approval and that the agent runs itself passes through these states:

    waiting      the gate has asked for approval
    ready        the job has a grant, and nobody has started it
    running      the log names the claim that runs it
    succeeded    its output was reported and has passed review

The records come from several Kafka topics, which may have been read up to different times. `TrackedJob` allows for
that: for example, a job does not count as ended until its result has been read too.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from sluicegate.api.jobs.large_jobs import LARGE_BYTES
from sluicegate.clients.jobs.outcomes import Handle, JobFold
from sluicegate.schemas.end_users import EndUser, get_user
from sluicegate.schemas.events import (
    LATE_REPORT_MS_MAX,
    AttemptEnded,
    AttemptLost,
    AttemptRenewed,
    Closed,
    ConfirmationAnswer,
    DeliveryRecorded,
    Event,
    Grant,
    Lookup,
    LookupAwaited,
    Quarantined,
    ReadingEvent,
    Result,
    SubmissionEvent,
)
from sluicegate.schemas.ids import AGENT_POOL, GRANT_WITHDRAWN_DETAIL, WORKFLOW_POOL
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.views.jobs import OUTCOMES, JobState, JobView, get_runner_at_grant


class Entry(NamedTuple):
    """A record and its event."""

    record: Record
    event: Event


class OpenLookup(NamedTuple):
    """A question of the gate for the agent's application, and its record."""

    record: Record
    event: Lookup


def derive_runner_id(claim: str) -> str:
    """Return the id that the log uses for the call that runs a job.

    It is a hash, because agents choose their claims.
    """
    return f"{AGENT_POOL}.{hashlib.sha256(claim.encode()).hexdigest()[:24]}"


class TrackedJob:
    """The latest job with an id. ``entries`` may be in any order, and topics may have been read to different times.

    Attributes:
        job_hash: The hash of the submitted content. Empty until the gate has accepted the job.
        user: The job's end user. None until one of the gate's events about the job has been read.
        terms_hash: As in the job's `Intent`.
        is_foreign: Whether this empty job stands in for one that the caller's token does not reach.
        grant: The grant of the current attempt, if the agent runs the job itself.
        lookup: The question that the agent's application must answer now, with its record; None if there is none.
        awaits_scanners: Whether the job's output has arrived, and scanners are still reading it.
        runner: Who has started the current attempt, if anybody has.
        succeeded: What the job's report said. None without a report.
        is_delivered: What the log says about the delivery of the result; None if it says nothing.
        has_lost_attempt: Whether a worker was lost while it ran the job, and a person was asked whether to repeat it.
        submitted_at_ms: When the first record about the job was written, in ms since the epoch; 0 if there is none.
        ended_at_ms: When the last record about the job's end was written, in ms since the epoch; 0 before.
    """

    def __init__(self, agent_id: str, job_id: str, entries: Iterable[Entry], keys: Keyring) -> None:
        self.fold = JobFold(Handle.of_job(agent_id, job_id), keys)
        entries = list(entries)
        self.is_large = any(len(record.value) > LARGE_BYTES for record, _ in entries)
        self.submitted_at_ms = min((record.timestamp_ms for record, _ in entries), default=0)
        for _, event in entries:
            self.fold.apply(event)
        submission = self.fold.submission
        view = submission.view
        self.job_id = job_id
        self.submission_seq = view.submission_seq
        self.job_hash = submission.job_hash
        self.decision = submission.decision
        self.result = submission.result
        self.runner = view.worker_id
        self.closed = view.gate_state == view.state and view.has_ended
        """Whether the gate has ended the job."""
        # The gate's final event may be read before the result, which the response must include.
        self.state: JobState = "running" if self.fold.wanted_result is not None else view.state or "queued"
        self.user: EndUser | None = None
        self.terms_hash: str | None = None
        self.is_foreign = False
        self.grant: Grant | None = None
        self.grant_record: Record | None = None
        self.succeeded: bool | None = None
        self.is_delivered: bool | None = None
        self.has_lost_attempt = False
        self.ended_at_ms = self._overdue_at_ms = 0
        for record, event in entries:
            is_about_job = isinstance(event, (Grant, SubmissionEvent, DeliveryRecorded))
            if is_about_job and getattr(event, "submission_seq", None) == view.submission_seq:
                self._apply(record, event, view.attempt)
        self.lookup = _find_open_lookup(entries, view) if self.state == "checking" else None
        self.awaits_scanners = self.state == "running" and any(
            isinstance(event, AttemptRenewed) and event.awaits_scanners and event.seq == view.review_seq
            for _, event in entries
        )

    def _apply(self, record: Record, event: Event, attempt: int) -> None:
        if isinstance(event, (ReadingEvent, Grant, Closed)):
            self.user = get_user(event)
        if isinstance(event, ReadingEvent):
            self.terms_hash = event.terms_hash
        if isinstance(event, (Closed, Result)):
            self.ended_at_ms = max(self.ended_at_ms, record.timestamp_ms)
        if isinstance(event, DeliveryRecorded):
            self.is_delivered = event.is_delivered
        elif isinstance(event, AttemptLost):
            self.has_lost_attempt = True
        elif isinstance(event, Grant) and event.attempt == attempt:
            self.grant, self.grant_record = event, record
        elif self.state == "ready" and (runner := get_runner_at_grant(event, record.timestamp_ms)) is not None:
            self.state, self.runner = "running", runner  # output review records the same, with its next commit
        elif isinstance(event, (Quarantined, Result)):
            self.succeeded = event.succeeded
        elif _is_overdue(event):
            self._overdue_at_ms = max(self._overdue_at_ms, record.timestamp_ms)

    @property
    def has_ended(self) -> bool:
        """Whether the job has an outcome, and its result, if there is one, has been read."""
        return self.state in OUTCOMES

    @property
    def is_being_checked(self) -> bool:
        """Whether the job waits for a check that needs neither a person nor the caller, and so ends by itself."""
        return (self.state == "checking" and self.lookup is None) or self.awaits_scanners

    @property
    def is_denied_by_person(self) -> bool:
        """Whether a reviewer has denied the job."""
        return self._is_closed_as("denied", "person/")

    @property
    def is_withdrawn_by_agent(self) -> bool:
        """Whether the job was withdrawn at its agent's request."""
        closed = self.fold.submission.closed
        return self._is_closed_as("withdrawn", "agent/") or (
            closed is not None and closed.reason == GRANT_WITHDRAWN_DETAIL
        )

    def _is_closed_as(self, outcome: str, by_prefix: str) -> bool:
        closed = self.fold.submission.closed
        return closed is not None and closed.outcome == outcome and (closed.by or "").startswith(by_prefix)

    @property
    def has_waited_for_person(self) -> bool:
        """Whether a reviewer was asked about the job or about its output. In a workflow, one may have been."""
        if self.starts_workflow:
            return True
        was_asked = self.decision is not None and bool(self.decision.request_id or self.decision.again_after)
        return was_asked or self.has_lost_attempt or (self.result is not None and self.result.request_id is not None)

    @property
    def by_agent(self) -> bool:
        """Whether the agent runs the job itself, instead of a worker."""
        return self.decision is not None and self.decision.pool == AGENT_POOL

    @property
    def starts_workflow(self) -> bool:
        """Whether the job is a call of a workflow. It counts as running also while the run waits for people."""
        return self.decision is not None and self.decision.pool == WORKFLOW_POOL

    @property
    def topic(self) -> str | None:
        """The job's topic; None until the job is judged, or its application is asked for facts."""
        named = self.grant or self.decision or (None if self.lookup is None else self.lookup.event)
        return None if named is None else named.topic

    @property
    def confirmation(self) -> ConfirmationAnswer | None:
        """The last reported answer of the user who was asked to confirm the job."""
        recorded = self.fold.submission.confirmation
        return None if recorded is None else recorded.answer

    @property
    def asks_user(self) -> bool:
        """Whether the job waits for its user's confirmation."""
        return (
            self.state == "waiting"
            and self.decision is not None
            and self.decision.asks == "user"
            and not self.confirmation
        )

    @property
    def model_until_ms(self) -> int | None:
        """While the job waits for a model, after which its user may be asked: when the model's time ends."""
        return self.decision.model_until_ms if self.state == "waiting" and self.decision is not None else None

    def has_other_terms(self, terms_hash: str | None) -> bool:
        """Whether the job is known to have other terms than these, so that a call with them must not join it."""
        return None not in (terms_hash, self.terms_hash) and terms_hash != self.terms_hash

    def accepts_report(self, now_ms: int) -> bool:
        """Whether `outputs` would review a report now: the job is running, or recently timed out without a report."""
        is_late = self.succeeded is None and now_ms < self._overdue_at_ms + LATE_REPORT_MS_MAX
        return (self.state == "running" or is_late) and not self.awaits_scanners


def _find_open_lookup(entries: Sequence[Entry], view: JobView) -> OpenLookup | None:
    """Return the question for the application that the gate's last event waits for, if both have been read."""
    waits = (event for _, event in entries if isinstance(event, LookupAwaited) and event.seq == view.gate_seq)
    lookup_ids = next((event.lookup_ids for event in waits), [])
    for record, event in entries:
        if isinstance(event, Lookup) and event.lookup_id in lookup_ids and event.timeout_ms:
            return OpenLookup(record, event)
    return None


def _is_overdue(event: Event) -> bool:
    """Whether an event says that the agent's report for a job is overdue."""
    if isinstance(event, AttemptEnded):
        return event.outcome == "lost" and (event.worker_id or "").startswith(f"{AGENT_POOL}.")
    return isinstance(event, Closed) and (event.outcome, event.by) == ("unknown", "gate")
