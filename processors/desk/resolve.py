"""Open, escalate and end approval requests, and authenticate or refuse the desk's inputs. Pure.

The desk's handlers share these functions. Over the life of a request they write:

    open_request   RequestOpened, and a timer
    escalate       RequestEscalated, and a new timer; this can happen several times
    resolve        Resolved, and the Resolution for the processor that asked
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.policies.people.thresholds import list_asked_groups
from sluicegate.policies.probes.corrections import may_stop_call
from sluicegate.processors.desk import probes, scores
from sluicegate.processors.desk.eligibility import build_thresholds, has_eligible_reviewer
from sluicegate.processors.desk.run_approvers import load_other_steps
from sluicegate.processors.desk.staffing import (
    add_waiting_time,
    find_next_queue,
    has_available_reviewer,
    is_silence_enough,
    is_staffed,
    list_approvers,
)
from sluicegate.processors.desk.state import (
    DeskContext,
    RequestEntry,
    StandingFinding,
    entry_name,
    mark_open,
    release_claim,
    timer_name,
)
from sluicegate.processors.desk.tickets import check_ticket_input
from sluicegate.schemas.events import (
    FINDINGS,
    Alarmed,
    ApprovalRequest,
    Correction,
    Duty,
    Event,
    Handling,
    Permit,
    PermitCommand,
    RequestEscalated,
    RequestOpened,
    Resolution,
    ResolutionOutcome,
    Resolved,
    Verdict,
    VerdictRef,
    Viewed,
)
from sluicegate.schemas.ids import BY_FAILSAFE, BY_MODEL, BY_PROBE, WORKFLOW, derive_id
from sluicegate.schemas.model_sign_off import DESK_ORIGIN
from sluicegate.streams.contract.topics import RESOLUTIONS
from sluicegate.streams.keys.identity import Principal

INCIDENT_CODES: Final = (
    "bad_signature",
    "unknown_key",
    "unsigned",
    "wrong_signer",
    "misrouted",
    "stale",
    "hash_mismatch",
)
"""Refusals with these codes are incidents: somebody should look into them."""
RESOLVED_RETENTION_MS: Final = 30 * 24 * 3600 * 1000
"""How long a resolved request is kept, so that a late verdict is told who decided and when."""


def note(ctx: DeskContext, kind: str, detail: str, request: ApprovalRequest | None = None) -> None:
    """Journal an input that has no event of its own."""
    job_id = request.job_id if request else None
    ctx.note(kind, detail, job_id, request.agent_id if request else None)


def raise_alarm(ctx: DeskContext, code: str, message: str, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Tell the leads what is wrong with a request."""
    ctx.journal(
        Alarmed,
        code=code,
        message=message,
        request_id=request.request_id,
        job_id=request.job_id or None,
        queue=entry.queue,
    )


def escalate_until_staffed(
    ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, *, stops_when_met: bool = False
) -> None:
    """Escalate a request until enough people who may decide it are available, with one alarm for each other queue."""
    visited = {entry.queue}
    while entry.probe is None and not is_staffed(ctx, entry, request):
        if stops_when_met and not build_thresholds(ctx, entry, request).list_unmet(list_approvers(entry)):
            return
        if has_available_reviewer(ctx, entry, request):
            code, reason = "nobody_there", f"too few people in queue `{entry.queue}` can decide this before it expires"
        elif has_eligible_reviewer(ctx, entry, request):
            code = "nobody_there"
            reason = f"everybody in queue `{entry.queue}` who may decide this is away until it expires"
        else:
            code, reason = "nobody_may_take", f"nobody in queue `{entry.queue}` may decide this"
        queue = find_next_queue(ctx, entry, request)
        if entry.unstaffed_queue != entry.queue:
            entry.unstaffed_queue = entry.queue
            ctx.put(entry_name(request.request_id), entry)
            next_step = "add people, or hand it over" if queue is None else f"it goes on to `{queue}`"
            raise_alarm(ctx, code, f"{reason}; {next_step}", entry, request)
        if queue is None or queue in visited:
            return
        visited.add(queue)
        escalate(ctx, request, entry, queue, reason=reason, renews_deadline=request.counts_working_hours)


