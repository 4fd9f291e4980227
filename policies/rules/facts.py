"""Compile and check the keys of a rule's `match` that compare facts, and define the built-in facts.

A *fact* is a value that rules can ask about. It comes from the payload, from the agent (`confidence`), or from the gate
(`retry_count`). A match compares a number with `<fact>_above` or `<fact>_below`. Under the fact's plain name, it has a
boolean or a condition on text (see `conditions`):

    >>> tests = compile_fact_tests({"amount_usd_above": 100, "first_time_action": True})
    >>> [(test.fact, test.operator, test.threshold) for test in tests]
    [('amount_usd', 'above', 100), ('first_time_action', 'is', True)]

The `find_` functions give `policy check` its messages:

    >>> message, fix, _ = find_key_problem("confidence_above", 80, declared=())
    >>> message
    'threshold `80` is out of range: `confidence` is a number from 0 to 1'
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Any, Final, Literal

import msgspec

from sluicegate.files.faults import find_nearest, suggest
from sluicegate.policies.rules.conditions import Condition, parse_condition
from sluicegate.policies.rules.windows import COUNT, parse_window, suggest_window_fix

Operator = Literal["above", "below", "is"]
MATCH_FIELDS: Final = ("topics", "risk_tags", "risk_tags_all", "risk_tags_only")

BUILT_IN_FACTS: Final[Mapping[str, tuple[float, float] | None]] = {
    "confidence": (0.0, 1.0),
    "anomaly_score": (0.0, 1.0),
    "retry_count": (0.0, math.inf),
    "affected_users": (0.0, math.inf),
    "amount_usd": (-math.inf, math.inf),
    "first_time_action": None,
    "done_before": None,
    "lookup_failed": None,
}
"""Facts with a fixed meaning, and the range of their values; None for facts that are true or false."""

CONFIDENCE: Final = "confidence"
SUMMABLE_FACTS: Final = ("amount_usd", "affected_users")
"""Built-in facts that an action declares and that can be summed over a time window."""
COMPUTED_FACTS: Final[Mapping[str, float | bool]] = {
    "first_time_action": True,
    "done_before": False,
    "retry_count": 0,
    "anomaly_score": 0.0,
}
"""Facts that the gate computes from the log, with their values for a first intent. Windows are computed too."""


LOOKUP_FAILED: Final = "lookup_failed"
"""The fact that says whether a lookup was late, has raised an error or has left a fact out."""
DONE_BEFORE: Final = "done_before"
"""The fact that says whether another job, of any agent, has done the same action or is about to do it."""


class FactTest(msgspec.Struct, frozen=True):
    """One comparison. It never matches a value that is missing, unreadable or equal to the threshold."""

    fact: str
    operator: Operator
    threshold: float
    condition: Condition | None = None
    """Set for a condition on text. ``fact`` is then the condition's name, and the test passes if that fact is true."""


def split_key(key: str) -> tuple[str, Operator]:
    """Return the fact and the operator in a match key: `amount_usd_above` is (`amount_usd`, `above`)."""
    if key.endswith("_above"):
        return key[:-6], "above"
    if key.endswith("_below"):
        return key[:-6], "below"
    return key, "is"


def compile_fact_tests(fact_tests: Mapping[str, Any]) -> tuple[FactTest, ...]:
    """Return the comparisons of a valid match, sorted by key."""
    tests = []
    for key, value in sorted(fact_tests.items()):
        condition = parse_condition(key, value)
        if condition is None:
            tests.append(FactTest(*split_key(key), value))
        else:
            tests.append(FactTest(condition.name, "is", True, condition))
    return tuple(tests)


def is_known_fact(fact: str, declared: Iterable[str]) -> bool:
    """Return whether a fact is built in, declared, or a time window such as `amount_usd_24h` or `count_1h`."""
    names = set(declared)
    window = parse_window(fact)
    if window is None:
        return fact in BUILT_IN_FACTS or fact in names
    return window.fact == COUNT or window.fact in SUMMABLE_FACTS or window.fact in names


def find_fact_name_problem(name: str) -> str | None:
    """Return why an action cannot declare a fact of this name, or None."""
    if name in COMPUTED_FACTS or name == LOOKUP_FAILED:
        return f"the gate computes `{name}`, so a payload cannot set it"
    if name == CONFIDENCE:
        return "agents report `confidence` with the job, so it is not read from the payload"
    if parse_window(name) is not None:
        return f"`{name}` is the name of a time window, which the gate computes"
    if split_key(name)[1] != "is" or name in MATCH_FIELDS or name == COUNT:
        return f"`{name}` has another meaning in a match"
    return None


