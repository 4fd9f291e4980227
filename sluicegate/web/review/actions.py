"""The actions that a reviewer can take on a request, such as `approve`, `deny`, `claim` and `escalate`.

The forms and the JSON API share the table `ACTIONS`, so both accept the same input. For example, `ACTIONS["deny"]`
handles both of these:

    POST /requests/ID/deny        reason=Wrong+customer
    POST /api/requests/ID/deny    {"reason": "Wrong customer"}

`validate_action` catches mistakes while the reviewer can still correct them. The desk decides whether an action counts.
The descriptions in `ACTIONS` and the docstrings of the body types appear in the OpenAPI document.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.clients.reviewer import Reviewer, check_edits
from sluicegate.schemas.codec import from_builtins
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.records import Permit, Severity
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.web.review import request_page
from sluicegate.web.review.edits import parse_edits
from sluicegate.web.review.limits import parse_limits
from sluicegate.web.site import permit_form
from sluicegate.web.site.language import N_, _

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import Request
    from sluicegate.web.site.request_context import RequestContext

DESK_TIMEOUT_SEC: Final = 20.0
"""How long a handler waits for the desk's answer. After a timeout, the desk still processes what was sent."""


class ApproveBody(msgspec.Struct, forbid_unknown_fields=True):
    """An approval. ``constraints`` may only tighten; ``edits`` maps editable payload paths to new values.

    ``choice`` is the path that a workflow takes, where its step offers several. To approve for the rest of the job's
    conversation, pass the request's ``conversation_permit`` as ``permit``.
    """

    reason: str = ""
    constraints: dict[str, Any] = {}
    edits: dict[str, Any] = {}
    permit: Permit | None = None
    choice: str | None = None


class ReasonBody(msgspec.Struct, forbid_unknown_fields=True):
    """An answer with a reason."""

    reason: str = ""


class FindingBody(msgspec.Struct, forbid_unknown_fields=True):
    """The review of a finished job; an error needs a reason, a class and a severity."""

    reason: str = ""
    error_class: str | None = None
    severity: Severity | None = None


class CorrectionBody(msgspec.Struct, forbid_unknown_fields=True):
    """The finding that replaces a mistaken one, and why; an error also needs a class and a severity."""

    finding: Literal["correct", "wrong", "harmful"]
    reason: str
    error_class: str | None = None
    severity: Severity | None = None


class NoteBody(msgspec.Struct, forbid_unknown_fields=True):
    """A question to the agent, or the reason for an escalation."""

    note: str


class HandOverBody(msgspec.Struct, forbid_unknown_fields=True):
    """Who takes the request over, and a note for them."""

    to: str
    note: str


class DurationBody(msgspec.Struct, forbid_unknown_fields=True):
    """A duration."""

    minutes: int


class ReleaseBody(msgspec.Struct, forbid_unknown_fields=True):
    """Whose claim ends; by default one's own. Only a lead can name somebody else."""

    person: str | None = None


class EmptyBody(msgspec.Struct, forbid_unknown_fields=True):
    """No fields."""


class Action(msgspec.Struct, frozen=True):
    """One action: its description, its fields, how to do it, and the message once the desk has accepted it."""

    description: str
    body_type: type[Any]
    perform: Callable[[Reviewer, Request, Any], VerdictAnswer]
    success_message: str = ""
    """Empty for a decision: see `ui_text.DECISIONS`."""
    approves: bool = False
    """Whether the action counts as an approval, which requires that the reviewer can see the whole request."""


def _approve(reviewer: Reviewer, request: Request, body: ApproveBody) -> VerdictAnswer:
    return reviewer.approve(
        request.request_id,
        body.reason or None,
        body.constraints,
        DESK_TIMEOUT_SEC,
        body.edits,
        permit=body.permit,
        choice=body.choice,
    )


def _make_finding_action(finding: Literal["correct", "wrong", "harmful"]) -> Callable[..., VerdictAnswer]:
    def send_finding(reviewer: Reviewer, request: Request, body: FindingBody) -> VerdictAnswer:
        return reviewer.submit_finding(
            request.request_id,
            finding,
            body.reason or None,
            error_class=body.error_class,
            severity=body.severity,
            timeout_sec=DESK_TIMEOUT_SEC,
        )

    return send_finding


