"""Building blocks of events: enums, field types that many events share, and nested records.

The text in an `Annotated` type describes the field in the Avro schema (see `avro.py`). A field without its own text
has that of its type. Times are milliseconds since the epoch.

After a release, an event may only get fields with a default, and an enum only more values; see
docs/operations/upgrade.md.
"""

from typing import Annotated, Any, Final, Literal

import msgspec

from sluicegate.schemas.versions import FIRST_VERSION

WORDING: Final = object()
"""Marks a field that may hold a sentence of ours. Any version may word it differently, so no program may read it."""

DecisionKind = Annotated[
    Literal["ALLOW", "ALLOW_WITH_CONSTRAINTS", "REQUIRE_APPROVAL", "DENY"],
    "what policy says, from loosest to strictest",
]
SafetyDecision = Annotated[Literal["ALLOW", "REDACT", "QUARANTINE"], "what output review says"]
RequestKind = Annotated[
    Literal["intent", "lost_attempt", "break_glass", "output", "level", "audit", "second_review", "step"],
    "what a person must decide",
]
ResolutionOutcome = Annotated[Literal["approved", "denied", "expired", "withdrawn"], "how the request ended"]
JobOutcome = Annotated[
    Literal["succeeded", "failed", "denied", "expired", "withdrawn", "lapsed", "unknown", "interrupted"],
    "how the job ended",
]
JobState = Annotated[
    Literal[
        "checking", "paused", "waiting", "queued", "ready", "running", "output_held",
        "succeeded", "failed", "denied", "expired", "withdrawn", "lapsed", "unknown", "interrupted",
    ],
    "the status of the job, or how it ended",
]  # fmt: skip
VerdictKind = Annotated[Literal["approve", "deny"], "what the reviewer said"]
RiskTier = Annotated[Literal["high", "medium", "low"], "how risky the request is"]
TimeoutAction = Annotated[
    Literal["deny", "escalate", "approve"], "what happens to a request that nobody decides in time"
]
HandlingAction = Annotated[
    Literal["claim", "release", "hand_over", "snooze", "look", "extend", "escalate", "ask", "move", "recommend"],
    "what somebody does with a request without deciding it",
]
DutyAction = Annotated[Literal["rest", "back", "delegate", "undelegate"], "how a person's duty changes"]
NoticeStatus = Annotated[Literal["intended", "sent", "refused", "unknown"], "what became of the notification"]
CommandKind = Annotated[
    Literal[
        "activate",
        "pause",
        "resume",
        "stop",
        "revoke",
        "break_glass",
        "sign_off",
        "erase",
        "set_level",
        "epoch",
        "reveal",
        "upgrade",
        "records_lost",
    ],
    "what every process is told to do",
]
EndKind = Annotated[
    Literal["finished", "failed", "lapsed", "stopped", "overran"], "how the attempt ended in its worker"
]
AttemptOutcome = Annotated[
    Literal["lapsed", "lost", "revoked", "overran", "exceeded"], "how the attempt ended without an output"
]
LevelChangeType = Annotated[
    Literal["requested", "promoted", "demoted", "set", "version_reset"],
    "what happened to the level; `version_reset` for a new version of the agent",
]
FindingKind = Annotated[Literal["correct", "wrong", "harmful"], "what the auditor found the job to be"]
Severity = Annotated[Literal["low", "medium", "high", "critical"], "how bad the error is; null where there is none"]
StepEventKind = Annotated[
    Literal["started", "completed", "failed", "requested", "approved", "denied", "escalated", "timed_out", "withdrawn"],
    "what happened to the step",
]
RunOutcome = Annotated[Literal["completed", "denied", "expired", "failed", "cancelled"], "how the run ended"]
RunAction = Annotated[Literal["cancel", "pause", "resume", "retry"], "what is done with the run"]
SameActionState = Annotated[
    Literal["running", "done", "unknown"], "what is known of the job; unknown: its worker was lost"
]
ScopeDuration = Annotated[
    Literal["time", "conversation"], "how long a permit for it may last: for a time, or only within one conversation"
]
Asked = Annotated[
    Literal["nobody", "user", "model", "reviewers"],
    "who is asked; `model` if a model is asked first, and people decide what it may not or does not approve",
]
BasisKind = Annotated[
    Literal[
        "policy", "observe", "permit", "user_permit", "user", "model", "timeout", "reviewers", "emergency", "developer"
    ],
    "what lets a job run; only `reviewers` means that people approved this very job",
]
PermitAction = Annotated[Literal["give", "revoke"], "what a reviewer does with a permit"]
PermitEnd = Annotated[
    Literal[
        "used_up", "revoked", "denied", "found_wrong", "incident", "permits_max",
        "agent_changed", "rule_changed", "reviewer_removed",
    ],
    "why a permit has ended before its time",
]  # fmt: skip
ConfirmationAnswer = Annotated[
    Literal["confirmed", "declined", "nobody", "prompted"],
    "the user's answer; `nobody` could be asked; `prompted`: the agent's host asks, and runs the job only after a yes",
]
FactKind = Annotated[Literal["number", "boolean", "text"], "the type of a looked-up fact"]
StopAnswer = Annotated[Literal["stopped", "already_finished", "unknown"], "what became of the attempt"]
ModelAnswer = Annotated[
    Literal["approve", "pass", "error", "unseen"],
    "what a model said; `error` if it gave no valid answer, `unseen` if the call could not be shown to it",
]
ScoreKind = Annotated[Literal["person", "queue", "model"], "whose results they are"]
ScoreStatus = Annotated[
    Literal["measured", "flagged", "shadow", "earned", "trusted", "suspended"],
    "a person is `measured` or `flagged`; a model that has `earned` a rule waits for a sign-off to be `trusted`",
]

