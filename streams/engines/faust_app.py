"""Set up Faust, the stream processor that runs the timer service and notifications, for at-least-once delivery.

Faust's ``exactly_once`` loses and duplicates records on current brokers, so it is never set. Instead an application
stores its state together with the source offset, skips records at or below that offset, and waits for each send before
it relies on it. `ChangelogTable` helps with that: its writes name their partition and return when the broker has them.
The application's own state also decides where it starts to read (`start_from`), because consumer offsets can be reset.

This is the only module that uses private parts of Faust and aiokafka. These parts may change with any release, so both
versions are pinned exactly, and `tests/streams/test_engine_private.py` fails with the text below when one is missing:

- `faust.transport.drivers.aiokafka.AIOKafkaConsumerThread._create_worker_consumer`: where the next two are set
- `aiokafka.consumer.consumer.AIOKafkaConsumer._isolation_level`: reads committed records only; Faust offers that only
  with its own transactions
- `aiokafka.consumer.consumer.AIOKafkaConsumer._fetch_max_wait_ms`: waits 0.5 s for records instead of 1.5 s
- `faust.transport.drivers.aiokafka.Consumer._new_consumer_thread`: installs the changed consumer
- `faust.transport.consumer.Consumer._committed_offset`: without it records are lost at the end of a recovery
- `faust.transport.consumer.Consumer._is_changelog_tp`: needed by the previous item
- `faust.transport.consumer.ThreadDelegateConsumer._thread`: the thread that looks up an offset by its time
- `faust.transport.drivers.aiokafka.AIOKafkaConsumerThread._ensure_consumer`: gives that thread aiokafka's consumer
- `faust.transport.consumer.Consumer._add_gap`: without it the gaps that transactions leave stop all commits
- `faust.transport.consumer.Consumer._read_offset`: needed by the previous item
- `faust.transport.drivers.aiokafka.Producer._settings_extra`: makes the producer idempotent, so that a retried send
  leaves one record
- `faust.app.base.App._new_transport`: installs the changed consumer
- `faust.app.base.App._new_producer_transport`: installs the changed producer
- `faust.stores.memory.Store._key_partition`: without it a rebalance leaves entries of other instances in the table
"""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

import faust
import msgspec
from aiokafka import AIOKafkaConsumer  # type: ignore[import-untyped]  # published without types
from faust.transport.consumer import RecordMap
from faust.transport.drivers.aiokafka import AIOKafkaConsumerThread
from faust.transport.drivers.aiokafka import Consumer as FaustConsumer
from faust.transport.drivers.aiokafka import Producer as FaustProducer
from faust.transport.drivers.aiokafka import Transport as FaustTransport
from faust.types import TP, Message

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import DEFAULT_TENANT, Application, to_kafka_name
from sluicegate.streams.keys.logins import read_enrolled_ca, read_password, resolve_login

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


SESSION_TIMEOUT_SEC: Final = 6.0
HEARTBEAT_SEC: Final = 2.0
COMMIT_INTERVAL_SEC: Final = 1.0
SEND_SEC_MAX: Final = 30.0
"""How long a send may take before the process restarts."""
FETCH_WAIT_MS_MAX: Final = 500


class FaustConfig(msgspec.Struct, frozen=True):
    """How one instance of a Faust application runs.

    ``bootstrap`` is ``host:port,host:port``. ``credentials`` come from `sluicegate.streams.keys.logins` (None for a
    Kafka without logins). ``state_dir`` must not be shared with another instance
    (``<run_dir>/state/<application>/<instance>``).
    """

    application: Application
    instance: str
    bootstrap: str
    state_dir: Path
    credentials: Any = None
    tenant: str = DEFAULT_TENANT

    @property
    def group(self) -> str:
        """The consumer group, which is also Faust's id of the application."""
        return to_kafka_name(self.tenant, self.application.name)


def _set_private(owner: object, name: str, value: object) -> None:
    if not hasattr(owner, name):
        raise InvariantBroken(
            f"`{type(owner).__name__}` no longer has `{name}`; install the version in requirements.lock"
        )
    setattr(owner, name, value)


