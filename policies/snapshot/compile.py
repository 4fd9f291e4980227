"""Compile a validated policy folder (a bundle) to a `CompiledPolicy`, which judges intents. Pure.

    >>> from sluicegate.policies.snapshot.load import parse_bundle
    >>> refunds = '''
    ... rules:
    ...   - { id: large, match: { topics: [job.refund], amount_usd_above: 100 }, decision: require_approval }
    ...   - { id: small, match: { topics: [job.refund] }, decision: allow }
    ... '''
    >>> policy = compile_bundle(parse_bundle({"refunds.yaml": refunds}))
    >>> judgement = policy.judge(Subject("job.refund", (), "support-bot", facts={"amount_usd": 500}))
    >>> judgement.decision, judgement.reason
    ('REQUIRE_APPROVAL', 'The policy asks a person about job.refund when amount_usd above 100')

`CompiledPolicy.judge` works in three steps:

1. It filters the rules of each layer by the job's topic and tags. The remaining rules, the *residue*, are cached, so
   this is done only once for each combination of topic, tags, autonomy level and agent class.
2. `rules.evaluate` compares the residue with the job's facts. If no remaining rule compares facts, the judgement itself
   is cached.
3. It applies the built-in rules, which for example deny a payload that breaks the schema of its action.

Rules in observe mode do not change the decision. `Judgement.observed` says what would happen if they were enforced.

`CompiledPolicy` also gives the processors the other parts of the policy, such as agents, reviewers and workflows.
"""

from __future__ import annotations

import base64
import copy
import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache, cached_property, lru_cache
from typing import Any, Final, TypeVar

import msgspec
import rfc8785

from sluicegate.policies.calls.effects import TAGS
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.targets import TargetList
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ReviewerEntry
from sluicegate.policies.documents.login import TicketSystemEntry, WebHostEntry
from sluicegate.policies.documents.output import MESSAGE_TAG, AudienceKind
from sluicegate.policies.output.policy import OutputPolicy, parse_audience
from sluicegate.policies.output.review import NO_BACKGROUND, UNREAD, Background, Review, review, review_step_output
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.parsing.hours import Hours
from sluicegate.policies.parsing.work import uncounted
from sluicegate.policies.people.requests import FAILED_LOOKUP, OUTBOUND, RequestedAction, RequestPolicy, is_review_rule
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.rules.actions import DEFAULT_POOL, Action, Actions, put_in_cache
from sluicegate.policies.rules.anomaly import Sketch, read_baseline
from sluicegate.policies.rules.claims import (
    find_sure_confidence,
    iter_unclaimed,
    join_judgements,
    remove_assurance,
    select_assurance_tests,
)
from sluicegate.policies.rules.conditions import AGENT_FACTS, CompiledCondition
from sluicegate.policies.rules.constraints import (
    Constraints,
    ConstraintType,
    find_loosened_constraints,
    merge_constraints,
)
from sluicegate.policies.rules.evaluate import (
    RANKS,
    FactValue,
    Judgement,
    ResidualRule,
    Residue,
    Subject,
    evaluate,
    find_missing_facts,
)
from sluicegate.policies.rules.facts import DONE_BEFORE, LOOKUP_FAILED, FactTest, compile_fact_tests
from sluicegate.policies.rules.formatting import clip, describe_match
from sluicegate.policies.rules.index import RuleIndex
from sluicegate.policies.rules.lookups import has_become_worse, soften_denials
from sluicegate.policies.rules.matching import StaticMatch
from sluicegate.policies.rules.windows import Window, parse_window, parse_windows
from sluicegate.policies.snapshot.agent_parts import AgentsPart, merge_agents
from sluicegate.policies.snapshot.load import (
    Bundle,
    load_parts,
    load_shipped_output_policy,
    name_snapshot,
    parse_published,
    parse_rules,
)
from sluicegate.policies.trust.autonomy import AutonomyTerms
from sluicegate.policies.trust.sampling import AuditTerms
from sluicegate.policies.workflows.library import Workflows
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW
from sluicegate.schemas.paths import ALL_ENTRIES
from sluicegate.schemas.probe_events import Score
from sluicegate.schemas.queue_renames import QueueLayout
from sluicegate.schemas.records import DecisionKind, EarlierAgent, Permit, RuleError, RuleRef
from sluicegate.schemas.snapshot_parts import Parts, compute_digest

__all__ = ["DEFAULT_POOL", "Action", "CompiledPolicy", "compile_bundle", "compile_published", "content_hash"]

RULE_CACHE_SIZE: Final = 4_096
"""How many combinations of topic, tags, level and class are cached."""
_CHAT_TIERS: Final = ("none", "low", "medium", "high")
E = TypeVar("E")
DEFAULT_LAYER: Final = "default"
AUTONOMY: Final = "autonomy"
"""The name of the layer with the rules of the agent's level."""
MODE_LAYER: Final = "mode"
ACTIONS_LAYER: Final = "actions"
PAYLOAD_SCHEMA: Final = "payload-schema"
"""The name of the rule that denies a payload which breaks its schema."""
SCHEMA_REASON_PREFIX: Final = "the payload does not match its schema in actions.yaml: "
"""How the reason of such a denial begins."""
REDACTION_MARK: Final = "redaction-mark"
"""The name of the rule that denies a payload that contains a redaction mark from output review."""
TOOL_CHANGED: Final = "tool-changed"
"""The name of the rule that requires approval if a tool's definition differs from the one in `actions.yaml`."""
POOL_NOT_LISTED: Final = "pool-not-listed"
"""The name of the rule that denies a job whose pool is not among the `pools` of its agent."""
DEFAULT_CLASS: Final = "default"
WORKFLOWS_OWNER: Final = "workflows"
"""The owner of workflows that are not in `agents.yaml`. It is not a person, so everybody may approve for them."""
OBSERVE: Final = "observe"

_CacheKey = tuple[str, tuple[str, ...], int, str]
_MADE_REASON_CHARS_MAX: Final = 300


