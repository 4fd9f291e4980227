"""`sluicegate verify` on a sealed log in Kafka: events a second on one core and on two, and memory at two sizes.

The real gate and output review write the log. The records of agents and worker are made by the clients' own code, but
no handler runs, which would take most of the time. One agent owns half of the jobs. ClickHouse is not compared.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Final, TypeVar

import msgspec
import psutil

from sluicegate.clients.jobs.intents import build_intent
from sluicegate.grants.outcomes import Finished
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.schemas.events import Grant, Result
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.topics import DEFAULT_POOL, to_kafka_name
from sluicegate.streams.kafka.client import Tail, build_signed_headers
from sluicegate.streams.keys.client import create_key_client
from sluicegate.streams.keys.folder import load_master, load_pool_signer
from sluicegate.streams.keys.identity import HmacKey, derive_agent_secret
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.streams.keys.request import KeyResponse
from sluicegate.streams.keys.seeds import create_auditor_keyring
from sluicegate.streams.settings import Settings, settings_to_env
from tests.bench.bench_cluster import ROUND_SEC_MAX, BenchCluster, UncommittedBatch, now_ms, running
from tests.bench.figures import BenchResults, build_figure
from tests.bench.workload import INTENTS, TOPIC, Message, list_agent_ids

E = TypeVar("E")
GROWTH: Final = 4
"""How many times longer the long log is than the short one."""
BATCH_JOBS: Final = 2_000
"""Jobs that are open at the same time: few enough that every grant is started in time."""
_POLL_SEC: Final = 0.1


class VerifyRun(msgspec.Struct, frozen=True):
    """One run of the command, from its start to its end. Memory and CPU time are of all its processes."""

    events: int
    sec: float
    cpu_sec: float
    peak_mb: float


def measure(cluster: BenchCluster, bench_results: BenchResults, *, count: int) -> None:
    """Verify a short log, let it grow to ``count`` jobs, and verify it on one core and on two."""
    settings = cluster.create_tenant("verify", Settings.model_fields["commit_interval_ms"].default, sealing=AES_256_GCM)
    with running(settings, "keys"):
        grow_log(cluster.codec, settings, range(count // GROWTH))
        short = run_verify(settings, cores=2)
        grow_log(cluster.codec, settings, range(count // GROWTH, count))
        verify_run, two = run_verify(settings, cores=1), run_verify(settings, cores=2)
    name = f"verify, {two.events:,} events, two cores"
    bench_results.figures += [
        build_figure(name, "events/s", [two.events / two.sec], "one core", [verify_run.events / verify_run.sec]),
        build_figure(
            f"{name}: by processor time",
            "events/s a core",
            [two.events / two.cpu_sec],
            "one core",
            [verify_run.events / verify_run.cpu_sec],
        ),
        build_figure(f"{name}: peak memory", "MB", [two.peak_mb], f"{short.events:,} events", [short.peak_mb], aim=1),
    ]


def run_verify(settings: Settings, *, cores: int) -> VerifyRun:
    """Run the command on ``cores`` cores. Raises InvariantBroken unless the log is clean, Unavailable if it hangs."""
    command = [sys.executable, "-m", "sluicegate.cli.main", "verify", "--no-clickhouse", "--json"]
    environment = {**os.environ, **settings_to_env(settings)}
    began, used, peak_bytes = time.monotonic(), sum(os.times()[2:4]), 0
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as process:
        os.sched_setaffinity(process.pid, sorted(os.sched_getaffinity(0))[:cores])
        while process.returncode is None:
            if time.monotonic() - began > ROUND_SEC_MAX:
                process.kill()
                raise Unavailable(f"`verify` is not done after {ROUND_SEC_MAX:g} s; measure on a quieter machine")
            with contextlib.suppress(psutil.NoSuchProcess, psutil.AccessDenied):  # one of them has just ended
                root = psutil.Process(process.pid)
                # What forked processes share with their parent counts once.
                forked = sum(child.memory_full_info().uss for child in root.children())
                peak_bytes = max(peak_bytes, root.memory_info().rss + forked)
            with contextlib.suppress(subprocess.TimeoutExpired):
                stdout = process.communicate(timeout=_POLL_SEC)[0]
    if process.returncode:
        raise InvariantBroken(f"`verify` did not find the log clean, so nothing is measured: {stdout[:1000]!r}")
    return VerifyRun(
        json.loads(stdout)["records"], time.monotonic() - began, sum(os.times()[2:4]) - used, peak_bytes / 1e6
    )


def grow_log(codec: Codec, settings: Settings, numbers: range) -> None:
    """Add the jobs with these numbers to the log, each from its intent to its result."""
    worker = WorkerEvents(codec, "bench", create_auditor_keyring(settings), settings.tenant)
    worker.set_signer(load_pool_signer(settings, DEFAULT_POOL), now_ms)
    tail = Tail(settings, AUDITOR_LOGIN, (f"job.grants.{DEFAULT_POOL}", "job.results"), start="end")
    with contextlib.closing(tail), running(settings, "gate"), running(settings, "outputs"):
        for first in range(0, len(numbers), BATCH_JOBS):
            batch = numbers[first : first + BATCH_JOBS]
            UncommittedBatch(settings, _build_intents(codec, settings, batch)).commit()
            grants = _wait_for_events(codec, tail, Grant, len(batch))
            finished = [Finished(grant=grant, succeeded=True, content=b'{"ok":true}') for grant in grants]
            starts = (worker.build_started(grant, ()) for grant in grants)
            for outs in (starts, (out for attempt in finished for out in worker.build_output(attempt, ()))):
                UncommittedBatch(
                    settings, (Message(out.key, out.value, out.headers, out.topic) for out in outs)
                ).commit()
            _wait_for_events(codec, tail, Result, len(batch))


def _build_intents(codec: Codec, settings: Settings, numbers: range) -> Iterator[Message]:
    names, master, keys = list_agent_ids(), load_master(settings), create_auditor_keyring(settings)
    for name in names:  # only the agent itself may have its keys made
        client = create_key_client(settings, HmacKey(f"agent/{name}", derive_agent_secret(master, name)))
        client.request(KeyResponse, key_id=job_key(settings.tenant, name, now_ms(), "").text, create=True)
    for number in numbers:
        name, job_id = names[0 if number % 2 else number // 2 % len(names)], f"verify-{number:07d}"
        signer, payload = HmacKey(f"agent/{name}", derive_agent_secret(master, name)), {"customer": f"c-{number:07d}"}
        intent = build_intent(
            signer,
            settings.tenant,
            name,
            "1",
            TOPIC,
            payload,
            payload_bytes_max=settings.payload_bytes_max,
            job_id=job_id,
            keys=keys,
            now_ms=now_ms(),
            confidence=0.9,
        )
        key, value, kafka = name.encode(), codec.encode(intent), to_kafka_name(settings.tenant, INTENTS)
        yield Message(key, value, build_signed_headers(signer, kafka, intent, job_id, now_ms(), key, value))


def _wait_for_events(codec: Codec, tail: Tail, cls: type[E], count: int) -> list[E]:
    """The next events of a class. Raises Unavailable if they do not come."""
    events: list[E] = []
    deadline = time.monotonic() + ROUND_SEC_MAX
    while len(events) < count:
        if time.monotonic() > deadline:
            raise Unavailable(f"{len(events)} of {count} `{cls.__name__}` came in time; measure on a quieter machine")
        events += [event for record in tail.poll(_POLL_SEC) if isinstance(event := codec.decode(record.value), cls)]
    return events
