"""Write and read Kafka records, for clients, the command line and views of the log.

A `Publisher` waits until Kafka has confirmed each record. A `Tail` reads partitions without a consumer group. For
example, this prints all decisions that exist now:

    with closing(Tail(settings, "auditor", ["job.decisions"], start="beginning", once=True)) as tail:
        for record in tail.read_before(tail.ends()):
            print(record)

Only committed records are read, which is librdkafka's default. Every error becomes a `SluicegateError` that says what
to do.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeVar

from confluent_kafka import OFFSET_END, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from sluicegate.schemas.errors import LoginRefused, RecordTooLarge, SluicegateError, Unavailable
from sluicegate.schemas.events import Event
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import OUTAGE_SEC_MAX, Headers, OutputRecord, Position, Record, get_position
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import MESSAGE_BYTES_MAX, get_topic_spec, to_kafka_name, to_logical_name
from sluicegate.streams.kafka.connection import (
    FETCH_WAIT_MS,
    LOGGER,
    QUIET_AFTER_SEC,
    await_broker,
    choose_quiet_fetch_wait_ms,
    is_login_refused,
)
from sluicegate.streams.kafka.messages import Positions, poll_batch, to_record
from sluicegate.streams.keys.identity import RECORD_ID, Signer, sign_record
from sluicegate.streams.keys.logins import build_kafka_config

if TYPE_CHECKING:
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.settings import Settings

T = TypeVar("T")

PARTITIONER: Final = "murmur2_random"
"""The partitioner of Java clients; librdkafka's default would choose other partitions than the gate expects."""
DELIVERY_TIMEOUT_SEC: Final = 30.0
METADATA_TIMEOUT_SEC: Final = 10.0
POLL_SEC: Final = 0.05
ATTEMPT_SEC: Final = 1.0
"""After this long without a response, a client checks whether another broker has taken over."""
RETRY_SEC: Final = 0.2
RECORDS_PER_POLL_MAX: Final = 500
WINDOW_OFFSETS_MIN: Final = 200
WINDOW_OFFSETS_MAX: Final = 20_000
"""The first and the largest window of a backward search, in offsets. Each window costs a new connection."""
GAP_OFFSETS_MAX: Final = 2_000
"""Two wanted records that are at most this many offsets apart are read in one pass, which saves a new connection."""
CLOCK_SKEW_MS_MAX: Final = 3_600_000
"""By how much the clocks of the brokers may differ without a search by time missing a record."""
STALL_SEC_MAX: Final = 30.0
"""How long a reader waits for an open transaction, which Kafka aborts after 10 s."""

_BY_KEY: Final = -1
"""With this partition number, librdkafka chooses the partition by the record's key."""
_AUTHORIZATION_ERRORS: Final = {
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError.GROUP_AUTHORIZATION_FAILED,
    KafkaError.CLUSTER_AUTHORIZATION_FAILED,
    KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}
_UNKNOWN_TOPIC_ERRORS: Final = {
    KafkaError.UNKNOWN_TOPIC_OR_PART,
    KafkaError._UNKNOWN_TOPIC,
    KafkaError._UNKNOWN_PARTITION,
}
_SIZE_ERRORS: Final = {KafkaError.MSG_SIZE_TOO_LARGE, KafkaError.INVALID_MSG_SIZE}


class NotPermitted(SluicegateError):
    """The access rules of Kafka do not allow this to the login."""


def translate_error(error: KafkaError, user: str, operation: str) -> SluicegateError:
    """Convert a Kafka error to our exception, for ``user`` doing ``operation`` (such as "write `job.intents`")."""
    code = error.code()
    if is_login_refused(error):
        return LoginRefused(f"Kafka refused the login `{user}`; check its password in the run folder")
    if code in _AUTHORIZATION_ERRORS:
        return NotPermitted(f"the Kafka login `{user}` may not {operation}; use another login, or ask an operator")
    if code in _UNKNOWN_TOPIC_ERRORS:
        return Unavailable(
            f"`{user}` cannot {operation}: the topic does not exist or is hidden from this "
            "login; run `sluicegate up`, which creates it"
        )
    if code in _SIZE_ERRORS:
        return RecordTooLarge(
            f"`{user}` cannot {operation}: the record is larger than {MESSAGE_BYTES_MAX} bytes; send less"
        )
    return Unavailable(f"`{user}` cannot {operation}: {error.str()}; check that Kafka is running and try again")


