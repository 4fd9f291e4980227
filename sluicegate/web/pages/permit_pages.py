"""The pages on which people see, give and revoke permits.

A *permit* is a remembered approval: later calls of the same kind run without waiting for a reviewer. `/permits` lists
the permits, and the page of one permit shows each of its uses.

When an agent's user confirms a call, the result can be a permit for that conversation, which is never shown as a
reviewer's approval. The result can also be an *offer*, which has no effect until a reviewer turns it into a permit
here.
"""

from __future__ import annotations

import time
from http import HTTPStatus
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.admin.permits import LISTED_MS, PermitStatus, list_permits
from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import PermitGiven, PermitOffered
from sluicegate.web.index.permits import load_permit_events
from sluicegate.web.review.actions import DESK_TIMEOUT_SEC, ReasonBody
from sluicegate.web.site import permit_form, ui_text
from sluicegate.web.site.jobs import find_blind_jobs
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.permit_form import PermitOffer
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext

ENDED_SHOWN_MAX: Final = 50
USES_SHOWN_MAX: Final = 500
GATE_SEC_MAX: Final = 5.0
"""How long a form waits for the gate's event, so that the next page shows it."""
POLL_SEC: Final = 0.1
STATES: Final = {
    "active": N_("Active"),
    "offered": N_("Confirmed by the user"),
    "expired": N_("Expired"),
    "used_up": N_("Used up"),
    "revoked": N_("Revoked"),
    "denied": N_("Ended by a denial"),
    "found_wrong": N_("Ended by an audit"),
    "incident": N_("Ended by an incident"),
    "permits_max": N_("Ended to make room for a newer one"),
    "agent_changed": N_("Ended by a new version of the agent"),
    "rule_changed": N_("Ended by a changed rule"),
    "reviewer_removed": N_("Ended because its reviewer was removed"),
}


def _load_permits(ctx: RequestContext, permit_id: str = "") -> list[PermitStatus]:
    """Return the permits that this user may see.

    A permit is left out if its job waits for the user's second review, because the permit would reveal the first
    verdict.
    """
    state = ctx.app_state
    hidden = find_blind_jobs(ctx)  # an open audit sample must not keep anybody from revoking a permit
    events = load_permit_events(state.index, ctx.now_ms - LISTED_MS, permit_id)
    access = state.build_access(ctx.me.id)

    def may_read(terms: PermitGiven | PermitOffered) -> bool:
        return access.may_read_permit(terms) or bool(state.desk.select_readable(ctx.me.id, [terms.permit_id]))

    statuses = list_permits(
        events, ctx.policy.compiled, state.control.get_latest(), state.titles.reader, ctx.now_ms, may_read
    )
    return [status for status in statuses if (status.agent_id, status.job_id) not in hidden]


def _get_permit(ctx: RequestContext) -> PermitStatus:
    permit_id = ctx.path_param("permit_id")
    for status in _load_permits(ctx, permit_id):
        return status
    raise HttpError(HTTPStatus.NOT_FOUND, _("there is no permit `{id}`, or it is old", id=permit_id))


def _to_offer(status: PermitStatus) -> PermitOffer:
    return PermitOffer(status.agent_id, status.topic, status.scopes, status.permit)


def show_permits(ctx: RequestContext) -> Response:
    """Show the active permits, the offers, and the permits that have ended lately."""
    statuses = _load_permits(ctx)
    return ctx.render(
        "permits.html",
        active=[status for status in statuses if status.may_apply],
        offered=[status for status in statuses if status.state == "offered"],
        ended=[status for status in statuses if not status.may_apply and status.state != "offered"][:ENDED_SHOWN_MAX],
        to_offer=_to_offer,
        states=STATES,
        progress=ctx.app_state.index.progress,
    )


def show_permit(ctx: RequestContext, status_code: int = 200, **context: Any) -> Response:
    """Show one permit with its uses, or one offer with its form."""
    status = _get_permit(ctx)
    values = {"entered": permit_form.collect_values(ctx.form), "confirmation": None, **context}
    return ctx.render(
        "permit.html",
        status=status_code,
        permit=status,
        offer=_to_offer(status),
        uses=status.uses[::-1][:USES_SHOWN_MAX],
        states=STATES,
        **values,
    )


def _revoke(ctx: RequestContext, status: PermitStatus, reason: str) -> VerdictAnswer:
    if not status.may_apply:
        raise BadInput(_("this permit has ended already"))
    reviewer = ctx.app_state.reviewer_for(ctx.me.id)
    return reviewer.revoke_permit(status.agent_id, status.permit_id, reason or None, DESK_TIMEOUT_SEC)


def handle_revoke_form(ctx: RequestContext) -> Response:
    """Revoke a permit."""
    status = _get_permit(ctx)
    answer = _revoke(ctx, status, ctx.form_field("reason"))
    return _redirect_with_result(ctx, status, answer, _("The permit is revoked. These calls need approval again."))


def handle_give_form(ctx: RequestContext) -> Response:
    """Turn an offer into a permit, once the person has seen its sentence."""
    status = _get_permit(ctx)
    if status.state != "offered":
        raise BadInput(_("this call can no longer be remembered; its offer has ended"))
    try:
        permit = permit_form.require_permit(ctx.form, _to_offer(status))
    except BadInput as error:
        return show_permit(ctx, HTTPStatus.BAD_REQUEST, notice=Notice(ui_text.to_sentence(str(error)), "bad"))
    if (confirmation := permit_form.build_confirmation(ctx.form, _to_offer(status), permit)) is not None:
        return show_permit(ctx, confirmation=confirmation)
    answer = ctx.app_state.reviewer_for(ctx.me.id).give_permit(
        status.agent_id, status.permit_id, permit, DESK_TIMEOUT_SEC, queue=status.queue, excluded=status.excluded
    )
    return _redirect_with_result(ctx, status, answer, _("Remembered."))


def _redirect_with_result(
    ctx: RequestContext, before: PermitStatus, answer: VerdictAnswer, success_text: str
) -> Response:
    """Wait briefly until the index shows the permit's new state, and then redirect to the list with the result."""
    if answer.status == "refused":
        return ctx.redirect("/permits", Notice(ui_text.to_sentence(answer.message), "bad"))
    deadline = time.monotonic() + GATE_SEC_MAX
    while True:
        has_changed = _get_permit(ctx).state != before.state
        if has_changed or time.monotonic() >= deadline:
            break
        time.sleep(POLL_SEC)
    waiting_text = _("Sluicegate has not answered yet. What you sent is saved and will be processed.")
    return ctx.redirect("/permits", Notice(success_text) if has_changed else Notice(waiting_text, "bad"))


def list_permits_json(ctx: RequestContext) -> Response:
    """Return the permits and offers as JSON, each with its last use."""
    return ctx.json(_load_permits(ctx))


def revoke_permit_json(ctx: RequestContext) -> Response:
    """Revoke a permit, and return the desk's answer."""
    answer = _revoke(ctx, _get_permit(ctx), ctx.parse_json(ReasonBody).reason)
    return ctx.json(msgspec.to_builtins(answer), HTTPStatus.CONFLICT if answer.status == "refused" else HTTPStatus.OK)
