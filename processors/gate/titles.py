"""The title of a job: journaled when the job comes or is edited, and sent to the desk with each request. Pure.

Nothing is written for an action without a title, so the logs of policies without titles stay as they were.
"""

from __future__ import annotations

from typing import Any

from sluicegate.processors.gate.facts import payload_of
from sluicegate.processors.gate.state import Job, job_of, submission_of
from sluicegate.processors.turn.turn import DEFAULT_DESK, Turn
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import Intent, Noted, RequestTitle, Sealed, Titled
from sluicegate.schemas.ids import derived_id
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.titles import seal_title


def give_title(turn: Turn, intent: Intent, job: Job, payload: Any = None) -> None:
    """Journal the job's title, or that it has none any more. Pass ``payload`` if it is decrypted already."""
    before = job.title
    try:
        job.title = turn.control.read(sealed_title, turn, intent, payload)
    except KeyErased:
        job.title = None
    if job.title is not None or before is not None:
        turn.journal(
            Titled,
            **submission_of(intent, job),
            job_hash=intent.job_hash,
            title=job.title,
            edited=job.edited_hash is not None,
        )


def sealed_title(turn: Turn, intent: Intent, payload: Any) -> Sealed | None:
    """The encrypted title by the active policy, if there is one. Raises KeyErased."""
    template = turn.control.policy.action(intent.topic).title
    title = None if template is None else template.fill(payload_of(turn, intent) if payload is None else payload)
    if title is None:
        return None
    return seal_title(title, turn.control.keys, "" if intent.payload.algorithm == NONE else intent.payload.key_id)


def send_title(turn: Turn, job: Job, request_id: str, *, edited: bool = False) -> None:
    """Tell the desk the title for a request, so that reviewers need not read the journal of all jobs."""
    if job.title is not None:
        event = RequestTitle(request_id=request_id, title=job.title, edited=edited)
        turn.send("approval.requests", DEFAULT_DESK, event, derived_id("title", request_id, int(edited)))


def on_title_wanted(turn: Turn, event: Noted) -> None:
    """Output review asks people about a job. It never sees the payload, so the title comes from here."""
    job = job_of(turn, event.job_id or "")
    turn.note(event.kind, event.detail, event.job_id, event.agent_id)
    if job is not None and event.detail:
        send_title(turn, job, event.detail)
