"""Compile a bundle: each rule once, and each combination of topic and tags once."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from functools import cache, cached_property, lru_cache
from typing import Any, Final

import msgspec
import rfc8785

from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ReviewerEntry
from sluicegate.policies.documents.login import PageEntry
from sluicegate.policies.output.policy import OutputPolicy, audience_of
from sluicegate.policies.output.review import Review, review
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.parsing.hours import Hours
from sluicegate.policies.people.requests import RequestPolicy
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.rules.actions import DEFAULT_POOL, Action, Actions, remember
from sluicegate.policies.rules.anomaly import Sketch, read_baseline
from sluicegate.policies.rules.constraints import Constraints, ConstraintType, is_tighter_or_equal, merge_constraints
from sluicegate.policies.rules.evaluate import RANKS, Judgement, ResidualRule, Residue, Subject, evaluate
from sluicegate.policies.rules.facts import DONE_BEFORE, tests_of
from sluicegate.policies.rules.index import RuleIndex
from sluicegate.policies.rules.matching import StaticMatch
from sluicegate.policies.rules.windows import Window, window_of, windows_among
from sluicegate.policies.snapshot.load import Bundle, shipped_output_policy
from sluicegate.policies.trust.autonomy import AutonomyTerms
from sluicegate.policies.trust.sampling import AuditTerms
from sluicegate.policies.workflows.library import Workflows
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.records import DecisionWord, RuleError, RuleRef

__all__ = ["DEFAULT_POOL", "Action", "CompiledPolicy", "compile_bundle", "content_hash"]

SIGNATURES_MAX: Final = 4_096
"""How many combinations of topic, tags, level and class are cached."""
DEFAULT_LAYER: Final = "default"
AUTONOMY: Final = "autonomy"
"""The name of the layer with the rules of the agent's level."""
MODE_LAYER: Final = "mode"
ACTIONS_LAYER: Final = "actions"
PAYLOAD_SCHEMA: Final = "payload-schema"
"""The name of the rule that denies a payload which breaks its schema."""
SCHEMA_SAID: Final = "the payload does not match its schema in actions.yaml: "
"""How the reason of such a denial begins."""
REDACTION_MARK: Final = "redaction-mark"
"""The name of the rule that denies a payload with a mark of output review."""
TOOL_CHANGED: Final = "tool-changed"
DEFAULT_CLASS: Final = "default"
WORKFLOWS_OWNER: Final = "workflows"
"""The owner of workflows that are not in `agents.yaml`. It is not a person, so everybody may approve for them."""
OBSERVE: Final = "observe"

_Signature = tuple[str, tuple[str, ...], int, str]


class _Settled(msgspec.Struct, frozen=True):
    """What remains of a bundle for one combination. ``acting`` is None when nothing is in observe mode."""

    whole: Residue
    acting: Residue | None


class _Compiled(msgspec.Struct, frozen=True):
    """A rule: its match for topic and tags, and what remains after they match."""

    match: StaticMatch
    rule: ResidualRule


class _Layer(msgspec.Struct, frozen=True):
    """The rules of one document or level, in order."""

    name: str
    rules: tuple[_Compiled, ...]
    observed: bool
    index: RuleIndex

    def residue(self, topic: str, tags: frozenset[str]) -> tuple[ResidualRule, ...]:
        """The rules that match, up to the first one that compares no facts."""
        found: list[ResidualRule] = []
        for each in self.index.candidates(topic, tags):
            compiled = self.rules[each]
            if compiled.match.fits(topic, tags):
                found.append(compiled.rule)
                if not compiled.rule.tests:
                    break
        return tuple(found)