def _correct_finding(reviewer: Reviewer, request: Request, body: CorrectionBody) -> VerdictAnswer:
    return reviewer.correct_finding(
        request.request_id,
        body.finding,
        body.reason,
        error_class=body.error_class,
        severity=body.severity,
        timeout_sec=DESK_TIMEOUT_SEC,
    )


def _make_release_action(*, redacted: bool) -> Callable[..., VerdictAnswer]:
    def release(reviewer: Reviewer, request: Request, body: ReasonBody) -> VerdictAnswer:
        return reviewer.release(
            request.request_id, body.reason or None, redacted=redacted, timeout_sec=DESK_TIMEOUT_SEC
        )

    return release


ACTIONS: Final[Mapping[str, Action]] = {
    "approve": Action("Approve it", ApproveBody, _approve, approves=True),
    "deny": Action(
        "Deny it; the agent sees the reason",
        ReasonBody,
        lambda reviewer, request, body: reviewer.deny(request.request_id, body.reason, DESK_TIMEOUT_SEC),
    ),
    "release-redacted": Action(
        "Release a held output without its masked parts",
        ReasonBody,
        _make_release_action(redacted=True),
        approves=True,
    ),
    "release": Action(
        "Release a held output in full",
        ReasonBody,
        _make_release_action(redacted=False),
        approves=True,
    ),
    "destroy": Action(
        "Destroy a held output; the agent sees the reason",
        ReasonBody,
        lambda reviewer, request, body: reviewer.destroy(request.request_id, body.reason, DESK_TIMEOUT_SEC),
    ),
    "correct": Action("Mark a finished job as correct", FindingBody, _make_finding_action("correct"), approves=True),
    "wrong": Action("Mark a finished job as wrong", FindingBody, _make_finding_action("wrong")),
    "harmful": Action("Mark a finished job as harmful", FindingBody, _make_finding_action("harmful")),
    "change-finding": Action(
        "Correct a mistaken finding; in the agent's favour, a second person must do the same",
        CorrectionBody,
        _correct_finding,
        N_("Correction recorded"),
    ),
    "claim": Action(
        "Claim it for some minutes; claim again to renew",
        EmptyBody,
        lambda reviewer, request, _: reviewer.claim(request.request_id, DESK_TIMEOUT_SEC),
        N_("Claimed"),
    ),
    "give-back": Action(
        "Return it to the queue",
        ReleaseBody,
        lambda reviewer, request, body: reviewer.release_claim(request.request_id, body.person, DESK_TIMEOUT_SEC),
        N_("Returned to the queue"),
    ),
    "hand-over": Action(
        "Hand it over to somebody else, with a note",
        HandOverBody,
        lambda reviewer, request, body: reviewer.hand_over(request.request_id, body.to, body.note, DESK_TIMEOUT_SEC),
        N_("Handed over"),
    ),
    "snooze": Action(
        "Snooze it: return it to the queue and do not offer it to me for a while",
        DurationBody,
        lambda reviewer, request, body: reviewer.snooze(
            request.request_id, min(now_ms() + body.minutes * 60_000, request.expires_at_ms - 1), DESK_TIMEOUT_SEC
        ),
        N_("Snoozed"),
    ),
    "extend": Action(
        "Extend the deadline, as far as the rule allows",
        DurationBody,
        lambda reviewer, request, body: reviewer.extend(
            request.request_id, min(request.expires_at_ms + body.minutes * 60_000, request.latest_ms), DESK_TIMEOUT_SEC
        ),
        N_("Deadline extended"),
    ),
    "escalate": Action(
        "Escalate it to the next queue",
        NoteBody,
        lambda reviewer, request, body: reviewer.escalate(request.request_id, body.note, DESK_TIMEOUT_SEC),
        N_("Escalated"),
    ),
    "ask": Action(
        "Ask the agent; the answer appears on the request",
        NoteBody,
        lambda reviewer, request, body: reviewer.ask(request.request_id, body.note, DESK_TIMEOUT_SEC),
        N_("Question sent. The answer will appear here"),
    ),
}


