"""A submitted job: wait for its decision and its result, with threads or with asyncio."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Literal, TypeVar

from sluicegate.clients.jobs.answers import Answers
from sluicegate.clients.jobs.outcomes import Handle, JobFold, Judged, NotCancelled, OpenQuestion, Outcome
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.schemas.events import Event
from sluicegate.schemas.titles import Title
from sluicegate.streams.views.jobs import JobState

if TYPE_CHECKING:
    from sluicegate.clients.agent import Agent

WAIT_SEC: Final = 55.0
"""Many callers, such as tool protocols and gateways, drop a call after 60 s. By then they have a handle."""

Answer = TypeVar("Answer")


class Pending:
    """One submitted job, as `Agent.submit` returns it. A denied or failed job raises nothing.

    Example:
        ```python
        job = agent.submit("job.deploy.web", {"service": "web", "version": "1.4.2"})
        while not (outcome := job.result()).done:
            print(job.state)
        ```
    """

    def __init__(self, agent: Agent, answers: Answers, handle: Handle, *, is_current: bool = True) -> None:
        self._agent, self._answers, self._handle = agent, answers, handle
        self.job_id = handle.job_id
        self._fold = JobFold(handle, agent.keys)
        self._changed = threading.Condition()
        self._listeners: set[Callable[[], None]] = set()
        self._failure: SluicegateError | None = None
        self._held_back: list[Event] | None = None
        self._is_current = is_current
        """False while old events are read again: they may be about an earlier job with the same id."""
        answers.watch(self)

    @property
    def handle(self) -> Handle:
        """Give it to `Agent.resume`, here or in another process, to continue waiting."""
        return self._handle

    @property
    def state(self) -> JobState | Literal["submitted"]:
        """`submitted`, `paused`, `waiting`, `queued`, `running`, `output_held`, or the outcome."""
        with self._changed:
            return self._fold.state if self._is_current else "submitted"

    def title(self) -> Title | None:
        """How people see the job named.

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

    def see(self, event: Event) -> None:
        """Take an event; called by the thread that reads."""
        with self._changed:
            if self._held_back is not None:
                self._held_back.append(event)
                return
            if self._fold.see(event):
                self._tell()

    def hold_back(self) -> None:
        """Keep events until `let_through`, because the offset of a record that is being written is not known yet."""
        with self._changed:
            self._held_back = []

    def let_through(self, handle: Handle | None = None) -> None:
        """Process the events that were kept; ``handle`` has the offset of the intent."""
        with self._changed:
            self._handle = handle or self._handle
            self._fold.handle = self._handle
            events, self._held_back = self._held_back or [], None
            for event in events:
                self._fold.see(event)
            self._tell()

    def caught_up(self) -> None:
        """The thread that reads has reached the end of the log."""
        with self._changed:
            self._is_current = True
            self._tell()

    def fail(self, error: SluicegateError) -> None:
        """The thread that reads has ended with this error."""
        with self._changed:
            self._failure = error
            self._tell()

    def _tell(self) -> None:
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
        return self._wait(self._judged, timeout_sec)

    def result(self, timeout_sec: float = WAIT_SEC) -> Outcome | Handle:
        """Wait for the job to end.

        Args:
            timeout_sec: How many seconds to wait. The job continues after a timeout.

        Returns:
            The outcome, or on timeout a handle for `Agent.resume`; `done` tells them apart. A denial is an outcome, not
            an exception.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        return self._wait(self._outcome, timeout_sec)

    def question(self, timeout_sec: float = 0.0) -> OpenQuestion | None:
        """Wait for a reviewer's question.

        Args:
            timeout_sec: How many seconds to wait; by default it only looks.

        Returns:
            The unanswered question; None on timeout, or when the job has ended.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        found = self._wait(self._asked, timeout_sec)
        return found if isinstance(found, OpenQuestion) else None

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
        return self._wait(self._cancelled, timeout_sec)

    def withdraw(self, reason: str | None = None) -> None:
        """Withdraw the job without waiting for an answer.

        Args:
            reason: Why; it is encrypted in the log.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        self.hold_back()
        try:
            place = self._agent.publish_withdrawal(self.job_id, reason)
            self._fold.withdrawal_sent(place.partition, place.offset)
        finally:
            self.let_through()

    def _judged(self) -> Judged | None:
        with self._changed:
            return self._fold.judged

    def _outcome(self) -> Outcome | None:
        with self._changed:
            return self._fold.outcome

    def _asked(self) -> OpenQuestion | Outcome | None:
        with self._changed:
            return self._fold.question or self._fold.outcome

    def _cancelled(self) -> Outcome | NotCancelled | None:
        with self._changed:
            return self._fold.outcome or self._fold.not_cancelled

    def _complete(self) -> None:
        """Read the end of an earlier submission, which is in the log before the point where reading began."""
        with self._changed:
            wants_closed, submission_seq = self._fold.wants_closed, self._fold.submission.view.submission_seq
        if wants_closed:
            closed = self._answers.look_back_closed(self.job_id, submission_seq)
            with self._changed:
                if closed is not None:
                    self._fold.see(closed)
        with self._changed:
            cause = self._fold.wanted_result
        if cause is not None:
            result = self._answers.look_at_result(cause, self.job_id)
            with self._changed:
                if result is not None:
                    self._fold.see(result)
                else:
                    self._fold.result_absent()

    def _incomplete(self) -> bool:
        with self._changed:
            return self._is_current and (self._fold.wants_closed or self._fold.wanted_result is not None)

    def _check(self) -> None:
        if self._failure is not None:
            raise self._failure

    def _wait(self, ask: Callable[[], Answer | None], timeout_sec: float) -> Answer | Handle:
        deadline = time.monotonic() + timeout_sec
        while True:
            if self._incomplete():
                self._complete()
            with self._changed:
                answer = ask() if self._is_current else None
                if answer is not None:
                    return answer
                self._check()
                left = deadline - time.monotonic()
                if left <= 0:
                    return self._handle
                if not self._incomplete():
                    self._changed.wait(left)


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
        return await self._wait(self._pending._judged, timeout_sec)

    async def result(self, timeout_sec: float = WAIT_SEC) -> Outcome | Handle:
        """As `Pending.result`."""
        return await self._wait(self._pending._outcome, timeout_sec)

    async def question(self, timeout_sec: float = 0.0) -> OpenQuestion | None:
        """As `Pending.question`."""
        found = await self._wait(self._pending._asked, timeout_sec)
        return found if isinstance(found, OpenQuestion) else None

    async def cancel(self, reason: str | None = None, timeout_sec: float = WAIT_SEC) -> Outcome | NotCancelled | Handle:
        """As `Pending.cancel`."""
        await asyncio.to_thread(self._pending.withdraw, reason)
        return await self._wait(self._pending._cancelled, timeout_sec)

    async def _wait(self, ask: Callable[[], Answer | None], timeout_sec: float) -> Answer | Handle:
        loop, changed, pending = asyncio.get_running_loop(), asyncio.Event(), self._pending

        def listener() -> None:
            loop.call_soon_threadsafe(changed.set)

        deadline = loop.time() + timeout_sec
        with pending._changed:
            pending._listeners.add(listener)
        try:
            while True:
                changed.clear()
                if pending._incomplete():
                    await asyncio.to_thread(pending._complete)
                # In a thread, because it may ask the key service for the key of a result.
                answer = await asyncio.to_thread(ask) if pending._is_current else None
                if answer is not None:
                    return answer
                pending._check()
                try:
                    async with asyncio.timeout_at(deadline):
                        await changed.wait()
                except TimeoutError:
                    return pending.handle
        finally:
            with pending._changed:
                pending._listeners.discard(listener)
