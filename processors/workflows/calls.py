"""Run a workflow as the job of the agent that has called it as a tool. Pure.

The gate judges a job on the topic `job.workflow.NAME` like any other job. The workflow engine is that job's worker:

    input                             what the engine writes
    RunGranted, from the gate         RunStarted, and the run goes on as if a trigger had started it
    the run's timer, every ten days   Progressed, for output review, so that the job does not count as lost
    GrantWithdrawn, from the gate     RunChanged, if the agent's cancellation stops the run

When the run ends, `returns.py` sends the job's output. Retries, end users and conversations need no code here, because
clients see only an ordinary job. The run's id derives from the grant, so one grant starts one run.
"""

from __future__ import annotations

from typing import Final

from sluicegate.policies.workflows.run import Run
from sluicegate.processors.outputs.state import RUN_LEASE_MS
from sluicegate.processors.workflows.state import CLEANUP_TIMER, CallingJob, LoadedRun, RunContext
from sluicegate.schemas.events import Progressed, RunGranted
from sluicegate.schemas.ids import ENGINE_AGENT, derive_id
from sluicegate.streams.contract.topics import STARTS

RENEWAL_MS: Final = RUN_LEASE_MS // 3


def is_signed_by_gate(ctx: RunContext) -> bool:
    """Return whether the gate has signed the input, so that a stolen Kafka password cannot start or cancel a run.

    The input's age does not matter, because a run id is used only once.
    """
    checked = ctx.verify_input()
    is_gate = checked.principal is not None and checked.principal.key_id == f"agent/{ENGINE_AGENT}"
    return is_gate and checked.code in (None, "stale")


def to_calling_job(event: RunGranted) -> CallingJob:
    """Return what a run keeps of its grant."""
    return CallingJob(event.job_id, event.grant_id, event.attempt, event.constraints)


def has_step_with_worker(run: Run) -> bool:
    """Return whether the run waits for an action that has its grant, and that a worker may be running now."""
    return any(
        state.phase == "running" and state.attempt == state.granted_attempt and state.attempt != state.held_attempt
        for state in run.steps.values()
    )


def set_renewal_timer(ctx: RunContext) -> None:
    """Set the timer that renews the calling job's lease. The end of the run replaces it with that of the cleanup."""
    ctx.set_timer(f"{CLEANUP_TIMER}/0/", ctx.at_ms + RENEWAL_MS)


def renew_lease(loaded: LoadedRun, job: CallingJob) -> None:
    """Tell output review that the run of a job is still going on."""
    ctx, agent_id = loaded.ctx, loaded.start.agent_id
    event = Progressed(
        job_id=job.job_id, agent_id=agent_id, grant_id=job.grant_id, attempt=job.attempt, worker_id=ctx.key
    )
    ctx.send(STARTS, agent_id, event, derive_id("progressed", job.grant_id, ctx.state.seq))
    set_renewal_timer(ctx)
