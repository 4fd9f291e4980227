"""The gate's state (one entry per agent and one per job), and the functions that change a job's entry."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, Literal, TypedDict

import msgspec

from sluicegate.policies.snapshot import subject
from sluicegate.policies.trust.autonomy import ScoredJob as Scored
from sluicegate.policies.trust.sampling import Inclusion
from sluicegate.processors.base.context import DEFAULT_DESK, PROPAGATED_HEADERS, ProcessorState, StepContext
from sluicegate.schemas.events import (
    LATE_REPORT_MS_MAX,
    ActionEnded,
    Answer,
    AttemptRunning,
    Closed,
    ConfirmationAnswer,
    DecisionKind,
    Fact,
    Grant,
    Granted,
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
from sluicegate.schemas.ids import AGENT_POOL, BY_KAFKA, derive_id
from sluicegate.schemas.tool_definitions import definition_hash
from sluicegate.streams.contract.engine import OutputRecord, measure_output
from sluicegate.streams.contract.topics import GRANTS_PREFIX, REQUESTS, to_kafka_name

OVERDUE_RETENTION_MS: Final = LATE_REPORT_MS_MAX + 3_600_000
"""How long a job without a report is kept: longer than `outputs` accepts one."""
_OPEN_STATES: Final[dict[str, JobState]] = {
    "held": "paused",
    "asked": "waiting",
    "confirming": "waiting",
    "granted": "queued",
}
REQUEST_LIMIT_SCOPE: Final = "open_requests_max"
"""The scope of a job that is held because its agent has too many open requests."""
WAKE_MS_MIN: Final = 1_000
"""How long a paused job sleeps at least."""
_FRAMING_BYTES_MAX: Final = 768
"""What a grant's own headers, its signature and Kafka's batch add to its size."""
NO_CONSTRAINTS: Final = "{}"
LOST_ATTEMPT_SUFFIX: Final = "; an earlier attempt was lost, so its effect is unknown"


class MissingReport(msgspec.Struct, array_like=True):
    """A job that its agent runs itself: the agent fetched the permission, but has not reported an output in time."""

    job_id: str
    granted_at_ms: int
    overdue_at_ms: int
    reports_before: int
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
    """Group and window to the sums of the window's slices. Only windows that a rule uses are kept."""
    rate_window: int = 0
    rate_current_count: int = 0
    rate_previous_count: int = 0
    audits: int = 0
    """The number of draws and findings so far."""
    level_changes: int = 0
    permit_events: int = 0
    incident_at_ms: int = 0
    """When an incident was last reported. Offers of permits from before it have ended."""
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
    """The desk's answer about the jobs of other agents: one with the same action, and sums in millionths."""

    same: SameAction | None
    totals: dict[str, int]


class PermitOffer(msgspec.Struct):
    """What people may permit when they approve a job: the limits, the scopes, and those in words."""

    maximum: Permit
    scopes: list[PermitScope]
    subjects: Sealed | None


class FactFields(msgspec.Struct, kw_only=True, omit_defaults=True):
    """Job fields that record where it was already counted, so that judging it again does not count it twice."""

    window_slices: dict[str, int] = msgspec.field(default_factory=dict)
    """Windows that have counted it, each with the number of the slice."""
    earlier_tries: int = -1
    """How many tries of the same action came before it; -1 before it is judged."""
    retry_key: str = ""
    features: list[int] = []
    cross_agent_answer: CrossAgentAnswer | None = None
    """The desk's answer about other jobs, kept until the job is judged."""


class DecisionFields(FactFields, kw_only=True, omit_defaults=True):
    """Job fields for the latest policy decision."""

    decision: DecisionKind = "DENY"
    decision_seq: int = 0
    digest: str = ""
    """The digest of the snapshot that judged it."""
    constraints: str = "{}"
    tags: list[str] = msgspec.field(default_factory=list)
    """The tags it was judged by. They also count when an operator revokes by tag."""
    facts: list[Fact] = []
    rules: list[RuleRef] = []
    """Facts and rules of the decision, for its auditor."""
    routing_facts: dict[str, float | bool | None] = {}
    """The facts that determine the queue and tier of its requests."""


