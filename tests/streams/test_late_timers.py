"""A timer that is read late does not overtake the records that were written before it."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Final

import pytest

from sluicegate.schemas.errors import KeysUnavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import OutputRecord, Record, Store
from tests.support.engines.engine_worlds import (
    EVENTS,
    FIRED,
    REQUESTS,
    VERDICTS,
    KafkaTenant,
    KafkaWorld,
    assert_exactly_once,
    counting_step,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system]

BACKLOG: Final = 12
LARGE: Final = b"x" * 400_000
"""Kafka returns about 1 MB of a partition in one fetch, so a backlog of these takes several, and a timer only one."""


@pytest.fixture
def world(kafka_tenant: KafkaTenant, monkeypatch: pytest.MonkeyPatch) -> Iterator[KafkaWorld]:
    """An engine for which every record is a minute old."""
    monkeypatch.setattr(wall_clock, "now_ms", lambda: time.time_ns() // 1_000_000 + 60_000)
    with closing(KafkaWorld(kafka_tenant)) as world:
        yield world


def write_backlog_and_timers(world: KafkaWorld) -> None:
    world.open_transaction(REQUESTS, b"key", b"ends with a marker")(True)
    for _ in range(BACKLOG):
        world.produce(VERDICTS, b"key", LARGE)
    for name in (b"first", b"second"):
        world.produce(FIRED, b"key", name)


def assert_timers_came_last(world: KafkaWorld, count: int) -> None:
    records = world.outputs(EVENTS, count)
    assert_exactly_once(records, count)
    assert [json.loads(record.value)["value"][:10] for record in records[-2:]] == ["first", "second"]


def test_after_a_restart_timers_wait_for_the_backlog(world: KafkaWorld) -> None:
    """Otherwise a lease would expire although the job's output has been in the log for a long time."""
    write_backlog_and_timers(world)
    world.start()
    assert_timers_came_last(world, BACKLOG + 3)


def test_after_a_missing_key_is_back_timers_wait_for_the_backlog(world: KafkaWorld) -> None:
    """This includes the timers that were already read when the partition was held."""
    tries, has_key = 0, False

    def step(store: Store, record: Record, control: object) -> Sequence[OutputRecord]:
        nonlocal tries
        if record.topic == VERDICTS and not has_key:
            tries += 1
            raise KeysUnavailable("the key service is down")
        return counting_step(store, record, control)

    write_backlog_and_timers(world)
    world.start(step)
    until(lambda: tries > 1)
    has_key = True
    assert_timers_came_last(world, BACKLOG + 3)
