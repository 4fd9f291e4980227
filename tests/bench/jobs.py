"""What a user gets: `sluicegate up` in an empty folder, no setting changed, the README's worker and one agent.

The policies are the shipped ones, payloads are encrypted, and each handler runs in its sandbox. The baseline is another
commit, measured in the same way and in turn with this one.
"""

from __future__ import annotations

import os
import statistics
import tempfile
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.logins import ADMIN
from sluicegate.streams.settings import Settings
from tests.bench.bench_cluster import ROUND_SEC_MAX
from tests.bench.checkout import ROOT, Checkout, Program, install, run_process, wait_for_text
from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.bench.user import THREADS
from tests.bench.workload import NO_LIMIT

USER_COMMAND: Final = ("python", "-P", str(ROOT / "tests/bench" / "user.py"))
BUSY_SHARE: Final = 0.8
"""The utilization from which a process or the machine counts as the bottleneck."""
_QUIET_SEC: Final = 2.0
BROKER: Final = "broker"
WORKER: Final = "worker and handlers"
ROWS: Final = {
    "rate": ("jobs from submit to reviewed result", "a second"),
    "cost": ("processor time of a job under load, whole machine", "ms"),
    "decision": ("one job at a time, until its decision, p50 (aim 25)", "ms"),
    "result": ("one job at a time, until its result, p50 (aim 60)", "ms"),
    "submit": ("`submit`, p50 (aim 3)", "ms"),
    "idle": ("idle tenant with Kafka, processor", "cores"),
    "memory": ("idle tenant with Kafka, memory (PSS)", "GB"),
    "help": ("`sluicegate --help`", "s"),
    "check": ("`sluicegate policy check`", "s"),
    "records": ("records of a job under load, events and state", "records"),
}
"""Name and unit of each figure."""
START_AIM: Final = 0.6
CALLS_PER_TURN: Final = 10


class LoadUsage(NamedTuple):
    """The number of jobs in a load test, its duration, and the CPU seconds that each process used."""

    used: Mapping[str, float]
    sec: float
    jobs: int


class Round(NamedTuple):
    """One start of everything: a value for each of `ROWS`, and what they are made of."""

    values: dict[str, float]
    flow: LoadUsage
    idle: dict[str, float]
    memory: dict[str, float]
    records: dict[str, float]


def measure(bench_results: BenchResults, against: str, *, rounds: int, count: int, idle_sec: float) -> None:
    """Rounds of ``count`` jobs here and in ``against``, a commit or an installed folder."""
    both = Checkout(str(ROOT)), Checkout(against)
    current, other = zip(
        *[[run_round(checkout, count, idle_sec) for checkout in both] for _ in range(rounds)], strict=True
    )
    for side, latencies in zip((current, other), _time_calls(both, rounds, count), strict=True):
        for result, times_ms in zip(side, latencies, strict=True):
            result.values.update(zip(("submit", "decision", "result"), times_ms, strict=True))
    for row, (name, unit) in ROWS.items():
        values, baseline = ([result.values[row] for result in side] for side in (current, other))
        bench_results.figures.append(build_figure(name, unit, values, f"`{against}`", baseline))
    bench_results.texts += [
        TextBlock(
            "what limits jobs a second, medians of processor time",
            describe_bottleneck([result.flow for result in current]),
        ),
        TextBlock("records of a job", _format_medians([result.records for result in current], ".2f")),
        TextBlock("idle, share of a core", _format_medians([result.idle for result in current], ".1%")),
        TextBlock("idle, GB", _format_medians([result.memory for result in current], ".2f")),
    ]


