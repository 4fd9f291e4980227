"""Judge an intent: decide by the active policy, then grant it, ask people or deny it. Pure.

A revocation counts first, then a pause, then policy. During emergency access (break-glass) a job does not wait for
approval, but people review it afterwards. A denial stays a denial.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.policies.people.requests import asking_rule
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.policies.rules.evaluate import Judgement
from sluicegate.processors.gate import audits, trust
from sluicegate.processors.gate.facts import Computed, facts_of, past_of, payload_of
from sluicegate.processors.gate.others import compare
from sluicegate.processors.gate.permits import use
from sluicegate.processors.gate.requests import ASK, ask_people, ask_review
from sluicegate.processors.gate.state import (
    NO_ROOM,
    GateTurn,
    Job,
    canonical,
    close,
    grant,
    hold,
    judged_tags,
    save,
    shut,
    submission_of,
    submitted_hash,
)
from sluicegate.processors.turn.turn import ERASED, PAYLOAD_ERASED
from sluicegate.schemas.errors import InvariantBroken, KeyErased
from sluicegate.schemas.events import Decision, Intent, Observed, RuleRef
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.streams.control.scopes import BreakGlass

ASKED_BY_AGENT: Final = "The agent asked for a person's approval"
UNPARSED: Final = object()
"""Stands for a payload that is not parsed yet."""


class _Met(msgspec.Struct, frozen=True):
    """How the rules that require approval are met: people are asked, or a permit or emergency access covers the job."""

    judgement: Judgement
    request_id: str | None = None
    glass: BreakGlass | None = None


def paused(turn: GateTurn, intent: Intent) -> str | None:
    """The first paused scope that covers a job, or None."""
    return turn.control.state.paused(intent.agent_id, intent.topic, judged_tags(turn, intent), intent.job_id)


def revoked(turn: GateTurn, intent: Intent, job: Job) -> bool:
    """Close the job if an operator has revoked it since it came, and say whether that is so."""
    tags = {*job.tags, *judged_tags(turn, intent)}
    found = turn.control.state.revoked(job.since, intent.agent_id, intent.topic, tags, intent.job_id)
    if found is None:
        return False
    close(turn, intent, job, "withdrawn", f"revoked: {found.reason}" if found.reason else "revoked", found.by)
    return True


def intent_of(turn: GateTurn, job: Job) -> Intent:
    """The intent in a job's entry. Raises InvariantBroken if it has none."""
    intent = turn.codec.decode(job.intent)
    if not isinstance(intent, Intent):
        raise InvariantBroken("the state of an open job has no intent; stop the gate and run `sluicegate verify`")
    return intent


def judge(turn: GateTurn, intent: Intent, job: Job, again_after: str | None = None, payload: Any = UNPARSED) -> None:
    """Judge a job by the active policy and act on the decision. Earlier permissions of the job no longer count.

    ``again_after`` names the request that was approved before.
    """
    job.permitted, job.glass_until_ms = False, 0
    try:
        payload = turn.control.read(payload_of, turn, intent) if payload is UNPARSED else payload
    except KeyErased:
        close_erased(turn, intent, job)
        return
    if compare(turn, intent, job, payload, again_after):
        return
    computed, judgement = turn.control.read(weigh, turn, intent, job, payload)
    job.others = None
    job.tags, job.domain = list(computed.subject.risk_tags), trust.counted_in(turn, intent.topic)
    job.depends = turn.control.policy.requests.depends(computed.subject.facts)
    judgement, rules = with_ask(intent, judgement)
    judgement, rules = _under_ceiling(turn, job, judgement, rules)
    audits.include(turn, job, intent.topic, computed, rules)
    open_rules = [rule for rule in rules if (rule.layer, rule.id, rule.content_hash) not in job.satisfied]
    met = _Met(judgement)
    if judgement.decision == "REQUIRE_APPROVAL" and open_rules:
        exempted = _exempted(turn, intent, job, judgement, open_rules, computed, payload)
        if exempted is None and no_room(turn, job):
            hold(turn, intent, job, NO_ROOM)  # a paused job must not get past the limit either
            return
        met = exempted or _asked(turn, intent, job, judgement, open_rules, computed)
    decision = _decide(turn, intent, job, met, rules, computed, again_after)
    job.decision, job.decision_seq = decision.decision, decision.seq
    job.digest = turn.control.policy.snapshot_digest
    _act(turn, intent, job, met, rules, open_rules, computed)


