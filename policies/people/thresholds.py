"""Count the verdicts on a request, to tell whether enough people have approved or denied it. Pure.

A *threshold* is a number of different people, optionally from certain queues or roles. Suppose that two rules hold a
job:

    large-refund:  thresholds: [{ approve: 2, from: [finance] }, { approve: 1, from: [cfo] }]
    new-customer:  no thresholds

Every rule must be met, and one threshold of a rule is enough. So `large-refund` needs two people from `finance`, or one
person with the role `cfo`. A rule without thresholds needs one person. The same person may count for several rules, so
the CFO's approval alone would meet both.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec

from sluicegate.schemas.records import RuleRef, Threshold, VerdictKind

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms


class CountedVerdict(msgspec.Struct, frozen=True):
    """A verdict that counts. ``member`` is the voter or, if a deputy voted, the person whom the deputy represents."""

    member: str
    verdict: VerdictKind


def list_named_groups(thresholds: Iterable[Threshold]) -> list[str]:
    """Return the queues and roles whose people a request asks for by name, sorted. An escalation adds none."""
    return sorted({group for threshold in thresholds for group in threshold.groups})


class Thresholds:
    """The requirements of all rules of one request."""

    def __init__(self, terms: DeskTerms, rules: Iterable[RuleRef], thresholds: Sequence[Threshold]) -> None:
        self._terms = terms
        self._by_rule: dict[str, list[Threshold]] = {}
        for threshold in thresholds:
            self._by_rule.setdefault(f"{threshold.layer}/{threshold.rule}", []).append(threshold)
        self._needs_any_one = not self._by_rule or any(f"{rule.layer}/{rule.id}" not in self._by_rule for rule in rules)

    def is_eligible(self, person: str, queues: Collection[str], home_queue: str) -> bool:
        """Return whether a person's verdict counts for a request that was in these queues, ``home_queue`` first."""
        alternatives = [threshold for rule_thresholds in self._by_rule.values() for threshold in rule_thresholds]
        accepts_any_member = self._needs_any_one or any(not threshold.groups for threshold in alternatives)
        if accepts_any_member and any(self._terms.can_serve(person, queue, home_queue) for queue in queues):
            return True
        return any(self._is_in_groups(person, threshold.groups) for threshold in alternatives if threshold.groups)

    def count_missing(self, votes: Collection[CountedVerdict]) -> Mapping[str, int]:
        """Return how many more people each unmet rule needs at most; empty when all rules are met.

        Rules without thresholds count together under an empty name.
        """
        missing_by_rule: dict[str, int] = {}
        for rule, alternatives in self._by_rule.items():
            shortfalls = [
                threshold.approve - self._count(threshold.groups, votes, "approve") for threshold in alternatives
            ]
            # One alternative is enough to meet a rule. The result limits how many people may claim the request at
            # once, so it leaves room for the alternative that needs the most.
            if min(shortfalls) > 0:
                missing_by_rule[rule] = max(shortfalls)
        if self._needs_any_one and not any(vote.verdict == "approve" for vote in votes):
            missing_by_rule[""] = 1
        return missing_by_rule

    def is_denied(self, votes: Collection[CountedVerdict]) -> bool:
        """Return whether enough people have denied the request for one of its rules."""
        has_single_denial = self._needs_any_one and any(vote.verdict == "deny" for vote in votes)
        alternatives = [threshold for rule_thresholds in self._by_rule.values() for threshold in rule_thresholds]
        return has_single_denial or any(
            self._count(threshold.groups, votes, "deny") >= threshold.deny for threshold in alternatives
        )

    def _count(self, groups: list[str], votes: Iterable[CountedVerdict], verdict: VerdictKind) -> int:
        """Count the different people in these groups who gave this verdict. Without groups, everybody counts."""
        voters = (vote.member for vote in votes if vote.verdict == verdict)
        return len({voter for voter in voters if not groups or self._is_in_groups(voter, groups)})

    def _is_in_groups(self, person: str, groups: list[str]) -> bool:
        return any(self._terms.is_in_group(person, group) for group in groups)
