"""Sampled audits: people review some finished jobs, and their findings count in the agent's trust. Pure.

Audits find mistakes in jobs that ran without anybody being asked. For a job that is audited with a probability of 5 %:

1. When the job is judged, `plan_sample` computes that probability. It follows from the policy, tags and facts of that
   moment.
2. When the job ends, `draw_audit` draws with the secret key of the current epoch. Without a valid key, every job is
   audited. The draw is written to `agent.audits` even if the job is not selected, so that reports know the whole
   population.
3. A selected job becomes a request at the desk. People who approved the job may not audit it.
4. `on_finding` records the answer: correct, wrong or harmful. `on_correction` replaces a mistaken answer.

Jobs that run under a permit are sampled even if the policy has no audit document. If such a job is found wrong or
harmful, its permit ends.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Final

import msgspec

from sluicegate.policies.people.requests import DEFAULT_QUEUE
from sluicegate.policies.trust.autonomy import ScoredJob as Scored
from sluicegate.policies.trust.sampling import FIRST_USE_STRATUM, PERMIT_STRATUM, Inclusion, format_probability
from sluicegate.processors.base.context import get_decider
from sluicegate.processors.base.requests import send_request
from sluicegate.processors.gate import trust
from sluicegate.processors.gate.judge import Ruling
from sluicegate.processors.gate.permit_store import end_permits
from sluicegate.processors.gate.permits import distrust_scopes
from sluicegate.processors.gate.probe_draws import draw_probe
from sluicegate.processors.gate.requests import build_job_request
from sluicegate.processors.gate.state import GateContext, JobEntry, LaterReview, Sample, load_job, save_job
from sluicegate.schemas.events import (
    FINDINGS,
    AuditDrawn,
    CorrectionForwarded,
    Finding,
    FindingKind,
    FreedOutcome,
    IncidentRecorded,
    Intent,
    JobOutcome,
    Resolution,
    Result,
)
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import AUDITS, DAY_MS

FINDING_RETENTION_MS: Final = 31 * DAY_MS
"""How long a finding is kept. This is longer than the desk accepts a correction."""
DUE_SEC: Final = 86_400
"""How long people have for an audit if the policy does not say."""
REQUEST_BYTES_MAX: Final = 900_000
"""How large payload, context and result may be together in a request."""


class PendingAudit(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A job that waits for its finding. ``scored`` is how the job counts in its agent's trust until then."""

    job_id: str
    topic: str
    inclusion: Inclusion
    scored: Scored
    domain: str | None = None
    level_changes: int = 0
    version: str = ""
    """How many times the agent's level had changed when the job ended, and the agent's version then."""
    permit_ids: list[str] = []
    """The permits that the job ran under, and the permit that its approval may have given."""
    permitted_scopes: list[str] = []
    starters: LaterReview | None = None
    """For a workflow's job: the agents for whose promotion the finding counts too."""


class _KeptFinding(msgspec.Struct, kw_only=True):
    """A finding that can still be corrected."""

    sample: PendingAudit
    finding: Finding
    scored_before: Scored
    """How the job would count without the finding."""
    counted_at: tuple[int, str] | None
    """What `trust.get_level_marker` returned when the finding was counted; None if it was not counted."""
    forget_at_ms: int


def _finding_name(request_id: str) -> str:
    return f"finding/{request_id}"


def _entry_name(request_id: str) -> str:
    return f"audit/{request_id}"


