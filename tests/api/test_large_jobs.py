"""One agent's calls for large jobs leave the agent API's event loop to other agents for half of the time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from sluicegate.api.jobs import large_jobs
from sluicegate.api.jobs.large_jobs import AgentSlots, Slot


async def list_finished(*tasks: asyncio.Task[None]) -> list[bool]:
    """Let the loop do all that needs no timer."""
    for _ in range(10):
        await asyncio.sleep(0)
    return [task.done() for task in tasks]


def test_an_agents_next_large_call_waits_as_long_as_the_last_one_worked(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another agent does not wait for it. A call that is cancelled while it waits keeps neither slot nor turn."""
    cpu, timers = SimpleNamespace(sec=0.0), list[tuple[float, Callable[[], Any]]]()
    monkeypatch.setattr(large_jobs, "time", SimpleNamespace(process_time=lambda: cpu.sec))
    monkeypatch.setattr(large_jobs, "LARGE_JOBS_MAX", 2)

    async def check() -> None:
        monkeypatch.setattr(asyncio.get_running_loop(), "call_later", lambda *timer: timers.append(timer))
        slots, first = AgentSlots(), Slot()
        await first.take(slots)
        cancelled, second, other = (asyncio.create_task(Slot().take(each)) for each in (slots, slots, AgentSlots()))
        assert await list_finished(cancelled, second, other) == [False, False, True]
        cancelled.cancel()
        cpu.sec = 0.5
        first.end_turn()  # it keeps its slot while a slow caller reads the answer
        [(pause_sec, end_pause)] = timers
        assert (pause_sec, await list_finished(second)) == (0.5, [False])
        end_pause()
        assert await list_finished(second) == [True]

    asyncio.run(check())
