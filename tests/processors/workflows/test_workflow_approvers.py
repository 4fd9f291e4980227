"""Who decides a workflow's approvals, and what `policy check` says about them."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest

from sluicegate.clients.desk.fold import DeskFold
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.people.offers import can_decide
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.policies.snapshot.workflow_warnings import find_workflow_warnings
from sluicegate.processors.gate import requests
from sluicegate.schemas import events as ev
from sluicegate.testing import Gate
from tests.support.worlds.chain_world import APPROVAL, FLOW, NOTE, PAYMENT, WAIT, ChainWorld, flow
from tests.support.worlds.finance_world import ALLOW, PAY, TEAMS, Json, ask, contract, staff, to_files

BUNDLES: Final = Path(__file__).parents[3] / "policies" / "bundles"
ROUTES: Final = contract(({"amount_usd_above": 10_000}, "treasury"))
FROM_TRIGGER: Final = PAYMENT | {"input": {"amount": "trigger.amount", "currency": "trigger.currency"}}
UNCLEAR: Final = {
    "type": "condition",
    "branches": {"yes": {"when": "trigger.x > 1", "next": "s1"}, "no": {"next": "s1"}},
}
BY_MANAGER: Final = APPROVAL | {"route": "managers"}


@pytest.mark.parametrize(
    ("steps", "amount", "approvers"),
    [
        ([APPROVAL, WAIT, PAYMENT], 50_000, ["tess"]),
        ([APPROVAL, WAIT, PAYMENT], 50, ["carl"]),
        ([APPROVAL, PAYMENT, NOTE], 50_000, ["tess"]),
        ([APPROVAL, NOTE, PAYMENT | {"depends_on": ["s0"]}], 50_000, ["tess"]),
        ([APPROVAL, NOTE, FROM_TRIGGER], 50_000, ["carl", "tess"]),
        ([APPROVAL, NOTE, FROM_TRIGGER], 50, ["carl"]),
        ([APPROVAL, NOTE, PAYMENT], 50, ["carl", "tess"]),  # the note's result can replace the amount
        ([APPROVAL, NOTE, APPROVAL, PAYMENT], 50_000, ["carl"]),
        ([APPROVAL, WAIT, {"type": "subworkflow", "workflow": "inner"}], 50_000, ["tess"]),
        ([APPROVAL | {"approvals": 2}, WAIT, PAYMENT], 50_000, ["tess", "tom"]),
        ([APPROVAL | {"route": "board"}, WAIT, PAYMENT], 50_000, ["bea"]),
        ([APPROVAL | {"route": "board"}, PAYMENT], 50_000, ["tess", "bea"]),
        ([UNCLEAR, PAYMENT], 50_000, ["tess"]),
    ],
)
def test_an_approval_goes_to_the_people_of_its_actions(steps: list[Json], amount: int, approvers: list[str]) -> None:
    """Steps between the approval and the payment do not change who decides."""
    world = ChainWorld(flow=flow(*steps), contract=ROUTES)
    world.begin(amount)
    assert world.try_approvers(*world.list_open(), "carl", "tess", "tom", "bea") == approvers
    assert world.last("approval.events", ev.Resolved).outcome == "approved"
    world.check_evidence()


def test_the_rule_of_a_later_action_chooses_queue_and_tier() -> None:
    """A rule's `route` counts like one of the contract."""
    world = ChainWorld(flow=flow(APPROVAL, WAIT, PAYMENT), limits=[ask("all", route="board")])
    world.begin(5_000)
    request = world.request(*world.list_open())
    assert (request.queue, request.tier) == ("board", "high")


@pytest.mark.parametrize(("teams", "approvers"), [({"vault": ["tess", "tom"]}, ["tess"]), ({}, [])])
def test_a_route_that_is_gone_is_not_open_to_everybody(teams: Json, approvers: list[str]) -> None:
    """A run keeps its definition, so its step can name a queue that was renamed or removed since."""
    world = ChainWorld(flow=flow(APPROVAL | {"route": "clerks"}, APPROVAL | {"route": "treasury"}, PAYMENT))
    world.begin()
    reviewers = staff({"clerks": ["carl", "cleo"], **teams}) | {"people": staff()["people"]}
    world.change(flow=flow(PAYMENT), reviewers=reviewers)
    world.approve(*world.list_open(), "carl")
    assert world.try_approvers(*world.list_open(), "cleo", "tess") == approvers
    world.check_evidence()


@pytest.mark.parametrize(
    ("keys", "approver"), [({}, "cleo"), ({"depends_on": []}, "cleo"), ({"allow_same_person": True}, "carl")]
)
def test_separate_approvals_need_different_people(keys: Json, approver: str) -> None:
    """That holds for an approval that an intent carries, and for parallel ones."""
    world = ChainWorld(flow=flow(APPROVAL, APPROVAL | keys, PAYMENT | {"depends_on": ["s0", "s1"]}))
    world.begin()
    world.approve(world.list_open()[0], "carl")
    assert world.try_approvers(*world.list_open(), "carl", "cleo") == [approver]
    world.check_evidence()


