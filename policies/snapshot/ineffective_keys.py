"""Find keys that have no effect because of the other keys of a policy. Pure.

For example, the second `pool` here is never used, because the first entry that matches a topic chooses the pool:

    actions:
      - { topics: ["job.db.*"], pool: readers }
      - { topics: ["job.db.drop"], pool: admins }

`policy check` rejects such a key, because its author relies on something that does not happen. Other commands only
warn, so a policy folder that an earlier version accepted still starts. Documents from the log are not checked.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple, TypeVar

from pydantic import BaseModel

from sluicegate.files.source import Source
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.calls import ProgramsDocument
from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument
from sluicegate.policies.documents.output import OutputPolicyDocument
from sluicegate.policies.documents.probes import ProbesDocument
from sluicegate.policies.parsing.fields import Match
from sluicegate.policies.parsing.patterns import Glob, can_overlap
from sluicegate.policies.probes.checks import check_cases, check_first_reviewers
from sluicegate.policies.rules.facts import split_key
from sluicegate.policies.rules.windows import parse_window
from sluicegate.schemas.ids import AGENT_POOL

M = TypeVar("M", bound=BaseModel)
Path = tuple[str | int, ...]

FIRST_ENTRY_KEYS: Final = (
    *("effective_pool", "description", "title", "retry", "failures_count", "category", "reversible", "audience"),
    *("payload_schema", "tool_definition", "retry_identity", "target", "request_from", "workspace", "ask_once"),
)
"""The keys of an action that are taken from the first matching entry that has them."""


class _Finding(NamedTuple):
    """The path of a key, the end of a sentence that says why it has no effect, and what to do."""

    path: Path
    why: str
    fix: str = "remove it"


def check_ineffective_keys(sources: Sequence[Source], models: Mapping[str, BaseModel | None]) -> None:
    """Record each key without an effect in its source. Does nothing if any document is invalid."""
    if None in models.values() or any(fault.severity == "error" for source in sources for fault in source.faults):
        return
    actions = [entry for document in _select(models, docs.ActionsDocument) for entry in document.actions]
    for source in (source for source in sources if source.has_text):
        model = models[source.file]
        check_first_reviewers(source, _iter_rules(model), models)
        if isinstance(model, ProbesDocument):
            check_cases(source, model, models)
        for path, rule in _iter_rules(model):
            _warn_of_undeclared_facts(source, (*path, "match"), rule.match, actions)
        for path, why, fix in _find_in_document(model, models, actions):
            key = next(step for step in reversed(path) if isinstance(step, str))
            source.add_ineffective_key(path, f"`{key}` has no effect {why}", fix)


def _select(models: Mapping[str, BaseModel | None], kind: type[M]) -> list[M]:
    return [model for model in models.values() if isinstance(model, kind)]


def _find_in_document(
    model: BaseModel | None, models: Mapping[str, BaseModel | None], actions: Sequence[docs.ActionEntry]
) -> Iterator[_Finding]:
    for path, rule in _iter_rules(model):
        yield from _find_in_rule(path, rule, actions)
    match model:
        case docs.ActionsDocument():
            yield from _find_overridden_keys(actions)
            has_model = any(reviewers.models for reviewers in _select(models, ReviewersDocument))
            yield from _find_in_actions(actions, has_model=has_model)
        case docs.AgentsDocument():
            yield from _find_in_agents(model, has_levels=bool(_select(models, docs.AutonomyDocument)))
        case docs.BundleDocument():
            yield from _find_in_bundle(model, [rule for each in models.values() for _, rule in _iter_rules(each)])
        case docs.AutonomyDocument():
            yield from _find_in_triggers(model)
            yield from _find_in_statistics(model)
        case docs.AuditDocument() if model.audit.sampling.strategy == "uniform":
            for key in ("weights", "normalise"):
                if getattr(model.audit.sampling, key):
                    yield _Finding(("audit", "sampling", key), "in a uniform sample", "write `strategy: stratified`")
        case ContractDocument(fatigue_controls=fatigue):
            if "cooldown_sec" in fatigue.model_fields_set and fatigue.cooldown_after_approvals is None:
                yield _Finding(("fatigue_controls", "cooldown_sec"), "without `cooldown_after_approvals`", "add that")
        case ReviewersDocument():
            yield from _find_in_reviewers(model)
        case OutputPolicyDocument():
            yield from _find_in_detectors(model)
        case ProgramsDocument():
            yield from _find_in_programs(model)


def _iter_rules(model: BaseModel | None) -> Iterator[tuple[Path, docs.Rule]]:
    if isinstance(model, docs.RulesDocument):
        yield from ((("rules", index), rule) for index, rule in enumerate(model.rules))
    elif isinstance(model, docs.AutonomyDocument):
        for name, level in model.autonomy_levels.items():
            yield from ((("autonomy_levels", name, "rules", index), rule) for index, rule in enumerate(level.rules))


def _select_overlapping(topics: Sequence[str], actions: Sequence[docs.ActionEntry]) -> Iterator[docs.ActionEntry]:
    """Yield the entries that may apply to a job on one of these topics."""
    return (entry for entry in actions if any(can_overlap(one, other) for one in topics for other in entry.topics))


def _find_in_rule(path: Path, rule: docs.Rule, actions: Sequence[docs.ActionEntry]) -> Iterator[_Finding]:
    if rule.user_confirms and rule.decision == "require_approval":
        by_agent = [entry for entry in actions if entry.run_by == "agent"]
        if not any(_select_overlapping(rule.match.topics or ["*"], by_agent)):
            why = "because no action of this rule has `run_by: agent`, and only such a job has a user to ask"
            yield _Finding((*path, "user_confirms"), why)


def _warn_of_undeclared_facts(source: Source, path: Path, match: Match, actions: Sequence[docs.ActionEntry]) -> None:
    """Warn about a fact that only the actions of other topics declare. `semantics` warns if no action does."""
    for key in match.get_fact_tests() if match.topics else ():
        fact = split_key(key)[0]
        name = fact if (window := parse_window(fact)) is None else window.fact
        declaring = [entry for entry in actions if name in entry.declarations]
        if declaring and not any(_select_overlapping(match.topics or (), declaring)):
            message = f"no action of this rule's topics declares the fact `{name}`, so the rule never matches"
            fix = "declare it for these topics in actions.yaml"
            source.add_fault((*path, key), message, fix, at_key=True, severity="warning")


def _find_overridden_keys(actions: Sequence[docs.ActionEntry]) -> Iterator[_Finding]:
    """Yield the keys for which earlier entries give another value on all topics of their entry."""
    for key in FIRST_ENTRY_KEYS:
        # Both hold the index of the first entry that sets this key, and the entry's value.
        by_topic: dict[str, tuple[int, object]] = {}
        by_pattern: list[tuple[Glob, tuple[int, object]]] = []
        for index, entry in enumerate(actions):
            if (value := getattr(entry, key)) is None:
                continue
            # A pattern that matches the text of another pattern also matches all of that pattern's topics.
            earlier = [
                by_topic.get(topic) or next((found for glob, found in by_pattern if glob.matches(topic)), None)
                for topic in entry.topics
            ]
            if all(found is not None and found[1] != value for found in earlier):
                name = key
                if key == "effective_pool":
                    name = "pool" if entry.pool else "run_by"
                why = "because an earlier entry sets it for all these topics, and the first entry applies"
                yield _Finding(("actions", index, name), why, "move this entry up, or remove the key")
            for topic in (topic for topic, found in zip(entry.topics, earlier, strict=True) if found is None):
                if "*" in topic:
                    by_pattern.append((Glob(topic), (index, value)))
                else:
                    by_topic[topic] = index, value


def _find_in_actions(actions: Sequence[docs.ActionEntry], *, has_model: bool) -> Iterator[_Finding]:
    readers = [entry for entry in actions if entry.effects or entry.targets]
    with_paths = [entry for entry in actions if entry.effects or any(fact.kind for fact in entry.facts.values())]
    with_phrases = [entry for entry in actions if entry.phrases]
    for index, entry in enumerate(actions):
        path: Path = ("actions", index)
        # `policy draft` sets `known_targets`, `request_from` and `workspace` for `job.NAME.*`, as defaults for a
        # server's present and future tools. These keys are therefore checked only in entries without a wildcard.
        is_specific = not any("*" in topic for topic in entry.topics)
        for key in ("known_targets",) if has_model else ("known_targets", "request_from"):
            if is_specific and getattr(entry, key) and not any(_select_overlapping(entry.topics, readers)):
                yield _Finding((*path, key), "without `targets` or `effects`", "say which arguments name a target")
        if is_specific and entry.workspace and not any(_select_overlapping(entry.topics, with_paths)):
            yield _Finding((*path, "workspace"), "without `effects` or a fact of kind `path`", "add one, or remove it")
        if entry.retry == "safe" and entry.run_by == "agent":
            yield _Finding((*path, "retry"), "because the gate never repeats a job that its agent has started")
        if entry.phrases is False and all(_is_covered(topic, with_phrases) for topic in entry.topics):
            yield _Finding((*path, "phrases"), "because another entry turns it on for these topics")
        for name, target in entry.targets.items():
            if target.is_searched and "optional" in target.model_fields_set and not target.optional:
                yield _Finding((*path, "targets", name, "optional"), f"because `{target.kind}` is always optional")


def _is_covered(topic: str, actions: Sequence[docs.ActionEntry]) -> bool:
    return any(Glob(pattern).matches(topic) for entry in actions for pattern in entry.topics)


def _find_in_agents(document: docs.AgentsDocument, *, has_levels: bool) -> Iterator[_Finding]:
    if document.oidc is not None and not any(agent.subjects for agent in document.agents):
        yield _Finding(("oidc",), "because no agent has `subjects`", "list the subjects of an agent's tokens")
    for index, agent in enumerate(document.agents):
        if agent.initial_level is not None and not has_levels:
            yield _Finding(("agents", index, "initial_level"), "without a document that has `autonomy_levels`")
        if AGENT_POOL in (agent.pools or ()):
            fix = f"remove `{AGENT_POOL}`; with `pools: []` the agent can use no workers"
            yield _Finding(("agents", index, "pools"), "on jobs that the agent runs itself", fix)


def _find_in_bundle(document: docs.BundleDocument, rules: Sequence[docs.Rule]) -> Iterator[_Finding]:
    decisions = {document.default, *(rule.decision for rule in rules if not rule.constraints)}
    if document.default_constraints and "allow_with_constraints" not in decisions:
        why = "because it applies only to `allow_with_constraints` without `constraints`, and no rule has that"
        yield _Finding(("default_constraints",), why, "write the constraints into the rules that need them")
    for name, entry in document.classes.items():
        if document.mode == "observe" and entry.mode == "enforce" and "mode" in entry.model_fields_set:
            fix = "remove `mode: observe` from the bundle, and give it to the other classes"
            yield _Finding(("classes", name, "mode"), "while the whole bundle is in observe mode", fix)


def _find_in_triggers(document: docs.AutonomyDocument) -> Iterator[_Finding]:
    """Yield the demotion triggers that `AutonomyTerms` drops, because it keeps one of each kind."""
    triggers = list(enumerate(document.demotion_triggers))
    rates = sorted(
        (trigger.error_rate_above, trigger.levels_down or 1, index)
        for index, trigger in triggers
        if trigger.error_rate_above is not None
    )
    for *_, index in rates[1:]:
        yield _Finding(("demotion_triggers", index, "error_rate_above"), "because only the lowest rate applies")
    for index in [index for index, trigger in triggers if trigger.drift is not None][1:]:
        yield _Finding(("demotion_triggers", index, "drift"), "because only the first test for drift applies")
    for index, trigger in triggers:
        if trigger.trigger is not None and any(later.trigger == trigger.trigger for _, later in triggers[index + 1 :]):
            yield _Finding(("demotion_triggers", index, "trigger"), f"because `{trigger.trigger}` is listed again")


def _find_in_statistics(document: docs.AutonomyDocument) -> Iterator[_Finding]:
    """Yield the sequential tests that cannot tell a good agent from a bad one."""
    evidence = None if document.promotion_criteria is None else document.promotion_criteria.evidence
    if evidence is not None and evidence.error_rate_expected >= evidence.error_rate_ruled_out:
        why = "as a test unless `error_rate_expected` is lower than `error_rate_ruled_out`"
        yield _Finding(("promotion_criteria", "evidence"), why, "correct the two rates")
    for index, trigger in enumerate(document.demotion_triggers):
        if trigger.drift is not None and trigger.drift.usual_error_rate >= trigger.drift.feared_error_rate:
            why = "as a test unless `usual_error_rate` is lower than `feared_error_rate`"
            yield _Finding(("demotion_triggers", index, "drift"), why, "correct the two rates")


def _find_in_reviewers(document: ReviewersDocument) -> Iterator[_Finding]:
    for index, person in enumerate(document.people):
        if person.email is not None:
            fix = "remove it; mail goes to the addresses in notify.yaml"
            yield _Finding(("people", index, "email"), "because nothing reads a person's address here", fix)


def _find_in_detectors(document: OutputPolicyDocument) -> Iterator[_Finding]:
    for index, entry in enumerate(document.detectors):
        if "confidence" in entry.model_fields_set:
            yield _Finding(("detectors", index, "confidence"), "because every finding of your detector counts")


def _find_in_programs(document: ProgramsDocument) -> Iterator[_Finding]:
    for index, entry in enumerate(document.programs):
        usages = (entry, *entry.variants)
        notation = " ".join(f"{usage.options} {usage.arguments or ''}" for usage in usages)
        if entry.passes_options and "subcommand" not in notation:
            yield _Finding(("programs", index, "passes_options"), "without `arguments: subcommand`")
        if entry.dialect is not None and entry.stdin != "sql" and "sql" not in notation:
            yield _Finding(("programs", index, "dialect"), "because no option, argument or input is SQL")
