"""The notify service: read the desk's events, and send notifications to Slack, by mail and to webhooks.

After a crash, nobody can know for sure whether another system received a message. Notify therefore writes a notice to
the log before each attempt, and another notice with the outcome:

    intended, sent                       the normal case
    intended, refused, intended, sent    the first attempt certainly failed, so notify tried again
    intended, (crash), unknown           the next start records that the outcome is unknown

Two kinds of notice have the status `sent` although nothing was sent: `BEGIN` records where a channel starts to read,
and `CHANNEL` records that a channel works again.

A Slack message or a mail with an unknown outcome is never sent again. A webhook is, because it carries an id by which
the receiver can recognise a repeat.

Each channel has an outbox that sends one event at a time. A channel that fails backs off exponentially, and does not
block the other channels.

The notices say what has already been sent (see `delivery_state.py`), and where reading continues after a restart. The
consumer offset only shows the lag: an event is acknowledged once all channels have finished it. When Kafka revokes
partitions, the running sends finish first, and then the process restarts from the notices.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import faust
import msgspec
from faust.types import EventT

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.notify.channels import Channel, SendResult, build_channels
from sluicegate.processors.notify.delivery_state import (
    BEGIN,
    CHANNEL,
    GIVEN_UP,
    WARNING,
    DeliveryState,
    derive_notice_id,
)
from sluicegate.processors.notify.notifications import Notification, NotificationBuilder
from sluicegate.processors.notify.settings_file import (
    ChannelEntry,
    NotifyDocument,
    RetryEntry,
    get_notify_path,
    load_notify,
)
from sluicegate.processors.notify.titles import TitleResolver
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable, Undecodable
from sluicegate.schemas.events import Cause, Notice
from sluicegate.schemas.records import NoticeStatus
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.native_paths import make_plain_path
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import APPLICATIONS, APPROVAL_EVENTS, DAY_MS, NOTICES, to_kafka_name
from sluicegate.streams.engines.faust_app import (
    SEND_SEC_MAX,
    SESSION_TIMEOUT_SEC,
    FaustConfig,
    build_faust_credentials,
    make_app,
    start_from,
)
from sluicegate.streams.engines.faust_process import STOP_SEC_MAX, ListenForStop, serve
from sluicegate.streams.kafka.client import Tail, build_event_headers
from sluicegate.streams.kafka.connection import await_broker
from sluicegate.streams.keys.folder import load_service_signer
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.keys.titles import create_title_reader
from sluicegate.streams.views.request_sink import find_open_since_ms

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

EVENTS: Final = APPROVAL_EVENTS
WAITING_MAX: Final = 20_000
"""How many events can wait for one channel; see `ChannelOutbox.add`."""
STALL_SEC_MAX: Final = 60.0
"""A channel whose next attempt is further away than this does not hold up the other channels."""
INBOX_MAX: Final = 1_000
FAILURES_MAX: Final = 3
"""After this many failed sends in a row there is an alarm for the channel."""
LOOK_BACK_DAYS: Final = 14
"""How many days of notices a start reads. After a longer downtime, notify sends only new events.

A start reads further back only to learn the details and the messages of requests that were still open.
"""
RENEW_SEC: Final = 24 * 3_600.0
"""How often the position of each channel is written again."""
ADVANCE_SEC: Final = 300.0
"""How often a channel's position is moved past the events that it did not want, so that a start need not read them."""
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
    given_up_total: int


class PendingAck:
    """Acknowledges an event once all channels have finished it."""

    def __init__(self, event: EventT[Any], channel_count: int) -> None:
        self._event, self._remaining = event, channel_count
        if channel_count == 0:
            event.ack()

    def count_down(self) -> None:
        """Record that one more channel has finished."""
        self._remaining -= 1
        if self._remaining == 0:
            self._event.ack()


class WaitingEvent(NamedTuple):
    """An event in the queue of one channel. ``subject`` is that of its notices."""

    notification: Notification
    subject: str
    pending_ack: PendingAck | None


