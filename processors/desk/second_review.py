"""Second reviews: for a sample of approvals, another person decides again without knowing about the first. Pure.

This shows whether reviewers approve too easily. If an approval is drawn, what happens depends on the request's tier:

    high risk   the request stays open, and the job waits until one more person has decided
    otherwise   the job is approved, and a new request of the kind `second_review` is opened

The sample is drawn with the epoch's secret key, as for audits. Nobody can predict it, and everybody can check it once
the key is published. Without a valid key, all approvals are reviewed.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Final

import msgspec

from sluicegate.policies.trust.sampling import format_probability
from sluicegate.processors.desk.eligibility import get_voters
from sluicegate.processors.desk.resolve import escalate_until_staffed, open_request
from sluicegate.processors.desk.state import DeskContext, RequestEntry, entry_name, is_high_risk
from sluicegate.schemas.events import ApprovalRequest, SecondReviewDrawn
from sluicegate.schemas.ids import derive_id

DRAW_KIND: Final = "second_review"
"""Part of the draw's input, so that the result of this draw reveals nothing about an audit's draw."""


def draw_before_grant(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Draw a second review for a high-risk request with enough approvals. True if it must wait for one more person."""
    if entry.in_second_review or not is_high_risk(request) or not _is_subject_to_sampling(ctx, request):
        return False
    epoch, probability, is_drawn = _draw(ctx, request)
    _journal_draw(ctx, request, epoch, probability, is_drawn=is_drawn, before_grant=True)
    if not is_drawn:
        return False
    entry.in_second_review = True
    ctx.put(entry_name(request.request_id), entry)
    escalate_until_staffed(ctx, entry, request)
    return True


def draw_after_grant(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> None:
    """Draw a second review for an approved request that is not high-risk, and open it if it is selected."""
    if is_high_risk(request) or not _is_subject_to_sampling(ctx, request):
        return
    epoch, probability, is_drawn = _draw(ctx, request)
    if not is_drawn:
        _journal_draw(ctx, request, epoch, probability, is_drawn=False, before_grant=False)
        return
    period_ms = max(1_000, request.expires_at_ms - request.created_at_ms)
    second = msgspec.structs.replace(
        request,
        request_id=derive_id("second", request.request_id),
        kind="second_review",
        queue=entry.queue,
        excluded=sorted({*request.excluded, *get_voters(entry)}),
        thresholds=[],
        on_timeout=None,
        editable=[],
        permit=None,
        offered_scopes=[],
        conversation_offer=None,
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
    open_request(ctx, second_entry, second)


def _is_subject_to_sampling(ctx: DeskContext, request: ApprovalRequest) -> bool:
    return request.kind == "intent" and ctx.control.desk.second_review_rate > 0


def _draw(ctx: DeskContext, request: ApprovalRequest) -> tuple[int, Decimal, bool]:
    rate = ctx.control.desk.second_review_rate
    return ctx.control.draw(DRAW_KIND, request.request_id, rate)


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
