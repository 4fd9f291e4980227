"""The second stage: evaluate the policy on a job's reading and its agent's history. Pure.

The policy's own judgement is adjusted for four things that no rule sees:

- The submitter can ask for an approval, and a workflow's earlier approval must have come from the job's own queues.
- Earlier approvals of the same job keep their constraints.
- A reviewer's denial of an identical call stands (`identical_calls.py`).
- A job whose parents cannot be found is denied, because nobody knows what binds it (`earlier_agents.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from sluicegate.policies.people.requests import RequestedAction, make_ask_rule
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.policies.rules.evaluate import RANKS, Judgement, Subject, join_reasons
from sluicegate.policies.snapshot.compile import MODE_LAYER, CompiledPolicy
from sluicegate.processors.gate import identical_calls
from sluicegate.processors.gate.facts import (
    ComputedFacts,
    collect_facts,
    get_history,
)
from sluicegate.processors.gate.requests import (
    ASK_LAYER,
    EARLIER_ASK_LAYER,
)
from sluicegate.processors.gate.state import (
    GateContext,
    JobEntry,
    read_time_facts,
)
from sluicegate.schemas.events import (
    Fact,
    Intent,
    Reading,
    RuleRef,
)
from sluicegate.schemas.ids import WORKFLOW

ASKED_BY_AGENT: Final = "The agent asked for a person's approval"
UNKNOWN_PARENT: Final = RuleRef(layer="gate", id="unknown-parent", content_hash="", decision="DENY")
_UNASKED_QUEUE: Final = make_ask_rule(
    EARLIER_ASK_LAYER, "other-queue", "The contract routes this job to people who have not approved it yet", ""
)


class Ruling(NamedTuple):
    """The result of this stage. ``rules`` are those that determined the decision, including the gate's own."""

    reading: Reading
    computed: ComputedFacts
    judgement: Judgement
    rules: list[RuleRef]
    as_enforced: bool = False


def judge(
    ctx: GateContext,
    intent: Intent,
    job: JobEntry,
    reading: Reading,
    level: int | None,
    supplied: Sequence[Fact],
    *,
    as_enforced: bool = False,
) -> Ruling:
    """Judge a job by the active policy, and add the job to its agent's history.

    ``level`` and ``supplied`` are as in `collect_facts`. With ``as_enforced``, rules in observe mode count as if they
    were enforced, which is what `policy impact` wants to know.
    """
    policy = ctx.control.policy
    computed = collect_facts(get_history(ctx), intent, job.counted, reading, level, supplied)
    if job.chain.ancestors:
        computed = replace(computed, subject=policy.bind_to_earlier(computed.subject, job.chain.list_agents(ctx.key)))
    judgement = policy.judge(computed.subject)
    if as_enforced:
        judgement = judgement.observed or judgement
    judgement = add_unasked_queues(policy, intent, computed.subject, judgement)
    judgement, rules = add_requested_approval(intent, judgement)
    judgement, rules = _merge_approved_constraints(ctx, job, judgement, rules)
    judgement, rules = _apply_earlier_jobs(ctx, intent, job, judgement, rules)
    job.judged.routing_facts = policy.requests.select_routing_facts(computed.subject.facts)
    job.judged.claimed_tags = sorted(computed.subject.claimed_tags)
    job.judged.levels = {name: one for name, one in {**job.chain.levels, ctx.key: level}.items() if one}
    job.judged.time_facts = read_time_facts(ctx, intent)
    job.judged.is_only_observed = is_only_observed(judgement)
    return Ruling(reading, computed, judgement, rules, as_enforced)


def is_only_observed(judgement: Judgement) -> bool:
    """Return whether rules in observe mode would hold or deny a job where the enforced rules do not."""
    observed = judgement.observed or judgement
    return RANKS[observed.decision] > max(RANKS[judgement.decision], RANKS["ALLOW_WITH_CONSTRAINTS"])


def add_unasked_queues(policy: CompiledPolicy, intent: Intent, subject: Subject, judgement: Judgement) -> Judgement:
    """Hold a workflow's job if the contract routes it to a queue that has not given the approval before it."""
    earlier = intent.earlier_approval
    if earlier is None or judgement.decision == "DENY" or not intent.agent_id.startswith(WORKFLOW):
        return judgement
    needed = policy.requests.list_named_queues(policy.get_action(intent.topic), RequestedAction.from_subject(subject))
    if needed.issubset(earlier.queues):
        return judgement
    rules = (*(judgement.rules if judgement.decision == "REQUIRE_APPROVAL" else ()), _UNASKED_QUEUE)
    return replace(judgement, decision="REQUIRE_APPROVAL", rules=rules, reason=join_reasons(rules))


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


def _merge_approved_constraints(
    ctx: GateContext, job: JobEntry, judgement: Judgement, rules: list[RuleRef]
) -> tuple[Judgement, list[RuleRef]]:
    """Return the judgement and its rules, with the constraints of earlier approvals merged in.

    If a new policy has changed the type of a constraint, the old and new values cannot be merged. The earlier approvals
    are then dropped, and people must decide again.
    """
    policy = ctx.control.policy
    try:
        merged = policy.merge_constraints(judgement.constraints, msgspec.json.decode(job.judged.constraints))
    except (ConstraintError, TypeError) as problem:
        job.approval.invalidate()
        job.judged.constraints = "{}"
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


def _apply_earlier_jobs(
    ctx: GateContext, intent: Intent, job: JobEntry, judgement: Judgement, rules: list[RuleRef]
) -> tuple[Judgement, list[RuleRef]]:
    """Return the judgement and its rules, made stricter by the denial of an identical call or by an unknown parent."""
    is_observed = judgement.observed is not None and judgement.decision == "ALLOW"
    if job.chain.fault or job.chain.denials:  # one observed layer must not free a job that the other layers enforce
        is_observed = is_observed and any(rule.layer == MODE_LAYER for rule in rules)
    if judgement.decision == "DENY" or is_observed:
        return judgement, rules
    if job.chain.fault is not None:
        rule = replace(UNKNOWN_PARENT, reason=job.chain.fault)
    elif identical_calls.is_denied_at_once(ctx, intent, job):
        rule = identical_calls.DENIED_BEFORE
    elif judgement.decision != "REQUIRE_APPROVAL" and identical_calls.find_denial(ctx, intent, job) is not None:
        rule = identical_calls.ASK_AFTER_DENIAL
        return replace(judgement, decision=rule.decision, reason=rule.reason or ""), [rule]
    else:
        return judgement, rules
    return replace(judgement, decision="DENY", reason=rule.reason or "", constraints={}), [rule]