class CompiledPolicy:
    """A compiled snapshot. Judging is pure; caches do not change results."""

    def __init__(self, bundle: Bundle) -> None:
        settings = bundle.settings
        self.snapshot_name = bundle.snapshot_name
        self.snapshot_digest = bundle.snapshot_digest
        self.constraint_types: Mapping[str, ConstraintType] = bundle.constraint_types
        self.workflows = Workflows(bundle.workflows)
        """All workflows. Each acts as its own agent."""
        self.agents: Mapping[str, docs.AgentEntry] = {agent.id: agent for agent in bundle.agents.agents}
        self.reviewers: Mapping[str, ReviewerEntry] = {person.id: person for person in bundle.reviewers.people}
        self.desk = DeskTerms(bundle.contract, bundle.reviewers)
        """Who may decide by the files alone, and within which limits. `Control.desk` adds who has logged in."""
        self._pages = bundle.reviewers.pages
        self.requests = RequestPolicy(bundle.contract)
        """The settings of requests."""
        self.sign_off: docs.SignOff | None = settings.sign_off
        self.break_glass: docs.BreakGlass | None = settings.break_glass
        observing = [layer.document for layer in bundle.layers.values() if layer.document.mode == OBSERVE]
        self._actions = Actions(bundle.actions, [topic for each in observing for topic in each.observed_topics or ()])
        self.pools: tuple[str, ...] = self._actions.pools
        self._classes = settings.classes
        self._observes = settings.mode == OBSERVE
        self._default_constraints: Constraints = dict(settings.default_constraints)
        self._default = self._default_rule(settings.default)
        self._editable: dict[tuple[str, str, str], frozenset[str]] = {}
        self._layers = tuple(self._compile_layers(bundle))
        self._levels = self._compile_levels(bundle)
        self._levels_observed = bundle.autonomy is not None and bundle.autonomy.document.mode == OBSERVE
        self.autonomy = None if bundle.autonomy is None else AutonomyTerms(bundle.autonomy.document)
        """How levels change; None without an autonomy document."""
        self.audit = None if bundle.audit is None else AuditTerms(bundle.audit.document)
        """Which finished jobs people review; None without an audit document."""
        self.facts_asked = frozenset(fact for _, fact in self._facts_asked())
        """The facts that rules or mandatory reviews use."""
        self.windows: tuple[Window, ...] = windows_among(self.facts_asked)
        self._of_others = [(match, fact) for match, fact in self._facts_asked() if _is_of_others(fact)]
        self.between: Mapping[str, Hours] = settings.between
        """Facts that are true during these hours."""
        self._baseline: Mapping[str, Sketch] = (
            {} if bundle.baseline is None else read_baseline(bundle.baseline.model_dump(exclude={"version"}))
        )
        self._output_document = bundle.output_policy
        self._settled: dict[_Signature, Judgement] = {}
        self._residues: dict[_Signature, _Settled] = {}

    def judge(self, subject: Subject) -> Judgement:
        """The judgement of a subject. Do not change it: equal subjects may share it."""
        judgement = self._judge_by_rules(subject)
        if subject.fault is None and subject.changed_tool is None and not subject.writes_mark:
            return judgement
        for rule, is_observed in _checks_that_apply(subject, self.action(subject.topic)):
            whole = _with_rule(judgement.observed or judgement, rule)
            if is_observed or self.only_observed(subject.agent_class):
                judgement = msgspec.structs.replace(judgement, observed=whole)
            else:
                judgement = msgspec.structs.replace(_with_rule(judgement, rule), observed=judgement.observed and whole)
        return judgement

    def _judge_by_rules(self, subject: Subject) -> Judgement:
        level = subject.level if self._levels is not None else 0
        signature = (subject.topic, subject.risk_tags, level, subject.agent_class if self._classes else "")
        known = self._settled.get(signature)
        if known is not None:
            return known
        settled = self._residues.get(signature)
        if settled is None:
            settled = self._settle(subject, level)
            if not any(rule.tests for layer in settled.whole.layers for rule in layer):
                return remember(self._settled, signature, self._evaluate(settled, subject), SIGNATURES_MAX)
            remember(self._residues, signature, settled, SIGNATURES_MAX)
        return self._evaluate(settled, subject)

    def action(self, topic: str) -> Action:
        """The action of a topic, or the defaults when `actions.yaml` has none."""
        return self._actions.of(topic)

    def review_output(self, content: bytes, topic: str, tenant: str) -> Review:
        """What review decides about the JSON that a job has returned, if it is enforced. Raises nothing."""
        audience = audience_of(self.action(topic).audience)
        return review(content, topic=topic, audience=audience, tenant=tenant, policy=self.output_policy)

    def observes_review(self, topic: str, agent_id: str) -> bool:
        """Whether review only records. `observed_topics` does not turn off a folder's own `output-policy.yaml`."""
        by_layer = self._output_document is None and "audience" in self.action(topic).observed_fields
        return by_layer or self.only_observed(self.class_of(agent_id))

    @cached_property
    def output_policy(self) -> OutputPolicy:
        """The compiled `output-policy.yaml` of the bundle, or the one that comes with Sluicegate."""
        return _shipped() if self._output_document is None else OutputPolicy(self._output_document)

    def agent(self, agent_id: str) -> docs.AgentEntry | None:
        """An enrolled agent. Every workflow is one, and `agents.yaml` may say more about it, such as its level.

        A workflow that was removed still counts, because its runs continue and each of their actions is judged. Only
        the workflow engine has the key to sign as a workflow.
        """
        found = self.agents.get(agent_id)
        return _workflow_agent(agent_id) if found is None and agent_id.startswith(WORKFLOW) else found

    def class_of(self, agent_id: str) -> str:
        """The class of an agent; the default class for an unknown one."""
        agent = self.agent(agent_id)
        return DEFAULT_CLASS if agent is None else agent.agent_class

    def has_confidence(self, agent_class: str) -> bool:
        """Whether agents of a class report a confidence. It is then declared for every topic."""
        entry = self._classes.get(agent_class)
        said = None if entry is None else entry.confidence
        return agent_class != docs.WITHOUT_CONFIDENCE if said is None else said

    @property
    def levels(self) -> tuple[int, ...] | None:
        """The levels in the autonomy document; None without one."""
        return None if self._levels is None else tuple(sorted(self._levels))

    def level(self, agent_id: str, domain: str = "") -> int | None:
        """The first level of an agent: 0 unless `agents.yaml` has another one; None without an autonomy document."""
        if self._levels is None:
            return None
        agent = self.agents.get(agent_id)
        first = None if agent is None else agent.initial_level
        return 0 if first is None else first.domains.get(domain, first.level)

    def domain(self, topic: str) -> str:
        """The domain of a topic, in which agents have their own level; empty for none."""
        return "" if self.autonomy is None else self.autonomy.domain(topic)

    def facts_of_others(self, topic: str) -> frozenset[str]:
        """The facts about other agents' jobs that a rule may need on a topic. Only the desk knows them."""
        return frozenset(fact for match, fact in self._of_others if match.names(topic))

    def baseline(self, topic: str) -> Sketch | None:
        """The common baseline of all agents on a topic, for agents with too little history."""
        return self._baseline.get(topic)

    def page(self, member_id: str, name: str) -> PageEntry:
        """What an enrolled page may do; nothing if `reviewers.yaml` does not list it.

        An operator can give its name to a new key. So where policies need a sign-off, only its member id counts.
        """
        named = self._pages.get(name) if self.sign_off is None else None
        return self._pages.get(member_id) or named or PageEntry()

    def reports_logins(self, member_id: str, name: str, issuer: str) -> bool:
        """Whether an enrolled page may say who has logged in at this provider."""
        return self.desk.oidc is not None and self.desk.oidc.issuer == issuer and self.page(member_id, name).oidc

    def reviewer(self, reviewer_id: str) -> ReviewerEntry | None:
        """A person of `reviewers.yaml`."""
        return self.reviewers.get(reviewer_id)

    def merge_constraints(self, a: Mapping[str, Any], b: Mapping[str, Any]) -> Constraints:
        """The strictest combination of both, with this bundle's constraint types."""
        return merge_constraints(a, b, self.constraint_types)

    def is_tighter_or_equal(self, candidate: Mapping[str, Any], ceiling: Mapping[str, Any]) -> list[str]:
        """The names in ``candidate`` that would loosen ``ceiling``, with this bundle's constraint types."""
        return is_tighter_or_equal(candidate, ceiling, self.constraint_types)

    def residue(self, subject: Subject) -> Residue:
        """The rules that remain for the topic, tags and level of a subject, by layer, including observed ones."""
        return self._settle(subject, subject.level).whole

    # --- settling

    def _evaluate(self, settled: _Settled, subject: Subject) -> Judgement:
        whole = evaluate(settled.whole, subject.facts)
        if settled.acting is None or self.only_observed(subject.agent_class):
            return self._acting(subject, whole)
        acting = evaluate(settled.acting, subject.facts)
        return msgspec.structs.replace(acting, observed=whole)

    def _acting(self, subject: Subject, whole: Judgement) -> Judgement:
        """The part of a judgement that is enforced: everything, or nothing when all is in observe mode."""
        if not self.only_observed(subject.agent_class):
            return whole
        return Judgement(
            decision="ALLOW",
            rules=(_OBSERVED,),
            constraints={},
            missing=whole.missing,
            errors=whole.errors,
            reason=_OBSERVED.reason or "",
            observed=whole,
        )

    def only_observed(self, agent_class: str) -> bool:
        """Whether no rule is enforced for a class of agents."""
        entry = self._classes.get(agent_class)
        return self._observes or (entry is not None and entry.mode == OBSERVE)

    def _settle(self, subject: Subject, level: int) -> _Settled:
        tags = frozenset(subject.risk_tags)
        whole: list[tuple[ResidualRule, ...]] = []
        acting: list[tuple[ResidualRule, ...]] = []
        errors: tuple[RuleError, ...] = ()
        for layer in self._layers_at(level):
            residue = layer.residue(subject.topic, tags)
            if residue:
                whole.append(residue)
                if not layer.observed:
                    acting.append(residue)
        if self._levels is not None and level not in self._levels:
            errors = (RuleError(layer=AUTONOMY, id=f"level_{level}", error=_NO_LEVEL),)
        types, is_observed = self.constraint_types, self.action(subject.topic).is_observed
        default = ResidualRule(_OBSERVED, RANKS["ALLOW"], (), {}) if is_observed else self._default
        return _Settled(
            Residue(tuple(whole), self._default, types, errors),
            Residue(tuple(acting), default, types, errors) if is_observed or len(acting) < len(whole) else None,
        )

    def _layers_at(self, level: int) -> Iterator[_Layer]:
        """The layers sorted by name, including the layer `autonomy` for the agent's level."""
        own = (
            None
            if self._levels is None
            else self._levels.get(level) or _no_level(level, observed=self._levels_observed)
        )
        for layer in self._layers:
            if own is not None and own.name < layer.name:
                yield own
                own = None
            yield layer
        if own is not None:
            yield own

    # --- compiling

    def _compile_layers(self, bundle: Bundle) -> Iterator[_Layer]:
        for name, layer in sorted(bundle.layers.items()):
            plain = _plain(bundle, layer.file)["rules"]
            rules = tuple(
                self._compile(name, f"{name}/{index}", rule, plain[index])
                for index, rule in enumerate(layer.document.rules)
            )
            yield _layer(name, rules, observed=layer.document.mode == OBSERVE)

    def _compile_levels(self, bundle: Bundle) -> dict[int, _Layer] | None:
        if bundle.autonomy is None:
            return None
        document = bundle.autonomy.document
        plain = _plain(bundle, bundle.autonomy.file)["autonomy_levels"]
        levels: dict[int, _Layer] = {}
        for key, level in document.autonomy_levels.items():
            rules = tuple(
                self._compile(AUTONOMY, f"{key}/{index}", rule, plain[key]["rules"][index])
                for index, rule in enumerate(level.rules)
            )
            levels[int(key.removeprefix("level_"))] = _layer(AUTONOMY, rules, observed=document.mode == OBSERVE)
        return levels

    def editable(self, rules: Iterable[RuleRef]) -> tuple[str, ...]:
        """The payload paths that a person who approves may change: those that all these rules allow."""
        permitted = [self._editable.get((rule.layer, rule.id, rule.content_hash), frozenset()) for rule in rules]
        return tuple(sorted(frozenset.intersection(*permitted))) if permitted else ()

    def _facts_asked(self) -> Iterator[tuple[StaticMatch, str]]:
        for layer in (*self._layers, *(self._levels or {}).values()):
            for each in layer.rules:
                for test in each.rule.tests:
                    yield each.match, test.fact
        for fact in (*(() if self.audit is None else self.audit.facts_asked), *self.requests.facts_asked):
            yield StaticMatch(), fact

    def _compile(self, layer: str, name: str, rule: docs.Rule, plain: Any) -> _Compiled:
        match = rule.match
        word = DECISIONS[rule.decision]
        constraints = dict(rule.constraints)
        if word == "ALLOW_WITH_CONSTRAINTS" and not constraints:
            constraints = self._default_constraints
        ref = RuleRef(
            layer=layer, id=rule.id or name, content_hash=content_hash(plain), decision=word, reason=rule.reason
        )
        self.requests.learn(ref, rule)
        if rule.editable:
            self._editable[ref.layer, ref.id, ref.content_hash] = frozenset(rule.editable)
        return _Compiled(
            StaticMatch.of(match), ResidualRule(ref, RANKS[word], tests_of(match.fact_tests()), constraints)
        )

    def _default_rule(self, default: str) -> ResidualRule:
        word = DECISIONS[default]
        ref = _own_rule(DEFAULT_LAYER, DEFAULT_LAYER, word, "no rule matches")
        constraints = self._default_constraints if word == "ALLOW_WITH_CONSTRAINTS" else {}
        return ResidualRule(ref, RANKS[word], (), constraints)


