"""`sluicegate run api`, which kills itself at a point of a call: the one that the file `CRASH_FILE` names, once."""

from __future__ import annotations

import functools
import inspect
import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from sluicegate.api.jobs.agent_jobs import AgentJobs
from sluicegate.api.jobs.index import JobIndex
from sluicegate.streams.kafka.client import Publisher
from tests.support.crashes.grouped_api import run_in_group

WRITES: Final = ("job.intents", "job.starts", "job.outputs")
READS: Final = ("Granted", "Grant", "AttemptStarted", "Result")
POINTS: Final = tuple(
    f"{when} {what}" for what in (*WRITES, *READS, "permission", "report") for when in ("before", "after")
)
"""Around each write to Kafka, each event that is indexed, and each step whose end is the caller's answer."""


def _die_at(when: str, names: list[str]) -> None:
    path = Path(os.environ["CRASH_FILE"])
    if path.read_text() in [f"{when} {name}" for name in names]:
        path.write_text("")
        os.kill(os.getpid(), signal.SIGKILL)


def _surround(owner: type, method: str, name_points: Callable[[Any], list[str]]) -> None:
    """Add the points that ``name_points`` finds in the method's first argument."""
    original = getattr(owner, method)

    @functools.wraps(original)
    def call(self: Any, first: Any, *args: Any, **options: Any) -> Any:
        _die_at("before", name_points(first))
        result = original(self, first, *args, **options)
        _die_at("after", name_points(first))
        return result

    @functools.wraps(original)
    async def call_async(self: Any, first: Any, *args: Any, **options: Any) -> Any:
        _die_at("before", name_points(first))
        result = await original(self, first, *args, **options)
        _die_at("after", name_points(first))
        return result

    setattr(owner, method, call_async if inspect.iscoroutinefunction(original) else call)


def main() -> None:
    """Run the command line with the points in place."""
    _surround(Publisher, "publish_all", lambda records: [record.topic for record in records])
    _surround(JobIndex, "add", lambda entries: [type(entry.event).__name__ for _, _, entry in entries])
    _surround(AgentJobs, "take_permission", lambda _: ["permission"])
    _surround(AgentJobs, "report", lambda _: ["report"])
    run_in_group(sys.argv[-1])  # so that each instance answers itself, as two may do during a rebalance
