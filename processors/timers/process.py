"""The watch: a timer service. It reads `TimerRequest` and writes `TimerFired` when the time has come.

Its correctness depends on this order:

1. A turn processes the waiting requests, stores the timers and waits for Kafka. Only then it acknowledges the offsets
   of the requests.
2. The turn sends the timers that are due and waits for Kafka. Only then it deletes them.

After a crash in between, a request is read again and recognised as old, or a timer is sent again with the same bytes,
which its receiver ignores. Turns run one after the other, and a revocation of partitions waits for the current turn, so
nothing is written for partitions of another instance.

Kafka's clock decides whether a timer has fired in time: if the append time is too early, because this machine's clock
is ahead, the timer is sent again later.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import faust
import msgspec
from faust.types import EventT

from sluicegate.processors.timers.commands import CommandReader
from sluicegate.processors.timers.schedule import TURN_TIMERS_MAX, Timer, TimerBook
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken, Unavailable, Undecodable
from sluicegate.schemas.events import TimerFired, TimerRequest
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.changelog import WATCH_CHANGELOG
from sluicegate.streams.contract.native_paths import make_plain
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.contract.topics import APPLICATIONS, TIMER_OWNERS, physical
from sluicegate.streams.engines.faust_app import (
    SEND_SEC_MAX,
    SESSION_TIMEOUT_SEC,
    ChangelogTable,
    FaustConfig,
    changelog_table,
    faust_credentials,
    make_app,
)
from sluicegate.streams.engines.faust_process import STOP_SEC_MAX, serve
from sluicegate.streams.kafka.client import event_headers
from sluicegate.streams.kafka.connection import await_broker
from sluicegate.streams.keys.logins import kafka_config

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

OPEN_TIMERS_MAX: Final = 1_000_000
"""The most open timers of one instance; further requests wait in their topic."""
INBOX_REQUESTS_MAX: Final = 4_000
TURN_REQUESTS_MAX: Final = 1_000
_IDLE_SEC_MAX: Final = 1.0


class WatchStatus(msgspec.Struct, frozen=True):
    """The status of the watch. ``late_ms_max`` is the largest delay so far, by Kafka's append time."""

    ready: bool
    open_timers: int
    waiting_requests: int
    requests_total: int
    fired_total: int
    refused_total: int
    early_total: int
    late_ms_max: int
    late_ms_last: int


