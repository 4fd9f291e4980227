"""Run steps in memory and in one thread, without Kafka, for the test kit.

For example, this step answers each record of `job.intents` with one record in `job.decisions`:

    >>> from types import SimpleNamespace
    >>> def step(store, record, control):
    ...     return [OutputRecord("job.decisions", record.key, record.value.upper())]
    >>> log = MemoryLog()
    >>> _ = log.produce("job.intents", b"helper", b"refund")
    >>> gate = Application("gate", inputs=("job.intents",), journal="job.decisions")
    >>> run_until_idle(log, MemoryEngine(log, gate, step, SimpleNamespace(current=lambda: None)))
    >>> [record.value for record in log.records("job.decisions")]
    [b'REFUND']

The engine guarantees exactly what Kafka guarantees to a step:

- Records are ordered within each partition, and transaction markers leave gaps in the offsets.
- Keys are partitioned by murmur2, and append times come from the log's own clock.
- Outputs, state and offsets appear together or not at all.

Two runs with the same input give the same bytes. `tests/support/engines/memory_faults.py` adds what can go wrong:
crashes, rebalances, and open transactions of other writers.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final, Generic, TypeVar

import msgspec

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.engine import (
    ControlSource,
    Headers,
    OutputRecord,
    Record,
    Step,
    check_output_size,
    check_state,
    check_writer,
)
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import Application, get_topic_spec

C = TypeVar("C")

EPOCH_MS: Final = 1_767_225_600_000
"""Default start of the log's clock: 2026-01-01T00:00:00Z."""
ROUNDS_MAX: Final = 1_000_000


class Entry(msgspec.Struct):
    """One offset of a partition: a record, or (``record`` None) the marker that ends a transaction."""

    order: int
    record: Record | None
    visible_at_ms: int = 0
    """When readers get it. A test can delay records of one topic, because topics have no common order."""


class ConsumerGroup(msgspec.Struct):
    """Offsets of a consumer group, and the state in its changelog."""

    offsets: dict[tuple[str, int], int] = {}
    state: dict[tuple[int, bytes], dict[str, bytes]] = {}


class MemoryLog:
    """A stand-in for Kafka, with topics, partitions, consumer groups and a clock for append times."""

    def __init__(self, *, partitions: int = 3, clock_ms: int = EPOCH_MS) -> None:
        self.partitions = partitions
        self.clock_ms = clock_ms
        self._entries: dict[tuple[str, int], list[Entry]] = {}
        self._order = 0
        self._groups: dict[str, ConsumerGroup] = {}

    def advance(self, ms: int) -> None:
        """Move the clock; a negative amount sets it back."""
        self.clock_ms += ms

    def produce(
        self, topic: str, key: bytes, value: bytes, headers: Headers = (), *, partition: int | None = None
    ) -> Record:
        """Append as a producer outside the engines; ``partition`` can force a wrong partition. Returns the record."""
        return self.append(OutputRecord(topic, key, value, headers), partition)

    def records(self, topic: str) -> list[Record]:
        """All records of a topic, in the order of their appending."""
        topic_entries = [entry for tp, entries in self._entries.items() if tp[0] == topic for entry in entries]
        return [
            entry.record for entry in sorted(topic_entries, key=lambda entry: entry.order) if entry.record is not None
        ]

    def group(self, application: Application) -> ConsumerGroup:
        """The consumer group of an application."""
        return self._groups.setdefault(application.name, ConsumerGroup())

    def count_partitions(self, topic: str) -> int:
        """The number of partitions of a topic."""
        return 1 if get_topic_spec(topic).single_partition else self.partitions

    def next_entry(self, topic: str, partition: int, offset: int) -> Entry | None:
        """The first record at or after an offset; None while it is delayed."""
        entries = self._entries.get((topic, partition), [])[offset:]
        first = next((entry for entry in entries if entry.record is not None), None)
        return None if first is None or first.visible_at_ms > self.clock_ms else first

    def skip_delay(self) -> bool:
        """Move the clock to the time when the first delayed record appears. Returns False when there is none."""
        times = [entry.visible_at_ms for entries in self._entries.values() for entry in entries]
        later = min((at_ms for at_ms in times if at_ms > self.clock_ms), default=None)
        self.clock_ms = self.clock_ms if later is None else later
        return later is not None

    def append(self, output: OutputRecord, partition: int | None = None) -> Record:
        """Append one record, by default to the partition of its key."""
        check_output_size(output)
        target = choose_partition(output.key, self.count_partitions(output.topic)) if partition is None else partition
        entries = self._entries.setdefault((output.topic, target), [])
        self.clock_ms += 1
        record = Record(output.topic, target, len(entries), output.key, output.value, output.headers, self.clock_ms)
        entries.append(Entry(self._order, record))
        self._order += 1
        return record

    def end_transaction(self, written: list[Record]) -> None:
        """Add the marker of a transaction to each partition that it wrote to."""
        for topic, partition in dict.fromkeys((record.topic, record.partition) for record in written):
            self._entries[topic, partition].append(Entry(self._order, None))


