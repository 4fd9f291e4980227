"""Work out which approvals an action has, and which it still owes, when it is about to start. Pure.

The *guards* of an action are the approvals that unlock it. A run can reach the action without one of them in many
ways, such as a timeout further out, or a condition on an unreadable amount. These ways are not listed here. Instead,
a guard is owed unless one of these holds:

    people have given it, or silence was enough
    the run has not led to it, and no timeout or unclear condition is the cause
    a parallel step around it has succeeded on the results and approvals of its other steps, and nobody has denied it
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from sluicegate.policies.documents.definition import Step
from sluicegate.policies.workflows.graph import find_earlier_steps, find_unlocked_actions
from sluicegate.policies.workflows.queries import ASKING_TYPES, RunQueries, is_container_of
from sluicegate.policies.workflows.run import ACTIVE_PHASES


class Guards(RunQueries):
    """The approvals of one run's actions."""

    @cached_property
    def _unlocked(self) -> dict[str, list[str]]:
        steps = self.definition.steps
        return {name: find_unlocked_actions(steps, name) for name, step in steps.items() if step.type in ASKING_TYPES}

    @cached_property
    def _earlier(self) -> dict[str, set[str]]:
        return find_earlier_steps(self.definition.steps)

    def list_given(self, action: Step) -> list[Step]:
        """Return the guards of an action that were approved."""
        given = (self.definition.steps[name] for name, state in self.run.steps.items() if state.is_approved)
        return [step for step in given if step.type == "approval" and action.name in self._unlocked[step.name]]

    def list_owed(self, action: Step) -> list[Step]:
        """Return the guards that an action must ask for itself.

        A condition counts as one if nobody has answered the question about it, and no approval takes its place.
        """
        steps = [step for step in self.definition.steps.values() if not self.run.steps[step.name].is_approved]
        approvals = [step for step in steps if step.type == "approval" and self._is_owed(step, action)]
        unanswered = (step for step in steps if step.type == "condition" and self.run.steps[step.name].has_timed_out)
        return approvals or [step for step in unanswered if action.name in self._unlocked[step.name]]

    def _is_owed(self, approval: Step, action: Step) -> bool:
        state, unlocked = self.run.steps[approval.name], self._unlocked[approval.name]
        if state.phase in ACTIVE_PHASES:  # it is one of several ways to the action, or the action carries it
            return False
        causes = [*self._iter_causes(approval)]
        if action.name in unlocked:
            return not all(map(self._is_excuse, causes))
        # Each branch may have a payment of its own, so an unclear condition must not let the cheapest one be chosen.
        is_alike = any(self.definition.steps[name].topic == action.topic for name in unlocked)
        return is_alike and any(
            self.run.steps[cause.name].is_unclear and cause.name in self._earlier[action.name] for cause in causes
        )

    def _iter_causes(self, approval: Step) -> Iterator[Step]:
        """Yield the approval itself if it has begun, and otherwise the steps that could have led to it."""
        seen, stack = {approval.name}, [approval]
        while stack:
            step = stack.pop()
            if not self._is_unreached(step.name):
                yield step
                continue
            leading = [*self._get_leading_steps(step), *filter(None, [step.parent])]
            failed = (name for name in step.depends_on if self.run.steps[name].outcome != "done")
            earlier = sorted({*leading, *failed} - seen)
            seen.update(earlier)
            stack += [self.definition.steps[name] for name in earlier]

    def _is_unreached(self, name: str) -> bool:
        return self.run.steps[name].phase == "waiting" or self.run.steps[name].outcome == "skipped"

    def _is_excuse(self, cause: Step) -> bool:
        state = self.run.steps[cause.name]
        if state.is_unclear or state.outcome == "denied" or (state.has_timed_out and state.outcome == "done"):
            return False
        return state.outcome in (None, "done") or self._is_replaced(cause)

    def _is_replaced(self, step: Step) -> bool:
        """Whether a parallel step around an unsuccessful step has had enough others."""
        return any(
            (around.type == "parallel" and self._has_succeeded(around.name)) or self._is_replaced(around)
            for around in self.definition.steps.values()
            if is_container_of(around, step) or self.run.steps[around.name].review_step == step.name
        )

    def _has_succeeded(self, name: str) -> bool:
        """Whether a step succeeds on results and approvals, and not because time has passed somewhere inside it.

        An approval that a job carries counts already, because that job will not run without it.
        """
        step, state = self.definition.steps[name], self.run.steps[name]
        if step.type == "approval":
            return state.is_approved or (state.phase == "asked" and state.requesting_action is not None)
        if state.has_timed_out or state.is_unclear or state.outcome not in (None, "done"):
            return False
        if state.review_step is not None:
            return self._has_succeeded(state.review_step)
        children = (child for child in self.definition.steps.values() if is_container_of(step, child))
        inner = [child for child in children if self.run.steps[child.name].outcome != "skipped"]
        if 0 < step.wait_for < len(inner):
            return sum(child.type != "wait" and self._has_succeeded(child.name) for child in inner) >= step.wait_for
        nested = {name for child in inner for name in child.steps}
        outermost = [child.name for child in inner if child.name not in nested]
        return all(map(self._has_succeeded, outermost)) if inner else state.outcome == "done"
