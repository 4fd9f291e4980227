"""Check that each approval request in a proof is about its job, and has ended once and as its verdicts say.

A reviewer signs the id of a request. That id is derived from the event that opened the request, and it is all that ties
a verdict to one job and one question. So the ids are derived again here. For example, Ken signs in an audit that a
finished job was correct. A dishonest desk could present that signed verdict as the approval of a waiting job, but the
waiting job's events do not give the id that Ken signed.

`proven_job.py` checks that each counted verdict is the one that was signed. This module is pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec.structs import replace

from sluicegate.policies.people.offers import is_barred
from sluicegate.processors.gate.requests import derive_request_id
from sluicegate.processors.tree.proof import RECORDS_MAX
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import BY_FAILSAFE, BY_MODEL, BY_POLICY, derive_id

_OPENED_FIELDS: Final = ("agent_id", "topic", "queue", "tier", "reason", "expires_at_ms")


def iter_request_faults(records: ProvenRecords) -> Iterator[str]:
    """Yield what does not fit in the requests, their ends, and the findings of audits. The texts are not escaped."""
    yield from _iter_origin_faults(records)
    ends = records.list_all(ev.Resolved)
    for resolved in ends:
        if _count_for_request(ends, resolved.request_id) > 1:
            yield f"request {resolved.request_id} has ended twice"
        elif fault := _find_end_fault(records, resolved):
            yield f"request {resolved.request_id} {fault}"
    # The desk writes `Resolved` to its journal, and sends a `Resolution` to the step that has asked.
    for resolution in records.list_own(ev.Resolution):
        if not any(_is_same_end(resolved, resolution) for resolved in ends):
            yield f"request {resolution.request_id} was acted on with a resolution that the desk has not recorded"
    findings = records.list_own(ev.Finding)
    for finding in findings:
        revisions = [other for other in findings if other.request_id == finding.request_id]
        is_unique = sum(other.revision_number == finding.revision_number for other in revisions) == 1
        if is_unique and finding.revision_number:
            if not _is_corrected(records, finding, revisions):
                yield f"the correction to `{finding.finding}` is not signed by the people whom it needs"
        elif not is_unique or finding.replaces or not _is_signed(records, finding):
            yield f"the finding `{finding.finding}` is not what the auditor has signed"


def _count_for_request(events: Iterable[ev.ApprovalRequest | ev.Resolved], request_id: str) -> int:
    return sum(event.request_id == request_id for event in events)


def _agree(first: Any, second: Any, *fields: str) -> bool:
    """Return whether two events have the same values in these fields."""
    return all(getattr(first, field) == getattr(second, field) for field in fields)


def _is_same_end(resolved: ev.Resolved, resolution: ev.Resolution) -> bool:
    is_passed_on = resolved.outcome == "withdrawn" and (resolved.by or "").startswith(BY_MODEL)
    is_same = _agree(resolved, resolution, "request_id", "outcome", "choice", "kind", "is_unreliable")
    return is_same and (resolution.is_passed_on, resolution.is_given_up) == (is_passed_on, resolved.by == BY_FAILSAFE)


def _iter_origin_faults(records: ProvenRecords) -> Iterator[str]:
    """Yield a fault for each request that this job has not opened, or that the desk describes differently."""
    job_hashes = {decision.job_hash for decision in records.list_own(ev.Decision)}
    for request in records.list_own(ev.ApprovalRequest):
        is_unique = _count_for_request(records.list_all(ev.ApprovalRequest), request.request_id) == 1
        if not is_unique or request.job_hash not in job_hashes or request.request_id not in _iter_ids(records, request):
            yield f"request {request.request_id} is about another job"
    for draw in records.list_all(ev.SecondReviewDrawn):
        if draw.second_request_id not in (None, derive_id("second", draw.request_id)):
            yield f"request {draw.second_request_id} is not the second review of {draw.request_id}"
    for opened in records.list_all(ev.RequestOpened):
        sent = records.find_request(opened.request_id)
        if sent is not None and sent.counts_working_hours:  # the desk has postponed its deadline
            sent = replace(sent, expires_at_ms=max(sent.expires_at_ms, opened.expires_at_ms))
        if sent is not None and opened.kind != "second_review" and not _agree(opened, sent, *_OPENED_FIELDS):
            yield (
                f"request {opened.request_id} is recorded with a different queue, reason or deadline than it was sent "
                "with"
            )
    desk_events: list[ev.RequestOpened | ev.VerdictAccepted | ev.Resolved] = [
        *records.list_all(ev.RequestOpened),
        *records.list_all(ev.VerdictAccepted),
        *records.list_all(ev.Resolved),
    ]
    for event in desk_events:
        if not _matches_request(records, event):
            yield f"request {event.request_id} is missing, or is recorded for another job or kind"


def _matches_request(records: ProvenRecords, event: ev.RequestOpened | ev.VerdictAccepted | ev.Resolved) -> bool:
    """Return whether the proof has the request that an event of the desk names, with the same job and kind."""
    request = records.find_request(event.request_id)
    if request is None or event.job_id != request.job_id:
        return False
    # For the id of a second review, `find_request` returns the first request, which has another id.
    kind = request.kind if request.request_id == event.request_id else "second_review"
    return getattr(event, "kind", kind) == kind


def _iter_ids(records: ProvenRecords, request: ev.ApprovalRequest) -> Iterator[str]:
    """Yield the ids that the job's events can have given to a request of this kind."""
    if request.kind == "output":
        for held in records.list_own(ev.Quarantined):
            if held.request_id == request.request_id:
                yield derive_id("request", "output", held.grant_id, held.output_hash)
    elif request.kind == "audit":
        for draw in records.list_own(ev.AuditDrawn):
            if draw.drawn:
                yield derive_id("audit", draw.agent_id, draw.job_id, draw.number)
    else:
        intents = records.list_own(ev.Intent)
        if not intents:
            return
        for last_seq in _list_opening_seqs(records, request):
            # The id also depends on how many requests the job has had. A proof does not say, so each number is tried.
            for number in range(1, RECORDS_MAX):
                yield derive_request_id(intents[0], number, last_seq)


