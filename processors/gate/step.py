"""The gate's step: an intent becomes a decision, and a decision becomes a grant or an approval request. Pure.

`HANDLERS`, at the end of this file, names the function for each kind of input. A job that needs an approval takes three
inputs:

    input        handler         what the gate writes
    Intent       on_intent       Decision(REQUIRE_APPROVAL), and an ApprovalRequest for the desk
    Resolution   on_resolution   Granted, and a Grant for the workers
    Result       on_result       Closed(succeeded)

An intent is checked in this order: signature, age and owner; rate; form and hash; duplicates; and other limits.
It then goes through the four stages in `stages.py`.

The gate keeps one state per agent, and handles the inputs of an agent one at a time.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from sluicegate.processors.base.chains import NO_ANSWER_REASON
from sluicegate.processors.base.context import (
    DEFAULT_DESK,
    ENTRY_RETENTION_MS,
    PAYLOAD_ERASED,
    Handlers,
    Processor,
    get_approvers,
    get_confirmer,
    get_decider,
)
from sluicegate.processors.base.replies import forward_to_run
from sluicegate.processors.base.requests import withdraw_request
from sluicegate.processors.gate import (
    audits,
    conversation_grants,
    conversation_jobs,
    conversations,
    cross_agent,
    earlier_agents,
    identical_calls,
    lookups,
    permit_store,
    permits,
    probe_draws,
    probes,
    refusals,
    trust,
    unprocessable,
    unreported,
)
from sluicegate.processors.gate.ask import remember_denial
from sluicegate.processors.gate.confirmations import end_unconfirmed, on_confirmation
from sluicegate.processors.gate.end_users import needs_countersignature
from sluicegate.processors.gate.facts import get_history, remember_marks, update_baseline
from sluicegate.processors.gate.grant import is_looked_up_amount_allowed, withdraw_grant
from sluicegate.processors.gate.limits import (
    INCIDENT_CODES,
    check_form,
    check_limits,
    check_rate_limit,
    refuse_if_bad_sender,
)
from sluicegate.processors.gate.private_facts import move_private_facts
from sluicegate.processors.gate.questions import on_answer, on_question
from sluicegate.processors.gate.read import ERASED, Content, open_content
from sluicegate.processors.gate.requests import open_request
from sluicegate.processors.gate.reviews import on_break_glass_review, on_second_review
from sluicegate.processors.gate.stages import close_if_revoked, close_unreadable, decide, open_or_close, resume
from sluicegate.processors.gate.state import (
    NOT_RUN,
    Counted,
    GateContext,
    GateState,
    JobEntry,
    close_job,
    create_job,
    decode_intent,
    get_submission_ids,
    is_same_submission,
    journal_repeat,
    load_job,
    mark_in_flight,
    release_amounts,
    save_job,
    timer_name,
)
from sluicegate.processors.outputs.state import BREACH, DESTROY
from sluicegate.schemas.end_users import NO_USER, copy_user, get_user
from sluicegate.schemas.events import (
    Answer,
    AttemptEnded,
    AttemptLost,
    AttemptReopened,
    Basis,
    BreachRecorded,
    ChainAnswer,
    Compared,
    ComparisonAnswered,
    Confirmation,
    ConversationEnded,
    CorrectionForwarded,
    Delivery,
    Event,
    Incident,
    IncidentRecorded,
    Intent,
    LookupAnswer,
    NotWithdrawn,
    PermitCommandForwarded,
    PermitsRecalled,
    Quarantined,
    Question,
    ReadingEvent,
    Reinstatement,
    Relayed,
    Reopened,
    RequestKind,
    RequestTitle,
    Resolution,
    Result,
    RuleRef,
    Sealed,
    TimerFired,
    UserRequest,
    Withdrawal,
)
from sluicegate.schemas.ids import (
    BY_DEVELOPER,
    BY_MODEL,
    CLOSED_BY_REVIEW,
    GRANT_WITHDRAWN_DETAIL,
    UNKNOWN_JOB,
    WORKFLOW,
    derive_id,
)
from sluicegate.streams.contract.topics import (
    DECISIONS,
    GATE_TIMERS,
    INCIDENTS,
    INTENTS,
    REQUESTS,
    RESOLUTIONS,
    RESULTS,
)

UNREPORTED_REASON: Final = "the agent took the permission and never reported an output, so the effect is unknown"
CLEAN_DECISIONS: Final = ("ALLOW", "REDACT")
"""Outputs with these review decisions count as normal behaviour."""


def accepts(topic: str, event: Event) -> bool:
    """Accept the gate's own resolutions, and the results that end or reopen an attempt or report a breach."""
    if topic == RESOLUTIONS:
        return getattr(event, "origin", "gate") == "gate"
    if topic == RESULTS:
        is_breach = isinstance(event, Quarantined) and event.rule == BREACH
        return is_breach or isinstance(event, (Result, AttemptEnded, AttemptReopened))
    return True


