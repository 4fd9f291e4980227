"""`policy check` warns if one layer lifts a limit that another layer has left to the default."""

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
