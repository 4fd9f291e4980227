"""Show on two cores that more instances share the work, by counts and by the CPU time spent on other instances' jobs.

A tenant runs on 1, 2 and 4 simulated hosts. Each host has its own run folder and one instance of every service that can
be repeated. The key service uses PostgreSQL, and the projectors use a ClickHouse server. Every job is submitted to the
agent API that owns its agent, is encrypted, and is run by a worker.

**Counts.** Each host has one caller, which submits the same number of jobs. What one instance reads, stores and asks
for should then not grow with the number of hosts. What an idle instance does in the same time is subtracted, because
more hosts take longer on the same two cores.

**CPU time.** An instance's CPU time is *own jobs * a + all jobs * b*. The load comes in one round for each partition,
and only that partition's agents submit jobs in it. In the round of a partition that it does not own, an instance has no
own jobs, so that round shows `b` directly. A fit across runs could not, because `a` depends on how many jobs share a
transaction.

The projectors are measured afterwards, because real jobs never stay in one partition for them: a grant's partition
follows from the job's id. In each of their rounds, one partition gets a copy of the records of all earlier jobs.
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
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import httpx2
import psutil
from prometheus_client.parser import text_string_to_metric_families

from sluicegate.clients.operator import Operator
from sluicegate.processors.clickhouse.server_plan import plan_server
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.kafka.group import Directory
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.log.reading import list_log_topics, read_log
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
PROJECTOR: Final = "projector"
BY_AGENT: Final = ("gate", "outputs", "timers", "api", PROJECTOR)
"""The services whose instances each own some of the agents."""
SINGLE: Final = ("desk", "workflows", "oversight", "web")
"""The services that run only on the first host."""
WORKER: Final = "worker"
SERVICES: Final = (*BY_AGENT, *SINGLE, "keys", WORKER)
GROWTH_AIM: Final = 1.1
SHARED_COST_AIM: Final = 1 / 25
"""The most that one process should spend on every job of the tenant, relative to the gate's cost of an own job."""
CALLERS: Final = 24
ATTEMPTS_MAX: Final = 5
START_SEC_MAX: Final = 600.0
SETTLE_SEC: Final = 7.0
"""How long a round continues after its last job. The projector extends the tree every five seconds."""
IDLE_SEC: Final = 20.0
"""How long idle instances are observed. This is a multiple of the tree's period and of the four seconds between two
health checks of the key service, so the idle rate does not depend on when the observation begins."""
ASK_EVERY_SEC: Final = 5.0
"""How often projectors are asked for their progress. Each answer costs them CPU time, which counts as `b`."""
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
Rounds = dict[Instance, list[float]]
"""For each instance, its milliseconds of CPU time per job of the tenant in each round, without its idle cost."""


