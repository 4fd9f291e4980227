"""Quix's application and producer with our settings: the only module that uses private parts of Quix Streams.

`sluicegate.streams.engines.quix` explains the design. These parts may change with any release of Quix, so its version
is pinned, and `tests/streams/test_engine_private.py` fails with the text below when one of them is missing:

- `quixstreams.app.Application._producer`: replaced by one that outlives the failure of a broker
- `quixstreams.internal_producer.InternalProducer._producer`: where the replacement goes
- `quixstreams.app.Application._processing_context`: `_commit` stands around its commit, to do failed work again
- `quixstreams.app.Application._consumer`: reads offsets and how far the inputs are behind; `_next_row` and `_ends` take
  the place of two of its methods
- `quixstreams.kafka.consumer.BaseConsumer._user_error_cb`: without it a refused login is tried for ever
- `quixstreams.app.Application._dataframe_registry`: leads to the next one
- `quixstreams.dataframe.registry.DataFrameRegistry._requires_time_alignment`: if it stays on, a writer that hangs in
  an open transaction on one input stops all inputs
- `quixstreams.app.Application._state_manager`: says when the state is recovered, and so when the process is ready
- `quixstreams.app.Application._topic_manager`: tells inputs from changelogs
- `quixstreams.app.Application._setup_signal_handlers`: lets the engine run in a thread that is not the main one
- `quixstreams.app.Application._on_assign`: tells when the first partitions were assigned
- `quixstreams.app.Application._on_lost`: drops the open work; Quix would commit it after others have done it
- `quixstreams.app.Application._process_message`: holds a record whose key cannot be had, without storing its offset
- `quixstreams.app.Application._on_revoke`: drops the records that were to be done again
- `quixstreams.app.Application._assign_partitions`: moves past expired records; Quix would delete the partition's state
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from quixstreams import Application as QuixApplication
from quixstreams.kafka import ConnectionConfig
from quixstreams.kafka import Producer as QuixProducer
from quixstreams.processing import ProcessingContext
from quixstreams.state.rocksdb import RocksDBStore

from sluicegate.schemas.errors import KeysUnavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import ABORTING_SEC_MAX, SESSION_TIMEOUT_MS, TRANSACTION_TIMEOUT_MS, Out
from sluicegate.streams.contract.topics import (
    DEFAULT_TENANT,
    FOR_EVER,
    LETTER_BYTES_MAX,
    Application,
    physical,
    spec_of,
)
from sluicegate.streams.engines.holding import Holding
from sluicegate.streams.engines.standby import Standby, drop_outdated
from sluicegate.streams.kafka.client import AGAIN_SEC, partition_count, span_of
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.kafka.messages import produce_out
from sluicegate.streams.kafka.transact import NothingWritten, Transactor

log = logging.getLogger(__name__)

IDLE_SEC: Final = 0.2
"""How long an engine without open work waits for a record before it looks whether it was told to stop."""
GATHER_SEC: Final = 0.005
"""How long the next transaction stays open for each record of the last one, beyond `ONE_JOB_RECORDS`."""
ONE_JOB_RECORDS: Final = 3
"""So many records come together if only one job is under way. Then there is nothing to wait for."""
EMPTY_SEC: Final = 5.0
"""How long Quix keeps a checkpoint that holds nothing."""
SHORT_CHANGELOG_RECORDS: Final = 10_000
"""Quix reads so many in a moment; a connection to copy them first would only delay the start."""
BROKER_AWAY_SEC_MAX: Final = 30.0
POLL_INTERVAL_MS_MAX: Final = 60_000
"""Between two polls a step may wait for control data, and then a commit for Kafka."""


class EngineConfig(msgspec.Struct, frozen=True):
    """How one instance of one application runs.

    ``connection`` holds librdkafka's connection settings (servers, login). ``state_dir`` must not be shared with
    another instance (``<run_dir>/state/<application>/<instance>``). The engine commits as soon as no record waits, and
    under load after ``interval_ms``. A transaction that takes longer than ``transaction_timeout_ms`` is done again.
    """

    application: Application
    instance: str
    connection: Mapping[str, str]
    state_dir: Path
    tenant: str = DEFAULT_TENANT
    interval_ms: int = 50
    session_timeout_ms: int = SESSION_TIMEOUT_MS
    transaction_timeout_ms: int = TRANSACTION_TIMEOUT_MS
    standby: bool = True
    """Whether it keeps a copy of the state of all partitions."""

    @property
    def group(self) -> str:
        """The consumer group; the access rules and the name of the changelog are made from it."""
        return physical(self.tenant, self.application.name)

    @property
    def member(self) -> str:
        """The transactional id and the static member id; an instance always has the same."""
        return f"{self.group}.{self.instance}"


class _Producer(QuixProducer):
    """Keeps all that Quix writes until it commits, and then writes it as one transaction.

    So no transaction is open while a step works or waits, and the records take one request for each partition.
    """

    def __init__(self, app: StepApplication, config: EngineConfig) -> None:
        super().__init__(app.config.broker_address, transactional=True)
        self._app = app
        self.held: list[tuple[str, Out]] = []
        self._changes: list[dict[str, Any]] = []
        self._positions: list[TopicPartition] = []
        self.transactor = Transactor(
            config.connection,
            config.member,
            timeout_ms=config.transaction_timeout_ms,
            options={
                "linger.ms": 100,  # a flush sends at once
                "message.max.bytes": LETTER_BYTES_MAX,
                "queue.buffering.max.messages": 0,  # a whole transaction, which is in memory anyway
            },
        )

    def begin_transaction(self) -> None:
        self._app.turn_began()
        self.abort_transaction()

    def abort_transaction(self, timeout: float | None = None) -> None:
        self.held, self._changes, self._positions = [], [], []

    def produce(self, **change: Any) -> None:  # type: ignore[override]  # Quix names every argument
        """Keep a record of the changelog."""
        self._changes.append(change)

    def poll(self, timeout: float = 0) -> None:
        self.transactor.poll()

    def flush(self, timeout: float | None = None) -> int:
        return 0

    def send_offsets_to_transaction(self, positions: Any, group_metadata: Any, timeout: float | None = None) -> None:
        self._positions = positions

    def commit_transaction(self, timeout: float | None = None) -> None:
        """Raises as `Transactor.commit`, and so never an error of Kafka's, after which Quix would try again."""
        self.transactor.transact(self._write)
        self._app.commit_count += 1
        self._app.committed_at_ms = wall_clock.now_ms()

    def _write(self, producer: Producer) -> None:
        self._write_records(producer)
        # This fails if a record was not delivered, or if the partitions belong to another member by now.
        self.transactor.add_offsets(self._positions, self._app.membership)

    def _write_records(self, producer: Producer) -> None:
        for change in self._changes:
            record = {name: change[name] for name in ("topic", "partition", "key", "value", "headers")}
            producer.produce(**record, on_delivery=partial(_if_delivered, change["on_delivery"]))
        for topic, out in self.held:
            produce_out(producer, topic, out)
        self.transactor.flush()