class _Residues(msgspec.Struct, frozen=True):
    """The rules left for one cache key. ``enforced_rules`` is None if nothing is observed."""

    all_rules: Residue
    enforced_rules: Residue | None


class _CompiledRule(msgspec.Struct, frozen=True):
    """A compiled rule: its match on topic and tags, and the part that is evaluated against facts."""

    match: StaticMatch
    rule: ResidualRule


class _Layer(msgspec.Struct, frozen=True):
    """The rules of one document or level, in order."""

    name: str
    rules: tuple[_CompiledRule, ...]
    observed: bool
    index: RuleIndex

    def iter_matching_rules(self, topic: str, tags: frozenset[str]) -> Iterator[ResidualRule]:
        """Yield the rules that match, in order."""
        candidates = (self.rules[rule_index] for rule_index in self.index.find_candidates(topic, tags))
        return (compiled.rule for compiled in candidates if compiled.match.matches(topic, tags))

    def filter_rules(self, topic: str, tags: frozenset[str]) -> tuple[ResidualRule, ...]:
        """Return the rules that match, up to the first one that compares no facts."""
        matching: list[ResidualRule] = []
        for rule in self.iter_matching_rules(topic, tags):
            matching.append(rule)
            if not rule.tests:
                break
        return tuple(matching)


