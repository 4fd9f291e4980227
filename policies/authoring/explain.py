"""Explain a judgement rule by rule. Pure.

The judgement comes from the compiled policy. The steps are computed from the documents again, because they show what
compiling leaves out: patterns and comparisons that do not match. A test makes sure that both agree.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

import msgspec
import rfc8785

from sluicegate.policies.authoring.request import RequestShown, request_shown
from sluicegate.policies.documents.models import Rule
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.constraints import Constraints
from sluicegate.policies.rules.evaluate import RANKS, FactValue, Judgement, Subject
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE, FactTest, tests_of
from sluicegate.policies.rules.intents import IntentDocument
from sluicegate.policies.rules.windows import window_of
from sluicegate.policies.snapshot.compile import AUTONOMY, DEFAULT_LAYER, CompiledPolicy
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.snapshot.subject import written_subject
from sluicegate.schemas.files.faults import nearest
from sluicegate.schemas.payload import job_hash
from sluicegate.schemas.records import DecisionWord, RuleError

_APPROVE: Final = RANKS["REQUIRE_APPROVAL"]
_CONSTRAIN: Final = RANKS["ALLOW_WITH_CONSTRAINTS"]

FactSource = Literal["given", "claimed", "payload", "computed"]


class Reason(msgspec.Struct, frozen=True):
    """A rule that decided; ``reason`` is None when the rule has none."""

    layer: str
    id: str
    reason: str | None


class FactShown(msgspec.Struct, frozen=True):
    """A fact that rules could use; ``value`` is None when it is declared but missing."""

    name: str
    value: FactValue
    source: FactSource


class RuleStep(msgspec.Struct, frozen=True):
    """The result of one rule. ``effect`` is what an open rule did; None for other rules."""

    id: str
    decision: DecisionWord
    outcome: Literal["matched", "open", "failed"]
    why: str
    effect: str | None = None


class LayerSteps(msgspec.Struct, frozen=True):
    """The rules of one layer up to the one that matched. ``decision`` is None when no rule matched.

    ``unasked`` is the number of rules after the one that matched.
    """

    layer: str
    mode: Literal["enforce", "observe"]
    decision: DecisionWord | None
    rules: tuple[RuleStep, ...]
    unasked: int


class Said(msgspec.Struct, frozen=True):
    """A judgement for display."""

    decision: DecisionWord
    rules: tuple[Reason, ...]
    constraints: Constraints
    missing: tuple[str, ...]
    errors: tuple[RuleError, ...]
    reason: str


class Explanation(Said, frozen=True, kw_only=True):
    """The complete explanation.

    ``observed`` is the decision if everything in observe mode were enforced; None when nothing is in observe mode.
    ``job_hash`` uses the RFC 8785 JSON of the payload and an empty salt.
    """

    policy_snapshot: str
    job_hash: str
    title: str | None
    """How people see the job named; None if they see its topic."""
    level: int
    agent_class: str
    risk_tags: tuple[str, ...]
    facts: tuple[FactShown, ...]
    observed: Said | None
    request: RequestShown | None
    """The approval request; None when there is none."""
    steps: tuple[LayerSteps, ...]


def explain(
    bundle: Bundle,
    policy: CompiledPolicy,
    intent: IntentDocument,
    given: Mapping[str, FactValue],
    level: int | None = None,
    *,
    timeout_sec: int = 3_600,
) -> Explanation:
    """Judge an intent as the first one of its agent, with ``given`` facts in place of its own, and explain the result.

    ``policy`` is the compiled ``bundle``. ``level`` is by default the agent's own. ``timeout_sec`` is the deadline when
    no rule sets one.
    """
    subject = written_subject(policy, intent, given, level=level)
    judgement = policy.judge(subject)
    template = policy.action(intent.topic).title
    title = None if template is None else template.fill(intent.payload)
    return Explanation(
        **msgspec.structs.asdict(_said(judgement)),
        policy_snapshot=bundle.snapshot_name,
        job_hash=job_hash(rfc8785.dumps(intent.payload), intent.topic, intent.agent_id, intent.risk_tags, b""),
        title=None if title is None else title.line,
        level=subject.level,
        agent_class=subject.agent_class,
        risk_tags=subject.risk_tags,
        facts=tuple(
            FactShown(name, subject.facts[name], _source(policy, name, given)) for name in sorted(subject.facts)
        ),
        observed=None if judgement.observed is None else _said(judgement.observed),
        request=request_shown(policy, subject, judgement, timeout_sec),
        steps=tuple(_layer_steps(name, mode, rules, subject) for name, mode, rules in _layers(bundle, subject.level)),
    )


def notes_on(
    bundle: Bundle,
    policy: CompiledPolicy,
    intent: IntentDocument,
    given: Mapping[str, FactValue],
    level: int | None = None,
) -> tuple[str, ...]:
    """Notes on differences from the gate, and on likely mistakes."""
    found = []
    if policy.agent(intent.agent_id) is None:
        found.append(f"agent `{intent.agent_id}` is not in agents.yaml, so the gate would refuse its intent")
    fault = policy.action(intent.topic).fault(intent.payload)
    if fault is not None:
        found.append(f"the payload does not match the topic's schema, so the gate would refuse it: {fault}")
    if level is not None and bundle.autonomy is None:
        found.append("the bundle has no autonomy document, so a level changes nothing")
    asked = {*policy.facts_asked, *(window.fact for window in policy.windows)}
    for name in sorted(set(given) - asked):
        close = nearest(name, asked, cutoff=0.8)
        hint = f"; did you mean `{close}`?" if close else ""
        found.append(f"no rule uses the fact `{name}`{hint}")
    return tuple(found)


def shown(value: FactValue) -> str:
    """A fact for display."""
    if value is None:
        return "absent"
    if isinstance(value, bool):
        return str(value).lower()
    return str(int(value)) if float(value).is_integer() and abs(value) < 1e15 else str(value)


def _said(judgement: Judgement) -> Said:
    refs = sorted(judgement.rules, key=lambda ref: ref.layer)
    return Said(
        decision=judgement.decision,
        # The reason of the default comes from us and not from an author; it is in ``reason``.
        rules=tuple(Reason(ref.layer, ref.id, None if ref.layer == DEFAULT_LAYER else ref.reason) for ref in refs),
        constraints=judgement.constraints,
        missing=judgement.missing,
        errors=judgement.errors,
        reason=judgement.reason,
    )


def _source(policy: CompiledPolicy, name: str, given: Mapping[str, FactValue]) -> FactSource:
    if name in given:
        return "given"
    if name == CONFIDENCE:
        return "claimed"
    return "computed" if name in {*COMPUTED_FACTS, *policy.between} or window_of(name) is not None else "payload"


def _layers(bundle: Bundle, level: int) -> list[tuple[str, Literal["enforce", "observe"], list[tuple[str, Rule]]]]:
    """(layer, mode, rules with their ids), sorted by name, including the layer for the agent's level."""
    found = [
        (name, layer.document.mode, _identified(name, layer.document.rules)) for name, layer in bundle.layers.items()
    ]
    if bundle.autonomy is not None:
        name = f"level_{level}"
        held = bundle.autonomy.document.autonomy_levels.get(name)
        found.append((AUTONOMY, bundle.autonomy.document.mode, [] if held is None else _identified(name, held.rules)))
    return sorted(found, key=lambda each: each[0])


