"""Order the events of several journals so that each event comes after its cause.

Kafka orders records only within a partition. A reader may therefore get the gate's `Closed` for a job before the
`Result` that caused it, and would end the job's trace without its review. `CausalOrder` holds such an event back:

    read Closed (cause: job.results offset 7)    nothing is released
    read Result at job.results offset 7          Result is released, and then Closed
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import (
    APPROVAL_EVENTS,
    DECISIONS,
    INTENTS,
    OUTPUTS,
    RESOLUTIONS,
    RESULTS,
    RUNS,
    STARTS,
)

JOURNALS: Final = {
    DECISIONS: "gate",
    RESULTS: "outputs",
    APPROVAL_EVENTS: "desk",
    RUNS: "workflows",
}
"""The processor that writes each journal."""
INPUTS: Final = (INTENTS, STARTS, OUTPUTS, RESOLUTIONS)
"""The topics that are read only for their records' append times.

A journal event's own `at_ms` cannot replace those times: it never goes back, so it can hide the wait in a backlog.
"""
TIMES_MAX: Final = 200_000
"""How many append times of inputs are remembered. Beyond that, the oldest are forgotten."""
HELD_MAX: Final = 20_000
"""How many events may wait for their causes. Beyond that they are released unordered."""
PartitionKey = tuple[str, int]


class JournalEntry(NamedTuple):
    """An event of a journal, with its record.

    ``input_ms`` is when the input that caused the event was appended. ``new`` is False if the event was already in the
    log when reading started.
    """

    record: Record
    event: Event
    input_ms: int
    new: bool


class CausalOrder:
    """Releases each event after its cause.

    ``start_offsets`` say where reading begins in each partition. ``end_offsets`` say where the log ended at that time,
    so an event from those offsets on is marked as new.
    """

    def __init__(
        self, codec: Codec, start_offsets: Mapping[PartitionKey, int], end_offsets: Mapping[PartitionKey, int]
    ) -> None:
        self._codec, self._next_offsets, self._ends = codec, dict(start_offsets), end_offsets
        self._held: dict[PartitionKey, deque[tuple[Record, Event | None]]] = {}
        self._input_times: OrderedDict[tuple[str, int, int], int] = OrderedDict()
        self._last_inputs: dict[PartitionKey, tuple[tuple[str, int, int], int]] = {}
        """The last input of each journal and its time: one input can leave several events."""

    def get_next_offset(self, partition: PartitionKey) -> int:
        """The offset of the first record of a partition that was not released yet."""
        return self._next_offsets[partition]

    def feed(self, records: Iterable[Record]) -> Iterator[JournalEntry]:
        """Add records, and yield the events that are no longer waiting for their cause."""
        for record in records:
            topic_partition = record.topic, record.partition
            if record.topic in INPUTS:
                self._next_offsets[topic_partition] = record.offset + 1
                self._input_times[*topic_partition, record.offset] = record.timestamp_ms
                if len(self._input_times) > TIMES_MAX:
                    self._input_times.popitem(last=False)
            else:
                self._held.setdefault(topic_partition, deque()).append(
                    (record, self._codec.decode_or_none(record.value))
                )
        while released := list(self._release(waits=True)):
            yield from released
        if sum(map(len, self._held.values())) > HELD_MAX:
            yield from self._release(waits=False)

    def _release(self, *, waits: bool) -> Iterator[JournalEntry]:
        """Yield the held events of each partition in order. With ``waits``, stop at an event whose cause is unread."""
        for topic_partition, held in self._held.items():
            while held:
                record, event = held[0]
                input_ms = getattr(event, "at_ms", record.timestamp_ms)
                cause = getattr(event, "cause", None)
                if cause is not None:
                    reached = self._next_offsets.get((cause.topic, cause.partition))  # None for a topic we do not read
                    if waits and reached is not None and reached <= cause.offset:
                        break
                    position = cause.topic, cause.partition, cause.offset
                    last_input = self._last_inputs.get(topic_partition)
                    if last_input is None or last_input[0] != position:
                        last_input = position, self._input_times.pop(position, input_ms)
                        self._last_inputs[topic_partition] = last_input
                    input_ms = last_input[1]
                held.popleft()
                self._next_offsets[topic_partition] = record.offset + 1
                if event is not None:
                    is_new = record.offset >= self._ends.get(topic_partition, 0)
                    yield JournalEntry(record, event, input_ms, is_new)
