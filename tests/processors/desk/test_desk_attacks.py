"""What somebody could try at the desk, or what an accident could do there, and what comes of it instead."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml
from desk_world import CONTRACT, OVERSIGHT, Desk, contract_with, people
from test_desk_contract import NEVER_SECOND

from sluicegate.policies.people.terms import ESCALATION_CHAIN_MAX
from sluicegate.schemas.events import Refused, SecondReviewDrawn, Threshold

SHARES_A_LIMIT = "constraint_types: { max_rows: { type: integer, merge: min } }\n"
TWO = [Threshold(layer="safety", rule="hold", approve=2)]


@pytest.fixture
def desk() -> Desk:
    return Desk(NEVER_SECOND)


def activate(desk: Desk, contract: Any, reviewers: Any, **extra: str) -> None:
    """Another policy, while requests are open."""
    agents = yaml.safe_dump({"agents": []})
    files = {"agents.yaml": agents, "reviewers.yaml": json.dumps(reviewers), "contract.json": json.dumps(contract)}
    desk.activate({**files, **extra})
    last = desk.state().last_result
    assert last is not None
    assert last.accepted


def test_who_denies_late_is_heard_before_silence_approves(desk: Desk) -> None:
    """The service was away at the deadline: what a person forbids until then does not run. An approval is late."""
    desk.ask(on_timeout="approve", tier="low", due_sec=600)
    desk.log.advance(900_000)
    assert desk.send_verdict("r1", "approve", "bob") == "expired"
    assert desk.send_verdict("r1", "deny", "ann") is None
    desk.advance(0)
    assert desk.outcome() == "denied"


def test_whose_place_was_filled_is_no_second_person() -> None:
    """Dan approves for Bob; Bob would look at his own approval."""
    desk = Desk(contract_with(CONTRACT, sampled_second_review_rate=1.0))
    desk.ask()
    desk.duty("delegate", "bob", to="dan", until_ms=desk.log.clock_ms + 600_000)
    assert desk.send_verdict("r1", "approve", "dan") is None
    second = desk.last("approval.events", SecondReviewDrawn).second_request_id or ""
    assert [desk.send_verdict(second, "approve", name) for name in ("dan", "bob", "ann")] == [
        "own_agent",
        "own_agent",
        None,
    ]


def test_a_queue_that_is_renamed_is_not_everybodys(desk: Desk) -> None:
    """What waited in it ends at its deadline: nobody whom the queue did not have decides it."""
    desk.ask(queue="finance-approvers")
    desk.ask("r2", queue="of-nobody")
    renamed = [json.loads(json.dumps(item).replace("finance-approvers", "money")) for item in (NEVER_SECOND, people())]
    activate(desk, *renamed)
    assert [desk.send_verdict(name, "approve", "ann") for name in ("r1", "r2")] == ["not_in_queue", None]
    desk.advance(3_600)
    assert desk.outcome() == "expired"


def test_what_is_moved_down_again_and_again_ends(desk: Desk) -> None:
    """Each way up gives as long again, so there are only as many as a ladder has steps."""
    desk.ask(on_timeout="escalate", due_sec=7_200)
    for _ in range(ESCALATION_CHAIN_MAX + 1):
        desk.advance(7_200)
        desk.send_program_handling(OVERSIGHT, "move", "r1", to="ops-approvers")
    assert desk.outcome() == "expired"


def test_limits_that_no_longer_mean_the_same_are_refused_by_name(desk: Desk) -> None:
    """Ann tightened a constraint that the policy has since dropped: Bob is told, and can deny."""
    activate(desk, NEVER_SECOND, people(), **{"bundle.yaml": SHARES_A_LIMIT})
    desk.ask(thresholds=TWO, constraints='{"max_rows":5}')
    assert desk.send_verdict("r1", "approve", "ann", constraints='{"max_rows":3}') is None
    activate(desk, NEVER_SECOND, people())
    assert desk.send_verdict("r1", "approve", "bob") == "bad_constraints"
    assert desk.send_verdict("r1", "deny", "bob") is None
    assert (desk.outcome(), desk.log.records("dead.letters")) == ("denied", [])


def test_constraints_without_a_bottom_are_refused(desk: Desk) -> None:
    """A fault of whoever wrote them, and none of the desk's step."""
    desk.ask()
    assert (
        desk.send_verdict("r1", "approve", "ann", constraints='{"a":' + "[" * 5_000 + "]" * 5_000 + "}")
        == "bad_constraints"
    )
    assert desk.log.records("dead.letters") == []


