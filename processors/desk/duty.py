"""Who is on duty: people take a rest, come back, and delegate to others. Pure."""

from __future__ import annotations

from typing import Final

from sluicegate.processors.desk.resolve import refuse, spoken
from sluicegate.processors.desk.rights import Fault
from sluicegate.processors.desk.state import Acting, DeskTurn, OnDuty, duty_of, save_duty
from sluicegate.schemas.events import Duty, DutyChanged

LASTS_MS_MAX: Final = 30 * 24 * 3600 * 1000
"""How long a rest or a delegation may last. Use `reviewers.yaml` for longer ones."""
ACTS_FOR_MAX: Final = 20
"""For how many people one person may act."""


def on_duty(turn: DeskTurn, event: Duty) -> None:
    """Change a person's duty, as they say themselves or a lead says."""
    said = spoken(turn, event, "duty change", event.duty_id, None)
    if said is None:
        return
    fault = _fault(turn, event, said)
    if fault is None:
        fault = _change(turn, event)
    if fault is not None:
        refuse(turn, "duty", event.duty_id, *fault, None, f"person/{said}")
        return
    if event.word in ("rest", "delegate"):
        turn.card.count_duty(event.until_ms or 0)
    turn.journal(
        DutyChanged,
        duty_id=event.duty_id,
        word=event.word,
        person=event.person,
        by=f"person/{said}",
        to=event.to,
        queues=event.queues,
        until_ms=event.until_ms,
        reason=event.reason,
    )


def _fault(turn: DeskTurn, event: Duty, said: str) -> Fault | None:
    terms = turn.control.desk
    known = {person.id for person in terms.people}
    if event.person not in known:
        return "unknown_person", f"there is no reviewer `{event.person}` with a key; see `reviewers.yaml`"
    if event.person != said and (event.word not in ("rest", "back") or not terms.is_lead(said)):
        return "not_yours", f"only `{event.person}` can do that; a lead can only start or end a rest"
    if event.word in ("rest", "delegate"):
        until_ms = event.until_ms or 0
        if not turn.at_ms < until_ms <= turn.at_ms + LASTS_MS_MAX:
            return "bad_until", "set an end time within the next 30 days"
    if event.word in ("delegate", "undelegate") and (event.to not in known or event.to == event.person):
        return "unknown_person", f"`{event.to or ''}` cannot act for `{event.person}`; name another reviewer with a key"
    unknown = [queue for queue in event.queues if queue not in terms.queues]
    return ("unknown_queue", f"there is no queue `{unknown[0]}` in reviewers.yaml") if unknown else None


def _change(turn: DeskTurn, event: Duty) -> Fault | None:
    """Write the change. Nobody can end a rest that `reviewers.yaml` requires."""
    person = event.to if event.word in ("delegate", "undelegate") and event.to else event.person
    duty = duty_of(turn, person)
    if event.word == "rest":
        duty.away_until_ms = event.until_ms or 0
    elif event.word == "back":
        duty.away_until_ms = 0
    else:
        fault = _acting(duty, event, turn.at_ms)
        if fault is not None:
            return fault
    save_duty(turn, person, duty)
    return None


def _acting(duty: OnDuty, event: Duty, at_ms: int) -> Fault | None:
    others = [each for each in duty.acts_for if each.person != event.person and each.until_ms > at_ms]
    if event.word == "undelegate":
        duty.acts_for = others
        return None
    if len(others) >= ACTS_FOR_MAX:
        return "acts_for_too_many", f"`{event.to}` already acts for {ACTS_FOR_MAX} people; name another person"
    duty.acts_for = [*others, Acting(event.person, sorted({*event.queues}), event.until_ms or 0)]
    return None
