"""An operator runs a dishonest gate or desk, whose records all fit each other, and has no reviewer's key."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from sluicegate.policies.people.thresholds import Thresholds
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.base.requests import build_request
from sluicegate.processors.desk import eligibility, second_review, verdicts
from sluicegate.processors.desk.eligibility import Voter
from sluicegate.processors.gate import ask, judge, requests, stages
from sluicegate.processors.gate import permits as gate_permits
from sluicegate.processors.gate import step as gate_step
from sluicegate.processors.gate.facts import collect_facts
from sluicegate.processors.gate.grant import grant_job
from sluicegate.processors.tree import proof
from sluicegate.processors.tree.index import ACTIVATIONS
from sluicegate.processors.verify.proven_decision import is_within
from sluicegate.processors.verify.proven_job import ProofReport
from sluicegate.schemas import events as ev
from sluicegate.streams.control import state as control_state
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.policies import permits
from tests.support.policies.break_glass import world_with_break_glass
from tests.support.policies.confirmations import CONFIRMS, edit_rules
from tests.support.worlds.every_event import edited
from tests.support.worlds.forged_proofs import forge
from tests.support.worlds.permit_world import draft_coding_files, make_permit_world
from tests.support.worlds.proven_approvals import FACTS, SIGNERS, build_files, make_world, send
from tests.support.worlds.tree_world import SignedLog, verify_as_stranger
from tests.support.worlds.world import World, agent_key

TWO: Final = {"thresholds": [{"approve": 2, "from": ["finance"]}]}
ALWAYS_SECOND: Final = {"approval_queue_policy": {}, "fatigue_controls": {"sampled_second_review_rate": 1.0}}


def decide(world: World, *people: str, job_id: str = "j1", verdict: str = "approve") -> None:
    for person in people:
        send(world, person, world.verdict(job_id, verdict, person))


def check(world: World, job_id: str = "j1", *, payload: bool = False) -> ProofReport:
    """Check the proof of a job that was granted."""
    assert job_id in [one.job_id for one in world.events("job.decisions", ev.Granted)]
    with closing(SignedLog(world)) as signed:
        return signed.check(job_id, payload=payload)


def change_requests(patch: pytest.MonkeyPatch, change: Callable[[ev.ApprovalRequest], dict[str, Any]]) -> None:
    def build_changed(*args: Any, **fields: Any) -> ev.ApprovalRequest:
        request = build_request(*args, **fields)
        return replace(request, **change(request))

    patch.setattr(requests, "build_request", build_changed)


@pytest.mark.parametrize(
    ("rule", "change", "people"),
    [
        (TWO, lambda one: {"thresholds": [*one.thresholds, replace(one.thresholds[0], approve=1)]}, ["ken"]),
        (TWO, lambda one: {"thresholds": [replace(one.thresholds[0], groups=[])], "queue": "any"}, ["ken", "ian"]),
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
        patch.setattr(eligibility, "_is_current_owner", lambda *_: False)  # an honest desk would stop the owner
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
    assert "the approval by ken, ian for mia meets what the rules ask for" in report.checked


def test_a_delegation_does_not_count_for_an_earlier_verdict() -> None:
    """The operator adds a real one from later. If they also move the verdict behind it, the signed times tell."""
    worlds = [make_world({}), make_world({})]
    for world, is_moved in zip(worlds, (False, True), strict=True):
        world.submit("j1", "job.wire.pay")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(verdicts, "resolve_voter", lambda *_: Voter("mia", "mia"))
            sent = world.signed(
                SIGNERS["ian"], "approval.verdicts", DEFAULT_DESK, world.verdict("j1", "approve", "ian")
            )
            if is_moved:
                patch.undo()
            world.run()
        world.log.advance(2_000)
        duty = ev.Duty(duty_id="d", desk=DEFAULT_DESK, action="delegate", person="mia", to="ian")
        send(world, "mia", replace(duty, until_ms=world.log.clock_ms + 60_000))
        if is_moved:
            world.log.produce(sent.topic, sent.key, sent.value, sent.headers)
            world.run()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(proof._Selection, "_iter_delegations", lambda own: own._find_first("delegation/mia/ian", 1))
        added, moved = map(check, worlds)
    assert "had not made them their deputy" in " ".join(added.faults)
    assert moved.faults == []
    assert any("mia delegated AFTER the verdict" in line for line in moved.not_proven)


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
        patch.setattr(CompiledPolicy, "has_rule_with_permit", lambda *_: True)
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
        patch.setattr(ask, "can_user_confirm", lambda *_: True)
        world.shell("git push", user_can_confirm=True)
        world.answer("confirmed")
    assert "without the approval" in " ".join(check(world).faults)


def test_an_approval_with_edits_does_not_prove_the_job_without_them() -> None:
    """The reviewer has lowered the amount."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gate_step, "_decide_edited", lambda ctx, intent, job, *_: stages.resume(ctx, intent, job))
        world = edited()
    assert "without the approval" in " ".join(check(world).faults)


