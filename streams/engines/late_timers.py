"""Keeps a timer that is read late from overtaking the records that were written before it.

Topics have no common order. Suppose that output review was down for ten minutes, or waited that long for a key. A job's
output is then far back in `job.outputs`, while the timer of its lease is the first record of `timer.fired.outputs`. If
the timer were processed first, the finished job would count as lost. So a late timer waits until the other inputs of
its partition have been read to where they ended when the timer was read.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Container, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from confluent_kafka import KafkaException, TopicPartition

from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.topics import TIMER_FIRED_PREFIX
from sluicegate.streams.engines.row_queue import RowQueue

log = logging.getLogger(__name__)

LATE_AFTER_MS: Final = 2_000
"""A timer that is older than this when it is read shows that the step is behind."""
WAIT_SEC_MAX: Final = 600.0
"""How long timers wait at most. A transaction that is never ended would keep an input from being read to its end."""
CHECK_SEC: Final = 0.05
FETCH_SEC_MAX: Final = 1.0
"""The timeout for asking where an input ends. Short, because other partitions are not processed meanwhile."""
FETCH_RETRY_SEC: Final = 5.0


@dataclass
class _Wait:
    """The waiting timers of one partition. ``ends`` has the offset that each other input must reach, once known."""

    began_at_ms: int
    deadline: float
    rows: list[Any] = field(default_factory=list)
    ends: dict[str, int] | None = None
    check_at: float = 0.0


class LateTimers:
    """The late timers of one consumer.

    ``queue`` has the rows that are read and not processed yet. ``read_to`` has the offset from which records are new,
    by topic and partition. ``metadata_consumer`` is only asked where partitions end.
    """

    def __init__(
        self,
        consumer: Any,
        metadata_consumer: Any,
        inputs: list[str],
        queue: RowQueue,
        read_to: Mapping[tuple[str, int], int],
    ) -> None:
        self._consumer, self._metadata_consumer = consumer, metadata_consumer
        self._queue, self._read_to = queue, read_to
        self._timer_topics = [topic for topic in inputs if TIMER_FIRED_PREFIX in topic]
        self._other_topics = [topic for topic in inputs if topic not in self._timer_topics]
        self._waits: dict[int, _Wait] = {}
        self._read_until_ms: dict[int, int] = {}
        """For each partition, a time up to which the other inputs are known to be processed or queued."""

    def defer(self, row: Any) -> bool:
        """Keep a row for later if it is a late timer, or follows one. Return whether it was kept."""
        if row.topic not in self._timer_topics:
            return False
        partition = row.partition
        if partition not in self._waits:
            now_ms = wall_clock.now_ms()
            is_on_time = row.timestamp > now_ms - LATE_AFTER_MS
            has_no_earlier_backlog = row.timestamp <= self._read_until_ms.get(partition, 0)
            if is_on_time or has_no_earlier_backlog:
                return False
            self._waits[partition] = _Wait(now_ms, time.monotonic() + WAIT_SEC_MAX)
        # Pause each time, because the end of a hold resumes all inputs.
        self._consumer.pause(self._list_timer_partitions(partition))
        self._waits[partition].rows.append(row)
        return True

    def release_due(self, held_partitions: Container[int]) -> None:
        """Requeue the timers of each partition whose other inputs have caught up. Call it before each poll."""
        if not self._waits:
            return
        now = time.monotonic()
        for partition, wait in list(self._waits.items()):
            if partition in held_partitions:
                wait.ends, wait.deadline = None, now + WAIT_SEC_MAX  # the backlog still grows
            elif now >= wait.check_at and (self._has_caught_up(partition, wait) or now >= wait.deadline):
                if now >= wait.deadline:
                    log.warning(
                        "partition %d is still behind after %g s; its timers fire anyway", partition, WAIT_SEC_MAX
                    )
                del self._waits[partition]
                self._read_until_ms[partition] = wait.began_at_ms
                # The timers go behind the backlog, which may still be in the queue together with later timers.
                wait.rows += self._queue.remove(partition, self._timer_topics)
                # The rows of a failed transaction come again, so they may have been kept after later ones.
                self._queue.extend(sorted(wait.rows, key=lambda row: row.offset))
                self._consumer.resume(self._list_timer_partitions(partition))

    def reset(self) -> None:
        """Forget all timers before a rebalance. The next owner of their partition reads them again."""
        for partition in self._waits:
            self._consumer.resume(self._list_timer_partitions(partition))
        self._waits, self._read_until_ms = {}, {}

    def _has_caught_up(self, partition: int, wait: _Wait) -> bool:
        """Check whether the partition's other inputs have been read to ``wait.ends``, and schedule the next check."""
        inputs = [TopicPartition(topic, partition) for topic in self._other_topics]
        if wait.ends is None:
            with suppress(KafkaException):
                wait.ends = {one.topic: self._fetch_end(one) for one in inputs}
        if wait.ends is None:
            wait.check_at = time.monotonic() + FETCH_RETRY_SEC
            return False
        wait.check_at = time.monotonic() + CHECK_SEC
        # The position is negative until the first record of this assignment is read.
        return all(
            max(position.offset, self._read_to.get((position.topic, partition), 0)) >= wait.ends[position.topic]
            for position in self._consumer.position(inputs)
        )

    def _fetch_end(self, partition: TopicPartition) -> int:
        """Return the offset after the last record of a partition, or 0 if Kafka has deleted all its records."""
        low, high = self._metadata_consumer.get_watermark_offsets(partition, timeout=FETCH_SEC_MAX)
        return int(high) if high > low else 0

    def _list_timer_partitions(self, partition: int) -> list[TopicPartition]:
        return [TopicPartition(topic, partition) for topic in self._timer_topics]
