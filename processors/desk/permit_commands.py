"""Check a reviewer's command to give or revoke a permit, and forward it to the gate. Pure.

A permit lets similar jobs run without asking again (`processors/gate/permits.py`). The desk checks the person, and the
gate then checks the permit. Every reviewer without the role `auditor` may revoke a permit, because that only makes the
gate stricter. To give a permit, a person must be allowed to approve the job that it comes from.

A command to give a permit repeats the offer's queue and excluded people. The desk relies on these values, and the gate
refuses the command if they differ from the offer.
"""

from __future__ import annotations

from sluicegate.policies.rules.intents import NAME_CHARS_MAX
from sluicegate.processors.desk import scores
from sluicegate.processors.desk.eligibility import Fault, is_known_as
from sluicegate.processors.desk.handling import NOTE_CHARS_MAX
from sluicegate.processors.desk.resolve import authenticate_person, refuse
from sluicegate.processors.desk.state import DeskContext
from sluicegate.schemas.events import PermitCommand, PermitCommandAccepted, PermitCommandForwarded
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import RESOLUTIONS


def on_permit_command(ctx: DeskContext, event: PermitCommand) -> None:
    """Pass a command on to the gate, or refuse it with the reason."""
    person = authenticate_person(ctx, event, "permit", event.command_id, None)
    if person is None:
        return
    if (fault := _check_command(ctx, event, person)) is not None:
        refuse(ctx, "permit", event.command_id, *fault, None, f"person/{person}")
        return
    scores.remember_permit(ctx, [person], event.agent_id, event.permit)
    accepted = ctx.journal(
        PermitCommandAccepted,
        command_id=event.command_id,
        action=event.action,
        agent_id=event.agent_id,
        permit_id=event.permit_id,
        by=person,
    )
    forwarded = PermitCommandForwarded(
        action=event.action,
        agent_id=event.agent_id,
        permit_id=event.permit_id,
        by=person,
        reason=event.reason,
        permit=event.permit,
        queue=event.queue,
        excluded=event.excluded,
    )
    ctx.send(RESOLUTIONS, event.agent_id, forwarded, derive_id("permit-command", ctx.key, accepted.seq))


def _check_command(ctx: DeskContext, event: PermitCommand, person: str) -> Fault | None:
    terms = ctx.control.desk
    if terms.is_read_only(person):
        return "only_reads", "people with the role `auditor` cannot change permits; another person must"
    if len(event.reason or "") > NOTE_CHARS_MAX or max(len(event.permit_id), len(event.agent_id)) > NAME_CHARS_MAX:
        return "too_long", f"a reason has at most {NOTE_CHARS_MAX} characters, and an id {NAME_CHARS_MAX}"
    if ctx.control.policy.get_agent(event.agent_id) is None:
        return "unknown_agent", f"the policy has no agent `{event.agent_id}`, so its permits have ended"
    if event.action == "give" and is_known_as(ctx, person, lambda name: name in event.excluded):
        return "own_agent", "this is your own job; another person must give the permit"
    if event.action == "give" and not terms.can_serve(person, event.queue):
        return "not_in_queue", "you do not serve the queue of this job; ask one of its reviewers"
    return scores.check_permit_giver(ctx, person) if event.action == "give" else None
