"""However a run reaches its payment, the people whom that payment needs have approved it."""

from __future__ import annotations

import random
from typing import Any, Final

import pytest

from sluicegate.schemas import events as ev
from tests.support.worlds.chain_world import APPROVAL, NOTE, PAYMENT, WAIT, ChainWorld, flow
from tests.support.worlds.finance_world import PAY, Json, contract

ROUTES: Final = contract(({"amount_usd_above": 10_000}, "treasury"))
CLERK: Final = APPROVAL | {"route": "clerks", "depends_on": []}
TREASURY: Final = APPROVAL | {"route": "treasury", "depends_on": []}
KNOWN: Final = PAYMENT | {"input": {"amount": "trigger.amount", "currency": "trigger.currency"}}
AFTER_FIRST: Final = KNOWN | {"depends_on": ["s0"]}
SOON: Final = {"timeout_sec": 60, "on_timeout": "continue"}
AROUND: Final[Json] = {"type": "parallel", "steps": ["s1"]}
EITHER: Final[Json] = {"type": "parallel", "steps": ["s1", "s2"], "wait_for": "any"}
BY_AMOUNT: Final[Json] = {
    "type": "condition",
    "branches": {"small": {"when": "trigger.amount < 1000", "next": "s1"}, "large": {"next": "s2"}},
}
SHAPES: Final[dict[str, list[Json]]] = {
    "a parallel step times out": [AROUND | SOON, TREASURY, AFTER_FIRST],
    "a clerk continues without it": [AROUND | SOON | {"on_timeout": "escalate"}, TREASURY, AFTER_FIRST],
    "a wait ends first": [EITHER, TREASURY, WAIT | {"depends_on": []}, AFTER_FIRST],
    "an unclear condition times out": [BY_AMOUNT | SOON, CLERK, TREASURY, AFTER_FIRST],
    "a clerk chooses the branch": [BY_AMOUNT, CLERK, TREASURY, AFTER_FIRST],
    "each branch pays": [
        BY_AMOUNT,
        CLERK | {"next": "s3"},
        TREASURY | {"next": "s4"},
        *[KNOWN | {"depends_on": []}] * 2,
    ],
    "an action comes first": [
        *(BY_AMOUNT, CLERK, NOTE | {"depends_on": []}),
        *(APPROVAL | {"route": "treasury"}, KNOWN | {"depends_on": ["s1", "s3"]}),
    ],
}


def play(world: ChainWorld, *people: str) -> bool:
    """Let these people approve all that they can, run the notes, and return whether a payment was granted."""
    for _ in range(3):
        world.wait(0.02)
        for person in people:
            for job_id in world.list_open():
                world.decide(job_id, "approve", person, choice="small" if world.request(job_id).choices else None)
        ended = {event.job_id for event in world.events("job.decisions", ev.Closed)}
        for grant in world.events("job.grants.default", ev.Grant):
            if grant.topic == NOTE["topic"] and grant.job_id not in ended:
                world.start(grant)
                world.finish(grant)
    return any(grant.topic == PAY for grant in world.events("job.grants.default", ev.Grant))


@pytest.mark.parametrize("shape", SHAPES)
def test_no_way_around_an_approval_leaves_out_its_people(shape: str) -> None:
    """The amount is a string, so the conditions on it are unclear."""
    amount: Any = "60000"
    world = ChainWorld(flow=flow(*SHAPES[shape]), contract=contract())
    world.begin(amount)
    assert (play(world, "carl", "cleo"), play(world, "tess")) == (False, True)
    world.check_evidence()


@pytest.mark.parametrize("first", [BY_AMOUNT, EITHER])
def test_a_clear_alternative_owes_nothing(first: Json) -> None:
    """The treasury is not asked about a small payment."""
    world = ChainWorld(flow=flow(first, CLERK, TREASURY, AFTER_FIRST), contract=ROUTES)
    world.begin(50)
    assert play(world, "carl")


@pytest.mark.parametrize("between", [[], [WAIT]])
def test_a_route_does_not_replace_the_people_of_the_contract(between: list[Json]) -> None:
    """The step asks the clerks, and the contract sends this amount to the treasury."""
    world = ChainWorld(flow=flow(CLERK, *between, PAYMENT), contract=ROUTES)
    world.begin(60_000)
    assert (play(world, "carl", "cleo"), play(world, "tess")) == (False, True)
    world.check_evidence()