def plan_sample(ctx: GateContext, job: JobEntry, ruling: Ruling) -> Sample | None:
    """Return the probability that a judged job is audited, and what its auditor sees; None if it is never audited.

    A job under a permit is audited at least at the policy's rate for such jobs. Unless that rate is 0, the first job
    that reaches a remembered target is always audited. Otherwise, after one careless approval of an attacker's address,
    jobs could keep reaching it until a sample happened to include one.
    """
    policy, epoch, subject = ctx.control.policy, ctx.control.state.epoch, ruling.computed.subject
    inclusion = None
    if policy.audit is not None:
        scale = Decimal(1 if epoch is None else epoch.scale)
        inclusion = policy.audit.inclusion(subject.topic, frozenset(subject.risk_tags), subject.facts, scale)
        # A claimed tag cannot lower the probability, unless the policy gives the action no tags of its own.
        if subject.claimed_tags and (own_tags := frozenset(subject.risk_tags) - subject.claimed_tags):
            unclaimed = policy.audit.inclusion(subject.topic, own_tags, subject.facts, scale)
            inclusion = unclaimed if unclaimed.probability > inclusion.probability else inclusion
    if job.approval.permit_ids:
        rate, stratum = Decimal(repr(policy.permits.audit_rate)), PERMIT_STRATUM
        if rate and job.approval.is_first_use:
            rate, stratum = Decimal(1), FIRST_USE_STRATUM
        if rate > (0 if inclusion is None else inclusion.probability):
            inclusion = Inclusion(stratum, rate, mandatory=False)
    return (
        None if inclusion is None else Sample(inclusion, ruling.computed.facts, ruling.rules, ruling.reading.findings)
    )


def draw_audit(
    ctx: GateContext, intent: Intent, job: JobEntry, outcome: JobOutcome, result: Result | None = None
) -> None:
    """Draw whether a finished job is audited, if the policy that judged it has audits."""
    if job.sample is None:
        return
    epoch, probability, is_selected = ctx.control.draw(ctx.key, intent.job_id, job.sample.inclusion.probability)
    inclusion = msgspec.structs.replace(job.sample.inclusion, probability=probability)
    if result is not None and result.by is not None and result.is_released:
        record_approver(job, result.by)
    terms = ctx.control.policy.audit
    category = ctx.control.policy.get_action(intent.topic).category
    queue: str | None = None
    if is_selected:
        queue = DEFAULT_QUEUE if terms is None else terms.choose_queue(category)
    ctx.state.audits += 1
    confidence = next((fact.value for fact in job.sample.facts if fact.name == "confidence"), None)
    event = AuditDrawn(
        **ctx.build_journal_fields(),
        number=ctx.state.audits,
        agent_id=intent.agent_id,
        agent_version=intent.agent_version,
        job_id=intent.job_id,
        topic=intent.topic,
        outcome=outcome,
        stratum=inclusion.stratum,
        probability=format_probability(inclusion.probability),
        mandatory=inclusion.mandatory,
        drawn=is_selected,
        epoch=epoch,
        confidence=confidence,
        decision=job.decision,
        approved_by=job.approval.approved_by,
        is_unreliable=job.approval.is_unreliable,
        queue=queue,
        policy_snapshot=ctx.control.policy.snapshot_name,
    )
    if queue is not None:
        event.request_id = job.review.audit_id = derive_id("audit", intent.agent_id, intent.job_id, ctx.state.audits)
        level_changes_then, version = trust.get_level_marker(ctx, job.review.domain)
        sample = PendingAudit(
            job_id=intent.job_id,
            topic=intent.topic,
            inclusion=inclusion,
            scored=job.review.scored,
            domain=job.review.domain,
            level_changes=level_changes_then,
            version=version,
            permit_ids=[*job.approval.permit_ids, *filter(None, [job.approval.request_id])],
            permitted_scopes=job.approval.permitted_scopes,
            starters=job.review if job.review.freed_for else None,
        )
        ctx.put(_entry_name(job.review.audit_id), sample)
        _request_audit(ctx, intent, job, job.sample, event, result)
    ctx.send(AUDITS, ctx.key, event, f"gate/{ctx.key}/audit/{event.number}")


def record_approver(job: JobEntry, key_id: str) -> None:
    """Remember a person who approved a job or its output, because that person may not audit the job."""
    person = key_id.removeprefix("person/")
    job.approval.approved_by = sorted({*job.approval.approved_by, person})


