"""When the leader of `control.commands` is believed. `make failures` cuts off a real one."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from unittest.mock import Mock

import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition

from sluicegate.streams.control import ends
from sluicegate.streams.control.ends import SILENCE_SEC_MAX, UNKNOWN_BROKER, EndOffsets, Leadership, LeaderTrust

ALL = [1, 2, 3]
TOPIC = "control.commands"


def say(source: int, leader: int, in_sync: list[int] = ALL) -> Leadership:
    return Leadership(source, leader, ALL, in_sync)


@pytest.fixture
def trust() -> LeaderTrust:
    """Broker 2 has confirmed at time 0 that broker 1 leads."""
    trust = LeaderTrust()
    trust.note_own(1, epoch=0, now=0)
    trust.note_other(say(2, 1), 0)
    return trust


@pytest.mark.parametrize(
    ("answer", "expected"),
    [(say(2, 1), True), (say(1, 1, [1]), True), (say(1, 1), False), (say(UNKNOWN_BROKER, 1), False), (None, False)],
)
def test_a_first_leader_needs_the_word_of_another_broker(answer: Leadership | None, expected: bool) -> None:
    """Unless no other could take over."""
    trust = LeaderTrust()
    trust.note_own(1, epoch=0, now=0)
    trust.note_other(answer, 0)
    assert trust.is_trusted(0) is expected


@pytest.mark.parametrize("later", [None, say(1, 1)])
def test_another_leader_ends_the_trust_at_once(trust: LeaderTrust, later: Leadership | None) -> None:
    """Neither silence nor the old leader's own word brings it back."""
    trust.note_other(say(2, 3), 1)
    assert not trust.is_trusted(1)
    trust.note_own(1, epoch=0, now=2)
    trust.note_other(later, 2)
    assert not trust.is_trusted(2)


def test_work_goes_on_for_a_while_without_an_answer(trust: LeaderTrust) -> None:
    """Waiting for each login made a rolling restart stop all jobs for a minute."""
    trust.note_other(None, 1)
    assert (trust.is_trusted(SILENCE_SEC_MAX - 1), trust.is_trusted(SILENCE_SEC_MAX)) == (True, False)


def test_a_new_leader_is_believed_before_all_brokers_know_it(trust: LeaderTrust) -> None:
    """But not against one that names a third."""
    trust.note_own(2, epoch=1, now=100)
    trust.note_other(say(3, 1), 100)
    assert trust.is_trusted(100)
    trust.note_other(say(3, 3), 101)
    assert not trust.is_trusted(101)


def test_another_name_without_a_higher_epoch_is_no_election(trust: LeaderTrust) -> None:
    """The end offset still came from broker 1."""
    trust.note_own(3, epoch=0, now=1)
    trust.note_other(say(2, 3), 1)
    assert not trust.is_trusted(1)


@dataclass
class ScriptedBrokers:
    """Takes the place of Kafka's client, because a test cannot choose which broker a real client asks.

    ``own`` and ``epoch`` are what the client for end offsets hears. The other clients hear ``others`` in order, and
    then its last item again and again. None is a timeout.
    """

    own: Leadership
    others: list[Leadership | None]
    epoch: int = 0

    def ask_for_leader(self, client: object, topic: str) -> Leadership:
        if threading.current_thread() is threading.main_thread():
            return self.own
        answer = self.others.pop(0) if len(self.others) > 1 else self.others[0]
        if answer is None:
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))
        return answer

    def create_client(self, *_: object, **__: object) -> Mock:
        return Mock(offsets_for_times=lambda *_, **__: [TopicPartition(TOPIC, 0, 40, leader_epoch=self.epoch)])


@pytest.fixture
def brokers(monkeypatch: pytest.MonkeyPatch) -> ScriptedBrokers:
    brokers = ScriptedBrokers(say(1, 1), [say(2, 1)])
    monkeypatch.setattr(ends, "Consumer", brokers.create_client)
    monkeypatch.setattr(ends, "_ask_for_leader", brokers.ask_for_leader)
    for limit in ("CONFIRM_SEC_MAX", "DISAGREEMENT_SEC_MAX", "SILENCE_SEC_MAX"):
        monkeypatch.setattr(ends, limit, 60)  # so that a slow machine changes nothing
    return brokers


@pytest.fixture
def offsets(brokers: ScriptedBrokers) -> Iterator[EndOffsets]:
    """Broker 2 has just confirmed that broker 1 leads."""
    with closing(EndOffsets({}, TOPIC)) as offsets:
        assert offsets.fetch([TOPIC]) == {TOPIC: 40}
        yield offsets


@pytest.mark.parametrize("first", [say(1, 1), say(UNKNOWN_BROKER, 1), None])
def test_the_question_is_repeated_until_it_reaches_another_broker(
    brokers: ScriptedBrokers, offsets: EndOffsets, first: Leadership | None
) -> None:
    """A question that reached the cut-off leader itself counted as silence, and so that leader hid a pause."""
    brokers.others = [*[first] * ends.QUESTIONS_PER_CLIENT, say(2, 3)]
    assert offsets.fetch([TOPIC]) == {}


def test_a_replaced_leader_is_not_taken_for_a_new_one(brokers: ScriptedBrokers, offsets: EndOffsets) -> None:
    """An end offset with an older leader epoch never counts."""
    brokers.own, brokers.others, brokers.epoch = say(2, 3), [say(2, 3)], 1
    assert [offsets.fetch([TOPIC]) for _ in range(3)][-1] == {TOPIC: 40}
    brokers.own, brokers.epoch = say(1, 1), 0
    assert [offsets.fetch([TOPIC]) for _ in range(3)] == [{}] * 3


def test_a_silent_broker_does_not_stop_the_work(
    brokers: ScriptedBrokers, offsets: EndOffsets, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A recently confirmed leader is believed while the question is repeated in the background."""
    monkeypatch.setattr(ends, "CONFIRM_SEC_MAX", 0.01)
    brokers.others = [None]
    assert [offsets.fetch([TOPIC]) for _ in range(3)] == [{TOPIC: 40}] * 3
