"""Several requests answered at once: each gets its own verdict, and the desk checks each."""

from __future__ import annotations

from typing import Literal

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.schemas.errors import BadInput
from sluicegate.web.review import request_page
from sluicegate.web.review.actions import ANSWER_SEC_MAX
from sluicegate.web.site import words
from sluicegate.web.site.visits import Notice, Visit


class Several(msgspec.Struct, forbid_unknown_fields=True):
    """One answer to several requests. To approve, they must be of one kind and none may be high-risk."""

    word: Literal["approve", "deny"]
    ids: list[str]
    reason: str


def decide(visit: Visit, said: Several) -> list[VerdictAnswer]:
    """Answer them all. Raises BadInput, before anything is sent, if they cannot be answered together."""
    hand = visit.world.hand(visit.me.id)
    if not said.reason.strip():
        raise BadInput("enter a reason; it is recorded with each request")
    if said.word == "approve" and any(request_page.hidden(request_page.found(visit, each)) for each in said.ids):
        raise BadInput("you cannot see one of these requests in full, so it cannot be approved; deselect it or deny it")
    many = hand.approve_many if said.word == "approve" else hand.deny_many
    return many(said.ids, said.reason, ANSWER_SEC_MAX)


def answer(visit: Visit) -> Response:
    """The form below the queue."""
    back = "/?several=yes"
    word: Literal["approve", "deny"] = "approve" if visit.field("word") == "approve" else "deny"
    try:
        answers = decide(visit, Several(word, visit.form.get("id", []), visit.field("reason")))
    except BadInput as error:
        return visit.go(back, Notice(words.sentence(str(error)), "bad"))
    failed = [each for each in answers if each.status != "accepted"]
    done = f"{'Approved' if word == 'approve' else 'Denied'}: {len(answers) - len(failed)} of {len(answers)}."
    if failed:
        return visit.go(back, Notice(f"{done} {words.sentence(failed[0].message)}", "bad"))
    return visit.go("/", Notice(done))
