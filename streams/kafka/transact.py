"""Commit records and consumed offsets in one Kafka transaction, safely even if a broker fails.

The Quix engine and the workers both use `Transactor`.

A transaction ends in one of three ways:

- Kafka confirms the commit.
- It fails before a commit was requested. Then it can never be committed: `NothingWritten`, and the caller retries.
- The commit has no clear answer: `IndeterminateCommit`, and the caller must read the outcome from the log.

librdkafka does not implement its part of KIP-890, so Kafka cannot tell which transaction a request belongs to. If a
connection breaks, librdkafka retries the request, succeeds, and reports nothing. The first one may still arrive during
the next transaction, and commit half of it or put old offsets into it. So a producer that lost a connection during a
transaction never begins another. A new one with the same id takes its place. Its ``init_transactions`` ends what is
open and raises the epoch, so that Kafka refuses all requests still in flight. A connection that is lost between two
transactions carries no such request, and is harmless.
"""

from __future__ import annotations

import logging
import time
import weakref
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Final, NoReturn

import msgspec
from confluent_kafka import KafkaError, KafkaException, Message, Producer, TopicPartition

from sluicegate.schemas.errors import IndeterminateCommit, LoginRefused, SluicegateError, Unavailable
from sluicegate.streams.contract.engine import TRANSACTION_TIMEOUT_MS, OutputRecord, check_output_size
from sluicegate.streams.contract.topics import DEFAULT_TENANT, MESSAGE_BYTES_MAX, to_kafka_name
from sluicegate.streams.kafka.client import NotPermitted, is_topic_refusal, translate_error
from sluicegate.streams.kafka.connection import (
    ConnectionLossLogger,
    await_broker,
    describe_refused_login,
    is_login_refused,
)
from sluicegate.streams.process.threads import start_thread

log = logging.getLogger(__name__)

START_SEC_MAX: Final = 30.0
RESTART_SEC_MAX: Final = 1.0
"""How long a transaction waits for a new producer, or for an abort. The producer keeps connecting afterwards."""
OFFSETS_TIMEOUT_SEC: Final = 3.0
"""The timeout for sending offsets, before a new producer retries. It doubles on failure, in case Kafka is slow."""
COMMIT_TIMEOUT_FACTOR: Final = 1.5
"""A commit waits this many transaction timeouts, so that the next coordinator can answer for one that died."""
_FENCED: Final = {KafkaError._FENCED, KafkaError.PRODUCER_FENCED, KafkaError.INVALID_PRODUCER_EPOCH}


class NothingWritten(SluicegateError):
    """The transaction was aborted and wrote nothing. The same `Transactor` may try again."""


class ProducerFenced(IndeterminateCommit):
    """Another process uses the same transactional id now. This one must not take it back."""


