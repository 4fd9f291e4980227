"""Passwords that no name or format announces are found by their randomness and by the words near them."""

from __future__ import annotations

from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle


def test_a_password_of_mostly_symbols_is_found_near_the_name_of_a_service() -> None:
    """Elsewhere such a value is more likely a pattern or a format."""
    policy = compile_bundle(parse_bundle({"rules.yaml": "rules: [{ match: { topics: ['*'] }, decision: allow }]"}))
    assert policy.has_secret("use redis with q#%&Z!^*7@$+~x?= today")
    assert not policy.has_secret("use this with q#%&Z!^*7@$+~x?= today")
