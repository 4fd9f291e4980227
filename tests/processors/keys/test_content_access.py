"""Whom the key service lets read a request or a permit, given the log of the real steps."""

from __future__ import annotations

import yaml

from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.people.offers import can_decide
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.schemas import events as ev
from sluicegate.schemas.records import EarlierAgent
from tests.support.worlds.desk_world import people
from tests.support.worlds.finance_world import ALLOW, TEAMS, FinanceWorld, ask, contract, staff, to_files
from tests.support.worlds.key_access import KeyAccess
from tests.support.worlds.login_world import LoginWorld
from tests.support.worlds.permit_world import PermitWorld, draft_coding_files

TO_CLERKS = [ask("all", route="clerks")]


def list_readers(world: FinanceWorld, job_id: str) -> set[str]:
    return KeyAccess(world).list_readers(world.request(job_id).request_id)


def test_another_queue_reads_neither_an_open_nor_a_closed_request() -> None:
    """Somebody who leaves the queue keeps only what they have decided."""
    world = FinanceWorld(rules=TO_CLERKS)
    job_id = world.pay(5)
    assert list_readers(world, job_id) == {"carl", "cleo"}
    world.decide(job_id, "deny", "carl")
    assert list_readers(world, job_id) == {"carl", "cleo"}
    world.change(reviewers=staff(TEAMS | {"clerks": ["tom"], "board": ["carl", "cleo"]}))
    assert list_readers(world, job_id) == {"carl", "tom"}


def test_auditors_and_named_roles_read_all() -> None:
    """A lead does not, and neither does a member of the queue for whom the agent acts."""
    reviewers = staff(bea={"roles": ["auditor"]}, bob={"roles": ["legal"]}, tom={"roles": ["lead"]})
    world = FinanceWorld(rules=TO_CLERKS, reviewers=reviewers | {"read_all_roles": ["legal"]})
    assert list_readers(world, world.pay(5, on_behalf_of="cleo")) == {"carl", "bea", "bob"}


def test_a_new_reading_role_is_listed_as_a_change() -> None:
    """Whoever signs off a policy must see it."""
    before, after = (
        parse_bundle(to_files({"reviewers": staff() | {"read_all_roles": roles}})) for roles in ([], ["lead"])
    )
    assert any("read_all_roles" in line for line in diff_bundles(before, after))


def test_a_person_who_is_alone_reads_all() -> None:
    """`sluicegate setup` writes such a policy, and most jobs of a coding agent have no request."""
    world = FinanceWorld(rules=[ALLOW], reviewers=staff({"clerks": ["carl"]}))
    assert KeyAccess(world).check("person/carl", []).reads_all
    world.change(reviewers=staff())
    assert not KeyAccess(world).check("person/carl", []).reads_all


def test_a_removed_queue_opens_its_requests_to_nobody() -> None:
    """Everybody serves a queue that was never listed, but not one that is no longer listed."""
    world = FinanceWorld(rules=[ask("all")], reviewers=staff({"default": ["carl"], "board": ["bea"]}))
    earlier = world.pay(5)
    world.change(reviewers=staff({"board": ["bea", "bob"]}))
    assert (list_readers(world, earlier), list_readers(world, world.pay(6))) == (set(), {"bea", "bob"})
    access = KeyAccess(world)
    assert not access.may_read("bea", world.request(earlier).request_id)
    assert [can_decide(access.get_control().desk, request, "bea") for request in access.fold.open()] == [False, True]


def test_a_second_reviewer_gets_the_keys_of_the_first_request() -> None:
    """The first request has asked for a role, but the second review goes to the people of the queue."""
    world = FinanceWorld(
        rules=[ask("all", thresholds=[{"approve": 1, "from": ["cfo"]}])],
        reviewers=staff(bea={"roles": ["cfo"]}),
        contract=contract() | {"fatigue_controls": {"sampled_second_review_rate": 1}},
    )
    job_id = world.pay(5)
    assert list_readers(world, job_id) == {"bea"}
    assert not world.last("approval.events", ev.RequestOpened).asks_queue
    assert world.approve(job_id, "bea") == [1]
    assert list_readers(world, job_id) == {"bea", "carl", "cleo"}