class ChannelOutbox:
    """One channel, its waiting events, and its failures."""

    def __init__(self, name: str, channel: Channel, entry: ChannelEntry, retry: RetryEntry) -> None:
        self.name, self.channel, self._entry, self._retry = name, channel, entry, retry
        self.queue: asyncio.Queue[WaitingEvent] = asyncio.Queue(WAITING_MAX)
        self.send_lock = asyncio.Lock()
        """Held from logging the start of a send until its outcome is logged."""
        self.is_busy = False
        """Whether an event has left the queue and is not finished yet."""
        self.wants_titles = entry.titles
        self.named_queues = {queue for selection in entry.tell for queue in selection.queues or ()}
        self.failures = 0
        self.trouble = ""
        self._backoff_sec = 0.0
        self._next_at = 0.0

    def is_subscribed(self, notification: Notification) -> bool:
        """Check whether this channel wants this notification, by its configuration.

        A probe must wake nobody, so only Slack gets it. Its end only updates the messages that were posted.
        """
        if notification.is_probe and (self._entry.slack is None or notification.subject == "resolved"):
            return False
        return self._entry.matches(notification.subject, notification.queue, notification.tier)

    def must_handle(self, notification: Notification) -> bool:
        """Check whether this channel must process a notification.

        A channel that can update its messages processes resolutions even if it has not subscribed to them.
        """
        return self.is_subscribed(notification) or (
            notification.subject == "resolved" and self.channel.changes_messages
        )

    async def add(self, event: WaitingEvent) -> WaitingEvent | None:
        """Queue an event; return the oldest waiting event if that had to be dropped to make room.

        All channels share one reader. If the queue is full and the channel works, the reader waits. If the channel is
        failing, waiting would hold up all other channels, so an event is dropped instead.
        """
        while self.queue.full() and not self._is_stalled():  # noqa: ASYNC110  # either condition ends the wait
            await asyncio.sleep(_TICK_SEC)
        dropped = self.queue.get_nowait() if self.queue.full() else None
        self.queue.put_nowait(event)
        return dropped

    def _is_stalled(self) -> bool:
        return self.failures >= FAILURES_MAX or self._next_at - time.monotonic() > STALL_SEC_MAX

    async def wait_for_backoff(self) -> None:
        """Wait until the channel may be tried again."""
        await asyncio.sleep(max(0.0, self._next_at - time.monotonic()))

    def update_backoff(self, result: SendResult) -> None:
        """Pause longer after each failure, and at least as long as the other side asks."""
        if result.status == "sent":
            self.failures, self._backoff_sec = 0, 0.0
            return
        self.failures += 1
        self._backoff_sec = min(max(self._retry.first_sec, 2 * self._backoff_sec), self._retry.rest_sec_max)
        self._next_at = time.monotonic() + max(self._backoff_sec, result.retry_sec)


