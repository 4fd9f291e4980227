"""Keep one handler process for each conversation, for handlers that have state, such as a browser.

    job 1 of chat-17    starts a process, which stays in its sandbox after it has answered
    job 2 of chat-17    runs in the same process
    job 1 of chat-18    starts another process

The worker starts a conversation's next job only after the one before it has ended. Until then, the job is a grant that
waits, so it can still be withdrawn.

A process ends when it has been idle for too long, when one of its jobs overruns, and when the worker needs room. It
also ends when an operator stops a scope that covers one of its jobs, even a finished one, because a process can act
between jobs. The conversation's next job then gets a new process, and `Call.has_lost_state` tells its handler so. For
the tools of an MCP server, the grant also reveals a state that was in another worker, or in this one before a restart.
"""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable, Hashable
from typing import Final, NamedTuple

import msgspec

from sluicegate.grants.decision import EnforcedLimits, WorkerControl
from sluicegate.grants.outcomes import Breach
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.process.threads import start_thread
from sluicegate.worker.handler.call import CallMessage
from sluicegate.worker.handler.process import ExitInfo, HandlerProcess

PROCESSES_MAX: Final = 32
"""How many idle processes a worker keeps. The one that has been idle for longest is ended first."""
CONVERSATIONS_MAX: Final = 10_000
"""For how many conversations a worker remembers that they have had a process."""
JOBS_MAX: Final = 1_000
"""How many of its jobs are remembered for a process. Beyond that, one job of each topic and set of tags is kept."""

CreateProcess = Callable[[CallMessage], HandlerProcess]


class ProcessKey(NamedTuple):
    """What the jobs of one process have in common. ``access`` says with whose credentials they run."""

    conversation: Hashable
    access: Hashable


class StartedJob(NamedTuple):
    """What a stop command is compared with: the control offset at a job's start, and the job's scope."""

    control_offset: int
    agent_id: str
    topic: str
    tags: tuple[str, ...]
    job_id: str
    earlier_agent_ids: tuple[str, ...] = ()


class _IdleProcess(NamedTuple):
    """``ends_at`` is a time of `time.monotonic`, and ``jobs`` are those that have run in the process."""

    process: HandlerProcess
    ends_at: float
    jobs: list[StartedJob]
    checked_offset: int | None = None
    """The control offset up to which no command has stopped any of the jobs."""


def _end_in_background(process: HandlerProcess) -> None:
    start_thread("end of a conversation", process.end)


class KeptProcesses:
    """The idle processes of all conversations. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._idle: dict[ProcessKey, _IdleProcess] = {}
        """By conversation, the one that has been idle for longest first."""
        self._known: dict[Hashable, None] = {}
        """The keys that have had a process here, and the conversations that have had one elsewhere, the latest last."""

    def take(self, key: ProcessKey) -> tuple[_IdleProcess | None, bool]:
        """Return a conversation's idle process, if it has one, and whether the conversation has had a job before."""
        with self._lock:
            idle, is_known = self._idle.pop(key, None), key in self._known or key.conversation in self._known
            self._remember(key)
        return idle, is_known

    def forget(self, conversation: Hashable) -> None:
        """End a conversation's idle processes, and count it as one that has had a job before."""
        with self._lock:
            self._remember(conversation)
            for key in [key for key in self._idle if key.conversation == conversation]:
                _end_in_background(self._idle.pop(key).process)

    def _remember(self, name: Hashable) -> None:
        self._known.pop(name, None)
        self._known[name] = None
        if len(self._known) > CONVERSATIONS_MAX:
            del self._known[next(iter(self._known))]

    def keep(self, key: ProcessKey, process: HandlerProcess, idle_sec_max: float, jobs: list[StartedJob]) -> None:
        """Keep a process, which has run ``jobs``, for its conversation's next job."""
        if len(jobs) > JOBS_MAX:
            older, newer = jobs[: JOBS_MAX // 2], jobs[JOBS_MAX // 2 :]
            jobs = [*{(job.topic, job.tags, job.earlier_agent_ids): job for job in older}.values(), *newer][-JOBS_MAX:]
        with self._lock:
            if (other := self._idle.pop(key, None)) is not None:
                _end_in_background(other.process)
            self._idle[key] = _IdleProcess(process, time.monotonic() + idle_sec_max, jobs)

    def end_stopped(self, control: WorkerControl) -> None:
        """End the idle processes that have run a job in a scope which an operator has stopped since."""
        with self._lock:
            for key, idle in list(self._idle.items()):
                if idle.checked_offset == control.offset:
                    continue
                if any(control.find_stops_after(*job) for job in idle.jobs):
                    _end_in_background(self._idle.pop(key).process)
                else:
                    self._idle[key] = idle._replace(checked_offset=control.offset)

    def end_idle(self, now: float) -> None:
        """End the processes that have been idle for too long at this time of `time.monotonic`, or are too many."""
        with self._lock:
            for key, idle in list(self._idle.items()):
                if len(self._idle) > PROCESSES_MAX or now >= idle.ends_at:
                    del self._idle[key]
                    _end_in_background(idle.process)  # the worker's loop must not wait


class Turn:
    """One job in its conversation's process. It is used like a `HandlerProcess`."""

    def __init__(
        self,
        kept: KeptProcesses,
        key: ProcessKey,
        idle_sec_max: float,
        create: CreateProcess,
        call: tuple[CallMessage, EnforcedLimits, Callable[[str], None]],
        job: StartedJob,
    ) -> None:
        self._jobs = [job]
        self._kept, self._key, self._idle_sec_max, self._create = kept, key, idle_sec_max, create
        self._message, self._limits, self._on_note = call
        self.breaches: queue.SimpleQueue[Breach] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._process: HandlerProcess | None = None
        self._stop_reason: str | None = None

    def start(self) -> None:
        """Pass the job to its conversation's process, or to a new one. Raises as `HandlerProcess.start`."""
        idle, is_known = self._kept.take(self._key)
        process = None if idle is None else idle.process
        if process is not None and not process.is_resting:
            process.end()
            process = None
        has_lost_state = process is None and is_known
        message = msgspec.structs.replace(self._message, keeps_process=True, has_lost_state=has_lost_state)
        if idle is None or process is None:
            process = self._create(message)
            process.breaches = self.breaches
            process.start()
        else:
            self._jobs = [*idle.jobs, *self._jobs]
            process.breaches = self.breaches
            process.continue_with(message, self._limits, self._on_note)
        with self._lock:
            self._process = process
            if self._stop_reason:
                process.request_stop(self._stop_reason)

    def wait(self) -> ExitInfo:
        """Wait until the handler has answered, or its process has ended. Call `start` first."""
        if (process := self._process) is None:
            raise InvariantBroken("the job was not passed to a process")
        try:
            return process.wait()
        finally:
            with self._lock:
                self._process = None  # a late stop for this job must not reach the next one
            if not process.is_closed:
                self._kept.keep(self._key, process, self._idle_sec_max, self._jobs)

    def request_stop(self, reason: str) -> None:
        """Ask the handler to stop. Its process then ends."""
        with self._lock:
            self._stop_reason = self._stop_reason or reason
            if self._process is not None:
                self._process.request_stop(reason)

    def kill(self) -> None:
        """Kill the process, if this job is running in it."""
        self.request_stop("killed")
        with self._lock:
            if self._process is not None:
                self._process.kill()
