"""Oversight's alarms: missed targets, unserved queues, and how often an alarm is repeated."""

from __future__ import annotations

import pytest

from sluicegate.processors.oversight.alarms import (
    CLEARED_MS,
    DEADLINE_WARNING_MS,
    REPEAT_MS,
    AlarmTracker,
    Problem,
    find_late_queues,
    find_unserved_queues,
)
from tests.support.worlds.desk_journal import MIN, DeskJournal, terms

LATE = Problem("median_wait", "ops", "late", 1_000, 900)


def late(journal: DeskJournal) -> list[tuple[str, str, int | None, int | None]]:
    return [
        (queue.code, queue.queue, queue.measured_sec, queue.target_sec)
        for queue in find_late_queues(journal.levels, journal.terms, journal.now_ms)
    ]


def test_a_median_beyond_the_target_is_an_alarm_of_its_queue() -> None:
    """With the article's target, 900 s passes and 901 s does not. The alarm has the measured value and the target."""
    journal = DeskJournal()
    for number in range(6):
        journal.end(f"r{number}", 900)
        journal.end(f"s{number}", 901, queue="leads")
    assert late(journal) == [("median_wait", "leads", 901, 900)]


def test_a_percentile_needs_twenty_decisions() -> None:
    """One in ten that waits for an hour breaks the target for the 95th percentile, and never the median."""
    journal = DeskJournal()
    for number in range(19):
        journal.end(f"r{number}", 3_600 if number % 10 == 0 else 60)
    assert late(journal) == []
    journal.end("r", 60)
    assert late(journal) == [("p95_wait", "ops", 3_600, 1_800)]


def test_without_targets_nothing_is_late() -> None:
    """The same waits under a contract that asks for nothing."""
    journal = DeskJournal(terms(target_median_wait_sec=None, target_p95_wait_sec=None))
    for number in range(30):
        journal.end(f"r{number}", 10_000)
    assert late(journal) == []


def test_past_or_isolated_delays_raise_no_alarm() -> None:
    """Both the last hour and the last fifty decisions must miss the target."""
    journal = DeskJournal()
    for number in range(50):
        journal.end(f"old{number}", 2_000)
    journal.advance(3_601)
    assert late(journal) == []  # nobody decided since
    journal.end("quick", 10)
    assert late(journal) == []
    for number in range(50):
        journal.end(f"new{number}", 10)
    journal.advance(3_601)
    journal.end("slow", 5_000)
    assert late(journal) == []


def test_the_total_raises_an_alarm_where_no_single_queue_has_enough_data() -> None:
    """Three late decisions in each of two queues: too few for either."""
    journal = DeskJournal()
    for number in range(3):
        journal.end(f"r{number}", 1_000)
        journal.end(f"s{number}", 1_000, queue="leads")
    assert late(journal) == [("median_wait", "", 1_000, 900)]


def test_an_unstaffed_queue_raises_an_alarm_shortly_before_a_deadline() -> None:
    """Not while its people work, not long before the deadline, not after it, not for an audit."""
    journal = DeskJournal(terms(queues={"ops": {"members": ["oda"]}}))
    journal.advance(6.5 * 3_600)  # half past four; oda works until five
    journal.open("r", lasts_sec=3_600)
    journal.open("audit", lasts_sec=3_600, kind="audit")

    def unserved() -> list[str]:
        return [queue.message for queue in find_unserved_queues(journal.levels, journal.staff, journal.now_ms)]

    assert unserved() == []
    journal.advance(45 * MIN - 1)
    assert unserved() == []
    journal.advance(1)
    assert unserved() == ["queue `ops` has no available reviewer, and 1 request expires within 15 minutes"]
    journal.advance(DEADLINE_WARNING_MS // 1000)
    assert unserved() == []


def test_a_lasting_problem_is_reported_once_an_hour() -> None:
    """This applies whether or not the desk has recorded the alarm."""
    journal, alarms = DeskJournal(), AlarmTracker()
    for reply in (True, False):
        (alarm,) = alarms.collect_due([LATE], journal.levels, "desk", journal.now_ms)
        assert (alarm.code, alarm.queue, alarm.measured_sec, alarm.target_sec) == ("median_wait", "ops", 1_000, 900)
        if reply:
            journal.answer(alarm, 0)
        alarms.mark_sent(alarm, journal.now_ms)
        journal.advance(REPEAT_MS / 1000 - 1)
        assert alarms.collect_due([LATE], journal.levels, "desk", journal.now_ms) == []
        journal.advance(1)


@pytest.mark.parametrize(("well_ms", "count"), [(CLEARED_MS, 1), (CLEARED_MS - 1_000, 0)])
def test_a_problem_that_returns_after_clearing_is_reported_at_once(well_ms: int, count: int) -> None:
    """It must have been clear for ten minutes."""
    journal, alarms = DeskJournal(), AlarmTracker()
    (alarm,) = alarms.collect_due([LATE], journal.levels, "desk", journal.now_ms)
    journal.answer(alarm, 0)
    journal.advance(MIN)
    assert alarms.collect_due([], journal.levels, "desk", journal.now_ms) == []
    journal.advance(well_ms / 1000)
    again = alarms.collect_due([LATE], journal.levels, "desk", journal.now_ms)
    assert len(again) == count
    assert alarm.alarm_id not in [alarm.alarm_id for alarm in again]


def test_alarms_are_tracked_per_queue() -> None:
    """After a restart, an alarm that is in the journal is not repeated, but one for another queue is raised."""
    journal = DeskJournal()
    (alarm,) = AlarmTracker().collect_due([LATE], journal.levels, "desk", journal.now_ms)
    assert AlarmTracker().collect_due([LATE], journal.levels, "desk", journal.now_ms) == [alarm]
    journal.answer(alarm, 0)
    other = Problem("median_wait", "leads", "late", 1_000, 900)
    assert [
        alarm.queue for alarm in AlarmTracker().collect_due([LATE, other], journal.levels, "desk", journal.now_ms)
    ] == ["leads"]
