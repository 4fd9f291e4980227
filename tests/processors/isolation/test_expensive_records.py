"""An expensive record is read outside the step. Only its own agent waits, and the log does not show a difference."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.processors.isolation import backlog
from sluicegate.processors.isolation import step as isolated
from sluicegate.processors.reports.replay import UNREAD, compute_log_impact
from sluicegate.schemas import events as ev
from sluicegate.schemas.sealing import AES_256_GCM
from tests.support.worlds.isolated_world import EXPENSIVE, FILES, QUIET, IsolatedWorld
from tests.support.worlds.tree_world import SignedLog, verify_as_stranger
from tests.support.worlds.world import CODEC


@pytest.fixture
def world(tmp_path: Path) -> IsolatedWorld:
    return IsolatedWorld(tmp_path)


def check_evidence(world: IsolatedWorld, job_id: str) -> None:
    """`verify` and the job's proof hold for the operator, for an auditor without keys, and after an erasure."""
    assert world.verify().faults == []
    with closing(SignedLog(world)) as log:
        assert (verify_as_stranger(log.records).faults, log.check(job_id, "deployer").faults) == ([], [])
    world.erase(job_id)
    assert world.verify().faults == []


def test_another_agent_goes_on_while_an_output_is_reviewed(world: IsolatedWorld) -> None:
    """The review takes longer than a lease, and no job of the waiting agent counts as lost."""
    large, small = world.begin("large"), world.begin("small")
    world.finish(large, EXPENSIVE.encode())
    world.finish(small)
    world.finish(world.begin("other", QUIET))
    for _ in range(4):
        world.advance(30)
    assert (world.list_outcomes(), world.verify().faults) == ({"other": "succeeded"}, [])
    world.answer_readings()
    results = [(one.job_id, one.output_safety_decision) for one in world.events("job.results", ev.Result)]
    assert results == [("other", "ALLOW"), ("large", "REDACT"), ("small", "ALLOW")]
    assert (world.verify().as_recorded, world.verify().pending) == ({}, 0)
    check_evidence(world, "large")


def test_an_agents_intents_keep_their_order_across_a_restart(world: IsolatedWorld) -> None:
    """The second call runs the script that the first one writes, and the gate must know that. A retry runs once."""
    for _ in range(2):
        world.submit("write", "job.shell", EXPENSIVE.encode(), correlation_id="chat")
    world.submit("run", "job.shell", EXPENSIVE.replace("echo >", "python").encode(), correlation_id="chat")
    world.begin("other", QUIET)
    world.isolated[0].restart()
    world.answer_readings()
    assert (world.list_decided(), len(world.grants("write"))) == (["other", "write", "run"], 1)
    assert "unknown" in world.last("job.decisions", ev.Decision).risk_tags
    assert not [name for entries in world.engines[0]._group.state.values() for name in entries if "backlog" in name]
    check_evidence(world, "write")


@pytest.mark.parametrize("change", ["pause", "policy", "erasure"])
def test_what_operators_do_during_a_reading_applies(world: IsolatedWorld, change: str) -> None:
    """The new policy denies by a tag that the first reading did not look for."""
    world.submit("j1", "job.shell", EXPENSIVE.replace("4111 1111 1111 1111", "cat .env").encode())
    if change == "policy":
        world.activate(FILES | {"actions.yaml": FILES["actions.yaml"].replace("command", "card")}, sealing=AES_256_GCM)
    elif change == "erasure":
        world.erase("j1")
    else:
        world.command("pause")
    world.answer_readings()
    assert (world.grants("j1"), world.verify().faults, world.verify().pending) == ([], [], 0)


def test_a_denial_does_not_wait_for_a_reading(world: IsolatedWorld) -> None:
    """Otherwise an agent could keep its permits by sending expensive payloads."""
    world.submit("pay", "job.pay")
    world.submit("large", "job.read", EXPENSIVE.encode())
    world.decide("pay", "deny")
    assert world.list_outcomes() == {"pay": "denied"}


def test_an_approval_does_not_overtake_a_cancellation(world: IsolatedWorld) -> None:
    """The agent has cancelled the job before anybody approved it."""
    world.submit("pay", "job.pay")
    world.submit("large", "job.read", EXPENSIVE.encode())
    world.withdraw("pay")
    world.decide("pay", "approve")
    world.answer_readings()
    assert (world.list_outcomes(), world.grants("pay")) == ({"pay": "withdrawn"}, [])


