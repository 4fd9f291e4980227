"""When the leader of `control.commands` is believed. `make failures` cuts off a real one."""

from __future__ import annotations

import pytest

from sluicegate.streams.control.ends import SILENCE_SEC_MAX, UNKNOWN_BROKER, Leadership, LeaderTrust

ALL = [1, 2, 3]


def say(source: int, leader: int, in_sync: list[int] = ALL) -> Leadership:
    return Leadership(source, leader, ALL, in_sync)


@pytest.fixture
def trust() -> LeaderTrust:
    """Broker 2 has confirmed at time 0 that broker 1 leads."""
    trust = LeaderTrust()
    trust.note_own(1, 0)
    trust.note_other(say(2, 1), 0)
    return trust


@pytest.mark.parametrize(
    ("answer", "expected"),
    [(say(2, 1), True), (say(1, 1, [1]), True), (say(1, 1), False), (say(UNKNOWN_BROKER, 1), False), (None, False)],
)
def test_a_first_leader_needs_the_word_of_another_broker(answer: Leadership | None, expected: bool) -> None:
    """Unless no other could take over."""
    trust = LeaderTrust()
    trust.note_own(1, 0)
    trust.note_other(answer, 0)
    assert trust.is_trusted(0) is expected


@pytest.mark.parametrize("later", [None, say(1, 1)])
def test_another_leader_ends_the_trust_at_once(trust: LeaderTrust, later: Leadership | None) -> None:
    """Neither silence nor the old leader's own word brings it back."""
    trust.note_other(say(2, 3), 1)
    assert not trust.is_trusted(1)
    trust.note_own(1, 2)
    trust.note_other(later, 2)
    assert not trust.is_trusted(2)


def test_work_goes_on_for_a_while_without_an_answer(trust: LeaderTrust) -> None:
    """Waiting for each login made a rolling restart stop all jobs for a minute."""
    trust.note_other(None, 1)
    assert not trust.is_answered
    assert (trust.is_trusted(SILENCE_SEC_MAX - 1), trust.is_trusted(SILENCE_SEC_MAX)) == (True, False)


def test_a_new_leader_is_believed_before_all_brokers_know_it(trust: LeaderTrust) -> None:
    """But not against one that names a third."""
    trust.note_own(2, 100)
    trust.note_other(say(3, 1), 100)
    assert trust.is_trusted(100)
    trust.note_other(say(3, 3), 101)
    assert not trust.is_trusted(101)
