"""Find every reason why a call waits, and work out whether a permit or the user's confirmation can lift it. Pure.

A *permit* is an approval that the gate remembers for later calls. It must lift only the reason that it was given for.
Suppose that an agent pays 5,000 USD to a new payee, under these rules:

    - { id: new-payee, match: { risk_tags: [unknown_target] }, decision: require_approval }
    - { id: large, match: { amount_usd_above: 1000 }, decision: require_approval }

The decision names only `new-payee`, because the first match of a layer hides later rules. A permit for the payee must
not let the large amount through, so `find_reasons` returns two reasons:

    Reason(tag="unknown_target", rules=(new-payee,))
    Reason(tag=BY_RULE, rules=(large,))

To find them, it judges the call again without the *derived* tags, which the gate has added for the call's arguments. It
then adds those tags one at a time. Each tag that makes a rule ask is one reason. The rules that ask even without such
tags are one more reason, `BY_RULE`. The call runs without approval only if every reason is lifted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.policies.calls.effects import KINDS, ROUTINE_TAGS, TAGS
from sluicegate.policies.calls.scopes import (
    FoundScope,
    build_conversation_scopes,
    find_effect_scope,
    list_call_scopes,
    list_conversation_scopes,
)
from sluicegate.policies.calls.tool_scopes import list_tool_scopes
from sluicegate.policies.people.requests import AMOUNT, RequestedAction, RuleSettings, compute_tier, merge_permits
from sluicegate.policies.rules.constraints import Constraints
from sluicegate.policies.rules.evaluate import Judgement, Subject, find_missing_facts
from sluicegate.policies.rules.facts import FactTest
from sluicegate.policies.snapshot.compile import DEFAULT_LAYER, CompiledPolicy
from sluicegate.policies.snapshot.subject import Findings, merge_tags
from sluicegate.schemas.constraints import CONFINED
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.records import Permit, RuleRef, ScopeDuration

BY_RULE: Final = ""
"""The value of `Reason.tag` for the rules that ask even without a derived tag."""
_STOPPING: Final = ("REQUIRE_APPROVAL", "DENY")
SCOPES_MAX: Final = 10
"""A permit cannot lift a tag if one call has more than this many different targets, programs or folders for it."""
CONVERSATION_TAGS: Final = frozenset("unknown unknown_target write_outside publish install run_code write".split())
"""The derived tags that an approval can lift for the rest of its conversation. All others ask every time."""
_PERSON_TAGS: Final = frozenset({"gate_settings", "leaves_sandbox"})
"""A call with one of these tags could turn the gate off, so no model decides it."""
_ORDINARY_TAGS: Final = ROUTINE_TAGS | {"list", "public", CONFINED}
"""An approval covers more of its conversation only if the action and the agent give the call no other tags."""


class Reason(NamedTuple):
    """A derived tag, or `BY_RULE`, with the rules that ask because of it."""

    tag: str
    rules: tuple[RuleRef, ...]


class Reasons(NamedTuple):
    """All reasons why a call waits.

    ``rest`` is the call without the tags of these reasons, and ``judgement`` is the policy's judgement of ``rest``.
    """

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
    """Yield the rules after ``first`` in its layer that would also stop the call, for an independent reason.

    A rule is independent if one of its comparisons does not follow from the comparisons of ``first``. Any other later
    rule is a fallback to which ``first`` is an exception, or the next step of a scale, as "above 100 USD" is after
    "above 1,000 USD".
    """
    rules = policy.list_matching_rules(subject, first.layer)
    first_index = next((index for index, rule in enumerate(rules) if rule.ref.key == first.key), len(rules))
    for rule in rules[first_index + 1 :]:
        missing = find_missing_facts(rule.tests, subject.facts)
        if missing is None:
            continue
        if rule.ref.decision not in _STOPPING:
            if not missing:
                return
        elif not all(any(_implies(test, other) for test in rules[first_index].tests) for other in rule.tests):
            yield rule.ref


def _find_next_rules(policy: CompiledPolicy, subject: Subject, skipped: Sequence[RuleRef]) -> tuple[RuleRef, ...]:
    """Return the rules that would stop the call in the layers of ``skipped``, if those rules did not match."""
    keys = {rule.key for rule in skipped}
    found = []
    for layer in dict.fromkeys(rule.layer for rule in skipped):
        others = (rule for rule in policy.list_matching_rules(subject, layer) if rule.ref.key not in keys)
        first = next((rule.ref for rule in others if find_missing_facts(rule.tests, subject.facts) == ()), None)
        if first is not None and first.decision in _STOPPING:
            found.append(first)
    return tuple(found)


def _add_hidden_rules(policy: CompiledPolicy, subject: Subject, rules: Sequence[RuleRef]) -> tuple[RuleRef, ...]:
    hidden = [more for rule in rules for more in _iter_hidden_rules(policy, subject, rule)]
    for level in subject.earlier_levels:
        at_level = msgspec.structs.replace(subject, level=level, earlier_levels=())
        first_rules = _get_stopping_rules(policy.judge(at_level))
        hidden += [more for rule in first_rules for more in _iter_hidden_rules(policy, at_level, rule)]
    return tuple(join_rules([*rules, *hidden]))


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
    # A derived tag that is no reason to wait goes back into `rest`. Routine tags are tried first.
    reason_tags = []
    for tag in sorted(derived, key=lambda tag: (tag not in ROUTINE_TAGS, tag)):
        wider, wider_judgement = judge({*rest.risk_tags, tag})
        rules = _get_stopping_rules(wider_judgement)
        # A rule that asks anyway could hide a later rule about this tag. A serious tag then counts as a reason.
        if _subtract(rules, _get_stopping_rules(judgement)) or (rules and tag not in ROUTINE_TAGS):
            reason_tags.append(tag)
        else:
            rest, judgement = wider, wider_judgement

    # These rules ask even without the tags in `reason_tags`.
    base = _add_hidden_rules(policy, rest, _get_stopping_rules(judgement))
    fallbacks = _find_next_rules(policy, rest, base)
    entries = []
    for tag in reason_tags:
        wider, wider_judgement = judge({*rest.risk_tags, tag})
        rules = _add_hidden_rules(policy, wider, _get_stopping_rules(wider_judgement))
        # A rule about the amount may hide the rule about this tag, which would still ask if the amount were small.
        behind = _subtract(_find_next_rules(policy, wider, base), fallbacks)
        tag_rules = (*_subtract(rules, (*base, *behind)), *behind)
        entries.append(Reason(tag, tag_rules or rules or tuple(asking)))
    unexplained = _subtract(asking, (rule for reason in entries for rule in reason.rules))
    if own_rules := join_rules([*base, *unexplained]):
        entries.append(Reason(BY_RULE, tuple(own_rules)))
    return Reasons(tuple(entries), rest, judgement)


def find_permit_limits(policy: CompiledPolicy, reasons: Reasons, reason: Reason) -> Permit | None:
    """Return the most that a permit for a reason may allow; None if the policy requires a person every time.

    For a rule without its own `permit`, the defaults in `bundle.yaml` apply, but only if the reason is a derived tag
    and neither the rule nor the rest of the call is high-risk.
    """
    defaults, rest = policy.permits, reasons.rest
    if rest.facts.get(AMOUNT, 0) is None:
        return None
    is_about_tag = reason.tag != BY_RULE
    if (is_about_tag and reason.tag not in defaults.tags) or (not is_about_tag and reasons.judgement.missing):
        return None
    is_high = compute_tier(policy.get_action(rest.topic), RequestedAction.from_subject(rest)) == "high"
    budget_usd = defaults.budget_usd if AMOUNT in rest.facts else None
    default = Permit(uses_max=defaults.uses_max, lasts_sec=int(defaults.lasts_sec), budget_usd=budget_usd)

    def get_limits(rule: RuleRef) -> Permit | None:
        settings = policy.requests.get_rule_settings(rule)
        if rule.decision != "REQUIRE_APPROVAL" or settings.forbids_permit:
            return None
        return settings.permit or (default if is_about_tag and not is_high and settings.tier != "high" else None)

    return merge_permits(map(get_limits, reason.rules))


def asks_once(policy: CompiledPolicy, topic: str) -> bool:
    """Return whether `ask_once` is on for a job topic. A `false` in the bundle or in the action wins."""
    return {policy.permits.ask_once, policy.get_action(topic).ask_once} - {None} == {True}


def find_conversation_limits(policy: CompiledPolicy, reasons: Reasons, reason: Reason) -> Permit | None:
    """Return how long and how often one approval may lift a reason in its conversation; None if each call must ask.

    A call with an amount, a high risk or a tag such as `send` always asks, and so does a rule that compares facts.
    """
    defaults, rest = policy.permits, reasons.rest
    action = policy.get_action(rest.topic)
    if not asks_once(policy, rest.topic):
        return None
    is_high = compute_tier(action, RequestedAction.from_subject(rest)) == "high"
    if is_high or AMOUNT in rest.facts or not _ORDINARY_TAGS.issuperset(rest.risk_tags) or reasons.judgement.missing:
        return None
    if reason.tag != BY_RULE and (reason.tag not in CONVERSATION_TAGS or reason.tag not in defaults.tags):
        return None
    default = Permit(uses_max=defaults.uses_max, lasts_sec=int(defaults.conversation_sec), conversation_only=True)
    tagged = msgspec.structs.replace(rest, risk_tags=(*rest.risk_tags, *filter(None, [reason.tag])))

    def get_limits(rule: RuleRef) -> Permit | None:
        settings = policy.requests.get_rule_settings(rule)
        found = [one for one in policy.list_matching_rules(tagged, rule.layer) if one.ref.key == rule.key]
        # A rule that is in no layer is the gate's own, such as the one for a tool whose definition has changed.
        is_plain = rule.layer == DEFAULT_LAYER or (found and not found[0].tests)
        if not is_plain or rule.decision != "REQUIRE_APPROVAL" or settings.forbids_permit or settings.tier == "high":
            return None
        return merge_permits([default, settings.permit or default])

    limits = merge_permits(map(get_limits, reason.rules))
    return limits and msgspec.structs.replace(limits, budget_usd=None)


def is_met_by(policy: CompiledPolicy, reason: Reason, approved: Sequence[RuleRef]) -> bool:
    """Return whether people who satisfy the ``approved`` rules also satisfy all rules of a reason.

    They do unless another rule of the reason asks for particular approvers, or for a number of them.
    """
    others = map(policy.requests.get_rule_settings, _subtract(reason.rules, approved))
    return not any(settings.route or settings.any_of for settings in others)


def _may_be_high_risk(policy: CompiledPolicy, subject: Subject) -> bool:
    return compute_tier(policy.get_action(subject.topic), RequestedAction.from_subject(subject)) == "high"


def find_first_reviewer(policy: CompiledPolicy, subject: Subject, reasons: Reasons) -> str | None:
    """Return the model that may review a call: every rule that asks, also a hidden one, must name the same one."""
    if not policy.desk.models or subject.agent_id.startswith(WORKFLOW):
        return None
    rules = [policy.requests.get_rule_settings(rule) for rule in reasons.rules]
    names = {None if rule.tier == "high" or rule.any_of else rule.first_reviewer for rule in rules}
    needs_person = _may_be_high_risk(policy, subject) or not _PERSON_TAGS.isdisjoint(subject.risk_tags)
    is_asked = all(rule.decision == "REQUIRE_APPROVAL" for rule in reasons.rules)
    return names.pop() if len(names) == 1 and is_asked and not needs_person else None


def can_user_confirm(policy: CompiledPolicy, subject: Subject, reasons: Reasons) -> bool:
    """Return whether every rule that asks, also a hidden one, accepts the confirmation of the agent's own user."""
    is_high = _may_be_high_risk(policy, subject)

    def accepts(settings: RuleSettings) -> bool:
        is_enough = settings.user_confirms is True and not is_high and settings.tier != "high"
        return is_enough or settings.user_confirms == "also_high_risk"

    return all(
        rule.decision == "REQUIRE_APPROVAL" and accepts(policy.requests.get_rule_settings(rule))
        for rule in reasons.rules
    )


