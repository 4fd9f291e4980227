"""A promotion is judged by the jobs that would then run unsupervised."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.schemas import events as ev
from tests.support.policies.audits import find
from tests.support.policies.autonomy import changes, level_request, set_level
from tests.support.worlds.world import World, agent_key, ids, policy_files

LEVELS = """
autonomy_levels:
  level_0: { name: new, rules: [{ match: { topics: ["*"] }, decision: require_approval }] }
  level_1:
    name: reader
    rules:
      - { match: { topics: [job.read] }, decision: allow }
      - { match: { topics: ["*"] }, decision: require_approval, editable: [usd], user_confirms: true }
  level_2:
    name: payer
    rules:
      - { match: { amount_usd_above: 100 }, decision: require_approval }
      - { match: { topics: ["*"] }, decision: allow }
promotion_criteria:
  { min_successful_actions: 4, max_error_rate: 0.25, review_period_days: 1, requires_human_sign_off: true, MORE }
demotion_triggers: [policy_violation, { drift: { usual_error_rate: 0.01, feared_error_rate: 0.5, threshold: 1 } }]
"""
ACTIONS = "actions: [{ topics: [job.pay], facts: { amount_usd: usd } }, { topics: [job.own], run_by: agent }]"
EVIDENCE = "evidence: { levels: [2], error_rate_ruled_out: 0.6, error_rate_expected: 0.05, confidence: 0.8 }"
"""This test needs two checked jobs."""


def build_files(criteria: str = "", forbidden_above: int = 900) -> dict[str, str]:
    limit = f"rules: [{{ match: {{ amount_usd_above: {forbidden_above} }}, decision: deny }}]"
    own = {"levels.yaml": LEVELS.replace("MORE", criteria), "actions.yaml": ACTIONS, "safety-policy.yaml": limit}
    return policy_files(**own)


def create_reader(criteria: str = "") -> World:
    world = World(build_files(criteria))
    set_level(world, 1)
    return world


def finish(world: World, job_id: str) -> None:
    for grant in world.grants(job_id):
        world.start(grant)
        world.finish(grant)


def read(world: World, count: int = 4) -> None:
    for _ in range(count):
        world.submit(job_id := world.new_id("read"), "job.read")
        finish(world, job_id)


def pay(world: World, answer: str, usd: int = 50, edited_usd: int = 5, **fields: Any) -> None:
    job_id = world.new_id("pay")
    world.submit(job_id, "job.pay", json.dumps({"usd": usd, "id": job_id}).encode(), **fields)
    edits = world.keys.seal(b'{"usd":%d}' % edited_usd, bytes(16), "", "edit")
    changed: dict[str, Any] = {
        "edit": {"edited": ["usd"], "edits": edits},
        "limit": {"constraints": '{"max_amount_usd":5}'},
    }
    world.decide(job_id, "deny" if answer == "deny" else "approve", **changed.get(answer, {}))
    finish(world, job_id)


def get_record(world: World) -> Any:
    return json.loads(world.keys.open(level_request(world).payload)[0])


@pytest.mark.parametrize(
    ("answer", "criteria"), [("deny", ""), ("edit", ""), ("limit", ""), ("deny", "topics: [job.read]")]
)
def test_reads_do_not_hide_a_payment_that_a_person_objected_to(answer: str, criteria: str) -> None:
    """The objection demotes nobody, and only good payments make up for it."""
    world = create_reader(criteria)
    pay(world, answer)
    read(world)
    for _ in range(3):
        assert changes(world) == [("set", 0, 1)]
        pay(world, "approve")
    assert [*get_record(world).items()][:3] == [("freed_jobs", 4), ("freed_errors", 1), ("denied_or_corrected", 1)]
    assert world.verify().faults == []


def test_a_users_no_counts_like_a_reviewers() -> None:
    """The agent could forge it, but only to its own disadvantage."""
    world = create_reader()
    intent = world.submit("j1", "job.own", user_can_confirm=True)
    answer = ev.Confirmation(job_id="j1", agent_id="deployer", job_hash=intent.job_hash, answer="declined")
    world.signed(agent_key("deployer"), "job.intents", "deployer", answer)
    read(world)
    assert changes(world) == [("set", 0, 1)]


@pytest.mark.parametrize("answer", ["deny", "approve", "edit"])
@pytest.mark.parametrize("fields", [{"usd": 500}, {"ask": ev.Ask(reason="")}])
def test_a_job_that_would_still_wait_is_not_freed(answer: str, fields: dict[str, Any]) -> None:
    """It is no error and no evidence, and the sign-off says that it has none."""
    world = create_reader()
    pay(world, answer, **fields)
    read(world)
    assert [get_record(world)[name] for name in ("freed_jobs", "errors", "labelled_correct")] == [0, 0, 0]
    assert "it frees none of the counted jobs" in level_request(world).reason


def test_evidence_counts_only_freed_jobs_and_their_denials() -> None:
    """One denial takes three more checked jobs."""
    world = create_reader(EVIDENCE)
    pay(world, "deny")
    for usd in (500, 500, 50, 50, 50, 50, 50):
        assert changes(world) == [("set", 0, 1)]
        pay(world, "approve", usd)
    assert (get_record(world)["labelled_correct"], get_record(world)["labelled_wrong"]) == (5, 1)


def test_a_denial_withdraws_a_promotion_that_is_no_longer_earned() -> None:
    """The request would still say that there were no errors."""
    world = create_reader()
    read(world)
    pay(world, "deny")
    ended = world.last("approval.events", ev.Resolved)
    assert (ended.kind, ended.outcome, world.verify().faults) == ("level", "withdrawn", [])


def test_a_denial_replaces_a_promotion_that_is_still_earned() -> None:
    """The new request has the denial."""
    world = create_reader()
    for answer in ("approve", "approve", "approve", "approve", "deny"):
        pay(world, answer)
    assert (get_record(world)["denied_or_corrected"], world.verify().faults) == (1, [])


@pytest.mark.parametrize(("good_jobs", "errors"), [(0, []), (4, [1])])
def test_a_finding_replaces_a_waiting_promotion(good_jobs: int, errors: list[int]) -> None:
    """The sign-off went on saying "0 errors". If the promotion is still earned, a new request has the true counts."""
    audit = "audit: { sampling: { rate: 1.0, strategy: uniform } }"
    files = build_files() | {"audit.yaml": audit}
    world = World(files | {"levels.yaml": files["levels.yaml"].replace("threshold: 1", "threshold: 99")})
    set_level(world, 1)
    for _ in range(1 + good_jobs):
        pay(world, "approve")
    read(world)
    find(world, world.events("agent.audits", ev.AuditDrawn)[0].job_id, "harmful", "mia")
    ended = {one.request_id for one in world.events("approval.events", ev.Resolved)}
    requests = world.events("approval.requests", ev.ApprovalRequest)
    waiting = [one for one in requests if one.kind == "level" and one.request_id not in ended]
    assert [json.loads(world.keys.open(one.payload)[0])["freed_errors"] for one in waiting] == errors
    assert world.verify().faults == []


@pytest.mark.parametrize(("limits", "level"), [('{"max_amount_usd":5}', 1), ("{}", 0)])
def test_a_reviewers_limit_demotes_nobody(limits: str, level: int) -> None:
    """The agent cannot have known that limit. It kept its level only if it did not ask."""
    world = create_reader()
    world.submit("j1", "job.pay", b'{"usd":50}', ask=ev.Ask(reason=""))
    world.decide("j1", "approve", constraints=limits)
    (grant,) = world.grants("j1")
    refusal: dict[str, Any] = {"granted_seq": grant.granted_seq, "code": "constraint_exceeded", "message": "too much"}
    world.write_unsigned("job.starts", grant.agent_id, ev.GrantRefused(**ids(grant), worker_id="w1", **refusal))
    world.run()
    assert (changes(world)[-1][2], world.verify().faults) == (level, [])


@pytest.mark.parametrize(("ask", "level"), [(ev.Ask(reason=""), 1), (None, 0)])
def test_asking_about_a_forbidden_job_is_no_violation(ask: ev.Ask | None, level: int) -> None:
    """The job is denied either way, but with a question it could not have run unsupervised."""
    world = create_reader()
    world.submit("j1", "job.pay", b'{"usd":1000}', ask=ask)
    assert (world.last("job.decisions", ev.Decision).decision, changes(world)[-1][2]) == ("DENY", level)


@pytest.mark.parametrize("waits_for", ["reviewer", "pause", "gate", "edit"])
def test_a_job_that_became_forbidden_later_is_no_violation(waits_for: str) -> None:
    """The same call is a violation if the agent makes it afterwards."""
    world = create_reader()
    if waits_for == "edit":
        pay(world, "edit", edited_usd=1_000)
    else:
        if waits_for == "pause":
            world.command("pause")
        world.signed(agent_key("deployer"), "job.intents", "deployer", world.intent("j1", "job.pay", b'{"usd":50}'))
        if waits_for != "gate":
            world.run()
        world.log.advance(10)
        world.activate(build_files(forbidden_above=10))
        world.command("resume")
        world.advance(5)
        if waits_for == "reviewer":
            world.decide("j1", "approve")
    assert (world.last("job.decisions", ev.Decision).decision, changes(world)) == ("DENY", [("set", 0, 1)])
    world.submit("j2", "job.pay", b'{"usd":1000}')
    assert (changes(world)[-1], world.verify().faults) == (("demoted", 1, 0), [])
