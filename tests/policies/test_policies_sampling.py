"""Sampled audit: each job's probability of review, and which jobs are drawn."""

from __future__ import annotations

import hashlib
import hmac
import json
from decimal import Decimal
from typing import Any

import pytest

from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.policies.trust.sampling import Inclusion, is_drawn
from tests.support.policies.histories import build_audit_subject, read_jobs
from tests.support.project_sources import CORPUS

ARTICLE = CORPUS / "article" / "audit-policy.yaml"
ACTIONS = """actions:
  - { topics: ["job.pay.*"], risk_tags: [prod], category: financial_actions, facts: { amount_usd: total } }
"""
KEY = bytes(range(32))


def _policy(audit: str | None = None, **files: str) -> CompiledPolicy:
    text = ARTICLE.read_text() if audit is None else audit
    return compile_bundle(parse_bundle({"audit.yaml": text, **{f"{name}.yaml": item for name, item in files.items()}}))


def _inclusion(policy: CompiledPolicy, **job: Any) -> Inclusion:
    line = json.dumps({"job_id": "j", "agent_id": "a", "topic": "job.x", **job})
    ((job_line, facts),) = read_jobs("jobs.jsonl", line)
    assert policy.audit is not None
    subject = build_audit_subject(policy, job_line, facts)
    return policy.audit.inclusion(job_line.topic, frozenset(subject.risk_tags), subject.facts)


@pytest.mark.parametrize(
    ("tags", "stratum", "probability"),
    [
        (["prod"], "prod", "0.3"),
        (["write", "prod"], "prod", "0.3"),
        (["read", "write"], "write", "0.2"),
        (["read"], "read", "0.05"),
        (["read", "spare"], "read", "0.05"),
        (["spare"], "other", "0.1"),
        ([], "other", "0.1"),
    ],
)
def test_the_largest_weight_of_its_tags_counts(tags: list[str], stratum: str, probability: str) -> None:
    """The article's weights: the rate times the largest, 1.0 for a job without a tag that has one."""
    assert _inclusion(_policy(), risk_tags=tags) == Inclusion(stratum, Decimal(probability), mandatory=False)


@pytest.mark.parametrize(
    ("facts", "mandatory"),
    [
        ({"amount_usd": 5000}, False),
        ({"amount_usd": 5000.01}, True),
        ({"affected_users": 101}, True),
        ({"first_time_action": True}, True),
        ({"first_time_action": False}, False),
        ({}, False),
        ({"amount_usd": None}, True),
    ],
)
def test_a_mandatory_audit_has_probability_one(facts: dict[str, Any], mandatory: bool) -> None:
    """A declared fact that is absent counts as a match. A computed fact that is not given is false."""
    inclusion = _inclusion(_policy(), facts=facts)
    assert inclusion.mandatory is mandatory
    assert inclusion.probability == (1 if mandatory else Decimal("0.1"))


def test_tags_and_facts_come_from_the_actions_too() -> None:
    """Leaving a tag out does not help, and amounts are read from the payload."""
    policy = _policy(actions=ACTIONS)
    assert _inclusion(policy, topic="job.pay.bill", payload={"total": 1}).stratum == "prod"
    assert _inclusion(policy, topic="job.pay.bill", payload={"total": 9000}).mandatory
    assert _inclusion(policy, topic="job.pay.bill").mandatory  # the declared amount is not there


def test_no_probability_is_above_one_and_ties_go_by_the_order_of_the_file() -> None:
    """min(1, rate times weight); of equal weights the first names the stratum."""
    policy = _policy(
        "audit: { sampling: { rate: 0.5, strategy: stratified, weights: { risk_tags: { b: 3, a: 3.0, c: 1 } } } }"
    )
    assert _inclusion(policy, risk_tags=["a", "b"]) == Inclusion("b", Decimal(1), mandatory=False)


def test_a_uniform_sample_has_one_stratum() -> None:
    """Weights are ignored under `uniform`."""
    policy = _policy("audit: { sampling: { rate: 0.25, strategy: uniform, weights: { risk_tags: { prod: 3 } } } }")
    assert _inclusion(policy, risk_tags=["prod"]) == Inclusion("all", Decimal("0.25"), mandatory=False)


def test_a_draw_is_the_hmac_below_the_probability() -> None:
    """The first 8 bytes of HMAC-SHA256 over length-prefixed agent and job, over 2^64, strictly below."""
    for number in range(300):
        job = f"jöb-{number}"
        message = b"".join(len(part.encode()).to_bytes(4, "big") + part.encode() for part in ("agent", job))
        share = int.from_bytes(hmac.new(KEY, message, hashlib.sha256).digest()[:8], "big")
        assert is_drawn(KEY, "agent", job, Decimal("0.3")) is (share / 2**64 < 0.3)
    assert all(is_drawn(KEY, "a", str(number), Decimal(1)) for number in range(100))
    assert not any(is_drawn(KEY, "a", str(number), Decimal(0)) for number in range(100))


def test_the_share_that_is_drawn_is_the_probability() -> None:
    """20,000 jobs at 0.1: within four standard deviations of 2,000."""
    count = sum(is_drawn(KEY, "a", f"job-{number}", Decimal("0.1")) for number in range(20_000))
    assert abs(count - 2_000) < 4 * (20_000 * 0.1 * 0.9) ** 0.5
