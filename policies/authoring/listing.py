"""List a bundle's rules under the ids that decisions use, and mark the rules that can never decide. Pure.

The web UI shows this list. A rule is marked for one of three causes:

- It compares a fact, such as `amount_usd`, that `actions.yaml` declares for none of the rule's topics.
- It has `risk_tags_only: [read]`, for example, but `actions.yaml` gives its topics another tag.
- A stricter rule in another layer matches every job that it matches.

Each marked rule is certainly useless, but not every useless rule is found. A rule that contradicts itself, or that an
earlier rule of the same layer covers, is an error when the policy is loaded (see `rules.shadow`), so it never gets
here.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Any, Final, Literal

import msgspec

from sluicegate.policies.documents.models import ActionEntry
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.conditions import AGENT_FACTS
from sluicegate.policies.rules.evaluate import RANKS
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE, MATCH_FIELDS, FactTest, compile_fact_tests
from sluicegate.policies.rules.shadow import find_shadowed_rules
from sluicegate.policies.rules.windows import COUNT, parse_window
from sluicegate.policies.snapshot.compile import AUTONOMY, DEFAULT_LAYER, OBSERVE
from sluicegate.policies.snapshot.load import Bundle

_ALWAYS_DECLARED: Final = frozenset({*COMPUTED_FACTS, CONFIDENCE, COUNT})


class DeadRuleCause(msgspec.Struct, frozen=True):
    """Why a rule cannot decide: a fact that its topics lack, a tag that they always have, or a stricter rule."""

    kind: Literal["fact", "tag", "rule"]
    name: str


class ListedRule(msgspec.Struct, kw_only=True):
    """One rule. ``source`` is the rule as its document has it; the default has an empty match and no file."""

    layer: str
    id: str
    source: dict[str, Any]
    file: str = ""
    level: int | None = None
    observed: bool = False
    dead_cause: DeadRuleCause | None = None

    @property
    def name(self) -> str:
        """`LAYER/ID`. Rules of different autonomy levels can share one."""
        return f"{self.layer}/{self.id}"

    @property
    def rank(self) -> int:
        """How strict its decision is."""
        return RANKS[DECISIONS[self.source["decision"]]]

    @property
    def tests(self) -> tuple[FactTest, ...]:
        """Its comparisons of facts."""
        return compile_fact_tests(
            {key: value for key, value in self.source["match"].items() if key not in MATCH_FIELDS}
        )


def list_rules(bundle: Bundle) -> list[ListedRule]:
    """Return the rules of the layers in their order, then those of the levels, then the default."""
    layers = list(_iter_layers(bundle))
    rules = [rule for layer in layers for rule in layer]
    for rule in rules:
        rule.dead_cause = _find_undeclared_fact(rule, bundle) or _find_excluding_tag(rule, bundle.actions.actions)
    for rank in RANKS.values():
        _mark_overruled(layers, rank)
    default: dict[str, Any] = {"match": {}, "decision": bundle.settings.default}
    observed = bundle.settings.mode == OBSERVE
    return [*rules, ListedRule(layer=DEFAULT_LAYER, id=DEFAULT_LAYER, source=default, observed=observed)]


def _iter_layers(bundle: Bundle) -> Iterator[list[ListedRule]]:
    documents: Any = bundle.documents

    def list_layer(layer: str, key: str, file: str, rules: Any, level: int | None = None) -> list[ListedRule]:
        observed = OBSERVE in (bundle.settings.mode, documents[file].get("mode"))
        shared: dict[str, Any] = {"layer": layer, "file": file, "level": level, "observed": observed}
        return [
            ListedRule(id=rule.get("id") or f"{key}/{index}", source=rule, **shared) for index, rule in enumerate(rules)
        ]

    for name, named in sorted(bundle.layers.items()):
        yield list_layer(name, name, named.file, documents[named.file]["rules"])
    if bundle.autonomy is not None:
        levels = documents[bundle.autonomy.file]["autonomy_levels"]
        for level, key in sorted((int(key.removeprefix("level_")), key) for key in levels):
            yield list_layer(AUTONOMY, key, bundle.autonomy.file, levels[key]["rules"], level)


def _get_topics(rule: ListedRule) -> list[str]:
    return rule.source["match"].get("topics") or ["*"]


def _find_undeclared_fact(rule: ListedRule, bundle: Bundle) -> DeadRuleCause | None:
    for test in rule.tests:
        window = parse_window(test.fact)
        if test.condition:
            fact = test.condition.fact
        elif window is not None:
            fact = window.fact
        else:
            fact = test.fact
        if test.condition is not None and fact in AGENT_FACTS:
            continue
        if fact in _ALWAYS_DECLARED or fact in bundle.settings.between or test.fact in bundle.settings.between:
            continue
        declaring = (topic for entry in bundle.actions.actions if fact in entry.declarations for topic in entry.topics)
        if not any(_has_overlap(topic, pattern) for topic in declaring for pattern in _get_topics(rule)):
            return DeadRuleCause("fact", fact)
    return None


def _has_overlap(pattern: str, other: str) -> bool:
    """Return whether a topic fits both patterns. If both have a `*`, only their beginnings and ends can disagree."""
    parts, other_parts = pattern.split("*"), other.split("*")
    if not (parts[0].startswith(other_parts[0]) or other_parts[0].startswith(parts[0])):
        return False
    if not (parts[-1].endswith(other_parts[-1]) or other_parts[-1].endswith(parts[-1])):
        return False
    both_have_wildcards = min(len(parts), len(other_parts)) > 1
    return both_have_wildcards or Glob(pattern).matches(other) or Glob(other).matches(pattern)


def _find_excluding_tag(rule: ListedRule, actions: Sequence[ActionEntry]) -> DeadRuleCause | None:
    allowed_tags = rule.source["match"].get("risk_tags_only")
    if allowed_tags is None:
        return None
    excluded = [
        (topic, tag)
        for entry in actions
        for tag in entry.risk_tags
        if tag not in allowed_tags
        for topic in entry.topics
    ]
    # If an action's glob matches the rule's pattern as a literal text, it covers every topic of that pattern.
    tags = [
        next((tag for topic, tag in excluded if _has_overlap(topic, pattern) and Glob(topic).matches(pattern)), "")
        for pattern in _get_topics(rule)
    ]
    return DeadRuleCause("tag", tags[0]) if all(tags) else None


def _mark_overruled(layers: list[list[ListedRule]], rank: int) -> None:
    """Mark the rules of this rank that a stricter rule covers.

    Only the stricter rules at the start of an enforced layer count. Any later rule might not be reached, because a less
    strict rule before it could match first.
    """
    leading = (rule for layer in layers for rule in takewhile(lambda candidate: candidate.rank > rank, layer))
    stricter = [rule for rule in leading if rule.level is None and not rule.observed]
    combined = [
        *stricter,
        *(rule for layer in layers for rule in layer if rule.rank == rank and rule.dead_cause is None),
    ]
    for index, first in find_shadowed_rules([rule.source for rule in combined]) if stricter else ():
        if first < len(stricter) <= index:
            combined[index].dead_cause = DeadRuleCause("rule", combined[first].name)
