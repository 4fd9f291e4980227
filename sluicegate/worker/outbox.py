"""Queues for the results and records that a worker has not yet written to Kafka."""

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
            results, self._retries, self._new = self._retries + self._new, [], []
        return results


class Outbox(list[OutputRecord]):
    """Records that wait for the next commit. They stay if it fails."""

    publisher: Publisher | None = None
    """Writes what needs no transaction; None until the worker has connected."""

    def commit(self, transactor: Transactor, extra: Sequence[OutputRecord], *offsets: Any) -> list[WrittenRecord]:
        """Commit the queued records, then ``extra``; return the positions of the latter. Raises as the transactor."""
        count = len(self)
        written = transactor.commit([*self, *extra], *offsets)
        self.clear()
        return written[count:]

    def write(self, transactor: Transactor, heartbeats: Sequence[OutputRecord]) -> None:
        """Write the queued records and heartbeats, in a transaction only if they need one. Raises as the transactor.

        After a broker has died, Kafka may begin no transaction for longer than a lease, and a job would count as lost.
        Output review ignores a repeated output or heartbeat, but a repeated breach would be a second incident.
        """
        if self.publisher is not None and all(record.topic == OUTPUTS for record in self):
            # If this fails too, the transaction says whether to try again or to connect again.
            with suppress(Unavailable):
                self.publisher.publish_all([*self, *heartbeats])
                self.clear()
                return
        self.commit(transactor, heartbeats)
