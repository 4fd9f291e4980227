"""Adapt Quix's application and producer: when to commit, how to retry a failed transaction, and how to rebalance.

`sluicegate.streams.engines.quix` explains the design. Only this module and `state_files` use private parts of Quix
Streams. These parts may change with any release, so the version of Quix is pinned, and
`tests/streams/test_engine_private.py` fails with the text below when one of them is missing:

- `quixstreams.app.Application._producer`: replaced by one that outlives the failure of a broker
- `quixstreams.internal_producer.InternalProducer._producer`: where the replacement goes
- `quixstreams.app.Application._processing_context`: `_commit` wraps its commit, to retry failed work
- `quixstreams.app.Application._consumer`: reads offsets and how far the inputs are behind; `_next_row` and
  `_fetch_watermarks` replace two of its methods
- `quixstreams.kafka.consumer.BaseConsumer._user_error_cb`: without it a refused login is retried forever
- `quixstreams.app.Application._dataframe_registry`: needed to reach the next item
- `quixstreams.dataframe.registry.DataFrameRegistry._requires_time_alignment`: if it stays on, a writer that hangs in
  an open transaction on one input stops all inputs
- `quixstreams.app.Application._state_manager`: says when the state is recovered, and so when the process is ready
- `quixstreams.app.Application._topic_manager`: distinguishes inputs from changelogs
- `quixstreams.app.Application._setup_signal_handlers`: lets the engine run in a thread that is not the main one
- `quixstreams.app.Application._on_assign`: tells when the first partitions were assigned
- `quixstreams.app.Application._on_lost`: drops the open work; Quix would commit it after others have done it
- `quixstreams.app.Application._process_message`: holds a record whose key is unavailable, without storing its offset
- `quixstreams.app.Application._on_revoke`: drops the records that were queued for a retry
- `quixstreams.app.Application._assign_partitions`: chooses where reading starts, and moves past expired records, for
  which Quix would delete the partition's state
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from quixstreams import Application as QuixApplication
from quixstreams.kafka import ConnectionConfig
from quixstreams.kafka import Producer as QuixProducer
from quixstreams.models import TopicAdmin, TopicConfig, TopicManager
from quixstreams.processing import ProcessingContext
from quixstreams.state.metadata import CHANGELOG_PROCESSED_OFFSETS_MESSAGE_HEADER
from quixstreams.state.rocksdb import RocksDBOptions, RocksDBStore

from sluicegate.schemas.errors import KeysUnavailable
from sluicegate.schemas.versions import MEMBER_ID_SUFFIX
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import (
    ABORTING_SEC_MAX,
    DEFER_SEC_MAX,
    SESSION_TIMEOUT_MS,
    TRANSACTION_TIMEOUT_MS,
    OutputRecord,
)
from sluicegate.streams.contract.topics import (
    DEAD_LETTER_BYTES_MAX,
    DEFAULT_TENANT,
    FOREVER,
    GRANTS_PREFIX,
    Application,
    get_topic_spec,
    to_kafka_name,
)
from sluicegate.streams.engines.held_partitions import HeldPartitions
from sluicegate.streams.engines.late_timers import LateTimers
from sluicegate.streams.engines.positions import COMMITTED_BY_STEP, InputPositions, choose_first_offset
from sluicegate.streams.engines.row_queue import RowQueue
from sluicegate.streams.engines.standby import Standby, drop_outdated_state
from sluicegate.streams.engines.state_files import rebuild_damaged_partitions
from sluicegate.streams.kafka.client import RETRY_SEC, NotPermitted, count_partitions, fetch_watermarks
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.kafka.messages import produce_output
from sluicegate.streams.kafka.transact import NothingWritten, Transactor

log = logging.getLogger(__name__)

IDLE_SEC: Final = 0.5
"""How long an engine without open work waits for a record before it checks for a stop request."""
POSTPONED_SEC: Final = 0.02
"""How long it waits instead while a step has postponed records."""
LINGER_SEC_PER_RECORD: Final = 0.015
"""How long the next transaction stays open for each urgent input of the previous transaction, except for the first.

