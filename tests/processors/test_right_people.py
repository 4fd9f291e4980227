"""Further layers, claims and missing facts only add approvers, and a job's conditions hold when it starts."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from sluicegate.policies.people import thresholds
from sluicegate.policies.rules.money import Money
from sluicegate.policies.snapshot import compile as compiling
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.processors.desk import changes, staffing
from sluicegate.processors.notify.notifications import NotificationBuilder
from sluicegate.schemas.events import AuditDrawn, Closed, Journal, RequestEscalated, RequestOpened
from sluicegate.testing import Gate
from tests.support.worlds.finance_world import (
    ALLOW,
    OFFICE,
    PAY,
    TEAMS,
    THURSDAY,
    FinanceWorld,
    Json,
    ask,
    contract,
    staff,
    to_files,
)

LARGE = {"amount_usd_above": 10_000}
UNSURE = ask("unsure", {"confidence_below": 0.7}, route="clerks")
TO_TREASURY = contract((LARGE, "treasury"))
SATURDAY = "2027-01-09T02:00+01:00"
WINDOW: Json = {
    "bundle": {"between": {"office": OFFICE}},
    "window": [{"match": {"office": False}, "decision": "deny"}, ALLOW],
}
TWO_ROLES = staff(TEAMS | {"clerks": ["carl", "mona"]})


@pytest.mark.parametrize(
    ("documents", "claims"),
    [
        ({"a": [UNSURE], "b": [ask("all")], "contract": TO_TREASURY}, {"confidence": 0.3}),
        ({"a": [UNSURE], "contract": TO_TREASURY}, {"confidence": None}),
        ({"a": [UNSURE, ask("large", LARGE, route="treasury")]}, {"confidence": 0.3}),
        ({"contract": contract(({"risk_tags": ["vip"]}, "clerks"), (LARGE, "treasury"))}, {"risk_tags": ["vip"]}),
        ({"contract": TO_TREASURY}, {"currency": "CHF"}),
        ({"a": [ask("large", LARGE, route="treasury"), ask("all", route="clerks")]}, {"currency": "CHF"}),
    ],
)
def test_doubt_adds_the_clerks_and_keeps_the_treasury(documents: Json, claims: Json) -> None:
    """Each of these policies let a clerk approve the treasury's payment."""
    world = FinanceWorld(THURSDAY, **{"a": [ask("all")]} | documents)
    job = world.pay(60_000, **claims)
    assert (world.request(job).tier, world.approve(job, "carl", "cleo", "tess")) == ("high", [0, 0, 1])
    world.check_evidence()


@pytest.mark.parametrize(
    ("more", "decision"), [([], "DENY"), ([ask("large", {"amount_usd_above": 99})], "REQUIRE_APPROVAL")]
)
def test_an_unknown_amount_gets_the_default_if_any_amount_could(more: list[Json], decision: str) -> None:
    """With the second rule, every amount matches a rule."""
    world = FinanceWorld(a=[ask("small", {"amount_usd_below": 100}), *more], bundle={"default": "deny"})
    assert world.decision(world.pay(5, "CHF")).decision == decision


@pytest.mark.parametrize(
    ("value", "currency", "is_minor", "usd"),
    [
        ("19.90", "eur", False, 21.89),
        (1990, "EUR", True, 21.89),
        ("500", "JPY", True, 5),
        *((value, "EUR", False, None) for value in ("1.000", "1,00", "1e9", " 1", "\u0661", True, None)),
        (19.9, "EUR", True, None),
        *((1, currency, False, None) for currency in ("CHF", "u\u017fd", None, ["USD"])),
    ],
)
def test_an_amount_is_converted_only_if_it_has_one_meaning(value: Any, currency: Any, is_minor: bool, usd: Any) -> None:
    """The yen has no minor unit."""
    money = Money({"EUR": 1.1, "JPY": 0.01}, currency_steps=("in",), has_minor_units=is_minor)
    assert money.to_usd(value, {"in": currency}) == usd


def test_a_workers_limit_is_compared_with_the_converted_amount() -> None:
    """Here 80 euros are 160 dollars."""
    capped = ALLOW | {"decision": "allow_with_constraints", "constraints": {"max_amount_usd": 100}}
    gate, paid = Gate(to_files({"a": [capped]}), agents=["bot"]), list[str]()
    gate.handles(PAY, limits={"max_amount_usd": "amount"})(lambda call: paid.append(call.payload["currency"]))
    for currency in ("USD", "EUR", "CHF"):
        gate.submit(PAY, {"amount": 80, "currency": currency})
    assert paid == ["USD"]


