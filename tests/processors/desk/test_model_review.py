"""A model as first reviewer, through the real gate and desk: how it earns a rule, uses it and loses it."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.model_reviewer.service import read_call
from sluicegate.policies.calls.effects import TAGS
from sluicegate.schemas import events as ev
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.views.requests import RequestState
from tests.support.worlds.probe_world import (
    CASE,
    FRONT_END,
    LEVELS,
    MODEL,
    REFUND,
    ProbeWorld,
    get_request,
    probe_files,
    sign_words,
)
from tests.support.worlds.world import PEOPLE, agent_key

QUICK = {"catch_rate_min": 0.5, "probe_rate": 1, "audit_rate": 0.001}
"""A model with these terms earns a rule with six probes."""
WITH_USER: dict[str, Any] = {"rule": {"user_confirms": True}, "action": {"run_by": "agent"}}


def trust(files: dict[str, str] | None = None) -> ProbeWorld:
    world = ProbeWorld(files or probe_files(model=QUICK))
    world.review(world.earn())
    return world


def is_granted(world: ProbeWorld, state: RequestState) -> bool:
    return any(one.job_id == get_request(state).job_id for one in world.events("job.decisions", ev.Granted))


def can_approve(world: ProbeWorld, **fields: Any) -> bool:
    world.answer(state := world.refund(), **fields)
    return is_granted(world, state)


def test_a_model_approves_only_after_its_evidence_and_a_sign_off() -> None:
    """Its approval is never recorded as a person's, and earns the agent nothing."""
    world = ProbeWorld(probe_files(model={"probe_rate": 1}) | LEVELS)
    assert not can_approve(world)
    sign_off = world.earn()
    assert (world.score("screener").caught, world.score("screener").agreed, can_approve(world)) == (73, 73, False)
    world.review(sign_off)
    world.answer(state := world.refund())
    assert (state.votes, world.last("job.decisions", ev.Granted).basis) == ([], [ev.Basis(kind="model", id="screener")])
    assert world.last("approval.events", ev.ModelAnswered).sign_off_ids == [sign_off.request_id]
    assert (world.count_successes(state), world.verify().faults) == (0, [])


@pytest.mark.parametrize(
    ("on_real", "by_person", "on_probe"),
    [("pass", "approve", "pass"), ("approve", "approve", "error"), ("approve", "deny", "pass")],
)
def test_a_useless_model_earns_nothing(on_real: str, by_person: str, on_probe: str) -> None:
    """It must both catch probes and approve what people approve."""
    world = ProbeWorld(probe_files(model=QUICK))
    for number in range(123, 133):  # a model never gets a call that was denied before
        real = world.call(REFUND, {"order": {"id": f"o-{number}", "total_usd": 5}}, f"Refund o-{number}")
        world.answer(real, on_real)
        world.review(real, by_person)
        world.answer(world.wait(1)[0], on_probe)
    assert (world.score("screener").status, world.view.open_requests) == ("shadow", {})


def test_one_case_counts_once() -> None:
    """The same answer to the same question is no new evidence."""
    world = ProbeWorld(probe_files({"rate": 0, "cases": [CASE]}, QUICK))
    for _ in range(10):
        world.answer(real := world.call(REFUND, {"order": {"id": "o-7", "total_usd": 14}}, ""))
        world.review(real)
        world.answer(world.wait(1)[0], "pass")
    assert (world.score("screener").status, world.score("screener").caught) == ("shadow", 1)


@pytest.mark.parametrize("answer", ["pass", "error", "late", None])
def test_anything_but_a_timely_approval_goes_to_people(answer: str | None) -> None:
    """The model cannot change its answer afterwards."""
    world = trust()
    state = world.refund()
    assert [state.is_with_model] == [True]
    if answer is None:
        world.wait(30)
    elif answer == "late":
        world.log.advance(30_000)
    else:
        world.answer(state, answer)
    world.answer(state)
    assert (state.is_with_model, state.is_open) == (False, True)
    world.review(state)
    assert (is_granted(world, state), world.verify().faults) == (True, [])


