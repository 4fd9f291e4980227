"""Detect an agent that keeps running jobs itself without reporting their outputs. Pure.

An output that is not reported escapes output review. But a closed laptop, a crash or a Sluicegate outage also leaves
reports missing, and should not cost the agent its autonomy level. So only repeated cases count:

    five jobs were open together, and none was reported   one occasion, no violation
    a report was missing on three separate occasions      a violation
    twenty reports are missing                            a violation, even on one occasion

The check runs at the agent's next intent, before that intent is judged. Only then is it certain that the agent can
reach Sluicegate, and by then an agent that was merely suspended has sent its reports.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.gate import trust
from sluicegate.processors.gate.state import GateContext, JobEntry, MissingReport
from sluicegate.schemas.events import Intent

VIOLATION_OCCASIONS: Final = 3
VIOLATION_JOBS: Final = 20
"""This many occasions or this many jobs count as a violation. Jobs that were open together are one occasion."""
EXPIRES_AFTER_REPORTS: Final = 100
EXPIRES_AFTER_MS: Final = 7 * 86_400_000
"""A missing report is forgotten after this time, or once the agent has sent `EXPIRES_AFTER_REPORTS` other reports."""


def record_missing_report(ctx: GateContext, job_id: str, job: JobEntry) -> None:
    """Record that a job's report is overdue."""
    missing = MissingReport(job_id, job.attempt.granted_at_ms, ctx.at_ms, ctx.state.reports)
    ctx.state.unreported = [*ctx.state.unreported, missing][-VIOLATION_JOBS:]


def clear_missing_report(ctx: GateContext, job_id: str) -> None:
    """Remove a job whose report has arrived late."""
    ctx.state.unreported = [missing for missing in ctx.state.unreported if missing.job_id != job_id]


def check_missing_reports(ctx: GateContext, intent: Intent) -> None:
    """Drop missing reports that are old or may be due to an outage. If too many remain, count one violation."""
    state = ctx.state
    state.unreported = [
        missing
        for missing in state.unreported
        if (missing.is_confirmed or intent.api_fault_at_ms < missing.granted_at_ms)
        and state.reports - missing.reports_before < EXPIRES_AFTER_REPORTS
        and ctx.at_ms - missing.overdue_at_ms < EXPIRES_AFTER_MS
    ]
    occasions = occasion_end_ms = 0
    for missing in state.unreported:
        missing.is_confirmed = True
        if missing.granted_at_ms >= occasion_end_ms:
            occasions += 1
            occasion_end_ms = missing.overdue_at_ms
    if occasions >= VIOLATION_OCCASIONS or len(state.unreported) >= VIOLATION_JOBS:
        job_id = state.unreported[-1].job_id
        ctx.note("unreported", f"{len(state.unreported)} recent jobs were never reported", job_id, ctx.key)
        state.unreported = []
        trust.record_violation(ctx, "policy_violation", job_id)