def _if_delivered(tell: Callable[[None, Message], None], error: KafkaError | None, message: Message) -> None:
    """Tell Quix the offset of a change. An error it would keep, and raise in the next transaction."""
    if error is None:
        tell(None, message)


def gathering_sec(records: int, interval_sec: float) -> float:
    """How long to gather after a commit of so many records.

    A transaction costs Kafka milliseconds, however small it is. So a busy engine makes few, and a quiet one waits for
    nothing.
    """
    return min(max(records - ONE_JOB_RECORDS, 0) * GATHER_SEC, interval_sec)


def _split(connection: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """The settings that Quix accepts as a connection, and the other ones of librdkafka, which it takes separately."""
    known = {name.replace("_", ".") for name in ConnectionConfig.model_fields}
    login = {name: value for name, value in connection.items() if name in known}
    return login, {name: value for name, value in connection.items() if name not in known}


class StepApplication(QuixApplication):
    """Quix's application with our settings."""

    def __init__(self, config: EngineConfig, report: Callable[[KafkaError], None]) -> None:
        self.membership: Any = None
        """Who this member was when it got its partitions. Kafka refuses its commits once the group has moved on."""
        self.standby: Standby
        self._engine_config = config
        self._user = config.application.name
        self._copied_partitions: set[int] = set()
        self.commit_count = self.committed_at_ms = 0
        self.asked_to_stop = False
        self._assigned_once = False
        self._turn_began_at = 0.0
        self._begun_at: dict[tuple[str, int], int] = {}
        self._expiring = {
            physical(config.tenant, name)
            for name in config.application.inputs
            if spec_of(name).retention_ms != FOR_EVER
        }
        login, more = _split(config.connection)
        super().__init__(
            broker_address=ConnectionConfig.from_librdkafka_dict(login),
            consumer_group=config.group,
            auto_offset_reset="earliest",
            commit_interval=EMPTY_SEC,  # `commit_if_due` commits what holds something
            consumer_extra_config={
                **more,
                "client.id": config.member,
                "group.instance.id": config.member,
                "session.timeout.ms": config.session_timeout_ms,
                "heartbeat.interval.ms": min(config.session_timeout_ms, SESSION_TIMEOUT_MS) // 3,
                "max.poll.interval.ms": max(POLL_INTERVAL_MS_MAX, config.session_timeout_ms),
                "isolation.level": "read_committed",
            },
            producer_extra_config=more,  # Quix reads the settings of topics with them
            state_dir=config.state_dir,
            loglevel=None,
            on_processing_error=lambda *_: False,  # Quix would log a traceback for each try of a held record
            auto_create_topics=False,
            auto_recover_from_source_offset_out_of_range=False,
            processing_guarantee="exactly-once",
            broker_availability_timeout=BROKER_AWAY_SEC_MAX,
        )
        self._producer._producer = self._step_producer = _Producer(self, config)
        self._commit_once = self._processing_context.commit_checkpoint
        self._processing_context.commit_checkpoint = self._commit  # type: ignore[method-assign]  # see there
        self._consumer._user_error_cb = report
        self._poll_row = self._consumer.poll_row
        self._consumer.poll_row = self._next_row  # type: ignore[method-assign]  # Quix has one limit for both cases
        asking = {"client.id": f"{config.member}.asking", "isolation.level": "read_uncommitted"}
        self._asking = Consumer({**config.connection, "group.id": config.group, **asking}, logger=LOGGER)
        self._ends_known = self._consumer.get_watermark_offsets
        self._consumer.get_watermark_offsets = self._ends  # type: ignore[method-assign]  # see there
        self._commit_sec = config.interval_ms / 1000
        self._open_since = self._rest_until = 0.0
        self._drained = False
        self._open_rows: list[Any] = []
        self._again: deque[Any] = deque()
        """Records of a transaction that failed, and those that were read after them."""
        inputs = [physical(config.tenant, name) for name in config.application.inputs]
        self.holding = Holding(self._consumer, inputs, self._again)
        self._failing_since = 0.0

    def begin_unaligned(self, tick: Callable[[], None]) -> None:
        """Call this once the frame is built. Inputs are not merged by time; ``tick`` runs in every turn of the loop."""
        self._dataframe_registry._requires_time_alignment = False
        self._dataframe_registry.register_periodic_task(tick)

    def prepare_state(self, stopped: Callable[[], bool]) -> None:
        """Bring the state files up to date before `run` takes partitions from others, unless ``stopped`` says so."""
        config = self._engine_config
        (changelog,) = self._topic_manager.changelog_topics_list
        (store,) = (each for named in self._state_manager.stores.values() for each in named.values())
        assert isinstance(store, RocksDBStore)
        reading = {**config.connection, "group.id": config.group, "client.id": f"{config.member}.standby"}
        self.standby = Standby(store, changelog.name, reading)
        drop_outdated(config.state_dir)
        if config.standby:
            self._copied_partitions = set(range(partition_count(self._asking, changelog.name, self._user)))
        ends = {at: span_of(self._asking, changelog.name, at, self._user)[1] for at in self._copied_partitions}
        self.standby.catch_up([at for at, end in ends.items() if end > SHORT_CHANGELOG_RECORDS], stopped)

    def _next_row(self, timeout: float | None = None, buffered: bool = False) -> Any:
        """The next record; waits for one only while there is nothing to commit."""
        patience_sec = max(self._rest_until - time.monotonic(), 0.0) if self._open_since else IDLE_SEC
        # Only this call learns of a rebalance, so it is made while records are done again, too.
        if not self._again or not self._open_rows:
            read = self._poll_row(0.0 if self._again else patience_sec, buffered)
            if read is not None:
                self.holding.add(read)
        self._drained = not self._again
        if self._drained:
            return None
        self._open_rows.append(self._again.popleft())
        return self._open_rows[-1]

    def _process_message(self, dataframe_composed: Any) -> None:
        self.holding.look()
        try:
            super()._process_message(dataframe_composed)  # type: ignore[no-untyped-call]
        except KeysUnavailable as error:
            self.holding.hold(self._open_rows.pop(), str(error))

    def _commit(self, force: bool = False, revoking: bool = False) -> None:
        """Commit if it is due. If nothing was written, forget the work and do its records again."""
        context = self._processing_context
        if not force and not context.checkpoint.expired():
            return
        self.turn_began()
        try:
            self._commit_once(force=True)
            self._failing_since = 0.0
        except NothingWritten as error:
            self._failing_since = self._failing_since or time.monotonic()
            if self.failing_sec > ABORTING_SEC_MAX:
                raise
            log.warning("%d records are processed again: %s", len(self._open_rows), error)
            self._again.extendleft(reversed(self._open_rows))
            context.init_checkpoint()  # type: ignore[no-untyped-call]
            time.sleep(AGAIN_SEC)
        self._open_rows = []

    def _ends(self, partition: TopicPartition, timeout: float | None = None, cached: bool = False) -> tuple[int, int]:
        """Ask for the ends of a partition on a connection of its own.

        A connection answers in order: the one that reads would answer only after its idle fetch, for each partition
        again. The end includes open transactions. The last owner's may be committed and only lack its marker here,
        and a recovery that stopped before it would lose state.
        """
        if cached:
            return self._ends_known(partition, cached=True)
        self.turn_began()
        return span_of(self._asking, partition.topic, partition.partition, self._user)

    def close(self) -> None:
        """Close what `run` leaves open."""
        self.standby.release()
        self._asking.close()
        self._step_producer.transactor.close()

    def commit_if_due(self, context: ProcessingContext) -> None:
        """Commit the open work if no record waits, or if it is open for ``interval_ms``. Call it in every turn."""
        if context.checkpoint.empty():
            self._open_since = 0.0
            return
        self._open_since = self._open_since or time.monotonic()
        if self._drained or time.monotonic() - self._open_since >= self._commit_sec:
            records = len(self._open_rows)
            context.commit_checkpoint(force=True)
            self._open_since = 0.0
            self._rest_until = time.monotonic() + gathering_sec(records, self._commit_sec)

    def produce(self, topic: str, out: Out) -> None:
        """Add an output to the open transaction.

        This needs no delivery report: if a record cannot be delivered, the transaction cannot be committed.
        """
        self._step_producer.held.append((topic, out))

    @property
    def settled(self) -> bool:
        """Whether this instance has its partitions (perhaps none) and their state is recovered."""
        return self._assigned_once and not self._state_manager.recovery_required

    @property
    def failing_sec(self) -> float:
        """For how long no transaction has succeeded; 0 if the last one did."""
        return time.monotonic() - since if (since := self._failing_since) else 0.0

    def turn_began(self) -> None:
        """Note that the loop moves on."""
        self._turn_began_at = time.monotonic()

    @property
    def turn_sec(self) -> float:
        """For how long the current turn of the loop has lasted; 0 while state is recovered, which may take long."""
        if self._assigned_once and self._state_manager.recovery_required:
            self._turn_began_at = time.monotonic()
        return time.monotonic() - self._turn_began_at if self._turn_began_at else 0.0

    def lags(self, topics: Mapping[str, str]) -> dict[tuple[str, int], int]:
        """Number of unread records in each assigned input partition, as the broker last said."""
        found: dict[tuple[str, int], int] = {}
        assigned = [at for at in self._consumer.assignment() if at.topic in topics]
        for at in self._consumer.position(assigned) if assigned else ():
            _, end = self._consumer.get_watermark_offsets(at, cached=True)
            begun = self._begun_at.get((at.topic, at.partition), 0)
            found[at.topic, at.partition] = max(0, end - max(at.offset, begun))
        return found

    def stop(self, fail: bool = False) -> None:
        self.asked_to_stop = self.asked_to_stop or not fail
        super().stop(fail)

    def _setup_signal_handlers(self) -> None:
        if threading.current_thread() is threading.main_thread():
            super()._setup_signal_handlers()  # type: ignore[no-untyped-call]

    def _on_assign(self, consumer: Any, topic_partitions: list[TopicPartition]) -> None:
        self.membership = consumer.consumer_group_metadata()
        self.standby.release()
        drop_outdated(self._engine_config.state_dir)
        super()._on_assign(consumer, topic_partitions)
        self.standby.follow(self._copied_partitions - {at.partition for at in topic_partitions})
        self._assigned_once = True

    def _on_revoke(self, consumer: Any, topic_partitions: list[TopicPartition]) -> None:
        super()._on_revoke(consumer, topic_partitions)
        self._drop_work()

    def _on_lost(self, consumer: Any, topic_partitions: list[TopicPartition]) -> None:
        """The group has not heard this member for too long. Others may have done the work that is open here."""
        log.warning("this process lost its partitions; it joins its group again")
        self._drop_work()
        super()._on_lost(consumer, topic_partitions)

    def _drop_work(self) -> None:
        """Forget all that is not committed. A rebalance takes all partitions; their next owner reads it again."""
        self._processing_context.init_checkpoint()  # type: ignore[no-untyped-call]
        self._open_rows, self._failing_since = [], 0.0
        self._again.clear()
        self.holding.drop()

    def _assign_partitions(self, topic_partitions: list[TopicPartition]) -> None:
        inputs = [at for at in topic_partitions if at.topic in self._topic_manager.non_changelog_topics]
        moved = []
        for at in self._consumer.committed(inputs, timeout=30):
            self._begun_at[at.topic, at.partition] = max(0, at.offset)
            if at.topic not in self._expiring:
                continue
            low, _ = self._consumer.get_watermark_offsets(TopicPartition(at.topic, at.partition), timeout=30)
            if 0 <= at.offset < low:
                log.warning(
                    "%s/%d: records %d to %d expired before they were read", at.topic, at.partition, at.offset, low - 1
                )
                moved.append(TopicPartition(at.topic, at.partition, low))
        if moved:
            self._consumer.commit(offsets=moved, asynchronous=False)
        super()._assign_partitions(topic_partitions)
