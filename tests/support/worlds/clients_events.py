"""Events of one job and one desk, as the tests of the clients need them."""

from __future__ import annotations

import hashlib
from typing import Any

from sluicegate.clients.jobs.intents import build_intent
from sluicegate.schemas.events import (
    Answered,
    ApprovalRequest,
    Cause,
    Closed,
    Decision,
    Grant,
    Intent,
    Questioned,
    Refused,
    Repeated,
    RequestOpened,
    Resolved,
    Result,
    VerdictAccepted,
)
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.streams.keys.identity import HmacKey

SIGNER = HmacKey("agent/a", b"k" * 32)
PAYLOAD_BYTES_MAX = 262_144


def make_cause(topic: str = "job.intents", offset: int = 7, partition: int = 0) -> Cause:
    return Cause(topic=topic, partition=partition, offset=offset)


def journal(cause: Cause | None = None, seq: int = 1) -> dict[str, Any]:
    return {"cause": cause or make_cause(), "at_ms": 1_000, "seq": seq, "control_offset": 0, "logic_version": 1}


def intent(payload: Any = None, job_id: str = "j1", topic: str = "job.read", **overrides: Any) -> Intent:
    given = {"n": 1} if payload is None else payload
    limit = overrides.pop("payload_bytes_max", PAYLOAD_BYTES_MAX)
    return build_intent(SIGNER, "default", "a", "1", topic, given, payload_bytes_max=limit, job_id=job_id, **overrides)


def decision(word: Any = "ALLOW", *, cause: Cause | None = None, seq: int = 1, **overrides: Any) -> Decision:
    values: dict[str, Any] = {
        "job_id": "j1",
        "agent_id": "a",
        "tenant": "default",
        "agent_version": "1",
        "topic": "job.read",
        "job_hash": "h1",
        "reason": "rule says so",
        "policy_snapshot": "v1:abcdef",
        "policy_digest": "d",
        "pool": "default",
        "retry_safe": False,
        "mode": "enforce",
        "asks": "reviewers" if overrides.get("request_id") else "nobody",
    }
    return Decision(**journal(cause, seq), decision=word, **{**values, **overrides})


def refused(*, cause: Cause | None = None, authenticated: bool = True, **overrides: Any) -> Refused:
    values: dict[str, Any] = {
        "job_id": "j1",
        "agent_id": "a",
        "subject": "intent",
        "code": "id_reused",
        "message": "other content under a used id",
        "incident": True,
    }
    return Refused(**journal(cause), authenticated=authenticated, **{**values, **overrides})


def repeated(outcome: Any = None, *, cause: Cause | None = None) -> Repeated:
    return Repeated(
        **journal(cause), job_id="j1", agent_id="a", decision="ALLOW", decision_seq=1, state=outcome or "queued"
    )


def closed(outcome: Any, *, cause: Cause | None = None, reason: str | None = None, by: str | None = None) -> Closed:
    return Closed(**journal(cause, 9), job_id="j1", agent_id="a", outcome=outcome, reason=reason, by=by)


def questioned(question_id: str = "q1", seq: int = 2) -> Questioned:
    """What the gate passes on when a reviewer asks."""
    known = journal(make_cause("approval.resolutions"), seq)
    return Questioned(**known, job_id="j1", agent_id="a", request_id="r1", question_id=question_id, text="why now?")


def answered(question_id: str, seq: int = 3) -> Answered:
    return Answered(**journal(seq=seq), job_id="j1", agent_id="a", question_id=question_id)


def result(content: bytes | None = b'{"rows":3}', *, succeeded: bool = True, safety: Any = "ALLOW") -> Result:
    return Result(
        **journal(make_cause("job.outputs")),
        job_id="j1",
        agent_id="a",
        grant_id="g1",
        attempt=1,
        topic="job.read",
        succeeded=succeeded,
        output_safety_decision=safety,
        rule="none",
        original_fields_redacted=0,
        policy_snapshot="v1:abcdef",
        output=None if content is None else wrap_unencrypted(content, b"s" * 16),
        output_hash="o",
        result_hash="r",
        worker_id="default.1",
    )


def grant(content: bytes = b'{"n":1}', grant_id: str = "g1", **overrides: Any) -> Grant:
    made = intent(content)
    values: dict[str, Any] = {
        "job_id": "j1",
        "agent_id": "a",
        "grant_id": grant_id,
        "attempt": 1,
        "tenant": "default",
        "topic": "job.read",
        "pool": "default",
        "payload": made.payload,
        "job_hash": made.job_hash,
        "start_by_ms": 10_000,
        "granted_seq": 2,
        "control_offset": 0,
        "policy_snapshot": "v1:abcdef",
    }
    return Grant(**{**values, **overrides})


def approval_request(request_id: str = "r1", queue: str = "ops", payload: bytes = b'{"n":1}') -> ApprovalRequest:
    return ApprovalRequest(
        request_id=request_id,
        kind="intent",
        origin="gate",
        reply_key="a",
        tenant="default",
        desk="desk",
        queue=queue,
        job_id="j1",
        agent_id="a",
        agent_version="1",
        topic="job.deploy.prod",
        payload=wrap_unencrypted(payload, b"s" * 16),
        job_hash=hashlib.sha256(payload).hexdigest(),
        reason="prod needs a person",
        policy_snapshot="v1:abcdef",
        policy_digest="d",
        attempt=0,
        created_at_ms=1,
        expires_at_ms=9,
    )


def request_opened(request_id: str = "r1", queue: str = "ops", **overrides: Any) -> RequestOpened:
    return RequestOpened(
        **journal(make_cause("approval.requests")),
        request_id=request_id,
        kind="intent",
        queue=queue,
        job_id="j1",
        agent_id="a",
        topic="job.deploy.prod",
        reason="prod needs a person",
        **{"expires_at_ms": 9, **overrides},
    )


def resolved(request_id: str = "r1", outcome: Any = "approved") -> Resolved:
    return Resolved(
        **journal(make_cause("approval.verdicts")),
        request_id=request_id,
        job_id="j1",
        agent_id="a",
        outcome=outcome,
        by="rosa",
    )


def verdict_accepted(cause: Cause) -> VerdictAccepted:
    return VerdictAccepted(
        **journal(cause), request_id="r1", job_id="j1", verdict_id="v1", approver_id="rosa", verdict="approve"
    )