@pytest.mark.parametrize(
    ("keys", "grants"),
    [
        ({"route": "managers"}, [0, 1]),
        ({"route": "clerks"}, [1, 1]),
        ({"route": "managers", "allow_same_person": True}, [1, 1]),
    ],
)
def test_different_queues_need_different_people(keys: Json, grants: list[int]) -> None:
    """Mona is in both queues, and approves first."""
    world = FinanceWorld(a=[ask("a", route="clerks")], b=[ask("b", **keys)], reviewers=TWO_ROLES)
    assert world.approve(world.pay(5), "mona", "carl") == grants
    world.check_evidence()


def test_policy_check_finds_two_queues_with_one_person() -> None:
    """No job that both rules hold could be approved."""
    layers = {"a": [ask("a", route="clerks")], "b": [ask("b", route="managers")]}
    for people, count in ((TWO_ROLES, 0), (staff({"clerks": ["mona"], "managers": ["mona"]}), 1)):
        warnings = parse_bundle(to_files(layers | {"reviewers": people})).warnings
        assert sum("too few different people" in warning.message for warning in warnings) == count


def test_a_clerks_edit_or_permit_does_not_replace_the_treasury() -> None:
    """The same rule holds both amounts, and only the contract tells them apart."""
    rule = ask("all", editable=["amount"], permit={"uses_max": 9, "lasts_sec": 900, "any_arguments": True})
    world = FinanceWorld(a=[rule], contract=TO_TREASURY)
    world.decide(first := world.pay(5), "approve", permit=world.request(first).permit)
    assert [len(world.grants(job)) for job in (world.pay(6), world.pay(60_000), world.pay(6, "CHF"))] == [1, 0, 0]
    world.check_evidence()
    world = FinanceWorld(a=[rule], contract=TO_TREASURY)
    edits = world.keys.seal(b'{"amount":60000}', bytes(16), "", "edits")
    world.decide(job := world.pay(5), "approve", edits=edits, edited=["amount"])
    assert (world.request(job).queue, world.approve(job, "cleo", "tess")) == ("treasury", [0, 1])


def test_the_jobs_own_approvers_decide_about_a_lost_attempt() -> None:
    """Running it again can pay a second time."""
    world = FinanceWorld(a=[ask("all", route="treasury", approvals=2)])
    world.approve(job := world.pay(5), "tess", "tom")
    world.start(world.grants(job)[0])
    world.advance(world.state().settings.attempt_lease_sec)
    assert world.approve(job, "carl", "tess", "tom") == [1, 1, 2]
    world.check_evidence()


def test_naming_the_only_reviewer_brings_in_nobody_else() -> None:
    """The request escalates neither at once nor at its deadline."""
    world = FinanceWorld(a=[ask("all", route="managers")], reviewers=staff(escalates=True))
    job = world.pay(5, on_behalf_of="mona")
    world.wait(1.5)
    assert (world.approve(job, "bea"), world.last("job.decisions", Closed).outcome) == ([0], "expired")


