"""A command waits for a broker that is slow, and does not report it as stopped."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from confluent_kafka import KafkaError, KafkaException

from sluicegate.streams.kafka import connection


def test_a_broker_that_needs_three_seconds_for_each_answer_is_reached(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every attempt had half a second. The delay is simulated, so that the test does not depend on speed."""
    waited_sec: list[float] = []

    def list_topics(timeout: float) -> SimpleNamespace:
        waited_sec.append(timeout)
        assert sum(waited_sec) < connection.BROKER_WAIT_SEC_MAX
        if timeout < 3:
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))
        return SimpleNamespace(brokers=[1])

    monkeypatch.setattr(connection, "AdminClient", Mock(return_value=Mock(list_topics=list_topics)))
    connection.await_broker({"bootstrap.servers": "slow.example:9092"})
    assert waited_sec[-1] >= 3
