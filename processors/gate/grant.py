"""The fourth stage: grant an attempt of a job, and record why the job may run. Pure.

A grant is written twice. `Granted` goes to the gate's journal, and `Grant`, which has the payload too, goes to the
workers of a pool. Both state their *basis*, for example:

    [Basis("policy")]                                  the rules allow the job
    [Basis("permit", "p-2"), Basis("permit", "p-7")]   two permits together cover it
    [Basis("policy"), Basis("reviewers", "r-9")]       the rules allow it, and people let it repeat a lost attempt
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.policies.documents.output import MESSAGE_TAG
from sluicegate.policies.people.requests import AMOUNT
from sluicegate.policies.rules.actions import Action
from sluicegate.processors.base.chains import get_starter
from sluicegate.processors.base.context import PROPAGATED_HEADERS
from sluicegate.processors.gate.conversation_grants import find_earlier_grant
from sluicegate.processors.gate.state import (
    GateContext,
    JobEntry,
    close_job,
    get_submission_ids,
    mark_in_flight,
    submitted_hash,
)
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.events import (
    BY_APPLICATION,
    Basis,
    Grant,
    Granted,
    GrantWithdrawn,
    Intent,
    Lookup,
    RunGranted,
)
from sluicegate.schemas.ids import AGENT_POOL, BY_KAFKA, CALLED_RUN, WORKFLOW_POOL, derive_id, to_conversation_key
from sluicegate.schemas.tool_definitions import definition_hash
from sluicegate.streams.contract.engine import OutputRecord, measure_output
from sluicegate.streams.contract.topics import GRANTS_PREFIX, WORKFLOW_REPLIES, to_kafka_name

_AMOUNT_LIMIT: Final = "max_amount_usd"
_FRAMING_BYTES_MAX: Final = 816
"""What a grant's own headers, its signature, its voucher and Kafka's batch add to its size."""


def list_basis(job: JobEntry) -> list[Basis]:
    """Return why a job may run now. The first entry is the one that decided."""
    approval = job.approval
    basis = [*approval.basis]
    if job.decision != "REQUIRE_APPROVAL":
        # No rule asks any more. A reviewer's edits and constraints still apply, but a permit or a timeout does not.
        basis = [entry for entry in basis if entry.kind in ("reviewers", "developer")]
    if approval.break_glass_id is not None:
        basis.insert(0, Basis(kind="emergency", id=approval.break_glass_id))
    if job.judged.is_only_observed:
        basis.append(Basis(kind="observe"))
    if not basis:
        basis.append(Basis(kind="policy"))
    if job.attempt.retry_approval is not None:
        basis.append(job.attempt.retry_approval)
    return basis


def grant_job(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Grant the next attempt: journal its terms and send the grant to the pool's workers.

    If Kafka would refuse the grant, the job ends as not run.
    """
    action = ctx.control.policy.get_action(intent.topic)
    attempt = job.attempt.number + 1
    by_agent, starts_run = action.pool == AGENT_POOL, action.pool == WORKFLOW_POOL
    # The journal sequence number keeps the id unique: a job id may be reused after its entry is deleted.
    grant_id = derive_id("grant", intent.agent_id, intent.job_id, attempt, ctx.state.seq)
    terms: dict[str, Any] = {
        **get_submission_ids(intent, job),
        **copy_user(intent),
        "grant_id": grant_id,
        "attempt": attempt,
        "pool": action.pool,
        "topic": intent.topic,
        "job_hash": intent.job_hash,
        "constraints": job.judged.constraints,
        "start_by_ms": _compute_start_deadline(ctx, job),
        "request_id": job.approval.id,
        "policy_snapshot": ctx.control.policy.snapshot_name,
        "run_id": intent.run_id,
        "plan_hash": intent.plan_hash,
        "correlation_id": intent.correlation_id,
        "submitted_hash": submitted_hash(intent, job),
        "judged_tags": job.judged.tags,
        "basis": list_basis(job),
    }
    starter = get_starter(intent)
    grant_event = Grant(
        **terms,
        tenant=intent.tenant,
        payload=intent.payload,
        risk_tags=intent.risk_tags,
        granted_seq=ctx.state.seq + 1,
        control_offset=ctx.control.offset,
        context=intent.context if by_agent else None,
        tool_hash=action.tool_definition and definition_hash(action.tool_definition),
        session=intent.session if by_agent else None,
        earlier_agent_ids=job.chain.list_agent_ids(ctx.key),
        starter_id=None if starter is None else starter.agent_id,
        earlier_grant_id=find_earlier_grant(ctx, intent),
        amount_usd=_get_converted_amount(action, job),
        **_select_looked_up(job, by_agent=by_agent),
    )
    route = _choose_route(ctx, grant_event)
    if not starts_run and not ctx.control.can_write(route[0], estimate_record_bytes(ctx, route[1], grant_event)):
        close_job(ctx, intent, job, "lapsed", _explain_unwritable_grant(ctx, action.pool), BY_KAFKA)
        return
    _open_attempt(ctx, job, grant_event, action)
    # The grant goes straight to the submitting call only if the current input is the intent itself. After any wait,
    # that call may be gone, and another call must be able to take the grant.
    runner_id = intent.runner_id if job.attempt.by_agent and ctx.record.value == job.intent else None
    ctx.journal(
        Granted,
        **terms,
        retry_safe=action.retry_safe,
        queue=None if job.judged.terms is None else job.judged.terms.queue,
        ancestors=[*job.chain.ancestors],
        title=job.judged.title,
        customer_tag=job.judged.customer_tag,
        runner_id=runner_id,
        after_lost_attempt=job.attempt.lost,
        is_corrected=job.approval.is_tightened or bool(job.approval.edits),
        may_be_audited=job.sample is not None,
    )
    job.attempt.grant_route = route if starts_run or (intent.terms_hash and not by_agent) else None
    ctx.send(*route, _to_run_grant(grant_event, intent, job) if starts_run else grant_event, grant_id)


