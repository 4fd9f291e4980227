"""Count reviewers' verdicts, and end a request once it has enough of them. Pure.

A verdict counts if an enrolled person signed it (`resolve.py`), it is complete, in time and matches the request
(`verdict_checks.py`), and the person may decide (`eligibility.py`). For a request that needs two approvals:

    Ana approves         VerdictAccepted; the request stays open
    Ana approves again   Refused(code="already_voted")
    Ben approves         VerdictAccepted, and the request is resolved as approved

To approve, a person must also be able to claim the request, so their limits, their breaks and other people's claims
apply. A denial needs no claim, because a reviewer must always be able to stop a job.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from sluicegate.policies.people.requests import merge_permits
from sluicegate.policies.people.terms import REST_GAP_MS
from sluicegate.policies.people.thresholds import CountedVerdict
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.processors.desk import scores
from sluicegate.processors.desk import second_review as desk_second
from sluicegate.processors.desk.changes import follow_renames, may_have_run
from sluicegate.processors.desk.eligibility import Fault, Voter, build_thresholds, check_capacity, resolve_voter
from sluicegate.processors.desk.resolve import authenticate_person, move_to_next_approvers, note, refuse, resolve
from sluicegate.processors.desk.run_approvers import record_approval
from sluicegate.processors.desk.staffing import list_approvers
from sluicegate.processors.desk.state import (
    DeskContext,
    RequestEntry,
    ReviewerDuty,
    Vote,
    entry_name,
    is_high_risk,
    load_duty,
    load_request,
    release_claim,
    save_duty,
)
from sluicegate.processors.desk.tickets import find_ticket_system
from sluicegate.processors.desk.verdict_checks import check_verdict, find_missing_evidence
from sluicegate.schemas.events import ApprovalRequest, DutyChanged, Verdict, VerdictAccepted, VerdictRef
from sluicegate.schemas.ids import BY_DEVELOPER, BY_FAILSAFE

CLAIM_SLOTS_MAX: Final = 20
"""How many people may hold one request at the same time."""


def on_verdict(ctx: DeskContext, verdict: Verdict) -> None:
    """Count a verdict once, or refuse it with the reason."""
    entry, request = load_request(ctx, verdict.request_id)
    person = authenticate_person(ctx, verdict, "verdict", verdict.verdict_id, entry)
    if person is None:
        return
    if entry is not None and request is not None:
        follow_renames(ctx, entry, request)
    dropped = [] if entry is None else _drop_removed_approvals(ctx, entry)
    # A verdict's statement that the whole request was shown counts only if the desk has recorded such a view.
    if entry is not None and verdict.shown_whole and person not in entry.shown_to:
        verdict = msgspec.structs.replace(verdict, shown_whole=None)
    duty = load_duty(ctx, person)
    code, message = check_verdict(ctx, verdict, person, entry, request)
    voter: Voter | Fault = (code or "", message)
    if code is None and entry is not None and request is not None:
        voter = _resolve_verdict_voter(ctx, verdict, entry, request, person, duty)
    if isinstance(voter, tuple) or entry is None or request is None:
        code, message = voter if isinstance(voter, tuple) else ("unknown_request", message)
        refuse(ctx, "verdict", verdict.verdict_id, code, message, entry, f"person/{person}")
        return
    if may_have_run(ctx, request):
        message = "the log has lost records, so this job may have run already; no verdict starts it or stops it"
        refuse(ctx, "verdict", verdict.verdict_id, "expired", message, entry, f"person/{person}")
        resolve(ctx, request, entry, "expired", BY_FAILSAFE, [], request.constraints)
    elif entry.probe is None:
        _count_verdict(ctx, verdict, entry, request, person, duty, voter, dropped)
    else:
        signed = msgspec.structs.replace(verdict, approver_id=person)
        resolve(ctx, request, entry, "withdrawn", person, [], request.constraints, signed)


def _drop_removed_approvals(ctx: DeskContext, entry: RequestEntry) -> list[str]:
    """Drop the approvals of people whose key was removed or replaced, because the key may have been stolen.

    Return the ids of these people.
    """
    dropped = [vote for vote in entry.votes if vote.ref.verdict == "approve" and not _is_key_current(ctx, vote)]
    if dropped:
        entry.votes = [vote for vote in entry.votes if vote not in dropped]
        entry.in_second_review = False
    return [vote.ref.approver_id for vote in dropped]


def _is_key_current(ctx: DeskContext, vote: Vote) -> bool:
    approver = ctx.control.desk.get_person(vote.ref.approver_id)
    current_key = None if approver is None else approver.public_key
    return current_key is not None and vote.public_key in ("", current_key)


def count_claim_slots(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> int:
    """Return how many people may claim a request at once: as many as still have to approve."""
    if entry.in_second_review:
        return 1
    missing_by_rule = build_thresholds(ctx, entry, request).count_missing(list_votes(entry))
    return max(1, min(sum(missing_by_rule.values()), CLAIM_SLOTS_MAX))


def list_votes(entry: RequestEntry) -> list[CountedVerdict]:
    """Return the verdicts so far, each with the person it counts for."""
    return [CountedVerdict(vote.member, vote.ref.verdict) for vote in entry.votes]


def _resolve_verdict_voter(
    ctx: DeskContext, verdict: Verdict, entry: RequestEntry, request: ApprovalRequest, person: str, duty: ReviewerDuty
) -> Voter | Fault:
    """Return the person whom a verdict counts for, or the fault that says why it does not count."""
    if verdict.verdict == "deny":  # whoever has approved an earlier step of a run can still stop the run
        request = msgspec.structs.replace(request, separate_step=None, separate_groups=[])
    voter = resolve_voter(ctx, entry, request, person, duty)
    if isinstance(voter, tuple) or verdict.verdict == "deny":
        return voter
    if verdict.shown_whole is False:  # only now, because nothing is shown to somebody who may not decide
        return (
            "not_shown_whole",
            "only what was shown completely can be approved; deny it, or open it where all of it is shown",
        )
    return (
        check_capacity(ctx, request.request_id, entry, person, duty, count_claim_slots(ctx, entry, request))
        or _check_own_work(ctx, verdict, entry, request, voter, person)
        or _check_needed(ctx, entry, request, voter)
        or _check_batch(verdict, request, duty)
        or _check_sole_editor(ctx, verdict, entry, request, voter, person)
        or _check_sign_off(ctx, request, person)
        or (None if verdict.permit is None else scores.check_permit_giver(ctx, person))
        or _check_constraints_merge(ctx, verdict, entry, request)
        or voter
    )


def _check_own_work(
    ctx: DeskContext, verdict: Verdict, entry: RequestEntry, request: ApprovalRequest, voter: Voter, person: str
) -> Fault | None:
    """Check a developer's yes to their own agent's job. It must say what it is, and it counts only by itself."""
    if person != request.confirmer:
        return None
    if person != ctx.control.settings.developer:
        return "own_agent", "this is your own job, and `sluicegate dev` has ended; another person must decide"
    if not verdict.is_own_work or verdict.in_chat or verdict.ticket is not None:
        return "own_agent", "this is your own job; confirm it in the web UI, or let another person decide"
    if verdict.permit is not None:
        return "beyond_permit", "your confirmation cannot permit later jobs; add a rule to the policy instead"
    needs_second_review = is_high_risk(request) and desk_second.get_rate(ctx, entry, request, person) > 0
    if needs_second_review or not _decides_alone(ctx, entry, request, voter):
        return "own_agent", "this is your own job, and the policy asks more than one person; other people must decide"
    return None


def _decides_alone(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, voter: Voter) -> bool:
    own_approval = CountedVerdict(voter.member, "approve")
    return not entry.votes and not build_thresholds(ctx, entry, request).count_missing([own_approval])


def _check_needed(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, voter: Voter) -> Fault | None:
    """Refuse an approval that adds nothing to a workflow's step, because it would bar its person from later steps."""
    if request.separate_step is None or entry.in_second_review or not (approvers := list_approvers(entry)):
        return None
    if build_thresholds(ctx, entry, request).is_needed(voter.member, approvers):
        return None
    return "already_voted", "your queue has already approved this step; it now waits for the people of another queue"