def is_topic_refusal(error: KafkaError) -> bool:
    """Return whether an error says that a topic does not exist, or that the login may not use it."""
    return error.code() in (*_UNKNOWN_TOPIC_ERRORS, KafkaError.TOPIC_AUTHORIZATION_FAILED)


class BrokerErrors:
    """An ``error_cb`` that keeps the first fatal error, such as a wrong password."""

    def __init__(self, user: str) -> None:
        self.user = user
        self.failure: SluicegateError | None = None

    def __call__(self, error: KafkaError) -> None:
        if self.failure is None and (is_login_refused(error) or error.fatal()):
            self.failure = translate_error(error, self.user, "reach the broker")

    def check(self) -> None:
        """Raise the failure, if there is one."""
        if self.failure is not None:
            raise self.failure


def build_event_headers(event: Event | type[Event], source: str, record_id: str, extra: Headers = ()) -> Headers:
    """The CloudEvents headers (Kafka binding, binary mode) of an event, then ``extra`` such as ``traceparent``."""
    name = event.__name__ if isinstance(event, type) else type(event).__name__
    return (
        ("ce_specversion", b"1.0"),
        (RECORD_ID, record_id.encode()),
        ("ce_source", source.encode()),
        ("ce_type", f"sluicegate.{name}.v1".encode()),
        ("content-type", b"application/avro"),
        *extra,
    )


def build_signed_headers(
    signer: Signer,
    topic: str,
    event: Event,
    record_id: str,
    issued_at_ms: int,
    key: bytes,
    value: bytes,
    extra: Headers = (),
    source: str = "",
) -> Headers:
    """`build_event_headers` with a signature. ``source`` is by default the signer, ``topic`` the Kafka name."""
    signature = sign_record(signer, topic, record_id, issued_at_ms, key, value)
    return build_event_headers(event, source or signer.key_id, record_id, extra) + tuple(
        pair for pair in signature if pair[0] != RECORD_ID
    )


class RecordMetadata(NamedTuple):
    """The partition, offset and append time of a published record."""

    partition: int
    offset: int
    timestamp_ms: int


_DeliveryReport = list[tuple[KafkaError | None, Message]]
"""Empty until Kafka has answered."""


