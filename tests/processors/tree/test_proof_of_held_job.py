"""A job has a proof however long it was held."""

from __future__ import annotations

from contextlib import closing

import pytest

from sluicegate.processors.tree import proof
from sluicegate.schemas.events import Held
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import World, policy_files

RULES = 'rules: [{ id: ask, match: { topics: ["*"] }, decision: require_approval }]'


def test_a_job_that_waited_long_for_room_in_the_queue_has_a_proof(monkeypatch: pytest.MonkeyPatch) -> None:
    """The gate holds it again each minute, so after 17 hours it had too many records. The limits are smaller here."""
    monkeypatch.setattr(proof, "RECORDS_MAX", 20)
    monkeypatch.setattr(proof, "MINOR_RECORDS_MAX", 3)
    world = World(policy_files(**{"safety-policy.yaml": RULES}), open_requests_max=1)
    world.command("pause", "agent:deployer")
    for job_id in ("j1", "j2"):
        world.submit(job_id, "job.release.web")
    world.command("resume", "agent:deployer")
    for _ in range(25):
        world.advance(61)
    world.decide("j1", "approve")
    world.advance(61)
    world.decide("j2", "approve")
    assert sum(held.job_id == "j2" for held in world.events("job.decisions", Held)) > proof.RECORDS_MAX
    with closing(SignedLog(world)) as log:
        assert log.check("j2", "deployer").faults == []