def test_a_late_worker_does_not_start_after_the_window() -> None:
    """The grant ends with the window, and the job is then judged again."""
    world = FinanceWorld("2027-01-07T16:59+01:00", **WINDOW)
    (grant,) = world.grants(job := world.pay(5))
    assert grant.start_by_ms == (world.log.clock_ms // 60_000 + 1) * 60_000 - 1
    world.wait(0.1)
    world.lapse(grant)
    assert (len(world.grants(job)), world.decision(job).decision) == (1, "DENY")
    world.check_evidence()


def test_a_deadline_can_count_working_hours() -> None:
    """Four hours from Friday at 16:00 end on Monday at noon."""
    rule = ask("all", route="managers", timeout_sec=4 * 3600, working_hours=True)
    world = FinanceWorld("2027-01-08T16:00+01:00", a=[rule], reviewers=staff(mona={"hours": OFFICE}))
    job = world.pay(5)
    opened = world.last("approval.events", RequestOpened)
    assert opened.expires_at_ms == opened.at_ms + 68 * 3_600_000
    world.wait(67)
    assert world.approve(job, "mona") == [1]
    world.check_evidence()


@pytest.mark.parametrize(
    "keys", [{"route": "treasury", "approvals": 2}, {"thresholds": [{"approve": 2, "from": ["treasury"]}]}]
)
def test_a_request_keeps_its_approvals_when_its_queue_is_renamed(keys: Json) -> None:
    """The rule's id changes too, so only the members show which queue is meant."""
    world = FinanceWorld(a=[ask("for-treasury", **keys)])
    world.approve(job := world.pay(5), "tess")
    world.rename("treasury", "cash")
    world.rename("cash", "funds")
    assert world.approve(job, "carl", "tom") == [0, 1]
    world.check_evidence()


@pytest.mark.parametrize("begin", ["2027-01-01T00:00Z", "2027-01-07T12:00Z"])
def test_open_requests_go_on_when_their_people_are_away(begin: str) -> None:
    """There are more of them than one step takes, and each still needs two approvals."""
    world = FinanceWorld(a=[ask("all", route="treasury", approvals=2, timeout_sec=86_400)])
    jobs = [world.pay(5_000 + number) for number in range(changes.REQUESTS_PER_STEP + 5)]
    world.change(reviewers=staff(escalates=True, tom={"away": [{"from": begin, "until": "2027-02-01T00:00Z"}]}))
    world.wait(4)
    assert sorted(event.job_id for event in world.events("approval.events", RequestEscalated)) == sorted(jobs)
    assert world.approve(jobs[0], "bea", "bob") == [0, 1]
    world.jobs = jobs[:2]
    world.check_evidence()


@pytest.mark.parametrize("total", ["amount_usd_24h", "amount_usd_24h_over_tenant"])
@pytest.mark.parametrize("mistake", [4_000, 1e15])
def test_a_denied_amount_leaves_the_total_but_not_the_count(total: str, mistake: float) -> None:
    """An amount that overflows the total must not take the others with it."""
    world = FinanceWorld(a=[ask("sum", {f"{total}_above": 500}), ask("count", {"count_1h_above": 9}), ALLOW])
    world.pay(30)
    world.decide(world.pay(mistake), "deny")
    assert [world.fact(job, name) for job in [world.pay(40)] for name in (total, "count_1h")] == [70, 3]
    world.check_evidence()


def approve_late() -> FinanceWorld:
    world = FinanceWorld(a=[ask("all", timeout_sec=86_400)], **WINDOW)
    job = world.pay(5)
    world.wait(13)
    world.approve(job, "carl")
    return world


def stay_silent_on_saturday() -> FinanceWorld:
    people = staff({"clerks": ["carl"]}, carl={"hours": OFFICE})
    world = FinanceWorld(SATURDAY, a=[ask("all", on_timeout="approve")], reviewers=people)
    world.pay(5)
    world.wait(2)
    return world


def approve_for_two_queues() -> FinanceWorld:
    world = FinanceWorld(a=[ask("a", route="clerks")], b=[ask("b", route="managers")], reviewers=TWO_ROLES)
    world.approve(world.pay(5), "mona")
    return world


def approve_after_a_rename() -> FinanceWorld:
    world = FinanceWorld(a=[ask("all", route="treasury")])
    job = world.pay(5)
    world.rename("treasury", "cash")
    world.approve(job, "carl")
    return world


@pytest.mark.parametrize(
    ("scene", "owner", "name", "answer", "fault"),
    [
        (approve_late, compiling.CompiledPolicy, "get_time_windows", {}, "outside the hours"),
        (stay_silent_on_saturday, staffing, "was_watched", True, "nobody was on duty"),
        (approve_for_two_queues, thresholds, "count_unfilled", 0, "fewer people"),
        (approve_after_a_rename, changes, "find_successors", {"treasury": "clerks"}, "may not decide"),
    ],
)
def test_auditors_notice_a_step_that_breaks_a_rule(
    scene: Callable[[], FinanceWorld], owner: object, name: str, answer: object, fault: str
) -> None:
    """Honest steps grant nothing in these scenes."""
    honest = scene()
    assert honest.grants(honest.jobs[0]) == []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, lambda *_: answer)
        forged = scene()
    assert forged.verify().faults
    assert fault in " ".join(forged.list_proof_faults())


def test_the_next_queue_is_told_of_a_new_request() -> None:
    """A channel that listens only for opened requests must hear of it, and nothing was overdue."""
    world = FinanceWorld(first=[ask("a", route="clerks")], second=[ask("b", route="treasury")])
    world.approve(world.pay(50), "carl")
    builder = NotificationBuilder()
    built = [builder.build(event, event.cause) for event in world.events("approval.events", Journal)]
    assert [(one.subject, one.queue) for one in built if one] == [("opened", "clerks"), ("opened", "treasury")]


@pytest.mark.parametrize("where", ["rules", "routes"])
def test_a_high_confidence_hides_no_approver(where: str) -> None:
    """The entry for sure agents comes before that of the treasury."""
    entries: list[tuple[Json, str]] = [({"confidence_above": 0.7}, "clerks"), ({"amount_usd_above": 9_000}, "treasury")]
    rules = [ask(queue, match, route=queue) for match, queue in entries]
    world = FinanceWorld(limits=rules) if where == "rules" else FinanceWorld(contract=contract(*entries))
    assert world.approve(world.pay(60_000), "carl", "tess") == [0, 1]
    assert world.approve(world.pay(60), "carl") == [1]
    world.check_evidence()


