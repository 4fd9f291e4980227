"""Evaluate rules against the facts of a job, and return a judgement. Pure.

Here is a layer that holds refunds above 100 USD and allows all others. A refund without an amount is held too, because
a missing fact must never allow more:

    >>> def rule(name, decision, *tests):
    ...     ref = RuleRef(layer="refunds", id=name, content_hash="", decision=decision)
    ...     return ResidualRule(ref, RANKS[decision], tests, constraints={})
    >>> layer = (rule("large", "REQUIRE_APPROVAL", FactTest("amount_usd", "above", 100)), rule("rest", "ALLOW"))
    >>> residue = Residue(layers=(layer,), default=rule("default", "DENY"), types={})
    >>> [evaluate(residue, {"amount_usd": amount}).decision for amount in (20, 500, None)]
    ['ALLOW', 'REQUIRE_APPROVAL', 'REQUIRE_APPROVAL']

`snapshot.compile` has already filtered the rules by the job's topic and tags. The *residue* is what remains: for each
layer, the rules that match topic and tags, up to the first rule that compares no facts. Each layer is evaluated in
order:

1. The first rule whose facts are all known and match is the layer's match. The layer stops there.
2. A rule is *open* if none of its comparisons fails, but a declared fact is missing or unreadable. The layer continues.
   An open `require_approval` or `deny` counts if it is stricter than the layer's match, or if there is no match. If it
   is exactly as strict as the match, it adds its constraints, and is named only if it asks on other terms, such as
   other approvers. An open `allow_with_constraints` only adds its constraints, and an open `allow` has no effect.
3. A rule that raises an error counts as `require_approval`. The layer continues, so that an error never hides a later
   denial.

The strictest decision of all layers wins. The constraints of all rules that count are merged to the strictest values.
The default applies if no rule counts. If only open rules count, and all of them could fail, it is treated as one of
them.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from sluicegate.policies.rules.constraints import Constraints, ConstraintType, merge_all
from sluicegate.policies.rules.facts import FactTest
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.records import DecisionKind, RuleError, RuleRef

FactValue = float | bool | None

RANKS: Final[Mapping[DecisionKind, int]] = {
    "ALLOW": 0,
    "ALLOW_WITH_CONSTRAINTS": 1,
    "REQUIRE_APPROVAL": 2,
    "DENY": 3,
}
"""How strict each decision is."""
_DECISIONS_BY_RANK: Final[tuple[DecisionKind, ...]] = tuple(RANKS)
_ALLOW, _CONSTRAIN, _APPROVE, _DENY = range(4)
_ABSTAINS: Final = -1
"""The rank when no rule has decided. It is below the rank of every decision."""

ERROR_CHARS_MAX: Final = 200
"""How many characters of a rule's error the judgement keeps."""


class Subject(msgspec.Struct, frozen=True):
    """Everything that the policy knows about one intent.

    In ``facts``, None means that a fact is declared but missing. A fact that is not listed is not declared for the
    topic, so a rule that compares it does not match. ``level`` is the agent's autonomy level.

    ``fault`` says how the payload breaks the schema of its action. Such a payload is denied, and so is a payload with a
    redaction mark (``has_redaction_mark``). ``changed_tool`` is the hash of the tool's definition if that differs from
    the recorded definition. ``effects`` explain the tags that the gate has derived from the arguments.
    """

    topic: str
    risk_tags: tuple[str, ...]
    agent_id: str
    agent_class: str = "default"
    facts: Mapping[str, FactValue] = {}
    level: int = 0
    fault: str | None = None
    has_redaction_mark: bool = False
    changed_tool: str | None = None
    effects: tuple[Effect, ...] = ()
    is_unread: bool = False
    """Whether the payload could not be read. A person must then approve the job."""
    claimed_tags: frozenset[str] = frozenset()
    """Those of ``risk_tags`` that only the agent has given."""
    earlier_levels: tuple[int, ...] = ()
    """The autonomy levels of the agents that have handed the job on."""
    finding_classes: tuple[str, ...] = ()
    """The classes of the findings in the job's outbound text, sorted. A person must then approve the job."""


