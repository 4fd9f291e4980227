"""Queues for the results and records that a worker has not yet written to Kafka.

The thread of a job puts the handler's result into the `ResultQueue`. The worker's loop takes the result, builds its
records, and adds them to the `Outbox`. They stay there until Kafka has confirmed them, so an aborted transaction loses
no result.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from sluicegate.grants.outcomes import Finished
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.topics import OUTPUTS
from sluicegate.streams.kafka.client import Publisher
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
            results = self._retries + self._new
            self._retries, self._new = [], []
        return results


class Outbox(list[OutputRecord]):
    """The records that wait for the next commit. If the commit fails, they stay in the outbox."""

    publisher: Publisher | None = None
    """Writes records that need no transaction. It is None while the worker is not connected."""

    def commit(self, transactor: Transactor, extra: Sequence[OutputRecord], *offsets: Any) -> list[WrittenRecord]:
        """Commit the queued records and then ``extra``, and return where the records of ``extra`` were written.

        Raises the errors of `Transactor.commit`.
        """
        count = len(self)
        written = transactor.commit([*self, *extra], *offsets)
        self.clear()
        return written[count:]

    def write(self, transactor: Transactor, heartbeats: Sequence[OutputRecord]) -> None:
        """Write the queued records and heartbeats, in a transaction only if they need one.

        After a broker has crashed, Kafka may be unable to begin a transaction for longer than a lease, and running jobs
        would count as lost. Outputs and heartbeats therefore go without a transaction: output review ignores their
        duplicates. Other records need a transaction. For example, a duplicate breach would be a second incident.

        Raises the errors of `Transactor.commit`.
        """
        if self.publisher is not None and all(record.topic == OUTPUTS for record in self):
            # If this fails, fall back to a transaction. Its error tells the worker whether to retry or to reconnect.
            with suppress(Unavailable):
                self.publisher.publish_all([*self, *heartbeats])
                self.clear()
                return
        self.commit(transactor, heartbeats)
