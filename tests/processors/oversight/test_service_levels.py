"""What oversight folds from the desk's journal: waits, open requests, claims, rest; all of it bounded."""

from __future__ import annotations

import pytest
from desk_day import MIN, Day, person, terms

from sluicegate.processors.oversight import service_levels
from sluicegate.processors.oversight.service_levels import ALL, LAST_COUNT, WaitStats, compute_wait_stats


def test_percentiles_are_waits_that_somebody_had() -> None:
    """By nearest rank: of 20 the 10th and the 19th."""
    assert compute_wait_stats(range(1, 21)) == WaitStats(20, 10, 19)
    assert compute_wait_stats([7]) == WaitStats(1, 7, 7)
    assert compute_wait_stats([]) is None


def test_waits_count_by_queue_and_in_all_over_the_last_fifty_and_the_last_hour() -> None:
    """The 51st pushes the first one out; after an hour only the last fifty remember."""
    day = Day()
    for number in range(LAST_COUNT + 1):
        day.end(f"r{number}", 10_000 if number == 0 else 60, queue="ops" if number % 2 else "leads")
    ops, whole = day.levels.waits["ops"], day.levels.waits[ALL]
    assert ops.summarize_latest() == WaitStats(25, 60_000, 60_000)
    assert whole.summarize_latest() == WaitStats(LAST_COUNT, 60_000, 60_000)
    assert whole.summarize_last_hour(day.now_ms) == WaitStats(LAST_COUNT + 1, 60_000, 60_000)
    day.later(3_600)
    assert (whole.summarize_last_hour(day.now_ms), ops.summarize_last_hour(day.now_ms)) == (None, None)
    assert ops.summarize_latest() is not None


@pytest.mark.parametrize(
    "ending",
    [
        {"by": None, "outcome": "expired"},
        {"by": "policy:safety/reads"},
        {"by": "deployer", "outcome": "withdrawn"},
        {"kind": "audit"},
        {"kind": "level"},
        {"kind": "second_review"},
        {"kind": "break_glass"},
    ],
)
def test_only_what_waited_for_a_person_and_was_ended_by_one_counts(ending: dict[str, str]) -> None:
    """Silence is no decision, and nobody stands still for an audit."""
    day = Day()
    day.open("r")
    day.end("r", 60, **ending)
    assert day.levels.waits[ALL].summarize_latest() is None
    assert not day.levels.open


def test_an_open_request_is_where_the_journal_says_and_held_until_the_lease_ends() -> None:
    """Claims, hand-overs, what a lead gives back, longer deadlines, the way up; its home stays the first queue."""
    day = Day()
    day.open("r", lasts_sec=600)
    request = day.levels.open["r"]
    day.handle("r", "claim", "person/ole")
    assert request.held_by(day.now_ms) == ["ole"]
    assert request.held_by(day.now_ms + 300_000) == []
    day.handle("r", "hand_over", "person/ole", to="oda")
    assert request.held_by(day.now_ms) == ["oda"]
    day.handle("r", "release", "person/fin", to="oda")
    assert request.held_by(day.now_ms) == []
    day.handle("r", "claim", "person/ole")
    day.hear("r", "ole")
    assert (request.held_by(day.now_ms), request.voters) == ([], ("ole",))
    day.handle("r", "extend", "person/oda", for_sec=900)
    assert request.expires_at_ms == day.now_ms + 900_000
    day.escalate("r", "leads")
    assert (request.queue, request.opening.queue, request.expires_at_ms) == ("leads", "ops", day.now_ms + 3_600_000)


def test_who_is_there_follows_from_hours_absence_and_rest() -> None:
    """Office hours, a deputy for somebody away, one who rests; a rest that the contract asks for is ended by nobody."""
    away = {"from": "2026-01-05T00:00Z", "until": "2026-01-06T00:00Z", "deputy": "fin"}
    people = [person("ole", away=[away]), person("oda", hours={"from": "09:00", "until": "17:00"}), person("fin")]
    day = Day(terms(people, {"ops": {"members": ["ole", "oda"]}}))
    assert day.staff.get_available("ops") == {"oda", "fin"}
    day.duty("rest", "oda")
    day.duty("rest", "oda", by=None)
    day.duty("back", "oda")
    assert day.staff.get_available("ops") == {"fin"}
    day.later(900)
    assert day.staff.get_available("ops") == {"oda", "fin"}
    day.later(8 * 3_600)
    assert day.staff.get_available("ops") == {"fin"}
    day.later(12 * 3_600)  # the next morning, before nine; the deputy's day is over
    assert day.staff.get_available("ops") == {"ole"}


def test_who_acts_for_somebody_serves_their_queues() -> None:
    """In the queues that were named, until it is taken back."""
    day = Day()
    day.duty("delegate", "fay", to="ole", queues=["finance"])
    assert day.staff.get_available("finance") == {"fay", "ole"}
    assert "fay" not in day.staff.get_available("leads")
    day.duty("undelegate", "fay", to="ole")
    assert day.staff.get_available("finance") == {"fay"}


def test_whoever_holds_as_many_as_the_contract_lets_has_no_room() -> None:
    """Over all queues together."""
    day = Day(terms(max_open_requests_per_reviewer=2))
    for name, queue in (("a", "ops"), ("b", "leads")):
        day.open(name, queue)
        day.handle(name, "claim", "person/fin")
    assert day.staff.get_free("leads") == set()
    assert day.staff.get_free("ops") == {"ole", "oda"}
    assert day.staff.count_free_slots(("fin", "ole")) == 2
    day.later(5 * MIN)
    assert day.staff.get_free("leads") == {"fin"}
    assert day.staff.count_free_slots(("fin", "ole")) == 4


def test_memory_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """No open request is forgotten, and queues beyond the limit count in all only."""
    monkeypatch.setattr(service_levels, "QUEUES_MAX", 2)
    monkeypatch.setattr(service_levels, "REMEMBERED_MAX", 2)
    day = Day()
    for number in range(5):
        day.open(f"r{number}")
        day.end(f"other{number}", 1, queue=f"q{number}")
        day.end(f"second{number}", kind="second_review", outcome="denied")
    assert list(day.levels.open) == ["r0", "r1", "r2", "r3", "r4"]
    assert list(day.levels.waits) == [ALL, "q0", "q1"]
    assert day.levels.waits[ALL].summarize_latest() == WaitStats(5, 1_000, 1_000)
    assert list(day.levels.disagreements) == ["second3", "second4"]