An input is *urgent* if somebody waits for one of its outputs.
"""
CHECKPOINT_SEC_MAX: Final = 5.0
"""How long Quix keeps a checkpoint. So offsets of inputs that led to no output are committed within this time."""
DEFERRED_RECORDS_MAX: Final = 1_000
"""A transaction without urgent inputs is committed early when it has this many inputs, which are all kept in memory."""
READ_AHEAD_RECORDS_MAX: Final = 2_000
"""How many records the engine reads between two turns of its partitions."""
PREFETCH_KBYTES_MAX: Final = 8_192
"""How much Kafka's client fetches in advance. It is little, because pausing an input discards what was fetched."""
UNBATCHED_SEC: Final = 600.0
"""How long grants are sent one by one after their topic refused them as too large. Kafka limits a batch as a whole."""
BROKER_OUTAGE_SEC_MAX: Final = 30.0
POLL_INTERVAL_MS_MAX: Final = 60_000
"""Between two polls a step may wait for control data, and then a commit for Kafka."""
STATE_BUFFER_BYTES: Final = 96 * 2**20
"""The total size of the write buffers of all partitions. Twice as much is in use while full buffers are written."""
STATE_CACHE_BYTES: Final = 64 * 2**20
"""How many bytes of the state files a process caches. The operating system caches the rest, and can take that back."""
COMPRESSION: Final[dict[str, Any]] = {"compression.type": "gzip", "compression.level": 1}
"""Every Kafka client can read gzip. Faust and some stock clients need a further library for lz4 or zstd.

We measured that a batch of 40 decisions shrinks to a quarter. A batch of two shrinks only by a third, and takes up to
0.6 ms more of CPU time in the producer and the broker together. So this pays under load, but not on a laptop.
"""
_ErrorCallback = Callable[[KafkaError], None]


class EngineConfig(msgspec.Struct, frozen=True):
    """How one instance of one application runs.

    ``connection`` holds librdkafka's connection settings (servers, login). ``state_dir`` must not be shared with
    another instance (``<run_dir>/state/<application>/<instance>``). The engine commits as soon as no input waits, and
    under load after ``interval_ms``; see also `OutputRecord.can_defer`. A transaction that takes longer than
    ``transaction_timeout_ms`` is retried.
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
    partitions: int = 3
    """How many partitions each input has. Their stores share `STATE_BUFFER_BYTES`."""
    compresses: bool = False
    """Whether the step's records are compressed; see `COMPRESSION`."""

    @property
    def group(self) -> str:
        """The consumer group; the access rules and the name of the changelog are made from it."""
        return to_kafka_name(self.tenant, self.application.name)

    @property
    def member(self) -> str:
        """The transactional id and the static member id; an instance always has the same."""
        return f"{self.group}.{self.instance}"


