"""Take an output, review it, and release or hold it. Pure.

An output that review allows or redacts becomes a result at once. One in quarantine is held until people decide. Until
then the raw output is only in the state and in the approval request, encrypted.
"""

from __future__ import annotations

import hashlib
from typing import Any, Final

import msgspec

from sluicegate.policies.output.review import Review
from sluicegate.policies.people.requests import Asked
from sluicegate.processors.outputs.reviewed import (
    RELEASE_REDACTED,
    Reviewed,
    request_id,
    reviewed,
)
from sluicegate.processors.outputs.state import (
    DESTROY,
    Attempt,
    OutputsTurn,
    entry_name,
    ids_of,
    over,
    refuse,
    runs_no_more,
)
from sluicegate.processors.turn.replies import beginners
from sluicegate.processors.turn.requests import request_by, send_request
from sluicegate.processors.turn.turn import ERASED, PAYLOAD_ERASED, said_by
from sluicegate.schemas.errors import InvariantBroken, KeyErased
from sluicegate.schemas.events import (
    ApprovalRequest,
    Output,
    Quarantined,
    RedactionDetail,
    Resolution,
    Result,
    RuleRef,
    SafetyWord,
    Sealed,
)
from sluicegate.schemas.key_ids import key_fault, parse_key_id
from sluicegate.schemas.payload import NONE

RELEASE: Final = "release"


class Kept(msgspec.Struct, kw_only=True):
    """What is known about a held output. The raw and the redacted output are entries of their own."""

    request_id: str
    succeeded: bool
    rule: str
    output_hash: str
    worker_id: str
    classes: list[str]
    redacted_details: list[RedactionDetail]
    reason: str
    interrupted: bool = False
    mark_contexts: list[int] = []


class KeptOutput(msgspec.Struct):
    """An envelope in the state."""

    sealed: Sealed


def _raw_name(job_id: str) -> str:
    return f"raw/{job_id}"


def _redacted_name(job_id: str) -> str:
    return f"redacted/{job_id}"


def _kept_name(job_id: str) -> str:
    return f"kept/{job_id}"


def on_output(turn: OutputsTurn, event: Output, attempt: Attempt) -> None:
    """Review the first output of a started attempt. Refuse any other as late."""
    if attempt.phase != "started" or event.worker_id != attempt.worker_id:
        message = "the attempt is over or belongs to another worker, so this output does not count"
        refuse(turn, event, "late", message, incident=False)
        return
    fault = None
    if event.output.algorithm != NONE:
        fault = key_fault(event.output.key_id, turn.control.tenant, event.agent_id, event.job_id)
    elif turn.control.settings.sealing != NONE:
        fault = "outputs must be encrypted here; use the same `sealing` setting as the gate"
    if fault is not None:
        refuse(turn, event, "malformed", fault)
        return
    found = reviewed(turn, event, attempt)
    if isinstance(found, tuple):
        refuse(turn, event, *found)
    elif found.raw is not None:
        _hold(turn, event, attempt, found)
    else:
        over(turn, event.job_id, attempt)
        fields = _reviewed_fields(turn, event, attempt, found.review) | {"interrupted": event.interrupted}
        if (observed := found.review.observed) is not None:
            fields |= {"observed_decision": observed.decision, "observed_details": list(observed.details)}
        reason = found.review.reason if found.leaves is None else None
        turn.journal(Result, **fields, output=found.leaves, result_hash=found.result_hash, reason=reason)


def _reviewed_fields(turn: OutputsTurn, event: Output, attempt: Attempt, found: Review) -> dict[str, Any]:
    """The fields that a result and a quarantine have in common."""
    return {
        **ids_of(event, attempt),
        "topic": attempt.topic,
        "succeeded": event.succeeded,
        "output_safety_decision": found.decision,
        "rule": found.rule,
        "original_fields_redacted": len(found.details),
        "redaction_details": list(found.details),
        "policy_snapshot": turn.control.policy.snapshot_name,
        "output_hash": event.output_hash,
        "worker_id": event.worker_id,
        "run_id": attempt.run_id,
        "correlation_id": attempt.correlation_id,
        "classes": list(found.classes),
        "mark_contexts": list(found.mark_contexts),
    }


# --- what is held


def _hold(turn: OutputsTurn, event: Output, attempt: Attempt, found: Reviewed) -> None:
    """Hold the output and ask people."""
    job_id, told = event.job_id, found.review
    if found.raw is None or found.shown is None:
        raise InvariantBroken(f"the output of job `{job_id}` must be held but has no envelope; report this bug")
    kept = Kept(
        request_id=request_id(event),
        succeeded=event.succeeded,
        rule=told.rule,
        output_hash=event.output_hash,
        worker_id=event.worker_id,
        classes=list(told.classes),
        redacted_details=list(told.redacted_details),
        reason=told.reason,
        interrupted=event.interrupted,
        mark_contexts=list(told.mark_contexts),
    )
    attempt.phase = "held"
    runs_no_more(turn, job_id)
    turn.put(entry_name(job_id), attempt)
    turn.put(_kept_name(job_id), kept)
    turn.put(_raw_name(job_id), KeptOutput(found.raw))
    if found.redacted is not None:
        turn.put(_redacted_name(job_id), KeptOutput(found.redacted))
    turn.journal(
        Quarantined,
        **_reviewed_fields(turn, event, attempt, told),
        reason=told.reason,
        request_id=kept.request_id,
        expires_at_ms=turn.at_ms + turn.control.settings.request_timeout_sec * 1000,
    )
    request = _request(turn, event, attempt, kept, found.raw, found.shown)
    request.choices = [RELEASE, DESTROY] if found.redacted is None else [RELEASE, RELEASE_REDACTED, DESTROY]
    send_request(turn, request)


