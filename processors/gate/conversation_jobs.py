"""Remember what each conversation has done, so that a scanner can check a letter's claims against it. Pure.

For example, "I have refunded 45 USD" is true if the list has a job on `job.shop.refund` with that amount. The list has
no content of the jobs, so an erasure need not find it. It is kept only while the policy has a scanner.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.policies.people.requests import AMOUNT
from sluicegate.processors.gate.state import GateContext, JobEntry, load_job
from sluicegate.schemas.end_users import NO_USER
from sluicegate.schemas.events import Closed, EarlierJob, Granted

JOBS_MAX: Final = 50
RETENTION_MS: Final = 7 * 86_400_000
"""How long after its last job a conversation is remembered."""
GRANTED: Final = "granted"


class ConversationJobs(msgspec.Struct):
    """The latest granted jobs of one conversation, oldest first."""

    jobs: list[EarlierJob]
    forget_at_ms: int


def _name_entry(job: JobEntry) -> str:
    return (job.user or NO_USER).qualify(f"done/{job.conversation}")


def list_earlier_jobs(ctx: GateContext, job: JobEntry) -> list[EarlierJob]:
    """Return the granted jobs that have this job's conversation and end user."""
    entry = ctx.get(_name_entry(job), ConversationJobs) if job.conversation else None
    return [] if entry is None or entry.forget_at_ms <= ctx.at_ms else entry.jobs


def record_jobs(ctx: GateContext) -> None:
    """Add the grants and the ends that this step has journaled to their conversations."""
    if not ctx.control.policy.has_scanners:
        return
    for _, _, event, _ in ctx.outputs:
        if not isinstance(event, Granted | Closed):
            continue
        job = load_job(ctx, event.job_id)
        if job is None or not job.conversation or not (isinstance(event, Granted) or event.attempt):
            continue
        jobs = {one.job_id: one for one in list_earlier_jobs(ctx, job)}
        if isinstance(event, Granted):
            amount_usd = job.judged.routing_facts.get(AMOUNT)
            amount_usd = None if amount_usd is None else float(amount_usd)
            jobs[event.job_id] = EarlierJob(
                job_id=event.job_id, topic=event.topic, state=GRANTED, amount_usd=amount_usd
            )
        elif event.job_id in jobs:
            jobs[event.job_id].state = event.outcome
        name = _name_entry(job)
        entry = ConversationJobs([*jobs.values()][-JOBS_MAX:], ctx.at_ms + RETENTION_MS)
        ctx.put_expiring(name, entry, queue="done", new=ctx.get(name, ConversationJobs) is None)
