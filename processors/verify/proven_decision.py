"""Recompute one decision of a proof from its policy and its recorded facts, without the gate's state.

This prevents a gate from recording a decision that the rules do not give. For example, the policy asks for approval
above $100, and a decision records ``amount = 1400`` together with `ALLOW`. Evaluating the rules again gives
`REQUIRE_APPROVAL`, so the proof fails. If the gate records ``amount = 14`` instead, that is found only if the proof
includes the payload.

Facts from the agent's past, such as sums, are taken as recorded. This module is pure.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from sluicegate.policies.rules.conditions import AGENT_FACTS, is_condition_name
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
    find_claimed_tags,
    list_classes,
    merge_tags,
)
from sluicegate.processors.gate.identical_calls import DENIED_BEFORE
from sluicegate.processors.gate.judge import UNKNOWN_PARENT, add_requested_approval, add_unasked_queues
from sluicegate.processors.gate.requests import GATE_LAYER
from sluicegate.processors.verify.recorded_reading import ERASED_PAYLOAD
from sluicegate.schemas.end_users import get_user
from sluicegate.schemas.events import LOOKUP_SOURCES, Decision, Intent, RuleRef
from sluicegate.schemas.tool_definitions import definition_hash


def recompute_decision(
    policy: CompiledPolicy, texts: Collection[str], intent: Intent, decision: Decision, payload: Any = ERASED_PAYLOAD
) -> Subject | str:
    """Check that a decision follows from its intent, its facts and its policy.

    Args:
        policy: The policy that the decision names.
        texts: Every text in that policy's files.
        intent: The intent that was judged.
        decision: The recorded decision.
        payload: The parsed payload, if the proof has it. The facts that `actions.yaml` declares and the conditions
            on texts are then read from it again.

    Returns:
        The subject that the rules were evaluated on, or a sentence that says why the decision does not follow.
    """
    action = policy.get_action(intent.topic)
    if (decision.topic, decision.pool) != (intent.topic, action.pool):
        return "its topic or pool is not that of the intent"
    if get_user(decision) != get_user(intent):
        return "its end user is not that of the intent"
    tags = set(merge_tags(action, intent.risk_tags))
    recorded_tags = set(decision.risk_tags)
    if not tags <= recorded_tags:
        return "it lacks risk tags of the action or of the intent"
    if not recorded_tags - tags <= policy.list_derivable_tags(intent.topic):
        return "it has risk tags that are neither the action's nor the intent's"

    recorded = {fact.name: fact.typed_value for fact in decision.facts}
    defaults = _list_default_facts(policy, intent)
    windows = [window for window in policy.windows if window.fact == COUNT or window.fact in defaults]
    unknown_names = recorded.keys() - defaults.keys() - {window.name for window in windows}
    if unknown_names:
        return f"its topic has no fact `{min(unknown_names)}`"
    facts = defaults | recorded
    for name, value in _recompute_facts(policy, intent, payload).items():
        if _is_unread(decision) and is_condition_name(name) and facts[name] is None:
            continue
        if not _is_same_fact(facts.get(name), value):
            source = "intent" if payload is ERASED_PAYLOAD else "payload"
            return f"the {source} has another `{name}`"
        facts[name] = value

    # A window that the decision has not recorded gets the value that it has for an agent's first job.
    first_values = {window.name: compute_first_window_value(window.fact, facts) for window in windows}
    subject = _build_subject(policy, intent, decision, first_values | facts, payload)
    subject = policy.bind_to_earlier(subject, decision.earlier_agents)
    if not _policy_gives_decision(policy, texts, intent, decision, subject):
        return "the policy gives another decision, other rules, another reason or tighter constraints for these facts"
    reading = decision.reading
    read_facts = [fact for fact in decision.facts if fact.source in ("payload", "condition", *LOOKUP_SOURCES)]
    if reading is None or reading.facts != read_facts or recorded_tags != {*tags, *reading.tags}:
        return "its facts or risk tags are not those of its reading"
    return subject


def _is_unread(decision: Decision) -> bool:
    return decision.reading is not None and decision.reading.is_unread


def _is_same_fact(recorded: FactValue, recomputed: FactValue) -> bool:
    """Compare two values of a fact. The log stores numbers as floats, and `true` must not pass for 1."""
    if recomputed is None:
        return recorded is None
    return recorded == float(recomputed) and isinstance(recorded, bool) == isinstance(recomputed, bool)


def _list_default_facts(policy: CompiledPolicy, intent: Intent) -> dict[str, FactValue]:
    """Return the facts that a job has, except windows, each with its value when the decision does not record it."""
    has_confidence = policy.has_confidence(policy.get_agent_class(intent.agent_id))
    facts: dict[str, FactValue] = dict.fromkeys((*policy.between, *policy.get_action(intent.topic).fact_names))
    facts.update(COMPUTED_FACTS)
    for compiled in policy.get_conditions(intent.topic):
        facts[compiled.name] = False
    if has_confidence:
        facts[CONFIDENCE] = intent.confidence
    return facts


def _recompute_facts(policy: CompiledPolicy, intent: Intent, payload: Any) -> dict[str, FactValue]:
    """Return the facts that follow from the intent, and from the payload if it is there."""
    action = policy.get_action(intent.topic)
    has_payload = payload is not ERASED_PAYLOAD
    declared = extract_declared_facts(action, payload) if has_payload else {}
    facts = {name: value for name, value in declared.items() if name in action.facts}  # see `proven_lookup.py`
    if policy.has_confidence(policy.get_agent_class(intent.agent_id)):
        facts[CONFIDENCE] = intent.confidence
    holds = evaluate_conditions(policy, intent.topic, intent.agent_id, payload if has_payload else {}, NO_SESSION)
    for compiled in policy.get_conditions(intent.topic):
        name = compiled.condition.fact
        if name in AGENT_FACTS:
            facts[compiled.name] = holds[compiled.name]
        elif has_payload and name in action.text_facts:
            # A condition on a path depends on the agent's folder, which is in the encrypted session.
            needs_session = intent.session is not None and action.text_facts[name].kind == "path"
            if not needs_session:
                facts[compiled.name] = holds[compiled.name]
    return facts


def is_within(policy: CompiledPolicy, constraints: str, limits: Mapping[str, Any] | str) -> bool:
    """Return whether ``constraints`` are at least as tight as ``limits``. A string is a JSON object.

    For example, ``{"max_runtime_sec": 30}`` is within ``{"max_runtime_sec": 60}``, and ``{}`` is not. Anything that
    cannot be parsed or compared is not within the limits.
    """
    try:
        actual = json.loads(constraints)
        required = json.loads(limits) if isinstance(limits, str) else limits
        # Equal values are skipped. Merging needs a constraint's type, and a later policy may have removed that type.
        required = {name: value for name, value in required.items() if name not in actual or actual[name] != value}
        actual = {name: value for name, value in actual.items() if name in required}
        # Merging keeps the tighter value of each constraint. If that changes nothing, ours were tight enough.
        return policy.merge_constraints(required, actual) == policy.merge_constraints(actual, {})
    except (ConstraintError, AttributeError, TypeError, ValueError):
        return False


def _identify(rules: Iterable[RuleRef]) -> list[tuple[str, ...]]:
    """Return what identifies each rule. Its `key` is not enough, because that has only a part of the content hash."""
    return [(rule.layer, rule.id, rule.content_hash, rule.decision) for rule in rules]


def is_denied_before(decision: Decision) -> bool:
    """Return whether a decision rests on a reviewer's denial of an identical call, and not on the policy."""
    return _identify(decision.rules) == _identify([DENIED_BEFORE])


