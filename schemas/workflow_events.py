"""The events of workflow runs: what starts a run, the commands that steer it, its journal, and what it returns."""

from typing import Annotated

from sluicegate.schemas.job_events import Classes, Interrupted, MarkContexts, ReviewRule, WorkerEvent
from sluicegate.schemas.records import (
    AgentId,
    Ancestor,
    Attempt,
    Choice,
    CommandId,
    Context,
    CorrelationId,
    Event,
    GrantId,
    JobId,
    JobTopic,
    Journal,
    OnBehalfOf,
    OutputHash,
    Parents,
    Payload,
    PolicyDigest,
    PolicySnapshot,
    Reason,
    RedactionDetail,
    RequestId,
    RunAction,
    RunId,
    RunOutcome,
    SafetyDecision,
    Sealed,
    StepEventKind,
    Succeeded,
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


class RunGranted(Event, kw_only=True):
    """The gate has granted a job that starts a workflow. It takes the place of that job's `Grant`, and of a trigger."""

    job_id: JobId
    agent_id: AgentId
    grant_id: GrantId
    attempt: Attempt
    topic: JobTopic
    payload: Payload
    constraints: Annotated[str, "constraints of the grant, which bind every step of the run, as canonical JSON"] = "{}"
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    correlation_id: CorrelationId | None = None
    ancestors: Annotated[list[Ancestor], "the agents and users from which the job was handed on"] = []
    session: Annotated[Sealed | None, "the job's session, with the message that the steps' reviewers see"] = None
    message_tags: Annotated[list[str], "the job's tags about its incoming message, which its steps get too"] = []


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
    calling_job_id: Annotated[str | None, "the agent's job, if the agent has called the workflow as a tool"] = None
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
    output: Annotated[
        Sealed | None, "the reviewed result, encrypted for the agent that sent the trigger; a calling job has its own"
    ] = None
    output_safety_decision: Annotated[SafetyDecision | None, "what output review has decided about `output`"] = None
    took_ms: Annotated[int, "duration of the run, in milliseconds"] = 0


class RunOutput(WorkerEvent, kw_only=True):
    """What a run returns, before output review. Its `worker_id` is the id of the run."""

    succeeded: Succeeded
    output: Annotated[Sealed, "the returned JSON, encrypted with a key that no agent gets"]
    output_hash: OutputHash
    output_size_bytes: Annotated[int, "size of the returned JSON, in bytes"]
    interrupted: Interrupted = False
    reviewed_as: Annotated[str | None, "job topic of the action that has produced the result; its rule applies"] = None
    queue: Annotated[str | None, "the queue that the rules of that action ask, if any"] = None
    step_topics: Annotated[list[str], "job topics of all actions that have a result; their scanners read it too"] = []
    ancestors: Annotated[list[Ancestor], "only without a job: who has started the run, and the agents before"] = []


class RunOutputReviewed(Journal, kw_only=True):
    """Output review has released, held or withheld the output of a run that a trigger has started."""

    run_id: RunId
    topic: Annotated[str, "job topic of the action that has produced the result"]
    is_held: Annotated[bool, "whether the output waits for a person; a second event then follows"]
    output_safety_decision: SafetyDecision
    rule: ReviewRule
    redaction_details: Annotated[list[RedactionDetail], "what was removed or held, and why"] = []
    policy_snapshot: PolicySnapshot
    output: Annotated[Sealed | None, "the reviewed output, encrypted; null if none may leave"] = None
    output_hash: OutputHash
    result_hash: Annotated[str, "as `output_hash`, of the reviewed output and the salt in its envelope"] = ""
    classes: Classes = []
    reason: Reason | None = None
    request_id: RequestId | None = None
    choice: Choice | None = None
    by: Annotated[str | None, "the reviewer who chose"] = None
    mark_contexts: MarkContexts = []
    observed_decision: Annotated[SafetyDecision | None, "in observe mode: what review would have decided"] = None
    observed_details: Annotated[list[RedactionDetail], "in observe mode: what it would have removed or held"] = []
