"""What sizing needs: how work spreads over gates, and the bytes of a job and of an open request.

Cores are simulated by measured processor time. The gates really share one group and one backlog, on the cores that
there are. With a core each, they would be done when the busiest is, so its processor time gives the rate. That leaves
out their waiting for Kafka, so the rate by the clock stands beside it.
"""

from __future__ import annotations

import tempfile
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import psutil

from bench.checkout import ROOT, Checkout
from bench.figures import Findings, Text, figure
from bench.gate import one_round, outs_of_an_intent
from bench.jobs import USER
from bench.material import NO_LIMIT
from bench.stage import ROUND_SEC_MAX, Stage
from bench.user import THREADS
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.streams.settings import Settings

GATES: Final = (1, 2, 4)
_QUIET_SEC: Final = 2.0


def measure(stage: Stage, findings: Findings, *, rounds: int, count: int) -> None:
    """Rounds of ``count`` intents for each number of gates in turn; then the bytes."""
    outs, tenants = outs_of_an_intent(), {gates: stage.tenant(f"scale{gates}", 50) for gates in GATES}
    found = [
        {gates: one_round(stage, tenants[gates], "gate", gates, outs, f"r{number}", count) for gates in GATES}
        for number in range(rounds)
    ]
    for how, field in (("by processor time, a core each", "busiest_rate"), ("by the clock, on these cores", "rate")):
        rates = {gates: [getattr(each[gates], field) for each in found] for gates in GATES}
        for gates in GATES[1:]:
            name = f"special setup, unencrypted: {gates} gates alone, {how}"
            findings.figures.append(figure(name, "jobs granted/s", rates[gates], "one gate", rates[1]))
    findings.texts += _bytes(jobs=count // 20, requests=count // 2)


def _bytes(jobs: int, requests: int) -> list[Text]:
    """The default setup, except that one agent may have all requests open. Payloads have about 20 bytes."""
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
    return [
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
