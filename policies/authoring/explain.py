"""Explain a judgement rule by rule, for `policy explain` and the playground of the web UI. Pure.

For a refund of 20 USD, the steps of one layer could be:

    large    failed     amount_usd 20 is not above 100
    small    matched    topic `job.refund` matches `job.*`

The judgement itself comes from the compiled policy. The steps are computed again from the documents, because they must
show what compiling leaves out: the patterns and comparisons that do not match. A test makes sure that both agree.

The docstrings of `Explanation` and its parts are published in the OpenAPI document of the web UI.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, Literal

import msgspec
import rfc8785

from sluicegate.files.faults import find_nearest
from sluicegate.policies.authoring.request import RequestPreview, preview_request
from sluicegate.policies.calls.effects import describe_effect, get_rank
from sluicegate.policies.documents.calls import ADAPTER
from sluicegate.policies.documents.models import RESERVED_ANSWER_KEYS, Rule
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.actions import Action
from sluicegate.policies.rules.conditions import is_condition_name
from sluicegate.policies.rules.constraints import Constraints
from sluicegate.policies.rules.evaluate import RANKS, FactValue, Judgement, Subject, evaluate, find_missing_facts
from sluicegate.policies.rules.facts import COMPUTED_FACTS, CONFIDENCE, FactTest, compile_fact_tests
from sluicegate.policies.rules.intents import IntentDocument
from sluicegate.policies.rules.lookups import soften_denials
from sluicegate.policies.rules.windows import parse_window
from sluicegate.policies.snapshot.compile import AUTONOMY, DEFAULT_LAYER, CompiledPolicy
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.snapshot.subject import build_subject_from_file, inspect_file
from sluicegate.schemas.lookup_answers import validate_value
from sluicegate.schemas.lookup_events import BY_APPLICATION
from sluicegate.schemas.payload import job_hash
from sluicegate.schemas.records import DecisionKind, RuleError
from sluicegate.schemas.text_fields import collect_texts, list_fields

_APPROVE: Final = RANKS["REQUIRE_APPROVAL"]
_CONSTRAIN: Final = RANKS["ALLOW_WITH_CONSTRAINTS"]

FactSource = Literal["given", "claimed", "payload", "computed", "condition", "worker", "application"]


class DecidingRule(msgspec.Struct, frozen=True):
    """A rule that decided; ``reason`` is None when the rule has none."""

    layer: str
    id: str
    reason: str | None


class FactView(msgspec.Struct, frozen=True):
    """A fact that rules could use; ``value`` is None when it is declared but missing."""

    name: str
    value: FactValue
    source: FactSource


class FindingView(msgspec.Struct, frozen=True):
    """A finding in outbound text: its class, the path of the text, and the words that were found, if it has a place."""

    kind: str
    field: str
    text: str


class RuleStep(msgspec.Struct, frozen=True):
    """The result of one rule.

    A rule is `open` if a missing fact leaves its match unknown. ``effect`` is what an open rule did; None for others.
    """

    id: str
    decision: DecisionKind
    outcome: Literal["matched", "open", "failed"]
    why: str
    effect: str | None = None


class LayerSteps(msgspec.Struct, frozen=True):
    """The rules of one layer up to the one that matched. ``decision`` is None when no rule matched.

    ``unasked`` is the number of rules after the one that matched.
    """

    layer: str
    mode: Literal["enforce", "observe"]
    decision: DecisionKind | None
    rules: tuple[RuleStep, ...]
    unasked: int


class JudgementView(msgspec.Struct, frozen=True):
    """A judgement for display."""

    decision: DecisionKind
    rules: tuple[DecidingRule, ...]
    constraints: Constraints
    missing: tuple[str, ...]
    errors: tuple[RuleError, ...]
    reason: str


class Explanation(JudgementView, frozen=True, kw_only=True):
    """The complete explanation.

    ``observed`` is the decision if everything in observe mode were enforced; None when nothing is in observe mode.
    ``job_hash`` uses the RFC 8785 JSON of the payload and an empty salt.
    """

    policy_snapshot: str
    job_hash: str
    title: str | None
    """The job's title as reviewers see it; None if they see its topic."""
    level: int
    agent_class: str
    risk_tags: tuple[str, ...]
    effects: tuple[str, ...]
    """What the gate has read in the arguments, in words, the most serious first."""
    facts: tuple[FactView, ...]
    findings: tuple[FindingView, ...]
    """What the built-in detectors find in the outbound text. Scanners do not run."""
    message: str
    """What the model is told, from the `message` of the rules that hold or deny the job."""
    observed: JudgementView | None
    request: RequestPreview | None
    """The approval request; None when there is none."""
    steps: tuple[LayerSteps, ...]


