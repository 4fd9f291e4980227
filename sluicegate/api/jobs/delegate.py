"""What the door does in the name of one agent: submit, take a permission, report, withdraw, answer.

A permission is handed out at most once, although doors share nothing but the log. A door writes `Started` with a hash
of the caller's *claim*. `outputs` accepts the first start of an attempt and says so in its journal. Only a call with
that claim gets the permission, from any door, and again if the answer was lost.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final, ParamSpec, TypeVar

import msgspec

from sluicegate.api.jobs.backend import Backend
from sluicegate.api.jobs.job import Job, runner_of
from sluicegate.clients.grants.attempts import WorkerEvents, returned
from sluicegate.clients.grants.grants import signature_fault
from sluicegate.clients.grants.judged import revocation_of, scope_of
from sluicegate.clients.handler.capabilities import OUTPUT
from sluicegate.clients.handler.frames import ERROR_CHARS_MAX
from sluicegate.clients.handler.judging import REVOKED, Judgement, Refuse, Start, Terms, Wait, judge_grant
from sluicegate.clients.jobs.intents import build_answer, build_intent
from sluicegate.clients.jobs.keys import POOL_ANSWER_SEC_MAX, keyring_of
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.schemas.events import DoorReview, Event, Grant, Refused, Withdrawal
from sluicegate.schemas.ids import AGENT_POOL, derived_id
from sluicegate.schemas.payload import SALT_BYTES
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Headers, Out, Record
from sluicegate.streams.contract.topics import INTENTS, physical
from sluicegate.streams.kafka.client import signed_headers
from sluicegate.streams.keys.folder import agent_signer

STEP_SEC_MAX: Final = 10.0
"""How long a call waits for the gate or `outputs` to answer what it wrote, however short its own wait is."""
BEHIND_SEC_MAX: Final = 1.0
"""How long a call waits for what another door may have read first."""
AGAIN_SEC: Final = 1.0
"""How often a grant that is paused is looked at again."""
HAND_OUT_MS_MAX: Final = 60_000
"""How long after the end of its grant a permission that was taken in time may still reach its caller."""
THREADS_MAX: Final = 4
"""How many of the door's threads one agent may use at a time."""

P = ParamSpec("P")
T = TypeVar("T")