def move_to_next_approvers(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """If a request needs nothing more from its current queue, move it to the next queue that must approve it.

    Return True if that has completed its approvals: the next queue is away, and its stand-ins have approved already.
    """
    for moves in range(len(request.thresholds) + 1):
        thresholds = build_thresholds(ctx, entry, request)
        unmet = [one for alternatives in thresholds.list_unmet(list_approvers(entry)) for one in alternatives]
        needed = [queues for one in unmet if (queues := thresholds.list_queues(one))]
        if not needed or any(entry.queue in queues for queues in needed):
            return bool(moves) and not unmet
        queue_before = entry.enter(needed[0][-1])
        entry.escalates_at_ms = escalates_at_ms(ctx, entry, request)
        journal_move(ctx, request, entry, queue_before, reason=f"queue `{queue_before}` has approved", is_routine=True)
        escalate_until_staffed(ctx, entry, request, stops_when_met=True)
    return False


def renew_deadline(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Give a request's people its whole time from now on. The caller writes the entry."""
    period_ms = max(1_000, request.expires_at_ms - request.created_at_ms)
    entry.expires_at_ms = max(entry.expires_at_ms, add_waiting_time(ctx, entry, request, period_ms))
    entry.latest_ms = max(entry.latest_ms, entry.expires_at_ms)


def refuse(
    ctx: DeskContext,
    subject: str,
    ref: str,
    code: str,
    message: str,
    entry: RequestEntry | None,
    principal: str | None,
    *,
    authenticated: bool = True,
) -> None:
    """Refuse an input with the reason. If the request is resolved, the refusal says who decided it."""
    ctx.refuse(
        job_id=entry.job_id if entry else "",
        agent_id=entry.agent_id if entry else "",
        subject=subject,
        code=code,
        message=message,
        incident=code in INCIDENT_CODES,
        authenticated=authenticated,
        principal=principal,
        ref=ref,
        winner=entry.by if entry and entry.outcome else None,
        winner_at_ms=entry.resolved_at_ms if entry and entry.outcome else None,
    )


def verify_signer(
    ctx: DeskContext, event: Event, desk: str, kind: str, wrong_message: str, subject: str
) -> tuple[Principal | None, str | None, str]:
    """Verify the signer of an input and return (principal, refusal code or None, message).

    ``kind`` is the kind of principal that may sign, and ``wrong_message`` is the message for any other signer. ``desk``
    is the key that the record must have. ``subject`` names the input in messages, for example "a login".
    """
    checked = ctx.verify_input()
    if checked.code is None and (checked.principal is None or checked.principal.kind != kind):
        return checked.principal, "wrong_signer", wrong_message
    if checked.code is None and ctx.key != desk:
        return checked.principal, "misrouted", f"written under key `{ctx.key}`; the key of {subject} must be its desk"
    person = checked.principal if checked.code is None and kind == "person" else None
    if person is not None and ctx.control.desk.must_log_in(person.id, ctx.record.timestamp_ms):
        return person, "login_expired", "you have no valid login at the provider; log in in the web UI first"
    # A ticket system that signs for a person whom it may not speak for shows up as an unknown key.
    if checked.code in (None, "unknown_key"):
        fault = check_ticket_input(ctx, event, checked.code)
        if fault is not None:
            return checked.principal, *fault
    return checked.principal, checked.code, checked.message


def authenticate_person(
    ctx: DeskContext,
    event: Verdict | Viewed | Handling | Duty | PermitCommand | Correction,
    subject: str,
    ref: str,
    entry: RequestEntry | None,
) -> str | None:
    """Return the enrolled person who signed the input, or refuse the input and return None."""
    wrong_message = f"a {subject} must be signed by an enrolled person"
    principal, code, message = verify_signer(ctx, event, event.desk, "person", wrong_message, f"a {subject}")
    person = principal.id if principal is not None and principal.kind == "person" else None
    if code is None:
        return person
    key_id = None if principal is None else principal.key_id
    refuse(ctx, subject, ref, code, message, entry, key_id, authenticated=person is not None)
    return None


def escalates_at_ms(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> int:
    """Return when a request that enters a queue now will escalate if nobody decides it; 0 for never."""
    after_ms = ctx.control.desk.escalate_after_ms
    return (
        0 if after_ms is None or request.escalates_to is not None else add_waiting_time(ctx, entry, request, after_ms)
    )


def open_request(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Open a request: it now waits for people, and its timer runs."""
    entry.opened_at_ms = ctx.at_ms
    mark_open(ctx, request.request_id, entry, is_open=True)
    ctx.put(entry_name(request.request_id), entry)
    ctx.journal(
        RequestOpened,
        request_id=request.request_id,
        kind=request.kind,
        queue=entry.queue,
        job_id=request.job_id,
        agent_id=request.agent_id,
        submission_seq=request.submission_seq,
        topic=request.topic,
        title=request.title,
        reason=request.reason,
        expires_at_ms=entry.expires_at_ms,
        tier=request.tier,
        escalates_at_ms=entry.escalates_at_ms or None,
        has_known_queue=entry.has_known_queue,
        asks_queue=request.queue in list_asked_groups(request),
        step_approvers=sorted(load_other_steps(ctx, request)),
        may_be_probe=ctx.control.desk.probes.rate > 0 and request.kind in ("intent", "audit"),
        is_probe=entry.probe is not None,
        source_id=None if entry.probe is None else entry.probe.source_id,
        model_id=request.model_id if entry.asks_model else None,
        model_until_ms=entry.model_until_ms or None,
    )
    ctx.set_timer(timer_name(request.request_id), entry.timer_at_ms)


def escalate(
    ctx: DeskContext,
    request: ApprovalRequest,
    entry: RequestEntry,
    queue: str,
    by: str | None = None,
    reason: str | None = None,
    *,
    renews_deadline: bool = False,
) -> None:
    """Escalate a request to another queue and start its timer again. Whoever holds it keeps it."""
    previous_queue = entry.enter(queue)
    entry.escalations += 1
    entry.escalates_at_ms = escalates_at_ms(ctx, entry, request)
    if renews_deadline:
        renew_deadline(ctx, entry, request)
    journal_move(ctx, request, entry, previous_queue, by, reason)


def journal_move(
    ctx: DeskContext,
    request: ApprovalRequest,
    entry: RequestEntry,
    previous_queue: str,
    by: str | None = None,
    reason: str | None = None,
    renamed: dict[str, str] | None = None,
    *,
    is_routine: bool = False,
) -> None:
    """Write the entry of a request whose queues have changed, tell its people, and set its timer."""
    ctx.put(entry_name(request.request_id), entry)
    ctx.journal(
        RequestEscalated,
        request_id=request.request_id,
        kind=request.kind,
        job_id=request.job_id,
        agent_id=request.agent_id,
        queue_before=previous_queue,
        queue=entry.queue,
        is_routine=is_routine,
        renamed=renamed or {},
        number=entry.escalations,
        expires_at_ms=entry.expires_at_ms,
        by=by,
        note=reason,
        escalates_at_ms=entry.escalates_at_ms or None,
    )
    ctx.set_timer(timer_name(request.request_id), entry.timer_at_ms)


def resolve(
    ctx: DeskContext,
    request: ApprovalRequest,
    entry: RequestEntry,
    outcome: ResolutionOutcome,
    by: str | None,
    verdicts: list[VerdictRef],
    constraints: str,
    verdict: Verdict | None = None,
    permit: Permit | None = None,
    *,
    is_erased: bool = False,
) -> None:
    """End a request. Only this function writes resolutions, and it writes none for a probe."""
    if entry.probe is not None:
        probes.reveal(ctx, entry, request, verdict)
        outcome, by, verdict = "withdrawn", BY_PROBE, None
    if outcome == "approved" and request.created_at_ms < ctx.state.doubted_until_ms:
        outcome, by, verdicts, verdict, permit = "expired", BY_FAILSAFE, [], None, None
    is_unreliable = outcome == "approved" and all(scores.is_flagged(ctx, one.approver_id) for one in verdicts)
    is_overdue_step = outcome == "expired" and by != BY_FAILSAFE and request.agent_id.startswith(WORKFLOW)
    may_continue = is_overdue_step and is_silence_enough(ctx, entry, request)
    for person in list(entry.claims):
        release_claim(ctx, request.request_id, entry, person)
    resolved = ctx.journal(
        Resolved,
        request_id=request.request_id,
        job_id=request.job_id,
        agent_id=request.agent_id,
        outcome=outcome,
        by=by,
        choice=None if verdict is None else verdict.choice,
        is_unreliable=is_unreliable,
        kind=request.kind,
        queue=entry.queue,
        tier=request.tier,
        waited_ms=ctx.at_ms - request.created_at_ms,
        open_since_ms=ctx.state.open_since_ms(),  # counts this request, as its second review may open next
    )
    if request.origin == DESK_ORIGIN and request.model_rules:
        scores.apply_sign_off(ctx, request, outcome)
    elif entry.probe is None:
        resolution = _build_resolution(request, resolved, verdicts, constraints, verdict)
        resolution.permit, resolution.of_request_id, resolution.is_erased = permit, entry.of_request_id, is_erased
        resolution.renamed, resolution.is_silence_enough = entry.renamed, may_continue
        ctx.send(RESOLUTIONS, request.reply_key, resolution, derive_id("resolution", request.request_id))
    if verdict is not None and entry.model_answer == "approve" and not is_unreliable:
        agrees = outcome == "approved" and not verdict.edited and not may_stop_call(request, verdict)
        scores.score_model(ctx, request, entry.model_version, None, is_good=agrees)
    mark_open(ctx, request.request_id, entry, is_open=False)
    closed = msgspec.structs.replace(entry, request=b"", votes=[], probe=None, outcome=outcome, by=by)
    if request.kind == "audit" and (found := next((kind for kind in FINDINGS if kind == resolved.choice), None)):
        closed.request, closed.finding = entry.request, StandingFinding(found)  # for `corrections.py`
    closed.resolved_at_ms, closed.forget_at_ms = ctx.at_ms, ctx.at_ms + RESOLVED_RETENTION_MS
    ctx.put(entry_name(request.request_id), closed)
    ctx.schedule_deletion(entry_name(request.request_id), closed.forget_at_ms)


def _build_resolution(
    request: ApprovalRequest, resolved: Resolved, verdicts: list[VerdictRef], constraints: str, verdict: Verdict | None
) -> Resolution:
    outcome, by = resolved.outcome, resolved.by
    is_edited = verdict is not None and bool(verdict.edited)
    return Resolution(
        request_id=request.request_id,
        kind=request.kind,
        origin=request.origin,
        job_id=request.job_id,
        agent_id=request.agent_id,
        outcome=outcome,
        choice=resolved.choice,
        verdicts=verdicts,
        rules=request.rules if outcome == "approved" else [],
        constraints=constraints,
        job_hash=request.job_hash,
        policy_snapshot=request.policy_snapshot,
        policy_digest=request.policy_digest,
        attempt=request.attempt,
        resolved_at_ms=resolved.at_ms,
        desk_seq=resolved.seq,
        is_corrected=outcome == "approved" and (is_edited or any(may_stop_call(request, one) for one in verdicts)),
        is_given_up=by == BY_FAILSAFE,
        edits=None if verdict is None else verdict.edits,
        edited_by=by if verdict is not None and verdict.edited else None,
        edited=[] if verdict is None else verdict.edited,
        error_class=None if verdict is None else verdict.error_class,
        severity=None if verdict is None else verdict.severity,
        edited_sha256=None if verdict is None else verdict.edited_sha256,
        is_unreliable=resolved.is_unreliable,
        is_passed_on=outcome == "withdrawn" and by == f"{BY_MODEL}{request.model_id}",
    )
