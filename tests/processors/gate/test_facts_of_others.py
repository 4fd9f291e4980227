"""What a rule knows of other agents' jobs: whether the same was done before, and sums over an owner or the tenant."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas.events import Compared, Decision, Noted
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.policies.edits import approve
from tests.support.policies.shared_facts import TWICE, files, pay
from tests.support.worlds.erasure_world import ErasureWorld
from tests.support.worlds.world import World, agent_key

DAY = {"id": "day", "match": {"topics": ["job.pay.*"], "amount_usd_24h_over_tenant_above": 100}, "decision": "deny"}
OWNERS = {"id": "owner", "match": {"topics": ["job.pay.*"], "count_1h_over_owner_above": 2}, "decision": "deny"}
PAYMENT = b'{"amount":45,"order":"o-1"}'


def finish(world: World, job_id: str, **changes: Any) -> None:
    grant = world.grants(job_id)[-1]
    world.start(grant)
    world.finish(grant, **changes)


@pytest.mark.parametrize("agent", ["deployer", "other"])
def test_what_was_done_waits_for_a_person_the_second_time(agent: str) -> None:
    """The same order and amount, by the same agent or another one; the person sees which job did it, and when."""
    world = World(files(TWICE))
    assert pay(world, "j1").decision == "ALLOW"
    finish(world, "j1")
    again = pay(world, "j2", agent)
    assert (again.decision, again.reason) == ("REQUIRE_APPROVAL", "twice")
    (fact,) = [fact for fact in world.request("j2").facts if fact.name == "done_before"]
    assert (fact.value, fact.source[:28]) == (1, "job j1 of deployer, done 202")
    assert pay(world, "j3", agent, order="o-2").decision == "ALLOW"
    assert pay(world, "j4", agent, amount=46).decision == "ALLOW"
    assert world.verify().clean


def test_the_second_of_two_in_flight_waits() -> None:
    """The first is granted and not finished: nobody knows yet whether it pays."""
    world = World(files(TWICE))
    pay(world, "j1")
    assert pay(world, "j2", "other").decision == "REQUIRE_APPROVAL"
    assert "submitted" in next(fact.source for fact in world.request("j2").facts if fact.name == "done_before")


def test_what_did_not_happen_may_be_tried_again() -> None:
    """A handler that failed has not paid, and a denied job never ran."""
    world = World(files(TWICE))
    pay(world, "j1")
    finish(world, "j1", succeeded=False)
    assert pay(world, "j2", "other").decision == "ALLOW"
    pay(world, "j3")
    world.decide("j3", "deny")
    finish(world, "j2", succeeded=False)
    assert pay(world, "j4", "other").decision == "ALLOW"  # for the agent of `j3`, the denial itself still stands


def test_an_approved_repetition_counts_as_done_too() -> None:
    """The person said yes; the third one waits again."""
    world = World(files(TWICE))
    pay(world, "j1")
    finish(world, "j1")
    pay(world, "j2", "other")
    world.decide("j2", "approve", "mia")
    finish(world, "j2")
    assert pay(world, "j3").decision == "REQUIRE_APPROVAL"
    assert "j2" in next(fact.source for fact in world.request("j3").facts if fact.name == "done_before")


def test_an_edited_job_counts_with_its_edited_payload() -> None:
    """A reviewer lowers the amount. `done_before` then matches the new amount and not the original one."""
    large = {
        "id": "large",
        "match": {"topics": ["job.pay.*"], "amount_usd_above": 100},
        "decision": "require_approval",
        "editable": ["amount"],
    }
    world = World(files(TWICE, large))
    assert pay(world, "j1", amount=500).decision == "REQUIRE_APPROVAL"
    approve(world, {"amount": 45})
    assert len(world.grants("j1")) == 1
    assert pay(world, "j2", "other", amount=45).reason == "twice"
    assert pay(world, "j3", "other", amount=500).reason == "large"
    assert world.verify().clean


def test_a_sum_over_the_tenant_counts_every_agent() -> None:
    """Three agents together may pay what one may: a new agent brings no new limit."""
    world = World(files(DAY))
    assert pay(world, "j1", "deployer").decision == "ALLOW"
    assert pay(world, "j2", "other").decision == "ALLOW"
    third = pay(world, "j3", "reader")
    assert third.decision == "DENY"
    assert {fact.name: fact.value for fact in third.facts}["amount_usd_24h_over_tenant"] == 135
    world.advance(25 * 3600)
    assert pay(world, "j4", "reader").decision == "ALLOW"
    assert world.verify().clean


def test_a_count_over_an_owner_counts_the_owners_agents() -> None:
    """Deployer and reader belong to rosa, other to ken."""
    world = World(files(OWNERS))
    decisions = [
        pay(world, f"j{at}", agent).decision for at, agent in enumerate(("deployer", "reader", "other", "reader"))
    ]
    assert decisions == ["ALLOW", "ALLOW", "ALLOW", "DENY"]


def test_an_unreadable_amount_is_no_way_around_a_common_sum() -> None:
    """Its sum is unknown, as its amount is."""
    world = World(files(DAY))
    decision = pay(world, "j1", amount="much")
    assert decision.decision != "ALLOW"
    assert "amount_usd_24h_over_tenant" in decision.missing


def test_a_job_judged_again_counts_once_and_is_not_its_own_repetition() -> None:
    """It is paused between question and answer, and judged when the pause is over."""
    world = World(files(TWICE, DAY))
    world.command("pause", "agent:deployer")
    world.submit("j1", "job.pay.out", b'{"amount":90,"order":"o-1"}')
    world.command("resume", "agent:deployer")
    world.advance(3600)
    decision = world.last("job.decisions", Decision)
    assert (decision.job_id, decision.decision) == ("j1", "ALLOW")
    assert {fact.name: fact.value for fact in decision.facts}["amount_usd_24h_over_tenant"] == 90


def test_what_others_did_during_a_pause_counts() -> None:
    """The desk has answered; when the agent goes on, another one has done the same, as a person allowed."""
    world = World(files(TWICE))
    gate = world.engines[0]
    world.signed(agent_key("deployer"), "job.intents", "deployer", world.intent("j1", "job.pay.out", PAYMENT))
    assert gate.run_once()  # the gate has asked the desk
    world.command("pause", "agent:deployer")
    world.run()
    assert pay(world, "j2", "other").decision == "REQUIRE_APPROVAL"
    world.decide("j2", "approve", "mia")
    finish(world, "j2")
    world.command("resume", "agent:deployer")
    world.advance(3600)
    decision = world.last("job.decisions", Decision)
    assert (decision.job_id, decision.decision) == ("j1", "REQUIRE_APPROVAL")


def test_a_topic_has_the_facts_that_its_rules_need() -> None:
    """A reviewer of a payment is not told that a sum over letters is unknown."""
    letters = {"id": "letters", "match": {"topics": ["job.mail.*"], "amount_usd_24h_over_tenant_above": 9}}
    world = World(files(TWICE, {**letters, "decision": "deny"}))
    assert {fact.name for fact in pay(world, "j1").facts} == {"amount_usd", "confidence", "done_before"}


def test_other_topics_do_not_query_the_desk() -> None:
    """Only a topic whose rules need cross-agent facts pays for the round trip to the desk."""
    world = World(files(TWICE, DAY))
    world.submit("j1", "job.read.all", b"{}")
    assert world.last("job.decisions", Decision).decision == "ALLOW"
    assert world.events("job.decisions", Compared) == []


def test_an_answer_that_nothing_waits_for_changes_nothing() -> None:
    """It comes twice, or its job was cancelled meanwhile: that is noted."""
    world = World(files(TWICE))
    pay(world, "j1")
    answer = next(record for record in world.records() if record.topic == "approval.resolutions")
    world.log.produce(answer.topic, answer.key, answer.value, answer.headers)
    world.run()
    assert world.last("job.decisions", Noted).detail == "nothing waits for this answer"
    assert len(world.grants("j1")) == 1


@pytest.mark.parametrize("whose", ["job", "agent"])
def test_the_log_is_verified_after_an_erasure(tmp_path: Path, whose: str) -> None:
    """What was compared is in the journal, so it is computed again without the payload."""

    class Sealing(ErasureWorld):
        store = KeyStore(tmp_path / "keystore.db", make=True)
        keys = StoreKeyring(store, may_create=True)

    world = Sealing(files(TWICE, DAY), sealing=AES_256_GCM)
    pay(world, "j1")
    finish(world, "j1")
    pay(world, "j2", "other")
    assert world.verify().clean
    world.erase("j1") if whose == "job" else world.erase(agent="deployer")
    assert world.verify().faults == []