class _ConsumerThread(AIOKafkaConsumerThread):
    def _create_worker_consumer(self, transport: FaustTransport) -> AIOKafkaConsumer:
        consumer = super()._create_worker_consumer(transport)
        # aiokafka reads both when the consumer starts, which happens later.
        _set_private(consumer, "_isolation_level", "read_committed")
        _set_private(consumer, "_fetch_max_wait_ms", FETCH_WAIT_MS_MAX)
        return consumer

    async def getmany(self, active_partitions: set[TP] | None, timeout: float) -> RecordMap:  # noqa: ASYNC109  # Faust's
        """Fetched records of these partitions, as in Faust; ``timeout`` in seconds.

        Faust passes a set that it changes later. At the end of a recovery the set is empty for a moment. aiokafka then
        returns records of all partitions, and Faust drops them. So this passes a copy.
        """
        return await super().getmany(None if active_partitions is None else set(active_partitions), timeout)

    async def find_offset_after(self, tp: TP, at_ms: int) -> int:
        """Return the offset of the first record that was appended after this time, or else the partition's end."""
        consumer = self._ensure_consumer()
        (end,) = (await self.call_thread(consumer.end_offsets, [tp])).values()
        (found,) = (await self.call_thread(consumer.offsets_for_times, {tp: at_ms + 1})).values()
        return int(end if found is None else found.offset)


class _Consumer(FaustConsumer):
    """Faust's consumer, with fixes for three offset bugs.

    Transaction markers and aborted records leave gaps in the offsets, which cause the first two bugs:

    - Faust counts the record after a gap as part of the gap, so commits stop at the second gap (`_add_gap`).
    - Faust misses a gap after offset 0, so the partition is never committed (`getmany`).
    - After a rebalance, Faust does not rewind a partition that has no committed offset, and so loses records
      (`perform_seek`).
    """

    def _new_consumer_thread(self) -> AIOKafkaConsumerThread:
        return _ConsumerThread(self, loop=self.loop, beacon=self.beacon)

    async def perform_seek(self) -> None:
        """Go to the offsets that the application names, whatever offsets its group has."""
        await super().perform_seek()
        inputs = [tp for tp in self.assignment() if not self._is_changelog_tp(tp)]
        if not inputs:
            return
        find_start, first_offsets = cast("_App", self.app).find_start, await self.earliest_offsets(*inputs)
        offsets = {}
        for tp in inputs:
            at_ms, offset = find_start(tp.partition)
            if at_ms:
                offset = min(offset, await cast("_ConsumerThread", self._thread).find_offset_after(tp, at_ms))
            offsets[tp] = max(first_offsets[tp], offset)
        self._committed_offset.update({tp: offset or None for tp, offset in offsets.items()})
        await self.seek_wait(offsets)

    async def _add_gap(self, tp: TP, offset_from: int, offset_to: int) -> None:
        await super()._add_gap(tp, offset_from, offset_to - 1)

    async def getmany(self, timeout: float) -> AsyncIterator[tuple[TP, Message]]:  # noqa: ASYNC109  # the name is Faust's
        """Each record with its partition, as in Faust; ``timeout`` in seconds."""
        async for tp, message in super().getmany(timeout):
            if self._read_offset[tp] == 0 and message.offset > 1:
                await self._add_gap(tp, 1, message.offset)
            yield tp, message


class _Producer(FaustProducer):
    def _settings_extra(self) -> Mapping[str, Any]:
        return {"acks": "all", "enable_idempotence": True}


class _Transport(FaustTransport):
    Consumer = _Consumer
    Producer = _Producer


class _App(faust.App):
    find_start: Callable[[int], tuple[int, int]] = staticmethod(lambda _partition: (0, 0))

    def _new_transport(self) -> FaustTransport:
        return _Transport(self.conf.broker_consumer, self)

    def _new_producer_transport(self) -> FaustTransport:
        return _Transport(self.conf.broker_producer, self)


def murmur2_partitioner(key: bytes | None, all_partitions: list[int], _available: list[int]) -> int:
    """The partitioner in the form that aiokafka calls. Raises InvariantBroken without a key."""
    if key is None:
        raise InvariantBroken("a record without a key has no partition; give it a key")
    return sorted(all_partitions)[choose_partition(key, len(all_partitions))]


def make_app(config: FaustConfig) -> faust.App:
    """Make the Faust application of an instance, without starting it. It has no web server and creates no topics."""
    config.state_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    app = _App(
        config.group,
        broker=[f"aiokafka://{server.strip()}" for server in config.bootstrap.split(",")],
        broker_credentials=config.credentials,
        broker_client_id=f"{config.group}.{config.instance}",
        broker_session_timeout=SESSION_TIMEOUT_SEC,
        broker_heartbeat_interval=HEARTBEAT_SEC,
        broker_request_timeout=SEND_SEC_MAX / 2,  # by default it waits 90 s for a broker that hangs
        broker_commit_interval=COMMIT_INTERVAL_SEC,
        consumer_group_instance_id=f"{config.group}.{config.instance}",
        consumer_auto_offset_reset="earliest",
        processing_guarantee="at_least_once",
        producer_acks=-1,
        producer_partitioner=murmur2_partitioner,
        producer_request_timeout=SEND_SEC_MAX / 6,  # leaves time to try another broker
        store="memory://",
        datadir=str(config.state_dir),
        stream_wait_empty=False,  # else a stop waits forever for records that a failed batch did not acknowledge
        table_standby_replicas=0,
        topic_allow_declare=False,
        topic_disable_leader=True,
        web_enabled=False,
        autodiscover=False,
    )
    app.in_worker = True  # otherwise Faust does not start the consumer outside its own worker
    return app


