"""One running attempt, and the events that a worker writes about grants and attempts."""

from __future__ import annotations

import builtins
import logging
import os
import signal
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final

import msgspec

from sluicegate.clients.handler.call import Call, Handler
from sluicegate.clients.handler.capabilities import OUTPUT, RUNTIME
from sluicegate.clients.handler.frames import ERROR_CHARS_MAX, OUTPUT_BYTES_MAX, Raised, Returned
from sluicegate.clients.handler.grant_decision import EnforcedLimits
from sluicegate.clients.handler.monitor_process import Ended as ProcessEnded
from sluicegate.clients.handler.process import KILL_AFTER_SEC, PROCESSES_MAX, Breach, ExitInfo, HandlerProcess
from sluicegate.clients.handler.stopping import StopResponse, StopTracker
from sluicegate.clients.jobs.strict_json import to_json_bytes
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError, Unavailable
from sluicegate.schemas.events import (
    ApiReview,
    Breached,
    Ended,
    EndKind,
    Event,
    Grant,
    GrantRefused,
    Lapsed,
    Output,
    Progressed,
    Started,
    StopAnswered,
)
from sluicegate.schemas.ids import AGENT_POOL, derive_id
from sluicegate.schemas.payload import SALT_BYTES, hash_payload
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.traceparent import get_traceparent, log_fields
from sluicegate.schemas.versions import FIRST_VERSION
from sluicegate.streams.contract.engine import Headers, OutputRecord, Record
from sluicegate.streams.contract.topics import DEFAULT_TENANT, OUTPUTS, STARTS, to_kafka_name
from sluicegate.streams.kafka.client import build_event_headers, build_signed_headers
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import KeyRefused

__all__ = ["Attempt", "Breach", "Call", "Finished", "Handler", "WorkerEvents", "build_finished"]

_PLAINTEXT_ERROR_KINDS: Final = {"Stopped", "BudgetExceeded", "BadInput"} | {
    name for name, kind in vars(builtins).items() if isinstance(kind, type) and issubclass(kind, BaseException)
}
"""Error names that may be logged unencrypted. Any other name is chosen by the handler and could leak data."""
_LOGGER: Final = logging.getLogger("sluicegate.worker")


class Finished(msgspec.Struct, frozen=True, kw_only=True):
    """How a handler's run ended. ``detail`` is the kind of the error, without any data of the job.

    ``overran``: it was still running at its `max_runtime_sec`, so its result does not count.
    """

    grant: Grant
    succeeded: bool
    content: bytes
    detail: str | None = None
    stopped: bool = False
    interrupted: bool = False
    overran: bool = False
    breaches: tuple[Breach, ...] = ()
    api_review: ApiReview | None = None
    agent_has_copy: bool = False

    @property
    def outcome(self) -> EndKind:
        """How the attempt ended, for the `Ended` event."""
        if self.overran:
            return "overran"
        return "finished" if self.succeeded else "stopped" if self.stopped else "failed"


def _build_failure(grant: Grant, kind: str, message: str, detail: str | None = None, **fields: Any) -> Finished:
    content = to_json_bytes(
        {"error": {"type": kind, "message": message.encode(errors="replace").decode()[:ERROR_CHARS_MAX]}}
    )
    return Finished(grant=grant, succeeded=False, content=content, detail=detail or kind, **fields)


def build_finished(grant: Grant, exit_info: ExitInfo, terms: EnforcedLimits, *, asked: bool) -> Finished:
    """Build the outcome of a handler process that has ended; ``asked``: a stop command was sent to it."""
    reply = exit_info.result
    if exit_info.overran:
        return _build_overrun(grant, exit_info, terms)
    if exit_info.frame_error is not None:
        return _build_failure(
            grant, "BadFrame", f"the handler's process sent an invalid message: {exit_info.frame_error}"
        )
    if isinstance(reply, Raised):
        # A `Stopped` without a stop command is a failure like any other. Any error after a stop command counts as
        # stopped, because the handler did not finish.
        message = f"{reply.message or 'asked to stop'}; its changes are not undone" if reply.stopped else reply.message
        return _build_failure(
            grant, reply.kind, message, reply.kind if reply.kind in _PLAINTEXT_ERROR_KINDS else "Error", stopped=asked
        )
    if isinstance(reply, Returned):
        return check_output(grant, bytes(reply.content), terms)
    kind, message = _describe_crash(exit_info.ended)
    return _build_failure(grant, kind, message, stopped=asked and kind == "Crashed", interrupted=kind == "NoProcess")


