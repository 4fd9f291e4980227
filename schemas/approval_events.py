"""The events of an approval request, from its opening to its resolution.

A request that is approved has these events:

    ApprovalRequest    a processor, such as the gate, asks for a decision
    RequestOpened      the desk has put the request into a queue
    Verdict            a reviewer approves it
    VerdictAccepted    the desk has checked the verdict
    Resolved           the desk's journal records how the request ended
    Resolution         the desk tells the processor that asked
"""

from typing import Annotated

import msgspec

from sluicegate.schemas.ids import BY_DEVELOPER
from sluicegate.schemas.records import (
    WORDING,
    AgentId,
    AgentVersion,
    Attempt,
    BatchId,
    Choice,
    Context,
    ConversationPermit,
    CorrelationId,
    DeskName,
    EarlierAgents,
    Edited,
    ErrorClass,
    Event,
    Fact,
    InChat,
    JobHash,
    JobId,
    JobOutcome,
    JobTitle,
    JobTopic,
    Journal,
    JudgedTags,
    Level,
    LookedUpTexts,
    ModelId,
    OfferedScopes,
    OutputHash,
    Parents,
    Payload,
    Permit,
    PlanHash,
    PolicyDigest,
    PolicySnapshot,
    Queue,
    Reason,
    RedactionDetail,
    RequestId,
    RequestKind,
    ResolutionOutcome,
    RiskTier,
    RuleRef,
    RunId,
    Sealed,
    SeparateStep,
    Severity,
    SubmissionSeq,
    Tenant,
    TextFinding,
    Threshold,
    TimeoutAction,
    Unlocks,
    UserSource,
    VerdictId,
    VerdictKind,
    VerdictRef,
)

Approver = Annotated[str, "the reviewer; must be the signer"]
Edits = Annotated[Sealed, "JSON object of payload path to new value, encrypted; only where the rules permit edits"]
EditedSha256 = Annotated[str, "SHA-256 in hex of the salt and the payload that the edits give, as the reviewer saw it"]
Renamed = Annotated[dict[str, str], "the new name of each queue of the request that a new policy has replaced"]
EscalatesAt = Annotated[int, "when it moves to the next queue unless somebody decides, ms since the epoch"]
Origin = Annotated[str, "the application that asked and gets the resolution"]
ShownWhole = Annotated[bool, "true: the reviewer was given all texts before; false: that failed; null: no record"]
ViewId = Annotated[str, "id of the view"]
IsUnreliable = Annotated[bool, "whether only people who miss too many probes approved it, so that it is no evidence"]
IsOwnWork = Annotated[bool, "whether a developer confirms their own agent's work, which is no independent approval"]
Ticket = Annotated[str, "id of the ticket in which the person decided"]


class IdenticalCall(msgspec.Struct, kw_only=True, frozen=True):
    """Another request of the same agent, with the same topic, arguments and folders."""

    request_id: RequestId
    job_id: JobId
    at_ms: Annotated[int, "when it was opened, or denied, ms since the epoch"]
    outcome: Annotated[str | None, "how it ended, such as `denied`; null if it waits"] = None
    by: Annotated[str | None, "who denied it"] = None
    reason: Annotated[str | None, "the beginning of their reason"] = None
    queues: Annotated[list[str], "if its denial stands: the queues that were asked, and must be asked again"] = []