def _identified(place: str, rules: Sequence[Rule]) -> list[tuple[str, Rule]]:
    """Each rule with its id, or with its index in the layer or level if it has none."""
    return [(rule.id or f"{place}/{index}", rule) for index, rule in enumerate(rules)]


def _layer_steps(
    layer: str, mode: Literal["enforce", "observe"], rules: Sequence[tuple[str, Rule]], subject: Subject
) -> LayerSteps:
    steps: list[RuleStep] = []
    floor = -1
    for name, rule in rules:
        outcome, why = _tried(rule, subject)
        steps.append(RuleStep(name, DECISIONS[rule.decision], outcome, why))
        if outcome == "matched":
            floor = RANKS[DECISIONS[rule.decision]]
            break
    steps = [
        msgspec.structs.replace(step, effect=_effect(step, floor)) if step.outcome == "open" else step for step in steps
    ]
    counted = [step.decision for step in steps if step.outcome == "matched" or step.effect == _STRICTER]
    decision = max(counted, key=RANKS.__getitem__, default=None)
    if decision == "ALLOW" and any(step.effect == _ADDS for step in steps):
        decision = "ALLOW_WITH_CONSTRAINTS"
    return LayerSteps(
        layer=layer,
        mode=mode,
        decision=decision,
        rules=tuple(steps),
        unasked=len(rules) - len(steps),
    )


