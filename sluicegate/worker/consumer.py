"""Read a worker's grants from the Kafka topic `job.grants.<pool>`, and keep them until the worker takes them.

The consumer never commits anything itself. The worker commits its new positions in the same transaction as its
`Started` events, so that a crash can neither lose a grant nor start it twice. One round of its loop looks like this:

    grants.poll(timeout_sec)                         # read more grants into `grants.waiting`
    taken = ...                                      # those that start, lapse or are refused now
    records, offsets = grants.build_commit(taken)    # commit these together with the events
    grants.mark_taken(taken)                         # only after that commit has succeeded

Grants can be taken out of order. `partition_state.py` explains how a position records that, `positions.py` where it is
stored, and `withdrawals.py` how a worker with a backlog learns of cancellations.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Iterable
from functools import partial
from itertools import accumulate
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition
from msgspec.structs import replace

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError, Unavailable, Undecodable
from sluicegate.schemas.events import Grant, GrantWithdrawn, Lookup
from sluicegate.schemas.ids import WITHDRAWAL_LAG_SEC_MAX
from sluicegate.streams.contract.engine import OUTAGE_SEC_MAX, SESSION_TIMEOUT_MS, OutputRecord
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import GRANTS_PREFIX, to_kafka_name
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.kafka.client import (
    BrokerErrors,
    count_partitions,
    create_consumer,
    fetch_records,
    translate_error,
)
from sluicegate.streams.kafka.connection import choose_session_timeout_ms
from sluicegate.streams.kafka.messages import poll_batch, to_record
from sluicegate.streams.kafka.transact import ProducerFenced
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.worker.large_grants import LargeGrants
from sluicegate.worker.lookups import Question
from sluicegate.worker.partition_state import WAITING_MAX, PartitionState, WaitingGrant
from sluicegate.worker.positions import build_position_record, encode_metadata, load_partition_states
from sluicegate.worker.withdrawals import WithdrawalScanner

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

POLL_INTERVAL_MS_MAX: Final = 60_000
RECORDS_PER_POLL_MAX: Final = 2_000
"""How many records one round of the worker's loop reads, so that heartbeats and stop commands need not wait."""
PREFETCH_KBYTES_MAX: Final = 16_384
FULL_SEC_MAX: Final = 0.5
"""How long a worker with `WAITING_MAX` waiting grants merely skips polling.

After that it pauses the consumer. It does not pause at once, because a pause discards all prefetched records.
"""
SCANNER_IDLE_SEC_MAX: Final = 30.0
"""How long after its last backlog a worker keeps the scanner, whose start delays jobs by a moment."""
PASSED_SEC_MAX: Final = 5.0
"""How long the position may stay behind lookups that were read. A pool that only answers lookups takes no grants."""
_LOGGER: Final = logging.getLogger("sluicegate.worker")
_TRANSIENT_CODES: Final = {KafkaError._PARTITION_EOF, KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN}
_FENCED_TEXT: Final = KafkaError(KafkaError.FENCED_INSTANCE_ID).str()
"""librdkafka gives all fatal errors the same code, so only the text tells them apart."""


class MemberFenced(ProducerFenced):
    """Kafka has given this worker's place in its consumer group to another connection with the same name."""


class LeftGroup(Unavailable):
    """The worker has not polled for `POLL_INTERVAL_MS_MAX`, usually because it was frozen. It needs a new consumer."""


def _get_age_sec(waiting: WaitingGrant) -> float:
    return (now_ms() - waiting.record.timestamp_ms) / 1000


def _group_offsets(grants: Iterable[WaitingGrant]) -> dict[int, list[int]]:
    """Return the offsets of these grants by partition."""
    grouped: dict[int, list[int]] = {}
    for waiting in grants:
        grouped.setdefault(waiting.record.partition, []).append(waiting.record.offset)
    return grouped


