"""Open approval requests about a job. Pure.

The gate works out a request's terms from the rules that ask, and writes them into the request: the queue, the risk
tier, who must approve, the deadline, and what happens if nobody answers. For example, if a rule has `timeout_sec: 600`
and `on_timeout: escalate`, the desk escalates the request after ten minutes, even if a new policy has changed the rule
by then.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from sluicegate.policies.documents.calls import ADAPTER
from sluicegate.policies.people.requests import RequestedAction, RequestSettings, RuleSettings, settings_from_ask
from sluicegate.processors.base.requests import build_request, send_request
from sluicegate.processors.gate import identical_calls, trust
from sluicegate.processors.gate.probe_draws import draw_probe
from sluicegate.processors.gate.state import GateContext, JobEntry, timer_name, unmark_in_flight
from sluicegate.schemas.events import ApprovalRequest, Ask, Fact, Intent, Reading, RequestKind, RuleRef
from sluicegate.schemas.ids import WORKFLOW, derive_id

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.streams.control.scopes import BreakGlass

REVIEW_SEC: Final = 24 * 3600
"""How long people have to review a job that ran during emergency access."""
ASK_LAYER: Final = "ask"
"""The layer of the rule that stands for an approval that the submitter asked for."""
EARLIER_ASK_LAYER: Final = "ask:earlier"
"""The layer of the rule that asks the people whom an earlier approval of a workflow has left out."""
GATE_LAYER: Final = "gate"
"""The layer of the gate's own rules, for cases that no policy rule covers."""


class FirstReview(NamedTuple):
    """The fields of a request that let a model review it first."""

    model_id: str
    model_rules: list[str]
    user_can_confirm: bool


def open_request(
    ctx: GateContext,
    intent: Intent,
    job: JobEntry,
    *,
    kind: RequestKind,
    rules: list[RuleRef],
    reason: str,
    ceiling: str,
    facts: list[Fact],
    all_evaluated: bool = True,
    reading: Reading | None = None,
    first_review: FirstReview | None = None,
) -> str:
    """Open an approval request and return its id. The job waits for the request's resolution.

    ``ceiling`` is the job's constraints as JSON, which reviewers may only tighten. ``all_evaluated`` is False if a rule
    could not be evaluated; a timeout then never approves the request.
    """
    terms, others = None, []
    if kind == "intent":
        others = identical_calls.list_for_reviewer(ctx, intent, job)
        job.approval.shown_denials = identical_calls.list_denials(others)
        terms = _get_terms(ctx, intent, job, rules, all_evaluated=all_evaluated and not job.approval.shown_denials)
        job.approval.denying_queues = identical_calls.list_denying_queues(others)
        terms = ctx.control.policy.requests.add_denying_queues(terms, job.approval.denying_queues)
    default_sec = ctx.control.settings.request_timeout_sec
    timeout_sec = default_sec if terms is None else terms.resolve_timeout_sec(default_sec)
    if intent.ask is not None and intent.ask.timeout_sec is not None:
        timeout_sec = max(1, min(timeout_sec, intent.ask.timeout_sec))
    unmark_in_flight(ctx, job)
    request = build_job_request(ctx, intent, job, kind, rules, reason, ceiling, facts, timeout_sec, terms=terms)
    if terms is not None:
        offer = job.approval.offer
        request.offered_scopes, request.permit = offer.scopes, offer.maximum
        request.conversation_permit = offer.for_conversation
        _add_reading(ctx, intent, request, reading or Reading())
        request.identical_calls = others
        if (ask := get_workflow_ask(intent, rules)) is not None:
            request.unlocks, request.separate_step = ask.unlocks, ask.separate_step
        elif intent.agent_id.startswith(WORKFLOW):
            request.separate_groups = terms.separate_groups
        identical_calls.add_request(ctx, intent, job, request.request_id)
        if first_review is not None:
            request.model_id, request.model_rules, request.user_can_confirm = first_review
        draw_probe(ctx, intent, job.chain, request)
    ctx.state.open_requests += 1
    job.approval.request_id, job.approval.ceiling = request.request_id, ceiling
    job.phase = "asked"
    job.approval.questions = []
    send_request(ctx, request)
    return request.request_id


