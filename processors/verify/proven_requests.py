"""Check that each request in a proof is about its job, and has ended once, as its verdicts say. Pure.

A reviewer signs the id of a request. The id is derived from the event that has opened it, and that is all that ties a
verdict to one job and one question. That each counted verdict is the one that was signed is checked elsewhere.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from sluicegate.processors.gate.requests import derive_request_id
from sluicegate.processors.tree.proof import RECORDS_MAX
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import BY_POLICY, derive_id

_OPENED_FIELDS: Final = ("agent_id", "topic", "queue", "tier", "reason", "expires_at_ms")


def iter_request_faults(records: ProvenRecords) -> Iterator[str]:
    """Yield what does not fit in the requests, their ends, and the findings of audits. The texts are not escaped."""
    yield from _iter_origin_faults(records)
    ends = records.list_all(ev.Resolved)
    for resolved in ends:
        if sum(one.request_id == resolved.request_id for one in ends) > 1:
            yield f"request {resolved.request_id} has ended twice"
        elif fault := _find_end_fault(records, resolved):
            yield f"request {resolved.request_id} {fault}"
    for resolution in records.list_own(ev.Resolution):
        if not any(_agree(one, resolution, "request_id", "outcome", "choice", "kind") for one in ends):
            yield f"request {resolution.request_id} was acted on with another end than the desk has recorded"
    findings = records.list_own(ev.Finding)
    for finding in findings:
        if sum(one.request_id == finding.request_id for one in findings) > 1 or not _is_signed(records, finding):
            yield f"the finding `{finding.finding}` is not what the auditor has signed"


def _agree(one: Any, other: Any, *fields: str) -> bool:
    return all(getattr(one, field) == getattr(other, field) for field in fields)


def _iter_origin_faults(records: ProvenRecords) -> Iterator[str]:
    requests, hashes = records.list_own(ev.ApprovalRequest), {one.job_hash for one in records.list_own(ev.Decision)}
    for request in requests:
        is_unique = sum(one.request_id == request.request_id for one in records.list_all(ev.ApprovalRequest)) == 1
        if not is_unique or request.job_hash not in hashes or request.request_id not in _iter_ids(records, request):
            yield f"request {request.request_id} is about another job"
    for draw in records.list_all(ev.SecondReviewDrawn):
        if draw.second_request_id not in (None, derive_id("second", draw.request_id)):
            yield f"request {draw.second_request_id} is not the second review of {draw.request_id}"
    for opened in records.list_all(ev.RequestOpened):
        sent = records.find_request(opened.request_id)
        if sent is not None and opened.kind != "second_review" and not _agree(opened, sent, *_OPENED_FIELDS):
            yield f"request {opened.request_id} is told with another queue, reason or deadline than it was sent with"
    told: list[ev.RequestOpened | ev.VerdictAccepted | ev.Resolved] = [*records.list_all(ev.RequestOpened)]
    for event in (*told, *records.list_all(ev.VerdictAccepted), *records.list_all(ev.Resolved)):
        found = records.find_request(event.request_id)
        kind = None if found is None else found.kind if found.request_id == event.request_id else "second_review"
        if found is None or event.job_id != found.job_id or getattr(event, "kind", kind) != kind:
            yield f"request {event.request_id} is missing, or is told as that of another job or kind"


def _iter_ids(records: ProvenRecords, request: ev.ApprovalRequest) -> Iterator[str]:
    """Yield the ids that the job's events can have given to a request of this kind."""
    decisions = records.list_own(ev.Decision)
    last_seqs = {
        "intent": [one.seq - 1 for one in decisions if one.request_id == request.request_id],
        "break_glass": [one.seq for one in decisions if one.break_glass is not None],
        "lost_attempt": [one.seq - 1 for one in records.list_own(ev.AttemptLost) if _agree(one, request, "request_id")],
    }
    for intent in records.list_own(ev.Intent)[:1]:
        for last_seq in last_seqs.get(request.kind, ()):
            yield from (derive_request_id(intent, number, last_seq) for number in range(1, RECORDS_MAX))
    for held in records.list_own(ev.Quarantined) if request.kind == "output" else ():
        if held.request_id == request.request_id:
            yield derive_id("request", "output", held.grant_id, held.output_hash)
    for draw in records.list_own(ev.AuditDrawn) if request.kind == "audit" else ():
        if draw.drawn:
            yield derive_id("audit", draw.agent_id, draw.job_id, draw.number)


def _find_end_fault(records: ProvenRecords, resolved: ev.Resolved) -> str | None:
    """Return why a request cannot have ended like this, or None."""
    request, last = records.find_request(resolved.request_id), records.find_last_verdict(resolved.request_id)
    is_timeout = resolved.outcome == "approved" and (resolved.by or "").startswith(BY_POLICY)
    if resolved.outcome in ("approved", "denied") and not is_timeout:
        verdict = "approve" if resolved.outcome == "approved" else "deny"
        if last is None or (last.approver_id, last.verdict) != (resolved.by, verdict):
            return f"is {resolved.outcome}, and there is no such verdict of {resolved.by or 'anybody'}"
        return None if _agree(last, resolved, "choice", "cause") else "has not ended as its last verdict says"
    if request is None:
        return None  # a fault of its own
    if resolved.choice is not None or (not is_timeout and resolved.by not in (None, request.agent_id)):
        return f"is {resolved.outcome}, so nobody has decided it"
    if is_timeout and (resolved.kind, request.on_timeout) != ("intent", "approve"):
        return "cannot be approved without a person"
    if last is not None and _is_final(records, request, last):
        return f"was decided by {last.approver_id}, and is told as {resolved.outcome} without them"
    return None


def _is_final(records: ProvenRecords, request: ev.ApprovalRequest, last: ev.VerdictAccepted) -> bool:
    """Return whether a verdict has ended its request, by what the desk itself has recorded."""
    draws = records.list_all(ev.SecondReviewDrawn)
    if last.verdict == "approve":
        return not last.still_needed and not any(one.drawn and one.cause == last.cause for one in draws)
    return not request.thresholds or (not last.still_needed and all(one.deny == 1 for one in request.thresholds))


def _is_signed(records: ProvenRecords, finding: ev.Finding) -> bool:
    request, last = records.find_request(finding.request_id), records.find_last_verdict(finding.request_id)
    return (
        last is not None
        and request in records.list_own(ev.ApprovalRequest)
        and request.kind == "audit"
        and (finding.by, finding.finding, finding.note) == (f"person/{last.approver_id}", last.choice, last.reason)
        and _agree(finding, last, "error_class", "severity")
    )