def can_defer(ctx: GateContext, event: Event) -> bool:
    """Return whether a step only closes a job that went well, so that its commit can wait for the next step's.

    The agent has the result already. Jobs of workflow runs are never deferred. Neither is a step that makes the gate
    stricter, because otherwise a restarted gate could judge the next intent before it repeats that step.
    """
    if not isinstance(event, Result):
        return False
    return event.succeeded and event.output_safety_decision == "ALLOW" and event.run_id is None


def is_urgent(event: Event | None) -> bool:
    """Return whether an input may overtake an agent's intents. An approval must not overtake a cancellation."""
    if isinstance(event, Resolution):
        return event.outcome != "approved" or event.origin != "gate" or event.kind in _NON_BLOCKING_HANDLERS
    if isinstance(event, Relayed):  # a question must not overtake the intent that it is about
        return event.denial is not None or (event.question is not None and not event.question.parents)
    return isinstance(event, (Incident, PermitCommandForwarded, CorrectionForwarded, Question))


# --- what agents send


def _refuse_intent(ctx: GateContext, intent: Intent, code: str, message: str) -> None:
    ctx.refuse(
        job_id=intent.job_id,
        agent_id=intent.agent_id,
        subject="intent",
        code=code,
        message=message,
        incident=code in INCIDENT_CODES,
        authenticated=True,
        principal=f"agent/{intent.agent_id}",
        run_id=intent.run_id,
    )


def on_intent(ctx: GateContext, intent: Intent) -> None:
    """Refuse, hold or judge an intent, or answer a duplicate."""
    needs_api = needs_countersignature(intent, ctx.record)
    if refuse_if_bad_sender(
        ctx, intent.job_id, intent.agent_id, "intent", intent.run_id, needs_countersignature=needs_api
    ):
        return
    fault = check_rate_limit(ctx) or check_form(intent, ctx.control)
    content = fault or ctx.control.read_sealed(open_content, ctx, intent, None)
    existing = load_job(ctx, intent.job_id)
    if existing is not None and (isinstance(content, Content) or _is_harmless_retry(intent, existing, content[0])):
        _handle_duplicate(ctx, intent, existing)
        return
    if not isinstance(content, Content):
        _refuse_intent(ctx, intent, *content)
        return
    fault = check_limits(ctx, intent)
    if fault is not None:
        _refuse_intent(ctx, intent, *fault)
        return
    unreported.check_missing_reports(ctx, intent)
    job = create_job(ctx, intent, ctx.state.seq + 1)
    job.intent, job.chain = ctx.record.value, earlier_agents.start_chain(ctx, intent)
    # A job arrives when its intent is written, however long that intent has waited for the gate since.
    for command in (ctx.control.state.loss, *ctx.control.state.revocations):
        if command is not None and ctx.record.timestamp_ms < command.appended_at_ms:
            job.control_offset = min(job.control_offset, command.offset - 1)
    if not close_if_revoked(ctx, intent, job):
        decide(ctx, content, job)


def _is_harmless_retry(intent: Intent, existing: JobEntry, code: str) -> bool:
    """Return whether an intent that would be refused only repeats a known job, and must be answered as a duplicate.

    An agent takes a refusal to mean that the job has not run. If the first submission did run, the agent might submit
    the job under a new id, and it would run twice.
    """
    return code in ("intents_per_min_max", PAYLOAD_ERASED) and is_same_submission(intent, existing)


def _handle_duplicate(ctx: GateContext, intent: Intent, existing: JobEntry) -> None:
    """Handle a reused job id: the same content gets the same answer, different content is an incident."""
    if not is_same_submission(intent, existing):
        # The answer must not tell whether another user's job has this content.
        other = "other content" if get_user(intent) == (existing.user or NO_USER) else "another user"
        _refuse_intent(ctx, intent, "id_reused", f"job id `{intent.job_id}` was used for {other}; use a new id")
        return
    journal_repeat(ctx, intent.job_id, existing)


