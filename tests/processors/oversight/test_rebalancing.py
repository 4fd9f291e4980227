"""Oversight moves requests from queues that are full or miss their targets to reviewers who can take them."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.policies.documents.desk import ReviewersDocument
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.processors.oversight.rebalancing import MOVES_MAX, Move, plan_moves
from sluicegate.schemas.events import Handling
from tests.support.worlds.desk_journal import CONTRACT, MIN, PEOPLE, QUEUES, DeskJournal, person, terms


def plan(journal: DeskJournal, behind: Any = (), owner: str | None = None) -> list[Move]:
    return plan_moves(journal.levels, journal.staff, behind, lambda _: owner, journal.now_ms)


def list_moves(journal: DeskJournal, behind: Any = (), owner: str | None = None) -> list[tuple[str, str]]:
    return [(move.request_id, move.queue) for move in plan(journal, behind, owner)]


def do(journal: DeskJournal, move: Move, refused: str | None = None) -> None:
    handling = Handling(
        handling_id=move.handling_id, request_id=move.request_id, desk="desk", action="move", to=move.queue
    )
    journal.answer(handling, 0, refused)


def rest_all(journal: DeskJournal, *people: str) -> None:
    for name in people:
        journal.duty("rest", name, for_sec=86_400)


def test_work_leaves_a_queue_whose_people_have_no_room() -> None:
    """It moves only to reviewers who have the skills and are not resting."""
    journal = DeskJournal()
    journal.open("pay", "finance")
    assert list_moves(journal) == []
    rest_all(journal, "fay")
    assert list_moves(journal) == [
        ("pay", "leads")
    ]  # ole and oda lack the finance skill; fin has it and is in ops and leads
    rest_all(journal, "fin")
    assert list_moves(journal) == []


def test_nothing_moves_unless_the_contract_says_so() -> None:
    """`auto_rebalance` off, and all else the same."""
    fixed = CONTRACT.fatigue_controls.model_copy(update={"auto_rebalance": False})
    reviewers = ReviewersDocument.model_validate({"people": PEOPLE, "queues": QUEUES})
    journal = DeskJournal(DeskTerms(CONTRACT.model_copy(update={"fatigue_controls": fixed}), reviewers))
    journal.open("pay", "finance")
    rest_all(journal, "fay")
    assert list_moves(journal) == []


def test_a_claimed_request_does_not_move() -> None:
    """Until the lease expires, its reviewer is at the limit, so the unclaimed request moves."""
    journal = DeskJournal(terms(max_open_requests_per_reviewer=1))
    journal.open("held", "finance")
    journal.open("waits", "finance")
    journal.handle("held", "claim", "person/fay")
    assert list_moves(journal) == [("waits", "leads")]
    journal.advance(5 * MIN)
    assert list_moves(journal) == []


@pytest.mark.parametrize("kind", ["audit", "level", "second_review", "break_glass"])
def test_only_blocking_requests_move(kind: str) -> None:
    """An audit, for example, can wait for its queue's reviewers."""
    journal = DeskJournal()
    journal.open("r", "finance", kind=kind)
    rest_all(journal, "fay")
    assert list_moves(journal) == []


def test_a_request_does_not_move_to_somebody_who_may_not_decide_it() -> None:
    """This excludes the agent's owner and anyone who has already given a verdict."""
    journal = DeskJournal()
    journal.open("r", "finance")
    rest_all(journal, "fay")
    assert list_moves(journal, owner="fin") == []
    journal.accept_verdict("r", "fin")
    assert list_moves(journal) == []


def test_the_escalation_queue_is_the_last_resort() -> None:
    """Even when it is empty, it is reserved for requests that nobody else can decide."""
    journal = DeskJournal(terms([person(name) for name in ("ann", "ben", "cat")], LADDER))
    for name in ("r0", "r1", "r2"):
        journal.open(name, "first")
    rest_all(journal, "ann")
    assert {queue for _, queue in list_moves(journal)} == {"peers"}
    rest_all(journal, "ben")
    assert {queue for _, queue in list_moves(journal)} == {"top"}


LADDER: dict[str, Any] = {
    "first": {"members": ["ann"], "escalates_to": "top"},
    "peers": {"members": ["ben"], "escalates_to": "top"},
    "top": {"members": ["cat"]},
}


def crowded(count: int, **contract: Any) -> DeskJournal:
    people = [person(name) for name in ("ann", "ben", "cat", "dan")]
    queues = {"a": {"members": ["ann", "ben"]}, "b": {"members": ["cat", "dan"]}, "same": {"members": ["ann"]}}
    journal = DeskJournal(terms(people, queues, **contract))
    for number in range(count):
        journal.open(f"r{number}", "a")
        journal.advance(1)
    return journal


def test_a_late_queue_gives_away_requests_until_the_load_is_equal() -> None:
    """The longest waiting first; never to a queue that has the same people, or is behind as well."""
    journal = crowded(6)
    assert list_moves(journal, {"a"}) == [("r0", "b"), ("r1", "b"), ("r2", "b")]
    assert list_moves(journal, {"a", "b"}) == []
    assert list_moves(journal) == []


def test_a_moved_request_stays_for_an_hour() -> None:
    """However things change: nothing goes back and forth."""
    journal = crowded(1)
    journal.open("more", "a")
    journal.open("much", "a")
    move = plan(journal, {"a"})[0]
    do(journal, move)
    assert journal.levels.open["r0"].queue == "b"
    rest_all(journal, "cat", "dan")
    assert list_moves(journal) == []
    journal.levels.open["r0"].expires_at_ms += 7_200_000
    journal.advance(3_600)
    assert [way for way in list_moves(journal) if way[0] == "r0"] == [("r0", "same")]
    assert plan(journal)[0].handling_id != move.handling_id


def test_a_refused_move_is_not_tried_again_for_an_hour() -> None:
    """Oversight accepts the desk's refusal and tries the next request."""
    journal = DeskJournal()
    journal.open("r", "finance", lasts_sec=7_200)
    journal.open("s", "finance", lasts_sec=7_200)
    rest_all(journal, "fay")
    do(journal, plan(journal)[0], refused="nobody_may_take")
    assert list_moves(journal)[0] == ("s", "leads")
    journal.advance(3_600)
    assert list_moves(journal)[0] == ("r", "leads")


def test_only_a_few_move_at_once() -> None:
    """The rest move after the desk has answered."""
    journal = crowded(100)
    rest_all(journal, "ann", "ben")
    assert len(list_moves(journal)) == MOVES_MAX


def test_no_more_move_than_the_others_may_take() -> None:
    """Two people who may hold two each, and one waits there already."""
    journal = crowded(9, max_open_requests_per_reviewer=2)
    journal.open("theirs", "b")
    rest_all(journal, "ann", "ben")
    assert list_moves(journal) == [("r0", "b"), ("r1", "b"), ("r2", "b")]


def test_a_high_tier_request_does_not_move() -> None:
    """Otherwise, flooding a queue would let an attacker choose who decides an important request."""
    journal = DeskJournal()
    journal.open("pay", "finance", tier="high")
    journal.duty("rest", "fay")
    assert list_moves(journal) == []
