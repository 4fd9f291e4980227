"""Simulate a run of a workflow without Kafka, workers or reviewers, for `sluicegate workflow simulate`. Pure.

A *script* says what the worker or the reviewers answer for each step, and after how many seconds:

    >>> review = Step(name="review", type="approval", workflow="refund")
    >>> pay = Step(name="pay", type="action", workflow="refund", depends_on=("review",))
    >>> definition = Definition(name="refund", trigger="refund.wanted", steps={"review": review, "pay": pay})
    >>> script = {"review": Answer(verdict="approve", after_sec=600), "pay": Answer(result={}, after_sec=2)}
    >>> for event in simulate(definition, script).steps:
    ...     print(event.at_sec, event.step, event.event)
    0 review requested
    600 review approved
    600 pay started
    602 pay completed

The steps are ordered by the same `RunStateMachine` as in production. The clock starts at 0 and jumps from one event to
the next. Simultaneous events happen in the order in which they were scheduled. If an answer is due exactly at a time
limit, the timeout comes first, as it does at the desk.
"""

from __future__ import annotations

import heapq
import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final, Literal, Self

import msgspec
from pydantic import Field, model_validator

from sluicegate.files.faults import suggest
from sluicegate.files.models import InvalidValue, StrictModel, validate_part
from sluicegate.files.reading import read_source
from sluicegate.policies.documents.definition import (
    WHOLE_RUN,
    Definition,
    Expression,
    ExpressionError,
    Step,
    StepTimeout,
    ValueAbsentError,
    ValueLostError,
)
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.workflows.results import RunValues
from sluicegate.policies.workflows.run import (
    Effect,
    OpenRequest,
    Phase,
    StartTimer,
    StepEvent,
    StepOutcome,
    SubmitAction,
    Withdraw,
    new_run,
)
from sluicegate.policies.workflows.state_machine import RunStateMachine
from sluicegate.policies.workflows.steps import ACTION_TYPES

REPORTED_EVENTS: Final = (
    "started",
    "completed",
    "failed",
    "requested",
    "approved",
    "denied",
    "escalated",
    "timed_out",
)
"""The kinds of step events that a simulation reports."""
ANSWERS: Final = ("result", "verdict", "fails", "silent")


class ScriptFault(ValueError):
    """The script does not fit the workflow. The message says where, and what to do."""


class Answer(StrictModel):
    """The answer to one attempt of a step, after ``after_sec``. ``then`` is the answer after an escalation."""

    result: Any = None
    verdict: Literal["approve", "deny"] | None = None
    choice: str | None = None
    fails: Literal[True] | None = None
    silent: Literal[True] | None = None
    after_sec: Annotated[float, Field(ge=0, le=366 * 24 * 3600)] = 0
    then: Answer | None = None

    @model_validator(mode="after")
    def _check_one_answer(self) -> Self:
        answers = [name for name in ANSWERS if name in self.model_fields_set]
        if len(answers) != 1:
            problem = "no answer" if not answers else " and ".join(f"`{name}`" for name in answers)
            raise InvalidValue(problem, "give one of `result`, `verdict`, `fails` and `silent`")
        if self.then is not None and self.then.verdict is None and self.then.silent is None:
            raise InvalidValue("`then` is answered by people, who do no work", "give `verdict`, or `silent`")
        return self


Script = Mapping[str, Answer | list[Answer]]
"""The answers by step; a list has one answer for each attempt."""


def read_script(file: str, text: str) -> Script:
    """Parse a script from a file's text. Raises PolicyFaults, with line numbers."""
    source = read_source(file, text)
    script: dict[str, Answer | list[Answer]] = {}
    document = {} if source.root is None else source.root.to_plain()
    for name, entry in document.items() if isinstance(document, dict) else ():
        if isinstance(entry, list):
            attempts = [validate_part(source, Answer, (name, position), value) for position, value in enumerate(entry)]
            script[name] = [answer for answer in attempts if answer is not None]
        elif (answer := validate_part(source, Answer, (name,), entry)) is not None:
            script[name] = answer
    if source.faults:
        raise PolicyFaults(source.faults)
    return script


class SimulatedEvent(msgspec.Struct, frozen=True):
    """An event of a simulated step, in seconds after the start."""

    step: str
    event: str
    at_sec: float


class SimulationResult(msgspec.Struct, frozen=True):
    """The outcome of a simulated run, or what it waits for, and all events."""

    outcome: str
    steps: list[SimulatedEvent]


def simulate(definition: Definition, script: Script, payload: Mapping[str, Any] | None = None) -> SimulationResult:
    """Run a workflow with a script. ``payload`` is the trigger payload; None if it is not given. Raises ScriptFault."""
    steps = (*definition.steps, _get_run_name(definition))
    unknown = next((name for name in script if name not in steps), None)
    if unknown is not None:
        raise ScriptFault(f"there is no step `{unknown}` in `{definition.name}`; {suggest(unknown, steps)}")
    return _Simulation(definition, script, payload).run()


def _get_run_name(definition: Definition) -> str:
    """Return the name under which the run itself is listed; it is prefixed if a step has the workflow's name."""
    return definition.name if definition.name not in definition.steps else f"workflow.{definition.name}"


