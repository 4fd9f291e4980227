"""Build the request in which a person signs off a model's authority for one rule. Pure.

The desk cannot write to `approval.requests`. So the desk and its readers each build this request from the same event.
"""

from __future__ import annotations

from typing import Final

from sluicegate.schemas.events import ApprovalRequest, SignOffRequested
from sluicegate.schemas.ids import BY_MODEL
from sluicegate.schemas.payload import SALT_BYTES, job_hash, wrap_unencrypted

SIGN_OFF_TOPIC: Final = "model.authority"
DESK_ORIGIN: Final = "desk"


def build_sign_off_request(event: SignOffRequested) -> ApprovalRequest:
    """Return the request. It has the kind `level`, like the promotion of an agent."""
    content, salt, subject = event.evidence.encode(), bytes(SALT_BYTES), BY_MODEL + event.model_id
    return ApprovalRequest(
        request_id=event.request_id,
        kind="level",
        origin=DESK_ORIGIN,
        reply_key="",
        tenant=event.tenant,
        desk=event.desk,
        queue=event.queue,
        tier="high",
        job_id="",
        agent_id=subject,
        agent_version="",
        topic=SIGN_OFF_TOPIC,
        payload=wrap_unencrypted(content, salt),
        job_hash=job_hash(content, SIGN_OFF_TOPIC, subject, [], salt),
        reason=f"the model {event.model_id} has earned the right to approve under {event.rule.rpartition('@')[0]}",
        policy_snapshot=event.policy_snapshot,
        policy_digest=event.policy_digest,
        attempt=0,
        created_at_ms=event.at_ms,
        expires_at_ms=event.expires_at_ms,
        excluded=event.excluded,
        model_id=event.model_id,
        model_rules=[event.rule],
    )
