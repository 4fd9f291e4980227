"""A job that has waited is granted only if its sums and its agents' levels still allow it."""

from __future__ import annotations

import pytest

from sluicegate.processors.gate import stages
from sluicegate.schemas import events as ev
from tests.support.worlds.chain_world import ChainWorld, levels
from tests.support.worlds.finance_world import PAY, FinanceWorld, ask

SUMS = ["amount_usd_24h", "amount_usd_24h_over_tenant"]


def create_capped(total: str) -> FinanceWorld:
    cap = {"match": {"topics": [PAY], f"{total}_above": 1_000}, "decision": "deny"}
    return FinanceWorld(limits=[cap, ask("all", route="clerks", timeout_sec=7 * 86_400)])


@pytest.mark.parametrize("total", SUMS)
def test_a_job_that_has_outlasted_its_window_is_judged_again(total: str) -> None:
    """Friday's payment had left the daily sum by Monday, so both payments ran within a minute."""
    world = create_capped(total)
    friday = world.pay(900)
    world.wait(66)
    assert world.approve(world.pay(901), "carl") == [1]
    assert (world.approve(friday, "carl"), world.fact(friday, total)) == ([0], 1_801)
    world.check_evidence()


@pytest.mark.parametrize("total", SUMS)
def test_an_amount_stays_in_the_sum_for_a_whole_window_after_its_grant(total: str) -> None:
    """It counts once, and the job is not judged again for that."""
    world = create_capped(total)
    first = world.pay(900)
    world.wait(22)
    assert world.approve(first, "carl") == [1]
    assert len(world.events("job.decisions", ev.Decision)) == 1
    world.wait(5)
    assert world.fact(world.pay(901), total) == 1_801
    world.wait(21)
    assert world.fact(world.pay(902), total) == 902
    world.check_evidence()


@pytest.mark.parametrize("way", ["own", "parent", "run"])
@pytest.mark.parametrize(("level", "grants", "decisions"), [(0, [0], 2), (1, [1], 1)])
def test_a_demotion_reaches_a_waiting_job(way: str, level: int, grants: list[int], decisions: int) -> None:
    """Level 0 forbids payments. Without a demotion, the job is not judged again."""
    world = ChainWorld(levels=levels("deny"), limits=[ask("all", route="clerks")])
    job_id = world.pay(50, agent="planner") if way == "own" else world.hand_on(way)
    world.set_level("planner", level)
    assert world.approve(job_id, "carl") == grants
    assert sum(one.job_id == job_id for one in world.events("job.decisions", ev.Decision)) == decisions
    assert not [one for one in world.events("agent.autonomy", ev.LevelChanged) if one.change == "demoted"]
    world.check_evidence()


def test_auditors_notice_a_gate_that_ignores_an_earlier_agents_demotion(monkeypatch: pytest.MonkeyPatch) -> None:
    """The job's proof has the answer with the lower level."""
    world = ChainWorld(levels=levels("deny"), limits=[ask("all", route="clerks")])
    job_id = world.hand_on("run")
    world.set_level("planner", 0)
    with monkeypatch.context() as patch:
        patch.setattr(stages, "_is_outdated", lambda *_: False)
        assert world.approve(job_id, "carl") == [1]
    assert world.verify().faults
    assert any("was demoted" in fault for fault in world.list_proof_faults())


def test_a_renewed_request_is_no_duplicate_of_its_own_job() -> None:
    """A reviewer would deny it to prevent a double payment."""
    world = FinanceWorld(limits=[ask("all", route="clerks")])
    job_id = world.pay(50)
    world.change(limits=[ask("all", route="treasury", approvals=2)])
    world.approve(job_id, "carl")
    assert (world.request(job_id).queue, world.request(job_id).identical_calls) == ("treasury", [])
