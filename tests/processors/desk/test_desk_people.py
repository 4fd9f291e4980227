"""What reviewers do at the desk: claims, multiple approvals, delegation, deadlines, questions, batches, permits."""

from __future__ import annotations

import copy
import json
from typing import Any

import pytest

from sluicegate.schemas.events import (
    Alarmed,
    Handled,
    Permit,
    Question,
    Refused,
    RequestAnswered,
    RequestEscalated,
    Resolution,
    RuleRef,
    Sealed,
    Threshold,
    VerdictAccepted,
)
from tests.support.policies.contracts import NO_SECOND_REVIEW_CONTRACT
from tests.support.worlds.desk_world import MONITOR, RULE, Desk, contract_with, people


@pytest.fixture
def desk() -> Desk:
    return Desk(NO_SECOND_REVIEW_CONTRACT)


def make_threshold(approve: int, *groups: str, deny: int = 1, rule: str = "hold") -> Threshold:
    return Threshold(layer="safety", rule=rule, approve=approve, deny=deny, groups=list(groups))


# --- claims


def test_of_two_who_claim_at_once_the_second_is_told_who_was_first(desk: Desk) -> None:
    """The second can claim it once the first claim expires or is released."""
    desk.open_request()
    assert desk.send_handling("claim", "r1", "ann") is None
    assert (desk.send_handling("claim", "r1", "bob"), desk.send_verdict("r1", "approve", "bob")) == (
        "claimed",
        "claimed",
    )
    assert "`ann`" in desk.last("approval.events", Refused).message
    desk.log.advance(300_000)
    assert desk.send_handling("claim", "r1", "bob") is None
    assert desk.send_handling("claim", "r1", "ann") == "claimed"


def test_only_the_holder_or_a_lead_releases_and_hands_over(desk: Desk) -> None:
    """A hand-over has a note. It is refused unless the recipient may decide the request and is below their limit."""
    desk.open_request()
    desk.send_handling("claim", "r1", "ann")
    assert desk.send_handling("release", "r1", "bob", to="ann") == "not_yours"
    assert desk.send_handling("hand_over", "r1", "bob", to="cleo") == "not_held"
    assert desk.send_handling("hand_over", "r1", "ann", to="dan") == "not_in_queue"
    assert desk.send_verdict("r1", "approve", "bob") == "claimed"
    assert desk.send_handling("hand_over", "r1", "ann", to="cleo", note="she knows the customer") is None
    assert desk.last("approval.events", Handled).note == "she knows the customer"
    assert desk.send_handling("release", "r1", "eva", to="cleo") is None
    assert desk.send_verdict("r1", "approve", "bob") is None


def test_a_snooze_ends_before_the_deadline(desk: Desk) -> None:
    """A snooze releases the claim. One that lasts until the deadline is refused."""
    request = desk.open_request()
    desk.send_handling("claim", "r1", "ann")
    assert desk.send_handling("snooze", "r1", "ann", until_ms=request.expires_at_ms) == "bad_until"
    assert desk.send_handling("snooze", "r1", "ann", until_ms=request.expires_at_ms - 1) is None
    assert desk.send_handling("claim", "r1", "bob") is None


def test_a_look_is_an_event_for_whoever_looks(desk: Desk) -> None:
    """When it was opened, by whom, and for how long; also after the request has ended."""
    desk.open_request()
    assert desk.send_handling("look", "r1", "dan") is None
    desk.send_verdict("r1", "deny", "ann")
    assert desk.send_handling("look", "r1", "dan", shown_ms=4200) is None
    assert [(event.by, event.shown_ms) for event in desk.events("approval.events", Handled)] == [
        ("person/dan", None),
        ("person/dan", 4200),
    ]


def test_a_request_that_was_not_shown_in_full_cannot_be_approved(desk: Desk) -> None:
    """It may be denied."""
    desk.open_request()
    assert desk.send_verdict("r1", "approve", "ann", shown_whole=False) == "not_shown_whole"
    assert desk.send_verdict("r1", "deny", "ann", shown_whole=False) is None


# --- several people


def test_two_of_a_group_or_one_lead(desk: Desk) -> None:
    """Thresholds are alternatives.

    A person in neither group cannot decide. One denial from the first group is final.
    """
    ways = [make_threshold(2, "security-approvers"), make_threshold(1, "lead")]
    for number in range(4):
        desk.open_request(f"r{number}", queue="security-approvers", thresholds=ways)
    assert desk.send_verdict("r0", "approve", "ann") == "not_in_queue"
    assert "people of `lead, security-approvers`" in desk.last("approval.events", Refused).message
    assert desk.send_verdict("r0", "approve", "cleo") is None
    assert desk.last("approval.events", VerdictAccepted).still_needed == ["safety/hold"]
    assert (desk.outcome("r0"), desk.send_verdict("r0", "approve", "cleo")) == (None, "already_voted")
    assert (desk.send_verdict("r0", "approve", "dan"), desk.outcome("r0")) == (None, "approved")
    assert (desk.send_verdict("r1", "approve", "eva"), desk.outcome("r1")) == (None, "approved")
    assert (desk.send_verdict("r2", "deny", "dan"), desk.outcome("r2")) == (None, "denied")


