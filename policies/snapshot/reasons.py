"""Why a call waits, and which of those reasons a permit or the user's confirmation can lift. Pure.

A decision names only the first matching rule of each layer, which can hide others. So the call is judged again without
the tags that the gate has derived from its arguments, and with each of them alone. A tag that makes a rule ask is one
reason. The rules that ask even without such tags are another. A call runs unasked only if every reason is lifted, so
an approval of an amount says nothing about the payee.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from sluicegate.policies.calls.effects import KINDS, ROUTINE_TAGS, TAGS
from sluicegate.policies.calls.scopes import Scope, find_effect_scope, list_call_scopes
from sluicegate.policies.people.requests import AMOUNT, RequestedAction, RuleSettings, compute_tier, merge_permits
from sluicegate.policies.rules.constraints import Constraints
from sluicegate.policies.rules.evaluate import Judgement, Subject, find_missing_facts
from sluicegate.policies.rules.facts import FactTest
from sluicegate.policies.snapshot.subject import merge_tags
from sluicegate.schemas.records import Permit, RuleRef

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy

BY_RULE: Final = ""
"""Stands for the tag of the reason that no derived tag explains."""
_STOPPING: Final = ("REQUIRE_APPROVAL", "DENY")
SCOPES_MAX: Final = 10
"""A tag with more different targets, programs or folders in one call cannot be lifted."""


class Reason(NamedTuple):
    """A derived tag, or `BY_RULE`, with the rules that ask because of it."""

    tag: str
    rules: tuple[RuleRef, ...]


class Reasons(NamedTuple):
    """All reasons of a call. ``rest`` is the call without their tags, and ``judgement`` what policy says about that."""

    entries: tuple[Reason, ...]
    rest: Subject
    judgement: Judgement

    @property
    def rules(self) -> list[RuleRef]:
        """The rules of all reasons, each once."""
        return join_rules(rule for reason in self.entries for rule in reason.rules)

    @property
    def constraints(self) -> Constraints:
        """The constraints of the call if no tag made it wait."""
        return self.judgement.constraints


def join_rules(rules: Iterable[RuleRef]) -> list[RuleRef]:
    """Return the rules in order, each once."""
    return [*{rule.key: rule for rule in rules}.values()]


def _subtract(rules: Iterable[RuleRef], others: Iterable[RuleRef]) -> tuple[RuleRef, ...]:
    keys = {rule.key for rule in others}
    return tuple(rule for rule in rules if rule.key not in keys)


def _get_stopping_rules(judgement: Judgement) -> tuple[RuleRef, ...]:
    return judgement.rules if judgement.decision in _STOPPING else ()


def _implies(test: FactTest, other: FactTest) -> bool:
    """Return whether every value that passes one comparison passes the other."""
    is_inside = {"above": test.threshold >= other.threshold, "below": test.threshold <= other.threshold}
    is_alike = (test.fact, test.operator) == (other.fact, other.operator)
    return is_alike and is_inside.get(test.operator, test.threshold == other.threshold)


def _iter_hidden_rules(policy: CompiledPolicy, subject: Subject, first: RuleRef) -> Iterator[RuleRef]:
    """Yield the later rules of a layer that would stop the call, by a comparison that does not follow from ``first``.

    Any other later rule is the fallback that ``first`` makes an exception to, or the next step of a scale.
    """
    rules = policy.list_matching_rules(subject, first.layer)
    at = next((index for index, rule in enumerate(rules) if rule.ref.key == first.key), len(rules))
    for rule in rules[at + 1 :]:
        missing = find_missing_facts(rule.tests, subject.facts)
        if missing is None:
            continue
        if rule.ref.decision not in _STOPPING:
            if not missing:
                return
        elif not all(any(_implies(test, other) for test in rules[at].tests) for other in rule.tests):
            yield rule.ref


def _find_next_rules(policy: CompiledPolicy, subject: Subject, skipped: Sequence[RuleRef]) -> tuple[RuleRef, ...]:
    """Return the rules that would stop a call in the layers of some rules, if those did not match."""
    keys, found = {rule.key for rule in skipped}, []
    for layer in dict.fromkeys(rule.layer for rule in skipped):
        others = (rule for rule in policy.list_matching_rules(subject, layer) if rule.ref.key not in keys)
        first = next((rule.ref for rule in others if find_missing_facts(rule.tests, subject.facts) == ()), None)
        found += [first] if first is not None and first.decision in _STOPPING else []
    return tuple(found)


def _add_hidden_rules(policy: CompiledPolicy, subject: Subject, rules: Sequence[RuleRef]) -> tuple[RuleRef, ...]:
    return tuple(join_rules([*rules, *(more for rule in rules for more in _iter_hidden_rules(policy, subject, rule))]))


def find_reasons(
    policy: CompiledPolicy,
    subject: Subject,
    claimed_tags: Sequence[str],
    asking: Sequence[RuleRef],
    *,
    as_enforced: bool = False,
) -> Reasons:
    """Return why a call waits. ``claimed_tags`` are those that the agent added, ``asking`` the decision's rules.

    With ``as_enforced``, rules that only observe count too.
    """
    action = policy.get_action(subject.topic)
    given = {*merge_tags(action, [*claimed_tags]), *(policy.output_policy.phrase_classes if action.phrases else ())}
    derived = TAGS.intersection(subject.risk_tags) - given - {"read"} if action.reads_arguments else frozenset()

    def judge(tags: Collection[str]) -> tuple[Subject, Judgement]:
        reduced = msgspec.structs.replace(subject, risk_tags=tuple(sorted(tags)))
        found = policy.judge(reduced)
        return reduced, (found.observed if as_enforced else None) or found

    rest, judgement = judge({*subject.risk_tags} - derived)
    tags = []
    for tag in sorted(derived, key=lambda tag: (tag not in ROUTINE_TAGS, tag)):
        wider, wider_judgement = judge({*rest.risk_tags, tag})
        rules = _get_stopping_rules(wider_judgement)
        # While a rule asks anyway, nothing shows whether a later one would ask about a serious tag.
        if _subtract(rules, _get_stopping_rules(judgement)) or (rules and tag not in ROUTINE_TAGS):
            tags.append(tag)
        else:
            rest, judgement = wider, wider_judgement
    base, entries = _add_hidden_rules(policy, rest, _get_stopping_rules(judgement)), []
    fallbacks = _find_next_rules(policy, rest, base)
    for tag in tags:
        wider, wider_judgement = judge({*rest.risk_tags, tag})
        rules = _add_hidden_rules(policy, wider, _get_stopping_rules(wider_judgement))
        # A rule about the amount may stand before the one about this tag, which asks when the amount is small.
        behind = _subtract(_find_next_rules(policy, wider, base), fallbacks)
        entries.append(Reason(tag, (*_subtract(rules, (*base, *behind)), *behind) or rules or tuple(asking)))
    unexplained = _subtract(asking, (rule for reason in entries for rule in reason.rules))
    if own_rules := join_rules([*base, *unexplained]):
        entries.append(Reason(BY_RULE, tuple(own_rules)))
    return Reasons(tuple(entries), rest, judgement)


def _to_requested(subject: Subject) -> RequestedAction:
    return RequestedAction(subject.agent_id, subject.topic, frozenset(subject.risk_tags), subject.facts)


def find_permit_limits(policy: CompiledPolicy, reasons: Reasons, reason: Reason) -> Permit | None:
    """Return the most that a permit for a reason may allow; None if the policy wants a person every time.

    The bundle's defaults serve only for tags, and not where the rule or the rest of the call is high-risk.
    """
    defaults, rest = policy.permits, reasons.rest
    is_about_tag = reason.tag != BY_RULE
    if (is_about_tag and reason.tag not in defaults.tags) or (not is_about_tag and reasons.judgement.missing):
        return None
    is_high = compute_tier(policy.get_action(rest.topic), _to_requested(rest)) == "high"
    budget_usd = defaults.budget_usd if AMOUNT in rest.facts else None
    default = Permit(uses_max=defaults.uses_max, lasts_sec=int(defaults.lasts_sec), budget_usd=budget_usd)

    def get_limits(rule: RuleRef) -> Permit | None:
        settings = policy.requests.get_rule_settings(rule)
        if rule.decision != "REQUIRE_APPROVAL" or settings.forbids_permit:
            return None
        return settings.permit or (default if is_about_tag and not is_high and settings.tier != "high" else None)

    return merge_permits(map(get_limits, reason.rules))


def is_met_by(policy: CompiledPolicy, reason: Reason, approved: Sequence[RuleRef]) -> bool:
    """Return whether people who meet the ``approved`` rules meet those of a reason: the others name no approvers."""
    others = map(policy.requests.get_rule_settings, _subtract(reason.rules, approved))
    return not any(settings.route or settings.any_of for settings in others)


def can_user_confirm(policy: CompiledPolicy, subject: Subject, reasons: Reasons) -> bool:
    """Return whether every rule that asks, also a hidden one, accepts the confirmation of the agent's own user."""
    is_high = compute_tier(policy.get_action(subject.topic), _to_requested(subject)) == "high"
    is_high |= subject.facts.get(AMOUNT, 0) is None  # it may be any amount

    def accepts(settings: RuleSettings) -> bool:
        is_enough = settings.user_confirms is True and not is_high and settings.tier != "high"
        return is_enough or settings.user_confirms == "also_high_risk"

    return all(
        rule.decision == "REQUIRE_APPROVAL" and accepts(policy.requests.get_rule_settings(rule))
        for rule in reasons.rules
    )


def iter_scopes(
    policy: CompiledPolicy, subject: Subject, reasons: Iterable[Reason], payload: Any
) -> Iterator[tuple[str, Scope]]:
    """Yield what a permit must name to lift these reasons, each with the reason's tag.

    A tag needs all of its scopes, and has none if one of its effects cannot be named. Of those of `BY_RULE` any one is
    enough; the narrowest comes first. None quotes a secret, because every reviewer can read the list of permits.
    """
    for reason in reasons:
        if reason.tag == BY_RULE:
            has_any = all(policy.requests.get_rule_settings(rule).permits_any_arguments for rule in reason.rules)
            found = list_call_scopes(policy.get_action(subject.topic), subject.topic, payload, any_arguments=has_any)
            yield from ((BY_RULE, scope) for scope in found if not policy.has_secret(scope.subject))
            continue
        effects = (effect for effect in subject.effects if KINDS[effect.kind].tag == reason.tag)
        scopes = [*dict.fromkeys(find_effect_scope(effect, subject.topic) for effect in effects)]
        named = [scope for scope in scopes[:SCOPES_MAX] if scope is not None and not policy.has_secret(scope.subject)]
        if len(named) == len(scopes):
            yield from ((reason.tag, scope) for scope in named)
