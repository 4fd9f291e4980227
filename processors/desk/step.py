"""The desk's step: every approval request ends in exactly one resolution. Pure.

`HANDLERS`, at the end of this file, names the function for each kind of input. A typical request takes three inputs:

    input              what the desk writes
    ApprovalRequest    RequestOpened, and a timer for the deadline
    Handling (claim)   Handled
    Verdict            VerdictAccepted, Resolved, and a Resolution for the processor that asked

If the timer fires first, the request escalates, expires, or is approved because its rule says so.

All requests, claims and verdicts of a tenant have the same key, so the desk handles them one at a time. Limits per
person therefore hold across all queues, and if two people decide at once, the second is told who was first.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.policies.people.requests import AMOUNT
from sluicegate.processors.base.context import BUG_CODES, Handlers, Processor
from sluicegate.processors.desk import changes, cross_agent, model_review, probes, scores
from sluicegate.processors.desk import duty as desk_duty
from sluicegate.processors.desk import handling as desk_handling
from sluicegate.processors.desk.corrections import on_correction
from sluicegate.processors.desk.eligibility import journal_alias_matches, resolve_voter
from sluicegate.processors.desk.logins import apply_logins, on_login
from sluicegate.processors.desk.permit_commands import on_permit_command
from sluicegate.processors.desk.resolve import (
    authenticate_person,
    escalate,
    escalate_until_staffed,
    escalates_at_ms,
    note,
    open_request,
    raise_alarm,
    refuse,
    renew_deadline,
    resolve,
    verify_signer,
)
from sluicegate.processors.desk.staffing import find_next_queue
from sluicegate.processors.desk.state import (
    DeskContext,
    DeskState,
    RequestEntry,
    entry_name,
    load_duty,
    load_entry,
    load_request,
    timer_name,
)
from sluicegate.processors.desk.verdict_checks import get_escalation_queue, is_approved_on_timeout
from sluicegate.processors.desk.verdicts import on_verdict
from sluicegate.schemas.events import (
    ActionEnded,
    Alarm,
    Alarmed,
    ApprovalRequest,
    Comparison,
    Correction,
    Duty,
    Event,
    Handling,
    LoginChecked,
    ModelVerdict,
    PermitCommand,
    ProbePlanted,
    Relay,
    RequestAnswered,
    RequestErased,
    RequestTitle,
    RequestTitled,
    RequestWithdrawn,
    TimerFired,
    Verdict,
    VerdictRef,
    ViewAccepted,
    Viewed,
)
from sluicegate.schemas.ids import BY_FAILSAFE
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DAY_MS, DESK_TIMERS, REQUESTS, VERDICTS

# --- requests


def on_request(ctx: DeskContext, request: ApprovalRequest) -> None:
    """Open a request and set the timer for its deadline."""
    if ctx.key != request.desk:
        ctx.refuse(
            job_id=request.job_id,
            agent_id=request.agent_id,
            subject="request",
            code="misrouted",
            message=f"written under key `{ctx.key}`; the key of a request must be its desk",
            incident=True,
            ref=request.request_id,
        )
        return
    if load_entry(ctx, request.request_id) is not None:
        note(ctx, "request", f"{request.request_id} is already known", request)
        return
    # The desk never shows a request to anybody, so it does not store the content.
    stripped = msgspec.structs.replace(
        request,
        payload=msgspec.structs.replace(request.payload, content=b"", nonce=b""),
        context=None,
        session=None,
        offered_scopes=[],
        raw=None,
        output=None,
        redaction_details=[],
        looked_up=None,
        findings=[],
        facts=[fact for fact in request.facts if fact.name == AMOUNT],  # to score a limit
    )
    entry = _create_entry(ctx, stripped)
    if entry.asked_on_day != ctx.state.last_asked_on_day:
        scores.repeat_scores(ctx)
    ctx.state.last_asked_on_day = entry.asked_on_day
    entry.escalates_at_ms = escalates_at_ms(ctx, entry, request)
    if request.counts_working_hours:
        renew_deadline(ctx, entry, request)
        entry.latest_ms = entry.expires_at_ms + request.extension_sec * 1000
    if not probes.admit(ctx, entry, stripped):
        return
    if request.model_id is not None:
        model_review.open_for_model(ctx, entry, stripped)
    else:
        open_request(ctx, entry, stripped)
        changes.update_request(ctx, entry, stripped)


def _create_entry(ctx: DeskContext, request: ApprovalRequest) -> RequestEntry:
    return RequestEntry(
        request=ctx.codec.encode(request),
        job_id=request.job_id,
        agent_id=request.agent_id,
        queues=[request.queue],
        has_known_queue=request.queue in ctx.control.desk.queues,
        expires_at_ms=request.expires_at_ms,
        asked_on_day=ctx.record.timestamp_ms // DAY_MS,
        latest_ms=request.expires_at_ms + request.extension_sec * 1000,
    )


def on_withdrawn(ctx: DeskContext, event: RequestWithdrawn) -> None:
    """Resolve a request as withdrawn, because its origin no longer needs a decision."""
    entry, request = load_request(ctx, event.request_id)
    if entry is None or request is None:
        note(ctx, "withdrawal", f"{event.request_id} is not open")
        return
    if request.origin != event.origin:
        note(ctx, "withdrawal", f"{event.request_id} does not come from `{event.origin}`", request)
        return
    resolve(ctx, request, entry, "withdrawn", request.agent_id, [], request.constraints)


def on_erased(ctx: DeskContext, event: RequestErased) -> None:
    """Resolve a request as withdrawn, because its payload was erased and nobody can read it any more."""
    entry, request = load_request(ctx, event.request_id)
    if entry is None or request is None:
        note(ctx, "erasure", f"{event.request_id} is not open")
    elif not event.key_id or event.key_id != request.payload.key_id:
        note(ctx, "erasure", f"{event.request_id} is encrypted with another key", request)
    else:
        resolve(ctx, request, entry, "withdrawn", None, [], request.constraints, is_erased=True)


def on_answered(ctx: DeskContext, event: RequestAnswered) -> None:
    """Journal that the agent has answered a question. Reviewers read the answer in `approval.requests`."""
    _, request = load_request(ctx, event.request_id)
    detail = event.question_id if request else f"{event.question_id}: {event.request_id} is not open"
    note(ctx, "answer", detail, request)


def on_title(ctx: DeskContext, event: RequestTitle) -> None:
    """Copy a request's title to the journal, because the notifier may read no other topic."""
    ctx.journal(RequestTitled, request_id=event.request_id, title=event.title)


