"""Compare two lists of rules, describe the added, removed, changed and moved rules, and mark what may allow more.

For example, raising the threshold of a `require_approval` rule gives this line:

    wider: layer `refunds`: rule `large`: `amount_usd_above` from `100` to `500`, so it matches less

The first rule that matches decides. A rule that matches more therefore takes jobs away from later rules and from the
default, and a rule that matches less leaves jobs to them. A change is harmless only if the new decision about those
jobs is at least as strict as every decision that they could have got before. Otherwise its line is marked as wider.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from sluicegate.policies.changes.keys import ABSENT, Change, DiffContext, diff_values, pair_entries
from sluicegate.policies.documents.models import REQUEST_KEYS
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.rules.constraints import Constraints, ConstraintType, find_loosened_constraints
from sluicegate.policies.rules.evaluate import RANKS
from sluicegate.policies.rules.facts import MATCH_FIELDS
from sluicegate.policies.rules.formatting import (
    DECISION_PHRASES,
    canonicalize,
    describe_list_change,
    describe_rule,
    describe_value_change,
    quote_value,
)
from sluicegate.policies.rules.shadow import find_shadowed_rules

MOVES_SHOWN_MAX: Final = 20
"""How many moved rules of one list get their own line."""
COMPARISONS_MAX: Final = 200
"""How many distinct strictness values a rule is compared with. Above this limit a change counts as wider."""

Rule = Mapping[str, Any]
_ALLOW, _CONSTRAIN, _APPROVE, _DENY = range(4)
_STRICTNESS: Final[Mapping[str, tuple[tuple[Any, ...], Any]]] = {
    "tier": (("low", "medium", "high"), "medium"),
    "user_confirms": (("also_high_risk", True, False), False),
}
"""The values of a key from the loosest to the strictest, and what its absence counts as."""


class RuleDefaults(msgspec.Struct, frozen=True):
    """The parts of a bundle that matter for its rules: the default, and how constraints compare."""

    default: str
    default_constraints: Constraints
    types: Mapping[str, ConstraintType]


class RuleList(msgspec.Struct, frozen=True):
    """A list of rules, and the name for rules without an id."""

    layer: str
    rules: Sequence[Rule]
    defaults: RuleDefaults

    def format_label(self, index: int) -> str:
        """Return the id of the rule, else its layer and index as in decisions, in backticks."""
        return quote_value(self.rules[index].get("id") or f"{self.layer}/{index}")


class _Strictness(msgspec.Struct, frozen=True):
    """How strict a rule is where it applies."""

    rank: int
    constraints: Constraints
    request: Mapping[str, Any]

    def is_as_strict_as(self, other: _Strictness, types: Mapping[str, ConstraintType]) -> bool:
        """Return whether this rule allows nothing that ``other`` does not."""
        if self.rank != other.rank or self.rank in (_ALLOW, _DENY):
            return self.rank >= other.rank
        request, other_request = self.request, other.request
        for key in {*request, *other_request}:
            if request.get(key) == other_request.get(key) or (key == "route" and key not in other_request):
                continue  # without a queue anybody could decide
            if _is_request_widening(key, other_request.get(key, ABSENT), request.get(key, ABSENT)):
                return False
        return _is_tighter(self.constraints, other.constraints, types)


def _is_tighter(candidate: Constraints, baseline: Constraints, types: Mapping[str, ConstraintType]) -> bool:
    """Return whether ``candidate`` has every constraint of ``baseline``, with a value that is at least as strict."""
    if not set(baseline) <= set(candidate):
        return False
    return not find_loosened_constraints({name: candidate[name] for name in baseline}, baseline, types)


def _compute_strictness(rule: Rule, terms: RuleDefaults) -> _Strictness:
    rank = RANKS[DECISIONS[rule["decision"]]]
    constraints = rule.get("constraints") or (terms.default_constraints if rank == _CONSTRAIN else {})
    request = {key: rule[key] for key in REQUEST_KEYS if key in rule and rank == _APPROVE}
    return _Strictness(rank, constraints, request)


class _WideningCheck:
    """Decides whether a list of rules may allow more when one of its rules matches more jobs, or fewer."""

    def __init__(self, rules: RuleList) -> None:
        self.defaults = rules.defaults
        self.strictness_by_rule = [_compute_strictness(rule, rules.defaults) for rule in rules.rules]
        self._label = rules.format_label
        keys = [msgspec.json.encode(strength) for strength in self.strictness_by_rule]
        self._last_index_by_strictness = {key: index for index, key in enumerate(keys)}
        self._default = _compute_strictness({"decision": rules.defaults.default}, rules.defaults)

    def can_widen_if_broadened(self, index: int) -> bool:
        """Return whether the list may allow more if the rule matches more."""
        return self.find_displaced(index) is not None

    def find_displaced(self, index: int) -> str | None:
        """Name a stricter or different decision that the rule may displace if it matches more, or return None."""
        strictness = self.strictness_by_rule[index]
        if strictness.rank == _DENY:
            return None
        if len(self._last_index_by_strictness) > COMPARISONS_MAX:
            return "the rules after it"
        for last in sorted(self._last_index_by_strictness.values()):
            if last > index and not strictness.is_as_strict_as(self.strictness_by_rule[last], self.defaults.types):
                return f"{self._label(last)}, which has other settings"
        return None if strictness.is_as_strict_as(self._default, self.defaults.types) else "the default"

    def can_widen_if_narrowed(self, index: int) -> bool:
        """Return whether the list may allow more if the rule matches less. True unless it is a plain `allow`."""
        return self.strictness_by_rule[index].rank != _ALLOW


def diff_rules(label: str, section: int, old: RuleList, new: RuleList, *, is_enforced: bool = True) -> Iterator[Change]:
    """Yield the changes of one list; ``is_enforced`` is False when both lists are only observed."""
    before, after = _WideningCheck(old), _WideningCheck(new)
    pairs = pair_entries(old.rules, new.rules, (_by_id, _by_content, _by_match, _by_position))
    paired_old, paired_new = {pair[0] for pair in pairs}, {pair[1] for pair in pairs}
    for index, rule in enumerate(new.rules):
        if index not in paired_new:
            text = f"{label}: new rule {new.format_label(index)}: {describe_rule(rule)}"
            yield Change(section, text, is_enforced and after.can_widen_if_broadened(index))
    for index, rule in enumerate(old.rules):
        if index not in paired_old:
            text = f"{label}: rule {old.format_label(index)} was removed: {describe_rule(rule)}"
            yield Change(section, text, is_enforced and before.can_widen_if_narrowed(index))
    for old_index, new_index in pairs:
        if canonicalize(old.rules[old_index]) != canonicalize(new.rules[new_index]):
            for description, wider in _diff_fields((old, old_index, before), (new, new_index, after)):
                yield Change(
                    section, f"{label}: rule {new.format_label(new_index)}: {description}", is_enforced and wider
                )
    for text, wider in _describe_moves(new, pairs, after):
        yield Change(section, f"{label}: {text}", is_enforced and wider)


def can_list_widen(rules: RuleList, *, is_added: bool) -> bool:
    """Return whether the change may allow more if a whole list is added or removed."""
    check = _WideningCheck(rules)
    return any(
        check.can_widen_if_broadened(index) if is_added else check.can_widen_if_narrowed(index)
        for index in range(len(rules.rules))
    )


def _by_id(_: int, rule: Rule) -> Any:
    return rule.get("id")


def _by_content(_: int, rule: Rule) -> Any:
    return canonicalize({key: value for key, value in rule.items() if key != "id"})


def _by_match(_: int, rule: Rule) -> Any:
    return canonicalize(rule["match"])


def _by_position(index: int, rule: Rule) -> Any:
    return index if rule.get("id") is None else None


def _describe_moves(
    new: RuleList, pairs: Sequence[tuple[int, int]], check: _WideningCheck
) -> Iterator[tuple[str, bool]]:
    """Yield (description, whether it may allow more) for each rule that has moved.

    The longest sequence of rules that kept their relative order counts as not moved.
    """
    moved = _find_out_of_order([pair[0] for pair in pairs])
    if len(moved) > MOVES_SHOWN_MAX:
        yield f"{len(moved)} rules are in a different order", True
        return
    for position in moved:
        old_index, new_index = pairs[position]
        moved_rule = check.strictness_by_rule[new_index]
        types = check.defaults.types
        wider = False
        passed = 0
        for other_old, other_new in pairs:
            other = check.strictness_by_rule[other_new]
            if other_old < old_index and other_new > new_index:
                passed += 1
                wider = wider or not moved_rule.is_as_strict_as(other, types)
            elif other_old > old_index and other_new < new_index:
                passed += 1
                wider = wider or not other.is_as_strict_as(moved_rule, types)
        direction = "up" if sum(pair[0] < old_index for pair in pairs) > position else "down"
        yield f"rule {new.format_label(new_index)} moved {direction}, past {passed} other{'s' * (passed != 1)}", wider


def _find_out_of_order(order: Sequence[int]) -> list[int]:
    """Return the indexes outside a longest increasing sequence (patience sorting)."""
    pile_tops: list[int] = []
    top_indexes: list[int] = []
    previous: list[int] = []
    for index, value in enumerate(order):
        pile = bisect_left(pile_tops, value)
        previous.append(top_indexes[pile - 1] if pile else -1)
        pile_tops[pile : pile + 1] = [value]
        top_indexes[pile : pile + 1] = [index]
    in_order: set[int] = set()
    index = top_indexes[-1] if top_indexes else -1
    while index >= 0:
        in_order.add(index)
        index = previous[index]
    return [index for index in range(len(order)) if index not in in_order]


_Side = tuple[RuleList, int, _WideningCheck]


def _diff_fields(before: _Side, after: _Side) -> Iterator[tuple[str, bool]]:
    (old_rules, old_index, _), (new_rules, new_index, _) = before, after
    old, new = old_rules.rules[old_index], new_rules.rules[new_index]
    if old["decision"] != new["decision"]:
        description = " to ".join(f"`{DECISION_PHRASES[rule['decision']]}`" for rule in (old, new))
        old_rank, new_rank = (RANKS[DECISIONS[rule["decision"]]] for rule in (old, new))
        # If a fact is missing, an approval rule counts but a weaker rule does not. With `default: deny`, such a job
        # was denied before the change, and can be approved after it.
        overrides_default_deny = old_rank < _APPROVE == new_rank and new_rules.defaults.default == "deny"
        yield f"the decision from {description}", new_rank < old_rank or overrides_default_deny
    for name in sorted({*old["match"], *new["match"]}):
        yield from _diff_match_key(name, before, after)
    yield from _diff_rule_constraints(old, new, old_rules.defaults, new_rules.defaults)
    for key in sorted({*old, *new} - {"decision", "match", "constraints"}):
        old_value, new_value = old.get(key, ABSENT), new.get(key, ABSENT)
        if old_value is ABSENT:
            yield (
                f"{quote_value(key)} is new: {quote_value(new_value)}",
                _is_request_widening(key, old_value, new_value),
            )
        elif new_value is ABSENT:
            yield (
                f"{quote_value(key)} was removed; it was {quote_value(old_value)}",
                _is_request_widening(key, old_value, new_value),
            )
        elif canonicalize(old_value) != canonicalize(new_value):
            if isinstance(old_value, list):
                description = describe_list_change(old_value, new_value)
            else:
                description = describe_value_change(old_value, new_value)
            yield (
                f"{quote_value(key)} {description}",
                _is_request_widening(key, old_value, new_value)
                or (key == "timeout_sec" and _is_deadline_relevant(new)),
            )


def _is_deadline_relevant(rule: Rule) -> bool:
    """Return whether a changed deadline may allow more. Without `on_timeout`, that depends on the action's tier."""
    on_timeout = rule.get("on_timeout")
    return rule.get("tier", "low") == "low" if on_timeout is None else bool(on_timeout != "deny")


