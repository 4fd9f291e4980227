"""The latency from writing an intent until a `read_committed` consumer sees its decision, at fixed rates.

The baseline is the plain relay at the same rate. Both ends are in this process, so one clock measures.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence
from typing import Final

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka import Message as KafkaMessage

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Decision
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.settings import Settings
from tests.bench.bench_cluster import DECISIONS, BenchCluster, now_ms, running
from tests.bench.figures import BenchResults, build_figure
from tests.bench.gate import measure_output_sizes
from tests.bench.process import MARK, POSITION
from tests.bench.workload import PARTITIONS, Message

LATE_SEC_MAX: Final = 30.0
PERCENTILES: Final = (50, 99)
KINDS: Final = ("gate", "relay")
_PAUSE_SEC: Final = 0.5

Position = tuple[int, int]


def measure(
    cluster: BenchCluster, bench_results: BenchResults, *, rounds: int, rates: Sequence[int], seconds: float
) -> None:
    """In each round, measure the gate and the relay at every rate for ``seconds``."""
    outs = measure_output_sizes()
    gate, relay = cluster.create_tenant("latency"), cluster.create_tenant("latency-relay")
    samples: dict[tuple[str, int], list[list[float]]] = {(kind, rate): [] for kind in KINDS for rate in rates}
    for number in range(rounds):
        with running(gate, "gate"):
            for rate in rates:
                samples["gate", rate].append(_measure_at_rate(cluster, gate, rate, seconds, f"a{number}-{rate}"))
        with running(relay, "relay", 1, outs):
            for rate in rates:
                samples["relay", rate].append(_measure_at_rate(cluster, relay, rate, seconds, f"r{number}-{rate}"))
    for rate in rates:
        for percentile in PERCENTILES:
            base = [compute_percentile(latencies, percentile) for latencies in samples["relay", rate]]
            values = [compute_percentile(latencies, percentile) for latencies in samples["gate", rate]]
            against = f"p{percentile} through the plain relay at the same rate"
            name = f"special setup, unencrypted: gate alone, intent to decision, {rate} intents/s, p{percentile}"
            bench_results.figures.append(build_figure(name, "ms", values, against, base))


def compute_percentile(values: Sequence[float], percentile: int) -> float:
    """The nearest-rank percentile."""
    ordered = sorted(values)
    return ordered[min(len(ordered) * percentile // 100, len(ordered) - 1)]


class DecisionReader:
    """Notes when each decision became visible."""

    def __init__(self, settings: Settings) -> None:
        self._consumer = Consumer(
            {
                **build_kafka_config(settings, ADMIN),
                "group.id": "bench-reader",
                "enable.auto.commit": False,
                "isolation.level": "read_committed",
                "fetch.wait.max.ms": 50,
            },
            logger=LOGGER,
        )
        name = to_kafka_name(settings.tenant, DECISIONS)
        partitions = [TopicPartition(name, partition) for partition in range(PARTITIONS)]
        ends = [
            self._consumer.get_watermark_offsets(assignment, timeout=10, cached=False)[1] for assignment in partitions
        ]
        self._consumer.assign([TopicPartition(name, partition, end) for partition, end in enumerate(ends)])
        self.seen: list[tuple[float, KafkaMessage]] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        while not self._stop.is_set():
            message = self._consumer.poll(0.1)
            if message is not None and message.error() is None:
                self.seen.append((time.perf_counter(), message))

    def close(self) -> None:
        self._stop.set()
        self._thread.join()
        self._consumer.close()


def _measure_at_rate(cluster: BenchCluster, settings: Settings, rate: int, seconds: float, series: str) -> list[float]:
    """Latencies in ms of one flow at a fixed rate."""
    messages = list(cluster.make_signer(settings).sign_intents(series, int(rate * seconds), now_ms()))
    return measure_latencies(cluster, settings, messages, rate, _PAUSE_SEC)[1]


def measure_latencies(
    cluster: BenchCluster, settings: Settings, messages: Sequence[Message], rate: int, pause_sec: float
) -> tuple[dict[Position, float], list[float]]:
    """Write the messages at a fixed rate after a pause; return their send times and decision latencies in ms.

    Raises Unavailable when decisions are missing `LATE_SEC_MAX` after the last intent.
    """
    reader = DecisionReader(settings)
    try:
        time.sleep(pause_sec)
        written = write_evenly(settings, messages, rate)
        deadline = time.monotonic() + LATE_SEC_MAX
        while (latencies := match_latencies(cluster.codec, written, reader.seen)) is None:
            if time.monotonic() > deadline:
                raise Unavailable(f"decisions are missing {LATE_SEC_MAX:g} s after the last intent")
            time.sleep(0.1)
        return written, latencies
    finally:
        reader.close()


def write_evenly(settings: Settings, messages: Sequence[Message], rate: int) -> dict[Position, float]:
    """Write at a constant rate; return the send time of each record by (partition, offset)."""
    written: dict[Position, float] = {}
    producer = Producer(
        {**build_kafka_config(settings, ADMIN), "partitioner": "murmur2_random", "linger.ms": 0}, logger=LOGGER
    )
    topic = to_kafka_name(settings.tenant, messages[0].topic)
    producer.list_topics(topic, timeout=10)
    began = time.perf_counter()
    for number, message in enumerate(messages):
        while (wait := began + number / rate - time.perf_counter()) > 0:
            producer.poll(0)
            time.sleep(min(wait, 0.005))
        at = time.perf_counter()

        def note(error: KafkaError | None, delivered: KafkaMessage, at: float = at) -> None:
            if error is None:
                written[delivered.partition() or 0, delivered.offset() or 0] = at

        producer.produce(topic, message.value, message.key, headers=list(message.headers), on_delivery=note)
        producer.poll(0)
    producer.flush(LATE_SEC_MAX)
    return written


def match_latencies(
    codec: Codec, written: dict[Position, float], seen: Sequence[tuple[float, KafkaMessage]]
) -> list[float] | None:
    """The latency of each intent in ms, or None while decisions are missing."""
    if len(seen) < len(written):
        return None
    answered = {position: at for at, message in list(seen) if (position := _find_cause(codec, message)) is not None}
    if not written.keys() <= answered.keys():
        return None
    return [(answered[position] - at) * 1000 for position, at in written.items()]


def _find_cause(codec: Codec, message: KafkaMessage) -> Position | None:
    """Return the position of the intent that a record answers, or None if the record is not a decision."""
    value = message.value() or b""
    if value.startswith(MARK):
        position: Position = POSITION.unpack(value[-POSITION.size :])
        return position
    event = codec.decode_or_none(value)
    return (event.cause.partition, event.cause.offset) if isinstance(event, Decision) else None
