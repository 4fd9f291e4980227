"""Properties of every bundle, tested on random bundles with few topics and tags, so that rules overlap."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator, Mapping
from typing import Any

from sluicegate.policies.rules.actions import ACTION_CACHE_SIZE
from sluicegate.policies.rules.constraints import find_loosened_constraints
from sluicegate.policies.rules.evaluate import RANKS, Judgement, Subject
from sluicegate.policies.rules.shadow import find_shadowed_rules
from sluicegate.policies.snapshot.compile import RULE_CACHE_SIZE, CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_documents
from tests.support.effort import scale_tries

TOPICS = ("job.a.read", "job.b.write")
TAGS = ("prod", "read")
DECISIONS = ("allow", "allow_with_constraints", "require_approval", "deny")
# One value on each side of the thresholds below, and on them.
VALUES: dict[str, tuple[Any, ...]] = {"confidence": (0.2, 0.5, 0.9), "first_time_action": (True, False)}


def _match(rng: random.Random) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "topics": [rng.choice(["*", "job.a.*", "*.write"])],
        "risk_tags": [rng.choice(TAGS)],
        "risk_tags_all": rng.sample(TAGS, rng.randint(1, 2)),
        "confidence_below": 0.5,
        "confidence_above": 0.5,
        "first_time_action": rng.random() < 0.5,
    }
    chosen = {name: value for name, value in fields.items() if rng.random() < 0.3}
    if {"confidence_below", "confidence_above"} <= set(chosen):
        del chosen["confidence_above"]
    return chosen or {"topics": ["*"]}


def _rule(rng: random.Random) -> dict[str, Any]:
    rule: dict[str, Any] = {"match": _match(rng), "decision": rng.choice(DECISIONS)}
    if rule["decision"] in {"allow_with_constraints", "require_approval"} and rng.random() < 0.7:
        rule["constraints"] = {
            "max_runtime_sec": rng.randint(1, 3),
            "network_allowlist": rng.sample("abc", rng.randint(1, 3)),
        }
    return rule


def _rules(rng: random.Random) -> list[dict[str, Any]]:
    """One to four rules. Shadowed rules are dropped, because a bundle with one is refused."""
    return _without_shadowed([_rule(rng) for _ in range(rng.randint(1, 4))])


def _without_shadowed(rules: list[dict[str, Any]]) -> list[dict[str, Any]]:
    dead = {index for index, _ in find_shadowed_rules(rules)}
    return [rule for index, rule in enumerate(rules) if index not in dead]


def _documents(rng: random.Random) -> dict[str, Any]:
    layers = rng.sample(["one", "two", "three"], rng.randint(1, 3))
    documents: dict[str, Any] = {f"{name}.yaml": {"rules": _rules(rng)} for name in layers}
    if rng.random() < 0.5:
        documents["bundle.yaml"] = {"default": rng.choice(DECISIONS), "default_constraints": {"max_runtime_sec": 2}}
    return documents


def _policy(documents: Mapping[str, Any]) -> CompiledPolicy:
    return compile_bundle(parse_documents(documents))


def _subject(rng: random.Random) -> Subject:
    facts = {name: rng.choice(values) for name, values in VALUES.items() if rng.random() < 0.9}
    tags = tuple(sorted(rng.sample(TAGS, rng.randint(0, 2))))
    return Subject(rng.choice(TOPICS), tags, "someone", facts=facts)


def _pairs(seed: int, count: int) -> Iterator[tuple[random.Random, dict[str, Any], Subject]]:
    rng = random.Random(seed)
    for _ in range(scale_tries(count)):
        yield rng, _documents(rng), _subject(rng)


def _not_wider(judgement: Judgement, than: Judgement) -> bool:
    """Whether a judgement permits nothing that the other one does not."""
    ours, theirs = RANKS[judgement.decision], RANKS[than.decision]
    if judgement.decision == "DENY" or ours < theirs:
        return ours >= theirs
    kept = set(than.constraints) <= set(judgement.constraints)
    return kept and find_loosened_constraints(judgement.constraints, than.constraints) == []


def test_every_subject_gets_a_judgement_with_a_rule_and_a_reason() -> None:
    """Evaluation never fails, and every judgement names what determined it."""
    for _, documents, subject in _pairs(1, 600):
        judgement = _policy(documents).judge(subject)
        assert judgement.decision in RANKS
        assert judgement.rules
        assert judgement.reason
        assert judgement.errors == ()


def test_the_same_subject_gets_the_same_judgement() -> None:
    """Neither what was judged before nor a new compilation changes an answer."""
    for _, documents, subject in _pairs(2, 200):
        warm = _policy(documents)
        for topic, tags in itertools.product(TOPICS, ((), ("prod",), ("prod", "read"))):
            warm.judge(Subject(topic, tags, "someone", facts={"confidence": None}))
        first = warm.judge(subject)
        assert warm.judge(subject) == first == _policy(documents).judge(subject)


def test_names_of_layers_decide_nothing() -> None:
    """The strictest layer wins in any order: renaming layers changes neither decision nor constraints."""
    for _, documents, subject in _pairs(3, 400):
        names = sorted(name for name in documents if name != "bundle.yaml")
        renamed = dict(zip(names, reversed(names), strict=True))
        judgement = _policy(documents).judge(subject)
        other = _policy({renamed.get(name, name): document for name, document in documents.items()}).judge(subject)
        assert (other.decision, other.constraints) == (judgement.decision, judgement.constraints)


def test_a_further_layer_never_widens_what_some_layer_decided() -> None:
    """If a layer already decides, another can only make the decision stricter or its constraints tighter."""
    checked = 0
    for rng, documents, subject in _pairs(4, 800):
        before = _policy(documents).judge(subject)
        if before.rules[0].layer == "default":
            continue  # a layer that abstains leaves the default, which any rule may replace
        after = _policy({**documents, "added.yaml": {"rules": [_rule(rng)]}}).judge(subject)
        assert _not_wider(after, before)
        checked += 1
    assert checked > scale_tries(400)


def test_a_stricter_decision_in_a_rule_never_widens() -> None:
    """Making one rule stricter and keeping its match leaves no subject with more than it had."""
    checked = 0
    for rng, documents, subject in _pairs(5, 600):
        name = rng.choice([document for document in documents if document != "bundle.yaml"])
        rules = documents[name]["rules"]
        index = rng.randrange(len(rules))
        at = DECISIONS.index(rules[index]["decision"])
        stricter = {**rules[index], "decision": DECISIONS[min(at + 1, 3)]}
        if stricter["decision"] == "require_approval":
            # A rule that allows with the bundle's default constraints loses them when it asks instead.
            default = documents.get("bundle.yaml", {}).get("default_constraints", {})
            stricter.setdefault("constraints", default)
        before = _policy(documents).judge(subject)
        changed = {**documents, name: {"rules": [*rules[:index], stricter, *rules[index + 1 :]]}}
        assert _not_wider(_policy(changed).judge(subject), before)
        checked += 1
    assert checked == scale_tries(600)


def test_an_unknown_fact_never_widens() -> None:
    """With a fact absent nothing is permitted that some value of the fact would have held, denied or constrained."""
    checked = 0
    for rng, documents, subject in _pairs(6, 1_000):
        policy = _policy(documents)
        name = rng.choice(list(VALUES))
        known = {**VALUES, **{fact: (value,) for fact, value in subject.facts.items() if fact != name}}
        absent = policy.judge(Subject(subject.topic, subject.risk_tags, "x", facts={**subject.facts, name: None}))
        if absent.rules[0].layer == "default":
            continue  # no rule surely matches; with the fact known, a rule may replace the default
        for value in known[name]:
            facts = {**subject.facts, name: value}
            with_value = policy.judge(Subject(subject.topic, subject.risk_tags, "x", facts=facts))
            if with_value.rules[0].layer != "default":
                assert _not_wider(absent, with_value), (documents, subject, name, value)
                checked += 1
    assert checked > scale_tries(700)


def test_the_judgement_lists_the_determining_rules() -> None:
    """Each listed rule has the final decision, and its content hash is in the bundle."""
    for _, documents, subject in _pairs(7, 300):
        policy = _policy(documents)
        hashes = {rule.rule.ref.content_hash for layer in policy._layers for rule in layer.rules}
        for rule in policy.judge(subject).rules:
            assert rule.decision == policy.judge(subject).decision
            assert rule.layer == "default" or rule.content_hash in hashes


def test_the_caches_are_bounded() -> None:
    """An agent cannot exhaust memory by inventing topics."""
    policy = _policy({"a.yaml": {"rules": [{"match": {"confidence_below": 0.5}, "decision": "deny"}]}})
    for number in range(RULE_CACHE_SIZE + 100):
        policy.judge(Subject(f"job.{number}", (), "someone"))
        policy.get_action(f"job.{number}")
    assert len(policy._residue_cache) == RULE_CACHE_SIZE
    assert len(policy._actions._cache) == ACTION_CACHE_SIZE