def _diff_match_key(name: str, before: _Side, after: _Side) -> Iterator[tuple[str, bool]]:
    (old_rules, old_index, old_check), (new_rules, new_index, new_check) = before, after
    match = old_rules.rules[old_index]["match"]
    old_value, new_value = match.get(name, ABSENT), new_rules.rules[new_index]["match"].get(name, ABSENT)
    if old_value is not ABSENT and new_value is not ABSENT and canonicalize(old_value) == canonicalize(new_value):
        return
    changed = {key: value for key, value in match.items() if key != name}
    if new_value is not ABSENT:
        changed[name] = new_value
    # Compare the old match with a copy in which only this key has changed. If the copy does not cover the old match,
    # the rule has lost some jobs. If the old match does not cover the copy, the rule has gained some.
    old_rule, changed_rule = {"match": match}, {"match": changed or {"topics": ["*"]}}
    matches_less = not any(find_shadowed_rules([changed_rule, old_rule]))
    matches_more = not any(find_shadowed_rules([old_rule, changed_rule]))
    if old_value is ABSENT:
        description = f"now also requires {quote_value(name)} {quote_value(new_value)}"
    elif new_value is ABSENT:
        description = f"no longer requires {quote_value(name)} {quote_value(old_value)}"
    elif name in MATCH_FIELDS:
        description = f"{quote_value(name)} {describe_list_change(old_value, new_value)}"
    elif isinstance(old_value, Mapping) and isinstance(new_value, Mapping):
        description = "; ".join(
            change.text for change in diff_values(DiffContext(quote_value(name), 0), old_value, new_value)
        )
    else:
        description = f"{quote_value(name)} {describe_value_change(old_value, new_value)}"
    effects = {
        (True, False): ", so it matches more",
        (False, True): ", so it matches less",
        (True, True): ", so it matches other actions",
    }
    displaced = new_check.find_displaced(new_index) if matches_more else None
    reason = f", maybe some decided by {displaced}" if displaced else ""
    yield (
        description + effects.get((matches_more, matches_less), "") + reason,
        displaced is not None or (matches_less and old_check.can_widen_if_narrowed(old_index)),
    )


