"""The stored state of a workflow run, and the ids of its jobs and requests. Each run has its own key. Pure.

A run has an entry for what it began with (`RunStart`), one for its progress (`Run`), and one for the result of each
action (`StepResult`). `load_run` brings them together.

A job's id is made of the run id, the step and the attempt:

    >>> job_id("run-7", "send_refund", 1)
    'run-7/send_refund/1'
"""

from __future__ import annotations

from functools import cached_property
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.definition import Definition, ExpressionError, ValueAbsentError, ValueLostError
from sluicegate.policies.workflows.guards import Guards
from sluicegate.policies.workflows.library import load_definition
from sluicegate.policies.workflows.results import RunValues
from sluicegate.policies.workflows.run import Run
from sluicegate.processors.base.context import ERASED_REASON, ProcessorState, StepContext
from sluicegate.schemas.errors import BadPayload, InvariantBroken, KeyErased, SealingError
from sluicegate.schemas.events import Ancestor, UserSource
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.records import Sealed

ID_CHARS_MAX: Final = 200
"""How long a job id may be."""
START_ENTRY: Final = "begun"
RUN_ENTRY: Final = "run"
CLEANUP_TIMER: Final = "forget"
"""The timer that deletes the state of a finished run. Before the run's end, it limits or renews a wait for review."""


class RunState(ProcessorState, kw_only=True):
    """The state that is kept for a run forever: that it has begun, and the sequence number of its last event."""

    begun: bool = False


RunContext = StepContext[RunState]


class CallingJob(msgspec.Struct):
    """The job of an agent that has called a workflow as a tool. ``constraints`` are those of its grant, as JSON."""

    job_id: str
    grant_id: str
    attempt: int
    constraints: str = "{}"


class RunStart(msgspec.Struct, kw_only=True):
    """What a run began with. The run keeps this definition of its workflow, even if a later policy changes it."""

    workflow: str
    documents: str
    """The workflow and the workflows it contains, as canonical JSON."""
    trigger: Sealed
    agent_id: str
    at_ms: int
    on_behalf_of: str | None = None
    user_source: UserSource = "agent"
    correlation_id: str | None = None
    ancestors: tuple[Ancestor, ...] = ()
    """What the parents of its trigger have led to."""
    job: CallingJob | None = None
    session: Sealed | None = None
    """The session of that job, which has the user's message."""
    message_tags: tuple[str, ...] = ()
    """What the gate has found in that job's incoming message, whether an adapter or a lookup has supplied it."""


class StepResult(msgspec.Struct):
    """The result of an action. ``output`` is None unless output review has released all of it."""

    job_id: str
    output: Sealed | None


class ExecutedCommand(msgspec.Struct):
    """A command that a run has carried out, so that a replay of it has no effect."""

    forget_at_ms: int


class LoadedRun:
    """A run loaded from the state, with its definition and its values."""

    def __init__(self, ctx: RunContext, start: RunStart, run: Run) -> None:
        self.ctx, self.start, self.run = ctx, start, run
        self.is_silence_enough = False
        """Whether the current input is an expiry that the desk would have accepted as an approval by timeout."""
        self.definition: Definition = load_definition(start.documents, start.workflow)
        self.values = RunValues(self.definition, lambda: open_json(ctx, start.trigger), self._load_result)

    def _load_result(self, name: str) -> Any:
        result = self.ctx.get(result_name(name), StepResult)
        if result is None:
            raise ValueAbsentError(f"`{name}` has no result")
        if result.output is None:
            raise ValueLostError(f"the result of `{name}` was not released")
        return open_json(self.ctx, result.output)

    @property
    def has_lost_records(self) -> bool:
        """Whether the run was open when the log lost records. It may then have gone further than its state says."""
        loss = self.ctx.control.state.loss
        return loss is not None and self.start.at_ms < loss.appended_at_ms

    @cached_property
    def guards(self) -> Guards:
        """Says which approvals the run's actions have, and which they owe."""
        return Guards(self.definition, self.run)

    def save(self) -> None:
        """Write the state of the run."""
        self.ctx.put(RUN_ENTRY, self.run)

    def job_id(self, step: str, attempt: int) -> str:
        """Return the id of the job for one attempt of a step."""
        return job_id(self.ctx.key, step, attempt)

    def request_id(self, step: str, attempt: int) -> str:
        """Return the id of the run's own approval request for a step."""
        return request_id(self.ctx.key, step, attempt)

    def find_step(self, job: str) -> tuple[str, int] | None:
        """Return the step and attempt of a job; None unless it is the last attempt of its step."""
        for name, state in self.run.steps.items():
            if state.attempt and self.job_id(name, state.attempt) == job:
                return name, state.attempt
        return None


def load_run(ctx: RunContext) -> LoadedRun | None:
    """Load the run of this key; None before it begins or after deletion. Raises InvariantBroken if partly missing."""
    start, run = ctx.get(START_ENTRY, RunStart), ctx.get(RUN_ENTRY, Run)
    if start is None and run is None:
        return None
    if start is None or run is None:
        raise InvariantBroken(f"half of the state of run `{ctx.key}` is missing; stop and run `sluicegate verify`")
    return LoadedRun(ctx, start, run)


def job_id(run_id: str, step: str, attempt: int) -> str:
    """Return the id of the job for one attempt of a step: readable, unless that would be too long."""
    text = f"{run_id}/{step}/{attempt}"
    return text if len(text) <= ID_CHARS_MAX else derive_id("job", run_id, step, attempt)


def request_id(run_id: str, step: str, attempt: int) -> str:
    """Return the id of a run's own approval request for one attempt of a step."""
    return derive_id("request", "step", run_id, step, attempt)


def result_name(step: str) -> str:
    """Return the name of the entry with a step's result."""
    return f"result/{step}"


def to_json(value: Any) -> bytes:
    """Encode a value as JSON with sorted keys, so that running a step again gives the same bytes."""
    return msgspec.json.encode(value, order="sorted")


def open_json(ctx: RunContext, sealed: Sealed) -> Any:
    """Decrypt and parse an envelope. Raises ValueLostError if it was erased, ExpressionError if it is not JSON."""
    try:
        return parse_strict(ctx.control.keys.open(sealed)[0])
    except KeyErased:
        raise ValueLostError(ERASED_REASON) from None
    except (SealingError, BadPayload) as problem:
        raise ExpressionError(str(problem)) from None