class CompiledPolicy:
    """A compiled snapshot. Judging is pure; caches do not change results."""

    def __init__(self, bundle: Bundle) -> None:
        settings = bundle.settings
        self.snapshot_name, self.snapshot_digest = bundle.snapshot_name, bundle.snapshot_digest
        self.constraint_types: Mapping[str, ConstraintType] = bundle.constraint_types
        self.workflows = Workflows(bundle.workflows)
        """All workflows. Each acts as its own agent."""
        self.agents: Mapping[str, docs.AgentEntry] = {agent.id: agent for agent in bundle.agents.agents}
        self.checked_parts: Sequence[AgentsPart] = bundle.checked_parts
        self.reviewers: Mapping[str, ReviewerEntry] = {person.id: person for person in bundle.reviewers.people}
        self.desk = DeskTerms(bundle.contract, bundle.reviewers, probes=bundle.probes.probes if bundle.probes else None)
        """Who may decide according to the policy files, and their limits. `Control.desk` adds OIDC logins."""
        self._reviewers_document, self.token_issuer = bundle.reviewers, bundle.agents.oidc
        self.requests = RequestPolicy(bundle.contract, bundle.reviewers.queues)
        """The settings of requests."""
        self.sign_off: docs.SignOff | None = settings.sign_off
        self.break_glass: docs.BreakGlass | None = settings.break_glass
        self._chat_tiers = _CHAT_TIERS[: _CHAT_TIERS.index(settings.chat_tier_max) + 1]
        self.permits = settings.permits
        """What permits may lift where a rule does not say."""
        observing = [layer.document for layer in bundle.layers.values() if layer.document.mode == OBSERVE]
        self._actions = Actions(
            bundle.actions, [topic for one in observing for topic in one.observed_topics or ()], self.workflows.topics
        )
        self.pools: tuple[str, ...] = self._actions.pools
        self._classes, self._is_observe_mode = settings.classes, settings.mode == OBSERVE
        self._default_constraints: Constraints = dict(settings.default_constraints)
        self._default = self._make_default_rule(settings.default)
        self._written_rules: dict[str, docs.Rule] = {}
        """The rules that have a `message` or `editable` paths, by their key."""
        self._layers = tuple(self._compile_layers(bundle))
        self._levels = self._compile_levels(bundle)
        self._levels_observed = bundle.autonomy is not None and bundle.autonomy.document.mode == OBSERVE
        self.autonomy = None if bundle.autonomy is None else AutonomyTerms(bundle.autonomy.document)
        """How levels change; None without an autonomy document."""
        self.audit = None if bundle.audit is None else AuditTerms(bundle.audit.document)
        """Which finished jobs people review; None without an audit document."""
        self.used_facts = frozenset(fact for _, fact in self._iter_used_facts())
        """The facts that rules or mandatory reviews use."""
        self.windows: tuple[Window, ...] = parse_windows(self.used_facts)
        self._cross_agent_facts = [
            (match, fact) for match, fact in self._iter_used_facts() if _is_cross_agent_fact(fact)
        ]
        self.between: Mapping[str, Hours] = settings.between
        """Facts that are true during these hours."""
        self._baseline: Mapping[str, Sketch] = (
            {} if bundle.baseline is None else read_baseline(bundle.baseline.model_dump(exclude={"version"}))
        )
        self.knowledge = Knowledge(bundle.programs)
        """What is known about programs and files."""
        self.front_end_keys = {name: base64.b64decode(key) for name, key in settings.front_ends.items()}
        self._lists, self._contacts = bundle.lists, settings.contacts
        self._conditions, self._message_tags = _compile_conditions(bundle), _list_message_tags(bundle)
        self._conditions_cache: dict[str, list[CompiledCondition]] = {}
        self._target_lists: dict[tuple[str, ...], TargetList] = {}
        self._output_document = bundle.output_policy
        self._judgement_cache: dict[_CacheKey, Judgement] = {}
        self._residue_cache: dict[_CacheKey, _Residues] = {}

    @property
    def contacts(self) -> Sequence[str]:
        """The company's own contact details."""
        return self._contacts

    @property
    def looked_up_facts(self) -> frozenset[str]:
        """The names of the facts that any action looks up."""
        return self._actions.looked_up_facts

    @property
    def has_scanners(self) -> bool:
        """Whether any action has a scanner for its outbound text."""
        return self._actions.has_scanners

    def with_agents(self, name: str, digest: str, parts: Sequence[AgentsPart]) -> CompiledPolicy:
        """Return the snapshot that has these rules and the agents of ``parts``. It shares the rules' caches."""
        policy = copy.copy(self)
        vars(policy).pop("agents_by_subject", None)
        policy.snapshot_name, policy.snapshot_digest = name, digest
        # While a policy refers to its parts, `load_agents_part` does not check them again.
        policy.agents, policy.checked_parts = merge_agents(parts), parts
        return policy

    def judge(self, subject: Subject) -> Judgement:
        """Evaluate the policy for a subject. Do not mutate the result: it may be cached and shared."""
        judgement = self._judge_with_and_without_claims(subject)
        for level in subject.earlier_levels:
            at_level = self._judge_with_and_without_claims(msgspec.structs.replace(subject, level=level))
            judgement = join_judgements(judgement, at_level, self._rules_by_key, self.constraint_types)
        if subject.topic in self.workflows.topics and not self.can_call_workflow(subject.agent_id, subject.topic):
            return _add_built_in_rule(judgement, _WORKFLOW_NOT_LISTED)
        agent = self.agents.get(subject.agent_id)
        pools = None if agent is None else agent.pools
        lacks_facts = subject.facts.get(LOOKUP_FAILED, False) is not False
        is_suspect = subject.has_redaction_mark or subject.is_unread or subject.finding_classes or lacks_facts
        if subject.fault is None and subject.changed_tool is None and not is_suspect and pools is None:
            return judgement
        for rule, is_observed in _match_built_in_rules(subject, self.get_action(subject.topic), pools):
            full_judgement = _add_built_in_rule(judgement.observed or judgement, rule)
            if is_observed or self.is_only_observed(subject.agent_class):
                judgement = msgspec.structs.replace(judgement, observed=full_judgement)
            else:
                enforced = _add_built_in_rule(judgement, rule)
                # `observed` stays None if nothing is in observe mode.
                judgement = msgspec.structs.replace(enforced, observed=judgement.observed and full_judgement)
        return judgement

    def can_call_workflow(self, agent_id: str, topic: str) -> bool:
        """Return whether a topic starts a workflow that an agent may start. A workflow uses a `subworkflow` instead."""
        name = self.workflows.find_by_topic(topic)
        return name is not None and not agent_id.startswith(WORKFLOW) and self.workflows.can_start(agent_id, name)

    def bind_to_earlier(self, subject: Subject, agents: Iterable[EarlierAgent]) -> Subject:
        """Return a subject that is also judged at the levels of these agents, unless they are only observed."""
        enforced = (one for one in agents if not self.is_only_observed(self.get_agent_class(one.agent_id)))
        levels = {one.level or 0 for one in (agents if self.is_only_observed(subject.agent_class) else enforced)}
        return msgspec.structs.replace(subject, earlier_levels=tuple(sorted(levels))) if self._levels else subject

    def list_derivable_tags(self, topic: str) -> set[str]:
        """Return the risk tags that the content of a job on this topic can give."""
        action = self.get_action(topic)
        tags = self.list_message_tags(topic).union(TAGS if action.reads_arguments else ())
        return tags | self.output_policy.phrase_classes if action.phrases else tags

    @property
    def tests_messages(self) -> bool:
        """Whether the policy tests the incoming message of any topic."""
        return bool(self._message_tags)

    def list_message_tags(self, topic: str) -> set[str]:
        """Return the tags for phrases in the incoming message that the policy tests on this topic.

        The call of a workflow is read for all of them, because its run hands them to its steps.
        """
        return {
            tag
            for match, tag in self._message_tags
            if (match.matches_topic(topic) or topic in self.workflows.topics)
            and tag.removeprefix(MESSAGE_TAG) in self.output_policy.phrase_classes
        }

    def get_message(self, rules: Iterable[RuleRef], facts: Mapping[str, FactValue]) -> str:
        """Return the `message` of these rules for the model. A rule that may not really match says nothing."""
        messages = []
        for rule in rules:
            if (written := self._written_rules.get(rule.key)) is None or written.message is None:
                continue
            compiled = self._rules_by_key[rule.key]
            if rule.decision == compiled.ref.decision and find_missing_facts(compiled.tests, facts) == ():
                messages.append(written.message)
        return " ".join(dict.fromkeys(messages))

    def has_worse_facts(self, subject: Subject, approved: Mapping[str, FactValue]) -> bool:
        """Return whether a subject's looked-up facts are worse than those on which its job was ``approved``."""
        residues = (self._compute_residues(subject, level) for level in {subject.level, *subject.earlier_levels})
        rules = (rule for residue in residues for layer in residue.all_rules.layers for rule in layer)
        return has_become_worse(rules, approved, subject.facts)

    def _judge_with_and_without_claims(self, subject: Subject) -> Judgement:
        judgement = self._judge_with_hidden_rules(subject)
        for unclaimed in iter_unclaimed(subject, self._sure_confidence):
            other = self._judge_with_hidden_rules(unclaimed)
            # A policy that gives an action no tags relies on the agent's, so it means them to replace its fallback.
            relies_on_tags = subject.risk_tags and not unclaimed.risk_tags
            if not (relies_on_tags and all(map(self._is_fallback, other.rules))):
                judgement = join_judgements(judgement, other, self._rules_by_key, self.constraint_types)
        return judgement

    def _judge_with_hidden_rules(self, subject: Subject) -> Judgement:
        """Judge by the rules, and add a requirement that a high confidence or a further layer would hide."""
        judgement = self._judge_by_rules(subject)
        if self._assurance_tests and (facts := remove_assurance(subject.facts, self._assurance_tests)) is not None:
            other = self._judge_by_rules(msgspec.structs.replace(subject, facts=facts))
            judgement = self._join_unless_fallback(judgement, other)
        if judgement.decision == "REQUIRE_APPROVAL" and self._hides_routed_default(subject, judgement):
            judgement = msgspec.structs.replace(judgement, rules=(*judgement.rules, self._default.ref))
        return judgement

    def _join_unless_fallback(self, judgement: Judgement, other: Judgement) -> Judgement:
        observed = judgement.observed and self._join_unless_fallback(judgement.observed, other.observed or other)
        if RANKS[other.decision] >= RANKS["REQUIRE_APPROVAL"] and not all(map(self._is_fallback, other.rules)):
            judgement = join_judgements(judgement, other, self._rules_by_key, self.constraint_types)
        return msgspec.structs.replace(judgement, observed=observed)

    def _hides_routed_default(self, subject: Subject, judgement: Judgement) -> bool:
        """Return whether rules with their own people have replaced a default that one of the `routes` would apply to.

        A layer that only allows small payments relies on the default for large ones, whatever other layers ask.
        """
        requests, default = self.requests, self._default.ref
        if default.decision != "REQUIRE_APPROVAL":
            return False
        if not all(requests.get_rule_settings(rule).names_people for rule in judgement.rules):
            return False
        if not requests.may_be_routed(RequestedAction.from_subject(subject)):
            return False
        residues = self._compute_residues(subject, subject.level)
        residue, deciding = residues.enforced_rules or residues.all_rules, {rule.layer for rule in judgement.rules}
        others = tuple(layer for layer in residue.layers if layer[0].ref.layer not in deciding)
        can_allow = any(rule.rank < RANKS["REQUIRE_APPROVAL"] for layer in others for rule in layer)
        return can_allow and default in evaluate(msgspec.structs.replace(residue, layers=others), subject.facts).rules

    @cached_property
    def _assurance_tests(self) -> list[FactTest]:
        return select_assurance_tests(test for rule in self._rules_by_key.values() for test in rule.tests)

    @cached_property
    def _sure_confidence(self) -> float:
        return find_sure_confidence(test for rule in self._rules_by_key.values() for test in rule.tests)

    def _is_fallback(self, ref: RuleRef) -> bool:
        settings = self.requests.get_rule_settings(ref)
        return not (self._rules_by_key.get(ref.key, self._default).tests or settings.route or settings.any_of)

    def _judge_by_rules(self, subject: Subject) -> Judgement:
        level = subject.level if self._levels is not None else 0
        cache_key = (subject.topic, subject.risk_tags, level, subject.agent_class if self._classes else "")
        cached = self._judgement_cache.get(cache_key)
        if cached is not None:
            return cached
        residues = self._residue_cache.get(cache_key)
        if residues is None:
            residues = self._compute_residues(subject, level)
            if not any(rule.tests for layer in residues.all_rules.layers for rule in layer):
                # No rule compares facts, so every subject with this key gets the same judgement.
                judgement = self._evaluate(residues, subject)
                return put_in_cache(self._judgement_cache, cache_key, judgement, RULE_CACHE_SIZE)
            put_in_cache(self._residue_cache, cache_key, residues, RULE_CACHE_SIZE)
        return self._evaluate(residues, subject)

    def list_matching_rules(self, subject: Subject, layer_name: str) -> list[ResidualRule]:
        """Return all rules of a layer that match a subject's topic and tags, in order. Their facts are not compared."""
        layers = (layer for layer in self._iter_layers(subject.level) if layer.name == layer_name)
        tags = frozenset(subject.risk_tags)
        return [rule for layer in layers for rule in layer.iter_matching_rules(subject.topic, tags)]

    def may_ask(self, topic: str, tags: tuple[str, ...]) -> bool:
        """Return whether a rule can require approval for a job with these tags, at some level and for some facts."""
        if (cached := self._may_ask_cache.get((topic, tags))) is not None:
            return cached
        by_level = [self._compute_residues(Subject(topic, tags, ""), level) for level in self._levels or (0,)]
        residues = [residue for one in by_level for residue in (one.all_rules, one.enforced_rules) if residue]
        return put_in_cache(self._may_ask_cache, (topic, tags), any(map(_may_ask, residues)), RULE_CACHE_SIZE)

    @cached_property
    def _may_ask_cache(self) -> dict[tuple[str, tuple[str, ...]], bool]:
        return {}

    def has_rule_with_permit(self, topic: str) -> bool:
        """Return whether a rule for this job topic has a `permit` of its own."""
        return any(match.matches_topic(topic) for match, _ in self._rule_permits)

    @cached_property
    def _rule_permits(self) -> list[tuple[StaticMatch, Permit]]:
        rules = (rule for layer in (*self._layers, *(self._levels or {}).values()) for rule in layer.rules)
        permits = ((rule.match, self.requests.get_rule_settings(rule.rule.ref).permit) for rule in rules)
        return [(match, permit) for match, permit in permits if permit is not None]

    @property
    def permit_sec_max(self) -> float:
        """The longest time that any permit can last, in seconds."""
        of_rules = (permit.lasts_sec for _, permit in self._rule_permits)
        return max(self.permits.lasts_sec, self.permits.conversation_sec, *of_rules)

    def may_decide_in_chat(self, kind: str, tier: str) -> bool:
        """Return whether a request may be shown and decided in a chat. Only requests about an intent qualify."""
        return kind == "intent" and tier in self._chat_tiers

    def get_action(self, topic: str) -> Action:
        """Return the action of a topic, or the defaults when `actions.yaml` has none."""
        return self._actions.for_topic(topic)

    def get_conditions(self, topic: str) -> list[CompiledCondition]:
        """Return the conditions on text to evaluate for a topic: a match uses them there, and their fact exists."""
        if (cached := self._conditions_cache.get(topic)) is not None or not self._conditions:
            return cached or []
        action = self.get_action(topic)
        kinds = {} if action.lookup is None else action.lookup.kinds
        facts = {*AGENT_FACTS, *action.text_facts, *(name for name, kind in kinds.items() if kind == "text")}
        needed = [
            compiled
            for compiled, matches in self._conditions
            if compiled.condition.fact in facts and any(match.matches_topic(topic) for match in matches)
        ]
        return put_in_cache(self._conditions_cache, topic, needed, RULE_CACHE_SIZE)

    def get_target_list(self, action: Action) -> TargetList:
        """Return the targets in the lists that an action names under `known_targets`."""
        names = action.known_targets
        if (cached := self._target_lists.get(names)) is not None:
            return cached
        with uncounted():
            listed = TargetList(entry for name in names for entry in self._lists[name])
        return put_in_cache(self._target_lists, names, listed, RULE_CACHE_SIZE)

    def review_output(
        self,
        content: bytes,
        topic: str,
        tenant: str,
        background: Background = NO_BACKGROUND,
        audience: AudienceKind | None = None,
    ) -> Review:
        """Review the JSON output of a job as if review were enforced, by default for its action's audience.

        Raises nothing.
        """
        audience = audience or parse_audience(self.get_action(topic).audience)
        background = msgspec.structs.replace(background, contacts=self.contacts)
        return review(
            content, topic=topic, audience=audience, tenant=tenant, policy=self.output_policy, background=background
        )

    def review_step_output(
        self, content: bytes, topic: str, tenant: str, background: Background = NO_BACKGROUND
    ) -> Review:
        """Review the JSON output of a workflow's step, which no agent reads. Raises nothing."""
        return review_step_output(content, topic=topic, tenant=tenant, policy=self.output_policy, background=background)

    def review_quotation(self, value: Any, topic: str = "") -> Review:
        """Review a JSON value from an agent that a report, a permit or a policy file is about to quote."""
        content = json.dumps(value).encode()
        return review(content, topic=topic, audience="agent", tenant=None, policy=self.output_policy, is_quotation=True)

    def has_secret(self, value: Any) -> bool:
        """Return whether a JSON value has a key, a password or a card number."""
        return self.review_quotation(value).decision != "ALLOW"

    def is_review_observed(self, topic: str, agent_id: str) -> bool:
        """Return whether output review only records. `observed_topics` never disables a custom output policy."""
        by_layer = self._output_document is None and "audience" in self.get_action(topic).observed_fields
        return by_layer or self.is_only_observed(self.get_agent_class(agent_id))

    @cached_property
    def output_policy(self) -> OutputPolicy:
        """The compiled `output-policy.yaml` of the bundle, or the one that comes with Sluicegate."""
        return (
            _compile_shipped_output_policy() if self._output_document is None else OutputPolicy(self._output_document)
        )

    @cached_property
    def rule_keys(self) -> frozenset[str]:
        """The `key` of each rule, and that of the default."""
        return frozenset(self._rules_by_key)

    @cached_property
    def _rules_by_key(self) -> Mapping[str, ResidualRule]:
        layers = (*self._layers, *(self._levels or {}).values())
        rules = [self._default, *(compiled.rule for layer in layers for compiled in layer.rules)]
        return {rule.ref.key: rule for rule in rules}

    def list_tested_facts(self, rules: Iterable[str]) -> list[str]:
        """Return the facts that these rules test. Each rule is written as `LAYER/ID`, and unknown ones are skipped."""
        return [*dict.fromkeys(fact for rule in rules for fact in self._tested_facts.get(rule, ()))]

    @cached_property
    def _tested_facts(self) -> Mapping[str, list[str]]:
        rules = self._rules_by_key.values()
        return {f"{rule.ref.layer}/{rule.ref.id}": [test.fact for test in rule.tests] for rule in rules}

    @cached_property
    def queue_layout(self) -> QueueLayout:
        """The queues and what names them, from which the desk tells that a queue was renamed."""
        queues = sorted(self._reviewers_document.queues.items())
        return QueueLayout(
            {name: [*queue.members] for name, queue in queues},
            {name: queue.escalates_to for name, queue in queues if queue.escalates_to},
            dict(sorted(self.requests.references.items())),
        )

    @cached_property
    def _time_facts(self) -> list[tuple[StaticMatch, str]]:
        return [(match, fact) for match, fact in self._iter_used_facts() if fact in self.between]

    def get_time_windows(self, topic: str) -> dict[str, Hours]:
        """Return the entries of `between` on which a decision about this job topic can depend."""
        return {fact: self.between[fact] for match, fact in self._time_facts if match.matches_topic(topic)}

    def is_score_current(self, score: Score) -> bool:
        """Return whether a model's score belongs to this policy, which must have the same model and the same rule."""
        model = self.desk.models.get(score.name)
        return model is not None and model.digest == score.terms_digest and score.rule in self.rule_keys

    def get_agent(self, agent_id: str) -> docs.AgentEntry | None:
        """Return an enrolled agent, or None.

        Every workflow counts as an enrolled agent, and `agents.yaml` may add details such as its level. A workflow that
        was removed still counts, because its runs continue and each of their actions is judged. Only the workflow
        engine has the key to sign as a workflow.
        """
        entry = self.agents.get(agent_id)
        return _make_workflow_agent(agent_id) if entry is None and agent_id.startswith(WORKFLOW) else entry

    def get_agent_class(self, agent_id: str) -> str:
        """Return the class of an agent; the default class for an unknown one."""
        agent = self.get_agent(agent_id)
        return DEFAULT_CLASS if agent is None else agent.agent_class

    def has_confidence(self, agent_class: str) -> bool:
        """Return whether agents of a class report a confidence. If so, `confidence` is a fact of every topic."""
        entry = self._classes.get(agent_class)
        configured = None if entry is None else entry.confidence
        return agent_class != docs.WORKFLOW_CLASS if configured is None else configured

    @property
    def levels(self) -> tuple[int, ...] | None:
        """The levels in the autonomy document; None without one."""
        return None if self._levels is None else tuple(sorted(self._levels))

    def get_initial_level(self, agent_id: str, domain: str = "") -> int | None:
        """Return an agent's initial level: 0 unless `agents.yaml` sets one; None without an autonomy document."""
        if self._levels is None:
            return None
        agent = self.agents.get(agent_id)
        initial = None if agent is None else agent.initial_level
        return 0 if initial is None else initial.domains.get(domain, initial.level)

    def get_domain(self, topic: str) -> str:
        """Return the domain of a topic, in which agents have their own level; empty for none."""
        return "" if self.autonomy is None else self.autonomy.get_domain(topic)

    def get_cross_agent_facts(self, topic: str) -> frozenset[str]:
        """Return the facts about other agents' jobs that a rule may need on a topic. Only the desk knows them."""
        return frozenset(fact for match, fact in self._cross_agent_facts if match.matches_topic(topic))

    def get_baseline(self, topic: str) -> Sketch | None:
        """Return the common baseline of all agents on a topic, for agents with too little history."""
        return self._baseline.get(topic)

    @cached_property
    def agents_by_subject(self) -> Mapping[str, str]:
        """Maps the subject of an access token from `token_issuer` to the id of its agent."""
        return {subject: agent.id for agent in self.agents.values() for subject in agent.subjects}

    def get_web_entry(self, member_id: str, name: str) -> WebHostEntry:
        """Return what an enrolled web UI may do; nothing if `reviewers.yaml` does not list it."""
        return self._find_member_entry(self._reviewers_document.pages, member_id, name) or WebHostEntry()

    def get_ticket_entry(self, member_id: str, name: str) -> TicketSystemEntry:
        """Return whose verdicts an enrolled ticket system may report; nobody's if `reviewers.yaml` does not list it."""
        return self._find_member_entry(self._reviewers_document.ticket_systems, member_id, name) or TicketSystemEntry()

    def _find_member_entry(self, entries: Mapping[str, E], member_id: str, name: str) -> E | None:
        """Find the entry of an enrolled host by its id, or else by its name.

        An operator can enrol a new key under an existing name. If policy changes need a sign-off, that would bypass the
        sign-off, so only the id counts then.
        """
        return entries.get(member_id) or (entries.get(name) if self.sign_off is None else None)

    def can_report_logins(self, member_id: str, name: str, issuer: str) -> bool:
        """Return whether an enrolled web UI may say who has logged in at this provider."""
        return (
            self.desk.oidc is not None and self.desk.oidc.issuer == issuer and self.get_web_entry(member_id, name).oidc
        )

    def get_reviewer(self, reviewer_id: str) -> ReviewerEntry | None:
        """Return a person of `reviewers.yaml`."""
        return self.reviewers.get(reviewer_id)

    def merge_constraints(self, a: Mapping[str, Any], b: Mapping[str, Any]) -> Constraints:
        """Return the strictest combination of both, with this bundle's constraint types."""
        return merge_constraints(a, b, self.constraint_types)

    def find_loosened_constraints(self, candidate: Mapping[str, Any], ceiling: Mapping[str, Any]) -> list[str]:
        """Return the names in ``candidate`` that would loosen ``ceiling``, with this bundle's constraint types."""
        return find_loosened_constraints(candidate, ceiling, self.constraint_types)

    def compute_residue(self, subject: Subject) -> Residue:
        """Return the rules left for a subject's topic, tags and level, by layer, including observed ones."""
        return self._compute_residues(subject, subject.level).all_rules

    # --- partial evaluation

    def _evaluate(self, residues: _Residues, subject: Subject) -> Judgement:
        lookup = self.get_action(subject.topic).lookup if LOOKUP_FAILED in subject.facts else None
        if lookup is not None and (unanswered := lookup.list_unanswered(subject.facts)):
            residues = _Residues(
                soften_denials(residues.all_rules, subject.facts, unanswered),
                residues.enforced_rules and soften_denials(residues.enforced_rules, subject.facts, unanswered),
            )
        full_judgement = evaluate(residues.all_rules, subject.facts)
        if residues.enforced_rules is None or self.is_only_observed(subject.agent_class):
            return self._apply_observe_mode(subject, full_judgement)
        enforced = evaluate(residues.enforced_rules, subject.facts)
        return msgspec.structs.replace(enforced, observed=full_judgement)

    def _apply_observe_mode(self, subject: Subject, full_judgement: Judgement) -> Judgement:
        """Return the part of a judgement that is enforced: everything, or nothing when all is in observe mode."""
        if not self.is_only_observed(subject.agent_class):
            return full_judgement
        return Judgement(
            decision="ALLOW",
            rules=(_OBSERVE_RULE,),
            constraints={},
            missing=full_judgement.missing,
            errors=full_judgement.errors,
            reason=_OBSERVE_RULE.reason or "",
            observed=full_judgement,
        )

    def is_only_observed(self, agent_class: str) -> bool:
        """Return whether no rule is enforced for a class of agents."""
        entry = self._classes.get(agent_class)
        return self._is_observe_mode or (entry is not None and entry.mode == OBSERVE)

    def _compute_residues(self, subject: Subject, level: int) -> _Residues:
        tags = frozenset(subject.risk_tags)
        all_layers: list[tuple[ResidualRule, ...]] = []
        enforced_layers: list[tuple[ResidualRule, ...]] = []
        errors: tuple[RuleError, ...] = ()
        for layer in self._iter_layers(level):
            residue = layer.filter_rules(subject.topic, tags)
            if residue:
                all_layers.append(residue)
                if not layer.observed:
                    enforced_layers.append(residue)
        if self._levels is not None and level not in self._levels:
            errors = (RuleError(layer=AUTONOMY, id=f"level_{level}", error=_UNDEFINED_LEVEL_REASON),)
        all_rules = Residue(tuple(all_layers), self._default, self.constraint_types, errors)
        enforced_rules = None
        is_observed = self.get_action(subject.topic).is_observed
        if is_observed or len(enforced_layers) < len(all_layers):
            # For a topic in `observed_topics`, the bundle's default is not enforced either.
            default = ResidualRule(_OBSERVE_RULE, RANKS["ALLOW"], (), {}) if is_observed else self._default
            enforced_rules = Residue(tuple(enforced_layers), default, self.constraint_types, errors)
        return _Residues(all_rules, enforced_rules)

    def _iter_layers(self, level: int) -> Iterator[_Layer]:
        """Yield the layers sorted by name, including the layer `autonomy` for the agent's level."""
        level_layer = None
        if self._levels is not None:
            level_layer = self._levels.get(level) or _make_undefined_level_layer(level, observed=self._levels_observed)
        for layer in self._layers:
            if level_layer is not None and level_layer.name < layer.name:
                yield level_layer
                level_layer = None
            yield layer
        if level_layer is not None:
            yield level_layer

    # --- compiling

    def _compile_layers(self, bundle: Bundle) -> Iterator[_Layer]:
        for name, layer in sorted(bundle.layers.items()):
            raw_rules = _get_raw_document(bundle, layer.file)["rules"]
            rules = tuple(
                self._compile_rule(name, f"{name}/{index}", rule, raw_rules[index])
                for index, rule in enumerate(layer.document.rules)
            )
            yield _build_layer(name, rules, observed=layer.document.mode == OBSERVE)

    def _compile_levels(self, bundle: Bundle) -> dict[int, _Layer] | None:
        if bundle.autonomy is None:
            return None
        document = bundle.autonomy.document
        raw_levels = _get_raw_document(bundle, bundle.autonomy.file)["autonomy_levels"]
        levels: dict[int, _Layer] = {}
        for key, level in document.autonomy_levels.items():
            label = key.replace("_", " ") + (f" ({level.name})" if level.name else "")
            rules = tuple(
                self._compile_rule(AUTONOMY, f"{key}/{index}", rule, raw_levels[key]["rules"][index], label)
                for index, rule in enumerate(level.rules)
            )
            levels[int(key.removeprefix("level_"))] = _build_layer(AUTONOMY, rules, observed=document.mode == OBSERVE)
        return levels

    def get_editable_paths(self, rules: Iterable[RuleRef], topic: str) -> tuple[str, ...]:
        """Return the payload paths that a reviewer may change. Each of these rules must list the path as `editable`.

        A finding in outbound text lets the reviewer change that text.
        """
        permitted = [self._list_editable(rule, topic) for rule in rules]
        return tuple(sorted(frozenset.intersection(*permitted))) if permitted else ()

    def _list_editable(self, rule: RuleRef, topic: str) -> frozenset[str]:
        if is_review_rule(rule) and rule.id.startswith(OUTBOUND):
            return frozenset(path.partition(ALL_ENTRIES)[0] for path in self.get_action(topic).outbound)
        written = self._written_rules.get(rule.key)
        return frozenset(() if written is None else written.editable or ())

    def _iter_used_facts(self) -> Iterator[tuple[StaticMatch, str]]:
        for layer in (*self._layers, *(self._levels or {}).values()):
            for compiled in layer.rules:
                for test in compiled.rule.tests:
                    yield compiled.match, test.fact
        for fact in (*(() if self.audit is None else self.audit.used_facts), *self.requests.used_facts):
            yield StaticMatch(), fact

    def _compile_rule(self, layer: str, name: str, rule: docs.Rule, raw_rule: Any, level: str = "") -> _CompiledRule:
        match = rule.match
        decision = DECISIONS[rule.decision]
        constraints = dict(rule.constraints)
        if decision == "ALLOW_WITH_CONSTRAINTS" and not constraints:
            constraints = self._default_constraints
        reason = rule.reason or (_describe_question(raw_rule, level) if decision == "REQUIRE_APPROVAL" else None)
        ref = RuleRef(
            layer=layer, id=rule.id or name, content_hash=content_hash(raw_rule), decision=decision, reason=reason
        )
        self.requests.add_rule(ref, rule)
        terms = rule.model_dump_json(include={*docs.REQUEST_KEYS}, exclude_none=True)[1:-1]
        if rule.message or rule.editable:
            self._written_rules[ref.key] = rule
        return _CompiledRule(
            StaticMatch.from_document(match),
            ResidualRule(ref, RANKS[decision], compile_fact_tests(match.get_fact_tests()), constraints, terms),
        )

    def _make_default_rule(self, default: str) -> ResidualRule:
        decision = DECISIONS[default]
        ref = _make_built_in_rule(DEFAULT_LAYER, DEFAULT_LAYER, decision, "no rule matches")
        constraints = self._default_constraints if decision == "ALLOW_WITH_CONSTRAINTS" else {}
        return ResidualRule(ref, RANKS[decision], (), constraints)