def _build_overrun(grant: Grant, exit_info: ExitInfo, terms: EnforcedLimits) -> Finished:
    limit = f"`{RUNTIME}` of {terms.runtime_sec_max:g} s"
    killed = exit_info.result is None and exit_info.ended.reason != "itself"
    consequence = f"it was killed {KILL_AFTER_SEC:g} s later" if killed else "it was asked to stop"
    detail = f"the handler ran longer than {limit}; {consequence}"
    breach = Breach(RUNTIME, detail, prevented=False)
    message = f"{detail}. Its changes are not undone, and its result does not count"
    # The detail contains no data of the job, so the event may include it.
    return _build_failure(grant, "Overran", message, detail, overran=True, breaches=(breach,))


def check_output(grant: Grant, content: bytes, terms: EnforcedLimits, size_bytes: int = 0) -> Finished:
    """Build the outcome of a job that returned this JSON: a failure if it is invalid or too large.

    ``size_bytes`` is the size of the whole output, if the content has only a summary of a part of it.
    """
    try:
        content = to_json_bytes(content)
    except BadPayload as error:
        return _build_failure(grant, "BadOutput", f"the handler returned {error}")
    size, granted_bytes = max(len(content), size_bytes), terms.output_bytes_max
    is_breach = granted_bytes is not None and size > granted_bytes
    if is_breach or len(content) > OUTPUT_BYTES_MAX:
        bytes_max = granted_bytes if is_breach else OUTPUT_BYTES_MAX
        message = (
            f"the handler returned {size} bytes, more than {bytes_max}; store the data elsewhere and return a link"
        )
        breaches = (Breach(OUTPUT, message, prevented=True),) if is_breach else ()
        return _build_failure(grant, "OutputTooLarge", message, breaches=breaches)
    return Finished(grant=grant, succeeded=True, content=content)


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

    ``control_offset`` is the control offset at its start: later stop commands apply to it.
    """

    def __init__(self, grant: Grant, headers: Headers, first_heartbeat_at: float, control_offset: int = -1) -> None:
        self.grant, self.headers, self.control_offset = grant, headers, control_offset
        self.log_extra = log_fields(grant.agent_id, grant.job_id, get_traceparent(headers))
        """The `extra` of log lines about it."""
        self.stops = StopTracker(self._request_stop, self._kill)
        self.process: HandlerProcess | None = None
        self._stop_reason: str | None = None
        self._breach_count = 0
        self.violated: dict[str, None] = {}
        """The constraints that the handler violated or tried to, so far."""
        self._next_heartbeat_at, self._heartbeat_count = first_heartbeat_at, 0
        self._note: str | None = None
        self._has_new_note = False

    def run(self, process: HandlerProcess, terms: EnforcedLimits, on_done: Callable[[Finished], None]) -> None:
        """Start the handler's process and wait for its end in a thread, which always calls ``on_done``."""
        self.process = process
        if self._stop_reason is not None:
            process.request_stop(self._stop_reason)
        name = f"job {self.grant.job_id}"
        threading.Thread(target=lambda: on_done(self._run(process, terms)), name=name, daemon=True).start()

    def _run(self, process: HandlerProcess, terms: EnforcedLimits) -> Finished:
        _LOGGER.info("attempt %d starts", self.grant.attempt, extra=self.log_extra)
        try:
            process.start()
            result = build_finished(self.grant, process.wait(), terms, asked=self._stop_reason is not None)
            for breach in result.breaches:
                process.breaches.put(breach)
            return result
        except Exception as error:  # without a result, the slot would stay taken forever
            _LOGGER.exception("job %s: lost control of the handler's process", self.grant.job_id, extra=self.log_extra)
            process.kill()
            return _build_failure(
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
        """Called by the handler: send a heartbeat with this note at once."""
        self._note, self._has_new_note = note[:ERROR_CHARS_MAX], True

    def is_heartbeat_due(self, now: float) -> bool:
        """Whether a heartbeat is due; times are from the monotonic clock."""
        return self._has_new_note or now >= self._next_heartbeat_at

    def schedule_heartbeat_by(self, at: float) -> None:
        """Send the next heartbeat by then at the latest, because the lease may have become shorter."""
        self._next_heartbeat_at = min(self._next_heartbeat_at, at)

    def record_heartbeat(self, next_at: float) -> tuple[int, str | None]:
        """Count a heartbeat as sent and schedule the next. Return its number and note."""
        self._next_heartbeat_at, self._heartbeat_count, self._has_new_note = next_at, self._heartbeat_count + 1, False
        return self._heartbeat_count, self._note


class WorkerEvents:
    """Builds the records that a worker writes, keyed by agent id. They are signed after `set_signer`.

    Keep ``logic_version`` at that of the log. From version 2 on, the hash of an output includes its salt, so that
    nobody can guess a short output from the log. Output review of an older release would refuse such a hash.
    """

    def __init__(self, codec: Codec, worker_id: str, keys: Keyring | None = None, tenant: str = DEFAULT_TENANT) -> None:
        self._codec, self._worker_id, self._tenant = codec, worker_id, tenant
        self.logic_version = FIRST_VERSION
        self._signing: tuple[Signer, Callable[[], int]] | None = None
        self._keys: Keyring = NoKeyring() if keys is None else keys

    def set_signer(self, signer: Signer, clock_ms: Callable[[], int]) -> None:
        """Sign all records from now on. The steps ignore unsigned reports from workers."""
        self._signing = signer, clock_ms

    def _build_record(self, topic: str, key: str, event: Event, record_id: str, extra: Headers = ()) -> OutputRecord:
        source, value, key_bytes = f"worker/{self._worker_id}", self._codec.encode(event), key.encode()
        if self._signing is None:
            return OutputRecord(topic, key_bytes, value, build_event_headers(event, source, record_id, extra))
        signer, clock_ms = self._signing
        kafka_topic = to_kafka_name(self._tenant, topic)
        headers = build_signed_headers(
            signer, kafka_topic, event, record_id, clock_ms(), key_bytes, value, extra, source
        )
        return OutputRecord(topic, key_bytes, value, headers)

    def _build_attempt_record(
        self, topic: str, grant: Grant, kind: Callable[..., Event], record_id: str, headers: Headers, **fields: Any
    ) -> OutputRecord:
        """Build a record with an event of type ``kind`` about the attempt."""
        event = kind(
            job_id=grant.job_id,
            agent_id=grant.agent_id,
            grant_id=grant.grant_id,
            attempt=grant.attempt,
            worker_id=self._worker_id,
            **fields,
        )
        trace_headers = tuple(pair for pair in headers if pair[0] == "traceparent")
        return self._build_record(topic, grant.agent_id, event, record_id, trace_headers)

    def build_started(self, grant: Grant, headers: Headers) -> OutputRecord:
        """Build the record by which the worker takes a grant. `judge_grant` has verified the job's hash."""
        return self._build_attempt_record(
            STARTS,
            grant,
            Started,
            derive_id("started", grant.grant_id),
            headers,
            pool=grant.pool,
            job_hash=grant.job_hash,
            granted_seq=grant.granted_seq,
            plan_hash=grant.plan_hash,
        )

    def build_lapsed(self, grant: Grant, headers: Headers) -> OutputRecord:
        """Build the record for a grant that the worker saw after its start-by time."""
        fields = {"granted_seq": grant.granted_seq, "start_by_ms": grant.start_by_ms}
        return self._build_attempt_record(STARTS, grant, Lapsed, derive_id("lapsed", grant.grant_id), headers, **fields)

    def build_refused(self, grant: Grant, code: str, message: str, record: Record) -> OutputRecord:
        """Build the record that refuses the grant in ``record``."""
        # The same grant may be refused in two records, so the id includes the offset.
        record_id = derive_id("grant_refused", grant.grant_id, record.topic, record.partition, record.offset)
        fields = {"granted_seq": grant.granted_seq, "code": code, "message": message}
        return self._build_attempt_record(STARTS, grant, GrantRefused, record_id, record.headers, **fields)

    def build_unreadable(self, record: Record) -> OutputRecord:
        """Build the refusal of a record that is not a grant. The agent is unknown, so the worker id is the key.

        It is an event, because a line in the worker's log file is no evidence.
        """
        source = f"worker/{self._worker_id}"
        position = f"{record.topic}/{record.partition}/{record.offset}"
        event = GrantRefused(
            job_id=record.key.decode("utf-8", errors="replace"),
            agent_id=source,
            grant_id="",
            attempt=0,
            worker_id=self._worker_id,
            granted_seq=0,
            code="grant_unreadable",
            message=f"the record at {position} is not a grant that this version can read; it was skipped",
        )
        record_id = derive_id("grant_refused", "", record.topic, record.partition, record.offset)
        return self._build_record(STARTS, source, event, record_id)

    def build_heartbeats(self, running: Iterable[Attempt], now: float, lease_sec: float) -> list[OutputRecord]:
        """Build the heartbeats that are due at the monotonic time ``now``: three per lease."""
        heartbeats: list[OutputRecord] = []
        for attempt in running:
            attempt.schedule_heartbeat_by(now + lease_sec / 3)
            if attempt.is_heartbeat_due(now):
                number, note = attempt.record_heartbeat(now + lease_sec / 3)
                heartbeats.append(self.build_progressed(attempt.grant, number, note, attempt.headers))
        return heartbeats

    def build_progressed(self, grant: Grant, number: int, note: str | None, headers: Headers) -> OutputRecord:
        """Build a heartbeat. The handler's note is encrypted, or left out if the job's key is unavailable."""
        record_id, sealed = derive_id("progressed", grant.grant_id, number), None
        if note is not None:
            with suppress(SealingError, Unavailable):
                sealed = self._keys.seal(note.encode(errors="replace"), os.urandom(SALT_BYTES), grant.payload.key_id)
        return self._build_attempt_record(STARTS, grant, Progressed, record_id, headers, note=sealed)

    def build_ended(self, grant: Grant, outcome: EndKind, detail: str | None, headers: Headers) -> OutputRecord:
        """Build the record that ends the attempt."""
        fields = {"outcome": outcome, "detail": detail}
        return self._build_attempt_record(STARTS, grant, Ended, derive_id("ended", grant.grant_id), headers, **fields)

    def build_breached(self, grant: Grant, number: int, breach: Breach, headers: Headers) -> OutputRecord:
        """Build the record for a constraint that the handler violated or tried to."""
        detail, record_id = breach.detail[:ERROR_CHARS_MAX], derive_id("breached", grant.grant_id, number)
        fields = {"constraint": breach.constraint, "detail": detail, "prevented": breach.prevented}
        return self._build_attempt_record(STARTS, grant, Breached, record_id, headers, **fields)

    def build_output(
        self, result: Finished, headers: Headers, broken: Iterable[str] = (), salt: bytes | None = None
    ) -> list[OutputRecord]:
        """Build the encrypted output, which ends the attempt. Raises Unavailable while there is no key.

        A second record says why an attempt failed or was stopped. There is no output if the handler overran, or if a
        worker's key was erased meanwhile. ``broken`` names the constraints that the handler violated or tried to: the
        review may read the output before the `Breached` events. ``salt`` has 16 secret bytes, and is random by default.
        """
        if result.overran:
            return [self.build_ended(result.grant, result.outcome, result.detail, headers)]
        grant, salt = result.grant, salt or os.urandom(SALT_BYTES)
        try:
            sealed = self._keys.seal(result.content, salt, grant.payload.key_id, f"output/{grant.grant_id}")
        except KeyRefused as error:  # the refusal concerns this worker, not the output
            raise Unavailable(str(error)) from None
        except SealingError as error:
            if grant.pool != AGENT_POOL or not isinstance(error, KeyErased):
                detail = f"the output is lost because it cannot be encrypted: {error}"
                return [self.build_ended(grant, "failed", detail, headers)]
            # A missing report counts against the agent. So send an empty one; review sees its key is erased.
            sealed = msgspec.structs.replace(grant.payload, content=b"")
            result = msgspec.structs.replace(result, content=b"")
        output = self._build_attempt_record(
            OUTPUTS,
            grant,
            Output,
            derive_id("output", grant.grant_id),
            headers,
            succeeded=result.succeeded,
            interrupted=result.interrupted or result.stopped,
            output=sealed,
            output_hash=hash_payload(result.content, salt if self.logic_version >= 2 else b""),
            output_size_bytes=len(result.content),
            breached=list(broken),
            api_review=result.api_review,
            agent_has_copy=result.agent_has_copy,
        )
        return (
            [output] if result.succeeded else [output, self.build_ended(grant, result.outcome, result.detail, headers)]
        )

    def build_stop_answered(self, grant: Grant, response: StopResponse, headers: Headers) -> OutputRecord:
        """Build the record that says what happened to the attempt after a stop command."""
        record_id = derive_id("stop", grant.grant_id, response.command_id)
        fields = {"command_id": response.command_id, "answer": response.answer, "detail": response.detail}
        return self._build_attempt_record(STARTS, grant, StopAnswered, record_id, headers, **fields)