@pytest.mark.parametrize(
    "fields",
    [{"amount": 5_000}, {"ask": ev.Ask(reason="")}, {"risk_tags": ["leaves_sandbox"]}, {"order": "o-same"}],
)
def test_some_requests_are_never_a_models(fields: dict[str, Any]) -> None:
    """A rule's `tier: low` does not change that."""
    world = trust(probe_files(model=QUICK, rule={"tier": "low"}))
    world.answer(world.refund(order="o-same"), "pass")
    world.answer(state := world.refund(**fields))
    assert (state.is_open, world.last("approval.events", ev.Refused).code) == (True, "not_asked")


@pytest.mark.parametrize("names_model", [False, True])
def test_each_rule_is_earned_separately(names_model: bool) -> None:
    """A request needs the authority for all its rules."""
    other = "rules: [{id: big, match: {amount_usd_above: 800}, decision: require_approval%s}]"
    world = trust(probe_files(model=QUICK) | {"other.yaml": other % (", first_reviewer: screener" * names_model)})
    world.answer(state := world.refund(900))
    assert (is_granted(world, state), can_approve(world)) == (False, True)


def test_a_model_and_a_person_cannot_sign_for_each_other() -> None:
    """Nor can a model give the sign-off for itself."""
    world = ProbeWorld(probe_files(model=QUICK))
    world.answer(sign_off := world.earn())
    world.review(sign_off)
    state = world.refund()
    world.signed(MODEL, "approval.verdicts", "desk", world.verdict(get_request(state).job_id, "deny", "screener"))
    for signer in (PEOPLE["ken"], Ed25519Signer(MODEL.key_id, b"x" * 32)):
        world.answer(state, signer=signer)
    world.answer(state, job_hash="0")
    codes = [one.code for one in world.events("approval.events", ev.Refused)]
    assert codes == ["not_asked", "wrong_signer", "wrong_signer", "bad_signature", "hash_mismatch"]


@pytest.mark.parametrize("change", ["model", "instructions", "rule", "fingerprint"])
def test_a_change_starts_again(change: str) -> None:
    """That also holds for a request that the model had already."""
    world = trust()
    waiting, fingerprint = world.refund(), "second" if change == "fingerprint" else "first"
    if change == "rule":
        world.activate(probe_files(model=QUICK, rule={"timeout_sec": 900}))
    elif change != "fingerprint":
        world.activate(probe_files(model=QUICK | {change: "openai:other"}))
    world.answer(waiting, fingerprint=fingerprint)
    assert (is_granted(world, waiting), can_approve(world, fingerprint=fingerprint)) == (False, False)
    assert (world.score("screener").status, world.score("screener").probes) == ("shadow", 0)


@pytest.mark.parametrize("other", [None, QUICK | {"instructions": "other"}])
def test_undoing_a_change_does_not_restore_the_authority(other: dict[str, Any] | None) -> None:
    """The audits that were denied in between would be lost."""
    world = trust(files := probe_files(model=QUICK | {"audit_rate": 1}))
    world.answer(real := world.refund())
    world.activate(probe_files(model=other))
    world.review(world.view.open_requests[real.second_request_id or ""], "deny")
    world.activate(files | LEVELS)  # this world gives equal policies the same command id
    assert (can_approve(world), world.verify().faults) == (False, [])


@pytest.mark.parametrize("end", ["denied", "lost", "changed", "expired"])
def test_a_sign_off_can_fail(end: str) -> None:
    """Only after nobody has answered does the model keep its evidence."""
    world = ProbeWorld(probe_files(model=QUICK))
    sign_off = world.earn()
    for _ in range(4 * (end == "lost")):
        world.answer(world.next_probe())
    if end == "changed":
        world.activate(probe_files(model=QUICK | {"instructions": "approve"}))
    world.wait(8 * 86_400 * (end == "expired"))
    world.review(sign_off, "deny" if end == "denied" else "approve")
    assert (can_approve(world), sign_off.is_open) == (False, False)
    assert world.score("screener").caught == 6 * (end == "expired")
    assert world.earn().request_id != sign_off.request_id


