"""Numbers in payloads: a value that cannot be an amount counts as missing, also in every shipped bundle."""

from __future__ import annotations

import json
from typing import Any, Final

import pytest

from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.actions import Action
from sluicegate.policies.rules.intents import IntentDocument
from sluicegate.policies.rules.windows import SUM_MAX
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.policies.snapshot.subject import build_subject_from_file, compute_window_value, extract_declared_facts
from tests.support.project_sources import ROOT

STRANGE: Final = ("-5000000", "-0.01", "1e400", "-1e400", "NaN", '"50"', '"50,00"', "true", "null", "[50]", "{}")
"""As JSON texts. Python parses `NaN`, but the gate refuses such a payload earlier."""
BUNDLES: Final = sorted(path.name for path in (ROOT / "policies" / "bundles").iterdir() if path.is_dir())


def action(fact: str) -> Action:
    """The action of a topic with this fact, written as in `actions.yaml`."""
    text = f"actions:\n  - {{ topics: [pay], facts: {{ amount_usd: {fact} }} }}\n"
    rules = 'rules: [{ match: { topics: ["*"], amount_usd_above: 1 }, decision: deny }]\n'
    return compile_bundle(parse_bundle({"actions.yaml": text, "rules.yaml": rules})).get_action("pay")


def value(fact: str, payload: Any) -> Any:
    return extract_declared_facts(action(fact), payload)["amount_usd"]


@pytest.mark.parametrize("text", STRANGE)
def test_what_cannot_be_an_amount_is_missing(text: str) -> None:
    """Below its range, infinite, or a text: no rule takes it for a small amount."""
    assert value("a", {"a": json.loads(text)}) is None


def test_a_fact_may_have_another_range() -> None:
    """`min: null` allows any number, `max` ends the range."""
    assert value("{ path: a, min: null }", {"a": -5}) == -5
    assert value("{ path: a, min: -10, max: 10 }", {"a": -10}) == -10
    assert value("{ path: a, max: 10 }", {"a": 10.5}) is None
    assert value("a", {"a": -0.0}) == 0


@pytest.mark.parametrize(
    ("fact", "expected"),
    [("sum", 90_005), ("max", 90_000), ("min", 5)],
)
def test_one_fact_is_made_from_many_values(fact: str, expected: int) -> None:
    """A batch counts as a whole."""
    path = f'{{ path: "refunds[*].amount", of_many: {fact} }}'
    assert value(path, {"refunds": [{"amount": 5}, {"amount": 90_000}]}) == expected


@pytest.mark.parametrize("entry", [{"amount": -90_000}, {}, {"amount": "5"}, 7])
def test_one_invalid_value_makes_the_whole_fact_missing(entry: Any) -> None:
    """So a negative amount cannot cancel out a large one."""
    assert value('{ path: "refunds[*].amount", of_many: sum }', {"refunds": [{"amount": 90_005}, entry]}) is None


def test_an_empty_batch_and_none_at_all() -> None:
    """An empty list sums to 0 and has no maximum. Without a list the fact is missing."""
    assert value('{ path: "refunds[*].amount", of_many: sum }', {"refunds": []}) == 0
    assert value('{ path: "refunds[*].amount", of_many: max }', {"refunds": []}) is None
    assert value('{ path: "refunds[*].amount", of_many: sum }', {"refunds": 5}) is None


def test_an_amount_in_another_currency_is_missing() -> None:
    """`only_if` names other payload fields and the values that they must have."""
    fact = '{ path: a, only_if: { currency: "USD" } }'
    assert value(fact, {"a": 5, "currency": "USD"}) == 5
    assert value(fact, {"a": 5, "currency": "IRR"}) is None
    assert value(fact, {"a": 5}) is None


@pytest.mark.parametrize(
    ("fact", "says"),
    [
        ('"refunds[*].amount"', "needs `of_many`"),
        ("{ path: a, of_many: sum }", "needs `of_many`"),
        ("{ path: a, of_many: mean }", "`mean` is not a known value"),
        ("{ path: a, least: 3 }", "unknown key `least`"),
    ],
)
def test_a_fact_that_means_nothing_is_a_fault(fact: str, says: str) -> None:
    """It is found when the policy is checked, with its line."""
    with pytest.raises(PolicyFaults) as caught:
        action(fact)
    assert says in str(caught.value)


