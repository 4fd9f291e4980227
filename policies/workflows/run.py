"""The state of a workflow run, and the effects that its steps ask for. `steps` has the logic. Pure."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from sluicegate.policies.documents.definition import Definition
from sluicegate.schemas.records import RunOutcome, StepEventKind

Phase = Literal["waiting", "running", "asked", "held", "retrying", "withdrawing", "over"]
"""``asked``: waits for people. ``held``: a condition that waits for an approval step. ``retrying``: failed, and will be
retried. ``withdrawing``: withdrawn; if it still takes effect, it is undone.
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
    """How often it was postponed because the agent had reached its limit."""
    predecessor: str | None = None
    """The step that has led to it."""
    input_step: str | None = None
    """The step whose result it gets, if it depends on none."""
    requesting_action: str | None = None
    """For an approval: the action whose intent carries the request to the reviewers."""
    approval: str | None = None
    """For an action: the approval that its intent asks for. Until there is an answer its phase is ``asked``."""
    is_approved: bool = False
    """For an action: whether people have approved it, which also covers its retries under ``retry``."""
    may_still_run: bool = False
    """For an action: its last attempt was submitted and may still run, even if the run no longer waits for it."""
    approval_waived: bool = False
    """For an action that is ``withdrawing``: the approval that its intent asks for is not needed any more, so it starts
    again.
    """
    may_finish_late: bool = False
    """For an action after its timeout that can be undone: it may still take effect."""
    is_effect_unknown: bool = False
    """For an action: a worker was lost while it ran, and no repeat has succeeded."""
    review_step: str | None = None
    """For a condition that is ``held``: the approval step that it waits for."""


class Run(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The state of a run.

    ``finished`` are the actions that took effect, in order; ``undone`` are those that were undone.
    """

    steps: dict[str, StepState]
    finished: list[str] = []
    undone: list[str] = []
    pending_outcome: RunOutcome | None = None
    """The outcome of the run after everything has been undone."""
    outcome: RunOutcome | None = None
    reason: str = ""
    paused: bool = False
    timeout_number: int = 0
    """The number of the current time limit of the run. It grows with each timeout and each retry."""
    awaits_continuation: bool = False
    """Whether people are being asked if the run may continue."""


class SubmitAction(msgspec.Struct, frozen=True):
    """Submit the intent of an action. With ``approval``, its request also asks for that step."""

    step: str
    attempt: int
    approval: str | None = None


class OpenRequest(msgspec.Struct, frozen=True):
    """Open a request. With ``choices``, whoever approves must choose one."""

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
    return "denied" if outcome == "denied" else "expired" if outcome == "expired" else "failed"
