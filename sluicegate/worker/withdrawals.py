"""Find the cancellations that are in a worker's backlog, behind the grants that it has read.

A `GrantWithdrawn` follows its grant in the same partition. A worker reads only a limited number of grants ahead, and
not all at once. With a backlog, it would start a job before it has read that job's cancellation:

    offset     10         11 ... 500       501
    record     grant A    other grants     A is withdrawn

While any grant has waited, a second consumer therefore reads on to the end of each partition, and keeps only the
withdrawals. It also asks the broker regularly where the partitions end, so that it knows how far behind it is. A worker
starts a grant only if it has read every withdrawal that is older than `WITHDRAWAL_LAG_SEC_MAX`. A worker whose grants
do not wait has no second consumer.
"""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from confluent_kafka import OFFSET_END, KafkaError, KafkaException, TopicPartition

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import GrantWithdrawn
from sluicegate.schemas.ids import WITHDRAWAL_LAG_SEC_MAX
from sluicegate.streams.kafka.client import BrokerErrors, create_consumer, refresh_leaders
from sluicegate.streams.kafka.messages import Positions

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

RECORDS_MAX: Final = 2_000
"""How many records one round of the worker's loop reads, so that heartbeats and stop commands need not wait."""
_ASK_SEC: Final = WITHDRAWAL_LAG_SEC_MAX / 4
"""How often the scanner asks where a partition ends."""
_FETCH_WAIT_MS_MAX: Final = 100
"""Kafka reports the end of a partition only after a fetch has waited this long."""


class WithdrawalScanner:
    """Reads the partitions of a Kafka topic from the given offsets on. Only one thread may use it."""

    def __init__(self, settings: Settings, user: str, topic: str, codec: Codec, offsets: Mapping[int, int]) -> None:
        self._codec, self._errors = codec, BrokerErrors(user)
        self._consumer = create_consumer(
            settings,
            user,
            self._errors,
            enable_partition_eof=True,
            fetch_wait_max_ms=_FETCH_WAIT_MS_MAX,
            fetch_queue_backoff_ms=10,
        )
        self._consumer.assign([TopicPartition(topic, partition, offset) for partition, offset in offsets.items()])
        # A question on the first connection would wait behind an open fetch. The end of the committed records would
        # not do either: another gate's open transaction can hold it back, in front of a committed withdrawal.
        self._ends_client = create_consumer(settings, user, self._errors, isolation_level="read_uncommitted")
        self._topic, self._positions, self._next_offsets = topic, Positions(), dict(offsets)
        self._goals: dict[int, tuple[int, float]] = {}
        """For each partition, an end that has not been reached yet, and the time at which it was the end."""
        self._complete_at = dict.fromkeys(offsets, -math.inf)
        """For each partition, the time up to which all its records have been read."""
        self.withdrawals: dict[str, tuple[int, int]] = {}
        """For each withdrawn grant's id, the partition and offset of its withdrawal."""

    def is_current(self, partition: int) -> bool:
        """Return whether all withdrawals of a partition have been read that are older than `WITHDRAWAL_LAG_SEC_MAX`."""
        return time.monotonic() - self._complete_at[partition] < WITHDRAWAL_LAG_SEC_MAX

    def poll(self, read_to: Mapping[int, int]) -> None:
        """Read what has arrived, without waiting. Raises LoginRefused, NotPermitted or Unavailable.

        ``read_to`` has the next offset of the worker's own consumer for each partition. The withdrawals before that
        offset are forgotten, because the worker has them.
        """
        self._ask_for_ends()
        messages = self._consumer.consume(RECORDS_MAX, 0)
        for message in messages:
            partition, offset, error = message.partition() or 0, message.offset() or 0, message.error()
            if error is None:
                if (grant_id := self._read_withdrawal(message.value() or b"")) is not None:
                    self.withdrawals[grant_id] = partition, offset
            elif error.code() == KafkaError._PARTITION_EOF:  # the worker's own consumer reports all other errors
                self._next_offsets[partition] = offset
        for (_, partition), offset in self._positions.read(self._consumer, messages).items():
            self._next_offsets[partition] = max(offset, self._next_offsets[partition])
        for partition, (end, at) in list(self._goals.items()):
            if self._next_offsets[partition] >= end:
                self._complete_at[partition] = at
                del self._goals[partition]
        self.withdrawals = {
            grant_id: (partition, offset)
            for grant_id, (partition, offset) in self.withdrawals.items()
            if offset >= read_to[partition]
        }
        self._errors.check()

    def _ask_for_ends(self) -> None:
        due = [
            TopicPartition(self._topic, partition, OFFSET_END)  # Kafka takes this time to mean the end
            for partition, at in self._complete_at.items()
            if partition not in self._goals and time.monotonic() - at > _ASK_SEC
        ]
        try:
            ends = self._ends_client.offsets_for_times(due, timeout=WITHDRAWAL_LAG_SEC_MAX) if due else []
        except KafkaException:  # old grants wait until the broker answers again
            refresh_leaders(self._ends_client, self._topic)
            ends = []
        self._goals |= {end.partition: (end.offset, time.monotonic()) for end in ends if end.offset >= 0}
        self._ends_client.poll(0)  # its log lines pile up otherwise

    def _read_withdrawal(self, value: bytes) -> str | None:
        try:
            is_withdrawal = self._codec.get_version(value).name == GrantWithdrawn.__name__  # cheaper than decoding
            event = self._codec.decode(value) if is_withdrawal else None
        except Undecodable:
            return None
        return event.grant_id if isinstance(event, GrantWithdrawn) else None

    def close(self) -> None:
        """Close the connections."""
        self._ends_client.close()
        self._consumer.close()
