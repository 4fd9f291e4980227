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
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from bench.checkout import ROOT, Checkout, Program, install
from bench.figures import Findings, Text, figure
from bench.material import NO_LIMIT
from bench.stage import ROUND_SEC_MAX
from bench.user import THREADS
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.logins import ADMIN
from sluicegate.streams.settings import Settings

USER: Final = ("python", "-P", str(ROOT / "tests/bench" / "user.py"))
BUSY: Final = 0.8
"""From this share of its time on, a process or the machine counts as the limit."""
_QUIET_SEC: Final = 2.0
BROKER: Final = "broker"
WORKER: Final = "worker and handlers"
ROWS: Final = {
    "rate": ("jobs from submit to reviewed result", "a second", 150),
    "cost": ("processor time of a job under load, whole machine", "ms", 12),
    "decision": ("one job at a time, until its decision, p50", "ms", 25),
    "result": ("one job at a time, until its result, p50", "ms", 60),
    "submit": ("`submit`, p50", "ms", 3),
    "idle": ("idle tenant with Kafka, processor", "cores", 0.08),
    "memory": ("idle tenant with Kafka, memory (PSS)", "GB", 0.8),
    "up": ("`sluicegate up` in an empty folder, until ready", "s", 8),
    "help": ("`sluicegate --help`", "s", 0.25),
    "check": ("`sluicegate policy check`", "s", 0.6),
    "records": ("records of a job under load, events and state", "records", 12),
}
"""Name, unit and aim of each figure."""


class Flow(NamedTuple):
    """So many jobs took so many seconds, and each process so many seconds of processor time."""

    used: Mapping[str, float]
    sec: float
    jobs: int


class Round(NamedTuple):
    """One start of everything: a value for each of `ROWS`, and what they are made of."""

    values: dict[str, float]
    flow: Flow
    idle: dict[str, float]
    memory: dict[str, float]
    records: dict[str, float]


def measure(findings: Findings, against: str, *, rounds: int, count: int, idle_sec: float) -> None:
    """Rounds of ``count`` jobs here and in ``against``, a commit or an installed folder."""
    both = Checkout(str(ROOT)), Checkout(against)
    ours, theirs = zip(*[[one_round(each, count, idle_sec) for each in both] for _ in range(rounds)], strict=True)
    for row, (name, unit, aim) in ROWS.items():
        values, baseline = ([each.values[row] for each in side] for side in (ours, theirs))
        findings.figures.append(figure(f"{name} (aim {aim:g})", unit, values, f"`{against}`", baseline))
    findings.texts += [
        Text("what limits jobs a second, medians of processor time", limits([each.flow for each in ours])),
        Text("records of a job", _parts([each.records for each in ours], ".2f")),
        Text("idle, share of a core", _parts([each.idle for each in ours], ".1%")),
        Text("idle, GB", _parts([each.memory for each in ours], ".2f")),
    ]


def measure_install(findings: Findings, against: str) -> None:
    """`make install` of the last commit and of another, once each. The time depends on the way to the packages."""
    found = []
    for commit in ("HEAD", against):
        with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as folder:
            sec = install(commit, Path(folder))
            found.append((sec, sum(path.lstat().st_size for path in Path(folder, ".venv").rglob("*")) / 1e9))
    for name, unit, ours, theirs in zip(("time (aim 40)", "size (aim 0.9)"), ("s", "GB"), *found, strict=True):
        findings.figures.append(figure(f"`make install`, {name}", unit, [ours], f"`{against}`", [theirs]))


