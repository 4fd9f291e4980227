"""Verdicts: each counts once or is refused with a reason. Enough of them end a request. Pure.

To approve, a person must be able to claim the request: limits, rests and the claims of others count. A denial needs
none of that: stopping something is always possible.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.policies.people.requests import tightest
from sluicegate.policies.people.terms import REST_GAP_MS
from sluicegate.policies.people.thresholds import Said
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.processors.desk import second as desk_second
from sluicegate.processors.desk.faults import fault, missing_evidence
from sluicegate.processors.desk.resolve import note, refuse, resolve, spoken
from sluicegate.processors.desk.rights import Fault, Place, place_of, room_fault, thresholds_of
from sluicegate.processors.desk.state import (
    DeskTurn,
    OnDuty,
    Open,
    Vote,
    asked,
    depends_much,
    duty_of,
    entry_name,
    let_go,
    save_duty,
)
from sluicegate.schemas.events import ApprovalRequest, DutyChanged, Verdict, VerdictAccepted, VerdictRef

PLACES_MAX: Final = 20
"""How many people may hold one request at the same time."""


def on_verdict(turn: DeskTurn, verdict: Verdict) -> None:
    """Count a verdict once, or refuse it with the reason."""
    entry, request = asked(turn, verdict.request_id)
    person = spoken(turn, verdict, "verdict", verdict.verdict_id, entry)
    if person is None:
        return
    if entry is not None:
        _drop_gone(turn, entry)
        if verdict.shown_whole and person not in entry.shown_to:  # the journal repeats no claim that it contradicts
            verdict = msgspec.structs.replace(verdict, shown_whole=None)
    duty = duty_of(turn, person)
    code, message = fault(turn, verdict, person, entry, request)
    place: Place | Fault = (code or "", message)
    if code is None and entry is not None and request is not None:
        place = _place(turn, verdict, entry, request, person, duty)
    if isinstance(place, tuple) or entry is None or request is None:
        code, message = place if isinstance(place, tuple) else ("unknown_request", message)
        refuse(turn, "verdict", verdict.verdict_id, code, message, entry, f"person/{person}")
        return
    _count(turn, verdict, entry, request, person, duty, place)


def _drop_gone(turn: DeskTurn, entry: Open) -> None:
    """Drop approvals by people whose key was removed, because it may have been stolen. Others must approve instead."""
    known = {each.id for each in turn.control.desk.people}
    standing = [vote for vote in entry.votes if vote.ref.verdict == "deny" or vote.ref.approver_id in known]
    if len(standing) < len(entry.votes):
        entry.votes, entry.second_look = standing, False


def places(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> int:
    """How many people may hold a request at once: as many as still have to approve."""
    missing = 1 if entry.second_look else sum(thresholds_of(turn, request).missing(said_so_far(entry)).values())
    return max(1, min(missing, PLACES_MAX))


def said_so_far(entry: Open) -> list[Said]:
    """The verdicts so far, each with the person it counts for."""
    return [Said(vote.member, vote.ref.verdict) for vote in entry.votes]


def _place(
    turn: DeskTurn, verdict: Verdict, entry: Open, request: ApprovalRequest, person: str, duty: OnDuty
) -> Place | Fault:
    """As whose verdict it counts, or why it does not count."""
    place = place_of(turn, entry, request, person, duty)
    if isinstance(place, tuple) or verdict.verdict == "deny":
        return place
    return (
        room_fault(turn, request.request_id, entry, person, duty, places(turn, entry, request))
        or _batch_fault(verdict, request, duty)
        or _edit_fault(turn, verdict, entry, request, place)
        or _limits_fault(turn, verdict, entry, request)
        or place
    )


def _batch_fault(verdict: Verdict, request: ApprovalRequest, duty: OnDuty) -> Fault | None:
    """Approvals in one batch must be of the same kind and not high-risk."""
    if verdict.batch_id is None:
        return None
    if depends_much(request):
        return "batch_high", "high-risk requests must be approved one by one"
    if verdict.batch_id == duty.batch_id and duty.batch_kind != _kind_of(request):
        return "batch_mixed", "requests in one batch must have the same topic and rules; approve this one alone"
    return None


def _kind_of(request: ApprovalRequest) -> str:
    return "\n".join([request.topic, *[f"{rule.layer}/{rule.id}/{rule.content_hash}" for rule in request.rules]])


def _edit_fault(turn: DeskTurn, verdict: Verdict, entry: Open, request: ApprovalRequest, place: Place) -> Fault | None:
    """Only a person who decides alone may edit the job: several people must approve the same content."""
    alone = not entry.votes and not thresholds_of(turn, request).missing([Said(place.member, "approve")])
    if verdict.edited and not alone:
        return "edits_alone", "this request needs more people, who must approve the same content; approve it unedited"
    if verdict.edited and depends_much(request) and turn.control.desk.second_review_rate > 0:
        return (
            "edits_alone",
            "a second reviewer may have to decide this and would not see your edits; approve it unedited",
        )
    return None


def _limits_fault(turn: DeskTurn, verdict: Verdict, entry: Open, request: ApprovalRequest) -> Fault | None:
    """Constraints that others set under an earlier policy may not fit this one. Then the approval cannot count."""
    try:
        _agreed(turn, request, [*(each.constraints for each in _evidence(entry, "approve")), verdict.constraints])
    except (ConstraintError, TypeError) as error:
        said = f"the constraints set by other reviewers do not fit this policy ({type(error).__name__})"
        return "bad_constraints", f"{said}; deny it and let the agent ask again"
    return None


def _agreed(turn: DeskTurn, request: ApprovalRequest, tightened: Iterable[str]) -> str:
    """The request's constraints merged with those of all who approve. Raises ConstraintError or TypeError."""
    merged = msgspec.json.decode(request.constraints)
    for each in tightened:
        merged = turn.control.policy.merge_constraints(merged, msgspec.json.decode(each))
    return msgspec.json.encode(merged, order="sorted").decode()


