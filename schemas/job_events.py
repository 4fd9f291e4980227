"""The events of a job, from its intent to its result.

A job that is allowed and succeeds has these main events:

    Intent               the agent wants to run the job
    Decision, Granted    the gate has judged the intent, and records the grant in its journal
    Grant                the grant goes to a pool of workers
    Started, Output      a worker runs the job and returns its output
    Result               output review releases the output to the agent
    Closed               the gate records how the job ended
"""

from typing import Annotated, Final, Literal, get_args

from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.records import (
    WORDING,
    AgentId,
    AgentVersion,
    Ancestor,
    ApiReview,
    Ask,
    Asked,
    Attempt,
    AttemptOutcome,
    Choice,
    CommandId,
    ConfirmationAnswer,
    Context,
    ControlOffset,
    CorrelationId,
    CustomerTag,
    DecisionKind,
    EarlierAgentIds,
    EarlierAgents,
    EarlierApproval,
    EndKind,
    Event,
    Fact,
    GrantBasis,
    GrantedSeq,
    GrantId,
    JobHash,
    JobId,
    JobOutcome,
    JobState,
    JobTitle,
    JobTopic,
    Journal,
    JudgedTags,
    Level,
    LookedUpTexts,
    Observed,
    OfferedScopes,
    OnBehalfOf,
    OutputHash,
    Parents,
    Payload,
    Permit,
    PlanHash,
    PolicyDigest,
    PolicySnapshot,
    Pool,
    QuestionId,
    Reading,
    ReadingEvent,
    Reason,
    RedactionDetail,
    RequestId,
    RetrySafe,
    RuleError,
    RuleRef,
    RunId,
    SafetyDecision,
    Sealed,
    StartByMs,
    StopAnswer,
    StoredPart,
    SubmissionEvent,
    SubmissionSeq,
    SubmittedHash,
    Succeeded,
    Tenant,
    TermsHash,
    TrustScore,
    UserSource,
    WorkerId,
)

LATE_REPORT_MS_MAX = 70 * 3_600_000
"""How long after its deadline an agent's report is accepted: a weekend, but less than the agent API's job retention."""

Classes = Annotated[list[str], "kinds of sensitive data found in the output, sorted; never a value"]
Code = Annotated[str, "why, a machine-readable code"]
Detail = Annotated[str, WORDING, "more, for people; never payload or output"]
Interrupted = Annotated[bool, "whether the call was cancelled, refused or deferred: no success, and no failure either"]
MarkContexts = Annotated[list[int], "short hashes of the text around redaction marks; negative if not made by review"]
Parts = Annotated[list[StoredPart], "the parts of the output that are too large for the log"]
RequestKeyName = Annotated[str, "`conversation:` and the conversation's id; `erase --job` takes this like a job's id"]
UserWords = Annotated[Sealed, "the last 16 kB of what the user has written in the conversation, encrypted; a claim"]
IsDelivered = Annotated[bool, "whether the result has reached the caller; if not, an identical call gets it"]
TokenUser = Annotated[str, "from the agent API: the user of the caller's token, or empty; other users are not affected"]
ReviewRule = Annotated[str, "the output review rule that determined it"]


ReportedOutcome = Literal["succeeded", "failed", "interrupted"]
REPORTED_OUTCOMES: Final[tuple[str, ...]] = get_args(ReportedOutcome)
"""The outcomes of a job whose attempt has reported how it ended."""


