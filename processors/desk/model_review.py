"""Let a model review a request first, within the authority that it has earned. Pure.

The gate names the model in a request if the rules allow that. What happens then depends on the model's scores:

    trusted for every rule   only the model has the request, until it approves, passes it on, or runs out of time
    otherwise                people have the request at once, and the model's answer is only compared with theirs

A model signs as `model/NAME`, so the desk refuses it everything that needs a person.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from sluicegate.policies.probes.evidence import bound_miss_rate
from sluicegate.processors.desk import scores
from sluicegate.processors.desk.resolve import escalate_until_staffed, open_request, refuse, resolve, verify_signer
from sluicegate.processors.desk.second_review import draw_after_grant
from sluicegate.processors.desk.state import (
    DeskContext,
    RequestEntry,
    entry_name,
    is_high_risk,
    load_request,
    timer_name,
)
from sluicegate.schemas.events import (
    ApprovalRequest,
    ModelAnswered,
    ModelVerdict,
    RequestPassedOn,
    ScoresRecorded,
    SignOffRequested,
    VerdictRef,
)
from sluicegate.schemas.ids import BY_MODEL, derive_id
from sluicegate.schemas.model_sign_off import build_sign_off_request
from sluicegate.streams.contract.topics import DAY_MS

if TYPE_CHECKING:
    from sluicegate.policies.documents.probes import ModelEntry

SIGN_OFF_MS: Final = 7 * DAY_MS
FINGERPRINT_CHARS_MAX: Final = 64


def open_for_model(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Open a request that names a model: for the model alone, for the model and people, or for the agent's user."""
    model, goes_to_user = scores.get_model(ctx, request), request.user_can_confirm
    if model is not None and (_list_sign_offs(ctx, model, request) or (entry.probe and not entry.probe.is_for_people)):
        # People must keep at least half of the time, also under a rule with a short deadline.
        wait_ms = min(int(model.timeout_sec * 1000), max(0, entry.expires_at_ms - ctx.at_ms) // 2)
        entry.model_until_ms, goes_to_user = ctx.at_ms + wait_ms, False
    elif model is not None and goes_to_user:
        # Only a reviewer's verdict is evidence, so a sample stays with the reviewers.
        first, *_ = scores.load_model_scores(ctx, model, request)
        first.user_questions += 1
        goes_to_user = first.user_questions % round(1 / model.audit_rate) != 0
        scores.save_score(ctx, first)
    if goes_to_user:
        entry.model_until_ms = ctx.at_ms  # so that no reviewer is notified
    entry.asks_model = model is not None and not goes_to_user
    open_request(ctx, entry, request)
    if goes_to_user:
        _pass_on(ctx, entry, request)
    elif not entry.model_until_ms:
        escalate_until_staffed(ctx, entry, request)


def _list_sign_offs(ctx: DeskContext, model: ModelEntry, request: ApprovalRequest) -> list[str]:
    """Return the sign-off for each rule of a request, or nothing unless the model may approve the request now."""
    entries = scores.load_model_scores(ctx, model, request)
    is_allowed = request.kind == "intent" and not is_high_risk(request) and not request.thresholds
    is_current = request.policy_digest == ctx.control.policy.snapshot_digest  # another policy may rate it as high-risk
    is_trusted = all(entry.score.status == "trusted" for entry in entries)
    return [entry.score.sign_off_id or "" for entry in entries] if is_allowed and is_current and is_trusted else []


def on_model_verdict(ctx: DeskContext, verdict: ModelVerdict) -> None:
    """Record a model's one answer to a request, and act on it if only the model has the request."""
    entry, request = load_request(ctx, verdict.request_id)
    signer, code, message = verify_signer(
        ctx, verdict, verdict.desk, "model", "only a model can send this", "a verdict"
    )
    model = None if request is None else scores.get_model(ctx, request)
    if code is None and (entry is None or request is None):
        code, message = "already_resolved", "this request is not open"
    elif code is None and entry and request and signer:
        code, message = _check_verdict(verdict, entry, request, model is not None and model.id == signer.id)
    if code is not None or entry is None or request is None or model is None:
        key_id = None if signer is None else signer.key_id
        refuse(ctx, "model_verdict", verdict.verdict_id, code or "", message, None, key_id, authenticated=bool(signer))
        return
    # A service that has not read the new policy yet has asked another model, or used other instructions.
    has_fingerprint = 0 < len(verdict.fingerprint) <= FINGERPRINT_CHARS_MAX
    is_complete = not verdict.fingerprint if verdict.answer == "unseen" else has_fingerprint
    is_valid = verdict.terms_digest == model.digest and is_complete
    entry.model_answer = answer = verdict.answer if is_valid else "error"
    entry.model_version = model.digest, "" if answer == "error" else verdict.fingerprint
    if answer != "unseen":
        _count_answer(ctx, model, request, entry.model_version[1])
    is_alone = ctx.record.timestamp_ms < entry.model_until_ms and not entry.get_holders(ctx.at_ms)
    sign_offs = _list_sign_offs(ctx, model, request) if answer == "approve" and is_alone else []
    ctx.journal(
        ModelAnswered,
        request_id=request.request_id,
        verdict_id=verdict.verdict_id,
        model_id=model.id,
        answer=answer,
        fingerprint=entry.model_version[1],
        sign_off_ids=[] if entry.probe else sign_offs,
    )
    if sign_offs:
        _approve(ctx, verdict, entry, request, model)
    elif entry.model_until_ms:
        _pass_on(ctx, entry, request)
    else:
        ctx.put(entry_name(request.request_id), entry)


def _check_verdict(
    verdict: ModelVerdict, entry: RequestEntry, request: ApprovalRequest, is_named: bool
) -> tuple[str | None, str]:
    if not is_named or not entry.asks_model:
        return "not_asked", "the active policy does not let this model review this request"
    if entry.model_answer is not None:
        return "already_voted", "the model has already answered this request"
    if verdict.job_hash != request.job_hash:
        return "hash_mismatch", "the verdict names another job than the request"
    return None, ""


def _count_answer(ctx: DeskContext, model: ModelEntry, request: ApprovalRequest, fingerprint: str) -> None:
    """Count a failure, which has no fingerprint. A new fingerprint makes the model start again under every rule."""
    entries = scores.load_model_scores(ctx, model, request)
    for entry in entries:
        entry.score.skipped = 0 if fingerprint else entry.score.skipped + 1
        scores.save_score(ctx, entry)
    if fingerprint and any(entry.score.fingerprint != fingerprint for entry in entries):
        for entry in scores.list_scores(ctx, f"model/{model.id}/").values():
            if entry.score.fingerprint != fingerprint:
                scores.restart(entry)
                entry.score.fingerprint = fingerprint
                scores.save_score(ctx, entry)


def _approve(
    ctx: DeskContext, verdict: ModelVerdict, entry: RequestEntry, request: ApprovalRequest, model: ModelEntry
) -> None:
    evidence = VerdictRef(
        verdict_id=verdict.verdict_id,
        approver_id=BY_MODEL + model.id,
        verdict="approve",
        decision_ts_ms=ctx.at_ms,
        policy_snapshot=request.policy_snapshot,
        job_hash=request.job_hash,
    )
    resolve(ctx, request, entry, "approved", evidence.approver_id, [evidence], request.constraints)
    if entry.probe is not None:
        return
    is_audited = draw_after_grant(ctx, entry, request, model)
    for number, scored in enumerate(scores.load_model_scores(ctx, model, request)):
        scored.score.saved += not is_audited and not number  # one question, however many rules have asked it
        scored.probes.approvals_since += 1
        scored.comparisons.approvals_since += 1
        scores.update_model_status(model, scored)
        scores.save_score(ctx, scored)


def on_model_timeout(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Pass on a request that the model has not answered in time."""
    if (model := scores.get_model(ctx, request)) is not None:
        _count_answer(ctx, model, request, "")
    _pass_on(ctx, entry, request)


def _pass_on(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Give people a request that only the model had, or return it to the gate, which then asks the agent's user."""
    if request.user_can_confirm or (entry.probe and not entry.probe.is_for_people):
        resolve(ctx, request, entry, "withdrawn", f"{BY_MODEL}{request.model_id}", [], request.constraints)
        return
    entry.model_until_ms = 0
    ctx.put(entry_name(request.request_id), entry)
    ctx.journal(RequestPassedOn, request_id=request.request_id, job_id=request.job_id, model_id=request.model_id or "")
    ctx.set_timer(timer_name(request.request_id), entry.timer_at_ms)
    escalate_until_staffed(ctx, entry, request)


def update_sign_offs(ctx: DeskContext) -> None:
    """At the end of a step: ask for the sign-offs that models have earned, and withdraw those that they have lost."""
    recorded = [score for _, _, event, _ in ctx.outputs if isinstance(event, ScoresRecorded) for score in event.scores]
    for name, rule in dict.fromkeys((score.name, score.rule) for score in recorded if score.kind == "model"):
        scored = scores.load_score(ctx, "model", name, rule)
        score = scored.score
        if score.status == "shadow" and score.sign_off_id is not None:
            entry, request = load_request(ctx, score.sign_off_id)
            score.sign_off_id = None
            scores.save_score(ctx, scored)
            if entry is not None and request is not None:
                resolve(ctx, request, entry, "withdrawn", "desk", [], request.constraints)
        elif score.status == "earned" and score.sign_off_id is None and ctx.control.policy.is_score_current(score):
            _request_sign_off(ctx, scored, ctx.control.desk.models[name])


def _request_sign_off(ctx: DeskContext, scored: scores.ScoreEntry, model: ModelEntry) -> None:
    score, policy = scored.score, ctx.control.policy
    evidence = {
        "model": model.model,
        "rule": score.rule.rpartition("@")[0],
        "catch_rate_min": model.catch_rate_min,
        "probes": score.probes,
        "probes_caught": score.caught,
        "miss_rate_at_most": float(bound_miss_rate(score.caught, score.probes)),
        "approvals_compared": score.compared,
        "people_agreed": score.agreed,
    }
    event = ctx.journal(
        SignOffRequested,
        request_id=derive_id("sign-off", model.id, score.rule, ctx.state.seq),
        tenant=ctx.control.tenant,
        desk=ctx.key,
        queue=scored.queue,
        model_id=model.id,
        rule=score.rule,
        evidence=json.dumps(evidence),
        policy_snapshot=policy.snapshot_name,
        policy_digest=policy.snapshot_digest,
        expires_at_ms=ctx.at_ms + SIGN_OFF_MS,
        excluded=[*filter(None, scored.owners)] if len(scored.owners) == 1 else [],
    )
    score.sign_off_id = event.request_id
    scores.save_score(ctx, scored)
    request = build_sign_off_request(event)
    entry = RequestEntry(
        request=ctx.codec.encode(request),
        job_id="",
        agent_id=request.agent_id,
        queues=[request.queue],
        has_known_queue=request.queue in ctx.control.desk.queues,
        expires_at_ms=request.expires_at_ms,
        asked_on_day=ctx.at_ms // DAY_MS,
    )
    open_request(ctx, entry, request)
