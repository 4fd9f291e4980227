"""What people do at the desk: claims, several people, others who act for them, clocks, questions, batches, permits."""

from __future__ import annotations

import copy
from typing import Any

import pytest
from desk_world import MONITOR, RULE, Desk, contract_with, people
from test_desk_contract import NEVER_SECOND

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


@pytest.fixture
def desk() -> Desk:
    return Desk(NEVER_SECOND)


def make_threshold(approve: int, groups: str = "", deny: int = 1, rule: str = "hold") -> Threshold:
    return Threshold(layer="safety", rule=rule, approve=approve, deny=deny, groups=groups)


# --- claims


def test_of_two_who_claim_at_once_the_second_is_told_who_was_first(desk: Desk) -> None:
    """And may have it when the lease is over, or when it is given back."""
    desk.ask()
    assert desk.send_handling("claim", "r1", "ann") is None
    assert (desk.send_handling("claim", "r1", "bob"), desk.send_verdict("r1", "approve", "bob")) == (
        "claimed",
        "claimed",
    )
    assert "`ann`" in desk.last("approval.events", Refused).message
    desk.log.advance(300_000)
    assert desk.send_handling("claim", "r1", "bob") is None
    assert desk.send_handling("claim", "r1", "ann") == "claimed"


def test_only_the_holder_or_a_lead_gives_back_and_hands_over(desk: Desk) -> None:
    """A hand-over goes with a note, to somebody who may decide it and has room, else nothing changes."""
    desk.ask()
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
    """It gives the request back, and never reaches beyond what is due."""
    request = desk.ask()
    desk.send_handling("claim", "r1", "ann")
    assert desk.send_handling("snooze", "r1", "ann", until_ms=request.expires_at_ms) == "bad_until"
    assert desk.send_handling("snooze", "r1", "ann", until_ms=request.expires_at_ms - 1) is None
    assert desk.send_handling("claim", "r1", "bob") is None


def test_a_look_is_an_event_for_whoever_looks(desk: Desk) -> None:
    """When it was opened, by whom, and for how long; also after the request has ended."""
    desk.ask()
    assert desk.send_handling("look", "r1", "dan") is None
    desk.send_verdict("r1", "deny", "ann")
    assert desk.send_handling("look", "r1", "dan", shown_ms=4200) is None
    assert [(event.by, event.shown_ms) for event in desk.events("approval.events", Handled)] == [
        ("person/dan", None),
        ("person/dan", 4200),
    ]


def test_what_was_not_shown_whole_is_not_approved(desk: Desk) -> None:
    """It may be denied."""
    desk.ask()
    assert desk.send_verdict("r1", "approve", "ann", shown_whole=False) == "not_shown_whole"
    assert desk.send_verdict("r1", "deny", "ann", shown_whole=False) is None


# --- several people


def test_two_of_a_group_or_one_lead(desk: Desk) -> None:
    """Thresholds are alternatives; whoever is in neither group is not asked; one denial of the first ends it."""
    ways = [make_threshold(2, "security-approvers"), make_threshold(1, "lead")]
    for number in range(4):
        desk.ask(f"r{number}", queue="security-approvers", thresholds=ways)
    assert desk.send_verdict("r0", "approve", "ann") == "not_in_queue"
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
        desk.ask(f"r{number}", rules=[RULE, other], thresholds=[make_threshold(1, "finance-approvers", rule="other")])
    assert (desk.send_verdict("r0", "approve", "bob"), desk.outcome("r0")) == (None, "approved")
    assert (desk.send_verdict("r1", "approve", "ann"), desk.outcome("r1")) == (None, None)
    assert (desk.send_verdict("r1", "approve", "dan"), desk.outcome("r1")) == (None, "approved")


def test_as_many_may_hold_a_request_as_it_takes(desk: Desk) -> None:
    """Two claims where two people are needed, no third."""
    desk.ask(thresholds=[make_threshold(2)])
    assert [desk.send_handling("claim", "r1", name) for name in ("ann", "bob", "cleo")] == [None, None, "claimed"]


def test_constraints_of_all_who_approve_hold(desk: Desk) -> None:
    """The tightest of the ceiling and of every verdict."""
    desk.ask(thresholds=[make_threshold(2)], constraints='{"max_runtime_sec":900}')
    desk.send_verdict("r1", "approve", "ann", constraints='{"max_runtime_sec":100}')
    desk.send_verdict("r1", "approve", "bob", constraints='{"max_amount_usd":5,"max_runtime_sec":200}')
    ended = desk.ended()
    assert ended is not None
    assert ended.constraints == '{"max_amount_usd":5,"max_runtime_sec":100}'


