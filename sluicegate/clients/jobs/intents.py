"""Build the events that an agent writes to `job.intents`, with their contents validated and encrypted.

`build_intent` raises an error for an invalid topic, id or size before anything is sent. It encrypts the payload, the
context and the session with the job's key, and leaves the ids, the topic and the tags readable.

Salts are derived from the agent's key and the job's id instead of being random. An agent that submits the same job
again after a crash therefore produces the same hash, and the gate recognises the repetition.
"""

from __future__ import annotations

import math
import uuid
from collections.abc import Sequence
from typing import Any, Final, Protocol, TypedDict

import msgspec

from sluicegate.clients.jobs.outcomes import OpenQuestion
from sluicegate.files.names import check_ids, check_topic_and_tags
from sluicegate.schemas.errors import BadInput, RecordTooLarge
from sluicegate.schemas.events import Answer, Ask, Intent, Sealed
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.payload import ANSWER_BYTES_MAX, SALT_BYTES, job_hash, wrap_unencrypted
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.session import MORE_FOLDERS_MAX, SHORTENED, Session
from sluicegate.schemas.signed_requests import peek_claim, peek_user
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.streams.keys.identity import Signer

CONTEXT_BYTES_MAX: Final = 131_072
"""Payload and context must fit into one Kafka record, together with what an approval request adds."""
REQUEST_BYTES_MAX: Final = 16_384
"""The most bytes of the user's request that an intent carries."""
FOLDER_CHARS_MAX: Final = 300
"""The longest path among the further folders of a workspace."""
SESSION_BYTES_MAX: Final = {"signed_request": 49_152, "workspace": 4_096, "cwd": 4_096}
CHARS_MAX: Final = 200
"""The longest job id or topic."""


class AgentSigner(Signer, Protocol):
    """Signs for an agent, and makes the salts of its jobs."""

    def salt(self, job_id: str) -> bytes: ...


def new_job_id() -> str:
    """Return a new, random job id."""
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
    session: Session | None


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
    user_can_confirm: bool = False,
    session: Session | None = None,
) -> Intent:
    """Build the intent for a job. Equal arguments give equal bytes and hash. Raises BadInput, BadPayload."""
    _check_arguments(topic, job_id, risk_tags, parents, confidence)
    ask = Ask(reason=ask) if isinstance(ask, str) else ask
    if ask is not None and ask.reason:
        # The agent's reason goes into the encrypted context. The `reason` of a request comes only from policy.
        context = add_notes({"asks": ask.reason}, context)
        ask = msgspec.structs.replace(ask, reason="")
    content = _encode_payload(payload, payload_bytes_max)
    context_json = None if context is None else _encode_context(context)
    salt = signer.salt(job_id)
    keyring = NoKeyring() if keys is None else keys
    key_id = job_key(tenant, agent_id, now_ms, job_id).text
    intent = Intent(
        job_id=job_id,
        agent_id=agent_id,
        agent_version=agent_version,
        topic=topic,
        risk_tags=list(risk_tags),
        payload=wrap_unencrypted(b"", bytes(SALT_BYTES)),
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
        user_can_confirm=user_can_confirm,
    )
    if session is not None and (signed_user := peek_user(session.signed_request)) is not None:
        intent.on_behalf_of, intent.user_source = signed_user, "front_end"  # the gate verifies the signature
    _check_identifiers(intent)  # check with an empty payload first, so that an invalid intent requests no key
    sealed_payload = keyring.seal(content, salt, key_id, job_id)
    sealed_context = None
    if context_json is not None:
        context_id = f"{job_id}#context"
        sealed_context = keyring.seal(context_json, signer.salt(context_id), key_id, context_id)
    if session is not None and session != Session():
        session_id, session_json = f"{job_id}#session", msgspec.json.encode(fit_session(session))
        intent.session = keyring.seal(session_json, signer.salt(session_id), key_id, session_id)
    return msgspec.structs.replace(intent, payload=sealed_payload, context=sealed_context)


def add_notes(notes: dict[str, Any], context: Any) -> Any:
    """Return a context with our own notes. The agent's part moves to the key `context`, so that it cannot replace one.

    Its keys `reason`, `agents` and `dialogue` stay at the top, where a reviewer's trace reads them.
    """
    if not notes:
        return context
    shown_keys = ("reason", "agents", "dialogue")
    if isinstance(context, dict) and (shown := {key: context[key] for key in shown_keys if key in context}):
        notes = notes | shown
        context = {key: value for key, value in context.items() if key not in shown} or None
    return notes if context is None else notes | {"context": context}


def _encode_payload(payload: Any, payload_bytes_max: int) -> bytes:
    content = to_json_bytes(payload)
    if len(content) + SALT_BYTES > payload_bytes_max:
        text = f"the payload has {len(content) + SALT_BYTES} bytes, more than `payload_bytes_max` ({payload_bytes_max})"
        raise RecordTooLarge(f"{text}; send it in several smaller calls, or store it elsewhere and submit a link")
    return content