def test_two_routes_need_a_person_of_each() -> None:
    """The second rule's person also met the first rule, so the job ran without anybody from the first queue."""
    other = {"id": "help", "match": {"topics": ["job.wire.*"]}, "decision": "require_approval", "route": "helpdesk"}
    for people in (("ken", "ian"), ("ian", "ken")):
        world = make_world({}, other={"rules": [other]})
        world.submit("j1", "job.wire.pay")
        decide(world, people[0])
        assert not world.grants("j1")
        decide(world, people[1])
        assert check(world).faults == []


def test_a_stranger_verifies_a_route_by_a_boolean(tmp_path: Path) -> None:
    """The journal had only a 1, which does not match `true`, so an honest request was called foreign."""
    contract = {"approval_queue_policy": {}, "routes": [{"match": {"vip": True}, "queue": "helpdesk"}]}
    world = make_permit_world(tmp_path, build_files({"route": None}, contract=contract))
    world.submit("j1", "job.wire.pay", b'{"vip":true}')
    decide(world, "ian")
    with closing(SignedLog(world)) as signed:
        assert (verify_as_stranger(signed.records).faults, signed.check("j1").faults) == ([], [])


def test_the_constraints_of_a_dropped_approval_do_not_count() -> None:
    """An honest job was not proven after a reviewer's key had been replaced."""
    world = make_world({"approvals": 2, "route": None})
    world.submit("j1", "job.wire.pay")
    send(world, "ian", world.verdict("j1", "approve", "ian", constraints='{"max_runtime_sec":10}'))
    world.activate(build_files({"approvals": 2, "route": None}, {**SIGNERS, "ian": Ed25519Signer("ian", b"n" * 32)}))
    decide(world, "ken", "mia")
    assert check(world).faults == []


@pytest.mark.parametrize(
    ("match", "message"),
    [
        ({"account": {"one_of": ["ours"]}}, "the payload has another"),
        ({"agent": {"one_of": ["reader"]}}, "the payload has another"),
        ({"amount_usd_below": 100}, "its topic has no fact `amount_usd`"),
    ],
)
def test_a_decision_cannot_rest_on_an_invented_fact(match: Any, message: str) -> None:
    """Conditions on texts, and facts of other topics, were believed although the payload was there."""
    rules = [
        {"id": "free", "match": match, "decision": "allow"},
        {"id": "rest", "match": {"topics": ["*"]}, "decision": "deny"},
    ]
    actions = [
        {"topics": ["job.wire.*"], "facts": FACTS},
        {"topics": ["job.pay.*"], "facts": {"amount_usd": {"path": "n"}}},
    ]
    world, collect = make_world({}, wires={"rules": rules}, actions={"actions": actions}), collect_facts
    conditions = world.policy.get_conditions("job.wire.pay")
    invented: dict[str, Any] = {one.name: True for one in conditions} or {"amount_usd": 5.0}

    def invent(*args: Any) -> Any:
        found = collect(*args)
        facts = [
            ev.Fact(name=name, value=float(value), source="payload", is_boolean=value is True)
            for name, value in invented.items()
        ]
        subject = replace(found.subject, facts={**found.subject.facts, **invented})
        return type(found)(subject, [*found.facts, *facts], found.features, found.level)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(judge, "collect_facts", invent)
        world.submit("j1", "job.wire.pay", b'{"account":"thief"}')
    assert message in " ".join(check(world, payload=True).faults)


def test_a_rule_of_the_gate_does_not_remove_constraints() -> None:
    """The gate adds it when earlier constraints no longer fit the policy."""
    world = make_world({"constraints": {"max_runtime_sec": 60}})
    rule = ev.RuleRef(layer="gate", id="constraints-changed", content_hash="", decision="REQUIRE_APPROVAL")

    def loosen(_ctx: Any, _job: Any, judgement: Any, rules: list[ev.RuleRef]) -> Any:
        return replace(judgement, constraints={}), [*rules, rule]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(judge, "_merge_approved_constraints", loosen)
        world.submit("j1", "job.wire.pay")
        decide(world, "ken")
    assert "cannot be recomputed" in check(world).faults[0]


def test_a_second_review_that_is_certain_cannot_be_left_out() -> None:
    """At a lower rate, the proof says that it cannot show a fair draw."""
    honest, world = (make_world({"tier": "high"}, contract=ALWAYS_SECOND) for _ in range(2))
    for one in (honest, world):
        one.submit("j1", "job.wire.pay")
    decide(honest, "ken", "mia")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(second_review, "draw_before_grant", lambda *_: False)
        decide(world, "ken")
    assert check(honest).faults == []
    assert "lacks the second review" in " ".join(check(world).faults)


def test_a_delegation_holds_only_for_its_queues() -> None:
    """Mia has let Ian act for her at the helpdesk."""
    world = make_world({})
    duty = ev.Duty(duty_id="d", desk=DEFAULT_DESK, action="delegate", person="mia", to="ian", queues=["helpdesk"])
    send(world, "mia", replace(duty, until_ms=world.log.clock_ms + 60_000))
    world.submit("j1", "job.wire.pay")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(verdicts, "resolve_voter", lambda *_: Voter("mia", "mia"))
        decide(world, "ian")
    assert "has not made them their deputy" in " ".join(check(world).faults)


