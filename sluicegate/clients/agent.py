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
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Unpack

from sluicegate.clients.jobs.event_reader import AgentEventReader
from sluicegate.clients.jobs.intents import (
    AgentSigner,
    IntentOptions,
    build_answer,
    build_intent,
    new_job_id,
    seal_cancel_reason,
)
from sluicegate.clients.jobs.outcomes import Handle, OpenQuestion
from sluicegate.clients.pending import AsyncPending, Pending
from sluicegate.clients.signing import AsyncClient, SigningClient
from sluicegate.schemas.errors import BadInput, RecordTooLarge
from sluicegate.schemas.events import Ask, Event, Intent, Withdrawal
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.sealing import Keyring
from sluicegate.schemas.session import Session
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.schemas.traceparent import current_traceparent
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import RECORD_BYTES_MAX, Headers, OutputRecord, measure_output
from sluicegate.streams.contract.topics import INTENTS, to_kafka_name
from sluicegate.streams.kafka.client import RecordMetadata, build_signed_headers
from sluicegate.streams.keys.folder import load_agent_signer
from sluicegate.streams.keys.keyrings import KEY_RETRY_SEC_MAX, create_keyring
from sluicegate.streams.keys.titles import TITLE_SEC_MAX

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


class Agent(SigningClient):
    """The client of one agent. Thread-safe. Call `close` at the end, or use it in a `with` block.

    Args:
        settings: Where Kafka and the keys are.
        agent_id: The agent's id in the policy.
        version: The version of the agent's code or model, which is recorded with each job.
        signer: Signs for the agent; by default its key on this machine.

    Raises:
        BadInput: This machine has no key for the agent.
        LoginRefused: Kafka refuses the login.
        Unavailable: Kafka does not answer.

    Example:
        ```python
        with Agent(Settings(), "deployer") as agent:
            job = agent.submit("job.deploy.web", {"service": "web", "version": "1.4.2"})
            print(job.result())
        ```
    """

    _signer: AgentSigner

    def __init__(
        self, settings: Settings, agent_id: str, *, version: str = "", signer: AgentSigner | None = None
    ) -> None:
        self.agent_id, self.version = agent_id, version
        super().__init__(settings, f"agent.{agent_id}", signer or load_agent_signer(settings, agent_id))
        self.keys: Keyring = create_keyring(settings, self._signer, may_create=True, retry_sec=KEY_RETRY_SEC_MAX)
        """Encrypts this agent's payloads and decrypts its results; it has no keys for jobs of other agents."""
        self.titles = KeyringTitleReader(create_keyring(settings, self._signer, timeout_sec=TITLE_SEC_MAX))
        """Decrypts the titles of this agent's jobs, without waiting for an unreachable key service."""
        self._event_reader: AgentEventReader | None = None
        self._lock = threading.Lock()

    def close(self) -> None:
        """Close the connections. Submitted jobs continue."""
        with self._lock:
            if self._event_reader is not None:
                self._event_reader.close()
                self._event_reader = None
        super().close()

    def _ensure_reader(self) -> AgentEventReader:
        with self._lock:
            if self._event_reader is None or self._event_reader.failure is not None:
                self._event_reader = AgentEventReader(self._settings, self._user, self.agent_id, self._codec)
            return self._event_reader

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
        session: Session | None = None,
        traceparent: str | None = None,
    ) -> Pending:
        """Submit a job, and return as soon as Kafka has stored it.

        Args:
            topic: The kind of action, such as `job.deploy.web`.
            payload: Its arguments: any JSON, as a value or as bytes.
            risk_tags: Tags to add to those that the policy sets.
            job_id: Random by default. Choose your own to submit the same job again after a crash. It does not run twice
                while it is open, nor for `idempotency_window_sec` (30 days by default) after its end; later it does.
            confidence: How sure the agent is, from 0 to 1.
            context: Any JSON that helps a reviewer to decide.
            ask: A question that requests a person's approval even if the policy does not.
            correlation_id: The conversation or task that the job belongs to.
            on_behalf_of: The user for whom the agent acts. A user in the session's signed request takes precedence.
            parents: The jobs that led to this one, each as `job:AGENT/ID`. Their agents restrict this job too.
            run_id: The workflow run that the job belongs to.
            plan_hash: The hash of the plan that the job is a part of.
            session: What the user has asked for, and the workspace. It counts where `actions.yaml` says so.
            traceparent: The parent of the job's trace; by default the current span of OpenTelemetry.

        Returns:
            The job, to wait for its decision and its result.

        Raises:
            BadInput: An argument is invalid. Nothing was sent.
            BadPayload: The payload or the context is not strict JSON. Nothing was sent.
            RecordTooLarge: The job does not fit into a record. Nothing was sent.
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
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
            now_ms=wall_clock.now_ms(),
            risk_tags=risk_tags,
            confidence=confidence,
            context=context,
            ask=ask,
            correlation_id=correlation_id,
            on_behalf_of=on_behalf_of,
            parents=parents,
            run_id=run_id,
            plan_hash=plan_hash,
            session=session,
        )
        return self._send_intent(intent, traceparent or current_traceparent())

    def _send_intent(self, intent: Intent, traceparent: str | None) -> Pending:
        extra = (("traceparent", traceparent.encode()),) if traceparent else ()
        reader = self._ensure_reader()
        decisions_from, results_from = reader.positions()
        handle = Handle(
            agent_id=self.agent_id,
            job_id=intent.job_id,
            job_hash=intent.job_hash,
            decisions_from=decisions_from,
            results_from=results_from,
        )
        pending = Pending(self, reader, handle)
        # The gate's answer may arrive before `_publish` returns the offset by which `pending` recognises that answer.
        pending.start_buffering()
        record_id = derive_id("intent", self.agent_id, intent.job_id, intent.job_hash)
        position = self._publish(intent, record_id, extra)
        pending.stop_buffering(handle.at(position.partition, position.offset))
        return pending

    def resume(self, handle: Handle | str) -> Pending:
        """Continue to wait for a job, in this process or another.

        Args:
            handle: What `Pending.result` or `Pending.decision` returned on a timeout, or its `text`.

        Returns:
            The job, in its current state.

        Raises:
            BadInput: The handle is invalid or belongs to another agent, or Kafka has deleted the job's records.
            Unavailable: Kafka does not answer, or the search of the log took too long.
        """
        parsed = Handle.parse(handle) if isinstance(handle, str) else handle
        if parsed.agent_id != self.agent_id:
            raise BadInput(
                f"this handle belongs to agent `{parsed.agent_id}`, not to `{self.agent_id}`; use that agent's client"
            )
        pending = Pending(self, self._ensure_reader(), parsed)
        pending.load_history()
        return pending

    def find(self, job_id: str) -> Pending:
        """Wait for the latest job with an id, however old the job is.

        Args:
            job_id: The id of a job of this agent.

        Returns:
            The job, in its current state. The state is `submitted` if the gate has accepted no job with this id yet.

        Raises:
            Unavailable: Kafka does not answer, or the search of the log took too long.
        """
        return self.resume(Handle.of_job(self.agent_id, job_id))

    def answer(self, question: OpenQuestion, answer: Any) -> None:
        """Answer a reviewer's question, and return as soon as Kafka has stored the answer.

        Args:
            question: What `Pending.question` returned.
            answer: A text, or any JSON.

        Raises:
            BadPayload: The answer is not strict JSON.
            RecordTooLarge: The answer does not fit into a record.
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        now_ms = wall_clock.now_ms()
        tenant = self._settings.tenant
        event = build_answer(self._signer, tenant, self.agent_id, question, answer, keys=self.keys, now_ms=now_ms)
        self._publish(event, derive_id("answer", self.agent_id, question.question_id), ())

    def publish_withdrawal(self, job_id: str, reason: str | None) -> RecordMetadata:
        """Write a withdrawal; ``reason`` is encrypted. Most callers want `Pending.cancel`."""
        now_ms = wall_clock.now_ms()
        sealed_reason = seal_cancel_reason(
            self._signer, self._settings.tenant, self.agent_id, job_id, reason, keys=self.keys, now_ms=now_ms
        )
        withdrawal = Withdrawal(job_id=job_id, agent_id=self.agent_id, context=sealed_reason)
        return self._publish(withdrawal, derive_id("withdrawal", self.agent_id, job_id), ())

    def _publish(self, event: Event, record_id: str, extra_headers: Headers) -> RecordMetadata:
        topic = to_kafka_name(self._settings.tenant, INTENTS)
        key = self.agent_id.encode()
        value = self._codec.encode(event)
        now_ms = wall_clock.now_ms()
        headers = build_signed_headers(self._signer, topic, event, record_id, now_ms, key, value, extra_headers)
        size = measure_output(OutputRecord(INTENTS, key, value, headers))
        if size > RECORD_BYTES_MAX:
            raise RecordTooLarge(
                f"the intent has {size} bytes, more than {RECORD_BYTES_MAX}; shorten its tags or parents"
            )
        return self._publisher.publish(INTENTS, key, value, headers)


