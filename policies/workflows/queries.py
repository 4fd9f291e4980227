"""Answer questions about the steps of a run without changing the run, above all whether a step may start. Pure.

`RunQueries` is the base class of `StepScheduler` in `steps.py`, which acts on the answers.

The hardest question is whether a step is *blocked*. Suppose that a parallel step with `wait_for: any` contains the
action `scan` and the approval `sign-off`, and that `deploy` depends on `sign-off`. If `scan` finishes first, the
parallel step succeeds and `sign-off` is withdrawn. All dependencies of `deploy` are now over, but nobody has approved
it. `sign-off` counts as blocked, so `deploy` is skipped, even if it has other dependencies that succeeded.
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
        """Return whether a waiting step can begin now, must be skipped, or has to wait longer."""
        states = self.run.steps
        if step.parent is not None and states[step.parent].phase != "running":
            return "skip" if states[step.parent].phase == "over" else "wait"
        dependencies = [states[name] for name in step.depends_on]
        if any(dependency.phase != "over" for dependency in dependencies):
            return "wait"
        if any(map(self._is_blocked, step.depends_on)):
            # A parallel step has succeeded without this dependency, so its approval or its result is missing.
            return "skip"
        if dependencies and all(dependency.outcome in ("skipped", "withdrawn") for dependency in dependencies):
            return "skip"
        if step.is_successor and state.predecessor is None:
            # Nothing has led to this step yet. Once all steps that could do so are over, nothing ever will.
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
        """Whether an action inside a container was submitted early, in order to carry an approval's request."""
        inner = (step for step in self.definition.steps.values() if is_container_of(container, step))
        return any(self.run.steps[step.name].phase == "asked" or self._has_begun(step) for step in inner)

    def _is_blocked(self, name: str) -> bool:
        """Whether a step was refused or failed, or did not start because an earlier step was refused or failed.

        The search walks backwards through skipped and withdrawn steps. Each node is a step's name, together with
        whether the walk has passed a step that asks people.
        """
        start = (name, self._has_approval(name))
        visited = {start}
        stack = [start]
        is_final = True
        while stack:
            node = stack.pop()
            step_name, asks = node
            step, state = self.definition.steps[step_name], self.run.steps[step_name]
            cached = self._blocked_cache.get(node)
            if cached or (cached is None and self._is_refused(step, asks=asks)):
                self._blocked_cache[start] = True
                return True
            is_final = is_final and state.phase == "over"
            if cached is None and state.outcome in ("skipped", "withdrawn"):
                leaders = self._get_leading_steps(step) if state.predecessor is None else []
                earlier = {(other, asks or self._has_approval(other)) for other in (*step.depends_on, *leaders)}
                unvisited = earlier - visited
                visited |= unvisited
                stack += unvisited
        # If all visited steps are over, the answer cannot change. Caching it means that a long chain is walked once.
        if is_final:
            self._blocked_cache |= dict.fromkeys(visited, False)
        return False

    def _has_approval(self, name: str) -> bool:
        """Whether a step is an approval, or a condition with a branch to an approval."""
        step = self.definition.steps[name]
        return step.type == "approval" or any(
            self.definition.steps[branch.next].type == "approval" for branch in step.branches
        )

    def _is_refused(self, step: Step, *, asks: bool = False) -> bool:
        """Whether a step failed, was denied or expired, or was withdrawn without an approval that it may have needed.

        ``asks`` says that there is an approval on the way from this step to the step whose readiness is being checked.
        """
        state = self.run.steps[step.name]
        if state.outcome != "withdrawn":
            return state.outcome in FAILURES_WORST_FIRST
        if step.type == "condition":  # a condition that did not start would have asked people only through a branch
            return asks or state.attempt > 0 or self._has_approval(step.name)
        inner = (child for child in self.definition.steps.values() if is_container_of(step, child))
        return step.type == "approval" or any(map(self._is_refused, inner))

    def _has_failed(self, name: str) -> bool:
        """Whether a step did not succeed.

        A withdrawn condition or parallel step does not count. It ends that way if its approval was skipped, and a
        skipped approval is not a refusal.
        """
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
        """Whether the run still waits for a step.

        An action that has timed out may still finish, and may then have to be undone, so the run waits for it too.
        Without ``to_undo``, the run does not wait for such an action if it has continued as if the action were done.
        """
        states = self.run.steps.values()
        return any(
            state.phase in ACTIVE_PHASES or (state.may_finish_late and (to_undo or state.outcome != "done"))
            for state in states
        )

    def _find_compensation(self, name: str) -> Step | None:
        """Return the `compensate` step that undoes an action, or None."""
        return next((step for step in self.definition.steps.values() if step.undoes == name), None)

    def _find_parallel(self, step: Step) -> Step | None:
        """Return the running parallel step that contains this one, or None."""
        for parallel in self.definition.steps.values():
            if step.name in parallel.steps and self.run.steps[parallel.name].phase == "running":
                return parallel
        return None


def is_container_of(container: Step, step: Step) -> bool:
    """Whether a parallel step or a subworkflow contains a step."""
    return (step.name in container.steps or step.parent == container.name) and step.type != "compensate"
