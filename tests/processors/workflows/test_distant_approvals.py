"""An approval protects its payment equally well whether or not a wait comes between the two."""

from __future__ import annotations

from typing import Any, Final

import pytest

from sluicegate.schemas import events as ev
from tests.support.worlds.chain_world import APPROVAL, PAYMENT, WAIT, ChainWorld, flow
from tests.support.worlds.finance_world import AMOUNT, OFFICE, PAY, Json, ask, contract, staff

pytestmark = pytest.mark.parametrize("between", [[], [WAIT]], ids=["directly", "after a wait"])
ROUTES: Final = contract(({"amount_usd_above": 10_000}, "treasury"))
AT_WORK: Final = staff(carl={"hours": OFFICE}, cleo={"hours": OFFICE})
SATURDAY: Final = "2027-01-09T10:00+01:00"


def begin(between: list[Json], amount: int, approval: Json = APPROVAL, **documents: Any) -> ChainWorld:
    world = ChainWorld(**{"flow": flow(approval, *between, PAYMENT), "contract": ROUTES} | documents)
    world.begin(amount, correlation_id="chat")
    return world


def finish(world: ChainWorld) -> list[ev.Grant]:
    """Let the wait pass, and return the grants of payments."""
    world.wait(0.02)
    world.check_evidence()
    return world.events("job.grants.default", ev.Grant)


def test_a_reviewers_limit_is_never_dropped(between: list[Json]) -> None:
    """Either the grant has the limit, or the verdict is refused."""
    world = begin(between, 60_000)
    world.decide(world.list_open()[0], "approve", "tess", constraints='{"max_amount_usd":100}')
    assert [grant.constraints for grant in finish(world)] == ([] if between else ['{"max_amount_usd":100}'])


def test_a_second_review_comes_first(between: list[Json]) -> None:
    """The payment is high-risk."""
    controls = {"auto_rebalance": False, "cooldown_after_approvals": 60, "sampled_second_review_rate": 1.0}
    world = begin(between, 60_000, contract=ROUTES | {"fatigue_controls": controls})
    world.approve(*world.list_open(), "tess")
    assert not finish(world)
    world.approve(*world.list_open(), "tom")
    assert finish(world)


@pytest.mark.parametrize(
    ("amount", "keys", "is_paid"), [(50, {}, True), (5_000, {}, False), (50, {"now": SATURDAY}, False)]
)
def test_continue_needs_what_silence_needs(between: list[Json], amount: int, keys: Json, is_paid: bool) -> None:
    """Somebody must have been on duty, and the payment must not be high-risk."""
    world = begin(between, amount, APPROVAL | {"timeout_sec": 600, "on_timeout": "continue"}, reviewers=AT_WORK, **keys)
    world.wait(0.2)
    assert (bool(finish(world)), bool(world.list_open())) == (is_paid, not is_paid)


def test_a_step_around_the_approval_does_not_skip_it(between: list[Json]) -> None:
    """The subworkflow times out while its approval is open."""
    around = {"type": "subworkflow", "workflow": "inner", "timeout_sec": 600, "on_timeout": "continue"}
    world = begin(between, 60_000, around, inner=flow(APPROVAL, name="inner"))
    world.wait(0.2)
    assert not finish(world)
    world.approve(*world.list_open(), "tess")
    assert finish(world)


def test_a_denial_stands_against_the_payment(between: list[Json]) -> None:
    """The agent then submits the payment itself, in another spelling."""
    world = begin(between, 600)
    world.decide(world.list_open()[0], "deny")
    world.pay("600.00", "usd", agent="planner", correlation_id="chat")
    assert not finish(world)


def test_a_new_exchange_rate_brings_in_the_treasury(between: list[Json]) -> None:
    """The 9,000 euros come to be worth 18,000 dollars."""
    actions = [{"topics": [PAY], "facts": {"amount_usd": {"path": AMOUNT["path"], "currency": "EUR"}}}]
    world = begin(between, 9_000, actions={"actions": actions, "exchange_rates": {"EUR": 1}})
    world.change(actions={"actions": actions, "exchange_rates": {"EUR": 2}})
    world.approve(*world.list_open(), "carl")
    assert not finish(world)
    assert world.try_approvers(*world.list_open(), "cleo", "tess")[-1:] == ["tess"]


def test_the_approver_does_not_audit_the_payment(between: list[Json]) -> None:
    """Every job is audited."""
    world = begin(between, 50, audit={"audit": {"sampling": {"rate": 1.0, "strategy": "uniform"}}})
    world.approve(*world.list_open(), "carl")
    world.start(grant := finish(world)[0])
    world.finish(grant)
    for person in ("carl", "cleo"):
        world.decide(grant.job_id, "approve", person, choice="correct")
    assert world.last("agent.audits", ev.Finding).by == "person/cleo"


def test_the_deadline_counts_working_hours(between: list[Json]) -> None:
    """The payment's rule says so."""
    world = begin(between, 50, now=SATURDAY, reviewers=AT_WORK, limits=[ask("all", working_hours=True)])
    world.wait(24)
    assert world.list_open()


def test_a_late_approval_demotes_nobody(between: list[Json]) -> None:
    """The window closes while the request is open."""
    closed = {"match": {"office": False}, "decision": "deny"}
    world = begin(between, 50, now="2027-01-07T16:50+01:00", bundle={"between": {"office": OFFICE}}, hours=[closed])
    world.wait(0.25)
    world.approve(*world.list_open(), "carl")
    assert not finish(world)
    assert "demoted" not in [one.change for one in world.events("agent.autonomy", ev.LevelChanged)]


@pytest.mark.parametrize("route", ["clerks", "treasury"])
@pytest.mark.parametrize("hours", [0.2, 0.4], ids=["one unanswered", "both unanswered"])
def test_a_second_approval_does_not_replace_an_unanswered_one(between: list[Json], route: str, hours: float) -> None:
    """The treasury has not answered its step in time, and silence may not approve this much."""
    may_pass = APPROVAL | {"timeout_sec": 600, "on_timeout": "continue"}
    world = begin([may_pass | {"route": route}, *between], 60_000, may_pass | {"route": "treasury"})
    world.wait(hours)
    world.approve(*world.list_open(), "carl" if route == "clerks" else "tom")
    assert not finish(world)
    world.approve(*world.list_open(), "tess")
    assert finish(world)
