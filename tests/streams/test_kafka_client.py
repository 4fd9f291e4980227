"""Questions about topics, on a real broker."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest
from confluent_kafka import KafkaError, KafkaException

from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.client import BrokerErrors, create_consumer, retry_metadata_call
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import TenantFactory

pytestmark = pytest.mark.kafka


@pytest.fixture
def settings(tenant: TenantFactory) -> Settings:
    return tenant(services=("reviewer",))


def ask_after_one_failure(settings: Settings, topic: str) -> str:
    """The first attempt fails as on a broker that has just started."""
    errors: Iterator[int] = iter([KafkaError.UNKNOWN_TOPIC_OR_PART])

    def ask(_timeout_sec: float) -> str:
        if code := next(errors, None):
            raise KafkaException(KafkaError(code))
        return "answered"

    with closing(create_consumer(settings, "reviewer", BrokerErrors("reviewer"))) as consumer:
        return retry_metadata_call(consumer, [to_kafka_name(settings.tenant, topic)], "reviewer", ask)


def test_an_unknown_partition_is_asked_for_again_only_if_its_topic_exists(settings: Settings) -> None:
    """While a broker restarted, a reviewer was told that the topic does not exist."""
    assert ask_after_one_failure(settings, "approval.requests") == "answered"
    with pytest.raises(Unavailable, match="does not exist"):
        ask_after_one_failure(settings, "no.such.topic")
