"""What can go wrong for the engine in memory: crashes, rebalances, stale control, late and doubled records.

A seed decides everything; two runs with the same seed give the same bytes.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from typing import Any, Final, Literal, TypeVar

from sluicegate.schemas.errors import InvariantBroken, SluicegateError, StaleControl
from sluicegate.streams.contract.engine import (
    ControlSource,
    Headers,
    OutputRecord,
    Position,
    Record,
    Step,
    get_position,
)
from sluicegate.streams.contract.topics import Application
from sluicegate.streams.engines.memory import ROUNDS_MAX, Entry, MemoryEngine, MemoryLog, PendingTransaction

C = TypeVar("C")

Fault = Literal["crash", "rebalance", "stale_control", "clock_jump", "duplicate", "delay"]
"""``crash``, ``rebalance``, ``stale_control`` and ``clock_jump`` happen to an engine between two effects;
``duplicate`` and ``delay`` happen to a record of a producer outside the engines."""

JUMP_MS_MAX: Final = 3_600_000
DELAY_MS_MAX: Final = 5_000


class Crashed(SluicegateError):
    """An injected crash: uncommitted work is lost; call `FaultyEngine.restart` to continue."""


class Fenced(SluicegateError):
    """A rebalance during a transaction: other members have its partitions now, so it commits nothing."""


class Faults:
    """Decides for each effect, numbered from 0, whether a fault happens.

    ``script`` names single effects; ``rates`` are probabilities drawn with ``seed``. ``shuffled`` mixes the order of
    the topics, but never the order within a partition.
    """

    def __init__(
        self,
        *,
        script: Mapping[int, Fault] | None = None,
        seed: int = 0,
        rates: Mapping[Fault, float] | None = None,
        shuffled: bool = False,
    ) -> None:
        self._script = dict(script or {})
        self._rates = dict(rates or {})
        self._random = random.Random(seed)
        self._shuffled = shuffled
        self.effects = 0
        self.injected: list[tuple[int, Fault]] = []

    def strike(self, *possible: Fault) -> Fault | None:
        """Count one effect; returns its fault, if any."""
        effect, self.effects = self.effects, self.effects + 1
        found = self._script.get(effect)
        if found not in possible:
            found = next((f for f in possible if f in self._rates and self._random.random() < self._rates[f]), None)
        if found is not None:
            self.injected.append((effect, found))
        return found

    def amount(self, most: int) -> int:
        return self._random.randint(1, most)

    def jump_ms(self) -> int:
        return self._random.choice((-1, 1)) * self.amount(JUMP_MS_MAX)

    def choose(self, count: int) -> int:
        """Which of the readable partitions comes next; number 0 has the oldest record."""
        return self._random.randrange(count) if self._shuffled else 0


class Members:
    """The instances of a consumer group."""

    def __init__(self) -> None:
        self.generation = 0
        self.names: list[str] = []

    def owner(self, partition: int, partitions: int) -> str:
        """The owner of a partition number in all topics; each rebalance moves the ranges by one member."""
        at = partition * len(self.names) // partitions
        return self.names[(at + self.generation) % len(self.names)]


class FaultyLog(MemoryLog):
    """A log with late and doubled records, open transactions of other writers, and groups of several instances."""

    def __init__(self, *, faults: Faults | None = None, **settings: int) -> None:
        super().__init__(**settings)
        self.faults = faults or Faults()
        self.open: set[Position] = set()
        self._members: dict[str, Members] = {}

    def produce(
        self, topic: str, key: bytes, value: bytes, headers: Headers = (), *, partition: int | None = None
    ) -> Record:
        fault = self.faults.strike("duplicate", "delay")
        visible_at_ms = self.clock_ms + self.faults.amount(DELAY_MS_MAX) if fault == "delay" else 0
        record = super().produce(topic, key, value, headers, partition=partition)
        self.entry(record).visible_at_ms = visible_at_ms
        if fault == "duplicate":
            super().produce(topic, key, value, headers, partition=partition)
        return record

    def records(self, topic: str) -> list[Record]:
        return [record for record in super().records(topic) if get_position(record) not in self.open]

    def next_entry(self, topic: str, partition: int, offset: int) -> Entry | None:
        entry = super().next_entry(topic, partition, offset)
        return None if entry is None or entry.record is None or get_position(entry.record) in self.open else entry

    def entry(self, record: Record) -> Entry:
        return self._entries[record.topic, record.partition][record.offset]

    def members(self, application: Application) -> Members:
        return self._members.setdefault(application.name, Members())


class ForeignTransaction:
    """Records of a writer that has not yet committed; readers stop at the first one."""

    def __init__(self, log: FaultyLog) -> None:
        self._log = log
        self._written: list[Record] = []

    def produce(self, topic: str, key: bytes, value: bytes, headers: Headers = ()) -> Record:
        record = self._log.append(OutputRecord(topic, key, value, headers))
        self._log.open.add(get_position(record))
        self._written.append(record)
        return record

    def end(self, *, committed: bool) -> None:
        for record in self._written:
            self._log.open.discard(get_position(record))
            if not committed:
                self._log.entry(record).record = None
        self._log.end_transaction(self._written)
        self._written = []


class FaultyEngine(MemoryEngine[C]):
    """One instance of one application; several instances share its partitions as a consumer group does."""

    def __init__(
        self,
        log: MemoryLog,
        application: Application,
        step: Step[C],
        control: ControlSource[C],
        *,
        instance: str = "0",
        faults: Faults | None = None,
        batch_records: int = 100,
    ) -> None:
        super().__init__(log, application, step, control)
        assert isinstance(log, FaultyLog)
        self.faults = faults or Faults()
        self.batch_records = batch_records
        self.dead = False
        self._instance = instance
        self._members = log.members(application)
        if instance in self._members.names:
            raise InvariantBroken(f"instance `{instance}` of `{application.name}` is already running")
        self._members.names = sorted([*self._members.names, instance])
        self._members.generation += 1
        self._generation = 0

    def leave(self) -> None:
        """Leave the group: the other instances continue from the committed offsets."""
        self._members.names.remove(self._instance)
        self._members.generation += 1
        self.dead = True

    def restart(self) -> None:
        """Start a new process with the same name, from the committed state."""
        self.dead = False

    def run_once(self) -> int:
        """As in `MemoryEngine`. After an error the engine needs a `restart`; after a rebalance the result is 0."""
        if self.dead:
            raise Crashed(f"instance `{self._instance}` is dead; restart it first")
        self._generation = self._members.generation
        try:
            return super().run_once()
        except Fenced:
            return 0
        except Exception:
            self.dead = True
            raise

    @property
    def lag_records(self) -> int:
        """Number of partitions of the group with records that are not yet committed."""
        return sum(1 for _ in super()._readable({}))

    def _readable(self, read: Mapping[tuple[str, int], int]) -> Iterator[Entry]:
        for entry in super()._readable(read):
            assert entry.record is not None
            if self._members.owner(entry.record.partition, self._log.partitions) == self._instance:
                yield entry

    def _next_record(self, read: Mapping[tuple[str, int], int]) -> Record | None:
        readable = sorted(self._readable(read), key=lambda entry: entry.order)
        return readable[self.faults.choose(len(readable))].record if readable else None

    def _commit(self, pending: PendingTransaction) -> None:
        if self._generation != self._members.generation:
            raise Fenced("the group was rebalanced")
        super()._commit(pending)

    def _effect(self) -> None:
        fault = self.faults.strike("crash", "rebalance", "stale_control", "clock_jump")
        if fault == "crash":
            raise Crashed(f"instance `{self._instance}` crashed at effect {self.faults.effects - 1}, as injected")
        if fault == "stale_control":
            raise StaleControl("control could not be confirmed, as injected")
        if fault == "rebalance":
            self._members.generation += 1
        elif fault == "clock_jump":
            self._log.advance(self.faults.jump_ms())


def run_until_idle(log: MemoryLog, *engines: FaultyEngine[Any]) -> None:
    """As in `memory`; engines that crash are restarted. Raises the error of a step."""
    for _ in range(ROUNDS_MAX):
        busy = False
        for engine in engines:
            if engine.dead:
                engine.restart()
            try:
                busy = engine.run_once() > 0 or engine.lag_records > 0 or busy
            except (Crashed, StaleControl):
                busy = True
        if not busy and not log.skip_delay():
            return
    raise InvariantBroken(f"the engines did not finish within {ROUNDS_MAX} turns")