def _is_of_others(fact: str) -> bool:
    """Whether a fact depends on the jobs of other agents."""
    window = window_of(fact)
    return fact == DONE_BEFORE or (window is not None and window.over != "agent")


def compile_bundle(bundle: Bundle) -> CompiledPolicy:
    """Compile a valid bundle. Raises nothing."""
    return CompiledPolicy(bundle)


@lru_cache(maxsize=1_024)
def _workflow_agent(agent_id: str) -> docs.AgentEntry:
    """A workflow as an agent, when it is not in `agents.yaml`."""
    said = {"id": f"{WORKFLOW}any", "owner": WORKFLOWS_OWNER, "version": "1", "class": docs.WITHOUT_CONFIDENCE}
    entry = docs.AgentEntry.model_validate({**said, "key": {"kind": "hmac"}})
    return entry.model_copy(update={"id": agent_id})  # the name may come from an invented key id, so it is not checked


@cache
def _shipped() -> OutputPolicy:
    return OutputPolicy(shipped_output_policy())


def content_hash(rule: Any) -> str:
    """SHA-256, 64 hex digits, of the RFC 8785 JSON of a rule as written in its document."""
    return hashlib.sha256(rfc8785.dumps(rule)).hexdigest()


_NO_LEVEL: Final = "the autonomy document does not define this level"


