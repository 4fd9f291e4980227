"""The article's reviewer contract: how each setting, or its absence, changes what happens to a request."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.schemas.events import (
    Alarmed,
    DutyChanged,
    Handled,
    RequestEscalated,
    Resolved,
    SecondReviewDrawn,
)
from sluicegate.streams.control.epochs import compute_commitment, derive_epoch_key
from tests.support.policies.contracts import NO_SECOND_REVIEW_CONTRACT
from tests.support.worlds.desk_world import CONTRACT, OVERSIGHT, SIGNERS, Desk, contract_with, people


def without(**changes: Any) -> dict[str, Any]:
    return contract_with(NO_SECOND_REVIEW_CONTRACT, **changes)


@pytest.mark.parametrize(("limit", "refused"), [(40, "at_limit"), (None, None)])
def test_nobody_holds_more_than_the_limit(limit: int | None, refused: str | None) -> None:
    """`max_open_requests_per_reviewer`: the forty-first claim is refused; a decision or a release makes room."""
    desk = Desk(without(max_open_requests_per_reviewer=limit))
    for number in range(41):
        desk.open_request(f"r{number}", queue="ops-approvers" if number % 2 else "finance-approvers")
    assert {desk.send_handling("claim", f"r{number}", "bob") for number in range(40)} == {None}
    assert desk.send_handling("claim", "r40", "bob") == refused
    assert desk.send_verdict("r40", "approve", "bob") == refused
    if refused:
        assert desk.send_handling("release", "r0", "bob") is None
        assert desk.send_handling("claim", "r40", "bob") is None


@pytest.mark.parametrize("after_sec", [1200, None])
def test_an_undecided_request_is_escalated(after_sec: int | None) -> None:
    """`escalate_after_sec` counts from entering a queue: 20 minutes later the leads have it, with its history."""
    desk = Desk(without(escalate_after_sec=after_sec))
    desk.open_request(due_sec=7200)
    desk.advance(1199)
    assert desk.events("approval.events", RequestEscalated) == []
    desk.advance(1)
    request_escalated_events = desk.events("approval.events", RequestEscalated)
    assert [
        (request_escalated.queue_before, request_escalated.queue, request_escalated.by)
        for request_escalated in request_escalated_events
    ] == ([("ops-approvers", "leads", None)] if after_sec else [])
    assert desk.send_verdict("r1", "approve", "eva") == (None if after_sec else "not_in_queue")


def test_at_the_top_of_the_ladder_a_lead_is_alarmed_once() -> None:
    """No queue is above the leads, so the request stays with them and an alarm is raised."""
    desk = Desk(NO_SECOND_REVIEW_CONTRACT)
    desk.open_request(due_sec=14_400)
    for _ in range(4):
        desk.advance(1200)
    assert len(desk.events("approval.events", RequestEscalated)) == 1
    assert [event.code for event in desk.events("approval.events", Alarmed)] == ["top_of_ladder"]


@pytest.mark.parametrize("approvals", [80, None])
def test_many_approvals_in_a_row_force_a_cooldown(approvals: int | None) -> None:
    """`cooldown_after_approvals`: after eighty approvals in a row, a reviewer gets nothing new for 15 minutes.

    The reviewer can still approve claimed requests, and deny. Without the setting there is no cooldown.
    """
    desk = Desk(without(cooldown_after_approvals=approvals, max_open_requests_per_reviewer=None))
    for number in range(84):
        desk.open_request(f"r{number}")
    assert desk.send_handling("claim", "r83", "bob") is None
    assert {desk.send_verdict(f"r{number}", "approve", "bob") for number in range(80)} == {None}
    refused = "resting" if approvals else None
    assert desk.send_handling("claim", "r80", "bob") == refused
    assert desk.send_verdict("r81", "approve", "bob") == refused
    assert desk.send_verdict("r82", "deny", "bob") is None
    assert desk.send_verdict("r83", "approve", "bob") is None
    rests = [event for event in desk.events("approval.events", DutyChanged) if event.action == "rest"]
    assert len(rests) == (1 if approvals else 0)
    desk.log.advance(900_001)
    assert desk.send_handling("claim", "r80", "ann") is None
    assert desk.send_verdict("r81", "approve", "bob") == ("already_resolved" if not approvals else None)


def test_a_break_of_half_an_hour_resets_the_approval_count() -> None:
    """So eighty approvals spread over a day cause no cooldown."""
    desk = Desk(without(cooldown_after_approvals=3))
    for number in range(4):
        desk.open_request(f"r{number}", due_sec=20_000)
        assert desk.send_verdict(f"r{number}", "approve", "ann") is None
        desk.log.advance(30 * 60_000)
    assert desk.events("approval.events", DutyChanged) == []


def test_nobody_can_end_a_forced_cooldown() -> None:
    """Neither the reviewer nor a lead can end it. A reviewer can end a voluntary rest at any time."""
    desk = Desk(without(cooldown_after_approvals=2))
    for number in range(5):
        desk.open_request(f"r{number}")
    assert [desk.send_verdict(f"r{number}", "approve", "ann") for number in range(3)] == [None, None, "resting"]
    assert (desk.duty("back", "ann"), desk.duty("back", "ann", "eva")) == (None, None)
    assert desk.send_handling("claim", "r3", "ann") == "resting"
    assert desk.duty("rest", "bob", until_ms=desk.log.clock_ms + 60_000) is None
    assert desk.send_handling("claim", "r3", "bob") == "resting"
    assert desk.duty("back", "bob") is None
    assert desk.send_handling("claim", "r3", "bob") is None


@pytest.mark.parametrize("balanced", [True, False])
def test_oversight_moves_unclaimed_requests(balanced: bool) -> None:
    """`auto_rebalance`: an unclaimed request goes to another queue whose people may decide it."""
    desk = Desk(without(auto_rebalance=balanced))
    desk.open_request()
    refused = None if balanced else "not_balanced"
    assert desk.send_program_handling(OVERSIGHT, "move", "r1", to="security-approvers") == refused
    assert desk.send_verdict("r1", "approve", "dan") == (None if balanced else "not_in_queue")


def test_a_move_needs_people_with_the_skills() -> None:
    """A moved request still needs its skill. Only oversight can move one, and not if it is claimed or of tier high."""
    desk = Desk(NO_SECOND_REVIEW_CONTRACT)
    desk.open_request(queue="finance-approvers")
    assert desk.send_program_handling(OVERSIGHT, "move", "r1", to="security-approvers") is None  # dan knows money
    assert desk.send_verdict("r1", "approve", "cleo") == "not_in_queue"
    assert desk.send_handling("move", "r1", "eva", to="leads") == "wrong_signer"
    desk.open_request("r2", tier="high")
    assert desk.send_program_handling(OVERSIGHT, "move", "r2", to="security-approvers") == "tier_high"
    assert desk.send_handling("claim", "r1", "dan") is None
    assert desk.send_program_handling(OVERSIGHT, "move", "r1", to="ops-approvers") == "claimed"


def epoch(desk: Desk) -> None:
    """Start a sampling epoch whose key the desk has."""
    key = derive_epoch_key(desk.audit_master, 1)
    desk.command("epoch", epoch=1, commitment=compute_commitment(key), scale="1")


def test_a_tenth_of_approvals_gets_a_second_review() -> None:
    """`sampled_second_review_rate`: afterwards at tier medium, by another person, in a request of its own."""
    desk = Desk(contract_with(CONTRACT, cooldown_after_approvals=None))
    epoch(desk)
    for number in range(60):
        desk.open_request(f"r{number}")
        assert desk.send_verdict(f"r{number}", "approve", "ann") is None
    draws = desk.events("approval.events", SecondReviewDrawn)
    taken = [draw for draw in draws if draw.drawn]
    assert len(draws) == 60
    assert 1 <= len(taken) <= 15  # 60 draws at 0.1: outside of this once in 2,000 keys, and the key is fixed
    first = taken[0]
    assert first.second_request_id is not None
    assert not first.before_grant
    assert desk.send_verdict(first.second_request_id, "approve", "ann") == "own_agent"
    assert desk.send_verdict(first.second_request_id, "deny", "bob") is None
    second = desk.resolution(first.second_request_id)
    assert second is not None
    assert (second.kind, second.outcome, second.of_request_id) == ("second_review", "denied", first.request_id)


def test_at_tier_high_the_second_person_decides_before_anything_runs() -> None:
    """With every approval drawn: one approval resolves nothing, the same person cannot give the second."""
    desk = Desk(contract_with(CONTRACT, sampled_second_review_rate=1.0))
    epoch(desk)
    for number in (1, 2):
        desk.open_request(f"r{number}", tier="high")
        assert desk.send_verdict(f"r{number}", "approve", "ann") is None
        assert desk.outcome(f"r{number}") is None
    assert desk.send_verdict("r1", "approve", "ann") == "already_voted"
    assert desk.send_verdict("r1", "approve", "bob") is None
    assert desk.send_verdict("r2", "deny", "bob") is None
    assert (desk.outcome("r1"), desk.outcome("r2")) == ("approved", "denied")
    ended = desk.resolution("r1")
    assert ended is not None
    assert [verdict.approver_id for verdict in ended.verdicts] == ["ann", "bob"]


def test_without_an_epoch_key_every_approval_gets_a_second_review() -> None:
    """A sample without a key would be predictable, so all are drawn. The journal records the probability."""
    desk = Desk()
    desk.open_request()
    desk.send_verdict("r1", "approve", "ann")
    (draw,) = desk.events("approval.events", SecondReviewDrawn)
    assert (draw.drawn, draw.probability, draw.epoch) == (True, "1", 0)


@pytest.mark.parametrize("field", ["policy_snapshot", "job_hash", "approver_id", "decision_ts"])
@pytest.mark.parametrize("strict", [True, False])
def test_incomplete_evidence(field: str, strict: bool) -> None:
    """`required_fields` and `reject_if_incomplete`: refused by name, or counted with a note of what it lacks."""
    desk = Desk(without(reject_if_incomplete=strict))
    desk.open_request()
    changes: dict[str, Any] = {"decision_ts_ms" if field == "decision_ts" else field: None}
    assert desk.send_verdict("r1", "approve", "ann", **changes) == ("incomplete" if strict else None)
    rest = without(
        required_fields=[
            required_field
            for required_field in CONTRACT["evidence_contract"]["required_fields"]
            if required_field != field
        ]
    )
    lenient = Desk(rest)
    lenient.open_request()
    assert lenient.send_verdict("r1", "approve", "ann", **changes) is None


def test_a_resolution_records_the_waiting_time() -> None:
    """What `target_median_wait_sec` and `target_p95_wait_sec` are measured by; oversight's alarm is journaled."""
    desk = Desk(NO_SECOND_REVIEW_CONTRACT)
    desk.open_request()
    desk.log.advance(90_000)
    desk.send_verdict("r1", "approve", "ann")
    (resolved,) = desk.events("approval.events", Resolved)
    assert 90_000 <= resolved.waited_ms < 91_000
    assert desk.alarm(queue="ops-approvers", measured_sec=1000, target_sec=900) is None
    assert desk.last("approval.events", Alarmed).measured_sec == 1000
    assert desk.alarm(SIGNERS["eva"]) == "wrong_signer"


