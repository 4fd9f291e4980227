"""Approve or deny several requests at once, at `/several`. Each request gets its own verdict, which the desk checks.

A batch must not become a way to approve unread requests. The page therefore shows each request in full, and its form
carries a `ViewReceipt` that lists them. The form can approve only requests that are on the receipt, are alike, and are
not high-risk. A denial needs no receipt.

The JSON API calls `decide_batch`, which has neither a receipt nor an undo delay.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final, Literal

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import Request, VerdictAnswer
from sluicegate.clients.reviewer import BATCH_MAX
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput
from sluicegate.web.review import delivery, queue_page, request_page
from sluicegate.web.review.actions import DESK_TIMEOUT_SEC, require_browser_login
from sluicegate.web.review.limits import build_limit_fields
from sluicegate.web.review.payloads import split_into_fields
from sluicegate.web.site import ui_text
from sluicegate.web.site.language import _
from sluicegate.web.site.request_context import Notice, RequestContext

PAGE_SIZE: Final = 20
"""How many requests one page shows in full."""


class BatchBody(msgspec.Struct, forbid_unknown_fields=True):
    """One answer to several requests. To approve, they must be of one kind and none may be high-risk."""

    word: Literal["approve", "deny"]
    ids: list[str]
    reason: str


class ViewReceipt(msgspec.Struct):
    """Which requests a page showed in full, to whom and when. The form carries it encrypted, so it cannot be forged."""

    person: str
    ids: list[str]
    at_ms: int


def _validate_batch(ctx: RequestContext, batch: BatchBody) -> list[Request]:
    if not 0 < len(batch.ids) <= BATCH_MAX:
        raise BadInput(_("select 1 to {most} requests", most=BATCH_MAX))
    if not batch.reason.strip():
        raise BadInput(_("enter a reason; it is recorded with each request"))
    requests = [request_page.get_request(ctx, request_id) for request_id in batch.ids]
    if batch.word == "approve" and any(map(request_page.explain_hidden, requests)):
        raise BadInput(
            _("you cannot see one of these requests in full, so it cannot be approved; deselect it or deny it")
        )
    for request in requests if batch.word == "approve" else ():
        require_browser_login(ctx, request)
    return requests


def decide_batch(ctx: RequestContext, batch: BatchBody) -> list[VerdictAnswer]:
    """Send the verdicts now. Raises BadInput, before anything is sent, if the requests cannot be answered together."""
    reviewer = ctx.app_state.reviewer_for(ctx.me.id)
    _validate_batch(ctx, batch)
    send_verdicts = reviewer.approve_many if batch.word == "approve" else reviewer.deny_many
    return send_verdicts(batch.ids, batch.reason, DESK_TIMEOUT_SEC)


def show_batch(ctx: RequestContext) -> Response:
    """Show the requests named by `id`. With `like=ID`, show those that can be approved together with request ID."""
    request_ids = ctx.request.query_params.getlist("id")
    if ctx.query_param("like"):
        first = request_page.get_request(ctx, ctx.query_param("like"))
        queue = queue_page.group_undecided(ctx)
        request_ids = [
            request.request_id
            for request in (first, *queue.mine, *queue.open)
            if request_page.can_approve_together(first, request)
        ]
    last_decision = next(
        (entry for entry in ctx.app_state.outbox.list_entries(ctx.me.id) if list(entry.request_ids) == request_ids),
        None,
    )
    return _render_batch(ctx, request_ids, last_decision.given.get("reason", "") if last_decision else "")


def _render_batch(ctx: RequestContext, request_ids: list[str], reason: str, fault: str = "") -> Response:
    request_ids = list(dict.fromkeys(request_ids))
    requests: list[Request] = []
    chars_left = request_page.TEXT_CHARS_MAX
    for request_id in request_ids[:PAGE_SIZE]:
        request = request_page.get_request(ctx, request_id)
        chars_left -= 0 if request_page.explain_hidden(request) else request_page.count_chars(request)
        if chars_left < 0:
            break
        requests.append(request)
    approvable_ids = [
        candidate.request_id
        for candidate in requests
        if candidate.outcome is None and not request_page.explain_hidden(candidate)
    ]
    receipt = _read_receipt(ctx)
    for request in requests:
        request_page.record_look(
            ctx, request, whole=not request_page.explain_hidden(request), once=request.request_id in receipt.ids
        )
    return ctx.render(
        "batch.html",
        status=HTTPStatus.BAD_REQUEST if fault else HTTPStatus.OK,
        notice=Notice(fault, "bad") if fault else ctx.notice,
        items=list(map(queue_page.build_queue_view(ctx).build_item, requests)),
        left_out=len(request_ids) - len(requests),
        ticked=set(ctx.form.get("id", ())) & set(receipt.ids),
        seen=ctx.app_state.sessions.seal(
            "seen", msgspec.json.encode(ViewReceipt(ctx.me.id, approvable_ids, receipt.at_ms))
        ),
        reason=reason,
        approvals_left=_count_approvals_left(ctx),
        why_hidden=request_page.explain_hidden,
        list_limits=lambda request: build_limit_fields(request.constraints, ctx.policy.compiled.constraint_types)[0],
        split_into_fields=split_into_fields,
        get_letter=lambda request: request_page.get_letter(ctx, request),
        editor=None,
        filter_query=queue_page.build_filter_query(ctx),
    )


def _read_receipt(ctx: RequestContext) -> ViewReceipt:
    """Return the form's receipt, or an empty one if the form has no valid receipt for this user."""
    content = ctx.app_state.sessions.unseal("seen", ctx.form_field("seen"))
    receipt = None if content is None else from_json(content, ViewReceipt)
    return receipt if receipt is not None and receipt.person == ctx.me.id else ViewReceipt(ctx.me.id, [], ctx.now_ms)


