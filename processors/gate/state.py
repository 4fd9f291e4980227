"""The gate's state, and the functions that grant, hold and close a job.

Each agent has one `GateState` with its counters, and one `JobEntry` for each of its jobs. A job is in one of these
phases:

    held         it is new, is paused, or waits for a comparison or for room among the agent's open requests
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

from sluicegate.policies.snapshot import subject
from sluicegate.policies.trust.autonomy import ScoredJob as Scored
from sluicegate.policies.trust.sampling import Inclusion
from sluicegate.processors.base.context import DEFAULT_DESK, PROPAGATED_HEADERS, ProcessorState, StepContext
from sluicegate.processors.gate.conversation_grants import find_earlier_grant
from sluicegate.schemas.events import (
    LATE_REPORT_MS_MAX,
    ActionEnded,
    Answer,
    AttemptRunning,
    Closed,
    ConfirmationAnswer,
    ConversationOffer,
    DecisionKind,
    Fact,
    Grant,
    Granted,
    GrantWithdrawn,
    Held,
    Intent,
    JobOutcome,
    JobState,
    Permit,
    PermitScope,
    Question,
    RuleRef,
    SameAction,
    Sealed,
)
from sluicegate.schemas.ids import AGENT_POOL, BY_KAFKA, derive_id, to_conversation_key
from sluicegate.schemas.tool_definitions import definition_hash
from sluicegate.streams.contract.engine import OutputRecord, measure_output
from sluicegate.streams.contract.topics import GRANTS_PREFIX, REQUESTS, to_kafka_name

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
WAKE_MS_MIN: Final = 1_000
"""The shortest time for which a paused job is held."""
_FRAMING_BYTES_MAX: Final = 768
"""What a grant's own headers, its signature and Kafka's batch add to its size."""
NO_CONSTRAINTS: Final = "{}"
LOST_ATTEMPT_SUFFIX: Final = "; an earlier attempt was lost, so its effect is unknown"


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
    incident_at_ms: int = 0
    """When an incident was last reported. Permits that were offered before then can no longer be given."""
    reports: int = 0
    """How many jobs the agent has run itself and reported."""
    unreported: list[MissingReport] = msgspec.field(default_factory=list)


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


class PermitOffer(msgspec.Struct):
    """What reviewers may turn into a permit: its upper limits, its scopes, and the scopes' encrypted descriptions."""

    maximum: Permit
    scopes: list[PermitScope]
    subjects: Sealed | None


class FactFields(msgspec.Struct, kw_only=True, omit_defaults=True):
    """Job fields that record where the job was counted already, so that judging it again does not count it twice."""

    window_slices: dict[str, int] = msgspec.field(default_factory=dict)
    """For each time window that has counted the job, the number of the slice in which it was counted."""
    created_files: tuple[str, list[int]] | None = None
    """The name of its conversation's `FileMarks` entry, and the hashes to add there if the job succeeds."""
    earlier_tries: int = -1
    """How many tries of the same action came before this job; -1 until the job is counted."""
    retry_key: str = ""
    """The hash by which retries of the same action are recognised."""
    features: list[int] = []
    """The job's features for the anomaly score."""
    cross_agent_answer: CrossAgentAnswer | None = None
    """The desk's answer about other jobs, kept until the job is judged."""


class DecisionFields(FactFields, kw_only=True, omit_defaults=True):
    """Job fields for the latest policy decision."""

    decision: DecisionKind = "DENY"
    decision_seq: int = 0
    digest: str = ""
    """The digest of the policy that judged the job. If another policy is active, the job is judged again."""
    constraints: str = "{}"
    tags: list[str] = msgspec.field(default_factory=list)
    """The tags that the job was judged by. They also count when an operator pauses or revokes by tag."""
    facts: list[Fact] = []
    rules: list[RuleRef] = []
    """The facts and rules of the decision, kept in case the job is audited."""
    routing_facts: dict[str, float | bool | None] = {}
    """The facts that determine the queue and tier of the job's requests."""


