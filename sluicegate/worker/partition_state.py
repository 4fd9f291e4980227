"""Track which grants of a partition have been taken, since they can be taken out of order. Pure.

A grant in a paused scope waits, but later ones can start. Kafka stores one offset per partition: here the offset of the
first waiting grant. The commit metadata lists the other waiting grants up to the last one read; all others are taken.
Both are committed in the transaction that takes a grant, so they are exact after a crash.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import Grant
from sluicegate.streams.contract.engine import Record

WAITING_MAX: Final = 64
"""The most grants that wait in a worker before it stops reading. Their offsets must fit into 4,096 bytes."""
_METADATA_VERSION: Final = "1"


class WaitingGrant(msgspec.Struct, frozen=True):
    """A grant that was read but not taken; ``grant`` is None if the record cannot be decoded.

    ``misplaced``: it is in the wrong partition for its key, so two workers of the pool could see it.
    """

    record: Record
    grant: Grant | None
    misplaced: bool = False


class PartitionState:
    """The grants of one partition, from the first waiting one to the last one read."""

    def __init__(self, position: int, metadata: str = "") -> None:
        """Resume from the committed ``position`` and ``metadata``. Raises InvariantBroken for unknown metadata."""
        self._read_to = position
        self._skip_below, self._not_skipped = position, frozenset[int]()
        self.waiting: OrderedDict[int, WaitingGrant] = OrderedDict()
        if metadata:
            self._skip_below, self._not_skipped = _parse_metadata(position, metadata)

    def add(self, waiting: WaitingGrant) -> bool:
        """Add a record; returns False if it was taken before."""
        offset = waiting.record.offset
        if offset < self._read_to:
            return False
        self._read_to = offset + 1
        if offset < self._skip_below and offset not in self._not_skipped:
            return False
        self.waiting[offset] = waiting
        return True

    def compute_commit(self, taken: Iterable[int]) -> tuple[int, str]:
        """Return the offset and metadata to commit if the offsets in ``taken`` are taken as well."""
        taken_offsets = set(taken)
        remaining = [offset for offset in self.waiting if offset not in taken_offsets]
        # After a restart some waiting grants may not have been read again yet.
        remaining += [offset for offset in sorted(self._not_skipped) if offset >= self._read_to]
        read_to = max(self._read_to, self._skip_below)
        if not remaining:
            return read_to, ""
        first = min(remaining)
        return first, ":".join(
            (_METADATA_VERSION, str(read_to - first), ",".join(str(offset - first) for offset in sorted(remaining)))
        )

    def mark_taken(self, taken: Iterable[int]) -> None:
        """Mark these as taken, after their transaction has committed."""
        for offset in taken:
            del self.waiting[offset]


def _parse_metadata(position: int, metadata: str) -> tuple[int, frozenset[int]]:
    try:
        version, length, waiting_offsets = metadata.split(":")
        if version != _METADATA_VERSION:
            raise ValueError(version)  # noqa: TRY301  # handled like any other unreadable metadata
        return position + int(length), frozenset(position + int(offset) for offset in waiting_offsets.split(","))
    except ValueError:
        text = f"unknown metadata `{metadata[:40]}` in the worker's committed offset"
        raise InvariantBroken(f"{text}; another version wrote it") from None
