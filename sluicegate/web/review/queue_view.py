"""Sort the open requests into three groups for one person, and explain why they cannot decide a request. Pure.

    mine      the requests that the person has claimed
    open      the requests that the person could claim now
    others    the rest, with a reason such as "you own this agent, so somebody else must decide"

This is only a hint for the reader: the desk checks every decision when it is made.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from sluicegate.clients.desk.request import Request, is_model_sign_off
from sluicegate.policies.people.offers import (
    can_decide,
    can_decide_alone,
    has_free_claim_slot,
    is_barred,
    list_claimable,
)
from sluicegate.policies.people.thresholds import list_named_groups
from sluicegate.streams.views.reviewers import Delegation
from sluicegate.web.site.language import _
from sluicegate.web.site.permissions import ActivePolicy, Person

URGENT_SHARE: Final = 0.2
URGENT_SEC: Final = 120
"""A request is urgent in the last fifth of its time, or in its last two minutes."""


class QueueItem(msgspec.Struct, frozen=True):
    """One line of the queue. ``blocked_reason`` says why this person cannot decide it now; empty if they can."""

    request: Request
    blocked_reason: str
    left_sec: float
    left_share: float
    """How much of its time is left, 0 to 1."""

    @property
    def is_urgent(self) -> bool:
        """Whether little time is left."""
        return self.left_share < URGENT_SHARE or self.left_sec < URGENT_SEC


class QueueGroups(msgspec.Struct, frozen=True):
    """The queue in three parts: claimed by this person, for this person, for others."""

    mine: list[Request]
    open: list[Request]
    others: list[Request]


class QueueView:
    """The queue as one person sees it at one time. ``acts_for`` are the delegations that the person has received."""

    def __init__(
        self,
        person: Person,
        policy: ActivePolicy,
        acts_for: Sequence[Delegation],
        now_ms: int,
        *,
        is_flagged: bool,
        is_dev: bool,
    ) -> None:
        self._is_flagged, self._is_dev = is_flagged, is_dev
        self._person, self._policy, self._acts_for, self._now_ms = person, policy, acts_for, now_ms

    def group_requests(self, requests: Sequence[Request]) -> QueueGroups:
        """Split the requests into the three groups, each with the most urgent first."""
        me = self._person.id
        available = []
        if self._person.may("decide"):
            available = list_claimable(self._policy.desk, requests, me, self._acts_for, self._now_ms)
        available = [request for request in available if not self._has_lost_confirmation(request)]
        claimed = [request for request in requests if request.claims and request.held_by(me)]
        grouped_ids = set(map(id, available + claimed))
        others = [request for request in requests if id(request) not in grouped_ids]
        return QueueGroups(_sort_by_deadline(claimed), available, _sort_by_deadline(others))

    def build_item(self, request: Request) -> QueueItem:
        """Build the queue entry for a request."""
        left_ms = max(0, request.expires_at_ms - self._now_ms)
        total_ms = max(1, request.expires_at_ms - request.created_at_ms)
        return QueueItem(request, self._explain_ineligibility(request), left_ms / 1000, min(1.0, left_ms / total_ms))

    def can_edit(self, request: Request) -> bool:
        """Return whether the desk would accept this person's edits of a request."""
        desk, person = self._policy.desk, self._person.id
        return bool(request.editable) and can_decide_alone(desk, request, person, self._acts_for, self._now_ms)

    def _has_lost_confirmation(self, request: Request) -> bool:
        """Return whether this person could have confirmed a request, if `sluicegate dev` had not ended."""
        return request.confirmer == self._person.id and not self._is_dev

    def _explain_ineligibility(self, request: Request) -> str:
        person = self._person.id
        if not self._person.may("decide"):
            return _("you can read but not decide")
        is_involved = is_barred(request, person) or self._has_lost_confirmation(request)
        if is_involved and person == request.agent_owner:
            return _("you own this agent, so somebody else must decide")
        if is_involved and person == request.on_behalf_of:
            return _("the agent is acting on your behalf, so somebody else must decide")
        if self._is_flagged and is_model_sign_off(request):
            return _("you are flagged, so somebody else must sign off this model")
        if is_involved:
            return _("you were involved earlier, so somebody else must decide")
        if any(person in (vote.person, vote.acting_for) for vote in request.votes):
            return _("you have already decided; the request needs one more person")
        if request.outcome is None and request.queues:
            if not can_decide(self._policy.desk, request, person, self._acts_for, self._now_ms):
                if groups := list_named_groups(request.thresholds):
                    return _("the rules require a reviewer from {groups}", groups=", ".join(groups))
                return _("you are not an eligible reviewer for the queue {queue}", queue=request.queue)
            if not request.held_by(person) and not has_free_claim_slot(self._policy.desk, request):
                return _("{name} has claimed it", name=self._policy.get_display_name(request.claims[0].person))
        return ""


def _sort_by_deadline(requests: Iterable[Request]) -> list[Request]:
    return sorted(requests, key=lambda request: request.expires_at_ms)
