"""Copy a changelog into the local state files, so that an instance can take over a partition without a long recovery.

Quix recovers a partition's state only after the partition was assigned, and does so record by record. Nobody processes
the partition meanwhile. `Standby` reads the changelog in batches instead: all partitions before the instance joins its
group, and afterwards the partitions of the other instances.

It writes only committed changes, and stores each batch together with its offset. Quix reads whatever is still missing,
so a failed copy only costs time.

Every instance copies all partitions, because Kafka's `range` assignment cannot prefer an instance that has a copy.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, TopicPartition
from quixstreams.state.base import PartitionTransactionCache
from quixstreams.state.rocksdb import RocksDBStore, RocksDBStorePartition
from rocksdict import WriteBatch

from sluicegate.streams.contract.engine import OUTAGE_SEC_MAX
from sluicegate.streams.engines.state_files import delete_partition, find_damage
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.process.derived_state import set_aside

log = logging.getLogger(__name__)

BATCH_RECORDS: Final = 5_000
POLL_SEC: Final = 0.1
UNUSED_SEC_MAX: Final = 12 * 3_600
"""Kafka drops tombstones after a day (`delete.retention.ms`). Older files would resurrect deleted entries."""


def drop_outdated_state(state_dir: Path) -> None:
    """Delete the state of each partition that was not written for `UNUSED_SEC_MAX`. None of it may be open."""
    for folder in [file.parent for file in state_dir.rglob("CURRENT")]:  # each RocksDB has this file
        files = [file for file in folder.iterdir() if file.suffix != ".json"]  # even a reader rewrites the JSON file
        if time.time() - max(file.stat().st_mtime for file in files) > UNUSED_SEC_MAX:
            log.info("the state of partition %s is too old to catch up; it is read from Kafka again", folder.name)
            delete_partition(folder)


class Standby:
    """Keeps a standby copy of one store. ``reading`` holds librdkafka's settings; ``changelog`` is a Kafka name."""

    def __init__(self, store: RocksDBStore, changelog: str, reading: Mapping[str, str]) -> None:
        self._store, self._changelog, self._consumer_config = store, changelog, reading
        self._stopping, self._released = threading.Event(), threading.Event()
        self._released.set()
        self.copied_count = 0

    def catch_up(self, partitions: Collection[int], stopped: Callable[[], bool]) -> None:
        """Copy these partitions to their ends, unless ``stopped()`` is true or Kafka is silent for `OUTAGE_SEC_MAX`."""
        if partitions:
            self._copy(partitions, stopped, once=True)

    def follow(self, partitions: Collection[int]) -> None:
        """Keep copying these partitions in a thread, until `release`."""
        if partitions:
            self._stopping.clear()
            self._released.clear()
            copy_args = (partitions, self._stopping.is_set)
            threading.Thread(target=self._copy, args=copy_args, name="standby", daemon=True).start()

    def release(self) -> None:
        """Stop following, and wait until the files are closed. RocksDB locks them until then."""
        self._stopping.set()
        self._released.wait(OUTAGE_SEC_MAX)

    def _copy(self, partitions: Collection[int], stopped: Callable[[], bool], *, once: bool = False) -> None:
        files: dict[int, RocksDBStorePartition] = {}
        try:
            try:
                self._copy_changes(partitions, files, stopped, once=once)
            except Exception as error:  # RocksDB raises plain exceptions
                if (damage := find_damage(error)) is None:
                    raise
                for store_partition in files.values():  # the error does not always say which one it is
                    set_aside(Path(store_partition.path), damage)
                self._copy_changes(partitions, {}, stopped, once=once)
        except Exception:
            log.exception("the standby state is not kept up to date; the next recovery takes longer")
        finally:
            self._released.set()

    def _copy_changes(
        self,
        partitions: Collection[int],
        files: dict[int, RocksDBStorePartition],
        stopped: Callable[[], bool],
        *,
        once: bool,
    ) -> None:
        """Copy the changelog. The partitions are entered in ``files`` as they are opened, and closed at the end."""
        options = {
            "isolation.level": "read_committed",
            "enable.auto.commit": False,
            "enable.partition.eof": once,
            "auto.offset.reset": "error",
            "fetch.queue.backoff.ms": 10,  # by default it pauses for a second whenever it is ahead of us
            **({"fetch.wait.max.ms": 10} if once else {"fetch.min.bytes": 100_000}),  # latency does not matter
        }
        with closing(Consumer({**self._consumer_config, **options}, logger=LOGGER)) as consumer, ExitStack() as stack:
            files |= {
                partition: stack.enter_context(closing(self._store.create_new_partition(partition)))
                for partition in partitions
            }
            consumer.assign(
                [
                    TopicPartition(self._changelog, partition, _get_next_offset(store_partition))
                    for partition, store_partition in files.items()
                ]
            )
            remaining, last_message_at = set(partitions), time.monotonic()
            while remaining and not stopped():
                if once and time.monotonic() - last_message_at > OUTAGE_SEC_MAX:
                    break
                if messages := consumer.consume(BATCH_RECORDS, POLL_SEC):
                    remaining -= self._write(files, messages)
                    last_message_at = time.monotonic()

    def _write(self, files: Mapping[int, RocksDBStorePartition], messages: list[Message]) -> set[int]:
        """Store the changes; returns the partitions whose end was reached."""
        ended: set[int] = set()
        last_offsets: dict[int, int] = {}
        changes: dict[int, list[Message]] = {partition: [] for partition in files}
        for message in messages:
            error = message.error()
            partition = message.partition() or 0
            if error is None:
                changes[partition].append(message)
                last_offsets[partition] = message.offset() or 0
            elif error.code() == KafkaError._PARTITION_EOF:
                ended.add(partition)
                # Count the transaction markers before the end as read. Otherwise Quix would begin a recovery for them.
                last_offsets[partition] = (message.offset() or 0) - 1
            else:
                raise KafkaException(error)
        for partition, updates in changes.items():
            batch = WriteBatch(raw_mode=True)
            latest_values = {message.key() or b"": message.value() for message in updates}
            for key, value in latest_values.items():
                if value is None:
                    batch.delete(key)
                else:
                    batch.put(key, value)
            if last_offsets.get(partition, -1) >= 0:
                files[partition].write(PartitionTransactionCache(), last_offsets[partition], batch)
                self.copied_count += len(updates)
        return ended


def _get_next_offset(files: RocksDBStorePartition) -> int:
    """The offset of the first change that is missing."""
    last = files.get_changelog_offset()
    return int(OFFSET_BEGINNING) if last is None else last + 1