def one_round(checkout: Checkout, count: int, idle_sec: float) -> Round:
    """Start everything, leave it alone, then give it work."""
    values = {
        row: statistics.median(checkout.command_sec(*words.split()) for _ in range(3))
        for row, words in (("help", "--help"), ("check", "policy check policies/bundles/demo"))
    }
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
        folder, began = Path(name), time.perf_counter()
        with checkout.running(folder, "sluicegate", "up", "--json") as up:
            values["up"] = time.perf_counter() - began
            names = _names(up)
            time.sleep(idle_sec)  # what follows the start is not idleness
            before = _used(names)
            time.sleep(idle_sec)
            idle = {name: (sec - before[name]) / idle_sec for name, sec in _used(names).items()}
            memory = {name: sum(each.memory_full_info().pss for each in own) / 1e9 for name, own in _groups(names)}
            with checkout.running(folder, *USER, "worker") as worker, checkout.running(folder, *USER, "agent") as agent:
                names |= {worker.pid: WORKER, agent.pid: "agent"}
                agent.ask(f"flood {count // 4}")  # warms Java and Python
                flow, records = _flood(agent, names, Settings(run_dir=folder / ".sluicegate"), count)
                values["submit"], values["decision"], values["result"] = agent.ask(f"calls {max(count // 20, 3)}")
    values |= {"rate": count / flow.sec, "cost": sum(flow.used.values()) / count * 1_000}
    values |= {"idle": sum(idle.values()), "memory": sum(memory.values()), "records": sum(records.values())}
    return Round(values, flow, idle, memory, records)


def _flood(agent: Program, names: Mapping[int, str], settings: Settings, count: int) -> tuple[Flow, dict[str, float]]:
    """The flow of so many jobs, and the records that each left in each topic."""
    with closing(Tail(settings, ADMIN, (), start="end")) as tail:
        topics = [name for name in tail.consumer.list_topics(timeout=10).topics if not name.startswith("__")]
    with closing(Tail(settings, ADMIN, topics, start="end")) as tail:
        start = tail.positions()
    before, machine = _used(names), _machine_sec()
    sec = count / agent.ask(f"flood {count}")
    used = {name: now - before[name] for name, now in _used(names).items()}
    # Nobody waits for some short-lived processes, and the kernel removes namespaces in threads of its own.
    used["rest of the machine"] = max(_machine_sec() - machine - sum(used.values()), 0.0)
    records = Counter[str]()
    with closing(Tail(settings, ADMIN, (), start=start, once=True)) as tail:
        while not tail.at_end():
            records.update(each.topic.partition("--")[0].replace("changelog__", "state of ") for each in tail.poll(1))
    return Flow(used, sec, count), {topic: number / count for topic, number in records.items()}


def _names(up: Program) -> dict[int, str]:
    """The names of the processes of `sluicegate up`, by their ids."""
    names = {each["pid"]: name for name, each in up.greeting["processes"].items()}
    below = psutil.Process(up.pid).children(recursive=True)
    return {up.pid: "up", **names, **{each.pid: BROKER for each in below if each.name() == "java"}}


def _groups(names: Mapping[int, str]) -> list[tuple[str, list[psutil.Process]]]:
    """Each named process with those of its descendants that have no name of their own."""
    roots = [psutil.Process(pid) for pid in names]
    return [
        (names[root.pid], [root, *(each for each in root.children(recursive=True) if each.pid not in names)])
        for root in roots
    ]


def _used(names: Mapping[int, str]) -> dict[str, float]:
    """Seconds of processor time so far. That of a process that has ended counts for the one that waited for it."""
    found = dict.fromkeys(names.values(), 0.0)
    for name, own in _groups(names):
        for each in own:
            with suppress(psutil.NoSuchProcess):
                found[name] += sum(each.cpu_times()[:4])
    return found


def _machine_sec() -> float:
    times = psutil.cpu_times()
    return float(times.user + times.nice + times.system + times.irq + times.softirq)


def _parts(rounds: Sequence[Mapping[str, float]], form: str) -> list[str]:
    """The median of each part, the largest first."""
    medians = {name: statistics.median(each.get(name, 0) for each in rounds) for name in rounds[0]}
    return [", ".join(f"{name} {medians[name]:{form}}" for name in sorted(medians, key=lambda name: -medians[name]))]


