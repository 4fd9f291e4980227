"""Decide whether Kafka may keep a topic for a shorter time than the topic table says.

A shorter retention is safe only if the archive holds every record that Kafka may delete. For example, if a topic keeps
records for 7 days and the first newer record has offset 500, the archive must hold the offsets up to 499. Otherwise
`find_drift` in `admin.py` reports the retention as a difference.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.topics import FOREVER, get_topic_spec, to_logical_name
from sluicegate.streams.log.segments import SegmentArchive

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

REQUEST_TIMEOUT_SEC: Final = 30.0


def is_archived(settings: Settings, client: AdminClient, topic: str, retention: str) -> bool:
    """Check that a topic (Kafka name) has a shortened retention, and that the archive has all that Kafka may delete.

    The archive needs all records before Kafka's first one, and all older than the retention. Raises BadInput if the
    archive was changed, KafkaException if Kafka does not answer.
    """
    name = to_logical_name(settings.tenant, topic)
    wanted_ms, actual_ms = get_topic_spec(name).retention_ms, int(retention)
    is_long_enough = actual_ms == FOREVER or FOREVER < wanted_ms <= actual_ms
    if settings.archive_dir is None or is_long_enough:
        return False
    segments = SegmentArchive(settings.archive_path)
    partitions = client.list_topics(topic, timeout=REQUEST_TIMEOUT_SEC).topics[topic].partitions
    cutoff_spec = OffsetSpec.for_timestamp(max(0, wall_clock.now_ms() - actual_ms))
    starts, cutoffs, ends = (
        _fetch_offsets(client, topic, partitions, spec)
        for spec in (OffsetSpec.earliest(), cutoff_spec, OffsetSpec.latest())
    )
    # A negative offset means that no record is newer than the cutoff, so Kafka may delete the whole partition.
    needed = {
        partition: max(starts[partition], ends[partition] if cutoffs[partition] < 0 else cutoffs[partition])
        for partition in partitions
    }
    return all(segments.get_end_offset((name, partition)) >= offset for partition, offset in needed.items())


def _fetch_offsets(client: AdminClient, topic: str, partitions: dict[int, object], spec: OffsetSpec) -> dict[int, int]:
    futures = client.list_offsets(
        {TopicPartition(topic, partition): spec for partition in partitions}, request_timeout=REQUEST_TIMEOUT_SEC
    )
    return {tp.partition: int(future.result().offset) for tp, future in futures.items()}