def _time_calls(checkouts: Sequence[Checkout], rounds: int, count: int) -> list[list[list[float]]]:
    """Return the medians of `user.time_calls` for each checkout and round.

    The tenants run side by side and take turns after a few calls. The speed of a shared machine drifts so much within a
    minute that measuring one after the other gave ratios of 1.1 to 1.7 for equally fast code.
    """
    with ExitStack() as stack:
        agents = []
        for checkout in checkouts:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-bench-")))
            stack.enter_context(checkout.running(folder, "sluicegate", "up", "--json"))
            stack.enter_context(checkout.running(folder, *USER_COMMAND, "worker"))
            agents.append(stack.enter_context(checkout.running(folder, *USER_COMMAND, "agent")))
            agents[-1].ask(f"flood {count}")  # warms Java and Python
        medians: list[list[list[float]]] = [[] for _ in agents]
        for _ in range(rounds):
            turns = [[agent.ask(f"calls {CALLS_PER_TURN}") for agent in agents] for _ in range(max(count // 80, 1))]
            for own_medians, own_turns in zip(medians, zip(*turns, strict=True), strict=True):
                own_medians.append([statistics.median(column) for column in zip(*own_turns, strict=True)])
        return medians


def measure_start(bench_results: BenchResults, against: str, *, rounds: int) -> None:
    """From `sluicegate up` until a worker has run the first job, in an empty folder and after a stop."""
    both, times = (Checkout(str(ROOT)), Checkout(against)), []
    for checkout in both * rounds:
        with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
            times.append([_time_first_job(checkout, Path(name)) for _ in range(2)])
    for column, row in enumerate(("start", "restart")):
        values, baseline = ([pair[column] for pair in times[side::2]] for side in range(2))
        name = f"{row} until the first job has run"
        bench_results.figures.append(build_figure(name, "s", values, f"`{against}`", baseline, START_AIM))


def _time_first_job(checkout: Checkout, folder: Path) -> float:
    began = time.perf_counter()
    with run_process(folder, checkout.bin_dir / "sluicegate", "up") as up:
        wait_for_text(up, "ready:")
        with (
            run_process(folder, checkout.bin_dir / USER_COMMAND[0], *USER_COMMAND[1:], "worker"),
            checkout.running(folder, *USER_COMMAND, "agent") as agent,
        ):
            agent.ask("calls 1")
            return time.perf_counter() - began


def measure_install(bench_results: BenchResults, against: str) -> None:
    """`make install` of the last commit and of another, once each. The time depends on the network."""
    results = []
    for commit in ("HEAD", against):
        with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as folder:
            sec = install(commit, Path(folder))
            results.append((sec, sum(path.lstat().st_size for path in Path(folder, ".venv").rglob("*")) / 1e9))
    for name, unit, current, other in zip(("time (aim 40)", "size (aim 0.9)"), ("s", "GB"), *results, strict=True):
        bench_results.figures.append(build_figure(f"`make install`, {name}", unit, [current], f"`{against}`", [other]))


def run_round(checkout: Checkout, count: int, idle_sec: float) -> Round:
    """Start everything, measure it while idle, then measure it under load."""
    values = {
        row: statistics.median(checkout.time_command(*command.split()) for _ in range(3))
        for row, command in (("help", "--help"), ("check", "policy check policies/bundles/demo"))
    }
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
        folder = Path(name)
        with checkout.running(folder, "sluicegate", "up", "--json") as up:
            names = _name_processes(up)
            time.sleep(idle_sec)  # let the startup work finish
            before = _read_cpu_sec(names)
            time.sleep(idle_sec)
            idle = {name: (sec - before[name]) / idle_sec for name, sec in _read_cpu_sec(names).items()}
            memory = {
                name: sum(process.memory_full_info().pss for process in processes) / 1e9
                for name, processes in _group_processes(names)
            }
            with (
                checkout.running(folder, *USER_COMMAND, "worker") as worker,
                checkout.running(folder, *USER_COMMAND, "agent") as agent,
            ):
                names |= {worker.pid: WORKER, agent.pid: "agent"}
                agent.ask(f"flood {count // 4}")  # warms Java and Python
                usage, records = _flood(agent, names, build_reader_settings(folder, up), count)
    values |= {"rate": count / usage.sec, "cost": sum(usage.used.values()) / count * 1_000}
    values |= {"idle": sum(idle.values()), "memory": sum(memory.values()), "records": sum(records.values())}
    return Round(values, usage, idle, memory, records)


def build_reader_settings(folder: Path, up: Program) -> Settings:
    """Return settings to read the Kafka of `up` as an external one, since its run folder may have an older format."""
    logins_file = folder / ".sluicegate" / "logins.json"
    return Settings(run_dir=folder, bootstrap=up.first_output["bootstrap"], logins_file=logins_file)


def _flood(
    agent: Program, names: Mapping[int, str], settings: Settings, count: int
) -> tuple[LoadUsage, dict[str, float]]:
    """Run ``count`` jobs as fast as possible; return the CPU usage, and the records per job in each topic."""
    with closing(Tail(settings, ADMIN, (), start="end")) as tail:
        topics = [name for name in tail.consumer.list_topics(timeout=10).topics if not name.startswith("__")]
    with closing(Tail(settings, ADMIN, topics, start="end")) as tail:
        start = tail.positions()
    before, machine = _read_cpu_sec(names), read_machine_cpu_sec()
    sec = count / agent.ask(f"flood {count}")
    used = {name: now - before[name] for name, now in _read_cpu_sec(names).items()}
    # Nobody waits for some short-lived processes, and the kernel removes namespaces in threads of its own.
    used["rest of the machine"] = max(read_machine_cpu_sec() - machine - sum(used.values()), 0.0)
    records = Counter[str]()
    with closing(Tail(settings, ADMIN, (), start=start, once=True)) as tail:
        while not tail.is_at_end():
            records.update(
                record.topic.partition("--")[0].replace("changelog__", "state of ") for record in tail.poll(1)
            )
    return LoadUsage(used, sec, count), {topic: number / count for topic, number in records.items()}


def _name_processes(up: Program) -> dict[int, str]:
    """The names of the processes of `sluicegate up`, by their ids."""
    # A process with several services is named after the first.
    names = {process["pid"]: name for name, process in reversed(up.first_output["processes"].items())}
    descendants = psutil.Process(up.pid).children(recursive=True)
    return {up.pid: "up", **names, **{process.pid: BROKER for process in descendants if process.name() == "java"}}


def _group_processes(names: Mapping[int, str]) -> list[tuple[str, list[psutil.Process]]]:
    """Each named process with those of its descendants that have no name of their own."""
    roots = [psutil.Process(pid) for pid in names]
    return [
        (names[root.pid], [root, *(child for child in root.children(recursive=True) if child.pid not in names)])
        for root in roots
    ]


def _read_cpu_sec(names: Mapping[int, str]) -> dict[str, float]:
    """Seconds of CPU time so far. That of a process that has ended counts for the one that waited for it."""
    cpu_sec = dict.fromkeys(names.values(), 0.0)
    for name, processes in _group_processes(names):
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                cpu_sec[name] += sum(process.cpu_times()[:4])
    return cpu_sec


def read_machine_cpu_sec() -> float:
    """Seconds of processor time that the whole machine has used."""
    times = psutil.cpu_times()
    return float(times.user + times.nice + times.system + times.irq + times.softirq)


def _format_medians(rounds: Sequence[Mapping[str, float]], number_format: str) -> list[str]:
    """The median of each part, the largest first."""
    medians = {name: statistics.median(result.get(name, 0) for result in rounds) for name in rounds[0]}
    return [
        ", ".join(
            f"{name} {medians[name]:{number_format}}" for name in sorted(medians, key=lambda name: -medians[name])
        )
    ]


def describe_bottleneck(usages: Sequence[LoadUsage]) -> list[str]:
    """Return a line for each process, the busiest first, and a conclusion about the bottleneck."""
    shares = {name: statistics.median(usage.used[name] / usage.sec for usage in usages) for name in usages[0].used}
    ordered = sorted(shares, key=lambda name: -shares[name])
    costs = {name: statistics.median(usage.used[name] / usage.jobs * 1_000 for usage in usages) for name in ordered}
    lines = [f"{name}: {costs[name]:.1f} ms/job, {shares[name]:.0%} of a core" for name in ordered]
    cores, total = len(os.sched_getaffinity(0)), sum(shares.values())
    lines.append(f"all together: {total:.2f} of {cores} cores")
    first = next(name for name in ordered if name not in (BROKER, WORKER))  # these two can use several cores
    if shares[first] >= BUSY_SHARE:
        lines.append(f"the limit is {first}, which uses one core at most; run more instances of it")
    elif total >= BUSY_SHARE * cores:
        lines.append(f"the limit is the machine: all processes together use its {cores} cores")
    else:
        lines.append("the limit is waiting: no process and no core is busy")
    return lines


def measure_bytes(bench_results: BenchResults, *, jobs: int, requests: int) -> None:
    """Bytes of a job and of an open request, with payloads of about 20. One agent may have all requests open."""
    checkout = Checkout(str(ROOT))
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
        folder, limit_names = Path(name), ("open_requests_max", "in_flight_max", "intents_per_min_max")
        (folder / "sluicegate.yaml").write_text("".join(f"{limit}: {NO_LIMIT}\n" for limit in limit_names))
        with checkout.running(folder, "sluicegate", "up", "--json") as up:
            processes = {name: psutil.Process(pid) for pid, name in _name_processes(up).items()}
            empty = wait_for_topic_sizes(folder)
            with (
                checkout.running(folder, *USER_COMMAND, "worker"),
                checkout.running(folder, *USER_COMMAND, "agent") as agent,
            ):
                agent.ask(f"flood {jobs}")
            after_jobs, memory_before = wait_for_topic_sizes(folder), _read_memory(processes)
            _open_requests(Settings(run_dir=folder / ".sluicegate"), requests)
            after_requests, memory_after = wait_for_topic_sizes(folder), _read_memory(processes)
    bench_results.texts += [
        _format_per_item("bytes of a job on Kafka's disk, one replica, before compaction", after_jobs - empty, jobs),
        _format_per_item("the same of an open request", after_requests - after_jobs, requests),
        _format_per_item(
            f"bytes of memory for an open request, from the growth over {requests}",
            memory_after - memory_before,
            requests,
        ),
    ]


def _open_requests(settings: Settings, count: int) -> None:
    with Agent(settings, "deployer") as agent, ThreadPoolExecutor(THREADS) as threads:
        for pending in threads.map(lambda number: agent.submit("job.deploy.staging", {"build": number}), range(count)):
            judged = pending.decision(ROUND_SEC_MAX)
            if not isinstance(judged, Judged) or judged.decision != "REQUIRE_APPROVAL":
                raise InvariantBroken(f"a job opened no request, so nothing is measured: {judged}")


def wait_for_topic_sizes(folder: Path) -> Counter[str]:
    """The bytes of each topic, once nobody writes any more."""
    before, deadline = Counter[str](), time.monotonic() + ROUND_SEC_MAX
    while time.monotonic() < deadline:
        sizes = Counter[str]()
        for path in (folder / ".sluicegate" / "kafka").rglob("[a-z]*/0*.log"):
            topic = path.parent.name.rpartition("-")[0].partition("--")[0]
            sizes[topic.replace("changelog__", "state of ")] += path.stat().st_size
        if sizes == before:
            return sizes
        before = sizes
        time.sleep(_QUIET_SEC)
    raise Unavailable(f"the log still grows after {ROUND_SEC_MAX:g} s; measure on a quieter machine")


def _read_memory(processes: Mapping[str, psutil.Process]) -> Counter[str]:
    return Counter({name: process.memory_info().rss for name, process in processes.items()})


def _format_per_item(name: str, sizes: Counter[str], count: int) -> TextBlock:
    parts = ", ".join(f"{part} {size // count}" for part, size in sizes.most_common() if size >= count)
    return TextBlock(name, [f"{sizes.total() // count}: {parts}"])
