"""The third stage: decide who is asked about a job that requires approval, and ask them. Pure.

The first of these that applies decides:

    earlier approvals of the job satisfy its rules         nobody
    permits cover the job                                  nobody
    emergency access (break-glass) covers it               nobody now, and people review it afterwards
    every rule names the same model as first reviewer      model
    every rule accepts a confirmation of the agent's user  user
    otherwise                                              reviewers

Neither a permit nor emergency access overrides a denial, whether of the policy or of a reviewer. `choose_whom_to_ask`
sends no question, so `policy impact` calls it too.
"""

from __future__ import annotations

import msgspec

from sluicegate.policies.people.requests import RequestedAction, is_review_rule
from sluicegate.policies.rules.constraints import Constraints
from sluicegate.policies.rules.evaluate import join_reasons
from sluicegate.policies.snapshot.reasons import can_user_confirm, find_first_reviewer, find_reasons
from sluicegate.processors.base.context import get_decider
from sluicegate.processors.gate import identical_calls, permits, refusals
from sluicegate.processors.gate.judge import Ruling
from sluicegate.processors.gate.read import disclose_subject
from sluicegate.processors.gate.requests import (
    FirstReview,
    ask_user,
    open_request,
    resolve_terms,
)
from sluicegate.processors.gate.state import (
    GateContext,
    JobEntry,
    PermitOffer,
    judged_tags,
    to_canonical_json,
)
from sluicegate.schemas.events import (
    Asked,
    Intent,
    Resolution,
    RuleRef,
)
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.control.scopes import BreakGlass


class Choice(msgspec.Struct, frozen=True):
    """Who is asked, and about which ``rules``. ``constraints`` include those of the permits that were used."""

    asks: Asked
    constraints: Constraints
    rules: list[RuleRef] = []
    break_glass: BreakGlass | None = None
    first_review: FirstReview | None = None


def choose_whom_to_ask(ctx: GateContext, intent: Intent, job: JobEntry, ruling: Ruling) -> Choice | None:
    """Use the permits that cover a job, or else choose who is asked and store what their approval can also cover.

    Return None if somebody must be asked, but the agent has too many open requests.
    """
    policy, subject, judgement, approval = ctx.control.policy, ruling.computed.subject, ruling.judgement, job.approval
    action, requested = policy.get_action(intent.topic), RequestedAction.from_subject(subject)
    if judgement.decision == "REQUIRE_APPROVAL":
        job.judged.terms = resolve_terms(policy, intent, requested, ruling.rules, all_evaluated=False)
    rules = _list_unmet(ctx, job, ruling)
    if not rules:
        return Choice("nobody", judgement.constraints)
    reasons = find_reasons(policy, subject, intent.risk_tags, rules, as_enforced=ruling.as_enforced)
    approval.asked = {
        rule.key: policy.requests.list_requirements(rule, action, requested) for rule in (*rules, *reasons.rules)
    }
    runs_itself = action.pool == AGENT_POOL
    accepts_user = runs_itself and can_user_confirm(policy, subject, reasons)
    # A permit is for one agent's own work, so a job that was handed on neither uses one nor leads to one.
    scopes = [] if job.chain.ancestors else ruling.reading.scopes
    coverage = permits.find_coverage(ctx, intent, reasons, scopes, approval.asked, accepts_user=accepts_user)
    was_denied = identical_calls.find_denial(ctx, intent, job) is not None
    needs_reviewer = approval.found_wrong or was_denied or subject.is_unread or any(map(is_review_rule, rules))
    is_routine = not needs_reviewer and not judgement.errors
    if is_routine and (merged := permits.use_permits(ctx, intent, job, coverage, judgement.constraints)) is not None:
        return Choice("nobody", merged)
    if not needs_reviewer and (break_glass := _find_break_glass(ctx, intent)) is not None:
        return Choice("nobody", judgement.constraints, rules, break_glass)
    if job.phase == "held" and ctx.state.open_requests >= ctx.control.settings.open_requests_max:
        return None

    is_first_question = approval.confirmation is None and approval.requests == int(approval.is_passed_on)
    asks_user = is_routine and accepts_user and intent.user_can_confirm and is_first_question
    model_id = find_first_reviewer(policy, subject, reasons) if is_routine else None
    # A model gets one chance per call. Otherwise an agent could ask until the model happens to approve.
    had_chance = refusals.record_question(ctx, intent, job) or approval.requests
    if model_id and (had_chance or judgement.missing or identical_calls.list_for_reviewer(ctx, intent, job)):
        model_id = None
    if asks_user and model_id is None:
        approval.offer = permits.build_offer(ctx, intent, coverage, ())
        return Choice("user", judgement.constraints, reasons.rules)
    shown = permits.add_open_rules(coverage, rules)
    approval.offer = permits.build_offer(ctx, intent, coverage, shown) if is_routine else PermitOffer()
    if model_id is None:
        return Choice("reviewers", judgement.constraints, shown)
    first_review = FirstReview(model_id, [rule.key for rule in reasons.rules], asks_user)
    return Choice("model", judgement.constraints, shown, first_review=first_review)


