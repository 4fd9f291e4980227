"""Follows each open job through the journals: when it came, and the stages that it went through.

It keeps only words that are ours or that the gate has checked: no payload, output, reason or name of a person.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

import msgspec

from sluicegate.processors.telemetry.order import INTENTS, Seen
from sluicegate.schemas.events import (
    AttemptEnded,
    Cause,
    Closed,
    Compared,
    Decision,
    Event,
    Granted,
    Held,
    Noted,
    Quarantined,
    Result,
)
from sluicegate.schemas.traceparent import traceparent_in

JOBS_MAX: Final = 50_000
"""How many open jobs are followed. Beyond that the oldest is dropped."""
STAGES_MAX: Final = 40
PERSON: Final = "wait for a person"
QUEUED: Final = "wait for a worker"
WORKER: Final = "worker"
Value = str | int | list[str]


class Stage(msgspec.Struct):
    """A part of a job's life. Times are Kafka's append times, in ms since the epoch."""

    name: str
    began_ms: int
    ended_ms: int
    attributes: dict[str, Value]


class Job(msgspec.Struct):
    """One job. ``now`` is the stage that has not ended; ``traceparent`` is the agent's, or empty."""

    agent_id: str
    job_id: str
    traceparent: str
    began_ms: int
    reached_ms: int
    topic: str = ""
    pool: str = ""
    outcome: str = ""
    asked: bool = False
    """Whether it has waited for a person."""
    lost: bool = False
    decisions: int = 0
    starts: int = 0
    stages: list[Stage] = []
    now: Stage | None = None
    judged: Cause | None = None
    parked_ms: dict[str, int] = {}
    """When a worker's events were appended that output review read too early, by their class."""

    def enter(self, name: str, at_ms: int, **attributes: Value) -> None:
        """End the current stage and begin the next. Time never goes back, though the clocks of brokers differ."""
        self.leave(at_ms)
        self.now = Stage(name, self.reached_ms, self.reached_ms, attributes)
        self.asked = self.asked or name == PERSON

    def leave(self, at_ms: int) -> None:
        """End the current stage."""
        self.reached_ms = max(self.reached_ms, at_ms)
        if self.now is not None and len(self.stages) < STAGES_MAX:
            self.now.ended_ms = self.reached_ms
            self.stages.append(self.now)
        self.now = None


def rules_of(decision: Decision) -> list[str]:
    """The rules that determined a decision, as `layer/id`."""
    return [f"{rule.layer}/{rule.id}" for rule in decision.rules]


def outcome_of(event: Event, job: Job | None) -> str:
    """How a job ends with this event; empty if it does not."""
    if isinstance(event, Decision) and event.decision == "DENY":
        return "" if job is not None and job.lost else "denied"  # after a lost attempt `Closed` follows
    return event.outcome if isinstance(event, Closed) else ""


class Jobs:
    """The open jobs, by agent and job id."""

    def __init__(self) -> None:
        self.open: OrderedDict[tuple[str, str], Job] = OrderedDict()

    def see(self, seen: Seen) -> Job | None:
        """The job after this event; None if it is about no job whose beginning was read."""
        event = seen.event
        key = getattr(event, "agent_id", ""), getattr(event, "job_id", "")
        if key not in self.open and isinstance(event, (Decision, Held, Compared)) and event.cause.topic == INTENTS:
            self.open[key] = Job(*key, traceparent_in(seen.record.headers), seen.input_ms, seen.input_ms)
            if len(self.open) > JOBS_MAX:
                self.open.popitem(last=False)
        job = self.open.get(key)
        if job is not None:
            _advance(job, seen)
            job.outcome = outcome_of(event, job)
            if job.outcome:
                job.leave(seen.record.timestamp_ms)
                del self.open[key]
        return job


def _advance(job: Job, seen: Seen) -> None:
    event, input_ms, written_ms = seen.event, seen.input_ms, seen.record.timestamp_ms
    match event:
        case Held() if job.now is None or job.now.name != "paused":
            job.enter("paused", input_ms)
        case Compared():
            job.enter("compare with other agents", input_ms)
        case Decision():
            job.topic, job.judged, job.decisions = event.topic, event.cause, job.decisions + 1
            job.enter("gate", input_ms, decision=event.decision, rules=rules_of(event), policy=event.policy_snapshot)
            if event.decision == "REQUIRE_APPROVAL":
                job.enter(PERSON, written_ms, request_id=event.request_id or "")
        case Granted():
            if event.cause != job.judged:
                job.enter("gate", input_ms)
            job.pool = event.pool
            job.enter(QUEUED, written_ms, pool=event.pool, attempt=event.attempt)
        case Noted(kind="parked", detail="Started" | "Output" as name):
            job.parked_ms.setdefault(name, input_ms)
        case Noted(kind="started"):
            job.starts += 1
            job.enter(WORKER, job.parked_ms.pop("Started", input_ms), pool=job.pool)
        case Noted(kind="progress") if job.now is not None and job.now.name == QUEUED:
            job.enter(WORKER, input_ms, pool=job.pool)  # it started before the place where reading began
        case AttemptEnded() if job.now is not None:
            job.lost = job.lost or event.outcome == "lost"
            job.now.attributes["outcome"] = event.outcome
            job.leave(input_ms)
        case Noted(kind="attempt_lost"):
            job.enter(PERSON, written_ms, request_id=event.detail or "")
        case Quarantined() | Result():
            job.enter("review", job.parked_ms.pop("Output", input_ms), decision=event.output_safety_decision)
            job.leave(written_ms)
            if isinstance(event, Quarantined):
                job.enter(PERSON, written_ms, request_id=event.request_id)
        case _:
            pass
