"""How the second evaluator compares an intent with a rule's `match`. It uses none of the product's code either."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

HOLDS, FAILS, OPEN = "holds", "fails", "open"


def fits_glob(pattern: str, text: str) -> bool:
    """Whether the pattern describes the whole text, by keeping every place in it that may have been reached."""
    places = {0}
    for char in pattern:
        if char == "*":
            places = {index for index in range(len(text) + 1) if any(earlier <= index for earlier in places)}
        else:
            places = {index + 1 for index in places if text[index : index + 1] == char}
    return len(text) in places


def check_fact(value: Any, key: str, wanted: Any) -> str:
    """How one question about a declared fact ends."""
    if isinstance(wanted, bool):
        return OPEN if not isinstance(value, bool) else HOLDS if value == wanted else FAILS
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return OPEN
    if isinstance(value, float) and not math.isfinite(value):
        return OPEN
    return HOLDS if (value > wanted if key.endswith("_above") else value < wanted) else FAILS


def match_rule(match: Mapping[str, Any], intent: Mapping[str, Any]) -> tuple[str, set[str]]:
    """How a rule's match ends, and the absent facts that leave it open."""
    tags, absent = set(intent["tags"]), set()
    for key, wanted in match.items():
        if key == "topics":
            outcome = HOLDS if any(fits_glob(pattern, intent["topic"]) for pattern in wanted) else FAILS
        elif key == "risk_tags":
            outcome = HOLDS if tags & set(wanted) else FAILS
        elif key == "risk_tags_all":
            outcome = HOLDS if set(wanted) <= tags else FAILS
        elif key == "risk_tags_only":
            outcome = HOLDS if tags <= set(wanted) else FAILS
        else:
            name = key if isinstance(wanted, bool) else key.rpartition("_")[0]
            outcome = check_fact(intent["facts"][name], key, wanted) if name in intent["facts"] else FAILS
            absent |= {name} if outcome == OPEN else set()
        if outcome == FAILS:
            return FAILS, set()
    return (OPEN if absent else HOLDS), absent


def may_match_nothing(matches: Sequence[Mapping[str, Any]], intent: Mapping[str, Any]) -> bool:
    """Whether no rule holds, and each absent fact has a value with which that is still so."""

    def is_unmatched(facts: Mapping[str, Any]) -> bool:
        return all(
            match_rule(match, {**intent, "facts": {**intent["facts"], **facts}})[0] != HOLDS for match in matches
        )

    values: dict[str, list[Any]] = {}
    for match in matches:
        for name in match_rule(match, intent)[1]:
            numbers = [match[key] for key in (f"{name}_above", f"{name}_below") if key in match]
            values.setdefault(name, []).extend(numbers or [True, False])
    return is_unmatched({}) and all(any(is_unmatched({name: one}) for one in own) for name, own in values.items())