def _describe_question(raw_rule: Mapping[str, Any], level: str) -> str:
    """Return the reason of a rule that asks a person and gives none. ``level`` names its autonomy level, if it has one.

    >>> _describe_question({"match": {"topics": ["*"]}}, "level 0 (supervised)")
    'At level 0 (supervised), the policy asks a person about any topic'
    """
    match = {key: value for key, value in raw_rule["match"].items() if (key, value) != ("topics", ["*"])}
    start = f"At {level}, the" if level else "The"
    return clip(f"{start} policy asks a person about {describe_match(match).replace('`', '')}", _MADE_REASON_CHARS_MAX)


def _may_ask(residue: Residue) -> bool:
    rules = [rule for layer in residue.layers for rule in layer]
    if all(rule.tests for rule in rules):  # it is possible that no rule matches
        rules.append(residue.default)
    return any(rule.ref.decision == "REQUIRE_APPROVAL" for rule in rules)


def _compile_conditions(bundle: Bundle) -> list[tuple[CompiledCondition, list[StaticMatch]]]:
    """Compile each distinct condition once, and list it with the matches that use it. The result is sorted by name."""
    by_name: dict[str, tuple[CompiledCondition, list[StaticMatch]]] = {}
    for match, _ in bundle.iter_matches():
        for test in compile_fact_tests(match.get_fact_tests()):
            if test.condition is not None:
                entry = by_name.setdefault(test.fact, (CompiledCondition(test.condition, bundle.lists), []))
                entry[1].append(StaticMatch.from_document(match))
    return [by_name[name] for name in sorted(by_name)]


