"""Forward gate and outputs journal events about a workflow's jobs to its run, keyed by the run id.

Only the workflow engine signs as ``workflow/<name>``, so the run id in such a job can be trusted. Pure.

The events are copied, because runs are keyed by run id and jobs by agent id.
"""

from __future__ import annotations

from sluicegate.processors.base.context import ProcessorState, StepContext
from sluicegate.schemas.events import Closed, Decision, Event, Granted, Refused, Result
from sluicegate.schemas.ids import CLOSED_BY_REVIEW, WORKFLOW
from sluicegate.streams.contract.topics import WORKFLOW_REPLIES


def forward_to_run(ctx: StepContext[ProcessorState]) -> None:
    """Copy the step's journal events about a run's job to `workflow.replies`, in the same transaction."""
    if not ctx.key.startswith(WORKFLOW):
        return
    for topic, _, event, event_id in tuple(ctx.outputs):
        if topic == ctx.processor.journal_topic and _should_forward(event):
            ctx.send(WORKFLOW_REPLIES, event.run_id or "", event, f"{event_id}/run")  # type: ignore[attr-defined]


def forward_lost_attempt(ctx: StepContext[ProcessorState], run_id: str | None) -> None:
    """Copy the `AttemptEnded` that the step has just written to the job's run, if any. That event names no run."""
    if run_id is not None and ctx.key.startswith(WORKFLOW):
        _, _, event, event_id = ctx.outputs[-1]
        ctx.send(WORKFLOW_REPLIES, run_id, event, f"{event_id}/run")


def get_run_owners(ctx: StepContext[ProcessorState], began_by: str | None) -> list[str]:
    """Return the owner of the agent that started a job's workflow run (at most one), who may not approve the job."""
    owner = ctx.control.get_agent_owner(began_by) if began_by and ctx.key.startswith(WORKFLOW) else None
    return [] if owner is None else [owner]


def _should_forward(event: Event) -> bool:
    if isinstance(event, Closed):
        return event.run_id is not None and event.by != CLOSED_BY_REVIEW  # the run gets the result itself
    if isinstance(event, Decision):  # an allowed job is granted in the same step
        return event.run_id is not None and event.decision in ("REQUIRE_APPROVAL", "DENY")
    return isinstance(event, (Granted, Refused, Result)) and event.run_id is not None
