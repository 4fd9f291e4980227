"""Properties of work that is handed on, and of a workflow's approvals, over generated policies.

The expectations come from what the simulation itself has done to the planner, and from each payment's true amount.
"""

from __future__ import annotations

import random
from typing import Final

from sluicegate.schemas import events as ev
from tests.support.worlds.chain_world import APPROVAL, NOTE, PAYMENT, WAIT, WAYS, ChainWorld, flow, levels
from tests.support.worlds.finance_world import TEAMS, ask, contract, staff

PEOPLE: Final = sorted({name for members in TEAMS.values() for name in members})
PAYMENTS: Final = 5


def _require(holds: object, rule: str) -> None:
    if not holds:
        raise AssertionError(f"breaks the rule that {rule}")


def simulate_handing_on(seed: int) -> ChainWorld:
    """Hand payments on in random ways. Raises AssertionError with the rule that was broken."""
    dice = random.Random(seed)
    queue, fact = (
        dice.choice(["clerks", "managers", "treasury"]),
        dice.choice(["amount_usd", "amount_usd_30d_over_tenant"]),
    )
    is_forbidden_at_0 = dice.random() < 0.5
    world = ChainWorld(
        levels=levels("deny") if is_forbidden_at_0 else levels(route=queue),
        limits=[ask("large", {f"{fact}_above": 500}, route=queue)],
        reviewers=staff(escalates=True),
    )
    denied: set[tuple[int, str]] = set()
    for _ in range(PAYMENTS):
        amount, chat, user = dice.choice([40, 900]), dice.choice(["a", "b"]), dice.choice([None, "carl", "tess"])
        if dice.random() < 0.2:
            world.set_level("planner", 1)
            own = world.pay(amount, agent="planner", correlation_id=chat, ask=ev.Ask(reason=""))
            for person in PEOPLE:
                world.decide(own, "deny", person)
            denied.add((amount, chat))
        world.set_level("planner", level := dice.choice([0, 1, 1]))
        way = dice.choice(WAYS)
        if is_paused := way != "run" and dice.random() < 0.2:
            world.command("pause", "agent:planner")
        job_id = world.hand_on(way, amount, correlation_id=chat, on_behalf_of=user)
        if is_paused:
            _require(not world.grants(job_id), "an earlier agent's pause binds")
            world.command("resume", "agent:planner")
            world.advance_ms(3_000)
        _require(level or not world.grants(job_id), "an earlier agent's level binds")
        if job_id in world.list_open():
            if is_demoted := dice.random() < 0.3:
                world.set_level("planner", 0)
            approvers = {*world.try_approvers(job_id, *dice.sample(PEOPLE, len(PEOPLE)))}
            _require(not (is_demoted and is_forbidden_at_0 and world.grants(job_id)), "a demotion reaches waiting jobs")
            _require(approvers.isdisjoint({"mona", user}), "no earlier owner or user approves")
            _require(way.startswith("run") or approvers <= {*TEAMS[queue]}, "a parent makes nobody else eligible")
        _require((amount, chat) not in denied or not world.grants(job_id), "an earlier agent's denial stands")
    changed = {event.agent_id for event in world.events("agent.autonomy", ev.LevelChanged) if event.change == "demoted"}
    _require(not changed, "handing on demotes nobody")
    return world


def simulate_approvals(seed: int) -> ChainWorld:
    """Run a random workflow that pays after one or two approvals."""
    dice = random.Random(seed)
    approvals = [APPROVAL, dice.choice([APPROVAL, APPROVAL | {"depends_on": []}])][: dice.choice([1, 2, 2])]
    first, *rest = [*dice.choices([WAIT, NOTE], k=dice.randrange(3)), PAYMENT]
    steps = [*approvals, first | {"depends_on": [f"s{index}" for index in range(len(approvals))]}, *rest]
    upwards = contract(({"amount_usd_above": 10_000}, "treasury"))
    downwards = contract(({"amount_usd_below": 10_000}, "clerks"), default="treasury")
    world = ChainWorld(flow=flow(*steps), contract=dice.choice([upwards, downwards]))
    run_id, finished = world.begin(amount := dice.choice([40, 60_000])), set[str]()
    people, seen = dice.sample(PEOPLE, len(PEOPLE)), list[str]()
    for _ in steps:
        for job_id in world.list_open():
            # Only one person of each queue tries, so that the other one is left for the next step.
            fresh = [
                next((name for name in people if name in team and name not in seen), team[0]) for team in TEAMS.values()
            ]
            approvers = world.try_approvers(job_id, *seen, *fresh)
            needed = TEAMS["treasury" if amount > 10_000 else "clerks"]
            _require({*approvers} & {*needed}, "an approval goes to the people of its actions")
            _require({*approvers}.isdisjoint(seen), "separate steps need different people")
            seen += approvers
        for job_id in sorted({one.job_id for one in world.events("job.decisions", ev.Granted)} - finished):
            finished.add(job_id)
            world.start(grant := world.grants(job_id)[0])
            world.finish(grant)
        world.advance_ms(61_000)
    _require(world.grants(f"{run_id}/s{len(steps) - 1}/1"), "the right people can approve a run")
    return world
