"""Show on two cores that more instances share the work, by counts and by the CPU time spent on other instances' jobs.

A tenant runs on 1, 2 and 4 simulated hosts. Each host has its own run folder and one instance of every service that can
be repeated. The key service uses PostgreSQL, and the projectors use a ClickHouse server. Every job is submitted to the
agent API that owns its agent, is encrypted, and is run by a worker.

The load is the same per host, so what one instance reads, stores and asks for should not grow with their number.

The load comes in one round for each partition, and only that partition's agents submit jobs in it. An instance's CPU
time is *own jobs * a + all jobs * b*. In the round of a partition that it does not own, an instance has no own jobs, so
that round shows `b` directly. A fit across runs could not, because `a` depends on how many jobs share a transaction.
"""

from __future__ import annotations

import hashlib
import json
import os
import secrets
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import httpx2
import psutil
from prometheus_client.parser import text_string_to_metric_families

from sluicegate.clients.operator import Operator
from sluicegate.processors.clickhouse.server_plan import plan_server
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.group import Directory
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.process.ports import find_free_port
from sluicegate.streams.settings import Settings, settings_to_env
from tests.bench.bench_cluster import BenchCluster
from tests.bench.checkout import ROOT
from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.bench.workload import PARTITIONS, list_agent_ids
from tests.support.crashes.crash_world import Process
from tests.support.servers.clickhouse_server import PASSWORD, running_server
from tests.support.servers.postgres import Postgres
from tests.support.waiting import until

HOSTS: Final = (1, 2, 4)
BY_AGENT: Final = ("gate", "outputs", "timers", "api", "projector")
"""The services whose instances each own some of the agents."""
SINGLE: Final = ("desk", "workflows", "oversight", "web")
"""The services that run only on the first host."""
WORKER: Final = "worker"
GROWTH_AIM: Final = 1.1
SHARED_COST_AIM: Final = 1 / 25
"""The most that one process should spend on every job of the tenant, relative to the gate's cost of an own job."""
CALLERS: Final = 24
ATTEMPTS_MAX: Final = 5
START_SEC_MAX: Final = 600.0
SETTLE_SEC: Final = 7.0
"""How long a round continues after its last job. The projector extends the tree every five seconds."""
COUNTS: Final = {
    "gate: records processed": ("gate", "processed_count"),
    "outputs: records processed": ("outputs", "processed_count"),
    "agent API: records read": ("api", "index_records_read_total"),
    "agent API: bytes stored": ("api", "index_bytes"),
    "projector: records read": ("projector", "records_read_total"),
    "projector: bytes stored": ("projector", "stored_bytes"),
    "key service: requests": ("keys", "key_requests_total"),
}
"""For each count, the service and its metric."""
Instance = tuple[str, int]
"""A service's name, and the number of its host."""


class Run(NamedTuple):
    """The results for one number of hosts.

    Attributes:
        counts: For each of `COUNTS`, how much it grew in each instance.
        cpu_ms: For each instance, its CPU time per job of the tenant in each round, without its idle cost.
    """

    counts: dict[str, list[float]]
    cpu_ms: dict[Instance, list[float]]