def perform_action(ctx: RequestContext, action_name: str, body: Any) -> tuple[Request, VerdictAnswer]:
    """Validate and perform an action, and wait for the desk. Raises BadInput for invalid input."""
    request = request_page.get_request(ctx, ctx.path_param("request_id"))
    validate_action(ctx, request, action_name, body)
    return request, ACTIONS[action_name].perform(ctx.app_state.reviewer_for(ctx.me.id), request, body)


def require_browser_login(ctx: RequestContext, request: Request) -> None:
    """Raise BadInput if a program would confirm its developer's own work with their personal token."""
    if request.confirmer == ctx.me.id and ctx.session is None:
        raise BadInput(_("this is your own agent's job, so you can confirm it only in a browser"))


def validate_action(ctx: RequestContext, request: Request, action_name: str, body: Any) -> None:
    """Raise BadInput for invalid input now, while the user can still correct the form."""
    approves = ACTIONS[action_name].approves or getattr(body, "finding", None) == "correct"
    if approves and request.is_withheld:
        raise BadInput(_("you may not decide this request; another person must"))
    if approves:
        require_browser_login(ctx, request)
    if approves and request_page.explain_hidden(request):
        raise BadInput(_("you cannot see the whole request, so it cannot be approved here; you can still deny it"))
    if action_name in ("deny", "destroy") and not body.reason.strip():
        raise BadInput(_("a denial needs a reason; the agent sees it"))
    if action_name in ("wrong", "harmful") and not (body.reason and body.error_class and body.severity):
        raise BadInput(_("to report an error, enter a reason, the kind of error and its severity"))
    compiled = ctx.policy.compiled
    loosened = compiled.find_loosened_constraints(getattr(body, "constraints", {}), request.constraints)
    if loosened:
        raise BadInput(
            _("limits can only be tightened; `{name}` is looser than the policy allows, or unknown", name=loosened[0])
        )
    if permit_form.is_conversation_permit(request, getattr(body, "permit", None)):
        if body.edits:
            raise BadInput(
                _("an edited job cannot be approved for its conversation; remove your edits, or choose “Approve”")
            )
        if not permit_form.describe_conversation_permit(request):
            raise BadInput(_("this request cannot be approved for its conversation; choose “Approve”"))
    if getattr(body, "edits", None):
        if body.permit is not None:
            raise BadInput(_("an edited job cannot be remembered; remove your edits, or clear “Approve and remember”"))
        for path in body.edits:
            if path not in request.editable:
                raise BadInput(_("`{path}` cannot be edited in this request; reload the page", path=path))
        payload = json.loads(request.payload)
        check_edits(
            request.topic,
            payload,
            body.edits,
            lambda topic, edited: compiled.get_action(topic).find_schema_violation(edited),
        )


def parse_action_form(ctx: RequestContext, request: Request, action_name: str) -> Any:
    """Parse the form into the body type of the action. Raises BadInput for invalid fields."""
    body_type = ACTIONS[action_name].body_type
    fields = {name: values[-1].strip() for name, values in ctx.form.items()}
    if body_type is not ApproveBody:
        field_names = {field.encode_name for field in msgspec.structs.fields(body_type)}
        try:
            return from_builtins(
                {name: fields[name] for name in field_names if fields.get(name)}, body_type, strict=False
            )
        except msgspec.ValidationError as error:
            raise BadInput(_("a field is missing or invalid: {error}", error=error)) from None
    permit: Permit | None
    if fields.get("covers") == permit_form.CONVERSATION:
        permit = permit_form.parse_conversation_permit(ctx.form, request)
    else:
        permit = permit_form.parse_permit(ctx.form, request_page.get_offer(request))
    return ApproveBody(
        reason=fields.get("reason", ""),
        constraints=parse_limits(ctx.form, request.constraints, ctx.policy.compiled),
        edits=parse_edits(ctx.form, request, request_page.list_edit_fields(ctx, request)),
        permit=permit,
        choice=fields.get("choice") or None,
    )