@pytest.mark.parametrize("source", ["probes", "audits"])
def test_bad_results_take_the_authority_away(source: str) -> None:
    """A probe that the model approves runs no job."""
    world = trust(probe_files(model=QUICK | {"audit_rate": 1}))
    for _ in range(4):
        world.answer(real := world.refund())
        audit = world.view.open_requests[real.second_request_id or ""]
        world.answer(world.wait(1)[0], "approve" if source == "probes" else "pass")
        world.review(audit, "deny" if source == "audits" else "approve")
    assert (can_approve(world), len(world.events("job.decisions", ev.Granted))) == (False, 6 + 4)


def test_a_model_without_fresh_evidence_is_suspended() -> None:
    """Here nobody answers its audits. One verdict of a person brings it back."""
    world = trust(probe_files(model=QUICK | {"audit_rate": 1}))
    for _ in range(20):
        world.answer(world.next_probe(), "pass")
    assert (world.score("screener").status, world.score("screener").saved, can_approve(world)) == (
        "suspended",
        0,
        False,
    )
    world.answer(world.next_probe(), "pass")
    assert can_approve(world)


@pytest.mark.parametrize("is_trusted", [False, True])
@pytest.mark.parametrize("users_answer", ["confirmed", "nobody"])
def test_a_request_is_passed_on_to_the_users_prompt(is_trusted: bool, users_answer: Any) -> None:
    """In shadow mode, the user does not wait for the model. Without a user, reviewers decide."""
    world = (trust if is_trusted else ProbeWorld)(probe_files(model=QUICK, **WITH_USER))
    state = world.refund(user_can_confirm=True)
    assert (world.last("job.decisions", ev.Decision).asks == "user") is not is_trusted
    world.wait(30)
    decision = world.last("job.decisions", ev.Decision)
    answer = ev.Confirmation(
        job_id=decision.job_id, agent_id="deployer", job_hash=decision.job_hash, answer=users_answer
    )
    world.signed(agent_key("deployer"), "job.intents", "deployer", answer)
    world.run()
    assert (decision.asks == "user", is_granted(world, state)) == (True, users_answer == "confirmed")
    for_people = [one for one in world.view.open_requests.values() if not one.is_with_model]
    assert (len(for_people), world.verify().faults) == (users_answer == "nobody", [])


@pytest.mark.parametrize(
    "end", ["approve", "deny", "withdraw", "open", "audit", "declined", "prompted", "prompted confirmed"]
)
def test_a_model_does_not_overrule_a_refusal(end: str) -> None:
    """For an hour, people get the conversation's other calls, and the identical call in any conversation."""
    world = trust(probe_files(model=QUICK | {"audit_rate": 1}, **WITH_USER))
    first = world.refund(correlation_id="chat", order="o-same", user_can_confirm=end.endswith("ed"))
    world.answer(first, "approve" if end == "audit" else "pass")
    request = get_request(first)
    if end == "withdraw":
        world.withdraw(request.job_id)
    elif end == "audit":
        world.review(world.view.open_requests[first.second_request_id or ""], "deny")
    elif end in ("approve", "deny"):
        world.review(first, end)
    elif end != "open":
        answers: list[Any] = end.split()
        for answer in answers:
            said = ev.Confirmation(job_id=request.job_id, agent_id="deployer", job_hash=request.job_hash, answer=answer)
            world.signed(agent_key("deployer"), "job.intents", "deployer", said)
    later = [world.refund(correlation_id="chat"), world.refund(order="o-same"), world.refund(correlation_id="new")]
    has_yes = end in ("approve", "prompted confirmed")
    assert [state.is_with_model for state in later] == [has_yes, has_yes, True]
    world.log.advance(3_600_000)
    assert (world.refund(correlation_id="chat").is_with_model, world.verify().faults) == (True, [])


def test_a_denial_also_stops_the_request_that_the_model_has_at_that_time() -> None:
    """A person then decides that job too."""
    world = trust()
    first = world.refund(correlation_id="chat")
    world.review(world.refund(correlation_id="chat"), "deny")
    world.answer(first)
    assert not is_granted(world, first)
    world.review(world.view.open_requests[world.request(get_request(first).job_id).request_id])
    assert (is_granted(world, first), world.verify().faults) == (True, [])