def test_a_payload_is_edited_only_by_who_decides_alone(desk: Desk) -> None:
    """Otherwise the second person would approve something else than the first."""
    desk.ask(thresholds=[make_threshold(2)], editable=["a"])
    sealed = Sealed(algorithm="none", key_id="", nonce=b"", content=b'{"a":1}')
    assert desk.send_verdict("r1", "approve", "ann", edits=sealed, edited=["a"]) == "edits_alone"


def test_an_edit_is_no_way_past_the_second_look() -> None:
    """Where much depends on it and approvals are looked at twice, the payload is approved as it is, or denied."""
    desk = Desk(contract_with(NEVER_SECOND, sampled_second_review_rate=0.1))
    sealed = Sealed(algorithm="none", key_id="", nonce=b"", content=b'{"a":1}')
    for number, tier in enumerate(("high", "medium")):
        desk.ask(f"r{number}", tier=tier, editable=["a"])
    expected = [desk.send_verdict(f"r{number}", "approve", "ann", edits=sealed, edited=["a"]) for number in (0, 1)]
    assert expected == ["edits_alone", None]


# --- acting for others


def test_a_delegate_fills_the_place_of_who_is_away(desk: Desk) -> None:
    """For a time and in the named queues; the two never count as two, and nobody decides their own by it."""
    until_ms = desk.log.clock_ms + 3_600_000
    assert desk.duty("delegate", "dan", to="ann", queues=["security-approvers"], until_ms=until_ms) is None
    desk.ask("r1", queue="security-approvers", thresholds=[make_threshold(2)])
    desk.ask("r2", queue="finance-approvers")
    desk.ask("r3", queue="security-approvers", agent_owner="dan")
    assert desk.send_verdict("r1", "approve", "ann") is None
    assert desk.last("approval.events", VerdictAccepted).acting_for == "dan"
    assert desk.send_verdict("r1", "approve", "dan") == "already_voted"
    assert desk.send_verdict("r2", "approve", "ann") == "not_in_queue"
    assert desk.send_verdict("r3", "approve", "ann") == "not_in_queue"
    desk.log.advance(3_600_000)
    desk.ask("r4", queue="security-approvers")
    assert desk.send_verdict("r4", "approve", "ann") == "not_in_queue"


def test_a_delegation_can_be_taken_back_and_is_ones_own(desk: Desk) -> None:
    """Not even a lead delegates for somebody else; it ends within 30 days."""
    until_ms = desk.log.clock_ms + 3_600_000
    assert desk.duty("delegate", "dan", "eva", to="ann", until_ms=until_ms) == "not_yours"
    assert desk.duty("delegate", "dan", to="ann", until_ms=until_ms * 2) == "bad_until"
    assert desk.duty("delegate", "dan", to="dan", until_ms=until_ms) == "unknown_person"
    assert desk.duty("delegate", "dan", to="ann", until_ms=until_ms) is None
    assert desk.duty("undelegate", "dan", to="ann") is None
    desk.ask(queue="security-approvers")
    assert desk.send_verdict("r1", "approve", "ann") == "not_in_queue"


def test_a_deputy_acts_while_somebody_is_out_of_office() -> None:
    """As `reviewers.yaml` says, from the first minute to the last."""
    away = {"from": "2020-01-01T00:00Z", "until": "2100-01-01T00:00Z", "deputy": "ann"}
    desk = Desk(NEVER_SECOND, people(dan={"away": [away]}))
    desk.ask(queue="finance-approvers")
    assert desk.send_verdict("r1", "approve", "cleo") == "not_in_queue"
    assert desk.send_verdict("r1", "approve", "ann") is None
    over = Desk(NEVER_SECOND, people(dan={"away": [{**away, "until": "2020-01-02T00:00Z"}]}))
    over.ask(queue="finance-approvers")
    assert over.send_verdict("r1", "approve", "ann") == "not_in_queue"


# --- clocks


@pytest.mark.parametrize(
    ("word", "tier", "outcome", "by"),
    [
        (None, None, "expired", None),
        ("deny", "high", "expired", None),
        ("approve", "low", "approved", "policy:safety/hold"),
        ("approve", "high", "expired", None),
    ],
)
def test_what_silence_means(desk: Desk, word: Any, tier: Any, outcome: str, by: str | None) -> None:
    """High expires, which is no denial; low is approved by its rule, and says so in the evidence."""
    desk.ask(on_timeout=word, tier=tier, due_sec=600)
    desk.advance(600)
    ended = desk.ended()
    assert ended is not None
    assert (ended.outcome, [verdict.approver_id for verdict in ended.verdicts]) == (outcome, [by] if by else [])


