"""List permits and offers of permits, from the events in `agent.permits`. Pure.

The command line and the web UI use this view. `docs/guides/permits.md` explains what a permit is.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from sluicegate.schemas.events import Event, PermitEnded, PermitGiven, PermitOffered, PermitUsed


class PermitView(msgspec.Struct):
    """One permit, or an offer that nobody has taken. ``uses`` are in order, and may lack the earlier ones."""

    terms: PermitGiven | PermitOffered
    uses: list[PermitUsed] = []
    ended: PermitEnded | None = None


def fold_permits(events: Iterable[Event]) -> list[PermitView]:
    """Return the permits and offers, the latest first. Each agent's events must be in order.

    An offer is left out if all its scopes are covered by later offers or permits that have not ended.
    """
    views: dict[str, PermitView] = {}
    for event in events:
        if isinstance(event, (PermitGiven, PermitOffered)):
            views[event.permit_id] = PermitView(event)
        elif isinstance(event, PermitUsed) and event.permit_id in views:
            views[event.permit_id].uses.append(event)
        elif isinstance(event, PermitEnded) and event.permit_id in views:
            views[event.permit_id].ended = event
    kept: list[PermitView] = []
    covered: set[str] = set()
    for view in sorted(views.values(), key=lambda view: (view.terms.at_ms, view.terms.number), reverse=True):
        digests = {scope.digest for scope in view.terms.chosen_scopes if scope.lasts == "time"}
        if isinstance(view.terms, PermitGiven) or not digests <= covered:
            kept.append(view)
            if view.ended is None:
                covered |= digests
    return kept