def weigh(turn: GateTurn, intent: Intent, job: Job, payload: Any) -> tuple[Computed, Judgement]:
    """The facts of an intent, and what the active policy says of them."""
    computed = facts_of(past_of(turn, trust.level(turn, intent.topic)), intent, job, payload)
    return computed, turn.control.policy.judge(computed.subject)


def no_room(turn: GateTurn, job: Job) -> bool:
    """Whether a job that was held must wait on, because its agent has as many open requests as it may."""
    open_requests_max: int = turn.control.settings.open_requests_max
    return job.phase == "held" and turn.card.open_requests >= open_requests_max


def _exempted(
    turn: GateTurn,
    intent: Intent,
    job: Job,
    judgement: Judgement,
    rules: list[RuleRef],
    computed: Computed,
    payload: Any,
) -> _Met | None:
    """What lets a job run without asking people: an earlier permit, else emergency access. None if nothing does."""
    if job.found_wrong:
        return None
    constraints = use(turn, intent, job, rules, payload, computed.subject.facts, judgement.constraints)
    if constraints is not None:
        return _Met(msgspec.structs.replace(judgement, constraints=constraints))
    glass = _glass(turn, intent)
    return None if glass is None else _Met(judgement, glass=glass)


def _asked(
    turn: GateTurn, intent: Intent, job: Job, judgement: Judgement, rules: list[RuleRef], computed: Computed
) -> _Met:
    request_id = ask_people(
        turn,
        intent,
        job,
        kind="intent",
        rules=rules,
        reason=judgement.reason,
        ceiling=canonical(judgement.constraints),
        facts=computed.facts,
        sure=not judgement.errors,
    )
    return _Met(judgement, request_id)


def _decide(
    turn: GateTurn,
    intent: Intent,
    job: Job,
    met: _Met,
    rules: list[RuleRef],
    computed: Computed,
    again_after: str | None,
) -> Decision:
    """Journal a decision with the rules and facts behind it."""
    policy, judgement = turn.control.policy, met.judgement
    action, observed = policy.action(intent.topic), judgement.observed
    by_permit = judgement.decision == "REQUIRE_APPROVAL" and met.request_id is None
    return turn.journal(
        Decision,
        **submission_of(intent, job),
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
        constraints=canonical(judgement.constraints),
        reason=judgement.reason,
        policy_snapshot=policy.snapshot_name,
        policy_digest=policy.snapshot_digest,
        pool=action.pool,
        retry_safe=action.retry_safe,
        request_id=met.request_id,
        again_after=again_after,
        mode="enforce" if observed is None else "observe",
        run_id=intent.run_id,
        correlation_id=intent.correlation_id,
        plan_hash=intent.plan_hash,
        on_behalf_of=intent.on_behalf_of,
        parents=intent.parents,
        level=computed.level,
        observed=None if observed is None else _observed(observed),
        features=computed.features,
        break_glass=None if met.glass is None else met.glass.command_id,
        submitted_hash=submitted_hash(intent, job),
        permit_id=job.permit_id if by_permit else None,
        after_lost_attempt=job.lost,
        title=job.title,
    )


def _observed(judgement: Judgement) -> Observed:
    return Observed(
        decision=judgement.decision,
        rules=list(judgement.rules),
        constraints=canonical(judgement.constraints),
        reason=judgement.reason,
    )


def _act(
    turn: GateTurn, intent: Intent, job: Job, met: _Met, rules: list[RuleRef], asked: list[RuleRef], computed: Computed
) -> None:
    """Act on the decision: close the job, let it wait for people, or grant it."""
    denied = met.judgement.decision == "DENY"
    if denied and trust.violated(rules):
        trust.lowered(turn, "policy_violation", intent.job_id)
    if denied and job.lost:
        close(turn, intent, job, "denied", met.judgement.reason, "policy")
        return
    if denied:
        shut(turn, intent, job, "denied")
    elif met.request_id is None:
        job.constraints = canonical(met.judgement.constraints)
        job.permitted = True
        if met.glass is not None:
            job.glass_until_ms = met.glass.until_ms
            audits.approved(job, met.glass.by)
            ask_review(turn, intent, job, met.glass, asked, computed.facts)
        grant(turn, intent, job)
    save(turn, intent, job)


