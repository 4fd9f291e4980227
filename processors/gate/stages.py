"""Take a job through the gate's four stages. Pure.

    read    read.py    the content becomes a `Reading`
    judge   judge.py   the reading and the agent's history become a `Ruling` of the policy
    ask     ask.py     if the ruling requires approval, permits cover the job or somebody is asked
    grant   grant.py   once nobody is left to ask, the job gets a grant that states its basis

Start at `decide`. Operators' commands come before the policy: a revoked job is closed, and a paused job is held.

A job goes through the stages again after an edit, a pause, a demotion or a change of policy. Its entry remembers the
rules that people have approved, so the same rules do not make it wait again.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from sluicegate.policies.rules.evaluate import Judgement
from sluicegate.processors.base.chains import Inquiry
from sluicegate.processors.base.shares import has_left_window, is_in_past_slice
from sluicegate.processors.gate import audits, lookups, trust
from sluicegate.processors.gate.ask import Choice, ask, choose_whom_to_ask
from sluicegate.processors.gate.cross_agent import list_cross_agent_facts, renew_shared_amounts, request_comparison
from sluicegate.processors.gate.earlier_agents import ask_next_round
from sluicegate.processors.gate.facts import (
    get_history,
    renew_amounts,
)
from sluicegate.processors.gate.grant import grant_job
from sluicegate.processors.gate.judge import Ruling, judge
from sluicegate.processors.gate.read import ERASED, Content, Unreadable, open_content
from sluicegate.processors.gate.read_outside import read_within_budget
from sluicegate.processors.gate.request_limit import refuse_at_request_limit
from sluicegate.processors.gate.requests import (
    request_break_glass_review,
)
from sluicegate.processors.gate.state import (
    CANCELLATION_SCOPE,
    REQUEST_LIMIT_SCOPE,
    REVOCATION_SCOPE,
    GateContext,
    JobEntry,
    PendingJudgement,
    PermitOffer,
    close_if_records_lost,
    close_job,
    describe_conditions,
    get_submission_ids,
    hold_job,
    is_paused_by_gate,
    judged_tags,
    mark_closed,
    read_time_facts,
    save_job,
    submitted_hash,
    to_canonical_json,
)
from sluicegate.schemas.events import (
    Decision,
    Fact,
    Intent,
    Observed,
    Reading,
    Resolution,
)
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.control.scopes import Revocation

EDITS_BYTES_MAX: Final = 16_384
"""Larger edits are not repeated in a decision. The model is then only told that its call was changed."""


def decide(ctx: GateContext, content: Content, job: JobEntry) -> None:
    """Read a job and take it through the other stages, even if an earlier decision allowed the job."""
    if job.approval.model_id is not None:  # the new policy may no longer let that model decide this job
        job.approval.model_id = None
        job.approval.invalidate()
    if job.approval.is_confirmed and ctx.control.policy.get_action(content.intent.topic).pool != AGENT_POOL:
        # A new policy has given the job to a worker, whose credentials no confirmation may use.
        job.approval.is_confirmed = job.approval.is_by_developer = False
        job.approval.invalidate()
    _begin_judgement(ctx, content, job)


def _begin_judgement(ctx: GateContext, content: Content, job: JobEntry) -> None:
    approval = job.approval
    approval.is_complete, approval.break_glass_id, approval.break_glass_until_ms = False, None, 0
    lookups.expire_answers(ctx, content.intent, job)
    _read_and_go_on(ctx, content, job)


def _read_and_go_on(ctx: GateContext, content: Content, job: JobEntry) -> None:
    """Read a job. One with a lookup or a scanner is read twice: before they are asked, and with their answers."""
    intent = content.intent
    answered: Content | Unreadable = content
    if job.lookups is not None and lookups.has_fresh_answers(ctx, job):
        answered = ctx.control.read_sealed(lookups.add_answers, ctx, content, job.lookups)
    reading = answered if isinstance(answered, Unreadable) else read_within_budget(ctx, answered)
    if isinstance(reading, Unreadable):
        close_unreadable(ctx, intent, job, reading)
        return
    keep_title_and_tags(ctx, intent, job, reading)
    if (scope := find_paused_scope(ctx, intent, job)) is not None:
        hold_job(ctx, intent, job, scope, reading)
    elif _find_revocation(ctx, intent, job) is not None:
        # It may name a tag that derives from the payload. Holding the job records that reading, and `resume` closes it.
        hold_job(ctx, intent, job, REVOCATION_SCOPE, reading)
    elif not refuse_at_request_limit(ctx, intent, job, reading):
        _gather_inputs(ctx, content, job, reading, Inquiry())


def _gather_inputs(ctx: GateContext, content: Content, job: JobEntry, reading: Reading, inquiry: Inquiry) -> None:
    """Judge a job that was read, unless it must first wait for its lookup or for an answer about other agents."""
    intent = content.intent
    if _waits_for_chain(ctx, content, job, reading, inquiry) or lookups.request_answers(ctx, intent, job, reading):
        return
    if ctx.control.policy.get_cross_agent_facts(intent.topic):
        request_comparison(ctx, intent, job, reading)  # `resume` continues when the desk has answered
    else:
        decide_on_reading(ctx, intent, job, reading)


def _waits_for_chain(
    ctx: GateContext, content: Content, job: JobEntry, reading: Reading | None, inquiry: Inquiry
) -> bool:
    """Let a job wait if an earlier agent is paused or must still be asked, and return whether it waits."""
    if paused := [answer.agent_id for answer in inquiry.answers if answer.is_paused]:
        hold_job(ctx, content.intent, job, f"agent:{paused[0]}")
        return True
    return ask_next_round(ctx, content, job, reading, inquiry)


def decide_on_reading(
    ctx: GateContext, intent: Intent, job: JobEntry, reading: Reading, supplied: Sequence[Fact] = ()
) -> None:
    """Judge a job that was read, and then ask, grant or deny. ``supplied`` are the facts that it has waited for."""
    ruling = judge(ctx, intent, job, reading, trust.get_level(ctx, intent.topic), supplied)
    lookups.use_answers(ctx, intent, job, ruling)
    had_approval = bool(job.approval.met)
    choice = choose_whom_to_ask(ctx, intent, job, ruling)
    if choice is None:
        hold_job(ctx, intent, job, REQUEST_LIMIT_SCOPE, reading)  # a paused job must not get past the limit either
        return
    if choice.asks != "nobody" or not had_approval:
        lookups.remember_approved_facts(ctx, job, ruling.computed.subject)
    request_id = ask(ctx, intent, job, ruling, choice)

    decision = _journal_decision(ctx, intent, job, ruling, choice, request_id)
    job.decision, job.decision_seq = decision.decision, decision.seq
    if decision.asks != "nobody":
        job.asks = decision.asks
    job.judged.policy_digest = decision.policy_digest
    trust.plan_scoring(ctx, intent, job, ruling.computed.subject)
    if decision.decision == "DENY":
        _deny(ctx, intent, job, ruling)
        return
    job.submitted_under = ""
    job.sample = audits.plan_sample(ctx, job, ruling)
    get_history(ctx).remember_files(intent, job.counted, reading.file_marks)

    if choice.asks == "nobody":
        job.judged.constraints, job.approval.is_complete = decision.constraints, True
        if (access := choice.break_glass) is not None:
            job.approval.break_glass_id, job.approval.break_glass_until_ms = access.command_id, access.until_ms
            audits.record_approver(job, access.by)
            request_break_glass_review(ctx, intent, job, access, choice.rules, decision.facts)
        grant_job(ctx, intent, job)
    save_job(ctx, intent.job_id, job)


def keep_title_and_tags(ctx: GateContext, intent: Intent, job: JobEntry, reading: Reading) -> None:
    """Store in a job's entry what later steps need of its reading."""
    job.call_hash = job.call_hash or reading.call_hash
    job.judged.title, job.judged.customer_tag = reading.title, reading.customer_tag
    job.judged.tags = sorted({*judged_tags(ctx, intent), *reading.tags})


