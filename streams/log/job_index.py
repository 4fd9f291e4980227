"""Find the records of one job or workflow run in a long log, without reading the records in between.

Kafka cannot look up a record by id. So each partition of `job.decisions`, `job.results` and `workflow.runs` is divided
into *blocks* of `BLOCK_OFFSETS` offsets. For each complete block, the projector writes one record to the same partition
of the topic `job.index`. That record says where in the block each job's records are:

    >>> refund = hash_name(b"supporter", "refund-17")
    >>> entries = encode_entries([(refund, 4_100), (hash_name(b"deployer", "j1"), 4_101), (refund, 4_107)], first=4_096)
    >>> find_span(entries, refund, first=4_096)
    range(4100, 4108)

The index is in Kafka, and not in a service, so that whoever may read these topics can use it with the same login and
connection. It costs 8 bytes for each job and topic.

The index is not a part of the log. It only says which records to read, and a search reads every block in full that the
index lacks. A missing or incomplete index therefore makes a search slow, but not wrong. The content of a block's record
depends only on the log, so it does no harm if two projectors write it.
"""

from __future__ import annotations

import struct
import time
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DECISIONS, JOB_INDEX, RESULTS, RUNS
from sluicegate.streams.kafka.client import Tail

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

INDEXED_TOPICS: Final = (DECISIONS, RESULTS, RUNS)
BLOCK_OFFSETS: Final = 2_048
"""The size of a block. A search reads the newest block in full, because that block is not complete yet."""
SEARCH_SEC_MAX: Final = 30.0
INDEX_WINDOW_MAX: Final = 2_000
"""How many records of the index are in memory at once. One record has at most 16 KB."""
_ENTRY: Final = struct.Struct(">IHH")
"""The hash of a name, and the offsets of its first and last record, counted from the start of the block."""
_HASH: Final = struct.Struct(">I")


class SearchAbandoned(Unavailable):
    """A search of the log took too long, so the state of the job or run is not known."""


def hash_name(key: bytes, job_id: str = "") -> int:
    """Return the number under which the index lists a job (by its record key and id) or a run (by its record key).

    Two names may have the same hash. A search then reads a few records too many, and ignores them.
    """
    return zlib.crc32(key + b"\0" + job_id.encode(errors="replace"))


def build_block_key(topic: str, number: int) -> bytes:
    """Return the record key in `job.index` of a topic's block, such as `job.results/2048/17`."""
    return f"{topic}/{BLOCK_OFFSETS}/{number}".encode()


def parse_block_key(key: bytes) -> tuple[str, int] | None:
    """Return the topic and the block's number from a record key of `job.index`; None for any other key."""
    match key.decode(errors="replace").split("/"):
        case [topic, size, number] if size == str(BLOCK_OFFSETS) and number.isdecimal():
            return topic, int(number)
        case _:
            return None


def encode_entries(records: Iterable[tuple[int, int]], first: int) -> bytes:
    """Encode the (name's hash, offset) pairs of the block that begins at the offset ``first``, given in order."""
    spans: dict[int, list[int]] = {}
    for name_hash, offset in records:
        span = spans.setdefault(name_hash, [offset - first, 0])
        span[1] = offset - first
    return b"".join(_ENTRY.pack(name_hash, *span) for name_hash, span in spans.items())


def find_span(entries: bytes, name_hash: int, first: int) -> range:
    """Return the offsets that hold a name's records in the block that begins at ``first``; empty if it has none."""
    wanted = _HASH.pack(name_hash)
    position = entries.find(wanted)
    while position > 0 and position % _ENTRY.size:  # these bytes are not the beginning of an entry
        position = entries.find(wanted, position + 1)
    if position < 0:
        return range(0)
    _, first_record, last_record = _ENTRY.unpack_from(entries, position)
    return range(first + first_record, first + last_record + 1)