def iter_scopes(
    policy: CompiledPolicy, topic: str, findings: Findings, payload: Any, lasts: ScopeDuration
) -> Iterator[tuple[str, FoundScope]]:
    """Yield the scopes that permits of one duration can name in a call, each with the tag of the reason that it lifts.

    A *scope* is what a permit covers, such as one address, program or folder. To lift a reason, permits must cover all
    of its scopes, so nothing is yielded for a reason with a part that has no scope. The exception is `BY_RULE` for a
    time: any one of its scopes is enough, and the narrowest comes first.

    No scope quotes a secret, because every reviewer can read the list of permits.
    """
    action = policy.get_action(topic)
    tags: list[str] = [tag for tag in findings.tags if tag in policy.permits.tags]
    effects = {tag: [effect for effect in findings.effects if KINDS[effect.kind].tag == tag] for tag in tags}
    parts = {tag: [_list_effect_scopes(effect, topic, tag, lasts) for effect in effects[tag]] for tag in tags}
    if lasts == "conversation":
        names = list_tool_scopes(action, topic, payload, policy.knowledge)
        parts[BY_RULE] = [build_conversation_scopes(names, topic, BY_RULE)]
    elif policy.has_rule_with_permit(topic):
        alternatives = list_call_scopes(action, topic, payload)
        parts[BY_RULE] = [[scope for scope in alternatives if not policy.has_secret(scope.subject)]]
    for tag, tag_parts in parts.items():
        yield from ((tag, scope) for scope in _join_scopes(policy, tag_parts))


def _list_effect_scopes(effect: Effect, topic: str, tag: str, lasts: ScopeDuration) -> list[FoundScope]:
    if lasts == "conversation":
        return list_conversation_scopes(effect, topic, tag) if tag in CONVERSATION_TAGS else []
    scope = find_effect_scope(effect, topic)
    return [] if scope is None else [scope]


def _join_scopes(policy: CompiledPolicy, parts: Sequence[Sequence[FoundScope]]) -> list[FoundScope]:
    """Return the scopes of all parts of a reason, each once; none unless a permit can name every part."""
    scopes: dict[str, FoundScope] = {}
    for scope in (scope for part in parts for scope in part):
        # Two effects can need the same scope, and differ in the other scopes that cover them.
        shared = scopes.get(scope.keys[0], scope).keys
        scopes[scope.keys[0]] = scope._replace(keys=tuple(key for key in scope.keys if key in shared))
    if not all(parts) or len(scopes) > SCOPES_MAX or any(policy.has_secret(one.subject) for one in scopes.values()):
        return []
    return [*scopes.values()]