def test_the_first_approver_can_still_deny() -> None:
    """Stopping is always easier than allowing."""
    world = ChainWorld(flow=flow(APPROVAL, APPROVAL, PAYMENT))
    world.begin()
    for verdict in ("approve", "deny"):
        world.decide(world.list_open()[0], verdict, "carl")
    assert world.last("workflow.runs", ev.RunEnded).outcome == "denied"


def list_warnings(files: dict[str, str]) -> list[str]:
    return [fault.message for fault in find_workflow_warnings(parse_bundle(files), files)]


@pytest.mark.parametrize(
    ("steps", "rules", "expected"),
    [
        ([APPROVAL, WAIT, PAYMENT], [ALLOW], "can submit `job.pay` directly"),
        ([APPROVAL, PAYMENT], [ask("large", {"amount_usd_above": 100}), ALLOW], "can submit `job.pay` directly"),
        ([APPROVAL, PAYMENT], [ALLOW | {"match": {"topics": [PAY], "agent": {"one_of": [FLOW]}}}], None),
        ([APPROVAL, PAYMENT | {"allow_direct": True}], [ALLOW], None),
        ([PAYMENT, APPROVAL, NOTE], [ALLOW], None),
        ([BY_MANAGER, BY_MANAGER, NOTE], [ALLOW], "`s0`, `s1` need different people"),
        ([APPROVAL, APPROVAL, PAYMENT], [ask("all", route="managers")], "need different people"),
        ([BY_MANAGER, BY_MANAGER | {"allow_same_person": True}, NOTE], [ALLOW], None),
        ([BY_MANAGER | {"approvals": 2}, NOTE], [ALLOW], "too few people"),
        ([BY_MANAGER, PAYMENT], [ask("all", route="managers")], None),
    ],
)
def test_policy_check_warns(steps: list[Json], rules: list[Any], expected: str | None) -> None:
    """It finds an approval that an agent can skip, and one that the reviewers cannot give."""
    warnings = list_warnings(to_files({"flow": flow(*steps), "rules": rules}))
    assert [str(expected) in warning for warning in warnings] == [True] * bool(expected), warnings


@pytest.mark.parametrize(("checkers", "count"), [(["mona"], 1), (["mona", "carl"], 0)])
def test_policy_check_finds_one_person_for_a_step_and_its_actions_rule(checkers: list[str], count: int) -> None:
    """Whoever approves the step cannot also approve for the managers."""
    documents = {"flow": flow(APPROVAL | {"route": "checkers"}, PAYMENT), "rules": [ask("all", route="managers")]}
    warnings = list_warnings(to_files(documents | {"reviewers": staff(TEAMS | {"checkers": checkers})}))
    assert sum("need different people" in warning for warning in warnings) == count


DOWNWARDS: Final = contract(({"amount_usd_below": 1_000}, "clerks"), default="treasury")


@pytest.mark.parametrize(("amount", "grants"), [(50, [1, 1]), (60_000, [0, 1])])
def test_a_route_does_not_replace_a_default_queue_that_gets_the_large_jobs(amount: int, grants: list[int]) -> None:
    """The contract lists who may approve small payments, and leaves all others to the treasury."""
    world = ChainWorld(flow=flow(APPROVAL | {"route": "clerks"}, PAYMENT), contract=DOWNWARDS)
    assert world.approve(f"{world.begin(amount)}/s1/1", "carl", "tess") == grants
    world.check_evidence()


def test_a_riskier_action_does_not_replace_such_a_default_queue() -> None:
    """The treasury is asked about the payment, although the deletion has the higher tier."""
    routes = contract(
        ({"risk_tags": ["delete"]}, "managers"), ({"amount_usd_below": 100}, "clerks"), default="treasury"
    )
    steps = APPROVAL, WAIT, NOTE | {"risk_tags": ["delete"]}, FROM_TRIGGER
    world = ChainWorld(flow=flow(*steps), contract=routes)
    world.begin(900, "payer")
    assert world.try_approvers(world.list_open()[0], "mona", "tess") == ["mona", "tess"]


def test_a_needless_approval_does_not_use_up_a_person() -> None:
    """The clerks have approved already. If Cleo's approval counted, nobody would be left for the last step."""
    by_clerk = APPROVAL | {"route": "clerks"}
    world = ChainWorld(flow=flow(by_clerk, PAYMENT, by_clerk), limits=[ask("all", route="treasury")])
    assert world.try_approvers(f"{world.begin()}/s1/1", "carl", "cleo", "tess") == ["carl", "tess"]
    world.check_evidence()