class _Producer(QuixProducer):
    """Buffers everything that Quix writes until it commits, and then writes it as one transaction.

    So no transaction is open while a step works or waits, and the records take one request for each partition.
    """

    def __init__(self, app: StepApplication, config: EngineConfig) -> None:
        super().__init__(app.config.broker_address, transactional=True)
        self._app = app
        self.outputs: list[tuple[str, OutputRecord]] = []
        self.urgent_count = 0
        """How many inputs of the open transaction have an output that somebody waits for."""
        self.due_at = math.inf
        """When the open transaction must be committed, by `time.monotonic`."""
        self._changes: list[dict[str, Any]] = []
        self._positions: list[TopicPartition] = []
        self.unchanged_positions: list[TopicPartition] = []
        """What a transaction commits if it has read no input. Without any offset, Kafka would accept it from a process
        that has lost its partitions."""
        self.too_small_topics: set[str] = set()
        """The topics of pools that have refused records of the last transaction for their size."""
        self._unbatched_until: dict[str, float] = {}
        self.transactor = Transactor(
            config.connection,
            config.member,
            timeout_ms=config.transaction_timeout_ms,
            options={
                "linger.ms": 100,  # a flush sends at once
                "message.max.bytes": DEAD_LETTER_BYTES_MAX,
                "queue.buffering.max.messages": 0,  # a whole transaction, which is in memory anyway
                **(COMPRESSION if config.compresses else {}),
            },
        )

    def begin_transaction(self) -> None:
        self._app.mark_progress()
        self.abort_transaction()

    def abort_transaction(self, timeout: float | None = None) -> None:
        self.outputs, self._changes, self._positions = [], [], []
        self.urgent_count, self.due_at, self.unchanged_positions = 0, math.inf, []

    def produce(self, **change: Any) -> None:  # type: ignore[override]  # Quix names every argument
        """Buffer a changelog record."""
        change["headers"].pop(CHANGELOG_PROCESSED_OFFSETS_MESSAGE_HEADER, None)  # see *Lost offsets* in `quix.py`
        self._changes.append(change)

    def poll(self, timeout: float = 0) -> None:
        self.transactor.poll()

    def flush(self, timeout: float | None = None) -> int:
        return 0

    def send_offsets_to_transaction(self, positions: Any, group_metadata: Any, timeout: float | None = None) -> None:
        self._positions = [TopicPartition(tp.topic, tp.partition, tp.offset, COMMITTED_BY_STEP) for tp in positions]

    def commit_transaction(self, timeout: float | None = None) -> None:
        """Raises as `Transactor.commit`. It never raises a KafkaException, because Quix would retry the commit."""
        self.too_small_topics = set()
        self.transactor.transact(self._write)
        self._app.commit_count += 1
        self._app.committed_at_ms = wall_clock.now_ms()

    def _write(self, producer: Producer) -> None:
        self._write_records(producer)
        # This fails if a record was not delivered, or if the partitions belong to another member by now.
        self.transactor.add_offsets(self._positions or self.unchanged_positions, self._app.group_metadata)

    def _write_records(self, producer: Producer) -> None:
        for change in self._changes:
            record = {name: change[name] for name in ("topic", "partition", "key", "value", "headers")}
            producer.produce(**record, on_delivery=partial(_report_if_delivered, change["on_delivery"]))
        for topic, output in self.outputs:
            if GRANTS_PREFIX not in topic:
                produce_output(producer, topic, output)
                continue
            produce_output(producer, topic, output, on_delivery=self._note_size_refusal)
            if self._unbatched_until.get(topic, 0.0) > time.monotonic():
                self.transactor.flush()
        self.transactor.flush()

    def _note_size_refusal(self, error: KafkaError | None, message: Message) -> None:
        if error is not None and error.code() == KafkaError.MSG_SIZE_TOO_LARGE:
            self._unbatched_until[message.topic() or ""] = time.monotonic() + UNBATCHED_SEC
            self.too_small_topics.add(message.topic() or "")


def _report_if_delivered(callback: Callable[[None, Message], None], error: KafkaError | None, message: Message) -> None:
    """Pass a successful delivery report to Quix. Errors are withheld: it would raise them in the next transaction."""
    if error is None:
        callback(None, message)


def compute_linger_sec(records: int, interval_sec: float) -> float:
    """Return how long to collect records for the next transaction, after a commit with ``records`` urgent inputs.

    A transaction costs Kafka milliseconds, however small it is. So a busy engine batches records, and a quiet engine
    commits at once.
    """
    return min(max(records - 1, 0) * LINGER_SEC_PER_RECORD, interval_sec)


