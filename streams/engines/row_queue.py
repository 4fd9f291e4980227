"""Let the partitions of a step take turns, so that one agent's backlog does not delay the other partitions.

Kafka's client has one queue for all partitions, in which a single record can wait behind thousands of others. The
engine therefore reads ahead, into one queue for each partition. A partition's turn lasts for `TURN_SEC`, and at least
for one record. Within a partition, records keep the order in which they were read.

An input that has filled its share of the memory is paused, so that the other inputs can still be read.

A *row* is a consumed record in the form that Quix uses.
"""

from __future__ import annotations

import time
from collections import Counter, OrderedDict, deque
from collections.abc import Container, Iterable, Sequence
from typing import Any, Final

from confluent_kafka import TopicPartition

TURN_SEC: Final = 0.005
INPUT_BYTES_MAX: Final = 12 * 2**20
"""One partition of one topic is paused when its rows take this much memory, and resumed at half of that.

The remaining half keeps the step busy until Kafka delivers again, which can take half a second.
"""
QUEUE_BYTES_MAX: Final = 4 * INPUT_BYTES_MAX
"""The engine stops reading ahead when all rows together take this much memory."""
_ROW_OVERHEAD_BYTES: Final = 300
_HEADER_OVERHEAD_BYTES: Final = 120


def measure_row(key: bytes, value: bytes, headers: Iterable[tuple[str, bytes]]) -> int:
    """Estimate how many bytes of memory the row of a record takes."""
    header_bytes = sum(len(name) + len(content) + _HEADER_OVERHEAD_BYTES for name, content in headers)
    return len(key) + len(value) + header_bytes + _ROW_OVERHEAD_BYTES


class RowQueue:
    """The rows of one consumer that are read and not processed yet."""

    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        self._rows: OrderedDict[int, deque[Any]] = OrderedDict()
        """The partitions that have rows. It is the first one's turn."""
        self._turn: int | None = None
        self._turn_ends_at = 0.0
        self._input_bytes = Counter[tuple[str, int]]()
        self._total_bytes = 0
        self._paused: set[tuple[str, int]] = set()

    def __bool__(self) -> bool:
        return bool(self._rows)

    def __contains__(self, partition: object) -> bool:
        return partition in self._rows

    @property
    def is_full(self) -> bool:
        """Whether the rows take `QUEUE_BYTES_MAX`."""
        return self._total_bytes >= QUEUE_BYTES_MAX

    @property
    def is_turn_over(self) -> bool:
        """Whether the next `pop` begins a new turn."""
        return self._turn not in self._rows or time.monotonic() >= self._turn_ends_at

    def count_rows(self) -> Counter[tuple[str, int]]:
        """Count the rows by topic and partition."""
        return Counter((row.topic, row.partition) for rows in self._rows.values() for row in rows)

    def extend(self, rows: Iterable[Any]) -> None:
        """Add rows behind the others of their partitions."""
        for row in rows:
            self._make_room(row).append(row)

    def put_back(self, rows: Sequence[Any]) -> None:
        """Add rows in front of the others of their partitions, so that they are processed again."""
        for row in reversed(rows):
            self._make_room(row).appendleft(row)

    def pop(self) -> Any:
        """Remove and return the next row of the partition whose turn it is. The queue must not be empty."""
        if self._turn is None or self.is_turn_over:
            if self._turn is not None and self._turn in self._rows:
                self._rows.move_to_end(self._turn)
            self._turn, self._turn_ends_at = next(iter(self._rows)), time.monotonic() + TURN_SEC
        rows = self._rows[self._turn]
        row = rows.popleft()
        if not rows:
            del self._rows[self._turn]
        self._free_room(row)
        return row

    def remove(self, partition: int, topics: Container[str]) -> list[Any]:
        """Remove and return a partition's rows of these topics."""
        rows = self._rows.pop(partition, deque())
        if kept := deque(row for row in rows if row.topic not in topics):
            self._rows[partition] = kept
        removed = [row for row in rows if row.topic in topics]
        for row in removed:
            self._free_room(row)
        return removed

    def clear(self) -> None:
        """Drop all rows before a rebalance, and resume the inputs, which would otherwise stay paused after it."""
        while self._rows:
            self.pop()

    def _make_room(self, row: Any) -> deque[Any]:
        """Count a row's memory, and return the queue of its partition."""
        place = row.topic, row.partition
        self._total_bytes += row.size_bytes
        self._input_bytes[place] += row.size_bytes
        if self._input_bytes[place] >= INPUT_BYTES_MAX:  # pause each time, because the end of a hold resumes all inputs
            self._paused.add(place)
            self._consumer.pause([TopicPartition(*place)])
        if row.partition not in self._rows:
            self._rows[row.partition] = deque()
        return self._rows[row.partition]

    def _free_room(self, row: Any) -> None:
        place = row.topic, row.partition
        self._total_bytes -= row.size_bytes
        self._input_bytes[place] -= row.size_bytes
        if place in self._paused and self._input_bytes[place] <= INPUT_BYTES_MAX // 2:
            self._paused.remove(place)
            self._consumer.resume([TopicPartition(*place)])