_TOO_LATE_REASONS: Final[dict[str, str]] = {
    "granted": "too late for this attempt, which has its grant: it runs or lapses, and no other follows",
    "closed": "too late: the job has ended",
}


def on_withdrawal(ctx: GateContext, event: Withdrawal) -> None:
    """Withdraw a job at its agent's request. If it has a grant already, that attempt may run, but no other follows."""
    if refuse_if_bad_sender(ctx, event.job_id, event.agent_id, "withdrawal"):
        return
    job = load_job(ctx, event.job_id)
    if job is not None and event.token_user not in (None, (job.user or NO_USER).token_user):
        job = None  # the agent API cannot check this for a job that it has not read yet
    if job is None or job.phase in _TOO_LATE_REASONS:
        detail = UNKNOWN_JOB if job is None else _TOO_LATE_REASONS[job.phase]
        ctx.journal(NotWithdrawn, job_id=event.job_id, agent_id=event.agent_id, reason=detail)
        if job is not None and job.phase == "granted":
            job.withdrawn_because, job.attempt.is_reinstated = "cancelled, so it gets no other attempt", False
            withdraw_grant(ctx, intent := decode_intent(ctx, job), job)
            save_job(ctx, intent.job_id, job)
        return
    intent = decode_intent(ctx, job)
    reason = event.reason if event.agent_id.startswith(WORKFLOW) else None  # an agent's text is never used as a reason
    if job.phase == "held":
        close_job(ctx, intent, job, "withdrawn", reason, f"agent/{event.agent_id}")
        return
    if job.phase == "confirming":
        end_unconfirmed(ctx, intent, job, is_withdrawn=True)
        return
    if job.withdrawn_because is not None:
        ctx.note("withdrawal", "already withdrawn", event.job_id, event.agent_id)
        return
    # The job has an open request. It is closed when the desk's resolution arrives.
    job.withdrawn_because = reason or ""
    save_job(ctx, intent.job_id, job)
    withdraw_request(ctx, job.approval.request_id or "", reason)
    ctx.note("withdrawal", "passed to the desk", event.job_id, event.agent_id)


def on_reinstatement(ctx: GateContext, event: Reinstatement) -> None:
    """Take back the cancellation of a job that has its grant. If a worker refuses that grant, the job gets another."""
    if refuse_if_bad_sender(ctx, event.job_id, event.agent_id, "reinstatement"):
        return
    job = load_job(ctx, event.job_id)
    reason = UNKNOWN_JOB if job is None else "an identical call waits for it"
    if job is not None and job.phase == "closed":
        reason = _TOO_LATE_REASONS["closed"]
    elif job is not None and job.phase == "granted" and job.withdrawn_because is not None and not job.attempt.by_agent:
        job.withdrawn_because, job.attempt.is_reinstated = None, True
        save_job(ctx, event.job_id, job)
    ctx.journal(NotWithdrawn, job_id=event.job_id, agent_id=event.agent_id, reason=reason)


# --- resolutions, results, incidents and timers