def explain(
    bundle: Bundle,
    policy: CompiledPolicy,
    intent: IntentDocument,
    overrides: Mapping[str, FactValue],
    level: int | None = None,
    *,
    timeout_sec: int = 3_600,
    tenant: str | None = None,
) -> Explanation:
    """Judge and explain an intent as if it were its agent's first. Facts in ``overrides`` replace its own.

    ``policy`` is the compiled ``bundle``. ``level`` is by default the agent's own. ``timeout_sec`` is the deadline when
    no rule sets one. ``tenant`` is the tenant whose identifiers are no findings in outbound text.
    """
    subject = build_subject_from_file(policy, intent, overrides, level=level, tenant=tenant)
    judgement = policy.judge(subject)
    action = policy.get_action(intent.topic)
    title = None if action.title is None else action.title.render(intent.payload)
    unanswered = frozenset() if action.lookup is None else action.lookup.list_unanswered(subject.facts)
    return Explanation(
        **msgspec.structs.asdict(_to_view(judgement)),
        policy_snapshot=bundle.snapshot_name,
        job_hash=job_hash(rfc8785.dumps(intent.payload), intent.topic, intent.agent_id, intent.risk_tags, b""),
        title=None if title is None else title.line,
        level=subject.level,
        agent_class=subject.agent_class,
        risk_tags=subject.risk_tags,
        effects=tuple(dict.fromkeys(map(describe_effect, sorted(subject.effects, key=get_rank)))),
        facts=tuple(
            FactView(name, subject.facts[name], _get_fact_source(policy, action, name, overrides))
            for name in sorted(subject.facts)
        ),
        findings=_list_findings(policy, intent, overrides, tenant),
        message=policy.get_message(judgement.rules, subject.facts) if RANKS[judgement.decision] >= _APPROVE else "",
        observed=None if judgement.observed is None else _to_view(judgement.observed),
        request=preview_request(policy, subject, judgement, timeout_sec),
        steps=tuple(
            _trace_layer(name, mode, rules, subject, unanswered)
            for name, mode, rules in _list_layers(bundle, subject.level)
        ),
    )


def _list_findings(
    policy: CompiledPolicy, intent: IntentDocument, overrides: Mapping[str, FactValue], tenant: str | None
) -> tuple[FindingView, ...]:
    if not (paths := policy.get_action(intent.topic).outbound):
        return ()
    texts = collect_texts(list_fields(intent.payload, paths))
    return tuple(
        FindingView(one.kind, one.field, "" if one.start is None else texts.get(one.field, "")[one.start : one.end])
        for one in inspect_file(policy, intent, overrides, tenant).outbound
    )


def _iter_lookup_notes(action: Action, intent: IntentDocument, overrides: Mapping[str, FactValue]) -> Iterator[str]:
    if action.scanners:
        names = _format_names([scanner.name for scanner in action.scanners])
        yield f"scanners do not run here, so the gate may find more with {names}"
    if action.lookup is None:
        if intent.lookup is not None:
            yield "the action has no `lookup`, so the intent's `lookup` is ignored"
        return
    answer = {**(intent.lookup or {}), **overrides}
    kinds = action.lookup.kinds
    lacking = [
        f"{name}: {kind.upper()}"
        for name, kind in kinds.items()
        if validate_value(name, kind, answer.get(name)) is None
    ]
    if lacking or (intent.lookup is None and not kinds):
        example = f"{{ {', '.join(lacking)} }}" if lacking else "{}"
        yield f"the lookup counts as failed; to give its answer, write `lookup: {example}` in the intent"
    for name in sorted({*(intent.lookup or ())} - {*kinds, *RESERVED_ANSWER_KEYS}):
        yield f"the action's `lookup` does not declare `{name}`, so it is dropped"