def test_what_escalates_in_silence_expires_at_the_top(desk: Desk) -> None:
    """Medium goes up with as long again; a verdict between deadline and firing still counts."""
    desk.ask("r1", on_timeout="escalate", due_sec=600)
    desk.ask("r2", on_timeout="escalate", due_sec=600)
    desk.log.advance(600_000)
    assert desk.send_verdict("r2", "approve", "ann") is None
    desk.advance(0)
    assert [event.queue for event in desk.events("approval.events", RequestEscalated)] == ["leads"]
    desk.advance(599)
    assert desk.outcome("r1") is None
    desk.advance(1)
    assert desk.outcome("r1") == "expired"


def test_somebody_who_has_denied_stands_against_silence(desk: Desk) -> None:
    """Where two must deny and one has, silence does not approve."""
    desk.ask(on_timeout="approve", tier="low", thresholds=[make_threshold(1, deny=2)], due_sec=600)
    desk.send_verdict("r1", "deny", "ann")
    desk.advance(600)
    assert desk.outcome("r1") == "expired"


def test_who_holds_a_request_has_not_been_silent(desk: Desk) -> None:
    """At its deadline it expires, instead of being approved over the head of who reads it."""
    desk.ask(on_timeout="approve", tier="low", due_sec=200)
    assert desk.send_handling("claim", "r1", "ann") is None
    desk.advance(200)
    assert desk.outcome("r1") == "expired"


def test_the_deadline_moves_as_far_as_the_rule_lets_it(desk: Desk) -> None:
    """In all, by however many people; the old firing ends nothing."""
    request = desk.ask(extension_sec=600, due_sec=900)
    end_ms = request.expires_at_ms
    assert desk.send_handling("extend", "r1", "ann", until_ms=end_ms + 600_001) == "beyond_extension"
    assert desk.send_handling("extend", "r1", "ann", until_ms=end_ms + 500_000) is None
    assert desk.send_handling("extend", "r1", "bob", until_ms=end_ms + 600_000) is None
    desk.advance(1199)
    assert desk.outcome() is None
    desk.ask("r2")
    assert desk.send_handling("extend", "r2", "ann", until_ms=desk.asked["r2"].expires_at_ms + 1) == "beyond_extension"


def test_a_person_sends_a_request_up_with_a_note(desk: Desk) -> None:
    """Above the last queue is nobody."""
    desk.ask()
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


def test_a_question_goes_to_who_asked_and_its_answer_is_noted(desk: Desk) -> None:
    """Under the reply key of the request; at most ten of them."""
    desk.ask()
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
    """A monitor's word is journaled; a person's is no recommendation, a monitor's verdict no verdict."""
    desk.ask()
    assert desk.send_program_handling(MONITOR, "recommend", "r1", note="approve: as the last 40") is None
    assert desk.send_handling("recommend", "r1", "ann", note="approve") == "wrong_signer"
    assert desk.send_program_handling(MONITOR, "claim", "r1") == "wrong_signer"
    assert desk.outcome() is None


# --- batches and permits


def test_a_batch_is_of_one_kind_and_never_of_tier_high(desk: Desk) -> None:
    """Several approvals at once: same topic and rules; denials are free."""
    desk.ask("r1")
    desk.ask("r2", topic="job.crm.delete")
    desk.ask("r3", tier="high")
    desk.ask("r4")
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
        (Permit(uses_max=5, lasts_sec=600, budget_usd=100.0), None),
        (Permit(uses_max=6, lasts_sec=600, budget_usd=100.0), "beyond_permit"),
        (Permit(uses_max=5, lasts_sec=601, budget_usd=100.0), "beyond_permit"),
        (Permit(uses_max=5, lasts_sec=600, budget_usd=None), "beyond_permit"),
        (Permit(uses_max=0, lasts_sec=600, budget_usd=1.0), "beyond_permit"),
    ],
)
def test_an_approval_permits_for_the_future_at_most_what_the_rule_lets_it(
    desk: Desk, wanted: Permit, code: str | None
) -> None:
    """And where the rule says nothing, nothing."""
    desk.ask("r1", permit=Permit(uses_max=5, lasts_sec=600, budget_usd=100.0))
    desk.ask("r2")
    assert desk.send_verdict("r1", "approve", "ann", permit=wanted) == code
    assert desk.send_verdict("r2", "approve", "ann", permit=wanted) == "beyond_permit"
    if code is None:
        assert desk.last("approval.resolutions", Resolution).permit == wanted


def test_changed_people_hold_at_once() -> None:
    """Who is no longer in the queue decides nothing more, also of what was asked before."""
    desk = Desk(NEVER_SECOND)
    desk.ask()
    actual = copy.deepcopy(people())
    actual["queues"]["ops-approvers"]["members"] = ["bob"]
    other = Desk(contract_with(NEVER_SECOND), actual)
    other.ask()
    assert (desk.send_verdict("r1", "approve", "ann"), other.send_verdict("r1", "approve", "ann")) == (
        None,
        "not_in_queue",
    )
    assert desk.events("approval.events", Alarmed) == []
