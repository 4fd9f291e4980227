"""The page of one approval request: what the agent wants, why a person must decide, and the possible answers.

The page also shows how similar requests were decided, and compares the payload with the last approved one.

Two rules apply to every response that shows a request, so other modules use these functions too:

- Nobody can approve what they cannot see. `explain_hidden` says why a request cannot be shown in full, for example
  because it is too long or cannot be decrypted. Such a request can still be denied.
- The log records who has viewed a request's texts. `record_look` does that before the response is sent.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import Request, withhold
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.process.threads import start_thread
from sluicegate.web.review.edits import EditField, Editor, build_edit_fields
from sluicegate.web.review.letters import Letter, find_letter
from sluicegate.web.review.limits import build_limit_fields
from sluicegate.web.review.payloads import split_into_fields, split_into_records
from sluicegate.web.review.queue_page import build_filter_query, build_queue_view
from sluicegate.web.review.queue_view import QueueView
from sluicegate.web.site import ui_text
from sluicegate.web.site.language import _
from sluicegate.web.site.outbox import PENDING_STATES
from sluicegate.web.site.permit_form import PermitOffer, collect_values, describe_conversation_permit
from sluicegate.web.site.project import list_tool_choices, load_project_status
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext, log
from sluicegate.web.site.traces import load_request_trace

SIMILAR_MAX: Final = 5
HISTORY_MAX: Final = 500
"""How many closed requests of a topic are searched for similar ones."""
TEXT_CHARS_MAX: Final = 300_000
"""A longer text is not shown in full, so a request with one cannot be approved in the web UI."""
NUMBER: Final = re.compile(r"[0-9]{1,15}")
FIELDS: Final = ("reason", "note", "finding", "error_class", "severity")
"""The fields of the form, besides limits and edits."""


class SimilarRequests(msgspec.Struct, frozen=True, kw_only=True):
    """How similar requests were decided."""

    similar: list[Request]
    endings: Counter[str]
    """How many ended in each way (`ui_text.get_ending`)."""
    last_approved: Request | None
    """The last one that was approved without edits, to compare the payload with."""


def get_user_keys(ctx: RequestContext) -> Any:
    """Return the keys that decrypt texts for this user; None for users without a signing key."""
    entry = ctx.policy.desk.get_person(ctx.me.id)
    try:
        return ctx.app_state.reviewer_for(ctx.me.id).keys if entry is not None and entry.public_key else None
    except BadInput:
        return None


def get_request(ctx: RequestContext, request_id: str) -> Request:
    """Return the request with its texts, as this user may see it. Raises HttpError if there is none."""
    request = ctx.app_state.desk.find(request_id, get_user_keys(ctx), reader=ctx.me.id)
    if request is not None and request.was_probe and ctx.sees_all_results:
        with_result = ctx.app_state.desk.find(request_id, None if request.is_withheld else get_user_keys(ctx))
        request = withhold(with_result) if with_result is not None and request.is_withheld else with_result
    if request is None:
        raise HttpError(
            HTTPStatus.NOT_FOUND,
            _("there is no request `{id}`, or it is old; search for its job", id=request_id),
        )
    return request


def count_chars(request: Request) -> int:
    """Count the characters of the request's payload, context, output and looked-up texts."""
    texts = (request.payload, request.context, request.output)
    return sum(len(text or "") for text in texts) + request.lookup_texts.count_chars()


def is_too_long(request: Request) -> bool:
    """Check whether the request is too long to be shown."""
    return count_chars(request) > TEXT_CHARS_MAX


def explain_hidden(request: Request) -> str:
    """Return why a request cannot be shown in full, and so not approved here; empty if it can."""
    if request.is_withheld:
        return _("You cannot read this request's content, because you may not decide it.")
    if is_too_long(request):
        return _("This request is too long for a page. Read and decide it with `sluicegate approvals show`.")
    if request.whole:
        return ""
    if not request.payload:
        return _("The content is encrypted, and you have no key for it.")
    return _("Some of the content cannot be decrypted: the key service is unavailable, or the key was erased.")


