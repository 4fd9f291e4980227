"""Run a pure step on Kafka with Quix Streams, so that each input record counts exactly once.

The guarantee
-------------
For each input record, in partition order, the step sees the state after all earlier records. Its outputs, its state
changes and the offset of the record become visible together or not at all. This also holds if the process or the broker
is killed, after rebalances, and for a process that was suspended and continues after others have taken its place.

How it works
------------
All inputs of an application are concatenated into one frame, so each partition has one store
for all topics. (All topics have the same number of partitions, and the ``range`` strategy assigns equal numbers to the
same process.) Records enter and leave the step as bytes; Quix's serialisers are not used. A checkpoint is one Kafka
transaction over

    outputs, the store's changelog, the group's offsets

and the local RocksDB is changed only after it is committed. So the local files can be behind the changelog but never
ahead of it. A process that finds them behind, or missing, reads the rest of the changelog; see `standby.py`.

Problems and their solutions
----------------------------
*Small transactions.* Each transaction costs Kafka about ten requests. So outputs that nobody waits for
(`OutputRecord.can_defer`), and the offsets of inputs without any output, join the next transaction. The step sees the
changed state at once, and the guarantee is the same.

*Lost offsets.* The group's offsets can be deleted or reset, so the state has the positions too; see `positions.py`.
Quix would leave out of a recovery all changes that are newer than the group's offsets. The header by which it
recognises them is therefore not written.

*Backlogs.* The partitions take turns; see `row_queue.py`.

*Postponed records.* A `PostponingStep` can keep a record in its state. The engine asks it for the answer in every
iteration, until the partition has no such records left.

*Merging by time.* ``concat`` makes Quix merge its inputs by timestamp. Then a writer that hangs in an open transaction
on one input stops all inputs. The journal records the order of inputs, so merging is switched off. The switch is a
private part of Quix; a conformance test checks the effect.

*Brokers that fail.* Outputs and changes stay in memory until the commit, which `sluicegate.streams.kafka.transact`
makes. If the transaction fails before a commit was requested, the checkpoint is thrown away and the step gets the same
records again, with the same state. Only a commit without a clear answer ends the process. The next process has the same
transactional id, ends what is open, and reads its position from Kafka.

*Lost partitions.* A process loses its partitions if it was suspended, or if the coordinator of its group is down. Quix
keeps the open checkpoint, and would commit it after it has joined the group again, although other processes may have
done that work. Here it is thrown away. (If partitions are revoked in order, the checkpoint is committed first.)

*Names.* An instance always has the same transactional id. So a restart ends the old transaction at once, readers need
not wait for its timeout, and access rules can name the id. The member id is static, so that a restart gets the same
partitions without a rebalance. Two processes must not have the same instance name: the newer one stops the older one.

*State keys.* Quix joins key and entry name with ``|``. Writers choose the keys, so key ``a|b`` with entry ``c`` could
collide with key ``a`` and entry ``b|c``. Here the length of the key comes first. Values begin with a byte that no
timestamp begins with, because Quix guesses from the bytes whether a value has an expiry time.

*Expired inputs.* Kafka keeps some inputs for a limited time (raw outputs). Then the committed offset can be lower than
the oldest record, if only because the marker of the last transaction expired. Quix would delete the partition's state
or refuse to start. Here the offset moves to the oldest record and the state stays. For topics that are kept forever
this means that someone deleted records, so the process ends.

*Damaged state files.* A partition that is damaged when it is opened is set aside and read from the changelog. If the
damage shows later, the open transaction is dropped, all files are set aside, and the process ends. The next process
reads the changelog before it takes any record.

`quix_application.py` lists the private parts of Quix that this needs.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from hashlib import sha256
from typing import Any, Final, Generic, TypeVar

import msgspec
from confluent_kafka import KafkaError, KafkaException, Message
from quixstreams.dataframe import StreamingDataFrame
from quixstreams.exceptions import PartitionAssignmentError
from quixstreams.models import Topic
from quixstreams.state import PartitionTransaction

from sluicegate.schemas.errors import (
    DamagedState,
    IndeterminateCommit,
    InvariantBroken,
    LoginRefused,
    StaleControl,
    Unavailable,
)
from sluicegate.streams.contract.engine import (
    ControlSource,
    EngineStatus,
    OutputRecord,
    PostponingStep,
    Record,
    Step,
    Stores,
    check_output_size,
    check_state,
    check_writer,
)
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.engines.positions import STATE_FORMAT
from sluicegate.streams.engines.quix_application import EngineConfig, StepApplication
from sluicegate.streams.engines.row_queue import measure_row
from sluicegate.streams.engines.state_files import find_damage
from sluicegate.streams.kafka.connection import await_broker, describe_refused_login, is_login_refused
from sluicegate.streams.kafka.messages import to_record
from sluicegate.streams.process.derived_state import set_aside

__all__ = ["EngineConfig", "QuixEngine"]

C = TypeVar("C")

log = logging.getLogger(__name__)

STATUS_INTERVAL_SEC: Final = 1.0
RESUME_TURN_SEC: Final = 0.02
RESUME_SHARE: Final = 0.5
STALL_SEC_MAX: Final = 5.0
KEY_BYTES_MAX: Final = 1_024


class QuixEngine(Generic[C]):
    """Runs one step in this process until it is stopped or fails.

    ``on_abort`` is called after a transaction has failed without writing anything, before its records are processed
    again. Its argument has the Kafka names of the grant topics that refused a record as too large. It returns whether a
    retry may help, because the step may now avoid a topic that Kafka refused.
    """

    def __init__(
        self,
        config: EngineConfig,
        step: Step[C] | PostponingStep[C],
        control: ControlSource[C],
        on_abort: Callable[[set[str]], bool] = lambda _topics: False,
    ) -> None:
        self._on_abort = on_abort
        self._config = config
        self._step: PostponingStep[C] = step if isinstance(step, PostponingStep) else _ImmediateStep(step)
        self._control = control
        self._kafka_names = _OutputTopicNames(config)
        self._logical_names = {to_kafka_name(config.tenant, name): name for name in config.application.inputs}
        self._app: StepApplication | None = None
        self._frame: StreamingDataFrame | None = None
        self._stopping = threading.Event()
        self._fatal_error: Exception | None = None
        self._processed_count = 0
        self._status = EngineStatus()
        self._status_due = self._resume_at = 0.0

    @property
    def status(self) -> EngineStatus:
        """The latest status. It is safe to read from any thread.

        The engine counts as not ready while one iteration of its loop, such as a commit, exceeds `STALL_SEC_MAX`.
        """
        if self.iteration_sec <= STALL_SEC_MAX:
            return self._status
        return msgspec.structs.replace(self._status, ready=False)

    @property
    def iteration_sec(self) -> float:
        """How long the current loop iteration has lasted, for the watchdog; safe to read from any thread."""
        return 0.0 if self._app is None else self._app.iteration_sec

    def stop(self) -> None:
        """Stop after committing what was processed. Safe from any thread."""
        self._stopping.set()
        if self._app is not None:
            self._app.stop()

    def run(self) -> None:
        """Process records until `stop`, SIGTERM or SIGINT.

        Raises Unavailable, StaleControl or NothingWritten if Kafka is down for long; LoginRefused, NotPermitted,
        IndeterminateCommit, RecordTooLarge, DamagedState, or an error of the step or of Quix. The caller must end the
        process, and a supervisor restarts it with the same instance name. Never call `run` twice.
        """
        await_broker(self._config.connection)
        app = self._app = StepApplication(self._config, self._on_error, self._on_abort)
        self._frame = self._build_frame(app)
        try:
            app.prepare_state(self._stopping.is_set)
            if self._stopping.is_set():
                return
            app.run()
        except Exception as exc:
            if (damage := find_damage(exc)) is not None:
                app.standby.release()
                set_aside(self._config.state_dir, damage)
                raise DamagedState(f"the state of `{self._config.member}` is damaged; a restart rebuilds it") from exc
            if self._fatal_error is not None:
                raise self._fatal_error from exc
            if isinstance(exc, StaleControl) and app.asked_to_stop:
                return
            reason = exc.__cause__ if isinstance(exc, PartitionAssignmentError) and exc.__cause__ else exc
            if isinstance(reason, KafkaException) and reason.args[0].fatal():
                detail = reason.args[0].str()
                raise IndeterminateCommit(
                    f"the consumer of `{self._config.member}` ended ({detail}); the process must restart"
                ) from exc
            raise reason from None
        finally:
            app.close()
            self._status = msgspec.structs.replace(self._status, ready=False)
        if self._fatal_error is not None:
            raise self._fatal_error

    def _build_frame(self, app: StepApplication) -> StreamingDataFrame:
        frame: StreamingDataFrame | None = None
        for name in self._logical_names:
            topic = app.topic(name, value_deserializer="bytes", key_deserializer="bytes")
            topic.row_deserialize = _RowReader(self._logical_names[name], topic)  # type: ignore[assignment]
            topic_frame = app.dataframe(topic)
            frame = topic_frame if frame is None else frame.concat(topic_frame)
        if frame is None:
            raise InvariantBroken(f"application `{self._config.application.name}` has no inputs")
        frame.register_store()
        frame.update(self._process)
        app.configure_loop(self._tick)
        return frame

    def _process(self, record: Record) -> None:
        """Run the step for one record; everything it does belongs to the open transaction."""
        control = self._control.current()
        app = self._app
        assert app is not None
        outputs = self._step.process(partial(_QuixStore, app.get_state(record.partition)), record, control)
        if outputs is None:
            app.note_postponed(record.partition)
        else:
            self._produce(app, outputs)

    def _produce(self, app: StepApplication, outputs: Sequence[OutputRecord]) -> None:
        for output in outputs:
            check_output_size(output)
        app.produce([(self._kafka_names[output.topic], output) for output in outputs])
        self._processed_count += 1

    def _resume_postponed(self, app: StepApplication) -> None:
        """Answer the postponed records that are ready, for at most half of the time while other records wait."""
        began = time.monotonic()
        if began < self._resume_at and not app.is_drained:
            return
        for partition in list(app.postponing):
            stores, turn_ends = partial(_QuixStore, app.get_state(partition)), time.monotonic() + RESUME_TURN_SEC
            while (resumed := self._step.resume(stores, partition, self._control)) is not None:
                app.note_resumed(to_kafka_name(self._config.tenant, resumed[0].topic), partition)
                self._produce(app, resumed[1])
                if time.monotonic() > turn_ends:
                    break
            app.mark_progress()
            if not self._step.has_waiting(stores):
                app.postponing.remove(partition)
        self._resume_at = began + (time.monotonic() - began) / RESUME_SHARE

    def _tick(self) -> None:
        """Commit if due and refresh the status. Runs in every iteration of Quix's loop, so it must be cheap."""
        now = time.monotonic()
        app = self._app
        assert app is not None
        assert self._frame is not None
        app.mark_progress()
        if app.postponing:
            self._resume_postponed(app)
        app.commit_if_due(self._frame.processing_context)
        if now < self._status_due:
            return
        self._status_due = now + STATUS_INTERVAL_SEC
        if self._stopping.is_set() or app.asked_to_stop:
            app.stop()  # again, because Quix forgets a stop that came before its loop started
        if not app.is_recovered:
            self._status_due = 0.0
            return
        if app.partitions:  # during a rebalance there are none, and most of them come back
            self._step.keep_only(app.partitions)
        self._status = EngineStatus(
            ready=app.failing_sec <= STALL_SEC_MAX,
            processed_count=self._processed_count,
            commit_count=app.commit_count,
            held_partitions=len(app.held_partitions),
            reading_partitions=len(app.postponing),
            committed_at_ms=app.committed_at_ms,
            lag_records={
                f"{self._logical_names[topic]}/{partition}": lag
                for (topic, partition), lag in app.measure_lags(self._logical_names).items()
            },
        )

    def _on_error(self, error: KafkaError) -> None:
        """Handle an error from librdkafka. It recovers from most of them, but not from a refused login."""
        if not is_login_refused(error):
            log.warning("kafka: %s", error.str())
            return
        self._fatal_error = LoginRefused(describe_refused_login(self._config.connection))
        if self._app is not None:
            self._app.stop(fail=True)


