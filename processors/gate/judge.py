"""Judge an intent by the active policy, and then grant it, ask people or deny it. Pure.

    ALLOW, ALLOW_WITH_CONSTRAINTS   the job is granted
    DENY                            the job is closed
    REQUIRE_APPROVAL                the first of these that applies:
                                    1. permits cover the job, so it is granted
                                    2. emergency access (break-glass) covers it, so it is granted and reviewed later
                                    3. the agent's user is asked to confirm it
                                    4. an approval request goes to the desk

Neither a permit nor emergency access overrides a denial, whether of the policy or of a reviewer (`identical_calls.py`).
Operators' commands come before the policy: a revoked job is
closed, and a paused job is held.

A job can be judged more than once, for example if the policy changes while it waits for a reviewer. Its entry remembers
the rules that people have approved, so the same rules do not make it wait again.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec.structs import replace

from sluicegate.policies.people.requests import make_ask_rule
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.policies.rules.evaluate import Judgement, join_reasons
from sluicegate.policies.snapshot.reasons import can_user_confirm, find_first_reviewer, find_reasons
from sluicegate.processors.base.context import ERASED_REASON, PAYLOAD_ERASED
from sluicegate.processors.gate import audits, identical_calls, permits, refusals, trust
from sluicegate.processors.gate.cross_agent import request_comparison
from sluicegate.processors.gate.facts import (
    ComputedFacts,
    collect_facts,
    get_history,
    hash_file_marks,
    open_payload,
    open_session,
    read_references,
)
from sluicegate.processors.gate.requests import (
    ASK_LAYER,
    FirstReview,
    ask_user,
    open_request,
    request_break_glass_review,
    seal_effects,
)
from sluicegate.processors.gate.state import (
    REQUEST_LIMIT_SCOPE,
    GateContext,
    JobEntry,
    close_job,
    get_submission_ids,
    grant_job,
    hold_job,
    judged_tags,
    mark_closed,
    save_job,
    submitted_hash,
    to_canonical_json,
)
from sluicegate.processors.gate.titles import seal_effects_title
from sluicegate.schemas.errors import InvariantBroken, KeyErased
from sluicegate.schemas.events import CallScope, ConversationScope, Decision, Intent, Observed, RuleRef, Sealed
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW
from sluicegate.streams.control.scopes import BreakGlass

ASKED_BY_AGENT: Final = "The agent asked for a person's approval"
EDITS_BYTES_MAX: Final = 16_384
"""Larger edits are not repeated in a decision. The model is then only told that its call was changed."""
UNPARSED: Final = object()
"""Stands for a payload that is not parsed yet. None cannot do this, because `null` is a valid payload."""


class _ApprovalPath(msgspec.Struct, frozen=True):
    """How a required approval is obtained: reviewers or the user are asked, or permits or emergency access cover it."""

    judgement: Judgement
    request_id: str | None = None
    break_glass: BreakGlass | None = None
    scopes: list[CallScope] = []
    asks_user: bool = False
    model_until_ms: int | None = None
    effects: Sealed | None = None
    conversation_scopes: list[ConversationScope] = []

    @property
    def waits(self) -> bool:
        """Whether somebody is asked."""
        return self.asks_user or self.request_id is not None


def find_paused_scope(ctx: GateContext, intent: Intent, job: JobEntry) -> str | None:
    """Return the first paused scope that covers a job, or None.

    Tags that derive from the payload are known, and count here, only once the job has been judged.
    """
    tags = {*job.tags, *judged_tags(ctx, intent)}
    return ctx.control.state.find_pause(intent.agent_id, intent.topic, tags, intent.job_id)


def close_if_revoked(ctx: GateContext, intent: Intent, job: JobEntry) -> bool:
    """Close the job if an operator has revoked it, or removed its agent, since it arrived. Return whether it was."""
    if ctx.control.policy.get_agent(intent.agent_id) is None:
        # Judging it again would treat the agent as one of the class `default`, which may be allowed more than it was.
        close_job(ctx, intent, job, "withdrawn", "its agent was removed from the policy", "gate")
        return True
    tags = {*job.tags, *judged_tags(ctx, intent)}
    revocation = ctx.control.state.find_revocation(
        job.control_offset, intent.agent_id, intent.topic, tags, intent.job_id
    )
    if revocation is None:
        return False
    reason = f"revoked: {revocation.reason}" if revocation.reason else "revoked"
    close_job(ctx, intent, job, "withdrawn", reason, revocation.by)
    return True


def decode_intent(ctx: GateContext, job: JobEntry) -> Intent:
    """Return the intent in a job's entry. Raises InvariantBroken if it has none."""
    intent = ctx.codec.decode(job.intent)
    if not isinstance(intent, Intent):
        raise InvariantBroken("the state of an open job has no intent; stop the gate and run `sluicegate verify`")
    return intent