def start_from(app: faust.App, find_start: Callable[[int], tuple[int, int]]) -> None:
    """Let ``find_start`` name the first record to read in each partition. It is called after tables have recovered.

    It returns the record's append time, in ms since the epoch, and its offset. If a newer record has a lower offset,
    because Kafka has lost records, reading starts there instead. With the time 0, only the offset counts.
    """
    cast("_App", app).find_start = find_start


class ChangelogTable(faust.Table):  # type: ignore[type-arg]  # bytes to bytes; Faust's class is not generic at run time
    """A table of bytes in memory, backed by an existing compacted topic.

    Faust takes the partition of a write from the current event and does not wait for the broker. Here the caller names
    the partition and waits.
    """

    active_partitions: frozenset[int] = frozenset()

    def entries(self, partition: int) -> dict[bytes, bytes]:
        """The entries of a partition; complete after the table has recovered."""
        key_partitions = self._get_key_partitions()
        return {key: value for key, value in self.data.items() if key_partitions.get(key) == partition}

    async def write(self, partition: int, writes: list[tuple[bytes, bytes | None]]) -> None:
        """Store and delete in this order, and wait until Kafka has everything. Raises the errors of Kafka."""
        sends = []
        for key, value in writes:
            sends.append(
                await self.changelog_topic.send(
                    key=key, value=value, partition=partition, key_serializer="raw", value_serializer="raw"
                )
            )
        for send in sends:
            await send
        key_partitions = self._get_key_partitions()
        for key, value in writes:
            if value is None:
                self.data.pop(key, None)
                key_partitions.pop(key, None)
            else:
                self.data[key] = value
                key_partitions[key] = partition

    def _get_key_partitions(self) -> dict[bytes, int]:
        # Faust keeps the partition of each recovered key here, and uses it to drop keys; our own writes are added.
        key_partitions: dict[bytes, int] = self.data._key_partition  # type: ignore[attr-defined]  # as the line above says
        return key_partitions

    async def on_rebalance(
        self, assigned: set[TP], revoked: set[TP], newly_assigned: set[TP], generation_id: int = 0
    ) -> None:
        """Drop the entries of lost partitions: another instance may delete them, and we might never see that."""
        lost_partitions = {tp.partition for tp in revoked if tp.topic == self.changelog_topic_name}
        for partition in lost_partitions:
            for key in self.entries(partition):
                self.data.pop(key, None)
                self._get_key_partitions().pop(key, None)
        await super().on_rebalance(assigned, revoked, newly_assigned, generation_id)

    async def on_recovery_completed(self, active_tps: set[TP], standby_tps: set[TP]) -> None:
        """Keep the list of our partitions before the callbacks run."""
        self.active_partitions = frozenset(tp.partition for tp in active_tps)
        await super().on_recovery_completed(active_tps, standby_tps)


def add_changelog_table(app: faust.App, name: str, topic: str) -> ChangelogTable:
    """Add a table to the application, with ``topic`` (a Kafka name) as its changelog."""
    changelog = app.topic(
        topic,
        key_type=bytes,
        value_type=bytes,
        key_serializer="raw",
        value_serializer="raw",
        compacting=True,
        acks=False,
        internal=True,
        maxsize=131_072,
        allow_empty=True,
    )
    table = ChangelogTable(app, name=name, key_type=bytes, value_type=bytes, changelog_topic=changelog)
    app.tables.add(table)
    return table


def build_faust_credentials(settings: Settings, user: str) -> Any:
    """Return a user's Kafka login in the form that Faust needs (`broker_credentials`)."""
    context = None
    if settings.security_protocol == "SASL_SSL":
        context = ssl.create_default_context(cafile=settings.ssl_ca_location or None, cadata=read_enrolled_ca(settings))
    return faust.SASLCredentials(
        username=resolve_login(settings, user),
        password=read_password(settings, user),
        mechanism=settings.sasl_mechanism,
        ssl_context=context,
    )
