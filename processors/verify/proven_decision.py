"""Recompute one decision from its policy and its recorded facts, without the gate's state. Pure."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import combinations
from typing import Any

from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE
from sluicegate.policies.rules.windows import COUNT
from sluicegate.policies.snapshot.compile import ACTIONS_LAYER, PAYLOAD_SCHEMA, REDACTION_MARK, CompiledPolicy
from sluicegate.policies.snapshot.subject import compute_first_window_value, extract_declared_facts, merge_tags
from sluicegate.processors.gate.judge import add_requested_approval
from sluicegate.processors.gate.requests import GATE_LAYER
from sluicegate.processors.verify.payloads import BOOLEAN_FACTS_MAX
from sluicegate.processors.verify.recorded_answers import ERASED_PAYLOAD
from sluicegate.schemas.events import Decision, Intent, RuleRef
from sluicegate.schemas.files.tool_definitions import definition_hash


def recompute_decision(
    policy: CompiledPolicy, texts: Collection[str], intent: Intent, decision: Decision, payload: Any = ERASED_PAYLOAD
) -> list[Subject] | str:
    """Return each reading of a decision's facts from which it follows by its policy and intent, or why there is none.

    ``texts`` are those of the policy's files. With the parsed ``payload``, the facts that `actions.yaml` declares are
    read from it again.
    """
    action, recorded = policy.get_action(intent.topic), {fact.name: fact.value for fact in decision.facts}
    if (decision.topic, decision.pool) != (intent.topic, action.pool):
        return "its topic or pool is not that of the intent"
    if not {*merge_tags(action, intent.risk_tags)} <= {*decision.risk_tags}:
        return "it lacks risk tags of the action or of the intent"
    if recorded.get(CONFIDENCE, intent.confidence) != intent.confidence:
        return "its confidence is not that of the intent"
    if payload is not ERASED_PAYLOAD:
        declared = extract_declared_facts(action, payload).items()
        if wrong := [
            name for name, value in declared if recorded.get(name) != (None if value is None else float(value))
        ]:
            return f"the payload has another `{wrong[0]}`"
    subjects = _iter_subjects(policy, intent, decision, payload)
    if fitting := [subject for subject in subjects if _gives(policy, texts, intent, decision, subject)]:
        return fitting
    return "the policy gives another decision, other rules, another reason or tighter constraints for these facts"


def is_within(policy: CompiledPolicy, constraints: str, limits: Mapping[str, Any] | str) -> bool:
    """Check that constraints are at least as tight as ``limits``. Texts are JSON."""
    try:
        own, others = json.loads(constraints), json.loads(limits) if isinstance(limits, str) else limits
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
        return asking == _identify(decision.rules[:-1]) and kind != "DENY" and decision.decision == "REQUIRE_APPROVAL"
    if all(rule.reason in texts for rule in rules) and decision.reason != judgement.reason:
        return False  # only our own sentences may have been worded otherwise
    is_bounded = kind == "DENY" or is_within(policy, decision.constraints, judgement.constraints)
    return is_same and decision.decision in (kind, judgement.decision) and is_bounded


def _iter_subjects(policy: CompiledPolicy, intent: Intent, decision: Decision, payload: Any) -> Iterator[Subject]:
    """Yield what the policy may have judged. The journal has 0 and 1 for false and true, so both readings are tried."""
    action, agent_class = policy.get_action(intent.topic), policy.get_agent_class(intent.agent_id)
    conditions = [compiled.name for compiled in policy.get_conditions(intent.topic)]
    booleans = {
        *conditions,
        *policy.between,
        *(name for name, value in COMPUTED_FACTS.items() if isinstance(value, bool)),
    }
    facts: dict[str, FactValue] = {
        **dict.fromkeys((*policy.between, *action.facts)),
        **COMPUTED_FACTS,
        **dict.fromkeys(conditions, False),
    }
    if policy.has_confidence(agent_class):
        facts[CONFIDENCE] = intent.confidence
    facts |= {
        fact.name: fact.value == 1 if fact.name in booleans and fact.value is not None else fact.value
        for fact in decision.facts
    }
    checks = {
        rule.id
        for rule in (*decision.rules, *(decision.observed.rules if decision.observed else ()))
        if rule.layer == ACTIONS_LAYER
    }
    fault, ambiguous = (
        "" if PAYLOAD_SCHEMA in checks else None,
        [name for name in action.facts if facts[name] in (0, 1)],
    )
    if payload is not ERASED_PAYLOAD:
        facts |= extract_declared_facts(action, payload)
        fault, ambiguous = action.find_schema_violation(payload), []
    for window in policy.windows:
        if window.name not in facts and (window.fact == COUNT or window.fact in facts):
            facts[window.name] = compute_first_window_value(window.fact, facts)
    tool = action.tool_definition
    has_changed = tool is not None and intent.tool_hash not in (None, definition_hash(tool))
    for count in range(min(len(ambiguous), BOOLEAN_FACTS_MAX) + 1):
        for names in combinations(ambiguous[:BOOLEAN_FACTS_MAX], count):
            yield Subject(
                topic=intent.topic,
                risk_tags=tuple(decision.risk_tags),
                agent_id=intent.agent_id,
                agent_class=agent_class,
                facts=facts | {name: facts[name] == 1 for name in names},
                level=decision.level or 0,
                fault=fault,
                has_redaction_mark=REDACTION_MARK in checks,
                changed_tool=intent.tool_hash if has_changed else None,
            )
