"""Review what workflow runs return. Pure.

A run that an agent has called as a tool has a job, and its `RunOutput` is that job's output. A run that a trigger has
started has no job. Its output takes the same path through `review.py`, under an `Attempt` that stands for the run, but
the journal must not show a result without a grant. So `finish` writes a `RunOutputReviewed` in place of each `Result`
and `Quarantined` about such an output, and forwards the final one to the run.
"""

from __future__ import annotations

from typing import Any, TypeVar

import msgspec

from sluicegate.processors.base.replies import forward_to_run
from sluicegate.processors.outputs.review import on_output
from sluicegate.processors.outputs.state import Attempt, OutputsContext, entry_name
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.events import Event, Output, Quarantined, Result, RunOutput, RunOutputReviewed
from sluicegate.schemas.ids import WORKFLOW, WORKFLOW_POOL, to_result_id

E = TypeVar("E", bound=Event)


def _convert(event: Event, cls: type[E], **fields: Any) -> E:
    """Return an event of another class, with the fields that both classes have, and these further ones."""
    shared = {name: value for name, value in msgspec.structs.asdict(event).items() if name in cls.__struct_fields__}
    return cls(**shared | fields)


def review_run_output(ctx: OutputsContext, event: RunOutput, attempt: Attempt) -> None:
    """Review a run's output by the rule, and with the reviewers, of the action that has produced it."""
    if event.reviewed_as is not None:
        attempt.reviewed_as, attempt.queue = event.reviewed_as, event.queue
    attempt.step_topics = event.step_topics
    on_output(ctx, _convert(event, Output), attempt)


def review_without_job(ctx: OutputsContext, event: RunOutput) -> None:
    """Review the output of a run that a trigger has started."""
    if ctx.get(entry_name(event.job_id), Attempt) is not None:
        ctx.note("output", "repeated: this run's output was already reviewed")
        return
    starter = event.ancestors[0]
    attempt = Attempt(
        phase="started",
        grant_id=event.grant_id,
        attempt=event.attempt,
        job_hash=event.output_hash,
        topic=event.reviewed_as or "",
        pool=WORKFLOW_POOL,
        worker_id=event.worker_id,
        run_id=event.worker_id,
        correlation_id=starter.correlation_id,
        **copy_user(starter),
        ancestors=event.ancestors,
        start_by_ms=ctx.at_ms,
        granted_at_ms=ctx.at_ms,
        reader_id=starter.agent_id,
    )
    review_run_output(ctx, event, attempt)


def finish(ctx: OutputsContext) -> None:
    """End a step: rename the events about the output of a run without a job, and forward events to their runs."""
    if not ctx.key.startswith(WORKFLOW):
        return
    for index, (topic, key, event, event_id) in enumerate(ctx.outputs):
        if isinstance(event, (Result, Quarantined)) and event.grant_id == to_result_id(event.run_id or ""):
            reviewed = _convert(event, RunOutputReviewed, is_held=isinstance(event, Quarantined))
            ctx.outputs[index] = (topic, key, reviewed, event_id)
    forward_to_run(ctx)


def to_job_event(event: Event) -> Any:
    """Return the `Result` or `Quarantined` that a `RunOutputReviewed` has replaced, and any other event unchanged."""
    if not isinstance(event, RunOutputReviewed):
        return event
    result_id = to_result_id(event.run_id)
    fields: dict[str, Any] = {
        "job_id": result_id,
        "agent_id": "",
        "submission_seq": 0,
        "grant_id": result_id,
        "attempt": 1,
        "worker_id": event.run_id,
        "succeeded": True,
        "original_fields_redacted": len(event.redaction_details),
    }
    if event.is_held:
        return _convert(event, Quarantined, **fields, expires_at_ms=0)
    return _convert(event, Result, **fields)