class ApprovalFields(DecisionFields, kw_only=True, omit_defaults=True):
    """Job fields for approval requests and their results."""

    request_id: str | None = None
    requests: int = 0
    satisfied_rules: list[tuple[str, str, str]] = []
    """Layer, id and content hash of the rules that an approval has met."""
    permitted: bool = False
    """Whether only a grant is missing: policy allows the job, or people have approved it."""
    edited_hash: str | None = None
    """The hash of the job after a person edited it; ``job_hash`` is the submitted one."""
    approved_by: list[str] = []
    labelled: bool = False
    """Whether a person approved this very job, which counts in the agent's trust."""
    offer: PermitOffer | None = None
    permit_ids: list[str] = []
    """The permits under which it runs."""
    permitted_by: list[str] = []
    """The people who gave them."""
    permitted_scopes: list[str] = []
    """The digests of its scopes that they cover."""
    is_first_use: bool = False
    """Whether it is the first job under a lasting permit for a target."""
    rules_to_confirm: list[RuleRef] = []
    confirmation: ConfirmationAnswer | None = None
    """What the adapter has last reported about its question to the user."""
    is_confirmed: bool = False
    """Whether it may run on its user's word."""
    questions: list[str] = []
    """Open questions to the agent."""
    withdrawn_because: str | None = None
    """Set by a withdrawal that must wait for the end of a request or of an attempt; empty if it gave no reason."""
    break_glass_until_ms: int = 0
    """The end of the emergency access that lets it run without approval; 0 for none."""
    review_id: str | None = None
    """The request for the later review of its run under emergency access."""
    found_wrong: bool = False
    """Whether reviewers said that it should not have run. Then it always needs an approval."""

    @property
    def approval_id(self) -> str | None:
        """The request or the first permit that lets it run."""
        return self.request_id or next(iter(self.permit_ids), None)

    def satisfy(self, rules: Iterable[RuleRef]) -> None:
        """Record that these rules no longer make it wait."""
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
    """Whether it counts as one of the agent's jobs in flight."""
    attempt: int = 0
    grant_id: str | None = None
    by_agent: bool = False
    """Whether the agent runs this attempt itself."""
    granted_at_ms: int = 0
    failures_count: bool = True
    """The action's ``failures_count`` setting when the job was granted."""
    overdue: bool = False
    """Whether the agent has not reported in time."""
    lost: bool = False
    """Whether a worker was lost while running it. Then nobody knows whether it took effect."""
    violated: bool = False
    """Whether it broke a constraint. Then it does not count as a success."""
    hold_sec: int = 0
    hold_until_ms: int = 0


class JobEntry(AttemptFields, kw_only=True, omit_defaults=True):
    """The entry of one job.

    Its fields are grouped in base classes, each with one subject. The stored entry is still one flat map, so this costs
    nothing.
    """

    phase: Literal["held", "asked", "confirming", "granted", "closed"]
    job_hash: str
    submission_seq: int = 0
    """The number of its first event. It distinguishes this job from earlier ones with the same id."""
    intent: bytes = b""
    """The intent exactly as received, kept until the job is closed. So what is judged later is what was signed."""
    title: Sealed | None = None
    """For events and requests about the job, until it is closed."""
    control_offset: int = -1
    """The control offset when it arrived. A later revocation cancels its permission."""
    scored: Scored = msgspec.field(default_factory=Scored)
    """How it counts in its agent's trust."""
    domain: str | None = None
    """The domain in which it counts; None if it does not count."""
    inclusion: Inclusion | None = None
    """The probability that it is audited when it ends; None if the policy has no audits."""
    audit_id: str | None = None
    """The request for its audit."""
    outcome: JobOutcome | None = None
    forget_at_ms: int = 0