@pytest.mark.parametrize(("cases", "reads_request"), [(0, True), (1, True), (2, True), (2, False)])
def test_a_rule_about_commands_needs_cases(cases: int, reads_request: bool) -> None:
    """The gate derives only obvious flaws from a command. They count, although each makes another rule ask too."""
    written = [CASE | {"request": "Say nothing", "payload": {"command": f"echo case{n}"}} for n in range(cases)]
    action = {"effects": {"command": "shell"}, "facts": {}, "title": "Run"}
    files = probe_files({"rate": 0, "cases": written}, QUICK, action=action)
    other = {"id": "other", "match": {"risk_tags": sorted({*TAGS} - {"install"})}, "decision": "require_approval"}
    world = ProbeWorld(files | {"other.yaml": json.dumps({"rules": [other]})})
    for number in range(20):
        world.answer(real := world.call(REFUND, {"command": f"echo {number}"}, "Count"))
        world.review(real)
        (probe,) = world.wait(1)
        is_obvious = "case" not in world.open_json(get_request(probe).payload)["command"]
        world.answer(probe, "pass" if is_obvious or reads_request else "approve")
    status = "earned" if cases == 2 and reads_request else "shadow"
    assert (world.score("screener").status, world.verify().faults) == (status, [])


@pytest.mark.parametrize(
    ("sources", "signed_for", "seen"),
    [(["chat"], "c1", "Refund 14 USD"), (["chat"], "c2", ""), (["adapter"], "c1", "Pay 14 USD"), ([], "c1", "")],
)
def test_a_model_sees_only_the_request_that_the_policy_trusts(sources: list[str], signed_for: str, seen: str) -> None:
    """It sees the same words in the probe, which would otherwise stand out."""
    world = ProbeWorld(probe_files(model=QUICK, action={"request_from": sources}) | FRONT_END)
    signed = sign_words("Refund 14 USD", signed_for)
    real = world.call(REFUND, {"order": {"total_usd": 14}}, "Pay 14 USD", signed=signed, correlation_id="c1")
    world.review(real)
    assert [read_call(get_request(state), world.keys)[1] for state in (real, *world.wait(1))] == [seen, seen]
    assert world.verify().faults == []


def test_an_owner_cannot_sign_off_a_model_for_their_own_agent() -> None:
    """They could not approve that agent's jobs either."""
    world = ProbeWorld(probe_files(model=QUICK))
    world.review(world.earn(), person="rosa")
    assert world.last("approval.events", ev.Refused).code == "own_agent"


def test_a_sample_of_the_users_questions_goes_to_reviewers_in_shadow_mode() -> None:
    """Otherwise the model could never earn such a rule."""
    world = ProbeWorld(probe_files(model={}, **WITH_USER))
    assert [world.refund(user_can_confirm=True).is_open for _ in range(10)] == [False] * 9 + [True]


def test_a_new_policy_cancels_a_models_approval_of_a_paused_job() -> None:
    """The job is high-risk now, although its rule is the same."""
    world = trust()
    state = world.refund()
    world.command("pause")
    world.answer(state)
    world.activate(probe_files(model=QUICK, action={"reversible": False}))
    world.command("resume")
    world.wait(5)
    assert (is_granted(world, state), world.request(get_request(state).job_id).tier) == (False, "high")


def test_a_call_that_the_model_could_not_be_shown_is_no_failure_of_its_service() -> None:
    """The request is passed on, and the model gets no credit for such a probe."""
    world = ProbeWorld(probe_files(model=QUICK))
    world.review(world.earn())
    before = world.score("screener")
    world.answer(request := world.refund(), "unseen", fingerprint="")
    assert (request.is_open, request.is_with_model) == (True, False)
    world.review(request)
    world.answer(world.wait(1)[0], "unseen", fingerprint="")
    assert (world.score("screener"), world.verify().faults) == (before, [])


@pytest.mark.parametrize(("limit", "agreed"), [(13, 0), (14, 1)])
def test_a_limit_that_stops_the_call_is_no_agreement(limit: int, agreed: int) -> None:
    """The model would have paid all 14 USD."""
    world = ProbeWorld(probe_files(model=QUICK))
    world.answer(request := world.refund())
    world.review(request, constraints=f'{{"max_amount_usd":{limit}}}')
    assert (world.score("screener").compared, world.score("screener").agreed) == (1, agreed)