class Hosts:
    """The ``services`` of a tenant on several simulated hosts. They end when ``stack`` closes."""

    def __init__(self, settings: Settings, count: int, services: Sequence[str], folder: Path, stack: ExitStack) -> None:
        self._settings, self._count = settings, count
        self._processes: dict[Instance, Process] = {}
        self._ready_paths: dict[Instance, Path] = {}
        self._pids: dict[Instance, int] = {}
        for host in range(count):
            run_dir = folder / f"host-{host}"
            shutil.copytree(settings.run_dir / "keys", run_dir / "keys", dirs_exist_ok=True)
            own = settings.model_copy(update={"run_dir": run_dir, "audit_host": "127.0.0.1"})
            for name in services:
                if name == WORKER:
                    self._start_worker(own, host, stack)
                elif host == 0 or name not in SINGLE:
                    self._start_service(own, name, host, stack)

    def _start_service(self, settings: Settings, name: str, host: int, stack: ExitStack) -> None:
        process = Process(settings.model_copy(update={"metrics_port": find_free_port()}), name, str(host))
        process.start()
        stack.callback(_end_service, process)
        assert process.process is not None
        self._processes[name, host], self._pids[name, host] = process, process.process.pid
        self._ready_paths[name, host] = get_ready_path(settings.run_dir, name, str(host))

    def _start_worker(self, settings: Settings, host: int, stack: ExitStack) -> None:
        command = [sys.executable, "-P", str(ROOT / "tests/bench/user.py"), WORKER, str(host)]
        environment = {**os.environ, **settings_to_env(settings)}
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
        if (WORKER, 0) in self._pids:
            self._await_workers(share)
        return directory.fetch_addresses()

    def _await_workers(self, share: int) -> None:
        """Wait until each worker has ``share`` partitions. A worker without any asks its key service for nothing."""
        settings, user = self._settings, "worker.default"
        workers = Directory(build_kafka_config(settings, user), to_kafka_name(settings.tenant, user), user=user)
        until(
            lambda: [len(member.partitions) for member in workers.fetch_members()] == [share] * self._count,
            lambda: f"the workers do not have equal shares: {workers.fetch_members()}",
            START_SEC_MAX,
        )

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
        try:
            health = urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=30)
        except urllib.error.HTTPError as not_ready:  # during a rebalance, the same document comes with status 503
            health = not_ready
        with health:
            values["processed_count"] = json.load(health).get("processed_count", 0)
        return values

    def read_counts(self) -> dict[Instance, float]:
        """Return each of `COUNTS` by its title and host."""
        return {
            (title, host): self.read_metrics((service, host))[metric]
            for title, (service, metric) in COUNTS.items()
            for host in range(self._count)
        }

    def count_leaves(self) -> int:
        """Return how many leaves the projectors have appended to the Merkle tree since they were started."""
        return sum(self.read_metrics((PROJECTOR, host))["tree_leaves_total"] for host in range(self._count))

    def await_projected(self, leaves_min: int) -> None:
        """Wait until the projectors have appended this many leaves, and ClickHouse has the whole log."""

        def has_caught_up() -> bool:
            time.sleep(ASK_EVERY_SEC)
            if self.count_leaves() < leaves_min:
                return False
            for process in self._processes.values():
                process.poll_health()
            return all(process.health.get("behind") == 0 for process in self._processes.values())

        until(has_caught_up, lambda: f"behind: {[one.health for one in self._processes.values()]}", START_SEC_MAX)

    def read_cpu_sec(self) -> dict[Instance, float]:
        """Return the CPU time that each instance has used, with its child processes."""
        used = {}
        for instance, pid in self._pids.items():
            root = psutil.Process(pid)
            used[instance] = sum(sum(process.cpu_times()[:4]) for process in (root, *root.children(recursive=True)))
        return used


def _end_service(process: Process) -> None:
    """Stop a service. If it has exited by itself, print the end of its log, which is about to be deleted."""
    if process.end() is None:
        print(f"scale: {process.label} has exited:\n{process.log.read_text()[-2_000:]}", file=sys.stderr)


def _create_tokens(settings: Settings) -> dict[int, str]:
    """Give one agent of each partition a token, and return the tokens by partition."""
    agents = {choose_partition(agent.encode(), PARTITIONS): agent for agent in list_agent_ids()}
    tokens = {partition: secrets.token_hex(16) for partition in agents}
    with Operator(settings) as operator:
        for partition, agent in agents.items():
            operator.set_token(agent, hashlib.sha256(tokens[partition].encode()).hexdigest())
    return tokens


