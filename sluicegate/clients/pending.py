"""`Pending` and `AsyncPending`, with which an agent waits for the decision and the result of a submitted job.

    job = agent.submit("job.deploy.web", {"version": "1.4.2"})
    outcome = job.result(timeout_sec=10)    # an `Outcome`, or a `Handle` if the job has not ended yet

The agent's reader thread passes each event of the job to `Pending.apply`, which updates a `JobFold` and wakes the
waiting callers. A timeout ends only the wait. The job continues, and any process can resume waiting with the handle.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Final, Literal, Protocol, TypeVar

from sluicegate.clients.jobs.event_reader import AgentEventReader
from sluicegate.clients.jobs.outcomes import Handle, JobFold, Judged, NotCancelled, OpenQuestion, Outcome
from sluicegate.schemas.errors import NoSuchJob, SluicegateError, Unavailable
from sluicegate.schemas.events import Event
from sluicegate.schemas.sealing import Keyring
from sluicegate.schemas.titles import KeyringTitleReader, Title
from sluicegate.streams.kafka.client import RecordMetadata
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.views.jobs import JobState

WAIT_SEC: Final = 55.0
"""The default timeout. Tool protocols and gateways often drop a call after 60 s, so the handle is returned earlier."""

T = TypeVar("T")


class Submitter(Protocol):
    """What a `Pending` needs of the `Agent` that has submitted its job."""

    keys: Keyring
    titles: KeyringTitleReader

    def publish_withdrawal(self, job_id: str, reason: str | None) -> RecordMetadata:
        """Write the withdrawal of a job to Kafka, and return where it was written."""
        ...


class Pending:
    """One submitted job, as `Agent.submit` returns it. A denied or failed job raises nothing.

    Example:
        ```python
        job = agent.submit("job.deploy.web", {"service": "web", "version": "1.4.2"})
        while not (outcome := job.result()).done:
            print(job.state)
        ```
    """

    def __init__(self, agent: Submitter, reader: AgentEventReader, handle: Handle) -> None:
        self._agent, self._reader, self._handle = agent, reader, handle
        self.job_id = handle.job_id
        """The id of the job."""
        self._fold = JobFold(handle, agent.keys)
        self._changed = threading.Condition()
        self._listeners: set[Callable[[], None]] = set()
        self._failure: SluicegateError | None = None
        self._buffered_events: list[Event] | None = None
        reader.add_listener(self)

    @property
    def handle(self) -> Handle:
        """Give it to `Agent.resume`, here or in another process, to continue waiting."""
        return self._handle

    @property
    def state(self) -> JobState | Literal["submitted"]:
        """`submitted`, `checking`, `paused`, `waiting`, `queued`, `running`, `output_held`, or the outcome."""
        with self._changed:
            return self._fold.state

    def title(self) -> Title | None:
        """Return the job's title for people.

        Returns:
            The title; None if the job has none yet, or if it cannot be decrypted now.
        """
        with self._changed:
            sealed = self._fold.title
        if sealed is None:
            return None
        try:
            return self._agent.titles.open([sealed])[0]
        except Unavailable:
            return None

    def apply(self, event: Event) -> None:
        """Apply an event. Called by the reader thread."""
        with self._changed:
            if self._buffered_events is not None:
                self._buffered_events.append(event)
                return
            if self._fold.apply(event):
                self._notify()

    def start_buffering(self) -> None:
        """Buffer events until `stop_buffering`, while the offset of a record being written is still unknown."""
        with self._changed:
            self._buffered_events = []

    def stop_buffering(self, handle: Handle | None = None) -> None:
        """Apply the buffered events and stop buffering; ``handle`` has the offset of the intent."""
        with self._changed:
            self._handle = handle or self._handle
            self._fold.handle = self._handle
            events = self._buffered_events or []
            self._buffered_events = None
            for event in events:
                self._fold.apply(event)
            self._notify()

    def load_history(self) -> None:
        """Read the events that the job had before this object existed. Called by `Agent.resume`.

        Raises:
            NoSuchJob: Kafka has deleted the job's records.
            Unavailable: Kafka does not answer, or the search of the log took too long.
        """
        history = self._reader.read_history(self._handle)
        with self._changed:
            self._handle = self._fold.handle = history.handle
            for event in history.events:
                self._fold.apply(event)
            if history.was_deleted and self._fold.state == "submitted":
                raise NoSuchJob(
                    f"Kafka has deleted the records of job `{self.job_id}`; an auditor can still find the job with "
                    "`sluicegate audit job`"
                )

    def fail(self, error: SluicegateError) -> None:
        """Record the error that ended the reader thread, and wake all waiting callers."""
        with self._changed:
            self._failure = error
            self._notify()

    def _notify(self) -> None:
        self._changed.notify_all()
        for listener in self._listeners:
            listener()

    def decision(self, timeout_sec: float = WAIT_SEC) -> Judged | Handle:
        """Wait for the policy's decision.

        Args:
            timeout_sec: How many seconds to wait.

        Returns:
            The decision, or on timeout a handle for `Agent.resume`. The job of a paused agent has no decision yet.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        return self._wait(self._get_decision, timeout_sec)

    def result(self, timeout_sec: float = WAIT_SEC) -> Outcome | Handle:
        """Wait for the job's outcome.

        Args:
            timeout_sec: How many seconds to wait. The job continues after a timeout.

        Returns:
            The outcome, or on timeout a handle for `Agent.resume`; `done` tells them apart. A denial is an outcome, not
            an exception.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        return self._wait(self._get_outcome, timeout_sec)

    def question(self, timeout_sec: float = 0.0) -> OpenQuestion | None:
        """Wait for a reviewer's unanswered question.

        Args:
            timeout_sec: How many seconds to wait; by default it does not wait.

        Returns:
            The unanswered question; None on timeout, or when the job has ended.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        result = self._wait(self._get_question, timeout_sec)
        return result if isinstance(result, OpenQuestion) else None

    def answered(self, question: OpenQuestion, timeout_sec: float = WAIT_SEC) -> bool:
        """Wait until the reviewer can see the answer to a question.

        Args:
            question: The question that was given to `Agent.answer`.
            timeout_sec: How many seconds to wait.

        Returns:
            False on timeout.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        return self._wait(lambda: self._fold.was_answered(question.question_id) or None, timeout_sec) is True

    def cancel(self, reason: str | None = None, timeout_sec: float = WAIT_SEC) -> Outcome | NotCancelled | Handle:
        """Withdraw the job, and wait for the gate's answer.

        Args:
            reason: Why; it is encrypted in the log.
            timeout_sec: How many seconds to wait.

        Returns:
            The job's outcome, `NotCancelled` if it is too late, or on timeout a handle.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        self.withdraw(reason)
        return self._wait(self._get_cancellation, timeout_sec)

    def withdraw(self, reason: str | None = None) -> None:
        """Withdraw the job without waiting for an answer.

        Args:
            reason: Why; it is encrypted in the log.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        self.start_buffering()
        try:
            published = self._agent.publish_withdrawal(self.job_id, reason)
            self._fold.withdrawal_sent(published.partition, published.offset)
        finally:
            self.stop_buffering()

    def _get_decision(self) -> Judged | None:
        with self._changed:
            return self._fold.judged

    def _get_outcome(self) -> Outcome | None:
        with self._changed:
            return self._fold.outcome

    def _get_question(self) -> OpenQuestion | Outcome | None:
        with self._changed:
            return self._fold.question or self._fold.outcome

    def _get_cancellation(self) -> Outcome | NotCancelled | None:
        with self._changed:
            return self._fold.outcome or self._fold.not_cancelled

    def _fetch_earlier_events(self) -> None:
        """Fetch the final events of an earlier submission of this job, which precede the reader's start offset."""
        with self._changed:
            wants_closed = self._fold.wants_closed
            submission_seq = self._fold.submission.view.submission_seq
        if wants_closed:
            closed = self._reader.find_closed(self.job_id, submission_seq)
            with self._changed:
                if closed is not None:
                    self._fold.apply(closed)
        with self._changed:
            cause = self._fold.wanted_result
        if cause is not None:
            result = self._reader.fetch_result(cause, self.job_id)
            with self._changed:
                if result is not None:
                    self._fold.apply(result)
                else:
                    self._fold.result_absent()

    def _needs_earlier_events(self) -> bool:
        with self._changed:
            return self._fold.wants_closed or self._fold.wanted_result is not None

    def _raise_if_failed(self) -> None:
        if self._failure is not None:
            raise self._failure

    def _wait(self, get_value: Callable[[], T | None], timeout_sec: float) -> T | Handle:
        """Wait until ``get_value`` returns a value other than None. On timeout, return the handle instead."""
        deadline = Deadline(timeout_sec)
        while True:
            if self._needs_earlier_events():
                self._fetch_earlier_events()
            with self._changed:
                value = get_value()
                if value is not None:
                    return value
                self._raise_if_failed()
                remaining_sec = deadline.remaining_sec
                if remaining_sec <= 0:
                    return self._handle
                if not self._needs_earlier_events():
                    self._changed.wait(remaining_sec)


