"""Where a job stands, from its records in the log. Pure: every door that has read the same says the same."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import Final, Literal, NamedTuple

from sluicegate.clients.jobs.outcomes import INTENTS, Handle, JobFold
from sluicegate.schemas.events import (
    LATE_REPORT_MS_MAX,
    AttemptEnded,
    Closed,
    Compared,
    Decision,
    Event,
    Grant,
    Granted,
    Held,
    Noted,
    Quarantined,
    Result,
)
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.engine import Record

STARTED: Final = "started"
"""The kind of the note with which `outputs` accepts a start. Its detail is who started."""
_CLOCKS_DIFFER_MS_MAX: Final = 3_600_000

Phase = Literal["paused", "waiting", "queued", "ready", "running", "output_held", "ended"]


class Entry(NamedTuple):
    """A record and its event."""

    record: Record
    event: Event


def runner_of(claim: str) -> str:
    """The name in the log of the call that runs a job. It is a hash, because agents choose their claims."""
    return f"{AGENT_POOL}.{hashlib.sha256(claim.encode()).hexdigest()[:24]}"


def ends_job(event: Event) -> bool:
    """Whether an event is the gate's last one about a job."""
    return isinstance(event, Closed) or (isinstance(event, Decision) and event.decision == "DENY")


class Job:
    """One job. ``entries`` are in the order of each topic; topics may have been read to different times.

    ``job_hash`` is that of the submitted content, and empty until the gate has accepted the job. ``grant`` is the
    current one if the agent runs the job itself, and ``runner`` whoever has started the current attempt.
    ``succeeded`` is what its report said, and None without one.
    """

    def __init__(self, agent_id: str, job_id: str, entries: Iterable[Entry], keys: Keyring) -> None:
        self.job_id, self.job_hash = job_id, ""
        self.fold = JobFold(Handle.of_job(agent_id, job_id), keys)
        self.decision: Decision | None = None
        self.grant: Grant | None = None
        self.grant_record: Record | None = None
        self.runner: str | None = None
        self.succeeded: bool | None = None
        self.result: Result | None = None
        self.phase: Phase = "queued"
        self._granted: Granted | None = None
        current = _without_revised_end(_current(list(entries)))
        self._overdue_at_ms = max((record.timestamp_ms for record, event in current if _is_lost(event)), default=0)
        self.closed = any(isinstance(each.event, Closed) for each in current)
        """Whether the gate has ended it. The phase is `ended` only when its result is read, too."""
        for _, event in current:
            self.fold.see(event)
            self._see_gate(event)
        if self._granted is not None:
            self._see_attempt(self._granted, current)

    @property
    def by_agent(self) -> bool:
        """Whether the agent runs it itself."""
        return self.decision is not None and self.decision.pool == AGENT_POOL

    def accepts_report(self, now_ms: int) -> bool:
        """Whether `outputs` would review a report now: the job runs, or has ended for lack of one not long ago."""
        return self.phase == "running" or now_ms < self._overdue_at_ms + LATE_REPORT_MS_MAX

    def _see_gate(self, event: Event) -> None:
        if isinstance(event, Decision):
            self.decision, self._granted = event, None
            self.job_hash = self.job_hash or event.job_hash
            self.phase = "waiting" if event.request_id else "queued"
        elif isinstance(event, Held):
            self.job_hash, self.phase, self._granted = self.job_hash or event.job_hash, "paused", None
        elif isinstance(event, Granted):
            self._granted, self.phase = event, "queued"
        elif isinstance(event, Noted) and event.kind == "attempt_lost":
            self._granted, self.phase = None, "waiting"
        # The gate's end of a job may be read before the result that it refers to.
        if ends_job(event) and not (isinstance(event, Closed) and event.by == "outputs"):
            self.phase = "ended"
            self.fold.result_absent()

    def _see_attempt(self, granted: Granted, entries: list[Entry]) -> None:
        attempt = 1
        phase: Phase | None = None
        for record, event in entries:
            if isinstance(event, Grant) and event.grant_id == granted.grant_id:
                self.grant, self.grant_record = event, record
            elif isinstance(event, Noted) and event.kind == STARTED and attempt == granted.attempt:
                self.runner, phase = event.detail, "running"
            elif isinstance(event, AttemptEnded):
                attempt = event.attempt + 1
                phase = "queued" if attempt > granted.attempt else None  # the gate says what follows
            elif isinstance(event, Quarantined):
                phase, self.succeeded = "output_held", event.succeeded
            elif isinstance(event, Result):
                self.succeeded, self.result = event.succeeded, event
                phase = "ended" if event.output is not None or self.closed else "output_held"
        if self.phase != "ended":
            self.phase = phase or ("queued" if self.grant is None else "ready")


def _is_lost(event: Event) -> bool:
    """Whether an event says that the report of a job that its agent runs has not come in time."""
    if isinstance(event, AttemptEnded):
        return event.outcome == "lost" and (event.worker_id or "").startswith(f"{AGENT_POOL}.")
    return isinstance(event, Closed) and (event.outcome, event.by) == ("unknown", "gate")


def _without_revised_end(entries: list[Entry]) -> list[Entry]:
    """Without the end as `unknown`, if a late report has followed it."""
    is_reported = any(
        isinstance(event, (Result, Quarantined)) or (isinstance(event, Closed) and event.by == "outputs")
        for _, event in entries
    )
    return [entry for entry in entries if not (is_reported and _is_lost(entry.event))]


def _current(entries: list[Entry]) -> list[Entry]:
    """Without those of an earlier job with the same id: the gate forgets an id two days after its job has ended."""
    begun = [
        record.timestamp_ms
        for record, event in entries
        if isinstance(event, (Decision, Held, Compared)) and event.cause.topic == INTENTS
    ]
    since_ms = max(begun, default=0) - _CLOCKS_DIFFER_MS_MAX
    return [each for each in entries if each.record.timestamp_ms >= since_ms]
