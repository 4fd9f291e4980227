"""Simulated agents with known error rates, run through the real code that changes autonomy levels.

Everything is seeded, so a figure is the same each time.
"""

from __future__ import annotations

import statistics

import pytest

from tests.bench.trust import (
    EVASION_JOBS,
    FULL,
    QUICK,
    STRATA,
    TESTED_RATE,
    Size,
    simulate_coverage,
    simulate_demotion,
    simulate_evasion,
    simulate_promotion,
)

FORMS = [pytest.param(QUICK, id="short"), pytest.param(FULL, id="whole", marks=pytest.mark.campaign)]


@pytest.mark.parametrize("size", FORMS)
def test_evidence_promotes_one_in_twenty_at_the_tested_rate(size: Size) -> None:
    """At most 5 % of agents with 2 % errors are promoted, within four standard deviations.

    Without the evidence test, most are.
    """
    with_evidence = simulate_promotion(TESTED_RATE, size.agents, size.actions, evidence=True, seed=1)
    alone = simulate_promotion(TESTED_RATE, size.others, size.actions, evidence=False, seed=1)
    assert with_evidence.promoted <= 0.05 * size.agents + 4 * (size.agents * 0.05 * 0.95) ** 0.5
    assert with_evidence.promoted > 0
    assert alone.promoted > 0.8 * size.others


@pytest.mark.parametrize("size", FORMS)
def test_good_agents_are_promoted(size: Size) -> None:
    """An agent that errs once in a thousand is promoted, and needs at least 198 labelled actions."""
    promotion_result = simulate_promotion(0.001, size.others, size.actions, evidence=True, seed=1)
    assert promotion_result.promoted > 0.95 * size.others
    assert promotion_result.actions_median is not None
    assert promotion_result.actions_median >= 198


@pytest.mark.parametrize("size", FORMS)
def test_an_agent_gone_wrong_is_demoted_and_drift_sees_it_sooner(size: Size) -> None:
    """At 20 % errors, demotion takes under 200 actions. At 5 %, the drift test fires long before the rate test."""
    at = {
        drift: [number or 5_000 for number in simulate_demotion(0.05, size.falls, drift=drift, seed=1)]
        for drift in (False, True)
    }
    assert statistics.median(at[True]) < statistics.median(at[False]) / 3
    assert max(number or 5_000 for number in simulate_demotion(0.2, size.falls, drift=True, seed=1)) < 200


def test_only_the_random_draw_catches_an_agent_that_evades_audits() -> None:
    """Auditing every tenth job is predictable and finds nothing. The HMAC draw finds the true rate."""
    tenth, drawn = simulate_evasion(0.05, EVASION_JOBS, seed=1)
    assert tenth == 0
    assert abs(float(drawn) - 0.05) < 0.006


@pytest.mark.parametrize("size", FORMS)
def test_intervals_contain_the_true_rate(size: Size) -> None:
    """In at least 95 % of the audits, in every stratum and together, within three standard deviations."""
    held = simulate_coverage(size.audits, seed=1)
    assert set(held) == {*[name for name, *_ in STRATA], "together"}
    least = 0.95 * size.audits - 3 * (size.audits * 0.95 * 0.05) ** 0.5
    assert min(held.values()) >= least