def _diff_rule_constraints(
    old: Rule, new: Rule, before: RuleDefaults, after: RuleDefaults
) -> Iterator[tuple[str, bool]]:
    old_value, new_value = old.get("constraints") or {}, new.get("constraints") or {}
    if canonicalize(old_value) == canonicalize(new_value):
        if ("constraints" in old) != ("constraints" in new):
            yield "an empty list of constraints was added or removed", False
        return
    # The constraints of a rule replace the default constraints of the bundle.
    default = before.default_constraints if old["decision"] == "allow_with_constraints" and not old_value else {}
    yield from diff_constraints(
        old_value, new_value, after.types, added_widens=not _is_tighter(new_value, default, after.types)
    )


def diff_constraints(
    old: Constraints, new: Constraints, types: Mapping[str, ConstraintType], *, added_widens: bool = False
) -> Iterator[tuple[str, bool]]:
    """Yield (description, whether it may allow more) for each added, removed or changed constraint, by name."""
    for name in sorted({*old, *new}):
        if name not in old:
            yield f"the constraint {quote_value(name)} is new: {quote_value(new[name])}", added_widens
        elif name not in new:
            yield f"the constraint {quote_value(name)} was removed; it was {quote_value(old[name])}", True
        elif canonicalize(old[name]) != canonicalize(new[name]):
            are_lists = isinstance(old[name], list) and isinstance(new[name], list)
            description = (describe_list_change if are_lists else describe_value_change)(old[name], new[name])
            wider = bool(find_loosened_constraints({name: new[name]}, {name: old[name]}, types))
            yield f"the constraint {quote_value(name)} {description}", wider


