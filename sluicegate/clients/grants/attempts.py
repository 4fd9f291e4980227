"""One running attempt, and the events that a worker writes about grants and attempts."""

from __future__ import annotations

import builtins
import hashlib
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
from sluicegate.clients.handler.judging import Terms
from sluicegate.clients.handler.keeper import Ended as ProcessEnded
from sluicegate.clients.handler.process import KILL_AFTER_SEC, PROCESSES_MAX, Breach, Ending, HandlerProcess
from sluicegate.clients.handler.stopping import Answer, StopAnswers
from sluicegate.clients.jobs.strict_json import json_bytes
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError, Unavailable
from sluicegate.schemas.events import (
    Breached,
    DoorReview,
    Ended,
    EndWord,
    Event,
    Grant,
    GrantRefused,
    Lapsed,
    Output,
    Progressed,
    Started,
    StopAnswered,
)
from sluicegate.schemas.ids import AGENT_POOL, derived_id
from sluicegate.schemas.payload import SALT_BYTES
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.traceparent import log_fields, traceparent_in
from sluicegate.streams.contract.engine import Headers, Out, Record
from sluicegate.streams.contract.topics import DEFAULT_TENANT, OUTPUTS, STARTS, physical
from sluicegate.streams.kafka.client import event_headers, signed_headers
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import KeyRefused

__all__ = ["Attempt", "Breach", "Call", "Finished", "Handler", "WorkerEvents", "finished"]

_OPEN_KINDS: Final = {"Stopped", "BudgetExceeded", "BadInput"} | {
    name for name, kind in vars(builtins).items() if isinstance(kind, type) and issubclass(kind, BaseException)
}
"""Errors whose names may stand in the log in clear. A handler chooses other names, and could write anything there."""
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
    door_review: DoorReview | None = None

    @property
    def word(self) -> EndWord:
        """How the attempt ended, for the `Ended` event."""
        if self.overran:
            return "overran"
        return "finished" if self.succeeded else "stopped" if self.stopped else "failed"


def _failure(grant: Grant, kind: str, message: str, detail: str | None = None, **more: Any) -> Finished:
    content = json_bytes(
        {"error": {"type": kind, "message": message.encode(errors="replace").decode()[:ERROR_CHARS_MAX]}}
    )
    return Finished(grant=grant, succeeded=False, content=content, detail=detail or kind, **more)


def finished(grant: Grant, ending: Ending, terms: Terms, *, asked: bool) -> Finished:
    """The outcome of a process that has ended; ``asked``: a stop command was sent to it."""
    word = ending.said
    if ending.overran:
        return _overran(grant, ending, terms)
    if ending.broken is not None:
        return _failure(grant, "BadFrame", f"the handler's process sent an invalid message: {ending.broken}")
    if isinstance(word, Raised):
        # A `Stopped` without a stop command is a failure like any other. Any error after a stop command counts as
        # stopped, because the handler did not finish.
        message = f"{word.message or 'asked to stop'}; its changes are not undone" if word.stopped else word.message
        return _failure(grant, word.kind, message, word.kind if word.kind in _OPEN_KINDS else "Error", stopped=asked)
    if isinstance(word, Returned):
        return returned(grant, bytes(word.content), terms)
    kind, message = _crash(ending.ended)
    return _failure(grant, kind, message, stopped=asked and kind == "Crashed", interrupted=kind == "NoProcess")


def _overran(grant: Grant, ending: Ending, terms: Terms) -> Finished:
    limit = f"`{RUNTIME}` of {terms.runtime_sec_max:g} s"
    killed = ending.said is None and ending.ended.why != "itself"
    how = f"it was killed {KILL_AFTER_SEC:g} s later" if killed else "it was asked to stop"
    detail = f"the handler ran longer than {limit}; {how}"
    breach = Breach(RUNTIME, detail, prevented=False)
    message = f"{detail}. Its changes are not undone, and its result does not count"
    # The detail contains no data of the job, so the event may include it.
    return _failure(grant, "Overran", message, detail, overran=True, breaches=(breach,))


