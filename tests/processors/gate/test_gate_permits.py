"""The limits and the ends of permits, under a rule that asks about every payment."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.processors.base.context import StepContext
from sluicegate.processors.gate import permit_store
from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.events import Ask, AuditDrawn, Decision, Held, Permit
from tests.support.policies.permits import PERMIT, files, permitted, submit, world
from tests.support.worlds.gate_world import resolve
from tests.support.worlds.world import World

__all__ = ["world"]


def test_the_same_again_runs_as_often_as_was_permitted(world: World) -> None:
    """Each use names the request that permitted it, and is counted; then people are asked again."""
    request_id = permitted(world)
    decisions = [submit(world, job_id) for job_id in ("a", "b", "c")]
    assert [decision.permit_ids for decision in decisions] == [[request_id], [request_id], []]
    assert [len(world.grants(job_id)) for job_id in ("a", "b", "c")] == [1, 1, 0]
    assert world.grants("a")[0].request_id == request_id
    assert decisions[2].request_id == world.request("c").request_id
    assert world.verify().clean


@pytest.mark.parametrize(
    "other",
    [
        {"note": "a key more"},
        {"to": "stranger"},
        {"amount": "100"},
        {"topic": "job.pay.back"},
        {"agent": "other"},
        {"risk_tags": ["prod"]},
        {"ask": Ask(reason="unsure")},
    ],
)
def test_what_is_not_the_same_is_asked_about(world: World, other: Any) -> None:
    """Other arguments, another topic, agent or tag, and a job whose agent wants a person."""
    permitted(world)
    assert submit(world, "a", **other).permit_ids == []
    assert world.grants("a") == []
    assert submit(world, "b").permit_ids


def test_nobodys_permit_lets_their_own_job_run(world: World) -> None:
    """Ken's permit covers jobs on behalf of others. A job on behalf of Ken needs another person's approval."""
    permitted(world)
    payload = json.dumps({"amount": 100, "to": "landlord", "final": False}).encode()
    world.submit("a", "job.pay.out", payload, on_behalf_of="ken")
    world.submit("b", "job.pay.out", payload, on_behalf_of="mia")
    assert [len(world.grants(job_id)) for job_id in ("a", "b")] == [0, 1]
    assert world.verify().clean


def test_a_permit_ends_with_its_time(world: World) -> None:
    """It applies one second before its end, and not one second after."""
    permitted(world)
    world.advance(3599)
    assert submit(world, "a").permit_ids
    world.advance(2)
    assert submit(world, "b").permit_ids == []


def test_a_budget_is_taken_from_and_never_exceeded(world: World) -> None:
    """Amounts add up exactly; one that is missing or negative is not covered."""
    permitted(world, permit=Permit(uses_max=9, lasts_sec=3600, budget_usd=0.3, scopes=[1]))
    decisions = [
        submit(world, f"j{number}", amount) for number, amount in enumerate((0.1, None, 0.4, -5, 0.1, 0.1, 0.1))
    ]
    assert [bool(decision.permit_ids) for decision in decisions] == [True, False, False, False, True, True, False]
    assert world.verify().clean


@pytest.mark.parametrize(("rule", "covered"), [({}, True), ({"reason": "another"}, False)])
def test_a_rule_that_changed_is_not_covered(world: World, rule: Any, covered: bool) -> None:
    """Rules are compared by content, so another snapshot with the same rule keeps the permit."""
    permitted(world)
    world.activate(files(rule, **{"bundle.yaml": "version: v2\n"}))
    assert bool(submit(world, "a").permit_ids) is covered


def test_a_denial_and_a_pause_override_a_permit(world: World) -> None:
    """After the resume, the paused job uses the permit once."""
    permitted(world)
    assert submit(world, "big", 901).decision == "DENY"
    world.command("pause", "agent:deployer")
    world.submit("p", "job.pay.out", b'{"amount":100,"to":"landlord","final":false}')
    assert world.last("job.decisions", Held).job_id == "p"
    world.command("resume", "agent:deployer")
    world.advance(5)
    assert world.last("job.decisions", Decision).permit_ids
    assert [bool(submit(world, job_id).permit_ids) for job_id in ("a", "b")] == [True, False]


@pytest.mark.parametrize("scope", ["agent:deployer", "topic:job.pay.*", "job:deployer/first", "everything"])
def test_a_revocation_ends_a_permit(world: World, scope: str) -> None:
    """The revocation may name the agent, the topic, the job whose approval gave the permit, or everything."""
    permitted(world)
    world.command("revoke", scope, reason="no more")
    assert submit(world, "a").permit_ids == []
    permitted(world, "second")
    assert submit(world, "b").permit_ids


def test_the_approvals_constraints_apply_to_jobs_under_its_permit() -> None:
    """They are merged with the rule's current constraints, and the tightest apply."""
    world = World(files({"constraints": {"max_amount_usd": 500, "max_runtime_sec": 60}}))
    permitted(world, constraints='{"max_amount_usd":200,"max_runtime_sec":60}')
    assert json.loads(submit(world, "a").constraints) == {"max_amount_usd": 200, "max_runtime_sec": 60}
    assert json.loads(world.grants("a")[0].constraints) == {"max_amount_usd": 200, "max_runtime_sec": 60}


