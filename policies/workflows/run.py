"""The state of a workflow run, and the effects that a run can ask for. `steps.py` has the logic. Pure.

An *effect* is an instruction such as `SubmitAction` or `StartTimer`. The state machine only lists effects. Its caller
carries them out, either by writing events to Kafka or by simulating them.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from sluicegate.policies.documents.definition import Definition
from sluicegate.schemas.records import RunOutcome, StepEventKind

Phase = Literal["waiting", "running", "asked", "held", "retrying", "withdrawing", "over"]
"""Where a step is in its life.

- ``waiting``: the step has not started.
- ``running``: the step has started. For an action, this means that its intent was submitted.
- ``asked``: the step waits for an answer from people.
- ``held``: the step is a condition that waits for an approval step.
- ``retrying``: an attempt failed or was postponed, and a timer will start the next attempt.
- ``withdrawing``: the action was withdrawn, and the run waits to learn whether it took effect anyway.
- ``over``: the step has an outcome.
"""
StepOutcome = Literal["done", "skipped", "failed", "denied", "expired", "withdrawn"]
TimerKind = Literal["timeout", "retry", "wait"]
ACTIVE_PHASES: Final = ("running", "asked", "retrying", "withdrawing")
"""The phases in which the run waits for something."""


class StepState(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The state of one step. ``attempt`` counts its intents or its requests, and is part of their ids."""

    phase: Phase = "waiting"
    outcome: StepOutcome | None = None
    attempt: int = 0
    failures: int = 0
    """How many attempts failed."""
    postponements: int = 0
    """How often the action was postponed because the workflow's agent had reached a limit at the gate."""
    predecessor: str | None = None
    """The step that has led to this step, through a branch, a `next` or the `steps` of a parallel step."""
    input_step: str | None = None
    """The step whose result this step receives if it has no `depends_on`."""
    requesting_action: str | None = None
    """For an approval: the action whose intent carries the request to the reviewers."""
    approval: str | None = None
    """For an action: the approval step that its intent asks for. The action is ``asked`` until people answer."""
    is_approved: bool = False
    """Whether people have approved the step. For an action, that also covers its retries under ``retry``."""
    is_corrected: bool = False
    """For an action: reviewers have edited or limited its job. A retry would lack their changes, so there is none."""
    has_timed_out: bool = False
    held_attempt: int = 0
    """For an action: the attempt whose output was held for a person. The step's time limit no longer applies to it."""
    granted_attempt: int = 0
    """For an action: the last attempt that has got a grant."""
    queue: str | None = None
    """For an action: the queue that its job's rules ask. That queue also decides about the run's held output."""
    is_unclear: bool = False
    """For a condition: whether its expressions have not chosen a branch."""
    may_still_run: bool = False
    """For an action: its last attempt was submitted and may still run, even if the run no longer waits for it."""
    approval_waived: bool = False
    """For a ``withdrawing`` action: its intent was withdrawn only because the approval in it is no longer needed.

    The action itself is still wanted, so it starts again if the withdrawal succeeds.
    """
    may_finish_late: bool = False
    """For an action with a `compensate` step: the action has timed out, but may still take effect."""
    is_effect_unknown: bool = False
    """For an action: a worker was lost while it ran, and no repeat has succeeded."""
    review_step: str | None = None
    """For a condition that is ``held``: the approval step that it waits for."""
    message: str = ""
    """What the rules of the latest decision about its job let the model tell the user."""


class Run(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The state of a run.

    ``finished`` lists the actions that took effect, in order. ``undone`` lists the actions whose `compensate` step has
    started.
    """

    steps: dict[str, StepState]
    finished: list[str] = []
    undone: list[str] = []
    pending_outcome: RunOutcome | None = None
    """Set as soon as the run is ending early. It becomes ``outcome`` after the `compensate` steps have run."""
    outcome: RunOutcome | None = None
    reason: str = ""
    paused: bool = False
    timeout_number: int = 0
    """The number of the current time limit of the run. It grows with each timeout and each retry."""
    awaits_continuation: bool = False
    """Whether people are being asked if the run may continue."""
    awaits_review: bool = False
    """Whether the run has completed, and its end is recorded as soon as output review has decided about its result."""


class SubmitAction(msgspec.Struct, frozen=True):
    """Submit the intent of an action. With ``approval``, the intent also asks people to decide that approval step."""

    step: str
    attempt: int
    approval: str | None = None


class OpenRequest(msgspec.Struct, frozen=True):
    """Open an approval request. With ``choices``, the reviewer who approves must also choose one of these branches."""

    step: str
    attempt: int
    reason: str
    choices: tuple[str, ...] = ()


class Withdraw(msgspec.Struct, frozen=True):
    """Withdraw the intent of an action, or with ``is_request`` the request of a step."""

    step: str
    attempt: int
    is_request: bool = False


class StartTimer(msgspec.Struct, frozen=True):
    """Start a timer."""

    step: str
    attempt: int
    kind: TimerKind
    delay_sec: float


class StepEvent(msgspec.Struct, frozen=True):
    """Record what happened to a step."""

    step: str
    kind: StepEventKind
    attempt: int
    reason: str | None = None
    branch: str | None = None


class EndRun(msgspec.Struct, frozen=True):
    """Record that the run has ended."""

    outcome: RunOutcome
    reason: str


Effect = SubmitAction | OpenRequest | Withdraw | StartTimer | StepEvent | EndRun


def new_run(definition: Definition) -> Run:
    """Return a run in which every step is waiting."""
    return Run(steps={name: StepState() for name in definition.steps})


def to_step_event(outcome: StepOutcome) -> StepEventKind:
    """Return the kind of event that reports a step which did not succeed."""
    events: dict[str, StepEventKind] = {"denied": "denied", "expired": "timed_out", "withdrawn": "withdrawn"}
    return events.get(outcome, "failed")


def to_run_outcome(outcome: StepOutcome | None) -> Literal["denied", "expired", "failed"]:
    """Return the outcome of a run that is ended by a step with this outcome."""
    if outcome == "denied":
        return "denied"
    if outcome == "expired":
        return "expired"
    return "failed"