def returned(grant: Grant, content: bytes, terms: Terms, size_bytes: int = 0) -> Finished:
    """The outcome of a job that returned this JSON: a failure if it is invalid or too large.

    ``size_bytes`` is the size of the whole output, if the content has only a summary of a part of it.
    """
    try:
        content = json_bytes(content)
    except BadPayload as error:
        return _failure(grant, "BadOutput", f"the handler returned {error}")
    size, granted = max(len(content), size_bytes), terms.output_bytes_max
    is_breach = granted is not None and size > granted
    if is_breach or len(content) > OUTPUT_BYTES_MAX:
        most = granted if is_breach else OUTPUT_BYTES_MAX
        message = f"the handler returned {size} bytes, more than {most}; store the data elsewhere and return a link"
        breaches = (Breach(OUTPUT, message, prevented=True),) if is_breach else ()
        return _failure(grant, "OutputTooLarge", message, breaches=breaches)
    return Finished(grant=grant, succeeded=True, content=content)


def _crash(ended: ProcessEnded) -> tuple[str, str]:
    """The kind and message of an end without a result."""
    if ended.why == "sandbox":
        return "NoProcess", f"the handler's sandbox failed: {ended.detail}"
    if ended.why == "processes":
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

    def __init__(self, grant: Grant, headers: Headers, first_beat_at: float, control_offset: int = -1) -> None:
        self.grant, self.headers, self.control_offset = grant, headers, control_offset
        self.about = log_fields(grant.agent_id, grant.job_id, traceparent_in(headers))
        """The `extra` of log lines about it."""
        self.stops = StopAnswers(self._ask, self._kill)
        self.process: HandlerProcess | None = None
        self._asked: str | None = None
        self._breached = 0
        self.broken: dict[str, None] = {}
        """The constraints that the handler violated or tried to, so far."""
        self._beat_at, self._beats = first_beat_at, 0
        self._note: str | None = None
        self._noted = False

    def run(self, process: HandlerProcess, terms: Terms, done: Callable[[Finished], None]) -> None:
        """Start the handler's process and wait for its end in a thread, which always calls ``done``."""
        self.process = process
        if self._asked is not None:
            process.ask(self._asked)
        name = f"job {self.grant.job_id}"
        threading.Thread(target=lambda: done(self._run(process, terms)), name=name, daemon=True).start()

    def _run(self, process: HandlerProcess, terms: Terms) -> Finished:
        _LOGGER.info("attempt %d starts", self.grant.attempt, extra=self.about)
        try:
            process.start()
            done = finished(self.grant, process.wait(), terms, asked=self._asked is not None)
            for breach in done.breaches:
                process.breaches.put(breach)
            return done
        except Exception as error:  # without an answer, the slot would stay taken for ever
            _LOGGER.exception("job %s: lost control of the handler's process", self.grant.job_id, extra=self.about)
            process.kill()
            return _failure(
                self.grant, "NoProcess", f"the worker lost control of the handler's process: {error}", interrupted=True
            )

    def _ask(self, reason: str) -> None:
        self._asked = self._asked or reason
        if self.process is not None:
            self.process.ask(reason)

    def _kill(self) -> None:
        if self.process is not None:
            self.process.kill()

    def breaches(self) -> list[tuple[int, Breach]]:
        """New violations since the last call, numbered."""
        found: list[tuple[int, Breach]] = []
        while self.process is not None and not self.process.breaches.empty():
            self._breached += 1
            breach = self.process.breaches.get()
            self.broken[breach.constraint] = None
            found.append((self._breached, breach))
        return found

    def progress(self, note: str) -> None:
        """Called by the handler: send a heartbeat with this note at once."""
        self._note, self._noted = note[:ERROR_CHARS_MAX], True

    def beat_due(self, now: float) -> bool:
        """Whether a heartbeat is due; times are from the monotonic clock."""
        return self._noted or now >= self._beat_at

    def beat_by(self, at: float) -> None:
        """Send the next heartbeat by then at the latest, because the lease may have become shorter."""
        self._beat_at = min(self._beat_at, at)

    def beat(self, next_at: float) -> tuple[int, str | None]:
        """The number and note of the heartbeat that is sent now."""
        self._beat_at, self._beats, self._noted = next_at, self._beats + 1, False
        return self._beats, self._note