def _under_ceiling(
    turn: GateTurn, job: Job, judgement: Judgement, rules: list[RuleRef]
) -> tuple[Judgement, list[RuleRef]]:
    """The judgement, with the constraints that people agreed to before merged in.

    If another policy gives a constraint another type, the two cannot be merged. Then people decide again.
    """
    policy = turn.control.policy
    try:
        ceiling = policy.merge_constraints(judgement.constraints, msgspec.json.decode(job.constraints))
    except (ConstraintError, TypeError) as problem:
        job.satisfied, job.constraints = [], "{}"
        if judgement.decision == "DENY":
            return judgement, rules
        said = f"the approved constraints do not fit the policy's any more: {type(problem).__name__}"
        rule = RuleRef(
            layer="gate", id="constraints-changed", content_hash="", decision="REQUIRE_APPROVAL", reason=said
        )
        held = [each for each in rules if each.decision == "REQUIRE_APPROVAL"]
        return msgspec.structs.replace(judgement, decision="REQUIRE_APPROVAL", reason=said), [*held, rule]
    decision = "ALLOW_WITH_CONSTRAINTS" if ceiling and judgement.decision == "ALLOW" else judgement.decision
    return msgspec.structs.replace(judgement, constraints=ceiling, decision=decision), rules


def permit(turn: GateTurn, intent: Intent, job: Job) -> None:
    """Grant the next attempt of a permitted job, unless it is revoked or paused or must be judged again.

    It is judged again under another policy, and when the emergency access that permitted it is over.
    """
    if revoked(turn, intent, job):
        return
    scope = paused(turn, intent)
    glass_over = 0 < job.glass_until_ms <= turn.at_ms
    if scope is not None:
        hold(turn, intent, job, scope)
    elif glass_over or job.digest != turn.control.policy.snapshot_digest:
        judge(turn, intent, job, again_after=job.request_id)
    elif _readable(turn, intent):
        grant(turn, intent, job)
        save(turn, intent, job)
    else:
        close_erased(turn, intent, job)


def _readable(turn: GateTurn, intent: Intent) -> bool:
    """Whether the payload can still be opened. If not, no worker could run the job."""
    try:
        turn.control.read(payload_of, turn, intent)
    except KeyErased:
        return False
    return True


def close_erased(turn: GateTurn, intent: Intent, job: Job) -> None:
    """Close a job whose payload was erased."""
    close(turn, intent, job, "withdrawn", f"{PAYLOAD_ERASED}: {ERASED}", "gate")


def with_ask(intent: Intent, judgement: Judgement) -> tuple[Judgement, list[RuleRef]]:
    """The judgement and its rules. An approval that the submitter asked for is added as one more rule.

    Only a workflow's reason is written by policy. What an agent says is in its context, which reviewers see as such.
    """
    rules = list(judgement.rules)
    if intent.ask is None or judgement.decision == "DENY":
        return judgement, rules
    reason = intent.ask.reason if intent.agent_id.startswith(WORKFLOW) else ASKED_BY_AGENT
    asked = asking_rule(ASK, ASK, reason)
    if judgement.decision == "REQUIRE_APPROVAL":
        return judgement, [*rules, asked]
    return msgspec.structs.replace(judgement, decision="REQUIRE_APPROVAL", reason=reason), [asked]


def _glass(turn: GateTurn, intent: Intent) -> BreakGlass | None:
    """The emergency access that covers a job. Only the topic's own tags count for it, not those an agent adds."""
    own = turn.control.policy.action(intent.topic).risk_tags
    job = (intent.agent_id, intent.topic, judged_tags(turn, intent), intent.job_id)
    return turn.control.state.glass(turn.at_ms, *job, action_tags=own)
