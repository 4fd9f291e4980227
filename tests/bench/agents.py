"""The cost of many agents: `agents add` and a restart of `up`, compared with a tenant that has 20 agents.

Both tenants have the demo policy and run as a user would run them. Half of the added agents have an Ed25519 key. Each
`agents add` also creates a Kafka login and a token, so that both sides do the same work.
"""

from __future__ import annotations

import resource
import shutil
import tempfile
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil
import yaml

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.policies.authoring.edits import format_item
from tests.bench.checkout import ROOT, Checkout, run_process, wait_for_text
from tests.bench.figures import BenchResults, build_figure
from tests.support.many_agents import build_agents

FEW: Final = 20
SETTLE_SEC: Final = 2.0
"""How long the processes get to finish what a command has caused. Only the gate acknowledges a command."""
_CPU: Final = "s of CPU time"
ROWS: Final = {
    "`agents add`, the command": (_CPU, 1.5),
    "`agents add`, the tenant's processes": (_CPU, 1.5),
    "`agents add`, elapsed": ("s", 1.5),
    "`agents add`, added to `policy.snapshots`": ("KB", None),
    "restart of `up`": (_CPU, 2.0),
    "restart of `up`, elapsed": ("s", 2.0),
    "memory after the restart, without Kafka": ("MB", None),
}


def measure(bench_results: BenchResults, *, rounds: int, count: int) -> None:
    """Measure the tenant with `FEW` agents, and then the one with ``count``."""
    few, many = (_measure_tenant(agents, rounds) for agents in (FEW, count))
    for row, (unit, aim) in ROWS.items():
        name = f"{count:,} agents: {row}"
        bench_results.figures.append(build_figure(name, unit, many[row], f"with {FEW} agents", few[row], aim))


def _measure_tenant(count: int, rounds: int) -> dict[str, list[float]]:
    checkout, values = Checkout(str(ROOT)), defaultdict[str, list[float]](list)
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
        folder = Path(name)
        _write_policies(folder / "policies", count)
        checkout.run_command(folder, "init")
        for number in range(rounds):
            began = time.perf_counter()
            with run_process(folder, checkout.bin_dir / "sluicegate", "up") as up:
                wait_for_text(up, "ready:")
                elapsed_sec, tenant = time.perf_counter() - began, psutil.Process(up.pid)
                time.sleep(SETTLE_SEC)
                restart = (_read_cpu_sec(tenant), elapsed_sec, _read_memory_mb(tenant))
                # The first command after a start also pays for Kafka's warm-up.
                _add_agent(checkout, folder, tenant, f"warm-up-{number}")
                added = _add_agent(checkout, folder, tenant, f"newcomer-{number}")
            for row, value in zip(ROWS, (*added, *restart), strict=True):
                values[row].append(value)
    return values


def _write_policies(folder: Path, count: int) -> None:
    shutil.copytree(get_built_in_folder(), folder)
    agents = yaml.safe_load((folder / "agents.yaml").read_text())["agents"]
    agents += build_agents(count - len(agents), owner=agents[0]["owner"])
    (folder / "agents.yaml").write_text("agents:\n" + "".join(map(format_item, agents)))


def _add_agent(checkout: Checkout, folder: Path, tenant: psutil.Process, agent: str) -> tuple[float, ...]:
    """Return the first four values of `ROWS`."""

    def read_counters() -> tuple[float, ...]:
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        log_bytes = sum(path.stat().st_size for path in folder.glob(".sluicegate/kafka/**/policy.snapshots-0/*.log"))
        return commands.ru_utime + commands.ru_stime, _read_cpu_sec(tenant), log_bytes / 1_000

    before, began = read_counters(), time.perf_counter()
    checkout.run_command(folder, "agents", "add", agent, "--owner", "ken", "--kafka")
    elapsed_sec = time.perf_counter() - began
    time.sleep(SETTLE_SEC)
    command_sec, tenant_sec, log_kb = (after - earlier for after, earlier in zip(read_counters(), before, strict=True))
    return command_sec, tenant_sec, elapsed_sec, log_kb


def _read_cpu_sec(tenant: psutil.Process) -> float:
    """Return the CPU time of `up` and of all that it has started, including Kafka and processes that have exited."""
    total = 0.0
    for process in (tenant, *tenant.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])
    return total


def _read_memory_mb(tenant: psutil.Process) -> float:
    processes = [process for process in (tenant, *tenant.children(recursive=True)) if process.name() != "java"]
    usages = [process.memory_full_info() for process in processes]
    return float(sum(getattr(usage, "pss", usage.uss) for usage in usages) / 1e6)