def test_a_job_that_is_cancelled_during_a_reading_gets_no_grant(world: IsolatedWorld) -> None:
    """Its intent or its approval waits ahead of the withdrawal. A forged withdrawal only delays a job."""
    world.submit("approved", "job.pay")
    world.submit("large", "job.read", EXPENSIVE.encode())
    world.decide("approved", "approve")
    for job_id in ("small", "wanted"):
        world.submit(job_id, "job.read")
    cancelled = ("approved", "large", "small")
    for job_id in cancelled:
        world.withdraw(job_id)
    world.write_unsigned("job.intents", "deployer", ev.Withdrawal(job_id="wanted", agent_id="deployer"))
    world.run()
    world.isolated[0].restart()
    world.answer_readings()
    world.advance(5)
    assert world.list_outcomes() == dict.fromkeys(cancelled, "withdrawn")
    assert [len(world.grants(job_id)) for job_id in (*cancelled, "wanted")] == [0, 0, 0, 1]
    assert not [name for entries in world.engines[0]._group.state.values() for name in entries if "backlog" in name]
    check_evidence(world, "small")


def test_an_unread_output_waits_for_a_person(world: IsolatedWorld) -> None:
    """It has no redacted form that could be released."""
    world.finish(world.begin("j1"), EXPENSIVE.encode())
    world.answer_readings(fails=True)
    assert (world.events("job.results", ev.Result), world.request("j1").choices) == ([], ["release", "destroy"])
    world.decide("j1", "approve", choice="release")
    assert (world.list_outcomes(), world.verify().assumed["unread"]) == ({"j1": "succeeded"}, 1)
    check_evidence(world, "j1")


def test_an_unread_payload_waits_for_a_person(world: IsolatedWorld) -> None:
    """The policy allows the topic. The amount is still read, so that it counts in the agent's sums."""
    world.submit("j1", "job.read", EXPENSIVE.encode())
    world.answer_readings(fails=True)
    decision = world.last("job.decisions", ev.Decision)
    assert (decision.asks, decision.rules[0].id, decision.facts[0].value) == ("reviewers", "unread", 5)
    world.decide("j1", "approve")
    assert len(world.grants("j1")) == 1
    assert compute_log_impact(world.records(), CODEC, world.policy, keys=world.keys).skipped == {UNREAD: 1}
    check_evidence(world, "j1")


def test_an_unread_payload_does_not_escape_a_denial(world: IsolatedWorld) -> None:
    """An agent must not be able to turn a denial into a question."""
    world.submit("j1", "job.shell", EXPENSIVE.replace("echo > a.py", "cat .env").encode())
    world.answer_readings(fails=True)
    assert world.last("job.decisions", ev.Decision).decision == "DENY"
    check_evidence(world, "j1")


def test_a_full_backlog_is_worked_off_without_readers(world: IsolatedWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the expensive job needs a person."""
    monkeypatch.setattr(backlog, "RECORDS_MAX", 2)
    for job_id, payload in (("large", EXPENSIVE), ("a", "{}"), ("b", "{}")):
        world.submit(job_id, "job.read", payload.encode())
    assert [one.asks for one in world.events("job.decisions", ev.Decision)] == ["reviewers", "nobody", "nobody"]


def test_no_record_waits_behind_hours_of_reading(world: IsolatedWorld) -> None:
    """The limit counts the readers' CPU time, so an outage does not reach it."""
    for job_id in "abc":
        world.submit(job_id, "job.read", EXPENSIVE.encode())
    world.answer_readings(cpu_sec=backlog.WAIT_CPU_SEC_MAX)
    assert [one.asks for one in world.events("job.decisions", ev.Decision)] == ["nobody", "nobody", "reviewers"]


def test_an_agent_that_has_had_its_share_gets_a_small_budget(
    world: IsolatedWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a stream of records that just fit into the budget would take all of a step's time."""
    monkeypatch.setattr(isolated, "BURST_SEC_MAX", 0.0)
    monkeypatch.setattr(isolated, "BUSY_SHARE_MAX", 1e-9)
    medium = json.dumps([0] * 10_000).encode()
    world.submit("first", "job.read", medium)
    world.submit("small", "job.read")
    world.submit("second", "job.read", medium)
    world.submit("other", "job.read", medium, QUIET)
    assert world.list_decided() == ["first", "small", "other"]


def test_an_unread_job_is_refused_at_the_limit_of_open_requests(world: IsolatedWorld) -> None:
    """`verify` could read the payload, and must not expect a grant."""
    world.activate(FILES | {"bundle.yaml": "version: v2"}, sealing=AES_256_GCM, open_requests_max=1)
    world.submit("pay", "job.pay")
    world.submit("large", "job.read", EXPENSIVE.encode())
    world.answer_readings(fails=True)
    assert (world.last("job.decisions", ev.Refused).code, world.verify().faults) == ("open_requests_max", [])