class NotifyService:
    """One instance of notify, on a Faust application that has not been started yet.

    ``restore`` reads the state back from the log; see `restore_state`.
    """

    name = "notify"

    def __init__(
        self,
        app: faust.App,
        codec: Codec,
        tenant: str,
        document: NotifyDocument,
        channels: Mapping[str, Channel],
        builder: NotificationBuilder,
        restore: Callable[[DeliveryState, NotificationBuilder], dict[int, int]],
        titles: TitleResolver,
    ) -> None:
        self.app = app
        self._titles = titles
        self.ready = asyncio.Event()
        self._codec, self._tenant, self._builder, self._restore = codec, tenant, builder, restore
        self._retry = document.retry
        self._repeatable = frozenset(name for name, channel in channels.items() if channel.is_repeatable)
        self._deliveries = DeliveryState(self._retry.attempts_max, self._repeatable)
        self._outboxes = {
            name: ChannelOutbox(name, channel, document.channels[name], document.retry)
            for name, channel in channels.items()
        }
        self._counts: dict[NoticeStatus, int] = {"intended": 0, "sent": 0, "refused": 0, "unknown": 0}
        self._given_up_count = 0
        self._inbox: asyncio.Queue[EventT[Any]] = asyncio.Queue(INBOX_MAX)
        self._assigned, self._revoked = asyncio.Event(), asyncio.Event()
        self._ticked_at = time.monotonic()
        self._end_offsets: Mapping[int, int] = {}
        self._routed_to: dict[int, int] = {}
        """For each partition, the offset up to which the channels have been given their events."""
        self._stopping = False
        self._notices = app.topic(to_kafka_name(tenant, NOTICES), key_serializer="raw", value_serializer="raw")
        self._connect()

    def status(self) -> NotifyStatus:
        """Return the status now. Thread-safe."""
        outboxes, counts = self._outboxes.values(), self._counts
        trouble = "; ".join([outbox.trouble for outbox in outboxes if outbox.trouble])
        return NotifyStatus(
            ready=self.ready.is_set() and not trouble,
            running=self.ready.is_set(),
            trouble=trouble,
            channels={outbox.name: 0 if outbox.trouble else 1 for outbox in outboxes},
            waiting={outbox.name: outbox.queue.qsize() for outbox in outboxes},
            sent_total=counts["sent"],
            refused_total=counts["refused"],
            unknown_total=counts["unknown"],
            given_up_total=self._given_up_count,
        )

    async def run(self) -> None:
        """Send notifications until cancelled. Raises the error of a failed write; the process then restarts."""
        await self._assigned.wait()
        end_offsets = await asyncio.to_thread(self._restore, self._deliveries, self._builder)
        await self._recover(end_offsets)
        self.ready.set()
        try:
            async with asyncio.TaskGroup() as tasks:
                for work in (
                    self._detect_suspension(),
                    self._renew_positions(),
                    self._keep_advancing(),
                    self._fail_when_revoked(),
                    self._route(),
                ):
                    tasks.create_task(work)
                for outbox in self._outboxes.values():
                    tasks.create_task(self._serve_channel(outbox), name=f"notify.{outbox.name}")
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from None

    async def finish(self, task: asyncio.Task[None]) -> None:
        """Cancel ``task``, the task of `run`, between two sends. An interrupted send would have an unknown outcome."""
        await self._stop_sending()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._advance_idle_channels(), _TICK_SEC)
        task.cancel()

    async def _stop_sending(self) -> None:
        if self._stopping:
            return
        self._stopping = True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOP_SEC_MAX):
                for outbox in self._outboxes.values():
                    await outbox.send_lock.acquire()  # never released: nothing is sent from here on

    def _connect(self) -> None:
        events = self.app.topic(
            to_kafka_name(self._tenant, EVENTS), key_serializer="raw", value_serializer="raw", value_type=bytes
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
            await self._stop_sending()
            self._revoked.set()

    async def _fail_when_revoked(self) -> None:
        await self._revoked.wait()
        raise Unavailable("Kafka has revoked partitions; notify restarts")

    async def _detect_suspension(self) -> None:
        while True:
            self._check_not_suspended()
            self._ticked_at = time.monotonic()
            await asyncio.sleep(_TICK_SEC)

    def _check_not_suspended(self) -> None:
        """Raise if the process stood still for so long that Kafka may have given its partitions to another instance."""
        if time.monotonic() - self._ticked_at > SESSION_TIMEOUT_SEC:
            raise Unavailable("the process was suspended for longer than its Kafka session; it restarts")

    async def _recover(self, end_offsets: Mapping[int, int]) -> None:
        """Record the sends that a crash interrupted. New channels start at the end, so that they get no old events."""
        self._ticked_at = time.monotonic()
        for notice in self._deliveries.list_interrupted():
            detail = "notify stopped while sending; it is unknown whether this arrived"
            if notice.channel not in self._repeatable or notice.subject == WARNING:
                detail += ", and it is not sent again"
            await self._write(msgspec.structs.replace(notice, status="unknown", detail=detail))
        self._end_offsets = end_offsets
        await self._write_positions()

    async def _write_positions(self) -> None:
        for outbox in self._outboxes.values():
            for partition, end in self._end_offsets.items():
                next_offset = self._deliveries.get_next_offset(outbox.name, partition)
                await self._write_position(outbox, partition, end if next_offset is None else next_offset)

    async def _write_position(self, outbox: ChannelOutbox, partition: int, offset: int) -> None:
        cause = Cause(topic=EVENTS, partition=partition, offset=offset)
        notice_id = derive_notice_id(outbox.name, cause, BEGIN)
        await self._write(self._build_notice(outbox, notice_id, BEGIN, "sent", 0, cause))

    async def _advance_idle_channels(self) -> None:
        for outbox in self._outboxes.values():
            for partition, offset in list(self._routed_to.items()):
                is_idle = outbox.queue.empty() and not outbox.is_busy
                if is_idle and offset > (self._deliveries.get_next_offset(outbox.name, partition) or 0):
                    await self._write_position(outbox, partition, offset)

    async def _keep_advancing(self) -> None:
        while True:
            await asyncio.sleep(ADVANCE_SEC)
            await self._advance_idle_channels()

    async def _renew_positions(self) -> None:
        while True:
            await asyncio.sleep(RENEW_SEC)
            await self._write_positions()

    async def _route(self) -> None:
        """Put each event into the outbox of every channel that must handle it."""
        while True:
            event = await self._inbox.get()
            message = event.message
            cause = Cause(topic=EVENTS, partition=message.partition, offset=message.offset)
            try:
                notification = self._builder.build(self._codec.decode(message.value or b""), cause)
            except Undecodable as error:  # an event of a newer version
                log.warning("skipped an event that this version cannot read: %s", error)
                notification = None
            if notification is None:
                event.ack()
            else:
                await self._add_to_outboxes(event, notification)
            self._routed_to[message.partition] = message.offset + 1

    async def _add_to_outboxes(self, event: EventT[Any], notification: Notification) -> None:
        outboxes = [outbox for outbox in self._outboxes.values() if outbox.must_handle(notification)]
        pending_ack = PendingAck(event, len(outboxes))
        for outbox in outboxes:
            dropped = await outbox.add(WaitingEvent(notification, notification.subject, pending_ack))
            if dropped is not None:
                await self._record_dropped(outbox, dropped)

    async def _record_dropped(self, outbox: ChannelOutbox, event: WaitingEvent) -> None:
        notification = event.notification
        for notice_id, _ in self._plan_notices(outbox, notification, event.subject):
            if self._deliveries.count_attempts(outbox.name, notification.cause, notice_id) is not None:
                detail = f"the channel fails, and {WAITING_MAX} newer events wait for it"
                await self._give_up(outbox, notification, notice_id, 0, SendResult("refused", detail))
        if event.pending_ack is not None:
            event.pending_ack.count_down()

    async def _serve_channel(self, outbox: ChannelOutbox) -> None:
        """Send events in order, even if retries delay them: an outcome must not arrive before its request."""
        while True:
            notification, subject, pending_ack = await outbox.queue.get()
            outbox.is_busy = True
            for notice_id, ref in self._plan_notices(outbox, notification, subject):
                await self._send_with_retries(outbox, notification, subject, notice_id, ref)
            outbox.is_busy = False
            if pending_ack is not None:
                pending_ack.count_down()

    def _plan_notices(
        self, outbox: ChannelOutbox, notification: Notification, subject: str
    ) -> list[tuple[str, str | None]]:
        """Return what a channel must send for an event, as pairs of a notice id and the message to update.

        Most events need one new message, and the message to update is then None. A resolution instead updates each
        earlier message about its request, if the channel has any.
        """
        cause = notification.cause
        if subject == WARNING:
            return [(derive_notice_id(outbox.name, cause, f"{WARNING}/{notification.title}"), None)]
        default_id = derive_notice_id(outbox.name, cause)
        if notification.subject == "resolved" and notification.request_id is not None:
            refs = self._deliveries.get_message_refs(outbox.name, notification.request_id)
            if refs:
                return [(derive_notice_id(outbox.name, cause, ref), ref) for ref in refs]
            started_ids = self._deliveries.get_started_ids(outbox.name, cause)
            if started_ids and default_id not in started_ids:
                return []  # all messages were updated before a crash
        return [(default_id, None)] if outbox.is_subscribed(notification) else []

    async def _send_with_retries(
        self, outbox: ChannelOutbox, notification: Notification, subject: str, notice_id: str, ref: str | None
    ) -> None:
        attempt: int | None = 0
        if subject != WARNING:  # a warning is not an event of the log, so no earlier attempts are recorded for it
            attempt = self._deliveries.count_attempts(outbox.name, notification.cause, notice_id)
        if attempt is None:
            return
        is_repeatable = outbox.channel.is_repeatable
        attempts_max = self._retry.outage_attempts_max if is_repeatable else self._retry.attempts_max
        # Rejections have the lower limit, so that one bad message does not hold up its channel as long as an outage.
        rejections = 0
        result = SendResult("unknown", "notify stopped during or after the last attempt")
        while attempt < attempts_max and rejections < self._retry.attempts_max:
            attempt += 1
            await outbox.wait_for_backoff()
            outgoing = notification
            if outbox.wants_titles:
                outgoing = await self._titles.add_title(notification, outbox.named_queues)
            async with outbox.send_lock:
                notice = self._build_notice(outbox, notice_id, subject, "intended", attempt, notification.cause)
                notice = msgspec.structs.replace(notice, request_id=notification.request_id, ref=ref)
                await self._write(notice)
                self._check_not_suspended()  # after a suspension, another instance may be sending it, too
                result = await outbox.channel.send(outgoing, notice_id, ref)
                outcome = msgspec.structs.replace(
                    notice, status=result.status, detail=result.detail, ref=result.ref or notice.ref
                )
                await self._write(outcome)
            outbox.update_backoff(result)
            await self._update_channel_health(outbox, result, notification.cause)
            if result.status == "sent" or (result.status == "unknown" and not is_repeatable):
                return
            if not result.is_outage:
                rejections += 1
        await self._give_up(outbox, notification, notice_id, attempt, result)

    async def _give_up(
        self, outbox: ChannelOutbox, notification: Notification, notice_id: str, attempts: int, last: SendResult
    ) -> None:
        """Record that a message is not tried again: in the log, in the process's own log, and in its metrics."""
        log.error(
            "channel `%s` gave up the message `%s` about request `%s` after %d attempts: %s",
            *(outbox.name, notice_id, notification.request_id or "none", attempts, last.detail),
        )
        notice = self._build_notice(outbox, notice_id, GIVEN_UP, last.status, attempts, notification.cause, last.detail)
        await self._write(msgspec.structs.replace(notice, request_id=notification.request_id))

    async def _update_channel_health(self, outbox: ChannelOutbox, result: SendResult, cause: Cause) -> None:
        """Raise an alarm if a channel fails: in the log, on the health endpoint, and through the other channels."""
        notice_id = derive_notice_id(outbox.name, cause, CHANNEL)
        if result.status == "sent" and outbox.trouble:
            outbox.trouble = ""
            log.warning("channel `%s` works again", outbox.name)
            await self._write(self._build_notice(outbox, notice_id, CHANNEL, "sent", 0, cause))
        elif outbox.failures >= FAILURES_MAX:
            is_new_failure = not outbox.trouble
            outbox.trouble = f"channel `{outbox.name}` fails: {result.detail}"
            if not is_new_failure:
                return
            log.error("%s; its people get no notifications about requests", outbox.trouble)
            await self._write(
                self._build_notice(outbox, notice_id, CHANNEL, "refused", outbox.failures, cause, result.detail)
            )
            title = f"Channel {outbox.name} fails"
            reason = f"Its people get no notifications about requests: {result.detail}"
            warning = Notification(subject="alarm", cause=cause, title=title, reason=reason, at_ms=wall_clock.now_ms())
            for other in self._outboxes.values():
                if other is not outbox and other.is_subscribed(warning) and not other.queue.full():
                    other.queue.put_nowait(WaitingEvent(warning, WARNING, None))

    @staticmethod
    def _build_notice(
        outbox: ChannelOutbox,
        notice_id: str,
        subject: str,
        status: NoticeStatus,
        attempt: int,
        cause: Cause,
        detail: str | None = None,
    ) -> Notice:
        return Notice(
            notice_id=notice_id,
            channel=outbox.name,
            subject=subject,
            status=status,
            attempt=attempt,
            cause=cause,
            detail=detail,
        )

    async def _write(self, notice: Notice) -> None:
        """Write a notice, wait for Kafka, and update the state."""
        stage = GIVEN_UP if notice.subject == GIVEN_UP else notice.status
        record_id = f"{notice.notice_id}/{notice.attempt}/{stage}"
        headers = dict(build_event_headers(notice, f"sluicegate/{self._tenant}/notify", record_id))
        try:
            async with asyncio.timeout(SEND_SEC_MAX):
                key, value = notice.channel.encode(), self._codec.encode(notice)
                delivery = await self._notices.send(key=key, value=value, headers=headers)
                await delivery
        except TimeoutError:
            raise Unavailable(
                f"Kafka did not answer within {SEND_SEC_MAX:g} s; check that `sluicegate up` is running"
            ) from None
        self._deliveries.fold(notice)
        if notice.subject == GIVEN_UP:
            self._given_up_count += 1
        elif notice.subject not in (BEGIN, CHANNEL):
            self._counts[notice.status] += 1


def restore_state(
    settings: Settings, codec: Codec, deliveries: DeliveryState, builder: NotificationBuilder
) -> dict[int, int]:
    """Restore the state from recent notices and requests; returns the end offset of each partition of events.

    Raises Unavailable if they cannot be read completely, because notifications could then be sent twice.
    """
    recent_ms = wall_clock.now_ms() - LOOK_BACK_DAYS * DAY_MS
    # Resolved requests are needed too, because their outcome may not have been sent yet.
    since_ms = min(recent_ms, find_open_since_ms(settings, "notify", DEFAULT_DESK, recent_ms))

    def fold_notice(record: Record) -> None:
        notice = codec.decode(record.value)
        if not isinstance(notice, Notice):
            return
        if record.timestamp_ms >= recent_ms:
            deliveries.fold(notice)
        else:
            deliveries.track_message(notice)

    _fold_topic(settings, NOTICES, fold_notice, since_ms)
    return _fold_topic(settings, EVENTS, lambda record: _remember_event(codec, builder, record.value), since_ms)


def find_start_offsets(settings: Settings, codec: Codec, channels: Collection[str]) -> dict[int, int]:
    """Return for each partition of events an offset before which no channel has anything to send.

    Another instance may still be sending, so the offsets can be too early, but never too late. Raises Unavailable.
    """
    with contextlib.closing(Tail(settings, "notify", (EVENTS,), start="end")) as tail:
        starts = {partition: end for (_, partition), end in tail.positions().items()}
    # If all channels count as repeatable, every message that might be tried again counts as unfinished.
    deliveries = DeliveryState(attempts_max=0, repeatable=frozenset(channels))

    def fold_notice(record: Record) -> None:
        if isinstance(notice := codec.decode(record.value), Notice):
            deliveries.fold(notice)

    _fold_topic(settings, NOTICES, fold_notice, wall_clock.now_ms() - LOOK_BACK_DAYS * DAY_MS)
    for partition, end in starts.items():
        offsets = [deliveries.get_next_offset(channel, partition) for channel in channels]
        starts[partition] = min(offset for offset in (end, *offsets) if offset is not None)
    return starts


def _remember_event(codec: Codec, builder: NotificationBuilder, value: bytes) -> None:
    with contextlib.suppress(Undecodable):
        builder.remember(codec.decode(value))


def _fold_topic(settings: Settings, topic: str, fold: Callable[[Record], None], since_ms: int) -> dict[int, int]:
    """Read a topic from a time to its current end; returns the end of each partition."""
    with contextlib.closing(Tail(settings, "notify", (topic,), start="end")) as tail:
        end_offsets = tail.positions()
        tail.rewind_to(since_ms)
        for records in tail.read_to(end_offsets, CATCH_UP_SEC_MAX):
            for record in records:
                fold(record)
        return {partition: end for (_, partition), end in end_offsets.items()}


def main(
    settings: Settings,
    instance: str,
    listen_for_stop: ListenForStop,
    on_start: Callable[[NotifyService], None] | None = None,
) -> None:
    """Run one instance until it is asked to stop.

    Raises BadInput if `notify.yaml` or a secret is invalid, and LoginRefused or Unavailable if Kafka cannot be used.
    """
    document = load_notify(get_notify_path(settings))
    channels = build_channels(document)
    await_broker(build_kafka_config(settings, "notify"))
    config = FaustConfig(
        application=APPLICATIONS["notify"],
        instance=instance,
        bootstrap=settings.servers,
        state_dir=make_plain_path(settings.run_dir) / "state" / "notify" / instance,
        credentials=build_faust_credentials(settings, "notify"),
        tenant=settings.tenant,
    )
    codec = Codec(get_registry(settings.registry_url))
    start_offsets = find_start_offsets(settings, codec, channels)

    def make() -> NotifyService:
        builder = NotificationBuilder(settings.web_url)
        titles = TitleResolver(builder, create_title_reader(settings, lambda: load_service_signer(settings, "notify")))

        def read(deliveries: DeliveryState, restored_builder: NotificationBuilder) -> dict[int, int]:
            return restore_state(settings, codec, deliveries, restored_builder)

        app = make_app(config)
        start_from(app, lambda partition: (0, start_offsets.get(partition, 0)))
        return NotifyService(app, codec, settings.tenant, document, channels, builder, read, titles)

    asyncio.run(serve(make, listen_for_stop, on_start))
