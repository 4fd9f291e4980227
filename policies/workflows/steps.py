"""Decide how the steps of a run follow each other: which steps start, who is asked, and when the run ends. Pure.

Take a refund workflow. The condition `decide` branches to the action `pay` for small amounts and to the approval
`review` for large amounts, and `pay` depends on `decide`. For a large amount, the phases of the steps change like this:

    event                        decide   review   pay
    the branch is taken          held     asked    asked      the intent of `pay` carries the request of `review`
    the gate grants the intent   over     over     running
    the result arrives           over     over     over       the run has completed

`StepScheduler.advance` is the main loop. The rules are:

- A step starts when all its dependencies are over and at least one of them was not skipped. If a branch, a ``next`` or
  a parallel step can lead to the step, one of them must have done so. A step that nothing can lead to any more is
  skipped.
- A condition takes the one branch that matches, or else its default branch. If there is no such branch, or an
  expression cannot be evaluated, people decide. They are asked through the branch to an approval if there is exactly
  one, and otherwise about the condition itself.
- If exactly one action starts after an approval, that action's intent carries the approval's request. Reviewers then
  get one request, even if the gate's rules also require an approval for the action.
- After an approval without ``next``, the run continues at the condition that led to the approval.
- A step that is denied, expires or fails ends the run, unless a parallel step around it can still succeed. Before the
  run ends, the finished actions that have a `compensate` step are undone, the last one first.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from sluicegate.policies.documents.definition import WHOLE_RUN, Branch, Definition, ExpressionError, Step, StepTimeout
from sluicegate.policies.workflows.graph import find_approval_chain, find_return_targets
from sluicegate.policies.workflows.queries import ASKING_TYPES, FAILURES_WORST_FIRST, RunQueries, is_container_of
from sluicegate.policies.workflows.run import (
    ACTIVE_PHASES,
    Effect,
    EndRun,
    OpenRequest,
    Run,
    StartTimer,
    StepEvent,
    StepOutcome,
    StepState,
    SubmitAction,
    Withdraw,
    to_run_outcome,
    to_step_event,
)
from sluicegate.schemas.records import RunOutcome, StepEventKind

NameResolver = Callable[[Run, Step], Mapping[str, Any]]
"""Returns the names that the expressions of a step may use."""
ACTION_TYPES: Final = ("action", "compensate")


class StepScheduler(RunQueries):
    """Advances the steps of one run. ``effects`` must be carried out in order; ``run`` is changed in place."""

    def __init__(self, definition: Definition, run: Run, names: NameResolver, *, trial: bool = False) -> None:
        super().__init__(definition, run)
        self.effects: list[Effect] = []
        self._resolve_names = names
        self._is_dry_run = trial

    # --- the end of the run

    def _end_run(self, outcome: RunOutcome, reason: str) -> None:
        """Start nothing more, withdraw what is waiting, and undo what has finished."""
        self.run.pending_outcome, self.run.reason = outcome, reason
        for step in self.definition.steps.values():
            if step.type != "compensate":
                self._withdraw_step(step.name)
        self._withdraw_run_request()
        self._compensate_next()

    def _withdraw_run_request(self) -> None:
        """Withdraw the request that asks whether the run may take longer, if one is open."""
        if self.run.awaits_continuation:
            self.run.awaits_continuation = False
            self.effects.append(Withdraw(WHOLE_RUN, self.run.timeout_number, is_request=True))

    def _compensate_next(self) -> None:
        """Start the next `compensate` step, once nothing that may need one is running. After the last, the run ends."""
        run = self.run
        if self._is_waiting():
            return
        if any(self._start_compensation(name) for name in reversed(run.finished)):
            return
        for warning in self._describe_unknown_effects(run.steps):
            self._fail_cleanup(warning)
        run.outcome = run.pending_outcome
        self.effects.append(EndRun(run.pending_outcome or "failed", run.reason))

    def _fail_cleanup(self, reason: str) -> None:
        """Make an ending run fail because an action is not undone. The run's earlier reason is kept as well."""
        self.run.pending_outcome, self.run.reason = "failed", "; ".join(filter(None, (self.run.reason, reason)))

    def _describe_unknown_effects(self, names: Iterable[str]) -> list[str]:
        """Return a warning for each of these steps that can be undone but whose effect is unknown."""
        return [
            f"`{name}` may have taken effect and is not undone: check it by hand"
            for name in names
            if self.run.steps[name].is_effect_unknown and self._find_compensation(name) is not None
        ]

    def _start_compensation(self, name: str) -> bool:
        """Start the step that undoes a finished action. Return False if there is none, or it has started before."""
        compensation = self._find_compensation(name)
        if compensation is None or name in self.run.undone:
            return False
        self.run.undone.append(name)
        self._submit(compensation, self.run.steps[compensation.name])
        return True

    def _on_cleanup_ended(self, step: Step, state: StepState, outcome: StepOutcome) -> None:
        """Handle the end of a `compensate` step or a withdrawn action while the run is ending, and go on undoing."""
        if step.type == "compensate":
            self._record(step.name, "completed" if outcome == "done" else "failed")
            if outcome != "done":
                self._fail_cleanup(_format_failed_compensation(step, state))
        state.phase, state.outcome = "over", outcome
        self._compensate_next()

    # --- starting steps

    def advance(self) -> None:
        """Start and skip steps until nothing changes, and end the run if it has finished."""
        run = self.run
        changed = True
        while changed:
            changed = False
            for step in self.definition.steps.values():
                if run.pending_outcome is not None or run.outcome is not None:
                    return
                state = run.steps[step.name]
                if state.phase == "waiting" and step.type != "compensate":
                    readiness = self._get_readiness(step, state)
                    if readiness == "begin" and run.paused and not self._has_begun(step):
                        readiness = "wait"
                    changed = changed or readiness != "wait"
                    if readiness == "skip":
                        state.phase, state.outcome = "over", "skipped"
                        for condition in self._release_conditions(step.name):
                            self._evaluate_parallel(self._find_parallel(condition), _format_skipped_approval(step.name))
                        self._evaluate_parallel(self._find_parallel(step))
                    elif readiness == "begin":
                        self._start_step(step, state)
                elif step.type == "subworkflow" and state.phase == "running" and self._is_finished(step.name):
                    self._record(step.name, "completed")
                    self._complete_step(step)
                    changed = True
        if self._is_finished(None) and not self._is_waiting(to_undo=False):
            run.outcome = "completed"
            self._withdraw_run_request()
            unneeded = (name for name, state in run.steps.items() if state.outcome != "done")
            run.reason = "; ".join(self._describe_unknown_effects(unneeded))
            self.effects.append(EndRun("completed", run.reason))

    def _start_step(self, step: Step, state: StepState) -> None:
        if step.type in ACTION_TYPES:
            self._submit(step, state)
        elif step.type == "condition":
            self._evaluate_condition(step, state)
        elif step.type == "approval":
            self._request_approval(step, state)
        else:
            state.phase, state.attempt = "running", state.attempt + 1
            self._record(step.name, "started")
            if step.type == "wait":
                self.effects.append(StartTimer(step.name, state.attempt, "wait", step.wait_sec))
            elif step.timeout_sec is not None:
                self.effects.append(StartTimer(step.name, state.attempt, "timeout", step.timeout_sec))
            for name in step.steps:
                self._activate_successor(step, name)
            if step.type == "parallel":
                # Another step may have led to the inner steps earlier, so they may have finished already.
                self._evaluate_parallel(step)

    def _retry_action(self, step: Step, state: StepState) -> None:
        """Retry an action. While the run is paused, the retry waits too."""
        if not self.run.paused or self.run.pending_outcome is not None or step.type == "compensate":
            self._submit(step, state)
            return
        if state.approval is not None:
            self._reset_approval(state.approval)
        state.phase = "waiting"

    def _submit(self, step: Step, state: StepState) -> None:
        """Submit an action. If people must approve it, its intent asks them once, for all retries."""
        state.attempt += 1
        state.may_still_run = True
        approval = None if state.is_approved else state.approval
        if approval is None:
            state.phase = "running"
            self._record(step.name, "started")
        else:
            state.phase = "asked"
            approval_state = self.run.steps[approval]
            approval_state.attempt += 1
            approval_state.requesting_action = step.name
            self._record(approval, "requested", self.definition.steps[approval].reason)
        self.effects.append(SubmitAction(step.name, state.attempt, approval))

    def _reset_approval(self, approval: str) -> None:
        """Make an approval start again, because the action whose intent carries it is not submitted."""
        state = self.run.steps[approval]
        if state.phase == "asked" and state.requesting_action is not None:
            self.run.steps[state.requesting_action].approval = None
            state.phase, state.requesting_action = "waiting", None

    # --- conditions and approvals

    def _evaluate_condition(self, step: Step, state: StepState) -> None:
        state.phase, state.attempt = "running", state.attempt + 1
        self._record(step.name, "started")
        branch = None if self._is_dry_run else self.select_branch(step)
        state.is_unclear = branch is None
        approval_branches = {one.next: one for one in step.branches if self._is_approval_branch(one)}
        if state.is_unclear and len(approval_branches) == 1 and not self._is_dry_run:
            (branch,) = approval_branches.values()
        if branch is not None:
            self._take_branch(step, state, branch)
            return
        state.phase = "asked"
        choices = self._list_choices(step)
        reason = step.reason or "no branch clearly matches"
        self._record(step.name, "requested", reason)
        self.effects.append(OpenRequest(step.name, state.attempt, reason, choices))

    def _list_choices(self, step: Step) -> tuple[str, ...]:
        """Return the branches of which people choose one; none when the approval alone decides what follows."""
        approval_branches = tuple(branch.name for branch in step.branches if self._is_approval_branch(branch))
        if approval_branches:
            # Only these branches are offered, because whoever answers here may not be allowed to give those approvals.
            return approval_branches
        has_one_option = len(step.branches) == 1 or len(find_return_targets(self.definition.steps, step.name)) == 1
        return () if has_one_option else tuple(branch.name for branch in step.branches)

    def _is_approval_branch(self, branch: Branch) -> bool:
        return self.definition.steps[branch.next].type == "approval"

    def select_branch(self, step: Step) -> Branch | None:
        """Return the branch that a condition's expressions choose; None if they are unclear."""
        names = self._resolve_names(self.run, step)
        matching, unclear = [], False
        for branch in step.branches:
            if branch.when is None:
                continue
            try:
                value = branch.when.value(names)
            except ExpressionError:
                value = None
            unclear = unclear or not isinstance(value, bool)
            if value is True:
                matching.append(branch)
        if not unclear and len(matching) == 1:
            return matching[0]
        if not unclear and not matching:
            matching = [branch for branch in step.branches if branch.when is None]
            if matching:
                return matching[0]
        return None

    def _take_branch(self, step: Step, state: StepState, branch: Branch) -> None:
        """Continue with a branch. If it leads to an approval without ``next``, the condition waits for the answer."""
        self._record(step.name, "completed", branch=branch.name)
        following = self.definition.steps[branch.next]
        self._activate_successor(step, following.name)
        if find_approval_chain(self.definition.steps, following.name):
            self._await_approval(step, following.name)
        else:
            self._complete_step(step)

    def _await_approval(self, condition: Step, approval: str) -> None:
        """Hold a condition until an approval is over. If the approval is over already, continue from its outcome."""
        state = self.run.steps[condition.name]
        approval_state = self.run.steps[approval]
        following = self.definition.steps[approval].next
        if approval_state.phase != "over":
            state.phase, state.review_step = "held", approval
        elif approval_state.outcome == "done":  # given just now, or before another step was retried
            if following is None:
                self._finish_condition(condition)
            else:
                self._await_approval(condition, following)
        else:  # the approval was skipped earlier, so nobody can approve the steps that depend on the condition
            state.phase, state.outcome = "over", "withdrawn"
            self._evaluate_parallel(self._find_parallel(condition), _format_skipped_approval(approval))

    def _request_approval(self, step: Step, state: StepState) -> None:
        """Ask people, either through the intent of the action that follows the approval or in a separate request."""
        requesting_action = None if self._is_dry_run else self._find_requesting_action(step)
        if requesting_action is not None:
            action = self.run.steps[requesting_action]
            state.phase, action.approval = "asked", step.name
            self._submit(self.definition.steps[requesting_action], action)
            return
        state.phase, state.attempt = "asked", state.attempt + 1
        self._record(step.name, "requested", step.reason)
        self.effects.append(OpenRequest(step.name, state.attempt, step.reason))

    def _find_requesting_action(self, step: Step) -> str | None:
        """Return the action whose intent can carry an approval's request, or None.

        The action must be the only thing that the approval starts. To find out, this method gives the approval in a dry
        run on a copy of the run. A dry run evaluates no conditions, so an approval that is followed by a condition gets
        its own request.
        """
        trial = type(self)(self.definition, copy.deepcopy(self.run), self._resolve_names, trial=True)
        trial.run.steps[step.name].phase = "asked"
        trial.advance()  # steps that start without the approval do not count
        trial.effects = []
        trial.on_approved(step, None)
        trial.advance()
        started = [effect for effect in trial.effects if not isinstance(effect, StepEvent)]
        if len(started) != 1 or not isinstance(started[0], SubmitAction) or started[0].approval is not None:
            return None
        name = started[0].step
        self.run.steps[name].input_step = trial.run.steps[name].input_step
        return name

    def on_approved(self, step: Step, choice: str | None) -> None:
        """Handle the approval of a step's request. For a condition, people may have chosen the branch."""
        state = self.run.steps[step.name]
        state.is_approved |= step.type in ASKING_TYPES
        self._record(step.name, "approved")
        has_one_option = len(step.branches) == 1
        chosen = next((branch for branch in step.branches if has_one_option or branch.name == choice), None)
        if chosen is not None:
            self._take_branch(step, state, chosen)
        elif step.type == "condition":
            self._record(step.name, "completed")
            self._finish_condition(step)
        else:
            self._complete_step(step)

    def _finish_condition(self, condition: Step) -> None:
        """Finish a condition that people have decided, so that the steps after it continue."""
        for name in find_return_targets(self.definition.steps, condition.name)[:1]:
            self._activate_successor(condition, name)
        self._complete_step(condition)

    # --- finishing steps

    def _complete_step(self, step: Step) -> None:
        state = self.run.steps[step.name]
        state.phase, state.outcome = "over", "done"
        if step.next is not None:
            self._activate_successor(step, step.next)
        for name in self._find_waiting_conditions(step.name):
            self._await_approval(self.definition.steps[name], step.name)
        self._evaluate_parallel(self._find_parallel(step))

    def _activate_successor(self, leader: Step, name: str) -> None:
        """Record that ``leader`` has led to a step, so that the step may start. Only the first leader counts."""
        state = self.run.steps[name]
        if state.phase in ("waiting", "asked") and state.predecessor is None:
            state.predecessor = state.input_step = leader.name

    def _on_timeout(self, step: Step, on_timeout: StepTimeout | None, reason: str, *, asked: bool) -> None:
        """Handle a step's timeout or, with ``asked``, the expiry of its request after all escalations."""
        self.run.steps[step.name].has_timed_out = True
        if on_timeout == "continue":
            self._complete_step(step)
        elif asked:
            self._fail_step(step, "failed" if on_timeout == "fail" else "expired", reason)
        elif on_timeout == "escalate":
            state = self.run.steps[step.name]
            # The step's intent has been withdrawn, so only the reviewers' answer counts now.
            state.phase, state.approval = "asked", None
            self._record(step.name, "escalated")
            self.effects.append(
                OpenRequest(step.name, state.attempt, f"`{step.name}` {reason}; continue the run without it?")
            )
        else:
            self._fail_step(step, "denied" if on_timeout == "deny" else "failed", reason)

    def _fail_step(self, step: Step, outcome: StepOutcome, reason: str) -> None:
        """Fail a step. An enclosing parallel step may still succeed; otherwise the container fails too."""
        state = self.run.steps[step.name]
        state.phase, state.outcome = "over", outcome
        parallel = self._find_parallel(step)
        conditions = self._find_waiting_conditions(step.name)
        if step.type == "compensate":
            self._end_run("failed", _format_failed_compensation(step, state))
        elif conditions:
            # A condition waits for this approval, so the condition fails with it.
            self._fail_step(self.definition.steps[conditions[0]], outcome, reason)
        elif parallel is not None:
            self._evaluate_parallel(parallel, reason)
        elif step.parent is not None:
            container = self.definition.steps[step.parent]
            self._withdraw_children(container)
            self._record(container.name, to_step_event(outcome), reason)
            self._fail_step(container, outcome, reason)
        else:
            self._end_run(to_run_outcome(outcome), reason)

    def _evaluate_parallel(self, parallel: Step | None, reason: str = "") -> None:
        """Check whether enough steps of a parallel step have succeeded, or too many have failed."""
        if parallel is None:
            return
        inner = [self.run.steps[name] for name in parallel.steps]
        states = [state for state in inner if state.outcome != "skipped"]  # skipped steps are not needed
        succeeded = sum(state.outcome == "done" for state in states)
        needed = min(parallel.wait_for, len(states))
        if succeeded >= needed:
            self._withdraw_children(parallel)
            self._record(parallel.name, "completed")
            self._complete_step(parallel)
        elif succeeded + sum(state.phase != "over" for state in states) < needed:
            self._withdraw_children(parallel)
            if not any(self._has_failed(name) for name in parallel.steps):
                # Nothing failed; an approval was only skipped. Like a condition in that case, the step is withdrawn.
                state = self.run.steps[parallel.name]
                state.phase, state.outcome = "over", "withdrawn"
                self._record(parallel.name, "withdrawn", reason)
                self._evaluate_parallel(self._find_parallel(parallel), reason)
                return
            outcomes = {to_run_outcome(state.outcome) for state in states if state.outcome not in (None, "done")}
            worst = next(outcome for outcome in FAILURES_WORST_FIRST if outcome in outcomes)
            self._record(parallel.name, to_step_event(worst), reason)
            self._fail_step(parallel, worst, reason)

    def _withdraw_children(self, container: Step) -> None:
        """Withdraw what is still open inside a parallel step or a subworkflow."""
        for step in self.definition.steps.values():
            if is_container_of(container, step):
                self._withdraw_children(step)
                self._withdraw_step(step.name)
                state = self.run.steps[step.name]
                if state.review_step is not None:
                    self._withdraw_step(state.review_step)
                if state.phase in ("waiting", "held"):
                    state.phase = "over"
                    # A withdrawn approval blocks the steps that depend on it, while a skipped step does not.
                    state.outcome = "withdrawn" if step.type in ASKING_TYPES else "skipped"

    def _withdraw_step(self, name: str) -> None:
        """Withdraw a step's open intent or request.

        A running action may already have its grant. If it has a `compensate` step, the action stays ``withdrawing``
        until its outcome is known, so that it can be undone if it completes anyway.
        """
        state, step = self.run.steps[name], self.definition.steps[name]
        if state.phase not in ACTIVE_PHASES:
            return
        if state.phase == "withdrawing" and self._find_compensation(name) is not None:
            state.approval_waived = False
            return
        submitted = step.type in ACTION_TYPES and (state.phase == "running" or state.approval is not None)
        if submitted and state.phase != "retrying":
            self.effects.append(Withdraw(name, state.attempt))
        elif state.phase == "asked" and state.requesting_action is None:
            self.effects.append(Withdraw(name, state.attempt, is_request=True))
        elif state.phase == "asked" and state.requesting_action is not None:
            self._withdraw_requesting_action(state.requesting_action)
        if state.phase != "running" and state.approval is not None:
            self._reset_approval(state.approval)
        warning = "if it has its grant, it may still run" if submitted and state.phase == "running" else None
        may_take_effect = warning is not None and self._find_compensation(name) is not None
        state.phase, state.outcome = ("withdrawing", None) if may_take_effect else ("over", "withdrawn")
        self._record(name, "withdrawn", f"{warning}, and is undone if it finishes" if may_take_effect else warning)
        self._release_conditions(name)

    def _release_conditions(self, approval: str) -> list[Step]:
        """Withdraw and return the conditions that wait for an approval which will never be requested."""
        conditions = self._find_waiting_conditions(approval)
        for state in map(self.run.steps.__getitem__, conditions):
            state.phase, state.outcome = "over", "withdrawn"
        return [self.definition.steps[name] for name in conditions]

    def _withdraw_requesting_action(self, requesting_action: str) -> None:
        """Withdraw an intent that asks for an approval which is no longer needed."""
        state = self.run.steps[requesting_action]
        is_submitted = state.phase == "asked"
        if is_submitted:
            # The intent may have been granted in the meantime, so the action starts again only once that is known.
            self.effects.append(Withdraw(requesting_action, state.attempt))
        state.approval_waived = is_submitted
        state.phase = "withdrawing" if is_submitted else "waiting"
        state.approval = None

    # --- recording events

    def _record(self, name: str, event: StepEventKind, reason: str | None = None, branch: str | None = None) -> None:
        attempt = self.run.timeout_number if name == WHOLE_RUN else self.run.steps[name].attempt
        self.effects.append(StepEvent(name, event, attempt, reason or None, branch))


def _format_skipped_approval(approval: str) -> str:
    return f"it was not approved: `{approval}` was skipped"


def _format_failed_compensation(step: Step, state: StepState) -> str:
    if state.is_effect_unknown or state.may_still_run:
        return f"the effect of `{step.name}` is unknown: check by hand whether `{step.undoes}` is undone"
    return f"`{step.name}` failed: `{step.undoes}` is not undone"
