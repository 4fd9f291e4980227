"""People read the requests that they may decide and no others, under generated policies."""

from __future__ import annotations

from typing import Final

import pytest

from sluicegate.processors.keys.access import ContentAccess
from tests.support.simulation.readers import simulate_readers

SEEDS_PER_TEST: Final = 100


@pytest.mark.parametrize("seed", range(4))
def test_the_rules_hold(seed: int) -> None:
    """The key service and the lists agree with the desk."""
    simulate_readers(seed)


@pytest.mark.campaign
@pytest.mark.parametrize("first_seed", range(0, 10_000, SEEDS_PER_TEST))
def test_the_rules_hold_for_many_seeds(first_seed: int) -> None:
    """The same, for 10,000 seeds."""
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        print("seed", seed)  # noqa: T201  # pytest shows it after a failure
        simulate_readers(seed)


@pytest.mark.parametrize(("answer", "rule"), [(True, "nobody else reads"), (False, "people read what they decide")])
def test_a_wrong_check_is_found(answer: bool, rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """In 0.4.0, the answer was always yes."""
    monkeypatch.setattr(ContentAccess, "may_read_request", lambda *_: answer)
    with pytest.raises(AssertionError, match=rule):
        list(map(simulate_readers, range(20)))
