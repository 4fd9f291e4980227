"""Find the cancellations that are in a worker's backlog, behind the grants that it has read.

A `GrantWithdrawn` follows its grant in the same partition. A worker reads only a few grants ahead, so with a backlog it
would start a job before it has read that job's cancellation:

    offset     10         11 ... 500       501
    record     grant A    other grants     A is withdrawn

While a worker has a backlog, a second consumer therefore reads on to the end of each partition, and keeps only the
withdrawals. A worker without a backlog has no second consumer.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from confluent_kafka import KafkaError, TopicPartition

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import GrantWithdrawn
from sluicegate.streams.kafka.client import BrokerErrors, create_consumer

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

RECORDS_MAX: Final = 2_000
"""How many records one round of the worker's loop reads, so that heartbeats and stop commands need not wait."""
_FETCH_WAIT_MS_MAX: Final = 100
"""Kafka reports the end of a partition only after a fetch has waited this long."""


class WithdrawalScanner:
    """Reads the partitions of a Kafka topic from the given offsets on. Only one thread may use it."""

    def __init__(self, settings: Settings, user: str, topic: str, codec: Codec, offsets: Mapping[int, int]) -> None:
        self._codec, self._errors = codec, BrokerErrors(user)
        self._consumer = create_consumer(
            settings, user, self._errors, enable_partition_eof=True, fetch_wait_max_ms=_FETCH_WAIT_MS_MAX
        )
        self._consumer.assign([TopicPartition(topic, partition, offset) for partition, offset in offsets.items()])
        self._unfinished = set(offsets)
        """The partitions whose end has not been reached yet."""
        self._has_more = False
        self.withdrawals: dict[str, tuple[int, int]] = {}
        """For each withdrawn grant's id, the partition and offset of its withdrawal."""

    def has_read_all(self, partition: int) -> bool:
        """Return whether the scanner has reached the end of a partition, and has kept up with it since."""
        return partition not in self._unfinished and not self._has_more

    def poll(self, read_to: Mapping[int, int]) -> None:
        """Read what has arrived, without waiting. Raises LoginRefused, NotPermitted or Unavailable.

        ``read_to`` has the next offset of the worker's own consumer for each partition. The withdrawals before that
        offset are forgotten, because the worker has them.
        """
        messages = self._consumer.consume(RECORDS_MAX, 0)
        self._has_more = len(messages) == RECORDS_MAX
        for message in messages:
            partition, error = message.partition() or 0, message.error()
            if error is None:
                if (grant_id := self._read_withdrawal(message.value() or b"")) is not None:
                    self.withdrawals[grant_id] = partition, message.offset() or 0
            elif error.code() == KafkaError._PARTITION_EOF:  # the worker's own consumer reports all other errors
                self._unfinished.discard(partition)
        self.withdrawals = {
            grant_id: (partition, offset)
            for grant_id, (partition, offset) in self.withdrawals.items()
            if offset >= read_to[partition]
        }
        self._errors.check()

    def _read_withdrawal(self, value: bytes) -> str | None:
        try:
            is_withdrawal = self._codec.get_version(value).name == GrantWithdrawn.__name__  # cheaper than decoding
            event = self._codec.decode(value) if is_withdrawal else None
        except Undecodable:
            return None
        return event.grant_id if isinstance(event, GrantWithdrawn) else None

    def close(self) -> None:
        """Close the consumer."""
        self._consumer.close()
