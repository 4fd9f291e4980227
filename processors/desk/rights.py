"""Who may decide a request, and who has capacity for it. Pure.

People decide for themselves or for somebody who is away: by a delegation, or as the deputy in `reviewers.yaml`. Someone
who acts for another takes that person's place, so the two never count as two people.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.policies.people.offers import is_barred
from sluicegate.policies.people.terms import AUDITOR
from sluicegate.policies.people.thresholds import Thresholds
from sluicegate.processors.desk.state import DeskTurn, OnDuty, Open, duty_of

if TYPE_CHECKING:
    from sluicegate.policies.documents.desk import ReviewerEntry
    from sluicegate.schemas.events import ApprovalRequest

CLAIMS_MAX: Final = 1_000
"""How many requests one person may hold if `reviewers.yaml` sets no lower limit."""
Fault = tuple[str, str]
"""A refusal's code and message."""


class Place(msgspec.Struct, frozen=True):
    """Whose approval a verdict counts as: ``member`` is the person themselves, or the one they act for."""

    member: str
    acting_for: str | None = None


def place_of(turn: DeskTurn, entry: Open, request: ApprovalRequest, person: str, duty: OnDuty) -> Place | Fault:
    """As whom a person may decide a request, or why they may not."""
    if turn.control.desk.only_reads(person):
        return "only_reads", "people with the role `auditor` cannot decide; another person must"
    own = _own_fault(turn, request, person)
    if own is not None:
        return own
    if person in heard(entry):
        return "already_voted", "you have already decided this request; another person must decide, too"
    asked, queues = thresholds_of(turn, request), _served(turn, entry)
    if asked.takes(person, queues, entry.queues[0]):
        return Place(person)
    for absent in _acts_for(turn, entry, person, duty):
        free = not _own_fault(turn, request, absent) and absent not in heard(entry) and _still_known(turn, absent)
        if free and asked.takes(absent, queues, entry.queues[0]):
            return Place(absent, absent)
    return "not_in_queue", f"you do not serve queue `{entry.queue}`; ask one of its reviewers, or ask to be added"


def _still_known(turn: DeskTurn, person: str) -> bool:
    """Whether the desk can rely on somebody's rights. After their login has expired, they may have lost a group."""
    account = turn.control.desk.accounts.get(person)
    return account is None or not account.groups or not turn.control.desk.must_log_in(person, turn.at_ms)


def _own_fault(turn: DeskTurn, request: ApprovalRequest, person: str) -> Fault | None:
    if person in request.approved_by:
        return "own_approval", "you approved this job, so another person must audit it"
    if any(is_barred(request, name) for name in turn.control.desk.names_of(person)):
        return "own_agent", "this is your own job; another person must decide"
    return None


def heard(entry: Open) -> set[str]:
    """Everybody who has decided a request, and those they acted for."""
    return {name for vote in entry.votes for name in (vote.member, vote.ref.approver_id)}


def _served(turn: DeskTurn, entry: Open) -> list[str]:
    """The queues whose people may decide a request.

    A queue that is not in `reviewers.yaml` is open to everybody. If it was there when the request came, it is open to
    nobody: renaming a queue must not open its requests to all.
    """
    return [queue for queue in entry.queues if not entry.described or queue in turn.control.desk.queues]


def thresholds_of(turn: DeskTurn, request: ApprovalRequest) -> Thresholds:
    """Who must approve a request, by its rules and the active policy's people."""
    return Thresholds(turn.control.desk, request.rules, request.thresholds)


def _acts_for(turn: DeskTurn, entry: Open, person: str, duty: OnDuty) -> Iterator[str]:
    for acting in duty.acts_for:
        if acting.until_ms > turn.at_ms and (not acting.queues or not set(acting.queues).isdisjoint(entry.queues)):
            yield acting.person
    yield from turn.control.desk.stands_in_for(person, turn.at_ms)


def room_fault(turn: DeskTurn, request_id: str, entry: Open, person: str, duty: OnDuty, places: int) -> Fault | None:
    """Why a person who may decide a request cannot take it now, or None."""
    held = entry.held_by(turn.at_ms)
    if person in held:
        return None
    rests_until_ms = duty.rests_until_ms(turn.at_ms)
    if rests_until_ms:
        left_sec = -(-(rests_until_ms - turn.at_ms) // 1000)
        return "resting", f"you have a rest for {left_sec} s more; you keep what you hold, and you can still deny"
    if len(held) >= places:
        return (
            "claimed",
            f"claimed by `{', '.join(sorted(held))}`; choose another request, or wait until it is released",
        )
    limit = turn.control.desk.claims_max or CLAIMS_MAX
    holds = duty.holds(turn.at_ms)
    if len(holds) >= limit:
        return "at_limit", f"you hold {len(holds)} requests, limit {limit}; decide or release one first"
    return None


def somebody_is_there(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> bool:
    """Whether anybody who may decide a request, also for others, is back before its deadline."""
    terms = turn.control.desk
    here = [each for each in terms.people if not terms.is_away(each.id, turn.at_ms, entry.expires_at_ms)]
    return any(_own_fault(turn, request, person) is None for person in _able(turn, entry, request, here)) or any(
        isinstance(place_of(turn, entry, request, each.id, duty_of(turn, each.id)), Place) for each in here
    )


def somebody_may(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> bool:
    """Whether anybody may decide a request, on duty or not."""
    return any(_able(turn, entry, request, turn.control.desk.people))


def somebody_could_answer(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> bool:
    """As `somebody_may`, without those whose login has expired: they may have left the company."""
    terms = turn.control.desk
    return any(not terms.must_log_in(person, turn.at_ms) for person in _able(turn, entry, request, terms.people))


def _able(turn: DeskTurn, entry: Open, request: ApprovalRequest, people: Iterable[ReviewerEntry]) -> Iterator[str]:
    """Those of these people who may decide a request for themselves."""
    asked, queues, voted = thresholds_of(turn, request), _served(turn, entry), heard(entry)
    for person in people:
        free = AUDITOR not in person.roles and person.id not in voted and not _own_fault(turn, request, person.id)
        if free and asked.takes(person.id, queues, entry.queues[0]):
            yield person.id
