"""`policy check` warns if one file undoes what another file restricts."""

from __future__ import annotations

from typing import Any, Final

import pytest

from sluicegate.policies.snapshot.layer_warnings import find_layer_warnings
from sluicegate.policies.snapshot.load import parse_bundle
from tests.support.worlds.finance_world import PAY, Json, ask, to_files

SMALL: Final = {"match": {"topics": [PAY], "amount_usd_below": 1_000}, "decision": "allow"}
TIMED: Final = {"match": {"topics": ["*"]}, "decision": "allow_with_constraints", "constraints": {"max_runtime_sec": 9}}


@pytest.mark.parametrize(
    ("default", "limits", "other", "count"),
    [
        ("deny", [SMALL], [TIMED], 1),
        ("deny", [SMALL], [ask("all")], 1),
        ("require_approval", [SMALL], [TIMED], 1),
        ("require_approval", [SMALL], [ask("all")], 0),
        ("deny", [SMALL, ask("rest")], [TIMED], 0),
        ("deny", [SMALL, ask("rest", {"amount_usd_above": 999})], [TIMED], 0),
        ("deny", [SMALL], {"mode": "observe", "rules": [TIMED]}, 0),
    ],
)
def test_a_lifted_limit_is_reported(default: str, limits: list[Json], other: Any, count: int) -> None:
    """The warning is at the rule whose limit has no effect."""
    files = to_files({"bundle": {"default": default}, "limits": limits, "other": other})
    assert [fault.file for fault in find_layer_warnings(parse_bundle(files), files)] == ["limits.yaml"] * count


@pytest.mark.parametrize(("routing", "count"), [({}, 1), ({"default": "managers"}, 0)])
def test_audit_samples_without_a_queue_are_reported(routing: Json, count: int) -> None:
    """Everybody serves a queue that is not listed, so a clerk could read a sample of the treasury's payments."""
    audit = {"audit": {"sampling": {"rate": 0.1, "strategy": "uniform"}, "routing": routing}}
    warnings = parse_bundle(to_files({"audit": audit, "limits": [ask("all", route="treasury")]})).warnings
    assert sum("audit samples" in warning.message for warning in warnings) == count