def _submit(targets: Sequence[tuple[str, str]], count: int, callers: int) -> None:
    """Run jobs, and wait for their results. ``targets`` are the URLs of agent APIs and tokens, which are used in turn.

    Raises InvariantBroken if a job does not succeed.
    """

    def call(number: int) -> None:
        url, token = targets[number % len(targets)]
        body = {"topic": "job.report.read", "payload": {"report": f"r-{number:07d}"}, "job_id": secrets.token_hex(16)}
        headers = {"Authorization": f"Bearer {token}"}
        for _ in range(ATTEMPTS_MAX):  # the documentation of the agent API tells a client to repeat its request
            answer = http.post(f"{url}/v1/jobs", json={**body, "wait_sec": 55}, headers=headers).json()
            if answer.get("state") == "succeeded":
                return
            print(f"scale: repeating a request after this answer: {answer}", file=sys.stderr)
        raise InvariantBroken(f"a job did not succeed, so nothing is measured: {answer}")

    with httpx2.Client(timeout=90) as http, ThreadPoolExecutor(callers) as pool:
        list(pool.map(call, range(count)))


@contextmanager
def _open_tenant(cluster: BenchCluster, name: str, *, keeps_copies: bool) -> Iterator[tuple[Settings, Path]]:
    """Yield a new tenant with its PostgreSQL and ClickHouse servers, and a folder for its hosts.

    With ``keeps_copies``, which is the default of a tenant, there are standby copies and the web UI indexes jobs.
    """
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-bench-")))
        postgres = stack.enter_context(Postgres(folder / "postgres"))
        created = cluster.create_tenant(
            name,
            sealing="AES-256-GCM",
            standby_state=keeps_copies,
            web_indexes_jobs=keeps_copies,
            archive_dir=folder / "archive",
            clickhouse_dsn=f"http://sluicegate:{PASSWORD}@host",
        )
        dsn = stack.enter_context(running_server(folder / "clickhouse", "\n".join(plan_server(created, ""))))
        servers = {"clickhouse_dsn": dsn.format("sluicegate"), "keys_dsn": postgres.dsn, "bootstrap": created.servers}
        yield created.model_copy(update={**servers, "logins_file": created.logins_path}), folder


def _warm_up(settings: Settings, hosts: Hosts) -> list[tuple[str, str]]:
    """Return a target of `_submit` for each partition. The first jobs, which pay for imports and keys, have run."""
    tokens = _create_tokens(settings)
    urls = hosts.await_shares()
    targets = [(urls[partition].rstrip("/"), token) for partition, token in sorted(tokens.items())]
    _submit(targets, CALLERS, CALLERS)
    return targets


def _measure_growth(
    read: Callable[[], dict[Instance, float]], rounds: Sequence[Callable[[], object]]
) -> dict[Instance, list[float]]:
    """Return how much each value of ``read`` grows in each round, without what it grows in an idle time as long."""

    def observe(work: Callable[[], object]) -> tuple[dict[Instance, float], float]:
        before, began = read(), time.monotonic()
        work()
        time.sleep(SETTLE_SEC)
        return {name: value - before[name] for name, value in read().items()}, time.monotonic() - began

    time.sleep(SETTLE_SEC)
    idle, idle_sec = observe(lambda: time.sleep(IDLE_SEC - SETTLE_SEC))
    observed = [observe(work) for work in rounds]
    return {name: [grown[name] - idle[name] * sec / idle_sec for grown, sec in observed] for name in idle}


def count_work(cluster: BenchCluster, count: int, jobs_per_host: int) -> dict[str, list[float]]:
    """Run a new tenant without standby copies on ``count`` hosts, and return each of `COUNTS` for each host."""
    with _open_tenant(cluster, f"hosts{count}", keeps_copies=False) as (settings, folder), ExitStack() as stack:
        hosts = Hosts(settings, count, SERVICES, folder, stack)
        load = partial(_submit, _warm_up(settings, hosts), jobs_per_host * count, count)
        growth = _measure_growth(hosts.read_counts, [load])
    return {title: [growth[title, host][0] for host in range(count)] for title in COUNTS}


def _measure_cpu_ms(hosts: Hosts, rounds: Sequence[Callable[[], object]], jobs_per_round: int) -> Rounds:
    growth = _measure_growth(hosts.read_cpu_sec, rounds)
    return {instance: [sec / jobs_per_round * 1_000 for sec in used] for instance, used in growth.items()}


