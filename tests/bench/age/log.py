"""Write records to Kafka with times from the past.

Nothing else writes meanwhile, and there are no transactions, so the offset of each record is known before Kafka
answers. The steps can therefore read a record at once. `check_offsets` confirms that Kafka agrees.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import cache
from typing import Any, Final

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import FOREVER, GRANTS_PREFIX, get_topic_spec, to_kafka_name
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.log.reading import PartitionId, fetch_offset_ranges, list_log_topics
from sluicegate.streams.settings import Settings
from sluicegate.worker.partition_state import PoolPosition
from sluicegate.worker.positions import build_position_record
from tests.support.waiting import until

KAFKA_SEC_MAX: Final = 300.0
KEEP_EVERYTHING: Final = {"retention.ms": str(FOREVER)}
BACKDATE: Final = {"message.timestamp.type": "CreateTime", **KEEP_EVERYTHING}
"""Kafka must not delete a record that looks a year old before the projector and the archive have it."""


def connect_admin(settings: Settings) -> AdminClient:
    """Return a client that may change anything in the tenant's Kafka."""
    return AdminClient(build_kafka_config(settings, ADMIN), logger=LOGGER)


def override_topic_settings(settings: Settings, overrides: Mapping[str, str]) -> None:
    """Give the topics their usual time and retention settings, except for ``overrides``, and wait for the effect."""
    admin = connect_admin(settings)
    wanted: dict[str, dict[str, str]] = {}
    for topic in list_log_topics(settings):
        usual = {name: value for name, value in get_topic_spec(topic).config().items() if name in BACKDATE}
        wanted[to_kafka_name(settings.tenant, topic)] = {**usual, **overrides}
    resources = [
        ConfigResource(
            ResourceType.TOPIC,
            topic,
            incremental_configs=[
                ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in values.items()
            ],
        )
        for topic, values in wanted.items()
    ]
    for future in admin.incremental_alter_configs(resources).values():
        future.result(KAFKA_SEC_MAX)

    def is_applied() -> bool:
        described = admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic) for topic in wanted])
        return all(
            future.result(KAFKA_SEC_MAX)[name].value == value
            for resource, future in described.items()
            for name, value in wanted[resource.name].items()
        )

    until(is_applied, lambda: "the topics do not get their settings", KAFKA_SEC_MAX)


class BackdatedLog:
    """Appends to the topics of a tenant that exists. ``ends`` has the next offset of each partition, and is updated."""

    def __init__(self, settings: Settings, ends: dict[PartitionId, int]) -> None:
        self._settings, self._ends = settings, ends
        self._partition_counts = list_log_topics(settings)
        self._errors: list[KafkaError] = []
        self._to_kafka_name = cache(lambda topic: to_kafka_name(settings.tenant, topic))
        self.check_offsets()
        override_topic_settings(settings, BACKDATE)
        # Kafka would forget an idempotent producer whose records look old. One request at a time keeps the order, too.
        options = {"max.in.flight": 1, "linger.ms": 200, "delivery.report.only.error": True}
        config = {**build_kafka_config(settings, ADMIN), **options, "on_delivery": self._note_error}
        self._producer = Producer(config, logger=LOGGER)

    def _note_error(self, error: KafkaError | None, _message: Message) -> None:
        if error is not None:
            self._errors.append(error)

    def append(self, output: OutputRecord, at_ms: int) -> Record:
        """Append a record to the partition of its key, and return it as a reader will see it."""
        topic = output.topic
        partition = choose_partition(output.key, self._partition_counts[topic])
        offset = self._ends.get((topic, partition), 0)
        self._ends[topic, partition] = offset + 1
        name = self._to_kafka_name(topic)
        self.produce(name, partition, output.key, output.value, timestamp=at_ms, headers=list(output.headers))
        return Record(topic, partition, offset, output.key, output.value, output.headers, at_ms)

    def produce(self, kafka_topic: str, partition: int, key: bytes, value: bytes, **options: Any) -> None:
        """Send a record to any topic. Waits while the producer's queue is full."""
        try:
            self._producer.produce(kafka_topic, value, key, partition, **options)
        except BufferError:
            self.flush()
            self._producer.produce(kafka_topic, value, key, partition, **options)

    def flush(self) -> None:
        """Wait until Kafka has all records. Raises Unavailable."""
        if self._producer.flush(KAFKA_SEC_MAX) or self._errors:
            raise Unavailable(f"Kafka did not take all records ({self._errors[:1]}); check the free disk space")

    def check_offsets(self) -> None:
        """Raise InvariantBroken unless every partition ends where this log expects."""
        partitions = [(topic, number) for topic, count in self._partition_counts.items() for number in range(count)]
        for partition, end in fetch_offset_ranges(self._settings, partitions)[1].items():
            if end != self._ends.get(partition, 0):
                raise InvariantBroken(
                    f"{partition} ends at offset {end}, not {self._ends.get(partition, 0)}; delete the generated tenant"
                )

    def take_grants(self, pool: str, at_ms: int) -> None:
        """Store that a pool has taken all its grants, none of which is later than ``at_ms``."""
        for (topic, partition), end in self._ends.items():
            if topic == GRANTS_PREFIX + pool:
                record = build_position_record(pool, partition, PoolPosition(read_to=end, read_at_ms=at_ms))
                self.produce(self._to_kafka_name(record.topic), partition, record.key, record.value, headers=[])
        self.flush()

    def commit_inputs(self, group_name: str, inputs: Collection[str]) -> None:
        """Commit the ends of these topics for a consumer group, so that it reads none of their records again."""
        offsets = [
            TopicPartition(self._to_kafka_name(topic), partition, end)
            for (topic, partition), end in self._ends.items()
            if topic in inputs
        ]
        group = ConsumerGroupTopicPartitions(to_kafka_name(self._settings.tenant, group_name), offsets)
        admin = connect_admin(self._settings)
        (future,) = admin.alter_consumer_group_offsets([group], request_timeout=KAFKA_SEC_MAX).values()
        if errors := [partition.error for partition in future.result().topic_partitions if partition.error is not None]:
            raise Unavailable(f"the offsets of `{group_name}` were not committed: {errors[0]}")
