"""Do to a consumer group what Kafka's administrator can do. All names are Kafka names."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from typing import Literal

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

from tests.support.waiting import WAIT_SEC, until


def delete_group(connection: Mapping[str, str], group: str) -> None:
    """Delete a group with its offsets, as soon as the sessions of its members have ended."""
    admin = AdminClient(dict(connection))
    until(lambda: admin.delete_consumer_groups([group])[group].exception() is None)


def set_offsets(
    connection: Mapping[str, str], group: str, topic: str, to: Literal["earliest", "latest"], metadata: str = ""
) -> None:
    """Reset the offsets of a group without members, in all partitions of a topic."""
    with closing(Consumer({**connection, "group.id": group})) as consumer:
        offsets = []
        for partition in consumer.list_topics(topic, timeout=WAIT_SEC).topics[topic].partitions:
            first, end = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=WAIT_SEC)
            offsets.append(TopicPartition(topic, partition, first if to == "earliest" else end, metadata))
        consumer.commit(offsets=offsets, asynchronous=False)