def get_letter(ctx: RequestContext, request: Request) -> Letter | None:
    """Return a request's payload as a letter; None if it is none, or is too long to be shown."""
    return None if is_too_long(request) else find_letter(ctx.policy.compiled, request)


def list_edit_fields(ctx: RequestContext, request: Request) -> dict[str, EditField]:
    """Return the fields with which a request's payload can be edited, by name."""
    return {} if is_too_long(request) else build_edit_fields(request, get_letter(ctx, request))


def find_similar_requests(ctx: RequestContext, request: Request) -> SimilarRequests:
    """Find earlier requests for the same topic under the same rules."""
    # Its source would give a probe away, and so would a list that differs from those on other pages.
    hidden_ids = {request.request_id, request.source_id, *ctx.app_state.desk.probe_sources().values()}

    def is_similar(other: Request) -> bool:
        same_kind = other.kind == request.kind and set(other.rules) == set(request.rules)
        return same_kind and other.request_id not in hidden_ids and not other.blind and not other.is_withheld

    similar = list(
        filter(is_similar, ctx.app_state.desk.closed(topic=request.topic, reader=ctx.me.id, count_max=HISTORY_MAX))
    )
    # A request keeps its original payload. If a reviewer edited it, the original is not what was approved.
    unedited = (other for other in similar if not any(vote.edited for vote in other.votes))
    last_approved = next((other for other in unedited if other.outcome == "approved"), None)
    before = None
    is_compared = not request.is_withheld and request.kind in ("intent", "second_review")
    # The last approved letter went to somebody else, so its differences would only be in the way.
    if last_approved is not None and is_compared and get_letter(ctx, request) is None:
        before = ctx.app_state.desk.find(last_approved.request_id, get_user_keys(ctx), reader=ctx.me.id)
    return SimilarRequests(
        similar=similar[:SIMILAR_MAX],
        endings=Counter(map(ui_text.get_ending, similar)),
        last_approved=before if before is not None and not explain_hidden(before) else None,
    )


_EMPTY_FORM: Final = {**dict.fromkeys(FIELDS, ""), "word": "", "limits": {}, "edits": {}, "permit": collect_values({})}


def get_offer(request: Request) -> PermitOffer:
    """Return the permit that a reviewer can give together with an approval of this request."""
    return PermitOffer(request.agent_id, request.topic, request.offered_scopes, request.permit)


def show_request(ctx: RequestContext) -> Response:
    """Show one request, and record that it was opened."""
    return render_request_page(ctx, get_request(ctx, ctx.path_param("request_id")))


def serve_image(ctx: RequestContext) -> Response:
    """Serve an image from a request, to those who can read that request."""
    request = get_request(ctx, ctx.path_param("request_id"))
    texts = () if is_too_long(request) else (request.payload, request.context, request.output)
    for text in texts:
        for field in split_into_fields(text or ""):
            if field.image is not None and field.image.digest == ctx.path_param("digest"):
                record_look(ctx, request, whole=False, once=True)
                return Response(field.image.content, media_type=field.image.media_type)
    raise HttpError(HTTPStatus.NOT_FOUND, _("this request has no such image; open the request again"))


def record_look(ctx: RequestContext, request: Request, *, whole: bool, once: bool = False) -> None:
    """Record that a response reveals a request's texts to the user (`Reviewer.record_access`). Raises Unavailable."""
    if request.payload and ctx.request.method != "HEAD":
        if not once and "kafka" in ctx.app_state.get_down_services():  # writing would wait for half a minute
            raise Unavailable("Kafka does not answer, so your opening this request cannot be recorded; try again")
        ctx.app_state.reviewer_for(ctx.me.id).record_access(request.request_id, whole=whole, once=once)


def record_view_time(ctx: RequestContext, request_ids: Sequence[str], shown_ms: int) -> None:
    """Record how long somebody had each of these requests open, in the background."""

    def record() -> None:
        try:
            for request_id in request_ids:
                ctx.app_state.reviewer_for(ctx.me.id).record_access(request_id, shown_ms)
        except SluicegateError as error:
            log.warning("could not record that `%s` was viewed: %s", ", ".join(request_ids), error)

    start_thread("look", record)


