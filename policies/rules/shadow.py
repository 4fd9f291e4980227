"""Find rules that can never decide, because nothing satisfies their match or because an earlier rule covers them.

In a layer, the first rule that matches decides. Here the author wants to deny large refunds, but rule 1 is never
reached, because rule 0 matches every job that rule 1 matches:

    >>> rules = [
    ...     {"match": {"topics": ["job.support.*"]}, "decision": "allow"},
    ...     {"match": {"topics": ["job.support.refund"], "amount_usd_above": 500}, "decision": "deny"},
    ... ]
    >>> list(find_shadowed_rules(rules))
    [(1, 0)]

A match depends on three independent things, so an earlier rule covers a later rule exactly if it covers all three:

- Topics. Each `*` in a pattern of the later rule is replaced with a character that no pattern contains. The result is
  called a *witness*. A pattern of the earlier rule covers the later pattern exactly if it matches the witness. Several
  patterns cannot cover a pattern together unless one of them covers it alone.
- Tags. It is enough to try the smallest sets of tags that the later rule matches. For `risk_tags_only`, the largest set
  is tried.
- Facts. Each comparison of the earlier rule must follow from the later rule's comparison of the same fact. The later
  rule counts as covered even if a missing fact could still leave it open.

The rules are plain dictionaries that have not been validated. A rule with a value of the wrong type is skipped, because
another check reports that mistake.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from sluicegate.files.source import Source
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.conditions import Condition, parse_condition
from sluicegate.policies.rules.facts import MATCH_FIELDS, split_key

INDEX_ENTRIES_MAX: Final = 64
"""How many pairs of pattern and tag one rule is indexed by; with more pairs, only its patterns are used."""

Path = tuple[str | int, ...]
_PatternKey = tuple[str, str]
_Interval = tuple[float, float]
"""An open interval: (lower bound, upper bound)."""


class _MatchSpace(msgspec.Struct, frozen=True):
    """What a rule can match: topic patterns, conditions on tags, and intervals, flags and conditions of facts."""

    patterns: frozenset[str]
    any_tags: frozenset[str]
    all_tags: frozenset[str]
    only_tags: frozenset[str] | None
    intervals: Mapping[str, _Interval]
    flags: Mapping[str, bool]
    conditions: Mapping[str, Condition]

    def list_facts(self) -> tuple[str, ...]:
        """Return the facts that the rule compares, sorted."""
        return tuple(sorted({*self.intervals, *self.flags, *self.conditions}))

    def iter_minimal_tag_sets(self) -> Iterator[frozenset[str]]:
        """Yield the smallest sets of tags that the rule matches."""
        if not self.any_tags or self.any_tags & self.all_tags:
            yield self.all_tags
            return
        for tag in sorted(self.any_tags if self.only_tags is None else self.any_tags & self.only_tags):
            yield self.all_tags | {tag}


def find_shadowed_rules(rules: Sequence[Any]) -> Iterator[tuple[int, int]]:
    """Yield (index of a rule that never decides, index of the first earlier rule that covers it), in order."""
    spaces = [_parse_match(rule.get("match")) if isinstance(rule, Mapping) else None for rule in rules]
    earlier = _EarlierRules([space for space in spaces if space is not None])
    for index, space in enumerate(spaces):
        if space is None:
            continue
        first = earlier.find_first_covering(space)
        if first is None:
            earlier.add(index, space)
        else:
            # A covered rule can be skipped: whatever it covers, the earlier rule covers too.
            yield index, first


def find_contradiction(match: Any) -> str | None:
    """Return a message if nothing can satisfy a match, else None. `find_empty_range` checks thresholds."""
    if not isinstance(match, Mapping):
        return None
    any_tags, all_tags = _to_string_set(match.get("risk_tags")), _to_string_set(match.get("risk_tags_all"))
    only_tags = _to_string_set(match.get("risk_tags_only"))
    if only_tags is not None and any_tags and any_tags.isdisjoint(only_tags):
        return "no tag of `risk_tags` is in `risk_tags_only`, so the match never applies"
    if only_tags is not None and all_tags and not all_tags <= only_tags:
        outside = min(all_tags - only_tags)
        return f"`{outside}` of `risk_tags_all` is not in `risk_tags_only`, so the match never applies"
    intervals_by_fact, flags = _parse_fact_tests(match)
    conflicting_fact = min(set(intervals_by_fact) & set(flags), default=None)
    if conflicting_fact is not None:
        return f"`{conflicting_fact}` cannot be a number and also true or false, so the match never applies"
    return None


def report_covered(
    source: Source, path: Path, layer: str, rules: Sequence[Any], index: int, first: int, verb: str = "matches"
) -> None:
    """Record that the rule at ``index`` is never used, because the one at ``first`` covers it."""
    name, covering_name = (rules[rule_index].get("id") or f"{layer}/{rule_index}" for rule_index in (index, first))
    line = source.get_line((*path, first))
    where = f" in line {line}" if line else ""
    message = f"rule `{name}` is never used: `{covering_name}`{where} {verb} everything that it matches"
    key = "id" if rules[index].get("id") else "match"
    source.add_fault((*path, index, key), message, "move it up or remove it", at_key=key == "match")


def report_empty(source: Source, path: Path, match: Mapping[str, Any], names: Sequence[str]) -> None:
    """Report a match that has no keys, and each key in ``names`` that is present but has no value."""
    if not match:
        source.add_fault(path, "an empty match matches nothing", 'write `topics: ["*"]` to match everything')
    for name in names:
        if name in match and match[name] is None:
            source.add_fault((*path, name), f"`{name}` is empty", "add an entry or remove the key", at_key=True)


def _to_string_set(value: Any) -> frozenset[str] | None:
    """Return a list of texts as a set; None for anything else."""
    if isinstance(value, list) and all(isinstance(item, str) for item in value):
        return frozenset(value)
    return None


def _parse_fact_tests(match: Mapping[str, Any]) -> tuple[dict[str, _Interval], dict[str, bool]]:
    """Return the numeric and the boolean comparisons; values of a wrong type are skipped."""
    intervals_by_fact: dict[str, _Interval] = {}
    flags: dict[str, bool] = {}
    for key, value in match.items():
        if key in MATCH_FIELDS:
            continue
        fact, operator = split_key(key)
        if operator == "is":
            if isinstance(value, bool):
                flags[fact] = value
        elif isinstance(value, int | float) and not isinstance(value, bool):
            low, high = intervals_by_fact.get(fact, (-math.inf, math.inf))
            intervals_by_fact[fact] = (value, high) if operator == "above" else (low, value)
    return intervals_by_fact, flags


def _parse_match(match: Any) -> _MatchSpace | None:
    """Return what a match requires; None if it has a value of the wrong type or can match nothing."""
    if not isinstance(match, Mapping) or not match or find_contradiction(match) is not None:
        return None
    sets = {name: _to_string_set(match[name]) for name in MATCH_FIELDS if name in match}
    if not all(values or (name == "risk_tags_only" and values is not None) for name, values in sets.items()):
        return None
    intervals_by_fact, flags = _parse_fact_tests(match)
    test_count = sum(1 for key in match if key not in MATCH_FIELDS)
    parsed = {key: parse_condition(key, value) for key, value in match.items() if key not in MATCH_FIELDS}
    conditions = {key: condition for key, condition in parsed.items() if condition is not None}
    threshold_count = sum(math.isfinite(low) + math.isfinite(high) for low, high in intervals_by_fact.values())
    # A comparison with a value of the wrong type was skipped, so it is missing from this count.
    parsed_count = len(conditions) + len(flags) + threshold_count
    if test_count != parsed_count or any(high <= low for low, high in intervals_by_fact.values()):
        return None
    return _MatchSpace(
        patterns=sets.get("topics") or frozenset("*"),
        any_tags=sets.get("risk_tags") or frozenset(),
        all_tags=sets.get("risk_tags_all") or frozenset(),
        only_tags=sets.get("risk_tags_only"),
        intervals=intervals_by_fact,
        flags=flags,
        conditions=conditions,
    )


def _split_affixes(pattern: str) -> tuple[str, str]:
    """Return the texts before the first and after the last `*`; the whole pattern twice when it has none."""
    return pattern.split("*", 1)[0], pattern.rsplit("*", 1)[-1]


class _RuleGroup:
    """Earlier rules that differ only in their thresholds, so that topics and tags are compared once."""

    __slots__ = ("_globs", "_highs", "_interval_fact", "_literals", "_lows", "_members", "_space")

    def __init__(self, space: _MatchSpace) -> None:
        self._space = space
        self._literals = frozenset(pattern for pattern in space.patterns if "*" not in pattern)
        self._globs = [Glob(pattern) for pattern in sorted(space.patterns - self._literals)]
        compares_one_number = len(space.intervals) == 1 and not (space.flags or space.conditions)
        self._interval_fact = next(iter(space.intervals)) if compares_one_number else None
        self._members: list[tuple[int, _MatchSpace]] = []
        # If the rules compare only one number, these are their intervals that no other interval contains. They are
        # sorted by lower bound, and therefore also by upper bound, so a binary search finds a covering interval.
        self._lows: list[float] = []
        self._highs: list[float] = []

    def add(self, index: int, space: _MatchSpace) -> None:
        """Add a rule that no rule of the group covers."""
        self._members.append((index, space))
        if self._interval_fact is None:
            return
        low, high = space.intervals[self._interval_fact]
        start = end = bisect_right(self._lows, low)
        if start and self._lows[start - 1] == low:
            start -= 1
        while end < len(self._lows) and self._highs[end] <= high:
            end += 1
        self._lows[start:end] = [low]
        self._highs[start:end] = [high]

    def find_first_covering(self, space: _MatchSpace, witnesses: Sequence[str]) -> int | None:
        """Return the index of the group's first rule that covers ``space``."""
        fact = self._interval_fact
        if fact is not None:
            if fact not in space.intervals:
                return None
            low, high = space.intervals[fact]
            position = bisect_right(self._lows, low) - 1
            if position < 0 or self._highs[position] < high:
                return None
        if not self._covers(space, witnesses):
            return None
        return next((index for index, member in self._members if _is_implied_by(member, space)), None)

    def _covers(self, space: _MatchSpace, witnesses: Sequence[str]) -> bool:
        """Return whether the group covers the topics and tags of ``space``."""
        group_space = self._space
        if group_space.only_tags is not None and (
            space.only_tags is None or not space.only_tags <= group_space.only_tags
        ):
            return False
        for tags in space.iter_minimal_tag_sets() if group_space.any_tags or group_space.all_tags else ():
            if (group_space.any_tags and group_space.any_tags.isdisjoint(tags)) or not group_space.all_tags <= tags:
                return False
        return all(text in self._literals or any(glob.matches(text) for glob in self._globs) for text in witnesses)


