"""A revocation covers the intents that were in the log before it, even if the gate had not got to them."""

from __future__ import annotations

import pytest

from sluicegate.schemas.events import Closed
from tests.support.generators.costly_inputs import FILES
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import World, agent_key

ALLOW = "rules: [{ id: all, match: { topics: ['*'] }, decision: allow }]"
COMMAND = b'{"text":"git push origin main"}'


@pytest.mark.parametrize("scope", ["agent:deployer", "tag:publish"])
def test_an_intent_that_waits_for_the_gate_is_revoked(scope: str) -> None:
    """An agent could shelter jobs behind an expensive payload. The tag is known only once the job has been read."""
    world = World(FILES | {"rules.yaml": ALLOW})
    intent = world.intent("earlier", "job.shell", COMMAND)
    world.signed(agent_key("deployer", world.master), "job.intents", "deployer", intent)
    world.log.advance(1)
    world.command("revoke", scope)
    world.submit("later", "job.shell", COMMAND)
    world.advance(5)
    assert [len(world.grants(job_id)) for job_id in ("earlier", "later")] == [0, 1]
    assert [closed.outcome for closed in world.events("job.decisions", Closed)] == ["withdrawn"]
    assert (world.verify().faults, SignedLog(world).check("earlier").faults) == ([], [])