def _add_reading(ctx: GateContext, intent: Intent, request: ApprovalRequest, reading: Reading) -> None:
    """Add what the gate has read. Words that a front end has signed replace those that the agent reports."""
    request.effects, request.findings = reading.effects, reading.findings
    request.session = reading.signed_session or request.session
    sources = ctx.control.policy.get_action(request.topic).request_from
    trusts_adapter = ADAPTER in sources and not intent.is_request_untrusted
    is_step = request.agent_id.startswith(WORKFLOW)
    request.is_session_trusted = not is_step and (trusts_adapter or reading.signed_session is not None)


def ask_user(ctx: GateContext, intent: Intent, job: JobEntry, rules: list[RuleRef]) -> None:
    """Let a job wait for its user's confirmation, for as long as it would wait for a reviewer.

    The job counts against the agent's limit of open requests meanwhile.
    """
    terms = _get_terms(ctx, intent, job, rules, all_evaluated=True)
    unmark_in_flight(ctx, job)
    ctx.state.open_requests += 1
    job.phase, job.approval.rules_to_confirm = "confirming", rules
    job.hold_until_ms = ctx.at_ms + terms.resolve_timeout_sec(ctx.control.settings.request_timeout_sec) * 1000
    ctx.set_timer(timer_name(intent.job_id), job.hold_until_ms)


def choose_queue(ctx: GateContext, intent: Intent, job: JobEntry) -> str:
    """Return the queue that would have received the job's request if its user had not been asked instead."""
    return _get_terms(ctx, intent, job, job.approval.rules_to_confirm, all_evaluated=True).queue


def _get_terms(
    ctx: GateContext, intent: Intent, job: JobEntry, rules: list[RuleRef], *, all_evaluated: bool
) -> RequestSettings:
    return resolve_terms(
        ctx.control.policy, intent, _to_request_subject(intent, job), rules, all_evaluated=all_evaluated
    )


def resolve_terms(
    policy: CompiledPolicy, intent: Intent, requested: RequestedAction, rules: list[RuleRef], *, all_evaluated: bool
) -> RequestSettings:
    """Return the policy's terms for a request.

    A timeout never approves a request that the submitter asked for, because the submitter can shorten the deadline. Nor
    does it approve a request under one of the gate's own rules.
    """
    needs_person = any(rule.layer in (GATE_LAYER, EARLIER_ASK_LAYER) for rule in rules)
    can_auto_approve = all_evaluated and intent.ask is None and not needs_person
    terms = policy.requests.resolve_settings(
        rules,
        policy.get_action(intent.topic),
        requested,
        timeout_may_approve=can_auto_approve,
        layer_settings=_get_submitter_terms(policy, intent, requested),
    )
    ask = get_workflow_ask(intent, rules)
    return terms if ask is None else policy.requests.add_unlocked(terms, ask.unlocks, is_about_job=True)


def get_workflow_ask(intent: Intent, rules: list[RuleRef]) -> Ask | None:
    """Return the workflow's approval that a request with these rules decides, if there is one."""
    is_asked = intent.agent_id.startswith(WORKFLOW) and any(rule.layer == ASK_LAYER for rule in rules)
    return intent.ask if is_asked else None


def _get_submitter_terms(policy: CompiledPolicy, intent: Intent, requested: RequestedAction) -> dict[str, RuleSettings]:
    """Return the submitter's own terms for an approval that it asked for. Those of a workflow count as policy."""
    by_policy = intent.agent_id.startswith(WORKFLOW)
    earlier = Ask(reason="", approvals=intent.earlier_approval.approvals) if intent.earlier_approval else None
    asks = {ASK_LAYER: intent.ask, EARLIER_ASK_LAYER: earlier}
    terms = {layer: settings_from_ask(ask, by_policy=by_policy) for layer, ask in asks.items() if ask is not None}
    if earlier is not None and policy.requests.exceeds_route(requested):  # nobody replaces the default queue then
        terms[EARLIER_ASK_LAYER] = replace(terms[EARLIER_ASK_LAYER], defers_to_rules=False)
    return terms


