"""Read the control topics in a background thread, and give a process the control state only while it is current.

A gate that decided with an outdated state could grant a job after an operator has paused it. So a process may decide
only if it has *confirmed*, within the last ``age_ms_max``, that it has read `control.commands` to the end. With the
default of 500 ms:

    at   0 ms    the reader asks Kafka for the end of the topic, and finds that it has read that far
    at 300 ms    `current()` returns the state at once
    at 600 ms    `current()` asks Kafka again, and waits until any new commands are applied

The age counts from the moment before the request, so the state includes every command that Kafka had acknowledged by
then. The reader mostly asks when somebody needs the state, so a quiet process costs the broker very little.

End-of-partition events cannot confirm the state, because Kafka sends one for each offset and none while the topic is
quiet. They only show that the reader has passed a transaction marker, which is not a record.

A command may activate a snapshot from `policy.snapshots`. Nothing is confirmed until ``complete`` says that the state
has everything that it refers to. Some processes also read `approval.logins`, which is confirmed like the commands.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, Generic, NamedTuple, Protocol, TypeVar

import msgspec
from confluent_kafka import (
    Consumer,
    KafkaError,
    Message,
    Producer,
    TopicPartition,
)

from sluicegate.schemas.errors import InvariantBroken, LoginRefused, SluicegateError, StaleControl, Unavailable
from sluicegate.streams.contract.engine import OUTAGE_SEC_MAX, OutputRecord, Record
from sluicegate.streams.contract.topics import COMMANDS, DEFAULT_TENANT, SNAPSHOTS, to_kafka_name, to_logical_name
from sluicegate.streams.control.ends import EndOffsets
from sluicegate.streams.kafka.connection import (
    LOGGER,
    QUIET_AFTER_SEC,
    choose_quiet_fetch_wait_ms,
    describe_refused_login,
    is_login_refused,
)
from sluicegate.streams.kafka.messages import Positions, poll_batch, produce_output, to_record

S = TypeVar("S")

log = logging.getLogger(__name__)

QUIET_SEC: Final = 3.0
"""How often the state is confirmed while nobody requests it: the health endpoint shows how old it is."""
BEHIND_SEC_MAX: Final = 3.0
"""If records are known to exist and none comes for this long, the consumer may be asking a leader that was replaced."""
SAVE_EVERY_SEC: Final = 10.0
"""The shortest time between two checkpoints."""
_POLL_SEC: Final = 0.02
_IDLE_SEC_MAX: Final = 0.5
_FIRST_FETCH_WAIT_MS: Final = 150
"""The fetch wait while catching up. It is short, because a topic that misses a fetch waits until the fetch ends."""
OLD_REFUSALS_MAX: Final = 10_000
"""The most refusals that a reader acknowledges for commands that were written before it started."""
_BATCH_RECORDS: Final = 500


class ControlConfig(msgspec.Struct, frozen=True):
    """Settings of the reader. ``user`` is the login of the ``connection``, without the tenant.

    A record of one of the ``topics`` may refer to records of the topics before it.
    """

    connection: Mapping[str, str]
    user: str
    instance: str
    tenant: str = DEFAULT_TENANT
    age_ms_max: int = 500
    wait_sec_max: float = OUTAGE_SEC_MAX
    topics: tuple[str, ...] = (SNAPSHOTS, COMMANDS)


class Checkpoints(Protocol[S]):
    """Keeps a state over restarts, with the last record of each topic that was folded into it."""

    def load(self) -> tuple[S, dict[str, Record]]:
        """What was saved; the initial state and no records if there is no usable checkpoint."""

    def save(self, state: S, last: Mapping[str, Record]) -> S:
        """Save a state; returns the state to continue with."""


_CLOCK_ID: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""On macOS, CLOCK_MONOTONIC counts sleep; `time.monotonic` reads another clock there, which does not."""


def _clock() -> float:
    """A clock in seconds that also runs while the machine sleeps."""
    return time.clock_gettime(_CLOCK_ID)


class _PendingAck(NamedTuple):
    """An acknowledgement that is not written yet, and the topic of the record that it answers."""

    topic: str
    output: OutputRecord
    is_refusal: bool


