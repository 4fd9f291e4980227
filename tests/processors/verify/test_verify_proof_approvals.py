"""An operator runs a dishonest gate or desk, whose records all fit each other, and has no reviewer's key."""

from __future__ import annotations

import base64
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import pytest
import test_gate_permits as permits
import yaml
from msgspec.structs import replace
from permit_world import make_permit_world
from test_gate_break_glass import world_with_break_glass
from test_gate_confirmations import CONFIRMS, edit_rules
from test_verify_classes import edited
from tree_world import SignedLog
from world import PEOPLE, World, agent_key, policy_files

from sluicegate.policies.people.thresholds import Thresholds
from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.base.requests import build_request
from sluicegate.processors.desk import verdicts
from sluicegate.processors.desk.eligibility import Voter
from sluicegate.processors.gate import judge, requests
from sluicegate.processors.gate import permits as gate_permits
from sluicegate.processors.gate import step as gate_step
from sluicegate.processors.verify.proven_job import ProofReport
from sluicegate.schemas import events as ev
from sluicegate.streams.control import state as control_state
from sluicegate.streams.keys.identity import Ed25519Signer

SIGNERS: Final = {**PEOPLE, "ian": Ed25519Signer("person/ian", b"i" * 32)}
"""Ken and Mia are in finance. Rosa owns the agent, and Ian is an intern."""
TWO: Final = {"thresholds": [{"approve": 2, "from": ["finance"]}]}


def make_world(rule: dict[str, Any]) -> World:
    people = [
        {"id": name, "name": name.title(), "public_key": base64.b64encode(key.public()).decode()}
        for name, key in SIGNERS.items()
    ]
    queues = {"finance": {"members": ["ken", "mia", "rosa"]}, "helpdesk": {"members": ["ian"]}}
    wire = {"id": "wire", "match": {"topics": ["job.wire.*"]}, "decision": "require_approval", "reason": "money"}
    files = {
        "reviewers.yaml": yaml.safe_dump({"people": people, "queues": queues}),
        "wires.yaml": yaml.safe_dump({"rules": [{**wire, "route": "finance", **rule}]}),
        "actions.yaml": yaml.safe_dump({"actions": [{"topics": ["job.wire.*"], "risk_tags": ["read"]}]}),
    }
    found = policy_files(**files)
    del found["safety-policy.yaml"]
    return World(found)


def send(world: World, person: str, event: ev.Event) -> None:
    world.signed(SIGNERS[person], "approval.verdicts", DEFAULT_DESK, event)
    world.run()


def decide(world: World, *people: str, job_id: str = "j1", verdict: str = "approve") -> None:
    for person in people:
        send(world, person, world.verdict(job_id, verdict, person))


def check(world: World, job_id: str = "j1") -> ProofReport:
    """Check the proof of a job that was granted."""
    assert job_id in [one.job_id for one in world.events("job.decisions", ev.Granted)]
    with closing(SignedLog(world)) as signed:
        return signed.check(job_id)


def change_requests(patch: pytest.MonkeyPatch, change: Callable[[ev.ApprovalRequest], dict[str, Any]]) -> None:
    def build_changed(*args: Any, **fields: Any) -> ev.ApprovalRequest:
        request = build_request(*args, **fields)
        return replace(request, **change(request))

    patch.setattr(requests, "build_request", build_changed)


@pytest.mark.parametrize(
    ("rule", "change", "people"),
    [
        (TWO, lambda one: {"thresholds": [*one.thresholds, replace(one.thresholds[0], approve=1)]}, ["ken"]),
        (TWO, lambda one: {"thresholds": [replace(one.thresholds[0], groups="")], "queue": "any"}, ["ken", "ian"]),
        (TWO, lambda _: {"thresholds": [], "rules": []}, ["ken"]),
        ({}, lambda _: {"queue": "helpdesk"}, ["ian"]),
        ({}, lambda _: {"agent_owner": None}, ["rosa"]),
        ({}, lambda _: {"request_id": "request-of-another-job"}, ["ken"]),
    ],
)
def test_a_request_must_be_the_one_that_the_policy_gives(rule: Any, change: Any, people: list[str]) -> None:
    """The quorum was counted against what the request itself asked for."""
    world = make_world(rule)
    with pytest.MonkeyPatch.context() as patch:
        change_requests(patch, change)
        world.submit("j1", "job.wire.pay")
        decide(world, *people)
    assert any(fault.startswith("request request-") for fault in check(world).faults)


def test_a_rule_cannot_lose_its_settings_by_another_hash() -> None:
    """Only the beginning of the hash was compared."""
    world, add = make_world(TWO), judge.add_requested_approval

    def change_hashes(*args: Any) -> Any:
        judgement, rules = add(*args)
        return judgement, [replace(rule, content_hash=rule.content_hash[:16]) for rule in rules]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(judge, "add_requested_approval", change_hashes)
        world.submit("j1", "job.wire.pay")
        decide(world, "ian")
    assert "cannot be recomputed" in check(world).faults[0]


