"""Who is available for a queue now: by policy, working hours, breaks and current claims."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING

from sluicegate.processors.oversight.working_hours import works

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.processors.oversight.service_levels import ServiceLevels
    from sluicegate.streams.views.requests import RequestState


class Staff:
    """The people of a desk at one moment."""

    def __init__(self, terms: DeskTerms, levels: ServiceLevels, now_ms: int) -> None:
        self.terms = terms
        self._levels = levels
        self._now_ms = now_ms
        self._held = Counter(person for request in levels.open.values() for person in request.held_by(now_ms))
        self._here = frozenset(
            person.id
            for person in terms.people
            if works(person.hours, now_ms)
            and not terms.is_away(person.id, now_ms)
            and not terms.must_log_in(person.id, now_ms)
            and not levels.people.rests(person.id, now_ms)
        )
        self._serving: dict[str, frozenset[str]] = {}

    def serving(self, queue: str) -> frozenset[str]:
        """The available people who may decide requests of a queue, themselves or as a deputy."""
        if queue not in self._serving:
            members = self.terms.members(queue)
            acting = {to for member in members for to in self._levels.people.acting_for(member, queue, self._now_ms)}
            deputies = {self.terms.deputy_of(member, self._now_ms) for member in members}
            self._serving[queue] = self._here & {*members, *acting, *deputies}
        return self._serving[queue]

    def free(self, queue: str) -> frozenset[str]:
        """Those of them who can claim one more request."""
        limit = self.terms.claims_max
        return frozenset(person for person in self.serving(queue) if limit is None or self._held[person] < limit)

    def places(self, people: Iterable[str]) -> int | None:
        """How many more requests these people can claim together; None for no limit."""
        limit = self.terms.claims_max
        return None if limit is None else sum(max(0, limit - self._held[person]) for person in people)

    def above(self, queue: str) -> list[str]:
        """The queues to which this one escalates, in order."""
        found: list[str] = []
        higher = self.terms.above(queue)
        while higher is not None and higher not in found:
            found.append(higher)
            higher = self.terms.above(higher)
        return found

    def helpers(self, request: RequestState, queue: str, owner: str | None) -> frozenset[str]:
        """Who in another queue could take a request, and does not see it in its current queue."""
        return frozenset(
            person
            for person in self.free(queue) - self.serving(request.queue)
            if person != owner
            and person not in request.voters
            and self.terms.serves(person, queue, request.opening.queue)
        )