def _encode_context(context: Any) -> bytes:
    encoded = to_json_bytes(context)
    if len(encoded) > CONTEXT_BYTES_MAX:
        raise RecordTooLarge(
            f"the context has {len(encoded)} bytes, more than {CONTEXT_BYTES_MAX}; give reviewers a shorter one"
        )
    return encoded


def shorten_request(request: str) -> str:
    """Return the end of the user's request, as much of it as an intent can carry. A cut is marked, and at a space."""
    encoded = request.encode(errors="replace")
    if len(encoded) <= REQUEST_BYTES_MAX:
        return encoded.decode()
    _, _, whole_words = encoded[len(SHORTENED.encode()) - REQUEST_BYTES_MAX :].partition(b" ")
    return SHORTENED + whole_words.decode()


def fit_session(session: Session) -> Session:
    """Return a session without the fields that an intent cannot carry, because they are too long or not printable.

    Leaving a folder out can only make the gate ask a person more often. If the signed request is left out, the user's
    words count as shortened, because rules must not miss a phrase in them.
    """
    texts = {"signed_request": session.signed_request, "workspace": session.workspace, "cwd": session.cwd}
    kept: dict[str, Any] = {
        name: text
        for name, text in texts.items()
        if text and text.isprintable() and len(text.encode()) <= SESSION_BYTES_MAX[name]
    }
    if session.cwd and "cwd" not in kept:
        kept["cwd"] = ""  # with None, the call would count as running in the workspace
    folders = tuple(folder for folder in session.run_folders if folder.isprintable())
    more = [path for path in session.more_folders if path.isprintable() and len(path) <= FOLDER_CHARS_MAX]
    kept["more_folders"] = tuple(more[:MORE_FOLDERS_MAX])
    kept["hook_files"] = tuple(path for path in session.hook_files if path.isprintable())
    request = session.request
    if session.signed_request and "signed_request" not in kept:
        request = SHORTENED + (request or peek_claim(session.signed_request, "request") or "")
    return Session(request=shorten_request(request), run_folders=folders, **kept)


def _check_arguments(
    topic: str, job_id: str, risk_tags: Sequence[str], parents: Sequence[str], confidence: float | None
) -> None:
    if isinstance(risk_tags, str) or isinstance(parents, str):
        raise BadInput("`risk_tags` and `parents` must be lists of strings, not one string")
    if not (0 < len(topic) <= CHARS_MAX and 0 < len(job_id) <= CHARS_MAX):
        subject = f"topic `{topic[:40]}` and job id `{job_id[:40]}`"
        raise BadInput(f"{subject} must each have 1 to {CHARS_MAX} characters")
    if confidence is not None and not (math.isfinite(confidence) and 0 <= confidence <= 1):
        raise BadInput(f"confidence must be between 0 and 1, not `{confidence}`")


def _check_identifiers(intent: Intent) -> None:
    """Raise BadInput for a name or id that the gate would refuse."""
    misspelt = check_topic_and_tags(intent.topic, intent.risk_tags) or check_ids(intent)
    if misspelt is not None:
        raise BadInput(misspelt)


def seal_agent_text(
    signer: AgentSigner,
    tenant: str,
    agent_id: str,
    job_id: str,
    subject: str,
    value: Any,
    *,
    keys: Keyring | None = None,
    now_ms: int = 0,
) -> Sealed:
    """Encrypt an agent's answer or reason (any JSON value) for a job or run. Raises BadPayload, RecordTooLarge.

    ``subject`` names what it answers, such as a question's id. The same arguments give the same bytes.
    """
    keyring: Keyring = NoKeyring() if keys is None else keys
    text_id = f"{job_id}#{subject}"
    sealed = keyring.seal(
        to_json_bytes(value), signer.salt(text_id), job_key(tenant, agent_id, now_ms, job_id).text, text_id
    )
    if len(sealed.content) > ANSWER_BYTES_MAX:
        raise RecordTooLarge(f"this text has {len(sealed.content)} bytes, more than {ANSWER_BYTES_MAX}; shorten it")
    return sealed


def seal_cancel_reason(
    signer: AgentSigner,
    tenant: str,
    agent_id: str,
    job_id: str,
    reason: str | None,
    *,
    keys: Keyring | None = None,
    now_ms: int = 0,
) -> Sealed | None:
    """Encrypt an agent's reason for cancelling its job or run. Return None if there is no reason."""
    if not reason:
        return None
    return seal_agent_text(signer, tenant, agent_id, job_id, "cancel", reason, keys=keys, now_ms=now_ms)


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
    """Build the event that answers a reviewer's question with any JSON value. Raises BadPayload, RecordTooLarge."""
    job_id, question_id = question.job_id, question.question_id
    sealed = seal_agent_text(signer, tenant, agent_id, job_id, question_id, answer, keys=keys, now_ms=now_ms)
    return Answer(
        job_id=question.job_id,
        agent_id=agent_id,
        request_id=question.request_id,
        question_id=question.question_id,
        answer=sealed,
    )