class Declined(SluicegateError):
    """A request that cannot be carried out. ``code`` says why in one word; the message says what to do."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def _granted(job: Job) -> tuple[Grant, Record]:
    assert job.grant is not None
    assert job.grant_record is not None
    return job.grant, job.grant_record


class Delegate:
    """Acts for one agent, with that agent's key, in the door's event loop. Raises BadInput without the key file.

    Deadlines are times of `time.monotonic`. Every method may raise Unavailable; it can then be called again.
    """

    def __init__(self, backend: Backend, agent_id: str) -> None:
        self._backend, self.agent_id, self.tenant = backend, agent_id, backend.settings.tenant
        self._signer = agent_signer(backend.settings, agent_id)
        self._keys = keyring_of(backend.settings, self._signer, creates=True, answer_sec_max=POOL_ANSWER_SEC_MAX)
        self._threads = asyncio.Semaphore(THREADS_MAX)
        self._fault_at_ms = 0

    def job(self, job_id: str) -> Job:
        """A job as far as this door has read the log; its ``job_hash`` is empty if there is none."""
        return Job(self.agent_id, job_id, self._backend.index.entries(self.agent_id, job_id), self._keys)

    def claimed(self, claim: str, prefix: str = "") -> Job | None:
        """The last job that was started with a claim, of those whose id begins with a prefix."""
        job_id = self._backend.index.started_by(self.agent_id, runner_of(claim), prefix)
        return None if job_id is None else self.job(job_id)

    def last_with(self, prefix: str) -> Job | None:
        """The job with the greatest id that begins with a prefix."""
        job_id = self._backend.index.last_with(self.agent_id, prefix)
        return None if job_id is None else self.job(job_id)

    def last_started(self, prefix: str) -> Job | None:
        """The job that started last, of those whose id begins with a prefix."""
        job_id = self._backend.index.last_started(self.agent_id, prefix)
        return None if job_id is None else self.job(job_id)

    def open_with(self, prefix: str) -> list[Job]:
        """The jobs that the gate has not ended, of those whose id begins with a prefix."""
        return [self.job(job_id) for job_id in self._backend.index.open_with(self.agent_id, prefix)]

    async def until(self, job_id: str, reached: Callable[[Job], object], deadline: float) -> Job:
        """The job as soon as ``reached`` is true of it, or as it stands at the deadline."""
        with self._backend.watching(self.agent_id, job_id) as changed:
            while not reached(job := self.job(job_id)) and time.monotonic() < deadline and not self._backend.stopping:
                with suppress(TimeoutError):
                    async with asyncio.timeout(deadline - time.monotonic()):
                        await changed.wait()
                changed.clear()
        return job

    @contextmanager
    def _noting_faults(self) -> Iterator[None]:
        """Note when one of our services fails, or is so slow that the caller hangs up. A report may be lost then."""
        try:
            yield
        except (Unavailable, asyncio.CancelledError):
            self._fault_at_ms = wall_clock.now_ms()
            raise

    async def _answered(self, job_id: str, reached: Callable[[Job], object], who: str) -> Job:
        with self._noting_faults():
            job = await self.until(job_id, reached, time.monotonic() + STEP_SEC_MAX)
            if not reached(job):
                raise Unavailable(f"{who} has not answered about job `{job_id}` within {STEP_SEC_MAX:g} s")
        return job

    async def caught_up(self) -> None:
        """Wait until a door that has just started has read the log."""
        if not self._backend.ready:
            await self._answered("", lambda _: self._backend.ready, "the door's index")

    async def find(self, job_id: str) -> Job:
        """A job of this agent. Raises Declined, in the same way whether or not another agent has one of this id."""
        job = await self.until(job_id, lambda job: job.job_hash, time.monotonic() + BEHIND_SEC_MAX)
        if not job.job_hash:
            raise Declined("unknown_job", "you have no job of this id; a job is forgotten after the idempotency window")
        return job

    async def payload_bytes_max(self) -> int:
        """How large the JSON of a payload may be."""
        return (await self._backend.control()).settings.payload_bytes_max - SALT_BYTES

    async def submit(self, job_id: str, topic: str, payload: Any, version: str, traceparent: str, **more: Any) -> Job:
        """The job, once the gate has accepted it. One that it has already is not written again.

        ``more`` is as in `Agent.submit`. Raises BadInput, BadPayload, RecordTooLarge, or Declined with the gate's code.
        """
        more |= {"payload_bytes_max": (await self._backend.control()).settings.payload_bytes_max, "keys": self._keys}
        whose = self._signer, self.tenant, self.agent_id, version
        intent = await self.in_thread(
            build_intent, *whose, topic, payload, job_id=job_id, now_ms=wall_clock.now_ms(), **more
        )
        if (job := self.job(job_id)).job_hash == intent.job_hash:
            return job
        intent.door_fault_at_ms = max(self._fault_at_ms, self._backend.fault_at_ms)
        traced = (("traceparent", traceparent.encode()),) if traceparent else ()
        record_id = derived_id("intent", self.agent_id, job_id, intent.job_hash)
        return await self._tell_gate(job_id, intent, record_id, lambda job: job.job_hash == intent.job_hash, traced)

    async def _tell_gate(
        self, job_id: str, event: Event, record_id: str, reached: Callable[[Job], object], extra: Headers = ()
    ) -> Job:
        """Write an event of the agent and wait for its effect. Raises Declined if the gate refuses it."""
        backend, key, value = self._backend, self.agent_id.encode(), self._backend.codec.encode(event)
        where = physical(self.tenant, INTENTS)
        headers = signed_headers(self._signer, where, event, record_id, wall_clock.now_ms(), key, value, extra, "door")
        place = (await self.in_thread(backend.publisher.publish, INTENTS, key, value, headers))[:2]
        job = await self._answered(job_id, lambda job: reached(job) or place in backend.replies, "the gate")
        if reached(job):
            return job
        if isinstance(reply := backend.replies.get(place), Refused):
            raise Declined(reply.code, reply.message)
        raise Declined("id_reused", f"job id `{job_id}` was used before the door was; use a new id")

    async def take(
        self, job_id: str, claim: str, deadline: float, still_there: Callable[[], Awaitable[None]]
    ) -> tuple[Job, Start | None]:
        """Wait until a job has ended or this claim has its permission; the job, and the permission if there is one.

        ``still_there`` raises if the caller may no longer have it.
        """
        runner = runner_of(claim)

        def ours(job: Job) -> bool:
            taken = job.state == "running" and job.runner == runner and job.grant is not None
            return (job.state == "ready" or taken) and not job.closed

        # A decision and its grant are in two topics: an allowed job is `queued` for a moment.
        await self.until(job_id, lambda job: not job.by_agent or job.state != "queued", time.monotonic() + AGAIN_SEC)
        while ours(job := await self.until(job_id, lambda job: job.has_ended or ours(job), deadline)):
            await still_there()
            judgement, (grant, record) = await self._judge(job), _granted(job)
            if job.state == "running" and isinstance(judgement, Start):
                return job, judgement
            events = self._events(runner)
            if isinstance(judgement, Start):
                await self._tell_outputs(job, events.started(grant, record.headers))
            elif isinstance(judgement, Refuse) and job.state == "ready":
                await self._tell_outputs(job, events.refused(grant, judgement.code, judgement.message, record))
            elif time.monotonic() >= deadline or self._backend.stopping:
                job.state = "paused" if job.state == "ready" else job.state
                break
            else:
                await asyncio.sleep(min(AGAIN_SEC, deadline - time.monotonic()))
        return job, None

    async def _judge(self, job: Job) -> Judgement:
        """What a worker would do with the job's grant."""
        grant, record = _granted(job)
        members = (await self._backend.control()).members
        if (fault := signature_fault(record, self.tenant, self._backend.gates, members)) is not None:
            return Refuse(*fault)
        own: dict[str, Any] = {"tenant": self.tenant, "pool": AGENT_POOL, "keys": self._keys}
        at_ms = wall_clock.now_ms() - (HAND_OUT_MS_MAX if job.state == "running" else 0)
        judgement = await self.in_thread(judge_grant, grant, at_ms, (), None, **own)
        control = await self._backend.control()  # last, because asking for the key may take time
        if (revoked := revocation_of(grant, control)) is not None:
            return Refuse(REVOKED, revoked)
        return judgement if (paused := control.paused(*scope_of(grant))) is None else Wait(paused)

    async def payload(self, job: Job) -> Any:
        """The payload that was permitted. The job must have a ``grant``."""
        return json.loads((await self.in_thread(self._keys.open, _granted(job)[0].payload))[0])

    async def context(self, job: Job) -> Any:
        """The context that was submitted, or None. The job must have a ``grant``."""
        sealed = _granted(job)[0].context
        return None if sealed is None else json.loads((await self.in_thread(self._keys.open, sealed))[0])

    async def permitted(self, job_id: str) -> Job:
        """A job whose permission was handed out. Raises Declined for another one."""

        def is_permitted(job: Job) -> bool:
            return job.grant is not None and job.runner is not None

        await self.find(job_id)
        job = await self.until(job_id, is_permitted, time.monotonic() + BEHIND_SEC_MAX)
        if not is_permitted(job):
            raise Declined("not_permitted", "you have no permission to run this job; report only what was `permitted`")
        return job

    async def report(
        self,
        job_id: str,
        content: bytes,
        *,
        succeeded: bool,
        interrupted: bool = False,
        size_bytes: int = 0,
        review: DoorReview | None = None,
    ) -> Job:
        """Hand in the JSON that a job returned; only the first counts. Raises Declined without a permission.

        If the content is a summary, ``size_bytes`` is the size of the whole output, and ``review`` that of its text.
        """
        job = await self.permitted(job_id)
        if not job.accepts_report(wall_clock.now_ms()):
            return job
        (grant, record), events = _granted(job), self._events(job.runner or "")
        # A worker does not count the text of an error either.
        is_error = not succeeded and max(len(content), size_bytes) <= ERROR_CHARS_MAX
        terms = Terms(output_bytes_max=None if is_error else json.loads(grant.constraints).get(OUTPUT))
        done = await self.in_thread(returned, grant, content, terms, size_bytes)
        if done.succeeded:
            done = msgspec.structs.replace(done, succeeded=succeeded, interrupted=interrupted, door_review=review)
        breaches = [events.breached(grant, 1, breach, record.headers) for breach in done.breaches]
        outs = await self.in_thread(events.output, done, record.headers, [each.constraint for each in done.breaches])
        return await self._tell_outputs(job, *breaches, *outs)

    async def withdraw(self, job_id: str) -> Job:
        """End a job that has not started. One that has ended stays as it is. Raises Declined if it is too late."""
        job, open_states = await self.find(job_id), ("paused", "waiting")
        event = Withdrawal(job_id=job_id, agent_id=self.agent_id)
        record_id = derived_id("withdrawal", self.agent_id, job_id)
        while job.state in open_states or (job.by_agent and job.state in ("queued", "ready")):
            if job.state in open_states:  # also after a grant has lapsed
                job = await self._tell_gate(job_id, event, record_id, lambda job: job.state not in open_states)
            elif job.state == "ready":
                (grant, record), events = _granted(job), self._events(AGENT_POOL)
                refusal = events.refused(grant, REVOKED, "the agent withdrew the job", record)
                job = await self._tell_outputs(job, refusal)
            else:
                job = await self._answered(job_id, lambda job: job.state != "queued", "the gate")
        if not job.has_ended:
            raise Declined("too_late", "the job has started or is about to; wait for its result")
        return job

    async def answer(self, job_id: str, answer: Any) -> Job:
        """Answer a reviewer's open question. Raises Declined if there is none, or RecordTooLarge."""
        question = (await self.find(job_id)).fold.question
        if question is None:
            raise Declined("no_question", "no reviewer waits for an answer about this job; see `reviewer_question`")
        whose = self._signer, self.tenant, self.agent_id
        event = await self.in_thread(
            build_answer, *whose, question, answer, keys=self._keys, now_ms=wall_clock.now_ms()
        )
        record_id = derived_id("answer", self.agent_id, question.question_id)
        return await self._tell_gate(job_id, event, record_id, lambda job: job.fold.question != question)

    async def outcome(self, job: Job) -> Outcome | None:
        """How a job ended, with its decrypted result; None if it has not."""
        return await self.in_thread(lambda: job.fold.outcome) if job.has_ended else None

    def _events(self, runner: str) -> WorkerEvents:
        events = WorkerEvents(self._backend.codec, runner, self._keys, self.tenant)
        events.signed_by(self._backend.pool_signer, wall_clock.now_ms)
        return events

    async def _tell_outputs(self, job: Job, *outs: Out) -> Job:
        """Write what a worker would, and wait until the job has moved on."""
        publish = self._backend.publisher.publish
        await self.in_thread(lambda: [publish(*msgspec.structs.astuple(out)) for out in outs])

        def has_moved(now: Job) -> bool:
            if job.runner is not None:  # a report; the time for it may end while it is under way
                return now.succeeded is not None
            return (now.state, now.grant) != (job.state, job.grant)

        return await self._answered(job.job_id, has_moved, "outputs")

    async def in_thread(self, function: Callable[P, T], *given: P.args, **named: P.kwargs) -> T:
        """Run what waits or computes for long in one of this agent's threads, so that other agents go on."""
        await self._threads.acquire()
        running = asyncio.get_running_loop().run_in_executor(self._backend.threads, partial(function, *given, **named))
        running.add_done_callback(lambda _: self._threads.release())  # a thread goes on when its caller hangs up
        with self._noting_faults():
            return await asyncio.shield(running)