AgentId = Annotated[str, "id of the agent"]
AgentVersion = Annotated[str, "version of the agent, as it claims"]
Attempt = Annotated[int, "number of the attempt, from 1; 0 before the first"]
BatchId = Annotated[str, "shared by verdicts that were given together; null for a single one"]
InChat = Annotated[bool, "whether the reviewer decided in a chat, such as Slack"]
Choice = Annotated[str, "for an output: release, release_redacted, destroy; for a sample: correct, wrong, harmful"]
CommandId = Annotated[str, "id of the command"]
ControlOffset = Annotated[int, "offset reached in control.commands when this was decided"]
CorrelationId = Annotated[str, "id that the submitter gives to everything that belongs together"]
CustomerTag = Annotated[str, "keyed hash of the looked-up customer, if the result is checked against it; else empty"]
DeskName = Annotated[str, "name of the desk; key of this record"]
Edited = Annotated[list[str], "payload paths to which the reviewer gave other values, sorted"]
ErrorClass = Annotated[str, "kind of error, for a sample that is wrong or harmful"]
GrantedSeq = Annotated[int, "seq of the gate's `Granted` event"]
GrantId = Annotated[str, "id of the grant"]
IsVerified = Annotated[bool, "whether a workflow run shows this; otherwise an agent has only named it as a parent"]
JobHash = Annotated[str, "SHA-256 in hex over payload, topic, agent, tags and salt of the job"]
JobId = Annotated[str, "id of the job, chosen by its submitter; used once within the idempotency window"]
JobTopic = Annotated[str, "topic of the job, such as job.deploy.prod"]
JudgedTags = Annotated[list[str], "risk tags of the topic and of the agent, sorted"]
Level = Annotated[int, "autonomy level of the agent; null where the policy has no levels"]
ModelId = Annotated[str, "name of the model that reviews first"]
OnBehalfOf = Annotated[str, "the person for whom the agent acts"]
FreedOutcome = Annotated[
    Literal["objected", "failed", "succeeded", "approved", "found_wrong", "audited_wrong", "audited_correct"],
    "how a job counts for a promotion; `approved` is a success after an approval, `found_wrong` a later reviewer's no",
]
UserSource = Annotated[
    Literal["agent", "token", "front_end"],
    "who has named `on_behalf_of`: the `agent` only claims a user, while a `token` or a `front_end` authenticates one",
]
TermsHash = Annotated[str, "from the agent API: keyed hash of what else must be equal for an identical call to join"]
OutputHash = Annotated[str, "SHA-256 in hex of the salt and the raw output"]
Parents = Annotated[list[str], "the jobs that this one follows from, each as `job:AGENT/ID` or as a bare id"]
PlanHash = Annotated[str, "hash of the approved plan that the workflow run must match"]
PolicyDigest = Annotated[str, "SHA-256 in hex of the policy snapshot"]
PolicySnapshot = Annotated[str, "name of the policy snapshot"]
Pool = Annotated[str, "pool of workers that may run the job"]
Probability = Annotated[str, "how likely it was to be drawn, a decimal"]
QuestionId = Annotated[str, "id of the question"]
Queue = Annotated[str, "queue that shows the request"]
Reason = Annotated[str, WORDING, "why, for people"]
RequestId = Annotated[str, "id of the approval request"]
RetrySafe = Annotated[bool, "whether a lost attempt may run again without asking a person"]
RunId = Annotated[str, "id of the workflow run"]
StartByMs = Annotated[int, "no attempt may start later, ms since the epoch"]
SubmissionSeq = Annotated[int, "seq of the gate's first event about this use of the job id; 0 if there is no job"]
SubmittedHash = Annotated[str, "hash of the job as submitted, where a reviewer edited its payload"]
Succeeded = Annotated[bool, "whether the handler returned instead of raising"]
Tenant = Annotated[str, "name of the tenant"]
VerdictId = Annotated[str, "id of the verdict"]
WorkerId = Annotated[str, "id of the worker"]


