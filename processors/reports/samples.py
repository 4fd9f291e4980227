"""Read the data for the audit and confidence reports from the log. Pure.

The gate writes an `AuditDrawn` event for a finished job whether or not the job is sampled. `read_audits` joins each
such event with what happened later, by the id of the audit request:

    AuditDrawn(drawn=False)                                 the job was not sampled
    AuditDrawn(drawn=True)                                  the job is `waiting` for a review
    AuditDrawn(drawn=True) and Finding(finding="wrong")     the job is `judged` and `wrong`

It also collects the jobs that ran without a person's approval, through a timeout or under emergency access. This module
trusts the log; `verify` checks it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from decimal import Decimal
from typing import Final

import msgspec

from sluicegate.processors.reports.impact import RequestEnding
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import (
    AuditDrawn,
    Decision,
    Finding,
    ProbeRevealed,
    RequestEscalated,
    RequestKind,
    RequestOpened,
    Resolution,
)
from sluicegate.schemas.ids import BY_POLICY
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, AUDITS, COMMANDS, DECISIONS, RESOLUTIONS, SNAPSHOTS

REQUIRED_TOPICS: Final = (
    AUDITS,
    APPROVAL_EVENTS,
    RESOLUTIONS,
    DECISIONS,
    COMMANDS,
    SNAPSHOTS,
)
"""The topics that an audit report needs."""


class FinishedJob(msgspec.Struct, frozen=True):
    """A finished job, whether it was sampled, and the finding of the review, if any."""

    event: AuditDrawn
    finding: Finding | None
    overdue: int
    """How often the audit request passed its deadline without a review."""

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


class TimeoutApproval(msgspec.Struct, frozen=True, kw_only=True):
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
    review: RequestEnding


class AuditLog(msgspec.Struct, frozen=True, kw_only=True):
    """The data for a report."""

    drawn: list[FinishedJob]
    """The jobs that finished in the period, in the order in which they ended."""
    probes: list[ProbeRevealed]
    """The probes among the audit samples that people decided in the period."""
    timed_out: list[TimeoutApproval]
    break_glass_jobs: dict[str, list[BreakGlassJob]]
    """The jobs that ran under each emergency access command."""
    control_records: list[Record]
    """The policies and commands."""
    records: int
    newest_ms: int
    ends: dict[str, int]
    """The end offset of each partition of `agent.audits`, as `topic/partition`."""


class _AuditCollector:
    def __init__(self, period: tuple[int, int]) -> None:
        self._period = range(*period)
        self.drawn: list[AuditDrawn] = []
        self.probes: list[ProbeRevealed] = []
        self.findings: dict[str, Finding] = {}
        self.overdue: dict[str, int] = {}
        self.topics: dict[str, str] = {}
        self.approved: list[Resolution] = []
        self.reviews: defaultdict[tuple[str, str], list[Resolution]] = defaultdict(list)
        self.break_glass_decisions: list[Decision] = []
        self.ends: dict[str, int] = {}

    def add(self, event: object) -> None:
        if isinstance(event, AuditDrawn) and event.at_ms in self._period:
            self.drawn.append(event)
        elif isinstance(event, ProbeRevealed) and event.at_ms in self._period:
            if event.kind == "audit" and event.caught is not None:
                self.probes.append(event)
        elif isinstance(event, Finding):
            if event.revision_number >= self.findings.get(event.request_id, event).revision_number:
                self.findings[event.request_id] = event
        elif isinstance(event, RequestEscalated):
            self.overdue[event.request_id] = max(event.number, self.overdue.get(event.request_id, 0))
        elif isinstance(event, RequestOpened):
            self.topics[event.request_id] = event.topic
        elif isinstance(event, Decision) and event.break_glass is not None:
            self.break_glass_decisions.append(event)
        elif isinstance(event, Resolution):
            if event.kind == "break_glass":
                self.reviews[event.agent_id, event.job_id].append(event)
            if event.outcome == "approved" and _is_approved_by_timeout(event):
                self.approved.append(event)

    def find_review_outcome(self, event: Decision) -> RequestEnding:
        """Return how the review of a job under emergency access ended.

        Job ids can be used again, so this is the first review with that id after the decision.
        """
        later = [
            resolution
            for resolution in self.reviews[event.agent_id, event.job_id]
            if resolution.resolved_at_ms >= event.at_ms
        ]
        return min(later, key=lambda resolution: resolution.resolved_at_ms).outcome if later else "open"


def read_audits(records: Iterable[Record], codec: Codec, period: tuple[int, int]) -> AuditLog:
    """Read the data for a report on a period (start inclusive, end exclusive). The records may be in any order."""
    collector = _AuditCollector(period)
    control_records = []
    count = 0
    newest_ms = 0
    for record in records:
        count += 1
        newest_ms = max(newest_ms, record.timestamp_ms)
        if record.topic == AUDITS:
            partition_name = f"{record.topic}/{record.partition}"
            collector.ends[partition_name] = max(record.offset + 1, collector.ends.get(partition_name, 0))
        if record.topic in (SNAPSHOTS, COMMANDS):
            control_records.append(record)
        elif record.topic in REQUIRED_TOPICS:
            collector.add(codec.decode_or_none(record.value))
    drawn = sorted(collector.drawn, key=lambda draw: (draw.at_ms, draw.agent_id, draw.number))
    approved = sorted(collector.approved, key=lambda resolution: (resolution.resolved_at_ms, resolution.request_id))
    return AuditLog(
        drawn=[_to_finished_job(collector, draw) for draw in drawn],
        probes=collector.probes,
        timed_out=[_to_timeout_approval(collector, resolution) for resolution in approved],
        break_glass_jobs=_group_break_glass_jobs(collector),
        control_records=control_records,
        records=count,
        newest_ms=newest_ms,
        ends=dict(sorted(collector.ends.items())),
    )


def _is_approved_by_timeout(event: Resolution) -> bool:
    return not event.verdicts or any(verdict.approver_id.startswith(BY_POLICY) for verdict in event.verdicts)


def _to_finished_job(collector: _AuditCollector, event: AuditDrawn) -> FinishedJob:
    request_id = event.request_id or ""
    return FinishedJob(event, collector.findings.get(request_id), collector.overdue.get(request_id, 0))


def _to_timeout_approval(collector: _AuditCollector, event: Resolution) -> TimeoutApproval:
    rules = [verdict.approver_id for verdict in event.verdicts if verdict.approver_id.startswith(BY_POLICY)]
    return TimeoutApproval(
        at_ms=event.resolved_at_ms,
        request_id=event.request_id,
        kind=event.kind,
        job_id=event.job_id,
        agent_id=event.agent_id,
        topic=collector.topics.get(event.request_id),
        by=", ".join(rules) or "nobody",
    )


def _group_break_glass_jobs(collector: _AuditCollector) -> dict[str, list[BreakGlassJob]]:
    """Group jobs by emergency access command: each job once, even if it was judged again after a lapse."""
    by_command: defaultdict[str, dict[tuple[str, str], BreakGlassJob]] = defaultdict(dict)
    for event in sorted(
        collector.break_glass_decisions, key=lambda decision: (decision.at_ms, decision.agent_id, decision.seq)
    ):
        job = BreakGlassJob(
            at_ms=event.at_ms,
            job_id=event.job_id,
            agent_id=event.agent_id,
            topic=event.topic,
            review=collector.find_review_outcome(event),
        )
        by_command[event.break_glass or ""].setdefault((event.agent_id, event.job_id), job)
    return {command: list(jobs.values()) for command, jobs in sorted(by_command.items())}