def _list_unmet(ctx: GateContext, job: JobEntry, ruling: Ruling) -> list[RuleRef]:
    if ruling.judgement.decision != "REQUIRE_APPROVAL":
        return []
    policy, requested = ctx.control.policy, RequestedAction.from_subject(ruling.computed.subject)
    return policy.requests.list_unmet(ruling.rules, policy.get_action(requested.topic), requested, job.approval.met)


def ask(ctx: GateContext, intent: Intent, job: JobEntry, ruling: Ruling, choice: Choice) -> str | None:
    """Let a job wait for those who were chosen. Return the id of the approval request, if one was opened."""
    if choice.asks == "nobody":
        return None
    for scope in job.approval.offer.scopes:
        scope.subject = ctx.control.read_sealed(disclose_subject, ctx.control.keys, scope)
    constraints = to_canonical_json(choice.constraints)
    if choice.asks == "user":
        job.judged.constraints = constraints
        ask_user(ctx, intent, job, choice.rules)
        return None
    has_more_rules = choice.rules != _list_unmet(ctx, job, ruling)
    reason = join_reasons(choice.rules) if has_more_rules else ruling.judgement.reason
    if job.lookups is not None and job.lookups.has_worsened:
        reason = f"The looked-up facts have become worse since this job was approved; {reason}"
    return open_request(
        ctx,
        intent,
        job,
        kind="intent",
        rules=choice.rules,
        reason=reason,
        ceiling=constraints,
        facts=ruling.computed.facts,
        all_evaluated=not ruling.judgement.errors,
        reading=ruling.reading,
        first_review=choice.first_review,
    )


def remember_denial(ctx: GateContext, intent: Intent, job: JobEntry, event: Resolution | None = None) -> None:
    """Let a no count for later jobs. ``event`` is the denial of a request, or None if the agent's user declined."""
    person = None if event is None else get_decider(event)
    by = None if event is None else person or "desk"
    permits.distrust_scopes(ctx, job.approval.list_offered_targets(), "denied", intent.job_id, by)
    if event is not None and person is not None:
        identical_calls.record_denial(ctx, intent, job, event.request_id, person, event.verdicts[-1].reason)
    if event is None or person is not None:  # a timeout is nobody's objection
        permits.end_after_denial(ctx, intent, person)


def _find_break_glass(ctx: GateContext, intent: Intent) -> BreakGlass | None:
    """Return the emergency access that covers a job, or None.

    An agent cannot bring a job under emergency access by adding a tag. Only the tags of the topic's action count.
    """
    action_tags = ctx.control.policy.get_action(intent.topic).risk_tags
    job_fields = (intent.agent_id, intent.topic, judged_tags(ctx, intent), intent.job_id)
    return ctx.control.state.find_break_glass(ctx.at_ms, *job_fields, action_tags=action_tags)
