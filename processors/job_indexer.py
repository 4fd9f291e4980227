"""Write the topic `job.index`, with which agents and commands find an old job quickly.

`streams/log/job_index.py` describes the index and reads it. This module runs as a thread of the projector, which may
already read every topic. The thread keeps no state: it continues after the newest block that the index has.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Final

from confluent_kafka import OFFSET_END

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import JOB_INDEX, RUNS
from sluicegate.streams.kafka.client import Publisher, Tail
from sluicegate.streams.log import job_index
from sluicegate.streams.log.job_index import INDEXED_TOPICS, build_block_key, encode_entries, hash_name, parse_block_key
from sluicegate.streams.process.repeat import repeat
from sluicegate.streams.process.threads import start_thread, stop_on_exit

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

USER: Final = "projector"
BUSY_INTERVAL_SEC: Final = 5.0
QUIET_INTERVAL_SEC: Final = 60.0
"""How long to wait after an update that found no complete block. A laptop completes a few blocks per day."""
BLOCKS_PER_WRITE_MAX: Final = 16
STOP_SEC_MAX: Final = 2.0


class JobIndexer:
    """Indexes the partitions for whose number ``is_owned`` returns true. For one thread at a time."""

    def __init__(self, settings: Settings, is_owned: Callable[[int], bool] = lambda _partition: True) -> None:
        self._settings, self._is_owned = settings, is_owned
        self._codec = Codec(get_registry(settings.registry_url))
        self._next_blocks: dict[tuple[str, int], int] = {}
        """The number of the first block that is not indexed, by topic and partition."""

    def update(self, stop: threading.Event | None = None) -> int:
        """Index the blocks that are complete now, and return how many. It ends early if ``stop`` is set.

        Raises:
            SluicegateError: LoginRefused, NotPermitted or Unavailable. It is safe to call this method again.
        """
        stop, written = stop or threading.Event(), 0
        with closing(Tail(self._settings, USER, (), start={}, once=True)) as tail:
            owned = [place for place in tail.list_partitions(INDEXED_TOPICS) if self._is_owned(place[1])]
            # Another projector continues a partition that this one has lost, so its position here would be outdated.
            self._next_blocks = {place: number for place, number in self._next_blocks.items() if place in owned}
            ends = tail.offsets_at(owned, OFFSET_END) if owned else {}  # As a timestamp, this asks for the end offset.
            for place, end in ends.items():
                complete_blocks = end // job_index.BLOCK_OFFSETS
                if complete_blocks > self._next_blocks.get(place, 0):
                    written += self._index_partition(tail, place, complete_blocks, stop)
        return written

    def _index_partition(self, tail: Tail, place: tuple[str, int], complete_blocks: int, stop: threading.Event) -> int:
        """Index the blocks before the number ``complete_blocks`` that the index lacks, and return how many."""
        topic, partition = place
        if place not in self._next_blocks:
            # After a power cut or a restore, the index can describe records that the log has lost. So the blocks beyond
            # the log's end are written again, and so is the newest block, which the log may have filled again since.
            newest_block = max(self._find_next_block(tail, place) - 1, 0)
            self._next_blocks[place] = min(newest_block, complete_blocks)
        oldest_offset, _ = tail.fetch_offset_range(topic, partition)
        missing = range(max(self._next_blocks[place], oldest_offset // job_index.BLOCK_OFFSETS), complete_blocks)
        if not missing:
            return 0
        written = 0
        with closing(Publisher(self._settings, USER)) as publisher:
            while written < len(missing) and self._is_owned(partition) and not stop.is_set():
                numbers = missing[written : written + BLOCKS_PER_WRITE_MAX]
                publisher.publish_all(self._build_blocks(tail, place, numbers, oldest_offset), partition=partition)
                self._next_blocks[place] = numbers.stop
                written += len(numbers)
        return written

    def _find_next_block(self, tail: Tail, place: tuple[str, int]) -> int:
        """Return the number after the newest block of a partition that the index has."""
        topic, partition = place
        for records in tail.read_backwards((JOB_INDEX, partition), window_max=job_index.INDEX_WINDOW_MAX):
            blocks = filter(None, (parse_block_key(record.key) for record in records))
            numbers = [number for block_topic, number in blocks if block_topic == topic]
            if numbers:
                return max(numbers) + 1
        return 0

    def _build_blocks(
        self, tail: Tail, place: tuple[str, int], numbers: range, oldest_offset: int
    ) -> list[OutputRecord]:
        """Read these consecutive blocks of the log, and return their records for `job.index`."""
        size = job_index.BLOCK_OFFSETS
        names: dict[int, list[tuple[int, int]]] = {number: [] for number in numbers}
        tail.assign({place: max(numbers.start * size, oldest_offset)})
        for record in tail.read_before({place: numbers.stop * size}):
            name_hash = self._hash_record(record)
            if name_hash is not None:
                names[record.offset // size].append((name_hash, record.offset))
        return [
            OutputRecord(JOB_INDEX, build_block_key(place[0], number), encode_entries(entries, number * size), ())
            for number, entries in names.items()
        ]

    def _hash_record(self, record: Record) -> int | None:
        """Return the hash of the job or run that a record is about; None if it is about neither."""
        if record.topic == RUNS:
            return hash_name(record.key)
        try:
            job_id = self._codec.peek_job_id(record.value)
        except Undecodable:  # a later version may have written it
            job_id = getattr(self._codec.decode_known_fields(record.value, record.headers), "job_id", None)
        return hash_name(record.key, job_id) if job_id else None


@contextmanager
def indexing_jobs(settings: Settings, is_owned: Callable[[int], bool] = lambda _partition: True) -> Iterator[None]:
    """Keep the index of the owned partitions up to date in a thread, during a ``with`` block."""
    indexer, stop = JobIndexer(settings, is_owned), threading.Event()

    def update_while_busy() -> None:
        while indexer.update(stop) and not stop.wait(BUSY_INTERVAL_SEC):
            pass

    def keep_current() -> None:
        stop.wait(BUSY_INTERVAL_SEC)  # the machine is busy while everything starts
        repeat(update_while_busy, QUIET_INTERVAL_SEC, stop, log, "the index of jobs is not updated")

    thread = start_thread("job index", keep_current)
    with stop_on_exit(thread, stop, STOP_SEC_MAX):
        yield
