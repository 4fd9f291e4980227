"""Plan which requests should move to another queue because their reviewers are busy. Pure.

For example, ten requests wait in `support`, whose reviewers all hold as many requests as they may. A reviewer in
`billing` is free and has the skills for them. `plan_moves` proposes to move the oldest requests to `billing`, as many
as that reviewer can claim. The desk checks each move before it takes effect.

A request leaves a queue only if all its reviewers are busy or the queue misses its targets. The new queue needs free
reviewers who do not see the request already, and it must still have fewer waiting requests per person after the move.
High-risk requests never move. A moved request stays for an hour, so that it does not go back and forth.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.processors.oversight.service_levels import BLOCKING_KINDS, HOUR_MS
from sluicegate.schemas.ids import derive_id

if TYPE_CHECKING:
    from sluicegate.processors.oversight.service_levels import ServiceLevels
    from sluicegate.processors.oversight.staff import Staff
    from sluicegate.streams.views.requests import RequestState

MOVES_MAX: Final = 10
"""The most moves that are planned at once."""
COOLDOWN_MS: Final = HOUR_MS
"""How long a request stays after a move or a refused move."""


class Move(msgspec.Struct, frozen=True):
    """A request that should move to another queue.

    The id derives from the request and its last move, so that a refusal can be recognised later.
    """

    handling_id: str
    request_id: str
    queue: str
    why: str


def plan_moves(
    levels: ServiceLevels,
    staff: Staff,
    behind: Collection[str],
    owner_of: Callable[[str], str | None],
    now_ms: int,
) -> list[Move]:
    """Plan the next moves. ``behind`` are queues that miss their targets; ``owner_of`` gives an agent's owner."""
    if not staff.terms.auto_rebalance:
        return []
    loads = _QueueLoads(levels, staff, behind, now_ms)
    planned: list[Move] = []
    for request in sorted(loads.movable, key=lambda candidate: candidate.opened_event.at_ms):
        queue = loads.find_better_queue(request, owner_of(request.opened_event.agent_id))
        if queue is None:
            continue
        handling_id = derive_id("handling", request.request_id, request.moved_at_ms)
        if levels.refused_moves.get(handling_id, -COOLDOWN_MS) + COOLDOWN_MS > now_ms:
            continue
        planned.append(Move(handling_id, request.request_id, queue, loads.explain_move(request.queue)))
        if len(planned) == MOVES_MAX:
            break
        loads.record_move(request.queue, queue)
    return planned


class _QueueLoads:
    """How many requests wait in each queue, including planned moves."""

    def __init__(self, levels: ServiceLevels, staff: Staff, behind: Collection[str], now_ms: int) -> None:
        self._staff = staff
        waiting = [request for request in levels.open.values() if not request.held_by(now_ms)]
        self._waiting = Counter(request.queue for request in waiting)
        overloaded = {queue for queue in self._waiting if queue in behind or not staff.get_free(queue)}
        self._stuck: set[tuple[str, str, str | None, tuple[str, ...]]] = set()
        """Kinds of requests that no queue can take. Planning only uses up capacity, so they are not checked again."""
        self._target_queues = [queue for queue in staff.terms.queues if queue not in behind and staff.get_free(queue)]
        self.movable = [
            request
            for request in waiting
            if request.queue in overloaded
            and request.opened_event.kind in BLOCKING_KINDS
            and request.opened_event.tier not in (None, "high")
            and request.expires_at_ms > now_ms
            and (not request.moved_at_ms or request.moved_at_ms + COOLDOWN_MS <= now_ms)
        ]

    def find_better_queue(self, request: RequestState, owner: str | None) -> str | None:
        """Return the least crowded queue that can take a request; None if it should stay.

        Queues for escalations come last, because they are for requests that nobody else decides.
        """
        request_class = (request.queue, request.opened_event.queue, owner, request.voters)
        if request_class in self._stuck:
            return None
        current_load = self._compute_load(self._waiting[request.queue], self._staff.get_free(request.queue))
        escalation_queues = self._staff.list_escalation_queues(request.queue)
        candidates: list[tuple[bool, float, str]] = []
        for queue in self._target_queues:
            helpers = frozenset() if queue == request.queue else self._staff.find_helpers(request, queue, owner)
            capacity = self._staff.count_free_slots(helpers)
            waiting_after = self._waiting[queue] + 1
            load = self._compute_load(waiting_after, helpers)
            if (capacity is None or waiting_after <= capacity) and load < current_load:
                candidates.append((queue in escalation_queues, load, queue))
        if not candidates:
            self._stuck.add(request_class)
            return None
        _, _, best_queue = min(candidates)
        return best_queue

    def explain_move(self, queue: str) -> str:
        """Describe why requests leave a queue."""
        if self._staff.get_free(queue):
            return f"queue `{queue}` misses its targets"
        return f"all reviewers of queue `{queue}` are busy"

    def record_move(self, source: str, target: str) -> None:
        """Count a request in its new queue."""
        self._waiting[source] -= 1
        self._waiting[target] += 1

    def _compute_load(self, waiting: int, people: Collection[str]) -> float:
        """Return how many requests wait per person."""
        return waiting / len(people) if people else float("inf")