def _own_rule(layer: str, name: str, word: DecisionWord, reason: str) -> RuleRef:
    """A built-in rule. Its hash covers its name."""
    content = {layer: name} if layer != DEFAULT_LAYER else {"default": word.lower()}
    return RuleRef(layer=layer, id=name, content_hash=content_hash(content), decision=word, reason=reason)


_OBSERVED: Final = _own_rule(MODE_LAYER, OBSERVE, "ALLOW", "policy is only observed here")


def _checks_that_apply(subject: Subject, action: Action) -> Iterator[tuple[RuleRef, bool]]:
    """The built-in rules that match, each with whether it is only observed for this topic."""
    if subject.changed_tool is not None:
        reason = "The tool's definition has changed since it was allowed; `tool_changed` in the context shows how"
        rule = _own_rule(ACTIONS_LAYER, TOOL_CHANGED, "REQUIRE_APPROVAL", reason)
        # With the hash, an approval that also covers later calls ends at the next change.
        rule.content_hash = subject.changed_tool
        yield rule, "tool_definition" in action.observed_fields
    if subject.writes_mark:
        reason = (
            "the payload has a mark that output review put in place of a value; writing it would destroy that value"
        )
        yield _own_rule(ACTIONS_LAYER, REDACTION_MARK, "DENY", reason), action.is_observed
    if subject.fault is not None:
        rule = _own_rule(ACTIONS_LAYER, PAYLOAD_SCHEMA, "DENY", f"{SCHEMA_SAID}{subject.fault}")
        yield rule, "payload_schema" in action.observed_fields


