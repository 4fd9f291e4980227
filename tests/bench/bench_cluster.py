"""The benchmarks' broker, its tenants, and input that becomes visible all at once.

Intents are written into one open transaction while the processes wait, and committed when all are written: so what
is measured is neither the processes' start nor the writer.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import msgspec
import psutil
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka import Message as KafkaMessage

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.infra.broker import EmbeddedBroker
from sluicegate.infra.supervisor import PROCESSORS, WEB, Supervisor
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.folder import load_master
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.settings import Settings
from tests.bench.workload import NO_LIMIT, PARTITIONS, IntentSigner, Message, write_policy

INTERVAL_MS: Final = 5
"""The default commit interval of every measured process, including the relay."""
ROUND_SEC_MAX: Final = 120.0
WARM_UP_SHARE: Final = 0.1
DECISIONS: Final = "job.decisions"
_TIMEOUT_SEC: Final = 10.0
_POLL_SEC: Final = 0.05
_TRANSACTION_MS_MAX: Final = 60_000
"""The embedded broker's own limit."""


class BenchCluster:
    """An embedded broker in a folder of its own; close it."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._broker: EmbeddedBroker | None = None
        self.codec = Codec(get_registry(""))

    def create_tenant(
        self,
        name: str,
        interval_ms: int = INTERVAL_MS,
        rules: int = 0,
        change: Callable[[Path], None] | None = None,
        **overrides: Any,
    ) -> Settings:
        """Create a tenant whose active policy has ``rules`` more rules, and whose processes commit at this interval.

        ``change`` alters the policy's folder; ``overrides`` overrides the benchmarks' default settings.
        """
        policy = self._folder / (f"policy-{rules}" if change is None else f"policy-{name}")
        write_policy(get_built_in_folder(), policy, rules)
        if change is not None:
            change(policy)
        values: dict[str, Any] = {
            "tenant": name,
            "run_dir": self._folder / "run",
            "partitions": PARTITIONS,
            "commit_interval_ms": interval_ms,
            "control_age_ms_max": 2_000,
            "intents_per_min_max": NO_LIMIT,
            "in_flight_max": NO_LIMIT,
            "sealing": "none",  # `jobs` measures the default setup
            **overrides,
        }
        if self._broker is not None:
            values["bootstrap"] = self._broker.bootstrap
        prepared = prepare(Settings(**values), policy)
        self._broker = self._broker or prepared.broker
        return prepared.settings

    def make_signer(self, settings: Settings) -> IntentSigner:
        """Return a signer for the tenant's intents."""
        return IntentSigner(self.codec, settings.tenant, load_master(settings))

    def close(self) -> None:
        """Stop the broker."""
        if self._broker is not None:
            self._broker.stop()


def now_ms() -> int:
    """Wall time."""
    return time.time_ns() // 1_000_000


@contextmanager
def running(
    settings: Settings,
    name: str,
    processes: int = 1,
    outs: Iterable[tuple[str, int, int]] = (),
) -> Iterator[Supervisor]:
    """Run processes under the supervisor during the block, once ready: a real processor, or one of `process.py`."""
    module = "sluicegate.cli.main" if name in (*PROCESSORS, WEB) else "tests.bench.process"
    supervisor = Supervisor(
        settings,
        (name,),
        instances={name: processes},
        environment={
            "BENCH_OUTS": msgspec.json.encode(list(outs)).decode(),
        },
        module=module,
    )
    with supervisor:
        supervisor.start()
        supervisor.wait_ready()
        yield supervisor


def read_cpu_sec(supervisor: Supervisor) -> list[float]:
    """Seconds of CPU time that each of its processes has taken so far, user and system."""
    times = [psutil.Process(pid).cpu_times() for pid in supervisor.pids().values()]
    return [float(usage.user + usage.system) for usage in times]