def on_resolution(ctx: GateContext, event: Resolution) -> None:
    """Grant or close a job as people decided. A resolution of any but the job's open request changes nothing."""
    probe_draws.on_source_ended(ctx, event)
    if event.kind in _NON_BLOCKING_HANDLERS:
        _NON_BLOCKING_HANDLERS[event.kind](ctx, event)
        return
    job = load_job(ctx, event.job_id)
    expected_hash = None if job is None else job.edited_hash or job.job_hash
    if (
        job is None
        or job.phase != "asked"
        or job.approval.request_id != event.request_id
        or expected_hash != event.job_hash
    ):
        ctx.note("resolution", "not the open request", event.job_id, event.agent_id)
        return
    ctx.state.open_requests -= 1
    intent = decode_intent(ctx, job)
    last_verdict = event.verdicts[-1] if event.verdicts else None
    reason = last_verdict.reason if last_verdict else None
    by = get_decider(event) or "desk"
    is_by_model = last_verdict is not None and last_verdict.approver_id.startswith(BY_MODEL)
    if not event.is_passed_on:
        refusals.record_answer(ctx, job, is_yes=event.outcome == "approved")
    if event.is_erased:
        close_unreadable(ctx, intent, job, ERASED)
    elif event.outcome == "approved" and job.withdrawn_because is not None:
        close_job(ctx, intent, job, "withdrawn", job.withdrawn_because or None, f"agent/{event.agent_id}")
    elif is_by_model and refusals.is_refused(ctx, job):  # a person has said no while the model had the request
        job.phase, job.approval.request_id = "held", None
        resume(ctx, intent, job)
    elif event.outcome == "approved":
        _apply_approval(ctx, intent, job, event, is_by_model=is_by_model)
    elif event.is_passed_on and job.withdrawn_because is None:
        job.phase, job.approval.request_id, job.approval.is_passed_on = "held", None, True
        resume(ctx, intent, job)
    elif event.kind == "lost_attempt":
        close_job(ctx, intent, job, "unknown", reason or "the worker was lost and nobody approved another attempt", by)
    elif event.outcome == "denied":
        remember_denial(ctx, intent, job, event)
        trust.record_objection(ctx, event.job_id, job)
        close_job(ctx, intent, job, "denied", reason, by)
    elif event.outcome == "expired":
        close_job(
            ctx,
            intent,
            job,
            "expired",
            unprocessable.REASON if event.is_given_up else "nobody answered in time",
            "desk",
            is_silence_enough=event.is_silence_enough,
        )
    else:
        close_job(ctx, intent, job, "withdrawn", job.withdrawn_because or None, f"agent/{event.agent_id}")


def _apply_approval(ctx: GateContext, intent: Intent, job: JobEntry, event: Resolution, *, is_by_model: bool) -> None:
    approval, people, confirmer = job.approval, get_approvers(event), get_confirmer(event)
    if (people or confirmer) and event.edits is None:
        identical_calls.lift_denial(ctx, intent, job)
    # A person's approval that did not reach the rule's quorum decided nothing, so the last verdict counts.
    basis = Basis(kind="reviewers" if get_decider(event) else "timeout", id=event.request_id)
    if is_by_model:
        approval.model_id = event.verdicts[-1].approver_id.removeprefix(BY_MODEL)
        basis = Basis(kind="model", id=approval.model_id)
    elif confirmer is not None:
        approval.is_confirmed = approval.is_by_developer = True
        basis = Basis(kind="developer", id=event.request_id)
    if event.kind == "lost_attempt":
        job.attempt.retry_approval = basis
    else:
        approval.satisfy(event.rules, basis)
        approval.met = [requirement.rename(event.renamed) for requirement in approval.met]
    job.judged.constraints, approval.is_complete = event.constraints, True
    approval.is_tightened |= msgspec.json.decode(event.constraints) != msgspec.json.decode(approval.ceiling)
    for person in people:
        audits.record_approver(job, person)
        approval.is_by_person = True
    approval.is_unreliable = event.is_unreliable
    if event.is_corrected and event.kind == "intent":
        trust.record_objection(ctx, event.job_id, job)
    permits.give_approved_permit(ctx, intent, job, event)
    if event.edits is None:
        resume(ctx, intent, job)
    else:
        _decide_edited(ctx, intent, job, event, event.edits)


def _decide_edited(ctx: GateContext, intent: Intent, job: JobEntry, event: Resolution, edits: Sealed) -> None:
    """Read and judge a job as a reviewer has changed it, so that an edit cannot get around the policy."""
    if (content := open_or_close(ctx, intent, job, event)) is None:
        return
    job.edited_hash, job.intent = content.intent.job_hash, ctx.codec.encode(content.intent)
    job.approval.edits.append(edits)
    job.judged.again_after = event.request_id
    decide(ctx, content, job)
    titles = (written.title for _, _, written, _ in ctx.outputs if isinstance(written, ReadingEvent))
    if (title := next(titles, None)) is not None:
        new_title = RequestTitle(request_id=event.request_id, title=title)
        ctx.send(REQUESTS, DEFAULT_DESK, new_title, derive_id("title", event.request_id))