def _select_looked_up(job: JobEntry, *, by_agent: bool) -> dict[str, Any]:
    """Return the fields of a grant that come from its lookup. An agent gets only what its application has supplied."""
    facts = [] if job.lookups is None else job.lookups.facts
    if not by_agent:
        return {"facts": facts, "looked_up": job.looked_up_texts}
    own = [fact for fact in facts if fact.source == BY_APPLICATION]
    # A worker compares the amount with its limit itself. An agent must not learn the amount, so the gate does that.
    return {
        "facts": own,
        "looked_up": job.looked_up_texts if own else None,
        "met_constraints": [_AMOUNT_LIMIT] if is_looked_up_amount_allowed(job) else [],
    }


def is_looked_up_amount_allowed(job: JobEntry) -> bool | None:
    """Return whether a job's looked-up amount is known and within `max_amount_usd`; None if it lacks either of them."""
    amount = next((fact for fact in (job.lookups.facts if job.lookups else ()) if fact.name == AMOUNT), None)
    limit_usd = None if amount is None else msgspec.json.decode(job.judged.constraints).get(_AMOUNT_LIMIT)
    if amount is None or limit_usd is None:
        return None
    return amount.value is not None and limit_usd.__class__ in (int, float) and amount.value <= limit_usd


def _choose_route(ctx: GateContext, grant: Grant) -> tuple[str, str]:
    """Return the Kafka topic and key of a grant. That of a workflow goes to the run that it starts."""
    if grant.pool == WORKFLOW_POOL:
        return WORKFLOW_REPLIES, derive_id(CALLED_RUN, grant.grant_id)
    return GRANTS_PREFIX + grant.pool, _choose_grant_key(ctx, grant)


def _to_run_grant(grant: Grant, intent: Intent, job: JobEntry) -> RunGranted:
    shared = {name: getattr(grant, name) for name in RunGranted.__struct_fields__ if name in Grant.__struct_fields__}
    tags = [tag for tag in job.judged.tags if tag.startswith(MESSAGE_TAG)]
    return RunGranted(**shared | {"ancestors": [*job.chain.ancestors], "session": intent.session, "message_tags": tags})