def _count_approvals_left(ctx: RequestContext) -> int | None:
    """Return how many approvals are left before a mandatory break; None if there is no such limit."""
    record, limit = ctx.app_state.desk.record(ctx.me.id), ctx.policy.desk.rests_after_approvals
    if record.rests_until_ms:
        return 0
    return None if limit is None else max(1, limit - record.approvals_in_a_row)


def handle_batch_form(ctx: RequestContext) -> Response:
    """Handle the batch form of the queue or the batch view. After an error, show it again with what was typed."""
    request_ids = list(dict.fromkeys(ctx.form.get("id", [])))
    reason = ctx.form_field("reason")
    receipt = _read_receipt(ctx)
    action = ctx.form_field("word")
    if action not in ("approve", "deny"):
        if reason or not 0 < len(request_ids) <= BATCH_MAX:
            return _render_batch(ctx, request_ids, reason)
        return ctx.redirect(ui_text.build_requests_url(request_ids))
    try:
        _enqueue_batch(ctx, BatchBody("approve" if action == "approve" else "deny", request_ids, reason), receipt)
    except BadInput as error:
        return _render_batch(ctx, [*receipt.ids, *request_ids], reason, ui_text.to_sentence(str(error)))
    if receipt.ids:  # they were shown on one page, so its viewing time is split between them
        request_page.record_view_time(ctx, receipt.ids, max(0, ctx.now_ms - receipt.at_ms) // len(receipt.ids))
    return ctx.redirect(f"/{queue_page.build_filter_query(ctx)}")


def _enqueue_batch(ctx: RequestContext, batch: BatchBody, receipt: ViewReceipt) -> None:
    requests = _validate_batch(ctx, batch)
    reviewer = ctx.app_state.reviewer_for(ctx.me.id)
    approvals_left = _count_approvals_left(ctx)
    if batch.word == "approve":
        if not set(batch.ids) <= set(receipt.ids):
            raise BadInput(_("read each request below, and tick it, before you approve it"))
        if not all(request_page.can_approve_together(requests[0], request) for request in requests):
            raise BadInput(
                _("requests can be approved together only if they have the same topic and rules, and none is high-risk")
            )
        if approvals_left is not None and len(requests) > approvals_left:
            raise BadInput(
                _("approvals left before your break: {count}; select no more than that", count=approvals_left)
            )

    def send() -> list[VerdictAnswer]:
        if batch.word == "deny":
            return reviewer.deny_many(batch.ids, batch.reason, DESK_TIMEOUT_SEC)
        return reviewer.approve_many(batch.ids, batch.reason, DESK_TIMEOUT_SEC, summary_only=False)

    delivery.enqueue_decision(ctx, requests, batch.word, {"reason": batch.reason}, send)
