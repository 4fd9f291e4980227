"""One tenant floods a broker with the logins of its services, while another tenant works."""

from __future__ import annotations

import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.streams.keys.logins import build_kafka_config, resolve_login
from sluicegate.streams.settings import Settings
from tests.bench.bench_cluster import running
from tests.support.fixtures.kafka import RunningBroker, TenantFactory

pytestmark = pytest.mark.campaign

RATE: Final = 1_000_000
FLOOD_SEC: Final = 10
RECORD: Final = os.urandom(100_000)
WRITTEN_BYTES_MAX: Final = 500_000_000
"""Keeps the flood without a quota from filling the disk of the test."""


def write(settings: Settings) -> int:
    """Write as a worker as fast as possible, and return the number of bytes that the broker accepted."""
    producer, until = Producer(build_kafka_config(settings, "worker.default")), time.monotonic() + FLOOD_SEC
    errors: list[Any] = []
    while time.monotonic() < until and len(errors) * len(RECORD) < WRITTEN_BYTES_MAX:
        topic = f"{settings.tenant}.job.outputs"
        producer.produce(topic, RECORD, partition=0, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
    return sum(error is None for error in errors) * len(RECORD)


def read(settings: Settings) -> int:
    """Read the same records repeatedly as an auditor, and return the number of bytes received."""
    config = build_kafka_config(settings, "auditor", group_id=resolve_login(settings, "auditor"), fetch_wait_max_ms=1)
    start, size, until = TopicPartition(f"{settings.tenant}.job.outputs", 0, 0), 0, time.monotonic() + FLOOD_SEC
    with closing(Consumer({**config, "enable.partition.eof": True, "enable.auto.commit": False})) as consumer:
        consumer.assign([start])
        while time.monotonic() < until:
            message = consumer.poll(0.1)
            if message is not None and message.error() is not None:
                consumer.assign([start])
            elif message is not None:
                size += len(message)
    return size


def work(agent: Agent) -> str:
    """Submit jobs one at a time, each of which must be allowed, and return a summary of the decision latencies."""
    times, until = [], time.monotonic() + FLOOD_SEC
    while (began := time.monotonic()) < until:
        judged = agent.submit("job.report.read", {"report": str(began)}, confidence=0.9).decision(60)
        assert isinstance(judged, Judged)
        assert judged.decision.startswith("ALLOW")
        times.append((time.monotonic() - began) * 1000)
    return f"{len(times)} decisions, p50 {statistics.median(times):.0f} ms, longest {max(times):.0f} ms"


def test_a_flood_stays_within_its_quotas(
    tenant: TenantFactory, broker: RunningBroker, kafka_dir: Path, tmp_path: Path
) -> None:
    """The same flood without quotas takes far more. The neighbour's times are reported, not asserted."""
    given: dict[str, Any] = {"sealing": "none", "in_flight_max": 10**6, "intents_per_min_max": 10**6}
    given |= {"bootstrap": broker.bootstrap, "logins_file": kafka_dir / "logins.json", "run_dir": tmp_path}
    neighbour = prepare(Settings(tenant="neighbour", **given), get_built_in_folder()).settings
    taken = {}
    with running(neighbour, "gate"), Agent(neighbour, "researcher") as agent, ThreadPoolExecutor() as threads:
        work(agent)  # warm up the JVM
        sys.stdout.write(f"no flood: {work(agent)}\n")
        for name, rate in (("quota", RATE), ("no quota", 10**12)):
            loud = tenant(service_bytes_per_sec_max=rate, read_bytes_per_sec_max=rate)
            floods = [threads.submit(flood, loud) for flood in (write, read)]
            times = work(agent)
            taken[name] = [flood.result(120) for flood in floods]
            sys.stdout.write(f"{name}: {times}; bytes written and read {taken[name]}\n")
    # Kafka lets a login run ahead by its window of two or three seconds.
    assert 0 < min(taken["quota"]) <= max(taken["quota"]) < 2 * RATE * FLOOD_SEC < min(taken["no quota"])
