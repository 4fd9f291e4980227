"""The gate's state, and the functions that hold and close a job.

Each agent has one `GateState` with its counters, and one `JobEntry` for each of its jobs. A job is in one of these
phases:

    held         it is new, is paused, or waits for a lookup, a comparison or room among the agent's open requests
    asked        it waits for reviewers
    confirming   it waits for the agent's user
    granted      it has a grant, and the gate waits for the result
    closed       it has ended

A closed entry is kept for the idempotency window. If the agent sends the same intent again during that time, the gate
reports the job's outcome instead of running it twice.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, Literal, TypedDict

import msgspec

from sluicegate.policies.people.requests import RequestSettings, Requirement
from sluicegate.policies.rules.windows import remove_from_window
from sluicegate.policies.snapshot import subject
from sluicegate.policies.trust.autonomy import ScoredJob as Scored
from sluicegate.policies.trust.sampling import Inclusion
from sluicegate.processors.base.chains import NO_CHAIN, Chain, Inquiry
from sluicegate.processors.base.context import DEFAULT_DESK, ProcessorState, StepContext
from sluicegate.processors.base.shares import list_amounts
from sluicegate.schemas.end_users import NO_USER, EndUser, copy_user, get_user
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import (
    LATE_REPORT_MS_MAX,
    ActionEnded,
    Answer,
    Asked,
    AttemptRunning,
    Basis,
    Closed,
    ConfirmationAnswer,
    DecisionKind,
    EarlierJob,
    Fact,
    Held,
    Intent,
    JobOutcome,
    JobState,
    LookupAnswer,
    Permit,
    Question,
    Reading,
    Repeated,
    RuleRef,
    SameAction,
    Scope,
    Sealed,
    Share,
    TextFinding,
)
from sluicegate.schemas.ids import WORKFLOW, derive_id
from sluicegate.schemas.job_events import REPORTED_OUTCOMES
from sluicegate.streams.contract.topics import REQUESTS
from sluicegate.streams.control.scopes import format_job_scope

OVERDUE_RETENTION_MS: Final = LATE_REPORT_MS_MAX + 3_600_000
"""How long the entry of an unreported job is kept. This is longer than `outputs` accepts a late report."""
_OPEN_STATES: Final[dict[str, JobState]] = {
    "held": "paused",
    "asked": "waiting",
    "confirming": "waiting",
    "granted": "queued",
}
REQUEST_LIMIT_SCOPE: Final = "open_requests_max"
"""The scope of a job that is held because its agent has too many open requests."""
CANCELLATION_SCOPE: Final = "cancellation"
"""The scope of a job that is held until the gate gets to its withdrawal."""
REVOCATION_SCOPE: Final = "revocation"
"""The scope of a job that was revoked before the gate had read it, and that is about to be closed."""
WAKE_MS_MIN: Final = 1_000
"""The shortest time for which a paused job is held."""
NO_CONSTRAINTS: Final = "{}"
NOT_RUN: Final = ("denied", "expired", "withdrawn", "lapsed")
"""The outcomes of a job that has certainly not run."""
LOST_ATTEMPT_SUFFIX: Final = "; an earlier attempt was lost, so its effect is unknown"
_LOST_RECORDS_REASON: Final = "the log has lost records, so this job may have run"
BY_LOST_RECORDS: Final = "lost-records"
"""The `by` of a job that ends as `unknown` because it was open when the log lost records."""


class MissingReport(msgspec.Struct, array_like=True):
    """A job that its agent runs itself, for which the agent took the grant but reported no output in time."""

    job_id: str
    granted_at_ms: int
    overdue_at_ms: int
    reports_before: int
    """The value of `GateState.reports` when the report became overdue."""
    is_confirmed: bool = False
    """Whether a later intent has shown that no Sluicegate outage explains it."""


class GateState(ProcessorState, kw_only=True, omit_defaults=True):
    """Per-agent state of bounded size. ``minute`` and ``day`` are the current ones, counted since 1970."""

    in_flight: int = 0
    """How many jobs are granted or held now."""
    open_requests: int = 0
    minute: int = 0
    minute_intents: int = 0
    day: int = 0
    topics_today: list[int] = msgspec.field(default_factory=list)
    """Today's topics, as 64 bits of each one's SHA-256."""
    windows: dict[str, dict[int, int]] = msgspec.field(default_factory=dict)
    """The sums of each time window's slices, by `<group>/<window>`. Only windows that a rule uses are kept."""
    rate_window: int = 0
    """The number of the current 10-minute span. The next two fields count the intents in it and in the span before."""
    rate_current_count: int = 0
    rate_previous_count: int = 0
    audits: int = 0
    """The number of draws and findings so far."""
    level_changes: int = 0
    permit_events: int = 0
    probes_owed: int = 0
    """How many probes for people were drawn but could not be made. The next requests take their place."""
    model_probes: dict[str, int] = msgspec.field(default_factory=dict)
    """How many probes were drawn for a model under each rule of the policy, so that the kinds of flaw take turns."""
    incident_at_ms: int = 0
    """When an incident was last reported. Permits that were offered before then can no longer be given."""
    reports: int = 0
    """How many jobs the agent has run itself and reported."""
    unreported: list[MissingReport] = msgspec.field(default_factory=list)
    paused_at_offset: int | None = None
    """The control offset at which the gate itself has paused the agent; see `unprocessable.py`."""


