"""Sampled audits: people review some of the finished jobs, and their findings count in the agent's trust. Pure.

- The probability of an audit is fixed when a job is judged, by the policy, tags and facts of that moment.
- The draw happens when the job ends, with the key of the current epoch. Without a valid key every job is audited.
- Every draw is an event in `agent.audits`, also if the job is not drawn, so that reports know the whole population.
- A drawn job becomes a request at the desk. People who approved the job may not audit it.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Final

import msgspec

from sluicegate.policies.people.requests import DEFAULT_QUEUE
from sluicegate.policies.trust.autonomy import Job as Scored
from sluicegate.policies.trust.sampling import Inclusion, probability_text
from sluicegate.processors.gate import trust
from sluicegate.processors.gate.facts import Computed
from sluicegate.processors.gate.requests import request_of
from sluicegate.processors.gate.state import GateTurn, Job, entry_name, job_of
from sluicegate.processors.turn.requests import send_request
from sluicegate.processors.turn.turn import said_by
from sluicegate.schemas.events import (
    AuditDrawn,
    Finding,
    FindingWord,
    IncidentRecorded,
    Intent,
    JobOutcome,
    Resolution,
    Result,
    RuleRef,
)
from sluicegate.schemas.ids import derived_id
from sluicegate.streams.contract.topics import AUDITS

CHOICES: Final[tuple[FindingWord, ...]] = ("correct", "wrong", "harmful")
"""What an auditor may choose."""
DUE_SEC: Final = 86_400
"""How long people have for an audit if the policy does not say."""
REQUEST_BYTES_MAX: Final = 900_000
"""How large payload, context and result may be together in a request."""


class Sample(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A job that waits for its finding. ``scored`` is how it counts in its agent's trust until then."""

    job_id: str
    topic: str
    inclusion: Inclusion
    scored: Scored
    domain: str | None = None
    moves: int = 0
    version: str = ""
    """How often the agent's level had changed when the job ended, and the agent's version then."""


def _name(request_id: str) -> str:
    return f"audit/{request_id}"


def include(turn: GateTurn, job: Job, topic: str, computed: Computed, rules: list[RuleRef]) -> None:
    """Fix the probability that a judged job is audited, and keep what its auditor needs."""
    terms, epoch = turn.control.policy.audit, turn.control.state.epoch
    if terms is None:
        job.inclusion, job.facts, job.rules = None, [], []
        return
    scale = Decimal(1 if epoch is None else epoch.scale)
    job.inclusion = terms.inclusion(topic, frozenset(job.tags), computed.subject.facts, scale)
    job.facts, job.rules = computed.facts, rules


def finished(turn: GateTurn, intent: Intent, job: Job, outcome: JobOutcome, result: Result | None = None) -> None:
    """Draw a finished job, if the policy that judged it has audits."""
    if job.inclusion is None:
        return
    number, probability, taken = turn.control.draw(turn.key, intent.job_id, job.inclusion.probability)
    inclusion = msgspec.structs.replace(job.inclusion, probability=probability)
    if result is not None and result.by is not None and result.output is not None:
        approved(job, result.by)
    terms = turn.control.policy.audit
    category = turn.control.policy.action(intent.topic).category
    queue = (DEFAULT_QUEUE if terms is None else terms.queue(category)) if taken else None
    turn.card.audits += 1
    confidence = next((fact.value for fact in job.facts if fact.name == "confidence"), None)
    event = AuditDrawn(
        **turn.stamp(),
        number=turn.card.audits,
        agent_id=intent.agent_id,
        agent_version=intent.agent_version,
        job_id=intent.job_id,
        topic=intent.topic,
        outcome=outcome,
        stratum=inclusion.stratum,
        probability=probability_text(inclusion.probability),
        mandatory=inclusion.mandatory,
        drawn=taken,
        epoch=number,
        confidence=confidence,
        decision=job.decision,
        approved_by=job.approved_by,
        queue=queue,
        policy_snapshot=turn.control.policy.snapshot_name,
    )
    if queue is not None:
        event.request_id = job.audit_id = derived_id("audit", intent.agent_id, intent.job_id, turn.card.audits)
        moves, version = trust.standing(turn, job.domain)
        sample = Sample(
            job_id=intent.job_id,
            topic=intent.topic,
            inclusion=inclusion,
            scored=job.scored,
            domain=job.domain,
            moves=moves,
            version=version,
        )
        turn.put(_name(job.audit_id), sample)
        _ask(turn, intent, job, event, result)
    turn.send(AUDITS, turn.key, event, f"gate/{turn.key}/audit/{event.number}")


