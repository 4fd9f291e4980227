"""Record the outcome of reviews that no job waits for. Pure.

There are two kinds: the review of a job that ran during emergency access (break-glass), and the second review of a
sampled approval. If the reviewer denies, the job counts as an error in the agent's trust. It is also judged again
before any further attempt, and neither emergency access nor a permit covers it then.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.base.context import get_approvers, get_decider
from sluicegate.processors.gate import audits, refusals
from sluicegate.processors.gate.permit_store import end_permits
from sluicegate.processors.gate.state import GateContext, JobEntry, load_job, save_job
from sluicegate.schemas.events import IncidentRecorded, Resolution


def on_break_glass_review(ctx: GateContext, event: Resolution) -> None:
    """Record the review of a job that ran during emergency access (break-glass)."""
    job = load_job(ctx, event.job_id)
    if job is None or job.review.emergency_request_id != event.request_id:
        detail = "not an open review"
    else:
        if event.outcome == "denied":
            job.approval.found_wrong = True
            audits.record_wrong_job(ctx, event.job_id, job)
            if job.approval.break_glass_until_ms:
                job.approval.break_glass_until_ms = ctx.at_ms  # a next attempt is judged again
        _record_approvers(job, event)
        save_job(ctx, event.job_id, job)
        detail = _BREAK_GLASS_NOTES[event.outcome]
    ctx.note("break_glass_review", detail, event.job_id, event.agent_id)


_BREAK_GLASS_NOTES: Final = {
    "approved": "it was right to run this",
    "denied": "it was wrong to run this",
    "expired": "nobody reviewed it in time",
    "withdrawn": "withdrawn",
}


def on_second_review(ctx: GateContext, event: Resolution) -> None:
    """Record the review of an approval by a second person, who did not know about the first approval.

    If the second person denies, the gate records an incident and counts the job as wrong. The first approval no longer
    holds: another attempt needs a new approval, and a permit that came with the first approval ends.
    """
    ctx.note("second_review", _SECOND_REVIEW_NOTES[event.outcome], event.job_id, event.agent_id)
    job = load_job(ctx, event.job_id)
    # The job id may have been used again for other content since the approval.
    is_same_job = job is not None and event.job_hash in (job.job_hash, job.edited_hash)
    reviewed_job = job if is_same_job else None
    if event.outcome == "denied":
        reason = event.verdicts[-1].reason if event.verdicts else None
        detail = f"a second reviewer disagrees with the approval{f': {reason}' if reason else ''}"
        ctx.journal(IncidentRecorded, job_id=event.job_id, agent_id=event.agent_id, detail=detail)
        end_permits(ctx, [event.of_request_id or ""], "denied", by=get_decider(event), job_id=event.job_id)
        if reviewed_job is not None:
            refusals.record_answer(ctx, reviewed_job, is_yes=False)
            reviewed_job.approval.found_wrong = True
            reviewed_job.approval.is_by_person = False
            reviewed_job.approval.invalidate()
            reviewed_job.judged.policy_digest = ""  # makes `resume` judge the job again
            audits.record_wrong_job(ctx, event.job_id, reviewed_job)
    if reviewed_job is not None:
        _record_approvers(reviewed_job, event)
        save_job(ctx, event.job_id, reviewed_job)


_SECOND_REVIEW_NOTES: Final = {
    "approved": "a second reviewer agrees",
    "denied": "a second reviewer disagrees",
    "expired": "no second reviewer answered in time",
    "withdrawn": "withdrawn",
}


def _record_approvers(job: JobEntry, event: Resolution) -> None:
    for person in get_approvers(event):
        audits.record_approver(job, person)