class PendingTransaction(msgspec.Struct):
    """What a transaction will make visible."""

    outputs: list[OutputRecord] = []
    offsets: dict[tuple[str, int], int] = {}
    state: dict[tuple[int, bytes], dict[str, bytes | None]] = {}


class _MemoryStore:
    """The entries of one key: committed state plus the changes of the transaction."""

    def __init__(self, committed: Mapping[str, bytes], changes: dict[str, bytes | None]) -> None:
        self._committed = committed
        self._changes = changes

    def get(self, name: str) -> bytes | None:
        return self._changes[name] if name in self._changes else self._committed.get(name)

    def set(self, name: str, value: bytes) -> None:
        check_state(name, value)
        self._changes[name] = bytes(value)

    def delete(self, name: str) -> None:
        self._changes[name] = None


class MemoryEngine(Generic[C]):
    """Runs the step of one application over a log."""

    batch_records = 100
    """How many records one transaction takes at most."""

    def __init__(self, log: MemoryLog, application: Application, step: Step[C], control: ControlSource[C]) -> None:
        self._log = log
        self._application = application
        self._step = step
        self._control = control
        self._group = log.group(application)

    def run_once(self) -> int:
        """Run one transaction; returns how many records were committed. If the step raises, none are."""
        pending, count = PendingTransaction(), 0
        while count < self.batch_records and (record := self._next_record(pending.offsets)) is not None:
            self._effect()
            self._process(record, pending)
            count += 1
        if count:
            self._effect()
            self._commit(pending)
            self._effect()
        return count

    def _effect(self) -> None:
        """Hook for fault injection, called between any two effects of a transaction, where a crash could happen."""

    def _next_record(self, read: Mapping[tuple[str, int], int]) -> Record | None:
        """The oldest record of all inputs that is not read yet."""
        entry = min(self._readable(read), key=lambda entry: entry.order, default=None)
        return None if entry is None else entry.record

    def _readable(self, read: Mapping[tuple[str, int], int]) -> Iterator[Entry]:
        """The next record of each partition."""
        for topic in self._application.inputs:
            for partition in range(self._log.count_partitions(topic)):
                tp = topic, partition
                entry = self._log.next_entry(topic, partition, read.get(tp, self._group.offsets.get(tp, 0)))
                if entry is not None:
                    yield entry

    def _process(self, record: Record, pending: PendingTransaction) -> None:
        key = record.partition, record.key
        store = _MemoryStore(self._group.state.get(key, {}), pending.state.setdefault(key, {}))
        for output in self._step(store, record, self._control.current()):
            check_writer(self._application.name, output.topic)
            check_output_size(output)
            self._effect()
            pending.outputs.append(output)
        pending.offsets[record.topic, record.partition] = record.offset + 1

    def _commit(self, pending: PendingTransaction) -> None:
        self._log.end_transaction([self._log.append(output) for output in pending.outputs])
        for key, changes in pending.state.items():
            entries = {**self._group.state.get(key, {}), **changes}
            self._group.state[key] = {name: value for name, value in entries.items() if value is not None}
        self._group.offsets.update(pending.offsets)


def run_until_idle(log: MemoryLog, *engines: MemoryEngine[Any]) -> None:
    """Run engines in turn until there is nothing left to do.

    Raises the error of a step, or InvariantBroken if the engines do not finish within `ROUNDS_MAX` rounds.
    """
    for _ in range(ROUNDS_MAX):
        counts = [engine.run_once() for engine in engines]
        if not any(counts) and not log.skip_delay():
            return
    raise InvariantBroken(f"the engines did not finish within {ROUNDS_MAX} turns; a step may be answering itself")
