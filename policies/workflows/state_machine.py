"""Apply one event to one workflow run: an answer from the gate, a result, a person's decision or a timer. Pure.

Each event is a method of `RunStateMachine`. The method changes the run's state, and appends to `effects` what the
caller must do next. This is a whole run of a workflow with a single action:

    >>> from sluicegate.policies.documents.definition import Definition
    >>> from sluicegate.policies.workflows.run import new_run
    >>> pay = Step(name="pay", type="action", workflow="refund")
    >>> definition = Definition(name="refund", trigger="refund.wanted", steps={"pay": pay})
    >>> machine = RunStateMachine(definition, new_run(definition), names=lambda run, step: {})
    >>> machine.begin()
    >>> machine.effects[-1]
    SubmitAction(step='pay', attempt=1, approval=None)
    >>> machine.completed("pay", attempt=1)
    True
    >>> machine.effects[-1]
    EndRun(outcome='completed', reason='')

The workflows processor and the simulation both use this class. Its base class in `steps.py` decides how steps follow
each other.
"""

from __future__ import annotations

from typing import Final

from sluicegate.policies.documents.definition import WHOLE_RUN, Step
from sluicegate.policies.workflows.graph import iter_successors
from sluicegate.policies.workflows.queries import is_container_of
from sluicegate.policies.workflows.run import (
    OpenRequest,
    StartTimer,
    StepOutcome,
    StepState,
    TimerKind,
    Withdraw,
    to_run_outcome,
    to_step_event,
)
from sluicegate.policies.workflows.steps import ACTION_TYPES, StepScheduler

POSTPONE_SEC_MAX: Final = 60.0
"""The longest wait before an action is submitted again, after the gate refused it because of the agent's limits."""
UNSUCCESSFUL: Final = ("failed", "denied", "expired", "withdrawn")
"""Outcomes after which a step starts again when its run is retried."""