def _list_opening_seqs(records: ProvenRecords, request: ev.ApprovalRequest) -> list[int]:
    """Return the numbers that the gate's last journal event can have had when the gate opened this request."""
    decisions = records.list_own(ev.Decision)
    if request.kind == "intent":  # The gate opens this request before it writes the decision that names it.
        return [decision.seq - 1 for decision in decisions if decision.request_id == request.request_id]
    if request.kind == "break_glass":  # The review of emergency access is opened after the decision.
        return [decision.seq for decision in decisions if decision.break_glass is not None]
    if request.kind == "lost_attempt":
        return [lost.seq - 1 for lost in records.list_own(ev.AttemptLost) if lost.request_id == request.request_id]
    return []


def _find_end_fault(records: ProvenRecords, resolved: ev.Resolved) -> str | None:
    """Return why a request cannot have ended like this, or None."""
    request = records.find_request(resolved.request_id)
    last_verdict = records.find_last_verdict(resolved.request_id)
    if request is not None and (resolved.by or "").startswith(BY_MODEL):
        return _find_model_end_fault(request, resolved, last_verdict)
    is_approved_by_timeout = resolved.outcome == "approved" and (resolved.by or "").startswith(BY_POLICY)
    if resolved.outcome in ("approved", "denied") and not is_approved_by_timeout:
        needed_verdict = "approve" if resolved.outcome == "approved" else "deny"
        if last_verdict is None or (last_verdict.decider, last_verdict.verdict) != (resolved.by, needed_verdict):
            return f"is {resolved.outcome}, and there is no such verdict of {resolved.by or 'anybody'}"
        if not _agree(last_verdict, resolved, "choice", "cause"):
            return "has not ended as its last verdict says"
        return None

    # No person has ended this request: it has expired, was withdrawn, or was approved by its timeout.
    if request is None:
        return None  # `_iter_origin_faults` reports the missing request.
    if (resolved.outcome, resolved.by, resolved.choice) == ("expired", BY_FAILSAFE, None):
        return None  # This can overrule an approval. It never lets anything run.
    names_a_person = not is_approved_by_timeout and resolved.by not in (None, request.agent_id)
    if resolved.choice is not None or names_a_person:
        return f"is {resolved.outcome}, so nobody has decided it"
    if is_approved_by_timeout and (resolved.kind, request.on_timeout) != ("intent", "approve"):
        return "cannot be approved without a person"
    if last_verdict is not None and _is_final(records, request, last_verdict):
        return f"was decided by {last_verdict.approver_id}, but is recorded as {resolved.outcome} without them"
    return None


