"""Checks whether the archive has the records that Kafka deletes earlier than the topic table says."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.topics import FOR_EVER, logical, spec_of
from sluicegate.streams.log.segments import Segments

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ANSWER_SEC_MAX: Final = 30.0


def is_archived(settings: Settings, client: AdminClient, topic: str, found: str) -> bool:
    """Whether a topic (Kafka name) has a shorter retention than the table, but the archive has what this can delete.

    That is everything before the first record in Kafka, and everything older than the retention. Raises BadInput if the
    archive was changed, KafkaException if Kafka does not answer.
    """
    name = logical(settings.tenant, topic)
    wanted_ms, found_ms = spec_of(name).retention_ms, int(found)
    if settings.archive_dir is None or found_ms == FOR_EVER or FOR_EVER < wanted_ms <= found_ms:
        return False
    segments = Segments(settings.archive_path)
    partitions = client.list_topics(topic, timeout=ANSWER_SEC_MAX).topics[topic].partitions
    younger = OffsetSpec.for_timestamp(max(0, wall_clock.now_ms() - found_ms))
    starts, due, ends = (
        _offsets(client, topic, partitions, spec) for spec in (OffsetSpec.earliest(), younger, OffsetSpec.latest())
    )
    # No record is newer, so Kafka may delete the whole partition.
    needed = {at: max(starts[at], ends[at] if due[at] < 0 else due[at]) for at in partitions}
    return all(segments.end((name, at)) >= offset for at, offset in needed.items())


def _offsets(client: AdminClient, topic: str, partitions: dict[int, object], spec: OffsetSpec) -> dict[int, int]:
    asked = client.list_offsets(
        {TopicPartition(topic, partition): spec for partition in partitions}, request_timeout=ANSWER_SEC_MAX
    )
    return {place.partition: int(future.result().offset) for place, future in asked.items()}