def test_each_rule_is_met_on_its_own(desk: Desk) -> None:
    """One rule wants finance, the other anybody: a person of both meets both, one of the queue only the second."""
    other = RuleRef(layer="safety", id="other", content_hash="cd", decision="REQUIRE_APPROVAL")
    for number in (0, 1):
        desk.open_request(
            f"r{number}", rules=[RULE, other], thresholds=[make_threshold(1, "finance-approvers", rule="other")]
        )
    assert (desk.send_verdict("r0", "approve", "bob"), desk.outcome("r0")) == (None, "approved")
    assert (desk.send_verdict("r1", "approve", "ann"), desk.outcome("r1")) == (None, None)
    assert (desk.send_verdict("r1", "approve", "dan"), desk.outcome("r1")) == (None, "approved")


def test_a_request_allows_one_claim_per_required_approval(desk: Desk) -> None:
    """Two claims where two people are needed, no third."""
    desk.open_request(thresholds=[make_threshold(2)])
    assert [desk.send_handling("claim", "r1", name) for name in ("ann", "bob", "cleo")] == [None, None, "claimed"]


def test_constraints_of_all_who_approve_hold(desk: Desk) -> None:
    """The tightest of the ceiling and of every verdict."""
    desk.open_request(thresholds=[make_threshold(2)], constraints='{"max_runtime_sec":900}')
    desk.send_verdict("r1", "approve", "ann", constraints='{"max_runtime_sec":100}')
    desk.send_verdict("r1", "approve", "bob", constraints='{"max_amount_usd":5,"max_runtime_sec":200}')
    ended = desk.resolution()
    assert ended is not None
    assert ended.constraints == '{"max_amount_usd":5,"max_runtime_sec":100}'


def test_only_a_sole_approver_can_edit_the_payload(desk: Desk) -> None:
    """Otherwise the second person would approve something else than the first."""
    desk.open_request(thresholds=[make_threshold(2)], editable=["a"])
    sealed = Sealed(algorithm="none", key_id="", nonce=b"", content=b'{"a":1}')
    assert desk.send_verdict("r1", "approve", "ann", edits=sealed, edited=["a"]) == "edits_alone"


def test_an_edit_cannot_bypass_the_second_review() -> None:
    """At tier high with second reviews enabled, the payload is approved unchanged or denied."""
    desk = Desk(contract_with(NO_SECOND_REVIEW_CONTRACT, sampled_second_review_rate=0.1))
    sealed = Sealed(algorithm="none", key_id="", nonce=b"", content=b'{"a":1}')
    for number, tier in enumerate(("high", "medium")):
        desk.open_request(f"r{number}", tier=tier, editable=["a"])
    response = [desk.send_verdict(f"r{number}", "approve", "ann", edits=sealed, edited=["a"]) for number in (0, 1)]
    assert response == ["edits_alone", None]


# --- acting for others


def test_a_delegate_acts_for_the_delegator(desk: Desk) -> None:
    """It lasts for a time and for the named queues.

    Both count as one person, and the owner's exclusion still applies.
    """
    until_ms = desk.log.clock_ms + 3_600_000
    assert desk.duty("delegate", "dan", to="ann", queues=["security-approvers"], until_ms=until_ms) is None
    desk.open_request("r1", queue="security-approvers", thresholds=[make_threshold(2)])
    desk.open_request("r2", queue="finance-approvers")
    desk.open_request("r3", queue="security-approvers", agent_owner="dan")
    assert desk.send_verdict("r1", "approve", "ann") is None
    assert desk.last("approval.events", VerdictAccepted).acting_for == "dan"
    assert desk.send_verdict("r1", "approve", "dan") == "already_voted"
    assert desk.send_verdict("r2", "approve", "ann") == "not_in_queue"
    assert desk.send_verdict("r3", "approve", "ann") == "not_in_queue"
    desk.log.advance(3_600_000)
    desk.open_request("r4", queue="security-approvers")
    assert desk.send_verdict("r4", "approve", "ann") == "not_in_queue"