def _request(
    turn: OutputsTurn, event: Output, attempt: Attempt, kept: Kept, raw: Sealed, shown: Sealed
) -> ApprovalRequest:
    policy = turn.control.policy
    action = policy.action(attempt.topic)
    unknown = dict.fromkeys(
        action.facts
    )  # the payload is not known here, and an unknown amount must not count as small
    asked = Asked(event.agent_id, attempt.topic, frozenset(action.risk_tags), unknown)
    queue, tier = policy.requests.placed(action, asked)
    return request_by(
        turn,
        turn.control.settings.request_timeout_sec,
        request_id=kept.request_id,
        kind="output",
        queue=queue,
        tier=tier,
        job_id=event.job_id,
        agent_id=event.agent_id,
        submission_seq=attempt.submission_seq,
        agent_version=turn.control.version(event.agent_id),
        topic=attempt.topic,
        risk_tags=sorted(action.risk_tags),
        title=attempt.title,
        payload=shown,
        job_hash=attempt.job_hash,
        rules=[
            RuleRef(
                layer="output-policy", id=kept.rule, content_hash="", decision="REQUIRE_APPROVAL", reason=kept.reason
            )
        ],
        reason=kept.reason,
        attempt=event.attempt,
        run_id=attempt.run_id,
        correlation_id=attempt.correlation_id,
        excluded=beginners(turn, attempt.began_by),
        raw=raw,
        redaction_details=kept.redacted_details,
        output_hash=kept.output_hash,
    )


def on_resolution(turn: OutputsTurn, event: Resolution) -> None:
    """Release a held output as people decided: whole, redacted or not at all."""
    attempt = turn.get(entry_name(event.job_id), Attempt)
    kept = turn.get(_kept_name(event.job_id), Kept)
    if attempt is None or kept is None or attempt.phase != "held" or kept.request_id != event.request_id:
        detail = "not the open request"
        turn.note("resolution", detail, event.job_id, event.agent_id)
        return
    raw = turn.get(_raw_name(event.job_id), KeptOutput)
    redacted = turn.get(_redacted_name(event.job_id), KeptOutput)
    if raw is None:
        raise InvariantBroken(f"the state has lost the held output of job `{event.job_id}`; run `sluicegate verify`")
    for name in (_kept_name, _raw_name, _redacted_name):
        turn.drop(name(event.job_id))
    over(turn, event.job_id, attempt)
    choice = event.choice if event.outcome == "approved" else DESTROY if event.outcome == "denied" else None
    sealed = None if redacted is None else redacted.sealed
    rule, reason = kept.rule, _reason(event, kept, event.verdicts[-1].reason if event.verdicts else None)
    try:
        decision, leaves, result_hash = turn.control.read(released, turn, event, choice, raw.sealed, sealed)
    except KeyErased:
        decision, leaves, result_hash = "QUARANTINE", None, ""
        rule, reason = PAYLOAD_ERASED, ERASED
    details = kept.redacted_details if decision == "REDACT" else []
    turn.journal(
        Result,
        job_id=event.job_id,
        agent_id=event.agent_id,
        submission_seq=attempt.submission_seq,
        grant_id=attempt.grant_id,
        attempt=attempt.attempt,
        topic=attempt.topic,
        succeeded=kept.succeeded,
        interrupted=kept.interrupted,
        output_safety_decision=decision,
        rule=rule,
        original_fields_redacted=len(details),
        redaction_details=details,
        policy_snapshot=event.policy_snapshot,  # the policy that reviewed it
        output=leaves,
        output_hash=kept.output_hash,
        result_hash=kept.output_hash if decision == "ALLOW" else result_hash,
        worker_id=kept.worker_id,
        run_id=attempt.run_id,
        correlation_id=attempt.correlation_id,
        classes=kept.classes,
        mark_contexts=kept.mark_contexts if decision == "REDACT" else [],
        reason=reason,
        request_id=event.request_id,
        choice=choice,
        by=said_by(event),
    )


Released = tuple[SafetyWord, Sealed | None, str]
"""The decision, what leaves, and the hash of a redacted output."""


def released(
    turn: OutputsTurn, event: Resolution, choice: str | None, raw: Sealed, redacted: Sealed | None
) -> Released:
    """What leaves after people decided. Raises KeyErased."""
    keys = turn.control.keys
    if choice == RELEASE:
        content, salt = keys.open(raw)
        return "ALLOW", keys.seal(content, salt, released_key(raw), event.request_id), ""
    if choice == RELEASE_REDACTED and redacted is not None:
        return "REDACT", redacted, hashlib.sha256(keys.open(redacted)[0]).hexdigest()
    return "QUARANTINE", None, ""


def released_key(raw: Sealed) -> str:
    """The id of the job's own key, under which a released output is sealed again."""
    return "" if raw.algorithm == NONE else msgspec.structs.replace(parse_key_id(raw.key_id), request="").text


def _reason(event: Resolution, kept: Kept, said: str | None) -> str:
    if event.outcome in ("approved", "denied"):
        return said or kept.reason
    return f"{kept.reason}; nobody answered in time" if event.outcome == "expired" else kept.reason
