"""Count the verdicts on a request, to tell whether enough people have approved or denied it. Pure.

A *threshold* is a number of different people, optionally from certain queues or roles. Suppose that two rules hold a
job:

    large-refund:  thresholds: [{ approve: 2, from: [finance] }, { approve: 1, from: [cfo] }]
    new-customer:  no thresholds

Every rule must be met, and one threshold of a rule is enough. So `large-refund` needs two people from `finance`, or one
person with the role `cfo`. A rule without thresholds needs one person, who may count for other rules too. So the CFO's
approval alone would meet both.

If `new-customer` were in another layer and named the queue `sales`, the two rules would need different people. Whether
the approvers can be divided in that way is a bipartite matching, which `count_unfilled` solves with augmenting paths.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import product
from typing import TYPE_CHECKING

import msgspec

from sluicegate.schemas.records import RuleRef, Threshold, VerdictKind

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.schemas.events import ApprovalRequest


class CountedVerdict(msgspec.Struct, frozen=True):
    """A verdict that counts. ``member`` is the voter or, if a deputy voted, the person whom the deputy represents."""

    member: str
    verdict: VerdictKind


def list_named_groups(thresholds: Iterable[Threshold]) -> list[str]:
    """Return the queues and roles whose people a request asks for by name, sorted."""
    return sorted({group for threshold in thresholds for group in threshold.groups})


def list_asked_groups(request: ApprovalRequest) -> set[str]:
    """Return the queues and roles whose people may decide a new request."""
    asks_queue = _needs_any_one(request.rules, request.thresholds) or not all(one.groups for one in request.thresholds)
    return {*list_named_groups(request.thresholds), *([request.queue] if asks_queue else [])}


def _needs_any_one(rules: Iterable[RuleRef], thresholds: Iterable[Threshold]) -> bool:
    named = {(threshold.layer, threshold.rule) for threshold in thresholds}
    return not named or any((rule.layer, rule.id) not in named for rule in rules)


def group_alternatives(thresholds: Iterable[Threshold]) -> list[list[Threshold]]:
    """Return the requirements of a request. All must be met, each by one of its thresholds.

    A rule is one requirement, unless a missing fact or a claim has routed it to several queues.
    """
    by_rule: dict[tuple[str, str], list[Threshold]] = {}
    for threshold in thresholds:
        by_rule.setdefault((threshold.layer, threshold.rule), []).append(threshold)
    return [
        [one for one in own if not one.is_route or one.groups[:1] == [queue]]
        for own in by_rule.values()
        for queue in dict.fromkeys(name for one in own if one.is_route for name in one.groups) or [""]
    ]


class Thresholds:
    """The requirements of all rules of one request. ``queues`` are those that it has been in, in that order."""

    def __init__(
        self, terms: DeskTerms, rules: Iterable[RuleRef], thresholds: Sequence[Threshold], queues: Sequence[str] = ()
    ) -> None:
        self._terms, self._thresholds, self._queues = terms, thresholds, queues
        self._requirements = group_alternatives(thresholds)
        self._needs_any_one = _needs_any_one(rules, thresholds)

    def is_eligible(self, person: str) -> bool:
        """Return whether a person's verdict counts."""
        accepts_any_member = self._needs_any_one or any(not threshold.groups for threshold in self._thresholds)
        if accepts_any_member and any(self._terms.can_serve(person, queue, self._queues[0]) for queue in self._queues):
            return True
        return any(self._counts_for(person, threshold) for threshold in self._thresholds if threshold.groups)

    def count_missing(self, votes: Collection[CountedVerdict]) -> Mapping[str, int]:
        """Return how many more people each unmet rule needs at most; empty when all rules are met.

        Rules without thresholds count together under an empty name.
        """
        approvers = {vote.member for vote in votes if vote.verdict == "approve"}
        missing: Counter[str] = Counter()
        for alternatives in self.list_unmet(approvers):
            # The result limits how many people may claim the request at once, so it leaves room for the alternative
            # that needs the most.
            shortfalls = (one.approve - len(self._select(approvers, one)) for one in alternatives)
            missing[f"{alternatives[0].layer}/{alternatives[0].rule}"] += max(1, *shortfalls)
        if self._needs_any_one and not approvers:
            missing[""] = 1
        return missing

    def list_unmet(self, approvers: Collection[str]) -> list[list[Threshold]]:
        """Return the requirements that these people's approvals do not meet, or for which one would count twice."""
        reached = [
            [one for one in alternatives if len(self._select(approvers, one)) >= one.approve]
            for alternatives in self._requirements
        ]
        if not all(reached):
            return [alternatives for alternatives, met in zip(self._requirements, reached, strict=True) if not met]
        # Several requirements of one layer stem from doubt about which of them applies, so they may share people.
        by_layer: dict[str, list[list[Threshold]]] = {}
        for alternatives in reached:
            if all(one.groups and not one.allows_same_person for one in alternatives):
                by_layer.setdefault(alternatives[0].layer, []).append(alternatives)
        for together in product(*by_layer.values()):
            if not any(self._can_divide(approvers, chosen) for chosen in product(*together)):
                return [*together]
        return []

    def is_needed(self, person: str, approvers: Collection[str]) -> bool:
        """Return False if requirements are unmet after these approvals, and an eligible person counts for none."""
        unmet = [threshold for alternatives in self.list_unmet(approvers) for threshold in alternatives]
        return not unmet or any(self._select([person], threshold) for threshold in unmet)

    def split_by_requirement(self, people: Collection[str]) -> list[set[str]]:
        """Return, for each requirement, those of these eligible people who count for it."""
        groups = [{name for one in own for name in self._select(people, one)} for own in self._requirements]
        return groups or [{*people}]

    def is_denied(self, votes: Collection[CountedVerdict]) -> bool:
        """Return whether enough people have denied the request for one of its rules."""
        deniers = {vote.member for vote in votes if vote.verdict == "deny"}
        if self._needs_any_one and deniers:
            return True
        return any(len(self._select(deniers, threshold)) >= threshold.deny for threshold in self._thresholds)

    def list_queues(self, threshold: Threshold) -> list[str]:
        """Return the queue of a routed threshold, and those to which the request has escalated from there."""
        reached = threshold.groups[:1] if threshold.is_route else []
        if reached and reached[0] in self._queues:
            for queue in self._queues[self._queues.index(reached[0]) + 1 :]:
                if queue == self._terms.get_escalation_queue(reached[-1]):
                    reached.append(queue)
        return reached

    def _can_divide(self, approvers: Collection[str], chosen: Iterable[Threshold]) -> bool:
        """Return whether each group can have its own approvers. Thresholds of the same group share theirs."""
        by_group = {frozenset(one.groups): one for one in sorted(chosen, key=lambda one: one.approve)}
        return not count_unfilled(
            [self._select(approvers, one) for one in by_group.values() for _ in range(one.approve)]
        )

    def _select(self, people: Iterable[str], threshold: Threshold) -> set[str]:
        """Return those of these people who count for a threshold. Without groups, everybody counts."""
        return {person for person in people if not threshold.groups or self._counts_for(person, threshold)}

    def _counts_for(self, person: str, threshold: Threshold) -> bool:
        terms = self._terms
        if not threshold.is_route:
            return any(terms.is_in_group(person, group) for group in threshold.groups)
        # Everybody serves a queue that is not listed, but that must not open the requests of a queue that was removed.
        queues = (queue for queue in self.list_queues(threshold) if queue in terms.queues)
        return any(terms.can_serve(person, queue, threshold.groups[0]) for queue in queues)


def count_unfilled(seats: Sequence[Collection[str]]) -> int:
    """Return how many seats stay empty if each person takes at most one. A seat is given by who may take it."""
    seat_of: dict[str, int] = {}

    def fill(seat: int, asked: set[str]) -> bool:
        for person in seats[seat]:
            if person not in asked:
                asked.add(person)
                if person not in seat_of or fill(seat_of[person], asked):
                    seat_of[person] = seat
                    return True
        return False

    return sum(not fill(seat, set()) for seat in range(len(seats)))