class Publisher:
    """A producer for one login; idempotent, and confirmed by all replicas. Safe to share between threads."""

    def __init__(self, settings: Settings, user: str, timeout_sec: float = DELIVERY_TIMEOUT_SEC) -> None:
        self._tenant, self._timeout_sec = settings.tenant, timeout_sec
        self._errors = BrokerErrors(user)
        connection = build_kafka_config(settings, user)
        await_broker(connection)
        self._producer = Producer(
            {
                **connection,
                "partitioner": PARTITIONER,
                "enable.idempotence": True,
                "linger.ms": 0,  # callers wait for each record
                "message.max.bytes": MESSAGE_BYTES_MAX,
                "message.timeout.ms": int(timeout_sec * 1000),
                "error_cb": self._errors,
            },
            logger=LOGGER,
        )
        self._poll_lock = threading.Lock()
        self._leaders_refreshed_at = 0.0
        with suppress(KafkaException):  # `publish` says what is wrong
            # The response makes librdkafka request its producer id now, instead of after half a second.
            self._producer.list_topics(timeout=1.0)

    def publish(self, topic: str, key: bytes, value: bytes, headers: Headers) -> RecordMetadata:
        """Write one record and wait for the delivery report. ``topic`` is the logical name.

        Raises NotPermitted, LoginRefused, RecordTooLarge or Unavailable; after Unavailable the record may still arrive.
        """
        return self.publish_all([OutputRecord(topic, key, value, headers)])[0]

    def publish_all(self, records: Sequence[OutputRecord], partition: int = _BY_KEY) -> list[RecordMetadata]:
        """As `publish`, for several records at once. After an error, any of them may have been written.

        If ``partition`` is given, the records go there instead of to the partitions of their keys.
        """
        reports = [self._produce(record, partition) for record in records]
        deadline = time.monotonic() + self._timeout_sec
        return [self._wait(record.topic, report, deadline) for record, report in zip(records, reports, strict=True)]

    def _produce(self, record: OutputRecord, partition: int) -> _DeliveryReport:
        topic, report = to_kafka_name(self._tenant, record.topic), _DeliveryReport()

        def on_delivery(error: KafkaError | None, message: Message) -> None:
            report.append((error, message))

        try:
            self._producer.produce(
                topic, record.value, record.key, partition, on_delivery=on_delivery, headers=[*record.headers]
            )
        except KafkaException as error:
            raise translate_error(error.args[0], self._errors.user, f"write `{topic}`") from None
        except BufferError:
            raise Unavailable(
                f"`{self._errors.user}` cannot write `{topic}`: too many records are waiting for Kafka; try again"
            ) from None
        return report

    def _wait(self, topic: str, report: _DeliveryReport, deadline: float) -> RecordMetadata:
        """Poll the producer until the record's delivery report has arrived, and return where the record is."""
        topic = to_kafka_name(self._tenant, topic)
        errors = self._errors
        began = time.monotonic()
        while not report:
            with self._poll_lock:  # else a thread keeps polling after another one took its report
                self._producer.poll(0 if report else POLL_SEC)
                if not report and time.monotonic() > max(began, self._leaders_refreshed_at) + ATTEMPT_SEC:
                    refresh_leaders(self._producer, topic)  # else it waits for a hung broker until the deadline
                    self._leaders_refreshed_at = time.monotonic()
            errors.check()
            if not report and time.monotonic() > deadline:
                raise Unavailable(
                    f"`{errors.user}` cannot write `{topic}`: Kafka did not answer within {self._timeout_sec:g} "
                    "s; check that `sluicegate up` is running"
                )
        delivery_error, message = report[0]
        if delivery_error is not None:
            raise translate_error(delivery_error, errors.user, f"write `{topic}`")
        return RecordMetadata(message.partition() or 0, message.offset() or 0, message.timestamp()[1])

    def check(self) -> None:
        """Raises LoginRefused or Unavailable after an error from which this producer never recovers."""
        self._errors.check()

    def publish_signed(
        self,
        signer: Signer,
        codec: Codec,
        topic: str,
        key: bytes,
        event: Event,
        record_id: str,
        issued_at_ms: int | None = None,
    ) -> RecordMetadata:
        """As `publish`, for a signed event. Its issue time is now unless another one is given, in ms."""
        value = codec.encode(event)
        issued_at_ms = wall_clock.now_ms() if issued_at_ms is None else issued_at_ms
        headers = build_signed_headers(
            signer, to_kafka_name(self._tenant, topic), event, record_id, issued_at_ms, key, value
        )
        return self.publish(topic, key, value, headers)

    def close(self) -> None:
        """Wait for records that are not yet confirmed, at most as long as the delivery timeout."""
        self._producer.flush(self._timeout_sec)


Offsets = Mapping[tuple[str, int], int]
"""An offset by logical topic and partition."""
StartPosition = Literal["beginning", "end"] | Offsets
"""Where a tail starts: at the beginning or end of all partitions, or at offsets of the given ones only."""


def create_consumer(settings: Settings, user: str, errors: BrokerErrors, **extra: Any) -> Consumer:
    """A consumer in the user's own group that commits nothing by itself. Keyword ``a_b`` sets librdkafka's ``a.b``.

    librdkafka looks for the group's coordinator even if it joins none, and retries forever if access is denied.
    """
    connection = build_kafka_config(settings, user)
    await_broker(connection)
    return Consumer(
        {
            **connection,
            "group.id": to_kafka_name(settings.tenant, user),
            "enable.auto.commit": False,
            "enable.auto.offset.store": False,
            "auto.offset.reset": "earliest",
            "error_cb": errors,
            **{name.replace("_", "."): value for name, value in extra.items()},
        },
        logger=LOGGER,
    )


