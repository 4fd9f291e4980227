"""Puts the events of several journals into an order in which each comes after its cause."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import INTENTS

JOURNALS: Final = {
    "job.decisions": "gate",
    "job.results": "outputs",
    "approval.events": "desk",
    "workflow.runs": "workflows",
}
"""The step that writes each."""
INPUTS: Final = (INTENTS, "job.starts", "job.outputs", "approval.resolutions")
"""Only the times of these are used. A journal's `at_ms` never goes back, so it hides how long a backlog has waited."""
TIMES_MAX: Final = 200_000
HELD_MAX: Final = 20_000
"""How many events may wait for their causes. Beyond that they come as they are."""
Place = tuple[str, int]


class Seen(NamedTuple):
    """A step's event. ``input_ms`` is when its input was appended; ``new`` is False if it was there at the start."""

    record: Record
    event: Event
    input_ms: int
    new: bool


class CausalOrder:
    """``starts`` are the offsets where reading starts, ``ends`` those where the log ended then."""

    def __init__(self, codec: Codec, starts: Mapping[Place, int], ends: Mapping[Place, int]) -> None:
        self._codec, self._next, self._ends = codec, dict(starts), ends
        self._held: dict[Place, deque[tuple[Record, Event | None]]] = {}
        self._times: OrderedDict[tuple[str, int, int], int] = OrderedDict()
        self._turns: dict[Place, tuple[tuple[str, int, int], int]] = {}
        """The last input of each journal and its time: one input can leave several events."""

    def take(self, records: Iterable[Record]) -> Iterator[Seen]:
        """The events that are due after these records."""
        for record in records:
            place = record.topic, record.partition
            if record.topic in INPUTS:
                self._next[place] = record.offset + 1
                self._times[*place, record.offset] = record.timestamp_ms
                if len(self._times) > TIMES_MAX:
                    self._times.popitem(last=False)
            else:
                self._held.setdefault(place, deque()).append((record, self._codec.decode_or_none(record.value)))
        while due := list(self._due(waits=True)):
            yield from due
        if sum(map(len, self._held.values())) > HELD_MAX:
            yield from self._due(waits=False)

    def _due(self, *, waits: bool) -> Iterator[Seen]:
        for place, held in self._held.items():
            while held:
                record, event = held[0]
                input_ms = getattr(event, "at_ms", record.timestamp_ms)
                if (cause := getattr(event, "cause", None)) is not None:
                    reached = self._next.get((cause.topic, cause.partition))
                    if waits and reached is not None and reached <= cause.offset:
                        break
                    key = cause.topic, cause.partition, cause.offset
                    if place not in self._turns or self._turns[place][0] != key:
                        self._turns[place] = key, self._times.pop(key, input_ms)
                    input_ms = self._turns[place][1]
                held.popleft()
                self._next[place] = record.offset + 1
                if event is not None:
                    yield Seen(record, event, input_ms, record.offset >= self._ends.get(place, 0))
