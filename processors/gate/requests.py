"""Open approval requests about a job. Pure.

A request says itself where it goes, its tier, who must approve, until when, and what happens if nobody answers. So the
desk follows the policy under which it was asked, not a later one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from sluicegate.policies.people.requests import Asked, RequestTerms, RuleSaid, said_in
from sluicegate.processors.gate import trust
from sluicegate.processors.gate.state import GateTurn, Job, discount
from sluicegate.processors.turn.replies import beginners
from sluicegate.processors.turn.requests import request_by, send_request
from sluicegate.schemas.events import ApprovalRequest, Fact, Intent, RequestKind, RuleRef
from sluicegate.schemas.ids import WORKFLOW, derived_id

if TYPE_CHECKING:
    from sluicegate.streams.control.scopes import BreakGlass

REVIEW_SEC: Final = 24 * 3600
"""How long people have to review a job that ran during emergency access."""
ASK: Final = "ask"
"""The layer of the rule that stands for an approval that the submitter asked for."""
GATE_LAYER: Final = "gate"
"""The layer of the gate's own rules, for cases that no policy rule covers."""


def ask_people(
    turn: GateTurn,
    intent: Intent,
    job: Job,
    *,
    kind: RequestKind,
    rules: list[RuleRef],
    reason: str,
    ceiling: str,
    facts: list[Fact],
    sure: bool = True,
) -> str:
    """Open an approval request and return its id; the job waits for its resolution.

    ``sure`` is False if a rule could not be evaluated. Then the request is never approved without an answer.
    """
    terms = _terms(turn, intent, job, rules, sure=sure) if kind == "intent" else None
    timeout_sec = None if terms is None else terms.timeout_sec
    if timeout_sec is None:
        timeout_sec = turn.control.settings.request_timeout_sec
    if intent.ask is not None and intent.ask.timeout_sec is not None:
        timeout_sec = max(1, min(timeout_sec, intent.ask.timeout_sec))
    discount(turn, job)
    request = request_of(turn, intent, job, kind, rules, reason, ceiling, facts, timeout_sec, terms=terms)
    turn.card.open_requests += 1
    job.request_id = request.request_id
    job.phase = "asked"
    job.questions = []
    send_request(turn, request)
    return request.request_id


def _terms(turn: GateTurn, intent: Intent, job: Job, rules: list[RuleRef], *, sure: bool) -> RequestTerms:
    """The policy's terms for a request.

    If the submitter asked for the approval, only a person can give it: the submitter may have shortened the deadline.
    """
    policy = turn.control.policy
    silence = sure and intent.ask is None and all(rule.layer != GATE_LAYER for rule in rules)
    return policy.requests.terms(
        rules, policy.action(intent.topic), _asked(intent, job), silence_approves=silence, own=_wanted(intent)
    )


def _wanted(intent: Intent) -> dict[str, RuleSaid]:
    """The submitter's own terms for an approval that it asked for. Those of a workflow count as policy."""
    by_policy = intent.agent_id.startswith(WORKFLOW)
    return {} if intent.ask is None else {ASK: said_in(intent.ask, by_policy=by_policy)}


def _asked(intent: Intent, job: Job) -> Asked:
    return Asked(intent.agent_id, intent.topic, frozenset(job.tags), job.depends)


def ask_review(
    turn: GateTurn, intent: Intent, job: Job, glass: BreakGlass, rules: list[RuleRef], facts: list[Fact]
) -> None:
    """Ask people to review afterwards a job that runs during emergency access. The job does not wait.

    Whoever opened the emergency access may not review it. The request does not count as one of the agent's open ones.
    """
    if job.review_id is not None:
        return
    reason = f"ran during emergency access by {glass.by}: {glass.reason}"
    request = request_of(turn, intent, job, "break_glass", rules, reason, job.constraints, facts, REVIEW_SEC)
    request.excluded = [*request.excluded, glass.by.removeprefix("person/")]
    job.review_id = request.request_id
    send_request(turn, request)


def request_of(
    turn: GateTurn,
    intent: Intent,
    job: Job,
    kind: RequestKind,
    rules: list[RuleRef],
    reason: str,
    ceiling: str,
    facts: list[Fact],
    timeout_sec: int,
    *,
    terms: RequestTerms | None = None,
) -> ApprovalRequest:
    """A request about a job. Without ``terms`` it expires if nobody answers."""
    policy = turn.control.policy
    job.requests += 1
    asked: dict[str, Any] = {}
    if terms is not None:
        asked = {
            "on_timeout": terms.on_timeout,
            "thresholds": terms.thresholds,
            "extension_sec": terms.extension_sec,
            "permit": terms.permit,
            "editable": list(policy.editable(rules)),
        }
    queue, tier = (
        (terms.queue, terms.tier) if terms else policy.requests.placed(policy.action(intent.topic), _asked(intent, job))
    )
    return request_by(
        turn,
        timeout_sec,
        request_id=derived_id("request", intent.agent_id, intent.job_id, job.requests, turn.card.seq),
        kind=kind,
        queue=queue,
        tier=tier,
        job_id=intent.job_id,
        agent_id=intent.agent_id,
        submission_seq=job.submission_seq,
        agent_version=intent.agent_version,
        topic=intent.topic,
        risk_tags=job.tags,
        title=job.title,
        payload=intent.payload,
        context=intent.context,
        job_hash=intent.job_hash,
        rules=rules,
        reason=reason,
        constraints=ceiling,
        attempt=job.attempt,
        parents=intent.parents,
        run_id=intent.run_id,
        plan_hash=intent.plan_hash,
        on_behalf_of=intent.on_behalf_of,
        correlation_id=intent.correlation_id,
        facts=facts,
        level=trust.level(turn, intent.topic),
        excluded=beginners(turn, intent.began_by),
        **asked,
    )
