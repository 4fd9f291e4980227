"""The gate judges a job on the facts that a lookup returns, and never allows it without them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.grants.decision import Refuse, Start, judge_grant
from sluicegate.grants.lookups import fail
from sluicegate.processors.reports.past_lookups import NOT_LOOKED_UP
from sluicegate.processors.reports.replay import compute_log_impact
from sluicegate.processors.verify.wording import iter_texts
from sluicegate.schemas import events as ev
from sluicegate.schemas.lookup_answers import open_texts
from sluicegate.streams.contract.topics import TOPICS
from sluicegate.testing import Gate
from sluicegate.worker.handlers import Handlers
from tests.support.worlds.finance_world import contract
from tests.support.worlds.lookup_world import GOOD, MAIL_ACTION, REFUND, REFUND_ACTION, RULES, LookupWorld, rule
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import CODEC, TENANT, agent_key

PERMIT = {"uses_max": 5, "lasts_sec": 3600, "budget_usd": 200}
OLD = GOOD | {"age_days": 45}


@pytest.fixture
def world(tmp_path: Path) -> LookupWorld:
    return LookupWorld(tmp_path)


def start(world: LookupWorld, job_id: str) -> Start:
    started = judge_grant(world.grants(job_id)[-1], 0, (), None, tenant=TENANT, pool="default", keys=world.keys)
    assert isinstance(started, Start)
    return started


@pytest.mark.parametrize(
    ("changes", "decision", "rule_id"),
    [
        ({}, "ALLOW", "refund"),
        ({"age_days": 45}, "REQUIRE_APPROVAL", "old"),
        ({"tier": "vip"}, "REQUIRE_APPROVAL", "vip"),
        ({"is_refunded": True}, "DENY", "twice"),
    ],
)
def test_rules_test_the_answer_and_not_the_payload(
    world: LookupWorld, changes: dict[str, Any], decision: str, rule_id: str
) -> None:
    """Numbers, booleans and texts come from the lookup, whatever the payload claims under the same names."""
    job = world.send(REFUND, GOOD)
    assert world.events("job.decisions", ev.Decision) == []
    world.answer(job, GOOD | changes)
    assert (world.decision(job).decision, world.rule_ids(job)) == (decision, [rule_id])
    world.check_evidence()


def test_other_jobs_do_not_wait_for_a_lookup(world: LookupWorld) -> None:
    """A job that waits for its answer holds up neither a job without a lookup nor one whose answer comes first."""
    slow, mail, quick = world.refund(None), world.mail("Hello"), world.refund()
    assert [len(world.grants(job)) for job in (slow, mail, quick)] == [0, 1, 1]


def test_the_handler_gets_the_facts_of_its_grant(world: LookupWorld) -> None:
    """Texts are decrypted, whole numbers are integers, and undeclared keys never reach the log."""
    job = world.refund(GOOD | {"card": 4111})
    assert start(world, job).facts == GOOD
    assert [fact.name for fact in world.last("job.intents", ev.LookupAnswer).facts if fact.name == "card"] == []


@pytest.mark.parametrize(
    "answer",
    [
        fail("OperationalError: the database is locked"),
        None,
        [1],
        {},
        GOOD | {"age_days": "3"},
        GOOD | {"age_days": True},
        GOOD | {"age_days": None},
        GOOD | {"is_refunded": 0},
        GOOD | {"amount_usd": -45},
        GOOD | {"tier": 1},
        GOOD | {"tier": "x" * 17_000},
    ],
)
def test_a_failed_or_malformed_answer_asks_a_person(world: LookupWorld, answer: Any) -> None:
    """No rule allows the job, the rule that might deny it does not, and the reviewer sees what went wrong."""
    job = world.refund(None)
    world.answer(job, answer)
    assert world.decision(job).asks == "reviewers"
    assert "lookup-failed" in world.rule_ids(job)
    assert open_texts(world.keys, world.request(job).looked_up)["error"]
    assert world.decision(job).message == ""
    world.check_evidence()


@pytest.mark.parametrize(
    "changes",
    [
        {"facts": [ev.Fact(name="age_days", value=float("nan"), source="worker")]},
        {"texts": None},
        {"has_failed": True},
    ],
)
def test_the_gate_validates_an_answer_itself(world: LookupWorld, changes: dict[str, Any]) -> None:
    """A worker in another language may send anything."""
    job = world.refund(None)
    world.answer(job, GOOD, **changes)
    assert "lookup-failed" in world.rule_ids(job)
    assert world.grants(job) == []
    assert world.verify().faults == []


def test_texts_under_the_agents_key_are_refused(world: LookupWorld) -> None:
    """The envelope is copied into the grant, so it must not be one that the agent can open."""
    job = world.refund(None)
    key_id = world.questions(job)[0].payload.key_id
    world.answer(job, GOOD, texts=world.keys.seal(b'{"facts": {"tier": "basic"}}', bytes(16), key_id))
    assert "lookup-failed" in world.rule_ids(job)


def test_a_late_answer_changes_nothing(world: LookupWorld) -> None:
    """After ten seconds a person is asked, and the answer that arrives then allows nothing."""
    job = world.refund(None)
    world.advance_ms(10_900)
    assert world.requests(job) == []
    world.advance_ms(200)
    world.answer(job, GOOD)
    assert len(world.requests(job)) == 1
    assert world.grants(job) == []
    world.check_evidence()


def test_an_outage_of_the_gate_does_not_make_lookups_late(world: LookupWorld) -> None:
    """The time for an answer begins when the gate has really asked, and not when the intent was written."""
    intent = world.intent("j1", REFUND, confidence=1.0)
    world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
    world.log.advance(60_000)
    world.run()
    world.advance_ms(5_000)
    world.answer("j1", GOOD)
    assert len(world.grants("j1")) == 1


def test_a_rule_denies_on_the_known_facts_although_the_lookup_failed(tmp_path: Path) -> None:
    """A partial answer can still deny a job, and a policy can deny every job whose lookup fails."""
    world = LookupWorld(tmp_path)
    assert world.rule_ids(world.refund({"is_refunded": True})) == ["twice"]
    world.change(rules=[rule("strict", "deny", {"lookup_failed": True}), *RULES])
    assert world.rule_ids(world.refund({})) == ["strict"]
    assert world.rule_ids(world.refund()) == ["refund"]
    world.check_evidence()


@pytest.mark.parametrize(
    "documents",
    [
        {"rules": [rule("young", "allow", {"age_days_below": 30}), rule("rest", "deny")]},
        {"rules": [rule("young", "allow", {"age_days_below": 30})], "bundle": {"default": "deny"}},
    ],
)
def test_a_denial_that_an_answer_could_have_avoided_asks_a_person(tmp_path: Path, documents: dict[str, Any]) -> None:
    """This holds for a last rule that denies the rest, and for a default that denies."""
    world = LookupWorld(tmp_path, **documents)
    failed, old = world.refund({}), world.refund(OLD)
    assert [world.decision(job).decision for job in (failed, old)] == ["REQUIRE_APPROVAL", "DENY"]
    world.check_evidence()


def test_only_a_person_approves_a_job_whose_lookup_failed(tmp_path: Path) -> None:
    """Neither a permit, nor a timeout, nor emergency access does, although each of them would approve the rule."""
    asks = rule("all", "require_approval", on_timeout="approve", tier="low", timeout_sec=60, permit=PERMIT)
    world = LookupWorld(tmp_path, rules=[asks], refund={"reversible": True, "risk_tags": []})
    first, second, failed = (world.send(REFUND, {"order": "o-1"}) for _ in range(3))
    world.answer(first, GOOD)
    world.decide(first, "approve", permit=ev.Permit(uses_max=5, lasts_sec=3600, budget_usd=200, scopes=[1]))
    world.answer(second, GOOD)
    assert world.decision(second).permit_ids
    world.answer(failed, GOOD | {"tier": None})
    assert world.decision(failed).asks == "reviewers"
    assert world.request(failed).permit is None
    world.wait(hours=3)
    assert world.grants(failed) == []
    assert len(world.questions(failed)) == 1


def test_a_failed_lookup_reaches_the_people_of_every_possible_rule(tmp_path: Path) -> None:
    """The amount could be of any size, so the treasury decides. It alone is enough."""
    rules = [rule("large", "require_approval", {"amount_usd_above": 1000}, route="treasury"), rule("rest", "allow")]
    world = LookupWorld(tmp_path, rules=rules)
    job = world.refund({})
    assert (world.request(job).queue, world.request(job).tier) == ("treasury", "high")
    world.approve(job, "carl")
    assert len(world.questions(job)) == 1
    world.approve(job, "tess")
    world.answer(job, {})
    assert start(world, job).facts == dict.fromkeys(GOOD)
    world.check_evidence()


def test_routes_sums_and_audits_use_looked_up_facts(tmp_path: Path) -> None:
    """A looked-up amount counts in the agent's sum and in that of all agents, once although it is looked up twice."""
    rules = [
        rule("day", "require_approval", {"amount_usd_24h_above": 100}),
        rule("all", "require_approval", {"amount_usd_24h_over_tenant_above": 1000}),
        rule("rest", "allow"),
    ]
    audit = {
        "audit": {"sampling": {"rate": 0, "strategy": "stratified"}, "mandatory": [{"match": {"age_days_above": 30}}]}
    }
    world = LookupWorld(tmp_path, rules=rules, contract=contract(({"age_days_above": 30}, "managers")), audit=audit)
    world.refund()
    world.refund()
    third = world.refund(OLD)
    assert world.request(third).queue == "managers"
    world.approve(third, "mona")
    world.answer(third, OLD)
    assert world.fact(third, "amount_usd_24h") == world.fact(third, "amount_usd_24h_over_tenant") == 135
    world.start(grant := world.grants(third)[0])
    world.finish(grant)
    assert world.last("agent.audits", ev.AuditDrawn).mandatory
    world.check_evidence()


