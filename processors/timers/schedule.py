"""Keep the open timers of one partition of `timer.requests`, and find those that are due. Pure.

    >>> schedule = TimerSchedule(partition=0)
    >>> timer = Timer("desk", b"desk", "desk", "expire/r1", fire_at_ms=5_000, partition=0, offset=0)
    >>> writes = schedule.fold(timer)
    >>> schedule.pop_due(now_ms=4_000)
    []
    >>> schedule.pop_due(now_ms=5_000) == [timer]
    True
    >>> writes = schedule.complete([timer])
    >>> schedule.fold(timer)  # the same request, read again, changes nothing
    []

The caller stores the returned writes. Each timer is stored under the partition and the *position* of its request, which
is its append time and its offset. Writing it twice therefore changes nothing, and deleting it cannot delete a newer
request for the same timer. The offset alone would not do, because Kafka uses an offset again after it has lost records.

Before a fired timer is deleted, the *mark* is written, which is the last processed position. After a crash, the mark
shows that a request which is read again is old, although its timer is gone.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import Command, Event

CYCLE_TIMERS_MAX: Final = 500
"""How many timers one cycle of the timer service fires at most."""
_ENTRY: Final = struct.Struct(">cIQQ")
_POSITION: Final = struct.Struct(">qq")
_MARK: Final = struct.Struct(">cI")
_ENTRY_KIND: Final = b"r"
_MARK_KIND: Final = b"m"
_HEAP_SLACK: Final = 64

TimerName = tuple[str, bytes, str]
"""Owner, key and timer id: a new request with the same name replaces the earlier timer."""
Write = tuple[bytes, bytes | None]
"""One entry to be stored (key, value), or deleted (key, None). They are stored in the order given."""


def may_end_pause(event: Event | None) -> bool:
    """Return whether a record of `control.commands` may let a paused job continue, or end it.

    None stands for a record that cannot be read, which counts to be safe. A new policy counts because it may remove the
    tag by which a job is paused. An erasure counts because a paused job ends when it is erased.
    """
    kinds = ("resume", "revoke", "activate", "sign_off", "erase", "records_lost")
    return event is None or (isinstance(event, Command) and event.kind in kinds)


def is_asleep(after_control_offset: int | None, wake_offset: int) -> bool:
    """Return whether a timer still waits for a command.

    ``wake_offset`` is the offset of the last command that may end a pause.
    """
    return after_control_offset is not None and after_control_offset >= wake_offset


class Timer(msgspec.Struct, frozen=True, array_like=True):
    """One open timer. ``record_key`` is the key of the request's record, under which the firing is written."""

    owner: str
    record_key: bytes
    key: str
    timer_id: str
    fire_at_ms: int
    partition: int
    offset: int
    after_control_offset: int | None = None
    appended_at_ms: int = 0

    @property
    def name(self) -> TimerName:
        """The timer's identity. A newer request with the same name replaces this timer."""
        return (self.owner, self.record_key, self.timer_id)

    @property
    def storage_key(self) -> bytes:
        """The key under which the timer is stored."""
        return _ENTRY.pack(_ENTRY_KIND, self.partition, self.appended_at_ms, self.offset)