def test_who_audits_decides_nothing_with_any_key() -> None:
    """Neither in their own place nor in somebody else's, whatever program signs for them."""
    desk = Desk(NEVER_SECOND, people(ann={"roles": ["auditor", "lead"]}))
    desk.ask()
    desk.duty("delegate", "bob", to="ann", until_ms=desk.log.clock_ms + 600_000)
    assert [desk.send_verdict("r1", word, "ann") for word in ("approve", "deny")] == ["only_reads", "only_reads"]
    assert "auditor" in desk.last("approval.events", Refused).message
    assert desk.send_handling("claim", "r1", "ann") == "only_reads"


def test_nobody_makes_a_colleague_too_heavy(desk: Desk) -> None:
    """What is remembered of a person is bounded: two who name the same queue ever again leave them room to decide."""
    for name in ("bob", "cleo"):
        until_ms = desk.log.clock_ms + 600_000
        assert desk.duty("delegate", name, to="ann", queues=["leads"] * 100_000, until_ms=until_ms) is None


def test_a_curious_colleague_unmasks_nothing(desk: Desk) -> None:
    """What review has masked is seen by people who may decide it, also once they have."""
    two = [Threshold(layer="safety", rule="hold", approve=2)]
    held: dict[str, Any] = {"kind": "output", "choices": ["release", "destroy"], "thresholds": two}
    desk.ask(queue="finance-approvers", **held)
    assert desk.view("r1", "ann") == "not_in_queue"
    assert desk.view("r1", "bob") is None
    assert desk.send_verdict("r1", "approve", "bob", choice="release") is None
    assert desk.view("r1", "bob") is None


@pytest.mark.parametrize(("tier", "ways"), [("medium", TWO), ("high", [])])
def test_who_is_gone_has_approved_nothing_that_is_open(tier: Any, ways: list[Threshold]) -> None:
    """A key that was lost is taken out of `reviewers.yaml`: what it has signed counts no more, a denial does."""
    contract = contract_with(CONTRACT, sampled_second_review_rate=1.0)
    desk = Desk(contract)
    desk.ask(tier=tier, thresholds=ways)
    assert desk.send_verdict("r1", "approve", "ann") is None
    left = people()
    left["people"] = [person for person in left["people"] if person["id"] != "ann"]
    left["queues"]["ops-approvers"]["members"] = ["bob", "cleo"]
    activate(desk, contract, left)
    assert (desk.send_verdict("r1", "approve", "bob"), desk.outcome()) == (None, None)
    assert (desk.send_verdict("r1", "approve", "cleo"), desk.outcome()) == (None, "approved")
    ended = desk.ended()
    assert ended is not None
    assert [verdict.approver_id for verdict in ended.verdicts] == ["bob", "cleo"]


def test_silence_of_people_who_may_not_speak_approves_nothing() -> None:
    """An agent says for whom it acts, and names the only reviewer there is."""
    alone = people()
    alone["queues"]["ops-approvers"]["members"] = ["ann"]
    desk = Desk(NEVER_SECOND, alone)
    for request_id, person in (("r1", "ann"), ("r2", "bob")):
        desk.ask(request_id, on_timeout="approve", tier="low", on_behalf_of=person)
    desk.advance(3_600)
    assert [desk.outcome(request_id) for request_id in ("r1", "r2")] == ["expired", "approved"]