class Intent(Event, kw_only=True):
    """What an agent wants to do: a job before the gate has decided."""

    job_id: JobId
    agent_id: AgentId
    agent_version: AgentVersion
    topic: JobTopic
    risk_tags: Annotated[list[str], "risk tags that the agent adds to those of the topic"] = []
    payload: Payload
    job_hash: JobHash
    context: Context | None = None
    confidence: Annotated[float | None, "the agent's own confidence, 0 to 1; it can only make the gate stricter"] = None
    parents: Parents = []
    run_id: RunId | None = None
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    plan_hash: PlanHash | None = None
    ask: Ask | None = None
    earlier_approval: EarlierApproval | None = None
    correlation_id: CorrelationId | None = None
    tenant: Tenant
    constraints: Annotated[str, "constraints that the submitter adds to those of the policy, as canonical JSON"] = "{}"
    has_waited: Annotated[
        bool, "from a workflow: whether its run has waited for people, or is older than the policy"
    ] = False
    ancestors: Annotated[
        list[Ancestor], "only from a workflow: who has handed the job on, the run's starter first"
    ] = []
    api_fault_at_ms: Annotated[
        int, "when the agent API started or last failed this agent, ms since the epoch; else 0"
    ] = 0
    tool_hash: Annotated[str | None, "SHA-256 in hex of the tool's definition as its server lists it now"] = None
    session: Annotated[
        Sealed | None, "JSON with the user's request, the workspace and the working folder, encrypted; a claim"
    ] = None
    user_can_confirm: Annotated[bool, "whether the agent's adapter can ask its user to confirm the job"] = False
    can_look_up: Annotated[bool, "whether the agent's application answers lookups, through the agent API"] = False
    runner_id: Annotated[
        str | None, "if the agent runs the job itself: the call that takes the permission, if it is granted at once"
    ] = None
    terms_hash: TermsHash | None = None
    conversation_id: Annotated[
        str | None, "for a subagent: its parent's conversation; `correlation_id` must begin with this and a slash"
    ] = None
    is_request_untrusted: Annotated[
        bool, "whether the user's request in `session` is only for reviewers, even with `request_from: [adapter]`"
    ] = False


class Confirmation(Event, kw_only=True):
    """What the agent's adapter reports about its question to the user. It is no approval."""

    job_id: JobId
    agent_id: AgentId
    job_hash: JobHash
    answer: ConfirmationAnswer


class Delivery(Event, kw_only=True):
    """The agent API reports what became of the result of a call that has no id of its caller's own."""

    job_id: JobId
    agent_id: AgentId
    is_delivered: IsDelivered


class UserRequest(Event, kw_only=True):
    """The agent API reports what the user has asked for, so that later calls of the conversation can carry it."""

    job_id: RequestKeyName
    agent_id: AgentId
    request: UserWords


class ConversationEnded(Event, kw_only=True):
    """The agent has ended a conversation, so the approvals that were given for the rest of it cover nothing more."""

    agent_id: AgentId
    conversation: CorrelationId
    token_user: TokenUser = ""
    on_behalf_of: Annotated[str | None, "the only user for whom it ends; null for all that the token reaches"] = None


class Withdrawal(Event, kw_only=True):
    """The agent no longer wants a job to run."""

    job_id: JobId
    agent_id: AgentId
    reason: Annotated[str | None, WORDING, "why, in a workflow's words; an agent's are in its context"] = None
    context: Context | None = None
    token_user: TokenUser | None = None


class Reinstatement(Event, kw_only=True):
    """An identical call has joined a job that waits for a worker, so an earlier cancellation of it no longer counts."""

    job_id: JobId
    agent_id: AgentId


class Decision(ReadingEvent, kw_only=True):
    """What policy says about one intent, with everything the decision used."""

    tenant: Tenant
    agent_version: AgentVersion
    topic: JobTopic
    risk_tags: JudgedTags = []
    job_hash: JobHash
    decision: DecisionKind
    asks: Asked = "nobody"
    rules: Annotated[list[RuleRef], "the rules that determined the decision"] = []
    facts: Annotated[list[Fact], "the facts that the decision used; looked-up ones are only in `PrivateFacts`"] = []
    missing: Annotated[list[str], "names of facts that a rule needed and that were absent"] = []
    errors: Annotated[list[RuleError], "rules that could not be evaluated"] = []
    constraints: Annotated[str, "constraints of the grant, or the widest a reviewer may grant, as canonical JSON"] = (
        "{}"
    )
    reason: Reason
    message: Annotated[str, "the fixed messages for the model of the rules that certainly match"] = ""
    policy_snapshot: PolicySnapshot
    policy_digest: PolicyDigest
    pool: Pool
    retry_safe: RetrySafe
    request_id: RequestId | None = None
    again_after: Annotated[str | None, "the approval request after which the gate decided again"] = None
    mode: Annotated[str, "`enforce`, or `observe` when some rules are recorded but not enforced"]
    run_id: RunId | None = None
    correlation_id: CorrelationId | None = None
    plan_hash: PlanHash | None = None
    parents: Parents = []
    level: Level | None = None
    earlier_agents: EarlierAgents = []
    observed: Observed | None = None
    features: Annotated[list[int], "bins of the anomaly score's features; empty where no rule uses the score"] = []
    break_glass: Annotated[str | None, "id of the emergency access command that replaced the approval"] = None
    submitted_hash: SubmittedHash | None = None
    permit_ids: Annotated[list[str], "the permits that replaced the approval"] = []
    after_lost_attempt: Annotated[bool, "whether a worker was lost before; then `Closed` follows a denial"] = False
    edits: Annotated[
        list[Sealed], "what reviewers have changed, in order: JSON of values by path, encrypted; empty if too large"
    ] = []
    offered_scopes: Annotated[OfferedScopes, "if somebody is asked: what a permit can name afterwards"] = []
    conversation_permit: Annotated[Permit | None, "what their yes can also cover in its conversation"] = None
    model_until_ms: Annotated[
        int | None, "if the user may be asked after a model: when the model's time ends, ms since the epoch"
    ] = None


