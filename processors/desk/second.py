"""Second reviews: for a sample of approvals, another person decides again without knowing about the first one. Pure.

For high-risk requests the second person decides before the job runs, in the same request. For others a new request is
opened afterwards. The sample is drawn with the epoch's key, as for audits: nobody can predict it, and everybody can
check it later. Without a valid key all approvals are reviewed.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Final

import msgspec

from sluicegate.policies.trust.sampling import probability_text
from sluicegate.processors.desk.resolve import find_somebody, put_on_desk
from sluicegate.processors.desk.rights import heard
from sluicegate.processors.desk.state import DeskTurn, Open, depends_much, entry_name
from sluicegate.schemas.events import ApprovalRequest, SecondReviewDrawn
from sluicegate.schemas.ids import derived_id

SAMPLE: Final = "second_review"
"""Part of the draw's input, so that this draw tells nothing about other draws."""


def looks_first(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> bool:
    """Draw a high-risk request that has enough approvals. True if it must wait for one more person."""
    if entry.second_look or not depends_much(request) or not _sampled(turn, request):
        return False
    epoch, probability, taken = _draw(turn, request)
    _say(turn, request, epoch, probability, taken=taken, before_grant=True)
    if not taken:
        return False
    entry.second_look = True
    turn.put(entry_name(request.request_id), entry)
    find_somebody(turn, entry, request)
    return True


def looks_afterwards(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> None:
    """Draw an approved request that is not high-risk, and open a second review if it is drawn."""
    if depends_much(request) or not _sampled(turn, request):
        return
    epoch, probability, taken = _draw(turn, request)
    if not taken:
        _say(turn, request, epoch, probability, taken=False, before_grant=False)
        return
    period_ms = max(1_000, request.expires_at_ms - request.created_at_ms)
    second = msgspec.structs.replace(
        request,
        request_id=derived_id("second", request.request_id),
        kind="second_review",
        queue=entry.queue,
        excluded=sorted({*request.excluded, *heard(entry)}),
        thresholds=[],
        on_timeout=None,
        editable=[],
        permit=None,
        extension_sec=0,
        created_at_ms=turn.at_ms,
        expires_at_ms=turn.at_ms + period_ms,
    )
    _say(turn, request, epoch, probability, taken=True, before_grant=False, second=second)
    look = Open(
        request=turn.codec.encode(second),
        job_id=request.job_id,
        agent_id=request.agent_id,
        queues=entry.queues,
        described=entry.described,
        expires_at_ms=second.expires_at_ms,
        asked_on_day=entry.asked_on_day,
        of_request_id=request.request_id,
    )
    put_on_desk(turn, look, second)


def _sampled(turn: DeskTurn, request: ApprovalRequest) -> bool:
    return request.kind == "intent" and turn.control.desk.second_review_rate > 0


def _draw(turn: DeskTurn, request: ApprovalRequest) -> tuple[int, Decimal, bool]:
    rate = turn.control.desk.second_review_rate
    return turn.control.draw(SAMPLE, request.request_id, rate)


def _say(
    turn: DeskTurn,
    request: ApprovalRequest,
    epoch: int,
    probability: Decimal,
    *,
    taken: bool,
    before_grant: bool,
    second: ApprovalRequest | None = None,
) -> None:
    turn.journal(
        SecondReviewDrawn,
        request_id=request.request_id,
        job_id=request.job_id,
        agent_id=request.agent_id,
        probability=probability_text(probability),
        drawn=taken,
        epoch=epoch,
        before_grant=before_grant,
        second_request_id=None if second is None else second.request_id,
        queue=None if second is None else second.queue,
        tier=request.tier,
        expires_at_ms=None if second is None else second.expires_at_ms,
    )
