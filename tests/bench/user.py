"""The README's worker and agent as programs: `user.py worker [INSTANCE]`, `user.py agent`.

They use only what every commit that is compared has, and run with that commit's Python. Both print a line when they are
ready and end with their standard input. The agent answers each line, such as `flood COUNT`, with one of JSON.
"""

from __future__ import annotations

import json
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from sluicegate import Worker
from sluicegate.clients.agent import Agent
from sluicegate.streams.settings import Settings

THREADS: Final = 16
IN_FLIGHT: Final = 64
RESULT_SEC_MAX: Final = 300.0
START_SEC_MAX: Final = 300.0
"""The benchmark `scale` starts about thirty processes at once, which can take longer than a worker waits by default."""


def flood(agent: Agent, count: int) -> float:
    """Jobs a second, from the first `submit` until the agent has read the last result."""
    began = time.perf_counter()
    with ThreadPoolExecutor(THREADS) as threads:
        for pending in threads.map(lambda number: _submit(agent, number), range(count)):
            _expect_success(pending)
    return count / (time.perf_counter() - began)


def keep_busy(agent: Agent, count: int) -> float:
    """Jobs a second, while each of `IN_FLIGHT` callers submits one job after the other."""
    began = time.perf_counter()
    with ThreadPoolExecutor(IN_FLIGHT) as threads:
        list(threads.map(lambda number: _expect_success(_submit(agent, number)), range(count)))
    return count / (time.perf_counter() - began)


def time_calls(agent: Agent, count: int) -> list[float]:
    """Medians in ms, one job at a time: until Kafka has it, until the agent has its decision, its result."""
    times = []
    for number in range(count):
        began = time.perf_counter()
        pending = _submit(agent, number)
        submitted = time.perf_counter()
        pending.decision()
        judged = time.perf_counter()
        _expect_success(pending)
        times.append([(at - began) * 1_000 for at in (submitted, judged, time.perf_counter())])
    return [statistics.median(column) for column in zip(*times, strict=True)]


def _submit(agent: Agent, number: int) -> Any:
    return agent.submit("job.report.read", {"report": f"r-{number:07d}"}, confidence=0.9)


def _expect_success(pending: Any) -> None:
    outcome = pending.result(RESULT_SEC_MAX)
    if not (outcome.done and outcome.succeeded):
        raise SystemExit(f"a job did not succeed, so nothing is measured: {outcome}")


def main() -> None:
    """Run as the worker or as the agent."""
    if sys.argv[1] == "worker":
        handlers: Any = {"job.report.*": lambda call: {"read": call.payload["report"]}}
        worker = Worker(Settings(), handlers=handlers, instance="".join(sys.argv[2:]))
        worker.start(START_SEC_MAX)
        print("null", flush=True)
        sys.stdin.read()
        worker.stop()
        return
    with Agent(Settings(), "researcher") as agent:
        print("null", flush=True)
        for line in sys.stdin:
            what, count = line.split()
            print(
                json.dumps({"flood": flood, "busy": keep_busy, "calls": time_calls}[what](agent, int(count))),
                flush=True,
            )


if __name__ == "__main__":
    main()