class LogSearch:
    """One search for the records of a job or a run. Close it afterwards. For one thread at a time.

    Args:
        settings: Where Kafka is.
        user: The Kafka login.
        key: The record key: the agent's id for a job, or the run's id.
        job_id: The job's id; empty for a run.

    Raises:
        SluicegateError: LoginRefused or Unavailable.
    """

    def __init__(self, settings: Settings, user: str, key: bytes, job_id: str = "") -> None:
        self._key, self._job_id = key, job_id
        self._name_hash = hash_name(key, job_id)
        self._deadline = time.monotonic() + SEARCH_SEC_MAX
        self._open_tail: Callable[[], Tail] = lambda: Tail(settings, user, (), start={}, once=True)
        self.tail = self._open_tail()
        """The connection that reads the log. The caller may ask it for offsets."""
        self._index_windows: Generator[None] | None = None
        self._spans: dict[tuple[str, int], range] = {}
        """For each topic and block number that was read from the index so far, where the wanted records are."""
        self._newest_blocks: dict[str, int] = {}

    def read_backwards(
        self, topic: str, partition: int, start: int, end: int, is_needless: Callable[[], bool] = lambda: False
    ) -> Iterator[Record]:
        """Yield the records from ``start`` to before ``end`` that may be about the job or run, the newest first.

        The caller must decode a record to be sure. Records that Kafka has deleted are left out. The search ends
        early if ``is_needless``, which is called before each block, returns true.

        Raises:
            SearchAbandoned: The search has taken longer than `SEARCH_SEC_MAX`.
            SluicegateError: NotPermitted or Unavailable.
        """
        if start >= end:
            return
        start = max(start, self.tail.fetch_offset_range(topic, partition)[0])
        encoded_id = self._job_id.encode(errors="replace")
        # Reading the index costs about as much as reading one block.
        is_short = end - start <= BLOCK_OFFSETS
        for number in range((end - 1) // BLOCK_OFFSETS, start // BLOCK_OFFSETS - 1, -1):
            if is_needless():
                return
            span = range(number * BLOCK_OFFSETS, (number + 1) * BLOCK_OFFSETS)
            if span.stop <= end and not is_short:
                span = self._look_up(topic, partition, number, span)
            first, last = max(span.start, start), min(span.stop, end)
            if first >= last:
                continue
            self._check_deadline()
            self.tail.assign({(topic, partition): first})
            records = self.tail.read_before({(topic, partition): last})
            # Searching the raw bytes is much faster than decoding.
            yield from reversed(
                [record for record in records if record.key == self._key and encoded_id in record.value]
            )

    def _look_up(self, topic: str, partition: int, number: int, whole_block: range) -> range:
        """Return the offsets to read in a block. That is ``whole_block`` if the index lacks the block."""
        if self._index_windows is None:
            self._index_windows = self._read_index(partition)
        # Blocks are indexed in order. So a block that is newer than the newest one in the index is not there yet.
        while (topic, number) not in self._spans and number <= self._newest_blocks.get(topic, number):
            self._check_deadline()
            if next(self._index_windows, "end") == "end":
                break
        return self._spans.get((topic, number), whole_block)

    def _read_index(self, partition: int) -> Generator[None]:
        """Read the index from its end. Yield after each window of its records."""
        # Without the index, or the right to read it, a search is only slower.
        with suppress(SluicegateError), closing(self._open_tail()) as tail:
            for records in tail.read_backwards((JOB_INDEX, partition), window_max=INDEX_WINDOW_MAX):
                for record in records:
                    self._add_block(record)
                yield

    def _add_block(self, record: Record) -> None:
        block = parse_block_key(record.key)
        if block is None or block in self._spans or len(record.value) % _ENTRY.size:
            return
        topic, number = block
        self._spans[block] = find_span(record.value, self._name_hash, number * BLOCK_OFFSETS)
        self._newest_blocks[topic] = max(number, self._newest_blocks.get(topic, number))

    def _check_deadline(self) -> None:
        if time.monotonic() > self._deadline:
            name = self._job_id or self._key.decode(errors="replace")
            raise SearchAbandoned(
                f"the state of `{name}` is not known, because the search of the log gave up after {SEARCH_SEC_MAX:g} "
                "s; the index of jobs may be incomplete, so check that the projector is running, and try again"
            )

    def close(self) -> None:
        """Close the connections."""
        if self._index_windows is not None:
            self._index_windows.close()
        self.tail.close()