def test_no_agent_can_read_a_looked_up_value(tmp_path: Path) -> None:
    """No record on a topic that agents or the agent API may read has a value, a sum over one, or a condition."""
    sums = {"amount_usd_24h_above": 1, "amount_usd_24h_over_tenant_above": 1, "anomaly_score_above": -0.0}
    world = LookupWorld(tmp_path, rules=[rule("sums", "require_approval", sums | {"tier": {"none_of": ["x"]}}), *RULES])
    answer = {"amount_usd": 7345, "age_days": 8123, "is_refunded": False, "tier": "platinum"}
    job = world.refund(answer)
    world.decide(job, "approve", constraints='{"max_amount_usd": 50}')
    world.answer(job, answer)
    handlers = Handlers()
    handlers.add(REFUND, lambda _: None)
    refusal = handlers.apply_constraints(0, start(world, job))
    assert isinstance(refusal, Refuse)
    assert refusal.code == "constraint_exceeded"
    assert "7345" not in refusal.message
    readable = [one.name for one in TOPICS if one.readers & {"agent", "api"} and one.name != "policy.snapshots"]
    seen = " ".join(repr(event) for _, event in world.read(*readable))
    assert "name='confidence'" in seen
    assert [one for one in ("7345.0", "=7345000000", "8123.0", "platinum", "tier:", "is_refunded") if one in seen] == []
    assert "platinum" not in " ".join(
        text for record in world.records() for text in iter_texts(CODEC.decode(record.value))
    )