class ApprovalFields(DecisionFields, kw_only=True, omit_defaults=True):
    """Job fields for approval requests and their results."""

    request_id: str | None = None
    requests: int = 0
    satisfied_rules: list[tuple[str, str, str]] = []
    """Layer, id and content hash of the rules that an approval, a permit or a confirmation has satisfied."""
    permitted: bool = False
    """Whether only a grant is missing: policy allows the job, or people have approved it."""
    edited_hash: str | None = None
    """The hash of the job after a person edited it; ``job_hash`` is the submitted one."""
    edits: list[Sealed] = []
    """What reviewers have changed, in order, so that the model can be told."""
    shown_denials: list[str] = []
    """The ids of the denied requests for an identical call that the job's open request names."""
    approved_by: list[str] = []
    labelled: bool = False
    """Whether a person approved this very job, which counts in the agent's trust."""
    is_unreliable: bool = False
    """Whether only people who miss too many probes have approved the job."""
    model_id: str | None = None
    """The model that has approved the job."""
    refusal_names: list[str] = []
    """The entries in which `refusals.py` records the answer. A closed job no longer has its intent."""
    is_passed_on: bool = False
    """Whether a model has left the job's first request to the agent's user."""
    offer: PermitOffer | None = None
    conversation_offer: ConversationOffer | None = None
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
    """Whether the job may run because its user was asked to confirm it, or an earlier job that covers it."""
    questions: list[str] = []
    """Open questions to the agent."""
    withdrawn_because: str | None = None
    """The reason of a withdrawal that waits for a request or an attempt to end; empty if it gave no reason."""
    break_glass_until_ms: int = 0
    """The end of the emergency access that lets the job run without approval; 0 for none."""
    review_id: str | None = None
    """The id of the request that reviews the job afterwards, if it ran under emergency access."""
    found_wrong: bool = False
    """Whether reviewers said that the job should not have run. Permits and emergency access then no longer cover it."""

    @property
    def approval_id(self) -> str | None:
        """The id of the job's request or, if it has none, of the first permit that it runs under."""
        return self.request_id or next(iter(self.permit_ids), None)

    def satisfy(self, rules: Iterable[RuleRef]) -> None:
        """Record that these rules no longer make the job wait."""
        self.satisfied_rules = [*self.satisfied_rules, *((rule.layer, rule.id, rule.content_hash) for rule in rules)]

    def list_offered_targets(self) -> list[str]:
        """Return the digests of the targets that people are asked about."""
        return [] if self.offer is None else [scope.digest for scope in self.offer.scopes if scope.kind == "target"]


class ComparisonFields(ApprovalFields, kw_only=True, omit_defaults=True):
    """Job fields for the query to the desk about other agents' jobs."""

    compared_seq: int = 0
    """The sequence number of the pending query to the desk; 0 for none."""
    action: str = ""
    """The hash of the job's action at the desk, until the desk is told that the job is over."""
    again_after: str | None = None
    """The request that was approved before, if the job is judged again."""


class AttemptFields(ComparisonFields, kw_only=True, omit_defaults=True):
    """Job fields for attempts and holds."""

    is_in_flight: bool = False
    """Whether the job is counted in `GateState.in_flight`."""
    attempt: int = 0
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
    violated: bool = False
    """Whether the job broke a constraint. It then does not count as a success."""
    hold_sec: int = 0
    """How long the job was last held at the limit of open requests. The time doubles, up to `hold_max_sec`."""
    hold_until_ms: int = 0
    """When the timer of a held or confirming job is due. A timer that was set for another time is ignored."""


class JobEntry(AttemptFields, kw_only=True, omit_defaults=True):
    """The state entry of one job.

    The base classes only group the fields by subject. The stored entry is one flat map.
    """

    phase: Literal["held", "asked", "confirming", "granted", "closed"]
    job_hash: str
    submission_seq: int = 0
    """The sequence number of the job's first event. It distinguishes this job from earlier ones with the same id."""
    intent: bytes = b""
    """The encoded intent as it was signed, or as a reviewer has edited it. It is kept until the job is closed."""
    title: Sealed | None = None
    """The encrypted title for events and requests about the job. It is kept until the job is closed."""
    control_offset: int = -1
    """The control offset when the job arrived. Only revocations after this offset apply to the job."""
    scored: Scored = msgspec.field(default_factory=Scored)
    """How the job counts in its agent's trust."""
    domain: str | None = None
    """The autonomy domain in which the job counts; None if it does not count."""
    inclusion: Inclusion | None = None
    """The probability that the job is audited when it ends; None if it cannot be audited."""
    audit_id: str | None = None
    """The id of the request for the job's audit."""
    outcome: JobOutcome | None = None
    forget_at_ms: int = 0


_KEPT_WHEN_CLOSED: Final = frozenset(
    {
        *("phase", "job_hash", "submission_seq", "decision", "decision_seq", "outcome", "forget_at_ms"),
        *("edited_hash", "review_id", "audit_id", "scored", "domain", "refusal_names"),  # for reviews after the fact
    }
)
"""A closed entry stays for the whole idempotency window, so it keeps no more than it must."""
_ONLY_WHILE_OPEN: Final = tuple(name for name in JobEntry.__struct_fields__ if name not in _KEPT_WHEN_CLOSED)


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
    return job.outcome or _OPEN_STATES[job.phase]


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


