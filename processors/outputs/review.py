"""Release a reviewed output, or hold it until people decide. Pure.

An output that review allows or redacts becomes a `Result` at once. A quarantined output becomes an approval request,
and the reviewers' choice determines the result:

    release                  ALLOW, with the whole output
    release_redacted         REDACT, with the redacted output
    destroy, or no answer    QUARANTINE, without an output

While an output is held, this step keeps it in its state and copies it into the approval request, both times encrypted
under a separate key (`content_review.py`).
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.policies.output.review import Review
from sluicegate.policies.people.requests import RequestedAction
from sluicegate.processors.base.chains import build_chain
from sluicegate.processors.base.context import ERASED_REASON, PAYLOAD_ERASED, get_confirmer, get_decider
from sluicegate.processors.base.requests import build_request, send_request
from sluicegate.processors.outputs.content_review import (
    MALFORMED,
    RELEASE_REDACTED,
    ReviewedOutput,
    get_release_key_id,
    request_id,
    review_output,
)
from sluicegate.processors.outputs.scans import request_scans
from sluicegate.processors.outputs.state import (
    DESTROY,
    Attempt,
    OutputsContext,
    end_attempt,
    entry_name,
    get_attempt_ids,
    is_step,
    refuse,
    untrack_lease,
)
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.errors import InvariantBroken, KeyErased
from sluicegate.schemas.events import (
    ApprovalRequest,
    Output,
    Quarantined,
    RedactionDetail,
    Resolution,
    Result,
    RuleRef,
    SafetyDecision,
    Sealed,
    StoredPart,
)
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW_POOL
from sluicegate.schemas.key_ids import check_key_id
from sluicegate.schemas.payload import NONE, hash_payload

RELEASE: Final = "release"
PART_ENTRIES_MAX: Final = 2_000
"""Limits the list of an output's parts, which must fit into its result. A long id counts as several."""


class HeldOutput(msgspec.Struct, kw_only=True):
    """Metadata of a held output. The raw and the redacted output are separate entries."""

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
    parts: list[StoredPart] = []


class StoredEnvelope(msgspec.Struct):
    """An envelope in the state."""

    sealed: Sealed


def _raw_name(job_id: str) -> str:
    return f"raw/{job_id}"


def _redacted_name(job_id: str) -> str:
    return f"redacted/{job_id}"


def _held_name(job_id: str) -> str:
    return f"kept/{job_id}"


