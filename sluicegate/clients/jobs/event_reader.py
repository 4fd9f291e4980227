"""Read an agent's events from `job.decisions` and `job.results` in one thread, and pass them to the jobs that wait.

All jobs of an `Agent` share one reader, which starts at the end of the log. Each `Pending` registers as a listener for
its job id. Listeners are held by weak references, so a job that nobody waits for is forgotten.

To resume an older job, `read_history` searches the log for the job's earlier events on a separate connection, so the
agent's other jobs do not wait meanwhile. A listener may receive an event from both the search and the thread.
"""

from __future__ import annotations

import logging
import queue
import threading
import weakref
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from msgspec.structs import replace

from sluicegate.clients.jobs.outcomes import UNKNOWN_POSITION, Handle
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.schemas.events import Cause, Closed, Event, Result, SubmissionEvent
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DECISIONS, RESULTS
from sluicegate.streams.kafka.client import CLOCK_SKEW_MS_MAX, POLL_SEC, Tail
from sluicegate.streams.log.job_index import LogSearch

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

_LOGGER: Final = logging.getLogger("sluicegate.clients")


class History(NamedTuple):
    """The earlier events of a job, in no particular order.

    Attributes:
        handle: The job's handle. If only the id was known, the handle now also says where the job begins.
        events: The events.
        was_deleted: Whether Kafka has deleted the place where the handle begins, so that events may be missing.
    """

    handle: Handle
    events: list[Event]
    was_deleted: bool


class JobListener(Protocol):
    """Receives the events of one job."""

    job_id: str

    def apply(self, event: Event) -> None: ...

    def fail(self, error: SluicegateError) -> None: ...