def test_a_rules_message_is_in_the_decision_only_if_the_rule_certainly_matches(world: LookupWorld) -> None:
    """The model must not tell a customer that an order is too old if nobody knows its age."""
    messages = [world.decision(world.refund(answer)).message for answer in (OLD, GOOD | {"age_days": None}, GOOD)]
    assert messages == ["A colleague decides about old orders.", "", ""]


# --- who may answer


def test_an_agent_cannot_answer_its_own_lookup(world: LookupWorld) -> None:
    """Agents can write to the same Kafka topic. The forgery is an incident, and the job still waits for its pool."""
    job = world.refund(None)
    world.answer(job, GOOD, signer=agent_key("deployer"))
    refused = world.last("job.decisions", ev.Refused)
    assert (refused.code, refused.incident, world.grants(job)) == ("wrong_signer", True, [])
    world.answer(job, OLD)
    assert world.rule_ids(job) == ["old"]
    world.check_evidence()


def test_an_answer_counts_only_for_its_own_question_and_payload(world: LookupWorld) -> None:
    """Neither an answer about another payload nor a replay of the job's first answer is accepted."""
    job = world.refund(None)
    world.answer(job, GOOD, job_hash="0" * 64)
    assert world.last("job.decisions", ev.Refused).code == "hash_mismatch"
    first = world.build_answer(job, OLD)
    world.answer(job, OLD)
    world.approve(job, "carl")
    world.answer(job, OLD, lookup_id=first.lookup_id)
    assert world.grants(job) == []


