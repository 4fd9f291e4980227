"""A handler with `keep_state_sec` has one process for each conversation."""

from __future__ import annotations

import json
import math
import os
from collections.abc import Iterator
from typing import Any

import pytest

from sluicegate.grants.decision import EnforcedLimits, Refuse, Start
from sluicegate.streams.control.scopes import Stop
from sluicegate.streams.control.state import ControlState
from sluicegate.worker.attempts import build_finished
from sluicegate.worker.handler.call import Call
from sluicegate.worker.handlers import Handlers
from tests.support.handlers.handler_world import make_call_message
from tests.support.waiting import until
from tests.support.worlds.clients_events import grant

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def handlers() -> Iterator[Handlers]:
    seen: list[Any] = []

    async def remember(call: Call) -> Any:
        seen.append(call.payload)
        if call.payload == "crash":
            os._exit(3)
        if call.payload == "hang":
            call.stopping.wait(60)
        return [seen, call.has_lost_state]

    handlers = Handlers()
    handlers.add("*", remember, keep_state_sec=600)
    handlers.start()
    yield handlers
    handlers.stop()


def create(handlers: Handlers, conversation: str | None, payload: Any, agent: str = "a", **limits: Any) -> Any:
    start = Start(payload, {}, EnforcedLimits(**limits))
    return handlers.create_process(0, make_call_message(payload, agent_id=agent), start, print, conversation)


def finish(process: Any, **limits: Any) -> Any:
    process.start()
    return json.loads(build_finished(grant(), process.wait(), EnforcedLimits(**limits), asked=False).content)


def run(handlers: Handlers, conversation: str | None, payload: Any, agent: str = "a", **limits: Any) -> Any:
    return finish(create(handlers, conversation, payload, agent, **limits), **limits)


def test_only_the_jobs_of_one_conversation_share_a_process(handlers: Handlers) -> None:
    """Another agent's conversation of the same name has its own, and a job without a conversation too."""
    assert [run(handlers, "shared", number) for number in (1, 2)] == [[[1], False], [[1, 2], False]]
    others = [
        run(handlers, "other", 3),
        run(handlers, "shared", 3, "b"),
        run(handlers, None, 3),
        run(handlers, None, 3),
    ]
    assert others == [[[3], False]] * 4
    assert run(handlers, "shared", 4) == [[1, 2, 4], False]


def test_an_idle_process_ends_and_the_next_job_is_told(handlers: Handlers) -> None:
    """A process is kept only for the idle time, and the loss of its state is not hidden."""
    run(handlers, "idle", 1)
    handlers.end_idle_processes(math.inf)
    assert [run(handlers, "idle", number) for number in (2, 3)] == [[[2], True], [[2, 3], False]]


@pytest.mark.parametrize(("payload", "error"), [("crash", "Crashed"), ("hang", "Overran")])
def test_a_crash_or_an_overrun_ends_the_process(handlers: Handlers, payload: str, error: str) -> None:
    """Each job has its own limit on run time."""
    run(handlers, payload, 1, runtime_sec_max=60)
    limit_sec = 0.1 if payload == "hang" else 60
    assert run(handlers, payload, payload, runtime_sec_max=limit_sec)["error"]["type"] == error
    assert run(handlers, payload, 2) == [[2], True]


def test_a_job_that_limits_the_network_is_refused(handlers: Handlers) -> None:
    """A process that outlives its job cannot be held to that job's allowlist."""
    refusal = handlers.apply_constraints(0, Start({}, {"network_allowlist": ["example.com"]}, EnforcedLimits()))
    assert isinstance(refusal, Refuse)
    assert "network_allowlist" not in handlers.capabilities[0].describe()


@pytest.mark.parametrize(
    ("scope", "offset", "ends"),
    [("everything", 8, True), ("job:a/first", 8, True), ("agent:b", 8, False), ("everything", 7, False)],
)
def test_a_stop_ends_the_idle_processes_that_have_run_a_job_in_its_scope(
    handlers: Handlers, scope: str, offset: int, ends: bool
) -> None:
    """A kept process can act between jobs. A stop of another scope, or from before its jobs, leaves it running."""
    conversation = f"{scope} {offset}"
    for job_id in ("first", "second"):
        message = make_call_message(1, agent_id="a", job_id=job_id)
        finish(handlers.create_process(0, message, Start(1, {}), print, conversation, control_offset=7))
    *_, idle = handlers._kept._idle.values()
    handlers.end_stopped_processes(ControlState(offset=8, stops=(Stop("c1", scope, offset, 0, "operator/o", None),)))
    until(lambda: idle.process.is_closed == ends)
    assert run(handlers, conversation, 2) == ([[2], True] if ends else [[1, 1, 2], False])


def test_each_end_user_has_their_own_process(handlers: Handlers) -> None:
    """An agent that only claims to act for Ann does not get the process of the authenticated Ann."""
    answers = []
    for number, (user, source) in enumerate([("ann", "token"), ("bob", "token"), ("ann", "agent"), ("ann", "token")]):
        message = make_call_message(number, on_behalf_of=user, user_source=source)
        answers.append(finish(handlers.create_process(0, message, Start(number, {}), print, "room"))[0])
    assert answers == [[0], [1], [2], [0, 3]]
