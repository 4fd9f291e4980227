"""Pages about reviewers: one's own work, and the board with everybody's."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.schemas.codec import converted
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.views.reviewers import READING_FLOOR_MS
from sluicegate.web.pages.figures import load_of, loads, queue_loads, waits
from sluicegate.web.review.actions import ANSWER_SEC_MAX
from sluicegate.web.review.queue_page import proposals
from sluicegate.web.site import words
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.visits import Notice, Refusal, Visit

if TYPE_CHECKING:
    from sluicegate.clients.reviewer import Reviewer

MINE_MAX: Final = 25
MEASURED_MAX: Final = 2_000


class DutyChange(msgspec.Struct, forbid_unknown_fields=True):
    """A break, or a delegation for one ``queue`` or for all. Only a lead can name another ``person``, for a break."""

    person: str | None = None
    to: str = ""
    queue: str = ""
    minutes: int = 0


_DUTY: Final[dict[str, tuple[str, Callable[[Reviewer, DutyChange, int], VerdictAnswer]]]] = {
    "rest": (
        N_("The break has started"),
        lambda hand, said, until: hand.rest(until, None, said.person, ANSWER_SEC_MAX),
    ),
    "back": (N_("The break has ended"), lambda hand, said, _: hand.back(said.person, ANSWER_SEC_MAX)),
    "delegate": (
        N_("Delegated"),
        lambda hand, said, until: hand.delegate(said.to, until, (said.queue,) if said.queue else (), ANSWER_SEC_MAX),
    ),
    "undelegate": (N_("Delegation ended"), lambda hand, said, _: hand.undelegate(said.to, ANSWER_SEC_MAX)),
}


def change_duty(visit: Visit, word: str, said: DutyChange) -> VerdictAnswer:
    """Tell the desk. Raises Refusal for an unknown word."""
    if word not in _DUTY:
        raise Refusal(HTTPStatus.NOT_FOUND, f"unknown action `{word}`; use one of {', '.join(_DUTY)}")
    return _DUTY[word][1](visit.world.hand(visit.me.id), said, visit.now_ms + said.minutes * 60_000)


def duty(visit: Visit) -> Response:
    """The forms of one's own page."""
    word = visit.place("word")
    plain = {name: visit.field(name) for name in ("person", "to", "queue", "minutes") if visit.field(name)}
    try:
        answer = change_duty(visit, word, converted(plain, DutyChange, strict=False))
    except msgspec.ValidationError as error:
        raise BadInput(f"a field is missing or invalid: {error}") from None
    back = "/board" if "person" in plain else "/me"
    if answer.status == "accepted":
        return visit.go(back, Notice(_(_DUTY[word][0]) + "."))
    return visit.go(back, Notice(words.sentence(answer.message), "bad"))


def mine(visit: Visit) -> Response:
    """One's own claims, decisions and figures."""
    me = visit.me.id
    held = [request for request in visit.world.desk.requests(reader=me) if request.held_by(me)]
    decided = visit.world.desk.closed(voter=me, reader=me, count_max=MINE_MAX)
    return visit.page(
        "me.html",
        held=held,
        item=proposals(visit).item,
        decided=decided,
        load=load_of(visit.world.desk.record(me), visit.me.name, len(held)),
        colleagues={person: name for person, name in visit.policy.names.items() if person != me},
        rests_after=visit.policy.desk.rests_after_approvals,
        floor_sec=READING_FLOOR_MS // 1000,
    )


def measured(visit: Visit) -> dict[str, Any]:
    """The board's figures."""
    requests = visit.world.desk.requests()
    closed = visit.world.desk.closed(count_max=MEASURED_MAX)
    found = loads(visit.world.desk.records(), requests, visit.policy)
    return {
        "waits": waits(closed, visit.policy, visit.now_ms),
        "queues": queue_loads(requests, visit.policy, visit.now_ms),
        "people": found,
        "waiting": len(requests),
        "second_reviews": sum(load.record.second_reviews for load in found),
        "disagreements": sum(load.record.disagreements for load in found),
        "silent": sum((request.by or "").startswith("policy:") for request in closed),
        "alarms": list(reversed(visit.world.desk.alarms()))[:20],
    }