def _count(
    turn: DeskTurn, verdict: Verdict, entry: Open, request: ApprovalRequest, person: str, duty: OnDuty, place: Place
) -> None:
    """Count the verdict, and end the request if no more are needed."""
    entry.votes = [*entry.votes, _vote(turn, verdict, person, place)]
    said = said_so_far(entry)
    thresholds = thresholds_of(turn, request)
    missing = {} if entry.second_look else thresholds.missing(said)
    denied = verdict.verdict == "deny" and (entry.second_look or thresholds.is_denied(said))
    turn.journal(
        VerdictAccepted,
        request_id=request.request_id,
        job_id=request.job_id,
        verdict_id=verdict.verdict_id,
        approver_id=person,
        verdict=verdict.verdict,
        reason=verdict.reason,
        choice=verdict.choice,
        edited=verdict.edited,
        error_class=verdict.error_class,
        severity=verdict.severity,
        acting_for=place.acting_for,
        shown_whole=verdict.shown_whole,
        batch_id=verdict.batch_id,
        still_needed=[] if denied else sorted(missing),
    )
    lacking = missing_evidence(turn, verdict)
    if lacking:
        note(turn, "evidence", f"{verdict.verdict_id} lacks {', '.join(lacking)}", request)
    duty.batch_id, duty.batch_kind = verdict.batch_id, _kind_of(request) if verdict.batch_id else ""
    if verdict.verdict == "approve":
        _tire(turn, person, duty)
    save_duty(turn, person, duty)
    let_go(turn, request.request_id, entry, person)
    if denied:
        if entry.second_look:
            note(turn, "disagreement", f"{request.request_id}: the second reviewer denied it", request)
        resolve(turn, request, entry, "denied", person, _evidence(entry, "deny"), request.constraints, verdict)
    elif missing or verdict.verdict == "deny":
        turn.put(entry_name(request.request_id), entry)
    else:
        _approved(turn, verdict, entry, request, person)


def _approved(turn: DeskTurn, verdict: Verdict, entry: Open, request: ApprovalRequest, person: str) -> None:
    """Enough people agree: approve the request, unless a second reviewer must decide first."""
    if desk_second.looks_first(turn, entry, request):
        return
    evidence = _evidence(entry, "approve")
    constraints = _agreed(turn, request, [each.constraints for each in evidence])
    permits = [vote.permit for vote in entry.votes if vote.ref.verdict == "approve"]
    resolve(turn, request, entry, "approved", person, evidence, constraints, verdict, tightest(permits))
    desk_second.looks_afterwards(turn, entry, request)


def _vote(turn: DeskTurn, verdict: Verdict, person: str, place: Place) -> Vote:
    evidence = VerdictRef(
        verdict_id=verdict.verdict_id,
        approver_id=person,
        verdict=verdict.verdict,
        decision_ts_ms=verdict.decision_ts_ms or 0,
        policy_snapshot=verdict.policy_snapshot or "",
        job_hash=verdict.job_hash or "",
        reason=verdict.reason,
        constraints=verdict.constraints,
    )
    return Vote(ref=evidence, member=place.member, permit=verdict.permit)


def _evidence(entry: Open, word: str) -> list[VerdictRef]:
    """The verdicts of one kind, the last one last."""
    return [vote.ref for vote in entry.votes if vote.ref.verdict == word]


def _tire(turn: DeskTurn, person: str, duty: OnDuty) -> None:
    """Count approvals in a row. After the number in `reviewers.yaml` the person must take a rest."""
    terms = turn.control.desk
    rested = turn.at_ms - duty.approved_at_ms >= REST_GAP_MS
    duty.run = 1 if rested else duty.run + 1
    duty.approved_at_ms = turn.at_ms
    if terms.rests_after_approvals is None or duty.run < terms.rests_after_approvals:
        return
    duty.tired_until_ms = turn.at_ms + terms.rest_ms
    turn.card.count_duty(duty.tired_until_ms)
    turn.journal(
        DutyChanged,
        duty_id="",
        word="rest",
        person=person,
        until_ms=duty.tired_until_ms,
        reason=f"{duty.run} approvals without a break",
    )
    duty.run = 0