def find_key_problem(key: str, value: Any, declared: Iterable[str]) -> tuple[str, str, bool] | None:
    """Check one key of a match and its value. ``declared`` are the facts that the policy declares.

    Return (message, fix, whether the mistake is in the key rather than in the value), or None if there is no mistake.
    """
    declared = set(declared)
    fact, operator = split_key(key)
    valid_keys = _list_match_keys(declared)
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    if operator == "is" and key in BUILT_IN_FACTS and BUILT_IN_FACTS[key] is None and not isinstance(value, bool):
        return f"`{key}` is true or false", "write `true` or `false`", False
    if operator == "is" and is_known_fact(key, declared) and not isinstance(value, bool):
        return f"`{key}` is compared as a number", f"write `{key}_above` or `{key}_below`, and a number", True
    if operator == "is" and not isinstance(value, bool):
        base = _find_fact_prefix(key, declared)
        if base is not None and find_nearest(key, valid_keys, cutoff=0.9) is None:
            return (
                f"unknown key `{key}`",
                f"write `{base}_above` or `{base}_below`, which leave out the value itself",
                True,
            )
        should_suggest = find_nearest(key, valid_keys) is not None or not is_number
        fix = (
            suggest(key, valid_keys) if should_suggest else f"write `{key}_above` or `{key}_below` to compare a number"
        )
        return f"unknown key `{key}`", fix, True
    if operator != "is" and not is_number:
        return f"`{key}` compares with a number", "write a number", False
    if not is_known_fact(fact, declared):
        window_fix = suggest_window_fix(fact, {*declared, *SUMMABLE_FACTS, COUNT})
        if window_fix is not None:
            return f"unknown fact `{fact}`", window_fix, True
        similar_key = find_nearest(key, valid_keys, cutoff=0.85)
        if similar_key is not None:
            fix = f"did you mean `{similar_key}`? else declare the fact `{fact}` in actions.yaml"
            return f"unknown fact `{fact}`", fix, True
        return None
    return _find_range_problem(key, fact, operator, value)


def _find_fact_prefix(key: str, declared: Iterable[str]) -> str | None:
    """Return the longest numeric fact at the start of a key, as in `amount_usd_gt`."""
    numeric = {name for name, value_range in BUILT_IN_FACTS.items() if value_range is not None} | set(declared)
    return max((name for name in numeric if key.startswith(f"{name}_")), key=len, default=None)


def _find_range_problem(key: str, fact: str, operator: Operator, value: Any) -> tuple[str, str, bool] | None:
    if fact not in BUILT_IN_FACTS:
        return None
    value_range = BUILT_IN_FACTS[fact]
    if value_range is None:
        if operator == "is":
            return None
        return f"`{fact}` is true or false, not a number", f"write `{fact}: true`", True
    low, high = value_range
    if operator == "is":
        return f"`{fact}` is a number", f"write `{fact}_above` or `{fact}_below`", True
    limits = f"from {low:g} to {high:g}" if math.isfinite(high) else f"from {low:g}"
    if not low <= value <= high:
        return f"threshold `{value}` is out of range: `{fact}` is a number {limits}", f"write a number {limits}", False
    if (operator == "above" and value == high) or (operator == "below" and value == low):
        return f"`{key}: {value}` can never match: `{fact}` is a number {limits}", "change the threshold", False
    return None


def find_empty_range(fact_tests: Mapping[str, Any]) -> str | None:
    """Return the first fact with two thresholds that no number can satisfy."""
    for key, value in fact_tests.items():
        fact, operator = split_key(key)
        upper = fact_tests.get(f"{fact}_below")
        are_numbers = all(
            isinstance(threshold, int | float) and not isinstance(threshold, bool) for threshold in (value, upper)
        )
        if operator == "above" and are_numbers and upper <= value:
            return fact
    return None


def _list_match_keys(declared: set[str]) -> list[str]:
    names = list(MATCH_FIELDS)
    for fact in {*BUILT_IN_FACTS, *declared}:
        if BUILT_IN_FACTS.get(fact, (0.0, 0.0)) is None:
            names.append(fact)
        elif fact in BUILT_IN_FACTS:
            names += [f"{fact}_above", f"{fact}_below"]
        else:
            names += [f"{fact}_above", f"{fact}_below", fact]
    return names