class WrittenRecord(msgspec.Struct, frozen=True):
    """The position of one output in the log; ``timestamp_ms`` is its append time."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int


class _WeakProducer(Producer):  # type: ignore[misc]  # confluent-kafka has no types
    """A producer that can have weak references."""


class Transactor:
    """A transactional producer with a stable id. For one thread at a time.

    A new one stops any older one with the same id and ends its open transaction. ``options`` are further settings of
    librdkafka.
    """

    def __init__(
        self,
        connection: Mapping[str, str],
        transactional_id: str,
        *,
        tenant: str = DEFAULT_TENANT,
        timeout_ms: int = TRANSACTION_TIMEOUT_MS,
        options: Mapping[str, int] | None = None,
    ) -> None:
        """Raises LoginRefused, Unavailable or IndeterminateCommit if Kafka cannot be used."""
        await_broker(connection)
        self._connection = connection
        self._tenant = tenant
        self._id = transactional_id
        self._timeout_sec = timeout_ms / 1000
        self._options = {
            **connection,
            "client.id": transactional_id,
            "transactional.id": transactional_id,
            "transaction.timeout.ms": timeout_ms,
            "socket.timeout.ms": timeout_ms // 2,
            "partitioner": "murmur2_random",
            "retry.backoff.ms": 5,
            "message.max.bytes": MESSAGE_BYTES_MAX,
            "debug": "broker",  # for `ConnectionLossLogger`
            **(options or {}),
        }
        self._deadline = 0.0
        self._offsets_sec = OFFSETS_TIMEOUT_SEC
        self._delivery_error: KafkaError | None = None
        self._fatal_error: SluicegateError | None = None
        self._recreate_producer()
        if not self._try_init_transactions(START_SEC_MAX):
            raise Unavailable(f"`{self._id}` cannot start a transaction within {START_SEC_MAX:g} s; check Kafka")

    def _recreate_producer(self) -> None:
        """Replace the producer. The new producer at once starts to end any open transaction, so readers can go on."""
        self._loss_logger = ConnectionLossLogger()
        self._started = False
        # A producer has no `close`: it ends with its last reference. And if a call into confluent-kafka fails while an
        # exception is handled, that exception stays for ever, with its frames. So frames get only a weak reference.
        self._owned = _WeakProducer({**self._options, "error_cb": self._on_error}, logger=self._loss_logger)
        self._producer: Producer = weakref.proxy(self._owned)
        # Each call tries another broker. Left alone, librdkafka tries one per second, and requests its id late.
        for _ in range(5):
            with suppress(KafkaException):
                self._producer.list_topics(timeout=RESTART_SEC_MAX / 5)
                break
        with suppress(SluicegateError):  # the next transaction raises it; the last one may have been committed
            self._try_init_transactions(0.05)

    def _try_init_transactions(self, wait_sec: float) -> bool:
        """Wait for the producer to get its epoch, and return whether it did. Raises any fatal error."""
        if self._fatal_error is None and not self._started:
            try:
                self._producer.init_transactions(wait_sec)
                self._started = True
            except KafkaException as exc:
                if not exc.args[0].retriable():
                    self._fatal_error = self._make_fatal_error("no transaction can be started", exc.args[0])
        if self._fatal_error is not None:
            raise self._fatal_error
        return self._started

    def poll(self) -> None:
        """Drain librdkafka's log queue, which grows otherwise. Call it periodically while nothing is committed."""
        with suppress(KafkaException):  # a fatal error persists, so the next transaction raises it
            self._producer.poll(0)

    def close(self) -> None:
        """Close the connection; nothing can be committed afterwards."""
        del self._owned

    @property
    def _remaining_sec(self) -> float:
        """How long the open transaction may still take."""
        return max(self._deadline - time.monotonic(), 0.0)

    def commit(
        self,
        outputs: Sequence[OutputRecord],
        offsets: Sequence[TopicPartition] = (),
        group: Any = None,
    ) -> list[WrittenRecord]:
        """Write all outputs and commit the group's offsets (the next to read), or do neither.

        With offsets ``group`` is needed: the consumer's ``consumer_group_metadata()``. Kafka then refuses the commit of
        a member that has lost its partitions, but only if its consumer has a static id. Outputs have logical topic
        names, offsets have Kafka names.

        Raises RecordTooLarge before anything is written. Raises NothingWritten if the transaction was aborted, or
        NotPermitted if access rules were the reason and trying again is useless. Raises IndeterminateCommit if the
        outcome is unknown, and `ProducerFenced` if a newer process has the same id; then no further commit is possible.
        """
        for output in outputs:
            check_output_size(output)
        written: list[WrittenRecord | None] = [None] * len(outputs)

        def write(producer: Producer) -> None:
            for index, output in enumerate(outputs):
                self._produce(output, index, written)
            if offsets:
                self.add_offsets(offsets, group)

        self.transact(write)
        delivered = [record for record in written if record is not None]
        if len(delivered) != len(outputs):
            self._fatal_error = IndeterminateCommit(
                f"a commit of `{self._id}` was not reported as delivered; restart the process"
            )
            raise self._fatal_error
        return delivered

    def _produce(self, output: OutputRecord, index: int, written: list[WrittenRecord | None]) -> None:
        def report(error: KafkaError | None, message: Message) -> None:
            if error is not None:
                self._delivery_error = self._delivery_error or error
            else:
                written[index] = WrittenRecord(
                    output.topic, message.partition() or 0, message.offset() or 0, message.timestamp()[1]
                )

        name = to_kafka_name(self._tenant, output.topic)
        while True:
            try:
                self._producer.produce(
                    name, output.value, output.key, output.partition, headers=list(output.headers), on_delivery=report
                )
                return
            except BufferError:
                self._producer.poll(0.1)

    def transact(self, write: Callable[[Producer], None]) -> None:
        """Commit what ``write`` gives to the producer and to `add_offsets`. Raises as `commit`."""
        self.poll()
        if not self._try_init_transactions(RESTART_SEC_MAX):
            raise NothingWritten(f"`{self._id}` is still connecting to Kafka; try again")
        self.poll()
        self._loss_logger.lost, self._delivery_error = False, None
        self._deadline = time.monotonic() + self._timeout_sec
        try:
            self._producer.begin_transaction()
            write(self._producer)
            self.flush()
        except KafkaException as exc:
            self._abort(exc.args[0])
        try:
            self._producer.commit_transaction(self._timeout_sec * COMMIT_TIMEOUT_FACTOR)
        except KafkaException as exc:
            self._fatal_error = self._make_fatal_error("a commit was not confirmed", exc.args[0])
            raise self._fatal_error from exc
        if self._has_lost_connection():
            log.info("`%s` lost a connection during a transaction that is committed; it connects again", self._id)
            self._recreate_producer()

    def flush(self) -> None:
        """Wait until Kafka has the records of the open transaction. Only for the ``write`` of `transact`."""
        waiting = self._producer.flush(self._remaining_sec)
        while waiting and self._remaining_sec:  # a log line that has just arrived counts, too
            waiting = self._producer.flush(self._remaining_sec)
        if self._delivery_error is not None:
            raise KafkaException(self._delivery_error)
        if not self._remaining_sec:  # Kafka may abort it at any moment now, and a commit would have no clear answer
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))

    def add_offsets(self, offsets: Sequence[TopicPartition], group: Any) -> None:
        """Add offsets to the open transaction. Only for the ``write`` of `transact`.

        librdkafka ignores the timeout while it waits for a coordinator that is gone. So another thread calls it, and
        may be abandoned with its producer. That producer is never asked to commit.
        """
        producer = self._producer
        wait_sec = min(self._offsets_sec, self._remaining_sec)
        sent = Future[None]()

        def send() -> None:
            try:
                sent.set_result(producer.send_offsets_to_transaction(list(offsets), group, self._timeout_sec))
            except Exception as error:  # noqa: BLE001  # raised in the caller's thread
                sent.set_exception(error)

        start_thread("offsets", send)
        try:
            sent.result(wait_sec)
        except TimeoutError:
            self._loss_logger.lost = True
            self._offsets_sec = min(2 * self._offsets_sec, self._timeout_sec)
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT, "its offsets got no answer")) from None
        self._offsets_sec = OFFSETS_TIMEOUT_SEC

    def _has_lost_connection(self) -> bool:
        self.poll()
        return self._loss_logger.lost

    def _is_fenced(self, error: KafkaError) -> bool:
        """Check whether another process took the id. Kafka gives the same error for a transaction that timed out."""
        return error.code() in _FENCED and self._remaining_sec > 0 and not self._has_lost_connection()

    def _abort(self, error: KafkaError) -> NoReturn:
        """Abort before any commit was requested. Raises NothingWritten, NotPermitted or `ProducerFenced`."""
        usable = self._remaining_sec > 0 and not self._has_lost_connection()
        try:
            if usable:
                self._producer.abort_transaction(RESTART_SEC_MAX)
        except KafkaException as exc:
            if self._is_fenced(exc.args[0]):
                self._fatal_error = self._make_fatal_error("a transaction was not aborted", exc.args[0])
                raise self._fatal_error from exc
            usable = False
        # A producer remembers for minutes that a topic was missing or forbidden, even if that has been corrected.
        is_topic_refused = any(cause is not None and is_topic_refusal(cause) for cause in (error, self._delivery_error))
        if not usable or is_topic_refused or self._has_lost_connection():
            self._recreate_producer()
        # A denial comes in the delivery report or from the call; in that case the report may only say "purged".
        for cause in (error, self._delivery_error):
            translated = None if cause is None else translate_error(cause, self._id, "write what it was told to")
            if isinstance(translated, NotPermitted):
                raise translated
        raise NothingWritten(f"the transaction of `{self._id}` was aborted: {error.str()}; try again")

    def _make_fatal_error(self, operation: str, error: KafkaError) -> IndeterminateCommit:
        if self._is_fenced(error):
            return ProducerFenced(
                f"another process uses the name `{self._id}` now; give each instance a different name"
            )
        return IndeterminateCommit(f"`{self._id}`: {operation}: {error.str()}")

    def _on_error(self, error: KafkaError) -> None:
        if is_login_refused(error):
            self._fatal_error = LoginRefused(describe_refused_login(self._connection))