def _request_audit(
    ctx: GateContext, intent: Intent, job: JobEntry, sample: Sample, draw: AuditDrawn, result: Result | None
) -> None:
    """Open an audit request that shows reviewers everything about the job."""
    terms = ctx.control.policy.audit
    due_sec = DUE_SEC if terms is None else terms.due_sec
    output = None if result is None else result.output
    input_bytes = len(intent.payload.content) + (0 if intent.context is None else len(intent.context.content))
    fits = output is None or input_bytes + len(output.content) <= REQUEST_BYTES_MAX
    explanation = "required by a rule" if draw.mandatory else f"drawn with probability {draw.probability}"
    omission_note = "" if fits else "; its result is too large to show here: see job.results"
    reason = f"audit in stratum {draw.stratum}: {explanation}{omission_note}"
    request = build_job_request(
        ctx, intent, job, "audit", sample.rules, reason, job.judged.constraints, sample.facts, due_sec
    )
    request.request_id, request.queue = draw.request_id or "", draw.queue or DEFAULT_QUEUE
    request.choices, request.ended = list(FINDINGS), draw.outcome
    request.approved_by, request.findings = job.approval.approved_by, sample.findings
    request.excluded = sorted({*request.excluded, *job.approval.approved_by})
    # The people who gave the job's permit are excluded only if somebody else can audit it. Unlike an approver, they
    # have not seen this job, so a reviewer who works alone may still be asked.
    barred = {*request.excluded, *job.approval.permitted_by, request.agent_owner, request.on_behalf_of}
    desk = ctx.control.policy.desk
    others = (person for person in desk.list_members(request.queue) if not desk.is_read_only(person))
    if job.approval.permitted_by and (desk.oidc is not None or not barred.issuperset(others)):
        request.excluded = sorted({*request.excluded, *job.approval.permitted_by})
    request.escalates_to = DEFAULT_QUEUE if terms is None else terms.escalation
    if result is not None:
        request.redaction_details, request.output_hash = result.redaction_details, result.output_hash
    if fits:
        request.output = output
    draw_probe(ctx, intent, job.chain, request)
    send_request(ctx, request)


def on_finding(ctx: GateContext, event: Resolution) -> None:
    """Record the finding of an audit and count it in the agent's trust."""
    sample = ctx.get(_entry_name(event.request_id), PendingAudit)
    choice = next((option for option in FINDINGS if option == event.choice), None)
    by = get_decider(event)
    if sample is not None and event.is_erased:
        ctx.delete(_entry_name(event.request_id))
        ctx.note("finding", "none, because the job was erased", event.job_id, ctx.key)
        return
    if sample is None or choice is None or by is None:
        ctx.note("finding", "not an open audit", event.job_id, ctx.key)
        return
    ctx.delete(_entry_name(event.request_id))
    finding = _build_finding(ctx, sample, event, choice, by, event.verdicts[-1].reason)
    _record_finding(ctx, sample, finding, is_reliable=not event.is_unreliable)


def on_correction(ctx: GateContext, event: CorrectionForwarded) -> None:
    """Replace a finding, also in the agent's trust. A level or a permit that the finding has ended stays ended."""
    kept = ctx.get(_finding_name(event.request_id), _KeptFinding)
    if kept is None or event.revision_number <= kept.finding.revision_number:
        ctx.note("finding", "nothing to correct", event.job_id, ctx.key)
        return
    sample = kept.sample
    finding = _build_finding(ctx, sample, event, event.finding, f"person/{event.by}", event.reason)
    finding.revision_number, finding.replaces = event.revision_number, kept.finding.finding
    # Between `wrong` and `harmful`, the job remains the same error, which must not count at a second level.
    remains_error = "correct" not in (finding.finding, finding.replaces)
    restored = sample.scored if remains_error else msgspec.structs.replace(kept.scored_before)
    if kept.counted_at is not None:
        trust.undo_finding(ctx, sample.domain, kept.finding, sample.scored, restored, kept.counted_at)
    sample.scored = restored
    _record_finding(ctx, sample, finding, kept.scored_before)