def _list_message_tags(bundle: Bundle) -> list[tuple[StaticMatch, str]]:
    """Return each tag that may be about the incoming message, with the match that tests it."""
    return [
        (StaticMatch.from_document(match), tag)
        for match, _ in bundle.iter_matches()
        for tag in (*(match.risk_tags or ()), *(match.risk_tags_all or ()))
        if tag.startswith(MESSAGE_TAG)
    ]


def _is_cross_agent_fact(fact: str) -> bool:
    """Return whether a fact depends on the jobs of other agents."""
    window = parse_window(fact)
    return fact == DONE_BEFORE or (window is not None and window.over != "agent")


def compile_bundle(bundle: Bundle) -> CompiledPolicy:
    """Compile a valid bundle. Raises nothing."""
    return CompiledPolicy(bundle)


def compile_published(documents: str, parts: Parts = ()) -> CompiledPolicy:
    """Compile a published snapshot. Rules and agents that are already in memory are reused. Raises PolicyFaults."""
    if not parts:
        return compile_bundle(parse_published(documents))
    rules, agent_parts = load_parts(documents, parts)
    digest = compute_digest(documents)
    return _compile_rules(rules.published).with_agents(name_snapshot(rules.version, digest), digest, agent_parts)


@lru_cache(maxsize=2)
def _compile_rules(documents: str) -> CompiledPolicy:
    return compile_bundle(parse_rules(documents))


