"""The state of a workflow run, and the ids of its jobs and requests. One key per run. Pure."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.policies.documents.definition import Absent, Definition, Lost, Unclear
from sluicegate.policies.workflows.library import definition_of
from sluicegate.policies.workflows.results import Values
from sluicegate.policies.workflows.run import Run
from sluicegate.processors.turn.turn import ERASED, Card, Turn
from sluicegate.schemas.errors import BadPayload, InvariantBroken, KeyErased, SealingError
from sluicegate.schemas.ids import derived_id
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.records import Sealed

ID_CHARS_MAX: Final = 200
"""How long a job id may be."""
BEGUN: Final = "begun"
RUN_STATE: Final = "run"
FORGET: Final = "forget"
"""The timer that deletes the state of a finished run."""


class RunCard(Card, kw_only=True):
    """What stays of a run forever: that it has begun, and the number of its last event."""

    begun: bool = False


RunTurn = Turn[RunCard]


class Begun(msgspec.Struct, kw_only=True):
    """What a run began with. It keeps this definition, whatever the policy says later."""

    workflow: str
    documents: str
    """The workflow and the workflows it contains, as canonical JSON."""
    trigger: Sealed
    agent_id: str
    at_ms: int
    on_behalf_of: str | None = None
    correlation_id: str | None = None


class Returned(msgspec.Struct):
    """The reviewed result of an action, or None as output if it was not released."""

    job_id: str
    output: Sealed | None


class Obeyed(msgspec.Struct):
    """A command that a run has carried out, so that a copy of it has no effect."""

    forget_at_ms: int


class Known:
    """A run from the state, with its definition and its values."""

    def __init__(self, turn: RunTurn, begun: Begun, run: Run) -> None:
        self.turn, self.begun, self.run = turn, begun, run
        self.definition: Definition = definition_of(begun.documents, begun.workflow)
        self.values = Values(self.definition, lambda: opened(turn, begun.trigger), self._result)

    def _result(self, name: str) -> Any:
        found = self.turn.get(result_name(name), Returned)
        if found is None:
            raise Absent(f"`{name}` has no result")
        if found.output is None:
            raise Lost(f"the result of `{name}` was not released")
        return opened(self.turn, found.output)

    def save(self) -> None:
        """Write the state of the run."""
        self.turn.put(RUN_STATE, self.run)

    def job_id(self, step: str, attempt: int) -> str:
        """The id of the job for one attempt of a step."""
        return job_id(self.turn.key, step, attempt)

    def request_id(self, step: str, attempt: int) -> str:
        """The id of the run's own approval request for a step."""
        return derived_id("request", "step", self.turn.key, step, attempt)

    def step_of(self, job: str) -> tuple[str, int] | None:
        """The step and attempt of a job; None unless it is the last attempt of its step."""
        for name, state in self.run.steps.items():
            if state.attempt and self.job_id(name, state.attempt) == job:
                return name, state.attempt
        return None


def known(turn: RunTurn) -> Known | None:
    """The run of this key; None before it begins and after it is deleted. Raises InvariantBroken if half is missing."""
    begun, run = turn.get(BEGUN, Begun), turn.get(RUN_STATE, Run)
    if begun is None and run is None:
        return None
    if begun is None or run is None:
        raise InvariantBroken(f"half of the state of run `{turn.key}` is missing; stop and run `sluicegate verify`")
    return Known(turn, begun, run)


def job_id(run_id: str, step: str, attempt: int) -> str:
    """The id of the job for one attempt of a step: readable, unless that would be too long."""
    text = f"{run_id}/{step}/{attempt}"
    return text if len(text) <= ID_CHARS_MAX else derived_id("job", run_id, step, attempt)


def result_name(step: str) -> str:
    """The name of the entry with a step's result."""
    return f"result/{step}"


def opened(turn: RunTurn, sealed: Sealed) -> Any:
    """The content of an envelope. Raises Lost if it was erased, Unclear if it is not JSON."""
    try:
        return parse_strict(turn.control.keys.open(sealed)[0])
    except KeyErased:
        raise Lost(ERASED) from None
    except (SealingError, BadPayload) as problem:
        raise Unclear(str(problem)) from None
