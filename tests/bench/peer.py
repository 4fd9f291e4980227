"""Sluicegate beside Temporal's development server, in alternating rounds. The first run installs it into the cache.

Sluicegate has its defaults. Temporal is set up to be quick: no sync to disk at each write (the embedded Kafka makes
none either), eager activities, more pollers, no workflow sandbox. It signs, encrypts and isolates nothing, and a
production cluster is another matter. So this compares what a user waits for and pays, not equal work.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Final

import psutil

from sluicegate.infra.jars import get_cache_folder
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.process.ports import find_free_port
from tests.bench.checkout import INSTALL_SEC_MAX, ROOT, Checkout, Program, run_process, wait_for_text
from tests.bench.figures import BenchResults, build_figure
from tests.bench.jobs import USER_COMMAND

SERVER: Final = "temporalio-cli=1.7.0"
SDK: Final = "temporalio==1.35.0"
QUICK_OPTIONS: Final = """--sqlite-pragma journal_mode=WAL --sqlite-pragma synchronous=OFF
    --dynamic-config-value system.enableActivityEagerExecution=true
    --dynamic-config-value history.transferProcessorMaxPollRPS=1000
    --dynamic-config-value matching.numTaskqueueReadPartitions=1
    --dynamic-config-value matching.numTaskqueueWritePartitions=1""".split()
ROWS: Final = (
    ("one job by a worker, p50", "ms", 2.0),
    ("jobs from 64 callers", "a second", 1.3),
    ("idle after that, with the worker, processor", "cores", 2.0),
    ("idle after that, with the worker, memory (PSS)", "GB", 2.0),
)
System = Callable[[Path], AbstractContextManager[tuple[Program, Sequence[int]]]]
"""Runs in a folder; gives the agent, and the ids of the server's and the worker's processes."""


def _install() -> Path:
    """Return the folder of Temporal, after installing it. Raises BadInput without micromamba."""
    folder, uv = get_cache_folder() / "bench" / f"{SERVER}-{SDK}".replace("=", "_"), Path(sys.executable).parent / "uv"
    if not (folder / ".installed").exists():
        if shutil.which("micromamba") is None:
            raise BadInput("Temporal is installed from conda-forge; install `micromamba` first")
        commands: list[list[str | Path]] = [
            ["micromamba", "create", "-q", "-y", "-p", folder / "server", "-c", "conda-forge", SERVER],
            [uv, "venv", "-q", "--clear", "--python", sys.executable, folder / "sdk"],
            [uv, "pip", "install", "-q", "--compile-bytecode", "--python", folder / "sdk/bin/python", SDK],
        ]
        for command in commands:
            subprocess.run(command, check=True, stdout=sys.stderr, timeout=INSTALL_SEC_MAX)
        (folder / ".installed").touch()
    return folder


@contextmanager
def _run_sluicegate(folder: Path) -> Iterator[tuple[Program, Sequence[int]]]:
    checkout = Checkout(str(ROOT))
    with (
        checkout.running(folder, "sluicegate", "up", "--json") as up,
        checkout.running(folder, *USER_COMMAND, "worker") as worker,
        checkout.running(folder, *USER_COMMAND, "agent") as agent,
    ):
        yield agent, (up.pid, worker.pid)


@contextmanager
def _run_temporal(folder: Path) -> Iterator[tuple[Program, Sequence[int]]]:
    home, port = _install(), find_free_port()
    options = f"--ip 127.0.0.1 --port {port} --ui-port {find_free_port(port)} --db-filename db --log-level error"
    user: tuple[str | Path, ...] = (
        home / "sdk/bin/python",
        "-P",
        ROOT / "tests/bench/peer_user.py",
        f"127.0.0.1:{port}",
    )
    command: tuple[str | Path, ...] = (
        home / "server/bin/temporal",
        "server",
        "start-dev",
        *options.split(),
        *QUICK_OPTIONS,
    )
    with run_process(folder, *command) as server:
        wait_for_text(server, "Server:")
        with run_process(folder, *user, "worker") as worker, run_process(folder, *user, "agent") as agent:
            yield Program(agent), (server.pid, worker.pid)


def _read_usage(pids: Sequence[int]) -> tuple[float, float]:
    """Return the processor seconds so far and the GB of these processes and their descendants."""
    cpu_sec = memory_gb = 0.0
    for root in map(psutil.Process, pids):
        for process in (root, *root.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                cpu_sec += sum(process.cpu_times()[:4])
                memory_gb += process.memory_full_info().pss / 1e9
    return cpu_sec, memory_gb


def _run_round(system: System, count: int, idle_sec: float) -> tuple[float, ...]:
    """Return a value for each of `ROWS`."""
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name, system(Path(name)) as (agent, pids):
        agent.ask(f"busy {count // 3}")  # warms Java and Python
        rate = agent.ask(f"busy {count}")
        single_ms = agent.ask(f"calls {max(count // 10, 3)}")[-1]
        agent.finish()
        time.sleep(idle_sec / 2)
        before, _ = _read_usage(pids)
        time.sleep(idle_sec)
        after, memory_gb = _read_usage(pids)
    return single_ms, rate, max(after - before, 0.01) / idle_sec, memory_gb  # the clock counts hundredths


def measure(bench_results: BenchResults, *, rounds: int, count: int, idle_sec: float) -> None:
    """Rounds of ``count`` jobs in each system."""
    _install()
    results = [_run_round(system, count, idle_sec) for system in (_run_sluicegate, _run_temporal) * rounds]
    for column, (name, unit, aim) in enumerate(ROWS):
        values, baseline = ([result[column] for result in results[side::2]] for side in range(2))
        bench_results.figures.append(build_figure(name, unit, values, "Temporal's development server", baseline, aim))