def test_a_delegation_can_be_taken_back_and_is_ones_own(desk: Desk) -> None:
    """Not even a lead can delegate for somebody else. A delegation ends within 30 days."""
    until_ms = desk.log.clock_ms + 3_600_000
    assert desk.duty("delegate", "dan", "eva", to="ann", until_ms=until_ms) == "not_yours"
    assert desk.duty("delegate", "dan", to="ann", until_ms=until_ms * 2) == "bad_until"
    assert desk.duty("delegate", "dan", to="dan", until_ms=until_ms) == "unknown_person"
    assert desk.duty("delegate", "dan", to="ann", until_ms=until_ms) is None
    assert desk.duty("undelegate", "dan", to="ann") is None
    desk.open_request(queue="security-approvers")
    assert desk.send_verdict("r1", "approve", "ann") == "not_in_queue"


def test_a_deputy_acts_while_somebody_is_out_of_office() -> None:
    """As `reviewers.yaml` says, from the first minute to the last."""
    away = {"from": "2020-01-01T00:00Z", "until": "2100-01-01T00:00Z", "deputy": "ann"}
    desk = Desk(NO_SECOND_REVIEW_CONTRACT, people(dan={"away": [away]}))
    desk.open_request(queue="finance-approvers")
    assert desk.send_verdict("r1", "approve", "cleo") == "not_in_queue"
    assert desk.send_verdict("r1", "approve", "ann") is None
    over = Desk(NO_SECOND_REVIEW_CONTRACT, people(dan={"away": [{**away, "until": "2020-01-02T00:00Z"}]}))
    over.open_request(queue="finance-approvers")
    assert over.send_verdict("r1", "approve", "ann") == "not_in_queue"


# --- deadlines


@pytest.mark.parametrize(
    ("word", "tier", "outcome", "by"),
    [
        (None, None, "expired", None),
        ("deny", "high", "expired", None),
        ("approve", "low", "approved", "policy:safety/hold"),
        ("approve", "high", "expired", None),
    ],
)
def test_the_outcome_of_a_timeout(desk: Desk, word: Any, tier: Any, outcome: str, by: str | None) -> None:
    """Tier high expires, which is not a denial. Tier low can be approved by its rule, which the evidence then names."""
    desk.open_request(on_timeout=word, tier=tier, due_sec=600)
    desk.advance(600)
    ended = desk.resolution()
    assert ended is not None
    assert (ended.outcome, [verdict.approver_id for verdict in ended.verdicts]) == (outcome, [by] if by else [])


def test_a_request_escalated_by_timeout_expires_in_the_last_queue(desk: Desk) -> None:
    """Escalation restarts the timeout. A verdict between the deadline and the timer's firing still counts."""
    desk.open_request("r1", on_timeout="escalate", due_sec=600)
    desk.open_request("r2", on_timeout="escalate", due_sec=600)
    desk.log.advance(600_000)
    assert desk.send_verdict("r2", "approve", "ann") is None
    desk.advance(0)
    assert [event.queue for event in desk.events("approval.events", RequestEscalated)] == ["leads"]
    desk.advance(599)
    assert desk.outcome("r1") is None
    desk.advance(1)
    assert desk.outcome("r1") == "expired"


def test_one_denial_prevents_approval_by_timeout(desk: Desk) -> None:
    """This holds even if it takes two denials to deny the request."""
    desk.open_request(on_timeout="approve", tier="low", thresholds=[make_threshold(1, deny=2)], due_sec=600)
    desk.send_verdict("r1", "deny", "ann")
    desk.advance(600)
    assert desk.outcome("r1") == "expired"


def test_a_claimed_request_is_not_approved_by_timeout(desk: Desk) -> None:
    """It expires at its deadline, instead of being approved while a reviewer is reading it."""
    desk.open_request(on_timeout="approve", tier="low", due_sec=200)
    assert desk.send_handling("claim", "r1", "ann") is None
    desk.advance(200)
    assert desk.outcome("r1") == "expired"


def test_the_deadline_moves_as_far_as_the_rule_lets_it(desk: Desk) -> None:
    """The limit is for all extensions together. The timer of the old deadline expires nothing."""
    request = desk.open_request(extension_sec=600, due_sec=900)
    end_ms = request.expires_at_ms
    assert desk.send_handling("extend", "r1", "ann", until_ms=end_ms + 600_001) == "beyond_extension"
    assert desk.send_handling("extend", "r1", "ann", until_ms=end_ms + 500_000) is None
    assert desk.send_handling("extend", "r1", "bob", until_ms=end_ms + 600_000) is None
    desk.advance(1199)
    assert desk.outcome() is None
    desk.open_request("r2")
    assert desk.send_handling("extend", "r2", "ann", until_ms=desk.asked["r2"].expires_at_ms + 1) == "beyond_extension"


