"""Refuse a new job that needs an approval request while its agent has `open_requests_max` of them. Pure.

The agent's other jobs go on, such as a read that the policy allows, or a job that a permit covers. To tell them apart,
the gate judges the job in a scratch context. A refused job is therefore not counted in any total or as a retry, and the
agent can submit it again under the same id.

A job that the gate has already accepted, for example during a pause, is held at the limit instead (`stages.py`).
"""

from __future__ import annotations

from copy import deepcopy

from sluicegate.processors.gate import trust
from sluicegate.processors.gate.ask import choose_whom_to_ask
from sluicegate.processors.gate.cross_agent import assume_no_other_jobs
from sluicegate.processors.gate.judge import judge
from sluicegate.processors.gate.state import GateContext, JobEntry
from sluicegate.schemas.events import Intent, Reading


def refuse_at_request_limit(ctx: GateContext, intent: Intent, job: JobEntry, reading: Reading) -> bool:
    """Refuse a job that has just arrived if it needs a request beyond the limit. Return whether it was refused."""
    count, limit = ctx.state.open_requests, ctx.control.settings.open_requests_max
    # Whether a job with a lookup needs a request is known only after the answer.
    is_accepted = job.submission_seq <= ctx.state.seq or ctx.control.policy.get_action(intent.topic).lookup is not None
    if count < limit or is_accepted or not _needs_request(ctx.build_scratch(), intent, deepcopy(job), reading):
        return False
    ctx.refuse(
        job_id=intent.job_id,
        agent_id=intent.agent_id,
        subject="intent",
        code="open_requests_max",
        message=f"{count} open approval requests, limit {limit}; wait for decisions",
        authenticated=True,
        principal=f"agent/{intent.agent_id}",
        run_id=intent.run_id,
        reading=reading,
    )
    return True


def _needs_request(scratch: GateContext, intent: Intent, job: JobEntry, reading: Reading) -> bool:
    # The desk has not been asked about other jobs yet. A job that needs a request only because of them is held later.
    supplied = assume_no_other_jobs(scratch, intent, reading)
    ruling = judge(scratch, intent, job, reading, trust.get_level(scratch, intent.topic), supplied)
    return choose_whom_to_ask(scratch, intent, job, ruling) is None
