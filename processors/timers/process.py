"""The timer service's process. It reads each `TimerRequest`, and writes a `TimerFired` when the time has come.

A lost timer could leave a job waiting forever, so every timer fires at least once. The service works in cycles, and the
order within a cycle matters:

1. Store the timers of the waiting requests, and wait for Kafka. Only then acknowledge the requests' offsets.
2. Send the timers that are due, and wait for Kafka. Only then delete them.

After a crash during the first part, a request is read again and recognised as old. After a crash during the second
part, a timer is sent again with the same bytes, and its receiver ignores the repeat. Cycles never overlap, and a
partition revocation waits for the current cycle, so nothing is written for the partitions of another instance.

Kafka's clock decides whether a timer has fired in time. If this machine's clock is ahead and the append time turns out
to be too early, the timer is sent again later.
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

from sluicegate.processors.timers.commands import CommandsSink
from sluicegate.processors.timers.schedule import CYCLE_TIMERS_MAX, Timer, TimerSchedule
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken, Unavailable, Undecodable
from sluicegate.schemas.events import TimerFired, TimerRequest
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.changelog import TIMERS_CHANGELOG
from sluicegate.streams.contract.native_paths import make_plain_path
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import (
    APPLICATIONS,
    TIMER_FIRED_PREFIX,
    TIMER_OWNERS,
    TIMER_REQUESTS,
    to_kafka_name,
)
from sluicegate.streams.engines.faust_app import (
    SEND_SEC_MAX,
    SESSION_TIMEOUT_SEC,
    ChangelogTable,
    FaustConfig,
    add_changelog_table,
    build_faust_credentials,
    make_app,
    start_from,
)
from sluicegate.streams.engines.faust_process import STOP_SEC_MAX, ListenForStop, serve
from sluicegate.streams.kafka.client import build_event_headers
from sluicegate.streams.kafka.connection import await_broker
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.views.follower import Follower

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

OPEN_TIMERS_MAX: Final = 1_000_000
"""The most open timers of one instance; further requests wait in their topic."""
INBOX_REQUESTS_MAX: Final = 4_000
CYCLE_REQUESTS_MAX: Final = 1_000
_IDLE_SEC_MAX: Final = 1.0


class TimerServiceStatus(msgspec.Struct, frozen=True):
    """The status of the timer service. ``late_ms_max`` is the largest delay so far, by Kafka's append time."""

    ready: bool
    open_timers: int
    waiting_requests: int
    requests_total: int
    fired_total: int
    refused_total: int
    early_total: int
    late_ms_max: int
    late_ms_last: int


