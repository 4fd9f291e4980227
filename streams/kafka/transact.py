"""Kafka transactions over records and consumed offsets that outlive the failure of a broker; for engines and workers.

A transaction ends in one of three ways:

- Kafka confirms the commit.
- It fails before a commit was asked for. Then it can never be committed: `NothingWritten`, and the caller tries again.
- The commit has no clear answer: `IndeterminateCommit`, and the caller must find out from the log where it stands.

librdkafka does not implement its part of KIP-890, so Kafka cannot tell which transaction a request belongs to. If a
connection breaks, librdkafka repeats the request, succeeds, and reports nothing. The first one may still arrive during
the next transaction, and commit half of it or put old offsets into it. So a producer that lost a connection during a
transaction never begins another. A new one with the same id takes its place. Its ``init_transactions`` ends what is
open and raises the epoch, so that Kafka refuses all that is still on its way. A connection that is lost between two
transactions carries no such request, and means nothing.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Final, NoReturn

import msgspec
from confluent_kafka import KafkaError, KafkaException, Message, Producer, TopicPartition

from sluicegate.schemas.errors import IndeterminateCommit, LoginRefused, SluicegateError, Unavailable
from sluicegate.streams.contract.engine import TRANSACTION_TIMEOUT_MS, Out, check_out
from sluicegate.streams.contract.topics import DEFAULT_TENANT, MESSAGE_BYTES_MAX, physical
from sluicegate.streams.kafka.client import NotPermitted, error_for
from sluicegate.streams.kafka.connection import LossLog, await_broker, login_message, refuses_login

log = logging.getLogger(__name__)

START_SEC_MAX: Final = 30.0
RESTART_SEC_MAX: Final = 1.0
"""How long a transaction waits for a new producer, or for an abort. The producer goes on connecting afterwards."""
OFFSETS_SEC: Final = 3.0
"""How long offsets may take before a new producer tries. It doubles while they fail, in case Kafka is only slow."""
COMMIT_TIMEOUTS: Final = 1.5
"""A commit waits for so many transaction timeouts, so that the next coordinator can answer for one that died."""
_FENCED: Final = {KafkaError._FENCED, KafkaError.PRODUCER_FENCED, KafkaError.INVALID_PRODUCER_EPOCH}


class NothingWritten(SluicegateError):
    """The transaction was aborted and wrote nothing. The same `Transactor` may try again."""


class Replaced(IndeterminateCommit):
    """Another process uses the same transactional id now. This one must not take it back."""


class Written(msgspec.Struct, frozen=True):
    """The place of one output in the log; ``timestamp_ms`` is its append time."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int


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
            "debug": "broker",  # for `LossLog`
            **(options or {}),
        }
        self._deadline = 0.0
        self._offsets_sec = OFFSETS_SEC
        self._undelivered: KafkaError | None = None
        self._ended: SluicegateError | None = None
        self._begin_anew()
        if not self._starts(START_SEC_MAX):
            raise Unavailable(f"`{self._id}` cannot start a transaction within {START_SEC_MAX:g} s; check Kafka")

    def _begin_anew(self) -> None:
        """Replace the producer. The new one begins at once to end the open transaction, for which readers wait."""
        self._losses = LossLog()
        self._started = False
        self._producer = Producer({**self._options, "error_cb": self._observe}, logger=self._losses)
        for _ in range(5):  # each call tries a broker; by itself it tries one a second, and asks for its id late
            with suppress(KafkaException):
                self._producer.list_topics(timeout=RESTART_SEC_MAX / 5)
                break
        with suppress(SluicegateError):  # the next transaction raises it; the last one may have been committed
            self._starts(0.05)

    def _starts(self, wait_sec: float) -> bool:
        """Whether the producer has its epoch by then. Raises what has ended this transactor."""
        if self._ended is None and not self._started:
            try:
                self._producer.init_transactions(wait_sec)
                self._started = True
            except KafkaException as exc:
                if not exc.args[0].retriable():
                    self._ended = self._unknown("no transaction can be started", exc.args[0])
        if self._ended is not None:
            raise self._ended
        return self._started

    def poll(self) -> None:
        """Take librdkafka's log lines, which pile up otherwise. Call it now and then while nothing is committed."""
        with suppress(KafkaException):  # a fatal error stays, and the next transaction meets it
            self._producer.poll(0)

    def close(self) -> None:
        """Close the connection; nothing can be committed afterwards."""
        del self._producer

    @property
    def _left_sec(self) -> float:
        """How long the open transaction may still take."""
        return max(self._deadline - time.monotonic(), 0.0)

    def commit(
        self,
        outs: Sequence[Out],
        offsets: Sequence[TopicPartition] = (),
        group: Any = None,
    ) -> list[Written]:
        """Write all outputs and commit the group's offsets (the next to read), or do neither.

        With offsets ``group`` is needed: the consumer's ``consumer_group_metadata()``. Kafka then refuses the commit of
        a member that has lost its partitions, but only if its consumer has a static id. Outputs have logical topic
        names, offsets have Kafka names.

        Raises RecordTooLarge before anything is written. Raises NothingWritten if the transaction was aborted, or
        NotPermitted if access rules were the reason and trying again is useless. Raises IndeterminateCommit if the
        outcome is unknown, and Replaced if a newer process has the same id; then nothing more can be committed here.
        """
        for out in outs:
            check_out(out)
        written: list[Written | None] = [None] * len(outs)

        def write(producer: Producer) -> None:
            for at, out in enumerate(outs):
                self._produce(out, at, written)
            if offsets:
                self.add_offsets(offsets, group)

        self.transact(write)
        found = [at for at in written if at is not None]
        if len(found) != len(outs):
            self._ended = IndeterminateCommit(
                f"a commit of `{self._id}` was not reported as delivered; restart the process"
            )
            raise self._ended
        return found

    def _produce(self, out: Out, at: int, written: list[Written | None]) -> None:
        def report(error: KafkaError | None, message: Message) -> None:
            if error is not None:
                self._undelivered = self._undelivered or error
            else:
                written[at] = Written(
                    out.topic, message.partition() or 0, message.offset() or 0, message.timestamp()[1]
                )

        name = physical(self._tenant, out.topic)
        while True:
            try:
                self._producer.produce(name, out.value, out.key, headers=list(out.headers), on_delivery=report)
                return
            except BufferError:
                self._producer.poll(0.1)

    def transact(self, write: Callable[[Producer], None]) -> None:
        """Commit what ``write`` gives to the producer and to `add_offsets`. Raises as `commit`."""
        self.poll()
        if not self._starts(RESTART_SEC_MAX):
            raise NothingWritten(f"`{self._id}` is still connecting to Kafka; try again")
        self.poll()
        self._losses.lost, self._undelivered = False, None
        self._deadline = time.monotonic() + self._timeout_sec
        try:
            self._producer.begin_transaction()
            write(self._producer)
            self.flush()
        except KafkaException as exc:
            self._abort(exc.args[0])
        try:
            self._producer.commit_transaction(self._timeout_sec * COMMIT_TIMEOUTS)
        except KafkaException as exc:
            self._ended = self._unknown("a commit was not confirmed", exc.args[0])
            raise self._ended from exc
        if self._lost():
            log.info("`%s` lost a connection during a transaction that is committed; it connects anew", self._id)
            self._begin_anew()

    def flush(self) -> None:
        """Wait until Kafka has the records of the open transaction. Only for the ``write`` of `transact`."""
        waiting = self._producer.flush(self._left_sec)
        while waiting and self._left_sec:  # a log line that has just arrived counts, too
            waiting = self._producer.flush(self._left_sec)
        if self._undelivered is not None:
            raise KafkaException(self._undelivered)
        if not self._left_sec:  # Kafka may abort it at any moment now, and a commit would have no clear answer
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))

    def add_offsets(self, offsets: Sequence[TopicPartition], group: Any) -> None:
        """Add offsets to the open transaction. Only for the ``write`` of `transact`.

        librdkafka ignores the timeout while it waits for a coordinator that is gone. So another thread calls it, and
        may be left behind with its producer. That one is never asked to commit.
        """
        producer, wait_sec, sent = self._producer, min(self._offsets_sec, self._left_sec), Future[None]()

        def send() -> None:
            try:
                sent.set_result(producer.send_offsets_to_transaction(list(offsets), group, self._timeout_sec))
            except Exception as error:  # noqa: BLE001  # raised in the caller's thread
                sent.set_exception(error)

        threading.Thread(target=send, name="offsets", daemon=True).start()
        try:
            sent.result(wait_sec)
        except TimeoutError:
            self._losses.lost = True
            self._offsets_sec = min(2 * self._offsets_sec, self._timeout_sec)
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT, "its offsets got no answer")) from None
        self._offsets_sec = OFFSETS_SEC

    def _lost(self) -> bool:
        self.poll()
        return self._losses.lost

    def _replaced(self, error: KafkaError) -> bool:
        """Whether another process took the id. Kafka says the same of a transaction that took too long."""
        return error.code() in _FENCED and self._left_sec > 0 and not self._lost()

    def _abort(self, error: KafkaError) -> NoReturn:
        """End a transaction for which no commit was asked. Raises NothingWritten, NotPermitted or Replaced."""
        usable = self._left_sec > 0 and not self._lost()
        try:
            if usable:
                self._producer.abort_transaction(RESTART_SEC_MAX)
        except KafkaException as exc:
            if self._replaced(exc.args[0]):
                self._ended = self._unknown("a transaction was not aborted", exc.args[0])
                raise self._ended from exc
            usable = False
        if not usable or self._lost():
            self._begin_anew()
        # Kafka says it of the record, or at once of the call; then the record may only say that it was thrown away.
        for each in (error, self._undelivered):
            refused = None if each is None else error_for(each, self._id, "write what it was told to")
            if isinstance(refused, NotPermitted):
                raise refused
        raise NothingWritten(f"the transaction of `{self._id}` was aborted: {error.str()}; try again")

    def _unknown(self, what: str, error: KafkaError) -> IndeterminateCommit:
        if self._replaced(error):
            return Replaced(f"another process uses the name `{self._id}` now; give each instance its own")
        return IndeterminateCommit(f"`{self._id}`: {what}: {error.str()}")

    def _observe(self, error: KafkaError) -> None:
        if refuses_login(error):
            self._ended = LoginRefused(login_message(self._connection))