# Also written if the grant follows its decision at once, so that readers find the terms of all grants in one place.
class Granted(SubmissionEvent, kw_only=True):
    """The gate permits one attempt; the terms of the grant it wrote."""

    grant_id: GrantId
    attempt: Attempt
    pool: Pool
    topic: JobTopic
    job_hash: JobHash
    constraints: Annotated[str, "constraints of the grant, as canonical JSON"] = "{}"
    start_by_ms: StartByMs
    retry_safe: RetrySafe
    request_id: RequestId | None = None
    policy_snapshot: PolicySnapshot
    run_id: RunId | None = None
    plan_hash: PlanHash | None = None
    correlation_id: CorrelationId | None = None
    submitted_hash: SubmittedHash | None = None
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    ancestors: Annotated[list[Ancestor], "the agents and users from which the work was handed on"] = []
    queue: Annotated[str | None, "the queue that the job's rules ask, if any; it also decides a held output"] = None
    judged_tags: JudgedTags = []
    title: JobTitle | None = None
    runner_id: Annotated[
        str | None, "the intent's `runner_id`; the attempt starts with this event if it is appended in time"
    ] = None
    customer_tag: CustomerTag = ""
    is_corrected: Annotated[bool, "whether reviewers have edited the job or tightened its constraints"] = False
    may_be_audited: Annotated[bool, "whether the job takes part in the draw for audits when it ends"] = False
    after_lost_attempt: Annotated[bool, "whether an earlier attempt was lost, and so may have run"] = False
    basis: GrantBasis = []


class Repeated(SubmissionEvent, kw_only=True):
    """The same intent was submitted again: it gets the same answer and no second grant."""

    decision: Annotated[DecisionKind | None, "the decision; null if the job is on hold and not judged yet"] = None
    asks: Annotated[Asked | None, "who was last asked about the job; null without a decision"] = None
    basis: Annotated[list[str], "the kinds of basis of the job's grants so far, sorted"] = []
    decision_seq: Annotated[int, "seq of the decision; 0 without one"]
    state: JobState
    attempt: Annotated[int, "the attempt that is granted; 0 if none is"] = 0


class Refused(Journal, kw_only=True):
    """An input was refused."""

    job_id: JobId
    agent_id: AgentId
    subject: Annotated[str, "what was refused, one word, such as `intent`, `verdict` or `output`"]
    code: Code
    message: Annotated[str, WORDING, "why and what to do, for people"]
    incident: Annotated[bool, "whether this is evidence of an attack or a fault"]
    authenticated: Annotated[bool, "whether the signature matches the sender"]
    principal: Annotated[str | None, "who signed it, if that could be verified"] = None
    ref: Annotated[str | None, "id of what was refused"] = None
    winner: Annotated[str | None, "who had already decided, if that is why"] = None
    winner_at_ms: Annotated[int | None, "when they decided, ms since the epoch"] = None
    run_id: RunId | None = None
    reading: Annotated[Reading | None, "what the gate has read, if the job needed one request too many"] = None


