"""What a worker has still to write."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from typing import Any

from sluicegate.clients.grants.attempts import Finished
from sluicegate.streams.contract.engine import Out
from sluicegate.streams.kafka.transact import Transactor, Written


class Results:
    """How handlers have ended, on the way from their threads to the worker's loop."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._new: list[Finished] = []
        self._again: list[Finished] = []

    def put(self, done: Finished) -> None:
        """Add a result, from any thread."""
        with self._changed:
            self._new.append(done)
            self._changed.notify()

    def put_back(self, done: Finished) -> None:
        """Keep a result that cannot be written yet. It ends no `wait`, so the loop does not spin."""
        self._again.append(done)

    def wait(self, count: int, timeout_sec: float) -> None:
        """Wait until there are so many new results, or the time is over."""
        with self._changed:
            self._changed.wait_for(lambda: len(self._new) >= count, timeout_sec)

    def take(self) -> list[Finished]:
        """All results so far."""
        with self._changed:
            found, self._again, self._new = self._again + self._new, [], []
        return found


class Outbox(list[Out]):
    """Records that wait for the next commit. They stay if it fails."""

    def commit(self, transactor: Transactor, more: Sequence[Out], *offsets: Any) -> list[Written]:
        """Write all that waits, then ``more``; returns where ``more`` was written. Raises as `Transactor.commit`."""
        count = len(self)
        written = transactor.commit([*self, *more], *offsets)
        self.clear()
        return written[count:]
