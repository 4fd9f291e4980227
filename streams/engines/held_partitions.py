"""Pause a partition while its next record needs an encryption key that is unavailable.

Suppose that the key service is restarting when the gate reads an intent. Refusing the intent would be wrong, because
the intent is valid. So the partition is *held*: the step writes nothing, the offset does not advance, and the record is
retried every `RETRY_SEC`. Other partitions continue, and the log looks as if the step had been slow.

All inputs of the partition wait together. Otherwise a timer could declare a job lost while the job's output is waiting
here. After the hold, `late_timers` keeps the timers behind the backlog.

A *row* is a consumed record in the form that Quix uses.
"""

from __future__ import annotations

import logging
import time
from typing import Any, Final

from confluent_kafka import TopicPartition

from sluicegate.streams.engines.row_queue import RowQueue

log = logging.getLogger(__name__)

RETRY_SEC: Final = 0.5


class HeldPartitions:
    """The held partitions of one consumer. ``queue`` has the rows that are read and not processed yet."""

    def __init__(self, consumer: Any, inputs: list[str], queue: RowQueue) -> None:
        self._consumer, self._inputs, self._queue = consumer, inputs, queue
        self._rows: dict[int, list[Any]] = {}
        """The rows of each held partition. The list is empty while the rows are back in the queue for a retry."""
        self._retry_at = 0.0

    def __contains__(self, partition: object) -> bool:
        return partition in self._rows

    def __len__(self) -> int:
        return len(self._rows)

    def add(self, row: Any) -> None:
        """Queue a row that was just read, or put it behind the held rows of its partition.

        A row must never overtake a held row, because committing its offset would mark the held row as done.
        """
        held_rows = self._rows.get(row.partition)
        if held_rows is not None:  # the queue resumes an input that it had paused itself
            self._consumer.pause(self._list_inputs(row.partition))
        if held_rows:
            held_rows.append(row)
        else:
            self._queue.extend([row])

    def hold(self, row: Any, reason: str) -> None:
        """Keep a row, and all that follow it in its partition."""
        partition = row.partition
        if partition not in self._rows:
            log.warning("partition %d waits for a key: %s", partition, reason)
            self._consumer.pause(self._list_inputs(partition))
        following = self._queue.remove(partition, self._inputs)
        self._rows[partition] = [row, *following, *self._rows.get(partition, ())]
        self._retry_at = time.monotonic() + RETRY_SEC

    def retry_due(self) -> None:
        """Requeue held rows when a retry is due, and resume partitions whose rows succeeded. Call before each poll."""
        if not self._rows:
            return
        now = time.monotonic()
        for partition, rows in list(self._rows.items()):
            if partition in self._queue:
                continue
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
