"""Properties of all bundles, tested over every kind of match, constraint, level and mode."""

from __future__ import annotations

import copy
import random
from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath
from typing import Any

from sluicegate.policies.rules.constraints import find_loosened_constraints, merge_all, merge_constraints
from sluicegate.policies.rules.evaluate import RANKS, Judgement
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_documents
from tests.support.effort import scale_tries
from tests.support.generators.random_bundles import (
    LEVELS,
    NUMBERS,
    READABLE,
    SHARES,
    UNREADABLE,
    WORDS,
    Case,
    case_of,
    random_case,
    random_constraints,
    random_documents,
    random_intent,
    random_rule,
    subject_of_intent,
)


def _policy(documents: Mapping[str, Any]) -> CompiledPolicy:
    return compile_bundle(parse_documents(documents))


def _cases(seed: int, count: int, intents: int = 4) -> Iterator[tuple[random.Random, Case, dict[str, Any]]]:
    """Random bundles of every kind, each with a few intents."""
    rng = random.Random(seed)
    for _ in range(scale_tries(count)):
        case = random_case(rng)
        for _ in range(intents):
            yield rng, case, random_intent(rng)


def _enforced(documents: Mapping[str, Any]) -> dict[str, Any]:
    """Return the documents without their modes, so that everything is enforced."""
    plain = copy.deepcopy(dict(documents))
    for document in plain.values():
        document.pop("mode", None)
        document.pop("classes", None)
    return plain


def _comparable(judgement: Judgement | None) -> Any:
    """Return decision and constraints, ignoring the order of lists."""
    if judgement is None:
        return None
    constraints = {
        name: frozenset(value) if isinstance(value, list) else value for name, value in judgement.constraints.items()
    }
    return judgement.decision, constraints


def _permits_no_more(case: Case, judgement: Judgement, than: Judgement) -> bool:
    """Whether a judgement is stricter, or as strict under constraints that are each as tight."""
    ours, theirs = RANKS[judgement.decision], RANKS[than.decision]
    if ours != theirs or judgement.decision == "DENY":
        return ours >= theirs
    kept = set(than.constraints) <= set(judgement.constraints)
    return kept and case.policy.find_loosened_constraints(judgement.constraints, than.constraints) == []


def test_judging_is_total_and_deterministic() -> None:
    """No fact value, level or mode raises an error or gives a different result the second time."""
    for _, case, intent in _cases(21, 60, intents=8):
        subject = subject_of_intent(intent)
        judgement = case.policy.judge(subject)
        assert judgement.rules
        assert judgement.reason
        assert {rule.decision for rule in judgement.rules} == {judgement.decision}
        assert case.policy.judge(subject) == judgement == compile_bundle(case.bundle).judge(subject)
        assert {error.layer for error in judgement.errors} <= {"autonomy"}
        assert (judgement.constraints == {}) or judgement.decision in {"ALLOW_WITH_CONSTRAINTS", "REQUIRE_APPROVAL"}


def test_the_order_of_layers_decides_nothing_whatever_they_hold() -> None:
    """Renaming layers reorders them, also relative to the level's. Enforced and observed judgements stay the same."""
    for rng, case, intent in _cases(22, 60):
        files = [name for name, document in case.documents.items() if "rules" in document]
        stems = rng.sample(["a", "b", "zz", "y", "m", "autonom", "autonomyx"], len(files))
        names = dict(zip(files, stems, strict=True))
        renamed = {
            f"{names[file]}{PurePosixPath(file).suffix}" if file in names else file: document
            for file, document in case.documents.items()
        }
        before, after = case.policy.judge(subject_of_intent(intent)), _policy(renamed).judge(subject_of_intent(intent))
        assert _comparable(after) == _comparable(before)
        assert _comparable(after.observed) == _comparable(before.observed)


def test_a_denial_anywhere_never_widens() -> None:
    """A deny rule, inserted anywhere into any layer, never permits more."""
    changed = 0
    for rng, case, intent in _cases(23, 60):
        documents = _enforced(case.documents)
        before = case_of(documents)
        rules = rng.choice([document for document in documents.values() if "rules" in document])["rules"]
        denial = random_rule(rng) | {"decision": "deny"}
        rules.insert(rng.randint(0, len(rules)), denial)
        denial.pop("constraints", None)
        after = case_of(copy.deepcopy(documents))
        old, new = before.policy.judge(subject_of_intent(intent)), after.policy.judge(subject_of_intent(intent))
        assert _permits_no_more(before, new, old), (before.texts, denial, intent)
        changed += _comparable(old) != _comparable(new)
    assert changed > scale_tries(15)