def _is_request_widening(key: str, old_value: Any, new_value: Any) -> bool:
    """Return whether one changed key makes the request of a rule easier to approve."""
    if key in ("id", "reason", "message", "timeout_sec") or (key == "first_reviewer" and new_value is ABSENT):
        return False
    if key in ("approvals", "thresholds") and new_value is ABSENT:
        return True  # then a timeout may approve harmless actions
    if key == "approvals":
        return bool((1 if new_value is ABSENT else new_value) < (1 if old_value is ABSENT else old_value))
    if key == "on_timeout":
        return bool(new_value != "deny" and old_value != "approve")
    if key in _STRICTNESS:
        values, default = _STRICTNESS[key]
        old_rank, new_rank = (values.index(value if value in values else default) for value in (old_value, new_value))
        return new_rank < old_rank or (key == "tier" and new_value is ABSENT)
    if key == "editable":
        return new_value is not ABSENT and (old_value is ABSENT or bool({*new_value} - {*old_value}))
    if key == "extend_sec":
        return new_value is not ABSENT and (old_value is ABSENT or bool(new_value > old_value))
    if key == "thresholds":
        before, after = (({},) if thresholds is ABSENT else thresholds for thresholds in (old_value, new_value))
        return not all(any(_is_threshold_as_strict(threshold, old) for old in before) for threshold in after)
    if key == "permit":
        # Without the key, the bundle's defaults apply, which may be more or less.
        are_limits = isinstance(old_value, Mapping) and isinstance(new_value, Mapping)
        return new_value is not False and (not are_limits or _permits_more(old_value, new_value))
    return True


def _is_threshold_as_strict(new: Rule, old: Rule) -> bool:
    """Return whether one threshold needs at least as many people as another, from the same groups or fewer."""
    groups, old_groups = new.get("from"), old.get("from")
    narrower = old_groups is None or (groups is not None and {*groups} <= {*old_groups})
    return narrower and new.get("approve", 1) >= old.get("approve", 1) and new.get("deny", 1) <= old.get("deny", 1)


def _permits_more(old_value: Rule, new_value: Rule) -> bool:
    """Return whether a permit allows more: more uses, a longer time, more money or any arguments."""
    old_budget, new_budget = old_value.get("budget_usd"), new_value.get("budget_usd")
    has_larger_budget = old_budget is not None and (new_budget is None or new_budget > old_budget)
    names = ("uses_max", "lasts_sec", "any_arguments")
    return has_larger_budget or any(new_value.get(name, 0) > old_value.get(name, 0) for name in names)