class Cause(msgspec.Struct, kw_only=True):
    """The input record that this event answers."""

    topic: Annotated[str, "logical name of the record's Kafka topic"]
    partition: Annotated[int, "partition of the record"]
    offset: Annotated[int, "offset of the record"]


class Event(msgspec.Struct, kw_only=True):
    """Anything that may be written to a topic. Each event class inherits this one; `events.py` finds them by that."""


_STAMPED: Final[Any] = msgspec.NODEFAULT
"""Marks a required field that `StepContext.journal` fills in. The type checker asks a step only for the others."""


class Journal(Event, kw_only=True):
    """What every event in a journal begins with: enough to decide the same again."""

    cause: Cause = _STAMPED
    at_ms: Annotated[
        int, "time used: the later of the key's last time and the input's append time, ms since the epoch"
    ] = _STAMPED
    seq: Annotated[int, "number of this event among those of its key in this journal, from 1, without gaps"] = _STAMPED
    control_offset: ControlOffset = _STAMPED
    logic_version: Annotated[int, "version of the logic that decided"] = _STAMPED
    detector_version: Annotated[int, "version of the command parsers and of output review"] = FIRST_VERSION


class SubmissionEvent(Journal, kw_only=True):
    """What a journal's events about one submission of a job begin with."""

    job_id: JobId
    agent_id: AgentId
    submission_seq: SubmissionSeq = 0


class Sealed(msgspec.Struct, kw_only=True):
    """An envelope: bytes that only holders of the key can read."""

    algorithm: Annotated[str, "`none` or the name of an AEAD cipher"]
    key_id: Annotated[str, "id of the key in the key store; empty for `none`"]
    nonce: Annotated[bytes, "nonce of the cipher; empty for `none`"]
    content: Annotated[bytes, "the encrypted content: 16 bytes of salt, then the exact bytes submitted"]


