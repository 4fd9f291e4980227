"""Follow one running attempt of a job: start its process, schedule its heartbeats, and work out how it ended.

The worker's loop keeps one `Attempt` for each running job. Heartbeats renew the attempt's *lease*. If they stop for a
whole lease, the attempt counts as lost. When the handler's process has exited, `build_finished` chooses the outcome:

    the handler ran longer than `max_runtime_sec`    failure "Overran", even if it returned a result later
    the process sent an invalid message              failure "BadFrame"
    the handler raised ValueError                    failure "ValueError"
    the handler returned JSON                        success, unless the JSON is invalid or too large
    the process exited without a result              failure "Crashed", "TooManyProcesses" or "NoProcess"
"""

from __future__ import annotations

import builtins
import logging
import signal
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

import msgspec

from sluicegate.grants.decision import RUNTIME, EnforcedLimits
from sluicegate.grants.outcomes import (
    ERROR_CHARS_MAX,
    LARGE_OUTPUT_BYTES_MAX,
    OUTPUT_BYTES_MAX,
    Breach,
    Finished,
    build_failure,
    check_output,
    shorten_error,
)
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.events import (
    Grant,
)
from sluicegate.schemas.traceparent import get_traceparent, log_fields
from sluicegate.streams.contract.engine import Headers, OutputRecord
from sluicegate.streams.process.threads import start_thread
from sluicegate.worker.handler.frames import Raised, Returned
from sluicegate.worker.handler.monitor_process import Ended as ProcessEnded
from sluicegate.worker.handler.process import KILL_AFTER_SEC, PROCESSES_MAX, ExitInfo, HandlerProcess
from sluicegate.worker.handler.stopping import StopTracker
from sluicegate.worker.kept_processes import Turn

_PLAINTEXT_ERROR_KINDS: Final = {"Stopped", "BudgetExceeded", "BadInput"} | {
    name for name, kind in vars(builtins).items() if isinstance(kind, type) and issubclass(kind, BaseException)
}
"""Error names that may be logged unencrypted. Any other name is chosen by the handler and could leak data."""
_LOGGER: Final = logging.getLogger("sluicegate.worker")
StoreParts = Callable[[Finished], Finished]


def build_finished(
    grant: Grant, exit_info: ExitInfo, terms: EnforcedLimits, *, asked: bool, bytes_max: int = OUTPUT_BYTES_MAX
) -> Finished:
    """Build the outcome of a handler's process that has exited. ``asked`` means that a stop command was sent to it."""
    reply = exit_info.result
    if exit_info.overran:
        return _build_overrun(grant, exit_info, terms)
    if exit_info.frame_error is not None:
        return build_failure(
            grant, "BadFrame", f"the handler's process sent an invalid message: {exit_info.frame_error}"
        )
    if isinstance(reply, Raised):
        # A `Stopped` without a stop command is a failure like any other. Any error after a stop command counts as
        # stopped, because the handler did not finish.
        message = reply.message
        if reply.stopped:
            message = f"{reply.message or 'asked to stop'}; its changes are not undone"
        plaintext_kind = reply.kind if reply.kind in _PLAINTEXT_ERROR_KINDS else "Error"
        return build_failure(grant, reply.kind, message, plaintext_kind, stopped=asked)
    if isinstance(reply, Returned):
        is_short_error = reply.has_failed and len(reply.content) <= ERROR_CHARS_MAX  # it is exempt, like an exception
        limits = EnforcedLimits() if is_short_error else terms
        result = check_output(grant, bytes(reply.content), limits, content_bytes_max=bytes_max)
        is_error = reply.has_failed and result.succeeded
        return msgspec.structs.replace(result, succeeded=False, detail="Error") if is_error else result
    kind, message = _describe_crash(exit_info.ended)
    return build_failure(grant, kind, message, stopped=asked and kind == "Crashed", interrupted=kind == "NoProcess")


def _build_overrun(grant: Grant, exit_info: ExitInfo, terms: EnforcedLimits) -> Finished:
    limit = f"`{RUNTIME}` of {terms.runtime_sec_max:g} s"
    killed = exit_info.result is None and exit_info.ended.reason != "itself"
    consequence = f"it was killed {KILL_AFTER_SEC:g} s later" if killed else "it was asked to stop"
    detail = f"the handler ran longer than {limit}; {consequence}"
    breach = Breach(RUNTIME, detail, prevented=False)
    message = f"{detail}. Its changes are not undone, and its result does not count"
    # The detail contains no data of the job, so the event may include it.
    return build_failure(grant, "Overran", message, detail, overran=True, breaches=(breach,))


def _describe_crash(ended: ProcessEnded) -> tuple[str, str]:
    """Return the error kind and message for a process that ended without a result."""
    if ended.reason == "sandbox":
        return "NoProcess", f"the handler's sandbox failed: {ended.detail}"
    if ended.reason == "processes":
        return "TooManyProcesses", f"the handler was killed: it had more than {PROCESSES_MAX} processes and threads"
    if ended.signal is not None:
        with suppress(ValueError):
            return "Crashed", f"the handler's process was killed by {signal.Signals(ended.signal).name}"
        return "Crashed", f"the handler's process was killed by signal {ended.signal}"
    return "Crashed", f"the handler's process exited with code {ended.code} and no result"