def _is_implied_by(wide: _MatchSpace, narrow: _MatchSpace) -> bool:
    """Return whether every comparison in ``wide`` follows from those in ``narrow``."""
    for fact, (low, high) in wide.intervals.items():
        interval = narrow.intervals.get(fact)
        if interval is None or low > interval[0] or high < interval[1]:
            return False
    for fact, condition in wide.conditions.items():
        if fact not in narrow.conditions or not narrow.conditions[fact].implies(condition):
            return False
    return all(narrow.flags.get(fact) is expected for fact, expected in wide.flags.items())


class _EarlierRules:
    """The rules so far, indexed so that each new rule is compared with few of them.

    A rule is indexed by the rarest end of each of its patterns, the rarest tag it needs and the rarest fact it
    compares. Every rule that it covers has the same end, tag and fact.
    """

    def __init__(self, spaces: Sequence[_MatchSpace]) -> None:
        """Scan the whole rule list (``spaces``) for frequencies and for a character that no pattern uses."""
        patterns = [pattern for space in spaces for pattern in space.patterns]
        used_chars = set().union(*patterns) if patterns else set()
        self._unused_char = next(char for char in map(chr, range(0x110000)) if char not in used_chars and char != "*")
        self._tag_counts = Counter(tag for space in spaces for tag in (*space.any_tags, *space.all_tags))
        self._fact_counts = Counter(fact for space in spaces for fact in space.list_facts())
        self._key_counts = Counter(key for pattern in patterns for key in _list_index_keys(pattern))
        self._groups: dict[Any, _RuleGroup] = {}
        self._index: dict[_PatternKey, dict[tuple[str | None, str | None], list[_RuleGroup]]] = {}
        self._lengths: dict[str, set[int]] = {"<": set(), ">": set()}

    def add(self, index: int, space: _MatchSpace) -> None:
        """Add a rule that no earlier rule covers."""
        facts = space.list_facts()
        group_key = (
            space.patterns,
            space.any_tags,
            space.all_tags,
            space.only_tags,
            facts,
            frozenset(space.flags),
            frozenset(space.conditions),
        )
        group = self._groups.get(group_key)
        if group is None:
            group = self._groups[group_key] = _RuleGroup(space)
            self._index_group(group, space, min(facts, key=self._fact_counts.__getitem__, default=None))
        group.add(index, space)

    def _index_group(self, group: _RuleGroup, space: _MatchSpace, fact: str | None) -> None:
        tags: list[str | None] = [None]
        if space.all_tags:
            tags = [min(sorted(space.all_tags), key=self._tag_counts.__getitem__)]
        elif space.any_tags and len(space.any_tags) * len(space.patterns) <= INDEX_ENTRIES_MAX:
            tags = [*space.any_tags]
        for key in {min(_list_index_keys(pattern), key=self._key_counts.__getitem__) for pattern in space.patterns}:
            if key[0] in self._lengths:
                self._lengths[key[0]].add(len(key[1]))
            for tag in tags:
                self._index.setdefault(key, {}).setdefault((tag, fact), []).append(group)

    def find_first_covering(self, space: _MatchSpace) -> int | None:
        """Return the index of the first rule that covers ``space``."""
        witnesses = [pattern.replace("*", self._unused_char) for pattern in space.patterns]
        covering: list[int] = []
        visited: set[int] = set()
        for group in self._iter_candidates(space):
            if id(group) not in visited:
                visited.add(id(group))
                first = group.find_first_covering(space, witnesses)
                if first is not None:
                    covering.append(first)
        return min(covering, default=None)

    def _iter_candidates(self, space: _MatchSpace) -> Iterator[_RuleGroup]:
        # Every pattern must be covered, so it is enough to look for rules that cover the most general one.
        pattern = min(sorted(space.patterns), key=lambda candidate: sum(map(len, _split_affixes(candidate))))
        rarest_tags = min(
            space.iter_minimal_tag_sets(), key=lambda tag_set: sum(map(self._tag_counts.__getitem__, tag_set))
        )
        # Groups that are indexed without a tag or without a fact are found under None.
        tags = (None, *rarest_tags)
        facts = (None, *space.list_facts())
        for key in self._iter_covering_keys(pattern):
            groups = self._index.get(key)
            if groups is not None:
                for tag in tags:
                    for fact in facts:
                        yield from groups.get((tag, fact), ())

    def _iter_covering_keys(self, pattern: str) -> Iterable[_PatternKey]:
        """Yield the keys under which a pattern that includes ``pattern`` may be indexed."""
        prefix, suffix = _split_affixes(pattern)
        if "*" not in pattern:
            yield "=", pattern
        for length in self._lengths["<"]:
            if length <= len(prefix):
                yield "<", prefix[:length]
        for length in self._lengths[">"]:
            if length <= len(suffix):
                yield ">", suffix[len(suffix) - length :]


def _list_index_keys(pattern: str) -> tuple[_PatternKey, ...]:
    """Return the possible index keys of a pattern: its whole text (`=`), or its beginning (`<`) and its end (`>`)."""
    if "*" not in pattern:
        return (("=", pattern),)
    prefix, suffix = _split_affixes(pattern)
    return ("<", prefix), (">", suffix)