Payload = Annotated[Sealed, "arguments of the call as JSON, encrypted"]
JobTitle = Annotated[Sealed, "what the job does, in one line for people, encrypted; null if its action has no title"]
Context = Annotated[Sealed, "what the agent tells reviewers, encrypted; a claim"]
LookedUpTexts = Annotated[
    Sealed, "JSON with a lookup's text `facts`, `recipient`, `details` and `error`; the agent cannot get its key"
]


class Ancestor(msgspec.Struct, kw_only=True, frozen=True):
    """An agent that has handed work on, with the user and the conversation for which it did so."""

    agent_id: AgentId
    is_verified: IsVerified = False
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    correlation_id: CorrelationId | None = None


class EarlierAgent(msgspec.Struct, kw_only=True, frozen=True):
    """Another agent by which a job is bound, because the job was handed on."""

    agent_id: AgentId
    is_verified: IsVerified = False
    level: Level | None = None


EarlierAgents = Annotated[list[EarlierAgent], "the other agents from which the work was handed on"]
EarlierAgentIds = Annotated[list[str], "the agents that have handed the job on; commands for them apply to it too"]


class RuleRef(msgspec.Struct, kw_only=True):
    """One rule that determined the decision, bound to its content."""

    layer: Annotated[str, "name of the policy layer: the rule's file name without its ending"]
    id: Annotated[str, "id of the rule within its layer"]
    content_hash: Annotated[str, "SHA-256 in hex of the RFC 8785 JSON of the rule"]
    decision: Annotated[DecisionKind, "what the rule says"]
    reason: Annotated[str | None, WORDING, "why, in the rule's own words"] = None

    @property
    def key(self) -> str:
        """A text without blanks that changes with the rule's content."""
        return f"{self.layer}/{self.id}@{self.content_hash[:16]}".replace(" ", "_")


class Fact(msgspec.Struct, kw_only=True):
    """One fact that the decision used."""

    name: Annotated[str, "name of the fact, with its unit last; or a condition on a text, which is left out if false"]
    value: Annotated[float | None, "its value; 1 and 0 for true and false; null if absent or unreadable"] = None
    source: Annotated[
        str,
        WORDING,
        "from the agent: `claimed`, `payload` or `condition`; from a lookup: `worker` or `application`; from the gate: "
        "`computed`, and for an anomaly score `own`, `pooled` or `cold_start`",
    ]
    is_boolean: Annotated[bool, "whether 1 and 0 are true and false; rules and routes tell them from numbers"] = False

    @property
    def typed_value(self) -> float | bool | None:
        """The value as the policy saw it."""
        return self.value == 1 if self.is_boolean else self.value


class TextFinding(msgspec.Struct, kw_only=True, frozen=True):
    """Something in a text that a person must see before the text goes on. It names the place, and never the value."""

    kind: Annotated[str, "class of the finding, such as `card` or `promise`"]
    field: Annotated[str, "path of the text, such as `message.body`; empty if the finding is about no single text"] = ""
    start: Annotated[int | None, "where it begins in the text, in Unicode code points; null for the whole value"] = None
    end: Annotated[int | None, "where it ends, exclusive"] = None
    scanner: Annotated[str, "name of the scanner that found it; empty for the built-in detectors"] = ""


class Share(msgspec.Struct, kw_only=True):
    """What one job adds to the sum of a time window."""

    window: Annotated[str, "name of the time window, such as amount_usd_24h_over_tenant"]
    group: Annotated[str, "owner of the agent if the sum is one owner's, and the topics that share it"]
    amount: Annotated[int, "what the job adds, in millionths"]
    slice: Annotated[int, "slice of the window that has it; -1 if it is not counted yet"] = -1


class Total(msgspec.Struct, kw_only=True):
    """A sum over the jobs of many agents, including the job that it was asked for."""

    window: Annotated[str, "name of the time window"]
    amount: Annotated[int, "the sum, in millionths"]