def collect_notes(
    bundle: Bundle,
    policy: CompiledPolicy,
    intent: IntentDocument,
    overrides: Mapping[str, FactValue],
    level: int | None = None,
) -> tuple[str, ...]:
    """Return notes on differences from the gate, and on likely mistakes."""
    notes = []
    if policy.get_agent(intent.agent_id) is None:
        notes.append(f"agent `{intent.agent_id}` is not in agents.yaml, so the gate would refuse its intent")
    fault = policy.get_action(intent.topic).find_schema_violation(intent.payload)
    if fault is not None:
        notes.append(f"the payload does not match the topic's schema, so the gate would refuse it: {fault}")
    if level is not None and bundle.autonomy is None:
        notes.append("the bundle has no autonomy document, so a level changes nothing")
    action = policy.get_action(intent.topic)
    if action.workspace == ADAPTER and action.effects and intent.session.workspace is None:
        notes.append("the intent has no `session: { workspace: ... }`, so no path counts as inside the workspace")
    if intent.session.request and not action.request_from:
        notes.append("the action has no `request_from`, so the user's request makes no target known")
    notes += _iter_lookup_notes(action, intent, overrides)
    notes += [
        f"`{name}` depends on the time, so it is missing here; to set it, give the fact `{name}: true` or `false`"
        for name in sorted(policy.get_time_windows(intent.topic).keys() - overrides.keys())
    ]
    subject = build_subject_from_file(policy, intent, overrides, level=level)
    judgement = policy.judge(subject)
    unanswered = frozenset() if action.lookup is None else action.lookup.list_unanswered(subject.facts)
    as_claimed = evaluate(soften_denials(policy.compute_residue(subject), subject.facts, unanswered), subject.facts)
    layers = {name for name, _, _ in _list_layers(bundle, subject.level)} | {DEFAULT_LAYER}
    notes += [
        f"`{rule.layer}/{rule.id}` applies because it would without the agent's own confidence and tags"
        for rule in (judgement.observed or judgement).rules
        if rule.layer in layers and rule not in as_claimed.rules
    ]
    used_facts = {*policy.used_facts, *(window.fact for window in policy.windows), *policy.looked_up_facts}
    for name in sorted(set(overrides) - used_facts):
        similar = find_nearest(name, used_facts, cutoff=0.8)
        hint = f"; did you mean `{similar}`?" if similar else ""
        notes.append(f"no rule uses the fact `{name}`{hint}")
    return tuple(notes)


def format_fact(value: FactValue) -> str:
    """Format a fact's value for display."""
    if value is None:
        return "missing or invalid"
    if isinstance(value, bool):
        return str(value).lower()
    return str(int(value)) if float(value).is_integer() and abs(value) < 1e15 else str(value)


def _to_view(judgement: Judgement) -> JudgementView:
    refs = sorted(judgement.rules, key=lambda ref: ref.layer)
    return JudgementView(
        decision=judgement.decision,
        # No author wrote a reason for the default rule, so Sluicegate's own text appears only in `reason` below.
        rules=tuple(
            DecidingRule(ref.layer, ref.id, None if ref.layer == DEFAULT_LAYER else ref.reason) for ref in refs
        ),
        constraints=judgement.constraints,
        missing=judgement.missing,
        errors=judgement.errors,
        reason=judgement.reason,
    )


def _get_fact_source(
    policy: CompiledPolicy, action: Action, name: str, overrides: Mapping[str, FactValue]
) -> FactSource:
    if action.lookup is not None and action.is_looked_up(name) and parse_window(name) is None:
        return "application" if action.lookup.source == BY_APPLICATION else "worker"
    if name in overrides:
        return "given"
    if name == CONFIDENCE:
        return "claimed"
    if is_condition_name(name):
        return "condition"
    return "computed" if name in {*COMPUTED_FACTS, *policy.between} or parse_window(name) is not None else "payload"