GateContext = StepContext[GateState]


class Profile(msgspec.Struct, kw_only=True, omit_defaults=True):
    """An agent's baseline behaviour on one topic, learned from its finished jobs."""

    sketch: bytes = b""
    forget_at_ms: int = 0


class RetryCounter(msgspec.Struct):
    """How often the same action was tried since its last success."""

    count: int
    forget_at_ms: int


class CrossAgentAnswer(msgspec.Struct, array_like=True):
    """The desk's answer about other jobs: a job with the same action, if any, and each window's sum in millionths."""

    same: SameAction | None
    totals: dict[str, int]


class PermitOffer(msgspec.Struct, omit_defaults=True):
    """What an approval can also cover: scopes, and the largest permits for them, for a time or for the conversation."""

    scopes: list[Scope] = []
    maximum: Permit | None = None
    for_conversation: Permit | None = None


class Counted(msgspec.Struct, kw_only=True, omit_defaults=True):
    """Where a job was counted in its agent's history, so that judging it again does not count it twice."""

    own_shares: dict[str, Share] = {}
    """What the agent's own time windows have of the job, by their names in `GateState.windows`."""
    desk_shares: list[Share] = []
    """What the sums over several agents have of the job. While the desk is being asked, its answer has this."""
    created_files: tuple[str, list[int]] | None = None
    """The name of its conversation's `FileMarks` entry, and the hashes to add there if the job succeeds."""
    earlier_tries: int = -1
    """How many tries of the same action came before this job; -1 until the job is counted."""
    retry_key: str = ""
    """The hash by which retries of the same action are recognised."""
    features: list[int] = []
    """The job's features for the anomaly score."""


