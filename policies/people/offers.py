"""List the open requests that a reviewer could take, with the most urgent first. Pure.

The web UI and `approvals next` use this list. Urgency is the time that is left, divided by the weight of the request's
risk tier. For example, a high-risk request with 30 minutes left (30 / 4) comes before a low-risk request with 10
minutes left (10 / 1).

The search runs outside the desk, on all open requests. A reviewer takes a request by *claiming* it. The desk checks
each claim again, and refuses it if something has changed in the meantime.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from operator import attrgetter
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from msgspec import msgpack

from sluicegate.policies.people.thresholds import CountedVerdict, Thresholds
from sluicegate.schemas.records import RiskTier, RuleRef, Threshold, VerdictKind

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms

TIER_WEIGHTS: Final[Mapping[RiskTier, int]] = {"high": 4, "medium": 2, "low": 1}
"""The remaining time of a request is divided by these weights, so requests with a higher risk come earlier."""


class HoldLike(Protocol):
    """A person's claim on a request, or their snooze of it."""

    @property
    def person(self) -> str: ...


class VoteLike(Protocol):
    """A verdict that counted."""

    @property
    def person(self) -> str: ...
    @property
    def acting_for(self) -> str | None: ...
    @property
    def verdict(self) -> VerdictKind: ...


class DelegationLike(Protocol):
    """A delegation: another person acts for the absent one, in some queues or in all."""

    @property
    def absent(self) -> str: ...
    @property
    def queues(self) -> Sequence[str]: ...


class RequestParties(Protocol):
    """The people involved in a request, who must therefore not decide it."""

    @property
    def agent_owner(self) -> str | None: ...
    @property
    def on_behalf_of(self) -> str | None: ...
    @property
    def excluded(self) -> Sequence[str]: ...
    @property
    def approved_by(self) -> Sequence[str]: ...
    @property
    def confirmer(self) -> str | None: ...


class Offer(RequestParties, Protocol):
    """An open request, as clients see it."""

    @property
    def queues(self) -> Sequence[str]: ...
    @property
    def has_known_queue(self) -> bool: ...
    @property
    def rules(self) -> Sequence[str]: ...
    @property
    def thresholds(self) -> Sequence[Threshold]: ...
    @property
    def tier(self) -> RiskTier: ...
    @property
    def created_at_ms(self) -> int: ...
    @property
    def expires_at_ms(self) -> int: ...
    @property
    def escalates_at_ms(self) -> int | None: ...
    @property
    def votes(self) -> Sequence[VoteLike]: ...
    @property
    def claims(self) -> Sequence[HoldLike]: ...
    @property
    def snoozed(self) -> Sequence[HoldLike]: ...


OfferT = TypeVar("OfferT", bound=Offer)


def can_decide(
    terms: DeskTerms, offer: Offer, person: str, acts_for: Iterable[DelegationLike] = (), at_ms: int = 0
) -> bool:
    """Return whether a person may decide a request, for themselves or as a deputy."""
    voters = {name for vote in offer.votes for name in (vote.person, vote.acting_for)}

    def is_involved(someone: str) -> bool:
        return someone in voters or any(is_barred(offer, name) for name in terms.list_names(someone))

    thresholds = _build_thresholds(terms, offer)
    return is_eligible_or_deputy(terms, thresholds, offer.queues, is_involved, person, acts_for, at_ms)


def is_eligible_or_deputy(
    terms: DeskTerms,
    thresholds: Thresholds,
    queues: Sequence[str],
    is_involved: Callable[[str], bool],
    person: str,
    acts_for: Iterable[DelegationLike],
    at_ms: int,
) -> bool:
    """Return whether a person counts for a request, or acts for somebody who does. Neither may be involved in it."""
    if is_involved(person) or terms.is_read_only(person):
        return False
    if thresholds.is_eligible(person):
        return True
    absent = [
        delegation.absent for delegation in acts_for if not delegation.queues or set(delegation.queues) & set(queues)
    ]
    return any(
        not is_involved(principal) and terms.has_current_rights(principal, at_ms) and thresholds.is_eligible(principal)
        for principal in (*absent, *terms.list_represented(person, at_ms))
    )


def list_parties(request: RequestParties) -> tuple[str | None, ...]:
    """Return the names of the people who are involved in a request, except for a developer who may confirm it."""
    parties = (request.agent_owner, request.on_behalf_of, *request.excluded, *request.approved_by)
    return parties if request.confirmer is None else tuple(name for name in parties if name != request.confirmer)