def _with_rule(judgement: Judgement, rule: RuleRef) -> Judgement:
    """A judgement with one more built-in rule. A payload that breaks its schema is denied for that alone."""
    reason = rule.reason or ""
    if judgement.decision == "DENY" and rule.id != PAYLOAD_SCHEMA:
        return judgement
    if rule.decision == "DENY":
        return Judgement(decision="DENY", rules=(rule,), constraints={}, missing=(), errors=(), reason=reason)
    if judgement.decision == rule.decision:
        return msgspec.structs.replace(
            judgement, rules=(rule, *judgement.rules), reason=f"{reason}; {judgement.reason}"
        )
    return msgspec.structs.replace(judgement, decision=rule.decision, rules=(rule,), reason=reason)


def _no_level(level: int, *, observed: bool) -> _Layer:
    """The layer for an undefined level: a person decides."""
    ref = _own_rule(AUTONOMY, f"level_{level}", "REQUIRE_APPROVAL", _NO_LEVEL)
    rule = ResidualRule(ref, RANKS["REQUIRE_APPROVAL"], (), {})
    return _layer(AUTONOMY, (_Compiled(StaticMatch(), rule),), observed=observed)


def _layer(name: str, rules: tuple[_Compiled, ...], *, observed: bool) -> _Layer:
    index = RuleIndex()
    for number, each in enumerate(rules):
        match = each.match
        index.add(number, [glob.pattern for glob in match.globs], match.any_tags, match.all_tags)
    return _Layer(name, rules, observed, index)


def _plain(bundle: Bundle, file: str) -> Any:
    """A document as written, for hashes."""
    return bundle.documents[file]
