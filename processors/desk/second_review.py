"""Second reviews: for a sample of approvals, another person decides again without knowing about the first. Pure.

This shows whether reviewers approve too easily. If an approval is drawn, what happens depends on the request's tier:

    high risk   the request stays open, and the job waits until one more person of each group has decided
    otherwise   the job is approved, and a new request of the kind `second_review` is opened

The sample is drawn with the epoch's secret key, as for audits. Nobody can predict it, and everybody can check it once
the key is published. Without a valid key, all approvals are reviewed.

Every approval of a person who misses too many probes is reviewed. A model's approvals are sampled at its own rate.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Final

import msgspec

from sluicegate.policies.documents.probes import ModelEntry
from sluicegate.policies.trust.sampling import format_probability
from sluicegate.processors.desk import scores
from sluicegate.processors.desk.eligibility import build_thresholds, get_voters
from sluicegate.processors.desk.resolve import escalate_until_staffed, open_request
from sluicegate.processors.desk.staffing import has_available_reviewer, ignore_claims, iter_available
from sluicegate.processors.desk.state import DeskContext, RequestEntry, entry_name, is_high_risk
from sluicegate.schemas.events import Alarmed, ApprovalRequest, SecondReviewDrawn
from sluicegate.schemas.ids import derive_id

DRAW_KIND: Final = "second_review"
"""Part of the draw's input, so that the result of this draw reveals nothing about an audit's draw."""


def draw_before_grant(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Draw a second review for a high-risk request with enough approvals. True if it must wait for one more person."""
    if entry.in_second_review or not is_high_risk(request) or not (rate := get_rate(ctx, entry, request)):
        return False
    epoch, probability, is_drawn = ctx.control.draw(DRAW_KIND, request.request_id, rate)
    _journal_draw(ctx, request, epoch, probability, is_drawn=is_drawn, before_grant=True)
    if not is_drawn:
        return False
    entry.in_second_review, entry.first_votes = True, len(entry.votes)
    ctx.put(entry_name(request.request_id), entry)
    escalate_until_staffed(ctx, entry, request)
    return True


def needs_another_group(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Return whether a second review lacks a group that has somebody left. A clerk must not replace the treasury."""
    split = build_thresholds(ctx, entry, request).split_by_requirement
    reviewers = split({vote.member for vote in entry.votes[entry.first_votes :]})
    available = split({*iter_available(ctx, entry, ignore_claims(request))})
    return any(left and not done for done, left in zip(reviewers, available, strict=True))


def draw_after_grant(
    ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, model: ModelEntry | None = None
) -> bool:
    """Draw a second review for an approved request that is not high-risk. Return whether one was opened.

    ``model`` is the model that has approved the request, if no person did.
    """
    if is_high_risk(request):
        return False
    rate = get_rate(ctx, entry, request) if model is None else Decimal(repr(model.audit_rate))
    if not rate:
        return False
    epoch, probability, is_drawn = ctx.control.draw(DRAW_KIND, request.request_id, rate)
    if not is_drawn:
        _journal_draw(ctx, request, epoch, probability, is_drawn=False, before_grant=False)
        return False
    period_ms = max(1_000, request.expires_at_ms - request.created_at_ms)
    second = msgspec.structs.replace(
        request,
        request_id=derive_id("second", request.request_id),
        kind="second_review",
        queue=entry.queue,
        excluded=sorted({*request.excluded, *get_voters(entry)}),
        confirmer=None,
        thresholds=[],
        on_timeout=None,
        editable=[],
        permit=None,
        offered_scopes=[],
        conversation_permit=None,
        extension_sec=0,
        created_at_ms=ctx.at_ms,
        expires_at_ms=ctx.at_ms + period_ms,
    )
    _journal_draw(ctx, request, epoch, probability, is_drawn=True, before_grant=False, second=second)
    second_entry = RequestEntry(
        request=ctx.codec.encode(second),
        job_id=request.job_id,
        agent_id=request.agent_id,
        queues=entry.queues,
        has_known_queue=entry.has_known_queue,
        expires_at_ms=second.expires_at_ms,
        asked_on_day=entry.asked_on_day,
        of_request_id=request.request_id,
    )
    if model is not None:
        second_entry.model_answer, second_entry.model_version = entry.model_answer, entry.model_version
    open_request(ctx, second_entry, second)
    return True


def get_rate(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, *next_approvers: str) -> Decimal:
    """Return the probability of a second review. It is 1 after a flagged person, if somebody else can give one."""
    if not _lets_jobs_run(request):
        return Decimal(0)
    is_flagged = any(scores.is_flagged(ctx, person) for person in (*_list_approvers(entry), *next_approvers))
    if is_flagged and _has_second_reviewer(ctx, entry, request, *next_approvers):
        return Decimal(1)
    return ctx.control.desk.second_review_rate


def _lets_jobs_run(request: ApprovalRequest) -> bool:
    return request.kind == "intent" or (request.kind == "step" and bool(request.unlocks) and not request.choices)


def _list_approvers(entry: RequestEntry) -> list[str]:
    return [vote.ref.approver_id for vote in entry.votes if vote.ref.verdict == "approve"]


def _has_second_reviewer(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, *others: str) -> bool:
    thresholds = request.thresholds if is_high_risk(request) else []
    request = ignore_claims(request)  # an agent must not be able to name the only second reviewer away
    second = msgspec.structs.replace(request, excluded=[*request.excluded, *others], thresholds=thresholds)
    return has_available_reviewer(ctx, entry, second)


def warn_if_unchecked(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Raise one alarm per flag if only flagged people have approved a job, and nobody else can review it."""
    approvers = _list_approvers(entry)
    if not _lets_jobs_run(request) or not all(scores.is_flagged(ctx, person) for person in approvers):
        return
    score = scores.load_score(ctx, "person", approvers[-1])
    if not score.has_warned and not _has_second_reviewer(ctx, entry, request):
        score.has_warned = True
        scores.save_score(ctx, score)
        message = f"too many probes are missed in queue `{entry.queue}`, and it has no second reviewer; add one"
        ctx.journal(Alarmed, code="probes_missed", message=message, queue=entry.queue)


def _journal_draw(
    ctx: DeskContext,
    request: ApprovalRequest,
    epoch: int,
    probability: Decimal,
    *,
    is_drawn: bool,
    before_grant: bool,
    second: ApprovalRequest | None = None,
) -> None:
    ctx.journal(
        SecondReviewDrawn,
        request_id=request.request_id,
        job_id=request.job_id,
        agent_id=request.agent_id,
        probability=format_probability(probability),
        drawn=is_drawn,
        epoch=epoch,
        before_grant=before_grant,
        second_request_id=None if second is None else second.request_id,
        queue=None if second is None else second.queue,
        tier=request.tier,
        expires_at_ms=None if second is None else second.expires_at_ms,
    )