def _deny(ctx: GateContext, intent: Intent, job: JobEntry, ruling: Ruling) -> None:
    # The agent is not to blame for what has changed while its job waited: the policy, the time, or a reviewer's edit.
    is_as_submitted = job.submitted_under == describe_conditions(ctx, intent)
    rules, subject = ruling.rules, ruling.computed.subject
    # Nor for looked-up facts, or for the level of another agent, which could otherwise get a workflow demoted.
    if (known := replace(lookups.hide_answers(ctx, subject), earlier_levels=())) != subject:
        rules = [*ctx.control.policy.judge(known).rules]
    # A job for which a person was to be asked could not have run unsupervised.
    if is_as_submitted and intent.ask is None and trust.is_policy_violation(rules):
        trust.record_violation(ctx, "policy_violation", intent.job_id)
    if job.attempt.lost:
        close_job(ctx, intent, job, "denied", ruling.judgement.reason, "policy")
    else:  # the `Decision` tells the agent already, so there is no `Closed` event
        mark_closed(ctx, intent, job, "denied")
        save_job(ctx, intent.job_id, job)


def _journal_decision(
    ctx: GateContext, intent: Intent, job: JobEntry, ruling: Ruling, choice: Choice, request_id: str | None
) -> Decision:
    """Journal a decision with the reading, the rules and the facts behind it."""
    policy, judgement, computed, edits = ctx.control.policy, ruling.judgement, ruling.computed, job.approval.edits
    action = policy.get_action(intent.topic)
    observed = judgement.observed
    # A rule requires an approval, but something else has already satisfied it, such as a permit.
    is_exempt = judgement.decision == "REQUIRE_APPROVAL" and choice.asks == "nobody"
    is_stopped = judgement.decision == "DENY" or choice.asks != "nobody"
    offer = PermitOffer() if choice.asks == "nobody" else job.approval.offer
    model_until_ms = None
    if choice.first_review is not None and choice.first_review.user_can_confirm:
        model_until_ms = ctx.at_ms + int(policy.desk.models[choice.first_review.model_id].timeout_sec * 1000)
    return ctx.journal(
        Decision,
        **get_submission_ids(intent, job),
        reading=ruling.reading,
        tenant=intent.tenant,
        agent_version=intent.agent_version,
        topic=intent.topic,
        risk_tags=job.judged.tags,
        job_hash=intent.job_hash,
        decision=judgement.decision,
        asks=choice.asks,
        rules=ruling.rules,
        facts=computed.facts,
        missing=list(judgement.missing),
        errors=list(judgement.errors),
        constraints=to_canonical_json(choice.constraints),
        reason=judgement.reason,
        message=policy.get_message(ruling.rules, computed.subject.facts) if is_stopped else "",
        policy_snapshot=policy.snapshot_name,
        policy_digest=policy.snapshot_digest,
        pool=action.pool,
        retry_safe=action.retry_safe,
        request_id=request_id,
        again_after=job.judged.again_after,
        mode="enforce" if observed is None else "observe",
        run_id=intent.run_id,
        correlation_id=intent.correlation_id,
        plan_hash=intent.plan_hash,
        on_behalf_of=intent.on_behalf_of,
        user_source=intent.user_source,
        terms_hash=intent.terms_hash,
        parents=intent.parents,
        level=computed.level,
        earlier_agents=job.chain.list_agents(ctx.key),
        observed=None if observed is None else _to_observed(observed),
        features=computed.features,
        break_glass=None if choice.break_glass is None else choice.break_glass.command_id,
        submitted_hash=submitted_hash(intent, job),
        permit_ids=job.approval.permit_ids if is_exempt else [],
        offered_scopes=offer.scopes,
        conversation_permit=offer.for_conversation,
        model_until_ms=model_until_ms,
        after_lost_attempt=job.attempt.lost,
        edits=edits if sum(len(sealed.content) for sealed in edits) <= EDITS_BYTES_MAX else [],
    )


