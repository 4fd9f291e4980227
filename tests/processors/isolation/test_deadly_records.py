"""A record that keeps killing a step becomes a dead letter, and nothing runs that it might have forbidden."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from sluicegate.processors.base.context import Processor
from sluicegate.processors.desk.step import PROCESSOR as DESK
from sluicegate.processors.gate.step import PROCESSOR as GATE
from sluicegate.processors.outputs.step import PROCESSOR as OUTPUTS
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import KeysUnavailable
from tests.support.engines.isolated_memory import Killed
from tests.support.worlds.isolated_world import NOISY, QUIET, IsolatedWorld
from tests.support.worlds.tree_world import SignedLog, verify_as_stranger
from tests.support.worlds.world import OPERATOR, agent_key


@pytest.fixture
def world(tmp_path: Path) -> Iterator[IsolatedWorld]:
    """Afterwards, another agent still works, and the evidence holds for a build that no longer has the bug."""
    yield (world := IsolatedWorld(tmp_path))
    world.finish(world.begin("other", QUIET))
    assert (world.list_outcomes()["other"], world.verify().faults, world.verify().pending) == ("succeeded", [], 0)
    with closing(SignedLog(world)) as log:
        assert verify_as_stranger(log.records).faults == []
        for job_id in set(world.list_decided()) - {"other"}:
            assert log.check(job_id, NOISY).faults == []


@contextmanager
def dying(processor: Processor[Any], cls: type[ev.Event], error: type[BaseException] = Killed) -> Iterator[None]:
    def die(*_: object) -> None:
        raise error

    with patch.dict(processor.handlers, {kind: die for kind in processor.handlers if kind[1] is cls}):
        yield


def list_letters(world: IsolatedWorld) -> list[tuple[str, str]]:
    return [(letter.cause.topic, letter.reason) for letter in world.events("dead.letters", ev.DeadLetter)]


def test_a_reader_takes_the_risk_after_one_death(world: IsolatedWorld) -> None:
    """The death may have had another cause, so the output is still reviewed."""
    grant = world.begin("j1")
    with patch("sluicegate.policies.snapshot.compile.review", side_effect=Killed):
        world.finish(grant)
    world.answer_readings()
    assert (world.isolated[1].death_count, world.list_outcomes(), list_letters(world)) == (1, {"j1": "succeeded"}, [])


def test_an_outage_is_not_the_fault_of_a_record(world: IsolatedWorld) -> None:
    """The process restarts many times while its next record waits for a key."""
    world.signed(agent_key(NOISY), "job.intents", NOISY, world.intent("j1", "job.read"))
    for _ in range(6):
        with dying(GATE, ev.Intent, KeysUnavailable), pytest.raises(KeysUnavailable):
            world.run()
        world.isolated[0].restart()
    world.run()
    assert len(world.grants("j1")) == 1


def test_a_new_job_is_refused_but_a_retry_is_not(world: IsolatedWorld) -> None:
    """A refusal would tell the agent that its running job has not run."""
    world.begin("running")
    with dying(GATE, ev.Intent):
        world.submit("new", "job.read")
        world.submit("running", "job.read", b'{"usd": 1}')
    assert [event.job_id for event in world.events("job.decisions", ev.Refused)] == ["new"]
    assert world.last("job.decisions", ev.Repeated).job_id == "running"
    assert list_letters(world) == [("job.intents", "step_killed")] * 2
    world.begin("next")


def test_a_cancelled_job_is_never_granted(world: IsolatedWorld) -> None:
    """Its request ends too."""
    world.submit("j1", "job.pay")
    with dying(GATE, ev.Withdrawal):
        world.withdraw("j1")
    world.decide("j1", "approve")
    assert (world.list_outcomes(), world.grants("j1")) == ({"j1": "withdrawn"}, [])
    assert world.last("approval.events", ev.Resolved).outcome == "withdrawn"


@pytest.mark.parametrize("cls", [ev.Resolution, ev.Result, ev.Incident])
def test_an_agent_is_paused_if_it_might_have_been_demoted(world: IsolatedWorld, cls: type[ev.Event]) -> None:
    """Only a later `resume` ends that pause."""
    world.command("resume", f"agent:{NOISY}")
    grant = world.begin("read")
    world.submit("pay", "job.pay")
    with dying(GATE, cls):
        world.finish(grant)
        world.decide("pay", "deny")
        world.signed(OPERATOR, "agent.incidents", NOISY, INCIDENT)
        world.run()
    world.submit("next", "job.read")
    assert (world.grants("next"), set(world.list_outcomes())) == ([], {"read", "pay"})
    assert world.list_outcomes()["read"] == "succeeded"
    assert world.last("dead.letters", ev.DeadLetter).paused_at_offset == world.state().offset
    world.command("resume", f"agent:{NOISY}")
    world.advance(2)
    assert len(world.grants("next")) == 1


INCIDENT = ev.Incident(incident_id="i1", agent_id=NOISY, kind="safety", note="seen")


def test_a_forged_record_stops_nobody(world: IsolatedWorld) -> None:
    """Otherwise one agent could use such a bug to pause another."""
    world.submit("j1", "job.pay")
    world.signed(agent_key(QUIET), "agent.incidents", NOISY, INCIDENT)
    world.signed(agent_key(QUIET), "job.intents", NOISY, ev.Withdrawal(job_id="j1", agent_id=NOISY))
    with dying(GATE, ev.Incident), dying(GATE, ev.Withdrawal):
        world.run()
    world.decide("j1", "approve")
    assert (len(list_letters(world)), len(world.grants("j1"))) == (2, 1)


def test_an_output_that_kills_its_review_is_held(world: IsolatedWorld) -> None:
    """The agent's other job is reviewed as usual."""
    first, second = world.begin("j1"), world.begin("j2")
    with patch("sluicegate.processors.base.control.Control.read_within_budget", side_effect=Killed):
        world.finish(first)
    world.finish(second)
    assert (world.last("job.results", ev.Quarantined).rule, world.list_outcomes()) == ("unread", {"j2": "succeeded"})
    assert list_letters(world) == [("job.outputs", "step_killed")]


