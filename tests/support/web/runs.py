"""Show a run of a `WorkflowWorld`, which runs the real steps, in the web UI without Kafka."""

from __future__ import annotations

from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DECISIONS, RUNS
from sluicegate.streams.contract.wall_clock import now_ms
from tests.support.web.web_world import WebUi
from tests.support.worlds.workflow_world import WorkflowWorld
from tests.support.worlds.world import CODEC


def begin_refund() -> WorkflowWorld:
    """Return a world in which the article's refund, the run `r`, waits for a person."""
    world = WorkflowWorld()
    world.log.advance(max(0, now_ms() - 60_000 - world.log.clock_ms))
    world.begin("r")
    world.log.advance(4_000)
    world.work("r", "analyze", {"amount": 1400, "prior_refunds": 0})
    return world


def show(world: WorkflowWorld, web_ui: WebUi) -> None:
    """Give the web UI all events of the world. Call this once."""
    for topic in ("approval.requests", APPROVAL_EVENTS, DECISIONS, RUNS):
        apply = web_ui.desk.apply if topic.startswith("approval.") else lambda *events: web_ui.index.apply(events)
        apply(*(CODEC.decode(record.value) for record in world.log.records(topic)))