def refresh_leaders(client: Consumer | Producer, topic: str) -> None:
    """Refresh the partition leaders of a topic (Kafka name). Otherwise librdkafka keeps trying a dead broker."""
    with suppress(KafkaException):
        client.list_topics(topic, timeout=ATTEMPT_SEC)


def retry_metadata_call(consumer: Consumer, topics: Iterable[str], user: str, call: Callable[[float], T]) -> T:
    """Call the broker about topics (Kafka names), retrying while leaders move. ``call`` gets a timeout in seconds.

    Raises LoginRefused or NotPermitted at once, and Unavailable after `OUTAGE_SEC_MAX` or if a topic does not exist.
    """
    began, names = time.monotonic(), sorted(set(topics))
    while True:
        try:
            return call(ATTEMPT_SEC + (time.monotonic() - began) / 5)  # a broker that is only slow gets more time
        except KafkaException as exc:
            error = translate_error(exc.args[0], user, f"read `{'`, `'.join(names)}`")
            # A broker that has just started, or a client that knows no leader, also calls a partition unknown.
            is_missing = exc.args[0].code() in _UNKNOWN_TOPIC_ERRORS and any(
                _is_missing(consumer, one) for one in names
            )
            is_transient = isinstance(error, Unavailable) and not is_missing
            if not is_transient or time.monotonic() - began > OUTAGE_SEC_MAX:
                raise error from None
        time.sleep(RETRY_SEC)
        for name in names:
            refresh_leaders(consumer, name)


def _is_missing(consumer: Consumer, topic: str) -> bool:
    """Check whether the cluster says that it has no such topic (Kafka name) for this login."""
    try:
        error = consumer.list_topics(topic, timeout=ATTEMPT_SEC).topics[topic].error
    except KafkaException:
        return False
    return error is not None and error.code() in (*_UNKNOWN_TOPIC_ERRORS, *_AUTHORIZATION_ERRORS)


def fetch_watermarks(consumer: Consumer, topic: str, partition: int, user: str) -> tuple[int, int]:
    """Fetch the first available offset and the end of a partition (Kafka name). Raises as `retry_metadata_call`."""
    tp = TopicPartition(topic, partition)
    low, high = retry_metadata_call(
        consumer, [topic], user, lambda sec: consumer.get_watermark_offsets(tp, timeout=sec)
    )
    return int(low), int(high)


def count_partitions(consumer: Consumer, topic: str, user: str) -> int:
    """How many partitions a topic has (Kafka name). Raises NotPermitted or Unavailable."""
    metadata = retry_metadata_call(
        consumer, [topic], user, lambda sec: consumer.list_topics(topic, timeout=sec)
    ).topics[topic]
    if metadata.error is not None:
        raise translate_error(metadata.error, user, f"read `{topic}`")
    return len(metadata.partitions)


