"""Notify: sends notifications about requests to Slack, mail and webhooks, each at most once.

Nobody can know for sure whether another system got a message. So notify writes an intention to the log before each
send, and the outcome after it. If it crashes in between, the outcome is recorded as `unknown` at the next start, and
the message is not sent again.

1. Each channel has a lane that sends one event after the other. A lane that fails pauses, longer each time, and does
   not block the others.
2. An event's offset is acknowledged when all lanes have finished it. After a crash it is read again, and the recorded
   notices (`sluicegate.processors.notify.ledger`) say what was already sent.
3. When partitions are revoked, running sends finish first; then the process restarts from its record.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

import faust
import msgspec
from faust.types import EventT

from sluicegate.processors.notify.channels import Answer, Channel, channels_of
from sluicegate.processors.notify.ledger import BEGIN, CHANNEL, WARNING, Ledger, notice_id
from sluicegate.processors.notify.news import News, Newsroom
from sluicegate.processors.notify.titles import NewsTitles
from sluicegate.processors.turn.turn import DEFAULT_DESK
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable, Undecodable
from sluicegate.schemas.events import Cause, Notice
from sluicegate.schemas.records import NoticeWord
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.native_paths import make_plain
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.contract.topics import APPLICATIONS, APPROVAL_EVENTS, NOTICES, physical
from sluicegate.streams.engines.faust_app import (
    SEND_SEC_MAX,
    SESSION_TIMEOUT_SEC,
    FaustConfig,
    faust_credentials,
    make_app,
)
from sluicegate.streams.engines.faust_process import STOP_SEC_MAX, serve
from sluicegate.streams.kafka.client import Tail, event_headers
from sluicegate.streams.kafka.connection import await_broker
from sluicegate.streams.keys.folder import service_signer
from sluicegate.streams.keys.logins import kafka_config
from sluicegate.streams.keys.titles import title_reader
from sluicegate.streams.process.notify_file import ChannelEntry, NotifyDocument, RetryEntry, load_notify, notify_path
from sluicegate.streams.views.request_sink import find_open_since_ms

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

EVENTS: Final = APPROVAL_EVENTS
WAITING_MAX: Final = 20_000
"""How many events can wait for one channel before reading stops for all channels."""
INBOX_MAX: Final = 1_000
FAILURES_MAX: Final = 3
"""After this many failed sends in a row there is an alarm for the channel."""
RECORD_DAYS: Final = 14
"""How far back notify reads at a start. After a longer pause it starts with new events."""
RENEW_SEC: Final = 24 * 3_600.0
"""How often the position of each channel is written again."""
CATCH_UP_SEC_MAX: Final = 50.0
_TICK_SEC: Final = 1.0


class NotifyStatus(msgspec.Struct, frozen=True):
    """The status of notify: ``ready`` if it runs and every channel works; otherwise see ``trouble``.

    ``channels`` is 1 for each channel that works and 0 for each that fails; ``waiting`` counts its events.
    """

    ready: bool
    running: bool
    trouble: str
    channels: dict[str, int]
    waiting: dict[str, int]
    sent_total: int
    refused_total: int
    unknown_total: int


class Receipt:
    """An event until all lanes have finished it."""

    def __init__(self, event: EventT[Any], lanes: int) -> None:
        self._event, self._lanes = event, lanes
        if lanes == 0:
            event.ack()

    def by_one(self) -> None:
        """One more lane has finished."""
        self._lanes -= 1
        if self._lanes == 0:
            self._event.ack()


class Lane:
    """One channel, its waiting events, and its failures."""

    def __init__(self, name: str, channel: Channel, entry: ChannelEntry, retry: RetryEntry) -> None:
        self.name, self.channel, self._entry, self._retry = name, channel, entry, retry
        self.queue: asyncio.Queue[tuple[News, str, Receipt | None]] = asyncio.Queue(WAITING_MAX)
        self.turn = asyncio.Lock()
        """Held from writing an intention to writing its outcome."""
        self.wants_titles = entry.titles
        self.failures = 0
        self.trouble = ""
        self._rest_sec = 0.0
        self._next_at = 0.0

    def wants(self, news: News) -> bool:
        """Whether this channel wants this notification, by its configuration."""
        return self._entry.fits(news.subject, news.queue, news.tier)

    def takes(self, news: News) -> bool:
        """Whether this lane must process it: also outcomes, to update earlier messages."""
        return self.wants(news) or (news.subject == "resolved" and self.channel.changes_messages)

    async def rested(self) -> None:
        """Wait until the channel may be tried again."""
        await asyncio.sleep(max(0.0, self._next_at - time.monotonic()))

    def note(self, answer: Answer) -> None:
        """Pause longer after each failure, and at least as long as the other side asks."""
        if answer.word == "sent":
            self.failures, self._rest_sec = 0, 0.0
            return
        self.failures += 1
        self._rest_sec = min(max(self._retry.first_sec, 2 * self._rest_sec), self._retry.rest_sec_max)
        self._next_at = time.monotonic() + max(self._rest_sec, answer.retry_sec)


class Notify:
    """One instance, on a Faust application that is not started yet. ``read`` restores the state; see `read_record`."""

    name = "notify"

    def __init__(
        self,
        app: faust.App,
        codec: Codec,
        tenant: str,
        document: NotifyDocument,
        channels: Mapping[str, Channel],
        newsroom: Newsroom,
        read: Callable[[Ledger, Newsroom], dict[int, int]],
        titles: NewsTitles,
    ) -> None:
        self.app, self._titles = app, titles
        self.ready = asyncio.Event()
        self._codec, self._tenant, self._newsroom, self._read = codec, tenant, newsroom, read
        self._attempts_max = document.retry.attempts_max
        self._ledger = Ledger(self._attempts_max)
        self._lanes = {
            name: Lane(name, channel, document.channels[name], document.retry) for name, channel in channels.items()
        }
        self._counts: dict[NoticeWord, int] = {"intended": 0, "sent": 0, "refused": 0, "unknown": 0}
        self._inbox: asyncio.Queue[EventT[Any]] = asyncio.Queue(INBOX_MAX)
        self._assigned, self._lost = asyncio.Event(), asyncio.Event()
        self._ticked_at = time.monotonic()
        self._ends: Mapping[int, int] = {}
        self._resting = False
        self._notices = app.topic(physical(tenant, NOTICES), key_serializer="raw", value_serializer="raw")
        self._connect()

    def status(self) -> NotifyStatus:
        """The status now. Thread-safe."""
        lanes, counts = self._lanes.values(), self._counts
        trouble = "; ".join([lane.trouble for lane in lanes if lane.trouble])
        return NotifyStatus(
            ready=self.ready.is_set() and not trouble,
            running=self.ready.is_set(),
            trouble=trouble,
            channels={lane.name: 0 if lane.trouble else 1 for lane in lanes},
            waiting={lane.name: lane.queue.qsize() for lane in lanes},
            sent_total=counts["sent"],
            refused_total=counts["refused"],
            unknown_total=counts["unknown"],
        )

    async def run(self) -> None:
        """Send notifications until cancelled. Raises the error of a failed write; the process then restarts."""
        await self._assigned.wait()
        await self._recover(await asyncio.to_thread(self._read, self._ledger, self._newsroom))
        self.ready.set()
        try:
            async with asyncio.TaskGroup() as tasks:
                for work in (self._keep_time(), self._keep_places(), self._end_when_lost(), self._route()):
                    tasks.create_task(work)
                for lane in self._lanes.values():
                    tasks.create_task(self._serve(lane), name=f"notify.{lane.name}")
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from None

    async def finish(self, turns: asyncio.Task[None]) -> None:
        """End ``turns``, the task of `run`, between two sends: an interrupted one would have an unknown outcome."""
        await self._come_to_rest()
        turns.cancel()

    async def _come_to_rest(self) -> None:
        if self._resting:
            return
        self._resting = True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOP_SEC_MAX):
                for lane in self._lanes.values():
                    await lane.turn.acquire()  # never released: nothing is sent from here on

    def _connect(self) -> None:
        events = self.app.topic(
            physical(self._tenant, EVENTS), key_serializer="raw", value_serializer="raw", value_type=bytes
        )

        @self.app.agent(events, name="notify.events")
        async def take(stream: Any) -> None:
            async for event in stream.noack().events():
                await self._inbox.put(event)

        self.app.on_partitions_assigned.connect(self._on_assigned, weak=False)
        self.app.on_partitions_revoked.connect(self._on_revoked, weak=False)

    async def _on_assigned(self, *_sender: Any, **_signal: Any) -> None:
        self._assigned.set()

    async def _on_revoked(self, *_sender: Any, **_signal: Any) -> None:
        if self._assigned.is_set():  # ignore signals before the first assignment
            await self._come_to_rest()
            self._lost.set()

    async def _end_when_lost(self) -> None:
        await self._lost.wait()
        raise Unavailable("Kafka has revoked partitions; notify restarts")

    async def _keep_time(self) -> None:
        while True:
            self._check_time()
            self._ticked_at = time.monotonic()
            await asyncio.sleep(_TICK_SEC)

    def _check_time(self) -> None:
        if time.monotonic() - self._ticked_at > SESSION_TIMEOUT_SEC:
            raise Unavailable("the process was suspended for longer than its Kafka session; it restarts")

    async def _recover(self, ends: Mapping[int, int]) -> None:
        """Record what a crash interrupted, and start new channels at the end: they get no old events."""
        self._ticked_at = time.monotonic()
        for notice in self._ledger.interrupted():
            detail = "notify stopped while sending; it is unknown whether this arrived, and it is not sent again"
            await self._write(msgspec.structs.replace(notice, word="unknown", detail=detail))
        self._ends = ends
        await self._write_places()

    async def _write_places(self) -> None:
        for lane in self._lanes.values():
            for partition, end in self._ends.items():
                known = self._ledger.next_place(lane.name, partition)
                cause = Cause(topic=EVENTS, partition=partition, offset=end if known is None else known)
                await self._write(self._notice(lane, notice_id(lane.name, cause, BEGIN), BEGIN, "sent", 0, cause))

    async def _keep_places(self) -> None:
        while True:
            await asyncio.sleep(RENEW_SEC)
            await self._write_places()

    async def _route(self) -> None:
        while True:
            event = await self._inbox.get()
            message = event.message
            cause = Cause(topic=EVENTS, partition=message.partition, offset=message.offset)
            try:
                news = self._newsroom.news(self._codec.decode(message.value or b""), cause)
            except Undecodable as error:  # an event of a newer version
                log.warning("skipped an event that this version cannot read: %s", error)
                news = None
            lanes = [lane for lane in self._lanes.values() if news is not None and lane.takes(news)]
            receipt = Receipt(event, len(lanes))
            for lane in lanes:
                if news is not None:
                    await lane.queue.put((news, news.subject, receipt))

    async def _serve(self, lane: Lane) -> None:
        while True:
            news, subject, receipt = await lane.queue.get()
            for found_id, ref in self._plan(lane, news, subject):
                await self._tell(lane, news, subject, found_id, ref)
            if receipt is not None:
                receipt.by_one()

    def _plan(self, lane: Lane, news: News, subject: str) -> list[tuple[str, str | None]]:
        """The notices for an event, and the message that each updates: an outcome updates earlier messages."""
        cause = news.cause
        if subject == WARNING:
            return [(notice_id(lane.name, cause, f"{WARNING}/{news.title}"), None)]
        own = notice_id(lane.name, cause)
        if news.subject == "resolved" and news.request_id is not None:
            refs = self._ledger.messages(lane.name, news.request_id)
            if refs:
                return [(notice_id(lane.name, cause, ref), ref) for ref in refs]
            begun = self._ledger.begun(lane.name, cause)
            if begun and own not in begun:
                return []  # all messages were updated before a crash
        return [(own, None)] if lane.wants(news) else []

    async def _tell(self, lane: Lane, news: News, subject: str, found_id: str, ref: str | None) -> None:
        attempt = 0 if subject == WARNING else self._ledger.attempts(lane.name, news.cause, found_id)
        while attempt is not None and attempt < self._attempts_max:
            attempt += 1
            await lane.rested()
            told = await self._titles.added(news) if lane.wants_titles else news
            async with lane.turn:
                notice = self._notice(lane, found_id, subject, "intended", attempt, news.cause)
                notice = msgspec.structs.replace(notice, request_id=news.request_id, ref=ref)
                await self._write(notice)
                self._check_time()  # after a suspension, another instance may be sending it, too
                answer = await lane.channel.send(told, found_id, ref)
                outcome = msgspec.structs.replace(
                    notice, word=answer.word, detail=answer.detail, ref=answer.ref or notice.ref
                )
                await self._write(outcome)
            lane.note(answer)
            await self._watch_over(lane, answer, news.cause)
            if answer.word != "refused":
                return

    async def _watch_over(self, lane: Lane, answer: Answer, cause: Cause) -> None:
        """Raise an alarm if a channel fails: in the log, on the health page, and through the other channels."""
        found_id = notice_id(lane.name, cause, CHANNEL)
        if answer.word == "sent" and lane.trouble:
            lane.trouble = ""
            log.warning("channel `%s` works again", lane.name)
            await self._write(self._notice(lane, found_id, CHANNEL, "sent", 0, cause))
        elif lane.failures >= FAILURES_MAX:
            fresh = not lane.trouble
            lane.trouble = f"channel `{lane.name}` fails: {answer.detail}"
            if not fresh:
                return
            log.error("%s; its people get no notifications about requests", lane.trouble)
            await self._write(self._notice(lane, found_id, CHANNEL, "refused", lane.failures, cause, answer.detail))
            title = f"Channel {lane.name} fails"
            reason = f"Its people get no notifications about requests: {answer.detail}"
            warning = News(subject="alarm", cause=cause, title=title, reason=reason)
            for other in self._lanes.values():
                if other is not lane and other.wants(warning) and not other.queue.full():
                    other.queue.put_nowait((warning, WARNING, None))

    @staticmethod
    def _notice(
        lane: Lane, found_id: str, subject: str, word: NoticeWord, attempt: int, cause: Cause, detail: str | None = None
    ) -> Notice:
        return Notice(
            notice_id=found_id,
            channel=lane.name,
            subject=subject,
            word=word,
            attempt=attempt,
            cause=cause,
            detail=detail,
        )

    async def _write(self, notice: Notice) -> None:
        """Write a notice, wait for Kafka, and update the state."""
        record_id = f"{notice.notice_id}/{notice.attempt}/{notice.word}"
        headers = dict(event_headers(notice, f"sluicegate/{self._tenant}/notify", record_id))
        try:
            async with asyncio.timeout(SEND_SEC_MAX):
                key, value = notice.channel.encode(), self._codec.encode(notice)
                await (await self._notices.send(key=key, value=value, headers=headers))
        except TimeoutError:
            raise Unavailable(
                f"Kafka did not answer within {SEND_SEC_MAX:g} s; check that `sluicegate up` is running"
            ) from None
        self._ledger.fold(notice)
        if notice.subject not in (BEGIN, CHANNEL):
            self._counts[notice.word] += 1


def read_record(settings: Settings, codec: Codec, ledger: Ledger, newsroom: Newsroom) -> dict[int, int]:
    """Restore the state from recent notices and requests; returns the end offset of each partition of events.

    Raises Unavailable if they cannot be read completely, because notifications could then be sent twice.
    """
    since_ms = wall_clock.now_ms() - RECORD_DAYS * 24 * 3_600_000
    _fold_all(settings, NOTICES, lambda value: _fold_notice(codec, ledger, value), since_ms)
    since_ms = min(since_ms, find_open_since_ms(settings, "notify", DEFAULT_DESK))
    return _fold_all(settings, EVENTS, lambda value: _see(codec, newsroom, value), since_ms)


def _fold_notice(codec: Codec, ledger: Ledger, value: bytes) -> None:
    event = codec.decode(value)
    if isinstance(event, Notice):
        ledger.fold(event)


def _see(codec: Codec, newsroom: Newsroom, value: bytes) -> None:
    with contextlib.suppress(Undecodable):
        newsroom.see(codec.decode(value))


def _fold_all(settings: Settings, topic: str, fold: Callable[[bytes], None], since_ms: int) -> dict[int, int]:
    """Read a topic from a time to its current end; returns the end of each partition."""
    with contextlib.closing(Tail(settings, "notify", (topic,), start="end")) as tail:
        ends = tail.positions()
        tail.rewind_to(since_ms)
        for records in tail.read_to(ends, CATCH_UP_SEC_MAX):
            for record in records:
                fold(record.value)
        return {partition: end for (_, partition), end in ends.items()}


def main(settings: Settings, instance: str, on_start: Callable[[Notify], None] | None = None) -> None:
    """Run one instance until SIGTERM or SIGINT.

    Raises BadInput if `notify.yaml` or a secret is invalid, and LoginRefused or Unavailable if Kafka cannot be used.
    """
    document = load_notify(notify_path(settings))
    channels = channels_of(document)
    await_broker(kafka_config(settings, "notify"))
    config = FaustConfig(
        application=APPLICATIONS["notify"],
        instance=instance,
        bootstrap=settings.servers,
        state_dir=make_plain(settings.run_dir) / "state" / "notify" / instance,
        credentials=faust_credentials(settings, "notify"),
        tenant=settings.tenant,
    )
    codec = Codec(registry_for(settings.registry_url))

    def make() -> Notify:
        newsroom = Newsroom(settings.web_url)
        titles = NewsTitles(newsroom, title_reader(settings, lambda: service_signer(settings, "notify")))

        def read(ledger: Ledger, room: Newsroom) -> dict[int, int]:
            return read_record(settings, codec, ledger, room)

        return Notify(make_app(config), codec, settings.tenant, document, channels, newsroom, read, titles)

    asyncio.run(serve(make, on_start))