def has_unknown_parent(decision: Decision) -> bool:
    """Return whether a decision says that the job's parents could not be followed."""
    return _identify(decision.rules) == _identify([UNKNOWN_PARENT])


def _policy_gives_decision(
    policy: CompiledPolicy, texts: Collection[str], intent: Intent, decision: Decision, subject: Subject
) -> bool:
    """Return whether the policy gives the recorded decision, rules, reason and constraints for ``subject``."""
    if is_denied_before(decision):
        # The earlier denial belongs to another job, so this job's proof does not have it. `verify` checks it.
        may_have_conversation = bool(intent.correlation_id or intent.parents or intent.ancestors)
        return decision.decision == "DENY" and may_have_conversation and intent.ask is None
    if has_unknown_parent(decision):
        return decision.decision == "DENY" and bool(intent.parents or intent.ancestors)
    judgement, rules = add_requested_approval(
        intent, add_unasked_queues(policy, intent, subject, policy.judge(subject))
    )
    expected = judgement.decision
    if expected == "ALLOW" and decision.constraints != "{}":  # An earlier approval has added its constraints.
        expected = "ALLOW_WITH_CONSTRAINTS"
    has_same_rules = _identify(rules) == _identify(decision.rules)

    # If the constraints of an earlier approval no longer fit the policy, the gate asks again. It then records the
    # policy's rules that ask for approval, followed by a rule of its own.
    if not has_same_rules and decision.rules and decision.rules[-1].layer == GATE_LAYER:
        asking_rules = [rule for rule in rules if rule.decision == "REQUIRE_APPROVAL"]
        is_asked = expected != "DENY" and decision.decision == "REQUIRE_APPROVAL"
        is_bounded = is_within(policy, decision.constraints, judgement.constraints)
        return is_asked and is_bounded and _identify(asking_rules) == _identify(decision.rules[:-1])

    # A reason from the policy's files must be the same. Only our own sentences may have been reworded since.
    is_reason_quoted = all(rule.reason in texts for rule in rules)
    if is_reason_quoted and decision.reason != judgement.reason:
        return False
    is_bounded = expected == "DENY" or is_within(policy, decision.constraints, judgement.constraints)
    return has_same_rules and decision.decision in (expected, judgement.decision) and is_bounded


