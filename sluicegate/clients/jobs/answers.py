"""Reads the answers to an agent: one thread reads its partitions of `job.decisions` and `job.results`."""

from __future__ import annotations

import logging
import queue
import threading
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError, Unavailable, Undecodable
from sluicegate.schemas.events import Cause, Closed, Event, Result
from sluicegate.streams.contract.topics import DECISIONS, RESULTS
from sluicegate.streams.kafka.client import POLL_SEC, Tail

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

LOOK_BACK_FIRST: Final = 2_000
"""How many records the first step back reads when looking for an older answer; each next step reads ten times more."""

_LOGGER: Final = logging.getLogger("sluicegate.clients")


class Watcher(Protocol):
    """Waits for the events of one job."""

    job_id: str

    def see(self, event: Event) -> None: ...

    def fail(self, error: SluicegateError) -> None: ...


class Answers:
    """Passes each event of the agent to those who wait for its job.

    The constructor connects to Kafka and raises LoginRefused, NotPermitted or Unavailable. A later error that ends the
    thread is raised in everyone who waits.
    """

    def __init__(self, settings: Settings, user: str, agent_id: str, codec: Codec) -> None:
        self._settings, self._user, self._agent_id, self._codec = settings, user, agent_id, codec
        self._key = agent_id.encode()
        self._watchers: dict[str, weakref.WeakSet[Watcher]] = {}
        self._lock = threading.Lock()
        self._requests: queue.SimpleQueue[tuple[dict[str, int], Callable[[], None]]] = queue.SimpleQueue()
        self._catching_up: list[tuple[dict[tuple[str, int], int], Callable[[], None]]] = []
        """For each rewind: where the log ended then, and whom to tell when that is reached."""
        self._gone: queue.SimpleQueue[str] = queue.SimpleQueue()
        """Jobs that lost a watcher. The garbage collector adds them, so this takes no lock."""
        self._ending = threading.Event()
        self.failure: SluicegateError | None = None
        self._tail = self._open()
        self._thread = threading.Thread(target=self._run, name=f"answers {agent_id}", daemon=True)
        self._thread.start()

    def _open(self) -> Tail:
        return Tail(self._settings, self._user, (DECISIONS, RESULTS), start="end", key=self._key)

    def positions(self) -> tuple[int, int]:
        """The next offsets to read, of `job.decisions` and `job.results`."""
        found = {topic: offset for (topic, _), offset in self._tail.positions().items()}
        return found[DECISIONS], found[RESULTS]

    def watch(self, watcher: Watcher) -> None:
        """Tell ``watcher`` of its job's events from now on."""
        with self._lock:
            self._watchers.setdefault(watcher.job_id, weakref.WeakSet()).add(watcher)
        weakref.finalize(watcher, self._gone.put, watcher.job_id)
        if self.failure is not None:
            watcher.fail(self.failure)

    def rewind(self, decisions_from: int, results_from: int, caught_up: Callable[[], None]) -> None:
        """Read again from these offsets, and call ``caught_up`` at the end; watchers may get the same event twice."""
        self._requests.put(({DECISIONS: decisions_from, RESULTS: results_from}, caught_up))

    def _forget(self) -> None:
        while not self._gone.empty():
            job_id = self._gone.get()
            with self._lock:
                if not list(self._watchers.get(job_id, ())):
                    self._watchers.pop(job_id, None)

    def close(self) -> None:
        """End the thread and close the connection."""
        self._ending.set()
        self._thread.join()

    def _run(self) -> None:
        try:
            while not self._ending.is_set():
                self._rewind()
                self._forget()
                for record in self._tail.poll(POLL_SEC):
                    if record.key == self._key:
                        self._tell(record.value)
                self._report_caught_up()
        except Exception as error:  # noqa: BLE001  # everyone who waits must get the error, whatever it is
            text = f"cannot read the answers of agent `{self._agent_id}` any more ({type(error).__name__}: {error})"
            self.failure = error if isinstance(error, SluicegateError) else Unavailable(f"{text}; call `resume`")
            for watcher in self._everyone():
                watcher.fail(self.failure)
        finally:
            self._tail.close()

    def _rewind(self) -> None:
        wanted: dict[str, int] = {}
        callbacks = []
        while not self._requests.empty():
            offsets, caught_up = self._requests.get()
            wanted = {topic: min(offset, wanted.get(topic, offset)) for topic, offset in offsets.items()}
            callbacks.append(caught_up)
        if callbacks:
            # The reader began at the end of the log. Unless it is catching up already, it is still there.
            ends = self._tail.positions()
            for earlier_ends, _ in self._catching_up:
                ends = {place: max(end, earlier_ends[place]) for place, end in ends.items()}
            self._catching_up += [(ends, caught_up) for caught_up in callbacks]
            for topic, partition in ends:
                self._tail.rewind(topic, partition, wanted[topic])

    def _report_caught_up(self) -> None:
        while self._catching_up:
            (ends, caught_up), positions = self._catching_up[0], self._tail.positions()
            if any(positions[place] < end for place, end in ends.items()):
                return
            del self._catching_up[0]
            caught_up()

    def _everyone(self) -> list[Watcher]:
        with self._lock:
            return [watcher for found in self._watchers.values() for watcher in found]

    def _tell(self, value: bytes) -> None:
        try:
            event = self._codec.decode(value)
        except Undecodable as error:  # an event of a newer version; go on with the events this one knows
            _LOGGER.warning("skipped an event that this version cannot read: %s", error)
            return
        with self._lock:
            watchers = list(self._watchers.get(getattr(event, "job_id", None) or "", ()))
        for watcher in watchers:
            watcher.see(event)

    def look_back_closed(self, job_id: str, submission_seq: int) -> Closed | None:
        """The `Closed` event of a submission from further back in the log, newest first, on a separate connection."""

        def of_job(event: Event) -> bool:
            wanted = (self._agent_id, job_id, submission_seq)
            return isinstance(event, Closed) and (event.agent_id, event.job_id, event.submission_seq) == wanted

        tail = self._open()
        try:
            partition = next(part for topic, part in tail.positions() if topic == DECISIONS)
            low, upper = tail.span(DECISIONS, partition)
            window = LOOK_BACK_FIRST
            while upper > low:
                first = max(low, upper - window)
                closed = self._find(DECISIONS, partition, first, upper, of_job)
                if isinstance(closed, Closed):
                    return closed
                upper, window = first, window * 10
        finally:
            tail.close()
        return None

    def look_at_result(self, cause: Cause, job_id: str) -> Result | None:
        """The `Result` at this offset, if it belongs to the job."""

        def of_job(event: Event) -> bool:
            return isinstance(event, Result) and event.job_id == job_id and event.agent_id == self._agent_id

        found = self._find(RESULTS, cause.partition, cause.offset, cause.offset + 1, of_job)
        return found if isinstance(found, Result) else None

    def _find(self, topic: str, partition: int, first: int, end: int, wanted: Callable[[Event], bool]) -> Event | None:
        """The last matching event in [first, end), of those that are committed."""
        start = {(topic, partition): first}
        tail = Tail(self._settings, self._user, (), start=start, once=True)
        found: Event | None = None
        try:
            while not tail.at_end() and not self._ending.is_set():
                for record in tail.poll(POLL_SEC):
                    if record.offset >= end:
                        return found
                    if record.key == self._key:
                        event = self._codec.decode_or_none(record.value)
                        found = event if event is not None and wanted(event) else found
        finally:
            tail.close()
        return found
