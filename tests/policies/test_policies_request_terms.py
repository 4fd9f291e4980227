"""An approval request's queue, tier, timeout, approvers and permit come from its rules, else from its action."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.policies.authoring.request import preview_request
from sluicegate.policies.people.requests import RequestedAction, RequestSettings
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.schemas.records import Permit, Threshold
from tests.support.worlds.world import policy_files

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
    """Two layers, each with one rule that requires approval for all topics. The arguments extend these rules."""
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
        ("job.read.a", {"facts": {"amount_usd": None}}, "high", "deny"),
        ("job.read.a", {"facts": {"amount_usd": 1000.0}}, "high", "deny"),
        ("job.read.a", {"tags": ["write"]}, "medium", "escalate"),
        ("job.read.a", {"tags": ["secrets"]}, "high", "deny"),
        ("job.undone", {}, "high", "deny"),
        ("job.x", {}, "medium", "escalate"),
    ],
)
def test_tier_and_timeout_outcome_follow_from_the_action(topic: str, more: Any, tier: str, silence: str) -> None:
    """A tag, a large amount or irreversibility makes the tier high.

    It is low only if every criterion is known and met.
    """
    request_settings = terms(policy(), topic, **more)
    assert (request_settings.tier, request_settings.on_timeout) == (tier, silence)


def test_a_rule_does_not_inherit_easier_settings_from_another_layer() -> None:
    """Each rule has its own `tier` and `on_timeout`, and the request gets the stricter of both."""
    easy = ", tier: low, on_timeout: approve"
    assert terms(policy(easy, easy)).on_timeout == "approve"
    mixed = terms(policy(easy))
    assert (mixed.tier, mixed.on_timeout) == ("medium", "escalate")


@pytest.mark.parametrize("people", [", approvals: 2", ", approvals: 1", ", thresholds: [ { approve: 2 } ]"])
def test_a_rule_with_an_approval_count_is_not_approved_by_timeout(people: str) -> None:
    """Even at tier low, a timeout approves only if such a rule has `on_timeout: approve`."""
    low: dict[str, Any] = {"topic": "job.read.a", "facts": {"amount_usd": 1.0}}
    assert terms(policy(people), **low).on_timeout == "escalate"
    rule_text = f"{people}, on_timeout: approve"
    assert terms(policy(rule_text), **low).on_timeout == "approve"


def test_a_timeout_never_approves_tier_high_or_what_asked_for_a_person() -> None:
    """`on_timeout: approve` is ignored for tier high, and if `timeout_may_approve` is false."""
    easy = policy(", on_timeout: approve", ", on_timeout: approve")
    assert terms(easy, "job.undone").on_timeout == "deny"
    assert terms(easy, timeout_may_approve=False).on_timeout == "escalate"


@pytest.mark.parametrize(
    ("topic", "agent", "amount", "queue"),
    [
        ("job.pay", "reader", 5001.0, "board"),
        ("job.pay", "reader", None, "board"),
        ("job.pay", "reader", 5.0, "finance"),
        ("job.pay", "deployer", 5.0, "ops"),
        ("job.x", "reader", 0.0, "everybody"),
    ],
)
def test_a_request_goes_by_route_then_category_then_default(topic: str, agent: str, amount: Any, queue: str) -> None:
    """The first matching route decides. A route whose fact is unknown is asked too."""
    assert terms(policy(), topic, agent, facts={"amount_usd": amount}).queue == queue


def test_without_a_contract_there_is_one_queue() -> None:
    """It is called `default`."""
    assert terms(policy(contract="")).queue == "default"


def test_each_rule_keeps_its_own_people() -> None:
    """A rule that routes to another queue than the request's needs approvals from that queue's members."""
    both = policy(", route: finance, approvals: 2", ", route: legal")
    assert terms(both).queue == "finance"
    assert terms(both).thresholds == [
        Threshold(layer="a", rule="r", approve=2, deny=1, groups=["finance"], is_route=True),
        Threshold(layer="b", rule="r", approve=1, deny=1, groups=["legal"], is_route=True),
    ]


def test_the_tightest_of_times_and_permits_holds() -> None:
    """The shortest deadline and the smallest extension and permit apply. If one rule has no permit, there is none."""
    first = ", timeout_sec: 60, extend_sec: 30, permit: { uses_max: 5, lasts_sec: 60 }"
    second = ", timeout_sec: 90, extend_sec: 10, permit: { uses_max: 9, lasts_sec: 30, budget_usd: 7 }"
    request_settings = terms(policy(first, second))
    assert (request_settings.timeout_sec, request_settings.extension_sec) == (60, 10)
    subject = Subject(topic="job.x", risk_tags=(), agent_id="reader", agent_class="default", facts={}, level=0)
    previews = [preview_request(one, subject, one.judge(subject), 60) for one in (policy(first, second), policy(first))]
    permits = [preview and preview.permit for preview in previews]
    assert permits == [Permit(uses_max=5, lasts_sec=30, budget_usd=7.0), None]
