"""The right people decide, and conditions hold when a job starts, under generated policies."""

from __future__ import annotations

from typing import Any, Final

import pytest

from sluicegate.policies.people import requests, thresholds
from sluicegate.policies.snapshot import compile as compiling
from sluicegate.processors.desk import changes, staffing
from sluicegate.processors.gate import stages, state
from tests.support.simulation.approvers import simulate_office

SEEDS_PER_TEST: Final = 100
ESCALATED_REPEAT_SEED: Final = 5_316
_MATCHES: Final = requests._Route.matches
OLD_BEHAVIOUR: Final[list[tuple[str, object, str, Any]]] = [
    ("doubt never lowers", compiling, "iter_unclaimed", lambda *_, **__: ()),
    ("doubt never lowers", requests._Route, "matches", lambda *args: bool(_MATCHES(*args))),
    ("different queues", thresholds, "count_unfilled", lambda _: 0),
    ("no job starts outside", compiling.CompiledPolicy, "get_time_windows", lambda *_: {}),
    ("silence approves only", staffing, "was_watched", lambda *_: True),
    ("a request's people can", changes, "find_successors", lambda *_: {}),
    ("totals have", state, "release_amounts", lambda *_: None),
    ("a daily limit holds", stages, "has_left_window", lambda *_: False),
    ("a claim makes nobody", staffing, "is_blocked_by_claim", lambda *_: False),
]


@pytest.mark.parametrize("seed", [*range(6), ESCALATED_REPEAT_SEED])
def test_the_rules_hold(seed: int) -> None:
    """`verify` and the proof checker accept everything that has happened."""
    simulate_office(seed).check_evidence()


@pytest.mark.campaign
@pytest.mark.parametrize("first_seed", range(0, 10_000, SEEDS_PER_TEST))
def test_the_rules_hold_for_many_seeds(first_seed: int) -> None:
    """The same, for 10,000 seeds."""
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        print("seed", seed)  # noqa: T201  # pytest shows it after a failure
        simulate_office(seed).check_evidence()


@pytest.mark.campaign
@pytest.mark.parametrize(("rule", "owner", "name", "old"), OLD_BEHAVIOUR, ids=[bug[2] for bug in OLD_BEHAVIOUR])
def test_each_rule_fails_on_the_old_behaviour(
    rule: str, owner: object, name: str, old: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each replacement makes one part behave as it did in 0.4.0."""
    monkeypatch.setattr(owner, name, old)
    with pytest.raises(AssertionError, match=rule):
        all(map(simulate_office, range(300)))
