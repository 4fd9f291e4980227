"""What people can do with a request: one table for forms and JSON. The desk decides whether it counts."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.clients.reviewer import Reviewer, check_edits
from sluicegate.schemas.codec import converted
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.records import Permit, Severity
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.web.review import request_page
from sluicegate.web.review.limits import limits_said
from sluicegate.web.site.language import N_, _

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import Request
    from sluicegate.web.site.visits import Visit

ANSWER_SEC_MAX: Final = 20.0
"""How long a page waits for the desk. What was sent still counts after that."""
EDIT: Final = "edit."


class Approving(msgspec.Struct, forbid_unknown_fields=True):
    """An approval. ``constraints`` may only tighten; ``edits`` maps editable payload paths to new values.

    ``choice`` is the path that a workflow takes, where its step offers several.
    """

    reason: str = ""
    constraints: dict[str, Any] = {}
    edits: dict[str, Any] = {}
    permit: Permit | None = None
    choice: str | None = None


class Reasoned(msgspec.Struct, forbid_unknown_fields=True):
    """An answer with a reason."""

    reason: str = ""


class Finding(msgspec.Struct, forbid_unknown_fields=True):
    """The review of a finished job; an error needs a reason, a class and a severity."""

    reason: str = ""
    error_class: str | None = None
    severity: Severity | None = None


class Noted(msgspec.Struct, forbid_unknown_fields=True):
    """A question to the agent, or the reason for an escalation."""

    note: str


class Handing(msgspec.Struct, forbid_unknown_fields=True):
    """Who takes the request over, and a note for them."""

    to: str
    note: str


class Lasting(msgspec.Struct, forbid_unknown_fields=True):
    """A duration."""

    minutes: int


class Returning(msgspec.Struct, forbid_unknown_fields=True):
    """Whose claim ends; by default one's own. Only a lead can name somebody else."""

    person: str | None = None


class Nothing(msgspec.Struct, forbid_unknown_fields=True):
    """No fields."""


class Action(msgspec.Struct, frozen=True):
    """One action: its description, its fields, how to do it, and the message once the desk has accepted it."""

    about: str
    takes: type[Any]
    do: Callable[[Reviewer, Request, Any], VerdictAnswer]
    done: str = ""
    """Empty for a decision: see `words.DECISIONS`."""
    approves: bool = False


def _approve(hand: Reviewer, request: Request, said: Approving) -> VerdictAnswer:
    return hand.approve(
        request.request_id,
        said.reason or None,
        said.constraints,
        ANSWER_SEC_MAX,
        said.edits,
        permit=said.permit,
        choice=said.choice,
    )


def _find(word: Literal["correct", "wrong", "harmful"]) -> Callable[..., VerdictAnswer]:
    def find(hand: Reviewer, request: Request, said: Finding) -> VerdictAnswer:
        return hand.find(
            request.request_id,
            word,
            said.reason or None,
            error_class=said.error_class,
            severity=said.severity,
            timeout_sec=ANSWER_SEC_MAX,
        )

    return find


def _release(*, redacted: bool) -> Callable[..., VerdictAnswer]:
    def release(hand: Reviewer, request: Request, said: Reasoned) -> VerdictAnswer:
        return hand.release(request.request_id, said.reason or None, redacted=redacted, timeout_sec=ANSWER_SEC_MAX)

    return release