def test_an_alternative_does_not_overrule_a_denial() -> None:
    """Either approval would have been enough."""
    world = ChainWorld(flow=flow(EITHER, TREASURY, CLERK, PAYMENT | {"depends_on": ["s0"]}), contract=contract())
    world.begin(60_000)
    world.decide(next(one for one in world.list_open() if world.request(one).queue == "treasury"), "deny", "tess")
    assert not play(world, "carl", "cleo")


def test_a_compensation_goes_to_its_own_people() -> None:
    """A clerk has approved only the note that it undoes."""
    document = flow(APPROVAL, NOTE, NOTE | {"topic": "job.slow", "timeout_sec": 5})
    document["steps"]["undo"] = KNOWN | {"type": "compensate", "undoes": "s1"}
    world = ChainWorld(flow=document, contract=ROUTES)
    world.begin(60_000)
    assert (play(world, "carl", "cleo"), play(world, "tess")) == (False, True)
    world.check_evidence()


def test_the_routes_count_until_the_job_is_granted() -> None:
    """The treasury's limit is lowered while a pause holds the submitted payment."""
    world = ChainWorld(flow=flow(APPROVAL, WAIT, PAYMENT), contract=ROUTES)
    world.begin(9_000)
    world.command("pause", f"topic:{PAY}")
    play(world, "carl")
    world.change(contract=contract(({"amount_usd_above": 5_000}, "treasury")))
    world.command("resume", f"topic:{PAY}")
    assert (play(world, "cleo"), play(world, "tess")) == (False, True)
    world.check_evidence()


def test_a_verdict_about_an_earlier_job_reaches_the_payment() -> None:
    """The note carries the approval. A limit on it would not bind the payment, and its denial must."""
    world = ChainWorld(flow=flow(APPROVAL, NOTE, KNOWN), contract=ROUTES)
    world.begin(60_000, correlation_id="chat")
    world.decide(job_id := world.list_open()[0], "approve", "tess", constraints='{"max_amount_usd":100}')
    assert world.last("approval.events", ev.Refused).code == "bad_constraints"
    world.decide(job_id, "deny", "tess")
    assert not world.grants(world.pay(60_000, agent="planner", correlation_id="chat"))
    world.check_evidence()


def add_guard(chance: random.Random, documents: Json, steps: Json, depth: int) -> str:
    """Add nested steps that cannot properly end without the treasury for 60,000 USD. Return the outermost one."""

    def add(step: Json) -> str:
        steps[name := f"s{len(steps)}"] = step
        return name

    limit = chance.choice([{}, SOON, SOON | {"timeout_sec": 100}, SOON | {"on_timeout": "escalate"}])
    kind = chance.choice(["all", "any", "race", "inner", "condition"]) if depth else "approval"
    if kind == "approval":
        return add(TREASURY | limit)
    if kind == "inner":
        name = f"inner{len(documents)}"
        documents[name] = flow(name=name)
        add_guard(chance, documents, documents[name]["steps"], depth - 1)
        return add({"type": "subworkflow", "workflow": name, "input": KNOWN["input"], **limit})
    if kind == "condition":
        small = {"when": "trigger.amount < 1000", "next": add(chance.choice([CLERK, NOTE]))}
        large = {"next": add_guard(chance, documents, steps, 0)}
        return add({"type": "condition", "branches": {"small": small, "large": large}, **limit})
    inner = [add_guard(chance, documents, steps, depth - 1)]
    if kind == "any":
        inner.append(add_guard(chance, documents, steps, chance.randrange(depth)))
    else:
        inner.append(add(WAIT if kind == "race" else chance.choice([CLERK, NOTE, WAIT])))
    return add({"type": "parallel", "steps": inner, "wait_for": "all" if kind == "all" else "any", **limit})


@pytest.mark.parametrize("seeds", [range(20), pytest.param(range(20, 600), marks=pytest.mark.campaign)], ids=str)
def test_no_generated_workflow_pays_without_the_treasury(seeds: range) -> None:
    """The clerks approve everything that they can, and the treasury stays silent."""
    paid = []
    for seed in seeds:
        chance, documents = random.Random(seed), {"flow": flow()}
        steps = documents["flow"]["steps"]
        last = add_guard(chance, documents, steps, chance.randint(1, 3))
        if (between := chance.choice([None, WAIT, NOTE, CLERK])) is not None:
            steps["between"], last = between | {"depends_on": [last]}, "between"
        steps["pay"] = KNOWN | {"depends_on": [last]}
        amount: Any = chance.choice([60_000, "60000"])
        world = ChainWorld(contract=contract(), **documents)
        world.begin(amount)
        if play(world, "carl", "cleo") or play(world, "carl", "cleo"):
            paid.append(seed)
        assert world.log.records("dead.letters") == [], seed
    assert paid == []
