"""How a running handler learns that it should stop, and how the stop command is answered; without Kafka."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.grants.decision import EnforcedLimits
from sluicegate.grants.outcomes import Finished, StopResponse
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Ended, Output, StopAnswered
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.control.scopes import Stop
from sluicegate.worker.attempts import build_finished
from sluicegate.worker.handler.call import Call, run_call
from sluicegate.worker.handler.frames import Note, Spend
from sluicegate.worker.handler.monitor_process import Ended as ProcessEnded
from sluicegate.worker.handler.process import ExitInfo
from sluicegate.worker.handler.stopping import KILLED_WITHIN_SEC, STOP_WITHIN_SEC, Stopped, Stopping, StopTracker
from tests.support.worlds.clients_events import grant
from tests.support.worlds.clients_world import Control

STOP = Stop("c1", "agent:a", 5, 0, "operator/olga", "drill")


def call(stopping: Stopping) -> Call:
    return Call(
        job_id="j1",
        topic="job.read",
        payload={},
        constraints={},
        attempt=1,
        agent_id="a",
        progress=lambda _: None,
        stopping=stopping,
    )


def nothing() -> None:
    """A kill callback that does nothing."""


def asked(kill: Any = nothing) -> tuple[Stopping, StopTracker]:
    """A handler that was asked to stop at 100 s."""
    stopping = Stopping()
    answers = StopTracker(stopping.ask, kill)
    answers.add_command(STOP, 100.0)
    return stopping, answers


def summarize(answers: list[StopResponse]) -> list[tuple[str, str]]:
    return [(answer.command_id, answer.answer) for answer in answers]


def ran(handler: Any, stopping: Stopping) -> Finished:
    reply = run_call(handler, call(stopping))
    assert not isinstance(reply, Note | Spend)
    ending = ExitInfo(result=reply, ended=ProcessEnded(code=0), overran=False)
    return build_finished(grant(), ending, EnforcedLimits(), asked=stopping.is_set())


def test_a_handler_learns_that_it_should_stop_and_why() -> None:
    """`is_set` and `wait` return True. The reason names the operator, the scope and the operator's note."""
    stopping, _ = asked()
    assert stopping.is_set()
    assert stopping.wait(0.0)
    assert stopping.reason == "`operator/olga` stopped `agent:a`: drill"


def test_nobody_is_asked_without_a_command() -> None:
    """A fresh handler runs on, and `check` raises nothing."""
    stopping = Stopping()
    stopping.check()
    assert not stopping.is_set()
    assert not stopping.wait(0.0)


def test_a_handler_that_raises_stopped_is_answered_as_stopped() -> None:
    """The job's output says that it was stopped, and that its side effects are not undone."""
    stopping, answers = asked()
    done = ran(lambda item: item.stopping.check(), stopping)
    assert (done.succeeded, done.stopped, done.outcome) == (False, True, "stopped")
    assert json.loads(done.content)["error"]["type"] == "Stopped"
    assert "not undone" in json.loads(done.content)["error"]["message"]
    assert summarize(answers.on_handler_ended(stopped=done.stopped)) == [("c1", "stopped")]


def test_stopped_that_nobody_asked_for_is_a_failure() -> None:
    """A handler cannot choose the outcome of its attempt."""

    def handler(_: Call) -> None:
        raise Stopped

    done = ran(handler, Stopping())
    assert (done.stopped, done.outcome) == (False, "failed")


def paid_thrice(item: Call) -> Any:
    """Does its whole work, with `wait` in the place of a sleep."""
    for _ in range(3):
        item.stopping.wait(0.001)
    return {"paid": 3}


@pytest.mark.parametrize("handler", [lambda _: {"whole": True}, lambda item: item.stopping.is_set(), paid_thrice])
def test_a_handler_that_returned_had_finished(handler: Any) -> None:
    """Its work is done whether or not it checked for a stop, so it is not reported as stopped."""
    stopping, answers = asked()
    done = ran(handler, stopping)
    assert (done.succeeded, done.outcome) == (True, "finished")
    assert summarize(answers.on_handler_ended(stopped=done.stopped)) == [("c1", "already_finished")]


