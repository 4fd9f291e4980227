"""The gate: an intent becomes a decision, and a decision becomes a grant or an approval request. One state per agent.

Pure. An intent is checked in this order: signature, age, owner, hash and limits; then pauses; then policy (`judge`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from sluicegate.policies.rules.intents import CHARS_MAX
from sluicegate.processors.gate import audits, others, trust, unreported
from sluicegate.processors.gate.edits import edited
from sluicegate.processors.gate.facts import learn, past_of, remember_marks
from sluicegate.processors.gate.judge import close_erased, intent_of, judge, paused, permit, revoked
from sluicegate.processors.gate.limits import INCIDENT_CODES, content_fault, limit_fault, rate_fault, sender_refused
from sluicegate.processors.gate.permits import keep
from sluicegate.processors.gate.questions import on_answer, on_question
from sluicegate.processors.gate.requests import ask_people
from sluicegate.processors.gate.reviews import on_review, on_second_review
from sluicegate.processors.gate.state import (
    GateCard,
    GateTurn,
    Job,
    close,
    count,
    entry_name,
    hold,
    job_of,
    save,
    state_of,
    submission_of,
    timer_name,
)
from sluicegate.processors.gate.titles import give_title, send_edited_title
from sluicegate.processors.outputs.state import BREACH, DESTROY
from sluicegate.processors.turn.replies import tell_run
from sluicegate.processors.turn.requests import withdraw
from sluicegate.processors.turn.turn import REMEMBERED_MS, Handlers, Processor, approvers, said_by
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import (
    Answer,
    AttemptEnded,
    AttemptLost,
    AttemptReopened,
    BreachRecorded,
    ComparisonAnswered,
    Event,
    Incident,
    IncidentRecorded,
    Intent,
    JobOutcome,
    NotWithdrawn,
    Quarantined,
    Question,
    Reopened,
    Repeated,
    RequestKind,
    Resolution,
    Result,
    RuleRef,
    TimerFired,
    Withdrawal,
)
from sluicegate.schemas.ids import CLOSED_BY_REVIEW, WORKFLOW

UNREPORTED: Final = "the agent took the permission and never reported an output, so the effect is unknown"
CLEAN: Final = ("ALLOW", "REDACT")
"""Outputs with these review decisions count as normal behaviour."""


def addressed(topic: str, event: Event) -> bool:
    """Of resolutions the gate reads its own, of results those that end or reopen an attempt, or break a limit."""
    if topic == "approval.resolutions":
        return getattr(event, "origin", "gate") == "gate"
    if topic == "job.results":
        is_breach = isinstance(event, Quarantined) and event.rule == BREACH
        return is_breach or isinstance(event, (Result, AttemptEnded, AttemptReopened))
    return True


# --- what agents send


def _refuse_intent(turn: GateTurn, intent: Intent, code: str, message: str) -> None:
    turn.refuse(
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


def on_intent(turn: GateTurn, intent: Intent) -> None:
    """Refuse, repeat, hold or judge an intent."""
    if sender_refused(turn, intent.job_id, intent.agent_id, "intent", intent.run_id):
        return
    fault = rate_fault(turn)
    payload: Any = None
    if fault is None:
        payload, fault = content_fault(intent, turn.control)
    if fault is not None:
        _refuse_intent(turn, intent, *fault)
        return
    known = job_of(turn, intent.job_id)
    if known is not None:
        _again(turn, intent, known)
        return
    fault = limit_fault(turn, intent)
    if fault is not None:
        _refuse_intent(turn, intent, *fault)
        return
    unreported.weigh(turn, intent)
    job = Job(
        phase="held",
        job_hash=intent.job_hash,
        submission_seq=turn.card.seq + 1,
        intent=turn.record.value,
        since=turn.control.offset,
        constraints=intent.constraints,
    )
    give_title(turn, intent, job, payload)
    scope = paused(turn, intent)
    if scope is not None:
        hold(turn, intent, job, scope)
        return
    judge(turn, intent, job, payload=payload)


def _again(turn: GateTurn, intent: Intent, known: Job) -> None:
    """A job id is used once: the same content gets the same answer, other content is an incident."""
    if known.job_hash != intent.job_hash:
        _refuse_intent(turn, intent, "id_reused", f"job id `{intent.job_id}` was used for other content; use a new id")
        return
    turn.journal(
        Repeated,
        **submission_of(intent, known),
        decision=known.decision if known.decision_seq else None,
        decision_seq=known.decision_seq,
        state=state_of(known),
        attempt=known.attempt if known.phase == "granted" else 0,
    )


def on_withdrawal(turn: GateTurn, event: Withdrawal) -> None:
    """Stop a job that has no grant yet. After that it is too late."""
    if sender_refused(turn, event.job_id, event.agent_id, "withdrawal"):
        return
    job = job_of(turn, event.job_id)
    if job is None or job.phase in ("granted", "closed"):
        detail = "unknown job" if job is None else f"too late: {job.phase}"
        turn.journal(NotWithdrawn, job_id=event.job_id, agent_id=event.agent_id, reason=detail)
        return
    intent = intent_of(turn, job)
    reason = event.reason if event.agent_id.startswith(WORKFLOW) else None  # what an agent says is never our word
    if job.phase == "held":
        close(turn, intent, job, "withdrawn", reason, f"agent/{event.agent_id}")
        return
    if job.withdrawn_because is not None:
        turn.note("withdrawal", "already withdrawn", event.job_id, event.agent_id)
        return
    job.withdrawn_because = reason or ""
    save(turn, intent, job)
    withdraw(turn, job.request_id or "", reason)
    turn.note("withdrawal", "passed to the desk", event.job_id, event.agent_id)


# --- what comes back


def on_resolution(turn: GateTurn, event: Resolution) -> None:
    """Act on what people decided. Only the resolution of the open request changes anything."""
    if event.kind in _AFTERWARDS:
        _AFTERWARDS[event.kind](turn, event)
        return
    job = job_of(turn, event.job_id)
    bound = None if job is None else job.edited_hash or job.job_hash
    if job is None or job.phase != "asked" or job.request_id != event.request_id or bound != event.job_hash:
        turn.note("resolution", "not the open request", event.job_id, event.agent_id)
        return
    turn.card.open_requests -= 1
    intent = intent_of(turn, job)
    last = event.verdicts[-1] if event.verdicts else None
    reason = last.reason if last else None
    by = said_by(event) or "desk"
    if event.outcome == "approved" and job.withdrawn_because is not None:
        close(turn, intent, job, "withdrawn", job.withdrawn_because or None, f"agent/{event.agent_id}")
    elif event.outcome == "approved":
        job.satisfied = job.satisfied + [(rule.layer, rule.id, rule.content_hash) for rule in event.rules]
        job.constraints, job.permitted = event.constraints, True
        for person in approvers(event):
            audits.approved(job, person)
            job.labelled = True
        keep(turn, intent, job, event)
        _permit_as_edited(turn, intent, job, event)
    elif event.kind == "lost_attempt":
        close(turn, intent, job, "unknown", reason or "the worker was lost and nobody approved another attempt", by)
    elif event.outcome == "denied":
        close(turn, intent, job, "denied", reason, by)
    elif event.outcome == "expired":
        close(turn, intent, job, "expired", "nobody answered in time", "desk")
    else:
        close(turn, intent, job, "withdrawn", job.withdrawn_because or None, f"agent/{event.agent_id}")


def on_compared(turn: GateTurn, event: ComparisonAnswered) -> None:
    """The desk has said what other agents did: now the job can be judged."""
    job = job_of(turn, event.job_id)
    if job is None or job.phase != "held" or job.compared_seq != event.compared_seq:
        turn.note("compared", "nothing waits for this answer", event.job_id, event.agent_id)
        return
    others.answered(job, event)
    _go_on(turn, intent_of(turn, job), job)


_AFTERWARDS: Final[dict[RequestKind, Callable[[GateTurn, Resolution], None]]] = {
    "break_glass": on_review,
    "second_review": on_second_review,
    "level": trust.on_sign_off,
    "audit": audits.on_finding,
}
"""The resolutions for which no job waits."""


def _permit_as_edited(turn: GateTurn, intent: Intent, job: Job, event: Resolution) -> None:
    """Grant an approved job. If a person edited it, the edited job is judged again and only that is granted."""
    try:
        now = edited(turn, intent, event)
    except KeyErased:
        close_erased(turn, intent, job)
        return
    if isinstance(now, str):
        close(turn, intent, job, "denied", now, "gate")
        return
    if now is not intent:
        job.edited_hash, job.intent, job.digest = now.job_hash, turn.codec.encode(now), ""
        give_title(turn, now, job)
    permit(turn, now, job)
    if now is not intent:
        send_edited_title(turn, event.request_id)


def on_result(turn: GateTurn, event: Result) -> None:
    """The job has its reviewed result: it is over."""
    job = job_of(turn, event.job_id)
    if job is None or job.phase != "granted" or job.grant_id != event.grant_id:
        turn.note("result", "not the current attempt", event.job_id, event.agent_id)
        return
    learn(past_of(turn), event.topic, job, clean=event.output_safety_decision in CLEAN, succeeded=event.succeeded)
    remember_marks(past_of(turn), event.mark_contexts)
    turn.card.reports += job.by_agent
    _score(turn, event, job)
    intent = intent_of(turn, job)
    outcome: JobOutcome = "succeeded" if event.succeeded else "failed"
    audits.finished(turn, intent, job, outcome, event)
    close(turn, intent, job, outcome, None, CLOSED_BY_REVIEW)


def _score(turn: GateTurn, event: Result, job: Job) -> None:
    """Count a finished job in its agent's trust: as a success, an error, or neither.

    A destroyed output is always an error. A late job earns nothing, because it may have overrun its time.
    """
    is_destroyed = event.choice == DESTROY
    if job.violated or ((event.interrupted or job.overdue) and not is_destroyed):
        return
    if is_destroyed or (job.failures_count and not event.succeeded):
        trust.happened(turn, "failed", job.scored, job.domain, event.job_id)
        return
    if not event.succeeded or event.output is None:
        return
    if job.labelled:  # a person approved it: that counts before the success does
        trust.happened(turn, "found_correct", job.scored, job.domain, event.job_id)
    trust.happened(turn, "succeeded", job.scored, job.domain, event.job_id)


def on_late_report(turn: GateTurn, event: AttemptReopened) -> None:
    """Output review has accepted a late report: the job is open again until its result comes."""
    unreported.forgive(turn, event.job_id)
    job = job_of(turn, event.job_id)
    if job is None or not job.overdue or job.outcome != "unknown" or job.grant_id != event.grant_id:
        turn.note("late_report", "not the current attempt", event.job_id, event.agent_id)
        return
    job.phase, job.outcome, job.forget_at_ms = "granted", None, 0
    count(turn, job)
    turn.put(entry_name(event.job_id), job)
    turn.journal(Reopened, **submission_of(event, job), attempt=job.attempt)


def on_breach(turn: GateTurn, event: Quarantined) -> None:
    """An attempt broke a constraint, or tried to. That counts now, whatever people decide about its output."""
    job = job_of(turn, event.job_id)
    if job is None or job.phase != "granted" or job.grant_id != event.grant_id:
        turn.note("breach", "not the current attempt", event.job_id, event.agent_id)
        return
    turn.journal(BreachRecorded, job_id=event.job_id, agent_id=event.agent_id, detail=event.reason)
    _violates(turn, event.job_id, job)
    turn.put(entry_name(event.job_id), job)


def _violates(turn: GateTurn, job_id: str, job: Job) -> None:
    job.violated = True
    trust.lowered(turn, "policy_violation", job_id)


def on_attempt_ended(turn: GateTurn, event: AttemptEnded) -> None:
    """An attempt ended without an output: grant the next one, ask a person, or close the job."""
    job = job_of(turn, event.job_id)
    if job is None or job.phase != "granted" or job.grant_id != event.grant_id:
        turn.note("attempt", "not the current attempt", event.job_id, event.agent_id)
        return
    intent = intent_of(turn, job)
    if event.outcome == "revoked":
        if not revoked(turn, intent, job):
            close(turn, intent, job, "withdrawn", event.detail or "revoked", "worker")
        return
    if event.outcome in ("overran", "exceeded"):
        _violates(turn, event.job_id, job)
        audits.finished(turn, intent, job, "failed")
        close(turn, intent, job, "failed", event.detail or event.outcome, "worker")
        return
    if job.by_agent:
        _left_by_agent(turn, intent, job, event)
        return
    job.lost = job.lost or event.outcome == "lost"
    last = job.attempt >= turn.control.settings.attempts_max
    if event.outcome == "lapsed" and last:
        why = f": {event.detail}" if event.detail else ""
        close(turn, intent, job, "lapsed", f"no worker started it after {job.attempt} grants{why}", "gate")
    elif event.outcome == "lapsed" or (turn.control.policy.action(intent.topic).retry_safe and not last):
        permit(turn, intent, job)
    else:
        reason = "the worker was lost while the job ran, so its effect is unknown"
        rule = RuleRef(layer="gate", id="lost-attempt", content_hash="", decision="REQUIRE_APPROVAL", reason=reason)
        request_id = ask_people(
            turn, intent, job, kind="lost_attempt", rules=[rule], reason=reason, ceiling=job.constraints, facts=[]
        )
        turn.journal(AttemptLost, **submission_of(intent, job), request_id=request_id)
        save(turn, intent, job)


def _left_by_agent(turn: GateTurn, intent: Intent, job: Job, event: AttemptEnded) -> None:
    """The agent was to run the job itself, and has not reported it, or has not come for its permission.

    A parked run may come back late, so the permission is renewed for as long as a request would wait for a person.
    """
    settings = turn.control.settings
    if event.outcome == "lost":
        job.overdue = True
        unreported.remember(turn, event.job_id, job)
        close(turn, intent, job, "unknown", UNREPORTED, "gate")
    elif job.attempt * settings.start_within_sec < settings.request_timeout_sec:
        permit(turn, intent, job)
    else:
        close(turn, intent, job, "withdrawn", "the agent did not come back for its permission, so nothing ran", "gate")


def on_incident(turn: GateTurn, event: Incident) -> None:
    """Record an incident that an operator or monitor reports, and lower the agent's level."""
    checked = turn.checked()
    code, message = checked.code, checked.message
    if code is None and (checked.principal is None or checked.principal.kind not in ("operator", "monitor")):
        code, message = "wrong_signer", "only a monitor or an operator can report an incident"
    elif code is None and turn.key != event.agent_id:
        code, message = "misrouted", f"written under key `{turn.key}`; the key of an incident is its agent's id"
    elif code is None and turn.get(f"incident/{event.incident_id}", Job) is not None:
        code, message = "repeated", f"incident `{event.incident_id}` was already reported"
    if code is not None:
        principal = None if checked.principal is None else checked.principal.key_id
        turn.refuse(
            agent_id=event.agent_id,
            subject="incident",
            code=code,
            message=message,
            incident=code in INCIDENT_CODES,
            principal=principal,
            ref=event.incident_id,
        )
        return
    forget_at_ms = turn.at_ms + REMEMBERED_MS  # a replay after that is stale
    turn.put(f"incident/{event.incident_id}", Job(phase="closed", job_hash="", forget_at_ms=forget_at_ms))
    turn.retire(f"incident/{event.incident_id}", forget_at_ms)
    turn.journal(IncidentRecorded, job_id=event.job_id, agent_id=event.agent_id, detail=f"{event.kind}: {event.note}")
    by = None if checked.principal is None else checked.principal.key_id
    trust.lowered(turn, "safety_incident", event.job_id, by)


