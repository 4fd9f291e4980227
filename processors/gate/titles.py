"""The title of a job: made when the job comes or is edited. It is a field of decisions, grants and requests. Pure."""

from __future__ import annotations

from typing import Any

from sluicegate.processors.gate.facts import payload_of
from sluicegate.processors.gate.state import GateTurn, Job
from sluicegate.processors.turn.turn import DEFAULT_DESK
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import TITLED_EVENTS, Intent, RequestTitle, Sealed
from sluicegate.schemas.ids import derived_id
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.titles import seal_title


def give_title(turn: GateTurn, intent: Intent, job: Job, payload: Any = None) -> None:
    """Give a job its title, if it has one. Pass ``payload`` if it is decrypted already."""
    try:
        job.title = turn.control.read(sealed_title, turn, intent, payload)
    except KeyErased:
        job.title = None


def sealed_title(turn: GateTurn, intent: Intent, payload: Any) -> Sealed | None:
    """The encrypted title by the active policy, if there is one. Raises KeyErased."""
    template = turn.control.policy.action(intent.topic).title
    title = None if template is None else template.fill(payload_of(turn, intent) if payload is None else payload)
    if title is None:
        return None
    return seal_title(title, turn.control.keys, "" if intent.payload.algorithm == NONE else intent.payload.key_id)


def send_edited_title(turn: GateTurn, request_id: str) -> None:
    """Tell the desk the title of a job that was edited in a request, as this turn has journaled it."""
    titles = (event.title for _, _, event, _ in turn.outs if isinstance(event, TITLED_EVENTS))
    if (title := next(titles, None)) is not None:
        event = RequestTitle(request_id=request_id, title=title)
        turn.send("approval.requests", DEFAULT_DESK, event, derived_id("title", request_id))
