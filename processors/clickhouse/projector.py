"""Copy every record of the log into ClickHouse exactly once, even across crashes.

One consumer reads the committed records of all the tenant's topics. It stores no offsets in Kafka. Instead, the highest
offsets in the table `events` say where to continue, so each batch writes the typed tables first and `events` last.
Suppose that the projector crashes in the middle of a batch:

    offsets 100 to 199 are written to `decisions`
    the process crashes before it writes them to `events`
    a new projector finds that `events` ends at offset 99, and reads from offset 100
    it skips the rows that `decisions` already has, and writes `events`

Each partition has one writer at a time. The embedded ClickHouse has only one projector. The projectors of a server each
copy their `Share` of the partitions, and `fence.py` stops a former owner. A projector learns from the table `log_ends`
how far the others are, so each one can say how complete the whole copy is.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from confluent_kafka import Consumer, IsolationLevel, KafkaError, KafkaException, Message, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from sluicegate.processors.clickhouse.fence import become_writer
from sluicegate.processors.clickhouse.projection import Batch
from sluicegate.processors.clickhouse.share import Share, get_meters
from sluicegate.processors.clickhouse.store import AuditStore, Fenced, PartitionId
from sluicegate.processors.clickhouse.tables import LOG_ENDS, LOG_IDENTITY
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, InvariantBroken, Unavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DECISIONS, GRANTS_PREFIX, get_topic_spec, to_kafka_name, to_logical_name
from sluicegate.streams.kafka.connection import LOGGER, await_broker
from sluicegate.streams.kafka.messages import poll_batch
from sluicegate.streams.log.segments import SegmentArchive
from sluicegate.streams.losses.offset_file import OffsetFile

WRITE_EVERY_SEC: Final = 1.0
"""A batch that is not full is written at most this often, because each insert has a high fixed cost."""
DISCOVER_EVERY_SEC: Final = 5.0
BATCH_ROWS_MAX: Final = 50_000
BATCH_BYTES_MAX: Final = 64 * 1024 * 1024
POLL_SEC: Final = 0.05
IDLE_SEC: Final = 0.25
"""How long to wait for new records when the batch is empty."""
RECORDS_PER_POLL_MAX: Final = 2_000
BROKER_SEC_MAX: Final = 3.0
"""The timeout of one request to the broker; the projector is blocked meanwhile."""
FENCED_SEC: Final = 2.0
"""How long a fenced projector waits, so that Kafka can tell it which partitions it still owns."""
_RETRY_SEC: Final = 0.1

_LOG: Final = logging.getLogger("sluicegate.projector")


class ProjectorStatus(msgspec.Struct, frozen=True):
    """The projector's progress since it was started.

    ``ready`` means that the projector is reading and the broker answers. ``partitions`` and the lag in offsets,
    ``behind``, are about the partitions that it owns; ``behind_elsewhere`` is the lag of all others. ``expired`` counts
    the offsets that Kafka deleted before they were copied. Everything that was in the log at ``complete_at_ms`` has
    been copied, by any projector; the field is None until such a time is known.
    """

    ready: bool
    partitions: int
    events: int
    undecodable: int
    behind: int
    expired: int
    written_at_ms: int | None
    complete_at_ms: int | None = None
    behind_elsewhere: int = 0


class Projector:
    """Projects one tenant's log. `run` belongs to one thread; `status` and `drain` may be called from any."""

    def __init__(
        self,
        connection: Mapping[str, str],
        tenant: str,
        store: AuditStore,
        codec: Codec,
        share: Share | None = None,
        archive: Path | None = None,
        offset_file: OffsetFile | None = None,
    ) -> None:
        """``connection`` is the librdkafka configuration of the login `projector`; ``store`` must be prepared.

        Without a ``share``, it copies every partition. What Kafka has deleted is read from the folder ``archive``.
        ``offset_file`` gets the copied offsets, so that they can be read while the embedded ClickHouse is stopped.
        Raises LoginRefused or Unavailable if it cannot connect to the broker.
        """
        await_broker(connection)
        self._tenant = tenant
        self._store = store
        self._share = share if share is not None and share.is_shared else None
        self._numbers: frozenset[int] | None = frozenset()
        """The partition numbers of ``share`` that this projector may write; None after it was fenced."""
        self._archive, self._offset_file = archive, offset_file
        self._codec = codec
        self._connection = dict(connection)
        self._admin = AdminClient(self._connection, logger=LOGGER)
        self._consumer = self._open_consumer()
        self._resume_offsets: dict[PartitionId, int] = {}
        self._batch = Batch()
        self._read_offsets: dict[PartitionId, int] = {}
        self._written_offsets: dict[PartitionId, int] = {}
        self._recorded_coverage: dict[PartitionId, tuple[int, int]] = {}
        self._listed: list[PartitionId] = []
        """All partitions of the log, also those of other projectors. So are the keys of ``_end_offsets``."""
        self._end_offsets: dict[PartitionId, int] = {}
        self._copied_elsewhere: dict[PartitionId, int] = {}
        """How far the partitions of other projectors are copied."""
        self._measured_at_ms = 0
        self._records_read = get_meters().records_read.labels("copy")
        self._completion_target: tuple[int, dict[PartitionId, int]] | None = None
        """A time, and the log's end offsets at that time. Once they are written, the copy is complete up to that time.

        The time of the newest copied event would not tell this, because another partition may be further behind.
        """
        self._complete_at_ms: int | None = None
        self._counts = {"events": 0, "undecodable": 0, "expired": 0}
        self._written_at_ms: int | None = None
        self._broker_reachable = True
        # When to look for new partitions, write a batch at the earliest and at the latest (0 while the batch is empty),
        # fetch the end offsets, and record the coverage. All values are in `time.monotonic` seconds.
        self._due_at = {"discover": 0.0, "write": 0.0, "latest": 0.0, "ends": 0.0, "record": 0.0}
        self._changed = threading.Condition()
        self._ended = False

    def _open_consumer(self) -> Consumer:
        return Consumer(
            {
                **self._connection,
                "group.id": to_kafka_name(self._tenant, "projector"),
                "enable.auto.commit": False,
                "enable.auto.offset.store": False,
                "enable.partition.eof": True,
                "auto.offset.reset": "error",
                "isolation.level": "read_committed",
                "queued.max.messages.kbytes": 8_192,  # the process keeps the memory that a backlog once took
                "fetch.queue.backoff.ms": 50,  # with the default of a second, a full queue can run empty
                "fetch.min.bytes": 65_536,  # the projector writes once a second, so the broker may batch records
            }
        )

    def run(self, stop: threading.Event, is_store_gone: Callable[[], bool] = lambda: False) -> None:
        """Project until ``stop`` is set or ``is_store_gone``; what was read by then is written.

        Raises InvariantBroken when the store holds another log, and whatever ClickHouse raises: the outcome of that
        write is then unknown, and a new projector must resume.
        """
        try:
            self._check_identity()
            while not stop.is_set() and not is_store_gone():
                try:
                    self._run_cycle()
                except Fenced as error:
                    _LOG.warning("%s; if this repeats, point all projectors at the same ClickHouse server", error)
                    self._release_partitions()
                    stop.wait(FENCED_SEC)
            if self._batch.events:
                with suppress(Fenced):  # the new owner writes these rows
                    self._write_batch()
        finally:
            self._consumer.close()
            with self._changed:
                self._ended = True
                self._changed.notify_all()

    @property
    def has_ended(self) -> bool:
        """Whether `run` has returned or raised."""
        return self._ended

    def status(self) -> ProjectorStatus:
        """Return the current progress."""
        with self._changed:
            lags = {at: max(end - self._get_copied(at), 0) for at, end in self._end_offsets.items()}
            behind = sum(lag for at, lag in lags.items() if self._is_own(at))
            has_share = self._share is None or (self._share.has_joined and self._share.copied is not None)
            return ProjectorStatus(
                ready=bool(self._end_offsets) and has_share and self._broker_reachable and not self._ended,
                partitions=len(self._read_offsets),
                behind=behind,
                behind_elsewhere=sum(lags.values()) - behind,
                written_at_ms=self._written_at_ms,
                complete_at_ms=self._complete_at_ms,
                **self._counts,
            )

    def get_end_offsets(self) -> dict[PartitionId, int]:
        """Return where each partition of the log ended about a second ago."""
        with self._changed:
            return dict(self._end_offsets)

    def _is_own(self, topic_partition: PartitionId) -> bool:
        return self._share is None or self._share.get_number(topic_partition[1]) in (self._numbers or ())

    def _get_copied(self, topic_partition: PartitionId) -> int:
        """Return the offset before which a partition is known to be in ClickHouse, whoever owns it."""
        return self._written_offsets.get(topic_partition, self._copied_elsewhere.get(topic_partition, 0))

    def drain(self, timeout_sec: float) -> bool:
        """Wait until everything that is in the log now is in ClickHouse, `coverage` included; False when time runs out.

        Raises Unavailable when the broker does not answer or the projector has ended.
        """
        deadline = time.monotonic() + timeout_sec
        asked_at_ms = wall_clock.now_ms()
        end_offsets = self._fetch_ends_with_retry(deadline)
        with self._changed:
            self._due_at["discover"] = 0.0
            self._changed.wait_for(lambda: self._ended or self._is_covered(end_offsets), deadline - time.monotonic())
            if self._ended and not self._is_covered(end_offsets):
                raise Unavailable("the projector has stopped; start it again")
            covered = self._is_covered(end_offsets)
            if covered:
                self._complete_at_ms = max(self._complete_at_ms or 0, asked_at_ms)
            return covered

    def _fetch_ends_with_retry(self, deadline: float) -> dict[PartitionId, int]:
        """Fetch the current end offsets, retrying until ``deadline``: a restarted broker may not know them yet."""
        while True:
            try:
                return self._fetch_end_offsets(self._list_partitions())
            except KafkaException as error:
                self._renew_admin()
                if time.monotonic() + _RETRY_SEC > deadline:
                    text = error.args[0].str()
                    raise Unavailable(
                        f"Kafka does not answer ({text}); check that `sluicegate up` is running"
                    ) from None
            time.sleep(_RETRY_SEC)

    def _is_covered(self, end_offsets: Mapping[PartitionId, int]) -> bool:
        recorded = self._copied_elsewhere | {at: written for at, (written, _) in self._recorded_coverage.items()}
        return all(recorded.get(topic_partition, -1) >= end for topic_partition, end in end_offsets.items())

    def _take_partitions(self, numbers: frozenset[int]) -> None:
        """Become the writer of these partition numbers, and of no others. Raises Fenced."""
        self._release_partitions()
        if numbers:
            become_writer(self._store, numbers)
            self._measured_at_ms = self._store.read_last_measured_ms()
        self._numbers = numbers
        self._due_at["discover"] = self._due_at["ends"] = 0.0

    def _release_partitions(self) -> None:
        """Forget what was read. Whoever writes next, this projector included, continues where `events` ends."""
        if self._read_offsets:  # assigning a partition to the same consumer again can abort the process; see `Tail`
            self._consumer.close()
            self._consumer = self._open_consumer()
        self._batch, self._due_at["latest"] = Batch(), 0.0
        with self._changed:
            self._copied_elsewhere |= {at: written for at, (written, _) in self._recorded_coverage.items()}
            self._numbers = None
            self._resume_offsets, self._read_offsets, self._written_offsets, self._recorded_coverage = {}, {}, {}, {}

    def _run_cycle(self) -> None:
        """Run one cycle: discover partitions, poll, and write what is due."""
        self._store.raise_if_damaged()
        if self._share is not None and (numbers := self._share.copied or frozenset()) != self._numbers:
            self._take_partitions(numbers)
        now = time.monotonic()
        if now >= self._due_at["discover"]:
            self._due_at["discover"] = now + DISCOVER_EVERY_SEC
            self._assign_new_partitions()
        batch = self._batch
        if batch.events:
            messages = self._consumer.consume(RECORDS_PER_POLL_MAX, POLL_SEC)
        else:
            messages = poll_batch(self._consumer, RECORDS_PER_POLL_MAX, IDLE_SEC)
        is_quiet = not self._add_messages(messages)
        is_full = self._is_batch_full()
        if batch.events and not self._due_at["latest"]:
            self._due_at["latest"] = time.monotonic() + WRITE_EVERY_SEC
        now = time.monotonic()
        # Keep a burst in one batch: wait for an empty poll, but no longer than a second.
        is_due = now >= self._due_at["write"] and (is_quiet or now >= self._due_at["latest"])
        has_backlog = len(messages) == RECORDS_PER_POLL_MAX  # the batch then fills, however slow the machine is
        if is_full or (batch.events and is_due and not has_backlog):
            self._write_batch()
        elif not batch.events:
            self._mark_written()
        self._record_ends()

    def _is_batch_full(self) -> bool:
        return len(self._batch.events) >= BATCH_ROWS_MAX or self._batch.size_bytes >= BATCH_BYTES_MAX

    def _add_messages(self, messages: Sequence[Message]) -> bool:
        """Add messages to the batch; return whether there were any."""
        count_before = len(self._batch.events)
        for message in messages:
            error = message.error()
            if error is not None and error.code() != KafkaError._PARTITION_EOF:
                self._handle_error(error)
                continue
            topic_partition = (to_logical_name(self._tenant, str(message.topic())), int(message.partition() or 0))
            offset = int(message.offset() or 0)
            if error is not None:  # a partition's end offset is after its last record and transaction marker
                self._read_offsets[topic_partition] = max(self._read_offsets[topic_partition], offset)
                continue
            record = Record(
                *topic_partition, offset, message.key() or b"", message.value() or b"", (), int(message.timestamp()[1])
            )
            self._batch.add(record, self._codec)
            self._read_offsets[topic_partition] = offset + 1
        self._records_read.inc(len(self._batch.events) - count_before)
        return bool(messages)

    def _handle_error(self, error: KafkaError) -> None:
        if error.code() == KafkaError._AUTO_OFFSET_RESET:
            raise InvariantBroken(f"Kafka has deleted the next record to read ({error.str()}); restart the projector")
        if error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED:
            return  # harmless: it joins no group and commits no offsets
        if error.fatal():
            raise Unavailable(f"the Kafka consumer failed ({error.str()}); restart the projector")
        _LOG.warning("kafka: %s", error.str())

    def _write_batch(self) -> None:
        """Write the batch: typed tables, then `events`."""
        batch = self._batch
        if self._offset_file is not None:
            self._offset_file.update(self._read_offsets)
        for table, names, columns in batch.build_inserts():
            self._store.insert_missing(table, names, columns)
        self._batch = Batch()
        self._due_at["write"], self._due_at["latest"] = time.monotonic() + WRITE_EVERY_SEC, 0.0
        with self._changed:
            self._written_at_ms = wall_clock.now_ms()
            self._counts["events"] += len(batch.events)
            self._counts["undecodable"] += batch.undecodable
        self._mark_written()

    def _mark_written(self) -> None:
        """Record that everything read so far has been written."""
        with self._changed:
            self._written_offsets = dict(self._read_offsets)
            if self._completion_target is None:
                return
            target_at_ms, target_offsets = self._completion_target
            if all(self._get_copied(topic_partition) >= end for topic_partition, end in target_offsets.items()):
                self._complete_at_ms = target_at_ms
                self._completion_target = None

    def _record_ends(self) -> None:
        """Fetch the log's end offsets, and store them with the projected offsets."""
        now = time.monotonic()
        if now >= self._due_at["ends"]:
            self._due_at["ends"] = now + WRITE_EVERY_SEC
            asked_at_ms = wall_clock.now_ms()
            try:
                end_offsets = self._fetch_end_offsets(self._listed)
                self._broker_reachable = True
            except KafkaException as error:
                self._broker_reachable = False
                self._renew_admin()
                _LOG.warning("cannot read the end of the log from Kafka: %s", error.args[0].str())
            else:
                self._read_others_progress(end_offsets)
                with self._changed:
                    self._end_offsets = end_offsets
                    if end_offsets:  # until the partitions are listed, nothing is known to be complete
                        self._completion_target = self._completion_target or (asked_at_ms, end_offsets)
        if now < self._due_at["record"] or self._batch.events:
            return
        coverage = {
            topic_partition: (written, max(self._end_offsets.get(topic_partition, 0), written))
            for topic_partition, written in self._written_offsets.items()
        }
        changed = [
            topic_partition
            for topic_partition, pair in coverage.items()
            if self._recorded_coverage.get(topic_partition) != pair
        ]
        if changed:
            self._due_at["record"] = time.monotonic() + WRITE_EVERY_SEC
            # The latest row replaces the others, and the clock of a former owner may have been ahead of ours.
            at_ms = self._measured_at_ms = max(wall_clock.now_ms(), self._measured_at_ms + 1)
            rows: list[tuple[Any, ...]] = [
                (*topic_partition, *coverage[topic_partition], at_ms) for topic_partition in changed
            ]
            names = ["topic", "partition", "projected_to", "log_end", "measured_at"]
            self._store.insert(LOG_ENDS, names, list(zip(*rows, strict=True)))
        with self._changed:
            self._recorded_coverage = coverage
            self._changed.notify_all()

    def _read_others_progress(self, end_offsets: Mapping[PartitionId, int]) -> None:
        """Ask ClickHouse how far the other projectors are, unless they are known to have reached ``end_offsets``."""
        others = [topic_partition for topic_partition in end_offsets if not self._is_own(topic_partition)]
        if any(self._copied_elsewhere.get(at, -1) < end_offsets[at] for at in others):
            progress = self._store.read_progress()
            with self._changed:
                self._copied_elsewhere = {at: progress[at] for at in others if at in progress}
                self._changed.notify_all()

    def _renew_admin(self) -> None:
        """Replace the admin client: after a broker restart, the old one keeps using stale leader epochs."""
        self._admin = AdminClient(self._connection, logger=LOGGER)

    def _list_partitions(self) -> list[PartitionId]:
        """List all partitions of this tenant's known topics."""
        partitions: list[PartitionId] = []
        for name, topic in self._admin.list_topics(timeout=BROKER_SEC_MAX).topics.items():
            try:
                logical_name = to_logical_name(self._tenant, name)
                get_topic_spec(logical_name)
            except (ValueError, KeyError):
                continue
            partitions.extend((logical_name, partition) for partition in topic.partitions)
        return partitions

    def _fetch_offsets(self, partitions: Sequence[PartitionId], spec: OffsetSpec) -> dict[PartitionId, int]:
        if not partitions:
            return {}
        specs = {TopicPartition(to_kafka_name(self._tenant, topic), partition): spec for topic, partition in partitions}
        futures = self._admin.list_offsets(
            specs, isolation_level=IsolationLevel.READ_UNCOMMITTED, request_timeout=BROKER_SEC_MAX
        )
        return {
            (to_logical_name(self._tenant, requested.topic), requested.partition): int(future.result().offset)
            for requested, future in futures.items()
        }

    def _fetch_end_offsets(self, partitions: Sequence[PartitionId]) -> dict[PartitionId, int]:
        return self._fetch_offsets(partitions, OffsetSpec.latest())

    def _assign_new_partitions(self) -> None:
        """Begin to read partitions that are new, each where `events` ends, or at the log's beginning."""
        try:
            self._update_listed(self._list_partitions())
            new = [at for at in self._listed if at not in self._read_offsets and self._is_own(at)]
            if not new:
                return
            # This comes first, because another owner could write rows beyond an end that was read earlier.
            resume_offsets = self._store.find_resume_point(new)
            earliest = self._fetch_offsets(new, OffsetSpec.earliest())
            end_offsets = self._fetch_end_offsets(new)
        except KafkaException as error:
            self._broker_reachable = False
            self._renew_admin()
            _LOG.warning("cannot list the topics of Kafka: %s", error.args[0].str())
            return
        self._resume_offsets = resume_offsets | self._resume_offsets
        start_offsets: dict[PartitionId, int] = {}
        for topic_partition in new:
            resume_at = self._resume_offsets.get(topic_partition, 0)
            if resume_at > end_offsets[topic_partition] and topic_partition[0].startswith(GRANTS_PREFIX):
                # The journal repeats the terms of every grant, so one pool's topic must not stop the whole copy.
                _LOG.error("%s/%s was deleted and created again; run `sluicegate verify`", *topic_partition)
                resume_at = earliest[topic_partition]
            elif resume_at > end_offsets[topic_partition]:
                raise InvariantBroken(
                    f"ClickHouse has `{topic_partition[0]}/{topic_partition[1]}` up to offset {resume_at}, but "
                    f"Kafka ends at {end_offsets[topic_partition]}: "
                    "this is another log, or it lost records; keep both and investigate"
                )
            if resume_at < earliest[topic_partition]:
                self._copy_deleted(topic_partition, resume_at, earliest[topic_partition])
            start_offsets[topic_partition] = max(resume_at, earliest[topic_partition])
        self._consumer.incremental_assign(
            [
                TopicPartition(to_kafka_name(self._tenant, topic), partition, start)
                for (topic, partition), start in start_offsets.items()
            ]
        )
        with self._changed:
            self._read_offsets.update(start_offsets)
            self._end_offsets.update(end_offsets)

    def _update_listed(self, listed: Sequence[PartitionId]) -> None:
        """Note new partitions, and drop the topic of a pool that was deleted. If it comes back, it counts as new."""
        gone = {at for at in set(self._listed).difference(listed) if at[0].startswith(GRANTS_PREFIX)}
        if not any(topic == DECISIONS for topic, _ in listed):  # a starting broker lists nothing
            return
        self._listed = sorted({*self._listed, *listed} - gone)
        if not gone:
            return
        _LOG.warning("`%s` no longer exists, or may no longer be read", min(gone)[0])
        own = gone.intersection(self._read_offsets)
        self._consumer.incremental_unassign(
            [TopicPartition(to_kafka_name(self._tenant, topic), partition) for topic, partition in own]
        )
        with self._changed:
            self._completion_target = None
            for topic_partition in own:
                self._resume_offsets[topic_partition] = self._read_offsets.pop(topic_partition)
                self._written_offsets.pop(topic_partition, None)
            for topic_partition in gone:
                self._end_offsets.pop(topic_partition, None)

    def _copy_deleted(self, topic_partition: PartitionId, start: int, end: int) -> None:
        """Copy records that Kafka has deleted from the archive instead. Those that the archive lacks count as expired.

        The records are those from the offset ``start`` up to, but not including, ``end``.
        """
        first = copied_end = end
        if self._archive is not None:
            try:
                archive = SegmentArchive(self._archive)
                first = copied_end = max(start, archive.find_contiguous_start(topic_partition, end))
                for record in archive.records(topic_partition, first, end):
                    self._batch.add(record, self._codec)
                    copied_end = record.offset + 1
                    if self._is_batch_full():
                        self._write_batch()
            except BadInput as error:  # a damaged archive must not keep new records out
                _LOG.error("%s; then build ClickHouse again", error)
                self._counts["expired"] += end - copied_end
        if start < first and topic_partition in self._resume_offsets:
            _LOG.warning(
                "%s/%s: offsets %s to %s were deleted before they were copied", *topic_partition, start, first - 1
            )
            self._counts["expired"] += first - start

    def _check_identity(self) -> None:
        """Raise InvariantBroken if the store holds another log, and Unavailable if no broker answers."""
        try:
            cluster = str(self._admin.list_topics(timeout=BROKER_SEC_MAX).cluster_id)
        except KafkaException as error:
            raise Unavailable(
                f"Kafka does not answer ({error.args[0].str()}); check that `sluicegate up` is running"
            ) from None
        stored = self._store.read_identity()
        if not stored:
            names = ["cluster_id", "tenant", "recorded_at"]
            self._store.insert(LOG_IDENTITY, names, [[cluster], [self._tenant], [wall_clock.now_ms()]])
        elif stored != [(cluster, self._tenant)]:
            raise InvariantBroken(
                f"the audit database belongs to cluster `{stored[0][0]}`, tenant `{stored[0][1]}`, not to `{cluster}`, "
                f"`{self._tenant}`; set another `clickhouse_dsn`, or delete the database to build it again"
            )