@pytest.mark.parametrize(
    ("name", "result", "signed", "message"),
    [
        ("merge_permits", permits.PERMIT, {"permit": replace(permits.PERMIT, uses_max=1)}, "without the approval"),
        ("_merge_constraints", "{}", {"constraints": '{"max_runtime_sec":10}'}, "wider constraints"),
    ],
)
def test_a_permit_is_no_wider_than_what_was_signed(name: str, result: Any, signed: Any, message: str) -> None:
    """Neither in its limits nor in its constraints."""
    world = World(permits.files())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(verdicts, name, lambda *_: result)
        permits.permitted(world, **signed)
    permits.submit(world, "j1")
    assert message in " ".join(check(world).faults)


def test_a_permit_is_proven_after_an_escalation() -> None:
    """The proof lacked the escalation, and so the giver's right."""
    world = make_world({"permit": {"uses_max": 9, "lasts_sec": 3600}})
    world.submit("first", "job.wire.pay")
    request_id = world.request("first").request_id
    send(world, "ken", ev.Handling(handling_id="h", request_id=request_id, desk=DEFAULT_DESK, action="escalate"))
    send(world, "ian", world.verdict("first", "approve", "ian", permit=permits.PERMIT))
    world.submit("j1", "job.wire.pay")
    assert check(world).faults == []


def test_an_earlier_policy_does_not_lend_its_terms_to_a_request() -> None:
    """The operator adds the records of the policy from before second reviews were introduced."""
    world = make_world({"tier": "high"})
    world.activate(build_files({"tier": "high"}, contract=ALWAYS_SECOND))
    world.submit("j1", "job.wire.pay")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(second_review, "draw_before_grant", lambda *_: False)
        decide(world, "ken")
        patch.setattr(proof._Selection, "_iter_activations", lambda own: own._find_first(ACTIVATIONS, 9))
        assert "lacks the second review" in " ".join(check(world).faults)


def test_an_equal_constraint_needs_no_type() -> None:
    """A grant keeps a reviewer's constraint after a policy has removed its type."""
    policy = World().policy
    assert is_within(policy, '{"rows_max":5}', '{"rows_max":5}')
    assert not is_within(policy, '{"rows_max":6}', '{"rows_max":5}')
    assert not is_within(policy, "{}", '{"rows_max":5}')


def test_the_verdict_that_gave_a_permit_is_told_as_that_of_another_job() -> None:
    """Its reviewer has never seen this job. The report also says that others may hold a reviewer's key."""
    world = World(permits.files())
    permits.permitted(world)
    permits.submit(world, "j1")
    report = check(world)
    (line,) = [one for one in report.checked if one.startswith("the verdict")]
    assert "on ANOTHER job, first," in line
    assert any("a web UI signs for people" in one for one in report.not_proven)


def test_an_attempt_is_granted_once() -> None:
    """Two workers would pay the same approved wire."""
    world = make_world({})
    world.submit("j1", "job.wire.pay")

    def grant_twice(ctx: Any, intent: ev.Intent, job: Any) -> None:
        grant_job(ctx, intent, job)
        job.attempt.number -= 1
        grant_job(ctx, intent, job)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(stages, "grant_job", grant_twice)
        decide(world, "ken")
    assert check(world).faults == ["attempt 1 was granted although the job was running, waiting or over"]


def test_emergency_access_permits_no_grant_after_its_end() -> None:
    """Rosa has opened it for a minute."""
    world = world_with_break_glass(sec=60)
    world.submit("j1", "job.deploy.prod")
    assert check(world).faults == []
    with closing(forge(world, ev.Granted, lambda one: replace(one, at_ms=one.at_ms + 61_000))) as forged:
        assert "without the approval" in " ".join(forged.check("j1").faults)


@pytest.mark.parametrize("changes", [{"answer": "declined"}, {"job_hash": "0" * 64}])
def test_a_confirmation_must_say_yes_to_this_job(tmp_path: Path, changes: dict[str, str]) -> None:
    """The gate's own record of the answer is not believed."""
    world = make_permit_world(tmp_path, draft_coding_files())
    world.shell("git push", user_can_confirm=True)
    world.answer("confirmed")
    assert check(world).faults == []
    with closing(forge(world, ev.Confirmation, lambda one: replace(one, **changes))) as forged:
        assert "without the approval" in " ".join(forged.check("j1").faults)


def test_the_answer_to_an_audit_is_no_approval() -> None:
    """Ken has signed that a job was correct, and the desk counts that for a job that waits."""
    world = make_world({})
    world.submit("j1", "job.wire.pay")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(verdicts, "check_verdict", lambda *_: (None, ""))
        send(world, "ken", world.verdict("j1", "approve", "ken", choice="correct"))
    assert "counts the choice `correct`" in " ".join(check(world).faults)
