"""Collect the workers' answers to a stop command, so that an operator learns whether everything has really stopped.

To notice a missing answer, we must know which attempts are running. Every running attempt sends a heartbeat three times
per lease, so it is enough to read the workers' records of the last lease.

    >>> fold = StopFold()
    >>> fold.apply(Progressed(job_id="job-1", agent_id="deployer", grant_id="g-1", attempt=1, worker_id="default.1"))
    >>> report = fold.build_report("command-1", "agent:deployer")
    >>> [attempt.job_id for attempt in report.silent], report.all_ended
    (['job-1'], False)
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.events import (
    AttemptRunning,
    AttemptStarted,
    Ended,
    Event,
    Output,
    Progressed,
    Started,
    StopAnswered,
)
from sluicegate.schemas.ids import CALLED_RUN
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import OUTPUTS, RESULTS, STARTS
from sluicegate.streams.control.scopes import is_covered
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.logins import AUDITOR_LOGIN

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TOPICS: Final = (STARTS, OUTPUTS, RESULTS)
"""`job.results` is needed for jobs that an agent starts with its intent, because no other topic has their start."""
POLL_SEC: Final = 0.1
SETTLE_SEC: Final = 1.0
"""How much longer than `control_age_ms_max` after a command a job may still start: the time for one transaction."""


class RunningAttempt(msgspec.Struct, frozen=True):
    """An attempt that its worker reports as running."""

    job_id: str
    agent_id: str
    worker_id: str


class StopReport(msgspec.Struct):
    """The result of one stop command.

    Attributes:
        answers: The workers' answers so far.
        silent: The running attempts in the command's scope that have not answered.
        unclear: The running attempts that have not answered, and of which we cannot tell whether they are in the scope.
    """

    answers: list[StopAnswered] = []
    silent: list[RunningAttempt] = []
    unclear: list[RunningAttempt] = []

    @property
    def all_ended(self) -> bool:
        """Whether nothing in the scope can still be running."""
        return not self.silent and not self.unclear and all(response.answer != "unknown" for response in self.answers)


class StopFold:
    """Tracks running attempts and their answers to stop commands, from the workers' records. Pure.

    Only the worker that first reported an attempt can end it or answer for it. An output may be seen before its start,
    because they are in different topics.
    """

    def __init__(self) -> None:
        self.running: dict[str, RunningAttempt] = {}
        self.answered: dict[tuple[str, str], StopAnswered] = {}
        self._workers: dict[str, str] = {}
        self._earlier_agents: dict[str, list[str]] = {}
        self._ended: set[tuple[str, str]] = set()

    def apply(self, event: Event) -> None:
        """Apply one event from a worker."""
        if isinstance(event, AttemptRunning) and event.earlier_agent_ids:
            self._earlier_agents[event.grant_id] = event.earlier_agent_ids
        if not isinstance(event, Started | AttemptStarted | Progressed | Ended | Output | StopAnswered):
            return  # a lapsed or refused grant never ran
        if event.worker_id.startswith(CALLED_RUN):
            return  # a workflow's run has no worker that could answer; its steps are jobs of their own
        if isinstance(event, Ended | Output):
            self._ended.add((event.grant_id, event.worker_id))
        if isinstance(event, Started | AttemptStarted | Progressed):
            if event.grant_id not in self._workers:
                self._workers[event.grant_id] = event.worker_id
                if (event.grant_id, event.worker_id) not in self._ended:
                    self.running[event.grant_id] = RunningAttempt(event.job_id, event.agent_id, event.worker_id)
        elif self._workers.get(event.grant_id) != event.worker_id:
            return
        elif isinstance(event, Ended | Output):
            self.running.pop(event.grant_id, None)
        else:
            self.answered[event.command_id, event.grant_id] = event

    def build_report(self, command_id: str, scope: str) -> StopReport:
        """Build the report for one command.

        Workers report neither a job's topic nor its tags. For such a scope, every attempt without an answer is
        `unclear`.
        """
        report = StopReport(
            [response for (answered_id, _), response in self.answered.items() if answered_id == command_id]
        )
        for grant_id, attempt in self.running.items():
            if (command_id, grant_id) in self.answered:
                continue
            if scope.startswith(("topic:", "tag:")):
                report.unclear.append(attempt)
            elif is_covered(scope, attempt.agent_id, "", (), attempt.job_id, self._earlier_agents.get(grant_id, ())):
                report.silent.append(attempt)
        return report


class StopListener:
    """Reads the workers' records. Open it before sending the command. Raises NotPermitted or Unavailable."""

    def __init__(self, settings: Settings, lease_sec: int) -> None:
        self._settings = settings
        self._codec = Codec(get_registry(settings.registry_url))
        self._fold = StopFold()
        self._tail = Tail(settings, AUDITOR_LOGIN, TOPICS, start="end")
        try:
            self._tail.rewind_to(wall_clock.now_ms() - lease_sec * 1000)
        except SluicegateError:
            self._tail.close()
            raise

    def wait(
        self, command_id: str, scope: str, wait_sec: float, on_response: Callable[[StopAnswered], Any]
    ) -> StopReport:
        """Wait until every job in the scope has answered or ended. Raises as `Tail.read_to`.

        This takes at most ``wait_sec``, plus the time to read the log to its end.
        """
        started_at = time.monotonic()
        reported_count = 0
        settled_sec = min(wait_sec, self._settings.control_age_ms_max / 1000 + SETTLE_SEC)
        while True:
            waited_sec = time.monotonic() - started_at
            self._apply(self._tail.poll(POLL_SEC))
            if waited_sec >= settled_sec:  # a start that was not read must not be mistaken for an ended job
                for records in self._tail.read_to():
                    self._apply(records)
            report = self._fold.build_report(command_id, scope)
            for response in report.answers[reported_count:]:
                on_response(response)
            reported_count = len(report.answers)
            # Even if nothing runs now, wait until every worker has seen the command, as a job could still start.
            limit_sec = wait_sec if report.silent or report.unclear else settled_sec
            if waited_sec >= limit_sec:
                return report

    def _apply(self, records: Iterable[Record]) -> None:
        for record in records:
            if (event := self._codec.decode_or_none(record.value)) is not None:
                self._fold.apply(event)

    def close(self) -> None:
        """Close the connection."""
        self._tail.close()