def test_an_owner_is_told_why_they_cannot_approve() -> None:
    """Their client could not show them the request, but that is not the reason."""
    world = FinanceWorld(rules=TO_CLERKS)
    world.decide(world.pay(5, on_behalf_of="carl"), "approve", "carl", shown_whole=False)
    assert world.last("approval.events", ev.Refused).code == "own_agent"


def test_a_closed_audit_sample_stays_readable_for_a_correction() -> None:
    """The second person of a correction has not decided the sample."""
    world = LoginWorld(people())
    world.own_keys = True
    world.open_request(kind="audit", choices=["correct", "wrong", "harmful"], approved_by=["cleo"])
    assert world.send_verdict("r1", "approve", "ann", choice="correct") is None
    world.advance(29 * 86_400)
    assert KeyAccess(world).list_readers("r1") & {"ann", "bob", "cleo", "eva"} == {"ann", "bob"}


def test_the_new_owner_of_an_earlier_agent_stops_reading() -> None:
    """They may no longer decide the work that this agent has handed on."""
    world = LoginWorld(people())
    world.open_request(earlier_agents=[EarlierAgent(agent_id="boss")])
    assert KeyAccess(world).may_read("bob", "r1")
    world._files["agents.yaml"] = "agents: [{ id: boss, owner: bob, version: '1', key: { kind: hmac } }]"
    world.change(people())
    assert not KeyAccess(world).may_read("bob", "r1")


def test_a_login_must_be_valid_and_an_alias_bars() -> None:
    """The desk applies the same two rules to verdicts."""
    world = LoginWorld()
    access = KeyAccess(world)
    world.open_request("r1")
    world.open_request("own", on_behalf_of="ann@example.com")
    assert not access.may_read("ann", "r1")
    assert world.log_in("u-ann", aliases=["ann@example.com"]) is None
    assert (access.may_read("ann", "r1"), access.may_read("ann", "own")) == (True, False)
    world.advance(7 * 86_400)
    assert not access.may_read("ann", "r1")


def test_an_offer_is_read_by_those_who_may_take_it() -> None:
    """Rosa owns the agent. Once the offer is taken, the permit belongs to its giver."""
    world = PermitWorld(draft_coding_files())
    world.shell("shopctl orders", user_can_confirm=True)
    world.answer("confirmed")
    world.complete()
    offer, access = world.last("agent.permits", ev.PermitOffered), KeyAccess(world)
    assert (access.may_read("ken", offer.permit_id), access.may_read("rosa", offer.permit_id)) == (True, False)
    world.command_permit("give", offer.permit_id, "ken", offer.permit, queue=offer.queue, excluded=offer.excluded)
    assert access.list_readers(offer.permit_id) == {"ken"}


def test_an_offer_ends_with_its_queue() -> None:
    """Everybody serves a queue that is not listed, but Mia must not inherit the offers of a removed one."""
    files = draft_coding_files()
    reviewers = yaml.safe_load(files["reviewers.yaml"]) | {"queues": {"default": {"members": ["ken"]}}}
    world = PermitWorld(files | {"reviewers.yaml": yaml.safe_dump(reviewers)})
    world.shell("shopctl orders", user_can_confirm=True)
    world.answer("confirmed")
    world.activate(files)
    offer = world.last("agent.permits", ev.PermitOffered)
    assert not KeyAccess(world).may_read("mia", offer.permit_id)
    world.command_permit("give", offer.permit_id, "mia", offer.permit, queue=offer.queue, excluded=offer.excluded)
    assert "no longer has the queue" in world.last("job.decisions", ev.Refused).message
