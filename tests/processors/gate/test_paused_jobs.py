"""A paused job costs nothing while it waits."""

from __future__ import annotations

from sluicegate.clients.jobs.outcomes import Handle, JobFold
from sluicegate.schemas.events import Closed, Repeated
from tests.support.worlds.world import World


def paused() -> World:
    world = World()
    world.command("pause", "agent:deployer")
    world.submit("j1", "job.crm.read")
    return world


def records_written(world: World) -> int:
    return sum(len(world.log.records(topic)) for topic in ("job.decisions", "timer.requests", "timer.fired.gate"))


def test_a_paused_job_writes_nothing_until_it_is_resumed() -> None:
    """Commands that cannot end its pause do not wake it.

    After the resume it is granted at once, and the log verifies.
    """
    world = paused()
    before = records_written(world)
    world.command("pause", "agent:other")
    world.advance_ms(86_400_000)
    assert records_written(world) == before
    world.command("resume", "agent:deployer")
    world.advance_ms(0)
    assert len(world.grants("j1")) == 1
    assert world.verify().faults == []


def test_a_job_that_is_woken_in_vain_sleeps_again() -> None:
    """Another scope was resumed."""
    world = paused()
    world.command("pause", "agent:other")
    world.command("resume", "agent:other")
    world.advance_ms(1_000)
    before = records_written(world)
    world.advance_ms(600_000)
    assert (records_written(world), world.grants("j1")) == (before, [])
    world.command("resume", "agent:deployer")
    world.advance_ms(0)
    assert len(world.grants("j1")) == 1


def test_a_revocation_ends_a_paused_job_without_a_resume() -> None:
    """It wakes the job, too."""
    world = paused()
    world.command("revoke", "agent:deployer", reason="no longer wanted")
    world.advance_ms(1_000)
    assert world.last("job.decisions", Closed).outcome == "withdrawn"


def test_resubmitting_a_paused_job_reports_that_it_is_paused() -> None:
    """`Repeated` has to say so, because no further `Held` event is written."""
    world = paused()
    world.submit("j1", "job.crm.read")
    repeated = world.last("job.decisions", Repeated)
    fold = JobFold(Handle.of_job("deployer", "j1").at(repeated.cause.partition, repeated.cause.offset))
    fold.apply(repeated)
    assert (fold.state, fold.judged) == ("paused", None)
