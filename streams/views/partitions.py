"""Keep a view of only some partitions current, such as those that a `Group` has assigned to this instance.

Each partition number has a `Sink` of its own, which gets the records of that partition in all topics:

    follower = PartitionFollower(settings, "api", (DECISIONS, RESULTS), open_sink)
    while not stop.is_set():
        for sink in follower.follow(group.poll(0.5)):
            sink.delete()    # its partition has moved to another instance

A partition that is added may have a long backlog. A separate `Follower` reads that backlog, so that it does not delay
the other partitions. Followers that have caught up are merged into one.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.kafka.client import RECORDS_PER_POLL_MAX, Offsets, Tail
from sluicegate.streams.views.follower import Follower, Sink, Source

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

S = TypeVar("S", bound=Sink)

LAG_SEC_MAX: Final = 2.0
"""A follower that has not polled for this long, perhaps because its process was frozen, has to catch up again."""


class PartitionFollower(Generic[S]):
    """Keeps one sink current for each partition number that it follows. One thread changes it, any thread reads it.

    Args:
        settings: Where Kafka is.
        user: The Kafka login.
        topics: The logical topics, which have the same number of partitions.
        open_sink: Opens the sink of a partition number.
    """

    def __init__(
        self,
        settings: Settings,
        user: str,
        topics: tuple[str, ...],
        open_sink: Callable[[int], S],
    ) -> None:
        self._settings, self._user, self._open_sink = settings, user, open_sink
        self._topics = topics
        self._followers: Mapping[int, _LiveFollower] = {}
        self.sinks: Mapping[int, S] = {}
        """The sink of each partition number that is followed."""

    def follow(self, partitions: Collection[int]) -> list[S]:
        """Follow these partition numbers, and no others. Call it regularly. It does not wait for Kafka.

        Returns:
            The sinks of the partitions that are no longer followed. They are closed.

        Raises:
            Exception: Whatever ``open_sink`` raises.
        """
        if self._followers.keys() == self.sinks.keys() == set(partitions) and len(set(self._followers.values())) <= 1:
            return []
        added = [number for number in partitions if number not in self._followers]
        for number in added:
            if number not in self.sinks:
                self.sinks = {**self.sinks, number: self._open_sink(number)}
        for follower in {follower for number, follower in self._followers.items() if number not in partitions}:
            self._replace([follower], [number for number in follower.partitions if number in partitions])
        removed = [sink for number, sink in self.sinks.items() if number not in partitions]
        self.sinks = {number: sink for number, sink in self.sinks.items() if number in partitions}
        for sink in removed:
            sink.close()
        self._replace([], added)
        if len({follower for follower in self._followers.values() if follower.is_current}) > 1:
            self._merge_followers()
        return removed

    def is_current(self, partition: int) -> bool:
        """Return whether a partition's sink has caught up with the log, and has followed it ever since."""
        follower = self._followers.get(partition)
        return follower is not None and follower.is_current

    def doubt(self) -> None:
        """Make all sinks catch up again before they count as current, for example after Kafka was out of reach."""
        for follower in self._followers.values():
            follower.is_doubted = True

    def _merge_followers(self) -> None:
        """Ask the current sinks again where to resume, and read for all of them with one follower."""
        current = {follower for follower in self._followers.values() if follower.is_current}
        self._replace(current, [number for follower in current for number in follower.partitions])

    def close(self) -> None:
        """Stop reading, and close the sinks."""
        followers = set(self._followers.values())
        self.follow(())
        for follower in followers:
            follower.close()

    def _replace(self, old: Collection[_LiveFollower], partitions: Collection[int]) -> None:
        """Stop some followers, and start one for these partitions."""
        for follower in old:
            follower.detach()
        followers = {number: follower for number, follower in self._followers.items() if follower not in old}
        if partitions:
            fan_out = _FanOut(
                {number: self.sinks[number] for number in partitions}, self._topics, self._settings.partitions
            )
            new = _LiveFollower(self._settings, self._user, fan_out)
            # Connecting takes a moment, in which the sinks need not stop answering.
            new.polled_at = min((one.polled_at if one.is_current else -math.inf for one in old), default=-math.inf)
            followers |= dict.fromkeys(partitions, new.start(connect_first=False))
        self._followers = followers