def limits(flows: Sequence[Flow]) -> list[str]:
    """A line for each process, the busiest first, and what they say together."""
    shares = {name: statistics.median(each.used[name] / each.sec for each in flows) for name in flows[0].used}
    ordered = sorted(shares, key=lambda name: -shares[name])
    costs = {name: statistics.median(each.used[name] / each.jobs * 1_000 for each in flows) for name in ordered}
    lines = [f"{name}: {costs[name]:.1f} ms/job, {shares[name]:.0%} of a core" for name in ordered]
    cores, total = len(os.sched_getaffinity(0)), sum(shares.values())
    lines.append(f"all together: {total:.2f} of {cores} cores")
    first = next(name for name in ordered if name not in (BROKER, WORKER))  # these two can use several cores
    if shares[first] >= BUSY:
        lines.append(f"the limit is {first}, which uses one core at most; run more instances of it")
    elif total >= BUSY * cores:
        lines.append(f"the limit is the machine: all processes together use its {cores} cores")
    else:
        lines.append("the limit is waiting: no process and no core is busy")
    return lines


def measure_bytes(findings: Findings, *, jobs: int, requests: int) -> None:
    """Bytes of a job and of an open request, with payloads of about 20. One agent may have all requests open."""
    here = Checkout(str(ROOT))
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
        folder, limits = Path(name), ("open_requests_max", "in_flight_max", "intents_per_min_max")
        (folder / "sluicegate.yaml").write_text("".join(f"{limit}: {NO_LIMIT}\n" for limit in limits))
        with here.running(folder, "sluicegate", "up", "--json") as up:
            processes = {name: psutil.Process(each["pid"]) for name, each in up.greeting["processes"].items()}
            empty = _settled(folder)
            with here.running(folder, *USER, "worker"), here.running(folder, *USER, "agent") as agent:
                agent.ask(f"flood {jobs}")
            worked, lean = _settled(folder), _memory(processes)
            _open(Settings(run_dir=folder / ".sluicegate"), requests)
            opened, full = _settled(folder), _memory(processes)
    findings.texts += [
        _each("bytes of a job on Kafka's disk, one replica, before compaction", worked - empty, jobs),
        _each("the same of an open request", opened - worked, requests),
        _each(f"bytes of memory for an open request, from the growth over {requests}", full - lean, requests),
    ]


def _open(settings: Settings, count: int) -> None:
    with Agent(settings, "deployer") as agent, ThreadPoolExecutor(THREADS) as threads:
        for pending in threads.map(lambda number: agent.submit("job.deploy.staging", {"build": number}), range(count)):
            judged = pending.decision(ROUND_SEC_MAX)
            if not isinstance(judged, Judged) or judged.decision != "REQUIRE_APPROVAL":
                raise InvariantBroken(f"a job opened no request, so nothing is measured: {judged}")


def _settled(folder: Path) -> Counter[str]:
    """The bytes of each topic, once nobody writes any more."""
    before, deadline = Counter[str](), time.monotonic() + ROUND_SEC_MAX
    while time.monotonic() < deadline:
        found = Counter[str]()
        for path in (folder / ".sluicegate" / "kafka").rglob("[a-z]*/0*.log"):
            topic = path.parent.name.rpartition("-")[0].partition("--")[0]
            found[topic.replace("changelog__", "state of ")] += path.stat().st_size
        if found == before:
            return found
        before = found
        time.sleep(_QUIET_SEC)
    raise Unavailable(f"the log still grows after {ROUND_SEC_MAX:g} s; measure on a quieter machine")


def _memory(processes: Mapping[str, psutil.Process]) -> Counter[str]:
    return Counter({name: process.memory_info().rss for name, process in processes.items()})


def _each(name: str, sizes: Counter[str], count: int) -> Text:
    parts = ", ".join(f"{part} {size // count}" for part, size in sizes.most_common() if size >= count)
    return Text(name, [f"{sizes.total() // count}: {parts}"])