class SameAction(msgspec.Struct, kw_only=True):
    """Another job of the tenant with the same action."""

    job_id: JobId
    agent_id: AgentId
    state: SameActionState
    at_ms: Annotated[int, "when it was submitted or ended, ms since the epoch"]


class Observed(msgspec.Struct, kw_only=True):
    """What would have been decided if rules in observe mode were enforced."""

    decision: DecisionKind
    rules: Annotated[list[RuleRef], "the rules that would have determined it"] = []
    constraints: Annotated[str, "the constraints it would have had, as canonical JSON"] = "{}"
    reason: Annotated[str, WORDING, "why, in the rules' own words"]


class RuleError(msgspec.Struct, kw_only=True):
    """A rule that could not be evaluated."""

    layer: Annotated[str, "name of the policy layer"]
    id: Annotated[str, "id of the rule"]
    error: Annotated[str, WORDING, "what went wrong"]


class Threshold(msgspec.Struct, kw_only=True):
    """How many different people a rule asks for. If a rule has several thresholds, meeting one is enough."""

    layer: Annotated[str, "name of the policy layer"]
    rule: Annotated[str, "id of the rule"]
    approve: Annotated[int, "how many people must approve"] = 1
    deny: Annotated[int, "how many people must deny to end it"] = 1
    groups: Annotated[list[str], "queues and roles whose members count; empty: all reviewers"] = []
    is_route: Annotated[
        bool, "whether its one group is a queue to which the rule was routed; each such queue of a rule must approve"
    ] = False
    allows_same_person: Annotated[bool, "whether its approvers may also count for other groups"] = False


class UnlockedAction(msgspec.Struct, kw_only=True):
    """Who must give a workflow's approval, because it unlocks this later action."""

    step: Annotated[str, "name of the action's step"]
    queue: Queue
    tier: RiskTier
    thresholds: Annotated[list[Threshold], "who must approve; empty for one person of the queue"] = []
    timeout_sec: Annotated[int | None, "the deadline that the approval or the action's rules set, in seconds"] = None
    counts_working_hours: Annotated[bool, "whether its rules count that deadline in working hours"] = False
    call_hash: Annotated[str, "what identical calls have in common; empty if its payload is not known yet"] = ""
    exceeds_route: Annotated[bool, "whether it may be too large for a route, so that the default queue counts"] = False
    has_amount: Annotated[bool, "whether it is another job than the request's own, and moves money"] = False


Unlocks = Annotated[list[UnlockedAction], "for a workflow's approval: the later actions that it unlocks"]
SeparateStep = Annotated[str, "the approval step, if nobody who approves another step of its run may approve it"]


class EarlierApproval(msgspec.Struct, kw_only=True):
    """From a workflow: the approval steps that have unlocked a job before it was submitted."""

    queues: Annotated[list[str], "the queues that have approved; if the contract routes the job to another, it asks"]
    approvals: Annotated[int, "how many people must then approve"] = 1


class Ask(msgspec.Struct, kw_only=True):
    """An approval that the submitter itself asks for."""

    reason: Annotated[str, WORDING, "why a person should look, in a workflow's words; an agent's are in its context"]
    timeout_sec: Annotated[int | None, "how long the request may stay open, in seconds"] = None
    on_timeout: Annotated[TimeoutAction | None, "what happens if nobody decides in time; never an approval"] = None
    approvals: Annotated[int, "how many people must approve"] = 1
    route: Annotated[str | None, "for a workflow's approval: the queue that its step names"] = None
    unlocks: Unlocks = []
    separate_step: SeparateStep | None = None


class Permit(msgspec.Struct, kw_only=True):
    """What may run again without another question: how often, how long and up to which amount."""

    uses_max: Annotated[int, "how many times"]
    lasts_sec: Annotated[int, "how long after the approval, in seconds"]
    budget_usd: Annotated[float | None, "total amount; null where no amount is counted"] = None
    scopes: Annotated[list[int], "numbers of the offered scopes that no longer ask, from 1, sorted"] = []
    conversation_only: Annotated[bool, "whether it ends with the conversation; in an offer: whether it can"] = False