def on_compared(ctx: GateContext, event: ComparisonAnswered) -> None:
    """Store the desk's answer about other agents' jobs and resume the job."""
    job = load_job(ctx, event.job_id)
    if job is None or not cross_agent.store_answer(job, event):
        ctx.note("compared", "nothing waits for this answer", event.job_id, event.agent_id)
        if job is not None and job.outcome is not None and job.outcome in NOT_RUN:
            release_amounts(ctx, event.job_id, Counted(desk_shares=event.counted), job.outcome)
        return
    resume(ctx, decode_intent(ctx, job), job)


def on_lookup_answer(ctx: GateContext, event: LookupAnswer) -> None:
    """Store the answer of a lookup or a scanner, and resume the job if it waits for no other."""
    job = load_job(ctx, event.job_id)
    if lookups.accept_answer(ctx, event, job) and job is not None:
        resume(ctx, decode_intent(ctx, job), job)


def on_relayed(ctx: GateContext, event: Relayed) -> None:
    """Handle a message about work that this agent has handed on, or that was handed to it, or a scan of its output."""
    if event.question is not None:
        earlier_agents.answer_question(ctx, event, event.question)
    elif event.answer is not None:
        _on_chain_answer(ctx, event.job_id, event.answer)
    elif event.scan is not None:
        lookups.forward_scan(ctx, event.scan)
    elif event.progress is not None:
        ctx.note("chain", f"a job of `{event.agent_id}` counts in a conversation", None, ctx.key)
        conversation_jobs.record_step(ctx, event.progress)
    elif event.freed is not None:
        ctx.note("chain", f"a job of `{event.agent_id}` counts for a promotion", None, ctx.key)
        trust.count_freed_job(ctx, f"{event.agent_id}/{event.job_id}", event.freed)
    elif (change := event.denial) is not None:
        ctx.note("chain", f"people have decided a job of `{event.agent_id}`", None, ctx.key)
        identical_calls.apply_change(ctx, change)
        if change.denied is not None:
            starter = change.starter
            permits.end_in_conversation(ctx, starter.correlation_id, get_user(starter), change.denied.by, None)


def _on_chain_answer(ctx: GateContext, job_id: str, answer: ChainAnswer) -> None:
    job = load_job(ctx, job_id)
    inquiry = None if job is None or job.pending is None else job.pending.inquiry
    if job is None or inquiry is None or not inquiry.accept(answer):
        ctx.note("chain", "nothing waits for this answer", job_id, ctx.key)
    elif inquiry.awaited:
        if answer.ancestors:  # the job's proof needs this answer, and has only the causes of the job's own events
            intent = decode_intent(ctx, job)
            ctx.journal(Compared, **get_submission_ids(intent, job), **copy_user(intent), terms_hash=intent.terms_hash)
        else:
            ctx.note("chain", "more answers are needed", job_id, ctx.key)
        save_job(ctx, job_id, job)
    else:
        job.chain = inquiry.extend(job.chain)
        resume(ctx, decode_intent(ctx, job), job)


_NON_BLOCKING_HANDLERS: Final[dict[RequestKind, Callable[[GateContext, Resolution], None]]] = {
    "break_glass": on_break_glass_review,
    "second_review": on_second_review,
    "level": trust.on_sign_off,
    "audit": audits.on_finding,
}
"""The handlers for the kinds of requests that no job waits for."""


def on_result(ctx: GateContext, event: Result) -> None:
    """Close a job that has its reviewed result, and update the agent's history and trust."""
    job = load_job(ctx, event.job_id)
    if job is None or job.phase != "granted" or job.attempt.grant_id != event.grant_id:
        ctx.note("result", "not the current attempt", event.job_id, event.agent_id)
        return
    ctx.state.reports += job.attempt.by_agent
    _score_job(ctx, event, job)
    intent = decode_intent(ctx, job)
    learn_from_result(ctx, intent, job, event)
    conversation_grants.record_result(ctx, intent, event.grant_id, job.attempt.granted_at_ms)
    audits.draw_audit(ctx, intent, job, event.outcome, event)
    close_job(ctx, intent, job, event.outcome, None, CLOSED_BY_REVIEW)


def learn_from_result(ctx: GateContext, intent: Intent, job: JobEntry, event: Result) -> None:
    """Update what later jobs of the agent are judged by."""
    update_baseline(
        get_history(ctx),
        event.topic,
        job.counted,
        clean=event.output_safety_decision in CLEAN_DECISIONS,
        succeeded=event.succeeded,
    )
    remember_marks(get_history(ctx), event.mark_contexts)
    if job.approval.confirmation == "prompted":  # the job has ended without its user's yes
        permits.end_after_denial(ctx, intent, None)


