"""Take the safe way out when the gate cannot process an input. Pure.

Refusing the input is enough if it only asks for something, as a new intent does. But an input that restricts must not
simply be dropped. So the job that it is about gets no further grant, and the agent's permits end. If the input might
have made the gate stricter about other jobs, as an incident does, the agent is paused until an operator resumes it.

The code here must stay simple, and must not read content, because the usual code has just failed on this input.
"""

from __future__ import annotations

from typing import Final

from sluicegate.policies.rules.intents import NAME_CHARS_MAX
from sluicegate.processors.base.context import MALFORMED
from sluicegate.processors.base.requests import withdraw_request
from sluicegate.processors.gate import permit_store
from sluicegate.processors.gate.grant import withdraw_grant
from sluicegate.processors.gate.state import (
    GateContext,
    JobEntry,
    close_job,
    decode_intent,
    is_same_submission,
    journal_repeat,
    load_job,
    save_job,
)
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import BY_FAILSAFE, CLOSED_BY_REVIEW
from sluicegate.streams.contract.topics import INCIDENTS, INTENTS

REASON: Final = "an input about this job could not be processed; see `sluicegate dead-letters`"
_ONLY_ASKING: Final = (
    ev.Intent,
    ev.Answer,
    ev.Delivery,
    ev.UserRequest,
    ev.Reinstatement,
    ev.Question,
    ev.LookupAnswer,
)
"""The inputs without which no job goes further. A job whose lookup is not answered goes to a person."""
_ABOUT_ONE_JOB: Final = (ev.Withdrawal, ev.Confirmation, ev.ComparisonAnswered, ev.TimerFired)


def on_unprocessable(ctx: GateContext, event: ev.Event | None, code: str, message: str) -> None:
    """Answer an input that becomes a dead letter. The agent and its run are told if they can be identified."""
    checked = ctx.verify_input()
    signer = checked.principal
    is_from_agent = signer is not None and signer.kind == "agent" and signer.id == ctx.key
    intent = event if isinstance(event, ev.Intent) else None
    subject = dict(ctx.record.headers).get("ce_subject", b"").decode("utf-8", errors="replace")
    job_id = subject[:NAME_CHARS_MAX] if intent is None else intent.job_id
    known = load_job(ctx, job_id) if is_from_agent and code != MALFORMED else None
    if known is not None and (event is None or (intent is not None and is_same_submission(intent, known))):
        journal_repeat(ctx, job_id, known)  # an agent takes a refusal to mean that the job has not run
    else:
        ctx.refuse(
            job_id=job_id if is_from_agent else "",
            agent_id=ctx.key,
            subject="intent" if ctx.record.topic == INTENTS else "input",
            code=code,
            message=message,
            authenticated=is_from_agent,
            principal=signer.key_id if signer else None,
            run_id=intent.run_id if is_from_agent and intent is not None else None,
        )
    if ctx.record.topic == INTENTS:
        is_genuine = checked.code is None and is_from_agent
    elif ctx.record.topic == INCIDENTS:
        is_genuine = checked.code is None and ctx.control.may_report_incidents(signer)
    else:
        is_genuine = ctx.check_service_signature() is None
    if isinstance(event, ev.Relayed):
        # A job that gets no answer expires. A denial is about another agent's job, but restricts this agent.
        if is_genuine and event.denial is not None:
            _stop_granting(ctx, None)
    elif is_genuine and code != MALFORMED and not isinstance(event, _ONLY_ASKING):
        _stop_granting(ctx, event)


def _stop_granting(ctx: GateContext, event: ev.Event | None) -> None:
    job_id = event.timer_id.removeprefix("hold/") if isinstance(event, ev.TimerFired) else getattr(event, "job_id", "")
    job = load_job(ctx, job_id or "")
    if event is not None and job is not None and job.phase != "closed":
        _end_job(ctx, event, job)
    is_approval = isinstance(event, ev.Resolution) and (event.kind, event.outcome) == ("intent", "approved")
    if not is_approval and not isinstance(event, _ABOUT_ONE_JOB):
        ctx.state.paused_at_offset = ctx.control.offset
        ctx.has_paused_agent = True
    if job is not None or ctx.has_paused_agent:
        permit_store.end_permits(ctx, permit_store.list_permit_ids(ctx), "incident")


def _end_job(ctx: GateContext, event: ev.Event, job: JobEntry) -> None:
    """Close a job, or make sure that it gets no other attempt if it may be running."""
    intent = decode_intent(ctx, job)
    is_about_attempt = getattr(event, "grant_id", None) == job.attempt.grant_id
    if job.phase != "granted":
        if job.phase == "asked":
            withdraw_request(ctx, job.approval.request_id or "", REASON)
        ctx.state.open_requests -= job.phase in ("asked", "confirming")
        close_job(ctx, intent, job, "withdrawn", REASON, BY_FAILSAFE)
    elif is_about_attempt and isinstance(event, ev.Result):
        close_job(ctx, intent, job, event.outcome, None, CLOSED_BY_REVIEW)
    elif is_about_attempt and isinstance(event, ev.AttemptEnded):
        close_job(ctx, intent, job, "unknown", REASON, BY_FAILSAFE)
    else:
        job.withdrawn_because, job.attempt.is_reinstated = REASON, False
        withdraw_grant(ctx, intent, job)
        save_job(ctx, intent.job_id, job)
