"""Reads `policy.snapshots` and `control.commands` beside the step, and knows whether its state is up to date.

A process may decide only if it confirmed within the last ``age_ms_max`` that it has read `control.commands` to the
end. To confirm, it asks Kafka for the end of the partition, and takes the time before the question. So every command
that was acknowledged by then is part of the state. It asks when somebody needs the state, so a quiet process costs the
broker next to nothing. End-of-partition events cannot confirm this: Kafka sends one for each offset, and none while the
topic is quiet. They only show that the reader has passed a transaction marker, which is not a record.

A command may activate a snapshot from the other topic. Nothing is confirmed until ``complete`` says that the state has
everything it refers to. Some processes also read `approval.logins`, which is confirmed like the commands.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping
from itertools import pairwise
from typing import Any, Final, Generic, Protocol, TypeVar

import msgspec
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from sluicegate.schemas.errors import InvariantBroken, LoginRefused, SluicegateError, StaleControl, Unavailable
from sluicegate.streams.contract.engine import AWAY_SEC_MAX, Out, Record
from sluicegate.streams.contract.topics import COMMANDS, DEFAULT_TENANT, SNAPSHOTS, logical, physical
from sluicegate.streams.kafka.client import AGAIN_SEC, find_leaders
from sluicegate.streams.kafka.connection import LOGGER, await_broker, login_message, refuses_login
from sluicegate.streams.kafka.messages import arrived, produce_out, record_of

S = TypeVar("S")

log = logging.getLogger(__name__)

QUIET_SEC: Final = 2.0
"""How often a state is confirmed that nobody asks for: the health page shows how old it is."""
CONFIRM_SEC_MAX: Final = 1.0
SAVE_EVERY_SEC: Final = 10.0
"""The shortest time between two checkpoints."""
_POLL_SEC: Final = 0.02
_IDLE_SEC_MAX: Final = 0.25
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
    wait_sec_max: float = AWAY_SEC_MAX
    topics: tuple[str, ...] = (SNAPSHOTS, COMMANDS)


class Checkpoints(Protocol[S]):
    """Keeps a state over restarts, with the last record of each topic that was folded into it."""

    def load(self) -> tuple[S, dict[str, Record]]:
        """What was saved; the initial state and no records if there is nothing to go on from."""

    def save(self, state: S, last: Mapping[str, Record]) -> S:
        """Save a state; returns the state to go on with."""


_CLOCK_ID: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""On macOS, CLOCK_MONOTONIC counts sleep; `time.monotonic` reads another clock there, which does not."""


def _clock() -> float:
    """A clock in seconds that also runs while the machine sleeps."""
    return time.clock_gettime(_CLOCK_ID)