def _find_model_end_fault(
    request: ev.ApprovalRequest, resolved: ev.Resolved, last_verdict: ev.VerdictAccepted | None
) -> str | None:
    """Return why a model cannot have ended a request like this. `proven_approval.py` checks its authority."""
    if last_verdict is not None:
        return f"was decided by {last_verdict.approver_id}, but is recorded as ended by a model"
    is_named = (resolved.kind, resolved.by, resolved.choice) == ("intent", f"{BY_MODEL}{request.model_id}", None)
    is_left_to_user = resolved.outcome == "withdrawn" and request.user_can_confirm
    if is_named and (resolved.outcome == "approved" or is_left_to_user):
        return None
    return f"cannot be {resolved.outcome} by {resolved.by}"


def _is_final(records: ProvenRecords, request: ev.ApprovalRequest, last: ev.VerdictAccepted) -> bool:
    """Return whether a verdict has ended its request, by what the desk itself has recorded."""
    if last.verdict == "approve":
        draws = records.list_all(ev.SecondReviewDrawn)
        has_drawn_second_review = any(draw.drawn and draw.cause == last.cause for draw in draws)
        return not last.still_needed and not has_drawn_second_review
    if not request.thresholds:  # Without a quorum, one denial ends the request.
        return True
    return not last.still_needed and all(threshold.deny == 1 for threshold in request.thresholds)


def _is_signed(records: ProvenRecords, finding: ev.Finding) -> bool:
    """Return whether a finding repeats the last verdict on an audit of this job."""
    request = records.find_request(finding.request_id)
    last = records.find_last_verdict(finding.request_id)
    return (
        last is not None
        and request in records.list_own(ev.ApprovalRequest)
        and request.kind == "audit"
        and (finding.by, finding.finding, finding.note) == (f"person/{last.approver_id}", last.choice, last.reason)
        and _agree(finding, last, "error_class", "severity")
    )


def _is_corrected(records: ProvenRecords, finding: ev.Finding, revisions: list[ev.Finding]) -> bool:
    """Return whether a correction is signed by its author, and by a second person if it favours the agent."""
    request = records.find_request(finding.request_id)
    earlier = next((other for other in revisions if other.revision_number == finding.revision_number - 1), None)
    if request is None or earlier is None or finding.replaces != earlier.finding:
        return False
    signed: dict[str, ev.Correction] = {}
    for accepted in records.list_own(ev.CorrectionAccepted):
        record, sent = records.get_cause(accepted) or (None, None)
        if record is None or not isinstance(sent, ev.Correction) or is_barred(request, accepted.by):
            continue
        key_id = f"person/{accepted.by}"
        if _agree(sent, finding, "request_id", "revision_number", "finding") and records.is_signed_by(record, key_id):
            signed[key_id] = sent
    own = signed.get(finding.by)
    if own is None or own.reason != finding.note or not _agree(own, finding, "error_class", "severity"):
        return False
    return len(signed) > 1 or ev.FINDINGS.index(finding.finding) > ev.FINDINGS.index(earlier.finding)