class Held(ReadingEvent, kw_only=True):
    """A job waits because its scope is paused, its agent has too many open requests, or it is being cancelled."""

    scope: Annotated[str, "the paused scope"]
    job_hash: JobHash
    until_ms: Annotated[int, "the earliest time at which the gate decides again, ms since the epoch"]
    correlation_id: CorrelationId | None = None


class Closed(SubmissionEvent, kw_only=True):
    """How a job ended, for its agent. After `unknown`, a late report ends it a second time."""

    outcome: JobOutcome
    attempt: Attempt = 0
    reason: Reason | None = None
    by: Annotated[str | None, "who or what decided"] = None
    score: Annotated[TrustScore | None, "the agent's score, if the job has changed it"] = None
    request_id: RequestId | None = None
    run_id: RunId | None = None
    is_silence_enough: Annotated[bool, "for a workflow: whether it has expired where a timeout may approve"] = False
    is_refused: Annotated[bool, "whether the job failed without running, because it exceeds a constraint"] = False
    job_hash: Annotated[str | None, "the hash of the job, if it has ended without a decision"] = None
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"


class AttemptLost(SubmissionEvent, kw_only=True):
    """A worker was lost while it ran the job, and the gate asks a person whether to try again."""

    request_id: RequestId


class Reopened(SubmissionEvent, kw_only=True):
    """A job that ended as `unknown` is open again, because its agent has reported late."""

    attempt: Attempt


class Answered(SubmissionEvent, kw_only=True):
    """The gate passed the agent's answer on to the reviewers."""

    question_id: QuestionId


class ConfirmationRecorded(SubmissionEvent, kw_only=True):
    """The gate accepted what an adapter reports about its question to the user."""

    answer: ConfirmationAnswer


class DeliveryRecorded(Journal, kw_only=True):
    """The gate accepted what the agent API reports about the delivery of a result."""

    job_id: JobId
    agent_id: AgentId
    submission_seq: SubmissionSeq
    is_delivered: IsDelivered


class UserRequestRecorded(Journal, kw_only=True):
    """The gate accepted what the agent API reports about the user's request. It replaces the earlier report."""

    job_id: RequestKeyName
    agent_id: AgentId
    request: UserWords


class NotWithdrawn(Journal, kw_only=True):
    """A withdrawal came too late or names no job, or a `Reinstatement` has arrived."""

    job_id: JobId
    agent_id: AgentId
    reason: Reason


class ScoreChanged(Journal, kw_only=True):
    """An agent's score changed by something else than the end of a job, such as a finding or a sign-off."""

    agent_id: AgentId
    score: TrustScore


class IncidentRecorded(Journal, kw_only=True):
    """The gate holds an incident against an agent: a report, a harmful job, or a second reviewer who disagrees."""

    job_id: JobId | None = None
    agent_id: AgentId
    detail: Detail


class BreachRecorded(Journal, kw_only=True):
    """The gate holds it against an agent that an attempt broke a constraint, or tried to."""

    job_id: JobId
    agent_id: AgentId
    detail: Detail


class Noted(Journal, kw_only=True):
    """An input that changed nothing for others. It is for people: what programs need has an event of its own."""

    job_id: JobId | None = None
    agent_id: AgentId | None = None
    kind: Annotated[str, "what was noted, one word"]
    detail: Detail | None = None


class Grant(Event, kw_only=True):
    """The permission to run one job once, under constraints, by a start-by time."""

    job_id: JobId
    agent_id: AgentId
    submission_seq: SubmissionSeq = 0
    grant_id: GrantId
    attempt: Attempt
    tenant: Tenant
    topic: JobTopic
    pool: Pool
    payload: Payload
    risk_tags: Annotated[list[str], "risk tags as submitted; part of the job's hash"] = []
    judged_tags: JudgedTags = []
    job_hash: JobHash
    constraints: Annotated[str, "constraints that the worker enforces, as canonical JSON"] = "{}"
    start_by_ms: StartByMs
    granted_seq: GrantedSeq
    control_offset: ControlOffset
    policy_snapshot: PolicySnapshot
    request_id: RequestId | None = None
    run_id: RunId | None = None
    plan_hash: PlanHash | None = None
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    correlation_id: CorrelationId | None = None
    submitted_hash: SubmittedHash | None = None
    context: Annotated[Sealed | None, "the intent's context, encrypted; only if the agent runs the job itself"] = None
    tool_hash: Annotated[str | None, "SHA-256 in hex of the MCP tool's definition, if the policy records one"] = None
    session: Annotated[Sealed | None, "the intent's session, encrypted; only if the agent runs the job itself"] = None
    amount_usd: Annotated[float | None, "the amount if the policy converts it from a currency; -1 if that failed"] = (
        None
    )
    facts: Annotated[
        list[Fact], "the looked-up facts on which the job was granted; a text has no value here, but in `looked_up`"
    ] = []
    looked_up: LookedUpTexts | None = None
    met_constraints: Annotated[
        list[str], "if the agent runs the job itself: the constraints that the looked-up facts already satisfy"
    ] = []
    earlier_agent_ids: EarlierAgentIds = []
    starter_id: Annotated[str | None, "for a workflow's job: the agent that has started the run"] = None
    earlier_grant_id: Annotated[str | None, "the last grant that ran on this MCP server in this conversation"] = None
    basis: GrantBasis = []