class AsyncAgent(AsyncClient[Agent]):
    """`Agent` for asyncio, with the same arguments and methods. It connects in an `async with` block.

    Example:
        ```python
        async with AsyncAgent(Settings(), "deployer") as agent:
            job = await agent.submit("job.deploy.web", {"service": "web", "version": "1.4.2"})
            print(await job.result())
        ```
    """

    def __init__(
        self, settings: Settings, agent_id: str, *, version: str = "", signer: AgentSigner | None = None
    ) -> None:
        super().__init__(lambda: Agent(settings, agent_id, version=version, signer=signer))

    async def submit(
        self,
        topic: str,
        payload: Mapping[str, Any] | Sequence[Any] | bytes | None,
        *,
        job_id: str | None = None,
        traceparent: str | None = None,
        **options: Unpack[IntentOptions],
    ) -> AsyncPending:
        """As `Agent.submit`, with the same keyword arguments."""
        submit = self.connected().submit
        return AsyncPending(
            await asyncio.to_thread(submit, topic, payload, job_id=job_id, traceparent=traceparent, **options)
        )

    async def resume(self, handle: Handle | str) -> AsyncPending:
        """As `Agent.resume`."""
        return AsyncPending(await asyncio.to_thread(self.connected().resume, handle))

    async def answer(self, question: OpenQuestion, answer: Any) -> None:
        """As `Agent.answer`."""
        await asyncio.to_thread(self.connected().answer, question, answer)

    async def find(self, job_id: str) -> AsyncPending:
        """As `Agent.find`."""
        return AsyncPending(await asyncio.to_thread(self.connected().find, job_id))