class Scope(msgspec.Struct, kw_only=True):
    """One thing in a job that a permit can name, such as an address, a program or a folder."""

    tag: Annotated[str, "the derived risk tag that a permit for it lifts; empty for rules that ask without one"]
    kind: Annotated[str, "what it names, such as `target`, `program`, `folder`, `host` or `same_call`"]
    lasts: ScopeDuration = "time"
    digests: Annotated[list[str], "its keyed hash; in a reading, also those of the wider scopes that cover it"]
    subject: Annotated[Sealed | None, "the address, program or folder, encrypted; in an offer like a title"] = None
    rules: Annotated[list[str], "in an offer: the rules that it lifts, each as layer/id@hash"] = []
    queues: Annotated[list[str], "in an offer: the queues that those rules ask about this job"] = []

    @property
    def digest(self) -> str:
        """Its own keyed hash, which a permit for it stores."""
        return self.digests[0] if self.digests else ""


OfferedScopes = Annotated[list[Scope], "what a permit can name; a permit chooses by position, from 1"]
ConversationPermit = Annotated[Permit, "what a yes can also cover for the rest of the conversation, only as a whole"]


class Basis(msgspec.Struct, kw_only=True, frozen=True):
    """One reason why a job may run."""

    kind: BasisKind
    id: Annotated[str, "id of the request, the permit or the emergency command, or the model's name; else empty"] = ""


GrantBasis = Annotated[list[Basis], "why the job may run; the first entry decided, and the others also apply"]


class EditedPayload(msgspec.Struct, kw_only=True):
    """The payload that a reviewer's edits give."""

    payload: Payload
    job_hash: JobHash


class Reading(msgspec.Struct, kw_only=True):
    """All that the gate has learned from a job's content. The later stages see only this, and never the content."""

    facts: Annotated[list[Fact], "the facts that the action declares, and the conditions on text"] = []
    tags: Annotated[list[str], "risk tags that were derived from the content, sorted"] = []
    findings: Annotated[list[TextFinding], "the findings in outbound text; only `PrivateFacts` has them"] = []
    customer_tag: CustomerTag = ""
    schema_violation: Annotated[str | None, WORDING, "how the payload breaks the schema of its action"] = None
    has_redaction_mark: Annotated[bool, "whether the payload repeats a mark that output review inserted"] = False
    call_hash: Annotated[str, "keyed hash of topic, arguments and folder; identical calls have the same one"] = ""
    retry_key: Annotated[str | None, "keyed hash that the agent's retries share, if a rule counts them"] = None
    action_hash: Annotated[str | None, "keyed hash of the action for all agents, if a rule uses `done_before`"] = None
    shape_bin: Annotated[int | None, "for the anomaly score: the bin of the payload's keys and types"] = None
    target_bin: Annotated[int | None, "for the anomaly score: the bin of the job's target"] = None
    scopes: Annotated[list[Scope], "what permits can name in the job; empty if no rule can ask about it"] = []
    file_marks: Annotated[list[int], "keyed hashes by which later jobs of its conversation find its files"] = []
    references: Annotated[list[str], "what the job is about, as `name:value`; never encrypted or erased"] = []
    title: JobTitle | None = None
    effects: Annotated[Sealed | None, "JSON list of what the call would do, for people; encrypted"] = None
    signed_session: Annotated[
        Sealed | None, "if the action trusts a front end: a session with only the trusted request; encrypted"
    ] = None
    is_unread: Annotated[bool, "whether reading has failed, so that the other fields assume the worst"] = False
    edited: Annotated[EditedPayload | None, "what was read, if a reviewer has just edited the job"] = None