@pytest.mark.parametrize(
    ("rule", "voters", "message"),
    [
        ({}, [("ian", Voter("ian"))], "counts ian, who may not decide it"),
        ({}, [("ian", Voter("mia", "mia"))], "has not made them their deputy"),
        (TWO, [("ken", Voter("ken")), ("ken", Voter("mia", "mia"))], "counts ken twice"),
    ],
)
def test_only_people_who_may_decide_count_and_each_once(rule: Any, voters: Any, message: str) -> None:
    """The desk's word was taken for whom a verdict counts."""
    world = make_world(rule)
    world.submit("j1", "job.wire.pay")
    with pytest.MonkeyPatch.context() as patch:
        for person, voter in voters:
            patch.setattr(verdicts, "resolve_voter", lambda *_, voter=voter: voter)
            decide(world, person)
    assert message in " ".join(check(world).faults)


def test_a_delegate_is_proven_by_the_signature_of_the_absent_person() -> None:
    """The proof has that record, although it is about no job."""
    world = make_world(TWO)
    until_ms = world.log.clock_ms + 60_000
    send(
        world,
        "mia",
        ev.Duty(duty_id="d", desk=DEFAULT_DESK, action="delegate", person="mia", to="ian", until_ms=until_ms),
    )
    world.submit("j1", "job.wire.pay")
    decide(world, "ken", "ian")
    report = check(world)
    assert report.faults == []
    assert "the approval by ken, mia meets what the rules ask for" in report.checked


def test_an_approval_after_a_denial_does_not_count() -> None:
    """The story showed both, and said that the rules were met."""
    world = make_world({})
    world.submit("j1", "job.wire.pay")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Thresholds, "is_denied", lambda *_: False)
        decide(world, "mia", verdict="deny")
        decide(world, "ken")
    assert "although people had denied it" in " ".join(check(world).faults)


def test_the_verdicts_of_one_job_do_not_prove_another() -> None:
    """With the same payload and salt a job has the same hash, and was paid again."""
    first = make_world(TWO)
    first.submit("j1", "job.wire.pay")
    decide(first, "ken", "mia")
    assert check(first).faults == []
    world = make_world(TWO)
    with pytest.MonkeyPatch.context() as patch:
        change_requests(patch, lambda _: {"request_id": first.request("j1").request_id})
        intent = replace(first.last("job.intents", ev.Intent), job_id="again")
        world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
        world.run()
    for person, verdict in zip(("ken", "mia"), first.events("approval.verdicts", ev.Verdict), strict=True):
        send(world, person, verdict)
    assert "is about another job" in " ".join(check(world, "again").faults)


def test_a_permit_needs_a_reviewer_who_signed_one() -> None:
    """Ken approves one job, and the desk adds a permit."""
    honest, world = World(permits.files()), World(permits.files())
    permits.permitted(honest)
    permits.submit(world, "first")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(verdicts, "merge_permits", lambda _: permits.PERMIT)
        world.decide("first", "approve")
    for one in (honest, world):
        permits.submit(one, "j1")
    assert check(honest).faults == []
    assert "without the approval" in " ".join(check(world).faults)


def test_a_permit_does_not_count_where_the_policy_allows_none() -> None:
    """Ken has signed one, because the gate offered it."""
    world = World(permits.files({"permit": False}))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gate_permits, "find_permit_limits", lambda *_: replace(permits.PERMIT))
        permits.permitted(world)
        permits.submit(world, "j1")
    assert "without the approval" in " ".join(check(world).faults)


def test_emergency_access_covers_only_its_scope() -> None:
    """Rosa has opened it for another agent."""
    world = world_with_break_glass("agent:other")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(control_state, "is_covered", lambda *_: True)
        world.submit("j1", "job.deploy.prod")
    assert "without the approval" in " ".join(check(world).faults)


def test_a_user_cannot_confirm_what_the_policy_gives_to_reviewers(tmp_path: Path) -> None:
    """No person signs a confirmation, so the operator can invent one."""
    world = make_permit_world(tmp_path, edit_rules(CONFIRMS, ""))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(judge, "can_user_confirm", lambda *_: True)
        world.shell("git push", user_can_confirm=True)
        world.answer("confirmed")
    assert "without the approval" in " ".join(check(world).faults)


def test_an_approval_with_edits_does_not_prove_the_job_without_them() -> None:
    """The reviewer has lowered the amount."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gate_step, "get_edited_intent", lambda _ctx, intent, _resolution: intent)
        world = edited()
    assert "without the approval" in " ".join(check(world).faults)
