"""At the limit of open requests, the gate refuses only the jobs that need another request."""

from __future__ import annotations

import pytest

from sluicegate.schemas.events import Refused
from tests.support.worlds.gate_world import REFUNDS, facts, files, refund
from tests.support.worlds.world import World


@pytest.mark.parametrize("counts_all_agents", [False, True])
def test_routine_work_goes_on_and_a_refused_job_leaves_no_trace(counts_all_agents: bool) -> None:
    """The refused amount is in no total, and the agent can use the job's id again when there is room."""
    held = "rules:\n  - { id: deploys, match: { topics: [job.deploy.*] }, decision: require_approval }\n"
    if counts_all_agents:
        held += "  - { id: twice, match: { topics: [job.support.*], done_before: true }, decision: deny }\n"
    world = World(files(refunds=REFUNDS, held=held), open_requests_max=1)
    world.submit("waits", "job.deploy.web")
    world.submit("large", "job.support.refund", b'{"order": {"id": "large", "total_usd": 500}}')
    refused = world.last("job.decisions", Refused)
    assert (refused.job_id, refused.code) == ("large", "open_requests_max")

    assert facts(refund(world, "small", 5))["amount_usd_24h"] == 5.0
    assert len(world.grants("small")) == 1

    world.decide("waits", "deny")
    again = refund(world, "large", 500)
    assert (again.job_id, again.asks, facts(again)["amount_usd_24h"]) == ("large", "reviewers", 505.0)
    assert world.verify().faults == []
