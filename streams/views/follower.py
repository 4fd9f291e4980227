"""Keep a view of the log current, in a background thread.

A `Follower` reads topics, decodes the records, and passes the events to a `Sink`, which updates the view. After an
error, the follower reconnects and asks the sink where to resume, so no event is lost.

The follower also knows how current the view is. A caller that must see what was just written calls `wait_until_current`
first. To follow only some partitions of the topics, use `partitions.py`.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, Self

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import DamagedState, SluicegateError, Unavailable
from sluicegate.schemas.events import Event
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import is_allowed_on_topic
from sluicegate.streams.kafka.client import POLL_SEC, Offsets, Tail
from sluicegate.streams.kafka.connection import QUIET_AFTER_SEC

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

SLOW_POLL_SEC: Final = 0.25
BATCH_RECORDS_MAX: Final = 2_000
RETRY_SEC: Final = 1.0
CHECK_SEC: Final = 5.0
"""How often Kafka is asked where the log ends. A reader alone cannot tell a quiet log from a Kafka outage."""
CLOSE_SEC_MAX: Final = 2.0


class Source(NamedTuple):
    """The partitions that a follower is about to read."""

    name: str
    """Differs for another cluster, tenant, key or set of topics."""
    spans: Mapping[tuple[str, int], tuple[int, int]]
    """The first offset and the end of each partition."""
    offsets_at: Callable[[int], Offsets]
    """The first offsets at or after a time in ms since the epoch; the ends if there is nothing that new."""
    is_rebuilding: bool = False
    """Whether readers know that the sink is incomplete, so that it may drop its state."""


class Sink(Protocol):
    """What a follower keeps current. If a method raises, the follower connects again and calls `resume`.

    After DamagedState, `resume` may begin again with an empty state; see `Follower.is_rebuilding`.
    """

    @property
    def topics(self) -> tuple[str, ...]:
        """The logical topics to read."""

    @property
    def key(self) -> bytes | None:
        """The only record key to read; None for all."""

    def resume(self, source: Source) -> Offsets:
        """Return the next offset to read in each partition."""

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        """Fold events. ``offsets`` are those after them; store both in one transaction, or neither."""

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        """Do what is due without an event, such as expiry. Called before every poll; see `Follower.caught_up_at_ms`."""

    def close(self) -> None:
        """Release what the sink holds. No call follows."""


class Follower:
    """Keeps a sink current. Thread-safe.

    The sink is only called while ``changed`` is held, so hold that to read the sink's state. An event that is on the
    wrong topic, or of a newer version, is skipped.

    Args:
        settings: Where Kafka is.
        user: The Kafka login.
        sink: Gets the events. The follower closes it.
        batched: Let Kafka collect records for up to half a second, which costs it less.

    Example:
        with Follower(settings, "reviewer", RequestsSink(settings, "reviewer", view)).start() as follower:
            follower.wait_until_current(timeout_sec=5)
    """

    _slow_poll_sec = SLOW_POLL_SEC

    def __init__(self, settings: Settings, user: str, sink: Sink, *, batched: bool = False) -> None:
        self._settings, self._user, self._sink, self._batched = settings, user, sink, batched
        self._codec = Codec(get_registry(settings.registry_url))
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"follower {sink.topics[0]}", daemon=True)
        self._tail: Tail | None = None
        # `wait_until_current` requests a check by raising the first number, and waits until the second has reached it.
        self._checks_wanted = self._checks_done = 0
        self.changed = threading.Condition()
        """Notified after new events, after errors, and at the end."""
        self.version = 0
        """Grows with each batch of events."""
        self.caught_up_at_ms = 0
        """The sink has all that the log held at this time, in ms since the epoch; 0 until it first reached the end."""
        self.failure: SluicegateError | None = None
        """Why the log cannot be read at the moment. The sink keeps its last state meanwhile."""
        self.is_rebuilding = False
        """Whether the sink's store was damaged and the sink has not caught up since. It must not answer meanwhile."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self, *, connect_first: bool = True) -> Self:
        """Start the thread. Without ``connect_first`` the thread waits for Kafka, and this raises nothing.

        Raises:
            SluicegateError: LoginRefused, NotPermitted or Unavailable, if Kafka cannot be used.
        """
        try:
            self._tail = self._connect() if connect_first else None
        except BaseException:
            self._sink.close()
            raise
        self._thread.start()
        return self

    def close(self) -> None:
        """Stop reading, and wake all waiting callers."""
        self._stop()
        self._thread.join(CLOSE_SEC_MAX)  # it may be waiting for Kafka; a store is always consistent

    @property
    def closed(self) -> bool:
        """Whether it has stopped, or is about to."""
        return self._closing.is_set()

    @property
    def lag_ms(self) -> int | None:
        """How long ago the sink was last known to be current; None if it never was. Up to `CHECK_SEC` is normal."""
        return max(0, wall_clock.now_ms() - self.caught_up_at_ms) if self.caught_up_at_ms else None

    def wait_until_current(self, timeout_sec: float, *, or_until: Callable[[], object] = bool) -> bool:
        """Wait until the sink has all that is in the log now.

        Args:
            timeout_sec: How long to wait.
            or_until: Ends the wait as soon as it is true. It is called while ``changed`` is held.

        Returns:
            False if the time ran out.

        Raises:
            SluicegateError: The log cannot be read, or the follower is closed.
        """
        with self.changed:
            if or_until():
                return True
            self._checks_wanted += 1
            check = self._checks_wanted
            if not self.changed.wait_for(lambda: self._checks_done >= check or self.closed or or_until(), timeout_sec):
                return False
            if self.closed:
                raise Unavailable(f"the view of `{self._sink.topics[0]}` is closed; create a new one")
            if self.failure is not None and not or_until():
                raise self.failure
            return True

    def _stop(self) -> None:
        self._closing.set()
        with self.changed:
            self.changed.notify_all()

    def _connect(self) -> Tail:
        topics, key = self._sink.topics, self._sink.key
        tail = Tail(self._settings, self._user, (), start={}, batched=self._batched, lasting=not self._batched)
        try:
            spans = self._fetch_spans(tail)
            name = f"{tail.cluster_id(topics[0])} {self._settings.tenant} {topics} {key!r}"
            end_offsets = {topic_partition: end for topic_partition, (_, end) in spans.items()}
            with self.changed:
                offsets = self._sink.resume(
                    Source(name, spans, lambda at_ms: end_offsets | tail.offsets_at(spans, at_ms), self.is_rebuilding)
                )
            tail.assign(offsets)
        except BaseException:
            tail.close()
            raise
        return tail

    def _fetch_spans(self, tail: Tail) -> dict[tuple[str, int], tuple[int, int]]:
        places = tail.list_partitions(self._sink.topics, self._sink.key)
        return {topic_partition: tail.fetch_offset_range(*topic_partition) for topic_partition in places}

    def _run(self) -> None:
        try:
            while not self.closed:
                try:
                    with closing(self._tail or self._connect()) as tail:
                        self._tail = None
                        self._follow(tail)
                except Exception as error:  # no event is skipped; meanwhile `failure` says that the sink is behind
                    is_known = isinstance(error, SluicegateError)
                    log.warning("cannot follow `%s`, trying again: %s", self._sink.topics, error, exc_info=not is_known)
                    if isinstance(error, DamagedState) and self._begin_rebuild():
                        continue  # at once, so that those who wait get their answer and no error
                    self._fail(error)
                    self._closing.wait(RETRY_SEC)
        finally:  # nobody must wait for a thread that has ended
            self._stop()
            if self._tail is not None:
                self._tail.close()
            with self.changed:
                self._sink.close()

    def _begin_rebuild(self) -> bool:
        """Mark the sink as incomplete. Returns False if it already was."""
        with self.changed:
            was_rebuilding = self.is_rebuilding
            self.is_rebuilding = True
            self.caught_up_at_ms = 0
            return not was_rebuilding

    def _fail(self, error: Exception) -> None:
        with self.changed:
            unexpected = Unavailable(f"the log cannot be followed ({type(error).__name__}: {error}); try again")
            self.failure = error if isinstance(error, SluicegateError) else unexpected
            self._checks_done = self._checks_wanted
            self.changed.notify_all()

    def _follow(self, tail: Tail) -> None:
        next_check_at = 0.0
        while not self.closed:
            if self._checks_wanted > self._checks_done or time.monotonic() >= next_check_at:
                self._catch_up(tail)
                next_check_at = time.monotonic() + CHECK_SEC
            else:
                self._read_batch(tail)

    def _catch_up(self, tail: Tail) -> None:
        """Read to the current end of the log, and then wake the callers of `wait_until_current`."""
        check, checked_at_ms = self._checks_wanted, wall_clock.now_ms()
        with self.changed:  # also if nothing is new: a reader may have found damage
            self._sink.maintain(checked_at_ms, self.caught_up_at_ms)
        end_offsets = tail.ends()
        while not tail.has_reached(end_offsets):
            if self.closed:
                return
            self._read_batch(tail)
        with self.changed:
            self._checks_done = check
            self.caught_up_at_ms = checked_at_ms
            self.failure = None
            if self.is_rebuilding:
                self.version += 1
            self.is_rebuilding = False
            self.changed.notify_all()

    def _read_batch(self, tail: Tail) -> int:
        """Poll once, apply the events, and return the number of records."""
        with self.changed:
            self._sink.maintain(wall_clock.now_ms(), self.caught_up_at_ms)
        is_wanted = self._checks_wanted > self._checks_done or tail.quiet_sec < QUIET_AFTER_SEC
        records = tail.poll(POLL_SEC if is_wanted and not self._batched else self._slow_poll_sec)
        while self._batched and records and len(records) < BATCH_RECORDS_MAX and (more := tail.poll(0)):
            records += more
        if not records:
            return 0
        events: list[tuple[Event, Record]] = []
        for record in records:
            if self._sink.key not in (None, record.key):
                continue
            event = self._codec.decode_or_none(record.value)
            # Only the topic proves who wrote an event, so an event on the wrong topic is skipped.
            if event is not None and is_allowed_on_topic(type(event).__name__, record.topic):
                events.append((event, record))
        with self.changed:
            self._sink.apply(events, tail.positions())
            self.version += bool(events)
            self.changed.notify_all()
        return len(records)