def on_timer(turn: GateTurn, event: TimerFired) -> None:
    """The timer of a held job has fired: judge the job again, or hold it on if its scope is still paused."""
    job_id = event.timer_id.removeprefix("hold/")
    job = job_of(turn, job_id)
    if job is None or job.phase != "held" or event.fire_at_ms != job.hold_until_ms:
        turn.note("timer", "not armed", job_id, turn.key)
        return
    if turn.at_ms < job.hold_until_ms:
        turn.note("timer", "early", job_id, turn.key)
        turn.arm(timer_name(job_id), job.hold_until_ms)
        return
    _go_on(turn, intent_of(turn, job), job)


def _go_on(turn: GateTurn, intent: Intent, job: Job) -> None:
    """Grant or judge a job that has waited, unless it is revoked or paused meanwhile."""
    if revoked(turn, intent, job):
        return
    scope = paused(turn, intent)
    if scope is not None:
        hold(turn, intent, job, scope)
    elif job.permitted:
        permit(turn, intent, job)
    else:
        judge(turn, intent, job, again_after=job.again_after)


def unprocessable(turn: GateTurn, event: Event | None, code: str, message: str) -> None:
    """Refuse an input that cannot be processed. The agent and its run are told if they can be identified."""
    checked = turn.checked()
    own = checked.principal is not None and checked.principal.kind == "agent" and checked.principal.id == turn.key
    intent = event if isinstance(event, Intent) else None
    subject = dict(turn.record.headers).get("ce_subject", b"").decode("utf-8", errors="replace")
    job_id = subject[:CHARS_MAX] if intent is None else intent.job_id
    turn.refuse(
        job_id=job_id if own else "",
        agent_id=turn.key,
        subject="intent" if turn.record.topic == "job.intents" else "input",
        code=code,
        message=message,
        authenticated=own,
        principal=checked.principal.key_id if checked.principal else None,
        run_id=intent.run_id if own and intent is not None else None,
    )


def finish(turn: GateTurn) -> None:
    """End a turn: say how the agent's score has changed, and tell a workflow run about its job."""
    trust.journal_scores(turn)
    tell_run(turn)


HANDLERS: Final[Handlers[GateCard]] = {
    ("job.intents", Intent): on_intent,
    ("job.intents", Withdrawal): on_withdrawal,
    ("job.intents", Answer): on_answer,
    ("approval.resolutions", Question): on_question,
    ("approval.resolutions", Resolution): on_resolution,
    ("approval.resolutions", ComparisonAnswered): on_compared,
    ("job.results", Result): on_result,
    ("job.results", AttemptEnded): on_attempt_ended,
    ("job.results", Quarantined): on_breach,
    ("job.results", AttemptReopened): on_late_report,
    ("agent.incidents", Incident): on_incident,
    ("timer.fired.gate", TimerFired): on_timer,
}
PROCESSOR: Final = Processor(
    "gate",
    "job.decisions",
    GateCard,
    HANDLERS,
    addressed=addressed,
    finish=finish,
    unprocessable=unprocessable,
)