def _to_observed(judgement: Judgement) -> Observed:
    return Observed(
        decision=judgement.decision,
        rules=list(judgement.rules),
        constraints=to_canonical_json(judgement.constraints),
        reason=judgement.reason,
    )


# --- continuing after a wait


def resume(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Continue a job that has waited, unless it was revoked, erased or paused in the meantime.

    A job that is allowed or approved gets its next attempt, unless it must be judged again (`_is_outdated`).
    """
    # A job whose content is erased can never run, so its agent need not wait for the end of a pause.
    if (content := open_or_close(ctx, intent, job)) is None:
        return
    policy = ctx.control.policy
    pending, job.pending = job.pending, None
    if pending is not None and pending.policy_digest != policy.snapshot_digest:
        pending = None
    if (scope := find_paused_scope(ctx, intent, job)) is not None:
        hold_job(ctx, intent, job, scope)
    elif pending and pending.reading is not None and pending.cross_agent_answer:
        supplied = list_cross_agent_facts(policy, intent.topic, pending.reading, pending.cross_agent_answer)
        decide_on_reading(ctx, intent, job, pending.reading, supplied)
    elif pending and pending.reading is not None and pending.inquiry:
        _gather_inputs(ctx, content, job, pending.reading, pending.inquiry)
    elif lookups.has_fresh_answers(ctx, job):
        _read_and_go_on(ctx, content, job)
    elif job.approval.is_complete:
        _grant_after_wait(ctx, content, job, pending)
    else:
        decide(ctx, content, job)


def _grant_after_wait(ctx: GateContext, content: Content, job: JobEntry, pending: PendingJudgement | None) -> None:
    """Grant a job whose decision still holds, or else judge it again.

    The job may first have to wait for the levels of its earlier agents, and then for the desk to move its amounts to
    the present. ``pending`` has the answer for which it has waited last.
    """
    intent, is_renewed = content.intent, pending is not None and pending.cross_agent_answer is not None
    inquiry = Inquiry() if pending is None or pending.inquiry is None else pending.inquiry
    has_same_policy = job.judged.policy_digest == ctx.control.policy.snapshot_digest
    if has_same_policy and ctx.control.policy.get_action(intent.topic).lookup is not None:
        job.judged.again_after = job.approval.request_id
        judge_again = decide if _is_outdated(ctx, intent, job) else _begin_judgement
        judge_again(ctx, content, job)  # in any case, its looked-up facts have expired
        return
    needs_levels = has_same_policy and not is_renewed and any(agent_id != ctx.key for agent_id in job.judged.levels)
    if needs_levels and _waits_for_chain(ctx, content, job, None, inquiry):
        return
    if _is_outdated(ctx, intent, job):
        job.judged.again_after = job.approval.request_id
        decide(ctx, content, job)
    elif not is_renewed and is_in_past_slice(job.counted.desk_shares, ctx.at_ms):
        renew_shared_amounts(ctx, intent, job)
    else:
        renew_amounts(get_history(ctx), job.counted)
        grant_job(ctx, intent, job)
        save_job(ctx, intent.job_id, job)


def _is_outdated(ctx: GateContext, intent: Intent, job: JobEntry) -> bool:
    """Return whether something on which a job's decision rests has changed since."""
    judged, counted = job.judged, job.counted
    levels = {**job.chain.levels, ctx.key: trust.get_level(ctx, intent.topic)}
    return (
        judged.policy_digest != ctx.control.policy.snapshot_digest
        or 0 < job.approval.break_glass_until_ms <= ctx.at_ms
        or judged.time_facts != read_time_facts(ctx, intent)
        or any((levels.get(agent_id) or 0) < level for agent_id, level in judged.levels.items())
        or has_left_window([*counted.own_shares.values(), *counted.desk_shares], ctx.at_ms)
    )


def open_or_close(
    ctx: GateContext, intent: Intent, job: JobEntry, approval: Resolution | None = None
) -> Content | None:
    """Return a job's content with the edits of ``approval``, or close the job if it is revoked or unreadable."""
    if close_if_revoked(ctx, intent, job):
        return None
    content = ctx.control.read_sealed(open_content, ctx, intent, approval)
    if isinstance(content, Unreadable):
        close_unreadable(ctx, intent, job, content)
        return None
    return content


def close_unreadable(ctx: GateContext, intent: Intent, job: JobEntry, why: Unreadable) -> None:
    """Close a job whose content was erased, or whose edits cannot be applied."""
    if why == ERASED:
        close_job(ctx, intent, job, "withdrawn", f"{why.code}: {why.message}", "gate")
    else:
        close_job(ctx, intent, job, "denied", why.message, "gate")


def find_paused_scope(ctx: GateContext, intent: Intent, job: JobEntry) -> str | None:
    """Return the first paused scope that covers a job, or None. A job is also paused for a waiting withdrawal.

    Tags that derive from the payload are known, and count here, only once the job has been read.
    """
    if ctx.control.has_waiting_withdrawal(intent.job_id):
        return CANCELLATION_SCOPE
    if is_paused_by_gate(ctx):
        return f"agent:{intent.agent_id}"
    tags = {*job.judged.tags, *judged_tags(ctx, intent)}
    return ctx.control.state.find_pause(
        intent.agent_id, intent.topic, tags, intent.job_id, job.chain.list_agent_ids(ctx.key)
    )


def close_if_revoked(ctx: GateContext, intent: Intent, job: JobEntry) -> bool:
    """Close the job if an operator has revoked it, or removed its agent, since it arrived. Return whether it was."""
    if ctx.control.policy.get_agent(intent.agent_id) is None:
        # Judging it again would treat the agent as one of the class `default`, which may be allowed more than it was.
        close_job(ctx, intent, job, "withdrawn", "its agent was removed from the policy", "gate")
        return True
    if any(ctx.control.policy.get_agent(ancestor.agent_id) is None for ancestor in job.chain.ancestors):
        close_job(ctx, intent, job, "withdrawn", "an agent that has handed it on was removed from the policy", "gate")
        return True
    if close_if_records_lost(ctx, intent, job):  # another gate may have listed it while it was held
        return True
    revocation = _find_revocation(ctx, intent, job)
    if revocation is None:
        return False
    reason = f"revoked: {revocation.reason}" if revocation.reason else "revoked"
    close_job(ctx, intent, job, "withdrawn", reason, revocation.by)
    return True


def _find_revocation(ctx: GateContext, intent: Intent, job: JobEntry) -> Revocation | None:
    if job.control_offset >= ctx.control.offset:  # no command has come since, as for nearly every new job
        return None
    tags = {*job.judged.tags, *judged_tags(ctx, intent)}
    return ctx.control.state.find_revocation(
        job.control_offset, intent.agent_id, intent.topic, tags, intent.job_id, job.chain.list_agent_ids(ctx.key)
    )
