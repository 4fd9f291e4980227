"""How the desk handles attacks and accidents."""

from __future__ import annotations

import base64
import json
from typing import Any

import pytest
import yaml

from sluicegate.policies.people.terms import ESCALATION_CHAIN_MAX
from sluicegate.schemas.events import Refused, SecondReviewDrawn, Threshold, VerdictAccepted
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.policies.contracts import NO_SECOND_REVIEW_CONTRACT
from tests.support.worlds.desk_world import CONTRACT, OVERSIGHT, Desk, contract_with, people

SHARES_A_LIMIT = "constraint_types: { max_rows: { type: integer, merge: min } }\n"
TWO = [Threshold(layer="safety", rule="hold", approve=2)]


@pytest.fixture
def desk() -> Desk:
    return Desk(NO_SECOND_REVIEW_CONTRACT)


def activate(desk: Desk, contract: Any, reviewers: Any, **extra: str) -> None:
    """Activate another policy while requests are open."""
    agents = yaml.safe_dump({"agents": []})
    files = {"agents.yaml": agents, "reviewers.yaml": json.dumps(reviewers), "contract.json": json.dumps(contract)}
    desk.activate({**files, **extra})
    last = desk.state().last_result
    assert last is not None
    assert last.accepted


def test_a_late_denial_beats_an_approval_by_timeout(desk: Desk) -> None:
    """The timer has not fired at the deadline. Until it does, a denial counts, but an approval is refused as late."""
    desk.open_request(on_timeout="approve", tier="low", due_sec=600)
    desk.log.advance(900_000)
    assert desk.send_verdict("r1", "approve", "bob") == "expired"
    assert desk.send_verdict("r1", "deny", "ann") is None
    desk.advance(0)
    assert desk.outcome() == "denied"


def test_a_delegator_cannot_second_review_the_delegates_approval() -> None:
    """Dan approves for Bob, so Bob would be reviewing his own approval."""
    desk = Desk(contract_with(CONTRACT, sampled_second_review_rate=1.0))
    desk.open_request()
    desk.duty("delegate", "bob", to="dan", until_ms=desk.log.clock_ms + 600_000)
    assert desk.send_verdict("r1", "approve", "dan") is None
    second = desk.last("approval.events", SecondReviewDrawn).second_request_id or ""
    assert [desk.send_verdict(second, "approve", name) for name in ("dan", "bob", "ann")] == [
        "own_agent",
        "own_agent",
        None,
    ]


def test_renaming_a_queue_does_not_open_its_requests_to_everybody(desk: Desk) -> None:
    """A non-member still cannot decide its requests, and they expire at their deadline."""
    desk.open_request(queue="finance-approvers")
    desk.open_request("r2", queue="of-nobody")
    renamed = [
        json.loads(json.dumps(item).replace("finance-approvers", "money"))
        for item in (NO_SECOND_REVIEW_CONTRACT, people())
    ]
    activate(desk, *renamed)
    assert [desk.send_verdict(name, "approve", "ann") for name in ("r1", "r2")] == ["not_in_queue", None]
    desk.advance(3_600)
    assert desk.outcome() == "expired"


def test_a_request_that_is_repeatedly_moved_back_expires(desk: Desk) -> None:
    """Each escalation restarts the timeout, so their number is limited to `ESCALATION_CHAIN_MAX`."""
    desk.open_request(on_timeout="escalate", due_sec=7_200)
    for _ in range(ESCALATION_CHAIN_MAX + 1):
        desk.advance(7_200)
        desk.send_program_handling(OVERSIGHT, "move", "r1", to="ops-approvers")
    assert desk.outcome() == "expired"


def test_an_approval_is_refused_if_a_constraint_type_was_removed(desk: Desk) -> None:
    """Ann tightened a constraint that the policy has since dropped: Bob is told, and can deny."""
    activate(desk, NO_SECOND_REVIEW_CONTRACT, people(), **{"bundle.yaml": SHARES_A_LIMIT})
    desk.open_request(thresholds=TWO, constraints='{"max_rows":5}')
    assert desk.send_verdict("r1", "approve", "ann", constraints='{"max_rows":3}') is None
    activate(desk, NO_SECOND_REVIEW_CONTRACT, people())
    assert desk.send_verdict("r1", "approve", "bob") == "bad_constraints"
    assert desk.send_verdict("r1", "deny", "bob") is None
    assert (desk.outcome(), desk.log.records("dead.letters")) == ("denied", [])