class AsyncPending:
    """`Pending` for asyncio, as `AsyncAgent.submit` returns it. It blocks no thread while it waits.

    Example:
        ```python
        job = await agent.submit("job.deploy.web", {"service": "web", "version": "1.4.2"})
        outcome = await job.result(timeout_sec=600)
        ```
    """

    def __init__(self, pending: Pending) -> None:
        self._pending = pending
        self.job_id = pending.job_id
        """The id of the job."""

    @property
    def handle(self) -> Handle:
        """As `Pending.handle`."""
        return self._pending.handle

    @property
    def state(self) -> JobState | Literal["submitted"]:
        """As `Pending.state`."""
        return self._pending.state

    async def decision(self, timeout_sec: float = WAIT_SEC) -> Judged | Handle:
        """As `Pending.decision`."""
        return await self._wait(self._pending._get_decision, timeout_sec)

    async def result(self, timeout_sec: float = WAIT_SEC) -> Outcome | Handle:
        """As `Pending.result`."""
        return await self._wait(self._pending._get_outcome, timeout_sec)

    async def question(self, timeout_sec: float = 0.0) -> OpenQuestion | None:
        """As `Pending.question`."""
        result = await self._wait(self._pending._get_question, timeout_sec)
        return result if isinstance(result, OpenQuestion) else None

    async def cancel(self, reason: str | None = None, timeout_sec: float = WAIT_SEC) -> Outcome | NotCancelled | Handle:
        """As `Pending.cancel`."""
        await asyncio.to_thread(self._pending.withdraw, reason)
        return await self._wait(self._pending._get_cancellation, timeout_sec)

    async def _wait(self, get_value: Callable[[], T | None], timeout_sec: float) -> T | Handle:
        loop = asyncio.get_running_loop()
        changed = asyncio.Event()
        pending = self._pending

        def listener() -> None:
            loop.call_soon_threadsafe(changed.set)

        deadline = loop.time() + timeout_sec
        with pending._changed:
            pending._listeners.add(listener)
        try:
            while True:
                changed.clear()
                if pending._needs_earlier_events():
                    await asyncio.to_thread(pending._fetch_earlier_events)
                # `get_value` runs in a thread, because it may ask the key service for the key of a result.
                value = await asyncio.to_thread(get_value)
                if value is not None:
                    return value
                pending._raise_if_failed()
                try:
                    async with asyncio.timeout_at(deadline):
                        await changed.wait()
                except TimeoutError:
                    return pending.handle
        finally:
            with pending._changed:
                pending._listeners.discard(listener)
