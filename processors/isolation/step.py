"""Run a pure step so that no record can keep it busy, or crash it again and again.

An expensive record takes these turns:

1. The step reads its content through `Control.read_within_budget`, and the budget runs out.
2. The step is abandoned, without having written anything. A reader process gets the reading, and the record joins its
   key's backlog (`backlog.py`). Later records of that key join the backlog too.
3. When the reader has answered, `resume` runs the step again from its beginning, with the current policy and pauses.
   If the step asks for the same reading, it gets the reader's result. Otherwise the record goes back to turn 2.

A reading is a pure function, so the log cannot show where it was done. It shows only a reading that has failed. That is
why this module may use a clock.

A record on which the process has died is tried again without any budget, so that a reader takes the risk. After more
deaths, the step gives it up (`ProcessorStep.give_up`).
"""

from __future__ import annotations

import copy
import logging
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from sluicegate.policies.parsing.work import SHARED_UNITS, Budget, OverBudget
from sluicegate.policies.snapshot.tasks import PolicyTask
from sluicegate.processors.base.context import STEP_KILLED, STEP_KILLED_AGAIN, ProcessorStep, decode_key
from sluicegate.processors.base.control import Control
from sluicegate.processors.isolation.backlog import Backlog, list_waiting_keys, save_waiting_keys
from sluicegate.processors.isolation.deaths import Deaths
from sluicegate.schemas.errors import KeysUnavailable, StaleControl, Unavailable, Unread
from sluicegate.schemas.events import Event, Withdrawal
from sluicegate.streams.contract.engine import ControlSource, OutputRecord, Record, Stores
from sluicegate.streams.contract.topics import INTENTS
from sluicegate.streams.process.readers import Answer, Readers
from sluicegate.streams.process.watchdog import WorkTimer

log = logging.getLogger(__name__)
T = TypeVar("T")

DEATHS_TO_GIVE_UP: Final = 3
DEATHS_TO_LEAVE_UNDECODED: Final = 5
READER_BYTES_MAX: Final = 2**29
"""A record has at most 1 MB. A reader that grows beyond this must fail before it exhausts the step's container."""
BUSY_SHARE_MAX: Final = 0.5
BURST_SEC_MAX: Final = 2.0
SMALL_UNITS: Final = SHARED_UNITS // 20
"""A key whose reading takes more than its share of the time, apart from a burst, gets only this budget."""
KEY_RETRY_SEC: Final = 0.5
READINGS_MAX: Final = 10
"""How often one record is read again, because something that the reading depends on has changed in the meantime."""
_PARTITION_KEY: Final = b""
"""The key whose store has the list of waiting keys. Any key would do, because no step uses that entry's name."""


class _Postponed(BaseException):
    """Abandons a step that must wait for a reader. It is no `Exception`, because that would make a dead letter."""


@dataclass
class _Wait:
    """What the first record of a backlog waits for. This is only a cache: a new process asks a reader again."""

    readings: list[tuple[PolicyTask[Any], Future[Answer[Any]]]] = field(default_factory=list)
    retry_at: float = 0.0

    @property
    def is_over(self) -> bool:
        return time.monotonic() >= self.retry_at and all(future.done() for _, future in self.readings)


