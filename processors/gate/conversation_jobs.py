"""Remember what each conversation has done, so that a scanner can check a letter's claims against it. Pure.

For example, "I have refunded 45 USD" is true if the list has a job on `job.shop.refund` with that amount. The list has
no content of the jobs, so an erasure need not find it. It is kept only while the policy has a scanner.

The steps of a workflow count in the conversation of the agent that has started their run. The gate relays their grants
and ends to that agent's state, and a step gets the list with that agent's `ChainAnswer`.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.policies.people.requests import AMOUNT
from sluicegate.processors.base.chains import send_relay
from sluicegate.processors.gate.state import GateContext, JobEntry, load_job
from sluicegate.schemas.end_users import NO_USER, EndUser, get_user
from sluicegate.schemas.events import Closed, EarlierJob, Granted, Relay, StepProgress
from sluicegate.schemas.ids import WORKFLOW

JOBS_MAX: Final = 50
RETENTION_MS: Final = 7 * 86_400_000
"""How long after its last job a conversation is remembered."""
GRANTED: Final = "granted"


class ConversationJobs(msgspec.Struct):
    """The latest granted jobs of one conversation, oldest first."""

    jobs: list[EarlierJob]
    forget_at_ms: int


def _name_entry(user: EndUser, conversation: str) -> str:
    return user.qualify(f"done/{conversation}")


def list_jobs(ctx: GateContext, user: EndUser, conversation: str | None) -> list[EarlierJob]:
    """Return the granted jobs of one of the current agent's conversations."""
    entry = ctx.get(_name_entry(user, conversation), ConversationJobs) if conversation else None
    return [] if entry is None or entry.forget_at_ms <= ctx.at_ms else entry.jobs


def list_earlier_jobs(ctx: GateContext, job: JobEntry) -> list[EarlierJob]:
    """Return the granted jobs that have this job's conversation and end user."""
    return job.starters_jobs if ctx.key.startswith(WORKFLOW) else list_jobs(ctx, job.user or NO_USER, job.conversation)


def record_jobs(ctx: GateContext) -> None:
    """Add the grants and the ends that this step has journaled to their conversations."""
    if not ctx.control.policy.has_scanners:
        return
    for _, _, event, _ in tuple(ctx.outputs):
        if not isinstance(event, Granted | Closed):
            continue
        job = load_job(ctx, event.job_id)
        if job is None or not job.conversation or not (isinstance(event, Granted) or event.attempt):
            continue
        if isinstance(event, Granted):
            amount_usd = job.judged.routing_facts.get(AMOUNT)
            amount_usd = None if amount_usd is None else float(amount_usd)
            change = EarlierJob(job_id=event.job_id, topic=event.topic, state=GRANTED, amount_usd=amount_usd)
        else:
            change = EarlierJob(job_id=event.job_id, topic="", state=event.outcome)
        if not ctx.key.startswith(WORKFLOW):
            _update(ctx, job.user or NO_USER, job.conversation, change)
        elif job.chain.ancestors:
            starter = job.chain.ancestors[0]
            relay = Relay(job_id=event.job_id, agent_id=ctx.key, origin="gate", to_key=starter.agent_id)
            send_relay(ctx, msgspec.structs.replace(relay, progress=StepProgress(starter=starter, job=change)))


def record_step(ctx: GateContext, progress: StepProgress) -> None:
    """Add the grant or the end of a step to the conversation in which the current agent has started its run."""
    if conversation := progress.starter.correlation_id:
        _update(ctx, get_user(progress.starter), conversation, progress.job)


def _update(ctx: GateContext, user: EndUser, conversation: str, change: EarlierJob) -> None:
    """Add a granted job to a conversation. For a job that has ended, only the state of ``change`` counts."""
    jobs = {one.job_id: one for one in list_jobs(ctx, user, conversation)}
    if change.state == GRANTED:
        jobs[change.job_id] = change
    elif change.job_id in jobs:
        jobs[change.job_id].state = change.state
    name = _name_entry(user, conversation)
    entry = ConversationJobs([*jobs.values()][-JOBS_MAX:], ctx.at_ms + RETENTION_MS)
    ctx.put_expiring(name, entry, queue="done", new=ctx.get(name, ConversationJobs) is None)
