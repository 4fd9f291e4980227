"""Tell a workflow run what has happened to its jobs. Pure.

The gate and outputs key their journals by agent id, but a run's state is keyed by run id. So both steps copy the events
that a run needs to `workflow.replies`:

    Granted(run_id="run-7")   on job.decisions      under the key workflow/customer-refund
    the same event            on workflow.replies   under the key run-7

Only jobs of agents named ``workflow/<name>`` are forwarded. Only the workflow engine signs under such a name, so the
run id in these jobs can be trusted.
"""

from __future__ import annotations

from sluicegate.processors.base.context import ProcessorState, StepContext
from sluicegate.schemas.events import Closed, Decision, Event, Granted, Quarantined, Refused, Result, RunOutputReviewed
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
    """Copy the `AttemptEnded` that the step has just written to the job's run, if the job belongs to one.

    `forward_to_run` cannot do this, because `AttemptEnded` has no run id.
    """
    if run_id is not None and ctx.key.startswith(WORKFLOW):
        _, _, event, event_id = ctx.outputs[-1]
        ctx.send(WORKFLOW_REPLIES, run_id, event, f"{event_id}/run")


def _should_forward(event: Event) -> bool:
    if isinstance(event, RunOutputReviewed):
        return not event.is_held
    if isinstance(event, Closed):
        return event.run_id is not None and event.by != CLOSED_BY_REVIEW  # the run gets the result itself
    if isinstance(event, Decision):  # an allowed job is granted in the same step
        return event.run_id is not None and event.decision in ("REQUIRE_APPROVAL", "DENY")
    return isinstance(event, (Granted, Quarantined, Refused, Result)) and event.run_id is not None