class Judgement(msgspec.Struct, frozen=True):
    """The decision about a subject, and the reasons.

    ``rules`` are all rules with the final decision, by layer. ``constraints`` limit an allowed job, or are the upper
    limit for an approval. ``missing`` are the missing facts that left a rule open, sorted. ``observed`` is the decision
    if everything in observe mode were enforced; None when nothing relevant is in observe mode.
    """

    decision: DecisionKind
    rules: tuple[RuleRef, ...]
    constraints: Constraints
    missing: tuple[str, ...]
    errors: tuple[RuleError, ...]
    reason: str
    observed: Judgement | None = None


class ResidualRule(msgspec.Struct, frozen=True):
    """A rule that matches topic and tags, with its remaining fact comparisons."""

    ref: RuleRef
    rank: int
    tests: tuple[FactTest, ...]
    constraints: Constraints
    terms: str = ""
    """A text that is equal for rules whose approval requests have the same settings."""


class Residue(msgspec.Struct, frozen=True):
    """The rules of a bundle that remain after filtering by one topic and one set of tags."""

    layers: tuple[tuple[ResidualRule, ...], ...]
    default: ResidualRule
    types: Mapping[str, ConstraintType]
    errors: tuple[RuleError, ...] = ()
    """Errors that do not depend on facts."""


class _Tally:
    """Accumulates the strictest rank, the deciding rules, constraints, missing facts and errors over all layers."""

    __slots__ = ("constraining_rules", "constraints", "deciding_rules", "errors", "missing", "open_rules", "rank")

    def __init__(self) -> None:
        self.rank = _ABSTAINS
        self.deciding_rules: list[RuleRef] = []
        self.constraining_rules: list[RuleRef] = []
        self.constraints: list[Constraints] = []
        self.missing: set[str] = set()
        self.errors: list[RuleError] = []
        self.open_rules: list[ResidualRule] = []

    def count(self, ref: RuleRef, rank: int, constraints: Constraints) -> None:
        if rank > self.rank:
            self.rank, self.deciding_rules = rank, [ref]
        elif rank == self.rank:
            self.deciding_rules.append(ref)
        if constraints:
            self.constraints.append(constraints)


def evaluate(residue: Residue, facts: Mapping[str, FactValue]) -> Judgement:
    """Return the judgement for these facts. Never raises because of a fact or a rule."""
    tally = _Tally()
    matches = [_evaluate_layer(layer, facts, tally) for layer in residue.layers]
    default = residue.default
    if tally.rank == _ABSTAINS:
        tally.count(default.ref, default.rank, default.constraints)
    elif tally.open_rules and not any(matches) and can_all_fail([rule.tests for rule in tally.open_rules], facts):
        _count_unless_alike(default, tally.open_rules, tally)
    rules = tally.deciding_rules
    if tally.constraining_rules:
        # An open rule adds constraints but no strictness, except that a plain ALLOW becomes ALLOW_WITH_CONSTRAINTS.
        if tally.rank == _ALLOW:
            tally.rank, rules = _CONSTRAIN, []
        if tally.rank == _CONSTRAIN:
            rules = sorted(tally.constraining_rules + rules, key=lambda ref: ref.layer)
    has_constraints = tally.rank in (_CONSTRAIN, _APPROVE)
    return Judgement(
        decision=_DECISIONS_BY_RANK[tally.rank],
        rules=tuple(rules),
        constraints=merge_all(tally.constraints, residue.types) if has_constraints else {},
        missing=tuple(sorted(tally.missing)) if tally.missing else (),
        errors=(*residue.errors, *tally.errors) if residue.errors else tuple(tally.errors),
        reason=join_reasons(rules),
    )


def join_reasons(rules: Sequence[RuleRef]) -> str:
    """Return the reasons of these rules in one line."""
    if len(rules) == 1:
        return rules[0].reason or f"rule {rules[0].id}"
    return "; ".join(dict.fromkeys(ref.reason or f"rule {ref.id}" for ref in rules))