class RunStateMachine(StepScheduler):
    """Applies events to a run.

    A method returns False if the run does not wait for the event, for example because the event belongs to an earlier
    attempt or to a step that is over.
    """

    # --- input events

    def begin(self) -> None:
        """Start the run."""
        self._start_run_timer()
        self.advance()

    def granted(self, name: str, attempt: int) -> bool:
        """Handle the grant of an action's intent, which also approves the approval step that the intent carried."""
        state = self._get_awaited_state(name, attempt)
        if state is None or state.may_finish_late or state.phase == "withdrawing":
            return False
        step, approval = self.definition.steps[name], state.approval
        if state.phase == "asked" and approval is not None:
            approval_state = self.run.steps[approval]
            approval_state.requesting_action = None
            if approval_state.phase == "asked":
                self.on_approved(self.definition.steps[approval], None)
                self.advance()
                state = self.run.steps[name]
                if state.phase != "asked":
                    return True  # the step was withdrawn in the meantime
            else:  # reviewers approved it earlier, and were asked again for this attempt
                self._record(approval, "approved")
            state.phase, state.is_approved = "running", True
            self._record(name, "started")
        elif step.timeout_sec is None:
            return False
        if step.timeout_sec is not None:  # the time limit starts with the grant, so time for approval does not count
            self.effects.append(StartTimer(name, attempt, "timeout", step.timeout_sec))
        return True

    def output_held(self, name: str, attempt: int) -> bool:
        """Stop an action's time limit, because its worker has finished and a person must release the output.

        The limit never starts again: the person's decision, or the expiry of their request, ends the attempt.
        """
        state = self._get_awaited_state(name, attempt)
        if state is None:
            return False
        state.held_attempt = attempt
        return True

    def completed(self, name: str, attempt: int) -> bool:
        """Handle the reviewed result of an action."""
        state = self._close_attempt(name, attempt)
        if state is None or (state.phase == "asked" and not state.may_finish_late):
            return False
        step = self.definition.steps[name]
        state.is_effect_unknown = False
        if step.type == "action":
            self.run.finished.append(name)
        if state.may_finish_late:
            self._on_late_outcome(name, state)
            return True
        if self.run.pending_outcome is not None:
            self._on_cleanup_ended(step, state, "done")
            return True
        if state.phase == "withdrawing" and not state.approval_waived:
            # The action was withdrawn but has completed anyway. The run went on without it, so it must be undone.
            state.phase, state.outcome = "over", "withdrawn"
            self._start_compensation(name)
        else:
            self._record(name, "completed")
            self._complete_step(step)
        self.advance()
        return True

    def failed(self, name: str, attempt: int, outcome: StepOutcome, reason: str, *, can_retry: bool = False) -> bool:
        """Handle an action without a result: it failed, or was denied, expired or withdrawn before it ran.

        With ``can_retry`` it may be retried, because it had no effect or is safe to repeat.
        """
        state = self._close_attempt(name, attempt)
        if state is None:
            return False
        if state.may_finish_late:
            self._on_late_outcome(name, state)
            return True
        if state.phase == "asked" and state.approval is not None:
            return self._on_not_approved(name, state, self.definition.steps[state.approval], outcome, reason)
        step = self.definition.steps[name]
        state.failures += 1
        if can_retry and state.failures < step.retry.attempts and state.phase != "withdrawing":
            self._record(name, "failed", reason)
            state.phase = "retrying"
            wait_sec = step.retry.backoff_sec * step.retry.factor ** (state.failures - 1)
            self.effects.append(StartTimer(name, attempt, "retry", wait_sec))
        elif self.run.pending_outcome is not None:
            self._on_cleanup_ended(step, state, outcome)
        elif state.approval_waived:  # only the approval was withdrawn, so the action itself starts again
            self.run.steps[name] = StepState(
                attempt=attempt, predecessor=state.predecessor, input_step=state.input_step
            )
            self.advance()
        elif state.phase == "withdrawing":
            state.phase, state.outcome = "over", "withdrawn"
            self.advance()
        else:
            self._record(name, to_step_event(outcome), reason)
            self._fail_step(step, outcome, reason)
            self.advance()
        return True

    def lost(self, name: str, attempt: int) -> bool:
        """Handle the loss of an action's worker. Unless a repeat succeeds, nobody knows whether the action took effect.

        Such an action is not undone. Undoing something that never happened can do harm, and the `compensate` step would
        have no result to work with.
        """
        state = self._get_awaited_state(name, attempt)
        if state is None:
            return False
        state.is_effect_unknown = True
        if state.approval_waived:  # the action has reached a worker, so it must not start a second time
            state.phase, state.approval_waived = "running", False
        return True

    def input_failed(self, name: str, attempt: int, reason: str) -> bool:
        """Handle an action whose input cannot be computed, so that no intent can be submitted.

        If the intent was to carry an open approval, that approval gets its own request instead. The action then fails
        only after people have approved it.
        """
        state = self.run.steps[name]
        if state.phase != "asked" or state.approval is None:
            return self.failed(name, attempt, "failed", reason)
        approval, approval_state = self.definition.steps[state.approval], self.run.steps[state.approval]
        state.may_still_run, approval_state.requesting_action = False, None
        if approval_state.phase == "asked":
            state.phase, state.approval = "waiting", None
            self.effects.append(OpenRequest(approval.name, approval_state.attempt, approval.reason))
            return True
        self._record(approval.name, "withdrawn", reason)  # it was approved before, and had to be approved again
        state.phase = "running"
        return self.failed(name, attempt, "failed", reason)

    def _on_not_approved(self, name: str, state: StepState, approval: Step, outcome: StepOutcome, reason: str) -> bool:
        """Handle a refusal of the approval that an action carried. If this was a retry, only the action fails."""
        approval_state = self.run.steps[approval.name]
        step = self.definition.steps[name]
        if approval_state.phase == "asked":
            return self.resolved(approval.name, approval_state.attempt, outcome, reason)
        approval_state.requesting_action = None
        self._record(approval.name, to_step_event(outcome), reason)
        if outcome == "expired" and approval.on_timeout == "continue":
            state.approval, approval_state.is_approved, approval_state.has_timed_out = None, False, True
            self._retry_action(step, state)
        elif outcome == "expired":
            self._on_timeout(step, approval.on_timeout, reason, asked=True)
        else:
            self._fail_step(step, outcome, reason)
        self.advance()
        return True

    def postponed(self, name: str, attempt: int, reason: str) -> bool:
        """Submit an action's intent again later, as often as needed, because the agent has reached its limit."""
        state = self._close_attempt(name, attempt)
        if state is None or state.may_finish_late or state.phase == "withdrawing":
            return self.failed(name, attempt, "withdrawn", reason)  # it is no longer needed, and it never ran
        self._record(name, "failed", reason)
        state.phase, state.postponements = "retrying", state.postponements + 1
        wait_sec = min(POSTPONE_SEC_MAX, 2.0 ** min(state.postponements, 10))
        self.effects.append(StartTimer(name, attempt, "retry", wait_sec))
        return True

    def resolved(
        self, name: str, attempt: int, outcome: StepOutcome, reason: str = "", choice: str | None = None
    ) -> bool:
        """Handle the resolution of a step's approval request: an answer (``done`` means approved) or its expiry."""
        if name == WHOLE_RUN:
            return self._on_run_resolved(attempt, outcome, reason)
        state = self.run.steps.get(name)
        if state is None or state.phase != "asked" or state.attempt != attempt or self.run.pending_outcome is not None:
            return False
        step = self.definition.steps[name]
        if state.requesting_action is not None:
            requesting_action = self.run.steps[state.requesting_action]
            requesting_action.phase, requesting_action.approval = "waiting", None
            state.requesting_action = None
        if outcome == "done":
            self.on_approved(step, choice)
        else:
            self._record(name, to_step_event(outcome), reason)
            if outcome == "expired" and step.type not in ACTION_TYPES:
                self._on_timeout(step, step.on_timeout, reason, asked=True)
            else:
                self._fail_step(step, outcome, reason)
        self.advance()
        return True

    def fired(self, name: str, attempt: int, timer_kind: TimerKind) -> bool:
        """Handle a timer that the run has set."""
        if name == WHOLE_RUN:
            return attempt == self.run.timeout_number and self._on_run_timeout()
        state = self.run.steps.get(name)
        expected_phase = "retrying" if timer_kind == "retry" else "running"
        if state is None or state.attempt != attempt or state.phase != expected_phase:
            return False
        if timer_kind == "timeout" and state.held_attempt == attempt:
            return False
        step = self.definition.steps[name]
        if timer_kind == "retry":
            self._retry_action(step, state)
        elif timer_kind == "wait":
            self._record(name, "completed")
            self._complete_step(step)
        else:
            reason = f"took longer than {step.timeout_sec:.10g} s"
            self._record(name, "timed_out", reason)
            if step.type in ACTION_TYPES:
                self.effects.append(Withdraw(name, attempt))
            if self.run.pending_outcome is not None:
                self._on_cleanup_ended(step, state, "failed")
                return True
            self._withdraw_children(step)
            state.may_finish_late = step.type == "action" and self._find_compensation(name) is not None
            self._on_timeout(step, step.on_timeout, reason, asked=False)
        self.advance()
        return True

    def cancel(self, reason: str) -> bool:
        """Cancel the run on a person's command."""
        if self.run.outcome is not None or self.run.pending_outcome is not None:
            return False
        self._end_run("cancelled", reason)
        return True

    def pause(self) -> bool:
        """Start no more steps; running steps continue."""
        if self.run.outcome is not None or self.run.paused:
            return False
        self.run.paused = True
        return True

    def resume(self) -> bool:
        """Continue after a pause."""
        if self.run.outcome is not None or not self.run.paused:
            return False
        self.run.paused = False
        self.advance()
        return True

    def retry(self, name: str) -> str | None:
        """Restart a run that did not complete, from the step ``name``. Return the reason if that is not possible.

        The steps after ``name`` start again too. So do the other steps that did not succeed, unless their parallel step
        succeeded without them.
        """
        run, step = self.run, self.definition.steps.get(name)
        if step is None:
            return f"there is no step `{name}`"
        if run.outcome in (None, "completed"):
            return "the run has not failed" if run.outcome else "the run has not ended"
        if run.undone:
            return "its completed steps were undone; start a new run"
        is_in_parallel = any(name in other.steps for other in self.definition.steps.values())
        if step.parent is not None or step.type == "compensate" or is_in_parallel:
            return f"`{name}` is part of another step or undoes one; retry the step that contains it"
        if run.steps[name].phase == "waiting":
            return f"`{name}` was never reached; retry the step that failed"
        downstream = self._find_downstream(name)
        unneeded = self._find_unneeded(downstream)
        unsuccessful = {step_name for step_name, state in run.steps.items() if state.outcome in UNSUCCESSFUL} - unneeded
        skipped = {
            step_name
            for origin in unsuccessful
            for step_name in self._find_downstream(origin)
            if run.steps[step_name].outcome == "skipped"
        }
        to_restart = {name} | ((downstream | unsuccessful | skipped) - unneeded)
        for step_name in self.definition.steps:
            if step_name in to_restart and run.steps[step_name].may_still_run:
                return f"`{step_name}` was submitted before the run ended and may still run; retry once its job is over"
        for step_name in to_restart:
            state = run.steps[step_name]
            led_by = state.predecessor if step_name == name or state.predecessor not in to_restart else None
            approval = None if state.approval in to_restart else state.approval  # people approve it again
            run.steps[step_name] = StepState(
                attempt=state.attempt, predecessor=led_by, input_step=led_by, approval=approval
            )
        for state in run.steps.values():
            if state.phase == "waiting":
                state.is_approved, state.failures = False, 0
        self._blocked_cache.clear()
        run.outcome, run.pending_outcome, run.reason, run.paused = None, None, "", False
        run.timeout_number += 1
        self._start_run_timer()
        self.advance()
        return None

    # --- the run as a whole

    def _start_run_timer(self) -> None:
        if self.definition.timeout_sec is not None:
            self.effects.append(StartTimer(WHOLE_RUN, self.run.timeout_number, "timeout", self.definition.timeout_sec))

    def _on_run_timeout(self) -> bool:
        if self.run.outcome is not None or self.run.pending_outcome is not None:
            return False
        self.run.timeout_number += 1
        reason = f"the run took longer than {self.definition.timeout_sec:.10g} s"
        self._record(WHOLE_RUN, "timed_out", reason)
        on_timeout = self.definition.on_timeout
        if on_timeout == "escalate":
            self._record(WHOLE_RUN, "escalated", reason)
            self.run.awaits_continuation = True
            self.effects.append(OpenRequest(WHOLE_RUN, self.run.timeout_number, reason))
        elif on_timeout != "continue":
            self._end_run("denied" if on_timeout == "deny" else "failed", reason)
        return True

    def _on_run_resolved(self, attempt: int, outcome: StepOutcome, reason: str) -> bool:
        """Handle the decision whether a run that timed out may continue for the same time again."""
        if not self.run.awaits_continuation or attempt != self.run.timeout_number:
            return False
        self.run.awaits_continuation = False
        if outcome == "done":
            self._record(WHOLE_RUN, "approved", reason)
            self._start_run_timer()
        else:
            self._record(WHOLE_RUN, to_step_event(outcome), reason)
            self._end_run(to_run_outcome(outcome), reason)
        return True

    # --- helpers

    def _on_late_outcome(self, name: str, state: StepState) -> None:
        """Handle the end of an action that has already timed out.

        If the action took effect although the run counts it as unsuccessful, its `compensate` step runs.
        """
        state.may_finish_late = False
        if self.run.outcome is not None:
            return
        if self.run.pending_outcome is not None:
            self._compensate_next()
            return
        if name in self.run.finished and state.outcome in UNSUCCESSFUL:
            self._start_compensation(name)
        self.advance()

    def _get_awaited_state(self, name: str, attempt: int) -> StepState | None:
        """Return an action's state if the run still waits for the outcome of this attempt, and otherwise None."""
        state = self.run.steps.get(name)
        if state is None or state.attempt != attempt or self.definition.steps[name].type not in ACTION_TYPES:
            return None
        is_open = (
            state.may_finish_late
            or state.phase in ("running", "withdrawing")
            or (state.phase == "asked" and state.approval is not None)
        )
        return state if is_open else None

    def _close_attempt(self, name: str, attempt: int) -> StepState | None:
        """Record that an attempt can no longer run, which `retry` requires. Return the same as `_get_awaited_state`."""
        state = self.run.steps.get(name)
        if state is not None and state.attempt == attempt:
            state.may_still_run = False
        return self._get_awaited_state(name, attempt)

    def _find_unneeded(self, downstream: set[str]) -> set[str]:
        """Return the steps that did not succeed but were not needed, because their parallel step succeeded.

        A retry does not start these steps again, unless their parallel step is in ``downstream``.
        """
        steps, states = self.definition.steps.values(), self.run.steps
        succeeded = [step for step in steps if states[step.name].outcome == "done" and step.name not in downstream]
        inner = {name for step in succeeded for name in step.steps}
        stack = [name for name in inner if states[name].outcome != "done"]
        while stack:
            container = self.definition.steps[stack.pop()]
            children = {child.name for child in steps if is_container_of(container, child)} - inner
            inner |= children
            stack += children
        inner |= {review for name in inner if (review := states[name].review_step) is not None}
        return {name for name in inner if states[name].outcome != "done"}

    def _find_downstream(self, name: str) -> set[str]:
        """Return the steps that start again when the step ``name`` is retried: the step and everything after it.

        If the step is a parallel step or a subworkflow that did not succeed, the steps that succeeded inside it keep
        their results. If a successful step inside a parallel step starts again, the parallel step starts again too,
        but its other steps do not.
        """
        states = self.run.steps
        downstream = {name}
        inside_unfinished = {name}  # the retried step, and the unsuccessful steps nested in it
        enclosing_only: set[str] = set()  # parallel steps that start again only because a step inside them does
        stack = [name]
        while stack:
            current = self.definition.steps[stack.pop()]
            is_done = states[current.name].outcome == "done"
            for step in self.definition.steps.values():
                if is_container_of(current, step):
                    is_unfinished = current.name in inside_unfinished and not is_done
                    if current.name in enclosing_only or (is_unfinished and states[step.name].outcome == "done"):
                        continue  # this inner step keeps its outcome
                    if is_unfinished:
                        inside_unfinished.add(step.name)
                follows = (
                    current.name in step.depends_on
                    or step.parent == current.name
                    or step.name in iter_successors(current)
                    or states[step.name].review_step == current.name  # a condition that gave control to this approval
                )
                only_encloses = is_done and current.name in step.steps and not follows
                is_new = step.name not in downstream
                if only_encloses and is_new:
                    enclosing_only.add(step.name)
                    downstream.add(step.name)
                    stack.append(step.name)
                elif follows and (is_new or step.name in enclosing_only):
                    enclosing_only.discard(step.name)
                    downstream.add(step.name)
                    stack.append(step.name)
        return downstream
