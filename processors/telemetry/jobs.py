"""Follow each open job through the journals, and record when it entered and left each stage.

A job that needs approval typically goes through these stages, each of which becomes a span of its trace:

    gate -> wait for a person -> gate -> wait for a worker -> worker -> review

Traces and metrics leave the system, so a job keeps only fixed strings and values that the gate has validated. It has no
payload, output, reason or name of a person.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.processors.telemetry.order import JournalEntry
from sluicegate.schemas.events import (
    AttemptEnded,
    AttemptStarted,
    Cause,
    Compared,
    Decision,
    Granted,
    Held,
    LookupAwaited,
    Parked,
    Quarantined,
    Result,
    SubmissionEvent,
)
from sluicegate.schemas.traceparent import get_traceparent
from sluicegate.streams.contract.topics import DECISIONS
from sluicegate.streams.views.jobs import JobView, apply, get_outcome

STAGES_MAX: Final = 40
PERSON: Final = "wait for a person"
MODEL: Final = "wait for a model"
QUEUED: Final = "wait for a worker"
WORKER: Final = "worker"
Value = str | int | list[str]


class Stage(msgspec.Struct):
    """A part of a job's life. Times are Kafka's append times, in ms since the epoch."""

    name: str
    began_ms: int
    ended_ms: int
    attributes: dict[str, Value]


class TracedJob(msgspec.Struct):
    """One job. ``current_stage`` is the stage that has not ended; ``traceparent`` is the agent's, or empty."""

    agent_id: str
    job_id: str
    traceparent: str
    began_ms: int
    reached_ms: int
    """The latest time at which a stage of the job began or ended."""
    topic: str = ""
    pool: str = ""
    outcome: str = ""
    waited_for_person: bool = False
    """Whether it has waited for a person."""
    view: JobView = JobView()
    decisions: int = 0
    starts: int = 0
    stages: list[Stage] = []
    current_stage: Stage | None = None
    judged: Cause | None = None
    """The input that caused the job's last decision."""
    parked_ms: dict[str, int] = {}
    """The append times of worker events that arrived early and were parked by the outputs processor, by event class."""

    def enter(self, name: str, at_ms: int, **attributes: Value) -> None:
        """End the current stage and begin the next. The job's time never goes back, even if brokers' clocks differ."""
        self.end_stage(at_ms)
        self.current_stage = Stage(name, self.reached_ms, self.reached_ms, attributes)
        self.waited_for_person = self.waited_for_person or name == PERSON

    def attribute_wait_to_model(self) -> None:
        """Rename the job's wait. Only its grant shows that a model approved it before any person was asked."""
        self.waited_for_person = False
        for stage in self.stages:
            if stage.name == PERSON:
                stage.name = MODEL

    def end_stage(self, at_ms: int) -> None:
        """End the current stage."""
        self.reached_ms = max(self.reached_ms, at_ms)
        if self.current_stage is not None and len(self.stages) < STAGES_MAX:
            self.current_stage.ended_ms = self.reached_ms
            self.stages.append(self.current_stage)
        self.current_stage = None


def list_rule_names(decision: Decision) -> list[str]:
    """The rules that determined a decision, as `layer/id`."""
    return [f"{rule.layer}/{rule.id}" for rule in decision.rules]


class Jobs:
    """The open jobs, by agent and job id. The gate limits how many an agent has, so none is dropped here."""

    def __init__(self) -> None:
        self.open: dict[tuple[str, str], TracedJob] = {}
        self.changed: set[tuple[str, str]] = set()
        """The jobs that the store has to write or delete. The store empties this."""

    def apply(self, seen: JournalEntry) -> TracedJob | None:
        """Return the job after this event; None if the event has no job, or the job's first event was not read."""
        event = seen.event
        key = getattr(event, "agent_id", ""), getattr(event, "job_id", "")
        is_first_event = (
            isinstance(event, SubmissionEvent) and seen.record.topic == DECISIONS and event.seq == event.submission_seq
        )
        if is_first_event:
            traceparent = get_traceparent(seen.record.headers)
            self.open[key] = TracedJob(*key, traceparent, began_ms=seen.input_ms, reached_ms=seen.input_ms)
        job = self.open.get(key)
        if job is not None:
            self.changed.add(key)
            state_before = job.view.state
            job.view = apply(job.view, event)
            _time_stages(job, seen, has_moved=job.view.state != state_before)
            job.outcome = get_outcome(event) or ""
            if job.outcome:
                job.end_stage(seen.record.timestamp_ms)
                del self.open[key]
        return job


def _time_stages(job: TracedJob, seen: JournalEntry, *, has_moved: bool) -> None:
    """Update a job's stages for one event. ``has_moved`` says whether the event changed the job's state.

    A processor's own stage, such as `gate`, begins when its input was appended, so it includes the wait in a backlog.
    """
    event, input_ms, written_ms = seen.event, seen.input_ms, seen.record.timestamp_ms
    match event:
        case Held() if job.current_stage is None or job.current_stage.name != "paused":
            job.enter("paused", input_ms)
        case LookupAwaited() if event.reading is not None:
            job.enter("look up facts", input_ms)
        case Compared():
            job.enter("compare with other agents", input_ms)
        case Decision():
            job.topic = event.topic
            job.judged = event.cause
            job.decisions += 1
            job.enter(
                "gate", input_ms, decision=event.decision, rules=list_rule_names(event), policy=event.policy_snapshot
            )
            has_moved = True  # a job that is judged again may wait again
        case Granted():
            if event.cause != job.judged:  # a later input caused the grant, such as an approval
                job.enter("gate", input_ms)
            if any(entry.kind == "model" for entry in event.basis) and event.attempt == 1:
                job.attribute_wait_to_model()
            job.pool = event.pool
            job.enter(QUEUED, written_ms, pool=event.pool, attempt=event.attempt)
        case Parked(event_type="Started" | "Output"):
            job.parked_ms.setdefault(event.event_type, input_ms)
        case AttemptStarted():
            job.starts += 1
        case AttemptEnded() if job.current_stage is not None:
            job.current_stage.attributes["outcome"] = event.outcome
            job.end_stage(input_ms)
        case Quarantined() | Result():
            job.enter("review", job.parked_ms.pop("Output", input_ms), decision=event.output_safety_decision)
            job.end_stage(written_ms)
        case _:
            pass
    if has_moved and job.view.state == "running":
        job.enter(WORKER, job.parked_ms.pop("Started", input_ms), pool=job.pool)
    elif has_moved and job.view.state in ("waiting", "output_held") and not isinstance(event, Result):
        job.enter(PERSON, written_ms, request_id=getattr(event, "request_id", None) or "")
