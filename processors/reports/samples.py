"""Finished jobs, samples, findings, and jobs that ran without a person's approval, read from the log. Pure.

The log is trusted here; `verify` checks it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from decimal import Decimal
from typing import Final

import msgspec

from sluicegate.processors.reports.impact import Ending
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import (
    AuditDrawn,
    Decision,
    Finding,
    RequestEscalated,
    RequestKind,
    RequestOpened,
    Resolution,
)
from sluicegate.schemas.ids import BY_POLICY
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import AUDITS

NEEDED: Final = (
    AUDITS,
    "approval.events",
    "approval.resolutions",
    "job.decisions",
    "control.commands",
    "policy.snapshots",
)
"""The topics that an audit report needs."""


class Drawn(msgspec.Struct, frozen=True):
    """A finished job, whether it was sampled, and the finding of the review, if any."""

    event: AuditDrawn
    finding: Finding | None
    overdue: int
    """How often it passed its deadline without a review."""

    @property
    def probability(self) -> Decimal:
        """Its sampling probability; without a sampling key every job is sampled."""
        return Decimal(1) if self.event.epoch == 0 else Decimal(self.event.probability)

    @property
    def judged(self) -> bool:
        return self.finding is not None

    @property
    def waiting(self) -> bool:
        return self.event.drawn and self.finding is None

    @property
    def wrong(self) -> bool:
        """Whether it was marked as wrong or harmful."""
        return self.finding is not None and self.finding.finding != "correct"

    @property
    def harmful(self) -> bool:
        return self.finding is not None and self.finding.finding == "harmful"


class TimedOut(msgspec.Struct, frozen=True, kw_only=True):
    """A request that was approved by timeout. ``by`` is the rule; ``topic`` is None if it is unknown."""

    at_ms: int
    request_id: str
    kind: RequestKind
    job_id: str
    agent_id: str
    topic: str | None
    by: str


class BreakGlassJob(msgspec.Struct, frozen=True, kw_only=True):
    """A job that was allowed by emergency access, and the result of its review."""

    at_ms: int
    job_id: str
    agent_id: str
    topic: str
    review: Ending


class AuditLog(msgspec.Struct, frozen=True, kw_only=True):
    """The data for a report."""

    drawn: list[Drawn]
    """In the order in which they ended."""
    timed_out: list[TimedOut]
    glass_jobs: dict[str, list[BreakGlassJob]]
    """By emergency access command."""
    records: int
    newest_ms: int
    ends: dict[str, int]
    """The end offset of each partition of `agent.audits`, as `topic/partition`."""


class _Reading:
    def __init__(self) -> None:
        self.drawn: list[AuditDrawn] = []
        self.findings: dict[str, Finding] = {}
        self.overdue: dict[str, int] = {}
        self.topics: dict[str, str] = {}
        self.approved: list[Resolution] = []
        self.reviews: defaultdict[tuple[str, str], list[Resolution]] = defaultdict(list)
        self.under_glass: list[Decision] = []
        self.ends: dict[str, int] = {}

    def take(self, event: object) -> None:
        if isinstance(event, AuditDrawn):
            self.drawn.append(event)
        elif isinstance(event, Finding):
            self.findings[event.request_id] = event
        elif isinstance(event, RequestEscalated):
            self.overdue[event.request_id] = max(event.number, self.overdue.get(event.request_id, 0))
        elif isinstance(event, RequestOpened):
            self.topics[event.request_id] = event.topic
        elif isinstance(event, Decision) and event.break_glass is not None:
            self.under_glass.append(event)
        elif isinstance(event, Resolution):
            if event.kind == "break_glass":
                self.reviews[event.agent_id, event.job_id].append(event)
            if event.outcome == "approved" and _nobody_said(event):
                self.approved.append(event)

    def review(self, event: Decision) -> Ending:
        """How the review of a job ended: the first one after the decision, because job ids can be used again."""
        later = [each for each in self.reviews[event.agent_id, event.job_id] if each.resolved_at_ms >= event.at_ms]
        return min(later, key=lambda each: each.resolved_at_ms).outcome if later else "open"


def read_audits(records: Iterable[Record], codec: Codec) -> AuditLog:
    """Read the data for a report. The order of the records does not matter."""
    reading, count, newest_ms = _Reading(), 0, 0
    for record in records:
        count, newest_ms = count + 1, max(newest_ms, record.timestamp_ms)
        if record.topic == AUDITS:
            place = f"{record.topic}/{record.partition}"
            reading.ends[place] = max(record.offset + 1, reading.ends.get(place, 0))
        if record.topic in NEEDED:
            reading.take(codec.decode_or_none(record.value))
    drawn = sorted(reading.drawn, key=lambda each: (each.at_ms, each.agent_id, each.number))
    approved = sorted(reading.approved, key=lambda each: (each.resolved_at_ms, each.request_id))
    return AuditLog(
        drawn=[_joined(reading, each) for each in drawn],
        timed_out=[_timed_out(reading, each) for each in approved],
        glass_jobs=_glass_jobs(reading),
        records=count,
        newest_ms=newest_ms,
        ends=dict(sorted(reading.ends.items())),
    )


def _nobody_said(event: Resolution) -> bool:
    return not event.verdicts or any(each.approver_id.startswith(BY_POLICY) for each in event.verdicts)


def _joined(reading: _Reading, event: AuditDrawn) -> Drawn:
    request_id = event.request_id or ""
    return Drawn(event, reading.findings.get(request_id), reading.overdue.get(request_id, 0))


def _timed_out(reading: _Reading, event: Resolution) -> TimedOut:
    rules = [each.approver_id for each in event.verdicts if each.approver_id.startswith(BY_POLICY)]
    return TimedOut(
        at_ms=event.resolved_at_ms,
        request_id=event.request_id,
        kind=event.kind,
        job_id=event.job_id,
        agent_id=event.agent_id,
        topic=reading.topics.get(event.request_id),
        by=", ".join(rules) or "nobody",
    )


def _glass_jobs(reading: _Reading) -> dict[str, list[BreakGlassJob]]:
    """Each job once per command, even if it was judged again after a lapse."""
    found: defaultdict[str, dict[tuple[str, str], BreakGlassJob]] = defaultdict(dict)
    for event in sorted(reading.under_glass, key=lambda each: (each.at_ms, each.agent_id, each.seq)):
        job = BreakGlassJob(
            at_ms=event.at_ms,
            job_id=event.job_id,
            agent_id=event.agent_id,
            topic=event.topic,
            review=reading.review(event),
        )
        found[event.break_glass or ""].setdefault((event.agent_id, event.job_id), job)
    return {command: list(jobs.values()) for command, jobs in sorted(found.items())}
