"""Track which grants of a Kafka partition have been taken, since they can be taken out of order. Pure.

A grant waits if its scope is paused or if it is another agent's turn, while later grants start. A pool's *position* in
a partition therefore says how far it has read, and which grants still wait. For example, suppose that a worker has read
the offsets 10 to 14, and that 11 and 13 must wait:

    >>> position = PoolPosition(read_to=15, waiting_gaps=[11, 2])
    >>> position.list_waiting(), position.first_offset
    ([11, 13], 11)

The position is committed in the transaction that takes a grant, so it is exact after a crash; see `positions.py`.

Kafka uses offsets again if it has lost records, or if the topic was deleted and created again. The position also has a
time, by which such records are recognised as new.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate, pairwise
from typing import Final

import msgspec

from sluicegate.schemas.events import Grant
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import ISSUED_AT

WAITING_MAX: Final = 10_000
"""A worker stops reading when this many grants wait. That is ten times the default of `in_flight_max`."""


class WaitingGrant(msgspec.Struct, frozen=True):
    """A grant that was read but not taken. ``grant`` is None if the record cannot be decoded as a grant.

    Attributes:
        misplaced: The record is in the wrong partition for its key, so another worker may have a copy of it.
        withdraws: If the record is a `GrantWithdrawn`, the id of that grant.
        may_be_repeated: The grant may have been taken from a record that Kafka no longer has.
        lacks_payload: The payload and the record's value are left out to save memory; see `large_grants.py`.
    """

    record: Record
    grant: Grant | None
    misplaced: bool = False
    withdraws: str | None = None
    may_be_repeated: bool = False
    lacks_payload: bool = False


class PoolPosition(msgspec.Struct, frozen=True, kw_only=True):
    """Which records of one partition a pool has taken: all before ``read_to``, except for those that wait.

    Attributes:
        seq: Counts the positions of the partition, so that the later of two is known.
        read_to: The offset after the last record that was read.
        read_at_ms: The latest append time of the records that were read.
        replaced_at_ms: What ``read_at_ms`` was when Kafka last used offsets again, or 0.
        waiting_gaps: The first waiting offset, and then the distance from each waiting offset to the next.
    """

    seq: int = 0
    read_to: int
    read_at_ms: int = 0
    replaced_at_ms: int = 0
    waiting_gaps: list[int] = []

    @property
    def first_offset(self) -> int:
        """The offset at which the next worker starts to read."""
        return self.waiting_gaps[0] if self.waiting_gaps else self.read_to

    def list_waiting(self) -> list[int]:
        """Return the offsets of the records that wait, in ascending order."""
        return list(accumulate(self.waiting_gaps))


class PartitionState:
    """The grants of one partition, from the first waiting one to the last one read."""

    def __init__(self, position: PoolPosition) -> None:
        self.read_to = position.first_offset
        """The offset after the last record that this worker has read."""
        self._seq, self._read_at_ms, self._replaced_at_ms = position.seq, position.read_at_ms, position.replaced_at_ms
        # A previous worker took all grants below `_skip_below`, except for those in `_not_skipped`.
        self._skip_below, self._not_skipped = position.read_to, frozenset(position.list_waiting())
        self.waiting: dict[int, WaitingGrant] = {}

    def add(self, waiting: WaitingGrant) -> bool:
        """Add a record; returns False if it was read or taken before."""
        record = waiting.record
        if record.timestamp_ms > self._read_at_ms:
            self.forget_from(record.offset)
            self._read_at_ms = record.timestamp_ms
        if record.offset < self.read_to:
            return False
        self.read_to = record.offset + 1
        if record.offset < self._skip_below and record.offset not in self._not_skipped:
            return False
        if self._replaced_at_ms and _read_issue_time_ms(record) <= self._replaced_at_ms < record.timestamp_ms:
            waiting = msgspec.structs.replace(waiting, may_be_repeated=True)
        self.waiting[record.offset] = waiting
        return True

    def forget_from(self, offset: int) -> None:
        """Take note that all records from this offset on are new, even if the pool has read these offsets before."""
        if offset >= max(self.read_to, self._skip_below):
            return
        self._replaced_at_ms = self._read_at_ms
        self.read_to, self._skip_below = min(self.read_to, offset), min(self._skip_below, offset)
        self._not_skipped = frozenset(other for other in self._not_skipped if other < offset)
        self.waiting = {other: waiting for other, waiting in self.waiting.items() if other < offset}

    def compute_position(self, taken: Iterable[int]) -> PoolPosition:
        """Return the position to commit if the offsets in ``taken`` are taken as well."""
        remaining = self.waiting.keys() - set(taken)
        if self.read_to < self._skip_below:  # after a restart, some waiting grants have not been read again yet
            remaining |= {offset for offset in self._not_skipped if offset >= self.read_to}
        return PoolPosition(
            seq=self._seq + 1,
            read_to=max(self.read_to, self._skip_below),
            read_at_ms=self._read_at_ms,
            replaced_at_ms=self._replaced_at_ms,
            waiting_gaps=[later - earlier for earlier, later in pairwise([0, *sorted(remaining)])],
        )

    def mark_taken(self, taken: Iterable[int]) -> None:
        """Mark these as taken, after their transaction has committed."""
        self._seq += 1
        for offset in taken:
            self.waiting.pop(offset, None)  # a lookup never waits here


def _read_issue_time_ms(record: Record) -> int:
    """Return the time that the gate has signed. A copy of the record has the same one. It is 0 if there is none."""
    try:
        return int(dict(record.headers).get(ISSUED_AT, b""))
    except ValueError:
        return 0
