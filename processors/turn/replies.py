"""Tell a workflow run about its jobs: gate and outputs copy their journal events to it, under the run's key.

Only the workflow engine signs as ``workflow/<name>``, so the run that such a job names is truly its run. Pure.
"""

from __future__ import annotations

from sluicegate.processors.turn.turn import Card, Turn
from sluicegate.schemas.events import Closed, Decision, Event, Granted, Refused, Result
from sluicegate.schemas.ids import CLOSED_BY_REVIEW, WORKFLOW


def tell_run(turn: Turn[Card]) -> None:
    """Copy this turn's events about a run's job to `workflow.replies`, in the same transaction."""
    if not turn.key.startswith(WORKFLOW):
        return
    for topic, _, event, event_id in tuple(turn.outs):
        if topic == turn.processor.journal_topic and _is_news(event):
            turn.send("workflow.replies", event.run_id or "", event, f"{event_id}/run")  # type: ignore[attr-defined]


def beginners(turn: Turn[Card], began_by: str | None) -> list[str]:
    """The owner of the agent that began the run of a job. They may not approve it: it would be their own job."""
    owner = turn.control.owner(began_by) if began_by and turn.key.startswith(WORKFLOW) else None
    return [] if owner is None else [owner]


def _is_news(event: Event) -> bool:
    if isinstance(event, Closed):
        return event.run_id is not None and event.by != CLOSED_BY_REVIEW  # the run gets the result itself
    if isinstance(event, Decision):  # an allowed job is granted in the same turn
        return event.run_id is not None and event.decision in ("REQUIRE_APPROVAL", "DENY")
    return isinstance(event, (Granted, Refused, Result)) and event.run_id is not None
