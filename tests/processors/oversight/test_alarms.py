"""Alarms of oversight: what breaks a target, which queue is unserved, and how often people are told."""

from __future__ import annotations

import pytest
from desk_day import MIN, Day, terms

from sluicegate.processors.oversight.alarms import (
    CLEARED_MS,
    DEADLINE_WARNING_MS,
    REPEAT_MS,
    AlarmTracker,
    Problem,
    find_late_queues,
    find_unserved_queues,
)

LATE = Problem("median_wait", "ops", "late", 1_000, 900)


def late(day: Day) -> list[tuple[str, str, int | None, int | None]]:
    return [
        (queue.code, queue.queue, queue.measured_sec, queue.target_sec)
        for queue in find_late_queues(day.levels, day.terms, day.now_ms)
    ]


def test_a_median_beyond_the_target_is_an_alarm_of_its_queue() -> None:
    """At the article's 900 s: 900 are kept, 901 are not; with measured and target."""
    day = Day()
    for number in range(6):
        day.end(f"r{number}", 900)
        day.end(f"s{number}", 901, queue="leads")
    assert late(day) == [("median_wait", "leads", 901, 900)]


def test_a_percentile_needs_twenty_decisions() -> None:
    """One in ten that waits for an hour breaks the target for the 95th percentile, and never the median."""
    day = Day()
    for number in range(19):
        day.end(f"r{number}", 3_600 if number % 10 == 0 else 60)
    assert late(day) == []
    day.end("r", 60)
    assert late(day) == [("p95_wait", "ops", 3_600, 1_800)]


def test_without_targets_nothing_is_late() -> None:
    """The same waits under a contract that asks for nothing."""
    day = Day(terms(target_median_wait_sec=None, target_p95_wait_sec=None))
    for number in range(30):
        day.end(f"r{number}", 10_000)
    assert late(day) == []


def test_what_is_over_is_no_alarm_and_neither_is_an_accident() -> None:
    """The last hour and the last fifty must both be beyond the target."""
    day = Day()
    for number in range(50):
        day.end(f"old{number}", 2_000)
    day.later(3_601)
    assert late(day) == []  # nobody decided since
    day.end("quick", 10)
    assert late(day) == []
    for number in range(50):
        day.end(f"new{number}", 10)
    day.later(3_601)
    day.end("slow", 5_000)
    assert late(day) == []


def test_where_no_queue_shows_it_alone_all_of_them_do() -> None:
    """Three late decisions in each of two queues: too few for either."""
    day = Day()
    for number in range(3):
        day.end(f"r{number}", 1_000)
        day.end(f"s{number}", 1_000, queue="leads")
    assert late(day) == [("median_wait", "", 1_000, 900)]


def test_a_queue_with_nobody_there_needs_somebody_before_its_deadlines() -> None:
    """Not while its people work, not long before the deadline, not after it, not for an audit."""
    day = Day(terms(queues={"ops": {"members": ["oda"]}}))
    day.later(6.5 * 3_600)  # half past four; oda works until five
    day.open("r", lasts_sec=3_600)
    day.open("audit", lasts_sec=3_600, kind="audit")

    def unserved() -> list[str]:
        return [queue.message for queue in find_unserved_queues(day.levels, day.staff, day.now_ms)]

    assert unserved() == []
    day.later(45 * MIN - 1)
    assert unserved() == []
    day.later(1)
    assert unserved() == ["queue `ops` has no available reviewer, and 1 request expires within 15 minutes"]
    day.later(DEADLINE_WARNING_MS // 1000)
    assert unserved() == []


def test_what_lasts_is_said_once_an_hour() -> None:
    """Whether the journal holds it or the desk has refused it."""
    day, alarms = Day(), AlarmTracker()
    for heard in (True, False):
        (alarm,) = alarms.collect_due([LATE], day.levels, "desk", day.now_ms)
        assert (alarm.code, alarm.queue, alarm.measured_sec, alarm.target_sec) == ("median_wait", "ops", 1_000, 900)
        if heard:
            day.answer(alarm, 0)
        alarms.mark_sent(alarm, day.now_ms)
        day.later(REPEAT_MS / 1000 - 1)
        assert alarms.collect_due([LATE], day.levels, "desk", day.now_ms) == []
        day.later(1)


@pytest.mark.parametrize(("well_ms", "count"), [(CLEARED_MS, 1), (CLEARED_MS - 1_000, 0)])
def test_what_was_well_for_a_while_is_said_at_once(well_ms: int, count: int) -> None:
    """Ten minutes; a moment's peace is none."""
    day, alarms = Day(), AlarmTracker()
    (alarm,) = alarms.collect_due([LATE], day.levels, "desk", day.now_ms)
    day.answer(alarm, 0)
    day.later(MIN)
    assert alarms.collect_due([], day.levels, "desk", day.now_ms) == []
    day.later(well_ms / 1000)
    again = alarms.collect_due([LATE], day.levels, "desk", day.now_ms)
    assert len(again) == count
    assert alarm.alarm_id not in [each.alarm_id for each in again]


def test_another_queue_is_another_matter() -> None:
    """What was said of one says nothing of the next; who begins anew says what the journal holds no second time."""
    day = Day()
    (alarm,) = AlarmTracker().collect_due([LATE], day.levels, "desk", day.now_ms)
    assert AlarmTracker().collect_due([LATE], day.levels, "desk", day.now_ms) == [alarm]
    day.answer(alarm, 0)
    other = Problem("median_wait", "leads", "late", 1_000, 900)
    assert [each.queue for each in AlarmTracker().collect_due([LATE, other], day.levels, "desk", day.now_ms)] == [
        "leads"
    ]