def test_a_handler_that_fails_while_it_is_asked_to_stop_is_answered_as_stopped() -> None:
    """It did not finish, by whatever exception it ended; without a stop the same is a failure."""

    def handler(_: Call) -> None:
        raise InterruptedError

    stopping, answers = asked()
    done = ran(handler, stopping)
    assert (done.stopped, done.outcome, done.detail) == (True, "stopped", "InterruptedError")
    assert summarize(answers.on_handler_ended(stopped=done.stopped)) == [("c1", "stopped")]
    assert ran(handler, Stopping()).outcome == "failed"


def test_a_handler_that_does_not_end_in_time_is_killed() -> None:
    """Exactly once, after `STOP_WITHIN_SEC`; the answer to the command says that it was killed."""
    kills: list[str] = []
    _, answers = asked(lambda: kills.append("killed"))
    assert answers.enforce_deadlines(100.0 + STOP_WITHIN_SEC - 0.001) == []
    assert kills == []
    assert (
        answers.enforce_deadlines(100.0 + STOP_WITHIN_SEC) == answers.enforce_deadlines(101.0 + STOP_WITHIN_SEC) == []
    )
    assert kills == ["killed"]
    (answer,) = answers.on_handler_ended(stopped=True)
    assert (answer.answer, "and was killed" in answer.detail) == ("stopped", True)


def test_a_handler_that_even_killing_does_not_end_is_unknown() -> None:
    """The command is answered `unknown` once, after `KILLED_WITHIN_SEC`. A later exit adds no second answer."""
    _, answers = asked()
    last = 100.0 + STOP_WITHIN_SEC + KILLED_WITHIN_SEC
    assert answers.enforce_deadlines(last - 0.001) == []
    assert summarize(answers.enforce_deadlines(last)) == [("c1", "unknown")]
    assert answers.enforce_deadlines(200.0) == []
    assert answers.on_handler_ended(stopped=True) == []


def test_each_command_is_answered_once() -> None:
    """The worker sees the same stop in every loop iteration but handles it once. A second stop gets its own answer."""
    _, answers = asked()
    answers.add_command(STOP, 105.0)
    answers.add_command(Stop("c2", "everything", 6, 0, "operator/olga", None), 105.0)
    assert summarize(answers.enforce_deadlines(115.0)) == [("c1", "unknown")]
    assert summarize(answers.on_handler_ended(stopped=True)) == [("c2", "stopped")]


def test_an_attempt_is_covered_by_stops_after_its_start_only() -> None:
    """A stop does not apply to an attempt that starts after the scope was resumed."""
    control = Control().state.__class__(stops=(STOP,))
    job: tuple[str, str, list[str], str] = ("a", "job.read", [], "j1")
    assert control.find_stops_after(5, *job) == ()
    assert control.find_stops_after(4, *job) == (STOP,)


@pytest.mark.parametrize(("stopped", "outcome"), [(True, "stopped"), (False, "failed")])
def test_a_stopped_attempt_is_logged_as_stopped(stopped: bool, outcome: str) -> None:
    """The `Output` has `succeeded=False`, and `Ended` distinguishes `stopped` from `failed`."""
    codec = Codec(get_registry(""))
    done = Finished(grant=grant(), succeeded=False, content=b"{}", detail="Stopped", stopped=stopped)
    output, ended = (codec.decode(out.value) for out in WorkerEvents(codec, "w1").build_output(done, ()))
    assert isinstance(output, Output)
    assert isinstance(ended, Ended)
    assert (output.succeeded, ended.outcome) == (False, outcome)


def test_an_answer_is_written_under_the_agent_and_named_by_grant_and_command() -> None:
    """Written twice it is the same record."""
    codec = Codec(get_registry(""))
    events = WorkerEvents(codec, "w1")
    first, again = (events.build_stop_answered(grant(), StopResponse("c1", "stopped", "x"), ()) for _ in range(2))
    assert first == again
    event = codec.decode(first.value)
    assert isinstance(event, StopAnswered)
    assert (first.topic, first.key, event.command_id, event.answer) == ("job.starts", b"a", "c1", "stopped")
