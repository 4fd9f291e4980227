"""A second evaluator, written from the rules and from none of `sluicegate.policies`: slow, short and obvious.

It reads the plain documents of a bundle, compiles nothing and remembers nothing. Where it and the product disagree,
one of them has misread the rules.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any, Final

from tests.support.references.reference_matching import HOLDS, OPEN, match_rule, may_match_nothing

STRICTNESS: Final = ["ALLOW", "ALLOW_WITH_CONSTRAINTS", "REQUIRE_APPROVAL", "DENY"]
SMALLEST: Final = "max_runtime_sec max_amount_usd max_affected_rows max_affected_users max_output_bytes"
BUILT_IN: Final = {
    **dict.fromkeys(SMALLEST.split(), "min"),
    **dict.fromkeys(["network_allowlist", "path_allowlist"], "intersection"),
    **dict.fromkeys(["read_only", "dry_run"], "or"),
}
MERGES: Final[dict[str, Any]] = {"min": min, "max": max, "or": any, "and": all}
MERGES.update(intersection=lambda lists: frozenset.intersection(*lists), union=lambda lists: frozenset.union(*lists))


@dataclass(frozen=True)
class Answer:
    """What a bundle says of an intent. ``rules`` are (layer, id); lists among the constraints are sets."""

    decision: str
    rules: frozenset[tuple[str, str]]
    constraints: dict[str, Any]
    missing: frozenset[str]
    observed: Answer | None = None


@dataclass(frozen=True)
class Match:
    """A rule that applies, for certain or because a fact is absent. Unless ``named``, only its constraints count."""

    layer: str
    id: str
    decision: str
    constraints: Mapping[str, Any]
    named: bool = True


def apply(layer: str, level: str, rules: Sequence[Any], intent: Any, usual: Any) -> tuple[list[Match], bool, set[str]]:
    """What a layer says, whether it decides (or else abstains), and the absent facts that left a rule of it open."""
    sure, opened, missing = None, [], set()
    for index, rule in enumerate(rules):
        outcome, absent = match_rule(rule["match"], intent)
        decision = rule["decision"].upper()
        constraints = rule.get("constraints") or (usual if decision == "ALLOW_WITH_CONSTRAINTS" else {})
        voice = Match(layer, rule.get("id") or f"{level}/{index}", decision, constraints)
        if outcome == OPEN:
            missing |= absent
            opened.append(voice)
        elif outcome == HOLDS:
            sure = voice
            break
    floor = STRICTNESS.index(sure.decision) if sure else -1
    adding = [voice for voice in opened if voice.decision == "ALLOW_WITH_CONSTRAINTS"]
    asking = [voice for voice in opened if voice.decision in {"REQUIRE_APPROVAL", "DENY"}]
    counting = [voice for voice in asking if STRICTNESS.index(voice.decision) > floor]
    silent = [replace(voice, named=False) for voice in asking if STRICTNESS.index(voice.decision) == floor]
    return [*([sure] if sure else []), *adding, *counting, *silent], bool(sure or counting), missing


def combine_once(bundle: Mapping[str, Any], layers: Mapping[str, Any], intent: Mapping[str, Any]) -> Answer:
    """The strictest decision of these layers, the default where all abstain, and the constraints of all of them."""
    usual = bundle.get("default_constraints", {})
    said = [apply(layer, level, rules, intent, usual) for layer, (level, rules) in layers.items()]
    voices = [voice for words, _, _ in said for voice in words]
    default = bundle.get("default", "require_approval").upper()
    fallback = Match("default", "default", default, usual if default == "ALLOW_WITH_CONSTRAINTS" else {})
    if not any(decides for _, decides, _ in said):
        voices.append(fallback)
    elif may_match_nothing([rule["match"] for _, rules in layers.values() for rule in rules], intent):
        voices.append(replace(fallback, named=all(voice.decision != default for voice in voices)))
    decision = max((voice.decision for voice in voices), key=STRICTNESS.index)
    rules = frozenset((voice.layer, voice.id) for voice in voices if voice.named and voice.decision == decision)
    merges = BUILT_IN | {name: each["merge"] for name, each in bundle.get("constraint_types", {}).items()}
    parts: dict[str, list[Any]] = {}
    for voice in voices if decision != "DENY" else []:
        for name, value in voice.constraints.items():
            parts.setdefault(name, []).append(frozenset(value) if isinstance(value, list) else value)
    constraints = {name: MERGES[merges[name]](values) for name, values in parts.items()}
    return Answer(decision, rules, constraints, frozenset(name for _, _, absent in said for name in absent))


def join(bundle: Mapping[str, Any], stated: Answer, other: Answer) -> Answer:
    """The stricter of two answers, with the constraints of both."""
    stricter = max(stated, other, key=lambda answer: STRICTNESS.index(answer.decision))
    merges = BUILT_IN | {name: each["merge"] for name, each in bundle.get("constraint_types", {}).items()}
    both = {} if stricter.decision == "DENY" else stated.constraints | other.constraints
    constraints = {name: MERGES[merges[name]]([one, stated.constraints.get(name, one)]) for name, one in both.items()}
    return replace(stricter, constraints=constraints, missing=stated.missing | other.missing)


def combine(bundle: Mapping[str, Any], layers: Mapping[str, Any], intent: Mapping[str, Any]) -> Answer:
    """The answer together with what a high confidence hides, and with the answer without the agent's doubt."""
    answer = combine_once(bundle, layers, intent)
    if any(match_rule({"confidence_above": limit}, intent)[0] == HOLDS for limit in intent["assured"]):
        facts = {name: value for name, value in intent["facts"].items() if name != "confidence"}
        hidden = combine_once(bundle, layers, {**intent, "facts": facts})
        with_facts = {
            (layer, rule.get("id") or f"{level}/{index}")
            for layer, (level, rules) in layers.items()
            for index, rule in enumerate(rules)
            if not all(key.startswith(("topics", "risk_tags")) for key in rule["match"])
        }
        if hidden.decision in STRICTNESS[2:] and hidden.rules & with_facts:
            answer = join(bundle, answer, hidden)
    if match_rule({"confidence_below": intent["sure"]}, intent)[0] != HOLDS or not intent["sure"]:
        return answer
    sure = {**intent, "facts": {**intent["facts"], "confidence": intent["sure"]}}
    return join(bundle, answer, combine(bundle, layers, sure))


