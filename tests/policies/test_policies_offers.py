"""The requests that are offered to a reviewer are those that the desk lets them claim."""

from __future__ import annotations

import base64
import json
from typing import Any

import msgspec
import pytest
import yaml

from sluicegate.clients.desk.fold import DeskFold
from sluicegate.clients.desk.request import Claim, Request
from sluicegate.policies.people.offers import can_decide, has_free_claim_slot, list_claimable
from sluicegate.processors.base.control import Control
from sluicegate.schemas.events import Duty, Handled, Handling, Threshold
from sluicegate.streams.views.requests import Vote
from tests.support.worlds.clients_events import approval_request
from tests.support.worlds.world import CODEC, PEOPLE, World, policy_files

HOUR_MS = 3_600_000
PAYMENTS = {"members": ["ken", "mia"], "skills": ["money"], "escalates_to": "leads"}
QUEUES = {"payments": PAYMENTS, "leads": {"members": ["rosa"]}}


@pytest.fixture
def world() -> World:
    """Ken and mia serve payments, for which only ken has the skill; rosa serves the leads."""
    people = [
        {
            "id": name,
            "name": name.title(),
            "public_key": base64.b64encode(key.public()).decode(),
            "skills": ["money"] if name == "ken" else [],
        }
        for name, key in PEOPLE.items()
    ]
    contract = {"approval_queue_policy": {"max_open_requests_per_reviewer": 100}}
    reviewers = yaml.safe_dump({"people": people, "queues": QUEUES})
    return World(policy_files(**{"reviewers.yaml": reviewers, "contract.json": json.dumps(contract)}))


def open_request(world: World, request_id: str, queue: str = "payments", **overrides: Any) -> None:
    now_ms = world.log.clock_ms
    values = {"created_at_ms": now_ms, "expires_at_ms": now_ms + HOUR_MS, "tier": "low", **overrides}
    world.write_unsigned(
        "approval.requests", "desk", msgspec.structs.replace(approval_request(request_id, queue), **values)
    )
    world.run()


def fold_of(world: World) -> DeskFold:
    fold = DeskFold()
    for topic in ("approval.requests", "approval.events"):
        for record in world.log.records(topic):
            fold.apply(CODEC.decode(record.value))
    return fold


def terms(world: World) -> Any:
    return Control(world.state(), "default", None, {}).policy.desk


def claims(world: World, person: str, request_id: str) -> bool:
    """Whether the desk lets a person take a request."""
    handling_id = world.new_id("handling")
    handling = Handling(handling_id=handling_id, request_id=request_id, desk="desk", action="claim")
    world.signed(PEOPLE[person], "approval.verdicts", "desk", handling)
    world.run()
    return any(event.handling_id == handling_id for event in world.events("approval.events", Handled))


def view(world: World, request_id: str) -> Request:
    request = fold_of(world).find(request_id, now_ms=world.log.clock_ms)
    assert request is not None
    return request


@pytest.mark.parametrize("person", ["ken", "mia", "rosa"])
@pytest.mark.parametrize(
    "more",
    [
        {},
        {"queue": "leads"},
        {"queue": "nobody-described-it"},
        {"agent_owner": "ken"},
        {"excluded": ["rosa"], "queue": "leads"},
        {"approved_by": ["ken"]},
        {"thresholds": [Threshold(layer="a", rule="b", groups=["leads", "payments"])]},
    ],
)
def test_what_is_offered_is_granted_and_nothing_else(world: World, person: str, more: dict[str, Any]) -> None:
    """`can_decide` makes the same checks as the desk: queues, skills, own jobs and groups."""
    open_request(world, "r1", **more)
    request, now_ms = view(world, "r1"), world.log.clock_ms
    assert can_decide(terms(world), request, person, (), now_ms) == claims(world, person, "r1")


def test_deputy_is_offered_what_the_absent_may_decide(world: World) -> None:
    """A delegation opens another person's queues, and no more than those."""
    open_request(world, "r1")
    duty = Duty(
        duty_id="d", desk="desk", action="delegate", person="ken", to="rosa", until_ms=world.log.clock_ms + 9_000
    )
    world.signed(PEOPLE["ken"], "approval.verdicts", "desk", duty)
    world.run()
    acts_for = fold_of(world).record("rosa", world.log.clock_ms).acts_for
    assert can_decide(terms(world), view(world, "r1"), "rosa", acts_for)
    assert claims(world, "rosa", "r1")


def test_a_request_has_one_claim_slot_per_required_approval(world: World) -> None:
    """Two people can claim a request that needs two approvals. A third is not offered it."""
    two = [Threshold(layer="a", rule="b", approve=2)]
    open_request(world, "r1", "anybody", thresholds=two, rules=[])
    for person, free in (("ken", True), ("mia", True), ("rosa", False)):
        assert has_free_claim_slot(terms(world), view(world, "r1")) == free
        assert claims(world, person, "r1") == free


@pytest.mark.parametrize(
    "more",
    [
        {"queues": ("leads",)},
        {"rules": ("a/b",)},
        {"thresholds": (Threshold(layer="a", rule="c", groups=["leads"]),)},
        {"agent_owner": "ken"},
        {"on_behalf_of": "ken"},
        {"excluded": ("ken",)},
        {"approved_by": ("ken",)},
        {"snoozed": (Claim("ken", 1),)},
        {"votes": (Vote(person="ken", verdict="approve", at_ms=1),)},
    ],
)
def test_similar_requests_get_their_own_answers(world: World, more: dict[str, Any]) -> None:
    """One field that bars a person is enough, even if the request before it is the same in all others."""
    open_request(world, "r1", thresholds=[Threshold(layer="a", rule="b", groups=["leads"])])
    free = msgspec.structs.replace(view(world, "r1"), rules=("a/c",))
    assert list_claimable(terms(world), [free, msgspec.structs.replace(free, **more)], "ken") == [free]


def test_most_urgent_comes_first(world: World) -> None:
    """The least time left comes first; at tier high, time counts a quarter. A claimed request is not offered again."""
    now_ms = world.log.clock_ms
    open_request(world, "later", expires_at_ms=now_ms + 3 * HOUR_MS)
    open_request(world, "soon", expires_at_ms=now_ms + HOUR_MS)
    open_request(world, "high", expires_at_ms=now_ms + 3 * HOUR_MS, tier="high")
    open_request(world, "mine", expires_at_ms=now_ms + 1_000)
    assert claims(world, "ken", "mine")
    requests = list_claimable(terms(world), fold_of(world).open(now_ms=now_ms), "ken", (), now_ms)
    assert [request.request_id for request in requests] == ["high", "soon", "later"]