def test_a_route_must_exist() -> None:
    """A misspelt queue is an error."""
    with pytest.raises(PolicyFaults, match="no queue `tresury`"):
        parse_bundle(to_files({"flow": flow(APPROVAL | {"route": "tresury"}, PAYMENT)}))


def test_no_shipped_workflow_can_be_skipped() -> None:
    """An agent that submits the transfer itself waits for a person."""
    assert [list_warnings(read_folder(BUNDLES / name)) for name in ("workflows", "demo")] == [[], []]
    with Gate(BUNDLES / "workflows") as gate:
        assert gate.submit("job.transfer.send", {"amount_usd": 49_000}, agent="release-bot").state == "waiting"


def test_a_step_is_not_offered_to_the_approver_of_an_earlier_step() -> None:
    """The desk would refuse that person's verdict."""
    world, fold = ChainWorld(flow=flow(APPROVAL, APPROVAL, PAYMENT)), DeskFold()
    world.begin()
    world.approve(*world.list_open(), "carl")
    for _, event in world.read("approval.requests", "approval.events"):
        fold.apply(event)
    (request,) = fold.open()
    assert [can_decide(world.policy.desk, request, person) for person in ("carl", "cleo")] == [False, True]


@pytest.mark.parametrize(("route", "approver"), [("clerks", "tom"), ("treasury", "tess")])
def test_a_step_and_a_rule_for_different_queues_need_different_people(route: str, approver: str) -> None:
    """Tess is in both queues. The wait gives the payment a request of its own."""
    reviewers = staff(TEAMS | {"clerks": ["carl", "tess"]})
    steps = flow(APPROVAL | {"route": route}, WAIT, PAYMENT)
    world = ChainWorld(flow=steps, limits=[ask("all", route="treasury")], reviewers=reviewers)
    world.begin()
    world.approve(*world.list_open(), "tess")
    world.wait(0.1)
    assert world.try_approvers(*world.list_open(), "tess", "tom") == [approver]
    world.check_evidence()


@pytest.mark.parametrize(
    ("approval", "inner_keys", "expected"),
    [
        (APPROVAL, {}, "start the workflow `inner`"),
        (BY_MANAGER, {"agents": [FLOW]}, "ask other people"),
        (APPROVAL, {"agents": [FLOW]}, None),
    ],
)
def test_policy_check_finds_the_ways_around_a_rule_for_workflows(
    approval: Json, inner_keys: Json, expected: str | None
) -> None:
    """Only the subworkflow may pay unasked, but it has a trigger, and other jobs go to the default queue."""
    documents = {
        "flow": flow(approval, {"type": "subworkflow", "workflow": "inner"}),
        "inner": flow(PAYMENT, name="inner") | inner_keys,
        "rules": [ALLOW | {"match": {"topics": [PAY], "agent": {"one_of": ["workflow/inner"]}}}],
    }
    warnings = list_warnings(to_files(documents))
    assert [str(expected) in warning for warning in warnings] == [True] * bool(expected), warnings


@pytest.mark.parametrize("is_only_renamed", [False, True])
def test_an_unlocked_action_asks_again_after_its_routes_have_changed(is_only_renamed: bool) -> None:
    """The treasury's limit is lowered while the clerks have the request."""
    world = ChainWorld(flow=flow(APPROVAL, WAIT, PAYMENT), contract=ROUTES)
    job_id = f"{world.begin(9_000)}/s2/1"
    if is_only_renamed:
        world.rename("clerks", "office")
    else:
        world.change(contract=contract(({"amount_usd_above": 5_000}, "treasury")))
    world.approve(*world.list_open(), "carl")
    world.wait(0.1)
    assert is_only_renamed or world.approve(job_id, "cleo", "tess") == [0, 1]
    assert world.grants(job_id)
    world.check_evidence()


def test_a_denied_step_ends_the_permits_of_its_conversation() -> None:
    """Otherwise the agent would make the denied payment itself."""
    limits = {"uses_max": 9, "lasts_sec": 600, "budget_usd": 5_000}
    world = ChainWorld(flow=flow(APPROVAL, WAIT, PAYMENT), limits=[ask("all", permit=limits)])
    in_chat: Json = {"agent": "planner", "correlation_id": "chat"}
    first = world.pay(10, **in_chat)
    world.decide(first, "approve", permit=world.request(first).permit)
    assert world.grants(world.pay(20, **in_chat))
    world.begin(700, **in_chat)
    world.decide(world.list_open()[0], "deny")
    assert not world.grants(world.pay(700, **in_chat))
    world.check_evidence()


def test_a_proof_shows_that_a_request_has_accepted_the_approvers_of_a_step() -> None:
    """The gate leaves out the groups by which the desk bars them."""
    world = ChainWorld(flow=flow(PAYMENT), limits=[ask("all", route="treasury")])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(requests, "WORKFLOW", "nobody/")
        world.begin()
    world.approve(*world.list_open(), "tess")
    assert "approvers of other steps" in "".join(world.list_proof_faults())