class _FanOut:
    """The `Sink` that passes each record on to the sink of its partition."""

    key: Final = None

    def __init__(self, sinks: Mapping[int, Sink], topics: tuple[str, ...], partitions: int) -> None:
        self.sinks, self.topics, self._partitions = sinks, topics, partitions
        self._offsets: dict[int, Offsets] = {}

    def resume(self, source: Source) -> Offsets:
        if (count := len({partition for _, partition in source.spans})) != self._partitions:
            raise BadInput(f"the tenant has {count} partitions, but the setting `partitions` is {self._partitions}")
        source = source._replace(offsets_at=cache(source.offsets_at))
        for number, sink in self.sinks.items():
            spans = {place: span for place, span in source.spans.items() if place[1] == number}
            self._offsets[number] = sink.resume(source._replace(spans=spans))
        return {place: offset for offsets in self._offsets.values() for place, offset in offsets.items()}

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        for number, sink in self.sinks.items():
            before = self._offsets[number]
            after = {place: max(offset, offsets[place]) for place, offset in before.items()}
            if after != before:
                sink.apply([(event, record) for event, record in events if record.partition == number], after)
                self._offsets[number] = after

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        for sink in self.sinks.values():
            sink.maintain(now_ms, caught_up_at_ms)

    def close(self) -> None:
        """Do nothing, because the sinks outlive their follower."""


class _LiveFollower(Follower):
    """A follower that asks Kafka where the log ends only while it catches up, because asking delays new records."""

    _slow_poll_sec = LAG_SEC_MAX / 4  # nobody waits for a check, and a record ends the poll at once

    def __init__(self, settings: Settings, user: str, fan_out: _FanOut) -> None:
        super().__init__(settings, user, fan_out)
        self._fan_out = fan_out
        self.partitions = tuple(fan_out.sinks)
        self.polled_at = -math.inf
        self.is_doubted = False

    @property
    def is_current(self) -> bool:
        return not self.is_doubted and time.monotonic() - self.polled_at < LAG_SEC_MAX

    def detach(self) -> None:
        """Stop without waiting for the thread. The sinks get no further call from it."""
        with self.changed:
            self._fan_out.sinks = {}
        self._stop()

    def _fetch_spans(self, tail: Tail) -> dict[tuple[str, int], tuple[int, int]]:
        """Ask each broker twice, instead of twice for each partition."""
        places = tail.list_partitions(self._fan_out.topics)
        firsts, ends = tail.offsets_at(places, OFFSET_BEGINNING), tail.offsets_at(places, OFFSET_END)
        return {
            place: (firsts[place], ends[place])
            if place in firsts and place in ends
            else tail.fetch_offset_range(*place)
            for place in places
        }

    def _follow(self, tail: Tail) -> None:
        try:
            self._catch_up_fully(tail)
            while not self.closed:
                has_backlog = self._read_batch(tail) >= RECORDS_PER_POLL_MAX // 2
                polled_at = time.monotonic()
                if not self.is_current:
                    self._catch_up_fully(tail)
                elif not has_backlog:  # a follower that is busy but falls behind must not count as current
                    self.polled_at = polled_at
        finally:
            if not self.closed:
                self.polled_at = -math.inf

    def _catch_up_fully(self, tail: Tail) -> None:
        """Read to the end of the log, and again if that took long, because the log has grown meanwhile."""
        while not self.closed:
            if self.is_doubted:
                self.polled_at, self.is_doubted = -math.inf, False
            asked_at = time.monotonic()
            self._catch_up(tail)
            if not self._closing.is_set() and time.monotonic() - asked_at < LAG_SEC_MAX / 2:
                self.polled_at = asked_at
                break
        tail.close_metadata_consumer()
