"""Record when reviewers are away and who acts for them. Pure.

A `Duty` event has one of four actions:

    rest         begin a break, during which the person cannot claim more requests
    back         end that break
    delegate     let another reviewer decide for the person, in some queues or in all
    undelegate   end that delegation

People sign their own changes. A lead may also begin or end another person's break.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.desk.eligibility import Fault
from sluicegate.processors.desk.resolve import authenticate_person, refuse
from sluicegate.processors.desk.state import Delegation, DeskContext, ReviewerDuty, load_duty, save_duty
from sluicegate.schemas.events import Duty, DutyChanged

DURATION_MS_MAX: Final = 30 * 24 * 3600 * 1000
"""How long a break or a delegation may last. Use `reviewers.yaml` for longer ones."""
DELEGATIONS_MAX: Final = 20
"""The most people for whom one reviewer may act."""


def on_duty(ctx: DeskContext, event: Duty) -> None:
    """Apply a change of duty that the person or a lead has signed."""
    signer = authenticate_person(ctx, event, "duty change", event.duty_id, None)
    if signer is None:
        return
    fault = _check_duty_change(ctx, event, signer)
    if fault is None:
        fault = _apply_duty_change(ctx, event)
    if fault is not None:
        refuse(ctx, "duty", event.duty_id, *fault, None, f"person/{signer}")
        return
    if event.action in ("rest", "delegate"):
        ctx.state.count_duty(event.until_ms or 0)
    ctx.journal(
        DutyChanged,
        duty_id=event.duty_id,
        action=event.action,
        person=event.person,
        by=f"person/{signer}",
        to=event.to,
        queues=event.queues,
        until_ms=event.until_ms,
        reason=event.reason,
    )


def _check_duty_change(ctx: DeskContext, event: Duty, signer: str) -> Fault | None:
    terms = ctx.control.desk
    reviewer_ids = {person.id for person in terms.people}
    if event.person not in reviewer_ids:
        return "unknown_person", f"there is no reviewer `{event.person}` with a key; see `reviewers.yaml`"
    is_about_break = event.action in ("rest", "back")
    if event.person != signer and not (is_about_break and terms.is_lead(signer)):
        return "not_yours", f"only `{event.person}` can do that; a lead can only start or end a break"
    if event.action in ("rest", "delegate"):
        until_ms = event.until_ms or 0
        if not ctx.at_ms < until_ms <= ctx.at_ms + DURATION_MS_MAX:
            return "bad_until", "set an end time within the next 30 days"
    if event.action in ("delegate", "undelegate") and (event.to not in reviewer_ids or event.to == event.person):
        return "unknown_person", f"`{event.to or ''}` cannot act for `{event.person}`; name another reviewer with a key"
    unknown = [queue for queue in event.queues if queue not in terms.queues]
    return ("unknown_queue", f"there is no queue `{unknown[0]}` in reviewers.yaml") if unknown else None


def _apply_duty_change(ctx: DeskContext, event: Duty) -> Fault | None:
    """Write the change. Nobody can end a break that `reviewers.yaml` requires."""
    # A delegation is stored with the delegate, whose entry is read when they give a verdict.
    person = event.to if event.action in ("delegate", "undelegate") and event.to else event.person
    duty = load_duty(ctx, person)
    if event.action == "rest":
        if duty.away_until_ms < ctx.at_ms:
            duty.away_since_ms = ctx.at_ms
        duty.away_until_ms = event.until_ms or 0
    elif event.action == "back":
        duty.away_until_ms = min(duty.away_until_ms, ctx.at_ms)
    else:
        fault = _update_delegation(duty, event, ctx.at_ms)
        if fault is not None:
            return fault
    save_duty(ctx, person, duty)
    return None


def _update_delegation(duty: ReviewerDuty, event: Duty, at_ms: int) -> Fault | None:
    """Add, replace or remove a delegation in ``duty``, which is the entry of the delegate."""
    others = [
        delegation for delegation in duty.acts_for if delegation.person != event.person and delegation.until_ms > at_ms
    ]
    if event.action == "undelegate":
        duty.acts_for = others
        return None
    if len(others) >= DELEGATIONS_MAX:
        return "acts_for_too_many", f"`{event.to}` already acts for {DELEGATIONS_MAX} people; name another person"
    duty.acts_for = [*others, Delegation(event.person, sorted({*event.queues}), event.until_ms or 0)]
    return None