def approved(job: Job, key_id: str) -> None:
    """Remember who approved a job or its output: they may not audit it."""
    person = key_id.removeprefix("person/")
    job.approved_by = sorted({*job.approved_by, person})


def _ask(turn: GateTurn, intent: Intent, job: Job, drawn_as: AuditDrawn, result: Result | None) -> None:
    """Ask people for a finding, and show them everything about the job."""
    terms = turn.control.policy.audit
    due_sec = DUE_SEC if terms is None else terms.due_sec
    output = None if result is None else result.output
    weight = len(intent.payload.content) + (0 if intent.context is None else len(intent.context.content))
    fits = output is None or weight + len(output.content) <= REQUEST_BYTES_MAX
    why = "required by a rule" if drawn_as.mandatory else f"drawn with probability {drawn_as.probability}"
    without = "" if fits else "; its result is too large to show here: see job.results"
    reason = f"audit in stratum {drawn_as.stratum}: {why}{without}"
    request = request_of(turn, intent, job, "audit", job.rules, reason, job.constraints, job.facts, due_sec)
    request.request_id, request.queue = drawn_as.request_id or "", drawn_as.queue or DEFAULT_QUEUE
    request.choices, request.ended = list(CHOICES), drawn_as.outcome
    request.approved_by = job.approved_by
    request.excluded = sorted({*request.excluded, *job.approved_by, *job.permitted_by})
    request.escalates_to = DEFAULT_QUEUE if terms is None else terms.escalation
    if result is not None:
        request.redaction_details, request.output_hash = result.redaction_details, result.output_hash
    if fits:
        request.output = output
    send_request(turn, request)


def on_finding(turn: GateTurn, event: Resolution) -> None:
    """Count what people found about an audited job."""
    sample = turn.get(_name(event.request_id), Sample)
    word = next((each for each in CHOICES if each == event.choice), None)
    by = said_by(event)
    if sample is None or word is None or by is None:
        turn.note("finding", "not an open audit", event.job_id, turn.key)
        return
    turn.note("finding", f"{word} by {by}", event.job_id, turn.key)
    if word == "harmful":  # recorded as an incident; it lowers the level as an error does
        said = f"found harmful: {event.error_class}, {event.severity}"
        turn.journal(IncidentRecorded, job_id=event.job_id, agent_id=turn.key, detail=said)
    turn.card.audits += 1
    finding = Finding(
        **turn.stamp(),
        number=turn.card.audits,
        agent_id=turn.key,
        job_id=sample.job_id,
        topic=sample.topic,
        request_id=event.request_id,
        finding=word,
        error_class=event.error_class,
        severity=event.severity,
        note=event.verdicts[-1].reason,
        by=by,
        stratum=sample.inclusion.stratum,
        probability=probability_text(sample.inclusion.probability),
    )
    turn.send(AUDITS, turn.key, finding, f"gate/{turn.key}/audit/{finding.number}")
    trust.on_finding(turn, sample.domain, finding, sample.scored, (sample.moves, sample.version))
    turn.drop(_name(event.request_id))
    job = job_of(turn, sample.job_id)
    if job is not None and job.audit_id == event.request_id:
        job.scored = sample.scored
        turn.put(entry_name(sample.job_id), job)


def found_wrong(turn: GateTurn, job_id: str, job: Job) -> None:
    """Count a job that should not have run, as its reviewers say. The caller writes the job's entry."""
    sample = None if job.audit_id is None else turn.get(_name(job.audit_id), Sample)
    if sample is None or job.audit_id is None:
        trust.happened(turn, "found_wrong", job.scored, job.domain, job_id)
        return
    trust.happened(turn, "found_wrong", sample.scored, sample.domain, job_id)
    turn.put(_name(job.audit_id), sample)
