"""The indexes of single partitions, on a real log that has grants of both logic versions."""

from __future__ import annotations

import sqlite3
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import msgspec
import pytest

from sluicegate.api.jobs import copies, feed
from sluicegate.api.jobs.copies import Copies
from sluicegate.api.jobs.feed import GRANTS
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until
from tests.support.worlds.world import CODEC, World

pytestmark = pytest.mark.kafka

NAMES = {choose_partition(name.encode(), 2): name for name in "abcdefgh"}
"""A name for each of the two partitions. Agents and jobs both use them."""


class Api:
    """Writes grants as a gate would, and is the host of the indexes."""

    retention_ms = DAY_MS

    def __init__(self, settings: Settings) -> None:
        self.latest_control, self.read = ControlState(), Counter[int]()
        self.may_announce = threading.Event()
        self.may_announce.set()
        self.copies = Copies(settings, settings.tenant, CODEC, self, wall_clock.now_ms)
        self._gate, world = Publisher(settings, "gate"), World()
        world.submit("j", "job.order.read")
        self._grant = world.grants("j")[0]

    def grant(self, agent: str, job: str, key: str) -> int:
        """Returns when the grant was appended, after the clock has moved on."""
        grant = msgspec.structs.replace(self._grant, agent_id=agent, job_id=job, pool=AGENT_POOL)
        at_ms = self._gate.publish(GRANTS, key.encode(), CODEC.encode(grant), ()).timestamp_ms
        until(lambda: wall_clock.now_ms() > at_ms)
        return at_ms

    def announce(self, changed: set[tuple[str, str]], replies: Any) -> None:
        if any(job == "slow" for _, job in changed):
            self.may_announce.wait(60)

    def count_records(self, partition: int, count: int) -> None:
        self.read[partition] += count

    def await_jobs(self, partition: int, *jobs: str) -> None:
        index = self.copies.feeds[partition].index
        until(lambda: self.copies.is_current(partition) and index.list_open(NAMES[partition], "") == sorted(jobs))


@pytest.fixture
def api(tenant: TenantFactory) -> Iterator[Api]:
    api = Api(tenant(pools=[AGENT_POOL], services=["gate", "api"]))
    with closing(api.copies):
        yield api


def test_grants_that_are_keyed_by_job_are_read_only_up_to_the_upgrade(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An index finds its agents' old grants in any partition, and then reads only its own."""
    monkeypatch.setattr(feed, "UPGRADE_MS_MAX", 1)
    mine, theirs = NAMES[0], NAMES[1]
    api.copies.keep([0])
    api.grant(theirs, mine, key=mine)
    upgraded_ms = api.grant(mine, theirs, key=theirs)
    api.await_jobs(0, theirs)
    assert api.copies.feeds[0].index.list_open(theirs, "") == []

    api.latest_control = ControlState(logic_version=2, left_first_logic_at_ms=upgraded_ms)

    def reads_only_its_own() -> bool:
        api.copies.keep([0])
        return not api.copies.feeds[0].reads_old_grants

    until(reads_only_its_own)
    api.grant(theirs, "new", key=theirs)
    api.grant(mine, "new", key=mine)
    api.await_jobs(0, theirs, "new")
    until(lambda: api.read[0] == 3, lambda: api.read)

    api.copies.keep([0, 1])  # a partition that is assigned after the upgrade needs the old grants too
    api.await_jobs(1, mine, "new")


def test_an_old_open_job_survives_the_replacement_of_a_0_3_0_index(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """The new index begins at the old file's oldest job, even if that is before the time of the first known call."""
    monkeypatch.setattr(copies, "CLOCK_SKEW_MS_MAX", 0)
    api.latest_control, api.retention_ms = ControlState(logic_version=2), 0
    api.grant(NAMES[0], "forgotten", key=NAMES[0])
    oldest_ms = api.grant(NAMES[0], "open", key=NAMES[0])
    path = api.copies._folder / f"{api.copies._settings.tenant}.sqlite"
    path.parent.mkdir(parents=True)
    with closing(sqlite3.connect(path)) as db, db:
        db.execute("CREATE TABLE entries AS SELECT 'job.decisions' AS topic, ? AS at_ms", (oldest_ms,))
    api.copies.open_stored()
    api.copies.keep([0])
    api.await_jobs(0, "open")
    assert not path.exists()


def test_a_partition_that_is_catching_up_does_not_delay_the_others(api: Api) -> None:
    """It is not current meanwhile, and begins where a peer says. A dropped partition loses its files."""
    api.latest_control = ControlState(logic_version=2)
    api.copies.note_needed_since({1: api.grant(NAMES[1], "forgotten", key=NAMES[1]) + 1})
    api.grant(NAMES[1], "slow", key=NAMES[1])
    api.copies.keep([0])
    api.await_jobs(0)
    api.may_announce.clear()
    api.copies.keep([0, 1])
    until(lambda: api.read[1])
    api.grant(NAMES[0], "live", key=NAMES[0])
    api.await_jobs(0, "live")
    assert not api.copies.is_current(1)
    api.may_announce.set()
    api.await_jobs(1, "slow")

    folder = api.copies.feeds[0].index.path.parent
    api.copies.keep([1])
    api.grant(NAMES[1], "later", key=NAMES[1])
    api.await_jobs(1, "slow", "later")
    assert not list(folder.glob("*.0.*"))