class UncommittedBatch:
    """Intents in an open transaction. ``commit`` makes them visible; ``ends`` has the end offset of each partition."""

    def __init__(self, settings: Settings, messages: Iterable[Message]) -> None:
        self._producer = Producer(
            {
                **build_kafka_config(settings, ADMIN),
                "transactional.id": f"bench.{settings.tenant}",
                "transaction.timeout.ms": _TRANSACTION_MS_MAX,
                "partitioner": "murmur2_random",
                "queue.buffering.max.messages": 500_000,
                "linger.ms": 20,
            },
            logger=LOGGER,
        )
        self._producer.init_transactions(_TIMEOUT_SEC)
        self._producer.begin_transaction()
        self.ends: dict[int, int] = {}
        for message in messages:
            topic, headers = to_kafka_name(settings.tenant, message.topic), list(message.headers)
            self._producer.produce(topic, message.value, message.key, headers=headers, on_delivery=self._on_delivery)
            self._producer.poll(0)
        self._producer.flush(ROUND_SEC_MAX)

    def _on_delivery(self, error: KafkaError | None, message: KafkaMessage) -> None:
        if error is None:
            self.ends[message.partition() or 0] = (message.offset() or 0) + 1

    def commit(self) -> None:
        """Commit."""
        self._producer.commit_transaction(_TIMEOUT_SEC)


class TopicWatcher:
    """An admin consumer that reads end offsets, a group's committed offsets, and what was written."""

    def __init__(self, settings: Settings, group: str) -> None:
        self._settings = settings
        self._consumer = Consumer(
            {
                **build_kafka_config(settings, ADMIN),
                "group.id": to_kafka_name(settings.tenant, group),
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "isolation.level": "read_committed",
            },
            logger=LOGGER,
        )

    def close(self) -> None:
        """Close the consumer."""
        self._consumer.close()

    def fetch_end_offsets(self, topic: str) -> dict[int, int]:
        """Where each partition ends for readers of committed records."""
        name = to_kafka_name(self._settings.tenant, topic)
        partitions = [TopicPartition(name, partition) for partition in range(PARTITIONS)]
        return {
            topic_partition.partition: int(
                self._consumer.get_watermark_offsets(topic_partition, timeout=_TIMEOUT_SEC, cached=False)[1]
            )
            for topic_partition in partitions
        }

    def wait(self, topic: str, ends: Mapping[int, int]) -> None:
        """Wait until the group has committed all records below these end offsets."""
        partitions = [TopicPartition(to_kafka_name(self._settings.tenant, topic), partition) for partition in ends]
        deadline = time.monotonic() + ROUND_SEC_MAX
        while any(
            committed.offset < ends[committed.partition]
            for committed in self._consumer.committed(partitions, _TIMEOUT_SEC)
        ):
            if time.monotonic() > deadline:
                raise Unavailable(f"not done after {ROUND_SEC_MAX:g} s; measure fewer, or on a quieter machine")
            time.sleep(_POLL_SEC)

    def read_append_times(self, topic: str, starts: Mapping[int, int], expected: int) -> list[int]:
        """Append times (ms) of what steps wrote from these offsets on, sorted; acknowledgements are left out.

        The group's offsets are visible before the commit marker is in every partition, so it reads until all is there,
        and on to the end, where a duplicate would show.
        """
        name = to_kafka_name(self._settings.tenant, topic)
        self._consumer.assign([TopicPartition(name, partition, start) for partition, start in starts.items()])
        unfinished, times_ms = set(starts), list[int]()
        deadline = time.monotonic() + _TIMEOUT_SEC
        while (unfinished or len(times_ms) < expected) and time.monotonic() < deadline:
            for message in self._consumer.consume(2_000, 0.2):
                if message.error() is not None:
                    unfinished.discard(message.partition() or 0)
                elif not (message.key() or b"").startswith(b"gate/"):
                    unfinished.add(message.partition() or 0)
                    times_ms.append(message.timestamp()[1])
        self._consumer.unassign()
        return sorted(times_ms)


def compute_rate(appended: list[int], expected: int) -> float:
    """Outputs a second after the warm-up. Raises InvariantBroken when an output is missing or duplicated."""
    if len(appended) != expected:
        raise InvariantBroken(f"{len(appended)} outputs where {expected} were due; nothing is measured of that")
    first = int(expected * WARM_UP_SHARE)
    return (expected - first) * 1000 / max(appended[-1] - appended[first], 1)