class ApprovalRequest(Event, kw_only=True):
    """Something a person must decide."""

    request_id: RequestId
    kind: RequestKind
    origin: Origin
    reply_key: Annotated[str, "key under which the resolution is written"]
    tenant: Tenant
    desk: DeskName
    queue: Queue
    job_id: JobId
    agent_id: AgentId
    submission_seq: SubmissionSeq = 0
    agent_owner: Annotated[str | None, "owner of the agent; may not approve"] = None
    agent_version: AgentVersion
    topic: JobTopic
    risk_tags: JudgedTags = []
    title: JobTitle | None = None
    payload: Payload
    context: Context | None = None
    job_hash: JobHash
    rules: Annotated[list[RuleRef], "every rule that asks for approval"] = []
    reason: Annotated[str, WORDING, "why a person is asked, in one line"]
    constraints: Annotated[str, "the widest constraints that may be granted, as canonical JSON"] = "{}"
    policy_snapshot: PolicySnapshot
    policy_digest: PolicyDigest
    attempt: Attempt
    created_at_ms: Annotated[int, "when it was opened, ms since the epoch"]
    expires_at_ms: Annotated[int, "verdicts from this time on are refused, ms since the epoch"]
    parents: Parents = []
    run_id: RunId | None = None
    plan_hash: PlanHash | None = None
    on_behalf_of: Annotated[str | None, "the person for whom the agent acts; may not approve"] = None
    user_source: UserSource = "agent"
    correlation_id: CorrelationId | None = None
    facts: Annotated[list[Fact], "the facts that the decision used"] = []
    looked_up: LookedUpTexts | None = None
    findings: Annotated[list[TextFinding], "what was found in the payload's outbound text"] = []
    effects: Annotated[
        Sealed | None, "JSON list of what the gate has read in the arguments, and of unknown targets; encrypted"
    ] = None
    session: Annotated[Sealed | None, "the session with the user's request, encrypted"] = None
    is_session_trusted: Annotated[bool, "whether the action's `request_from` trusts the request in `session`"] = False
    level: Level | None = None
    excluded: Annotated[list[str], "other people who may not decide it"] = []
    confirmer: Annotated[str | None, "in `sluicegate dev`: the developer, who may confirm this own job"] = None
    claimed_people: Annotated[list[str], "those who may not decide it only because of what its agent claims"] = []
    earlier_agents: EarlierAgents = []
    unlocks: Unlocks = []
    separate_step: SeparateStep | None = None
    separate_groups: Annotated[list[str], "its groups; who has approved a step of its run for others is barred"] = []
    raw: Annotated[Sealed | None, "a quarantined output; its key is given only after a recorded view"] = None
    redaction_details: Annotated[list[RedactionDetail], "what a release with redaction would remove"] = []
    output_hash: OutputHash | None = None
    choices: Annotated[list[str], "what a verdict must choose from; empty if approve or deny is enough"] = []
    editable: Annotated[list[str], "payload paths that a verdict may change"] = []
    output: Annotated[Sealed | None, "for a sample: the reviewed output; null if there is none or it is too large"] = (
        None
    )
    ended: Annotated[JobOutcome | None, "for a sample: how the job ended"] = None
    approved_by: Annotated[list[str], "for a sample: who approved the job or released its output"] = []
    escalates_to: Annotated[str | None, "queue that gets the request at its deadline; without one it expires"] = None
    domain: Annotated[str | None, "for a level: the domain of topics it would apply to; null for topics of none"] = None
    category: Annotated[str | None, "category of the action, which chose the queue"] = None
    tier: Annotated[RiskTier | None, "how risky the request is; null counts as high"] = None
    on_timeout: Annotated[TimeoutAction | None, "what happens if nobody decides in time; null: it expires"] = None
    thresholds: Annotated[list[Threshold], "how many people each rule asks for; a rule not listed asks for one"] = []
    counts_working_hours: Annotated[bool, "whether the desk counts its time only while its people are at work"] = False
    extension_sec: Annotated[int, "by how much the deadline may be extended in total, in seconds"] = 0
    permit: Annotated[Permit | None, "the most that an approval may permit for later jobs; null: nothing"] = None
    offered_scopes: OfferedScopes = []
    conversation_permit: ConversationPermit | None = None
    identical_calls: Annotated[list[IdenticalCall], "earlier requests for the same call that wait or were denied"] = []
    model_id: ModelId | None = None
    model_rules: Annotated[list[str], "the rules that the model must have earned to approve it, as layer/id@hash"] = []
    user_can_confirm: Annotated[bool, "whether the agent's user is asked if the model does not approve it"] = False


