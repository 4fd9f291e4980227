"""A job whose pool has no worker waits for one as long as Kafka keeps its grant, and then ends."""

from __future__ import annotations

from contextlib import closing

from sluicegate.schemas.events import Closed, TimerRequest
from sluicegate.streams.contract.topics import DAY_MS
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import World

HOUR_MS = 3_600_000


def list_ends(world: World) -> list[tuple[str, str]]:
    return [(closed.job_id, closed.outcome) for closed in world.events("job.decisions", Closed)]


def test_each_job_ends_a_week_after_its_own_grant() -> None:
    """Such jobs stayed queued for ever. The reason names the pool, and there is no second grant."""
    world = World()
    world.submit("early", "job.crm.read")
    world.advance_ms(2 * DAY_MS)
    world.submit("late", "job.crm.read")
    world.advance_ms(5 * DAY_MS - HOUR_MS)
    assert list_ends(world) == []
    world.advance_ms(2 * HOUR_MS)
    assert list_ends(world) == [("early", "lapsed")]
    world.advance_ms(2 * DAY_MS)
    assert list_ends(world) == [("early", "lapsed"), ("late", "lapsed")]
    assert world.last("job.decisions", Closed).reason == "no worker of pool `default` took the job within 7 days"
    assert len(world.grants("early")) == len(world.grants("late")) == 1
    with closing(SignedLog(world)) as log:
        assert (world.verify().faults, log.check("early").faults) == ([], [])


def test_a_worker_that_comes_within_the_week_runs_the_job() -> None:
    """The worker reports that the grant has lapsed, and the new grant has a week of its own."""
    world = World()
    world.submit("j1", "job.crm.read")
    world.advance_ms(6 * DAY_MS)
    world.lapse(world.grants("j1")[0])
    world.advance_ms(6 * DAY_MS)
    world.lapse(world.grants("j1")[1])
    world.start(world.grants("j1")[2])
    world.finish(world.grants("j1")[2])
    world.advance_ms(30 * DAY_MS)
    assert list_ends(world) == [("j1", "succeeded")]


def test_a_backlog_shares_one_timer_and_ends_completely() -> None:
    """A timer for each grant would keep a week of jobs in the timer service."""
    world = World()
    for number in range(100):
        world.submit(f"j{number}", "job.crm.read")
    assert len(world.events("timer.requests", TimerRequest)) == 1
    world.advance_ms(8 * DAY_MS)
    assert sorted(list_ends(world)) == sorted((f"j{number}", "lapsed") for number in range(100))
