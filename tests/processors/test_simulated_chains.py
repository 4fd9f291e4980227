"""Authority does not grow when work is handed on, under generated policies and workflows."""

from __future__ import annotations

from typing import Any, Final

import pytest

from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.base.chains import NO_CHAIN
from sluicegate.processors.base.requests import build_request
from sluicegate.processors.desk import eligibility, staffing
from sluicegate.processors.gate import identical_calls, requests, stages
from sluicegate.processors.workflows import effects
from sluicegate.streams.control import state
from sluicegate.streams.control.scopes import is_covered
from tests.support.simulation.chains import simulate_approvals, simulate_handing_on

SEEDS_PER_TEST: Final = 100
OLD_BEHAVIOUR: Final[list[tuple[str, object, str, Any]]] = [
    ("level binds", CompiledPolicy, "bind_to_earlier", lambda _policy, subject, _agents: subject),
    ("demotion reaches", stages, "_is_outdated", lambda *_: False),
    ("pause binds", state, "is_covered", lambda *job: is_covered(*job[:5])),
    ("denial stands", identical_calls, "list_inherited", lambda *_: []),
    (
        "no earlier owner",
        requests,
        "build_request",
        lambda *args, **fields: build_request(*args, **fields | {"chain": NO_CHAIN}),
    ),
    ("nobody else eligible", staffing, "is_blocked_by_claim", lambda *_: False),
    ("people of its actions", effects, "find_unlocked_actions", lambda *_: []),
    ("different people", eligibility, "find_other_step", lambda *_: None),
]


def simulate(seeds: range, *, checks_evidence: bool = True) -> None:
    for seed in seeds:
        print("seed", seed)  # noqa: T201  # pytest shows it after a failure
        world = (simulate_approvals if seed % 2 else simulate_handing_on)(seed)
        if checks_evidence:
            world.check_evidence()


def test_the_rules_hold() -> None:
    """`verify` and the proof checker accept everything that has happened."""
    simulate(range(6))


@pytest.mark.campaign
@pytest.mark.parametrize("first_seed", range(0, 10_000, SEEDS_PER_TEST))
def test_the_rules_hold_for_many_seeds(first_seed: int) -> None:
    """The same, for 10,000 seeds."""
    simulate(range(first_seed, first_seed + SEEDS_PER_TEST))


@pytest.mark.campaign
@pytest.mark.parametrize(("rule", "owner", "name", "old"), OLD_BEHAVIOUR, ids=[bug[2] for bug in OLD_BEHAVIOUR])
def test_each_rule_fails_on_the_old_behaviour(
    rule: str, owner: object, name: str, old: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each property notices if the code that upholds it is taken out."""
    monkeypatch.setattr(owner, name, old)
    with pytest.raises(AssertionError, match=rule):
        simulate(range(SEEDS_PER_TEST), checks_evidence=False)