class Tail:
    """Reads partitions without a consumer group. For one thread at a time."""

    def __init__(
        self,
        settings: Settings,
        user: str,
        topics: Iterable[str],
        *,
        start: StartPosition,
        key: bytes | None = None,
        once: bool = False,
        batched: bool = False,
        lasting: bool = False,
    ) -> None:
        """Connect and assign the partitions.

        Args:
            settings: Where Kafka is.
            user: The Kafka login.
            topics: The logical names of the topics to read.
            start: Where to start. With offsets, only their partitions are read, whatever ``topics`` says.
            key: Read only the partition of this key.
            once: Set this if you stop at the end. Kafka then reports the end at once, instead of waiting for more.
            batched: Let Kafka collect records for up to half a second, which costs Kafka less.
            lasting: Set this if you read for a long time. A quiet log then costs less, but `is_at_end` may be
                seconds late.

        Raises:
            SluicegateError: LoginRefused, NotPermitted or Unavailable.
        """
        self._tenant = settings.tenant
        self._errors = BrokerErrors(user)
        self._settings = settings
        self._options = {"enable_partition_eof": True, "fetch_wait_max_ms": 10 if once else FETCH_WAIT_MS}
        if once:  # by default librdkafka keeps 100,000 records of a backlog in memory, and then pauses for a second
            self._options.update(queued_min_messages=10_000, queued_max_messages_kbytes=4_096, fetch_queue_backoff_ms=5)
        if batched:
            self._options.update(fetch_min_bytes=500_000, queued_max_messages_kbytes=8_192, fetch_queue_backoff_ms=50)
        self._quiet_wait_ms = choose_quiet_fetch_wait_ms(build_kafka_config(settings, user)) if lasting else 0
        topics = tuple(topics)
        # A single partition cannot miss a fetch, so it can use the long wait from the start. Otherwise `poll` switches.
        if lasting and len(topics) == 1 and get_topic_spec(topics[0]).single_partition:
            self._options["fetch_wait_max_ms"], self._quiet_wait_ms = self._quiet_wait_ms, 0
        self.consumer = self._open_consumer()
        self._read_at, self._positions = time.monotonic(), Positions()
        self._metadata_consumer: Consumer | None = None
        self._next_offsets: dict[tuple[str, int], int] = dict(start) if not isinstance(start, str) else {}
        self._at_end: set[tuple[str, int]] = set()
        try:
            for topic_partition in self.list_partitions(topics if isinstance(start, str) else (), key):
                low, high = self.fetch_offset_range(*topic_partition)
                self._next_offsets[topic_partition] = low if start == "beginning" else high
        except SluicegateError:
            self.consumer.close()
            raise
        self._assign()

    def _open_consumer(self) -> Consumer:
        return create_consumer(self._settings, self._errors.user, self._errors, **self._options)

    def _assign(self) -> None:
        self._at_end.clear()
        self.consumer.assign(
            [
                TopicPartition(self._to_kafka_name(topic), partition, offset)
                for (topic, partition), offset in self._next_offsets.items()
            ]
        )

    def _get_metadata_consumer(self) -> Consumer:
        """Return a consumer for metadata calls. One that is fetching would respond only after its long poll."""
        if not self.consumer.assignment():
            return self.consumer
        if self._metadata_consumer is None:
            self._metadata_consumer = self._open_consumer()
        return self._metadata_consumer

    def _to_kafka_name(self, topic: str) -> str:
        return to_kafka_name(self._tenant, topic)

    def fetch_partition_count(self, topic: str) -> int:
        """Partitions of a logical topic."""
        return count_partitions(self.consumer, self._to_kafka_name(topic), self._errors.user)

    def list_partitions(self, topics: Iterable[str], key: bytes | None = None) -> list[tuple[str, int]]:
        """List all partitions of these logical topics. With ``key``, list only that key's partition of each topic."""
        places: list[tuple[str, int]] = []
        for topic in topics:
            count = self.fetch_partition_count(topic)
            if key is None:
                places += [(topic, number) for number in range(count)]
            else:
                places.append((topic, choose_partition(key, count)))
        return places

    def cluster_id(self, topic: str) -> str:
        """The id of the cluster. Name a logical topic that the login may read."""
        consumer, name = self._get_metadata_consumer(), self._to_kafka_name(topic)
        metadata = retry_metadata_call(
            consumer, [name], self._errors.user, lambda sec: consumer.list_topics(name, timeout=sec)
        )
        return str(metadata.cluster_id)

    def fetch_offset_range(self, topic: str, partition: int) -> tuple[int, int]:
        """Fetch the first available offset and the end of a partition."""
        return fetch_watermarks(self._get_metadata_consumer(), self._to_kafka_name(topic), partition, self._errors.user)

    def poll(self, timeout_sec: float) -> list[Record]:
        """The next records, perhaps none after ``timeout_sec``. Raises NotPermitted or Unavailable."""
        records: list[Record] = []
        messages = poll_batch(self.consumer, RECORDS_PER_POLL_MAX, timeout_sec)
        positions = self._positions.read(self.consumer, messages)
        for message in messages:
            error = message.error()
            if error is None:
                record = to_record(to_logical_name(self._tenant, message.topic() or ""), message)
                records.append(record)
                self._next_offsets[record.topic, record.partition] = record.offset + 1
                self._at_end.discard((record.topic, record.partition))
            elif error.code() == KafkaError._PARTITION_EOF:
                tp = (to_logical_name(self._tenant, message.topic() or ""), message.partition() or 0)
                self._next_offsets[tp] = max(self._next_offsets[tp], message.offset() or 0)
                self._at_end.add(tp)
            elif (
                error.code() in _AUTHORIZATION_ERRORS - {KafkaError.GROUP_AUTHORIZATION_FAILED}
                or error.code() in _UNKNOWN_TOPIC_ERRORS
            ):
                # A tail joins no group, so missing rights on groups do not matter.
                raise translate_error(error, self._errors.user, f"read `{message.topic()}`")
        self._errors.check()
        for (topic, partition), offset in positions.items():
            tp = (to_logical_name(self._tenant, topic), partition)
            self._next_offsets[tp] = max(self._next_offsets[tp], offset)
        if records:
            self._read_at = time.monotonic()
        elif self._quiet_wait_ms > FETCH_WAIT_MS and self.is_at_end() and self.quiet_sec > QUIET_AFTER_SEC:
            # Switch to the long wait only now, because a partition that misses the first fetch waits until that ends.
            self._options["fetch_wait_max_ms"], self._quiet_wait_ms = self._quiet_wait_ms, 0
            self.assign(self._next_offsets)
        return records

    @property
    def quiet_sec(self) -> float:
        """For how long no record was read."""
        return time.monotonic() - self._read_at

    def is_at_end(self) -> bool:
        """Whether all partitions were read to their end."""
        return len(self._at_end) == len(self._next_offsets)

    def positions(self) -> dict[tuple[str, int], int]:
        """The next offset to be read, by logical topic and partition."""
        return dict(self._next_offsets)

    def ends(self) -> dict[tuple[str, int], int]:
        """Fetch the current end offset of each partition that this tail reads."""
        # Kafka takes the timestamp `OFFSET_END` to mean the end. Asking this way needs only one request per broker.
        ends = self.offsets_at(self._next_offsets, OFFSET_END) if self._next_offsets else {}
        return {tp: ends[tp] if tp in ends else self.fetch_offset_range(*tp)[1] for tp in self._next_offsets}

    def has_reached(self, ends: Offsets) -> bool:
        """Whether everything before these offsets was read."""
        return all(offset >= ends[topic_partition] for topic_partition, offset in self._next_offsets.items())

    def read_to(self, ends: Offsets | None = None, stall_sec: float = STALL_SEC_MAX) -> Iterator[list[Record]]:
        """Read until the tail is current.

        Args:
            ends: How far to read; by default to where the partitions end now.
            stall_sec: How long to wait while nothing arrives.

        Yields:
            The records of each poll, perhaps none. They may include some from beyond ``ends``.

        Raises:
            Unavailable: Nothing arrived for ``stall_sec``; other errors as `poll`.
        """
        ends = self.ends() if ends is None else ends
        positions, moved_at = self.positions(), time.monotonic()
        while not self.has_reached(ends):
            yield self.poll(POLL_SEC)
            if self._next_offsets != positions:
                positions, moved_at = self.positions(), time.monotonic()
            elif time.monotonic() - moved_at > stall_sec:
                raise Unavailable(
                    f"the log could not be read to its end: no record arrived for {stall_sec:g} s, perhaps because a "
                    "writer keeps a transaction open; try again"
                )

    def read_before(self, ends: Offsets) -> Iterator[Record]:
        """Yield the records up to these offsets, and none beyond them. Raises as `read_to`."""
        for records in self.read_to(ends):
            yield from (record for record in records if record.offset < ends[record.topic, record.partition])

    def read_backwards(
        self, topic_partition: tuple[str, int], end: int | None = None, window_max: int = WINDOW_OFFSETS_MAX
    ) -> Iterator[list[Record]]:
        """Search one partition from its end, so that the age of the log does not matter for what is recent.

        Args:
            topic_partition: The logical topic and the partition. Afterwards the tail reads no other.
            end: The offset before which to begin; by default the end of the partition.
            window_max: The most offsets to read at once.

        Yields:
            The records of successively earlier offset ranges, the newest record first.

        Raises:
            SluicegateError: As `read_to`.
        """
        first, log_end = self.fetch_offset_range(*topic_partition)
        end = log_end if end is None else min(end, log_end)
        window = WINDOW_OFFSETS_MIN
        while end > first:
            start = max(first, end - window)
            self.assign({topic_partition: start})
            yield list(self.read_before({topic_partition: end}))[::-1]
            end = start
            window = min(8 * window, window_max)

    def assign(self, offsets: Offsets) -> None:
        """Read these partitions from these offsets, and no others."""
        if self._next_offsets:
            # A seek fails while a partition is still being opened, and assigning it again at that moment triggers an
            # assertion in librdkafka that aborts the process. So this uses a new consumer.
            old, self.consumer = self.consumer, self._open_consumer()
            old.close()
        self._next_offsets = dict(offsets)
        self._assign()

    def rewind(self, topic: str, partition: int, offset: int) -> None:
        """Read this partition again from ``offset`` if that is before the current position."""
        if offset < self._next_offsets[topic, partition]:
            self.assign({**self._next_offsets, (topic, partition): offset})

    def offsets_at(self, places: Iterable[tuple[str, int]], at_ms: int) -> dict[tuple[str, int], int]:
        """Return each partition's first offset that was appended at or after a time. Raises Unavailable.

        A partition without such a record is left out.
        """
        topic_partitions = [TopicPartition(self._to_kafka_name(topic), partition, at_ms) for topic, partition in places]
        consumer, topics = self._get_metadata_consumer(), [partition.topic for partition in topic_partitions]
        partitions = retry_metadata_call(
            consumer, topics, self._errors.user, lambda sec: consumer.offsets_for_times(topic_partitions, timeout=sec)
        )
        return {
            (to_logical_name(self._tenant, partition.topic), partition.partition): partition.offset
            for partition in partitions
            if partition.offset >= 0
        }

    def rewind_to(self, at_ms: int) -> None:
        """Read every partition again from the first record that was appended at or after a time. Raises Unavailable."""
        for topic_partition, offset in self.offsets_at(self._next_offsets, at_ms).items():
            self.rewind(*topic_partition, offset)

    def close(self) -> None:
        """Close the connections."""
        self.consumer.close()
        self.close_metadata_consumer()

    def close_metadata_consumer(self) -> None:
        """Close the second connection that `ends` and similar calls have opened. The next such call opens it again."""
        consumer, self._metadata_consumer = self._metadata_consumer, None
        if consumer is not None:
            consumer.close()


def fetch_records(settings: Settings, user: str, positions: Collection[Position]) -> dict[Position, Record]:
    """Read the records at these positions. A position that Kafka lacks is left out. Raises as `Tail.read_to`."""
    wanted, found = set(positions), dict[Position, Record]()
    if not wanted:
        return found
    with closing(Tail(settings, user, (), start={}, once=True)) as tail:
        kept = {place: range(*tail.fetch_offset_range(*place)) for place in {position[:2] for position in wanted}}
        unread = sorted(position for position in wanted if position[2] in kept[position[:2]])
        while unread:
            # Each pass reads one span per partition. The span grows until the next wanted record is too far away.
            starts: dict[tuple[str, int], int] = {}
            ends: dict[tuple[str, int], int] = {}
            for topic, partition, offset in unread:
                if offset <= ends.get((topic, partition), offset) + GAP_OFFSETS_MAX:
                    starts.setdefault((topic, partition), offset)
                    ends[topic, partition] = offset + 1
            tail.assign(starts)
            found |= {at: record for record in tail.read_before(ends) if (at := get_position(record)) in wanted}
            unread = [position for position in unread if position[2] >= ends[position[:2]]]
    return found