class _ImmediateStep(Generic[C]):
    """A `PostponingStep` that never postpones."""

    def __init__(self, step: Step[C]) -> None:
        self._step = step

    def process(self, stores: Stores, record: Record, control: C) -> Sequence[OutputRecord]:
        return self._step(stores(record.key), record, control)

    def has_waiting(self, stores: Stores) -> bool:
        return False

    def resume(self, stores: Stores, partition: int, source: ControlSource[C]) -> None:
        return None

    def keep_only(self, partitions: set[int]) -> None:
        return None


class _OutputTopicNames(dict[str, str]):
    """Logical to Kafka topic names of outputs; the first use of each is checked with the topic table."""

    def __init__(self, config: EngineConfig) -> None:
        super().__init__()
        self._config = config

    def __missing__(self, name: str) -> str:
        check_writer(self._config.application.name, name)
        kafka_name = self[name] = to_kafka_name(self._config.tenant, name)
        return kafka_name


class _QuixStore:
    """The state entries of one key, for one call of the step."""

    __slots__ = ("_prefix", "_state")

    def __init__(self, state: PartitionTransaction[bytes, Any], key: bytes) -> None:
        self._state = state
        # Writers choose the keys, so a key may be too long for a changelog record; then its hash is used.
        # The length comes first, because a key may contain the `|` that Quix puts between key and entry name.
        self._prefix = len(key).to_bytes(4, "big") + (key if len(key) <= KEY_BYTES_MAX else sha256(key).digest())

    def get(self, name: str) -> bytes | None:
        try:
            value = self._state.get_bytes(self._prefix + name.encode(), b"")
        except Exception as error:
            # A step dead-letters its input after any other error, but nothing is wrong with this input.
            error_class = DamagedState if find_damage(error) else Unavailable
            raise error_class(f"the state cannot be read: {error}") from error
        if value is not None and value[:1] != STATE_FORMAT:
            raise DamagedState("an entry has an unknown format")
        return None if value is None else value[1:]

    def set(self, name: str, value: bytes) -> None:
        check_state(name, value)
        self._state.set_bytes(self._prefix + name.encode(), STATE_FORMAT + value, b"")

    def delete(self, name: str) -> None:
        self._state.delete(self._prefix + name.encode(), b"")


def parse_state_entry(stored_key: bytes, stored_value: bytes) -> tuple[bytes, str, bytes]:
    """Return the record key, the name and the value of an entry that `_QuixStore` has written for a short key."""
    name_start = 4 + int.from_bytes(stored_key[:4], "big")
    return stored_key[4:name_start], stored_key[name_start:].decode(errors="replace"), stored_value[1:]


class _Row(msgspec.Struct):
    """A consumed record in the form that Quix's loop needs; the frame gets only ``value``."""

    value: Record
    topic: str
    partition: int
    offset: int
    timestamp: int
    size_bytes: int
    key: bytes | None = None
    headers: None = None
    context: None = None


class _RowReader:
    """Turns a message into a row without Quix's serialisers and contexts, which cost more than a small step."""

    def __init__(self, logical: str, topic: Topic) -> None:
        self._logical = logical
        self._physical = topic.name

    def __call__(self, message: Message) -> _Row:
        record = to_record(self._logical, message)
        size_bytes = measure_row(record.key, record.value, record.headers)
        return _Row(record, self._physical, record.partition, record.offset, record.timestamp_ms, size_bytes)