def _to_request_subject(intent: Intent, job: JobEntry) -> RequestedAction:
    tags, claimed_tags = frozenset(job.judged.tags), frozenset(job.judged.claimed_tags)
    return RequestedAction(intent.agent_id, intent.topic, tags, job.judged.routing_facts, claimed_tags)


def request_break_glass_review(
    ctx: GateContext, intent: Intent, job: JobEntry, break_glass: BreakGlass, rules: list[RuleRef], facts: list[Fact]
) -> None:
    """Ask people to review afterwards a job that runs during emergency access. The job does not wait.

    Whoever opened the emergency access may not review it. The request does not count as one of the agent's open ones.
    """
    if job.review.emergency_request_id is not None:
        return
    reason = f"ran during emergency access by {break_glass.by}: {break_glass.reason}"
    request = build_job_request(
        ctx, intent, job, "break_glass", rules, reason, job.judged.constraints, facts, REVIEW_SEC
    )
    request.excluded = [*request.excluded, break_glass.by.removeprefix("person/")]
    job.review.emergency_request_id = request.request_id
    send_request(ctx, request)


def derive_request_id(intent: Intent, number: int, last_seq: int) -> str:
    """Return the id of a job's request with this number, opened after the gate's event ``last_seq``.

    The sequence number keeps the id unique when a job id is used again. Reviewers sign the request id, so a verdict
    cannot be replayed for another job.
    """
    return derive_id("request", intent.agent_id, intent.job_id, number, last_seq)


def build_job_request(
    ctx: GateContext,
    intent: Intent,
    job: JobEntry,
    kind: RequestKind,
    rules: list[RuleRef],
    reason: str,
    ceiling: str,
    facts: list[Fact],
    timeout_sec: int,
    *,
    terms: RequestSettings | None = None,
) -> ApprovalRequest:
    """Build an approval request about a job. Without ``terms`` it expires if nobody answers."""
    policy = ctx.control.policy
    job.approval.requests += 1
    term_fields: dict[str, Any] = {}
    if terms is not None:
        term_fields = {
            "on_timeout": terms.on_timeout,
            "thresholds": terms.thresholds,
            "extension_sec": terms.extension_sec,
            "counts_working_hours": terms.counts_working_hours,
            "editable": list(policy.get_editable_paths(rules, intent.topic)),
        }
        queue, tier = terms.queue, terms.tier
    elif kind == "lost_attempt":
        people = job.judged.terms or _get_terms(ctx, intent, job, rules, all_evaluated=False)
        queue, tier = people.queue, people.tier
        term_fields = {"thresholds": people.thresholds}
    else:
        action = policy.get_action(intent.topic)
        queue, tier = policy.requests.choose_queue_and_tier(action, _to_request_subject(intent, job))
    return build_request(
        ctx,
        timeout_sec,
        request_id=derive_request_id(intent, job.approval.requests, ctx.state.seq),
        kind=kind,
        queue=queue,
        tier=tier,
        job_id=intent.job_id,
        agent_id=intent.agent_id,
        submission_seq=job.submission_seq,
        agent_version=intent.agent_version,
        topic=intent.topic,
        risk_tags=job.judged.tags,
        title=job.judged.title,
        payload=intent.payload,
        context=intent.context,
        session=intent.session,
        job_hash=intent.job_hash,
        rules=rules,
        reason=reason,
        constraints=ceiling,
        attempt=job.attempt.number,
        parents=intent.parents,
        run_id=intent.run_id,
        plan_hash=intent.plan_hash,
        on_behalf_of=intent.on_behalf_of,
        user_source=intent.user_source,
        correlation_id=intent.correlation_id,
        facts=facts,
        looked_up=job.looked_up_texts,
        level=trust.get_level(ctx, intent.topic),
        chain=job.chain,
        **term_fields,
    )