def _check_sign_off(ctx: DeskContext, request: ApprovalRequest, person: str) -> Fault | None:
    """Check that a model still has the results that a person signs off, and that this person is not flagged."""
    if request.kind != "level" or not request.model_rules:
        return None
    if scores.find_signed_score(ctx, request) is None:
        return "not_earned", "the model or its rule has changed since, so it starts again; deny this request"
    return ("not_eligible", "another person must sign off this model") if scores.is_flagged(ctx, person) else None


def _check_batch(verdict: Verdict, request: ApprovalRequest, duty: ReviewerDuty) -> Fault | None:
    """Check that approvals in one batch are of the same kind and not high-risk."""
    if verdict.batch_id is None:
        return None
    if is_high_risk(request):
        return "batch_high", "high-risk requests must be approved one by one"
    if verdict.batch_id == duty.batch_id and duty.batch_kind != _compute_batch_kind(request):
        return "batch_mixed", "requests in one batch must have the same topic and rules; approve this one alone"
    return None


def _compute_batch_kind(request: ApprovalRequest) -> str:
    """Return a text that is equal for requests with the same topic and rules."""
    return "\n".join([request.topic, *[f"{rule.layer}/{rule.id}/{rule.content_hash}" for rule in request.rules]])


def _check_sole_editor(
    ctx: DeskContext, verdict: Verdict, entry: RequestEntry, request: ApprovalRequest, voter: Voter, person: str
) -> Fault | None:
    """Refuse edits unless the editor decides alone, because all approvers must approve the same content."""
    if verdict.edited and not _decides_alone(ctx, entry, request, voter):
        return "edits_alone", "this request needs more people, who must approve the same content; approve it unedited"
    if verdict.edited and is_high_risk(request) and desk_second.get_rate(ctx, entry, request, person) > 0:
        return (
            "edits_alone",
            "a second reviewer may have to decide this and would not see your edits; approve it unedited",
        )
    return None