def _open_attempt(ctx: GateContext, job: JobEntry, grant: Grant, action: Action) -> None:
    """Record in a job's entry that it has this grant."""
    mark_in_flight(ctx, job)
    job.phase, job.attempt.by_agent = "granted", grant.pool == AGENT_POOL
    job.attempt.number, job.attempt.grant_id, job.attempt.is_reinstated = grant.attempt, grant.grant_id, False
    job.attempt.granted_at_ms = ctx.at_ms
    job.basis_kinds = sorted({*job.basis_kinds, *(entry.kind for entry in grant.basis)})
    job.attempt.failures_count = action.failures_count


def _get_converted_amount(action: Action, job: JobEntry) -> float | None:
    """Return a job's amount if its action converts it from a currency, and -1 if that has failed."""
    if AMOUNT not in action.facts or not action.facts[AMOUNT].money:
        return None
    amount_usd = job.judged.routing_facts.get(AMOUNT)
    return -1.0 if amount_usd is None else amount_usd


def _explain_unwritable_grant(ctx: GateContext, pool: str) -> str:
    topic = to_kafka_name(ctx.control.tenant, GRANTS_PREFIX + pool)
    return (
        f"the Kafka topic `{topic}` does not exist, the gate lacks a right on it, or its `max.message.bytes` is "
        "too small for this job; an operator must publish the policy again, which creates a missing topic, or "
        "run `sluicegate kafka check`, which says what Kafka's administrator must do"
    )


def withdraw_grant(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Tell the workers, once, not to start a granted job. That is too late if one has started it already."""
    route, grant_id = job.attempt.grant_route, job.attempt.grant_id
    if route is None or grant_id is None:
        return
    event = GrantWithdrawn(job_id=intent.job_id, agent_id=intent.agent_id, grant_id=grant_id)
    if route[0] == WORKFLOW_REPLIES:  # a run that one cancellation could not stop may be stopped by the next
        ctx.send(*route, event, derive_id("withdrawn", grant_id, ctx.state.seq))
        return
    job.attempt.grant_route = None
    if ctx.control.can_write(route[0], 0):
        ctx.send(*route, event, derive_id("withdrawn", grant_id))


def _choose_grant_key(ctx: GateContext, grant: Grant) -> str:
    """Return the Kafka key of a grant. Usually that is the job's id, so that workers share one agent's jobs."""
    if grant.pool == AGENT_POOL:  # an agent API needs an agent's grants in the same partition as its decisions
        return grant.agent_id
    if grant.tool_hash and grant.correlation_id:  # an MCP server may keep state, which only one worker has
        return to_conversation_key(grant.agent_id, grant.correlation_id)
    return grant.job_id


def estimate_record_bytes(ctx: GateContext, key: str, event: Grant | Lookup) -> int:
    """Return an upper bound for the size of a record on a Kafka topic of grants.

    The event is measured as MessagePack, which includes the names of the fields and so is longer than the Avro record.
    """
    passed_on = tuple(header for header in ctx.record.headers if header[0] in PROPAGATED_HEADERS)
    record = OutputRecord("", max(event.job_id, key, key=len).encode(), msgspec.msgpack.encode(event), passed_on)
    return measure_output(record) + _FRAMING_BYTES_MAX


def _compute_start_deadline(ctx: GateContext, job: JobEntry) -> int:
    """Return when the job must have started. A grant ends with its emergency access, and with a time window."""
    start_by_ms: int = ctx.at_ms + ctx.control.settings.start_within_sec * 1000
    for name in job.judged.time_facts:
        hours = ctx.control.policy.between[name]
        zone = ctx.control.find_zone(hours.zone)
        if zone is not None and (change_ms := hours.find_change_ms(zone, ctx.state.at_ms, start_by_ms)) is not None:
            start_by_ms = change_ms - 1
    return min(start_by_ms, job.approval.break_glass_until_ms) if job.approval.break_glass_until_ms else start_by_ms
