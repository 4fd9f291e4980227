"""What becomes of a request: queue, tier, silence, people, time and permit, by its rules, else by its action."""

from __future__ import annotations

from typing import Any

import pytest
from world import policy_files

from sluicegate.policies.people.requests import RequestedAction, RequestSettings
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.schemas.records import Permit, Threshold

ACTIONS = """
actions:
  - { topics: ["job.read.*"], risk_tags: [read], reversible: true, facts: { amount_usd: amount } }
  - { topics: ["job.undone"], reversible: false }
  - { topics: ["job.pay"], category: money, facts: { amount_usd: amount } }
"""
CONTRACT = """
approval_queue_policy: {}
routes:
  - { match: { topics: ["job.*"], amount_usd_above: 5000 }, queue: board }
  - { match: { topics: ["job.*"] }, agents: ["deploy*"], queue: ops }
routing: { money: finance, default: everybody }
"""


def policy(rules: str = "", second: str = "", contract: str = CONTRACT) -> CompiledPolicy:
    """Two layers, whose rules hold all topics; what is given stands in the one rule of each."""
    texts = {
        name: f'rules: [ {{ id: r, match: {{ topics: ["*"] }}, decision: require_approval{text} }} ]\n'
        for name, text in (("a.yaml", rules), ("b.yaml", second))
    }
    files = {**policy_files(**texts), "actions.yaml": ACTIONS, "contract.yaml": contract}
    del files["safety-policy.yaml"], files["reviewers.yaml"]  # without people no queue is checked
    return compile_bundle(parse_bundle({name: text for name, text in files.items() if text}))


def terms(
    compiled_policy: CompiledPolicy, topic: str = "job.x", agent: str = "reader", **overrides: Any
) -> RequestSettings:
    """The terms of a request that the rules of both layers open."""
    tags, facts = frozenset(overrides.pop("tags", ())), overrides.pop("facts", {})
    action = compiled_policy.get_action(topic)
    asked = RequestedAction(agent, topic, tags | {*action.risk_tags}, facts)
    subject = Subject(topic=topic, risk_tags=(), agent_id=agent, agent_class="default", facts={}, level=0)
    return compiled_policy.requests.resolve_settings(compiled_policy.judge(subject).rules, action, asked, **overrides)


@pytest.mark.parametrize(
    ("topic", "more", "tier", "silence"),
    [
        ("job.read.a", {"facts": {"amount_usd": 99.0}}, "low", "approve"),
        ("job.read.a", {"facts": {"amount_usd": 100.0}}, "medium", "escalate"),
        ("job.read.a", {"facts": {"amount_usd": None}}, "medium", "escalate"),
        ("job.read.a", {"facts": {"amount_usd": 1000.0}}, "high", "deny"),
        ("job.read.a", {"tags": ["write"]}, "medium", "escalate"),
        ("job.read.a", {"tags": ["secrets"]}, "high", "deny"),
        ("job.undone", {}, "high", "deny"),
        ("job.x", {}, "medium", "escalate"),
    ],
)
def test_tier_and_silence_follow_from_the_action(topic: str, more: Any, tier: str, silence: str) -> None:
    """High by tag, amount or what cannot be undone; low only where all speaks for it and nothing is unknown."""
    request_settings = terms(policy(), topic, **more)
    assert (request_settings.tier, request_settings.on_timeout) == (tier, silence)


def test_a_silent_rule_is_not_made_easier_by_another_layers() -> None:
    """What one rule says of silence or tier holds for itself; the stricter of both holds for the request."""
    easy = ", tier: low, on_timeout: approve"
    assert terms(policy(easy, easy)).on_timeout == "approve"
    mixed = terms(policy(easy))
    assert (mixed.tier, mixed.on_timeout) == ("medium", "escalate")


@pytest.mark.parametrize("people", [", approvals: 2", ", approvals: 1", ", thresholds: [ { approve: 2 } ]"])
def test_who_says_how_many_must_approve_is_not_content_with_nobody(people: str) -> None:
    """Of tier low or not: silence approves only where such a rule says so itself."""
    low: dict[str, Any] = {"topic": "job.read.a", "facts": {"amount_usd": 1.0}}
    assert terms(policy(people), **low).on_timeout == "escalate"
    expected = f"{people}, on_timeout: approve"
    assert terms(policy(expected), **low).on_timeout == "approve"


def test_silence_never_approves_what_is_high_or_what_asked_for_a_person() -> None:
    """A rule may say so of all its topics; of one that is high it does not hold."""
    easy = policy(", on_timeout: approve", ", on_timeout: approve")
    assert terms(easy, "job.undone").on_timeout == "deny"
    assert terms(easy, timeout_may_approve=False).on_timeout == "escalate"


@pytest.mark.parametrize(
    ("topic", "agent", "amount", "queue"),
    [
        ("job.pay", "reader", 5001.0, "board"),
        ("job.pay", "reader", None, "finance"),
        ("job.pay", "reader", 5.0, "finance"),
        ("job.pay", "deployer", 5.0, "ops"),
        ("job.x", "reader", 0.0, "everybody"),
    ],
)
def test_a_request_goes_by_route_then_category_then_default(topic: str, agent: str, amount: Any, queue: str) -> None:
    """The first route that surely fits decides; what is unknown fits none."""
    assert terms(policy(), topic, agent, facts={"amount_usd": amount}).queue == queue


def test_without_a_contract_there_is_one_queue() -> None:
    """It is called `default`."""
    assert terms(policy(contract="")).queue == "default"


def test_each_rule_keeps_its_own_people() -> None:
    """A rule that routes elsewhere than the request stands is met by that queue's people."""
    both = policy(", route: finance, approvals: 2", ", route: legal")
    assert terms(both).queue == "finance"
    assert terms(both).thresholds == [
        Threshold(layer="a", rule="r", approve=2, deny=1, groups="finance"),
        Threshold(layer="b", rule="r", approve=1, deny=1, groups="legal"),
    ]


def test_the_tightest_of_times_and_permits_holds() -> None:
    """The shortest deadline, the smallest extension and permit; a rule that permits nothing leaves nothing."""
    first = ", timeout_sec: 60, extend_sec: 30, permit: { uses_max: 5, lasts_sec: 60 }"
    second = ", timeout_sec: 90, extend_sec: 10, permit: { uses_max: 9, lasts_sec: 30, budget_usd: 7 }"
    request_settings = terms(policy(first, second))
    assert (request_settings.timeout_sec, request_settings.extension_sec) == (60, 10)
    assert request_settings.permit == Permit(uses_max=5, lasts_sec=30, budget_usd=7.0)
    assert terms(policy(first)).permit is None
