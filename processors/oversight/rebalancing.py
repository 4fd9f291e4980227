"""Which requests should move to another queue because their reviewers are busy. Pure; the desk checks each move.

Requests leave a queue whose reviewers are all busy or that misses its targets. They go to a queue with free reviewers
who have the skills and do not see the request already, if it stays less crowded. The oldest requests go first. A moved
request stays for an hour, so that it does not go back and forth.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.processors.oversight.service_levels import HOUR_MS, QUEUED_FOR
from sluicegate.schemas.ids import derived_id

if TYPE_CHECKING:
    from sluicegate.processors.oversight.service_levels import ServiceLevels
    from sluicegate.processors.oversight.staff import Staff
    from sluicegate.streams.views.requests import RequestState

MOVES_MAX: Final = 10
"""How many requests are moved before the desk must answer."""
STAYS_MS: Final = HOUR_MS
"""How long a request stays after a move or a refused move."""


class Move(msgspec.Struct, frozen=True):
    """A request that should move to another queue.

    The id derives from the request and its last move, so that a refusal can be recognised later.
    """

    handling_id: str
    request_id: str
    queue: str
    why: str


def moves(
    levels: ServiceLevels,
    staff: Staff,
    behind: Collection[str],
    owner_of: Callable[[str], str | None],
    now_ms: int,
) -> list[Move]:
    """The moves to make now. ``behind`` are queues that miss their targets; ``owner_of`` returns an agent's owner."""
    if not staff.terms.auto_rebalance:
        return []
    crowd = _Crowd(levels, staff, behind, now_ms)
    found: list[Move] = []
    for request in sorted(crowd.movable, key=lambda each: each.opening.at_ms):
        queue = crowd.better_place(request, owner_of(request.opening.agent_id))
        if queue is None:
            continue
        handling_id = derived_id("handling", request.request_id, request.moved_at_ms)
        if levels.refused_moves.get(handling_id, -STAYS_MS) + STAYS_MS > now_ms:
            continue
        found.append(Move(handling_id, request.request_id, queue, crowd.why(request.queue)))
        if len(found) == MOVES_MAX:
            break
        crowd.moved(request.queue, queue)
    return found


class _Crowd:
    """How many requests wait in each queue, including planned moves."""

    def __init__(self, levels: ServiceLevels, staff: Staff, behind: Collection[str], now_ms: int) -> None:
        self._staff = staff
        waiting = [each for each in levels.open.values() if not each.held_by(now_ms)]
        self._waiting = Counter(each.queue for each in waiting)
        pressed = {queue for queue in self._waiting if queue in behind or not staff.free(queue)}
        self._stuck: set[tuple[str, str, str | None, tuple[str, ...]]] = set()
        """Kinds of requests that no queue can take; planning only fills places, so they are not checked again."""
        self._places = [queue for queue in staff.terms.queues if queue not in behind and staff.free(queue)]
        self.movable = [
            each
            for each in waiting
            if each.queue in pressed
            and each.opening.kind in QUEUED_FOR
            and each.opening.tier not in (None, "high")
            and each.expires_at_ms > now_ms
            and (not each.moved_at_ms or each.moved_at_ms + STAYS_MS <= now_ms)
        ]

    def better_place(self, request: RequestState, owner: str | None) -> str | None:
        """The least crowded queue that can take a request; None if it should stay.

        Queues for escalations come last, because they are for requests that nobody else decides.
        """
        alike = (request.queue, request.opening.queue, owner, request.voters)
        if alike in self._stuck:
            return None
        here = self._crowding(self._waiting[request.queue], self._staff.free(request.queue))
        above = self._staff.above(request.queue)
        found: list[tuple[bool, float, str]] = []
        for queue in self._places:
            helpers = frozenset() if queue == request.queue else self._staff.helpers(request, queue, owner)
            places, then = self._staff.places(helpers), self._waiting[queue] + 1
            crowding = self._crowding(then, helpers)
            if (places is None or then <= places) and crowding < here:
                found.append((queue in above, crowding, queue))
        if not found:
            self._stuck.add(alike)
        return min(found)[-1] if found else None

    def why(self, queue: str) -> str:
        """Why requests leave a queue, as text."""
        if self._staff.free(queue):
            return f"queue `{queue}` misses its targets"
        return f"all reviewers of queue `{queue}` are busy"

    def moved(self, before: str, queue: str) -> None:
        """Count a request in its new queue."""
        self._waiting[before] -= 1
        self._waiting[queue] += 1

    def _crowding(self, waiting: int, people: Collection[str]) -> float:
        """How many requests wait per person."""
        return waiting / len(people) if people else float("inf")