def test_the_effect_is_unknown_if_an_output_cannot_even_be_held(world: IsolatedWorld) -> None:
    """The job is not run again without a person."""
    grant = world.begin("j1")
    with dying(OUTPUTS, ev.Output):
        world.finish(grant)
    world.advance(31)
    assert (world.request("j1").kind, list_letters(world)) == ("lost_attempt", [("job.outputs", "step_killed_again")])


@pytest.mark.parametrize("output", ["before", "after", "never"])
def test_a_job_whose_start_is_given_up_is_never_reported_as_not_run(world: IsolatedWorld, output: str) -> None:
    """Topics have no order between them, so the output can come before the start."""
    world.submit("j1", "job.read")
    (grant,) = world.grants("j1")
    if output == "before":
        world.finish(grant)
    with dying(OUTPUTS, ev.Started):
        world.start(grant)
    if output == "after":
        world.finish(grant)
    world.advance_ms(9 * 86_400_000 if output == "never" else 60_000)
    assert world.request("j1").kind == ("lost_attempt" if output == "never" else "output")


@pytest.mark.parametrize("cls", [ev.ApprovalRequest, ev.Verdict])
def test_a_request_expires_if_the_desk_gives_it_or_its_denial_up(world: IsolatedWorld, cls: type[ev.Event]) -> None:
    """Nobody else can approve what one reviewer has tried to deny."""
    with dying(DESK, cls):
        world.submit("j1", "job.pay")
        world.decide("j1", "deny")
    world.decide("j1", "approve", "mia")
    assert (world.list_outcomes(), world.grants("j1")) == ({"j1": "expired"}, [])


def test_no_older_request_is_approved_after_a_verdict_of_unknown_meaning(world: IsolatedWorld) -> None:
    """Here the safe way out kills the desk too."""
    world.submit("j1", "job.pay")
    with dying(DESK, ev.Verdict), patch("sluicegate.processors.desk.step._expire", side_effect=Killed):
        world.decide("j1", "deny")
    world.submit("j2", "job.pay")
    for job_id in ("j1", "j2"):
        world.decide(job_id, "approve", "mia")
    assert (world.grants("j1"), len(world.grants("j2"))) == ([], 1)


def test_an_error_in_a_handler_does_not_drop_an_incident(tmp_path: Path) -> None:
    """Such a record used to become a dead letter, and the agent went on as before."""
    world = IsolatedWorld(tmp_path)
    world.signed(OPERATOR, "agent.incidents", NOISY, INCIDENT)
    with dying(GATE, ev.Incident, ZeroDivisionError):
        world.submit("j1", "job.read")
    assert (world.grants("j1"), list_letters(world)) == ([], [("agent.incidents", "step_failed")])