def test_deeply_nested_constraints_are_refused(desk: Desk) -> None:
    """The verdict is refused, and the desk's step does not crash."""
    desk.open_request()
    assert (
        desk.send_verdict("r1", "approve", "ann", constraints='{"a":' + "[" * 5_000 + "]" * 5_000 + "}")
        == "bad_constraints"
    )
    assert desk.log.records("dead.letters") == []


def test_an_auditor_cannot_decide() -> None:
    """An auditor cannot decide as themselves or as a delegate, whichever program signs for them."""
    desk = Desk(NO_SECOND_REVIEW_CONTRACT, people(ann={"roles": ["auditor", "lead"]}))
    desk.open_request()
    desk.duty("delegate", "bob", to="ann", until_ms=desk.log.clock_ms + 600_000)
    assert [desk.send_verdict("r1", word, "ann") for word in ("approve", "deny")] == ["only_reads", "only_reads"]
    assert "auditor" in desk.last("approval.events", Refused).message
    assert desk.send_handling("claim", "r1", "ann") == "only_reads"


def test_delegations_cannot_inflate_a_colleagues_state(desk: Desk) -> None:
    """The state per person is limited. Two delegations that repeat one queue name 100,000 times do not exceed it."""
    for name in ("bob", "cleo"):
        until_ms = desk.log.clock_ms + 600_000
        assert desk.duty("delegate", name, to="ann", queues=["leads"] * 100_000, until_ms=until_ms) is None


def test_a_curious_colleague_unmasks_nothing(desk: Desk) -> None:
    """Only people who may decide a request can see its masked content, also after their verdict."""
    two = [Threshold(layer="safety", rule="hold", approve=2)]
    held: dict[str, Any] = {"kind": "output", "choices": ["release", "destroy"], "thresholds": two}
    desk.open_request(queue="finance-approvers", **held)
    assert desk.view("r1", "ann") == "not_in_queue"
    assert desk.view("r1", "bob") is None
    assert desk.send_verdict("r1", "approve", "bob", choice="release") is None
    assert desk.view("r1", "bob") is None


@pytest.mark.parametrize(("tier", "ways"), [("medium", TWO), ("high", [])])
def test_a_removed_reviewers_approval_of_an_open_request_no_longer_counts(tier: Any, ways: list[Threshold]) -> None:
    """A lost key is removed from `reviewers.yaml`. Its approvals no longer count, but its denials do."""
    contract = contract_with(CONTRACT, sampled_second_review_rate=1.0)
    desk = Desk(contract)
    desk.open_request(tier=tier, thresholds=ways)
    assert desk.send_verdict("r1", "approve", "ann") is None
    left = people()
    left["people"] = [person for person in left["people"] if person["id"] != "ann"]
    left["queues"]["ops-approvers"]["members"] = ["bob", "cleo"]
    activate(desk, contract, left)
    assert (desk.send_verdict("r1", "approve", "bob"), desk.outcome()) == (None, None)
    assert (desk.send_verdict("r1", "approve", "cleo"), desk.outcome()) == (None, "approved")
    ended = desk.resolution()
    assert ended is not None
    assert [verdict.approver_id for verdict in ended.verdicts] == ["bob", "cleo"]


def test_an_approval_with_a_key_that_was_replaced_since_no_longer_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A thief's approval was half a quorum even after the stolen key was replaced. Its owner can approve anew."""
    desk, new_key = Desk(NO_SECOND_REVIEW_CONTRACT), Ed25519Signer("person/ann", b"n" * 32)
    desk.open_request(thresholds=TWO)
    assert desk.send_verdict("r1", "approve", "ann") is None
    activate(desk, NO_SECOND_REVIEW_CONTRACT, people(ann={"public_key": base64.b64encode(new_key.public()).decode()}))
    assert (desk.send_verdict("r1", "approve", "bob"), desk.outcome()) == (None, None)
    assert [one.dropped_approvers for one in desk.events("approval.events", VerdictAccepted)] == [[], ["ann"]]
    monkeypatch.setattr(desk, "signer", lambda _: new_key)
    assert (desk.send_verdict("r1", "approve", "ann"), desk.outcome()) == (None, "approved")


def test_a_timeout_does_not_approve_if_nobody_could_decide() -> None:
    """An agent excludes the only reviewer by naming them in `on_behalf_of`."""
    alone = people()
    alone["queues"]["ops-approvers"]["members"] = ["ann"]
    desk = Desk(NO_SECOND_REVIEW_CONTRACT, alone)
    for request_id, person in (("r1", "ann"), ("r2", "bob")):
        desk.open_request(request_id, on_timeout="approve", tier="low", on_behalf_of=person)
    desk.advance(3_600)
    assert [desk.outcome(request_id) for request_id in ("r1", "r2")] == ["expired", "approved"]
