"""The model of a workflow file: its trigger, its steps and its timeouts.

All types of step share the model `WorkflowStep`. `workflows.checks` checks which keys each type may have.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from pydantic import Field, PlainValidator

from sluicegate.files.models import InvalidValue, StrictModel
from sluicegate.files.names import STEP
from sluicegate.policies.documents.definition import StepTimeout, StepType
from sluicegate.policies.documents.desk import APPROVALS_MAX
from sluicegate.policies.parsing.fields import Name, Patterns, Seconds, Tag, Text, Version

STEPS_MAX: Final = 200
"""How many steps a workflow may have, including its subworkflows."""
BRANCHES_MAX: Final = 20
"""How many branches a condition may have."""
FIELDS_MAX: Final = 100
"""How many names an input or an output may have."""
ATTEMPTS_MAX: Final = 20
"""How many attempts an action may have."""


def _check_wait_for(value: Any) -> Any:
    if value in ("all", "any") or (type(value) is int and value >= 1):
        return value
    raise InvalidValue(f"`{str(value)[:40]}` is not a number of steps", "write `all`, `any` or a number")


StepName = Annotated[str, Field(pattern=STEP)]
Expressions = Annotated[dict[Text, Text], Field(max_length=FIELDS_MAX)]
"""Names with the expressions for their values."""


class BranchEntry(StrictModel):
    """A branch of a condition. The one without ``when`` is the default."""

    when: Text | None = None
    next: StepName


class RetryEntry(StrictModel):
    """How many attempts an action has, and how long it waits before the second one."""

    attempts: Annotated[int, Field(ge=2, le=ATTEMPTS_MAX)]
    backoff_sec: Seconds
    factor: Annotated[float, Field(ge=1, le=10)] = 2.0


class WorkflowStep(StrictModel):
    """One step of a workflow."""

    type: StepType
    depends_on: list[StepName] = []
    next: StepName | None = None
    timeout_sec: Seconds | None = None
    on_timeout: StepTimeout | None = None
    topic: Name | None = None
    risk_tags: list[Tag] = []
    constraints: dict[str, Any] = {}
    input: Expressions | None = None
    output: Expressions | None = None
    confidence: Text | None = None
    retry: RetryEntry | None = None
    reason: Text | None = None
    approvals: Annotated[int, Field(ge=1, le=APPROVALS_MAX)] | None = None
    branches: Annotated[dict[Name, BranchEntry], Field(max_length=BRANCHES_MAX)] = {}
    steps: list[StepName] = []
    wait_for: Annotated[Literal["all", "any"] | int, PlainValidator(_check_wait_for)] = "all"
    wait_sec: Seconds | None = None
    workflow: Name | None = None
    undoes: StepName | None = None


class WorkflowDocument(StrictModel):
    """A workflow: its trigger, its steps, and how long it may take."""

    version: Version | None = None
    name: Name
    trigger: Name
    agents: Patterns | None = None
    """The agents that may start it; any agent if it is not set."""
    timeout_sec: Seconds | None = None
    on_timeout: StepTimeout | None = None
    steps: Annotated[dict[StepName, WorkflowStep], Field(min_length=1, max_length=STEPS_MAX)]
