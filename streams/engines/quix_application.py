"""Quix's application and producer with our settings: the only module that uses private parts of Quix Streams.

`sluicegate.streams.engines.quix` explains the design. These parts may change with any release of Quix, so its version
is pinned, and `tests/core/test_engine_private.py` fails with the text below when one of them is missing:

- `quixstreams.app.Application._producer`: replaced, so that a commit without a clear answer ends the process
- `quixstreams.internal_producer.InternalProducer._producer`: where the replacement goes
- `quixstreams.kafka.producer.Producer._producer`: writes outputs as bytes, without Quix's serialisers
- `quixstreams.app.Application._consumer`: reads offsets and how far the inputs are behind; `_next_row` and `_ends` take
  the place of two of its methods
- `quixstreams.kafka.consumer.BaseConsumer._user_error_cb`: without it a refused login is tried for ever
- `quixstreams.app.Application._dataframe_registry`: leads to the next one
- `quixstreams.dataframe.registry.DataFrameRegistry._requires_time_alignment`: if it stays on, a writer that hangs in
  an open transaction on one input stops all inputs
- `quixstreams.app.Application._failed`: says that the application ends by an error, so that nothing is committed
- `quixstreams.app.Application._state_manager`: says when the state is recovered, and so when the process is ready
- `quixstreams.app.Application._topic_manager`: tells inputs from changelogs
- `quixstreams.app.Application._setup_signal_handlers`: lets the engine run in a thread that is not the main one
- `quixstreams.app.Application._on_assign`: tells when the first partitions were assigned
- `quixstreams.app.Application._on_lost`: ends the process; Quix would later commit work that others have done since
- `quixstreams.app.Application._assign_partitions`: moves past expired records; Quix would delete the partition's state
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from quixstreams import Application as QuixApplication
from quixstreams.kafka import ConnectionConfig
from quixstreams.kafka import Producer as QuixProducer
from quixstreams.processing import ProcessingContext

from sluicegate.schemas.errors import IndeterminateCommit, Unavailable
from sluicegate.streams.contract.engine import SESSION_TIMEOUT_MS, TRANSACTION_TIMEOUT_MS, Out
from sluicegate.streams.contract.topics import (
    DEFAULT_TENANT,
    FOR_EVER,
    LETTER_BYTES_MAX,
    Application,
    physical,
    spec_of,
)
from sluicegate.streams.kafka.connection import LOGGER, LossLog
from sluicegate.streams.kafka.messages import produce_out

log = logging.getLogger(__name__)

ANSWER_SEC_MAX: Final = 30.0
IDLE_SEC: Final = 0.2
"""How long an engine without open work waits for a record before it looks whether it was told to stop."""
GATHER_SEC: Final = 0.005
"""How long the next transaction stays open for each record of the last one, beyond `ONE_JOB_RECORDS`."""
ONE_JOB_RECORDS: Final = 3
"""So many records come together if only one job is under way. Then there is nothing to wait for."""
EMPTY_SEC: Final = 5.0
"""How long Quix keeps a checkpoint that holds nothing."""
BROKER_AWAY_SEC_MAX: Final = 30.0
POLL_INTERVAL_MS_MAX: Final = 30_000


class EngineConfig(msgspec.Struct, frozen=True):
    """How one instance of one application runs.

    ``connection`` holds librdkafka's connection settings (servers, login). ``state_dir`` must not be shared with
    another instance (``<run_dir>/state/<application>/<instance>``). The engine commits as soon as no record waits, and
    under load after ``interval_ms``. The result of a commit that takes longer than ``transaction_timeout_ms`` is
    unknown.
    """

    application: Application
    instance: str
    connection: Mapping[str, str]
    state_dir: Path
    tenant: str = DEFAULT_TENANT
    interval_ms: int = 50
    session_timeout_ms: int = SESSION_TIMEOUT_MS
    transaction_timeout_ms: int = TRANSACTION_TIMEOUT_MS

    @property
    def group(self) -> str:
        """The consumer group; the access rules and the name of the changelog are made from it."""
        return physical(self.tenant, self.application.name)

    @property
    def member(self) -> str:
        """The transactional id and the static member id; an instance always has the same."""
        return f"{self.group}.{self.instance}"


class _Producer(QuixProducer):
    """A transactional producer that is not used again after a commit without a clear answer."""

    def __init__(self, app: StepApplication, wait_sec: float) -> None:
        self._app = app
        self._wait_sec = wait_sec
        self._losses = LossLog(log)
        self._dead = False
        self.held: list[tuple[str, Out]] = []
        """Outputs of the open transaction. Sent together at its end, they take one request for each partition."""
        super().__init__(
            broker_address=app.config.broker_address,
            logger=self._losses,  # type: ignore[arg-type]  # librdkafka needs no more of a logger than its `log`
            extra_config=app.config.producer_extra_config,
            flush_timeout=app.config.flush_timeout,
            transactional=True,
            error_callback=app.report,
        )

    def begin_transaction(self) -> None:
        self._app.turn_began()
        begun = self.instantiated
        super().begin_transaction()
        if not begun:  # a connection that fails at the start, say to a wrong address, carried no commit
            self.poll(0)
            self._losses.lost = False

    def flush(self, timeout: float | None = None) -> int:
        if not self._dead:
            self._send_held()
        return super().flush(timeout)

    def _send_held(self) -> None:
        held, self.held = self.held, []
        for topic, out in held:
            produce_out(self._producer, topic, out)

    def send_offsets_to_transaction(self, positions: Any, group_metadata: Any, timeout: float | None = None) -> None:
        """Without a limit this waits for ever if the coordinator of the group is killed meanwhile."""
        try:
            super().send_offsets_to_transaction(positions, group_metadata, self._limited(timeout))
        except KafkaException as exc:
            raise self._ended("did not accept the offsets of a transaction", exc) from exc

    def _limited(self, timeout: float | None) -> float:
        return self._wait_sec if timeout is None else min(timeout, self._wait_sec)

    def commit_transaction(self, timeout: float | None = None) -> None:
        try:
            self._send_held()  # Quix has flushed by now, but no output may depend on that
            super().commit_transaction(self._limited(timeout))
        except KafkaException as exc:
            raise self._ended("did not confirm a commit", exc) from exc
        except BaseException:
            self._dead = True
            raise
        self._end_if_lost()
        self._app.commit_count += 1
        self._app.committed_at_ms = time.time_ns() // 1_000_000

    def _ended(self, what: str, error: KafkaException) -> IndeterminateCommit:
        """Use this producer no more. The error is none of Kafka's, because Quix would try again after those."""
        self._dead = True
        return IndeterminateCommit(f"Kafka {what} ({error.args[0].str()}); the process must restart")

    def condemn(self) -> None:
        """Commit nothing more with this producer."""
        self._dead = True

    def _end_if_lost(self) -> None:
        self.poll(0)
        if self._losses.lost:
            self._dead = True
            raise IndeterminateCommit(
                "a connection to Kafka was lost; everything committed is safe, and the process must restart"
            )

    def poll(self, timeout: float = 0) -> Any:
        """Run callbacks. Raises a fatal error, but not again for a producer that is already dead."""
        return 0 if self._dead else super().poll(timeout)

    def abort_transaction(self, timeout: float | None = None) -> None:
        """Do nothing for a dead producer. If the application ends by an error, only that error is raised."""
        self.held.clear()
        if self._dead:
            return
        try:
            super().abort_transaction(self._limited(timeout))
        except KafkaException as exc:
            ended = self._ended("did not abort a transaction", exc)
            if not self._app.failed:
                raise ended from exc
            log.warning("the open transaction was not aborted (%s); the next process aborts it", exc.args[0].str())
            return
        if not self._app.failed:
            self._end_if_lost()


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
        self.report = report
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
                "heartbeat.interval.ms": config.session_timeout_ms // 3,
                "max.poll.interval.ms": max(POLL_INTERVAL_MS_MAX, config.session_timeout_ms),
                "isolation.level": "read_committed",
            },
            producer_extra_config={
                **more,
                "client.id": config.member,
                "transactional.id": config.member,
                "transaction.timeout.ms": config.transaction_timeout_ms,
                "partitioner": "murmur2_random",
                "retry.backoff.ms": 5,
                "linger.ms": 100,  # a commit sends at once
                "message.max.bytes": LETTER_BYTES_MAX,
            },
            state_dir=config.state_dir,
            loglevel=None,
            auto_create_topics=False,
            auto_recover_from_source_offset_out_of_range=False,
            processing_guarantee="exactly-once",
            broker_availability_timeout=BROKER_AWAY_SEC_MAX,
        )
        self._producer._producer = self._step_producer = _Producer(self, config.transaction_timeout_ms / 1000)
        self._consumer._user_error_cb = report
        self._poll_row = self._consumer.poll_row
        self._consumer.poll_row = self._next_row  # type: ignore[method-assign]  # Quix has one limit for both cases
        asking = {"client.id": f"{config.member}.asking", "isolation.level": "read_committed"}
        self._asking = Consumer({**config.connection, "group.id": config.group, **asking}, logger=LOGGER)
        self._ends_known = self._consumer.get_watermark_offsets
        self._consumer.get_watermark_offsets = self._ends  # type: ignore[method-assign]  # see there
        self._commit_sec = config.interval_ms / 1000
        self._open_since = self._rest_until = 0.0
        self._drained = False
        self._open_records = 0

    def begin_unaligned(self, tick: Callable[[], None]) -> None:
        """Call this once the frame is built. Inputs are not merged by time; ``tick`` runs in every turn of the loop."""
        self._dataframe_registry._requires_time_alignment = False
        self._dataframe_registry.register_periodic_task(tick)

    def _next_row(self, timeout: float | None = None, buffered: bool = False) -> Any:
        """The next record; waits for one only while there is nothing to commit."""
        patience_sec = max(self._rest_until - time.monotonic(), 0.0) if self._open_since else IDLE_SEC
        row = self._poll_row(patience_sec, buffered)
        self._drained = row is None
        self._open_records += row is not None
        return row

    def _ends(self, partition: TopicPartition, timeout: float | None = None, cached: bool = False) -> tuple[int, int]:
        """Ask for the ends of a partition on a connection of its own.

        A connection answers in order: the one that reads would answer only after its idle fetch, for each partition
        again.
        """
        if cached:
            return self._ends_known(partition, cached=True)
        found = self._asking.get_watermark_offsets(partition, timeout=timeout or ANSWER_SEC_MAX, cached=False)
        if found is None:
            raise Unavailable(f"Kafka does not say where `{partition.topic}` ends; the process must restart")
        return int(found[0]), int(found[1])

    def close(self) -> None:
        """Close what `run` leaves open."""
        self._asking.close()

    def commit_if_due(self, context: ProcessingContext) -> None:
        """Commit the open work if no record waits, or if it is open for ``interval_ms``. Call it in every turn."""
        if context.checkpoint.empty():
            self._open_since = 0.0
            return
        self._open_since = self._open_since or time.monotonic()
        if self._drained or time.monotonic() - self._open_since >= self._commit_sec:
            context.commit_checkpoint(force=True)
            self._open_since = 0.0
            self._rest_until = time.monotonic() + gathering_sec(self._open_records, self._commit_sec)
            self._open_records = 0

    def produce(self, topic: str, out: Out) -> None:
        """Add an output to the open transaction.

        This needs no delivery report: if a record cannot be delivered, the transaction cannot be committed.
        """
        self._step_producer.held.append((topic, out))

    @property
    def failed(self) -> bool:
        """Whether it ends by an error; then nothing more is committed."""
        return self._failed

    @property
    def settled(self) -> bool:
        """Whether this instance has its partitions (perhaps none) and their state is recovered."""
        return self._assigned_once and not self._state_manager.recovery_required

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
        super()._on_assign(consumer, topic_partitions)
        self._assigned_once = True

    def _on_lost(self, consumer: Any, topic_partitions: list[TopicPartition]) -> None:
        """The group gave this member's partitions to others, perhaps long ago, and they did the work that is open here.

        Quix would keep the open work and commit it after this member has joined again.
        """
        self._step_producer.condemn()
        raise IndeterminateCommit(
            "Kafka gave this process's partitions to others because it was silent too long; it must restart"
        )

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
