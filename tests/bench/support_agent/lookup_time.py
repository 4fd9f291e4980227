"""The time until a job's result with a trivial lookup, and what the lookups of other jobs cost a job without one.

Everything runs under `sluicegate up` with default settings: payloads are encrypted, and each handler and each lookup
has its own sandboxed process. The kinds of job take turns, because the speed of a shared machine drifts.
"""

from __future__ import annotations

import json
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

from sluicegate import Agent, Call, Settings, Worker
from sluicegate.schemas.errors import InvariantBroken
from tests.bench.checkout import ROOT, Checkout
from tests.bench.figures import BenchResults, build_figure
from tests.bench.user import RESULT_SEC_MAX, START_SEC_MAX

PLAIN, LOOKED_UP, STUCK = "job.plain", "job.looked-up", "job.stuck"
STUCK_COUNT: Final = 20
CALLS_PER_TURN: Final = 5
AIM: Final = 2.0
_LOOKUP: Final = {"lookup": {"age_days": "number"}}
_ACTIONS: Final = [
    {"topics": [PLAIN]},
    {"topics": [LOOKED_UP], **_LOOKUP},
    # No worker serves this pool, so these jobs wait for their answers during the whole measurement.
    {"topics": [STUCK], **_LOOKUP, "lookup_by": "absent", "lookup_timeout_sec": 300},
]
_RULES: Final = [{"id": "all", "match": {"topics": ["job.*"]}, "decision": "allow"}]
_AGENTS: Final = [{"id": "support", "owner": "olga", "version": "1", "key": {"kind": "hmac"}}]


def measure(results: BenchResults, *, rounds: int, count: int) -> None:
    """Time about ``count`` jobs of each kind in each round, one job at a time."""
    medians: dict[str, list[float]] = {"none": [], "lookup": [], "beside": []}
    with run_tenant(_ACTIONS, _RULES) as (agent, _), run_tenant(_ACTIONS[:1], _RULES) as (agent_without_lookups, _):
        kinds = {"none": (agent_without_lookups, PLAIN), "lookup": (agent, LOOKED_UP), "beside": (agent, PLAIN)}
        for submitter, topic in [*kinds.values()] * count:  # warms Java and Python
            _time_job(submitter, topic)
        for _ in range(rounds):
            stuck = [agent.submit(STUCK, {"number": time.monotonic_ns()}) for _ in range(STUCK_COUNT)]
            times_ms: dict[str, list[float]] = {kind: [] for kind in kinds}
            for kind in [*kinds] * max(count // CALLS_PER_TURN, 1):
                times_ms[kind] += [_time_job(*kinds[kind]) for _ in range(CALLS_PER_TURN)]
            for kind in kinds:
                medians[kind].append(statistics.median(times_ms[kind]))
            for job in stuck:
                job.cancel()
    against = "a job under a policy without lookups"
    beside = f"a job without a lookup while {STUCK_COUNT} jobs of its agent wait for theirs, until its result, p50"
    results.figures += [
        build_figure(
            "a job with a trivial lookup, until its result, p50", "ms", medians["lookup"], against, medians["none"], AIM
        ),
        build_figure(beside, "ms", medians["beside"], against, medians["none"], 1.0),
    ]


def _time_job(agent: Agent, topic: str) -> float:
    began = time.perf_counter()
    outcome: Any = agent.submit(topic, {"number": time.monotonic_ns()}).result(RESULT_SEC_MAX)
    if not (outcome.done and outcome.succeeded):
        raise InvariantBroken(f"a job did not succeed, so nothing is measured: {outcome}")
    return (time.perf_counter() - began) * 1_000


def _look_up(_: Call) -> dict[str, int]:
    return {"age_days": 3}


def _handle(call: Call) -> Any:
    return call.payload


@contextmanager
def run_tenant(actions: list[Any], rules: list[Any]) -> Iterator[tuple[Agent, Settings]]:
    """Run `sluicegate up` with a worker that returns each payload. Ken may decide the agent's requests."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-bench-")))
        (folder / "policy").mkdir()
        people = [{"id": name, "name": name, "roles": ["approver"]} for name in ("olga", "ken")]
        for name, key, entries in (
            ("actions", "actions", actions),
            ("rules", "rules", rules),
            ("agents", "agents", _AGENTS),
            ("reviewers", "people", people),
        ):
            (folder / "policy" / f"{name}.yaml").write_text(json.dumps({key: entries}))
        stack.enter_context(Checkout(str(ROOT)).running(folder, "sluicegate", "up", "--policies", "policy", "--json"))
        settings = Settings(run_dir=folder / ".sluicegate")
        worker = Worker(settings, handlers={"job.*": _handle})
        worker.lookup(LOOKED_UP)(_look_up)
        worker.start(START_SEC_MAX)
        stack.callback(worker.stop)
        yield stack.enter_context(Agent(settings, "support")), settings
