"""The whole system, simulated from seeds. See "The simulation" in CONTRIBUTING.md."""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec
import pytest

from sluicegate.processors.base import context
from sluicegate.processors.desk import eligibility, model_review, probes
from sluicegate.processors.desk import step as desk
from sluicegate.processors.gate import step as gate
from sluicegate.processors.outputs import untaken
from sluicegate.schemas.events import RequestErased
from tests.support.simulation.end_users import check_end_users
from tests.support.simulation.evidence import check_evidence
from tests.support.simulation.run import Simulation, check_seed, choose_setup, simulate

QUICK_SEEDS: Final = 12
RETRY_AFTER_LAST_USE_SEED: Final = 6_711
OPENED_AFTER_ERASURE_SEED: Final = 3_421
CAMPAIGN_SEEDS: Final = 10_000
SEEDS_PER_TEST: Final = 100
SEEDS_PER_BUG_MAX: Final = 1_000


@pytest.mark.parametrize("seed", [*range(QUICK_SEEDS), RETRY_AFTER_LAST_USE_SEED, OPENED_AFTER_ERASURE_SEED])
def test_the_invariants_hold(seed: int) -> None:
    """Nothing runs without a grant, everything ends, nobody approves their own job, and agents are told the truth."""
    check_seed(seed)
    check_evidence(seed)
    check_end_users(seed)


@pytest.mark.campaign
@pytest.mark.parametrize("first_seed", range(0, CAMPAIGN_SEEDS, SEEDS_PER_TEST))
def test_the_invariants_hold_for_many_seeds(first_seed: int) -> None:
    """The same, for 10,000 seeds."""
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        check_seed(seed)
        check_evidence(seed)
        check_end_users(seed)


def test_a_history_always_gives_the_same_log() -> None:
    """Otherwise a failure could be neither repeated nor shrunk."""
    history = simulate(1)[1]
    first, second = Simulation(choose_setup(1)), Simulation(choose_setup(1))
    for action in history:
        first.apply(action)
        second.apply(action)
    assert first.tenant.records() == second.tenant.records()
    assert len(first.tenant.records()) > len(history)


def _ignore_erasure(ctx: Any, _: RequestErased) -> None:
    ctx.note("erasure", "ignored")


def put_back(bug: str, patch: pytest.MonkeyPatch) -> None:
    """Make a step behave as it did in release 0.3.0, or remove one of its checks."""
    if bug == "untaken grants are not watched":
        patch.setattr(untaken, "watch", lambda *_: None)
    elif bug == "the desk keeps erased requests":
        handlers: Any = desk.HANDLERS
        patch.setitem(handlers, ("approval.requests", RequestErased), _ignore_erasure)
    elif bug == "a retry over the rate limit is refused":
        patch.setattr(gate, "_is_harmless_retry", lambda *_: False)
    elif bug == "the desk takes a probe for a real request":
        patch.setattr(probes, "admit", lambda *_: True)
    elif bug == "an entry that is an array cannot expire":
        patch.setattr(context, "_EXPIRY_DECODER", msgspec.msgpack.Decoder(context.ExpiringEntry))
    elif bug == "a model needs no sign-off":
        patch.setattr(model_review, "_list_sign_offs", lambda *_: ["none"])
    else:
        patch.setattr(eligibility, "_is_current_owner", lambda *_: False)


@pytest.mark.parametrize(
    ("bug", "rule"),
    [
        ("untaken grants are not watched", "every job, workflow run and request ends"),
        ("the desk keeps erased requests", "the request of an erased job leaves the queue"),
        pytest.param("the desk takes a probe for a real request", "a probe never runs", marks=pytest.mark.campaign),
        pytest.param(
            "a model needs no sign-off", "a model approves only what it has earned", marks=pytest.mark.campaign
        ),
        pytest.param(
            "a retry over the rate limit is refused",
            "the retry of a known job is not shown as denied",
            marks=pytest.mark.campaign,
        ),
        pytest.param("an entry that is an array cannot expire", "no step fails", marks=pytest.mark.campaign),
        pytest.param("a new owner may approve", "nobody approves their own agent's job", marks=pytest.mark.campaign),
    ],
)
def test_the_simulation_finds_a_bug_that_is_put_back(bug: str, rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The failure names the seed and the rule, and its history is shrunk to a few actions."""
    put_back(bug, monkeypatch)
    seed = next(seed for seed in range(1, SEEDS_PER_BUG_MAX) if simulate(seed)[0] is not None)
    with pytest.raises(AssertionError, match=f"seed {seed} breaks the rule that {rule}") as failure:
        check_seed(seed)
    shrunk = re.search(r"shrunk from \d+ to (\d+) actions", str(failure.value))
    assert shrunk is not None
    assert 0 < int(shrunk[1]) <= 8, failure.value


def test_a_late_output_that_is_never_released_ends_a_job_that_the_gate_has_forgotten() -> None:
    """Seed 1489 found that such a job stayed `output_held` for ever, because no second `Closed` follows."""
    simulation = Simulation(choose_setup(1489))
    simulation.do("submit", "j5", "buyer", "job.free.own", "user")
    simulation.do("take", "j5")
    simulation.do("erase", "buyer", "j5")
    simulation.do("wait", 4_000)
    simulation.do("stop", "outputs")
    simulation.do("finish", "j5", "error")
    simulation.do("wait", 35 * 86_400)
    simulation.finish()