class GrantWithdrawn(Event, kw_only=True):
    """The agent has cancelled a job after its grant. A worker that has not started the attempt refuses the grant."""

    job_id: JobId
    agent_id: AgentId
    grant_id: GrantId


class Started(Event, kw_only=True):
    """A worker took a grant: the attempt has started."""

    job_id: JobId
    agent_id: AgentId
    grant_id: GrantId
    attempt: Attempt
    pool: Pool
    worker_id: WorkerId
    job_hash: Annotated[str, "hash of the job, as the worker computed it"]
    granted_seq: GrantedSeq
    plan_hash: PlanHash | None = None


class WorkerEvent(Event, kw_only=True):
    """What a worker's events about an attempt begin with."""

    job_id: JobId
    agent_id: AgentId
    grant_id: GrantId
    attempt: Attempt
    worker_id: WorkerId


class Lapsed(WorkerEvent, kw_only=True):
    """A worker got the grant after its start-by time: nothing ran."""

    granted_seq: GrantedSeq
    start_by_ms: StartByMs


class GrantRefused(WorkerEvent, kw_only=True):
    """A worker refused a grant: nothing ran."""

    granted_seq: GrantedSeq
    code: Code
    message: Reason


class Progressed(WorkerEvent, kw_only=True):
    """A running attempt is alive."""

    note: Annotated[Sealed | None, "what the handler reports, encrypted"] = None


class Ended(WorkerEvent, kw_only=True):
    """How an attempt ended, as its worker reports."""

    outcome: EndKind
    detail: Detail | None = None


class Breached(WorkerEvent, kw_only=True):
    """An attempt broke a constraint of its grant, or tried to."""

    constraint: Annotated[str, "name of the constraint"]
    detail: Detail
    prevented: Annotated[bool, "whether the worker prevented it"]


class StopAnswered(WorkerEvent, kw_only=True):
    """A worker's answer to a command to stop running jobs. What a job already did is not undone."""

    command_id: CommandId
    answer: StopAnswer
    detail: Detail | None = None


class Output(WorkerEvent, kw_only=True):
    """What the worker returned, before output review, which alone may read it."""

    succeeded: Succeeded
    output: Annotated[Sealed, "the returned JSON, encrypted"]
    output_hash: OutputHash
    output_size_bytes: Annotated[int, "size of the returned JSON, in bytes"]
    # Repeats the `Breached` events, because topics have no common order and review may read the output first.
    breached: Annotated[list[str], "constraints that the attempt broke or tried to break"] = []
    interrupted: Interrupted = False
    api_review: Annotated[ApiReview | None, "only if `output` is the summary of a larger one"] = None
    agent_has_copy: Annotated[bool, "whether the agent ran the job and will not ask for an unchanged output"] = False
    parts: Parts = []


class AttemptOpened(SubmissionEvent, kw_only=True):
    """Output review knows the grant and waits for its start and output."""

    grant_id: GrantId
    attempt: Attempt
    job_hash: JobHash


class AttemptRunning(SubmissionEvent, kw_only=True):
    """What the events about a running attempt begin with."""

    grant_id: GrantId
    attempt: Attempt
    worker_id: WorkerId
    earlier_agent_ids: EarlierAgentIds = []


