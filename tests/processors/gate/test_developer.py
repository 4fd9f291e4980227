"""In a tenant of `sluicegate dev`, the developer can confirm their own agent's jobs. That is never an approval."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest
import yaml

from sluicegate.processors.base.control import Control
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import AGENT_POOL
from tests.support.worlds.forged_proofs import forge
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import World, agent_key, policy_files

OWN, WORKERS, READ = "job.own.pay", "job.worker.pay", "job.own.look"
LEVELS = """
autonomy_levels:
  level_0: { name: watched, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
  level_1: { name: free, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria: { min_successful_actions: 2, max_error_rate: 0.25, review_period_days: 1,
                      requires_human_sign_off: true }
"""


def build_files(run_by: str = "agent", **rule: Any) -> dict[str, str]:
    """Rosa owns the agents. Payments wait for a person, and a result with a national id is held."""
    pay = {"id": "pay", "match": {"topics": ["job.*.pay"]}, "decision": "require_approval", **rule}
    documents = {
        "actions.yaml": {"actions": [{"topics": ["job.own.*"], "run_by": run_by}]},
        "safety-policy.yaml": {"rules": [pay]},
        "output-policy.yaml": {"default": {"detect": {"ssn": "quarantine"}}},
    }
    return policy_files(**{name: yaml.safe_dump(one) for name, one in documents.items()}, **{"levels.yaml": LEVELS})


@pytest.fixture
def world() -> World:
    return World(build_files(), developer="rosa")


def confirm(world: World, job_id: str, **changes: Any) -> None:
    world.decide(job_id, "approve", "rosa", **{"is_own_work": True} | changes)


def complete(world: World, job_id: str, output: Any = "paid") -> None:
    (grant,) = world.grants(job_id, AGENT_POOL)
    world.start(grant)
    world.finish(grant, json.dumps(output).encode())


def get_refusal(world: World) -> str:
    return world.last("approval.events", ev.Refused).message


def test_a_confirmation_runs_the_job_and_is_not_an_approval(world: World) -> None:
    """The grant, the desk's journal and the proof all say what it was."""
    world.submit("j", OWN)
    confirm(world, "j")
    complete(world, "j")
    assert [entry.kind for entry in world.grants("j", AGENT_POOL)[0].basis] == ["developer"]
    assert world.last("approval.events", ev.Resolved).by == "developer:rosa"
    report = SignedLog(world).check("j")
    assert (report.faults, "NO INDEPENDENT PERSON approved" in " ".join(report.checked)) == ([], True)
    assert world.verify().clean


@pytest.mark.parametrize(
    ("topic", "changes", "message"),
    [
        (OWN, {"is_own_work": False}, "confirm it in the web UI"),
        (WORKERS, {}, "another person must decide"),
    ],
)
def test_other_clients_and_other_jobs_need_a_second_person(
    world: World, topic: str, changes: dict[str, Any], message: str
) -> None:
    """Only the web UI marks a verdict as the developer's own work, and a worker's job is never theirs to confirm."""
    world.submit("j", topic)
    confirm(world, "j", **changes)
    assert (message in get_refusal(world), world.events("job.decisions", ev.Granted)) == (True, [])
    world.decide("j", "approve", "ken")
    assert world.last("job.decisions", ev.Granted).basis[0].kind == "reviewers"


def test_a_confirmation_does_not_count_towards_a_quorum() -> None:
    """A rule that asks for two people gets two independent people."""
    world = World(build_files(approvals=2), developer="rosa")
    world.submit("j", OWN)
    confirm(world, "j")
    assert (world.request("j").confirmer, "another person must decide" in get_refusal(world)) == (None, True)
    world.decide("j", "approve", "ken")
    confirm(world, "j")
    assert world.events("job.decisions", ev.Granted) == []


def test_a_confirmation_does_not_replace_the_first_of_two_queues() -> None:
    """The desk checks again that the developer decides alone."""
    second = {"id": "b", "match": {"topics": [OWN]}, "decision": "require_approval", "route": "treasury"}
    files = build_files(route="clerks") | {"more.yaml": yaml.safe_dump({"rules": [second]})}
    queues = {"clerks": {"members": ["rosa"]}, "treasury": {"members": ["ken"]}}
    files["reviewers.yaml"] += yaml.safe_dump({"queues": queues})
    world = World(files, developer="rosa")
    world.submit("j", OWN)
    confirm(world, "j")
    assert "more than one person" in get_refusal(world)


def test_a_step_of_a_workflow_cannot_be_confirmed() -> None:
    """Its approval could also unlock later steps that a worker runs."""
    steps = {
        "ask": {"type": "approval", "next": "pay"},
        "pay": {"type": "action", "topic": OWN},
    }
    flow = {"name": "flow", "trigger": "job.flow.start", "steps": steps}
    agents = [
        {"id": name, "owner": "rosa", "version": "1", "key": {"kind": "hmac"}} for name in ("bot", "workflow/flow")
    ]
    files = {"flow.yaml": yaml.safe_dump(flow), "agents.yaml": yaml.safe_dump({"agents": agents})}
    world = World(build_files() | files, developer="rosa")
    world.submit("j", OWN, agent="workflow/flow")
    assert world.request("j").confirmer is None


def test_a_confirmation_gives_no_permit() -> None:
    """Later calls would otherwise run on a permit that looks like a reviewer's."""
    world = World(build_files(permit={"uses_max": 5, "lasts_sec": 600}), developer="rosa")
    world.submit("j", OWN)
    confirm(world, "j", permit=ev.Permit(uses_max=5, lasts_sec=600, scopes=[1]))
    assert "cannot permit later jobs" in get_refusal(world)


def test_confirmed_and_released_jobs_earn_no_autonomy(world: World) -> None:
    """As many jobs that another person has approved do."""
    for job_id in ("a", "b"):
        world.submit(job_id, OWN, json.dumps({"n": job_id}).encode())
        confirm(world, job_id)
        complete(world, job_id)
    for job_id in ("c", "d"):
        world.submit(job_id, READ)
        complete(world, job_id, "SSN: 536-90-4399")
        confirm(world, job_id, choice="release")
        assert world.last("job.results", ev.Result).by == "developer:rosa"
    assert world.events("agent.autonomy", ev.LevelChanged) == []
    assert SignedLog(world).check("d").faults == []
    for job_id in ("e", "f"):
        world.submit(job_id, OWN, json.dumps({"n": job_id}).encode())
        world.decide(job_id, "approve", "ken")
        complete(world, job_id)
    assert [event.level for event in world.events("agent.autonomy", ev.LevelChanged)] == [1]
    assert world.verify().clean


def test_the_developer_can_confirm_a_call_that_they_denied_before(world: World) -> None:
    """They are shown the denial, as a reviewer is."""
    world.submit("a", OWN)
    world.decide("a", "deny", "rosa")
    world.submit("b", OWN)
    confirm(world, "b")
    assert (len(world.grants("b", AGENT_POOL)), world.verify().clean) == (1, True)


def test_the_right_ends_for_good(world: World) -> None:
    """It ends for open requests too, and no later activation can bring it back."""
    world.submit("j", OWN)
    world.activate(build_files(timeout_sec=900))
    confirm(world, "j")
    assert "`sluicegate dev` has ended" in get_refusal(world)
    world.activate(build_files(timeout_sec=800), developer="rosa")
    world.acknowledge()
    state = world.state()
    assert state.last_result is not None
    assert (state.last_result.code, state.settings.developer) == ("not_a_dev_tenant", "")
    assert world.verify().clean


def test_the_right_ends_even_while_the_policy_waits_for_a_sign_off(world: World) -> None:
    """Stopping is easier than allowing."""
    world.activate(build_files() | {"bundle.yaml": "sign_off: { people: 1 }"})
    assert (world.state().proposed is not None, world.state().settings.developer) == (True, "")


def test_a_confirmed_job_that_a_new_policy_gives_to_a_worker_asks_again(world: World) -> None:
    """The confirmation was for the agent's own code, and not for a worker's credentials."""
    world.submit("j", OWN)
    world.activate(build_files("worker"), developer="rosa")
    confirm(world, "j")
    assert (world.grants("j"), world.request("j").confirmer) == ([], None)
    world.decide("j", "approve", "ken")
    assert [entry.kind for entry in world.grants("j")[0].basis] == ["reviewers"]
    assert (SignedLog(world).check("j").faults, world.verify().clean) == ([], True)


def test_a_job_that_its_user_confirmed_asks_again_before_a_worker_gets_it() -> None:
    """The agent could have forged that confirmation."""
    world = World(build_files(user_confirms="also_high_risk"))
    intent = world.submit("j", OWN, user_can_confirm=True)
    world.activate(build_files("worker", user_confirms="also_high_risk"))
    answer = ev.Confirmation(job_id="j", agent_id="deployer", job_hash=intent.job_hash, answer="confirmed")
    world.signed(agent_key("deployer"), "job.intents", "deployer", answer)
    world.run()
    assert (world.grants("j"), world.last("job.decisions", ev.Decision).asks) == ([], "reviewers")


@pytest.mark.parametrize(
    ("cls", "change"),
    [
        (ev.VerdictAccepted, {"is_own_work": False}),
        (ev.Resolved, {"by": "rosa"}),
        (ev.Granted, {"basis": [ev.Basis(kind="reviewers")]}),
    ],
)
def test_a_proof_cannot_present_a_confirmation_as_an_approval(world: World, cls: type, change: dict[str, Any]) -> None:
    """The checker needs no trust in the desk or the gate for that."""
    world.submit("j", OWN)
    confirm(world, "j")
    assert forge(world, cls, lambda event: msgspec.structs.replace(event, **change)).check("j").faults


def test_a_proof_needs_an_activation_that_names_the_developer(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """A dishonest gate and desk could otherwise let any owner confirm their jobs."""
    honest = World(build_files())
    monkeypatch.setattr(Control, "settings", world.state().settings)
    honest.submit("j", OWN)
    confirm(honest, "j")
    monkeypatch.undo()
    assert "no developer's confirmation" in " ".join(SignedLog(honest).check("j").faults)
