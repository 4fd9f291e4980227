"""The queue of open requests."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import urlencode

from starlette.responses import Response

from sluicegate.clients.desk.request import Request
from sluicegate.schemas.errors import BadInput
from sluicegate.web.review.proposals import Groups, Proposals
from sluicegate.web.site.language import _
from sluicegate.web.site.visits import Notice, Visit

SHOWN_MAX: Final = 25
"""How many requests of one group are on one page."""
WORDS_MAX: Final = 10
FILTERS: Final = ("queue", "kind", "words")


def fitting(visit: Visit) -> list[Request]:
    """The open requests that match the filters in the address. Raises BadInput for too many words."""
    queue, kind, words = visit.asked("queue"), visit.asked("kind"), visit.asked("words").lower().split()
    found = visit.world.desk.requests(queue or None, reader=visit.me.id)
    if kind:
        found = [request for request in found if request.kind == kind]
    if len(words) > WORDS_MAX:
        raise BadInput(_("search for at most {most} words", most=WORDS_MAX))
    return [each for each in found if _has(each, words)] if words else found


def _has(request: Request, words: list[str]) -> bool:
    text = f"{request.agent_id} {request.topic} {request.reason} {request.job_id} {request.request_id}"
    title = "" if request.title is None else f"{request.title.text} {' '.join(request.title.stakes)}"
    return all(map(f"{text} {title} {' '.join(request.risk_tags)}".lower().__contains__, words))


def filters(visit: Visit, **more: object) -> str:
    """The query string that keeps the queue's filters from page to page, with its `?`; empty without any."""
    kept = {name: visit.asked(name) for name in FILTERS} | more
    return f"?{urlencode({name: value for name, value in kept.items() if value})}".rstrip("?")


def proposals(visit: Visit) -> Proposals:
    """What this person is offered now."""
    return Proposals(visit.me, visit.policy, visit.world.desk.record(visit.me.id).acts_for, visit.now_ms)


def undecided(visit: Visit) -> Groups:
    """Their queue, without what they have just decided."""
    found, decided = fitting(visit), visit.world.outbox.under_way(visit.me.id)
    return proposals(visit).groups([each for each in found if each.request_id not in decided] if decided else found)


def show(visit: Visit) -> Response:
    """The page of the queue."""
    if not re.fullmatch(r"([1-9][0-9]{0,5})?", visit.asked("page")):
        raise BadInput(_("`{text}` is not the number of a page; open the queue again", text=visit.asked("page")))
    found = undecided(visit)
    groups = {"mine": found.mine, "open": found.open, "others": found.others}
    pages = max(1, *(-(-len(each) // SHOWN_MAX) for each in groups.values()))
    page = min(int(visit.asked("page") or 1), pages)
    return visit.page(
        "queue.html",
        counts={name: len(each) for name, each in groups.items()},
        groups={name: each[(page - 1) * SHOWN_MAX : page * SHOWN_MAX] for name, each in groups.items()},
        page=page,
        pages=pages,
        item=proposals(visit).item,
        several="yes" if visit.me.may("decide") and visit.asked("several") == "yes" else "",
        queues=visit.policy.desk.queues,
        chosen={name: visit.asked(name) for name in FILTERS},
        filters=lambda **more: filters(visit, **more),
        record=visit.world.desk.record(visit.me.id),
    )


def onward(visit: Visit) -> Response:
    """Open their most urgent request, or the one behind `after`. What a colleague has just decided is skipped."""
    found, after, taken = undecided(visit), visit.asked("after"), visit.world.outbox.under_way()
    names = [each.request_id for each in (*found.mine, *found.open)]
    start = names.index(after) + 1 if after in names else 0
    name = next((each for each in names[start:] + names[:start] if each != after and each not in taken), None)
    if name is None:
        return visit.go(f"/{filters(visit)}", Notice(_("No other request waits for you.")))
    return visit.go(f"/requests/{name}{filters(visit)}")
