"""Recompute one decision from its policy and its recorded facts, without the gate's state. Pure."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from sluicegate.policies.rules.conditions import AGENT_FACTS
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE
from sluicegate.policies.rules.windows import COUNT
from sluicegate.policies.snapshot.compile import ACTIONS_LAYER, PAYLOAD_SCHEMA, REDACTION_MARK, CompiledPolicy
from sluicegate.policies.snapshot.subject import (
    NO_SESSION,
    compute_first_window_value,
    evaluate_conditions,
    extract_declared_facts,
    merge_tags,
)
from sluicegate.processors.gate.judge import add_requested_approval
from sluicegate.processors.gate.requests import GATE_LAYER
from sluicegate.processors.verify.recorded_answers import ERASED_PAYLOAD
from sluicegate.schemas.events import Decision, Intent, RuleRef
from sluicegate.schemas.tool_definitions import definition_hash


def recompute_decision(
    policy: CompiledPolicy, texts: Collection[str], intent: Intent, decision: Decision, payload: Any = ERASED_PAYLOAD
) -> Subject | str:
    """Return what the policy has judged, if a decision follows from that and from its intent; else why it does not.

    ``texts`` are those of the policy's files. With the parsed ``payload``, the facts that `actions.yaml` declares and
    the conditions on texts are read from it again.
    """
    action = policy.get_action(intent.topic)
    if (decision.topic, decision.pool) != (intent.topic, action.pool):
        return "its topic or pool is not that of the intent"
    tags = {*merge_tags(action, intent.risk_tags)}
    if not tags <= {*decision.risk_tags}:
        return "it lacks risk tags of the action or of the intent"
    if tags != {*decision.risk_tags} and not (action.reads_arguments or action.phrases):
        return "it has risk tags that are neither the action's nor the intent's"
    recorded, defaults = {fact.name: fact.typed_value for fact in decision.facts}, _list_default_facts(policy, intent)
    windows = [window for window in policy.windows if window.fact == COUNT or window.fact in defaults]
    if unknown := sorted(recorded.keys() - defaults.keys() - {window.name for window in windows}):
        return f"its topic has no fact `{unknown[0]}`"
    facts = defaults | recorded
    for name, value in _recompute_facts(policy, intent, payload).items():
        if (facts.get(name), isinstance(facts.get(name), bool)) != (_to_number(value), isinstance(value, bool)):
            return f"the {'intent' if payload is ERASED_PAYLOAD else 'payload'} has another `{name}`"
        facts[name] = value
    first_values = {window.name: compute_first_window_value(window.fact, facts) for window in windows}
    subject = _build_subject(policy, intent, decision, first_values | facts, payload)
    if _gives(policy, texts, intent, decision, subject):
        return subject
    return "the policy gives another decision, other rules, another reason or tighter constraints for these facts"


def _to_number(value: FactValue) -> float | None:
    return None if value is None else float(value)


def _list_default_facts(policy: CompiledPolicy, intent: Intent) -> dict[str, FactValue]:
    """Return the facts that a job has, except windows, each with its value when the decision does not record it."""
    has_confidence = policy.has_confidence(policy.get_agent_class(intent.agent_id))
    return {
        **dict.fromkeys((*policy.between, *policy.get_action(intent.topic).facts)),
        **COMPUTED_FACTS,
        **{compiled.name: False for compiled in policy.get_conditions(intent.topic)},
        **({CONFIDENCE: intent.confidence} if has_confidence else {}),
    }


def _recompute_facts(policy: CompiledPolicy, intent: Intent, payload: Any) -> dict[str, FactValue]:
    """Return the facts that follow from the intent, and from the payload if it is there."""
    action, has_payload = policy.get_action(intent.topic), payload is not ERASED_PAYLOAD
    facts = extract_declared_facts(action, payload) if has_payload else {}
    if policy.has_confidence(policy.get_agent_class(intent.agent_id)):
        facts[CONFIDENCE] = intent.confidence
    holds = evaluate_conditions(policy, intent.topic, intent.agent_id, payload if has_payload else {}, NO_SESSION)
    for compiled in policy.get_conditions(intent.topic):
        name = compiled.condition.fact
        # A path depends on the agent's folder, which is in its encrypted session.
        if name in AGENT_FACTS or (has_payload and (intent.session is None or action.text_facts[name].kind != "path")):
            facts[compiled.name] = holds[compiled.name]
    return facts


def is_within(policy: CompiledPolicy, constraints: str, limits: Mapping[str, Any] | str) -> bool:
    """Check that constraints are at least as tight as ``limits``. Texts are JSON."""
    try:
        own, others = json.loads(constraints), json.loads(limits) if isinstance(limits, str) else limits
        # An equal one needs no type, which a later policy may have removed.
        others = {name: value for name, value in others.items() if name not in own or own[name] != value}
        own = {name: value for name, value in own.items() if name in others}
        return policy.merge_constraints(others, own) == policy.merge_constraints(own, {})
    except (ConstraintError, AttributeError, TypeError, ValueError):
        return False


def _identify(rules: Iterable[RuleRef]) -> list[tuple[str, ...]]:
    """A rule's `key` is not enough: it has only a part of the hash by which the rule's settings are found."""
    return [(rule.layer, rule.id, rule.content_hash, rule.decision) for rule in rules]


def _gives(
    policy: CompiledPolicy, texts: Collection[str], intent: Intent, decision: Decision, subject: Subject
) -> bool:
    judgement, rules = add_requested_approval(intent, policy.judge(subject))
    # Earlier approvals add their constraints; if those no longer fit the policy, the gate asks again by a rule of its
    # own.
    kind = (
        "ALLOW_WITH_CONSTRAINTS"
        if judgement.decision == "ALLOW" and decision.constraints != "{}"
        else judgement.decision
    )
    is_same = _identify(rules) == _identify(decision.rules)
    if not is_same and decision.rules and decision.rules[-1].layer == GATE_LAYER:
        asking = _identify([rule for rule in rules if rule.decision == "REQUIRE_APPROVAL"])
        is_asked = kind != "DENY" and decision.decision == "REQUIRE_APPROVAL"
        is_bounded = is_within(policy, decision.constraints, judgement.constraints)
        return is_asked and is_bounded and asking == _identify(decision.rules[:-1])
    if all(rule.reason in texts for rule in rules) and decision.reason != judgement.reason:
        return False  # only our own sentences may have been worded otherwise
    is_bounded = kind == "DENY" or is_within(policy, decision.constraints, judgement.constraints)
    return is_same and decision.decision in (kind, judgement.decision) and is_bounded


def _build_subject(
    policy: CompiledPolicy, intent: Intent, decision: Decision, facts: Mapping[str, FactValue], payload: Any
) -> Subject:
    action = policy.get_action(intent.topic)
    rules = (*decision.rules, *(decision.observed.rules if decision.observed else ()))
    checks = {rule.id for rule in rules if rule.layer == ACTIONS_LAYER}
    recorded_fault = "" if PAYLOAD_SCHEMA in checks else None
    tool = action.tool_definition
    has_changed = tool is not None and intent.tool_hash not in (None, definition_hash(tool))
    return Subject(
        topic=intent.topic,
        risk_tags=tuple(decision.risk_tags),
        agent_id=intent.agent_id,
        agent_class=policy.get_agent_class(intent.agent_id),
        facts=facts,
        level=decision.level or 0,
        fault=recorded_fault if payload is ERASED_PAYLOAD else action.find_schema_violation(payload),
        has_redaction_mark=REDACTION_MARK in checks,
        changed_tool=intent.tool_hash if has_changed else None,
        ignores_pools=decision.logic_version < 2,
    )
