"""Tell whether a request has enough people, and when they are at work. Pure.

`eligibility.py` says who may decide. This module looks at all of these people together, so that the desk can pass on a
request whose people are away, count a deadline in working hours, and tell silence from absence.

An agent can exclude a person by naming them as its user, or by naming a parent. That must not bring anybody else in,
so a request is never passed on while it lacks people because of such a claim.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from sluicegate.policies.people.shifts import add_working_time, is_long_enough, list_duty, list_shifts, subtract
from sluicegate.processors.desk.eligibility import Voter, build_thresholds, iter_eligible, resolve_voter
from sluicegate.processors.desk.state import DeskContext, RequestEntry, is_high_risk, load_duty
from sluicegate.streams.contract.topics import DAY_MS

if TYPE_CHECKING:
    from sluicegate.policies.documents.desk import ReviewerEntry
    from sluicegate.schemas.events import ApprovalRequest

POSTPONED_MS_MAX: Final = 30 * DAY_MS
"""By how much counting in working hours can move a deadline."""


def ignore_claims(request: ApprovalRequest) -> ApprovalRequest:
    """Return the request as it would be if its agent had not named anybody."""
    claimed = request.claimed_people
    user = None if request.on_behalf_of in claimed else request.on_behalf_of
    excluded = [name for name in request.excluded if name not in claimed]
    verified = [agent for agent in request.earlier_agents if agent.is_verified]
    return replace(request, on_behalf_of=user, excluded=excluded, earlier_agents=verified)


def _iter_voters(
    ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, people: Iterable[ReviewerEntry]
) -> Iterator[tuple[ReviewerEntry, str]]:
    """Yield those of these people who may decide, each with the person for whom they count. Deputies come last."""
    by_id = {person.id: person for person in people}
    for name in iter_eligible(ctx, entry, request, [*by_id.values()]):
        yield by_id.pop(name), name
    for name, person in by_id.items():
        duty = load_duty(ctx, name)
        is_deputy = duty.acts_for or ctx.control.desk.list_represented(name, ctx.at_ms)
        if is_deputy and isinstance(voter := resolve_voter(ctx, entry, request, name, duty), Voter):
            yield person, voter.member


def iter_available(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> Iterator[str]:
    """Yield the people for whom somebody can still decide a request before its deadline."""
    terms = ctx.control.desk
    present = (person for person in terms.people if not terms.is_away(person.id, ctx.at_ms, entry.expires_at_ms))
    return (member for _, member in _iter_voters(ctx, entry, request, present))


def has_available_reviewer(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Return whether anybody who may decide a request, also as a delegate, is available before its deadline."""
    return any(iter_available(ctx, entry, request))


def list_approvers(entry: RequestEntry) -> set[str]:
    """Return the people for whom an approval of a request has been counted."""
    return {vote.member for vote in entry.votes if vote.ref.verdict == "approve"}


def is_staffed(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Return whether enough people are available for what a request needs from its current queue."""
    if not request.thresholds:
        return has_available_reviewer(ctx, entry, request)
    available, thresholds = {*iter_available(ctx, entry, request)}, build_thresholds(ctx, entry, request)
    unmet = (one for alternatives in thresholds.list_unmet(available | list_approvers(entry)) for one in alternatives)
    return bool(available) and not any(not one.is_route or entry.queue in thresholds.list_queues(one) for one in unmet)


def is_blocked_by_claim(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Return whether a request lacks people only because its agent has named them. An audit lets nothing run."""
    if not request.claimed_people or request.kind == "audit":
        return False
    return not is_staffed(ctx, entry, request) and is_staffed(ctx, entry, ignore_claims(request))


def find_next_queue(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> str | None:
    """Return the queue to which the desk may escalate a request by itself, if there is one."""
    queue = ctx.control.desk.get_escalation_queue(entry.queue)
    return None if queue is None or is_blocked_by_claim(ctx, entry, request) else queue


def add_waiting_time(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, duration_ms: int) -> int:
    """Return when a request will have waited so much longer, in its people's working hours if its rules say so."""
    if not request.counts_working_hours:
        return ctx.at_ms + duration_ms
    period = ctx.at_ms, ctx.at_ms + duration_ms + POSTPONED_MS_MAX
    terms, ends_ms = ctx.control.desk, []
    # Leave does not stop the clock. A request whose people are away goes to the next queue instead.
    present = (person for person in terms.people if not terms.is_away(person.id, ctx.at_ms, ctx.at_ms + duration_ms))
    voters = [*_iter_voters(ctx, entry, ignore_claims(request), present)]
    for members in build_thresholds(ctx, entry, request).split_by_requirement({member for _, member in voters}):
        people = {repr(person.hours): person for person, member in voters if member in members}.values()
        spans = [span for person in people for span in list_shifts(person, period, ctx.control.find_zone)]
        ends_ms.append(add_working_time(spans or [period], duration_ms) or period[1])
    return max(ends_ms)


def is_silence_enough(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Return whether an overdue request may let its work go on, if its rule or its workflow says so."""
    is_untouched = not entry.votes and not entry.get_holders(ctx.at_ms)
    return is_untouched and not is_high_risk(request) and was_watched(ctx, entry, request)


def was_watched(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Return whether each of a request's rules had somebody on duty who could have objected.

    People whose login has expired do not count, because they may have left the company. Nor do the people of a queue to
    which the request was passed on.
    """
    terms, in_first_queue = ctx.control.desk, replace(entry, queues=entry.queues[:1])
    life = max(request.created_at_ms, entry.opened_at_ms), entry.expires_at_ms
    on_duty, timeout_ms = set(), request.expires_at_ms - request.created_at_ms
    for person, member in _iter_voters(ctx, in_first_queue, request, terms.people):
        duty = load_duty(ctx, person.id)
        spans = subtract(
            list_duty(terms, person, life, ctx.control.find_zone), (duty.away_since_ms, duty.away_until_ms)
        )
        if is_long_enough(spans, timeout_ms) and not terms.must_log_in(person.id, ctx.at_ms):
            on_duty.add(member)
    return all(build_thresholds(ctx, in_first_queue, request).split_by_requirement(on_duty))
