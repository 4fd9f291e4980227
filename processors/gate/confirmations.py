"""Let the agent's own user confirm a job instead of a reviewer, if every rule that asks allows this. Pure.

The job waits in the phase `confirming` until the agent's adapter reports one of these answers:

    confirmed   the user agreed, so the job is granted
    prompted    the job is granted, because the agent's host will ask the user and run it only after a yes
    declined    the job ends as denied
    nobody      there is no user to ask, so the job is judged again and goes to a reviewer

Whoever has the agent's token can report any of these answers. A confirmation therefore applies only to jobs that the
agent runs itself, never counts as an approval, and earns the agent no autonomy. It can cover similar calls in the
same conversation (`permits.py`), but only those that the user could confirm too.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.gate import refusals, trust
from sluicegate.processors.gate.ask import remember_denial
from sluicegate.processors.gate.identical_calls import find_denial
from sluicegate.processors.gate.limits import refuse_if_bad_sender
from sluicegate.processors.gate.permits import (
    remember_confirmation,
    suspend_during_prompt,
)
from sluicegate.processors.gate.requests import choose_queue
from sluicegate.processors.gate.stages import resume
from sluicegate.processors.gate.state import (
    GateContext,
    JobEntry,
    close_job,
    decode_intent,
    get_submission_ids,
    load_job,
    save_job,
)
from sluicegate.schemas.events import Basis, Confirmation, ConfirmationRecorded, Intent
from sluicegate.schemas.ids import BY_USER

DECLINED_REASON: Final = "the user did not confirm it"


def on_confirmation(ctx: GateContext, event: Confirmation) -> None:
    """Record what the user has answered, and act on it."""
    if refuse_if_bad_sender(ctx, event.job_id, event.agent_id, "confirmation"):
        return
    job = load_job(ctx, event.job_id)
    # After `prompted` the job may run already, and only the user's yes is still to be recorded.
    is_late = (
        job is not None and job.approval.confirmation == "prompted" and event.answer == "confirmed" and bool(job.intent)
    )
    if job is None or job.job_hash != event.job_hash or not (job.phase == "confirming" or is_late):
        ctx.refuse(
            job_id=event.job_id,
            agent_id=event.agent_id,
            subject="confirmation",
            code="no_confirmation",
            message="this job does not wait for its user's confirmation; get its status",
            authenticated=True,
            principal=f"agent/{event.agent_id}",
        )
        return
    intent = decode_intent(ctx, job)
    job.approval.confirmation = event.answer
    ctx.journal(ConfirmationRecorded, **get_submission_ids(intent, job), answer=event.answer)
    is_denied = not is_late and find_denial(ctx, intent, job) is not None  # by a reviewer, while the user was asked
    if event.answer == "confirmed" and not is_denied:
        remember_confirmation(ctx, intent, job, choose_queue(ctx, intent, job))
    if event.answer in ("confirmed", "declined"):  # a coding agent reports no `declined`, so its question stays open
        refusals.record_answer(ctx, job, is_yes=event.answer == "confirmed")
    if is_late:
        save_job(ctx, intent.job_id, job)
        return
    ctx.state.open_requests -= 1
    if event.answer == "declined":
        remember_denial(ctx, intent, job)
        trust.record_objection(ctx, event.job_id, job)
        close_job(ctx, intent, job, "denied", DECLINED_REASON, BY_USER)
    elif event.answer == "nobody" or is_denied:
        job.phase = "held"
        resume(ctx, intent, job)
    else:  # `confirmed` or `prompted`
        if event.answer == "prompted":
            suspend_during_prompt(ctx, intent)
        job.approval.satisfy(job.approval.rules_to_confirm, Basis(kind="user"))
        job.approval.is_complete = job.approval.is_confirmed = True
        resume(ctx, intent, job)


def end_unconfirmed(ctx: GateContext, intent: Intent, job: JobEntry, *, is_withdrawn: bool) -> None:
    """Close a job whose user has not answered: its agent has withdrawn it, or its deadline has come."""
    ctx.state.open_requests -= 1
    refusals.record_answer(ctx, job, is_yes=False)
    if is_withdrawn:
        close_job(ctx, intent, job, "withdrawn", None, f"agent/{intent.agent_id}")
    else:
        close_job(ctx, intent, job, "expired", "the user did not answer in time", "gate")