def _check_constraints_merge(
    ctx: DeskContext, verdict: Verdict, entry: RequestEntry, request: ApprovalRequest
) -> Fault | None:
    """Check that the approvers' constraints can be merged; those set under an earlier policy may no longer fit."""
    earlier_constraints = [approval.constraints for approval in _get_verdicts(entry, "approve")]
    try:
        _merge_constraints(ctx, request, [*earlier_constraints, verdict.constraints])
    except (ConstraintError, TypeError) as error:
        message = f"the constraints set by other reviewers do not fit this policy ({type(error).__name__})"
        return "bad_constraints", f"{message}; deny it and let the agent ask again"
    return None


def _merge_constraints(ctx: DeskContext, request: ApprovalRequest, tightened: Iterable[str]) -> str:
    """Merge the request's constraints with those of all approvers. Raises ConstraintError or TypeError."""
    merged = msgspec.json.decode(request.constraints)
    for constraints in tightened:
        merged = ctx.control.policy.merge_constraints(merged, msgspec.json.decode(constraints))
    return msgspec.json.encode(merged, order="sorted").decode()


def _count_verdict(
    ctx: DeskContext,
    verdict: Verdict,
    entry: RequestEntry,
    request: ApprovalRequest,
    person: str,
    duty: ReviewerDuty,
    voter: Voter,
    dropped_approvers: list[str],
) -> None:
    """Count the verdict, and end the request if no more are needed."""
    is_own_work = verdict.verdict == "approve" and person == request.confirmer
    entry.votes = [*entry.votes, _build_vote(ctx, verdict, person, voter, is_own_work=is_own_work)]
    votes = list_votes(entry)
    thresholds = build_thresholds(ctx, entry, request)
    missing: Mapping[str, int]
    if entry.in_second_review:
        missing = {"": 1} if desk_second.needs_another_group(ctx, entry, request) else {}
    else:
        missing = thresholds.count_missing(votes)
    denied = verdict.verdict == "deny" and (entry.in_second_review or thresholds.is_denied(votes))
    accepted = ctx.journal(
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
        acting_for=voter.acting_for,
        shown_whole=verdict.shown_whole,
        batch_id=verdict.batch_id,
        in_chat=verdict.in_chat,
        is_own_work=is_own_work,
        ticket_system=None if (signer := find_ticket_system(ctx)) is None else signer[0],
        ticket=verdict.ticket,
        still_needed=[] if denied else sorted(missing),
        dropped_approvers=dropped_approvers,
    )
    lacking = find_missing_evidence(ctx, verdict)
    if lacking:
        note(ctx, "evidence", f"{verdict.verdict_id} lacks {', '.join(lacking)}", request)
    duty.batch_id = verdict.batch_id
    duty.batch_kind = _compute_batch_kind(request) if verdict.batch_id else ""
    if verdict.verdict == "approve":
        _count_approval_streak(ctx, person, duty)
        record_approval(ctx, request, (person, voter.member))
    save_duty(ctx, person, duty)
    release_claim(ctx, request.request_id, entry, person)
    if denied:
        if entry.in_second_review:
            note(ctx, "disagreement", f"{request.request_id}: the second reviewer denied it", request)
        resolve(ctx, request, entry, "denied", person, _get_verdicts(entry, "deny"), request.constraints, verdict)
    elif missing or verdict.verdict == "deny":
        ctx.put(entry_name(request.request_id), entry)
        if move_to_next_approvers(ctx, entry, request) and verdict.verdict == "approve":
            accepted.still_needed = []
            _approve(ctx, verdict, entry, request)
    else:
        _approve(ctx, verdict, entry, request)