class RequestWithdrawn(Event, kw_only=True):
    """The application that asked no longer needs a decision."""

    request_id: RequestId
    desk: DeskName
    origin: Origin
    reason: Reason | None = None


class RequestErased(Event, kw_only=True):
    """The key service reports that the key of a request's payload was erased, so nobody can decide the request."""

    request_id: RequestId
    desk: DeskName
    key_id: Annotated[str, "id of the erased key"]


class Verdict(Event, kw_only=True):
    """What one reviewer says about one request; signed. The desk refuses it if evidence is missing."""

    verdict_id: VerdictId
    request_id: RequestId
    desk: DeskName
    verdict: VerdictKind
    approver_id: Approver | None = None
    policy_snapshot: Annotated[str | None, "name of the policy snapshot shown with the request"] = None
    job_hash: Annotated[str | None, "hash of the job shown with the request"] = None
    decision_ts_ms: Annotated[int | None, "when the reviewer decided, ms since the epoch"] = None
    reason: Annotated[str | None, "why; shown to the agent"] = None
    constraints: Annotated[str, "tighter constraints for the grant, as canonical JSON"] = "{}"
    choice: Choice | None = None
    edits: Edits | None = None
    edited: Edited = []
    error_class: ErrorClass | None = None
    severity: Severity | None = None
    shown_whole: ShownWhole | None = None
    batch_id: BatchId | None = None
    permit: Annotated[Permit | None, "what the approval permits for later jobs, within the request's limits"] = None
    in_chat: InChat = False
    is_own_work: IsOwnWork = False
    ticket: Ticket | None = None
    edited_sha256: EditedSha256 | None = None


class Viewed(Event, kw_only=True):
    """A reviewer asks to see masked content; signed."""

    view_id: ViewId
    request_id: RequestId
    desk: DeskName
    approver_id: Approver


class RequestOpened(Journal, kw_only=True):
    """The desk accepted a request."""

    request_id: RequestId
    kind: RequestKind
    queue: Queue
    job_id: JobId
    agent_id: AgentId
    submission_seq: SubmissionSeq = 0
    topic: JobTopic
    title: JobTitle | None = None
    reason: Annotated[str, WORDING, "why a person is asked"]
    expires_at_ms: Annotated[int, "when it expires, ms since the epoch"]
    tier: RiskTier | None = None
    escalates_at_ms: EscalatesAt | None = None
    has_known_queue: Annotated[bool, "whether `reviewers.yaml` lists its queue; if not, everybody serves it"] = False
    asks_queue: Annotated[bool, "whether its queue's people may decide it, and not only other groups"] = True
    step_approvers: Annotated[list[str], "who may not decide it, having approved another step of its run"] = []
    may_be_probe: Annotated[bool, "whether probes are on for requests of this kind"] = False
    is_probe: Annotated[bool, "whether it is a probe; a program must not show this to reviewers"] = False
    source_id: Annotated[str | None, "for a probe: the real request for which it was drawn"] = None
    model_id: Annotated[str | None, "the model that is asked to answer it"] = None
    model_until_ms: Annotated[
        int | None, "if set, people do not get it before `RequestPassedOn`, which is due then, ms since the epoch"
    ] = None


class RequestEscalated(Journal, kw_only=True):
    """A request went to another queue: it was overdue or sent there, that queue is next, or a queue was renamed."""

    request_id: RequestId
    kind: RequestKind
    job_id: JobId
    agent_id: AgentId
    queue_before: Annotated[str, "queue that it left"]
    queue: Queue
    number: Annotated[int, "how many times it was overdue, from 1"]
    expires_at_ms: Annotated[int, "the new deadline, ms since the epoch"]
    by: Annotated[str | None, "who sent it; null if it was overdue"] = None
    note: Annotated[str | None, WORDING, "why, in their words"] = None
    escalates_at_ms: EscalatesAt | None = None
    is_routine: Annotated[bool, "whether it has moved only because that queue is next, or a queue was renamed"] = False
    renamed: Renamed = {}


