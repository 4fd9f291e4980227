"""Format rules and values for a policy diff, and for the reason of a rule that gives none.

    >>> describe_rule({"match": {"topics": ["job.refund"], "amount_usd_above": 100}, "decision": "require_approval"})
    'ask a person on `job.refund` when `amount_usd` above `100`'
    >>> describe_list_change(["read", "write"], ["read", "delete"])
    'gains `delete` and loses `write`'

Long values are truncated, and line breaks and other hidden characters are escaped. A value in a proposed policy
therefore cannot pose as another line of the diff.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import rfc8785

from sluicegate.policies.rules.conditions import parse_condition
from sluicegate.policies.rules.facts import MATCH_FIELDS, split_key

VALUE_CHARS_MAX: Final = 80
"""How many characters of one value are shown."""
ITEMS_SHOWN_MAX: Final = 12
"""How many entries of one list are shown."""
DECISION_PHRASES: Final[Mapping[str, str]] = {
    "allow": "allow",
    "allow_with_constraints": "allow within constraints",
    "require_approval": "ask a person",
    "deny": "deny",
}


def canonicalize(value: Any) -> bytes:
    """Return bytes that are equal exactly if two values are the same in a snapshot; `1` and `true` are not."""
    return rfc8785.dumps(value)


def clip(text: str, chars_max: int) -> str:
    """Truncate a text to ``chars_max`` characters, ending with `…` if it was shortened."""
    return text if len(text) <= chars_max else text[: chars_max - 1] + "…"


def quote_value(value: Any) -> str:
    """Return a value in backticks: text as it is, everything else as JSON."""
    text = value if isinstance(value, str) else canonicalize(value).decode()
    return f"`{clip(_escape_unprintable(text), VALUE_CHARS_MAX)}`"


def _escape_unprintable(text: str) -> str:
    """Escape line breaks, control characters and characters that change the reading direction."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in text)


def format_values(values: Iterable[Any], conjunction: str = "and") -> str:
    """Format values as a list in prose: `a`, `b` and `c`."""
    parts = [quote_value(value) for value in values]
    if len(parts) > ITEMS_SHOWN_MAX:
        parts[ITEMS_SHOWN_MAX:] = [f"{len(parts) - ITEMS_SHOWN_MAX} more"]
    if len(parts) <= 1:
        return "".join(parts)
    return f"{', '.join(parts[:-1])} {conjunction} {parts[-1]}"


def describe_value_change(old: Any, new: Any) -> str:
    """Describe how a value changed. Long texts with the same beginning are shown from their first difference."""
    before, after = quote_value(old), quote_value(new)
    if before != after:
        return f"from {before} to {after}"
    texts = [value if isinstance(value, str) else canonicalize(value).decode() for value in (old, new)]
    common_length = next(
        (index for index, (a, b) in enumerate(zip(*texts, strict=False)) if a != b), min(map(len, texts))
    )
    start = max(common_length - VALUE_CHARS_MAX // 4, 0)
    return f"after character {common_length}, from {quote_value(texts[0][start:])} to {quote_value(texts[1][start:])}"


def describe_match(match: Mapping[str, Any]) -> str:
    """Describe what a match requires: topics, tags and facts."""
    topics = match.get("topics")
    parts = [format_values(topics, "or") if topics else "any topic"]
    tags = {name: match[name] for name in MATCH_FIELDS[1:] if name in match}
    if tags.get("risk_tags"):
        parts.append(f"tagged {format_values(tags['risk_tags'], 'or')}")
    if tags.get("risk_tags_all"):
        parts.append(f"tagged {format_values(tags['risk_tags_all'])}")
    if "risk_tags_only" in tags:
        only = tags["risk_tags_only"]
        parts.append(f"tagged only with {format_values(only)}" if only else "without tags")
    tests = [_describe_fact_test(key, match[key]) for key in sorted(match) if key not in MATCH_FIELDS]
    if tests:
        parts.append(f"when {' and '.join(tests)}")
    return " ".join(parts)


def _describe_fact_test(key: str, value: Any) -> str:
    if (condition := parse_condition(key, value)) is not None:
        return f"`{_escape_unprintable(condition.name)}`"
    fact, operator = split_key(key)
    return f"{quote_value(fact)} {operator} {quote_value(value)}"


def describe_rule(rule: Mapping[str, Any]) -> str:
    """Describe a rule: its decision, its match and its other settings."""
    text = f"{DECISION_PHRASES[rule['decision']]} on {describe_match(rule['match'])}"
    constraints = rule.get("constraints")
    if constraints:
        text += f", within {format_mapping(constraints)}"
    rest = {key: value for key, value in rule.items() if key not in ("id", "match", "decision", "constraints")}
    return f"{text}, {format_mapping(rest)}" if rest else text


def format_mapping(values: Mapping[str, Any]) -> str:
    """Format a mapping as names with their values: `a` `1`, `b` `2`."""
    parts = [f"{quote_value(name)} {quote_value(values[name])}" for name in sorted(values)]
    if len(parts) > ITEMS_SHOWN_MAX:
        parts[ITEMS_SHOWN_MAX:] = [f"{len(parts) - ITEMS_SHOWN_MAX} more"]
    return ", ".join(parts)


def diff_items(old: Sequence[Any], new: Sequence[Any]) -> tuple[list[Any], list[Any]]:
    """Return (entries only in ``new``, entries only in ``old``), each as often as it was added or removed."""
    return _subtract_items(new, old), _subtract_items(old, new)


def _subtract_items(items: Sequence[Any], others: Sequence[Any]) -> list[Any]:
    remaining: dict[bytes, int] = {}
    for item in others:
        remaining[canonicalize(item)] = remaining.get(canonicalize(item), 0) + 1
    surplus = []
    for item in items:
        key = canonicalize(item)
        remaining[key] = remaining.get(key, 0) - 1
        if remaining[key] < 0:
            surplus.append(item)
    return surplus


def describe_list_change(old: Sequence[Any], new: Sequence[Any]) -> str:
    """Describe how a list changed: its added and removed entries, or else its order."""
    gained, lost = diff_items(old, new)
    parts = [f"gains {format_values(gained)}"] if gained else []
    parts += [f"loses {format_values(lost)}"] if lost else []
    return " and ".join(parts) or "is in a different order"
