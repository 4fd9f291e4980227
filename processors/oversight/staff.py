"""Work out which reviewers can serve a queue at this moment.

A person is *available* if they are within their working hours, are neither away nor on a break, and need not log in
again. An available person is also *free* if they can claim one more request. For example, with a limit of three claims,
a reviewer who holds three requests is available but not free.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING

from sluicegate.policies.parsing.hours import Hours

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.processors.oversight.service_levels import ServiceLevels
    from sluicegate.streams.views.requests import RequestState


def is_working(hours: Hours | None, at_ms: int) -> bool:
    """Check whether somebody with these hours works at a time.

    A person without hours always counts as working. So does a person with an unknown time zone, so that a typing error
    does not remove a reviewer. `sluicegate policy check` reports such an error.
    """
    return hours is None or hours.contains(at_ms) is not False


class Staff:
    """The people of a desk at one moment."""

    def __init__(self, terms: DeskTerms, levels: ServiceLevels, now_ms: int) -> None:
        self.terms = terms
        self._levels = levels
        self._now_ms = now_ms
        self._claim_counts = Counter(person for request in levels.open.values() for person in request.held_by(now_ms))
        self._available = frozenset(
            person.id
            for person in terms.people
            if is_working(person.hours, now_ms)
            and not terms.is_away(person.id, now_ms)
            and not terms.must_log_in(person.id, now_ms)
            and not levels.people.is_on_break(person.id, now_ms)
        )
        self._available_by_queue: dict[str, frozenset[str]] = {}

    def get_available(self, queue: str) -> frozenset[str]:
        """Return the available people who may decide requests of a queue, themselves or as a deputy."""
        if queue not in self._available_by_queue:
            members = self.terms.list_members(queue)
            deputy_ids = {
                to for member in members for to in self._levels.people.acting_for(member, queue, self._now_ms)
            }
            deputies = {self.terms.get_deputy(member, self._now_ms) for member in members}
            self._available_by_queue[queue] = self._available & {*members, *deputy_ids, *deputies}
        return self._available_by_queue[queue]

    def get_free(self, queue: str) -> frozenset[str]:
        """Return the available people of a queue who can claim one more request."""
        limit = self.terms.claims_max
        return frozenset(
            person for person in self.get_available(queue) if limit is None or self._claim_counts[person] < limit
        )

    def count_free_slots(self, people: Iterable[str]) -> int | None:
        """Return how many more requests these people can claim together; None for no limit."""
        limit = self.terms.claims_max
        return None if limit is None else sum(max(0, limit - self._claim_counts[person]) for person in people)

    def list_escalation_queues(self, queue: str) -> list[str]:
        """Return the queues to which this one escalates, in order."""
        queues: list[str] = []
        higher = self.terms.get_escalation_queue(queue)
        while higher is not None and higher not in queues:
            queues.append(higher)
            higher = self.terms.get_escalation_queue(higher)
        return queues

    def find_helpers(self, request: RequestState, queue: str, owner: str | None) -> frozenset[str]:
        """Return the free people of ``queue`` who could take a request and do not see it in its current queue."""
        return frozenset(
            person
            for person in self.get_free(queue) - self.get_available(request.queue)
            if person != owner
            and person not in request.voters
            and self.terms.can_serve(person, queue, request.opened_event.queue)
        )
