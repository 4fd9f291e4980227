"""Run the steps of a tenant in memory inside `IsolatedStep`, as the services do."""

from __future__ import annotations

import pickle
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from sluicegate.processors.base.context import ProcessorStep
from sluicegate.processors.base.control import Control
from sluicegate.processors.isolation.deaths import Deaths
from sluicegate.processors.isolation.step import IsolatedStep
from sluicegate.schemas.errors import Unread
from sluicegate.streams.contract.engine import Record, Stores
from sluicegate.streams.engines.memory import MemoryEngine, PendingTransaction, _MemoryStore
from sluicegate.streams.process.readers import Answer, Readers


class Killed(BaseException):
    """Stands for the death of a step's process."""


class ManualReaders(Readers):
    """Readers that answer when the test says so, so that it can choose what happens in the meantime."""

    def __init__(self) -> None:
        super().__init__()
        self.waiting: list[tuple[bytes, Future[Answer[Any]]]] = []

    def submit(self, agent_id: str, task: Callable[[], Any]) -> Future[Answer[Any]]:
        self.waiting.append((pickle.dumps(task), Future()))
        return self.waiting[-1][1]

    def answer(self, *, fails: bool = False, cpu_sec: float = 0.0) -> None:
        waiting, self.waiting = self.waiting, []
        for task, future in waiting:
            if future.set_running_or_notify_cancel():
                future.set_result(Answer(Unread("crashed") if fails else pickle.loads(task)(), cpu_sec))  # noqa: S301


class IsolatedEngine(MemoryEngine[Control]):
    """Takes the place of ``engine``, and restarts whenever its step raises `Killed`."""

    def __init__(self, engine: MemoryEngine[Control], readers: Readers, folder: Path) -> None:
        vars(self).update(vars(engine))
        self._readers, self._folder = readers, folder / self._application.name
        self.death_count = 0
        self.restart()

    def restart(self) -> None:
        assert isinstance(self._step, ProcessorStep)
        self._isolated = IsolatedStep(self._step, self._readers, Deaths(self._folder))

    def run_once(self) -> int:
        try:
            return super().run_once() + sum(map(self._resume, range(self._log.partitions)))
        except Killed:
            self.death_count += 1
            assert self.death_count < 20, "the step crashes in a loop"
            self.restart()
            return 1

    def _get_stores(self, partition: int, pending: PendingTransaction) -> Stores:
        state = self._group.state
        return lambda key: _MemoryStore(state.get((partition, key), {}), pending.state.setdefault((partition, key), {}))

    def _process(self, record: Record, pending: PendingTransaction) -> None:
        stores = self._get_stores(record.partition, pending)
        pending.outputs += self._isolated.process(stores, record, self._control.current()) or ()
        pending.offsets[record.topic, record.partition] = record.offset + 1

    def _resume(self, partition: int) -> bool:
        pending = PendingTransaction()
        if resumed := self._isolated.resume(self._get_stores(partition, pending), partition, self._control):
            pending.outputs += resumed[1]
            self._commit(pending)
        return resumed is not None