class Hosts:
    """The processes of a tenant on several simulated hosts. They end when ``stack`` closes."""

    def __init__(self, settings: Settings, count: int, folder: Path, stack: ExitStack) -> None:
        self._settings, self._count = settings, count
        self._processes: dict[Instance, Process] = {}
        self._ready_paths: dict[Instance, Path] = {}
        self._pids: dict[Instance, int] = {}
        for host in range(count):
            run_dir = folder / f"host-{host}"
            shutil.copytree(settings.run_dir / "keys", run_dir / "keys")
            own = settings.model_copy(update={"run_dir": run_dir, "audit_host": "127.0.0.1"})
            for name in ("keys", *BY_AGENT, *(SINGLE if host == 0 else ())):
                process = Process(own.model_copy(update={"metrics_port": find_free_port()}), name, str(host))
                process.start()
                stack.callback(process.end)
                assert process.process is not None
                self._processes[name, host], self._pids[name, host] = process, process.process.pid
                self._ready_paths[name, host] = get_ready_path(run_dir, name, str(host))
            command = [sys.executable, "-P", str(ROOT / "tests/bench/user.py"), WORKER, str(host)]
            environment = {**os.environ, **settings_to_env(own)}
            worker = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
            stack.enter_context(worker)  # it ends when its input is closed
            self._pids[WORKER, host] = worker.pid

    def await_shares(self) -> dict[int, str]:
        """Wait until all instances have equal shares, and return the URL of each partition's agent API."""
        settings, share = self._settings, PARTITIONS // self._count
        directory = Directory(
            build_kafka_config(settings, "api"), to_kafka_name(settings.tenant, "api.local"), user="api"
        )

        def list_unsettled() -> list[Instance]:
            for process in self._processes.values():
                process.poll_health()
            return [instance for instance in self._processes if not is_settled(instance)]

        def is_settled(instance: Instance) -> bool:
            health = self._processes[instance].health
            if not health.get("ready"):
                return False
            if instance[0] in ("gate", "outputs"):
                return len({place.rpartition("/")[2] for place in health["lag_records"]}) == share
            metrics = {"projector": ("owned_partitions", "copied_partitions"), "api": ("indexed_partitions/owned",)}
            return all(self.read_metrics(instance)[metric] == share for metric in metrics.get(instance[0], ()))

        until(lambda: not list_unsettled(), lambda: f"not settled: {list_unsettled()}", START_SEC_MAX)
        return directory.fetch_addresses()

    def read_metrics(self, instance: Instance) -> Counter[str]:
        """Return an instance's metrics without their prefix, each summed over its labels, and by its label `copy`."""
        port = json.loads(self._ready_paths[instance].read_bytes())["health_port"]
        values: Counter[str] = Counter()
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as answer:
            for family in text_string_to_metric_families(answer.read().decode()):
                for sample in family.samples:
                    name = sample.name.removeprefix("sluicegate_")
                    if abs(sample.value) < 2**63:
                        values[name] += round(sample.value)
                        values[f"{name}/{sample.labels.get('copy')}"] += round(sample.value)
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=30) as answer:
            values["processed_count"] = json.load(answer).get("processed_count", 0)
        return values

    def read_counts(self) -> dict[str, list[float]]:
        """Return each of `COUNTS` for each host."""
        return {
            title: [self.read_metrics((service, host))[metric] for host in range(self._count)]
            for title, (service, metric) in COUNTS.items()
        }

    def time_cpu(self, work: Callable[[], object]) -> tuple[dict[Instance, float], float]:
        """Return the CPU seconds that each instance used during ``work`` and `SETTLE_SEC` more, and the duration."""
        before, began = self._read_cpu_sec(), time.monotonic()
        work()
        time.sleep(SETTLE_SEC)
        return {name: sec - before[name] for name, sec in self._read_cpu_sec().items()}, time.monotonic() - began

    def _read_cpu_sec(self) -> dict[Instance, float]:
        used = {}
        for instance, pid in self._pids.items():
            root = psutil.Process(pid)
            used[instance] = sum(sum(process.cpu_times()[:4]) for process in (root, *root.children(recursive=True)))
        return used


def _create_tokens(settings: Settings) -> dict[int, str]:
    """Give one agent of each partition a token, and return the tokens by partition."""
    agents = {choose_partition(agent.encode(), PARTITIONS): agent for agent in list_agent_ids()}
    tokens = {partition: secrets.token_hex(16) for partition in agents}
    with Operator(settings) as operator:
        for partition, agent in agents.items():
            operator.set_token(agent, hashlib.sha256(tokens[partition].encode()).hexdigest())
    return tokens


def _submit(url: str, token: str, count: int) -> None:
    """Run jobs through one agent API, and wait for their results. Raises InvariantBroken if one does not succeed."""

    def call(number: int) -> None:
        body = {"topic": "job.report.read", "payload": {"report": f"r-{number:07d}"}, "job_id": secrets.token_hex(16)}
        for _ in range(ATTEMPTS_MAX):  # the documentation of the agent API tells a client to repeat its request
            answer = http.post("/v1/jobs", json={**body, "wait_sec": 55}).json()
            if answer.get("state") == "succeeded":
                return
            print(f"scale: repeating a request after this answer: {answer}", file=sys.stderr)
        raise InvariantBroken(f"a job did not succeed, so nothing is measured: {answer}")

    headers = {"Authorization": f"Bearer {token}"}
    with httpx2.Client(base_url=url, headers=headers, timeout=90) as http, ThreadPoolExecutor(CALLERS) as callers:
        list(callers.map(call, range(count)))


