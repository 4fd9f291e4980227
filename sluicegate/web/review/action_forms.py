"""Handle the forms on the page of one request. The actions themselves are in `actions.py`.

    POST /requests/ID/approve    a decision: it goes into the outbox, where it can be undone (`delivery.py`)
    POST /requests/ID/claim      any other action: it is sent to the desk at once

A valid form ends with a redirect. An invalid form is shown again with the error and with what the reviewer typed.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from starlette.responses import Response

from sluicegate.clients.desk.request import Request
from sluicegate.schemas.errors import BadInput
from sluicegate.web.review import delivery, request_page
from sluicegate.web.review.actions import (
    ACTIONS,
    DESK_TIMEOUT_SEC,
    parse_action_form,
    perform_action,
    validate_action,
)
from sluicegate.web.review.edits import EDIT_FIELD_PREFIX, Editor, collect_changes
from sluicegate.web.review.limits import LIMIT_FIELD_PREFIX
from sluicegate.web.review.queue_page import build_filter_query
from sluicegate.web.site import permit_form, ui_text
from sluicegate.web.site.language import _
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext


def handle_action(ctx: RequestContext) -> Response:
    """Perform the action of a button. A form with an error comes back as it was typed, with the error."""
    action_name = ctx.path_param("word")
    if action_name not in ACTIONS:
        raise HttpError(HTTPStatus.NOT_FOUND, _("unknown action `{word}`", word=action_name))
    request = request_page.get_request(ctx, ctx.path_param("request_id"))
    try:
        body = parse_action_form(ctx, request, action_name)
        if action_name in ui_text.DECISIONS:
            return _submit_decision(ctx, request, action_name, body)
        desk_answer = perform_action(ctx, action_name, body)[1]
    except BadInput as error:
        return _render_form_error(ctx, request, ui_text.to_sentence(str(error)))
    if ctx.is_partial:  # the script renews a claim
        return Response(status_code=HTTPStatus.NO_CONTENT)
    if desk_answer.status == "refused":
        return _render_form_error(ctx, request, ui_text.explain_refusal(desk_answer, ""))
    notice = Notice(f"{_(ACTIONS[action_name].success_message)}.")
    if desk_answer.still_needed:
        notice = Notice(_("Your correction needs a second person. Send the link to this page to a colleague."))
    if desk_answer.status == "unanswered":
        notice = Notice(_("Sluicegate has not answered yet. What you sent is saved and will be processed."), "bad")
    return ctx.redirect(f"/requests/{request.request_id}{build_filter_query(ctx)}", notice)


def _render_form_error(ctx: RequestContext, request: Request, message: str) -> Response:
    form_values = {**_collect_form_values(ctx, request), "word": ctx.path_param("word")}
    return request_page.render_request_page(
        ctx, request, status=HTTPStatus.BAD_REQUEST, notice=Notice(message, "bad"), form_values=form_values
    )


def _submit_decision(ctx: RequestContext, request: Request, action_name: str, body: Any) -> Response:
    """Validate a decision and put it into the outbox. The reviewer must first confirm a permit that they composed."""
    action, me = ACTIONS[action_name], ctx.me.id
    validate_action(ctx, request, action_name, body)
    if action.approves and ctx.app_state.desk.record(me).rests_until_ms and not request.held_by(me):
        return _render_form_error(ctx, request, _(ui_text.BREAK_NOTICE))
    permit = getattr(body, "permit", None)
    confirmation = None
    if permit is not None and not permit_form.is_conversation_permit(request, permit):
        confirmation = permit_form.build_confirmation(ctx.form, request_page.get_offer(request), permit)
    if confirmation is not None:
        values = _collect_form_values(ctx, request)
        return request_page.render_request_page(ctx, request, form_values=values, confirmation=confirmation)
    reviewer = ctx.app_state.reviewer_for(me)
    values = _collect_form_values(ctx, request)
    entry = delivery.enqueue_decision(
        ctx, [request], action_name, values, lambda: [action.perform(reviewer, request, body)]
    )
    if entry.state == "refused":
        return ctx.redirect(f"/requests/{request.request_id}{build_filter_query(ctx)}")
    # Record the reading time now, so that the undo delay does not count as reading. Only a browser without JavaScript
    # sends this field: the script reports the time itself.
    opened_ms = ctx.form_field("opened_ms")
    if entry.state == "waiting" and request_page.NUMBER.fullmatch(opened_ms):
        request_page.record_view_time(ctx, [request.request_id], max(0, ctx.now_ms - int(opened_ms)))
    # Redirect to the queue, not to the next request, where a second click would land on Approve.
    return ctx.redirect(f"/{build_filter_query(ctx)}")


def _collect_form_values(ctx: RequestContext, request: Request) -> dict[str, Any]:
    """Collect the submitted values, so that the form can be shown again."""
    form = ctx.form
    fields = {name: form[name][-1] for name in request_page.FIELDS if name in form}
    limits: dict[str, Any] = {name: [] for name in form.get("listed", ())}
    for name, values in form.items():
        if name.startswith(LIMIT_FIELD_PREFIX) and values[-1]:
            key = name.removeprefix(LIMIT_FIELD_PREFIX)
            limits[key] = values if key in limits else values[-1]
    edit_fields = request_page.list_edit_fields(ctx, request)
    # A field that the request does not offer is left out. Its error must not keep anybody from denying.
    offered = {key: values for key, values in form.items() if key.removeprefix(EDIT_FIELD_PREFIX) in edit_fields}
    edits = collect_changes(offered, edit_fields)
    return {**fields, "limits": limits, "edits": edits, "permit": permit_form.collect_values(form)}


def show_changes(ctx: RequestContext) -> Response:
    """Show a letter with the changes that the form has. Nothing is stored or sent. The script gets only the texts."""
    request = request_page.get_request(ctx, ctx.path_param("request_id"))
    form_values = _collect_form_values(ctx, request)
    if not ctx.is_partial:
        return request_page.render_request_page(ctx, request, form_values=form_values)
    letter = request_page.get_letter(ctx, request)
    if letter is None:
        raise HttpError(HTTPStatus.NOT_FOUND, request_page.explain_hidden(request) or _("this request has no letter"))
    request_page.record_look(ctx, request, whole=False, once=True)
    editor = Editor(request_page.list_edit_fields(ctx, request), form_values["edits"])
    return ctx.render("letter_texts.html", letter=letter, edited=editor.edited)


def show_unmasked(ctx: RequestContext) -> Response:
    """Show a held output without its masks, after the desk has recorded that the user is viewing it."""
    request = request_page.get_request(ctx, ctx.path_param("request_id"))
    raw = ctx.app_state.reviewer_for(ctx.me.id).view(request.request_id, DESK_TIMEOUT_SEC)
    return request_page.render_request_page(ctx, request, raw=raw)


def record_view_time(ctx: RequestContext) -> Response:
    """Record how long a request was on the screen, as reported by the browser."""
    shown_ms = ctx.form_field("shown_ms")
    if request_page.NUMBER.fullmatch(shown_ms):
        request_page.record_view_time(ctx, [ctx.path_param("request_id")], int(shown_ms))
    return Response(status_code=HTTPStatus.NO_CONTENT)
