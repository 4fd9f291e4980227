"""Track which grants of a Kafka partition have been taken, since they can be taken out of order. Pure.

A grant in a paused scope waits, while later grants start. Kafka stores only one offset per partition, so the worker
commits the offset of the first waiting grant. The commit's metadata says how far the worker has read and which grants
still wait. Without the metadata, a restarted worker would run the later grants a second time.

For example, suppose that the worker has read the offsets 10 to 14, and that 11 and 13 must wait. It commits:

    offset 11, metadata "1:4:0,2"

The metadata has three parts: the version of the format, the number of offsets read from 11 on, and the waiting offsets
relative to 11. Offset and metadata are committed in the transaction that takes a grant, so they are exact after a
crash.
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
"""A worker stops reading when this many grants wait. Their offsets must fit into 4,096 bytes of commit metadata."""
_METADATA_VERSION: Final = "1"


class WaitingGrant(msgspec.Struct, frozen=True):
    """A grant that was read but not taken. ``grant`` is None if the record cannot be decoded as a grant.

    ``misplaced`` means that the record is in the wrong partition for its key, so another worker may have a copy of it.
    If the record is a `GrantWithdrawn`, ``withdraws`` is the id of that grant.
    """

    record: Record
    grant: Grant | None
    misplaced: bool = False
    withdraws: str | None = None


class PartitionState:
    """The grants of one partition, from the first waiting one to the last one read."""

    def __init__(self, position: int, metadata: str = "") -> None:
        """Resume from the committed ``position`` and ``metadata``. Raises InvariantBroken for unknown metadata."""
        self._read_to = position
        # A previous worker took all grants below `_skip_below`, except for those in `_not_skipped`.
        self._skip_below, self._not_skipped = position, frozenset[int]()
        self.waiting: OrderedDict[int, WaitingGrant] = OrderedDict()
        if metadata:
            self._skip_below, self._not_skipped = _parse_metadata(position, metadata)

    @property
    def read_to(self) -> int:
        """The offset after the last record that was read."""
        return self._read_to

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
        relative_offsets = ",".join(str(offset - first) for offset in sorted(remaining))
        return first, f"{_METADATA_VERSION}:{read_to - first}:{relative_offsets}"

    def mark_taken(self, taken: Iterable[int]) -> None:
        """Mark these as taken, after their transaction has committed."""
        for offset in taken:
            del self.waiting[offset]


def _parse_metadata(position: int, metadata: str) -> tuple[int, frozenset[int]]:
    """Return the offset up to which grants had been read at the commit, and the offsets that were still waiting."""
    try:
        version, length, waiting_offsets = metadata.split(":")
        if version != _METADATA_VERSION:
            raise ValueError(version)  # noqa: TRY301  # handled like any other unreadable metadata
        return position + int(length), frozenset(position + int(offset) for offset in waiting_offsets.split(","))
    except ValueError:
        text = f"unknown metadata `{metadata[:40]}` in the worker's committed offset"
        raise InvariantBroken(f"{text}; another version wrote it") from None