class WorkerEvents:
    """Builds the records that a worker writes, with the agent's id as key. `signed_by` gives them a signature."""

    def __init__(self, codec: Codec, worker_id: str, keys: Keyring | None = None, tenant: str = DEFAULT_TENANT) -> None:
        self._codec, self._worker_id, self._tenant = codec, worker_id, tenant
        self._signed_by: tuple[Signer, Callable[[], int]] | None = None
        self._keys: Keyring = NoKeyring() if keys is None else keys

    def signed_by(self, signer: Signer, clock_ms: Callable[[], int]) -> None:
        """Sign everything from now on. The steps believe no other report of a worker."""
        self._signed_by = signer, clock_ms

    def _built(self, topic: str, key: str, event: Event, record_id: str, extra: Headers = ()) -> Out:
        source, value, name = f"worker/{self._worker_id}", self._codec.encode(event), key.encode()
        if self._signed_by is None:
            return Out(topic, name, value, event_headers(event, source, record_id, extra))
        signer, clock_ms = self._signed_by
        where = physical(self._tenant, topic)
        headers = signed_headers(signer, where, event, record_id, clock_ms(), name, value, extra, source)
        return Out(topic, name, value, headers)

    def _out(
        self, topic: str, grant: Grant, kind: Callable[..., Event], record_id: str, headers: Headers, **fields: Any
    ) -> Out:
        """A record with an event of this kind about the attempt."""
        event = kind(
            job_id=grant.job_id,
            agent_id=grant.agent_id,
            grant_id=grant.grant_id,
            attempt=grant.attempt,
            worker_id=self._worker_id,
            **fields,
        )
        traced = tuple(pair for pair in headers if pair[0] == "traceparent")
        return self._built(topic, grant.agent_id, event, record_id, traced)

    def started(self, grant: Grant, headers: Headers) -> Out:
        """The worker takes the grant. `judge_grant` has checked that the job's hash is correct."""
        return self._out(
            STARTS,
            grant,
            Started,
            derived_id("started", grant.grant_id),
            headers,
            pool=grant.pool,
            job_hash=grant.job_hash,
            granted_seq=grant.granted_seq,
            plan_hash=grant.plan_hash,
        )

    def lapsed(self, grant: Grant, headers: Headers) -> Out:
        """The worker saw the grant after its start-by time."""
        more = {"granted_seq": grant.granted_seq, "start_by_ms": grant.start_by_ms}
        return self._out(STARTS, grant, Lapsed, derived_id("lapsed", grant.grant_id), headers, **more)

    def refused(self, grant: Grant, code: str, message: str, record: Record) -> Out:
        """The worker refuses the grant in this record."""
        # The same grant may be refused in two records, so the id includes the offset.
        record_id = derived_id("grant_refused", grant.grant_id, record.topic, record.partition, record.offset)
        more = {"granted_seq": grant.granted_seq, "code": code, "message": message}
        return self._out(STARTS, grant, GrantRefused, record_id, record.headers, **more)

    def unreadable(self, record: Record) -> Out:
        """The worker refuses a record that is not a grant. The agent is unknown, so the worker's id is the key."""
        source = f"worker/{self._worker_id}"
        where = f"{record.topic}/{record.partition}/{record.offset}"
        event = GrantRefused(
            job_id=record.key.decode("utf-8", errors="replace"),
            agent_id=source,
            grant_id="",
            attempt=0,
            worker_id=self._worker_id,
            granted_seq=0,
            code="grant_unreadable",
            message=f"the record at {where} is not a grant that this version can read; it was skipped",
        )
        record_id = derived_id("grant_refused", "", record.topic, record.partition, record.offset)
        return self._built(STARTS, source, event, record_id)

    def beats(self, running: Iterable[Attempt], now: float, lease_sec: float) -> list[Out]:
        """The heartbeats that are due at the monotonic time ``now``: three in each lease."""
        beats: list[Out] = []
        for attempt in running:
            attempt.beat_by(now + lease_sec / 3)
            if attempt.beat_due(now):
                number, note = attempt.beat(now + lease_sec / 3)
                beats.append(self.progressed(attempt.grant, number, note, attempt.headers))
        return beats

    def progressed(self, grant: Grant, number: int, note: str | None, headers: Headers) -> Out:
        """A heartbeat, perhaps with an encrypted note from the handler. Without the job's key there is no note."""
        record_id, sealed = derived_id("progressed", grant.grant_id, number), None
        if note is not None:
            with suppress(SealingError, Unavailable):
                sealed = self._keys.seal(note.encode(errors="replace"), os.urandom(SALT_BYTES), grant.payload.key_id)
        return self._out(STARTS, grant, Progressed, record_id, headers, note=sealed)

    def ended(self, grant: Grant, outcome: EndWord, detail: str | None, headers: Headers) -> Out:
        """The attempt is over."""
        more = {"outcome": outcome, "detail": detail}
        return self._out(STARTS, grant, Ended, derived_id("ended", grant.grant_id), headers, **more)

    def breached(self, grant: Grant, number: int, breach: Breach, headers: Headers) -> Out:
        """The handler violated, or tried to violate, a constraint."""
        detail, record_id = breach.detail[:ERROR_CHARS_MAX], derived_id("breached", grant.grant_id, number)
        more = {"constraint": breach.constraint, "detail": detail, "prevented": breach.prevented}
        return self._out(STARTS, grant, Breached, record_id, headers, **more)

    def output(self, done: Finished, headers: Headers, broken: Iterable[str] = ()) -> list[Out]:
        """The encrypted output, which ends the attempt. Raises Unavailable while there is no encryption key.

        A second record says why an attempt failed or was stopped. There is no output if the handler overran, or if a
        worker's key was erased meanwhile. ``broken`` names the constraints that the handler violated or tried to: the
        review may read the output before the `Breached` events.
        """
        if done.overran:
            return [self.ended(done.grant, done.word, done.detail, headers)]
        grant, salt = done.grant, os.urandom(SALT_BYTES)
        try:
            sealed = self._keys.seal(done.content, salt, grant.payload.key_id, f"output/{grant.grant_id}")
        except KeyRefused as error:  # about this worker, not about the output
            raise Unavailable(str(error)) from None
        except SealingError as error:
            if grant.pool != AGENT_POOL or not isinstance(error, KeyErased):
                lost = f"the output is lost because it cannot be encrypted: {error}"
                return [self.ended(grant, "failed", lost, headers)]
            # A missing report counts against the agent. Review finds that the key of this empty one is erased.
            sealed = msgspec.structs.replace(grant.payload, content=b"")
            done = msgspec.structs.replace(done, content=b"")
        out = self._out(
            OUTPUTS,
            grant,
            Output,
            derived_id("output", grant.grant_id),
            headers,
            succeeded=done.succeeded,
            interrupted=done.interrupted or done.stopped,
            output=sealed,
            output_hash=hashlib.sha256(done.content).hexdigest(),
            output_size_bytes=len(done.content),
            breached=list(broken),
            door_review=done.door_review,
        )
        return [out] if done.succeeded else [out, self.ended(grant, done.word, done.detail, headers)]

    def stop_answered(self, grant: Grant, answer: Answer, headers: Headers) -> Out:
        """What happened to the attempt after a stop command."""
        record_id = derived_id("stop", grant.grant_id, answer.command_id)
        more = {"command_id": answer.command_id, "answer": answer.word, "detail": answer.detail}
        return self._out(STARTS, grant, StopAnswered, record_id, headers, **more)
