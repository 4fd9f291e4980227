"""The status of a job, from its records in the log. Pure: the same records give the same status in every instance."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import NamedTuple

from sluicegate.api.jobs.large_jobs import LARGE_BYTES
from sluicegate.clients.jobs.outcomes import Handle, JobFold
from sluicegate.schemas.events import (
    LATE_REPORT_MS_MAX,
    AttemptEnded,
    Closed,
    ConfirmationAnswer,
    Event,
    Grant,
    Quarantined,
    Result,
    SubmissionEvent,
)
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.views.jobs import OUTCOMES, JobState, get_runner_at_grant


class Entry(NamedTuple):
    """A record and its event."""

    record: Record
    event: Event


def derive_runner_id(claim: str) -> str:
    """Return the id that the log uses for the call that runs a job.

    It is a hash, because agents choose their claims.
    """
    return f"{AGENT_POOL}.{hashlib.sha256(claim.encode()).hexdigest()[:24]}"


class TrackedJob:
    """The latest job with an id. ``entries`` may be in any order, and topics may have been read to different times.

    ``job_hash`` is that of the submitted content, and empty until the gate has accepted the job. ``grant`` is the
    current one if the agent runs the job itself, and ``runner`` whoever has started the current attempt.
    ``succeeded`` is what its report said, and None without one.
    """

    def __init__(self, agent_id: str, job_id: str, entries: Iterable[Entry], keys: Keyring) -> None:
        self.fold = JobFold(Handle.of_job(agent_id, job_id), keys)
        entries = list(entries)
        self.is_large = any(len(record.value) > LARGE_BYTES for record, _ in entries)
        for _, event in entries:
            self.fold.apply(event)
        submission = self.fold.submission
        view = submission.view
        self.job_id, self.job_hash = job_id, submission.job_hash
        self.decision, self.result, self.runner = submission.decision, submission.result, view.worker_id
        self.closed = view.gate_state == view.state and view.has_ended
        """Whether the gate has ended it."""
        # The gate's final event may be read before the result, which the response must include.
        self.state: JobState = "running" if self.fold.wanted_result is not None else view.state or "queued"
        self.grant: Grant | None = None
        self.grant_record: Record | None = None
        self.succeeded: bool | None = None
        self._overdue_at_ms = 0
        for record, event in entries:
            if isinstance(event, (Grant, SubmissionEvent)) and event.submission_seq == view.submission_seq:
                self._apply(record, event, view.attempt)

    def _apply(self, record: Record, event: Event, attempt: int) -> None:
        if isinstance(event, Grant) and event.attempt == attempt:
            self.grant, self.grant_record = event, record
        elif self.state == "ready" and (runner := get_runner_at_grant(event, record.timestamp_ms)) is not None:
            self.state, self.runner = "running", runner  # output review records the same, with its next commit
        elif isinstance(event, (Quarantined, Result)):
            self.succeeded = event.succeeded
        elif _is_overdue(event):
            self._overdue_at_ms = max(self._overdue_at_ms, record.timestamp_ms)

    @property
    def has_ended(self) -> bool:
        """Whether it has an outcome, and its result is read if it has one."""
        return self.state in OUTCOMES

    @property
    def by_agent(self) -> bool:
        """Whether the agent runs it itself."""
        return self.decision is not None and self.decision.pool == AGENT_POOL

    @property
    def topic(self) -> str | None:
        """Its topic; None until it is judged."""
        named = self.grant or self.decision
        return None if named is None else named.topic

    @property
    def confirmation(self) -> ConfirmationAnswer | None:
        """What was last reported about the question to its user."""
        recorded = self.fold.submission.confirmation
        return None if recorded is None else recorded.answer

    @property
    def asks_user(self) -> bool:
        """Whether it waits for its user's confirmation."""
        return (
            self.state == "waiting" and self.decision is not None and self.decision.asks_user and not self.confirmation
        )

    def accepts_report(self, now_ms: int) -> bool:
        """Whether `outputs` would review a report now: the job is running, or recently timed out without a report."""
        is_late = self.succeeded is None and now_ms < self._overdue_at_ms + LATE_REPORT_MS_MAX
        return self.state == "running" or is_late


def _is_overdue(event: Event) -> bool:
    """Whether an event says that the agent's report for a job is overdue."""
    if isinstance(event, AttemptEnded):
        return event.outcome == "lost" and (event.worker_id or "").startswith(f"{AGENT_POOL}.")
    return isinstance(event, Closed) and (event.outcome, event.by) == ("unknown", "gate")
