"""The form in which a reviewer gives a permit, so that later calls of the same kind need no approval.

The reviewer chooses which calls the permit covers (its *scopes*), how long it lasts, and optionally a number of uses
and a budget. To prevent a permit that is wider than intended, the form takes two steps. It first comes back with the
choice written as a sentence (`build_confirmation`). The permit is given only when the form is sent again with the
digest of that sentence.

The button "Approve for this conversation" takes one step, because the gate has fixed its permit, and its sentence is
already on the page (`describe_conversation_permit`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from sluicegate.clients.desk import permits
from sluicegate.clients.desk.permits import ShownScope
from sluicegate.clients.desk.request import Request
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.records import Permit
from sluicegate.web.site.language import _

CONVERSATION: Final = "conversation"
_SPANS_SEC: Final = (3_600, 86_400, 7 * 86_400, 30 * 86_400)
_FIELDS: Final = ("lasts", "uses", "budget")


class PermitOffer(NamedTuple):
    """The scopes from which a reviewer can choose, and the largest permit that they may give.

    An offer comes from an approval request, or from a job that its user has confirmed.
    """

    agent_id: str
    topic: str
    scopes: Sequence[ShownScope]
    maximum: Permit | None

    def describe(self, permit: Permit) -> str:
        """Say what a permit does, in the user's language."""
        return permits.describe_permit(self.agent_id, self.topic, self.scopes, permit, _)

    def list_choices(self) -> list[tuple[int, str]]:
        """Return the number and the words of each scope."""
        return [(scope.number, permits.describe_scope(scope, self.topic, _)) for scope in self.scopes]

    def list_spans(self) -> list[tuple[str, str]]:
        """Return the values and labels of the field `lasts`."""
        if self.maximum is None:
            return []
        longest = self.maximum.lasts_sec
        shorter = [sec for sec in _SPANS_SEC if sec < longest]
        spans = [(str(sec), permits.format_span(sec, _)) for sec in (*shorter, longest)]
        return [(CONVERSATION, _("this conversation")), *spans] if self.maximum.conversation_only else spans


def describe_conversation_permit(request: Request, translate: permits.Translate = str) -> str:
    """Say what "Approve for this conversation" also covers. Return an empty text if that button must not be offered.

    It is not offered if the reviewer cannot read all of the request, or all that the permit would cover.
    """
    scopes, permit = request.conversation_scopes, request.conversation_permit
    if permit is None or not request.whole or any(scope.subject is None for scope in scopes):
        return ""
    return permits.describe_conversation_offer(request.topic, request.conversation, scopes, permit, translate)


def is_conversation_permit(request: Request, permit: Permit | None) -> bool:
    """Check whether a permit takes the request's offer for its conversation, possibly with tighter limits."""
    offered = request.conversation_permit
    return permit is not None and offered is not None and {*permit.scopes} == {*offered.scopes}


def parse_conversation_permit(form: Mapping[str, Sequence[str]], request: Request) -> Permit:
    """Return the permit of the button "Approve for this conversation". Raises BadInput."""
    if request.conversation_permit is None:
        raise BadInput(_("this request cannot be approved for its conversation; choose “Approve”"))
    if any(collect_values(form).values()):
        raise BadInput(_("to approve for this conversation, first clear the fields of “Approve and remember”"))
    return request.conversation_permit


def parse_permit(form: Mapping[str, Sequence[str]], offer: PermitOffer) -> Permit | None:
    """Return the chosen permit; None if that part of the form is empty. Raises BadInput."""
    return require_permit(form, offer) if any(collect_values(form).values()) else None


def require_permit(form: Mapping[str, Sequence[str]], offer: PermitOffer) -> Permit:
    """Return the chosen permit. Raises BadInput."""
    lasts, uses, budget = (form.get(name, [""])[-1].strip() for name in _FIELDS)
    if not form.get("scope"):
        raise BadInput(
            _("tick what should no longer need approval, or clear the other fields of “Approve and remember”")
        )
    if offer.maximum is None or lasts not in dict(offer.list_spans()):
        raise BadInput(_("choose how long the approval should be remembered"))
    try:
        chosen = Permit(
            uses_max=int(uses or offer.maximum.uses_max),
            lasts_sec=offer.maximum.lasts_sec if lasts == CONVERSATION else int(lasts),
            budget_usd=float(budget) if budget else None,
            scopes=[*map(int, form["scope"])],
            conversation_only=lasts == CONVERSATION,
        )
    except ValueError:
        raise BadInput(_("enter the number of times and the amount as numbers")) from None
    return permits.complete_permit(chosen, offer.maximum, offer.scopes)


def collect_values(form: Mapping[str, Sequence[str]]) -> dict[str, Any]:
    """Return what was entered, so that the form can be shown again."""
    return {"scopes": [*form.get("scope", ())], **{name: form.get(name, [""])[-1] for name in _FIELDS}}


def build_confirmation(form: Mapping[str, Sequence[str]], offer: PermitOffer, permit: Permit) -> dict[str, str] | None:
    """Return the sentence that the reviewer must confirm, with its `digest`; None if it is confirmed already."""
    sentence = offer.describe(permit)
    digest = hashlib.sha256(f"{sentence} {permit.scopes}".encode()).hexdigest()[:32]
    return None if digest in form.get("shown", ()) else {"sentence": sentence, "digest": digest}