def _build_finding(
    ctx: GateContext,
    sample: PendingAudit,
    event: Resolution | CorrectionForwarded,
    choice: FindingKind,
    by: str,
    note: str | None,
) -> Finding:
    ctx.state.audits += 1
    return Finding(
        **ctx.build_journal_fields(),
        number=ctx.state.audits,
        agent_id=ctx.key,
        job_id=sample.job_id,
        topic=sample.topic,
        request_id=event.request_id,
        finding=choice,
        error_class=event.error_class,
        severity=event.severity,
        note=note,
        by=by,
        stratum=sample.inclusion.stratum,
        probability=format_probability(sample.inclusion.probability),
    )


def _record_finding(
    ctx: GateContext, sample: PendingAudit, finding: Finding, before: Scored | None = None, *, is_reliable: bool = True
) -> None:
    """Write a finding and act on it. For a correction, ``before`` is how the job would count without any finding."""
    ctx.note("finding", f"{finding.finding} by {finding.by}", sample.job_id, ctx.key)
    if finding.finding == "harmful":  # this only records the incident; `trust.on_finding` below counts it as an error
        detail = f"found harmful: {finding.error_class}, {finding.severity}"
        ctx.journal(IncidentRecorded, job_id=sample.job_id, agent_id=ctx.key, detail=detail)
    ctx.send(AUDITS, ctx.key, finding, f"gate/{ctx.key}/audit/{finding.number}")
    kept = _KeptFinding(
        sample=sample,
        finding=msgspec.structs.replace(finding, note=None),
        scored_before=before or msgspec.structs.replace(sample.scored),
        counted_at=None,
        forget_at_ms=ctx.at_ms + FINDING_RETENTION_MS,
    )
    if is_reliable:
        kept.counted_at = trust.get_level_marker(ctx, sample.domain)[0], sample.version
        trust.on_finding(ctx, sample.domain, finding, sample.scored, (sample.level_changes, sample.version))
        if sample.starters is not None:
            outcome: FreedOutcome = "audited_correct" if finding.finding == "correct" else "audited_wrong"
            trust.tell_starters(ctx, sample.job_id, sample.starters, outcome)
    if finding.finding != "correct":
        end_permits(ctx, sample.permit_ids, "found_wrong", by=finding.by, job_id=sample.job_id)
        distrust_scopes(ctx, sample.permitted_scopes, "found_wrong", sample.job_id, finding.by)
    ctx.put_expiring(_finding_name(finding.request_id), kept, queue="findings", new=not finding.revision_number)
    job = load_job(ctx, sample.job_id)
    if job is not None and job.review.audit_id == finding.request_id:
        job.review.scored = sample.scored
        save_job(ctx, sample.job_id, job)


def record_wrong_job(ctx: GateContext, job_id: str, job: JobEntry) -> None:
    """Count a job that reviewers say should not have run. The caller writes the job's entry."""
    audit_id = job.review.audit_id or ""
    trust.tell_starters(ctx, job_id, job.review, "found_wrong")
    if (sample := ctx.get(_entry_name(audit_id), PendingAudit)) is not None:
        trust.record_event(ctx, "found_wrong", sample.scored, sample.domain, job_id)
        ctx.put(_entry_name(audit_id), sample)
        return
    trust.record_event(ctx, "found_wrong", job.review.scored, job.review.domain, job_id)
    if (kept := ctx.get(_finding_name(audit_id), _KeptFinding)) is not None:
        kept.sample.scored = kept.scored_before = job.review.scored  # no correction of the audit undoes this error
        ctx.put(_finding_name(audit_id), kept)