def is_barred(request: RequestParties, person: str) -> bool:
    """Return whether a person must not decide a request, because they own its agent or are otherwise involved."""
    return person in list_parties(request)


def list_deciding_queues(terms: DeskTerms, queues: Sequence[str], *, has_known_queue: bool) -> list[str]:
    """Return those of a request's queues whose people may decide it.

    Normally, everybody may serve a queue that is not in `reviewers.yaml`. But if the request arrived in a listed queue,
    queues that are no longer listed are left out. Otherwise removing a queue would open its requests to everybody.
    """
    return [queue for queue in queues if not has_known_queue or queue in terms.queues]


def _build_thresholds(terms: DeskTerms, offer: Offer) -> Thresholds:
    rule_parts = [rule.partition("/") for rule in offer.rules]
    rules = [
        RuleRef(layer=layer, id=rule, content_hash="", decision="REQUIRE_APPROVAL") for layer, _, rule in rule_parts
    ]
    queues = list_deciding_queues(terms, offer.queues, has_known_queue=offer.has_known_queue)
    return Thresholds(terms, rules, offer.thresholds, queues)


def has_free_claim_slot(terms: DeskTerms, offer: Offer) -> bool:
    """Return whether one more person may claim a request."""
    if not offer.claims:
        return True
    votes = [CountedVerdict(vote.acting_for or vote.person, vote.verdict) for vote in offer.votes]
    missing_approvals = sum(_build_thresholds(terms, offer).count_missing(votes).values())
    return len(offer.claims) < max(1, missing_approvals)


def can_decide_alone(
    terms: DeskTerms, offer: Offer, person: str, acts_for: Iterable[DelegationLike] = (), at_ms: int = 0
) -> bool:
    """Return whether one approval of an eligible person ends a request. Only such an approval can have edits."""
    if offer.votes or (offer.tier == "high" and terms.second_review_rate > 0):
        return False
    thresholds = _build_thresholds(terms, offer)
    absent = [*(delegation.absent for delegation in acts_for), *terms.list_represented(person, at_ms)]
    member = next(filter(thresholds.is_eligible, (person, *absent)), person)
    return not thresholds.count_missing([CountedVerdict(member, "approve")])


def list_claimable(
    terms: DeskTerms,
    requests: Iterable[OfferT],
    person: str,
    acts_for: Iterable[DelegationLike] = (),
    at_ms: int = 0,
) -> list[OfferT]:
    """Return the requests that a person could claim now, the most urgent first.

    The most urgent one has the least time until it escalates or expires, weighted by `TIER_WEIGHTS`; then the oldest
    comes first. Requests that the person has claimed or snoozed are left out.
    """
    delegations = tuple(acts_for)
    cache: dict[Hashable, bool] = {}

    def is_claimable(request: Offer) -> bool:
        if request.claims or request.snoozed or request.votes:
            return (
                all(hold.person != person for hold in (*request.claims, *request.snoozed))
                and can_decide(terms, request, person, delegations, at_ms)
                and has_free_claim_slot(terms, request)
            )
        # In a long queue most requests are untouched and alike, so the result is cached.
        cache_key = _make_cache_key(request)
        is_allowed = cache.get(cache_key)
        if is_allowed is None:
            is_allowed = cache[cache_key] = can_decide(terms, request, person, delegations, at_ms)
        return is_allowed

    def weighted_time_left(request: Offer) -> float:
        due_ms = request.expires_at_ms
        if request.escalates_at_ms and request.escalates_at_ms < due_ms:
            due_ms = request.escalates_at_ms
        return (due_ms - at_ms) / TIER_WEIGHTS[request.tier] if due_ms > at_ms else 0.0

    claimable = [request for request in requests if is_claimable(request)]
    # Two stable sorts: a tuple for each request would trigger the garbage collector, which then stalls a web UI.
    claimable.sort(key=attrgetter("created_at_ms"))
    return sorted(claimable, key=weighted_time_left)


def _make_cache_key(offer: Offer) -> Hashable:
    """Return a cache key of everything that `can_decide` reads from a request without votes."""
    base_key = offer.agent_owner, offer.on_behalf_of, tuple(offer.queues), offer.has_known_queue, tuple(offer.rules)
    if offer.excluded or offer.approved_by or offer.thresholds or offer.confirmer:
        return base_key, list_parties(offer), msgpack.encode(offer.thresholds)
    return base_key