# --- when a lookup runs


def test_no_lookup_runs_for_a_paused_agent(world: LookupWorld) -> None:
    """An answer that arrives during a pause is dropped, and the job is looked up again afterwards."""
    asked = world.refund(None)
    world.command("pause", "agent:deployer")
    held = world.refund(None)
    world.answer(asked, GOOD)
    assert (world.questions(held), world.grants(asked)) == ([], [])
    world.command("resume", "agent:deployer")
    world.advance_ms(1_500)
    world.answer(asked, OLD)
    assert (len(world.questions(held)), world.rule_ids(asked)) == (1, ["old"])
    world.check_evidence()


def test_no_lookup_runs_for_a_job_that_is_denied_in_any_case(tmp_path: Path) -> None:
    """The function can rely on the action's schema."""
    world = LookupWorld(tmp_path, refund={"payload_schema": {"type": "object", "required": ["order"]}})
    job = world.send(REFUND, {})
    assert (world.questions(job), world.rule_ids(job)) == ([], ["payload-schema"])
    world.check_evidence()


def test_a_lookup_gets_the_jobs_user_and_limits(tmp_path: Path) -> None:
    """The allowlist of a rule that can match limits the lookup too."""
    limits = {"network_allowlist": ["db.example"], "max_amount_usd": 5}
    world = LookupWorld(tmp_path, rules=[rule("all", "allow_with_constraints", constraints=limits)])
    (question,) = world.questions(world.refund(None, on_behalf_of="ann"))
    assert (question.on_behalf_of, question.user_source) == ("ann", "agent")
    assert question.constraints == '{"network_allowlist":["db.example"]}'


def test_a_job_can_be_withdrawn_while_it_waits_for_its_answer(world: LookupWorld) -> None:
    """The answer and the timers that follow change nothing."""
    job = world.refund(None)
    world.withdraw(job)
    world.answer(job, GOOD)
    world.wait(hours=1)
    assert (world.last("job.decisions", ev.Closed).outcome, world.grants(job)) == ("withdrawn", [])
    world.check_evidence()


def test_a_missing_topic_of_the_lookups_pool_asks_a_person(tmp_path: Path) -> None:
    """The gate must not write where Kafka would refuse, because that would stop it."""
    world = LookupWorld(tmp_path, refund={"lookup_by": "records"})
    world.missing_topics = frozenset({"job.grants.records"})
    job = world.refund(None)
    world.advance_ms(12_000)
    assert world.questions(job) == []
    assert "lookup-failed" in world.rule_ids(job)
    world.check_evidence()


def test_a_new_policy_looks_the_facts_up_again(world: LookupWorld) -> None:
    """The answer to the old policy's question lacks the new fact, which must not count as a failure."""
    job = world.refund(None)
    action = REFUND_ACTION | {"lookup": {**REFUND_ACTION["lookup"], "is_gift": "boolean"}}
    world.change(actions={"actions": [action, MAIL_ACTION]})
    world.answer(job, GOOD)
    world.answer(job, GOOD | {"is_gift": False})
    assert world.rule_ids(job) == ["refund"]
    world.check_evidence()