# --- time


def on_timer(ctx: DeskContext, event: TimerFired) -> None:
    """Escalate a request whose timer has fired, or end it at its deadline."""
    if event.timer_id.startswith(changes.TIMER_PREFIX):
        changes.on_timer(ctx, event.timer_id)
        return
    request_id = event.timer_id.removeprefix("expire/")
    entry, request = load_request(ctx, request_id)
    if entry is None or request is None:
        note(ctx, "timer", "not armed")
        return
    if ctx.at_ms < entry.timer_at_ms:
        ctx.set_timer(timer_name(request_id), entry.timer_at_ms)
        note(ctx, "timer", "early", request)
    elif entry.model_until_ms:
        model_review.on_model_timeout(ctx, entry, request)
    elif ctx.at_ms >= entry.expires_at_ms:
        _handle_deadline(ctx, entry, request)
    else:
        _escalate_waiting(ctx, entry, request)


def _escalate_waiting(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Escalate a request that has waited too long in its queue."""
    queue = find_next_queue(ctx, entry, request)
    if queue is not None:
        escalate(ctx, request, entry, queue)
        escalate_until_staffed(ctx, entry, request)
        return
    if entry.probe is not None:  # a real request would raise an alarm now
        resolve(ctx, request, entry, "expired", None, [], request.constraints)
        return
    entry.escalates_at_ms = 0
    ctx.put(entry_name(request.request_id), entry)
    message = f"nobody decides this request, and there is no queue above `{entry.queue}` that may take it"
    raise_alarm(ctx, "top_of_ladder", message, entry, request)
    ctx.set_timer(timer_name(request.request_id), entry.timer_at_ms)


def _handle_deadline(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Handle a request at its deadline: escalate it, approve it if a rule says so, or let it expire."""
    queue = get_escalation_queue(ctx, entry, request)
    if queue is not None and not (entry.probe and queue == entry.queue):  # an audit would never end by itself
        escalate(ctx, request, entry, queue, renews_deadline=True)
        escalate_until_staffed(ctx, entry, request)
    elif is_approved_on_timeout(ctx, entry, request):
        rule = next(iter(request.rules), None)
        by = "policy:default" if rule is None else f"policy:{rule.layer}/{rule.id}"
        evidence = VerdictRef(
            verdict_id="",
            approver_id=by,
            verdict="approve",
            decision_ts_ms=ctx.at_ms,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            reason="nobody answered in time, and the rule approves it then",
        )
        resolve(ctx, request, entry, "approved", by, [evidence], request.constraints)
    else:
        resolve(ctx, request, entry, "expired", None, [], request.constraints)


# --- people


def on_viewed(ctx: DeskContext, event: Viewed) -> None:
    """Record that a person views a held output unmasked. The key service issues its key only after this record."""
    entry, request = load_request(ctx, event.request_id)
    signer = authenticate_person(ctx, event, "view", event.view_id, entry)
    if signer is None:
        return
    code = None
    if event.approver_id != signer:
        code, message = (
            "wrong_signer",
            f"signed by `{signer}` but names `{event.approver_id}`; use your own name",
        )
    elif entry is None or request is None:
        code, message = "unknown_request", f"there is no open request `{event.request_id}`; list the open requests"
    elif request.kind != "output":
        code, message = "nothing_masked", "this request has no masked content"
    else:
        voter = resolve_voter(ctx, entry, request, signer, load_duty(ctx, signer))
        if isinstance(voter, tuple) and voter[0] != "already_voted":  # only people who may decide it may see it
            code, message = voter
    if code is not None or request is None:
        refuse(ctx, "view", event.view_id, code or "unknown_request", message, entry, f"person/{signer}")
        return
    ctx.journal(
        ViewAccepted,
        request_id=event.request_id,
        job_id=request.job_id,
        view_id=event.view_id,
        approver_id=signer,
    )


def on_alarm(ctx: DeskContext, event: Alarm) -> None:
    """Journal an alarm from oversight."""
    principal, code, message = verify_signer(
        ctx, event, event.desk, "oversight", "only oversight can send alarms", "an alarm"
    )
    if code is not None:
        refuse(ctx, "alarm", event.alarm_id, code, message, None, None if principal is None else principal.key_id)
        return
    probes.pause_if_late(ctx, event)
    ctx.journal(
        Alarmed,
        code=event.code,
        message=event.message,
        queue=event.queue,
        person=event.person,
        measured_sec=event.measured_sec,
        target_sec=event.target_sec,
    )


def on_unprocessable(ctx: DeskContext, event: Event | None, code: str, message: str) -> None:
    """Refuse an input that becomes a dead letter. If it might have ended a request, that request is never approved."""
    ctx.refuse(subject="input", code=code, message=message)
    if code not in BUG_CODES:
        return
    apply_logins(ctx)
    if ctx.record.topic == VERDICTS and ctx.verify_input().code is not None:
        return
    if event is None:
        ctx.state.doubted_until_ms = ctx.at_ms
    elif isinstance(event, PermitCommand) and event.action != "give":
        on_permit_command(ctx, msgspec.structs.replace(event, reason=None))
    elif isinstance(event, ApprovalRequest) and load_entry(ctx, event.request_id) is None:
        entry = _create_entry(ctx, event)
        if probes.admit(ctx, entry, event):
            open_request(ctx, entry, event)
            _expire(ctx, event.request_id)
    elif isinstance(event, TimerFired):
        _expire(ctx, event.timer_id.removeprefix("expire/"))
    elif isinstance(event, (RequestWithdrawn, RequestErased)) or (
        isinstance(event, Verdict) and event.verdict == "deny"
    ):
        _expire(ctx, event.request_id)


def _expire(ctx: DeskContext, request_id: str) -> None:
    entry, request = load_request(ctx, request_id)
    if entry is not None and request is not None:
        resolve(ctx, request, entry, "expired", BY_FAILSAFE, [], request.constraints)


def begin(ctx: DeskContext) -> None:
    """Begin a step: add the people who have logged in, and notice a new policy."""
    apply_logins(ctx)
    changes.notice_changes(ctx)


def finish(ctx: DeskContext) -> None:
    """End a step: open or withdraw the sign-offs of models, and journal what encrypted names have shown."""
    scores.restart_changed_models(ctx)
    model_review.update_sign_offs(ctx)
    changes.await_command(ctx)
    journal_alias_matches(ctx)


HANDLERS: Final[Handlers[DeskState]] = {
    (REQUESTS, ApprovalRequest): on_request,
    (REQUESTS, RequestWithdrawn): on_withdrawn,
    (REQUESTS, RequestErased): on_erased,
    (REQUESTS, RequestAnswered): on_answered,
    (REQUESTS, RequestTitle): on_title,
    (REQUESTS, Comparison): cross_agent.on_comparison,
    (REQUESTS, ActionEnded): cross_agent.on_ended,
    (REQUESTS, Relay): cross_agent.on_relay,
    (REQUESTS, ProbePlanted): probes.on_planted,
    (VERDICTS, ModelVerdict): model_review.on_model_verdict,
    (VERDICTS, Verdict): on_verdict,
    (VERDICTS, Correction): on_correction,
    (VERDICTS, Viewed): on_viewed,
    (VERDICTS, Handling): desk_handling.on_handling,
    (VERDICTS, Duty): desk_duty.on_duty,
    (VERDICTS, Alarm): on_alarm,
    (VERDICTS, LoginChecked): on_login,
    (VERDICTS, PermitCommand): on_permit_command,
    (DESK_TIMERS, TimerFired): on_timer,
}
PROCESSOR: Final = Processor(
    "desk",
    APPROVAL_EVENTS,
    DeskState,
    HANDLERS,
    before_handler=begin,
    after_handler=finish,
    on_unprocessable=on_unprocessable,
)