class _UnspecifiedPayload(Mapping[str, Any]):
    """Stands in for a trigger payload that the user did not give. Any of its values may exist, but none can be read."""

    def __getitem__(self, name: str) -> Any:
        raise _UnspecifiedValue(f"the script does not give `{name}` of `trigger`")

    def __iter__(self) -> Iterator[str]:
        return iter(())

    def __len__(self) -> int:
        return 0


class _UnspecifiedValue(ValueLostError):
    """The run needs a value that the simulation was not given."""


class _Simulation:
    """One simulated run. It carries out the state machine's effects, and feeds the script's answers back as events."""

    def __init__(self, definition: Definition, script: Script, payload: Mapping[str, Any] | None) -> None:
        self._definition, self._script = definition, script
        self._payload = payload
        self._is_probing_input = False
        self._results: dict[str, Any] = {}
        self._answer_counts: Counter[str] = Counter()
        self._last_answers: dict[str, Answer] = {}
        self._events: list[SimulatedEvent] = []
        self._scheduled: list[tuple[float, int, Callable[[], object], bool]] = []
        """A heap of future events: time, sequence number, callback, and whether it is the whole run's timer."""
        self._sequence = itertools.count()
        self._now = 0.0
        values = RunValues(definition, self._get_trigger, self._get_result)
        self._values = values
        self._machine = RunStateMachine(definition, new_run(definition), values.build_names)

    def run(self) -> SimulationResult:
        self._machine.begin()
        self._apply_effects()
        while self._scheduled and self._machine.run.outcome is None and not self._is_idle():
            self._now, _, callback, _ = heapq.heappop(self._scheduled)
            callback()
            self._apply_effects()
        return SimulationResult(self._machine.run.outcome or "waiting", self._events)

    def _is_idle(self) -> bool:
        """Whether only the run's own timeout is left, which the script would answer in the same way forever."""
        name = _get_run_name(self._definition)
        return (
            self._answer_counts[name] > 0
            and not isinstance(self._script[name], list)
            and all(of_run for _, _, _, of_run in self._scheduled)
        )

    def _get_trigger(self) -> Any:
        if self._is_probing_input and self._payload is None:
            return _UnspecifiedPayload()
        return dict(self._payload or {})

    def _get_result(self, name: str) -> Any:
        if name not in self._results:
            raise ValueAbsentError(f"`{name}` has no result")
        return self._results[name]

    def _schedule(self, sec: float, callback: Callable[[], object], *, of_run: bool = False) -> None:
        heapq.heappush(self._scheduled, (self._now + sec, next(self._sequence), callback, of_run))

    def _apply_effects(self) -> None:
        """Carry out the effects of a run. The direct results of each effect come before the next effect."""
        effects, self._machine.effects = self._machine.effects, []
        for effect in effects:
            self._apply_effect(effect)
            self._apply_effects()

    def _apply_effect(self, effect: Effect) -> None:
        machine = self._machine
        if isinstance(effect, StepEvent):
            if effect.kind in REPORTED_EVENTS:
                self._record(effect.step, effect.kind)
        elif isinstance(effect, StartTimer):
            fired = partial(machine.fired, effect.step, effect.attempt, effect.kind)
            self._schedule(effect.delay_sec, fired, of_run=effect.step == WHOLE_RUN)
        elif isinstance(effect, Withdraw) and not effect.is_request:
            self._schedule(0, lambda: machine.failed(effect.step, effect.attempt, "withdrawn", ""))
        elif isinstance(effect, SubmitAction):
            self._submit_action(effect)
        elif isinstance(effect, OpenRequest):
            self._open_request(effect)

    def _record(self, step: str, event: str) -> None:
        self._events.append(SimulatedEvent(step or _get_run_name(self._definition), event, _round_seconds(self._now)))

    def _submit_action(self, action: SubmitAction) -> None:
        reason = self._find_input_problem(self._definition.steps[action.step])
        if reason is not None:
            self._schedule(0, lambda: self._machine.input_failed(action.step, action.attempt, reason))
            return
        if action.approval is None:
            self._run_action(action)
            return

        def refuse(outcome: StepOutcome) -> None:
            self._machine.failed(action.step, action.attempt, outcome, "")

        approval = self._definition.steps[action.approval]
        self._schedule_verdict(
            action, approval, self._next_answer(approval.name, "verdict"), lambda _: self._run_action(action), refuse
        )

    def _find_input_problem(self, step: Step) -> str | None:
        """Return why an action's input cannot be computed, or None. A missing trigger payload is not a reason."""
        # Each input is tried separately, so that one that needs the trigger payload does not hide an error in another.
        inputs: list[Mapping[str, Expression] | None] = [
            {name: expression} for name, expression in (step.input or {}).items()
        ]
        self._is_probing_input = True
        try:
            for single_input in inputs or [step.input]:
                with suppress(_UnspecifiedValue):
                    self._values.build_payload(self._machine.run, msgspec.structs.replace(step, input=single_input))
        except ExpressionError as problem:
            return str(problem)
        finally:
            self._is_probing_input = False
        return None

    def _run_action(self, action: SubmitAction) -> None:
        """Simulate the grant of an action and the worker that runs it."""
        self._machine.granted(action.step, action.attempt)
        if not self._is_at(action.step, action.attempt, "running"):
            return
        answer = self._next_answer(action.step, "result")
        limit = self._definition.steps[action.step].timeout_sec
        if limit is not None and answer.after_sec >= limit:
            return  # its timeout comes first

        def finish() -> None:
            self._results[action.step] = answer.result
            if not self._machine.completed(action.step, action.attempt):
                self._results.pop(action.step, None)

        if answer.fails:
            self._schedule(
                answer.after_sec,
                lambda: self._machine.failed(action.step, action.attempt, "failed", "failed", can_retry=True),
            )
        elif not answer.silent:
            self._schedule(answer.after_sec, finish)

    def _open_request(self, request: OpenRequest) -> None:
        """Answer a request that the run opened itself. An action's `then` answers the request after its timeout."""
        step = self._definition.steps.get(request.step)
        name = _get_run_name(self._definition) if request.step == WHOLE_RUN else request.step

        def approve(choice: str | None) -> None:
            if request.choices and choice not in request.choices:
                options = ", ".join(f"`{option}`" for option in request.choices)
                raise ScriptFault(f"`{name}` asks which way to go; give its approval a `choice`: {options}")
            self._machine.resolved(request.step, request.attempt, "done", choice=choice)

        def refuse(outcome: StepOutcome) -> None:
            self._machine.resolved(request.step, request.attempt, outcome)

        if step is not None and step.type in ("approval", "condition"):
            self._schedule_verdict(request, step, self._next_answer(name, "verdict"), approve, refuse)
            return
        if step is not None and step.type in ACTION_TYPES:
            answer = self._last_answers[name].then
        else:
            # A parallel step, a subworkflow or the run has timed out. The script gives the verdict either directly or,
            # as for an action, under `then`.
            scripted = self._next_answer(name, "verdict") if name in self._script else None
            answer = scripted.then if scripted is not None and scripted.silent else scripted
        if answer is not None:
            self._schedule_verdict(request, None, answer, approve, refuse)

    def _schedule_verdict(
        self,
        request: SubmitAction | OpenRequest,
        step: Step | None,
        answer: Answer,
        approve: Callable[[str | None], None],
        refuse: Callable[[StepOutcome], None],
        *,
        is_escalated: bool = False,
    ) -> None:
        """Schedule the reviewers' answer, or else the escalation or expiry of the request.

        An escalated request has no time limit, unless the answer has a further `then`.
        """
        limit = None if step is None or (is_escalated and not answer.then) else step.timeout_sec
        if limit is not None and (answer.silent or answer.after_sec >= limit):
            on_timeout: StepTimeout | None = None if step is None else step.on_timeout
            if step is not None and on_timeout == "escalate":
                self._schedule(limit, lambda: self._escalate(request, step, answer.then, approve, refuse))
            else:
                self._schedule(limit, lambda: refuse("expired"))
        elif answer.verdict == "approve":
            self._schedule(answer.after_sec, lambda: approve(answer.choice))
        elif answer.verdict == "deny":
            self._schedule(answer.after_sec, lambda: refuse("denied"))

    def _escalate(
        self,
        request: SubmitAction | OpenRequest,
        step: Step,
        answer: Answer | None,
        approve: Callable[[str | None], None],
        refuse: Callable[[StepOutcome], None],
    ) -> None:
        if not self._is_at(request.step, request.attempt, "asked"):
            return
        self._record(step.name, "timed_out")
        self._record(step.name, "escalated")
        if answer is not None:
            self._schedule_verdict(request, step, answer, approve, refuse, is_escalated=True)

    def _is_at(self, name: str, attempt: int, phase: Phase) -> bool:
        state = self._machine.run.steps[name]
        return (state.attempt, state.phase) == (attempt, phase)

    def _next_answer(self, name: str, kind: Literal["result", "verdict"]) -> Answer:
        """Return the script's answer for the next attempt of a step. Raises ScriptFault."""
        answer = self._script.get(name)
        self._answer_counts[name] += 1
        number = self._answer_counts[name]
        if isinstance(answer, list):
            answer = answer[number - 1] if number <= len(answer) else None
        if answer is None:
            hint = "`result: {...}`" if kind == "result" else "`verdict: approve`"
            subject = f"step `{name}`" if number == 1 else f"attempt {number} of step `{name}`"
            raise ScriptFault(f"{subject} is reached, but the script has no answer for it; give it {hint}")
        if kind == "result" and answer.verdict:
            raise ScriptFault(f"step `{name}` does something; give it `result`, `fails` or `silent`")
        if kind == "verdict" and not (answer.verdict or answer.silent):
            raise ScriptFault(f"step `{name}` asks people; give it `verdict` or `silent`")
        self._last_answers[name] = answer
        return answer


def _round_seconds(sec: float) -> float:
    """Round seconds for display: 0.1 + 0.2 is 0.3."""
    sec = round(sec, 6)
    return int(sec) if sec == int(sec) else sec