def policy_of(bundle: str) -> CompiledPolicy:
    return compile_bundle(parse_bundle(read_folder(ROOT / "policies" / "bundles" / bundle)))


def written(steps: tuple[str | int, ...], content: Any) -> dict[str, Any]:
    """A payload with this content at a path of keys."""
    for step in reversed(steps):
        content = {step: content}
    found: dict[str, Any] = content
    return found


@pytest.mark.parametrize("bundle", BUNDLES)
def test_no_shipped_bundle_moves_money_for_a_strange_amount(bundle: str) -> None:
    """Even at high confidence, the decision is REQUIRE_APPROVAL or DENY."""
    policy = policy_of(bundle)
    document: Any = parse_bundle(read_folder(ROOT / "policies" / "bundles" / bundle)).documents.get("actions.yaml", {})
    topics = [
        pattern.replace("*", "x")
        for entry in document.get("actions", [])
        for pattern in entry["topics"]
        if "amount_usd" in entry.get("facts", {})
    ]
    for topic in topics:
        for text in STRANGE:
            payload = written(policy.get_action(topic).facts["amount_usd"].steps, json.loads(text))
            intent = IntentDocument(job_id="j", agent_id="a", topic=topic, payload=payload, confidence=0.99)
            judged = policy.judge(build_subject_from_file(policy, intent, {"first_time_action": False}))
            assert judged.decision in ("REQUIRE_APPROVAL", "DENY"), (topic, text, judged)


def test_the_ends_of_a_range_belong_to_it() -> None:
    """A value beyond what time windows can sum is clamped to `SUM_MAX`."""
    assert value("{ path: a, max: 10 }", {"a": 10}) == 10
    assert value("{ path: a, min: null }", {"a": -10 * SUM_MAX}) == -float(SUM_MAX)
    assert value("a", {"a": 10 * SUM_MAX}) == float(SUM_MAX)


def test_a_window_with_one_intent_has_its_exact_amount() -> None:
    """Sums are kept in millionths. An intent of unknown amount makes the whole unknown."""
    facts = {"amount_usd": 0.12345678}
    assert compute_window_value("amount_usd", facts, 123_457) == 0.12345678
    assert compute_window_value("amount_usd", facts, 123_458) == 0.123458
    assert compute_window_value("amount_usd", {"amount_usd": None}, 123_457) is None


def test_the_policy_lists_the_cross_agent_facts_of_a_topic() -> None:
    """They come from the rules for that topic. Facts from the agent's own history are not listed."""
    names = ("done_before", "count_1h_over_owner_above", "count_1h_above", "amount_usd_24h_over_tenant_above")
    rules = [{"match": {"topics": ["pay"], name: name == "done_before" or 1}, "decision": "deny"} for name in names]
    text = "actions: [{ topics: [pay, read], facts: { amount_usd: a } }]"
    policy = compile_bundle(parse_bundle({"actions.yaml": text, "rules.yaml": json.dumps({"rules": rules})}))
    assert policy.get_cross_agent_facts("pay") == {"done_before", "count_1h_over_owner", "amount_usd_24h_over_tenant"}
    assert policy.get_cross_agent_facts("read") == frozenset()


def test_the_same_action_has_the_same_identity() -> None:
    """If the action has a `retry_identity`, only those paths count, on all its topics.

    Otherwise topic and payload do.
    """
    text = "actions: [{ topics: [pay.card, pay.bank], retry_identity: [order, amount] }]"
    policy = compile_bundle(parse_bundle({"actions.yaml": text}))

    def identity(topic: str, **payload: Any) -> str:
        return policy.get_action(topic).hash_retry_identity(topic, payload)

    paid = identity("pay.card", order="o-1", amount=7, note="first")
    assert identity("pay.bank", order="o-1", amount=7.0) == paid
    assert len({paid, identity("pay.card", order="o-1"), identity("pay.card", order="o-1", amount=None)}) == 3
    assert identity("read", order="o-1") != identity("list", order="o-1")
