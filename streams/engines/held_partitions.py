"""Pauses the inputs of a partition whose next record needs an encryption key that is currently unavailable.

Nothing is written for a held record and its offset stays, so the log looks as if the step had been slow. All inputs of
the partition wait together: otherwise a timer could declare a job lost whose output is held. After the hold,
`late_timers` keeps the timers behind the backlog.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from typing import Any, Final

from confluent_kafka import TopicPartition

log = logging.getLogger(__name__)

RETRY_SEC: Final = 0.5


class HeldPartitions:
    """The held partitions of one consumer. ``queue`` has the rows that are read and not processed yet."""

    def __init__(self, consumer: Any, inputs: list[str], queue: deque[Any]) -> None:
        self._consumer, self._inputs, self._queue = consumer, inputs, queue
        self._rows: dict[int, list[Any]] = {}
        """The rows of each held partition; none while they are in the queue for another try."""
        self._retry_at = 0.0

    def __contains__(self, partition: object) -> bool:
        return partition in self._rows

    def __len__(self) -> int:
        return len(self._rows)

    def add(self, row: Any) -> None:
        """Queue a row that was read. It never overtakes a held one, whose offset would then count as done."""
        (self._rows.get(row.partition) or self._queue).append(row)

    def hold(self, row: Any, reason: str) -> None:
        """Keep a row, and all that follow it in its partition."""
        partition = row.partition
        if partition not in self._rows:
            log.warning("partition %d waits for a key: %s", partition, reason)
            self._consumer.pause(self._list_inputs(partition))
        following = [queued for queued in self._queue if queued.partition == partition]
        for queued in following:
            self._queue.remove(queued)
        self._rows[partition] = [row, *following, *self._rows.get(partition, ())]
        self._retry_at = time.monotonic() + RETRY_SEC

    def retry_due(self) -> None:
        """Requeue held rows when a retry is due, and resume partitions whose rows succeeded. Call before each poll."""
        if self._queue or not self._rows:
            return
        now = time.monotonic()
        for partition, rows in list(self._rows.items()):
            if not rows:
                log.info("partition %d goes on", partition)
                del self._rows[partition]
                self._consumer.resume(self._list_inputs(partition))
            elif now >= self._retry_at:
                self._queue.extend(rows)
                rows.clear()

    def reset(self) -> None:
        """Clear all holds before a rebalance, because a paused partition would stay paused after it."""
        for partition in self._rows:
            self._consumer.resume(self._list_inputs(partition))
        self._rows = {}

    def _list_inputs(self, partition: int) -> list[TopicPartition]:
        return [TopicPartition(topic, partition) for topic in self._inputs]