def test_a_rule_as_strict_as_all_behind_it_never_widens() -> None:
    """A new first rule never widens if it is as strict as the later rules and the default, with constraints as tight.

    A milder first rule does widen, because the first match wins.
    """
    changed = 0
    for rng, case, intent in _cases(24, 120):
        documents = _enforced(case.documents)
        layer = rng.choice([document for document in documents.values() if "rules" in document])
        head = random_rule(rng) | {"decision": "require_approval"}
        layer["rules"] = [rule for rule in layer["rules"] if rule["decision"] != "deny"]
        documents.get("bundle.yaml", {}).pop("default", None)
        if layer["rules"] == []:
            continue
        before = case_of(copy.deepcopy(documents))
        behind = [rule.get("constraints", {}) for rule in layer["rules"] if rule["decision"] == "require_approval"]
        head["constraints"] = merge_all(behind, before.policy.constraint_types)
        layer["rules"].insert(0, head)
        after = case_of(documents)
        old, new = before.policy.judge(subject_of_intent(intent)), after.policy.judge(subject_of_intent(intent))
        assert _permits_no_more(before, new, old), (before.texts, head, intent)
        changed += _comparable(old) != _comparable(new)
    assert changed > scale_tries(15)


def test_a_further_layer_of_any_kind_never_widens_what_a_rule_decided() -> None:
    """If a rule has matched, a further layer can only tighten. A rule can override only the default."""
    checked = 0
    for rng, case, intent in _cases(25, 80):
        documents = _enforced(case.documents)
        before = case_of(copy.deepcopy(documents))
        old = before.policy.judge(subject_of_intent(intent))
        if any(rule.layer == "default" for rule in old.rules):
            continue
        documents["added.yaml"] = {"rules": [random_rule(rng), random_rule(rng)]}
        new = case_of(documents).policy.judge(subject_of_intent(intent))
        assert _permits_no_more(before, new, old), (before.texts, documents["added.yaml"], intent)
        checked += 1
    assert checked > scale_tries(100)


def _some_value(rng: random.Random, fact: str) -> Any:
    shares = (0.1, 0.2, 0.35, 0.5, 0.8, 0.9)
    return rng.choice((True, False) if fact in WORDS else shares if fact in SHARES else READABLE)


def test_facts_unknown_together_never_widen() -> None:
    """Unknown facts permit nothing that some values of them would hold, deny or constrain.

    The decision is compared first: a held job may lack the constraints under which a known value would have allowed it.
    There is one exception: if no rule matches for certain, an approval rule that might match applies although the
    default denies.
    """
    checked = milder = 0
    for rng, case, intent in _cases(26, 160):
        policy = case_of(_enforced(case.documents)).policy
        facts = dict(intent["facts"])
        unknown = rng.sample([*NUMBERS, *SHARES, *WORDS], rng.choice([1, 1, 2, 4]))
        absent = facts | {fact: rng.choice([None, None, "x", float("nan"), float("inf")]) for fact in unknown}
        judgement = policy.judge(subject_of_intent({**intent, "facts": absent}))
        for _ in range(4):
            values = facts | {fact: _some_value(rng, fact) for fact in unknown}
            known = policy.judge(subject_of_intent({**intent, "facts": values}))
            if known.decision == "DENY" and known.rules[0].layer == "default" and judgement.decision != "DENY":
                assert judgement.decision == "REQUIRE_APPROVAL"
                milder += 1
                continue
            assert _permits_no_more(case, judgement, known), (case.texts, absent, values)
            checked += 1
    assert checked > scale_tries(1_500)
    assert milder < checked / 20


def test_every_unreadable_value_is_as_good_as_absent() -> None:
    """An agent gains nothing from how it corrupts a fact."""
    for rng, case, intent in _cases(27, 100):
        fact = rng.choice([*NUMBERS, *SHARES])
        absent = case.policy.judge(subject_of_intent({**intent, "facts": intent["facts"] | {fact: None}}))
        for value in UNREADABLE:
            spoilt = case.policy.judge(subject_of_intent({**intent, "facts": intent["facts"] | {fact: value}}))
            assert spoilt == absent