def judge(
    ctx: GateContext, intent: Intent, job: JobEntry, again_after: str | None = None, payload: Any = UNPARSED
) -> None:
    """Judge a job by the active policy and act on the decision, even if an earlier decision allowed the job.

    If the job is judged again after an approval, ``again_after`` is the id of the approved request. Pass ``payload`` if
    it is decrypted already.
    """
    job.permitted, job.break_glass_until_ms = False, 0
    if job.model_id is not None:  # the new policy may no longer let that model decide this job
        job.model_id, job.satisfied_rules = None, []
    try:
        payload = ctx.control.read_sealed(open_payload, ctx, intent) if payload is UNPARSED else payload
    except KeyErased:
        close_erased(ctx, intent, job)
        return
    if request_comparison(ctx, intent, job, payload, again_after):
        return
    computed, judgement = ctx.control.read_sealed(evaluate_policy, ctx, intent, job, payload)
    job.cross_agent_answer = None
    if job.title is None and ctx.control.policy.get_action(intent.topic).effects:
        job.title = ctx.control.read_sealed(seal_effects_title, ctx, intent, computed.subject.effects)
    job.tags = list(computed.subject.risk_tags)
    job.domain = trust.get_counted_domain(ctx, intent.topic)
    # The payload may have added a tag that is paused, so the caller's check for pauses is not enough.
    if (scope := find_paused_scope(ctx, intent, job)) is not None:
        hold_job(ctx, intent, job, scope)
        return
    job.routing_facts = ctx.control.policy.requests.select_routing_facts(computed.subject.facts)
    judgement, rules = add_requested_approval(intent, judgement)
    judgement, rules = _merge_approved_constraints(ctx, job, judgement, rules)
    judgement, rules = _apply_earlier_denial(ctx, intent, job, judgement, rules)
    audits.set_inclusion(ctx, job, intent.topic, computed, rules)
    unmet_rules = [rule for rule in rules if (rule.layer, rule.id, rule.content_hash) not in job.satisfied_rules]
    path: _ApprovalPath | None = _ApprovalPath(judgement)
    if judgement.decision == "REQUIRE_APPROVAL" and unmet_rules:
        path = _obtain_approval(ctx, intent, job, judgement, unmet_rules, computed, payload)
    if path is None:
        hold_job(ctx, intent, job, REQUEST_LIMIT_SCOPE)  # a paused job must not get past the limit either
        return
    if job.permit_ids:
        audits.raise_inclusion_for_permit(ctx, job, computed, rules)
    decision = _journal_decision(ctx, intent, job, path, rules, computed, again_after)
    get_history(ctx).remember_files(intent, job, decision.file_marks)
    job.decision, job.decision_seq = decision.decision, decision.seq
    job.digest = ctx.control.policy.snapshot_digest
    _apply_decision(ctx, intent, job, path, rules, unmet_rules, computed)


def _apply_earlier_denial(
    ctx: GateContext, intent: Intent, job: JobEntry, judgement: Judgement, rules: list[RuleRef]
) -> tuple[Judgement, list[RuleRef]]:
    """Return the judgement and its rules, or a denial if a reviewer has denied an identical call."""
    is_observed = judgement.observed is not None and judgement.decision == "ALLOW"
    if judgement.decision == "DENY" or is_observed or not identical_calls.is_denied_at_once(ctx, intent, job):
        return judgement, rules
    rule = identical_calls.DENIED_BEFORE
    return replace(judgement, decision="DENY", reason=rule.reason or "", constraints={}), [rule]


