"""Decide who may give a verdict on a request, and who has the capacity to claim it. Pure.

These checks keep people from approving their own agent's jobs, from auditing what they approved, and from counting
twice. A reviewer can also act for somebody who is away, by a delegation or as the deputy in `reviewers.yaml`. Suppose
that Ana serves the request's queue, and has delegated to Ben, who does not. `resolve_voter` then returns:

    for Ana                       Voter("ana")
    for Ben                       Voter("ana", acting_for="ana")
    for the owner of the agent    the fault `own_agent`

Ben takes Ana's place, so the two never count as two approvers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.policies.people.offers import is_barred, list_deciding_queues
from sluicegate.policies.people.terms import AUDITOR
from sluicegate.policies.people.thresholds import Thresholds, list_named_groups
from sluicegate.processors.desk.run_approvers import find_other_step
from sluicegate.processors.desk.state import DeskContext, RequestEntry, ReviewerDuty
from sluicegate.schemas.events import AliasMatched

if TYPE_CHECKING:
    from sluicegate.policies.documents.desk import ReviewerEntry
    from sluicegate.schemas.events import ApprovalRequest

CLAIMS_MAX: Final = 1_000
"""How many requests one person may hold if `reviewers.yaml` sets no lower limit."""
Fault = tuple[str, str]
"""A refusal's code and message."""


class Voter(msgspec.Struct, frozen=True):
    """The person whom a verdict counts for: ``member`` is the reviewer, or the absent person they act for."""

    member: str
    acting_for: str | None = None


def resolve_voter(
    ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, person: str, duty: ReviewerDuty
) -> Voter | Fault:
    """Return whom a person's verdict on a request would count for, or the fault that says why they may not decide."""
    if ctx.control.desk.is_read_only(person):
        return "only_reads", "people with the role `auditor` cannot decide; another person must"
    conflict = _check_conflict(ctx, request, person)
    if conflict is not None:
        return conflict
    if person in get_voters(entry):
        return "already_voted", "you have already decided this request; another person must decide, too"
    thresholds = build_thresholds(ctx, entry, request)
    if thresholds.is_eligible(person):
        return Voter(person)
    for absent in _iter_represented(ctx, entry, person, duty):
        is_eligible = (
            not _check_conflict(ctx, request, absent)
            and absent not in get_voters(entry)
            and ctx.control.desk.has_current_rights(absent, ctx.at_ms)
        )
        if is_eligible and thresholds.is_eligible(absent):
            return Voter(absent, absent)
    if groups := list_named_groups(request.thresholds):
        return "not_in_queue", f"the rules ask for people of `{', '.join(groups)}`; ask one of them, or ask to be added"
    return "not_in_queue", f"you do not serve queue `{entry.queue}`; ask one of its reviewers, or ask to be added"


def _check_conflict(ctx: DeskContext, request: ApprovalRequest, person: str) -> Fault | None:
    """Return a fault if the person has a conflict of interest: they approved the job, or it is their own job."""
    if person in request.approved_by:
        return "own_approval", "you approved this job, so another person must audit it"
    if is_known_as(ctx, person, partial(is_barred, request)) or _is_current_owner(ctx, request, person):
        return "own_agent", "this is your own job; another person must decide"
    if (step := find_other_step(ctx, request, person)) is not None:
        return (
            "already_voted",
            f"you have approved the step `{step}` of this run; another person must decide this",
        )
    return None


def _is_current_owner(ctx: DeskContext, request: ApprovalRequest, person: str) -> bool:
    """Return whether a policy that is newer than the request makes this person the owner of one of its agents."""
    agent_ids = request.agent_id, *(agent.agent_id for agent in request.earlier_agents)
    owners = {*map(ctx.control.get_agent_owner, agent_ids)} - {None, request.agent_owner, *request.excluded}
    return bool(owners) and is_known_as(ctx, person, lambda name: name in owners)


def is_known_as(ctx: DeskContext, person: str, matches: Callable[[str], bool]) -> bool:
    """Return whether one of a person's ids or aliases matches. Use this only to deny access, never to allow it."""
    if any(map(matches, ctx.control.desk.list_ids(person))):
        return True
    if is_match := ctx.control.read_sealed(match_aliases, ctx, person, matches):
        ctx.alias_matches.add(person)
    return is_match


def match_aliases(ctx: DeskContext, person: str, matches: Callable[[str], bool]) -> bool:
    """Return whether a person's user name or e-mail address at the provider matches."""
    account = ctx.control.desk.accounts.get(person)
    return account is not None and any(map(matches, account.aliases))


def journal_alias_matches(ctx: DeskContext) -> None:
    """Journal what the step has learnt from encrypted names, so that an auditor without their key can replay it."""
    for person in sorted(ctx.alias_matches):
        ctx.journal(AliasMatched, person=person)


def get_voters(entry: RequestEntry) -> set[str]:
    """Return everybody who has given a verdict on a request, and those they acted for."""
    return {name for vote in entry.votes for name in (vote.member, vote.ref.approver_id)}


def build_thresholds(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> Thresholds:
    """Return who must approve a request, by its rules and the active policy's people."""
    queues = list_deciding_queues(ctx.control.desk, entry.queues, has_known_queue=entry.has_known_queue)
    return Thresholds(ctx.control.desk, request.rules, request.thresholds, queues)


def _iter_represented(ctx: DeskContext, entry: RequestEntry, person: str, duty: ReviewerDuty) -> Iterator[str]:
    """Yield the people for whom a person may act on this request: first by delegation, then as their deputy."""
    for delegation in duty.acts_for:
        covers_queue = not delegation.queues or not set(delegation.queues).isdisjoint(entry.queues)
        if delegation.until_ms > ctx.at_ms and covers_queue:
            yield delegation.person
    yield from ctx.control.desk.list_represented(person, ctx.at_ms)


def check_capacity(
    ctx: DeskContext, request_id: str, entry: RequestEntry, person: str, duty: ReviewerDuty, claim_slots: int
) -> Fault | None:
    """Return why a person who may decide a request cannot claim it now, or None."""
    holders = entry.get_holders(ctx.at_ms)
    if person in holders:
        return None
    rests_until_ms = duty.get_rest_end_ms(ctx.at_ms)
    if rests_until_ms:
        left_sec = -(-(rests_until_ms - ctx.at_ms) // 1000)  # rounded up
        return "resting", f"you have a break for {left_sec} s more; you keep what you hold, and you can still deny"
    if len(holders) >= claim_slots:
        return (
            "claimed",
            f"claimed by `{', '.join(sorted(holders))}`; choose another request, or wait until it is released",
        )
    limit = ctx.control.desk.claims_max or CLAIMS_MAX
    claims = duty.get_claims(ctx.at_ms)
    if len(claims) >= limit:
        return "at_limit", f"you hold {len(claims)} requests, limit {limit}; decide or release one first"
    return None


def has_eligible_reviewer(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Return whether anybody may decide a request, on duty or not."""
    return any(iter_eligible(ctx, entry, request, ctx.control.desk.people))


def iter_eligible(
    ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest, people: Iterable[ReviewerEntry]
) -> Iterator[str]:
    """Yield the ids of those ``people`` who may decide a request in their own right."""
    thresholds = build_thresholds(ctx, entry, request)
    voted = get_voters(entry)
    for person in people:
        is_eligible = (
            AUDITOR not in person.roles and person.id not in voted and not _check_conflict(ctx, request, person.id)
        )
        if is_eligible and thresholds.is_eligible(person.id):
            yield person.id
