"""Reviews after the fact: of jobs that ran during emergency access, and second reviews of approvals. Pure."""

from __future__ import annotations

from typing import Final

from sluicegate.processors.gate import audits
from sluicegate.processors.gate.permits import end
from sluicegate.processors.gate.state import GateTurn, Job, entry_name, job_of
from sluicegate.processors.turn.turn import approvers
from sluicegate.schemas.events import IncidentRecorded, Resolution


def on_review(turn: GateTurn, event: Resolution) -> None:
    """Record the review of a job that ran during emergency access (break-glass)."""
    job = job_of(turn, event.job_id)
    if job is None or job.review_id != event.request_id:
        detail = "not an open review"
    else:
        if event.outcome == "denied":
            job.found_wrong = True
            audits.found_wrong(turn, event.job_id, job)
            if job.glass_until_ms:
                job.glass_until_ms = turn.at_ms  # a next attempt is judged again
        _looked(job, event)
        turn.put(entry_name(event.job_id), job)
        detail = _REVIEWED[event.outcome]
    turn.note("break_glass_review", detail, event.job_id, event.agent_id)


_REVIEWED: Final = {
    "approved": "it was right to run this",
    "denied": "it was wrong to run this",
    "expired": "nobody reviewed it in time",
    "withdrawn": "withdrawn",
}


def on_second_review(turn: GateTurn, event: Resolution) -> None:
    """Record the review of an approval by a second person, who did not know about the first one.

    If the second person denies, that is an incident and the job counts as wrong. The first approval ends: another
    attempt needs a new one, and its permit for later jobs ends.
    """
    turn.note("second_review", _SECOND[event.outcome], event.job_id, event.agent_id)
    job = job_of(turn, event.job_id)
    known = None if job is None or event.job_hash not in (job.job_hash, job.edited_hash) else job
    if event.outcome == "denied":
        said = event.verdicts[-1].reason if event.verdicts else None
        detail = f"a second reviewer disagrees with the approval{f': {said}' if said else ''}"
        turn.journal(IncidentRecorded, job_id=event.job_id, agent_id=event.agent_id, detail=detail)
        end(turn, event.of_request_id)
        if known is not None:
            known.found_wrong, known.labelled = True, False
            known.satisfied, known.digest = [], ""
            audits.found_wrong(turn, event.job_id, known)
    if known is not None:
        _looked(known, event)
        turn.put(entry_name(event.job_id), known)


_SECOND: Final = {
    "approved": "a second reviewer agrees",
    "denied": "a second reviewer disagrees",
    "expired": "no second reviewer answered in time",
    "withdrawn": "withdrawn",
}


def _looked(job: Job, event: Resolution) -> None:
    for person in approvers(event):
        audits.approved(job, person)