def judge(documents: Mapping[str, Any], intent: Mapping[str, Any]) -> Answer:
    """The answer to an intent: a mapping of ``topic``, ``tags``, ``facts``, ``level`` and ``agent_class``."""
    by_stem = {PurePosixPath(file).stem: document for file, document in documents.items()}
    bundle = by_stem.get("bundle", {})
    layers = {stem: (stem, document["rules"]) for stem, document in by_stem.items() if "rules" in document}
    watched = {stem for stem in layers if by_stem[stem].get("mode") == "observe"}
    for document in by_stem.values():
        if "autonomy_levels" in document:
            level = f"level_{intent['level']}"
            unknown = {"rules": [{"id": level, "match": {}, "decision": "require_approval"}]}
            layers["autonomy"] = (level, document["autonomy_levels"].get(level, unknown)["rules"])
            if document.get("mode") == "observe":
                watched.add("autonomy")
    lists = [one for document in by_stem.values() for one in (document, *document.get("autonomy_levels", {}).values())]
    matches = [rule["match"] for one in lists for rule in one.get("rules", ())]
    doubt = max([0, *(match.get("confidence_below", 0) for match in matches)])
    assured = [match["confidence_above"] for match in matches if "confidence_above" in match]
    intent = {**intent, "sure": doubt and math.nextafter(doubt, 1), "assured": assured}
    everything = combine(bundle, layers, intent)
    if "observe" in {bundle.get("mode"), bundle.get("classes", {}).get(intent["agent_class"], {}).get("mode")}:
        return Answer("ALLOW", frozenset({("mode", "observe")}), {}, everything.missing, everything)
    acting = {stem: layers[stem] for stem in layers if stem not in watched}
    return replace(combine(bundle, acting, intent), observed=everything) if watched else everything