def test_a_grant_that_lapses_is_looked_up_again(world: LookupWorld) -> None:
    """The next grant does not rest on facts from before the wait."""
    job = world.refund()
    world.wait(hours=1)
    world.lapse(world.grants(job)[0])
    world.answer(job, GOOD | {"is_refunded": True})
    assert (world.rule_ids(job), len(world.grants(job))) == (["twice"], 1)
    world.check_evidence()


def test_an_edit_is_looked_up_again(world: LookupWorld) -> None:
    """The second question has the edited payload."""
    job = world.refund(GOOD | {"amount_usd": 500})
    world.edit(job, order="o-other")
    assert world.keys.open(world.questions(job)[1].payload)[0] == b'{"order":"o-other"}'
    world.answer(job, GOOD | {"amount_usd": 400})
    assert start(world, job).facts["amount_usd"] == 400
    world.check_evidence()


LARGE = GOOD | {"amount_usd": 500}


@pytest.mark.parametrize(
    ("approved", "later", "is_covered"),
    [
        (OLD, OLD, True),
        (OLD, GOOD, True),
        (OLD, OLD | {"age_days": 46.5}, True),
        (OLD, OLD | {"age_days": 50}, False),
        (OLD, OLD | {"amount_usd": 45.01}, False),
        (OLD, OLD | {"amount_usd": 44}, True),
        (OLD, OLD | {"tier": "vip"}, False),  # the rule `old` hides the rule `vip`
        (OLD, {}, False),
        (LARGE | {"age_days": 30}, LARGE | {"age_days": 31}, False),
        (LARGE, LARGE | {"age_days": 29}, True),
        ({}, {}, True),
        ({}, GOOD, True),
        ({}, OLD, False),
    ],
)
def test_an_approval_does_not_cover_worse_facts(
    world: LookupWorld, approved: dict[str, Any], later: dict[str, Any], is_covered: bool
) -> None:
    """If the facts are worse after the approval, people are asked again, and their second approval counts."""
    job = world.refund(approved)
    assert world.approve(job, "carl") == [0]
    world.answer(job, later)
    assert (len(world.grants(job)), len(world.requests(job))) == ((1, 1) if is_covered else (0, 2))
    if not is_covered:
        world.approve(job, "carl")
        world.answer(job, later)
        assert len(world.grants(job)) == 1
    world.check_evidence()


def test_a_denial_on_looked_up_facts_demotes_nobody(tmp_path: Path) -> None:
    """The agent could not know the facts. It is still demoted for breaking a rule about its own payload."""
    levels = {f"level_{level}": {"name": "any", "rules": [rule("all", "allow")]} for level in (0, 1)}
    autonomy = {"autonomy_levels": levels, "demotion_triggers": ["policy_violation"]}
    rules = [rule("unsure", "deny", {"confidence_above": 0.99, "retry_count_above": 0}), *RULES]
    world = LookupWorld(tmp_path, rules=rules, autonomy=autonomy)
    world.command("set_level", "agent:deployer", level=1, reason="test")
    world.answer(world.send(REFUND, {}), GOOD | {"is_refunded": True})
    changes = [one.change for one in world.events("agent.autonomy", ev.LevelChanged)]
    world.send(REFUND, {})
    assert (changes, world.last("agent.autonomy", ev.LevelChanged).change) == (["set"], "demoted")


# --- evidence


def test_the_log_verifies_after_an_erasure_and_keeps_the_numbers(world: LookupWorld) -> None:
    """Texts and details become unreadable. The decision is still recomputed, from the numbers in the signed answer."""
    job = world.refund(OLD | {"tier": "vip", "details": {"name": "Ann"}})
    world.approve(job, "carl")
    world.answer(job, OLD | {"tier": "vip"})
    world.erase(job)
    world.check_evidence()
    assert world.fact(job, "age_days") == 45
    with pytest.raises(Exception, match="erased"):
        open_texts(world.keys, world.request(job).looked_up)


