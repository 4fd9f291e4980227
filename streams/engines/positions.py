"""Keep a step's position in its inputs together with its state, so that no input is processed twice or skipped.

Kafka's consumer offsets can expire, be deleted with their group, or be reset by an administrator. So each transaction
also writes one entry into the state of each partition that it has read from. That entry is in the changelog like any
other state, and has the next offset of each input:

    {"job.intents": 5210, "job.results": 14002, ...}

A step continues at the later of two positions: the stored one, and the consumer offset if a step has committed it.

The stored position is known only after the state is recovered, when the partitions are already assigned. The consumer
therefore starts at an offset that cannot be too late. If its first record is an old one, it jumps ahead.

A *row* is a consumed record in the form that Quix uses.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import msgspec
from confluent_kafka import OFFSET_BEGINNING, TopicPartition

from sluicegate.schemas.errors import DamagedState

log = logging.getLogger(__name__)

COMMITTED_BY_STEP: Final = "sluicegate"
"""The metadata of the consumer offsets that a step commits. An offset that an administrator has set lacks it."""
POSITIONS_KEY: Final = b"\xff\xff\xff\xfepositions"
"""The key of the entry. The steps' own entries begin with the length of a record's key, which is never this large."""
STATE_FORMAT: Final = b"\xfe"
"""The first byte of every stored value; see *State keys* in `quix.py`."""

Input = tuple[str, int]
"""The Kafka name of a topic, and a partition."""


def choose_first_offset(committed: TopicPartition) -> int:
    """Return where the consumer starts to read, given its group's committed offset."""
    return int(committed.offset if committed.metadata == COMMITTED_BY_STEP else OFFSET_BEGINNING)


class InputPositions:
    """The positions of one consumer. ``get_state`` returns a partition's state in the open transaction."""

    def __init__(self, consumer: Any, get_state: Callable[[int], Any]) -> None:
        self._consumer, self._get_state = consumer, get_state
        self.read_to: dict[Input, int] = {}
        """For each input, the offset from which its records are new."""
        self._processed_to: dict[int, dict[str, int]] = {}
        """The positions as of the last commit, by partition and topic."""

    def restore(self, committed: TopicPartition, offset_range: tuple[int, int], *, has_state: bool) -> int:
        """Work out the position of one input after its state is recovered, and return it. Raises DamagedState.

        ``offset_range`` has the input's first offset and its end. ``has_state`` says whether the partition's changelog
        has any record.
        """
        topic, partition = committed.topic, committed.partition
        # A state without positions has counted some inputs, and then only the consumer offset can say which.
        stored = self._load(partition).get(topic, committed.offset if has_state else 0)
        first, end = offset_range
        position = _limit_to_end((topic, partition), max(stored, choose_first_offset(committed), first), end)
        self.read_to[topic, partition] = position
        self._processed_to.setdefault(partition, {})[topic] = position
        return position

    def _load(self, partition: int) -> dict[str, int]:
        value = self._get_state(partition).get_bytes(POSITIONS_KEY, b"")
        if value is None:
            return {}
        if value[:1] != STATE_FORMAT:
            raise DamagedState("the positions have an unknown format")
        return msgspec.json.decode(value[1:], type=dict[str, int])

    def admit(self, row: Any) -> bool:
        """Return whether a row that was just read is new. If it is not, move the consumer to the first new record."""
        place = row.topic, row.partition
        if row.offset >= self.read_to[place]:
            self.read_to[place] = row.offset + 1
            return True
        _, end = self._consumer.get_watermark_offsets(TopicPartition(*place))
        self.read_to[place] = _limit_to_end(place, self.read_to[place], end)
        self._consumer.seek(TopicPartition(*place, self.read_to[place]))
        return False

    def store(self, rows: Iterable[Any], partitions: Iterable[int] = ()) -> dict[int, dict[str, int]]:
        """Add the positions after these processed rows to the open transaction, and return them for `confirm`.

        The positions of ``partitions`` are stored even if they have no row.
        """
        changed = {partition: dict(self._processed_to[partition]) for partition in partitions}
        for row in rows:
            if row.partition not in changed:
                changed[row.partition] = dict(self._processed_to[row.partition])
            changed[row.partition][row.topic] = row.offset + 1
        for partition, offsets in changed.items():
            self._get_state(partition).set_bytes(POSITIONS_KEY, STATE_FORMAT + msgspec.json.encode(offsets), b"")
        return changed

    def get_committed(self, topic: str, partition: int) -> TopicPartition:
        """Return the position of an input as of the last commit, as a consumer offset."""
        return TopicPartition(topic, partition, self._processed_to[partition][topic], COMMITTED_BY_STEP)

    def confirm(self, stored: Mapping[int, dict[str, int]]) -> None:
        """Take note that the transaction with these positions is committed."""
        self._processed_to.update(stored)


def _limit_to_end(place: Input, position: int, end: int) -> int:
    """Return the position, or the input's end if Kafka has lost records, because new records then reuse the offsets."""
    if position > end:
        log.error("%s/%d ends at offset %d, but was processed up to %d; Kafka has lost records", *place, end, position)
    return min(position, end)