def test_a_higher_level_is_not_taken_to_be_wider() -> None:
    """A level's own rules determine what it permits. Swapping the rules of two levels swaps their judgements."""
    checked = 0
    for _, case, intent in _cases(28, 80):
        levels = case.documents.get("trust.yaml", {}).get("autonomy_levels", {})
        if len(levels) < 2:
            continue
        names = sorted(levels)
        turned = dict(zip(names, reversed(names), strict=True))
        other = copy.deepcopy(case.documents)
        other["trust.yaml"]["autonomy_levels"] = {turned[name]: levels[name] for name in names}
        for name in names:
            at, there = (int(item.removeprefix("level_")) for item in (name, turned[name]))
            here = case.policy.judge(subject_of_intent({**intent, "level": at}))
            moved = _policy(other).judge(subject_of_intent({**intent, "level": there}))
            assert (_comparable(moved), _comparable(moved.observed)) == (_comparable(here), _comparable(here.observed))
            checked += 1
    assert checked > scale_tries(100)


def test_observed_layers_do_not_change_what_is_enforced() -> None:
    """The enforced judgement is that of the bundle without them. The observed one is that of all layers enforced."""
    observed = differed = 0
    for rng, case, intent in _cases(29, 60):
        documents = _enforced(case.documents)
        whole = case_of(copy.deepcopy(documents)).policy.judge(subject_of_intent(intent))
        layers = [name for name, document in documents.items() if "rules" in document]
        hidden = rng.sample(layers, rng.randint(1, len(layers)))
        rest = {name: document for name, document in documents.items() if name not in hidden}
        acting = _policy(rest).judge(subject_of_intent(intent))
        for name in hidden:
            documents[name]["mode"] = "observe"
        judgement = _policy(documents).judge(subject_of_intent(intent))
        assert _comparable(judgement) == _comparable(acting)
        assert judgement.rules == acting.rules
        assert _comparable(judgement.observed or judgement) == _comparable(whole)
        observed += judgement.observed is not None
        differed += _comparable(judgement) != _comparable(whole)
    assert observed > scale_tries(80)
    assert differed > scale_tries(25)


def test_a_bundle_in_observe_grants_everything_and_says_what_it_would_have_held() -> None:
    """The bundle's own mode, or its mode for the agent's class: ALLOW by the rule `mode/observe`."""
    for rng, case, intent in _cases(30, 40):
        documents = _enforced(case.documents)
        whole = _policy(documents).judge(subject_of_intent(intent))
        modes = rng.choice([{"mode": "observe"}, {"classes": {intent["agent_class"]: {"mode": "observe"}}}])
        documents["bundle.yaml"] = documents.get("bundle.yaml", {}) | modes
        judgement = _policy(documents).judge(subject_of_intent(intent))
        assert [(rule.layer, rule.id) for rule in judgement.rules] == [("mode", "observe")]
        assert (judgement.decision, judgement.constraints, judgement.observed) == ("ALLOW", {}, whole)
        assert (judgement.missing, judgement.errors) == (whole.missing, whole.errors)


def test_the_level_counts_only_where_there_are_levels() -> None:
    """Without an autonomy document the level is ignored.

    With one, an undefined level needs approval and is an error.
    """
    undefined = 0
    for _, case, intent in _cases(31, 80):
        judgements = {
            level: case.policy.judge(subject_of_intent({**intent, "level": level})) for level in (*LEVELS, 99)
        }
        if case.policy.levels is None:
            assert len({str(judgement) for judgement in judgements.values()}) == 1
            continue
        for level, judgement in judgements.items():
            if level in case.policy.levels:
                assert judgement.errors == ()
                continue
            undefined += 1
            spoken = judgement.observed or judgement
            assert RANKS[spoken.decision] >= RANKS["REQUIRE_APPROVAL"]
            assert [(error.layer, error.id) for error in judgement.errors] == [("autonomy", f"level_{level}")]
    assert undefined > scale_tries(50)


def test_merging_is_idempotent_commutative_associative_and_tighter_over_declared_types() -> None:
    """For built-in and declared types alike, the merge is the loosest result that is as tight as both."""
    rng = random.Random(32)
    for _ in range(60):
        case = case_of(random_documents(rng))
        types = case.policy.constraint_types
        names = tuple(sorted(case.documents.get("bundle.yaml", {}).get("constraint_types", {})))
        for _ in range(10):
            a, b, c = (random_constraints(rng, names) for _ in range(3))
            ab = merge_constraints(a, b, types)
            assert merge_constraints(a, a, types) == a
            assert merge_constraints(ab, b, types) == ab == merge_constraints(b, a, types)
            assert merge_constraints(ab, c, types) == merge_constraints(a, merge_constraints(b, c, types), types)
            for part in (a, b):
                assert find_loosened_constraints(ab, part, types) == []
