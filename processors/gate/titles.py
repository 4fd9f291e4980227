"""Give a job its title: one line that tells people what the job does. Pure.

The title is rendered from the payload with the action's `title` template, when the job arrives and again if a reviewer
edits it. Without a template, it describes the effects that the gate has found in the call. Titles are encrypted,
because they quote the payload.

The gate makes the title because only the gate sees every payload. It copies the title into its decisions and requests,
so reviewers and `notify` need not read the journal of all jobs.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from sluicegate.policies.calls.effects import build_effects_title
from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.gate.facts import open_payload
from sluicegate.processors.gate.state import GateContext, JobEntry
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import TITLED_EVENTS, Intent, RequestTitle, Sealed
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.titles import seal_title
from sluicegate.streams.contract.topics import REQUESTS


def set_title(ctx: GateContext, intent: Intent, job: JobEntry, payload: Any = None) -> None:
    """Give a job its title, if it has one. Pass ``payload`` if it is decrypted already."""
    try:
        job.title = ctx.control.read_sealed(sealed_title, ctx, intent, payload)
    except KeyErased:
        job.title = None


def sealed_title(ctx: GateContext, intent: Intent, payload: Any) -> Sealed | None:
    """Return the title, rendered by the active policy and encrypted; None if there is none. Raises KeyErased."""
    template = ctx.control.policy.get_action(intent.topic).title
    title = None if template is None else template.render(open_payload(ctx, intent) if payload is None else payload)
    if title is None:
        return None
    return seal_title(title, ctx.control.keys, "" if intent.payload.algorithm == NONE else intent.payload.key_id)


def seal_effects_title(ctx: GateContext, intent: Intent, effects: Sequence[Effect]) -> Sealed | None:
    """Return an encrypted title that describes a job's effects, for a job without another title. Raises KeyErased."""
    title = build_effects_title(effects)
    key_id = "" if intent.payload.algorithm == NONE else intent.payload.key_id
    return None if title is None else seal_title(title, ctx.control.keys, key_id)


def send_edited_title(ctx: GateContext, request_id: str) -> None:
    """Send the desk the new title of an edited job, taken from the events that this step has written."""
    titles = (event.title for _, _, event, _ in ctx.outputs if isinstance(event, TITLED_EVENTS))
    if (title := next(titles, None)) is not None:
        event = RequestTitle(request_id=request_id, title=title)
        ctx.send(REQUESTS, DEFAULT_DESK, event, derive_id("title", request_id))