class VerdictAccepted(Journal, kw_only=True):
    """A verdict that counts."""

    request_id: RequestId
    job_id: JobId
    verdict_id: VerdictId
    approver_id: Annotated[str, "the reviewer, from the verified signature"]
    verdict: VerdictKind
    reason: Reason | None = None
    choice: Choice | None = None
    edited: Edited = []
    error_class: ErrorClass | None = None
    severity: Severity | None = None
    acting_for: Annotated[str | None, "the absent person whom the reviewer stands in for"] = None
    shown_whole: ShownWhole | None = None
    batch_id: BatchId | None = None
    in_chat: InChat = False
    is_own_work: IsOwnWork = False
    ticket_system: Annotated[str | None, "the enrolled ticket system that reported it, from the signature"] = None
    ticket: Ticket | None = None
    still_needed: Annotated[list[str], "rules that need more people to agree"] = []
    dropped_approvers: Annotated[
        list[str], "people whose earlier approval no longer counts, because their key was removed or replaced"
    ] = []

    @property
    def decider(self) -> str:
        """The name under which `Resolved` records this verdict's reviewer."""
        return BY_DEVELOPER + self.approver_id if self.is_own_work else self.approver_id


class ViewAccepted(Journal, kw_only=True):
    """A reviewer may see masked content; this records it."""

    request_id: RequestId
    job_id: JobId
    view_id: ViewId
    approver_id: Annotated[str, "the reviewer"]


class Resolved(Journal, kw_only=True):
    """How a request ended, in the desk's journal."""

    request_id: RequestId
    job_id: JobId
    agent_id: AgentId
    outcome: ResolutionOutcome
    by: Annotated[str | None, "who or what ended it"] = None
    choice: Choice | None = None
    kind: RequestKind | None = None
    queue: Queue | None = None
    tier: RiskTier | None = None
    waited_ms: Annotated[int, "time from the request to its end, in milliseconds"] = 0
    open_since_ms: Annotated[int, "no open request, break or delegation began before this time, ms since the epoch"] = 0
    is_unreliable: IsUnreliable = False


class Resolution(Event, kw_only=True):
    """How a request ended, for the application that asked: exactly one per request."""

    request_id: RequestId
    kind: RequestKind
    origin: Origin
    job_id: JobId
    agent_id: AgentId
    outcome: ResolutionOutcome
    choice: Choice | None = None
    verdicts: Annotated[list[VerdictRef], "the verdicts that count"] = []
    rules: Annotated[list[RuleRef], "the rules that an approval satisfies"] = []
    constraints: Annotated[str, "constraints of the request and its verdicts, merged, as canonical JSON"] = "{}"
    job_hash: JobHash
    policy_snapshot: PolicySnapshot
    policy_digest: PolicyDigest
    attempt: Attempt
    resolved_at_ms: Annotated[int, "when it ended, ms since the epoch"]
    desk_seq: Annotated[int, "seq of the desk's `Resolved` event"]
    edits: Edits | None = None
    edited_by: Annotated[str | None, "the reviewer who made the edits"] = None
    edited: Edited = []
    error_class: ErrorClass | None = None
    severity: Severity | None = None
    permit: Annotated[Permit | None, "what the approval permits for later jobs"] = None
    of_request_id: Annotated[str | None, "for a second review: the request that was approved first"] = None
    edited_sha256: EditedSha256 | None = None
    is_erased: Annotated[bool, "whether it was withdrawn because the key of its payload was erased"] = False
    is_unreliable: IsUnreliable = False
    is_corrected: Annotated[bool, "whether an approver edited the job, or added a limit that may stop it"] = False
    renamed: Renamed = {}
    is_silence_enough: Annotated[bool, "for a workflow: whether it has expired where a timeout may approve"] = False
    is_given_up: Annotated[bool, "whether it expired because the desk could not process an input"] = False
    is_passed_on: Annotated[bool, "whether it was withdrawn because a model leaves it to the agent's user"] = False