_STRICTER: Final = "counts, because it is stricter than the rule that matches"
_ADDS: Final = "adds its constraints"
_NOTHING: Final = "has no effect"


def _effect(step: RuleStep, floor: int) -> str:
    """The effect of an open rule. ``floor`` is the strictness of the rule that matched, or -1."""
    rank = RANKS[step.decision]
    if rank >= _APPROVE:
        return _STRICTER if rank > floor else _ADDS if rank == floor else _NOTHING
    return _ADDS if rank == _CONSTRAIN else _NOTHING


def _tried(rule: Rule, subject: Subject) -> tuple[Literal["matched", "open", "failed"], str]:
    """The result of a rule, in words."""
    misfit = _misfit(rule, subject)
    if misfit is not None:
        return "failed", misfit
    held: list[str] = []
    unknown: list[str] = []
    for test in tests_of(rule.match.fact_tests()):
        outcome, words = _compared(test, subject.facts)
        if outcome == "failed":
            return "failed", words
        (held if outcome == "holds" else unknown).append(words)
    if unknown:
        return "open", " and ".join(unknown)
    return "matched", ", ".join([*_fitting(rule, subject), *held])


def _misfit(rule: Rule, subject: Subject) -> str | None:
    """Why topic or tags do not match, or None."""
    match, tags = rule.match, set(subject.risk_tags)
    have = _listed(subject.risk_tags) if tags else "none"
    if match.topics is not None and not any(Glob(each).matches(subject.topic) for each in match.topics):
        return f"topic `{subject.topic}` does not match {_listed(match.topics, ' or ')}"
    if match.risk_tags is not None and tags.isdisjoint(match.risk_tags):
        return f"has none of the tags {_listed(match.risk_tags)}; its tags are {have}"
    if match.risk_tags_all is not None and not tags.issuperset(match.risk_tags_all):
        lacking = [tag for tag in match.risk_tags_all if tag not in tags]
        return f"does not have the tag {_listed(lacking)}; its tags are {have}"
    if match.risk_tags_only is not None and not tags.issubset(match.risk_tags_only):
        further = sorted(tags.difference(match.risk_tags_only))
        return f"has another tag, {_listed(further)}"
    return None


def _fitting(rule: Rule, subject: Subject) -> list[str]:
    """How topic and tags match."""
    match, found = rule.match, []
    if match.topics is not None:
        fitting = next(each for each in match.topics if Glob(each).matches(subject.topic))
        found.append(f"topic `{subject.topic}` matches `{fitting}`")
    if match.risk_tags is not None:
        found.append(f"tagged {_listed([tag for tag in match.risk_tags if tag in subject.risk_tags])}")
    if match.risk_tags_all is not None:
        found.append(f"tagged {_listed(match.risk_tags_all)}")
    if match.risk_tags_only is not None:
        only = _listed(match.risk_tags_only)
        found.append(f"tagged only with {only}" if match.risk_tags_only else "without tags")
    return found


def _compared(test: FactTest, facts: Mapping[str, Any]) -> tuple[Literal["holds", "failed", "unknown"], str]:
    """The result of one comparison, in words."""
    name = test.fact
    if name not in facts:
        return "failed", f"the fact {name} is not declared for this topic"
    value: FactValue = facts[name]
    if value is None:
        return "unknown", f"{name} is absent"
    if test.operator == "is":
        if not isinstance(value, bool):
            return "unknown", f"{name} is {shown(value)}, not true or false"
        holds = value is test.threshold
        return ("holds" if holds else "failed"), f"{name} is {shown(value)}" + (
            "" if holds else f", not {shown(test.threshold)}"
        )
    if isinstance(value, bool) or not math.isfinite(value):
        return "unknown", f"{name} is {shown(value)}, which is not a number"
    holds = value > test.threshold if test.operator == "above" else value < test.threshold
    is_or_not = "is" if holds else "is not"
    return (
        "holds" if holds else "failed"
    ), f"{name} {shown(value)} {is_or_not} {test.operator} {shown(test.threshold)}"


def _listed(names: Sequence[str], between: str = ", ") -> str:
    return between.join(f"`{name}`" for name in names)