def _approve(ctx: DeskContext, verdict: Verdict, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Approve a request that has enough approvals, unless a second reviewer must decide first."""
    desk_second.warn_if_unchecked(ctx, entry, request)
    if desk_second.draw_before_grant(ctx, entry, request):
        return
    evidence = _get_verdicts(entry, "approve")
    constraints = _merge_constraints(ctx, request, [approval.constraints for approval in evidence])
    permits = [vote.permit for vote in entry.votes if vote.ref.verdict == "approve"]
    permit, givers = merge_permits(permits), [approval.approver_id for approval in evidence]
    if permit is not None and any(scores.is_flagged(ctx, giver) for giver in givers):  # flagged since their verdict
        permit = None
    scores.remember_permit(ctx, givers, request.agent_id, permit)
    resolve(ctx, request, entry, "approved", evidence[-1].approver_id, evidence, constraints, verdict, permit)
    desk_second.draw_after_grant(ctx, entry, request)


def _build_vote(ctx: DeskContext, verdict: Verdict, person: str, voter: Voter, *, is_own_work: bool) -> Vote:
    evidence = VerdictRef(
        verdict_id=verdict.verdict_id,
        approver_id=BY_DEVELOPER + person if is_own_work else person,
        verdict=verdict.verdict,
        decision_ts_ms=verdict.decision_ts_ms or 0,
        policy_snapshot=verdict.policy_snapshot or "",
        job_hash=verdict.job_hash or "",
        reason=verdict.reason,
        constraints=verdict.constraints,
    )
    approver = ctx.control.desk.get_person(person)
    public_key = "" if approver is None else approver.public_key or ""
    return Vote(ref=evidence, member=voter.member, permit=verdict.permit, public_key=public_key)


def _get_verdicts(entry: RequestEntry, kind: str) -> list[VerdictRef]:
    """Return the verdicts of one kind, oldest first."""
    return [vote.ref for vote in entry.votes if vote.ref.verdict == kind]


def _count_approval_streak(ctx: DeskContext, person: str, duty: ReviewerDuty) -> None:
    """Count consecutive approvals. After the number in `reviewers.yaml` the person must take a break."""
    terms = ctx.control.desk
    rested = ctx.at_ms - duty.approved_at_ms >= REST_GAP_MS
    duty.approvals_in_a_row = 1 if rested else duty.approvals_in_a_row + 1
    duty.approved_at_ms = ctx.at_ms
    if terms.rests_after_approvals is None or duty.approvals_in_a_row < terms.rests_after_approvals:
        return
    duty.mandatory_break_until_ms = ctx.at_ms + terms.rest_ms
    ctx.state.count_duty(duty.mandatory_break_until_ms)
    ctx.journal(
        DutyChanged,
        duty_id="",
        action="rest",
        person=person,
        until_ms=duty.mandatory_break_until_ms,
        reason=f"{duty.approvals_in_a_row} approvals without a break",
    )
    duty.approvals_in_a_row = 0