@lru_cache(maxsize=1_024)
def _make_workflow_agent(agent_id: str) -> docs.AgentEntry:
    """Return a workflow as an agent, when it is not in `agents.yaml`."""
    fields = {"id": f"{WORKFLOW}any", "owner": WORKFLOWS_OWNER, "version": "1", "class": docs.WORKFLOW_CLASS}
    entry = docs.AgentEntry.model_validate({**fields, "key": {"kind": "hmac"}})
    return entry.model_copy(update={"id": agent_id})  # the name may come from an invented key id, so it is not checked


@cache
def _compile_shipped_output_policy() -> OutputPolicy:
    return OutputPolicy(load_shipped_output_policy())


def content_hash(rule: Any) -> str:
    """Return the SHA-256, as 64 hex digits, of the RFC 8785 JSON of a rule as written in its document."""
    return hashlib.sha256(rfc8785.dumps(rule)).hexdigest()


_UNDEFINED_LEVEL_REASON: Final = "the autonomy document does not define this level"


def _make_built_in_rule(layer: str, name: str, decision: DecisionKind, reason: str) -> RuleRef:
    """Build the reference to a built-in rule. Its content hash is derived from its name."""
    content = {layer: name} if layer != DEFAULT_LAYER else {"default": decision.lower()}
    return RuleRef(layer=layer, id=name, content_hash=content_hash(content), decision=decision, reason=reason)


