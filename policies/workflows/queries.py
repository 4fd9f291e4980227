"""Read-only queries about the steps of a run: whether one may start, was refused, is waiting or can be undone.

The module `steps` decides how steps follow each other. Pure.
"""

from __future__ import annotations

from functools import cached_property
from typing import Final, Literal

from sluicegate.policies.documents.definition import Definition, Step
from sluicegate.policies.workflows.graph import iter_successors
from sluicegate.policies.workflows.run import ACTIVE_PHASES, Run, StepOutcome, StepState

ASKING_TYPES: Final = ("approval", "condition")
"""The types of steps that may ask people."""
FAILURES_WORST_FIRST: Final[tuple[StepOutcome, ...]] = ("denied", "expired", "failed")
"""The outcomes of steps that did not succeed, with the worst first."""


class RunQueries:
    """Read-only queries about the current state of one run's steps."""

    def __init__(self, definition: Definition, run: Run) -> None:
        self.definition = definition
        self.run = run
        self._blocked_cache: dict[tuple[str, bool], bool] = {}

    def _is_finished(self, parent: str | None) -> bool:
        """Whether all steps of a subworkflow, or of the run, have finished."""
        inner = [step for step in self.definition.steps.values() if step.parent == parent and step.type != "compensate"]
        return all(self.run.steps[step.name].phase == "over" for step in inner)

    def _get_readiness(self, step: Step, state: StepState) -> Literal["begin", "skip", "wait"]:
        states = self.run.steps
        if step.parent is not None and states[step.parent].phase != "running":
            return "skip" if states[step.parent].phase == "over" else "wait"
        dependencies = [states[name] for name in step.depends_on]
        if any(dependency.phase != "over" for dependency in dependencies):
            return "wait"
        if any(map(self._is_blocked, step.depends_on)):
            return "skip"  # a parallel step succeeded without it, so what it would have allowed or returned is missing
        if dependencies and all(dependency.outcome in ("skipped", "withdrawn") for dependency in dependencies):
            return "skip"
        if step.is_successor and state.predecessor is None:
            return "skip" if all(states[name].phase == "over" for name in self._get_leading_steps(step)) else "wait"
        return "skip" if step.type == "approval" and self._is_unneeded(step) else "begin"

    def _is_unneeded(self, approval: Step) -> bool:
        """Whether an approval is no longer needed, because every step that waited for it was withdrawn or skipped."""
        steps = self.definition.steps.values()
        dependents = [step.name for step in steps if approval.name in step.depends_on or step.name == approval.next]
        all_dropped = all(self.run.steps[name].outcome in ("skipped", "withdrawn") for name in dependents)
        return (
            bool(dependents)
            and all_dropped
            and not self._find_waiting_conditions(approval.name)
            and self._find_parallel(approval) is None
        )

    def _find_waiting_conditions(self, approval: str) -> list[str]:
        """Return the conditions that wait for this approval to return control."""
        return [
            name for name, state in self.run.steps.items() if state.phase == "held" and state.review_step == approval
        ]

    def _has_begun(self, container: Step) -> bool:
        """Whether an action inside a step was submitted early, to ask for the approval that the step waits for."""
        inner = (step for step in self.definition.steps.values() if is_container_of(container, step))
        return any(self.run.steps[step.name].phase == "asked" or self._has_begun(step) for step in inner)

    def _is_blocked(self, name: str) -> bool:
        """Whether a step was refused or failed, or did not start because of a step before it."""
        start = (name, self._has_approval(name))
        visited, stack, is_final = {start}, [start], True
        while stack:
            node = stack.pop()
            step, state, cached = self.definition.steps[node[0]], self.run.steps[node[0]], self._blocked_cache.get(node)
            if cached or (cached is None and self._is_refused(step, asks=node[1])):
                self._blocked_cache[start] = True
                return True
            is_final = is_final and state.phase == "over"
            if cached is None and state.outcome in ("skipped", "withdrawn"):
                leaders = self._get_leading_steps(step) if state.predecessor is None else []
                before = {
                    (previous, node[1] or self._has_approval(previous)) for previous in (*step.depends_on, *leaders)
                } - visited
                visited |= before
                stack += before
        if is_final:  # cache it: no earlier step was or will be refused, so a long chain is walked once
            self._blocked_cache |= dict.fromkeys(visited, False)
        return False

    def _has_approval(self, name: str) -> bool:
        """Whether a step or one of its branches asks people."""
        step = self.definition.steps[name]
        return step.type == "approval" or any(
            self.definition.steps[branch.next].type == "approval" for branch in step.branches
        )

    def _is_refused(self, step: Step, *, asks: bool = False) -> bool:
        """Whether a step was refused or failed, or people did not agree to continue it or a part of it.

        With ``asks``, people may have been asked between it and the step in question.
        """
        state = self.run.steps[step.name]
        if state.outcome != "withdrawn":
            return state.outcome in FAILURES_WORST_FIRST
        if step.type == "condition":  # a condition that did not start would have asked people only through a branch
            return asks or state.attempt > 0 or self._has_approval(step.name)
        inner = (child for child in self.definition.steps.values() if is_container_of(step, child))
        return step.type == "approval" or any(map(self._is_refused, inner))

    def _has_failed(self, name: str) -> bool:
        """Whether a step did not succeed, except because its approval was skipped, which is not a refusal."""
        outcome, step = self.run.steps[name].outcome, self.definition.steps[name]
        return outcome in FAILURES_WORST_FIRST or (
            outcome == "withdrawn" and step.type not in ("condition", "parallel")
        )

    def _get_leading_steps(self, step: Step) -> list[str]:
        """Return the steps that may lead to this one."""
        return self._leading_steps.get(step.name, [])

    @cached_property
    def _leading_steps(self) -> dict[str, list[str]]:
        leading: dict[str, list[str]] = {}
        for step in self.definition.steps.values():
            for name in dict.fromkeys(iter_successors(step)):
                leading.setdefault(name, []).append(step.name)
        return leading

    def _is_waiting(self, *, to_undo: bool = True) -> bool:
        """Whether the run waits for anything.

        Steps that the run no longer waits for count only if everything must be undone.
        """
        states = self.run.steps.values()
        return any(
            state.phase in ACTIVE_PHASES or (state.may_finish_late and (to_undo or state.outcome != "done"))
            for state in states
        )

    def _find_compensation(self, name: str) -> Step | None:
        return next((step for step in self.definition.steps.values() if step.undoes == name), None)

    def _find_parallel(self, step: Step) -> Step | None:
        """Return the running parallel step that contains this one, or None."""
        steps = self.definition.steps.values()
        return next(
            (
                parallel
                for parallel in steps
                if step.name in parallel.steps and self.run.steps[parallel.name].phase == "running"
            ),
            None,
        )


def is_container_of(container: Step, step: Step) -> bool:
    """Whether a parallel step or a subworkflow contains a step."""
    return (step.name in container.steps or step.parent == container.name) and step.type != "compensate"
