"""Entries of the gate's state are deleted when they expire, and the agent's next job is judged as usual."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec

from sluicegate.processors.gate.facts import FILES_RETENTION_MS
from sluicegate.schemas.events import Refused
from tests.support.worlds.permit_world import draft_coding_files, make_permit_world
from tests.support.worlds.world import World, policy_files

MONTH_MS = 30 * 86_400_000


def test_an_agent_can_still_write_a_week_after_its_first_file(tmp_path: Path) -> None:
    """Deleting the first conversation's marks used to fail, and with it the first write of every later conversation."""
    world = make_permit_world(tmp_path, draft_coding_files())
    for conversation in ("first", "second", "third"):
        world.shell("echo a > notes.txt", correlation_id=conversation)
        assert (world.events("job.decisions", Refused), world.is_granted()) == ([], True)
        world.advance_ms(FILES_RETENTION_MS + 1)


def test_a_tool_of_a_worker_still_ends_a_month_after_its_first_call() -> None:
    """The last grant of a conversation is deleted when the job of another conversation ends."""
    action = {"topics": ["job.crm.read"], "tool_definition": json.dumps({"name": "read"})}
    world = World(policy_files() | {"actions.yaml": json.dumps({"actions": [action]})})
    for job_id in ("first", "second", "third"):
        world.submit(job_id, "job.crm.read", correlation_id=job_id)
        (grant,) = world.grants(job_id)
        world.start(grant)
        world.finish(grant)
        assert world.events("job.decisions", Refused) == []
        world.advance_ms(MONTH_MS)


def test_an_entry_that_is_stored_as_an_array_ends_with_its_time() -> None:
    """The queue of deletions does not know an entry's class, so it looks for the time there."""
    classes = (one for one in msgspec.Struct.__subclasses__() if "forget_at_ms" in one.__struct_fields__)
    assert {one.__struct_fields__[-1] for one in classes if one.__struct_config__.array_like} == {"forget_at_ms"}