@pytest.mark.parametrize("is_erased", [False, True])
def test_verify_and_proofs_notice_facts_that_the_pool_has_not_signed(world: LookupWorld, is_erased: bool) -> None:
    """A gate that records a younger order than the worker has answered is found out, even after an erasure."""
    job = world.refund()
    if is_erased:
        world.erase(job)

    def forge(event: ev.Event) -> ev.Event:
        assert isinstance(event, ev.PrivateFacts)
        facts, read = (
            [replace(fact, value=2.0) if fact.name == "age_days" else fact for fact in facts]
            for facts in (event.facts, event.read_facts)
        )
        return replace(event, facts=facts, read_facts=read)

    records = [
        replace(record, value=CODEC.encode(forge(CODEC.decode(record.value))))
        if record.topic == "job.facts"
        else record
        for record in world.records()
    ]
    signed = SignedLog(world, records)
    assert world.verify(records).faults
    assert "other looked-up facts than the signed answer" in " ".join(signed.check(job).faults)
    signed.close()


def test_policy_impact_uses_the_recorded_answers(world: LookupWorld) -> None:
    """A new condition on a looked-up text is evaluated. A job for which a new fact was never looked up is skipped."""
    world.refund(GOOD | {"tier": "gold"})
    world.refund()
    records = world.records()
    world.change(rules=[rule("gold", "deny", {"tier": {"one_of": ["gold"]}}), *RULES])
    report = compute_log_impact(records, CODEC, world.policy, keys=world.keys)
    assert (report.intents, report.tightened, report.skipped) == (2, {"rules/gold": 1}, {})
    world.change(actions={"actions": [REFUND_ACTION | {"lookup": {**REFUND_ACTION["lookup"], "is_gift": "boolean"}}]})
    assert compute_log_impact(records, CODEC, world.policy, keys=world.keys).skipped == {NOT_LOOKED_UP: 2}


def test_a_job_without_an_application_waits_for_no_answer(tmp_path: Path) -> None:
    """Its scanner may take 30 s, but the job goes on as soon as that has answered."""
    by_application = {"lookup": {"is_vip": "boolean"}, "lookup_by": "application"}
    world = LookupWorld(tmp_path, refund={"lookup_by": "application"}, mail=by_application | {"scanners": ["rivals"]})
    world.answer(mail := world.mail("Hello"), [], "rivals")
    assert "lookup-failed" in world.rule_ids(mail)
    refund = world.refund(None)
    world.advance_ms(1_000)
    world.decide(refund, "approve", "carl")
    world.advance_ms(1_000)
    assert len(world.grants(refund)) == 1
    world.check_evidence()


def test_an_application_may_answer_late_after_an_approval(tmp_path: Path) -> None:
    """Its run may be parked. A repeated intent learns that the job is being checked, and not that it is paused."""
    world = LookupWorld(tmp_path, refund={"lookup_by": "application", "run_by": "agent"})
    job = world.refund(OLD, can_look_up=True)
    world.decide(job, "approve", "carl")
    world.advance(600)
    world.submit(job, REFUND, b'{"order": "o-0"}', confidence=1.0, can_look_up=True)
    assert world.last("job.decisions", ev.Repeated).state == "checking"
    world.answer(job, OLD)
    assert {fact.source for fact in world.grants(job, "agent-itself")[0].facts} == {"application"}
    world.check_evidence()


def test_the_kit_answers_for_an_application() -> None:
    """The handler stands in for the application's tool, and gets its facts."""
    actions = "actions: [{topics: [job.pay], run_by: agent, lookup: {tier: text}, lookup_by: application}]"
    rules = "rules: [{match: {topics: [job.pay], tier: {one_of: [basic]}}, decision: allow}]"
    gate = Gate({"actions.yaml": actions, "rules.yaml": rules}, agents=["bot"], reviewers=["ken"])
    gate.handles("job.pay")(lambda call: call.facts)
    job = gate.submit("job.pay", {})
    gate.advance(seconds=5)
    assert job.state == "checking"
    gate.lookup("job.pay")(lambda _: {"tier": "basic"})
    assert job.result == {"tier": "basic"}