def _list_layers(bundle: Bundle, level: int) -> list[tuple[str, Literal["enforce", "observe"], list[tuple[str, Rule]]]]:
    """Return (layer, mode, rules with their ids), sorted by name, including the layer for the agent's level."""
    layers = [
        (name, layer.document.mode, _attach_ids(name, layer.document.rules)) for name, layer in bundle.layers.items()
    ]
    if bundle.autonomy is not None:
        name = f"level_{level}"
        level_entry = bundle.autonomy.document.autonomy_levels.get(name)
        level_rules = [] if level_entry is None else _attach_ids(name, level_entry.rules)
        layers.append((AUTONOMY, bundle.autonomy.document.mode, level_rules))
    return sorted(layers, key=lambda entry: entry[0])


def _attach_ids(prefix: str, rules: Sequence[Rule]) -> list[tuple[str, Rule]]:
    """Return each rule with its id, or with its index in the layer or level if it has none."""
    return [(rule.id or f"{prefix}/{index}", rule) for index, rule in enumerate(rules)]


def _trace_layer(
    layer: str,
    mode: Literal["enforce", "observe"],
    rules: Sequence[tuple[str, Rule]],
    subject: Subject,
    unanswered: Collection[str],
) -> LayerSteps:
    """Trace a layer. As in `soften_denials`, a denial that the ``unanswered`` facts could avoid asks a person."""
    steps: list[RuleStep] = []
    matched_rank, may_escape = -1, False
    for name, rule in rules:
        outcome, reason = _trace_rule(rule, subject)
        own = DECISIONS[rule.decision]
        tests = compile_fact_tests(rule.match.get_fact_tests()) if outcome == "open" else ()
        needs_answer = any(fact in unanswered for fact in find_missing_facts(tests, subject.facts) or ())
        may_escape |= needs_answer and own != "DENY"
        if own == "DENY" and outcome != "failed" and (needs_answer or may_escape):
            own, reason = "REQUIRE_APPROVAL", f"{reason}; it asks instead of denying, because the lookup has failed"
        steps.append(RuleStep(name, own, outcome, reason))
        if outcome == "matched":
            matched_rank = RANKS[own]
            break
    steps = [
        msgspec.structs.replace(step, effect=_describe_effect(step, matched_rank)) if step.outcome == "open" else step
        for step in steps
    ]
    counted = [step.decision for step in steps if step.outcome == "matched" or step.effect == _EFFECT_STRICTER]
    decision = max(counted, key=RANKS.__getitem__, default=None)
    if decision == "ALLOW" and any(step.effect == _EFFECT_ADDS for step in steps):
        decision = "ALLOW_WITH_CONSTRAINTS"
    return LayerSteps(
        layer=layer,
        mode=mode,
        decision=decision,
        rules=tuple(steps),
        unasked=len(rules) - len(steps),
    )


_EFFECT_STRICTER: Final = "counts, because it is stricter than the decision without it"
_EFFECT_ADDS: Final = "adds its constraints"
_EFFECT_JOINS: Final = "adds its constraints, and what it requires of an approval"
_EFFECT_NONE: Final = "has no effect"


def _describe_effect(step: RuleStep, matched_rank: int) -> str:
    """Return the effect of an open rule. ``matched_rank`` is the strictness of the rule that matched, or -1."""
    rank = RANKS[step.decision]
    if rank >= _APPROVE:
        if rank > matched_rank:
            return _EFFECT_STRICTER
        return _EFFECT_JOINS if rank == matched_rank else _EFFECT_NONE
    return _EFFECT_ADDS if rank == _CONSTRAIN else _EFFECT_NONE


