"""What `user.py` is for Sluicegate, for Temporal: `peer_user.py ADDRESS worker` or `agent`.

A job is one workflow: a rule, one activity that starts at most once, and a look at its output. It runs with the Python
that has Temporal's SDK.
"""

from __future__ import annotations

import asyncio
import fnmatch
import json
import re
import statistics
import sys
import time
import uuid
from datetime import timedelta
from typing import Any, Final

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.common import RetryPolicy
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

IN_FLIGHT: Final = 64
SECRET: Final = re.compile(r"AKIA[A-Z0-9]{16}|PRIVATE KEY|\b\d{3}-\d\d-\d{4}\b|[\w.]+@[\w.]+")


@activity.defn  # type: ignore[untyped-decorator]  # the SDK is not installed here
async def read_report(job: dict[str, str]) -> dict[str, str]:
    return {"read": job["report"]}


@workflow.defn
class GatedJob:
    """One job."""

    @workflow.run  # type: ignore[untyped-decorator]  # as above
    async def run(self, job: dict[str, str]) -> Any:
        if not fnmatch.fnmatch(job["topic"], "job.report.*"):
            return None
        limits = {"start_to_close_timeout": timedelta(seconds=30), "retry_policy": RetryPolicy(maximum_attempts=1)}
        output = await workflow.execute_activity(read_report, job, **limits)
        return None if SECRET.search(json.dumps(output)) else output


async def _time_jobs(client: Any, count: int, in_flight: int) -> list[float]:
    """Return the ms of each job."""
    numbers, times = iter(range(count)), []

    async def call() -> None:
        for number in numbers:
            began, job = time.perf_counter(), {"topic": "job.report.read", "report": f"r-{number:07d}"}
            if not await client.execute_workflow(GatedJob.run, job, id=uuid.uuid4().hex, task_queue="jobs"):
                raise SystemExit("a job did not succeed, so nothing is measured")
            times.append((time.perf_counter() - began) * 1_000)

    await asyncio.gather(*(call() for _ in range(in_flight)))
    return times


async def main(address: str, role: str) -> None:
    """Run as the worker, or as the agent, which answers `busy COUNT` and `calls COUNT` as that of `user.py` does."""
    client = await Client.connect(address)
    if role == "worker":
        await Worker(
            client,
            task_queue="jobs",
            workflows=[GatedJob],
            activities=[read_report],
            workflow_runner=UnsandboxedWorkflowRunner(),
            max_concurrent_workflow_task_polls=32,
            max_concurrent_activity_task_polls=16,
            nonsticky_to_sticky_poll_ratio=0.5,
        ).run()
        return
    print("null", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        (what, count), began = line.split(), time.perf_counter()
        times = await _time_jobs(client, int(count), IN_FLIGHT if what == "busy" else 1)
        answer = len(times) / (time.perf_counter() - began) if what == "busy" else [statistics.median(times)]
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