class Attempt:
    """A running attempt: its process, its next heartbeat, and the stop commands for it.

    ``control_offset`` is how far the worker had read the operators' commands when the attempt started. Only stop
    commands after that offset apply to the attempt.
    """

    def __init__(self, grant: Grant, headers: Headers, first_heartbeat_at: float, control_offset: int = -1) -> None:
        self.grant, self.headers, self.control_offset = grant, headers, control_offset
        self.log_extra = log_fields(grant.agent_id, grant.job_id, get_traceparent(headers))
        """The `extra` argument for log lines about this attempt."""
        self.stops = StopTracker(self._request_stop, self._kill)
        self.process: HandlerProcess | Turn | None = None
        self._stop_reason: str | None = None
        self._breach_count = 0
        self.violated: dict[str, None] = {}
        """The constraints that the handler has violated or tried to violate so far, as an ordered set."""
        self._next_heartbeat_at, self._heartbeat_count = first_heartbeat_at, 0
        self._note: str | None = None
        self._has_new_note = False

    def run(
        self,
        process: HandlerProcess | Turn,
        terms: EnforcedLimits,
        on_done: Callable[[Finished], None],
        store_parts: StoreParts | None = None,
    ) -> None:
        """Start the handler's process and wait for its end in a thread, which always calls ``on_done``.

        With ``store_parts`` the output may be too large for the log. That function must then make it fit.
        """
        self.process = process
        if self._stop_reason is not None:
            process.request_stop(self._stop_reason)
        name = f"job {self.grant.job_id}"
        start_thread(name, lambda: on_done(self._run(process, terms, store_parts)))

    def _run(self, process: HandlerProcess | Turn, terms: EnforcedLimits, store_parts: StoreParts | None) -> Finished:
        _LOGGER.info("attempt %d starts", self.grant.attempt, extra=self.log_extra)
        try:
            process.start()
            exit_info, bytes_max = process.wait(), LARGE_OUTPUT_BYTES_MAX if store_parts else OUTPUT_BYTES_MAX
            result = build_finished(
                self.grant, exit_info, terms, asked=self._stop_reason is not None, bytes_max=bytes_max
            )
            for breach in result.breaches:
                process.breaches.put(breach)
            return result if store_parts is None else store_parts(result)
        except Exception as error:  # without a result, the slot would stay taken forever
            _LOGGER.exception("job %s: lost control of the handler's process", self.grant.job_id, extra=self.log_extra)
            process.kill()
            return build_failure(
                self.grant, "NoProcess", f"the worker lost control of the handler's process: {error}", interrupted=True
            )

    def _request_stop(self, reason: str) -> None:
        self._stop_reason = self._stop_reason or reason
        if self.process is not None:
            self.process.request_stop(reason)

    def _kill(self) -> None:
        if self.process is not None:
            self.process.kill()

    def take_breaches(self) -> list[tuple[int, Breach]]:
        """Return the constraint violations since the last call, each with its sequence number."""
        numbered: list[tuple[int, Breach]] = []
        while self.process is not None and not self.process.breaches.empty():
            self._breach_count += 1
            breach = self.process.breaches.get()
            self.violated[breach.constraint] = None
            numbered.append((self._breach_count, breach))
        return numbered

    def progress(self, note: str) -> None:
        """Store a progress note of the handler, and make a heartbeat due at once to carry the note."""
        self._note, self._has_new_note = shorten_error(note), True

    def is_heartbeat_due(self, now: float) -> bool:
        """Whether a heartbeat is due; times are from the monotonic clock."""
        return self._has_new_note or now >= self._next_heartbeat_at

    def schedule_heartbeat_by(self, at: float) -> None:
        """Make the next heartbeat due no later than ``at``. This matters if the lease has become shorter."""
        self._next_heartbeat_at = min(self._next_heartbeat_at, at)

    def record_heartbeat(self, next_at: float) -> tuple[int, str | None]:
        """Count a heartbeat as sent and schedule the next. Return its number and note."""
        self._next_heartbeat_at = next_at
        self._heartbeat_count += 1
        self._has_new_note = False
        return self._heartbeat_count, self._note


def build_heartbeats(
    events: WorkerEvents, running: Iterable[Attempt], now: float, lease_sec: float
) -> list[OutputRecord]:
    """Build the heartbeats that are due at the monotonic time ``now``. An attempt sends three heartbeats per lease."""
    heartbeats: list[OutputRecord] = []
    for attempt in running:
        attempt.schedule_heartbeat_by(now + lease_sec / 3)
        if attempt.is_heartbeat_due(now):
            number, note = attempt.record_heartbeat(now + lease_sec / 3)
            heartbeats.append(events.build_progressed(attempt.grant, number, note, attempt.headers))
    return heartbeats