def _split_connection(connection: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """Split librdkafka settings into those that Quix's `ConnectionConfig` accepts, and the rest."""
    quix_keys = {name.replace("_", ".") for name in ConnectionConfig.model_fields}
    login = {name: value for name, value in connection.items() if name in quix_keys}
    return login, {name: value for name, value in connection.items() if name not in quix_keys}


class _TopicAdmin(TopicAdmin):
    """Asks Kafka about all inputs at once. Quix asks for each, and lists all topics each time."""

    def __init__(self, config: EngineConfig) -> None:
        login, extra_config = _split_connection(config.connection)
        super().__init__(ConnectionConfig.from_librdkafka_dict(login), extra_config=extra_config)
        self._inputs = [to_kafka_name(config.tenant, name) for name in config.application.inputs]
        self._found: dict[str, TopicConfig | None] = {}

    def inspect_topics(self, topic_names: list[str], timeout: float = 30) -> dict[str, TopicConfig | None]:
        if missing := [name for name in dict.fromkeys((*topic_names, *self._inputs)) if name not in self._found]:
            self._found |= super().inspect_topics(missing, timeout)
        return {name: self._found[name] for name in topic_names}


def _build_rocksdb_options(partitions: int) -> RocksDBOptions:
    """Limit the memory of the state stores. With the defaults they fill gigabytes as the state grows."""
    return RocksDBOptions(
        write_buffer_size=STATE_BUFFER_BYTES // partitions,
        max_write_buffer_number=2,
        block_cache_size=STATE_CACHE_BYTES,
        on_corrupted_recreate=False,  # `rebuild_damaged_partitions` sets them aside
    )


def _build_consumer_options(config: EngineConfig) -> dict[str, Any]:
    return {
        "client.id": config.member,
        "group.instance.id": f"{config.member}{MEMBER_ID_SUFFIX}",
        "session.timeout.ms": config.session_timeout_ms,
        "heartbeat.interval.ms": min(config.session_timeout_ms, SESSION_TIMEOUT_MS) // 3,
        "max.poll.interval.ms": max(POLL_INTERVAL_MS_MAX, config.session_timeout_ms),
        "isolation.level": "read_committed",
        "queued.max.messages.kbytes": PREFETCH_KBYTES_MAX,
        "fetch.queue.backoff.ms": 10,  # by default it pauses for a second whenever it is ahead of us
    }


class StepApplication(QuixApplication):
    """Quix's application, changed to commit promptly and to process the records of a failed transaction again."""

    def __init__(self, config: EngineConfig, report: _ErrorCallback, on_abort: Callable[[set[str]], bool]) -> None:
        self._on_abort = on_abort
        self.group_metadata: Any = None
        """The group metadata at the last assignment. Kafka refuses commits with it after a later rebalance."""
        self.standby: Standby
        self._engine_config = config
        self._user = config.application.name
        self._store: RocksDBStore
        self._standby_partitions: set[int] = set()
        self.commit_count = self.committed_at_ms = 0
        self.asked_to_stop = False
        self._assigned_once = False
        self.partitions: set[int] = set()
        self.postponing: set[int] = set()
        """Those of the assigned ``partitions`` whose state may have postponed records."""
        self._iteration_began_at = 0.0
        self._expiring_topics = {
            to_kafka_name(config.tenant, name)
            for name in config.application.inputs
            if get_topic_spec(name).retention_ms != FOREVER
        }
        login, extra_config = _split_connection(config.connection)
        super().__init__(
            broker_address=ConnectionConfig.from_librdkafka_dict(login),
            consumer_group=config.group,
            auto_offset_reset="earliest",
            commit_interval=CHECKPOINT_SEC_MAX,  # `commit_if_due` commits sooner
            consumer_extra_config=extra_config | _build_consumer_options(config),
            producer_extra_config=extra_config,
            topic_manager=TopicManager(_TopicAdmin(config), config.group, auto_create_topics=False),
            state_dir=config.state_dir,
            rocksdb_options=_build_rocksdb_options(config.partitions),
            loglevel=None,
            on_processing_error=lambda *_: False,  # Quix would log a traceback for each try of a held record
            auto_create_topics=False,
            auto_recover_from_source_offset_out_of_range=False,
            processing_guarantee="exactly-once",
            broker_availability_timeout=BROKER_OUTAGE_SEC_MAX,
        )
        self._producer._producer = self._step_producer = _Producer(self, config)
        self._commit_once = self._processing_context.commit_checkpoint
        self._processing_context.commit_checkpoint = self._commit  # type: ignore[method-assign]  # see there
        self._consumer._user_error_cb = report
        self._poll_row = self._consumer.poll_row
        self._consumer.poll_row = self._next_row  # type: ignore[method-assign]  # Quix has only one poll timeout
        metadata_config = {"client.id": f"{config.member}.asking", "isolation.level": "read_uncommitted"}
        self._metadata_consumer = Consumer(
            {**config.connection, "group.id": config.group, **metadata_config}, logger=LOGGER
        )
        self._quix_watermarks = self._consumer.get_watermark_offsets
        self._consumer.get_watermark_offsets = self._fetch_watermarks  # type: ignore[method-assign]  # see there
        self._commit_sec = config.interval_ms / 1000
        self._linger_until = 0.0
        self.is_drained = False
        self._open_rows: list[Any] = []
        """The inputs of the open transaction. They are kept so that they can be processed again if it fails."""
        self._row_queue = RowQueue(self._consumer)
        self._input_positions = InputPositions(self._consumer, self.get_state)
        self._unrestored: list[TopicPartition] = []
        """The committed offsets of the assigned inputs, until their positions have been read from the state."""
        self._offset_ranges: dict[tuple[str, int], tuple[int, int]] = {}
        """The last watermarks of each partition. Quix fetches those of all inputs at each assignment."""
        inputs = [to_kafka_name(config.tenant, name) for name in config.application.inputs]
        self.held_partitions = HeldPartitions(self._consumer, inputs, self._row_queue)
        self._late_timers = LateTimers(
            self._consumer, self._metadata_consumer, inputs, self._row_queue, self._input_positions.read_to
        )
        self._failing_since = 0.0

    def configure_loop(self, tick: Callable[[], None]) -> None:
        """Turn off merging inputs by time, and run ``tick`` in every iteration. Call after building the frame."""
        self._dataframe_registry._requires_time_alignment = False
        self._dataframe_registry.register_periodic_task(tick)

    def prepare_state(self, stopped: Callable[[], bool]) -> None:
        """Bring the state files up to date before `run` takes partitions from others, unless ``stopped`` says so."""
        config = self._engine_config
        (changelog,) = self._topic_manager.changelog_topics_list
        (store,) = (candidate for stores in self._state_manager.stores.values() for candidate in stores.values())
        assert isinstance(store, RocksDBStore)
        self._store = store
        rebuild_damaged_partitions(store)
        consumer_config = {**config.connection, "group.id": config.group, "client.id": f"{config.member}.standby"}
        self.standby = Standby(store, changelog.name, consumer_config)
        drop_outdated_state(config.state_dir)
        if config.standby:
            self._standby_partitions = set(range(count_partitions(self._metadata_consumer, changelog.name, self._user)))
        end_offsets = {
            partition: fetch_watermarks(self._metadata_consumer, changelog.name, partition, self._user)[1]
            for partition in self._standby_partitions
        }
        self.standby.catch_up([partition for partition, end in end_offsets.items() if end], stopped)

    def _next_row(self, timeout: float | None = None, buffered: bool = False) -> Any:
        """Return the next record to process, or None. Wait for a record only as long as no commit is due."""
        producer = self._step_producer
        wait_until = self._linger_until if producer.urgent_count else producer.due_at
        wait_sec = min(max(wait_until - time.monotonic(), 0.0), POSTPONED_SEC if self.postponing else IDLE_SEC)
        queue = self._row_queue
        # Only a poll notices a rebalance, so each transaction begins with one, even if the queue is full.
        if not self._open_rows or (queue.is_turn_over and not queue.is_full):
            self._read_ahead(0.0 if queue else wait_sec)
        while queue:
            row = queue.pop()
            if not self._late_timers.defer(row):
                self.is_drained = False
                self._open_rows.append(row)
                return row
        self.is_drained = True
        return None

    def _read_ahead(self, wait_sec: float) -> None:
        """Queue the records that have arrived. Wait up to ``wait_sec`` for the first one."""
        for number in range(READ_AHEAD_RECORDS_MAX):
            row = self._poll_row(0.0 if number else wait_sec)
            self._restore_positions()
            if row is None:
                return
            if self._input_positions.admit(row):
                self.held_partitions.add(row)
            if self._row_queue.is_full:
                return

    def get_state(self, partition: int) -> Any:
        """Return a partition's state in the open transaction."""
        return self._processing_context.checkpoint.get_store_transaction(self._store.stream_id or "", partition)

    def _restore_positions(self) -> None:
        """Read the positions from the recovered state. The next commit corrects the group's offsets if they differ."""
        if not self._unrestored or self._state_manager.recovery_required:
            return
        corrected = set()
        for tp in self._unrestored:
            has_state = self._store.partitions[tp.partition].get_changelog_offset() is not None
            offset_range = self._offset_ranges[tp.topic, tp.partition]
            position = self._input_positions.restore(tp, offset_range, has_state=has_state)
            if position and position != tp.offset:
                log.warning("%s/%d continues at offset %d instead of its group's", tp.topic, tp.partition, position)
                self._processing_context.store_offset(tp.topic, tp.partition, position - 1)
                corrected.add(tp.partition)
        self.partitions = {tp.partition for tp in self._unrestored}
        self._unrestored, self.postponing = [], set(self.partitions)
        self._input_positions.store((), corrected)

    def _process_message(self, dataframe_composed: Any) -> None:
        self.held_partitions.retry_due()
        self._late_timers.release_due(self.held_partitions)
        try:
            super()._process_message(dataframe_composed)  # type: ignore[no-untyped-call]
        except KeysUnavailable as error:
            self.held_partitions.hold(self._open_rows.pop(), str(error))

    def _commit(self, force: bool = False, revoking: bool = False) -> None:
        """Commit if it is due. If nothing was written, discard the work and reprocess its records."""
        context = self._processing_context
        if not force and not context.checkpoint.expired():
            return
        self.mark_progress()
        positions = self._input_positions.store(self._open_rows)
        try:
            self._commit_once(force=True)
            self._input_positions.confirm(positions)
            self._failing_since = 0.0
        except (NothingWritten, NotPermitted) as error:
            may_avoid_topic = self._on_abort(self._step_producer.too_small_topics)
            if not may_avoid_topic and isinstance(error, NotPermitted):
                raise
            self._failing_since = self._failing_since or time.monotonic()
            if self.failing_sec > ABORTING_SEC_MAX:
                raise
            log.warning("%d records are processed again: %s", len(self._open_rows), error)
            self._row_queue.put_back(self._open_rows)
            self.postponing = set(self.partitions)
            context.init_checkpoint()  # type: ignore[no-untyped-call]
            time.sleep(RETRY_SEC)
        self._open_rows = []

    def _fetch_watermarks(
        self, partition: TopicPartition, timeout: float | None = None, cached: bool = False
    ) -> tuple[int, int]:
        """Fetch the low and high watermarks of a partition on a separate connection.

        Kafka answers the requests of a connection in order. On the connection that fetches records, each partition's
        answer would wait for another long poll.

        The high watermark includes open transactions. The previous owner's last transaction may be committed although
        its marker has not reached this partition yet. A recovery that stopped before that transaction would lose state.
        """
        if cached:
            return self._quix_watermarks(partition, cached=True)
        self.mark_progress()
        place = partition.topic, partition.partition
        self._offset_ranges[place] = fetch_watermarks(self._metadata_consumer, *place, self._user)
        return self._offset_ranges[place]

    def close(self) -> None:
        """Close what `run` leaves open."""
        self.standby.release()
        self._metadata_consumer.close()
        self._step_producer.transactor.close()

    def commit_if_due(self, context: ProcessingContext) -> None:
        """Commit the open transaction if there is a reason to. Call this in every iteration of the loop.

        The reasons are that somebody waits for an output and no more input is ready, that `DEFERRED_RECORDS_MAX` inputs
        are waiting, or that the transaction's time is up.
        """
        producer = self._step_producer
        is_awaited = producer.urgent_count and self.is_drained
        is_full = not producer.urgent_count and len(self._open_rows) >= DEFERRED_RECORDS_MAX
        if is_awaited or is_full or time.monotonic() >= producer.due_at:
            linger_sec = compute_linger_sec(producer.urgent_count, self._commit_sec)
            context.commit_checkpoint(force=True)
            self._linger_until = time.monotonic() + linger_sec

    def produce(self, outputs: Sequence[tuple[str, OutputRecord]]) -> None:
        """Add the outputs of one input to the open transaction, each with the Kafka name of its topic.

        This needs no delivery report: if a record cannot be delivered, the transaction cannot be committed.
        """
        if not outputs:
            return
        producer = self._step_producer
        is_urgent = not all(output.can_defer for _, output in outputs)
        producer.outputs += outputs
        producer.urgent_count += is_urgent
        producer.due_at = min(producer.due_at, time.monotonic() + (self._commit_sec if is_urgent else DEFER_SEC_MAX))

    def note_postponed(self, partition: int) -> None:
        """Note that the step has put a record into its state. Such records are large, so the commit follows soon."""
        self.postponing.add(partition)
        self._step_producer.due_at = min(self._step_producer.due_at, time.monotonic() + self._commit_sec)

    def note_resumed(self, topic: str, partition: int) -> None:
        """Note that the open transaction answers a postponed record of this input."""
        self.note_postponed(partition)
        self._step_producer.unchanged_positions = [self._input_positions.get_committed(topic, partition)]

    @property
    def is_recovered(self) -> bool:
        """Whether this instance has its partitions (perhaps none) and their state is recovered."""
        return self._assigned_once and not self._state_manager.recovery_required

    @property
    def failing_sec(self) -> float:
        """For how long no transaction has succeeded; 0 if the last one did."""
        return time.monotonic() - since if (since := self._failing_since) else 0.0

    def mark_progress(self) -> None:
        """Record that the loop is making progress, for the watchdog."""
        self._iteration_began_at = time.monotonic()

    @property
    def iteration_sec(self) -> float:
        """How long the current loop iteration has lasted; 0 during state recovery, which may take long."""
        if self._assigned_once and self._state_manager.recovery_required:
            self._iteration_began_at = time.monotonic()
        return time.monotonic() - self._iteration_began_at if self._iteration_began_at else 0.0

    def measure_lags(self, topics: Mapping[str, str]) -> dict[tuple[str, int], int]:
        """Return the number of unprocessed records in each assigned input partition, from cached watermarks."""
        lags: dict[tuple[str, int], int] = {}
        queued = self._row_queue.count_rows()
        assigned = [tp for tp in self._consumer.assignment() if tp.topic in topics]
        for tp in self._consumer.position(assigned) if assigned else ():
            _, end = self._consumer.get_watermark_offsets(tp, cached=True)
            place = tp.topic, tp.partition
            read_to = max(tp.offset, self._input_positions.read_to.get(place, 0))
            lags[place] = max(0, end - read_to) + queued[place]
        return lags

    def stop(self, fail: bool = False) -> None:
        self.asked_to_stop = self.asked_to_stop or not fail
        super().stop(fail)

    def _setup_signal_handlers(self) -> None:
        if threading.current_thread() is threading.main_thread():
            super()._setup_signal_handlers()  # type: ignore[no-untyped-call]

    def _on_assign(self, consumer: Any, topic_partitions: list[TopicPartition]) -> None:
        self.group_metadata = consumer.consumer_group_metadata()
        self.standby.release()
        drop_outdated_state(self._engine_config.state_dir)
        super()._on_assign(consumer, topic_partitions)
        self.standby.follow(self._standby_partitions - {tp.partition for tp in topic_partitions})
        self._assigned_once = True

    def _on_revoke(self, consumer: Any, topic_partitions: list[TopicPartition]) -> None:
        super()._on_revoke(consumer, topic_partitions)
        self._drop_work()

    def _on_lost(self, consumer: Any, topic_partitions: list[TopicPartition]) -> None:
        """Drop the open work after the session timed out: other members may already have done it."""
        log.warning("this process lost its partitions; it joins its group again")
        self._drop_work()
        super()._on_lost(consumer, topic_partitions)

    def _drop_work(self) -> None:
        """Forget all that is not committed. A rebalance takes all partitions; their next owner reads it again."""
        self._processing_context.init_checkpoint()  # type: ignore[no-untyped-call]
        self._open_rows, self._failing_since = [], 0.0
        self._unrestored, self.partitions, self.postponing = [], set(), set()
        self._row_queue.clear()
        self.held_partitions.reset()
        self._late_timers.reset()

    def _assign_partitions(self, topic_partitions: list[TopicPartition]) -> None:
        inputs = [tp for tp in topic_partitions if tp.topic in self._topic_manager.non_changelog_topics]
        moved = []
        self._unrestored = self._consumer.committed(inputs, timeout=30)
        first_offsets = {(tp.topic, tp.partition): choose_first_offset(tp) for tp in self._unrestored}
        for tp in inputs:
            tp.offset = first_offsets[tp.topic, tp.partition]
        for tp in self._unrestored:
            if tp.topic not in self._expiring_topics:
                continue
            low, _ = self._consumer.get_watermark_offsets(TopicPartition(tp.topic, tp.partition), timeout=30)
            if 0 <= tp.offset < low:
                log.warning(
                    "%s/%d: records %d to %d expired before they were read", tp.topic, tp.partition, tp.offset, low - 1
                )
                moved.append(TopicPartition(tp.topic, tp.partition, low))
        if moved:
            self._consumer.commit(offsets=moved, asynchronous=False)
        super()._assign_partitions(topic_partitions)