class IsolatedStep:
    """A `PostponingStep` around a processor's step. Use it from one thread."""

    def __init__(self, step: ProcessorStep, readers: Readers, deaths: Deaths) -> None:
        self._step, self._readers, self._deaths = step, readers, deaths
        self.timer = WorkTimer()
        self._waits: dict[tuple[int, bytes], _Wait] = {}
        self._debts: dict[bytes, float] = {}
        """For each key that has read much lately, the time by which its share will have paid for that."""
        self._controls: tuple[Control, Control] | None = None

    def process(self, stores: Stores, record: Record, control: Control) -> Sequence[OutputRecord] | None:
        """As `PostponingStep.process`."""
        backlog = Backlog(stores(record.key))
        event = self._decode_unless_deadly(record) if backlog else None
        if not backlog or self._may_overtake(backlog, record, event):
            wait = _Wait()
            try:
                return self._run(stores, record, control, wait, may_ask=not backlog)
            except _Postponed:
                log.info("%s/%d/%d is read outside the step", record.topic, record.partition, record.offset)
            if not backlog:
                self._waits[record.partition, record.key] = wait
                save_waiting_keys(stores(_PARTITION_KEY), [*list_waiting_keys(stores(_PARTITION_KEY)), record.key])
        backlog.append(record, event.job_id if isinstance(event, Withdrawal) else None)
        if backlog.is_full:
            self._forget(record.partition, record.key)  # so that its first record no longer waits for a reader
        return None

    def has_waiting(self, stores: Stores) -> bool:
        """As `PostponingStep.has_waiting`."""
        return bool(list_waiting_keys(stores(_PARTITION_KEY)))

    def resume(
        self, stores: Stores, partition: int, source: ControlSource[Control]
    ) -> tuple[Record, Sequence[OutputRecord]] | None:
        """As `PostponingStep.resume`. Keys take turns."""
        keys = list_waiting_keys(stores(_PARTITION_KEY))
        key = next((key for key in keys if self._waits.setdefault((partition, key), _Wait()).is_over), None)
        if key is None:
            return None
        backlog, wait = Backlog(stores(key)), self._waits[partition, key]
        record, may_wait = backlog.peek()
        try:
            outputs = self._run(stores, record, source.current(), wait if may_wait else None)
        except _Postponed:
            return None
        except KeysUnavailable:
            wait.retry_at = time.monotonic() + KEY_RETRY_SEC
            return None
        backlog.pop(record, sum(future.result().cpu_sec for _, future in wait.readings))
        self._forget(partition, key)
        keys.remove(key)
        save_waiting_keys(stores(_PARTITION_KEY), [*keys, key] if backlog else keys)
        return record, outputs

    def keep_only(self, partitions: set[int]) -> None:
        """As `PostponingStep.keep_only`."""
        for partition, key in [place for place in self._waits if place[0] not in partitions]:
            self._forget(partition, key)

    def _decode_unless_deadly(self, record: Record) -> Event | None:
        event = None if self._deaths.begin(record) else self._step.codec.decode_or_none(record.value)
        self._deaths.end()
        return event

    def _may_overtake(self, backlog: Backlog, record: Record, event: Event | None) -> bool:
        is_urgent = self._step.processor.is_urgent
        if is_urgent is None or record.topic == INTENTS or backlog.has_topic(record.topic):
            return False
        return is_urgent(event)

    def _forget(self, partition: int, key: bytes) -> None:
        for _, future in self._waits.pop((partition, key), _Wait()).readings:
            future.cancel()

    def _run(
        self, stores: Stores, record: Record, control: Control, wait: _Wait | None, *, may_ask: bool = True
    ) -> list[OutputRecord]:
        """Run the step. Raises _Postponed, unless ``wait`` is None: expensive content then stays unread.

        Without ``may_ask``, a postponed reading is not started yet, because other records come first.
        """

        def read(inline: Callable[[], T], describe: Callable[[], PolicyTask[T]]) -> T:
            if not deaths and not (wait and wait.readings):
                try:
                    return self._read_inline(record.key, inline, is_last_chance=wait is None)
                except OverBudget:
                    pass
            if wait is None:
                raise Unread("too much of this agent's content is waiting to be read")
            if not may_ask:
                raise _Postponed
            return self._ask_reader(record.key, wait, describe())

        if self._controls is None or self._controls[0] is not control:
            self._controls = control, copy.copy(control)  # other threads use the original
        own_control = self._controls[1]
        own_control.reader = read
        own_control.find_withdrawal = lambda job_id: Backlog(stores(record.key)).has_withdrawal(job_id)
        deaths = self._deaths.begin(record)
        try:
            with self.timer:
                if deaths < DEATHS_TO_GIVE_UP:
                    outputs = self._step(stores(record.key), record, own_control)
                else:
                    log.error("%s/%d/%d is given up as a dead letter", record.topic, record.partition, record.offset)
                    code = STEP_KILLED if deaths < DEATHS_TO_LEAVE_UNDECODED else STEP_KILLED_AGAIN
                    outputs = self._step.give_up(stores(record.key), record, own_control, code)
        except (_Postponed, Unavailable, StaleControl):
            self._deaths.end()  # any other error ends the process, and would do so again for this record
            raise
        self._deaths.end()
        return outputs

    def _read_inline(self, key: bytes, inline: Callable[[], T], *, is_last_chance: bool) -> T:
        """Read within the key's budget. Raises OverBudget."""
        now, began_cpu_sec = time.monotonic(), time.thread_time()
        paid_at = max(now, self._debts.get(key, 0.0))
        has_had_share = paid_at - now > BURST_SEC_MAX / BUSY_SHARE_MAX and not is_last_chance
        units = SMALL_UNITS if has_had_share else SHARED_UNITS
        with Budget(units) as budget:
            try:
                return inline()
            finally:
                if units - max(0, budget.units_left) > SMALL_UNITS:
                    self._debts = {other: at for other, at in self._debts.items() if at > now}
                    self._debts[key] = paid_at + (time.thread_time() - began_cpu_sec) / BUSY_SHARE_MAX

    def _ask_reader(self, key: bytes, wait: _Wait, task: PolicyTask[T]) -> T:
        """Return a reader's result for a task, or start it. Raises _Postponed, and as `Answer.value`."""
        for known, future in wait.readings:
            if known == task:
                answer: Answer[T] = future.result()
                return copy.deepcopy(answer.value)  # the step changes a reading, and may have to run once more
        if len(wait.readings) >= READINGS_MAX:
            raise Unread("the policy or the agent's history kept changing while the content was read")
        wait.readings.append((task, self._readers.submit(decode_key(key), task)))
        raise _Postponed
