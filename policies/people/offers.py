"""Which open requests a person could take, and in which order. Pages and `approvals next` use it.

The search runs outside the desk, on all open requests. The desk checks each claim again, and refuses it if something
has changed. Pure.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from operator import attrgetter
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from msgspec.structs import astuple

from sluicegate.policies.people.thresholds import Said, Thresholds
from sluicegate.schemas.records import RuleRef, Threshold, TierWord, VerdictWord

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms

WEIGHTS: Final[Mapping[TierWord, int]] = {"high": 4, "medium": 2, "low": 1}
"""The weight of the remaining time by tier: a request of tier high comes first even with four times as much time left.
"""


class Held(Protocol):
    """A person holds a request, or has put it off, until a time."""

    @property
    def person(self) -> str: ...


class Voted(Protocol):
    """A verdict that counted."""

    @property
    def person(self) -> str: ...
    @property
    def acting_for(self) -> str | None: ...
    @property
    def verdict(self) -> VerdictWord: ...


class Absent(Protocol):
    """A person for whom another one acts, in some queues or in all."""

    @property
    def absent(self) -> str: ...
    @property
    def queues(self) -> Sequence[str]: ...


class Concerned(Protocol):
    """The people who must not decide a request because it is their own."""

    @property
    def agent_owner(self) -> str | None: ...
    @property
    def on_behalf_of(self) -> str | None: ...
    @property
    def excluded(self) -> Sequence[str]: ...
    @property
    def approved_by(self) -> Sequence[str]: ...


class Offer(Concerned, Protocol):
    """An open request, as clients see it."""

    @property
    def queues(self) -> Sequence[str]: ...
    @property
    def rules(self) -> Sequence[str]: ...
    @property
    def thresholds(self) -> Sequence[Threshold]: ...
    @property
    def tier(self) -> TierWord: ...
    @property
    def created_at_ms(self) -> int: ...
    @property
    def expires_at_ms(self) -> int: ...
    @property
    def escalates_at_ms(self) -> int | None: ...
    @property
    def votes(self) -> Sequence[Voted]: ...
    @property
    def claims(self) -> Sequence[Held]: ...
    @property
    def snoozed(self) -> Sequence[Held]: ...


SomeOffer = TypeVar("SomeOffer", bound=Offer)


def may_decide(terms: DeskTerms, offer: Offer, person: str, acts_for: Iterable[Absent] = (), at_ms: int = 0) -> bool:
    """Whether a person may decide a request, for themselves or as a deputy."""
    heard = {name for vote in offer.votes for name in (vote.person, vote.acting_for)}
    if is_barred(offer, person) or person in heard or terms.only_reads(person):
        return False
    asked = _thresholds(terms, offer)
    home = offer.queues[0]
    if asked.takes(person, offer.queues, home):
        return True
    absent = [each.absent for each in acts_for if not each.queues or set(each.queues) & set(offer.queues)]
    return any(
        not is_barred(offer, each) and each not in heard and asked.takes(each, offer.queues, home)
        for each in (*absent, *terms.stands_in_for(person, at_ms))
    )


def is_barred(request: Concerned, person: str) -> bool:
    """Whether a request is a person's own, or about something that they took part in."""
    return person in (request.agent_owner, request.on_behalf_of, *request.excluded, *request.approved_by)


def _thresholds(terms: DeskTerms, offer: Offer) -> Thresholds:
    named = [rule.partition("/") for rule in offer.rules]
    rules = [RuleRef(layer=layer, id=rule, content_hash="", decision="REQUIRE_APPROVAL") for layer, _, rule in named]
    return Thresholds(terms, rules, offer.thresholds)


def has_room(terms: DeskTerms, offer: Offer) -> bool:
    """Whether one more person may claim a request."""
    if not offer.claims:
        return True
    said = [Said(vote.acting_for or vote.person, vote.verdict) for vote in offer.votes]
    return len(offer.claims) < max(1, sum(_thresholds(terms, offer).missing(said).values()))


def offered(
    terms: DeskTerms,
    requests: Iterable[SomeOffer],
    person: str,
    acts_for: Iterable[Absent] = (),
    at_ms: int = 0,
) -> list[SomeOffer]:
    """The requests that a person could claim now, the most urgent first.

    The most urgent one has the least time until it escalates or expires, weighted by `WEIGHTS`; then the oldest comes
    first. Requests that the person holds or has put off are left out.
    """
    acting = tuple(acts_for)
    answers: dict[Hashable, bool] = {}

    def is_free(request: Offer) -> bool:
        if request.claims or request.snoozed or request.votes:
            return (
                all(each.person != person for each in (*request.claims, *request.snoozed))
                and may_decide(terms, request, person, acting, at_ms)
                and has_room(terms, request)
            )
        # A long queue has many requests that nobody has touched, of few kinds.
        kind = _kind(request)
        answer = answers.get(kind)
        if answer is None:
            answer = answers[kind] = may_decide(terms, request, person, acting, at_ms)
        return answer

    def urgency(request: Offer) -> float:
        due_ms = request.expires_at_ms
        if request.escalates_at_ms and request.escalates_at_ms < due_ms:
            due_ms = request.escalates_at_ms
        return (due_ms - at_ms) / WEIGHTS[request.tier] if due_ms > at_ms else 0.0

    free = [request for request in requests if is_free(request)]
    # Two stable sorts: a tuple for each request would start the garbage collector, which then stalls a page.
    free.sort(key=attrgetter("created_at_ms"))
    return sorted(free, key=urgency)


def _kind(offer: Offer) -> Hashable:
    """All that `may_decide` reads of a request without votes."""
    usual = offer.agent_owner, offer.on_behalf_of, tuple(offer.queues), tuple(offer.rules)
    if offer.excluded or offer.approved_by or offer.thresholds:
        return usual, (*offer.excluded, *offer.approved_by), *map(astuple, offer.thresholds)
    return usual
