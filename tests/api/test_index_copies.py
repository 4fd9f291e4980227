"""The indexes of single partitions, on a real log."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import msgspec
import pytest

from sluicegate.api.jobs.copies import Copies
from sluicegate.api.jobs.feed import GRANTS
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import DAY_MS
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
        self.read = Counter[int]()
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


def test_a_partition_that_is_catching_up_does_not_delay_the_others(api: Api) -> None:
    """It is not current meanwhile, and begins where a peer says. A dropped partition loses its files."""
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