def _evaluate_layer(layer: Sequence[ResidualRule], facts: Mapping[str, FactValue], tally: _Tally) -> bool:
    """Add a layer's match, its open rules and its errors to the tally. Return whether the layer has a match."""
    open_rules: list[ResidualRule] | None = None
    matched_rule: ResidualRule | None = None
    for rule in layer:
        if rule.tests:
            try:
                missing = find_missing_facts(rule.tests, facts)
            except Exception as error:  # noqa: BLE001 (a failing rule must not prevent a judgement)
                _count_error(rule, error, tally)
                continue
            if missing is None:
                continue
            if missing:
                tally.missing.update(missing)
                open_rules = [*open_rules, rule] if open_rules else [rule]
                continue
        matched_rule = rule
        break
    # An open rule can make the layer stricter than its match, but never less strict.
    matches = [] if matched_rule is None else [matched_rule]
    for rule in open_rules or ():
        tally.open_rules.append(rule)
        if rule.rank >= _APPROVE:
            _count_unless_alike(rule, matches, tally)
        elif rule.rank == _CONSTRAIN:
            tally.constraining_rules.append(rule.ref)
            tally.constraints.append(rule.constraints)
    for rule in matches:
        tally.count(rule.ref, rule.rank, rule.constraints)
    return bool(matches)


def _count_unless_alike(rule: ResidualRule, counted: Sequence[ResidualRule], tally: _Tally) -> None:
    """Count a rule that may apply. If it requires the same as one that is counted anyway, add only its constraints."""
    if (rule.rank, rule.terms) in [(other.rank, other.terms) for other in counted]:
        tally.constraints.append(rule.constraints)
    else:
        tally.count(rule.ref, rule.rank, rule.constraints)


def can_all_fail(open_matches: Sequence[Sequence[FactTest]], facts: Mapping[str, FactValue]) -> bool:
    """Return False if one of these open matches holds whatever the value of one missing fact is.

    For example, each amount is above 100 or below 101. Comparisons are strict, so if some number fails all matches,
    one of their thresholds does too.
    """
    candidates: dict[str, list[FactValue]] = {}
    for tests in open_matches:
        for test in tests:
            if find_missing_facts([test], facts):
                candidates.setdefault(test.fact, []).extend(
                    (True, False) if test.operator == "is" else [test.threshold]
                )

    def has_match(fact: str, value: FactValue) -> bool:
        assumed = {**facts, fact: value}
        return any(find_missing_facts(tests, assumed) == () for tests in open_matches)

    return not any(all(has_match(fact, value) for value in values) for fact, values in candidates.items())


def find_missing_facts(tests: Sequence[FactTest], facts: Mapping[str, Any]) -> list[str] | tuple[()] | None:
    """Compare a rule's tests with the facts.

    Return `()` if the rule matches, and None if it does not match. If the rule is open, return the names of the facts
    that are missing or have the wrong type.
    """
    missing: list[str] | tuple[()] = ()
    for test in tests:
        if test.fact not in facts:
            return None
        value = facts[test.fact]
        operator = test.operator
        if operator == "is":
            if value is True or value is False:
                if value is not test.threshold:
                    return None
                continue
        elif (value.__class__ is float and math.isfinite(value)) or value.__class__ is int:
            if not (value > test.threshold if operator == "above" else value < test.threshold):
                return None
            continue
        missing = [*missing, test.fact]
    return missing


def _count_error(rule: ResidualRule, error: Exception, tally: _Tally) -> None:
    message = f"{type(error).__name__}: {error}"[:ERROR_CHARS_MAX]
    ref = rule.ref
    tally.errors.append(RuleError(layer=ref.layer, id=ref.id, error=message))
    approval_ref = RuleRef(
        layer=ref.layer,
        id=ref.id,
        content_hash=ref.content_hash,
        decision="REQUIRE_APPROVAL",
        reason=f"the rule could not be evaluated: {message}",
    )
    tally.count(approval_ref, _APPROVE, rule.constraints)