class Watch:
    """One instance of the watch, on a Faust application that is not started yet."""

    name = "watch"

    def __init__(
        self, app: faust.App, table: ChangelogTable, codec: Codec, tenant: str, wake_offset: Callable[[], int]
    ) -> None:
        self.app = app
        self.table = table
        self.ready = asyncio.Event()
        self._codec = codec
        self._tenant = tenant
        self._wake_offset = wake_offset
        self._fired = {
            owner: app.topic(physical(tenant, f"timer.fired.{owner}"), key_serializer="raw", value_serializer="raw")
            for owner in TIMER_OWNERS
        }
        self._books: dict[int, TimerBook] = {}
        self._inbox: deque[EventT[Any]] = deque()
        self._turn = asyncio.Lock()
        self._wake = asyncio.Event()
        self._room = asyncio.Event()
        self._room.set()
        names = ("requests_total", "fired_total", "refused_total", "early_total", "late_ms_max", "late_ms_last")
        self._counts = dict.fromkeys(names, 0)
        self._connect()

    def status(self) -> WatchStatus:
        """The status now. Thread-safe."""
        return WatchStatus(
            ready=self.ready.is_set(),
            open_timers=sum(len(book) for book in tuple(self._books.values())),
            waiting_requests=len(self._inbox),
            **self._counts,
        )

    async def run(self) -> None:
        """Run turns until cancelled. Raises the error of a failed send; the process then restarts."""
        while True:
            self._wake.clear()
            try:
                async with self._turn, asyncio.timeout(SEND_SEC_MAX):
                    worked = await self._fold() | await self._fire()
            except TimeoutError:
                late = f"Kafka did not answer within {SEND_SEC_MAX:g} s"
                raise Unavailable(f"{late}; check that `sluicegate up` is running") from None
            if not worked:
                rested_from = time.monotonic()
                await self._rest()
                if time.monotonic() - rested_from > SESSION_TIMEOUT_SEC:
                    raise Unavailable("the process was suspended for longer than its Kafka session; it restarts")

    async def finish(self, turns: asyncio.Task[None]) -> None:
        """End ``turns``, the task of `run`, between two turns: an interrupted one would fire timers twice."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOP_SEC_MAX), self._turn:
                turns.cancel()

    def _connect(self) -> None:
        requests = self.app.topic(
            physical(self._tenant, "timer.requests"), key_serializer="raw", value_serializer="raw", value_type=bytes
        )

        @self.app.agent(requests, name="watch.requests")
        async def take(stream: Any) -> None:
            async for event in stream.noack().events():
                await self._offer(event)

        self.table.on_recover(self._recovered)
        self.app.on_partitions_revoked.connect(self._revoked, weak=False)

    async def _offer(self, event: EventT[Any]) -> None:
        while len(self._inbox) >= INBOX_REQUESTS_MAX:
            self._room.clear()
            await self._room.wait()
        self._inbox.append(event)
        self._wake.set()

    async def _recovered(self) -> None:
        async with self._turn:
            self._books = {}
            for partition in self.table.active_partitions:
                book = TimerBook(partition)
                leftovers = book.restore(self.table.entries(partition))
                await self.table.write(partition, leftovers)
                self._books[partition] = book
        self.ready.set()
        self._wake.set()
        log.info("timers recovered: %d open on partitions %s", self.status().open_timers, sorted(self._books))

    async def _revoked(self, *_sender: Any, **_signal: Any) -> None:
        self.ready.clear()
        async with self._turn:  # the current turn may still write
            self._books = {}
            self._inbox.clear()
            self._room.set()

    async def _fold(self) -> bool:
        room = OPEN_TIMERS_MAX - sum(len(book) for book in self._books.values())
        taken: list[EventT[Any]] = []
        writes: dict[int, list[tuple[bytes, bytes | None]]] = {}
        while self._inbox and len(taken) < min(room, TURN_REQUESTS_MAX):
            event = self._inbox.popleft()
            if event.message.generation_id != self.app.consumer_generation_id:
                continue  # read before a rebalance; the new owner of the partition reads it again
            taken.append(event)
            timer = self._timer(event)
            if timer is None:
                continue
            book = self._books.get(timer.partition)
            if book is None:
                raise InvariantBroken(f"a request of partition {timer.partition} came before its timers were restored")
            writes.setdefault(timer.partition, []).extend(book.fold(timer))
        self._room.set()
        for partition, batch in writes.items():
            await self.table.write(partition, batch)
        for event in taken:
            event.ack()
        self._counts["requests_total"] += len(taken)
        return bool(taken)

    def _timer(self, event: EventT[Any]) -> Timer | None:
        message = event.message
        try:
            request = self._codec.decode(message.value or b"")
        except Undecodable as error:
            self._refuse(message, str(error))
            return None
        if not isinstance(request, TimerRequest):
            self._refuse(message, f"`{type(request).__name__}` is not a timer request")
            return None
        if request.owner not in TIMER_OWNERS:
            self._refuse(message, f"unknown owner `{request.owner}`")
            return None
        return Timer(
            owner=request.owner,
            record_key=message.key or b"",
            key=request.key,
            timer_id=request.timer_id,
            fire_at_ms=request.fire_at_ms,
            partition=message.partition,
            offset=message.offset,
            after_control_offset=request.after_control_offset,
        )

    def _refuse(self, message: Any, why: str) -> None:
        # Only our own steps write requests, so this is a bug.
        self._counts["refused_total"] += 1
        log.error("refused the timer request at %s/%d/%d: %s", message.topic, message.partition, message.offset, why)

    async def _fire(self) -> bool:
        now_ms = wall_clock.now_ms()
        for book in self._books.values():
            book.wake(self._wake_offset())
        due = {partition: book.due(now_ms, TURN_TIMERS_MAX) for partition, book in self._books.items()}
        sends = [(timer, await self._send(timer)) for timers in due.values() for timer in timers]
        fired: dict[int, list[Timer]] = {}
        for timer, sent in sends:
            appended_at_ms = (await sent).timestamp
            late_ms = appended_at_ms - timer.fire_at_ms
            if late_ms < 0:
                self._counts["early_total"] += 1
                self._books[timer.partition].again(timer, wall_clock.now_ms() - late_ms)
                continue
            self._counts["fired_total"] += 1
            if timer.after_control_offset is None:  # a long pause is no delay of ours
                self._counts["late_ms_last"] = late_ms
                self._counts["late_ms_max"] = max(late_ms, self._counts["late_ms_max"])
            fired.setdefault(timer.partition, []).append(timer)
        for partition, timers in fired.items():
            await self.table.write(partition, self._books[partition].settle(timers))
        return bool(sends)

    async def _send(self, timer: Timer) -> Any:
        event = TimerFired(owner=timer.owner, key=timer.key, timer_id=timer.timer_id, fire_at_ms=timer.fire_at_ms)
        event_id = f"watch/{timer.owner}/{timer.key}/{timer.timer_id}/{timer.fire_at_ms}"
        headers = dict(event_headers(event, f"sluicegate/{self._tenant}/watch", event_id))
        topic = self._fired[timer.owner]
        return await topic.send(key=timer.record_key, value=self._codec.encode(event), headers=headers)

    async def _rest(self) -> None:
        moments = [at_ms for book in self._books.values() if (at_ms := book.next_at_ms()) is not None]
        until_sec = (min(moments) - wall_clock.now_ms()) / 1000 if moments else _IDLE_SEC_MAX
        try:
            async with asyncio.timeout(min(max(until_sec, 0.001), _IDLE_SEC_MAX)):
                await self._wake.wait()
        except TimeoutError:
            pass


def make_watch(config: FaustConfig, codec: Codec, wake_offset: Callable[[], int]) -> Watch:
    """A watch that is not started yet. Needs a running event loop. ``wake_offset`` is that of `CommandReader`."""
    app = make_app(config)
    table = changelog_table(app, "timers", physical(config.tenant, WATCH_CHANGELOG))
    return Watch(app, table, codec, config.tenant, wake_offset)


def main(settings: Settings, instance: str, on_start: Callable[[Watch], object] | None = None) -> None:
    """Run one instance until SIGTERM or SIGINT.

    Raises LoginRefused or Unavailable if Kafka cannot be used, and InvariantBroken if the stored timers are invalid.
    """
    await_broker(kafka_config(settings, "watch"))
    config = FaustConfig(
        application=APPLICATIONS["watch"],
        instance=instance,
        bootstrap=settings.servers,
        state_dir=make_plain(settings.run_dir) / "state" / "watch" / instance,
        credentials=faust_credentials(settings, "watch"),
        tenant=settings.tenant,
    )
    codec = Codec(registry_for(settings.registry_url))
    with contextlib.closing(CommandReader(settings, codec)) as commands:
        asyncio.run(serve(lambda: make_watch(config, codec, lambda: commands.wake_offset), on_start))
