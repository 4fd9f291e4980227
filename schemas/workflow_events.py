"""The events of workflow runs: the trigger that starts a run, the commands that steer it, and its journal."""

from typing import Annotated

from sluicegate.schemas.records import (
    AgentId,
    Attempt,
    CommandId,
    Context,
    CorrelationId,
    Event,
    JobId,
    Journal,
    OnBehalfOf,
    Parents,
    PolicyDigest,
    PolicySnapshot,
    Reason,
    RequestId,
    RunAction,
    RunId,
    RunOutcome,
    Sealed,
    StepEventKind,
    Tenant,
    UserSource,
)

TriggerName = Annotated[str, "what happened, such as support.refund.requested; chooses the workflow"]
Workflow = Annotated[str, "name of the workflow"]


class Trigger(Event, kw_only=True):
    """Something happened that starts a workflow; signed by the agent that saw it."""

    run_id: Annotated[str, "id of the new run, chosen by the writer and used once; key of this record"]
    trigger: TriggerName
    agent_id: AgentId
    payload: Annotated[Sealed, "what is known about it, as a JSON object, encrypted"]
    tenant: Tenant
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    correlation_id: CorrelationId | None = None
    parents: Parents = []


class RunCommand(Event, kw_only=True):
    """Somebody steers a run; signed by an operator, or, to cancel it, by the agent that started it."""

    run_id: RunId
    command_id: CommandId
    action: RunAction
    step: Annotated[str | None, "for retry: the step to continue from"] = None
    reason: Annotated[str | None, "why, in an operator's words; an agent's are in its context"] = None
    context: Context | None = None


class RunStarted(Journal, kw_only=True):
    """A run started. It keeps the workflow definition that it started with."""

    run_id: RunId
    workflow: Workflow
    trigger: TriggerName
    agent_id: AgentId
    definition_hash: Annotated[str, "SHA-256 in hex over the canonical JSON of the workflow and of those it uses"]
    policy_snapshot: PolicySnapshot
    policy_digest: PolicyDigest
    steps: Annotated[list[str], "names of all steps"]
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    correlation_id: CorrelationId | None = None


class StepChanged(Journal, kw_only=True):
    """Something happened to a step of a run."""

    run_id: RunId
    workflow: Workflow
    step: Annotated[str, "name of the step; empty for the whole run"]
    change: StepEventKind
    attempt: Attempt
    job_id: JobId | None = None
    request_id: RequestId | None = None
    reason: Reason | None = None
    branch: Annotated[str | None, "for a condition: the branch taken"] = None
    is_unclear: Annotated[bool, "for a condition: whether its expressions have not chosen a branch"] = False


class RunChanged(Journal, kw_only=True):
    """A run was steered."""

    run_id: RunId
    workflow: Workflow
    action: RunAction
    by: Annotated[str, "verified key id of who did it"]
    step: Annotated[str | None, "for retry: the step that it continues from"] = None
    reason: Reason | None = None


class RunEnded(Journal, kw_only=True):
    """A run ended."""

    run_id: RunId
    workflow: Workflow
    outcome: RunOutcome
    reason: Reason | None = None
    output: Annotated[Sealed | None, "reviewed result of the last action, encrypted for the agent that started it"] = (
        None
    )
    took_ms: Annotated[int, "duration of the run, in milliseconds"] = 0