_OBSERVE_RULE: Final = _make_built_in_rule(MODE_LAYER, OBSERVE, "ALLOW", "policy is only observed here")
_WORKFLOW_NOT_LISTED: Final = _make_built_in_rule(
    ACTIONS_LAYER,
    "workflow-agents",
    "DENY",
    "only the `agents` of a workflow may call it, and another workflow must run it as a `subworkflow` step",
)


def _match_built_in_rules(subject: Subject, action: Action, pools: list[str] | None) -> Iterator[tuple[RuleRef, bool]]:
    """Yield the built-in rules that match, each with whether it is only observed for this topic.

    ``pools`` are the worker pools that the agent may use, or None for all.
    """
    if pools is not None and action.pool not in (*pools, AGENT_POOL):
        reason = f"the job would run in the pool `{action.pool}`, which is not among the agent's `pools` in agents.yaml"
        yield _make_built_in_rule(ACTIONS_LAYER, POOL_NOT_LISTED, "DENY", reason), False
    if subject.changed_tool is not None:
        reason = "The tool's definition has changed since it was allowed; `tool_changed` in the context shows how"
        rule = _make_built_in_rule(ACTIONS_LAYER, TOOL_CHANGED, "REQUIRE_APPROVAL", reason)
        # The rule includes the hash, so an approval does not count if the tool changes again.
        rule.content_hash = subject.changed_tool
        yield rule, "tool_definition" in action.observed_fields
    if subject.is_unread:
        reason = "The gate could not read this payload, so its risk tags are assumed; read all of it yourself"
        yield _make_built_in_rule("gate", UNREAD, "REQUIRE_APPROVAL", reason), action.is_observed
    if subject.facts.get(LOOKUP_FAILED, False) is not False:
        reason = "The lookup has not returned all facts about this job, so the rules could not check it"
        yield _make_built_in_rule("gate", FAILED_LOOKUP, "REQUIRE_APPROVAL", reason), action.is_observed
    for name in reversed(subject.finding_classes):
        reason = f"Found in the outbound text: {name.replace('_', ' ')}"
        yield _make_built_in_rule("gate", OUTBOUND + name, "REQUIRE_APPROVAL", reason), action.is_observed
    if subject.has_redaction_mark:
        reason = (
            "the payload has a mark that output review put in place of a value; writing it would destroy that value"
        )
        yield _make_built_in_rule(ACTIONS_LAYER, REDACTION_MARK, "DENY", reason), action.is_observed
    if subject.fault is not None:
        rule = _make_built_in_rule(ACTIONS_LAYER, PAYLOAD_SCHEMA, "DENY", f"{SCHEMA_REASON_PREFIX}{subject.fault}")
        yield rule, "payload_schema" in action.observed_fields


def _add_built_in_rule(judgement: Judgement, rule: RuleRef) -> Judgement:
    """Add a built-in rule to a judgement. A schema violation replaces all other reasons for a denial."""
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


def _make_undefined_level_layer(level: int, *, observed: bool) -> _Layer:
    """Build the layer for an undefined autonomy level, which requires approval for everything."""
    ref = _make_built_in_rule(AUTONOMY, f"level_{level}", "REQUIRE_APPROVAL", _UNDEFINED_LEVEL_REASON)
    rule = ResidualRule(ref, RANKS["REQUIRE_APPROVAL"], (), {})
    return _build_layer(AUTONOMY, (_CompiledRule(StaticMatch(), rule),), observed=observed)


def _build_layer(name: str, rules: tuple[_CompiledRule, ...], *, observed: bool) -> _Layer:
    index = RuleIndex()
    for number, compiled in enumerate(rules):
        match = compiled.match
        index.add(number, [glob.pattern for glob in match.globs], match.any_tags, match.all_tags)
    return _Layer(name, rules, observed, index)


def _get_raw_document(bundle: Bundle, file: str) -> Any:
    """Return a document as written, for hashes."""
    return bundle.documents[file]
