"""List a tenant's permits and offers with their current state, from the events in the log.

A *permit* lets an agent repeat an approved call without another approval, within limits such as 20 uses in 7 days. An
*offer* is left when the agent's own user confirms a call, and a reviewer can turn it into a permit. See
docs/guides/permits.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import closing
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from sluicegate.clients.desk.permits import ShownScope, open_offers
from sluicegate.policies.documents.desk import PERMIT_SEC_MAX
from sluicegate.processors.gate.permit_store import find_outside_end
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Event, Permit, PermitEnd, PermitGiven, PermitOffered
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import DAY_MS, PERMITS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.views.permits import PermitView, fold_permits

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.schemas.titles import TitleReader
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

LISTED_MS: Final = PERMIT_SEC_MAX * 1000 + DAY_MS
"""How far back the events are read. This is longer than any permit can last."""


class PermitUse(msgspec.Struct, frozen=True):
    """One job that ran under a permit."""

    at_ms: int
    job_id: str
    topic: str


class PermitStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The current state of a permit or an offer. Times are in ms since the epoch.

    ``state`` is `offered`, `active`, `expired`, or the reason for an early end. ``permit`` has the limits of a permit,
    or the largest limits that an offer allows. ``job_id`` is the job whose approval or confirmation it comes from.
    If the agent's user has given a permit by confirming a call, ``is_from_user`` is true and ``given_by`` is empty.
    """

    permit_id: str
    state: Literal["offered", "active", "expired"] | PermitEnd
    agent_id: str
    job_id: str
    topic: str
    conversation: str | None
    on_behalf_of: str | None
    scopes: tuple[ShownScope, ...]
    permit: Permit
    given_by: tuple[str, ...]
    at_ms: int
    until_ms: int
    use_count: int
    spent_usd: float
    uses: tuple[PermitUse, ...]
    ended_at_ms: int | None
    """When it ended, if that is known."""
    ended_by: str | None
    ended_reason: str | None
    queue: str = ""
    excluded: tuple[str, ...] = ()
    """For an offer: the queue whose reviewers may take it, and the people who may not."""
    is_from_user: bool = False

    @property
    def may_apply(self) -> bool:
        """Whether the permit is active, or would be again if a change of the policy were undone now.

        The gate records that a new policy has ended a permit only when a call would have used that permit.
        """
        is_suspended = self.state in ("rule_changed", "agent_changed", "reviewer_removed") and self.ended_at_ms is None
        return self.state == "active" or (is_suspended and bool(self.given_by or self.is_from_user))


def read_permit_events(settings: Settings, user: str, now_ms: int) -> list[Event]:
    """Read the events of all permits that may still hold. Raises LoginRefused, NotPermitted or Unavailable."""
    codec = Codec(get_registry(settings.registry_url))
    with closing(Tail(settings, user, (PERMITS,), start="end", once=True)) as tail:
        tail.rewind_to(now_ms - LISTED_MS)
        events = (codec.decode_or_none(record.value) for records in tail.read_to() for record in records)
        return [event for event in events if event is not None]


def list_permits(
    events: Iterable[Event],
    policy: CompiledPolicy,
    control: ControlState,
    titles: TitleReader,
    now_ms: int,
    may_read: Callable[[PermitGiven | PermitOffered], bool] = lambda _: True,
) -> list[PermitStatus]:
    """Return the permits, and the offers that can still be taken; the latest first.

    A caller whose ``titles`` decrypt more than its user may read passes ``may_read``, which selects the permits whose
    subjects are shown.
    """
    states = [(view, _find_state(view, policy, control, now_ms)) for view in fold_permits(events)]
    listed = [(view, state) for view, state in states if state == "offered" or isinstance(view.terms, PermitGiven)]
    offers = open_offers(
        [view.terms.offered_scopes for view, _ in listed], titles, [view.terms.permit_id for view, _ in listed]
    )
    return [
        PermitStatus(
            **{name: getattr(view.terms, name) for name in _COPIED_FIELDS},
            state=state,
            scopes=scopes if may_read(view.terms) else open_offers([view.terms.offered_scopes], None)[0],
            given_by=tuple(view.terms.given_by) if isinstance(view.terms, PermitGiven) else (),
            is_from_user=isinstance(view.terms, PermitGiven) and view.terms.is_from_user,
            use_count=view.uses[-1].uses if view.uses else 0,
            spent_usd=view.uses[-1].spent_usd if view.uses else 0.0,
            uses=tuple(PermitUse(use.at_ms, use.job_id, use.topic) for use in view.uses),
            ended_at_ms=_get_end_ms(view, state),
            ended_by=None if view.ended is None else view.ended.by,
            ended_reason=None if view.ended is None else view.ended.reason,
            queue=view.terms.queue if isinstance(view.terms, PermitOffered) else "",
            excluded=tuple(view.terms.excluded) if isinstance(view.terms, PermitOffered) else (),
        )
        for (view, state), scopes in zip(listed, offers, strict=True)
    ]


_COPIED_FIELDS: Final = (
    "permit_id",
    "agent_id",
    "job_id",
    "topic",
    "conversation",
    "on_behalf_of",
    "permit",
    "at_ms",
    "until_ms",
)


def _get_end_ms(view: PermitView, state: str) -> int | None:
    if view.ended:
        return view.ended.at_ms
    return view.terms.until_ms if state == "expired" else None


def _find_state(
    view: PermitView, policy: CompiledPolicy, control: ControlState, now_ms: int
) -> Literal["offered", "active", "expired"] | PermitEnd:
    if view.ended is not None:
        return view.ended.end
    if view.terms.until_ms <= now_ms:
        return "expired"
    if outside_end := find_outside_end(view.terms, policy, control):
        return outside_end
    return "active" if isinstance(view.terms, PermitGiven) else "offered"
