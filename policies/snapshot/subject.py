"""Build the `Subject` that policy evaluates for an intent: its tags, its level and all its facts. Pure.

Declared facts are read from the payload, as `actions.yaml` says. A fact that is missing or has no valid value is None.
Confidence is what the agent reports. The gate computes other facts from the log; in test cases and explanations they
are those of a first intent.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from sluicegate.policies.output.review import find_phrase_tags
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE
from sluicegate.policies.rules.windows import COUNT, MILLIONTHS, OVERFLOW_VALUE, from_millionths, to_millionths

if TYPE_CHECKING:
    from sluicegate.policies.rules.actions import Action
    from sluicegate.policies.rules.intents import IntentDocument
    from sluicegate.policies.snapshot.compile import CompiledPolicy


def merge_tags(action: Action, risk_tags: list[str] | tuple[str, ...]) -> tuple[str, ...]:
    """Return the tags of the topic and of the intent. An agent can add tags, but not remove any."""
    return tuple(sorted({*action.risk_tags, *risk_tags}))


def extract_declared_facts(action: Action, payload: Any) -> dict[str, FactValue]:
    """Return the declared facts in this payload."""
    return {name: fact.extract(payload) for name, fact in action.facts.items()}


def compute_window_share(fact: str, facts: Mapping[str, FactValue]) -> int | None:
    """Return what one intent adds to the time windows of a fact, in millionths; None when that is unknown."""
    if fact == COUNT:
        return MILLIONTHS
    value = facts.get(fact)
    if value is None or isinstance(value, bool) or (value.__class__ is float and not math.isfinite(value)):
        return None
    return to_millionths(value)


def compute_first_window_value(fact: str, facts: Mapping[str, FactValue]) -> float | None:
    """Return the value of a time window that contains only this intent; None if its share is unknown."""
    share = compute_window_share(fact, facts)
    if share is None:
        return None
    return 1.0 if fact == COUNT else max(0.0, float(min(facts[fact] or 0, OVERFLOW_VALUE)))


def compute_window_value(fact: str, facts: Mapping[str, FactValue], total: int) -> FactValue:
    """Return a window's value from its ``total`` in millionths, intent included; None if its share is unknown."""
    share = compute_window_share(fact, facts)
    return (
        None if share is None else compute_first_window_value(fact, facts) if total <= share else from_millionths(total)
    )


def build_subject(
    policy: CompiledPolicy,
    *,
    topic: str,
    agent_id: str,
    risk_tags: list[str] | tuple[str, ...],
    payload: Any,
    confidence: float | None,
    level: int | None = None,
    declared: Mapping[str, FactValue] | None = None,
    computed: Mapping[str, FactValue] | None = None,
    overrides: Mapping[str, FactValue] | None = None,
) -> Subject:
    """Build the subject of an intent. ``declared`` are its declared facts, by default read from the payload.

    ``computed`` are facts from the log. Missing ones are those of a first intent, and time windows then have only this
    intent. ``overrides`` replaces any fact, and declares it. ``level`` is by default the agent's own.
    """
    action = policy.get_action(topic)
    agent_class = policy.get_agent_class(agent_id)
    facts: dict[str, FactValue] = {
        **dict.fromkeys(policy.between),  # time-of-day facts are unknown until a time is supplied
        **COMPUTED_FACTS,
        **(extract_declared_facts(action, payload) if declared is None else declared),
    }
    if policy.has_confidence(agent_class):
        facts[CONFIDENCE] = confidence
    facts.update(computed or {})
    facts.update(overrides or {})
    for window in policy.windows:
        if window.name not in facts and (window.fact == COUNT or window.fact in facts):
            facts[window.name] = compute_first_window_value(window.fact, facts)
    initial_level = policy.get_initial_level(agent_id, policy.get_domain(topic))
    tags = merge_tags(action, risk_tags)
    if action.phrases:
        tags = tuple(sorted({*tags, *find_phrase_tags(payload, policy.output_policy)}))
    return Subject(
        topic=topic,
        risk_tags=tags,
        agent_id=agent_id,
        agent_class=agent_class,
        facts=facts,
        level=level if level is not None else initial_level or 0,
        fault=action.find_schema_violation(payload),
    )


def build_subject_from_file(
    policy: CompiledPolicy,
    intent: IntentDocument,
    overrides: Mapping[str, FactValue],
    *,
    level: int | None = None,
    computed: Mapping[str, FactValue] | None = None,
) -> Subject:
    """Return the subject of an intent from a file; the arguments are those of ``build_subject``."""
    return build_subject(
        policy,
        topic=intent.topic,
        agent_id=intent.agent_id,
        risk_tags=intent.risk_tags,
        payload=intent.payload,
        confidence=intent.confidence,
        level=level,
        computed=computed,
        overrides=overrides,
    )


def build_audit_subject(policy: CompiledPolicy, job: IntentDocument, overrides: Mapping[str, FactValue]) -> Subject:
    """Return the subject of a finished job, for its audit. Missing computed facts are false or 0."""
    computed: dict[str, FactValue] = dict.fromkeys(COMPUTED_FACTS, 0)
    computed.update({name: False for name, value in COMPUTED_FACTS.items() if value.__class__ is bool})
    computed.update({window.name: 0 for window in policy.windows})
    return build_subject_from_file(policy, job, overrides, computed=computed)
