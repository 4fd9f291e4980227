"""Variants of the article's reviewer contract."""

from __future__ import annotations

from tests.support.worlds.desk_world import CONTRACT, contract_with

NO_SECOND_REVIEW_CONTRACT = contract_with(CONTRACT, sampled_second_review_rate=0.0)
"""The contract without second reviews: in these tests one approval is enough."""