class ControlReader(Generic[S]):
    """A `ControlSource` that reads the control topics from Kafka.

    Args:
        config: The connection, the topics and the time limits.
        fold: A pure function that returns the next state for a state and a record.
        initial: The state before any record.
        complete: Says whether a state has everything that it refers to.
        acknowledge: Builds the record that says whether this process accepted a command or a snapshot. It is called
            once for each record, in the order of the topic. The results are written when the state is complete.
            Of the commands that are read at the start, only the last one and the refused ones are acknowledged.
        is_refusal: Says whether a command was refused, given the state after that command.
        checkpoints: Lets the reader continue where the previous reader stopped.
    """

    def __init__(
        self,
        config: ControlConfig,
        fold: Callable[[S, Record], S],
        initial: S,
        *,
        complete: Callable[[S], bool] | None = None,
        acknowledge: Callable[[S, Record], OutputRecord | None] | None = None,
        is_refusal: Callable[[S], bool] | None = None,
        checkpoints: Checkpoints[S] | None = None,
    ) -> None:
        self._config = config
        self._fold = fold
        self._folded_state = initial
        """The state after all records that were applied. Callers get it only after `_confirm`."""
        self._is_complete = complete or (lambda _: True)
        self._acknowledge = acknowledge
        self._is_refusal = is_refusal or (lambda _: False)
        self._state = initial
        """The last confirmed state."""
        self._fresh_until = 0.0
        """Until when `_state` may be used, by `_clock`; 0 before the first confirmation and after the reader ends."""
        self._checkpoints = checkpoints
        self._last_records: dict[str, Record] = {}
        self._unsaved = False
        self._next_offsets: dict[str, int] = dict.fromkeys(config.topics, 0)
        self._positions = Positions()
        self._quiet_wait_ms = 0
        self._pending_commands: list[Record] = []
        """Commands and logins that were read but are not applied yet; see `_fold_pending`."""
        self._pending_acks: list[_PendingAck] = []
        self._caught_up = False
        self._had_outage = False
        self._failure: SluicegateError | None = None
        self._stopping = False
        self._ends = EndOffsets(self._build_consumer_config(), to_kafka_name(config.tenant, COMMANDS))
        self._behind_since = math.inf
        self._metadata_lock = threading.Lock()
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._run, name="control-reader", daemon=True)

    def start(self) -> None:
        """Start reading. Raises LoginRefused or Unavailable if Kafka cannot be used."""
        self._quiet_wait_ms = choose_quiet_fetch_wait_ms(self._config.connection)
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread. Callers that wait in `current` get StaleControl."""
        self._stopping = True
        with self._changed:
            self._changed.notify_all()
        if self._thread.ident is not None:
            self._thread.join()
        with self._metadata_lock:
            self._ends.close()

    @property
    def age_ms(self) -> float:
        """How long ago the state was last confirmed, in milliseconds; infinite before the first time."""
        if not self._fresh_until:
            return float("inf")
        return max(0.0, (_clock() - self._fresh_until) * 1000 + self._config.age_ms_max)

    def current(self) -> S:
        """Return the confirmed state. Wait up to ``wait_sec_max`` for a confirmation, and then raise StaleControl.

        Until the first confirmation, the time limit starts again with each record that is read.
        """
        if time.clock_gettime(_CLOCK_ID) < self._fresh_until:
            return self._state
        return self._wait()

    def refresh(self) -> S:
        """Like `current`, but include every command that was acknowledged before this call.

        Use it before refusing a principal that the state does not know: they may have been added just now.
        """
        return self._wait(_clock())

    @property
    def latest(self) -> S:
        """The last confirmed state, however old. Use it only to stop something, never to start something.

        Raises the error that ended the reader, because no further command would be noticed.
        """
        if self._failure is not None:
            raise self._failure
        return self._state

    def _wait(self, asked_after: float = 0.0) -> S:
        deadline = _clock() + self._config.wait_sec_max
        required_until = asked_after + self._config.age_ms_max / 1000
        last_offset = 0
        while True:
            now = _clock()
            # Extend the deadline while a long first read is still making progress.
            if not self._fresh_until and sum(self._next_offsets.values()) > last_offset:
                last_offset, deadline = sum(self._next_offsets.values()), now + self._config.wait_sec_max
            if now < self._fresh_until and required_until <= self._fresh_until:
                return self._state
            if self._failure is not None:
                raise self._failure
            if self._stopping or now >= deadline:
                raise StaleControl(
                    f"`{COMMANDS}` could not be confirmed as up to date for {self._config.wait_sec_max:g} s "
                    f"({self._explain_staleness()}); "
                    f"restart the process when Kafka answers"
                )
            if self._caught_up and not self._pending_commands and self._confirm():
                continue
            with self._changed:
                self._changed.wait(min(_POLL_SEC, deadline - now))

    def _explain_staleness(self) -> str:
        if not self._caught_up:
            return "it was never read to its end"
        if self._is_complete(self._folded_state):
            return "Kafka does not answer"
        return "the active policy snapshot has not arrived"

    def _run(self) -> None:
        try:
            self._read()
        except SluicegateError as exc:
            self._failure = exc
        except Exception as exc:
            log.exception("the control reader failed")
            self._failure = StaleControl(f"the control reader failed: {exc}")
        finally:
            self._fresh_until = 0.0
            with self._changed:
                self._changed.notify_all()

    def _read(self) -> None:
        """Run the thread's loop: apply new records, confirm the state, write acknowledgements and save checkpoints."""
        self._restore()
        consumer = self._create_consumer(_FIRST_FETCH_WAIT_MS)
        producer = self._create_producer() if self._acknowledge else None
        try:
            end_offsets: dict[str, int] = {}
            confirm_at, save_at, quiet_at = 0.0, 0.0, math.inf
            while not self._stopping:
                idle = self._caught_up and not self._pending_commands
                wait_sec = min(max(confirm_at - _clock(), 0.0), _IDLE_SEC_MAX) if idle else _POLL_SEC
                messages = poll_batch(consumer, _BATCH_RECORDS, wait_sec)
                self._check_beginnings(consumer)
                self._handle_messages(consumer, messages)
                now = _clock()
                is_behind = bool(self._pending_commands) or self._behind_since < math.inf
                if self._is_stuck(now, has_messages=bool(messages)):
                    # With long fetches, the new consumer could count as stuck before it had read anything.
                    consumer = self._replace_consumer(consumer, _FIRST_FETCH_WAIT_MS)
                    quiet_at = now + QUIET_AFTER_SEC
                elif now >= quiet_at and not is_behind:
                    consumer, quiet_at = self._replace_consumer(consumer, self._quiet_wait_ms), math.inf
                if self._pending_commands:
                    self._fold_pending()
                if not self._caught_up:
                    end_offsets = end_offsets or self._fetch_end_offsets(self._config.topics)
                    quiet_at = now + QUIET_AFTER_SEC if self._check_caught_up(end_offsets) else math.inf
                elif messages or now >= confirm_at:
                    confirmed = self._confirm()
                    if confirmed and self._had_outage:  # a new consumer reads the last command again
                        self._had_outage, quiet_at = False, now
                    confirm_at = now + (QUIET_SEC if confirmed else _POLL_SEC)
                    if confirmed:
                        self._send_acks(producer)
                if self._fresh_until and self._unsaved and now >= save_at:
                    self._save()
                    save_at = now + SAVE_EVERY_SEC
            if self._unsaved:
                self._save()
        finally:
            consumer.close()
            if producer is not None:
                producer.flush(1.0)

    def _restore(self) -> None:
        if self._checkpoints is None:
            return
        self._folded_state, self._last_records = self._checkpoints.load()
        for topic, record in self._last_records.items():
            self._advance(topic, record.offset + 1)
        if COMMANDS in self._last_records:  # the process may have ended before its answer was in the log
            self._queue_acknowledgement(self._last_records[COMMANDS])

    def _save(self) -> None:
        self._unsaved = False
        if self._checkpoints is not None:
            self._folded_state = self._checkpoints.save(self._folded_state, self._last_records)

    def _confirm(self) -> bool:
        """Check with Kafka that the folded state is complete, and if so make it the current one. Thread-safe."""
        asked_at, reached = _clock(), self._next_offsets[COMMANDS]
        end_offsets = self._fetch_end_offsets(self._config.topics[1:])  # a snapshot matters once a command names it
        if not end_offsets:
            return False
        if (end := end_offsets[COMMANDS]) < reached:
            raise InvariantBroken(f"`{COMMANDS}` ends at {end}, but more was read before: someone deleted records")
        with self._changed:
            behind = any(self._next_offsets[topic] < offset for topic, offset in end_offsets.items())
            if behind or self._pending_commands or not self._is_complete(self._folded_state):
                return False
            self._had_outage |= 0 < self._fresh_until < asked_at - 2 * QUIET_SEC
            self._state, self._behind_since = self._folded_state, math.inf
            self._fresh_until = max(self._fresh_until, asked_at + self._config.age_ms_max / 1000)
            self._changed.notify_all()
        return True

    def _is_stuck(self, now: float, *, has_messages: bool) -> bool:
        """Check whether the consumer should be replaced; a new one asks another broker for the leaders."""
        is_stuck = self._caught_up and not has_messages and now > self._behind_since + BEHIND_SEC_MAX
        if is_stuck or has_messages:
            self._behind_since = math.inf
        return is_stuck

    def _replace_consumer(self, consumer: Consumer, fetch_wait_ms: int) -> Consumer:
        replacement = self._create_consumer(fetch_wait_ms)
        consumer.close()
        return replacement

    def _handle_messages(self, consumer: Consumer, messages: list[Message]) -> None:
        for message in messages:
            self._handle_message(message)
        positions = self._positions.read(consumer, messages)
        if not self._pending_commands:  # else the reader would seem to have passed them
            for (topic, _), offset in positions.items():
                self._advance(to_logical_name(self._config.tenant, topic), offset)

    def _handle_message(self, message: Message) -> None:
        error = message.error()
        topic, offset = message.topic(), message.offset()
        if error is not None:
            if error.code() == KafkaError._PARTITION_EOF and topic is not None and offset is not None:
                self._advance(to_logical_name(self._config.tenant, topic), offset)
            elif is_login_refused(error):
                raise LoginRefused(describe_refused_login(self._config.connection))
            elif error.code() in (KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.UNKNOWN_TOPIC_OR_PART):
                raise Unavailable(
                    f"`{topic}` cannot be read: {error.str()}; run `sluicegate up` first, which creates the topics"
                )
            return
        record = to_record(to_logical_name(self._config.tenant, topic or ""), message)
        last = self._last_records.get(record.topic)
        if last is not None and record.offset <= last.offset:
            if record.offset == last.offset and record != last:
                raise StaleControl(f"`{record.topic}` has lost records that this process has read; restart the process")
            return
        if record.topic != SNAPSHOTS:
            self._pending_commands.append(record)
            return
        self._fold_one(record)

    def _fold_one(self, record: Record) -> None:
        self._folded_state = self._fold(self._folded_state, record)
        self._last_records[record.topic], self._unsaved = record, True
        self._advance(record.topic, record.offset + 1)
        self._queue_acknowledgement(record)

    def _queue_acknowledgement(self, record: Record) -> None:
        output = self._acknowledge(self._folded_state, record) if self._acknowledge is not None else None
        if output is not None:
            self._pending_acks.append(_PendingAck(record.topic, output, self._is_refusal(self._folded_state)))

    def _fold_pending(self) -> None:
        """Apply the pending records of each topic, once the topic before it has been read to its end.

        Topics have no common order, so an activation can arrive before the snapshot that it names.
        """
        for earlier, topic in pairwise(self._config.topics):
            if not (records := [record for record in self._pending_commands if record.topic == topic]):
                continue
            end = self._fetch_end_offsets([earlier]).get(earlier)
            if end is None or self._next_offsets[earlier] < end:
                return
            for record in records:
                self._fold_one(record)
            # Remove them only after folding, because another thread may confirm the state at any time.
            self._pending_commands = [record for record in self._pending_commands if record.topic != topic]

    def _advance(self, topic: str, offset: int) -> None:
        self._next_offsets[topic] = max(self._next_offsets[topic], offset)

    def _check_caught_up(self, end_offsets: dict[str, int]) -> bool:
        """Check whether all topics were read to the end that they had when the reader started."""
        is_at_end = bool(end_offsets) and all(self._next_offsets[name] >= end for name, end in end_offsets.items())
        self._caught_up = is_at_end and not self._pending_commands
        if self._caught_up:
            acks = [ack for ack in self._pending_acks if ack.topic == COMMANDS]
            # Without its refusal in the log, a forged command would look like one that took effect while no gate ran.
            refusals = [ack for ack in acks[:-1] if ack.is_refusal]
            self._pending_acks = refusals[-OLD_REFUSALS_MAX:] + acks[-1:]
        return self._caught_up

    def _send_acks(self, producer: Producer | None) -> None:
        """Write acknowledgements; each one is retried until it is in the log."""
        if producer is None:
            return
        acks, self._pending_acks = self._pending_acks, []
        for ack in acks:
            produce_output(producer, to_kafka_name(self._config.tenant, ack.output.topic), ack.output)
        producer.poll(0)

    def _fetch_end_offsets(self, names: Sequence[str]) -> dict[str, int]:
        """Fetch the committed ends of topics; empty if Kafka does not respond or another thread is querying."""
        tenant = self._config.tenant
        if not self._metadata_lock.acquire(blocking=False):  # after waiting for the lock, the answer would be stale
            return {}
        try:
            ends = {} if self._stopping else self._ends.fetch([to_kafka_name(tenant, name) for name in names])
        finally:
            self._metadata_lock.release()
        for topic, end in ends.items():
            if self._next_offsets[to_logical_name(tenant, topic)] < end:
                self._behind_since = min(self._behind_since, _clock())
        return {to_logical_name(tenant, topic): end for topic, end in ends.items()}

    def _check_beginnings(self, consumer: Consumer) -> None:
        """Raise InvariantBroken if a topic has lost its first records. Each fetch tells where a topic begins."""
        for partition in consumer.assignment():
            if (begin := consumer.get_watermark_offsets(partition, cached=True)[0]) > 0:
                name = to_logical_name(self._config.tenant, partition.topic)
                raise InvariantBroken(f"`{name}` begins at offset {begin}, not 0: someone deleted records")

    @property
    def _client_id(self) -> str:
        return to_kafka_name(self._config.tenant, f"{self._config.user}.{self._config.instance}.control")

    def _create_consumer(self, fetch_wait_ms: int) -> Consumer:
        config = {**self._build_consumer_config(), "enable.partition.eof": True, "fetch.wait.max.ms": fetch_wait_ms}
        consumer = Consumer(config, logger=LOGGER)
        offsets = dict(self._next_offsets)
        if COMMANDS in self._last_records:
            # If Kafka was restored meanwhile, a new command such as a pause may have taken the last command's offset.
            offsets[COMMANDS] = self._last_records[COMMANDS].offset
        for record in self._pending_commands:
            offsets[record.topic] = max(offsets[record.topic], record.offset + 1)
        names = {name: to_kafka_name(self._config.tenant, name) for name in offsets}
        # With OFFSET_BEGINNING instead of 0, a topic would need one more request, and would miss the first fetch.
        consumer.assign([TopicPartition(names[name], 0, offset) for name, offset in offsets.items()])
        return consumer

    def _build_consumer_config(self) -> dict[str, Any]:
        return {
            **self._config.connection,
            "client.id": self._client_id,
            "group.id": to_kafka_name(self._config.tenant, self._config.user),  # only a name: it joins no group
            "enable.auto.commit": False,
            "isolation.level": "read_committed",
            "auto.offset.reset": "earliest",
        }

    def _create_producer(self) -> Producer:
        return Producer(
            {
                **self._config.connection,
                "client.id": self._client_id,
                "enable.idempotence": True,
                "partitioner": "murmur2_random",
                "linger.ms": 0,
            },
            logger=LOGGER,
        )
