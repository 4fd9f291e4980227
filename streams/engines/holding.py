"""Holds the inputs of a partition whose next record needs a key that cannot be had now.

Nothing is written for a held record and its offset stays, so the log looks as if the step had been slow. All inputs of
the partition wait together: otherwise a timer could declare a job lost whose output is held.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from typing import Any, Final

from confluent_kafka import TopicPartition

log = logging.getLogger(__name__)

AGAIN_SEC: Final = 0.5
TIMERS_LATER_SEC: Final = 5.0
"""After a hold, timers wait so much longer than the other inputs, which may make them void."""


class Holding:
    """The held partitions of one consumer. ``queue`` has the rows that are read and not processed yet."""

    def __init__(self, consumer: Any, inputs: list[str], queue: deque[Any]) -> None:
        self._consumer, self._inputs, self._queue = consumer, inputs, queue
        self._timers = [topic for topic in inputs if "timer.fired." in topic]
        self._rows: dict[int, list[Any]] = {}
        """The rows of each held partition; none while they are in the queue for another try."""
        self._again_at = 0.0
        self._timers_at: dict[int, float] = {}

    def __len__(self) -> int:
        return len(self._rows)

    def add(self, row: Any) -> None:
        """Queue a row that was read. It never overtakes a held one, whose offset would then count as done."""
        (self._rows.get(row.partition) or self._queue).append(row)

    def hold(self, row: Any, why: str) -> None:
        """Keep a row, and all that follow it in its partition."""
        number = row.partition
        if number not in self._rows:
            log.warning("partition %d waits for a key: %s", number, why)
            self._consumer.pause(self._places(self._inputs, number))
            self._timers_at.pop(number, None)
        following = [each for each in self._queue if each.partition == number]
        for each in following:
            self._queue.remove(each)
        self._rows[number] = [row, *following, *self._rows.get(number, ())]
        self._again_at = time.monotonic() + AGAIN_SEC

    def look(self) -> None:
        """Try held rows again if that is due, and read on where they have passed. Call it before each poll."""
        if self._queue or not (self._rows or self._timers_at):
            return
        now = time.monotonic()
        for number, rows in list(self._rows.items()):
            if not rows:
                log.info("partition %d goes on", number)
                del self._rows[number]
                self._consumer.resume(self._places([each for each in self._inputs if each not in self._timers], number))
                self._timers_at[number] = now + TIMERS_LATER_SEC
            elif now >= self._again_at:
                self._queue.extend(rows)
                rows.clear()
        for number in [number for number, at in self._timers_at.items() if now >= at]:
            del self._timers_at[number]
            self._consumer.resume(self._places(self._timers, number))

    def drop(self) -> None:
        """Forget everything before a rebalance. A pause would outlast it."""
        for number in {*self._rows, *self._timers_at}:
            self._consumer.resume(self._places(self._inputs, number))
        self._rows, self._timers_at = {}, {}

    def _places(self, topics: list[str], number: int) -> list[TopicPartition]:
        return [TopicPartition(topic, number) for topic in topics]
