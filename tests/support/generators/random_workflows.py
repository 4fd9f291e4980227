"""Random workflows as documents, and a world that answers them in any order and checks the invariants."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.definition import Definition, Step, ValueAbsentError
from sluicegate.policies.snapshot.workflow_files import read_workflows
from sluicegate.policies.workflows.graph import find_approval_chain
from sluicegate.policies.workflows.results import RunValues
from sluicegate.policies.workflows.run import (
    Effect,
    EndRun,
    OpenRequest,
    Run,
    StartTimer,
    StepEvent,
    StepOutcome,
    SubmitAction,
    Withdraw,
    new_run,
)
from sluicegate.policies.workflows.state_machine import UNSUCCESSFUL, RunStateMachine
from sluicegate.policies.workflows.steps import ACTION_TYPES

TIMEOUTS: Final = (None, None, "fail", "deny", "escalate", "continue")
INNER: Final[dict[str, Any]] = {
    "name": "inner",
    "trigger": "inner.begun",
    "steps": {
        "one": {"type": "action", "topic": "t", "next": "two"},
        "two": {"type": "approval", "reason": "two"},
        "three": {"type": "action", "topic": "t", "depends_on": ["two"]},
        "undo": {"type": "compensate", "undoes": "one", "topic": "t"},
    },
}
PLAIN: Final = {
    "name": "plain",
    "trigger": "plain.begun",
    "steps": {name: step for name, step in INNER["steps"].items() if name != "undo"},
}
REFUSED: Final = ("denied", "expired", "failed")
Stimulus = tuple[str, tuple[Any, ...]]
"""A method of `RunStateMachine` and its arguments."""


def document(rng: Random) -> dict[str, Any]:
    """A workflow of up to eight steps and what undoes them; most of them are valid."""
    steps: dict[str, dict[str, Any]] = {}
    free: list[str] = []  # steps that have no predecessor yet
    for number in range(rng.randint(1, 8)):
        name = f"s{number}"
        kinds = ["action"] * 4 + ["approval"] * 3 + ["wait", "subworkflow"] + ["condition", "parallel"] * 3
        kind = rng.choice(kinds)
        if kind in ("condition", "parallel") and len(free) < 2:
            kind = "action"
        step: dict[str, Any] = {"type": kind}
        if kind == "condition":
            step["branches"] = _branches(rng, name, steps, free)
        elif kind == "parallel":
            held = list(dict.fromkeys(_taken(rng, free) for _ in range(min(len(free), rng.randint(2, 3)))))
            step |= {"steps": held, "wait_for": rng.choice(["all", "any", 1, len(held)])}
        elif kind == "wait":
            step["wait_sec"] = 5
        elif kind == "subworkflow":
            step["workflow"] = rng.choice(["inner", "plain"])
        elif kind == "action":
            step |= {"topic": "t"} | ({"retry": {"attempts": 3, "backoff_sec": 1}} if rng.random() < 0.3 else {})
        else:
            step["reason"] = name
        if kind != "wait" and rng.random() < 0.5:
            step |= {"timeout_sec": 9}
            step |= {"on_timeout": word} if (word := rng.choice(TIMEOUTS)) else {}
        steps[name] = step
        free.append(name)
    _depend(rng, steps)
    for name in [name for name, step in steps.items() if step["type"] == "action" and rng.random() < 0.4]:
        steps[f"undo-{name}"] = {"type": "compensate", "undoes": name, "topic": "t", "timeout_sec": 9}
    run = {"timeout_sec": 50, "on_timeout": rng.choice(TIMEOUTS[2:])} if rng.random() < 0.3 else {}
    return {"name": "outer", "trigger": "outer.begun", **run, "steps": steps}


def _taken(rng: Random, free: list[str]) -> str:
    """Pop a step that has no predecessor yet. Sometimes keep it in `free`, so that it can get a second one."""
    name = free.pop(rng.randrange(len(free)))
    if not free or rng.random() < 0.15:
        free.append(name)
    return name


def _branches(rng: Random, name: str, steps: dict[str, dict[str, Any]], free: list[str]) -> dict[str, Any]:
    """Build two branches on `trigger.x`.

    Values 0 and 1 take the first, and 3 the second. 2 takes both, none or the default. An absent value is undecidable.
    The `+ 0` keeps the static check of branches from detecting this.
    """
    ways = [_taken(rng, free) for _ in range(2)]
    for way in ways:
        if rng.random() < 0.6:
            steps[way]["depends_on"] = [name]
    rest = rng.choice([{"when": "trigger.x + 0 >= 2"}, {"when": "trigger.x + 0 == 3"}, {}])
    first = {"when": f"trigger.x + 0 <= {rng.choice([1, 2])}"}
    return {"one": {**first, "next": ways[0]}, "other": {**rest, "next": ways[1]}}


def _depend(rng: Random, steps: dict[str, dict[str, Any]]) -> None:
    """Let steps depend on ones made after them, since a step leads to ones made before it."""
    names = list(steps)
    for at, name in enumerate(names):
        later = names[at + 1 :]
        if "depends_on" in steps[name]:
            continue
        if later and rng.random() < 0.4:
            steps[name]["depends_on"] = rng.sample(later, min(len(later), rng.choice([1, 1, 2])))
        elif steps[name]["type"] == "approval" and later and rng.random() < 0.2:
            steps[name]["next"] = rng.choice(later)


def definition_of(document: dict[str, Any]) -> Definition | None:
    """Compile the document as if it were read from a file. Return None if it is refused."""
    texts = {"outer.yaml": json.dumps(document)}
    return read_workflows(texts, {"inner.yaml": json.dumps(INNER), "plain.yaml": json.dumps(PLAIN)}).definitions.get(
        "outer.yaml"
    )


@dataclass
class Journal:
    """A run with all its stimuli and effects."""

    definition: Definition
    payload: dict[str, Any]
    effects: list[Effect] = field(default_factory=list)
    applied: list[Stimulus] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.results: set[str] = set()
        self.values = RunValues(self.definition, lambda: self.payload, self._result)
        self.run = new_run(self.definition)

    def _result(self, name: str) -> Any:
        if name not in self.results:
            raise ValueAbsentError(name)
        return {"x": 1}

    def apply(self, stimulus: Stimulus) -> tuple[bool, list[Effect]]:
        """Apply a stimulus.

        Return whether the run accepted it, and the effects. The run is serialized after each stimulus, as in the
        engine.
        """
        word, given = stimulus
        self.applied.append(stimulus)
        if word == "completed":
            self.results.add(given[0])
        course = RunStateMachine(self.definition, self.run, self.values.build_names)
        options = {"can_retry": True} if word == "failed" and given[2] == "failed" else {}
        taken = getattr(course, word)(*given, **options)
        self.run = msgspec.msgpack.decode(msgspec.msgpack.encode(course.run), type=Run)
        self.effects += course.effects
        return taken is not False and not isinstance(taken, str), course.effects


class RandomWorkflowWorld:
    """Tracks what a run waits for and each possible answer, and checks the invariants."""

    def __init__(self, definition: Definition, payload: dict[str, Any]) -> None:
        self.definition = definition
        self.journal = Journal(definition, payload)
        self.intents: dict[tuple[str, int], str] = {}
        """Open ones by step and attempt: `asked`, `granted`, or `withdrawn`."""
        self.requests: dict[tuple[str, int], tuple[str, ...]] = {}
        self.timers: dict[tuple[str, int, str], float] = {}
        self.acted: set[tuple[str, int]] = set()
        self.started: set[tuple[str, int]] = set()
        self.carried: dict[str, tuple[str, int]] = {}
        self.refused: set[tuple[str, int]] = set()
        self.troubled = False
        """Whether the run has received any stimulus other than a success."""
        self.apply("begin")

    @property
    def run(self) -> Run:
        return self.journal.run

    def moves(self) -> list[Callable[[], None]]:
        """Return all possible next stimuli. The first one makes progress."""
        found: list[Callable[[], None]] = []
        for (step, attempt), phase in self.intents.items():
            found += [self._move(word, step, attempt, *more) for word, *more in _ENDS[phase]]
        for (step, attempt), choices in self.requests.items():
            found.append(self._move("resolved", step, attempt, "done", "", next(iter(choices), None)))
            found += [self._move("resolved", step, attempt, word) for word in ("denied", "expired")]
        return found + [self._move("fired", *timer) for timer in self.timers]

    def _move(self, word: str, *given: Any) -> Callable[[], None]:
        return lambda: self.apply(word, *given)

    def apply(self, word: str, *given: Any) -> None:
        """Apply a stimulus and check the invariants."""
        self.troubled = self.troubled or self._troubles(word, *given)
        if word in ("completed", "failed", "postponed"):
            self.intents.pop((given[0], given[1]), None)
        elif word == "granted" and (given[0], given[1]) in self.intents:
            self.intents[given[0], given[1]] = "granted"
        elif word == "resolved":
            self.requests.pop((given[0], given[1]), None)
        elif word == "fired":
            self.timers.pop((given[0], given[1], given[2]), None)
        if word == "failed" and given[2] in ("denied", "expired"):
            self.refused.add((given[0], given[1]))
        ended, before = self.run.pending_outcome or self.run.outcome, self._awaited()
        taken, effects = self.journal.apply((word, given))
        if not taken:
            assert effects == [], f"{word} {given} was not awaited and does something"
            assert self._awaited() == before, f"{word} {given} was not awaited and changes something"
        for effect in effects:
            self._account(effect, None if word == "retry" else ended)
        self._check()

    def _awaited(self) -> bytes:
        """Serialize the run without `may_still_run`, which may change even for a stimulus that is not awaited."""
        steps = {name: msgspec.structs.replace(state, may_still_run=False) for name, state in self.run.steps.items()}
        return msgspec.msgpack.encode(msgspec.structs.replace(self.run, steps=steps))

    def _troubles(self, word: str, *given: Any) -> bool:
        if word == "failed":
            return self.intents[given[0], given[1]] not in ("withdrawn", "withdrawing")
        return word in ("cancel", "lost") or (word == "resolved" and given[2] != "done") or "timeout" in given

    def _account(self, effect: Effect, ended: str | None) -> None:
        if isinstance(effect, SubmitAction):
            self._acts(effect, ended)
        elif isinstance(effect, StepEvent) and effect.kind == "started":
            assert (effect.step, effect.attempt) not in self.started, f"{effect} twice"
            assert (effect.step, effect.attempt) not in self.refused, f"{effect} though it was refused"
            self.started.add((effect.step, effect.attempt))
            self._begins(effect.step, ended)
        elif isinstance(effect, OpenRequest):
            assert ended is None, f"{effect} after the end"
            assert (effect.step, effect.attempt) not in self.requests, f"{effect} twice"
            self.requests[effect.step, effect.attempt] = effect.choices or ()
        elif isinstance(effect, Withdraw) and effect.is_request:
            assert self.requests.pop((effect.step, effect.attempt), None) is not None, f"{effect}, which is not open"
        elif isinstance(effect, Withdraw):
            if (effect.step, effect.attempt) in self.intents:
                phase = self.intents[effect.step, effect.attempt]
                self.intents[effect.step, effect.attempt] = "withdrawing" if phase == "granted" else "withdrawn"
        elif isinstance(effect, StartTimer):
            self.timers[effect.step, effect.attempt, effect.kind] = effect.delay_sec
        elif isinstance(effect, EndRun):
            assert self.run.outcome == effect.outcome

    def _acts(self, act: SubmitAction, ended: str | None) -> None:
        assert (act.step, act.attempt) not in self.acted, f"{act} twice"
        assert not any(step == act.step for step, _ in self.intents), f"{act} while another attempt may run"
        self.acted.add((act.step, act.attempt))
        self.intents[act.step, act.attempt] = "asked"
        if self.definition.steps[act.step].type != "compensate":
            assert ended is None, f"{act} after the end"
            assert not self.run.paused, f"{act} while the run pauses"

    def _begins(self, name: str, ended: str | None) -> None:
        """A step begins after what it depends on, and before the end."""
        step = self.definition.steps[name]
        if step.type == "compensate":
            assert step.undoes in self.run.finished, f"{name} undoes what was not done"
            return
        assert ended is None, f"{name} begins after the end"
        before = [self.run.steps[item] for item in step.depends_on]
        assert all(step_state.phase == "over" for step_state in before), f"{name} begins before what it depends on"
        assert not before or any(step_state.outcome == "done" for step_state in before), f"{name} begins after nothing"
        assert not any(step_state.outcome in REFUSED for step_state in before), f"{name} begins though it was refused"
        assert not step.is_successor or self.run.steps[name].predecessor is not None, f"nothing leads to {name}"

    def _check(self) -> None:
        """The run is over and awaits nothing, or waits for something named."""
        run, steps = self.run, self.definition.steps
        if run.outcome is None:
            assert self.intents or self.requests or self.timers or run.paused, f"waits for nothing: {run}"
            return
        assert not self.requests, f"over, and people are still asked: {self.requests}"
        assert all(state.phase in ("over", "waiting", "held") for state in run.steps.values())
        undoing = {step.undoes for step in steps.values() if step.type == "compensate"}
        if run.outcome == "completed":
            assert all(run.steps[name].phase == "over" for name, step in steps.items() if step.type != "compensate")
            assert all(run.steps[name].outcome in UNSUCCESSFUL for name in run.undone), "undone, and the run completed"
            undone = [run.steps[name].outcome for name, step in steps.items() if step.undoes in run.undone]
            assert all(item == "done" for item in undone), "not undone, and the run completed"
            assert all(map(self._is_allowed, steps.values())), "a condition is done, and its approval was not given"
            acts = [name for name, step in steps.items() if step.type in ACTION_TYPES]
            left = [name for name in acts if run.steps[name].outcome == "withdrawn"]
            assert all(map(self._is_dispensable, left)), f"left out: {left}, and the run completed"
            return
        assert self.troubled, f"nothing went wrong, and the run is {run.outcome}"
        last = [name for name in reversed(dict.fromkeys(run.finished)) if name in undoing]
        assert set(run.undone) == set(last), f"undone are {run.undone}, not {last}"

    def _is_allowed(self, step: Step) -> bool:
        """Return whether a done condition's approvals are done too, by a verdict or by a timeout."""
        taken = {
            effect.branch
            for effect in self.journal.effects
            if isinstance(effect, StepEvent) and effect.step == step.name
        }
        asked = [branch.next for branch in step.branches if branch.name in taken]
        asked = [item for name in asked for item in find_approval_chain(self.definition.steps, name)]
        return self.run.steps[step.name].outcome != "done" or all(self.run.steps[n].outcome == "done" for n in asked)

    def _is_dispensable(self, name: str) -> bool:
        """Return whether the run may complete without a step: an enclosing step is parallel or has a timeout."""
        step = self.definition.steps[name]
        around = [item for item in self.definition.steps.values() if name in item.steps or item.name == step.parent]
        return any(step.steps or step.timeout_sec is not None or self._is_dispensable(step.name) for step in around)


_FAILS: Final[tuple[tuple[str, StepOutcome, str], ...]] = (("failed", "failed", "no"),)
_ENDS: Final[dict[str, tuple[tuple[Any, ...], ...]]] = {
    "asked": (("granted",), ("failed", "denied", "no"), ("failed", "expired", "late"), ("postponed", "full"), *_FAILS),
    "granted": (("completed",), ("lost",), *_FAILS),
    "withdrawn": (("failed", "withdrawn", "back"),),
    "withdrawing": (("failed", "withdrawn", "back"), ("completed",), ("lost",)),
}
"""The possible next stimuli of an intent, by phase. One that was granted may be done before its withdrawal arrives."""