class TimerService:
    """One instance of the timer service, on a Faust application that is not started yet."""

    name = "timers"

    def __init__(
        self, app: faust.App, table: ChangelogTable, codec: Codec, tenant: str, wake_offset: Callable[[], int]
    ) -> None:
        self.app = app
        self.table = table
        self.ready = asyncio.Event()
        self._codec = codec
        self._tenant = tenant
        self._wake_offset = wake_offset
        self._fired_topics = {
            owner: app.topic(
                to_kafka_name(tenant, TIMER_FIRED_PREFIX + owner), key_serializer="raw", value_serializer="raw"
            )
            for owner in TIMER_OWNERS
        }
        self._schedules: dict[int, TimerSchedule] = {}
        self._inbox: deque[EventT[Any]] = deque()
        self._cycle_lock = asyncio.Lock()
        self._wake = asyncio.Event()
        self._inbox_has_space = asyncio.Event()
        self._inbox_has_space.set()
        names = ("requests_total", "fired_total", "refused_total", "early_total", "late_ms_max", "late_ms_last")
        self._counts = dict.fromkeys(names, 0)
        self._connect()

    def status(self) -> TimerServiceStatus:
        """Return the status now. Thread-safe."""
        return TimerServiceStatus(
            ready=self.ready.is_set(),
            open_timers=sum(len(schedule) for schedule in tuple(self._schedules.values())),
            waiting_requests=len(self._inbox),
            **self._counts,
        )

    async def run(self) -> None:
        """Run cycles until cancelled. Raises the error of a failed send; the process then restarts."""
        while True:
            self._wake.clear()
            try:
                async with self._cycle_lock, asyncio.timeout(SEND_SEC_MAX):
                    had_requests = await self._fold_requests()
                    had_due_timers = await self._fire_due()
            except TimeoutError:
                problem = f"Kafka did not answer within {SEND_SEC_MAX:g} s"
                raise Unavailable(f"{problem}; check that `sluicegate up` is running") from None
            if not had_requests and not had_due_timers:
                idle_since = time.monotonic()
                await self._wait_for_work()
                if time.monotonic() - idle_since > SESSION_TIMEOUT_SEC:
                    raise Unavailable("the process was suspended for longer than its Kafka session; it restarts")

    async def finish(self, task: asyncio.Task[None]) -> None:
        """Cancel ``task``, which executes `run`, between two cycles. An interrupted cycle would fire timers twice."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOP_SEC_MAX), self._cycle_lock:
                task.cancel()

    def _connect(self) -> None:
        requests = self.app.topic(
            to_kafka_name(self._tenant, TIMER_REQUESTS),
            key_serializer="raw",
            value_serializer="raw",
            value_type=bytes,
        )

        @self.app.agent(requests, name="timers.requests")
        async def take(stream: Any) -> None:
            async for event in stream.noack().events():
                await self._enqueue(event)

        start_from(self.app, self._find_start)
        self.table.on_recover(self._on_recovered)
        self.app.on_partitions_revoked.connect(self._on_revoked, weak=False)

    def _find_start(self, partition: int) -> tuple[int, int]:
        """Return the position of the last stored request. Reading it again corrects the group's offset, and its lag."""
        schedule = self._schedules.get(partition)
        return (0, 0) if schedule is None else schedule.position

    async def _enqueue(self, event: EventT[Any]) -> None:
        while len(self._inbox) >= INBOX_REQUESTS_MAX:
            self._inbox_has_space.clear()
            await self._inbox_has_space.wait()
        self._inbox.append(event)
        self._wake.set()

    async def _on_recovered(self) -> None:
        """Rebuild the schedules from the stored timers, after Faust has recovered the assigned partitions."""
        async with self._cycle_lock:
            self._schedules = {}
            for partition in self.table.active_partitions:
                schedule = TimerSchedule(partition)
                leftovers = schedule.restore(self.table.entries(partition))
                await self.table.write(partition, leftovers)
                self._schedules[partition] = schedule
        self.ready.set()
        self._wake.set()
        log.info("timers recovered: %d open on partitions %s", self.status().open_timers, sorted(self._schedules))

    async def _on_revoked(self, *_sender: Any, **_signal: Any) -> None:
        self.ready.clear()
        async with self._cycle_lock:  # the current cycle may still write
            self._schedules = {}
            self._inbox.clear()
            self._inbox_has_space.set()

    async def _fold_requests(self) -> bool:
        """Store the timers of the waiting requests, and then acknowledge them. Return whether there were any."""
        capacity = OPEN_TIMERS_MAX - sum(len(schedule) for schedule in self._schedules.values())
        events: list[EventT[Any]] = []
        writes: dict[int, list[tuple[bytes, bytes | None]]] = {}
        while self._inbox and len(events) < min(capacity, CYCLE_REQUESTS_MAX):
            event = self._inbox.popleft()
            if event.message.generation_id != self.app.consumer_generation_id:
                continue  # read before a rebalance; the new owner of the partition reads it again
            events.append(event)
            timer = self._parse_timer(event)
            if timer is None:
                continue
            schedule = self._schedules.get(timer.partition)
            if schedule is None:
                raise InvariantBroken(f"a request of partition {timer.partition} came before its timers were restored")
            writes.setdefault(timer.partition, []).extend(schedule.fold(timer))
        self._inbox_has_space.set()
        for partition, batch in writes.items():
            await self.table.write(partition, batch)
        for event in events:
            event.ack()
        self._counts["requests_total"] += len(events)
        return bool(events)

    def _parse_timer(self, event: EventT[Any]) -> Timer | None:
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
            appended_at_ms=round(message.timestamp * 1000),
        )

    def _refuse(self, message: Any, reason: str) -> None:
        # Only our own steps write requests, so this is a bug.
        self._counts["refused_total"] += 1
        log.error("refused the timer request at %s/%d/%d: %s", message.topic, message.partition, message.offset, reason)

    async def _fire_due(self) -> bool:
        """Send the timers that are due, and then delete them. Return whether there were any."""
        now_ms = wall_clock.now_ms()
        for schedule in self._schedules.values():
            schedule.wake(self._wake_offset())
        due = {partition: schedule.pop_due(now_ms, CYCLE_TIMERS_MAX) for partition, schedule in self._schedules.items()}
        sends = [(timer, await self._send(timer)) for timers in due.values() for timer in timers]
        fired: dict[int, list[Timer]] = {}
        for timer, delivery in sends:
            appended_at_ms = (await delivery).timestamp
            late_ms = appended_at_ms - timer.fire_at_ms
            if late_ms < 0:
                self._counts["early_total"] += 1
                self._schedules[timer.partition].reschedule(timer, wall_clock.now_ms() - late_ms)
                continue
            self._counts["fired_total"] += 1
            if timer.after_control_offset is None:  # a pause does not count as lateness
                self._counts["late_ms_last"] = late_ms
                self._counts["late_ms_max"] = max(late_ms, self._counts["late_ms_max"])
            fired.setdefault(timer.partition, []).append(timer)
        for partition, timers in fired.items():
            await self.table.write(partition, self._schedules[partition].complete(timers))
        return bool(sends)

    async def _send(self, timer: Timer) -> Any:
        event = TimerFired(owner=timer.owner, key=timer.key, timer_id=timer.timer_id, fire_at_ms=timer.fire_at_ms)
        event_id = f"timers/{timer.owner}/{timer.key}/{timer.timer_id}/{timer.fire_at_ms}"
        headers = dict(build_event_headers(event, f"sluicegate/{self._tenant}/timers", event_id))
        topic = self._fired_topics[timer.owner]
        return await topic.send(key=timer.record_key, value=self._codec.encode(event), headers=headers)

    async def _wait_for_work(self) -> None:
        """Sleep until the next timer is due or a request arrives, but at most `_IDLE_SEC_MAX`."""
        due_times_ms = [
            at_ms for schedule in self._schedules.values() if (at_ms := schedule.peek_next_ms()) is not None
        ]
        until_sec = (min(due_times_ms) - wall_clock.now_ms()) / 1000 if due_times_ms else _IDLE_SEC_MAX
        try:
            async with asyncio.timeout(min(max(until_sec, 0.001), _IDLE_SEC_MAX)):
                await self._wake.wait()
        except TimeoutError:
            pass