class TimerSchedule:
    """The open timers of one partition. `fold`, `restore` and `complete` return what the caller must store."""

    def __init__(self, partition: int) -> None:
        self.partition = partition
        self.position = (0, -1)
        """The append time, in ms since the epoch, and the offset of the last request that was processed."""
        self._stored_mark = self.position
        self._wake_offset = -1
        self._open: dict[TimerName, Timer] = {}
        self._heap: list[tuple[int, int, TimerName]] = []

    def __len__(self) -> int:
        return len(self._open)

    @property
    def heap_size(self) -> int:
        """The number of heap entries; at most twice the open timers plus `_HEAP_SLACK`."""
        return len(self._heap)

    def fold(self, timer: Timer) -> list[Write]:
        """Add a timer, and return the writes that store it. A request that was processed before gives no writes.

        Raises InvariantBroken if the timer belongs to another partition.
        """
        if timer.partition != self.partition:
            raise InvariantBroken(f"a request of partition {timer.partition} was given to partition {self.partition}")
        last_ms, last_offset = self.position
        if timer.offset <= last_offset and timer.appended_at_ms <= last_ms:
            return []
        if timer.appended_at_ms < last_ms:  # Kafka's clock was set back, but positions must keep their order
            timer = msgspec.structs.replace(timer, appended_at_ms=last_ms)
        self.position = (timer.appended_at_ms, timer.offset)
        replaced = self._put(timer)
        writes: list[Write] = [(timer.storage_key, msgspec.msgpack.encode(timer))]
        if replaced is not None:
            writes.append((replaced.storage_key, None))
        return writes

    def restore(self, entries: Mapping[bytes, bytes]) -> list[Write]:
        """Load the stored entries of this partition; of two entries for one timer, the newer counts.

        Returns the deletions that a crash left undone.
        """
        leftovers: list[Write] = []
        for storage_key in sorted(entries):  # by position, so that the newer comes later
            value = entries[storage_key]
            if storage_key[:1] == _MARK_KIND:
                self._stored_mark = _POSITION.unpack(value)
                self.position = max(self.position, self._stored_mark)
                continue
            timer = msgspec.msgpack.decode(value, type=Timer)
            if timer.storage_key != storage_key:
                raise InvariantBroken(
                    f"the stored timer `{storage_key.hex()}` belongs to another key; find out what wrote it"
                )
            self.position = max(self.position, (timer.appended_at_ms, timer.offset))
            replaced = self._put(timer)
            if replaced is not None:
                leftovers.append((replaced.storage_key, None))
        return leftovers

    def wake(self, wake_offset: int) -> None:
        """Wake the timers that wait for the command at this offset of `control.commands`, or for an earlier one."""
        if wake_offset > self._wake_offset:
            asleep = [timer for timer in self._open.values() if not self._is_awake(timer)]
            self._wake_offset = wake_offset
            for timer in filter(self._is_awake, asleep):
                heapq.heappush(self._heap, (timer.fire_at_ms, timer.offset, timer.name))

    def _is_awake(self, timer: Timer) -> bool:
        return not is_asleep(timer.after_control_offset, self._wake_offset)

    def pop_due(self, now_ms: int, limit: int = CYCLE_TIMERS_MAX) -> list[Timer]:
        """Return the timers whose time has come, earliest first. They stay open until `complete`."""
        timers: list[Timer] = []
        while self._heap and len(timers) < limit and self._heap[0][0] <= now_ms:
            _, offset, name = heapq.heappop(self._heap)
            timer = self._open.get(name)
            if timer is not None and timer.offset == offset:
                timers.append(timer)
        return timers

    def reschedule(self, timer: Timer, at_ms: int) -> None:
        """Make a timer from `pop_due` due again at ``at_ms``, because its firing was appended too early."""
        if self._open.get(timer.name) == timer:
            heapq.heappush(self._heap, (at_ms, timer.offset, timer.name))

    def complete(self, fired: Iterable[Timer]) -> list[Write]:
        """Close timers whose firing is in the log. Return the writes: first the mark, then their deletions."""
        deletions: list[Write] = []
        for timer in fired:
            if self._open.get(timer.name) == timer:
                del self._open[timer.name]
                deletions.append((timer.storage_key, None))
        if not deletions or self._stored_mark == self.position:
            return deletions
        self._stored_mark = self.position
        mark = (_MARK.pack(_MARK_KIND, self.partition), _POSITION.pack(*self.position))
        return [mark, *deletions]

    def peek_next_ms(self) -> int | None:
        """Return when the next timer may be due, possibly too early but never too late; None if there is none."""
        return self._heap[0][0] if self._heap else None

    def _put(self, timer: Timer) -> Timer | None:
        """Add a timer, and return the earlier timer of the same name, if there was one."""
        replaced = self._open.get(timer.name)
        self._open[timer.name] = timer
        if self._is_awake(timer):
            heapq.heappush(self._heap, (timer.fire_at_ms, timer.offset, timer.name))
        # A replaced timer stays in the heap until `pop_due` skips it. Rebuild the heap before these entries pile up.
        if len(self._heap) > 2 * len(self._open) + _HEAP_SLACK:
            awake = filter(self._is_awake, self._open.values())
            self._heap = [(other.fire_at_ms, other.offset, other.name) for other in awake]
            heapq.heapify(self._heap)
        return replaced
