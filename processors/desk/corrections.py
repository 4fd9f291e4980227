"""Let people correct the finding of an audit, for as long as the desk remembers its request. Pure.

Stopping is easier than allowing, so only a correction in the agent's favour needs a second person:

    Ken changes `correct` to `wrong`     CorrectionAccepted, and the gate is told
    Ken changes `wrong` to `correct`     CorrectionAccepted(needs_second_person=True)
    Mei sends the same correction        CorrectionAccepted, and the gate is told

The request stays resolved. Everybody who could have decided it may correct it.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.desk import scores
from sluicegate.processors.desk.eligibility import Fault, Voter, resolve_voter
from sluicegate.processors.desk.handling import NOTE_CHARS_MAX
from sluicegate.processors.desk.resolve import authenticate_person, refuse
from sluicegate.processors.desk.state import (
    DeskContext,
    RequestEntry,
    StandingFinding,
    decode_request,
    entry_name,
    load_duty,
    load_entry,
)
from sluicegate.processors.desk.verdict_checks import check_error_finding
from sluicegate.schemas.events import FINDINGS, Correction, CorrectionAccepted, CorrectionForwarded
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import RESOLUTIONS

REVISIONS_MAX: Final = 10
"""After this many corrections, a finding can only become worse."""


def on_correction(ctx: DeskContext, event: Correction) -> None:
    """Accept a correction, or refuse it with the reason."""
    person = authenticate_person(ctx, event, "correction", event.correction_id, None)
    if person is None:
        return
    entry = load_entry(ctx, event.request_id)
    if entry is None or entry.finding is None:
        fault: Fault | None = "no_finding", "only an audit sample with a finding from the last 30 days can be corrected"
    else:
        fault = _check_content(event, entry.finding) or _count(ctx, event, entry, entry.finding, person)
    if fault is not None:
        refuse(ctx, "correction", event.correction_id, *fault, None, f"person/{person}")


def _check_content(event: Correction, standing: StandingFinding) -> Fault | None:
    if event.revision_number != standing.revision_number + 1:
        return "bad_finding", "somebody has corrected this finding since; open the sample again"
    if event.finding == standing.kind:
        return "bad_finding", f"the finding is already `{standing.kind}`; choose another one"
    if not 0 < len(event.reason.strip()) <= NOTE_CHARS_MAX:
        return (
            "incomplete",
            f"a correction needs a reason of at most {NOTE_CHARS_MAX} characters; say what was mistaken",
        )
    return check_error_finding(event.finding, event)


def _count(
    ctx: DeskContext, event: Correction, entry: RequestEntry, standing: StandingFinding, person: str
) -> Fault | None:
    """Count a valid correction, or return why this person may not send it."""
    request = decode_request(ctx, entry)
    voter = resolve_voter(ctx, entry, request, person, load_duty(ctx, person))
    if not isinstance(voter, Voter):
        return voter
    needs_second_person = False
    if FINDINGS.index(event.finding) < FINDINGS.index(standing.kind):
        proposers = standing.proposed_by.get(event.finding, [])
        if scores.is_flagged(ctx, person):
            return "not_eligible", "you are flagged, so other people must correct a finding in the agent's favour"
        if person in proposers or voter.member in proposers:
            return "already_voted", "you have already sent this correction; another person must send it, too"
        if standing.revision_number >= REVISIONS_MAX:
            return "bad_finding", f"this finding was corrected {REVISIONS_MAX} times, so it can only become worse"
        needs_second_person = not proposers or not _still_counts(ctx, proposers[0])
    ctx.journal(
        CorrectionAccepted,
        correction_id=event.correction_id,
        request_id=event.request_id,
        job_id=entry.job_id,
        agent_id=entry.agent_id,
        by=person,
        revision_number=event.revision_number,
        finding=event.finding,
        reason=event.reason,
        needs_second_person=needs_second_person,
    )
    if needs_second_person:
        standing.proposed_by[event.finding] = [person, voter.member]
    else:
        entry.finding = StandingFinding(event.finding, event.revision_number)
        forwarded = CorrectionForwarded(
            request_id=event.request_id,
            job_id=entry.job_id,
            agent_id=entry.agent_id,
            by=person,
            revision_number=event.revision_number,
            finding=event.finding,
            error_class=event.error_class,
            severity=event.severity,
            reason=event.reason,
        )
        ctx.send(
            RESOLUTIONS, request.reply_key, forwarded, derive_id("correction", event.request_id, event.revision_number)
        )
    ctx.put(entry_name(event.request_id), entry)
    return None


def _still_counts(ctx: DeskContext, proposer: str) -> bool:
    return ctx.control.desk.get_person(proposer) is not None and not scores.is_flagged(ctx, proposer)