ACTIONS: Final[Mapping[str, Action]] = {
    "approve": Action("Approve it", Approving, _approve, approves=True),
    "deny": Action(
        "Deny it; the agent sees the reason",
        Reasoned,
        lambda hand, request, said: hand.deny(request.request_id, said.reason, ANSWER_SEC_MAX),
    ),
    "release-redacted": Action(
        "Release a held output without its masked parts",
        Reasoned,
        _release(redacted=True),
        approves=True,
    ),
    "release": Action(
        "Release a held output in full",
        Reasoned,
        _release(redacted=False),
        approves=True,
    ),
    "destroy": Action(
        "Destroy a held output; the agent sees the reason",
        Reasoned,
        lambda hand, request, said: hand.destroy(request.request_id, said.reason, ANSWER_SEC_MAX),
    ),
    "correct": Action("Mark a finished job as correct", Finding, _find("correct"), approves=True),
    "wrong": Action("Mark a finished job as wrong", Finding, _find("wrong")),
    "harmful": Action("Mark a finished job as harmful", Finding, _find("harmful")),
    "claim": Action(
        "Claim it for some minutes; claim again to renew",
        Nothing,
        lambda hand, request, _: hand.claim(request.request_id, ANSWER_SEC_MAX),
        N_("Claimed"),
    ),
    "give-back": Action(
        "Return it to the queue",
        Returning,
        lambda hand, request, said: hand.release_claim(request.request_id, said.person, ANSWER_SEC_MAX),
        N_("Returned to the queue"),
    ),
    "hand-over": Action(
        "Hand it over to somebody else, with a note",
        Handing,
        lambda hand, request, said: hand.hand_over(request.request_id, said.to, said.note, ANSWER_SEC_MAX),
        N_("Handed over"),
    ),
    "snooze": Action(
        "Snooze it: return it to the queue and do not offer it to me for a while",
        Lasting,
        lambda hand, request, said: hand.snooze(
            request.request_id, min(now_ms() + said.minutes * 60_000, request.expires_at_ms - 1), ANSWER_SEC_MAX
        ),
        N_("Snoozed"),
    ),
    "extend": Action(
        "Extend the deadline, as far as the rule allows",
        Lasting,
        lambda hand, request, said: hand.extend(
            request.request_id, min(request.expires_at_ms + said.minutes * 60_000, request.latest_ms), ANSWER_SEC_MAX
        ),
        N_("Deadline extended"),
    ),
    "escalate": Action(
        "Escalate it to the next queue",
        Noted,
        lambda hand, request, said: hand.escalate(request.request_id, said.note, ANSWER_SEC_MAX),
        N_("Escalated"),
    ),
    "ask": Action(
        "Ask the agent; the answer appears on the request",
        Noted,
        lambda hand, request, said: hand.ask(request.request_id, said.note, ANSWER_SEC_MAX),
        N_("Question sent. The answer will appear here"),
    ),
}


def act(visit: Visit, word: str, said: Any) -> tuple[Request, VerdictAnswer]:
    """Do it, and wait for the desk. Raises BadInput for an invalid answer."""
    request = request_page.found(visit, visit.place("request_id"))
    check(visit, request, word, said)
    return request, ACTIONS[word].do(visit.world.hand(visit.me.id), request, said)


def check(visit: Visit, request: Request, word: str, said: Any) -> None:
    """Raise BadInput for an invalid answer, while the person still has the form before them."""
    if ACTIONS[word].approves and request_page.hidden(request):
        raise BadInput(_("you cannot see the whole request, so it cannot be approved here; you can still deny it"))
    if word in ("deny", "destroy") and not said.reason.strip():
        raise BadInput(_("a denial needs a reason; the agent sees it"))
    if word in ("wrong", "harmful") and not (said.reason and said.error_class and said.severity):
        raise BadInput(_("to report an error, enter a reason, the kind of error and its severity"))
    compiled = visit.policy.compiled
    loose = compiled.is_tighter_or_equal(getattr(said, "constraints", {}), request.constraints)
    if loose:
        raise BadInput(
            _("limits can only be tightened; `{name}` is looser than the policy allows, or unknown", name=loose[0])
        )
    if getattr(said, "edits", None):
        for path in said.edits:
            if path not in request.editable:
                raise BadInput(_("`{path}` cannot be edited in this request; reload the page", path=path))
        payload = json.loads(request.payload)
        check_edits(request.topic, payload, said.edits, lambda topic, edited: compiled.action(topic).fault(edited))


def said_in_form(visit: Visit, request: Request, word: str) -> Any:
    """The fields of a form, as the action takes them. Raises BadInput for invalid ones."""
    kind = ACTIONS[word].takes
    plain = {name: values[-1].strip() for name, values in visit.form.items()}
    if kind is not Approving:
        known = {field.encode_name for field in msgspec.structs.fields(kind)}
        try:
            return converted({name: plain[name] for name in known if plain.get(name)}, kind, strict=False)
        except msgspec.ValidationError as error:
            raise BadInput(_("a field is missing or invalid: {error}", error=error)) from None
    edits = {name.removeprefix(EDIT): _json(text) for name, text in plain.items() if name.startswith(EDIT) and text}
    return Approving(
        reason=plain.get("reason", ""),
        constraints=limits_said(visit.form, request.constraints, visit.policy.compiled),
        edits=edits,
        permit=_permit(plain, request),
        choice=plain.get("choice") or None,
    )


def _json(text: str) -> Any:
    """A value as people type it: JSON if it parses, else text."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        return text


def _permit(plain: Mapping[str, str], request: Request) -> Permit | None:
    uses, minutes = plain.get("uses", ""), plain.get("minutes", "")
    if request.permit is None or not (uses or minutes):
        return None
    if not (request_page.NUMBER.fullmatch(uses) and request_page.NUMBER.fullmatch(minutes)):
        raise BadInput(_("to approve repeats, enter both how many times and for how many minutes"))
    lasts_sec = min(int(minutes) * 60, request.permit.lasts_sec)
    return Permit(uses_max=int(uses), lasts_sec=lasts_sec, budget_usd=request.permit.budget_usd)