class ReadingEvent(SubmissionEvent, kw_only=True):
    """An event that records what the gate has read. The first event of a job is one, as is the first after an edit."""

    reading: Annotated[Reading | None, "what the gate has read; null if a job only stays on hold"] = None
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    terms_hash: TermsHash | None = None

    @property
    def title(self) -> Sealed | None:
        """The encrypted title in the reading, if there is one."""
        return None if self.reading is None else self.reading.title


class VerdictRef(msgspec.Struct, kw_only=True):
    """One verdict that counted, as evidence."""

    verdict_id: VerdictId
    approver_id: Annotated[str, "the reviewer, from the verified signature"]
    verdict: VerdictKind
    decision_ts_ms: Annotated[int, "when the reviewer decided, as claimed, ms since the epoch"]
    policy_snapshot: Annotated[str, "name of the policy snapshot that the reviewer saw"]
    job_hash: Annotated[str, "hash of the job that the reviewer saw"]
    reason: Annotated[str | None, "why, in the reviewer's words"] = None
    constraints: Annotated[str, "tighter constraints that the reviewer set, as canonical JSON"] = "{}"


class RedactionDetail(msgspec.Struct, kw_only=True):
    """One value that output review removed."""

    field: Annotated[str, "JSON path of the value"]
    reason: Annotated[str, WORDING, "why it was removed"]
    action: Annotated[str, "`replaced with [REDACTED]`, `field removed`, or `held` if a person decides"]


class ScoreSlice(msgspec.Struct, kw_only=True):
    """The finished jobs of one part of the review period."""

    start_us: Annotated[int, "when it begins, microseconds since the epoch"]
    successes: Annotated[int, "successes in it"]
    errors: Annotated[int, "errors in it"]
    freed_successes: Annotated[int, "successes in it that the next level frees"] = 0
    freed_errors: Annotated[int, "errors and objections in it that the next level frees"] = 0
    objections: Annotated[int, "freed jobs in it that people denied or corrected"] = 0


class TrustScore(msgspec.Struct, kw_only=True):
    """An agent's score in one domain, as the gate has it after this event."""

    domain: Annotated[str, "the domain of topics; empty for topics of none"]
    successes: Annotated[int, "successes in the review period"]
    errors: Annotated[int, "errors in the review period"]
    labelled_correct: Annotated[int, "jobs at this level that the next level frees and people found correct"]
    level_errors: Annotated[int, "errors and objections at this level among the jobs that the next level frees"]
    drift: Annotated[int, "sum of the test for drift, in millionths of a nat"]
    level_asked_for: Annotated[int | None, "the level that waits for a sign-off"] = None
    request_id: Annotated[str | None, "the request for that sign-off"] = None
    changed_slices: Annotated[list[ScoreSlice], "the slices that changed; one that no longer counts has zeros"] = []


class StoredPart(msgspec.Struct, kw_only=True):
    """One record of a part of an output that is too large for the log. A part's records are listed in order."""

    part_id: Annotated[str, "keyed hash by which a reader of the output finds the part; empty if the parts are lost"]
    partition: Annotated[int, "partition of the Kafka topic `job.parts`"]
    offset: Annotated[int, "offset of the encrypted record"]


class ApiReview(msgspec.Struct, kw_only=True):
    """The review, by the agent API or a worker, of an output whose text is too large for the log."""

    decision: SafetyDecision
    rule: Annotated[str, "the output review rule that determined it"]
    details: Annotated[list[RedactionDetail], "what was removed or held, and why"] = []
    redacted_details: Annotated[list[RedactionDetail] | None, "of the redacted output; null if there is none"] = None
    classes: Annotated[list[str], "kinds of sensitive data found in the output, sorted"] = []
    reason: Annotated[str, "why, without content of the output"] = ""
    mark_contexts: Annotated[list[int], "short hashes of the text around redaction marks"] = []