def _score_job(ctx: GateContext, event: Result, job: JobEntry) -> None:
    """Count a finished job in its agent's trust: as a success, an error, or neither.

    A job that broke a constraint was counted at that time, and is not counted again. Otherwise, an output that
    reviewers destroyed is an error. A job that was reported late earns nothing, because it may have overrun its time. A
    job that only its user confirmed earns nothing either, because the agent could have forged the confirmation. The
    same holds for a job that a model approved, or only people who miss too many probes, and for
    one that its developer confirmed or released.
    """
    if job.attempt.violated:
        return
    if job.approval.confirmation == "prompted" and not event.succeeded:  # a coding agent reports no `declined`
        trust.record_objection(ctx, event.job_id, job)
    is_destroyed = event.choice == DESTROY
    if (event.interrupted or job.attempt.overdue) and not is_destroyed:
        return
    if is_destroyed or (job.attempt.failures_count and not event.succeeded):
        trust.record_event(ctx, "failed", job.review.scored, job.review.domain, event.job_id)
        trust.tell_starters(ctx, event.job_id, job.review, "failed")
        return
    is_unproven = (
        (job.approval.is_confirmed and not job.approval.is_by_person)
        or (event.by or "").startswith(BY_DEVELOPER)
        or job.approval.is_unreliable
        or job.approval.model_id is not None
    )
    if not event.succeeded or not event.is_released or is_unproven:
        return
    if job.approval.is_by_person:  # a person approved it: that counts before the success does
        trust.record_event(ctx, "found_correct", job.review.scored, job.review.domain, event.job_id)
    trust.record_event(ctx, "succeeded", job.review.scored, job.review.domain, event.job_id)
    trust.tell_starters(ctx, event.job_id, job.review, "approved" if job.approval.is_by_person else "succeeded")


def on_late_report(ctx: GateContext, event: AttemptReopened) -> None:
    """Output review has accepted a late report: the job is open again until its result comes."""
    unreported.clear_missing_report(ctx, event.job_id)
    job = load_job(ctx, event.job_id)
    if job is None or not job.attempt.overdue or job.outcome != "unknown" or job.attempt.grant_id != event.grant_id:
        ctx.note("late_report", "not the current attempt", event.job_id, event.agent_id)
        return
    job.phase, job.outcome, job.forget_at_ms = "granted", None, 0
    mark_in_flight(ctx, job)
    save_job(ctx, event.job_id, job)
    ctx.journal(Reopened, **get_submission_ids(event, job), attempt=job.attempt.number)


def on_breach(ctx: GateContext, event: Quarantined) -> None:
    """Count an attempt's breach of a constraint, even a prevented one, whatever people decide about its output."""
    job = load_job(ctx, event.job_id)
    if job is None or job.phase != "granted" or job.attempt.grant_id != event.grant_id:
        ctx.note("breach", "not the current attempt", event.job_id, event.agent_id)
        return
    ctx.journal(BreachRecorded, job_id=event.job_id, agent_id=event.agent_id, detail=event.reason)
    _record_violation(ctx, event.job_id, job)
    save_job(ctx, event.job_id, job)


def _record_violation(ctx: GateContext, job_id: str, job: JobEntry) -> None:
    job.attempt.violated = True
    # The agent can know neither a reviewer's limit nor a looked-up amount when it asks.
    if not job.approval.is_tightened and is_looked_up_amount_allowed(job) is not False:
        trust.record_violation(ctx, "policy_violation", job_id)


