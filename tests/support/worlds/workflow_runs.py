"""Small started workflows, for tests that apply one stimulus after another."""

from __future__ import annotations

from typing import Any

import yaml

from sluicegate.policies.workflows.run import SubmitAction
from sluicegate.policies.workflows.simulation import read_script, simulate
from tests.support.generators.random_workflows import Journal, definition_of


def journal(steps: str, **overrides: Any) -> Journal:
    """A run of a workflow with these steps that has begun."""
    definition = definition_of({"name": "outer", "trigger": "begun", **overrides, "steps": yaml.safe_load(steps)})
    assert definition is not None
    journal = Journal(definition, {"x": 1})
    journal.apply(("begin", ()))
    return journal


def summarize_simulation(steps: str, script: str) -> tuple[str, list[str]]:
    """The outcome of a simulation, and each event."""
    simulation_result = simulate(journal(steps).definition, read_script("answers.yaml", script))
    return simulation_result.outcome, [f"{step.at_sec:g} {step.step} {step.event}" for step in simulation_result.steps]


def list_submitted_actions(run: Journal, *stimuli: tuple[str, tuple[Any, ...]]) -> list[str]:
    """The actions that are submitted upon these, in their order."""
    effects = [effect for stimulus in stimuli for effect in run.apply(stimulus)[1]]
    return [effect.step for effect in effects if isinstance(effect, SubmitAction)]