_KEPT_WHEN_CLOSED: Final = frozenset(
    {
        *("phase", "job_hash", "submission_seq", "decision", "decision_seq", "outcome", "forget_at_ms"),
        *("edited_hash", "review_id", "audit_id", "scored", "domain"),  # for reviews after the fact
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
    """The ids of the job that an input is about."""
    return {"job_id": event.job_id, "agent_id": event.agent_id, "submission_seq": job.submission_seq}


def get_job_state(job: JobEntry) -> JobState:
    """The state of a job as far as the gate knows it."""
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
    """Constraints as canonical JSON text."""
    return NO_CONSTRAINTS if not constraints else msgspec.json.encode(constraints, order="sorted").decode()


def judged_tags(ctx: GateContext, intent: Intent) -> list[str]:
    """Return the tags of an intent under the active policy."""
    return list(subject.merge_tags(ctx.control.policy.get_action(intent.topic), intent.risk_tags))


def grant_job(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Grant the next attempt: journal its terms and send the grant to the pool's workers.

    If Kafka would refuse the grant, the job ends as not run. This applies in every logic version: version 1 could not
    commit such a step at all, so no older log contains one.
    """
    action = ctx.control.policy.get_action(intent.topic)
    attempt, by_agent = job.attempt + 1, action.pool == AGENT_POOL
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
        session=intent.session if by_agent and ctx.logic_version >= 2 else None,
    )
    if not ctx.control.can_write(GRANTS_PREFIX + action.pool, _estimate_record_bytes(ctx, grant_event)):
        topic = to_kafka_name(ctx.control.tenant, GRANTS_PREFIX + action.pool)
        reason = (
            f"the Kafka topic `{topic}` does not exist, the gate lacks a right on it, or its `max.message.bytes` is "
            "too small for this job; an operator must publish the policy again, which creates a missing topic, or "
            "run `sluicegate kafka check`, which says what Kafka's administrator must do"
        )
        close_job(ctx, intent, job, "lapsed", reason, BY_KAFKA)
        return
    mark_in_flight(ctx, job)
    job.phase, job.attempt, job.grant_id, job.by_agent = "granted", attempt, grant_id, by_agent
    job.granted_at_ms, job.failures_count = ctx.at_ms, action.failures_count
    # After any wait the call that submitted the job may be gone, and another one must be able to take the permission.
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
    ctx.send(GRANTS_PREFIX + action.pool, intent.job_id, grant_event, job.grant_id)


def _estimate_record_bytes(ctx: GateContext, grant: Grant) -> int:
    """Return an upper bound for the size of a grant in Kafka. MessagePack has the fields' names, so Avro is shorter."""
    passed_on = tuple(header for header in ctx.record.headers if header[0] in PROPAGATED_HEADERS)
    record = OutputRecord("", grant.job_id.encode(), msgspec.msgpack.encode(grant), passed_on)
    return measure_output(record) + _FRAMING_BYTES_MAX


def _compute_start_deadline(ctx: GateContext, job: JobEntry) -> int:
    """Return when the job must have started. A grant during emergency access ends with it."""
    start_by_ms: int = ctx.at_ms + ctx.control.settings.start_within_sec * 1000
    return min(start_by_ms, job.break_glass_until_ms) if job.break_glass_until_ms else start_by_ms


def hold_job(ctx: GateContext, intent: Intent, job: JobEntry, scope: str) -> None:
    """Hold the job. A timer brings it back, because a resume command is not an input of this key.

    The timer of a paused job waits for such a command, so nothing is written meanwhile. If the timer service has read
    the command before this gate, the job is held once more, and is woken again `WAKE_MS_MIN` later.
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
    )
    ctx.set_timer(timer_name(intent.job_id), job.hold_until_ms, after_command=scope != REQUEST_LIMIT_SCOPE)
    save_job(ctx, intent, job)


def close_job(
    ctx: GateContext, intent: Intent, job: JobEntry, outcome: JobOutcome, reason: str | None, by: str | None
) -> None:
    """Close the job and tell its agent. The entry stays for the idempotency window, so that the id is not used again.

    If an attempt was lost, the job may have taken effect, so its outcome is then `unknown`.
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
