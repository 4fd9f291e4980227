"""All rules of a bundle under the names that decisions give them, and which of them can never decide. Pure.

A rule that contradicts itself, or that an earlier rule of its layer covers, is an error and so in no bundle. What is
found here needs several documents. Each finding is certain, but not every useless rule is found.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Any, Final, Literal

import msgspec

from sluicegate.policies.documents.models import ActionEntry
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.evaluate import RANKS
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE, MATCH_FIELDS, FactTest, tests_of
from sluicegate.policies.rules.shadow import shadows
from sluicegate.policies.rules.windows import COUNT, window_of
from sluicegate.policies.snapshot.compile import AUTONOMY, DEFAULT_LAYER, OBSERVE
from sluicegate.policies.snapshot.load import Bundle

_ALWAYS: Final = frozenset({*COMPUTED_FACTS, CONFIDENCE, COUNT})


class Never(msgspec.Struct, frozen=True):
    """Why a rule cannot decide: a fact that its topics lack, a tag that they always have, or a stricter rule."""

    why: Literal["fact", "tag", "rule"]
    name: str


class ListedRule(msgspec.Struct, kw_only=True):
    """One rule. ``written`` is the rule as its document has it; the default has an empty match and no file."""

    layer: str
    id: str
    written: dict[str, Any]
    file: str = ""
    level: int | None = None
    observed: bool = False
    never: Never | None = None

    @property
    def name(self) -> str:
        """`LAYER/ID`. Rules of different autonomy levels can share one."""
        return f"{self.layer}/{self.id}"

    @property
    def rank(self) -> int:
        """How strict its decision is."""
        return RANKS[DECISIONS[self.written["decision"]]]

    @property
    def tests(self) -> tuple[FactTest, ...]:
        """Its comparisons of facts."""
        return tests_of({key: value for key, value in self.written["match"].items() if key not in MATCH_FIELDS})


def rules_of(bundle: Bundle) -> list[ListedRule]:
    """The rules of the layers in their order, then those of the levels, then the default."""
    layers = list(_layers(bundle))
    rules = [rule for layer in layers for rule in layer]
    for rule in rules:
        rule.never = _undeclared(rule, bundle) or _always_tagged(rule, bundle.actions.actions)
    for rank in RANKS.values():
        _mark_overruled(layers, rank)
    default: dict[str, Any] = {"match": {}, "decision": bundle.settings.default}
    observed = bundle.settings.mode == OBSERVE
    return [*rules, ListedRule(layer=DEFAULT_LAYER, id=DEFAULT_LAYER, written=default, observed=observed)]


def _layers(bundle: Bundle) -> Iterator[list[ListedRule]]:
    documents: Any = bundle.documents

    def listed(layer: str, key: str, file: str, rules: Any, level: int | None = None) -> list[ListedRule]:
        observed = OBSERVE in (bundle.settings.mode, documents[file].get("mode"))
        shared: dict[str, Any] = {"layer": layer, "file": file, "level": level, "observed": observed}
        return [ListedRule(id=rule.get("id") or f"{key}/{at}", written=rule, **shared) for at, rule in enumerate(rules)]

    for name, placed in sorted(bundle.layers.items()):
        yield listed(name, name, placed.file, documents[placed.file]["rules"])
    if bundle.autonomy is not None:
        levels = documents[bundle.autonomy.file]["autonomy_levels"]
        for level, key in sorted((int(key.removeprefix("level_")), key) for key in levels):
            yield listed(AUTONOMY, key, bundle.autonomy.file, levels[key]["rules"], level)


def _topics(rule: ListedRule) -> list[str]:
    return rule.written["match"].get("topics") or ["*"]


def _undeclared(rule: ListedRule, bundle: Bundle) -> Never | None:
    for test in rule.tests:
        window = window_of(test.fact)
        fact = test.fact if window is None else window.fact
        if fact in _ALWAYS or fact in bundle.settings.between or test.fact in bundle.settings.between:
            continue
        declaring = (topic for entry in bundle.actions.actions if fact in entry.facts for topic in entry.topics)
        if not any(_overlap(topic, own) for topic in declaring for own in _topics(rule)):
            return Never("fact", fact)
    return None


def _overlap(one: str, other: str) -> bool:
    """Whether a topic fits both patterns. If both have a `*`, only their beginnings and ends can disagree."""
    a, b = one.split("*"), other.split("*")
    if not (a[0].startswith(b[0]) or b[0].startswith(a[0])) or not (a[-1].endswith(b[-1]) or b[-1].endswith(a[-1])):
        return False
    return min(len(a), len(b)) > 1 or Glob(one).matches(other) or Glob(other).matches(one)


def _always_tagged(rule: ListedRule, actions: Sequence[ActionEntry]) -> Never | None:
    only = rule.written["match"].get("risk_tags_only")
    if only is None:
        return None
    barred = [(topic, tag) for each in actions for tag in each.risk_tags if tag not in only for topic in each.topics]
    # Read as a topic, a pattern fits another one only if all its topics do.
    tags = [
        next((tag for topic, tag in barred if _overlap(topic, own) and Glob(topic).matches(own)), "")
        for own in _topics(rule)
    ]
    return Never("tag", tags[0]) if all(tags) else None


def _mark_overruled(layers: list[list[ListedRule]], rank: int) -> None:
    """Only the rules at the top of a layer surely count: further down, a milder rule may have matched first."""
    leading = (rule for layer in layers for rule in takewhile(lambda each: each.rank > rank, layer))
    stricter = [rule for rule in leading if rule.level is None and not rule.observed]
    both = [*stricter, *(rule for layer in layers for rule in layer if rule.rank == rank and rule.never is None)]
    for at, first in shadows([rule.written for rule in both]) if stricter else ():
        if first < len(stricter) <= at:
            both[at].never = Never("rule", both[first].name)
