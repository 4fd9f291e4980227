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
    """One branch of a condition."""

    when: Text | None = None
    """The expression that selects this branch, such as `result.amount < 100`.

    A branch without `when` is the default.
    """
    next: StepName
    """The step that this branch leads to."""


class RetryEntry(StrictModel):
    """How often a failed action is tried, and how long the run waits between attempts."""

    attempts: Annotated[int, Field(ge=2, le=ATTEMPTS_MAX)]
    """The total number of attempts, including the first."""
    backoff_sec: Seconds
    """Seconds to wait before the second attempt."""
    factor: Annotated[float, Field(ge=1, le=10)] = 2.0
    """Each further wait is this many times as long as the previous wait."""


class WorkflowStep(StrictModel):
    """One step of a workflow. The keys for an action also apply to a `compensate` step."""

    type: StepType
    """The type of the step, which decides which other keys it may have."""
    depends_on: list[StepName] = []
    """The steps that must be over before this step starts."""
    next: StepName | None = None
    """The step that follows this step. Conditions and `compensate` steps cannot have this key."""
    timeout_sec: Seconds | None = None
    """The step's time limit in seconds. A `wait` step cannot have this key."""
    on_timeout: StepTimeout | None = None
    """What happens at the time limit: `fail` fails the step, `deny` denies it, `escalate` asks people, and `continue`
    goes on as if the step were done.
    """
    topic: Name | None = None
    """For an action: the job topic of the job that it submits."""
    risk_tags: list[Tag] = []
    """For an action: risk tags to add to the job."""
    constraints: dict[str, Any] = {}
    """For an action: constraints to put on the job."""
    input: Expressions | None = None
    """For an action or a subworkflow: maps each field of the payload to an expression.

    Without this key, an action receives the earlier results.
    """
    output: Expressions | None = None
    """For an action or a subworkflow: maps each field of the step's result to an expression."""
    confidence: Text | None = None
    """For an action: an expression that gives the job's confidence."""
    retry: RetryEntry | None = None
    """For an action: how often to try again after a failure."""
    reason: Text | None = None
    """For an approval or a condition: the explanation that reviewers see when they are asked."""
    approvals: Annotated[int, Field(ge=1, le=APPROVALS_MAX)] | None = None
    """For an approval: how many different people must approve; by default one."""
    route: Name | None = None
    """For an approval: the queue that is asked; by default the people of the actions that the approval unlocks."""
    allow_same_person: bool = False
    """For an approval: whether its approvers may also approve other steps of the same run."""
    allow_direct: bool = False
    """For an action: the rules let agents submit this job themselves on purpose, so `policy check` does not warn."""
    branches: Annotated[dict[Name, BranchEntry], Field(max_length=BRANCHES_MAX)] = {}
    """For a condition: the branches by name."""
    steps: list[StepName] = []
    """For a `parallel` step: the steps that run at the same time."""
    wait_for: Annotated[Literal["all", "any"] | int, PlainValidator(_check_wait_for)] = "all"
    """For a `parallel` step: how many of its steps must succeed. The remaining steps are then withdrawn."""
    wait_sec: Seconds | None = None
    """For a `wait` step: how many seconds to wait."""
    workflow: Name | None = None
    """For a subworkflow: the name of another workflow in the policy folder."""
    undoes: StepName | None = None
    """For a `compensate` step: the action that it undoes if the run fails, is denied or expires."""


class WorkflowDocument(StrictModel):
    """A workflow: its trigger, its steps, and how long it may take."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    name: Name
    """The workflow's name. The workflow submits its jobs as the agent `workflow/NAME`."""
    trigger: Name
    """The name with which an agent starts a run, such as `support.refund.requested`.

    Each trigger belongs to one workflow.
    """
    agents: Patterns | None = None
    """Patterns of the agents that may start the workflow; by default all agents."""
    timeout_sec: Seconds | None = None
    """The time limit of a whole run, in seconds."""
    on_timeout: StepTimeout | None = None
    """What happens at the time limit: `fail` (the default) or `deny` ends the run, `escalate` asks people, and
    `continue` lets the run go on.
    """
    steps: Annotated[dict[StepName, WorkflowStep], Field(min_length=1, max_length=STEPS_MAX)]
    """The steps by name. A name consists of letters, digits, `_` and `-`."""