class GrantConsumer:
    """Reads the partitions of grants that Kafka has assigned to this worker. Only one thread may use it."""

    def __init__(self, settings: Settings, user: str, member: str, pool: str, codec: Codec) -> None:
        self._settings, self._codec, self._user, self._member = settings, codec, user, member
        self._pool, self._logical_topic = pool, GRANTS_PREFIX + pool
        self._topic = to_kafka_name(settings.tenant, self._logical_topic)
        self._errors = BrokerErrors(user)
        self._consumer: Consumer = create_consumer(
            settings,
            user,
            self._errors,
            group_instance_id=member,
            session_timeout_ms=choose_session_timeout_ms(build_kafka_config(settings, user)),
            heartbeat_interval_ms=SESSION_TIMEOUT_MS // 3,
            max_poll_interval_ms=POLL_INTERVAL_MS_MAX,
            partition_assignment_strategy="range",
            queued_max_messages_kbytes=PREFETCH_KBYTES_MAX,
            fetch_queue_backoff_ms=10,  # by default it pauses for a second whenever it is ahead of us
        )
        self._large_grants = LargeGrants(codec, partial(fetch_records, settings, user))
        self._waiting: list[WaitingGrant] | None = None
        """The value of `waiting`, or None if it has changed."""
        self._partition_states: dict[int, PartitionState] = {}
        self._partition_count = 0
        self._had_capacity_at = 0.0
        self._paused = self._was_assigned = self._is_closing = False
        self._scanner: WithdrawalScanner | None = None
        self._was_reassigned = False
        self._had_backlog_at = 0.0
        self._questions: list[Question] = []
        self._passed: dict[int, tuple[float, WaitingGrant]] = {}
        """For each partition, when and where the first lookup since its last commit was read."""
        self._consumer.subscribe(
            [self._topic], on_assign=self._on_assign, on_revoke=self._on_revoke, on_lost=self._on_revoke
        )

    @property
    def assigned(self) -> bool:
        """Whether Kafka has made an assignment for this worker, even an empty one."""
        return self._was_assigned

    def _on_assign(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        """Take over partitions, and leave any error for `poll` to raise.

        A callback must not raise. confluent-kafka would go on to its next callback with the exception still set, which
        ends in a SystemError. `close` also runs this callback if an assignment is pending, as it is after a freeze.
        """
        if self._is_closing:
            return
        try:
            self._take_over(consumer, partitions)
        except KafkaException as error:
            self._errors.failure = translate_error(error.args[0], self._user, f"read `{self._topic}`")
        except SluicegateError as error:
            self._errors.failure = error

    def _take_over(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        # Do not call `list_topics` here. It clears confluent-kafka's state of the current poll, and the next callback
        # in the same poll, even one for a log line, then aborts the process.
        committed = consumer.committed(partitions, timeout=OUTAGE_SEC_MAX) if partitions else []
        for position in committed:
            if position.error is not None:
                raise KafkaException(position.error)
        metadata = {position.partition: position.metadata or "" for position in committed}
        states = load_partition_states(self._settings, self._user, self._pool, metadata)
        self._partition_states, self._waiting = states, None
        assignment = [
            TopicPartition(self._topic, partition, state.read_to or OFFSET_BEGINNING)
            for partition, state in states.items()
        ]
        consumer.assign(assignment)
        consumer.resume(assignment)  # a partition that was paused when it was revoked would stay paused
        self._was_assigned, self._was_reassigned, self._paused = True, True, False

    def _on_revoke(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        self._partition_count = 0  # count again later: new partitions may have caused this rebalance
        self._was_reassigned = True
        for waiting in self.waiting:  # a rebalance takes all partitions
            self._large_grants.forget(waiting)
        self._partition_states, self._waiting, self._passed = {}, None, {}

    @property
    def waiting(self) -> list[WaitingGrant]:
        """The grants that were read but not taken, the oldest first. `restore` adds the payloads of large ones."""
        if self._waiting is None:
            timed: list[tuple[int, WaitingGrant]] = []
            for state in self._partition_states.values():
                # With the running maximum, a partition keeps its order even if the broker's clock was set back.
                times_ms = accumulate((waiting.record.timestamp_ms for waiting in state.waiting.values()), max)
                timed += zip(times_ms, state.waiting.values(), strict=True)
            self._waiting = [waiting for _, waiting in sorted(timed, key=itemgetter(0))]
        return self._waiting

    def restore(self, waiting: WaitingGrant) -> WaitingGrant:
        """Return a waiting grant with its payload. Raises Unavailable."""
        return self._large_grants.restore(waiting, self.waiting)

    def take_questions(self) -> list[Question]:
        """Remove and return the lookups that were read. They count as taken, without a commit of their own."""
        questions, self._questions = self._questions, []
        return questions

    def list_passed(self) -> list[WaitingGrant]:
        """Return a lookup of each partition whose position is due. Commit these like grants that were taken."""
        now = time.monotonic()
        return [waiting for read_at, waiting in self._passed.values() if now - read_at > PASSED_SEC_MAX]

    def list_withdrawn(self) -> set[str]:
        """Return the ids of the grants that were withdrawn and may still be waiting."""
        read = {waiting.withdraws for waiting in self.waiting if waiting.withdraws is not None}
        return read if self._scanner is None else read | self._scanner.withdrawals.keys()

    def may_be_withdrawn(self, waiting: WaitingGrant) -> bool:
        """Return whether a withdrawal of this grant could be in the part of the backlog that nobody has read yet."""
        is_current = self._scanner is not None and self._scanner.is_current(waiting.record.partition)
        return not is_current and _get_age_sec(waiting) > WITHDRAWAL_LAG_SEC_MAX

    def poll(self, timeout_sec: float) -> None:
        """Read more grants if there is room, look for withdrawals in the backlog, and handle rebalances.

        Raises LoginRefused, NotPermitted, ProducerFenced or Unavailable.
        """
        self._read_grants(timeout_sec)
        self._scan_backlog()

    def _scan_backlog(self) -> None:
        now = time.monotonic()
        waiting = self.waiting
        # The scanner starts early, so that it is ready when a grant needs it.
        has_backlog = len(waiting) >= WAITING_MAX or any(
            _get_age_sec(one) > WITHDRAWAL_LAG_SEC_MAX / 2 for one in waiting[:1]
        )
        if has_backlog:
            self._had_backlog_at = now
        if self._was_reassigned or now - self._had_backlog_at > SCANNER_IDLE_SEC_MAX:
            self._close_scanner()
        self._was_reassigned = False
        read_to = {partition: state.read_to for partition, state in self._partition_states.items()}
        if has_backlog and self._scanner is None:
            self._scanner = WithdrawalScanner(self._settings, self._user, self._topic, self._codec, read_to)
        if self._scanner is not None:
            self._scanner.poll(read_to)

    def _close_scanner(self) -> None:
        scanner, self._scanner = self._scanner, None
        if scanner is not None:
            scanner.close()

    def _read_grants(self, timeout_sec: float) -> None:
        capacity = WAITING_MAX - len(self.waiting)
        if capacity > 0:
            self._had_capacity_at = time.monotonic()
        elif time.monotonic() - self._had_capacity_at < FULL_SEC_MAX:
            time.sleep(timeout_sec)
            return
        self._set_paused(capacity <= 0)
        self._count_partitions()  # count before polling, or Kafka's answer would have to wait behind an open fetch
        try:
            messages = poll_batch(self._consumer, min(max(capacity, 1), RECORDS_PER_POLL_MAX), timeout_sec)
        except KafkaException as error:
            raise translate_error(error.args[0], self._user, f"read `{self._topic}`") from None
        for message in messages:
            kafka_error = message.error()
            if kafka_error is None:
                self._add_message(message)
            elif _FENCED_TEXT in kafka_error.str():
                raise MemberFenced(
                    f"another worker uses the name `{self._member}` now; give each worker a different `instance`"
                )
            elif kafka_error.code() == KafkaError._MAX_POLL_EXCEEDED:
                raise LeftGroup(f"`{self._member}` stood still for so long that it has lost its partitions")
            elif kafka_error.code() not in _TRANSIENT_CODES and not kafka_error.retriable():
                raise translate_error(kafka_error, self._user, f"read `{self._topic}`")
        self._errors.check()

    def _count_partitions(self) -> int:
        self._partition_count = self._partition_count or count_partitions(self._consumer, self._topic, self._user)
        return self._partition_count

    def _set_paused(self, paused: bool) -> None:
        if paused != self._paused:
            assignment = self._consumer.assignment()
            if paused:
                self._consumer.pause(assignment)
            else:
                self._consumer.resume(assignment)
            self._paused = paused

    def _add_message(self, message: Any) -> None:
        record = to_record(self._logical_topic, message)
        state = self._partition_states.get(record.partition)
        if state is None:
            return
        try:
            event = self._codec.decode(record.value)
        except Undecodable as error:
            _LOGGER.warning("skipped record %d of %s, which is not a grant: %s", record.offset, self._topic, error)
            event = None
        if isinstance(event, Lookup):
            if state.add(passed := WaitingGrant(replace(record, value=b""), None)):
                del state.waiting[record.offset]
                self._questions.append(Question(record, event))
                self._passed.setdefault(record.partition, (time.monotonic(), passed))
            return
        is_misplaced = choose_partition(record.key, self._count_partitions()) != record.partition
        withdraws = event.grant_id if isinstance(event, GrantWithdrawn) else None
        if state.add(WaitingGrant(record, event if isinstance(event, Grant) else None, is_misplaced, withdraws)):
            state.waiting[record.offset] = self._large_grants.shrink(state.waiting[record.offset])
            self._waiting = None

    def build_commit(self, taken: Iterable[WaitingGrant]) -> tuple[list[OutputRecord], list[TopicPartition]]:
        """Return the records and the consumer offsets that store the pool's positions if these grants are taken."""
        records, offsets = [], []
        for partition, taken_offsets in _group_offsets(taken).items():
            position = self._partition_states[partition].compute_position(taken_offsets)
            records.append(build_position_record(self._pool, partition, position))
            offsets.append(TopicPartition(self._topic, partition, position.first_offset, encode_metadata(position)))
        return records, offsets

    def get_group_metadata(self) -> Any:
        """Return the consumer group metadata, with which Kafka refuses commits of a replaced member."""
        return self._consumer.consumer_group_metadata()

    def mark_taken(self, taken: Collection[WaitingGrant]) -> None:
        """Remove these grants from `waiting`. Call this after their transaction has committed."""
        for waiting in taken:
            self._large_grants.forget(waiting)
        for partition, offsets in _group_offsets(taken).items():
            self._partition_states[partition].mark_taken(offsets)
            self._passed.pop(partition, None)
        self._waiting = None

    def close(self) -> None:
        """Close the consumer. A static member keeps its partitions until its session ends."""
        self._is_closing = True
        self._close_scanner()
        self._consumer.close()