def on_attempt_ended(ctx: GateContext, event: AttemptEnded) -> None:
    """Handle an attempt that ended without an output: grant the next one, ask a person, or close the job."""
    job = load_job(ctx, event.job_id)
    if job is None or job.phase != "granted" or job.attempt.grant_id != event.grant_id:
        ctx.note("attempt", "not the current attempt", event.job_id, event.agent_id)
        return
    intent = decode_intent(ctx, job)
    if event.outcome == "revoked":
        _handle_refused_grant(ctx, intent, job, event)
        return
    # No retry, even if retries are safe: the next attempt would exceed the same limit.
    if event.outcome in ("overran", "exceeded"):
        _record_violation(ctx, event.job_id, job)
        audits.draw_audit(ctx, intent, job, "failed")
        close_job(
            ctx, intent, job, "failed", event.detail or event.outcome, "worker", is_refused=event.outcome == "exceeded"
        )
        return
    if job.attempt.by_agent:
        _handle_abandoned_attempt(ctx, intent, job, event)
        return
    job.attempt.lost = job.attempt.lost or event.outcome == "lost"
    is_last_attempt = job.attempt.number >= ctx.control.settings.attempts_max
    if job.withdrawn_because is not None:
        close_job(ctx, intent, job, "withdrawn", job.withdrawn_because, f"agent/{event.agent_id}")
    elif event.outcome == "lapsed" and event.worker_id is None:
        # The pool has had no worker for a week. Another grant could make the job run weeks after it was allowed.
        close_job(ctx, intent, job, "lapsed", event.detail, "gate")
    elif event.outcome == "lapsed" and is_last_attempt:
        suffix = f": {event.detail}" if event.detail else ""
        close_job(ctx, intent, job, "lapsed", f"no worker started it after {job.attempt.number} grants{suffix}", "gate")
    elif event.outcome == "lapsed" or (ctx.control.policy.get_action(intent.topic).retry_safe and not is_last_attempt):
        resume(ctx, intent, job)
    else:
        reason = "the worker was lost while the job ran, so its effect is unknown"
        rule = RuleRef(layer="gate", id="lost-attempt", content_hash="", decision="REQUIRE_APPROVAL", reason=reason)
        ceiling, facts = job.judged.constraints, [] if job.lookups is None else job.lookups.facts
        request_id = open_request(
            ctx, intent, job, kind="lost_attempt", rules=[rule], reason=reason, ceiling=ceiling, facts=facts
        )
        ctx.journal(AttemptLost, **get_submission_ids(intent, job), request_id=request_id)
        save_job(ctx, intent.job_id, job)


def _handle_refused_grant(ctx: GateContext, intent: Intent, job: JobEntry, event: AttemptEnded) -> None:
    """Handle a job whose grant a worker has not started, because it was revoked or withdrawn."""
    if close_if_revoked(ctx, intent, job):
        return
    if job.attempt.is_reinstated and event.detail == GRANT_WITHDRAWN_DETAIL:
        resume(ctx, intent, job)
    else:
        close_job(ctx, intent, job, "withdrawn", event.detail or "revoked", "worker")


def _handle_abandoned_attempt(ctx: GateContext, intent: Intent, job: JobEntry, event: AttemptEnded) -> None:
    """Handle a job that its agent runs itself, if the agent never took the grant or never reported an output.

    An agent framework may suspend a run while a call waits, and resume it much later. So a grant that was not taken is
    renewed, for as long as a request would wait for a person.
    """
    settings = ctx.control.settings
    if event.outcome == "lost":
        job.attempt.overdue = True
        unreported.record_missing_report(ctx, event.job_id, job)
        close_job(ctx, intent, job, "unknown", UNREPORTED_REASON, "gate")
    elif job.withdrawn_because is not None:
        close_job(ctx, intent, job, "withdrawn", job.withdrawn_because, f"agent/{event.agent_id}")
    elif job.attempt.number * settings.start_within_sec < settings.request_timeout_sec:
        resume(ctx, intent, job)
    else:
        close_job(
            ctx, intent, job, "withdrawn", "the agent did not come back for its permission, so nothing ran", "gate"
        )