def test_a_queue_without_people_is_an_alarm() -> None:
    """If the queue's only member owns the agent, nobody may decide, and the alarm is raised at once."""
    actual = people()
    actual["queues"]["lonely"] = {"members": ["ann"]}
    desk = Desk(NO_SECOND_REVIEW_CONTRACT, actual)
    desk.open_request(queue="lonely", agent_owner="ann")
    assert [event.code for event in desk.events("approval.events", Alarmed)] == ["nobody_may_take"]


@pytest.mark.parametrize("deputy", [None, "bob"])
def test_a_request_does_not_wait_for_people_who_are_away(deputy: str | None) -> None:
    """Everybody is away until after its deadline, without a deputy: it goes to the next queue at once, as an alarm."""
    away = {"from": "2020-01-01T00:00Z", "until": "2099-01-01T00:00Z", **({"deputy": deputy} if deputy else {})}
    actual = people(ann={"away": [away]})
    actual["queues"]["lonely"] = {"members": ["ann"], "escalates_to": "leads"}
    desk = Desk(NO_SECOND_REVIEW_CONTRACT, actual)
    desk.open_request(queue="lonely")
    codes = [event.code for event in desk.events("approval.events", Alarmed)]
    queues = [event.queue for event in desk.events("approval.events", RequestEscalated)]
    assert (codes, queues) == (([], []) if deputy else (["nobody_there"], ["leads"]))
    assert desk.send_verdict("r1", "approve", deputy or "eva") is None
    assert desk.outcome() == "approved"


