"""A worker's consumer of grants, against the broker."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing

import pytest
from confluent_kafka import OFFSET_END, Producer, TopicPartition

from sluicegate.infra.admin import connect_admin
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.settings import Settings
from sluicegate.worker.consumer import GrantConsumer
from sluicegate.worker.partition_state import PoolPosition
from sluicegate.worker.positions import build_position_record, load_partition_states
from tests.support.fixtures.kafka import TenantFactory
from tests.support.worlds.clients_world import WAIT_SEC, RawClient, now_ms

pytestmark = pytest.mark.kafka

WAITING_MAX = 64


def grants_of(settings: Settings, member: str) -> GrantConsumer:
    member = to_kafka_name(settings.tenant, f"worker.default.{member}")
    return GrantConsumer(settings, "worker.default", member, "default", Codec(get_registry("")))


def test_a_full_worker_reads_on_after_its_partitions_were_taken_from_it(
    tenant: TenantFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It had paused them since it could take nothing, and the broker was away for longer than its session."""
    monkeypatch.setattr("sluicegate.worker.consumer.WAITING_MAX", WAITING_MAX)
    settings = tenant(agents=("a",), services=("gate",))
    gate = RawClient(settings, "gate")
    for number in range(WAITING_MAX + 40):
        gate.grant(f"g{number}")
    with closing(grants_of(settings, "0")) as grants:
        read(grants, lambda: len(grants.waiting) == WAITING_MAX)
        read(grants, lambda: grants._paused)
        consumer = grants._consumer
        places = consumer.assignment()
        grants._on_revoke(consumer, places)
        consumer.unassign()
        grants.poll(0.1)
        grants._on_assign(consumer, places)
        read(grants, lambda: len(grants.waiting) == WAITING_MAX)
    grants._on_assign(consumer, places)  # closing can deliver an assignment, when Kafka can no longer be asked


def test_a_worker_starts_after_kafka_has_deleted_its_last_grants(tenant: TenantFactory) -> None:
    """As after a quiet week. The log line about the lost offset, in the poll of the assignment, aborted the process."""
    settings = tenant(agents=("a",), services=("gate",))
    gate, admin = RawClient(settings, "gate"), connect_admin(settings)
    with closing(grants_of(settings, "0")) as grants:
        gate.grant("old")
        read(grants, lambda: bool(grants.waiting))
        _, (taken,) = grants.build_commit(grants.waiting)
        grants._consumer.commit(offsets=[taken], asynchronous=False)
    gate.grant("unread")
    for answer in admin.delete_records([TopicPartition(taken.topic, taken.partition, OFFSET_END)]).values():
        answer.result(WAIT_SEC)
    gate.grant("old")  # the same key, and so the same partition
    with closing(grants_of(settings, "0")) as grants:
        grants.poll(WAIT_SEC)
        assert [(one.record.offset >= taken.offset, one.misplaced) for one in grants.waiting] == [(True, False)]


def test_the_last_committed_position_is_found_behind_many_aborted_ones(tenant: TenantFactory) -> None:
    """Otherwise a worker whose commits had failed for a while would start from the beginning."""
    settings = tenant(agents=("a",), services=("gate",), partitions=1)
    for name in ("taken", "open"):
        RawClient(settings, "gate").grant(name)
    name = to_kafka_name(settings.tenant, "worker.default.0")
    producer = Producer({**build_kafka_config(settings, "worker.default"), "transactional.id": name})
    producer.init_transactions(WAIT_SEC)
    for read_to, end_transaction in ((1, producer.commit_transaction), (2, producer.abort_transaction)):
        record = build_position_record("default", 0, PoolPosition(read_to=read_to, read_at_ms=now_ms()))
        producer.begin_transaction()
        for _ in range(50):
            producer.produce(to_kafka_name(settings.tenant, record.topic), record.value, record.key)
        producer.flush(WAIT_SEC)
        end_transaction()
    assert load_partition_states(settings, "worker.default", "default", {0: ""})[0].read_to == 1


def read(grants: GrantConsumer, enough: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SEC
    while not enough():
        assert time.monotonic() < deadline, f"{len(grants.waiting)} grants came"
        grants.poll(0.1)