class ControlReader(Generic[S]):
    """A `ControlSource` over the two control topics.

    ``fold`` is pure: it gives the next state for a state and a record. ``acknowledge`` makes the record that says
    whether this process accepted a command or a snapshot. It is called once for each record, in the order of the topic.
    Its answers are written when the state is complete; of the commands read at the start only the last is answered.
    With ``checkpoints`` it begins where the last reader ended.
    """

    def __init__(
        self,
        config: ControlConfig,
        fold: Callable[[S, Record], S],
        initial: S,
        *,
        complete: Callable[[S], bool] | None = None,
        acknowledge: Callable[[S, Record], Out | None] | None = None,
        checkpoints: Checkpoints[S] | None = None,
    ) -> None:
        self._config = config
        self._fold = fold
        self._folded = initial
        self._complete = complete or (lambda _: True)
        self._acknowledge = acknowledge
        self._state = initial
        self._fresh_until = 0.0
        self._checkpoints = checkpoints
        self._last: dict[str, Record] = {}
        self._unsaved = False
        self._reached: dict[str, int] = dict.fromkeys(config.topics, 0)
        self._waiting: list[Record] = []
        self._owed: list[tuple[str, Out]] = []
        self._caught_up = False
        self._failure: SluicegateError | None = None
        self._stopping = False
        # By default one question that times out ends the connection, even during a login that is only slow.
        self._asking = Consumer({**self._reading(), "socket.max.fails": 6}, logger=LOGGER)
        """Asks for the end of a topic. On the connection that reads, each question would wait until a fetch is over."""
        self._one_asks = threading.Lock()
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._run, name="control-reader", daemon=True)

    def start(self) -> None:
        """Start reading. Raises LoginRefused or Unavailable if Kafka cannot be used."""
        await_broker(self._config.connection)
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread. Callers that wait in `current` get StaleControl."""
        self._stopping = True
        with self._changed:
            self._changed.notify_all()
        if self._thread.ident is not None:
            self._thread.join()
        with self._one_asks:
            self._asking.close()

    @property
    def age_ms(self) -> float:
        """How long ago the state was last confirmed, in milliseconds; infinite before the first time."""
        if not self._fresh_until:
            return float("inf")
        return max(0.0, (_clock() - self._fresh_until) * 1000 + self._config.age_ms_max)

    def current(self) -> S:
        """The confirmed state; waits for it up to ``wait_sec_max``, then raises StaleControl.

        Until the first state is confirmed, that time counts from the last record that was read.
        """
        if time.clock_gettime(_CLOCK_ID) < self._fresh_until:
            return self._state
        return self._wait()

    def renewed(self) -> S:
        """As `current`, with every command that was acknowledged before this call.

        Use it before refusing somebody whom a valid state does not know: a new one may have been published just now.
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
        confirmed = asked_after + self._config.age_ms_max / 1000
        read = 0
        while True:
            now = _clock()
            if not self._fresh_until and sum(self._reached.values()) > read:  # a long first read that still gets on
                read, deadline = sum(self._reached.values()), now + self._config.wait_sec_max
            if now < self._fresh_until and confirmed <= self._fresh_until:
                return self._state
            if self._failure is not None:
                raise self._failure
            if self._stopping or now >= deadline:
                raise StaleControl(
                    f"`{COMMANDS}` was not confirmed for {self._config.wait_sec_max:g} s ({self._why()}); "
                    f"restart the process when Kafka answers"
                )
            if self._caught_up and not self._waiting and self._confirm():
                continue
            with self._changed:
                self._changed.wait(min(_POLL_SEC, deadline - now))

    def _why(self) -> str:
        if not self._caught_up:
            return "it was never read to its end"
        return "Kafka does not answer" if self._complete(self._folded) else "the active policy snapshot has not arrived"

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
        self._restore()
        consumer = self._consumer()
        producer = self._producer() if self._acknowledge else None
        try:
            ends: dict[str, int | None] = dict.fromkeys(self._config.topics)
            confirm_at = save_at = 0.0
            while not self._stopping:
                idle = self._caught_up and not self._waiting
                wait_sec = min(max(confirm_at - _clock(), 0.0), _IDLE_SEC_MAX) if idle else _POLL_SEC
                messages = arrived(consumer, _BATCH_RECORDS, wait_sec)
                for message in messages:
                    self._take(message)
                now = _clock()
                if self._waiting:
                    self._fold_waiting()
                if not self._caught_up:
                    ends = {name: self._end(name) if end is None else end for name, end in ends.items()}
                    self._catch_up(ends)
                elif messages or now >= confirm_at:
                    confirmed = self._confirm()
                    confirm_at = now + (QUIET_SEC if confirmed else _POLL_SEC)
                    if confirmed:
                        self._pay(producer)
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
        self._folded, self._last = self._checkpoints.load()
        for topic, record in self._last.items():
            self._advance(topic, record.offset + 1)
        if COMMANDS in self._last:  # the process may have ended before its answer was in the log
            self._owe(self._last[COMMANDS])

    def _save(self) -> None:
        self._unsaved = False
        if self._checkpoints is not None:
            self._folded = self._checkpoints.save(self._folded, self._last)

    def _confirm(self) -> bool:
        """Ask whether the state has everything, and take it if so. Safe from any thread."""
        asked_at, reached = _clock(), self._reached[COMMANDS]
        ends: dict[str, int] = {}
        for topic in self._config.topics[1:]:  # a snapshot matters only once a command names it
            if (end := self._end(topic)) is None:
                return False
            ends[topic] = end
        if (end := ends[COMMANDS]) < reached:
            raise InvariantBroken(f"`{COMMANDS}` ends at {end}, but more was read before: someone deleted records")
        with self._changed:
            behind = any(self._reached[topic] < offset for topic, offset in ends.items())
            if behind or self._waiting or not self._complete(self._folded):
                return False
            self._state = self._folded
            self._fresh_until = max(self._fresh_until, asked_at + self._config.age_ms_max / 1000)
            self._changed.notify_all()
        return True

    def _take(self, message: Message) -> None:
        error = message.error()
        topic, offset = message.topic(), message.offset()
        if error is not None:
            if error.code() == KafkaError._PARTITION_EOF and topic is not None and offset is not None:
                self._advance(logical(self._config.tenant, topic), offset)
            elif refuses_login(error):
                raise LoginRefused(login_message(self._config.connection))
            elif error.code() in (KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.UNKNOWN_TOPIC_OR_PART):
                raise Unavailable(
                    f"`{topic}` cannot be read: {error.str()}; run `sluicegate up` first, which creates the topics"
                )
            return
        record = record_of(logical(self._config.tenant, topic or ""), message)
        if record.topic != SNAPSHOTS:
            self._waiting.append(record)
            return
        self._fold_one(record)

    def _fold_one(self, record: Record) -> None:
        self._folded = self._fold(self._folded, record)
        self._last[record.topic], self._unsaved = record, True
        self._advance(record.topic, record.offset + 1)
        self._owe(record)

    def _owe(self, record: Record) -> None:
        out = self._acknowledge(self._folded, record) if self._acknowledge is not None else None
        if out is not None:
            self._owed.append((record.topic, out))

    def _fold_waiting(self) -> None:
        """Apply a record only after all that the topic before its own had by then; topics have no common order."""
        for earlier, topic in pairwise(self._config.topics):
            if not (records := [record for record in self._waiting if record.topic == topic]):
                continue
            end = self._end(earlier)
            if end is None or self._reached[earlier] < end:
                return
            for record in records:
                self._fold_one(record)
            # Only now, because another thread may confirm what is folded.
            self._waiting = [record for record in self._waiting if record.topic != topic]

    def _advance(self, topic: str, offset: int) -> None:
        self._reached[topic] = max(self._reached[topic], offset)

    def _catch_up(self, ends: dict[str, int | None]) -> None:
        """Check whether all topics were read to the end that they had when the reader started."""
        read = all(end is not None and self._reached[name] >= end for name, end in ends.items())
        self._caught_up = read and not self._waiting
        if self._caught_up:
            self._owed = [owed for owed in self._owed if owed[0] == COMMANDS][-1:]

    def _pay(self, producer: Producer | None) -> None:
        """Write acknowledgements; each one is tried again until it is in the log."""
        if producer is None:
            return
        owed, self._owed = self._owed, []
        for _, out in owed:
            produce_out(producer, physical(self._config.tenant, out.topic), out)
        producer.poll(0)

    def _end(self, name: str) -> int | None:
        """The end of a topic for readers of committed records; None if Kafka does not answer, or another asks."""
        at = TopicPartition(physical(self._config.tenant, name), 0)
        if not self._one_asks.acquire(blocking=False):  # after a wait in a queue, every answer would be too old
            return None
        try:
            if self._stopping:
                return None
            begin, end = self._asking.get_watermark_offsets(at, timeout=CONFIRM_SEC_MAX, cached=False)
        except KafkaException as exc:
            if refuses_login(exc.args[0]):
                raise LoginRefused(login_message(self._config.connection)) from exc
            log.warning("the end of `%s` is unknown: %s", name, exc.args[0].str())
            time.sleep(AGAIN_SEC)
            find_leaders(self._asking, at.topic)
            self._asking.poll(0)  # its log lines pile up otherwise
            return None
        finally:
            self._one_asks.release()
        if begin > 0:
            raise InvariantBroken(f"`{name}` begins at offset {begin}, not 0: someone deleted records")
        return int(end)

    @property
    def _client_id(self) -> str:
        return physical(self._config.tenant, f"{self._config.user}.{self._config.instance}.control")

    def _consumer(self) -> Consumer:
        consumer = Consumer({**self._reading(), "enable.partition.eof": True}, logger=LOGGER)
        starts = {physical(self._config.tenant, name): at or OFFSET_BEGINNING for name, at in self._reached.items()}
        consumer.assign([TopicPartition(topic, 0, offset) for topic, offset in starts.items()])
        return consumer

    def _reading(self) -> dict[str, Any]:
        return {
            **self._config.connection,
            "client.id": self._client_id,
            "group.id": physical(self._config.tenant, self._config.user),  # only a name: it joins no group
            "enable.auto.commit": False,
            "isolation.level": "read_committed",
            "auto.offset.reset": "earliest",
        }

    def _producer(self) -> Producer:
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
