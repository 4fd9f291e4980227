"""The time that the gate adds to a tool call over HTTP, one call at a time, with default settings.

The tool reads a small file. The baseline is the same call without a gate.
"""

from __future__ import annotations

import shutil
import tempfile
import time
from pathlib import Path
from typing import Final

import httpx2

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.schemas.errors import InvariantBroken
from tests.bench.checkout import ROOT, Checkout
from tests.bench.figures import BenchResults, build_figure
from tests.bench.jobs import USER_COMMAND
from tests.bench.latency import compute_percentile

ACTION: Final = '\n  - { topics: ["job.file.read"], run_by: agent }\n'
ROWS: Final = (
    "the agent runs it, until the permission (aim 30 at p50)",
    "the agent runs it, until the reviewed output (aim 60 at p50)",
    "a worker runs it, until the reviewed output",
)


def measure(bench_results: BenchResults, *, rounds: int, count: int) -> None:
    """Measure rounds of ``count`` calls of each kind, after one warm-up round."""
    checkout = Checkout(str(ROOT))
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
        folder = Path(name)
        shutil.copytree(get_built_in_folder(), folder / "policies")
        with (folder / "policies" / "actions.yaml").open("a") as actions:
            actions.write(ACTION)
        (folder / "notes.txt").write_text("The report is ready.\n" * 50)
        with (
            checkout.running(folder, "sluicegate", "up", "--json"),
            checkout.running(folder, *USER_COMMAND, "worker"),
            checkout.running(folder, "sluicegate", "agents", "token", "researcher", "--json") as access,
            httpx2.Client(base_url=access.first_output["url"], timeout=60) as http,
        ):
            http.headers["Authorization"] = f"Bearer {access.first_output['token']}"
            results = [_run_round(http, folder / "notes.txt", count) for _ in range(rounds + 1)][1:]
    for column, row in enumerate(ROWS, 1):
        for percentile in (50, 99):
            values, baseline = (
                [compute_percentile(sorted(result[index]), percentile) for result in results] for index in (column, 0)
            )
            bench_results.figures.append(
                build_figure(f"api: {row}, p{percentile}", "ms", values, "the call without a gate", baseline)
            )


def _run_round(http: httpx2.Client, file: Path, count: int) -> list[list[float]]:
    """Return the latencies in ms: first without a gate, then one series for each of `ROWS`."""
    ungated, permitted, reviewed, by_worker = times = [list[float]() for _ in range(4)]
    for number in range(count):
        began = time.perf_counter()
        file.read_text()
        ungated.append(time.perf_counter() - began)
        began = time.perf_counter()
        job_id = _post(http, "/v1/jobs", "permitted", topic="job.file.read", payload={"number": number})
        permitted.append(time.perf_counter() - began)
        _post(http, f"/v1/jobs/{job_id}/output", "succeeded", output=file.read_text())
        reviewed.append(time.perf_counter() - began)
    for number in range(count):
        began = time.perf_counter()
        _post(http, "/v1/jobs", "succeeded", topic="job.report.read", payload={"report": number})
        by_worker.append(time.perf_counter() - began)
    return [[sec * 1_000 for sec in series] for series in times]


def _post(http: httpx2.Client, path: str, state: str, **body: object) -> str:
    response = http.post(path, json=body).json()
    if response.get("state") != state:
        raise InvariantBroken(f"the job is not `{state}`, so nothing is measured: {response}")
    return str(response["job_id"])