def test_a_claim_is_journaled_with_its_end() -> None:
    """A claim lasts five minutes, and claiming again renews it."""
    desk = Desk(NO_SECOND_REVIEW_CONTRACT)
    desk.open_request()
    desk.send_handling("claim", "r1", "ann")
    desk.log.advance(200_000)
    desk.send_handling("claim", "r1", "ann")
    first, second = (event.until_ms or 0 for event in desk.events("approval.events", Handled))
    assert second - first >= 200_000


def test_a_second_review_that_nobody_can_take_is_an_alarm_and_lets_nothing_run() -> None:
    """The request is escalated in time, and a member of the next queue can approve it."""
    actual = people()
    actual["queues"]["pair"] = {"members": ["ann", "bob"], "escalates_to": "leads"}
    desk = Desk(contract_with(CONTRACT, sampled_second_review_rate=1.0), actual)
    desk.open_request(queue="pair", agent_owner="bob", tier=None)
    assert desk.send_verdict("r1", "approve", "ann") is None
    assert (desk.outcome(), [event.code for event in desk.events("approval.events", Alarmed)]) == (
        None,
        ["nobody_may_take"],
    )
    desk.advance(1200)
    assert (desk.send_verdict("r1", "approve", "eva"), desk.outcome()) == (None, "approved")