def test_a_reviewer_escalates_a_request_with_a_note(desk: Desk) -> None:
    """A request in the last queue cannot be escalated."""
    desk.open_request()
    assert desk.send_handling("escalate", "r1", "ann", note="too large for us") is None
    request_escalated = desk.last("approval.events", RequestEscalated)
    assert (request_escalated.queue, request_escalated.by, request_escalated.note) == (
        "leads",
        "person/ann",
        "too large for us",
    )
    assert desk.send_handling("escalate", "r1", "eva") == "top_of_ladder"
    assert desk.send_verdict("r1", "approve", "ann") is None


# --- questions, recommendations


def test_a_question_goes_to_the_requester_and_its_answer_resolves_nothing(desk: Desk) -> None:
    """A question is written under the request's reply key. A request can have at most ten."""
    desk.open_request()
    assert desk.send_handling("ask", "r1", "ann", note=" ") == "no_question"
    assert {desk.send_handling("ask", "r1", "ann", note=f"why {number}?") for number in range(10)} == {None}
    assert desk.send_handling("ask", "r1", "ann", note="why?") == "too_many_questions"
    question = desk.events("approval.resolutions", Question)[0]
    assert (question.text, question.job_id) == ("why 0?", "job-r1")
    answer = RequestAnswered(
        request_id="r1",
        desk="desk",
        origin="gate",
        question_id=question.question_id,
        job_id="job-r1",
        agent_id="deployer",
        answer=Sealed(algorithm="none", key_id="", nonce=b"", content=b'"so"'),
    )
    desk.write_unsigned("approval.requests", "desk", answer)
    desk.run()
    assert desk.outcome() is None


def test_a_recommendation_is_shown_and_never_counts(desk: Desk) -> None:
    """A monitor's recommendation is journaled. A person cannot recommend, and a monitor cannot claim."""
    desk.open_request()
    assert desk.send_program_handling(MONITOR, "recommend", "r1", note="approve: as the last 40") is None
    assert desk.send_handling("recommend", "r1", "ann", note="approve") == "wrong_signer"
    assert desk.send_program_handling(MONITOR, "claim", "r1") == "wrong_signer"
    assert desk.outcome() is None


# --- batches and permits


def test_a_batch_is_of_one_kind_and_never_of_tier_high(desk: Desk) -> None:
    """Approvals in a batch must have the same topic and rules. Denials have no such limits."""
    desk.open_request("r1")
    desk.open_request("r2", topic="job.crm.delete")
    desk.open_request("r3", tier="high")
    desk.open_request("r4")
    batch = {"batch_id": "b1"}
    assert desk.send_verdict("r1", "approve", "ann", **batch) is None
    assert desk.send_verdict("r2", "approve", "ann", **batch) == "batch_mixed"
    assert desk.send_verdict("r3", "approve", "ann", **batch) == "batch_high"
    assert desk.send_verdict("r4", "approve", "ann", **batch) is None
    assert (desk.send_verdict("r2", "deny", "ann", **batch), desk.send_verdict("r3", "deny", "ann", **batch)) == (
        None,
        None,
    )


@pytest.mark.parametrize(
    ("wanted", "code"),
    [
        (Permit(uses_max=5, lasts_sec=600, budget_usd=100.0, scopes=[1]), None),
        (Permit(uses_max=6, lasts_sec=600, budget_usd=100.0, scopes=[1]), "beyond_permit"),
        (Permit(uses_max=5, lasts_sec=601, budget_usd=100.0, scopes=[1]), "beyond_permit"),
        (Permit(uses_max=5, lasts_sec=600, budget_usd=None, scopes=[1]), "beyond_permit"),
        (Permit(uses_max=0, lasts_sec=600, budget_usd=1.0, scopes=[1]), "beyond_permit"),
    ],
)
def test_a_permit_cannot_exceed_the_rules_permit(desk: Desk, wanted: Permit, code: str | None) -> None:
    """If the rule has no `permit`, an approval cannot grant one."""
    desk.open_request("r1", permit=Permit(uses_max=5, lasts_sec=600, budget_usd=100.0, scopes=[1]))
    desk.open_request("r2")
    assert desk.send_verdict("r1", "approve", "ann", permit=wanted) == code
    assert desk.send_verdict("r2", "approve", "ann", permit=wanted) == "beyond_permit"
    if code is None:
        assert desk.last("approval.resolutions", Resolution).permit == wanted


def test_changed_people_hold_at_once() -> None:
    """A person who is not a member of the queue in the active policy cannot decide its requests."""
    desk = Desk(NO_SECOND_REVIEW_CONTRACT)
    desk.open_request()
    reviewers = copy.deepcopy(people())
    reviewers["queues"]["ops-approvers"]["members"] = ["bob"]
    desk.activate(desk.files | {"reviewers.yaml": json.dumps(reviewers)})
    assert [desk.send_verdict("r1", "approve", person) for person in ("ann", "bob")] == ["not_in_queue", None]
    assert desk.events("approval.events", Alarmed) == []