def test_an_approval_by_timeout_gives_no_permit(world: World) -> None:
    """A permit in a resolution without a person's verdict is ignored."""
    submit(world, "first")
    resolve(world, world.request("first"), "policy:pay/paid", permit=PERMIT)
    assert submit(world, "a").permit_ids == []


def test_another_attempt_and_another_snapshot_take_no_second_use(world: World) -> None:
    """A job uses the permit once, however often it is judged or granted."""
    permitted(world)
    submit(world, "a")
    world.activate(files(**{"bundle.yaml": "version: v2\n"}))
    world.lapse(world.grants("a")[0])
    again = world.last("job.decisions", Decision)
    assert (again.job_id, bool(again.permit_ids), len(world.grants("a"))) == ("a", True, 2)
    assert [bool(submit(world, job_id).permit_ids) for job_id in ("b", "c")] == [True, False]


def test_the_giver_of_a_permit_cannot_audit_jobs_under_it() -> None:
    """Nobody approved the later job itself, so it is no label. The permit's giver is still excluded from its audit."""
    world = World(files(**{"audit-policy.yaml": "audit: { sampling: { rate: 1.0, strategy: uniform } }\n"}))
    permitted(world)
    submit(world, "a")
    world.start(world.grants("a")[0])
    world.finish(world.grants("a")[0])
    assert world.last("agent.audits", AuditDrawn).approved_by == []
    assert (world.request("a").kind, world.request("a").excluded) == ("audit", ["ken"])


def test_permits_are_bounded(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Above `PERMITS_MAX`, the permit that would expire first is dropped."""
    monkeypatch.setattr(permit_store, "PERMITS_MAX", 2)
    topics = ["job.pay.a", "job.pay.b", "job.pay.c"]
    for number, topic in enumerate(topics):
        submit(world, f"first{number}", topic=topic)
        world.decide(f"first{number}", "approve", permit=Permit(uses_max=2, lasts_sec=100 + number, scopes=[1]))
    assert [bool(submit(world, f"j{topic}", topic=topic).permit_ids) for topic in topics] == [False, True, True]


def test_a_permit_costs_one_write_and_only_where_it_is_used(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """An intent that no permit covers writes what it always wrote."""
    submit(world, "before")
    written: list[str] = []
    put = StepContext.put

    def counting(ctx: GateContext, name: str, entry: Any) -> None:
        written.append(name)
        put(ctx, name, entry)

    permit_id = permitted(world)
    monkeypatch.setattr(StepContext, "put", counting)
    submit(world, "a")
    assert [name for name in written if "permit" in name] == [f"permit/{permit_id}"]
    written.clear()
    submit(world, "b", note="another form")
    assert [name for name in written if "permit" in name] == []
