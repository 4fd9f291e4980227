"""Events a second from the log into the embedded ClickHouse, against a consumer that reads the same and drops it.

The log is that of real jobs in the default setup, with encrypted payloads. Its records are repeated to make a backlog.
"""

from __future__ import annotations

import gc
import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from itertools import cycle, islice
from pathlib import Path
from typing import Any, Final

from confluent_kafka import Consumer, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from sluicegate.clients.agent import Agent
from sluicegate.infra.supervisor import Supervisor
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.topics import get_topic_spec, to_logical_name
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.settings import Settings
from tests.bench.bench_cluster import BenchCluster, running
from tests.bench.figures import BenchResults, build_figure
from tests.bench.workload import TOPIC, list_agent_ids

PROJECT_SEC_MAX: Final = 120.0
JOBS_MAX: Final = 100
_POLL_SEC: Final = 0.02


def measure(cluster: BenchCluster, bench_results: BenchResults, *, rounds: int, count: int) -> None:
    """A log of about ``count`` events, projected again in every round into an empty store by a fresh process."""
    settings = cluster.create_tenant("projection", sealing=Settings.model_fields["sealing"].default)
    _run_jobs(settings, min(count // 50, JOBS_MAX))
    _repeat_jobs(settings, count)
    project_rates, read_rates = [], []
    for _ in range(rounds):
        plain = read_all(settings)
        read_rates.append(plain["events"] / plain["sec"])
        with tempfile.TemporaryDirectory(prefix="store-", dir=settings.run_dir) as store:
            arguments = {"settings": settings.model_dump(mode="json"), "store": store, "events": plain["events"]}
            process = subprocess.run(
                [sys.executable, "-m", "tests.bench.projection"],
                input=json.dumps(arguments),
                capture_output=True,
                text=True,
                check=False,
                timeout=2 * PROJECT_SEC_MAX,
            )
        if process.returncode != 0:
            raise Unavailable(f"the projector did not finish: {process.stderr[-1000:]}")
        result = json.loads(process.stdout.splitlines()[-1])
        project_rates.append(result["events"] / result["sec"])
    against = "a plain consumer that reads the same records and drops them"
    bench_results.figures.append(
        build_figure("projection into embedded ClickHouse", "events/s", project_rates, against, read_rates)
    )


def _run_jobs(settings: Settings, count: int) -> None:
    """Run ``count`` jobs to their reviewed results."""
    with Supervisor(settings, ("keys", "gate", "outputs")) as supervisor:
        supervisor.start()
        supervisor.wait_ready()
        with running(settings, "worker"), Agent(settings, list_agent_ids()[0]) as agent:
            for number in range(count):
                agent.submit(TOPIC, {"customer": f"c-{number:07d}"}, confidence=0.9).result()


def _repeat_jobs(settings: Settings, count: int) -> None:
    """Append ``count`` copies of the jobs' records. Running that many jobs would take minutes."""
    records = [
        record
        for record in _read_records(settings)
        if to_logical_name(settings.tenant, record.topic() or "").startswith("job.")
    ]
    producer = Producer({**build_kafka_config(settings, ADMIN), "queue.buffering.max.messages": count}, logger=LOGGER)
    for record in islice(cycle(records), count):
        producer.produce(record.topic() or "", record.value(), record.key(), headers=record.headers())
    if producer.flush(PROJECT_SEC_MAX):
        raise Unavailable(f"the backlog was not written in {PROJECT_SEC_MAX:g} s; measure fewer events")


def read_all(settings: Settings) -> dict[str, float]:
    """How many records the tenant's log holds, and how long a plain consumer takes to connect and read them."""
    began = time.perf_counter()
    times = [time.perf_counter() for _ in _read_records(settings)]
    return {"events": len(times), "sec": times[-1] - began}


def _read_records(settings: Settings) -> Iterator[Message]:
    """All committed records of the tenant's log."""
    connection = build_kafka_config(settings, ADMIN)
    consumer = Consumer(
        {
            **connection,
            "group.id": "bench-plain",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "isolation.level": "read_committed",
        },
        logger=LOGGER,
    )
    partitions = [
        TopicPartition(name, partition, 0)
        for name, topic in AdminClient(connection, logger=LOGGER).list_topics(timeout=10).topics.items()
        if _is_tenant_topic(settings, name)
        for partition in topic.partitions
    ]
    with closing(consumer):
        consumer.assign(partitions)
        left, deadline = len(partitions), time.monotonic() + PROJECT_SEC_MAX
        while left:
            if time.monotonic() > deadline:
                raise Unavailable(f"the log was not read in {PROJECT_SEC_MAX:g} s; measure fewer events")
            for message in consumer.consume(2_000, 0.05):
                if message.error() is None:
                    yield message
                else:
                    left -= 1


def _is_tenant_topic(settings: Settings, name: str) -> bool:
    try:
        get_topic_spec(to_logical_name(settings.tenant, name))
    except (ValueError, KeyError):
        return False
    return True


def project(settings: Settings, store: Path, events: int) -> dict[str, float]:
    """Project the log into an empty store; timed from the projector's start to the last written event."""
    from sluicegate.processors.clickhouse.embedded import run_embedded
    from sluicegate.processors.clickhouse.store import get_database_name

    with run_embedded(store / "data", get_database_name(settings.tenant)) as dsn:
        return _time_projector(settings, dsn, events)


def _time_projector(settings: Settings, dsn: str, events: int) -> dict[str, float]:
    from sluicegate.processors.clickhouse.ddl import build_ddl
    from sluicegate.processors.clickhouse.projector import Projector
    from sluicegate.processors.clickhouse.store import AuditStore, get_database_name
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import get_registry

    gc.freeze()  # as `sluicegate up` does after its imports
    database = get_database_name(settings.tenant)
    audit_store = AuditStore(dsn, database)
    audit_store.prepare(build_ddl(database))
    projector = Projector(
        build_kafka_config(settings, "projector"), settings.tenant, audit_store, Codec(get_registry(""))
    )
    stop = threading.Event()
    thread = threading.Thread(target=projector.run, args=(stop,))
    began = time.perf_counter()
    thread.start()
    while projector.status().events < events and thread.is_alive():
        if time.perf_counter() - began > PROJECT_SEC_MAX:
            break
        time.sleep(_POLL_SEC)
    result = {"events": projector.status().events, "sec": time.perf_counter() - began}
    stop.set()
    thread.join()
    audit_store.close()
    if result["events"] != events:
        raise Unavailable(f"{result['events']} of {events} events were projected in {result['sec']:.0f} s")
    return result


if __name__ == "__main__":
    asked: dict[str, Any] = json.load(sys.stdin)
    print(json.dumps(project(Settings(**asked["settings"]), Path(asked["store"]), asked["events"])))