def can_approve_together(first: Request, second: Request) -> bool:
    """Check whether two requests can be approved together."""
    is_same_kind = first.topic == second.topic and first.rules == second.rules and first.kind == second.kind
    return is_same_kind and all(request.tier != "high" and not request.choices for request in (first, second))


def _build_editor(
    ctx: RequestContext, queue_view: QueueView, request: Request, typed: Mapping[str, str | None]
) -> Editor | None:
    """Return the editor of a payload; None unless the page has a form whose edits the desk would accept."""
    is_blocked = queue_view.build_item(request).blocked_reason and not request.held_by(ctx.me.id)
    if ctx.is_partial or request.outcome is not None or is_blocked or not queue_view.can_edit(request):
        return None
    return Editor(list_edit_fields(ctx, request), typed)


def render_request_page(
    ctx: RequestContext,
    request: Request,
    *,
    status: int = 200,
    notice: Notice | None = None,
    form_values: Mapping[str, Any] = {},
    raw: str = "",
    confirmation: Mapping[str, str] | None = None,
) -> Response:
    """Render a request. ``form_values`` are the values of a form that had an error, ``raw`` is an unmasked output.

    ``confirmation`` is the sentence of a permit that the person has chosen and not yet confirmed.
    """
    queue_view = build_queue_view(ctx)
    similar = find_similar_requests(ctx, request)
    last_decision = next(
        (entry for entry in ctx.app_state.outbox.list_entries(ctx.me.id) if request.request_id in entry.request_ids),
        None,
    )
    if not form_values and last_decision is not None and last_decision.state not in ("done", *PENDING_STATES):
        form_values = last_decision.given
    others: list[Request] = []
    if can_approve_together(request, request) and not ctx.is_partial:  # whether it can be in a batch at all
        others = ctx.app_state.desk.requests(reader=ctx.me.id)
    limits, extra = build_limit_fields(
        request.constraints, ctx.policy.compiled.constraint_types, form_values.get("limits")
    )
    too_large = is_too_long(request)
    if not ctx.is_partial:
        # Recording a new view restarts the reading time; a form shown again after an error must not do that.
        is_decided = request.request_id in ctx.app_state.outbox.find_pending_request_ids(ctx.me.id)
        record_look(ctx, request, whole=not explain_hidden(request), once=is_decided or ctx.request.method == "POST")
        if similar.last_approved is not None and not too_large:
            record_look(ctx, similar.last_approved, whole=False, once=True)
    elif any(inquiry.answer for inquiry in request.inquiries):
        record_look(ctx, request, whole=False, once=True)
    return ctx.render(
        "request.html",
        status=status,
        request=request,
        item=queue_view.build_item(request),
        editor=_build_editor(ctx, queue_view, request, form_values.get("edits", {})),
        get_letter=partial(get_letter, ctx),
        similar_requests=similar,
        split_into_fields=split_into_fields,
        split_into_records=split_into_records,
        is_partial=ctx.is_partial,
        state=last_decision.state if last_decision else "",
        has_alike=any(can_approve_together(request, one) for one in others if one.request_id != request.request_id),
        filters=lambda **extra: build_filter_query(ctx, **extra),
        hidden_reason=explain_hidden(request),
        too_large=too_large,
        limits=limits,
        more_limits=extra,
        is_own_work=request.confirmer == ctx.me.id,
        tool_choices=[] if ctx.is_partial else list_tool_choices(ctx, load_project_status(ctx), request),
        answers=ui_text.list_answer_buttons(request, ctx.me.id),
        colleagues={person: name for person, name in ctx.policy.names.items() if person != ctx.me.id},
        form_values={**_EMPTY_FORM, **form_values},
        offer=get_offer(request),
        conversation_sentence=""
        if too_large or request.confirmer == ctx.me.id
        else describe_conversation_permit(request, _),
        confirmation=confirmation,
        trace=None if ctx.is_partial else load_request_trace(ctx, request, shows_words=not too_large),
        notice=notice or ctx.notice,
        raw=raw,
    )