def _measure_projectors(settings: Settings, hosts: Hosts, jobs: int) -> Rounds:
    """Write the records of the tenant's ``jobs`` again, into one partition in each round."""
    topics = [topic for topic, count in list_log_topics(settings).items() if count == PARTITIONS]
    records = [
        OutputRecord(one.topic, one.key, one.value, one.headers) for one in read_log(settings, only=topics).records
    ]

    def write_again(partition: int) -> None:
        leaves_before = hosts.count_leaves()
        publisher.publish_all(records, partition)
        hosts.await_projected(leaves_before + len(records))

    hosts.await_shares()
    hosts.await_projected(len(records))
    with closing(Publisher(settings, ADMIN)) as publisher:
        return _measure_cpu_ms(hosts, [partial(write_again, partition) for partition in range(PARTITIONS)], jobs)


def measure_rounds(cluster: BenchCluster, jobs_per_round: int, *, keeps_copies: bool) -> Rounds:
    """Run a new tenant on as many hosts as it has partitions, and measure one round for each partition."""
    name = "copies" if keeps_copies else "costs"
    with _open_tenant(cluster, name, keeps_copies=keeps_copies) as (settings, folder):
        with ExitStack() as stack:
            hosts = Hosts(settings, PARTITIONS, [one for one in SERVICES if one != PROJECTOR], folder, stack)
            loads = [partial(_submit, [target], jobs_per_round, CALLERS) for target in _warm_up(settings, hosts)]
            rounds = _measure_cpu_ms(hosts, loads, jobs_per_round)
        with ExitStack() as stack:
            hosts = Hosts(settings, PARTITIONS, [PROJECTOR], folder, stack)
            return rounds | _measure_projectors(settings, hosts, CALLERS + jobs_per_round * PARTITIONS)


def split_cost(rounds_ms: Sequence[float]) -> tuple[float, float]:
    """Return `a` and `b` from the cost per job in each of four rounds, for an instance that owns one partition.

    The two cheapest rounds give `b`. The third may have own jobs too, because a projector can own one partition for the
    tree and another for the copy to ClickHouse.

    >>> split_cost([0.25, 3.25, 0.25, 1.25])
    (4.0, 0.25)
    """
    shared_ms = statistics.mean(sorted(rounds_ms)[:2])
    return sum(rounds_ms) - shared_ms * len(rounds_ms), shared_ms


def describe_costs(rounds: Rounds) -> list[str]:
    """Return a line for each service with its `a`, and with the `b` of its most loaded instance."""
    costs: dict[str, tuple[float, float | None]] = {}
    for service in SERVICES:
        instances = [costs_ms for (name, _), costs_ms in rounds.items() if name == service]
        if service in BY_AGENT:
            own, shared = zip(*map(split_cost, instances), strict=True)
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


def measure(cluster: BenchCluster, bench_results: BenchResults, *, jobs_per_round: int) -> None:
    """Count the work on each number of `HOSTS`, and measure the CPU time with and without standby copies."""
    jobs_per_host = jobs_per_round // PARTITIONS
    counts = {count: count_work(cluster, count, jobs_per_host) for count in HOSTS}
    for title in COUNTS:
        for count in HOSTS[1:]:
            name, unit = f"{title}, in each of {count} instances", f"for {jobs_per_host} jobs per instance"
            alone = counts[1][title] * count
            figure = build_figure(name, unit, counts[count][title], "one instance", alone, GROWTH_AIM)
            bench_results.figures.append(figure)
    titles = {
        False: f"CPU time per job on {PARTITIONS} hosts, as own jobs * a + all jobs * b",
        True: "the same with standby copies and the web UI's index of jobs, which are the defaults",
    }
    for keeps_copies, title in titles.items():
        rounds = measure_rounds(cluster, jobs_per_round, keeps_copies=keeps_copies)
        bench_results.texts.append(TextBlock(title, describe_costs(rounds)))
