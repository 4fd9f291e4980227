"""What holds of every run, whatever its workflow is and in whichever order things happen."""

from __future__ import annotations

from random import Random
from typing import Any, Final

import pytest
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st
from random_workflows import Journal, World, definition_of, document

MOVES_MAX: Final = 400
"""After so many moves that lead on every run is over."""


def holds(rng: Random) -> None:
    """Answer a run in any order, then all that it still waits for; `World` checks each step of it."""
    definition = definition_of(document(rng))
    assume(definition is not None)
    assert definition is not None
    world = World(definition, rng.choice([{}, *({"x": x} for x in range(4))]))
    for _ in range(rng.randint(0, 40)):
        moves = world.moves()
        if rng.random() < 0.1 or not moves:
            steer(world, rng)
        else:
            rng.choice(moves)()
    if world.run.paused:
        world.meet("resume")
    finish(world)
    again = Journal(definition, world.journal.payload)
    for stimulus in world.journal.met:
        again.meet(stimulus)
    assert (again.run, again.effects) == (world.run, world.journal.effects)


def steer(world: World, rng: Random) -> None:
    """An operator does something, or something comes that nobody waits for any more."""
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
    world.meet(*rng.choice(words))


def does_all(rng: Random) -> None:
    """Trouble a run, retry it from any step that may be, and answer well from then on: it does what it was to do."""
    definition = definition_of(steady(document(rng)))
    assume(definition is not None)
    assert definition is not None
    payload = {"x": rng.choice([0, 1, 3])}
    plain, world = World(definition, payload), World(definition, payload)
    finish(plain)
    assume(plain.run.outcome == "completed")
    for _ in range(rng.randint(1, 40)):
        if world.run.outcome is None:
            rng.choice([world.moves()[0], *world.moves()])()
    finish(world)
    while world.run.outcome != "completed":
        for step, attempt in list(world.intents):
            world.meet("failed", step, attempt, "withdrawn", "")
        for name in rng.sample(list(definition.steps), len(definition.steps)):
            if world.run.outcome is not None:
                world.meet("retry", name)
        assert world.run.outcome is None, "nothing can be retried"
        finish(world)
    assert done(world) == done(plain)


def steady(found: dict[str, Any]) -> dict[str, Any]:
    """A workflow of which every part matters: nothing races, is undone, or goes on without what took too long."""
    steps = {name: step for name, step in found["steps"].items() if step["type"] != "compensate"}
    fixed = {"wait_for": "all", "workflow": "plain", "on_timeout": "fail"}
    for step in steps.values():
        step.update({key: value for key, value in fixed.items() if key in step})
    return {"name": found["name"], "trigger": found["trigger"], "steps": steps}


def finish(world: World) -> None:
    """Answer well until the run is over."""
    for _ in range(MOVES_MAX):
        if world.run.outcome is None:
            world.moves()[0]()
    assert world.run.outcome is not None, f"never ends: {world.run}"


def done(world: World) -> set[str]:
    """The actions that were done and count."""
    steps = world.definition.steps
    return {name for name, state in world.run.steps.items() if steps[name].topic and state.outcome == "done"}


def machine_settings(examples: int) -> Any:
    """How many runs are tried; seeded, so that a failure comes again."""
    return settings(max_examples=examples, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))


RUNS: Final = given(st.randoms(use_true_random=False))


def test_what_must_hold_of_a_run_holds_in_every_order() -> None:
    """Each step once per attempt at most, after what it depends on; a run ends or waits; same events, same run."""
    machine_settings(100)(RUNS(holds))()


def test_a_retried_run_does_what_an_untroubled_one_does() -> None:
    """Nothing is left out, wherever it failed and whichever step an operator names."""
    machine_settings(70)(RUNS(does_all))()


@pytest.mark.campaign
def test_the_same_for_long() -> None:
    """Twenty thousand runs, and two thousand that are retried."""
    machine_settings(20_000)(RUNS(holds))()
    machine_settings(2_000)(RUNS(does_all))()
