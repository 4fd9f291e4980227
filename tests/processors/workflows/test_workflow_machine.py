"""Properties of every run, for any workflow and any order of events."""

from __future__ import annotations

from random import Random
from typing import Any, Final

import pytest
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st

from tests.support.generators.random_workflows import Journal, RandomWorkflowWorld, definition_of, document

MOVES_MAX: Final = 400
"""Every run ends within this many successful moves."""


def check_any_order(rng: Random) -> None:
    """Answer a run in any order, then all that it still waits for; `RandomWorkflowWorld` checks each step of it."""
    definition = definition_of(document(rng))
    assume(definition is not None)
    assert definition is not None
    world = RandomWorkflowWorld(definition, rng.choice([{}, *({"x": x} for x in range(4))]))
    for _ in range(rng.randint(0, 40)):
        moves = world.moves()
        if rng.random() < 0.1 or not moves:
            steer(world, rng)
        else:
            rng.choice(moves)()
    if world.run.paused:
        world.apply("resume")
    finish(world)
    again = Journal(definition, world.journal.payload)
    for stimulus in world.journal.applied:
        again.apply(stimulus)
    assert (again.run, again.effects) == (world.run, world.journal.effects)


def steer(world: RandomWorkflowWorld, rng: Random) -> None:
    """Send an operator's command, or a stale event that the run no longer waits for."""
    name = rng.choice(list(world.definition.steps))
    stale = [
        ("completed", name, 99),
        ("granted", name, 99),
        ("resolved", name, 99, "done"),
        ("fired", name, 99, "wait"),
    ]
    words: list[tuple[Any, ...]] = [
        ("pause",),
        ("pause",),
        ("resume",),
        ("cancel", "so"),
        ("retry", name),
        ("retry", name),
        rng.choice(stale),
    ]
    world.apply(*rng.choice(words))


def check_retries_complete(rng: Random) -> None:
    """Disturb a run, retry it from any allowed step, then let it succeed. It must do what an undisturbed run does."""
    definition = definition_of(steady(document(rng)))
    assume(definition is not None)
    assert definition is not None
    payload = {"x": rng.choice([0, 1, 3])}
    plain, world = RandomWorkflowWorld(definition, payload), RandomWorkflowWorld(definition, payload)
    finish(plain)
    assume(plain.run.outcome == "completed")
    for _ in range(rng.randint(1, 40)):
        if world.run.outcome is None:
            rng.choice([world.moves()[0], *world.moves()])()
    finish(world)
    while world.run.outcome != "completed":
        for step, attempt in list(world.intents):
            world.apply("failed", step, attempt, "withdrawn", "")
        for name in rng.sample(list(definition.steps), len(definition.steps)):
            if world.run.outcome is not None:
                world.apply("retry", name)
        assert world.run.outcome is None, "nothing can be retried"
        finish(world)
    assert done(world) == done(plain)


def steady(found: dict[str, Any]) -> dict[str, Any]:
    """Return the workflow without races, compensation or `on_timeout: continue`, so that every step must complete."""
    steps = {name: step for name, step in found["steps"].items() if step["type"] != "compensate"}
    fixed = {"wait_for": "all", "workflow": "plain", "on_timeout": "fail"}
    for step in steps.values():
        step.update({key: value for key, value in fixed.items() if key in step})
    return {"name": found["name"], "trigger": found["trigger"], "steps": steps}


def finish(world: RandomWorkflowWorld) -> None:
    """Answer every step successfully until the run ends."""
    for _ in range(MOVES_MAX):
        if world.run.outcome is None:
            world.moves()[0]()
    assert world.run.outcome is not None, f"never ends: {world.run}"


def done(world: RandomWorkflowWorld) -> set[str]:
    """The actions that were done and count."""
    steps = world.definition.steps
    return {name for name, state in world.run.steps.items() if steps[name].topic and state.outcome == "done"}


def machine_settings(examples: int) -> Any:
    """How many runs are tried; seeded, so that a failure comes again."""
    return settings(max_examples=examples, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))


RUNS: Final = given(st.randoms(use_true_random=False))


def test_what_must_hold_of_a_run_holds_in_every_order() -> None:
    """A step runs at most once per attempt, after its dependencies. A run ends or waits, and replays identically."""
    machine_settings(100)(RUNS(check_any_order))()


def test_a_retried_run_does_what_an_untroubled_one_does() -> None:
    """Nothing is left out, wherever it failed and whichever step an operator names."""
    machine_settings(70)(RUNS(check_retries_complete))()


@pytest.mark.campaign
def test_the_same_for_long() -> None:
    """Twenty thousand runs, and two thousand that are retried."""
    machine_settings(20_000)(RUNS(check_any_order))()
    machine_settings(2_000)(RUNS(check_retries_complete))()
