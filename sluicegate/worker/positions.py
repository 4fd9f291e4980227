"""Store a pool's positions in Kafka twice, so that no grant starts again if consumer offsets are lost or reset.

The transaction that takes a grant writes the new `PoolPosition` of its partition to two places:

- the same partition of the Kafka topic `job.taken.<pool>`, which only this pool can read and write
- the metadata of the consumer offset, through which Kafka also refuses the commit of a worker that was replaced

A worker that gets a partition uses the later of the two. It needs only the topic's last record, however old the pool
is. An offset that an administrator has set has no position in its metadata, and so has no effect.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Final

import msgspec
from confluent_kafka import Consumer, TopicPartition

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.topics import GRANTS_PREFIX, TAKEN_PREFIX, to_kafka_name
from sluicegate.streams.kafka.client import (
    BrokerErrors,
    Tail,
    count_partitions,
    create_consumer,
    fetch_watermarks,
    retry_metadata_call,
)
from sluicegate.worker.partition_state import PartitionState, PoolPosition

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

METADATA_BYTES_MAX: Final = 4_096
"""Kafka's default limit for the metadata of a consumer offset."""
_LAST_OFFSETS: Final = 16
"""How many offsets are read at first to find the last position. More are needed only after many aborts in a row."""
_KEY: Final = b"position"


def build_position_record(pool: str, partition: int, position: PoolPosition) -> OutputRecord:
    """Return the record that stores a position in the pool's topic."""
    return OutputRecord(TAKEN_PREFIX + pool, _KEY, msgspec.json.encode(position), partition=partition)


def encode_metadata(position: PoolPosition) -> str:
    """Return a position as the metadata of a consumer offset. The waiting grants that do not fit count as taken."""
    while len(encoded := msgspec.json.encode(position)) > METADATA_BYTES_MAX:
        position = msgspec.structs.replace(
            position, waiting_gaps=position.waiting_gaps[: len(position.waiting_gaps) // 2]
        )
    return encoded.decode()


def choose_position(stored: bytes, metadata: str) -> PoolPosition:
    """Return the later of the positions in the topic and in the metadata, each of which may be empty.

    Raises InvariantBroken if the stored position is unreadable, because a worker must not guess what has run.
    """
    try:
        position = msgspec.json.decode(stored, type=PoolPosition) if stored else PoolPosition(read_to=0)
    except msgspec.DecodeError as error:
        raise InvariantBroken(f"the pool's position cannot be read ({error}); another version wrote it") from None
    try:
        committed = msgspec.json.decode(metadata, type=PoolPosition)
    except msgspec.DecodeError:  # an administrator's tool has set the offset
        return position
    return committed if committed.seq > position.seq else position


def load_partition_states(
    settings: Settings, user: str, pool: str, metadata: Mapping[int, str]
) -> dict[int, PartitionState]:
    """Return where a pool continues, given the metadata of its consumer offset for each partition.

    Raises InvariantBroken, LoginRefused, NotPermitted or Unavailable.
    """
    if not metadata:
        return {}
    # The ends must include open transactions: the last owner's commit may not have reached every partition yet.
    with closing(create_consumer(settings, user, BrokerErrors(user), isolation_level="read_uncommitted")) as client:
        stored = _read_last_values(settings, user, client, TAKEN_PREFIX + pool, metadata)
        grants_topic = to_kafka_name(settings.tenant, GRANTS_PREFIX + pool)
        states = {}
        for partition, text in metadata.items():
            position = choose_position(stored.get(partition, b""), text)
            states[partition] = PartitionState(position)
            if position.read_to:
                new_from = _find_offset_after(client, user, grants_topic, partition, position.read_at_ms)
                states[partition].forget_from(new_from)
        return states


def _read_last_values(
    settings: Settings, user: str, client: Consumer, topic: str, partitions: Collection[int]
) -> dict[int, bytes]:
    """Return the last committed value of each partition of a topic (logical name) that has one."""
    kafka_name = to_kafka_name(settings.tenant, topic)
    count_partitions(client, kafka_name, user)  # raises a clear error if the topic or the right is missing
    starts, ends = {}, {}
    for partition in partitions:
        first, end = fetch_watermarks(client, kafka_name, partition, user)
        if end > first:
            starts[topic, partition], ends[topic, partition] = max(first, end - _LAST_OFFSETS), end
    if not starts:
        return {}
    with closing(Tail(settings, user, (), start=starts, once=True)) as tail:
        values = {record.partition: record.value for record in tail.read_before(ends)}
        for (_, partition), start in starts.items():
            if partition not in values:
                windows = tail.read_backwards((topic, partition), start)
                values[partition] = next((records[0].value for records in windows if records), b"")
    return values


def _find_offset_after(client: Consumer, user: str, topic: str, partition: int, at_ms: int) -> int:
    """Return the offset of a partition's first record that was appended after a time, or else the partition's end."""
    _, end = fetch_watermarks(client, topic, partition, user)
    question = [TopicPartition(topic, partition, at_ms + 1)]
    (found,) = retry_metadata_call(client, [topic], user, lambda sec: client.offsets_for_times(question, timeout=sec))
    return end if found.offset < 0 else min(int(found.offset), end)
