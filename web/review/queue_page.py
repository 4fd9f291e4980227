"""The queue of open requests."""

from __future__ import annotations

from typing import Final

from starlette.responses import Response

from sluicegate.clients.desk.request import Request
from sluicegate.web.review.proposals import Proposals
from sluicegate.web.site.visits import Visit

SHOWN_MAX: Final = 200
"""How many requests of one group the page shows; filters find the others."""


def fitting(visit: Visit) -> list[Request]:
    """The open requests that match the filters in the address."""
    queue, kind, words = visit.asked("queue"), visit.asked("kind"), visit.asked("words").lower().split()
    found = visit.world.desk.requests(queue or None, reader=visit.me.id)
    if kind:
        found = [request for request in found if request.kind == kind]
    for word in words:
        found = [request for request in found if word in _text(request)]
    return found


def _text(request: Request) -> str:
    parts = (request.agent_id, request.topic, request.reason, request.job_id, request.request_id, *request.risk_tags)
    return " ".join(parts).lower()


def proposals(visit: Visit) -> Proposals:
    """What this person is offered now."""
    return Proposals(visit.me, visit.policy, visit.world.desk.record(visit.me.id).acts_for, visit.now_ms)


def show(visit: Visit) -> Response:
    """The page of the queue."""
    proposed = proposals(visit)
    found = proposed.groups(fitting(visit))
    return visit.page(
        "queue.html",
        groups={"mine": found.mine, "open": found.open, "others": found.others},
        item=proposed.item,
        shown_max=SHOWN_MAX,
        several=visit.me.may("decide") and visit.asked("several") == "yes",
        queues=visit.policy.desk.queues,
        chosen={name: visit.asked(name) for name in ("queue", "kind", "words")},
        record=visit.world.desk.record(visit.me.id),
    )
