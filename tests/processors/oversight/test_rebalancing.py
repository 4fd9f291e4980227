"""Which requests oversight moves: away from queues without room or behind their targets, to people who can help."""

from __future__ import annotations

from typing import Any

import pytest
from desk_day import CONTRACT, MIN, PEOPLE, QUEUES, Day, person, terms

from sluicegate.policies.documents.desk import ReviewersDocument
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.processors.oversight.rebalancing import MOVES_MAX, Move, plan_moves
from sluicegate.schemas.events import Handling


def found(day: Day, behind: Any = (), owner: str | None = None) -> list[Move]:
    return plan_moves(day.levels, day.staff, behind, lambda _: owner, day.now_ms)


def ways(day: Day, behind: Any = (), owner: str | None = None) -> list[tuple[str, str]]:
    return [(move.request_id, move.queue) for move in found(day, behind, owner)]


def do(day: Day, move: Move, refused: str | None = None) -> None:
    handling = Handling(
        handling_id=move.handling_id, request_id=move.request_id, desk="desk", word="move", to=move.queue
    )
    day.answer(handling, 0, refused)


def rest_all(day: Day, *people: str) -> None:
    for name in people:
        day.duty("rest", name, for_sec=86_400)


def test_work_leaves_a_queue_whose_people_have_no_room() -> None:
    """To people who have the skills; those who rest make no room, and neither does a queue without the skills."""
    day = Day()
    day.open("pay", "finance")
    assert ways(day) == []
    rest_all(day, "fay")
    assert ways(day) == [("pay", "leads")]  # ole and oda know nothing of money; fin does, and is of ops and leads
    rest_all(day, "fin")
    assert ways(day) == []


def test_nothing_moves_unless_the_contract_says_so() -> None:
    """`auto_rebalance` off, and all else the same."""
    fixed = CONTRACT.fatigue_controls.model_copy(update={"auto_rebalance": False})
    reviewers = ReviewersDocument.model_validate({"people": PEOPLE, "queues": QUEUES})
    day = Day(DeskTerms(CONTRACT.model_copy(update={"fatigue_controls": fixed}), reviewers))
    day.open("pay", "finance")
    rest_all(day, "fay")
    assert ways(day) == []


def test_what_somebody_holds_stays() -> None:
    """Until the lease is over; who is at the limit has no room for the other one."""
    day = Day(terms(max_open_requests_per_reviewer=1))
    day.open("held", "finance")
    day.open("waits", "finance")
    day.handle("held", "claim", "person/fay")
    assert ways(day) == [("waits", "leads")]
    day.later(5 * MIN)
    assert ways(day) == []


@pytest.mark.parametrize("kind", ["audit", "level", "second_review", "break_glass"])
def test_only_what_keeps_somebody_waiting_moves(kind: str) -> None:
    """An audit can wait for its people."""
    day = Day()
    day.open("r", "finance", kind=kind)
    rest_all(day, "fay")
    assert ways(day) == []


def test_who_may_not_decide_it_is_no_help() -> None:
    """Neither the agent's owner nor who has said their word already."""
    day = Day()
    day.open("r", "finance")
    rest_all(day, "fay")
    assert ways(day, owner="fin") == []
    day.hear("r", "fin")
    assert ways(day) == []


def test_the_queue_above_is_the_last_resort() -> None:
    """However empty it is: who decides there is for what nobody else decides."""
    day = Day(terms([person(name) for name in ("ann", "ben", "cat")], LADDER))
    for name in ("r0", "r1", "r2"):
        day.open(name, "first")
    rest_all(day, "ann")
    assert {queue for _, queue in ways(day)} == {"peers"}
    rest_all(day, "ben")
    assert {queue for _, queue in ways(day)} == {"top"}


LADDER: dict[str, Any] = {
    "first": {"members": ["ann"], "escalates_to": "top"},
    "peers": {"members": ["ben"], "escalates_to": "top"},
    "top": {"members": ["cat"]},
}


def crowded(count: int, **contract: Any) -> Day:
    people = [person(name) for name in ("ann", "ben", "cat", "dan")]
    queues = {"a": {"members": ["ann", "ben"]}, "b": {"members": ["cat", "dan"]}, "same": {"members": ["ann"]}}
    day = Day(terms(people, queues, **contract))
    for number in range(count):
        day.open(f"r{number}", "a")
        day.later(1)
    return day


def test_a_queue_behind_its_targets_gives_away_until_both_are_as_crowded() -> None:
    """The longest waiting first; never to a queue that has the same people, or is behind as well."""
    day = crowded(6)
    assert ways(day, {"a"}) == [("r0", "b"), ("r1", "b"), ("r2", "b")]
    assert ways(day, {"a", "b"}) == []
    assert ways(day) == []


def test_a_moved_request_stays_for_an_hour() -> None:
    """However things change: nothing goes back and forth."""
    day = crowded(1)
    day.open("more", "a")
    day.open("much", "a")
    move = found(day, {"a"})[0]
    do(day, move)
    assert day.levels.open["r0"].queue == "b"
    rest_all(day, "cat", "dan")
    assert ways(day) == []
    day.levels.open["r0"].expires_at_ms += 7_200_000
    day.later(3_600)
    assert [way for way in ways(day) if way[0] == "r0"] == [("r0", "same")]
    assert found(day)[0].handling_id != move.handling_id


def test_a_refused_move_is_not_tried_again_for_an_hour() -> None:
    """The desk knows more: its word holds, and the next request gets its turn."""
    day = Day()
    day.open("r", "finance", lasts_sec=7_200)
    day.open("s", "finance", lasts_sec=7_200)
    rest_all(day, "fay")
    do(day, found(day)[0], refused="nobody_may_take")
    assert ways(day)[0] == ("s", "leads")
    day.later(3_600)
    assert ways(day)[0] == ("r", "leads")


def test_only_a_few_move_at_once() -> None:
    """The others when the desk has answered."""
    day = crowded(100)
    rest_all(day, "ann", "ben")
    assert len(ways(day)) == MOVES_MAX


def test_no_more_move_than_the_others_may_take() -> None:
    """Two people who may hold two each, and one waits there already."""
    day = crowded(9, max_open_requests_per_reviewer=2)
    day.open("theirs", "b")
    rest_all(day, "ann", "ben")
    assert ways(day) == [("r0", "b"), ("r1", "b"), ("r2", "b")]


def test_what_much_depends_on_stays_with_its_people() -> None:
    """Whoever floods a queue does not choose who decides about what matters."""
    day = Day()
    day.open("pay", "finance", tier="high")
    day.duty("rest", "fay")
    assert ways(day) == []
