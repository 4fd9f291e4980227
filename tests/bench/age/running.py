"""Run `sluicegate up` and other commands on a generated tenant as a user does, and measure what they cost."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, urlsplit

import httpx2
import psutil

from sluicegate.clients.auditor import Auditor
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.settings import Settings
from sluicegate.web.login_link import create_login_link
from tests.bench.age.generate import POLICIES, PROGRESS_SEC, report
from tests.bench.age.policy import LEAD

WAIT_SEC_MAX: Final = 12 * 3_600.0
"""The limit for one command, and for one service to catch up. A full `verify` of a year takes hours on a busy host."""
STOP_SEC_MAX: Final = 120.0
SAMPLE_SEC: Final = 0.05
IDLE_SEC: Final = 2.0
IDLE_SHARE: Final = 0.15
"""A tenant that uses less of a core than this for `IDLE_SEC` has nothing left to read."""
ANSWERS: Final = "answers"
"""The folder in which the output of each command is kept, to find out why a check has failed."""


class Cost(NamedTuple):
    """Seconds on the clock, seconds of CPU time, and MB of memory."""

    wall_sec: float
    cpu_sec: float
    memory_mb: float


class Answer(NamedTuple):
    """What a command returned. Its output is in a file, because it may be as long as the log."""

    code: int
    file: Path
    cost: Cost

    def json(self) -> Any:
        """Return the output of --json."""
        return json.loads(self.file.read_bytes())


def get_settings(folder: Path) -> Settings:
    """Return the settings with which `sluicegate` runs in a folder: the defaults."""
    return Settings(run_dir=folder / ".sluicegate", policies=folder / POLICIES)


class Installation:
    """A folder with a policy and a run folder, in which commands are run."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.settings = folder, get_settings(folder)
        self.ready: dict[str, Any] = {}
        """What `up` printed when it was ready."""
        self._up: psutil.Popen | None = None
        self._commands_count = 0
        (folder / ANSWERS).mkdir(exist_ok=True)

    def _spawn(self, words: tuple[str, ...]) -> tuple[psutil.Popen, Path]:
        self._commands_count += 1
        file = self.folder / ANSWERS / f"{self._commands_count:03}-{words[0]}.out"
        environment = {name: value for name, value in os.environ.items() if not name.startswith("SLUICEGATE_")}
        with file.open("wb") as stdout, file.with_suffix(".err").open("wb") as stderr:
            command = [sys.executable, "-m", "sluicegate", *words]
            streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": stdout, "stderr": stderr}
            return psutil.Popen(command, cwd=self.folder, env=environment, **streams), file

    def run(self, *words: str) -> Answer:
        """Run a command to its end. Its memory is the largest sum for the command and its children."""
        began, memory_bytes = time.monotonic(), 0
        reported_at = began
        with self.background(*words) as (process, file):
            while process.status() != psutil.STATUS_ZOMBIE:
                memory_bytes = max(memory_bytes, sum(map(_read_memory_bytes, _list_family(process))))
                if time.monotonic() - reported_at > 6 * PROGRESS_SEC:
                    reported_at = time.monotonic()
                    report(f"{' '.join(words[:2])}: {_read_last_line(file.with_suffix('.err'))}")
                if time.monotonic() - began > WAIT_SEC_MAX:
                    raise Unavailable(f"`{words[0]}` has not ended after {WAIT_SEC_MAX:g} s")
                time.sleep(SAMPLE_SEC)
            cost = Cost(time.monotonic() - began, sum(process.cpu_times()[:4]), memory_bytes / 1e6)
            return Answer(process.wait(), file, cost)

    @contextmanager
    def background(self, *words: str) -> Iterator[tuple[psutil.Popen, Path]]:
        """Run a command during the block, and yield it with the file of its output."""
        process, file = self._spawn(words)
        try:
            yield process, file
        finally:
            if process.poll() is None:
                process.terminate()
                try:
                    process.wait(STOP_SEC_MAX)
                except psutil.TimeoutExpired:
                    process.kill()

    @contextmanager
    def up(self, on_prepared: Callable[[], object] | None = None) -> Iterator[float]:
        """Run `sluicegate up` during the block, and yield how many seconds it took to be ready.

        ``on_prepared`` is called as soon as Kafka and its topics are prepared, and the services begin to start.
        """
        began = time.monotonic()
        first_report = get_ready_path(self.settings.run_dir, "keys", "0")
        first_report.unlink(missing_ok=True)
        with self.background("up", "--policies", POLICIES, "--json") as (process, file):
            self._up = process
            if on_prepared is not None:
                await_result("the key service", lambda: first_report.exists() or process.poll() is not None)
                if process.poll() is None:
                    on_prepared()
            await_result("`up` to be ready", lambda: file.read_bytes().endswith(b"\n") or process.poll() is not None)
            if process.poll() is not None:
                raise Unavailable(f"`up` has ended: {file.with_suffix('.err').read_text()[-2_000:]}")
            self.ready = json.loads(file.read_bytes())
            yield time.monotonic() - began

    def measure_services(self) -> dict[str, tuple[float, float]]:
        """Return the seconds of CPU time so far and the MB of memory of each process of `up`, by name."""
        assert self._up is not None
        names = {self._up.pid: "up"}
        for name, process in self.ready["processes"].items():
            names[process["pid"]] = f"{names[process['pid']]}+{name}" if process["pid"] in names else name
        costs: dict[str, tuple[float, float]] = defaultdict(lambda: (0.0, 0.0))
        for process in _list_family(self._up):
            with suppress(psutil.NoSuchProcess):
                command = " ".join(process.cmdline())
                other = "ClickHouse" if "clickhouse" in command else "others"
                name = names.get(process.pid, "Kafka" if process.name() == "java" else other)
                cpu_sec, memory_mb = costs[name]
                costs[name] = (cpu_sec + sum(process.cpu_times()[:2]), memory_mb + _read_memory_bytes(process) / 1e6)
        return dict(sorted(costs.items()))

    def await_idle(self) -> None:
        """Wait until the services have finished reading."""
        used_sec = [-IDLE_SEC]

        def is_idle() -> bool:
            used_sec.append(sum(cpu_sec for cpu_sec, _ in self.measure_services().values()))
            return used_sec[-1] - used_sec.pop(0) < IDLE_SHARE * IDLE_SEC

        await_result("the services to become idle", is_idle, IDLE_SEC)

    def await_caught_up(self) -> None:
        """Wait until ClickHouse, the Merkle tree, the web UI and all other services have read the log."""
        auditor = Auditor(self.settings)
        await_result("ClickHouse", lambda: auditor.coverage(3 * PROGRESS_SEC))
        await_result("the Merkle tree", auditor.checkpoint)
        with self.log_in() as web:

            def is_indexed() -> bool:
                response = web.get("/api/jobs")
                return response.is_success and not response.json()["progress"]["catching_up"]

            await_result("the web UI's index", is_indexed, 1.0)
        self.await_idle()

    @contextmanager
    def log_in(self, link: str = "") -> Iterator[httpx2.Client]:
        """Yield a client of the web UI that is logged in with a link; by default as the lead reviewer."""
        parts = urlsplit(link or create_login_link(self.settings, LEAD))
        with httpx2.Client(base_url=f"http://{parts.netloc}", timeout=STOP_SEC_MAX, trust_env=False) as client:
            login = client.post("/login", data=dict(parse_qsl(parts.query)))
            client.headers["x-form-token"] = login.headers["location"].partition("token=")[2]
            yield client


def await_result(subject: str, ask: Callable[[], Any], every_sec: float = 0.1, limit_sec: float = WAIT_SEC_MAX) -> Any:
    """Return the first answer of ``ask`` that is true and no Unavailable error, and report progress meanwhile."""
    began = reported_at = time.monotonic()
    while True:
        problem = ""
        try:
            if answer := ask():
                return answer
        except Unavailable as error:
            problem = f": {error}"
        now = time.monotonic()
        if now - began > limit_sec:
            raise Unavailable(f"waited {limit_sec:g} s for {subject}{problem}")
        if now - reported_at > 3 * PROGRESS_SEC:
            reported_at = now
            report(f"waiting for {subject}, {now - began:.0f} s so far{problem}")
        time.sleep(max(every_sec, 1.0) if problem else every_sec)


def _list_family(process: psutil.Process) -> list[psutil.Process]:
    with suppress(psutil.NoSuchProcess):
        return [process, *process.children(recursive=True)]
    return []


def _read_memory_bytes(process: psutil.Process) -> int:
    with suppress(psutil.NoSuchProcess):
        return int(process.memory_info().rss)
    return 0


def _read_last_line(file: Path) -> str:
    return file.read_text("utf-8", "replace").strip().rpartition("\n")[2]
