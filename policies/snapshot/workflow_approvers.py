"""Work out whom a workflow's approval asks, from the actions that it unlocks. Pure.

Suppose that the treasury approves payments, and that a workflow has these steps:

    ask (approval) -> cool (wait) -> pay (action)

The request of `ask` then goes to the treasury, as if the intent of `pay` carried it. The gate still judges `pay` later.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from sluicegate.policies.documents.definition import Definition, Step
from sluicegate.policies.people.requests import (
    RequestedAction,
    RequestSettings,
    make_ask_rule,
    settings_from_ask,
)
from sluicegate.policies.rules.conditions import AGENT_FACTS
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE
from sluicegate.policies.rules.windows import COUNT
from sluicegate.policies.snapshot.compile import AUTONOMY, CompiledPolicy
from sluicegate.policies.snapshot.subject import NO_SESSION, evaluate_conditions, extract_declared_facts, merge_tags
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.records import Ask, RuleRef, TimeoutAction, UnlockedAction

LAYER: Final = "workflow"
"""The layer of the rule in a run's own approval request."""


def build_ask(definition: Definition, step: Step, attempts: int = 1) -> Ask:
    """Return a step's own terms for asking people. The approval covers all attempts of an action."""
    on_timeout: TimeoutAction = "escalate" if step.on_timeout == "escalate" else "deny"
    separate = [one.name for one in definition.steps.values() if one.type == "approval" and not one.allows_same_person]
    return Ask(
        reason=step.reason if attempts == 1 else f"{step.reason} (up to {attempts} attempts if it fails)",
        timeout_sec=None if step.timeout_sec is None else max(1, int(step.timeout_sec)),
        on_timeout=on_timeout,
        approvals=step.approvals,
        route=step.route,
        separate_step=step.name if step.name in separate and (len(separate) > 1 or step.route) else None,
    )


def read_step_facts(policy: CompiledPolicy, topic: str, agent_id: str, payload: Any | None) -> dict[str, FactValue]:
    """Return the facts in a step's payload. If ``payload`` is None, all but those about the agent are unknown."""
    facts = extract_declared_facts(policy.get_action(topic), payload or {})
    facts |= evaluate_conditions(policy, topic, agent_id, payload or {}, NO_SESSION)
    about_agent = {one.name for one in policy.get_conditions(topic) if one.condition.fact in AGENT_FACTS}
    return {name: value if payload is not None or name in about_agent else None for name, value in facts.items()}


def list_computed_facts(policy: CompiledPolicy, topic: str, agent_id: str) -> dict[str, FactValue]:
    """Return the facts that a job has besides those of its payload, all of them unknown."""
    summed = {COUNT, *policy.get_action(topic).fact_names}
    names = [*COMPUTED_FACTS, *policy.between, *(window.name for window in policy.windows if window.fact in summed)]
    if policy.has_confidence(policy.get_agent_class(agent_id)):
        names.append(CONFIDENCE)
    return dict.fromkeys(names)


def describe_unlocked(policy: CompiledPolicy, ask: Ask, step: Step, payload: Any | None) -> UnlockedAction:
    """Return who must give an approval because it unlocks an action. ``payload`` is None if it is not known yet."""
    agent_id, action = WORKFLOW + step.workflow, policy.get_action(step.topic)
    tags, facts = merge_tags(action, step.risk_tags), read_step_facts(policy, step.topic, agent_id, payload)
    rules = [make_ask_rule(LAYER, step.name, "", "")]
    if ask.route is None:
        # Rules about a level or about the agent's history are left to the gate, which applies them to the job itself.
        level = max(policy.levels or [0])
        judgement = policy.judge(Subject(step.topic, tags, agent_id, policy.get_agent_class(agent_id), facts, level))
        rules += [rule for rule in judgement.rules if rule.decision == "REQUIRE_APPROVAL" and rule.layer != AUTONOMY]
    # Only the gate reads commands and phrases, so a route must count both with and without the tags that they can give.
    derivable = frozenset(policy.list_derivable_tags(step.topic)).difference(tags)
    all_facts = list_computed_facts(policy, step.topic, agent_id) | facts
    requested = RequestedAction(agent_id, step.topic, derivable.union(tags), all_facts, derivable)
    own_settings = {LAYER: settings_from_ask(ask, by_policy=True)}
    terms = policy.requests.resolve_settings(rules, action, requested, layer_settings=own_settings)
    return UnlockedAction(
        step=step.name,
        queue=terms.queue,
        tier=terms.tier,
        thresholds=terms.thresholds,
        timeout_sec=terms.timeout_sec,
        counts_working_hours=terms.counts_working_hours,
        exceeds_route=policy.requests.exceeds_route(requested),
    )


def resolve_step_terms(policy: CompiledPolicy, agent_id: str, topic: str, rule: RuleRef, ask: Ask) -> RequestSettings:
    """Return the terms of a run's own request, whose ``topic`` is `workflow.NAME.STEP`."""
    terms = policy.requests.resolve_settings(
        [rule],
        policy.get_action(topic),
        RequestedAction(agent_id, topic, frozenset(), {}),
        timeout_may_approve=False,
        layer_settings={LAYER: settings_from_ask(ask, by_policy=True)},
    )
    timeout_sec = min(filter(None, (action.timeout_sec for action in ask.unlocks)), default=terms.timeout_sec)
    counts_working_hours = any(action.counts_working_hours for action in ask.unlocks)
    terms = replace(terms, timeout_sec=timeout_sec, counts_working_hours=counts_working_hours)
    return policy.requests.add_unlocked(terms, ask.unlocks, is_about_job=False)
