"""Queues for the results and records that a worker has not yet written to Kafka."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from typing import Any

from sluicegate.clients.grants.attempts import Finished
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.kafka.transact import Transactor, WrittenRecord


class ResultQueue:
    """Passes the results of handlers from their threads to the worker's loop."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._new: list[Finished] = []
        self._retries: list[Finished] = []

    def put(self, result: Finished) -> None:
        """Add a result, from any thread."""
        with self._changed:
            self._new.append(result)
            self._changed.notify()

    def put_back(self, result: Finished) -> None:
        """Keep a result that cannot be written yet. It does not wake `wait`, so the loop does not spin."""
        self._retries.append(result)

    def wait(self, count: int, timeout_sec: float) -> None:
        """Wait until there are ``count`` new results, at most ``timeout_sec``."""
        with self._changed:
            self._changed.wait_for(lambda: len(self._new) >= count, timeout_sec)

    def take(self) -> list[Finished]:
        """Remove and return all results."""
        with self._changed:
            results, self._retries, self._new = self._retries + self._new, [], []
        return results


class Outbox(list[OutputRecord]):
    """Records that wait for the next commit. They stay if it fails."""

    def commit(self, transactor: Transactor, extra: Sequence[OutputRecord], *offsets: Any) -> list[WrittenRecord]:
        """Commit the queued records, then ``extra``; return the positions of the latter. Raises as the transactor."""
        count = len(self)
        written = transactor.commit([*self, *extra], *offsets)
        self.clear()
        return written[count:]