class AgentEventReader:
    """Passes each event of the agent to the listeners of its job.

    The constructor connects to Kafka and raises LoginRefused, NotPermitted or Unavailable. A later error that ends the
    thread is passed to every listener.
    """

    def __init__(self, settings: Settings, user: str, agent_id: str, codec: Codec) -> None:
        self._settings, self._user, self._agent_id, self._codec = settings, user, agent_id, codec
        self._key = agent_id.encode()
        self._listeners: dict[str, weakref.WeakSet[JobListener]] = {}
        self._lock = threading.Lock()
        self._released_job_ids: queue.SimpleQueue[str] = queue.SimpleQueue()
        """The ids of jobs that lost a listener. The garbage collector adds them, and must not wait for `_lock`."""
        self._closing = threading.Event()
        self.failure: SluicegateError | None = None
        self._tail = self._open_tail()
        self._thread = threading.Thread(target=self._run, name=f"answers {agent_id}", daemon=True)
        self._thread.start()

    def _open_tail(self) -> Tail:
        return Tail(self._settings, self._user, (DECISIONS, RESULTS), start="end", key=self._key)

    def positions(self) -> tuple[int, int]:
        """Return the next offsets to read, of `job.decisions` and `job.results`."""
        offsets = {topic: offset for (topic, _), offset in self._tail.positions().items()}
        return offsets[DECISIONS], offsets[RESULTS]

    def add_listener(self, listener: JobListener) -> None:
        """Pass the events of its job to ``listener`` from now on."""
        with self._lock:
            self._listeners.setdefault(listener.job_id, weakref.WeakSet()).add(listener)
        weakref.finalize(listener, self._released_job_ids.put, listener.job_id)
        if self.failure is not None:
            listener.fail(self.failure)

    def _drop_released_jobs(self) -> None:
        while not self._released_job_ids.empty():
            job_id = self._released_job_ids.get()
            with self._lock:
                if not list(self._listeners.get(job_id, ())):
                    self._listeners.pop(job_id, None)

    def close(self) -> None:
        """End the thread and close the connection."""
        self._closing.set()
        self._thread.join()

    def _run(self) -> None:
        try:
            while not self._closing.is_set():
                self._drop_released_jobs()
                for record in self._tail.poll(POLL_SEC):
                    if record.key == self._key:
                        self._dispatch(record)
        except Exception as error:  # noqa: BLE001  # every listener must get the error, whatever it is
            text = f"cannot read the answers of agent `{self._agent_id}` any more ({type(error).__name__}: {error})"
            self.failure = error if isinstance(error, SluicegateError) else Unavailable(f"{text}; call `resume`")
            for listener in self._list_listeners():
                listener.fail(self.failure)
        finally:
            self._tail.close()

    def _list_listeners(self) -> list[JobListener]:
        with self._lock:
            return [listener for job_listeners in self._listeners.values() for listener in job_listeners]

    def _dispatch(self, record: Record) -> None:
        event = self._codec.decode_known_fields(record.value, record.headers)
        if event is None:
            _LOGGER.warning("skipped an event that this version cannot read, at %s/%d", record.topic, record.offset)
            return
        with self._lock:
            listeners = list(self._listeners.get(getattr(event, "job_id", None) or "", ()))
        for listener in listeners:
            listener.apply(event)

    def read_history(self, handle: Handle) -> History:
        """Return the events of a job that this reader has already passed. Add the job's listener before you call this.

        If the handle does not have the offset of an intent, the search ends at the start of the latest job with its id.

        Raises:
            SluicegateError: SearchAbandoned, LoginRefused, NotPermitted or Unavailable.
        """
        ends = {topic: (partition, offset) for (topic, partition), offset in self._tail.positions().items()}
        partition, decisions_end = ends[DECISIONS]
        _, results_end = ends[RESULTS]
        events: list[Event] = []
        first: Record | None = None
        with closing(LogSearch(self._settings, self._user, self._key, handle.job_id)) as search:
            decisions = search.read_backwards(DECISIONS, partition, handle.decisions_from, decisions_end)
            for record, event in self._decode_job(decisions, handle.job_id):
                events.append(event)
                first = record
                begins_job = isinstance(event, SubmissionEvent) and event.seq == event.submission_seq
                if begins_job and handle.offset == UNKNOWN_POSITION:
                    break
            # Output review writes about a job only after the gate has. If the gate's events were not found, the job
            # may still have begun just now, because the reader can be further in `job.results` than in `job.decisions`.
            began_ms = wall_clock.now_ms() if first is None else first.timestamp_ms
            offsets = search.tail.offsets_at([(RESULTS, partition)], began_ms - CLOCK_SKEW_MS_MAX)
            results_from = max(offsets.get((RESULTS, partition), results_end), handle.results_from)
            results = search.read_backwards(RESULTS, partition, results_from, results_end)
            events += [event for _, event in self._decode_job(results, handle.job_id)]
            oldest_offset, _ = search.tail.fetch_offset_range(DECISIONS, partition)
        if handle.offset == UNKNOWN_POSITION:
            decisions_from = decisions_end if first is None else first.offset
            handle = replace(handle, decisions_from=decisions_from, results_from=min(results_from, results_end))
        return History(handle, events, was_deleted=handle.decisions_from < oldest_offset)

    def _decode_job(self, records: Iterable[Record], job_id: str) -> Iterator[tuple[Record, Event]]:
        """Yield those of the records that are about a job of this agent, each with its event."""
        for record in records:
            event = self._codec.decode_known_fields(record.value, record.headers)
            names = (getattr(event, "agent_id", None), getattr(event, "job_id", None))
            if event is not None and names == (self._agent_id, job_id):
                yield record, event

    def find_closed(self, job_id: str, submission_seq: int) -> Closed | None:
        """Search the log backwards for the latest `Closed` event of a job. Raises as `read_history`."""
        with closing(LogSearch(self._settings, self._user, self._key, job_id)) as search:
            ((_, partition),) = search.tail.list_partitions((DECISIONS,), self._key)
            _, end = search.tail.fetch_offset_range(DECISIONS, partition)
            for _, event in self._decode_job(search.read_backwards(DECISIONS, partition, 0, end), job_id):
                if isinstance(event, Closed) and event.submission_seq == submission_seq:
                    return event
        return None

    def fetch_result(self, cause: Cause, job_id: str) -> Result | None:
        """Fetch the `Result` at the offset of ``cause``. Return None unless it belongs to the job."""
        topic_partition = (RESULTS, cause.partition)
        with closing(Tail(self._settings, self._user, (), start={}, once=True)) as tail:
            if cause.offset not in range(*tail.fetch_offset_range(*topic_partition)):
                return None
            tail.assign({topic_partition: cause.offset})
            record = next(tail.read_before({topic_partition: cause.offset + 1}), None)
        if record is None or record.key != self._key:
            return None
        event = self._codec.decode_known_fields(record.value, record.headers)
        if isinstance(event, Result) and (event.agent_id, event.job_id) == (self._agent_id, job_id):
            return event
        return None