def save_job(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Write the job's entry."""
    ctx.put(entry_name(intent.job_id), job)


def to_canonical_json(constraints: dict[str, Any]) -> str:
    """Return constraints as JSON text with sorted keys."""
    return NO_CONSTRAINTS if not constraints else msgspec.json.encode(constraints, order="sorted").decode()


def judged_tags(ctx: GateContext, intent: Intent) -> list[str]:
    """Return the tags of an intent under the active policy."""
    return list(subject.merge_tags(ctx.control.policy.get_action(intent.topic), intent.risk_tags))


def grant_job(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Grant the next attempt: journal its terms and send the grant to the pool's workers.

    If Kafka would refuse the grant, the job ends as not run.
    """
    action = ctx.control.policy.get_action(intent.topic)
    attempt = job.attempt + 1
    by_agent = action.pool == AGENT_POOL
    # The journal sequence number keeps the id unique: a job id may be reused after its entry is deleted.
    grant_id = derive_id("grant", intent.agent_id, intent.job_id, attempt, ctx.state.seq)
    terms: dict[str, Any] = {
        **get_submission_ids(intent, job),
        "grant_id": grant_id,
        "attempt": attempt,
        "pool": action.pool,
        "topic": intent.topic,
        "job_hash": intent.job_hash,
        "constraints": job.constraints,
        "start_by_ms": _compute_start_deadline(ctx, job),
        "request_id": job.approval_id,
        "policy_snapshot": ctx.control.policy.snapshot_name,
        "run_id": intent.run_id,
        "plan_hash": intent.plan_hash,
        "correlation_id": intent.correlation_id,
        "submitted_hash": submitted_hash(intent, job),
        "judged_tags": job.tags,
        "model_id": job.model_id,
    }
    grant_event = Grant(
        **terms,
        tenant=intent.tenant,
        payload=intent.payload,
        risk_tags=intent.risk_tags,
        granted_seq=ctx.state.seq + 1,
        control_offset=ctx.control.offset,
        on_behalf_of=intent.on_behalf_of,
        context=intent.context if by_agent else None,
        tool_hash=action.tool_definition and definition_hash(action.tool_definition),
        session=intent.session if by_agent else None,
        earlier_grant_id=find_earlier_grant(ctx, intent),
    )
    if not ctx.control.can_write(GRANTS_PREFIX + action.pool, _estimate_record_bytes(ctx, grant_event)):
        close_job(ctx, intent, job, "lapsed", _explain_unwritable_grant(ctx, action.pool), BY_KAFKA)
        return
    mark_in_flight(ctx, job)
    job.phase, job.by_agent = "granted", by_agent
    job.attempt, job.grant_id, job.is_reinstated = attempt, grant_id, False
    job.granted_at_ms = ctx.at_ms
    job.failures_count = action.failures_count
    # The grant goes straight to the submitting call only if the current input is the intent itself. After any wait,
    # that call may be gone, and another call must be able to take the grant.
    runner_id = intent.runner_id if job.by_agent and ctx.record.value == job.intent else None
    ctx.journal(
        Granted,
        **terms,
        retry_safe=action.retry_safe,
        began_by=intent.began_by,
        title=job.title,
        runner_id=runner_id,
        may_be_audited=job.inclusion is not None,
    )
    route = GRANTS_PREFIX + action.pool, _choose_grant_key(ctx, grant_event)
    job.grant_route = route if intent.call_hash and not by_agent else None
    ctx.send(*route, grant_event, grant_id)


def _explain_unwritable_grant(ctx: GateContext, pool: str) -> str:
    topic = to_kafka_name(ctx.control.tenant, GRANTS_PREFIX + pool)
    return (
        f"the Kafka topic `{topic}` does not exist, the gate lacks a right on it, or its `max.message.bytes` is "
        "too small for this job; an operator must publish the policy again, which creates a missing topic, or "
        "run `sluicegate kafka check`, which says what Kafka's administrator must do"
    )


def withdraw_grant(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Tell the workers, once, not to start a granted job. That is too late if one has started it already."""
    route, job.grant_route = job.grant_route, None
    if route is not None and job.grant_id is not None and ctx.control.can_write(route[0], 0):
        event = GrantWithdrawn(job_id=intent.job_id, agent_id=intent.agent_id, grant_id=job.grant_id)
        ctx.send(*route, event, derive_id("withdrawn", job.grant_id))


def _choose_grant_key(ctx: GateContext, grant: Grant) -> str:
    """Return the Kafka key of a grant. Usually that is the job's id, so that workers share one agent's jobs."""
    if grant.pool == AGENT_POOL:  # an agent API needs an agent's grants in the same partition as its decisions
        return grant.agent_id
    if grant.tool_hash and grant.correlation_id:  # an MCP server may keep state, which only one worker has
        return to_conversation_key(grant.agent_id, grant.correlation_id)
    return grant.job_id


def _estimate_record_bytes(ctx: GateContext, grant: Grant) -> int:
    """Return an upper bound for the size of a grant's record in Kafka.

    The grant is measured as MessagePack, which includes the names of the fields and so is longer than the Avro record.
    """
    passed_on = tuple(header for header in ctx.record.headers if header[0] in PROPAGATED_HEADERS)
    record = OutputRecord(
        "", max(grant.job_id, _choose_grant_key(ctx, grant), key=len).encode(), msgspec.msgpack.encode(grant), passed_on
    )
    return measure_output(record) + _FRAMING_BYTES_MAX


def _compute_start_deadline(ctx: GateContext, job: JobEntry) -> int:
    """Return when the job must have started. A grant during emergency access ends with it."""
    start_by_ms: int = ctx.at_ms + ctx.control.settings.start_within_sec * 1000
    return min(start_by_ms, job.break_glass_until_ms) if job.break_glass_until_ms else start_by_ms


def hold_job(ctx: GateContext, intent: Intent, job: JobEntry, scope: str) -> None:
    """Hold a job because ``scope`` is paused, or because the agent is at its limit of open requests.

    A `resume` command is not an input of the gate's step, so a timer must wake the job. For a pause, the timer waits
    for a command that may end the pause, and the job writes nothing until then. If the timer service reads that command
    before this gate does, the job is held once more and woken again `WAKE_MS_MIN` later.

    At the limit of open requests, the job is woken after a delay that doubles each time.
    """
    settings = ctx.control.settings
    job.hold_until_ms = ctx.at_ms + WAKE_MS_MIN
    if scope == REQUEST_LIMIT_SCOPE:
        job.hold_sec = min(settings.hold_max_sec, job.hold_sec * 2) if job.hold_sec else settings.hold_first_sec
        job.hold_until_ms = ctx.at_ms + job.hold_sec * 1000
    job.cross_agent_answer = None  # other agents go on meanwhile, so the desk is asked again
    mark_in_flight(ctx, job)  # otherwise a pause would be a way around the agent's limits
    job.phase = "held"
    ctx.journal(
        Held,
        **get_submission_ids(intent, job),
        scope=scope,
        job_hash=intent.job_hash,
        until_ms=job.hold_until_ms,
        title=job.title,
        correlation_id=intent.correlation_id,
    )
    ctx.set_timer(timer_name(intent.job_id), job.hold_until_ms, after_command=scope != REQUEST_LIMIT_SCOPE)
    save_job(ctx, intent, job)


def close_job(
    ctx: GateContext,
    intent: Intent,
    job: JobEntry,
    outcome: JobOutcome,
    reason: str | None,
    by: str | None,
    *,
    is_refused: bool = False,
) -> None:
    """Close the job and tell its agent. The entry stays for the idempotency window, so that the id is not used again.

    If an attempt was lost, the job may have taken effect, so its outcome is then `unknown`. ``is_refused`` says that
    the last attempt failed before it started.
    """
    if job.lost and outcome not in ("succeeded", "failed", "unknown"):
        reason = f"{reason or outcome}{LOST_ATTEMPT_SUFFIX}"
        outcome = "unknown"
    ctx.journal(
        Closed,
        **get_submission_ids(intent, job),
        outcome=outcome,
        attempt=job.attempt,
        reason=reason,
        by=by,
        request_id=job.approval_id,
        run_id=intent.run_id,
        is_refused=is_refused and not job.lost,
    )
    mark_closed(ctx, intent, job, outcome)
    save_job(ctx, intent, job)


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
    if not job.action:
        return
    ended = ActionEnded(
        job_id=intent.job_id, agent_id=intent.agent_id, desk=DEFAULT_DESK, action=job.action, outcome=outcome
    )
    ctx.send(REQUESTS, DEFAULT_DESK, ended, derive_id("ended", intent.agent_id, ctx.state.seq))
    job.action = ""


def mark_closed(ctx: GateContext, intent: Intent, job: JobEntry, outcome: JobOutcome) -> None:
    """Mark the entry as closed and drop what only an open job needs."""
    unmark_in_flight(ctx, job)
    end_action(ctx, intent, job, outcome)
    job.phase = "closed"
    job.outcome = outcome
    job.forget_at_ms = ctx.at_ms + ctx.control.settings.idempotency_window_sec * 1000
    if job.overdue and outcome == "unknown":  # its report may still come, and then it can be drawn for an audit
        job.forget_at_ms = max(job.forget_at_ms, ctx.at_ms + OVERDUE_RETENTION_MS)
    else:
        blank = JobEntry(phase="closed", job_hash="")
        for name in _ONLY_WHILE_OPEN:
            setattr(job, name, getattr(blank, name))
    ctx.schedule_deletion(entry_name(intent.job_id), job.forget_at_ms)
