"""The client for agents: submit a job, then wait for the decision and the result.

    agent = Agent(settings, "deployer")
    job = agent.submit("job.deploy.staging", {"version": "1.2"})
    print(job.result())

A denied or failed job is not an exception: its outcome is a value (see `sluicegate.clients.jobs.outcomes`). Errors are
raised only if the outcome cannot be found out.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from sluicegate.clients.jobs.answers import Answers
from sluicegate.clients.jobs.intents import (
    INTENTS,
    AgentSigner,
    build_answer,
    build_intent,
    new_job_id,
    why_cancelled,
)
from sluicegate.clients.jobs.keys import PATIENCE_SEC, keyring_of
from sluicegate.clients.jobs.outcomes import UNKNOWN_PLACE, Handle, OpenQuestion
from sluicegate.clients.pending import AsyncPending, Pending
from sluicegate.clients.signing import AsyncClient, SigningClient
from sluicegate.schemas.errors import BadInput, RecordTooLarge
from sluicegate.schemas.events import Ask, Event, Withdrawal
from sluicegate.schemas.ids import derived_id
from sluicegate.schemas.sealing import Keyring
from sluicegate.schemas.titles import KeyringTitles
from sluicegate.schemas.traceparent import current_traceparent
from sluicegate.streams.contract.engine import RECORD_BYTES_MAX, Headers, Out, size_bytes
from sluicegate.streams.contract.topics import physical
from sluicegate.streams.kafka.client import Published, signed_headers
from sluicegate.streams.keys.folder import agent_signer
from sluicegate.streams.keys.titles import TITLE_SEC_MAX

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


class Agent(SigningClient):
    """The client of one agent. Thread-safe. Call ``close`` at the end, or use it in a ``with`` block.

    Raises BadInput if this machine has no key for the agent, and LoginRefused or Unavailable if Kafka refuses the login
    or does not answer.
    """

    _signer: AgentSigner

    def __init__(
        self, settings: Settings, agent_id: str, *, version: str = "", signer: AgentSigner | None = None
    ) -> None:
        self.agent_id, self.version = agent_id, version
        super().__init__(settings, f"agent.{agent_id}", signer or agent_signer(settings, agent_id))
        self.keys: Keyring = keyring_of(settings, self._signer, creates=True, patience_sec=PATIENCE_SEC)
        """Encrypts this agent's payloads and decrypts its results; it has no keys for jobs of other agents."""
        self.titles = KeyringTitles(keyring_of(settings, self._signer, answer_sec_max=TITLE_SEC_MAX))
        """Decrypts the titles of its jobs, without waiting for a key service that is away."""
        self._answers: Answers | None = None
        self._lock = threading.Lock()

    def close(self) -> None:
        """Close the connections. Submitted jobs continue."""
        with self._lock:
            if self._answers is not None:
                self._answers.close()
                self._answers = None
        super().close()

    def _reader(self) -> Answers:
        with self._lock:
            if self._answers is None or self._answers.failure is not None:
                self._answers = Answers(self._settings, self._user, self.agent_id, self._codec)
            return self._answers

    def submit(
        self,
        topic: str,
        payload: Mapping[str, Any] | Sequence[Any] | bytes | None,
        *,
        risk_tags: Sequence[str] = (),
        job_id: str | None = None,
        confidence: float | None = None,
        context: Any = None,
        ask: Ask | str | None = None,
        correlation_id: str | None = None,
        on_behalf_of: str | None = None,
        parents: Sequence[str] = (),
        run_id: str | None = None,
        plan_hash: str | None = None,
        traceparent: str | None = None,
    ) -> Pending:
        """Submit a job; returns as soon as Kafka has stored it.

        ``topic`` names the kind of action, such as ``job.deploy.web``; ``payload`` is any JSON.
        ``job_id`` is random by default. Choose your own to submit the same job again after a crash: it does not
        run twice, while it is open and for `idempotency_window_sec` after its end (30 days by default). Later the same
        id is a new job. ``risk_tags`` adds to the tags that the policy sets.
        ``confidence`` is the agent's own, from 0 to 1.
        ``context`` is any JSON that helps a reviewer to decide. ``ask`` requests a person's approval even if the policy
        does not. ``traceparent`` is the parent of the job's trace; by default the current span of OpenTelemetry.

        Raises BadInput, BadPayload or RecordTooLarge before anything is sent, and NotPermitted or Unavailable if Kafka
        does not accept the job.
        """
        intent = build_intent(
            self._signer,
            self._settings.tenant,
            self.agent_id,
            self.version,
            topic,
            payload,
            payload_bytes_max=self._settings.payload_bytes_max,
            job_id=job_id or new_job_id(),
            keys=self.keys,
            now_ms=time.time_ns() // 1_000_000,
            risk_tags=risk_tags,
            confidence=confidence,
            context=context,
            ask=ask,
            correlation_id=correlation_id,
            on_behalf_of=on_behalf_of,
            parents=parents,
            run_id=run_id,
            plan_hash=plan_hash,
        )
        traceparent = traceparent or current_traceparent()
        extra = (("traceparent", traceparent.encode()),) if traceparent else ()
        reader = self._reader()
        decisions_from, results_from = reader.positions()
        handle = Handle(
            agent_id=self.agent_id,
            job_id=intent.job_id,
            job_hash=intent.job_hash,
            decisions_from=decisions_from,
            results_from=results_from,
        )
        pending = Pending(self, reader, handle)
        pending.hold_back()
        record_id = derived_id("intent", self.agent_id, intent.job_id, intent.job_hash)
        place = self._publish(intent, record_id, extra)
        pending.let_through(handle.at(place.partition, place.offset))
        return pending

    def resume(self, handle: Handle | str) -> Pending:
        """Continue to wait for a job, by the handle that `result` or `decision` returned here or in another process.

        Raises BadInput for a handle of another agent.
        """
        found = Handle.parse(handle) if isinstance(handle, str) else handle
        if found.agent_id != self.agent_id:
            raise BadInput(
                f"this handle belongs to agent `{found.agent_id}`, not to `{self.agent_id}`; use that agent's client"
            )
        reader = self._reader()
        pending = Pending(self, reader, found, is_current=found.offset != UNKNOWN_PLACE)
        reader.rewind(found.decisions_from, found.results_from, pending.caught_up)
        return pending

    def find(self, job_id: str) -> Pending:
        """Wait for the latest job with an id. Slower than `resume`: it reads the whole history of this agent."""
        return self.resume(Handle.of_job(self.agent_id, job_id))

    def answer(self, question: OpenQuestion, answer: Any) -> None:
        """Answer a reviewer's question (see `Pending.question`) with a text or any JSON.

        Returns as soon as Kafka has stored it. Raises BadPayload, RecordTooLarge, NotPermitted or Unavailable.
        """
        now_ms = time.time_ns() // 1_000_000
        tenant = self._settings.tenant
        event = build_answer(self._signer, tenant, self.agent_id, question, answer, keys=self.keys, now_ms=now_ms)
        self._publish(event, derived_id("answer", self.agent_id, question.question_id), ())

    def publish_withdrawal(self, job_id: str, reason: str | None) -> Published:
        """Write a withdrawal; ``reason`` is encrypted. Most callers want `Pending.cancel`."""
        now_ms, tenant = time.time_ns() // 1_000_000, self._settings.tenant
        about = (self._signer, tenant, self.agent_id, job_id)
        context = why_cancelled(*about, reason, keys=self.keys, now_ms=now_ms)
        withdrawal = Withdrawal(job_id=job_id, agent_id=self.agent_id, context=context)
        return self._publish(withdrawal, derived_id("withdrawal", self.agent_id, job_id), ())

    def _publish(self, event: Event, record_id: str, extra: Headers) -> Published:
        topic, key, value = physical(self._settings.tenant, INTENTS), self.agent_id.encode(), self._codec.encode(event)
        now_ms = time.time_ns() // 1_000_000
        headers = signed_headers(self._signer, topic, event, record_id, now_ms, key, value, extra)
        size = size_bytes(Out(INTENTS, key, value, headers))
        if size > RECORD_BYTES_MAX:
            raise RecordTooLarge(
                f"the intent has {size} bytes, more than {RECORD_BYTES_MAX}; shorten its tags or parents"
            )
        return self._publisher.publish(INTENTS, key, value, headers)


class AsyncAgent(AsyncClient[Agent]):
    """`Agent` for asyncio: ``async with AsyncAgent(settings, "deployer") as agent``, with the same methods."""

    def __init__(self, settings: Settings, agent_id: str, **more: Any) -> None:
        super().__init__(lambda: Agent(settings, agent_id, **more))

    async def submit(
        self, topic: str, payload: Mapping[str, Any] | Sequence[Any] | bytes | None, **more: Any
    ) -> AsyncPending:
        """As `Agent.submit`, with the same keyword arguments."""
        return AsyncPending(await asyncio.to_thread(self.connected().submit, topic, payload, **more))

    async def resume(self, handle: Handle | str) -> AsyncPending:
        """As `Agent.resume`."""
        return AsyncPending(await asyncio.to_thread(self.connected().resume, handle))

    async def answer(self, question: OpenQuestion, answer: Any) -> None:
        """As `Agent.answer`."""
        await asyncio.to_thread(self.connected().answer, question, answer)

    async def find(self, job_id: str) -> AsyncPending:
        """As `Agent.find`."""
        return AsyncPending(await asyncio.to_thread(self.connected().find, job_id))
