"""A withdrawal that comes after the grant: that attempt may run, and no other follows."""

from __future__ import annotations

from contextlib import closing

import pytest

from sluicegate.schemas.events import Closed, GrantRefused, Reinstatement
from sluicegate.schemas.ids import AGENT_WITHDREW
from sluicegate.streams.contract.topics import get_topic_spec
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import World, agent_key, ids

RETENTION_SEC = get_topic_spec("job.grants.default").retention_ms / 1000


@pytest.fixture
def world() -> World:
    world = World()
    world.submit("j1", "job.crm.read")
    return world


def assert_ends(world: World, *outcomes: str) -> None:
    """The job has had one grant and these ends, and both its log and its proof verify."""
    assert (len(world.grants("j1")), *(one.outcome for one in world.events("job.decisions", Closed))) == (1, *outcomes)
    with closing(SignedLog(world)) as log:
        assert (world.verify().faults, log.check("j1").faults) == ([], [])


def advance_past_lease(world: World) -> None:
    """Two lease times, since a lease whose timer fires late starts again."""
    for _ in range(2):
        world.advance(world.state().settings.attempt_lease_sec)


def test_a_cancelled_job_gets_no_new_grant_when_its_grant_lapses(world: World) -> None:
    """It ran days after its cancellation, when a worker came back."""
    world.withdraw("j1")
    world.lapse(world.grants("j1")[0])
    assert_ends(world, "withdrawn")


def test_a_cancelled_job_is_not_retried_when_its_worker_is_lost(world: World) -> None:
    """Although a retry is safe. It may have taken effect."""
    world.start(world.grants("j1")[0])
    world.withdraw("j1")
    world.advance(world.state().settings.attempt_lease_sec)
    assert_ends(world, "unknown")


def test_nobody_is_asked_to_repeat_a_cancelled_job() -> None:
    """The request did not say that it was cancelled, and an approval ran it again."""
    world = World()
    world.submit("j1", "job.deploy.web")
    world.decide("j1", "approve")
    world.start(world.grants("j1")[0])
    world.withdraw("j1")
    world.advance(world.state().settings.attempt_lease_sec)
    assert_ends(world, "unknown")


@pytest.mark.parametrize("is_cancelled_early", [False, True])
def test_a_cancelled_job_ends_when_kafka_has_deleted_its_grant(world: World, is_cancelled_early: bool) -> None:
    """It stayed queued for ever. Until then only a worker can say that it has not started."""
    if is_cancelled_early:
        world.withdraw("j1")
    world.advance(RETENTION_SEC - 3_600)
    advance_past_lease(world)
    assert_ends(world)
    world.advance(2 * 3_600)
    if not is_cancelled_early:
        world.withdraw("j1")
    assert_ends(world)
    advance_past_lease(world)
    assert_ends(world, "withdrawn")


def test_the_cancellation_of_an_earlier_job_does_not_end_one_with_the_same_id() -> None:
    """Its timer is still set when the id is free again."""
    world = World(idempotency_window_sec=48 * 3_600)
    world.submit("j1", "job.crm.read")
    world.withdraw("j1")
    world.lapse(world.grants("j1")[0])
    world.advance(RETENTION_SEC - 3_600)
    world.submit("j1", "job.crm.read")
    world.advance(2 * 3_600)
    advance_past_lease(world)
    assert [grant.attempt for grant in world.grants("j1")] == [1, 1]


@pytest.mark.parametrize(
    ("steps", "message", "grant_count"),
    [
        ("cancel join", AGENT_WITHDREW, 2),
        ("cancel join cancel", AGENT_WITHDREW, 1),
        ("join cancel", AGENT_WITHDREW, 1),
        ("cancel join", "the payload was erased", 1),
    ],
)
def test_a_retry_that_joins_a_cancelled_job_gets_it_another_grant(
    world: World, steps: str, message: str, grant_count: int
) -> None:
    """The worker refuses the first grant in any case. The retry used to read that its own call was withdrawn."""
    (grant,) = world.grants("j1")
    for step in steps.split():
        if step == "cancel":
            world.withdraw("j1")
        else:
            event = Reinstatement(job_id="j1", agent_id=grant.agent_id)
            world.signed(agent_key(grant.agent_id, world.master), "job.intents", grant.agent_id, event)
            world.run()
    refusal = GrantRefused(
        **ids(grant), worker_id="default.1", granted_seq=grant.granted_seq, code="revoked", message=message
    )
    world.write_unsigned("job.starts", grant.agent_id, refusal)
    world.run()
    assert len(world.grants("j1")) == grant_count
    if grant_count == 2:
        world.withdraw("j1")
        world.lapse(world.grants("j1")[1])
    assert world.last("job.decisions", Closed).outcome == "withdrawn"
    with closing(SignedLog(world)) as log:
        assert (world.verify().faults, log.check("j1").faults) == ([], [])