def make_timer_service(config: FaustConfig, codec: Codec, wake_offset: Callable[[], int]) -> TimerService:
    """Return a timer service that is not started yet. This needs a running event loop.

    ``wake_offset`` returns the current value of `CommandsSink.wake_offset`.
    """
    app = make_app(config)
    table = add_changelog_table(app, "timers", to_kafka_name(config.tenant, TIMERS_CHANGELOG))
    return TimerService(app, table, codec, config.tenant, wake_offset)


def main(
    settings: Settings,
    instance: str,
    listen_for_stop: ListenForStop,
    on_start: Callable[[TimerService], object] | None = None,
) -> None:
    """Run one instance until it is asked to stop.

    Raises LoginRefused or Unavailable if Kafka cannot be used, and InvariantBroken if the stored timers are invalid.
    """
    await_broker(build_kafka_config(settings, "timers"))
    config = FaustConfig(
        application=APPLICATIONS["timers"],
        instance=instance,
        bootstrap=settings.servers,
        state_dir=make_plain_path(settings.run_dir) / "state" / "timers" / instance,
        credentials=build_faust_credentials(settings, "timers"),
        tenant=settings.tenant,
    )
    codec = Codec(get_registry(settings.registry_url))
    commands = CommandsSink()
    with Follower(settings, "timers", commands).start(connect_first=False):
        asyncio.run(
            serve(lambda: make_timer_service(config, codec, lambda: commands.wake_offset), listen_for_stop, on_start)
        )