def on_output(ctx: OutputsContext, event: Output, attempt: Attempt) -> None:
    """Review the first output of a started attempt. Refuse any other as late."""
    if attempt.phase != "started" or event.worker_id != attempt.worker_id:
        message = "the attempt is over or belongs to another worker, so this output does not count"
        refuse(ctx, event, "late", message, incident=False)
        return
    fault = None
    if attempt.pool == WORKFLOW_POOL:
        pass  # the workflow engine has chosen the key
    elif event.output.algorithm != NONE:
        fault = check_key_id(event.output.key_id, ctx.control.tenant, event.agent_id, event.job_id, is_output=True)
    elif ctx.control.settings.sealing != NONE:
        fault = "outputs must be encrypted here; use the same `sealing` setting as the gate"
    if sum(1 + len(part.part_id) // 64 for part in event.parts) > PART_ENTRIES_MAX:
        fault = "the output lists too many parts"
    if fault is not None:
        refuse(ctx, event, "malformed", fault)
        return
    if request_scans(ctx, event, attempt):
        return
    reviewed_output = review_output(ctx, event, attempt)
    if isinstance(reviewed_output, tuple) and attempt.scanned is not None:
        reviewed_output = MALFORMED  # the attempt has no lease any more that would end it
    if isinstance(reviewed_output, tuple):
        refuse(ctx, event, *reviewed_output)
    elif reviewed_output.raw is not None:
        _hold_output(ctx, event, attempt, reviewed_output)
    else:
        end_attempt(ctx, event.job_id, attempt)
        fields = _build_review_fields(ctx, event, attempt, reviewed_output.review) | {
            "interrupted": event.interrupted,
            "parts": event.parts,
        }
        if (observed := reviewed_output.review.observed) is not None:
            fields |= {"observed_decision": observed.decision, "observed_details": list(observed.details)}
        reason = reviewed_output.review.reason if reviewed_output.released is None else None
        released = reviewed_output.released if _needs_copy(event, attempt, reviewed_output.review) else None
        ctx.journal(Result, **fields, output=released, result_hash=reviewed_output.result_hash, reason=reason)


def _needs_copy(event: Output, attempt: Attempt, review: Review) -> bool:
    """Return whether the `Result` must contain the output.

    It need not if the agent ran the job itself and has the unchanged output, and no workflow or audit will read it.
    """
    is_with_agent = event.agent_has_copy and attempt.pool == AGENT_POOL and event.succeeded
    return not is_with_agent or review.decision != "ALLOW" or attempt.may_be_audited or attempt.run_id is not None


def _build_review_fields(ctx: OutputsContext, event: Output, attempt: Attempt, review: Review) -> dict[str, Any]:
    """Return the fields that a result and a quarantine have in common."""
    return {
        **get_attempt_ids(event, attempt),
        "topic": attempt.topic,
        "succeeded": event.succeeded,
        "output_safety_decision": review.decision,
        "rule": review.rule,
        "original_fields_redacted": len(review.details),
        "redaction_details": list(review.details),
        "policy_snapshot": ctx.control.policy.snapshot_name,
        "output_hash": event.output_hash,
        "worker_id": event.worker_id,
        "run_id": attempt.run_id,
        "correlation_id": attempt.correlation_id,
        "classes": list(review.classes),
        "mark_contexts": list(review.mark_contexts),
    }


# --- held outputs


def _hold_output(ctx: OutputsContext, event: Output, attempt: Attempt, reviewed_output: ReviewedOutput) -> None:
    """Hold the output and ask people."""
    job_id, review = event.job_id, reviewed_output.review
    if reviewed_output.raw is None or reviewed_output.preview is None:
        raise InvariantBroken(f"the output of job `{job_id}` must be held but has no envelope; report this bug")
    held = HeldOutput(
        request_id=request_id(event),
        succeeded=event.succeeded,
        rule=review.rule,
        output_hash=event.output_hash,
        worker_id=event.worker_id,
        classes=list(review.classes),
        redacted_details=list(review.redacted_details),
        reason=review.reason,
        interrupted=event.interrupted,
        mark_contexts=list(review.mark_contexts),
        parts=event.parts,
    )
    attempt.phase, attempt.scanned = "held", None
    untrack_lease(ctx, job_id)
    ctx.put(entry_name(job_id), attempt)
    ctx.put(_held_name(job_id), held)
    ctx.put(_raw_name(job_id), StoredEnvelope(reviewed_output.raw))
    if reviewed_output.redacted is not None:
        ctx.put(_redacted_name(job_id), StoredEnvelope(reviewed_output.redacted))
    ctx.journal(
        Quarantined,
        **_build_review_fields(ctx, event, attempt, review),
        reason=review.reason,
        request_id=held.request_id,
        expires_at_ms=ctx.at_ms + ctx.control.settings.request_timeout_sec * 1000,
    )
    request = _build_request(ctx, event, attempt, held, reviewed_output.raw, reviewed_output.preview)
    can_redact = reviewed_output.redacted is not None and not is_step(event, attempt)  # a step would act on the marks
    request.choices = [RELEASE, RELEASE_REDACTED, DESTROY] if can_redact else [RELEASE, DESTROY]
    send_request(ctx, request)


def _build_request(
    ctx: OutputsContext, event: Output, attempt: Attempt, held: HeldOutput, raw: Sealed, preview: Sealed
) -> ApprovalRequest:
    """Build the approval request for a held output. Its payload is the preview, and the raw output is attached."""
    policy = ctx.control.policy
    topic = attempt.reviewed_as or attempt.topic
    action = policy.get_action(topic)
    # This step does not have the payload. Its facts are passed as unknown, so that an amount does not count as small.
    unknown_facts = dict.fromkeys(action.fact_names)
    subject = RequestedAction(event.agent_id, topic, frozenset(action.risk_tags), unknown_facts)
    queue, tier = policy.requests.choose_queue_and_tier(action, subject)
    return build_request(
        ctx,
        ctx.control.settings.request_timeout_sec,
        request_id=held.request_id,
        kind="output",
        queue=attempt.queue if attempt.queue in policy.desk.queues else queue,
        tier=tier,
        job_id=event.job_id,
        agent_id=event.agent_id,
        submission_seq=attempt.submission_seq,
        agent_version=ctx.control.get_agent_version(event.agent_id),
        topic=attempt.topic,
        risk_tags=sorted(action.risk_tags),
        title=attempt.title,
        payload=preview,
        job_hash=attempt.job_hash,
        rules=[
            RuleRef(
                layer="output-policy", id=held.rule, content_hash="", decision="REQUIRE_APPROVAL", reason=held.reason
            )
        ],
        reason=held.reason,
        attempt=event.attempt,
        run_id=attempt.run_id,
        correlation_id=attempt.correlation_id,
        **copy_user(attempt),
        chain=build_chain(attempt.ancestors, ()),
        raw=raw,
        redaction_details=held.redacted_details,
        output_hash=held.output_hash,
    )


def on_resolution(ctx: OutputsContext, event: Resolution) -> None:
    """Release a held output as people decided: whole, redacted or not at all."""
    attempt = ctx.get(entry_name(event.job_id), Attempt)
    held = ctx.get(_held_name(event.job_id), HeldOutput)
    if attempt is None or held is None or attempt.phase != "held" or held.request_id != event.request_id:
        detail = "not the open request"
        ctx.note("resolution", detail, event.job_id, event.agent_id)
        return
    raw = ctx.get(_raw_name(event.job_id), StoredEnvelope)
    redacted = ctx.get(_redacted_name(event.job_id), StoredEnvelope)
    if raw is None:
        raise InvariantBroken(f"the state has lost the held output of job `{event.job_id}`; run `sluicegate verify`")
    for name in (_held_name, _raw_name, _redacted_name):
        ctx.delete(name(event.job_id))
    end_attempt(ctx, event.job_id, attempt)
    choice: str | None = None
    if event.outcome == "approved":
        choice = event.choice
    elif event.outcome == "denied":
        choice = DESTROY
    sealed = None if redacted is None else redacted.sealed
    verdict_reason = event.verdicts[-1].reason if event.verdicts else None
    rule = held.rule
    reason = _build_reason(event, held, verdict_reason)
    is_erased = event.is_erased
    try:
        decision, output, result_hash = ctx.control.read_sealed(release_output, ctx, event, choice, raw.sealed, sealed)
    except KeyErased:
        decision, output, result_hash, is_erased = "QUARANTINE", None, "", True
    if is_erased:
        rule, reason = PAYLOAD_ERASED, ERASED_REASON
    details = held.redacted_details if decision == "REDACT" else []
    ctx.journal(
        Result,
        job_id=event.job_id,
        agent_id=event.agent_id,
        submission_seq=attempt.submission_seq,
        grant_id=attempt.grant_id,
        attempt=attempt.attempt,
        topic=attempt.topic,
        succeeded=held.succeeded,
        interrupted=held.interrupted,
        output_safety_decision=decision,
        rule=rule,
        original_fields_redacted=len(details),
        redaction_details=details,
        policy_snapshot=event.policy_snapshot,  # the policy that reviewed it
        output=output,
        output_hash=held.output_hash,
        result_hash=held.output_hash if decision == "ALLOW" else result_hash,
        worker_id=held.worker_id,
        run_id=attempt.run_id,
        correlation_id=attempt.correlation_id,
        classes=held.classes,
        mark_contexts=held.mark_contexts if decision == "REDACT" else [],
        reason=reason,
        request_id=event.request_id,
        choice=choice,
        by=get_decider(event) or get_confirmer(event),
        parts=[] if output is None else held.parts,
    )


ReleaseResult = tuple[SafetyDecision, Sealed | None, str]
"""The decision, the released output, and the hash of a redacted output."""


def release_output(
    ctx: OutputsContext, event: Resolution, choice: str | None, raw: Sealed, redacted: Sealed | None
) -> ReleaseResult:
    """Return the decision, output and hash that follow from the reviewers' choice. Raises KeyErased."""
    keys = ctx.control.keys
    if choice == RELEASE:
        content, salt = keys.open(raw)
        return "ALLOW", keys.seal(content, salt, get_release_key_id(raw), event.request_id), ""
    # Use the redaction made when the output was held, even if the policy has changed: the reviewers saw that one.
    if choice == RELEASE_REDACTED and redacted is not None:
        return "REDACT", redacted, hash_payload(*keys.open(redacted))
    return "QUARANTINE", None, ""


def _build_reason(event: Resolution, held: HeldOutput, verdict_reason: str | None) -> str:
    if event.outcome in ("approved", "denied"):
        return verdict_reason or held.reason
    return f"{held.reason}; nobody answered in time" if event.outcome == "expired" else held.reason