class PendingJudgement(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A job that waits for an input from outside the gate before it can be judged or granted."""

    reading: Reading | None
    """None if the job needs no judgement, unless the input has changed while it waited for people or a worker."""
    policy_digest: str
    """The policy under which the job was read. Under another policy, the job is read again."""
    seq: int
    """The sequence number of the event that asked for the input. An answer must name it."""
    cross_agent_answer: CrossAgentAnswer | None = None
    inquiry: Inquiry | None = None
    """The questions about the agents that have handed the job on, if the job waits for those."""


class Lookups(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What a job's lookup and scanners were asked, and what they have answered; see `lookups.py`."""

    awaited: dict[str, tuple[str, str]] = {}
    """The scanner (empty for the lookup) and the pool of each question that has no answer yet, by its id."""
    timeout_ms: int = 0
    """How long the answers may take after the first timer; 0 once that has fired."""
    policy_digest: str = ""
    job_hash: str = ""
    """With ``policy_digest``, under which policy and about which payload the questions were asked."""
    is_fresh: bool = False
    """Whether the wait has just ended, so that the job can be judged on these answers."""
    answer: LookupAnswer | None = None
    scanned: dict[str, list[TextFinding]] = {}
    """The findings of each scanner that has answered."""
    facts: list[Fact] = []
    """The looked-up facts of the latest judgement, for the handler."""
    approved: dict[str, float | bool | None] = {}
    """The looked-up facts that the job's approvals or permits are about."""
    has_worsened: bool = False
    """Whether the latest judgement has dropped those approvals, because its facts are worse."""


class Judged(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What later steps need of a job's latest reading and decision."""

    policy_digest: str = ""
    """The digest of the policy that judged the job. If another policy is active, the job is judged again."""
    again_after: str | None = None
    """The request that was approved before, if the job is judged again."""
    constraints: str = "{}"
    tags: list[str] = []
    """The tags that the job was judged by. They also count when an operator pauses or revokes by tag."""
    routing_facts: dict[str, float | bool | None] = {}
    """The facts that determine the queue and tier of the job's requests."""
    claimed_tags: list[str] = []
    time_facts: dict[str, bool | None] = {}
    """The facts of `between` on which the decision depends. If one changes, the job is judged again."""
    levels: dict[str, int] = {}
    """The levels above 0 of the job's own and earlier agents. If one of them falls, the job is judged again."""
    terms: RequestSettings | None = None
    """Whom the job's rules ask. The same people decide whether it may repeat a lost attempt."""
    title: Sealed | None = None
    customer_tag: str = ""
    is_only_observed: bool = False
    """Whether rules in observe mode would have held or denied the job, where the enforced rules did not."""
    action_hash: str = ""
    """The hash of the job's action at the desk, until the desk is told that the job is over."""


class Approval(msgspec.Struct, kw_only=True, omit_defaults=True):
    """Who was asked about a job, and what has satisfied the rules that ask."""

    request_id: str | None = None
    requests: int = 0
    asked: dict[str, list[Requirement]] = {}
    """What each rule of the latest judgement requires, by the rule's key. The policy may change before the answer."""
    met: list[Requirement] = []
    """The requirements that an approval, a permit or a confirmation has satisfied."""
    basis: list[Basis] = []
    """What has satisfied those rules, the latest first."""
    is_complete: bool = False
    """Whether only a grant is missing: policy allows the job, or people have approved it."""
    edits: list[Sealed] = []
    """What reviewers have changed, in order, so that the model can be told."""
    shown_denials: list[str] = []
    """The ids of the denied requests for an identical call that the job's open request names."""
    denying_queues: list[str] = []
    """The queues that were asked about those of the denied calls whose denial stands against the job."""
    ceiling: str = NO_CONSTRAINTS
    """The constraints in the job's latest request."""
    is_tightened: bool = False
    """Whether reviewers have tightened the job's constraints, which its agent could not know when it asked."""
    approved_by: list[str] = []
    is_by_person: bool = False
    """Whether a person approved this very job, which counts in the agent's trust."""
    is_by_developer: bool = False
    """Whether the developer has confirmed this very job in `sluicegate dev`, which does not count in that trust."""
    is_unreliable: bool = False
    """Whether only people who miss too many probes have approved the job."""
    model_id: str | None = None
    """The model that has approved the job."""
    is_passed_on: bool = False
    """Whether a model has left the job's first request to the agent's user."""
    offer: PermitOffer = msgspec.field(default_factory=PermitOffer)
    permit_ids: list[str] = []
    """The permits under which the job runs."""
    permitted_by: list[str] = []
    """The people who gave those permits."""
    permitted_scopes: list[str] = []
    """The digests of the job's scopes, if the job runs under permits."""
    is_first_use: bool = False
    """Whether this is the first job under a permit that names a target and is not limited to one conversation."""
    rules_to_confirm: list[RuleRef] = []
    confirmation: ConfirmationAnswer | None = None
    """What the adapter has last reported about its question to the user."""
    is_confirmed: bool = False
    """Whether the job may run because its user or its developer confirmed it, or an earlier job that covers it."""
    questions: list[str] = []
    """Open questions to the agent."""
    break_glass_id: str | None = None
    break_glass_until_ms: int = 0
    """The command and the end of the emergency access that lets the job run without approval; 0 for none."""
    found_wrong: bool = False
    """Whether reviewers said that the job should not have run. Permits and emergency access then no longer cover it."""

    @property
    def id(self) -> str | None:
        """The id of the job's request or, if it has none, of the first permit that it runs under."""
        return self.request_id or next(iter(self.permit_ids), None)

    @property
    def overrules_denials(self) -> bool:
        """Whether somebody who was shown the denials of identical calls has said yes to this job."""
        return self.is_by_person or self.is_by_developer

    def satisfy(self, rules: Iterable[RuleRef], *basis: Basis) -> None:
        """Record that these rules no longer make the job wait, and why."""
        self.met = [*dict.fromkeys([*self.met, *(one for rule in rules for one in self.asked.get(rule.key, ()))])]
        self.basis = [*dict.fromkeys([*basis, *self.basis])]

    def invalidate(self) -> None:
        """Let all rules ask again."""
        self.met, self.basis = [], []

    def list_offered_targets(self) -> list[str]:
        """Return the digests of the targets that people are asked about."""
        return [scope.digest for scope in self.offer.scopes if scope.kind == "target"]


class Attempt(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A job's latest attempt, and what the earlier ones have left behind."""

    number: int = 0
    grant_id: str | None = None
    grant_route: tuple[str, str] | None = None
    """The Kafka topic and key of the grant, if its withdrawal can follow it there: for a worker's job of the agent
    API."""
    is_reinstated: bool = False
    """Whether the workers were told not to start the grant, but a caller wants the job again."""
    by_agent: bool = False
    """Whether the agent runs this attempt itself."""
    granted_at_ms: int = 0
    failures_count: bool = True
    """The action's ``failures_count`` setting when the job was granted."""
    overdue: bool = False
    """Whether the agent has not reported in time."""
    lost: bool = False
    """Whether a worker was lost while running the job. Nobody knows then whether the job took effect."""
    retry_approval: Basis | None = None
    """The latest approval to run the job again after a lost attempt."""
    violated: bool = False
    """Whether the job broke a constraint. It then does not count as a success."""


class Sample(msgspec.Struct):
    """The probability that a job is audited when it ends, and what its auditor is shown of its decision."""

    inclusion: Inclusion
    facts: list[Fact]
    rules: list[RuleRef]
    findings: list[TextFinding] = []


class LaterReview(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What audits and other reviews need after a job has ended."""

    scored: Scored = msgspec.field(default_factory=Scored)
    """How the job counts in its agent's trust."""
    domain: str | None = None
    """The autonomy domain in which the job counts; None if it does not count."""
    freed_for: dict[str, int] = {}
    """For each agent that has started the job's run, the level that would free the job."""
    freed_domain: str = ""
    """The autonomy domain of those levels."""
    audit_id: str | None = None
    """The id of the request for the job's audit."""
    emergency_request_id: str | None = None
    """The id of the request that reviews the job afterwards, if it ran under emergency access."""
    refusal_names: list[str] = []
    """The entries in which `refusals.py` records the answer. A closed job no longer has its intent."""


class _KeptWhenClosed(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A closed entry stays for the whole idempotency window, so it keeps only these fields, under short names."""

    phase: Literal["held", "asked", "confirming", "granted", "closed"]
    job_hash: str
    edited_hash: str | None = None
    """The hash of the job after a person edited it; ``job_hash`` is the submitted one."""
    submission_seq: int = msgspec.field(default=0, name="seq")
    """The sequence number of the job's first event. It distinguishes this job from earlier ones with the same id."""
    decision: DecisionKind = "DENY"
    asks: Asked = "nobody"
    basis_kinds: list[str] = msgspec.field(default_factory=list, name="basis")
    """With ``asks``, what `JobView` says about the whole job. An agent that retries has not read the earlier events."""
    decision_seq: int = msgspec.field(default=0, name="decided")
    outcome: JobOutcome | None = None
    user: EndUser | None = None
    """None instead of `NO_USER`, which would take room in every entry."""
    conversation: str | None = msgspec.field(default=None, name="in")
    chain: Chain = NO_CHAIN
    """With ``user`` and ``conversation``, what a later job inherits if it names this job as a parent."""
    forget_at_ms: int = 0
    review: LaterReview = msgspec.field(default_factory=LaterReview)


class JobEntry(_KeptWhenClosed, kw_only=True, omit_defaults=True):
    """The state entry of one job."""

    intent: bytes = b""
    """The encoded intent as it was signed, or as a reviewer has edited it."""
    call_hash: str = ""
    """What identical calls have in common, from the first reading of the job. An edit does not change it."""
    control_offset: int = -1
    """The control offset when the job arrived. Only revocations after this offset apply to the job."""
    submitted_under: str = ""
    """What the agent could know, by `describe_conditions`; empty once the job has had a decision."""
    is_in_flight: bool = False
    """Whether the job is counted in `GateState.in_flight`."""
    hold_sec: int = 0
    """How long the job was last held at the limit of open requests. The time doubles, up to `hold_max_sec`."""
    hold_until_ms: int = 0
    """When the timer of a held or confirming job is due. A timer that was set for another time is ignored."""
    withdrawn_because: str | None = None
    """The reason of a withdrawal that waits for a request or an attempt to end; empty if it gave no reason."""
    pending: PendingJudgement | None = None
    lookups: Lookups | None = None
    starters_jobs: list[EarlierJob] = []
    """For the scanners of a step: the jobs of the conversation in which its run was started."""
    counted: Counted = msgspec.field(default_factory=Counted)
    judged: Judged = msgspec.field(default_factory=Judged)
    approval: Approval = msgspec.field(default_factory=Approval)
    attempt: Attempt = msgspec.field(default_factory=Attempt)
    sample: Sample | None = None

    @property
    def looked_up_texts(self) -> Sealed | None:
        """The encrypted texts in the latest answer of the job's lookup."""
        return None if self.lookups is None or self.lookups.answer is None else self.lookups.answer.texts


def read_time_facts(ctx: GateContext, intent: Intent) -> dict[str, bool | None]:
    """Return the current values of the facts of `between` on which a decision about a job can depend."""
    windows = ctx.control.policy.get_time_windows(intent.topic)
    return {name: ctx.control.is_within(name, hours, ctx.state.at_ms) for name, hours in windows.items()}


def describe_conditions(ctx: GateContext, intent: Intent) -> str:
    """Return a text that changes with the policy, and when one of a job's time windows opens or closes."""
    return f"{ctx.control.policy.snapshot_digest} {[*read_time_facts(ctx, intent).values()]}"


def create_job(ctx: GateContext, intent: Intent, submission_seq: int) -> JobEntry:
    """Return the entry of a job that has just arrived."""
    active = ctx.control.state.active
    is_policy_newer = active is not None and active.appended_at_ms > ctx.record.timestamp_ms
    has_waited = intent.has_waited and intent.agent_id.startswith(WORKFLOW)
    return JobEntry(
        phase="held",
        job_hash=intent.job_hash,
        user=get_user(intent) if intent.on_behalf_of else None,
        conversation=intent.correlation_id,
        submission_seq=submission_seq,
        control_offset=ctx.control.offset,
        submitted_under="" if is_policy_newer or has_waited else describe_conditions(ctx, intent),
        judged=Judged(constraints=intent.constraints),
    )


def entry_name(job_id: str) -> str:
    """Return the name of a job's entry."""
    return f"job/{job_id}"


class SubmissionIds(TypedDict):
    """The fields that name a submission in the journal."""

    job_id: str
    agent_id: str
    submission_seq: int


def get_submission_ids(event: Intent | Question | Answer | AttemptRunning, job: JobEntry) -> SubmissionIds:
    """Return the ids of the job that an input is about."""
    return {"job_id": event.job_id, "agent_id": event.agent_id, "submission_seq": job.submission_seq}


def get_job_state(job: JobEntry) -> JobState:
    """Return the state of a job, as far as the gate knows it."""
    awaits_input = job.pending is not None or (job.lookups is not None and bool(job.lookups.awaited))
    return job.outcome or ("checking" if job.phase == "held" and awaits_input else _OPEN_STATES[job.phase])


def is_same_submission(intent: Intent, job: JobEntry) -> bool:
    """Return whether an intent repeats a known job with its id: it has the same content and the same end user."""
    return intent.job_hash == job.job_hash and get_user(intent) == (job.user or NO_USER)


def journal_repeat(ctx: GateContext, job_id: str, job: JobEntry) -> None:
    """Tell the agent the state of a job that it has submitted again."""
    ctx.journal(
        Repeated,
        job_id=job_id,
        agent_id=ctx.key,
        submission_seq=job.submission_seq,
        decision=job.decision if job.decision_seq else None,
        asks=job.asks if job.decision_seq else None,
        basis=job.basis_kinds,
        decision_seq=job.decision_seq,
        state=get_job_state(job),
        attempt=job.attempt.number if job.phase == "granted" else 0,
    )


def submitted_hash(intent: Intent, job: JobEntry) -> str | None:
    """Return the hash of the submitted job, if a person has edited it since; else None."""
    return None if intent.job_hash == job.job_hash else job.job_hash


def timer_name(job_id: str) -> str:
    """Return the id of the timer of a held job."""
    return f"hold/{job_id}"


def load_job(ctx: GateContext, job_id: str) -> JobEntry | None:
    """Return the job's entry. An expired entry counts as absent, even if it is not deleted yet."""
    job = ctx.get(entry_name(job_id), JobEntry)
    return None if job is not None and job.phase == "closed" and job.forget_at_ms <= ctx.at_ms else job


def decode_intent(ctx: GateContext, job: JobEntry) -> Intent:
    """Return the intent in a job's entry. Raises InvariantBroken if it has none."""
    intent = ctx.codec.decode(job.intent)
    if not isinstance(intent, Intent):
        raise InvariantBroken("the state of an open job has no intent; stop the gate and run `sluicegate verify`")
    return intent


def save_job(ctx: GateContext, job_id: str, job: JobEntry) -> None:
    """Write the job's entry. Of a job that has ended for good, only a small part is stored."""
    entry: _KeptWhenClosed = job
    if job.phase == "closed" and not _may_be_reported_late(job):
        entry = _KeptWhenClosed(**{name: getattr(job, name) for name in _KeptWhenClosed.__struct_fields__})
    ctx.put(entry_name(job_id), entry)


def _may_be_reported_late(job: JobEntry) -> bool:
    """Return whether the report of a closed job may still come. The job can then be drawn for an audit."""
    return job.attempt.overdue and job.outcome == "unknown"


def to_canonical_json(constraints: dict[str, Any]) -> str:
    """Return constraints as JSON text with sorted keys."""
    return NO_CONSTRAINTS if not constraints else msgspec.json.encode(constraints, order="sorted").decode()


def judged_tags(ctx: GateContext, intent: Intent) -> list[str]:
    """Return the tags of an intent under the active policy."""
    return list(subject.merge_tags(ctx.control.policy.get_action(intent.topic), intent.risk_tags))


def is_paused_by_gate(ctx: GateContext) -> bool:
    """Return whether the gate itself has paused the current agent, and no operator has resumed it since."""
    offset = ctx.state.paused_at_offset
    if offset is not None and ctx.control.state.is_resumed_after(ctx.key, offset):
        ctx.state.paused_at_offset = None
    return ctx.state.paused_at_offset is not None


def hold_job(ctx: GateContext, intent: Intent, job: JobEntry, scope: str, reading: Reading | None = None) -> None:
    """Hold a job because ``scope`` is paused, the agent is at its limit of open requests, or a withdrawal is coming.

    A `resume` command is not an input of the gate's step, so a timer must wake the job. For a pause, the timer waits
    for a command that may end the pause, and the job writes nothing until then. If the timer service reads that command
    before this gate does, the job is held once more and woken again `WAKE_MS_MIN` later.

    At the limit of open requests, the job is woken after a delay that doubles each time. Pass ``reading`` if this step
    has read the job.
    """
    settings = ctx.control.settings
    job.hold_until_ms = ctx.at_ms + WAKE_MS_MIN
    if scope == REQUEST_LIMIT_SCOPE:
        job.hold_sec = min(settings.hold_max_sec, job.hold_sec * 2) if job.hold_sec else settings.hold_first_sec
        job.hold_until_ms = ctx.at_ms + job.hold_sec * 1000
    job.pending = None  # other jobs go on meanwhile, so this one is read and compared again
    if job.lookups is not None:
        job.lookups.is_fresh = False
    mark_in_flight(ctx, job)  # otherwise a pause would be a way around the agent's limits
    job.phase = "held"
    ctx.journal(
        Held,
        **get_submission_ids(intent, job),
        scope=scope,
        job_hash=intent.job_hash,
        until_ms=job.hold_until_ms,
        reading=reading,
        **copy_user(intent),
        terms_hash=intent.terms_hash,
        correlation_id=intent.correlation_id,
    )
    is_paused = scope not in (REQUEST_LIMIT_SCOPE, CANCELLATION_SCOPE, REVOCATION_SCOPE)
    ctx.set_timer(timer_name(intent.job_id), job.hold_until_ms, after_command=is_paused)
    save_job(ctx, intent.job_id, job)


def _may_have_run_unrecorded(ctx: GateContext, intent: Intent, job: JobEntry) -> bool:
    """Return whether the log has lost records that may have run this job, or an earlier submission of it."""
    loss = ctx.control.state.loss
    return loss is not None and (
        job.control_offset < loss.offset or loss.lists(format_job_scope(intent.agent_id, intent.job_id), ctx.at_ms)
    )


def close_if_records_lost(ctx: GateContext, intent: Intent, job: JobEntry) -> bool:
    """Close the job if lost records may have run it. Return whether it was closed."""
    if not _may_have_run_unrecorded(ctx, intent, job):
        return False
    close_job(ctx, intent, job, "unknown", _LOST_RECORDS_REASON, BY_LOST_RECORDS)
    return True


def close_job(
    ctx: GateContext,
    intent: Intent,
    job: JobEntry,
    outcome: JobOutcome,
    reason: str | None,
    by: str | None,
    *,
    is_refused: bool = False,
    is_silence_enough: bool = False,
) -> None:
    """Close the job and tell its agent. The entry stays for the idempotency window, so that the id is not used again.

    If an attempt or a part of the log was lost, the job may have taken effect, so its outcome is then `unknown`.
    ``is_refused`` says that the last attempt failed before it started.
    """
    if _may_have_run_unrecorded(ctx, intent, job) and outcome not in (*REPORTED_OUTCOMES, "unknown"):
        outcome, reason, by = "unknown", _LOST_RECORDS_REASON, BY_LOST_RECORDS
    if job.attempt.lost and outcome not in (*REPORTED_OUTCOMES, "unknown"):
        reason = f"{reason or outcome}{LOST_ATTEMPT_SUFFIX}"
        outcome = "unknown"
    ctx.journal(
        Closed,
        **get_submission_ids(intent, job),
        outcome=outcome,
        attempt=job.attempt.number,
        reason=reason,
        by=by,
        request_id=job.approval.id,
        run_id=intent.run_id,
        job_hash=None if job.decision_seq else job.job_hash,
        **copy_user(intent),
        is_silence_enough=is_silence_enough,
        is_refused=is_refused and not job.attempt.lost,
    )
    if is_refused and not job.attempt.lost:
        release_amounts(ctx, intent.job_id, job.counted, outcome)
    mark_closed(ctx, intent, job, outcome)
    save_job(ctx, intent.job_id, job)


def mark_in_flight(ctx: GateContext, job: JobEntry) -> None:
    """Count a job as in flight, unless it already is."""
    if not job.is_in_flight:
        ctx.state.in_flight += 1
        job.is_in_flight = True


def unmark_in_flight(ctx: GateContext, job: JobEntry) -> None:
    """Stop counting a job as in flight."""
    if job.is_in_flight:
        ctx.state.in_flight -= 1
        job.is_in_flight = False


def end_action(ctx: GateContext, intent: Intent, job: JobEntry, outcome: JobOutcome) -> None:
    """Tell the desk the outcome of the job's action, if the desk was asked to compare it."""
    if not job.judged.action_hash:
        return
    ended = ActionEnded(
        job_id=intent.job_id,
        agent_id=intent.agent_id,
        desk=DEFAULT_DESK,
        action=job.judged.action_hash,
        outcome=outcome,
    )
    ctx.send(REQUESTS, DEFAULT_DESK, ended, derive_id("ended", intent.agent_id, ctx.state.seq))
    job.judged.action_hash = ""


def release_amounts(ctx: GateContext, job_id: str, counted: Counted, outcome: JobOutcome) -> None:
    """Take a job that has certainly not run out of all sums.

    It stays in the counts, which limit how often agents try.
    """
    windows = ctx.state.windows
    for share, _ in list_amounts(counted.own_shares.values()):
        if (name := window_name(share)) in windows:
            windows[name] = remove_from_window(windows[name], share.slice, share.amount)
    if released := [share for share, _ in list_amounts(counted.desk_shares)]:
        ended = ActionEnded(job_id=job_id, agent_id=ctx.key, desk=DEFAULT_DESK, outcome=outcome, released=released)
        ctx.send(REQUESTS, DEFAULT_DESK, ended, derive_id("released", ctx.key, ctx.state.seq))
    counted.own_shares, counted.desk_shares = {}, []


def window_name(share: Share) -> str:
    """Return the name in `GateState.windows` of the window that has a share."""
    return f"{share.group}/{share.window}"


def mark_closed(ctx: GateContext, intent: Intent, job: JobEntry, outcome: JobOutcome) -> None:
    """Mark the entry as closed. The caller saves it."""
    unmark_in_flight(ctx, job)
    end_action(ctx, intent, job, outcome)
    if outcome in NOT_RUN:
        release_amounts(ctx, intent.job_id, job.counted, outcome)
    job.phase = "closed"
    job.outcome = outcome
    job.forget_at_ms = ctx.at_ms + ctx.control.settings.idempotency_window_sec * 1000
    if _may_be_reported_late(job):
        job.forget_at_ms = max(job.forget_at_ms, ctx.at_ms + OVERDUE_RETENTION_MS)
    ctx.schedule_deletion(entry_name(intent.job_id), job.forget_at_ms)