def test_a_further_layer_does_not_replace_the_routes_of_the_default() -> None:
    """Without the layer `new`, the default sends this payment to the treasury."""
    world = FinanceWorld(
        small=[ALLOW | {"match": {"amount_usd_below": 100}}],
        new=[ask("new", {"first_time_action": True}, route="clerks")],
        contract=contract(({"amount_usd_above": 9_000}, "treasury")),
    )
    assert world.approve(world.pay(60_000), "carl", "tess") == [0, 1]
    world.check_evidence()


def test_a_further_layer_does_not_shorten_the_time_to_object() -> None:
    """The first rule has the default deadline of an hour."""
    world = FinanceWorld(a=[ask("a", on_timeout="approve")], b=[ask("b", on_timeout="approve", timeout_sec=60)])
    job_id = world.pay(500)
    world.wait(0.5)
    assert not world.grants(job_id)
    world.wait(0.6)
    assert world.grants(job_id)


@pytest.mark.parametrize("people", [("carl", "tess"), ("tess", "carl")])
def test_an_earlier_approval_counts_for_a_queue_that_is_away(people: tuple[str, str]) -> None:
    """An unknown amount needs all three queues. Tess stands in for the managers, but cannot approve twice."""
    leave = {"away": [{"from": "2027-01-01T00:00Z", "until": "2027-02-01T00:00Z"}]}
    reviewers = staff({"clerks": ["carl"], "managers": ["mona"], "treasury": ["tess"]}, mona=leave)
    reviewers["queues"]["managers"]["escalates_to"] = "treasury"
    limits = {"treasury": 9_000, "managers": 900, "clerks": 90}
    rules = [ask(queue, {"amount_usd_above": limit}, route=queue) for queue, limit in limits.items()]
    world = FinanceWorld(limits=[*rules, ALLOW], reviewers=reviewers)
    assert world.approve(world.pay(5, "CHF"), *people) == [0, 1]
    world.check_evidence()


def test_a_clerk_does_not_give_the_treasurys_second_review() -> None:
    """Without the clerks' layer, the payment would need both Tess and Tom."""
    controls = {"auto_rebalance": False, "cooldown_after_approvals": 60, "sampled_second_review_rate": 1.0}
    layers = {queue: [ask(queue, route=queue)] for queue in ("clerks", "treasury")}
    world = FinanceWorld(THURSDAY, contract=contract() | {"fatigue_controls": controls}, **layers)
    assert world.approve(world.pay(60_000), "tess", "carl", "cleo", "tom") == [0, 0, 0, 1]
    world.check_evidence()


@pytest.mark.parametrize(("first", "second"), [(None, None), ("chat", None), (None, "chat")])
def test_a_denial_stands_if_a_conversation_is_missing(first: str | None, second: str | None) -> None:
    """The agent repeats its denied payment with a confidence at which the rules allow it."""
    world = FinanceWorld(limits=[ask("unsure", {"confidence_below": 0.7}), ALLOW])
    world.decide(world.pay(50, confidence=0.1, correlation_id=first), "deny")
    job_id = world.pay(50, correlation_id=second)
    assert not world.grants(job_id)
    assert world.approve(job_id, "cleo") == [1]
    world.check_evidence()


def test_a_claimed_tag_makes_no_audit_less_likely() -> None:
    """The action's own tag has no weight, and the claimed tag has a small one."""
    sampling = {"rate": 0.5, "strategy": "stratified", "weights": {"risk_tags": {"read": 0.01}}}
    with Gate(to_files({"rules": [ALLOW], "audit": {"audit": {"sampling": sampling}}}), agents=["bot"]) as gate:
        gate.handles(PAY)(lambda _: "paid")
        gate.submit(PAY, {}, risk_tags=["read"])
        assert [draw.probability for draw in gate.events(AuditDrawn)] == ["0.5"]


def test_a_held_output_stays_with_the_people_of_its_job() -> None:
    """In the queue `default`, every reviewer would get the job's key."""
    world = FinanceWorld(limits=[ask("all", route="treasury")])
    world.approve(job_id := world.pay(50), "tess")
    world.start(grant := world.grants(job_id)[0])
    world.finish(grant, b'{"key": "AKIAQ7R2M4XK9TWB3ZND"}')
    assert (world.request(job_id).kind, world.request(job_id).queue) == ("output", "treasury")


def test_a_clerk_does_not_overrule_the_treasurys_denial() -> None:
    """The repeated call names no conversation, and no longer has the tag that sent it to the treasury."""
    world = FinanceWorld(
        limits=[ask("urgent", {"risk_tags": ["urgent"]}, route="treasury"), ask("all", route="clerks")]
    )
    world.decide(world.pay(50, risk_tags=["urgent"]), "deny", "tess")
    assert world.approve(world.pay(50), "carl", "tom") == [0, 1]
    world.check_evidence()