def _trace_rule(rule: Rule, subject: Subject) -> tuple[Literal["matched", "open", "failed"], str]:
    """Evaluate one rule and return its outcome with an explanation."""
    mismatch = _describe_mismatch(rule, subject)
    if mismatch is not None:
        return "failed", mismatch
    satisfied: list[str] = []
    unknown: list[str] = []
    for test in compile_fact_tests(rule.match.get_fact_tests()):
        outcome, text = _trace_fact_test(test, subject.facts)
        if outcome == "failed":
            return "failed", text
        (satisfied if outcome == "holds" else unknown).append(text)
    if unknown:
        return "open", " and ".join(unknown)
    return "matched", ", ".join([*_describe_static_match(rule, subject), *satisfied])


def _describe_mismatch(rule: Rule, subject: Subject) -> str | None:
    """Return why topic or tags do not match, or None."""
    match, tags = rule.match, set(subject.risk_tags)
    actual_tags = _format_names(subject.risk_tags) if tags else "none"
    if match.topics is not None and not any(Glob(pattern).matches(subject.topic) for pattern in match.topics):
        return f"topic `{subject.topic}` does not match {_format_names(match.topics, ' or ')}"
    if match.risk_tags is not None and tags.isdisjoint(match.risk_tags):
        return f"has none of the tags {_format_names(match.risk_tags)}; its tags are {actual_tags}"
    if match.risk_tags_all is not None and not tags.issuperset(match.risk_tags_all):
        lacking = [tag for tag in match.risk_tags_all if tag not in tags]
        return f"does not have the tag {_format_names(lacking)}; its tags are {actual_tags}"
    if match.risk_tags_only is not None and not tags.issubset(match.risk_tags_only):
        extra_tags = sorted(tags.difference(match.risk_tags_only))
        return f"has another tag, {_format_names(extra_tags)}"
    return None


def _describe_static_match(rule: Rule, subject: Subject) -> list[str]:
    """Return how topic and tags match."""
    match, parts = rule.match, []
    if match.topics is not None:
        matched_pattern = next(pattern for pattern in match.topics if Glob(pattern).matches(subject.topic))
        parts.append(f"topic `{subject.topic}` matches `{matched_pattern}`")
    if match.risk_tags is not None:
        parts.append(f"tagged {_format_names([tag for tag in match.risk_tags if tag in subject.risk_tags])}")
    if match.risk_tags_all is not None:
        parts.append(f"tagged {_format_names(match.risk_tags_all)}")
    if match.risk_tags_only is not None:
        only = _format_names(match.risk_tags_only)
        parts.append(f"tagged only with {only}" if match.risk_tags_only else "without tags")
    return parts


def _trace_fact_test(test: FactTest, facts: Mapping[str, Any]) -> tuple[Literal["holds", "failed", "unknown"], str]:
    """Evaluate one fact comparison and return its outcome with an explanation."""
    name = test.fact
    if name not in facts:
        return "failed", f"the fact {test.condition.fact if test.condition else name} is not declared for this topic"
    value: FactValue = facts[name]
    if test.condition is not None and value is None:
        return "unknown", f"`{name}` cannot be decided: the value is absent, unreadable, or fits only loosely"
    if test.condition is not None:
        return ("holds", f"`{name}` holds") if value else ("failed", f"`{name}` does not hold")
    if value is None:
        return "unknown", f"{name} is missing or invalid"
    if test.operator == "is":
        if not isinstance(value, bool):
            return "unknown", f"{name} is {format_fact(value)}, not true or false"
        if value is test.threshold:
            return "holds", f"{name} is {format_fact(value)}"
        return "failed", f"{name} is {format_fact(value)}, not {format_fact(test.threshold)}"
    if isinstance(value, bool) or not math.isfinite(value):
        return "unknown", f"{name} is {format_fact(value)}, which is not a number"
    holds = value > test.threshold if test.operator == "above" else value < test.threshold
    is_or_not = "is" if holds else "is not"
    text = f"{name} {format_fact(value)} {is_or_not} {test.operator} {format_fact(test.threshold)}"
    return ("holds" if holds else "failed"), text


def _format_names(names: Sequence[str], separator: str = ", ") -> str:
    return separator.join(f"`{name}`" for name in names)
