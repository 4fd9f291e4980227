"""Read an agent's events from `job.decisions` and `job.results` in one thread, and pass them to the jobs that wait.

All jobs of an `Agent` share one reader, which starts at the end of the log. Each `Pending` registers as a listener for
its job id. To resume an older job, the agent rewinds the reader to the offsets in the job's handle, so listeners may
receive an event twice. Listeners are held by weak references, so a job that nobody waits for is forgotten.

`locate_job` finds these offsets if only the job's id is known.
"""

from __future__ import annotations

import logging
import queue
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import chain
from typing import TYPE_CHECKING, Final, Protocol

from sluicegate.clients.jobs.outcomes import Handle
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.schemas.events import Cause, Closed, Event, Result, SubmissionEvent
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import DECISIONS, RESULTS
from sluicegate.streams.kafka.client import CLOCK_SKEW_MS_MAX, POLL_SEC, Tail

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

_LOGGER: Final = logging.getLogger("sluicegate.clients")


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
        self._rewind_requests: queue.SimpleQueue[tuple[dict[str, int], Callable[[], None]]] = queue.SimpleQueue()
        self._catching_up: list[tuple[dict[tuple[str, int], int], Callable[[], None]]] = []
        """For each rewind: the end offsets at that time, and the callback for when they are reached."""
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

    def rewind(self, decisions_from: int, results_from: int, caught_up: Callable[[], None]) -> None:
        """Read again from these offsets; listeners may get the same event twice."""
        self._rewind_requests.put(({DECISIONS: decisions_from, RESULTS: results_from}, caught_up))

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
                self._apply_rewinds()
                self._drop_released_jobs()
                for record in self._tail.poll(POLL_SEC):
                    if record.key == self._key:
                        self._dispatch(record)
                self._report_caught_up()
        except Exception as error:  # noqa: BLE001  # every listener must get the error, whatever it is
            text = f"cannot read the answers of agent `{self._agent_id}` any more ({type(error).__name__}: {error})"
            self.failure = error if isinstance(error, SluicegateError) else Unavailable(f"{text}; call `resume`")
            for listener in self._list_listeners():
                listener.fail(self.failure)
        finally:
            self._tail.close()

    def _apply_rewinds(self) -> None:
        """Rewind once to the earliest requested offsets, and note how far to read until each request has caught up."""
        rewind_offsets: dict[str, int] = {}
        callbacks = []
        while not self._rewind_requests.empty():
            offsets, caught_up = self._rewind_requests.get()
            rewind_offsets = {
                topic: min(offset, rewind_offsets.get(topic, offset)) for topic, offset in offsets.items()
            }
            callbacks.append(caught_up)
        if callbacks:
            # The current position is the end of the log, unless the reader is still catching up on an earlier rewind.
            end_offsets = self._tail.positions()
            for earlier_ends, _ in self._catching_up:
                end_offsets = {
                    topic_partition: max(end, earlier_ends[topic_partition])
                    for topic_partition, end in end_offsets.items()
                }
            self._catching_up += [(end_offsets, caught_up) for caught_up in callbacks]
            for topic, partition in end_offsets:
                self._tail.rewind(topic, partition, rewind_offsets[topic])

    def _report_caught_up(self) -> None:
        while self._catching_up:
            end_offsets, caught_up = self._catching_up[0]
            if not self._tail.has_reached(end_offsets):
                return
            del self._catching_up[0]
            caught_up()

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

    def find_closed(self, job_id: str, submission_seq: int) -> Closed | None:
        """Search the log backwards for the latest `Closed` event of a job, on a separate connection."""
        with closing(Tail(self._settings, self._user, (), start={}, once=True)) as tail:
            for _, event in _search_decisions(tail, self._codec, self._agent_id, job_id, oldest_ms=0):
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


def locate_job(settings: Settings, agent_id: str, job_id: str) -> Handle:
    """Return a handle that points to where the latest job with this id begins, or to the log's end if there is none.

    The search stops at the idempotency window, so that it does not get slower as the log grows. A job whose last event
    is older than that is not found.

    Raises:
        SluicegateError: LoginRefused, NotPermitted or Unavailable.
    """
    codec = Codec(get_registry(settings.registry_url))
    with closing(Tail(settings, f"agent.{agent_id}", (), start={}, once=True)) as tail:
        decisions, results = tail.list_partitions((DECISIONS, RESULTS), agent_id.encode())
        _, results_from = tail.fetch_offset_range(*results)
        _, decisions_from = tail.fetch_offset_range(*decisions)
        first: Record | None = None
        oldest_ms = wall_clock.now_ms() - settings.idempotency_window_sec * 1000 - CLOCK_SKEW_MS_MAX
        for record, event in _search_decisions(tail, codec, agent_id, job_id, oldest_ms):
            first = record
            if isinstance(event, SubmissionEvent) and event.seq == event.submission_seq:
                break
        if first is not None:
            decisions_from = min(decisions_from, first.offset)
            since_ms = first.timestamp_ms - CLOCK_SKEW_MS_MAX
            results_from = min(results_from, tail.offsets_at([results], since_ms).get(results, results_from))
    return Handle(agent_id=agent_id, job_id=job_id, decisions_from=decisions_from, results_from=results_from)


def _search_decisions(
    tail: Tail, codec: Codec, agent_id: str, job_id: str, oldest_ms: int
) -> Iterator[tuple[Record, Event]]:
    """Yield the gate's events about a job id, the newest first; none if the newest is older than ``oldest_ms``."""
    key, encoded_id = agent_id.encode(), job_id.encode(errors="replace")
    (topic_partition,) = tail.list_partitions((DECISIONS,), key)
    for record in chain.from_iterable(tail.read_backwards(topic_partition)):
        if record.timestamp_ms < oldest_ms:
            return
        # Searching the raw bytes is much faster than decoding.
        if record.key != key or encoded_id not in record.value:
            continue
        event = codec.decode_known_fields(record.value, record.headers)
        if event is not None and (getattr(event, "agent_id", ""), getattr(event, "job_id", "")) == (agent_id, job_id):
            oldest_ms = 0  # the job's first event may be older
            yield record, event
