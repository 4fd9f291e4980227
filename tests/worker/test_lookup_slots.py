"""Which of the waiting lookups a worker starts when its slots are in use."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.events import Lookup
from sluicegate.worker import lookups
from sluicegate.worker.handlers import Handlers
from tests.support.worlds.lookup_world import LookupWorld
from tests.support.worlds.world import CODEC, TENANT


@pytest.mark.parametrize(
    ("other", "starts"),
    [
        ({}, False),
        ({"agent_id": "other"}, True),
        ({"topic": "job.other"}, True),
        ({"on_behalf_of": "bob", "user_source": "token"}, True),
        ({"on_behalf_of": "bob"}, False),
    ],
)
def test_slow_lookups_delay_only_those_of_the_same_agent_user_and_function(
    other: dict[str, Any], starts: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An agent cannot take further slots by claiming other users."""
    world, started = LookupWorld(tmp_path), []
    world.refund(None)
    ((record, slow),) = world.read_by_type(Lookup)
    monkeypatch.setattr(lookups, "start_thread", lambda name, _: started.append(name))  # so no lookup ever ends
    events = WorkerEvents(CODEC, "w1")
    runner = lookups.LookupRunner(TENANT, "default", Handlers(), world.keys, events, 2, lambda: world.log.clock_ms)
    questions = [slow, slow, slow, replace(slow, job_id="last", **other)]
    runner.waiting = [lookups.Question(record, question) for question in questions]
    runner.start_due(world.state(), lambda _: None)
    assert (len(started), "lookup last" in started) == (2 + starts, starts)