def run_hosts(cluster: BenchCluster, count: int, jobs_per_host: int, *, keeps_copies: bool) -> Run:
    """Start a new tenant on ``count`` hosts, and measure one round for each partition.

    With ``keeps_copies``, which is the default of a tenant, there are standby copies and the web UI indexes jobs.
    """
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-bench-")))
        postgres = stack.enter_context(Postgres(folder / "postgres"))
        created = cluster.create_tenant(
            f"hosts{count}{'copies' if keeps_copies else ''}",
            sealing="AES-256-GCM",
            standby_state=keeps_copies,
            web_indexes_jobs=keeps_copies,
            archive_dir=folder / "archive",
            clickhouse_dsn=f"http://sluicegate:{PASSWORD}@host",
        )
        dsn = stack.enter_context(running_server(folder / "clickhouse", "\n".join(plan_server(created, ""))))
        servers = {"clickhouse_dsn": dsn.format("sluicegate"), "keys_dsn": postgres.dsn, "bootstrap": created.servers}
        settings = created.model_copy(update={**servers, "logins_file": created.logins_path})
        tokens = _create_tokens(settings)
        hosts = Hosts(settings, count, folder, stack)
        urls = hosts.await_shares()
        for partition, token in tokens.items():  # the first jobs pay for imports, keys and connections
            _submit(urls[partition], token, CALLERS)
        time.sleep(SETTLE_SEC)
        idle_used, idle_sec = hosts.time_cpu(lambda: time.sleep(SETTLE_SEC))
        before, jobs = hosts.read_counts(), jobs_per_host * count // PARTITIONS
        cpu_ms: dict[Instance, list[float]] = {instance: [] for instance in idle_used}
        for partition, token in tokens.items():
            used, sec = hosts.time_cpu(partial(_submit, urls[partition], token, jobs))
            for instance, rounds in cpu_ms.items():
                rounds.append((used[instance] - idle_used[instance] * sec / idle_sec) / jobs * 1_000)
        growth = {
            title: [now - then for now, then in zip(values, before[title], strict=True)]
            for title, values in hosts.read_counts().items()
        }
    return Run(growth, cpu_ms)


def split_cost(rounds_ms: Sequence[float], hosts: int) -> tuple[float, float]:
    """Return `a` and `b` from an instance's cost per job in each round. Its own rounds are the most expensive ones.

    >>> split_cost([0.1, 3.1, 0.1, 0.1], hosts=4)
    (3.0, 0.1)
    """
    ordered, foreign = sorted(rounds_ms), len(rounds_ms) - len(rounds_ms) // hosts
    shared_ms = statistics.median(ordered[:foreign])
    return statistics.median(ordered[foreign:]) - shared_ms, shared_ms


def describe_costs(run: Run, hosts: int) -> list[str]:
    """Return a line for each service with its `a`, and with the `b` of its most loaded instance."""
    costs: dict[str, tuple[float, float | None]] = {}
    for service in (*BY_AGENT, *SINGLE, "keys", WORKER):
        instances = [rounds for (name, _), rounds in run.cpu_ms.items() if name == service]
        if service in BY_AGENT:
            own, shared = zip(*[split_cost(rounds, hosts) for rounds in instances], strict=True)
            costs[service] = statistics.median(own), max(shared)
        elif service in SINGLE:
            costs[service] = 0.0, statistics.median(instances[0])
        else:  # These take any job, so no round shows `b`. They follow no topic that has every job of the tenant.
            costs[service] = sum(map(statistics.median, instances)), None
    gate_ms = costs["gate"][0]
    lines = []
    for service, (own_ms, shared_ms) in costs.items():
        line = f"{service}: a = {own_ms:.2f} ms"
        if shared_ms is not None:
            line += f", b = {shared_ms:.3f} ms, or {shared_ms / gate_ms:.3f} of the gate's a (aim {SHARED_COST_AIM:g})"
        lines.append(line)
    return lines


def measure(cluster: BenchCluster, bench_results: BenchResults, *, jobs_per_host: int) -> None:
    """Measure each number of `HOSTS` without standby copies and the web UI's index, and then two hosts with them."""
    runs = {count: run_hosts(cluster, count, jobs_per_host, keeps_copies=False) for count in HOSTS}
    for title in COUNTS:
        alone = runs[1].counts[title]
        for count in HOSTS[1:]:
            values, unit = runs[count].counts[title], f"for {jobs_per_host} jobs per instance"
            name = f"{title}, in each of {count} instances"
            bench_results.figures.append(build_figure(name, unit, values, "one instance", alone * count, GROWTH_AIM))
    most = HOSTS[-1]
    with_copies = run_hosts(cluster, 2, jobs_per_host, keeps_copies=True)
    bench_results.texts += [
        TextBlock(
            f"CPU time per job on {most} hosts, as own jobs * a + all jobs * b", describe_costs(runs[most], most)
        ),
        TextBlock(
            "the same on 2 hosts, with standby copies and the web UI's index of jobs", describe_costs(with_copies, 2)
        ),
    ]