def on_incident(ctx: GateContext, event: Incident) -> None:
    """Record an incident that an operator, monitor or lead reports, end the agent's permits, and lower its level."""
    checked = ctx.verify_input()
    code, message = checked.code, checked.message
    if code is None and not ctx.control.may_report_incidents(checked.principal):
        code, message = "wrong_signer", "only a monitor, an operator or a lead can report an incident"
    elif code is None and ctx.key != event.agent_id:
        code, message = "misrouted", f"written under key `{ctx.key}`; the key of an incident is its agent's id"
    elif code is None and ctx.get(f"incident/{event.incident_id}", JobEntry) is not None:
        code, message = "repeated", f"incident `{event.incident_id}` was already reported"
    if code is not None:
        principal = None if checked.principal is None else checked.principal.key_id
        ctx.refuse(
            agent_id=event.agent_id,
            subject="incident",
            code=code,
            message=message,
            incident=code in INCIDENT_CODES,
            principal=principal,
            ref=event.incident_id,
        )
        return
    # A placeholder entry marks the incident's id as used. Once it is deleted, a replayed record is refused as stale.
    forget_at_ms = ctx.at_ms + ENTRY_RETENTION_MS
    ctx.put(f"incident/{event.incident_id}", JobEntry(phase="closed", job_hash="", forget_at_ms=forget_at_ms))
    ctx.schedule_deletion(f"incident/{event.incident_id}", forget_at_ms)
    ctx.journal(IncidentRecorded, job_id=event.job_id, agent_id=event.agent_id, detail=f"{event.kind}: {event.note}")
    by = None if checked.principal is None else checked.principal.key_id
    ctx.state.incident_at_ms = ctx.at_ms
    permit_store.end_permits(ctx, permit_store.list_permit_ids(ctx), "incident", by=by, job_id=event.job_id)
    trust.record_violation(ctx, "safety_incident", event.job_id, by)


def on_timer(ctx: GateContext, event: TimerFired) -> None:
    """Judge a held job again unless its scope is still paused, or end a job that its user has not confirmed in time."""
    if event.timer_id.startswith(probe_draws.PREFIX):
        probes.on_timer(ctx, event)
        return
    job_id = event.timer_id.removeprefix("hold/")
    job = load_job(ctx, job_id)
    if job is None or job.phase not in ("held", "confirming") or event.fire_at_ms != job.hold_until_ms:
        ctx.note("timer", "not armed", job_id, ctx.key)
        return
    if ctx.at_ms < job.hold_until_ms:
        ctx.note("timer", "early", job_id, ctx.key)
        ctx.set_timer(timer_name(job_id), job.hold_until_ms)
    elif job.phase == "confirming":
        end_unconfirmed(ctx, decode_intent(ctx, job), job, is_withdrawn=False)
    elif job.lookups is not None and job.lookups.awaited:
        if lookups.on_timer(ctx, job_id, job, job.lookups):
            resume(ctx, decode_intent(ctx, job), job)
    elif job.pending is not None:
        close_job(ctx, decode_intent(ctx, job), job, "expired", NO_ANSWER_REASON, "gate")
    else:
        resume(ctx, decode_intent(ctx, job), job)


def finish(ctx: GateContext) -> None:
    """End a step: journal changes of the agent's score, hide looked-up facts, and tell a workflow's run."""
    trust.journal_scores(ctx)
    conversation_jobs.record_jobs(ctx)
    move_private_facts(ctx)
    forward_to_run(ctx)


HANDLERS: Final[Handlers[GateState]] = {
    (INTENTS, Intent): on_intent,
    (INTENTS, Withdrawal): on_withdrawal,
    (INTENTS, Reinstatement): on_reinstatement,
    (INTENTS, Answer): on_answer,
    (INTENTS, LookupAnswer): on_lookup_answer,
    (INTENTS, Confirmation): on_confirmation,
    (INTENTS, Delivery): conversations.on_delivery,
    (INTENTS, UserRequest): conversations.on_user_request,
    (INTENTS, ConversationEnded): conversations.on_conversation_ended,
    (RESOLUTIONS, PermitCommandForwarded): permits.on_permit_command,
    (RESOLUTIONS, PermitsRecalled): permits.on_recall,
    (RESOLUTIONS, CorrectionForwarded): audits.on_correction,
    (RESOLUTIONS, Question): on_question,
    (RESOLUTIONS, Resolution): on_resolution,
    (RESOLUTIONS, ComparisonAnswered): on_compared,
    (RESOLUTIONS, Relayed): on_relayed,
    (RESULTS, Result): on_result,
    (RESULTS, AttemptEnded): on_attempt_ended,
    (RESULTS, Quarantined): on_breach,
    (RESULTS, AttemptReopened): on_late_report,
    (INCIDENTS, Incident): on_incident,
    (GATE_TIMERS, TimerFired): on_timer,
}
PROCESSOR: Final = Processor(
    "gate",
    DECISIONS,
    GateState,
    HANDLERS,
    accepts=accepts,
    after_handler=finish,
    on_unprocessable=unprocessable.on_unprocessable,
    reads_outside=True,
    is_urgent=is_urgent,
    can_defer=can_defer,
)