def judge_unless_stopped(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Grant or judge a job that has waited, unless it was revoked, erased or paused in the meantime."""
    if close_if_revoked(ctx, intent, job):
        return
    scope = find_paused_scope(ctx, intent, job)
    if scope is not None and not _is_readable(ctx, intent):
        close_erased(ctx, intent, job)  # it can never run, so its agent need not wait for the end of the pause
    elif scope is not None:
        hold_job(ctx, intent, job, scope)
    elif job.permitted:
        grant_next_attempt(ctx, intent, job)
    else:
        judge(ctx, intent, job, again_after=job.again_after)


def evaluate_policy(ctx: GateContext, intent: Intent, job: JobEntry, payload: Any) -> tuple[ComputedFacts, Judgement]:
    """Collect the facts of an intent and evaluate the active policy on them."""
    session = open_session(ctx.control.policy, ctx.control.keys, intent, ctx.at_ms)
    computed = collect_facts(get_history(ctx, trust.get_level(ctx, intent.topic), session), intent, job, payload)
    return computed, ctx.control.policy.judge(computed.subject)


def is_at_request_limit(ctx: GateContext, job: JobEntry) -> bool:
    """Return whether a held job must keep waiting because its agent is at the limit of open requests."""
    open_requests_max: int = ctx.control.settings.open_requests_max
    return job.phase == "held" and ctx.state.open_requests >= open_requests_max


def _obtain_approval(
    ctx: GateContext,
    intent: Intent,
    job: JobEntry,
    judgement: Judgement,
    rules: list[RuleRef],
    computed: ComputedFacts,
    payload: Any,
) -> _ApprovalPath | None:
    """Satisfy rules that require an approval: by permits, by emergency access, or by asking the user or reviewers.

    Return None if somebody must be asked, but the agent has too many open requests.
    """
    policy, subject = ctx.control.policy, computed.subject
    reasons = find_reasons(policy, subject, intent.risk_tags, rules)
    coverage = permits.find_coverage(ctx, intent, subject, reasons, payload)
    path = _ApprovalPath(judgement, scopes=coverage.scopes, conversation_scopes=[*coverage.wide.scopes])
    needs_reviewer = job.found_wrong or identical_calls.find_denial(ctx, intent, job) is not None
    is_routine = not needs_reviewer and not judgement.errors
    if is_routine and (merged := permits.use_permits(ctx, intent, job, coverage, judgement.constraints)) is not None:
        return replace(path, judgement=replace(judgement, constraints=merged))
    if not needs_reviewer and (break_glass := _find_break_glass(ctx, intent)) is not None:
        return replace(path, break_glass=break_glass)
    if is_at_request_limit(ctx, job):
        return None
    has_user = intent.user_can_confirm and job.confirmation is None and job.requests == int(job.is_passed_on)
    runs_itself = policy.get_action(intent.topic).pool == AGENT_POOL
    asks_user = is_routine and has_user and runs_itself and can_user_confirm(policy, subject, coverage.reasons)
    model_id = find_first_reviewer(policy, subject, reasons) if is_routine else None
    # A model gets one chance per call. Otherwise an agent could ask until the model happens to approve.
    had_chance = refusals.record_question(ctx, intent, job) or job.requests
    if model_id and (had_chance or judgement.missing or identical_calls.list_for_reviewer(ctx, intent, job)):
        model_id = None
    if asks_user and model_id is None:
        permits.set_offers(ctx, intent, job, coverage, ())
        job.constraints = to_canonical_json(judgement.constraints)
        ask_user(ctx, intent, job, coverage.reasons.rules)
        effects = ctx.control.read_sealed(seal_effects, ctx, intent, intent.job_id, subject.effects)
        return replace(path, asks_user=True, effects=effects)
    asked = permits.add_open_rules(coverage, rules)
    job.offer = job.conversation_offer = None
    if is_routine:
        permits.set_offers(ctx, intent, job, coverage, asked)
    request_id = open_request(
        ctx,
        intent,
        job,
        kind="intent",
        rules=asked,
        reason=judgement.reason if asked == rules else join_reasons(asked),
        ceiling=to_canonical_json(judgement.constraints),
        facts=computed.facts,
        all_evaluated=not judgement.errors,
        effects=subject.effects,
        first_review=FirstReview(model_id, [rule.key for rule in reasons.rules], asks_user) if model_id else None,
    )
    if asks_user and model_id:
        path = replace(path, model_until_ms=ctx.at_ms + int(policy.desk.models[model_id].timeout_sec * 1000))
    return replace(path, request_id=request_id)


def _journal_decision(
    ctx: GateContext,
    intent: Intent,
    job: JobEntry,
    path: _ApprovalPath,
    rules: list[RuleRef],
    computed: ComputedFacts,
    again_after: str | None,
) -> Decision:
    """Journal a decision with the rules and facts behind it."""
    policy, judgement = ctx.control.policy, path.judgement
    action = policy.get_action(intent.topic)
    observed = judgement.observed
    # A rule requires an approval, but something else has already satisfied it, such as a permit.
    is_exempt = judgement.decision == "REQUIRE_APPROVAL" and not path.waits
    return ctx.journal(
        Decision,
        **get_submission_ids(intent, job),
        tenant=intent.tenant,
        agent_version=intent.agent_version,
        topic=intent.topic,
        risk_tags=job.tags,
        job_hash=intent.job_hash,
        decision=judgement.decision,
        rules=rules,
        facts=computed.facts,
        missing=list(judgement.missing),
        errors=list(judgement.errors),
        constraints=to_canonical_json(judgement.constraints),
        reason=judgement.reason,
        policy_snapshot=policy.snapshot_name,
        policy_digest=policy.snapshot_digest,
        pool=action.pool,
        retry_safe=action.retry_safe,
        request_id=path.request_id,
        again_after=again_after,
        mode="enforce" if observed is None else "observe",
        run_id=intent.run_id,
        correlation_id=intent.correlation_id,
        plan_hash=intent.plan_hash,
        on_behalf_of=intent.on_behalf_of,
        parents=intent.parents,
        level=computed.level,
        observed=None if observed is None else _to_observed(observed),
        features=computed.features,
        break_glass=None if path.break_glass is None else path.break_glass.command_id,
        submitted_hash=submitted_hash(intent, job),
        scopes=path.scopes,
        permit_ids=job.permit_ids if is_exempt else [],
        asks_user=path.asks_user,
        model_until_ms=path.model_until_ms,
        is_confirmed=is_exempt and job.is_confirmed,
        effects=path.effects,
        after_lost_attempt=job.lost,
        references=ctx.control.read_sealed(read_references, ctx, intent),
        title=job.title,
        edits=job.edits if sum(len(sealed.content) for sealed in job.edits) <= EDITS_BYTES_MAX else [],
        conversation_scopes=path.conversation_scopes,
        conversation_offer=job.conversation_offer if path.asks_user else None,
        file_marks=[] if judgement.decision == "DENY" else _list_file_marks(ctx, intent, computed),
    )


def _list_file_marks(ctx: GateContext, intent: Intent, computed: ComputedFacts) -> list[int]:
    is_tracked = intent.correlation_id and ctx.control.policy.get_action(intent.topic).effects
    return ctx.control.read_sealed(hash_file_marks, ctx, intent, computed.subject) if is_tracked else []


def _to_observed(judgement: Judgement) -> Observed:
    return Observed(
        decision=judgement.decision,
        rules=list(judgement.rules),
        constraints=to_canonical_json(judgement.constraints),
        reason=judgement.reason,
    )


def _apply_decision(
    ctx: GateContext,
    intent: Intent,
    job: JobEntry,
    path: _ApprovalPath,
    rules: list[RuleRef],
    unmet_rules: list[RuleRef],
    computed: ComputedFacts,
) -> None:
    """Act on the decision: close the job, let it wait for people, or grant it."""
    denied = path.judgement.decision == "DENY"
    if denied and trust.is_policy_violation(rules):
        trust.record_violation(ctx, "policy_violation", intent.job_id)
    if denied and job.lost:
        close_job(ctx, intent, job, "denied", path.judgement.reason, "policy")
        return
    if denied:  # the `Decision` tells the agent already, so there is no `Closed` event
        mark_closed(ctx, intent, job, "denied")
    elif not path.waits:
        job.constraints = to_canonical_json(path.judgement.constraints)
        job.permitted = True
        if path.break_glass is not None:
            job.break_glass_until_ms = path.break_glass.until_ms
            audits.record_approver(job, path.break_glass.by)
            request_break_glass_review(ctx, intent, job, path.break_glass, unmet_rules, computed.facts)
        grant_job(ctx, intent, job)
    save_job(ctx, intent, job)


def _merge_approved_constraints(
    ctx: GateContext, job: JobEntry, judgement: Judgement, rules: list[RuleRef]
) -> tuple[Judgement, list[RuleRef]]:
    """Return the judgement and its rules, with the constraints of earlier approvals merged in.

    If a new policy has changed the type of a constraint, the old and new values cannot be merged. The earlier approvals
    are then dropped, and people must decide again.
    """
    policy = ctx.control.policy
    try:
        merged = policy.merge_constraints(judgement.constraints, msgspec.json.decode(job.constraints))
    except (ConstraintError, TypeError) as problem:
        job.satisfied_rules, job.constraints = [], "{}"
        if judgement.decision == "DENY":
            return judgement, rules
        reason = f"the approved constraints do not fit the policy's any more: {type(problem).__name__}"
        rule = RuleRef(
            layer="gate", id="constraints-changed", content_hash="", decision="REQUIRE_APPROVAL", reason=reason
        )
        approval_rules = [matched for matched in rules if matched.decision == "REQUIRE_APPROVAL"]
        return replace(judgement, decision="REQUIRE_APPROVAL", reason=reason), [*approval_rules, rule]
    decision = "ALLOW_WITH_CONSTRAINTS" if merged and judgement.decision == "ALLOW" else judgement.decision
    return replace(judgement, constraints=merged, decision=decision), rules


def grant_next_attempt(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Grant the next attempt of a job that is allowed or approved, unless it is revoked, paused or erased.

    The job is judged again first if the policy has changed, or if the emergency access that covered it has ended.
    """
    if close_if_revoked(ctx, intent, job):
        return
    scope = find_paused_scope(ctx, intent, job)
    break_glass_expired = 0 < job.break_glass_until_ms <= ctx.at_ms
    if scope is not None:
        hold_job(ctx, intent, job, scope)
    elif break_glass_expired or job.digest != ctx.control.policy.snapshot_digest:
        judge(ctx, intent, job, again_after=job.request_id)
    elif _is_readable(ctx, intent):
        grant_job(ctx, intent, job)
        save_job(ctx, intent, job)
    else:
        close_erased(ctx, intent, job)


def _is_readable(ctx: GateContext, intent: Intent) -> bool:
    """Return whether the payload can still be decrypted. If not, no worker could run the job."""
    try:
        ctx.control.read_sealed(open_payload, ctx, intent)
    except KeyErased:
        return False
    return True


def close_erased(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Close a job whose payload was erased."""
    close_job(ctx, intent, job, "withdrawn", f"{PAYLOAD_ERASED}: {ERASED_REASON}", "gate")


def add_requested_approval(intent: Intent, judgement: Judgement) -> tuple[Judgement, list[RuleRef]]:
    """Return the judgement and its rules, with one more rule if the submitter asked for an approval.

    A workflow's reason is shown as the rule's reason, because a policy author wrote it. An agent's reason is untrusted
    text, so the rule gets the fixed text `ASKED_BY_AGENT` instead.
    """
    rules = list(judgement.rules)
    if intent.ask is None or judgement.decision == "DENY":
        return judgement, rules
    is_workflow = intent.agent_id.startswith(WORKFLOW)
    reason = intent.ask.reason if is_workflow else ASKED_BY_AGENT
    ask_rule = make_ask_rule(ASK_LAYER, ASK_LAYER, reason, intent.ask.reason if is_workflow else "")
    if judgement.decision == "REQUIRE_APPROVAL":
        return judgement, [*rules, ask_rule]
    return replace(judgement, decision="REQUIRE_APPROVAL", reason=reason), [ask_rule]


def _find_break_glass(ctx: GateContext, intent: Intent) -> BreakGlass | None:
    """Return the emergency access that covers a job, or None.

    An agent cannot bring a job under emergency access by adding a tag. Only the tags of the topic's action count.
    """
    action_tags = ctx.control.policy.get_action(intent.topic).risk_tags
    job_fields = (intent.agent_id, intent.topic, judged_tags(ctx, intent), intent.job_id)
    return ctx.control.state.find_break_glass(ctx.at_ms, *job_fields, action_tags=action_tags)