def _build_subject(
    policy: CompiledPolicy, intent: Intent, decision: Decision, facts: Mapping[str, FactValue], payload: Any
) -> Subject:
    """Build what the rules are evaluated on. Findings that cannot be recomputed are read from the decision's rules."""
    action = policy.get_action(intent.topic)
    rules = list(decision.rules)
    if decision.observed is not None:
        rules += decision.observed.rules
    failed_checks = {rule.id for rule in rules if rule.layer == ACTIONS_LAYER}
    if _is_unread(decision):
        schema_violation = None if action.payload_schema is None else ""
    elif payload is not ERASED_PAYLOAD:
        schema_violation = action.find_schema_violation(payload)
    elif PAYLOAD_SCHEMA in failed_checks:
        schema_violation = ""  # The payload broke its schema. How it did so does not affect the decision.
    else:
        schema_violation = None
    tool = action.tool_definition
    has_changed = tool is not None and intent.tool_hash not in (None, definition_hash(tool))
    return Subject(
        topic=intent.topic,
        risk_tags=tuple(decision.risk_tags),
        agent_id=intent.agent_id,
        agent_class=policy.get_agent_class(intent.agent_id),
        facts=facts,
        level=decision.level or 0,
        fault=schema_violation,
        has_redaction_mark=REDACTION_MARK in failed_checks,
        changed_tool=intent.tool_hash if has_changed else None,
        is_unread=_is_unread(decision),
        finding_classes=list_classes(decision.reading.findings if decision.reading else ()),
        claimed_tags=find_claimed_tags(
            action, intent.agent_id, intent.risk_tags, decision.reading.tags if decision.reading else ()
        ),
    )
