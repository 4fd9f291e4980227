"""The baseline processes and the worker of the benchmarks; the supervisor runs each like a processor.

The baselines are ``noop`` (our engine, no step) and ``relay`` (no engine). Both write for each intent as many records
of the same sizes as the gate, and do nothing else. The first one has the input's position in its last twelve bytes, so
that latencies can be matched. What to write is given in ``BENCH_OUTS``: a list of [topic, bytes of the value, bytes of
the headers]. ``worker`` is a worker of the default pool whose handler returns at once.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import struct
import threading
import time
from collections.abc import Sequence
from typing import Any, Final

from confluent_kafka import Consumer, Producer, TopicPartition

from sluicegate.streams.contract.engine import (
    SESSION_TIMEOUT_MS,
    TRANSACTION_TIMEOUT_MS,
    Headers,
    OutputRecord,
    Record,
    Store,
)
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.contract.topics import APPLICATIONS, to_kafka_name
from sluicegate.streams.engines.quix import EngineConfig, QuixEngine
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.settings import Settings
from sluicegate.worker.runtime import Worker

POSITION: Final = struct.Struct(">iq")
MARK: Final = b"bench"
"""The prefix of the first output record, which ends with the input's partition and offset."""
RELAY_GROUP: Final = "bench-relay"
RECORDS_PER_POLL_MAX: Final = 500
HEADER_COUNT: Final = 5
_TIMEOUT_SEC: Final = 10.0


class OutputPattern:
    """What is written for an intent."""

    def __init__(self, outs: Sequence[tuple[str, int, int]]) -> None:
        self.outs = [(topic, bytes(size), _make_headers(header_size)) for topic, size, header_size in outs]
        self._first = MARK + self.outs[0][1][len(MARK) + POSITION.size :]

    def first(self, partition: int, offset: int) -> bytes:
        """Return the first output value, which ends with the input's partition and offset."""
        return self._first + POSITION.pack(partition, offset)


def _make_headers(size: int) -> Headers:
    """Build as many headers as a Sluicegate event has, with ``size`` bytes in total."""
    names = [f"ce_{number}" for number in range(HEADER_COUNT)]
    rest = max(size - sum(map(len, names)), 0)
    sizes = [rest // HEADER_COUNT + (number < rest % HEADER_COUNT) for number in range(HEADER_COUNT)]
    return tuple((name, bytes(length)) for name, length in zip(names, sizes, strict=True))


class _NoControl:
    """Control that never changes."""

    def current(self) -> None:
        return None


def noop(settings: Settings, instance: str, pattern: OutputPattern, stop: threading.Event) -> None:
    """The gate's engine with the gate's inputs, and a step that returns precomputed records."""

    def step(store: Store, record: Record, control: None) -> list[OutputRecord]:
        if record.topic != "job.intents":
            return []
        (topic, _, headers), *rest = pattern.outs
        first = OutputRecord(topic, record.key, pattern.first(record.partition, record.offset), headers)
        return [first, *[OutputRecord(topic, record.key, value, headers) for topic, value, headers in rest]]

    config = EngineConfig(
        application=APPLICATIONS["gate"],
        instance=instance,
        connection=build_kafka_config(settings, "gate"),
        state_dir=settings.run_dir / "state" / "noop" / instance,
        tenant=settings.tenant,
        interval_ms=settings.commit_interval_ms,
    )
    engine: QuixEngine[None] = QuixEngine(config, step, _NoControl())

    def announce() -> None:
        while not stop.wait(0.05):
            if engine.status.ready:
                write_ready_file(settings, "noop", instance)
                return

    threading.Thread(target=announce, daemon=True).start()
    engine.run()


def relay(settings: Settings, instance: str, pattern: OutputPattern, stop: threading.Event) -> None:
    """Confluent-kafka alone: consume, produce, commit in transactions."""
    member = to_kafka_name(settings.tenant, f"{RELAY_GROUP}.{instance}")
    connection = build_kafka_config(settings, ADMIN)
    consumer = Consumer(
        {
            **connection,
            "group.id": to_kafka_name(settings.tenant, RELAY_GROUP),
            "group.instance.id": member,
            "session.timeout.ms": SESSION_TIMEOUT_MS,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "isolation.level": "read_committed",
            "partition.assignment.strategy": "range",
            "fetch.wait.max.ms": 50,
        }
    )
    producer = Producer(
        {
            **connection,
            "transactional.id": member,
            "transaction.timeout.ms": TRANSACTION_TIMEOUT_MS,
            "partitioner": "murmur2_random",
            "retry.backoff.ms": 5,
        }
    )
    producer.init_transactions(_TIMEOUT_SEC)
    assigned = threading.Event()
    inputs = [to_kafka_name(settings.tenant, name) for name in APPLICATIONS["gate"].inputs]
    consumer.subscribe(inputs, on_assign=lambda *_: assigned.set())
    topics = [to_kafka_name(settings.tenant, topic) for topic, _, _ in pattern.outs]
    announced = False
    while not stop.is_set():
        if assigned.is_set() and not announced:
            announced = True
            write_ready_file(settings, "relay", instance)
        _relay_batch(consumer, producer, topics, pattern, settings.commit_interval_ms / 1000)
    consumer.close()


def _relay_batch(
    consumer: Consumer, producer: Producer, topics: list[str], pattern: OutputPattern, interval_sec: float
) -> None:
    """Relay the records that arrive within one interval, and commit them in one transaction."""
    due = time.monotonic() + interval_sec
    reached: dict[tuple[str, int], int] = {}
    while time.monotonic() < due:
        for message in consumer.consume(RECORDS_PER_POLL_MAX, max(due - time.monotonic(), 0)):
            if message.error() is not None:
                continue
            if not reached:
                producer.begin_transaction()
            topic, partition, offset = message.topic() or "", message.partition() or 0, message.offset() or 0
            reached[topic, partition] = offset + 1
            key, value = message.key(), pattern.first(partition, offset)
            for name, (_, constant, headers) in zip(topics, pattern.outs, strict=True):
                producer.produce(name, value or constant, key, headers=list(headers))
                value = b""
        producer.poll(0)
    if reached:
        offsets = [TopicPartition(*topic_partition, offset) for topic_partition, offset in reached.items()]
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), _TIMEOUT_SEC)
        producer.commit_transaction(_TIMEOUT_SEC)


def worker(settings: Settings, instance: str, stop: threading.Event) -> None:
    """The README's worker, with a handler that returns at once."""
    pool_worker = Worker(settings, handlers={"*": lambda call: call.job_id}, instance=instance)
    pool_worker.start()
    write_ready_file(settings, "worker", instance)
    stop.wait()
    pool_worker.stop()


def write_ready_file(settings: Settings, name: str, instance: str) -> None:
    """Write the ready file that the supervisor waits for."""
    path = get_ready_path(settings.run_dir, name, instance)
    temporary = path.with_suffix(".tmp")
    temporary.write_text(json.dumps({"pid": os.getpid(), "health_port": None, "ready": True}))
    temporary.replace(path)


def main() -> None:
    """Run one baseline until SIGTERM, as the supervisor asks for it: ``run NAME --instance NUMBER``."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=("run",))
    parser.add_argument("name", choices=("noop", "relay", "worker"))
    parser.add_argument("--instance", default="0")
    options = parser.parse_args()
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    if options.name == "worker":
        worker(Settings(), options.instance, stop)
        return
    outs: list[Any] = json.loads(os.environ["BENCH_OUTS"])
    run = {"noop": noop, "relay": relay}[options.name]
    run(Settings(), options.instance, OutputPattern([tuple(out) for out in outs]), stop)
