"""What an agent writes to `job.intents`: intents, answers and reasons, checked and encrypted."""

from __future__ import annotations

import math
import uuid
from collections.abc import Sequence
from typing import Any, Final, Protocol, TypedDict

import msgspec

from sluicegate.clients.jobs.outcomes import OpenQuestion
from sluicegate.clients.jobs.strict_json import json_bytes
from sluicegate.schemas.errors import BadInput, RecordTooLarge
from sluicegate.schemas.events import Answer, Ask, Intent, Sealed
from sluicegate.schemas.files.names import misspelt_ids, misspelt_names
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.payload import ANSWER_BYTES_MAX, SALT_BYTES, job_hash, seal
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.streams.keys.identity import Signer

CONTEXT_BYTES_MAX: Final = 131_072
"""Payload and context must fit into one Kafka record, together with what an approval request adds."""
CHARS_MAX: Final = 200
"""The longest job id or topic."""


class AgentSigner(Signer, Protocol):
    """Signs for an agent, and makes the salts of its jobs."""

    def salt(self, job_id: str) -> bytes: ...


def new_job_id() -> str:
    """A new, random job id."""
    return f"job-{uuid.uuid4().hex}"


class IntentOptions(TypedDict, total=False):
    """What an agent may say about a job besides topic and payload. `Agent.submit` describes each."""

    risk_tags: Sequence[str]
    confidence: float | None
    context: Any
    ask: Ask | str | None
    correlation_id: str | None
    on_behalf_of: str | None
    parents: Sequence[str]
    run_id: str | None
    plan_hash: str | None


def build_intent(
    signer: AgentSigner,
    tenant: str,
    agent_id: str,
    agent_version: str,
    topic: str,
    payload: Any,
    *,
    payload_bytes_max: int,
    job_id: str,
    keys: Keyring | None = None,
    now_ms: int = 0,
    risk_tags: Sequence[str] = (),
    confidence: float | None = None,
    context: Any = None,
    ask: Ask | str | None = None,
    correlation_id: str | None = None,
    on_behalf_of: str | None = None,
    parents: Sequence[str] = (),
    run_id: str | None = None,
    plan_hash: str | None = None,
    tool_hash: str | None = None,
) -> Intent:
    """The intent for a job. The same arguments give the same bytes and hash. Raises BadInput, BadPayload."""
    if isinstance(risk_tags, str) or isinstance(parents, str):
        raise BadInput("`risk_tags` and `parents` must be lists of strings, not one string")
    if not (0 < len(topic) <= CHARS_MAX and 0 < len(job_id) <= CHARS_MAX):
        what = f"topic `{topic[:40]}` and job id `{job_id[:40]}`"
        raise BadInput(f"{what} must each have 1 to {CHARS_MAX} characters")
    if confidence is not None and not (math.isfinite(confidence) and 0 <= confidence <= 1):
        raise BadInput(f"confidence must be between 0 and 1, not `{confidence}`")
    ask = Ask(reason=ask) if isinstance(ask, str) else ask
    if ask is not None and ask.reason:
        # The agent's words are encrypted, and shown as its own. The reason of a request is written by policy.
        context = {"asks": ask.reason} if context is None else {"asks": ask.reason, "context": context}
        ask = msgspec.structs.replace(ask, reason="")
    content = json_bytes(payload)
    if len(content) + SALT_BYTES > payload_bytes_max:
        text = f"the payload has {len(content) + SALT_BYTES} bytes, more than `payload_bytes_max` ({payload_bytes_max})"
        raise RecordTooLarge(f"{text}; send it in several smaller calls, or store it elsewhere and submit a link")
    case = None if context is None else json_bytes(context)
    if case is not None and len(case) > CONTEXT_BYTES_MAX:
        raise RecordTooLarge(
            f"the context has {len(case)} bytes, more than {CONTEXT_BYTES_MAX}; give reviewers a shorter one"
        )
    salt, own_case = signer.salt(job_id), f"{job_id}#context"
    ring = NoKeyring() if keys is None else keys
    key_id = job_key(tenant, agent_id, now_ms, job_id).text
    intent = Intent(
        job_id=job_id,
        agent_id=agent_id,
        agent_version=agent_version,
        topic=topic,
        risk_tags=list(risk_tags),
        payload=seal(b"", bytes(SALT_BYTES)),
        job_hash=job_hash(content, topic, agent_id, risk_tags, salt),
        confidence=confidence,
        parents=list(parents),
        run_id=run_id,
        on_behalf_of=on_behalf_of,
        plan_hash=plan_hash,
        ask=ask,
        correlation_id=correlation_id,
        tenant=tenant,
        tool_hash=tool_hash,
    )
    _check_spelling(intent)  # before a key is asked for
    sealed = ring.seal(content, salt, key_id, job_id)
    claims = None if case is None else ring.seal(case, signer.salt(own_case), key_id, own_case)
    return msgspec.structs.replace(intent, payload=sealed, context=claims)


def _check_spelling(intent: Intent) -> None:
    """Raises BadInput for a name or id that the gate would refuse."""
    misspelt = misspelt_names(intent.topic, intent.risk_tags) or misspelt_ids(intent)
    if misspelt is not None:
        raise BadInput(misspelt)


def sealed_words(
    signer: AgentSigner,
    tenant: str,
    agent_id: str,
    job_id: str,
    about: str,
    words: Any,
    *,
    keys: Keyring | None = None,
    now_ms: int = 0,
) -> Sealed:
    """What an agent says of its job or run, as any JSON value, encrypted. Raises BadPayload, RecordTooLarge.

    ``about`` names what it answers, such as a question's id. The same arguments give the same bytes.
    """
    ring: Keyring = NoKeyring() if keys is None else keys
    own = f"{job_id}#{about}"
    sealed = ring.seal(json_bytes(words), signer.salt(own), job_key(tenant, agent_id, now_ms, job_id).text, own)
    if len(sealed.content) > ANSWER_BYTES_MAX:
        raise RecordTooLarge(f"this text has {len(sealed.content)} bytes, more than {ANSWER_BYTES_MAX}; shorten it")
    return sealed


def why_cancelled(
    signer: AgentSigner,
    tenant: str,
    agent_id: str,
    job_id: str,
    reason: str | None,
    *,
    keys: Keyring | None = None,
    now_ms: int = 0,
) -> Sealed | None:
    """The reason for which an agent cancels its job or run, encrypted; None if it gives none."""
    if not reason:
        return None
    return sealed_words(signer, tenant, agent_id, job_id, "cancel", reason, keys=keys, now_ms=now_ms)


def build_answer(
    signer: AgentSigner,
    tenant: str,
    agent_id: str,
    question: OpenQuestion,
    answer: Any,
    *,
    keys: Keyring | None = None,
    now_ms: int = 0,
) -> Answer:
    """The event that answers a reviewer's question with any JSON value. Raises BadPayload, RecordTooLarge."""
    job_id, about = question.job_id, question.question_id
    sealed = sealed_words(signer, tenant, agent_id, job_id, about, answer, keys=keys, now_ms=now_ms)
    return Answer(
        job_id=question.job_id,
        agent_id=agent_id,
        request_id=question.request_id,
        question_id=question.question_id,
        answer=sealed,
    )
