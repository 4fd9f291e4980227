"""Compute the values of a run: the results of its steps, and the payload of the next action. Pure.

An action without `input` receives the trigger's payload, merged with the results of the steps directly before it:

    >>> from sluicegate.policies.workflows.run import new_run
    >>> check = Step(name="check", type="action", workflow="refund")
    >>> pay = Step(name="pay", type="action", workflow="refund", depends_on=("check",))
    >>> definition = Definition(name="refund", trigger="refund.wanted", steps={"check": check, "pay": pay})
    >>> run = new_run(definition)
    >>> run.steps["check"].outcome = "done"
    >>> values = RunValues(definition, trigger=lambda: {"order": 17}, result=lambda name: {"amount": 45})
    >>> values.build_payload(run, pay)
    {'order': 17, 'amount': 45}

Values are computed on demand from the results that output review has released, so the same log always gives the same
values. A value that is not available raises `ExpressionError`, for example if a step has no result or a key was erased.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

from sluicegate.policies.documents.definition import Definition, ExpressionError, Step, ValueAbsentError, ValueLostError
from sluicegate.policies.workflows.run import Run
from sluicegate.policies.workflows.when import parse

PASS_THROUGH_TYPES: Final = ("condition", "approval", "wait")
"""Steps without their own result. They pass on the result of the step before."""
INTEGER_MAX: Final = 10**34
"""Whole numbers below this limit become ints, because a float would change the last digits of a long id."""


class LazyMapping(Mapping[str, Any]):
    """A mapping whose values are computed on access.

    A value that raises ExpressionError is missing; ValueLostError propagates.
    """

    def __init__(self, factories: Mapping[str, Callable[[], Any]]) -> None:
        self._factories = factories

    def __getitem__(self, name: str) -> Any:
        try:
            return self._factories[name]()
        except ValueLostError:
            raise  # `has` must not claim that there was no value
        except ExpressionError:
            raise KeyError(name) from None

    def __iter__(self) -> Iterator[str]:
        return (name for name in self._factories if name in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)


class RunValues:
    """Computes the values of one run.

    ``trigger`` returns the payload that started the run, and ``result`` returns the reviewed result of the action with
    a given name. Both functions may raise ExpressionError.
    """

    def __init__(self, definition: Definition, trigger: Callable[[], Any], result: Callable[[str], Any]) -> None:
        self._definition = definition
        self._trigger = trigger
        self._read_result = result
        self._cache: dict[tuple[str, str, int], Any] = {}

    def get_trigger(self) -> Any:
        """Return the payload that started the run. Raises ExpressionError when it cannot be read."""
        return self._trigger()

    def get_result(self, run: Run, name: str) -> Any:
        """Return a step's reviewed result, shaped by its ``output``.

        Raises ExpressionError, and ValueAbsentError without a result.
        """
        step = self._definition.steps[name]
        if step.type != "parallel" or run.steps[name].outcome != "done":
            return _to_plain_json(self._get_lazy_result(run, step))
        results = {}
        for child in self._list_result_steps(step):
            with suppress(ValueAbsentError):
                results[child] = self.get_result(run, child)
        return results

    def build_names(self, run: Run, step: Step) -> Mapping[str, Any]:
        """Return the names that expressions of a step may use: ``result``, ``steps`` and ``trigger``."""
        return self._build_scope(run, step.parent, lambda: self._get_previous_result(run, step))

    def _build_scope(self, run: Run, parent: str | None, result: Callable[[], Any]) -> Mapping[str, Any]:
        """Return the names for an expression inside the subworkflow step ``parent``, or at the top level for None."""

        def make_step_factory(name: str) -> Callable[[], Any]:
            return lambda: LazyMapping({"result": lambda: self._get_lazy_result(run, self._definition.steps[name])})

        prefix = "" if parent is None else f"{parent}."
        siblings = [sibling for sibling in self._definition.steps.values() if sibling.parent == parent]
        steps = LazyMapping(
            {sibling.name.removeprefix(prefix): make_step_factory(sibling.name) for sibling in siblings}
        )
        return LazyMapping(
            {"result": result, "steps": lambda: steps, "trigger": lambda: self._get_start_payload(run, parent)}
        )

    def build_payload(self, run: Run, step: Step) -> dict[str, Any]:
        """Build an action's payload: its ``input``, else all results before it merged over the trigger payload.

        Raises ExpressionError when an expression has no value.
        """
        if step.input is not None:
            names = self.build_names(run, step)
            return {name: _to_plain_json(expression.value(names)) for name, expression in step.input.items()}
        merged = _to_mapping("trigger", self._get_start_payload(run, step.parent))
        for name in self._find_input_steps(run, step):
            with suppress(ValueAbsentError):  # other errors propagate, so stale data is never used silently
                if step.undoes:
                    result = _to_plain_json(self._get_compensated_result(run, step))
                else:
                    result = self.get_result(run, name)
                merged |= _to_mapping(name, result)
        return merged

    def predict_payload(self, run: Run, step: Step) -> dict[str, Any] | None:
        """Return the payload of an action that has not started; None if a step that is not over can still change it."""
        try:
            return self.build_payload(run, step) if self._is_input_final(run, step) else None
        except (ExpressionError, TypeError, ValueError):
            return None

    def _is_input_final(self, run: Run, step: Step) -> bool:
        steps = self._definition.steps
        if step.parent is not None and not self._is_input_final(run, steps[step.parent]):
            return False
        paths = [path for expression in (step.input or {}).values() for path in parse(expression.text).paths]
        prefix = "" if step.parent is None else f"{step.parent}."
        named = [prefix + str(path[1]) if path[1:] else "" for path in paths if path[0] == "steps"]
        if not all(name in steps and run.steps[name].phase == "over" for name in named):
            return False
        uses_previous = step.input is None or any(path[0] == "result" for path in paths)
        stack, visited = [step] if uses_previous else [], set()
        while stack:
            current = stack.pop()
            if current.is_successor and not current.depends_on and run.steps[current.name].input_step is None:
                return False  # it gets the result of whichever step leads to it
            for name in self._find_predecessors(run, current):
                if run.steps[name].phase == "over" or name in visited:
                    continue
                if steps[name].type not in PASS_THROUGH_TYPES:
                    return False
                visited.add(name)
                stack.append(steps[name])
        return True

    def _get_start_payload(self, run: Run, parent: str | None) -> Any:
        """Return the payload that started the run, or the input of the subworkflow."""
        if parent is None:
            return self._trigger()
        step = self._definition.steps[parent]
        return self._memoize("input", run, step, lambda: self.build_payload(run, step))

    def _get_previous_result(self, run: Run, step: Step) -> Any:
        """Return the result of the only step before a step. Raises ExpressionError unless there is exactly one."""
        if step.undoes is not None:
            return self._get_compensated_result(run, step)
        before = self._find_predecessors(run, step)
        if len(before) != 1:
            raise ExpressionError(f"`{step.name}` comes after {len(before)} steps; name one: `steps.NAME.result`")
        return self._get_lazy_result(run, self._definition.steps[before[0]])

    def _get_lazy_result(self, run: Run, step: Step) -> Any:
        if step.type in PASS_THROUGH_TYPES:
            return self._get_previous_result(run, step)
        if run.steps[step.name].outcome != "done":
            raise ValueAbsentError(f"`{step.name}` has no result")
        if step.type == "parallel":
            return LazyMapping(
                {
                    name: _defer(self._get_lazy_result, run, self._definition.steps[name])
                    for name in self._list_result_steps(step)
                }
            )
        return self._memoize("result", run, step, lambda: self._compute_result(run, step))

    def _memoize(self, kind: str, run: Run, step: Step, factory: Callable[[], Any]) -> Any:
        """Compute a value once per attempt, and cache it.

        Without the cache, a chain of steps whose `output` each reads the previous result twice takes exponential time.
        """
        key = (kind, step.name, run.steps[step.name].attempt)
        if key not in self._cache:
            self._cache[key] = factory()
        return self._cache[key]

    def _compute_result(self, run: Run, step: Step) -> Any:
        if step.type == "subworkflow":
            return self._compute_subworkflow_result(run, step)
        raw = self._read_result(step.name)
        if step.output is None:
            return raw
        return self._evaluate_output(step, self._build_scope(run, step.parent, lambda: raw))

    def _compute_subworkflow_result(self, run: Run, step: Step) -> Any:
        """Return the ``output`` of a subworkflow, else the result of its last finished action."""
        last = self.find_last_step(run, step.name)
        if step.output is not None:
            return self._evaluate_output(
                step, self._build_scope(run, step.name, lambda: self._get_last_result(run, last))
            )
        return self._get_last_result(run, last)

    def _get_last_result(self, run: Run, name: str | None) -> Any:
        if name is None:
            raise ValueAbsentError("none of its actions has finished")
        return self._get_lazy_result(run, self._definition.steps[name])

    def find_last_step(self, run: Run, parent: str | None) -> str | None:
        """Return the last step, of a subworkflow or of the run, in which an action finished and was not undone."""
        for name in reversed(run.finished):
            step = self._definition.steps[name]
            while step.parent != parent and step.parent is not None:
                step = self._definition.steps[step.parent]
            if step.parent == parent and run.steps[name].outcome == run.steps[step.name].outcome == "done":
                return step.name
        return None

    def _get_compensated_result(self, run: Run, step: Step) -> Any:
        """Return the result of the action that a `compensate` step undoes.

        The action's outcome is not checked: an action that was withdrawn or timed out can still have finished.
        """
        undone = self._definition.steps[str(step.undoes)]
        return self._memoize("result", run, undone, lambda: self._compute_result(run, undone))

    def _list_result_steps(self, parallel: Step) -> list[str]:
        """Return the steps in a parallel step that have their own result."""
        return [name for name in parallel.steps if self._definition.steps[name].type not in PASS_THROUGH_TYPES]

    def _find_predecessors(self, run: Run, step: Step) -> tuple[str, ...]:
        """Return a step's dependencies or, if it has none, the step that led to it.

        A step that a parallel step has started gets the predecessors of that parallel step.
        """
        before = run.steps[step.name].input_step
        if step.depends_on or before is None:
            return step.depends_on
        leader = self._definition.steps[before]
        return self._find_predecessors(run, leader) if step.name in leader.steps else (before,)

    def _find_input_steps(self, run: Run, step: Step) -> tuple[str, ...]:
        """Return the steps whose results an action receives, looking through pass-through steps."""
        if step.undoes is not None:
            return (step.undoes,)
        input_steps: dict[str, None] = {}
        for name in self._find_predecessors(run, step):
            before = self._definition.steps[name]
            input_steps |= dict.fromkeys(
                self._find_input_steps(run, before) if before.type in PASS_THROUGH_TYPES else (name,)
            )
        return tuple(input_steps)

    def _evaluate_output(self, step: Step, names: Mapping[str, Any]) -> dict[str, Any]:
        return {name: _to_plain_json(expression.value(names)) for name, expression in (step.output or {}).items()}


def _defer(factory: Callable[[Run, Step], Any], run: Run, step: Step) -> Callable[[], Any]:
    return lambda: factory(run, step)


def _to_mapping(name: str, value: Any) -> dict[str, Any]:
    return dict(value) if isinstance(value, Mapping) else {name: value}


def _to_plain_json(value: Any) -> Any:
    """Convert a value to plain JSON: expressions return Decimals and lazy mappings."""
    if isinstance(value, Decimal):
        return int(value) if value == value.to_integral_value() and abs(value) < INTEGER_MAX else float(value)
    if isinstance(value, Mapping):
        return {name: _to_plain_json(item) for name, item in value.items()}
    return [_to_plain_json(item) for item in value] if isinstance(value, list) else value
