"""Facts of `between` verify on a machine whose time zone data differs from the gate's."""

from __future__ import annotations

import datetime
import zoneinfo
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from sluicegate.policies.parsing import hours
from sluicegate.schemas.events import Decision, Held
from tests.support.worlds.erasure_world import make_erasure_world
from tests.support.worlds.world import World, policy_files

MONDAY_MS = int(datetime.datetime(2026, 12, 21, tzinfo=datetime.UTC).timestamp() * 1000)
HOUR_MS = 3_600_000
RULES = """
rules:
  - { id: in-time, match: { topics: ["*"], window: true }, decision: allow }
  - { id: at-any-time, match: { topics: ["*"] }, decision: require_approval }
"""


def files(zone: str) -> dict[str, str]:
    """A policy whose window is on Mondays from 09:00 to 12:00."""
    bundle = f'between: {{ window: {{ zone: {zone}, days: [mon], from: "09:00", until: "12:00" }} }}'
    return policy_files(**{"bundle.yaml": bundle, "safety-policy.yaml": RULES})


def make_world(hour_utc: int, zone: str = "Europe/Berlin", **settings: int) -> World:
    """A tenant with that policy, at this hour after the start of a Monday."""
    world = World(files(zone), **settings)
    world.log.advance(MONDAY_MS + hour_utc * HOUR_MS - world.log.clock_ms)
    return world


@contextmanager
def other_zone_data(offset_hours: int | None) -> Iterator[None]:
    """Every zone but UTC has this offset; with None the machine knows no zone."""

    def load(name: str) -> datetime.tzinfo:
        if offset_hours is None:
            raise zoneinfo.ZoneInfoNotFoundError(name)
        return datetime.timezone(datetime.timedelta(hours=offset_hours))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(zoneinfo, "ZoneInfo", load)
        yield


@pytest.mark.parametrize("offset_hours", [2, 3, None])
def test_an_honest_log_verifies_with_other_time_zone_data(offset_hours: int | None) -> None:
    """`verify` says that it took the fact as recorded, but only if its own data gives another value."""
    world = make_world(10)
    world.submit("j1", "job.release.web")
    assert world.last("job.decisions", Decision).decision == "ALLOW"
    assert "time_zone" not in world.verify().assumed
    with other_zone_data(offset_hours):
        report = world.verify()
    assert (report.faults, report.assumed["time_zone"]) == ([], 1)


def test_an_erased_job_verifies_with_other_time_zone_data(tmp_path: Path) -> None:
    """Its step is run a second time, with the recorded facts of its payload."""
    world = make_erasure_world(tmp_path)
    world.activate(files("Europe/Berlin"))
    world.log.advance(MONDAY_MS + 10 * HOUR_MS - world.log.clock_ms)
    world.submit("j1", "job.release.web")
    world.erase("j1")
    with other_zone_data(2):
        report = world.verify()
    assert (report.faults, report.assumed["time_zone"], "content_erased" in report.assumed) == ([], 1, True)


def test_the_log_of_a_gate_without_time_zone_data_verifies() -> None:
    """The fact was unknown there, so the job waited."""
    world = make_world(10)
    with other_zone_data(None):
        world.submit("j1", "job.release.web")
    assert world.last("job.decisions", Decision).decision == "REQUIRE_APPROVAL"
    assert (world.verify().faults, world.verify().assumed) == ([], {"time_zone": 1})


def test_a_job_that_was_held_without_a_decision_verifies() -> None:
    """A job that needs approval is held while its agent has too many open requests. No event has its facts."""
    world = make_world(7, open_requests_max=1)
    world.command("pause", "agent:deployer")
    for job_id in ("j1", "j2"):
        world.submit(job_id, "job.release.web")
    world.command("resume", "agent:deployer")
    world.advance(61)
    assert len(world.events("job.decisions", Decision)) == 1
    assert not world.last("job.decisions", Held).scope.startswith("agent:")
    with other_zone_data(2):
        assert world.verify().faults == []


@pytest.mark.parametrize(("zone", "hour_utc"), [("Europe/Berlin", 72), ("Europe/Berlin", 2), ("UTC", 8)])
def test_a_fact_that_no_time_zone_data_explains_is_a_fault(zone: str, hour_utc: int) -> None:
    """It is Thursday, or 03:00 in Berlin, which no change of clocks makes 09:00. UTC is the same on every machine."""
    world = make_world(hour_utc, zone)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(hours.Hours, "contains", lambda *_: True)
        world.submit("j1", "job.release.web")
    assert world.last("job.decisions", Decision).decision == "ALLOW"
    assert world.verify().faults