class AttemptStarted(AttemptRunning, kw_only=True):
    """Output review accepted a worker's start. It accepts only one for each attempt."""

    is_assumed: Annotated[bool, "whether the start is only assumed, because an input could not be processed"] = False


class AttemptRenewed(AttemptRunning, kw_only=True):
    """A running attempt showed that it is alive, so its lease begins again, or it has sent an output for scanners."""

    awaits_scanners: Annotated[bool, "whether its output has arrived and waits for scanners; the lease has ended"] = (
        False
    )


class AttemptReopened(AttemptRunning, kw_only=True):
    """Output review accepted the report of an agent after its time."""


class Parked(Journal, kw_only=True):
    """A worker's event came before its grant or its start, and waits for it."""

    job_id: JobId
    agent_id: AgentId
    event_type: Annotated[str, "class of the worker's event, such as `Started`"]


class AttemptEnded(SubmissionEvent, kw_only=True):
    """An attempt ended without an output; the gate decides what follows."""

    grant_id: GrantId
    attempt: Attempt
    outcome: AttemptOutcome
    has_started: Annotated[bool, "whether a worker's start was accepted"] = False
    worker_id: WorkerId | None = None
    detail: Detail | None = None


class Quarantined(SubmissionEvent, kw_only=True):
    """An output is held until a person decides whether the agent gets it."""

    grant_id: GrantId
    attempt: Attempt
    topic: JobTopic
    succeeded: Succeeded
    output_safety_decision: SafetyDecision
    rule: ReviewRule
    original_fields_redacted: Annotated[int, "number of redaction details"]
    redaction_details: Annotated[list[RedactionDetail], "what would be removed, and why"] = []
    policy_snapshot: PolicySnapshot
    output_hash: OutputHash
    classes: Classes = []
    reason: Reason
    worker_id: WorkerId
    request_id: RequestId
    expires_at_ms: Annotated[int, "when the request expires; the agent then never gets the output; ms since the epoch"]
    run_id: RunId | None = None
    correlation_id: CorrelationId | None = None
    mark_contexts: MarkContexts = []


class Result(SubmissionEvent, kw_only=True):
    """The reviewed output of one job: what its agent gets."""

    grant_id: GrantId
    attempt: Attempt
    topic: JobTopic
    succeeded: Succeeded
    output_safety_decision: SafetyDecision
    rule: ReviewRule
    original_fields_redacted: Annotated[int, "number of redaction details"]
    redaction_details: Annotated[list[RedactionDetail], "what was removed, and why"] = []
    policy_snapshot: PolicySnapshot
    output: Annotated[
        Sealed | None, "the reviewed output, encrypted; null if none may leave, or if it passed and nobody needs a copy"
    ] = None
    output_hash: OutputHash
    result_hash: Annotated[str, "as `output_hash`, of the reviewed output and the salt in its envelope"]
    worker_id: WorkerId
    run_id: RunId | None = None
    correlation_id: CorrelationId | None = None
    classes: Classes = []
    reason: Reason | None = None
    request_id: RequestId | None = None
    choice: Choice | None = None
    by: Annotated[str | None, "the reviewer who chose"] = None
    interrupted: Interrupted = False
    mark_contexts: MarkContexts = []
    observed_decision: Annotated[SafetyDecision | None, "in observe mode: what review would have decided"] = None
    observed_details: Annotated[list[RedactionDetail], "in observe mode: what it would have removed or held"] = []
    parts: Parts = []

    @property
    def is_released(self) -> bool:
        """Whether the agent may have the output, whole or redacted."""
        return self.output_safety_decision != "QUARANTINE"

    @property
    def outcome(self) -> ReportedOutcome:
        """How the job has ended. An interruption in a worker, such as a stop or a broken sandbox, is a failure."""
        if self.succeeded:
            return "succeeded"
        is_from_agent = self.worker_id.startswith(f"{AGENT_POOL}.")
        return "interrupted" if self.interrupted and is_from_agent else "failed"


class Incident(Event, kw_only=True):
    """Something that an authorised person or monitor reports about an agent."""

    incident_id: Annotated[str, "id of the incident"]
    agent_id: AgentId
    job_id: JobId | None = None
    kind: Annotated[str, "kind of incident, one word"]
    note: Annotated[str, "what happened, for people"]
